//! Gives a password to ssh through a pipe that can be read once. ssh starts a helper for it (`SSH_ASKPASS` in ssh(1)).
//! The password is in no argument, variable, log or file.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use nix::fcntl::OFlag;
use nix::unistd::pipe2;

use super::files::{HomeReport, Verb, read_report};
use super::{Input, Job, Spool, State, Trust};
use crate::ssh::known_hosts::HostConfig;
use crate::ssh::{Cause, Launch, Ssh};
use dsau_base::hosts::Host;

/// Variables for the helper: the path of the pipe, and `USER@HOST` that the password is for.
const PIPE_VARIABLE: &str = "DSAU_ASKPASS";
const LOGIN_VARIABLE: &str = "DSAU_ASKPASS_FOR";
/// Set if a prompt without a host name can only come from this host.
const NAMELESS_VARIABLE: &str = "DSAU_ASKPASS_NAMELESS";
/// The first version of ssh that puts `(USER@HOST)` before questions of keyboard-interactive.
const NAMES_HOST_SINCE: (u32, u32) = (8, 5);

/// The longest password, in bytes.
const MAX_PASSWORD: u64 = 1024;

pub(super) struct PasswordPipe {
    pipe: OwnedFd,
}

impl PasswordPipe {
    fn new(password: &[u8]) -> io::Result<Self> {
        if password.len() as u64 > MAX_PASSWORD {
            return Err(io::Error::other("the password is too long"));
        }
        let (pipe, end) = pipe2(OFlag::O_CLOEXEC)?;
        std::fs::File::from(end).write_all(password)?;
        Ok(PasswordPipe { pipe })
    }

    /// The variables that make ssh ask the helper.
    fn environment(&self, helper: &Path, who: &str) -> Vec<(OsString, OsString)> {
        let pipe = format!("/proc/{}/fd/{}", std::process::id(), self.pipe.as_raw_fd());
        vec![
            ("SSH_ASKPASS".into(), helper.into()),
            ("SSH_ASKPASS_REQUIRE".into(), "force".into()),
            (PIPE_VARIABLE.into(), pipe.into()),
            (LOGIN_VARIABLE.into(), who.into()),
        ]
    }
}

/// Acts as the askpass helper. Returns `None` if ssh has not started this process as one, else the answer to ssh's question. Refuses a
/// question for a passphrase, or for the password of another host on the way.
pub fn helper(arguments: &[OsString]) -> Option<Result<Vec<u8>, ()>> {
    let pipe = std::env::var(PIPE_VARIABLE).ok()?;
    let who = std::env::var(LOGIN_VARIABLE).ok()?;
    let [_, question] = arguments else { return None };

    // Only a path of the form `/proc/PID/fd/FD` is ever opened.
    let (pid, fd) = pipe.strip_prefix("/proc/")?.split_once("/fd/")?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if !is_number(pid) || !is_number(fd) {
        return None;
    }

    let question = question.to_string_lossy();
    let nameless = std::env::var_os(NAMELESS_VARIABLE).is_some() && is_nameless(&question);
    if !nameless && !is_for(&question, &who) {
        return Some(Err(()));
    }

    let mut answer = Vec::new();
    let read = OpenOptions::new()
        .read(true)
        .custom_flags(OFlag::O_NONBLOCK.bits())
        .open(&pipe)
        .and_then(|file| file.take(MAX_PASSWORD).read_to_end(&mut answer));
    // The pipe is empty if an earlier question has read it. ssh asks again only if the password was wrong, so this question is refused.
    Some(if read.is_ok() && !answer.is_empty() {
        Ok(answer)
    } else {
        Err(())
    })
}

/// `root@n1's password: ` and `(root@n1) Password: ` are for `root@n1`.
fn is_for(question: &str, who: &str) -> bool {
    let question = question.to_lowercase();
    let who = who.to_lowercase();
    question.trim() == format!("{who}'s password:") || question.starts_with(&format!("({who}) "))
}

/// Whether the question names neither a host nor a passphrase, like `Password: `. Older versions of ssh pass on the server's question so.
fn is_nameless(question: &str) -> bool {
    let question = question.to_lowercase();
    !question.contains('@') && !question.contains("passphrase") && !question.starts_with('(')
}

/// How a host takes a password (`PreferredAuthentications` in ssh_config(5)).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordMethod {
    /// `password`.
    Password,
    /// `keyboard-interactive`.
    KeyboardInteractive,
    /// Not at all.
    None,
    /// ssh did not print the list of methods.
    Unknown,
}

/// Reads the methods from the error of ssh: `Permission denied (publickey,password).`
pub fn password_method(said: &str) -> PasswordMethod {
    let Some((_, list)) = said.split_once("ermission denied (") else {
        return PasswordMethod::Unknown;
    };
    let has = |method: &str| list.split([',', ')']).any(|found| found.trim() == method);
    if has("password") {
        PasswordMethod::Password
    } else if has("keyboard-interactive") {
        PasswordMethod::KeyboardInteractive
    } else {
        PasswordMethod::None
    }
}

/// A login with a password.
#[derive(Clone)]
pub struct PasswordLogin<'a> {
    pub host: Host,
    /// The configuration of ssh for it.
    pub effective: &'a HostConfig,
    /// How it takes the password.
    pub way: PasswordMethod,
    /// None: ssh asks the user.
    pub password: Option<&'a [u8]>,
}

impl PasswordLogin<'_> {
    /// `USER@HOST` as in the question of ssh.
    pub fn who(&self, ssh: &Ssh) -> String {
        who(&self.host, self.effective, ssh)
    }
}

/// `USER@HOST` as in the question of ssh.
pub fn who(host: &Host, effective: &HostConfig, ssh: &Ssh) -> String {
    let name = effective.alias.as_ref().unwrap_or(&effective.hostname);
    format!("{}@{name}", login(host, effective, ssh))
}

/// The user whom ssh logs in as on this host.
pub fn login(host: &Host, effective: &HostConfig, ssh: &Ssh) -> String {
    let configured = effective.user.clone();
    host.user
        .clone()
        .or_else(|| ssh.user.clone())
        .or(configured)
        .unwrap_or_else(|| {
            let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten();
            user.map_or_else(|| "root".into(), |user| user.name)
        })
}

/// The result of installing a key.
pub enum InstallResult {
    /// The key is there.
    Done(HomeReport),
    /// The password was wrong.
    Refused(String),
    /// The host closed the connection before it asked for the password, see [`Trust::with_penalty_retries`].
    Closed(String),
    /// Something else went wrong.
    Failed(String),
}

impl Trust<'_> {
    /// Gives the ssh that logs in, and the pipe with the password: keep it until ssh has ended.
    pub(super) fn with_password(
        &self,
        offer: &PasswordLogin<'_>,
        command: &[OsString],
        program: &Path,
    ) -> io::Result<(Launch, Option<PasswordPipe>)> {
        let mut ssh = self.ssh(false);
        let mut option = |text: &str| ssh.options.push(text.into());
        option("NumberOfPasswordPrompts=1");
        match offer.way {
            PasswordMethod::Password => option("PreferredAuthentications=password"),
            PasswordMethod::KeyboardInteractive => option("PreferredAuthentications=keyboard-interactive"),
            PasswordMethod::None | PasswordMethod::Unknown => {
                option("PreferredAuthentications=password,keyboard-interactive")
            }
        }

        // No key is offered, because each refused key would count against MaxAuthTries.
        option("PubkeyAuthentication=no");
        let mut launch = ssh.launch(&offer.host, command);
        let Some(password) = offer.password else {
            return Ok((launch, None));
        };

        let pipe = PasswordPipe::new(password)?;
        launch.env = pipe.environment(program, &offer.who(&self.ssh));
        // An old ssh does not name the host in its question. Without a proxy, only this host can be asking.
        let is_old = || crate::ssh::version(&ssh.program).is_some_and(|found| found < NAMES_HOST_SINCE);
        if offer.way == PasswordMethod::KeyboardInteractive && !offer.effective.proxied && is_old() {
            launch.env.push((NAMELESS_VARIABLE.into(), "1".into()));
        }
        Ok((launch, Some(pipe)))
    }

    /// Adds a public key to the authorized_keys of hosts, in parallel. Tries each password once. ssh starts `program`, which must call
    /// [`helper`]. With `serial`, one host is served at a time, because ssh asks on the terminal.
    pub fn install(
        &self,
        offers: &[PasswordLogin<'_>],
        key: &str,
        program: &Path,
        serial: bool,
    ) -> io::Result<Vec<InstallResult>> {
        let input = Arc::new(Spool::of(format!("key - {key}\n").as_bytes())?);
        let command = self.command(Verb::Add, "");
        // The pipes must stay open until ssh has ended.
        let mut pipes = Vec::new();
        let mut jobs = Vec::new();
        for offer in offers {
            let (launch, pipe) = self.with_password(offer, &command, program)?;
            pipes.extend(pipe);
            jobs.push(Job {
                host: offer.host.clone(),
                start: launch.into(),
                input: Input::Spool(Arc::clone(&input)),
            });
        }

        let mut options = self.options.clone();
        if serial {
            options.window = 1;
        }

        let answers = self.run("installing the key", &jobs, options)?;
        Ok(answers
            .iter()
            .map(|answer| match (&answer.report.state, read_report(answer)) {
                (_, Ok(report)) => InstallResult::Done(report),
                (State::Unreachable(trouble), Err(why)) if trouble.cause == Cause::Auth => InstallResult::Refused(why),
                (State::Unreachable(trouble), Err(why)) if trouble.cause == Cause::Busy => InstallResult::Closed(why),
                (_, Err(why)) => InstallResult::Failed(why),
            })
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_question_is_answered() {
        for (question, who, yes) in [
            ("root@n1's password: ", "root@n1", true),
            ("root@N1's password: ", "root@n1", true),
            ("(root@n1) Password: ", "root@n1", true),
            ("(root@n1) Passwort: ", "root@n1", true),
            ("root@n11's password: ", "root@n1", false),
            ("root@jump's password: ", "root@n1", false),
            ("(root@jump) Password: ", "root@n1", false),
            ("Password: ", "root@n1", false),
            ("Enter passphrase for key '/root/.ssh/id_rsa': ", "root@n1", false),
        ] {
            assert_eq!(is_for(question, who), yes, "{question}");
        }
    }

    #[test]
    fn questions_of_older_versions_name_no_host() {
        assert!(is_nameless("Password: ") && is_nameless("Passwort: "));
        assert!(
            !is_nameless("root@jump's password: ") && !is_nameless("Enter passphrase for key '/root/.ssh/id_rsa': ")
        );
    }

    #[test]
    fn password_is_read_once() {
        let sealed = PasswordPipe::new(b"secret").unwrap();
        let read = || {
            let mut text = Vec::new();
            let path = format!("/proc/{}/fd/{}", std::process::id(), sealed.pipe.as_raw_fd());
            let flags = OFlag::O_NONBLOCK.bits();
            let mut file = OpenOptions::new().read(true).custom_flags(flags).open(path).unwrap();
            file.read_to_end(&mut text).unwrap();
            text
        };
        assert_eq!((read(), read()), (b"secret".to_vec(), Vec::new()));
        assert!(PasswordPipe::new(&[b'x'; 1025]).is_err());
        let shown = format!("{:?}", sealed.environment(Path::new("/x"), "root@n1"));
        assert!(!shown.contains("secret"), "{shown}");
    }

    #[test]
    fn password_methods_are_read() {
        for (said, expected) in [
            (
                "root@n1: Permission denied (publickey,password).",
                PasswordMethod::Password,
            ),
            (
                "root@n1: Permission denied (publickey,keyboard-interactive).",
                PasswordMethod::KeyboardInteractive,
            ),
            (
                "root@n1: Permission denied (publickey,gssapi-with-mic).",
                PasswordMethod::None,
            ),
            ("Too many authentication failures", PasswordMethod::Unknown),
        ] {
            assert_eq!(password_method(said), expected, "{said}");
        }
    }
}
