//! The backend of the `log` crate: standard error, with priorities if that is the journal, or syslog(3).
//!
//! Control characters are escaped, so that text from a peer cannot forge log lines.

use std::ffi::CStr;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use ::log::{Level, LevelFilter, Log, Metadata, Record};
use nix::sys::stat::fstat;
use nix::syslog::{Facility, LogFlags, Priority, Severity, openlog, syslog};

use crate::diag::plain;

static BACKEND: OnceLock<Backend> = OnceLock::new();

struct Backend {
    prog: &'static CStr,
    /// Standard error is the journal.
    journal: bool,
    /// syslog(3) instead of standard error.
    syslog: AtomicBool,
}

/// Logs records of `level` and above to standard error as `prog: text`, or for the journal as `<PRIORITY>text`. Only the
/// first call in a process has an effect.
pub fn init(prog: &'static CStr, level: LevelFilter) {
    let backend = BACKEND.get_or_init(|| Backend {
        prog,
        journal: std::env::var("JOURNAL_STREAM").is_ok_and(|stream| is_same_stream(io::stderr(), &stream)),
        syslog: AtomicBool::new(false),
    });
    if ::log::set_logger(backend).is_ok() {
        ::log::set_max_level(level);
    }
}

/// Whether a descriptor has the `DEVICE:INODE` in `stream`. The variable `JOURNAL_STREAM` alone proves nothing, because a program
/// inherits it even if its standard error is redirected; see systemd.exec(5).
fn is_same_stream(fd: impl AsFd, stream: &str) -> bool {
    fstat(fd).is_ok_and(|stat| format!("{}:{}", stat.st_dev, stat.st_ino) == stream)
}

/// Switches to syslog(3), facility daemon, for a daemon without a terminal.
pub fn to_syslog() {
    if let Some(backend) = BACKEND.get()
        && openlog(Some(backend.prog), LogFlags::LOG_PID, Facility::LOG_DAEMON).is_ok()
    {
        backend.syslog.store(true, Ordering::Relaxed);
    }
}

/// Writes to the system log what an administrator may look for later, wherever else this program logs to.
pub fn notice(prog: &'static CStr, text: &str) {
    if openlog(Some(prog), LogFlags::LOG_PID, Facility::LOG_DAEMON).is_ok() {
        let priority = Priority::new(Severity::LOG_NOTICE, Facility::LOG_DAEMON);
        let _ = syslog(priority, clean(text).as_str());
    }
}

impl Log for Backend {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("dsau")
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let text = clean(&plain(&record.args().to_string()));
        if self.syslog.load(Ordering::Relaxed) {
            let _ = syslog(
                Priority::new(severity(record.level()), Facility::LOG_DAEMON),
                text.as_str(),
            );
            return;
        }
        let line = line(self.journal, &self.prog.to_string_lossy(), record.level(), &text);
        let _ = io::stderr().lock().write_all(line.as_bytes());
    }

    fn flush(&self) {}
}

fn line(journal: bool, prog: &str, level: Level, text: &str) -> String {
    if journal {
        format!("<{}>{text}\n", severity(level) as i32)
    } else {
        format!("{prog}: {text}\n")
    }
}

fn severity(level: Level) -> Severity {
    match level {
        Level::Error => Severity::LOG_ERR,
        Level::Warn => Severity::LOG_WARNING,
        Level::Info => Severity::LOG_INFO,
        Level::Debug | Level::Trace => Severity::LOG_DEBUG,
    }
}

/// Unicode line separators and direction marks, which are not control characters.
fn is_format_control(c: char) -> bool {
    matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters except tab.
pub fn clean(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\t' => out.push(c),
            c if c.is_control() || is_format_control(c) => out.extend(c.escape_default()),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(clean("a\nb\u{1b}[0m\tc"), "a\\nb\\u{1b}[0m\tc");
        assert_eq!(clean("a\u{202e}b\u{2028}"), "a\\u{202e}b\\u{2028}");
    }

    #[test]
    fn journal_is_known_by_its_descriptor() {
        use std::os::unix::fs::MetadataExt;
        let file = tempfile::tempfile().unwrap();
        let meta = file.metadata().unwrap();
        assert!(is_same_stream(&file, &format!("{}:{}", meta.dev(), meta.ino())));
        assert!(!is_same_stream(&file, "9:1") && !is_same_stream(&file, ""));
    }

    #[test]
    fn journal_lines_have_priorities() {
        assert_eq!(line(true, "cfservd", Level::Warn, "x"), "<4>x\n");
        assert_eq!(line(true, "cfservd", Level::Info, "x"), "<6>x\n");
        assert_eq!(line(false, "cfservd", Level::Error, "x"), "cfservd: x\n");
    }
}
