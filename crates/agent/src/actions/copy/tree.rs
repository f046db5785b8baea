//! Carries out one copy. `listing` gets the manifest of the source, and [`apply`] takes all further steps in their order. An *item* is one
//! object of the source, and the *top* is the first item, which the rule names.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::BString;

use super::compare::plan;
use super::context::CopyContext;
use super::destination::{Destination, PrefetchedMetadata};
use super::layers::Layers;
use super::ledger::provider::Provider;
use super::listing::{Listing, list};
use super::options::CopyOptions;
use super::permissions::owners::Refusals;
use super::permissions::{exposure, owners};
use super::source::items::Items;
use super::{followed_links, held, install, notes, purge, top};
use crate::sources::is_local;
use crate::{BytesPath, Job, Level, Outcome, Run};
use dsau_transfer::fsx::{Kind, Source, SourceError};

/// Reports an error that has ended a copy, and fails the rule.
pub(super) fn report_failure(run: &mut Run<'_>, job: &Job, host: &str, from: &Path, error: &SourceError) {
    let shown = from.display();
    match error {
        // In a dry run, a command that was not run may be the one that creates a local source.
        SourceError::Missing if job.rule.attrs.get("server").is_none() && run.may_follow(job, &job.other, "copied") => {
        }
        SourceError::Missing => {
            let text = format_args!("Can't stat {shown} in copy ({host}): {error}");
            run.effects.report.say(Level::Silent, text);
            run.record(job, Outcome::Failed);
        }
        SourceError::Io(cause) => {
            run.effects.report.error(format_args!("Cannot copy {shown}: {cause}"));
            run.copy_failed(job);
        }
        other => {
            run.effects.report.error(format_args!(
                "Cannot copy {host}:{shown}: {other}; the destination is unchanged"
            ));
            run.copy_failed(job);
        }
    }
}

/// Copies an object or a tree.
pub(super) fn copy(
    run: &mut Run<'_>,
    job: &Job,
    options: &CopyOptions,
    source: &mut dyn Source,
    paths: (&Path, &Path),
) -> Result<(), SourceError> {
    let listing = list(run, job, options, source, paths)?;
    apply(run, (job, options), source, paths, listing, None)
}

/// Copies what was listed. `layers` is given for a class directory; the paths that more specific classes have provided are then left
/// out.
pub(super) fn apply(
    run: &mut Run<'_>,
    (job, options): (&Job, &CopyOptions),
    source: &mut dyn Source,
    (from, to): (&Path, &Path),
    listing: Listing,
    mut layers: Option<&mut Layers>,
) -> Result<(), SourceError> {
    let Listing {
        entries,
        unread,
        select,
        read_ahead,
    } = listing;
    let read_ahead = read_ahead.unless_stale(run);
    let to: PathBuf = to.components().collect();
    let mut copy = CopyContext::new(run, job, options, &*source, (from, to), read_ahead.metadata);
    copy.alias = layers.as_ref().and_then(|layers| layers.alias.clone());

    // 1. Decide which items are copied, and with which permissions.
    let mut items = Items::new(entries);
    let unread_links = followed_links::replace(run, source, &select, &mut copy, &mut items)?;
    let file_rules = owners::file_rules(run, options);
    let mut refusals = owners::assign(run, &copy, source, &file_rules, &mut items)?;
    if !options.filters.is_empty() {
        apply_filters(run, &copy, &mut items);
        if items.is_empty() {
            return Ok(());
        }
    }
    if let Some(layers) = &mut layers {
        layers.take(&mut items, unread.iter().chain(&unread_links))?;
        copy.ledger = Some(Rc::clone(&run.effects.ledger));
        // A link of this host may stand in the place of a directory of the layer, as /lib does.
        copy.followed = layers.links.followed();
        exposure::check(run, &copy, &file_rules, &items, &mut refusals);
    }
    // The purge must leave alone what could not be read or was refused, since the source may have it.
    let spared = [unread, refuse(run, &copy, &mut items, &refusals)].concat();

    // 2. Open the destination.
    let Some(top) = &items.iter().next() else {
        return if refusals.is_empty() {
            Err(SourceError::Missing)
        } else {
            Ok(())
        };
    };
    let is_tree = top.entry.kind == Kind::Dir;
    if is_tree && options.select.recurse == 0 {
        run.effects.report.verbose(format_args!(
            "{} is a directory, but recurse= is not set: nothing was copied",
            from.display()
        ));
        return Ok(());
    }
    if held::is_top_held(run, &copy, &items) || !top::open(run, &mut copy, top, read_ahead.top)? {
        return Ok(());
    }
    if is_tree && matches!(copy.destination, Destination::Missing(_)) {
        copy.report_missing(run, top, &copy.target_path("".into()));
    }

    // 3. Compare. The ledger learns of the items before any file is installed.
    notes::take(run, &mut copy, &items)?;
    copy.prefetch(&items);
    let fetches = plan(run, &copy, &items);
    copy.prefetched = PrefetchedMetadata::default();
    let has_work = !fetches.is_empty();
    if let Some(layers) = layers {
        layers.has_errors |= !copy.refused.borrow().is_empty();
        if let Some(provider) = &layers.provider {
            provider.record(run, &copy, &items, has_work)?;
        }
    } else {
        let is_class_dirs = false;
        Provider::of(run, job, is_class_dirs, source.revision()).record(run, &copy, &items, has_work)?;
    }

    // 4. Install what differs, and purge what the source does not have.
    install::install(run, &copy, source, &items, &fetches)?;
    if is_tree && options.purge && !options.only_prerequisites {
        purge::purge(run, &copy, &items, &spared);
    }
    Ok(())
}

/// Directories are entered whatever the filters say, as in `files:` and `tidy:`.
fn apply_filters(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &mut Items) {
    let local = is_local(copy.host.as_str().into());
    items.retain(|item| {
        item.entry.kind == Kind::Dir
            || copy
                .options
                .filters
                .pass_entry(run, &item.entry, &copy.source_path(item), local)
    });
}

/// Fails the rule for the items that have a refusal, and drops them with all below them. Returns their paths.
fn refuse(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &mut Items, refusals: &Refusals) -> Vec<BString> {
    let mut refused: Vec<BString> = Vec::new();
    if refusals.is_empty() {
        return refused;
    }
    items.retain(|item| {
        if refused
            .last()
            .is_some_and(|top| item.rel.as_path().starts_with(top.as_path()))
        {
            return false;
        }

        let Some(why) = refusals.get(item.rel) else {
            return true;
        };

        // A part of a rule may run early, before packages and accounts exist. It reports nothing: the whole rule checks the item again.
        if run.effects.part_of(copy.job).is_none() {
            let path = copy.target_path(item.rel);
            run.effects
                .report
                .error(format_args!("Cannot install {}: {why}", path.display()));
            run.record(copy.job, Outcome::Failed);
        }
        refused.push(item.rel.to_owned());
        false
    });
    refused
}
