//! The live tree of a master without staging, as far as it tells whether a client has its present content.

use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::ByteSlice;

use super::RunReport;
use super::policy_files::{PolicyTree, stale_file};
use super::report::file_digest;
use super::source::{self, Selection, SourceDigest};
use dsau_transfer::fsx::{Entry, Kind, Local, Select, Source};

/// The largest policy file.
const MAX_POLICY: u64 = 16 << 20;

/// The files that clients should have. Each part of the tree is read once, when the first report names it, and is then cached here.
#[derive(Debug)]
pub struct MasterTree {
    root: PathBuf,
    inputs: PathBuf,
    /// The top as it was given, and without links.
    tops: Vec<PathBuf>,
    digests: RefCell<HashMap<PathBuf, Option<String>>>,
    listings: RefCell<HashMap<Selection, Option<Rc<Listing>>>>,
    whole: OnceCell<Listing>,
}

#[derive(Debug)]
struct Listing {
    entries: Vec<Entry>,
    /// The number of objects, and their digest.
    digest: (u64, String),
    /// The latest change of an object, in milliseconds since the epoch.
    changed_at: i64,
    /// The path of that object below the tree.
    changed_path: String,
}

impl MasterTree {
    /// The tree, with the policy in `inputs`.
    pub fn at(tree: &Path, inputs: &Path) -> MasterTree {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_path_buf());
        MasterTree {
            root: real(tree),
            inputs: real(inputs),
            tops: vec![tree.to_path_buf(), real(tree)],
            digests: RefCell::default(),
            listings: RefCell::default(),
            whole: OnceCell::new(),
        }
    }

    /// Adds another path by which clients know the tree.
    #[must_use]
    pub fn also_at(mut self, top: PathBuf) -> MasterTree {
        self.tops.push(top);
        self
    }

    /// A path whose present content the run of this report did not get. `started` is the start of the run, in milliseconds
    /// since the epoch by the master's clock.
    pub fn changed_since(&self, report: &RunReport, started: i64) -> Option<String> {
        if let Some(name) = stale_file(self, report) {
            return Some(name);
        }
        let Some(sources) = &report.sources else {
            // Without digests, any change since the start of the run may be missing.
            let whole = self.whole.get_or_init(|| self.golden_files());
            return (whole.changed_at >= started).then(|| whole.changed_path.clone());
        };
        sources
            .iter()
            .filter_map(|source| self.differs(source, report, started))
            .max()
            .map(|(_, path)| path)
    }

    /// If a source has other content than the client got: the time and the path of its latest change.
    fn differs(&self, source: &SourceDigest, report: &RunReport, started: i64) -> Option<(i64, String)> {
        let listing = self.listing(&source.selection)?;
        let (objects, digest) = if source.class_dirs {
            source::digest(&listing.entries, Some(&report.classes))
        } else {
            listing.digest.clone()
        };
        // `deny` hides objects from a client, whose digest then never equals the master's. So a client that saw fewer objects counts as
        // up to date if nothing has changed since its run started.
        let may_be_denied = source.objects < objects && listing.changed_at < started;
        (digest != source.digest && !may_be_denied).then(|| (listing.changed_at, listing.changed_path.clone()))
    }

    /// Lists a selection. Returns `None` for a root outside the tree, because a report must not make the master read other files.
    fn listing(&self, selection: &Selection) -> Option<Rc<Listing>> {
        let list = || {
            let root = Path::new(&selection.root);
            let real = root.ancestors().find_map(|above| above.canonicalize().ok())?;
            if !real.starts_with(&self.root) {
                return None;
            }
            let entries = Local::new(false)
                .manifest(root, &selection.select())
                .unwrap_or_default();
            Some(Rc::new(self.summarize(&real, entries)))
        };

        let mut listings = self.listings.borrow_mut();
        if let Some(known) = listings.get(selection) {
            return known.clone();
        }
        listings.entry(selection.clone()).or_insert(list()).clone()
    }

    fn summarize(&self, root: &Path, entries: Vec<Entry>) -> Listing {
        let root = root.trim_prefix(&self.root);
        let relevant = || source::relevant(&entries, None);
        let latest = relevant().map(|entry| entry.ctime).max().unwrap_or_default();
        // Saving a file changes its directory a moment later. So a file that changed within a second of the latest change is named in
        // preference to a directory. The times are in nanoseconds.
        let is_recent_file = |entry: &&Entry| entry.kind != Kind::Dir && latest - entry.ctime < 1_000_000_000;
        let below = relevant()
            .filter(is_recent_file)
            .max_by_key(|entry| entry.ctime)
            .or_else(|| relevant().max_by_key(|entry| entry.ctime))
            .map_or_default(|entry| entry.path.to_path_lossy());
        let path: PathBuf = root.join(below).components().collect();
        Listing {
            digest: source::digest(&entries, None),
            changed_at: i64::try_from(latest / 1_000_000).unwrap_or(i64::MAX),
            changed_path: path.to_string_lossy().into_owned(),
            entries,
        }
    }

    /// The files of the tree outside of the policy.
    fn golden_files(&self) -> Listing {
        let mut entries: Vec<Entry> = source::relevant(&all_below(&self.root), None).cloned().collect();
        entries.retain(|entry| {
            entry.kind != Kind::Dir && !self.root.join(entry.path.to_path_lossy()).starts_with(&self.inputs)
        });
        self.summarize(&self.root, entries)
    }
}

impl PolicyTree for MasterTree {
    fn tops(&self) -> &[PathBuf] {
        &self.tops
    }

    fn digest(&self, path: &Path) -> Option<String> {
        let read = || {
            let file = self.root.join(path).canonicalize().ok()?;
            // A report must not make the master read other files.
            let is_served = file.starts_with(&self.root) || file.starts_with(&self.inputs);
            let meta = file.metadata().ok()?;
            if !is_served || !meta.is_file() || meta.len() > MAX_POLICY {
                return None;
            }
            Some(file_digest(&std::fs::read(&file).ok()?))
        };
        let mut digests = self.digests.borrow_mut();
        digests.entry(path.to_path_buf()).or_insert_with(read).clone()
    }
}

fn all_below(root: &Path) -> Vec<Entry> {
    let select = Select {
        recurse: u32::MAX,
        ignore: vec![".git".into()],
        ..Select::default()
    };
    Local::new(false).manifest(root, &select).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn tree() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (path, content) in [
            ("inputs/cf.main", "new"),
            ("files/all/motd", "one"),
            ("files/db/x", "one"),
        ] {
            fs::create_dir_all(dir.path().join(path).parent().unwrap()).unwrap();
            fs::write(dir.path().join(path), content).unwrap();
        }
        dir
    }

    fn changed(dir: &Path, report: &RunReport, started: i64) -> Option<String> {
        MasterTree::at(dir, &dir.join("inputs")).changed_since(report, started)
    }

    fn listed(root: &Path, recurse: u32, classes: Option<&[String]>) -> SourceDigest {
        let select = Select {
            recurse,
            digest: true,
            ..Select::default()
        };
        SourceDigest::of(
            root,
            &select,
            &Local::new(false).manifest(root, &select).unwrap(),
            classes,
        )
    }

    #[test]
    fn only_content_that_the_host_copies_counts() {
        let dir = tree();
        let (dir, files, classes) = (dir.path(), dir.path().join("files"), vec!["web".to_string()]);
        let report = RunReport {
            sources: Some(vec![
                listed(&files, 1, Some(&classes)),
                listed(&files.join("all"), 9, None),
            ]),
            classes,
            ..RunReport::default()
        };

        fs::write(files.join("db/x"), "two").unwrap();
        fs::write(files.join("all/motd~"), "draft").unwrap();
        fs::create_dir(files.join("mail")).unwrap();
        assert_eq!(changed(dir, &report, 0), None);
        fs::write(files.join("all/motd"), "two").unwrap();
        assert_eq!(changed(dir, &report, i64::MAX).as_deref(), Some("files/all/motd"));
        fs::write(files.join("all/motd"), "one").unwrap();
        assert_eq!(changed(dir, &report, 0), None);
        fs::create_dir(files.join("web")).unwrap();
        assert!(changed(dir, &report, 0).is_some());
    }

    #[test]
    fn paths_outside_of_the_tree_are_not_read() {
        let dir = tree();
        let other = tree();
        let report = RunReport {
            sources: Some(vec![listed(other.path(), 9, None)]),
            ..RunReport::default()
        };
        fs::write(other.path().join("new"), "").unwrap();
        assert_eq!(changed(dir.path(), &report, 0), None);
    }

    #[test]
    fn report_without_sources_is_judged_by_policy_and_times() {
        let dir = tree();
        let with = |content: &str| RunReport {
            files: [("cf.main".to_string(), file_digest(content.as_bytes()))].into(),
            ..RunReport::default()
        };
        assert_eq!(changed(dir.path(), &with("new"), i64::MAX), None);
        assert_eq!(changed(dir.path(), &with("old"), i64::MAX).as_deref(), Some("cf.main"));
        assert!(changed(dir.path(), &with("new"), 0).is_some_and(|path| path.starts_with("files/")));
    }
}
