//! A minimal SMTP client (RFC 5321) for the relay of the site. As in cfengine 2 there is no encryption and no authentication.
//! Replies are limited in size and time.

use std::fmt;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use bstr::ByteSlice;

/// A message ready to be sent.
#[derive(Debug, PartialEq, Eq)]
pub struct Mail {
    /// The sender.
    pub from: String,
    /// The recipients, separated by commas.
    pub to: String,
    /// Header, empty line, body.
    pub text: Vec<u8>,
}

/// The time-out of a connection to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The time-out of one command (RFC 5321, section 4.5.3.2).
const STEP_TIMEOUT: Duration = Duration::from_mins(5);
/// The time-out of the reply to the message.
const MESSAGE_TIMEOUT: Duration = Duration::from_mins(10);
/// The time-out of the session.
const TOTAL_TIMEOUT: Duration = Duration::from_mins(30);
/// Bytes of one reply.
const MAX_REPLY: usize = 8 << 10;
/// Bytes per write, so that the time-out is checked in between.
const WRITE_SIZE: usize = 16 << 10;
/// Bytes of a line in the message; RFC 5321 allows 998.
pub(super) const MAX_LINE: usize = 990;

/// The reply codes of RFC 5321, section 4.2.3.
const SERVICE_READY: u16 = 220;
const CLOSING: u16 = 221;
const COMPLETED: u16 = 250;
const WILL_FORWARD: u16 = 251;
const START_INPUT: u16 = 354;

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

/// Sends a message.
pub(super) fn send(server: &SmtpServer, host: &str, mail: &Mail) -> Result<(), Failure> {
    let mut refused = Vec::new();
    let sent = send_until(server, host, mail, Instant::now() + TOTAL_TIMEOUT, &mut refused);
    if let Err(StepError { why, is_final }) = sent {
        return Err(Failure {
            again: (!is_final).then(|| mail.to.clone()),
            why,
        });
    }

    if refused.is_empty() {
        return Ok(());
    }

    // Some recipients were refused. Only those whose refusal is temporary are worth another attempt.
    let again: Vec<&str> = refused
        .iter()
        .filter(|(_, error)| !error.is_final)
        .map(|(to, _)| *to)
        .collect();
    let again = (!again.is_empty()).then(|| again.join(","));
    let why: Vec<String> = refused.into_iter().map(|(_, error)| error.why).collect();
    Err(Failure {
        why: why.join("; "),
        again,
    })
}

/// The failure of one step of a session.
#[derive(Debug)]
struct StepError {
    why: String,
    /// Another attempt cannot succeed: a reply 5yz, or an invalid address.
    is_final: bool,
}

impl StepError {
    fn permanent(why: String) -> StepError {
        StepError { why, is_final: true }
    }
}

impl From<String> for StepError {
    fn from(why: String) -> StepError {
        StepError { why, is_final: false }
    }
}

/// Sends a message to all recipients that the server accepts; `refused` gets the others, with one clause each.
fn send_until<'a>(
    server: &SmtpServer,
    host: &str,
    mail: &'a Mail,
    end: Instant,
    refused: &mut Vec<(&'a str, StepError)>,
) -> Result<(), StepError> {
    let stream = connect(server, end).map_err(|error| error.to_string())?;
    let reader = stream.try_clone().map_err(|error| error.to_string())?;
    let mut session = SmtpSession {
        reader: BufReader::new(reader),
        stream,
        end,
        step: STEP_TIMEOUT,
    };
    session.expect(SERVICE_READY, "the greeting")?;
    session.command(&format!("HELO {host}"), COMPLETED)?;

    let from = mailbox(&mail.from).map_err(StepError::permanent)?;
    session.command(&format!("MAIL FROM:<{from}>"), COMPLETED)?;
    let mut accepted = 0;
    for to in mail.to.split(',').filter(|to| !to.trim().is_empty()) {
        let address = mailbox(to).map_err(StepError::permanent);
        match address.and_then(|to| session.command(&format!("RCPT TO:<{to}>"), COMPLETED)) {
            Ok(()) => accepted += 1,
            Err(why) => refused.push((to, why)),
        }
    }

    // There is nobody to send to. The caller finds the reasons in `refused`.
    if accepted == 0 {
        let _ = session.command("QUIT", CLOSING);
        return Ok(());
    }
    session.command("DATA", START_INPUT)?;
    session.write(&encode_data(&mail.text))?;
    session.step = MESSAGE_TIMEOUT;
    session.expect(COMPLETED, "the message")?;
    // The server has accepted the message; errors after that do not matter.
    let _ = session.command("QUIT", CLOSING);
    Ok(())
}

/// The time-out for the next system call; `None` after `end`.
fn time_left(end: Instant, step: Duration) -> Option<Duration> {
    let left = end.saturating_duration_since(Instant::now()).min(step);
    (!left.is_zero()).then_some(left)
}

fn connect(server: &SmtpServer, end: Instant) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for address in (server.host.as_str(), server.port).to_socket_addrs()? {
        let Some(left) = time_left(end, CONNECT_TIMEOUT) else {
            break;
        };
        match TcpStream::connect_timeout(&address, left) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

struct SmtpSession {
    stream: TcpStream,
    reader: BufReader<TcpStream>,
    end: Instant,
    /// The time-out of one read or write; `end` is the deadline of the whole session.
    step: Duration,
}

impl SmtpSession {
    /// The time-out for the next system call. The total is limited too, so that a server cannot delay byte by byte.
    fn left(&self) -> Result<Option<Duration>, String> {
        time_left(self.end, self.step).map(Some).ok_or("timed out".to_string())
    }

    fn write(&mut self, mut bytes: &[u8]) -> Result<(), String> {
        while !bytes.is_empty() {
            let left = self.left()?;
            let piece = &bytes[..bytes.len().min(WRITE_SIZE)];
            let timed = self.stream.set_write_timeout(left);
            match timed.and_then(|()| self.stream.write(piece)) {
                Ok(0) => return Err("connection closed".to_string()),
                Ok(count) => bytes = &bytes[count..],
                Err(error) => timeout_or(error)?,
            }
        }
        Ok(())
    }

    /// Reads a line of at most `most` bytes, with its end.
    fn line(&mut self, most: usize) -> Result<Vec<u8>, String> {
        let mut line = Vec::new();
        while !line.ends_with(b"\n") {
            let left = self.left()?;
            let timed = self.stream.set_read_timeout(left);
            let received = match timed.and_then(|()| self.reader.fill_buf()) {
                Ok(received) => received,
                Err(error) => {
                    timeout_or(error)?;
                    continue;
                }
            };
            let room = most - line.len();
            if received.is_empty() || room == 0 {
                return Err("connection closed, or unterminated reply".to_string());
            }

            let end = received.find_byte(b'\n').map_or(received.len(), |at| at + 1).min(room);
            line.extend_from_slice(&received[..end]);
            self.reader.consume(end);
        }
        Ok(line)
    }

    fn command(&mut self, line: &str, wanted: u16) -> Result<(), StepError> {
        self.write(format!("{line}\r\n").as_bytes())?;
        self.expect(wanted, line)
    }

    /// Reads a reply of one or more lines, and checks its code. `to` says what it replies to, for the error.
    fn expect(&mut self, wanted: u16, to: &str) -> Result<(), StepError> {
        let mut left = MAX_REPLY;
        loop {
            let line = self.line(left)?;
            left -= line.len();
            // `250-text` announces a further line; the last one is `250 text`.
            if line.get(3) == Some(&b'-') {
                continue;
            }

            let code = line.get(..3).and_then(|code| code.to_str().ok()?.parse::<u16>().ok());
            return match code {
                Some(code) if code == wanted || (code == WILL_FORWARD && wanted == COMPLETED) => Ok(()),
                _ => {
                    let reply = dsau_base::log::clean(&line.trim_end().to_str_lossy());
                    Err(StepError {
                        why: format!("reply to {to}: '{reply}'"),
                        is_final: matches!(code, Some(500..=599)),
                    })
                }
            };
        }
    }
}

/// Turns an I/O error into a message; `Ok` for EINTR, after which the call is repeated.
fn timeout_or(error: io::Error) -> Result<(), String> {
    match error.kind() {
        io::ErrorKind::Interrupted => Ok(()),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Err("no response".to_string()),
        _ => Err(error.to_string()),
    }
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

/// Encodes a message for DATA (RFC 5321, section 4.5.2): CR LF, dot-stuffing, limited lines, and the final dot.
fn encode_data(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + text.len() / 32);
    for line in ByteSlice::lines(text) {
        // An empty line has no chunks, but is sent as one empty piece.
        let mut pieces = line.chunks(MAX_LINE);
        let mut next = Some(pieces.next().unwrap_or_default());
        while let Some(piece) = next {
            if piece.starts_with(b".") {
                out.push(b'.');
            }
            out.extend(piece.iter().map(|byte| if *byte == b'\r' { b' ' } else { *byte }));
            out.extend_from_slice(b"\r\n");
            next = pieces.next();
        }
    }
    out.extend_from_slice(b".\r\n");
    out
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread::{JoinHandle, spawn};

    use super::*;

    /// A mail server for one session. It refuses the command `refuse` and returns all lines it received.
    fn relay(refuse: &'static str) -> (SmtpServer, JoinHandle<Vec<String>>) {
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
                    word if !refuse.is_empty() && word.starts_with(refuse) => "550 not here",
                    "DATA" => {
                        data = true;
                        "354 go on"
                    }
                    "QUIT" => "221 bye",
                    _ => "250 ok",
                };

                heard.push(line);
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
            to: "root@example.com, Ann <ann@example.com>".into(),
            text: text.into(),
        }
    }

    #[test]
    fn message_arrives_with_its_dots() {
        let (server, heard) = relay("");
        send(&server, "c1.example.com", &mail("Subject: x\n\n.\n.two\nend\n")).unwrap();
        let wanted = [
            "HELO c1.example.com",
            "MAIL FROM:<cfengine@c1.example.com>",
            "RCPT TO:<root@example.com>",
            "RCPT TO:<ann@example.com>",
            "DATA",
            "Subject: x",
            "",
            "..",
            "..two",
            "end",
            ".",
            "QUIT",
        ];
        assert_eq!(heard.join().unwrap(), wanted);
    }

    #[test]
    fn slow_reply_hits_the_total_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = SmtpServer::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        let drip = spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            for _ in 0..100 {
                if stream.write_all(b"2").is_err() {
                    break;
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        });

        let end = Instant::now() + Duration::from_millis(300);
        let why = send_until(&server, "c1", &mail("x"), end, &mut Vec::new())
            .unwrap_err()
            .why;
        assert!(["timed out", "no response"].contains(&why.as_str()), "{why}");
        drip.join().unwrap();
    }

    #[test]
    fn blocked_write_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut session = SmtpSession {
            reader: BufReader::new(stream.try_clone().unwrap()),
            stream,
            end: Instant::now() + Duration::from_millis(300),
            step: STEP_TIMEOUT,
        };
        let why = session.write(&vec![b'x'; 64 << 20]).unwrap_err();
        assert!(["timed out", "no response"].contains(&why.as_str()), "{why}");
    }

    #[test]
    fn refusal_quotes_the_server() {
        let (server, heard) = relay("MAIL");
        let failure = send(&server, "c1.example.com", &mail("x")).unwrap_err();
        assert_eq!(
            failure.why,
            "reply to MAIL FROM:<cfengine@c1.example.com>: '550 not here'"
        );
        assert_eq!(failure.again, None);
        assert_eq!(heard.join().unwrap().len(), 2);
    }

    #[test]
    fn refused_recipient_does_not_stop_the_others() {
        let (server, heard) = relay("RCPT TO:<root");
        let failure = send(&server, "c1", &mail("x")).unwrap_err();
        assert_eq!(failure.why, "reply to RCPT TO:<root@example.com>: '550 not here'");
        assert_eq!(failure.again, None);
        assert!(heard.join().unwrap().contains(&"x".to_string()));
    }

    #[test]
    fn long_lines_are_split_and_addresses_checked() {
        let body = encode_data(&[b'x'; 3000]);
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
