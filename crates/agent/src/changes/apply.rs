//! An operation in a real run: its entries in the logs, and its system calls.

use std::io;

use bstr::ByteSlice;

use super::operation::{At, Operation, Owner};
use super::rotation;
use super::undo::{PendingChange, Perms, SET_ID_BITS, Undo};
use dsau_transfer::fsx::{self, FileAttributes, Meta, Object, Saved, StagedFile};

impl Operation<'_> {
    /// Opens and checks the object of a rename. This precedes [`Operation::record`], whose logs add hard links to it.
    pub(crate) fn open_renamed(&self) -> io::Result<Option<Object>> {
        let Self::Rename { at, .. } = *self else {
            return Ok(None);
        };
        let object = at.dir.object(at.name)?;
        if at.dir.may_be_planted(&object.meta()?)? {
            return Err(rotation::planted());
        }
        Ok(Some(object))
    }

    /// Refuses the operation if a journal that is needed for a revert could not record one of the `entries`.
    pub(crate) fn admit(&self, undo: &Undo, entries: &[PendingChange]) -> io::Result<()> {
        let result = entries.iter().try_for_each(|entry| undo.admit(entry));
        match *self {
            // If the owner stays, the message says that the mode cannot be changed.
            Self::Permissions { old, new, .. } if (old.uid(), old.gid()) == (new.uid, new.gid) => {
                result.map_err(mode_error)
            }
            _ => result,
        }
    }

    /// Logs the old state of each object that the operation changes. The last entry is that of the operation's own path; a rename may
    /// have one for its destination before it.
    pub(crate) fn record(&self, undo: &Undo) -> Vec<PendingChange> {
        let replacement = |at: At<'_>| undo.record_replacement(at.dir, at.name, at.path);
        let mut entries = Vec::new();
        let own_entry = match *self {
            Self::Write {
                at,
                backup: Some(backup),
                ..
            }
            | Self::BackUp { at, backup } => {
                undo.record_backup(at.dir, backup);
                replacement(at)
            }
            Self::Write { at, .. }
            | Self::Duplicate { at, .. }
            | Self::Directory { at, .. }
            | Self::Link { at, .. }
            | Self::Special { at, .. }
            | Self::Remove { at, .. } => replacement(at),
            Self::HardLink { place, .. } => replacement(At::of(place)),
            Self::Discard { at, .. } => undo.record_small_replacement(at.dir, at.name, at.path),
            Self::Rename { at, to, old, .. } => {
                if !old.is_dir() {
                    entries.push(replacement(At::of(to)));
                }
                undo.record_move(at.dir, at.name, at.path, &to.path)
            }
            Self::SetAside { at, backup, is_dir } => {
                if !is_dir {
                    undo.record_backup(at.dir, backup);
                }
                undo.record_move(at.dir, at.name, at.path, &at.aside(backup))
            }
            Self::Rotate { place, .. } => undo.record_rewrite(&place.dir, place.name(), &place.path),
            Self::Permissions { path, old, .. } => undo.record_perms(old, path),
            Self::Attribute { .. } | Self::Touch { .. } => return entries,
        };
        entries.push(own_entry);
        entries
    }

    /// Completes the entries of [`Operation::record`], also after a failure.
    pub(crate) fn record_result(&self, undo: &Undo, entries: &[PendingChange], is_applied: bool) {
        let Some((own_entry, others)) = entries.split_last() else {
            return;
        };

        let finish = |entry, at: At<'_>| undo.finish(entry, at.dir, at.name, None);
        match *self {
            Self::Write { at, content, .. } if is_applied => {
                undo.finish(own_entry, at.dir, at.name, Some(dsau_base::digest::blake3(content)));
            }
            Self::Remove { .. } | Self::Discard { .. } if is_applied => undo.finish_removal(own_entry),
            Self::Remove { at, .. } | Self::Discard { at, .. } | Self::SetAside { at, .. } => finish(own_entry, at),
            Self::Rename { at, to, .. } => {
                finish(own_entry, at);
                for entry in others {
                    finish(entry, At::of(to));
                }
            }
            Self::Permissions { object, .. } => undo.finish_perms(own_entry, opened(object).and_then(Object::meta)),
            // A backup writes no name. Its entry is completed by the replacement that follows.
            _ => {
                if let Some(at) = self.written() {
                    finish(own_entry, at);
                }
            }
        }
    }

    /// Carries the operation out. For a `Write`, returns the backup that it has made. `renamed` is the result of
    /// [`Operation::open_renamed`].
    pub(crate) fn apply(&self, renamed: Option<&Object>) -> io::Result<Option<Saved>> {
        match *self {
            Self::Write {
                at,
                content,
                wanted,
                backup,
            } => return fsx::write_whole(at.dir, at.name, content, wanted, backup),
            Self::Duplicate { at, original } => {
                let mut staged = StagedFile::new(at.dir)?;
                staged.fill(&mut original.dir.read(original.name())?)?;
                let wanted = FileAttributes {
                    carry: false,
                    ..FileAttributes::default()
                };
                staged.commit(at.name, &wanted, None)?;
            }
            Self::Directory {
                at,
                mode,
                owner,
                is_atomic: true,
            } => fsx::make_owned_dir(at.dir, at.name, mode, owner.uid, owner.gid)?,
            Self::Directory { at, mode, owner, .. } => {
                fsx::make_dir(at.dir, at.name, mode)?;
                set_owner(at, owner)?;
            }
            Self::Link { at, target, owner } => {
                fsx::place_symlink(at.dir, at.name, target)?;
                set_owner(at, owner)?;
            }
            Self::HardLink { place, original } => fsx::place_hard_link(original, place)?,
            Self::Special { at, node, mode } => fsx::make_node(at.dir, at.name, node, mode)?,
            Self::Remove { at, is_dir: true } | Self::Discard { at, is_dir: true } => at.dir.rmdir(at.name)?,
            Self::Remove { at, .. } | Self::Discard { at, .. } => at.dir.unlink(at.name)?,
            Self::Rename { at, to, mode, .. } => {
                let object = opened(renamed)?;
                let meta = object.meta()?;
                at.dir.rename(at.name, &to.dir, to.name())?;
                if !meta.is_link() {
                    object.chmod(mode)?;
                }
            }
            Self::SetAside { at, backup, .. } => at.dir.rename(at.name, at.dir, backup.name_of(at.name).as_bstr())?,
            Self::BackUp { at, backup } => {
                fsx::save(at.dir, at.name, backup)?;
            }
            Self::Rotate { place, old, copies } => rotation::rotate(place, old, copies)?,
            Self::Permissions { object, old, new, .. } => set_permissions(opened(object)?, old, new)?,
            Self::Attribute {
                object, name, value, ..
            } => match value {
                Some(value) => opened(object)?.set_attribute(name, value)?,
                None => opened(object)?.remove_attribute(name)?,
            },
            Self::Touch { at } => {
                let now = jiff::Timestamp::now().as_nanosecond();
                at.dir.set_times(at.name, now, now)?;
            }
        }
        Ok(None)
    }

    /// What the operation destroys that the logs cannot restore, in words for a message.
    pub(crate) fn loss(&self) -> Option<&'static str> {
        match *self {
            Self::Rotate { copies: 1.., .. } => Some("its rotated copies"),
            // chown(2) clears the capabilities of a file.
            Self::Permissions { object, old, new, .. } if (old.uid(), old.gid()) != (new.uid, new.gid) => {
                let has_capabilities = matches!(object?.attribute("security.capability"), Ok(Some(_)));
                has_capabilities.then_some("the loss of its capabilities")
            }
            _ => None,
        }
    }
}

fn opened(object: Option<&Object>) -> io::Result<&Object> {
    object.ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn set_owner(at: At<'_>, owner: Owner) -> io::Result<()> {
    if owner == Owner::default() {
        return Ok(());
    }
    let meta = at.dir.meta(at.name)?;
    let uid = owner.uid.filter(|uid| *uid != meta.uid());
    let gid = owner.gid.filter(|gid| *gid != meta.gid());
    if uid.is_some() || gid.is_some() {
        at.dir.object(at.name)?.chown(uid, gid)?;
    }
    Ok(())
}

fn set_permissions(object: &Object, old: &Meta, new: Perms) -> io::Result<()> {
    let uid = (new.uid != old.uid()).then_some(new.uid);
    let gid = (new.gid != old.gid()).then_some(new.gid);
    let has_new_owner = uid.is_some() || gid.is_some();
    if has_new_owner {
        object.chown(uid, gid)?;
    }
    // chown(2) clears the set-id bits of a file, so after it the mode is set again even if it was right before.
    if new.mode != old.mode() || (has_new_owner && old.is_file() && new.mode & SET_ID_BITS != 0) {
        object.chmod(new.mode).map_err(mode_error)?;
    }
    Ok(())
}

fn mode_error(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot change its mode: {error}"))
}
