//! `classdirs=true`: the directories of the source are named after classes. The content of `all`, and of the classes that are
//! defined here, is copied to the same path below the destination. If several directories have a file for one path, the most
//! specific one wins.

use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice, ByteVec};

use super::host_links::HostLinks;
use super::ledger::{self, Ledger};
use super::options::CopyOptions;
use super::taken_paths::TakenPaths;
use super::templates::Rendered;
use super::tree::{self, Layers};
use crate::{BytesPath, Job, Query, Run};
use dsau_policy::canonify;
use dsau_policy::data::Rank;
use dsau_transfer::fsx::{Kind, Select, Source, SourceError};
use dsau_transfer::state::{Store, key_of};

/// Copies the directories for this machine, the most specific one first. What cannot be read fails the rule, and is
/// not taken from a less specific directory instead. An error is returned if the server does not answer.
pub(super) fn copy(
    run: &mut Run<'_>,
    job: &Job,
    options: &CopyOptions,
    source: &mut dyn Source,
    (from, to): (&Path, &Path),
) -> Result<(), SourceError> {
    let select = Select {
        recurse: 1,
        ..Select::default()
    };
    let entries = match source.manifest(from, &select) {
        Ok(entries) => entries,
        // The administrator has not created the directory yet.
        Err(SourceError::Missing) => {
            run.effects
                .report
                .verbose(format_args!("{} does not exist yet", from.display()));
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    if source.unread().iter().any(|(path, _)| path.is_empty()) {
        tree::report_unread(run, job, source.unread(), from);
        return Ok(());
    }
    let listed = entries
        .into_iter()
        .filter(|entry| entry.kind == Kind::Dir && !entry.path.is_empty());
    let unread = source.unread().iter().map(|(path, _)| path.clone());
    let mut names: BTreeSet<BString> = listed.map(|entry| entry.path).chain(unread).collect();
    names.retain(|name| rank(&run.query, name.as_bstr()).is_some());
    add_withheld(run, job, source, from, &mut names)?;
    let mut dirs: Vec<(Rank, BString)> = names
        .into_iter()
        .filter_map(|name| Some((rank(&run.query, name.as_bstr())?, name)))
        .collect();
    run.query.precedence().sort(&mut dirs, |(rank, name)| (*rank, name));
    for (_, name) in &dirs {
        let part = bstr::join("\0", [&job.object, &job.other, name]);
        run.effects.state.trial.note_part(&part);
    }
    let ledger = Ledger::open(run, job, options, source);
    let mut layers = Layers {
        links: HostLinks::new(to, run.effects.files.clone(), Rc::clone(&ledger.copied)),
        taken: TakenPaths::default(),
        ledger,
        has_errors: false,
    };
    let has_turn = |rel: &[u8]| options.has_turn(to, rel);
    let mut rendered = Rendered::new(source, run.query.context());
    rendered.is_needed = &has_turn;
    for (position, (_, name)) in dirs.iter().enumerate().rev() {
        let from = from.join(name.as_path());
        match tree::copy(run, job, options, &mut rendered, (&from, to), Some(&mut layers)) {
            Ok(()) => {}
            Err(error @ SourceError::Unreachable(_)) => return Err(error),
            Err(error) => {
                layers.has_errors = true;
                layers.taken.block(b"");
                tree::report_failure(run, job, rendered.name(), &from, &error);
            }
        }
        if layers.taken.is_all_blocked() && position > 0 {
            let skipped = bstr::join(", ", dirs[..position].iter().rev().map(|(_, name)| name));
            let text = format_args!(
                "Skipping {}: {name} takes precedence and was not copied",
                skipped.as_bstr()
            );
            run.effects.report.error(text);
            break;
        }
    }
    if layers.has_errors {
        return Ok(());
    }
    layers
        .ledger
        .remove_dropped(run, (job, options), source, (&layers.taken, &mut layers.links))
}

/// Adds the directories of the previous run that still exist but are no longer listed: a `deny` rule hides a directory from the
/// listing. The names are kept in the state directory, so that no request is needed unless one has disappeared.
fn add_withheld(
    run: &Run<'_>,
    job: &Job,
    source: &mut dyn Source,
    from: &Path,
    names: &mut BTreeSet<BString>,
) -> Result<(), SourceError> {
    let Some(dir) = run.effects.state.store().map(|store| store.dir().join(ledger::DIR)) else {
        return Ok(());
    };
    let file = format!("{}.directories", ledger::name_of(job));
    let known: BTreeSet<String> = Store::peek(&dir.join(&file)).ok().flatten().unwrap_or_default();
    for name in known.iter().map(|key| BString::from(Vec::unescape_bytes(key))) {
        if names.contains(&name) || rank(&run.query, name.as_bstr()).is_none() {
            continue;
        }
        match source.manifest(&from.join(name.as_path()), &Select::default()) {
            Ok(_) | Err(SourceError::Missing) => {}
            Err(error @ SourceError::Unreachable(_)) => return Err(error),
            Err(_) => drop(names.insert(name)),
        }
    }
    let current: BTreeSet<String> = names.iter().map(|name| key_of(name)).collect();
    if current != known && !run.effects.dry {
        // With a full disk the copy still repairs what it can.
        let saved =
            Store::open(&dir).and_then(|store| store.update(&file, |old: &mut BTreeSet<String>| *old = current));
        if let Err(error) = saved {
            ::log::warn!("cannot record the class directories of {}: {error}", from.display());
        }
    }
    Ok(())
}

/// `None` where the class does not hold here.
fn rank(query: &Query<'_>, name: &BStr) -> Option<Rank> {
    Rank::of(name, |class| query.has(class), query.machine.host())
}

/// The class that is defined when a file has changed: `etc_motd_changed`.
pub(super) fn changed_class(path: &Path) -> BString {
    let path = path.as_os_str().as_encoded_bytes();
    let mut class = canonify(path.strip_prefix(b"/").unwrap_or(path));
    class.extend_from_slice(b"_changed");
    class
}
