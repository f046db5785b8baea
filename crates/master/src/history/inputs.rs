//! The policy files of a recorded tree or of a directory, with links followed as a host follows them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::content::Contents;
use super::tree::{MAX_POLICY, ObjectKind, TreeState, path_of};
use dsau_base::text::read_file;
use dsau_policy::role_paths::{ROLE_RULES, ROLES};
use dsau_policy::{Outline, PolicyFiles};
use dsau_transfer::fsx::is_work_file;
use dsau_transfer::state::key_of;

/// Links that are followed for one path, as in Linux.
const MAX_LINKS: usize = 40;
/// Limits of a listing, which links to directories can make endless.
const MAX_DEPTH: usize = 8;
const MAX_DIRECTORIES: usize = 10_000;

enum Place<'a> {
    Frozen(&'a TreeState, &'a Contents),
    /// A tree whose contents are still in the directory that it was read from.
    Unfrozen(&'a TreeState, &'a Path),
    Directory(&'a Path),
}

/// The directory `inputs`.
pub(crate) struct Inputs<'a> {
    place: Place<'a>,
    /// The files that were read, by the names that were asked for.
    pub texts: BTreeMap<BString, Vec<u8>>,
}

impl<'a> Inputs<'a> {
    pub fn frozen(tree: &'a TreeState, contents: &'a Contents) -> Self {
        Inputs {
            place: Place::Frozen(tree, contents),
            texts: BTreeMap::new(),
        }
    }

    pub fn unfrozen(tree: &'a TreeState, top: &'a Path) -> Self {
        Inputs {
            place: Place::Unfrozen(tree, top),
            texts: BTreeMap::new(),
        }
    }

    pub fn directory(inputs: &'a Path) -> Self {
        Inputs {
            place: Place::Directory(inputs),
            texts: BTreeMap::new(),
        }
    }

    /// The groups and constants of the policy that begins with the file `entry`.
    pub fn outline(&mut self, entry: &str) -> Arc<Outline> {
        super::outline_cache::read(entry, self)
    }

    /// The names in a directory; `None` if it is not one.
    fn children(&self, name: &[u8]) -> Option<Vec<BString>> {
        match self.place {
            Place::Frozen(tree, _) | Place::Unfrozen(tree, _) => {
                let path = resolve(tree, name)?;
                if tree.get(&path)?.kind != ObjectKind::Dir {
                    return None;
                }
                let prefix = key_of(&path) + "/";
                Some(
                    tree.objects
                        .range(prefix.clone()..)
                        .map_while(|(key, _)| key.strip_prefix(&prefix))
                        .filter(|key| !key.contains('/'))
                        .map(path_of)
                        .collect(),
                )
            }
            Place::Directory(inputs) => Some(
                fs::read_dir(inputs.join(name.to_path().ok()?))
                    .ok()?
                    .flatten()
                    .map(|entry| BString::from(entry.file_name().as_bytes()))
                    .filter(|name| !is_work_file(name))
                    .collect(),
            ),
        }
    }
}

impl PolicyFiles for Inputs<'_> {
    fn read(&mut self, name: &BStr) -> Option<Vec<u8>> {
        let text = match self.place {
            Place::Frozen(tree, contents) => {
                let object = tree
                    .get(&resolve(tree, name)?)
                    .filter(|object| object.kind == ObjectKind::File)?;
                contents.text(&object.digest, MAX_POLICY)?
            }
            Place::Unfrozen(tree, top) => read_file(&top.join(resolve(tree, name)?.to_path().ok()?)).ok()?,
            Place::Directory(inputs) => read_file(&inputs.join(name.to_path().ok()?)).ok()?,
        };
        self.texts.insert(name.into(), text.clone());
        Some(text)
    }

    fn roles(&mut self) -> BTreeSet<String> {
        match self.place {
            Place::Frozen(tree, _) | Place::Unfrozen(tree, _) => tree.roles(),
            Place::Directory(inputs) => fs::read_dir(inputs.with_file_name(ROLES))
                .into_iter()
                .flatten()
                .flatten()
                .filter(|entry| entry.path().join(ROLE_RULES).exists())
                .filter_map(|entry| entry.file_name().into_string().ok())
                .collect(),
        }
    }

    fn may_have_ranges(&mut self) -> bool {
        match self.place {
            Place::Frozen(tree, _) => tree.expands_ranges,
            Place::Unfrozen(..) | Place::Directory(_) => true,
        }
    }

    fn names(&mut self) -> Vec<BString> {
        let mut files = Vec::new();
        let mut directories = 0;
        let mut queue = VecDeque::from([(BString::default(), 0)]);
        while let Some((name, depth)) = queue.pop_front() {
            match self.children(&name) {
                None => files.push(name),
                Some(children) if depth < MAX_DEPTH && directories < MAX_DIRECTORIES => {
                    directories += 1;
                    let separator: &[u8] = if name.is_empty() { b"" } else { b"/" };
                    let path = |child: BString| BString::from([name.as_slice(), separator, &child].concat());
                    queue.extend(children.into_iter().map(|child| (path(child), depth + 1)));
                }
                Some(_) => {}
            }
        }
        files.sort();
        files
    }
}

/// The path in the tree of a name in `inputs`, without links. `None` if it leads out of the tree.
fn resolve(tree: &TreeState, name: &[u8]) -> Option<BString> {
    if name.starts_with(b"/") {
        return None;
    }

    // `here` has the components that are resolved, and `rest` those that remain, the next one last.
    let reversed = |path: &[u8]| path.rsplit_str("/").map(BString::from).collect::<Vec<_>>();
    let mut here = vec![BString::from("inputs")];
    let mut rest = reversed(name);
    let mut links = 0;
    while let Some(part) = rest.pop() {
        match part.as_slice() {
            b"" | b"." => continue,
            b".." => {
                here.pop()?;
                continue;
            }
            _ => here.push(part),
        }

        let object = tree.get(&bstr::join("/", &here))?;
        if object.kind != ObjectKind::Link {
            continue;
        }
        links += 1;
        if links > MAX_LINKS {
            return None;
        }

        let target = path_of(&object.target);
        // A relative link goes on from its directory. An absolute link into the master's tree starts again at the top of the tree.
        if !target.starts_with(b"/") {
            here.pop();
            rest.extend(reversed(&target));
        } else if let Some((_, inside)) = target.split_once_str("/cfengine_master/") {
            here.clear();
            rest.extend(reversed(inside));
        } else {
            // An absolute link may also lead into the copy of `inputs` that each host has.
            let (_, inside) = target.split_once_str("/cfengine/inputs/")?;
            rest.extend(reversed(inside));
            here = vec!["inputs".into()];
        }
    }
    Some(bstr::join("/", &here).into())
}

impl TreeState {
    /// The groups and constants of a policy file in `inputs`.
    pub(crate) fn outline(&self, entry: &str, contents: &Contents) -> Arc<Outline> {
        Inputs::frozen(self, contents).outline(entry)
    }
}

pub(crate) fn outline_in(inputs: &Path, entry: &str) -> Arc<Outline> {
    Inputs::directory(inputs).outline(entry)
}
