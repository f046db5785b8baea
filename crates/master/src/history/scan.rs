//! Reads a tree from a directory. Each file costs one stat(2), and only those that have changed are read, on several threads.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use super::content::{Contents, Retention};
use super::tree::{MEMBERS, ObjectKind, TreeObject, TreeState, path_of};
use dsau_base::sys::at::file_meta;
use dsau_base::sys::clock;
use dsau_base::sys::threads::{FILES_PER_PART, both, map_parts};
use dsau_transfer::fsx::{self, Dir, Entry, Kind, Manifest, Select, Stamp, WORK_FILES, split_name};
use dsau_transfer::state::key_of;

/// The listing of a directory tree, and the time at which the listing began.
struct Scan {
    entries: Manifest,
    began: i128,
}

impl Scan {
    fn of(tree: &Path) -> io::Result<Scan> {
        let select = Select {
            recurse: u32::MAX,
            ignore: WORK_FILES.map(BString::from).to_vec(),
            ..Select::default()
        };
        let began = clock::now();
        let mut trouble = None;
        // With the dot, a tree that is a link is followed.
        let entries = fsx::scan_encoded(&tree.join("."), &select, &mut |path, error| {
            trouble.get_or_insert_with(|| in_path(path, &error));
        })?;
        if let Some(error) = trouble {
            return Err(error);
        }
        Ok(Scan { entries, began })
    }
}

impl TreeState {
    /// Looks at the tree. Files that have not changed since `before` are not read again.
    pub fn read(tree: &Path, before: &TreeState) -> io::Result<TreeState> {
        let (mut state, unknown) = TreeState::list(Scan::of(tree)?, before, |_| true);
        let strict = false;
        state.fill(tree, unknown, strict, &|_, file| hash(file))?;
        Ok(state)
    }

    /// As [`TreeState::read`], and stores the contents durably.
    pub(super) fn freeze(
        tree: &Path,
        before: impl FnOnce() -> io::Result<TreeState>,
        contents: &Contents,
        retention: Retention,
    ) -> io::Result<Self> {
        // While the directory is scanned, load the earlier tree and find which of its contents the store lacks. Those are read again.
        let load = || {
            let before = before()?;
            let files = before
                .objects
                .values()
                .filter(|object| object.kind == ObjectKind::File && retention.keeps(object.size));
            let missing = contents.missing(files.map(|object| (object.digest.as_str(), object.size)));
            io::Result::Ok((before, missing))
        };
        let (loaded, scan) = both(load, || Scan::of(tree));
        let (before, missing) = loaded?;
        let (mut state, unknown) = TreeState::list(scan?, &before, |object| !missing.contains(&object.digest));
        let sizes = unknown.iter().map(|entry| entry.size);
        let batch = contents.batch(sizes.filter(|size| retention.keeps(*size)).sum())?;
        let strict = retention == Retention::Revision;
        state.fill(tree, unknown, strict, &|entry, mut file| {
            if retention.keeps(entry.size) {
                contents.harmless.inspect(&mut file, |content| batch.add(content))
            } else {
                hash(file)
            }
        })?;
        batch.commit()?;
        Ok(state)
    }

    /// Stores the content of a single file, which may be a link to one.
    pub(crate) fn freeze_file(path: &Path, contents: &Contents) -> io::Result<TreeObject> {
        let mut file = File::open(path)?;
        let object = TreeObject::of(&Entry::of("".into(), &file_meta(&file)?), ObjectKind::File, 0);
        let batch = contents.batch(object.size)?;
        let content = batch.add(&mut file)?;
        batch.commit()?;
        Ok(object.with_content(content))
    }

    /// Reads all files of the tree, except for what is at or below the paths `left_out`.
    pub(crate) fn read_except(tree: &Path, left_out: &BTreeSet<BString>) -> io::Result<TreeState> {
        TreeState::read_with(tree, left_out, &|_, file| hash(file))
    }

    /// Looks at the tree, except for what is at or below the paths `left_out`. Each file is passed to `read`. A file that is being written
    /// is an error.
    pub(super) fn read_with(tree: &Path, left_out: &BTreeSet<BString>, read: &ReadFile<'_>) -> io::Result<TreeState> {
        let (mut state, mut files) = TreeState::list(Scan::of(tree)?, &TreeState::default(), |_| false);
        let is_wanted = |path: &[u8]| {
            path.find_iter("/")
                .chain([path.len()])
                .all(|end| !left_out.contains(path[..end].as_bstr()))
        };
        state.objects.retain(|key, _| is_wanted(&path_of(key)));
        files.retain(|file| is_wanted(&file.path));
        let strict = true;
        state.fill(tree, files, strict, read)?;
        Ok(state)
    }

    /// Returns the objects that are known without reading a file, and the files that must be read. An unchanged file keeps its object
    /// from `before`, if `reuse` accepts that.
    fn list(
        Scan { entries, began }: Scan,
        before: &TreeState,
        reuse: impl Fn(&TreeObject) -> bool,
    ) -> (Self, Vec<Entry>) {
        let mut objects = Vec::with_capacity(entries.len());
        let mut unknown = Vec::new();
        // The members of groups are in no directory, so they are carried over.
        if let Some(members) = before.objects.get(MEMBERS)
            && reuse(members)
        {
            objects.push((MEMBERS.into(), members.clone()));
        }

        for entry in entries.iter().filter(|entry| !entry.path.is_empty()) {
            let key = key_of(entry.path);
            let object = match entry.kind {
                Kind::Dir => TreeObject::of(&entry, ObjectKind::Dir, began),
                Kind::Link => TreeObject::of(&entry, ObjectKind::Link, began),
                Kind::File => match before
                    .objects
                    .get(&key)
                    .filter(|known| known.same_file(&entry) && reuse(known))
                {
                    Some(known) => known.clone(),
                    None => {
                        unknown.push(entry.to_entry());
                        continue;
                    }
                },
                _ => continue,
            };
            objects.push((key, object));
        }
        drop(entries);
        let objects = objects.into_iter().collect();
        let tree = TreeState {
            objects,
            ..TreeState::default()
        };
        (tree, unknown)
    }

    /// Adds files, with the digest and size that `read` returns. With `strict`, a file that is being written is an error.
    fn fill(&mut self, tree: &Path, files: Vec<Entry>, strict: bool, read: &ReadFile<'_>) -> io::Result<()> {
        let top = Dir::open(tree)?;
        // `dir` keeps the parent directory open from one file to the next.
        let read_file = |entry: &Entry, dir: &mut Option<Dir>| {
            let began = clock::now();
            let path = entry.path.as_bstr();
            let (parent, name) = split_name(path);
            let file = match dir {
                Some(dir) => dir.read(name)?,
                None => dir.insert(top.dir_beneath(parent)?).read(name)?,
            };
            let before = file_meta(&file)?;
            let mut object = TreeObject::of(&Entry::of(path, &before), ObjectKind::File, began);
            (object.digest, object.size) = read(entry, &file)?;
            if strict && (Stamp::of(&file_meta(&file)?) != Stamp::of(&before) || object.size != before.size()) {
                return Err(io::Error::other("file changed while being read"));
            }
            Ok(object)
        };
        let parts = map_parts(files.chunks(FILES_PER_PART), |files| {
            let mut objects = Vec::new();
            let mut dir = None;
            let mut parent = BStr::new("");
            for entry in *files {
                let (entry_parent, _) = split_name(&entry.path);
                if entry_parent != parent {
                    dir = None;
                    parent = entry_parent;
                }
                match read_file(entry, &mut dir) {
                    Ok(object) => objects.push((key_of(&entry.path), object)),
                    // The file has been removed since it was listed.
                    Err(error) if error.kind() == io::ErrorKind::NotFound && !strict => {}
                    Err(error) => return Err(in_path(entry.path.as_bstr(), &error)),
                }
            }
            Ok(objects)
        })?;
        self.objects.extend(parts.into_iter().flatten());
        Ok(())
    }
}

/// Reads a listed file; returns its digest and size.
pub(super) type ReadFile<'a> = dyn Fn(&Entry, &File) -> io::Result<(String, u64)> + Sync + 'a;

fn hash(file: &File) -> io::Result<(String, u64)> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(file)?;
    Ok((hasher.finalize().to_hex().to_string(), hasher.count()))
}

fn in_path(path: &BStr, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{path}: {error}"))
}
