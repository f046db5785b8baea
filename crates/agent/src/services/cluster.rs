//! The units of cluster packages. The agent keeps the package from reacting while it tries a change, and a standby asks the node that
//! runs the package what has become of a change there.
//!
//! The *owner* is the node that runs a package, and each other node is a *standby*. A *permit* is the file whose existence lets a unit
//! of the package run on a node.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::managers::history::{History, monotonic_now};
use super::managers::manager::Manager;
use super::managers::unit_files::package_services;
use super::state::rejection::{key_of_path, state_of};
use super::state::watch::{Watch, Watches};
use crate::changes::undo::Scope;
use crate::quiet_command::{self, Failed};
use dsau_base::sys::lock::{self, LockGuard};
use dsau_base::sys::{PROVISIONAL, Paths, child, replace};
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::{AgentLock, Store};

pub use super::decisions::outcome::Verdict;

/// The actions of cmserviced(8).
pub const AWAIT_HEALTH: &str = "await-health";
pub const ASK_OWNER: &str = "ask-owner";
pub const ANSWER_STANDBY: &str = "answer-standby";
/// The name of a file beside the histories of the services, and the suffix of others. No key of a service contains `#`.
const LAST_RUN: &str = "#last-run";
const WAITING: &str = "#waiting";
/// The runs of one push begin at most this far apart.
const SAME_PUSH: Duration = Duration::from_secs(15);
const ASK_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit for [`await_health`]. It is only a last resort, because each check has a time limit of its own.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3600);
const PROGRAM: &str = "sbin/cmserviced";
const MAX_ANSWER: usize = 64 << 10;

/// Whether this host has the unit of a package that does not run on it.
pub fn is_standby(paths: &Paths) -> bool {
    package_services(paths).any(|(_, permit)| !permit.exists())
}

/// Locks the permits of a service that runs on this node. While the locks are held, its packages do not react if it is down.
/// Returns `None` if the service is not up, has no permits here, or a lock is not available.
pub fn claim(manager: &mut dyn Manager, paths: &Paths) -> Option<Vec<LockGuard>> {
    let has_packages = package_services(paths).next().is_some();
    if !has_packages || !manager.status().is_ok_and(|status| status.is_up) {
        return None;
    }

    let take = |path: &PathBuf| {
        let permit = File::open(path).ok()?;
        // The package itself locks the permit for a moment at times, so this waits briefly.
        let is_locked = lock::exclusive_within(&permit, Duration::from_secs(2)).ok()?;
        is_locked.then_some(LockGuard(permit))
    };
    let locks: Vec<LockGuard> = manager.held_permits().iter().map(take).collect::<Option<_>>()?;
    (!locks.is_empty()).then_some(locks)
}

/// Waits until the health checks of the service's packages pass. Otherwise a change that only they notice would end them on every node.
pub fn await_health(paths: &Paths, manager: &dyn Manager) -> Result<(), Failed> {
    let program = paths.opt().join(PROGRAM);
    let permits = manager.held_permits();
    for package in BTreeSet::from_iter(permits.iter().map(|permit| package_of(permit))) {
        let words = [program.as_os_str(), AWAIT_HEALTH.as_ref(), "--".as_ref(), package];
        quiet_command::program(&words.map(OsStrExt::as_bytes), HEALTH_TIMEOUT)?;
    }
    Ok(())
}

/// What a standby asks about its changed files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Question {
    /// The key of the service.
    service: String,
    /// Each changed path, and what it has become.
    files: BTreeMap<PathBuf, String>,
    /// The lock keys of the promises that have changed them.
    causes: BTreeSet<String>,
    /// With staging: the number and the ID of its revision.
    revision: Option<(u64, String)>,
    /// The time since the beginning of the first run that made these changes.
    waited: Duration,
}

/// The last complete run of a node with the current policy, since its boot.
#[derive(Debug, Default, Serialize, Deserialize)]
struct LastRun {
    revision: Option<(u64, String)>,
    /// On the monotonic clock.
    began: Duration,
    ended: Duration,
    /// The lock keys of the promises that were skipped or failed.
    unchecked: BTreeSet<String>,
}

/// On a standby: the changes that the owner has not tried yet, and since when they wait.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Waiting {
    files: BTreeMap<PathBuf, String>,
    causes: BTreeSet<String>,
    /// On the monotonic clock.
    since: Duration,
}

fn store<T: Default + Serialize + for<'a> Deserialize<'a>>(paths: &Paths, name: &str, value: T) -> io::Result<()> {
    Store::open(&History::dir(paths))?.update(name, |old: &mut T| *old = value)
}

fn identity(revision: &Revision) -> (u64, String) {
    (revision.number, revision.id.clone())
}

/// Records a complete run, if this node has units of packages. An error is ignored: without the record, standbys accept only files that
/// equal those of this node.
pub fn note_run(paths: &Paths, revision: Option<&Revision>, watches: &Watches) {
    if package_services(paths).next().is_some() {
        let ended = monotonic_now();
        let last = LastRun {
            revision: revision.map(identity),
            began: watches.by_key.values().map(|watch| watch.since).min().unwrap_or(ended),
            ended,
            unchecked: watches.unchecked.iter().cloned().collect(),
        };
        let _ = store(paths, LAST_RUN, last);
    }
}

/// The number of the revision of the last complete run since the boot.
pub(super) fn last_revision(paths: &Paths) -> Option<u64> {
    let last = Store::load::<Option<LastRun>>(&History::dir(paths).join(LAST_RUN))?;
    Some(last.revision?.0)
}

/// Asks the node that runs the package of `permit` what has become of these changes there.
pub fn consult(
    paths: &Paths,
    service: &str,
    permit: &Path,
    changed: &BTreeSet<PathBuf>,
    revision: Option<&Revision>,
    watch: &Watch,
) -> Verdict {
    let files: BTreeMap<_, _> = changed
        .iter()
        .map(|path| (path.to_string_lossy().as_ref().into(), state_of(path)))
        .collect();
    let name = format!("{service}{WAITING}");
    let record = History::dir(paths).join(&name);
    let earlier = Store::load::<Option<Waiting>>(&record);
    // If the same changes have waited in an earlier run, the wait goes on from then.
    let (since, causes) = match earlier {
        Some(earlier) if earlier.files == files => (earlier.since, earlier.causes),
        _ => (watch.since, watch.journal.causes()),
    };
    let question = Question {
        service: service.into(),
        files,
        causes,
        revision: revision.map(identity),
        waited: monotonic_now().saturating_sub(since),
    };
    let verdict = ask(paths, permit, &question)
        .unwrap_or_else(|error| Verdict::Untried(format!("cannot ask the node that runs its package: {error}")));

    let Question { files, causes, .. } = question;
    // Without the record, the wait begins again with the next run.
    let _ = match verdict {
        Verdict::Untried(_) => store(paths, &name, Waiting { files, causes, since }),
        _ => fs::remove_file(record),
    };
    verdict
}

/// A permit is `PACKAGE/units/UNIT`.
pub(super) fn package_of(permit: &Path) -> &OsStr {
    permit.iter().nth_back(2).unwrap_or_default()
}

/// Marks the change of a service as provisional, so that the readiness check of this node warns until [`unmark`]. If the mark cannot be
/// written, only the master knows of the change.
pub fn mark(watch: &Watch, permit: &Path) {
    let mark = watch.journal.dir().join(PROVISIONAL);
    if !mark.exists() {
        let _ = replace(&mark, package_of(permit).as_bytes(), 0o600);
    }
}

pub fn unmark(watch: &Watch) {
    let _ = fs::remove_file(watch.journal.dir().join(PROVISIONAL));
}

fn ask(paths: &Paths, permit: &Path, question: &Question) -> io::Result<Verdict> {
    let package = package_of(permit);
    let mut command = Command::new(paths.opt().join(PROGRAM));
    let asking = child::piped(command.args([ASK_OWNER, "--"]).arg(package)).spawn()?;
    let output = child::communicate(asking, &serde_json::to_vec(question)?, ASK_TIMEOUT, MAX_ANSWER)?;
    serde_json::from_slice(&output.stdout).map_err(|_| {
        let error = String::from_utf8_lossy(&output.stderr);
        io::Error::other(error.lines().next().unwrap_or("it did not answer").to_string())
    })
}

/// What the owner knows about the changes of a standby.
#[derive(Debug, Default)]
struct Evidence {
    /// Its agent is running, or was interrupted in the middle of a change.
    is_busy: bool,
    /// It has made a complete run with the policy of the standby, or a later one.
    has_run: bool,
    has_same_files: bool,
    /// Why it has rejected some of these paths, and whether they were equal to those of the standby.
    rejection: Option<(String, bool)>,
}

impl Evidence {
    /// The first case that fits decides. `node` is the name of the owner.
    fn verdict(self, node: &str) -> Verdict {
        match self.rejection {
            _ if self.is_busy => {
                Verdict::Untried(format!("the agent of {node}, which runs its package, has not finished"))
            }
            _ if self.has_same_files => Verdict::Accepted,
            // Files such as templates differ between the nodes. Then only a run with the same policy says anything about the change.
            Some((cause, is_same)) if is_same || self.has_run => Verdict::Rejected(format!(
                "{node}, which runs its package, has rejected the change: {cause}"
            )),
            _ if self.has_run => Verdict::Accepted,
            _ => Verdict::Untried(format!("{node}, which runs its package, has not tried the change yet")),
        }
    }
}

impl LastRun {
    /// Whether this run had the policy of the standby or a later one, and has checked all the promises that made the changes.
    fn covers(&self, question: &Question, now: Duration) -> bool {
        let has_checked_all = self.unchecked.is_disjoint(&question.causes);
        let has_had_policy = match (&self.revision, &question.revision) {
            (Some((number, id)), Some((wanted, wanted_id))) => id == wanted_id || number > wanted,
            // Without revisions, only the time can tell: this run must belong to the push that changed the standby, or be later.
            _ => {
                let changed_at = now.saturating_sub(question.waited);
                self.ended >= changed_at && self.began + SAME_PUSH >= changed_at
            }
        };
        has_checked_all && has_had_policy
    }
}

/// Answers a standby on `node`, which runs the package.
pub fn answer_standby(paths: &Paths, node: &str, question: &Question) -> Verdict {
    let state = paths.state();
    let key = &question.service;
    if !state.exists() || super::key_of_name(key) != Some(key) {
        return Verdict::Accepted;
    }

    // The lock is read before the files, and the journal after them. If an agent starts in between and changes a file, its journal shows
    // that, because it is written first.
    let is_running = AgentLock::holder(&state).is_ok_and(|holder| holder.is_some());
    let has_same_files = question.files.iter().all(|(path, theirs)| state_of(path) == *theirs);
    let watch = Watch::open(&state, key, Scope::Below(Vec::new()));
    let last = Store::load::<Option<LastRun>>(&History::dir(paths).join(LAST_RUN));
    let rejection = watch.record.rejection.as_ref().and_then(|rejection| {
        // For each path that both nodes have changed: whether the rejected version is that of the standby.
        let compare = |(path, theirs): (&PathBuf, &String)| Some(rejection.files.get(&key_of_path(path))? == theirs);
        let equal: Vec<_> = question.files.iter().filter_map(compare).collect();
        (!equal.is_empty()).then(|| (rejection.failure.cause(), !equal.contains(&false)))
    });
    let evidence = Evidence {
        is_busy: !watch.journal.is_empty() || (is_running && !has_same_files),
        has_run: last.is_some_and(|last| last.covers(question, monotonic_now())),
        has_same_files,
        rejection,
    };
    evidence.verdict(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_accepts_only_what_it_has_tried() {
        // It is busy, has run, has the same files, and has rejected equal or other ones.
        for (is_busy, has_run, has_same_files, rejected, expected) in [
            (true, true, true, None, "Untried"),
            (false, false, true, Some(false), "Accepted"),
            (false, true, false, None, "Accepted"),
            (false, false, false, None, "Untried"),
            (false, false, false, Some(true), "Rejected"),
            (false, true, false, Some(false), "Rejected"),
            (false, false, false, Some(false), "Untried"),
        ] {
            let rejection = rejected.map(|is_same| ("restart failed".into(), is_same));
            let evidence = Evidence {
                is_busy,
                has_run,
                has_same_files,
                rejection,
            };
            let case = format!("{evidence:?}");
            assert!(format!("{:?}", evidence.verdict("n1")).starts_with(expected), "{case}");
        }
    }

    #[test]
    fn run_counts_by_its_revision_or_else_by_its_time() {
        let covers = |own: Option<(u64, &str)>, waited: u64| {
            let last = LastRun {
                revision: own.map(|(number, id)| (number, id.into())),
                began: Duration::from_secs(45),
                ended: Duration::from_secs(50),
                unchecked: ["failed".into()].into(),
            };
            let question = Question {
                revision: own.map(|_| (5, "e".into())),
                waited: Duration::from_secs(waited),
                ..Question::default()
            };
            last.covers(&question, Duration::from_secs(60))
        };
        assert!(covers(Some((4, "e")), 0) && covers(Some((6, "f")), 0) && !covers(Some((4, "d")), 99));
        assert!(covers(None, 11) && !covers(None, 9));

        let last = LastRun {
            unchecked: ["copy".into()].into(),
            ..LastRun::default()
        };
        let question = |cause: &str| Question {
            causes: [cause.into()].into(),
            ..Question::default()
        };
        assert!(last.covers(&question("edit"), Duration::ZERO) && !last.covers(&question("copy"), Duration::ZERO));
    }
}
