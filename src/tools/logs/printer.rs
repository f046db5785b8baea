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

pub(super) struct Printer {
    program: &'static str,
    formatter: Formatter,
    out: Out,
    buffer: Vec<u8>,
    write_error: Option<io::Error>,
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

    /// Prints the last `lines` entries. Only a limited forward listing is held in memory.
    pub fn show(&mut self, logs: &[Log], filter: &Filter, lines: usize, reverse: bool) -> Result<(), Fail> {
        let mut last = Vec::new();
        let errors = match lines {
            0 => Vec::new(),
            _ if reverse || lines == usize::MAX => query::search(logs, filter, reverse, &mut |name, line| {
                self.print(name, line) && self.matches < lines
            }),
            _ => query::search(logs, filter, true, &mut |name, line| {
                last.push((name, line.to_vec()));
                last.len() < lines
            }),
        };
        last.iter().rev().all(|(name, line)| self.print(name, line));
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

        let mut backwards = Context::new(filter, after, before, lines);
        if reverse {
            return self.show_groups(&mut backwards, logs, true);
        }

        let mut last = Vec::new();
        let errors = backwards.search(logs, true, &mut |shown| {
            last.push((
                shown.log.to_string(),
                shown.line.to_vec(),
                shown.is_match,
                shown.starts_group,
            ));
            true
        });

        // What started a group backwards ends it now.
        let mut open = BTreeSet::new();
        last.iter().rev().all(|(log, line, is_match, ends_group)| {
            let starts_group = open.insert(log);
            if *ends_group {
                open.remove(log);
            }
            self.print_shown(Shown {
                log,
                line,
                is_match: *is_match,
                starts_group,
            })
        });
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
        let error = self.write_error.take();
        error.map_or(Ok(()), |error| {
            Err(Fail::new(Exit::Failed, "cannot write the output").because(error))
        })
    }

    fn print_shown(&mut self, shown: Shown<'_>) -> bool {
        if std::mem::replace(&mut self.has_groups, true) && shown.starts_group {
            self.formatter.write_separator(&mut self.buffer);
        }
        if shown.is_match {
            return self.print(shown.log, shown.line);
        }
        self.formatter.write_context(shown.log, shown.line, &mut self.buffer);
        self.is_writable()
    }

    /// False if no more output can be written.
    fn print(&mut self, name: &str, line: &[u8]) -> bool {
        self.formatter.write(name, line, &mut self.buffer);
        self.matches += 1;
        self.is_writable()
    }

    /// Writes the buffer if it is full.
    fn is_writable(&mut self) -> bool {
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
