//! The user who has typed cfrun. The command of a secret runs as that user, who has the token or key for it.

use std::env;
use std::ffi::CString;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::{Child, Output, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use bstr::ByteSlice;
use nix::unistd::{User, geteuid, getgrouplist};

use dsau_base::diag::{Exit, Fail, harmless, stderr_line};
use dsau_base::sys::process::{self, Argv, Command};
use dsau_base::sys::{child, session};
use dsau_base::text::{counted, error_text};
use dsau_master::secrets::MAX_SECRET;
use dsau_policy::secret_commands::SecretCommand;

/// The last lines of its messages that are shown for a command that has failed.
const MAX_LINES: usize = 10;
/// The start of a control sequence of a terminal. `pass show` lists a folder in colour, and succeeds.
const COLOUR: &str = "\x1b[";
/// How long the output of a killed command may stay open.
const KILL_TIME: Duration = Duration::from_secs(2);

pub(super) struct Caller {
    name: String,
    /// Set if sudo has started cfrun for this user.
    behind_sudo: Option<User>,
}

/// Whether sudo has started cfrun itself. In a shell that sudo has started, root types the commands.
fn is_started_by_sudo() -> bool {
    let command = env::var("SUDO_COMMAND").unwrap_or_default();
    let program = command.split(' ').next().unwrap_or_default();
    geteuid().is_root() && (program.ends_with("/cfrun") || program.ends_with("/dsau"))
}

impl Caller {
    pub fn find() -> Result<Caller, Fail> {
        if !is_started_by_sudo() {
            let user = User::from_uid(geteuid()).ok().flatten();
            return Ok(Caller {
                name: user.map_or_else(|| format!("user {}", geteuid()), |user| user.name),
                behind_sudo: None,
            });
        }

        let uid = env::var("SUDO_UID").ok().and_then(|uid| uid.parse::<u32>().ok());
        let user = uid.and_then(|uid| User::from_uid(uid.into()).ok().flatten());
        let user = user.ok_or_else(|| Fail::new(Exit::Failed, "cannot find the account that has called sudo"))?;
        Ok(Caller {
            name: user.name.clone(),
            behind_sudo: Some(user),
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// How the user starts cfrun. Each form has its own list of allowed commands.
    pub fn cfrun(&self) -> &'static str {
        if self.behind_sudo.is_some() {
            "sudo cfrun"
        } else {
            "cfrun"
        }
    }

    /// The standard output of a command, or why there is none. Its messages may quote the secret, so they are not a part of the error,
    /// which goes to the master.
    pub fn output(&self, secret: &SecretCommand) -> Result<Vec<u8>, String> {
        let output = self.run(secret).map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => format!("its command {error}"),
            _ => format!("cannot run its command: {}", error_text(&error)),
        })?;
        let cause = if !output.status.success() {
            format!("its command exited with status {}", child::code(output.status))
        } else if output.stdout.trim().is_empty() {
            "its command printed nothing".into()
        } else if output.stdout.is_utf8() && output.stdout.contains_str(COLOUR) {
            "its command printed text for a terminal, such as the listing of a folder".into()
        } else if output.stdout.len() as u64 > MAX_SECRET {
            format!("its command printed more than {} MiB", MAX_SECRET >> 20)
        } else {
            return Ok(output.stdout);
        };
        print_messages(secret, &output);
        Err(cause)
    }

    fn run(&self, secret: &SecretCommand) -> io::Result<Output> {
        let mut command = Command::new(Argv::Shell(secret.command.as_str().into()));
        let mut home = env::var_os("HOME").map(PathBuf::from);
        if let Some(user) = &self.behind_sudo {
            let groups = getgrouplist(&CString::new(user.name.as_str())?, user.gid)?;
            command.groups = groups.iter().map(|group| group.as_raw()).collect();
            command.uid = Some(user.uid.as_raw());
            command.gid = Some(user.gid.as_raw());
            command.env = vec![
                ("HOME".into(), user.dir.clone().into()),
                ("USER".into(), user.name.clone().into()),
                ("LOGNAME".into(), user.name.clone().into()),
            ];
            home = Some(user.dir.clone());
        }
        // A relative path must not reach the clone, where a branch could change a script without changing the command.
        command.chdir = Some(home.filter(|home| home.is_dir()).unwrap_or("/".into()));
        command.unset = vec!["PWD".into(), "OLDPWD".into()];

        // The command stays in our process group, where it can ask for a passphrase, and Control-C reaches it.
        let mut builder = process::build(&command)?;
        if io::stdin().is_terminal() {
            builder.stdin(Stdio::inherit());
        }
        let running = builder.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        collect(running, secret.timeout)
    }
}

/// As [`child::communicate`], which could not kill the children of a command that has no process group of its own.
fn collect(running: Child, timeout: Duration) -> io::Result<Output> {
    let id = session::identify(running.id());
    let (finished, watched) = mpsc::channel::<()>();
    let watchdog = thread::spawn(move || {
        let is_late = watched.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout);
        if is_late && let Some(id) = id {
            session::kill_group(id);
        }
        is_late
    });

    let output = child::communicate(running, b"", timeout + KILL_TIME, MAX_SECRET as usize + 1);
    drop(finished);
    // A command that has succeeded is not late, even if a daemon that it has started keeps its output open.
    let has_succeeded = output.as_ref().is_ok_and(|output| output.status.success());
    if watchdog.join().unwrap_or_default() && !has_succeeded {
        let text = format!("timed out after {}", counted(timeout.as_secs(), "second"));
        return Err(io::Error::new(io::ErrorKind::TimedOut, text));
    }
    output
}

/// Prints the standard error of a command, without what it has also written to standard output.
fn print_messages(secret: &SecretCommand, output: &Output) {
    let mut text = output.stderr.clone();
    for line in output
        .stdout
        .lines()
        .map(ByteSlice::trim)
        .filter(|line| !line.is_empty())
    {
        text = text.replace(line, "(secret)");
    }

    let lines: Vec<_> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    for line in &lines[lines.len().saturating_sub(MAX_LINES)..] {
        stderr_line(&format!("cfrun: {}: {}", secret.path, harmless(line).as_bstr()));
    }
}
