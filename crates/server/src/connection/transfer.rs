//! Sends manifests and whole files.

use std::fs::File;
use std::io::{self, ErrorKind};

use bstr::{BStr, BString};

use super::{Connection, KeepAlive};
use crate::config::Config;
use crate::files::{AccessView, TreeReader, check_sent, copy_checked};
use crate::session::RequestRefusal;
use crate::trees::unread_reply;
use dsau_transfer::fsx::{Manifest, Select};
use dsau_transfer::wire::{self, Code, FileRequest, Reply};

/// Files of this size or more are sent by the network process from a descriptor: the monitor does not read them, but
/// has to wait for an answer. Smaller ones go through the socket without that wait.
const MIN_BY_DESCRIPTOR: u64 = 256 * 1024;

impl Connection<'_> {
    pub(super) fn send_manifest(
        &mut self,
        config: &Config,
        id: u32,
        root: &BStr,
        known: Option<[u8; 32]>,
        select: &Select,
    ) -> io::Result<()> {
        let peer = self.peer.clone();
        let user = self.session.user().to_string();
        let context = self.context;
        let revision = match self.revision_view() {
            Ok(revision) => revision,
            Err(refusal) => return self.refuse(id, refusal),
        };
        let view = AccessView::new(config, &peer, &user, revision.as_deref());
        let mut keep_alive = KeepAlive::default();
        let manifest = view.open(root).and_then(|opened| {
            let mut tick = || keep_alive.tick(self, id);
            view.manifest(&opened, root, select, (&context.trees, &context.digests), &mut tick)
        });

        if let Some(kind) = keep_alive.failed {
            return Err(kind.into());
        }

        let manifest = match manifest {
            Ok(manifest) => manifest,
            Err(refusal) => return self.refuse(id, refusal),
        };
        let digest = match manifest.digest() {
            Ok(digest) => digest,
            Err(error) => {
                let text = format!("{root} cannot be listed: {error}");
                return self.refuse(id, RequestRefusal::request(Code::Limit, text.clone(), text));
            }
        };
        if known == Some(digest) {
            return self.reply(id, &Reply::Unchanged);
        }

        // If the client has the manifest of one of its earlier revisions, it gets only the differences.
        let allows_delta = manifest.is_staged() && manifest.unread().is_empty();
        let base = match known {
            Some(known) if allows_delta => self.earlier_manifest(config, root, select, known),
            _ => None,
        };
        let sent_delta = match base {
            Some(base) => self.send_delta(id, base.entries(), manifest.entries())?,
            None => false,
        };
        if !sent_delta {
            self.send_entries(id, manifest.entries())?;
        }
        for (path, why) in manifest.unread() {
            self.reply(id, &unread_reply(path, why))?;
        }

        let count = manifest.entries().len() as u64;
        ::log::debug!("{}: sent the manifest of {root}, {count} entries", self.client);
        self.reply(id, &Reply::ManifestEnd { count, digest })
    }

    /// Answers a GUESS. The client may not need the answer, so a refusal is neither logged nor explained.
    pub(super) fn answer_guess(
        &mut self,
        config: &Config,
        id: u32,
        root: &BStr,
        known: Option<[u8; 32]>,
        select: &Select,
    ) -> io::Result<()> {
        let peer = self.peer.clone();
        let user = self.session.user().to_string();
        let context = self.context;
        let mut keep_alive = KeepAlive::default();
        let listed = self.revision_view().and_then(|revision| {
            let view = AccessView::new(config, &peer, &user, revision.as_deref());
            let opened = view.open_in_revision(root)?;
            let mut tick = || keep_alive.tick(self, id);
            view.manifest(&opened, root, select, (&context.trees, &context.digests), &mut tick)
        });
        if let Some(kind) = keep_alive.failed {
            return Err(kind.into());
        }

        let declined = |code| Reply::Error {
            code,
            text: BString::default(),
        };
        let manifest = match listed {
            Ok(manifest) => manifest,
            Err(refusal) if refusal.code == Code::Missing => return self.reply(id, &declined(Code::Missing)),
            Err(_) => return self.reply(id, &declined(Code::Refused)),
        };
        let is_small = manifest.entries().as_bytes().len() <= wire::MAX_GUESSED && manifest.unread().is_empty();
        match manifest.digest() {
            Ok(digest) if known == Some(digest) => self.reply(id, &Reply::Unchanged),
            Ok(digest) if is_small => {
                self.send_entries(id, manifest.entries())?;
                let count = manifest.entries().len() as u64;
                self.reply(id, &Reply::ManifestEnd { count, digest })
            }
            _ => self.reply(id, &declined(Code::Limit)),
        }
    }

    /// The entries must come from a manifest whose digest has been computed, because that computation checks the protocol's limits.
    pub(super) fn send_entries(&mut self, id: u32, entries: &Manifest) -> io::Result<()> {
        let mut sent = 0;
        while sent < entries.len() {
            sent += wire::put_entries(self.channel.buffer(), id, entries, sent)
                .map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?;
            self.flush_when_large()?;
        }
        Ok(())
    }

    /// Answers one WANT request of a FETCH. The root stays open from one request to the next, until the `last` one.
    pub(super) fn send_files(
        &mut self,
        config: &Config,
        id: u32,
        root: &BStr,
        files: &[FileRequest],
        last: bool,
    ) -> io::Result<()> {
        let peer = self.peer.clone();
        let user = self.session.user().to_string();
        let revision = self.revision_view();
        let view = AccessView::new(config, &peer, &user, revision.as_ref().ok().and_then(Option::as_deref));
        // Open the root for the first request of a FETCH. A root that is open already is given up if the client may no longer be served.
        if self.fetched_tree.is_none() || revision.is_err() {
            self.fetched_tree = None;
            match revision.clone().and_then(|_| view.open(root)) {
                Ok(opened) => self.fetched_tree = Some(TreeReader::new(opened)),
                // The client expects an answer for each file.
                Err(refusal) => {
                    self.log_refusal(&refusal);
                    for _ in files {
                        self.send_file_error(id, &refusal)?;
                    }
                }
            }
        }

        // The tree is taken out while the files are sent, because sending borrows all of `self`.
        if let Some(mut tree) = self.fetched_tree.take() {
            self.context.digests.invalidate_if_clock_stepped_back();
            let mut buffer = vec![0; wire::MAX_DATA];
            for want in files {
                match view.file(&mut tree, want) {
                    Ok(opened) => {
                        // The compression ratio leaks content (CRIME, BREACH). A file that is not world-readable never
                        // shares a compressed block with data from somebody else.
                        let needs_own_block = self.session.packed() && !opened.is_world_readable;
                        if needs_own_block {
                            self.flush()?;
                        }
                        self.send_file(id, &opened.want, &opened.file, &mut buffer)?;
                        if needs_own_block {
                            self.flush()?;
                        }
                    }
                    Err(refusal) => self.refuse_file(id, &refusal)?,
                }
            }
            self.fetched_tree = Some(tree);
        }

        if last {
            self.fetched_tree = None;
            self.reply(id, &Reply::FetchEnd)?;
        }
        Ok(())
    }

    fn send_file(&mut self, id: u32, want: &FileRequest, file: &File, buffer: &mut [u8]) -> io::Result<()> {
        self.reply(id, &Reply::File { size: want.size })?;
        let digests = &self.context.digests;
        // The network process, if there is one, reads and sends a large file itself. Any other file is read here.
        let sent = match self.channel.as_proxied() {
            Some(client) if want.size >= MIN_BY_DESCRIPTOR => check_sent(file, want, digests, &mut |with_digest| {
                client.send_file(id, file, want.size, with_digest)
            })?,
            _ => copy_checked(file, want, digests, buffer, &mut |piece| {
                wire::put_data(self.channel.buffer(), id, piece);
                self.flush_when_large()
            })?,
        };
        match sent {
            Ok(digest) => self.reply(id, &Reply::FileEnd { digest }),
            Err(refusal) => self.refuse_file(id, &refusal),
        }
    }
}
