//! Receives a manifest and checks each reply. No network here.

use bstr::BString;

use super::order::EntryOrder;
use crate::fsx::Entry;
use crate::wire::{self, Reply};

/// The limit of the protocol, see share/doc/protocol.md.
const MAX_ENTRIES: usize = 1_000_000;
/// Bytes of the encoded entries: a million of 512 bytes.
const MAX_BYTES: usize = 512 << 20;

/// What a server answers about a tree.
#[derive(Debug, PartialEq, Eq)]
pub enum Listing {
    /// It still has the digest that the client sent.
    Unchanged,
    /// Its entries and their digest.
    Entries(Vec<Entry>, [u8; 32]),
}

/// What a server sent instead of a valid manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    #[error("a manifest that is too long")]
    TooLong,
    #[error("a manifest whose entries are out of order")]
    Order,
    #[error("an invalid manifest entry")]
    Entry,
    #[error("a manifest that does not match its digest")]
    Digest,
    #[error("an unexpected reply during a manifest transfer")]
    Reply,
}

/// A manifest that is being received.
#[derive(Default)]
pub struct Manifest {
    /// The client sent a digest, so [`Reply::Unchanged`] is allowed.
    known: bool,
    entries: Vec<Entry>,
    /// The encoded entries, then what could not be read. Digested at the end as a whole, which is much faster than entry by
    /// entry.
    pub body: Vec<u8>,
    order: EntryOrder,
    /// What the server could not read: path below the root and cause. Control characters are escaped.
    pub unread: Vec<(BString, String)>,
}

impl Manifest {
    /// `known`: the request had the digest of a cached manifest.
    pub fn new(known: bool) -> Self {
        Manifest {
            known,
            ..Manifest::default()
        }
    }

    /// Takes the next reply; the last one gives the manifest. After an error all of it must be dropped.
    pub fn take(&mut self, reply: Reply) -> Result<Option<Listing>, ManifestError> {
        match reply {
            Reply::Alive => {}
            Reply::Unchanged if self.known && self.entries.is_empty() && self.unread.is_empty() => {
                return Ok(Some(Listing::Unchanged));
            }
            Reply::Entries(more) => {
                if self.entries.len() + more.len() > MAX_ENTRIES || !self.unread.is_empty() {
                    return Err(ManifestError::TooLong);
                }
                for entry in more {
                    if !self.order.takes(&entry) {
                        return Err(ManifestError::Order);
                    }
                    if wire::put_entry(&entry, &mut self.body).is_err() {
                        return Err(ManifestError::Entry);
                    }
                    if self.body.len() > MAX_BYTES {
                        return Err(ManifestError::TooLong);
                    }
                    self.entries.push(entry);
                }
            }
            Reply::Unread { path, text } => {
                if self.unread.len() >= MAX_ENTRIES || self.body.len() > MAX_BYTES {
                    return Err(ManifestError::TooLong);
                }
                let mut scratch = Vec::new();
                let why = dsau_base::log::clean(&text.to_string());
                let reply = Reply::Unread {
                    path: path.clone(),
                    text,
                };
                if reply.encode(0, &mut scratch).is_ok() {
                    self.body
                        .extend_from_slice(scratch.get(wire::HEADER..).unwrap_or_default());
                }
                self.unread.push((path, why));
            }
            Reply::ManifestEnd { count, digest } => {
                if count != self.entries.len() as u64 || digest != dsau_base::digest::blake3(&self.body) {
                    return Err(ManifestError::Digest);
                }
                return Ok(Some(Listing::Entries(std::mem::take(&mut self.entries), digest)));
            }
            _ => return Err(ManifestError::Reply),
        }
        Ok(None)
    }
}
