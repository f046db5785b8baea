//! `cps`: the processes of many hosts in one table.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use clap::Args;
use serde_json::json;

use super::cannot_write;
use super::processes::{LIST, Process, ProcessFilter, ProcessOptions, parse};
use super::survey::Survey;
use super::table::{Align, Table, format_duration, print_json, print_table};
use super::target_options::TargetOptions;
use super::targets::{GroupsOf, Targets};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::hosts;
use dsau_fanout::fan::Input;
use dsau_fanout::ssh;

pub static TOOL: Tool = Tool {
    name: "cps",
    about: "Show the processes of many hosts",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

static COLUMNS: &[(&str, Align)] = &[
    ("HOST", Align::Left),
    ("USER", Align::Left),
    ("PID", Align::Right),
    ("PPID", Align::Right),
    ("%CPU", Align::Right),
    ("RSS", Align::Right),
    ("STAT", Align::Left),
    ("ELAPSED", Align::Right),
    ("COMMAND", Align::Left),
];

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    targets: TargetOptions,
    #[command(flatten)]
    processes: ProcessOptions,
    /// Sort by host, or all together by processor time, memory or age, the largest first
    #[arg(long, value_name = "BY", default_value = "host")]
    sort: SortBy,
    /// Print one JSON object per process
    #[arg(long)]
    json: bool,
    /// Options for ps itself: its output is shown as it is, after the host
    #[arg(value_name = "PS_OPTION", trailing_var_arg = true, allow_hyphen_values = true,
        conflicts_with_all = ["pattern", "owner", "sort", "json"])]
    words: Vec<OsString>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum SortBy {
    Host,
    Cpu,
    Rss,
    Age,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let targets = Targets::from_args(&options.targets, &GroupsOf::Dsau)?;
    targets.report_exclusions(TOOL.name, false);
    let filter = ProcessFilter::from_args(&options.processes, Vec::new())?;
    if let Some(exit) = targets.dry_run(&options.targets) {
        return Ok(exit);
    }
    if !options.words.is_empty() {
        let mut command = vec![OsString::from("ps")];
        // An argument may hold several options, as in `cps '-o pid'`, so it is split at blanks. Each piece is quoted, so that the login
        // shell on the host expands nothing.
        command.extend(
            options
                .words
                .iter()
                .flat_map(|word| word.as_bytes().split(u8::is_ascii_whitespace))
                .filter(|word| !word.is_empty())
                .map(|word| OsString::from_vec(ssh::quote(word))),
        );
        let survey = Survey::ask(TOOL.name, &targets, &Input::Nothing, command)?;
        print_raw(&survey)?;
        return Ok(survey.status());
    }

    let survey = Survey::query(TOOL.name, &targets, LIST)?;
    let mut found: Vec<(&str, Process)> = Vec::new();
    for (host, answer) in survey.succeeded() {
        let all = parse(&String::from_utf8_lossy(&answer.out));
        found.extend(
            all.into_iter()
                .filter(|process| filter.selects(process))
                .map(|p| (host, p)),
        );
    }

    found.sort_by(|(left, a), (right, b)| match options.sort {
        SortBy::Cpu => b.cpu.total_cmp(&a.cpu),
        SortBy::Rss => b.rss.cmp(&a.rss),
        SortBy::Age => b.age.cmp(&a.age),
        SortBy::Host => hosts::natural(left.as_bytes(), right.as_bytes()).then(a.pid.cmp(&b.pid)),
    });
    if options.json {
        let object = |(host, process): &(&str, Process)| {
            json!({
                "host": host, "user": process.user, "pid": process.pid, "ppid": process.parent, "cpu": process.cpu,
                "rss": process.rss, "state": process.state, "seconds": process.age,
                "name": process.name, "command": process.command,
            })
        };
        print_json(&found.iter().map(object).collect::<Vec<_>>())?;
    } else if !found.is_empty() {
        let mut table = Table::new(COLUMNS);
        for (host, process) in found {
            table.add_row(vec![
                host.to_string(),
                process.user,
                process.pid.to_string(),
                process.parent.to_string(),
                format!("{:.1}", process.cpu),
                process.rss.to_string(),
                process.state,
                format_duration(process.age),
                process.command,
            ]);
        }
        print_table(&table)?;
    }
    Ok(survey.status())
}

/// Prints the output of ps, each line after its host.
fn print_raw(survey: &Survey) -> Result<(), Fail> {
    use std::io::Write;
    let mut out = Out::stdout();
    for (label, answer) in survey.labels.iter().zip(&survey.answers) {
        for line in answer.out.split_inclusive(|byte| *byte == b'\n') {
            let line = line.trim_suffix(b"\n");
            out.write_all(format!("{label}: ").as_bytes())
                .and_then(|()| out.line(line))
                .map_err(cannot_write)?;
        }
    }
    out.flush().map_err(cannot_write)
}
