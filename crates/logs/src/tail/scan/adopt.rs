//! Decides where to start reading a file that is not followed yet. It may be new, older than the setting that names its log, or a copy.
//!
//! Copies come from `copytruncate` of logrotate(8), which first copies a log and then truncates it.

use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};

use super::{Changed, Entry, Scan};
use crate::tail::content::{Content, HEAD, Mark, packer};
use crate::tail::file::{Followed, Unread, identity, parent_identity, stamp};
use crate::tail::logs::{Numbering, TextLog, former_names};

/// How long after its copy a log may be truncated.
const TRUNCATION_TIME: Duration = Duration::from_secs(30);

impl Scan<'_> {
    /// Between the two steps of copytruncate, a log that is not open yet and its copy have the same lines. The lines are read
    /// from the log, so this claims such copies.
    pub(super) fn postpone_copies(&mut self, entries: &[Entry]) -> Result<(), Changed> {
        for current in entries
            .iter()
            .filter(|entry| entry.is_current() && entry.metadata.len() > 0)
        {
            let Some(log) = &current.log else { continue };
            if !self.is_free(current) {
                continue;
            }

            let is_later = |copy: &&Entry| {
                let copy = &copy.metadata;
                let current = &current.metadata;
                copy.modified().ok() >= current.modified().ok() && copy.created().ok() >= current.created().ok()
            };
            for copy in entries
                .iter()
                .filter(|entry| entry.is_rotation_of(log))
                .filter(is_later)
            {
                if self.is_free(copy)
                    && packer(&copy.path).is_none()
                    && let Some(Ok(end)) = self.open(copy)?.map(|mut content| content.end())
                    && self.open(current)?.is_some_and(|mut content| content.has(&end))
                {
                    self.claimed.insert(identity(&copy.metadata));
                }
            }
        }
        Ok(())
    }

    /// Starts to follow a file, takes it as read, or leaves it for a later scan.
    pub(super) fn adopt(
        &mut self,
        entry: &Entry,
        log: &TextLog,
        since: Option<Unread>,
        entries: &[Entry],
    ) -> Result<(), Changed> {
        // The setting that names the log, and when an earlier scan first saw that setting. `began` is `None` for a new setting.
        let setting = self
            .found
            .logs
            .get(&log.path)
            .or(self.found.packed.get(&log.path))
            .map(|(_, setting)| setting);
        let began = setting.and_then(|setting| self.known.get(&setting.path));

        // A log on a shared disk may have been followed by another node before this one got the setting. It does not count as new then.
        // So `new_setting` is narrower than `began.is_none()`: only under it may lines that are already there be skipped.
        let continues = |file: &Followed| file.progress.disk.is_some() && file.progress.log == *log;
        let new_setting = if began.is_none() && !self.files.iter().any(continues) {
            setting
        } else {
            None
        };

        let is_packed = packer(&entry.path).is_some();
        let plain_path = entry.path.with_extension("");
        let copy_key = (entry.metadata.ino(), stamp(&entry.metadata));
        if let Ok(plain) = plain_path.metadata()
            && is_packed
            && plain_path != log.path
        {
            // `app.log.1.gz` lies beside `app.log.1`: the compression is under way, or was interrupted. The compressed file waits. If the
            // plain one has been read, it is remembered as a copy.
            let is_read =
                |file: &Followed| file.progress.inode == plain.ino() && file.progress.stamp == Some(stamp(&plain));
            if self.files.iter().any(is_read) {
                self.copies.insert(copy_key);
            }
            return Ok(());
        }

        // A file is old if it was last written before its log was configured. Old rotations are not read.
        let modified = entry.metadata.modified().ok();
        let is_old = match began {
            // If this scan has lost an unread file of the log, even an older file may hold its lines.
            Some(began) => modified < Some(*began) && !self.unread.contains(&log.path),
            None => {
                // Under `new_setting` every file is old, except those that are known to be unread.
                let since = since.map(|since| if is_packed { since.packed } else { since.plain });
                new_setting.is_some() && since.is_none_or(|since| modified < Some(since))
            }
        };
        // The archives that a new setting finds are skipped without decompressing them.
        if is_packed && is_old && began.is_none() {
            self.skip(entry, log, None);
            return Ok(());
        }

        let Some(mut content) = self.open(entry)? else {
            return Ok(());
        };

        let is_log = |name| self.found.logs.contains_key(&name);
        let is_just_written = modified
            .and_then(|time| time.elapsed().ok())
            .is_some_and(|age| age < TRUNCATION_TIME);
        let is_named_after_log = || {
            former_names(&entry.path, Numbering::SuffixOrInfix)
                .into_iter()
                .any(is_log)
        };
        // Any rotation may be the first step of copytruncate. So may a file such as `app-1.log`, which looks like a log of its own, if it
        // has just appeared under a known setting and `app.log` is a log too. Such a copy waits for a later scan.
        let may_be_copy = !entry.is_current() || (is_just_written && began.is_some() && is_named_after_log());
        if may_be_copy && let Some(is_read) = self.copy_of_open_file(entry, log)? {
            if is_read && !entry.is_current() {
                self.copies.insert(copy_key);
            }
            return Ok(());
        }
        // A known copy and an old rotation are taken as read.
        if self.copies.contains(&copy_key) || (is_old && !entry.is_current()) {
            self.skip(entry, log, Some(content));
            return Ok(());
        }

        // Follow the file. A current file under a new setting starts at its end if the setting says so or the state is lost. Any other
        // file starts after what has been read of it in another file.
        let mut file = Followed::unread(log);
        if entry.is_current() && new_setting.is_some_and(|setting| setting.from_end || self.skip_all) {
            file.progress.mark = content.end_of_last_line().map_err(|_| Changed)?;
        } else if let Some(mark) = self.known_start(entry, log)? {
            file.progress.mark = mark;
        } else if let Some(mark) = self.shared_with_backup(entry, &mut content, entries) {
            file.progress.mark = mark;
        }
        self.files.push(file);
        self.attach(self.files.len() - 1, entry, content);
        Ok(())
    }

    /// If the content of a file has been read in another file of the same log, returns how far.
    ///
    /// Equal content alone proves nothing, because a program may log the same lines every day. So a rotation counts only if the other file
    /// was read completely, and is at least as new. A current file counts only if the log's directory has been replaced since the other
    /// file was opened.
    fn known_start(&mut self, entry: &Entry, log: &TextLog) -> Result<Option<Mark>, Changed> {
        let parent = parent_identity(&entry.path);
        let may_be_original = |file: &&Followed| {
            if entry.is_current() {
                file.content.is_some() && file.parent != parent
            } else {
                let (_, seconds, nanos) = stamp(&entry.metadata);
                file.progress
                    .stamp
                    .is_some_and(|(_, old_seconds, old_nanos)| (seconds, nanos) <= (old_seconds, old_nanos))
                    && file.progress.complete
            }
        };

        let files = self
            .files
            .iter()
            .filter(|file| file.progress.log == *log && file.progress.mark.offset > 0);
        let marks: Vec<Mark> = files
            .filter(may_be_original)
            .map(|file| file.progress.mark.clone())
            .collect();
        for mark in marks {
            if self.open(entry)?.is_some_and(|mut content| content.has(&mark)) {
                return Ok(Some(mark));
            }
        }
        Ok(None)
    }

    /// If a current file is a copy of the log's previous file, which is kept as a backup, returns how far the two agree. These lines are
    /// read in the backup.
    ///
    /// An editor, such as `sed -i.bak`, writes the copy first and then renames the original. A program that logs the same lines again
    /// begins after the rename. File times are too coarse to show that for a few short lines, so those are read again.
    fn shared_with_backup(&mut self, entry: &Entry, content: &mut Content, entries: &[Entry]) -> Option<Mark> {
        if !entry.is_current() {
            return None;
        }
        let log = entry.log.as_ref()?;
        let is_backup = |other: &&Entry| {
            let suffix = other
                .path
                .as_os_str()
                .as_bytes()
                .strip_prefix(log.path.as_os_str().as_bytes());
            if suffix.is_none_or(<[u8]>::is_empty) || other.is_rotation_of(log) || packer(&other.path).is_some() {
                return false;
            }
            let ctime = Duration::new(
                other.metadata.ctime().unsigned_abs(),
                other.metadata.ctime_nsec() as u32,
            );
            let renamed = SystemTime::UNIX_EPOCH + ctime;
            entry.metadata.modified().is_ok_and(|written| written <= renamed)
                || entry.metadata.created().is_ok_and(|created| created < renamed)
        };

        for backup in entries.iter().filter(is_backup) {
            let is_open =
                |file: &&mut Followed| file.metadata().as_ref().map(identity) == Some(identity(&backup.metadata));
            let Some(file) = self.files.iter_mut().find(is_open) else {
                continue;
            };
            // The backup may have lines that are not read yet. If its program still writes to it, the copy lacks some of them.
            let ends = [file.content.as_mut()?.end_of_last_line(), content.end_of_last_line()];
            let read = file.progress.mark.clone();
            let least = read.offset.max(HEAD as u64);
            for mark in ends.into_iter().flatten().chain([read]) {
                if mark.offset >= least && content.has(&mark) && file.content.as_mut()?.has(&mark) {
                    return Some(mark);
                }
            }
        }
        None
    }

    /// Checks whether a file is so far a copy of an open file, as between the two steps of copytruncate.
    ///
    /// * `None`: the file is no copy, and can be adopted.
    /// * `Some(true)`: the file is a copy, and all its lines have been read in the original.
    /// * `Some(false)`: the file waits for a later scan. Its original has unread lines, or it is empty or unreadable and may yet be a copy.
    fn copy_of_open_file(&mut self, entry: &Entry, log: &TextLog) -> Result<Option<bool>, Changed> {
        let Some(mut content) = self.open(entry)? else {
            return Ok(Some(false));
        };

        // Every view has the first bytes of the file, so an empty one at offset 0 is enough.
        let start = content.view(0, 0).map_or_default(|view| view.start);
        let mut found = (start.is_empty() && !content.is_packed()).then_some(false);
        // The ends are compared too. For a compressed file that is costly, and is done only if its start says nothing: after copytruncate,
        // each file of a program that does not append begins with zero bytes.
        let needs_end = !content.is_packed() || start.first() == Some(&0);
        let end = if needs_end { content.last_mark().ok() } else { None };
        for file in self.files.iter_mut() {
            // The original is a file of the same log, or one in the same directory that begins with the same bytes.
            let file_log = &file.progress.log;
            let head = &file.progress.mark.head;
            let begins_alike = !head.is_empty() && head.iter().zip(&start).all(|(one, two)| one == two);
            let may_be_original = file_log == log || (file.progress.is_beside(&entry.path) && begins_alike);
            if !may_be_original {
                continue;
            }

            let original = file.content.as_mut().filter(|original| !original.is_packed());
            let has_it = |original: &mut Content| {
                original.view(0, 0).is_ok_and(|view| view.start.starts_with(&start))
                    && end.as_ref().is_none_or(|end| original.has(end))
            };
            if !start.is_empty() && original.is_some_and(has_it) {
                // If there are several originals, all must be read to their ends.
                found = Some(file.is_read() && found != Some(false));
            }

            // If the original has been truncated meanwhile, the comparison is void.
            if file.close_if_replaced() {
                return Err(Changed);
            }
        }
        Ok(found)
    }
}
