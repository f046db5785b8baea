//! Calls hosts in parallel. A *call* connects to the `cfservd` of a host, asks it to run the agent, and collects the output and the report
//! of that run.
//!
//! A *generation* is a revision as one push gave it to a host. The host keeps a journal for each generation, and reverts that journal
//! when the master says that the generation is *withdrawn*.

mod connector;
pub mod events;
pub(crate) mod health;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use bstr::{BString, ByteSlice};

use crate::attempts::{Attempt, AttemptResult};
use crate::fleet::{RunReport, outdated};
pub use connector::Connector;
use dsau_base::hosts::{CfrunHost, CfrunHosts, OutputLevel};
use dsau_base::sys::Paths;
use dsau_base::text::normalized_host_name;
use dsau_transfer::fsx::{Revision, Source as _, SourceError};
use dsau_transfer::keys::Location;
use dsau_transfer::state::Pause;
use dsau_transfer::sync::{self, Compress, Options, Remote};
use dsau_transfer::wire::{HOST_IS_BUSY, RESUME, RUN_ID, RunCounts};

/// Time without data after which a host is given up. cfservd sends a keep-alive every two seconds while the agent runs.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a cfservd that has closed the connection during a run may take to answer again, and the wait between two attempts.
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);
const RESTART_INTERVAL: Duration = Duration::from_millis(500);
/// Output kept per host, in bytes.
const MAX_OUTPUT: usize = 16 << 20;
/// The bytes that each line counts towards [`MAX_OUTPUT`] besides its text.
const LINE_OVERHEAD: usize = 32;
/// Time limit for connecting to each address of a host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Each call needs a thread and a connection.
pub const MAX_PARALLEL: u16 = 1000;
/// Stack size of the thread for each host.
const THREAD_STACK: usize = 512 << 10;

/// Parallel calls without `maxchild=`. Each host connects to cfservd in turn, which serves 100 at a time by default.
pub fn default_parallel(hosts: usize) -> usize {
    (hosts / 10).clamp(16, 80)
}

/// The calls of one `cfrun`. The methods name a host by its `number`, which is its index in `hosts`.
pub struct Run<'a> {
    pub hosts: &'a [&'a CfrunHost],
    /// For each host: whether an unknown key is accepted.
    pub trusted: Vec<bool>,
    pub options: Vec<BString>,
    pub classes: Vec<BString>,
    /// Whether `classes` are set by the policy. Then only the agent can tell whether they hold, and cfservd cannot.
    pub soft_classes: bool,
    /// With staging: a dry run reads the revision that is passed to [`Run::call`], instead of the target of its host.
    pub offers_revisions: bool,
    /// Whether a host keeps a revision that is newer than the master knows, as after a restore of the master. Set for calls that are no
    /// push.
    pub keeps_newer: bool,
    pub paths: Paths,
    pub list: &'a CfrunHosts,
    pub at_once: usize,
    pub connector: &'a Connector,
    /// Gets messages for the user about a host.
    pub note: &'a (dyn Fn(&CfrunHost, &str) + Sync),
}

/// The result of one call.
#[derive(Debug, Default)]
pub struct CallResult {
    /// The output of the agent.
    pub lines: Vec<BString>,
    /// The output was too long, and its end is omitted.
    pub is_truncated: bool,
    pub failure: Option<Failure>,
    /// The counts of the run, if the agent has recorded them.
    pub ran: Option<RunCounts>,
    /// What the run did, if the agent has reported it.
    pub report: Option<RunReport>,
}

impl CallResult {
    /// The attempt that has just ended with this result.
    pub fn attempt(&self, push: u64) -> Attempt {
        let now = jiff::Timestamp::now();
        Attempt {
            at: now.as_second(),
            at_millis: u16::try_from(now.subsec_millisecond()).unwrap_or_default(),
            result: match &self.failure {
                Some((FailureKind::Unreachable, _)) => AttemptResult::Unreachable,
                None if self.run().failed == 0 => AttemptResult::Done,
                _ => AttemptResult::Failed,
            },
            reason: self.failure.as_ref().map_or_default(|(_, text)| text.clone()),
            push,
            sequence: 0,
        }
    }

    /// What the run did. Of a host that sends no report, only the counts are known.
    pub fn run(&self) -> Cow<'_, RunReport> {
        let counts = || {
            let ran = self.ran.clone().unwrap_or_default();
            Cow::Owned(RunReport {
                kept: ran.kept.into(),
                repaired: ran.repaired.into(),
                failed: ran.failed.into(),
                policy: ran.policy.to_string(),
                ..RunReport::default()
            })
        };
        self.report.as_ref().map_or_else(counts, Cow::Borrowed)
    }

    /// The pause that has kept the host from running its policy.
    pub fn pause(&self) -> Option<&Pause> {
        let report = self.report.as_ref()?;
        if report.dry || self.failure.is_some() {
            return None;
        }
        report.pause.as_ref()
    }

    /// Makes it a failure if the host reports another revision than the one that was pushed to it.
    pub fn expecting(mut self, host: &CfrunHost, pushed: &Revision) -> Self {
        let reported = self.report.as_ref().and_then(|report| report.revision.as_ref());
        if let Some(reported) = reported
            && reported.id != pushed.id
            && self.failure.is_none()
        {
            let text = format!(
                "{} ran revision {}, not {}: it has a different master, or connects with a key that is not trusted for its name",
                host.name, reported.number, pushed.number
            );
            self.failure = Some((FailureKind::Failed, text));
        }
        self
    }
}

/// Why a call has failed, with the message.
pub type Failure = (FailureKind, String);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// The host refused, or its agent failed.
    Failed,
    /// The host did not answer.
    Unreachable,
    /// It runs another release of dsau, so its agent was not started.
    Outdated,
}

/// What the work on one host is doing.
pub enum Progress<T> {
    Began(usize),
    Ended(usize, T),
}

impl Run<'_> {
    /// Calls of other hosts of the same list, without options, classes or new keys.
    pub fn of_others<'o>(&'o self, hosts: &'o [&'o CfrunHost]) -> Run<'o> {
        Run {
            hosts,
            trusted: Vec::new(),
            options: Vec::new(),
            classes: Vec::new(),
            paths: self.paths.clone(),
            ..*self
        }
    }

    /// Does `work` for some hosts in parallel, and hands over each result as it arrives.
    pub fn each<T: Send>(
        &self,
        hosts: &[usize],
        work: &(dyn Fn(usize) -> T + Sync),
        observe: &mut dyn FnMut(Progress<T>),
    ) {
        let next = AtomicUsize::new(0);
        let (sender, events) = mpsc::channel();
        thread::scope(|scope| {
            for started in 0..self.at_once.min(hosts.len()) {
                let sender = sender.clone();
                let next = &next;
                let worker = move || {
                    while let Some(&number) = hosts.get(next.fetch_add(1, Ordering::Relaxed)) {
                        if sender.send(Progress::Began(number)).is_err() {
                            break;
                        }
                        let result = work(number);
                        if sender.send(Progress::Ended(number, result)).is_err() {
                            break;
                        }
                    }
                };

                let thread = thread::Builder::new().stack_size(THREAD_STACK);
                if let Err(error) = thread.spawn_scoped(scope, worker.clone()) {
                    // Fewer threads only take longer. Without any, this thread does the work.
                    ::log::info!("calling only {started} hosts at a time: {error}");
                    if started == 0 {
                        worker();
                    }
                    break;
                }
            }
            drop(sender);
            events.into_iter().for_each(observe);
        });
    }

    fn connect(&self, number: usize) -> Result<Remote, SourceError> {
        let host = self.hosts[number];
        let options = Options {
            paths: self.paths.clone(),
            port: host.port.unwrap_or(self.connector.port),
            trustkey: self.trusted.get(number).copied().unwrap_or(false),
            connect: CONNECT_TIMEOUT,
            timeout: SILENCE_TIMEOUT,
            patience: SILENCE_TIMEOUT,
            policy: None,
            candidate: None,
            compress: Compress::Auto,
            bind: self.list.bind_to,
            ipv4_only: false,
            program: "cfrun".into(),
            known_addresses: self.connector.addresses_of(host),
            credentials: self.connector.credentials.clone(),
        };
        let name = host.own_address.map_or(host.name.clone(), |own| own.to_string());
        let mut remote = connector::connect(&name, options)?;
        for note in &remote.take_notes() {
            (self.note)(host, note);
        }
        Ok(remote)
    }

    /// Connects to a host, which must run this release.
    fn reach(&self, number: usize) -> Result<Remote, Failure> {
        let name = &self.hosts[number].name;
        let remote = self.connect(number).map_err(|error| failure(name, &error))?;
        if remote.check_release().is_err() {
            return Err((FailureKind::Outdated, format!("{name}: {}", outdated(remote.version()))));
        }
        Ok(remote)
    }

    /// Only connects to a host.
    pub fn probe(&self, number: usize) -> CallResult {
        CallResult {
            failure: self.reach(number).err(),
            ..CallResult::default()
        }
    }

    /// Runs the agent of a host, which should get this revision.
    pub fn call(&self, number: usize, revision: Option<&Revision>) -> CallResult {
        self.call_with(number, revision, &self.options, self.keeps_newer)
    }

    /// As [`Run::call`], for the revision that a host had before a stopped rollout. This is no push, so a host that is ahead of the master
    /// keeps its revision.
    pub fn call_back(&self, number: usize, revision: &Revision) -> CallResult {
        self.call_with(number, Some(revision), &self.options, true)
    }

    /// Makes a dry run of the host's own revision.
    pub fn rehearse(&self, number: usize) -> CallResult {
        self.call_with(number, None, &["--dry-run".into()], false)
    }

    /// Warns if a host was reached at a new address to which its name does not resolve. A call finds such a host where it has last
    /// connected from, but everything else goes by its name.
    fn note_stale_name(&self, host: &CfrunHost, reached: SocketAddr) {
        let location = Location::read(&self.paths, &normalized_host_name(&host.name));
        let is_at_new_address =
            location.is_some_and(|location| location.address == reached.ip() && location.previous != location.address);
        if is_at_new_address
            && let Ok(resolved) = sync::resolve(&host.name, reached.port())
            && let Some(stale) = resolved.first()
            && !resolved.contains(&reached)
        {
            let now = reached.ip();
            let stale = stale.ip();
            let text =
                format!("it has moved to {now}, but its name still resolves to {stale}, which templates and ssh use");
            (self.note)(host, &text);
        }
    }

    /// Runs the agent with `options`. `keeps_newer` means the same as the field of [`Run`], and takes its place.
    fn call_with(
        &self,
        number: usize,
        revision: Option<&Revision>,
        options: &[BString],
        keeps_newer: bool,
    ) -> CallResult {
        let host = self.hosts[number];
        let mut args = options.to_vec();
        if let Some(revision) = revision {
            if self.offers_revisions {
                args.extend(["--candidate", &revision.id].map(BString::from));
            }
            // The call names the generations that the host must revert. A host whose change has broken its fetching would not learn
            // them from the server.
            if !revision.withdrawn.is_empty() {
                let generations: Vec<String> = revision.withdrawn.iter().map(u64::to_string).collect();
                args.push(format!("--withdraw={}", generations.join(",")).into());
                args.push(format!("--withdraw-to={}", revision.generation).into());
            }
        }
        if keeps_newer {
            args.push("--keep-newer".into());
        }

        let mut result = CallResult::default();
        let status = self.reach(number).and_then(|mut remote| {
            self.note_stale_name(host, remote.address());
            self.exec(number, &mut remote, args, &mut result)
                .map_err(|error| failure(&host.name, &error))
        });
        result.failure = match status {
            Ok(0) => None,
            Ok(status) => Some((
                FailureKind::Failed,
                format!("the agent of {} ended with status {status}", host.name),
            )),
            Err(failure) => Some(failure),
        };
        result
    }

    /// Ends the trial of a host: on a new connection, its agent checks that the revision works, and then keeps the revision. Returns the
    /// failure, if any.
    pub fn confirm(&self, number: usize, revision: u64) -> Option<Failure> {
        let (kind, why) = self.ask(number, "--confirm", revision)?;
        let name = &self.hosts[number].name;
        Some((kind, format!("{name} did not confirm revision {revision}: {why}")))
    }

    /// Checks that a host is still well with a revision. Returns the failure, if any.
    pub fn verify(&self, number: usize, revision: u64) -> Option<Failure> {
        let (kind, why) = self.ask(number, "--verify", revision)?;
        let name = &self.hosts[number].name;
        Some((
            kind,
            format!("{name} has failed since it got revision {revision}: {why}"),
        ))
    }

    /// Runs the agent with an option that takes a revision. The text of a failure is its last line of output.
    fn ask(&self, number: usize, option: &str, revision: u64) -> Option<Failure> {
        let mut last = BString::default();
        let status = self.connect(number).and_then(|mut remote| {
            let args = [option.into(), revision.to_string().into()];
            remote.exec(&args, &[], &mut |line| line.clone_into(&mut last))
        });
        match status {
            Ok(0) => None,
            Ok(_) => {
                let last = dsau_base::log::clean(&last.to_string());
                Some((FailureKind::Failed, last.trim_prefix("cfagent: ").to_string()))
            }
            Err(error) => Some(failure(&self.hosts[number].name, &error)),
        }
    }

    /// Runs the agent of a host; gives its exit status.
    fn exec(
        &self,
        number: usize,
        remote: &mut Remote,
        mut args: Vec<BString>,
        result: &mut CallResult,
    ) -> Result<i32, SourceError> {
        let host = self.hosts[number];
        // Options of the hosts file follow those of the command line.
        args.extend(dsau_base::sys::process::split(&host.options));
        if self.list.output_level == OutputLevel::Error {
            args.push("--silent".into());
        }

        if self.soft_classes {
            args.push("--if-class".into());
            args.push(bstr::join(",", &self.classes).into());
        }

        let classes = if self.soft_classes { &[][..] } else { &self.classes };
        let note = |text: &str| (self.note)(host, text);

        // The run gets an ID, by which its output can be requested again on a new connection.
        let random = dsau_base::sys::random;
        let id = format!("{:016x}{:016x}", random(), random());
        args.insert(0, format!("{RUN_ID}{id}").into());
        let status = collect(remote, &args, classes, result, &note);

        // The connection breaks if the agent restarts cfservd, and again if it then reverts the change. The run goes on meanwhile, so
        // connect again and ask for its output. Only the time spent waiting for cfservd counts towards the deadline.
        args[0] = format!("{RESUME}{id}").into();
        let mut deadline = Instant::now() + RESTART_TIMEOUT;
        let mut is_interrupted = status.is_err() && remote.was_disconnected();
        while is_interrupted && Instant::now() < deadline {
            thread::sleep(RESTART_INTERVAL);
            let mut remote = match self.connect(number) {
                Ok(remote) => remote,
                Err(SourceError::Unreachable(_) | SourceError::Busy(..)) => continue,
                _ => break,
            };
            let mut resumed = CallResult::default();
            let began = Instant::now();
            match collect(&mut remote, &args, classes, &mut resumed, &|_| ()) {
                Ok(code) => {
                    result.lines = resumed.lines;
                    result.ran = resumed.ran;
                    result.report = resumed.report;
                    return Ok(code);
                }
                Err(_) => is_interrupted = remote.was_disconnected(),
            }
            deadline += began.elapsed();
        }
        status
    }
}

/// Sends the request for a run, and adds its output to the result. `note` also gets the reason for which the run waits, at once.
fn collect(
    remote: &mut Remote,
    args: &[BString],
    classes: &[BString],
    result: &mut CallResult,
    note: &dyn Fn(&str),
) -> Result<i32, SourceError> {
    let mut size = 0;
    let mut dropped = 0u64;
    let lines = &mut result.lines;
    let status = remote.exec(args, classes, &mut |line| {
        size += line.len() + LINE_OVERHEAD;
        if let Some((_, text)) = line.split_once_str(": ")
            && text.starts_with(HOST_IS_BUSY.as_bytes())
            && size <= MAX_OUTPUT
        {
            note(&dsau_base::log::clean(&text.to_str_lossy()));
        }
        if size <= MAX_OUTPUT {
            lines.push(line.to_owned())
        } else {
            dropped += 1
        }
    });

    result.is_truncated = dropped > 0;
    if dropped > 0 {
        lines.push(format!("... {dropped} more lines omitted").into());
    }
    result.ran = remote.take_ran();
    result.report = remote.take_report().and_then(|report| RunReport::decode(&report));
    status
}

/// Classifies an error of a call. The message has the wording of cfengine 2, followed by the cause.
fn failure(host: &str, error: &SourceError) -> Failure {
    let summary = match error {
        SourceError::Unreachable(_) => format!("No response hailing {host}"),
        SourceError::Authentication(_) => format!("Key-authentication for {host} failed"),
        SourceError::Protocol(_) => format!("Hail succeeded, but unable to open channel to {host}"),
        _ => format!("{host} refused"),
    };
    let cause = error.to_string();
    let cause = cause.trim_prefix(&format!("{host}: "));
    let kind = match error {
        SourceError::Unreachable(_) => FailureKind::Unreachable,
        _ => FailureKind::Failed,
    };
    (kind, format!("{summary}: {cause}"))
}
