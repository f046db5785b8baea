//! clog_wizard(1): sets up the log server, and adds and removes hosts.
//!
//! Steps on hosts can be repeated, and a host that fails is left out. The server's files are saved before they change; they are restored
//! if a later step fails or, after a kill, by the next run.

mod dialog;
mod enroll;
mod error;
mod follow;
mod host;
mod keys;
mod master_form;
mod package;
mod probe;
mod relocation;
mod remove;
mod text_logs;
mod transaction;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use dsau_base::diag::Exit;
use dsau_base::hosts::{self, Host};
use dsau_base::rcconf;
use dsau_base::sys::Paths;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;

use crate::Error;
use crate::settings::{RC_FILE, Settings};
use crate::store::{HostEntry, Roster, Store};

pub use enroll::Addition;
pub use error::{HostError, SetupError};
pub use follow::Visit;
pub use package::Storage;
pub use relocation::Obstacle;
pub use text_logs::TextLogs;

pub struct Wizard<'a> {
    pub paths: &'a Paths,
    pub remote: &'a dyn ScriptRunner,
    pub dialog: &'a mut dyn Dialog,
    /// The log directory on the file system of the package csync, if this system is a member of a highly available master.
    pub master_dir: Option<String>,
    /// The hosts that were left out, or that clogd cannot reach.
    pub failures: Vec<SetupError>,
}

/// The log server to set up.
#[derive(Debug, Default)]
pub struct Server {
    /// The log directory; `None` takes it from `CLOG_DIR`.
    pub dir: Option<String>,
    pub hosts: Vec<Host>,
    /// Collect from this system too.
    pub own_logs: bool,
    /// Run as a package of the cluster, on this storage.
    pub storage: Option<Storage>,
}

impl Wizard<'_> {
    pub fn exit(&self) -> Exit {
        if self.failures.is_empty() {
            Exit::Done
        } else {
            Exit::Failed
        }
    }

    /// Makes this system the log server; if it is one, adds the hosts.
    pub fn set_up(&mut self, server: Server) -> Result<(), SetupError> {
        let _lock = self.begin()?;
        let settings = Settings::load(self.paths)?;
        let dir = server
            .dir
            .unwrap_or_else(|| settings.dir.to_string_lossy().into_owned());
        let dir = valid_directory(&dir)?;
        let is_package = self.has_package()?;
        // An existing server cannot be moved to another directory, or into a package.
        let is_moved = Path::new(&dir) != settings.dir || (server.storage.is_some() && !is_package);
        let is_server = settings.server || is_package || self.master_store().is_some();
        if is_server && is_moved {
            return Err(SetupError::AlreadyServer(settings.dir));
        }

        let store = Store::at(self.paths.at(&dir));

        // The cluster has the package clog already.
        if is_package {
            Store::open(store.dir())?;
            return self.add_to(&store, &server.hosts, &Addition::default());
        }

        // The logs go to the file system of the package csync.
        if self.master_dir.as_ref() == Some(&dir) && !settings.server && server.storage.is_none() {
            let members = self.enroll_members(&store, &dir, &settings)?;
            self.await_connections(&store, members)?;
            return self.add_to(&store, &server.hosts, &Addition::default());
        }

        check_empty(&store)?;
        if let Some(storage) = &server.storage {
            self.create_package(&store, &dir, storage, &settings)?;
            return self.add_to(&store, &server.hosts, &Addition::default());
        }

        // The server is a single machine.
        self.transact(&store, |wizard| {
            wizard.prepare_server()?;
            create_store(&store)?;
            let rc_file = wizard.paths.at(RC_FILE);
            for (key, value) in [("CLOG_DIR", &*dir), ("CLOG_SERVER", "1"), ("CLOG_CONFIGURED", "1")] {
                rcconf::set_in_file(&rc_file, key, value).map_err(Error::from)?;
            }
            wizard.on_this_host(&["services"]).map(drop)
        })?;

        let own = host::own_name();
        self.say(&format!("Successfully configured {own} as a log consolidation server."))?;
        let mut hosts = server.hosts;
        if server.own_logs && !hosts.iter().any(|host| host::is_own(&host.name)) {
            hosts.extend(Host::named(&own));
        }
        self.add_to(&store, &hosts, &Addition::default())
    }

    pub fn add(&mut self, hosts: &[Host], addition: &Addition) -> Result<(), SetupError> {
        let _lock = self.begin()?;
        self.add_to(&self.store()?, hosts, addition)
    }

    /// Creates the user of clogd. Fails if this system cannot be a log server.
    pub fn prepare_server(&self) -> Result<(), SetupError> {
        self.on_this_host(&["server"]).map(drop)
    }

    /// The directory of this log server.
    fn store(&self) -> Result<Store, SetupError> {
        if let Some(store) = self.master_store() {
            return Ok(store);
        }
        let settings = Settings::load(self.paths)?;
        // A standby is a member whose logs are on the package csync, while that package runs elsewhere.
        let is_standby = settings.configured
            && self
                .master_dir
                .as_ref()
                .is_some_and(|dir| settings.dir == Path::new(dir));
        if !settings.server && !is_standby && !self.has_package()? {
            return Err(SetupError::NotServer);
        }
        Ok(Store::open(settings.dir(self.paths))?)
    }

    fn fail(&mut self, host: &str, source: HostError) {
        let host = host.to_string();
        self.failures.push(SetupError::Host { host, source });
    }

    fn has_failed(&self, name: &str) -> bool {
        let is_about_it = |failure: &SetupError| matches!(failure, SetupError::Host { host, .. } if host == name);
        self.failures.iter().any(is_about_it)
    }

    fn say(&mut self, text: &str) -> Result<(), SetupError> {
        Ok(self.dialog.line(text)?)
    }
}

/// The one listed host that a typed name means.
fn find<'a>(roster: &'a Roster, host: &Host) -> Result<&'a HostEntry, SetupError> {
    match &roster.find(&host.name, host.port)[..] {
        [entry] => Ok(entry),
        [] => Err(SetupError::UnknownHost(host.name.clone())),
        entries => Err(SetupError::AmbiguousHost {
            name: host.name.clone(),
            hosts: entries.iter().map(|entry| entry.name.clone()).collect(),
        }),
    }
}

/// Host names in their short form, such as `web[1-3]`.
fn fold(names: &[String]) -> String {
    hosts::fold(&names.iter().flat_map(|name| Host::named(name)).collect::<Vec<_>>())
}

/// Whether a value can stand unquoted in a settings file, a package file and a command.
fn is_plain(value: &str) -> bool {
    !value.is_empty()
        && value
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"/._-:".contains(&byte))
}

fn valid_directory(dir: &str) -> Result<String, SetupError> {
    let path: PathBuf = Path::new(dir).components().collect();
    let protected_dirs = ["/boot", "/etc", "/home", "/root", "/run", "/tmp", "/usr", "/var/tmp"];
    let expected = if !is_plain(dir) || !path.is_absolute() || dir.contains("..") || path.parent().is_none() {
        "expected an absolute path of letters, digits and ._-"
    } else if protected_dirs.iter().any(|protected| path.starts_with(protected)) {
        "clogd cannot write below /boot, /etc, /home, /root, /run, /tmp, /usr or /var/tmp"
    } else {
        return Ok(path.to_string_lossy().into_owned());
    };
    Err(SetupError::Invalid {
        what: "directory",
        value: dir.to_string(),
        expected,
    })
}

/// clogd takes over the subdirectories and deletes day files in them, so the directory must be its own.
fn check_empty(store: &Store) -> Result<(), SetupError> {
    let mut entries = fs::read_dir(store.dir()).into_iter().flatten().flatten();
    if !store.config("").exists() && entries.any(|entry| entry.file_name() != "lost+found") {
        return Err(SetupError::NotEmpty(store.dir().to_path_buf()));
    }
    Ok(())
}

/// Creates what is missing of the directory, the key and the host list.
fn create_store(store: &Store) -> Result<(), SetupError> {
    for dir in [store.dir(), &store.config("")] {
        fs::create_dir_all(dir)
            .and_then(|()| std::os::unix::fs::chown(dir, Some(0), Some(0)))
            .and_then(|()| fs::set_permissions(dir, fs::Permissions::from_mode(0o755)))
            .map_err(Error::io("create", dir))?;
    }
    keys::create_first(store)?;
    if !store.config("hosts").exists() {
        store.save_hosts(&[])?;
    }
    store.prepare()?;
    Ok(())
}
