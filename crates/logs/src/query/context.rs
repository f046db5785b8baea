//! The entries around a match, as `-A`, `-B` and `-C` of grep(1) select them. Each log has its own context.

use std::collections::{HashMap, VecDeque};

use super::{Filter, Log, search};
use crate::Error;

/// A line to show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shown<'a> {
    pub log: &'a str,
    pub line: &'a [u8],
    pub is_match: bool,
    /// Whether the line does not directly follow the last line that was shown of its log.
    pub starts_group: bool,
}

/// What has been seen of one log.
#[derive(Debug, Default)]
struct Window {
    /// The newest lines that were not shown.
    hidden: VecDeque<Vec<u8>>,
    /// How many more lines belong to the last match.
    context_left: usize,
    /// Whether `hidden` has all lines since the last one that was shown. If so, the next shown line continues that line's group.
    is_joined: bool,
}

/// Picks matches and their neighbours from the lines that [`Filter::surroundings`] selects.
#[derive(Debug)]
pub struct Context {
    filter: Filter,
    before: usize,
    after: usize,
    matches_left: usize,
    windows: HashMap<String, Window>,
}

impl Context {
    /// `before` and `after` count in the order of reading. Matches beyond `limit` are shown only as context.
    pub fn new(filter: &Filter, before: usize, after: usize, limit: usize) -> Self {
        Context {
            filter: filter.clone(),
            before,
            after,
            matches_left: limit,
            windows: HashMap::new(),
        }
    }

    /// Passes the lines to `show` until that returns false. A later call continues the groups of this one.
    pub fn search(&mut self, logs: &[Log], reverse: bool, show: &mut dyn FnMut(Shown<'_>) -> bool) -> Vec<Error> {
        let surroundings = self.filter.surroundings();
        search(logs, &surroundings, reverse, &mut |log, line| {
            self.take(log, line, show)
        })
    }

    /// Reads the ends of `logs` without showing them, so that a search of what is appended has its context.
    pub fn skip_to_end(&mut self, logs: &[Log]) {
        let surroundings = self.filter.surroundings();
        let wanted = self.before.saturating_add(self.after);
        for log in logs {
            let mut last = Vec::new();
            // Errors are ignored here: the search before this call has already reported unreadable files.
            let reverse = true;
            search(std::slice::from_ref(log), &surroundings, reverse, &mut |_, line| {
                last.push(line.to_vec());
                last.len() < wanted
            });
            for line in last.iter().rev() {
                self.take(&log.name, line, &mut |_| true);
            }
        }
    }

    /// Handles the next line of a log. Returns false if nothing more is to be shown.
    fn take(&mut self, log: &str, line: &[u8], show: &mut dyn FnMut(Shown<'_>) -> bool) -> bool {
        if !self.windows.contains_key(log) {
            self.windows.insert(log.to_string(), Window::default());
        }

        let Some(window) = self.windows.get_mut(log) else {
            return true;
        };

        let is_match = self.matches_left > 0 && self.filter.matches(line);
        if is_match || window.context_left > 0 {
            // Show the hidden lines as the context before this line, and then the line itself.
            let neighbours = window.hidden.iter().map(|line| (line.as_slice(), false));
            for (line, is_match) in neighbours.chain([(line, is_match)]) {
                let starts_group = !window.is_joined;
                window.is_joined = true;
                let shown = Shown {
                    log,
                    line,
                    is_match,
                    starts_group,
                };
                if !show(shown) {
                    return false;
                }
            }
            window.hidden.clear();
            window.context_left = if is_match { self.after } else { window.context_left - 1 };
            if is_match {
                self.matches_left -= 1;
            }
        } else {
            window.hidden.push_back(line.to_vec());
            if window.hidden.len() > self.before {
                window.hidden.pop_front();
                window.is_joined = false;
            }
        }
        self.matches_left > 0 || self.windows.values().any(|window| window.context_left > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Pattern;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn lines_within_reach_of_a_match_are_shown_once(
            is_match in prop::collection::vec(prop::bool::weighted(0.2), 0..30),
            before in 0..4usize,
            after in 0..4usize,
        ) {
            let filter = Filter { pattern: Some(Pattern::new("hit", None).unwrap()), ..Filter::default() };
            let (mut context, mut shown) = (Context::new(&filter, before, after, usize::MAX), Vec::new());
            for (number, hit) in is_match.iter().enumerate() {
                let line = format!("{number} {}", if *hit { "hit" } else { "miss" });
                context.take("a", line.as_bytes(), &mut |one| {
                    let number = String::from_utf8_lossy(one.line).split(' ').next().unwrap().parse::<usize>();
                    shown.push((number.unwrap(), one.starts_group));
                    true
                });
                context.take("b", b"miss", &mut |_| panic!("another log has no context"));
            }
            let is_near = |number: usize| is_match.iter().take(number + before + 1).skip(number.saturating_sub(after)).any(|hit| *hit);
            let group = |number: usize| (number, number == 0 || !is_near(number - 1));
            prop_assert_eq!(shown, (0..is_match.len()).filter(|number| is_near(*number)).map(group).collect::<Vec<_>>());
        }
    }
}
