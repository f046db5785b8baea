//! What a `classdirs=true` rule has copied from revisions of a master. A file that the rule created is removed when a later
//! revision lacks it, unless somebody has changed it since.

use std::collections::HashSet;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice, ByteVec};

use super::context::{CopyContext, Item};
use super::copied::{Copied, CopiedPaths, short};
use super::decide::Fetch;
use super::destination::OpenDirs;
use super::host_links::HostLinks;
use super::options::CopyOptions;
use super::taken_paths::TakenPaths;
use super::{elements, special};
use crate::services::Intent;
use crate::{BytesPath, Job, Level, Outcome, Run};
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::{Rule, Section};
use dsau_transfer::fsx::{Dir, Kind, Meta, Revision, Select, Source, SourceError};
use dsau_transfer::state::{Store, key_of};

pub(super) const DIR: &str = "classdirs";

pub(super) struct Ledger {
    pub copied: Rc<CopiedPaths>,
    /// Without staging only links are recorded, to tell them from those of the host, and nothing is removed.
    revision: Option<Revision>,
    /// This revision has left nothing to remove, so that a run without changes need not read the entries.
    is_current: bool,
    is_read_only: bool,
}

/// What the names of the state files of a rule begin with.
pub(super) fn name_of(job: &Job) -> String {
    short(blake3::hash(&bstr::join([0], [&job.object, &job.other])).as_bytes())
}

impl Ledger {
    pub fn open(run: &Run<'_>, job: &Job, options: &CopyOptions, source: &dyn Source) -> Ledger {
        let state = run.effects.state.store();
        let revision = source.revision().filter(|_| state.is_some() && !options.warn).cloned();
        let dir = state
            .map_or_else(|| run.query.paths.state(), |store| store.dir().into())
            .join(DIR);
        let name = name_of(job);
        let checked = || {
            Store::peek::<String>(&dir.join(format!("{name}.revision")))
                .ok()
                .flatten()
        };
        Ledger {
            is_current: revision
                .as_ref()
                .is_some_and(|revision| checked().as_ref() == Some(&revision.id)),
            copied: Rc::new(CopiedPaths::new(Store::reading(&dir), name)),
            revision,
            is_read_only: run.effects.dry || options.warn || state.is_none(),
        }
    }

    fn save(&self) -> io::Result<()> {
        if self.is_read_only { Ok(()) } else { self.copied.save() }
    }

    /// Records the objects of one class directory, before its files are installed. `inherited` are the keys of the destinations
    /// that another rule has created.
    pub fn record(
        &self,
        copy: &CopyContext<'_>,
        items: &[Item],
        wanted: &[Fetch],
        inherited: &HashSet<String>,
    ) -> io::Result<()> {
        let created = copy.created.borrow();
        let is_inherited = |item: &Item| {
            !inherited.is_empty()
                && inherited.contains(&key_of(copy.target_path(item.rel.as_ref()).as_os_str().as_bytes()))
        };
        if self.is_current && wanted.is_empty() && created.is_empty() {
            return Ok(());
        }
        let created: HashSet<&BString> = created.iter().collect();
        let from = key_of(copy.roots[0].file_name().unwrap_or_default().as_bytes());
        let refused = copy.refused.borrow();
        let is_recorded = |item: &&Item| {
            item.root == 0
                && !item.rel.is_empty()
                && (self.revision.is_some() || item.entry.kind == Kind::Link)
                && !refused.iter().any(|top| item.rel.as_path().starts_with(top.as_path()))
        };
        let mut has_changed = false;
        for item in items.iter().filter(is_recorded) {
            let mut entries = self.copied.entries()?;
            let (key, is_new) = (key_of(&item.rel), created.contains(&item.rel) || is_inherited(item));
            let digest = match item.entry.kind {
                Kind::File => item.entry.digest,
                Kind::Link => Some(*blake3::hash(&special::target(copy, item)).as_bytes()),
                Kind::Dir if is_new || entries.contains_key(&key) => None,
                _ => continue,
            };
            let entry = entries.entry(key).or_default();
            let before = entry.clone();
            entry.from.clone_from(&from);
            entry.note(is_new, digest);
            entry.is_dir = item.entry.kind == Kind::Dir;
            has_changed |= *entry != before;
        }
        if has_changed { self.save() } else { Ok(()) }
    }

    /// Removes what the revision no longer has. Only for a listing without errors.
    pub fn remove_dropped(
        &self,
        run: &mut Run<'_>,
        (job, options): (&Job, &CopyOptions),
        source: &mut dyn Source,
        (taken, links): (&TakenPaths, &mut HostLinks),
    ) -> Result<(), SourceError> {
        let Some(revision) = self.revision.as_ref().filter(|_| !self.is_current) else {
            return Ok(());
        };
        let is_unlisted = |(key, _): &(&String, &Copied)| {
            let rel = BString::from(Vec::unescape_bytes(key));
            taken.provider(&links.resolve(rel.as_bstr())) != Some(rel.as_bstr())
                && options.has_turn(job.other.as_path(), &rel)
        };
        // Files come before their directories.
        let unlisted: Vec<(String, Copied)> = self
            .copied
            .entries()?
            .iter()
            .filter(is_unlisted)
            .rev()
            .map(|(key, entry)| (key.clone(), entry.clone()))
            .collect();
        let (mut is_settled, mut has_changed) = (true, false);
        for (key, entry) in unlisted {
            let rel = BString::from(Vec::unescape_bytes(&key));
            links.inspect_above(rel.as_bstr())?;
            // It has moved, as from `lib` to `usr/lib`, and is still the same object here.
            if let Some(golden) = taken.provider(&links.resolve(rel.as_bstr())) {
                let (mut entries, created) = (self.copied.entries()?, entry.created);
                entries.remove(&key);
                entries.entry(key_of(golden)).or_insert(entry).note(created, None);
                has_changed = true;
                continue;
            }
            let from = job
                .path()
                .join(Vec::unescape_bytes(&entry.from).as_bstr().as_path())
                .join(rel.as_path());
            // Its class may have ceased to hold, or the rule may exclude it now.
            if !taken.is_covered(rel.as_bstr()) && !is_missing(source, &from)? {
                continue;
            }
            match self.remove(run, job, (rel.as_bstr(), links), &entry) {
                // The entry stays until a later run finds the file gone: a service may still revert the removal.
                Ok(true) => is_settled = false,
                Ok(false) if taken.is_covered(rel.as_bstr()) => {}
                Ok(false) => has_changed |= self.copied.entries()?.remove(&key).is_some(),
                Err(error) => {
                    is_settled = false;
                    let path = job.other.as_path().join(rel.as_path());
                    run.effects
                        .report
                        .error(format_args!("Cannot remove {}: {error}", path.display()));
                    run.record(job, Outcome::Failed);
                }
            }
        }
        if has_changed {
            self.save()?;
        }
        if !self.is_read_only && !options.only_prerequisites {
            let id = if is_settled { revision.id.as_str() } else { "" };
            Store::open(self.copied.store.dir())?
                .update(&format!("{}.revision", self.copied.name), |old: &mut String| {
                    *old = id.into()
                })?;
        }
        Ok(())
    }

    /// False if the object is gone, or stays for good.
    fn remove(
        &self,
        run: &mut Run<'_>,
        job: &Job,
        (rel, links): (&BStr, &HostLinks),
        entry: &Copied,
    ) -> io::Result<bool> {
        let path = job.other.as_path().join(rel.as_path());
        if elements::take_over(run, &path, entry)? {
            return Ok(false);
        }
        if links.is_behind_other_link(rel) || run.effects.dry && !matches!(run.effects.files.node(&path), Ok(Some(_))) {
            return Ok(false);
        }
        let top = Dir::open(job.other.as_path()).map(|top| OpenDirs::following(top, links.followed()));
        let (dir, name) = match top.and_then(|top| top.parent_of(rel)) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(false);
            }
            other => other?,
        };
        remove(run, job, (&dir, name, &path), entry, "is no longer on the master")
    }
}

/// False if the object is gone, or stays for good. `state` says of it why it is removed.
pub(super) fn remove(
    run: &mut Run<'_>,
    job: &Job,
    (dir, name, path): (&Dir, &BStr, &Path),
    entry: &Copied,
    state: &str,
) -> io::Result<bool> {
    let Some(meta) = dir.look(name)? else { return Ok(false) };
    let shown = path.display();
    if meta.is_dir() {
        let is_empty = || {
            let files = &run.effects.files;
            files
                .enter(dir, name, path)
                .and_then(|dir| files.names(&dir, path))
                .is_ok_and(|names| names.is_empty())
        };
        if !entry.created || !(entry.is_dir || entry.is_blank()) {
            return Ok(false);
        }
        if !is_empty() {
            return Ok(run.effects.state.services.has_held_below(path));
        }
    } else if let Some(why) = reason_to_keep(run, (dir, name, path), &meta, entry)? {
        let text = format_args!("{shown} {state}, but was not removed: {why}");
        run.effects.report.say(Level::Silent, text);
        return Ok(false);
    }
    if run.effects.is_held(path, Intent::Remove) {
        return Ok(true);
    }
    let why = format!("it {state}");
    run.effects.say_change(
        format_args!("Removing {shown}: {why}"),
        format_args!("remove {shown}: {why}"),
    );
    run.effects.show(path, ["deleted".to_string()]);
    if run.effects.dry {
        run.effects.plan_removal(path);
    } else {
        let remove = || {
            if meta.is_dir() {
                dir.rmdir(name)
            } else {
                dir.unlink(name)
            }
        };
        run.effects.with_undo((dir, name, path), remove)?;
    }
    run.define(super::class_dirs::changed_class(path).as_bstr());
    run.record(job, Outcome::Repaired);
    Ok(true)
}

/// Whether the source has neither this path nor a template for it. One that the server refuses to list may exist.
fn is_missing(source: &mut dyn Source, path: &Path) -> Result<bool, SourceError> {
    let template = BString::from([path.as_os_str().as_bytes(), TEMPLATE_SUFFIX].concat());
    for path in [path, template.as_path()] {
        match source.manifest(path, &Select::default()) {
            Err(SourceError::Missing) => {}
            Err(error @ SourceError::Unreachable(_)) => return Err(error),
            _ => return Ok(false),
        }
    }
    Ok(true)
}

fn reason_to_keep(
    run: &Run<'_>,
    (dir, name, path): (&Dir, &BStr, &Path),
    meta: &Meta,
    entry: &Copied,
) -> io::Result<Option<&'static str>> {
    if !entry.created {
        return Ok(Some("it existed before it was first copied"));
    }
    let query = &run.query;
    let manages = |rule: &Rc<Rule>| {
        let is_read = rule.attrs.get("server").is_none()
            && query
                .iterate(rule.promiser.as_bstr())
                .iter()
                .any(|top| path.starts_with(top.as_path()));
        let destination = rule.attrs.get("destination");
        is_read || destination.is_some_and(|to| query.expand(to.value.as_bstr()).as_path() == path)
    };
    let rules = [Section::Copy, Section::EditFiles]
        .map(|section| query.rules(section))
        .concat();
    if rules.iter().filter(|rule| query.could_hold(&rule.class)).any(manages) {
        return Ok(Some("another rule manages it"));
    }
    Ok((!entry.is_unchanged(dir, name, meta)?).then_some("it was changed on this host"))
}
