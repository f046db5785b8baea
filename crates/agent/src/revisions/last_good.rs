//! The last policy that parsed, in one file of the state directory. When a new policy is broken, the machine runs this one,
//! and the next update can repair it.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteVec};
use serde::{Deserialize, Serialize};

use crate::changes::planned::Planned;
use crate::reporting::redaction;
use crate::reporting::report::PolicyFile;
use crate::rules::path_text::absolute_paths;
use crate::rules::promise::BytesPath;
use dsau_policy::facts::{HostFacts, Machine};
use dsau_policy::role_paths::ROLES;
use dsau_policy::{CommandOutput, FileFacts, Program, World, data};
use dsau_transfer::state::{CurrentPolicy, Store, files, key_of};

/// The snapshot of `cfagent.conf` with its imports.
pub const MAIN: &str = files::LAST_GOOD_MAIN;
/// The snapshot of `update.conf`.
pub const UPDATE: &str = files::LAST_GOOD_UPDATE;

/// All files of a policy. Bytes are escaped by [`key_of`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicySnapshot {
    /// Seconds since the epoch when it was first read.
    pub since: i64,
    files: Vec<SnapshotFile>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SnapshotFile {
    /// As the import names it.
    name: String,
    /// Where it was found.
    path: String,
    content: String,
}

impl PolicySnapshot {
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub fn load(store: &Store, name: &str) -> io::Result<PolicySnapshot> {
        store.read(name).map(|(snapshot, _)| snapshot)
    }

    /// Stores this snapshot if it differs from the stored one, and returns what is stored then. Files that only the stored snapshot has
    /// are kept while they exist, because the policy may import them at other times.
    pub fn keep(&self, store: &Store, name: &str) -> io::Result<PolicySnapshot> {
        let kept = PolicySnapshot::load(store, name)?;
        let mut whole = self.clone();
        for file in &kept.files {
            if self.file(&file.name).is_none() && file.path().exists() {
                whole.files.push(file.clone());
            }
        }
        if whole.files.len() == kept.files.len() && whole.files.iter().all(|file| kept.files.contains(file)) {
            return Ok(kept);
        }
        store.update(name, |snapshot: &mut PolicySnapshot| snapshot.clone_from(&whole))?;
        Ok(whole)
    }

    /// A digest of the files, the same on all machines with this policy.
    pub fn id(&self) -> String {
        let mut files: Vec<(&str, &str)> = self.files.iter().map(|file| (&*file.name, &*file.content)).collect();
        files.sort_unstable();
        let mut hasher = blake3::Hasher::new();
        for (name, content) in files {
            for part in [name, content] {
                hasher.update(&(part.len() as u64).to_le_bytes());
                hasher.update(part.as_bytes());
            }
        }
        hasher.finalize().to_hex()[..CurrentPolicy::ID].to_string()
    }

    /// Records in the store that this is the policy that the machine runs, and returns that record.
    pub fn stand(&self, store: &Store, program: &Program) -> io::Result<CurrentPolicy> {
        let version = program.context.get("cfinputs_version").unwrap_or_default();
        let standing = CurrentPolicy {
            id: self.id(),
            since: self.since,
            version: key_of(&version[..version.len().min(CurrentPolicy::VERSION)]),
        };
        if store.read::<CurrentPolicy>(CurrentPolicy::FILE)?.0 != standing {
            store.update(CurrentPolicy::FILE, |old: &mut CurrentPolicy| old.clone_from(&standing))?;
        }
        Ok(standing)
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        self.files.iter().map(SnapshotFile::path).collect()
    }

    /// Files whose content differs now.
    pub fn changed(&self) -> Vec<PathBuf> {
        let is_unchanged =
            |file: &&SnapshotFile| std::fs::read(file.path()).is_ok_and(|content| key_of(&content) == file.content);
        self.files
            .iter()
            .filter(|file| !is_unchanged(file))
            .map(SnapshotFile::path)
            .collect()
    }

    /// Whether all files are unchanged.
    pub fn is_current(&self, world: &mut dyn World) -> bool {
        self.files.iter().all(|file| {
            let name = BString::from(Vec::unescape_bytes(&file.name));
            let now = world.read_policy(name.as_ref());
            now.is_ok_and(|(path, content)| path == file.path() && key_of(&content) == file.content)
        })
    }

    fn file(&self, name: &str) -> Option<&SnapshotFile> {
        self.files.iter().find(|file| file.name == name)
    }
}

impl SnapshotFile {
    fn path(&self) -> PathBuf {
        let path = BString::from(Vec::unescape_bytes(&self.path));
        path.as_path().to_path_buf()
    }
}

/// The files that the evaluation of a policy asked for.
#[derive(Debug, Default)]
pub struct UsedFiles {
    pub policy: Vec<PolicyFile>,
    /// Files that functions such as `ReadFile` opened.
    pub data: RefCell<BTreeSet<PathBuf>>,
}

/// A [`World`] that records the policy files it reads, or takes them from a snapshot.
pub struct Reader<'w> {
    world: &'w mut dyn World,
    replay: Option<PolicySnapshot>,
    secure: bool,
    /// The files that were read.
    pub read: PolicySnapshot,
    /// All files that were asked for, including those that came from the snapshot.
    pub used: UsedFiles,
    inputs: PathBuf,
    planned: Planned,
}

impl<'w> Reader<'w> {
    /// Reads current files; with `secure` only those that nobody else can write.
    pub fn recording(world: &'w mut dyn World, now: i64, secure: bool) -> Self {
        let read = PolicySnapshot {
            since: now,
            files: Vec::new(),
        };
        Reader {
            world,
            replay: None,
            secure,
            read,
            used: UsedFiles::default(),
            inputs: PathBuf::new(),
            planned: Planned::default(),
        }
    }

    /// Reads from a snapshot. A file that it lacks is read as it is now, if nobody else can write it.
    pub fn replaying(world: &'w mut dyn World, snapshot: PolicySnapshot) -> Self {
        Reader {
            replay: Some(snapshot),
            ..Reader::recording(world, 0, true)
        }
    }

    /// For a run with this inputs directory. A dry run reads what its earlier phases would have installed.
    #[must_use]
    pub fn in_run(self, inputs: PathBuf, planned: Planned) -> Self {
        Reader {
            inputs,
            planned,
            ..self
        }
    }

    fn policy_file(&mut self, name: &BStr, path: &Path) -> io::Result<(PathBuf, Vec<u8>)> {
        if let Some(file) = self.replay.as_ref().and_then(|kept| kept.file(&key_of(name))) {
            return Ok((file.path(), Vec::unescape_bytes(&file.content)));
        }

        let (path, content) = match self.planned.content(path, usize::MAX) {
            Some(content) => (path.to_path_buf(), content?),
            None => self.world.read_policy(name)?,
        };
        if self.secure {
            check_private(&path)?;
        }
        self.read.files.push(SnapshotFile {
            name: key_of(name),
            path: key_of(path.as_os_str().as_encoded_bytes()),
            content: key_of(&content),
        });
        Ok((path, content))
    }
}

/// `-Y`, `SecureInput`: refuses a policy file that somebody else owns or can write.
pub fn check_private(path: &Path) -> io::Result<()> {
    let meta = path.metadata()?;
    let ours = meta.uid() == 0 || meta.uid() == nix::unistd::geteuid().as_raw();
    if ours && meta.mode() & 0o022 == 0 {
        return Ok(());
    }
    let why = format!("{} is owned by another user or writable by others", path.display());
    Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
}

impl World for Reader<'_> {
    fn read_policy(&mut self, name: &BStr) -> io::Result<(PathBuf, Vec<u8>)> {
        let path = Machine::policy_path(&self.inputs, name.as_path());
        let result = self.policy_file(name, &path);
        match &result {
            Ok((path, content)) => self.used.policy.push((path.clone(), Some(content.clone()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.used.policy.push((path, None)),
            Err(_) => {}
        }
        result
    }

    fn files_below(&self, dir: &Path) -> io::Result<Vec<BString>> {
        let files = &self.planned;
        let mut names = data::files_below(dir, &|dir| {
            let names = files.names(&files.open(dir)?, dir)?.into_iter();
            let is_dir =
                |name: &BString| matches!(files.node(&dir.join(name.as_path())), Ok(Some(node)) if node.meta.is_dir());
            Ok(names.map(|name| (name.clone(), is_dir(&name))).collect())
        })?;
        if let Some(kept) = &self.replay {
            // A snapshot has the values and roles that belong to its policy, so its names replace those on the disk. The exception is the
            // secrets, which no snapshot has. They lie in subdirectories of the values, so a name from the disk is kept if it has a slash
            // and `dir` is not the directory of the roles.
            names.retain(|name| name.contains(&b'/') && !dir.ends_with(ROLES));
            let paths = kept.paths();
            names.extend(
                paths
                    .iter()
                    .filter_map(|path| path.strip_prefix(dir).ok())
                    .map(|name| BString::from(name.as_os_str().as_encoded_bytes())),
            );
        }
        Ok(names)
    }
    fn host_facts(&self) -> Cow<'_, HostFacts> {
        self.world.host_facts()
    }
    fn env(&self, name: &BStr) -> Option<BString> {
        self.world.env(name)
    }
    fn run(&mut self, command: &BStr, shell: bool) -> io::Result<CommandOutput> {
        let output = self.world.run(command, shell)?;
        redaction::note_input(absolute_paths(command), &output.text);
        Ok(output)
    }
    fn lstat(&self, path: &BStr) -> Option<FileFacts> {
        let planned = self.planned.facts(path.as_path());
        planned.unwrap_or_else(|| self.world.lstat(path))
    }
    fn read_file(&self, path: &BStr, limit: usize) -> io::Result<Vec<u8>> {
        self.used.data.borrow_mut().insert(path.as_path().to_path_buf());
        let planned = self.planned.content(path.as_path(), limit);
        let content = planned.unwrap_or_else(|| self.world.read_file(path, limit))?;
        redaction::note_input(std::iter::once(path.as_path()), &content);
        Ok(content)
    }
    fn user_exists(&self, user: &BStr) -> bool {
        self.world.user_exists(user)
    }
    fn group_exists(&self, group: &BStr) -> bool {
        self.world.group_exists(group)
    }
    fn in_netgroup(&self, group: &BStr) -> bool {
        self.world.in_netgroup(group)
    }
    fn addresses(&self) -> Vec<IpAddr> {
        self.world.addresses()
    }
    fn use_modules_in(&mut self, dir: &BStr) {
        self.world.use_modules_in(dir);
    }
    fn run_module(&mut self, name: &BStr, args: &BStr, classes: &BStr) -> Option<io::Result<CommandOutput>> {
        self.world.run_module(name, args, classes)
    }
    fn read_tcp(&mut self, host: &BStr, port: u16, send: &BStr, limit: usize) -> io::Result<Vec<u8>> {
        self.world.read_tcp(host, port, send, limit)
    }
    fn random(&mut self, low: u64, high: u64) -> u64 {
        self.world.random(low, high)
    }
    fn verbose(&mut self, text: &str) {
        self.world.verbose(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_depends_on_content_only() {
        let snapshot = |files: &[(&str, &str)]| PolicySnapshot {
            since: files.len() as i64,
            files: files
                .iter()
                .map(|(name, content)| SnapshotFile {
                    name: name.to_string(),
                    path: format!("/{}/{name}", files.len()),
                    content: content.to_string(),
                })
                .collect(),
        };
        let one = snapshot(&[("a", "x"), ("b", "y")]).id();
        assert_eq!(one.len(), CurrentPolicy::ID);
        assert_eq!(snapshot(&[("b", "y"), ("a", "x")]).id(), one);
        for other in [&[("a", "x"), ("b", "z")][..], &[("a", "x")], &[("a", "xb"), ("", "y")]] {
            assert_ne!(snapshot(other).id(), one);
        }
    }

    #[test]
    fn any_bytes_can_be_stored() {
        let all: Vec<u8> = (0..=255).collect();
        for text in [&all[..], b"\\x41 \\n", b""] {
            assert_eq!(Vec::unescape_bytes(key_of(text)), text);
        }
    }
}
