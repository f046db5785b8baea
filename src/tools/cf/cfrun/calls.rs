//! Calls hosts in parallel.

use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use bstr::BString;

use crate::tools::fan::output::progress::ProgressLine;
use dsau_base::diag::stderr_line;
use dsau_base::hosts::{CfrunHost, CfrunHosts, OutputLevel};
use dsau_base::sys::Paths;
use dsau_master::fleet::RunReport;
use dsau_transfer::fsx::SourceError;
use dsau_transfer::sync::{self, Compress, Options, Remote};
use dsau_transfer::wire::RunCounts;

/// Time without data after which a host is given up. cfservd sends a keep-alive every two seconds while the agent runs.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// Output kept per host, in bytes.
const MAX_OUTPUT: usize = 16 << 20;
/// Time limit for connecting to each address of a host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Parallel calls without `maxchild=`.
pub const DEFAULT_PARALLEL: u16 = 16;
/// Each call needs a thread and a connection.
pub const MAX_PARALLEL: u16 = 1000;
/// Stack size of the thread for each host.
const THREAD_STACK: usize = 512 << 10;

pub struct Run<'a> {
    pub trusted: Vec<bool>,
    pub options: Vec<BString>,
    pub classes: Vec<BString>,
    /// The classes are set by the policy, so that only the agent can tell whether they hold.
    pub soft_classes: bool,
    /// Only hosts whose agent evaluates the policy of the master are asked.
    pub preview: bool,
    pub paths: Paths,
    pub list: &'a CfrunHosts,
    /// The address of the master, for the host that has no line in the file.
    pub own_address: Option<IpAddr>,
    pub at_once: usize,
}

/// The result of one call.
#[derive(Debug, Default)]
pub struct CallResult {
    /// The output of the agent.
    pub lines: Vec<BString>,
    pub failure: Option<(FailureKind, String)>,
    /// The counts of the run, from a cfservd that sends them.
    pub ran: Option<RunCounts>,
    /// What the run did, from a cfservd that sends reports.
    pub report: Option<RunReport>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// The host refused, or its agent failed.
    Failed,
    /// The host did not answer.
    Unreachable,
    /// Its version of dsau cannot do what was asked.
    Unable,
}

enum CallEvent {
    Began(usize),
    Ended(usize, Box<CallResult>),
}

impl Run<'_> {
    /// Calls all hosts with the given parallelism, and hands over each result as it arrives; `true` means that the host did
    /// what was asked.
    pub fn all(&self, hosts: &[&CfrunHost], each: &mut dyn FnMut(usize, CallResult) -> bool) {
        let next = AtomicUsize::new(0);
        let (sender, events) = mpsc::channel();
        let labels: Vec<String> = hosts.iter().map(|host| host.name.clone()).collect();
        let mut gauge = ProgressLine::new("cfrun", hosts.len(), true, false);
        thread::scope(|scope| {
            for started in 0..self.at_once.min(hosts.len()) {
                let (sender, next) = (sender.clone(), &next);
                let work = move || loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    let Some(host) = hosts.get(number) else { return };
                    let began = sender.send(CallEvent::Began(number));
                    let result = began.map(|()| Box::new(self.call(number, host)));
                    if result.is_err()
                        || result.is_ok_and(|result| sender.send(CallEvent::Ended(number, result)).is_err())
                    {
                        return;
                    }
                };
                let thread = thread::Builder::new().stack_size(THREAD_STACK);
                if let Err(error) = thread.spawn_scoped(scope, work.clone()) {
                    // Fewer threads only take longer. Without any, this thread does the work.
                    ::log::info!("only {started} hosts are called at once: {error}");
                    if started == 0 {
                        work();
                    }
                    break;
                }
            }
            drop(sender);
            for event in events {
                match event {
                    CallEvent::Began(number) => gauge.started(number),
                    CallEvent::Ended(number, result) => {
                        gauge.clear();
                        let ok = each(number, *result);
                        gauge.done(number, ok);
                    }
                }
                gauge.draw(&labels);
            }
        });
        gauge.clear();
    }

    fn call(&self, number: usize, host: &CfrunHost) -> CallResult {
        let options = Options {
            paths: self.paths.clone(),
            port: host.port.unwrap_or_else(sync::port),
            trustkey: self.trusted.get(number).copied().unwrap_or(false),
            connect: CONNECT_TIMEOUT,
            timeout: SILENCE_TIMEOUT,
            patience: SILENCE_TIMEOUT,
            policy: None,
            candidate: None,
            compress: Compress::Auto,
            bind: self.list.bind_to,
            ipv4_only: false,
            program: concat!("cfrun ", env!("CARGO_PKG_VERSION")).to_string(),
        };
        let mut result = CallResult::default();
        let own_address = self
            .own_address
            .filter(|_| host.line == 0)
            .map(|address| address.to_string());
        let done = sync::connect(own_address.as_ref().unwrap_or(&host.name), &options).and_then(|mut remote| {
            for note in remote.take_notes() {
                stderr_line(&format!("cfrun:{}: {note}", host.name));
            }
            if self.preview && !remote.reports() {
                return Ok(None);
            }
            self.exec(host, &mut remote, &mut result).map(Some)
        });
        result.failure = match done {
            Ok(Some(0)) => None,
            Ok(Some(status)) => Some((
                FailureKind::Failed,
                format!("the agent of {} ended with status {status}", host.name),
            )),
            Ok(None) => Some((
                FailureKind::Unable,
                format!("{} has a version of dsau that cannot preview", host.name),
            )),
            Err(error) => {
                let why = match error {
                    SourceError::Unreachable(_) => FailureKind::Unreachable,
                    _ => FailureKind::Failed,
                };
                Some((why, failure(&host.name, &error)))
            }
        };
        result
    }

    /// Runs the agent of a host; gives its exit status.
    fn exec(&self, host: &CfrunHost, remote: &mut Remote, result: &mut CallResult) -> Result<i32, SourceError> {
        let mut args = self.options.clone();
        // Options of the hosts file follow those of the command line.
        args.extend(dsau_base::sys::process::split(&host.options));
        if self.list.output_level == OutputLevel::Error {
            args.push("--silent".into());
        }
        let by_agent = self.soft_classes && remote.reports();
        if by_agent {
            args.push("--if-class".into());
            args.push(bstr::join(",", &self.classes).into());
        }
        let classes = if by_agent { &[][..] } else { &self.classes };
        let (mut size, mut dropped) = (0, 0u64);
        let lines = &mut result.lines;
        let status = remote.exec(&args, classes, &mut |line| {
            size += line.len() + 32;
            if size <= MAX_OUTPUT {
                lines.push(line.to_owned())
            } else {
                dropped += 1
            }
        });
        if dropped > 0 {
            lines.push(format!("... {dropped} more lines are left out").into());
        }
        result.ran = remote.take_ran();
        result.report = remote.take_report().and_then(|report| RunReport::decode(&report));
        status
    }
}

/// The wording of cfengine 2 with the cause.
fn failure(host: &str, error: &SourceError) -> String {
    let said = match error {
        SourceError::Unreachable(_) => format!("No response hailing {host}"),
        SourceError::Authentication(_) => format!("Key-authentication for {host} failed"),
        SourceError::Protocol(_) => format!("Hail succeeded, but unable to open channel to {host}"),
        _ => format!("{host} refused"),
    };
    let cause = error.to_string();
    let cause = cause.strip_prefix(&format!("{host}: ")).unwrap_or(&cause);
    format!("{said}: {cause}")
}
