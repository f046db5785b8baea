//! `ccollate`: collect lines of the form `HOST: text` by host, as dshbak does.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::PathBuf;

use bstr::{BString, ByteSlice};
use clap::Args;
use serde_json::json;

use super::compat::CompatProfile;
use super::exit_status::StatusRule;
use super::groups::{self, SourceNames};
use super::output::{self, AnswerGroup, ColorOption, Headers, OutputOptions, PrefixWriter, json_line};
use super::targets::{SystemSources, unusable_list};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::hosts::{self, FoldStyle, Host};
use dsau_fanout::fan::{OutputGroup, Stream, Transcripts};

pub static TOOL: Tool = Tool {
    name: "ccollate",
    about: "Group output lines by host",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Show the same output once, under all hosts that gave it
    #[arg(short, long)]
    coalesce: bool,
    /// Show the most common output, and of the others only what differs from it
    #[arg(long, conflicts_with_all = ["dir", "json"])]
    diff: bool,
    /// Write what each host said to DIR/HOST
    #[arg(short, long, value_name = "DIR", conflicts_with_all = ["coalesce", "json"])]
    dir: Option<PathBuf>,
    /// With --dir: make DIR when it is not there
    #[arg(short, long, requires = "dir")]
    force: bool,
    /// Print no headers, but prefix each line with its hosts
    #[arg(short = 'L', long, conflicts_with_all = ["dir", "json", "diff"])]
    lines: bool,
    /// Show a group name in place of hosts that form a complete group
    #[arg(short, long)]
    regroup: bool,
    /// The groups of --regroup are of this source
    #[arg(long, value_name = "SOURCE")]
    groupsource: Option<String>,
    /// Name groups without their source
    #[arg(short = 'G', long)]
    groupbase: bool,
    /// The host ends at TEXT, whether a blank follows or not [default: a colon and a blank]
    #[arg(short = 'S', long, value_name = "TEXT")]
    separator: Option<String>,
    #[command(flatten)]
    color: ColorOption,
    /// Print one JSON object per output, with the hosts that gave it
    #[arg(long, conflicts_with = "coalesce")]
    json: bool,
    /// Read these files instead of standard input
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
}

/// The input, sorted by host. A host is known by its number, which indexes `names`, `next_host` and `transcripts`.
#[derive(Default)]
struct Collation {
    numbers: HashMap<BString, usize>,
    names: Vec<BString>,
    /// For each host, the other host whose line last followed one of its lines. Hosts often take turns, so this guess saves a look-up.
    next_host: Vec<usize>,
    transcripts: Transcripts,
    separator: Option<BString>,
    /// Set if a name may be a node set (a host list of ClusterShell, such as `n[1-3]`). It resolves the groups in such names.
    node_sets: Option<SystemSources>,
    /// A name never stands for several hosts, even if it reads like a node set.
    plain_names: bool,
    /// A node set also gets a number. This maps that number to the numbers of its hosts, under which its lines are stored.
    members: HashMap<usize, Vec<usize>>,
    /// The number of lines without a host.
    stray: usize,
}

/// NAME_MAX of Linux.
const MAX_FILE_NAME: usize = 255;

/// At most this many bytes of an incomplete line are kept while waiting for its end. The name of the host must lie within them.
const MAX_PARTIAL_LINE: usize = 64 * 1024;

/// The size of the buffer for input, in bytes.
const READ_BUFFER: usize = 128 * 1024;

/// What happens to the remainder of a line that is longer than [`MAX_PARTIAL_LINE`].
#[derive(Clone, Copy)]
enum LongLine {
    /// It is stored for this host as it arrives.
    OfHost(usize),
    /// It is dropped, because the line has no host.
    Stray,
}

/// The state of `--regroup`: where groups are looked up, and how their source is shown.
type Regroup = Option<(SystemSources, SourceNames)>;

impl Collation {
    /// Adds all lines of an input.
    fn read(&mut self, from: &mut dyn BufRead) -> io::Result<()> {
        // The start of a line whose end has not been read yet.
        let mut partial_line = Vec::new();
        // The host of the previous line.
        let mut last = None;
        // Set in the middle of a line that was too long to be kept in `partial_line`.
        let mut long_line = None;
        loop {
            let buffer = match from.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                buffer => buffer?,
            };

            // At the end of the input, complete a last line that has no newline.
            if buffer.is_empty() {
                if !partial_line.is_empty() {
                    self.add_line(&partial_line, &mut last);
                }
                if let Some(LongLine::OfHost(host)) = long_line {
                    self.transcripts.line(host, Stream::Out, b"");
                }
                return Ok(());
            }

            // Continue a long line of the previous buffer.
            let mut begin = 0;
            if let Some(line) = long_line {
                let end = buffer.find_byte(b'\n');
                let text = &buffer[..end.unwrap_or(buffer.len())];
                if let LongLine::OfHost(host) = line {
                    match end {
                        Some(_) => self.transcripts.line(host, Stream::Out, text),
                        None => self.transcripts.part(host, Stream::Out, text),
                    }
                }
                begin = end.map_or(buffer.len(), |end| end + 1);
                if end.is_some() {
                    long_line = None;
                }
            }

            // Add the complete lines. The first may have begun in the previous buffer.
            while let Some(size) = buffer[begin..].find_byte(b'\n') {
                let line = &buffer[begin..begin + size];
                begin += size + 1;
                if partial_line.is_empty() {
                    self.add_line(line, &mut last);
                } else {
                    partial_line.extend_from_slice(line);
                    self.add_line(&partial_line, &mut last);
                    partial_line.clear();
                }
            }

            // Keep the incomplete line at the end. If it has grown too long, pass its start on now, so that memory stays limited.
            partial_line.extend_from_slice(&buffer[begin..]);
            let size = buffer.len();
            from.consume(size);
            if partial_line.len() > MAX_PARTIAL_LINE {
                long_line = match self.find_host(&partial_line, &mut last) {
                    Some((host, text)) => {
                        self.transcripts.part(host, Stream::Out, text);
                        Some(LongLine::OfHost(host))
                    }
                    None => Some(LongLine::Stray),
                };
                partial_line.clear();
            }
        }
    }

    /// Adds one line; `last` is the host of the line before.
    fn add_line(&mut self, line: &[u8], last: &mut Option<usize>) {
        if let Some((host, text)) = self.find_host(line, last) {
            match self.members.get(&host) {
                None => self.transcripts.line(host, Stream::Out, text),
                Some(members) => {
                    for &member in members {
                        self.transcripts.line(member, Stream::Out, text);
                    }
                }
            }
        }
    }

    /// The host of a line and its text. Counts lines without one.
    fn find_host<'a>(&mut self, line: &'a [u8], last: &mut Option<usize>) -> Option<(usize, &'a [u8])> {
        // A file saved on Windows may begin with a byte-order mark, and so may each of several that were concatenated.
        let line = line.trim_prefix("\u{feff}".as_bytes());
        let Some((host, text)) = self.split_host(line) else {
            if !line.is_empty() {
                self.stray += 1;
            }
            return None;
        };

        // Before the hash table, try the host of the previous line and the host that followed it last time.
        let mut likely = last.iter().copied().chain(last.map(|last| self.next_host[last]));
        let number = match likely.find(|&number| self.names[number] == host) {
            Some(number) => number,
            None => match self.numbers.get(host.as_bstr()) {
                Some(&number) => number,
                None => {
                    let number = self.add_host(host);
                    self.add_members(number);
                    number
                }
            },
        };
        if let Some(previous) = *last
            && previous != number
        {
            self.next_host[previous] = number;
        }
        *last = Some(number);
        Some((number, text))
    }

    fn add_host(&mut self, host: &[u8]) -> usize {
        let number = self.transcripts.add_host();
        self.numbers.insert(host.into(), number);
        self.names.push(host.into());
        self.next_host.push(number);
        number
    }

    /// Records the hosts of a name that is a node set, such as `n[1-3]`. One that cannot be parsed is a plain name.
    fn add_members(&mut self, number: usize) {
        let name = self.names[number].to_str_lossy().into_owned();
        let may_be_several = !self.plain_names && name.contains(['[', ',', '@', '!', '&', '^', '*', '?']);
        if !may_be_several {
            return;
        }
        let Some(sources) = &mut self.node_sets else {
            return;
        };
        let Ok(set) = hosts::expand_nodeset(&name, sources) else {
            return;
        };

        let names: Vec<String> = set.iter().map(|host| hosts::written(&host.name).into_owned()).collect();
        // A name that expands to itself is an ordinary host.
        if names != [name] {
            let find = |name: &String| {
                self.numbers
                    .get(name.as_bytes().as_bstr())
                    .copied()
                    .unwrap_or_else(|| self.add_host(name.as_bytes()))
            };
            let members = names.iter().map(find).collect();
            self.members.insert(number, members);
        }
    }

    /// Splits a line into its host and its text. One blank after the separator is dropped, unless the separator ends with a blank.
    fn split_host<'a>(&self, line: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let Some(separator) = &self.separator else {
            return split_prefix(line);
        };

        let line = line.trim_ascii_start();
        if *separator == ":"
            && let Some(found) = split_prefix(line)
        {
            return Some(found);
        }

        let at = line.find(separator)?;
        let host = line[..at].trim_ascii_end();
        let text = &line[at + separator.len()..];
        // Only a node set may contain blanks.
        if host.is_empty() || (self.node_sets.is_none() && host.iter().any(u8::is_ascii_whitespace)) {
            return None;
        }
        if separator.ends_with(b" ") {
            return Some((host, text));
        }
        Some((host, text.trim_prefix(b" ")))
    }

    /// The hosts by their output.
    fn gathered(&self) -> Vec<OutputGroup> {
        let mut groups = self.transcripts.gather(Stream::Out);
        for group in &mut groups {
            group.jobs.retain(|number| !self.members.contains_key(number));
        }
        groups.retain(|group| !group.jobs.is_empty());
        groups
    }

    /// The folded host list, with groups if `--regroup` is given.
    fn fold(&self, group: &[usize], regroup: &mut Regroup) -> String {
        let parsed: Result<Vec<Host>, _> = group
            .iter()
            .map(|&number| Host::parse(&self.names[number].to_str_lossy()))
            .collect();
        let Ok(list) = parsed else {
            // Names that are not host names stay as they are.
            let names: Vec<_> = group.iter().map(|&number| self.names[number].to_str_lossy()).collect();
            return names.join(",");
        };

        if let Some((system, shown)) = regroup
            && let Ok(text) = groups::regrouped(system, *shown, list.iter().cloned().collect())
        {
            return text;
        }
        match self.node_sets {
            Some(_) => hosts::fold_parts(&list, &FoldStyle::node_set()).join(","),
            None => hosts::fold(&list),
        }
    }
}

/// Splits a line at the first colon before a blank or the end: `[fe80::1]: text` has colons in the host.
fn split_prefix(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut from = 0;
    loop {
        let colon = from + line[from..].find_byte(b':')?;
        let host = &line[..colon];
        if host.is_empty() || host.iter().any(u8::is_ascii_whitespace) {
            return None;
        }
        match line.get(colon + 1) {
            None => return Some((host, b"")),
            Some(b' ') => return Some((host, &line[colon + 2..])),
            Some(_) => from = colon + 1,
        }
    }
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    run(args, &CompatProfile::own(TOOL.name))
}

/// Runs `ccollate` as itself, or as another tool whose options have been translated.
pub fn run(args: &[OsString], profile: &CompatProfile) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let mut collation = Collation {
        separator: options.separator.as_deref().map(BString::from),
        plain_names: profile.plain_names,
        node_sets: profile.node_sets.then(|| SystemSources::new(&profile.groups)),
        ..Collation::default()
    };
    if collation.separator.as_ref().is_some_and(|text| text.is_empty()) {
        return Err(Fail::usage("the separator is empty"));
    }

    let mut headers = profile.headers.clone();
    headers.color = options.color.colors();
    if options.lines {
        headers.dashes = 0;
    }

    let output_options = OutputOptions {
        diff: options.diff,
        headers,
        by_name: profile.by_name,
        ..OutputOptions::default()
    };
    let mut regroup = if !options.regroup {
        None
    } else {
        let mut system = SystemSources::new(&profile.groups);
        if let Some(name) = &options.groupsource {
            let prefer = system.groups.prefer(name);
            prefer.map_err(|e| unusable_list(Some("--groupsource"), &e))?;
        }
        Some((system, SourceNames::unless(options.groupbase)))
    };

    let files = &options.files;
    let fail = |what: String| move |e: io::Error| Fail::new(Exit::Failed, what).because(e);
    for file in files {
        let what = || format!("cannot read {}", file.display());
        let opened = File::open(file).map_err(fail(what()))?;
        collation
            .read(&mut BufReader::with_capacity(READ_BUFFER, opened))
            .map_err(fail(what()))?;
    }

    if files.is_empty() {
        collation
            .read(&mut BufReader::with_capacity(READ_BUFFER, io::stdin().lock()))
            .map_err(fail("cannot read standard input".into()))?;
    }

    let mut out = Out::stdout();
    let mut invalid_names = Vec::new();
    let shown = match &options.dir {
        Some(dir) => create_dir(dir, options.force)
            .and_then(|()| write_files(&collation, dir))
            .map(|left_out| invalid_names = left_out),
        None if options.json => print_json(&collation, &mut regroup, &mut out),
        None if output_options.diff || options.coalesce => {
            print_coalesced(&collation, &output_options, &mut regroup, &mut out)
        }
        None => print_each(&collation, &output_options.headers, &mut out),
    };
    shown
        .and_then(|()| out.flush())
        .map_err(fail("cannot write the output".into()))?;

    for name in &invalid_names {
        let name = dsau_base::text::visible(name);
        stderr_line(&format!(
            "{}: '{name}' is not a valid file name: its output was skipped",
            profile.prog
        ));
    }
    if collation.stray > 0 {
        let skipped = match collation.stray {
            1 => "1 line without a host name was skipped".to_string(),
            count => format!("{count} lines without a host name were skipped"),
        };
        stderr_line(&format!("{}: {skipped}", profile.prog));
    }

    if collation.stray > 0 || !invalid_names.is_empty() {
        return Ok(match profile.status_rule {
            StatusRule::Ignore => Exit::Done,
            _ => Exit::Failed,
        });
    }
    Ok(Exit::Done)
}

fn print_each(collation: &Collation, headers: &Headers, out: &mut Out) -> io::Result<()> {
    let mut order: Vec<usize> = (0..collation.names.len()).collect();
    order.retain(|number| !collation.members.contains_key(number));
    order.sort_by(|&a, &b| hosts::natural(&collation.names[a], &collation.names[b]));
    for number in order {
        let name = collation.names[number].to_str_lossy();
        if headers.dashes == 0 {
            let label = headers.label(&name, Stream::Out);
            collation.transcripts.write(
                number,
                Stream::Out,
                &mut PrefixWriter::standard(label, Stream::Out, out),
            )?;
            continue;
        }
        out.write_all(headers.header(&name, Stream::Out).as_bytes())?;
        collation.transcripts.write(number, Stream::Out, out)?;
    }
    Ok(())
}

fn print_coalesced(
    collation: &Collation,
    output_options: &OutputOptions,
    regroup: &mut Regroup,
    out: &mut Out,
) -> io::Result<()> {
    let mut groups: Vec<AnswerGroup> = collation
        .gathered()
        .into_iter()
        .map(|hosts| AnswerGroup {
            names: collation.fold(&hosts.jobs, regroup),
            state: None,
            hosts,
        })
        .collect();
    if output_options.by_name {
        output::sort_by_name(&mut groups);
    }
    output::print_gathered(&collation.transcripts, &groups, &[Stream::Out], output_options, out)
}

fn print_json(collation: &Collation, regroup: &mut Regroup, out: &mut Out) -> io::Result<()> {
    for group in collation.gathered() {
        let object = json!({
            "hosts": collation.fold(&group.jobs, regroup),
            "count": group.jobs.len(),
        });
        json_line(
            out,
            &object,
            &collation.transcripts,
            &[("output", group.jobs[0], Stream::Out)],
        )?;
    }
    Ok(())
}

/// With `force`, creates the directory and its parents. Otherwise checks that it exists.
fn create_dir(dir: &std::path::Path, force: bool) -> io::Result<()> {
    let exists = if force {
        std::fs::create_dir_all(dir)
    } else {
        std::fs::metadata(dir.join(".")).map(drop)
    };
    exists.map_err(|e| io::Error::new(e.kind(), format!("{}: {e}", dir.display())))
}

/// Writes the output of each host to a file in `dir`. Returns the hosts whose names cannot be file names.
fn write_files<'a>(collation: &'a Collation, dir: &std::path::Path) -> io::Result<Vec<&'a BString>> {
    let mut left_out = Vec::new();
    let names = collation.names.iter().enumerate();
    for (number, name) in names.filter(|(number, _)| !collation.members.contains_key(number)) {
        // The name is untrusted input and must not lead out of the directory.
        if name.contains(&b'/') || name.contains(&0) || name == "." || name == ".." || name.len() > MAX_FILE_NAME {
            left_out.push(name);
            continue;
        }
        let path = dir.join(name.to_path_lossy());
        let wrap = |e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
        let mut file = File::create(&path).map_err(wrap)?;
        collation
            .transcripts
            .write(number, Stream::Out, &mut file)
            .map_err(wrap)?;
    }
    Ok(left_out)
}
