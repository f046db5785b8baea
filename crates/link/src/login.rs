//! The ssh command of a link, the greeting of its relay, and what a failure of either means.
//!
//! The command that the master asks for is `PURPOSE NODE`. sshd runs the relay whatever it is, and the relay reads these words.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::ssh_files::{self, CONFIG, TARGET};
use dsau_base::sys::{self, Paths, child, parent_exit, session};
use dsau_fanout::ssh::{self, Cause};
use dsau_transfer::route::LinkRecord;
use dsau_transfer::route::sockets::{Answer, LinkError};

/// The line with which the relay begins. Start-up files of the shell may print others before it.
pub(crate) const GREETING: &str = "dsau-link 1";

/// The time for all logins of a link, and the greeting.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// What a login is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It becomes the link.
    Link,
    /// The relay greets and exits, and the present link stays.
    Check,
}

impl Purpose {
    pub fn word(self) -> &'static str {
        match self {
            Purpose::Link => "link",
            Purpose::Check => "check",
        }
    }
}

/// Creates a directory with mode 0700, and its parents.
pub fn private_dir(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Writes the files of a link to `dir`, and returns its ssh. It has no terminal and none of the caller's environment, so that it works
/// for the wizard only if it also does for a daemon.
pub(crate) fn command(dir: &Path, record: &LinkRecord, purpose: Purpose) -> io::Result<Command> {
    private_dir(dir)?;
    for (name, text) in ssh_files::files("", &Vec::from_iter(record.hops()), record.proxy_command.as_deref()) {
        // Files that are right already are not written, so that a full disk ends no link.
        let path = dir.join(name);
        if !fs::read(&path).is_ok_and(|old| old == text.as_bytes()) {
            sys::replace(&path, text.as_bytes(), 0o600)?;
        }
    }

    let node = nix::unistd::gethostname()?;
    let mut command = Command::new(ssh::program("DSAU_SSH", "ssh"));
    command
        .current_dir(dir)
        .env_clear()
        .env("PATH", PATH)
        .env("SHELL", "/bin/sh");
    if let Ok(Some(user)) = nix::unistd::User::from_uid(nix::unistd::geteuid()) {
        command.env("HOME", user.dir);
    }
    command
        .args(["-F", CONFIG, "-T", "--", TARGET, purpose.word()])
        .arg(node);
    session::new_session(&mut command);
    parent_exit::kill_on_parent_exit(&mut command);
    Ok(command)
}

/// Logs in once, and leaves the present link alone.
pub fn check(paths: &Paths, host: &str, record: &LinkRecord) -> Result<(), LinkError> {
    let dir = paths.links().join(format!("check.{}.{host}", std::process::id()));
    let output = command(&dir, record, Purpose::Check).and_then(|mut command| child::output(&mut command, TIMEOUT));
    let _ = fs::remove_dir_all(&dir);

    match output {
        Ok(output)
            if String::from_utf8_lossy(&output.stdout)
                .lines()
                .any(|line| line == GREETING) =>
        {
            Ok(())
        }
        Ok(output) => failure(record, output.status.code(), &output.stderr).into_result(),
        Err(error) => cannot_run(&error).into_result(),
    }
}

pub(crate) fn cannot_run(error: &io::Error) -> Answer {
    Answer::Failed(match error.kind() {
        io::ErrorKind::TimedOut => format!("cannot log in: no answer within {} seconds", TIMEOUT.as_secs()),
        _ => format!("cannot run ssh: {error}"),
    })
}

/// Why a login has ended without a greeting. `messages` is the standard error of ssh.
pub(crate) fn failure(record: &LinkRecord, status: Option<i32>, messages: &[u8]) -> Answer {
    const SSH_FAILED: i32 = 255;

    let text = String::from_utf8_lossy(messages);
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    if status.is_some_and(|status| status != SSH_FAILED) {
        let why = lines.next_back().unwrap_or("sshd has run another command");
        return Answer::Refused(format!("cannot start the relay: {why}"));
    }
    if let Some(line) = lines.find(|line| line.contains("open failed")) {
        return Answer::Failed(format!("cannot pass the jump host: {line}"));
    }

    let step = match record.jumps.last() {
        Some(jump) => format!("cannot log in as {} through {}", record.login.user, jump.host),
        None => format!("cannot log in as {}", record.login.user),
    };
    match ssh::explain(messages) {
        Some(failure)
            if matches!(
                failure.cause,
                Cause::Auth | Cause::HostKeyChanged | Cause::HostKeyUnknown
            ) =>
        {
            Answer::Refused(format!("{step}: {failure}"))
        }
        Some(failure) => Answer::Failed(format!("{step}: {failure}")),
        None => Answer::Failed(format!("{step}: ssh has ended without a message")),
    }
}
