//! Chooses the user as which clog_wizard logs in to a host: the user that this run names with `USER@HOST`, else the one that an earlier
//! run has named, else the one that csync_wizard uses.

use std::cell::RefCell;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use dsau_base::hosts::Host;
use dsau_base::hosts::HostName;
use dsau_base::sys::{self, Paths};
use dsau_base::text::same_host;
use dsau_fanout::ssh::user_config;
use dsau_setup::process::ScriptOutput;
use dsau_setup::remote::{RemoteError, ScriptCall, ScriptRunner, SshRemote};
use dsau_wizard::remembered_logins;

/// Has a line `USER@HOST` for each host that was reached as a named user.
const FILE: &str = "/var/opt/dsau/clog_wizard.logins";
/// Like [`FILE`], for hosts that were reached as the user of csync_wizard. The copy is needed because that wizard forgets the user when it
/// removes a client, whose logs may still be collected.
const COPIES: &str = "/var/opt/dsau/clog_wizard.logins.csync";

/// Runs scripts on hosts, each as the right user, and remembers the users that have worked.
pub(super) struct Logins {
    remote: SshRemote,
    /// The logins that this run names.
    named: RefCell<Vec<Host>>,
    /// The content of [`FILE`].
    stored: LoginFile,
    /// The logins that csync_wizard remembers.
    of_csync: Vec<Host>,
    /// The content of [`COPIES`].
    copies: LoginFile,
}

struct LoginFile {
    path: PathBuf,
    logins: RefCell<Vec<Host>>,
}

/// The last entry with exactly this name, or else the last entry that names the same host in another spelling.
fn entry_of<'a>(mut hosts: impl DoubleEndedIterator<Item = &'a Host> + Clone, name: &str) -> Option<&'a Host> {
    hosts
        .clone()
        .rfind(|host| same_host(&host.name, name))
        .or_else(|| hosts.rfind(|host| HostName::new(&host.name).is_same_host(name)))
}

/// As [`entry_of`], among the entries that have a user.
fn find<'a>(hosts: &'a [Host], name: &str) -> Option<&'a Host> {
    entry_of(hosts.iter().filter(|host| host.user.is_some()), name)
}

/// Lines that are not logins are skipped.
fn read_file(file: &Path) -> io::Result<Vec<Host>> {
    let bytes = match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        bytes => bytes?,
    };
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.lines().filter_map(|line| Host::parse(line).ok()).collect())
}

fn warn(action: &str, file: &Path, error: &io::Error) {
    dsau_base::diag::stderr_line(&format!(
        "clog_wizard: warning: cannot {action} {}: {error}",
        file.display()
    ));
}

impl LoginFile {
    fn read(path: PathBuf) -> LoginFile {
        let logins = read_file(&path).inspect_err(|error| warn("read", &path, error));
        LoginFile {
            logins: RefCell::new(logins.unwrap_or_default()),
            path,
        }
    }

    fn add(&self, mut new: Vec<&Host>) -> io::Result<()> {
        let mut stored = self.logins.borrow_mut();
        new.retain(|login| !stored.contains(login));
        if new.is_empty() {
            return Ok(());
        }
        // Read the file again, because another run may have added logins. If it cannot be read, it must not be replaced.
        *stored = read_file(&self.path)?;
        for login in new {
            stored.retain(|old| !HostName::new(&old.name).is_same_host(&login.name));
            stored.push(login.clone());
        }
        let text: String = stored.iter().map(|login| login.to_string() + "\n").collect();
        sys::replace(&self.path, text.as_bytes(), 0o600)
    }
}

impl Logins {
    pub fn read(paths: &Paths, remote: SshRemote) -> Logins {
        let copies = LoginFile::read(paths.at(COPIES));
        let mut of_csync = remembered_logins(paths);
        // If csync_wizard lists a host without a user, it logs in as root there. Make that explicit where an older copy names a user,
        // because the copy would otherwise be used.
        for host in of_csync
            .iter_mut()
            .filter(|host| find(&copies.logins.borrow(), &host.name).is_some())
        {
            host.user.get_or_insert_with(|| "root".into());
        }

        Logins {
            remote,
            named: RefCell::default(),
            stored: LoginFile::read(paths.at(FILE)),
            of_csync,
            copies,
        }
    }

    /// Records the users of `USER@HOST` for this run, and returns the hosts without them. A host without a port gets that of csync_wizard.
    pub fn take(&self, mut hosts: Vec<Host>) -> Vec<Host> {
        for host in hosts.iter_mut().filter(|host| host.user.is_some()) {
            self.named.borrow_mut().push(Host {
                port: None,
                ..host.clone()
            });
            host.user = None;
        }

        let config = user_config::read();
        for host in hosts
            .iter_mut()
            .filter(|host| host.port.is_none() && !config.sets("port", &host.name))
        {
            host.port = entry_of(self.of_csync.iter(), &host.name).and_then(|client| client.port);
        }
        hosts
    }

    /// Stores the users of the hosts that were reached: those named in this run in [`FILE`], and those of csync_wizard in [`COPIES`].
    fn remember(&self, reached: &[&str]) {
        for (file, known) in [(&self.stored, &self.named.borrow()[..]), (&self.copies, &self.of_csync)] {
            if let Err(error) = file.add(reached.iter().filter_map(|name| find(known, name)).collect()) {
                warn("update", &file.path, &error);
            }
        }
    }
}

impl ScriptRunner for Logins {
    fn run(&self, call: &ScriptCall) -> Result<ScriptOutput, RemoteError> {
        let result = self.run_all(std::slice::from_ref(call)).pop();
        result.unwrap_or_else(|| Err(io::Error::other("no answer").into()))
    }

    fn run_all(&self, calls: &[ScriptCall]) -> Vec<Result<ScriptOutput, RemoteError>> {
        for call in calls {
            let stored = self.stored.logins.borrow();
            let copies = self.copies.logins.borrow();
            // The first of these lists that has a user for the host decides.
            let lists = [&self.named.borrow()[..], &stored, &self.of_csync, &copies];
            if let Some(user) = lists.iter().find_map(|hosts| find(hosts, &call.host)?.user.clone()) {
                self.remote.set_user(&call.host, &user);
            }
        }
        let results = self.remote.run_all(calls);
        let reached = calls.iter().zip(&results).filter(|(_, result)| result.is_ok());
        self.remember(&Vec::from_iter(reached.map(|(call, _)| call.host.as_str())));
        results
    }

    /// Only a user that this run names counts here.
    fn user(&self, host: &str) -> Option<String> {
        find(&self.named.borrow(), host)?.user.clone()
    }

    fn set_port(&self, host: &str, port: u16) {
        self.remote.set_port(host, port);
    }
}
