//! Comments that allow a finding: `dsau: allow NAME[,NAME] [in PATH]`. See cfcheck(7).

use std::ops::RangeInclusive;

use bstr::{BStr, BString, ByteSlice};

use dsau_base::text::{self, did_you_mean, wildcard};
use dsau_policy::{CHECKS, Finding, Pos};

const MARK: &str = "dsau: allow ";

/// The places at which a comment allows findings.
enum Reach {
    /// Line numbers in the file that has the comment.
    Lines(RangeInclusive<u32>),
    /// A pattern for files and directories.
    Path(BString),
}

pub(super) struct Allowance {
    checks: Vec<String>,
    reach: Reach,
    pos: Pos,
}

/// Returns the allowances in the comments of one file.
pub(super) fn allowances(file: &str, content: &[u8]) -> Vec<Allowance> {
    let Some(content) = text::read(content).ok().filter(|content| content.contains_str(MARK)) else {
        return Vec::new();
    };

    let lines: Vec<_> = content.lines().collect();
    (0..lines.len())
        .filter_map(|index| parse_allowance(file, &lines, index))
        .collect()
}

/// Parses the comment in `lines[index]`. A comment after code covers its own line; any other covers the statement below it too.
fn parse_allowance(file: &str, lines: &[&[u8]], index: usize) -> Option<Allowance> {
    // The mark must be the first text of a comment: `#` in policy and values, `{{!` in a template. `code` is what precedes the comment.
    let (before, rest) = lines[index].split_once_str(MARK)?;
    let code = ["#", "{{!", "{{!--"]
        .iter()
        .find_map(|start| before.trim_end().strip_suffix(start.as_bytes()))?;
    // The first word lists the checks. A reason may follow, set off by `:` or `-`.
    let arguments = rest.split_str("}}").next()?.replace(", ", ",");
    let words: Vec<_> = arguments
        .fields()
        .map(|word| word.trim_end_with(|c| c == ':' || c == '-'))
        .collect();
    let checks = words
        .first()?
        .split_str(",")
        .map(|name| name.to_str_lossy().into())
        .collect();

    let stands_alone = code.iter().all(|byte| b" \t#".contains(byte));
    let last_index = if stands_alone {
        end_of_statement(lines, index)
    } else {
        index
    };
    let line = index as u32 + 1;
    let reach = match words[..] {
        [_, b"in", path, ..] => Reach::Path(path.trim_end_with(|c| c == '/').into()),
        _ => Reach::Lines(line..=last_index as u32 + 1),
    };

    let pos = Pos {
        file: file.into(),
        line,
        col: 1,
    };
    Some(Allowance { checks, reach, pos })
}

/// The index of the last line of the statement below the comment at index `comment`. The statement is the next line that is not a
/// comment, together with the following lines that are indented more deeply.
fn end_of_statement(lines: &[&[u8]], comment: usize) -> usize {
    let is_comment = |line: &&&[u8]| {
        ["#", "{{!"]
            .iter()
            .any(|start| line.trim_start().starts_with_str(start))
    };
    let first = comment + lines[comment..].iter().take_while(is_comment).count();
    let indent = |line: &[u8]| line.len() - line.trim_start().len();
    let continuation = lines
        .iter()
        .skip(first + 1)
        .take_while(|line| indent(line) > indent(lines[first]));
    first + continuation.count()
}

impl Allowance {
    pub fn covers(&self, check: &str, pos: &Pos) -> bool {
        let file = BStr::new(&*pos.file);
        if !self.checks.iter().any(|allowed| allowed == check) {
            return false;
        }
        match &self.reach {
            Reach::Lines(lines) => pos.file == self.pos.file && lines.contains(&pos.line),
            // The pattern may match the file or any directory above it.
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
