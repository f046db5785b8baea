//! `copy:` copies files and trees from this machine or from a server. It reads one list of the source (the manifest), fetches the
//! missing content in one stream, and installs each file whole or not at all. cfagent.conf(5) describes the attributes.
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
//! A copy from a revision records its paths in the ledger of the host (`crate::records::ledger`). Comparing the ledger with what the
//! copies provide shows which files no longer apply, and `actions/removal` removes them. The copy itself finds the files that its rule
//! has lost; `actions/former` finds those of groups and rules that are gone. A file that must stay is a leftover, which each report names.
//!
//! | file | owns |
//! |---|---|
//! | `options` | the attributes of a rule: [`CopyOptions`], and when a file counts as changed |
//! | `tree` | the steps of one copy, from its manifest to its purge |
//! | `listing`, `followed_links`, `top`, `notes` | its first steps: the manifest; links to follow; the destination; telling the run |
//! | `class_dirs`, `layers` | `classdirs=true`: a directory for each class; what their copies share |
//! | `downloads` | which members of downloads give way to other classes |
//! | `members` | the members that are left to `releases:`, installed once, or left out |
//! | `release_files` | putting members and golden files into a built release |
//! | `values` | the values and roles that come with the policy |
//! | `role_files` | the files that a role would install, and those that a refused one holds back |
//! | `context` | what the steps of a copy share |
//! | `source` | the objects of a copy, and templates |
//! | `destination` | its open directories, the links that stand for directories, and which class gave a path |
//! | `permissions` | owners and modes on this host |
//! | `compare` | which files must be fetched; makes directories, links and special files |
//! | `held` | objects that a service has rejected |
//! | `type_change` | replacing an object by one of another type |
//! | `install` | fetching and validating files |
//! | `host_edits` | the edits that a file with a secret loses |
//! | `preview` | diffs and digests of what changes |
//! | `rewritten` | files that a command or a service has changed after their copy |
//! | `purge` | removing what the source does not have |
//! | `ledger` | what a copy provides, and what it no longer does |

mod class_dirs;
mod compare;
mod context;
mod destination;
mod downloads;
mod followed_links;
mod held;
mod host_edits;
mod install;
mod layers;
mod ledger;
mod listing;
mod members;
mod notes;
mod options;
mod permissions;
mod preview;
mod purge;
pub(super) mod release_files;
mod rewritten;
pub(super) mod role_files;
mod source;
mod top;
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
use options::{CopyKind, CopyOptions};
use source::templates::Rendered;

/// The delays before a server that ended an open connection is tried again. Another node of its cluster answers at once, cfservd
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

/// The pairs of source and destination of a rule. If both are lists, they iterate in step. A destination that begins with `home`
/// stands for a path in each home directory.
fn expand(query: &Query<'_>, rule: &Rule) -> Vec<(BString, BString)> {
    let dest = rule.destination().unwrap_or_default();
    let mut pairs = Vec::new();
    for (source, dest) in query.iterate_tied(rule.promiser.as_bstr(), dest) {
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
    let Some(destination) = job.rule.attrs.get("destination") else {
        // Such a rule only removes the files of elements that have left a list.
        let action = run.query.value(job, "action");
        if !action.is_some_and(|word| word.eq_ignore_ascii_case(b"warn")) {
            elements::remove_dropped(run, job);
        }
        return;
    };

    if !run.is_absolute(job) {
        return;
    }

    let options = match CopyOptions::of(run, job) {
        Ok(options) => options,
        Err(bad) => return reject(run, job, &bad),
    };
    if !job.other.starts_with(b"/") {
        let why = BadAttr(format!("Image {} needs an absolute pathname", job.other));
        return reject(run, job, &why);
    }
    if options.purge
        && let Some(name) = run.query.empty_name(destination.value.as_bstr(), job.other.as_bstr())
    {
        let why = BadAttr(format!("{name} is empty: refusing to purge {}", job.other));
        return reject(run, job, &why);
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

/// Fails a rule that has an invalid attribute.
fn reject(run: &mut Run<'_>, job: &Job, why: &BadAttr) {
    run.effects.bad_attr(job, why);
    run.record(job, Outcome::Failed);
}

/// A server to which there is no connection.
struct Refusal<'a> {
    server: &'a BStr,
    error: SourceError,
    /// The server has failed earlier in this run, which was reported then.
    is_known: bool,
}

/// The names in `server=one|two|three`.
fn alternatives(servers: &BStr) -> Vec<&BStr> {
    let mut names: Vec<&BStr> = servers
        .split(|byte| *byte == b'|')
        .map(|name| name.trim().as_bstr())
        .filter(|name| !name.is_empty())
        .collect();
    // Without a name, the source is this machine.
    if names.is_empty() {
        names.push("localhost".into());
    }
    names
}

/// `server=one|two|three`: copies from the first one that answers.
fn from_first(run: &mut Run<'_>, job: &Job, options: &CopyOptions, servers: &BStr) {
    let names = alternatives(servers);
    let mut refusals = Vec::new();
    for (index, server) in names.iter().enumerate() {
        let is_known = run.query.dead_servers.contains_key(*server);
        let Err(error) = from_server(run, job, options, server) else {
            return;
        };

        if let Some(next) = names.get(index + 1) {
            let text = format!("{server}: {error}; trying {next}");
            if is_known {
                run.effects.report.verbose(text)
            } else {
                run.effects.report.inform(text)
            }
        }

        if let SourceError::Unreachable(why) | SourceError::Authentication(why) = &error {
            run.query.dead_servers.insert((*server).to_owned(), why.clone());
        }
        refusals.push(Refusal {
            server,
            error,
            is_known,
        });
    }

    if let Some(last) = refusals.pop() {
        for Refusal { server, error, .. } in refusals.iter().filter(|refusal| !refusal.is_known) {
            run.effects.report.error(format_args!("{server}: {error}"));
        }
        report_refusal(run, job, &last);
    }
}

/// Copies one file of this machine, for `copy=` of `links:`.
pub fn one_file(run: &mut Run<'_>, job: &Job, from: &Path, to: &Path) {
    let options = match CopyOptions::of_link_rule(&run.query, job) {
        Ok(options) => options,
        Err(bad) => return reject(run, job, &bad),
    };
    let stealth = false;
    let mut local = local_source(run, stealth);
    copy_from(run, job, &options, &mut local, from, to);
}

fn local_source(run: &mut Run<'_>, stealth: bool) -> PlannedSource {
    PlannedSource {
        local: Local::new(stealth).with_digests(run.effects.state.digests()),
        planned: run.effects.files.clone(),
    }
}

/// How a rule connects to its servers.
fn open_options(run: &Run<'_>, job: &Job) -> OpenOptions {
    OpenOptions {
        trust: run.query.flag(job, "trustkey", false),
        encrypt: run.query.flag(job, "encrypt", false),
        ipv4_only: run.query.flag(job, "forceipv4", false),
        ..run.open_options()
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
        stealth: options.stealth,
        is_master: run.query.phase == Phase::Update && !run.effects.dry && to.starts_with(run.query.paths.inputs()),
        ..open_options(run, job)
    };
    run.with_source(server, &open, |run, source| {
        copy_from(run, job, options, source, from, to);
    })
}

/// Whether anything may be copied from a revision. A run that applies the revision also begins its generation here: the record of
/// its changes, by which they can be reverted.
fn may_copy(run: &mut Run<'_>, job: &Job, revision: &Revision) -> bool {
    let options = run.query.options;
    let effects = &mut run.effects;
    let number = revision.number;
    // No earlier copy of this run has met a revision, not even in the update phase.
    let is_first_in_main = effects.state.trial.revision().is_none() && run.query.phase == Phase::Main;
    let trial = &mut effects.state.trial;
    let state = run.query.paths.state();
    // A host never goes back to an older revision by itself. The first copy that meets such a revision reports it, below. `is_ahead`
    // holds from then on, so that later copies stop without a message.
    if trial.is_ahead() {
        return false;
    }

    if options.applies_revision()
        && let Some(current) = trial.ahead_of(&state, revision, options)
    {
        let text = format!("The master serves revision {number}, which is older than revision {current} of this host");
        effects
            .report
            .say(Level::Silent, text + "; nothing is copied until a push");
        return false;
    }

    // A run that does not apply the revision only notes it.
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

    // Begin the record of changes.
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
        let copied = match options.kind {
            CopyKind::ClassDirs => role_files::leave_out_refused(run, job, options, source)
                .and_then(|()| class_dirs::copy(run, job, options, source, (from, to))),
            CopyKind::Template => {
                let mut rendered = Rendered::of_rule(source, run.query.context(), job);
                tree::copy(run, job, options, &mut rendered, (from, to))
            }
            CopyKind::Plain | CopyKind::Values | CopyKind::Roles => tree::copy(run, job, options, source, (from, to)),
        };

        // A copy leaves a file alone that a command has rewritten. If this pass triggers that command again, the command must find the
        // original file, which another pass restores.
        let after = run.effects.activity;
        let has_succeeded = copied.is_ok() && after.failures == before.failures;
        let has_repaired = after != before;
        if has_succeeded && rewritten::release(run, job, has_repaired) {
            continue;
        }

        let copied = copied.and_then(|()| values::fetch(run, job, source, from, to));
        let Err(error) = copied else { return };
        // Only a server that has ended an open connection is tried again, once for each delay of `RETRIES`.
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

/// Fails the rule because the last of its servers cannot be used.
fn report_refusal(run: &mut Run<'_>, job: &Job, refusal: &Refusal<'_>) {
    let Refusal { server, error, .. } = refusal;
    match error {
        SourceError::Unreachable(why) | SourceError::Authentication(why) if refusal.is_known => {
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
