//! The trait of everything that trees come from.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use bstr::BString;

use super::entry::{Entry, EntryRef};
use super::manifest::Manifest;
use dsau_base::digest::{Blake3, Digest};

/// Which part of a tree is wanted. Patterns are shell wildcards on names or whole relative paths.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Select {
    /// Levels of directories that are entered; 0: the root only, `u32::MAX`: all.
    pub recurse: u32,
    /// Only plain files that match one of these; empty: all.
    pub include: Vec<BString>,
    /// Nothing that matches one of these.
    pub exclude: Vec<BString>,
    /// As `exclude`, also for directories, which are not entered.
    pub ignore: Vec<BString>,
    /// Stay on one file system.
    pub xdev: bool,
    /// Include the digests of plain files.
    pub digest: bool,
}

/// Why a source cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The object is not there.
    #[error("no such file or directory")]
    Missing,
    /// The server denies access; the text is its own.
    #[error("{0}")]
    Refused(String),
    /// The server could not be reached.
    #[error("{0}")]
    Unreachable(String),
    /// The server is too busy, and may have said when to try again.
    #[error("{0}")]
    Busy(String, Option<std::time::Duration>),
    /// One side did not accept the other's key.
    #[error("{0}")]
    Authentication(String),
    /// The peer broke the protocol.
    #[error("{0}")]
    Protocol(String),
    /// Reading failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A file of at least this many bytes is updated from chunks that are already here (delta transfer).
pub const LARGE: u64 = 1 << 20;

/// The error of a reader when a basis file changed while it was used. The source then delivers the whole file.
#[derive(Debug, thiserror::Error)]
#[error("a basis file changed during the transfer, so the whole file is fetched")]
pub struct RefetchWhole;

impl RefetchWhole {
    /// As an error of a reader.
    pub fn error() -> io::Error {
        io::Error::other(RefetchWhole)
    }

    /// Whether a reader ended with this error.
    pub fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<RefetchWhole>())
    }
}

/// Files to be fetched. Their entries stay where the caller has them, and are decoded when they are needed.
#[derive(Clone, Copy)]
pub struct FileList<'a> {
    entry: &'a dyn Fn(usize) -> EntryRef<'a>,
    start: usize,
    end: usize,
}

impl<'a> FileList<'a> {
    /// `entry` is called with numbers below `count`.
    pub fn new(count: usize, entry: &'a dyn Fn(usize) -> EntryRef<'a>) -> Self {
        FileList {
            entry,
            start: 0,
            end: count,
        }
    }

    pub fn len(self) -> usize {
        self.end - self.start
    }

    pub fn is_empty(self) -> bool {
        self.start == self.end
    }

    pub fn get(self, number: usize) -> Option<EntryRef<'a>> {
        (number < self.len()).then(|| (self.entry)(self.start + number))
    }

    pub fn iter(self) -> impl Iterator<Item = EntryRef<'a>> {
        (self.start..self.end).map(self.entry)
    }

    /// The files with these numbers, as far as there are any.
    pub fn slice(self, numbers: Range<usize>) -> Self {
        let end = self.start + numbers.end.min(self.len());
        FileList {
            start: end.min(self.start + numbers.start),
            end,
            ..self
        }
    }

    /// The files from this number on.
    pub fn skip(self, count: usize) -> Self {
        self.slice(count..self.len())
    }
}

/// Gives the basis files (rsync's term) of a wanted file, by its index: open files that may have much of its content.
pub type BasisFiles<'a> = dyn FnMut(usize) -> Vec<File> + 'a;

/// Writes bytes at an offset.
pub type WriteAt<'a> = dyn Fn(&[u8], u64) -> io::Result<()> + Sync + 'a;

/// Reads the content of one file, and verifies its digest before it gives the last byte.
pub trait ContentReader: Read {
    /// Passes the whole content to `write_at`, in pieces of any order and from several threads, and returns its size. Each piece is
    /// verified. After an error what was written must be dropped. Returns `None` if the content can only be read in order.
    fn write_pieces(&mut self, _write_at: &WriteAt<'_>) -> Option<io::Result<u64>> {
        None
    }

    /// Leaves the digest to the caller, who can compute it in another thread. Gives a hasher of all bytes read so far; after
    /// the end the caller passes the digest of the whole content to [`ContentReader::verify`]. `None`: the reader needs no
    /// help.
    fn take_hasher(&mut self) -> Option<Blake3> {
        None
    }

    /// Verifies the digest of the whole content. After an error the content must be dropped.
    fn verify(&mut self, _digest: &Digest) -> io::Result<()> {
        Ok(())
    }
}

impl ContentReader for &[u8] {}

/// Receives one file: its entry, and a reader of exactly its bytes or the reason why there is none. Its own error ends the
/// stream.
pub type Deliver<'a> = dyn FnMut(&Entry, Result<&mut dyn ContentReader, SourceError>) -> io::Result<()> + 'a;

/// Names of users and of groups, each with its number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnerNames {
    /// By user ID.
    pub users: Vec<(u32, BString)>,
    /// By group ID.
    pub groups: Vec<(u32, BString)>,
}

/// A frozen copy of the site, which a master with staging serves instead of its working tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revision {
    /// Its number in the history; 0 for the candidate of a preview.
    pub number: u64,
    /// A digest of its content, in hexadecimal.
    pub id: String,
    /// The revision is on trial: unless the master confirms it within this time after a run, the host undoes the run.
    pub confirm_timeout: Option<std::time::Duration>,
    /// Identifies the push that gave this revision to the host.
    pub generation: u64,
    /// The generations that the master has withdrawn from the host, the latest last.
    pub withdrawn: Vec<u64>,
}

impl Revision {
    /// A *generation* identifies a push. Generations in this range are microseconds since the epoch, so they tell the order of pushes.
    /// Version 0.4 chose random generations, which lie above the range. Both kinds are small enough to be exact as JSON numbers.
    pub const ORDERED: Range<u64> = 1 << 50..1 << 52;

    /// Whether this revision was pushed before the one of that generation. False if that is not known.
    pub fn precedes(&self, generation: u64) -> bool {
        if !Self::ORDERED.contains(&generation) {
            return false;
        }
        // A generation above the range is from version 0.4, and so precedes all ordered ones.
        self.generation < generation || self.generation >= Self::ORDERED.end
    }
}

/// What a master offers by now; see [`Source::ask_again`].
#[derive(Clone, Debug)]
pub struct Update {
    pub revision: Revision,
    /// It has offered another generation when the run began.
    pub is_new: bool,
    /// The entry that was asked for: from the offered revision if that is new, and otherwise from that of the run.
    pub entry: Option<Entry>,
}

/// Where trees come from: this machine or a server. One manifest and one stream of content; no round trip for each file.
pub trait Source {
    /// `localhost`, or the name of the server, for messages.
    fn name(&self) -> &str;

    /// The entries at `root`: the root first, parents before children, names sorted as bytes.
    fn manifest(&mut self, root: &Path, select: &Select) -> Result<Vec<Entry>, SourceError>;

    /// As [`Source::manifest`], in the compact form for a tree of any size. `meanwhile` gets the manifest of an earlier run, if
    /// one is cached, while the source checks whether it still holds: the caller can look at its own files in that time.
    fn manifest_while(
        &mut self,
        root: &Path,
        select: &Select,
        _meanwhile: &mut dyn FnMut(&Manifest),
    ) -> Result<Manifest, SourceError> {
        Ok(Manifest::of(&self.manifest(root, select)?)?)
    }

    /// The revision from which the master's files come, for as long as this source exists. `None` without staging.
    fn revision(&self) -> Option<&Revision> {
        None
    }

    /// Asks a master what it offers by now, and for the first entry of a manifest. The source goes on serving its own revision. `None`
    /// without staging.
    fn ask_again(&mut self, _root: &Path, _select: &Select) -> Result<Option<Update>, SourceError> {
        Ok(None)
    }

    /// Whether a reader of [`Source::fetch`] verifies the digest of the entry before it gives the last byte.
    fn vouches(&self) -> bool {
        false
    }

    /// The objects that could not be read when [`Source::manifest`] was last called, each as its path below the root and the cause. The
    /// manifest may be incomplete at these paths, so nothing may be purged there.
    fn unread(&self) -> &[(BString, String)] {
        &[]
    }

    /// The names of users and groups at the source, by number. Empty where its numbers are those of this machine, or no names
    /// are known.
    fn owner_names(&mut self, _users: &[u32], _groups: &[u32]) -> Result<OwnerNames, SourceError> {
        Ok(OwnerNames::default())
    }

    /// Whether the last error was the end of an open connection. That happens when the server is restarted, or its address moves to another
    /// node of a cluster, so a new attempt may succeed at once.
    fn was_disconnected(&self) -> bool {
        false
    }

    /// The content of the wanted plain files, in that order, each given to `deliver`. A file that cannot be read is given as
    /// an error, and the others still come.
    fn fetch(&mut self, root: &Path, wanted: &[&Entry], deliver: &mut Deliver<'_>) -> Result<(), SourceError>;

    /// As [`Source::fetch`], in any order, for small files that every run reads. A client keeps those that are no secret.
    fn fetch_templates(
        &mut self,
        root: &Path,
        wanted: &[&Entry],
        deliver: &mut Deliver<'_>,
    ) -> Result<(), SourceError> {
        self.fetch(root, wanted, deliver)
    }

    /// As [`Source::fetch`]. Of files from [`LARGE`] bytes on, a server may send only what no basis file has. When a basis
    /// file changes meanwhile, the reader ends in [`RefetchWhole`]: its bytes must be dropped, and the same entry is
    /// delivered next.
    fn fetch_over(
        &mut self,
        root: &Path,
        wanted: FileList<'_>,
        _basis: &mut BasisFiles<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), SourceError> {
        /// Entries that are decoded at a time.
        const STEP: usize = 1024;
        (0..wanted.len()).step_by(STEP).try_for_each(|start| {
            let entries: Vec<_> = wanted
                .slice(start..start + STEP)
                .iter()
                .map(EntryRef::to_entry)
                .collect();
            self.fetch(root, &Vec::from_iter(&entries), deliver)
        })
    }
}

/// The methods that a [`Source`] around another one passes on unchanged.
#[macro_export]
macro_rules! forward_source {
    ($this:ident, $inner:expr) => {
        fn name(&$this) -> &str { $inner.name() }
        fn revision(&$this) -> Option<&$crate::fsx::Revision> { $inner.revision() }
        fn ask_again(
            &mut $this,
            root: &std::path::Path,
            select: &$crate::fsx::Select,
        ) -> Result<Option<$crate::fsx::Update>, SourceError> {
            $inner.ask_again(root, select)
        }
        fn vouches(&$this) -> bool { $inner.vouches() }
        fn was_disconnected(&$this) -> bool { $inner.was_disconnected() }
        fn owner_names(&mut $this, users: &[u32], groups: &[u32]) -> Result<$crate::fsx::OwnerNames, SourceError> {
            $inner.owner_names(users, groups)
        }
        fn fetch_templates(
            &mut $this,
            root: &std::path::Path,
            wanted: &[&$crate::fsx::Entry],
            deliver: &mut $crate::fsx::Deliver<'_>,
        ) -> Result<(), SourceError> {
            $inner.fetch_templates(root, wanted, deliver)
        }
    };
}

impl<S: Source + ?Sized> Source for &mut S {
    crate::forward_source!(self, **self);

    fn manifest(&mut self, root: &Path, select: &Select) -> Result<Vec<Entry>, SourceError> {
        (**self).manifest(root, select)
    }

    fn manifest_while(
        &mut self,
        root: &Path,
        select: &Select,
        meanwhile: &mut dyn FnMut(&Manifest),
    ) -> Result<Manifest, SourceError> {
        (**self).manifest_while(root, select, meanwhile)
    }

    fn unread(&self) -> &[(BString, String)] {
        (**self).unread()
    }

    fn fetch(&mut self, root: &Path, wanted: &[&Entry], deliver: &mut Deliver<'_>) -> Result<(), SourceError> {
        (**self).fetch(root, wanted, deliver)
    }

    fn fetch_over(
        &mut self,
        root: &Path,
        wanted: FileList<'_>,
        basis: &mut BasisFiles<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), SourceError> {
        (**self).fetch_over(root, wanted, basis, deliver)
    }
}
