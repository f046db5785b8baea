//! Patterns for host names: `/regular expression/`, `web*`, `db?`.

use regex::{Regex, RegexBuilder};

use super::error::ListError;
use super::name::HostName;
use super::range;
use crate::text::{normalized_host_name, wildcard};

/// Memory of one compiled expression, in bytes.
const REGEX_LIMIT: usize = 1 << 20;

/// Wildcard words that one word with ranges may expand to.
const MAX_GLOBS: u128 = 10_000;

#[derive(Clone, Debug)]
pub(super) enum Matcher {
    /// Matches anywhere in the name.
    Regex(Regex),
    /// Matches the whole name: `*` is any text, `?` any one character.
    Globs(Vec<String>),
}

/// What is done with the hosts that match a pattern.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    Select,
    Remove,
}

impl Matcher {
    /// `None` if the word is a plain name.
    pub fn parse(word: &str) -> Result<Option<Self>, ListError> {
        if let Some(inside) = word.strip_prefix('/') {
            let inside = inside.trim_suffix('/');
            let regex = RegexBuilder::new(inside).size_limit(REGEX_LIMIT).build();
            return regex.map(|regex| Some(Matcher::Regex(regex))).map_err(|error| {
                let text = error.to_string();
                // The error of the library has several lines, of which the last gives the cause.
                let why = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
                ListError::new(format!("'{word}' is not a valid regular expression: {why}"))
            });
        }

        if !word.contains(['*', '?']) {
            return Ok(None);
        }

        let pattern = range::Pattern::parse(word).map_err(|why| ListError::new(format!("'{word}': {why}")))?;
        if pattern.count() > MAX_GLOBS {
            return Err(ListError::new(format!(
                "'{word}' expands to more than {MAX_GLOBS} wildcard patterns"
            )));
        }
        Ok(Some(Matcher::Globs(pattern.names())))
    }

    /// The number of patterns that the word has expanded to: `n[1-3]*` has three.
    pub fn words(&self) -> usize {
        match self {
            Matcher::Regex(_) => 1,
            Matcher::Globs(globs) => globs.len(),
        }
    }

    /// Whether the pattern matches a host. With `as_written`, only the name as it is written counts.
    ///
    /// Otherwise wildcards also try the name in lower case and its short form. A regular expression tries these only to remove
    /// hosts: one that selects hosts must not reach more of them than its author expects.
    pub fn matches_host(&self, name: &str, as_written: bool, purpose: Purpose) -> bool {
        if self.matches(name) {
            return true;
        }
        if as_written {
            return false;
        }

        let name = normalized_host_name(name);
        let spellings = [&*name, HostName::new(&name).short_in_list()];
        match self {
            Matcher::Regex(regex) => purpose == Purpose::Remove && spellings.iter().any(|name| regex.is_match(name)),
            Matcher::Globs(globs) => globs.iter().any(|glob| {
                let glob = normalized_host_name(glob);
                spellings
                    .iter()
                    .any(|name| wildcard::matches(glob.as_bytes(), name.as_bytes()))
            }),
        }
    }

    pub fn matches(&self, name: &str) -> bool {
        match self {
            Matcher::Regex(regex) => regex.is_match(name),
            Matcher::Globs(globs) => globs
                .iter()
                .any(|glob| wildcard::matches(glob.as_bytes(), name.as_bytes())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(word: &str, name: &str) -> bool {
        Matcher::parse(word).unwrap().unwrap().matches(name)
    }

    #[test]
    fn globs_match_whole_names_and_regexes_any_part() {
        for (word, yes, no) in [
            ("web*", "web12", "aweb1"),
            ("*serv1", "dbserv1", "dbserv11"),
            ("db?", "db1", "db12"),
            ("a*b*c", "axxbyybzc", "axxbyybz"),
            ("w*[1-2]", "web2", "web3"),
            ("/eb/", "web1", "db1"),
            ("/^n(1|2)$", "n2", "n12"),
        ] {
            assert!(matches(word, yes), "{word} {yes}");
            assert!(!matches(word, no), "{word} {no}");
        }
        assert!(Matcher::parse("web1").unwrap().is_none());
    }

    #[test]
    fn invalid_and_huge_patterns_are_refused() {
        let why = |word| Matcher::parse(word).unwrap_err().to_string();
        assert_eq!(why("/a(/"), "'/a(/' is not a valid regular expression: unclosed group");
        assert!(why("/(((a{99}){99}){99}){99}/").contains("size limit"));
        assert!(why("n[1-99999]*").contains("more than 10000 wildcard patterns"));
    }
}
