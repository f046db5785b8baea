//! The lock that lets only one agent run at a time. If another agent holds it, a scheduled run ends, and a push or its preview waits.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use bstr::ByteSlice;

use super::ending::End;
use super::{AgentRun, EarlyExit};
use crate::releases::activity::Activity;
use crate::reporting::report::{Level, Report};
use dsau_base::sys::at::process_exists;
use dsau_base::sys::wait;
use dsau_policy::Context;
use dsau_transfer::state::{AgentLock, LockHolder};

/// The default of `ExpireAfter`, in minutes: an agent that runs longer counts as stuck.
const EXPIRE_AFTER: i64 = 120;

/// How long a push waits for another agent.
const PUSH_WAIT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The checks that a run has passed on the way to its first change.
#[derive(Default)]
pub(super) struct Admission {
    lock: Option<AgentLock>,
    /// The run has passed the last point at which a pause stops it.
    pub has_begun: bool,
}

impl Admission {
    /// Takes the lock, or returns the agent that holds it.
    fn try_lock(&mut self, dir: &Path, now: i64) -> io::Result<Option<LockHolder>> {
        match AgentLock::take(dir, now)? {
            Ok(lock) => {
                self.lock = Some(lock);
                Ok(None)
            }
            Err(holder) => Ok(Some(holder)),
        }
    }
}

impl AgentRun<'_> {
    /// Takes the lock of the agent, and only then reads the locks of promises, which another run may have set meanwhile.
    pub(super) fn lock_agent(&mut self, context: &Context) -> Result<(), EarlyExit> {
        if self.admission.lock.is_none() {
            self.take_lock(context)?;
            let parts = &mut self.parts;
            let has_valid_results = parts.state.verify_results(&mut parts.report);
            if has_valid_results && parts.options.uses_locks() {
                parts.state.read_locks(&mut parts.report);
            }
        }
        Ok(())
    }

    /// An agent that holds the lock for longer than `ExpireAfter` is terminated.
    fn take_lock(&mut self, context: &Context) -> Result<(), EarlyExit> {
        let parts = &mut self.parts;
        let options = parts.options;
        // The caller of a method holds the lock.
        if options.method.is_some() {
            return Ok(());
        }
        let Some(store) = parts.state.store().cloned() else {
            return Ok(());
        };

        let expire = context
            .get("ExpireAfter")
            .and_then(|text| text.to_str().ok()?.trim().parse().ok())
            .unwrap_or(EXPIRE_AFTER);
        let mut deadline = None;
        let mut may_terminate = true;
        loop {
            let now = jiff::Timestamp::now().as_second();
            // A run without locks, such as a dry run, takes none. It only looks for a holder if it is the preview of a push,
            // and only before it has connected to the master. A later holder would be waiting for that connection.
            let holder = if options.uses_locks() {
                self.admission.try_lock(store.dir(), now)
            } else if options.pushed && !options.no_locks && !self.admission.has_begun {
                // Without waiting, the preview would show the changes that the other run is about to make.
                AgentLock::holder(store.dir())
            } else {
                Ok(None)
            };
            let LockHolder { pid, since } = match holder {
                Ok(Some(holder)) => holder,
                Ok(None) => return Ok(()),
                Err(error) => {
                    parts
                        .report
                        .error(format_args!("Cannot lock {}: {error}", store.dir().display()));
                    return Ok(());
                }
            };

            let minutes = (now - since) / 60;
            // The holder counts as stuck after `ExpireAfter`. This run terminates at most one holder, and never a process ID up to 1,
            // which cannot be an agent. A preview terminates nothing, and goes on without waiting.
            if minutes >= expire && pid > 1 && may_terminate {
                if !options.uses_locks() {
                    return Ok(());
                }
                parts.report.error(format_args!(
                    "Another cfagent (process {pid}) has been running for {minutes} minutes (ExpireAfter {expire}); terminating it"
                ));
                end_process(pid);
                may_terminate = false;
                continue;
            }

            if options.pushed {
                let deadline =
                    deadline.get_or_insert_with(|| announce_wait(&mut parts.report, store.dir(), pid, now - since));
                if Instant::now() < *deadline {
                    std::thread::sleep(POLL_INTERVAL);
                    continue;
                }
            }

            self.results.end = End::Busy;
            name_activities(&mut parts.report, store.dir());
            parts.report.error(format_args!(
                "Another cfagent (process {pid}) has been running for {minutes} minutes; nothing was done"
            ));
            return Err(EarlyExit::FAILED);
        }
    }
}

/// Says that this run waits for another agent. Returns the deadline of the wait.
fn announce_wait(report: &mut Report<'_>, state: &Path, pid: i32, seconds: i64) -> Instant {
    let text = format_args!("Waiting for another cfagent (process {pid}, started {seconds} s ago)");
    report.say(Level::Silent, text);
    name_activities(report, state);
    Instant::now() + PUSH_WAIT
}

fn name_activities(report: &mut Report<'_>, state: &Path) {
    for activity in Activity::all(state) {
        report.say(Level::Silent, activity.notice());
    }
}

/// Sends SIGINT, SIGTERM and SIGKILL, each after two seconds.
fn end_process(pid: i32) {
    use nix::sys::signal::{Signal, kill};
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGKILL] {
        let has_ended = || wait::until(Duration::from_secs(2), POLL_INTERVAL, || !process_exists(pid));
        if kill(nix::unistd::Pid::from_raw(pid), signal).is_err() || has_ended() {
            return;
        }
    }
}
