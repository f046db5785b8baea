//! `copy:`: files and trees from this machine or a server. One manifest, one stream of the content that is missing, each
//! file whole or not at all. The attributes are those of `copy` in cfagent.conf(5).
//!
//! A copy from a server has these steps. All rules of a run share one connection to each server (`crate::sources::servers`).
//!
//! 1. The client requests the manifest of the tree, which lists paths, owners, modes, times and, if content is compared, digests. An
//!    unchanged tree costs one short reply, because the client keeps the manifest of the last run. While it waits, the client reads the
//!    metadata of its own files.
//! 2. `permissions` gives each entry its owner on this host. `compare` then makes directories, links and special files, repairs
//!    permissions, and compares each file by time or digest.
//! 3. `install` requests all missing files at once and receives them as one stream. Of a large file, it fetches only the chunks that it
//!    cannot find in older files. If the server ends the connection, the copy begins again.
//! 4. Each file is written under a temporary name, verified against its digest, and given its owner, mode and attributes. `InstallBatch`
//!    syncs many such files together and renames them over the old ones.
//! 5. With `purge=true`, `purge` removes what the manifest does not list.
//!
//! With `classdirs=true`, all class directories are listed before any is copied. A tie between two classes is therefore known before a file
//! is changed.
//!
//! A copy from a revision records its paths in the ledger of the host (`crate::records::ledger`). Comparing the ledger with what the copies provide
//! now shows which files no longer apply. `actions/removal` gets from the copy the files that its rule has lost, and from
//! `actions/former` those of groups and rules that are gone. What stays is a leftover, which every report names.
//!
//! | file | owns |
//! |---|---|
//! | `options` | the attributes of a rule: [`CopyOptions`], and when a file counts as changed |
//! | `tree` | one copy from its manifest to its purge |
//! | `class_dirs` | `classdirs=true`: a directory for each class |
//! | `downloads` | which members of downloads give way to other classes |
//! | `values` | the values and roles that come with the policy |
//! | `context` | what the steps of a copy share |
//! | `source` | the objects of a copy, and templates |
//! | `destination` | its open directories, the links that stand for directories, and which class gave a path |
//! | `permissions` | owners and modes on this host |
//! | `compare` | from the manifest to the files that are wanted; makes everything that has no content |
//! | `held` | objects that a service has rejected |
//! | `type_change` | replacing an object by one of another type |
//! | `install` | fetching and validating files |
//! | `preview` | diffs and digests of what changes |
//! | `rewritten` | files that a command or a service has changed after their copy |
//! | `purge` | removing what the source does not have |
//! | `ledger` | what a copy provides, and what it no longer does |

mod class_dirs;
mod compare;
mod context;
mod destination;
mod downloads;
mod held;
mod install;
mod ledger;
mod options;
mod permissions;
mod preview;
mod purge;
mod rewritten;
mod source;
mod tree;
mod type_change;
mod values;

use std::path::Path;
use std::time::Duration;

use bstr::{BStr, BString, ByteSlice};

use crate::revisions::trial::Entered;
use crate::run::{PlannedSource, StopReason};
use crate::{Action, BadAttr, BytesPath, Job, Level, OpenOptions, Outcome, Query, Run, Work};
use dsau_policy::{Phase, Rule, Section};
use dsau_transfer::fsx::{Local, Revision, Source, SourceError};
use ledger::{elements, provider};
use options::CopyOptions;
use source::templates::Rendered;

/// Waits before a server that ended an open connection is tried again. Another node of its cluster answers at once, cfservd
/// after a restart within seconds.
const RETRIES: [Duration; 3] = [Duration::ZERO, Duration::from_secs(1), Duration::from_secs(3)];

pub static ACTION: Action = Action {
    name: "copy",
    section: Section::Copy,
    operator: "copy",
    expand,
    work: Work::Each(run),
    is_reversible: true,
    ..Action::DEFAULT
};

/// Source and destination iterate in step where both are lists.
fn expand(query: &Query<'_>, rule: &Rule) -> Vec<(BString, BString)> {
    let dest = rule
        .attrs
        .get("destination")
        .map(|attr| attr.value.clone())
        .unwrap_or_default();
    let mut pairs = Vec::new();
    for (source, dest) in query.iterate_tied(rule.promiser.as_bstr(), dest.as_bstr()) {
        match dest.strip_prefix(b"home") {
            Some(rest) if rest.is_empty() || rest.starts_with(b"/") => {
                for home in query.homes() {
                    let mut path = BString::from(home.as_os_str().as_encoded_bytes());
                    path.extend_from_slice(rest);
                    pairs.push((source.clone(), path));
                }
            }
            _ => pairs.push((source, dest)),
        }
    }
    pairs
}

fn run(run: &mut Run<'_>, job: &Job) {
    let provider = provider::name_of(job, run.query.flag(job, "classdirs", false));
    run.effects.ledger.observed.borrow_mut().note_job(job.id, provider);
    if job.rule.attrs.get("destination").is_none() {
        if !run
            .query
            .value(job, "action")
            .is_some_and(|word| word.eq_ignore_ascii_case(b"warn"))
        {
            elements::remove_dropped(run, job);
        }
        return;
    }

    if !run.is_absolute(job) {
        return;
    }

    let options = match CopyOptions::of(run, job) {
        Ok(options) => options,
        Err(bad) => {
            run.effects.bad_attr(job, &bad);
            return run.record(job, Outcome::Failed);
        }
    };
    if !job.other.starts_with(b"/") {
        let why = BadAttr(format!("Image {} needs an absolute pathname", job.other));
        run.effects.bad_attr(job, &why);
        return run.record(job, Outcome::Failed);
    }

    let written = job.rule.attrs.get("destination").map(|attr| attr.value.as_bstr());
    if options.purge
        && let Some(name) = run.query.empty_name(written.unwrap_or_default(), job.other.as_bstr())
    {
        let why = BadAttr(format!("{name} is empty: refusing to purge {}", job.other));
        run.effects.bad_attr(job, &why);
        return run.record(job, Outcome::Failed);
    }

    let servers = match job.rule.attrs.get("server") {
        Some(attr) => run.query.iterate(attr.value.as_bstr()),
        None => vec!["localhost".into()],
    };
    for server in servers {
        run.set("this", server.clone());
        from_first(run, job, &options, server.as_bstr());
    }
}

/// `server=one|two|three`: copies from the first one that answers.
fn from_first(run: &mut Run<'_>, job: &Job, options: &CopyOptions, servers: &BStr) {
    let names: Vec<&BStr> = servers
        .split(|byte| *byte == b'|')
        .map(|name| name.trim().as_bstr())
        .filter(|name| !name.is_empty())
        .collect();
    // Without a name, the source is this machine.
    let names = if names.is_empty() {
        vec!["localhost".into()]
    } else {
        names
    };

    let mut failed = Vec::new();
    for (at, server) in names.iter().enumerate() {
        let told = run.query.dead_servers.contains_key(*server);
        let Err(error) = from_server(run, job, options, server) else {
            return;
        };

        if let Some(next) = names.get(at + 1) {
            let text = format!("{server}: {error}; trying {next}");
            if told {
                run.effects.report.verbose(text)
            } else {
                run.effects.report.inform(text)
            }
        }

        if let SourceError::Unreachable(why) | SourceError::Authentication(why) = &error {
            run.query.dead_servers.insert((*server).to_owned(), why.clone());
        }
        failed.push((server, error, told));
    }

    if let Some((server, error, told)) = failed.pop() {
        for (server, error, _) in failed.iter().filter(|(_, _, told)| !told) {
            run.effects.report.error(format_args!("{server}: {error}"));
        }
        report_refused(run, job, server, &error, told);
    }
}

/// Copies one file of this machine, for `copy=` of `links:`.
pub fn one_file(run: &mut Run<'_>, job: &Job, from: &Path, to: &Path) {
    let options = match CopyOptions::of_link_rule(&run.query, job) {
        Ok(options) => options,
        Err(bad) => {
            run.effects.bad_attr(job, &bad);
            return run.record(job, Outcome::Failed);
        }
    };
    let mut local = local_source(run, false);
    copy_from(run, job, &options, &mut local, from, to);
}

fn local_source(run: &mut Run<'_>, stealth: bool) -> PlannedSource {
    PlannedSource {
        local: Local::new(stealth).with_digests(run.effects.state.digests()),
        planned: run.effects.files.clone(),
    }
}

/// Copies from one server. An error means that there is no connection; later failures are reported here.
fn from_server(run: &mut Run<'_>, job: &Job, options: &CopyOptions, server: &BStr) -> Result<(), SourceError> {
    let from = job.path();
    let to = job.other.as_path();
    if run.query.options.copies_locally(server) {
        let mut local = local_source(run, options.stealth);
        copy_from(run, job, options, &mut local, from, to);
        return Ok(());
    }
    if let Some(why) = run.query.dead_servers.get(server) {
        return Err(SourceError::Unreachable(why.clone()));
    }

    let open = OpenOptions {
        trust: run.query.flag(job, "trustkey", false),
        encrypt: run.query.flag(job, "encrypt", false),
        ipv4_only: run.query.flag(job, "forceipv4", false),
        stealth: options.stealth,
        is_master: run.query.phase == Phase::Update && !run.effects.dry && to.starts_with(run.query.paths.inputs()),
        ..run.open_options()
    };
    run.with_source(server, &open, |run, source| {
        copy_from(run, job, options, source, from, to);
    })
}

/// Begins the generation of a revision, before anything is copied from it.
fn may_copy(run: &mut Run<'_>, job: &Job, revision: &Revision) -> bool {
    let options = run.query.options;
    let effects = &mut run.effects;
    let number = revision.number;
    let is_first_in_main = effects.state.trial.revision().is_none() && run.query.phase == Phase::Main;
    let trial = &mut effects.state.trial;
    let state = run.query.paths.state();
    if trial.is_ahead() {
        return false;
    }

    if let Some(own) = options
        .applies_revision()
        .then(|| trial.ahead_of(&state, revision, options))
        .flatten()
    {
        let text = format!("The master serves revision {number}, which is older than revision {own} of this host");
        effects
            .report
            .say(Level::Silent, text + "; nothing is copied until a push");
        return false;
    }

    if effects.dry || !options.applies_revision() {
        effects.state.trial.see(revision);
        if is_first_in_main && options.dry_run && options.withdraw.is_empty() {
            run.follow_withdrawal();
        }
        return true;
    }
    if effects.stop == Some(StopReason::Withdrawal) {
        return false;
    }

    let undo = effects.state.undo();
    match effects.state.trial.enter(run.query.paths, revision, &undo, options) {
        Ok(Entered::Apply) => {
            if is_first_in_main {
                run.follow_withdrawal();
            }
            return true;
        }
        Ok(Entered::ApplyUnrecorded(error)) => {
            effects.report.error(format_args!(
                "Cannot record the changes of revision {number}, so it cannot be reverted exactly: {error}"
            ));
            return true;
        }

        Ok(Entered::WithdrawFirst) => effects.stop = Some(StopReason::Withdrawal),
        Err(error) => {
            effects
                .report
                .error(format_args!("Cannot copy from revision {number}: {error}"));
            run.copy_failed(job);
        }
    }
    false
}

/// Copies, and begins again when the server ends an open connection.
fn copy_from(run: &mut Run<'_>, job: &Job, options: &CopyOptions, source: &mut dyn Source, from: &Path, to: &Path) {
    if source.revision().is_some_and(|revision| !may_copy(run, job, revision)) {
        return;
    }
    rewritten::note_provider(run, job, options);
    if source.revision().is_none() {
        run.effects.state.services.note_reader(from, job.id);
    }

    let mut delays = RETRIES.iter();
    let mut disconnected = false;
    loop {
        let before = run.effects.activity;
        let copied = if options.class_dirs {
            class_dirs::copy(run, job, options, source, (from, to))
        } else if options.is_template {
            let mut rendered = Rendered::of_rule(source, run.query.context(), job);
            tree::copy(run, job, options, &mut rendered, (from, to))
        } else {
            tree::copy(run, job, options, source, (from, to))
        };

        let now = run.effects.activity;
        if copied.is_ok() && now.failures == before.failures && rewritten::release(run, job, now != before) {
            continue;
        }

        let copied = copied.and_then(|()| values::fetch(run, job, source, from, to));
        let Err(error) = copied else { return };
        disconnected |= source.was_disconnected();
        match (&error, delays.next()) {
            (SourceError::Unreachable(why), Some(delay)) if disconnected => {
                run.effects.report.inform(format_args!("{why}; trying again"));
                std::thread::sleep(*delay);
            }
            _ => return tree::report_failure(run, job, source.name(), from, &error),
        }
    }
}

/// Reports that a server cannot be used. `told`: this was already reported in this run.
fn report_refused(run: &mut Run<'_>, job: &Job, server: &BStr, error: &SourceError, told: bool) {
    match error {
        SourceError::Unreachable(why) | SourceError::Authentication(why) if told => {
            let text = format!("{server} was skipped because it failed earlier: {why}");
            run.effects.report.verbose(text);
            return run.copy_failed(job);
        }
        SourceError::Unreachable(why) => run.effects.report.error(format_args!("{server}: {why}")),
        SourceError::Authentication(why) => {
            run.effects.report.error(format_args!("{server}: {why}"));
            run.effects
                .report
                .error(format_args!("Authentication dialogue with {server} failed"));
        }
        other => run.effects.report.error(format_args!("{server}: {other}")),
    }

    run.effects
        .report
        .error(format_args!("Unable to establish connection with {server} (failover)"));
    run.copy_failed(job);
}
