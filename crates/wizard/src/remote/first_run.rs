//! What the first run of cfagent on a host has done, from the output of `first_run.sh`.

use bstr::ByteSlice;
use dsau_base::hosts::Host;
use dsau_base::log::clean;
use dsau_base::text::counted;
use dsau_master::calls::events::AgentEvent;
use serde_json::Value;

/// How many of the changed files are listed by name.
const MAX_LISTED: usize = 10;

/// Why an agent could not fetch the policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchFailure {
    pub why: String,
    /// No connection to the master could be made.
    pub is_unreachable: bool,
}

impl FetchFailure {
    /// The cause is recognized by its text, because the events of the agent have it in no other form.
    fn decode(why: &str) -> Self {
        FetchFailure {
            why: clean(why),
            is_unreachable: why.contains("cannot connect"),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FirstRun {
    /// Why the agent could not fetch the policy.
    pub cannot_fetch: Option<FetchFailure>,
    /// Why promises of the policy failed.
    failures: Vec<String>,
    /// Files that existed before, and were changed or removed.
    replaced: Vec<String>,
    /// The number of the run in `cfagent --history`.
    number: u64,
}

impl FirstRun {
    /// Reads the JSON lines of failed promises and of `cfagent --history RUN`, and ignores all others.
    pub(crate) fn parse(output: &[u8]) -> FirstRun {
        let mut run = FirstRun::default();
        for line in output.lines() {
            match AgentEvent::parse(line) {
                Some(AgentEvent::Promise(promise)) if promise.outcome == "failed" => {
                    if promise.phase == "update" && promise.action == "copy" {
                        run.cannot_fetch
                            .get_or_insert_with(|| FetchFailure::decode(&promise.why));
                    } else {
                        run.failures.push(clean(&promise.why));
                    }
                }
                _ => run.add_replaced(&serde_json::from_slice(line).unwrap_or_default()),
            }
        }
        run
    }

    /// Records the file in an entry of the history, if it existed before the run and is not one of dsau's own files.
    fn add_replaced(&mut self, entry: &Value) {
        let path = clean(entry["path"].as_str().unwrap_or_default());
        let is_ours = path.contains("/var/opt/dsau/cfengine/") || path.ends_with("/etc/rc.config.d/cfexecd");
        if entry["before"]["kind"].is_string() && !is_ours {
            self.replaced.push(path);
            self.number = entry["run"].as_u64().unwrap_or_default();
        }
    }

    /// The lines about a host's first run for the wizard's summary. `login` is the host's ssh login, or `None` for this system.
    pub(crate) fn report(&self, name: &str, login: Option<&Host>) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(first) = self.failures.first() {
            let promises = counted(self.failures.len(), "promise");
            lines.push(format!("The first run on {name} failed to keep {promises}: {first}"));
        }
        if self.replaced.is_empty() {
            return lines;
        }

        let command = |option: &str| match login {
            Some(host) if host.user.is_some() => format!("cexec --sudo -w {host} cfagent {option} {}", self.number),
            Some(host) => format!("cexec -w {host} cfagent {option} {}", self.number),
            None => format!("cfagent {option} {}", self.number),
        };
        lines.push(format!("The first run on {name} changed existing files:"));
        lines.extend(self.replaced.iter().take(MAX_LISTED).map(|path| format!("    {path}")));
        if self.replaced.len() > MAX_LISTED {
            lines.push(format!("  to list all:      {}", command("--history")));
        }
        lines.push(format!("  to restore them:  {}", command("--undo")));
        lines
    }

    pub(crate) fn has_replaced(&self) -> bool {
        !self.replaced.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_of_a_failed_fetch_is_decoded() {
        assert!(FetchFailure::decode("cannot connect to m (192.0.2.1:5308): no answer").is_unreachable);
        assert!(!FetchFailure::decode("access denied").is_unreachable);
    }
}
