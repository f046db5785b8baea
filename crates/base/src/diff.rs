//! Unified diffs of small texts, as lines of bytes.
//!
//! The texts are `a` (old) and `b` (new). They are first turned into a list of edits, one for each line, and the edits are then grouped
//! into hunks.

use bstr::{BString, ByteSlice};

/// Lines of context around a change.
const CONTEXT: usize = 3;
/// If more lines than this differ, whole blocks are shown instead of the smallest change.
const MOST_EDITS: usize = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Edit {
    Same,
    Delete,
    Insert,
}

/// The lines of a unified diff from `old` to `new`, with their names in the header. Equal texts give no lines.
pub fn unified(old_name: &str, new_name: &str, old: &[u8], new: &[u8]) -> Vec<BString> {
    if old == new {
        return Vec::new();
    }
    let a: Vec<&[u8]> = old.lines_with_terminator().collect();
    let b: Vec<&[u8]> = new.lines_with_terminator().collect();
    let mut out = vec![
        BString::from(format!("--- {old_name}")),
        BString::from(format!("+++ {new_name}")),
    ];
    hunks(&edits(&a, &b), &a, &b, &mut out);
    out
}

/// The edits that turn `a` into `b`. Lines that are equal at the beginning and at the end are left out of the search.
fn edits(a: &[&[u8]], b: &[&[u8]]) -> Vec<Edit> {
    let head = a.iter().zip(b).take_while(|(x, y)| x == y).count();
    let tail = a[head..]
        .iter()
        .rev()
        .zip(b[head..].iter().rev())
        .take_while(|(x, y)| x == y)
        .count();
    let mid_a = &a[head..a.len() - tail];
    let mid_b = &b[head..b.len() - tail];
    let mut out = vec![Edit::Same; head];
    out.extend(myers(mid_a, mid_b).unwrap_or_else(|| {
        // Too many lines differ: delete the whole middle of `a`, and insert that of `b`.
        let mut whole = vec![Edit::Delete; mid_a.len()];
        whole.extend(vec![Edit::Insert; mid_b.len()]);
        whole
    }));
    out.extend(vec![Edit::Same; tail]);
    out
}

/// Finds the shortest list of edits (Myers, "An O(ND) Difference Algorithm"); `None` if it exceeds [`MOST_EDITS`].
///
/// At the point (x, y), x lines of `a` and y lines of `b` are done. A step to the right deletes a line, a step down inserts one, and
/// equal lines are passed for free along the diagonal k = x - y. Round `d` finds how far `d` edits reach on each diagonal.
fn myers(a: &[&[u8]], b: &[&[u8]]) -> Option<Vec<Edit>> {
    let most = (a.len() + b.len()).min(MOST_EDITS);
    // k can be negative, so the variable `diagonal` holds k + offset.
    let offset = most + 1;
    // `furthest[k + offset]` is the largest x on diagonal k. `trace` keeps these values as they were before each round.
    let mut furthest = vec![0usize; 2 * offset + 1];
    let mut trace = Vec::new();
    for d in 0..=most {
        trace.push(furthest[offset - d..=offset + d].to_vec());
        for diagonal in (offset - d..=offset + d).step_by(2) {
            // Come from the neighbouring diagonal that has got further: down from k + 1, or right from k - 1. The lowest and the
            // highest diagonal of a round have only one neighbour.
            let down =
                diagonal == offset - d || (diagonal != offset + d && furthest[diagonal - 1] < furthest[diagonal + 1]);
            let mut x = if down {
                furthest[diagonal + 1]
            } else {
                furthest[diagonal - 1] + 1
            };
            // y = x - k, with k = diagonal - offset.
            let mut y = (x + offset).checked_sub(diagonal)?;
            while x < a.len() && y < b.len() && a[x] == b[y] {
                x += 1;
                y += 1;
            }
            furthest[diagonal] = x;
            if x >= a.len() && y >= b.len() {
                return walk_back(a.len(), b.len(), &trace, d);
            }
        }
    }
    None
}

/// Reads the edits off the `trace` of [`myers`], from the end point (x, y) in round `last` back to the start.
fn walk_back(mut x: usize, mut y: usize, trace: &[Vec<usize>], last: usize) -> Option<Vec<Edit>> {
    let mut out = Vec::new();
    for d in (1..=last).rev() {
        let row = &trace[d];

        // The row holds the diagonals from -d to d, so diagonal k has the index k + d.
        let diagonal = (x + d).checked_sub(y)?;
        // Repeat the choice of `myers`, to find the point from which this round came.
        let down =
            diagonal == 0 || (diagonal != 2 * d && row.get(diagonal.wrapping_sub(1))? < row.get(diagonal + 1)?);
        let from = if down { diagonal + 1 } else { diagonal - 1 };
        let from_x = *row.get(from)?;
        let from_y = (from_x + d).checked_sub(from)?;

        // Equal lines lie between the edit of this round and the current point.
        let after_edit = if down {
            (from_x, from_y + 1)
        } else {
            (from_x + 1, from_y)
        };
        while x > from_x && y > from_y && (x, y) != after_edit {
            out.push(Edit::Same);
            x -= 1;
            y -= 1;
        }
        out.push(if down { Edit::Insert } else { Edit::Delete });
        x = from_x;
        y = from_y;
    }
    // Round 0 makes no edit; it only passes the equal lines at the beginning.
    out.extend(vec![Edit::Same; x]);
    out.reverse();
    Some(out)
}

/// Writes all hunks. Changes whose contexts touch or overlap share one hunk.
fn hunks(edits: &[Edit], a: &[&[u8]], b: &[&[u8]], out: &mut Vec<BString>) {
    let changes: Vec<usize> = (0..edits.len()).filter(|at| edits[*at] != Edit::Same).collect();
    // `changes` holds indices into `edits`, and `next` is the first change that is in no hunk yet.
    let mut next = 0;
    while next < changes.len() {
        let start = changes[next].saturating_sub(CONTEXT);
        let mut end = changes[next] + 1;
        while next < changes.len() && changes[next] <= end + 2 * CONTEXT {
            end = changes[next] + 1;
            next += 1;
        }
        let end = (end + CONTEXT).min(edits.len());
        hunk(edits, start, end, a, b, out);
    }
}

/// Writes the header and the lines of `edits[start..end]`.
fn hunk(edits: &[Edit], start: usize, end: usize, a: &[&[u8]], b: &[&[u8]], out: &mut Vec<BString>) {
    // The lines of `a` are all edits but insertions, and those of `b` all but deletions.
    let count_without = |range: &[Edit], left_out: Edit| range.iter().filter(|edit| **edit != left_out).count();
    let mut in_a = count_without(&edits[..start], Edit::Insert);
    let mut in_b = count_without(&edits[..start], Edit::Delete);
    let len_a = count_without(&edits[start..end], Edit::Insert);
    let len_b = count_without(&edits[start..end], Edit::Delete);

    // The header counts lines from 1. For an empty range it names the line before.
    let first = |at: usize, len: usize| if len == 0 { at } else { at + 1 };
    out.push(format!("@@ -{},{len_a} +{},{len_b} @@", first(in_a, len_a), first(in_b, len_b)).into());

    for edit in &edits[start..end] {
        let (sign, line) = match edit {
            Edit::Same => (b' ', a[in_a]),
            Edit::Delete => (b'-', a[in_a]),
            Edit::Insert => (b'+', b[in_b]),
        };
        if *edit != Edit::Insert {
            in_a += 1;
        }
        if *edit != Edit::Delete {
            in_b += 1;
        }
        let mut text = BString::from(vec![sign]);
        text.extend_from_slice(line.trim_end_with(|c| c == '\n'));
        out.push(text);
        if !line.ends_with(b"\n") {
            out.push("\\ No newline at end of file".into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn edits_turn_the_old_lines_into_the_new_ones(
            a in proptest::collection::vec(0u8..4, 0..30),
            b in proptest::collection::vec(0u8..4, 0..30),
        ) {
            let lines = |bytes: &[u8]| bytes.iter().map(|byte| vec![*byte]).collect::<Vec<_>>();
            let (a, b) = (lines(&a), lines(&b));
            let (a, b): (Vec<&[u8]>, Vec<&[u8]>) = (a.iter().map(|x| &x[..]).collect(), b.iter().map(|x| &x[..]).collect());
            let (mut from, mut result) = (a.iter(), Vec::new());
            let mut fresh = b.iter();
            for edit in edits(&a, &b) {
                match edit {
                    Edit::Same => { result.push(*from.next().unwrap()); fresh.next(); }
                    Edit::Delete => { from.next(); }
                    Edit::Insert => result.push(*fresh.next().unwrap()),
                }
            }
            prop_assert_eq!(result, b);
            prop_assert!(from.next().is_none());
        }
    }
}
