//! Unified diffs, as lines of bytes. The work is limited by size and not by a deadline, so equal input gives equal diffs on all hosts.

use std::iter::zip;

use bstr::{BString, ByteSlice};
use similar::{Algorithm, ChangeTag, DiffOp};

/// Lines of context around a change.
const CONTEXT: usize = 3;
/// The most lines of both texts, from the first change to the last, that are compared. More are shown as one replaced block.
const MAX_LINES: usize = 100_000;

/// The lines of a unified diff from `old` to `new`, with their names in the header. Equal texts give no lines.
pub fn unified(old_name: &str, new_name: &str, old: &[u8], new: &[u8]) -> Vec<BString> {
    if old == new {
        return Vec::new();
    }

    let old = Vec::from_iter(old.lines_with_terminator());
    let new = Vec::from_iter(new.lines_with_terminator());
    let mut out = vec![format!("--- {old_name}").into(), format!("+++ {new_name}").into()];
    for hunk in similar::group_diff_ops(operations(&old, &new), CONTEXT) {
        out.push(
            format!(
                "@@ -{} +{} @@",
                range(&hunk, DiffOp::old_range),
                range(&hunk, DiffOp::new_range)
            )
            .into(),
        );
        for change in hunk.iter().flat_map(|operation| operation.iter_changes(&old, &new)) {
            let sign = match change.tag() {
                ChangeTag::Equal => b" ",
                ChangeTag::Delete => b"-",
                ChangeTag::Insert => b"+",
            };
            out.push([sign, change.value().trim_suffix(b"\n")].concat().into());
            if !change.value().ends_with(b"\n") {
                out.push("\\ No newline at end of file".into());
            }
        }
    }
    out
}

/// The lines of a hunk in one of the texts, as `FIRST,COUNT`. They are counted from 1, and an empty range names the line before.
fn range(hunk: &[DiffOp], side: fn(&DiffOp) -> std::ops::Range<usize>) -> String {
    let start = hunk.first().map_or_default(side).start;
    let count: usize = hunk.iter().map(|operation| side(operation).len()).sum();
    format!("{},{count}", start + count.min(1))
}

fn operations(old: &[&[u8]], new: &[&[u8]]) -> Vec<DiffOp> {
    let head = zip(old, new).take_while(|(a, b)| a == b).count();
    let tail = zip(old[head..].iter().rev(), new[head..].iter().rev())
        .take_while(|(a, b)| a == b)
        .count();
    let old_len = old.len() - head - tail;
    let new_len = new.len() - head - tail;
    if old_len + new_len <= MAX_LINES {
        return similar::capture_diff_slices(Algorithm::Myers, old, new);
    }

    let equal = |old_index, new_index, len| DiffOp::Equal {
        old_index,
        new_index,
        len,
    };
    let replaced = DiffOp::Replace {
        old_index: head,
        old_len,
        new_index: head,
        new_len,
    };
    vec![equal(0, 0, head), replaced, equal(head + old_len, head + new_len, tail)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Applies a diff as patch(1) does, and checks its ranges and its context.
    fn patched(old: &str, diff: &[BString]) -> String {
        let old = Vec::from_iter(old.lines());
        let mut new = Vec::new();
        let mut at = 0;
        for hunk in diff
            .get(2..)
            .unwrap_or_default()
            .chunk_by(|_, line| !line.starts_with(b"@"))
        {
            let numbers = hunk[0].to_str().unwrap().split(|c: char| !c.is_ascii_digit());
            let numbers: Vec<usize> = numbers.filter_map(|number| number.parse().ok()).collect();
            let start = numbers[0] - numbers[1].min(1);
            new.extend(&old[at..start]);
            assert_eq!(new.len(), numbers[2] - numbers[3].min(1));

            let lines = hunk[1..].iter().map(|line| line.to_str().unwrap());
            let side = |sign| Vec::from_iter(lines.clone().filter_map(|line| line.strip_prefix([' ', sign])));
            at = start + numbers[1];
            assert_eq!(side('-'), old[start..at]);
            assert_eq!(side('+').len(), numbers[3]);
            new.extend(side('+'));
        }
        new.extend(&old[at..]);
        new.iter().map(|line| format!("{line}\n")).collect()
    }

    #[test]
    fn lines_keep_their_bytes() {
        let diff = unified("a", "b", b"1\r2\r\n\xfc\n", b"1\r2\r\n\xe4");
        let expected = b"--- a|+++ b|@@ -1,2 +1,2 @@| 1\r2\r|-\xfc|+\xe4|\\ No newline at end of file";
        assert_eq!(bstr::join("|", diff).as_bstr(), expected.as_bstr());
    }

    #[test]
    fn limit_counts_the_lines_between_the_changes() {
        let same: String = (0..MAX_LINES).map(|number| format!("{number}\n")).collect();
        let diff = |old: String, new: String| {
            let diff = unified("a", "b", old.as_bytes(), new.as_bytes());
            assert!(patched(&old, &diff) == new);
            diff.len() - 3
        };
        assert_eq!(
            diff(format!("{same}a\n{same}"), format!("{same}b\n{same}")),
            2 + 2 * CONTEXT
        );
        assert_eq!(
            diff(format!("a\n{same}a\n"), format!("b\n{same}b\n")),
            2 * (MAX_LINES + 2)
        );
    }

    proptest! {
        #[test]
        fn diff_turns_the_old_text_into_the_new(old in "([abc]\n){0,40}", new in "([abcd]\n){0,40}") {
            prop_assert_eq!(patched(&old, &unified("a", "b", old.as_bytes(), new.as_bytes())), new);
        }
    }
}
