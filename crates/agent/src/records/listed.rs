//! The one list of what a host reports as left behind, not undone or rewritten. Its lines are stored in five records, each of which
//! decides how long its own are listed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::ledger::Ledger;
use super::leftovers::{self, Leftover, Subject};
use super::releases::ReleaseRecords;
use super::rewrites::{self, Rewrites};
use super::roles::RoleRecords;
use dsau_transfer::state::DamagedFile;

/// What a run has found. A part that it has not examined is `None`, and the stored lines then apply.
#[derive(Debug, Default)]
pub struct Found {
    /// What no longer applies, and what reverts have not undone.
    pub former: Option<Vec<Leftover>>,
    pub of_releases: Option<Vec<Leftover>>,
    /// The files that were rewritten for the first time.
    pub rewritten: BTreeSet<PathBuf>,
    /// The new lines about roles.
    pub of_roles: BTreeSet<String>,
    pub damaged: Vec<DamagedFile>,
}

pub(crate) fn list(state: &Path, found: Found) -> Vec<Leftover> {
    // A damaged state file is listed for as long as it exists, so that the master shows it too. A run finds one that stays again.
    let mut damaged = Vec::new();
    for damage in &found.damaged {
        let why = format!("it is damaged; {}", damage.consequence().unwrap_or(&damage.why));
        let leftover = Leftover {
            is_new: true,
            ..Leftover::behind(Subject::file(damage.set_aside.as_ref().unwrap_or(&damage.file)), &why)
        };
        damaged.push(leftover);
    }

    let former = || {
        [
            Ledger::of(state).progress().leftovers.clone(),
            leftovers::not_undone(state),
        ]
        .concat()
    };
    let all = [
        found.former.unwrap_or_else(former),
        Rewrites::read(state).leftovers(&found.rewritten),
        RoleRecords::read(state).leftovers(&found.of_roles),
        found
            .of_releases
            .unwrap_or_else(|| ReleaseRecords::read(state).leftovers(&BTreeSet::new())),
    ]
    .concat();

    let set_aside = damaged
        .iter()
        .zip(&found.damaged)
        .filter(|(_, damage)| damage.set_aside.is_some());
    // On a full disk, only the report of this run has them.
    let _ = leftovers::add(state, set_aside.map(|(leftover, _)| leftover.clone()).collect());
    [all, damaged].concat()
}

/// The list as the last run has left it.
pub fn read_leftovers(state: &Path) -> Vec<Leftover> {
    list(state, Found::default())
}

/// Empties the list, and returns it. dsau no longer manages the files in it.
pub fn dismiss_leftovers(state: &Path) -> io::Result<Vec<Leftover>> {
    let all = read_leftovers(state);
    let ledger = Ledger::of(state);
    let former = std::mem::take(&mut ledger.progress().leftovers);
    for Leftover { subject, .. } in &former {
        ledger.progress().named_items.retain(|item| item.subject != *subject);
        if let Some(path) = subject.path() {
            ledger.set(&path, None)?;
        }
    }

    ledger.save()?;
    leftovers::forget_not_undone(state, &all)?;
    rewrites::dismiss(state)?;
    RoleRecords::update(state, |records| records.dismissed = records.lines())?;
    ReleaseRecords::dismiss(state)?;
    Ok(all)
}
