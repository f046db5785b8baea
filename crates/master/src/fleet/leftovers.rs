//! What a host lists as left behind or not undone.

use serde::{Deserialize, Serialize};

use super::RunReport;
use super::note::shorten;

/// Bytes of all lines in one report.
const MAX_BYTES: usize = 4 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Leftover {
    /// One line, which begins with `left behind` or `not undone`.
    pub text: String,
    /// It makes its host fail: a file that a rollback on a strict site could not revert.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_failure: bool,
    /// The run has found it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
}

impl RunReport {
    /// Those that do not fit are only counted; failures and new ones fit first.
    pub fn set_leftovers(&mut self, all: impl IntoIterator<Item = Leftover>) {
        let (mut all, mut room) = (Vec::from_iter(all), MAX_BYTES);
        self.leftover_count = self.leftover_count.max(all.len() as u64);
        all.sort_by_key(|leftover| (!leftover.is_failure, !leftover.is_new));
        all.iter_mut().for_each(|leftover| shorten(&mut leftover.text));
        // An empty text still has its brackets.
        let fits = |leftover: &Leftover| {
            room.checked_sub(leftover.text.len() + 40)
                .map(|left| room = left)
                .is_some()
        };
        self.leftovers = all.into_iter().take_while(fits).collect();
    }

    /// A last line about the leftovers that are only counted.
    pub fn further_leftovers(&self) -> Option<String> {
        let more = self.leftover_count.saturating_sub(self.leftovers.len() as u64);
        (more > 0).then(|| format!("left behind: {more} more; 'cfagent --leftovers' on the host lists all"))
    }
}
