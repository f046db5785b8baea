//! Decides what to send, remove or only show, once it is known what the host has.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bstr::{BStr, BString, ByteSlice};

use super::{HostUpload, MUCH, Phase, Remote};
use crate::fan::protocol::{Piece, Reply, SendWindow};
use crate::fan::upload::archive::Format;
use crate::fan::upload::file_list::{FileKind, parent};
use crate::fan::upload::shared::UploadStats;
use crate::ssh::encode;
use dsau_base::text::error_text;

/// Up to this many files are put in place one by one.
const FEW: usize = 8;

impl HostUpload {
    /// What is on the host and not in the source, without what is below it.
    fn extra(&self) -> Vec<BString> {
        if self.besides.is_empty() {
            return Vec::new();
        }

        let upload = &self.upload;
        let known: HashSet<BString> = (0..self.has.len())
            .map(|number| upload.far(number, self.renamed))
            .collect();
        let left_out = &upload.files.left_out;
        let mut extra: Vec<BString> = Vec::new();
        for name in &self.besides {
            let below = |other: &BString| {
                name.strip_prefix(other.as_bytes())
                    .is_some_and(|rest| rest.starts_with(b"/"))
            };
            let safe = name.starts_with(b"./")
                && name
                    .split(|&b| b == b'/')
                    .skip(1)
                    .all(|part| !part.is_empty() && part != b".." && part != b"." && !part.starts_with(b".ccp."));

            // What could not be read or copied here is not missing: neither it nor what is below it may be removed.
            let kept = left_out.iter().any(|path| {
                let far = match (self.renamed, path.find_byte(b'/')) {
                    (true, Some(at)) => [&upload.far(0, true), &path[at..]].concat(),
                    _ => [b"./", path.as_bytes()].concat(),
                };
                name.strip_prefix(far.as_slice())
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
            });

            let inside = known.contains(&BString::from(parent(name.as_bstr()))) || extra.last().is_some_and(below);
            if safe && !kept && inside && !known.contains(name) && !extra.last().is_some_and(below) {
                extra.push(name.clone());
            }
        }
        extra
    }

    pub(super) fn decide(&mut self, reply: &mut Reply) {
        let upload = Arc::clone(&self.upload);
        let entries = &upload.files.entries;
        let mut wanted: BTreeSet<usize> = (0..entries.len()).filter(|&n| self.has[n] != Remote::Same).collect();
        let extra = self.extra();
        let sent = wanted.len();

        // The archive needs the directories above each entry. Those that get or lose an entry need their time set again.
        let dirs: HashMap<&BStr, usize> = entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| matches!(entry.kind, FileKind::Dir))
            .map(|(number, entry)| (entry.path.as_bstr(), number))
            .collect();
        for number in wanted.clone() {
            let mut path = entries[number].parent();
            let mut direct = true;
            while let Some(&dir) = dirs.get(path) {
                if upload.options.keep && direct && self.has[dir] == Remote::Same {
                    self.dirs.insert(dir);
                }
                direct = false;
                if !wanted.insert(dir) {
                    break;
                }
                path = entries[dir].parent();
            }
        }

        if upload.options.keep && !extra.is_empty() {
            let places: HashSet<&BStr> = extra.iter().map(|name| parent(name.as_bstr())).collect();
            let touched = dirs
                .values()
                .filter(|&&n| places.contains(upload.far(n, self.renamed).as_bstr()));
            self.dirs.extend(touched);
        }
        self.late.retain(|&number| self.has[number] == Remote::Same);

        let same = (0..entries.len()).filter(|&n| self.has[n] == Remote::Same && entries[n].is_file());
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

        let nothing = wanted.is_empty() && self.late.is_empty() && self.dirs.is_empty() && extra.is_empty();
        if nothing || upload.options.dry {
            self.phase = Phase::Done;
            reply.send_bytes("done\n");
            return reply.close();
        }
        self.wanted = wanted.into_iter().collect();
        self.besides = extra;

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
        let line = |what: &str, name: &[u8]| [what.as_bytes(), name.strip_prefix(b"./").unwrap_or(name)].concat();
        for number in 0..self.has.len() {
            let name = self.upload.far(number, self.renamed);
            match self.has[number] {
                Remote::Missing => reply.show(line("would create ", &name)),
                Remote::Different | Remote::MaybeSame => reply.show(line("would replace ", &name)),
                Remote::Same if self.dirs.contains(&number) || self.late.contains(&number) => {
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
                // The stage still has the name of the source.
                let entry = self.entry(*number);
                text.extend_from_slice(b"own ");
                text.extend_from_slice(&encode(&entry.path));
                text.extend_from_slice(format!(" {uid}:{gid} {:o}\n", entry.mode).as_bytes());
            }
        }

        for name in &self.besides {
            text.extend_from_slice(b"gone ");
            text.extend_from_slice(&encode(&name[2..]));
            text.push(b'\n');
        }
        for &number in self.late.iter().chain(&self.dirs) {
            let entry = self.entry(number);
            let verb: &[u8] = if entry.is_file() { b"time " } else { b"dir " };
            text.extend_from_slice(verb);
            text.extend_from_slice(&encode(&upload.far(number, self.renamed)[2..]));
            let seconds = entry.mtime.div_euclid(1_000_000_000);
            if entry.is_file() {
                text.extend_from_slice(format!(" @{seconds}\n").as_bytes());
                continue;
            }

            let uid = entry.uid;
            let gid = entry.gid;
            let (user, group) = upload.pack().owner(uid, gid);
            let name = |name: String, id: u32| if name.is_empty() { id.to_string() } else { name };
            let named = format!("{}:{}", name(user, uid), name(group, gid));
            let named = String::from_utf8_lossy(&encode(named.as_bytes())).into_owned();
            text.extend_from_slice(format!(" {:o} {named} {uid}:{gid} @{seconds}\n", entry.mode).as_bytes());
        }
        text
    }

    /// Sends the archive and closes standard input.
    pub(super) fn give(&mut self, reply: &mut Reply) {
        if self.phase == Phase::Go {
            reply.allow(self.window.insert(SendWindow::default()).limit());
        }
        self.phase = Phase::Done;
        self.archive.drain(..).for_each(|piece| reply.send(piece));
        reply.close();
    }

    /// Whether only a few plain files are sent, into directories that exist, with names that need no escaping.
    fn few(&self) -> bool {
        let mut files = self.wanted.iter().filter(|&&number| self.has[number] != Remote::Same);
        let simple = |number: &usize| {
            let entry = self.entry(*number);
            matches!(entry.kind, FileKind::File) && encode(&entry.path) == entry.path.as_bytes()
        };
        !self.renamed && files.clone().count() <= FEW && files.all(simple)
    }

    pub(super) fn send(&mut self, reply: &mut Reply) {
        let upload = Arc::clone(&self.upload);
        let large: Vec<(usize, String)> = self
            .wanted
            .iter()
            .filter_map(|&n| Some((n, upload.keys.get(&n)?.clone())))
            .collect();
        let plan = match upload.pack().plan(&upload.files, &self.wanted, &large, self.format) {
            Ok(plan) => plan,
            Err(error) => {
                return self.fail(format!("cannot store the data to send: {}", error_text(&error)), reply);
            }
        };
        self.troubles.extend(plan.troubles.iter().cloned());

        let mut outcome = upload.outcome(self.job);
        for (number, key) in &large {
            let entry = self.entry(*number);
            let FileKind::Large(spool, pieces) = &entry.kind else {
                continue;
            };

            let there = self
                .parts
                .get(key)
                .copied()
                .filter(|&size| size <= entry.size)
                .unwrap_or(0);
            outcome.resumed += there;
            for &(at, size) in pieces.iter().filter(|(at, size)| at + size > there) {
                let from = at.max(there);
                let count = at + size - from;
                reply.send_bytes(format!("raw {key} {from} {count}\n"));
                reply.send(Piece::Part(Arc::clone(spool), from, count));
                outcome.bytes += count;
            }

            let end = pieces.last().map_or(0, |(at, size)| at + size);
            if end != entry.size || there != self.parts.get(key).copied().unwrap_or(0) {
                reply.send_bytes(format!("size {key} {}\n", entry.size));
            }
        }

        let besides = self.metadata_lines();
        if !besides.is_empty() {
            reply.send_bytes(format!("do {}\n", besides.len()));
            reply.send_bytes(besides);
        }

        let size: u64 = self.wanted.iter().map(|&number| self.entry(number).size).sum();
        outcome.bytes += plan.pieces.iter().map(Piece::size).sum::<u64>();
        self.archive.clone_from(&plan.pieces);
        reply.count_into(Arc::clone(&upload.written));
        if size >= MUCH {
            reply.send_bytes("put much\n");
            match self.format {
                Format::Tar => self.phase = Phase::Go,
                // Only tar reports what it has read.
                Format::Plain { .. } => self.give(reply),
            }
        } else {
            reply.send_bytes(if self.few() { "put few\n" } else { "put\n" });
            self.give(reply);
        }
        upload.to_write.fetch_add(outcome.bytes, Ordering::Relaxed);
        self.record(outcome);
    }
}
