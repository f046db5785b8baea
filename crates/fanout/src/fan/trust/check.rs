//! Finds out why a host does or does not work, from the debug messages of one connection. Changes nothing.

use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;

use super::files::{KeyLocation, key_location};
use super::password::{PasswordLogin, login, password_method};
use super::{HostOutput, Input, Job, Spool, State, Trust, last_line};
use crate::ssh::known_hosts::HostConfig;
use crate::ssh::{self, Cause, Launch, SshFailure, explain};
use dsau_base::hosts::Host;

const LOOK: &str = include_str!("look.sh");

/// What the command prints. Whatever comes before it is output of the login.
const MARK: &str = "dsau-is-here";

/// How many connections are timed. The cheapest one counts.
const TIMES: usize = 3;

/// The cost of known_hosts files is measured from this size on, in bytes.
const LARGE: u64 = 64 * 1024;

/// Key exchanges that may cost less processor time than the default, and whether they are post-quantum.
pub const CHEAP: [(&str, bool); 4] = [
    ("mlkem768x25519-sha256", true),
    ("curve25519-sha256", false),
    ("curve25519-sha256@libssh.org", false),
    ("ecdh-sha2-nistp256", false),
];

/// What one connection to a host showed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Diagnosis {
    /// Address and port, for a connection without a proxy.
    pub address: Option<String>,
    /// Whether the server answered.
    pub answered: bool,
    /// The version of its software: `OpenSSH_9.2p1`.
    pub software: Option<String>,
    /// The key exchange that was used.
    pub kex: Option<String>,
    /// The key exchanges that the server supports.
    pub offers: Vec<String>,
    /// Its host key: type and fingerprint.
    pub host_key: Option<String>,
    /// Where that key is pinned: `FILE:LINE`.
    pub pinned: Option<String>,
    /// Where a different key is pinned.
    pub offending: Option<String>,
    /// The user's keys that were offered.
    pub keys: Vec<String>,
    /// The error of ssh.
    pub trouble: Option<SshFailure>,
    /// Whether the login worked.
    pub login: bool,
    /// Output of the login before that of the command: its size in bytes and its first line.
    pub junk: Option<(usize, String)>,
    /// How long the connection took.
    pub seconds: f64,
    /// Why it does not work, most important first. Empty: it works.
    pub why: Vec<String>,
    /// Further remarks.
    pub notes: Vec<String>,
}

impl Diagnosis {
    /// Whether commands run on the host and only their output arrives.
    pub fn works(&self) -> bool {
        self.why.is_empty()
    }

    /// Reads the messages of ssh at `LogLevel=DEBUG2`, and the standard output.
    pub fn parse(err: &[u8], out: &[u8]) -> Self {
        let mut seen = Diagnosis::default();
        let mut theirs = false;
        let mut rest = Vec::new();
        for line in String::from_utf8_lossy(err).lines() {
            let line = line.trim_end();
            let Some(said) = line.strip_prefix("debug1: ").or_else(|| line.strip_prefix("debug2: ")) else {
                if let Some(at) = line.find("ffending ")
                    && line.contains(" in /")
                {
                    seen.offending = line[at..].rsplit(" in ").next().map(str::to_string);
                }
                if !line.starts_with("OpenSSH_") && !line.starts_with("Authenticated to ") {
                    rest.extend_from_slice(line.as_bytes());
                    rest.push(b'\n');
                }
                continue;
            };

            let after = |start: &str| said.strip_prefix(start).map(str::to_string);
            if let Some(to) = after("Connecting to ") {
                seen.address = to
                    .split_once('[')
                    .and_then(|(_, rest)| rest.split_once(']'))
                    .map(|(address, port)| format!("{address}{}", port.trim_end_matches('.')));
            } else if said == "Connection established." {
                seen.answered = true;
            } else if let Some((_, software)) = said.split_once("remote software version ") {
                seen.answered = true;
                seen.software = software.split_whitespace().next().map(str::to_string);
            } else if said == "peer server KEXINIT proposal" {
                theirs = true;
            } else if let Some(list) = after("KEX algorithms: ")
                && theirs
                && seen.offers.is_empty()
            {
                seen.offers = list.split(',').map(str::to_string).collect();
            } else if let Some(name) = after("kex: algorithm: ") {
                seen.kex = Some(name);
            } else if let Some(key) = after("Server host key: ") {
                seen.host_key = Some(key);
            } else if let Some(place) = after("Found key in ") {
                seen.pinned = Some(place);
            } else if let Some(key) = after("Offering public key: ") {
                seen.keys
                    .push(key.split_whitespace().next().unwrap_or_default().to_string());
            }
        }

        let text = String::from_utf8_lossy(out);
        match text.find(MARK) {
            Some(0) => seen.login = true,
            Some(at) => {
                seen.login = true;
                let line = text[..at]
                    .lines()
                    .find(|line| !line.trim().is_empty())
                    .unwrap_or_default();
                seen.junk = Some((at, line.chars().take(60).collect()));
            }
            None => seen.trouble = explain(&rest),
        }
        seen
    }
}

/// The cost of one connection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cost {
    /// Milliseconds of processor time of ssh and its children.
    pub cpu: f64,
    /// Milliseconds from start to end.
    pub wall: f64,
}

impl Trust<'_> {
    /// Diagnoses all hosts at the same time.
    pub fn look(&self, hosts: &[Host], effective: &[HostConfig]) -> io::Result<Vec<Diagnosis>> {
        let job = |host: &Host| Job {
            host: host.clone(),
            start: self.with_debug_messages(host, &["echo".into(), MARK.into()]).into(),
            input: Input::Nothing,
        };
        let answers = self.run(
            "trying",
            &hosts.iter().map(job).collect::<Vec<_>>(),
            self.options.clone(),
        )?;
        Ok(answers
            .iter()
            .zip(hosts)
            .zip(effective)
            .map(|((answer, host), effective)| self.judge(answer, host, effective))
            .collect())
    }

    /// An ssh with debug messages on standard error.
    fn with_debug_messages(&self, host: &Host, command: &[std::ffi::OsString]) -> Launch {
        let mut launch = self.ssh(true).launch(host, command);
        for word in &mut launch.argv {
            if word == "LogLevel=ERROR" {
                *word = "LogLevel=DEBUG2".into();
            }
        }
        // Keeps the messages on standard error: they are the result here.
        launch.ssh = false;
        launch.mux = None;
        launch
    }

    fn judge(&self, answer: &HostOutput, host: &Host, effective: &HostConfig) -> Diagnosis {
        let mut seen = Diagnosis::parse(&answer.err, &answer.out);
        seen.seconds = answer.report.took.as_secs_f64();
        let name = &effective.hostname;
        let through = if host.name.eq_ignore_ascii_case(name) {
            String::new()
        } else {
            format!(" (the ssh configuration maps {} to it)", host.name)
        };

        if let Some((size, line)) = &seen.junk {
            seen.why.push(format!(
                "its login prints {size} bytes before the output of every command: '{line}'; startup files must print only to terminals (see .bashrc, .profile, .cshrc there)"
            ));
        }
        if seen.login {
            return seen;
        }

        let said = seen
            .trouble
            .as_ref()
            .map(|trouble| trouble.said.clone())
            .unwrap_or_default();
        let fresh = seen.host_key.clone().unwrap_or_else(|| "no key".into());
        seen.why.push(match (seen.trouble.as_ref().map(|trouble| trouble.cause), &answer.report.state) {
            (Some(Cause::Resolve), _) => format!("cannot resolve {name}{through}: {said}"),
            (Some(Cause::Connect | Cause::TimeOut | Cause::Busy), _) if seen.answered => {
                format!("{} answers, but the connection failed: {said}", place(&seen, effective))
            }
            (Some(Cause::Connect | Cause::TimeOut), _) => {
                format!("{} does not answer{through}: {said}", place(&seen, effective))
            }
            (Some(Cause::HostKeyUnknown), _) => {
                format!("its host key is not known here; it presents {fresh}; 'csshsetup {host}' pins it")
            }
            (Some(Cause::HostKeyChanged), _) => {
                let pinned = seen.offending.clone().unwrap_or_else(|| "the known_hosts files".into());
                format!(
                    "its host key has changed: it presents {fresh}, but a different one is pinned in {pinned}; investigate before removing it"
                )
            }
            (Some(Cause::Auth), _) => if seen.keys.is_empty() { format!("there is no local key to offer: {said}; 'csshsetup {host}' creates one") } else { format!("it rejects our key ({}): {said}", seen.keys.join(", ")) },
            (Some(_), _) => said,
            (None, State::Exited(255)) => "ssh failed without an error message".into(),
            (None, State::Exited(code)) => {
                format!("its login shell exited with status {code} before any command was run: {}", last_line(&answer.out))
            }
            (None, other) => other.to_string(),
        });

        if seen
            .trouble
            .as_ref()
            .is_some_and(|trouble| trouble.cause == Cause::Auth)
        {
            let local = self.local(effective);
            seen.why.extend(local);
        }
        seen
    }

    /// Problems with the user's keys on this side.
    fn local(&self, effective: &HostConfig) -> Vec<String> {
        let mut why = Vec::new();
        for file in effective.identities.iter().filter(|file| file.exists()) {
            let Ok(meta) = file.metadata() else { continue };
            let mode = meta.permissions().mode() & 0o777;
            if meta.uid() == nix::unistd::geteuid().as_raw() && mode & 0o077 != 0 {
                why.push(format!(
                    "ssh does not use the key {} because others can read it (mode {mode:o}); chmod 600 {}",
                    file.display(),
                    file.display()
                ));
            } else if self.locked(file) {
                why.push(format!(
                    "the key {} has a passphrase: unattended use requires an ssh agent",
                    file.display()
                ));
            }
        }
        why
    }

    pub(super) fn locked(&self, file: &Path) -> bool {
        let told = self.keygen(&["-y".into(), "-P".into(), "".into(), "-f".into(), file.into()]);
        told.is_err_and(|error| error.to_string().contains("passphrase"))
    }

    /// Looks on the host for the reason why it refuses our key: logs in with the password, or as root.
    pub(super) fn inside(&self, offer: &PasswordLogin<'_>, program: &Path) -> io::Result<Result<Vec<String>, String>> {
        let user = login(&offer.host, offer.effective, &self.ssh);
        let keys = self.own_keys(&offer.effective.identities).join("\n") + "\n";
        let command = ssh::multiline_script(LOOK, &[user.as_bytes()]);
        let input = Input::Spool(Arc::new(Spool::of(keys.as_bytes())?));
        let answer = match offer.password {
            Some(_) => {
                let (launch, _sealed) = self.with_password(offer, &command, program)?;
                let job = Job {
                    host: offer.host.clone(),
                    start: launch.into(),
                    input,
                };
                self.run_here(&[job])?.pop()
            }
            None if user == "root" => return Ok(Err("no other login method is available".into())),
            None => {
                let mut host = offer.host.clone();
                host.user = Some("root".into());
                self.on_each("diagnosing", &[host], &command, input)?.pop()
            }
        };
        let Some(answer) = answer else {
            return Ok(Err("not attempted".into()));
        };
        if !answer.report.state.is_ok() {
            return Ok(Err(super::reason(&answer)));
        }

        let text = String::from_utf8_lossy(&answer.out).into_owned();
        Ok(Ok(text
            .lines()
            .filter_map(|line| line.strip_prefix("why "))
            .map(str::to_string)
            .collect()))
    }

    /// Measures a connection with further options for ssh. None: it does not work with them.
    pub fn cost(&self, host: &Host, options: &[String]) -> io::Result<Option<Cost>> {
        let mut ssh = self.ssh(true);
        // ssh takes the first value of an option.
        ssh.options.splice(0..0, options.iter().cloned());
        let mut launch = ssh.launch(host, &["true".into()]);
        launch.mux = None;

        let mut best: Option<Cost> = None;
        for _ in 0..TIMES {
            let before = children()?;
            let begun = Instant::now();
            let job = Job {
                host: host.clone(),
                start: launch.clone().into(),
                input: Input::Nothing,
            };
            if !self.run_here(&[job])?.iter().all(|answer| answer.report.state.is_ok()) {
                return Ok(None);
            }

            let wall = begun.elapsed().as_secs_f64() * 1e3;
            let cpu = children()? - before;
            if best.is_none_or(|best| cpu < best.cpu) {
                best = Some(Cost { cpu, wall });
            }
        }
        Ok(best)
    }

    /// Measures a connection with the host's keys in a known_hosts file of their own. None: they already are in one, or the
    /// files are small.
    pub fn cost_of_files(&self, host: &Host, effective: &HostConfig) -> io::Result<Option<(u64, Cost)>> {
        let size: u64 = effective
            .known_files
            .iter()
            .filter_map(|file| file.metadata().ok())
            .map(|meta| meta.len())
            .sum();
        if key_location(effective) != KeyLocation::Default || size < LARGE {
            return Ok(None);
        }

        let mut text = String::new();
        for file in effective.known_files.iter().filter(|file| file.exists()) {
            let found = self.keygen_all(&[
                "-F".into(),
                effective.known_as.clone().into(),
                "-f".into(),
                file.clone().into(),
            ]);
            // ssh-keygen fails when a file does not have the host.
            let found = found.unwrap_or_default();
            text.extend(
                found
                    .lines()
                    .filter(|line| !line.starts_with('#'))
                    .map(|line| format!("{line}\n")),
            );
        }

        let mut spool = Spool::in_memory()?;
        io::Write::write_all(&mut spool, text.as_bytes())?;
        let option = format!("UserKnownHostsFile={}", spool.path().display());
        Ok(self.cost(host, &[option])?.map(|cost| (size, cost)))
    }
}

fn place(seen: &Diagnosis, effective: &HostConfig) -> String {
    match &seen.address {
        Some(address) => address.clone(),
        None => format!("{} port {}", effective.hostname, effective.port),
    }
}

/// Milliseconds of processor time that the children of this process have used.
fn children() -> io::Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let micros = usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
    Ok(micros as f64 / 1e3)
}

/// Whether a host that refused the key accepts passwords.
pub fn takes_password(seen: &Diagnosis) -> bool {
    seen.trouble
        .as_ref()
        .filter(|trouble| trouble.cause == Cause::Auth)
        .is_some_and(|trouble| password_method(&trouble.said) != super::password::PasswordMethod::None)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "OpenSSH_9.2p1 Debian-2+deb12u10, OpenSSL 3.0.19\n\
        debug1: Connecting to n1 [10.78.1.2] port 22.\ndebug1: Connection established.\n\
        debug1: Remote protocol version 2.0, remote software version OpenSSH_9.2p1 Debian-2\n\
        debug2: local client KEXINIT proposal\ndebug2: KEX algorithms: mine\n\
        debug2: peer server KEXINIT proposal\ndebug2: KEX algorithms: sntrup761x25519-sha512@openssh.com,curve25519-sha256\n\
        debug1: kex: algorithm: sntrup761x25519-sha512@openssh.com\n\
        debug1: Server host key: ssh-ed25519 SHA256:abc\ndebug1: Found key in /root/.ssh/known_hosts:7\n\
        debug1: Offering public key: /root/.ssh/id_ed25519 ED25519 SHA256:def\n\
        Authenticated to n1 ([10.78.1.2]:22) using \"publickey\".\n";

    #[test]
    fn debug_messages_are_read() {
        let seen = Diagnosis::parse(GOOD.as_bytes(), format!("{MARK}\n").as_bytes());
        assert!(seen.login && seen.junk.is_none() && seen.trouble.is_none());
        assert_eq!(seen.address.as_deref(), Some("10.78.1.2 port 22"));
        assert_eq!(seen.offers, ["sntrup761x25519-sha512@openssh.com", "curve25519-sha256"]);
        assert_eq!(seen.pinned.as_deref(), Some("/root/.ssh/known_hosts:7"));
        assert_eq!(seen.keys, ["/root/.ssh/id_ed25519"]);
        let seen = Diagnosis::parse(GOOD.as_bytes(), format!("\nWelcome!\nx{MARK}\n").as_bytes());
        assert_eq!(seen.junk, Some((11, "Welcome!".into())));
    }

    #[test]
    fn error_is_found_among_debug_messages() {
        let text = "debug1: Connecting to n1 [10.78.1.2] port 22.\n\
            @    WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!     @\n\
            Offending ED25519 key in /root/.ssh/known_hosts:1\nHost key verification failed.\n";
        let seen = Diagnosis::parse(text.as_bytes(), b"");
        assert_eq!(seen.trouble.map(|trouble| trouble.cause), Some(Cause::HostKeyChanged));
        assert_eq!(seen.offending.as_deref(), Some("/root/.ssh/known_hosts:1"));
        let text =
            "debug1: Connecting to n1 [10.78.1.2] port 22.\nssh: connect to host n1 port 22: Connection refused\n";
        let seen = Diagnosis::parse(text.as_bytes(), b"");
        assert!(!seen.answered && !seen.login);
        assert_eq!(seen.trouble.map(|trouble| trouble.cause), Some(Cause::Connect));
    }
}
