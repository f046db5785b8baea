//! `cfshow -P`: removes old records.

use std::io;
use std::path::Path;

use bstr::ByteVec;

use dsau_agent::BytesPath;
use dsau_transfer::state::{Audit, Digests, History, Hosts, Promises, Store, take_damage};

/// The kind of record, and when it is old.
#[derive(Clone, Copy)]
pub(super) enum Forget {
    /// Promises that were not checked since the given time.
    Locks,
    /// The checksums of files that no longer exist, at any age.
    Checksums,
    /// Classes that were not defined since the given time.
    Classes,
    /// The durations of promises that were not measured since the given time.
    Performance,
    /// Hosts that were not seen since the given time.
    Hosts,
    /// Entries of the audit log from before the given time.
    Audit,
}

/// Removes records older than `oldest`, in seconds since the epoch. Returns their number.
pub(super) fn records(dir: &Path, oldest: i64, what: Forget) -> io::Result<usize> {
    let store = Store::open(dir)?;
    let mut gone = 0;
    match what {
        Forget::Locks => store.update(Promises::FILE, |promises: &mut Promises| {
            let before = promises.last.len();
            promises.last.retain(|_, at| *at >= oldest);
            gone = before - promises.last.len();
        }),
        Forget::Checksums => store.update(Digests::FILE, |digests: &mut Digests| {
            let before = digests.files.len();
            digests.files.retain(|path, _| {
                let path = Vec::unescape_bytes(path);
                // A file that cannot be examined may still exist.
                !matches!(bstr::BStr::new(&path).as_path().symlink_metadata(),
                    Err(error) if error.kind() == io::ErrorKind::NotFound)
            });
            gone = before - digests.files.len();
        }),
        Forget::Classes => store.update(History::FILE, |history: &mut History| {
            let before = history.classes.len();
            history.classes.retain(|_, seen| seen.at >= oldest);
            gone = before - history.classes.len();
        }),
        Forget::Performance => store.update(History::FILE, |history: &mut History| {
            let before = history.promises.len();
            history.promises.retain(|_, timing| timing.at >= oldest);
            gone = before - history.promises.len();
        }),
        Forget::Hosts => store.update(Hosts::FILE, |hosts: &mut Hosts| {
            let before = hosts.seen.len();
            hosts.seen.retain(|_, contact| contact.at >= oldest);
            gone = before - hosts.seen.len();
        }),
        Forget::Audit => store.update(Audit::FILE, |audit: &mut Audit| {
            let before = audit.entries.len();
            audit.entries.retain(|entry| entry.at >= oldest);
            gone = before - audit.entries.len();
        }),
    }?;
    match take_damage().next() {
        Some(damage) => Err(io::Error::new(io::ErrorKind::InvalidData, damage.to_string())),
        None => Ok(gone),
    }
}
