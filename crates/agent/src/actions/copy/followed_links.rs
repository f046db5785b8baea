//! The links in a source that a copy follows, so that it installs what they lead to.

use std::path::{Path, PathBuf};

use bstr::BString;

use super::context::CopyContext;
use super::listing::report_unread;
use super::options::LinkType;
use super::source::items::{Item, Items};
use crate::rules::path_text::normalize;
use crate::{BytesPath, Outcome, Run};
use dsau_transfer::fsx::{Kind, Manifest, Select, Source, SourceError, any_matches};

/// Links that lead to links are followed this far.
const MAX_LINKS: usize = 16;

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
pub(super) fn replace(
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
