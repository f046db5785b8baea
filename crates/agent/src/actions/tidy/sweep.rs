//! Walks the directories of a `tidy` rule. Each is held open while its files are removed, so that nobody can redirect the
//! walk by moving directories.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::{Clock, EmptyDirs, Links, Plan, Size};
use crate::changes::{At, Operation};
use crate::objects::selection;
use crate::records::members::{MemberRecords, Tidied, digest_of_rule};
use crate::reporting::event::program_of;
use crate::run::{FileChange, Planned};
use crate::services::Intent;
use crate::{BytesPath, Job, Outcome, Run};
use dsau_base::sys::{at, process, unix_sockets};
use dsau_transfer::fsx::{Dir, FileAttributes, Meta, any_matches, matches, write_whole};
use dsau_transfer::state::key_of;

/// Levels of directories that are entered; each holds a descriptor.
const MAX_DEPTH: usize = 250;

/// The log in a home directory.
const LOG: &str = ".cfengine.rm";

/// Bytes of the old log that are kept.
const LOG_LIMIT: u64 = 256 << 10;

/// Appends to the log of a home directory. The log is replaced as a whole and belongs to the owner of the directory, who may
/// have put a link there.
fn append_log(home: &Path, deleted: &[BString], now: &jiff::ZonedDateTime) -> io::Result<()> {
    use io::{Read, Seek, SeekFrom};
    let dir = Dir::open(home)?;
    let owner = dir.self_meta()?;
    let mut content = Vec::new();
    match dir.read(LOG.into()) {
        // A file of somebody else, or a hard link, is not read: its content would reach the owner of the directory.
        Ok(old) if !is_owners_log(&at::file_meta(&old)?, owner.uid()) => {}
        Ok(mut old) => {
            let from = old.metadata()?.len().saturating_sub(LOG_LIMIT);
            old.seek(SeekFrom::Start(from))?;
            old.take(LOG_LIMIT).read_to_end(&mut content)?;
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }

    let when = now.strftime("%Y-%m-%d %H:%M:%S").to_string();
    for path in deleted {
        content.extend_from_slice(format!("{when} deleted ").as_bytes());
        content.extend_from_slice(path);
        content.push(b'\n');
    }

    let attributes = FileAttributes {
        mode: 0o600,
        uid: Some(owner.uid()),
        gid: Some(owner.gid()),
        ..FileAttributes::default()
    };
    write_whole(&dir, LOG.into(), &content, &attributes, None).map(|_| ())
}

fn is_owners_log(meta: &Meta, owner: u32) -> bool {
    meta.uid() == owner && meta.nlink() == 1
}

/// Tidies the directories of one rule.
pub fn run(run: &mut Run<'_>, job: &Job, plan: Plan, folders: &[PathBuf]) -> Outcome {
    let mut sweep = Sweep {
        now: run.query.now.timestamp().as_nanosecond(),
        files: run.effects.files.clone(),
        run,
        job,
        plan,
        device: 0,
        removed: 0,
        deleted: Vec::new(),
        members: Vec::new(),
        failed: false,
    };
    for folder in folders {
        sweep.top(folder);
        sweep.log(folder);
    }

    if !sweep.members.is_empty()
        && let Some(store) = sweep.run.effects.state.writable_store()
    {
        // After an error, the next run installs and removes them once more.
        let _ = MemberRecords::update(store, |records| records.tidied.extend(sweep.members));
    }

    match (sweep.removed > 0, sweep.failed) {
        (true, _) => Outcome::Repaired,
        (false, true) => Outcome::Failed,
        (false, false) => Outcome::Kept,
    }
}

/// What is removed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    File,
    Directory,
    DeadLink,
}

struct Sweep<'s, 'r> {
    run: &'s mut Run<'r>,
    job: &'s Job,
    plan: Plan,
    /// In nanoseconds since the epoch.
    now: i128,
    /// The device of the directory at the top, for `xdev=`.
    device: u64,
    removed: u64,
    /// The paths that were removed below the current top, for the log of a home directory.
    deleted: Vec<BString>,
    /// The members of downloads that were removed.
    members: Vec<(String, Tidied)>,
    failed: bool,
    files: Planned,
}

impl Sweep<'_, '_> {
    fn top(&mut self, path: &Path) {
        let dir = match self.files.open(path) {
            Ok(dir) => dir,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return self
                    .run
                    .effects
                    .report
                    .verbose(format_args!("Directory {} does not exist", path.display()));
            }
            Err(error) => return self.fail(path, &error),
        };
        let meta = if self.files.is_empty() {
            dir.self_meta()
        } else {
            self.files.meta(path)
        };
        let meta = match meta {
            Ok(meta) => meta,
            Err(error) => return self.fail(path, &error),
        };
        (self.device, _) = meta.inode();
        self.enter(&dir, path, 0);
        if self.plan.empty_dirs == EmptyDirs::Remove
            && let Ok(place) = self.files.place(path)
        {
            self.remove_dir(&place.dir, place.name(), path, &meta);
        }
    }

    fn enter(&mut self, dir: &Dir, path: &Path, depth: usize) {
        let names = match self.files.names(dir, path) {
            Ok(names) => names,
            Err(error) => return self.fail(path, &error),
        };
        for name in names {
            let here = path.join(name.as_path());
            if self.plan.ignore.covers(&here) {
                continue;
            }
            match self.files.look(dir, name.as_bstr(), &here) {
                Ok(Some(meta)) => {
                    let suspicion = &self.plan.suspicion;
                    suspicion.look(self.run, &here, name.as_bstr(), meta.is_dir());
                    self.object(dir, name.as_bstr(), &here, &meta, depth);
                }
                Ok(None) => {}
                Err(error) => self.fail(&here, &error),
            }

            if self.run.effects.stop.is_some() {
                return;
            }
        }
    }

    fn object(&mut self, dir: &Dir, name: &BStr, path: &Path, meta: &Meta, depth: usize) {
        if meta.is_dir() {
            if !self.may_enter(depth, meta) {
                return;
            }
            match self.files.enter(dir, name, path) {
                Ok(inner) => self.enter(&inner, path, depth + 1),
                Err(error) => return self.fail(path, &error),
            }
            if self.plan.empty_dirs != EmptyDirs::Keep {
                self.remove_dir(dir, name, path, meta);
            }
            return;
        }

        if meta.is_link() {
            let counts_as_file = self.visit_link(dir, name, path, meta, depth);
            if !counts_as_file {
                return;
            }
        }
        if self.is_selected(dir, name, path, meta) && self.is_old_enough(meta) && self.has_size(meta) {
            self.remove(dir, name, path, meta);
        }
    }

    fn may_enter(&self, depth: usize, meta: &Meta) -> bool {
        let (device, _) = meta.inode();
        let is_allowed_device = !self.plan.xdev || device == self.device;
        depth < MAX_DEPTH && u32::try_from(depth).is_ok_and(|depth| depth < self.plan.recurse) && is_allowed_device
    }

    /// Removes a dead link, or enters the directory behind a link, if the rule says so. Returns whether the link is still to be treated
    /// like a file, and so is removed if it matches the rule.
    fn visit_link(&mut self, dir: &Dir, name: &BStr, path: &Path, meta: &Meta, depth: usize) -> bool {
        let target = match self.files.look_through(dir, name, path) {
            Ok(target) => target,
            Err(error) => {
                self.fail(path, &error);
                return false;
            }
        };
        let Some(target) = target else {
            if self.plan.links == Links::Dead || self.run.query.options.delete_stale_links {
                self.discard(At { dir, name, path }, Kind::DeadLink);
                return false;
            }
            return true;
        };
        if !target.is_dir() {
            return true;
        }

        if self.plan.links == Links::Follow {
            // Somebody else's link could lead anywhere.
            if meta.uid() == nix::unistd::geteuid().as_raw() && self.may_enter(depth, &target) {
                match self.files.enter_following(dir, name, path) {
                    // The directory may have been swapped after it was checked, so it is entered only if it is still the same one. A dry
                    // run removes nothing, and needs no such check.
                    Ok(inner)
                        if self.run.effects.dry || inner.self_meta().is_ok_and(|now| now.inode() == target.inode()) =>
                    {
                        self.enter(&inner, path, depth + 1);
                    }
                    Ok(_) => {}
                    Err(error) => self.fail(path, &error),
                }
            }
            return false;
        }
        self.plan.dir_links
    }

    fn is_selected(&mut self, dir: &Dir, name: &BStr, path: &Path, meta: &Meta) -> bool {
        self.plan.patterns.iter().any(|pattern| matches(pattern, name))
            && !any_matches(&self.plan.exclude, name)
            && self.plan.filters.pass(self.run, dir, name, path, meta)
    }

    fn is_old_enough(&self, meta: &Meta) -> bool {
        let time = match self.plan.clock {
            _ if meta.is_dir() => meta.mtime(),
            Clock::Atime => meta.atime(),
            Clock::Mtime => meta.mtime(),
            Clock::Ctime => meta.ctime(),
        };
        self.plan.age == 0 || self.now - time >= self.plan.age
    }

    fn has_size(&self, meta: &Meta) -> bool {
        match self.plan.size {
            Size::AtLeast(least) => meta.size() >= least,
            Size::Below(limit) => meta.size() < limit,
            Size::Empty => meta.size() == 0,
        }
    }

    fn remove(&mut self, dir: &Dir, name: &BStr, path: &Path, meta: &Meta) {
        if meta.is_socket() && unix_sockets::is_in_use(path) {
            let text = format!("{} was not deleted: the socket is in use", path.display());
            return self.run.effects.report.inform(text);
        }

        let Some(compress) = self.plan.compress.clone() else {
            return self.discard(At { dir, name, path }, Kind::File);
        };

        // Only plain files are compressed, and only once.
        if !meta.is_file() || selection::is_compressed(name) {
            return;
        }

        let mut words = process::split(&compress);
        // The program gets a name in the open directory, because the path may lead elsewhere by now.
        words.push(selection::name_argument(path));
        let mut command = process::Command::new(process::Argv::Direct(words));
        command.chdir = Some(dir.proc_path());

        let effects = &mut self.run.effects;
        let shown = path.display();
        if effects.is_held(path, Intent::Remove) {
            return;
        }
        match effects.execute(&command, |report, line| report.say_bytes(crate::Level::Inform, line)) {
            Err(error) => self.fail(path, &error),
            Ok(Some(outcome)) if !outcome.success() => {
                let why = format!(
                    "{} ended with status {}",
                    program_of(&compress.to_str_lossy()),
                    outcome.status
                );
                self.fail(path, &io::Error::other(why));
            }
            Ok(_) => {
                effects.changed_irreversibly(&shown, "compressed");
                effects.say_change(
                    format_args!("Compressing file {shown}"),
                    format_args!("compress file {shown}"),
                );
                self.count(path);
            }
        }
    }

    /// Removes a directory if it is empty, old enough and matches.
    fn remove_dir(&mut self, dir: &Dir, name: &BStr, path: &Path, meta: &Meta) {
        if !self.is_selected(dir, name, path, meta) || !self.is_old_enough(meta) {
            return;
        }
        // The directory of the rule may have been reached through a link. That link must not be removed, so the name itself is looked
        // at.
        let is_dir = matches!(self.files.look(dir, name, path), Ok(Some(meta)) if meta.is_dir());
        let names = self
            .files
            .enter(dir, name, path)
            .and_then(|inner| self.files.names(&inner, path));
        if is_dir && names.is_ok_and(|names| names.is_empty()) {
            self.discard(At { dir, name, path }, Kind::Directory);
        }
    }

    fn discard(&mut self, at: At<'_>, object: Kind) {
        let (done, needed, kind) = match object {
            Kind::File => ("Deleting", "delete", "file"),
            Kind::Directory => ("Deleting", "delete", "directory"),
            Kind::DeadLink => ("Removing dead", "remove dead", "link"),
        };
        let effects = &mut self.run.effects;
        let is_dir = object == Kind::Directory;
        match effects.change(FileChange::new(Operation::Discard { at, is_dir })) {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => return self.fail(at.path, &error),
        }
        if object == Kind::File {
            effects.conflicts.removed_file(&mut effects.report, at.path);
        }

        let shown = at.path.display();
        effects.say_change(
            format_args!("{done} {kind} {shown}"),
            format_args!("{needed} {kind} {shown}"),
        );
        effects.show(at.path, [format!("deleted {kind}")]);
        self.note_member(at.path, is_dir);
        self.count(at.path);
    }

    /// If a download has brought the object, its copy must not bring it again.
    fn note_member(&mut self, path: &Path, is_dir: bool) {
        let effects = &self.run.effects;
        if effects.report.downloads.top_of(&path.to_string_lossy()).is_some()
            && let Ok(Some(entry)) = effects.ledger.get(path)
            && entry.is_member
        {
            let tidied = Tidied {
                rule: digest_of_rule(&self.job.rule),
                digest: if is_dir { None } else { entry.newest().map(String::from) },
            };
            self.members.push((key_of(path.as_os_str().as_bytes()), tidied));
        }
    }

    fn count(&mut self, path: &Path) {
        self.removed += 1;
        if self.plan.log.is_some() && !self.run.effects.dry {
            self.deleted.push(path.as_os_str().as_bytes().into());
        }
        self.run.effects.mark(self.job, Outcome::Repaired);
    }

    /// Lists the removed files for the owner of a home directory.
    fn log(&mut self, folder: &Path) {
        let deleted = std::mem::take(&mut self.deleted);
        let home = self.plan.log.and_then(|levels| folder.ancestors().nth(levels));
        if !deleted.is_empty()
            && let Some(home) = home
            && let Err(error) = append_log(home, &deleted, &self.run.query.now)
        {
            self.fail(&home.join(LOG), &error);
        }
    }

    fn fail(&mut self, path: &Path, error: &io::Error) {
        self.failed = true;
        self.run.effects.mark(self.job, Outcome::Failed);
        self.run
            .effects
            .report
            .error(format_args!("Cannot tidy {}: {error}", path.display()));
    }
}
