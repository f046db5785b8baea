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
    /// The damaged state files.
    pub damaged: Vec<Leftover>,
}

impl Found {
    /// Lists a damaged state file, so that the master shows it too. One that was set aside is recorded, because no later run reads it.
    pub(crate) fn add_damage(&mut self, state: &Path, damage: &DamagedFile) {
        let path = damage.set_aside.as_ref().unwrap_or(&damage.file);
        let why = format!("it is damaged; {}", damage.consequence().unwrap_or(&damage.why));
        let leftover = Leftover {
            is_new: true,
            ..Leftover::behind(Subject::file(path), &why)
        };
        if damage.set_aside.is_some() {
            // On a full disk, only the report of this run has it.
            let _ = leftovers::add(state, vec![leftover.clone()]);
        }
        self.damaged.push(leftover);
    }
}

pub(crate) fn list(state: &Path, found: Found) -> Vec<Leftover> {
    let former = || {
        [
            Ledger::of(state).progress().leftovers.clone(),
            leftovers::not_undone(state),
        ]
        .concat()
    };
    let mut all = [
        found.former.unwrap_or_else(former),
        Rewrites::read(state).leftovers(&found.rewritten),
        RoleRecords::read(state).leftovers(&found.of_roles),
        found
            .of_releases
            .unwrap_or_else(|| ReleaseRecords::read(state).leftovers(&BTreeSet::new())),
    ]
    .concat();

    all.retain(|listed| found.damaged.iter().all(|new| new.text != listed.text));
    all.extend(found.damaged);
    all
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
