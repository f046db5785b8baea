//! What the steps of one copy share: its options, its source and destination, and the messages that several steps have.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::destination::{Destination, LastSwept, PrefetchedMetadata};
use super::options::{Compare, CopyKind, CopyOptions, LinkType};
use super::source::items::{Item, Items, join};
use crate::changes::{At, Operation, Owner};
use crate::objects::perms::{DesiredPerms, Enforcement};
use crate::records::ledger::Ledger;
use crate::reporting::notice::Notice;
use crate::rules::path_text::{normalize, relative};
use crate::run::{FileChange, Planned};
use crate::{BytesPath, Job, Level, Outcome, Run};
use dsau_base::sys::threads::FILES_PER_PART;
use dsau_policy::{ClassExpr, Phase};
use dsau_transfer::fsx::{self, Backup, Digests, Dir, EntryRef, Kind, Meta, Place, Source};

/// Wrong permissions are repaired, and the message calls any type of file an "Object".
pub(super) const FIX: Enforcement = Enforcement::Fix("Object");

/// One copy, from one server.
pub(super) struct CopyContext<'c> {
    pub job: &'c Job,
    pub options: &'c CopyOptions,
    /// `localhost`, or the server.
    pub host: String,
    /// The rule's source, then the targets of links that are followed.
    pub roots: Vec<PathBuf>,
    pub destination: Destination,
    /// The path by which the policy knows the destination, if that is another one: the link that will lead to a built release.
    pub alias: Option<PathBuf>,
    /// Changes are only reported: a dry run, or a rule that only warns.
    pub dry: bool,
    pub prefetched: PrefetchedMetadata,
    /// In a dry run: the destination as earlier rules, and this one so far, would have left it.
    pub files: Planned,
    /// Digests of files of this machine.
    pub digests: Rc<Digests>,
    /// The source checks content against the digests in its manifest.
    pub is_verified: bool,
    /// How files are compared. A revision is always compared by content, because the files of an older revision have older times.
    pub compare: Compare,
    /// For each item, by its number: whether it was missing at the destination. The list ends with the last missing item.
    pub created: RefCell<Vec<bool>>,
    /// The paths at which an object of another type is in the way and may not be replaced.
    pub refused: RefCell<Vec<BString>>,
    /// Only for `classdirs=true`, which replaces what it has copied before.
    pub ledger: Option<Rc<Ledger>>,
    /// `classdirs=true`: the links of the host that stand for directories.
    pub followed: Vec<BString>,
    pub last_swept: LastSwept,
    /// With `--diff`: the directories of the source that others cannot enter. Their files are private.
    pub closed_directories: HashSet<BString>,
    /// The last result of [`CopyContext::desired_perms`].
    last_desired: RefCell<Option<(DesiredKey, Rc<DesiredPerms>)>>,
    /// `AutoDefine`: classes, and the patterns of the files whose copy defines them.
    auto_define: Vec<(ClassExpr, BString)>,
}

/// What the desired permissions of an object depend on: mode, owner and group at the source, and whether it is a directory.
type DesiredKey = (u32, u32, u32, bool);

impl<'c> CopyContext<'c> {
    /// A copy whose destination is not opened yet.
    pub fn new(
        run: &mut Run<'_>,
        job: &'c Job,
        options: &'c CopyOptions,
        source: &dyn Source,
        (from, to): (&Path, PathBuf),
        prefetched: PrefetchedMetadata,
    ) -> Self {
        let auto_define = run.query.bound("AutoDefine").into_iter();
        CopyContext {
            closed_directories: HashSet::new(),
            auto_define: auto_define
                .map(|(class, pattern)| (class, run.query.expand(pattern.as_bstr())))
                .collect(),
            job,
            options,
            host: source.name().to_string(),
            roots: vec![from.to_path_buf()],
            destination: Destination::Missing(to),
            alias: None,
            dry: run.effects.dry || options.warn,
            prefetched,
            files: run.effects.files.clone(),
            digests: run.effects.state.digests(),
            is_verified: source.vouches(),
            compare: if source.revision().is_some() {
                Compare::Content
            } else {
                options.compare
            },
            created: RefCell::default(),
            refused: RefCell::default(),
            ledger: None,
            followed: Vec::new(),
            last_swept: LastSwept::default(),
            last_desired: RefCell::default(),
        }
    }

    /// Defines the classes that `AutoDefine` has for a file that is about to be copied.
    pub fn auto_define(&self, run: &mut Run<'_>, path: &Path) {
        for (class, pattern) in &self.auto_define {
            if fsx::matches(pattern, path.as_os_str().as_encoded_bytes()) {
                run.effects.report.inform(format_args!(
                    "Image {pattern} was set to autodefine class {}",
                    class.text()
                ));
                run.define(class.text());
            }
        }
    }

    /// Whether the copy plans its changes for later rules to see. It does in a dry run, unless the rule only warns.
    pub fn plans(&self, run: &Run<'_>) -> bool {
        run.effects.dry && !self.options.warn
    }

    /// Whether neither the content of an object nor its digest may be shown.
    pub fn is_secret(&self, item: &Item<'_>) -> bool {
        // Among the values, the secrets are the files in subdirectories.
        item.entry.is_secret() || (self.options.kind == CopyKind::Values && item.rel.contains(&b'/'))
    }

    /// Whether the change of a file is shown line by line.
    pub fn shows_diff(&self, run: &Run<'_>, item: &Item<'_>) -> bool {
        run.query.options.diff && item.entry.download_depth().is_none()
    }

    /// Whether an event gets the digests of a file, which costs reading it.
    pub fn reports_digests(&self, run: &Run<'_>, item: &Item<'_>) -> bool {
        run.effects.report.wants_digests() && item.entry.download_depth().is_none()
    }

    /// Notes that an item was missing at the destination, so that the ledger records it as created by the copy.
    pub fn note_created(&self, item: &Item<'_>) {
        let mut created = self.created.borrow_mut();
        let count = created.len().max(item.number + 1);
        created.resize(count, false);
        created[item.number] = true;
    }

    /// Whether [`CopyContext::note_created`] was called for an item.
    pub fn is_created(&self, item: &Item<'_>) -> bool {
        self.created.borrow().get(item.number) == Some(&true)
    }

    /// The target that the copy of a link gets.
    pub fn link_target(&self, item: &Item<'_>) -> BString {
        let source = self.source_path(item);
        let target = item.entry.target;
        match self.options.links.link_type {
            LinkType::Absolute => {
                let whole = normalize(&source.parent().unwrap_or(Path::new("/")).join(target.as_path()));
                whole.as_os_str().as_bytes().into()
            }
            LinkType::Relative => relative(&source, target.as_path()),
            // A link of a download keeps its target exactly as it was released.
            _ if item.entry.download_depth().is_some() => target.into(),
            // cfengine 2 writes a bare name with `./` before it.
            _ if !target.starts_with(b"/") && !target.starts_with(b".") => [b"./", target.as_bytes()].concat().into(),
            _ => target.into(),
        }
    }

    /// Whether a dry run reports a file only after its content has been validated.
    pub fn validates_preview(&self, run: &Run<'_>) -> bool {
        self.plans(run) && self.options.validate.is_some()
    }

    /// The path of an object at the source, for messages.
    pub fn source_path(&self, item: &Item<'_>) -> PathBuf {
        join(&self.roots[item.root], item.entry.path)
    }

    /// The name of an object at the source.
    pub fn source_name<'i>(&'i self, item: &'i Item<'_>) -> &'i BStr {
        let path = item.entry.path;
        if path.is_empty() {
            let name = self.roots[item.root].file_name();
            return name.map_or(b"".as_bstr(), |name| name.as_bytes().as_bstr());
        }
        let start = path.rfind_byte(b'/').map_or(0, |slash| slash + 1);
        path[start..].as_bstr()
    }

    /// The path of an object at the destination, for messages.
    pub fn target_path(&self, rel: &BStr) -> PathBuf {
        join(self.destination.path(), rel)
    }

    /// The path by which the rules of `files:` and `directories:` name an object.
    pub fn named_path(&self, rel: &BStr) -> PathBuf {
        join(self.alias.as_deref().unwrap_or(self.destination.path()), rel)
    }

    /// The open directory that holds an object of the destination, and the object's name in it. `None` where the directory
    /// does not exist, which only happens in a dry run.
    pub fn parent_of<'r>(&'r self, rel: &'r BStr) -> io::Result<Option<(Arc<Dir>, &'r BStr)>> {
        match &self.destination {
            Destination::Object(place) => Ok(Some((Arc::clone(&place.dir), place.name()))),
            // A dry run has planned changes, so the directory may exist only in the plan.
            Destination::Tree(..) if !self.files.is_empty() => match self.files.place(&self.target_path(rel)) {
                Ok(place) => {
                    // The name is the end of `rel`, and is borrowed from there.
                    let name_start = rel.len().saturating_sub(place.name.len());
                    Ok(Some((place.dir, rel[name_start..].as_bstr())))
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            },
            Destination::Tree(dirs, _) => match dirs.parent_of(rel) {
                Ok(found) => Ok(Some(found)),
                Err(error) if self.options.warn && error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            },
            Destination::Missing(_) => Ok(None),
        }
    }

    /// As [`CopyContext::parent_of`], with the path for messages.
    pub fn place_of(&self, rel: &BStr) -> io::Result<Option<Place>> {
        let place = self.parent_of(rel)?.map(|(dir, name)| Place {
            dir,
            name: name.to_owned(),
            path: self.target_path(rel),
        });
        Ok(place)
    }

    /// Reads the metadata of a large tree ahead, unless that was done with its listing. It is also left out if a dry run has planned
    /// changes, which the disk does not show.
    pub fn prefetch(&mut self, items: &Items) {
        if let Destination::Tree(dirs, _) = &self.destination
            && items.len() > FILES_PER_PART
            && self.prefetched.is_empty()
            && self.files.is_empty()
        {
            self.prefetched = PrefetchedMetadata::read(dirs.top(), items.len(), |number| items.at(number).rel);
        }
    }

    /// The metadata of an object of the destination, from the prefetched ones where it is among them.
    pub fn look(&self, rel: &BStr, dir: &Dir, name: &BStr) -> io::Result<Option<Meta>> {
        if !self.files.is_empty() {
            return self.files.look(dir, name, &self.target_path(rel));
        }
        match self.prefetched.of(rel) {
            Some(meta) => Ok(meta),
            None => dir.look(name),
        }
    }

    /// Mode and owner that an object should have. The last result is cached, because the next object usually gets the same.
    pub fn desired_perms(&self, entry: &EntryRef<'_>) -> Rc<DesiredPerms> {
        let key = (entry.mode, entry.uid, entry.gid, entry.kind == Kind::Dir);
        let mut last = self.last_desired.borrow_mut();
        match &*last {
            Some((last_key, desired)) if *last_key == key => Rc::clone(desired),
            _ => {
                let desired = Rc::new(self.options.desired_perms(entry));
                *last = Some((key, Rc::clone(&desired)));
                desired
            }
        }
    }

    /// Reports what a dry run would do, or what a rule that only warns leaves undone. cfengine 2 prints such lines without
    /// a prefix.
    pub fn report_needed(&self, run: &mut Run<'_>, text: &str) {
        run.effects
            .report
            .bare(Level::Silent, dsau_base::log::clean(text).as_bytes());
        self.record_needed(run);
    }

    /// Counts an object that differs and is left as it is.
    pub fn record_needed(&self, run: &mut Run<'_>) {
        if run.effects.dry {
            self.record_repaired(run)
        } else {
            run.effects.left(self.job)
        }
    }

    /// Counts an object that is as it should be.
    pub fn record_kept(&self, run: &mut Run<'_>) {
        if self.options.warn {
            run.effects.record_without_classes(self.job, Outcome::Kept)
        } else {
            run.record(self.job, Outcome::Kept)
        }
    }

    /// Counts an object that was repaired, or would be: a dry run sets the classes too, to show which rules would follow. A
    /// rule that only warns sets none.
    pub fn record_repaired(&self, run: &mut Run<'_>) {
        if self.options.warn {
            run.effects.mark(self.job, Outcome::Repaired)
        } else {
            run.record(self.job, Outcome::Repaired)
        }
    }

    /// Whether a dry run reads the content as the policy of its main phase.
    pub fn previews_policy(&self, run: &Run<'_>) -> bool {
        let inputs = run.query.machine.inputs();
        let path = self.destination.path();
        run.effects.dry && run.query.phase == Phase::Update && (path.starts_with(inputs) || inputs.starts_with(path))
    }

    /// As [`CopyContext::report_needed`], for an object that does not exist.
    pub fn report_missing(&self, run: &mut Run<'_>, item: &Item<'_>, path: &Path) {
        if !run.effects.dry {
            let source = self.source_path(item);
            let text = format!("Image file {} is non-existent", path.display());
            run.effects.report.say(Level::Silent, text);
            let text = format!("(should be copy of {})", source.display());
            run.effects.report.say(Level::Silent, text);
            return run.effects.left(self.job);
        }
        self.report_needed(run, &missing(path));
    }

    /// Reports that something of another type is in the way, and may not be replaced.
    pub fn report_type_mismatch(&self, run: &mut Run<'_>, item: &Item<'_>, to: &Path, why: Option<&str>) {
        run.effects.report.error(format_args!(
            "Image exists but src/dest type mismatch source={}, dest={}{}",
            self.source_path(item).display(),
            to.display(),
            why.map_or_default(|why| format!(": {why}"))
        ));
        run.record(self.job, Outcome::Failed);
    }

    /// How the old file at a path is backed up, if at all.
    pub fn backup_of(&self, run: &mut Run<'_>, path: &Path) -> Option<Backup> {
        let backup = self.options.backup(path, &run.effects.backups_made)?;
        if is_as_released(run, path) {
            return None;
        }
        // Without a repository, the backup would lie beside the file. A service that watches the file could read the backup too, so none
        // is made.
        if backup.repository.is_none() && run.effects.state.undo().is_watched(path) {
            return None;
        }
        Some(backup)
    }

    /// Moves an object of another type out of the way. With `replaced_by_rename`, the new object is about to be renamed over it.
    /// The old one then only gets a backup name in addition, so that the path exists at all times.
    pub fn set_aside(&self, run: &mut Run<'_>, place: &Place, replaced_by_rename: bool) -> io::Result<()> {
        let mut backup = Backup::beside(&place.path);
        backup.stamp = self.options.backup_stamp();
        backup.made = run.effects.backups_made.clone();
        self.destination.close();
        let at = At::of(place);
        let backup = &backup;
        let done = format!("Moving {} to {}", at.path.display(), at.aside(backup).display());
        run.effects.say(Notice::Done(done));

        let is_dir = self.files.look_at(place)?.ok_or(nix::Error::ENOENT)?.is_dir();
        if is_dir || !replaced_by_rename {
            run.effects
                .change(FileChange::step(Operation::SetAside { at, backup, is_dir }))?;
        } else if !run.effects.state.undo().is_watched(at.path) {
            run.effects.change(FileChange::step(Operation::BackUp { at, backup }))?;
        }
        Ok(())
    }

    /// Makes a directory of the tree. By itself that defines no class.
    pub fn make_directory(
        &self,
        run: &mut Run<'_>,
        place: &Place,
        mode: u32,
        desired: &DesiredPerms,
    ) -> io::Result<()> {
        if run.effects.dry {
            run.effects.mark(self.job, Outcome::Repaired);
        }
        let at = At::of(place);
        let operation = match self.initial_owner(desired) {
            Some(owner) => Operation::Directory {
                at,
                mode,
                owner,
                is_atomic: true,
            },
            None => Operation::directory(at, mode),
        };
        run.effects.change(creation(operation)).map(drop)
    }

    /// The owner with which a directory is created. No later run repairs a directory of golden files, so it must be right from the start.
    /// Other copies get `None`: they set the owner afterwards, with the messages of cfengine 2.
    pub fn initial_owner(&self, desired: &DesiredPerms) -> Option<Owner> {
        if !self.options.is_class_dirs() {
            return None;
        }
        Some(Owner {
            uid: desired.owners.first().copied(),
            gid: desired.groups.first().copied(),
        })
    }
}

/// Whether a file is as a download has brought it. The master has that content, so it needs no backup.
pub(super) fn is_as_released(run: &Run<'_>, path: &Path) -> bool {
    let compare = || {
        let entry = run.effects.ledger.get(path).ok()?.filter(|entry| entry.is_member)?;
        let place = Place::of(path).ok()?;
        entry.is_unchanged(&place.dir, place.name(), &place.look().ok()??).ok()
    };
    run.effects.report.is_in_download(path) && compare() == Some(true)
}

/// The message of a dry run for an object that the destination lacks.
pub(super) fn missing(path: &Path) -> String {
    format!("Need this: {} wasn't at destination (copying)", path.display())
}

/// The change that creates an item. The caller has made sure that no service has rejected the item (see [`super::held`]).
pub(super) fn creation(operation: Operation<'_>) -> FileChange<'_> {
    FileChange::step(operation).before(Notice::NeededBare(missing(operation.path())))
}
