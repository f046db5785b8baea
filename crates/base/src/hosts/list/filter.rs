//! Selects hosts from a given set: `-x`, `-i`, and the words of a list after `-`, `!` and `&`.

use std::collections::HashSet;

use super::{Expander, Selection, without_look_alikes};
use crate::hosts::error::ListError;
use crate::hosts::host::Host;
use crate::hosts::matcher::{Matcher, Purpose};
use crate::hosts::name::HostName;
use crate::hosts::set::HostSet;
use crate::hosts::sources::{ListNote, ListSources};
use crate::hosts::spelling;
use crate::text::normalized_host_name;

/// The hosts that a list names, and those that its patterns match.
#[derive(Default)]
pub struct HostFilter {
    set: HostSet,
    matchers: Vec<Matcher>,
    /// The words as the user wrote them, each with what it selects. They are kept for notes such as "-x web9: no such host in the list".
    words: Vec<(String, Operand)>,
}

/// What one word selects.
#[derive(Clone)]
pub(super) enum Operand {
    Hosts(HostSet),
    Pattern(Matcher),
}

impl HostFilter {
    /// `option` precedes the words of the list in notes, such as `-x`.
    pub fn parse(option: &str, text: &str, sources: &mut dyn ListSources) -> Result<Self, ListError> {
        let mut expander = Expander::new(sources);
        expander.adding = false;
        let mut filter = HostFilter::default();
        let text = &*without_look_alikes(text)?;
        let tokens = expander.tokens(text)?;
        // In a plain union each word gets a note of its own. A list with operators or exclusions is evaluated first, and counts as one
        // word.
        if tokens.iter().all(|token| token.operator == b',' && !token.excluded) {
            for token in tokens {
                let operand = expander.operand(token.word).map_err(|e| e.at(text, token.word))?;
                filter.push(Some(format!("{option} {}", token.word)), operand);
            }
        } else {
            let mut selection = Selection::default();
            expander.text(text, &mut selection)?;
            let hosts = selection.finish(expander.sources);
            filter.push(Some(format!("{option} {text}")), Operand::Hosts(hosts));
        }
        Ok(filter)
    }

    /// Adds an operand. If `word` is given and the operand removes no host, a note names that word.
    pub(super) fn push(&mut self, word: Option<String>, operand: Operand) {
        if let Some(word) = word {
            self.words.push((word, operand.clone()));
        }
        match operand {
            Operand::Hosts(hosts) => self.set.add(&hosts),
            Operand::Pattern(matcher) => self.matchers.push(matcher),
        }
    }

    pub(super) fn merge(&mut self, other: HostFilter) {
        self.set.add(&other.set);
        self.matchers.extend(other.matchers);
        self.words.extend(other.words);
    }

    pub(super) fn hosts(&self) -> &HostSet {
        &self.set
    }

    /// The hosts of `set` that the filter names in the same spelling. A name without user and port covers all logins: `web1` in the filter
    /// selects `root@web1:22`.
    fn named_in(&self, set: &HostSet) -> HostSet {
        let mut named = set.clone();
        if set.has_logins() {
            named.keep(|host| self.set.contains(host) || self.set.contains(&host.without_login()));
        } else {
            named.and(&self.set);
        }
        named
    }

    /// Removes the selected hosts from a set, and reports the words that select none.
    pub fn remove_from(&self, set: &mut HostSet, sources: &mut dyn ListSources) {
        if self.matchers.is_empty() && self.set.is_empty() {
            return;
        }

        let as_written = sources.names_as_written();
        let mut removed = self.named_in(set);

        // The hosts that the filter names in another spelling, such as `web1` for `web1.example.com`.
        let mut respelled = HostSet::new();
        if !as_written {
            respelled = spelling::named_otherwise(set, &self.set, sources);
            removed.add(&respelled);
        }

        let matches = |matcher: &Matcher, host: &Host| matcher.matches_host(&host.name, as_written, Purpose::Remove);
        if !self.matchers.is_empty() {
            let matching = set
                .iter()
                .filter(|host| self.matchers.iter().any(|matcher| matches(matcher, host)));
            removed.add(&matching.cloned().collect());
        }

        // Write a note for each word that removes nothing, or that removes hosts in another spelling. Hosts are compared by their
        // *label*, the short name in lower case, which all spellings share.
        let label = |host: &Host| normalized_host_name(HostName::new(&host.name).short_in_list()).into_owned();
        let labels = |set: &HostSet| set.iter().map(label).collect::<HashSet<String>>();
        // With only one word, all removed hosts are due to it, so a large range need not be expanded.
        let is_only_word = self.words.len() == 1 && self.matchers.is_empty();
        let removed_labels = if is_only_word { HashSet::new() } else { labels(&removed) };
        let respelled_labels = labels(&respelled);
        for (word, operand) in &self.words {
            let removes_nothing = match operand {
                Operand::Pattern(matcher) => !removed.iter().any(|host| matches(matcher, host)),
                // An empty group is not worth a note.
                Operand::Hosts(hosts) if hosts.is_empty() => false,
                Operand::Hosts(_) if is_only_word => removed.is_empty(),
                Operand::Hosts(hosts) => !hosts.iter().any(|host| removed_labels.contains(&label(host))),
            };
            match operand {
                _ if removes_nothing => sources.note(ListNote::RemovesNothing(word.clone())),
                Operand::Hosts(hosts) if !respelled.is_empty() && !respelled_labels.is_disjoint(&labels(hosts)) => {
                    let word_labels = labels(hosts);
                    let hosts = respelled.iter().filter(|host| word_labels.contains(&label(host)));
                    sources.note(ListNote::OtherSpelling(word.clone(), hosts.cloned().collect()));
                }
                _ => {}
            }
        }

        // Remove the hosts that the filter names literally, which keeps large ranges unexpanded. `removed` has further hosts only if
        // they were found without their user or port, in another spelling, or by a pattern.
        set.minus(&self.set);
        if set.has_logins() || !respelled.is_empty() || !self.matchers.is_empty() {
            set.minus(&removed);
        }
    }

    /// A second step for the `-x` of pdsh and clush. These tools show `web1.example.com` as `web1`, so `-x web1` should remove it,
    /// unless the list had a host that is written `web1`. `before` is the list as it was before [`HostFilter::remove_from`].
    pub fn remove_short_names(&self, before: &HostSet, set: &mut HostSet, sources: &mut dyn ListSources) {
        for (word, operand) in &self.words {
            let Operand::Hosts(hosts) = operand else { continue };
            if hosts.iter().any(|host| before.contains(host)) {
                continue;
            }
            let mut found = spelling::named_otherwise(set, hosts, sources);
            // Only hosts with a domain are removed: `-x web1.example.com` leaves `web1`.
            found.keep(|host| HostName::new(&host.name).short_in_list() != host.name);
            if !found.is_empty() {
                set.minus(&found);
                sources.note(ListNote::OtherSpelling(word.clone(), found.into_iter().collect()));
            }
        }
    }

    /// Keeps only the hosts of `set` that the filter selects.
    pub fn keep_in(&self, set: &mut HostSet, sources: &mut dyn ListSources) {
        let as_written = sources.names_as_written();
        let mut named = HostSet::new();
        if !as_written {
            named = spelling::named_otherwise(set, &self.set, sources);
        }
        // If only literal names matter, an intersection is enough, and keeps large ranges unexpanded.
        if self.matchers.is_empty() && named.is_empty() && !set.has_logins() {
            return set.and(&self.set);
        }
        named.add(&self.named_in(set));

        let matches = |host: &Host| {
            self.matchers
                .iter()
                .any(|matcher| matcher.matches_host(&host.name, as_written, Purpose::Select))
        };
        set.keep(|host| named.contains(host) || matches(host));
    }
}
