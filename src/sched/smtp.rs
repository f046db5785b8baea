//! Mail for the SMTP relay of the site. As in cfengine 2 there is no encryption and no authentication.
//!
//! The commands are given one by one, because the envelopes of `lettre` refuse an address such as `root`, and 8-bit text for a relay that
//! does not announce 8BITMIME.

use std::error::Error;
use std::fmt;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use bstr::ByteSlice;
use dsau_base::sys::time_limit::DetachedCall;
use lettre::transport::smtp::client::SmtpConnection;
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::response::{Response, Severity};

/// A message ready to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    /// The sender.
    pub from: String,
    /// The recipients, separated by commas.
    pub to: String,
    /// Header, empty line, body.
    pub text: Vec<u8>,
}

/// The time-out of one read or write (RFC 5321, section 4.5.3.2).
const STEP_TIMEOUT: Duration = Duration::from_mins(10);
/// The time-out of the session, so that a server cannot delay it byte by byte.
const TOTAL_TIMEOUT: Duration = Duration::from_mins(30);
/// Bytes of a line in the message; RFC 5321 allows 998.
pub(super) const MAX_LINE: usize = 990;

/// The value of `smtpserver`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmtpServer {
    host: String,
    port: u16,
}

impl SmtpServer {
    /// Parses `HOST`, `HOST:PORT` or `[ADDRESS]:PORT`; the default port is 25.
    pub fn parse(text: &str) -> Option<SmtpServer> {
        let text = text.trim();
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (host, port) = rest.split_once(']')?;
                (host, if port.is_empty() { "25" } else { port.strip_prefix(':')? })
            }
            None => text.split_once(':').unwrap_or((text, "25")),
        };

        let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
        if host.is_empty() || host.len() > 255 || host.starts_with('-') || !host.chars().all(fits) {
            return None;
        }
        Some(SmtpServer {
            host: host.to_string(),
            port: port.parse().ok()?,
        })
    }

    /// Whether it is port 25 of this host, for which sendmail(8) needs no connection.
    pub(super) fn is_here(&self) -> bool {
        self.port == 25 && ["localhost", "127.0.0.1", "::1"].contains(&self.host.as_str())
    }
}

impl fmt::Display for SmtpServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.port, self.host.contains(':')) {
            (25, false) => f.write_str(&self.host),
            (25, true) => write!(f, "[{}]", self.host),
            (port, false) => write!(f, "{}:{port}", self.host),
            (port, true) => write!(f, "[{}]:{port}", self.host),
        }
    }
}

/// Why some or all recipients do not get a message.
#[derive(Debug)]
pub(super) struct Failure {
    /// One clause.
    pub why: String,
    /// The recipients for whom another attempt may succeed.
    pub again: Option<String>,
}

/// Sends a message. Each recipient gets an envelope of its own, so that a refused one does not block the others.
pub(super) fn send(server: &SmtpServer, host: &str, mail: &Mail) -> Result<(), Failure> {
    send_within(server, host, mail, TOTAL_TIMEOUT)
}

fn send_within(server: &SmtpServer, host: &str, mail: &Mail, limit: Duration) -> Result<(), Failure> {
    let (sender, results) = channel();
    let session = {
        let server = server.clone();
        let host = ClientId::Domain(host.into());
        let mail = mail.clone();
        move || session(&server, &host, &mail, &sender)
    };
    let end = DetachedCall::start("smtp", session).and_then(|call| call.wait(limit));
    let end = end.unwrap_or(Err(StepError::temporary("timed out".into())));

    // How the session has ended counts for the recipients that it has not reached.
    let mut why = Vec::new();
    let mut again = Vec::new();
    for to in recipients(mail) {
        if let Err(error) = results.try_recv().unwrap_or_else(|_| end.clone()) {
            why.push(error.why);
            if !error.is_final {
                again.push(to);
            }
        }
    }
    if why.is_empty() {
        return Ok(());
    }

    why.dedup();
    Err(Failure {
        why: why.join("; "),
        again: (!again.is_empty()).then(|| again.join(",")),
    })
}

fn recipients(mail: &Mail) -> impl Iterator<Item = &str> {
    mail.to.split(',').filter(|to| !to.trim().is_empty())
}

/// The failure of one step of a session.
#[derive(Clone, Debug)]
struct StepError {
    why: String,
    /// Another attempt cannot succeed: a reply 5yz, or an invalid address.
    is_final: bool,
}

impl StepError {
    fn permanent(why: String) -> StepError {
        StepError { why, is_final: true }
    }

    fn temporary(why: String) -> StepError {
        StepError { why, is_final: false }
    }

    /// `step` says what the server has replied to.
    fn of(step: &str, error: &lettre::transport::smtp::Error) -> StepError {
        let cause = error.source().map_or_else(|| error.to_string(), ToString::to_string);
        let why = match error.status() {
            Some(code) => format!("reply to {step}: '{code} {}'", dsau_base::log::clean(&cause)),
            None => dsau_base::log::clean(&cause).to_string(),
        };
        StepError {
            why,
            is_final: error.is_permanent(),
        }
    }
}

/// Sends the result for each recipient to `results`, in their order.
fn session(
    server: &SmtpServer,
    host: &ClientId,
    mail: &Mail,
    results: &Sender<Result<(), StepError>>,
) -> Result<(), StepError> {
    let address = (server.host.as_str(), server.port);
    let mut connection = SmtpConnection::connect(address, Some(STEP_TIMEOUT), host, None, None)
        .map_err(|error| StepError::of("the greeting", &error))?;

    for to in recipients(mail) {
        let result = deliver(&mut connection, mail, to);
        // After the time-out nobody listens, and the remaining recipients get another attempt.
        if results.send(result.clone()).is_err() {
            break;
        }
        // Without a reply to RSET, the connection is lost or out of step.
        if result.is_err() && connection.command("RSET\r\n").is_err() {
            return Err(StepError::temporary("connection closed".into()));
        }
    }
    connection.abort();
    Ok(())
}

fn deliver(connection: &mut SmtpConnection, mail: &Mail, to: &str) -> Result<(), StepError> {
    let from = mailbox(&mail.from).map_err(StepError::permanent)?;
    let to = mailbox(to).map_err(StepError::permanent)?;
    for (command, wanted) in [
        (format!("MAIL FROM:<{from}>"), Severity::PositiveCompletion),
        (format!("RCPT TO:<{to}>"), Severity::PositiveCompletion),
        ("DATA".into(), Severity::PositiveIntermediate),
    ] {
        expect(wanted, &command, connection.command(format!("{command}\r\n")))?;
    }
    expect(
        Severity::PositiveCompletion,
        "the message",
        connection.message(&with_crlf(&mail.text)),
    )
}

fn expect(
    wanted: Severity,
    step: &str,
    reply: Result<Response, lettre::transport::smtp::Error>,
) -> Result<(), StepError> {
    let code = reply.map_err(|error| StepError::of(step, &error))?.code();
    if code.severity != wanted {
        return Err(StepError::temporary(format!("reply to {step}: '{code}'")));
    }
    Ok(())
}

/// The address in `Name <address>` or `address`. Refuses characters that could start another SMTP command.
fn mailbox(text: &str) -> Result<&str, String> {
    let inner = match (text.find('<'), text.rfind('>')) {
        (Some(from), Some(to)) if from < to => &text[from + 1..to],
        _ => text.trim(),
    };
    let odd = |c: char| c.is_control() || c.is_whitespace() || matches!(c, '<' | '>');
    if inner.is_empty() || inner.contains(odd) {
        return Err(format!("{text:?} is not a valid mail address"));
    }
    Ok(inner)
}

/// The text in lines of limited length that end in CR LF, and without any other CR (RFC 5321, section 2.3.8).
fn with_crlf(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    for line in text.lines() {
        out.extend(bstr::join("\r\n", line.replace("\r", " ").chunks(MAX_LINE)));
        out.extend(b"\r\n");
    }
    out
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread::{JoinHandle, spawn};

    use super::*;

    /// A mail server for one session. It gives `refusal` as the reply to the command `refuse`, and returns all lines it received.
    fn relay(refuse: &'static str, refusal: &'static str) -> (SmtpServer, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = SmtpServer::parse(&format!("127.0.0.1:{port}")).unwrap();
        let heard = spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let reader = BufReader::new(stream.try_clone().unwrap());
            stream.write_all(b"220-relay\r\n220 ready\r\n").unwrap();
            let mut heard = Vec::new();
            let mut data = false;
            for line in reader.lines() {
                let Ok(line) = line else { break };
                let answer = match line.as_str() {
                    "." if data => {
                        data = false;
                        "250 taken"
                    }
                    _ if data => "",
                    word if !refuse.is_empty() && word.starts_with(refuse) => refusal,
                    "DATA" => {
                        data = true;
                        "354 go on"
                    }
                    "QUIT" => "221 bye",
                    _ => "250 ok",
                };

                heard.push(line);
                if answer.starts_with("421") {
                    stream.write_all(format!("{answer}\r\n").as_bytes()).unwrap();
                    break;
                }
                if !answer.is_empty() {
                    stream.write_all(format!("{answer}\r\n").as_bytes()).unwrap();
                }
            }
            heard
        });
        (server, heard)
    }

    fn mail(text: &str) -> Mail {
        Mail {
            from: "cfengine@c1.example.com".into(),
            to: "root, Ann <ann@example.com>".into(),
            text: text.into(),
        }
    }

    #[test]
    fn message_arrives_with_its_dots() {
        let (server, heard) = relay("", "");
        send(&server, "c1.example.com", &mail("Subject: ü\n\n.\n.two\r.\nend\n")).unwrap();
        let envelope =
            |to| format!("MAIL FROM:<cfengine@c1.example.com>|RCPT TO:<{to}>|DATA|Subject: ü||..|..two .|end|.");
        assert_eq!(
            heard.join().unwrap().join("|"),
            format!(
                "EHLO c1.example.com|{}|{}|QUIT",
                envelope("root"),
                envelope("ann@example.com")
            )
        );
    }

    #[test]
    fn slow_reply_hits_the_total_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = SmtpServer::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        let drip = spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            for _ in 0..20 {
                if stream.write_all(b"2").is_err() {
                    break;
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        });

        let failure = send_within(&server, "c1", &mail("x"), Duration::from_millis(100)).unwrap_err();
        assert_eq!(failure.why, "timed out");
        assert_eq!(failure.again, Some(mail("x").to));
        drip.join().unwrap();
    }

    #[test]
    fn refusal_quotes_the_server() {
        let (server, heard) = relay("MAIL", "550 not here");
        let failure = send(&server, "c1.example.com", &mail("x")).unwrap_err();
        assert_eq!(
            failure.why,
            "reply to MAIL FROM:<cfengine@c1.example.com>: '550 not here'"
        );
        assert_eq!(failure.again, None);
        assert!(!heard.join().unwrap().contains(&"DATA".to_string()));
    }

    #[test]
    fn refused_recipient_does_not_stop_the_others() {
        for (refusal, again) in [("550 not here", None), ("450 not now", Some("root"))] {
            let (server, heard) = relay("RCPT TO:<root", refusal);
            let failure = send(&server, "c1", &mail("x")).unwrap_err();
            assert_eq!(failure.why, format!("reply to RCPT TO:<root>: '{refusal}'"));
            assert_eq!(failure.again.as_deref(), again);
            let heard = heard.join().unwrap().join("|");
            assert!(
                heard.ends_with(
                    "<root>|RSET|MAIL FROM:<cfengine@c1.example.com>|RCPT TO:<ann@example.com>|DATA|x|.|QUIT"
                ),
                "{heard}"
            );
        }
    }

    #[test]
    fn lost_connection_leaves_the_unserved_recipients() {
        for (refuse, again) in [
            ("RCPT TO:<ann", " Ann <ann@example.com>"),
            ("RCPT TO:<root", "root, Ann <ann@example.com>"),
        ] {
            let (server, _) = relay(refuse, "421 closing");
            let failure = send(&server, "c1", &mail("x")).unwrap_err();
            assert_eq!(failure.again.as_deref(), Some(again));
        }
    }

    #[test]
    fn long_lines_are_split_and_addresses_checked() {
        let body = with_crlf(&[b'x'; 3000]);
        assert!(body.split_str("\r\n").all(|line| line.len() <= MAX_LINE));
        assert_eq!(mailbox("A <a@b>"), Ok("a@b"));
        assert!(mailbox("a@b>\r\nQUIT").is_err() && mailbox("a b").is_err() && mailbox("").is_err());
        for (text, wanted) in [("[::1]", "[::1]"), ("[::1]:26", "[::1]:26"), ("h", "h"), ("h:25", "h")] {
            assert_eq!(SmtpServer::parse(text).unwrap().to_string(), wanted);
        }
        for text in ["", "h:", "h:x", "-h", "a b", "[::1"] {
            assert_eq!(SmtpServer::parse(text), None, "{text}");
        }
    }
}
