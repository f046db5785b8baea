//! `cuptime`: how long hosts are up, who is on them and how busy they are.

use std::ffi::OsString;

use clap::Args;
use serde_json::json;

use super::survey::Survey;
use super::table::{Align, Table, format_duration, print_json, print_table};
use super::target_options::TargetOptions;
use super::targets::{GroupsOf, Targets};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_base::hosts;

pub static TOOL: Tool = Tool {
    name: "cuptime",
    about: "Show the uptime and load of many hosts",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

/// Prints seconds since boot, the three load averages, processors, logged-in users.
const QUERY: &str = "read up rest </proc/uptime && read one five fifteen rest </proc/loadavg || exit 1
echo \"$up $one $five $fifteen $(grep -c ^processor /proc/cpuinfo) $(who | wc -l)\"";

static COLUMNS: &[(&str, Align)] = &[
    ("HOST", Align::Left),
    ("UP", Align::Right),
    ("USERS", Align::Right),
    ("CPUS", Align::Right),
    ("LOAD1", Align::Right),
    ("LOAD5", Align::Right),
    ("LOAD15", Align::Right),
];

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    targets: TargetOptions,
    /// Sort by load (the busiest first), name, time up (the shortest first) or users
    #[arg(long, value_name = "BY", default_value = "load")]
    sort: SortBy,
    /// Sort the other way round
    #[arg(short, long)]
    reverse: bool,
    /// Print one JSON object per host
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum SortBy {
    Load,
    Name,
    Up,
    Users,
}

struct HostUptime {
    host: String,
    /// Seconds since the boot.
    up: f64,
    loads: [f64; 3],
    cpus: u64,
    users: u64,
}

impl HostUptime {
    fn parse(host: &str, text: &str) -> Option<HostUptime> {
        let mut words = text.split_whitespace();
        let mut number = || words.next()?.parse::<f64>().ok();
        Some(HostUptime {
            host: host.to_string(),
            up: number()?,
            loads: [number()?, number()?, number()?],
            cpus: number()? as u64,
            users: number()? as u64,
        })
    }
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let targets = Targets::from_args(&options.targets, &GroupsOf::Dsau)?;
    targets.report_exclusions(TOOL.name, false);
    if let Some(exit) = targets.dry_run(&options.targets) {
        return Ok(exit);
    }

    let survey = Survey::query(TOOL.name, &targets, QUERY)?;
    let parse = |(host, answer): (&str, &dsau_fanout::fan::HostOutput)| {
        HostUptime::parse(host, &String::from_utf8_lossy(&answer.out))
    };
    let mut uptimes: Vec<HostUptime> = survey.succeeded().filter_map(parse).collect();
    uptimes.sort_by(|a, b| {
        let name = hosts::natural(a.host.as_bytes(), b.host.as_bytes());
        match options.sort {
            SortBy::Load => b.loads[0].total_cmp(&a.loads[0]).then(name),
            SortBy::Up => a.up.total_cmp(&b.up).then(name),
            SortBy::Users => b.users.cmp(&a.users).then(name),
            SortBy::Name => name,
        }
    });
    if options.reverse {
        uptimes.reverse();
    }

    if options.json {
        let object = |uptime: &HostUptime| {
            json!({
                "host": uptime.host,
                "up": uptime.up,
                "users": uptime.users,
                "cpus": uptime.cpus,
                "load": uptime.loads,
            })
        };
        print_json(&uptimes.iter().map(object).collect::<Vec<_>>())?;
    } else if !uptimes.is_empty() {
        let mut table = Table::new(COLUMNS);
        for uptime in &uptimes {
            let mut cells = vec![
                uptime.host.clone(),
                format_duration(uptime.up as u64),
                uptime.users.to_string(),
                uptime.cpus.to_string(),
            ];
            cells.extend(uptime.loads.map(|load| format!("{load:.2}")));
            table.add_row(cells);
        }
        print_table(&table)?;
    }
    Ok(survey.status())
}
