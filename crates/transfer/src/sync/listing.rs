//! Asks a server for manifests. A small one is usually answered already, as a guess; a large one is compared with the cached one.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::BString;

use super::Remote;
use super::guesses::{Answer, Key};
use super::manifest::{Listing, ManifestReceiver};
use super::manifest_cache;
use crate::fsx::{Manifest, Select, SourceError};
use crate::wire::{self, Delta, Reply, Request};

fn request(root: &Path, select: &Select, known: Option<[u8; 32]>) -> Request {
    Request::Manifest {
        root: root.as_os_str().as_bytes().into(),
        known,
        select: select.clone(),
    }
}

impl Remote {
    /// As [`crate::fsx::Source::manifest_while`].
    pub(super) fn listing(
        &mut self,
        root: &Path,
        select: &Select,
        meanwhile: &mut dyn FnMut(&Manifest),
    ) -> Result<Manifest, SourceError> {
        let key = self.guesses.as_ref().and(Key::of_request(&request(root, select, None)));
        let Some(key) = key else {
            return self.ask(root, select, meanwhile);
        };

        self.send_guesses()?;
        self.unread.clear();
        match self.guesses.as_mut().and_then(|guesses| guesses.answer(&key)) {
            Some(Answer::Entries(entries)) => {
                meanwhile(&entries);
                return Ok(entries);
            }
            Some(Answer::Missing) => return Err(SourceError::Missing),
            None => {}
        }

        let listed = self.ask(root, select, meanwhile);
        if let Some(guesses) = &mut self.guesses {
            match &listed {
                Ok(entries) if self.unread.is_empty() => guesses.add(key, entries.as_bytes()),
                Err(SourceError::Missing) => guesses.add(key, &[]),
                _ => guesses.remove(&key),
            }
        }
        listed
    }

    /// Sends all guesses at once and reads their answers, unless this connection has had them. A guess that the server does not answer in
    /// full stays open. If the run needs it, it asks in the usual way, and so gets the usual refusal.
    fn send_guesses(&mut self) -> Result<(), SourceError> {
        // This connects again if the server has closed the connection.
        self.stream()?;
        let Some(flight) = self.guesses.as_mut().map(|guesses| guesses.take_flight()) else {
            return Ok(());
        };

        let mut sent = Vec::new();
        for (key, guess) in flight {
            let id = self.next_id();
            if let Some(stream) = &mut self.stream {
                stream.queue(id, &guess)?;
            }
            sent.push((id, key, matches!(guess, Request::Guess { known: Some(_), .. })));
        }

        for (id, key, has_sent_digest) in sent {
            self.unread.clear();
            let received = self.receive_manifest(id, has_sent_digest, &mut None);
            let Some(guesses) = &mut self.guesses else { continue };
            match received {
                Err(error) if self.stream.is_none() => return Err(error),
                Ok(Some(Listing::Unchanged)) => guesses.confirm(&key, None),
                Ok(Some(Listing::Entries(entries, _))) if self.unread.is_empty() => {
                    guesses.confirm(&key, Some(entries.as_bytes()));
                }
                Err(SourceError::Missing) => guesses.confirm(&key, Some(&[])),
                _ => {}
            }
        }
        Ok(())
    }

    /// Asks for one manifest and waits for it.
    fn ask(
        &mut self,
        root: &Path,
        select: &Select,
        meanwhile: &mut dyn FnMut(&Manifest),
    ) -> Result<Manifest, SourceError> {
        let name = manifest_cache::name(&self.params.server, self.params.address.port(), root, select);
        let stored = self
            .manifest_cache
            .as_ref()
            .and_then(|manifest_cache| manifest_cache.find(&name));
        let id = self.request_manifest(root, select, stored.as_ref().map(|(_, digest)| *digest))?;
        let has_sent_digest = stored.is_some();

        // Most trees are unchanged, so the caller works on the cached entries while the server compares the digest.
        let mut cached = stored.and_then(|(body, _)| wire::take_manifest(body).ok());
        if let Some(entries) = &cached {
            meanwhile(entries);
        }

        let received = match (self.receive_manifest(id, has_sent_digest, &mut cached)?, cached) {
            (Some(Listing::Unchanged), Some(entries)) => return Ok(entries),
            // The cached manifest is damaged, or the delta does not fit it.
            (Some(Listing::Unchanged) | None, _) => self.whole_manifest(root, select)?,
            (Some(received), _) => received,
        };
        match received {
            Listing::Unchanged => Err(self.broken("an unrequested reply")),
            Listing::Entries(entries, digest) => {
                // Caches only complete manifests that are long enough to save time.
                if let Some(manifest_cache) = &self.manifest_cache
                    && self.unread.is_empty()
                    && entries.len() >= manifest_cache::MIN_ENTRIES
                {
                    manifest_cache.keep(&name, entries.as_bytes(), &digest);
                }
                Ok(entries)
            }
        }
    }

    /// As [`crate::fsx::Source::manifest`]. `known` is the digest of a manifest that the caller has: an unchanged tree then costs one
    /// short exchange.
    pub fn list(&mut self, root: &Path, select: &Select, known: Option<[u8; 32]>) -> Result<Listing, SourceError> {
        let id = self.request_manifest(root, select, known)?;
        match self.receive_manifest(id, known.is_some(), &mut None)? {
            Some(listing) => Ok(listing),
            None => self.whole_manifest(root, select),
        }
    }

    pub(super) fn whole_manifest(&mut self, root: &Path, select: &Select) -> Result<Listing, SourceError> {
        let id = self.request_manifest(root, select, None)?;
        let received = self.receive_manifest(id, false, &mut None)?;
        received.ok_or_else(|| self.broken("an unrequested delta"))
    }

    /// Requests a manifest, and returns the ID of the request.
    fn request_manifest(&mut self, root: &Path, select: &Select, known: Option<[u8; 32]>) -> Result<u32, SourceError> {
        self.unread.clear();
        let id = self.send(request(root, select, known))?;
        self.flush()?;
        Ok(id)
    }

    /// Receives the manifest. `has_sent_digest`: the request had the digest of a manifest that the client has. `cached` holds the
    /// entries of that manifest, which are dropped as soon as new ones arrive.
    ///
    /// Returns `None` if the server has sent a delta that does not turn the cached entries into a valid manifest.
    fn receive_manifest(
        &mut self,
        id: u32,
        has_sent_digest: bool,
        cached: &mut Option<Manifest>,
    ) -> Result<Option<Listing>, SourceError> {
        let mut manifest = ManifestReceiver::new(has_sent_digest);
        loop {
            let reply = self.reply(id)?;
            if let Reply::Error { code, text } = reply {
                return Err(self.params.server_error(code, &text));
            }
            // A delta against the cached manifest may come instead of the entries, but not after some of them.
            if let Reply::Delta(removed) = &reply
                && has_sent_digest
                && manifest.is_empty()
            {
                return self.receive_delta(id, removed.clone(), cached.take());
            }
            if matches!(reply, Reply::Entries(_)) {
                *cached = None;
            }

            match manifest.take(reply) {
                Ok(None) => {}
                Ok(Some(listing)) => {
                    self.unread = manifest.unread;
                    return Ok(Some(listing));
                }
                Err(what) => return Err(self.broken(&what.to_string())),
            }
        }
    }

    /// Receives the rest of a delta whose first frame had the paths `removed`, and applies it to `base`.
    fn receive_delta(
        &mut self,
        id: u32,
        removed: Vec<BString>,
        base: Option<Manifest>,
    ) -> Result<Option<Listing>, SourceError> {
        let mut delta = Delta {
            removed,
            changed: Manifest::default(),
        };
        let end = loop {
            match self.reply(id)? {
                Reply::Delta(removed) => delta.removed.extend(removed),
                Reply::Entries(entries) => {
                    for entry in &entries {
                        delta.changed.push(entry.as_ref())?;
                    }
                }
                end @ Reply::ManifestEnd { .. } => break end,
                _ => return Err(self.broken("an unexpected reply during a delta transfer")),
            }
            if delta.len() > wire::MAX_DELTA {
                return Err(self.broken("a delta that is too long"));
            }
        };

        let patched = base.and_then(|base| ManifestReceiver::patched(base, &delta).ok());
        // The end frame has the digest, against which the result is checked.
        Ok(patched.and_then(|mut receiver| receiver.take(end).ok()?))
    }
}
