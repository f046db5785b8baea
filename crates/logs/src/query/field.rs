//! The fields whose values `clog -F` lists, under the names that they have in JSON output.

use crate::record::{KERNEL, PACKAGE, Record};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Host,
    Unit,
    Identifier,
    File,
    Package,
}

impl Field {
    /// Each field with its short name and that of the journal.
    pub const NAMES: [(&str, &str, Field); 5] = [
        ("host", "_HOSTNAME", Field::Host),
        ("unit", "_SYSTEMD_UNIT", Field::Unit),
        ("identifier", "SYSLOG_IDENTIFIER", Field::Identifier),
        ("file", "CLOG_FILE", Field::File),
        ("package", "CLOG_PACKAGE", Field::Package),
    ];

    /// The value in a line of the log `name`, escaped as it is stored.
    pub fn value<'a>(self, name: &'a str, line: &'a [u8]) -> Option<&'a [u8]> {
        let record = Record::parse(line)?;
        let package = record.source.strip_prefix(PACKAGE.as_bytes());
        let is_file = record.source.starts_with(b"/");
        let value = match self {
            Field::Host => Some(name.as_bytes()),
            Field::Unit => (package.is_none() && !is_file && record.source != KERNEL).then_some(record.source),
            Field::Identifier => Some(record.program),
            Field::File => is_file.then_some(record.source),
            Field::Package => package,
        };
        value.filter(|value| *value != b"-")
    }
}
