//! Carries out one copy. [`list`] gets the manifest of the source. [`apply`] then opens the destination, compares it with the manifest,
//! installs the missing content, and purges what the source does not have.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice};

use super::compare::plan;
use super::context::{CopyContext, FIX};
use super::destination::host_links::HostLinks;
use super::destination::taken_paths::TakenPaths;
use super::destination::{Destination, EarlyTop, PrefetchedMetadata};
use super::held;
use super::install;
use super::ledger::provider::Provider;
use super::options::{CopyOptions, LinkType};
use super::permissions::owners::Refusals;
use super::permissions::{exposure, owners};
use super::purge;
use super::source::items::{Item, Items, join};
use crate::objects::perms::check_held;
use crate::rules::path_text::normalize;
use crate::sources::is_local;
use crate::{BytesPath, Job, Level, Outcome, Run};
use dsau_policy::Phase;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_transfer::fsx::{Dir, Kind, Manifest, Select, Source, SourceError, any_matches};

/// Links that lead to links are followed this far.
const MAX_LINKS: usize = 16;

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

/// Fails the rule for each path below `from` that the source could not read.
pub(super) fn report_unread(run: &mut Run<'_>, job: &Job, unread: &[(BString, String)], from: &Path) {
    for (path, why) in unread {
        let path = join(from, path.as_bstr());
        run.effects
            .report
            .error(format_args!("Cannot read {}: {why}", path.display()));
        run.record(job, Outcome::Failed);
    }
}

/// What the class directories of one rule share. Each class directory is a layer: they are copied one after another to one destination.
pub(super) struct Layers {
    pub taken: TakenPaths,
    pub links: HostLinks,
    /// `None` if the files stay out of the ledger.
    pub provider: Option<Provider>,
    /// See [`CopyContext::alias`].
    pub alias: Option<PathBuf>,
    pub has_errors: bool,
}

impl Layers {
    /// Drops the items that a more specific directory has provided. The paths of the remaining items, and those that could not be read,
    /// are then closed to less specific directories.
    fn take<'u>(&mut self, items: &mut Items, unread: impl Iterator<Item = &'u BString>) -> io::Result<()> {
        for item in items.iter().filter(|item| item.entry.kind == Kind::Dir) {
            self.links.inspect(item.rel)?;
        }
        self.taken.reserve(items.len());
        items.retain(|item| {
            let rel = item.rel;
            self.taken
                .take(rel, &self.links.resolve(rel), item.entry.kind == Kind::Dir)
        });
        for rel in unread {
            self.has_errors = true;
            let rel = rel.strip_suffix(TEMPLATE_SUFFIX).unwrap_or(rel);
            self.taken.block(&self.links.resolve(rel.as_bstr()));
        }
        Ok(())
    }
}

/// What a source has for one copy.
pub(super) struct Listing {
    pub entries: Manifest,
    /// The paths that could not be read, which has failed the rule.
    pub unread: Vec<BString>,
    select: Select,
    early: Option<EarlyTop>,
    prefetched: PrefetchedMetadata,
    /// The number of repairs in this run so far. After any further repair, `early` and `prefetched` may be stale.
    repairs: u64,
}

impl Listing {
    /// A part of an earlier listing.
    pub fn of(entries: Manifest, options: &CopyOptions) -> Listing {
        Listing {
            entries,
            unread: Vec::new(),
            select: options.select.clone(),
            early: None,
            prefetched: PrefetchedMetadata::default(),
            repairs: 0,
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

/// Gets the manifest of the source. While it waits, it opens the destination and reads the metadata there.
pub(super) fn list(
    run: &mut Run<'_>,
    job: &Job,
    options: &CopyOptions,
    source: &mut dyn Source,
    (from, to): (&Path, &Path),
) -> Result<Listing, SourceError> {
    let to: PathBuf = to.components().collect();
    let mut early = None;
    let mut prefetched = PrefetchedMetadata::default();
    let mut select = options.select.clone();
    // Files of a revision, and files that a service has reverted, are compared by content whatever the rule says, so they need digests.
    select.digest |= source.revision().is_some() || run.effects.state.services.has_reverted_below(&to);

    let mut entries = source.manifest_while(from, &select, &mut |entries| {
        early = EarlyTop::open(&to);
        // Nothing is read ahead if a dry run has planned changes, which the disk does not show, or in the early pass, which needs only a
        // few paths.
        if !run.effects.files.is_empty() || options.only_prerequisites {
            early = None;
        }
        prefetched = early.as_ref().map(|top| top.prefetch(entries)).unwrap_or_default();
    })?;
    if let Some(inside) = path_inside(&*source, from, &to, early.as_ref().map(|top| &top.dir)) {
        let is_destination = |path: &BStr| {
            path.strip_prefix(inside.as_slice())
                .is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
        };
        entries.retain(|entry| !is_destination(entry.path));
        run.effects.report.verbose(format_args!(
            "{} is inside the source and is excluded from the copy",
            to.display()
        ));
    }

    let mut unread = source.unread().to_vec();
    entries.retain(|entry| options.has_turn(&to, entry.path));
    unread.retain(|(path, _)| options.has_turn(&to, path));
    report_unread(run, job, &unread, from);
    Ok(Listing {
        entries,
        unread: unread.into_iter().map(|(path, _)| path).collect(),
        select,
        early,
        prefetched,
        repairs: run.effects.activity.repairs,
    })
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
        mut unread,
        select,
        mut early,
        mut prefetched,
        repairs,
    } = listing;
    // What was read ahead is stale if anything has been repaired since the listing.
    if repairs != run.effects.activity.repairs {
        early = None;
        prefetched = PrefetchedMetadata::default();
    }

    let to: PathBuf = to.components().collect();
    let mut copy = CopyContext::new(run, job, options, &*source, (from, to), prefetched);
    copy.alias = layers.as_ref().and_then(|layers| layers.alias.clone());
    let mut items = Items::new(entries);
    let unread_links = follow_links(run, source, &select, &mut copy, &mut items)?;

    // Decides which items are copied, and with which permissions.
    let file_rules = owners::file_rules(run, options);
    let mut refusals = owners::assign(run, &copy, source, &file_rules, &mut items)?;
    if !options.filters.is_empty() {
        let local = is_local(copy.host.as_str().into());
        // Directories are entered whatever the filters say, as in files: and tidy:.
        items.retain(|item| {
            let path = copy.source_path(item);
            item.entry.kind == Kind::Dir || options.filters.pass_entry(run, &item.entry, &path, local)
        });
        if items.is_empty() {
            return Ok(());
        }
    }

    if let Some(layers) = &mut layers {
        layers.take(&mut items, unread.iter().chain(&unread_links))?;
        copy.ledger = Some(Rc::clone(&run.effects.ledger));
        copy.followed = layers.links.followed();
        exposure::check(run, &copy, &file_rules, &items, &mut refusals);
    }
    unread.extend(refuse(run, &copy, &mut items, &refusals));
    if items.is_empty() && !refusals.is_empty() {
        return Ok(());
    }

    // Opens the destination. The first item is the top of the source.
    let Some(top) = &items.iter().next() else {
        return Err(SourceError::Missing);
    };

    let is_tree = top.entry.kind == Kind::Dir;
    if is_tree && options.select.recurse == 0 {
        run.effects.report.verbose(format_args!(
            "{} is a directory, but recurse= is not set: nothing was copied",
            from.display()
        ));
        return Ok(());
    }

    if held::is_top_held(run, &copy, &items) || !open_destination(run, &mut copy, top, early)? {
        return Ok(());
    }
    if is_tree && matches!(copy.destination, Destination::Missing(_)) {
        copy.report_missing(run, top, &copy.target_path("".into()));
    }

    note_policy_files(run, &copy, &items);
    note_secrets(run, &copy, &items)?;
    note_downloads(run, &copy, &items);
    if run.query.options.diff {
        copy.closed_directories = closed_directories(&items);
    }

    // Compares, and records the result in the ledger before any file is installed.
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
        Provider::of(run, job, false, source.revision()).record(run, &copy, &items, has_work)?;
    }

    install::install(run, &copy, source, &items, &fetches)?;
    if is_tree && options.purge && !options.only_prerequisites {
        purge::purge(run, &copy, &items, &unread);
    }
    Ok(())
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

        // The early pass of a rule reports nothing: the later one checks the item again, when packages and accounts exist.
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

/// The directories below the top of the source that other users cannot enter.
fn closed_directories(items: &Items) -> HashSet<BString> {
    items
        .iter()
        .skip(1)
        .filter(|item| item.entry.kind == Kind::Dir && item.entry.mode & 0o001 == 0)
        .map(|item| item.rel.to_owned())
        .collect()
}

/// Tells the trial which files of the policy the update phase fetches.
fn note_policy_files(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &Items) {
    let inputs = run.query.paths.inputs();
    let to = copy.destination.path();
    if run.query.phase == Phase::Update && (to.starts_with(&inputs) || inputs.starts_with(to)) {
        for item in items.iter() {
            let path = join(to, item.rel);
            if path.starts_with(&inputs) {
                run.effects.state.trial.note_fetched(path);
            }
        }
    }
}

/// Records the files that get a secret, from the master or from a file of this host that has one.
fn note_secrets(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &Items) -> io::Result<()> {
    let may_copy_local_secret = !run.effects.report.redaction.files().is_empty() && is_local(copy.host.as_str().into());
    for item in items.iter().filter(|item| item.entry.kind == Kind::File) {
        let redaction = &run.effects.report.redaction;
        if copy.is_secret(&item) || (may_copy_local_secret && redaction.has_file(&copy.source_path(&item))) {
            let store = run.effects.state.writable_store();
            let path = copy.target_path(item.rel);
            run.effects.report.redaction.add_file(&path, store)?;
        }
    }
    Ok(())
}

/// Tells the report which files are members of downloads.
fn note_downloads(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &Items) {
    let downloads = &mut run.effects.report.downloads;
    for item in items.iter() {
        let depth = item.entry.download_depth();
        let path = || copy.target_path(item.rel);
        // A directory is the top of a download at depth 0, or if the rule copies only this part of the download.
        if item.entry.kind != Kind::Dir && !downloads.is_empty() {
            downloads.note_file(&path().to_string_lossy(), depth.is_some());
        } else if item.entry.kind == Kind::Dir && depth.is_some_and(|depth| depth == 0 || item.rel.is_empty()) {
            downloads.note_top(&path().to_string_lossy());
        }
    }
    if let Some(store) = run.effects.state.writable_store() {
        downloads.save(store);
    }
}

/// The path of the destination below the source, if it lies inside it. It must be excluded, or each copy would contain the one before.
/// `open` is the directory of the destination, if that exists.
fn path_inside(source: &dyn Source, from: &Path, to: &Path, open: Option<&Dir>) -> Option<BString> {
    if !is_local(source.name().into()) {
        return None;
    }
    let from = std::fs::canonicalize(from).ok()?;
    let to = match open {
        Some(dir) => std::fs::read_link(dir.proc_path()).ok()?,
        // Resolve the longest part of the path that exists, and append the rest.
        None => to.ancestors().find_map(|above| {
            let rest = to.strip_prefix(above).ok()?;
            Some(std::fs::canonicalize(above).ok()?.join(rest))
        })?,
    };
    let inside: PathBuf = to.strip_prefix(&from).ok()?.components().collect();
    // An empty path means that the destination is the source itself, and not inside it.
    (!inside.as_os_str().is_empty()).then(|| inside.into_os_string().into_encoded_bytes().into())
}

/// Opens the destination, and makes its directories. Returns whether the copy can go on, which it cannot if something of another type is
/// there and may not be replaced. For a rule that only warns, the destination may stay `Destination::Missing`.
fn open_destination(
    run: &mut Run<'_>,
    copy: &mut CopyContext<'_>,
    top: &Item<'_>,
    early: Option<EarlyTop>,
) -> Result<bool, SourceError> {
    let is_tree = top.entry.kind == Kind::Dir;
    let to = copy.destination.path().to_path_buf();
    let (early_place, early_dir) = match early {
        Some(early) => (Some(early.place), Some(early.dir)),
        None => (None, None),
    };
    // Find the parent directory. `/` has none, and a rule that only warns does not create it.
    let place = if let Some(place) = early_place {
        place
    } else if to == Path::new("/") && is_tree {
        copy.destination = Destination::tree(Dir::open(&to)?, to, copy.followed.clone());
        return Ok(true);
    } else if copy.options.warn {
        match copy.files.place(&to) {
            Ok(place) => place,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
            Err(error) => return Err(error.into()),
        }
    } else {
        run.effects.place_with_parents(&to)?
    };
    if !is_tree {
        copy.destination = Destination::Object(place);
        return Ok(true);
    }

    // Open the top of the tree. If it is missing, or `forcedirs=` allows replacing what is there, create it.
    let desired = copy.options.desired_perms(&top.entry);
    let opened = match early_dir {
        Some(dir) => Ok(dir),
        None => copy.files.enter_following(&place.dir, place.name(), &to),
    };
    let dir = match opened {
        Ok(dir) => dir,
        Err(error) if error.kind() == io::ErrorKind::NotADirectory && !copy.options.in_the_way.forcedirs => {
            copy.report_type_mismatch(run, top, &to, None);
            return Ok(false);
        }
        Err(error) if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Err(error.into());
        }
        Err(_) if copy.options.warn => return Ok(true),
        Err(error) => {
            // If nothing was found behind a name that exists, that name is a dangling link.
            if error.kind() == io::ErrorKind::NotADirectory || copy.files.look_at(&place)?.is_some() {
                copy.set_aside(run, &place, false)?;
            }

            let mode = desired.mode_for(top.entry.mode, true);
            copy.make_directory(run, &place, mode, &desired)?;
            let dir = copy.files.enter(&place.dir, place.name(), &to)?;
            check_held(&mut run.effects, &dir.as_object()?, &to, &desired, FIX)?;
            dir
        }
    };

    if copy.options.perms.checkroot && copy.files.look_at(&place)?.is_some_and(|meta| meta.is_dir()) {
        check_held(&mut run.effects, &dir.as_object()?, &to, &desired, FIX)?;
    }
    copy.destination = Destination::tree(dir, to, copy.followed.clone());
    Ok(true)
}

/// Whether the rule itself names a link (`current -> releases/42`) that would be dangling at the destination. Its target is
/// copied then, unless `linktype=` says otherwise.
fn is_dead_end(copy: &CopyContext<'_>, item: &Item<'_>) -> bool {
    let holder = copy.destination.path().parent().unwrap_or(Path::new("/"));
    item.rel.is_empty()
        && copy.job.rule.attrs.get("linktype").is_none()
        && copy.files.meta(&holder.join(item.entry.target.as_path())).is_err()
}

/// Follows a link at the source, and returns the path and manifest of its final target. `None` if the link is dangling or the chain is
/// too long. If the server refuses the target, that is an error, except with `may_stay_link`, where it gives `None` too.
fn resolve_link(
    source: &mut dyn Source,
    select: &Select,
    copy: &CopyContext<'_>,
    link: &Item<'_>,
    may_stay_link: bool,
) -> Result<Option<(PathBuf, Manifest)>, SourceError> {
    let mut select = select.clone();
    select.include.clear();
    let mut path = copy.source_path(link);
    let mut target = link.entry.target.to_owned();
    for _ in 0..MAX_LINKS {
        path = normalize(&path.parent().unwrap_or(Path::new("/")).join(target.as_path()));
        match source.manifest_while(&path, &select, &mut |_| ()) {
            Ok(entries) if entries.get(0).is_some_and(|entry| entry.kind == Kind::Link) => {
                target = entries.at(0).target.into();
            }
            Ok(entries) => return Ok(Some((path, entries))),
            Err(SourceError::Missing) => break,
            Err(SourceError::Refused(_)) if may_stay_link => break,
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Replaces links that are to be followed by what they lead to. Returns the paths behind them that could not be read.
fn follow_links(
    run: &mut Run<'_>,
    source: &mut dyn Source,
    select: &Select,
    copy: &mut CopyContext<'_>,
    items: &mut Items,
) -> Result<Vec<BString>, SourceError> {
    let options = copy.options;
    let is_followed = |copy: &CopyContext<'_>, item: &Item<'_>| {
        item.entry.kind == Kind::Link
            && (options.links.link_type == LinkType::Copy
                || any_matches(&options.links.followed, copy.source_name(item))
                || is_dead_end(copy, item))
    };
    let links: Vec<_> = items.iter().filter(|item| is_followed(copy, item)).collect();
    if links.is_empty() {
        return Ok(Vec::new());
    }

    let mut replaced = Vec::new();
    let mut unread = Vec::new();
    for item in links {
        // A link that the rule itself names is copied as a link if its target cannot be had, unless `linktype=` forbids that.
        let may_stay_link = item.rel.is_empty() && options.links.link_type != LinkType::Copy;
        let Some((path, entries)) = resolve_link(source, select, copy, &item, may_stay_link)? else {
            if may_stay_link {
                continue;
            }
            let shown = copy.source_path(&item);
            run.effects
                .report
                .error(format_args!("Cannot copy {}: dangling symbolic link", shown.display()));
            run.record(copy.job, Outcome::Failed);
            unread.push(item.rel.to_owned());
            replaced.push((item.number, None));
            continue;
        };

        if options.is_class_dirs() && !source.unread().is_empty() {
            report_unread(run, copy.job, source.unread(), &path);
            unread.push(item.rel.to_owned());
        }
        copy.roots.push(path);
        replaced.push((item.number, Some(entries)));
    }
    items.replace_links(replaced);
    Ok(unread)
}
