//! The report of a run: collected from its events, sent to the master, and printed for the cfservd that started the run.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Instant;

use bstr::ByteSlice;

use dsau_agent::PromiseOutcome;
use dsau_agent::lastgood::{self, PolicySnapshot};
use dsau_agent::{Ending, Event, RunOptions, Servers};
use dsau_base::sys::Paths;
use dsau_base::sys::process::PUSHED;
use dsau_master::fleet::{Archive, PromiseNote, RunReport};
use dsau_policy::facts::HostFacts;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::state::{CurrentPolicy, Store};

/// The file with the names of the servers that took the last report.
const MASTERS: &str = "reported_to";
/// Bytes of the report in one line: less than the lines of a command that cfservd reads whole.
const PIECE: usize = 2048;
/// Messages of a promise that was repaired.
const MESSAGES: usize = 3;

#[derive(Clone)]
pub(super) struct Recorder {
    paths: Paths,
    report: RunReport,
    address: String,
    started: Instant,
    /// Promises of the update phase that a dry run would repair.
    policy_updates: u64,
    /// The last line that was printed. It says why a run ended that did nothing.
    last_line: String,
}

impl Recorder {
    pub fn new(paths: &Paths, host: &HostFacts) -> Self {
        let address = host.interfaces.iter().map(|interface| interface.address);
        Recorder {
            paths: paths.clone(),
            report: RunReport {
                host: host.full.clone(),
                version: env!("CARGO_PKG_VERSION").into(),
                began: jiff::Timestamp::now().as_second(),
                ..RunReport::default()
            },
            address: address.map(|address| address.to_string()).next().unwrap_or_default(),
            started: Instant::now(),
            policy_updates: 0,
            last_line: String::new(),
        }
    }

    pub fn line(&mut self, line: &[u8]) {
        self.last_line = line.to_str_lossy().into_owned();
    }

    pub fn event(&mut self, event: &Event) {
        match event {
            // The report names a new policy by its ID. In a dry run, fetching it does not count as a change.
            Event::Promise(promise) if promise.phase == "update" && promise.outcome == PromiseOutcome::Repaired => {
                self.policy_updates += u64::from(promise.dry);
            }
            Event::Promise(promise) if matches!(promise.outcome, PromiseOutcome::Failed | PromiseOutcome::Repaired) => {
                let object = promise.promiser.promiser.as_deref().unwrap_or_default();
                // For a copy, the destination says more than the source.
                let object = promise
                    .other
                    .other
                    .as_deref()
                    .filter(|_| promise.action == "copy")
                    .unwrap_or(object);
                let what = format!("{} {object}", promise.action);
                let rule = self.place(&promise.file, promise.line);
                let why = promise.why.as_deref();
                // One failed object does not keep others of a promise from being changed.
                if promise.outcome == PromiseOutcome::Repaired
                    || promise.objects.is_some_and(|objects| objects.repaired > 0)
                {
                    // One object is named already.
                    let text = if promise.objects.is_some() || std::path::Path::new(object).is_dir() {
                        let messages = promise.messages.iter().map(String::as_str);
                        let messages: Vec<&str> = messages.filter(|message| Some(*message) != why).collect();
                        several(messages.into_iter())
                    } else {
                        String::new()
                    };
                    self.report
                        .add_change(PromiseNote::new(rule.clone(), what.clone(), text));
                }
                if promise.outcome == PromiseOutcome::Repaired {
                    return;
                }
                let mut why = why.unwrap_or("no reason was given").to_string();
                if let Some(more) = promise
                    .objects
                    .map(|objects| objects.failed)
                    .filter(|failed| *failed > 1)
                {
                    why = format!("{why} (and {} more)", more - 1);
                }
                self.report.add_failure(PromiseNote::new(rule, what, why));
            }
            Event::Error(fault) => {
                let rule = self.place(&fault.file, fault.line);
                self.report.add_failure(PromiseNote::new(rule, "", &fault.message));
            }
            _ => {}
        }
    }

    /// `cf.main:12` for a file of the inputs directory.
    fn place(&self, file: &str, line: u32) -> String {
        let name = std::path::Path::new(file).strip_prefix(self.paths.inputs());
        let name = name.map_or(file.into(), |name| name.to_string_lossy());
        format!("{name}:{line}")
    }

    /// Completes the report and passes it on. Nothing here can make the run fail.
    pub fn finish(mut self, options: &RunOptions, ending: &Ending, servers: &mut Servers) {
        let counts = ending.counts;
        let report = &mut self.report;
        report.millis = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        report.status = ending.status;
        report.dry = options.dry_run;
        report.not_concerned = ending.not_concerned;
        report.partial = options.is_named()
            || options.update_only
            || ending.not_concerned
            || !options.just.is_empty()
            || !options.avoid.is_empty();
        (report.kept, report.repaired, report.failed) = (counts.kept, counts.repaired, counts.failed);
        report.repaired = report.repaired.saturating_sub(self.policy_updates);
        let did_nothing = counts.kept + counts.repaired + counts.failed + counts.skipped == 0;
        if report.status != 0 && report.failures.is_empty() && did_nothing {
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
            self.report.policy = policy.id;
        }
        self.add_files(&store);
        let encoded = self.report.encode();
        print_for_cfservd(&encoded);
        if !(self.report.dry || self.report.partial) {
            self.send(&encoded, servers);
        }
    }

    /// Names the files of the policy, so that the master can tell whether they are its own.
    fn add_files(&mut self, store: &Store) {
        let inputs = self.paths.inputs();
        let snapshots = [lastgood::UPDATE, lastgood::MAIN].map(|name| PolicySnapshot::load(store, name));
        let files: BTreeSet<_> = snapshots
            .into_iter()
            .flatten()
            .flat_map(|policy| policy.paths())
            .collect();
        for file in files {
            if let (Ok(name), Ok(content)) = (file.strip_prefix(&inputs), std::fs::read(&file)) {
                self.report.add_file(name.to_string_lossy().into_owned(), &content);
            }
        }
    }

    /// Sends the report to the master. A master files its own.
    fn send(&self, encoded: &[u8], servers: &mut Servers) {
        let store = match Store::open(&self.paths.state()) {
            Ok(store) => store,
            Err(_) => return,
        };
        if self.paths.edited_inputs() != self.paths.inputs()
            && let Ok(key) = KeyStore::at(self.paths.ppkeys()).load_local()
        {
            let now = jiff::Timestamp::now().as_second();
            let archive = Archive::below(store.dir());
            // The report of this run is lost with it; the next one follows.
            let _ = archive.file(
                &key.public().spki(),
                &self.address,
                &self.report.host,
                self.report.clone(),
                now,
            );
        }
        let known = store.cached(MASTERS).map(|(names, _)| names).unwrap_or_default();
        let names: Vec<String> = known.lines().map(|name| name.to_str_lossy().into_owned()).collect();
        let took = servers.report(encoded, &names);
        if !took.is_empty() && took != names {
            let _ = store.cache(MASTERS, took.join("\n").as_bytes());
        }
    }
}

/// The first messages, joined.
fn several<'a>(messages: impl ExactSizeIterator<Item = &'a str>) -> String {
    let more = messages.len().saturating_sub(MESSAGES);
    let mut text = messages.take(MESSAGES).collect::<Vec<_>>().join("; ");
    if more > 0 {
        text.push_str(&format!("; and {more} more"));
    }
    text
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
    let mut out = std::io::stdout();
    let _ = out.write_all(&lines).and_then(|()| out.flush());
}
