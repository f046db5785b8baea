//! What became of an entry of the history. It is stored as the text that `cfrun --history` prints, which every version reads.

use std::fmt;

use serde::{Deserialize, Serialize};

const DRAFT: &str = "edited and not pushed";
const SETTINGS: &str = "csync_wizard: ";
const PLACEHOLDER: &str = "csync_wizard: no revision yet for ";

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Outcome {
    /// The push is still running, or was interrupted.
    #[default]
    Unfinished,
    /// With a summary such as `12 hosts: 12 done`.
    Finished(String),
    /// The entry only saves the edits that a rollback overwrites.
    Draft,
    /// The wizard has made this change of its settings.
    Settings(String),
    /// The entry has the empty revision that these new hosts get while they wait for their first push.
    Placeholder(String),
}

impl Outcome {
    /// Whether the master has derived the tree from another revision.
    pub(crate) fn is_amendment(&self) -> bool {
        matches!(self, Outcome::Settings(_) | Outcome::Placeholder(_))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Unfinished => Ok(()),
            Outcome::Finished(summary) => f.write_str(summary),
            Outcome::Draft => f.write_str(DRAFT),
            Outcome::Settings(change) => write!(f, "{SETTINGS}{change}"),
            Outcome::Placeholder(hosts) => write!(f, "{PLACEHOLDER}{hosts}"),
        }
    }
}

impl From<Outcome> for String {
    fn from(outcome: Outcome) -> String {
        outcome.to_string()
    }
}

impl From<String> for Outcome {
    fn from(stored: String) -> Outcome {
        if stored.is_empty() {
            Outcome::Unfinished
        } else if stored == DRAFT {
            Outcome::Draft
        } else if let Some(hosts) = stored.strip_prefix(PLACEHOLDER) {
            Outcome::Placeholder(hosts.into())
        } else if let Some(change) = stored.strip_prefix(SETTINGS) {
            Outcome::Settings(change.into())
        } else {
            Outcome::Finished(stored)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_texts_stay_as_released() {
        for (text, outcome) in [
            ("", Outcome::Unfinished),
            ("2 hosts: 2 done", Outcome::Finished("2 hosts: 2 done".into())),
            ("edited and not pushed", Outcome::Draft),
            ("csync_wizard: settings kept", Outcome::Settings("settings kept".into())),
            (
                "csync_wizard: no revision yet for a b",
                Outcome::Placeholder("a b".into()),
            ),
        ] {
            assert_eq!(serde_json::to_value(&outcome).unwrap(), text);
            assert_eq!(serde_json::from_value::<Outcome>(text.into()).unwrap(), outcome);
        }
    }
}
