//! Starts a tool on the master as root, with the user's own ssh and sudo.
//!
//! sudo asks for its password on standard error, with a mark as its prompt, and reads it from standard input. So the tool must speak
//! first: until it has, its standard input belongs to sudo.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Duration;

use bstr::ByteSlice;
use nix::sys::signal::{SigSet, SigmaskHow, Signal, raise};

use crate::tools::fan::{password_keeper, password_prompt};
use dsau_base::diag::{Exit, Fail, harmless, relay_line};
use dsau_base::hosts::Host;
use dsau_base::sys::{child, session};
use dsau_base::version::{Release, VERSION};
use dsau_fanout::ssh::{self, Ssh};

const MARK: &str = "dsau-master-login";
/// The most bytes that are read of the output of start-up files, and that are kept of messages.
const MAX_TEXT: usize = 64 * 1024;
/// How long ssh may take to exit after its output has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// A control master of ssh may keep standard error open, so its end is not awaited for long.
const MESSAGE_TIMEOUT: Duration = Duration::from_millis(500);
const QUIET_TIMEOUT: Duration = Duration::from_secs(5);

const SSH_FAILED: i32 = 255;
const NOT_INSTALLED: i32 = 127;
/// `EX_PROTOCOL` of sysexits.h(3head).
const OTHER_RELEASE: i32 = 76;

/// The standard input of the tool. Several threads may write to it.
#[derive(Clone)]
pub struct Input(Arc<Mutex<Option<ChildStdin>>>);

impl Input {
    pub fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let mut pipe = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pipe.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(bytes)
    }

    fn close(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

/// A tool that runs on the master. What it, ssh and sudo write to standard error is printed.
pub struct Login {
    pub input: Input,
    pub output: BufReader<ChildStdout>,
    master: Host,
    tool: &'static str,
    ssh: Child,
    /// Gets all messages when standard error has ended.
    messages: mpsc::Receiver<Vec<u8>>,
}

impl Login {
    /// Returns when the tool has begun its output. To be called from the main thread, with which ssh ends.
    pub fn start(master: &Host, tool: &'static str, arguments: &[OsString]) -> Result<Login, Fail> {
        let cannot_run = |error: io::Error| Fail::new(Exit::Unreachable, "cannot run ssh").because(error);
        let has_terminal = password_prompt::terminal().is_ok();
        let mut ssh =
            spawn(&mut ssh_command(master, tool, arguments, has_terminal), has_terminal).map_err(cannot_run)?;
        let (Some(output), Some(errors)) = (ssh.stdout.take(), ssh.stderr.take()) else {
            return Err(cannot_run(io::ErrorKind::BrokenPipe.into()));
        };

        let input = Input(Arc::new(Mutex::new(ssh.stdin.take())));
        let (sender, messages) = mpsc::channel();
        let place = master.clone();
        let sudo_input = input.clone();
        std::thread::spawn(move || sender.send(pass_messages(errors, &place, &sudo_input)));

        let mut login = Login {
            input,
            output: BufReader::new(output),
            master: master.clone(),
            tool,
            ssh,
            messages,
        };
        if login.has_mark() && login.output.fill_buf().is_ok_and(|begun| !begun.is_empty()) {
            return Ok(login);
        }
        Err(login.failure())
    }

    /// Skips the output up to the mark.
    fn has_mark(&mut self) -> bool {
        (&mut self.output)
            .take(MAX_TEXT as u64)
            .split(b'\n')
            .map_while(Result::ok)
            .any(|line| line == MARK.as_bytes())
    }

    /// Waits for ssh, and returns its exit status and the messages.
    pub fn finish(mut self) -> (Option<i32>, Vec<u8>) {
        self.input.close();
        let status = child::wait_or_kill(&mut self.ssh, EXIT_TIMEOUT).ok().map(child::code);
        (status, self.messages.recv_timeout(MESSAGE_TIMEOUT).unwrap_or_default())
    }

    /// The error for a tool that has not started. Its cause has been printed.
    fn failure(self) -> Fail {
        let master = self.master.to_string();
        let tool = self.tool;
        let (status, messages) = self.finish();
        let not_started = Fail::new(Exit::Failed, format!("cannot run {tool} on {master}"));
        let said = |text: &str| messages.contains_str(text);
        match status {
            Some(SSH_FAILED) | None => {
                let fail = Fail::new(Exit::Unreachable, format!("cannot log in to {master}"));
                match ssh::explain(&messages).and_then(|failure| failure.hint()) {
                    Some(hint) => fail.hint(hint),
                    None => fail,
                }
            }
            Some(NOT_INSTALLED) => not_started.hint("dsau is not installed there"),
            Some(OTHER_RELEASE) => not_started.because(format!(
                "this machine has dsau {VERSION}; install the master's release here, or log in to the master"
            )),
            _ if said("must have a tty") => {
                not_started.hint("turn off requiretty for your account in sudoers(5) there")
            }
            // The tool itself has said why.
            _ if said(&format!("{tool}: ")) && !said("sudo") => not_started,
            _ => not_started.hint(format!(
                "you need sudo there, without a password if there is no terminal; see \"From another machine\" in {tool}(8)"
            )),
        }
    }
}

/// The output of a tool that can be run without a question, and within [`QUIET_TIMEOUT`]. Nothing is printed.
pub(super) fn quiet_output(master: &Host, tool: &str, arguments: &[OsString], max_bytes: u64) -> Option<Vec<u8>> {
    let has_terminal = false;
    let mut command = ssh_command(master, tool, arguments, has_terminal);
    // Not even a jump host can ask then.
    session::new_session(&mut command);
    let ssh = child::piped(&mut command).stderr(Stdio::null()).spawn().ok()?;
    let output = child::communicate(ssh, b"", QUIET_TIMEOUT, usize::try_from(max_bytes).ok()?).ok()?;
    let (_, text) = output.stdout.split_once_str(&format!("\n{MARK}\n"))?;
    Some(text.to_vec())
}

/// Whether the master answers without a question, is the machine `host`, and has this process.
pub fn has_process(master: &Host, host: &str, pid: u32) -> bool {
    let script = r#"[ "$(uname -n)" = "$1" ] && [ -d "/proc/$2" ]"#;
    let words = ssh::multiline_script(script, &[host.as_bytes(), pid.to_string().as_bytes()]);
    let has_terminal = false;
    let mut command = login_command(master, &words, has_terminal);
    session::new_session(&mut command);
    child::output(&mut command, QUIET_TIMEOUT).is_ok_and(|output| output.status.success())
}

fn ssh_command(master: &Host, tool: &str, arguments: &[OsString], has_terminal: bool) -> Command {
    let asking = if has_terminal { "-S" } else { "-n" };
    let release = Release::ours().to_string();
    let mut words = [tool, MARK, asking, &release].map(str::as_bytes).to_vec();
    words.extend(arguments.iter().map(|word| word.as_encoded_bytes()));
    let script = ssh::without_comments(include_str!("start.sh"));
    login_command(master, &ssh::multiline_script(&script, &words), has_terminal)
}

fn login_command(master: &Host, words: &[OsString], has_terminal: bool) -> Command {
    let settings = Ssh {
        batch: !has_terminal,
        waits_for_prompts: has_terminal,
        // The name of a highly available master has the host keys of all members, and ssh would delete those of the others.
        options: vec!["UpdateHostKeys=no".into()],
        ..Ssh::default()
    };
    let launch = settings.launch(master, words);
    let mut command = Command::new(&settings.program);
    command.args(launch.argv.iter().skip(1));
    command
}

/// ssh has to outlive a signal to the process group, which it is to carry to the master, and ends with this process instead. So it gets a
/// group of its own. At a terminal it must stay in the foreground for its questions, and starts with SIGINT blocked. SIGTERM is never
/// blocked: a connection that `ControlPersist` leaves behind inherits the mask, and would hold up a shutdown.
fn spawn(command: &mut Command, has_terminal: bool) -> io::Result<Child> {
    session::signal_on_parent_exit(command, Signal::SIGHUP);
    if !has_terminal {
        return child::piped(command).process_group(0).spawn();
    }

    let blocked = SigSet::from(Signal::SIGINT);
    let before = blocked.thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let spawned = child::piped(command).spawn();
    before.thread_set_mask()?;
    spawned
}

/// Prints the lines of standard error, and answers the prompts of sudo. Returns the first of those lines.
fn pass_messages(mut errors: ChildStderr, master: &Host, input: &Input) -> Vec<u8> {
    let mut kept = Vec::new();
    let mut print = |line: &[u8]| {
        let line = line.trim_end();
        if !line.is_empty() {
            relay_line(&harmless(line).to_str_lossy());
        }
        if kept.len() < MAX_TEXT {
            kept.extend([line, b"\n"].concat());
        }
    };

    let mut is_first_prompt = true;
    let mut unfinished = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(length @ 1..) = errors.read(&mut buffer) {
        unfinished.extend(&buffer[..length]);
        while let Some(end) = unfinished.find_byte(b'\n') {
            print(&Vec::from_iter(unfinished.drain(..=end)));
        }
        if unfinished.contains_str(MARK) {
            unfinished.clear();
            answer_sudo(master, is_first_prompt, input);
            is_first_prompt = false;
        } else if unfinished.len() > MAX_TEXT {
            print(&std::mem::take(&mut unfinished));
        }
    }
    print(&unfinished);
    kept
}

/// sudo asks again after a wrong password, so only its first prompt gets the one that the script has been given before.
fn answer_sudo(master: &Host, is_first_prompt: bool, input: &Input) {
    let send = |password: &[u8]| drop(input.write(&[password, b"\n"].concat()));
    let place = format!("master {master}");
    let known = password_keeper::recall(&place);
    if is_first_prompt && !known.is_empty() {
        return send(&known);
    }

    match password_prompt::ask(&format!("password for sudo on {}: ", master.name)) {
        Ok(Some(password)) => {
            password_keeper::remember(&place, &password);
            send(&password);
        }
        // The prompt reads Control-C as a byte.
        Err(error) if error.kind() == io::ErrorKind::Interrupted => {
            let _ = raise(Signal::SIGINT);
            input.close();
        }
        _ => input.close(),
    }
}
