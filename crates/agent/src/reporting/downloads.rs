//! Reports the changed files of a download as one change of its directory.
//!
//! A host remembers where it has downloads, because a revert and a removal have no manifest that would say so.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use super::event::{ActionFinding, ChangeKind, What};
use dsau_transfer::state::Store;

const FILE: &str = "downloads";
/// Files of the host that are named when a download replaces them. Private ones are named in any case.
const MAX_NAMED: usize = 20;

/// True for the top of a download, false for a file of the site below one. Paths are as findings show them.
type Places = BTreeMap<String, bool>;

#[derive(Default)]
pub struct Downloads {
    places: Places,
    has_changed: bool,
    /// The changes are those of a dry run.
    pub are_planned: bool,
    /// The members whose changes this run reports one by one.
    named: HashSet<String>,
    /// By the top of their download.
    pending: BTreeMap<String, Summary>,
}

struct Summary {
    first: ActionFinding,
    is_shown: bool,
    kind: ChangeKind,
    counts: BTreeMap<&'static str, usize>,
    /// A file may get content and mode in a row.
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
            places: Store::peek(&state.join(FILE)).ok().flatten().unwrap_or_default(),
            ..Downloads::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub fn note_top(&mut self, path: &str) {
        self.has_changed |= self.places.insert(path.into(), true) != Some(true);
    }

    /// Takes a file or link that a copy provides.
    pub fn note_file(&mut self, path: &str, is_member: bool) {
        if is_member {
            self.has_changed |= self.places.remove(path).is_some();
        } else if self.top_of(path).is_some() {
            self.places.insert(path.into(), false);
            self.has_changed = true;
        }
    }

    /// Takes a member that replaces a file which no release has brought.
    pub fn note_local_file(&mut self, path: &str, is_private: bool) {
        if is_private || self.named.len() < MAX_NAMED {
            self.named.insert(path.into());
        }
    }

    /// If this fails, a later run only reports more lines.
    pub fn save(&mut self, store: &Store) {
        if std::mem::take(&mut self.has_changed) {
            let _ = store.put(FILE, &self.places);
        }
    }

    pub fn top_of<'p>(&self, path: &'p str) -> Option<&'p str> {
        let (top, is_download) = [path]
            .into_iter()
            .chain(path.rmatch_indices('/').map(|(end, _)| &path[..end]))
            .find_map(|top| Some((top, *self.places.get(top)?)))?;
        is_download.then_some(top)
    }

    /// The download as whose change an action changes a path. Only copies and reverts do: an edit or a link is a change of its own.
    pub(super) fn covering<'p>(&self, action: &str, path: &'p str) -> Option<&'p str> {
        self.top_of(path)
            .filter(|_| ["", "copy", "services"].contains(&action) && !self.named.contains(path))
    }

    /// Returns whether the finding has become part of a summary.
    pub(super) fn absorb(&mut self, finding: &ActionFinding, is_shown: bool) -> bool {
        let Some((top, (kind, word))) = self.covering(finding.action, &finding.object).zip(file_change(finding)) else {
            return false;
        };

        let summary = self.pending.entry(top.into()).or_insert_with(|| Summary {
            first: finding.clone(),
            is_shown,
            kind: ChangeKind::Updated,
            counts: BTreeMap::new(),
            last_object: String::new(),
        });
        if kind == ChangeKind::Reverted
            || finding.object == top && matches!(kind, ChangeKind::Created | ChangeKind::Removed)
        {
            summary.kind = kind;
        }
        if finding.object != top && finding.object != summary.last_object {
            *summary.counts.entry(word).or_default() += 1;
            summary.last_object.clone_from(&finding.object);
        }
        true
    }

    /// Each with whether it is shown. A single changed file is named, so that drift can be traced.
    pub(super) fn take_summaries(&mut self) -> Vec<(ActionFinding, bool)> {
        let finding = |(top, mut summary): (String, Summary)| {
            if let What::Change(change) = &mut summary.first.what
                && let Some(name) = summary.last_object.get(top.len() + 1..)
            {
                let is_single = summary.counts.values().sum::<usize>() == 1;
                let part = |(word, count)| {
                    if is_single {
                        format!("{name} {word}")
                    } else {
                        format!("{count} {word}")
                    }
                };
                change.detail = format!(
                    "(download: {})",
                    Vec::from_iter(summary.counts.iter().map(part)).join(", ")
                );
                change.kind = summary.kind;
            }

            (
                ActionFinding {
                    object: top,
                    ..summary.first
                },
                summary.is_shown,
            )
        };
        std::mem::take(&mut self.pending).into_iter().map(finding).collect()
    }
}
