//! `ckill`: signal processes by name on many hosts, after showing what will be hit.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::str::FromStr;

use clap::Args;
use nix::sys::signal::Signal;

use super::processes::{LIST, Process, ProcessFilter, ProcessOptions, parse};
use super::survey::{Survey, query};
use super::table::{Align, Table, print_table};
use super::target_options::TargetOptions;
use super::targets::{GroupsOf, Targets};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};

pub static TOOL: Tool = Tool {
    name: "ckill",
    about: "Signal processes by name on many hosts",
    section: 1,
    place: InstallDir::Bin,
    options: add_options,
    main,
};

/// Signals each process whose start time is still the listed one, so that a new process with a reused pid is spared. Prints the pid of
/// each signalled process. Arguments: the signal, then the pid and the start time of each process.
const KILL: &str = "s=$1; shift; w=0
while [ $# -gt 1 ]; do
    t=; read -r l 2>/dev/null <\"/proc/$1/stat\" && t=$(printf %s \"${l##*) }\" | cut -d' ' -f20)
    if [ \"$t\" = \"$2\" ]; then
        if e=$(kill -s \"$s\" \"$1\" 2>&1); then echo \"$1\"; else echo \"process $1: ${e##*: }\" >&2; w=1; fi
    fi
    shift 2
done; exit $w";

static COLUMNS: &[(&str, Align)] = &[
    ("HOST", Align::Left),
    ("USER", Align::Left),
    ("PID", Align::Right),
    ("COMMAND", Align::Left),
];

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    targets: TargetOptions,
    #[command(flatten)]
    processes: ProcessOptions,
    /// The signal, by name or number; also -SIGNAL, as for kill
    #[arg(short, long, value_name = "SIGNAL", default_value = "TERM")]
    signal: String,
    /// Do not ask
    #[arg(short, long)]
    force: bool,
    /// Only show what would be hit
    #[arg(short = 'n', long)]
    no_action: bool,
    /// Names of processes: what ps calls comm, in full
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

fn add_options(command: clap::Command) -> clap::Command {
    Options::augment_args(command)
        // -f is --force.
        .mut_arg("fanout", |arg| arg.short(None))
}

/// Turns `-HUP` and `-9`, the form of kill(1), into `-s HUP` and `-s 9`. A name in small letters, such as `-hup`, could also be a row of
/// options, so it counts as a signal only as the first argument.
fn kill_style(args: &[OsString]) -> Vec<OsString> {
    let command = TOOL.command();
    // Whether the next argument is the value of `arg`. In a row of short options, such as `-fs`, only the last can take one.
    let takes_value = |arg: &OsString| {
        let text = arg.to_string_lossy();
        command.get_arguments().any(|option| {
            let is_named = match text.strip_prefix("--") {
                Some(long) => option.get_long() == Some(long),
                None => text.starts_with('-') && option.get_short() == text.chars().last(),
            };
            is_named && option.get_action().takes_values()
        })
    };

    let end = args.iter().position(|arg| arg == "--").unwrap_or(args.len());
    let mut out = Vec::with_capacity(args.len() + 1);
    for (index, arg) in args.iter().enumerate() {
        let is_value = || index > 0 && takes_value(&args[index - 1]);
        // `-HUP` and `-9` may stand anywhere before `--`, except as the value of an option.
        let is_in_place = |name: &str| {
            let has_lowercase = name.contains(|c: char| c.is_ascii_lowercase());
            index == 1 || (!has_lowercase && index < end && !is_value())
        };
        match arg.to_str().and_then(|arg| arg.strip_prefix('-')) {
            Some(signal) if parse_signal(signal).is_ok() && is_in_place(signal) => {
                out.extend([OsString::from("-s"), signal.into()])
            }
            _ => out.push(arg.clone()),
        }
    }
    out
}

/// Parses a number, or a name in any case with or without `SIG`.
fn parse_signal(text: &str) -> Result<Signal, Fail> {
    let upper = text.to_ascii_uppercase();
    let full = if upper.starts_with("SIG") {
        upper
    } else {
        format!("SIG{upper}")
    };
    text.parse()
        .ok()
        .and_then(|number: i32| Signal::try_from(number).ok())
        .or_else(|| Signal::from_str(&full).ok())
        .ok_or_else(|| Fail::usage(format!("unknown signal '{text}'")))
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, &kill_style(args))?;
    let signal = parse_signal(&options.signal)?;
    let filter = ProcessFilter::from_args(&options.processes, options.names)?;
    if filter.is_empty() {
        return Err(Fail::usage("no processes are selected").hint("name them, or select them with -m or -o"));
    }
    if filter.has_empty_pattern() {
        let fail = Fail::usage("the -m expression is empty and matches every process");
        return Err(fail.hint("use -m . to select all processes"));
    }

    let targets = Targets::from_args(&options.targets, &GroupsOf::Dsau)?;
    targets.report_exclusions(TOOL.name, false);
    targets.report_default(TOOL.name);
    if let Some(exit) = targets.dry_run(&options.targets) {
        return Ok(exit);
    }

    let survey = Survey::query(TOOL.name, &targets, LIST)?;
    let labels = targets.labels();
    // The selected processes of each host that has any, with the index of that host.
    let mut victims: Vec<(usize, Vec<Process>)> = Vec::new();
    for (label, answer) in survey.succeeded() {
        let mut found = parse(&String::from_utf8_lossy(&answer.out));
        found.retain(|process| process.pid > 1 && filter.selects(process) && !is_own_process(process));
        if let Some(index) = labels.iter().position(|known| known == label)
            && !found.is_empty()
        {
            victims.push((index, found));
        }
    }

    let count: usize = victims.iter().map(|(_, found)| found.len()).sum();
    if count == 0 {
        stderr_line(&format!("{}: no such process on any host", TOOL.name));
        let status = survey.status();
        return Ok(if status == Exit::Code(0) { Exit::Failed } else { status });
    }

    let mut table = Table::new(COLUMNS);
    for (index, found) in &victims {
        for process in found {
            table.add_row(vec![
                labels[*index].clone(),
                process.user.clone(),
                process.pid.to_string(),
                process.command.clone(),
            ]);
        }
    }

    print_table(&table)?;
    if options.no_action {
        return Ok(survey.status());
    }

    let counted = |count: usize, one: &str, more: &str| format!("{count} {}", if count == 1 { one } else { more });
    let processes = counted(count, "process", "processes");
    let hosts = counted(victims.len(), "host", "hosts");
    if !options.force && !confirm(&format!("{signal} to {processes} on {hosts}"))? {
        return Ok(Exit::Failed);
    }

    let killed = Survey::query_each(TOOL.name, &targets, |index| {
        let (_, found) = victims.iter().find(|(host, _)| *host == index)?;
        let name = signal.as_str().trim_start_matches("SIG").to_string();
        let mut words = vec![name];
        for process in found {
            words.extend([process.pid.to_string(), process.started.to_string()]);
        }
        let words: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        Some(query(KILL, &words).into())
    })?;

    for (label, answer) in killed.labels.iter().zip(&killed.answers) {
        let done = String::from_utf8_lossy(&answer.out).lines().count();
        let wanted = labels
            .iter()
            .position(|known| known == label)
            .and_then(|index| victims.iter().find(|(host, _)| *host == index))
            .map_or(0, |(_, found)| found.len());
        if done < wanted && answer.report.state.is_ok() {
            stderr_line(&format!("{}: {label}: {} had already exited", TOOL.name, wanted - done));
        }
    }

    // A host that could not list its processes counts as failed, though nothing was sent to it.
    let list_status = survey.status();
    let kill_status = killed.status();
    Ok(if kill_status.code() >= list_status.code() {
        kill_status
    } else {
        list_status
    })
}

/// Whether the process is this ckill, or one of its ssh children. Their arguments contain the pattern, so they would match it.
fn is_own_process(process: &Process) -> bool {
    let own_pid = std::process::id();
    let command = std::fs::read(format!("/proc/{}/cmdline", process.pid)).unwrap_or_default();
    let words: Vec<&[u8]> = command
        .split(|byte| *byte == 0)
        .filter(|word| !word.is_empty())
        .collect();
    // The process may be on another host, where the same PID means nothing. So its command line must be the local one too.
    (process.pid == own_pid || process.parent == own_pid)
        && String::from_utf8_lossy(&words.join(&b' ')) == process.command
}

/// Asks for confirmation. Fails with a hint if standard input is not a terminal.
fn confirm(what: &str) -> Result<bool, Fail> {
    if !io::stdin().is_terminal() {
        return Err(Fail::usage(format!(
            "would send {what}, but there is no terminal to ask for confirmation"
        ))
        .hint("-f sends it without asking"));
    }
    Ok(super::confirm::confirm(&format!("Send {what}?")))
}
