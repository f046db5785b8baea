//! The net effect of a journal on each object: its state before the first change, and after the last one. A revision is
//! reverted by these, so that no state in between appears again, and an object that somebody has changed since stays.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use bstr::{BString, ByteSlice};

use super::compare::differs;
use super::record::{After, LogLine, ObjectChange, ObjectState, OldContent, RunRecord};
use super::{Journal, Restore, Restored, Undo, Verdict, hex, path_of};
use dsau_transfer::fsx::{Place, digest_of};

const BACKUP_SUFFIX: &[u8] = b".cfsaved";

/// What all runs in a journal have done to one object.
pub struct NetChange {
    change: ObjectChange,
    /// The log that has the old content.
    log: Rc<Restore>,
}

impl NetChange {
    pub fn path(&self) -> PathBuf {
        path_of(&self.change.path)
    }

    /// The object before its first change.
    pub fn was(&self) -> &ObjectState {
        &self.change.was
    }

    /// Whether only mode and owner were changed.
    pub fn is_of_permissions(&self) -> bool {
        self.change.rights
    }

    pub fn old_content(&self) -> Option<File> {
        self.log.old_content(&self.change)
    }

    /// Whether the object is a backup that the agent has made, such as `motd.cfsaved`.
    pub fn is_backup(&self) -> bool {
        self.change.path.ends_with(BACKUP_SUFFIX) && self.change.after == After::Unknown
    }

    /// Whether it is a backup of another object.
    pub fn is_backup_of(&self, other: &NetChange) -> bool {
        let rest = self.change.path.strip_prefix(other.change.path.as_bytes());
        self.is_backup()
            && rest.is_some_and(|rest| rest == BACKUP_SUFFIX || rest.starts_with(b"_") && !rest.contains(&b'/'))
    }

    /// A change whose end is not in the log is the agent's own.
    pub fn verdict(&self) -> io::Result<Verdict> {
        Ok(match self.log.look(&self.change)? {
            Verdict::Changed(_) if self.change.after == After::Unknown => Verdict::Can,
            verdict => verdict,
        })
    }

    pub fn revert(&self) -> io::Result<Restored> {
        self.log.put(&self.change, self.change.after == After::Unknown)
    }
}

impl Journal {
    /// In the order in which they are reverted. `undo` records what that overwrites.
    pub fn net_changes(&self, undo: &Undo) -> io::Result<Vec<NetChange>> {
        let mut all: Vec<NetChange> = Vec::new();
        let mut places: HashMap<BString, usize> = HashMap::new();
        for mut log in self.logs(undo)? {
            let changes = std::mem::take(&mut log.record.changes);
            let log = Rc::new(log);
            for change in changes {
                let at = *places.entry(change.path.clone()).or_insert(all.len());
                let Some(net) = all.get_mut(at) else {
                    let log = Rc::clone(&log);
                    all.push(NetChange { change, log });
                    continue;
                };
                if net.change.rights && !change.rights {
                    net.log = Rc::clone(&log);
                }
                net.change.followed_by(change);
            }
        }
        all.reverse();
        Ok(all)
    }

    /// At the end of a run: records the digests that its log lacks, by which a file is recognized after a later revision was
    /// reverted. With `ran_programs` also what those have done to its files. An error says why changes are missing in the log.
    pub fn finish(&self, ran_programs: bool) -> io::Result<()> {
        let Some(log) = self.own_log() else { return Ok(()) };
        log.flush();
        let record = log.0.borrow().open.as_ref().map(|open| RunRecord::read(&open.dir));
        for change in record.transpose()?.unwrap_or_default().changes {
            let Ok(Some(is)) = final_state(&change, ran_programs) else {
                continue;
            };
            log.write(false, |open| {
                let n = open.was(&path_of(&change.path), false, is.clone(), OldContent::Whole, None);
                open.line(&LogLine::Is { n, is });
                Ok(n)
            });
        }
        log.close();
        log.take_failure().map_or(Ok(()), |why| Err(io::Error::other(why)))
    }
}

/// The state of an object, unless the log has it already.
fn final_state(change: &ObjectChange, may_differ: bool) -> io::Result<Option<ObjectState>> {
    let lacks_digest = matches!(&change.after, After::Is(ObjectState::File(file)) if file.digest.is_none());
    if change.rights || change.after == After::Unknown || !(lacks_digest || may_differ) {
        return Ok(None);
    }
    let place = Place::of(&path_of(&change.path))?;
    let meta = place.look()?;
    let is_recorded = match &meta {
        Some(meta) => !lacks_digest && differs(&change.after, &place, meta)?.is_none(),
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
