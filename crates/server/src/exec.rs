//! Starts the agent for cfrun(8): removes forbidden options, and passes on the output line by line.

use std::ffi::OsString;
use std::ops::ControlFlow;
use std::os::unix::ffi::OsStrExt;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::SystemTime;

use bstr::BString;

use dsau_base::sys::process::{self, Argv, Command};
use dsau_base::sys::{Paths, clock};
use dsau_transfer::state::{CurrentPolicy, Runs, Store, Transcript};
use dsau_transfer::wire::{MAX_TEXT, RESUME, RUN_ID, RunCounts};

/// What a client that may not start the agent is told. Only the log has the reason.
pub const REFUSED: &str = "this host and user are not allowed to start the agent here";

/// Removes options that would run another policy or ignore locks: `-K`, `--no-lock`, `-A`, `--auto`, `-f FILE` and
/// `--file FILE`, also inside a cluster of short options, with a joined value, and with an abbreviated long name. Also
/// removes `--undo RUN`, `--force-undo`, `--pause REASON` and `--resume`: those are for a user on this machine.
pub fn strip_forbidden(args: &[BString]) -> Vec<BString> {
    let mut kept = Vec::new();
    let mut words = args.iter();
    while let Some(word) = words.next() {
        if let Some(long) = word.strip_prefix(b"--") {
            let (name, has_joined_value) = match long.iter().position(|b| *b == b'=') {
                Some(at) => (long.get(..at).unwrap_or_default(), true),
                None => (long, false),
            };
            if is_file(name) || name == b"undo" || name == b"pause" {
                if !has_joined_value {
                    // The next word is the value of the option, and is removed with it.
                    words.next();
                }
            } else if !is_forbidden_switch(name) {
                kept.push(word.clone());
            }
        } else if word.len() > 1 && word.starts_with(b"-") {
            let (rest, value_follows) = strip_cluster(word.get(1..).unwrap_or_default());
            if value_follows {
                words.next();
            }
            if !rest.is_empty() {
                kept.push([b"-", &rest[..]].concat().into());
            }
        } else {
            kept.push(word.clone());
        }
    }
    kept
}

/// Whether an option names another policy, undoes a run, or begins or ends a pause. [`strip_forbidden`] removes it, and the agent
/// would then do something else than was asked.
pub fn changes_task(option: &BString) -> bool {
    if let Some(long) = option.strip_prefix(b"--") {
        let name = long.split(|byte| *byte == b'=').next().unwrap_or_default();
        return is_file(name) || matches!(name, b"undo" | b"pause" | b"resume") || is_force_undo(name);
    }
    let cluster = option.strip_prefix(b"-").unwrap_or_default();
    let (_, with_value) = split_at_value(cluster);
    with_value.starts_with(b"f")
}

/// Whether a long name is that of a forbidden option without a value.
fn is_forbidden_switch(name: &[u8]) -> bool {
    abbreviates(name, b"no-lock", 4) || abbreviates(name, b"auto", 1) || is_force_undo(name) || name == b"resume"
}

/// Whether `name` is `full`, or a prefix of it with at least `min_len` bytes.
fn abbreviates(name: &[u8], full: &[u8], min_len: usize) -> bool {
    name.len() >= min_len && full.starts_with(name)
}

/// Whether a long name is `file` or short for it.
fn is_file(name: &[u8]) -> bool {
    abbreviates(name, b"file", 1)
}

/// Whether a long name is `force-undo` or short for it.
fn is_force_undo(name: &[u8]) -> bool {
    abbreviates(name, b"force-undo", 7)
}

/// Removes `K`, `A` and `f` from a cluster of short options. Also returns whether the next word is the value of `f`.
fn strip_cluster(cluster: &[u8]) -> (Vec<u8>, bool) {
    let (switches, with_value) = split_at_value(cluster);
    // Dashes are removed too. Otherwise `-K-file` would become `--file`, which is forbidden.
    let mut rest = switches.to_vec();
    rest.retain(|option| !b"KA-".contains(option));
    if with_value.starts_with(b"f") {
        return (rest, with_value.len() == 1);
    }
    rest.extend_from_slice(with_value);
    (rest, false)
}

/// Splits a cluster of short options before the first option of cfagent(8) with a value: what follows it is that value.
fn split_at_value(cluster: &[u8]) -> (&[u8], &[u8]) {
    let at = cluster.iter().position(|option| b"fDjNoQZ".contains(option));
    cluster.split_at(at.unwrap_or(cluster.len()))
}

/// The whole command; an option that the server adds is not repeated.
pub fn command_line(command: &[BString], args: &[BString]) -> Vec<BString> {
    let added = ["--no-splay", "--inform"].map(BString::from);
    let other_args = args.iter().filter(|arg| !added.contains(arg));
    command.iter().chain(&added).chain(other_args).cloned().collect()
}

/// Puts the launcher (`--launcher` of cfservd(8)) before a command.
pub fn with_launcher(launcher: &[BString], env: &[(OsString, OsString)], argv: Vec<BString>) -> Vec<BString> {
    if launcher.is_empty() {
        return argv;
    }

    let mut all = launcher.to_vec();
    if !env.is_empty() {
        // The launcher starts the agent outside of this service, where our environment does not arrive.
        all.push("/usr/bin/env".into());
        all.extend(env.iter().map(|(name, value)| {
            let mut word = BString::from(name.as_bytes());
            word.push(b'=');
            word.extend_from_slice(value.as_bytes());
            word
        }));
    }
    all.extend(argv);
    all
}

/// A random word for the lines of a report, see [`PUSHED`](dsau_base::sys::process::PUSHED).
pub fn report_mark() -> String {
    let random = dsau_base::sys::random;
    format!("report-{:016x}{:016x}", random(), random())
}

/// Which run a client asks for. The string is the run's mark: the word that starts the lines of its report and names its transcript.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunName {
    Unnamed,
    New(String),
    /// A run that was started on an earlier connection.
    Earlier(String),
}

impl RunName {
    /// Splits the name off the arguments of a request.
    pub fn take(args: &[BString]) -> (RunName, &[BString]) {
        if let Some((first, rest)) = args.split_first() {
            let mark_after = |prefix: &str| Transcript::mark_of(first.strip_prefix(prefix.as_bytes())?);
            if let Some(mark) = mark_after(RUN_ID) {
                return (RunName::New(mark), rest);
            }
            if let Some(mark) = mark_after(RESUME) {
                return (RunName::Earlier(mark), rest);
            }
        }
        (RunName::Unnamed, args)
    }
}

#[derive(Debug)]
pub enum AgentEvent {
    /// A line of output that is not blank.
    Line(Vec<u8>),
    /// The exit status.
    Exit(i32),
    /// The transcript of an earlier run ends without a status.
    Killed,
    /// The agent could not be started.
    Failed(std::io::Error),
}

/// Starts a command on its own thread. When the receiver is dropped the command still runs to its end, without output:
/// an interrupted cfrun must not stop an agent halfway.
pub fn start(argv: Vec<BString>, env: &[(OsString, OsString)]) -> std::io::Result<Receiver<AgentEvent>> {
    let (sender, receiver) = sync_channel(64);
    let mut command = Command::new(Argv::Direct(argv));
    command.line_limit = MAX_TEXT;
    command.env = env.to_vec();
    std::thread::Builder::new()
        .name("exec".to_string())
        .stack_size(super::threads::STACK_SIZE)
        .spawn(move || {
            let mut listening = true;
            let outcome = process::run_until(&command, &mut |line| {
                if listening && line.iter().any(|b| !b.is_ascii_whitespace()) {
                    listening = sender.send(AgentEvent::Line(line.to_vec())).is_ok();
                }
                ControlFlow::Continue(())
            });
            let _ = sender.send(match outcome {
                Ok(outcome) => AgentEvent::Exit(outcome.status),
                Err(error) => AgentEvent::Failed(error),
            });
        })?;
    Ok(receiver)
}

/// The events of an agent that was started earlier. They come when it has ended.
pub fn resume(transcript: Transcript) -> std::io::Result<Receiver<AgentEvent>> {
    let (sender, receiver) = sync_channel(64);
    std::thread::Builder::new()
        .name("resume".to_string())
        .stack_size(super::threads::STACK_SIZE)
        .spawn(move || {
            let status = transcript.replay(&mut |line| {
                if !line.trim_ascii().is_empty() {
                    let _ = sender.send(AgentEvent::Line(line[..line.len().min(MAX_TEXT)].to_vec()));
                }
            });
            let _ = sender.send(status.ok().flatten().map_or(AgentEvent::Killed, AgentEvent::Exit));
        })?;
    Ok(receiver)
}

/// The summary that the agent stored about its run since `began`; `None` without one.
pub fn run_summary(began: SystemTime) -> Option<RunCounts> {
    let began = clock::seconds_at(began)?;
    let state = Paths::from_env().state();
    let runs: Runs = Store::load(&state.join(Runs::FILE));
    let run = runs.runs.last()?;
    if u64::try_from(run.began).ok()? < began {
        return None;
    }

    let policy: CurrentPolicy = Store::load(&state.join(CurrentPolicy::FILE));
    let to_u32 = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
    Some(RunCounts {
        kept: to_u32(run.kept),
        repaired: to_u32(run.repaired),
        failed: to_u32(run.failed),
        policy: policy.id.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stripped(line: &str) -> String {
        let args: Vec<BString> = line.split(' ').map(BString::from).collect();
        String::from_utf8(bstr::join(" ", strip_forbidden(&args))).unwrap()
    }

    #[test]
    fn options_for_another_policy_are_stripped() {
        for (given, kept) in [
            ("-v -D x", "-v -D x"),
            ("-K", ""),
            ("-f /tmp/x -v", "-v"),
            ("-f/tmp/x -v", "-v"),
            ("--file /tmp/x -v", "-v"),
            ("--file=/tmp/x -v", "-v"),
            ("--fil /tmp/x -v", "-v"),
            ("--f=/tmp/x -v", "-v"),
            ("--no-lock -v", "-v"),
            ("--no-l -v", "-v"),
            ("--no-splay --no-check-files", "--no-splay --no-check-files"),
            ("-vKf /tmp/x -I", "-v -I"),
            ("-vKq", "-vq"),
            ("-vf/tmp/x", "-v"),
            ("-A", ""),
            ("-vA", "-v"),
            ("--auto -v", "-v"),
            ("--aut", ""),
            ("--avoid copy", "--avoid copy"),
            ("--undo last --force-undo -v", "-v"),
            ("--undo=7 --force-u", ""),
            ("--undefine x --force-net-copy", "--undefine x --force-net-copy"),
            ("-K-no-lock", "-no-lock"),
            ("-A-auto", "-auto"),
            ("-K-file=/tmp/x -v", "-v"),
            ("-DKf -v", "-DKf -v"),
            ("-D Kf -v", "-D Kf -v"),
            ("- word", "- word"),
        ] {
            assert_eq!(stripped(given), kept, "{given}");
        }
    }

    #[test]
    fn other_policy_and_undo_change_the_task() {
        for option in [
            "-f",
            "-f/tmp/x",
            "-qf",
            "-vKf",
            "--file",
            "--file=/x",
            "--fil",
            "--undo=7",
            "--undo",
            "--force-undo",
        ] {
            assert!(changes_task(&option.into()), "{option}");
        }

        for option in [
            "-q",
            "-K",
            "-Dfoo",
            "-qNf",
            "--no-lock",
            "--force-net-copy",
            "--undefine",
            "-",
            "--",
            "file",
            "",
        ] {
            assert!(!changes_task(&option.into()), "{option}");
        }
    }

    #[test]
    fn launcher_gets_command_and_environment() {
        let words = |words: &[&str]| words.iter().map(|word| BString::from(*word)).collect::<Vec<_>>();
        let launcher = words(&["/bin/run", "--"]);
        let agent = words(&["/sbin/agent", "-v"]);
        let env = [("LD_LIBRARY_PATH".into(), "/a b".into())];
        assert_eq!(with_launcher(&[], &env, agent.clone()), agent);
        assert_eq!(
            with_launcher(&launcher, &[], agent.clone()),
            words(&["/bin/run", "--", "/sbin/agent", "-v"])
        );

        assert_eq!(
            with_launcher(&launcher, &env, agent),
            words(&[
                "/bin/run",
                "--",
                "/usr/bin/env",
                "LD_LIBRARY_PATH=/a b",
                "/sbin/agent",
                "-v"
            ])
        );
    }

    #[test]
    fn output_has_no_blank_lines_and_no_shell() {
        let events = start(vec!["/bin/echo".into(), "a\n \n$(id); b".into()], &[]).unwrap();
        let mut lines = Vec::new();
        for event in events {
            match event {
                AgentEvent::Line(line) => lines.push(String::from_utf8(line).unwrap()),
                AgentEvent::Exit(status) => assert_eq!(status, 0),
                AgentEvent::Failed(error) => panic!("{error}"),
                AgentEvent::Killed => panic!("killed"),
            }
        }
        assert_eq!(lines, ["a", "$(id); b"]);
    }
}
