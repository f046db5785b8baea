//! SIGINT, SIGTERM and SIGHUP as a request to stop, for a loop that polls other things as well.

use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

/// Catches SIGINT, SIGTERM and SIGHUP until the process ends. For command-line tools; a program that handles signals
/// itself passes none to [`super::run`].
pub struct StopSignals {
    last: Arc<AtomicUsize>,
    receiver: UnixStream,
    /// Whether SIGINT has its default action, which ends the process.
    interrupt_is_fatal: Arc<AtomicBool>,
    /// Whether SIGTERM and SIGHUP have their default action.
    others_are_fatal: Arc<AtomicBool>,
}

/// What the process does when a signal comes, which decides what the signal means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// It runs commands: every signal stops those.
    Running,
    /// It waits for a command on a terminal: SIGTERM and SIGHUP end the process.
    Prompt,
    /// It waits for a command from a file or pipe: every signal ends the process.
    ReadingInput,
}

impl StopSignals {
    /// Installs the signal handlers.
    pub fn catch() -> io::Result<Self> {
        let last = Arc::new(AtomicUsize::new(0));
        let (receiver, sender) = UnixStream::pair()?;
        receiver.set_nonblocking(true)?;

        let interrupt_is_fatal = Arc::new(AtomicBool::new(false));
        let others_are_fatal = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            let is_fatal = if signal == SIGINT {
                &interrupt_is_fatal
            } else {
                &others_are_fatal
            };
            signal_hook::flag::register_conditional_default(signal, Arc::clone(is_fatal))?;
            let number = usize::try_from(signal).unwrap_or_default();
            signal_hook::flag::register_usize(signal, Arc::clone(&last), number)?;
            signal_hook::low_level::pipe::register(signal, sender.try_clone()?)?;
        }

        Ok(StopSignals {
            last,
            receiver,
            interrupt_is_fatal,
            others_are_fatal,
        })
    }

    /// The last signal that came.
    pub fn signal(&self) -> Option<i32> {
        match self.last.load(Ordering::Relaxed) {
            0 => None,
            signal => i32::try_from(signal).ok(),
        }
    }

    /// The exit status after a signal, as a shell gives it: 128 + signal.
    pub fn code(&self) -> Option<u8> {
        self.signal()
            .map(|signal| 128u8.saturating_add(u8::try_from(signal).unwrap_or(0)))
    }

    /// Sets what the process does from now on.
    pub fn set_activity(&self, activity: Activity) {
        self.others_are_fatal
            .store(activity != Activity::Running, Ordering::Relaxed);
        self.interrupt_is_fatal
            .store(activity == Activity::ReadingInput, Ordering::Relaxed);
    }

    /// Forgets the last signal, before another run.
    pub fn forget(&self) {
        self.last.store(0, Ordering::Relaxed);
        while matches!((&self.receiver).read(&mut [0; 64]), Ok(1..)) {}
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.receiver.as_fd()
    }
}
