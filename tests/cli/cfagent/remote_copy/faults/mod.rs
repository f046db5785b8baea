//! What may happen in the middle of a sync, at random moments: the client killed, the server killed, the link cut, the disk
//! full, the right to write taken away, the clock set. No file is torn, no wrong digest is remembered, the next run completes.
//!
//! `DSAU_FAULTS=MOMENTS` (and `DSAU_FAULTS_FILES`, `DSAU_SEED`) for more of it, see `tests/scenarios/sync-faults`. The clock is set
//! only where `DSAU_FAULTS_CLOCK` says that this machine may be used so.

mod cable;
mod disk;
mod failover;
mod moment;
mod tree;

use std::collections::HashMap;
use std::fs::{self, Permissions};
use std::io::Read;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use dsau::fsx::{Digests, Dir, Source};
use dsau::state::Store;

use self::cable::{CUT, Cable, SILENT, WHOLE};
use self::disk::Disk;
use self::moment::{Dice, Lengths, PARTS, Part, Watch};
use self::tree::{DIRS, Tree};
use support::agent_once;
use support::clock::Clock;
use support::remote_copy::RemoteCopy;
use support::server::{Host, all};

const CLIENT: &str = "127.0.0.2";
const SPARE_MOMENTS: u64 = 60;

fn asked(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// How many moments, how many files, and how large the large one is.
fn extent() -> (u64, usize, usize) {
    let (moments, few) = (asked("DSAU_FAULTS"), 400);
    let files = asked("DSAU_FAULTS_FILES").unwrap_or(if moments.is_some() { 2000 } else { few });
    let large = if files > few { 24_000_000 } else { 2_000_000 };
    (moments.unwrap_or(2), usize::try_from(files).unwrap(), large)
}

/// What became of the moments in one part of a run.
#[derive(Clone, Copy, Default)]
struct Tally {
    moments: u64,
    /// Runs that the fault made fail, and copies that were found between two versions.
    hit: u64,
    mixed: u64,
}

/// A master, a client that keeps a copy of its tree, and a cable between them.
struct FaultySync {
    site: RemoteCopy,
    cable: Cable,
    policy: PathBuf,
    tree: Tree,
    dice: Dice,
    /// Of a run that replaces everything but the large file, and of one that replaces that, too.
    lengths: [Lengths; 2],
    version: u64,
    tally: [Tally; 3],
    /// Words in front of the agent.
    before: Vec<&'static str>,
    /// The fault is none to the run: nothing needs to fail.
    harmless: bool,
    disk: Option<Disk>,
}

impl std::ops::Deref for FaultySync {
    type Target = RemoteCopy;
    fn deref(&self) -> &RemoteCopy {
        &self.site
    }
}

impl std::ops::DerefMut for FaultySync {
    fn deref_mut(&mut self) -> &mut RemoteCopy {
        &mut self.site
    }
}

impl FaultySync {
    fn new(disk: bool) -> Option<FaultySync> {
        if !testkit::has(&["root"]) {
            return None;
        }
        let (moments, files, large) = extent();
        println!("{moments} moments of a sync of {files} files and one of {large} bytes");
        let place = tempfile::tempdir().unwrap();
        let disk = if disk { Some(Disk::mounted(place.path())?) } else { None };
        let site = RemoteCopy::new(Host::in_root(place, CLIENT), &[], "");
        let control = " TimeOut = ( 3 )\n UndoSpace = ( 64 )\n";
        let mut site = FaultySync {
            policy: site.policy(control, "all", "server=127.0.0.1 type=checksum backup=false purge=true"),
            cable: Cable::new(site.master.port),
            site,
            tree: Tree::new(files, large),
            dice: Dice::new(),
            lengths: Default::default(),
            version: 2,
            tally: Default::default(),
            before: vec!["env"],
            harmless: false,
            disk,
        };
        site.write(0);
        site.completes("at the beginning");
        for version in 1..=site.version {
            site.write(version);
            let with_large = usize::from(Tree::large_changes(version));
            site.lengths[with_large] = Lengths::of(&site.watch(), site.agent(), |child| {
                assert!(site.ended(child, "at the beginning").0);
            });
            site.completes("at the beginning");
        }
        println!("{:?}", site.lengths);
        Some(site)
    }

    fn srv(&self) -> PathBuf {
        self.master.host.root.path().join("srv/all")
    }

    /// From now on the tree is copied as that of a class.
    fn copies_by_class(&self) {
        let policy = fs::read_to_string(&self.policy).unwrap();
        let by_class = policy
            .replace("/srv/all ", "/srv ")
            .replace("purge=true", "classdirs=true");
        fs::write(&self.policy, by_class).unwrap();
    }

    fn copy(&self) -> PathBuf {
        self.client.root.path().join("copy")
    }

    /// The directories of the copy.
    fn dirs(&self) -> Vec<PathBuf> {
        (0..DIRS).map(|dir| self.copy().join(format!("d{dir:02}"))).collect()
    }

    fn watch(&self) -> Watch {
        Watch::over(self.dirs().iter().map(PathBuf::as_path))
    }

    fn write(&self, version: u64) {
        self.tree.write(version, &self.srv());
    }

    fn agent(&self) -> Child {
        let before = &self.before;
        agent_once::command(before, self.client.root.path(), &self.policy, self.cable.port)
            .spawn()
            .unwrap()
    }

    /// Waits for a run; one that does not end by itself is a fault of ours.
    #[track_caller]
    fn ended(&self, mut child: Child, what: &str) -> (bool, String) {
        let mut stderr = child.stderr.take().unwrap();
        let reader = thread::spawn(move || {
            let mut said = Vec::new();
            let _ = stderr.read_to_end(&mut said);
            String::from_utf8_lossy(&said).into_owned()
        });
        let start = Instant::now();
        loop {
            if let Some(status) = child.try_wait().unwrap() {
                return (status.success(), reader.join().unwrap());
            }
            if start.elapsed() > support::PATIENCE {
                let _ = child.kill();
                panic!("{what}: the run does not end:\n{}", reader.join().unwrap());
            }
            sleep(Duration::from_millis(2));
        }
    }

    /// A run to which nothing happens: afterwards the copy is the tree of the master, nothing else is there, and what the
    /// server remembers of its tree is true.
    #[track_caller]
    fn completes(&self, what: &str) {
        let (good, said) = self.ended(self.agent(), what);
        assert!(good, "{what}: the next run does not complete:\n{said}");
        let told = self.told();
        for file in 0..self.tree.names() {
            let name = self.tree.name(file);
            let (there, here) = (self.srv().join(&name), self.copy().join(&name));
            let content = fs::read(there).unwrap();
            assert!(
                content == fs::read(&here).unwrap(),
                "{what}: {name} is not what the master has"
            );
            let digest = dsau::digest::blake3(&content);
            assert_eq!(
                told[&name],
                Some(digest),
                "{what}: the server tells a wrong digest of {name}"
            );
            if let Some(first) = self.tree.first_name(file) {
                let inode = |path: PathBuf| fs::metadata(path).unwrap().ino();
                let first = self.copy().join(self.tree.name(first));
                assert_eq!(inode(first), inode(here), "{what}: {name} is not a second name");
            }
        }
        for (dir, path) in self.dirs().iter().enumerate() {
            let names = fs::read_dir(path).unwrap().count();
            let all = (0..self.tree.names()).filter(|file| self.tree.dir_of(*file) == dir);
            assert_eq!(names, all.count(), "{what}: something stray is in {}", path.display());
        }
    }

    /// The digests that the server tells.
    fn told(&self) -> HashMap<String, Option<[u8; 32]>> {
        let mut remote = self.master.connect(&self.client).unwrap();
        let entries = remote.manifest(&self.srv(), &all()).unwrap();
        let told = entries.into_iter().map(|entry| (entry.path.to_string(), entry.digest));
        told.collect()
    }

    /// Every file is the old one or the new one; what is remembered of any is true. Gives whether there are both.
    #[track_caller]
    fn sound(&self, what: &str) -> bool {
        let store = Store::reading(&self.client.paths().state());
        let sums = Digests::from_files(store.file("sums"), store.file("sums.recent"));
        let dirs: Vec<Dir> = self.dirs().iter().map(|path| Dir::open(path).unwrap()).collect();
        let mut fresh = 0;
        for file in 0..self.tree.names() {
            let name = self.tree.name(file);
            let found = fs::read(self.copy().join(&name)).unwrap_or_default();
            let new = found == *self.tree.content(self.version, file);
            assert!(
                new || found == *self.tree.content(self.version - 1, file),
                "{what}: {name} is torn: {} bytes",
                found.len()
            );
            fresh += usize::from(new);
            let (_, base) = name.split_once('/').unwrap();
            let meta = dirs[self.tree.dir_of(file)].meta(base.into()).unwrap();
            if let Some(known) = sums.known(&meta) {
                let read = dsau::digest::blake3(&found);
                assert_eq!(known, read, "{what}: a wrong digest of {name} is remembered");
            }
        }
        fresh > 0 && fresh < self.tree.names()
    }

    /// The whole of one fault: `strike` is called in the middle of a run, `mend` after it has ended.
    fn suffers(
        &mut self,
        title: &str,
        mut strike: impl FnMut(&mut FaultySync, &mut Child),
        mut mend: impl FnMut(&mut FaultySync),
    ) {
        let (moments, ..) = extent();
        // A fault may come after the end of the run. Further moments follow until enough have hit.
        let enough = if self.harmless { 0 } else { moments.div_ceil(10) };
        for round in 1..=moments + SPARE_MOMENTS {
            if round > moments && self.hits() >= enough {
                break;
            }
            self.version += 1;
            self.write(self.version);
            let part = PARTS[round as usize % PARTS.len()];
            let lengths = &self.lengths[usize::from(Tree::large_changes(self.version))];
            let moment = self.dice.within(lengths.of_part(part));
            let what = format!("{title}, round {round}, {part:?} and {moment:?}");
            let watch = self.watch();
            let mut child = self.agent();
            watch.wait(part, &mut child);
            sleep(moment);
            strike(self, &mut child);
            let (good, said) = self.ended(child, &what);
            assert!(!said.contains("panicked"), "{what}:\n{said}");
            mend(self);
            let mixed = self.sound(&what);
            let tally = &mut self.tally[part as usize];
            tally.moments += 1;
            tally.hit += u64::from(!good);
            tally.mixed += u64::from(mixed);
            self.completes(&what);
            if round.is_multiple_of(50) {
                println!("{title}: {round} moments");
            }
        }
        for (part, tally) in PARTS.iter().zip(self.tally) {
            let Tally { moments, hit, mixed } = tally;
            println!("{title}, {part:?}: {moments} moments, {hit} failed runs, {mixed} copies in the middle");
        }
        assert!(!self.master.log().contains("panicked"));
        assert!(self.hits() >= enough, "too few hits to say anything");
    }

    /// How often a fault has made a run fail, or has left a copy between two versions, whichever is less.
    fn hits(&self) -> u64 {
        let all = |count: fn(&Tally) -> u64| self.tally.iter().map(count).sum::<u64>();
        all(|tally| tally.hit).min(all(|tally| tally.mixed))
    }
}

#[test]
fn a_client_that_is_killed_leaves_old_files_and_new_ones_and_the_next_run_completes() {
    let Some(mut site) = FaultySync::new(false) else { return };
    site.suffers("client killed", |_, child| child.kill().unwrap(), |_| ());
}

#[test]
fn a_server_that_is_killed_leaves_old_files_and_new_ones_and_the_next_run_completes() {
    let Some(mut site) = FaultySync::new(false) else { return };
    site.suffers(
        "server killed",
        |site, _| site.master.kill(),
        |site| site.master.again(),
    );
}

#[test]
fn a_link_that_is_cut_or_silent_leaves_old_files_and_new_ones_and_the_next_run_completes() {
    let Some(mut site) = FaultySync::new(false) else { return };
    let strike = |site: &mut FaultySync, _: &mut Child| {
        let state = if site.dice.below(8) == 0 { SILENT } else { CUT };
        site.cable.set(state);
    };
    site.suffers("link cut", strike, |site| site.cable.set(WHOLE));
}

#[test]
fn copy_goes_on_when_the_server_is_back_at_once() {
    let Some(mut site) = FaultySync::new(false) else { return };
    for (part, by_class) in [(Part::Writing, false), (Part::Placing, false), (Part::Writing, true)] {
        if by_class {
            site.copies_by_class();
        }
        site.version += 1;
        site.write(site.version);
        let watch = site.watch();
        let mut child = site.agent();
        watch.wait(part, &mut child);
        site.cable.set(CUT);
        sleep(Duration::from_millis(50));
        site.cable.set(WHOLE);
        let (good, said) = site.ended(child, "connection cut");
        assert!(good, "{part:?}: {said}");
        site.completes("afterwards");
    }
}

#[test]
fn a_disk_that_is_full_leaves_old_files_and_new_ones_and_the_next_run_completes() {
    let Some(mut site) = FaultySync::new(true) else { return };
    let disk = |site: &FaultySync, way: fn(&Disk)| site.disk.as_ref().map(way).unwrap();
    site.suffers(
        "disk full",
        |site, _| disk(site, Disk::fill),
        |site| disk(site, Disk::grow),
    );
}

#[test]
fn rights_that_are_taken_away_leave_old_files_and_new_ones_and_the_next_run_completes() {
    let Some(mut site) = FaultySync::new(false) else { return };
    // Root without the right to pass over permissions.
    site.before = vec!["setpriv", "--bounding-set=-dac_override,-dac_read_search", "--"];
    let may = Command::new("setpriv").args(&site.before[1..]).arg("true").status();
    if !may.is_ok_and(|status| status.success()) {
        return testkit::skip("no setpriv");
    }
    let all = |site: &FaultySync, mode: u32| {
        for dir in site.dirs() {
            let _ = fs::set_permissions(dir, Permissions::from_mode(mode));
        }
    };
    site.suffers("rights taken away", |site, _| all(site, 0), |site| all(site, 0o755));
}

#[test]
#[ignore = "sets the clock of this machine; run with tests/scenarios/sync-faults -c"]
fn a_clock_that_is_set_leaves_old_files_and_new_ones_and_the_next_run_completes() {
    if std::env::var_os("DSAU_FAULTS_CLOCK").is_none() {
        return testkit::skip_optional("needs DSAU_FAULTS_CLOCK");
    }
    let Some(mut site) = FaultySync::new(false) else { return };
    site.harmless = true;
    let clock = Clock::guarded();
    let strike = |site: &mut FaultySync, _: &mut Child| {
        clock.jump(i64::try_from(site.dice.below(3000)).unwrap() - 1500);
    };
    // Put back: a second jump, the other way.
    site.suffers("clock set", strike, |_| clock.put_back());
}
