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
const TIMED_CONNECTIONS: usize = 3;

/// The cost of known_hosts files is measured from this size on, in bytes.
const LARGE_KNOWN_HOSTS: u64 = 64 * 1024;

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
        let mut diagnosis = Diagnosis::default();
        let mut is_server_proposal = false;
        let mut errors = Vec::new();
        for line in String::from_utf8_lossy(err).lines() {
            let line = line.trim_end();
            let Some(message) = line.strip_prefix("debug1: ").or_else(|| line.strip_prefix("debug2: ")) else {
                // ssh names the line of a conflicting key with "Offending" or "offending".
                if let Some(at) = line.find("ffending ")
                    && line.contains(" in /")
                {
                    diagnosis.offending = line[at..].rsplit(" in ").next().map(str::to_string);
                }
                if !line.starts_with("OpenSSH_") && !line.starts_with("Authenticated to ") {
                    errors.extend_from_slice(line.as_bytes());
                    errors.push(b'\n');
                }
                continue;
            };

            let after = |start: &str| message.strip_prefix(start).map(str::to_string);
            // `Connecting to web1 [10.0.0.1] port 22.` gives `10.0.0.1 port 22`.
            if let Some(to) = after("Connecting to ") {
                diagnosis.address = to
                    .split_once('[')
                    .and_then(|(_, rest)| rest.split_once(']'))
                    .map(|(address, port)| format!("{address}{}", port.trim_end_matches('.')));
            } else if message == "Connection established." {
                diagnosis.answered = true;
            } else if let Some((_, software)) = message.split_once("remote software version ") {
                diagnosis.answered = true;
                diagnosis.software = software.split_whitespace().next().map(str::to_string);
            } else if message == "peer server KEXINIT proposal" {
                is_server_proposal = true;
            } else if let Some(list) = after("KEX algorithms: ")
                && is_server_proposal
                && diagnosis.offers.is_empty()
            {
                diagnosis.offers = list.split(',').map(str::to_string).collect();
            } else if let Some(name) = after("kex: algorithm: ") {
                diagnosis.kex = Some(name);
            } else if let Some(key) = after("Server host key: ") {
                diagnosis.host_key = Some(key);
            } else if let Some(place) = after("Found key in ") {
                diagnosis.pinned = Some(place);
            } else if let Some(key) = after("Offering public key: ") {
                diagnosis
                    .keys
                    .push(key.split_whitespace().next().unwrap_or_default().to_string());
            }
        }

        // The mark on standard output proves the login. Anything before it was printed by the login scripts.
        let text = String::from_utf8_lossy(out);
        match text.find(MARK) {
            Some(0) => diagnosis.login = true,
            Some(at) => {
                diagnosis.login = true;
                let line = text[..at]
                    .lines()
                    .find(|line| !line.trim().is_empty())
                    .unwrap_or_default();
                diagnosis.junk = Some((at, line.chars().take(60).collect()));
            }
            None => diagnosis.trouble = explain(&errors),
        }
        diagnosis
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
        // The messages of ssh are the result here. So the launch is not marked as ssh, which would send them to a log file, and it shares
        // no connection.
        launch.ssh = false;
        launch.mux = None;
        launch
    }

    fn judge(&self, answer: &HostOutput, host: &Host, effective: &HostConfig) -> Diagnosis {
        let mut diagnosis = Diagnosis::parse(&answer.err, &answer.out);
        diagnosis.seconds = answer.report.took.as_secs_f64();
        let name = &effective.hostname;
        let through = if host.name.eq_ignore_ascii_case(name) {
            String::new()
        } else {
            format!(" (the ssh configuration maps {} to it)", host.name)
        };

        if let Some((size, line)) = &diagnosis.junk {
            diagnosis.why.push(format!(
                "its login prints {size} bytes before the output of every command: '{line}'; startup files must print only to terminals (see .bashrc, .profile, .cshrc there)"
            ));
        }
        if diagnosis.login {
            return diagnosis;
        }

        let cause = diagnosis.trouble.as_ref().map(|trouble| trouble.cause);
        let said = diagnosis
            .trouble
            .as_ref()
            .map_or_default(|trouble| trouble.said.clone());
        let presented = diagnosis.host_key.as_deref().unwrap_or("no key");
        let address = address(&diagnosis, effective);
        let why = match cause {
            Some(Cause::Resolve) => format!("cannot resolve {name}{through}: {said}"),
            Some(Cause::Connect | Cause::TimeOut | Cause::Busy) if diagnosis.answered => {
                format!("{address} answers, but the connection failed: {said}")
            }
            Some(Cause::Connect | Cause::TimeOut) => format!("{address} does not answer{through}: {said}"),
            Some(Cause::HostKeyUnknown) => {
                format!("its host key is not known here; it presents {presented}; 'csshsetup {host}' pins it")
            }
            Some(Cause::HostKeyChanged) => {
                let pinned = diagnosis.offending.as_deref().unwrap_or("the known_hosts files");
                format!(
                    "its host key has changed: it presents {presented}, but a different one is pinned in {pinned}; \
                     investigate before removing it"
                )
            }
            Some(Cause::Auth) if diagnosis.keys.is_empty() => {
                format!("there is no local key to offer: {said}; 'csshsetup {host}' creates one")
            }
            Some(Cause::Auth) => format!("it rejects our key ({}): {said}", diagnosis.keys.join(", ")),
            Some(_) => said,
            None => match &answer.report.state {
                State::Exited(255) => "ssh failed without an error message".into(),
                State::Exited(code) => format!(
                    "its login shell exited with status {code} before any command was run: {}",
                    last_line(&answer.out)
                ),
                other => other.to_string(),
            },
        };
        diagnosis.why.push(why);

        if cause == Some(Cause::Auth) {
            diagnosis.why.extend(self.local_key_problems(effective));
        }
        diagnosis
    }

    /// Problems with the user's keys on this side.
    fn local_key_problems(&self, effective: &HostConfig) -> Vec<String> {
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

    /// Whether a private key has a passphrase.
    pub(super) fn locked(&self, file: &Path) -> bool {
        let public_key = self.keygen(&["-y".into(), "-P".into(), "".into(), "-f".into(), file.into()]);
        public_key.is_err_and(|error| error.to_string().contains("passphrase"))
    }

    /// Looks on the host for the reasons why it refuses our key: logs in with the password, or as root. The inner error says why that has
    /// not worked. `program` is the askpass helper.
    pub(super) fn diagnose_on_host(
        &self,
        offer: &PasswordLogin<'_>,
        program: &Path,
    ) -> io::Result<Result<Vec<String>, String>> {
        let user = login(&offer.host, offer.effective, &self.ssh);
        let keys = self.own_keys(&offer.effective.identities).join("\n") + "\n";
        let command = ssh::multiline_script(LOOK, &[user.as_bytes()]);
        let input = Input::Spool(Arc::new(Spool::of(keys.as_bytes())?));
        let answer = match offer.password {
            Some(_) => {
                let (launch, _pipe) = self.with_password(offer, &command, program)?;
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
        for _ in 0..TIMED_CONNECTIONS {
            let before = children_cpu_millis()?;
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
            let cpu = children_cpu_millis()? - before;
            if best.is_none_or(|best| cpu < best.cpu) {
                best = Some(Cost { cpu, wall });
            }
        }
        Ok(best)
    }

    /// Measures what a connection would cost if the keys of the host were in a known_hosts file of their own. Returns the size of the
    /// present files in bytes, and that cost. `None`: the host does not use the default files, they are small, or the connection fails.
    pub fn cost_of_files(&self, host: &Host, effective: &HostConfig) -> io::Result<Option<(u64, Cost)>> {
        let size: u64 = effective
            .known_files
            .iter()
            .filter_map(|file| file.metadata().ok())
            .map(|meta| meta.len())
            .sum();
        if key_location(effective) != KeyLocation::Default || size < LARGE_KNOWN_HOSTS {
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

fn address(diagnosis: &Diagnosis, effective: &HostConfig) -> String {
    match &diagnosis.address {
        Some(address) => address.clone(),
        None => format!("{} port {}", effective.hostname, effective.port),
    }
}

/// Milliseconds of processor time that the children of this process have used.
fn children_cpu_millis() -> io::Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let micros = usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
    Ok(micros as f64 / 1e3)
}

/// Whether a host that refused the key accepts passwords.
pub fn takes_password(diagnosis: &Diagnosis) -> bool {
    diagnosis
        .trouble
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
        let diagnosis = Diagnosis::parse(GOOD.as_bytes(), format!("{MARK}\n").as_bytes());
        assert!(diagnosis.login && diagnosis.junk.is_none() && diagnosis.trouble.is_none());
        assert_eq!(diagnosis.address.as_deref(), Some("10.78.1.2 port 22"));
        assert_eq!(
            diagnosis.offers,
            ["sntrup761x25519-sha512@openssh.com", "curve25519-sha256"]
        );
        assert_eq!(diagnosis.pinned.as_deref(), Some("/root/.ssh/known_hosts:7"));
        assert_eq!(diagnosis.keys, ["/root/.ssh/id_ed25519"]);
        let diagnosis = Diagnosis::parse(GOOD.as_bytes(), format!("\nWelcome!\nx{MARK}\n").as_bytes());
        assert_eq!(diagnosis.junk, Some((11, "Welcome!".into())));
    }

    #[test]
    fn error_is_found_among_debug_messages() {
        let text = "debug1: Connecting to n1 [10.78.1.2] port 22.\n\
            @    WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!     @\n\
            Offending ED25519 key in /root/.ssh/known_hosts:1\nHost key verification failed.\n";
        let diagnosis = Diagnosis::parse(text.as_bytes(), b"");
        assert_eq!(
            diagnosis.trouble.map(|trouble| trouble.cause),
            Some(Cause::HostKeyChanged)
        );
        assert_eq!(diagnosis.offending.as_deref(), Some("/root/.ssh/known_hosts:1"));
        let text =
            "debug1: Connecting to n1 [10.78.1.2] port 22.\nssh: connect to host n1 port 22: Connection refused\n";
        let diagnosis = Diagnosis::parse(text.as_bytes(), b"");
        assert!(!diagnosis.answered && !diagnosis.login);
        assert_eq!(diagnosis.trouble.map(|trouble| trouble.cause), Some(Cause::Connect));
    }
}
