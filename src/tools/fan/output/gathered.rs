//! Gathered output: equal outputs once, with all hosts that gave them, or as a diff against the most common one.

use std::io::{self, Write};

use bstr::ByteSlice;

use super::options::{Headers, OutputOptions, PrefixWriter};
use dsau_base::diag::Out;
use dsau_base::diff;
use dsau_fanout::fan::{OutputGroup, Stream, Transcripts};

/// The largest output that is compared line by line, in bytes.
const MAX_DIFF_INPUT: u64 = 16 << 20;

/// Hosts with the same output and exit status.
pub struct AnswerGroup {
    pub hosts: OutputGroup,
    /// The folded host list.
    pub names: String,
    /// How the command ended, unless it was with 0.
    pub state: Option<String>,
}

impl AnswerGroup {
    fn title(&self, headers: &Headers) -> String {
        let count = self.hosts.jobs.len();
        let mut title = match count {
            2.. if headers.count => format!("{} ({count})", self.names),
            _ => self.names.clone(),
        };
        if let Some(state) = self.state.as_ref()
            && headers.state
        {
            title += ": ";
            title += state;
        }
        title
    }

    /// One of the hosts; they all have the same output.
    fn job(&self) -> usize {
        self.hosts.jobs.first().copied().unwrap_or_default()
    }
}

/// Sorts by the number of hosts, largest first, then by the host names, as text.
pub fn sort_by_name(groups: &mut [AnswerGroup]) {
    groups.sort_by(|a, b| (b.hosts.jobs.len(), &a.names).cmp(&(a.hosts.jobs.len(), &b.names)));
}

/// Prints the output of each group. `groups` are sorted by size, so the first has the most common output. With `options.diff`, all
/// other groups are shown as a unified diff against the first. A *bare* diff has no header with the names of the hosts above it.
pub fn print_gathered(
    transcripts: &Transcripts,
    groups: &[AnswerGroup],
    streams: &[Stream],
    options: &OutputOptions,
    out: &mut Out,
) -> io::Result<()> {
    let headers = &options.headers;
    let diff = options.diff;
    let Some(common) = groups.first() else {
        return Ok(());
    };

    let bare = diff && headers.bare_diff;
    for (index, group) in groups.iter().enumerate() {
        // A bare diff omits the most common output.
        if bare && index == 0 {
            continue;
        }

        let is_diff = diff && index > 0;
        let mut printed = false;
        for &stream in streams {
            // The diff, or empty if the output itself is shown. A stream that is empty, or equal to the common one, is skipped.
            let diff_text = if is_diff {
                match diff_to_common(transcripts, [common, group], stream, headers)? {
                    Some(diff_text) => diff_text,
                    None => continue,
                }
            } else if transcripts.size(group.job(), stream) > 0 {
                Vec::new()
            } else {
                continue;
            };

            printed = true;
            let mut err = io::stderr();
            let to: &mut dyn Write = match stream {
                Stream::Out => out,
                Stream::Err => {
                    out.flush()?;
                    &mut err
                }
            };

            // The three forms: a diff alone, the hosts before each line, or a header above the text.
            if bare {
                to.write_all(&diff_text)?;
                continue;
            }
            if headers.dashes == 0 {
                let label = headers.label(&group.names, stream);
                transcripts.write(group.job(), stream, &mut PrefixWriter::standard(label, stream, to))?;
                continue;
            }
            to.write_all(headers.header(&group.title(headers), stream).as_bytes())?;
            if diff_text.is_empty() {
                transcripts.write(group.job(), stream, to)?
            } else {
                to.write_all(&diff_text)?
            }
        }

        if is_diff && !printed && !bare {
            // Same output, another exit status: the header shows it.
            out.write_all(headers.header(&group.title(headers), Stream::Out).as_bytes())?;
        }
    }
    Ok(())
}

/// The output of a group as a unified diff against the most common one; `None` if they are equal.
fn diff_to_common(
    transcripts: &Transcripts,
    [common, group]: [&AnswerGroup; 2],
    stream: Stream,
    headers: &Headers,
) -> io::Result<Option<Vec<u8>>> {
    if transcripts.same(common.job(), group.job(), stream) {
        return Ok(None);
    }

    let text = |group: &AnswerGroup| transcripts.text(group.job(), stream, MAX_DIFF_INPUT);
    let (Some(old), Some(new)) = (text(common)?, text(group)?) else {
        return Ok(Some(b"The output differs and is too long to be compared.\n".to_vec()));
    };

    let mut out = Vec::new();
    for (number, line) in diff::unified(&common.title(headers), &group.title(headers), &old, &new)
        .iter()
        .enumerate()
    {
        if headers.bare_diff {
            let is_title = number < 2;
            out.extend(bare_diff_line(line, is_title, headers.color[Stream::Out as usize]))
        } else {
            out.extend_from_slice(line)
        }
        out.push(b'\n');
    }
    Ok(Some(out))
}

/// A line of a diff in the form that diff(1) gives it: a count of one line is left out. `color`: in the colours of ClusterShell.
fn bare_diff_line(line: &[u8], is_title: bool, color: bool) -> Vec<u8> {
    // `code` is the terminal's code for bold, cyan, red or green.
    let (line, code) = match line.first() {
        _ if is_title => (line.to_vec(), "1"),
        Some(b'@') => (line.replace(",1 ", " "), "96"),
        Some(b'-') => (line.to_vec(), "91"),
        Some(b'+') => (line.to_vec(), "92"),
        _ => return line.to_vec(),
    };
    if color {
        [b"\x1b[", code.as_bytes(), b"m", &line, b"\x1b[0m"].concat()
    } else {
        line
    }
}
