//! Finds the pushes that changed a path, and those that may have changed it.
//!
//! The path may be one of the tree, such as `master_files/all/etc/motd`, of a checkout, or of the hosts, such as `/etc/motd`. A push has
//! *certainly* changed it if it changed a file at or below it. A push *may* have changed a path of the hosts if it changed one of its
//! *influences*: a rule, a value or another file on which the path depends. A *move* is the step of some hosts from one revision to
//! another; one push can have several.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};

use bstr::BString;

use super::influences::{Influences, influences};
use super::log::{HostMove, Push, PushLog};
use super::outcome::Outcome;
use super::tree::{SECRET_SUFFIX, TreeChange, TreeState, path_of, place_of};
use dsau_policy::download::served_path;
use dsau_transfer::state::key_of;

/// A push with only the changes and hosts that concern a path.
#[derive(Debug)]
pub struct PathChange {
    pub push: Push,
    /// The push changed the file itself. Otherwise it changed a rule, a value or another file on which the path depends.
    pub is_certain: bool,
}

/// Whether `path` is `top`, or lies below it.
fn is_at_or_below(path: &[u8], top: &[u8]) -> bool {
    path.strip_prefix(top)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
}

/// Whether a change of `path` in the tree concerns `wanted`. That may be a path of the tree, or a path on the hosts with or without its
/// leading slash.
fn is_meant(path: &[u8], wanted: &[u8]) -> bool {
    if is_at_or_below(path, wanted) || path.strip_suffix(SECRET_SUFFIX.as_bytes()) == Some(wanted) {
        return true;
    }
    let Some(on_hosts) = place_of(path) else {
        return false;
    };
    let without_slash = &on_hosts[1..];
    // The history does not say which members of a download have changed, so its change concerns every path in it.
    let is_download = served_path(path).is_some();
    is_at_or_below(on_hosts, wanted)
        || is_at_or_below(without_slash, wanted)
        || (is_download && is_at_or_below(wanted, on_hosts))
}

/// Removes `./`, or the directory of a checkout that has been pushed, from the beginning of a path, and a slash from its end.
fn normalized(path: &Path, pushes: &[Push]) -> BString {
    let in_checkout = pushes
        .iter()
        .filter(|push| !push.from.is_empty())
        .find_map(|push| path.strip_prefix(&push.from).ok());
    let path = in_checkout.or(path.strip_prefix(".").ok()).unwrap_or(path);
    let bytes = PathBuf::from_iter(path.components())
        .into_os_string()
        .into_encoded_bytes();
    bytes.trim_suffix(b"/").into()
}

/// The changes of one move, each as its letter ([`TreeChange::letter`]) and its escaped path.
type Changes = Vec<(char, String)>;

/// The search for the changes of one path.
struct Search<'a> {
    log: &'a PushLog,
    wanted: BString,
    /// The influences of `wanted` in each revision that has been looked at; `None` if its tree is no longer kept.
    influences: HashMap<u64, Option<Influences>>,
}

impl PushLog {
    /// The pushes that changed something at or below a path of the tree, of a checkout or of the hosts, or that may have.
    pub fn pushes_of(&self, path: &Path) -> io::Result<Vec<PathChange>> {
        let pushes = self.pushes()?;
        let mut search = Search {
            log: self,
            wanted: normalized(path, &pushes),
            influences: HashMap::new(),
        };
        let is_of_site = search.is_of_site()?;

        let mut found = Vec::new();
        for push in pushes.iter().filter(|push| push.outcome != Outcome::Draft) {
            let moves = self.moves(push, &pushes);
            if let Some(push) = narrowed(push, &moves, |step| search.direct_changes(push, step, moves.len())) {
                found.push(PathChange { push, is_certain: true });
            } else if !is_of_site && let Some(push) = narrowed(push, &moves, |step| search.indirect_changes(push, step))
            {
                found.push(PathChange {
                    push,
                    is_certain: false,
                });
            }
        }
        Ok(found)
    }
}

/// A copy of `push` with only the changes that `changes_of` finds, and only the moves that have them. Returns `None` if there are none.
fn narrowed(push: &Push, moves: &[HostMove], mut changes_of: impl FnMut(&HostMove) -> Changes) -> Option<Push> {
    let mut changes = BTreeMap::new();
    let mut moves = moves.to_vec();
    moves.retain(|step| {
        let found = changes_of(step);
        changes.extend(found.iter().map(|(letter, path)| (path.clone(), *letter)));
        !found.is_empty()
    });
    (!changes.is_empty()).then(|| Push {
        changes: changes.into_iter().map(|(path, letter)| (letter, path)).collect(),
        left_out: 0,
        moves: push.moves.is_some().then_some(moves),
        ..push.clone()
    })
}

impl Search<'_> {
    /// Whether the wanted path is one of the tree, and not of the hosts. It is if the tree has its first component.
    fn is_of_site(&self) -> io::Result<bool> {
        let top = self.wanted.split(|byte| *byte == b'/').next().unwrap_or_default();
        Ok(matches!(top, b"inputs" | b"master_files" | b"values") || self.log.newest()?.get(top).is_some())
    }

    /// The tree of a revision, or `None` if it is no longer kept. Revision 0 is the empty tree before the first push.
    fn tree(&self, revision: u64) -> Option<TreeState> {
        match revision {
            0 => Some(TreeState::default()),
            number => self.log.tree(number).ok()?,
        }
    }

    /// The trees before and after a move, if both are still kept.
    fn trees(&self, step: &HostMove) -> Option<(TreeState, TreeState)> {
        self.tree(step.from).zip(self.tree(step.to))
    }

    /// The changes that one of the `move_count` moves of a push made to the files at or below the wanted path.
    fn direct_changes(&self, push: &Push, step: &HostMove, move_count: usize) -> Changes {
        let mut listed = push.changes.clone();
        listed.retain(|(_, key)| is_meant(&path_of(key), &self.wanted));

        // An entry of the history lists only its first paths, and does not say which move changed each. The trees then have to tell.
        let is_incomplete = push.left_out > 0;
        let is_ambiguous = move_count > 1 && !listed.is_empty();
        if (is_incomplete || is_ambiguous)
            && let Some((old, new)) = self.trees(step)
        {
            return old
                .changes(&new)
                .into_iter()
                .filter(|(path, _)| is_meant(path, &self.wanted))
                .map(|(path, change)| (change.letter(), key_of(&path)))
                .collect();
        }
        listed
    }

    /// The changes that a move made to the influences of the wanted path.
    fn indirect_changes(&mut self, push: &Push, step: &HostMove) -> Changes {
        if push.changes.is_empty() {
            return Changes::new();
        }

        let mut path = self.wanted.clone();
        if !path.starts_with(b"/") {
            path.insert(0, b'/');
        }
        for revision in [step.from, step.to] {
            if !self.influences.contains_key(&revision) {
                let found = self
                    .tree(revision)
                    .map(|tree| influences(&tree, &self.log.contents, &path));
                self.influences.insert(revision, found);
            }
        }

        let (Some(old), Some(new)) = (&self.influences[&step.from], &self.influences[&step.to]) else {
            // Without the trees, every change may matter, except that of a file in a class directory, which is known to be for another
            // path. If the list is incomplete, even such a file is kept, so that the push is shown: a change that was left out may matter.
            let mut changes = push.changes.clone();
            changes.retain(|(_, key)| {
                let is_in_class_directory = key.starts_with("master_files/") && place_of(key.as_bytes()).is_some();
                push.left_out > 0 || !is_in_class_directory
            });
            return changes;
        };

        let files = BTreeSet::from_iter(old.symmetric_difference(new).map(|(file, _)| file));
        if files.is_empty() {
            return Changes::new();
        }

        let (old_tree, new_tree) = self.trees(step).unwrap_or_default();
        let changes: Changes = old_tree
            .changes(&new_tree)
            .into_iter()
            .map(|(path, change)| (change.letter(), key_of(&path)))
            .filter(|(_, key)| files.contains(key))
            .collect();
        if !changes.is_empty() {
            return changes;
        }

        // These files have become influences, or ceased to be, without a change of their own.
        files
            .into_iter()
            .map(|file| (TreeChange::Changed.letter(), file.clone()))
            .collect()
    }
}
