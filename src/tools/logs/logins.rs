//! The users as which clog_wizard logs in to hosts: as named now, as named earlier, or as csync_wizard does.

use std::cell::RefCell;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use dsau_base::hosts::Host;
use dsau_base::sys::{self, Paths};
use dsau_master::fleet::same_name;
use dsau_wizard::{RemoteError, ScriptCall, ScriptOutput, ScriptRunner, SshRemote, remembered_logins};

/// Has a line `USER@HOST` for each host that was reached as a named user.
const FILE: &str = "/var/opt/dsau/clog_wizard.logins";

pub(super) struct Logins {
    remote: SshRemote,
    file: PathBuf,
    named: RefCell<Vec<Host>>,
    stored: RefCell<Vec<Host>>,
    of_csync: Vec<Host>,
}

fn find<'a>(hosts: &'a [Host], name: &str) -> Option<&'a Host> {
    hosts
        .iter()
        .rfind(|host| host.user.is_some() && same_name(&host.name, name))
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

impl Logins {
    pub fn read(paths: &Paths, remote: SshRemote) -> Logins {
        let file = paths.at(FILE);
        let stored = read_file(&file).inspect_err(|error| warn("read", &file, error));
        Logins {
            remote,
            file,
            named: RefCell::default(),
            stored: RefCell::new(stored.unwrap_or_default()),
            of_csync: remembered_logins(paths),
        }
    }

    /// Returns the hosts without their users, which count from now on.
    pub fn take(&self, mut hosts: Vec<Host>) -> Vec<Host> {
        for host in hosts.iter_mut().filter(|host| host.user.is_some()) {
            self.named.borrow_mut().push(Host {
                port: None,
                ..host.clone()
            });
            host.user = None;
        }
        hosts
    }

    /// Stores the users that have worked on these hosts. csync_wizard may forget its own.
    fn remember<'a>(&self, reached: impl Iterator<Item = &'a str>) -> io::Result<()> {
        let (named, mut stored) = (self.named.borrow(), self.stored.borrow_mut());
        let of_csync = |name| find(&self.of_csync, name).filter(|_| find(&stored, name).is_none());
        let mut new: Vec<&Host> = reached
            .filter_map(|name| find(&named, name).or_else(|| of_csync(name)))
            .collect();
        new.retain(|login| !stored.contains(login));
        if new.is_empty() {
            return Ok(());
        }
        // Another run may have added logins, and a file that cannot be read must not be replaced.
        *stored = read_file(&self.file)?;
        for login in new {
            stored.retain(|old| !same_name(&old.name, &login.name));
            stored.push(login.clone());
        }
        let text: String = stored.iter().map(|login| login.to_string() + "\n").collect();
        sys::replace(&self.file, text.as_bytes(), 0o600)
    }
}

impl ScriptRunner for Logins {
    fn run(&self, call: &ScriptCall) -> Result<ScriptOutput, RemoteError> {
        let result = self.run_all(std::slice::from_ref(call)).pop();
        result.unwrap_or_else(|| Err(io::Error::other("no answer").into()))
    }

    fn run_all(&self, calls: &[ScriptCall]) -> Vec<Result<ScriptOutput, RemoteError>> {
        for call in calls {
            let (named, stored) = (self.named.borrow(), self.stored.borrow());
            let lists = [&named[..], &stored, &self.of_csync];
            if let Some(user) = lists.iter().find_map(|hosts| find(hosts, &call.host)?.user.clone()) {
                self.remote.set_user(&call.host, &user);
            }
        }
        let results = self.remote.run_all(calls);
        let reached = calls.iter().zip(&results).filter(|(_, result)| result.is_ok());
        if let Err(error) = self.remember(reached.map(|(call, _)| call.host.as_str())) {
            warn("update", &self.file, &error);
        }
        results
    }

    /// Only one that is named now.
    fn user(&self, host: &str) -> Option<String> {
        find(&self.named.borrow(), host)?.user.clone()
    }

    fn set_port(&self, host: &str, port: u16) {
        self.remote.set_port(host, port);
    }
}
