//! The parts of `benches/scale` for a master with staging.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;

use dsau::master::staging::{self, Staging};
use dsau::master::{Master, PushLock};
use dsau::sync::ManifestCache;

use super::*;

/// Clients that are connected at once.
const AT_ONCE: usize = 100;
const CHANGED_FILES: usize = 10;

#[derive(Clone, Default)]
struct Manifests(Arc<Mutex<HashMap<String, CachedManifest>>>);

type CachedManifest = (Vec<u8>, [u8; 32]);

impl ManifestCache for Manifests {
    fn find(&self, name: &str) -> Option<CachedManifest> {
        self.0.lock().unwrap().get(name).cloned()
    }

    fn keep(&self, name: &str, body: &[u8], digest: &[u8; 32]) {
        self.0.lock().unwrap().insert(name.into(), (body.to_vec(), *digest));
    }
}

/// Bytes on the loopback interface, with the headers of IP and TCP. The benchmark has a network of its own.
fn bytes_sent() -> u64 {
    let devices = fs::read_to_string("/proc/self/net/dev").unwrap();
    let counters = devices
        .lines()
        .find_map(|line| line.trim().strip_prefix("lo:"))
        .unwrap();
    counters.split_whitespace().next().unwrap().parse().unwrap()
}

impl Bench {
    fn enable_staging(&mut self, clients: usize) -> Master {
        self.prepare(clients);
        let master = Master::single(&self.paths("server"));
        let inputs = master.tree().join("inputs");
        fs::create_dir_all(&inputs).unwrap();
        fs::write(inputs.join("cfagent.conf"), "").unwrap();
        let hosts: Vec<String> = (0..clients).map(|client| address(client).to_string()).collect();
        fs::write(inputs.join("cfrun.hosts"), hosts.join("\n")).unwrap();
        staging::enable(&master).unwrap();
        master
    }

    /// This many clients, whose copies are up to date, each connect once.
    pub fn staged_crowd(&mut self, clients: usize) {
        self.enable_staging(clients);
        let running = self.start();
        let known = self.ask(0, None);
        let round = |_| {
            let (before, next) = (running.cpu(), AtomicUsize::new(0));
            let ask = || {
                let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                for client in numbers.take_while(|client| *client < clients) {
                    assert_eq!(self.ask(client, known), known);
                }
            };
            thread::scope(|scope| (0..AT_ONCE).for_each(|_| drop(scope.spawn(ask))));
            running.cpu() - before
        };
        let cpu = median((0..self.rounds).map(round).collect(), 0.5);
        println!(
            "staging: {clients} unchanged clients of {} files, {AT_ONCE} at once: {:.3} ms of server CPU each, peak {:.1} MB",
            self.files,
            cpu / clients as f64 * 1000.0,
            running.peak()
        );
    }

    /// A client that has the tree fetches a revision in which a few files differ.
    pub fn staged_delta(&mut self) {
        let master = self.enable_staging(1);
        let _running = self.start();
        let cache = Manifests::default();
        let sync = |old: &[Entry]| {
            let mut remote = connect(&SERVER.to_string(), &self.options(0)).unwrap();
            remote.set_manifest_cache(Some(Arc::new(cache.clone())));
            let entries = remote.manifest(&self.tree(), &all()).unwrap();
            let changed = entries.iter().zip(old).filter(|(new, old)| new.digest != old.digest);
            let changed: Vec<&Entry> = changed.map(|(new, _)| new).collect();
            assert_eq!(changed.len(), if old.is_empty() { 0 } else { CHANGED_FILES });
            let mut discard = |_: &Entry, content: Result<&mut dyn ContentReader, SourceError>| {
                std::io::copy(content.unwrap(), &mut std::io::sink()).map(drop)
            };
            remote.fetch(&self.tree(), &changed, &mut discard).unwrap();
            entries
        };
        let old = sync(&[]);
        let files = old.iter().filter(|entry| entry.kind == Kind::File);
        for file in files.step_by(self.files / CHANGED_FILES).take(CHANGED_FILES) {
            fs::write(self.tree().join(file.path.to_string()), [b'x'; 4096]).unwrap();
        }
        let lock = PushLock::acquire(&master, "benchmark", &mut |_| true).unwrap();
        let mut staging = Staging::open(&master, &lock).unwrap().unwrap();
        let frozen = staging.freeze().unwrap();
        let log = master.push_log().unwrap();
        let revision = log.revision(log.record(lock.entry(), &frozen).unwrap(), &frozen);
        let revision = revision.unwrap();
        drop(log);
        let plan = staging.plan_push((&revision, &frozen), revision.number, None);
        staging.commit(&plan.unwrap()).unwrap();
        let before = bytes_sent();
        sync(&old);
        let bytes = bytes_sent() - before;
        println!(
            "staging: {CHANGED_FILES} changed files among {}: {bytes} bytes on the wire",
            self.files
        );
    }
}
