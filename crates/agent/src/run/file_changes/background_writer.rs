//! A thread that writes small files while the next ones arrive. They get temporary names; the caller renames them. When the
//! queue of the thread is full, the caller writes files itself.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};

use bstr::{BString, ByteSlice};

use dsau_transfer::fsx::{Dir, FileAttributes, write_staged};

/// Files that are sent to the thread together: a wake-up costs as much as writing one.
const GROUP_SIZE: usize = 32;
/// A group is sent earlier when it has this many bytes.
const MAX_BYTES: usize = 256 * 1024;
/// Groups of files that may wait for the thread.
const QUEUE_LENGTH: usize = 8;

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
    /// The files that have not been sent to the thread yet, and their size.
    group: Vec<WriteJob>,
    bytes: usize,
    running: Option<(SyncSender<Vec<WriteJob>>, JoinHandle<Failed>)>,
    /// Files that the caller failed to write itself.
    failed: Failed,
}

impl std::fmt::Debug for BackgroundWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BackgroundWriter({})", self.group.len())
    }
}

impl BackgroundWriter {
    /// Queues a file.
    pub fn order(&mut self, order: WriteJob) -> io::Result<()> {
        self.bytes += order.content.len();
        self.group.push(order);
        if self.group.len() >= GROUP_SIZE || self.bytes >= MAX_BYTES {
            self.hand_over()
        } else {
            Ok(())
        }
    }

    /// Sends the current group to the thread, or writes it here if the queue is full.
    fn hand_over(&mut self) -> io::Result<()> {
        let group = std::mem::take(&mut self.group);
        self.bytes = 0;
        if self.running.is_none() {
            let (queue, waiting) = sync_channel(QUEUE_LENGTH);
            let thread = thread::Builder::new().name("writer".to_string());
            self.running = Some((queue, thread.spawn(move || write(&waiting))?));
        }

        let Some((queue, _)) = &self.running else {
            return Err(thread_exited());
        };

        match queue.try_send(group) {
            Ok(()) => Ok(()),
            Err(TrySendError::Full(group)) => {
                write_group(group, &mut self.failed);
                Ok(())
            }
            Err(TrySendError::Disconnected(_)) => Err(thread_exited()),
        }
    }

    /// Waits for all queued files; gives those that failed.
    pub fn wait(&mut self) -> io::Result<Failed> {
        let handed_over = if self.running.is_some() && !self.group.is_empty() {
            self.hand_over()
        } else {
            Ok(())
        };
        let mut failed = std::mem::take(&mut self.failed);
        // Files that are too few to start the thread for are written here.
        write_group(std::mem::take(&mut self.group), &mut failed);
        self.bytes = 0;
        if let Some((queue, thread)) = self.running.take() {
            drop(queue);
            failed.extend(thread.join().map_err(|_| thread_exited())?);
        }
        handed_over.map(|()| failed)
    }
}

fn thread_exited() -> io::Error {
    io::Error::other("the writer thread exited")
}

fn write(queue: &Receiver<Vec<WriteJob>>) -> Failed {
    let mut failed = Failed::new();
    for group in queue {
        write_group(group, &mut failed);
    }
    failed
}

fn write_group(group: Vec<WriteJob>, failed: &mut Failed) {
    for job in group {
        let temp = job.temp.as_bstr();
        let name = job.name.as_bstr();
        if let Err(error) = write_staged(&job.dir, temp, name, &job.content, &job.wanted) {
            failed.push((job.number, error));
        }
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
