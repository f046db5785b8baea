//! The keeper is the parent process of one service, and a child of the package's supervisor.
//!
//! It adopts the processes that leave the service's process group, as those of `su -c` do, and does not end before them. Daemons are
//! spared: a monitoring service may restart a daemon that the halt script stops properly, or one that is not part of the package.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgid, getpgrp, getppid, setpgid};

use dsau_base::sys::procfs::Stat;
use dsau_base::sys::session;

/// The signal with which the supervisor tells the keeper to kill the service.
pub(super) const KILL: Signal = Signal::SIGUSR1;
/// Milliseconds between two checks of the processes while the service runs.
const RUNNING_PAUSE: u16 = 500;
/// Milliseconds between two checks of the processes while the service ends.
const ENDING_PAUSE: u16 = 20;
/// When a service ends by itself, its processes lose their parents one by one, and then look like daemons. So a process that was adopted
/// less than this time before the end does not count as a daemon. su(1) alone takes two seconds to end.
const ENDING: Duration = Duration::from_secs(5);
/// The argument with which the agent's program becomes a keeper.
pub const KEEPER: &str = "keep";
/// The environment variable that holds the command of the service.
/// As an argument, the command would make pkill(1) take the keeper for the service.
const COMMAND: &str = "DSAU_SERVICE_COMMAND";

/// The agent's program in another role.
pub(crate) fn program(role: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(super::PROGRAM).arg(role).current_dir("/");
    command
}

/// Starts [`program`] and does not wait for it, because Pacemaker waits for the caller. If that fails, a later round tries again.
pub(crate) fn start_detached(role: &str) {
    let mut command = program(role);
    session::new_session(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()));
    let _ = command.spawn();
}

/// Makes `keeper` run the program and arguments of `service`, without an environment.
pub(super) fn hand_over(service: &Command, keeper: &mut Command) -> io::Result<()> {
    let argv: Vec<_> = [service.get_program()].into_iter().chain(service.get_args()).collect();
    keeper.env_clear().env(COMMAND, serde_json::to_string(&argv)?);
    Ok(())
}

struct Keeper {
    service: Pid,
    /// The process group of the service. The keeper has founded it and then left it, so its ID is the process ID of the keeper.
    group: Pid,
    signals: SignalFd,
    /// The last signal of the supervisor.
    order: Option<Signal>,
    /// How the first process of the service has ended.
    end: Option<WaitStatus>,
    /// The orphans outside of the process group, and since when they are known.
    adopted: BTreeMap<Pid, Instant>,
}

impl Keeper {
    /// Waits up to `pause` milliseconds for a signal, then reaps children and reads the orders of the supervisor.
    fn wait(&mut self, pause: u16) -> io::Result<()> {
        poll(&mut [PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)], pause).ok();
        while let Ok(status) = waitpid(None, Some(WaitPidFlag::WNOHANG))
            && let Some(pid) = status.pid()
        {
            self.adopted.remove(&pid);
            if pid == self.service {
                self.end.get_or_insert(status);
            }
        }

        // Signals are read after reaping, because a signal that has ended the service must not be missed.
        while let Some(info) = self.signals.read_signal()? {
            let signal = Signal::try_from(info.ssi_signo as i32).ok();
            // Only a signal from the supervisor is an order, and an order to kill is final.
            if info.ssi_pid as i32 == getppid().as_raw() && self.order != Some(KILL) {
                self.order = signal;
            }
        }
        Ok(())
    }

    /// Waits until the service ends or the supervisor gives an order. Returns the daemons among the adopted processes.
    fn watch(&mut self) -> io::Result<BTreeSet<Pid>> {
        loop {
            let children = session::children();
            self.wait(0)?;
            if self.order.is_some() || self.end.is_some() {
                // At a halt, every adopted process counts as a daemon. If the service has ended by itself, the recent ones do not.
                let is_daemon = |since: &Instant| self.order.is_some() || since.elapsed() >= ENDING;
                return Ok(self
                    .adopted
                    .iter()
                    .filter(|(_, since)| is_daemon(since))
                    .map(|(pid, _)| *pid)
                    .collect());
            }

            // A child of the keeper outside of the service's group is an orphan that the keeper has adopted.
            let has_left =
                |pid: &Pid| *pid != self.service && getpgid(Some(*pid)).is_ok_and(|group| group != self.group);
            let orphans: Vec<Pid> = children.into_iter().filter(has_left).collect();
            for pid in orphans {
                self.adopted.entry(pid).or_insert_with(Instant::now);
            }
            self.wait(RUNNING_PAUSE)?;
        }
    }

    /// Sends SIGTERM to the process groups whose turn has come. A group below another process of the service waits while that parent
    /// lives, so that the parent can stop it in good order. `pending` has the groups that have not been signalled yet.
    /// `left` has the remaining processes of the service.
    fn terminate(&self, left: &[Stat], pending: &mut BTreeSet<i32>) {
        let is_due = |process: &&Stat| {
            // A process is due if it is a child of the keeper or in the service's own group. So is a child of su(1), which gets
            // the signal in place of its parent; see `is_su`.
            let is_top_level = process.parent == Pid::this().as_raw() || process.group == self.group.as_raw();
            let is_relayed = || left.iter().any(|parent| parent.pid == process.parent && is_su(parent));
            is_top_level || is_relayed()
        };
        let groups: BTreeSet<i32> = left.iter().filter(is_due).map(|process| process.group).collect();
        for group in groups {
            if !pending.remove(&group) {
                continue;
            }
            let members = || left.iter().filter(|process| process.group == group);
            // The service's own group is signalled as a whole, because only that reaches a process that is being forked.
            // Other groups may contain a daemon, so their processes are signalled one by one. The same goes for a group with su(1):
            // an su that has a child must not get the signal.
            if group == self.group.as_raw() && !members().any(is_su) {
                let _ = killpg(self.group, Signal::SIGTERM);
                continue;
            }
            for process in members().filter(|process| !is_su(process) || !has_child(process, left)) {
                let _ = kill(Pid::from_raw(process.pid), Signal::SIGTERM);
            }
        }
    }

    /// Ends all processes of the service except the `daemons`, and returns how the service has ended.
    fn finish(&mut self, daemons: &BTreeSet<Pid>) -> io::Result<WaitStatus> {
        // Only the process groups that exist now get SIGTERM. Those that the service starts later, in order to shut down, are spared.
        let mut pending: BTreeSet<_> = session::descendants(daemons)
            .iter()
            .map(|process| process.group)
            .collect();
        loop {
            let left = session::descendants(daemons);
            if left.is_empty()
                && let Some(end) = self.end
            {
                return Ok(end);
            }

            // A process may have exited meanwhile, so failures to send a signal are ignored.
            if self.order == Some(Signal::SIGTERM) {
                self.terminate(&left, &mut pending);
            } else {
                for process in left {
                    let _ = kill(Pid::from_raw(process.pid), Signal::SIGKILL);
                }
            }
            self.wait(ENDING_PAUSE)?;
        }
    }
}

/// Whether a process is su(1) or runuser(1). After a SIGTERM these kill their child within two seconds, which would cut its shutdown
/// short. So the child is signalled instead, and su ends when the child does.
fn is_su(process: &Stat) -> bool {
    matches!(process.name.as_str(), "su" | "runuser")
}

fn has_child(parent: &Stat, processes: &[Stat]) -> bool {
    processes.iter().any(|process| process.parent == parent.pid)
}

/// Runs the service, and returns its exit status when its processes are gone. A signal that has ended it ends this process too.
pub fn keep() -> io::Result<u8> {
    let argv: Vec<OsString> = serde_json::from_str(&std::env::var(COMMAND).map_err(io::Error::other)?)?;
    let (program, arguments) = argv.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    prctl::set_child_subreaper(true)?;
    // Only the supervisor gives orders.
    SigSet::all().thread_block()?;

    let wanted = SigSet::from_iter([Signal::SIGCHLD, Signal::SIGTERM, KILL]);
    let mut command = Command::new(program);
    session::unblock_signals(command.args(arguments).env_clear());
    let mut keeper = Keeper {
        signals: SignalFd::with_flags(&wanted, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?,
        service: Pid::from_raw(command.spawn()?.id() as i32),
        group: getpgrp(),
        order: None,
        end: None,
        adopted: BTreeMap::new(),
    };

    // The keeper moves to the supervisor's process group, so that it survives a SIGKILL for the service's group and can clean up. If that
    // fails because the supervisor is gone, it keeps the service all the same.
    let _ = getpgid(Some(getppid())).and_then(|group| setpgid(Pid::this(), group));
    let daemons = keeper.watch()?;
    match keeper.finish(&daemons)? {
        WaitStatus::Signaled(_, signal, _) => {
            // The keeper ends by the same signal as the service, so that the supervisor sees it, but must not dump core.
            prctl::set_dumpable(false)?;
            signal_hook::low_level::emulate_default_handler(signal as i32)?;
            Ok(128 + signal as u8)
        }
        WaitStatus::Exited(_, status) => Ok(status as u8),
        _ => Ok(1),
    }
}
