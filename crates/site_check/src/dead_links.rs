//! Whether a golden link leads anywhere on a host. The check does not know the files of the system, so a link is suspect only if the
//! site shows that it was meant to lead to a golden file.

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashSet};
use std::path::{Component, Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::host::{Host, Source};
use crate::output::Templates;
use crate::tree::{ENCRYPTED, Tree};
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::download::served_path;
use dsau_policy::footprint::path_in_site;
use dsau_policy::{GoldenFile, Section};
use dsau_rules::BytesPath;
use dsau_transfer::fsx::{Entry, Kind};

/// The directories at the top of every Linux system.
const SYSTEM_DIRECTORIES: [&str; 19] = [
    "bin", "boot", "dev", "etc", "home", "lib", "lib64", "media", "mnt", "opt", "proc", "root", "run", "sbin", "srv",
    "sys", "tmp", "usr", "var",
];

/// How sure the check is that a file has the flaw that it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    Firm,
    /// The file is a link to a path that the site has only for other hosts. The site may just replace a file of the system there.
    Weak,
}

pub(super) struct Links<'a> {
    tree: &'a Tree,
    /// See [`crate::Former::removed`].
    removed: &'a BTreeSet<BString>,
    /// The paths on the hosts of the files in class directories.
    golden: OnceCell<HashSet<BString>>,
}

/// The paths that the rules of a host create on that host.
pub(super) struct Provided {
    paths: BTreeSet<PathBuf>,
    /// Links, downloads, and the destinations of rules that the check cannot follow. Anything may be below them.
    opaque: HashSet<PathBuf>,
}

/// Resolves `.` and `..` without a disk. Also returns whether the path climbs above its start.
fn resolve(path: &Path) -> (PathBuf, bool) {
    let mut resolved = PathBuf::new();
    let mut climbs = false;
    for component in path.components() {
        match component {
            Component::ParentDir => climbs |= !resolved.pop(),
            Component::CurDir => {}
            name => resolved.push(name),
        }
    }
    (resolved, climbs)
}

/// As [`resolve`], for the target of a link.
fn follow(link: &Path, target: &BStr) -> (PathBuf, bool) {
    resolve(&link.with_file_name("").join(target.as_path()))
}

pub(super) fn target_on_host(link: &Path, target: &BStr) -> PathBuf {
    follow(link, target).0
}

impl<'a> Links<'a> {
    pub fn new(tree: &'a Tree, removed: &'a BTreeSet<BString>) -> Self {
        Links {
            tree,
            removed,
            golden: OnceCell::new(),
        }
    }

    /// Whether a link is suspect: it will be dead on the host, unless a rule provides its target. `name` is the path of the link below
    /// the source.
    pub fn suspicion(&self, source: &Source<'_>, name: &BStr, link: &Entry) -> Option<Suspicion> {
        // If the rule names the link itself (an empty `name`) or has `linktype=`, the agent copies the target or rewrites the link.
        if name.is_empty() || source.rule.attrs.get("linktype").is_some() {
            return None;
        }

        let target = link.target.as_bstr();
        let (on_host, passes_root) = follow(&source.destination.as_path().join(name.as_path()), target);

        // An absolute target is suspect if it names the master's copy of a file, or a file that some class gets.
        if target.starts_with(b"/") {
            return match path_in_site(target) {
                Some(_) => Some(Suspicion::Firm),
                None => self.suspicion_of_target(&on_host),
            };
        }

        // The relative link works in the site. It breaks on the host if its target loses a suffix there, or is not copied with it.
        let (in_tree, leaves_site) = follow(link.path.as_path(), target);
        let in_tree = in_tree.as_os_str().as_encoded_bytes().as_bstr();
        if !leaves_site && self.tree.entries.contains_key(in_tree) {
            let is_renamed = in_tree.ends_with(TEMPLATE_SUFFIX) || in_tree.ends_with(ENCRYPTED);
            let (_, leaves_source) = follow(name.as_path(), target);
            return (is_renamed || leaves_source).then_some(Suspicion::Firm);
        }

        // The link leads nowhere in the site, so it may mean a file of the system. It is suspect if it climbs above `/` and ends outside
        // the usual directories, or if it names a file that some class gets.
        let is_of_system = |top: &&str| on_host.starts_with(Path::new("/").join(top));
        if passes_root && !SYSTEM_DIRECTORIES.iter().any(is_of_system) {
            return Some(Suspicion::Firm);
        }
        self.suspicion_of_target(&on_host)
    }

    /// A path of a host is suspect if this push removes a golden file there, or if some class has one.
    fn suspicion_of_target(&self, path: &Path) -> Option<Suspicion> {
        let path_on_host = |(path, _)| {
            let file = GoldenFile {
                path,
                ..GoldenFile::default()
            };
            let (_class, on_host) = file.parts();
            on_host
        };
        let files = self.tree.golden_files().filter(|(.., entry)| entry.kind != Kind::Dir);
        let path = path.as_os_str().as_encoded_bytes().as_bstr();
        if self.removed.contains(path) {
            return Some(Suspicion::Firm);
        }
        let golden = self.golden.get_or_init(|| files.map(path_on_host).collect());
        (path != "/" && golden.contains(path)).then_some(Suspicion::Weak)
    }
}

impl Host<'_> {
    pub(super) fn provided_paths(&self) -> Provided {
        self.provided_by(&[Section::Directories, Section::Files, Section::EditFiles])
    }

    /// The golden files, copies and links, and the objects of the rules of these sections.
    pub(super) fn provided_by(&self, sections: &[Section]) -> Provided {
        let installed = self.installed(&|_| true, Templates::Named);
        let links = installed.iter().filter(|(_, file)| file.entry.kind == Kind::Link);
        let downloads = installed
            .iter()
            .filter(|(_, file)| served_path(&file.path).is_some())
            .map(|(path, _)| path.with_extension(""));
        let mut provided = Provided {
            opaque: links.map(|(path, _)| path.clone()).chain(downloads).collect(),
            paths: installed.into_iter().map(|(path, _)| path).collect(),
        };
        let Ok(prepared) = self.prepare() else { return provided };

        for rule in &prepared.rules {
            let paths = |text: &BStr| {
                let paths = prepared.context.iterate(text);
                Vec::from_iter(paths.iter().map(|path| resolve(path.as_path()).0))
            };
            let is_from_site = || path_in_site(&prepared.context.expand(rule.promiser.as_bstr())).is_some();
            match (rule.section, rule.destination()) {
                (Section::Copy, Some(destination)) if !is_from_site() => provided.opaque.extend(paths(destination)),
                (Section::Links, _) => provided.opaque.extend(paths(rule.promiser.as_bstr())),
                (section, _) if sections.contains(&section) => {
                    provided.paths.extend(paths(rule.promiser.as_bstr()));
                }
                _ => {}
            }
        }
        provided
    }
}

impl Provided {
    /// Whether the path is provided itself, is a directory above a provided path, or lies below an opaque one.
    pub fn has(&self, path: &Path) -> bool {
        // In sorted order, the paths below a directory follow it directly, so only the first one needs a look.
        let next = self.paths.range(path.to_path_buf()..).next();
        next.is_some_and(|next| next.starts_with(path)) || path.ancestors().any(|above| self.opaque.contains(above))
    }
}
