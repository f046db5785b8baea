//! `--history` and `--rollback`: the pushes of this master, and restoring an earlier one.

use std::io;
use std::path::Path;
use std::time::Duration;

use bstr::{BString, ByteSlice};
use serde_json::json;

use crate::tools::cf::{policy_check, role};
use dsau_base::diag::{Exit, Fail, Out, harmless, stderr_line};
use dsau_base::sys::Paths;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_master::Master;
use dsau_master::pushes::{Change, Push, PushLog, Retention};

/// Paths of one push in the list.
const MAX_PATHS: usize = 3;
/// Removed files that a push names.
const MAX_REMOVED: usize = 10;

#[derive(clap::Args)]
pub struct HistoryOptions {
    /// On a master: list the pushes, or show what this one changed
    #[arg(long, value_name = "PUSH", value_parser = clap::value_parser!(u64).range(1..))]
    history: Option<Option<u64>>,
    /// On a master: restore the files as they were before the last push, or at this one, and push them
    #[arg(long, value_name = "PUSH", value_parser = clap::value_parser!(u64).range(1..))]
    rollback: Option<Option<u64>>,
}

fn cannot(what: &str) -> impl Fn(io::Error) -> Fail {
    move |error| Fail::new(Exit::Failed, what).because(error)
}

fn open(paths: &Paths) -> Result<PushLog, Fail> {
    role::master(paths)?
        .push_log()
        .map_err(cannot("cannot read the history of pushes"))
}

/// Answers `--history`, if it was given.
pub fn answer(options: &HistoryOptions, json: bool, paths: &Paths) -> Option<Result<Exit, Fail>> {
    options.history.map(|number| show(number, json, paths))
}

fn show(number: Option<u64>, json: bool, paths: &Paths) -> Result<Exit, Fail> {
    let log = open(paths)?;
    let lines: Vec<BString> = match number {
        Some(number) => log
            .diff(number, false)
            .map_err(cannot(&format!("cannot show push {number}")))?,
        None => {
            let pushes = log.pushes().map_err(cannot("cannot read the history of pushes"))?;
            let line = |push: &Push| if json { as_json(push) } else { as_text(push) };
            pushes.iter().map(line).map(BString::from).collect()
        }
    };
    let mut out = Out::stdout();
    for line in lines {
        out.line(harmless(&line)).map_err(cannot("cannot write"))?;
    }
    Ok(Exit::Done)
}

fn as_json(push: &Push) -> String {
    let at = jiff::Timestamp::from_second(push.at).unwrap_or_default();
    let changes: Vec<_> = push
        .changes
        .iter()
        .map(|(letter, path)| json!({"change": letter, "path": path}))
        .collect();
    json!({
        "push": push.number, "at": at.to_string(), "user": push.user, "commit": push.commit,
        "restores": (push.restores > 0).then_some(push.restores), "changes": changes, "left_out": push.left_out,
        "outcome": push.outcome,
    })
    .to_string()
}

/// `12  2026-12-21 18:20  alice  M inputs/cf.main  12 hosts: 12 done`
fn as_text(push: &Push) -> String {
    let at = jiff::Timestamp::from_second(push.at).unwrap_or_default();
    let at = at.to_zoned(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d %H:%M");
    let named: Vec<String> = push
        .changes
        .iter()
        .take(MAX_PATHS)
        .map(|(letter, path)| format!("{letter} {path}"))
        .collect();
    let more = push.changes.len() + push.left_out - named.len();
    let mut what = if named.is_empty() {
        "no change".to_string()
    } else {
        named.join(", ")
    };
    if more > 0 {
        what += &format!(" and {more} more");
    }
    if push.restores > 0 {
        what = format!("rollback to {}: {what}", push.restores);
    }
    if !push.commit.is_empty() {
        what += &format!(" [{}]", push.commit);
    }
    let outcome = if push.outcome.is_empty() {
        "interrupted"
    } else {
        &push.outcome
    };
    format!("{:>4}  {at}  {}  {what}; {outcome}", push.number, push.user)
}

/// Restores the tree for `--rollback`; gives the number of the push that it is taken from.
pub fn roll_back(options: &HistoryOptions, paths: &Paths) -> Result<u64, Fail> {
    let Some(number) = options.rollback else {
        return Ok(0);
    };
    let log = open(paths)?;
    let target = match number {
        Some(number) => number,
        None => log
            .before_last()
            .map_err(cannot("cannot read the history of pushes"))?
            .ok_or_else(|| {
                Fail::new(Exit::Failed, "there is no earlier push to go back to").hint("cfrun --history lists them")
            })?,
    };
    let failed = format!("cannot restore the files of push {target}");
    // Saves edits that were not pushed, which would be lost otherwise.
    if log
        .unpushed()
        .map_err(cannot(&failed))?
        .is_some_and(|changes| !changes.is_empty())
    {
        let push = Push {
            user: user(),
            outcome: "edited and not pushed".into(),
            ..Push::default()
        };
        let number = log
            .freeze(Retention::History)
            .and_then(|tree| log.record(Push { at: now(), ..push }, &tree))
            .map_err(cannot(&failed))?;
        stderr_line(&format!(
            "cfrun: what was edited since the last push is kept as {number}"
        ));
    }
    let changed = log.restore(target).map_err(cannot(&failed))?;
    stderr_line(&format!(
        "cfrun: restored the files of push {target}, {} changed",
        changed.len()
    ));
    for path in changed.iter().take(20) {
        stderr_line(&format!("  {}", harmless(path).as_bstr()));
    }
    if under_git(&paths.master()).is_some() {
        stderr_line("  hint: the tree is under git: commit what was restored");
    }
    Ok(target)
}

/// Whether an option of the agent makes a dry run.
pub fn is_dry_run(option: &BString) -> bool {
    let long = [&b"--dry-run"[..], b"--recon", b"--just-print"];
    let short = option.strip_prefix(b"-").filter(|rest| !rest.starts_with(b"-"));
    // The value of an option such as `-D` is not a cluster of options.
    let cluster = short.map(|rest| &rest[..rest.find_byteset("DjNoQZf").unwrap_or(rest.len())]);
    long.contains(&option.as_slice()) || cluster.is_some_and(|cluster| cluster.contains(&b'n'))
}

/// Records a push of a master; `None` elsewhere, and where that is not possible.
pub fn begin(paths: &Paths, restores: u64) -> Option<u64> {
    if !policy_check::is_master(paths) {
        return None;
    }
    let push = Push {
        user: user(),
        commit: under_git(&paths.master()).unwrap_or_default(),
        restores,
        ..Push::default()
    };
    let log = Master::find(paths).ok()?.push_log();
    let recorded = log.and_then(|log| {
        let unpushed = log.unpushed()?.unwrap_or_default();
        Ok((
            log.record(Push { at: now(), ..push }, &log.freeze(Retention::History)?)?,
            unpushed,
        ))
    });
    match recorded {
        Ok((number, unpushed)) => {
            tell_of_removed(&unpushed, &paths.master());
            Some(number)
        }
        Err(error) => {
            // A user who may not write there can push all the same.
            if error.kind() != io::ErrorKind::PermissionDenied {
                stderr_line(&format!("cfrun: this push will not be in the history: {error}"));
            }
            None
        }
    }
}

/// Lists removed files that clients keep: a copy removes them only with `purge=true`. A file that all hosts have is
/// replaced, and not listed.
fn tell_of_removed(changes: &[(BString, Change)], tree: &Path) {
    let removed = changes.iter().filter(|(_, change)| *change == Change::Removed);
    let golden: Vec<&BString> = removed
        .map(|(path, _)| path)
        .filter(|path| path.starts_with(b"master_files/") && !is_for_all(path, tree))
        .collect();
    if golden.is_empty() {
        return;
    }
    stderr_line("cfrun: removed here, but clients keep what they have, unless the rule says purge=true:");
    for path in golden.iter().take(MAX_REMOVED) {
        stderr_line(&format!("  {}", harmless(path).as_bstr()));
    }
    if golden.len() > MAX_REMOVED {
        stderr_line(&format!("  and {} more", golden.len() - MAX_REMOVED));
    }
    stderr_line("  hint: 'cexec -w @cfrun rm FILE' removes a file on all of them");
}

/// Whether all hosts have the file of `master_files/CLASS/FILE`.
fn is_for_all(path: &BString, tree: &Path) -> bool {
    let file = path.splitn(3, |byte| *byte == b'/').nth(2);
    let file = file.and_then(|file| file.to_path().ok());
    file.is_some_and(|file| tree.join("master_files/all").join(file).symlink_metadata().is_ok())
}

pub fn end(paths: &Paths, number: Option<u64>, outcome: &str) {
    if let Some(number) = number
        && let Ok(master) = Master::find(paths)
        && let Err(error) = master.push_log().and_then(|log| log.conclude(number, outcome, false))
    {
        ::log::info!("the history does not have the outcome: {error}");
    }
}

fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}

/// The person, also behind sudo(8) and su(1).
fn user() -> String {
    let name = |uid: u32| {
        nix::unistd::User::from_uid(uid.into())
            .ok()
            .flatten()
            .map(|user| user.name)
    };
    let login = std::fs::read_to_string("/proc/self/loginuid").ok();
    let login = login
        .and_then(|uid| uid.trim().parse().ok())
        .filter(|uid| *uid != u32::MAX);
    let own = nix::unistd::getuid().as_raw();
    let sudo = std::env::var("SUDO_UID").ok().and_then(|uid| uid.parse().ok());
    let person = sudo.or(login).unwrap_or(own);
    name(person).unwrap_or_else(|| person.to_string())
}

/// The last commit of a tree that is under git, as `a1b2c3d Subject`; `a1b2c3d-dirty` with changes since.
fn under_git(tree: &Path) -> Option<String> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dry_runs_are_recognized() {
        for (option, dry) in [
            ("-n", true),
            ("-vn", true),
            ("--dry-run", true),
            ("-Dnis", false),
            ("--inform", false),
            ("x", false),
        ] {
            assert_eq!(is_dry_run(&option.into()), dry, "{option}");
        }
    }
}
