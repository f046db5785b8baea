//! Reports the changed files of a download as one change of its directory.
//!
//! A download is an archive that the master has unpacked. Its *top* is the directory that it fills, and its files are its *members*.
//!
//! The manifest of a copy says which files are members. A revert and a removal have no manifest, so the host stores the tops.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use super::event::{ActionFinding, ChangeKind, What};
use dsau_transfer::state::Store;
use dsau_transfer::state::files::DOWNLOADS;

/// Files of the host that are named when a download replaces them. Private ones are named in any case.
const MAX_NAMED: usize = 20;

/// Maps the top of each download to true, and each file that the site itself puts below a top to false. Paths are as findings show them.
type Places = BTreeMap<String, bool>;

#[derive(Default)]
pub struct Downloads {
    places: Places,
    has_changed: bool,
    /// The changes are those of a dry run.
    pub are_planned: bool,
    /// The members whose changes this run reports one by one.
    named: HashSet<String>,
    /// The summaries that have not been reported yet, by the top of their download.
    pending: BTreeMap<String, Summary>,
}

/// The changes in one download so far.
struct Summary {
    /// The finding of the first change, which serves as the model for that of the summary.
    first: ActionFinding,
    is_shown: bool,
    kind: ChangeKind,
    /// The number of files for each word, such as `added`.
    counts: BTreeMap<&'static str, usize>,
    /// The path of the last change. A file may get content and mode in a row, and is counted once.
    last_object: String,
}

/// The kind of a change of a file, and its word in a summary.
pub(super) fn file_change(finding: &ActionFinding) -> Option<(ChangeKind, &'static str)> {
    let What::Change(change) = &finding.what else {
        return None;
    };
    let word = match change.kind {
        ChangeKind::Created => "added",
        ChangeKind::Updated | ChangeKind::Replaced | ChangeKind::Mode | ChangeKind::Owner | ChangeKind::Group => {
            "changed"
        }
        ChangeKind::Removed => "removed",
        ChangeKind::Reverted => "restored",
        _ => return None,
    };
    Some((change.kind, word))
}

impl Downloads {
    pub fn read(state: &Path) -> Downloads {
        Downloads {
            places: Store::load(&state.join(DOWNLOADS)),
            ..Downloads::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub fn note_top(&mut self, path: &str) {
        self.has_changed |= self.places.insert(path.into(), true) != Some(true);
    }

    /// Notes a file or link that a copy provides. If the file is below the top of a download but is no member, it is stored as an
    /// exception, so that its changes stay out of the summary. If it is a member, an earlier exception for it is dropped.
    pub fn note_file(&mut self, path: &str, is_member: bool) {
        if is_member {
            self.has_changed |= self.places.remove(path).is_some();
        } else if self.top_of(path).is_some() {
            self.places.insert(path.into(), false);
            self.has_changed = true;
        }
    }

    /// Notes that a member replaces a local file, which no release of the download has brought. That change is reported on a line of its
    /// own.
    pub fn note_local_file(&mut self, path: &str, is_private: bool) {
        if is_private || self.named.len() < MAX_NAMED {
            self.named.insert(path.into());
        }
    }

    /// Saves the places of downloads. If this fails, a later run only reports more lines.
    pub fn save(&mut self, store: &Store) {
        if std::mem::take(&mut self.has_changed) {
            let _ = store.put(DOWNLOADS, &self.places);
        }
    }

    /// The top of the download that a path belongs to. The nearest known place at or above the path decides.
    pub fn top_of<'p>(&self, path: &'p str) -> Option<&'p str> {
        let parents = path.rmatch_indices('/').map(|(end, _)| &path[..end]);
        let (top, is_download) = [path]
            .into_iter()
            .chain(parents)
            .find_map(|top| Some((top, *self.places.get(top)?)))?;
        is_download.then_some(top)
    }

    /// The top of the download whose summary includes the change that `action` makes at `path`. Only copies and reverts are summarized; an
    /// edit or a link is a change of its own. A revert happens outside of any action, where `action` is empty, or in `services`.
    pub(super) fn covering<'p>(&self, action: &str, path: &'p str) -> Option<&'p str> {
        let top = self.top_of(path)?;
        let is_summarized = matches!(action, "" | "copy" | "services") && !self.named.contains(path);
        is_summarized.then_some(top)
    }

    /// Returns whether the finding has become part of a summary.
    pub(super) fn absorb(&mut self, finding: &ActionFinding, is_shown: bool) -> bool {
        let Some(top) = self.covering(finding.action, &finding.object) else {
            return false;
        };
        let Some((kind, word)) = file_change(finding) else {
            return false;
        };

        let summary = self.pending.entry(top.into()).or_insert_with(|| Summary {
            first: finding.clone(),
            is_shown,
            kind: ChangeKind::Updated,
            counts: BTreeMap::new(),
            last_object: String::new(),
        });
        // The download counts as updated, unless it is reverted, or its top itself is created or removed.
        let is_top = finding.object == top;
        let comes_or_goes = is_top && matches!(kind, ChangeKind::Created | ChangeKind::Removed);
        if kind == ChangeKind::Reverted || comes_or_goes {
            summary.kind = kind;
        }
        if !is_top && finding.object != summary.last_object {
            *summary.counts.entry(word).or_default() += 1;
            summary.last_object.clone_from(&finding.object);
        }
        true
    }

    /// Takes one finding for each changed download, together with whether `--diff` shows it.
    pub(super) fn take_summaries(&mut self) -> Vec<(ActionFinding, bool)> {
        std::mem::take(&mut self.pending)
            .into_iter()
            .map(|(top, summary)| summary.into_finding(top))
            .collect()
    }
}

impl Summary {
    /// A single changed file is named, so that drift can be traced. Several are counted.
    fn into_finding(mut self, top: String) -> (ActionFinding, bool) {
        // `name` is the path of the last file, without the top and its slash. There is none if only the top has changed.
        if let What::Change(change) = &mut self.first.what
            && let Some(name) = self.last_object.get(top.len() + 1..)
        {
            let is_single = self.counts.values().sum::<usize>() == 1;
            let part = |(word, count)| {
                if is_single {
                    format!("{name} {word}")
                } else {
                    format!("{count} {word}")
                }
            };
            let parts: Vec<_> = self.counts.iter().map(part).collect();
            change.detail = format!("(download: {})", parts.join(", "));
            change.kind = self.kind;
        }
        self.first.object = top;
        (self.first, self.is_shown)
    }
}
