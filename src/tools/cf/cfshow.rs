//! `cfshow`: shows the state files of this machine.

mod directories;
mod fleet;
mod forget;
mod hosts;
mod views;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, Args, FromArgMatches};
use regex::Regex;

use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out, harmless, stderr_line};
use dsau_base::sys::Paths;
use fleet::FleetOptions;
pub(super) use fleet::check_for_alerts;
use views::{LAST, Query, VIEWS, View};

pub static TOOL: Tool = Tool {
    name: "cfshow",
    about: "Show the recorded state of this machine",
    section: 8,
    place: InstallDir::Sbin,
    options: add_options,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Remove old records (see --days) and checksums of missing files, from the given views or all
    #[arg(short = 'P', long)]
    purge: bool,
    /// What counts as old for --purge
    #[arg(long, value_name = "DAYS", default_value = "30")]
    days: u32,
    /// Show only records whose name contains a match for this regular expression
    #[arg(short, long, value_name = "REGEX")]
    regex: Option<Regex>,
    /// Show this state file instead of the one of this machine
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Refused; use --json
    #[arg(short = 'H', long)]
    html: bool,
    /// Refused; use --json
    #[arg(short = 'X', long)]
    xml: bool,
    /// Print which files are read
    #[arg(short, long)]
    verbose: bool,
    /// On a master: list the directories of master_files and the hosts that are served them
    #[arg(long, conflicts_with_all = ["fleet", "purge", "file"])]
    directories: bool,
    /// On a master with staging: list the hosts with their recorded addresses, groups and aliases
    #[arg(long, conflicts_with_all = ["fleet", "purge", "file", "directories"])]
    hosts: bool,
    #[command(flatten)]
    fleet: FleetOptions,
}

/// Adds an option for each view. All are plain flags, except `--last`, which may have a number.
fn add_options(command: clap::Command) -> clap::Command {
    let flag = |view: &View| {
        Arg::new(view.option)
            .short(view.short)
            .long(view.option)
            .help(view.help)
    };
    let last = Arg::new(LAST.option)
        .long(LAST.option)
        .value_name("N")
        .num_args(0..=1)
        .default_missing_value("1")
        .value_parser(clap::value_parser!(u16).range(1..));
    let views = command
        .args(VIEWS.iter().map(|view| flag(view).action(ArgAction::SetTrue)))
        .arg(last.help(LAST.help));
    Options::augment_args(views)
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let matches = crate::tools::parse(&TOOL, args)?;
    let options = Options::from_arg_matches(&matches).map_err(Fail::usage)?;
    for (option, given) in [("html", options.html), ("xml", options.xml)] {
        if given {
            let fail = Fail::usage(format!("--{option} is not supported"));
            return Err(fail.hint("use --json, which prints one object per line"));
        }
    }

    if options.fleet.fleet {
        return fleet::show(&options.fleet, options.regex.as_ref(), options.json);
    }
    if options.hosts {
        return hosts::show(options.regex.as_ref(), options.json);
    }
    if options.directories {
        return directories::show(options.regex.as_ref(), options.json);
    }

    let mut selected: Vec<&View> = VIEWS.iter().filter(|view| matches.get_flag(view.option)).collect();
    let mut query = Query::new(Paths::from_env().state(), options.file.clone());
    if let Some(runs) = matches.get_one::<u16>(LAST.option) {
        query.runs = usize::from(*runs);
        selected.push(&LAST);
    }
    if options.purge {
        return purge(&options, &query, &selected);
    }

    match (selected.as_slice(), &query.file) {
        ([], _) => Err(Fail::usage("no view selected")
            .hint("one of -l -c -C -p -s -a -A --last --fleet; 'cfshow --help' lists them")),
        ([_, _, ..], Some(_)) => Err(Fail::usage("-f requires exactly one view")),
        _ => show(&options, &query, &selected),
    }
}

fn show(options: &Options, query: &Query, views: &[&View]) -> Result<Exit, Fail> {
    let regex = options.regex.as_ref();
    let json = options.json;
    let mut out = Out::stdout();
    for view in views {
        let path = query.path(view.file);
        if options.verbose {
            stderr_line(&format!("cfshow: {}: {}", view.option, path.display()));
        }

        let lines = (view.lines)(query).map_err(|error| {
            let fail = Fail::new(Exit::Failed, format!("cannot read {}", path.display())).because(&error);
            match error.kind() {
                std::io::ErrorKind::PermissionDenied => fail.hint("only root can read this machine's state"),
                std::io::ErrorKind::InvalidData => {
                    fail.hint("it may belong to another view; the next run of cfagent renames a damaged file")
                }
                _ => fail,
            }
        })?;

        for line in lines
            .iter()
            .filter(|line| regex.is_none_or(|regex| regex.is_match(&line.name)))
        {
            let written = if json {
                out.line(line.json.to_string())
            } else {
                out.line(harmless(line.text.as_bytes()))
            };
            written.map_err(|error| Fail::new(Exit::Failed, "cannot write").because(error))?;
        }
    }
    Ok(Exit::Done)
}

/// `--purge`: removes the old records of the selected views, or of all views if none is selected.
fn purge(options: &Options, query: &Query, selected: &[&View]) -> Result<Exit, Fail> {
    if query.file.is_some() || options.regex.is_some() {
        return Err(Fail::usage("--purge cannot be used with -f or -r"));
    }
    if !query.dir.is_dir() {
        return Ok(Exit::Done);
    }

    let days = options.days;
    let oldest = query.now() - i64::from(days) * 24 * 3600;
    let mut out = Out::stdout();
    for view in VIEWS {
        let Some(forget) = view.forget else { continue };
        let is_selected = selected.is_empty() || selected.iter().any(|other| other.option == view.option);
        if !is_selected {
            continue;
        }

        let count = forget::records(&query.dir, oldest, forget).map_err(|error| {
            Fail::new(
                Exit::Failed,
                format!("cannot change {}", query.path(view.file).display()),
            )
            .because(error)
        })?;
        let _ = out.line(format!("{}: {count} forgotten", view.option));
    }
    Ok(Exit::Done)
}
