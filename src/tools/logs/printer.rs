//! Writes what a search of `clog` finds.

use std::collections::BTreeSet;
use std::io::{self, Write};

use super::failed;
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_logs::Error;
use dsau_logs::query::{self, Context, Field, Filter, Formatter, Log, Shown};
use dsau_logs::record::{Record, escape, unescape};

/// Output is written in pieces of this size.
const OUTPUT_BUFFER: usize = 64 << 10;

/// How many entries before and after a match are shown.
#[derive(Clone, Copy)]
pub(super) struct Reach {
    pub before: usize,
    pub after: usize,
}

/// A line that was found by reading backwards, and is printed later in forward order.
struct HeldLine {
    log: String,
    line: Vec<u8>,
    is_match: bool,
    /// This is the last line of its group (a match with its surrounding entries) in the output, because it was the first to be read.
    ends_group: bool,
}

pub(super) struct Printer {
    program: &'static str,
    formatter: Formatter,
    out: Out,
    buffer: Vec<u8>,
    write_error: Option<io::Error>,
    /// A group, which is a match with its surrounding entries, has been printed. So the next group needs a separator before it.
    has_groups: bool,
    /// The number of selected entries so far.
    pub matches: usize,
    pub exit: Exit,
}

impl Printer {
    pub fn new(program: &'static str, formatter: Formatter, exit: Exit) -> Self {
        Printer {
            program,
            formatter,
            out: Out::stdout(),
            buffer: Vec::new(),
            write_error: None,
            has_groups: false,
            matches: 0,
            exit,
        }
    }

    pub fn is_closed(&self) -> bool {
        self.out.closed()
    }

    /// Prints the last `lines` entries; `usize::MAX` means all. With `reverse` the newest comes first.
    pub fn show(&mut self, logs: &[Log], filter: &Filter, lines: usize, reverse: bool) -> Result<(), Fail> {
        let mut last = Vec::new();
        let errors = match lines {
            0 => Vec::new(),
            // The entries are found in the order of the output, and are printed at once.
            _ if reverse || lines == usize::MAX => query::search(logs, filter, reverse, &mut |name, line| {
                self.print(name, line) && self.matches < lines
            }),
            // The last entries are found by reading backwards. They are held, and printed in forward order below.
            // The `true` asks for the newest entry first. Each callback returns whether the search goes on.
            _ => query::search(logs, filter, true, &mut |name, line| {
                last.push((name, line.to_vec()));
                last.len() < lines
            }),
        };
        for (name, line) in last.iter().rev() {
            if !self.print(name, line) {
                break;
            }
        }
        self.finish(errors)
    }

    /// Like [`Printer::show`], with the entries around each match.
    pub fn show_with_context(
        &mut self,
        logs: &[Log],
        filter: &Filter,
        Reach { before, after }: Reach,
        lines: usize,
        reverse: bool,
    ) -> Result<(), Fail> {
        if !reverse && lines == usize::MAX {
            return self.show_groups(&mut Context::new(filter, before, after, lines), logs, false);
        }

        // When reading backwards, the entries after a match come first, so `before` and `after` change places.
        let mut backwards = Context::new(filter, after, before, lines);
        if reverse {
            return self.show_groups(&mut backwards, logs, true);
        }

        // The last matches are wanted in forward order, so they are found backwards and held.
        let mut last = Vec::new();
        let errors = backwards.search(logs, true, &mut |shown| {
            last.push(HeldLine {
                log: shown.log.to_string(),
                line: shown.line.to_vec(),
                is_match: shown.is_match,
                ends_group: shown.starts_group,
            });
            true
        });

        // A group is a match with its surrounding entries, and the groups of several logs may overlap in time. A line starts a
        // group if its log has none open.
        let mut open_groups = BTreeSet::new();
        for held in last.iter().rev() {
            let starts_group = open_groups.insert(&held.log);
            if held.ends_group {
                open_groups.remove(&held.log);
            }

            let shown = Shown {
                log: &held.log,
                line: &held.line,
                is_match: held.is_match,
                starts_group,
            };
            if !self.print_shown(shown) {
                break;
            }
        }
        self.finish(errors)
    }

    pub fn show_groups(&mut self, context: &mut Context, logs: &[Log], reverse: bool) -> Result<(), Fail> {
        let errors = context.search(logs, reverse, &mut |shown| self.print_shown(shown));
        self.finish(errors)
    }

    /// Prints each value of a field once.
    pub fn list(&mut self, logs: &[Log], filter: &Filter, field: Field) -> Result<(), Fail> {
        let mut values = BTreeSet::new();
        let errors = query::search(logs, filter, false, &mut |name, line| {
            self.matches += 1;
            for value in Record::parse(line)
                .into_iter()
                .flat_map(|record| field.values(name, record))
            {
                if !values.contains(value) {
                    values.insert(value.to_vec());
                }
            }
            true
        });

        for value in values {
            escape(&unescape(&value), b"\n", &mut self.buffer);
            self.buffer.push(b'\n');
        }
        self.finish(errors)
    }

    fn finish(&mut self, errors: Vec<Error>) -> Result<(), Fail> {
        self.flush();
        for error in errors {
            if matches!(error, Error::Damaged { .. }) {
                stderr_line(&format!("{}: warning: {error}", self.program));
            } else {
                failed(error).report(self.program);
                self.exit = Exit::Failed;
            }
        }
        match self.write_error.take() {
            Some(error) => Err(Fail::new(Exit::Failed, "cannot write the output").because(error)),
            None => Ok(()),
        }
    }

    fn print_shown(&mut self, shown: Shown<'_>) -> bool {
        if self.has_groups && shown.starts_group {
            self.formatter.write_separator(&mut self.buffer);
        }
        self.has_groups = true;

        if shown.is_match {
            return self.print(shown.log, shown.line);
        }
        self.formatter.write_context(shown.log, shown.line, &mut self.buffer);
        self.flush_if_full()
    }

    /// False if no more output can be written.
    fn print(&mut self, name: &str, line: &[u8]) -> bool {
        self.formatter.write(name, line, &mut self.buffer);
        self.matches += 1;
        self.flush_if_full()
    }

    /// Writes the buffer if it is full. Returns false if no more output can be written.
    fn flush_if_full(&mut self) -> bool {
        if self.buffer.len() >= OUTPUT_BUFFER {
            self.flush();
        }
        self.write_error.is_none() && !self.out.closed()
    }

    fn flush(&mut self) {
        if let Err(error) = self.out.write_all(&self.buffer).and_then(|()| self.out.flush()) {
            self.write_error = Some(error);
        }
        self.buffer.clear();
    }
}
