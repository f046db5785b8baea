//! What dsau cannot take away from this host: things that no longer apply, and changes that a rollback could not revert. Each run
//! reports them until they are gone or dismissed.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::{ByteSlice, ByteVec};
use serde::{Deserialize, Serialize};

use super::remnant::Remnant;
use dsau_transfer::state::files::NOT_UNDONE;
use dsau_transfer::state::{Store, key_of};

const MAX_NOT_UNDONE: usize = 100;

/// What a leftover is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// A file, by its escaped path.
    File(String),
    Service(String),
    Package(String),
    Account(String),
    /// An account, and a group that it was added to.
    Member(String, String),
    /// A unit that could not be started again.
    Stopped(String),
    /// Anything else, such as a command. The agent cannot tell when that is gone.
    Other,
}

impl Subject {
    pub fn file(path: &Path) -> Subject {
        Subject::File(key_of(path.as_os_str().as_bytes()))
    }

    pub fn path(&self) -> Option<PathBuf> {
        match self {
            Subject::File(key) => Some(Vec::unescape_bytes(key).to_path_lossy().into()),
            _ => None,
        }
    }
}

/// One entry of the list that `cfagent --leftovers` prints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leftover {
    pub subject: Subject,
    /// One line, which begins with `left behind`, `not undone`, `rewritten` or `not migrated`.
    pub text: String,
    /// The leftover is a file that a rollback could not revert.
    pub is_unreverted: bool,
    /// The leftover is a migration that a release is served without.
    #[serde(skip)]
    pub is_skipped_migration: bool,
    /// This run has added the leftover to the list.
    #[serde(skip)]
    pub is_new: bool,
    /// What is left behind and why, if this run has found it.
    #[serde(skip)]
    pub detail: String,
}

impl Leftover {
    pub fn behind(subject: Subject, why: &str) -> Leftover {
        let name = match &subject {
            Subject::File(key) => key.clone(),
            Subject::Service(name) | Subject::Stopped(name) => format!("service {name}"),
            Subject::Package(name) => format!("package {name}"),
            Subject::Account(name) => format!("account {name}"),
            Subject::Member(user, group) => format!("user {user} in group {group}"),
            Subject::Other => String::new(),
        };
        let detail = format!("{name}: {why}");
        Leftover {
            subject,
            text: format!("left behind: {detail}"),
            detail,
            is_unreverted: false,
            is_skipped_migration: false,
            is_new: false,
        }
    }

    /// A line that comes from another record, such as that of rewritten files. That record also decides how long it is listed.
    pub fn other(text: String, is_new: bool) -> Leftover {
        Leftover {
            subject: Subject::Other,
            text,
            detail: String::new(),
            is_unreverted: false,
            is_skipped_migration: false,
            is_new,
        }
    }

    /// The entry for something that a withdrawal has not taken back.
    fn not_undone(remnant: &Remnant) -> Leftover {
        let subject = match remnant {
            Remnant::File { path, .. } if path.symlink_metadata().is_ok() => Subject::file(path),
            Remnant::Promise {
                action,
                name,
                has_failed: false,
            } if !name.contains(' ') => match action.as_str() {
                "packages" => Subject::Package(name.clone()),
                "users" => Subject::Account(name.clone()),
                _ => Subject::Other,
            },
            Remnant::Membership { user, group } => Subject::Member(user.clone(), group.clone()),
            Remnant::Stopped { unit, .. } => Subject::Stopped(unit.clone()),
            _ => Subject::Other,
        };
        let is_unreverted = subject
            .path()
            .is_some_and(|path| path.symlink_metadata().is_ok_and(|meta| !meta.is_dir()));
        Leftover {
            subject,
            text: format!("not undone: {remnant}"),
            detail: String::new(),
            is_unreverted,
            is_skipped_migration: false,
            is_new: false,
        }
    }
}

/// What rollbacks have not undone, and the damaged state files that were set aside, the oldest first. Unlike the ledger, this list is not
/// restored by a further rollback.
pub fn not_undone(state: &Path) -> Vec<Leftover> {
    Store::load(&state.join(NOT_UNDONE))
}

fn update(state: &Path, change: impl FnOnce(&mut Vec<Leftover>)) -> io::Result<()> {
    Store::open(state)?.update(NOT_UNDONE, change)
}

/// Adds what a withdrawal has left.
pub fn add_not_undone(state: &Path, remains: &[Remnant]) -> io::Result<()> {
    add(state, remains.iter().map(Leftover::not_undone).collect())
}

pub(super) fn add(state: &Path, leftovers: Vec<Leftover>) -> io::Result<()> {
    if leftovers.is_empty() {
        return Ok(());
    }
    update(state, |all| {
        for new in leftovers {
            all.retain(|old| old.text != new.text);
            all.push(new);
        }
        // Unreverted files go to the end, so that the limit drops other entries first.
        all.sort_by_key(|leftover| leftover.is_unreverted);
        all.drain(..all.len().saturating_sub(MAX_NOT_UNDONE));
    })
}

/// Stops listing something that a later revision has done again.
pub fn forget_remnant(state: &Path, remnant: &Remnant) -> io::Result<()> {
    let mut gone = not_undone(state);
    gone.retain(|leftover| leftover.text == Leftover::not_undone(remnant).text);
    forget_not_undone(state, &gone)
}

pub fn forget_not_undone(state: &Path, gone: &[Leftover]) -> io::Result<()> {
    if gone.is_empty() {
        return Ok(());
    }
    update(state, |all| all.retain(|leftover| !gone.contains(leftover)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_lines_keep_their_subjects() {
        for (line, subject) in [
            ("/: it has changed: twice", Subject::file(Path::new("/"))),
            ("/no/such/file: it has changed", Subject::Other),
            ("packages nginx", Subject::Package("nginx".into())),
            ("packages nginx (failed, perhaps halfway)", Subject::Other),
            (
                "a.service stays stopped: it needs b.service",
                Subject::Stopped("a.service".into()),
            ),
            ("users ann", Subject::Account("ann".into())),
            ("user ann in group adm", Subject::Member("ann".into(), "adm".into())),
            ("shellcommands /bin/sh (failed, perhaps halfway)", Subject::Other),
            ("the migration of /opt/shop", Subject::Other),
        ] {
            let remnant: Remnant = serde_json::from_value(line.into()).unwrap();
            assert_eq!(Leftover::not_undone(&remnant).subject, subject, "{line}");
            assert_eq!(serde_json::to_value(remnant).unwrap(), line);
        }
    }
}
