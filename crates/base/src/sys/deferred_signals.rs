//! Defers signals while something must not be interrupted.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP};
use signal_hook::low_level::{emulate_default_handler, register};

/// Signals from the keyboard and from administrators.
const HELD: [i32; 5] = [SIGINT, SIGQUIT, SIGTSTP, SIGTERM, SIGHUP];
/// The signals that take effect when the deferral ends. The others of [`HELD`] are dropped.
const DEFERRED: [i32; 2] = [SIGTERM, SIGHUP];

/// How many [`DeferredSignals`] exist.
static HOLDS: AtomicUsize = AtomicUsize::new(0);
/// The signal that arrived meanwhile, or 0.
static PENDING: AtomicI32 = AtomicI32::new(0);

/// While it exists, no signal from the terminal or an administrator ends or stops this process. Programs that are started
/// meanwhile have the default handlers. One that must survive Ctrl-C is started with [`super::spawn_group`].
#[derive(Debug)]
pub struct DeferredSignals(());

impl DeferredSignals {
    /// Begins to defer signals. The first call installs handlers, which stay for the rest of the process. While nothing is deferred, they
    /// take the default action of each signal.
    pub fn new() -> io::Result<Self> {
        static HANDLERS: OnceLock<Result<(), i32>> = OnceLock::new();
        let handlers = HANDLERS.get_or_init(|| install().map_err(|e| e.raw_os_error().unwrap_or(0)));
        handlers.map_err(io::Error::from_raw_os_error)?;
        HOLDS.fetch_add(1, Ordering::SeqCst);
        Ok(DeferredSignals(()))
    }

    /// SIGTERM or SIGHUP, if it arrived meanwhile.
    pub fn pending(&self) -> Option<i32> {
        match PENDING.load(Ordering::SeqCst) {
            0 => None,
            signal => Some(signal),
        }
    }

    /// Stops deferring, and acts on the signal that arrived meanwhile.
    pub fn release(self) {
        drop(self);
        if HOLDS.load(Ordering::SeqCst) == 0 {
            match PENDING.swap(0, Ordering::SeqCst) {
                0 => {}
                signal => {
                    let _ = emulate_default_handler(signal);
                }
            }
        }
    }
}

impl Drop for DeferredSignals {
    fn drop(&mut self) {
        HOLDS.fetch_sub(1, Ordering::SeqCst);
    }
}

fn install() -> io::Result<()> {
    for signal in HELD {
        let deferred = DEFERRED.contains(&signal);
        let action = move || {
            if HOLDS.load(Ordering::SeqCst) == 0 {
                let _ = emulate_default_handler(signal);
            } else if deferred {
                PENDING.store(signal, Ordering::SeqCst);
            }
        };
        #[allow(unsafe_code)]
        // SAFETY: the action only loads and stores atomics and calls emulate_default_handler, which is documented as
        // async-signal-safe; it neither allocates nor locks.
        unsafe {
            register(signal, action)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::signal::{Signal, raise};

    #[test]
    fn keyboard_signals_are_dropped_and_sigterm_deferred() {
        for _ in 0..2 {
            let hold = DeferredSignals::new().unwrap();
            raise(Signal::SIGINT).unwrap();
            raise(Signal::SIGTSTP).unwrap();
            assert_eq!(hold.pending(), None);
            raise(Signal::SIGTERM).unwrap();
            assert_eq!(hold.pending(), Some(SIGTERM));
            // `release` would end the test.
            PENDING.store(0, Ordering::SeqCst);
        }
    }
}
