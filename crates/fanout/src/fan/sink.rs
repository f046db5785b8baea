//! Where the output and the results of a fan-out go while it runs.

use std::os::fd::OwnedFd;

use super::result::Report;
use dsau_base::hosts::Host;

/// The longest line that is passed on whole, in bytes. The rest of a longer one becomes a line of its own.
pub const LINE_LIMIT: usize = 256 * 1024;

/// One of the two outputs of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// Standard output.
    Out,
    /// Standard error.
    Err,
}

/// Receives output and results. `job` is the index of a job in the list given to [`super::run`]. All calls come from the
/// thread that called it.
pub trait Sink {
    /// A line without its newline, at most [`LINE_LIMIT`] bytes.
    fn line(&mut self, job: usize, host: &Host, stream: Stream, line: &[u8]);
    /// Text that no newline follows: the end of an output, or a piece of a line longer than [`LINE_LIMIT`].
    fn partial(&mut self, job: usize, host: &Host, stream: Stream, text: &[u8]) {
        self.line(job, host, stream, text);
    }
    /// An attempt at a host has begun.
    fn started(&mut self, _job: usize) {}
    /// A host is done; no line of it follows.
    fn done(&mut self, job: usize, report: &Report);
    /// The jobs, of those that were held back, that are to run now. Asked for after each [`Sink::done`].
    fn released(&mut self) -> Vec<usize> {
        Vec::new()
    }
    /// A message for the user that no host wrote.
    fn notice(&mut self, _text: &str) {}
    /// No host has output just now: a good moment to flush.
    fn idle(&mut self) {}
    /// Nobody reads the output any more: the run stops.
    fn closed(&self) -> bool {
        false
    }
    /// No further host is to be started; those that are running finish.
    fn draining(&self) -> bool {
        false
    }
    /// Further descriptors to poll for input. Asked for once.
    fn watch(&mut self) -> Vec<OwnedFd> {
        Vec::new()
    }
    /// A descriptor of [`Sink::watch`] is readable. False: stop polling them.
    fn woken(&mut self) -> bool {
        false
    }
}
