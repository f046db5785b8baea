//! Reports of earlier runs: `--reports` lists them, `--retry` repeats one.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::json;

use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::hosts::Host;
use dsau_fanout::fan::history::{self, EndKind, HostFilter, RunReport};

// The options of tools that write reports. A doc comment would replace the description of the tool.
#[derive(clap::Args)]
pub struct ReportOptions {
    /// Say on standard error where the report of this run is
    #[arg(long = "report_loc", alias = "report-loc")]
    report_loc: bool,
    /// Repeat the run of a report on these of its hosts
    #[arg(long, value_name = "WHICH")]
    pub retry: Option<Which>,
    /// The report for --retry, by its file or its number in --reports [default: 1, the newest]
    #[arg(long, value_name = "FILE|N", requires = "retry")]
    report: Option<PathBuf>,
    /// List the reports that are kept, the newest first
    #[arg(long)]
    pub reports: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Which {
    Failed,
    Succeeded,
    Unreachable,
    Unfinished,
    All,
}

/// What the command line has besides [`ReportOptions`], as far as `--retry` must know it.
pub struct OtherArguments<'a> {
    /// Hosts, or a command or files to copy, were given. That is an error, because `--retry` takes them from the report.
    pub replaced: bool,
    /// `--stdin` was given. A report does not store the input, so a retry needs it again.
    pub stdin: bool,
    /// The arguments of `--env`. A report stores only the names of variables, so a retry needs their values again.
    pub env: &'a [String],
    /// `--reboot`: without `--report`, only the runs with reboots count.
    pub reboot: bool,
}

/// What `--retry` repeats.
pub struct Retried {
    pub hosts: Vec<Host>,
    pub run: RunReport,
    pub path: PathBuf,
}

/// Prints the path of the report if `--report_loc` asks for it, or why it could not be written.
pub fn announce(prog: &str, options: &ReportOptions, dir: &Path, written: io::Result<PathBuf>) {
    match written {
        Ok(path) if options.report_loc => stderr_line(&format!("{prog}: report: {}", path.display())),
        Ok(_) => {}
        Err(e) => stderr_line(&format!("{prog}: cannot write a report to {}: {e}", dir.display())),
    }
}

fn unusable(why: &dyn std::fmt::Display) -> Fail {
    Fail::new(Exit::Policy, "cannot use the report").because(why)
}

/// The file that `--report` names by its path or number. The default is the newest report; with `reboot`, the newest with reboots.
fn choose_report(prog: &str, options: &ReportOptions, dir: &Path, reboot: bool) -> Result<PathBuf, Fail> {
    let number: usize = match &options.report {
        None => 1,
        Some(path) => match path.to_str().map(str::parse) {
            Some(Ok(number)) => number,
            // Anything but a number is the path of a report.
            _ => return Ok(path.clone()),
        },
    };

    let mut all = history::list(dir, prog).map_err(|e| unusable(&e))?;
    if reboot && options.report.is_none() {
        all.retain(|path| history::has_reboots(path));
    }
    match all.len() {
        0 => Err(Fail::usage("there is no report yet")),
        count if (1..=count).contains(&number) => Ok(all.swap_remove(number - 1)),
        count => Err(Fail::usage(format!(
            "there is no report {number}: valid numbers are 1 to {count}"
        ))),
    }
}

/// The hosts and the run that `--retry` repeats. Returns `None` without that option. `what` names the work of the tool in messages, such as
/// "the command".
pub fn retry(
    prog: &str,
    options: &ReportOptions,
    dir: &Path,
    what: &str,
    others: &OtherArguments<'_>,
) -> Result<Option<Retried>, Fail> {
    let Some(which) = options.retry else {
        return Ok(None);
    };

    if others.replaced {
        return Err(Fail::usage(format!(
            "--retry takes {what} and the hosts from the report"
        )));
    }

    let path = choose_report(prog, options, dir, others.reboot)?;
    let shown = path.display();
    let run = history::read(&path).map_err(|e| unusable(&format!("{shown}: {e}")))?;
    if run.tool != prog {
        return Err(unusable(&format!("{shown}: it is a report from {}", run.tool)));
    }
    if !run.exact {
        return Err(unusable(&format!("{shown}: {what} is not valid UTF-8")));
    }

    if run.stdin && !others.stdin {
        return Err(
            unusable(&format!("{shown}: its command read standard input, which is not saved"))
                .hint("supply it again with --stdin"),
        );
    }

    let is_supplied = |name: &String| others.env.iter().any(|text| text.split('=').next() == Some(name));
    if let Some(name) = run.env.iter().find(|name| !is_supplied(name)) {
        return Err(unusable(&format!(
            "{shown}: its command used the variable {name}, whose value is not saved"
        ))
        .hint(format!("supply it again with --env {name}=...")));
    }

    let hosts = run
        .select(match which {
            Which::Failed => HostFilter::Failed,
            Which::Succeeded => HostFilter::Succeeded,
            Which::Unreachable => HostFilter::Unreachable,
            Which::Unfinished => HostFilter::Unfinished,
            Which::All => HostFilter::All,
        })
        .map_err(|e| unusable(&format!("{shown}: {e}")))?;
    Ok(Some(Retried { hosts, run, path }))
}

/// The options, script and command of a run, as the list of reports shows them.
fn command_line(run: &RunReport) -> String {
    let mut words = run.options.clone();
    if let Some(settings) = &run.rolling.reboot {
        words.push(settings.options().into());
    }
    words.extend(run.script.clone());
    words.extend_from_slice(&run.command);
    words.join(" ")
}

/// Prints the reports, the newest first.
pub fn list(prog: &str, dir: &Path, json: bool) -> Result<Exit, Fail> {
    let fail = |e: io::Error| Fail::new(Exit::Failed, "cannot list the reports").because(e);
    let mut out = Out::stdout();
    for (index, path) in history::list(dir, prog).map_err(fail)?.into_iter().enumerate() {
        let text = match history::read(&path) {
            Ok(run) if json => {
                let mut object = json!(run);
                object["number"] = json!(index + 1);
                object["file"] = json!(path.to_string_lossy());
                object.to_string()
            }
            // Standard output holds only JSON objects.
            Err(error) if json => {
                stderr_line(&format!("{prog}: {}: {error}", path.display()));
                continue;
            }
            Ok(run) => format!(
                "{}  {}  {} succeeded, {} failed, {} {}  {}\n    {}",
                index + 1,
                run.started,
                run.count(EndKind::Succeeded),
                run.count(EndKind::Failed),
                run.count(EndKind::Unreachable) + run.count(EndKind::Stopped),
                if run.rolling.reboot.is_some() {
                    "left"
                } else {
                    "unreachable"
                },
                command_line(&run),
                path.display()
            ),
            Err(error) => format!("{}: {error}", path.display()),
        };
        out.line(text).map_err(fail)?;
    }
    Ok(Exit::Done)
}
