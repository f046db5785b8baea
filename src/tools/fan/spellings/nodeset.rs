//! `nodeset` and `cluset` (of ClusterShell 1.9). The sets are read and written by `hosts::nodeset`, in the same order and form.

use std::io::IsTerminal;
use std::path::PathBuf;

use super::options::{ForeignOption, Mapping, ParsedArg, flag, value};
use super::percent::{self, Value};
use super::{InfoOptions, Spelling};
use crate::tools::fan::chosts;
use crate::tools::fan::groups::{self, SourceNames};
use crate::tools::fan::targets::{GroupsOf, SystemSources, unusable_list};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::hosts::{self, FoldStyle, Host, HostSet, ListError, ListSources, StepThreshold};

pub static NODESET: Spelling = spelling("nodeset");
pub static CLUSET: Spelling = spelling("cluset");

const fn spelling(name: &'static str) -> Spelling {
    Spelling {
        name,
        ours: "chosts(1)",
        table: TABLE,
        options_after_words: |_| true,
        info: InfoOptions {
            help: "-h",
            version: "--version",
        },
        run,
    }
}

static TABLE: &[ForeignOption] = &[
    flag(&["-h", "--help"], Mapping::Custom),
    flag(&["--version"], Mapping::Custom),
    value(&["-s", "--groupsource"], Mapping::Custom),
    value(&["--groupsconf"], Mapping::Custom),
    flag(&["-c", "--count"], Mapping::Custom),
    flag(&["-e", "--expand"], Mapping::Custom),
    flag(&["-f", "--fold"], Mapping::Custom),
    flag(&["-l", "--list"], Mapping::Custom),
    flag(&["-L", "--list-all"], Mapping::Custom),
    flag(&["-r", "--regroup"], Mapping::Custom),
    flag(&["--groupsources", "--list-sources"], Mapping::Custom),
    value(&["-x", "--exclude"], Mapping::Custom),
    value(&["-i", "--intersection"], Mapping::Custom),
    value(&["-X", "--xor"], Mapping::Custom),
    flag(&["-a", "--all"], Mapping::Custom),
    value(&["--autostep"], Mapping::Custom),
    flag(&["-d", "--debug"], Mapping::Ignored),
    flag(&["-q", "--quiet"], Mapping::Custom),
    flag(&["-R", "--rangeset"], Mapping::Custom),
    flag(&["-G", "--groupbase"], Mapping::Custom),
    value(&["-S", "--separator"], Mapping::Custom),
    value(&["-O", "--output-format"], Mapping::Custom),
    value(&["-I", "--slice"], Mapping::Custom),
    value(&["--split"], Mapping::Custom),
    flag(&["--contiguous"], Mapping::Custom),
    value(&["--axis"], Mapping::Custom),
    value(&["--pick"], Mapping::Custom),
];

/// What is to be done with the set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Count,
    Expand,
    Fold,
    List,
    Regroup,
    Sources,
}

/// The options that name a command.
const COMMANDS: &[(&str, Command)] = &[
    ("-c", Command::Count),
    ("-e", Command::Expand),
    ("-f", Command::Fold),
    ("-l", Command::List),
    ("-L", Command::List),
    ("-r", Command::Regroup),
    ("--groupsources", Command::Sources),
];

/// A command line that has been read.
struct Request {
    /// Options with their values, by their first names.
    options: Vec<(&'static str, String)>,
    command: Command,
    /// Lists in the order of the command line, each with its operator: `,` adds, `!` excludes, `&` intersects, and `^` is xor.
    operations: Vec<(char, String)>,
}

impl Request {
    fn parse(items: Vec<ParsedArg>) -> Result<Self, Fail> {
        let mut options = Vec::new();
        let mut operations = Vec::new();
        let mut command = None;
        for item in items {
            let (name, value) = match item {
                ParsedArg::Word(word) => {
                    operations.push((',', word.to_string_lossy().into_owned()));
                    continue;
                }
                ParsedArg::Option(opt, value) => (opt.names.first().copied().unwrap_or_default(), value),
            };
            let value = value.to_string_lossy().into_owned();
            if let Some((_, found)) = COMMANDS.iter().find(|(option, _)| *option == name) {
                if command.is_some_and(|earlier| earlier != *found) {
                    return Err(Fail::usage("only one of -c -e -f -l -L -r --groupsources can be given"));
                }
                command = Some(*found);
            }

            match name {
                "-x" => operations.push(('!', value)),
                "-i" => operations.push(('&', value)),
                "-X" => operations.push(('^', value)),
                _ => options.push((name, value)),
            }
        }

        let nothing = || Fail::usage("no command given").hint("-f folds, -e expands, -c counts");
        Ok(Request {
            options,
            command: command.ok_or_else(nothing)?,
            operations,
        })
    }

    fn has(&self, name: &str) -> bool {
        self.options.iter().any(|(option, _)| *option == name)
    }

    /// The last value of an option, which wins.
    fn value(&self, name: &str) -> Option<&str> {
        self.options
            .iter()
            .rev()
            .find(|(option, _)| *option == name)
            .map(|(_, value)| value.as_str())
    }

    fn number(&self, name: &str) -> Result<Option<i64>, Fail> {
        let number = |text: &str| {
            let wrong = || Fail::usage(format!("{name}: '{text}' is not a number"));
            text.trim().parse().map_err(|_| wrong())
        };
        self.value(name).map(number).transpose()
    }

    /// Refuses options that do not go together.
    fn check(&self) -> Result<(), Fail> {
        let refuse = |what: &str| Err(Fail::usage(what));
        if self.has("-R") && (self.has("-a") || matches!(self.command, Command::Regroup | Command::List)) {
            return refuse("-a, -l and -r are for names, not for numbers (-R)");
        }
        if self.has("--split") && self.has("--contiguous") {
            return refuse("--split and --contiguous are mutually exclusive");
        }
        if self.has("--axis") && matches!(self.command, Command::Expand | Command::Count) {
            return refuse("--axis requires -f");
        }
        Ok(())
    }

    fn style(&self) -> Result<FoldStyle, Fail> {
        let axes = match self.value("--axis") {
            None | Some("") => None,
            // Axes are counted from 1, so 0 means that nothing is folded.
            Some("0") => Some(Vec::new()),
            Some(text) => Some(chosts::axes(text).ok_or_else(|| {
                Fail::usage(format!(
                    "--axis must be a list of positions such as 1 or 1-2, or -1 for the last, not '{text}'"
                ))
            })?),
        };
        Ok(FoldStyle {
            steps: self.value("--autostep").map(step_threshold).transpose()?.flatten(),
            axes,
            contiguous: self.has("--contiguous"),
            largest_first: true,
        })
    }

    fn source_names(&self) -> SourceNames {
        if self.has("-G") {
            SourceNames::Hidden
        } else if self.has("-s") {
            SourceNames::All
        } else {
            SourceNames::UnlessConfigured
        }
    }

    /// Reads the lists and applies the operations.
    fn evaluate(&self, prog: &str, sources: &mut SystemSources) -> Result<HostSet, Fail> {
        let fail = |e: ListError| unusable_list(None, &e);
        let mut set = HostSet::new();
        let mut has_left_operand = self.has("-a");
        if has_left_operand {
            set = hosts::exact_set(hosts::expand_with("@*", sources).map_err(|e| unusable_list(Some("-a"), &e))?);
        } else if !self.operations.iter().any(|(operator, _)| *operator == ',') {
            // Without a list nodeset reads a pipe, but not a terminal.
            if std::io::stdin().is_terminal() {
                return Err(Fail::usage("no hosts given"));
            }
            set = self.read("-", sources).map_err(fail)?;
            has_left_operand = !set.is_empty();
        }

        for (operator, text) in &self.operations {
            let operand = self.read(text, sources).map_err(fail)?;
            if *operator != ',' && !has_left_operand && !self.has("-q") {
                stderr_line(&format!("{prog}: no hosts to the left of '{text}'"));
            }
            has_left_operand = true;
            match operator {
                '!' => set.minus(&operand),
                '&' => set.and(&operand),
                '^' => set.xor(&operand),
                _ => set.add(&operand),
            }
        }
        Ok(set)
    }

    /// One argument, with a node set on each line; `-` stands for the words of standard input.
    fn read(&self, text: &str, sources: &mut SystemSources) -> Result<HostSet, ListError> {
        let expand = |text: &str, sources: &mut SystemSources| {
            if self.has("-R") {
                hosts::expand_rangeset(text)
            } else {
                hosts::expand_nodeset(text, sources)
            }
        };
        let mut set = HostSet::new();
        if text != "-" {
            for line in text.lines() {
                set.add(&expand(line, sources)?);
            }
            return Ok(set);
        }

        let bytes = sources.stdin()?;
        for line in String::from_utf8_lossy(&bytes).lines() {
            let without_comment = line.split_once('#').map_or(line, |(before, _)| before);
            for word in without_comment.split_whitespace() {
                set.add(&expand(word, sources)?);
            }
        }
        Ok(set)
    }

    /// Applies `--slice` and `--pick`.
    fn choose(&self, set: HostSet) -> Result<Vec<Host>, Fail> {
        let mut list = hosts::in_fold_order(&set.into_iter().collect::<Vec<_>>());
        if let Some(places) = self.value("-I") {
            list = hosts::indices(places, list.len())
                .map_err(|why| Fail::usage("-I").because(why))?
                .into_iter()
                .map(|at| list[at].clone())
                .collect();
        }
        if let Some(wanted @ 1..) = self.number("--pick")? {
            list = chosts::pick(list, wanted as usize);
        }
        Ok(list)
    }

    /// One line for a set.
    fn line(&self, list: &[Host], style: &FoldStyle, sources: &mut SystemSources) -> Result<String, Fail> {
        let format = self.value("-O").unwrap_or("%s");
        let format =
            |value: Value<'_>| percent::format(format, value).map_err(|why| Fail::new(Exit::Failed, "-O").because(why));
        let name = |host: &Host| format(Value::Text(&hosts::written(&host.name)));
        match self.command {
            Command::Count => format(Value::Number(list.len())),
            Command::Expand => {
                let names = list.iter().map(name).collect::<Result<Vec<String>, Fail>>()?;
                Ok(names.join(&unescaped(self.value("-S").unwrap_or(" "))))
            }
            Command::Regroup if !self.has("--split") => {
                let plain = list.iter().map(|host| Host {
                    name: hosts::written(&host.name).into_owned(),
                    ..host.clone()
                });
                let text = groups::regrouped(sources, self.source_names(), plain.collect());
                format(Value::Text(&text.map_err(|e| unusable_list(Some("-r"), &e))?))
            }
            // The remaining cases fold the set. With `-R` it has only numbers, which are written without brackets.
            _ if self.has("-R") => {
                let folded = hosts::fold_parts(list, style).join(",");
                format(Value::Text(&folded.replace(['[', ']'], "")))
            }
            _ if self.has("-O") => {
                // Each name is formatted, and the result is a set again.
                let named = |host: &Host| {
                    let mut formatted = host.clone();
                    formatted.name = name(host)?.trim().to_string();
                    Ok(formatted)
                };
                let names = list.iter().map(named).collect::<Result<Vec<Host>, Fail>>()?;
                Ok(hosts::fold_parts(&names, style).join(","))
            }
            _ => Ok(hosts::written(&hosts::fold_parts(list, style).join(",")).into_owned()),
        }
    }
}

/// Parses the threshold of `--autostep`. `None` means that ranges are never written with a step.
fn step_threshold(text: &str) -> Result<Option<StepThreshold>, Fail> {
    let wrong = || {
        Fail::usage(format!(
            "--autostep must be a number, a percentage or 'auto', not '{text}'"
        ))
    };
    Ok(match text.strip_suffix('%') {
        _ if text == "auto" => Some(StepThreshold::Millionths(1_000_000)),
        Some(percent) => {
            let percent: f64 = percent.parse().ok().filter(|n| *n >= 0.0).ok_or_else(wrong)?;
            (percent <= 100.0).then(|| StepThreshold::Millionths((percent * 10_000.0).round() as u32))
        }
        // A step needs at least two numbers. A lower threshold is replaced by the default, 3.
        None => match text.parse::<i64>().map_err(|_| wrong())? {
            number @ 2.. => Some(StepThreshold::Count(number as usize)),
            _ => Some(StepThreshold::Count(3)),
        },
    })
}

fn run(spelling: &Spelling, items: Vec<ParsedArg>) -> Result<Exit, Fail> {
    let request = Request::parse(items)?;
    request.check()?;
    let mut style = request.style()?;
    let groupsconf = request.value("--groupsconf").map(PathBuf::from);
    let sources = &mut SystemSources::new(&GroupsOf::ClusterShell(groupsconf));
    if let Some(name) = request.value("-s") {
        let prefer = sources.groups.prefer(name);
        prefer.map_err(|e| unusable_list(Some("-s"), &e))?;
    }

    if request.command == Command::Sources {
        let mut names = sources.groups.sources().map_err(|e| unusable_list(None, &e))?;
        if let Some(default) = names.first_mut()
            && !request.has("-q")
        {
            default.push_str(" (default)");
        }
        return print(names);
    }

    if request.command == Command::List {
        let within = if request.operations.is_empty() {
            None
        } else {
            Some(request.evaluate(spelling.name, sources)?)
        };
        let count = |name: &str| request.options.iter().filter(|(option, _)| *option == name).count();
        let depth = count("-l").max(count("-L")).min(3) as u8;
        let lines = groups::list(
            sources,
            request.has("-L"),
            request.source_names(),
            depth,
            within.as_ref(),
        );
        return print(lines.map_err(|e| unusable_list(None, &e))?);
    }

    let set = request.evaluate(spelling.name, sources)?;
    if let Some(StepThreshold::Millionths(share)) = style.steps {
        // A percentage refers to the whole set, not to the hosts of one name.
        let count = (set.len() * share as usize).div_ceil(1_000_000);
        style.steps = Some(StepThreshold::Count(count.max(3)));
    }

    let split = request.number("--split")?;
    let needs_each_host = ["-I", "--pick", "--split", "--contiguous", "-O", "-R"]
        .iter()
        .any(|name| request.has(name));
    if !needs_each_host {
        // A large range is much faster as a whole than host by host.
        let text = match request.command {
            Command::Count => Some(set.len().to_string()),
            Command::Fold => Some(set.fold_parts(&style).join(",")),
            Command::Expand => set
                .texts(true)
                .map(|names| names.join(&unescaped(request.value("-S").unwrap_or(" ")))),
            _ => None,
        };
        if let Some(text) = text {
            return print([hosts::written(&text).as_bytes()]);
        }
    }

    let parts = match split {
        Some(parts @ 2..) => {
            let list = request.choose(set)?;
            chosts::split(&list, parts as usize)
                .into_iter()
                .map(<[Host]>::to_vec)
                .collect()
        }
        _ if request.has("--contiguous") => contiguous(&request.choose(set)?, &style),
        _ => vec![request.choose(set)?],
    };
    print(
        parts
            .iter()
            .map(|part| request.line(part, &style, sources))
            .collect::<Result<Vec<String>, Fail>>()?,
    )
}

/// The runs of numbers among the hosts. An empty set is one part.
fn contiguous(list: &[Host], style: &FoldStyle) -> Vec<Vec<Host>> {
    let mut parts: Vec<Vec<Host>> = hosts::fold_parts(list, style)
        .iter()
        .map(|part| hosts::unfolded(part))
        .collect();
    if parts.is_empty() {
        parts.push(Vec::new());
    }
    parts
}

fn print(lines: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Exit, Fail> {
    let mut out = Out::stdout();
    for line in lines {
        out.line(line)
            .map_err(|e| Fail::new(Exit::Failed, "cannot write the output").because(e))?;
    }
    Ok(Exit::Done)
}

/// Replaces the escapes `\n`, `\t`, `\\` and `\xHH`.
fn unescaped(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        let code = after
            .strip_prefix('x')
            .and_then(|hex| hex.get(..2))
            .and_then(|hex| u8::from_str_radix(hex, 16).ok());
        // `length` counts the bytes of the escape after its backslash. An unknown escape stays as it is.
        let (character, length) = match (code, after.chars().next()) {
            (Some(code), _) => (char::from(code), "xHH".len()),
            (None, Some('n')) => ('\n', 1),
            (None, Some('t')) => ('\t', 1),
            (None, Some('\\')) => ('\\', 1),
            (None, _) => ('\\', 0),
        };
        out.push(character);
        rest = &after[length..];
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_of_separators_are_replaced() {
        for (text, wanted) in [(r"a\nb\tc\\d\x41", "a\nb\tc\\dA"), (r"\q\xzz\", r"\q\xzz\"), ("ü", "ü")] {
            assert_eq!(unescaped(text), wanted);
        }
    }
}
