//! Undoes a run. An object is restored only if it is still as the run left it; if somebody has changed it since, only `force` overwrites
//! it. Callers first compare all objects ([`Restore::look`]). Each is compared again right before it is restored, through the same open
//! directory. An undo has a log of its own, so it can be undone too, and after a kill the next undo recognizes what was restored already.
//!
//! `was` is the state before the run, and `left` is what the run left. *Rights* are mode and owner; `change.rights` means that only they
//! changed.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use super::batch::{BatchEntry, RestoreBatch};
use super::compare::{Verdict, differs, judge_rights};
use super::record::{After, FileState, ObjectChange, ObjectState, OldContent, Perms, RunRecord, bytes};
use super::{SET_ID_BITS, Undo, UndoStore, content, path_of};
use dsau_base::sys::at;
use dsau_transfer::fsx::{Dir, Meta, Place, make_dir, place_symlink, sweep};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restored {
    /// Nothing had to be done.
    Already,
    /// The object is restored.
    Back,
    /// A directory that the run made has other files in it by now, and stays.
    Stays,
}

/// An undo of one run.
#[derive(Debug)]
pub struct Restore {
    pub record: RunRecord,
    dir: Dir,
    pub(super) undo: Undo,
    /// Objects at which an earlier undo of this run was killed.
    interrupted: HashSet<BString>,
    /// The paths from which this undo has renamed a directory back to its old name. Nothing is expected at these paths any more.
    moved: RefCell<HashSet<BString>>,
}

impl Restore {
    /// `None`: nothing is logged of that run. `undo` is the log of this undo.
    pub fn open(state: &Path, run: u32, undo: Undo) -> io::Result<Option<Restore>> {
        undo.set_undo_of(run);
        Restore::read(state, run, undo)
    }

    /// As [`Restore::open`], where `undo` is the log of a run that does more than this.
    pub(super) fn read(state: &Path, run: u32, undo: Undo) -> io::Result<Option<Restore>> {
        let Some(store) = UndoStore::open(state)? else {
            return Ok(None);
        };
        let (Some(dir), Some(record)) = (store.run(run)?, store.record(run)?) else {
            return Ok(None);
        };

        let interrupted = store.interrupted_restores(run)?;
        Ok(Some(Restore {
            record,
            dir,
            undo,
            interrupted,
            moved: RefCell::default(),
        }))
    }

    /// The changes in the order in which they are undone, the last one first.
    pub fn changes(&self) -> impl Iterator<Item = &ObjectChange> {
        self.record.changes.iter().rev()
    }

    /// Whether the log has no entry although its run has ended. A log is begun only for a change, so it has been cut off since.
    pub(super) fn is_emptied(&self) -> io::Result<bool> {
        Ok(self.record.changes.is_empty() && self.dir.look(super::store::SUM.into())?.is_some())
    }

    /// The old content of a file, where it was saved.
    pub(super) fn old_content(&self, change: &ObjectChange) -> Option<std::fs::File> {
        let OldContent::Content(number) = change.keep else {
            return None;
        };
        self.dir.read(number.to_string().as_str().into()).ok()
    }

    /// Whether that content was saved, and has been removed since, as a withdrawn secret is.
    pub(super) fn is_content_removed(&self, change: &ObjectChange) -> bool {
        let OldContent::Content(number) = change.keep else {
            return false;
        };
        matches!(self.dir.look(number.to_string().as_str().into()), Ok(None))
    }

    /// The digest of the old content.
    pub(super) fn old_digest(&self, change: &ObjectChange) -> Option<[u8; 32]> {
        let OldContent::Content(number) = change.keep else {
            return None;
        };
        content::digest(&self.dir, number, &self.undo.compared())
    }

    /// Compares only, changes nothing.
    pub fn look(&self, change: &ObjectChange) -> io::Result<Verdict> {
        match place_of(&self.record, change)? {
            Some(place) => {
                let now = place.look()?;
                self.judge(change, &place, now.as_ref())
            }
            // The directory of the object is missing. If the run has removed it, it is restored before the object.
            None => self.judge_missing(change),
        }
    }

    /// `None` if the change cannot be part of a batch.
    pub(super) fn batch_entry<'a>(&'a self, change: &'a ObjectChange, time: Option<i128>) -> Option<BatchEntry<'a>> {
        let entry = BatchEntry::of(&self.dir, change, time)?;
        if self.record.is_behind_link(change) {
            None
        } else {
            Some(entry)
        }
    }

    /// Restores an object, with `force` also one that somebody has changed since. A file gets this `time` instead of its old one.
    pub(super) fn put(
        &self,
        batch: &mut RestoreBatch,
        change: &ObjectChange,
        force: bool,
        time: Option<i128>,
    ) -> io::Result<Restored> {
        let Some(place) = place_of(&self.record, change)? else {
            return match change.was {
                ObjectState::Nothing => Ok(Restored::Already),
                _ => Err(io::Error::new(io::ErrorKind::NotFound, "its directory does not exist")),
            };
        };
        if change.rights {
            return self.put_rights(change, &place, force);
        }

        let now = place.look()?;
        match self.judge(change, &place, now.as_ref())? {
            Verdict::Already => return Ok(Restored::Already),
            Verdict::Changed(why) if !force => {
                return Err(io::Error::other(format!("it has just been changed: {why}")));
            }
            Verdict::Lost(why) => return Err(io::Error::other(why)),
            Verdict::Can | Verdict::Changed(_) => {}
        }

        self.undo.record_restore(change.path.as_bstr());
        let begun = self.undo.record_replacement(&place.dir, place.name(), &place.path);
        let done = begun
            .check()
            .and_then(|()| self.put_object(batch, change, &place, now.as_ref(), time));
        self.undo.finish(&begun, &place.dir, place.name(), None);
        let done = done?;
        batch.sync(&place)?;
        Ok(done)
    }

    fn put_object(
        &self,
        batch: &mut RestoreBatch,
        change: &ObjectChange,
        place: &Place,
        now: Option<&Meta>,
        time: Option<i128>,
    ) -> io::Result<Restored> {
        let dir = &place.dir;
        let name = place.name();
        let is_dir_now = now.is_some_and(Meta::is_dir);
        // A directory at the path is in the way of a file, a link, or a directory that is renamed back.
        let needs_name = matches!(change.was, ObjectState::File(_) | ObjectState::Link { .. })
            || matches!(change.keep, OldContent::Moved(_));

        // Only an empty directory that the run has made itself gives way.
        let is_dir_of_run = matches!(change.after, After::Is(ObjectState::Dir(_)));
        if is_dir_now && needs_name {
            let is_removed = is_dir_of_run && dir.rmdir(name).is_ok();
            if !is_removed {
                return Err(io::Error::other("a directory is in the way"));
            }
        }
        match &change.was {
            ObjectState::Nothing => match now {
                None => return Ok(Restored::Already),
                Some(meta) if meta.is_dir() => match remove_new_directory(dir, name) {
                    Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => return Ok(Restored::Stays),
                    other => other?,
                },
                Some(_) => dir.unlink(name)?,
            },
            ObjectState::File(file) => {
                let OldContent::Content(number) = change.keep else {
                    return Err(io::Error::other("its content was not saved"));
                };
                let time = time.unwrap_or(file.mtime());
                batch.restore(&self.dir, number, file, time, place, &self.undo.digests())?;
            }
            ObjectState::Link { target, rights } => {
                place_symlink(dir, name, bytes(target).as_bstr())?;
                restore_owner(dir, name, *rights)?;
            }
            ObjectState::Dir(rights) => {
                if let OldContent::Moved(to) = &change.keep {
                    if now.is_some() && !is_dir_now {
                        dir.unlink(name)?;
                    }
                    self.move_back(place, &bytes(to))?;
                    return restore_owner(dir, name, *rights).map(|()| Restored::Back);
                }
                if !is_dir_now {
                    if now.is_some() {
                        dir.unlink(name)?;
                    }
                    make_dir(dir, name, rights.mode)?;
                }
                restore_owner(dir, name, *rights)?;
            }
            ObjectState::Other(_) => return Err(io::Error::other("it was not a regular file")),
        }
        Ok(Restored::Back)
    }

    /// A directory that was renamed gets its old name back.
    fn move_back(&self, place: &Place, from: &BString) -> io::Result<()> {
        let from = Place::of(&path_of(from))?;
        let begun = self.undo.record_move(&from.dir, from.name(), &from.path, &place.path);
        let moved = from.dir.rename(from.name(), &place.dir, place.name());
        self.undo.finish(&begun, &from.dir, from.name(), None);
        moved?;
        let old = BString::from(from.path.as_os_str().as_encoded_bytes());
        self.moved.borrow_mut().insert(old);
        from.dir.sync()
    }

    fn put_rights(&self, change: &ObjectChange, place: &Place, force: bool) -> io::Result<Restored> {
        let gone = || io::Error::from(io::ErrorKind::NotFound);
        // The object is held, so the one that is compared is the one that is changed.
        let held = changed_object(change, place)?.ok_or_else(gone)?;
        let meta = held.meta()?;
        let mut rights = change.was.rights().ok_or_else(gone)?;
        match self.judge_rights(change, Some(&meta)) {
            Verdict::Already => return Ok(Restored::Already),
            Verdict::Changed(_) if force => {
                // Somebody else may have written to it: it gets no set-id bit.
                rights.mode &= if meta.is_file() { 0o7777 & !SET_ID_BITS } else { 0o7777 };
            }
            Verdict::Can => {}
            Verdict::Changed(why) | Verdict::Lost(why) => {
                return Err(io::Error::other(format!("it has just been changed: {why}")));
            }
        }

        if place.dir.may_be_planted(&meta)? {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "it has other hard links and is in a directory that others can write to, so it could be any file on the system",
            ));
        }
        self.undo.record_restore(change.path.as_bstr());

        let begun = self.undo.record_perms(&meta, &place.path);
        let changed = begun.check().and_then(|()| set_rights(&held, &meta, rights));
        self.undo.finish_perms(&begun, held.meta());
        changed.map(|()| Restored::Back)
    }

    fn judge(&self, change: &ObjectChange, place: &Place, now: Option<&Meta>) -> io::Result<Verdict> {
        if change.rights {
            let meta = match changed_object(change, place)? {
                Some(held) => Some(held.meta()?),
                None => None,
            };
            return Ok(self.judge_rights(change, meta.as_ref()));
        }

        let Some(meta) = now else {
            return self.judge_missing(change);
        };
        if self.is_as_before(change, place, meta)? {
            return Ok(Verdict::Already);
        }
        if let Some(how) = differs(&change.after, place, meta, &self.undo.compared())?
            && !self.is_half_restored(change, place, meta)?
        {
            return Ok(Verdict::Changed(how));
        }
        Ok(self.lost(change).map_or(Verdict::Can, Verdict::Lost))
    }

    fn judge_rights(&self, change: &ObjectChange, now: Option<&Meta>) -> Verdict {
        match (judge_rights(change, now), now) {
            // A difference that a killed undo has left is no obstacle. The exception is a file that would get a set-id bit back: that
            // must be exactly the file that the run left.
            (Verdict::Changed(_), Some(meta))
                if self.is_left_by_killed_undo(change, meta)
                    && (meta.is_dir() || change.was.rights().is_some_and(|was| was.mode & SET_ID_BITS == 0)) =>
            {
                Verdict::Can
            }
            (verdict, _) => verdict,
        }
    }

    /// Whether the difference is one that a killed undo can have left. For a link, that is the old target without the old owner.
    fn is_half_restored(&self, change: &ObjectChange, place: &Place, meta: &Meta) -> io::Result<bool> {
        Ok(match &change.was {
            ObjectState::Link { target, .. } if meta.is_link() => {
                self.interrupted.contains(&change.path) && place.dir.read_link(place.name())? == bytes(target)
            }
            _ => self.is_left_by_killed_undo(change, meta),
        })
    }

    /// Whether an earlier undo was killed while restoring this object, and can have left it as it is now. Such an undo may have created a
    /// directory without setting its mode, or have changed only mode, owner or link count of the file that the run left.
    fn is_left_by_killed_undo(&self, change: &ObjectChange, meta: &Meta) -> bool {
        self.interrupted.contains(&change.path)
            && match (&change.was, &change.after) {
                (ObjectState::Dir(_), _) => meta.is_dir(),
                (_, After::Is(ObjectState::File(left))) if meta.is_file() => {
                    let now = FileState::of(meta);
                    now.size == left.size && has_same_inode_and_mtime(&now, left)
                }
                _ => false,
            }
    }

    /// The verdict for a path at which nothing exists now.
    fn judge_missing(&self, change: &ObjectChange) -> io::Result<Verdict> {
        // Nothing is expected here if the run has removed the object, or if this undo has renamed it away.
        let is_missing_as_expected =
            matches!(change.after, After::Is(ObjectState::Nothing)) || self.moved.borrow().contains(&change.path);
        Ok(match change.was {
            ObjectState::Nothing => Verdict::Already,
            _ if !is_missing_as_expected => Verdict::Changed("it is gone".into()),
            _ => self.lost(change).map_or(Verdict::Can, Verdict::Lost),
        })
    }

    /// Why an object cannot be restored: its old content is missing or was changed.
    fn lost(&self, change: &ObjectChange) -> Option<String> {
        match (&change.keep, &change.was) {
            (OldContent::Lost(why), _) => Some(format!("the old content was not saved: {why}")),
            (OldContent::Content(number), ObjectState::File(file)) => {
                match self.dir.look(number.to_string().as_str().into()) {
                    Ok(Some(meta)) if (meta.size(), meta.mtime()) == (file.size, file.mtime()) => None,
                    Ok(Some(_)) => Some("the saved copy has been modified".into()),
                    Ok(None) => Some("the saved copy is missing".into()),
                    Err(error) => Some(format!("cannot read the saved copy: {error}")),
                }
            }
            (OldContent::Moved(to), _) => {
                let to = path_of(&bytes(to));
                let is_dir = Place::of(&to)
                    .and_then(|place| place.look())
                    .is_ok_and(|meta| meta.is_some_and(|meta| meta.is_dir()));
                (!is_dir).then(|| format!("it was moved to {}, which no longer exists", to.display()))
            }
            (OldContent::Whole, ObjectState::File(_)) => Some("its content was not saved".into()),
            _ => None,
        }
    }

    fn is_as_before(&self, change: &ObjectChange, place: &Place, meta: &Meta) -> io::Result<bool> {
        Ok(match &change.was {
            ObjectState::File(file) if meta.is_file() => {
                let now = FileState::of(meta);
                let is_alike = (now.size, now.rights) == (file.size, file.rights);
                is_alike && (has_same_inode_and_mtime(&now, file) || self.has_kept_content(change, place, meta)?)
            }
            // A directory that was renamed counts as restored only when there is nothing left to rename.
            ObjectState::Dir(rights) => {
                meta.is_dir()
                    && Perms::of(meta) == *rights
                    && (change.keep == OldContent::Whole || self.lost(change).is_some())
            }
            ObjectState::Link { target, rights } => {
                let owner = Perms::of(meta);
                meta.is_link()
                    && (owner.uid, owner.gid) == (rights.uid, rights.gid)
                    && place.dir.read_link(place.name())?.as_bstr() == bytes(target).as_bstr()
            }
            _ => false,
        })
    }

    fn has_kept_content(&self, change: &ObjectChange, place: &Place, meta: &Meta) -> io::Result<bool> {
        let Some(kept) = self.old_digest(change) else {
            return Ok(false);
        };
        let present = self
            .undo
            .compared()
            .of(&place.dir, place.name(), meta, &mut || Ok(()))?;
        Ok(kept == present.digest)
    }
}

/// Compares the stamps of two files without their ctime, which also changes with mode, owner and link count.
fn has_same_inode_and_mtime(one: &FileState, other: &FileState) -> bool {
    let (device, inode, mtime, _ctime) = one.stamp;
    (device, inode, mtime) == (other.stamp.0, other.stamp.1, other.stamp.2)
}

/// `None`: the directory that held the object does not exist.
fn place_of(record: &RunRecord, change: &ObjectChange) -> io::Result<Option<Place>> {
    if record.is_behind_link(change) {
        return Ok(None);
    }
    match Place::of(&path_of(change.location())) {
        Ok(place) => Ok(Some(place)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The object whose mode and owner were changed; `None`: it is gone.
fn changed_object(change: &ObjectChange, place: &Place) -> io::Result<Option<at::Object>> {
    match place.look()? {
        None => Ok(None),
        // The rule named a link to a directory, and changed the directory.
        Some(meta) if meta.is_link() && matches!(change.was, ObjectState::Dir(_)) => {
            place.dir.dir_following(place.name())?.as_object().map(Some)
        }
        Some(_) => place.dir.object(place.name()).map(Some),
    }
}

fn restore_owner(dir: &Dir, name: &BStr, rights: Perms) -> io::Result<()> {
    let held = dir.object(name)?;
    let meta = held.meta()?;
    set_rights(&held, &meta, rights)
}

/// Sets the owner before the mode, because a new owner clears the set-id bits.
fn set_rights(held: &at::Object, meta: &Meta, rights: Perms) -> io::Result<()> {
    let present = Perms::of(meta);
    let has_new_owner = (present.uid, present.gid) != (rights.uid, rights.gid);
    if has_new_owner {
        held.chown(Some(rights.uid), Some(rights.gid))?;
    }
    if !meta.is_link() && (has_new_owner || present.mode != rights.mode) {
        held.chmod(rights.mode)?;
    }
    Ok(())
}

/// Removes a directory that is empty, or has only the temporary files of an interrupted run. No later run would write there to sweep them.
fn remove_new_directory(dir: &Dir, name: &BStr) -> io::Result<()> {
    dir.rmdir(name).or_else(|error| {
        let is_swept = dir
            .dir(name)
            .and_then(|inner| sweep(&inner))
            .is_ok_and(|count| count > 0);
        if is_swept { dir.rmdir(name) } else { Err(error) }
    })
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
