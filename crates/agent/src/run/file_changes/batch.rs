//! Installs the files of a copy together. Each is written under a temporary name first; then many are synced at once,
//! which takes about as long as syncing one, and renamed. Policy files are installed all or none: see
//! [`crate::revisions::policy_journal`].

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::background_writer::{BackgroundWriter, WriteJob};
use crate::changes::undo::{ExpectedFile, PendingChange, Undo};
use crate::reporting::event::Digest;
use crate::revisions::policy_journal::{PolicyJournal, Rename};
use crate::run::Node;
use crate::{BytesPath, Job, Outcome, Run};
use dsau_base::sys::threads::{Tick, for_each};
use dsau_policy::Phase;
use dsau_policy::role_paths::ROLES;
use dsau_transfer::fsx::{self, Backup, Digests, Dir, FileAttributes, Meta, Place, Saved, SavedLink, Sync};

// A batch is installed when it reaches one of these limits.
const MAX_FILES: usize = 4096;
const MAX_BYTES: u64 = 256 << 20;
/// Each directory of a batch is held open.
const MAX_DIRS: usize = 256;

/// Files that are complete under their temporary names, and wait to be installed together.
#[derive(Debug)]
pub struct InstallBatch {
    /// These are policy files: the batch is never full, so that all come together.
    is_policy: bool,
    /// Only for policy files, and only if there is a state directory.
    journal: Option<PolicyJournal>,
    sync: Sync,
    files: VecDeque<BatchFile>,
    bytes: u64,
    dirs: Vec<Arc<Dir>>,
    /// Writes the small files.
    writer: BackgroundWriter,
    /// Learns the digests of installed files, so that the next run need not read them.
    digests: Rc<Digests>,
}

/// A file of a batch. The fields that only a replaced file needs are boxed, because the largest batches are those of new files.
#[derive(Debug)]
struct BatchFile {
    place: Place,
    temp: BString,
    backup: Option<Backup>,
    report: InstallReport,
    /// Its entry in the undo log.
    logged: Option<PendingChange>,
    /// The backup that was made of the old file.
    saved: Option<Box<Saved>>,
}

/// What is reported of a file once it is installed.
#[derive(Debug, Default)]
pub struct InstallReport {
    /// Where it comes from: `HOST:PATH`.
    pub source: String,
    /// The object that it replaces.
    pub old: Option<Box<Node>>,
    /// Messages at inform level.
    pub messages: Vec<String>,
    /// For a golden file: the path whose classes it defines.
    pub golden_path: Option<PathBuf>,
    /// The rule compares content, so it restores that of the source in every run.
    pub restores: bool,
    /// Digests of the old and the new content, for events; none where nobody listens.
    pub digests: Option<(Option<Digest>, Digest)>,
    /// The digest of the new content.
    pub digest: Option<[u8; 32]>,
    /// For the undo log; none where the digest is not known before the content is written.
    pub expected: Option<ExpectedFile>,
}

impl InstallBatch {
    /// An empty batch for a copy to `to`. What the update phase copies into the directories of inputs and roles is policy.
    pub fn for_copy(run: &mut Run<'_>, to: &Path) -> InstallBatch {
        let inputs = run.query.paths.inputs();
        let is_policy =
            run.query.phase == Phase::Update && (to.starts_with(&inputs) || to == inputs.with_file_name(ROLES));
        let store = if is_policy { run.effects.state.store() } else { None };
        InstallBatch {
            is_policy,
            journal: store.cloned().map(PolicyJournal::new),
            sync: if is_policy { Sync::Full } else { run.effects.sync },
            files: VecDeque::new(),
            bytes: 0,
            dirs: Vec::new(),
            writer: BackgroundWriter::default(),
            digests: run.effects.state.digests(),
        }
    }

    /// Queues the content of a file for the writer thread, and returns the temporary name of the file. The caller must pass this file to
    /// [`InstallBatch::add`] next, because a failure is reported by the position in the batch. Policy files must not be written in this
    /// way: their failure must be known at once.
    pub fn write(&mut self, place: &Place, content: Vec<u8>, wanted: FileAttributes) -> io::Result<BString> {
        let temp = fsx::temp_name();
        self.writer.order(WriteJob {
            number: self.files.len(),
            dir: Arc::clone(&place.dir),
            temp: temp.clone(),
            name: place.name.clone(),
            content,
            wanted,
        })?;
        Ok(temp)
    }

    /// Adds a file that is complete under its temporary name.
    pub fn add(&mut self, temp: BString, size: u64, place: Place, backup: Option<Backup>, report: InstallReport) {
        // Files come directory by directory, so a comparison with the last directory is enough to avoid duplicates.
        if !self.dirs.last().is_some_and(|last| Arc::ptr_eq(last, &place.dir)) {
            self.dirs.push(Arc::clone(&place.dir));
        }
        self.bytes += size;
        self.files.push_back(BatchFile {
            place,
            temp,
            backup,
            report,
            logged: None,
            saved: None,
        });
    }

    pub fn is_policy(&self) -> bool {
        self.is_policy
    }

    /// Whether the batch is to be installed before more files are added.
    pub fn is_full(&self) -> bool {
        !self.is_policy && (self.files.len() >= MAX_FILES || self.bytes >= MAX_BYTES || self.dirs.len() >= MAX_DIRS)
    }

    /// Installs all files. If one fails, that is reported, the old file stays, and the others are still installed. Policy files
    /// are installed all or none, and the error is returned.
    pub fn commit(&mut self, run: &mut Run<'_>, job: &Job) -> io::Result<()> {
        if self.files.is_empty() {
            return Ok(());
        }

        // The highest number comes first, so that a removal does not move the other failed files.
        let mut failed = self.writer.wait()?;
        failed.sort_unstable_by_key(|(number, _)| std::cmp::Reverse(*number));
        for (number, error) in failed {
            if let Some(file) = self.files.remove(number) {
                file.report_write_error(run, job, &error);
            }
        }

        if self.sync != Sync::Off {
            fsx::sync_staged(self.files.iter().map(|file| (&*file.place.dir, file.temp.as_bstr())))?;
        }
        self.bytes = 0;

        self.drain_services(run, job);
        self.record_for_undo(&run.effects.undo());
        if self.is_policy {
            self.commit_policy(run, job)?;
        } else {
            self.commit_each(run, job)?;
        }
        self.dirs.clear();
        Ok(())
    }

    /// Drains the services that these files will restart. The files of a service that cannot be drained are discarded.
    fn drain_services(&mut self, run: &mut Run<'_>, job: &Job) {
        self.files.retain(|file| {
            if run.effects.drain_before_change(&file.place.path).is_ok() {
                return true;
            }
            let _ = file.place.dir.unlink(file.temp.as_bstr());
            run.copy_failed(job);
            false
        });
    }

    /// Writes the undo log for the whole batch before its first file is installed.
    fn record_for_undo(&mut self, undo: &Undo) {
        for file in &mut self.files {
            if let Some(expected) = file.report.expected.take() {
                let place = &file.place;
                file.logged = Some(undo.record_expected(&place.dir, place.name(), &place.path, expected));
                if let Some(backup) = file.backup.as_ref()
                    && file.is_replacement()
                {
                    undo.record_backup(&place.dir, backup);
                }
            }
        }
        undo.flush();
    }

    /// Installs files that do not depend on each other.
    fn commit_each(&mut self, run: &mut Run<'_>, job: &Job) -> io::Result<()> {
        let undo = run.effects.undo();
        let backed_up: Vec<io::Result<()>> = self.files.iter_mut().map(|file| file.back_up(&undo)).collect();
        self.sync_repositories()?;

        run.effects.report.hold_output();
        let installed = self
            .rename_all(&backed_up)
            .inspect_err(|_| run.effects.report.release_output())?;
        for ((file, backed_up), installed) in self.files.drain(..).zip(backed_up).zip(installed) {
            match backed_up.and(installed) {
                Ok(meta) => {
                    if let (Some(digest), Some(meta)) = (file.report.digest, meta) {
                        self.digests.learn_installed(&meta, digest);
                    }
                    file.report_installed(run, job, meta);
                }
                Err(error) => {
                    let _ = file.place.dir.unlink(file.temp.as_bstr());
                    if let Some(saved) = &file.saved {
                        saved.take_back();
                    }
                    run.effects.report.error(format_args!(
                        "Cannot install {}: {error}; the old file is unchanged",
                        file.place.path.display()
                    ));
                    run.copy_failed(job);
                }
            }
        }
        run.effects.report.release_output();

        match self.sync {
            Sync::Full => self.dirs.iter().try_for_each(|dir| dir.sync()),
            Sync::Off | Sync::Rename => Ok(()),
        }
    }

    /// Syncs the directories that have received backups, because old content must be safe from a power cut before it is replaced. Content
    /// that is also in a journal is safe already, so its backup is synced only with `Sync = ( full )`.
    fn sync_repositories(&self) -> io::Result<()> {
        let is_safe =
            |file: &BatchFile| self.sync != Sync::Full && file.logged.as_ref().is_some_and(PendingChange::is_journaled);
        let repositories: BTreeSet<_> = self
            .files
            .iter()
            .filter(|file| !is_safe(file))
            .filter_map(|file| file.saved.as_ref()?.repository())
            .collect();
        repositories
            .into_iter()
            .try_for_each(|repository| Dir::open(repository)?.sync())
    }

    /// Renames all files except those whose backup failed, on several threads if there are many. Returns the new metadata of
    /// each.
    fn rename_all(&self, backed_up: &[io::Result<()>]) -> io::Result<Vec<io::Result<Option<Meta>>>> {
        let renames: Vec<_> = self
            .files
            .iter()
            .zip(backed_up)
            .map(|(file, backed_up)| PendingRename {
                dir: &file.place.dir,
                temp: file.temp.as_bstr(),
                name: file.place.name(),
                is_backed_up: backed_up.is_ok(),
            })
            .collect();

        // Each thread takes a whole directory: two threads in the same one would wait for its lock.
        let groups: Vec<_> = renames.chunk_by(|one, next| std::ptr::eq(one.dir, next.dir)).collect();
        let rename_group = |number: usize, _: &mut Tick<'_>| {
            let group = groups.get(number).copied().unwrap_or_default();
            Ok(group.iter().map(PendingRename::apply).collect::<Vec<_>>())
        };
        let renamed = for_each(groups.len(), &rename_group, &mut || Ok(()))?;
        Ok(renamed.into_iter().flatten().collect())
    }

    /// Installs all files or none. After a crash between two renames, the next run completes them from the journal.
    fn commit_policy(&mut self, run: &mut Run<'_>, job: &Job) -> io::Result<()> {
        for file in &mut self.files {
            file.back_up(&run.effects.undo())?;
        }
        self.sync_repositories()?;

        // A link to each old file makes a rollback possible.
        let mut old_links = Vec::new();
        for file in &self.files {
            match SavedLink::save(&file.place.dir, file.place.name()) {
                Ok(link) => old_links.push(link),
                Err(error) => {
                    self.roll_back(0, old_links);
                    return Err(error);
                }
            }
        }

        if let Some(journal) = &self.journal {
            journal.begin(self.files.iter().map(BatchFile::as_rename).collect())?;
        }
        for (done, file) in self.files.iter().enumerate() {
            if let Err(error) = file.rename() {
                self.roll_back(done, old_links);
                return Err(error);
            }
        }

        self.dirs.iter().try_for_each(|dir| dir.sync())?;
        for (file, link) in self.files.iter().zip(old_links) {
            link.discard(&file.place.dir);
        }
        if let Some(journal) = &self.journal {
            journal.clear()?;
        }

        while let Some(file) = self.files.pop_front() {
            let meta = file.place.look().ok().flatten();
            file.report_installed(run, job, meta);
        }
        Ok(())
    }

    /// Rolls back after a failed rename; the first `done` files were already renamed. The journal is cleared first, so a
    /// crash during the rollback can leave old and new files mixed until the next update.
    fn roll_back(&self, done: usize, old_links: Vec<SavedLink>) {
        if let Some(journal) = &self.journal {
            let _ = journal.clear();
        }
        for (index, (file, link)) in self.files.iter().zip(old_links).enumerate() {
            if index < done {
                let _ = link.restore(&file.place.dir, file.place.name());
            } else {
                link.discard(&file.place.dir);
            }
        }
    }
}

/// The parts of a [`BatchFile`] that another thread needs to rename it.
struct PendingRename<'a> {
    dir: &'a Dir,
    temp: &'a BStr,
    name: &'a BStr,
    is_backed_up: bool,
}

impl PendingRename<'_> {
    /// Returns the metadata of the installed file.
    fn apply(&self) -> io::Result<Option<Meta>> {
        if !self.is_backed_up {
            return Ok(None);
        }
        fsx::rename_or_overwrite(self.dir, self.temp, self.name)?;
        Ok(self.dir.meta(self.name).ok())
    }
}

impl BatchFile {
    /// Whether the file replaces an object, or may do so. The object that the copy saw in its comparison may be gone by now.
    fn is_replacement(&self) -> bool {
        // If the undo log has just looked at the place, its result saves a system call.
        match self.logged.as_ref().and_then(PendingChange::seen) {
            Some(seen) => seen.is_some(),
            None => !matches!(self.place.look(), Ok(None)),
        }
    }

    /// Makes a backup of the old file, if the rule asks for one. After an error that file must not be replaced.
    fn back_up(&mut self, undo: &Undo) -> io::Result<()> {
        if let Some(entry) = &self.logged {
            undo.admit(entry)?;
        }
        if let Some(backup) = &self.backup
            && self.is_replacement()
        {
            let saved = fsx::save_unsynced(&self.place.dir, self.place.name(), backup)?;
            let moved = saved.moved.clone();
            self.saved = Some(Box::new(saved));
            let Some(moved) = moved else { return Ok(()) };
            let beside = backup.path.with_file_name(backup.name_of(self.place.name()).as_path());
            let text = format!("Moved {} to repository location {}", beside.display(), moved.display());
            self.report.messages.push(text);
        }
        Ok(())
    }

    fn rename(&self) -> io::Result<()> {
        let dir = &self.place.dir;
        dir.rename(self.temp.as_bstr(), dir, self.place.name())
    }

    fn report_installed(self, run: &mut Run<'_>, job: &Job, meta: Option<Meta>) {
        run.effects.state.services.missing_members.remove(&self.place.path);
        run.effects.list_if_unrecorded(&self.place.path, self.logged.as_slice());
        if let Some(new) = meta.map(Node::without_target) {
            run.effects.describe(
                &self.place.path,
                self.report.old.as_deref(),
                Some(&new),
                Default::default(),
            );
        }

        if run.effects.report.itemizes(&self.place.path) {
            for text in &self.report.messages {
                run.effects.report.inform(text);
            }
        }
        if let Some(path) = &self.report.golden_path {
            run.define_changed(path);
        }

        run.effects.conflicts.gave_content(
            &mut run.effects.report,
            &self.place.path,
            &job.rule.pos,
            self.report.restores,
        );
        if let Some((before, after)) = self.report.digests {
            let path = self.place.path.as_os_str().as_encoded_bytes();
            run.effects.report.changed(path, before, Some(after));
        }
        run.record(job, Outcome::Repaired);
    }

    fn report_write_error(self, run: &mut Run<'_>, job: &Job, error: &io::Error) {
        run.effects.report.error(format_args!(
            "Cannot copy {} to {}: {error}; the old file is unchanged",
            self.report.source,
            self.place.path.display()
        ));
        run.copy_failed(job);
    }

    fn as_rename(&self) -> Rename {
        let dir = self.place.path.parent().unwrap_or(Path::new("/"));
        Rename::new(dir, self.temp.as_bstr(), self.place.name())
    }
}

impl Drop for InstallBatch {
    fn drop(&mut self) {
        let _ = self.writer.wait();
        for file in &self.files {
            let _ = file.place.dir.unlink(file.temp.as_bstr());
        }
    }
}
