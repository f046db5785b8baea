//! The log directory.
//!
//! | path | owner | content |
//! |---|---|---|
//! | `.clog/hosts`, `.clog/key*` | root | the host list, and the collector's ssh keys |
//! | `.clog/machines`, `.clog/site` | root | which machine each host is, and the hosts and groups of csync |
//! | `HOST/DAY.log`, `HOST/DAY.log.gz` | clogd | the entries of one UTC day, see [`crate::record`] |
//! | `HOST/state` | clogd | how far the journal and the day files are committed |
//! | `HOST/.expired` | clogd | the last day that a limit has removed |
//! | `HOST/DEVICE/DAY.log` | clogd | syslog messages that a relay received from a device |

pub(crate) mod blocks;
mod coverage;
pub mod expiry;
mod hosts;
mod jumps;
mod roster;
mod site;
mod state;
mod writer;

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;
use nix::unistd::{Group, User};

use crate::Error;
use crate::error::optional;
use crate::space::Space;
use dsau_base::sys::lock;

pub use coverage::MissingHost;
pub use hosts::{HostEntry, is_valid_name};
pub use roster::Roster;
pub(crate) use roster::{Identity, Machine};
pub use site::{Site, SiteHost};
pub(crate) use state::{DAY_SECONDS, REFUSAL_HINT};
pub use state::{Gap, OWN_LOG, Position, State};
pub use writer::Writer;

/// The user that runs the collector.
pub const USER: &str = "clogd";
/// The group that may read the logs, where it exists.
const READERS: &str = "adm";
pub(crate) const SSH_PORT: u16 = 22;
/// The types of ssh keys, best first. FIPS mode forbids the first.
pub const KEY_TYPES: [&str; 3] = ["ed25519", "ecdsa", "rsa"];

#[derive(Clone, Debug)]
pub struct Store {
    dir: PathBuf,
}

impl Store {
    /// The directory need not exist.
    pub fn at(dir: impl Into<PathBuf>) -> Self {
        Store { dir: dir.into() }
    }

    /// Fails if the directory has no host list, as when its file system is not mounted.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, Error> {
        let store = Store::at(dir);
        let list = store.config("hosts");
        match optional(fs::metadata(&list)).map_err(Error::io("read", &list))? {
            Some(_) => Ok(store),
            None => Err(Error::NoStore(store.dir)),
        }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// A file in `.clog`. With an empty name, it is that directory itself.
    pub fn config(&self, name: &str) -> PathBuf {
        self.dir.join(".clog").join(name)
    }

    /// The collector's private keys in `.clog`: `key`, and `key-TYPE` for hosts that refuse its type.
    pub fn key_names(&self) -> Vec<String> {
        let others = KEY_TYPES
            .iter()
            .map(|kind| format!("key-{kind}"))
            .filter(|name| self.config(&format!("{name}.pub")).exists() && self.config(name).exists());
        std::iter::once("key".to_string()).chain(others).collect()
    }

    pub fn host_dir(&self, host: &str) -> PathBuf {
        self.dir.join(host)
    }

    /// The hosts that have a directory, including those that are no longer collected.
    pub fn stored_hosts(&self) -> Result<Vec<String>, Error> {
        subdirectories(&self.dir)
    }

    pub fn space(&self) -> Result<Space, Error> {
        let space = Space::of(&self.dir).map_err(Error::io("stat", &self.dir))?;
        let device = |dir: &Path| fs::metadata(dir).map(|dir| dir.dev()).ok();
        // In a cluster, the master's tree leads to the file system of its package.
        let vital = ["/", "/var", "/var/opt/dsau/cfengine_master"].map(|dir| device(Path::new(dir)));
        // Whether the logs share their file system with the operating system or with the master.
        let is_shared = vital.contains(&device(&self.dir));
        Ok(Space { is_shared, ..space })
    }

    /// Takes the collector's lock, which lasts as long as the file is open.
    pub fn lock(&self) -> Result<File, Error> {
        let path = self.config("lock");
        let file = File::options()
            .append(true)
            .create(true)
            .open(&path)
            .map_err(Error::io("open", &path))?;
        // A reader in `is_collecting` holds the lock for a moment, so wait a little before concluding that another collector runs.
        let is_taken = lock::exclusive_within(&file, Duration::from_secs(1)).map_err(Error::io("lock", &path))?;
        if is_taken {
            Ok(file)
        } else {
            Err(Error::Locked(self.dir.clone()))
        }
    }

    pub fn is_collecting(&self) -> bool {
        self.try_is_collecting().unwrap_or(false)
    }

    /// Fails for a user who may not read the logs.
    pub fn try_is_collecting(&self) -> Result<bool, Error> {
        let path = self.config("lock");
        let is_held = optional(File::open(&path).and_then(lock::is_held));
        Ok(is_held.map_err(Error::io("read", &self.dir))?.unwrap_or(false))
    }

    /// Creates the directories of the listed hosts, and gives the collector's user access to them, to the keys and to the lock. Must be
    /// run as root. Existing files get their owner again too, because that user's ID can differ between the members of a cluster.
    ///
    /// The log directory itself and the configuration stay root's, so the collector cannot change them.
    pub fn prepare(&self) -> Result<User, Error> {
        self.prepare_for(&self.hosts()?)
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the time of chown depends on the number of stored files"
    )]
    pub(crate) fn prepare_for(&self, hosts: &[HostEntry]) -> Result<User, Error> {
        let user = User::from_name(USER).ok().flatten().ok_or(Error::NoUser(USER))?;
        let readers = Group::from_name(READERS).ok().flatten();
        let uid = user.uid.as_raw();
        let gid = readers.map_or(user.gid, |group| group.gid).as_raw();
        let set_owner = |path: &Path, uid, gid, mode| {
            lchown(path, Some(uid), Some(gid))
                .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)))
                .map_err(Error::io("change the owner of", path))
        };

        let lock = self.config("lock");
        let created = File::options().append(true).create(true).open(&lock);
        created.map_err(Error::io("create", &lock))?;
        set_owner(&lock, uid, gid, 0o640)?;
        for name in self.key_names().into_iter().chain(self.jump_files()) {
            set_owner(&self.config(&name), 0, user.gid.as_raw(), 0o640)?;
        }
        for host in hosts {
            let dir = self.host_dir(&host.name);
            fs::create_dir_all(&dir).map_err(Error::io("create", &dir))?;
        }

        for host in self.stored_hosts()? {
            let dir = self.host_dir(&host);
            if fs::metadata(&dir).map_err(Error::io("stat", &dir))?.uid() != uid {
                // chown(1) walks by descriptor and does not follow links. It changes the directory itself last.
                let mut chown = std::process::Command::new("chown");
                let status = chown.args(["-hR", &format!("+{uid}:+{gid}"), "--"]).arg(&dir).status();
                if !status.map_err(Error::io("run chown on", &dir))?.success() {
                    return Err(Error::io("change the owner of", &dir)(std::io::ErrorKind::Other));
                }
                // New files inherit the group.
                set_owner(&dir, uid, gid, 0o2750)?;
            }
        }
        Ok(user)
    }
}

/// The subdirectories that have the name of a host, sorted.
pub fn subdirectories(dir: &Path) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    for entry in entries(dir)? {
        if let Ok(name) = entry.file_name().into_string()
            && is_valid_name(&name)
            && entry.file_type().is_ok_and(|kind| kind.is_dir())
        {
            names.push(name);
        }
    }
    names.sort_by(|a, b| dsau_base::hosts::natural(a.as_bytes(), b.as_bytes()));
    Ok(names)
}

fn entries(dir: &Path) -> Result<Vec<fs::DirEntry>, Error> {
    let entries = optional(fs::read_dir(dir).and_then(Iterator::collect));
    Ok(entries.map_err(Error::io("read", dir))?.unwrap_or_default())
}

/// The days that have a file, oldest first.
pub fn days(dir: &Path) -> Result<Vec<Date>, Error> {
    let day = |entry: &fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let day = name.strip_suffix(".log").or_else(|| name.strip_suffix(".log.gz"))?;
        day.parse::<Date>().ok()
    };
    let mut days: Vec<Date> = entries(dir)?.iter().filter_map(day).collect();
    days.sort_unstable();
    days.dedup();
    Ok(days)
}

/// If a day has both this file and the compressed one, this one counts.
pub fn plain_file(dir: &Path, day: Date) -> PathBuf {
    dir.join(format!("{day}.log"))
}

pub fn compressed_file(dir: &Path, day: Date) -> PathBuf {
    dir.join(format!("{day}.log.gz"))
}

pub fn day_of(time: Timestamp) -> Date {
    Offset::UTC.to_datetime(time).date()
}

fn sync_dir(dir: &Path) -> Result<(), Error> {
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(Error::io("sync", dir))
}
