//! The output formats, named and laid out as in journalctl(1). None of them passes a control character through.

use std::io::Write;

use bstr::ByteSlice;
use jiff::tz::TimeZone;

use crate::export::Field;
use crate::record::{self, FACILITIES, KERNEL, PACKAGE, Record, escape, unescape, without_colours};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Short,
    ShortPrecise,
    ShortIso,
    ShortIsoPrecise,
    ShortUnix,
    Cat,
    Json,
}

impl Format {
    pub const NAMES: [(&str, Format); 7] = [
        ("short", Format::Short),
        ("short-precise", Format::ShortPrecise),
        ("short-iso", Format::ShortIso),
        ("short-iso-precise", Format::ShortIsoPrecise),
        ("short-unix", Format::ShortUnix),
        ("cat", Format::Cat),
        ("json", Format::Json),
    ];
}

/// The length of a stored time up to its seconds.
const SECOND: usize = 19;

pub struct Formatter {
    format: Format,
    zone: TimeZone,
    /// The second of the last record, as it is stored. It is formatted once, into the two following fields.
    second: [u8; SECOND],
    before_fraction: String,
    after_fraction: String,
}

impl Formatter {
    pub fn new(format: Format, zone: TimeZone) -> Self {
        Formatter {
            format,
            zone,
            second: [0; SECOND],
            before_fraction: String::new(),
            after_fraction: String::new(),
        }
    }

    /// Appends a stored line of the log `name`.
    pub fn write(&mut self, name: &str, line: &[u8], out: &mut Vec<u8>) {
        let record = match Record::parse(line) {
            Some(record) if self.set_time(&record) => Some(record),
            _ => None,
        };
        match (record, self.format) {
            (Some(record), Format::Json) => self.json(name, &record, out),
            (Some(record), Format::Cat) => escape(&without_colours(&unescape(record.message)), b"", out),
            (Some(record), _) => self.short(name, &record, out),
            (None, Format::Json) => {
                let _ = write!(out, "{{\"_HOSTNAME\":\"{name}\",\"CLOG_DAMAGED\":\"1\"");
                json_field("MESSAGE", line, out);
                out.push(b'}');
            }
            (None, _) => {
                let _ = write!(out, "{name} [damaged line]: ");
                escape(line, b"\n", out);
            }
        }
        out.push(b'\n');
    }

    /// Appends a line that is shown only because it is near a match.
    pub fn write_context(&mut self, name: &str, line: &[u8], out: &mut Vec<u8>) {
        self.write(name, line, out);
        if self.format == Format::Json {
            out.truncate(out.len() - "}\n".len());
            out.extend_from_slice(b",\"CLOG_CONTEXT\":\"1\"}\n");
        }
    }

    /// Appends what stands between two groups of context lines.
    pub fn write_separator(&self, out: &mut Vec<u8>) {
        if self.format != Format::Json {
            out.extend_from_slice(b"--\n");
        }
    }

    /// Formats the time of a record, unless it is in the same second as the last one. Returns false if the time is invalid.
    fn set_time(&mut self, record: &Record<'_>) -> bool {
        if self.second != record.stamp[..SECOND] {
            let Some(time) = record::time_of(record.stamp) else {
                return false;
            };
            let (before, after) = match self.format {
                Format::Short | Format::ShortPrecise => ("%b %d %H:%M:%S", ""),
                Format::ShortIso | Format::ShortIsoPrecise => ("%Y-%m-%dT%H:%M:%S", "%:z"),
                _ => ("%s", ""),
            };
            let time = time.to_zoned_datetime(self.zone.clone());
            self.before_fraction = time.strftime(before).to_string();
            self.after_fraction = time.strftime(after).to_string();
            self.second.copy_from_slice(&record.stamp[..SECOND]);
        }
        // The fraction is copied to the output as it is stored, so it must be a dot and digits.
        fraction(record)[0] == b'.' && fraction(record)[1..].iter().all(u8::is_ascii_digit)
    }

    fn short(&self, name: &str, record: &Record<'_>, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(self.before_fraction.as_bytes());
        if !matches!(self.format, Format::Short | Format::ShortIso) {
            out.extend_from_slice(fraction(record));
        }
        for part in [&self.after_fraction, " ", name, " "] {
            out.extend_from_slice(part.as_bytes());
        }
        escape(&unescape(record.program), b"\n", out);
        if let Some(pid) = record.pid {
            out.push(b'[');
            escape(pid, b"\n", out);
            out.push(b']');
        }
        out.extend_from_slice(b": ");

        // Further lines of a message are indented, so that they cannot pass for entries.
        let indent = (out.len() - start).min(80);
        let message = unescape(record.message);
        let message = without_colours(&message);
        let mut rest = message.trim_suffix(b"\n");
        while let Some(end) = rest.find_byte(b'\n') {
            escape(&rest[..=end], b"", out);
            out.resize(out.len() + indent, b' ');
            rest = &rest[end + 1..];
        }
        escape(rest, b"", out);
    }

    fn json(&self, name: &str, record: &Record<'_>, out: &mut Vec<u8>) {
        // For JSON, `set_time` has formatted the seconds since the epoch. With the six digits of the fraction, they are microseconds.
        let second = &self.before_fraction;
        let fraction = fraction(record)[1..].as_bstr();
        let priority = record.priority;
        let _ = write!(out, "{{\"__REALTIME_TIMESTAMP\":\"{second}{fraction}\",");
        let _ = write!(out, "\"_HOSTNAME\":\"{name}\",\"PRIORITY\":\"{priority}\"");
        if let Some(facility) = FACILITIES.iter().position(|name| name.as_bytes() == record.facility) {
            let _ = write!(out, ",\"SYSLOG_FACILITY\":\"{facility}\"");
        }

        let source = match record.source.strip_prefix(PACKAGE.as_bytes()) {
            Some(package) => ("CLOG_PACKAGE", package),
            None if record.source == KERNEL => ("_TRANSPORT", KERNEL),
            None if record.source.starts_with(b"/") => ("CLOG_FILE", record.source),
            None => ("_SYSTEMD_UNIT", record.source),
        };
        let pid = record.pid.unwrap_or(b"-");
        for (field, value) in [source, ("SYSLOG_IDENTIFIER", record.program), ("_PID", pid)] {
            if value != b"-" {
                json_field(field, &unescape(value), out);
            }
        }
        for (field, value) in record.labels().filter(|(field, _)| *field != Field::Unit) {
            json_field(field.name(), &unescape(value), out);
        }
        json_field("MESSAGE", &unescape(record.message), out);
        out.push(b'}');
    }
}

/// The dot and the microseconds.
fn fraction<'a>(record: &Record<'a>) -> &'a [u8] {
    &record.stamp[SECOND..SECOND + 7]
}

/// As in journalctl, a value that is not printable UTF-8 is an array of bytes.
fn json_field(name: &str, value: &[u8], out: &mut Vec<u8>) {
    let _ = write!(out, ",\"{name}\":");
    let is_printable = |text: &&str| !text.contains(|c| record::is_control(c) && c != '\n' && c != '\t');
    let _ = match value.to_str().ok().filter(is_printable) {
        Some(text) => serde_json::to_writer(out, text),
        None => serde_json::to_writer(out, value),
    };
}
