//! Where the tree of a push comes from: the working tree, a checkout on this or another machine, or a stored revision.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use super::source_error::{SourceError, site_directory};
use super::upload::{Offer, Refusal, Uploader};
use crate::Master;
use crate::checkout::{Ancestry, Checkout, CheckoutError, Commit, Gap, GitError, Lineage, Writer};
use crate::groups::Groups;
use crate::history::{MAX_PATHS, Push, PushLog, Snapshot, TreeState};
use crate::secrets::CommandOutputs;
use crate::staging::assembly::{self, CopyOf};
use dsau_policy::secret_commands::SECRET_COMMANDS;
use dsau_transfer::fsx::is_work_file;
use dsau_transfer::state::key_of;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    WorkingTree,
    Checkout(PathBuf),
    Revision(u64),
}

/// The tree that is to be pushed, with what git knows about it.
pub struct Source {
    origin: Origin,
    /// `None`: the working tree is read in place.
    snapshot: Option<Snapshot>,
    working_tree: PathBuf,
    /// Git is asked when this is first needed.
    checkout: OnceCell<Result<Checkout, GitError>>,
    /// The mode with which git creates files in the checkout.
    git_mode: Option<u32>,
    /// The commits of a checkout on another machine, where git cannot be asked.
    lineage: Option<Lineage>,
    /// See [`Push::from`].
    from: String,
    /// Why the checkout must not be pushed. The push fails with this error only once it holds the lock, so that a later rollback knows that
    /// the push was refused.
    refusal: Option<CheckoutError>,
    pub command_outputs: CommandOutputs,
}

impl Source {
    /// The working tree as it is when the push checks it.
    pub fn working_tree(master: &Master) -> Source {
        Source {
            origin: Origin::WorkingTree,
            snapshot: None,
            working_tree: master.tree().into(),
            checkout: OnceCell::new(),
            git_mode: None,
            lineage: None,
            from: String::new(),
            refusal: None,
            command_outputs: CommandOutputs::new(),
        }
    }

    /// The directory `dir` as it is now, without what git ignores. It may change or vanish afterwards.
    pub fn checkout(master: &Master, dir: &Path) -> Result<Source, SourceError> {
        let dir = site_directory(dir)?;
        let mut source = Source {
            from: dir.display().to_string(),
            origin: Origin::Checkout(dir.clone()),
            ..Source::working_tree(master)
        };
        match Checkout::complete(&dir) {
            Ok(checkout) => {
                let is_unchanged = || Checkout::complete(&dir).is_ok_and(|after| after == checkout);
                let mut copy = snapshot(master, &dir, &checkout.ignored, is_unchanged)?;
                checkout.remove_other_umask(&mut copy.tree, Writer::Git);
                source.snapshot = Some(copy);
                source.git_mode = checkout.file_mode();
                source.checkout = Ok(checkout).into();
            }
            Err(refusal) => source.refusal = Some(refusal),
        }
        Ok(source)
    }

    /// The checkout that another machine offers.
    pub fn upload(master: &Master, offer: Offer, uploader: &mut dyn Uploader) -> Result<Source, SourceError> {
        let dir = offer.directory();
        let mut receive = || {
            let (mut snapshot, missing) = Snapshot::of_stored(master.records(), &offer.tree, &master.contents())?;
            uploader.request(&missing)?;
            for key in &missing {
                snapshot.add_file(key, &offer.tree.objects[key].digest, &mut |file| uploader.receive(file))?;
            }
            snapshot.complete(offer.tree.clone())?;
            Ok(snapshot)
        };
        let snapshot = receive().map_err(|error| SourceError::Freeze(dir.clone(), error))?;

        Ok(Source {
            snapshot: Some(snapshot),
            checkout: Ok(offer.checkout()).into(),
            from: format!("{}:{}", offer.machine, dir.display()),
            origin: Origin::Checkout(dir),
            git_mode: offer.file_mode,
            lineage: offer.lineage,
            refusal: offer
                .refusal
                .map(|Refusal { message, remedy }| CheckoutError::Remote { message, remedy }),
            command_outputs: offer.command_outputs,
            ..Source::working_tree(master)
        })
    }

    /// The revision with this number, or that of the push with this number.
    pub fn revision(master: &Master, number: u64) -> Result<Source, SourceError> {
        // A revision that is in use is kept even after its entry has left the history. So a tree without an entry is taken as it is.
        // Otherwise the number is that of a push, whose entry says which tree it had.
        let read = |log: PushLog| match log.tree(number)? {
            Some(tree) if log.pushes()?.iter().all(|push| push.number != number) => Ok(tree),
            _ => log.tree_at(number),
        };
        let tree = master
            .push_log()
            .and_then(read)
            .map_err(|error| SourceError::Revision(number, error))?;
        Source::of_tree(master, number, tree)
    }

    /// Exports `tree` to a snapshot. It is the tree of the push numbered `push`, perhaps with other settings of the wizard.
    pub(super) fn of_tree(master: &Master, push: u64, tree: TreeState) -> Result<Source, SourceError> {
        let export = || {
            let mut source = Source::described(master, push)?;
            let log = master.push_log()?;
            let snapshot = source.snapshot.insert(Snapshot::empty(master.records())?);
            snapshot.update(tree, Some(&log.contents))?;
            Ok(source)
        };
        export().map_err(|error| SourceError::Revision(push, error))
    }

    /// A source that only describes the revision of a push: its number and commit, but no files. That is enough for an entry in the
    /// history.
    pub(super) fn described(master: &Master, push: u64) -> io::Result<Source> {
        let log = master.push_log()?;
        let revision = log
            .pushes()?
            .iter()
            .find(|entry| entry.number == push)
            .map_or(push, |entry| entry.tree);
        let first = log.first_with(revision)?;
        let commit = Commit {
            title: first.commit,
            author: first.author,
        };
        Ok(Source {
            origin: Origin::Revision(revision),
            checkout: Ok(Checkout::of_commit(commit)).into(),
            from: first.from,
            ..Source::working_tree(master)
        })
    }

    /// Makes later changes of the working tree irrelevant to this push.
    pub fn pin(&mut self, master: &Master) -> Result<(), SourceError> {
        if self.origin != Origin::WorkingTree || self.snapshot.is_some() {
            return Ok(());
        }
        let commit = |checkout: &Result<Checkout, GitError>| checkout.as_ref().ok().map(|found| found.commit.clone());
        let before = commit(self.git());
        let is_unchanged = || commit(&Checkout::of_working_tree(&self.working_tree)) == before;
        self.snapshot = Some(snapshot(master, &self.working_tree, &BTreeSet::new(), is_unchanged)?);
        Ok(())
    }

    fn git(&self) -> &Result<Checkout, GitError> {
        self.checkout
            .get_or_init(|| Checkout::of_working_tree(&self.working_tree))
    }

    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// The directory on this machine whose commands for secrets count. `None` if the source has no such file, or is refused anyway.
    pub fn with_secret_commands(&self) -> Option<&Path> {
        let dir = match &self.origin {
            Origin::Checkout(dir) => dir,
            _ => &self.working_tree,
        };
        (self.refusal.is_none() && self.dir().join(SECRET_COMMANDS).symlink_metadata().is_ok()).then_some(dir)
    }

    /// Why this checkout must not be pushed.
    pub fn refusal(&self) -> Option<&CheckoutError> {
        self.refusal.as_ref()
    }

    /// The directory from which the files of the source are read.
    pub fn dir(&self) -> &Path {
        match (&self.snapshot, &self.origin) {
            (Some(snapshot), _) => snapshot.dir(),
            (None, Origin::Checkout(dir)) => dir,
            (None, _) => &self.working_tree,
        }
    }

    /// The name of the source in messages.
    pub fn name(&self) -> String {
        match &self.origin {
            Origin::WorkingTree => self.working_tree.display().to_string(),
            Origin::Checkout(dir) => dir.display().to_string(),
            Origin::Revision(number) => format!("revision {number}"),
        }
    }

    pub(super) fn failure(&self, error: io::Error) -> SourceError {
        SourceError::Freeze(self.name().into(), error)
    }

    /// The ignored paths that hosts might have been meant to get.
    pub(super) fn ignored(&self) -> Vec<BString> {
        let is_of_site = |path: &&BString| {
            let mut names = path.split_str("/");
            names
                .next()
                .is_some_and(|top| matches!(top, b"inputs" | b"master_files" | b"values" | b"roles"))
                && !names.any(is_work_file)
        };
        match self.git() {
            Ok(checkout) if self.origin != Origin::WorkingTree => {
                checkout.ignored.iter().filter(is_of_site).cloned().collect()
            }
            _ => Vec::new(),
        }
    }

    /// The paths in which a checkout differs from its commit. An empty directory counts only below a directory such as
    /// `master_files/CLASS`, because an empty class directory gives a host nothing.
    pub(super) fn uncommitted(&self) -> Vec<BString> {
        let (Origin::Checkout(_), Ok(checkout)) = (&self.origin, self.git()) else {
            return Vec::new();
        };

        let directories = checkout
            .empty_directories
            .iter()
            .filter(|path| path.find_iter("/").count() > 1);
        checkout
            .edits
            .iter()
            .chain(directories)
            .filter(|path| !path.split_str("/").any(is_work_file))
            .cloned()
            .collect()
    }

    /// The objects of a checkout that get the usual modes, although a person may have meant them to be private.
    pub(super) fn guessed_modes(&self) -> Vec<BString> {
        match (&self.origin, self.git()) {
            (Origin::Checkout(_), Ok(checkout)) => checkout.with_other_umask(Writer::Person).cloned().collect(),
            _ => Vec::new(),
        }
    }

    /// What the working tree lacks of its commit.
    pub(super) fn gaps(&self) -> &[Gap] {
        self.git().as_ref().map_or(&[], |checkout| &checkout.gaps)
    }

    /// See [`Push::from`].
    pub(super) fn place(&self) -> &str {
        &self.from
    }

    pub(super) fn is_from_checkout(&self) -> bool {
        !self.from.is_empty()
    }

    /// Whether the source contains the commit with this title. Returns `None` without git.
    pub(super) fn ancestry(&self, title: &str, pushes: &[Push]) -> Option<Ancestry> {
        if let Some(lineage) = &self.lineage {
            return Some(lineage.ancestry(title, pushes));
        }
        let repository = self.git().as_ref().ok()?.repository.as_ref()?;
        Some(repository.ancestry(title, pushes))
    }

    /// Fills in where the tree of an entry of the history came from. An error only leaves the commit out.
    pub(super) fn describe(&self, push: &mut Push) -> Result<(), &GitError> {
        push.from.clone_from(&self.from);
        if let Origin::Revision(number) = self.origin {
            push.tree = number;
        }
        let Checkout { commit, edits, .. } = self.git().as_ref()?;
        push.commit = commit.title.clone();
        push.author = commit.author.clone();
        if self.is_from_checkout() && edits.len() <= MAX_PATHS {
            push.edits = edits.iter().map(|path| key_of(path)).collect();
        }
        Ok(())
    }

    /// Stores a snapshot, and gives it what the master itself decides: the list of hosts and the wizard's settings. Returns its tree;
    /// `None` without a snapshot. The caller holds the push lock.
    pub(super) fn store(&mut self, log: &PushLog) -> io::Result<Option<TreeState>> {
        let Some(snapshot) = &mut self.snapshot else {
            return Ok(None);
        };

        snapshot.store(&log.contents)?;
        let mut tree = snapshot.tree.clone();
        if let (Origin::Checkout(_), Some(Ok(checkout))) = (&self.origin, self.checkout.get()) {
            checkout.remove_other_umask(&mut tree, Writer::Person);
        }
        let copy = match self.origin {
            Origin::WorkingTree => CopyOf::WorkingTree,
            Origin::Revision(_) => CopyOf::Revision,
            Origin::Checkout(_) => CopyOf::Checkout {
                git_mode: self.git_mode,
                rules: Groups::read(&snapshot.dir().join("inputs")).site_rules(),
            },
        };
        assembly::adopt(&mut tree, copy, &self.working_tree, log)?;
        snapshot.update(tree.clone(), Some(&log.contents))?;
        Ok(Some(tree))
    }
}

/// Copies a directory, and fails unless git finds it unchanged afterwards.
fn snapshot(
    master: &Master,
    dir: &Path,
    left_out: &BTreeSet<BString>,
    is_unchanged: impl FnOnce() -> bool,
) -> Result<Snapshot, SourceError> {
    let failed = |error| SourceError::Freeze(dir.into(), error);
    let snapshot = Snapshot::of(master.records(), dir, left_out).map_err(failed)?;
    if !is_unchanged() {
        return Err(failed(io::Error::other("it changed while being read")));
    }
    Ok(snapshot)
}
