//! Compares an object with what a run left of it.
//!
//! Throughout, `was` is the state before the run, `left` is what the run left, and `present` is what is on the disk now. *Rights* are
//! mode and owner.

use std::io;

use super::describe::owners;
use super::record::{After, FileState, ObjectChange, ObjectState, Perms, bytes};
use super::{SET_ID_BITS, hex};
use dsau_transfer::fsx::{Digests, Meta, Place};

/// Whether an object can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is as before the run.
    Already,
    /// It is as the run left it, and can be restored.
    Can,
    /// Somebody changed it since; the text says how.
    Changed(String),
    /// The old content is not available; the text says why.
    Lost(String),
}

/// Judges a change of mode and owner only. The content matters if the object would get another owner or a set-id bit back:
/// somebody may have put a program into it since.
pub fn judge_rights(change: &ObjectChange, now: Option<&Meta>) -> Verdict {
    let Some(meta) = now else {
        return Verdict::Changed("it is gone".into());
    };
    if kind(meta) != change.was.word() {
        return Verdict::Changed(format!("it is now a {}", kind(meta)));
    }

    let present = Perms::of(meta);
    let was = change.was.rights();
    if was == Some(present) {
        return Verdict::Already;
    }

    let After::Is(state) = &change.after else {
        return Verdict::Changed(UNFINISHED.into());
    };

    match (state.rights(), was) {
        (Some(left), _) if left != present => Verdict::Changed(rights_differ(left, present)),
        (Some(left), Some(was)) => {
            let content_matters = (left.uid, left.gid) != (was.uid, was.gid) || was.mode & SET_ID_BITS != 0;
            match state {
                ObjectState::File(file) if content_matters && file.stamp != FileState::of(meta).stamp => {
                    Verdict::Changed("its content may have changed".into())
                }
                _ => Verdict::Can,
            }
        }
        _ => Verdict::Changed(UNFINISHED.into()),
    }
}

/// The reason that is given if the log has no entry from after the change.
pub const UNFINISHED: &str = "the run was interrupted while changing it";

/// How an object differs from what the run left, in words for a message. `None` if it does not differ.
pub fn differs(after: &After, place: &Place, meta: &Meta, digests: &Digests) -> io::Result<Option<String>> {
    let digest =
        || -> io::Result<String> { Ok(hex(&digests.of(&place.dir, place.name(), meta, &mut || Ok(()))?.digest)) };
    let content = || Some(String::from("its content was changed"));
    let present = Perms::of(meta);
    let state = match after {
        After::Unknown => return Ok(Some(UNFINISHED.into())),
        After::Is(state) => state,
        After::Expected(_) if !meta.is_file() => return Ok(Some(format!("it is now a {}", kind(meta)))),
        After::Expected(expected) => {
            let left = expected.perms_or(present);
            if left != present {
                return Ok(Some(rights_differ(left, present)));
            }
            return Ok(if digest()? == expected.digest { None } else { content() });
        }
    };

    if state.word() != kind(meta) {
        let removal_note = if *state == ObjectState::Nothing {
            "the run had removed it, and "
        } else {
            ""
        };
        return Ok(Some(format!("{removal_note}it is now a {}", kind(meta))));
    }

    if let ObjectState::Link { target, .. } = state {
        let now = place.dir.read_link(place.name())?;
        return Ok((now != bytes(target)).then(|| format!("it now points to {now}")));
    }
    if let Some(left) = state.rights().filter(|left| *left != present) {
        return Ok(Some(rights_differ(left, present)));
    }

    let ObjectState::File(file) = state else {
        return Ok(None);
    };
    if FileState::of(meta).stamp == file.stamp && meta.size() == file.size {
        return Ok(None);
    }

    match &file.digest {
        Some(known) if meta.size() == file.size && digest()? == *known => Ok(None),
        _ => Ok(content()),
    }
}

fn kind(meta: &Meta) -> &'static str {
    if meta.is_file() {
        "file"
    } else if meta.is_dir() {
        "directory"
    } else if meta.is_link() {
        "link"
    } else {
        "special file"
    }
}

fn rights_differ(left: Perms, present: Perms) -> String {
    if left.mode != present.mode {
        format!("its mode is {:o}, but the run set {:o}", present.mode, left.mode)
    } else {
        format!("its owner is {}, but the run set {}", owners(present), owners(left))
    }
}
