//! Assembles a manifest, the list of the entries of a tree, from the replies of a server, and checks each reply. It does no I/O.

use bstr::BString;

use super::order::EntryOrder;
use crate::fsx::Manifest;
use crate::wire::{self, Delta, Reply};
use dsau_base::digest::Blake3;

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
    Entries(Manifest, [u8; 32]),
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
pub struct ManifestReceiver {
    /// The client sent a digest, so [`Reply::Unchanged`] is allowed.
    has_sent_digest: bool,
    entries: Manifest,
    /// The payloads of the UNREAD frames, for the digest.
    unread_bytes: Vec<u8>,
    order: EntryOrder,
    /// What the server could not read: path below the root and cause. Control characters are escaped.
    pub unread: Vec<(BString, String)>,
}

impl ManifestReceiver {
    /// `has_sent_digest`: the request had the digest of a cached manifest.
    pub fn new(has_sent_digest: bool) -> Self {
        ManifestReceiver {
            has_sent_digest,
            ..ManifestReceiver::default()
        }
    }

    /// A receiver that lacks only the end of the manifest, because a delta has given its entries.
    pub(super) fn patched(mut entries: Manifest, delta: &Delta) -> Result<Self, ManifestError> {
        let mut receiver = ManifestReceiver::default();
        if delta.apply(&mut entries).is_err() || entries.len() > MAX_ENTRIES || entries.as_bytes().len() > MAX_BYTES {
            return Err(ManifestError::TooLong);
        }
        if !entries.iter().all(|entry| receiver.order.accepts(&entry)) {
            return Err(ManifestError::Order);
        }
        receiver.entries = entries;
        Ok(receiver)
    }

    /// Whether no part of a manifest has come yet.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.unread.is_empty()
    }

    fn is_too_long(&self) -> bool {
        self.entries.as_bytes().len() + self.unread_bytes.len() > MAX_BYTES
    }

    /// Takes the next reply; the last one gives the manifest. After an error all of it must be dropped.
    pub fn take(&mut self, reply: Reply) -> Result<Option<Listing>, ManifestError> {
        match reply {
            Reply::Alive => {}
            Reply::Unchanged if self.has_sent_digest && self.is_empty() => {
                return Ok(Some(Listing::Unchanged));
            }
            Reply::Entries(more) => {
                // All entries must come before the first UNREAD frame.
                if self.entries.len() + more.len() > MAX_ENTRIES || !self.unread.is_empty() {
                    return Err(ManifestError::TooLong);
                }
                for entry in more.iter().map(|entry| entry.as_ref()) {
                    if !self.order.accepts(&entry) {
                        return Err(ManifestError::Order);
                    }
                    if wire::check_entry(&entry).is_err() || self.entries.push(entry).is_err() {
                        return Err(ManifestError::Entry);
                    }
                    if self.is_too_long() {
                        return Err(ManifestError::TooLong);
                    }
                }
            }
            Reply::Unread { path, text } => {
                if self.unread.len() >= MAX_ENTRIES || self.is_too_long() {
                    return Err(ManifestError::TooLong);
                }

                // The digest of the manifest covers the payload of this frame, so the reply is encoded again.
                let mut scratch = Vec::new();
                let why = dsau_base::log::clean(&text.to_string());
                let reply = Reply::Unread {
                    path: path.clone(),
                    text,
                };
                if reply.encode(0, &mut scratch).is_ok() {
                    self.unread_bytes
                        .extend_from_slice(scratch.get(wire::HEADER..).unwrap_or_default());
                }
                self.unread.push((path, why));
            }
            Reply::ManifestEnd { count, digest } => {
                // The entries are digested as a whole, which is much faster than entry by entry.
                let mut hasher = Blake3::new();
                hasher.update(self.entries.as_bytes());
                hasher.update(&self.unread_bytes);
                if count != self.entries.len() as u64 || digest != hasher.finish() {
                    return Err(ManifestError::Digest);
                }
                return Ok(Some(Listing::Entries(std::mem::take(&mut self.entries), digest)));
            }
            _ => return Err(ManifestError::Reply),
        }
        Ok(None)
    }
}
