//! What a `classdirs=true` rule has copied from revisions of a master. A file that the rule created is removed when a later
//! revision lacks it, unless somebody has changed it since.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice, ByteVec};
use serde::{Deserialize, Serialize};

use super::context::{CopyContext, Item};
use super::decide::Fetch;
use super::taken_paths::TakenPaths;
use super::{elements, special};
use crate::services::Intent;
use crate::{BytesPath, Job, Level, Outcome, Run};
use dsau_policy::Section;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_transfer::fsx::{self, Dir, Kind, Meta, Revision, Select, Source, SourceError};
use dsau_transfer::state::{Store, key_of};

pub(super) const DIR: &str = "classdirs";
/// Versions of a file that are remembered: the newest may have failed to arrive, or have been reverted.
const MAX_DIGESTS: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Copied {
    /// The class directory.
    from: String,
    /// The path was free when the rule first wrote it.
    pub created: bool,
    /// Of the content of a file, or the target of a link; none for a directory.
    digests: Vec<String>,
}

impl Copied {
    pub fn is_blank(&self) -> bool {
        self.digests.is_empty()
    }

    pub fn note(&mut self, is_new: bool, digest: Option<[u8; 32]>) {
        self.created |= is_new;
        if let Some(digest) = digest.as_ref().map(short) {
            self.digests.retain(|known| *known != digest);
            self.digests.insert(0, digest);
            self.digests.truncate(MAX_DIGESTS);
        }
    }
}

pub(super) struct Ledger {
    store: Store,
    /// The file of the entries. Another one has the last revision that left nothing to remove, so that a run without changes
    /// need not read them.
    name: String,
    revision: Revision,
    is_current: bool,
    /// By the path below the destination; read when first needed.
    entries: Option<BTreeMap<String, Copied>>,
    is_dry: bool,
}

pub(super) fn short(digest: &[u8; 32]) -> String {
    blake3::Hash::from_bytes(*digest).to_hex()[..32].to_string()
}

/// What the names of the state files of a rule begin with.
pub(super) fn name_of(job: &Job) -> String {
    short(blake3::hash(&bstr::join([0], [&job.object, &job.other])).as_bytes())
}

impl Ledger {
    /// `None` without staging, or without a state directory.
    pub fn open(run: &Run<'_>, job: &Job, source: &dyn Source) -> Option<Ledger> {
        let revision = source.revision()?.clone();
        let store = Store::reading(&run.effects.state.store()?.dir().join(DIR));
        let name = name_of(job);
        let checked = Store::peek::<String>(&store.dir().join(format!("{name}.revision")))
            .ok()
            .flatten();
        Some(Ledger {
            is_current: checked.as_ref() == Some(&revision.id),
            store,
            name,
            revision,
            entries: None,
            is_dry: run.effects.dry,
        })
    }

    /// A damaged file reads as empty: then nothing is removed.
    fn entries(&mut self) -> io::Result<&mut BTreeMap<String, Copied>> {
        let entries = match self.entries.take() {
            Some(entries) => entries,
            None => self.store.read(&self.name)?.0,
        };
        Ok(self.entries.insert(entries))
    }

    fn save(&self) -> io::Result<()> {
        let Some(entries) = self.entries.as_ref().filter(|_| !self.is_dry) else {
            return Ok(());
        };
        let store = Store::open(self.store.dir())?;
        store
            .update(&self.name, |old: &mut BTreeMap<String, Copied>| old.clone_from(entries))
            .map(drop)
    }

    /// Records the objects of one class directory, before its files are installed. `inherited` are the keys of the destinations
    /// that another rule has created.
    pub fn record(
        &mut self,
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
        let entries = self.entries()?;
        let mut has_changed = false;
        for item in items.iter().filter(|item| item.root == 0 && !item.rel.is_empty()) {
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
            has_changed |= *entry != before;
        }
        if has_changed { self.save() } else { Ok(()) }
    }

    /// Removes what the revision no longer has. Only for a listing without errors.
    pub fn remove_dropped(
        mut self,
        run: &mut Run<'_>,
        job: &Job,
        source: &mut dyn Source,
        taken: &TakenPaths,
    ) -> Result<(), SourceError> {
        if self.is_current {
            return Ok(());
        }
        let unlisted = self
            .entries()?
            .iter()
            .filter(|(key, _)| !taken.has(Vec::unescape_bytes(key).as_bstr()));
        // Files come before their directories.
        let unlisted: Vec<(String, Copied)> = unlisted
            .rev()
            .map(|(key, entry)| (key.clone(), entry.clone()))
            .collect();
        let (mut is_settled, mut has_changed) = (true, false);
        for (key, entry) in unlisted {
            let rel = BString::from(Vec::unescape_bytes(&key));
            let from = job
                .path()
                .join(Vec::unescape_bytes(&entry.from).as_bstr().as_path())
                .join(rel.as_path());
            // Its class may have ceased to hold, or the rule may exclude it now.
            if !is_missing(source, &from)? {
                continue;
            }
            match self.remove(run, job, rel.as_bstr(), &entry) {
                // The entry stays until a later run finds the file gone: a service may still revert the removal.
                Ok(true) => is_settled = false,
                Ok(false) => has_changed |= self.entries()?.remove(&key).is_some(),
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
        if !self.is_dry {
            let id = if is_settled { self.revision.id.as_str() } else { "" };
            Store::open(self.store.dir())?
                .update(&format!("{}.revision", self.name), |old: &mut String| *old = id.into())?;
        }
        Ok(())
    }

    /// False if the object is gone, or stays for good.
    fn remove(&self, run: &mut Run<'_>, job: &Job, rel: &BStr, entry: &Copied) -> io::Result<bool> {
        let path = job.other.as_path().join(rel.as_path());
        if elements::take_over(run, &path, entry)? {
            return Ok(false);
        }
        let (dir, name) = match Dir::open(job.other.as_path()).and_then(|top| top.parent_of(rel)) {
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
        if !entry.created || !entry.digests.is_empty() {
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
    let copies = run.query.rules(Section::Copy);
    let mut destinations = copies
        .iter()
        .filter(|rule| run.query.could_hold(&rule.class))
        .filter_map(|rule| rule.attrs.get("destination"));
    if run.query.is_edited(path) || destinations.any(|to| run.query.expand(to.value.as_bstr()).as_path() == path) {
        return Ok(Some("another rule manages it"));
    }
    let digest = match meta {
        meta if meta.is_link() => Some(*blake3::hash(&dir.read_link(name)?).as_bytes()),
        meta if meta.is_file() => Some(fsx::digest_of(dir.read(name)?)?),
        _ => None,
    };
    let is_known = digest.is_some_and(|digest| entry.digests.contains(&short(&digest)));
    Ok((!is_known).then_some("it was changed on this host"))
}
