//! The machine on which the key of a host was first used: `state/machines/NAME`. This tells a clone from its original; it does not
//! stop a thief, who can claim any machine.

use std::fs;
use std::io;
use std::path::PathBuf;

use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use super::PublicKey;
use super::named::file_name;
use dsau_base::sys::{self, Paths};

/// A digest of machine-id(5), which itself must not leave its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine(pub [u8; 32]);

fn path(paths: &Paths, host: &str) -> Option<PathBuf> {
    Some(Machine::directory(paths).join(file_name(host)?))
}

impl Machine {
    pub fn directory(paths: &Paths) -> PathBuf {
        paths.state().join("machines")
    }

    /// `None` without an ID that outlasts a reboot. With a read-only `/etc`, systemd mounts a new one from memory at each boot.
    pub fn own(paths: &Paths) -> Option<Machine> {
        let file = paths.at("/etc/machine-id");
        let text = fs::read_to_string(&file).ok()?;
        let id = text.trim();
        let is_valid = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_lasting = statfs(&file).is_ok_and(|found| found.filesystem_type() != TMPFS_MAGIC);
        (is_valid && is_lasting).then(|| Machine(blake3::derive_key("dsau machine", id.as_bytes())))
    }

    /// Whether this is the machine of a host. The first one that uses a key is recorded.
    pub fn claim(self, paths: &Paths, host: &str, key: &PublicKey) -> io::Result<bool> {
        let Some(file) = path(paths, host) else { return Ok(true) };
        let key = key.fingerprint();
        let machine = blake3::Hash::from_bytes(self.0).to_hex();
        let stored = fs::read_to_string(&file).unwrap_or_default();
        // The record of an earlier key does not count.
        if let Some((stored_key, first)) = stored.trim_end().split_once(' ')
            && stored_key == key
        {
            return Ok(first == machine.as_str());
        }
        fs::create_dir_all(Machine::directory(paths))?;
        sys::replace(&file, format!("{key} {machine}\n").as_bytes(), 0o600).map(|()| true)
    }

    /// Lets the next machine that uses the key of a host become its machine.
    pub fn forget(paths: &Paths, host: &str) -> io::Result<()> {
        match path(paths, host).map(fs::remove_file) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::PrivateKey;

    #[test]
    fn key_stays_with_its_first_machine() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::under(dir.path());
        let [key, next_key] = [(); 2].map(|()| PrivateKey::generate().unwrap().public());
        let claims = |machine, key| Machine([machine; 32]).claim(&paths, "web1", key).unwrap();
        assert!(claims(1, &key) && !claims(2, &key) && claims(1, &key));
        assert!(claims(2, &next_key) && !claims(1, &next_key));
        Machine::forget(&paths, "web1").unwrap();
        assert!(claims(1, &next_key));
    }
}
