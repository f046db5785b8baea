//! Output options, and the headers and prefixes that name the hosts.
//!
//! Output is *gathered* (`--gather`) if it is held back until the end, and equal outputs are then shown once, under all their hosts.

use std::io::{self, IsTerminal, Write};

use bstr::ByteSlice;

use super::carriage_return::relabel;
use dsau_fanout::fan::Stream;

#[derive(Clone, Debug, Default)]
pub struct OutputOptions {
    /// With gathered output: a diff against the most common one.
    pub diff: bool,
    /// With gathered output: the lines as they arrive too.
    pub live: bool,
    /// Replaces the host's own name by `%h`, so that outputs which differ only in it are equal.
    pub normalize: bool,
    /// Does not report commands that exited with a non-zero status.
    pub quiet: bool,
    pub progress_line: bool,
    /// Enter on the terminal prints a progress report.
    pub report_on_enter: bool,
    /// Input typed during the run is kept for the next prompt.
    pub keep_typed: bool,
    /// Also shows the output that is written to files.
    pub show_saved: bool,
    pub errors: ErrorOutput,
    /// If two gathered outputs come from the same number of hosts, the names of their hosts decide the order, compared as text.
    pub by_name: bool,
    /// With gathered output without headers: compares the first lines of all hosts, then the second lines, and so on. Each line is
    /// prefixed with the hosts that have it.
    pub by_line: bool,
    /// The number of failed hosts that stops the run.
    pub halt_after: Option<usize>,
    /// After this many failed hosts no further one is started.
    pub drain_after: Option<usize>,
    pub headers: Headers,
}

/// Where standard error goes when output is shown at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErrorOutput {
    /// Gathered like standard output, apart from it.
    #[default]
    Apart,
    /// Shown as it arrives.
    Live,
    /// Into standard output.
    Joined,
}

/// How hosts are named above, or before, their output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Headers {
    /// The length of the rules around a header. 0: no header, but the hosts before each line.
    pub dashes: usize,
    /// Names no hosts, neither above nor before their output.
    pub hidden: bool,
    /// Shows the number of hosts if there are several.
    pub count: bool,
    /// Shows the exit status if it is not 0.
    pub state: bool,
    /// Prints diffs alone, without headers and without the most common output.
    pub bare_diff: bool,
    /// Uses bright colours.
    pub bright: bool,
    /// Colours hosts: for standard output, for standard error.
    pub color: [bool; 2],
}

impl Default for Headers {
    /// The form of dshbak, which scripts parse, with count and state added.
    fn default() -> Self {
        Headers {
            dashes: 16,
            hidden: false,
            count: true,
            state: true,
            bare_diff: false,
            bright: false,
            color: [false; 2],
        }
    }
}

impl Headers {
    /// The header for `title`, with its newline.
    pub fn header(&self, title: &str, stream: Stream) -> String {
        if self.hidden {
            return String::new();
        }
        let rule = "-".repeat(self.dashes);
        let head = format!("{rule}\n{title}\n{rule}");
        format!("{}\n", self.colored(&head, stream))
    }

    /// The prefix for the lines of these hosts.
    pub fn label(&self, hosts: &str, stream: Stream) -> String {
        if self.hidden {
            String::new()
        } else {
            self.colored(&format!("{hosts}: "), stream)
        }
    }

    /// Colours `text` if that is wanted: blue for standard output, red for standard error.
    pub fn colored(&self, text: &str, stream: Stream) -> String {
        // The codes of ECMA-48 for blue and red, and those of their bright variants.
        let color = match (stream, self.bright) {
            (Stream::Out, false) => 34,
            (Stream::Out, true) => 94,
            (Stream::Err, false) => 31,
            (Stream::Err, true) => 91,
        };
        if self.color[stream as usize] {
            format!("\x1b[{color}m{text}\x1b[0m")
        } else {
            text.to_string()
        }
    }
}

/// Writes `label` before each line.
pub struct PrefixWriter<'a> {
    label: String,
    at_line_start: bool,
    terminal: bool,
    to: &'a mut dyn Write,
}

impl<'a> PrefixWriter<'a> {
    pub fn new(label: String, to: &'a mut dyn Write) -> Self {
        PrefixWriter {
            label,
            at_line_start: true,
            terminal: false,
            to,
        }
    }

    /// For standard output or standard error, which may be a terminal.
    pub fn standard(label: String, stream: Stream, to: &'a mut dyn Write) -> Self {
        let terminal = match stream {
            Stream::Out => io::stdout().is_terminal(),
            Stream::Err => io::stderr().is_terminal(),
        };
        PrefixWriter {
            terminal,
            ..PrefixWriter::new(label, to)
        }
    }
}

impl Write for PrefixWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for line in bytes.split_inclusive(|&b| b == b'\n') {
            if self.at_line_start {
                self.to.write_all(self.label.as_bytes())?;
            }
            if self.terminal {
                self.to.write_all(&relabel(line, self.label.as_bytes()))?
            } else {
                self.to.write_all(line)?
            }
            self.at_line_start = line.ends_with(b"\n");
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

// The options for headers and labels. A doc comment would replace the description of the tool.
#[derive(clap::Args)]
pub struct LabelOptions {
    /// Print no headers: show the lines at the end, sorted by host and prefixed with their hosts
    #[arg(short = 'L', long, conflicts_with_all = ["json", "live", "diff"])]
    pub lines: bool,
    /// Show a group name in place of hosts that form a complete group
    #[arg(short, long)]
    pub regroup: bool,
    /// Do not report hosts on which the command exited with a non-zero status
    #[arg(long, conflicts_with = "json")]
    pub quiet: bool,
    /// Show hosts without their domain when all have the same
    #[arg(long)]
    pub short: bool,
    #[command(flatten)]
    pub color: ColorOption,
}

#[derive(clap::Args)]
pub struct ColorOption {
    /// Colour the hosts before and above output: never, always, or auto for terminals [default: never]
    #[arg(long, value_name = "WHEN")]
    color: Option<When>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum When {
    Never,
    Auto,
    Always,
}

impl ColorOption {
    /// The value for [`Headers::color`]. `auto` heeds NO_COLOR, then CLICOLOR_FORCE, then CLICOLOR=0.
    pub fn colors(&self) -> [bool; 2] {
        let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        match self.color {
            Some(When::Always) => [true; 2],
            Some(When::Auto) if variable("NO_COLOR").is_some() => [false; 2],
            Some(When::Auto) if variable("CLICOLOR_FORCE").is_some_and(|value| value != "0") => [true; 2],
            Some(When::Auto) if variable("CLICOLOR").is_some_and(|value| value == "0") => [false; 2],
            Some(When::Auto) => [io::stdout().is_terminal(), io::stderr().is_terminal()],
            _ => [false; 2],
        }
    }
}

/// Replaces the host's name by `%h` where it is a word, with and without its domain.
pub fn normalized(line: &[u8], name: &str) -> Vec<u8> {
    with_mark(line, name, b"%h")
}

/// Replaces the host's name by `mark`, as [`normalized`] does.
pub fn with_mark(line: &[u8], name: &str, mark: &[u8]) -> Vec<u8> {
    let short = dsau_base::hosts::HostName::new(name).short();
    let mut line = replace_word(line, name.as_bytes(), mark);
    if short != name {
        line = replace_word(&line, short.as_bytes(), mark);
    }
    line
}

/// Replaces `name` by `mark` where it is a whole word: `web1` is not replaced in `web10` or `web1-old`.
fn replace_word(line: &[u8], name: &[u8], mark: &[u8]) -> Vec<u8> {
    let is_word_byte = |byte: Option<&u8>| byte.is_some_and(|b| b.is_ascii_alphanumeric() || b"-_".contains(b));
    let mut out = Vec::with_capacity(line.len());
    let mut copied_to = 0;
    for at in line.find_iter(name) {
        let end = at + name.len();
        let before = at.checked_sub(1).and_then(|at| line.get(at));
        if !is_word_byte(before) && !is_word_byte(line.get(end)) {
            out.extend_from_slice(&line[copied_to..at]);
            out.extend_from_slice(mark);
            copied_to = end;
        }
    }
    out.extend_from_slice(&line[copied_to..]);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_writes_get_one_prefix_per_line() {
        let mut out = Vec::new();
        let mut to = PrefixWriter::new("a: ".into(), &mut out);
        for part in ["on", "e\n", "two\nth", "ree\n\n"] {
            to.write_all(part.as_bytes()).unwrap();
        }
        assert_eq!(String::from_utf8(out).unwrap(), "a: one\na: two\na: three\na: \n");
    }

    #[test]
    fn host_name_is_replaced_only_as_a_word() {
        for (line, name, wanted) in [
            ("n1: n1.example.com n10 xn1 n1", "n1.example.com", "%h: %h n10 xn1 %h"),
            ("10.0.0.1 10.0.0.11 10.0.0", "10.0.0.1", "%h 10.0.0.11 10.0.0"),
            ("n1n1 n1-a", "n1", "n1n1 n1-a"),
            ("nothing", "n1", "nothing"),
        ] {
            assert_eq!(normalized(line.as_bytes(), name), wanted.as_bytes(), "{line}");
        }
    }
}
