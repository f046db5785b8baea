//! Starts programs so that Ctrl-C and the other signal keys of the terminal do not reach them.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use nix::sys::signal::{SigHandler, SigSet, SigmaskHow, Signal, signal};
use nix::unistd::{Pid, setpgid};

/// Ctrl-C, Ctrl-\ and Ctrl-Z.
const KEYS: [Signal; 3] = [Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTSTP];

/// Starts a program as the leader of a process group of its own. A key that is pressed during the start does not reach it either:
/// until the new process has left the group of this one, its signals wait, and are dropped.
pub fn spawn_group(command: &mut Command) -> io::Result<Child> {
    let keys: SigSet = KEYS.into_iter().collect();
    let old_mask = keys.thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let leave_group = move || {
        setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
        for key in KEYS {
            #[allow(unsafe_code)]
            // SAFETY: no handler is installed.
            unsafe {
                // Ignoring a signal discards it if it is pending. The default is then restored, unless it was ignored already.
                if !matches!(signal(key, SigHandler::SigIgn)?, SigHandler::SigIgn) {
                    signal(key, SigHandler::SigDfl)?;
                }
            }
        }
        old_mask.thread_set_mask()?;
        Ok(())
    };
    #[allow(unsafe_code)]
    // SAFETY: the closure only makes system calls that are async-signal-safe, and allocates nothing.
    unsafe {
        command.pre_exec(leave_group);
    }
    let child = command.spawn();
    old_mask.thread_set_mask()?;
    child
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn program_leads_its_group_and_has_the_usual_signals() {
        let script = "read -r _ _ _ _ group _ </proc/$$/stat; [ \"$group\" = $$ ] && kill -INT $$; echo alive";
        let status = spawn_group(Command::new("sh").args(["-c", script]))
            .unwrap()
            .wait()
            .unwrap();
        assert_eq!(status.signal(), Some(Signal::SIGINT as i32));
    }
}
