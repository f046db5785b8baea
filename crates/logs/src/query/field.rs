//! The fields whose values `clog -F` lists and `FIELD=VALUE` selects, under the names that they have in JSON output.

use crate::export;
use crate::record::{KERNEL, PACKAGE, Record, UNIT_LABELS, USER_UNIT_LABELS};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Host,
    Unit,
    Identifier,
    File,
    Package,
    UserUnit,
    Container,
    Pid,
}

impl Field {
    /// Each field with its short name and that of the journal.
    pub const NAMES: [(&str, &str, Field); 8] = [
        ("host", "_HOSTNAME", Field::Host),
        ("unit", "_SYSTEMD_UNIT", Field::Unit),
        ("identifier", "SYSLOG_IDENTIFIER", Field::Identifier),
        ("file", "CLOG_FILE", Field::File),
        ("package", "CLOG_PACKAGE", Field::Package),
        ("user-unit", "_SYSTEMD_USER_UNIT", Field::UserUnit),
        ("container", "CONTAINER_NAME", Field::Container),
        ("pid", "_PID", Field::Pid),
    ];

    pub fn named(name: &str) -> Option<Field> {
        Field::NAMES
            .iter()
            .find(|(short, journal, _)| name == *short || name == *journal)
            .map(|(.., field)| *field)
    }

    /// The values in a record of the log `name`, escaped as they are stored.
    pub fn values<'a>(self, name: &'a str, record: Record<'a>) -> impl Iterator<Item = &'a [u8]> {
        // A value comes from a column of the record, or from its labels. The column `source` is a package, a file, the kernel or a unit.
        let package = record.source.strip_prefix(PACKAGE.as_bytes());
        let is_file = record.source.starts_with(b"/");
        let value = match self {
            Field::Host => Some(name.as_bytes()),
            Field::Unit => (package.is_none() && !is_file && record.source != KERNEL).then_some(record.source),
            Field::Identifier => Some(record.program),
            Field::File => is_file.then_some(record.source),
            Field::Package => package,
            Field::Pid => record.pid,
            Field::UserUnit | Field::Container => None,
        };

        let names: &[export::Field] = match self {
            Field::Unit => &UNIT_LABELS,
            Field::UserUnit => &USER_UNIT_LABELS,
            Field::Container => &[export::Field::Container],
            _ => &[],
        };
        let labels = record
            .labels()
            .filter_map(|(name, value)| names.contains(&name).then_some(value));
        // A column without a value is stored as `-`.
        value.filter(|value| *value != b"-").into_iter().chain(labels)
    }
}
