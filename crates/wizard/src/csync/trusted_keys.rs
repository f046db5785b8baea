//! A copy of the trusted keys on the package's file system, so that a member that was down while clients came or went knows
//! them when it becomes the master.
//!
//! The node that runs the package writes the copy. When another node takes over, each key in the copy replaces its local one. A key that
//! was removed leaves a `.removed` file in the copy, because a missing file alone must not lock a client out.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use dsau_base::sys;
use dsau_setup::backup::private_dir;
use dsau_transfer::route::RECORD_PREFIX;

/// The end of the name of a key that was removed.
const REMOVED: &str = ".removed";
/// A file in the copy with a unique ID, which is written when a single master becomes the package. A member that takes over and has not
/// seen that ID yet may still have keys from an earlier package. So that member removes all its keys that the copy lacks.
const ORIGIN: &str = ".origin";
/// Larger files are no keys.
const MAX_KEY_FILE: u64 = 64 * 1024;

/// For each file: its size, and the seconds and nanoseconds of its last change.
type Stamps = BTreeMap<OsString, (u64, i64, i64)>;

/// The copy, and the directory that it is a copy of.
pub(crate) struct TrustedKeys {
    local: PathBuf,
    shared: PathBuf,
    /// A local file with the content of [`ORIGIN`] as this member has last seen it.
    seen_origin: PathBuf,
    /// The stamps that the local files had at the last [`TrustedKeys::publish`], so that unchanged keys are not copied again.
    published: Option<Stamps>,
}

impl TrustedKeys {
    /// `mount`: where the package's file system is mounted.
    pub fn on_package(paths: &sys::Paths, mount: &Path) -> Self {
        TrustedKeys::new(paths.ppkeys(), mount.join("dsau/ppkeys"))
    }

    fn new(local: PathBuf, shared: PathBuf) -> Self {
        TrustedKeys {
            seen_origin: local.with_extension("origin"),
            local,
            shared,
            published: None,
        }
    }

    /// The key that the last master had under this name.
    pub fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        read(&self.shared.join(name))
    }

    /// Brings the local keys up to date with the copy.
    pub fn take_over(&self) -> io::Result<()> {
        private_dir(&self.shared)?;
        let local = keys(&self.local)?;
        let shared = keys(&self.shared)?;
        for (name, key) in shared.iter().filter(|(name, key)| local.get(*name) != Some(key)) {
            sys::replace(&self.local.join(name), key, 0o600)?;
        }

        let origin = self.get(ORIGIN)?;
        let is_new_origin = origin.is_some() && origin != read(&self.seen_origin)?;
        // A local key that the copy lacks is kept, unless it is from an earlier package or was removed on purpose.
        for name in local.keys().filter(|name| !shared.contains_key(*name)) {
            if is_new_origin || self.shared.join(format!("{name}{REMOVED}")).exists() {
                ::log::info!("removing the key {name}, which the last master did not trust");
                fs::remove_file(self.local.join(name))?;
            }
        }

        if is_new_origin && let Some(origin) = origin {
            sys::replace(&self.seen_origin, &origin, 0o600)?;
        }
        Ok(())
    }

    /// Makes the local keys the only ones that any member will trust as the master: copies them, and writes a new [`ORIGIN`].
    pub fn originate(&mut self) -> io::Result<()> {
        self.publish()?;
        let name = format!("{} {}\n", sys::clock::now(), std::process::id());
        sys::replace(&self.shared.join(ORIGIN), name.as_bytes(), 0o600)?;
        sys::replace(&self.seen_origin, name.as_bytes(), 0o600)
    }

    /// Makes the copy equal to the local keys, if they have changed.
    pub fn publish(&mut self) -> io::Result<()> {
        let current_stamps = stamps(&self.local)?;
        if current_stamps == self.published {
            return Ok(());
        }

        private_dir(&self.shared)?;
        let local = keys(&self.local)?;
        let shared = keys(&self.shared)?;
        for (name, own) in &local {
            if shared.get(name) != Some(own) {
                sys::replace(&self.shared.join(name), own, 0o600)?;
            }
            remove(&self.shared.join(format!("{name}{REMOVED}")))?;
        }

        for (name, copy) in shared.iter().filter(|(name, _)| !local.contains_key(*name)) {
            // The record of a link has private keys, which must go with it.
            let copy = if name.starts_with(RECORD_PREFIX) { &[][..] } else { copy };
            sys::replace(&self.shared.join(format!("{name}{REMOVED}")), copy, 0o600)?;
            remove(&self.shared.join(name))?;
        }
        self.published = current_stamps;
        Ok(())
    }
}

/// The key files of other hosts, such as `USER-ADDRESS.pub`, and the records of their links.
fn keys(dir: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let Ok(name) = entry?.file_name().into_string() else {
            continue;
        };
        let is_key = name.ends_with(".pub") && name.contains('-');
        let is_link = name.starts_with(RECORD_PREFIX) && !name.ends_with(REMOVED);
        if (is_key || is_link)
            && !name.starts_with('.')
            && let Some(file) = read(&dir.join(&name))?
        {
            found.insert(name, file);
        }
    }
    Ok(found)
}

/// Reads a key file; `None` if it does not exist.
fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match fs::File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let mut bytes = Vec::new();
    file.take(MAX_KEY_FILE).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

/// Stamps each file in `dir`. The time of the directory would not show all changes, because cp(1) and scp(1) write in place.
fn stamps(dir: &Path) -> io::Result<Option<Stamps>> {
    let stamp = |entry: fs::DirEntry| {
        let meta = entry.metadata().ok()?;
        Some((entry.file_name(), (meta.len(), meta.ctime(), meta.ctime_nsec())))
    };
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        entries => Ok(Some(entries?.flatten().filter_map(stamp).collect())),
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        keys(dir).unwrap().into_keys().collect()
    }

    #[test]
    fn next_master_learns_of_added_and_removed_clients() {
        let top = tempfile::tempdir().unwrap();
        let first = top.path().join("a");
        let next = top.path().join("b");
        let shared = top.path().join("s");
        for dir in [&first, &next] {
            fs::create_dir(dir).unwrap();
            fs::write(dir.join("root-10.0.0.1.pub"), "one").unwrap();
            fs::write(dir.join("localhost.pub"), "own").unwrap();
        }

        let mut keys = TrustedKeys::new(first.clone(), shared.clone());
        keys.take_over().unwrap();
        keys.publish().unwrap();
        // All while the next master is down.
        fs::write(first.join("root-10.0.0.1.pub"), "reinstalled").unwrap();
        keys.published = None;
        keys.publish().unwrap();
        fs::write(first.join("root-10.0.0.2.pub"), "two").unwrap();
        fs::remove_file(first.join("root-10.0.0.1.pub")).unwrap();
        keys.published = None;
        keys.publish().unwrap();

        // The next master has a key of its own that was never published.
        fs::write(next.join("root-10.0.0.3.pub"), "three").unwrap();
        let mut keys = TrustedKeys::new(next.clone(), shared.clone());
        keys.take_over().unwrap();
        assert_eq!(names(&next), ["root-10.0.0.2.pub", "root-10.0.0.3.pub"]);
        keys.publish().unwrap();
        assert_eq!(names(&shared), ["root-10.0.0.2.pub", "root-10.0.0.3.pub"]);
    }

    #[test]
    fn key_that_is_written_in_place_is_published() {
        let local = tempfile::tempdir().unwrap();
        let shared = tempfile::tempdir().unwrap();
        let mut keys = TrustedKeys::new(local.path().into(), shared.path().into());
        for content in ["", "key"] {
            fs::write(local.path().join("root-10.0.0.1.pub"), content).unwrap();
            keys.publish().unwrap();
            assert_eq!(keys.get("root-10.0.0.1.pub").unwrap().unwrap(), content.as_bytes());
        }
    }

    #[test]
    fn key_of_an_earlier_package_is_dropped() {
        let top = tempfile::tempdir().unwrap();
        let first = top.path().join("a");
        let next = top.path().join("b");
        let shared = top.path().join("s");
        for (dir, name) in [(&first, "root-10.0.0.1.pub"), (&next, "root-10.0.0.2.pub")] {
            fs::create_dir(dir).unwrap();
            fs::write(dir.join(name), "").unwrap();
        }
        TrustedKeys::new(first, shared.clone()).originate().unwrap();

        let keys = TrustedKeys::new(next.clone(), shared);
        keys.take_over().unwrap();
        assert_eq!(names(&next), ["root-10.0.0.1.pub"]);
        fs::write(next.join("root-10.0.0.3.pub"), "later").unwrap();
        keys.take_over().unwrap();
        assert_eq!(names(&next).len(), 2);
    }

    #[test]
    fn copy_counts_whatever_the_clocks_say() {
        let top = tempfile::tempdir().unwrap();
        let local = top.path().join("a");
        let shared = top.path().join("s");
        for dir in [&shared, &local] {
            fs::create_dir(dir).unwrap();
            fs::write(dir.join("root-10.0.0.1.pub"), dir.as_os_str().as_encoded_bytes()).unwrap();
        }
        fs::write(shared.join("root-10.0.0.2.pub.removed"), "").unwrap();
        fs::write(local.join("root-10.0.0.2.pub"), "written later").unwrap();
        TrustedKeys::new(local.clone(), shared.clone()).take_over().unwrap();
        assert_eq!(keys(&local).unwrap(), keys(&shared).unwrap());
    }
}
