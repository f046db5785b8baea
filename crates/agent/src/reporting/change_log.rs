//! `SyslogChanges`: each change and failure of a run in the system log.
//!
//! The lines are made from findings, without their diffs and outputs. So they have no content of a file and no argument of a command.

use super::event::{ActionFinding, What};

/// After this many messages, findings share one. By default journald drops what a service logs beyond 10,000 in 30 seconds.
const SINGLE_MESSAGES: usize = 1000;
/// The length at which a shared message is sent; rsyslog cuts one at 8 KiB.
const SHARED_BYTES: usize = 4000;

#[derive(Debug, Default)]
pub(super) struct ChangeLog {
    count: usize,
    pending: String,
    has_failure: bool,
}

impl ChangeLog {
    /// Adds a finding to the pending message. Returns whether that is to be sent now.
    pub fn add(&mut self, finding: &ActionFinding) -> bool {
        let what = match &finding.what {
            What::Change(change) => change.to_string(),
            What::Failure { cause, .. } => {
                self.has_failure = true;
                format!("failed: {cause}")
            }
            What::Owed(_) | What::AwaitsOwner(_) => return false,
        };

        let separator = if self.pending.is_empty() { "" } else { "; " };
        self.pending += &format!("{separator}{}: {what}", finding.object);
        if let Some((file, line)) = &finding.rule {
            self.pending += &format!(" ({}:{line})", file.rsplit('/').next().unwrap_or(file));
        }
        self.count += 1;
        self.count <= SINGLE_MESSAGES || self.pending.len() >= SHARED_BYTES
    }

    /// The priority and the text of what has been added.
    pub fn take(&mut self) -> Option<(&'static str, String)> {
        let priority = if std::mem::take(&mut self.has_failure) {
            "LOG_ERR"
        } else {
            "LOG_NOTICE"
        };
        if self.pending.is_empty() {
            return None;
        }
        Some((priority, std::mem::take(&mut self.pending)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::event::{Change, ChangeKind};
    use super::*;

    #[test]
    fn large_tree_is_named_in_few_messages() {
        let mut log = ChangeLog::default();
        let mut messages = Vec::new();
        for number in 0..20_000 {
            let finding = ActionFinding {
                in_update_phase: false,
                action: "copy",
                rule: Some(("/inputs/cf.main".into(), 7)),
                object: format!("/srv/{number}"),
                what: What::Change(Change {
                    is_first: false,
                    kind: ChangeKind::Updated,
                    detail: String::new(),
                    may_follow: false,
                    diff: vec!["+secret".into()],
                    private: true,
                }),
            };
            if log.add(&finding) {
                messages.extend(log.take());
            }
        }

        messages.extend(log.take());
        assert_eq!(messages[0].1, "/srv/0: content updated (cf.main:7)");
        assert!(messages.len() < 1300);
        assert_eq!(
            messages.iter().flat_map(|(_, text)| text.matches("/srv/")).count(),
            20_000
        );
    }
}
