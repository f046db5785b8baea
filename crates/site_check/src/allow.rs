//! Comments that allow a finding: `dsau: allow NAME[,NAME] [in PATH]`. See cfcheck(7).

use std::ops::RangeInclusive;

use bstr::{BStr, BString, ByteSlice};

use dsau_base::text::{self, did_you_mean, wildcard};
use dsau_policy::{CHECKS, Finding, Pos};

const MARK: &str = "dsau: allow ";

enum Reach {
    /// Of the file that has the comment.
    Lines(RangeInclusive<u32>),
    /// A pattern for files and directories.
    Path(BString),
}

pub(super) struct Allowance {
    checks: Vec<String>,
    reach: Reach,
    pos: Pos,
}

pub(super) fn allowances(file: &str, content: &[u8]) -> Vec<Allowance> {
    let Some(content) = text::read(content).ok().filter(|content| content.contains_str(MARK)) else {
        return Vec::new();
    };

    let lines: Vec<_> = content.lines().collect();
    let allowance = |(at, line): (usize, &&[u8])| {
        let (before, rest) = line.split_once_str(MARK)?;
        let code = ["#", "{{!", "{{!--"]
            .iter()
            .find_map(|start| before.trim_end().strip_suffix(start.as_bytes()))?;
        let rest = rest.split_str("}}").next()?.replace(", ", ",");
        let words: Vec<_> = rest
            .fields()
            .map(|word| word.trim_end_with(|c| c == ':' || c == '-'))
            .collect();

        let last = if code.iter().all(|byte| b" \t#".contains(byte)) {
            end_of_statement(&lines, at)
        } else {
            at
        };
        Some(Allowance {
            checks: words
                .first()?
                .split_str(",")
                .map(|name| name.to_str_lossy().into())
                .collect(),
            reach: match words[..] {
                [_, b"in", path, ..] => Reach::Path(path.trim_end_with(|c| c == '/').into()),
                _ => Reach::Lines(at as u32 + 1..=last as u32 + 1),
            },
            pos: Pos {
                file: file.into(),
                line: at as u32 + 1,
                col: 1,
            },
        })
    };
    lines.iter().enumerate().filter_map(allowance).collect()
}

/// The last of the lines that a comment introduces: the next one that is not a comment, and those indented below it.
fn end_of_statement(lines: &[&[u8]], comment: usize) -> usize {
    let is_comment = |line: &&&[u8]| {
        ["#", "{{!"]
            .iter()
            .any(|start| line.trim_start().starts_with_str(start))
    };
    let first = comment + lines[comment..].iter().take_while(is_comment).count();
    let indent = |line: &[u8]| line.len() - line.trim_start().len();
    first
        + lines
            .iter()
            .skip(first + 1)
            .take_while(|line| indent(line) > indent(lines[first]))
            .count()
}

impl Allowance {
    pub fn covers(&self, check: &str, pos: &Pos) -> bool {
        let file = BStr::new(&*pos.file);
        self.checks.iter().any(|allowed| allowed == check)
            && match &self.reach {
                Reach::Lines(lines) => pos.file == self.pos.file && lines.contains(&pos.line),
                Reach::Path(pattern) => file
                    .find_iter("/")
                    .chain([file.len()])
                    .any(|end| wildcard::matches(pattern, &file[..end])),
            }
    }

    pub fn unknown_check(&self) -> Option<Finding> {
        let names = || CHECKS.iter().map(|(name, _)| *name);
        let check = self.checks.iter().find(|check| !names().any(|name| name == *check))?;
        let hint = did_you_mean(check.as_bytes(), names());
        Some(Finding::warning(
            "unknown-check",
            &self.pos,
            format!("no check is named '{check}'"),
            hint,
        ))
    }
}
