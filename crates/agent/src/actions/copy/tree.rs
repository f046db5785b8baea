//! One copy from its beginning to its end: the manifest of the source, the destination, the plan, the content, the purge.

use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use super::context::{CopyContext, Item, join};
use super::destination::{Destination, EarlyTop, PrefetchedMetadata};
use super::ledger::Ledger;
use super::options::{CopyOptions, LinkType};
use super::plan::plan;
use super::taken_paths::TakenPaths;
use super::{elements, held, install, owners, preview, purge};
use crate::file_rules::FileRules;
use crate::path_text::normalize;
use crate::perms::Enforcement;
use crate::sources::is_local;
use crate::{BytesPath, Job, Level, Outcome, Run, owner};
use dsau_policy::Phase;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_transfer::fsx::{Dir, Entry, Kind, Select, Source, SourceError, any_matches};

/// Links that lead to links are followed this far.
const MAX_LINKS: usize = 16;

pub(super) fn report_failure(run: &mut Run<'_>, job: &Job, host: &str, from: &Path, error: &SourceError) {
    let shown = from.display();
    match error {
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

/// Fails the rule for each path that the last manifest of `from` lacks.
pub(super) fn report_unread(run: &mut Run<'_>, job: &Job, source: &dyn Source, from: &Path) {
    for (path, why) in source.unread() {
        let path = join(from, path.as_bstr());
        run.effects
            .report
            .error(format_args!("Cannot read {}: {why}", path.display()));
        run.record(job, Outcome::Failed);
    }
}

/// What the class directories of one rule share.
pub(super) struct Layers {
    pub taken: TakenPaths,
    /// None without staging.
    pub ledger: Option<Ledger>,
    pub has_errors: bool,
}

/// Copies an object or a tree, without what other `layers` have provided.
pub(super) fn copy(
    run: &mut Run<'_>,
    job: &Job,
    options: &CopyOptions,
    source: &mut dyn Source,
    (from, to): (&Path, &Path),
    mut layers: Option<&mut Layers>,
) -> Result<(), SourceError> {
    let to: PathBuf = to.components().collect();
    let (mut early, mut prefetched) = (None, PrefetchedMetadata::default());
    let mut select = options.select.clone();
    select.digest |= source.revision().is_some() || run.effects.state.services.has_reverted_below(&to);
    let mut entries = source.manifest_while(from, &select, &mut |entries| {
        early = EarlyTop::open(&to).filter(|_| run.effects.files.is_empty());
        prefetched = early.as_ref().map(|top| top.prefetch(entries)).unwrap_or_default();
    })?;
    if let Some(inside) = path_inside(&*source, from, &to, early.as_ref().map(|top| &top.dir)) {
        let ours = |path: &BString| {
            path.strip_prefix(inside.as_slice())
                .is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
        };
        entries.retain(|entry| !ours(&entry.path));
        run.effects.report.verbose(format_args!(
            "{} is inside the source and is excluded from the copy",
            to.display()
        ));
    }
    let unread: Vec<BString> = source.unread().iter().map(|(path, _)| path.clone()).collect();
    report_unread(run, job, source, from);
    let mut copy = CopyContext::new(run, job, options, &*source, (from, to), prefetched);
    let mut items = items_of(entries);
    let unfollowed = follow_links(run, source, &select, &mut copy, &mut items)?;
    if nix::unistd::geteuid().is_root() && !(options.owners_given && options.groups_given) {
        owners::translate(source, &mut items)?;
    }
    apply_file_rules(run, options, copy.destination.path(), &mut items);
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
        items.retain(|item| layers.taken.take(item));
        for rel in unread.iter().chain(&unfollowed) {
            layers.has_errors = true;
            layers.taken.block(rel.strip_suffix(TEMPLATE_SUFFIX).unwrap_or(rel));
        }
    }
    let Some(top) = items.first() else {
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
    let (inputs, to) = (run.query.paths.inputs(), copy.destination.path());
    if run.query.phase == Phase::Update && (to.starts_with(&inputs) || inputs.starts_with(to)) {
        let paths = items.iter().map(|item| join(to, item.rel.as_bstr()));
        for path in paths.filter(|path| path.starts_with(&inputs)) {
            run.effects.state.trial.note_fetched(path);
        }
    }
    if top.entry.kind == Kind::File && !options.warn {
        elements::note(run, job, to, top.entry.digest)?;
    }
    let paths = items.iter().map(|item| copy.target_path(item.rel.as_ref()));
    let inherited = (is_tree && !options.warn).then(|| elements::hand_over(run, paths));
    let inherited = inherited.transpose()?.unwrap_or_default();
    note_secrets(run, &copy, &items)?;
    if run.query.options.diff {
        let is_closed = |item: &&Item| item.entry.kind == Kind::Dir && item.entry.mode & 0o001 == 0;
        let below_top = items.iter().skip(1);
        copy.closed_directories = below_top.filter(is_closed).map(|item| item.rel.clone()).collect();
    }
    let wanted = plan(run, &copy, &items);
    if let Some(ledger) = layers.and_then(|layers| layers.ledger.as_mut()) {
        ledger.record(&copy, &items, &wanted, &inherited)?;
    }
    install::install(run, &copy, source, &items, &wanted)?;
    if is_tree && options.purge {
        purge::purge(run, &copy, &items, &unread);
    }
    Ok(())
}

/// Frees a long manifest while it is converted, so that it is not in memory twice.
fn items_of(mut entries: Vec<Entry>) -> Vec<Item> {
    const STEP: usize = 4096;
    let mut items = Vec::with_capacity(entries.len());
    while let Some(entry) = entries.pop() {
        let rel = entry.path.clone();
        items.push(Item { rel, entry, root: 0 });
        if entries.len().is_multiple_of(STEP) {
            entries.shrink_to_fit();
        }
    }
    items.reverse();
    items
}

/// Records the files that get a secret, from the master or from a file of this host that has one.
fn note_secrets(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &[Item]) -> io::Result<()> {
    let is_local = !run.effects.report.redaction.files().is_empty() && is_local(copy.host.as_str().into());
    for item in items.iter().filter(|item| item.entry.kind == Kind::File) {
        let redaction = &run.effects.report.redaction;
        if copy.is_secret(item) || (is_local && redaction.has_file(&copy.source_path(item))) {
            let store = run.effects.state.store().filter(|_| !run.effects.dry);
            let path = copy.target_path(item.rel.as_ref());
            run.effects.report.redaction.add_file(&path, store)?;
        }
    }
    Ok(())
}

/// Gives the entries the modes and owners that `files:` asks for, so that a file never has those of the source in between.
fn apply_file_rules(run: &Run<'_>, options: &CopyOptions, to: &Path, items: &mut [Item]) {
    let rules = FileRules::of(
        run.query.all_rules().iter().map(|rule| &**rule),
        run.query.current_context(),
    );
    if rules.is_empty() || options.is_values || !run.query.has_files {
        return;
    }
    for item in items
        .iter_mut()
        .filter(|item| matches!(item.entry.kind, Kind::File | Kind::Dir))
    {
        let (path, entry) = (join(to, item.rel.as_bstr()), &mut item.entry);
        let is_dir = entry.kind == Kind::Dir;
        entry.mode = rules.mode_for(&path, entry.mode, is_dir);
        for rule in rules.naming(&path, is_dir) {
            for (names, id, lookup) in [
                (&rule.owner, &mut entry.uid, owner::uid as fn(&_) -> _),
                (&rule.group, &mut entry.gid, owner::gid),
            ] {
                // The rule itself reports an account that does not exist yet. Until then the file is root's.
                let (allowed, unknown) = owner::known(names.as_bstr(), lookup);
                if !allowed.contains(id) {
                    *id = allowed
                        .first()
                        .copied()
                        .unwrap_or(if unknown.is_empty() { *id } else { 0 });
                }
            }
        }
    }
}

/// The path of a destination inside its own source, where each copy would contain the one before it. `open`: the destination,
/// if it exists.
fn path_inside(source: &dyn Source, from: &Path, to: &Path, open: Option<&Dir>) -> Option<BString> {
    if !is_local(source.name().into()) {
        return None;
    }
    let from = std::fs::canonicalize(from).ok()?;
    let to = match open {
        Some(dir) => std::fs::read_link(dir.proc_path()).ok()?,
        None => to.ancestors().find_map(|above| {
            let rest = to.strip_prefix(above).ok()?;
            Some(std::fs::canonicalize(above).ok()?.join(rest))
        })?,
    };
    let inside: PathBuf = to.strip_prefix(&from).ok()?.components().collect();
    (!inside.as_os_str().is_empty()).then(|| inside.into_os_string().into_encoded_bytes().into())
}

/// Opens the destination, and makes its directories. False where something of another type is there and may not be replaced.
fn open_destination(
    run: &mut Run<'_>,
    copy: &mut CopyContext<'_>,
    top: &Item,
    early: Option<EarlyTop>,
) -> Result<bool, SourceError> {
    let is_tree = top.entry.kind == Kind::Dir;
    let to = copy.destination.path().to_path_buf();
    let (place, early) = match early {
        Some(early) => (Some(early.place), Some(early.dir)),
        None => (None, None),
    };
    let place = if let Some(place) = place {
        place
    } else if to == Path::new("/") && is_tree {
        copy.destination = Destination::tree(Dir::open(&to)?, to);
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
    let desired = copy.options.desired_perms(&top.entry);
    let dir = match early.map_or_else(|| copy.files.enter_following(&place.dir, place.name(), &to), Ok) {
        Ok(dir) => dir,
        Err(error) if error.kind() == io::ErrorKind::NotADirectory && !copy.options.forcedirs => {
            copy.report_type_mismatch(run, top, &to);
            return Ok(false);
        }
        Err(error) if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Err(error.into());
        }
        Err(_) if copy.options.warn => return Ok(true),
        Err(error) => {
            // The name is that of a dangling link.
            if error.kind() == io::ErrorKind::NotADirectory || copy.files.look_at(&place)?.is_some() {
                copy.set_aside(run, &place, false)?;
            }
            let mode = desired.mode_for(top.entry.mode, true);
            preview::make_directory(run, copy, &place, mode)?;
            let dir = copy.files.enter(&place.dir, place.name(), &to)?;
            run.effects
                .check_held(&dir.as_object()?, &to, &desired, Enforcement::Fix("Object"))?;
            dir
        }
    };
    if copy.options.checkroot && copy.files.look_at(&place)?.is_some_and(|meta| meta.is_dir()) {
        run.effects
            .check_held(&dir.as_object()?, &to, &desired, Enforcement::Fix("Object"))?;
    }
    copy.destination = Destination::tree(dir, to);
    Ok(true)
}

/// Whether the rule itself names a link (`current -> releases/42`) that would be dangling at the destination. Its target is
/// copied then, unless `linktype=` says otherwise.
fn is_dead_end(copy: &CopyContext<'_>, item: &Item) -> bool {
    let holder = copy.destination.path().parent().unwrap_or(Path::new("/"));
    item.rel.is_empty()
        && copy.job.rule.attrs.get("linktype").is_none()
        && copy.files.meta(&holder.join(item.entry.target.as_path())).is_err()
}

/// Replaces links that are to be followed by what they lead to. Returns the paths behind them that could not be read.
fn follow_links(
    run: &mut Run<'_>,
    source: &mut dyn Source,
    select: &Select,
    copy: &mut CopyContext<'_>,
    items: &mut Vec<Item>,
) -> Result<Vec<BString>, SourceError> {
    let options = copy.options;
    let is_followed = |copy: &CopyContext<'_>, item: &Item| {
        item.entry.kind == Kind::Link
            && (options.link_type == LinkType::Copy
                || any_matches(&options.copy_links, copy.source_name(item))
                || is_dead_end(copy, item))
    };
    if !items.iter().any(|item| is_followed(copy, item)) {
        return Ok(Vec::new());
    }
    let (mut out, mut unread) = (Vec::new(), Vec::new());
    for item in std::mem::take(items) {
        if !is_followed(copy, &item) {
            out.push(item);
            continue;
        }
        let mut path = copy.source_path(&item);
        let mut target = item.entry.target.clone();
        let mut found = None;
        for _ in 0..MAX_LINKS {
            path = normalize(&path.parent().unwrap_or(Path::new("/")).join(target.as_path()));
            let mut select = select.clone();
            select.include.clear();
            match source.manifest(&path, &select) {
                Ok(entries) if entries.first().is_some_and(|entry| entry.kind == Kind::Link) => {
                    target = entries.into_iter().next().map(|entry| entry.target).unwrap_or_default();
                }
                Ok(entries) => {
                    found = Some(entries);
                    break;
                }
                Err(SourceError::Missing) => break,
                // The server admits the link only.
                Err(SourceError::Refused(_)) if item.rel.is_empty() && options.link_type != LinkType::Copy => break,
                Err(error) => return Err(error),
            }
        }
        let Some(entries) = found else {
            if item.rel.is_empty() && options.link_type != LinkType::Copy {
                out.push(item);
                continue;
            }
            let shown = copy.source_path(&item);
            run.effects
                .report
                .error(format_args!("Cannot copy {}: dangling symbolic link", shown.display()));
            run.record(copy.job, Outcome::Failed);
            unread.push(item.rel);
            continue;
        };
        if options.class_dirs && !source.unread().is_empty() {
            report_unread(run, copy.job, source, &path);
            unread.push(item.rel.clone());
        }
        copy.roots.push(path);
        let root = copy.roots.len() - 1;
        for entry in entries {
            let mut rel = item.rel.clone();
            if !rel.is_empty() && !entry.path.is_empty() {
                rel.push(b'/');
            }
            rel.extend_from_slice(&entry.path);
            out.push(Item { rel, entry, root });
        }
    }
    *items = out;
    Ok(unread)
}
