//! Files that belong to whoever edited or checked them out. On a strict site that owner does not travel to the hosts.

use std::collections::HashMap;

use nix::unistd::{Uid, User};

use dsau_base::sys::accounts::PersonalIds;
use dsau_transfer::fsx::{EntryRef, Kind, Manifest, PERSON};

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
            .or_insert_with(|| Some(User::from_uid(Uid::from_raw(entry.uid)).ok()??.gid.as_raw()));
        entry.uid = PERSON;
        if persons.has_group(entry.gid) || *primary == Some(entry.gid) {
            entry.gid = PERSON;
            // It comes from the person's umask, and cron ignores files that have it.
            entry.mode &= !0o020;
        }

        // The directories of a shared clone pass on their group.
        if entry.kind == Kind::Dir {
            entry.mode &= !0o6000;
        }
        entries.set_perms(number, entry.mode, entry.uid, entry.gid);
    }
}

/// For a client that does not know [`PERSON`].
pub(super) fn give_to_root(entry: &mut EntryRef<'_>) {
    if entry.uid == PERSON {
        (entry.uid, entry.mode) = (0, entry.mode & !0o6000);
    }
    if entry.gid == PERSON {
        entry.gid = 0;
    }
}
