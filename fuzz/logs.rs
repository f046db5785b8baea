//! What a host sends to the log server.

use bstr::ByteSlice;
use dsau::logs::export::{Entry, Field, MAX_MESSAGE, Parser};
use dsau::logs::query::{Format, Formatter};
use dsau::logs::record::{self, Record};

fn parse(input: &[u8], step: usize) -> Vec<Entry> {
    let (mut parser, mut entries) = (Parser::default(), Vec::new());
    for mut piece in input.chunks(step) {
        while let Some(entry) = parser.next(&mut piece) {
            entries.push(entry.clone());
        }
    }
    entries
}

/// No output format passes a control character on, whatever the stored line is.
fn assert_printable(line: &[u8]) {
    for (_, format) in Format::NAMES {
        let mut out = Vec::new();
        Formatter::new(format, jiff::tz::TimeZone::UTC).write("web1", line, &mut out);
        let text = out.to_str().unwrap();
        assert!(!text.contains(|c| record::is_control(c) && c != '\n' && c != '\t'));
        if format == Format::Json {
            assert_eq!(
                serde_json::from_str::<serde_json::Value>(text).unwrap()["_HOSTNAME"],
                "web1"
            );
        } else if format != Format::Cat {
            assert!(text.lines().skip(1).all(|line| line.starts_with(' ')));
        }
    }
}

/// The input is a journal export stream. Its entries do not depend on how it is split, and each becomes one line under the collector's
/// name for the host, with its message intact. The input also serves as a damaged day file.
pub fn journal(input: &[u8]) {
    let entries = parse(input, input.len().max(1));
    assert_eq!(entries, parse(input, 1 + input.len() % 7));
    for entry in entries.iter().take(20) {
        let mut line = Vec::new();
        record::encode(entry, jiff::Timestamp::UNIX_EPOCH, "web1", &mut line);
        assert_eq!(line.pop(), Some(b'\n'));
        assert!(line.starts_with(b"1970-01-01T00:00:00.000000Z web1 ") && !line.contains(&b'\n'));
        let message = record::unescape(Record::parse(&line).unwrap().message);
        assert!(entry.get(Field::Message).len() <= MAX_MESSAGE);
        assert!(entry.truncated || message == entry.get(Field::Message));
        assert_printable(&line);
    }
    input.lines().take(20).for_each(assert_printable);
}
