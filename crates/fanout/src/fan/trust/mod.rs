//! The ssh keys and host keys by which one machine can run commands on others, and members of a cluster on each other:
//! checks them and sets them up. Asks no questions; ssh itself may ask for a password.
//!
//! To *pin* a host key is to record it in a known_hosts file. A *group file* is a small known_hosts file in `~/.ssh/dsau/known_hosts.d`
//! for one group of hosts. *Members* are hosts that are to trust each other.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub mod check;
pub mod files;
pub mod password;
pub mod peers;
mod scan;
pub mod setup;

use super::{HostOutput, Input, Job, Options, Spool, State, StopSignals, collect, collect_with_progress};
use crate::ssh::known_hosts::{self, HostConfig, PublicKey};
use crate::ssh::{self, Launch, Ssh};
use dsau_base::hosts::Host;

/// The types of user keys, as ssh-keygen names them. Where there is no key, the first one that ssh-keygen allows is made.
pub const TYPES: [&str; 3] = ["ed25519", "ecdsa", "rsa"];

/// How much output of a host is kept, in bytes: enough for a line for each of 10,000 members.
const OUTPUT_LIMIT: usize = 1 << 20;

const COLLECT: &str = include_str!("collect.sh");
const REACH: &str = include_str!("reach.sh");

/// How often a host is tried that penalises failed logins: for about a minute, see [`super::Options::retries`].
const PENALTY_RETRIES: u32 = 8;

/// Checks and sets up trust.
#[derive(Clone)]
pub struct Trust<'a> {
    /// How ssh is called. Host keys are always checked strictly.
    pub ssh: Ssh,
    /// Window and time-outs.
    pub options: Options,
    /// The home directory of the user here.
    pub home: PathBuf,
    /// The name of the group file for new hosts: `hosts`, or the name of a cluster.
    pub group: String,
    /// The type that the users' keys must have. None: the first default key that exists.
    pub key_type: Option<String>,
    /// Stops a run.
    pub stop: Option<&'a StopSignals>,
    /// Called with the name of the step, the number of hosts done and their total.
    pub progress: Option<&'a dyn Fn(&str, usize, usize)>,
}

/// The keys of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its user's public key, with comment.
    pub key: String,
    /// The host keys in the usual files of the member. Its sshd does not necessarily use them.
    pub host_keys: Vec<PublicKey>,
}

impl Trust<'_> {
    /// The settings for ssh, with strict checking of host keys. With `batch`, ssh never asks for a password.
    fn ssh(&self, batch: bool) -> Ssh {
        let mut ssh = self.ssh.clone();
        ssh.batch = batch;
        ssh.options.push("StrictHostKeyChecking=yes".into());
        ssh
    }

    /// Retries hosts that close connections before the login. OpenSSH 9.8 and later do so for some seconds after failed logins
    /// (`PerSourcePenalties` in sshd_config(5)).
    pub fn with_penalty_retries(&self) -> Self {
        let mut patient = self.clone();
        patient.options.retries = PENALTY_RETRIES;
        patient
    }

    /// Runs something on this machine.
    fn run_here(&self, jobs: &[Job]) -> io::Result<Vec<HostOutput>> {
        let mut options = self.options.clone();
        options.own_commands = true;
        collect(jobs, &options, self.stop, OUTPUT_LIMIT)
    }

    /// `step`: what is being done, for the progress.
    fn run(&self, step: &str, jobs: &[Job], mut options: Options) -> io::Result<Vec<HostOutput>> {
        options.own_commands = true;
        let on_done = |done| {
            if let Some(progress) = self.progress {
                progress(step, done, jobs.len());
            }
        };
        collect_with_progress(jobs, &options, self.stop, OUTPUT_LIMIT, &on_done)
    }

    fn on_each(&self, step: &str, hosts: &[Host], command: &[OsString], input: Input) -> io::Result<Vec<HostOutput>> {
        let ssh = Arc::new(self.ssh(true));
        let command = command.into();
        let job = |host: &Host| Job::over(&ssh, host.clone(), &command, input.clone());
        let jobs: Vec<Job> = hosts.iter().map(job).collect();
        self.run(step, &jobs, self.options.clone())
    }

    /// Whether each host accepts this user's key.
    pub fn check(&self, hosts: &[Host]) -> io::Result<Vec<State>> {
        let answers = self.on_each("logging in", hosts, &["true".into()], Input::Nothing)?;
        Ok(answers.into_iter().map(|answer| answer.report.state).collect())
    }

    /// The configuration of ssh for each host (`ssh -G`).
    pub fn effective(&self, hosts: &[Host]) -> io::Result<Vec<HostConfig>> {
        let job = |host: &Host| {
            let mut launch = self.ssh.launch(host, &[]);
            launch.argv.insert(1, "-G".into());
            launch.ssh = false;
            Job {
                host: host.clone(),
                start: launch.into(),
                input: Input::Nothing,
            }
        };
        let answers = self.run_here(&hosts.iter().map(job).collect::<Vec<_>>())?;
        let read = |(answer, host): (&HostOutput, &Host)| {
            let text = String::from_utf8_lossy(&answer.out);
            // For an ssh without `-G`: the host as it was named.
            let fallback = format!("hostname {}\nport {}\n", host.name, host.port.unwrap_or(22));
            let has_config = answer.report.state.is_ok() && text.contains("hostname ");
            HostConfig::parse(if has_config { &text } else { &fallback }, &self.home)
        };
        Ok(answers.iter().zip(hosts).map(read).collect())
    }

    /// The user's public key as a line for authorized_keys: one of the wanted type, else the first that ssh tries. Makes one
    /// without a passphrase if there is none. `identities`: the private keys that ssh tries for the host.
    pub fn own_key(&self, identities: &[PathBuf]) -> io::Result<String> {
        let dir = self.home.join(".ssh");
        known_hosts::make_dir(&dir)?;
        let kind = self.key_type.as_deref();
        let preferred = preferred_key(&dir, kind, identities);
        // If the user has named a type, only the key of that type will do. Otherwise any key that ssh tries will.
        let others = if kind.is_none() { identities } else { &[] };
        let existing = std::iter::once(&preferred).chain(others).find(|file| file.exists());
        let file = match existing {
            Some(file) => file.clone(),
            None => self.make_first_key(&dir, preferred)?,
        };
        self.public_line(&file)
    }

    /// Makes the wanted key. Where the user has named no type and ssh-keygen refuses the usual one, as in FIPS mode, makes
    /// one of the next type. Gives its file.
    fn make_first_key(&self, dir: &Path, wanted: PathBuf) -> io::Result<PathBuf> {
        let kind = self.key_type.as_deref().unwrap_or(type_of(&wanted));
        let Err(error) = self.make_key(&wanted, kind) else {
            return Ok(wanted);
        };

        if self.key_type.is_none() && kind == TYPES[0] {
            // A default name such as `id_ed25519` changes with the type. A name from the ssh configuration stays.
            let is_usual = wanted == dir.join(format!("id_{kind}"));
            for kind in &TYPES[1..] {
                let file = if is_usual {
                    dir.join(format!("id_{kind}"))
                } else {
                    wanted.clone()
                };
                if self.make_key(&file, kind).is_ok() {
                    return Ok(file);
                }
            }
        }
        Err(error)
    }

    /// A host in FIPS mode refuses an Ed25519 key even if it is installed. Returns the private key files of other types to try in the place
    /// of the public key `refused`, best first. The files need not exist yet.
    fn substitutes(&self, refused: &str, identities: &[PathBuf]) -> Vec<PathBuf> {
        // The user insists on a type, or the type cannot be the cause.
        if self.key_type.is_some() || !is_ed25519(refused) {
            return Vec::new();
        }
        // If the refused key has a passphrase, that is the likelier cause. A key without a `.pub` file may be the refused one.
        let may_be_refused =
            |file: &&PathBuf| read_public_key(file).is_none_or(|line| line == refused) && file.exists();
        if identities.iter().filter(may_be_refused).any(|file| self.locked(file)) {
            return Vec::new();
        }

        // Existing keys come first, and then the default files that ssh would try if they were made.
        let usable = |file: &&PathBuf| {
            file.exists() && read_public_key(file).is_some_and(|line| !is_ed25519(&line)) && !self.locked(file)
        };
        let missing = TYPES[1..]
            .iter()
            .map(|kind| self.home.join(format!(".ssh/id_{kind}")))
            .filter(|file| identities.contains(file) && !file.exists());
        identities.iter().filter(usable).cloned().chain(missing).collect()
    }

    /// The public key of one of [`Trust::substitutes`], which is made if it does not exist.
    fn substitute_key(&self, file: &Path) -> io::Result<String> {
        if !file.exists() {
            self.make_key(file, type_of(file))?;
        }
        self.public_line(file)
    }

    fn public_line(&self, file: &Path) -> io::Result<String> {
        match read_public_key(file) {
            Some(line) => Ok(line),
            None => self.keygen(&["-y".into(), "-P".into(), "".into(), "-f".into(), file.into()]),
        }
    }

    /// All public keys of the user, as lines for authorized_keys.
    pub fn own_keys(&self, identities: &[PathBuf]) -> Vec<String> {
        let mut keys: Vec<String> = TYPES
            .iter()
            .map(|kind| self.home.join(format!(".ssh/id_{kind}")))
            .chain(identities.iter().cloned())
            .filter_map(|file| read_public_key(&file))
            .collect();
        keys.sort();
        keys.dedup();
        keys
    }

    fn make_key(&self, file: &Path, kind: &str) -> io::Result<()> {
        let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten();
        let user = user.map_or_else(|| "root".to_string(), |user| user.name);
        let comment = format!("{user}@{}", dsau_base::hosts::kernel_host_name());
        let made = self.keygen(&[
            "-q".into(),
            "-t".into(),
            kind.into(),
            "-N".into(),
            "".into(),
            "-C".into(),
            comment.into(),
            "-f".into(),
            file.into(),
        ]);
        match made {
            // Another process has made it at the same time.
            Err(_) if file.exists() => Ok(()),
            other => other.map(drop),
        }
    }

    /// Runs ssh-keygen, and returns the last line of its output.
    fn keygen(&self, arguments: &[OsString]) -> io::Result<String> {
        self.keygen_all(arguments).map(|text| last_line(text.as_bytes()))
    }

    /// Runs ssh-keygen, and returns all of its output.
    fn keygen_all(&self, arguments: &[OsString]) -> io::Result<String> {
        let mut argv = vec![ssh::program("DSAU_SSH_KEYGEN", "ssh-keygen").into()];
        argv.extend_from_slice(arguments);
        let job = local_job(argv, Input::Nothing);
        match self.run_here(&[job])?.pop() {
            Some(answer) if answer.report.state.is_ok() => Ok(String::from_utf8_lossy(&answer.out).into_owned()),
            Some(answer) => Err(io::Error::other(format!("ssh-keygen: {}", reason(&answer)))),
            None => Err(io::Error::other("ssh-keygen did not run")),
        }
    }

    /// Removes the keys of a name from a known_hosts file, which ssh-keygen keeps as `FILE.old`.
    pub fn remove_key(&self, name: &str, file: &Path) -> io::Result<()> {
        let action = |option: &str| -> [OsString; 4] { [option.into(), name.into(), "-f".into(), file.into()] };
        // ssh-keygen fails when the file does not have the name.
        match self.keygen_all(&action("-F")) {
            Ok(found) if !found.is_empty() => self.keygen_all(&action("-R")).map(drop),
            _ => Ok(()),
        }
    }

    /// The keys of hosts that accept this user. `substitute`: the type of a key to take in the place of the Ed25519 key.
    fn collect(&self, hosts: &[Host], substitute: Option<&str>) -> io::Result<Vec<Result<Member, String>>> {
        let kind = substitute.or(self.key_type.as_deref()).unwrap_or_default();
        let purpose: &[u8] = if substitute.is_some() { b"substitute" } else { b"" };
        let answers = self.on_each(
            "collecting keys",
            hosts,
            &ssh::multiline_script(COLLECT, &[kind.as_bytes(), purpose]),
            Input::Nothing,
        )?;
        Ok(answers.iter().map(member).collect())
    }

    /// Tries ssh from every member to every other one. Gives for each the members that it does not reach, and why.
    fn matrix(&self, hosts: &[Host]) -> io::Result<Vec<Result<Vec<(String, String)>, String>>> {
        let mut text = String::new();
        for host in hosts {
            let port = host.port.map_or_else(|| "-".to_string(), |port| port.to_string());
            let user = host.user.as_deref().or(self.ssh.user.as_deref()).unwrap_or("-");
            text.push_str(&format!("{port} {user} {}\n", host.name));
        }

        let input = Input::Spool(Arc::new(Spool::of(text.as_bytes())?));
        let answers = self.on_each(
            "testing all connections",
            hosts,
            &ssh::multiline_script(REACH, &[]),
            input,
        )?;
        let read = |answer: &HostOutput| {
            let text = String::from_utf8_lossy(&answer.out).into_owned();
            let reached = text.lines().filter(|line| line.starts_with("ok ")).count();
            let mut unreached: Vec<(String, String)> = text
                .lines()
                .filter_map(|line| line.strip_prefix("no "))
                .map(|line| line.split_once(' ').unwrap_or((line, "")))
                .map(|(name, why)| (name.into(), why.into()))
                .collect();
            unreached.sort();
            if answer.report.state.is_ok() && reached + unreached.len() == hosts.len() {
                Ok(unreached)
            } else {
                Err(reason(answer))
            }
        };
        Ok(answers.iter().map(read).collect())
    }
}

/// The input for files.sh that gives every member the user keys and host keys of all members.
pub fn shared(members: &[(Host, &HostConfig, Member)]) -> String {
    let mut text = String::new();
    for (host, effective, member) in members {
        text.push_str(&format!("key {} {}\n", host.name, member.key));
        for key in &member.host_keys {
            // Pinned under the name in the list: members use that one.
            let known = known_hosts::known_name(&host.name, host.port.unwrap_or(effective.port));
            text.push_str(&format!("host {} {known} {key}\n", host.name));
        }
    }
    text
}

/// A job that runs a program on this machine.
fn local_job(argv: Vec<OsString>, input: Input) -> Job {
    Job {
        host: Host {
            name: "localhost".into(),
            user: None,
            port: None,
        },
        start: Launch::plain(argv).into(),
        input,
    }
}

/// Whether a line of authorized_keys without options has an Ed25519 key.
fn is_ed25519(key: &str) -> bool {
    key.starts_with("ssh-ed25519 ")
}

/// The line in the `.pub` file beside a private key.
fn read_public_key(file: &Path) -> Option<String> {
    let mut name = file.to_path_buf().into_os_string();
    name.push(".pub");
    let text = std::fs::read_to_string(Path::new(&name)).ok()?;
    let line = text.lines().next()?.trim();
    PublicKey::parse(line).map(|_| line.to_string())
}

/// Reads the output of collect.sh.
fn member(answer: &HostOutput) -> Result<Member, String> {
    if !answer.report.state.is_ok() {
        return Err(reason(answer));
    }

    let text = String::from_utf8_lossy(&answer.out).into_owned();
    let part = |what: &'static str| {
        text.lines()
            .filter_map(move |line| line.strip_prefix(what))
            .filter(|key| PublicKey::parse(key).is_some())
    };
    let key = part("key ").next().ok_or("it has no usable key pair")?;
    Ok(Member {
        key: key.trim().to_string(),
        host_keys: part("host ").filter_map(PublicKey::parse).collect(),
    })
}

/// Why a command failed, in one line: the last line of its standard error, or how it ended.
fn reason(answer: &HostOutput) -> String {
    match (&answer.report.state, last_line(&answer.err)) {
        (State::Exited(_), said) if !said.is_empty() => said,
        (state, _) => state.to_string(),
    }
}

fn last_line(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    text.lines()
        .rfind(|line| !line.trim().is_empty())
        .unwrap_or_default()
        .trim()
        .to_string()
}

/// The private key to use, or to make. `dir`: `~/.ssh`. With `IdentityFile` in ssh_config(5), ssh tries no other files.
fn preferred_key(dir: &Path, kind: Option<&str>, identities: &[PathBuf]) -> PathBuf {
    let usual = dir.join(format!("id_{}", kind.unwrap_or(TYPES[0])));
    match identities.first() {
        Some(first) if kind.is_none() && !identities.contains(&usual) => first.clone(),
        _ => usual,
    }
}

/// The type of a key to make: `id_rsa` must hold an RSA key.
fn type_of(file: &Path) -> &'static str {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let named_type = name.strip_prefix("id_");
    TYPES
        .into_iter()
        .find(|&kind| named_type == Some(kind))
        .unwrap_or(TYPES[0])
}

#[cfg(test)]
mod tests;
