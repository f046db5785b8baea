//! Decides what to send, remove or only show, once it is known what the host has.
//!
//! An *entry* is a file, directory, link or pipe of the source, and is given by its index. *Large* files are sent outside the archive,
//! under a temporary name (their *key*), so that an interrupted copy can be resumed. What such a copy has left on the host is a *part*.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bstr::{BStr, BString, ByteSlice};

use super::{HostUpload, MUCH, Phase, Remote};
use crate::fan::protocol::{Piece, Reply, SendWindow};
use crate::fan::upload::archive::Format;
use crate::fan::upload::file_list::{FileEntry, FileKind, parent};
use crate::fan::upload::shared::UploadStats;
use crate::ssh::encode;
use dsau_base::text::error_text;

/// Up to this many files are put in place one by one.
const FEW: usize = 8;

impl HostUpload {
    /// What `--delete` removes: the paths that the host has listed and the source lacks. Of such a directory only the directory itself is
    /// returned, not what is in it.
    fn extra(&self) -> Vec<BString> {
        if self.listed_names.is_empty() {
            return Vec::new();
        }

        let upload = &self.upload;
        let source_paths: HashSet<BString> = (0..self.remote.len())
            .map(|number| upload.remote_path(number, self.renamed))
            .collect();
        let left_out = &upload.files.left_out;
        let mut extra: Vec<BString> = Vec::new();
        for name in &self.listed_names {
            let is_below = |other: &BString| {
                name.strip_prefix(other.as_bytes())
                    .is_some_and(|rest| rest.starts_with(b"/"))
            };
            // The name comes from the host. It must stay below the target, and must not be a temporary file of a copy.
            let is_safe = name.starts_with(b"./")
                && name
                    .split(|&b| b == b'/')
                    .skip(1)
                    .all(|part| !part.is_empty() && part != b".." && part != b"." && !part.starts_with(b".ccp."));

            // What could not be read or copied here is not missing: neither it nor what is below it may be removed.
            let is_left_out = left_out.iter().any(|path| {
                let remote_path = match (self.renamed, path.find_byte(b'/')) {
                    // The source is renamed on the host: replace the first component with the remote path of entry 0, the source itself.
                    (true, Some(slash)) => [&upload.remote_path(0, self.renamed), &path[slash..]].concat(),
                    _ => [b"./", path.as_bytes()].concat(),
                };
                name.strip_prefix(remote_path.as_slice())
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
            });

            // A removed directory takes its content with it. So a name is returned only if its parent belongs to the source, and if it is
            // not inside the path that was last chosen for removal.
            let is_topmost =
                source_paths.contains(&BString::from(parent(name.as_bstr()))) && !extra.last().is_some_and(is_below);
            if is_safe && !is_left_out && is_topmost && !source_paths.contains(name) {
                extra.push(name.clone());
            }
        }
        extra
    }

    /// Decides what the host needs. Then ends the dialogue, asks for the parts of large files, or sends the data.
    pub(super) fn decide(&mut self, reply: &mut Reply) {
        let upload = Arc::clone(&self.upload);
        let entries = &upload.files.entries;
        let mut wanted: BTreeSet<usize> = (0..entries.len()).filter(|&n| self.remote[n] != Remote::Same).collect();
        let extra = self.extra();
        let sent = wanted.len();

        // The archive needs all directories above each wanted entry. With `keep`, the direct parent also needs its time set again, because
        // putting the entry in place changes that time.
        let dirs: HashMap<&BStr, usize> = entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| matches!(entry.kind, FileKind::Dir))
            .map(|(number, entry)| (entry.path.as_bstr(), number))
            .collect();
        for number in wanted.clone() {
            let mut path = entries[number].parent();
            let mut is_direct_parent = true;
            while let Some(&dir) = dirs.get(path) {
                if upload.options.keep && is_direct_parent && self.remote[dir] == Remote::Same {
                    self.dirs_to_fix.insert(dir);
                }
                is_direct_parent = false;
                // A directory that is wanted already gets its own ancestors added anyway.
                if !wanted.insert(dir) {
                    break;
                }
                path = entries[dir].parent();
            }
        }

        // A removal changes the time of its directory too, so with `keep` that time must be set again.
        if upload.options.keep && !extra.is_empty() {
            let places: HashSet<&BStr> = extra.iter().map(|name| parent(name.as_bstr())).collect();
            let touched = dirs
                .values()
                .filter(|&&n| places.contains(upload.remote_path(n, self.renamed).as_bstr()));
            self.dirs_to_fix.extend(touched);
        }
        // A file that is sent gets its time with its content, so only the files that are not sent need their time set.
        self.wrong_time.retain(|&number| self.remote[number] == Remote::Same);

        let same = (0..entries.len()).filter(|&n| self.remote[n] == Remote::Same && entries[n].is_file());
        let outcome = UploadStats {
            sent,
            same: same.count(),
            removed: extra.len(),
            named: self.renamed,
            ..UploadStats::default()
        };
        self.record(outcome);
        if upload.options.dry {
            self.preview(&extra, reply);
        }

        let has_nothing_to_do =
            wanted.is_empty() && self.wrong_time.is_empty() && self.dirs_to_fix.is_empty() && extra.is_empty();
        if has_nothing_to_do || upload.options.dry {
            self.phase = Phase::Done;
            reply.send_bytes("done\n");
            return reply.close();
        }
        self.wanted = wanted.into_iter().collect();
        self.listed_names = extra;

        // Before large files are sent, ask how much of each an interrupted copy has left.
        let large: Vec<&String> = self.wanted.iter().filter_map(|n| upload.keys.get(n)).collect();
        if large.is_empty() {
            return self.send(reply);
        }
        self.phase = Phase::Parts;
        let questions: String = large.iter().map(|key| format!("part {key}\n")).collect();
        reply.send_bytes(questions + "end\n");
    }

    /// Shows what would be done (`--dry-run`).
    fn preview(&self, extra: &[BString], reply: &mut Reply) {
        let line = |what: &str, name: &[u8]| [what.as_bytes(), name.trim_prefix(b"./")].concat();
        for number in 0..self.remote.len() {
            let name = self.upload.remote_path(number, self.renamed);
            match self.remote[number] {
                Remote::Missing => reply.show(line("would create ", &name)),
                Remote::Different | Remote::MaybeSame => reply.show(line("would replace ", &name)),
                Remote::Same if self.dirs_to_fix.contains(&number) || self.wrong_time.contains(&number) => {
                    reply.show(line("would change the attributes of ", &name));
                }
                Remote::Same => {}
            }
        }

        for name in extra {
            reply.show(line("would remove ", name));
        }
    }

    pub(super) fn record(&self, mut outcome: UploadStats) {
        outcome.started = true;
        self.upload.outcomes().insert(self.job, outcome);
    }

    /// Owners, times and removals, a line each for the script.
    fn metadata_lines(&self) -> Vec<u8> {
        let mut text = Vec::new();
        let upload = &self.upload;
        for number in &self.wanted {
            if let Some((uid, gid)) = self.owners.get(number) {
                // In the staging directory the entry still has the name of its source.
                let entry = self.entry(*number);
                text.extend_from_slice(b"own ");
                text.extend_from_slice(&encode(&entry.path));
                text.extend_from_slice(format!(" {uid}:{gid} {:o}\n", entry.mode).as_bytes());
            }
        }

        // `[2..]` drops the `./` of a remote path.
        for name in &self.listed_names {
            text.extend_from_slice(b"gone ");
            text.extend_from_slice(&encode(&name[2..]));
            text.push(b'\n');
        }
        for &number in self.wrong_time.iter().chain(&self.dirs_to_fix) {
            let entry = self.entry(number);
            let verb: &[u8] = if entry.is_file() { b"time " } else { b"dir " };
            text.extend_from_slice(verb);
            text.extend_from_slice(&encode(&upload.remote_path(number, self.renamed)[2..]));
            let seconds = entry.mtime.div_euclid(1_000_000_000);
            if entry.is_file() {
                text.extend_from_slice(format!(" @{seconds}\n").as_bytes());
                continue;
            }

            let uid = entry.uid;
            let gid = entry.gid;
            let (user, group) = upload.archives().owner(uid, gid);
            let name = |name: String, id: u32| if name.is_empty() { id.to_string() } else { name };
            let owner = format!("{}:{}", name(user, uid), name(group, gid));
            let owner_names = String::from_utf8_lossy(&encode(owner.as_bytes())).into_owned();
            text.extend_from_slice(format!(" {:o} {owner_names} {uid}:{gid} @{seconds}\n", entry.mode).as_bytes());
        }
        text
    }

    /// Sends the archive and closes standard input.
    pub(super) fn send_archive(&mut self, reply: &mut Reply) {
        if self.phase == Phase::Go {
            reply.allow(self.window.insert(SendWindow::default()).limit());
        }
        self.phase = Phase::Done;
        for piece in self.archive.drain(..) {
            reply.send(piece);
        }
        reply.close();
    }

    /// Whether only a few plain files are sent, into directories that exist, with names that need no escaping.
    fn has_few_simple_files(&self) -> bool {
        // `wanted` also has the existing directories above the entries to send. Skip those: they are the only ones that are `Same`.
        let mut files = self
            .wanted
            .iter()
            .filter(|&&number| self.remote[number] != Remote::Same);
        let simple = |number: &usize| {
            let entry = self.entry(*number);
            matches!(entry.kind, FileKind::File) && encode(&entry.path) == entry.path.as_bytes()
        };
        !self.renamed && files.clone().count() <= FEW && files.all(simple)
    }

    /// Sends the ranges of a large file that the host does not have yet, and counts them in `outcome`.
    fn send_large_file(&self, entry: &FileEntry, key: &str, outcome: &mut UploadStats, reply: &mut Reply) {
        let FileKind::Large(spool, pieces) = &entry.kind else {
            return;
        };

        // A part that is longer than the file cannot be resumed.
        let part_size = self.parts.get(key).copied().unwrap_or(0);
        let resumed = if part_size <= entry.size { part_size } else { 0 };
        outcome.resumed += resumed;
        for &(at, size) in pieces.iter().filter(|(at, size)| at + size > resumed) {
            let from = at.max(resumed);
            let count = at + size - from;
            reply.send_bytes(format!("raw {key} {from} {count}\n"));
            reply.send(Piece::Part(Arc::clone(spool), from, count));
            outcome.bytes += count;
        }

        // The size must be set if the file ends with a hole, or if the part was too long.
        let end = pieces.last().map_or(0, |(at, size)| at + size);
        if end != entry.size || resumed != part_size {
            reply.send_bytes(format!("size {key} {}\n", entry.size));
        }
    }

    /// Sends the large files, the changes of metadata and then the archive. With much data, the archive waits until tar has started.
    pub(super) fn send(&mut self, reply: &mut Reply) {
        let upload = Arc::clone(&self.upload);
        let large: Vec<(usize, String)> = self
            .wanted
            .iter()
            .filter_map(|&n| Some((n, upload.keys.get(&n)?.clone())))
            .collect();
        let archive = match upload
            .archives()
            .archive(&upload.files, &self.wanted, &large, self.format)
        {
            Ok(archive) => archive,
            Err(error) => {
                return self.fail(format!("cannot store the data to send: {}", error_text(&error)), reply);
            }
        };
        self.troubles.extend(archive.troubles.iter().cloned());

        let mut outcome = upload.outcome(self.job);
        for (number, key) in &large {
            self.send_large_file(self.entry(*number), key, &mut outcome, reply);
        }

        let metadata = self.metadata_lines();
        if !metadata.is_empty() {
            reply.send_bytes(format!("do {}\n", metadata.len()));
            reply.send_bytes(metadata);
        }

        let size: u64 = self.wanted.iter().map(|&number| self.entry(number).size).sum();
        outcome.bytes += archive.pieces.iter().map(Piece::size).sum::<u64>();
        self.archive.clone_from(&archive.pieces);
        reply.count_into(Arc::clone(&upload.written));
        if size >= MUCH {
            reply.send_bytes("put much\n");
            match self.format {
                Format::Tar => self.phase = Phase::Go,
                // Without tar the host does not report what it has read, so there is no start to wait for.
                Format::Plain { .. } => self.send_archive(reply),
            }
        } else {
            reply.send_bytes(if self.has_few_simple_files() {
                "put few\n"
            } else {
                "put\n"
            });
            self.send_archive(reply);
        }
        upload.to_write.fetch_add(outcome.bytes, Ordering::Relaxed);
        self.record(outcome);
    }
}
