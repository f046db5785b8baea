//! The commit of a working tree that is under git, for the history.

use std::path::Path;
use std::time::Duration;

use bstr::{BString, ByteSlice};

use dsau_base::sys::process::{self, Argv, Command};

/// The last commit of a tree that is under git, as `a1b2c3d Subject`; `a1b2c3d-dirty` with changes since.
pub fn git_commit(tree: &Path) -> Option<String> {
    let places = [tree.to_path_buf(), tree.join("inputs"), tree.join("master_files")];
    let place = places.iter().find(|place| place.join(".git").exists())?;
    let place = place.as_os_str().as_encoded_bytes();
    let commit = git(place, &["log", "-1", "--no-show-signature", "--format=%h %s"])?;
    // As `git describe --dirty` has it.
    let is_dirty = git(place, &["status", "--porcelain", "--", "."]).is_some();
    match commit.split_once(' ') {
        Some((hash, subject)) if is_dirty => Some(format!("{hash}-dirty {subject}")),
        _ => Some(commit),
    }
}

/// The first line of what git says; `None` also for nothing, and when it fails.
fn git(place: &[u8], query: &[&str]) -> Option<String> {
    let words = ["git", "-c", "core.fsmonitor=false", "-C"].map(BString::from);
    let query: Vec<BString> = query.iter().map(|word| BString::from(*word)).collect();
    let mut command = Command::new(Argv::Direct([&words[..], &[place.into()], &query].concat()));
    command.search_path = true;
    command.timeout = Some(Duration::from_secs(5));
    let mut first = None;
    let outcome = process::run(&command, &mut |line| {
        first.get_or_insert_with(|| line.to_str_lossy().chars().take(100).collect::<String>());
    });
    first.filter(|_| outcome.is_ok_and(|outcome| outcome.status == 0))
}
