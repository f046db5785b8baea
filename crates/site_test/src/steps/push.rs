//! Calls `cfrun` on the master of a lab, and reads its events.

use std::time::Duration;

use bstr::ByteSlice;
use serde::Deserialize;

use super::{Findings, Steps};
use crate::containers::Input;
use crate::error::TestError;
use crate::report::{Failure, last_lines};
use crate::subject::HostPlan;
use dsau_base::hosts::HostName;
use dsau_master::fleet::PromiseNote;
use dsau_policy::role_paths::ROLES;

/// Above the default of `ExpireAfter`, after which the agent counts as hung.
pub(super) const PUSH_TIMEOUT: Duration = Duration::from_secs(3 * 3600);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Push,
    /// The hosts run the revision that they have.
    Rerun,
    Rollout,
    Rollback,
    /// A dry run of the copies, which needs the route in both directions.
    Probe,
}

impl Call {
    fn words(self) -> &'static [&'static str] {
        match self {
            Call::Push => &["bash", "/opt/cftest/master.sh", "push", "--json"],
            Call::Rollout => &["bash", "/opt/cftest/master.sh", "push", "--json", "--batch=1,100%"],
            Call::Rerun | Call::Probe => &["cfrun", "--exit-status", "--json", "--no-freeze"],
            Call::Rollback => &["cfrun", "--exit-status", "--json", "--rollback"],
        }
    }
}

/// The lines of `cfrun --json` that matter here.
#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum Event {
    Result {
        host: String,
        outcome: String,
        why: Option<String>,
        failures: Vec<PromiseNote>,
        owed: Vec<PromiseNote>,
        changes: Vec<PromiseNote>,
    },
    Promise {
        host: String,
        file: String,
        line: u32,
        action: String,
        outcome: String,
        why: Option<String>,
    },
    /// Of the check on the master.
    Finding {
        file: String,
        line: u32,
        severity: String,
        message: String,
        hint: String,
    },
    /// In the policy of a host.
    Error {
        host: String,
        file: String,
        line: u32,
        message: String,
    },
    #[serde(other)]
    Other,
}

pub(super) struct CallResult {
    /// It has an entry for each host that the call has reached, or that is concerned by its failure.
    pub failures: Findings,
    /// What each host has changed, as the failures that these are in a second run.
    pub changes: Findings,
}

/// The path in the site of a file that a host names by its short name, or by its path there.
fn site_path(file: &str) -> String {
    let file = file.trim_prefix("/var/opt/dsau/cfengine/");
    let file = file.trim_prefix("inputs/../");
    if [ROLES, "inputs", "values"]
        .iter()
        .any(|top| file.starts_with(&format!("{top}/")))
    {
        return file.into();
    }
    format!("inputs/{file}")
}

fn failure_at(note: &PromiseNote, message: String) -> Failure {
    let place = note.rule.rsplit_once(':');
    Failure {
        file: place.map(|(file, _)| site_path(file)),
        line: place.and_then(|(_, line)| line.parse().ok()),
        message,
        output: note.output.clone(),
        hint: None,
    }
}

fn repeated_change(note: &PromiseNote) -> Failure {
    let is_command = note.promise.starts_with("shellcommands");
    let what = if is_command { "runs again" } else { "changes again" };
    let hint = "give the command unless= or a class that a change defines; one that must always run can stand under !dsau_test::";
    Failure {
        hint: is_command.then(|| hint.into()),
        ..failure_at(note, format!("{} {what} in a second run", note.promise))
    }
}

impl Steps<'_> {
    pub(super) fn call(&self, call: Call, hosts: &[&HostPlan]) -> Result<CallResult, TestError> {
        let mut result = CallResult {
            failures: Findings::new(),
            changes: Findings::new(),
        };
        if hosts.is_empty() {
            return Ok(result);
        }

        let mut words = call.words().to_vec();
        words.extend(hosts.iter().map(|host| host.name.as_str()));
        if call == Call::Probe {
            words.extend(["--", "-n", "-j", "copy"]);
        }
        let output = self
            .lab
            .exec("call cfrun", self.lab.master(), &words, Input::Empty, PUSH_TIMEOUT)?;

        let mut of_site = Vec::new();
        let find = |name: &str| {
            hosts
                .iter()
                .find(|host| HostName::new(name).can_mean(&host.name))
                .copied()
        };
        for event in output
            .stdout
            .lines()
            .filter_map(|line| serde_json::from_slice(line).ok())
        {
            match event {
                Event::Result {
                    host,
                    outcome,
                    why,
                    failures,
                    owed,
                    changes,
                } => {
                    let Some(host) = find(&host) else { continue };
                    let found = result.failures.entry(host.name.clone()).or_default();
                    for note in failures.iter().chain(&owed) {
                        let failure = self.failed_promise(host, note);
                        // A rollout calls a host again to take it back.
                        if !found.iter().any(|known| known.message == failure.message) {
                            found.push(failure);
                        }
                    }
                    if found.is_empty() && outcome != "done" {
                        found.push(Failure::new(why.unwrap_or(format!("the run has ended as '{outcome}'"))));
                    }
                    result
                        .changes
                        .insert(host.name.clone(), changes.iter().map(repeated_change).collect());
                }
                Event::Promise {
                    host,
                    file,
                    line,
                    action,
                    outcome,
                    why,
                } if call != Call::Probe => {
                    let Some(host) = find(&host) else { continue };
                    self.note_promise(host, format!("{}:{line}", site_path(&file)), &action, &outcome, why);
                }
                Event::Finding {
                    file,
                    line,
                    severity,
                    message,
                    hint,
                } if severity == "error" => of_site.push(Failure {
                    file: Some(file),
                    line: Some(line),
                    hint: Some(hint),
                    ..Failure::new(message)
                }),
                Event::Error {
                    host,
                    file,
                    line,
                    message,
                } => {
                    let Some(host) = find(&host) else { continue };
                    result.failures.entry(host.name.clone()).or_default().push(Failure {
                        file: Some(site_path(&file)),
                        line: Some(line),
                        ..Failure::new(message)
                    });
                }
                Event::Promise { .. } | Event::Finding { .. } | Event::Other => {}
            }
        }

        // No call counts as a success unless cfrun says so, and each host has answered.
        let is_explained = result.failures.values().any(|failures| !failures.is_empty());
        let is_complete = output.status.success() && result.failures.len() == hosts.len();
        if !is_explained && !is_complete {
            if of_site.is_empty() {
                of_site.push(Failure {
                    output: last_lines(&output.stderr, 20),
                    ..Failure::new("cfrun has failed on the master")
                });
            }
            result.failures = hosts.iter().map(|host| (host.name.clone(), of_site.clone())).collect();
        }

        for failure in result.failures.values_mut().flatten() {
            self.name_origins(failure);
        }
        Ok(result)
    }

    fn note_promise(&self, host: &HostPlan, place: String, action: &str, outcome: &str, why: Option<String>) {
        let mut record = self.record.lock();
        let reason = match (action, outcome) {
            (_, "skipped") => format!("the rule was skipped: {}", why.unwrap_or_default()),
            ("shellcommands", "kept") => "the command has not run, because its unless= held".into(),
            _ => {
                record.carried_out.entry(place).or_default().insert(host.name.clone());
                return;
            }
        };
        record.passed_over.insert(place, reason);
    }

    fn failed_promise(&self, host: &HostPlan, note: &PromiseNote) -> Failure {
        let message = match (note.promise.as_str(), note.text.as_str()) {
            ("", text) => text.into(),
            (promise, text) => format!("{promise}: {text}"),
        };
        let mut failure = failure_at(note, message);
        if let Some(service) = note.promise.strip_prefix("services ") {
            let journal = self.journal(self.machine(host), service);
            failure
                .output
                .retain(|line| !journal.iter().any(|entry| entry.ends_with(line.as_str())));
            failure.output.extend(journal);
        }
        failure
    }

    /// Replaces the names of the files that exist only in the lab.
    fn name_origins(&self, failure: &mut Failure) {
        for (made, origin) in &self.bundle.origins {
            failure.message = failure.message.replace(made, origin);
            failure.hint = failure.hint.take().map(|hint| hint.replace(made, origin));
            if failure.file.as_ref() == Some(made) {
                failure.file = Some(origin.clone());
                // The lines of a merged file are those of none of its sources.
                if origin.contains(" or ") {
                    failure.line = None;
                }
            }
        }
    }
}
