//! Writes the lines of a run to standard output or standard error, and to its transcript.
//!
//! A line is written at once, unless lines are being *held*: the messages about a batch of files are written several at a time, because a
//! write for each would cost as much as installing the file. A reader that has gone does not stop the run.

use std::io::{self, IsTerminal, Write};

use super::transcript;
use dsau_base::diag::harmless;

/// The most bytes that are held. A pipe does not mix a write of this size with that of another process; see PIPE_BUF in pipe(7).
const MAX_HELD: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    Output,
    Error,
}

pub(super) struct Streams {
    output_is_terminal: bool,
    error_is_terminal: bool,
    is_holding: bool,
    /// Whole lines that are not written yet, and the stream that they are for.
    pending: Vec<u8>,
    stream: Stream,
}

impl Streams {
    pub fn new() -> Self {
        Streams {
            output_is_terminal: io::stdout().is_terminal(),
            error_is_terminal: io::stderr().is_terminal(),
            is_holding: false,
            pending: Vec::new(),
            stream: Stream::Output,
        }
    }

    /// File names may have any bytes, so on a terminal control characters are made harmless.
    pub fn line(&mut self, stream: Stream, line: &[u8]) {
        if stream != self.stream || self.pending.len() + line.len() >= MAX_HELD {
            self.write_pending();
            self.stream = stream;
        }

        let is_terminal = match stream {
            Stream::Output => self.output_is_terminal,
            Stream::Error => self.error_is_terminal,
        };
        if is_terminal {
            let parts = line.split(|byte| *byte == b'\n').map(harmless);
            self.pending.extend(bstr::join("\n", parts));
        } else {
            self.pending.extend_from_slice(line);
        }
        self.pending.push(b'\n');

        if !self.is_holding {
            self.write_pending();
        }
    }

    /// Begins or ends holding lines. At the end, all are written.
    pub fn hold(&mut self, is_holding: bool) {
        self.is_holding = is_holding;
        self.write_pending();
    }

    pub fn is_holding(&self) -> bool {
        self.is_holding
    }

    fn write_pending(&mut self) {
        if self.pending.is_empty() {
            return;
        }

        transcript::add(&self.pending);
        let write = |out: &mut dyn Write| out.write_all(&self.pending).and_then(|()| out.flush());
        let _ = match self.stream {
            Stream::Output => write(&mut io::stdout()),
            Stream::Error => write(&mut io::stderr()),
        };
        self.pending.clear();
    }
}
