//! What a host says about its own logs, for `clog --check`.

use serde::{Deserialize, Serialize};

/// Limits that keep a report within one message.
const MAX_TEXT_LOGS: usize = 100;
const MAX_PROBLEMS: usize = 20;
const MAX_TEXT: usize = 250;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The logs that clog_tail follows; a long list is cut.
    pub text_logs: Vec<String>,
    /// Why something that is configured does not arrive.
    pub problems: Vec<String>,
}

impl Report {
    /// Shortens the lists, and makes the texts printable.
    pub fn new(text_logs: Vec<String>, mut problems: Vec<String>) -> Self {
        let mut seen = std::collections::HashSet::new();
        problems.retain(|problem| seen.insert(problem.clone()));
        if problems.len() > MAX_PROBLEMS {
            let more = problems.drain(MAX_PROBLEMS - 1..).count();
            problems.push(format!("{more} more problems"));
        }

        Report {
            text_logs: text_logs
                .into_iter()
                .take(MAX_TEXT_LOGS)
                .map(|log| printable(&log))
                .collect(),
            problems: problems.iter().map(|problem| printable(problem)).collect(),
        }
    }

    /// Any input is accepted; an invalid one is a problem.
    pub fn parse(json: &[u8]) -> Self {
        match serde_json::from_slice::<Report>(json) {
            Ok(report) => Report::new(report.text_logs, report.problems),
            Err(_) => Report::new(Vec::new(), vec!["invalid status report".to_string()]),
        }
    }

    pub fn to_json(&self) -> Vec<u8> {
        // The last member is constant, but the stream never changes.
        let json = serde_json::json!({"text_logs": self.text_logs, "problems": self.problems, "has_drop_ins_and_labels": true});
        json.to_string().into_bytes()
    }
}

/// Whether a reported problem stops the main journal, and not just a part of the logs. Hosts send problems only as text.
pub(crate) fn stops_journal(problem: &str) -> bool {
    problem.starts_with("journald does not listen")
        || problem.starts_with("journalctl hangs on the journal")
        || problem.starts_with("the journal stores nothing")
        || (problem.starts_with("cannot read ") && problem.contains("/system.journal: "))
}

/// A short line without control characters.
pub(crate) fn printable(text: &str) -> String {
    text.char_indices()
        .take_while(|(at, _)| *at < MAX_TEXT)
        .map(|(_, c)| if crate::record::is_control(c) { '?' } else { c })
        .collect()
}
