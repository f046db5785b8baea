//! Runs fixed shell scripts as root on other hosts, over ssh. Tests replace [`ScriptRunner`].
//!
//! A host key is *pinned* if a known_hosts file has it. It may be pinned under the host's full name or under its short name, the part
//! before the first dot, so [`SshRemote`] tries both.

mod calls;
mod sudo;

use std::cell::{OnceCell, RefCell};
use std::collections::{HashMap, HashSet};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

pub use crate::process::ScriptOutput;
use crate::process::run_with_input;
use calls::{SshCall, fan_out};
use dsau_base::hosts::{Host, HostName};
use dsau_base::sys::child;
use dsau_base::sys::names::{addresses_of, canonical_name};
use dsau_base::text::same_host;
use dsau_fanout::ssh::known_hosts::{HostConfig, Pinned, alias_option};
use dsau_fanout::ssh::{self, Cause, MultiplexOptions, SshFailure};
pub use sudo::PasswordPrompt;
use sudo::Sudo;

/// The wrapper of a script on this host.
pub const LOCAL_WRAPPER: &str = include_str!("remote/locked.sh");
/// The wrappers for other hosts first write this mark to standard error. It proves that the command has started: a login shell can end
/// with status 0 without running the command.
const STARTED: &[u8] = b"dsau-step";
/// The wrapper of a script on another host.
const REMOTE_WRAPPER: &str = concat!(
    include_str!("remote/started.sh"),
    include_str!("remote/decode.sh"),
    include_str!("remote/locked.sh")
);
/// The wrapper of a script below sudo.
const SUDO_WRAPPER: &str = concat!(include_str!("remote/started.sh"), include_str!("remote/locked.sh"));

/// How many hosts are served at once. Each may have its own input, which is an open file.
const MAX_PARALLEL_INPUTS: usize = 400;

/// A fixed script for one host, and its data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptCall {
    pub host: String,
    /// Run by `/bin/sh` as root.
    pub script: &'static str,
    /// The positional parameters of the script.
    pub args: Vec<String>,
    pub stdin: Arc<[u8]>,
}

/// Why a script did not run.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// ssh could not connect or log in.
    #[error("{0}")]
    Unreachable(SshFailure),
    /// sudo has not let the script start. The text is the last line of its output.
    #[error("sudo failed there: {0}")]
    Sudo(String),
    /// ssh could not be started, or timed out.
    #[error("cannot run ssh: {0}")]
    Io(#[from] io::Error),
}

/// Runs scripts on hosts.
pub trait ScriptRunner {
    /// Runs a script on one host. A script that fails is not an error but a status in [`ScriptOutput`].
    fn run(&self, call: &ScriptCall) -> Result<ScriptOutput, RemoteError>;

    /// Runs scripts on many hosts, in parallel where possible. Results are in the order of the calls.
    fn run_all(&self, scripts: &[ScriptCall]) -> Vec<Result<ScriptOutput, RemoteError>> {
        scripts.iter().map(|call| self.run(call)).collect()
    }

    /// Reaches a host at this ssh port from now on.
    fn set_port(&self, _host: &str, _port: u16) {}

    /// The port that was set for a host.
    fn port(&self, _host: &str) -> Option<u16> {
        None
    }

    /// Logs in to a host as this user from now on, who becomes root with sudo.
    fn set_user(&self, _host: &str, _user: &str) {}

    /// The user that was set for a host.
    fn user(&self, _host: &str) -> Option<String> {
        None
    }

    /// Gives ssh another name of a host from now on, if ssh_config(5) has a section for that name alone.
    fn set_alias(&self, _host: &str, _alias: &str) {}

    /// The name that ssh gets for a host, if one was set.
    fn alias(&self, _host: &str) -> Option<String> {
        None
    }

    /// A host with its port, and its user unless that is root.
    fn login(&self, host: &str) -> Host {
        Host {
            name: host.to_string(),
            user: self.user(host).filter(|user| user != "root"),
            port: self.port(host),
        }
    }

    /// As [`ScriptRunner::login`], under the name by which ssh knows the host's key.
    fn ssh_login(&self, host: &str) -> Host {
        self.login(host)
    }

    /// Connects to this address from now on, and expects the host key of `host` there.
    fn set_address(&self, _host: &str, _address: IpAddr) {}

    /// The address that was set for a host.
    fn address(&self, _host: &str) -> Option<IpAddr> {
        None
    }

    /// The name or address that ssh_config(5) has for a host.
    fn target(&self, _host: &str) -> Option<String> {
        None
    }

    /// How ssh reaches a host with all that was set for it.
    fn ssh_config(&self, _host: &str) -> Option<HostConfig> {
        None
    }

    /// Whether [`ScriptRunner::set_up_logins`] can ask somebody.
    fn can_set_up_logins(&self) -> bool {
        false
    }

    /// Sets up root's ssh login on hosts, which asks on the terminal.
    fn set_up_logins(&self, _hosts: &[String]) {}
}

/// A callback that gets the number of finished hosts and the number of all hosts.
pub type Progress = Box<dyn Fn(usize, usize)>;

/// Uses the system's ssh without prompts, so that ssh_config, agents and jump hosts work. Hosts are served in parallel like
/// those of cexec, and one connection serves all steps.
#[derive(Default)]
pub struct SshRemote {
    ssh: ssh::Ssh,
    progress: Option<Progress>,
    pinned: OnceCell<Pinned>,
    /// Hosts whose key is pinned under their short name.
    pinned_as_short: RefCell<HashSet<String>>,
    /// For each host that was looked up, whether its short name means another machine.
    namesakes: RefCell<HashMap<String, bool>>,
    ports: RefCell<HashMap<String, u16>>,
    users: RefCell<HashMap<String, String>>,
    addresses: RefCell<HashMap<String, IpAddr>>,
    aliases: RefCell<HashMap<String, String>>,
    config: OnceCell<ssh::user_config::UserConfig>,
    /// The hosts for which [`SshRemote::let_proxy_ask`] has logged in.
    asked: RefCell<HashSet<String>>,
    sudo: Sudo,
    /// csshsetup(1), if there is a terminal to ask on.
    csshsetup: Option<PathBuf>,
}

impl SshRemote {
    /// Logs in as root, unless a host has a user. `keep`: connections stay open for the next step.
    pub fn new(keep: Option<MultiplexOptions>, progress: Option<Progress>) -> Self {
        SshRemote {
            ssh: ssh::Ssh {
                user: Some("root".to_string()),
                multiplex: keep,
                ..ssh::Ssh::default()
            },
            progress,
            ..SshRemote::default()
        }
    }

    /// Offers to set up missing logins with this csshsetup(1).
    pub fn with_csshsetup(mut self, program: Option<PathBuf>) -> Self {
        self.ssh.waits_for_prompts = program.is_some();
        self.csshsetup = program;
        self
    }

    /// Asks for a password, once, if sudo needs one on any host.
    pub fn with_password_prompt(mut self, prompt: PasswordPrompt) -> Self {
        self.sudo.prompt = Some(prompt);
        self
    }

    /// Prepares a connection. With `short`, ssh is started with the short name, because the key may be pinned under that name, even in a
    /// file that ssh reads only for it. `HostName` still makes ssh connect to the full name, or to the address that the host has moved to.
    fn ssh_call<'a>(&'a self, call: &'a ScriptCall, short: bool) -> SshCall<'a> {
        let mut ssh = self.ssh.clone();
        let mut host = self.login(&call.host);
        let moved = self.addresses.borrow().get(&call.host).map(IpAddr::to_string);
        if let Some(alias) = self.alias(&call.host) {
            host.name = alias;
        } else if short || moved.is_some() {
            let short_name = HostName::new(&call.host).short();
            let target = moved.as_ref().unwrap_or(&call.host);
            ssh.options.push(format!("HostName={target}"));
            ssh.options.push(alias_option(short_name, host.port));
            host.name = short_name.to_string();
        }

        let password = self.sudo.password_for(&call.host);
        SshCall {
            call,
            host,
            ssh,
            password,
        }
    }

    /// Whether to try the short name first. That is so if the short name has worked before, or if a key is pinned for the short name but
    /// not for the full one. It saves a connection that would fail with an unknown key.
    fn short_first(&self, host: &str) -> bool {
        let short = HostName::new(host).short();
        if short == host {
            return false;
        }

        let pinned = self
            .pinned
            .get_or_init(|| match nix::unistd::User::from_uid(nix::unistd::geteuid()) {
                Ok(Some(user)) => Pinned::look(&user.dir),
                _ => Pinned::default(),
            });
        if self.pinned_as_short.borrow().contains(host) {
            return true;
        }

        let only_short_is_pinned = pinned.has(short) && !pinned.has(host);
        only_short_is_pinned && !self.has_namesake(host)
    }

    /// Whether the short name of `host` means another machine, as when `host` is `web1.a.example` and `web1` resolves to
    /// `web1.b.example`. A key that is pinned under the short name is then not this host's.
    fn has_namesake(&self, host: &str) -> bool {
        let look_up = || {
            let Some(name) = canonical_name(HostName::new(host).short()) else {
                return false;
            };
            if HostName::new(&name).domain().is_none() || same_host(&name, host) {
                return false;
            }
            let addresses = addresses_of(&name);
            !addresses_of(host).iter().any(|address| addresses.contains(address))
        };
        *self.namesakes.borrow_mut().entry(host.into()).or_insert_with(look_up)
    }

    /// Steps run in the background, where a jump host or proxy cannot ask for a code. So the connection that they share is opened in the
    /// foreground first. If that fails, the step reports why.
    fn let_proxy_ask(&self, call: &SshCall<'_>) {
        let is_due = call.ssh.multiplex.is_some() && call.ssh.may_be_asked(&call.host.name);
        if !is_due || !self.asked.borrow_mut().insert(call.host.to_string()) {
            return;
        }

        let argv = call.ssh.launch(&call.host, &["true".into()]).with_master().argv;
        let mut command = Command::new(&call.ssh.program);
        command
            .args(argv.iter().skip(1))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let _ = child::status(&mut command, 2 * Duration::from_secs(ssh::PROMPT_SECONDS.into()));
    }

    /// Runs one batch. Hosts whose sudo wants a password are tried once more. `before` and `total` are only for the progress display:
    /// `before` of `total` hosts were done in earlier batches.
    fn run_batch(&self, scripts: &[ScriptCall], before: usize, total: usize) -> Vec<Result<ScriptOutput, RemoteError>> {
        let mut results = self.log_in(scripts, before, total);

        let gets_password = |place: &usize| self.sudo.grants_password(&scripts[*place].host, &results[*place]);
        let places: Vec<usize> = (0..scripts.len()).filter(gets_password).collect();
        if !places.is_empty() {
            let again: Vec<ScriptCall> = places.iter().map(|place| scripts[*place].clone()).collect();
            for (place, result) in places.into_iter().zip(self.log_in(&again, 0, again.len())) {
                results[place] = result;
            }
        }
        results
    }

    /// Runs each script under the name of its host that is likely to have a pinned key, and if that fails, under the other name.
    fn log_in(&self, scripts: &[ScriptCall], before: usize, total: usize) -> Vec<Result<ScriptOutput, RemoteError>> {
        let uses_short_name: Vec<bool> = scripts.iter().map(|call| self.short_first(&call.host)).collect();
        let calls: Vec<SshCall<'_>> = scripts
            .iter()
            .zip(&uses_short_name)
            .map(|(call, &short)| self.ssh_call(call, short))
            .collect();
        let on_done = |done: usize| {
            if let Some(progress) = &self.progress {
                progress(before + done, total);
            }
        };
        for call in &calls {
            self.let_proxy_ask(call);
        }
        // The progress is shown at once, because a host that is down reports only after the time-out of the connection.
        on_done(0);
        let mut results = fan_out(&calls, &on_done);

        // Hosts with an unknown key are tried again under their other name. A host has none if its name has no domain, or if ssh gets an
        // alias for it. `places` has the index in `scripts` of each call in `again`.
        let mut places = Vec::new();
        let mut again = Vec::new();
        for (place, (call, result)) in scripts.iter().zip(&results).enumerate() {
            if let Err(RemoteError::Unreachable(trouble)) = result
                && trouble.cause == Cause::HostKeyUnknown
                && HostName::new(&call.host).short() != call.host
                && self.alias(&call.host).is_none()
            {
                places.push(place);
                again.push(self.ssh_call(call, !uses_short_name[place]));
            }
        }

        if !again.is_empty() {
            for (place, result) in places.into_iter().zip(fan_out(&again, &|_| {})) {
                let host = &scripts[place].host;
                if uses_short_name[place] {
                    // The second attempt used the full name. Its result counts even if it failed, so that an error names the full name.
                    results[place] = result;
                    self.pinned_as_short.borrow_mut().remove(host);
                } else if !matches!(result, Err(RemoteError::Unreachable(_))) {
                    // The second attempt used the short name and has logged in, so later calls try that name first.
                    results[place] = result;
                    self.pinned_as_short.borrow_mut().insert(host.clone());
                }
            }
        }
        results
    }
}

impl ScriptRunner for SshRemote {
    fn run(&self, call: &ScriptCall) -> Result<ScriptOutput, RemoteError> {
        let mut results = self.run_batch(std::slice::from_ref(call), 0, 1);
        results
            .pop()
            .unwrap_or_else(|| Err(io::Error::other("no answer").into()))
    }

    fn run_all(&self, scripts: &[ScriptCall]) -> Vec<Result<ScriptOutput, RemoteError>> {
        let mut results = Vec::with_capacity(scripts.len());
        for batch in scripts.chunks(MAX_PARALLEL_INPUTS) {
            results.extend(self.run_batch(batch, results.len(), scripts.len()));
        }
        results
    }

    fn set_port(&self, host: &str, port: u16) {
        self.ports.borrow_mut().insert(host.to_string(), port);
    }

    fn port(&self, host: &str) -> Option<u16> {
        self.ports.borrow().get(host).copied()
    }

    fn set_user(&self, host: &str, user: &str) {
        self.users.borrow_mut().insert(host.to_string(), user.to_string());
    }

    fn user(&self, host: &str) -> Option<String> {
        self.users.borrow().get(host).cloned()
    }

    fn set_alias(&self, host: &str, alias: &str) {
        let config = self.config.get_or_init(ssh::user_config::read);
        if config.has_own_section(alias, host) {
            self.aliases.borrow_mut().insert(host.to_string(), alias.to_string());
        }
    }

    fn alias(&self, host: &str) -> Option<String> {
        self.aliases.borrow().get(host).cloned()
    }

    fn ssh_login(&self, host: &str) -> Host {
        let name = if self.short_first(host) {
            HostName::new(host).short()
        } else {
            host
        };
        Host {
            name: self.alias(host).unwrap_or_else(|| name.to_string()),
            ..self.login(host)
        }
    }

    fn set_address(&self, host: &str, address: IpAddr) {
        self.addresses.borrow_mut().insert(host.to_string(), address);
    }

    fn address(&self, host: &str) -> Option<IpAddr> {
        self.addresses.borrow().get(host).copied()
    }

    fn target(&self, host: &str) -> Option<String> {
        let output = run_with_input(Command::new(&self.ssh.program).args(["-G", "--", host]), b"").ok()?;
        let config = HostConfig::parse(&String::from_utf8_lossy(&output.stdout), Path::new("/"));
        let is_other_name = !config.hostname.eq_ignore_ascii_case(host);
        is_other_name.then_some(config.hostname)
    }

    fn ssh_config(&self, host: &str) -> Option<HostConfig> {
        let call = ScriptCall {
            host: host.into(),
            ..ScriptCall::default()
        };
        let SshCall { host, mut ssh, .. } = self.ssh_call(&call, self.short_first(host));
        ssh.multiplex = None;
        let argv = ssh.launch(&host, &[]).argv;
        let output = run_with_input(Command::new(&ssh.program).arg("-G").args(argv.iter().skip(1)), b"").ok()?;
        let config = HostConfig::parse(&String::from_utf8_lossy(&output.stdout), Path::new("/"));
        (!config.hostname.is_empty()).then_some(config)
    }

    fn can_set_up_logins(&self) -> bool {
        self.csshsetup.is_some()
    }

    #[expect(clippy::disallowed_methods, reason = "it asks on the terminal")]
    fn set_up_logins(&self, hosts: &[String]) {
        let Some(program) = &self.csshsetup else { return };
        // csshsetup reports each host itself, and the next step shows which logins work.
        if let Err(error) = Command::new(program).args(hosts).status() {
            ::log::warn!("cannot run {}: {error}", program.display());
        }
    }
}

#[cfg(test)]
mod tests;
