//! Tables and JSON lines on standard output, for `cps`, `ckill`, `cuptime` and `cfshow`.

use std::io::{self, Write};

use serde_json::Value;

use super::cannot_write;
use dsau_base::diag::{Fail, Out, harmless};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Align {
    Left,
    Right,
}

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
        let mut widths: Vec<usize> = self.head.iter().map(|(name, _)| name.len()).collect();
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count());
            }
        }
        let head: Vec<String> = self.head.iter().map(|(name, _)| (*name).to_string()).collect();
        for row in std::iter::once(&head).chain(&self.rows) {
            let mut line = String::new();
            for (at, (cell, width)) in row.iter().zip(&widths).enumerate() {
                let (pad, last) = (" ".repeat(width - cell.chars().count()), at + 1 == row.len());
                match self.head[at].1 {
                    Align::Right => line.push_str(&format!("{pad}{cell}")),
                    Align::Left if last => line.push_str(cell),
                    Align::Left => line.push_str(&format!("{cell}{pad}")),
                }
                if !last {
                    line.push_str("  ");
                }
            }
            out.line(line.trim_end())?;
        }
        Ok(())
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
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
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
