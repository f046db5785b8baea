//! `links:`: `FROM -> TO` for one link, `FROM +> TO` for a link to each child of TO.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use super::mounts::servers;
use crate::changes::{At, Operation, Owner};
use crate::objects::{filters, selection};
use crate::reporting::notice::Notice;
use crate::rules::path_text::{normalize, relative};
use crate::run::{FileChange, Planned};
use crate::services::Intent;
use crate::{Action, BadAttr, BytesPath, Job, Level, Outcome, Query, Run, Work};
use dsau_policy::{Body, Rule, Section};
use dsau_transfer::fsx::{Backup, Meta, Place, any_matches};

pub static ACTION: Action = Action {
    name: "links",
    section: Section::Links,
    operator: "link",
    expand,
    // Rules with `+>` run before those for single links.
    order: |rule| match rule.body {
        Body::Link { children: true, .. } => 0,
        _ => 1,
    },
    work: Work::Each(run),
    is_reversible: true,
    ..Action::DEFAULT
};

/// Only the target of `+>` may be a list.
fn expand(query: &Query<'_>, rule: &Rule) -> Vec<(BString, BString)> {
    let Body::Link { to, children, .. } = &rule.body else {
        return Vec::new();
    };
    let from = query.expand(rule.promiser.as_bstr());
    let targets = if *children {
        query.iterate(to.as_bstr())
    } else {
        vec![query.expand(to.as_bstr())]
    };
    targets.into_iter().map(|to| (from.clone(), to)).collect()
}

/// `type=`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkKind {
    Symbolic,
    Absolute,
    Relative,
    Hard,
}

struct LinkOptions {
    kind: LinkKind,
    /// `->!`, `-E`: replace what has the name of the link.
    force: bool,
    /// `nofile=force`: link to what is not there.
    allow_dangling: bool,
    /// `nofile=kill`, `-L`: remove links to what is not there.
    remove_dangling: bool,
    /// `+>`: one of the links to the children of a directory.
    of_children: bool,
    /// `action=silent`: no message about a link that cannot be made.
    silent: bool,
}

fn run(run: &mut Run<'_>, job: &Job) {
    if !run.is_absolute(job) || run.is_widened(job) {
        return;
    }

    let Body::Link { children, force, .. } = job.rule.body else {
        return;
    };

    let nofile = run.query.value(job, "nofile").unwrap_or_default().to_ascii_lowercase();
    let kind = run.query.value(job, "type").unwrap_or_default().to_ascii_lowercase();
    let options = LinkOptions {
        kind: match kind.as_slice() {
            b"hard" => LinkKind::Hard,
            b"relative" | b"rel" => LinkKind::Relative,
            b"absolute" | b"abs" => LinkKind::Absolute,
            _ => LinkKind::Symbolic,
        },
        force: force || run.query.options.enforce_links,
        allow_dangling: nofile == b"force",
        of_children: children,
        silent: run
            .query
            .value(job, "action")
            .is_some_and(|word| word.eq_ignore_ascii_case(b"silent")),
        remove_dangling: nofile == b"kill" || run.query.options.delete_stale_links,
    };

    let from = job.path().to_path_buf();
    let to = if children && job.other == servers::LINK_CHILDREN {
        servers::children_of(run, job.object.as_bstr())
    } else {
        servers::first(run, job.other.as_bstr()).map(|to| to.as_path().to_path_buf())
    };
    let to = match to {
        Ok(to) => to,
        Err(why) => {
            run.effects.bad_attr(job, &BadAttr(why));
            return run.record(job, Outcome::Failed);
        }
    };

    if children {
        link_children(run, job, &from, &to, &options);
    } else {
        match link_one(run, job, &from, &to, &options) {
            // cfengine 2 sets no class for a correct link.
            Ok(false) => {}
            Ok(true) => run.record(job, Outcome::Repaired),
            Err(error) => {
                run.effects.report.error(format_args!(
                    "Cannot link {} -> {}: {error}",
                    from.display(),
                    to.display()
                ));
                run.record(job, Outcome::Failed);
            }
        }
    }
}

/// `action=linkchildren` of `files:`: links to the children that a binary server has.
pub fn from_servers(run: &mut Run<'_>, job: &Job, from: &Path) {
    let name = BString::from(from.as_os_str().as_bytes());
    match servers::children_of(run, name.as_bstr()) {
        Ok(to) => {
            let options = LinkOptions {
                kind: LinkKind::Symbolic,
                force: run.query.options.enforce_links,
                allow_dangling: false,
                remove_dangling: run.query.options.delete_stale_links,
                of_children: true,
                silent: false,
            };
            link_children(run, job, from, &to, &options);
        }
        Err(why) => {
            run.effects.bad_attr(job, &BadAttr(why));
            run.record(job, Outcome::Failed);
        }
    }
}

fn link_children(run: &mut Run<'_>, job: &Job, from: &Path, to: &Path, options: &LinkOptions) {
    let recurse = match run.query.recurse(job) {
        Ok(levels) => levels,
        Err(bad) => return run.effects.bad_attr(job, &bad),
    };
    let filters = match filters::named(&run.query, job) {
        Ok(filters) => filters,
        Err(why) => {
            run.effects.bad_attr(job, &BadAttr(why));
            return run.record(job, Outcome::Failed);
        }
    };
    let filter = ChildFilter {
        filters,
        include: run.query.values(job, "include"),
        exclude: [run.query.values(job, "exclude"), run.query.list("ExcludeLink")].concat(),
        copy: [run.query.values(job, "copy"), run.query.list("CopyLinks")].concat(),
        ignore: run.query.ignored(&run.query.values(job, "ignore")),
    };

    match link_tree(run, job, from, to, options, &filter, recurse) {
        // [`Run::mark`] has counted each link.
        Ok(true) => run.record_classes(job, Outcome::Repaired),
        Ok(false) => {}
        Err(error) => {
            run.effects
                .report
                .error(format_args!("Cannot link the children of {}: {error}", to.display()));
            run.record(job, Outcome::Failed);
        }
    }
}

/// Which children of a directory get a link. Those that match `copy` are copied instead.
struct ChildFilter {
    filters: filters::Filters,
    include: Vec<BString>,
    exclude: Vec<BString>,
    copy: Vec<BString>,
    ignore: selection::Ignore,
}

/// Links to the children of one directory, and to those of its subdirectories down to the depth `recurse`. True: a link was made.
fn link_tree(
    run: &mut Run<'_>,
    job: &Job,
    from: &Path,
    to: &Path,
    options: &LinkOptions,
    filter: &ChildFilter,
    recurse: u32,
) -> io::Result<bool> {
    let files = run.effects.files.clone();
    // A missing directory is no error if a service has rejected its creation, or if an earlier step of a dry run might have made it.
    let source = match files.open(to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && run.effects.awaits_held(to) => return Ok(false),
        Err(error)
            if error.kind() == io::ErrorKind::NotFound && run.may_follow(job, from.display(), "links created") =>
        {
            return Ok(false);
        }
        source => source?,
    };

    let mut changed = false;
    for name in files.names(&source, to)? {
        let from = from.join(name.as_path());
        let to = to.join(name.as_path());
        if filter.ignore.covers(&to) {
            continue;
        }

        let Some(meta) = files.look(&source, name.as_bstr(), &to)? else {
            continue;
        };
        if meta.is_dir() && recurse > 0 {
            changed |= link_tree(run, job, &from, &to, options, filter, recurse - 1)?;
            continue;
        }

        let name = name.as_bstr();
        if (!filter.include.is_empty() && !any_matches(&filter.include, name)) || any_matches(&filter.exclude, name) {
            continue;
        }
        if !filter.filters.pass(run, &source, name, &to, &meta) {
            continue;
        }
        if any_matches(&filter.copy, name) {
            super::copy::one_file(run, job, &to, &from);
            continue;
        }

        match link_one(run, job, &from, &to, options) {
            Ok(true) => {
                run.effects.mark(job, Outcome::Repaired);
                changed = true;
            }
            Ok(false) => {}
            Err(error) => {
                run.effects.report.error(format_args!(
                    "Cannot link {} -> {}: {error}",
                    from.display(),
                    to.display()
                ));
                run.record(job, Outcome::Failed);
            }
        }
    }
    Ok(changed)
}

/// Makes one link at `from` that leads to `to`. Returns whether anything was changed.
fn link_one(run: &mut Run<'_>, job: &Job, from: &Path, to: &Path, options: &LinkOptions) -> io::Result<bool> {
    let files = run.effects.files.clone();
    let target = target(&files, from, to, options.kind);
    let arrow = format!("{} -> {}", from.display(), target.to_str_lossy());
    let has_target = exists(&files, from, target.as_bstr());
    let place = match files.place(from) {
        Ok(place) => Some(place),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    let old = match &place {
        Some(place) => files.look_at(place)?,
        None => None,
    };

    // The target is missing. If that is because a service has rejected its creation, the link is held with it.
    if !has_target && !options.allow_dangling {
        let absolute_target = normalize(&from.parent().unwrap_or(Path::new("/")).join(target.as_path()));
        if run.effects.awaits_held(&absolute_target) {
            // The answer is not needed: asking tells the service that this link is part of the change.
            run.effects.is_held(from, Intent::Link(target.as_bstr()));
            return Ok(false);
        }
        let old_link = match old {
            Some(old) if old.is_link() => place.as_ref(),
            _ => None,
        };
        return no_target(run, job, old_link, (from, to, &target), options);
    }

    let is_hard = options.kind == LinkKind::Hard;
    if let (Some(place), Some(old)) = (&place, &old) {
        let is_correct = if is_hard {
            files.meta(to).is_ok_and(|target| target.is_same_file(old))
        } else {
            old.is_link() && files.read_link(place)? == target
        };
        if is_correct {
            return Ok(false);
        }
    }

    // A link that a service has rejected before is not made again. That is asked only if the link could be made: its name is free, or
    // the rule replaces what is there.
    if (old.is_none() || options.force) && run.effects.is_held(from, Intent::Link(target.as_bstr())) {
        return Ok(false);
    }
    if let (Some(place), Some(old)) = (&place, &old) {
        // If the old object is there only because a service has rejected another change of this path, the link waits for that change.
        if run.effects.awaits_held(from) {
            return Ok(false);
        }
        if !clear_name(run, job, place, old, &target, &arrow, options)? {
            return Ok(false);
        }
    }

    if run.query.options.diff {
        let old_target = match (&place, old) {
            (Some(place), Some(old)) if old.is_link() => Some(run.effects.files.read_link(place)?),
            _ => None,
        };
        let kind = if is_hard { "hard link" } else { "link" };
        let old_line = old_target.map(|old| format!("old {kind} {old}"));
        run.effects
            .show(from, old_line.into_iter().chain([format!("new {kind} {target}")]));
    }

    run.effects.say(Notice::NeededBare(format!("Need to link {arrow}")));
    // cfengine 2 prints no second message for a single link that replaces a file.
    let replaces_file = old.is_some_and(|old| !old.is_link()) && !options.of_children && !is_hard;
    let level = if replaces_file { Level::Verbose } else { Level::Inform };
    let verb = if is_hard { "Hardlinking" } else { "Linking" };
    run.effects.say(Notice::DoneAt(level, format!("{verb} files {arrow}")));

    let place = &run.effects.place_with_parents(from)?;
    let operation = if is_hard {
        Operation::HardLink {
            place,
            original: &files.place(to)?,
        }
    } else {
        Operation::Link {
            at: At::of(place),
            target: target.as_bstr(),
            owner: Owner::default(),
        }
    };
    run.effects.change(FileChange::step(operation))?;
    Ok(true)
}

/// The target does not exist: removes an old link where the rule says so, or reports an error. True: it was removed.
fn no_target(
    run: &mut Run<'_>,
    job: &Job,
    old_link: Option<&Place>,
    (from, to, target): (&Path, &Path, &BString),
    options: &LinkOptions,
) -> io::Result<bool> {
    let old_target = match old_link {
        Some(place) => Some(run.effects.files.read_link(place)?),
        None => None,
    };
    if options.remove_dangling
        && let (Some(place), Some(old_target)) = (old_link, &old_target)
    {
        return remove_dead(run, At::of(place), format!("deleted link {old_target}"));
    }

    // It is no error if the link is as the rule wants it, or if this is a dry run in which an earlier step might have created the
    // target.
    let is_wrong = old_target.as_ref() != Some(target);
    if is_wrong && !run.may_follow(job, from.display(), format_args!("created (link to {target})")) && !options.silent {
        run.effects.report.error(format_args!(
            "Error while trying to link {} -> {}: the target {}",
            from.display(),
            to.display(),
            why_missing(&run.effects.files, from, target.as_bstr())
        ));
        run.effects.mark(job, Outcome::Failed);
    }
    Ok(false)
}

/// Removes a link that leads nowhere. `line` is for `--diff`. False: the removal is held.
pub(super) fn remove_dead(run: &mut Run<'_>, at: At<'_>, line: String) -> io::Result<bool> {
    let shown = at.path.display();
    let change = FileChange::new(Operation::unlink(at)).saying(
        format!("Removing dead link {shown}"),
        format!("remove the dead link {shown}"),
    );
    run.effects.change(change.showing([line]).syncing(at.dir))
}

/// Prepares for a link whose name is taken by `old`. Returns whether the link can be made, which needs `force`. An old directory is then
/// moved aside, and an old file is backed up. An old link stays until the new one replaces it. `arrow` is `FROM -> TO`, for messages.
fn clear_name(
    run: &mut Run<'_>,
    job: &Job,
    place: &Place,
    old: &Meta,
    target: &BString,
    arrow: &str,
    options: &LinkOptions,
) -> io::Result<bool> {
    let shown = place.path.display();
    if old.is_link() {
        if !options.force {
            if options.silent {
                return Ok(false);
            }
            let old_target = run.effects.files.read_link(place)?;
            run.effects
                .report
                .inform(format_args!("Old link {shown} points somewhere else. Doing nothing!"));
            run.effects
                .report
                .inform(format_args!("(Link points to {old_target} not {target})"));
            run.effects.left(job);
            return Ok(false);
        }
        run.effects.say(Notice::Done(format!("Removing link {shown}")));
        return Ok(true);
    }

    if options.kind == LinkKind::Hard && !options.silent {
        let text = format_args!("{shown} does not appear to be a hard link to {target}");
        run.effects.report.inform(text);
    }
    if !options.force {
        if options.silent {
            return Ok(false);
        }

        // Reports quote only the first error of a promise.
        let kind = if old.is_dir() { "directory" } else { "file" };
        let arrow_with_force = if options.of_children { "+>!" } else { "->!" };
        run.effects.report.error(format_args!(
            "Error linking {arrow}: a {kind} is in the way ('{arrow_with_force}' replaces it)"
        ));
        run.effects.report.error(format_args!(
            "Cannot make link: {shown} exists and is not a link! (uid {})",
            old.uid()
        ));
        run.effects.mark(job, Outcome::Failed);
        return Ok(false);
    }

    // A hard link to a directory always fails. That is checked first, because each attempt would leave one more backup.
    if options.kind == LinkKind::Hard
        && run
            .effects
            .files
            .node(target.as_path())?
            .is_some_and(|node| node.meta.is_dir())
    {
        return Err(nix::Error::EPERM.into());
    }

    // The message names the plain backup, as in cfengine 2; the file has a time stamp.
    run.effects.say_change(
        format_args!("Moving {shown} to {shown}.cfsaved"),
        format_args!("move {shown} to {shown}.cfsaved"),
    );

    let mut keep = Backup::beside(&place.path);
    keep.stamp = Some(run.query.now.clone());
    keep.made = run.effects.backups_made.clone();
    let saved = keep.name_of(place.name());
    run.effects.report.verbose(format_args!("The backup is {saved}"));

    let at = At::of(place);
    let backup = &keep;
    let is_dir = old.is_dir();
    if is_dir {
        run.effects
            .change(FileChange::step(Operation::SetAside { at, backup, is_dir }))?;
    } else if !run.effects.state.undo().is_watched(at.path) {
        // A watched file gets no backup, because its service would read that too. The journal of the service has the old content.
        run.effects.change(FileChange::step(Operation::BackUp { at, backup }))?;
    }
    Ok(true)
}

/// Whether a target exists, as seen from the link.
fn exists(files: &Planned, from: &Path, target: &BStr) -> bool {
    let whole = from.parent().unwrap_or(Path::new("/")).join(target.as_path());
    // Without the directory of the link, `./../a` can only be resolved as text.
    files.meta(&whole).is_ok() || files.meta(&normalize(&whole)).is_ok()
}

/// Why [`exists`] does not find a target, as the end of a sentence that begins with "the target".
fn why_missing(files: &Planned, from: &Path, target: &BStr) -> String {
    match files.meta(&from.parent().unwrap_or(Path::new("/")).join(target.as_path())) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => format!("cannot be reached: {error}"),
        _ => "does not exist".into(),
    }
}

/// The text of the link.
fn target(files: &Planned, from: &Path, to: &Path, kind: LinkKind) -> BString {
    let bytes = |path: &Path| BString::from(path.as_os_str().as_bytes());
    match kind {
        LinkKind::Symbolic | LinkKind::Hard => bytes(to),
        LinkKind::Absolute => {
            let base = from.parent().unwrap_or(Path::new("/")).join(to);
            // A missing target cannot be resolved, and is used as written.
            bytes(&files.follow(&base).map_or(base, |(real, _)| real))
        }
        LinkKind::Relative => relative(from, to),
    }
}
