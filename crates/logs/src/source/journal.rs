//! One journalctl that follows the main journal or a namespace.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use bstr::ByteSlice;
use dsau_base::sys::{Paths, child};

use crate::export::{Field, Parser};

/// The fields that are read. Others are left out, because any user can log a field such as `CLOG_TEXT`, which only
/// [`super::serve`] may set.
const FIELDS: &str = "--output-fields=MESSAGE,PRIORITY,SYSLOG_FACILITY,SYSLOG_IDENTIFIER,_COMM,_PID,_UID,\
    _SYSTEMD_UNIT,UNIT,_TRANSPORT,N_DROPPED,CLOG_FILE,CLOG_PACKAGE,CLOG_DEVICE,COREDUMP_UNIT,OBJECT_SYSTEMD_UNIT,\
    _SYSTEMD_USER_UNIT,USER_UNIT,COREDUMP_USER_UNIT,OBJECT_SYSTEMD_USER_UNIT,CONTAINER_NAME";

/// journalctl hangs if it delivers nothing for this long after the journal has got an entry.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// Tells a journalctl that hangs from a quiet journal.
#[derive(Default)]
struct Watchdog {
    /// The entries of the journal at the last look; `None` if journalctl has delivered since.
    count: Option<u64>,
    /// When the journal was first seen to grow after the last delivery.
    waiting_since: Option<Instant>,
}

impl Watchdog {
    /// Takes the number of entries that the journal has now. Returns whether journalctl hangs.
    fn look(&mut self, count: u64, now: Instant) -> bool {
        if self.count.replace(count).is_some_and(|earlier| count > earlier) {
            self.waiting_since.get_or_insert(now);
        }
        self.waiting_since.is_some_and(|since| now - since > MAX_DELAY)
    }
}

/// An entry that journalctl has delivered.
pub struct Item {
    pub cursor: String,
    /// Microseconds since the epoch.
    pub time: i64,
    /// The entry without its cursor.
    pub fields: Vec<u8>,
}

pub struct Journal {
    child: Child,
    receiver: Receiver<Vec<Item>>,
    pub items: VecDeque<Item>,
    /// journalctl had nothing to deliver when it was last waited for.
    pub is_idle: bool,
    pub has_ended: bool,
    watchdog: Watchdog,
}

impl Journal {
    /// Starts journalctl at `cursor`, and a thread that parses its output. The calling thread is unparked when entries arrive.
    pub fn follow(paths: &Paths, namespace: Option<&str>, cursor: Option<&str>) -> io::Result<Self> {
        let mut command = Command::new("journalctl");
        // --follow reads earlier boots only with --merge, which also includes journals received from other machines.
        command.args([
            "--quiet",
            "--all",
            "--merge",
            "--follow",
            "--no-tail",
            "--output=export",
            FIELDS,
        ]);
        if let Some(name) = namespace {
            command.arg(format!("--namespace={name}"));
        }

        // Not --after-cursor: that skips an entry if the entry at the cursor is gone.
        if let Some(cursor) = cursor {
            command.arg(format!("--cursor={cursor}"));
        }
        // If there are such journals of other machines, select the entries of this one.
        if std::fs::read_dir(paths.at("/var/log/journal/remote")).is_ok_and(|mut files| files.next().is_some()) {
            command.arg(format!("_MACHINE_ID={}", super::journald::machine_id(paths)));
        }
        dsau_base::sys::parent_exit::kill_on_parent_exit(&mut command);

        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let mut output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let (sender, receiver) = sync_channel(2);
        let consumer = std::thread::current();
        std::thread::Builder::new().spawn(move || {
            let mut parser = Parser::default();
            let mut buffer = vec![0; 64 << 10];
            while let Ok(length @ 1..) = output.read(&mut buffer) {
                let mut input = &buffer[..length];
                let mut items = Vec::new();
                while let Some(entry) = parser.next(&mut input) {
                    items.push(Item {
                        cursor: entry.get(Field::Cursor).to_str_lossy().into_owned(),
                        time: entry.number(Field::Time).unwrap_or(0),
                        fields: entry.to_export(),
                    });
                }
                if !items.is_empty() && sender.send(items).is_err() {
                    break;
                }
                consumer.unpark();
            }
        })?;

        Ok(Journal {
            child,
            receiver,
            items: VecDeque::new(),
            is_idle: false,
            has_ended: false,
            watchdog: Watchdog::default(),
        })
    }

    /// The problem to report if journalctl hangs. This must be called regularly.
    pub fn hang(&mut self, paths: &Paths, namespace: Option<&str>) -> Option<String> {
        // While entries wait here, it is the server that is slow.
        self.fill(Duration::ZERO);
        if !self.items.is_empty() || self.has_ended {
            return None;
        }

        let count = super::journald::entry_count(paths, namespace);
        let pid = self.child.id();
        let journal = namespace.map_or("the journal".to_string(), |name| format!("the namespace {name}"));
        self.watchdog
            .look(count, Instant::now())
            .then(|| format!("journalctl hangs on {journal}; run 'kill -KILL {pid}' on the host to have it restarted"))
    }

    /// Fetches more items if none is left. Unless the journal is idle, waits up to `patience` for them.
    pub fn fill(&mut self, patience: Duration) {
        if !self.items.is_empty() {
            return;
        }
        let patience = if self.is_idle { Duration::ZERO } else { patience };
        match self.receiver.recv_timeout(patience) {
            Ok(items) => {
                self.items = items.into();
                self.is_idle = false;
                self.watchdog = Watchdog::default();
            }
            // Only a real wait shows that the journal is idle.
            Err(RecvTimeoutError::Timeout) => self.is_idle |= !patience.is_zero(),
            Err(RecvTimeoutError::Disconnected) => self.has_ended = true,
        }
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        let _ = child::kill(&mut self.child);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_undelivered_entry_shows_a_hang() {
        let start = Instant::now();
        let mut watchdog = Watchdog::default();
        // The journal is quiet, is rotated, gets an entry, and is rotated again.
        for (seconds, count, hangs) in [
            (0, 7, false),
            (100, 7, false),
            (200, 0, false),
            (300, 1, false),
            (360, 2, false),
            (361, 0, true),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(watchdog.look(count, now), hangs, "{seconds}");
        }
    }
}
