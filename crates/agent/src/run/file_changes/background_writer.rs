//! A thread that writes small files while the next ones arrive. They get temporary names; the caller renames them. When the
//! queue of the thread is full, the caller writes files itself.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};

use bstr::{BString, ByteSlice};

use dsau_transfer::fsx::{Dir, FileAttributes, write_staged};

/// Files that are sent to the thread together: a wake-up costs as much as writing one.
const TOGETHER: usize = 32;
/// Bytes after which they are sent earlier.
const MAX_BYTES: usize = 256 * 1024;
/// Groups of files that may wait for the thread.
const WAITING: usize = 8;

pub struct WriteJob {
    /// The caller's number for this file.
    pub number: usize,
    pub dir: Arc<Dir>,
    /// The temporary name.
    pub temp: BString,
    /// The final name.
    pub name: BString,
    pub content: Vec<u8>,
    pub wanted: FileAttributes,
}

/// Files that could not be written, by their numbers.
pub type Failed = Vec<(usize, io::Error)>;

/// The thread starts with the first group of files.
#[derive(Default)]
pub struct BackgroundWriter {
    heap: Vec<WriteJob>,
    bytes: usize,
    running: Option<(SyncSender<Vec<WriteJob>>, JoinHandle<Failed>)>,
    /// Files that the caller failed to write itself.
    failed: Failed,
}

impl std::fmt::Debug for BackgroundWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BackgroundWriter({})", self.heap.len())
    }
}

impl BackgroundWriter {
    /// Queues a file.
    pub fn order(&mut self, order: WriteJob) -> io::Result<()> {
        self.bytes += order.content.len();
        self.heap.push(order);
        if self.heap.len() >= TOGETHER || self.bytes >= MAX_BYTES {
            self.hand_over()
        } else {
            Ok(())
        }
    }

    fn hand_over(&mut self) -> io::Result<()> {
        let heap = std::mem::take(&mut self.heap);
        self.bytes = 0;
        if self.running.is_none() {
            let (orders, waiting) = sync_channel(WAITING);
            let thread = thread::Builder::new().name("writer".to_string());
            self.running = Some((orders, thread.spawn(move || write(&waiting))?));
        }

        let Some((orders, _)) = &self.running else {
            return Err(gone());
        };

        match orders.try_send(heap) {
            Ok(()) => Ok(()),
            Err(TrySendError::Full(heap)) => {
                heap.into_iter().for_each(|order| execute(order, &mut self.failed));
                Ok(())
            }
            Err(TrySendError::Disconnected(_)) => Err(gone()),
        }
    }

    /// Waits for all queued files; gives those that failed.
    pub fn wait(&mut self) -> io::Result<Failed> {
        let handed = if self.running.is_some() && !self.heap.is_empty() {
            self.hand_over()
        } else {
            Ok(())
        };
        let mut failed = std::mem::take(&mut self.failed);
        // Too few for a wake-up: written here.
        std::mem::take(&mut self.heap)
            .into_iter()
            .for_each(|order| execute(order, &mut failed));
        self.bytes = 0;
        if let Some((orders, thread)) = self.running.take() {
            drop(orders);
            failed.extend(thread.join().map_err(|_| gone())?);
        }
        handed.map(|()| failed)
    }
}

fn gone() -> io::Error {
    io::Error::other("the writer thread exited")
}

fn write(orders: &Receiver<Vec<WriteJob>>) -> Failed {
    let mut failed = Failed::new();
    for heap in orders {
        heap.into_iter().for_each(|order| execute(order, &mut failed));
    }
    failed
}

fn execute(order: WriteJob, failed: &mut Failed) {
    let temp = order.temp.as_bstr();
    let name = order.name.as_bstr();
    if let Err(error) = write_staged(&order.dir, temp, name, &order.content, &order.wanted) {
        failed.push((order.number, error));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_are_written_and_failures_named() {
        let top = tempfile::tempdir().unwrap();
        let dir = Arc::new(Dir::open(top.path()).unwrap());
        let mut writer = BackgroundWriter::default();
        for many in [3, 200, 2000] {
            for number in 0..many {
                let order = WriteJob {
                    number,
                    dir: Arc::clone(&dir),
                    temp: format!("{many}-{}", number.min(many - 2)).into(),
                    name: "final".into(),
                    content: vec![b'x'; number % 200 * 100],
                    wanted: FileAttributes {
                        fresh: true,
                        ..FileAttributes::default()
                    },
                };
                writer.order(order).unwrap();
            }

            // The last two files have the same name.
            let failed = writer.wait().unwrap();
            assert_eq!(failed.len(), 1, "{failed:?}");
            assert_eq!(
                (failed[0].0, failed[0].1.kind()),
                (many - 1, io::ErrorKind::AlreadyExists)
            );
            for number in 0..many - 1 {
                let size = std::fs::metadata(top.path().join(format!("{many}-{number}")))
                    .unwrap()
                    .len();
                assert_eq!(size, number as u64 % 200 * 100);
            }
        }
        assert!(writer.wait().unwrap().is_empty());
    }
}
