//! clog_wizard(1): sets up the log server, and adds and removes hosts.
//!
//! Steps on hosts can be repeated, and a host that fails is left out. The server's files are saved before they change; they are restored
//! if a later step fails or, after a kill, by the next run.

mod dialog;
mod error;
mod host;
mod keys;
mod package;
mod text_logs;
mod transaction;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dsau_base::diag::Exit;
use dsau_base::hosts::{self, Host, HostName};
use dsau_base::rcconf;
use dsau_base::sys::{Paths, wait};
use dsau_base::text::same_host;
use dsau_fanout::ssh::Cause;
use dsau_fanout::ssh::known_hosts::PublicKey;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::{RemoteError, ScriptRunner};
use jiff::Timestamp;

use crate::Error;
use crate::query::check;
use crate::settings::{RC_FILE, Settings};
use crate::store::{HostEntry, State, Store, is_valid_name};

pub use error::{HostError, SetupError};
pub use package::Storage;
pub use text_logs::TextLogs;

/// How long clogd may take to log in to the new hosts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Wizard<'a> {
    pub paths: &'a Paths,
    pub remote: &'a dyn ScriptRunner,
    pub dialog: &'a mut dyn Dialog,
    /// The hosts that were left out, or that clogd cannot reach.
    pub failures: Vec<SetupError>,
}

/// The log server to set up.
#[derive(Debug, Default)]
pub struct Server {
    /// `None`: `CLOG_DIR`.
    pub dir: Option<String>,
    pub hosts: Vec<Host>,
    /// Collect from this system too.
    pub own_logs: bool,
    /// Run as a package of the cluster, on this storage.
    pub storage: Option<Storage>,
}

/// How hosts are added.
#[derive(Debug, Default)]
pub struct Addition {
    /// The host has authorized the server itself, and has this key.
    pub host_key: Option<PublicKey>,
    pub relay: bool,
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
        let is_moved = Path::new(&dir) != settings.dir || (server.storage.is_some() && !is_package);
        if (settings.server || is_package) && is_moved {
            return Err(SetupError::AlreadyServer(settings.dir));
        }
        let store = Store::at(self.paths.at(&dir));
        if is_package {
            Store::open(store.dir())?;
            return self.add_to(&store, &server.hosts, &Addition::default());
        }
        check_empty(&store)?;
        if let Some(storage) = &server.storage {
            self.create_package(&store, &dir, storage, &settings)?;
            return self.add_to(&store, &server.hosts, &Addition::default());
        }
        self.transact(&store, |wizard| {
            wizard.on_this_host(&["server"])?;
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

    fn add_to(&mut self, store: &Store, hosts: &[Host], addition: &Addition) -> Result<(), SetupError> {
        let added = self.enroll(store, hosts, addition, None)?;
        self.await_connections(store, added)
    }

    /// Authorizes the server on the hosts and lists them. Returns their names. `member_dir`: they are members of the cluster, whose
    /// package has this directory.
    fn enroll(
        &mut self,
        store: &Store,
        hosts: &[Host],
        addition: &Addition,
        member_dir: Option<&str>,
    ) -> Result<Vec<String>, SetupError> {
        if let Some(host) = hosts
            .iter()
            .find(|host| host.user.is_some() || !is_valid_name(&host.name))
        {
            return Err(SetupError::Invalid {
                what: "host",
                value: host.to_string(),
                expected: "expected NAME or NAME:PORT",
            });
        }
        let mut list = store.hosts()?;
        let keys: Vec<Result<PublicKey, HostError>> = match &addition.host_key {
            Some(key) => hosts.iter().map(|_| Ok(key.clone())).collect(),
            None => {
                let outputs = self.authorize(store, hosts, member_dir)?;
                for (host, output) in hosts.iter().zip(&outputs) {
                    for warning in output.iter().flat_map(|output| host::warnings_in(output)) {
                        self.say(&format!("Warning: {}: {warning}", host.name))?;
                    }
                }
                outputs.into_iter().map(|output| host::key_in(&output?)).collect()
            }
        };
        let (mut added, mut new_hosts) = (Vec::new(), Vec::new());
        for (host, key) in hosts.iter().zip(keys) {
            let mut entry = match key {
                Ok(key) => host::entry(host, key),
                Err(source) => {
                    let host = host.name.clone();
                    self.failures.push(SetupError::Host { host, source });
                    continue;
                }
            };
            entry.relay = addition.relay || host::is_own(&host.name);
            // The same host with and without its domain keeps its first name.
            let is_same = |known: &&mut HostEntry| {
                known.name == entry.name
                    || (known.key == entry.key
                        && HostName::new(&known.name).short() == HostName::new(&entry.name).short())
            };
            match list.iter_mut().find(is_same) {
                Some(known) => {
                    (entry.name, entry.relay) = (known.name.clone(), entry.relay || known.relay);
                    entry.port = if host.port.is_none() && entry.port == 22 {
                        known.port
                    } else {
                        entry.port
                    };
                    known.clone_from(&entry);
                }
                None => {
                    new_hosts.push(host.clone());
                    list.push(entry.clone());
                }
            }
            added.push(entry.name);
        }
        if added.is_empty() {
            return Ok(added);
        }
        // The directories come first: clogd starts on a host as soon as it is listed.
        let saved = store.prepare_for(&list).and_then(|_| store.save_hosts(&list));
        if saved.is_err() && addition.host_key.is_none() {
            let _ = self.revoke_keys(store, &new_hosts);
        }
        saved?;
        Ok(added)
    }

    /// Proves the whole path: clogd logs in with its own key and the pinned host key.
    fn await_connections(&mut self, store: &Store, mut waiting: Vec<String>) -> Result<(), SetupError> {
        let status = |name: &str| check::host_status(store, name, store.is_collecting(), Timestamp::now());
        let list = store.hosts()?;
        // A connection that was made before the entry changed proves nothing.
        let is_current = |name: &str| {
            let used = State::load(&store.host_dir(name))
                .ok()
                .flatten()
                .and_then(|state| state.endpoint);
            used.is_none_or(|used| list.iter().any(|entry| entry.name == name && entry.endpoint() == used))
        };
        let mut connected = Vec::new();
        wait::until(CONNECT_TIMEOUT, Duration::from_millis(100), || {
            connected.extend(waiting.extract_if(.., |name| is_current(name) && status(name).connected));
            waiting.is_empty()
        });
        for host in waiting {
            let problem = status(&host)
                .problems
                .first()
                .map(ToString::to_string)
                .unwrap_or_default();
            let source = HostError::Script(format!("added, but clogd cannot log in as user clog yet: {problem}"));
            self.failures.push(SetupError::Host { host, source });
        }
        if !connected.is_empty() {
            self.say(&format!(
                "Collecting the logs of {} in {}.",
                fold(&connected),
                store.dir().display()
            ))?;
        }
        Ok(())
    }

    /// Stops collecting from hosts. Their logs stay until they expire.
    pub fn remove(&mut self, hosts: &[Host]) -> Result<(), SetupError> {
        let _lock = self.begin()?;
        let store = self.store()?;
        let (mut list, mut removed) = (store.hosts()?, Vec::new());
        let members = if self.has_package()? {
            self.members()?
        } else {
            Vec::new()
        };
        for host in hosts {
            let index = find(&list, &host.name)?;
            if members
                .iter()
                .any(|member| find_alike(&list, &member.name).ok() == Some(index))
            {
                return Err(SetupError::Member(host.name.clone()));
            }
            removed.push(list.remove(index));
        }
        // Before any change: this may ask for a password.
        let mut present = self
            .host_keys(&Vec::from_iter(removed.iter().map(host::of_entry)))
            .into_iter();
        let mut going = Vec::new();
        for entry in removed {
            match present.next() {
                Some(Err(source)) if self.may_be_mistyped(&entry.name, &source) => {
                    let host = entry.name.clone();
                    self.failures.push(SetupError::Host { host, source });
                    list.push(entry);
                }
                keys => going.push((entry, keys.and_then(Result::ok).unwrap_or_default())),
            }
        }
        store.save_hosts(&list)?;
        let mut revoked = Vec::new();
        for (entry, keys) in going {
            match list.iter().find(|other| other.key == entry.key || keys.contains(&other.key)) {
                Some(other) => self.say(&format!(
                    "Removed {0}. {1} has the same host key, so the server's key stays authorized; if {0} is another system, run \
                     'clog_wizard --disable' on it.",
                    entry.name, other.name
                ))?,
                None => revoked.push(entry),
            }
        }
        self.revoke(&store, &revoked)
    }

    /// Whether a host has refused a user or a password, so that another try can succeed.
    fn may_be_mistyped(&self, name: &str, error: &HostError) -> bool {
        match error {
            HostError::Remote(RemoteError::Unreachable(failure)) => {
                failure.cause == Cause::Auth && self.remote.user(name).is_some_and(|user| user != "root")
            }
            _ => matches!(error, HostError::Remote(RemoteError::Sudo(_))),
        }
    }

    fn revoke(&mut self, store: &Store, entries: &[HostEntry]) -> Result<(), SetupError> {
        let hosts: Vec<Host> = entries.iter().map(host::of_entry).collect();
        let outputs = self.revoke_keys(store, &hosts)?;
        for (host, output) in hosts.iter().zip(outputs) {
            if let Err(error) = output {
                let message = format!(
                    "removed, but the server's key is still authorized there until 'clog_wizard --disable' is run on it: {error}"
                );
                let (host, source) = (host.name.clone(), HostError::Script(message));
                self.failures.push(SetupError::Host { host, source });
            }
        }
        if !hosts.is_empty() {
            let (names, dir) = (hosts::fold(&hosts), store.dir().display());
            self.say(&format!("Stopped collecting from {names}. The logs remain in {dir}."))?;
        }
        Ok(())
    }

    /// Ends all roles of this system. The collected logs stay.
    pub fn disable(&mut self) -> Result<(), SetupError> {
        let _lock = self.begin()?;
        let is_package = self.has_package()?;
        match self.store() {
            Ok(store) => {
                let list = store.hosts()?;
                let answers = self.host_keys(&Vec::from_iter(list.iter().map(host::of_entry)));
                for (entry, answer) in list.iter().zip(answers) {
                    if let Some(source) = answer.err().filter(|error| self.may_be_mistyped(&entry.name, error)) {
                        let host = entry.name.clone();
                        return Err(SetupError::Host { host, source });
                    }
                }
                // The list goes last, so that an interrupted run can be repeated.
                self.revoke(&store, &list)?;
                store.save_hosts(&[])?;
            }
            Err(SetupError::NotServer) => {}
            Err(SetupError::Store(Error::NoStore(_))) if !is_package => {}
            Err(error) => return Err(error),
        }
        if is_package {
            self.delete_package()?;
        }
        self.on_this_host(&["disable"])?;
        self.say("Log consolidation is disabled on this system.")
    }

    /// The directory of this log server.
    fn store(&self) -> Result<Store, SetupError> {
        let settings = Settings::load(self.paths)?;
        if !settings.server && !self.has_package()? {
            return Err(SetupError::NotServer);
        }
        Ok(Store::open(settings.dir(self.paths))?)
    }

    fn say(&mut self, text: &str) -> Result<(), SetupError> {
        Ok(self.dialog.line(text)?)
    }
}

/// As [`find_alike`], unless the entry is another machine. Not for a cluster's node names, which may lead to a private network.
fn find(list: &[HostEntry], name: &str) -> Result<usize, SetupError> {
    let index = find_alike(list, name)?;
    if HostName::new(name).is_same_host(&list[index].name) {
        Ok(index)
    } else {
        Err(SetupError::UnknownHost(name.into()))
    }
}

/// The entry with this name, or else the only one that differs just in having or lacking a domain.
fn find_alike(list: &[HostEntry], name: &str) -> Result<usize, SetupError> {
    if let Some(exact) = list.iter().position(|known| same_host(&known.name, name)) {
        return Ok(exact);
    }
    let typed = HostName::new(name);
    let alike = Vec::from_iter((0..list.len()).filter(|index| typed.is_alike(&list[*index].name)));
    match alike[..] {
        [index] => Ok(index),
        [] => Err(SetupError::UnknownHost(name.into())),
        _ => Err(SetupError::AmbiguousHost {
            name: name.into(),
            hosts: alike.iter().map(|index| list[*index].name.clone()).collect(),
        }),
    }
}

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
    let is_protected = ["/boot", "/etc", "/home", "/root", "/run", "/tmp", "/usr", "/var/tmp"];
    let expected = if !is_plain(dir) || !path.is_absolute() || dir.contains("..") || path.parent().is_none() {
        "expected an absolute path of letters, digits and ._-"
    } else if is_protected.iter().any(|protected| path.starts_with(protected)) {
        "clogd cannot write below /boot, /etc, /home, /root, /run, /tmp, /usr or /var/tmp"
    } else {
        return Ok(path.to_string_lossy().into_owned());
    };
    let (what, value) = ("directory", dir.to_string());
    Err(SetupError::Invalid { what, value, expected })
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
