//! The event loop: starts hosts as the window allows, polls their pipes, and reaps them.
//!
//! One thread serves all. A host is done when its process has exited, not when its pipes are closed: a background process
//! may hold them for ever.
//!
//! The *window* is the number of hosts that are served at once. The *sink* receives their output and their reports. A *gateway* is a host
//! through which other hosts are served.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::child::{Child, ChildFd, ConnectionMode, Exit, StopReason};
use super::child_exit::ChildExitWatcher;
use super::job::{Job, Options};
use super::result::{Report, State};
use super::sink::{Sink, Stream};
use super::stop_signals::StopSignals;
use crate::ssh::{Cause, EndMarker, SshFailure};
use dsau_base::hosts::Host;
use dsau_base::sys::memory::release_unused_pages;
use dsau_base::text::error_text;

/// The size of the read buffer, in bytes.
const BUFFER: usize = 64 * 1024;

/// How long reading from one host may take while others wait. A host that takes longer gets a smaller share of the buffer.
const READ_SLICE: Duration = Duration::from_millis(2);

/// From this many hosts on, memory that only the start of the program needed is returned to the system first.
const RETURN_MEMORY_FROM: usize = 128;

/// A host that is not being served yet.
struct QueuedJob {
    job: usize,
    attempt: u32,
    not_before: Option<Instant>,
    mode: ConnectionMode,
}

impl QueuedJob {
    fn first(job: usize) -> Self {
        QueuedJob {
            job,
            attempt: 1,
            not_before: None,
            mode: ConnectionMode::Shared,
        }
    }

    /// For a host whose control master has refused a session: nothing was started there.
    fn dedicated(child: &Child) -> Self {
        QueuedJob {
            job: child.job,
            attempt: child.attempt,
            not_before: None,
            mode: ConnectionMode::Dedicated,
        }
    }
}

/// Runs all jobs and gives a report of each, in the order of the jobs. After a signal, or when the sink is closed, running
/// commands are ended, waiting ones are not started, and every process is waited for.
///
/// Fails only for want of descriptors or signal handlers on this machine.
pub fn run(
    jobs: &[Job],
    options: &Options,
    stop: Option<&StopSignals>,
    sink: &mut dyn Sink,
) -> io::Result<Vec<Report>> {
    event_loop(jobs, 0, options, stop, sink)?.run()
}

/// As [`run`], with gateways as the first jobs. Those start at once, do not count in the window and have no time-out. The
/// other jobs start when the sink releases them ([`Sink::released`]), and have no report if it never does.
pub(super) fn run_with_gateways(
    jobs: &[Job],
    gateways: usize,
    options: &Options,
    stop: Option<&StopSignals>,
    sink: &mut dyn Sink,
) -> io::Result<Vec<Report>> {
    let mut main_loop = event_loop(jobs, gateways, options, stop, sink)?;
    main_loop.waiting.truncate(gateways);
    main_loop.run()
}

fn event_loop<'a>(
    jobs: &'a [Job],
    gateways: usize,
    options: &'a Options,
    stop: Option<&'a StopSignals>,
    sink: &'a mut dyn Sink,
) -> io::Result<EventLoop<'a>> {
    let watched = sink.watch();
    if jobs.len() >= RETURN_MEMORY_FROM {
        release_unused_pages();
    }
    Ok(EventLoop {
        jobs,
        gateways,
        options,
        stop,
        sink,
        child_exits: ChildExitWatcher::new()?,
        watched,
        waiting: (0..jobs.len()).map(QueuedJob::first).collect(),
        running: Vec::new(),
        reports: vec![None; jobs.len()],
        buffer: vec![0; BUFFER],
        shares: vec![BUFFER; jobs.len()],
        end_marker: options.end_marker.as_ref().map(EndMarker::text),
    })
}

struct EventLoop<'a> {
    jobs: &'a [Job],
    /// How many of the jobs, from the first on, are gateways.
    gateways: usize,
    options: &'a Options,
    stop: Option<&'a StopSignals>,
    sink: &'a mut dyn Sink,
    child_exits: ChildExitWatcher,
    /// The descriptors of [`Sink::watch`].
    watched: Vec<OwnedFd>,
    waiting: VecDeque<QueuedJob>,
    running: Vec<Child>,
    reports: Vec<Option<Report>>,
    buffer: Vec<u8>,
    /// How many bytes of the buffer each job may use, see [`READ_SLICE`].
    shares: Vec<usize>,
    /// What the commands write at their end, before the status.
    end_marker: Option<Vec<u8>>,
}

impl EventLoop<'_> {
    fn run(mut self) -> io::Result<Vec<Report>> {
        while !self.waiting.is_empty() || !self.running.is_empty() {
            if self.stopped() {
                self.cancel();
            }
            self.start();
            if self.running.is_empty() && self.waiting.is_empty() {
                // All were cancelled or could not be started: nothing would wake the loop.
                break;
            }
            self.check_deadlines();
            let ready = self.wait()?;
            self.read(&ready);
            self.reap();
        }
        self.sink.idle();
        Ok(self.reports.into_iter().flatten().collect())
    }

    fn stopped(&self) -> bool {
        self.sink.closed() || self.stop.is_some_and(|stop| stop.signal().is_some())
    }

    fn cancel(&mut self) {
        for child in &mut self.running {
            child.stop(StopReason::Cancelled);
        }
        while let Some(waiting) = self.waiting.pop_front() {
            self.report(waiting.job, State::Cancelled, Duration::ZERO, waiting.attempt - 1);
        }
    }

    /// Cancels the hosts that have not been tried yet. Those that wait for another attempt stay in the queue.
    fn cancel_unstarted(&mut self) {
        for waiting in std::mem::take(&mut self.waiting) {
            if waiting.attempt == 1 {
                self.report(waiting.job, State::Cancelled, Duration::ZERO, 0);
            } else {
                self.waiting.push_back(waiting);
            }
        }
    }

    fn report(&mut self, job: usize, state: State, took: Duration, attempts: u32) {
        let report = self.jobs[job].report(state, took, attempts);
        self.sink.done(job, &report);
        self.reports[job] = Some(report);
        self.waiting
            .extend(self.sink.released().into_iter().map(QueuedJob::first));
    }

    /// How many children may run at once. Gateways that have not ended come on top of the window of the options.
    fn window(&self) -> usize {
        let gateways = self.reports[..self.gateways].iter().filter(|report| report.is_none());
        self.options.window.max(1) + gateways.count()
    }

    /// The time-out of a job. A gateway has none.
    fn limit(&self, job: usize) -> Option<Duration> {
        if job < self.gateways {
            None
        } else {
            self.options.command_timeout
        }
    }

    fn start(&mut self) {
        let now = Instant::now();
        while self.running.len() < self.window() {
            if self.sink.draining() {
                self.cancel_unstarted();
            }

            let is_due = |queued: &QueuedJob| queued.not_before.is_none_or(|time| time <= now);
            let first_due = self.waiting.iter().position(is_due);
            let Some(next) = first_due.and_then(|at| self.waiting.remove(at)) else {
                return;
            };

            match Child::start(
                next.job,
                &self.jobs[next.job],
                next.attempt,
                next.mode,
                self.options.own_groups,
            ) {
                Ok(child) => {
                    self.running.push(child);
                    // A dedicated connection follows a failed start over a shared one. The sink was told then, and is not told twice.
                    if next.mode == ConnectionMode::Shared {
                        self.sink.started(next.job);
                    }
                }
                Err(error) if out_of_room(&error) && !self.running.is_empty() => {
                    // This machine is short of descriptors, processes or memory. Try the job again when another host is done.
                    self.waiting.push_front(next);
                    return;
                }
                Err(error) => {
                    let program = self.jobs[next.job].launch().argv.first().cloned().unwrap_or_default();
                    let why = format!("cannot start {}: {}", program.to_string_lossy(), error_text(&error));
                    self.report(next.job, State::NotStarted(why), Duration::ZERO, next.attempt);
                }
            }
        }
    }

    fn check_deadlines(&mut self) {
        let now = Instant::now();
        for index in 0..self.running.len() {
            let limit = self.limit(self.running[index].job);
            let child = &mut self.running[index];
            child.check_session(now, &mut self.buffer);
            if child.deadline(limit).is_some_and(|due| due <= now) {
                child.time_out();
            }
        }
    }

    /// Waits for an event or the next deadline. Gives the ready descriptors, each with the index of its child.
    fn wait(&mut self) -> io::Result<Vec<(usize, ChildFd)>> {
        // `fds` has three parts: the signals, the descriptors of the sink, and those of the children. `sources` says for each descriptor of
        // the third part whose it is.
        let mut sources = Vec::with_capacity(self.running.len() * 3);
        let mut fds = vec![PollFd::new(self.child_exits.fd(), PollFlags::POLLIN)];
        // The stop descriptor is polled only until the first signal. Nobody reads it, so after that poll would always return at once.
        if let Some(stop) = self.stop
            && stop.signal().is_none()
        {
            fds.push(PollFd::new(stop.fd(), PollFlags::POLLIN));
        }

        let first_watched = fds.len();
        fds.extend(self.watched.iter().map(|fd| PollFd::new(fd.as_fd(), PollFlags::POLLIN)));
        let first_child = fds.len();
        for (index, child) in self.running.iter().enumerate() {
            for (which, fd) in child.readable_fds() {
                sources.push((index, which));
                fds.push(PollFd::new(fd, PollFlags::POLLIN));
            }
            if let Some(fd) = child.writable_fd() {
                sources.push((index, ChildFd::Stdin));
                fds.push(PollFd::new(fd, PollFlags::POLLOUT));
            }
        }

        // Poll without waiting first, so that the sink flushes only when there is nothing else to do.
        let mut count = retry_interrupted(|| poll(&mut fds, PollTimeout::ZERO))?;
        if count == 0 {
            self.sink.idle();
            count = retry_interrupted(|| poll(&mut fds, timeout(self.next_due())))?;
        }

        let ready = |fd: &PollFd<'_>| fd.revents().is_some_and(|events| !events.is_empty());
        let readable = match count {
            0 => Vec::new(),
            _ => fds[first_child..]
                .iter()
                .zip(sources)
                .filter(|(fd, _)| ready(fd))
                .map(|(_, source)| source)
                .collect(),
        };

        // Tell the sink if one of its descriptors is ready. It answers whether they are still to be polled.
        let woken = fds[first_watched..first_child].iter().any(ready);
        drop(fds);
        if woken && !self.sink.woken() {
            self.watched.clear();
        }
        Ok(readable)
    }

    /// When the loop must wake up although no descriptor is ready.
    fn next_due(&self) -> Option<Instant> {
        let next_wake = self
            .running
            .iter()
            .filter_map(|child| child.next_wake(self.limit(child.job)))
            .min();
        // Thousands may be queued: look at them only when one could start.
        if self.running.len() >= self.window() {
            return next_wake;
        }
        self.waiting
            .iter()
            .filter_map(|waiting| waiting.not_before)
            .chain(next_wake)
            .min()
    }

    fn read(&mut self, ready: &[(usize, ChildFd)]) {
        for &(index, which) in ready {
            let begin = Instant::now();
            let child = &mut self.running[index];
            if which == ChildFd::Stdin {
                child.write_stdin(&mut self.buffer);
                continue;
            }

            let job = child.job;
            let host = &self.jobs[child.job].host;
            let share = self.shares[job];
            child.read(
                which,
                self.end_marker.as_deref(),
                &mut self.buffer[..share],
                &mut |stream, line, whole| forward(self.sink, job, host, stream, line, whole),
            );
            // A host whose output takes long to handle gets a smaller buffer next time, and a quick one a larger buffer.
            self.shares[job] = match begin.elapsed() {
                took if took > READ_SLICE && self.running.len() > 1 => (share / 2).max(1024),
                took if took < READ_SLICE / 4 => (share * 2).min(BUFFER),
                _ => share,
            };
        }
    }

    /// Reports the hosts that have ended, and queues those again that may still be served.
    fn reap(&mut self) {
        let any_exited = self.child_exits.any_exited();
        let now = Instant::now();
        let mut index = 0;
        while index < self.running.len() {
            let child = &mut self.running[index];
            // Move a child that is still connecting or logging in to its next step. If that fails, its host gets a dedicated connection.
            if child.advance(&self.jobs[child.job], any_exited, now).is_err() {
                let child = self.running.swap_remove(index);
                self.waiting.push_front(QueuedJob::dedicated(&child));
                continue;
            }

            let Some(exit) = self.running[index].exit(any_exited) else {
                index += 1;
                continue;
            };

            let child = self.running.swap_remove(index);
            self.finish(child, exit);
        }
    }

    /// Reads the last output of a child that has ended. Then reports its host, or queues it for another attempt.
    fn finish(&mut self, mut child: Child, exit: Exit) {
        if self.stop.is_some_and(|stop| stop.signal().is_some()) {
            child.cancelled_by_terminal(exit);
        }

        let job = child.job;
        let host = &self.jobs[job].host;
        child.drain(
            self.end_marker.as_deref(),
            &mut self.buffer,
            &mut |stream, line, whole| forward(self.sink, job, host, stream, line, whole),
        );

        let marker = self.options.end_marker.as_ref();
        let writes_marker = || marker.is_some_and(|marker| self.jobs[job].writes(marker));
        let Some(mut state) = child.state(exit, self.limit(job), &writes_marker) else {
            self.waiting.push_front(QueuedJob::dedicated(&child));
            return;
        };
        // At LogLevel=ERROR ssh prints nothing when the server closes the connection without an error. dsau's own commands do not exit with
        // 255, so for them that status must come from ssh, and counts as a refusal before the login.
        if state == State::Exited(255) && self.options.own_commands && child.ssh {
            state = State::Unreachable(SshFailure::silent(Cause::Busy));
        }
        if self.retry(&child, &state) {
            return;
        }

        let troubles = child.end_protocol(state.is_ok());
        for trouble in &troubles {
            self.sink.line(job, host, Stream::Err, trouble.as_bytes());
        }
        if state.is_ok() && !troubles.is_empty() {
            state = State::Exited(1);
        }
        self.report(job, state, child.started.elapsed(), child.attempt);
    }

    /// Queues a host again if it may be reached later, and returns whether it did. The delay grows, with a random part so that not all
    /// hosts return at once.
    fn retry(&mut self, child: &Child, state: &State) -> bool {
        let State::Unreachable(trouble) = state else {
            return false;
        };

        let tries = match trouble.cause {
            cause if cause.passing() => self.options.retries.max(self.options.patience),
            Cause::Connect | Cause::TimeOut => self.options.patience,
            _ => 0,
        };
        if child.attempt > tries || child.stopping() {
            return false;
        }

        let spread = Duration::from_millis(u64::from(child.started.elapsed().subsec_nanos() % 250));
        self.waiting.push_back(QueuedJob {
            job: child.job,
            attempt: child.attempt + 1,
            not_before: Some(Instant::now() + back_off(child.attempt) + spread),
            mode: ConnectionMode::Shared,
        });
        true
    }
}

/// Passes output of a host to the sink. `whole` says that a newline has followed it.
fn forward(sink: &mut dyn Sink, job: usize, host: &Host, stream: Stream, text: &[u8], whole: bool) {
    if whole {
        sink.line(job, host, stream, text);
    } else {
        sink.partial(job, host, stream, text);
    }
}

/// The delay after the n-th attempt: 250 ms, doubled each time, at most 30 s.
fn back_off(attempt: u32) -> Duration {
    Duration::from_millis(250 << attempt.saturating_sub(1).min(7)).min(Duration::from_secs(30))
}

fn timeout(due: Option<Instant>) -> PollTimeout {
    let Some(due) = due else {
        return PollTimeout::NONE;
    };
    // Rounded up: poll would return before the deadline otherwise.
    let left = due.saturating_duration_since(Instant::now()).as_millis() + 1;
    i32::try_from(left)
        .ok()
        .and_then(|left| PollTimeout::try_from(left).ok())
        .unwrap_or(PollTimeout::MAX)
}

fn retry_interrupted(mut call: impl FnMut() -> nix::Result<i32>) -> io::Result<i32> {
    loop {
        match call() {
            // The signal handler has written to its pipe, so the next poll returns at once.
            Err(Errno::EINTR) => {}
            other => return Ok(other?),
        }
    }
}

fn out_of_room(error: &io::Error) -> bool {
    let code = error.raw_os_error().map(Errno::from_raw);
    matches!(
        code,
        Some(Errno::EMFILE | Errno::ENFILE | Errno::EAGAIN | Errno::ENOMEM)
    )
}
