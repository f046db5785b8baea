//! `--history`, and the options that name a push.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;

use bstr::BString;
use serde_json::json;

use super::output::diff_line;
use super::role;
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::hosts::{expand, fold};
use dsau_base::sys::Paths;
use dsau_base::text::iso_time;
use dsau_master::PushLock;
use dsau_master::history::{Outcome, Push, Rerun};

/// The list of pushes names at most this many changed paths for each push.
const MAX_PATHS: usize = 3;

#[derive(clap::Args)]
pub struct HistoryOptions {
    /// On a master: list the pushes, or those that changed a path or may have; or show what one push changed
    #[arg(long, value_name = "PUSH|PATH")]
    history: Option<Option<OsString>>,
    /// On a master: withdraw the last push, or all after this one, and restore the working tree
    #[arg(long, value_name = "PUSH", value_parser = clap::value_parser!(u64).range(1..))]
    pub rollback: Option<Option<u64>>,
}

impl HistoryOptions {
    /// Whether the call only reads the history.
    pub fn is_query(&self) -> bool {
        self.history.is_some()
    }
}

/// Turns `--rollback web1` into `web1 --rollback`. Otherwise the host would be taken for the optional number of a push.
pub fn separate_hosts(args: &[OsString]) -> Vec<OsString> {
    let is_host = |word: &OsString| {
        let word = word.as_encoded_bytes();
        !word.starts_with(b"-") && !word.iter().all(u8::is_ascii_digit)
    };
    let mut args = args.to_vec();
    if let Some(index) = args
        .windows(2)
        .position(|pair| pair[0] == "--rollback" && is_host(&pair[1]))
    {
        // This moves `--rollback` to the end of the arguments.
        args[index..].rotate_left(1);
    }
    args
}

fn cannot(what: &str) -> impl Fn(io::Error) -> Fail {
    move |error| Fail::new(Exit::Failed, what).because(error)
}

/// Answers `--history`, if it was given.
pub fn answer(options: &HistoryOptions, json: bool, show_private: bool, paths: &Paths) -> Option<Result<Exit, Fail>> {
    let subject = options.history.as_ref()?;
    Some(show(subject.as_deref(), json, show_private, paths))
}

/// Lists all pushes, shows the diff of one, or lists those that have changed a path, depending on `subject`.
fn show(subject: Option<&OsStr>, json: bool, show_private: bool, paths: &Paths) -> Result<Exit, Fail> {
    let master = role::master(paths)?;
    let log = master.push_log().map_err(cannot("cannot read the push history"))?;
    // Only the last entry can be that of the push which holds the lock.
    let last = log.pushes().unwrap_or_default().pop();
    let running = last
        .filter(|push| PushLock::is_held_for(&master, push))
        .map(|push| push.number);
    // `is_certain` is given only for a path, and tells whether the push has certainly changed it.
    let line = |push: &Push, is_certain: Option<bool>| {
        let is_running = running == Some(push.number);
        let text = if json {
            as_json(push, is_certain, is_running)
        } else {
            as_text(push, is_certain, is_running)
        };
        BString::from(text)
    };
    let number: Option<u64> = subject.and_then(|word| word.to_str()?.parse().ok());
    let lines: Vec<BString> = match (subject, number) {
        (None, _) => {
            let pushes = log.pushes().map_err(cannot("cannot read the push history"))?;
            pushes.iter().map(|push| line(push, None)).collect()
        }
        (_, Some(0)) => return Err(Fail::usage("pushes are counted from 1")),
        (_, Some(number)) => {
            let mut lines = log
                .diff(number, show_private)
                .map_err(cannot(&format!("cannot show push {number}")))?;
            let pushes = log.pushes().map_err(cannot("cannot read the push history"))?;
            let reruns = pushes
                .iter()
                .filter(|push| push.number == number)
                .flat_map(|push| &push.reruns);
            lines.extend(reruns.map(rerun_line));
            lines
        }
        (Some(path), None) => {
            let path = Path::new(path);
            let in_site = path.trim_prefix(paths.master());
            let changes = log.pushes_of(in_site).map_err(cannot("cannot read the push history"))?;
            if changes.is_empty() {
                return Err(unchanged(path, in_site.is_absolute()));
            }
            changes
                .iter()
                .map(|change| line(&change.push, Some(change.is_certain)))
                .collect()
        }
    };

    let mut out = Out::stdout();
    for line in lines {
        out.line(diff_line(&line)).map_err(cannot("cannot write"))?;
    }
    Ok(Exit::Done)
}

/// The error for a path that no push has changed. `is_on_hosts`: it is a path such as `/etc/motd`, and not one within the site.
fn unchanged(path: &Path, is_on_hosts: bool) -> Fail {
    let text = format!("no push in the history has changed {}", path.display());
    if !is_on_hosts {
        return Fail::new(Exit::Failed, text)
            .hint("name a path of the site, such as inputs/cf.main, or that of a file on the hosts");
    }
    Fail::new(Exit::Failed, format!("{text} by a golden file or a rule that names it"))
        .hint("a package, an account, a command or a module may have; 'cfshow --fleet HOST' lists what recent runs did")
}

fn as_json(push: &Push, is_certain: Option<bool>, is_running: bool) -> String {
    let changes: Vec<_> = push
        .changes
        .iter()
        .map(|(letter, path)| json!({"change": letter, "path": path}))
        .collect();
    let mut object = json!({
        "push": push.number, "at": iso_time(push.at), "user": push.user, "commit": push.commit,
        "restores": (push.restores > 0).then_some(push.restores), "changes": changes, "left_out": push.left_out,
        "outcome": push.outcome, "revision": (push.tree > 0).then_some(push.tree), "stopped": push.stopped, "partial": push.partial,
        "author": push.author, "from": push.from, "moves": push.moves,
    });
    if let Some(is_certain) = is_certain {
        object["certain"] = is_certain.into();
    }
    if is_running {
        object["running"] = true.into();
    }
    if !push.defines.is_empty() {
        object["defines"] = json!(push.defines);
    }
    if !push.reruns.is_empty() {
        let as_json = |rerun: &Rerun| {
            json!({
                "at": iso_time(rerun.at), "user": rerun.user, "hosts": rerun.hosts,
                "defines": rerun.defines, "outcome": rerun.outcome,
            })
        };
        object["reruns"] = push.reruns.iter().map(as_json).collect();
    }
    object.to_string()
}

fn local_time(seconds: i64) -> String {
    let at = jiff::Timestamp::from_second(seconds).unwrap_or_default();
    let at = at.to_zoned_datetime(jiff::tz::TimeZone::system());
    at.strftime("%Y-%m-%d %H:%M").to_string()
}

/// `# rerun 2026-12-21 18:30 by bob on web[1-2]; 2 hosts: 2 done`
fn rerun_line(rerun: &Rerun) -> BString {
    let mut line = format!("# rerun {} by {} on {}", local_time(rerun.at), rerun.user, rerun.hosts);
    if !rerun.defines.is_empty() {
        line += &format!(", with -D {}", rerun.defines.join(","));
    }
    match &rerun.outcome {
        Outcome::Unfinished => line += "; unfinished",
        outcome => line += &format!("; {outcome}").replace(" 1 hosts:", " 1 host:"),
    }
    line.into()
}

/// `12  2026-12-21 18:20  alice  M inputs/cf.main; 12 hosts: 12 done; revision 12 on web[1-12]`
fn as_text(push: &Push, is_certain: Option<bool>, is_running: bool) -> String {
    let at = local_time(push.at);
    let shown_changes: Vec<String> = push
        .changes
        .iter()
        .take(MAX_PATHS)
        .map(|(letter, path)| format!("{letter} {path}"))
        .collect();
    let more = push.changes.len() + push.left_out - shown_changes.len();
    // `tree` is the number of the revision, or 0.
    let mut what = if push.tree == 0 {
        "changes not recorded".to_string()
    } else if shown_changes.is_empty() {
        "no change".to_string()
    } else {
        shown_changes.join(", ")
    };
    if more > 0 {
        what += &format!(" and {more} more");
    }
    if !push.defines.is_empty() {
        what += &format!(", with -D {}", push.defines.join(","));
    }
    if is_certain == Some(false) {
        what = format!("may have changed it: {what}");
    }
    if push.restores > 0 {
        what = format!("rollback to {}: {what}", push.restores);
    }
    // In the history of a path, which is when `is_certain` is given, the author is shown too.
    if is_certain.is_some() && !push.author.is_empty() {
        what += &format!(" [{}, by {}]", push.commit, push.author);
    } else if !push.commit.is_empty() {
        what += &format!(" [{}]", push.commit);
    }

    // A "move" says that some hosts were assigned another revision. Group the hosts by their new revision.
    let mut hosts = BTreeMap::<u64, Vec<&str>>::new();
    for step in push.moves.iter().flatten() {
        hosts.entry(step.to).or_default().push(&step.hosts);
    }
    // The moves are recorded before any host is called, so after a stopped rollout they show only what was intended.
    let relation = if push.stopped { "meant for" } else { "on" };
    let hosts: String = hosts
        .iter()
        .map(|(to, hosts)| format!("; revision {to} {relation} {}", union(hosts)))
        .collect();
    let outcome = if is_running {
        " running".into()
    } else if push.outcome == Outcome::Unfinished {
        " interrupted".into()
    } else {
        format!(" {}", push.outcome).replace(" 1 hosts:", " 1 host:")
    };
    let rerun = match push.reruns.last() {
        Some(rerun) if is_certain.is_none() => format!("; last rerun {} by {}", local_time(rerun.at), rerun.user),
        _ => String::new(),
    };
    format!(
        "{:>4}  {at}  {}  {what};{outcome}{hosts}{rerun}",
        push.number, push.user
    )
}

/// Folds several host lists into one. A single list is folded already, and one that the history has cut off cannot be expanded.
fn union(lists: &[&str]) -> String {
    let joined = lists.join(",");
    if lists.len() == 1 || joined.contains('…') {
        return joined;
    }
    expand(&joined).map_or(joined, |hosts| fold(hosts.iter()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_rollout_is_not_said_to_be_on_its_hosts() {
        let mut push = Push {
            moves: Some(vec![Default::default()]),
            ..Push::default()
        };
        assert!(as_text(&push, None, false).contains("; revision 0 on"));
        push.stopped = true;
        assert!(as_text(&push, None, false).contains("; revision 0 meant for"));
    }

    #[test]
    fn hosts_of_a_revision_are_one_list() {
        assert_eq!(union(&["web[2-3]", "db1,web1"]), "db1,web[1-3]");
        assert_eq!(union(&["web1,we…", "db1"]), "web1,we…,db1");
    }
}
