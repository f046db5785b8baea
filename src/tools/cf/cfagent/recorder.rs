//! The report of a run: collected from its events, sent to the master, and printed for the cfservd that started the run.

mod notes;
mod results;

use std::io::{self, Write};
use std::time::Instant;

use bstr::ByteSlice;

use dsau_agent::drain::{self, DrainState};
use dsau_agent::event::{ActionFinding, PromiseEvent};
use dsau_agent::report::Listing;
use dsau_agent::report::PolicyFile;
use dsau_agent::{Ending, Event, RunOptions, Servers};
use dsau_base::sys::Paths;
use dsau_base::sys::process::PUSHED;
use dsau_master::Master;
use dsau_master::fleet::{Archive, Facts, Leftover, PromiseNote, RunReport};
use dsau_policy::Phase;
use dsau_policy::facts::HostFacts;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::state::{CurrentPolicy, Promises, Store};
use notes::Notes;
use results::Results;

/// The file with the names of the servers that took the last report.
const MASTERS: &str = "reported_to";
/// Bytes of the report in one line: less than the lines of a command that cfservd reads whole.
const PIECE: usize = 2048;

#[derive(Clone)]
pub(super) struct Recorder {
    paths: Paths,
    notes: Notes,
    address: String,
    started: Instant,
    /// The last line that was printed. It says why a run ended that did nothing.
    last_line: String,
    /// The results as this run last read or wrote them. Read at the first promise, because a push may wait for another agent.
    stored: Option<Results>,
}

impl Recorder {
    pub fn new(paths: &Paths, host: &HostFacts) -> Self {
        let address = host.interfaces.iter().map(|interface| interface.address);
        let mut notes = Notes::new(paths.inputs());
        notes.report = RunReport {
            host: host.full.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
            knows_roles: true,
            began: jiff::Timestamp::now().as_second(),
            ..RunReport::default()
        };

        Recorder {
            paths: paths.clone(),
            notes,
            address: address.map(|address| address.to_string()).next().unwrap_or_default(),
            started: Instant::now(),
            last_line: String::new(),
            stored: None,
        }
    }

    pub fn line(&mut self, line: &[u8]) {
        self.last_line = line.to_str_lossy().into_owned();
    }

    pub fn event(&mut self, event: &Event) {
        match event {
            Event::Promise(promise) => {
                self.read_results();
                self.notes.promise(promise);
            }
            Event::Error(fault) => self.notes.fault(fault),
            _ => {}
        }
    }

    /// A lock must not outlast a killed run without the result of its promise.
    pub fn before_locks(&mut self) -> io::Result<()> {
        if self.notes.has_news {
            self.store_results(false)?;
            self.notes.has_news = false;
        }
        Ok(())
    }

    pub fn dependent(&mut self, promise: &PromiseEvent, is_locked: bool) {
        self.notes.dependent(promise, is_locked);
    }

    pub fn finding(&mut self, finding: &ActionFinding) {
        self.notes.finding(finding);
    }

    pub fn listing(&mut self, listing: &Listing<'_>) {
        self.notes.listing(listing);
    }

    pub fn policy_files(&mut self, phase: Phase, files: &[PolicyFile]) {
        self.notes.policy_files(phase, files);
    }

    /// Completes the report and passes it on. Nothing here can make the run fail. Returns whether a master has got it.
    pub fn finish(mut self, options: &RunOptions, ending: &Ending, servers: &mut Servers) -> bool {
        let counts = ending.counts;
        self.read_results();
        self.notes.keep_actions(&options.off);
        self.notes.finish();
        let report = &mut self.notes.report;
        report.millis = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        report.status = ending.status;
        report.dry = options.dry_run;
        report.unapplied &= !report.dry;
        report.is_standby = dsau_agent::cluster::is_standby(&self.paths);

        let states = drain::states(&self.paths.state()).into_iter();
        let (retired, drains): (Vec<_>, Vec<_>) = states.partition(|(_, state)| *state == DrainState::Retired);
        report.set_retired_drains(retired.into_iter().map(|(service, _)| service));
        report.set_drains(
            drains
                .into_iter()
                .map(|(service, state)| (service, state != DrainState::InService)),
        );
        report.not_concerned = ending.not_concerned;
        report.generations = Some(super::pending::report_of(ending));
        report.set_leftovers(ending.leftovers.iter().map(|leftover| Leftover {
            text: leftover.text.clone(),
            is_failure: leftover.is_unreverted && ending.site_rules.fails_while_unreverted,
            is_new: leftover.is_new,
        }));
        report.partial = options.is_named()
            || options.update_only
            || ending.not_concerned
            || !options.just.is_empty()
            || !options.avoid.is_empty();
        (report.kept, report.repaired, report.failed) = (counts.kept, counts.repaired, counts.failed);
        report.repaired = report.repaired.saturating_sub(self.notes.policy_updates);

        let did_nothing = counts.kept + counts.repaired + counts.failed + counts.skipped == 0;
        let is_paused = ending.pause.is_some() && !report.dry;
        report.pause.clone_from(&ending.pause);
        report.facts = Some(Facts::read(&self.paths));
        if is_paused {
            // A master of version 0.4.0 knows no pause, and must not take the host to be in sync.
            (report.unapplied, report.sources, report.policy_copies) = (true, None, None);
        } else if report.status != 0 && report.failures.is_empty() && did_nothing {
            // Another agent is running, or the policy ended the run: the next run reports the state of the machine.
            report.partial = true;
            let prefix = self.last_line.split_once(": ").map_or("", |(prefix, _)| prefix);
            let why = if prefix.starts_with("cfengine:") {
                self.last_line[prefix.len() + 2..].to_string()
            } else {
                self.last_line.clone()
            };
            report.add_failure(PromiseNote::new("", "", why));
        }

        let store = Store::reading(&self.paths.state());
        if let Ok(Some(policy)) = Store::peek::<CurrentPolicy>(&store.dir().join(CurrentPolicy::FILE)) {
            self.notes.report.policy = policy.id;
        }

        let encoded = self.notes.report.encode();
        print_for_cfservd(&encoded);
        let is_dry = self.notes.report.dry;
        let is_whole = !self.notes.report.partial;
        if !is_dry && !is_paused && (is_whole || !did_nothing) {
            // What a lock depends on was stored before the lock.
            let _ = self.store_results(is_whole && !ending.is_aborted);
        }
        !is_dry && is_whole && self.send(&encoded, servers)
    }

    fn load_results(&self) -> Results {
        let file = Store::reading(&self.paths.state()).cached(Promises::RESULTS);
        file.and_then(|(json, _)| Results::decode(&json)).unwrap_or_default()
    }

    fn read_results(&mut self) {
        if self.stored.is_none() {
            self.notes.earlier = self.load_results();
            self.stored = Some(self.notes.earlier.clone());
        }
    }

    /// An agent with `-K` may be running at the same time.
    fn store_results(&mut self, is_whole_run: bool) -> io::Result<()> {
        let store = Store::open(&self.paths.state())?;
        let _lock = store.lock(Promises::RESULTS)?;
        let latest = self.load_results();
        if self.stored.as_ref() != Some(&latest) {
            self.notes.forget_repeated();
        }
        let results = self.notes.results_over(&latest, is_whole_run);
        if results != latest {
            store.cache_as(Promises::RESULTS, results.durability_after(&latest), &results.encode()?)?;
        }
        self.stored = Some(results);
        Ok(())
    }

    /// Sends the report to the master. A master files its own.
    fn send(&self, encoded: &[u8], servers: &mut Servers) -> bool {
        let Ok(store) = Store::open(&self.paths.state()) else {
            return false;
        };

        let is_master = Master::find(&self.paths).is_ok();
        if is_master && let Ok(key) = KeyStore::at(self.paths.ppkeys()).load_local() {
            let now = jiff::Timestamp::now().as_second();
            let archive = Archive::of_node(&self.paths);
            // The report of this run is lost with it; the next one follows.
            let _ = archive.file(
                &key.public().spki(),
                &self.address,
                &self.notes.report.host,
                self.notes.report.clone(),
                now,
            );
        }

        let known = store.cached(MASTERS).map(|(names, _)| names).unwrap_or_default();
        let names: Vec<String> = known.lines().map(|name| name.to_str_lossy().into_owned()).collect();
        let took = servers.report(encoded, &names);
        if !took.is_empty() && took != names {
            let _ = store.cache(MASTERS, took.join("\n").as_bytes());
        }
        is_master || !took.is_empty()
    }
}

/// Prints the report in lines that begin with the word that cfservd chose.
fn print_for_cfservd(encoded: &[u8]) {
    let Some(mark) = std::env::var_os(PUSHED).and_then(|mark| mark.into_string().ok()) else {
        return;
    };
    if mark == "1" {
        return;
    }

    let mut lines = Vec::with_capacity(encoded.len() + 512);
    for piece in encoded.chunks(PIECE) {
        lines.extend_from_slice(mark.as_bytes());
        lines.push(b' ');
        lines.extend_from_slice(piece);
        lines.push(b'\n');
    }
    super::transcript::add(&lines);
    let mut out = io::stdout();
    let _ = out.write_all(&lines).and_then(|()| out.flush());
}
