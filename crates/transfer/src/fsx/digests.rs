//! A cache of file digests by device, inode, size, mtime and ctime; in the memory of a server, and on disk from run to run.
//!
//! The *stamp* of a file is its size, mtime and ctime. It is *settled* once any further change must give another stamp.
//!
//! A cached digest must never be returned for changed content. Every change gives a file a new ctime, which nobody can set, so an equal
//! stamp means equal content. There are two exceptions.
//!
//! First, two changes within one tick of the kernel's clock have the same stamp. So a digest is cached only if the stamp was older than a
//! tick before the file was read. Second, stamps repeat when the clock is set back. So the cache is emptied then.
//!
//! A change through mmap(2) is seen when the kernel updates mtime, as with every tool that relies on stamps.
//!
//! A file that this process has just installed need not be read again: see [`Digests::learn_installed`].

mod file;
mod learned;

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bstr::BStr;

use self::file::{DigestFile, KEY, RECORD, Record};
use self::learned::{Known, Learned};
use super::{Dir, Entry, Meta};
use dsau_base::digest::parallel;
use dsau_base::sys::clock::{self, Moment};

/// The limit of the cache. This many digests take 18 MB on disk.
const MAX_DIGESTS: usize = 200_000;
/// Digests of installed files are *spilled*, that is moved to a temporary file, when this many are in memory.
const MAX_UNSPILLED: usize = 8192;
/// How old a ctime must be, in nanoseconds, where the file system stores fractions of a millisecond. The kernel's clock for
/// files ticks at least every 10 ms.
const FINE_TICK: i128 = 100_000_000;
/// The same elsewhere: more than the coarsest clock of a file system (FAT has 2 s).
const COARSE_TICK: i128 = 2_500_000_000;
/// If this many bytes were digested, it is worth waiting for the next tick of the clock, at most 10 ms, so that the digests can
/// be cached.
const WORTH_A_TICK: u64 = 4 << 20;
/// For [`WORTH_A_TICK`], each file counts as this many bytes more than its size.
const PER_FILE: u64 = 32 * 1024;
/// The cache on disk has a main file, and a small one for recent digests. Both are merged when the recent digests exceed both this
/// number and the main file divided by [`PART_RECENT`].
const MAX_RECENT: usize = 1024;
const PART_RECENT: usize = 8;

/// The size, mtime and ctime of a file. They change whenever its content does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    size: u64,
    mtime: i128,
    ctime: i128,
}

impl Stamp {
    /// The stamp of an object on disk.
    pub fn of(meta: &Meta) -> Self {
        Stamp {
            size: meta.size(),
            mtime: meta.mtime(),
            ctime: meta.ctime(),
        }
    }

    /// The stamp of an entry of a manifest.
    pub fn of_entry<Text>(entry: &Entry<Text>) -> Self {
        Stamp {
            size: entry.size,
            mtime: entry.mtime,
            ctime: entry.ctime,
        }
    }

    /// Whether any change after `now`, nanoseconds since the epoch, must give another stamp.
    pub fn settled(&self, now: i128) -> bool {
        // A ctime in whole milliseconds suggests a file system with a coarse clock.
        let tick = match self.ctime % 1_000_000 {
            0 => COARSE_TICK,
            _ => FINE_TICK,
        };
        self.ctime < now - tick
    }
}

/// A digest, and whether it may be cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digested {
    /// blake3 of the content.
    pub digest: [u8; 32],
    /// Every file with the same stamp has this digest. Otherwise the content may have changed since.
    pub settled: bool,
}

struct Cache {
    /// Digests of earlier runs, the newest file first.
    kept: Vec<DigestFile>,
    /// Digests of this run.
    known: Learned,
    /// Earlier digests of this run, in files without a name; the newest first.
    spilled: Vec<DigestFile>,
    /// Where these files are made; `None`: all digests stay in memory.
    spill_dir: Option<PathBuf>,
    /// When the clock was last checked.
    clock: Moment,
}

impl Cache {
    fn find(&mut self, inode: (u64, u64), stamp: &Stamp) -> Option<[u8; 32]> {
        // Only the newest entry for an inode counts: that in memory, or else that of the first file which has one.
        if let Some(known) = self.known.get(inode) {
            return (known.stamp() == *stamp).then_some(known.digest);
        }
        let key = key_of(inode);
        let record = self
            .spilled
            .iter_mut()
            .chain(&mut self.kept)
            .find_map(|kept| kept.find(&key))?;
        let (stored_stamp, digest) = read_record(&record)?;
        (stored_stamp == *stamp).then_some(digest)
    }

    fn forget(&mut self) {
        self.kept.clear();
        self.spilled.clear();
        self.known.clear();
    }

    /// The indices into `known` of the digests in memory, sorted by device and inode.
    fn sorted(&self) -> Vec<usize> {
        let known = self.known.all();
        let mut numbers = Vec::from_iter(0..known.len());
        numbers.sort_unstable_by_key(|number| known[*number].inode);
        numbers
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        self.sorted()
            .into_iter()
            .map(|number| record_of(&self.known.all()[number]))
    }

    fn count_spilled(&self) -> usize {
        self.spilled.iter().map(DigestFile::count).sum()
    }

    /// Moves the digests in memory to a file.
    fn spill(&mut self, dir: &Path) -> io::Result<()> {
        let dir = Dir::open(dir)?;
        let (name, out) = super::temp_files::create(&dir)?;
        dir.unlink(name.as_ref())?;
        file::write(self.records(), &self.clock, &out)?;
        let spilled = DigestFile::open(out, MAX_DIGESTS).ok_or(io::ErrorKind::InvalidData)?;
        self.spilled.insert(0, spilled);
        while self.count_spilled() > MAX_DIGESTS {
            self.spilled.pop();
        }
        self.known.clear();
        Ok(())
    }
}

/// What is to be written for later runs. The cache is locked meanwhile.
pub struct UnsavedDigests<'a> {
    /// Whether the output replaces both files of the cache. Otherwise it replaces only the file with the recent digests.
    pub is_whole: bool,
    cache: MutexGuard<'a, Cache>,
    /// New digests whose ctime is not before this are left out.
    tick: i128,
    /// Not all digests fit, so those of earlier runs stay only if this run has looked them up.
    only_used: bool,
    clock: Moment,
}

impl UnsavedDigests<'_> {
    /// Writes to an empty file. The digests of earlier runs are merged block by block, and are never in memory together.
    pub fn write_to(&self, out: &File) -> io::Result<()> {
        let Cache {
            kept, known, spilled, ..
        } = &*self.cache;

        // First the digests of this run, from memory and from the temporary files.
        let mut records: Box<dyn Iterator<Item = Record>> = Box::new(self.cache.records());
        let only_used = false;
        for spilled in spilled {
            records = Box::new(file::merge(records, spilled.all(only_used)));
        }

        let is_settled = |record: &Record| read_record(record).is_some_and(|(stamp, _)| stamp.ctime < self.tick);
        records = Box::new(records.filter(is_settled).take(MAX_DIGESTS));

        // Then those of the files that the output replaces, as far as there is room.
        let mut room = MAX_DIGESTS.saturating_sub(known.all().len() + self.cache.count_spilled());
        // The main file is the last one, and is replaced only by a whole output.
        let replaced = if self.is_whole { kept.len() } else { kept.len() - 1 };
        for kept in &kept[..replaced] {
            records = Box::new(file::merge(records, kept.all(self.only_used).take(room)));
            room = room.saturating_sub(if self.only_used {
                kept.count_used()
            } else {
                kept.count()
            });
        }
        file::write(records, &self.clock, out)
    }
}

/// The cache. Threads may share it.
pub struct Digests(Mutex<Cache>);

impl Default for Digests {
    fn default() -> Self {
        Digests(Mutex::new(Cache {
            kept: Vec::new(),
            known: Learned::new(MAX_DIGESTS),
            spilled: Vec::new(),
            spill_dir: None,
            clock: Moment::now(),
        }))
    }
}

impl std::fmt::Debug for Digests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cache = self.lock();
        let kept: usize = cache.kept.iter().map(DigestFile::count).sum();
        write!(f, "Digests({kept} + {})", cache.known.all().len())
    }
}

impl Digests {
    /// Reads what [`Digests::unsaved`] gave. A damaged file counts as empty, and so does one from before the clock was set
    /// back.
    pub fn from_files(all: Option<File>, recent: Option<File>) -> Digests {
        let digests = Digests::default();
        let mut cache = digests.lock();
        for file in [recent, all].into_iter().flatten() {
            let kept = DigestFile::open(file, MAX_DIGESTS).filter(|kept| cache.clock.follows(&kept.clock));
            cache.kept.extend(kept);
        }
        drop(cache);
        digests
    }

    /// Keeps most digests of installed files in temporary files in a directory, instead of in memory.
    pub fn spill_into(&self, dir: &Path) {
        self.lock().spill_dir = Some(dir.into());
    }

    /// What is to be written for later runs; `None` where nothing is new. It may wait for one tick of the clock.
    pub fn unsaved(&self) -> Option<UnsavedDigests<'_>> {
        let cache = self.lock();
        let now = Moment::now();
        let has_nothing_new = cache.known.all().is_empty() && cache.spilled.is_empty();
        // After the clock was set back, stamps may repeat, so the digests of this run are not saved.
        if has_nothing_new || !now.follows(&cache.clock) {
            return None;
        }

        let known = cache.known.all();
        // A change after this process has ended must give another stamp, also where somebody sets mtime back. So digests of
        // files that changed within the current tick are not saved, unless they are worth waiting for the next one.
        let tick = clock::last_tick();
        let mut cost_to_reread = 0;
        let mut newest = 0;
        for stamp in known.iter().map(Known::stamp).filter(|stamp| stamp.ctime >= tick) {
            cost_to_reread += PER_FILE + stamp.size;
            newest = newest.max(stamp.ctime);
        }
        if cost_to_reread >= WORTH_A_TICK {
            clock::wait_for_tick_after(newest);
        }

        let tick = clock::last_tick();
        let fresh = known.iter().filter(|known| known.stamp().ctime < tick).count() + cache.count_spilled();
        if fresh == 0 {
            return None;
        }

        // Usually only the small file of recent digests is written. Once that would grow too large, it is merged into the main file.
        let (recent, main) = match &cache.kept[..] {
            [recent, main] => (recent.count(), main.count()),
            [main] => (0, main.count()),
            _ => (0, 0),
        };
        let recent_with_fresh = fresh + recent;
        let is_whole = main == 0 || recent_with_fresh > MAX_RECENT.max(main / PART_RECENT);
        Some(UnsavedDigests {
            is_whole,
            only_used: is_whole && recent_with_fresh + main > MAX_DIGESTS,
            cache,
            tick,
            clock: now,
        })
    }

    /// Empties the cache if the clock was set back. To be called before each walk.
    pub fn invalidate_if_clock_stepped_back(&self) {
        let now = Moment::now();
        let mut cache = self.lock();
        if !now.follows(&cache.clock) {
            cache.forget();
        }
        cache.clock = now;
    }

    /// The digest of a plain file, from the cache or by reading it. `tick` is called for each piece that is read; its error
    /// ends the reading.
    pub fn of(
        &self,
        dir: &Dir,
        name: &BStr,
        meta: &Meta,
        tick: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<Digested> {
        let stamp = Stamp::of(meta);
        if let Some(digest) = self.lock().find(meta.inode(), &stamp) {
            return Ok(Digested { digest, settled: true });
        }

        let began = clock::now();
        let file = dir.read(name)?;
        // Checking whether a file has changed must not change its access time.
        dsau_base::sys::at::keep_access_time(&file);
        let read_at = |buffer: &mut [u8], at| file.read_at(buffer, at);
        let parallel_digest = if meta.size() >= parallel::MIN_PARALLEL {
            Some(parallel::blake3_of(meta.size(), &read_at, tick))
        } else {
            None
        };
        let digest = match parallel_digest {
            Some(Ok(digest)) => digest,
            Some(Err(error)) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
            // The file is small, or shorter than its size says.
            _ => super::scan::digest_sized(Ticking { file: &file, tick }, meta.size())?,
        };

        // An equal stamp before it was opened and after it was read: the content did not change meanwhile.
        let after = dsau_base::sys::at::file_meta(&file)?;
        let same = after.inode() == meta.inode() && Stamp::of(&after) == stamp;
        let settled = same && stamp.settled(began);
        if settled {
            self.learn(meta.inode(), stamp, digest);
        }
        Ok(Digested { digest, settled })
    }

    /// The cached digest of a file with that stamp. For an open file it holds if the stamp is the same before and after
    /// reading.
    pub fn known(&self, meta: &Meta) -> Option<[u8; 32]> {
        self.lock().find(meta.inode(), &Stamp::of(meta))
    }

    /// As [`Digests::known`] for an entry of a scan.
    pub fn known_entry<Text>(&self, entry: &Entry<Text>) -> Option<[u8; 32]> {
        self.lock().find(entry.inode, &Stamp::of_entry(entry))
    }

    /// Caches the digest of a file that this process has written, and renamed into place just before `meta` was read.
    ///
    /// Such a stamp is not settled yet. But the rename gave the file a ctime that is later than its mtime, so a further write changes mtime
    /// even within the same tick of the clock. Whoever can write to the file could set mtime back, so the digest is cached only if nobody
    /// but root and the effective user can write to it.
    pub fn learn_installed(&self, meta: &Meta, digest: [u8; 32]) {
        let stamp = Stamp::of(meta);
        let only_ours = meta.mode() & 0o022 == 0 && (meta.uid() == 0 || meta.uid() == nix::unistd::geteuid().as_raw());
        let next_write_changes_mtime = stamp.mtime < stamp.ctime;
        // With a coarse clock, as on FAT, a later change may get the same time.
        let has_fine_clock = stamp.ctime % 1_000_000 != 0;
        if meta.is_file() && only_ours && next_write_changes_mtime && has_fine_clock {
            self.spill_if_large();
            self.learn(meta.inode(), stamp, digest);
        }
    }

    /// Moves the digests in memory to a file if there are too many. After an error all further digests stay in memory.
    fn spill_if_large(&self) {
        let mut cache = self.lock();
        if cache.known.all().len() >= MAX_UNSPILLED
            && let Some(dir) = cache.spill_dir.take()
        {
            let is_spilled = cache.spill(&dir).is_ok();
            cache.spill_dir = is_spilled.then_some(dir);
        }
    }

    fn learn(&self, inode: (u64, u64), stamp: Stamp, digest: [u8; 32]) {
        if let Some(known) = Known::new(inode, stamp, digest) {
            self.lock().known.insert(known);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key_of((device, inode): (u64, u64)) -> [u8; KEY] {
    ((u128::from(device) << 64) | u128::from(inode)).to_be_bytes()
}

fn record_of(known: &Known) -> Record {
    let mut record = [0; RECORD];
    let stamp = known.stamp();
    let size = stamp.size.to_be_bytes();
    let [mtime, ctime] = [stamp.mtime, stamp.ctime].map(i128::to_be_bytes);
    let parts: [&[u8]; 5] = [&key_of(known.inode), &size, &mtime, &ctime, &known.digest];
    let mut at = 0;
    for part in parts {
        record[at..at + part.len()].copy_from_slice(part);
        at += part.len();
    }
    record
}

fn read_record(record: &Record) -> Option<(Stamp, [u8; 32])> {
    let (size, rest) = record[KEY..].split_first_chunk()?;
    let (mtime, rest) = rest.split_first_chunk()?;
    let (ctime, digest) = rest.split_first_chunk()?;
    let stamp = Stamp {
        size: u64::from_be_bytes(*size),
        mtime: i128::from_be_bytes(*mtime),
        ctime: i128::from_be_bytes(*ctime),
    };
    Some((stamp, digest.try_into().ok()?))
}

/// Reads a file, and calls `tick` before each read.
struct Ticking<'a> {
    file: &'a File,
    tick: &'a mut dyn FnMut() -> io::Result<()>,
}

impl Read for Ticking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (self.tick)()?;
        self.file.read(buffer)
    }
}

#[cfg(test)]
mod tests;
