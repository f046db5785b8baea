//! What dsau cannot take away from this host: things that no longer apply, and changes that a rollback could not revert. Each run
//! reports them until they are gone or dismissed.

use std::fmt::Display;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::{ByteSlice, ByteVec};
use serde::{Deserialize, Serialize};

use dsau_transfer::state::{Store, key_of};

/// The list of what rollbacks have not undone, in the state directory. Unlike the ledger, it is not restored by a further rollback.
const NOT_UNDONE: &str = "not-undone";
const MAX_NOT_UNDONE: usize = 100;
const STAYS_STOPPED: &str = "stays stopped";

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
    /// One line, which begins with `left behind`, `not undone` or `rewritten`.
    pub text: String,
    /// The leftover is a file that a rollback could not revert.
    pub is_unreverted: bool,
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
            Subject::Member(user, group) => membership(user, group),
            Subject::Other => String::new(),
        };
        let detail = format!("{name}: {why}");
        Leftover {
            subject,
            text: format!("left behind: {detail}"),
            detail,
            is_unreverted: false,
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
            is_new,
        }
    }

    /// The entry for something that a withdrawal has not taken back. It is about the first path of the remnant that exists, if any.
    fn not_undone(remnant: &Remnant) -> Leftover {
        let file = remnant
            .paths
            .iter()
            .find_map(|path| Some((path, path.symlink_metadata().ok()?)));
        let (subject, is_unreverted) = match file {
            Some((path, meta)) => (Subject::file(path), !meta.is_dir()),
            None => (remnant.subject.clone(), false),
        };
        Leftover {
            subject,
            text: format!("not undone: {remnant}"),
            detail: String::new(),
            is_unreverted,
            is_new: false,
        }
    }
}

/// Something that the withdrawal of a revision does not take back, such as an installed package. [`add_not_undone`] turns it into a
/// [`Leftover`], which runs keep reporting. Only its line of text is stored; `from_stored` derives the other fields again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Remnant {
    line: String,
    /// The paths that the line may be about; the first that exists counts. A stored line does not show where its path ends.
    #[serde(skip)]
    paths: Vec<PathBuf>,
    /// What the line is about if none of the paths exists.
    #[serde(skip)]
    subject: Subject,
}

impl Remnant {
    pub(crate) fn file(path: &Path, why: impl Display) -> Remnant {
        Remnant {
            paths: vec![path.into()],
            ..Remnant::other(format!("{}: {why}", path.display()))
        }
    }

    pub(crate) fn other(line: String) -> Remnant {
        Remnant {
            line,
            paths: Vec::new(),
            subject: Subject::Other,
        }
    }

    /// Decodes a stored line: `PATH: WHY`, `packages NAME`, `users NAME`, a [`membership`], a [`stopped_unit`], or anything else.
    pub(crate) fn from_stored(line: String) -> Remnant {
        // A path may itself contain `: `, so the text before each occurrence is a candidate.
        let paths = line
            .match_indices(": ")
            .map(|(end, _)| PathBuf::from(&line[..end]))
            .filter(|path| path.is_absolute())
            .collect();
        let subject = match line.split_once(' ') {
            Some(("packages", name)) if !name.contains(' ') => Subject::Package(name.into()),
            Some(("users", name)) if !name.contains(' ') => Subject::Account(name.into()),
            Some(("user", rest)) => rest.split_once(" in group ").map_or(Subject::Other, |(user, group)| {
                Subject::Member(user.into(), group.into())
            }),
            Some((unit, rest)) if rest.starts_with(STAYS_STOPPED) => Subject::Stopped(unit.into()),
            _ => Subject::Other,
        };
        Remnant { line, paths, subject }
    }
}

impl<'de> Deserialize<'de> for Remnant {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Remnant, D::Error> {
        String::deserialize(deserializer).map(Remnant::from_stored)
    }
}

impl Display for Remnant {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.line)
    }
}

/// The line of a withdrawal for a group that an existing account has got.
pub(crate) fn membership(user: impl Display, group: impl Display) -> String {
    format!("user {user} in group {group}")
}

/// The line of a withdrawal for a unit that has run before, but needs one that is stopped.
pub(crate) fn stopped_unit(unit: impl Display, needed: impl Display) -> String {
    format!("{unit} {STAYS_STOPPED}: it needs {needed}")
}

/// What rollbacks have not undone, the oldest first.
pub fn not_undone(state: &Path) -> Vec<Leftover> {
    Store::peek(&state.join(NOT_UNDONE)).ok().flatten().unwrap_or_default()
}

fn update(state: &Path, change: impl FnOnce(&mut Vec<Leftover>)) -> io::Result<()> {
    Store::open(state)?.update(NOT_UNDONE, change).map(drop)
}

/// Adds what a withdrawal has left.
pub fn add_not_undone(state: &Path, remains: &[Remnant]) -> io::Result<()> {
    if remains.is_empty() {
        return Ok(());
    }
    update(state, |all| {
        for new in remains.iter().map(Leftover::not_undone) {
            all.retain(|old| old.text != new.text);
            all.push(new);
        }
        // Unreverted files go to the end, so that the limit drops other entries first.
        all.sort_by_key(|leftover| leftover.is_unreverted);
        all.drain(..all.len().saturating_sub(MAX_NOT_UNDONE));
    })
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
                &stopped_unit("a.service", "b.service"),
                Subject::Stopped("a.service".into()),
            ),
            ("users ann", Subject::Account("ann".into())),
            (&membership("ann", "adm"), Subject::Member("ann".into(), "adm".into())),
        ] {
            let remnant: Remnant = serde_json::from_value(line.into()).unwrap();
            assert_eq!(Leftover::not_undone(&remnant).subject, subject, "{line}");
            assert_eq!(serde_json::to_value(remnant).unwrap(), line);
        }
    }
}
