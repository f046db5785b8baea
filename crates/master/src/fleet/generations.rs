//! What the report of a run says about trials and withdrawals.
//!
//! A *generation* is a revision as one push gave it to a host. The host reverts a generation when the master withdraws it, or does not
//! confirm it in time.

use serde::{Deserialize, Serialize};

use super::note::shorten;

const MAX_WITHDRAWN: usize = 4;
/// Bytes of all lines about what was not undone.
const MAX_REMAINS: usize = 6 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GenerationsReport {
    /// The revision has changed something on the host, in this run or an earlier one.
    pub has_effect: bool,
    /// The revision has started or reloaded services.
    pub has_services: bool,
    /// The agent knows which failures the previous revision had, and itself refuses a confirmation if there is a new failure.
    pub knows_earlier_failures: bool,
    /// The generations that the host has reverted, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<Withdrawn>,
    /// Set if the host already has a later revision than the master has served it, and so has copied nothing: that later revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ahead_with: Option<u64>,
}

/// A generation that the host has reverted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Withdrawn {
    pub generation: u64,
    pub revision: u64,
    /// One line for each thing that was not undone.
    pub remains: Vec<String>,
    /// The whole texts of the commands that `remains` names by their programs. They may be confidential, so only cfrun shows them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<String>,
    /// No earlier push was told of it.
    pub is_new: bool,
}

impl GenerationsReport {
    /// Cuts the report to its limits, at the expense of the older generations.
    pub fn shorten(&mut self) {
        self.withdrawn
            .drain(..self.withdrawn.len().saturating_sub(MAX_WITHDRAWN));
        let mut room = MAX_REMAINS;
        for Withdrawn { remains, .. } in self.withdrawn.iter_mut().rev() {
            remains.iter_mut().for_each(shorten);
            let mut kept = 0;
            while kept < remains.len() && remains[kept].len() <= room {
                room -= remains[kept].len();
                kept += 1;
            }
            if kept < remains.len() {
                remains.truncate(kept);
                remains.push("and more".into());
            }
        }

        // The commands get the room that is left. A part of them would look like all.
        for Withdrawn { commands, .. } in self.withdrawn.iter_mut().rev() {
            commands.iter_mut().for_each(shorten);
            match room.checked_sub(commands.iter().map(|text| text.len() + 1).sum()) {
                Some(rest) => room = rest,
                None => commands.clear(),
            }
        }
    }
}
