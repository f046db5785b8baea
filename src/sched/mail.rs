//! Mail about changed output, sent to the SMTP server in the policy or with sendmail(8).

use std::io::{self, Write};
use std::net::IpAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::smtp::{self, Mail, SmtpServer};
use super::{RunOutput, SchedError, Settings};
use dsau_base::sys::child;

/// The usual paths of sendmail(8).
const SENDMAIL: &[&str] = &["/usr/sbin/sendmail", "/usr/lib/sendmail", "/usr/bin/sendmail"];

/// Composes the mail about a run. `None` if the output is empty or unchanged, or if the policy has no address or allows no
/// lines.
pub fn compose(
    settings: &Settings,
    record: &RunOutput,
    differs: bool,
    host: &str,
    address: Option<IpAddr>,
) -> io::Result<Option<Mail>> {
    let limit = settings.max_lines.unwrap_or(usize::MAX);
    let Some(to) = &settings.to else { return Ok(None) };
    if record.is_empty() || !differs || limit == 0 {
        return Ok(None);
    }

    let (lines, more) = record.head(limit)?;

    // A mail whose text has the word "entropy" gets a mark in its subject.
    let mentions_entropy = lines
        .iter()
        .any(|line| line.windows(7).any(|word| word.eq_ignore_ascii_case(b"entropy")));
    let address = address.map_or_else(|| "unknown".to_string(), |a| a.to_string());
    let sign = if mentions_entropy { "**!! " } else { "" };

    // The name of the output file is a unique ID, because it has the host and the time.
    let id = record.file.file_name().unwrap_or_default().to_string_lossy();
    let lines = lines.iter().map(|line| line.as_slice());
    let subject = format!("{sign}({host}/{address})");
    let mut mail = message(settings, (to, host), (&subject, &id), lines)?;
    if more {
        let file = record.file.display();
        writeln!(mail.text, "[Mail truncated by cfengine. File is at {file} on {host}]")?;
    }
    Ok(Some(mail))
}

/// A message from this host. `id` is the part of the message ID before the host's name.
pub fn message<'l>(
    settings: &Settings,
    (to, host): (&str, &str),
    (subject, id): (&str, &str),
    lines: impl Iterator<Item = &'l [u8]>,
) -> io::Result<Mail> {
    let from = settings.from.clone().unwrap_or_else(|| format!("cfengine@{host}"));
    let date = jiff::fmt::rfc2822::to_string(&jiff::ZonedDateTime::now()).map_err(io::Error::other)?;
    let mut text = Vec::new();
    write!(
        text,
        "From: {from}\nTo: {to}\nSubject: {subject}\nDate: {date}\nMessage-ID: <{id}@{host}>\n\
         Auto-Submitted: auto-generated\n\
         MIME-Version: 1.0\nContent-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n\n"
    )?;

    for line in lines {
        if line.is_empty() {
            text.push(b'\n');
        }
        for piece in line.chunks(smtp::MAX_LINE) {
            text.write_all(piece)?;
            text.push(b'\n');
        }
    }
    let to = to.to_string();
    Ok(Mail { from, to, text })
}

/// Sends a message to the SMTP server, or without one by sendmail(8). If the server is this host and sendmail(8) exists, that is used
/// too. `host` is the name of this host.
pub fn send(mail: &Mail, server: Option<&SmtpServer>, host: &str) -> Result<(), SchedError> {
    match server {
        Some(server) if server.is_here() && sendmail().is_some() => by_sendmail(mail),
        Some(server) => smtp::send(server, host, mail).map_err(|failure| SchedError::Mail {
            to: mail.to.clone(),
            why: format!("{server}: {}", failure.why),
            again: failure.again,
        }),
        None => by_sendmail(mail),
    }
}

fn sendmail() -> Option<&'static str> {
    SENDMAIL.iter().copied().find(|path| Path::new(path).exists())
}

/// Some implementations of sendmail(8) deliver before they exit.
const SENDMAIL_TIMEOUT: Duration = Duration::from_mins(15);

/// The statuses of sendmail(8) after which another attempt cannot succeed: `EX_USAGE`, `EX_DATAERR`, `EX_NOUSER` and `EX_NOHOST`.
const PERMANENT_FAILURES: [i32; 4] = [64, 65, 67, 68];

fn by_sendmail(mail: &Mail) -> Result<(), SchedError> {
    let failed = |why: String| SchedError::Mail {
        to: mail.to.clone(),
        why,
        again: Some(mail.to.clone()),
    };
    let program = sendmail().ok_or_else(|| failed("sendmail(8) not found".into()))?;
    let started = Command::new(program)
        .args(["-oi", "-t"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .map_err(|e| failed(format!("{program}: {e}")))?;

    match child::communicate(started, &mail.text, SENDMAIL_TIMEOUT, 0).map(|output| output.status) {
        Ok(status) if status.success() => Ok(()),
        Ok(status) if status.code().is_some_and(|code| PERMANENT_FAILURES.contains(&code)) => Err(SchedError::Mail {
            to: mail.to.clone(),
            why: format!("{program}: {status}"),
            again: None,
        }),
        Ok(status) => Err(failed(format!("{program}: {status}"))),
        Err(e) => Err(failed(format!("{program}: {e}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sched::Outputs;

    fn record(lines: &[&str]) -> (tempfile::TempDir, RunOutput) {
        let dir = tempfile::tempdir().unwrap();
        let outputs = Outputs::at(dir.path()).unwrap();
        let mut record = outputs.begin("c1.example.com", &jiff::ZonedDateTime::now()).unwrap();
        for line in lines {
            record.line(line.as_bytes()).unwrap();
        }
        outputs.finish(&mut record).unwrap();
        (dir, record)
    }

    fn settings(max_lines: Option<usize>) -> Settings {
        Settings {
            to: Some("root@example.com".into()),
            max_lines,
            ..Settings::default()
        }
    }

    fn mail(settings: &Settings, lines: &[&str], differs: bool) -> Option<String> {
        let (_dir, record) = record(lines);
        let address = Some("10.78.1.2".parse().unwrap());
        compose(settings, &record, differs, "c1.example.com", address)
            .unwrap()
            .map(|mail| String::from_utf8(mail.text).unwrap())
    }

    #[test]
    fn subject_has_host_and_address() {
        let text = mail(&settings(Some(100)), &["copied motd"], true).unwrap();
        assert!(
            text.starts_with("From: cfengine@c1.example.com\nTo: root@example.com\n"),
            "{text}"
        );
        assert!(text.contains("\nSubject: (c1.example.com/10.78.1.2)\n"), "{text}");
        assert!(text.ends_with("\n\ncopied motd\n"), "{text}");
        let text = mail(&settings(Some(100)), &["LOW ENTROPY on eth0"], true).unwrap();
        assert!(text.contains("\nSubject: **!! (c1.example.com/10.78.1.2)\n"), "{text}");
    }

    #[test]
    fn message_is_complete_for_sendmail() {
        let text = mail(&settings(None), &[&"x".repeat(3000)], true).unwrap();
        assert!(
            text.contains("\nDate: ") && text.contains("\nMessage-ID: <cf_c1_example_com_"),
            "{text}"
        );
        assert!(text.lines().all(|line| line.len() <= 998));
    }

    #[test]
    fn empty_or_unchanged_output_sends_no_mail() {
        assert_eq!(mail(&settings(None), &[], true), None);
        assert_eq!(mail(&settings(None), &["x"], false), None);
        assert_eq!(mail(&settings(Some(0)), &["x"], true), None);
        assert_eq!(mail(&Settings::default(), &["x"], true), None);
    }

    #[test]
    fn long_output_is_truncated_with_a_note() {
        let text = mail(&settings(Some(2)), &["a", "b", "c"], true).unwrap();
        assert!(
            text.contains("\n\na\nb\n[Mail truncated by cfengine. File is at /"),
            "{text}"
        );
        assert!(text.ends_with(" on c1.example.com]\n"), "{text}");
        assert!(
            !mail(&settings(Some(3)), &["a", "b", "c"], true)
                .unwrap()
                .contains("truncated")
        );
        assert!(
            !mail(&settings(None), &["a", "b", "c"], true)
                .unwrap()
                .contains("truncated")
        );
    }
}
