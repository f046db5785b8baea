//! What a host says about its own upkeep. These facts are only shown: no class, group or access rule depends on them.

mod machine;
mod reboot;
mod updates;

use std::io;

use serde::{Deserialize, Serialize};

use super::note::shorten;
use dsau_base::sys::Paths;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// `PRETTY_NAME` of os-release(5).
    pub system: String,
    pub kernel: String,
    /// In seconds. Spans, unlike times, do not depend on the clock of the host.
    pub uptime: u64,
    /// `None` if the host cannot tell.
    pub reboot_needed: Option<bool>,
    /// Empty if none is needed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reboot_reason: String,
    pub updates: Option<Updates>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Updates {
    /// Installed packages with a newer version.
    pub count: u64,
    /// Seconds since the host fetched the package lists that were counted.
    pub age: u64,
}

impl Facts {
    /// Finds out what takes too long for each run of the agent, and leaves it for [`Facts::read`].
    pub fn refresh(paths: &Paths) -> io::Result<()> {
        // A failure of the first step does not prevent the second.
        let counted = updates::refresh(paths);
        let surveyed = reboot::refresh(paths);
        counted.and(surveyed)
    }

    pub(super) fn shorten(&mut self) {
        shorten(&mut self.system);
        shorten(&mut self.kernel);
        shorten(&mut self.reboot_reason);
    }

    /// The same facts this many seconds later.
    pub(super) fn aged(mut self, seconds: u64) -> Facts {
        self.uptime = self.uptime.saturating_add(seconds);
        if let Some(updates) = &mut self.updates {
            updates.age = updates.age.saturating_add(seconds);
        }
        self
    }

    pub fn reboot_word(&self) -> &'static str {
        match self.reboot_needed {
            Some(true) => "yes",
            Some(false) => "no",
            None => "unknown",
        }
    }

    /// The pending updates for people, such as `12 (3 h old)`.
    pub fn updates_text(&self) -> String {
        self.updates.map_or("unknown".into(), |Updates { count, age }| {
            format!("{count} ({} old)", dsau_base::text::duration_text(age))
        })
    }
}
