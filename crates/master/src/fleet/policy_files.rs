//! Whether the policy that a host ran is that of the master's tree: a revision, or the working tree.

use std::path::{Path, PathBuf};

use super::source::HOST_LIST;
use super::{PolicyCopy, RunReport};

/// A tree of the master. Paths are below its top, and digests are those of [`super::report::file_digest`].
pub(super) trait PolicyTree {
    /// The absolute paths of its top.
    fn tops(&self) -> &[PathBuf];
    /// `None` if there is no such file.
    fn digest(&self, path: &Path) -> Option<String>;
}

/// The first policy file of a report that the tree has with another content. Files that the tree lacks do not count, nor do those
/// that the host gets from elsewhere.
pub(super) fn stale_file(tree: &dyn PolicyTree, report: &RunReport) -> Option<String> {
    let is_stale = |(name, digest): &(&String, &String)| {
        let name = Path::new(name);
        let copies = report.policy_copies.as_deref().unwrap_or_default();
        let expected = tree.digest(&Path::new("inputs").join(name));
        expected.is_some_and(|expected| expected != **digest) && !has_other_source(tree, copies, name, digest)
    };
    // The list of hosts is served from the working tree, whatever the revision has. So it is not compared.
    report
        .files
        .iter()
        .filter(|(name, _)| name.as_bytes() != HOST_LIST)
        .find(is_stale)
        .map(|(name, _)| name.clone())
}

/// Whether one of the host's copy rules explains why its policy file `name` has this digest.
fn has_other_source(tree: &dyn PolicyTree, copies: &[PolicyCopy], name: &Path, digest: &str) -> bool {
    // The source of a rule, relative to the top of the master's tree; `None` if it lies outside.
    let in_tree = |copy: &PolicyCopy| {
        tree.tops()
            .iter()
            .map(|top| Path::new(&copy.source).strip_prefix(top))
            .find_map(Result::ok)
            .map(Path::to_path_buf)
    };
    copies.iter().any(|copy| {
        let Ok(rest) = name.strip_prefix(&copy.dest) else {
            return false;
        };
        match in_tree(copy) {
            Some(source) => tree.digest(&PathBuf::from_iter(source.iter().chain(rest))).as_deref() == Some(digest),
            // A source outside the tree cannot be compared, so it is accepted as the explanation. The exception is a source that replaces
            // the master's policy: its rule fills the whole inputs directory, and no rule fills that directory from the tree.
            None => {
                let fills_inputs = |copy: &PolicyCopy| copy.dest.is_empty();
                !fills_inputs(copy)
                    || copies
                        .iter()
                        .any(|other| fills_inputs(other) && in_tree(other).is_some())
            }
        }
    })
}
