//! `dshbak` (of pdsh 2.34) and `clubak` (of ClusterShell 1.9): `ccollate` with their options.

use std::path::PathBuf;

use super::options::{Mapping, ParsedArg, flag, value};
use super::{CommandLine, InfoOptions, Spelling};
use crate::tools::fan::ccollate;
use crate::tools::fan::compat::CompatProfile;
use crate::tools::fan::exit_status::StatusRule;
use crate::tools::fan::output::Headers;
use crate::tools::fan::targets::GroupsOf;
use dsau_base::diag::{Exit, Fail};

pub static DSHBAK: Spelling = Spelling {
    name: "dshbak",
    ours: "ccollate(1)",
    table: &[
        flag(&["-h"], Mapping::Custom),
        flag(&["-c"], Mapping::Custom),
        value(&["-d"], Mapping::Same("--dir")),
        flag(&["-f"], Mapping::Custom),
        flag(&["--version"], Mapping::Custom),
    ],
    options_after_words: |_| true,
    info: InfoOptions {
        help: "-h",
        version: "--version",
    },
    run: dshbak,
};

pub static CLUBAK: Spelling = Spelling {
    name: "clubak",
    ours: "ccollate(1)",
    table: &[
        flag(&["-h", "--help"], Mapping::Custom),
        flag(&["--version"], Mapping::Custom),
        flag(&["-b", "-c", "--dshbak"], Mapping::Same("--coalesce")),
        flag(&["-B"], Mapping::Same("--coalesce")),
        flag(&["-d", "--debug"], Mapping::Ignored),
        flag(&["-q", "--quiet"], Mapping::Custom),
        flag(&["-v", "--verbose"], Mapping::Ignored),
        flag(&["-L"], Mapping::Same("--lines")),
        flag(&["-N"], Mapping::Custom),
        flag(&["-r", "--regroup"], Mapping::Same("--regroup")),
        value(&["-s", "--groupsource"], Mapping::Same("--groupsource")),
        value(&["--groupsconf"], Mapping::Custom),
        flag(&["-G", "--groupbase"], Mapping::Same("--groupbase")),
        value(&["-S", "--separator"], Mapping::Custom),
        flag(&["-F", "--fast"], Mapping::Ignored),
        flag(&["-T", "--tree"], Mapping::Same("--coalesce")),
        value(&["--interpret-keys"], Mapping::Custom),
        value(&["--color"], Mapping::Custom),
        flag(&["--diff"], Mapping::Same("--diff")),
        value(&["--outdir"], Mapping::Same("--dir")),
        value(
            &["--errdir"],
            Mapping::Unsupported(
                "the input does not distinguish standard error from standard output",
                "--outdir receives all output",
            ),
        ),
    ],
    options_after_words: |_| true,
    info: InfoOptions {
        help: "-h",
        version: "--version",
    },
    run: clubak,
};

fn dshbak(spelling: &Spelling, items: Vec<ParsedArg>) -> Result<Exit, Fail> {
    let mut command = CommandLine::translate("ccollate", items)?;
    if command.has("-f") {
        if !command.contains("--dir") {
            return Err(Fail::usage("-f requires -d").hint("-f creates the directory given by -d"));
        }
        command.push("--force");
    }
    if command.has("-c") && command.contains("--dir") {
        return Err(Fail::new(Exit::Failed, "-c and -d are mutually exclusive").hint("-d writes one file per host"));
    }
    if command.has("-c") {
        command.push("--coalesce");
    }
    command.push("--separator=:");
    let shows_count = false;
    ccollate::run(&command.into_args(), &profile(spelling, 16, shows_count))
}

fn clubak(spelling: &Spelling, items: Vec<ParsedArg>) -> Result<Exit, Fail> {
    let mut command = CommandLine::translate("ccollate", items)?;
    command.push_value("--separator", command.value("-S").unwrap_or_else(|| ":".into()));
    command.push_value("--color", command.value("--color").unwrap_or_else(|| "auto".into()));
    if command.contains("--dir") {
        command.push("--force");
        // --dir writes one file per host, so the options for the form of the output are dropped.
        command.ours.retain(|arg| *arg != *"--coalesce" && *arg != *"--lines");
    }
    if command.contains("--regroup") && !command.contains("--coalesce") && !command.contains("--dir") {
        command.push("--coalesce");
    }
    if !command.words.is_empty() {
        return Err(Fail::usage("input is read only from standard input").hint("'clubak <FILE'"));
    }

    let shows_count = !command.has("-q");
    let mut profile = profile(spelling, 15, shows_count);
    profile.headers.hidden = command.has("-N");
    profile.headers.bright = true;
    profile.groups = GroupsOf::ClusterShell(command.value("--groupsconf").map(PathBuf::from));
    profile.node_sets = true;
    profile.by_name = true;
    profile.plain_names = command.value("--interpret-keys").as_deref() == Some("never");
    profile.status_rule = StatusRule::HostState;
    ccollate::run(&command.into_args(), &profile)
}

/// `dashes` is the length of the rules around a header. `shows_count`: a header has the number of its hosts.
fn profile(spelling: &Spelling, dashes: usize, shows_count: bool) -> CompatProfile {
    CompatProfile {
        prog: spelling.name,
        status_rule: StatusRule::Ignore,
        headers: Headers {
            dashes,
            count: shows_count,
            state: false,
            bare_diff: true,
            ..Headers::default()
        },
        ..CompatProfile::own(spelling.name)
    }
}
