//! The commit of a working tree that is under git, for the history.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::{BString, ByteSlice};
use nix::unistd::{User, geteuid};

use dsau_base::sys::process::{self, Argv, Command};

/// The directory of the tree that is a repository.
pub fn git_repository(tree: &Path) -> Option<PathBuf> {
    let places = [tree.to_path_buf(), tree.join("inputs"), tree.join("master_files")];
    places.into_iter().find(|place| place.join(".git").exists())
}

/// The last commit of a tree, as `a1b2c3d Subject`; `a1b2c3d-dirty` with changes since. `None` without a repository or a commit.
pub fn git_commit(tree: &Path) -> io::Result<Option<String>> {
    let Some(place) = git_repository(tree) else {
        return Ok(None);
    };
    let log = [
        "log",
        "-1",
        "--no-show-signature",
        "--format=%h %s",
        "--ignore-missing",
        "HEAD",
        "--",
    ];
    let Some(commit) = git(&place, &log)? else {
        return Ok(None);
    };
    let is_dirty = git(&place, &["status", "--porcelain", "--", "."])?.is_some();
    Ok(Some(match commit.split_once(' ') {
        Some((hash, subject)) if is_dirty => format!("{hash}-dirty {subject}"),
        _ => commit,
    }))
}

/// The first line of git's output. Git runs as the owner of the repository, whose configuration can name programs, and does not refresh
/// the index.
fn git(place: &Path, query: &[&str]) -> io::Result<Option<String>> {
    let words = ["git", "--no-optional-locks", "-c", "core.fsmonitor=false", "-C"].map(BString::from);
    let path = BString::from(place.as_os_str().as_encoded_bytes());
    // A hook has GIT_DIR and the like, which would select its repository instead.
    let names = std::env::vars_os().map(|(name, _)| BString::from(name.into_encoded_bytes()));
    let unset = names
        .filter(|name| name.starts_with(b"GIT_"))
        .flat_map(|name| ["-u".into(), name]);
    let words = std::iter::once("env".into())
        .chain(unset)
        .chain(words)
        .chain([path])
        .chain(query.iter().map(|word| BString::from(*word)));
    let mut command = Command::new(Argv::Direct(words.collect()));
    command.search_path = true;
    command.timeout = Some(Duration::from_secs(10));
    let owner = place.join(".git").metadata()?;
    if geteuid().is_root() && owner.uid() != 0 {
        (command.uid, command.gid) = (Some(owner.uid()), Some(owner.gid()));
        let home = User::from_uid(owner.uid().into())?.map_or("/".into(), |user| user.dir);
        command.env = vec![
            ("XDG_CONFIG_HOME".into(), home.join(".config").into()),
            ("HOME".into(), home.into()),
        ];
    }
    let mut first = None;
    let outcome = process::run(&command, &mut |line| {
        if !line.starts_with(b"warning: ") {
            first.get_or_insert_with(|| line.to_str_lossy().chars().take(100).collect::<String>());
        }
    })?;
    match outcome.status {
        0 => Ok(first),
        status => Err(io::Error::other(
            first.unwrap_or(format!("git exited with status {status}")),
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn repository_of_another_user_is_read_and_not_changed() {
        testkit::needs!("root", "git");
        let top = tempfile::tempdir().unwrap();
        fs::set_permissions(top.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let sh = |line: &str| {
            let status = std::process::Command::new("sh")
                .args(["-ec", line])
                .current_dir(&top)
                .status();
            assert!(status.unwrap().success());
        };
        sh("git init -q; echo a >motd; git add motd");
        assert_eq!(git_commit(top.path()).unwrap(), None);
        sh(
            "git -c user.name=a -c user.email=a@example.com commit -qm First; touch -d yesterday motd; chown -R 65534:65534 .",
        );
        let index = || fs::read(top.path().join(".git/index")).unwrap();
        let before = index();
        let commit = git_commit(top.path()).unwrap().unwrap();
        assert!(commit.ends_with(" First") && !commit.contains("dirty"), "{commit}");
        assert_eq!(index(), before);
        sh("echo junk >.git/HEAD");
        assert!(git_commit(top.path()).is_err());
    }
}
