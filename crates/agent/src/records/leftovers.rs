//! What dsau cannot take away from this host: things that no longer apply, and changes that a rollback could not revert. Each run
//! reports them until they are gone or dismissed.

use std::fmt::Display;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::{ByteSlice, ByteVec};
use serde::{Deserialize, Serialize};

use dsau_transfer::state::{Store, key_of};

/// In the state directory. Unlike the ledger, a further rollback does not restore it.
const NOT_UNDONE: &str = "not-undone";
const MAX_NOT_UNDONE: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// With its escaped path.
    File(String),
    Service(String),
    Package(String),
    Account(String),
    /// An account, and a group that it was added to.
    Member(String, String),
    /// Such as a command. Nothing shows when it is gone.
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leftover {
    pub subject: Subject,
    /// One line, which begins with `left behind` or `not undone`.
    pub text: String,
    /// It is a file that a rollback could not revert.
    pub is_unreverted: bool,
    /// This run has found it.
    #[serde(skip)]
    pub is_new: bool,
}

impl Leftover {
    pub fn behind(subject: Subject, why: &str) -> Leftover {
        let name = match &subject {
            Subject::File(key) => key.clone(),
            Subject::Service(name) => format!("service {name}"),
            Subject::Package(name) => format!("package {name}"),
            Subject::Account(name) => format!("account {name}"),
            Subject::Member(user, group) => membership(user, group),
            Subject::Other => String::new(),
        };
        let text = format!("left behind: {name}: {why}");
        Leftover {
            subject,
            text,
            is_unreverted: false,
            is_new: false,
        }
    }

    /// For a line of a withdrawal: `PATH: WHY`, `packages NAME`, or anything else.
    fn not_undone(line: &str) -> Leftover {
        let mut paths = line.match_indices(": ").map(|(end, _)| Path::new(&line[..end]));
        let file = paths.find_map(|path| Some((path, path.symlink_metadata().ok().filter(|_| path.is_absolute())?)));
        let subject = match (&file, line.split_once(' ')) {
            (Some((path, _)), _) => Subject::file(path),
            (None, Some(("packages", name))) if !name.contains(' ') => Subject::Package(name.into()),
            (None, Some(("users", name))) if !name.contains(' ') => Subject::Account(name.into()),
            (None, Some(("user", rest))) => rest.split_once(" in group ").map_or(Subject::Other, |(user, group)| {
                Subject::Member(user.into(), group.into())
            }),
            _ => Subject::Other,
        };
        let is_unreverted = file.is_some_and(|(_, meta)| !meta.is_dir());
        Leftover {
            subject,
            text: format!("not undone: {line}"),
            is_unreverted,
            is_new: false,
        }
    }
}

/// The line of a withdrawal for a group that an existing account has got.
pub(crate) fn membership(user: impl Display, group: impl Display) -> String {
    format!("user {user} in group {group}")
}

/// The oldest first.
pub fn not_undone(state: &Path) -> Vec<Leftover> {
    Store::peek(&state.join(NOT_UNDONE)).ok().flatten().unwrap_or_default()
}

fn update(state: &Path, change: impl FnOnce(&mut Vec<Leftover>)) -> io::Result<()> {
    Store::open(state)?.update(NOT_UNDONE, change).map(drop)
}

/// Adds the lines of a withdrawal.
pub fn add_not_undone(state: &Path, lines: &[String]) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }
    update(state, |all| {
        for new in lines.iter().map(|line| Leftover::not_undone(line)) {
            all.retain(|old| old.text != new.text);
            all.push(new);
        }
        // A file counts for more than a command.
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
