//! `classdirs=true`: the directories of the source are named after classes. The content of `all`, and of the classes that are
//! defined here, is copied to the same path below the destination. If several directories have a file for one path, the most
//! specific one wins. A copy of `master_files` also includes the `files` directories of the host's roles, which rank lowest.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice, ByteVec};

use super::destination::host_links::HostLinks;
use super::destination::taken_paths::TakenPaths;
use super::layers::Layers;
use super::ledger::dropped;
use super::ledger::provider::{self, Provider};
use super::listing::{self, Listing};
use super::members::initial::Initial;
use super::members::{left_out, offers, takeover};
use super::options::CopyOptions;
use super::source::class_paths::directory;
use super::source::templates::Rendered;
use super::values::has_had_roles;
use super::{downloads, tree};
use crate::{BytesPath, Job, Outcome, Query, Run};
use dsau_policy::data::Rank;
use dsau_policy::role_paths::{ROLES, RolePart, RolePath};
use dsau_transfer::fsx::{Kind, Manifest, Select, Source, SourceError};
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
    let Some(dirs) = ranked_directories(run, job, source, from)? else {
        return Ok(());
    };
    // Tell the trial which class directories this rule copies.
    for (_, name) in &dirs {
        let part = bstr::join("\0", [&job.object, &job.other, name]);
        run.effects.state.trial.note_part(&part);
    }

    let provider = Provider::of(run, job, true, source.revision());
    run.effects
        .ledger
        .import(&provider.name, &to.components().collect::<PathBuf>())?;
    let mut layers = Layers {
        links: HostLinks::new(to, run.effects.files.clone(), Rc::clone(&run.effects.ledger)),
        taken: TakenPaths::default(),
        provider: Some(provider),
        alias: None,
        has_errors: false,
    };

    // All directories are listed before any is copied, so that conflicts between them are known before a file changes.
    let has_turn = |rel: &[u8]| options.has_turn(to, rel);
    let mut rendered = Rendered::new(source, run.query.context());
    rendered.is_needed = &has_turn;
    let mut listings = Vec::new();
    for (_, name) in dirs.iter().rev() {
        match listing::list(run, job, options, &mut rendered, (&directory(from, name), to)) {
            Err(error @ SourceError::Unreachable(_)) => return Err(error),
            listing => listings.push(listing),
        }
    }

    // Resolve the conflicts: members of downloads give way to files of the site and to more specific downloads.
    let tops = downloads::tops(&listings);
    let mut replaced = downloads::drop_overridden(&mut listings, &tops);
    if run.query.site_rules().subgroups_win {
        block_ties(run, job, &dirs, &listings, &mut layers);
    }
    replaced.extend(downloads::drop_replaced(&mut listings));

    // Take out the members that are not simply installed. The early pass of a rule lists none.
    let roots = Vec::from_iter(dirs.iter().rev().map(|(_, name)| directory(from, name)));
    let mut withheld = Vec::new();
    let mut initial = Initial::default();
    if !options.only_prerequisites {
        let listed = offers::Listed {
            job,
            to,
            roots: &roots,
            listings: &mut listings,
            rendered: &rendered,
            has_ties: layers.has_errors,
        };
        withheld = listed.withhold(run, &tops)?;
    }
    if !tops.is_empty() && !options.warn {
        if layers
            .provider
            .as_ref()
            .is_some_and(|provider| provider.revision.is_some() && !provider.is_current)
        {
            takeover::name_extras(run, &listings, &tops, to)?;
        }
        left_out::drop_members(run, &mut listings, to);
        initial = Initial::take(run, &roots, &mut listings, to);
    }

    // The most specific directory is copied first, and takes its paths away from the others.
    for ((position, (_, name)), listing) in dirs.iter().enumerate().rev().zip(listings) {
        let from = directory(from, name);
        let apply = |listing| {
            tree::apply(
                run,
                (job, options),
                &mut rendered,
                (&from, to),
                listing,
                Some(&mut layers),
            )
        };

        match listing.and_then(apply) {
            Ok(()) => {}
            Err(error @ SourceError::Unreachable(_)) => return Err(error),
            Err(error) => {
                layers.has_errors = true;
                // The empty path stands for the whole destination.
                layers.taken.block(b"");
                tree::report_failure(run, job, rendered.name(), &from, &error);
            }
        }

        // This directory could not be read at all, so the less specific ones, which come before it in `dirs`, must not stand in for it.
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

    // After an error, a file may only seem to be gone from the source, so nothing is removed.
    let (Some(provider), false) = (&layers.provider, layers.has_errors) else {
        return Ok(());
    };
    initial.install(run, job, source)?;
    dropped::Listed {
        job,
        options,
        provider,
        taken: &layers.taken,
        downloads: &tops,
        replaced: &replaced,
        withheld: &withheld,
        links: &mut layers.links,
    }
    .remove_dropped(run, source)
}

/// The class directories that apply to this host, the least specific one first. `None` if the source is missing or unreadable.
fn ranked_directories(
    run: &mut Run<'_>,
    job: &Job,
    source: &mut dyn Source,
    from: &Path,
) -> Result<Option<Vec<(Rank, BString)>>, SourceError> {
    let select = Select {
        recurse: 1,
        ..Select::default()
    };
    let of_roles = role_directories(run, source, from, run.query.current_context().roles())?;
    let entries = match source.manifest(from, &select) {
        Ok(entries) => entries,
        // A site in git has no such directory if all its files are in roles.
        Err(SourceError::Missing) if !of_roles.is_empty() || (is_master_files(run, from) && has_had_roles(run)) => {
            Vec::new()
        }
        // The administrator has not created the directory yet.
        Err(SourceError::Missing) => {
            run.effects
                .report
                .verbose(format_args!("{} does not exist yet", from.display()));
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    // The empty path is `from` itself.
    if source.unread().iter().any(|(path, _)| path.is_empty()) {
        listing::report_unread(run, job, source.unread(), from);
        return Ok(None);
    }

    let listed = entries
        .into_iter()
        .filter(|entry| entry.kind == Kind::Dir && !entry.path.is_empty())
        .map(|entry| entry.path);
    let unread = source.unread().iter().map(|(path, _)| path.clone());
    let mut names: BTreeSet<BString> = listed.chain(unread).collect();
    names.retain(|name| rank(&run.query, name.as_bstr()).is_some());
    add_withheld(run, job, source, from, &mut names)?;

    let mut dirs: Vec<(Rank, BString)> = names
        .into_iter()
        .chain(of_roles)
        .filter_map(|name| Some((rank(&run.query, name.as_bstr())?, name)))
        .collect();
    run.query.precedence().sort(&mut dirs, |(rank, name)| (*rank, name));
    Ok(Some(dirs))
}

/// Whether a source is the site's `master_files`, to which the files of roles are added.
fn is_master_files(run: &Run<'_>, from: &Path) -> bool {
    from.ends_with("cfengine_master/master_files")
        || run.query.current_context().expand("$(master_files)".into()).as_path() == from
}

/// The directories of golden files in these roles, by their paths below the top of the site.
pub(super) fn role_directories(
    run: &Run<'_>,
    source: &mut dyn Source,
    from: &Path,
    roles: &[String],
) -> Result<Vec<BString>, SourceError> {
    if roles.is_empty() || !is_master_files(run, from) {
        return Ok(Vec::new());
    }

    let select = Select {
        recurse: 2,
        ..Select::default()
    };
    let entries = match source.manifest(&from.with_file_name(ROLES), &select) {
        Err(SourceError::Missing) => Vec::new(),
        entries => entries?,
    };

    let mut directories = Vec::new();
    for role in roles {
        let of_role: Vec<_> = entries
            .iter()
            .filter_map(|entry| Some((RolePath::below_roles(&entry.path)?, entry)))
            .filter(|(path, _)| path.role == role)
            .collect();
        // Without this check, the files of a role that is not served would be removed while its rules still run.
        if !of_role.iter().any(|(path, _)| path.part == RolePart::Rules) {
            return Err(SourceError::Refused(format!(
                "the master does not serve the role {role} to this host"
            )));
        }

        directories.extend(
            of_role
                .iter()
                .filter(|(path, entry)| path.is_class_directory() && entry.kind == Kind::Dir)
                .map(|(_, entry)| format!("{ROLES}/{}", entry.path).into()),
        );
    }
    Ok(directories)
}

/// The object that one class directory has for a path.
struct Offer<'a> {
    rank: Rank,
    class: &'a BString,
    /// The manifest of the class directory, and the index of the object in it.
    entries: &'a Manifest,
    number: usize,
}

/// A tie is a path that differs between two classes of which neither takes precedence. Fails the rule for each tie, and blocks its path
/// so that no class copies to it. The master has already refused the ties that it can see. `listings` are in the reverse order of
/// `dirs`.
fn block_ties(
    run: &mut Run<'_>,
    job: &Job,
    dirs: &[(Rank, BString)],
    listings: &[Result<Listing, SourceError>],
    layers: &mut Layers,
) {
    // Only directories of equal rank can tie, and those are neighbors in `dirs`.
    let has_equal_ranks = dirs
        .windows(2)
        .any(|pair| matches!(pair, [(one, _), (next, _)] if one == next));
    if !has_equal_ranks {
        return;
    }

    // Collect the offers for each path, the least specific first. `all` cannot tie, because it is alone in its rank, so it is normally
    // left out. It is needed if the host has roles: a file in `all` overrides the files of all roles, and so resolves a tie between
    // them.
    let has_roles = matches!(dirs.first(), Some((Rank::Role, _)));
    let mut by_path = BTreeMap::<&BStr, Vec<Offer<'_>>>::new();
    for (&(rank, ref class), listing) in dirs
        .iter()
        .zip(listings.iter().rev())
        .filter(|((rank, _), _)| has_roles || *rank != Rank::All)
    {
        let Ok(Listing { entries, .. }) = listing else { continue };
        for (number, entry) in entries.iter().enumerate() {
            by_path.entry(entry.path).or_default().push(Offer {
                rank,
                class,
                entries,
                number,
            });
        }
    }

    for (path, candidates) in by_path {
        let Some(most_specific) = candidates.last() else {
            continue;
        };

        let winner = most_specific.class;
        let entry = most_specific.entries.at(most_specific.number);
        let differs = |rival: &&Offer<'_>| {
            let other = rival.entries.at(rival.number);
            other.kind != entry.kind
                || (entry.kind != Kind::Dir
                    && (other.mode, other.digest, &other.target) != (entry.mode, entry.digest, &entry.target))
        };
        let rivals = run
            .query
            .precedence()
            .rivals(&candidates, |offer| (offer.rank, offer.class));

        if let Some(Offer { class: rival, .. }) = rivals.into_iter().find(differs) {
            let shown = job.other.as_path().join(path.as_path());
            run.effects.report.error(format_args!(
                "Cannot copy {}: it differs between {rival} and {winner}, and neither takes precedence",
                shown.display()
            ));
            run.record(job, Outcome::Failed);
            layers.taken.block(path);
            layers.has_errors = true;
        }
    }
}

/// A `deny` rule of the server hides a class directory from the listing, so that it seems to be gone. This adds such withheld
/// directories to `names`. To notice them, the names of the previous run are kept in the state directory, and the server is asked about
/// each name that has disappeared.
fn add_withheld(
    run: &Run<'_>,
    job: &Job,
    source: &mut dyn Source,
    from: &Path,
    names: &mut BTreeSet<BString>,
) -> Result<(), SourceError> {
    let Some(store) = run.effects.state.store() else {
        return Ok(());
    };
    let dir = store.dir().join(crate::records::ledger::DIR);

    let file = format!("{}.directories", provider::name_of(job, true));
    let known: BTreeSet<String> = Store::load(&dir.join(&file));
    for name in known.iter().map(|key| BString::from(Vec::unescape_bytes(key))) {
        if names.contains(&name) || rank(&run.query, name.as_bstr()).is_none() {
            continue;
        }
        // Only a directory that the server refuses is added. Its copy then fails, and no less specific directory replaces its files.
        match source.manifest(&from.join(name.as_path()), &Select::default()) {
            Ok(_) | Err(SourceError::Missing) => {}
            Err(error @ SourceError::Unreachable(_)) => return Err(error),
            Err(_) => {
                names.insert(name);
            }
        }
    }

    let current: BTreeSet<String> = names.iter().map(|name| key_of(name)).collect();
    if current != known && run.effects.state.writable_store().is_some() {
        // With a full disk the copy still repairs what it can.
        let saved =
            Store::open(&dir).and_then(|store| store.update(&file, |old: &mut BTreeSet<String>| *old = current));
        if let Err(error) = saved {
            ::log::warn!("cannot record the class directories of {}: {error}", from.display());
        }
    }
    Ok(())
}

/// How specific the directory of a class is. `None` if this host does not have the class, or if it is that of a refused role.
pub(super) fn rank(query: &Query<'_>, name: &BStr) -> Option<Rank> {
    if query.described_roles.is_of_refused(name) {
        return None;
    }
    Rank::of(name, |class| query.has(class), query.machine.host())
}
