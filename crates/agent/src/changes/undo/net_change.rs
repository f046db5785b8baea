//! The net effect of a journal on each object: its state before the first change, and after the last one. Every revert goes by these,
//! so that no state in between appears again.
//!
//! `was` is the state before a change, and `left` is what it left. `change.rights` means that only mode and owner changed. An *adoption*
//! is a new object that a package has taken over since; see `packaged`.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use bstr::BString;

use super::batch::{BatchEntry, RestoreBatch, digest_ahead};
use super::compare::differs;
use super::packaged::{Adoption, PackagedFiles};
use super::record::{After, FileState, LogLine, ObjectChange, ObjectState, OldContent, Perms, RunRecord};
use super::{Journal, Restore, Restored, SET_ID_BITS, Undo, Verdict, hex, path_of};
use dsau_base::sys::threads::{FILES_PER_PART, map_parts};
use dsau_transfer::fsx::{Digests, FileAttributes, Place, StagedFile, digest_of};

const BACKUP_SUFFIX: &[u8] = b".cfsaved";
/// The largest file that is read only because its owner has changed.
const MAX_OWNED: u64 = 1 << 20;

/// What all runs in a journal have done to one object.
pub struct NetChange {
    change: ObjectChange,
    /// The log that has the old content.
    log: Rc<Restore>,
    /// Somebody has changed the file between two runs, and the later one has built on that.
    has_foreign_content: bool,
    adoption: Option<Adoption>,
    /// The file is restored with this time, in nanoseconds since the epoch, instead of its old one.
    pub new_time: Option<i128>,
    /// The file is restored with this content instead of its old one.
    pub new_content: Option<Vec<u8>>,
}

impl NetChange {
    fn new(change: ObjectChange, log: &Rc<Restore>, adoption: Option<Adoption>) -> NetChange {
        NetChange {
            change,
            log: Rc::clone(log),
            has_foreign_content: false,
            adoption,
            new_time: None,
            new_content: None,
        }
    }

    /// The changes of one run, the last one first. What packages have adopted since is not looked at.
    pub fn of_run(mut log: Restore) -> Vec<NetChange> {
        let changes = std::mem::take(&mut log.record.changes);
        let log = Rc::new(log);
        changes
            .into_iter()
            .rev()
            .map(|change| NetChange::new(change, &log, None))
            .collect()
    }

    pub fn entry(&self) -> &ObjectChange {
        &self.change
    }

    pub fn path(&self) -> PathBuf {
        path_of(&self.change.path)
    }

    /// The path without the links that were above it.
    pub fn location(&self) -> PathBuf {
        path_of(self.change.location())
    }

    /// The package that has adopted the object, and has left no version of its own.
    pub fn adopter(&self) -> Option<&str> {
        match &self.adoption {
            Some(Adoption::Kept(package)) => Some(package),
            _ => None,
        }
    }

    /// The object before its first change, or the version of a package that has adopted it since.
    pub fn was(&self) -> &ObjectState {
        match &self.adoption {
            Some(Adoption::Replaced(default)) => &default.state,
            _ => &self.change.was,
        }
    }

    /// Whether only mode and owner were changed.
    pub fn is_of_permissions(&self) -> bool {
        self.change.rights
    }

    pub fn old_content(&self) -> Option<File> {
        match &self.adoption {
            Some(Adoption::Replaced(default)) => default.open().ok(),
            _ => self.log.old_content(&self.change),
        }
    }

    /// Makes [`NetChange::old_digest`] and [`NetChange::verdict`] quick for all of these.
    pub fn digest_ahead(changes: &[NetChange], undo: &Undo) {
        digest_ahead(
            &Vec::from_iter(changes.iter().filter_map(NetChange::batch_entry)),
            &undo.compared(),
        );
    }

    pub fn old_digest(&self) -> Option<[u8; 32]> {
        match &self.adoption {
            Some(Adoption::Replaced(_)) => digest_of(self.old_content()?).ok(),
            _ => self.log.old_digest(&self.change),
        }
    }

    /// Whether the changes cancel out: the journal ends with the state in which it began. Unlike [`Verdict::Already`], this compares only
    /// the entries of the journal and not the disk. So it is false for an object that an interrupted revert has restored.
    pub fn is_void(&self) -> bool {
        let After::Is(left) = &self.change.after else {
            return false;
        };
        match (self.was(), left) {
            (ObjectState::File(was), ObjectState::File(left)) if was.rights != left.rights => false,
            (ObjectState::File(_), ObjectState::File(_)) if self.change.rights => true,
            (ObjectState::File(was), ObjectState::File(left)) => {
                was.size == left.size && self.old_digest().is_some_and(|old| left.digest == Some(hex(&old)))
            }
            (was, left) => was == left,
        }
    }

    /// Whether the object is a backup that the agent has made, such as `motd.cfsaved`.
    pub fn is_backup(&self) -> bool {
        // The agent logs no result for a backup that it makes, which tells it from other files with such a name.
        self.has_backup_name() && self.change.after == After::Unknown
    }

    /// Unlike [`NetChange::is_backup`], this is also true for a backup that was removed.
    pub fn has_backup_name(&self) -> bool {
        self.change.path.ends_with(BACKUP_SUFFIX)
    }

    /// For a backup, the path of its original.
    pub fn main_path(&self) -> PathBuf {
        let path = &self.change.path;
        path_of(&path.trim_suffix(BACKUP_SUFFIX).into())
    }

    /// Whether the object is a backup, or had no name before.
    pub fn is_new_name(&self) -> bool {
        self.is_backup() || self.change.was == ObjectState::Nothing
    }

    /// Whether a revert removes a file.
    pub fn is_new_file(&self) -> bool {
        *self.was() == ObjectState::Nothing && !self.has_backup_name() && self.path().is_file()
    }

    /// Size and digest of the old content, unless it is empty.
    pub fn old_identity(&self) -> Option<(u64, String)> {
        let content = self.old_content()?;
        let size = content.metadata().ok()?.len();
        (size > 0).then_some((size, hex(&digest_of(content).ok()?)))
    }

    /// Whether the object is now a file with one of these contents.
    pub fn holds_any(&self, contents: &BTreeSet<(u64, String)>) -> bool {
        if contents.is_empty() {
            return false;
        }
        let Ok(meta) = self.path().symlink_metadata() else {
            return false;
        };
        let size = meta.len();
        let has_known_size = contents.iter().any(|(known, _)| *known == size);
        has_known_size
            && self
                .digest_now()
                .is_some_and(|digest| contents.contains(&(size, digest)))
    }

    fn digest_now(&self) -> Option<String> {
        let place = Place::of(&self.path()).ok()?;
        Some(hex(&digest_of(place.dir.read(place.name()).ok()?).ok()?))
    }

    /// Lets the revert replace the object whatever it is by now, because it also stands for the later changes of that object.
    pub fn include_later_changes(&mut self) {
        self.change.after = After::Unknown;
    }

    /// For an object that differs from what the log has: whether the agent itself is the cause, so that the revert may overwrite it.
    pub fn is_own_difference(&self) -> bool {
        // If the end of the change is not in the log, the object is whatever that change has left.
        let After::Is(ObjectState::File(left)) = &self.change.after else {
            return self.change.after == After::Unknown;
        };
        // There is one more case. This journal has changed only mode or owner of the file. A later revision has replaced the file, and
        // its revert has put the same content back under a new inode. Such a file is recognized by its mode, owner and digest. That is
        // too little proof to give it a set-id bit back, so a file that had one is excluded.
        let now = || Place::of(&self.path()).and_then(|place| place.look()).ok().flatten();
        self.change.rights
            && self.change.was.rights().is_some_and(|was| was.mode & SET_ID_BITS == 0)
            && now().is_some_and(|now| Perms::of(&now) == left.rights)
            && left.digest.is_some()
            && left.digest == self.digest_now()
    }

    /// Whether [`NetChange::revert`] itself checks that the object may be reverted. If false, the caller must first ask
    /// [`NetChange::verdict`], which knows of further obstacles.
    pub fn judges_itself(&self) -> bool {
        self.adoption.is_none() && self.new_content.is_none() && !self.has_foreign_content
    }

    /// Compares the object with the entry of the log.
    pub fn look(&self) -> io::Result<Verdict> {
        self.log.look(&self.change)
    }

    /// As [`NetChange::look`], but with what the runs of the journal have found and left in between.
    pub fn verdict(&self) -> io::Result<Verdict> {
        Ok(match self.look()? {
            Verdict::Changed(_) if self.is_own_difference() => Verdict::Can,
            Verdict::Can if self.has_foreign_content => Verdict::Changed("its content was changed".into()),
            verdict => verdict,
        })
    }

    /// `None` if it cannot be part of a batch.
    pub fn batch_entry(&self) -> Option<BatchEntry<'_>> {
        if self.adoption.is_some() || self.new_content.is_some() {
            return None;
        }
        self.log.batch_entry(&self.change, self.new_time)
    }

    /// Restores the object, with `force` even if it was changed since.
    pub fn revert(&self, batch: &mut RestoreBatch, force: bool) -> io::Result<Restored> {
        match (&self.adoption, &self.new_content, self.was()) {
            // The package's version is copied, not renamed, so that an interrupted revert can be repeated.
            (Some(Adoption::Replaced(default)), _, ObjectState::File(was)) => self.write(&mut default.open()?, was),
            (_, Some(content), ObjectState::File(was)) => self.write(&mut content.as_slice(), was),
            _ => self.log.put(batch, &self.change, force, self.new_time),
        }
    }

    /// Replaces the object by a file with content that is not in the log.
    fn write(&self, content: &mut dyn io::Read, was: &FileState) -> io::Result<Restored> {
        let place = Place::of(&self.location())?;
        let wanted = FileAttributes {
            mode: was.rights.mode,
            uid: Some(was.rights.uid),
            gid: Some(was.rights.gid),
            times: Some((was.mtime(), was.mtime())),
            carry: false,
            ..FileAttributes::default()
        };
        let staged = StagedFile::new(&place.dir)?;
        io::copy(content, &mut staged.file())?;

        let undo = &self.log.undo;
        let pending = undo.record_replacement(&place.dir, place.name(), &place.path);
        let result = pending
            .check()
            .and_then(|()| staged.commit(place.name(), &wanted, None));
        undo.finish(&pending, &place.dir, place.name(), None);
        result.map(|_| Restored::Back)
    }

    /// Adds the change that a later run, with this log, has made to the same object.
    fn follow(&mut self, later: ObjectChange, log: &Rc<Restore>) {
        if self.change.rights && !later.rights {
            // So far only mode and owner have changed, so the later log is the first that has the old content.
            self.log = Rc::clone(log);
        } else if !later.rights && !self.is_backup() && matches!(later.was, ObjectState::File(_)) {
            // If the later run has `found` other content than the earlier run `left`, somebody has edited the file in between. That edit
            // may still be in the file, and a revert must not destroy it. It is certainly gone only if the later run has written exactly
            // what the earlier run left. Content that was removed from the log is a withdrawn secret, and no edit.
            let left = self.change.after.digest();
            let found = || Some(hex(&digest_of(log.old_content(&later)?).ok()?));
            self.has_foreign_content |= left.is_some()
                && left != later.after.digest()
                && left != found().as_deref()
                && !log.is_content_removed(&later);
        }
        self.change.followed_by(later);
    }

    /// Whether its old content has been removed from the journal; see [`super::secrets::remove_intermediate_contents`].
    pub fn is_content_removed(&self) -> bool {
        self.log.is_content_removed(&self.change)
    }

    /// Adds what an earlier journal has done to the same object, so that a revert leaves out the state in between.
    pub fn prepend(&mut self, earlier: NetChange) {
        let later = std::mem::replace(self, earlier);
        self.has_foreign_content |= later.has_foreign_content;
        self.follow(later.change, &later.log);
    }
}

impl Journal {
    /// The net change of each object, in the order in which they are reverted. `undo` records what the revert overwrites.
    pub fn net_changes(&self, undo: &Undo) -> io::Result<Vec<NetChange>> {
        let mut all: Vec<NetChange> = Vec::new();
        let mut indexes: HashMap<BString, usize> = HashMap::new();
        let logs = self.logs(undo)?;
        let packaged = PackagedFiles::since(&logs);
        for mut log in logs {
            if log.is_emptied()? {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "a log of the journal has lost its entries",
                ));
            }

            let changes = std::mem::take(&mut log.record.changes);
            let log = Rc::new(log);
            for change in changes {
                // A new path gets the index behind the last element, where it is then pushed.
                let index = *indexes.entry(change.location().clone()).or_insert(all.len());
                match all.get_mut(index) {
                    Some(net) => net.follow(change, &log),
                    None => {
                        let adoption = packaged.adoption(&log, &change);
                        all.push(NetChange::new(change, &log, adoption));
                    }
                }
            }
        }
        all.retain(|net| !matches!(net.adoption, Some(Adoption::Directory)) && !self.is_irrelevant(&net.change));
        all.reverse();
        Ok(all)
    }

    /// At the end of a run: records the digests that the log of this run lacks. By its digest a file is still recognized after a later
    /// revision has replaced it and was reverted. With `ran_programs` this also records what programs have done to the files. An error
    /// says why changes are missing in the log.
    pub fn finish(&self, ran_programs: bool) -> io::Result<()> {
        let Some(log) = self.own_log() else { return Ok(()) };
        log.flush();
        let record = log.0.borrow().open.as_ref().map(|open| RunRecord::read(&open.dir));
        let record = record.transpose()?.unwrap_or_default();
        let digests = &*log.digests();
        let missing = map_parts(record.changes.chunks(FILES_PER_PART), |changes| {
            Ok(changes
                .iter()
                .filter(|change| !record.is_behind_link(change))
                .filter_map(|change| Some((change, final_state(change, ran_programs, digests).ok()??)))
                .collect::<Vec<_>>())
        })?;

        for (change, state) in missing.into_iter().flatten() {
            log.write(false, |open| {
                let path = path_of(&change.path);
                let n = open.record_before(&path, change.rights, state.clone(), OldContent::Whole, None);
                open.line(&LogLine::Is { n, is: state });
                Ok(n)
            });
        }
        log.close();
        log.take_failure().map_or(Ok(()), |why| Err(io::Error::other(why)))
    }
}

/// The present state of an object, or `None` if the log needs no further entry for it. An entry is needed if the log lacks the digest of
/// a file, or if programs have run and have changed the object.
fn final_state(change: &ObjectChange, ran_programs: bool, digests: &Digests) -> io::Result<Option<ObjectState>> {
    let lacks_digest = matches!(&change.after, After::Is(ObjectState::File(file)) if file.digest.is_none());
    if change.rights {
        return with_digest(change);
    }
    if change.after == After::Unknown || !(lacks_digest || ran_programs) {
        return Ok(None);
    }

    let place = Place::of(&path_of(&change.path))?;
    let meta = place.look()?;
    let is_recorded = match &meta {
        Some(meta) => !lacks_digest && differs(&change.after, &place, meta, digests)?.is_none(),
        None => change.after == After::Is(ObjectState::Nothing),
    };
    if is_recorded {
        return Ok(None);
    }

    let mut state = ObjectState::of(&place.dir, place.name(), meta.as_ref())?;
    if let ObjectState::File(file) = &mut state {
        file.digest = Some(hex(&digest_of(place.dir.read(place.name())?)?));
    }
    Ok(Some(state))
}

/// After a change of the owner: the state of the file with its digest. The old owner gets the file back only with this content.
fn with_digest(change: &ObjectChange) -> io::Result<Option<ObjectState>> {
    let (ObjectState::File(was), After::Is(ObjectState::File(left))) = (&change.was, &change.after) else {
        return Ok(None);
    };
    if (was.rights.uid, was.rights.gid) == (left.rights.uid, left.rights.gid) || left.size > MAX_OWNED {
        return Ok(None);
    }
    let place = Place::of(&path_of(&change.path))?;
    let digest = Some(hex(&digest_of(place.dir.read(place.name())?)?));
    let is_unchanged = place.look()?.is_some_and(|now| FileState::of(&now).stamp == left.stamp);
    Ok(is_unchanged.then(|| ObjectState::File(FileState { digest, ..left.clone() })))
}
