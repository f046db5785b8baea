//! The report of a run: collected from its events, sent to the master, and printed for the cfservd that started the run.
//!
//! A *promise* is a rule applied to one object. Its *lock* makes runs skip it for a while after it was checked. The recorder therefore
//! also stores the *results* of promises, so that a run can repeat those of a skipped promise in its report.

mod notes;
mod results;

use std::io::{self, Write};
use std::time::Instant;

use bstr::ByteSlice;

use dsau_agent::drain::{self, DrainState};
use dsau_agent::event::{ActionFinding, PromiseEvent};
use dsau_agent::report::{Listing, PolicyFile};
use dsau_agent::{Ending, Event, RunOptions, Servers, exit_status, trial};
use dsau_base::sys::Paths;
use dsau_base::sys::process::PUSHED;
use dsau_master::Master;
use dsau_master::fleet::{Archive, Facts, Leftover, PromiseNote, ReportedRevision, RunReport};
use dsau_policy::Phase;
use dsau_policy::facts::HostFacts;
use dsau_transfer::fsx::Revision;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::state::{CurrentPolicy, Promises, Store};
use notes::Notes;
use results::Results;

/// The file with the names of the servers that took the last report.
const RECEIVERS_FILE: &str = "reported_to";
/// The report is printed in pieces of this many bytes, one per line, because cfservd reads only lines of a limited length whole.
const PIECE_BYTES: usize = 2048;

#[derive(Clone)]
pub(super) struct Recorder {
    paths: Paths,
    notes: Notes,
    address: String,
    started: Instant,
    /// The last line that was printed. If the run ends before its first promise, this line gives the reason.
    last_line: String,
    /// The stored results as this run last read or wrote them. They are not read before the first promise: a pushed run may first wait
    /// for another agent, which can still change them.
    stored: Option<Results>,
    is_reverted: bool,
}

impl Recorder {
    pub fn new(paths: &Paths, host: &HostFacts) -> Self {
        let mut notes = Notes::new(paths.inputs());
        notes.report = RunReport {
            host: host.full.clone(),
            version: dsau_base::version::VERSION.into(),
            began: jiff::Timestamp::now().as_second(),
            ..RunReport::default()
        };

        Recorder {
            paths: paths.clone(),
            notes,
            address: host
                .interfaces
                .first()
                .map_or_default(|interface| interface.address.to_string()),
            started: Instant::now(),
            last_line: String::new(),
            stored: None,
            is_reverted: false,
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

    /// Stores new results before the locks of their promises, so that a killed run leaves no lock without its result.
    pub fn before_locks(&mut self) -> io::Result<()> {
        if self.notes.has_news {
            let is_whole_run = false;
            self.store_results(is_whole_run)?;
            self.notes.has_news = false;
        }
        Ok(())
    }

    /// See [`Notes::dependent`].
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

    /// Notes that the revision of this run was reverted after it.
    pub fn add_revert(&mut self, why: &str) {
        self.is_reverted = true;
        self.notes.report.add_failure(PromiseNote::new("", "", why));
    }

    /// Completes the report and passes it on. Nothing here can make the run fail. Returns whether a master has got it.
    pub fn finish(mut self, options: &RunOptions, ending: &Ending, servers: &mut Servers) -> bool {
        self.read_results();
        self.notes.keep_actions(&options.off);
        self.notes.finish();
        self.describe_run(options, ending);

        let counts = ending.counts;
        let did_nothing = counts.kept + counts.repaired + counts.failed + counts.skipped == 0;
        let is_paused = ending.pause.is_some() && !options.dry_run;
        let report = &mut self.notes.report;
        if is_paused {
            report.sources = None;
            report.policy_copies = None;
        } else if report.status != exit_status::COMPLETE && report.failures.is_empty() && did_nothing {
            // The run ended before its first promise, because another agent is running or the policy has aborted it. It says nothing
            // about the state of the machine, so the report is partial, and gives the last message as the reason.
            report.partial = true;
            let why = match self.last_line.split_once(": ") {
                Some((prefix, text)) if prefix.starts_with("cfengine:") => text,
                _ => &self.last_line,
            };
            report.add_failure(PromiseNote::new("", "", why));
        }

        if self.is_reverted {
            report.revision = trial::present_revision(&self.paths.state())
                .map(|Revision { number, id, .. }| ReportedRevision { number, id });
        }

        let store = Store::reading(&self.paths.state());
        if let Some(policy) = Store::load::<Option<CurrentPolicy>>(&store.dir().join(CurrentPolicy::FILE)) {
            report.policy = policy.id;
        }

        let encoded = report.encode();
        print_for_cfservd(&encoded);
        if options.dry_run {
            return false;
        }

        // A partial report covers only a part of the policy. It is not sent, but the results of its promises are stored.
        let is_whole = !report.partial;
        let has_results = is_whole || !did_nothing;
        if has_results && !is_paused {
            // An error does no harm: the results that locks depend on were stored before those locks.
            let _ = self.store_results(is_whole && !ending.is_aborted);
        }
        is_whole && self.send(&encoded, servers)
    }

    /// Adds the result of the run and the state of the host to the report.
    fn describe_run(&mut self, options: &RunOptions, ending: &Ending) {
        let report = &mut self.notes.report;
        report.millis = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        report.status = ending.status;
        report.dry = options.dry_run;
        // `unapplied` means that a real run has only previewed a change. In a dry run that is true of every change.
        report.unapplied &= !report.dry;
        report.is_standby = dsau_agent::cluster::is_standby(&self.paths);

        let (retired, drains): (Vec<_>, Vec<_>) = drain::states(&self.paths.state())
            .into_iter()
            .partition(|(_, state)| *state == DrainState::Retired);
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
            is_skipped_migration: leftover.is_skipped_migration,
            is_new: leftover.is_new,
        }));
        // The run is partial if it uses a policy from `-f`, stops after the update, or leaves out actions.
        report.partial = options.is_named()
            || options.update_only
            || ending.not_concerned
            || !options.just.is_empty()
            || !options.avoid.is_empty();

        report.kept = ending.counts.kept;
        // A new policy that a dry run would fetch is not counted as a repair.
        report.repaired = ending.counts.repaired.saturating_sub(self.notes.policy_updates);
        report.failed = ending.counts.failed;
        report.pause.clone_from(&ending.pause);
        report.facts = Some(Facts::read(&self.paths));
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

    /// Merges the results of this run into the stored ones, under a lock: an agent with `-K` may be running at the same time.
    fn store_results(&mut self, is_whole_run: bool) -> io::Result<()> {
        let store = Store::open(&self.paths.state())?;
        let _lock = store.lock(Promises::RESULTS)?;
        let latest = self.load_results();
        let has_other_run_stored = self.stored.as_ref() != Some(&latest);
        if has_other_run_stored {
            self.notes.forget_repeated();
        }
        let results = self.notes.results_over(&latest, is_whole_run);
        if results != latest {
            store.cache_as(Promises::RESULTS, results.durability_after(&latest), &results.encode()?)?;
        }
        self.stored = Some(results);
        Ok(())
    }

    /// Sends the report to the master; a master puts its own into its archive. Returns whether a master has got it.
    fn send(&self, encoded: &[u8], servers: &mut Servers) -> bool {
        let Ok(store) = Store::open(&self.paths.state()) else {
            return false;
        };

        let is_master = Master::find(&self.paths).is_ok();
        if is_master && let Ok(key) = KeyStore::at(self.paths.ppkeys()).load_local() {
            let now = jiff::Timestamp::now().as_second();
            let archive = Archive::of_node(&self.paths);
            // After an error the report of this run is lost, but the next run sends a new one.
            let _ = archive.file(
                &key.public().spki(),
                &self.address,
                &self.notes.report.host,
                self.notes.report.clone(),
                now,
            );
        }

        // Send it over the network, and remember for the next run which servers have taken it.
        let known = store.cached(RECEIVERS_FILE).map_or_default(|(names, _)| names);
        let names: Vec<String> = known.lines().map(|name| name.to_str_lossy().into_owned()).collect();
        let receivers = servers.report(encoded, &names);
        if !receivers.is_empty() && receivers != names {
            let _ = store.cache(RECEIVERS_FILE, receivers.join("\n").as_bytes());
        }
        is_master || !receivers.is_empty()
    }
}

/// Prints the report if cfservd has started this run. cfservd passes a word in the environment, and recognizes the lines of the
/// report by that word at their start.
fn print_for_cfservd(encoded: &[u8]) {
    let Some(mark) = std::env::var_os(PUSHED).and_then(|mark| mark.into_string().ok()) else {
        return;
    };
    // This value only says that the run is pushed, and names no word.
    if mark == "1" {
        return;
    }

    let mut lines = Vec::with_capacity(encoded.len() + 512);
    for piece in encoded.chunks(PIECE_BYTES) {
        lines.extend_from_slice(mark.as_bytes());
        lines.push(b' ');
        lines.extend_from_slice(piece);
        lines.push(b'\n');
    }
    super::transcript::add(&lines);
    let mut out = io::stdout();
    let _ = out.write_all(&lines).and_then(|()| out.flush());
}
