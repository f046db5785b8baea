//! One journalctl that follows the main journal or a namespace.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use bstr::ByteSlice;
use dsau_base::sys::{Paths, child};

use crate::export::{Field, Parser};

/// The fields that are read. Others are left out, because any user can log a field such as `CLOG_TEXT`, which only
/// [`super::serve`] may set.
const FIELDS: &str = "--output-fields=MESSAGE,PRIORITY,SYSLOG_FACILITY,SYSLOG_IDENTIFIER,_COMM,_PID,_UID,\
    _SYSTEMD_UNIT,UNIT,_TRANSPORT,N_DROPPED,CLOG_FILE,CLOG_PACKAGE,CLOG_DEVICE,COREDUMP_UNIT,OBJECT_SYSTEMD_UNIT,\
    _SYSTEMD_USER_UNIT,USER_UNIT,COREDUMP_USER_UNIT,OBJECT_SYSTEMD_USER_UNIT,CONTAINER_NAME";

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
        })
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
