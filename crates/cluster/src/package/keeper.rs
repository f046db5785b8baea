//! The parent of one service. It adopts the processes that leave the service's process group, as those of `su -c` and daemons do,
//! and does not end before them.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::errno::Errno;
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{WaitStatus, wait};
use nix::unistd::getppid;

use dsau_base::sys::session;

/// The argument with which the agent's program becomes a keeper.
pub const KEEPER: &str = "keep";
/// Has the command. Among the arguments, it would make pkill(1) take the keeper for the service.
const COMMAND: &str = "DSAU_SERVICE_COMMAND";

/// The agent's program in another role.
pub(super) fn program(role: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(super::PROGRAM).arg(role).current_dir("/");
    command
}

/// Makes `keeper` run the program and arguments of `service`, without an environment.
pub(super) fn hand_over(service: &Command, keeper: &mut Command) -> io::Result<()> {
    let argv = Vec::from_iter([service.get_program()].into_iter().chain(service.get_args()));
    keeper.env_clear().env(COMMAND, serde_json::to_string(&argv)?);
    Ok(())
}

/// Runs the service, and returns its exit status when all its processes are gone. A signal that has ended it ends this process too.
pub fn keep() -> io::Result<u8> {
    let argv: Vec<OsString> = serde_json::from_str(&std::env::var(COMMAND).map_err(io::Error::other)?)?;
    let (program, arguments) = argv.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    prctl::set_child_subreaper(true)?;
    // Signals to the process group are meant for the service.
    SigSet::all().thread_block()?;
    let terminations = SignalFd::with_flags(&Signal::SIGTERM.into(), SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
    let mut command = Command::new(program);
    session::unblock_signals(command.args(arguments).env_clear());
    let service = command.spawn()?.id();
    let end = loop {
        match wait() {
            Ok(end) if end.pid().is_some_and(|pid| pid.as_raw().unsigned_abs() == service) => break end,
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    };
    let sender = terminations.read_signal()?.map(|signal| signal.ssi_pid);
    if sender == Some(getppid().as_raw().unsigned_abs()) {
        // The supervisor kills them when the halt timeout is over.
        session::terminate_strays();
    } else {
        while !session::kill_descendants() {}
    }
    while wait() != Err(Errno::ECHILD) {}
    match end {
        WaitStatus::Signaled(_, signal, _) => {
            prctl::set_dumpable(false)?;
            signal_hook::low_level::emulate_default_handler(signal as i32)?;
            Ok(128 + signal as u8)
        }
        WaitStatus::Exited(_, status) => Ok(status as u8),
        _ => Ok(1),
    }
}
