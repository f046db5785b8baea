//! One line of a day file:
//!
//! ```text
//! 2026-12-23T10:38:30.123456Z web3 daemon.err nginx.service nginx[812]: upstream timed out
//! TIME                        HOST FACILITY.PRIORITY SOURCE PROGRAM[PID]: MESSAGE
//! ```
//!
//! Labels may follow the source: further journal fields by which an entry is found, as in `docker.service[CONTAINER_NAME=shop]`.
//!
//! Times have a fixed width, so they compare as bytes. Everything that a host controls is escaped: a line is printable UTF-8.

use std::borrow::Cow;
use std::io::Write;

use bstr::ByteSlice;
use jiff::Timestamp;
use jiff::tz::Offset;

use crate::export::{Entry, Field};

pub const PRIORITIES: [&str; 8] = ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];
pub const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp", "ntp",
    "audit", "console", "clock", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
];
/// The source of kernel messages. Other sources are a unit, the path of a text log, a package, or `-`.
pub const KERNEL: &[u8] = b"kernel";
/// The prefix of the source of a package log.
pub const PACKAGE: &str = "package:";

/// The labels that name a system unit, and those that name a unit of a user.
pub(crate) const UNIT_LABELS: [Field; 3] = [Field::Unit, Field::CrashedUnit, Field::ProcessUnit];
pub(crate) const USER_UNIT_LABELS: [Field; 4] = [
    Field::UserUnit,
    Field::ObjectUserUnit,
    Field::CrashedUserUnit,
    Field::ProcessUserUnit,
];

/// Parses a priority that is given by its number or its name.
pub fn parse_priority(text: &str) -> Option<usize> {
    text.parse()
        .ok()
        .filter(|number| *number < PRIORITIES.len())
        .or_else(|| PRIORITIES.iter().position(|name| *name == text))
}

/// A time as it is stored.
pub type Stamp = [u8; 27];

pub fn stamp(time: Timestamp) -> Stamp {
    let time = Offset::UTC.to_datetime(time.max(Timestamp::UNIX_EPOCH));
    let mut stamp = *b"0000-00-00T00:00:00.000000Z";
    let parts = [
        (0..4, i32::from(time.year())),
        (5..7, time.month().into()),
        (8..10, time.day().into()),
        (11..13, time.hour().into()),
        (14..16, time.minute().into()),
        (17..19, time.second().into()),
        (20..26, time.subsec_nanosecond() / 1000),
    ];
    for (place, mut value) in parts {
        for digit in stamp[place].iter_mut().rev() {
            *digit = b'0' + (value % 10) as u8;
            value /= 10;
        }
    }
    stamp
}

/// The time at the start of a line.
pub fn stamp_of(line: &[u8]) -> Option<&Stamp> {
    let (stamp, rest) = line.split_first_chunk()?;
    let stamp: &Stamp = stamp;
    (stamp[10] == b'T' && stamp[26] == b'Z' && rest.starts_with(b" ")).then_some(stamp)
}

pub fn time_of(stamp: &Stamp) -> Option<Timestamp> {
    stamp.to_str().ok()?.parse().ok()
}

/// Appends the line for a journal entry. The host name is the collector's, never the entry's.
pub fn encode(entry: &Entry, time: Timestamp, host: &str, out: &mut Vec<u8>) {
    let name = |names: &[&'static str], field| names.get(entry.number::<usize>(field)?).copied();
    let facility = name(&FACILITIES, Field::Facility).unwrap_or("-");
    let priority = name(&PRIORITIES, Field::Priority).unwrap_or("info");
    out.extend_from_slice(&stamp(time));
    for part in [" ", host, " ", facility, ".", priority, " "] {
        out.extend_from_slice(part.as_bytes());
    }

    // Every user can send any field without a leading underscore, so such a field names the source only if root has sent it.
    let from_root = |field| entry.get(Field::Uid) == b"0" && !entry.get(field).is_empty();
    let source = if entry.get(Field::Transport) == KERNEL {
        KERNEL
    } else if from_root(Field::Package) {
        out.extend_from_slice(PACKAGE.as_bytes());
        entry.get(Field::Package)
    } else if from_root(Field::File) {
        entry.get(Field::File)
    } else if from_root(Field::ObjectUnit) {
        entry.get(Field::ObjectUnit)
    } else {
        entry.get(Field::Unit)
    };
    escape_word(source, out);
    encode_labels(entry, source, out);
    out.push(b' ');
    match entry.get(Field::Identifier) {
        b"" => escape_word(entry.get(Field::Command), out),
        identifier => escape_word(identifier, out),
    }

    // For a line of a text log or a device, the journal has only the PID of the program that passed the line on.
    let is_relayed = from_root(Field::File) || from_root(Field::Device);
    if let Some(pid) = entry.number::<u32>(Field::Pid)
        && !is_relayed
    {
        let _ = write!(out, "[{pid}]");
    }
    out.extend_from_slice(b": ");
    escape(entry.get(Field::Message), b"\\\n", out);
    if entry.truncated {
        out.extend_from_slice(b" [truncated]");
    }
    out.push(b'\n');
}

fn encode_labels(entry: &Entry, source: &[u8], out: &mut Vec<u8>) {
    // systemd-coredump logs as the user whose process has crashed.
    let is_trusted = entry.get(Field::Uid) == b"0" || entry.get(Field::Unit).starts_with(b"systemd-coredump@");
    for field in UNIT_LABELS
        .into_iter()
        .chain(USER_UNIT_LABELS)
        .chain([Field::Container])
    {
        let value = entry.get(field);
        let is_kept = match field {
            // If the message is about another unit, that unit is the source, and the sender's unit is kept as a label. That is not worth
            // doing if the sender is systemd itself, in init.scope.
            Field::Unit => source == entry.get(Field::ObjectUnit) && value != source && value != b"init.scope",
            Field::CrashedUnit | Field::ProcessUnit => is_trusted,
            _ => true,
        };
        if is_kept && !value.is_empty() {
            let _ = write!(out, "[{}=", field.name());
            escape_word(value, out);
            out.push(b']');
        }
    }
}

/// Appends a warning of the collector about a host.
pub fn encode_warning(time: Timestamp, host: &str, message: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(&stamp(time));
    let _ = writeln!(out, " {host} syslog.warning - clogd: {message}");
}

fn escape_word(word: &[u8], out: &mut Vec<u8>) {
    escape(if word.is_empty() { b"-" } else { word }, b"\\\n\t [", out);
}

/// Appends text with `\xNN` for invalid UTF-8 and for characters that could control a terminal. Backslash, line feed and tab are
/// escaped only if `special` has them.
pub fn escape(text: &[u8], special: &[u8], out: &mut Vec<u8>) {
    // Without an early exit the compiler vectorizes this loop.
    let is_ascii = text.iter().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    if is_ascii && special.iter().all(|byte| text.find_byte(*byte).is_none()) {
        return out.extend_from_slice(text);
    }

    let hex = |bytes: &[u8], out: &mut Vec<u8>| {
        for byte in bytes {
            let _ = write!(out, "\\x{byte:02x}");
        }
    };
    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            let mut buffer = [0; 4];
            let bytes = c.encode_utf8(&mut buffer).as_bytes();
            match (c, special.contains(&bytes[0])) {
                ('\\', true) => out.extend_from_slice(b"\\\\"),
                ('\n', true) => out.extend_from_slice(b"\\n"),
                ('\n' | '\t', false) => out.extend_from_slice(bytes),
                (_, false) if !is_control(c) => out.extend_from_slice(bytes),
                _ => hex(bytes, out),
            }
        }
        hex(chunk.invalid(), out);
    }
}

/// Control characters, line separators and direction marks.
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The original bytes of a stored field.
pub fn unescape(mut text: &[u8]) -> Cow<'_, [u8]> {
    if text.find_byte(b'\\').is_none() {
        return Cow::Borrowed(text);
    }

    let hex = |digits: &[u8]| u8::from_str_radix(digits.to_str().ok()?, 16).ok();
    let mut out = Vec::with_capacity(text.len());
    while let Some(&first) = text.first() {
        let (byte, length) = match text {
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'x', _, _, ..] => hex(&text[2..4]).map_or((first, 1), |byte| (byte, 4)),
            _ => (first, 1),
        };
        out.push(byte);
        text = &text[length..];
    }
    Cow::Owned(out)
}

/// A message without the ANSI escape sequences that set colours (`m`) or erase the rest of the line (`K`).
pub(crate) fn without_colours(message: &[u8]) -> Cow<'_, [u8]> {
    if message.find_byte(0x1b).is_none() {
        return Cow::Borrowed(message);
    }
    // Each part after the first follows an `ESC [`. If it begins with parameters and `m` or `K`, only its text is kept. Any other
    // sequence is put back.
    let mut parts = message.split_str("\x1b[");
    let mut out = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        match part.find_not_byteset("0123456789;:").map(|end| &part[end..]) {
            Some([b'm' | b'K', text @ ..]) => out.extend_from_slice(text),
            _ => out.extend(b"\x1b[".iter().chain(part)),
        }
    }
    Cow::Owned(out)
}

/// The fields of a line, still escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub stamp: &'a Stamp,
    pub facility: &'a [u8],
    pub priority: usize,
    pub source: &'a [u8],
    labels: &'a [u8],
    pub program: &'a [u8],
    pub pid: Option<&'a [u8]>,
    pub message: &'a [u8],
}

impl<'a> Record<'a> {
    pub(crate) fn labels(&self) -> impl Iterator<Item = (Field, &'a [u8])> + use<'a> {
        self.labels.split(|byte| *byte == b'[').filter_map(|label| {
            let (name, value) = label.strip_suffix(b"]")?.split_once_str("=")?;
            Some((Field::named(name)?, value))
        })
    }

    /// `None`: the line is damaged.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let stamp = stamp_of(line)?;
        let split = |text: &'a [u8], separator: u8| {
            let at = text.iter().position(|byte| *byte == separator)?;
            Some((&text[..at], &text[at + 1..]))
        };
        let (_host, rest) = split(&line[stamp.len() + 1..], b' ')?;
        let (facility, rest) = split(rest, b'.')?;
        let (priority, rest) = split(rest, b' ')?;
        let (source, rest) = split(rest, b' ')?;
        let (source, labels) = split(source, b'[').unwrap_or((source, &[]));
        let (tag, message) = split(rest, b' ')?;
        let tag = tag.strip_suffix(b":")?;
        let (program, pid) = match split(tag, b'[') {
            Some((program, pid)) => (program, Some(pid.strip_suffix(b"]")?)),
            None => (tag, None),
        };
        Some(Record {
            stamp,
            facility,
            priority: PRIORITIES.iter().position(|name| name.as_bytes() == priority)?,
            source,
            labels,
            program,
            pid,
            message,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::export::Parser;
    use proptest::prelude::*;

    fn line(fields: &str) -> String {
        let mut out = Vec::new();
        let mut parser = Parser::default();
        let entry = parser.next(&mut format!("{fields}\n\n").as_bytes()).unwrap();
        encode(entry, "2026-12-23T10:38:30.5Z".parse().unwrap(), "web3", &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn line_has_the_collectors_host_name() {
        assert_eq!(
            line("_HOSTNAME=db1\nPRIORITY=3\nSYSLOG_IDENTIFIER=a b[1]:\n_PID=8\nMESSAGE=\x1b[2J\\ä"),
            "2026-12-23T10:38:30.500000Z web3 -.err - a\\x20b\\x5b1]:[8]: \\x1b[2J\\\\ä\n"
        );
    }

    #[test]
    fn only_root_names_the_source() {
        assert!(line("_UID=0\nCLOG_PACKAGE=db").contains(" package:db "));
        assert!(line("_UID=9\nCLOG_PACKAGE=db\nUNIT=ssh.service\n_SYSTEMD_UNIT=x.scope").contains(" x.scope "));
    }

    proptest! {
        #[test]
        fn escaping_is_reversible(text in prop::collection::vec(prop_oneof![any::<u8>(), Just(b'\\'), Just(b'n')], 0..40)) {
            let mut escaped = Vec::new();
            escape(&text, b"\\\n", &mut escaped);
            prop_assert!(!escaped.to_str().unwrap().contains(|c| c != '\t' && is_control(c)));
            prop_assert_eq!(&*unescape(&escaped), text);
        }
    }
}
