//! The state file of clog_tail. It has the progress in each followed file, and the end that the spool had at that progress. Both are
//! replaced in one rename, so they always agree.
//!
//! Most followed files do not change between two commits. So the list of files is written now and then to a second file, the *base*, and
//! the state file has only ranges of the base and the entries that differ from it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use dsau_base::digest::{blake3, hex};
use serde::{Deserialize, Serialize};

use super::file::{Progress, Stamp};
use super::import;
use crate::Error;
use crate::error::optional;
use crate::spool::{self, Position};

/// No new base is written while at most this many entries differ from the current base.
const FEW_FILES: usize = 16;
/// A new base is written when the differing entries, summed over all saves since the last base, outnumber its entries by this factor.
const REBASE_COST: usize = 4;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    #[serde(skip)]
    pub files: Vec<Progress>,
    /// For the path of each setting of a text log, when that setting was first seen.
    pub settings: BTreeMap<PathBuf, SystemTime>,
    /// Inode and stamp of files that only repeat what has been read in another one.
    pub copies: BTreeSet<(u64, Stamp)>,
    /// The directories in which a log has been seen, as long as they exist.
    #[serde(default)]
    pub directories: BTreeSet<PathBuf>,
    /// The mount points of packages that have had logs, each with the digest of the positions that this host last read or wrote there.
    #[serde(default)]
    pub disks: BTreeMap<PathBuf, Option<String>>,
    pub spool: Option<Position>,
}

/// The content of the state file. `files` replaces [`State::files`], and refers to the base.
#[derive(Serialize, Deserialize)]
struct Stored<S> {
    #[serde(flatten)]
    state: S,
    base: Option<BaseName>,
    files: Vec<Part>,
}

/// Whether the base is in `.base2` and not in `.base1`, and its digest. The two files are used in turn, so that the base of the current
/// state is intact while the next base is written.
#[derive(Clone, Serialize, Deserialize)]
struct BaseName(bool, String);

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Part {
    /// The entries `start..end` of the base.
    Unchanged(usize, usize),
    Changed(Box<Progress>),
}

pub struct StateFile {
    path: PathBuf,
    name: Option<BaseName>,
    base: Vec<Progress>,
    /// The number of changed entries that were written since the base.
    cost: usize,
}

impl StateFile {
    pub fn new(path: PathBuf) -> Self {
        StateFile {
            path,
            name: None,
            base: Vec::new(),
            cost: 0,
        }
    }

    fn base_path(&self, is_second: bool) -> PathBuf {
        self.path.with_extension(if is_second { "base2" } else { "base1" })
    }

    /// Reads the state. If the state file is damaged, its copy is used, but only if that copy ends where the spool's `published` end is.
    /// Returns `None` if neither can be used.
    pub fn load(&mut self, published: Option<Position>) -> Result<Option<State>, Error> {
        let Some(bytes) = optional(fs::read(&self.path)).map_err(Error::io("read", &self.path))? else {
            return Ok(Some(State::default()));
        };

        if let Some(files) = import::files(&self.path, &bytes) {
            return Ok(Some(State {
                files,
                ..State::default()
            }));
        }

        Ok(self.parse(&bytes).or_else(|| {
            let copy = fs::read(self.path.with_extension("copy")).ok()?;
            self.parse(&copy).filter(|copy| copy.spool == published)
        }))
    }

    fn parse(&mut self, bytes: &[u8]) -> Option<State> {
        let Stored::<State> { mut state, base, files } = serde_json::from_slice(bytes).ok()?;
        if let Some(BaseName(is_second, digest)) = &base {
            let bytes = fs::read(self.base_path(*is_second)).ok()?;
            if hex(&blake3(&bytes)) != *digest {
                return None;
            }
            self.base = serde_json::from_slice(&bytes).ok()?;
            self.name = base;
        }
        for part in files {
            match part {
                Part::Unchanged(start, end) => state.files.extend_from_slice(self.base.get(start..end)?),
                Part::Changed(file) => state.files.push(*file),
            }
        }
        Some(state)
    }

    /// Encodes a list of files as ranges of the base and the entries that differ from it.
    fn parts(&self, files: &[Progress]) -> Vec<Part> {
        let indices: HashMap<_, _> = self
            .base
            .iter()
            .enumerate()
            .map(|(index, file)| ((&file.log.path, file.inode), index))
            .collect();
        let mut parts = Vec::new();
        for file in files {
            let index = indices
                .get(&(&file.log.path, file.inode))
                .filter(|index| self.base[**index] == *file);
            match (index, parts.last_mut()) {
                // The entry follows the last range in the base, so that range grows.
                (Some(index), Some(Part::Unchanged(_, end))) if end == index => *end += 1,
                (Some(index), _) => parts.push(Part::Unchanged(*index, index + 1)),
                (None, _) => parts.push(Part::Changed(Box::new(file.clone()))),
            }
        }
        parts
    }

    pub fn save(&mut self, state: &State) -> Result<(), Error> {
        let mut files = self.parts(&state.files);
        let changed = files.iter().filter(|part| matches!(part, Part::Changed(_))).count();
        self.cost += changed;
        // Write a new base once the entries that differ from the old one have become too costly.
        if changed > FEW_FILES && self.cost > REBASE_COST * self.base.len() {
            let is_second = self.name.as_ref().is_some_and(|BaseName(was_second, _)| !was_second);
            let bytes = write(&self.base_path(is_second), &state.files)?;
            self.name = Some(BaseName(is_second, hex(&blake3(&bytes))));
            self.cost = 0;
            self.base.clone_from(&state.files);
            files = self.parts(&state.files);
        }

        let bytes = write(
            &self.path,
            &Stored {
                state,
                base: self.name.clone(),
                files,
            },
        )?;
        let copy = self.path.with_extension("copy");
        spool::publish(&copy, &bytes, 0o600).map_err(Error::io("write", &copy))
    }
}

fn write(path: &Path, value: &impl Serialize) -> Result<Vec<u8>, Error> {
    let bytes = serde_json::to_vec(value).map_err(Error::io("write", path))?;
    dsau_base::sys::replace(path, &bytes, 0o600).map_err(Error::io("write", path))?;
    Ok(bytes)
}
