//! Pipelined writing of a large file: one thread reads and decrypts the next piece while others digest and write the last ones.

use std::fs::File;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use super::sparse::write_sparse;
use dsau_base::digest::Blake3;

/// Bytes of a piece. Waking a thread costs as much as writing 100 KiB.
const PIECE: usize = 128 * 1024;
/// Pieces that are in use at the same time. They are few enough to fit into the cache of a processor together. With more, the threads would
/// read them from main memory, which takes a quarter longer.
const PIECES: usize = 8;

/// Writes to `file` all that `next` gives. `next` works like [`io::Read::read`], and returns 0 at the end. `hasher` digests the same
/// bytes. Returns how many bytes were written, also after an error.
pub(super) fn write_all_from(
    file: &File,
    hasher: Option<&mut Blake3>,
    next: &mut dyn FnMut(&mut [u8]) -> io::Result<usize>,
) -> (u64, io::Result<()>) {
    let (ready, to_write) = channel();
    let (empty, to_fill) = channel();
    for _ in 0..PIECES {
        // Cannot fail: the receiver is held here.
        let _ = empty.send((vec![0; PIECE], 0));
    }

    // Each buffer goes round: this thread fills it, another digests it if there is a hasher, and the writer empties it. The channels
    // on its way are `full` to `to_digest`, `ready` to `to_write`, and `empty` to `to_fill`.
    thread::scope(|scope| {
        let writer = scope.spawn(move || write(file, &to_write, &empty));
        let full = match hasher {
            Some(hasher) => {
                let (full, to_digest) = channel();
                scope.spawn(move || digest(hasher, &to_digest, &ready));
                full
            }
            None => ready,
        };
        let read_result = read(&full, &to_fill, next);
        // Closing the channel lets the other threads end.
        drop(full);

        let (written, write_result) = writer
            .join()
            .unwrap_or_else(|_| (0, Err(io::Error::other("the writer thread exited"))));
        // A write error is the cause of the read error that follows it.
        (written, write_result.and(read_result))
    })
}

/// A buffer, and how many bytes of it are filled.
type Piece = (Vec<u8>, usize);

fn read(
    full: &Sender<Piece>,
    to_fill: &Receiver<Piece>,
    next: &mut dyn FnMut(&mut [u8]) -> io::Result<usize>,
) -> io::Result<()> {
    for (mut buffer, _) in to_fill {
        let mut count = 0;
        let mut is_at_end = false;
        while count < buffer.len() && !is_at_end {
            match next(&mut buffer[count..]) {
                Ok(0) => is_at_end = true,
                Ok(read) => count += read,
                Err(error) => {
                    // What was read so far is written, because an interrupted transfer is resumed from there.
                    let _ = full.send((buffer, count));
                    return Err(error);
                }
            }
        }

        if full.send((buffer, count)).is_err() || is_at_end {
            break;
        }
    }
    Ok(())
}

fn digest(hasher: &mut Blake3, to_digest: &Receiver<Piece>, ready: &Sender<Piece>) {
    for (buffer, count) in to_digest {
        hasher.update(&buffer[..count]);
        if ready.send((buffer, count)).is_err() {
            // The writer has failed.
            return;
        }
    }
}

fn write(file: &File, to_write: &Receiver<Piece>, empty: &Sender<Piece>) -> (u64, io::Result<()>) {
    let mut written = 0;
    for (buffer, count) in to_write {
        if let Err(error) = write_sparse(file, &buffer[..count]) {
            return (written, Err(error));
        }
        written += count as u64;
        // An error means that the reader has finished.
        let _ = empty.send((buffer, 0));
    }
    (written, Ok(()))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek};

    use super::*;

    /// Writes bytes in pieces of different sizes; the reader fails after `fail` bytes.
    fn write_all(bytes: &[u8], fail: Option<usize>) -> (Vec<u8>, u64, io::Result<()>) {
        let mut file = tempfile::tempfile().unwrap();
        let mut at = 0;
        let mut step = 1;
        let mut hasher = Blake3::new();
        let (written, result) = write_all_from(&file, Some(&mut hasher), &mut |buffer| {
            if fail.is_some_and(|fail| at >= fail) {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            step = step * 7 % 300_007;
            let count = buffer.len().min(bytes.len() - at).min(step);
            buffer[..count].copy_from_slice(&bytes[at..at + count]);
            at += count;
            Ok(count)
        });

        let mut found = Vec::new();
        file.rewind().unwrap();
        file.read_to_end(&mut found).unwrap();
        assert_eq!(hasher.finish(), dsau_base::digest::blake3(&found));
        (found, written, result)
    }

    #[test]
    fn bytes_before_a_read_error_are_written() {
        let bytes: Vec<u8> = (0..7_000_000u32).map(|number| (number % 251) as u8).collect();
        for len in [0, 1, PIECE, PIECE + 1, bytes.len()] {
            let (found, written, result) = write_all(&bytes[..len], None);
            result.unwrap();
            assert_eq!(written, len as u64);
            assert!(found == bytes[..len], "{len}");
        }
        let (found, written, result) = write_all(&bytes, Some(1_000_000));
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        assert!(written >= 1_000_000 && found == bytes[..found.len()] && written == found.len() as u64);
    }

    #[test]
    fn full_disk_is_the_error_that_counts() {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let (written, result) = write_all_from(&full, None, &mut |buffer| {
            buffer.fill(1);
            Ok(buffer.len())
        });
        assert_eq!((written, result.unwrap_err().kind()), (0, io::ErrorKind::StorageFull));
    }
}
