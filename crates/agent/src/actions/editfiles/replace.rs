//! Commands that replace text.

use bstr::{BStr, BString, ByteSlice};

use super::table::Replace;
use super::text::{EditError, EditResult, Text};
use dsau_policy::Ere;

impl Text<'_> {
    pub fn replace(&mut self, op: Replace, name: &str, arg: &BStr) -> EditResult {
        match op {
            Replace::All | Replace::First => self.pending = Some((op, arg.to_owned())),
            Replace::With => {
                let Some((extent, pattern)) = self.pending.take() else {
                    return Err(EditError::Fail(vec![
                        "With must follow ReplaceAll or ReplaceFirst".into(),
                    ]));
                };
                let ere = Ere::new(&pattern)?;
                if extent == Replace::All {
                    self.replace_all(&ere, pattern.as_bstr(), arg)?;
                } else {
                    self.replace_first(&ere, arg);
                }
            }
            Replace::Line => {
                let here = self.here;
                match self.lines.get_mut(here) {
                    Some(line) => *line = arg.to_owned(),
                    None => return Err(EditError::Abort(format!("{name}: the file is empty"))),
                }
            }
            Replace::SplitOn => self.field_separator = arg.to_owned(),
            Replace::Field => self.replace_by_field(name, arg)?,
        }
        Ok(())
    }

    /// Replaces every match. If the result matches again, each run would change the file, so the command is refused. Between
    /// `BeginGroup…` and `EndGroup` it is allowed, because the condition of the group may prevent the repetition.
    fn replace_all(&mut self, ere: &Ere, pattern: &BStr, with: &BStr) -> EditResult {
        let end = self.end_from(0);
        let mut new = Vec::new();
        for (at, line) in self.lines[..end].iter().enumerate() {
            let result = substitute(ere, line, with);
            if result == *line {
                continue;
            }

            // A match in the result is harmless only if it is the whole line, and replacing it changes nothing.
            let is_harmless = |found| found == (0, result.len()) && substitute(ere, &result, with) == result;
            let matches_again = ere.find(&result, 0).is_some_and(|found| !is_harmless(found));
            if matches_again && !self.in_group {
                return Err(EditError::Fail(vec![
                    format!("WARNING: Non-convergent edit operation ReplaceAll [{pattern}] With [{with}]"),
                    format!("Line begins [{}]", line.chars().take(40).collect::<String>()),
                    "Replacement matches search string and will thus replace every time - edit was not done".into(),
                ]));
            }
            new.push((at, result));
        }

        for (at, line) in new {
            self.lines[at] = line;
        }
        Ok(())
    }

    fn replace_first(&mut self, ere: &Ere, with: &BStr) {
        let end = self.end_from(0);
        for line in &mut self.lines[..end] {
            if let Some((from, to)) = ere.find(line, 0) {
                line.splice(from..to, with.iter().copied());
            }
        }
    }

    /// Replaces each line whose Nth field equals that of the line of `SetLine` with that line.
    fn replace_by_field(&mut self, name: &str, arg: &BStr) -> EditResult {
        let field = self.count(name, arg)?;
        let Some(new) = self.line.clone() else {
            return Err(EditError::Fail(vec![format!(
                "{name}: no line was set by SetLine or ForEachLineIn"
            )]));
        };

        if field == 0 || self.field_separator.is_empty() {
            return Err(EditError::Fail(vec![format!(
                "{name}: field numbers start at 1, and a separator is required"
            )]));
        }

        let separator = self.field_separator.clone();
        let nth = |line: &BString| line.split_str(&separator).nth(field - 1).map(<[u8]>::to_vec);
        let Some(wanted) = nth(&new) else { return Ok(()) };

        let end = self.end_from(0);
        for line in &mut self.lines[..end] {
            if nth(line).as_ref() == Some(&wanted) {
                line.clone_from(&new);
            }
        }
        Ok(())
    }
}

/// Replaces every match by literal text, from left to right.
fn substitute(ere: &Ere, line: &[u8], with: &[u8]) -> BString {
    let mut result = BString::default();
    // `line[..done]` has been dealt with, and the next search starts at `at`.
    let mut done = 0;
    let mut at = 0;
    let search = ere.searching(line);
    while at <= line.len() {
        let Some((from, to)) = search.find(at) else { break };
        // An empty match right after another match does not count.
        if from == to && from == done && done > 0 {
            at = to + 1;
            continue;
        }
        result.extend_from_slice(&line[done..from]);
        result.extend_from_slice(with);
        done = to;
        at = if from == to { to + 1 } else { to };
    }
    result.extend_from_slice(&line[done..]);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn substitution_goes_from_left_to_right() {
        let subst = |pattern: &str, line: &str, with: &str| {
            substitute(&Ere::new(pattern).unwrap(), line.as_bytes(), with.as_bytes()).to_string()
        };
        assert_eq!(subst("a", "banana", "o"), "bonono");
        assert_eq!(subst("x*", "abc", "-"), "-a-b-c-");
        assert_eq!(subst("a*", "baac", "-"), "-b-c-");
        assert_eq!(subst("^", "abc", "# "), "# abc");
        assert_eq!(subst("$", "abc", ";"), "abc;");
        assert_eq!(subst("^a", "aa", ""), "a");
    }
}
