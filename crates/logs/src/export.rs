//! A streaming parser of systemd's Journal Export Format, the output of `journalctl -o export`.
//!
//! A field is `NAME=VALUE\n`, or `NAME\n`, a 64-bit little-endian length, the value and `\n`. An empty line ends an entry. The
//! input comes from another host, so any bytes are accepted and memory is bounded.

use bstr::ByteSlice;

/// The longest message in bytes; the rest is cut off.
pub const MAX_MESSAGE: usize = 64 << 10;
/// The longest value of other fields.
const MAX_VALUE: usize = 512;
/// journald's limit for field names.
const MAX_NAME: usize = 64;

/// The fields that are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Cursor,
    Time,
    Message,
    Priority,
    Facility,
    Identifier,
    Command,
    Pid,
    Uid,
    Unit,
    /// The unit that a message of systemd is about.
    ObjectUnit,
    /// The unit of a process that has dumped core.
    CrashedUnit,
    /// The unit of the process that a daemon has named with `OBJECT_PID`.
    ProcessUnit,
    /// The same four for the service manager of a user.
    UserUnit,
    ObjectUserUnit,
    CrashedUserUnit,
    ProcessUserUnit,
    Container,
    Transport,
    /// The number of messages that journald's rate limit dropped.
    Dropped,
    File,
    Package,
    Device,
    /// The host's clock in seconds, in the greeting.
    Clock,
    /// The message is a [`crate::report::Report`].
    Report,
    /// The entry is from the spool of text logs.
    Text,
    /// The message says that lines of text logs were lost.
    Loss,
    /// The journal namespace that the entry is from.
    Namespace,
}

/// In the order of [`Field`].
const NAMES: [(&str, Field); Field::COUNT] = [
    ("__CURSOR", Field::Cursor),
    ("__REALTIME_TIMESTAMP", Field::Time),
    ("MESSAGE", Field::Message),
    ("PRIORITY", Field::Priority),
    ("SYSLOG_FACILITY", Field::Facility),
    ("SYSLOG_IDENTIFIER", Field::Identifier),
    ("_COMM", Field::Command),
    ("_PID", Field::Pid),
    ("_UID", Field::Uid),
    ("_SYSTEMD_UNIT", Field::Unit),
    ("UNIT", Field::ObjectUnit),
    ("COREDUMP_UNIT", Field::CrashedUnit),
    ("OBJECT_SYSTEMD_UNIT", Field::ProcessUnit),
    ("_SYSTEMD_USER_UNIT", Field::UserUnit),
    ("USER_UNIT", Field::ObjectUserUnit),
    ("COREDUMP_USER_UNIT", Field::CrashedUserUnit),
    ("OBJECT_SYSTEMD_USER_UNIT", Field::ProcessUserUnit),
    ("CONTAINER_NAME", Field::Container),
    ("_TRANSPORT", Field::Transport),
    ("N_DROPPED", Field::Dropped),
    ("CLOG_FILE", Field::File),
    ("CLOG_PACKAGE", Field::Package),
    ("CLOG_DEVICE", Field::Device),
    ("CLOG_CLOCK", Field::Clock),
    ("CLOG_REPORT", Field::Report),
    ("CLOG_TEXT", Field::Text),
    ("CLOG_LOSS", Field::Loss),
    ("CLOG_NAMESPACE", Field::Namespace),
];

impl Field {
    const COUNT: usize = Field::Namespace as usize + 1;

    pub fn name(self) -> &'static str {
        NAMES[self as usize].0
    }

    pub(crate) fn named(name: &[u8]) -> Option<Field> {
        Some(NAMES.iter().find(|(known, _)| known.as_bytes() == name)?.1)
    }
}

/// Appends a field, unless it is empty.
pub(crate) fn put(field: Field, value: &[u8], out: &mut Vec<u8>) {
    if value.is_empty() {
        return;
    }
    out.extend_from_slice(field.name().as_bytes());
    if value.contains(&b'\n') {
        out.push(b'\n');
        out.extend_from_slice(&(value.len() as u64).to_le_bytes());
    } else {
        out.push(b'=');
    }
    out.extend_from_slice(value);
    out.push(b'\n');
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    values: [Vec<u8>; Field::COUNT],
    /// The message was longer than [`MAX_MESSAGE`].
    pub truncated: bool,
}

impl Entry {
    /// Empty if the field is missing.
    pub fn get(&self, field: Field) -> &[u8] {
        &self.values[field as usize]
    }

    pub fn number<T: std::str::FromStr>(&self, field: Field) -> Option<T> {
        self.get(field).to_str().ok()?.parse().ok()
    }

    /// The entry in the export format, without its cursor.
    pub(crate) fn to_export(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256 + self.get(Field::Message).len());
        for (_, field) in NAMES {
            match field {
                Field::Cursor => {}
                // A truncated message has exactly the maximum length. One byte is added, so that the server's parser cuts the message
                // again and marks it as truncated too.
                Field::Message if self.truncated => put(field, &[self.get(field), b"."].concat(), &mut out),
                _ => put(field, self.get(field), &mut out),
            }
        }
        out.push(b'\n');
        out
    }

    fn append(&mut self, field: Option<Field>, bytes: &[u8]) {
        let Some(field) = field else { return };
        let is_message = field == Field::Message;
        let value = &mut self.values[field as usize];
        let limit = if is_message { MAX_MESSAGE } else { MAX_VALUE };
        let room = limit - value.len();
        value.extend_from_slice(&bytes[..bytes.len().min(room)]);
        self.truncated |= is_message && bytes.len() > room;
    }
}

#[derive(Clone, Copy, Debug, Default)]
enum Expect {
    #[default]
    Name,
    /// The rest of a line.
    Text,
    /// The eight bytes of the length of a binary value. `read` of them have arrived, and are in `value`.
    Length { value: u64, read: u32 },
    /// This many more bytes of a binary value.
    Binary(u64),
    /// The caller has the entry; the next one starts.
    NextEntry,
}

#[derive(Debug, Default)]
pub struct Parser {
    expect: Expect,
    name: Vec<u8>,
    /// Where the current value goes; `None`: it is skipped.
    field: Option<Field>,
    entry: Entry,
}

impl Parser {
    /// Consumes input up to the end of the next entry. `None`: all input is consumed, and the entry is not complete yet.
    pub fn next(&mut self, input: &mut &[u8]) -> Option<&Entry> {
        while let Some(&first) = input.first() {
            let used = match self.expect {
                Expect::NextEntry => {
                    self.entry.values.iter_mut().for_each(Vec::clear);
                    self.entry.truncated = false;
                    self.expect = Expect::Name;
                    0
                }
                Expect::Name if first == b'\n' && self.name.is_empty() => {
                    *input = &input[1..];
                    self.expect = Expect::NextEntry;
                    return Some(&self.entry);
                }
                Expect::Name => self.read_name(input),
                Expect::Text => {
                    let end = input.find_byte(b'\n');
                    self.entry.append(self.field, &input[..end.unwrap_or(input.len())]);
                    if end.is_some() {
                        self.expect = Expect::Name;
                    }
                    end.map_or(input.len(), |end| end + 1)
                }
                Expect::Length { value, read } => {
                    let value = value | (u64::from(first) << (8 * read));
                    self.expect = match read {
                        7 => Expect::Binary(value),
                        _ => Expect::Length { value, read: read + 1 },
                    };
                    1
                }
                Expect::Binary(0) => {
                    // Skip the line feed after the value.
                    self.field = None;
                    self.expect = Expect::Text;
                    0
                }
                Expect::Binary(left) => {
                    let used = left.min(input.len() as u64);
                    self.entry.append(self.field, &input[..used as usize]);
                    self.expect = Expect::Binary(left - used);
                    used as usize
                }
            };
            *input = &input[used..];
        }
        None
    }

    /// Returns the number of bytes used. A line that is not a field, such as the output of a login script, is skipped.
    fn read_name(&mut self, input: &[u8]) -> usize {
        let is_name = |byte: &&u8| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_');
        let room = MAX_NAME - self.name.len();
        let length = input.iter().take(room).take_while(is_name).count();
        self.name.extend_from_slice(&input[..length]);
        let Some(&separator) = input.get(length) else {
            return length;
        };

        // The value is kept only if the line is a field, and the entry has no value for it yet: of a repeated field, the first counts.
        let is_new = |field: &Field| matches!(separator, b'=' | b'\n') && self.entry.get(*field).is_empty();
        self.field = Field::named(&self.name).filter(is_new);
        self.expect = match separator {
            b'\n' => Expect::Length { value: 0, read: 0 },
            _ => Expect::Text,
        };
        self.name.clear();
        length + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(input: &[u8], step: usize) -> Vec<Entry> {
        let mut parser = Parser::default();
        let mut entries = Vec::new();
        for mut piece in input.chunks(step) {
            while let Some(entry) = parser.next(&mut piece) {
                entries.push(entry.clone());
            }
        }
        entries
    }

    #[test]
    fn binary_value_cannot_forge_fields() {
        let input = b"Welcome!\nMESSAGE\n\x09\0\0\0\0\0\0\0a\n\n_PID=1\n_PID=7\n\nMESSAGE=b\n\nMESSAGE=half\n";
        for step in 1..=input.len() {
            let entries = parse(input, step);
            assert_eq!(entries.len(), 2);
            assert_eq!(entries[0].get(Field::Message), b"a\n\n_PID=1");
            assert_eq!(entries[0].number(Field::Pid), Some(7));
            assert_eq!(entries[1].get(Field::Pid), b"");
        }
    }

    #[test]
    fn names_are_in_the_order_of_fields() {
        assert!(NAMES.iter().enumerate().all(|(at, (_, field))| *field as usize == at));
    }

    #[test]
    fn long_message_is_truncated() {
        let input = format!("MESSAGE={}\n_PID=7\n\nMESSAGE=b\n\n", "x".repeat(3 * MAX_MESSAGE));
        let entries = parse(input.as_bytes(), 5000);
        assert_eq!(entries[0].get(Field::Message).len(), MAX_MESSAGE);
        assert_eq!(entries[0].number(Field::Pid), Some(7));
        assert!(entries[0].truncated && !entries[1].truncated);
        assert_eq!(parse(&entries[0].to_export(), 5000), entries[..1]);
    }
}
