//! The undo logs and saved contents of all runs: the directory `undo` in the state directory, with one subdirectory for each
//! run, named by its number. Only the owner can read it.

use std::collections::{BTreeSet, HashSet};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use super::content_digest;
use super::record::{After, LOG, RunRecord};
use dsau_transfer::fsx::{Dir, remove_tree};
use dsau_transfer::state::Durability;

const FOLDER: &str = "undo";
/// Holds the bytes that a run saved; written at its end.
pub(super) const SUM: &str = "bytes";
/// Runs that are kept at most.
const MAX_RUNS: usize = 200;

/// What is kept at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// 0: nothing is logged.
    pub days: u32,
    /// Bytes of all runs together.
    pub bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            days: 30,
            bytes: 256 << 20,
        }
    }
}

#[derive(Debug)]
pub struct UndoStore {
    dir: Dir,
}

impl UndoStore {
    /// `None`: no run has logged anything yet.
    pub fn open(state: &Path) -> io::Result<Option<UndoStore>> {
        let dir = Dir::open(state).and_then(|state| state.dir(FOLDER.into()));
        match dir {
            Ok(dir) => Ok(Some(UndoStore { dir })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens the store, and creates it if necessary. One that belongs to another user is refused.
    pub fn make(state: &Path) -> io::Result<UndoStore> {
        let state = Dir::open(state)?;
        match state.mkdir(FOLDER.into(), 0o700) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }

        let dir = state.dir(FOLDER.into())?;
        let meta = dir.self_meta()?;
        if meta.uid() != nix::unistd::geteuid().as_raw() {
            let why = format!("{FOLDER} belongs to user {}", meta.uid());
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        if meta.mode() & 0o077 != 0 {
            dir.chmod_self(0o700)?;
        }
        Ok(UndoStore { dir })
    }

    /// Removes all logs. A crash leaves all of them or none.
    pub(super) fn discard(state: &Path, durability: Durability) -> io::Result<()> {
        const DISCARDED: &str = "undo.discarded";
        if UndoStore::open(state)?.is_none() {
            return Ok(());
        }
        let state = Dir::open(state)?;
        remove_tree(&state, DISCARDED.into(), &mut |_, _, _| ())?;
        state.rename(FOLDER.into(), &state, DISCARDED.into())?;
        if durability == Durability::Synced {
            state.sync()?;
        }
        remove_tree(&state, DISCARDED.into(), &mut |_, _, _| ())
    }

    /// The directories on the way from `state` to those of the runs.
    pub(super) fn into_dirs(self, state: &Path) -> io::Result<Vec<Dir>> {
        Ok(vec![self.dir, Dir::open(state)?])
    }

    /// The numbers of the logged runs, oldest first.
    pub fn runs(&self) -> io::Result<Vec<u32>> {
        let names = self.dir.names()?;
        let mut runs: Vec<u32> = names.iter().filter_map(number_of).collect();
        runs.sort_unstable();
        Ok(runs)
    }

    /// The directory of a run; `None`: it does not exist.
    pub(super) fn run(&self, run: u32) -> io::Result<Option<Dir>> {
        match self.dir.dir(run.to_string().as_str().into()) {
            Ok(dir) => Ok(Some(dir)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The log of a run; `None`: it does not exist.
    pub fn record(&self, run: u32) -> io::Result<Option<RunRecord>> {
        match self.run(run)?.map(|dir| RunRecord::read(&dir)) {
            // The run was killed before its first change.
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => Ok(Some(RunRecord::default())),
            other => other.transpose(),
        }
    }

    /// The paths of the runs that have changed anything since `time`, in nanoseconds since the epoch, without the run `except`.
    pub fn changed_since(&self, time: i128, except: Option<u32>) -> io::Result<BTreeSet<PathBuf>> {
        let mut paths = BTreeSet::new();
        for run in self.runs()?.into_iter().filter(|run| Some(*run) != except) {
            let Some(dir) = self.run(run)? else { continue };
            let log = dir.look(LOG.into())?;
            if log.is_none_or(|log| log.mtime() < time) {
                continue;
            }
            let changes = self.record(run)?.unwrap_or_default().changes;
            paths.extend(changes.iter().map(|change| super::path_of(&change.path)));
        }
        Ok(paths)
    }

    /// The objects of a run that an earlier attempt to undo it has begun to restore and not finished, because it was killed.
    pub(super) fn interrupted_restores(&self, run: u32) -> io::Result<HashSet<BString>> {
        let mut interrupted = HashSet::new();
        for later in self.runs()?.into_iter().filter(|later| *later > run) {
            // An undo whose log is damaged counts as none; what it restored then looks like somebody's change.
            let record = self.record(later).ok().flatten().unwrap_or_default();
            if record.header.undo_of == Some(run) {
                for done in record
                    .changes
                    .iter()
                    .filter(|change| matches!(change.after, After::Is(_)))
                {
                    interrupted.remove(&done.path);
                }
                interrupted.extend(record.interrupted);
            }
        }
        Ok(interrupted)
    }

    /// Removes the saved contents that have one of these digests. Their files can then no longer be restored.
    pub fn remove_contents(&self, digests: &BTreeSet<String>) -> io::Result<()> {
        for run in self.runs()? {
            self.remove_contents_of(run, digests, &HashSet::new())?;
        }
        Ok(())
    }

    /// As [`UndoStore::remove_contents`], for one run, and without the contents whose numbers are `spared`.
    pub(super) fn remove_contents_of(
        &self,
        run: u32,
        digests: &BTreeSet<String>,
        spared: &HashSet<u32>,
    ) -> io::Result<()> {
        let Some(dir) = self.run(run)? else { return Ok(()) };
        for name in dir.names()? {
            let is_candidate = number_of(&name).is_some_and(|number| !spared.contains(&number));
            if is_candidate && content_digest(&dir, name.as_bstr())?.is_some_and(|digest| digests.contains(&digest)) {
                dir.unlink(name.as_bstr())?;
            }
        }
        Ok(())
    }

    /// The bytes that all runs have saved.
    pub(super) fn bytes(&self) -> io::Result<u64> {
        self.runs()?
            .into_iter()
            .filter_map(|run| self.run(run).transpose())
            .map(|dir| kept_bytes(&dir?))
            .sum()
    }

    /// Makes the directory of a new run.
    pub(super) fn begin(&self) -> io::Result<(u32, Dir)> {
        let mut next = self.runs()?.last().map_or(1, |last| last.saturating_add(1));
        loop {
            let name = next.to_string();
            match self.dir.mkdir(name.as_str().into(), 0o700) {
                Ok(()) => return Ok((next, self.dir.dir(name.as_str().into())?)),
                // Another process took the number.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists && next < u32::MAX => next += 1,
                Err(error) => return Err(error),
            }
        }
    }

    /// Removes runs that are too old, then the oldest ones beyond the limits. `newest` stays.
    pub(super) fn prune(&self, newest: u32, now: i64, limits: Limits) -> io::Result<()> {
        let expiry = now.saturating_sub(i64::from(limits.days) * 24 * 3600);
        let mut bytes = 0u64;
        let mut count = 0;
        for run in self.runs()?.into_iter().rev().filter(|run| *run != newest) {
            let Some(dir) = self.run(run)? else { continue };
            count += 1;
            bytes = bytes.saturating_add(kept_bytes(&dir)?);
            let changed_at = i64::try_from(dir.self_meta()?.mtime() / 1_000_000_000).unwrap_or(i64::MAX);
            if count >= MAX_RUNS || bytes > limits.bytes || changed_at < expiry {
                remove_tree(&self.dir, run.to_string().as_str().into(), &mut |_, _, _| ())?;
            }
        }
        Ok(())
    }
}

/// Runs and their saved contents are named by numbers.
fn number_of(name: &BString) -> Option<u32> {
    name.to_str().ok()?.parse().ok()
}

/// Writes down how much a run saved, so that nobody has to count its files.
pub(super) fn note_bytes(dir: &Dir, bytes: u64) -> io::Result<()> {
    dir.create_new(SUM.into(), 0o600)?
        .write_all(bytes.to_string().as_bytes())
}

fn kept_bytes(dir: &Dir) -> io::Result<u64> {
    if let Ok(file) = dir.read(SUM.into()) {
        let mut text = String::new();
        if file.take(32).read_to_string(&mut text).is_ok()
            && let Ok(bytes) = text.parse()
        {
            return Ok(bytes);
        }
    }

    // The run was killed before it wrote the number.
    let mut bytes = 0;
    for name in dir.names()? {
        bytes += dir.look(name.as_bstr())?.map_or(0, |meta| meta.size());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_and_surplus_runs_are_pruned() {
        let top = tempfile::tempdir().unwrap();
        assert!(UndoStore::open(top.path()).unwrap().is_none());
        let store = UndoStore::make(top.path()).unwrap();
        assert_eq!(store.dir.self_meta().unwrap().mode(), 0o700);
        for wanted in 1..=4 {
            let (run, dir) = store.begin().unwrap();
            assert_eq!(run, wanted);
            match run {
                // Killed, so its files are counted.
                1 | 2 => io::copy(&mut &[0; 40][..], &mut dir.create_new("7".into(), 0o600).unwrap())
                    .map(|_| ())
                    .unwrap(),
                _ => note_bytes(&dir, 40).unwrap(),
            }
        }

        let limits = Limits { days: 1, bytes: 90 };
        let now = jiff::Timestamp::now().as_second();
        store.prune(4, now, limits).unwrap();
        assert_eq!(store.runs().unwrap(), [2, 3, 4]);
        store.prune(4, now + 2 * 24 * 3600, limits).unwrap();
        assert_eq!(store.runs().unwrap(), [4]);
        assert_eq!(store.begin().unwrap().0, 5);
        assert!(store.record(1).unwrap().is_none());
        // Begun, but nothing is logged yet.
        assert_eq!(store.record(5).unwrap(), Some(RunRecord::default()));
        assert!(store.run(5).unwrap().unwrap().look("log".into()).unwrap().is_none());
    }
}
