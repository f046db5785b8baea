//! The pushes that changed a path, and those that may have.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};

use bstr::BString;

use super::influences::{Influences, influences};
use super::log::{HostMove, Push, PushLog};
use super::outcome::Outcome;
use super::tree::{TreeChange, TreeState, path_of, place_of};
use dsau_policy::download::served_path;
use dsau_transfer::state::key_of;

/// A push with only the changes and hosts that concern a path.
#[derive(Debug)]
pub struct PathChange {
    pub push: Push,
    /// It changed the file itself. Otherwise it changed a rule, a value or another file on which the path depends.
    pub is_certain: bool,
}

/// Whether a path of the tree is at or below `wanted`, which is one too, or else a path on the hosts.
fn is_meant(path: &[u8], wanted: &[u8]) -> bool {
    let is_below = |path: &[u8]| {
        let rest = path.strip_prefix(wanted);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
    };
    // The history does not say which members of a download have changed.
    let contains =
        |top: &[u8]| served_path(path).is_some() && matches!(wanted.strip_prefix(top), Some([] | [b'/', ..]));
    is_below(path) || place_of(path).is_some_and(|place| is_below(place) || is_below(&place[1..]) || contains(place))
}

/// The changes of one move, each with its letter and its escaped path.
type Changes = Vec<(char, String)>;

struct Search<'a> {
    log: &'a PushLog,
    wanted: BString,
    /// By revision; `None` if its tree is no longer kept.
    influences: HashMap<u64, Option<Influences>>,
}

impl PushLog {
    /// The pushes that changed something at or below a path of the tree, of a checkout or of the hosts, or that may have.
    pub fn pushes_of(&self, path: &Path) -> io::Result<Vec<PathChange>> {
        let pushes = self.pushes()?;
        let path = pushes
            .iter()
            .filter(|push| !push.from.is_empty())
            .filter_map(|push| path.strip_prefix(&push.from).ok())
            .next()
            .or(path.strip_prefix(".").ok())
            .unwrap_or(path);
        let path = PathBuf::from_iter(path.components())
            .into_os_string()
            .into_encoded_bytes();
        let mut search = Search {
            log: self,
            wanted: path.strip_suffix(b"/").unwrap_or(&path).into(),
            influences: HashMap::new(),
        };
        let is_of_site = search.is_of_site()?;
        let mut found = Vec::new();

        for push in pushes.iter().filter(|push| push.outcome != Outcome::Draft) {
            let moves = self.moves(push, &pushes);
            let certain = narrowed(push, &moves, |step| search.own_changes(push, step, moves.len()));
            let is_certain = certain.is_some();
            let mut possible = || narrowed(push, &moves, |step| search.indirect_changes(push, step));
            let push = if is_certain || is_of_site { certain } else { possible() };
            found.extend(push.map(|push| PathChange { push, is_certain }));
        }
        Ok(found)
    }
}

/// The push with the moves that have changes, and with only these; `None` if there are none.
fn narrowed(push: &Push, moves: &[HostMove], mut changes_of: impl FnMut(&HostMove) -> Changes) -> Option<Push> {
    let mut changes = BTreeMap::new();
    let mut moves = moves.to_vec();
    moves.retain(|step| {
        let own = changes_of(step);
        changes.extend(own.iter().map(|(letter, path)| (path.clone(), *letter)));
        !own.is_empty()
    });
    (!changes.is_empty()).then(|| Push {
        changes: changes.into_iter().map(|(path, letter)| (letter, path)).collect(),
        left_out: 0,
        moves: push.moves.as_ref().map(|_| moves),
        ..push.clone()
    })
}

impl Search<'_> {
    /// A relative path is one of the hosts unless the site has its first name.
    fn is_of_site(&self) -> io::Result<bool> {
        let top = self.wanted.split(|byte| *byte == b'/').next().unwrap_or_default();
        Ok(matches!(top, b"inputs" | b"master_files" | b"values") || self.log.newest()?.get(top).is_some())
    }

    /// `None` if it is no longer kept.
    fn tree(&self, revision: u64) -> Option<TreeState> {
        match revision {
            0 => Some(TreeState::default()),
            number => self.log.tree(number).ok()?,
        }
    }

    /// The changes of the files at or below the path.
    fn own_changes(&self, push: &Push, step: &HostMove, moves: usize) -> Changes {
        let mut named = push.changes.clone();
        named.retain(|(_, key)| is_meant(&path_of(key), &self.wanted));
        // An entry names only its first paths, and not which hosts got each.
        if (push.left_out > 0 || moves > 1 && !named.is_empty())
            && let Some((old, new)) = self.tree(step.from).zip(self.tree(step.to))
        {
            return old
                .changes(&new)
                .into_iter()
                .filter(|(path, _)| is_meant(path, &self.wanted))
                .map(|(path, change)| (change.letter(), key_of(&path)))
                .collect();
        }
        named
    }

    /// The changes of the files on which the path depends.
    fn indirect_changes(&mut self, push: &Push, step: &HostMove) -> Changes {
        if push.changes.is_empty() {
            return Changes::new();
        }

        let path = [&b"/"[..usize::from(!self.wanted.starts_with(b"/"))], &self.wanted].concat();
        for revision in [step.from, step.to] {
            if !self.influences.contains_key(&revision) {
                let found = self
                    .tree(revision)
                    .map(|tree| influences(&tree, &self.log.contents, &path));
                self.influences.insert(revision, found);
            }
        }

        let (Some(old), Some(new)) = (&self.influences[&step.from], &self.influences[&step.to]) else {
            // Without the trees, only the files of class directories are known to be for other paths.
            let mut changes = push.changes.clone();
            changes.retain(|(_, key)| {
                push.left_out > 0 || !key.starts_with("master_files/") || place_of(key.as_bytes()).is_none()
            });
            return changes;
        };

        let files = BTreeSet::from_iter(old.symmetric_difference(new).map(|(file, _)| file));
        let mut changes = Changes::new();
        if !files.is_empty() {
            let trees = self.tree(step.from).zip(self.tree(step.to)).unwrap_or_default();
            let all = trees.0.changes(&trees.1).into_iter();
            changes.extend(all.map(|(path, change)| (change.letter(), key_of(&path))));
            // A file can come to matter without a change of its own; its cause is among the others.
            changes.retain(|(_, key)| files.contains(key));
            if changes.is_empty() {
                changes.extend(
                    files
                        .into_iter()
                        .map(|file| (TreeChange::Changed.letter(), file.clone())),
                );
            }
        }
        changes
    }
}
