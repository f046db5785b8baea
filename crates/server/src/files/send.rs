//! Reads a file for sending, and checks that it did not change meanwhile.

use std::fs::File;
use std::io::{self, Read};

use super::{changed, failed};
use crate::session::RequestRefusal;
use dsau_transfer::fsx::{Digests, Meta, Stamp};
use dsau_transfer::wire::FileRequest;

/// Reads a file in pieces. Returns its digest if size, stamp and the wanted digest show that it did not change
/// meanwhile. A cached digest is not computed again.
pub fn copy_checked(
    file: &File,
    want: &FileRequest,
    digests: &Digests,
    buffer: &mut [u8],
    piece: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<Result<[u8; 32], RequestRefusal>> {
    let before = dsau_base::sys::at::file_meta(file)?;
    let known = digests.known(&before);
    let mut hasher = dsau_base::digest::Blake3::new();
    let mut left = want.size;
    let mut file_ref = file;
    while left > 0 {
        let most = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
        let space = buffer.get_mut(..most).unwrap_or_default();
        let read = match file_ref.read(space) {
            Ok(0) => break,
            Ok(read) => read,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            Err(e) => return Ok(Err(failed(want.path.as_ref(), &e))),
        };
        let bytes = space.get(..read).unwrap_or_default();
        if known.is_none() {
            hasher.update(bytes);
        }
        piece(bytes)?;
        left -= read as u64;
    }

    let digest = known.unwrap_or_else(|| hasher.finish());
    let same = left == 0 && unchanged(file, want, &before, known.is_some())?;
    if !same || want.digest.is_some_and(|wanted| wanted != digest) {
        return Ok(Err(changed(want.path.as_ref())));
    }
    Ok(Ok(digest))
}

/// Makes the checks of [`copy_checked`] for a file that another process reads and sends. `send` gets whether a digest
/// is needed, and returns the number of bytes sent and the digest.
pub fn check_sent(
    file: &File,
    want: &FileRequest,
    digests: &Digests,
    send: &mut dyn FnMut(bool) -> io::Result<(u64, [u8; 32])>,
) -> io::Result<Result<[u8; 32], RequestRefusal>> {
    let before = dsau_base::sys::at::file_meta(file)?;
    let known = digests.known(&before);
    let (sent, digest) = send(known.is_none())?;
    let same = sent == want.size && unchanged(file, want, &before, known.is_some())?;
    let digest = known.unwrap_or(digest);
    if !same || want.digest.is_some_and(|wanted| wanted != digest) {
        return Ok(Err(changed(want.path.as_ref())));
    }
    Ok(Ok(digest))
}

/// Whether a file still has the wanted size and time, and, if a cached digest was used, the stamp that belongs to it.
fn unchanged(file: &File, want: &FileRequest, before: &Meta, known: bool) -> io::Result<bool> {
    let after = dsau_base::sys::at::file_meta(file)?;
    // `known` says that the digest came from the cache. Such a digest is valid only while the stamp of the file stays the same.
    let kept = !known || Stamp::of(&after) == Stamp::of(before);
    Ok(kept && after.size() == want.size && after.mtime() == want.mtime)
}
