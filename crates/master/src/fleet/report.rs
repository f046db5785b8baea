//! The report of one run of the agent, as JSON. Unknown members are ignored and missing ones have defaults, so that a master
//! reads the reports of all releases, whether they are stored or come from an outdated host.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::note::{PromiseNote, shorten};
use super::source::SourceDigest;
use dsau_transfer::state::Pause;

/// The largest report, in bytes.
pub const MAX_REPORT: usize = 24 * 1024;
/// Promises that are described of each kind.
pub const MAX_NOTES: usize = 40;
/// Changes that a report keeps before it gives up its sources to fit.
const MIN_CHANGES: usize = 10;
/// Bytes of all leftovers in one report.
const MAX_LEFTOVER_BYTES: usize = 4 * 1024;
/// The bytes of JSON that a leftover needs besides its text.
const LEFTOVER_OVERHEAD: usize = 40;
/// Policy files that are named with their digests.
const MAX_FILES: usize = 250;
/// Hexadecimal digits in the digest of a policy file.
pub(super) const DIGEST_LENGTH: usize = 32;

/// What one run did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunReport {
    /// The name that the host gives itself. The master does not identify it by that.
    pub host: String,
    /// The version of dsau.
    pub version: String,
    /// The start, in seconds since the epoch, by the clock of the client.
    pub began: i64,
    /// The duration.
    pub millis: u64,
    /// The exit status of the agent.
    pub status: u8,
    /// Nothing was changed; the rest says what would have been.
    pub dry: bool,
    /// Only a part of the policy was run, or another policy.
    pub partial: bool,
    /// None of the classes that cfrun asked for holds on this host, so that nothing was done.
    pub not_concerned: bool,
    /// The id of the policy.
    pub policy: String,
    /// The files below the inputs directory that the policy was read from, with the first half of their BLAKE3 in hexadecimal.
    /// That of a missing file is empty.
    pub files: BTreeMap<String, String>,
    /// The rules that write into the inputs directory. None if the policy was not evaluated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_copies: Option<Vec<PolicyCopy>>,
    /// `DryRun` in the policy kept the run from making a change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unapplied: bool,
    /// Promises that needed no change.
    pub kept: u64,
    /// Promises that were repaired.
    pub repaired: u64,
    /// Promises that could not be kept.
    pub failed: u64,
    /// The promises that failed, and errors in the policy.
    pub failures: Vec<PromiseNote>,
    /// The promises that were repaired, or changed something before they failed.
    pub changes: Vec<PromiseNote>,
    /// Failures and changes that are counted but not described.
    pub left_out: u64,
    /// Work that is still due, such as a reload.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub owed: Vec<PromiseNote>,
    /// The services with `drain=`, each with whether it is drained.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub drains: BTreeMap<String, bool>,
    /// Services that were drained and then stopped for good. They are not in `drains`, since they do not take their host out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retired_drains: Vec<String>,
    /// The host is a cluster node, and has the unit of a package that does not run on it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_standby: bool,
    /// Why such a standby cannot tell yet whether to keep a change of that unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaits_owner: Option<String>,
    /// The revision that the run was served; none without staging.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<ReportedRevision>,
    /// Other revisions whose files the host still has, because locks skipped their copies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub locked_revisions: Vec<ReportedRevision>,
    /// What the host copies from servers. None if the policy was not evaluated, or the list does not fit into a report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<Vec<SourceDigest>>,
    /// The classes that select directories for `classdirs=true`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub classes: Vec<String>,
    /// What the host says about its revisions and their journals.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generations: Option<super::GenerationsReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leftovers: Vec<Leftover>,
    /// The number of leftovers, including those that did not fit.
    pub leftover_count: u64,
    /// The host is paused, or was just resumed. Unless the run is dry, it has not evaluated the policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub facts: Option<super::Facts>,
}

/// Something that a host lists as left behind or not undone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Leftover {
    /// One line, which begins with `left behind`, `not undone`, `rewritten` or `not migrated`.
    pub text: String,
    /// It makes its host fail: a file that a rollback on a strict site could not revert.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_failure: bool,
    /// It keeps its host from being in sync: a release is served without its migration.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_skipped_migration: bool,
    /// The run has found it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
}

/// A rule of a host that writes into its inputs directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyCopy {
    /// The path that it copies. Empty for an edit or a link.
    pub source: String,
    /// Below the inputs directory; empty for the directory itself.
    pub dest: String,
}

/// A revision as a report names it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedRevision {
    pub number: u64,
    /// The digest of its content, in hexadecimal.
    pub id: String,
}

impl RunReport {
    /// Adds a promise that failed. Beyond the limit it is only counted.
    pub fn add_failure(&mut self, note: PromiseNote) {
        if self.failures.len() < MAX_NOTES {
            self.failures.push(note)
        } else {
            self.left_out += 1
        }
    }

    /// Adds a promise that was repaired. Beyond the limit it is only counted.
    pub fn add_change(&mut self, note: impl FnOnce() -> PromiseNote) {
        if self.changes.len() < MAX_NOTES {
            self.changes.push(note())
        } else {
            self.left_out += 1
        }
    }

    /// Adds work that is still due. Beyond the limit it is only counted.
    pub fn add_owed(&mut self, note: PromiseNote) {
        if self.owed.len() < MAX_NOTES {
            self.owed.push(note)
        } else {
            self.left_out += 1
        }
    }

    /// Sets the services with `drain=`. Beyond the limit, those that are not drained are left out first.
    pub fn set_drains(&mut self, all: impl IntoIterator<Item = (String, bool)>) {
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|(_, is_drained)| !is_drained);
        all.truncate(MAX_NOTES);
        for (service, _) in &mut all {
            shorten(service);
        }
        self.drains = all.into_iter().collect();
    }

    pub fn set_retired_drains(&mut self, all: impl IntoIterator<Item = String>) {
        self.retired_drains = all.into_iter().take(MAX_NOTES).collect();
        self.retired_drains.iter_mut().for_each(shorten);
    }

    /// The services that are drained, and are meant to come back.
    pub fn drained(&self) -> impl Iterator<Item = &String> {
        self.drains
            .iter()
            .filter(|(_, is_drained)| **is_drained)
            .map(|(service, _)| service)
    }

    /// Sets the leftovers. Those that do not fit are only counted; failures and new ones are taken first.
    pub fn set_leftovers(&mut self, all: impl IntoIterator<Item = Leftover>) {
        let mut all = Vec::from_iter(all);
        let mut room = MAX_LEFTOVER_BYTES;
        self.leftover_count = self.leftover_count.max(all.len() as u64);
        all.sort_by_key(|leftover| (!leftover.is_failure, !leftover.is_skipped_migration, !leftover.is_new));

        self.leftovers = Vec::new();
        for mut leftover in all {
            shorten(&mut leftover.text);
            let size = leftover.text.len() + LEFTOVER_OVERHEAD;
            if size > room {
                break;
            }
            room -= size;
            self.leftovers.push(leftover);
        }
    }

    /// A last line about the leftovers that are only counted.
    pub fn further_leftovers(&self) -> Option<String> {
        let more = self.leftover_count.saturating_sub(self.leftovers.len() as u64);
        (more > 0).then(|| format!("left behind: {more} more; 'cfagent --leftovers' on the host lists all"))
    }

    /// Names a file of the policy; one without content is missing.
    pub fn add_file(&mut self, name: String, content: Option<&[u8]>) {
        if self.files.len() < MAX_FILES || self.files.contains_key(&name) {
            self.files.insert(name, content.map_or_default(file_digest));
        }
    }

    /// The revisions that the host has files of.
    pub(super) fn revisions(&self) -> impl Iterator<Item = &ReportedRevision> {
        self.revision.iter().chain(&self.locked_revisions)
    }

    /// Whether two reports are copies of one.
    pub(super) fn is_same_run(&self, other: &RunReport) -> bool {
        let run = |report: &RunReport| {
            (
                report.began,
                report.millis,
                report.status,
                report.repaired,
                report.failed,
            )
        };
        run(self) == run(other)
    }

    /// Whether the run has changed more than the host's copy of the policy, which is not among `changes`.
    pub fn has_changed_host(&self) -> bool {
        // A report that was too large may have lost all its changes.
        !self.changes.is_empty() || (self.left_out > 0 && self.repaired > 0)
    }

    /// Whether something was changed, also by promises that failed in part.
    pub fn has_changed(&self) -> bool {
        self.repaired > 0 || !self.changes.is_empty()
    }

    /// Whether something went wrong, or is still owed.
    pub fn has_failed(&self) -> bool {
        self.failed > 0 || self.status != 0 || !self.failures.is_empty() || !self.owed.is_empty()
    }

    /// As JSON of at most [`MAX_REPORT`] bytes: descriptions are dropped until it fits, except the first of `failures` and of `owed`.
    pub fn encode(&self) -> Vec<u8> {
        let mut report = self.clone();
        loop {
            let bytes = serde_json::to_vec(&report).unwrap_or_default();
            if bytes.len() <= MAX_REPORT {
                return bytes;
            }
            // Once only a few changes are left, the sources are given up before any further note.
            if report.changes.len() <= MIN_CHANGES && report.sources.is_some() {
                report.sources = None;
                report.classes.clear();
                continue;
            }

            // Drop a note from the longest list that is above its minimum. After the notes go the policy copies, then the files and
            // classes, and last the texts of the remaining notes.
            let lists = [
                (&mut report.owed, 1),
                (&mut report.failures, 1),
                (&mut report.changes, 0),
            ];
            let longest = lists
                .into_iter()
                .filter(|(notes, least)| notes.len() > *least)
                .map(|(notes, _)| notes)
                .max_by_key(|notes| notes.len());
            match longest.and_then(Vec::pop) {
                Some(_) => report.left_out += 1,
                None if report.policy_copies.is_some() => report.policy_copies = None,
                None if report.files.is_empty() && report.classes.is_empty() => {
                    for note in report.owed.iter_mut().chain(&mut report.failures) {
                        *note = PromiseNote::new(&note.rule, &note.promise, "");
                    }
                    return serde_json::to_vec(&report).unwrap_or_default();
                }
                None => {
                    report.files.clear();
                    report.classes.clear();
                }
            }
        }
    }

    /// Reads a report of another host. `None` if it is not one. Its texts and lists are cut to the limits.
    pub fn decode(bytes: &[u8]) -> Option<RunReport> {
        // A report must be a JSON object. serde would also accept an array, and take its elements as the fields in their order.
        if bytes.len() > MAX_REPORT || !bytes.starts_with(b"{") {
            return None;
        }

        let mut report: RunReport = serde_json::from_slice(bytes).ok()?;
        for notes in [&mut report.failures, &mut report.changes, &mut report.owed] {
            notes.truncate(MAX_NOTES);
            notes.iter_mut().for_each(PromiseNote::shorten);
        }
        for text in [&mut report.host, &mut report.version, &mut report.policy] {
            shorten(text);
        }
        if let Some(revision) = &mut report.revision {
            shorten(&mut revision.id);
        }
        if let Some(generations) = &mut report.generations {
            generations.shorten();
        }
        if let Some(why) = &mut report.awaits_owner {
            shorten(why);
        }
        if let Some(facts) = &mut report.facts {
            facts.shorten();
        }

        let mut pauses = report.pause.take().map_or_default(|pause| pause.all());
        pauses.truncate(MAX_NOTES);
        for pause in &mut pauses {
            shorten(&mut pause.reason);
            shorten(&mut pause.user);
            shorten(&mut pause.label);
        }
        report.pause = Pause::of_all(pauses);

        let leftovers = std::mem::take(&mut report.leftovers);
        report.set_leftovers(leftovers);
        let drains = std::mem::take(&mut report.drains);
        report.set_drains(drains);
        let retired = std::mem::take(&mut report.retired_drains);
        report.set_retired_drains(retired);
        Some(report)
    }
}

/// The digest of a policy file in a report.
pub fn file_digest(content: &[u8]) -> String {
    blake3::hash(content).to_hex()[..DIGEST_LENGTH].to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_report_is_cut_to_its_limit() {
        let mut report = RunReport::default();
        for number in 0..100 {
            let long = "ü".repeat(2000);
            report.add_failure(PromiseNote::new(format!("cf.main:{number}"), &long, &long));
            report.add_change(|| PromiseNote::new("r", "p", "t"));
        }
        assert_eq!((report.failures.len(), report.left_out), (MAX_NOTES, 120));

        let bytes = report.encode();
        assert!(bytes.len() <= MAX_REPORT);
        let back = RunReport::decode(&bytes).unwrap();
        let described = (back.failures.len() + back.changes.len()) as u64;
        assert_eq!(described + back.left_out, 200);
        assert!(!back.failures.is_empty());
        assert_eq!(RunReport::decode(&[b' '; MAX_REPORT + 1]), None);
    }

    #[test]
    fn cut_report_still_owes() {
        let mut report = RunReport {
            classes: vec!["a".repeat(100); 300],
            ..RunReport::default()
        };
        report.add_owed(PromiseNote::new("cf.main:1", "services ssh", "reload is pending"));
        assert!(RunReport::decode(&report.encode()).unwrap().has_failed());
    }

    #[test]
    fn reports_of_other_versions_are_read() {
        let report = RunReport::decode(br#"{"failed":2,"later":{"a":[1]}}"#).unwrap();
        assert_eq!((report.failed, report.kept), (2, 0));
        for junk in [&b"[]"[..], b"", b"{\"failed\":-1}", b"\xff"] {
            assert_eq!(RunReport::decode(junk), None);
        }
    }
}
