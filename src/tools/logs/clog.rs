//! `clog`: search and follow the collected logs.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::io;
use std::ops::RangeInclusive;
use std::os::fd::AsFd;
use std::path::PathBuf;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, ValueHint};
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;
use nix::poll::{PollFd, PollFlags, poll};

use super::printer::{Printer, Reach};
use super::selection::Selection;
use super::{check, failed, unknown_unit};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_logs::query::check::Scope;
use dsau_logs::query::{self, Context, Field, Filter, Follower, Format, Formatter, Log, Pattern};
use dsau_logs::record::{self, FACILITIES, PRIORITIES};
use dsau_logs::settings::Settings;
use dsau_logs::store::Store;

pub static TOOL: Tool = Tool {
    name: "clog",
    about: "Search and follow the logs of all hosts",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

const POLL_MILLISECONDS: u16 = 100;

#[derive(clap::Args)]
struct Options {
    /// Only these hosts or devices, such as web[1-8],db1
    #[arg(short = 'w', long, value_name = "HOSTS", value_hint = ValueHint::Hostname)]
    hosts: Vec<String>,
    /// Not these hosts
    #[arg(short = 'x', long, value_name = "HOSTS", value_hint = ValueHint::Hostname)]
    exclude: Vec<String>,
    /// Show the last entries, then new ones as they arrive
    #[arg(short, long, conflicts_with_all = ["reverse", "until"])]
    follow: bool,
    /// Only the last N entries, or all [default: 10 with -f]
    #[arg(short = 'n', long, value_name = "N", num_args = 0..=1, default_missing_value = "10", value_parser = lines)]
    lines: Option<usize>,
    /// Newest entries first
    #[arg(short, long)]
    reverse: bool,
    /// Not before TIME, such as '2026-12-23 10:00', today or -2h
    #[arg(short = 'S', long, value_name = "TIME", allow_hyphen_values = true)]
    since: Option<String>,
    /// Not after TIME
    #[arg(short = 'U', long, value_name = "TIME", allow_hyphen_values = true)]
    until: Option<String>,
    /// Only this systemd unit; * and ? are wildcards
    #[arg(short, long, value_name = "UNIT")]
    unit: Vec<String>,
    /// Only this unit of any user's service manager
    #[arg(long, value_name = "UNIT", conflicts_with = "check")]
    user_unit: Vec<String>,
    /// Only this program
    #[arg(short = 't', long, value_name = "PROGRAM")]
    identifier: Vec<String>,
    /// Only this priority and more urgent ones, or a range FROM..TO
    #[arg(short, long, value_name = "PRIORITY", value_parser = priorities)]
    priority: Option<RangeInclusive<usize>>,
    /// Only these syslog facilities
    #[arg(long, value_name = "FACILITY", value_delimiter = ',', value_parser = FACILITIES, hide_possible_values = true)]
    facility: Vec<String>,
    /// Only kernel messages
    #[arg(short = 'k', long)]
    dmesg: bool,
    /// Only the log of this cluster package
    #[arg(long, value_name = "PACKAGE")]
    package: Vec<String>,
    /// Only messages that match; case is ignored if REGEX is all lower case
    #[arg(short, long, value_name = "REGEX", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Whether -g distinguishes case
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    case_sensitive: Option<bool>,
    /// Also show N entries of the same host after each match of -g and -p
    #[arg(short = 'A', long, value_name = "N")]
    after_context: Option<u16>,
    /// Also show N entries before each match
    #[arg(short = 'B', long, value_name = "N")]
    before_context: Option<u16>,
    /// Also show N entries before and after each match
    #[arg(short = 'C', long, value_name = "N")]
    context: Option<u16>,
    /// List the values of FIELD in the selected entries
    #[arg(short = 'F', long, value_name = "FIELD", value_parser = fields())]
    #[arg(conflicts_with_all = ["follow", "lines", "reverse", "output", "json", "check"])]
    #[arg(conflicts_with_all = ["after_context", "before_context", "context"])]
    field: Option<String>,
    /// The output format
    #[arg(short, long, value_name = "FORMAT", default_value = "short")]
    #[arg(value_parser = PossibleValuesParser::new(Format::NAMES.map(|(name, _)| name)))]
    output: String,
    /// One JSON object for each entry, or with --check for each host
    #[arg(long, conflicts_with = "output")]
    json: bool,
    /// Show times in UTC
    #[arg(long)]
    utc: bool,
    /// Do not warn that the answer may be incomplete
    #[arg(short, long)]
    quiet: bool,
    /// Accepted for compatibility with journalctl; clog never starts a pager
    #[arg(long = "no-pager")]
    _no_pager: bool,
    /// The log directory, instead of CLOG_DIR
    #[arg(short = 'D', long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    directory: Option<PathBuf>,
    /// Show whether each host is being collected without loss; exit with 1 if not
    #[arg(long, conflicts_with_all = ["follow", "lines", "reverse", "since", "until", "unit", "identifier", "priority"])]
    #[arg(conflicts_with_all = ["facility", "dmesg", "package", "grep", "output"])]
    #[arg(conflicts_with_all = ["after_context", "before_context", "context"])]
    check: bool,
    /// Only entries with this value, such as CONTAINER_NAME=shop
    #[arg(value_name = "FIELD=VALUE", value_parser = field_match, conflicts_with = "check")]
    matches: Vec<(Field, String)>,
}

fn field_match(text: &str) -> Result<(Field, String), String> {
    let (name, value) = text
        .split_once('=')
        .ok_or("expected FIELD=VALUE; -g searches the messages")?;
    match Field::named(name) {
        Some(Field::Host) => Err("hosts are selected with -w".into()),
        Some(field) => Ok((field, value.into())),
        None => Err(format!(
            "the fields are {}",
            Field::NAMES.map(|(_, name, _)| name).join(", ")
        )),
    }
}

fn fields() -> PossibleValuesParser {
    PossibleValuesParser::new(Field::NAMES.map(|(name, journal, _)| PossibleValue::new(name).alias(journal)))
}

fn lines(text: &str) -> Result<usize, &'static str> {
    match text {
        "all" => Ok(usize::MAX),
        _ => match text.parse() {
            Ok(count) if !text.starts_with('+') => Ok(count),
            _ => Err("expected a number or 'all'"),
        },
    }
}

fn priorities(text: &str) -> Result<RangeInclusive<usize>, String> {
    let priority = |text: &str| {
        record::parse_priority(text).ok_or_else(|| format!("expected 0 to 7, or one of {}", PRIORITIES.join(", ")))
    };
    let (from, to) = text.split_once("..").unwrap_or(("0", text));
    let from = priority(from)?;
    let to = priority(to)?;
    Ok(from.min(to)..=from.max(to))
}

fn filter(options: &Options) -> Result<Filter, Fail> {
    let now = ZonedDateTime::now();
    let time = |text: &String| {
        query::parse_time(text, &now).map(record::stamp).ok_or_else(|| {
            Fail::usage(format!("invalid time '{text}'")).hint("examples: '2026-12-23 10:00', 10:00, today, -2h")
        })
    };
    let invalid = |error: regex::Error| Fail::usage("invalid regular expression").show(&error.to_string());
    let pattern = options
        .grep
        .as_ref()
        .map(|pattern| Pattern::new(pattern, options.case_sensitive));

    let units = |names: &[String]| {
        names
            .iter()
            .map(|unit| query::unit_pattern(unit))
            .collect::<Result<_, _>>()
    };
    let filter = Filter {
        since: options.since.as_ref().map(time).transpose()?,
        until: options.until.as_ref().map(time).transpose()?,
        priorities: options.priority.clone(),
        facilities: options.facility.clone(),
        units: units(&options.unit).map_err(invalid)?,
        user_units: units(&options.user_unit).map_err(invalid)?,
        fields: options.matches.clone(),
        programs: options.identifier.clone(),
        packages: options.package.clone(),
        kernel: options.dmesg,
        pattern: pattern.transpose().map_err(invalid)?,
    };
    // `None` compares as less than any time, so a missing `--since` passes.
    if filter.until.is_some() && filter.since > filter.until {
        return Err(Fail::usage("--since must not be later than --until"));
    }
    Ok(filter)
}

/// How many entries around each match `-A`, `-B` and `-C` ask for; `None` without these options.
fn reach(options: &Options) -> Result<Option<Reach>, Fail> {
    let before = options.before_context.or(options.context);
    let after = options.after_context.or(options.context);
    if before.is_none() && after.is_none() {
        return Ok(None);
    }
    if options.grep.is_none() && options.priority.is_none() {
        return Err(Fail::usage("-A, -B and -C need -g or -p, which select the matches"));
    }
    Ok(Some(Reach {
        before: before.unwrap_or(0).into(),
        after: after.unwrap_or(0).into(),
    }))
}

/// Warns about each `-x` that excludes no host. `clog -xe`, typed as for journalctl, would otherwise print everything without a word.
fn warn_of_idle_exclusions(store: &Store, lists: &[String], logs: &[Log]) {
    for list in lists {
        let selection = Selection::parse(store, std::slice::from_ref(list), &[]);
        if selection.is_ok_and(|selection| !logs.iter().any(|log| selection.contains(&log.name, &[]))) {
            stderr_line(&format!("clog: warning: -x {list} excludes no host"));
        }
    }
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let filter = filter(&options)?;
    let reach = reach(&options)?;
    let paths = Paths::from_env();
    let store = match &options.directory {
        Some(dir) => Store::at(dir),
        None => Store::open(Settings::load(&paths).map_err(failed)?.dir(&paths)).map_err(failed)?,
    };
    let selection = Selection::parse(&store, &options.hosts, &options.exclude)?;
    let zone = if options.utc { TimeZone::UTC } else { TimeZone::system() };
    if options.check {
        return check::check(&store, &selection, &zone, options.json);
    }
    dsau_logs::raise_file_limit();

    // Select the logs, and warn about those that are missing or incomplete.
    let mut logs = current_logs(&store)?;
    let known_names: Vec<_> = logs.iter().map(|log| log.name.clone()).collect();
    if !options.quiet {
        check::warn_of_missing(&store, &|name| selection.contains(name, &known_names));
    }

    let exit = selection.check(&known_names)?;
    if !options.quiet {
        warn_of_idle_exclusions(&store, &options.exclude, &logs);
    }
    logs.retain(|log| selection.contains(&log.name, &known_names));

    let hosts: HashSet<String> = logs.iter().map(|log| log.host.clone()).collect();
    let is_nothing_readable = hosts.iter().all(|host| store.host_dir(host).read_dir().is_err());
    if is_nothing_readable {
        // This call is made only for its error. It fails if this user may not read the store at all, which gives one message instead
        // of one for each host.
        store.try_is_collecting().map_err(failed)?;
    }

    let scope = Scope {
        filter: &filter,
        is_selected: &|name| hosts.contains(name) || selection.contains(name, &known_names),
        names_hosts: !options.hosts.is_empty(),
        // Only the last entries are shown: with `-n N`, or with `-f` and no `-n`. `usize::MAX` stands for `-n all`.
        is_tail: options.lines.map_or(options.follow, |lines| lines != usize::MAX),
    };
    let mut warner = check::Warner::new(&store, scope, zone.clone(), options.quiet);
    warner.warn();

    // Print what is stored.
    let mut printer = Printer::new(TOOL.name, Formatter::new(output_format(&options), zone), exit);
    let default_lines = if options.follow && filter.since.is_none() {
        10
    } else {
        usize::MAX
    };
    let lines = options.lines.unwrap_or(default_lines);
    match (options.field.as_deref().and_then(Field::named), reach) {
        (Some(field), _) => printer.list(&logs, &filter, field)?,
        (None, Some(reach)) => printer.show_with_context(&logs, &filter, reach, lines, options.reverse)?,
        (None, None) => printer.show(&logs, &filter, lines, options.reverse)?,
    }
    if printer.matches == 0 && !options.quiet {
        unknown_unit::warn(&[options.unit, options.user_unit].concat(), &logs, &filter);
    }

    // Print what arrives, until nobody reads the output.
    if options.follow {
        let mut follower = Follower::default();
        // Caches whether a log is selected.
        let mut selected = HashMap::new();
        let mut context = reach.map(|reach| Context::new(&filter, reach.before, reach.after, usize::MAX));
        if let Some(context) = &mut context {
            context.skip_to_end(&logs);
        }
        // The follower returns only what was added since its previous call. This first call skips what is already printed.
        follower.advance(logs);

        while !printer.is_closed() && !wait_for_hangup() {
            // If the logs belong to a cluster package that moves to another node, their directory disappears and this ends with an error.
            let mut logs = current_logs(&store)?;
            logs.retain(|log| {
                *selected
                    .entry(log.name.clone())
                    .or_insert_with(|| selection.contains(&log.name, &known_names))
            });
            warner.warn();

            let logs = follower.advance(logs);
            let reverse = false;
            match &mut context {
                Some(context) => printer.show_groups(context, &logs, reverse)?,
                None => printer.show(&logs, &filter, usize::MAX, reverse)?,
            }
        }
    }

    // As with grep, a pattern without any match is a failure.
    Ok(if filter.pattern.is_some() && printer.matches == 0 {
        Exit::Failed
    } else {
        printer.exit
    })
}

fn output_format(options: &Options) -> Format {
    if options.json {
        return Format::Json;
    }
    Format::NAMES
        .iter()
        .find(|(name, _)| *name == options.output)
        .map_or(Format::Short, |(_, format)| *format)
}

/// The logs as they are committed now. Fails if there are none because the directory is not a log directory.
fn current_logs(store: &Store) -> Result<Vec<Log>, Fail> {
    let logs = query::logs(store).map_err(failed)?;
    if logs.is_empty() {
        Store::open(store.dir()).map_err(failed)?;
    }
    Ok(logs)
}

/// Waits for one polling interval. True if nobody reads the output any more.
fn wait_for_hangup() -> bool {
    let stdout = io::stdout();
    // Without requested events, poll(2) reports only errors and hangups.
    let mut fds = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
    poll(&mut fds, POLL_MILLISECONDS) == Ok(1)
}
