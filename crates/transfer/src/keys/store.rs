//! The key directory `ppkeys`: the key pair of this host and the keys that it trusts.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use super::{KeyError, PrivateKey, PublicKey};

/// Bytes that are read of a key file. A key has about 120.
const MAX_KEY_FILE: u64 = 64 * 1024;
/// The longest user name in the name of a key file.
const MAX_USER: usize = 64;

/// A trusted key with the user and the address of its file name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustedKey {
    pub user: String,
    pub address: IpAddr,
    pub key: PublicKey,
}

/// A key directory.
#[derive(Clone, Debug)]
pub struct KeyStore {
    dir: PathBuf,
}

impl KeyStore {
    /// The directory need not exist yet.
    pub fn at(dir: impl Into<PathBuf>) -> Self {
        KeyStore { dir: dir.into() }
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The path of this host's key pair without its endings: `ppkeys/localhost`.
    pub fn local(&self) -> PathBuf {
        self.dir.join("localhost")
    }

    /// The file for the key of a user at an address: `ppkeys/USER-ADDRESS.pub`.
    pub fn trusted_file(&self, user: &str, address: IpAddr) -> Result<PathBuf, KeyError> {
        if !valid_user(user) {
            return Err(KeyError::User(user.chars().take(MAX_USER).collect()));
        }
        Ok(self.dir.join(format!("{user}-{}.pub", address.to_canonical())))
    }

    fn dir_error(&self, error: io::Error) -> KeyError {
        KeyError::Io {
            file: self.dir.clone(),
            error,
        }
    }

    /// Creates the directory with mode 0700, and its parents with the usual mode.
    pub fn prepare(&self) -> Result<(), KeyError> {
        let key_error = |error| self.dir_error(error);
        if let Some(parent) = self.dir.parent() {
            fs::create_dir_all(parent).map_err(key_error)?;
        }
        match fs::DirBuilder::new().mode(0o700).create(&self.dir) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            other => other.map_err(key_error),
        }
    }

    /// Creates `BASE.priv` (mode 0600) and `BASE.pub`. An existing file is never overwritten.
    pub fn create(base: &Path) -> Result<PrivateKey, KeyError> {
        let (private, public) = files(base);
        for file in [&private, &public] {
            if fs::symlink_metadata(file).is_ok() {
                return Err(KeyError::Exists(file.clone()));
            }
        }
        let key = PrivateKey::generate()?;
        create_whole(&private, key.pem().as_bytes(), 0o600)?;
        create_whole(&public, key.public().pem().as_bytes(), 0o644)?;
        Ok(key)
    }

    /// Reads this host's private key. Refuses one that others can read.
    pub fn load_local(&self) -> Result<PrivateKey, KeyError> {
        let (file, _) = files(&self.local());
        load_private(&file)
    }

    /// Checks a key pair: both files are readable and belong together, and nobody else may read the private key or
    /// write the directory. Returns every error.
    pub fn check(base: &Path) -> Result<PublicKey, Vec<KeyError>> {
        let (private, public) = files(base);
        let mut faults = Vec::new();
        let dir = match base.parent() {
            Some(dir) if !dir.as_os_str().is_empty() => dir.to_path_buf(),
            _ => PathBuf::from("."),
        };
        if let Ok(meta) = fs::metadata(&dir) {
            check_owner_and_mode(&dir, &meta, 0o700, 0o022, &mut faults);
        }

        let derived = match load_private(&private) {
            Ok(key) => Some(key.public()),
            Err(fault) => {
                faults.push(fault);
                None
            }
        };
        match (load_public(&public), derived) {
            (Err(fault), _) => faults.push(fault),
            (Ok(stored), Some(derived)) if stored != derived => faults.push(KeyError::Mismatch {
                public: public.clone(),
                private,
            }),
            _ => {}
        }

        if let Ok(meta) = fs::metadata(&public) {
            check_owner_and_mode(&public, &meta, 0o644, 0o022, &mut faults);
        }
        match derived {
            Some(key) if faults.is_empty() => Ok(key),
            _ => Err(faults),
        }
    }

    /// The trusted key of a user at an address; `None` without a file.
    pub fn trusted(&self, user: &str, address: IpAddr) -> Result<Option<PublicKey>, KeyError> {
        match load_public(&self.trusted_file(user, address)?) {
            Ok(key) => Ok(Some(key)),
            Err(KeyError::Missing(_)) => match self.find_other_spelling(user, address)? {
                Some(file) => load_public(&file).map(Some),
                None => Ok(None),
            },
            Err(fault) => Err(fault),
        }
    }

    /// Finds a key file whose address is written differently, such as `2001:DB8::1` or an IPv4 address mapped into
    /// IPv6. It counts as well: otherwise another key could be stored beside it.
    fn find_other_spelling(&self, user: &str, address: IpAddr) -> Result<Option<PathBuf>, KeyError> {
        let key_error = |error| self.dir_error(error);
        let entries = match fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(key_error(error)),
        };
        for entry in entries {
            let name = entry.map_err(key_error)?.file_name();
            let found = name.to_str().and_then(parse_name);
            if found.is_some_and(|(its_user, its_address)| its_user == user && its_address == address.to_canonical()) {
                return Ok(Some(self.dir.join(name)));
            }
        }
        Ok(None)
    }

    /// All trusted keys, sorted by user and address. Files without a valid key are left out.
    pub fn all_trusted(&self) -> Result<Vec<TrustedKey>, KeyError> {
        let key_error = |error| self.dir_error(error);
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(key_error)? {
            let name = entry.map_err(key_error)?.file_name();
            let Some((user, address)) = name.to_str().and_then(parse_name) else {
                continue;
            };
            if let Ok(key) = load_public(&self.dir.join(&name)) {
                found.push(TrustedKey { user, address, key });
            }
        }
        found.sort_by(|a, b| (&a.user, a.address).cmp(&(&b.user, b.address)));
        Ok(found)
    }

    /// Stores a trusted key. An existing key is never replaced: if it differs, this fails.
    pub fn trust(&self, user: &str, address: IpAddr, key: &PublicKey) -> Result<PathBuf, KeyError> {
        let file = self.trusted_file(user, address)?;
        if let Some(other) = self.find_other_spelling(user, address)?
            && other != file
        {
            return if load_public(&other)? == *key {
                Ok(other)
            } else {
                Err(KeyError::Exists(other))
            };
        }

        // Return early if the key is stored already: `create_whole` writes a temporary file first, which would fail on a full disk.
        if load_public(&file).is_ok_and(|stored| stored == *key) {
            return Ok(file);
        }
        match create_whole(&file, key.pem().as_bytes(), 0o600) {
            // Another process may have stored the same key meanwhile.
            Err(KeyError::Exists(_)) if load_public(&file)? == *key => Ok(file),
            Err(fault) => Err(fault),
            Ok(()) => Ok(file),
        }
    }
}

/// Whether a user name is safe in the name of a key file.
fn valid_user(user: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | '$');
    !user.is_empty() && user.len() <= MAX_USER && !user.starts_with(['.', '-']) && user.chars().all(plain)
}

/// Splits `USER-ADDRESS.pub`.
fn parse_name(name: &str) -> Option<(String, IpAddr)> {
    let (user, address) = name.strip_suffix(".pub")?.rsplit_once('-')?;
    let address: IpAddr = address.parse().ok()?;
    valid_user(user).then_some((user.to_string(), address.to_canonical()))
}

/// The paths of the private and the public key of a pair.
fn files(base: &Path) -> (PathBuf, PathBuf) {
    let with = |end: &str| {
        let mut name = base.as_os_str().to_os_string();
        name.push(end);
        PathBuf::from(name)
    };
    (with(".priv"), with(".pub"))
}

pub(super) fn read(file: &Path) -> Result<(Vec<u8>, fs::Metadata), KeyError> {
    let key_error = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => KeyError::Missing(file.to_path_buf()),
        _ => KeyError::Io {
            file: file.to_path_buf(),
            error,
        },
    };
    let handle = OpenOptions::new()
        .read(true)
        .custom_flags(nix::libc::O_NONBLOCK | nix::libc::O_CLOEXEC)
        .open(file)
        .map_err(key_error)?;
    let meta = handle.metadata().map_err(key_error)?;

    // With an empty buffer, `read_to_end` would begin with a read of 32 bytes.
    let mut text = Vec::with_capacity(512);
    if meta.is_file() {
        handle.take(MAX_KEY_FILE).read_to_end(&mut text).map_err(key_error)?;
    }
    Ok((text, meta))
}

fn load_public(file: &Path) -> Result<PublicKey, KeyError> {
    let (text, _) = read(file)?;
    PublicKey::from_pem(&text).ok_or(KeyError::Format {
        file: file.to_path_buf(),
        expected: "an Ed25519 public key in PEM format",
    })
}

fn load_private(file: &Path) -> Result<PrivateKey, KeyError> {
    let (text, meta) = read(file)?;
    let mut faults = Vec::new();
    check_owner_and_mode(file, &meta, 0o600, 0o077, &mut faults);
    if let Some(fault) = faults.pop() {
        return Err(fault);
    }
    PrivateKey::from_pem(&text).ok_or(KeyError::Format {
        file: file.to_path_buf(),
        expected: "an Ed25519 private key in PEM format (PKCS#8)",
    })
}

/// Checks that a file belongs to us or root, and has none of the `forbidden` mode bits. The error recommends the mode `wanted`.
fn check_owner_and_mode(file: &Path, meta: &fs::Metadata, wanted: u32, forbidden: u32, faults: &mut Vec<KeyError>) {
    let mode = meta.mode() & 0o7777;
    if mode & forbidden != 0 {
        faults.push(KeyError::Mode {
            file: file.to_path_buf(),
            mode,
            wanted,
        });
    }

    if meta.uid() != 0 && meta.uid() != nix::unistd::geteuid().as_raw() {
        faults.push(KeyError::Owner {
            file: file.to_path_buf(),
            uid: meta.uid(),
        });
    }
}

/// Writes and syncs the new file `temp`, and gives it the second name `file`.
fn write_and_link(temp: &Path, file: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut out = OpenOptions::new().write(true).create_new(true).mode(0o600).open(temp)?;
    out.write_all(content)?;
    out.set_permissions(fs::Permissions::from_mode(mode))?;
    out.sync_all()?;
    fs::hard_link(temp, file)
}

/// Creates a file atomically with its whole content, or fails if the name exists: writes a temporary file and links it.
fn create_whole(file: &Path, content: &[u8], mode: u32) -> Result<(), KeyError> {
    let key_error = |error: io::Error| match error.kind() {
        io::ErrorKind::AlreadyExists => KeyError::Exists(file.to_path_buf()),
        _ => KeyError::Io {
            file: file.to_path_buf(),
            error,
        },
    };
    let dir = match file.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        _ => Path::new("."),
    };

    let mut salt = [0; 8];
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut salt).map_err(|_| KeyError::Random)?;
    let temp = dir.join(format!(".key.{}", dsau_base::digest::hex(&salt)));
    let written = write_and_link(&temp, file, content, mode);
    let _ = fs::remove_file(&temp);
    written.map_err(key_error)?;
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(key_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store() -> (tempfile::TempDir, KeyStore) {
        let dir = tempfile::tempdir().unwrap();
        let store = KeyStore::at(dir.path().join("w/ppkeys"));
        store.prepare().unwrap();
        (dir, store)
    }

    #[test]
    fn key_pair_is_private_and_never_overwritten() {
        let (_dir, store) = store();
        let key = KeyStore::create(&store.local()).unwrap();
        assert_eq!(KeyStore::check(&store.local()).unwrap(), key.public());
        let mode = |name: &str| fs::metadata(store.dir().join(name)).unwrap().mode() & 0o7777;
        assert_eq!((mode("localhost.priv"), mode("")), (0o600, 0o700));
        let before = fs::read(store.dir().join("localhost.priv")).unwrap();
        let said = KeyStore::create(&store.local()).unwrap_err().to_string();
        let file = store.dir().join("localhost.priv");
        assert_eq!(said, format!("A key file already exists at {}.", file.display()));
        assert_eq!(fs::read(file).unwrap(), before);
        assert_eq!(fs::read_dir(store.dir()).unwrap().count(), 2);
    }

    #[test]
    fn readable_private_key_is_refused() {
        let (_dir, store) = store();
        KeyStore::create(&store.local()).unwrap();
        let file = store.dir().join("localhost.priv");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        assert!(matches!(store.load_local(), Err(KeyError::Mode { mode: 0o640, .. })));
    }

    #[test]
    fn mismatched_key_pair_is_reported() {
        let (_dir, store) = store();
        KeyStore::create(&store.local()).unwrap();
        let other = store.dir().join("other");
        KeyStore::create(&other).unwrap();
        fs::copy(store.dir().join("other.pub"), store.dir().join("localhost.pub")).unwrap();
        let faults = KeyStore::check(&store.local()).unwrap_err();
        assert!(matches!(faults[..], [KeyError::Mismatch { .. }]), "{faults:?}");
    }

    #[test]
    fn trusted_key_is_never_replaced() {
        let (_dir, store) = store();
        let a = PrivateKey::generate().unwrap().public();
        let b = PrivateKey::generate().unwrap().public();
        let at: IpAddr = "10.77.0.2".parse().unwrap();
        assert_eq!(store.trusted("root", at).unwrap(), None);
        store.trust("root", at, &a).unwrap();
        store.trust("root", at, &a).unwrap();
        assert!(matches!(store.trust("root", at, &b), Err(KeyError::Exists(_))));
        assert_eq!(store.trusted("root", at).unwrap(), Some(a));
        assert_eq!(
            store.trusted("root", "::ffff:10.77.0.2".parse().unwrap()).unwrap(),
            Some(a)
        );
        store.trust("my-user", "fe80::1".parse().unwrap(), &b).unwrap();
        let all = store.all_trusted().unwrap();
        assert_eq!(all.len(), 2);
        assert_eq!((all[0].user.as_str(), all[0].key), ("my-user", b));
    }

    #[test]
    fn other_address_spellings_are_found() {
        let (_dir, store) = store();
        let key = || PrivateKey::generate().unwrap().public();
        let a = key();
        let b = key();
        for (written, address) in [("2001:DB8:0::1", "2001:db8::1"), ("::ffff:10.0.0.1", "10.0.0.1")] {
            fs::write(store.dir().join(format!("root-{written}.pub")), a.pem()).unwrap();
            let address = address.parse().unwrap();
            assert_eq!(store.trusted("root", address).unwrap(), Some(a));
            assert!(matches!(store.trust("root", address, &b), Err(KeyError::Exists(_))));
            assert!(store.trust("root", address, &a).is_ok());
            assert!(!store.trusted_file("root", address).unwrap().exists());
        }
    }

    #[test]
    fn path_like_user_name_is_refused() {
        let (_dir, store) = store();
        for user in ["", "../x", "a/b", ".hidden", "-f", "a\nb", &"x".repeat(65)] {
            let file = store.trusted_file(user, "10.0.0.1".parse().unwrap());
            assert!(matches!(file, Err(KeyError::User(_))), "{user:?}");
        }
    }
}
