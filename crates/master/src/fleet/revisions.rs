//! The frozen trees of a master, as far as they tell whether a host has applied its revision.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::path::{Component, Path, PathBuf};

use bstr::ByteSlice;

use super::policy_files::{PolicyTree, stale_file};
use super::report::DIGEST_LENGTH;
use super::{ReportedRevision, RunReport};
use crate::Master;
use crate::history::{ObjectKind, TreeState, file_of, path_of};

/// Links that are followed for one file.
const MAX_LINKS: usize = 8;

/// Reads each tree once, when it is first needed. No lock is taken, because the tree of a revision never changes.
#[derive(Debug)]
pub struct Revisions {
    master: Master,
    /// The absolute paths by which clients may know the master's tree.
    tops: Vec<PathBuf>,
    trees: RefCell<HashMap<u64, TreeState>>,
    edits: RefCell<HashMap<ReportedRevision, Edits>>,
}

/// How the working tree relates to a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Edits {
    None,
    /// The first path that differs.
    Path(String),
    /// One of the trees cannot be read, or the revision is that of another master.
    Unknown,
}

impl Revisions {
    pub fn of(master: &Master) -> Revisions {
        let mut tops = vec![master.paths().master(), master.tree().to_path_buf()];
        if let Ok(real) = master.tree().canonicalize() {
            tops.push(real);
        }
        Revisions {
            master: master.clone(),
            tops,
            trees: RefCell::default(),
            edits: RefCell::default(),
        }
    }

    /// The name of a policy file that the run of this report read with another content than the revision has, or did not find.
    /// Files that the revision lacks do not count, nor do those that the host gets from elsewhere. An error means that the
    /// revision cannot be read.
    pub fn stale_policy_file(&self, revision: u64, report: &RunReport) -> io::Result<Option<String>> {
        if report.files.is_empty() {
            return Ok(None);
        }
        let state = &self.tree(revision)?;
        let tops = &self.tops;
        Ok(stale_file(&Frozen { state, tops }, report))
    }

    /// A path of the master's tree that the host has copied without getting a revision.
    pub(super) fn unstaged_source<'r>(&self, report: &'r RunReport) -> Option<&'r Path> {
        report
            .sources
            .iter()
            .flatten()
            .map(|source| Path::new(&source.selection.root))
            .find(|root| self.tops.iter().any(|top| root.starts_with(top)))
    }

    /// Compares the working tree with a revision, once for each revision. A change of the list of hosts does not count as an edit.
    pub(super) fn edits_since(&self, revision: &ReportedRevision) -> Edits {
        let compare = || {
            let frozen = self
                .tree(revision.number)
                .ok()
                .filter(|tree| tree.id() == revision.id)?;
            let changes = frozen.changes(&TreeState::read(self.master.tree(), &frozen).ok()?);
            Some(
                changes
                    .iter()
                    .map(|(path, _)| path.to_string())
                    .find(|path| path != "inputs/cfrun.hosts")
                    .map_or(Edits::None, Edits::Path),
            )
        };
        let mut known = self.edits.borrow_mut();
        let edits = known.entry(revision.clone());
        edits.or_insert_with(|| compare().unwrap_or(Edits::Unknown)).clone()
    }

    fn tree(&self, number: u64) -> io::Result<TreeState> {
        if let Some(known) = self.trees.borrow().get(&number) {
            return Ok(known.clone());
        }
        let file = self.master.history_dir().join(file_of(number));
        let gone = || io::Error::new(io::ErrorKind::NotFound, "its files are no longer kept");
        let tree = self.master.recent_trees.read(&file)?.ok_or_else(gone)?;
        self.trees.borrow_mut().insert(number, tree.clone());
        Ok(tree)
    }
}

struct Frozen<'a> {
    state: &'a TreeState,
    tops: &'a [PathBuf],
}

impl PolicyTree for Frozen<'_> {
    fn tops(&self) -> &[PathBuf] {
        self.tops
    }

    fn digest(&self, path: &Path) -> Option<String> {
        let mut path = normalized(path)?;
        for _ in 0..MAX_LINKS {
            let object = self.state.get(path.as_os_str().as_encoded_bytes())?;
            if object.kind != ObjectKind::Link {
                return object.digest.get(..DIGEST_LENGTH).map(String::from);
            }
            path = normalized(&path.parent()?.join(path_of(&object.target).to_path_lossy()))?;
        }
        None
    }
}

/// Removes `.` and `..` from a path. Returns `None` if the path leaves the tree.
fn normalized(path: &Path) -> Option<PathBuf> {
    let mut result = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => result.push(name),
            Component::CurDir => {}
            Component::ParentDir if result.pop() => {}
            _ => return None,
        }
    }
    Some(result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::PolicyCopy;
    use crate::testing::Site;

    #[test]
    fn file_is_stale_unless_it_has_another_source() {
        let site = Site::new();
        site.write("inputs/cf.main", "new");
        site.write("inputs/cf.main.orig", "old");
        site.write("master_files/web1/cf.main", "own");
        std::os::unix::fs::symlink("./cf.main", site.master.tree().join("inputs/cf.link")).unwrap();

        let number = site.record();
        let revisions = Revisions::of(&site.master);
        let policy = ("inputs", "");
        let own = ("master_files/web1/cf.main", "cf.main");
        for (name, content, copies, is_stale) in [
            ("cf.main", "new", Some(vec![policy]), false),
            ("cf.main", "old", Some(vec![policy]), true),
            ("cf.link", "old", Some(vec![policy]), true),
            ("cf.local", "old", Some(vec![policy]), false),
            ("cf.main", "own", Some(vec![policy]), true),
            ("cf.main", "own", Some(vec![policy, own]), false),
            ("cf.main", "old", Some(vec![policy, own]), true),
            ("cf.main", "own", Some(vec![("master_files/web1", "")]), false),
            ("cf.main", "old", Some(vec![policy, ("/srv/cf.main", "cf.main")]), false),
            ("cf.main", "old", Some(vec![policy, ("/srv/cf.x", "cf.x")]), true),
            ("cf.main", "old", Some(vec![("/srv/inputs", "")]), true),
            ("cf.main", "old", None, true),
        ] {
            let copy = |(source, dest): &(&str, &str)| PolicyCopy {
                source: site.master.tree().join(source).display().to_string(),
                dest: dest.to_string(),
            };
            let mut report = RunReport {
                policy_copies: copies.as_ref().map(|copies| copies.iter().map(copy).collect()),
                ..RunReport::default()
            };
            report.add_file(name.into(), Some(content.as_bytes()));
            let stale = revisions.stale_policy_file(number, &report).unwrap();
            assert_eq!(stale.is_some(), is_stale, "{name} {content} {copies:?}");
            assert!(revisions.stale_policy_file(number + 1, &report).is_err());
        }
    }
}
