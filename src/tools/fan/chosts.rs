//! `chosts`: expand, fold and combine host lists.

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::{ArgAction, ArgMatches, Args, FromArgMatches, value_parser};

use super::groups::{self, SourceNames};
use super::targets::{SystemSources, default_hosts, unusable_list};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::hosts::{self, FoldStyle, Host, HostFilter, HostSet, ListError, ListSources, StepThreshold};

pub static TOOL: Tool = Tool {
    name: "chosts",
    about: "Expand, fold, count and combine lists of hosts",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Print each host, one a line
    #[arg(short, long)]
    expand: bool,
    /// Print the list in its short form (this is the default)
    #[arg(short = 'f', long = "fold")]
    _fold: bool,
    /// Print how many hosts there are
    #[arg(short, long)]
    count: bool,
    /// Print the groups, of LIST if given; -ll with their hosts, -lll with counts too
    #[arg(short, long, action = ArgAction::Count)]
    list_groups: u8,
    /// As -l, the groups of all sources
    #[arg(short = 'L', long)]
    list_all: bool,
    /// Print a group name in place of hosts that form a complete group
    #[arg(short, long)]
    regroup: bool,
    /// Print the group sources, the default one first
    #[arg(long)]
    groupsources: bool,
    /// Print nothing; exit with 0 when all of HOSTS are in the list, else with 1
    #[arg(long, value_name = "HOSTS")]
    contains: Option<String>,
    /// Begin with all hosts of the group source
    #[arg(short, long)]
    all: bool,
    /// Use this source for groups that are named without one
    #[arg(long, value_name = "SOURCE")]
    groupsource: Option<String>,
    /// Print groups without their source
    #[arg(short = 'G', long)]
    groupbase: bool,
    /// Take these hosts away
    #[arg(short = 'x', long, value_name = "LIST", allow_hyphen_values = true)]
    exclude: Vec<String>,
    /// Keep only what is in this list too
    #[arg(
        short,
        long,
        value_name = "LIST",
        allow_hyphen_values = true,
        visible_alias = "intersection"
    )]
    intersect: Vec<String>,
    /// Keep what is in one of the lists but not in both
    #[arg(short = 'X', long, value_name = "LIST", allow_hyphen_values = true)]
    xor: Vec<String>,
    /// Sort by name and number; otherwise hosts stay as they were named
    #[arg(short, long)]
    sort: bool,
    /// Keep the hosts at these places, counted from 0: 0-3,9 or 0-99/2
    #[arg(short = 'I', long, value_name = "PLACES")]
    slice: Option<String>,
    /// Keep N hosts taken at random
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pick: Option<u32>,
    /// Print N lists of about the same size, one a line
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    split: Option<u32>,
    /// Print a list for every run of numbers, one a line
    #[arg(long, conflicts_with = "split")]
    contiguous: bool,
    /// Put TEXT instead of a newline between the hosts of -e
    #[arg(
        short = 'S',
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        conflicts_with = "count"
    )]
    separator: Option<String>,
    /// Print each host in this format; %s stands for the host
    #[arg(short = 'O', long, value_name = "FORMAT", allow_hyphen_values = true)]
    output_format: Option<String>,
    /// Fold N numbers (or N% of a name's) and more with a step: n[0-10/2]; 'auto' is 100%
    #[arg(long, value_name = "N")]
    autostep: Option<String>,
    /// Fold only these numbers of a name, counted from 1, or -1 from the end
    #[arg(long, value_name = "PLACES", allow_hyphen_values = true)]
    axis: Option<String>,
    /// The lists are numbers, such as 1,5,18-31, without names
    #[arg(short = 'R', long)]
    rangeset: bool,
    /// The hosts; '-' reads standard input. None: those that cexec would act on
    #[arg(value_name = "LIST")]
    list: Vec<String>,
    /// Lists and operations in the order of the command line.
    #[arg(skip)]
    operands: Vec<(Operation, String)>,
}

/// What is done with a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Add,
    Exclude,
    Intersect,
    Xor,
}

impl Operation {
    /// The option, in messages.
    fn option(self) -> Option<&'static str> {
        match self {
            Operation::Add => None,
            Operation::Exclude => Some("--exclude"),
            Operation::Intersect => Some("--intersect"),
            Operation::Xor => Some("--xor"),
        }
    }
}

/// The lists and operations in the order of the command line.
fn operands(matches: &ArgMatches) -> Vec<(Operation, String)> {
    let mut by_position = BTreeMap::new();
    for (name, operation) in [
        ("list", Operation::Add),
        ("exclude", Operation::Exclude),
        ("intersect", Operation::Intersect),
        ("xor", Operation::Xor),
    ] {
        let texts = matches.get_many::<String>(name).unwrap_or_default();
        let positions = matches.indices_of(name).unwrap_or_default();
        for (position, text) in positions.zip(texts) {
            by_position.insert(position, (operation, text.clone()));
        }
    }
    by_position.into_values().collect()
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let matches = crate::tools::parse(&TOOL, args)?;
    let mut options = Options::from_arg_matches(&matches).map_err(Fail::usage)?;
    options.operands = operands(&matches);
    let mut source = SystemSources::default();
    if let Some(name) = &options.groupsource {
        source
            .groups
            .prefer(name)
            .map_err(|e| unusable_list(Some("--groupsource"), &e))?;
    }

    let style = style(&options)?;
    if options.groupsources {
        return print(source.groups.sources().map_err(|e| unusable_list(None, &e))?);
    }

    // List the groups. `depth` is the amount of detail: the number of `-l` options, and 1 for `-L` alone.
    let depth = options.list_groups.max(u8::from(options.list_all));
    if depth > 0 {
        // If hosts are given, only their groups are listed.
        let within = if !options.operands.is_empty() || options.all {
            Some(combine(&options, &mut source)?)
        } else {
            None
        };
        let all_sources = options.list_all;
        let shown = SourceNames::unless(options.groupbase);
        return print(
            groups::list(&mut source, all_sources, shown, depth, within.as_ref())
                .map_err(|e| unusable_list(None, &e))?,
        );
    }

    let set = combine(&options, &mut source)?;
    // Invalid entries of the lists were skipped. The other hosts are still printed, but the exit status is a failure.
    let status = match source.skipped {
        0 => Exit::Done,
        _ => Exit::Failed,
    };
    if let Some(text) = &options.contains {
        let wanted = hosts::expand_with(&bracketed(text, &options), &mut source)
            .map_err(|e| unusable_list(Some("--contains"), &e))?;
        return Ok(if set.contains_all(&wanted) && !wanted.is_empty() {
            status
        } else {
            Exit::Failed
        });
    }

    if let Some(text) = summary(&options, &style, &set) {
        return print((!text.is_empty()).then_some(text)).map(|_| status);
    }

    let list = arrange(&options, set)?;
    if options.regroup {
        let shown = SourceNames::unless(options.groupbase);
        let text = groups::regrouped(&mut source, shown, HostSet::from_iter(list))
            .map_err(|e| unusable_list(Some("-r"), &e))?;
        return print((!text.is_empty()).then_some(text)).map(|_| status);
    }

    // Divide the hosts into the lists that are printed separately.
    let parts: Vec<Vec<Host>> = match options.split {
        Some(n) => split(&list, n as usize).into_iter().map(<[Host]>::to_vec).collect(),
        None if style.contiguous => {
            // Folding gives one text for each run of numbers, such as `n[1-3]` and `n[7-9]`. Each text is expanded again.
            let lists = hosts::fold_parts(&list, &style);
            let lists: Vec<Vec<Host>> = lists
                .iter()
                .map(|list| hosts::expand(list).map(|set| set.into_iter().collect()))
                .collect::<Result<_, ListError>>()
                .map_err(|e| unusable_list(None, &e))?;
            // Without any hosts there must still be one list, so that `--count` prints 0.
            if lists.is_empty() { vec![Vec::new()] } else { lists }
        }
        None => vec![list],
    };
    print(parts.iter().filter_map(|part| format_list(&options, &style, part))).map(|_| status)
}

fn print(lines: impl IntoIterator<Item = String>) -> Result<Exit, Fail> {
    let mut out = Out::stdout();
    for line in lines {
        out.line(line)
            .map_err(|e| Fail::new(Exit::Failed, "cannot write the output").because(e))?;
    }
    Ok(Exit::Done)
}

/// Applies lists and operations in the order of the command line, to a starting set. With `--all` that set has all hosts, and without
/// any list it has the default hosts. Otherwise it is made of the first list and the lists directly after it, even if an operation
/// precedes them: `-x n2 n[1-3]` is the same as `n[1-3] -x n2`.
fn combine(options: &Options, source: &mut SystemSources) -> Result<HostSet, Fail> {
    let mut operands: Vec<(Operation, String)> = options
        .operands
        .iter()
        .map(|(operation, text)| (*operation, bracketed(text, options)))
        .collect();
    let is_list = |(operation, _): &(Operation, String)| *operation == Operation::Add;
    let mut set = HostSet::new();
    if options.all {
        set = hosts::expand_with("@*", source).map_err(|e| unusable_list(Some("-a"), &e))?;
    } else if let Some(first) = operands.iter().position(is_list) {
        let list_count = operands[first..].iter().take_while(|operand| is_list(operand)).count();
        let texts: Vec<String> = operands
            .drain(first..first + list_count)
            .map(|(_, text)| text)
            .collect();
        set = if options.rangeset {
            numbers(&texts, source)?
        } else {
            first_lists(&texts.join(","), source)?
        };
    } else {
        let (hosts, _) = default_hosts(source)?;
        set.add(&hosts);
    }

    for (operation, text) in operands {
        let fail = |e: ListError| unusable_list(operation.option(), &e);
        match operation {
            Operation::Add => {
                set.add(&hosts::expand_with(&text, source).map_err(fail)?);
                hosts::merge_spellings(&mut set, source);
            }
            Operation::Xor => {
                let other = hosts::expand_with(&text, source).map_err(fail)?;
                hosts::symmetric_difference(&mut set, &other, source);
            }
            Operation::Exclude => HostFilter::parse("-x", &text, source)
                .map_err(fail)?
                .remove_from(&mut set, source),
            Operation::Intersect => HostFilter::parse("-i", &text, source)
                .map_err(fail)?
                .keep_in(&mut set, source),
        }
    }
    source.report_notes(TOOL.name);
    Ok(set)
}

/// Expands the lists that begin the command line. If they are only filters, such as `/regex/`, they select among the default hosts.
fn first_lists(text: &str, source: &mut SystemSources) -> Result<HostSet, Fail> {
    let fail = |e: ListError| unusable_list(None, &e);
    if hosts::only_filters(text).map_err(fail)? {
        let (set, _) = default_hosts(source)?;
        return hosts::filter_with(text, set, source).map_err(fail);
    }
    hosts::expand_with(text, source).map_err(fail)
}

/// With `-R` turns numbers into `[1-3]`, which the host-list grammar reads.
fn bracketed(text: &str, options: &Options) -> String {
    if !options.rangeset || text == "-" {
        return text.to_string();
    }
    let word = |word: &str| format!("[{word}]");
    text.split_whitespace().map(word).collect::<Vec<_>>().join(",")
}

/// Expands the lists of `-R`, which are numbers without names.
fn numbers(texts: &[String], source: &mut SystemSources) -> Result<HostSet, Fail> {
    let mut set = HostSet::new();
    for text in texts {
        let text = match text.as_str() {
            "-" => {
                let bytes = source.stdin().map_err(|e| unusable_list(None, &e))?;
                let text = String::from_utf8_lossy_owned(bytes);
                text.split_whitespace()
                    .map(|word| format!("[{word}]"))
                    .collect::<Vec<_>>()
                    .join(",")
            }
            text => text.to_string(),
        };
        set.add(&hosts::expand(&text).map_err(|e| unusable_list(Some("-R"), &e))?);
    }
    Ok(set)
}

/// A fast path for large sets: the count, the folded list or all names, made from the set as a whole. `None` if an option needs the
/// hosts one by one.
fn summary(options: &Options, style: &FoldStyle, set: &HostSet) -> Option<String> {
    let arranged = options.slice.is_some() || options.pick.is_some() || options.split.is_some();
    if arranged || options.output_format.is_some() || options.regroup || options.rangeset || options.contiguous {
        return None;
    }
    let separator = options.separator.as_deref();
    if options.count {
        Some(set.len().to_string())
    } else if !options.expand && separator.is_none() {
        Some(set.fold_parts(style).join(","))
    } else if options.sort {
        // Sorting needs the hosts one by one.
        None
    } else {
        let in_fold_order = false;
        Some(set.texts(in_fold_order)?.join(separator.unwrap_or("\n")))
    }
}

/// Applies `--sort`, `--slice` and `--pick`.
fn arrange(options: &Options, set: HostSet) -> Result<Vec<Host>, Fail> {
    let mut list: Vec<Host> = set.into_iter().collect();
    if options.sort {
        list.sort_by(|a, b| hosts::natural(a.name.as_bytes(), b.name.as_bytes()));
    }
    if let Some(places) = &options.slice {
        list = hosts::indices(places, list.len())
            .map_err(|why| Fail::usage("--slice").because(why))?
            .into_iter()
            .map(|at| list[at].clone())
            .collect();
    }

    if let Some(wanted) = options.pick {
        list = pick(list, wanted as usize);
    }
    Ok(list)
}

/// How lists are folded, from `--autostep`, `--axis` and `--contiguous`. Also checks the format of `-O`.
fn style(options: &Options) -> Result<FoldStyle, Fail> {
    let steps = match options.autostep.as_deref() {
        None => None,
        Some("auto") => Some(StepThreshold::Millionths(1_000_000)),
        Some(text) => {
            let steps = match text.strip_suffix('%') {
                Some(percent) => {
                    let percent = percent.parse().ok().filter(|n| (1..=100).contains(n));
                    percent.map(|percent: u32| StepThreshold::Millionths(percent * 10_000))
                }
                None => text.parse().ok().filter(|&n| n >= 3).map(StepThreshold::Count),
            };
            let wrong = || {
                Fail::usage(format!(
                    "--autostep must be at least 3, a percentage or 'auto', not '{text}'"
                ))
            };
            Some(steps.ok_or_else(wrong)?)
        }
    };

    let axes = match &options.axis {
        None => None,
        Some(text) => Some(axes(text).ok_or_else(|| {
            Fail::usage(format!(
                "--axis must be a list of positions such as 1 or 1-2, or -1 for the last, not '{text}'"
            ))
        })?),
    };

    if let Some(format) = &options.output_format
        && format.matches("%s").count() != 1
    {
        return Err(Fail::usage(format!(
            "-O must contain one %s for the host name, not '{format}'"
        )));
    }

    Ok(FoldStyle {
        steps,
        axes,
        contiguous: options.contiguous,
        largest_first: false,
    })
}

/// The places of `--axis`, counted from 1; a negative number counts from the end.
pub fn axes(text: &str) -> Option<Vec<i32>> {
    if text.starts_with('-') {
        return Some(vec![text.parse().ok()?]);
    }
    // `indices` needs an upper bound, and no host name contains 100 numbers.
    let places = hosts::indices(text, 100).ok()?;
    (!places.is_empty() && !places.contains(&0)).then(|| places.into_iter().map(|place| place as i32).collect())
}

/// The output for one list; `None` if there is nothing to print.
fn format_list(options: &Options, style: &FoldStyle, list: &[Host]) -> Option<String> {
    let format = options.output_format.as_ref();
    if options.count {
        let count = list.len().to_string();
        return Some(format.map_or(count.clone(), |format| format.replacen("%s", &count, 1)));
    }
    if list.is_empty() {
        return None;
    }

    // `-O` turns each host into a new name. The new names are kept as hosts, so that they can be folded.
    let formatted: Option<Vec<Host>> = format.map(|format| {
        let name = |host: &Host| Host {
            name: format.replacen("%s", &host.to_string(), 1),
            user: None,
            port: None,
        };
        list.iter().map(name).collect()
    });

    let separator = options.separator.as_ref();
    if options.expand || separator.is_some() {
        // With --split and --contiguous each list takes one line.
        let between = if options.split.is_some() || style.contiguous {
            ","
        } else {
            "\n"
        };
        let names: Vec<String> = match &formatted {
            Some(formatted) => formatted.iter().map(|host| host.name.clone()).collect(),
            None => list.iter().map(Host::to_string).collect(),
        };
        return Some(names.join(separator.map_or(between, String::as_str)));
    }

    if options.rangeset {
        let folded = hosts::fold_parts(list, style).join(",");
        let numbers = folded.replace(['[', ']'], "");
        return Some(format.map_or(numbers.clone(), |format| format.replacen("%s", &numbers, 1)));
    }
    let folded = hosts::fold_parts(formatted.as_deref().unwrap_or(list), style).join(",");
    Some(folded)
}

/// Splits into `n` parts whose sizes differ by at most one; fewer if there are fewer hosts.
pub fn split(list: &[Host], n: usize) -> Vec<&[Host]> {
    let n = n.min(list.len()).max(1);
    let size = list.len() / n;
    let larger_parts = list.len() % n;
    let mut rest = list;
    let mut parts = Vec::with_capacity(n);
    for index in 0..n {
        let part_size = if index < larger_parts { size + 1 } else { size };
        let (part, after) = rest.split_at(part_size);
        parts.push(part);
        rest = after;
    }
    parts
}

/// Picks hosts at random with equal probability and keeps their order.
pub fn pick(list: Vec<Host>, wanted: usize) -> Vec<Host> {
    let mut left = list.len() as u64;
    let mut wanted = wanted as u64;
    let mut picked = Vec::new();
    for host in list {
        // Selection sampling: each host is taken with probability wanted/left.
        if dsau_base::sys::random() % left < wanted {
            picked.push(host);
            wanted -= 1;
        }
        left -= 1;
    }
    picked
}
