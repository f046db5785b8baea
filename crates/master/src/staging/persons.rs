//! Hides the owner of files that belong to a person: whoever edited them or checked them out. On a strict site that owner does not travel
//! to the hosts.

use std::collections::HashMap;

use nix::unistd::{Uid, User};

use dsau_base::sys::accounts::PersonalIds;
use dsau_transfer::fsx::{EntryRef, Kind, Manifest, PERSON};

const GROUP_WRITE: u32 = 0o020;
const SETUID_AND_SETGID: u32 = 0o6000;

/// Gives the objects of persons the owner [`PERSON`], for which each host chooses an account. A group stays only if it is that of a
/// service.
pub(super) fn anonymize(entries: &mut Manifest, persons: &PersonalIds) {
    let mut primary_groups = HashMap::new();
    for number in 0..entries.len() {
        let mut entry = entries.at(number);
        if entry.uid == PERSON || !persons.has_user(entry.uid) {
            continue;
        }

        let primary = primary_groups
            .entry(entry.uid)
            .or_insert_with(|| primary_group(entry.uid));
        entry.uid = PERSON;
        if persons.has_group(entry.gid) || *primary == Some(entry.gid) {
            entry.gid = PERSON;
            // The write permission of the group comes from the person's umask, and cron ignores files that have it.
            entry.mode &= !GROUP_WRITE;
        }

        // The directories of a shared clone are setgid, to pass on their group. That bit is not meant for the hosts.
        if entry.kind == Kind::Dir {
            entry.mode &= !SETUID_AND_SETGID;
        }
        entries.set_perms(number, entry.mode, entry.uid, entry.gid);
    }
}

fn primary_group(uid: u32) -> Option<u32> {
    let user = User::from_uid(Uid::from_raw(uid)).ok().flatten()?;
    Some(user.gid.as_raw())
}

/// Replaces [`PERSON`] by root, for a client that does not know that owner.
pub(super) fn give_to_root(entry: &mut EntryRef<'_>) {
    if entry.uid == PERSON {
        entry.uid = 0;
        entry.mode &= !SETUID_AND_SETGID;
    }
    if entry.gid == PERSON {
        entry.gid = 0;
    }
}
