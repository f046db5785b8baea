//! The state files of the agent: where each is, how durably it is written, and what its damage means.
//!
//! **A damaged file is never silently taken for an empty one.** A reader either gets the error, from [`Store::peek`], or gets the default
//! value, and the damage is then noted here. The program reports it before it ends; see [`take_damage`].
//!
//! The table leaves out caches, which are rebuilt, and marker files, whose content is never read. The undo logs and journals are not
//! state files: one that cannot be read makes its revert incomplete.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use super::durability::Durability;

/// How [`Store::update`] writes a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Written {
    Synced,
    Unsynced,
    /// Synced, unless the caller of [`Store::update_as`] knows that nothing depends on the change.
    Varies,
}

/// What becomes of a damaged file at the end of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damaged {
    SetAside,
    /// It stays until its owner replaces it, because a missing file would mean that all is well.
    Kept,
}

struct StateFile {
    /// Below the state directory. Here and in `name`, a `*` stands for any name.
    dir: &'static str,
    name: &'static str,
    written: Written,
    damaged: Damaged,
    consequence: &'static str,
}

/// Defines a constant with the name of each file, and the table.
macro_rules! state_files {
    ($($constant:tt: $dir:literal, $name:literal, $written:ident, $damaged:ident, $consequence:literal;)*) => {
        $(pub const $constant: &str = $name;)*
        const TABLE: &[StateFile] = &[$(StateFile {
            dir: $dir,
            name: $name,
            written: Written::$written,
            damaged: Damaged::$damaged,
            consequence: $consequence,
        }),*];
    };
}

state_files! {
    // Going back
    STACK: "revisions", "stack", Synced, Kept, "the earlier revisions can no longer be reverted exactly";
    GENERATION: "revisions/*", "record", Varies, Kept,
        "the revision is reverted without its commands and services, and counts as incomplete";
    NOT_UNDONE: "", "not-undone", Synced, SetAside, "what earlier rollbacks have not undone is no longer listed";
    POLICY_JOURNAL: "", "inputs.pending", Synced, SetAside,
        "an interrupted update of the policy is not completed; the next fetch replaces the policy";
    LAST_GOOD_UPDATE: "", "last_good.update", Synced, SetAside, "there is no fallback until update.conf has been valid again";
    LAST_GOOD_MAIN: "", "last_good.main", Synced, SetAside, "there is no fallback until the policy has been valid again";
    LAST_GOOD_SERVER: "", "last_good.server", Synced, SetAside, "cfservd has no fallback until cfservd.conf has been valid again";
    CURRENT_POLICY: "", "generation", Synced, SetAside, "the version of the policy is unknown until the next run";

    // What copies have installed
    LEDGER: "classdirs", "ledger", Synced, SetAside, "files that were copied earlier are not removed when they no longer apply";
    PROGRESS: "classdirs", "progress", Varies, SetAside, "what was left behind is no longer listed, and roles count as new";
    _: "classdirs", "*", Synced, SetAside, "a class directory that the master no longer has is not noticed";
    REWRITES: "", "rewrites", Synced, SetAside, "files that a command or a service rewrites are repaired once";
    MEMBERS: "", "members", Synced, SetAside, "initial and tidied members of downloads are installed again if they are missing";
    DOWNLOADS: "", "downloads", Synced, SetAside, "the files of downloads are reported one by one, once";
    RELEASES: "", "releases", Synced, Kept,
        "until 'cfagent --dismiss' has replaced it, no release is built or switched, because a migration could run again";
    ROLES: "", "role-records", Synced, SetAside, "what roles have left behind is no longer listed";
    SECRET_FILES: "", "secret-files", Synced, SetAside, "a file with a secret is hidden in diffs only after a copy has checked it";
    SECRET_LINES: "", "secret-lines", Unsynced, SetAside, "edits of a file with a secret are not counted";

    // Services and commands
    SERVICE: "services/*", "record", Synced, Kept, "the service is reloaded, and a rejected change is tried again";
    CHECKS: "services/*", "checks", Synced, SetAside, "after a revert, the service only has to run";
    PROVISIONS: "services/*", "provisions", Synced, SetAside, "cluster nodes cannot tell a template from a stale file until the next run";
    _: "services/*", "*", Synced, SetAside, "the rule of a method for the service is unknown until that method runs";
    ACCEPTED_SERVICES: "", "accepted-services", Synced, SetAside, "services that share files may load them once more";
    DRAINS: "", "drains", Synced, Kept, "drained services are not undrained";
    OWED_COMMANDS: "", "owed-commands", Synced, SetAside, "triggered commands that have failed are forgotten";
    METHODS: "", "methods", Synced, SetAside, "methods are called again";

    // Accounts
    KEY_FILES: "", "watched-key-files", Synced, SetAside, "the revert of a service knows key files only by their rules and their content";
    REVOCATIONS: "", "watched-revocations", Synced, SetAside,
        "the revert of a service knows lists of revoked keys only from the present sshd_config";
    SSHD_SETTINGS: "", "sshd-settings", Synced, SetAside, "the settings of the running sshd may be unknown until it is reloaded";
    LOCKED_ACCOUNTS: "", "locked-accounts", Synced, Kept, "no account is locked or unlocked";
    ACCOUNT_CLAIMS: "", "account-claims", Synced, SetAside, "conflicts between the account rules of methods are found one run later";

    // Runs
    PAUSE: "", "paused", Synced, Kept, "the host counts as paused until 'cfagent --resume'";
    PROMISES: "", "promises", Varies, SetAside, "all promises are checked again";
    CLASSES: "", "classes", Synced, SetAside, "persistent classes are no longer defined";
    DIGESTS: "", "digests", Synced, SetAside, "monitored files count as new";
    SETUID: "", "setuid", Synced, SetAside, "set-uid programs are reported again";
    RUNS: "", "runs", Unsynced, SetAside, "the results of earlier runs are lost";
    HISTORY: "", "history", Unsynced, SetAside, "the statistics of earlier runs are lost";
    HOSTS: "", "hosts", Varies, SetAside, "when other hosts were last seen is unknown";
    AUDIT: "", "audit", Synced, SetAside, "the earlier entries of the audit log are lost";
}

/// The first row that describes the file at this path, if that is below a directory named `state`.
fn row_of(path: &Path) -> Option<&'static StateFile> {
    TABLE.iter().find(|file| {
        let pattern = Path::new("state").join(file.dir).join(file.name);
        let mut names = path.iter().rev();
        pattern
            .iter()
            .rev()
            .all(|wanted| names.next().is_some_and(|name| wanted == "*" || wanted == name))
    })
}

/// Files that the table lacks, such as the records of a master, are synced.
pub(super) fn durability_of(path: &Path) -> Durability {
    match row_of(path) {
        Some(StateFile {
            written: Written::Unsynced,
            ..
        }) => Durability::Unsynced,
        _ => Durability::Synced,
    }
}

/// A state file that has a wrong checksum or format, or cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedFile {
    pub file: PathBuf,
    /// Its new name, if it was renamed.
    pub set_aside: Option<PathBuf>,
    /// What is wrong with it, such as "its checksum is wrong".
    pub why: String,
}

impl DamagedFile {
    /// What is lost with it, if the table says so.
    pub fn consequence(&self) -> Option<&'static str> {
        Some(row_of(&self.file)?.consequence)
    }

    /// Whether a run renames the file once it has reported it.
    pub fn is_due_to_be_set_aside(&self) -> bool {
        self.set_aside.is_none() && row_of(&self.file).is_some_and(|file| file.damaged == Damaged::SetAside)
    }
}

impl fmt::Display for DamagedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is damaged ({})", self.file.display(), self.why)?;
        if let Some(place) = &self.set_aside {
            write!(f, "; renamed it to {} and started a new one", place.display())?;
        }
        self.consequence()
            .map_or(Ok(()), |consequence| write!(f, "; {consequence}"))
    }
}

/// The damage that this process has found and not reported yet. A file is read in many places, most of which cannot print.
static FOUND: Mutex<BTreeMap<PathBuf, DamagedFile>> = Mutex::new(BTreeMap::new());

pub(super) fn note_damage(damage: DamagedFile) {
    FOUND
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .insert(damage.file.clone(), damage);
}

/// The damaged files that were read since the last call. The caller must report them.
pub fn take_damage() -> impl Iterator<Item = DamagedFile> {
    std::mem::take(&mut *FOUND.lock().unwrap_or_else(PoisonError::into_inner)).into_values()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_describes_its_own_file() {
        for file in TABLE {
            let path = Path::new("/var/state")
                .join(file.dir)
                .join(file.name)
                .to_str()
                .unwrap()
                .replace('*', "x");
            assert_eq!(
                row_of(Path::new(&path)).map(|found| found.consequence),
                Some(file.consequence),
                "{path}"
            );
        }
        assert!(row_of(Path::new("/var/records/history")).is_none());
    }
}
