//! Programs that end with the process that started them (`PR_SET_PDEATHSIG`).

#![allow(unsafe_code)] // one `pre_exec`

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::errno::Errno;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::{getpid, getppid};

/// Has the kernel send SIGTERM to a program when the thread that starts it ends, even by a kill. Programs that it starts
/// itself live on.
pub fn kill_on_parent_exit(command: &mut Command) {
    let parent = getpid();
    // SAFETY: between fork and exec only two system calls are made, on a number; nothing allocates or locks.
    unsafe {
        command.pre_exec(move || {
            set_pdeathsig(Signal::SIGTERM)?;
            // The parent may have ended before the call.
            if getppid() == parent {
                Ok(())
            } else {
                Err(io::Error::from(Errno::ESRCH))
            }
        });
    }
}
