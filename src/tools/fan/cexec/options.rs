//! The command line of `cexec`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::value_parser;

use super::gateways::GatewayOptions;
use super::reboot_options::RebootOptions;
use super::remote_command::CommandOptions;
use crate::tools::fan::output::{LabelOptions, OutputFormat};
use crate::tools::fan::reports::ReportOptions;
use crate::tools::fan::target_options::TargetOptions;
use dsau_base::diag::Fail;
use dsau_base::hosts::BatchSizes;

#[derive(clap::Args)]
pub(super) struct Options {
    #[command(flatten)]
    pub targets: TargetOptions,
    #[command(flatten)]
    pub command: CommandOptions,
    #[command(flatten)]
    pub gateways: GatewayOptions,
    #[command(flatten)]
    pub labels: LabelOptions,
    #[command(flatten)]
    pub reports: ReportOptions,
    #[command(flatten)]
    pub reboot: RebootOptions,
    /// Exit with the worst remote status, 254 when a host was not reached
    #[arg(short = 'S', long)]
    pub pdsh_status: bool,
    /// Read commands from a prompt, or one a line from standard input
    #[arg(short, long, conflicts_with_all = ["words", "stdin", "script", "retry", "reports", "mux_exit"])]
    pub interactive: bool,
    /// Show the same answer once, under all hosts that gave it
    #[arg(short = 'b', long)]
    pub gather: bool,
    /// As --gather, but show only the most common output in full, and how the others differ from it
    #[arg(long, conflicts_with = "json")]
    pub diff: bool,
    /// With --gather or --diff: show the lines as they come as well
    #[arg(long)]
    pub live: bool,
    /// With --gather or --diff: replace a host's own name in its output by %h
    #[arg(long, conflicts_with_all = ["json", "outdir", "errdir"])]
    pub normalize: bool,
    /// Act on N of the hosts, taken at random
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub pick: Option<u32>,
    /// Run the command on this machine, once for each host; see --subst
    #[arg(long, conflicts_with = "retry")]
    pub local: bool,
    /// Do not show the progress line on the terminal
    #[arg(long)]
    pub no_gauge: bool,
    /// Retry up to N times if a host is down or does not answer
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub retries: Option<u32>,
    /// Start no further hosts when this many have failed; running commands finish
    #[arg(long, value_name = "N|N%")]
    pub max_failures: Option<String>,
    /// Kill the commands on all hosts, healthy ones too, when this many have failed; see --max-failures
    #[arg(long, value_name = "N|N%")]
    pub halt: Option<String>,
    /// Serve the hosts in batches of these sizes, such as 4 or 1,25%; the last one is repeated
    #[arg(long, value_name = "SIZES")]
    pub batch: Option<BatchSizes>,
    /// Wait this long between batches
    #[arg(long, value_name = "SECONDS", requires = "batch", value_parser = value_parser!(u32).range(1..))]
    pub delay: Option<u32>,
    /// Serve the hosts in random order
    #[arg(long)]
    pub random: bool,
    /// Do not put the host before each line
    #[arg(short = 'N', long)]
    pub no_prefix: bool,
    /// Print one JSON object per host
    #[arg(long)]
    pub json: bool,
    /// Write each host's standard output to DIR/HOST
    #[arg(short, long, value_name = "DIR")]
    pub outdir: Option<PathBuf>,
    /// Write each host's standard error to DIR/HOST
    #[arg(short, long, value_name = "DIR")]
    pub errdir: Option<PathBuf>,
    /// Close all connections that are kept, and say how many there were
    #[arg(long)]
    pub mux_exit: bool,
    /// The command and its arguments, joined with blanks and read by the remote shell
    #[arg(value_name = "COMMAND", trailing_var_arg = true)]
    pub words: Vec<OsString>,
}

impl Options {
    /// The output format. `may_gather` is false if the user has turned gathering off at the prompt; `--gather` and `--diff` are then
    /// ignored.
    pub fn output_format(&self, may_gather: bool) -> OutputFormat {
        if self.json {
            OutputFormat::Json
        } else if may_gather && (self.gather || self.diff) {
            OutputFormat::Gathered
        } else if self.labels.lines {
            OutputFormat::Ordered
        } else if self.no_prefix {
            OutputFormat::Plain
        } else {
            OutputFormat::Prefixed
        }
    }
}

/// How many failed hosts stop the run (`--halt`, `--max-failures`).
#[derive(Clone, Copy)]
pub(super) enum HaltLimit {
    Hosts(usize),
    Percent(usize),
}

impl HaltLimit {
    pub fn from_args(option: &str, text: Option<&str>) -> Result<Option<Self>, Fail> {
        let Some(text) = text else {
            return Ok(None);
        };

        let limit = match text.strip_suffix('%') {
            None => text.parse().ok().filter(|&n| n > 0).map(HaltLimit::Hosts),
            Some(percent) => percent
                .parse()
                .ok()
                .filter(|n| (1..=100).contains(n))
                .map(HaltLimit::Percent),
        };

        let wrong = || {
            Fail::usage(format!(
                "{option}: '{text}' is neither a number of hosts nor a percentage"
            ))
        };
        limit.map(Some).ok_or_else(wrong)
    }

    /// The limit for a run on this many hosts; a percentage is rounded up.
    pub fn of_hosts(self, hosts: usize) -> usize {
        match self {
            HaltLimit::Hosts(count) => count,
            HaltLimit::Percent(percent) => (hosts * percent).div_ceil(100),
        }
    }
}
