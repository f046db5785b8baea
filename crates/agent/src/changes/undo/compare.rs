//! Compares an object with what a run left of it.

use std::io;

use super::hex;
use super::record::{After, FileState, ObjectChange, ObjectState, Perms, bytes};
use crate::rules::owner;
use dsau_transfer::fsx::{Digests, Meta, Place};

/// Whether an object can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is as before the run.
    Already,
    Can,
    /// Somebody changed it since; the text says how.
    Changed(String),
    /// The old content is not available; the text says why.
    Lost(String),
}

/// For a change of mode and owner only. The content matters where the object would get another owner or a set-id bit back:
/// somebody may have put a program into it since.
pub fn judge_rights(change: &ObjectChange, now: Option<&Meta>) -> Verdict {
    let Some(meta) = now else {
        return Verdict::Changed("it is gone".into());
    };
    if kind(meta) != change.was.word() {
        return Verdict::Changed(format!("it is now a {}", kind(meta)));
    }

    let is = Perms::of(meta);
    let was = change.was.rights();
    if was == Some(is) {
        return Verdict::Already;
    }

    let After::Is(state) = &change.after else {
        return Verdict::Changed(UNFINISHED.into());
    };

    match (state.rights(), was) {
        (Some(left), _) if left != is => Verdict::Changed(rights_differ(left, is)),
        (Some(left), Some(was)) => {
            let matters = (left.uid, left.gid) != (was.uid, was.gid) || was.mode & 0o6000 != 0;
            match state {
                ObjectState::File(plain) if matters && plain.stamp != FileState::of(meta).stamp => {
                    Verdict::Changed("its content may have changed".into())
                }
                _ => Verdict::Can,
            }
        }
        _ => Verdict::Changed(UNFINISHED.into()),
    }
}

/// The log has no entry from after the change.
pub const UNFINISHED: &str = "the run was interrupted while changing it";

/// How an object differs from what the run left; none where it does not.
pub fn differs(after: &After, place: &Place, meta: &Meta, digests: &Digests) -> io::Result<Option<String>> {
    let digest =
        || -> io::Result<String> { Ok(hex(&digests.of(&place.dir, place.name(), meta, &mut || Ok(()))?.digest)) };
    let content = || Some(String::from("its content was changed"));
    let (state, will) = match after {
        After::Unknown => return Ok(Some(UNFINISHED.into())),
        After::Is(state) => (Some(state), None),
        After::Expected(will) => (None, Some(will)),
    };
    if let Some(will) = will {
        if !meta.is_file() {
            return Ok(Some(format!("it is now a {}", kind(meta))));
        }

        let is = Perms::of(meta);
        let left = Perms {
            mode: will.mode.unwrap_or(is.mode),
            uid: will.uid.unwrap_or(is.uid),
            gid: will.gid.unwrap_or(is.gid),
        };
        return Ok(match left == is {
            false => Some(rights_differ(left, is)),
            true if digest()? != will.digest => content(),
            true => None,
        });
    }

    let Some(state) = state else { return Ok(None) };
    if state.word() != kind(meta) {
        let was = if *state == ObjectState::Nothing {
            "the run had removed it, and "
        } else {
            ""
        };
        return Ok(Some(format!("{was}it is now a {}", kind(meta))));
    }

    let is = Perms::of(meta);
    if let ObjectState::Link { target, .. } = state {
        let now = place.dir.read_link(place.name())?;
        return Ok((now != bytes(target)).then(|| format!("it now points to {now}")));
    }
    if let Some(left) = state.rights().filter(|left| *left != is) {
        return Ok(Some(rights_differ(left, is)));
    }

    let ObjectState::File(plain) = state else {
        return Ok(None);
    };
    if FileState::of(meta).stamp == plain.stamp && meta.size() == plain.size {
        return Ok(None);
    }

    match &plain.digest {
        Some(known) if meta.size() == plain.size && digest()? == *known => Ok(None),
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

fn rights_differ(left: Perms, is: Perms) -> String {
    let owners = |rights: Perms| format!("{}:{}", owner::user_name(rights.uid), owner::group_name(rights.gid));
    if left.mode != is.mode {
        format!("its mode is {:o}, but the run set {:o}", is.mode, left.mode)
    } else {
        format!("its owner is {}, but the run set {}", owners(is), owners(left))
    }
}
