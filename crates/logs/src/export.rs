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

/// The fields that are kept; `clog_source` asks for them.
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
    Transport,
    /// The number of messages that journald's rate limit dropped.
    Dropped,
    File,
    Package,
    Device,
    /// The host's clock in seconds: the only field of the greeting of `clog_source`.
    Clock,
}

impl Field {
    const COUNT: usize = Field::Clock as usize + 1;

    fn named(name: &[u8]) -> Option<Field> {
        Some(match name {
            b"__CURSOR" => Field::Cursor,
            b"__REALTIME_TIMESTAMP" => Field::Time,
            b"MESSAGE" => Field::Message,
            b"PRIORITY" => Field::Priority,
            b"SYSLOG_FACILITY" => Field::Facility,
            b"SYSLOG_IDENTIFIER" => Field::Identifier,
            b"_COMM" => Field::Command,
            b"_PID" => Field::Pid,
            b"_UID" => Field::Uid,
            b"_SYSTEMD_UNIT" => Field::Unit,
            b"UNIT" => Field::ObjectUnit,
            b"_TRANSPORT" => Field::Transport,
            b"N_DROPPED" => Field::Dropped,
            b"CLOG_FILE" => Field::File,
            b"CLOG_PACKAGE" => Field::Package,
            b"CLOG_DEVICE" => Field::Device,
            b"CLOG_CLOCK" => Field::Clock,
            _ => return None,
        })
    }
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

    fn append(&mut self, field: Option<Field>, bytes: &[u8]) {
        let Some(field) = field else { return };
        let is_message = field == Field::Message;
        let value = &mut self.values[field as usize];
        let room = if is_message { MAX_MESSAGE } else { MAX_VALUE } - value.len();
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
    /// A length, of which `read` bytes have arrived.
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
                    let value = value | u64::from(first) << (8 * read);
                    self.expect = match read {
                        7 => Expect::Binary(value),
                        _ => Expect::Length { value, read: read + 1 },
                    };
                    1
                }
                Expect::Binary(0) => {
                    (self.field, self.expect) = (None, Expect::Text);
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
        // Of a repeated field the first value counts.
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
        let (mut parser, mut entries) = (Parser::default(), Vec::new());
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
    fn long_message_is_truncated() {
        let input = format!("MESSAGE={}\n_PID=7\n\nMESSAGE=b\n\n", "x".repeat(3 * MAX_MESSAGE));
        let entries = parse(input.as_bytes(), 5000);
        assert_eq!(entries[0].get(Field::Message).len(), MAX_MESSAGE);
        assert_eq!(entries[0].number(Field::Pid), Some(7));
        assert!(entries[0].truncated && !entries[1].truncated);
    }
}
