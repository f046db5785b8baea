//! Asks a host whether its services with `drain=` take requests, whether a revision would drain them, and whether it runs a migration.

use std::collections::BTreeSet;
use std::time::Duration;

use bstr::BString;

use super::Run;
use super::events::AgentEvent;
use dsau_base::sys::wait;
use dsau_transfer::fsx::{Revision, SourceError};

/// A host notices a closed connection when it next writes to it, which is every two seconds.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_POLL: Duration = Duration::from_millis(500);

/// Whether a host takes requests. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Availability {
    InService,
    /// A service is drained or unhealthy. A run may bring it back.
    Out,
    /// An administrator has drained the host, or it does not answer.
    Absent,
}

/// The services with `drain=` of one host.
pub(crate) struct Health {
    pub worst: Availability,
    /// The services that take requests.
    pub serving: BTreeSet<String>,
}

impl Run<'_> {
    /// Asks a host by `cfagent --health`. Returns `None` if the host names no service with `drain=`.
    pub(crate) fn health(&self, host: usize) -> Option<Health> {
        let mut lines = Vec::new();
        let asked = self
            .connect(host)
            .and_then(|mut remote| remote.exec(&["--health".into()], &[], &mut |line| lines.push(line.to_string())));
        if asked.is_err() {
            return Some(Health {
                worst: Availability::Absent,
                serving: BTreeSet::new(),
            });
        }

        // A line is `STATE: NAME` for a service with `drain=`, or `service NAME: PROBLEM` for an unhealthy one.
        let pairs = || lines.iter().filter_map(|line| line.split_once(": "));
        let is_unhealthy = |service: &str| {
            pairs().any(|(subject, _)| subject.trim_end_matches(".service").strip_prefix("service ") == Some(service))
        };
        let mut worst = None;
        let mut serving = BTreeSet::new();
        for (state, service) in pairs() {
            let availability = match state {
                "in service" if !is_unhealthy(service) => Availability::InService,
                "in service" | "drained" => Availability::Out,
                "drained until --undrain" => Availability::Absent,
                _ => continue,
            };
            worst = worst.max(Some(availability));
            if availability == Availability::InService {
                serving.insert(service.into());
            }
        }
        Some(Health { worst: worst?, serving })
    }

    /// Asks a host by `cfagent --activity` whether it runs the migration of `link`. `None` if it does not answer.
    pub(crate) fn is_migrating(&self, host: usize, link: &str) -> Option<bool> {
        let expected = format!("migrating: {link}");
        let mut is_migrating = false;
        // The host may not have noticed yet that the connection of an interrupted push has ended.
        let is_final =
            |result: &Result<_, SourceError>| !result.as_ref().is_err_and(SourceError::is_repeated_connection);
        let mut remote = wait::poll(CLOSE_TIMEOUT, CLOSE_POLL, || self.connect(host), is_final).ok()?;
        remote
            .exec(&["--activity".into()], &[], &mut |line| {
                is_migrating |= *line == expected
            })
            .ok()?;
        Some(is_migrating)
    }

    /// The services that a run of this revision would drain, by a dry run. The revision must be on offer. The error says why the
    /// host has not answered in full.
    pub(crate) fn would_drain(&self, host: usize, revision: &Revision) -> Result<BTreeSet<String>, String> {
        let mut options = self.options.clone();
        options.retain(|option| option != "--json" && option != "--diff");
        options.extend(["--dry-run", "--diff", "--json", "--candidate", &revision.id].map(BString::from));
        let keeps_newer = false;
        let result = self.call_with(host, Some(revision), &options, keeps_newer);

        // A rollout skips a paused host, so it drains nothing there.
        if result.report.as_ref().is_some_and(|report| report.pause.is_some()) {
            return Ok(BTreeSet::new());
        }

        let mut drained = BTreeSet::new();
        for event in result.lines.iter().filter_map(|line| AgentEvent::parse(line)) {
            if let AgentEvent::Change(change) = event
                && change.kind == "drained"
            {
                drained.insert(change.object.trim_end_matches(".service").into());
            }
        }

        // A drain that the host has named is an answer, even if its dry run has failed or was cut off afterwards.
        match result.failure {
            _ if !drained.is_empty() => Ok(drained),
            Some((_, why)) => Err(why),
            None if result.is_truncated => Err("the output of its dry run is too long".into()),
            None => Ok(drained),
        }
    }
}
