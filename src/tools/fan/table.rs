//! Tables and JSON lines on standard output, for `cps`, `ckill`, `cuptime` and `cfshow`.

use std::io::{self, Write};

use serde_json::Value;

use super::cannot_write;
use dsau_base::diag::{Fail, Out, harmless};
pub use dsau_base::text::Align;
use dsau_base::text::columns;

pub struct Table {
    head: &'static [(&'static str, Align)],
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(head: &'static [(&'static str, Align)]) -> Table {
        Table { head, rows: Vec::new() }
    }

    /// Adds a row. Control characters are replaced, as cells come from remote hosts.
    pub fn add_row(&mut self, cells: Vec<String>) {
        let clean = |cell: String| String::from_utf8_lossy(&harmless(cell.as_bytes())).into_owned();
        self.rows.push(cells.into_iter().map(clean).collect());
    }

    pub fn print(&self, out: &mut Out) -> io::Result<()> {
        let head: Vec<_> = self.head.iter().map(|(name, _)| name.to_string()).collect();
        let alignment: Vec<_> = self.head.iter().map(|(_, align)| *align).collect();
        let rows: Vec<_> = std::iter::once(&head).chain(&self.rows).collect();
        columns(&rows, &alignment).iter().try_for_each(|line| out.line(line))
    }
}

/// Prints one object per line.
pub fn print_json(objects: &[Value]) -> Result<(), Fail> {
    let mut out = Out::stdout();
    let mut print = || -> io::Result<()> {
        for object in objects {
            out.line(object.to_string())?;
        }
        out.flush()
    };
    print().map_err(cannot_write)
}

pub fn print_table(table: &Table) -> Result<(), Fail> {
    let mut out = Out::stdout();
    table.print(&mut out).and_then(|()| out.flush()).map_err(cannot_write)
}

/// Seconds as `12d03:04`, `03:04:05`.
pub fn format_duration(seconds: u64) -> String {
    let days = seconds / 86_400;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;
    match days {
        0 => format!("{hours:02}:{minutes:02}:{:02}", seconds % 60),
        _ => format!("{days}d{hours:02}:{minutes:02}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_replaced() {
        let mut table = Table::new(&[("COMMAND", Align::Left)]);
        table.add_row(vec!["evil\x1b[2K\rgood\u{9b}1A".into()]);
        assert_eq!(table.rows, [["evil?[2K?good?1A"]]);
    }

    #[test]
    fn durations_are_short() {
        for (seconds, wanted) in [(59, "00:00:59"), (3_661, "01:01:01"), (86_400 * 12 + 3_900, "12d01:05")] {
            assert_eq!(format_duration(seconds), wanted);
        }
    }
}
