//! Which lines a query selects.

use std::ops::{Range, RangeInclusive};

use bstr::ByteSlice;
use regex::bytes::{Regex, RegexBuilder};

use super::Field;
use crate::record::{self, KERNEL, PACKAGE, Record, Stamp, unescape, without_colours};

/// A regular expression for messages.
#[derive(Clone, Debug)]
pub struct Pattern {
    message: Regex,
    /// A prefilter that searches a whole block of stored lines at once. It finds every matching line that has no escape sequences.
    block: Option<Regex>,
}

impl Pattern {
    /// Without `case_sensitive`, a pattern without capital letters ignores case, as in journalctl(1).
    pub fn new(pattern: &str, case_sensitive: Option<bool>) -> Result<Self, regex::Error> {
        let case_sensitive = case_sensitive.unwrap_or_else(|| pattern.contains(char::is_uppercase));
        let build = |pattern: &str, multi_line| {
            let mut builder = RegexBuilder::new(pattern);
            builder.case_insensitive(!case_sensitive).multi_line(multi_line).build()
        };
        // The prefilter searches stored lines, in which other columns precede the message. So a leading `^` is dropped, and there is no
        // prefilter if the pattern has another anchor, or flags `(?…)`, which could change the meaning of `$`. Before looking for those,
        // `\[`, `[^` and `(?:` are masked, so that only real anchors and flags are found.
        let unanchored = pattern.trim_prefix('^');
        let rest = unanchored.replace("\\[", "_").replace("[^", "_").replace("(?:", "_");
        let is_simple = !["^", "\\A", "\\z", "(?"].iter().any(|part| rest.contains(part));
        Ok(Pattern {
            message: build(pattern, false)?,
            block: if is_simple { build(unanchored, true).ok() } else { None },
        })
    }

    /// A message matches as it was logged, or as it is shown: without colours and without a final line feed.
    fn is_match(&self, message: &[u8]) -> bool {
        let shown = without_colours(message.trim_suffix(b"\n"));
        self.message.is_match(message) || (shown.len() < message.len() && self.message.is_match(&shown))
    }
}

/// The conditions of a query. All of them must hold; an empty list is no condition.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub since: Option<Stamp>,
    pub until: Option<Stamp>,
    pub priorities: Option<RangeInclusive<usize>>,
    pub facilities: Vec<String>,
    /// Patterns from [`unit_pattern`]. A line must match one of `units` or one of `user_units`, unless both lists are empty.
    pub units: Vec<Regex>,
    pub user_units: Vec<Regex>,
    /// The values of one field are alternatives. [`Field::Host`] matches nothing.
    pub fields: Vec<(Field, String)>,
    pub programs: Vec<String>,
    pub packages: Vec<String>,
    pub kernel: bool,
    pub pattern: Option<Pattern>,
}

/// A unit name with the wildcards `*`, `?` and `[...]`; `.service` can be omitted.
pub fn unit_pattern(unit: &str) -> Result<Regex, regex::Error> {
    let plain = regex::escape(unit).replace("\\*", ".*").replace("\\?", ".");
    // `with_sets` takes back the escaping of `[a-z]` and `[!a-z]`, so that they are sets of characters.
    let sets = [("\\[!", "[^"), ("\\[", "["), ("\\]", "]"), ("\\-", "-")];
    let mut with_sets = plain.clone();
    for (from, to) in sets {
        with_sets = with_sets.replace(from, to);
    }
    // Both readings match, because the path of a text log can have literal brackets. If the sets are invalid, only `plain` is used.
    let build = |pattern: &str| Regex::new(&format!("^({pattern})(\\.service)?$"));
    build(&format!("{plain}|{with_sets}")).or_else(|_| build(&plain))
}

impl Filter {
    /// The lines that can be the context of a match: those of any text and priority.
    pub(super) fn surroundings(&self) -> Filter {
        Filter {
            priorities: None,
            pattern: None,
            ..self.clone()
        }
    }

    /// Appends the selected lines of a block, without their line feeds. Returns whether a line was too damaged to be judged.
    pub(super) fn select(&self, block: &[u8], selected: &mut Vec<Range<usize>>) -> bool {
        // Zero bytes are what a file system leaves of lost data.
        let mut is_damaged = block.find_byte(0).is_some();

        // Only candidates are judged: lines that the prefilter finds, and lines with an escape, which it may miss. Without a prefilter,
        // every line is a candidate.
        let regex = self.pattern.as_ref().and_then(|pattern| pattern.block.as_ref());
        let next_match = |from: usize| regex.map_or(Some(from), |regex| regex.shortest_match_at(block, from));
        let next_escape = |from: usize| Some(from + block[from..].find_byte(b'\\')?);
        let mut start = 0;
        let mut matched = next_match(0);
        let mut escape = if regex.is_some() { next_escape(0) } else { None };
        while let Some(candidate) = matched.into_iter().chain(escape).min() {
            // Widen the position to its line, `start..end`.
            start += block[start..candidate].rfind_byte(b'\n').map_or(0, |end| end + 1);
            let end = block[candidate..]
                .find_byte(b'\n')
                .map_or(block.len(), |end| candidate + end);
            if start < end {
                match self.judge(&block[start..end]) {
                    Some(true) => selected.push(start..end),
                    Some(false) => {}
                    None => is_damaged = true,
                }
            }

            start = end + 1;
            if start >= block.len() {
                break;
            }
            // `matched` and `escape` are the next hits of two searches. A search is repeated only if its hit was in the line just judged.
            if matched.is_some_and(|at| at < start) {
                matched = next_match(start);
            }
            if escape.is_some_and(|at| at < start) {
                escape = next_escape(start);
            }
        }
        is_damaged
    }

    pub(super) fn matches(&self, line: &[u8]) -> bool {
        self.judge(line) == Some(true)
    }

    /// Whether a line is selected. `None` if the line is damaged, and what is left of it does not match.
    fn judge(&self, line: &[u8]) -> Option<bool> {
        if let Some(stamp) = record::stamp_of(line)
            && (self.since.is_some_and(|since| *stamp < since) || self.until.is_some_and(|until| *stamp > until))
        {
            return Some(false);
        }

        let needs_fields = self.kernel
            || self.priorities.is_some()
            || !self.facilities.is_empty()
            || !self.units.is_empty()
            || !self.user_units.is_empty()
            || !self.programs.is_empty()
            || !self.packages.is_empty()
            || !self.fields.is_empty();
        if !needs_fields && self.pattern.is_none() {
            return Some(true);
        }

        let is_found = |text: &[u8]| self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(text));
        let Some(record) = Record::parse(line) else {
            // A damaged line has no fields, but the pattern can still be found in it.
            return (!needs_fields && is_found(line)).then_some(true);
        };

        let is_in = |names: &[String], field: Option<&[u8]>| {
            names.is_empty() || field.is_some_and(|field| names.iter().any(|name| name.as_bytes() == &*unescape(field)))
        };
        let is_selected = self
            .priorities
            .as_ref()
            .is_none_or(|range| range.contains(&record.priority))
            && (!self.kernel || record.source == KERNEL)
            && is_in(&self.facilities, Some(record.facility))
            && is_in(&self.programs, Some(record.program))
            && is_in(&self.packages, record.source.strip_prefix(PACKAGE.as_bytes()))
            && self.has_unit(record)
            && self.has_fields(record)
            && (self.pattern.is_none() || is_found(&unescape(record.message)));
        Some(is_selected)
    }

    fn has_unit(&self, record: Record<'_>) -> bool {
        let is_in = |units: &[Regex], name: &[u8]| units.iter().any(|unit| unit.is_match(&unescape(name)));
        if self.units.is_empty() && self.user_units.is_empty() {
            return true;
        }

        // The entry may come from one of the units, or be about one, as when systemd reports that a service has failed.
        // Here and below, `values` gets an empty host name, because only `Field::Host` uses that argument.
        let mut labelled_units = Field::Unit.values("", record).filter(|name| *name != record.source);
        if is_in(&self.units, record.source) || labelled_units.any(|name| is_in(&self.units, name)) {
            return true;
        }

        // systemd itself, process 1, runs in the unit init.scope.
        if record.pid == Some(b"1") && is_in(&self.units, b"init.scope") {
            return true;
        }

        Field::UserUnit
            .values("", record)
            .any(|name| is_in(&self.user_units, name))
    }

    fn has_fields(&self, record: Record<'_>) -> bool {
        // Each field must have one of the values that are given for it.
        let holds = |(field, wanted): &(Field, String)| {
            field
                .values("", record)
                .any(|value| unescape(value) == wanted.as_bytes())
        };
        self.fields
            .iter()
            .all(|(field, _)| self.fields.iter().filter(|(same, _)| same == field).any(holds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn block_search_equals_line_search(
            messages in prop::collection::vec("[abA \\[\\\\\n]{0,4}", 1..6),
            pattern in r"(a|b|A|\^|\$|\.\*|\||\\s|\\b|\\n|\\A|\\z|\[\^a\]|\\\[|\\\\|\(\?-m\)|x: ){1,4}",
        ) {
            let pattern = Pattern::new(&pattern, None).unwrap();
            let expected = messages.iter().filter(|text| pattern.is_match(text.as_bytes())).count();
            let mut block = Vec::new();
            for message in &messages {
                block.extend_from_slice(b"2026-01-01T00:00:00.000000Z a -.info - x: ");
                record::escape(message.as_bytes(), b"\\\n", &mut block);
                block.push(b'\n');
            }
            let mut selected = Vec::new();
            Filter { pattern: Some(pattern), ..Filter::default() }.select(&block, &mut selected);
            prop_assert_eq!(selected.len(), expected);
        }
    }
}
