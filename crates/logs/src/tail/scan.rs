//! Matches the files in the log directories with what has been read, so that no content is read twice or skipped unreported.
//!
//! Known content is looked for by its inode, and then in the other files of its directory. What remains of a log's files is new.
//!
//! A log's *current* file has the name of the log; its *rotations* are the renamed or compressed older files. A file is *claimed* once the
//! scan has accounted for it, and *free* until then. A *mark* says how far a file has been read, and identifies that content.

mod adopt;
mod olddir;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use dsau_base::sys::Paths;

use super::content::{Content, HEAD, Mark, packer};
use super::disks::Disks;
use super::file::{Followed, Progress, Stamp, identity, mount_depth, put_line, stamp};
use super::logs::{Found, Numbering, TextLog, former_names, unreadable};
use crate::spool::put_loss;

/// How long a truncated log may take to get its old content back, as when a longer copy is written over it.
const REWRITE_TIME: Duration = Duration::from_secs(10);
/// A copy is written without such a pause. A job that prints the same lines again has one.
const REWRITE_PAUSE: Duration = Duration::from_secs(1);

/// A copy that is this many seconds older than the last write to a truncated log was not made by copytruncate.
const COPY_SECONDS: i64 = 60;

/// A regular file in a log directory.
#[derive(Clone)]
struct Entry {
    path: PathBuf,
    metadata: Metadata,
    /// The log that it is named after.
    log: Option<TextLog>,
}

impl Entry {
    fn is_current(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.path == self.path)
    }

    /// Whether it is the compressed form of a rotation that still exists. Only the plain form is read then, whatever their inodes are.
    fn is_second_form(&self, entries: &[Entry]) -> bool {
        if packer(&self.path).is_none() {
            return false;
        }
        let plain = self.path.with_extension("");
        entries.iter().any(|other| other.path == plain && !other.is_current())
    }

    fn is_rotation_of(&self, log: &TextLog) -> bool {
        self.log.as_ref() == Some(log) && !self.is_current()
    }
}

/// Files were renamed, truncated or mounted during the scan; the next one continues.
pub struct Changed;

pub struct Scan<'a> {
    pub paths: &'a Paths,
    pub files: &'a mut Vec<Followed>,
    pub found: &'a Found,
    pub disks: &'a Disks,
    /// The settings of earlier scans, and when each was first seen. The rotations that existed then are not read.
    pub known: &'a BTreeMap<PathBuf, SystemTime>,
    /// See [`super::state::State::copies`].
    pub copies: &'a mut BTreeSet<(u64, Stamp)>,
    /// The logs of which this scan has given up a file that was not read at all.
    pub unread: HashSet<PathBuf>,
    /// The state is lost: all logs start at their ends.
    pub skip_all: bool,
    pub out: &'a mut Vec<u8>,
    pub problems: &'a mut Vec<String>,
    /// The files that are accounted for.
    pub claimed: HashSet<(u64, u64)>,
}

impl Scan<'_> {
    pub fn run(mut self) -> Result<(), Changed> {
        // This comes before the listing, so that the listing includes the copy of a file that is found truncated.
        for file in self.files.iter_mut() {
            file.close_if_replaced();
            file.note_head();
        }

        let logs = self.wanted_logs();

        let (entries, unlisted) = self.list(&logs)?;
        if self.disks.have_changed() {
            return Err(Changed);
        }

        let progress = self.files.iter().map(|file| &file.progress);
        let since: HashMap<PathBuf, _> = progress
            .filter_map(|file| Some((file.log.path.clone(), file.unread?)))
            .collect();

        // Open files are accounted for.
        self.claimed.extend(
            self.files
                .iter()
                .filter_map(Followed::metadata)
                .map(|metadata| identity(&metadata)),
        );

        // This comes first, because a copy may have the inode of a file that is gone.
        self.postpone_copies(&entries)?;

        // Look for each followed file by its inode.
        let mut by_inode: HashMap<u64, Vec<&Entry>> = HashMap::new();
        for entry in &entries {
            by_inode.entry(entry.metadata.ino()).or_default().push(entry);
        }

        let mut lost = Vec::new();
        let mut result = Ok(());
        for index in 0..self.files.len() {
            let progress = &mut self.files[index].progress;
            let same_inode = by_inode.get(&progress.inode).map_or(&[][..], Vec::as_slice);
            // The file's log is no longer wanted, but the file may have been renamed to one that is.
            if !logs.contains_key(&progress.log.path)
                && let Some(log) = same_inode.iter().find_map(|entry| entry.log.as_ref())
            {
                progress.log.clone_from(log);
            }

            let is_wanted = logs.contains_key(&progress.log.path);
            let is_listed = !progress.log.path.parent().is_some_and(|dir| unlisted.contains(dir));
            if !is_wanted {
                // It continues here when it is configured again.
                self.files[index].content = None;
            } else if is_listed {
                match self.locate(index, same_inode, &entries) {
                    Ok(true) => {}
                    Ok(false) => lost.push(index),
                    Err(changed) => result = Err(changed),
                }
            }
        }
        result?;

        // Look for the other files by their content, and give up those that are gone.
        let mut gone = Vec::new();
        for index in lost {
            if !self.find_content(index, &entries)? {
                gone.push(index);
            }
        }
        for index in gone.into_iter().rev() {
            self.give_up(index, &entries)?;
        }

        // The files of a log that are still free are not followed yet.
        for entry in &entries {
            if let Some(log) = entry.log.as_ref()
                && self.is_free(entry)
            {
                self.adopt(entry, log, since.get(&log.path).copied(), &entries)?;
            }
        }

        // A copy need not be remembered once it is claimed or gone.
        let free: HashSet<u64> = entries
            .iter()
            .filter(|entry| !self.claimed.contains(&identity(&entry.metadata)))
            .map(|entry| entry.metadata.ino())
            .collect();
        self.copies.retain(|(inode, _)| free.contains(inode));
        self.files.sort_by_key(|file| !file.progress.rotated);
        Ok(())
    }

    /// The logs to look for: those that exist, and followed ones whose file is missing at the moment.
    fn wanted_logs(&self) -> BTreeMap<PathBuf, TextLog> {
        let missing = self
            .files
            .iter()
            .map(|file| &file.progress.log)
            .filter(|log| !self.found.logs.contains_key(&log.path) && !log.path.exists());
        let existing = self
            .found
            .logs
            .values()
            .chain(self.found.packed.values())
            .map(|(log, _)| log);
        let mut logs: BTreeMap<PathBuf, TextLog> = missing
            .chain(existing)
            .map(|log| (log.path.clone(), log.clone()))
            .collect();

        // While a log is missing, a wildcard matches its rotations as logs of their own.
        let is_missing = |name: &PathBuf| logs.contains_key(name) && !self.found.logs.contains_key(name);
        let rotations: Vec<PathBuf> = logs
            .keys()
            .filter(|path| former_names(path, Numbering::Suffix).iter().any(is_missing))
            .cloned()
            .collect();
        for path in rotations {
            logs.remove(&path);
        }
        logs
    }

    /// The files of the logs' directories, oldest first and current files last, and the directories that cannot be read.
    fn list(&mut self, logs: &BTreeMap<PathBuf, TextLog>) -> Result<(Vec<Entry>, HashSet<PathBuf>), Changed> {
        let mut entries = Vec::new();
        let mut unlisted = HashSet::new();
        // The paths and inodes of the files that belong to a log, by which two listings are compared.
        let named = |entries: &[Entry]| -> BTreeSet<(PathBuf, u64)> {
            entries
                .iter()
                .filter(|entry| entry.log.is_some())
                .map(|entry| (entry.path.clone(), entry.metadata.ino()))
                .collect()
        };

        // Search the directories of the logs, and other directories that followed files were last seen in.
        let mut dirs: BTreeSet<PathBuf> = logs.keys().filter_map(|log| Some(log.parent()?.into())).collect();
        let real: HashSet<PathBuf> = dirs.iter().filter_map(|dir| dir.canonicalize().ok()).collect();
        let wanted = self
            .files
            .iter()
            .filter(|file| logs.contains_key(&file.progress.log.path));
        dirs.extend(
            wanted
                .filter_map(|file| file.progress.directory.as_ref())
                .filter(|dir| !real.contains(*dir))
                .cloned(),
        );

        for dir in &dirs {
            // A listing can miss a file that is renamed meanwhile, so each directory is listed twice.
            match list(dir, logs).and_then(|first| Ok((first, list(dir, logs)?))) {
                Ok((first, second)) if named(&first) == named(&second) => entries.extend(second),
                Ok(_) => return Err(Changed),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    self.problems.push(unreadable(dir, &error));
                    unlisted.insert(dir.clone());
                }
            }
        }

        // Of rotations with the same time, the one with the higher number is older.
        entries.sort_by_cached_key(|entry| {
            let name = std::cmp::Reverse(entry.path.clone());
            (entry.is_current(), entry.metadata.modified().ok(), name)
        });
        Ok((entries, unlisted))
    }

    fn is_free(&self, entry: &Entry) -> bool {
        !self.claimed.contains(&identity(&entry.metadata))
    }

    /// Opens a listed file. Returns `None` if it cannot be read, which is reported for a file of a log.
    fn open(&mut self, entry: &Entry) -> Result<Option<Content>, Changed> {
        let is_same = |content: &Content| {
            content
                .metadata()
                .is_ok_and(|opened| identity(&opened) == identity(&entry.metadata))
        };
        match Content::open(&entry.path) {
            Ok(content) if is_same(&content) => Ok(Some(content)),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                if entry.log.is_some() {
                    self.problems.push(unreadable(&entry.path, &error));
                }
                Ok(None)
            }
            _ => Err(Changed),
        }
    }

    fn attach(&mut self, index: usize, entry: &Entry, content: Content) {
        self.claimed.insert(identity(&entry.metadata));
        self.files[index].attach(content, &entry.metadata);
        self.files[index].progress.rotated = !entry.is_current();
    }

    /// Finds a file by its inode, under whatever name it has now. A deleted file that is still open counts as not found.
    fn locate(&mut self, index: usize, same_inode: &[&Entry], entries: &[Entry]) -> Result<bool, Changed> {
        let file = &mut self.files[index];
        // An open file is found unless it has been deleted. It remains to be seen whether it still has the name of a log.
        if let Some(metadata) = file.metadata() {
            if metadata.nlink() == 0 {
                file.deleted.get_or_insert_with(Instant::now);
                // It may have been moved and compressed since the last scan.
                file.progress.directory = file.content.as_ref().and_then(Content::directory);
                return Ok(false);
            }

            let is_name = |entry: &&&Entry| identity(&entry.metadata) == identity(&metadata) && entry.is_current();
            let current_log = same_inode.iter().rfind(is_name).and_then(|entry| entry.log.as_ref());
            // The file has just been rotated. Its writer may not know that yet, however long it has been quiet.
            if current_log.is_none() && !file.progress.rotated {
                file.changed = Instant::now();
            }
            file.progress.rotated = current_log.is_none();
            if file.progress.rotated {
                file.progress.directory = file.content.as_ref().and_then(Content::directory);
            }

            // The file may have the name of another log now, such as `app-1.log`. It changes to that log only once it is read to its end,
            // because the lines from before the rename belong to its old log.
            if let Some(log) = current_log
                && file.progress.stamp == Some(stamp(&metadata))
            {
                file.progress.log.clone_from(log);
            }
            return Ok(true);
        }

        // A closed file must be recognized among the files with its inode.
        for entry in same_inode {
            if !self.is_free(entry) {
                continue;
            }

            let progress = self.files[index].progress.clone();
            let is_unchanged = progress.stamp == Some(stamp(&entry.metadata));
            // A rotation that was read to its end and has not changed need not be opened.
            if is_unchanged && progress.complete && !entry.is_current() {
                self.claimed.insert(identity(&entry.metadata));
                return Ok(true);
            }

            // Inodes are reused, so without content to compare the name must agree.
            if progress.mark.offset == 0 && !is_unchanged && entry.path != progress.log.path {
                continue;
            }
            if entry.is_second_form(entries) {
                continue;
            }

            // A file that cannot be read is taken to be the one, so that it is not given up.
            let Some(mut content) = self.open(entry)? else {
                self.claimed.insert(identity(&entry.metadata));
                return Ok(true);
            };
            if content.has(&progress.mark) {
                self.attach(index, entry, content);
                return Ok(true);
            }

            if entry.path.parent() == progress.log.path.parent() {
                // If it was truncated just now, the listing lacks the copy.
                self.files[index].progress.inode = 0;
                return Err(Changed);
            }
        }
        Ok(false)
    }

    /// Looks for the content of a file in a copy, a compressed file, or a longer file under the name of the log.
    /// Returns whether the file can still be followed: its content was found, or it is deleted but still open.
    fn find_content(&mut self, index: usize, entries: &[Entry]) -> Result<bool, Changed> {
        let progress = self.files[index].progress.clone();
        // The only open files that come here are deleted ones. For such a file, this is the mark at its end.
        let deleted_end = self.files[index].content.as_mut().map(|content| content.end());
        let was_missing = self.files[index]
            .deleted
            .is_some_and(|since| since.elapsed() > REWRITE_PAUSE);

        // Without known content, any file would do.
        let has_content = progress.mark.offset > 0 || matches!(&deleted_end, Some(Ok(end)) if end.offset > 0);
        if !has_content {
            return Ok(deleted_end.is_some());
        }

        // A file with a foreign name comes last: it may be a copy that is about to replace the log.
        let (named, foreign): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| entry.log.is_some());
        for entry in named.into_iter().chain(foreign) {
            // The file under the log's name was written anew if the log was missing for a while and the stamp differs. A file that was
            // only moved away and back keeps its stamp.
            let is_rewritten = was_missing && progress.stamp != Some(stamp(&entry.metadata));
            let may_have_it = match &deleted_end {
                // The log's own name: rotated content does not come back there.
                _ if entry.path == progress.log.path => !progress.rotated && !is_rewritten,
                // A deleted file that is still open can only continue in one of its log's rotations.
                Some(_) => entry.is_rotation_of(&progress.log),
                // A foreign name: a copy of the current file, or any compressed file.
                None if entry.log.is_none() => !progress.rotated || packer(&entry.path).is_some(),
                // A compressed file of any log, because a rotation such as `app.1.log` may have become a log of its own.
                None if packer(&entry.path).is_some() => true,
                // A plain file: a rotation of this log, or the current file of another log to which this one was copied.
                None => entry.is_rotation_of(&progress.log) || (entry.is_current() && !progress.rotated),
            };
            // Outside of the log's directory, only the files of logs count. An archive may have thousands of others.
            let is_near = match &entry.log {
                Some(log) => *log == progress.log || progress.is_beside(&entry.path),
                None => entry.path.parent() == progress.log.path.parent(),
            };
            if !may_have_it || !is_near || !self.is_free(entry) {
                continue;
            }
            if entry.is_second_form(entries) {
                continue;
            }

            let Some(mut content) = self.open(entry)? else { continue };
            if let Some(end) = &deleted_end {
                // The deleted file can still get lines, so a mere copy does not take its place. A successor has all of its content, and
                // either has the name of a log or continues beyond that content.
                let is_longer = |end: &Mark| {
                    let view = content.view(end.offset, 1).ok().filter(|view| view.has(end));
                    view.is_some_and(|view| entry.is_current() || view.after(end.offset) != Some(&[]))
                };
                let is_successor = end.as_ref().is_ok_and(is_longer);
                // A compressed file cannot be read backwards, so the file is opened again.
                match self.open(entry)? {
                    Some(reopened) if is_successor => content = reopened,
                    _ => continue,
                }
            }

            if content.ends_at(&progress.mark) {
                self.claimed.insert(identity(&entry.metadata));
                self.files[index].finish_at(&entry.metadata);
                return Ok(true);
            }
            if content.has(&progress.mark) {
                self.attach(index, entry, content);
                return Ok(true);
            }
        }
        Ok(deleted_end.is_some())
    }

    /// Forgets a file that is gone, and reports it unless it is known to have been read to its end.
    fn give_up(&mut self, index: usize, entries: &[Entry]) -> Result<(), Changed> {
        let progress = self.files[index].progress.clone();
        let start = self.files[index].start.clone();
        let log = &progress.log;
        let mark = &progress.mark;
        // A file whose file system is unmounted is not gone.
        if !log.path.exists() && progress.mount.is_some_and(|depth| depth > mount_depth(&log.path)) {
            return Ok(());
        }

        // logrotate may have put its content into another directory.
        let is_expected = mark.offset > 0 && !(progress.rotated && progress.complete);
        let elsewhere = if is_expected {
            olddir::rotations(self.paths, &progress)
        } else {
            Vec::new()
        };
        if self.find_content(index, &elsewhere)? {
            return Ok(());
        }

        // Before the file is given up, look through the free files of its log. One of them may show that nothing is lost, or that the file
        // can still be followed.
        let mut is_complete = progress.complete;
        let mut copy = None;
        for entry in elsewhere.iter().chain(entries) {
            let is_renamed =
                || mark.offset == 0 && former_names(&entry.path, Numbering::SuffixOrInfix).contains(&log.path);
            let belongs_to_log = || entry.log.as_ref() == Some(log) || is_renamed();
            if !self.is_free(entry) || !belongs_to_log() || entry.is_second_form(entries) {
                continue;
            }

            let Some(mut content) = self.open(entry)? else { continue };
            if mark.offset == 0 {
                // Nothing was read of the lost file. Its lines, if any, are in a rotation that is read from its start.
                is_complete |= entry.path != log.path && content.has(mark);
                if !progress.complete {
                    self.unread.insert(log.path.clone());
                }
                continue;
            }
            // This process has not read the file yet, so the host may just have started after a power cut.
            if start.is_empty()
                && let Some(mark) = self.after_power_cut(&progress, entry, &mut content)
            {
                self.files[index].progress.mark = mark;
                self.attach(index, entry, content);
                return Ok(());
            }

            // What remains of interest is a file that is shorter than what was read, and begins like it.
            let view = content.view(mark.offset, 0).ok();
            let Some(shorter) = view.filter(|view| view.after(mark.offset).is_none()) else {
                continue;
            };

            let is_prefix = !start.is_empty() && start.starts_with(&shorter.start);
            if entry.is_current() {
                // The log was truncated a moment ago and is being filled with its old content again. Wait for that.
                let pause = entry.metadata.modified().ok().and_then(|time| time.elapsed().ok());
                let is_growing = pause.is_none_or(|pause| pause < REWRITE_PAUSE);
                if is_prefix && is_growing && !progress.rotated && self.files[index].changed.elapsed() < REWRITE_TIME {
                    self.claimed.insert(identity(&entry.metadata));
                    return Ok(());
                }
            } else if is_prefix && !shorter.start.is_empty() {
                // This is a copy, as by copytruncate. The file got more lines after it was copied, and they have been read. If its last
                // write came soon after the copy, nothing is taken to be lost.
                let is_recent = |(_, last_write, _): Stamp| last_write - entry.metadata.mtime() < COPY_SECONDS;
                is_complete |= progress.stamp.is_some_and(is_recent);
                copy = Some((entry, content));
                break;
            }
        }

        let file = self.files.remove(index);
        put_line(log, &file.unfinished, self.out);
        if let Some((entry, content)) = copy {
            self.skip(entry, log, Some(content));
        }
        if !is_complete {
            let path = log.path.display();
            let cause = "it was deleted or overwritten before it was known to be read to its end";
            put_loss(&format!("lines of {path} may be missing: {cause}"), self.out);
        }
        Ok(())
    }

    /// Where to continue in a log that has lost its end, because that was read before it was on the disk.
    fn after_power_cut(&mut self, progress: &Progress, entry: &Entry, content: &mut Content) -> Option<Mark> {
        let start = content.view(0, 0).ok()?.start;
        if !entry.is_current() || progress.rotated {
            return None;
        }

        let (size, seconds, nanoseconds) = stamp(&entry.metadata);
        // If the time of the file has gone back, its last writes never reached the disk.
        let is_unwritten = progress
            .stamp
            .is_some_and(|(_, old_seconds, old_nanos)| (seconds, nanoseconds) < (old_seconds, old_nanos));
        let begins_alike = !start.is_empty() && start.iter().zip(&progress.mark.head).all(|(one, two)| one == two);
        // If the same file has merely become shorter, all of it has been read. Otherwise go back to the mark that was safely on the disk.
        let mut mark = if size < progress.mark.offset && is_unwritten && begins_alike {
            content.end().ok()?
        } else {
            progress
                .durable
                .clone()
                .filter(|mark| mark.offset > 0 && content.has(mark))?
        };
        mark.head = start[..start.len().min(HEAD).min(mark.offset as usize)].to_vec();

        let path = entry.path.display();
        let cause = "its end has changed, as after a power cut";
        put_loss(
            &format!("lines of {path} may be missing or repeated: {cause}"),
            self.out,
        );
        Some(mark)
    }

    /// Takes a rotation as read. The mark of a plain one recognizes it when it is compressed.
    fn skip(&mut self, entry: &Entry, log: &TextLog, content: Option<Content>) {
        let mut file = Followed::unread(log);
        if let Some(mut content) = content.filter(|content| !content.is_packed()) {
            file.progress.mark = content.end().unwrap_or_default();
            file.progress.directory = content.directory();
        }
        file.finish_at(&entry.metadata);
        self.claimed.insert(identity(&entry.metadata));
        self.files.push(file);
    }
}

fn list(dir: &Path, logs: &BTreeMap<PathBuf, TextLog>) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if let Some(metadata) = entry.metadata().ok().filter(Metadata::is_file) {
            let path = entry.path();
            let former = || {
                former_names(&path, Numbering::SuffixOrInfix)
                    .iter()
                    .find_map(|name| logs.get(name))
            };
            let log = logs.get(&path).or_else(former).cloned();
            entries.push(Entry { path, metadata, log });
        }
    }
    Ok(entries)
}
