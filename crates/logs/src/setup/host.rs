//! Runs `clog_host`, the script that sets up one host for log collection, on this system and over ssh on others.

use std::path::Path;
use std::process::Command;

use dsau_base::hosts::{Host, HostName, kernel_host_name};
use dsau_base::text::same_host;
use dsau_fanout::ssh;
use dsau_fanout::ssh::known_hosts::{HostConfig, PublicKey};
use dsau_setup::process::{ScriptOutput, run_with_input};
use dsau_setup::remote::{RemoteError, ScriptCall};

use super::{HostError, SetupError, Wizard};
use crate::store::{HostEntry, Roster, SSH_PORT};
use dsau_transfer::keys::KeyStore;
use dsau_transfer::route::LinkRecord;

const PROGRAM: &str = "/opt/dsau/libexec/clog_host";
const REMOTE_COMMAND: &str = "exec /opt/dsau/libexec/clog_host \"$@\"";
/// The shell's status for a missing program.
const NOT_FOUND: i32 = 127;
/// The status of `clog_host allow` for a key whose type sshd refuses.
const KEY_TYPE_REFUSED: i32 = 3;

/// The name of this system, without its domain.
pub(super) fn own_name() -> String {
    HostName::new(&kernel_host_name()).short().to_ascii_lowercase()
}

pub(super) fn is_own(name: &str) -> bool {
    let own = own_name();
    let is_full_name = || dsau_base::sys::names::canonical_name(&own).is_some_and(|full| same_host(&full, name));
    same_host(name, &own) || (same_host(HostName::new(name).short(), &own) && is_full_name())
}

/// Runs a local program that must succeed.
pub(super) fn run(command: &mut Command) -> Result<(), SetupError> {
    let message = match run_with_input(command, b"") {
        Ok(output) if output.status == 0 => return Ok(()),
        Ok(output) if output.stderr.is_empty() => output.last_line(),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_string(),
        Err(error) => error.to_string(),
    };
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    let program = program.to_string_lossy().into_owned();
    Err(SetupError::Program { program, message })
}

/// The name of a host's directory.
pub(super) fn stored_name(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// The roster's entry for a member of the cluster: the entry with exactly its name, or else the only one with a like name or alias. The
/// resolver is not asked, because a node's name may lead to a private network.
pub(super) fn of_member<'a>(roster: &'a Roster, member: &Host) -> Option<&'a HostEntry> {
    let is_alike = |name: &String| HostName::new(&member.name).is_alike(name);
    let mut alike = roster
        .hosts
        .iter()
        .filter(|entry| is_alike(&entry.name) || roster.aliases(&entry.name).any(is_alike));
    if let Some(exact) = alike.clone().find(|entry| same_host(&entry.name, &member.name)) {
        return Some(exact);
    }
    let first = alike.next()?;
    let is_unique = alike.next().is_none();
    is_unique.then_some(first)
}

/// The key in the last line of the output; login scripts can print lines before it.
pub(super) fn key_in(output: &str) -> Result<PublicKey, HostError> {
    output
        .lines()
        .last()
        .and_then(PublicKey::parse)
        .ok_or(HostError::InvalidKey)
}

/// How the wizard reaches a listed host.
pub(super) fn of_entry(entry: &HostEntry) -> Host {
    Host {
        name: entry.name.clone(),
        user: None,
        port: (entry.port != SSH_PORT).then_some(entry.port),
    }
}

/// The problems that `clog_host` has printed.
pub(super) fn warnings_in(output: &str) -> impl Iterator<Item = String> {
    output
        .lines()
        .filter_map(|line| line.strip_prefix("warning: "))
        .map(crate::report::printable)
}

/// The standard output of a script that has succeeded, or the error that its status and last message stand for.
pub(super) fn result(output: Result<ScriptOutput, RemoteError>) -> Result<String, HostError> {
    let output = output?;
    let message = dsau_base::log::clean(&output.last_line());
    match output.status {
        0 => Ok(String::from_utf8_lossy_owned(output.stdout)),
        NOT_FOUND => Err(HostError::NotInstalled),
        KEY_TYPE_REFUSED => Err(HostError::KeyType(message)),
        _ => Err(HostError::Script(message)),
    }
}

impl Wizard<'_> {
    fn locally(&self, args: &[&str]) -> Result<String, HostError> {
        let output = run_with_input(Command::new(self.paths.at(PROGRAM)).args(args), b"");
        result(output.map_err(RemoteError::from))
    }

    /// Runs `clog_host` on this system, and returns its output.
    pub(super) fn on_this_host(&self, args: &[&str]) -> Result<String, SetupError> {
        let host = own_name();
        self.locally(args).map_err(|source| SetupError::Host { host, source })
    }

    /// The link of a host, if this system is its master and has it on the route ssh.
    pub(super) fn link(&self, host: &Host) -> Option<LinkRecord> {
        KeyStore::at(self.paths.ppkeys()).link(&host.name).ok().flatten()
    }

    /// The address and port at which the wizard reaches a host: those of its link, or else by root's ssh configuration.
    pub(super) fn endpoint(&self, host: &Host) -> (String, u16) {
        if let Some(link) = self.link(host) {
            return (link.login.host, link.login.port);
        }

        let name = self.remote.alias(&host.name).unwrap_or_else(|| host.name.clone());
        let mut command = Command::new(ssh::program("DSAU_SSH", "ssh"));
        let output = run_with_input(command.args(["-G", "--", &name]), b"").unwrap_or_default();
        let config = HostConfig::parse(&String::from_utf8_lossy(&output.stdout), Path::new("/"));
        let address = match self.remote.address(&host.name) {
            Some(address) => address.to_string(),
            None if Host::named(&config.hostname).is_ok() => config.hostname,
            None => name,
        };
        (address, host.port.unwrap_or(config.port))
    }

    /// Runs `clog_host`, and returns the output of each host, in their order.
    pub(super) fn on_hosts(&self, hosts: &[Host], args: &[&str]) -> Vec<Result<String, HostError>> {
        self.run_on(hosts, REMOTE_COMMAND, args, || self.locally(args))
    }

    /// Runs a script on the hosts, and returns their outputs in order. For this system, `locally` is called instead.
    pub(super) fn run_on(
        &self,
        hosts: &[Host],
        script: &'static str,
        args: &[&str],
        locally: impl Fn() -> Result<String, HostError>,
    ) -> Vec<Result<String, HostError>> {
        let is_local: Vec<bool> = hosts.iter().map(|host| is_own(&host.name)).collect();
        let mut calls = Vec::new();
        for (host, &is_local) in hosts.iter().zip(&is_local) {
            if is_local {
                continue;
            }
            if let Some(port) = host.port {
                self.remote.set_port(&host.name, port);
            }
            calls.push(ScriptCall {
                host: host.name.clone(),
                script,
                args: args.iter().map(|arg| arg.to_string()).collect(),
                stdin: [].into(),
            });
        }

        let mut remote = self.remote.run_all(&calls).into_iter().map(result);
        // Put the local and the remote results back into the order of `hosts`.
        is_local
            .into_iter()
            .filter_map(|is_local| if is_local { Some(locally()) } else { remote.next() })
            .collect()
    }
}
