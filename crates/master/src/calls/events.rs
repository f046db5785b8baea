//! The lines of `cfagent --json` that the master acts on: cfagent(8), "Events".

use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub enum AgentEvent {
    Change(ReportedChange),
    /// A piece of the diff of the last change.
    Diff {
        #[serde(default)]
        private: bool,
        text: String,
    },
    #[serde(skip_serializing)]
    Promise(Promise),
    #[serde(other, skip_serializing)]
    Other,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedChange {
    pub phase: String,
    pub action: String,
    pub object: String,
    pub kind: String,
    pub text: String,
    pub may_follow: bool,
    pub private: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub first: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Promise {
    pub phase: String,
    pub action: String,
    pub outcome: String,
    pub why: String,
    pub objects: Objects,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Objects {
    pub repaired: u64,
}

impl AgentEvent {
    /// Returns `None` if the line is an ordinary message.
    pub fn parse(line: &[u8]) -> Option<AgentEvent> {
        if !line.starts_with(b"{") {
            return None;
        }
        serde_json::from_slice(line).ok()
    }
}
