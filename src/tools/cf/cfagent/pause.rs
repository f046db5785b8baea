//! `cfagent --pause` and `--resume`.
//!
//! While a host is paused, no run changes it. Each user has at most one pause without a label. One with a label belongs to the
//! work that the label names, so a colleague can take it over and end it. The host is paused until all have ended.
//! All pauses are stored in one *record*: a [`Pause`] that describes one of them, and holds the rest in its field `others`. A pause with
//! `is_over` has ended, and is kept only so that the next run learns of it.

use std::io;
use std::time::Duration;

use super::recorder::Recorder;
use dsau_agent::{Ending, RunOptions, trial};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::process::PUSHED;
use dsau_base::sys::{Paths, accounts, clock, wait};
use dsau_base::text::parse_duration;
use dsau_policy::facts::HostFacts;
use dsau_transfer::state::{AgentLock, Pause};

/// How long `--pause` waits for a run that has begun.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(clap::Args)]
#[group(conflicts_with_all = ["dry_run", "parse_only", "file", "json", "PendingOptions", "UndoOptions"])]
pub struct PauseOptions {
    /// Keep all runs from changing this host until --resume, and exit
    #[arg(long, value_name = "REASON", value_parser = Pause::valid_text)]
    pause: Option<String>,
    /// With --pause: end the pause after this time, such as 90min or 2h
    #[arg(long = "for", value_name = "DURATION", requires = "pause", value_parser = seconds)]
    duration: Option<i64>,
    /// With --pause or --resume: act on the pause with this label, whoever began it, and leave the others alone
    #[arg(long, value_name = "LABEL", value_parser = Pause::valid_text)]
    label: Option<String>,
    /// End your pauses, or all pauses if you have none, and exit
    #[arg(long, conflicts_with = "pause")]
    resume: bool,
}

/// A bare number is refused, because its unit would be a guess.
fn seconds(text: &str) -> Result<i64, &'static str> {
    let has_unit = text.ends_with(char::is_alphabetic);
    match parse_duration(text).map(|duration| duration.as_secs()) {
        Some(seconds) if has_unit && (1..=i64::from(i32::MAX)).contains(&seconds) => Ok(seconds),
        _ => Err("expected a number with a unit, such as 90min, 2h or 1d"),
    }
}

/// Handles these options; `None` if none of them is given.
pub fn answer(options: &PauseOptions) -> Option<Result<Exit, Fail>> {
    if options.pause.is_none() && !options.resume {
        return options
            .label
            .as_ref()
            .map(|_| Err(Fail::usage("--label needs --pause or --resume")));
    }

    let paths = Paths::from_env();
    // Other users have a state directory of their own, where a pause would protect nothing.
    if paths.work() != paths.at("/var/opt/dsau/cfengine") {
        return Some(Err(Fail::new(Exit::Failed, "only root can pause or resume this host")));
    }
    // `PUSHED` is set in an agent that cfrun has started.
    if std::env::var_os(PUSHED).is_some() {
        return Some(Err(Fail::new(Exit::Failed, "cfrun cannot pause or resume a host")));
    }

    Some(match &options.pause {
        Some(reason) => pause(&paths, reason, options),
        None => resume(&paths, options.label.as_deref()),
    })
}

fn say(text: impl std::fmt::Display) {
    stderr_line(&format!("cfagent: {text}"));
}

fn cannot_write(paths: &Paths, error: io::Error) -> Fail {
    Fail::new(Exit::Failed, format!("cannot update {}", paths.state().display())).because(error)
}

fn pause(paths: &Paths, reason: &str, options: &PauseOptions) -> Result<Exit, Fail> {
    let state = paths.state();
    let now = clock::seconds();
    let pause = Pause {
        reason: reason.into(),
        user: accounts::caller(),
        since: now,
        label: options.label.clone().unwrap_or_default(),
        until: options.duration.map(|seconds| now + seconds),
        ..Pause::default()
    };

    // The new pause replaces an earlier pause of the same work or user. If that was in effect, `earlier` keeps it for a message.
    let mut earlier = None;
    let replace = |pauses: &mut Vec<Pause>| {
        earlier = pauses
            .extract_if(.., |other| {
                other.label == pause.label && (!pause.label.is_empty() || other.user == pause.user)
            })
            .find(|replaced| !replaced.is_over);
        pauses.push(pause.clone());
    };
    if let Err(error) = Pause::update(&state, now, replace) {
        // An empty file pauses the host too, and may still fit on a full disk.
        Pause::write_empty(&state).map_err(|error| cannot_write(paths, error).hint("this host is not paused"))?;
        say(format_args!(
            "warning: cannot record the reason, so this pause lasts until --resume: {error}"
        ));
    }

    if let Some(earlier) = earlier {
        say(format_args!("replacing the earlier pause: it was {earlier}"));
    }
    dsau_base::log::notice(c"cfagent", &format!("this host is {pause}"));

    // The pause holds only for later runs, so wait for one that has already begun.
    let holder = || AgentLock::holder(&state).ok().flatten();
    if let Some(running) = holder() {
        say(format_args!(
            "waiting for the end of the current run (process {})",
            running.pid
        ));
        if !wait::until(RUN_TIMEOUT, Duration::from_millis(100), || holder().is_none()) {
            let what = format!(
                "later runs are paused, but process {} may still change this host",
                running.pid
            );
            return Err(Fail::new(Exit::Failed, what).hint("repeat the command to wait again, or kill that process"));
        }
    }

    // Show and report the whole record, which includes the pauses of other users.
    let pause = Pause::read(&state, now).unwrap_or(pause);
    say(format_args!("this host is {pause}"));
    if trial::is_pending(&state) {
        say("warning: a revision is on trial here, and is reverted unless the master confirms it");
    }
    report(paths, pause);
    Ok(Exit::Done)
}

fn resume(paths: &Paths, label: Option<&str>) -> Result<Exit, Fail> {
    let state = paths.state();
    let now = clock::seconds();
    let Some(record) = Pause::current(&state, now) else {
        say("this host is not paused");
        return Ok(Exit::Done);
    };

    let user = accounts::caller();
    // A user who has pauses ends only those. A user who has none ends all pauses, because their owners may be away.
    let has_own = record.all().iter().any(|pause| pause.user == user);
    let is_to_end = |pause: &Pause| match label {
        Some(label) => pause.label == label,
        None => !has_own || pause.user == user,
    };
    let (ended, kept): (Vec<_>, Vec<_>) = record.all().into_iter().partition(is_to_end);
    let Some(ended) = Pause::of_all(ended) else {
        say(format_args!("no pause has this label, and this host is still {record}"));
        return Ok(Exit::Done);
    };

    // When the last pause ends, it is replaced by a record with `is_over`. That makes the next run check every rule, including those
    // that it would skip because they were checked recently (their "locks").
    let over = Pause {
        is_over: true,
        others: Vec::new(),
        ..ended.clone()
    };
    let end = |pauses: &mut Vec<Pause>| {
        pauses.retain(|pause| !is_to_end(pause));
        if pauses.iter().all(|pause| pause.is_over) {
            *pauses = vec![over.clone()];
        }
    };
    let written = match Pause::update(&state, now, end) {
        // The record cannot be written. If no other pause has to stay in effect, removing the file resumes the host too, although
        // the next run then skips the rules that were checked recently.
        Err(_) if kept.iter().all(|pause| pause.is_over) => Pause::remove_if(&state, now, |_| true).map(|()| None),
        written => written,
    };
    let record = written
        .map_err(|error| cannot_write(paths, error).hint("this host is still paused"))?
        .unwrap_or(over);

    if record.is_over {
        dsau_base::log::notice(c"cfagent", &format!("{user} has resumed this host, which was {ended}"));
        say(format_args!("resumed this host, which was {ended}"));
        stderr_line("  hint: the next run applies the policy; 'cfagent -n --diff' shows what it will change");
    } else {
        dsau_base::log::notice(
            c"cfagent",
            &format!("the pause of {user} has ended; this host is still {record}"),
        );
        say(format_args!("your pause has ended, but this host is still {record}"));
        if label.is_none() {
            stderr_line("  hint: a second --resume would end the pauses of the others too");
        }
    }
    report(paths, record);
    Ok(Exit::Done)
}

/// Reports the record of pauses to the master at once, without waiting for the next run.
fn report(paths: &Paths, pause: Pause) {
    let host = HostFacts::identified(paths);
    let options = RunOptions::default();
    let ending = Ending {
        pause: Some(pause),
        leftovers: dsau_agent::read_leftovers(&paths.state()),
        ..Ending::default()
    };
    let mut servers = super::servers(paths, &host, &options, None);
    if !Recorder::new(paths, &host).finish(&options, &ending, &mut servers) {
        say("warning: no master has answered; it learns of this from the next run or push");
    }
}
