//! The grammar of host lists, hostlist(7), and their expansion.
//!
//! ```text
//! list    = item { ("," | blank | "!" | "&" | "^") item }     union, difference, intersection, xor: left to right
//! item    = host | "^" file | "-" | group | filter            "-" alone is standard input
//!         | ("-" | "!") item                                   removed from the whole list, wherever it stands
//! host    = [user "@"] name [":" port]                        the name may have ranges; IPv6 with or without brackets
//! range   = "[" part {"," part} "]"    part = N | N-M | N-M/STEP
//! group   = "@" [source ":"] (name | "*") | "@@" [source]     the last: the names of the groups themselves
//! filter  = "/" regular expression "/"                        keeps, of the whole list, what matches
//!         | name with "*" or "?"                              all hosts of the default source that match
//! ```

pub(super) mod filter;

use std::borrow::Cow;
use std::collections::HashMap;
use std::path::Path;

use super::error::ListError;
use super::host::{HOST_LIMIT, Host, HostParts};
use super::lexer::{Token, tokens};
use super::matcher::{Matcher, Purpose};
use super::range;
use super::set::{HostPattern, HostSet};
use super::sources::{GroupName, GroupText, ListSources, TextOnly};
use super::spelling::{merge_spellings, symmetric_difference};
use crate::text;
use filter::{HostFilter, Operand};

/// A word that names at least this many hosts, such as `n[1-5000]`, is kept as ranges (see `product`) until its hosts are needed one by
/// one.
pub(super) const MIN_PRODUCT: u128 = 256;

/// How deep files and groups may be nested.
const MAX_DEPTH: usize = 8;

/// The limit for regular expressions and wildcard words in one list.
const MAX_FILTERS: usize = 256;

/// The limit for wildcard words in one list after expansion of their ranges.
const MAX_GLOBS: usize = 10_000;

/// *Work* is a rough count of the hosts and bytes that an expansion processes. It is limited, because a short list can name the same large
/// files and groups again and again. This is the work for opening a file.
const WORK_PER_SOURCE: usize = 1000;
/// The work for opening a group, which is less because its text is in memory.
const WORK_PER_GROUP: usize = 100;

/// Expands a list that refers to no files, groups or standard input.
pub fn expand(text: &str) -> Result<HostSet, ListError> {
    expand_with(text, &mut TextOnly)
}

/// Expands a list; `sources` reads what it refers to. An operator applies only to its own line.
pub fn expand_with(text: &str, sources: &mut dyn ListSources) -> Result<HostSet, ListError> {
    let mut selection = Selection::default();
    let mut expander = Expander::new(sources);
    for line in text.split('\n') {
        expander.text(line, &mut selection)?;
    }
    Ok(selection.finish_list(sources))
}

/// Whether a list names no hosts but only filters others (`-n3`, `/web/`). False for an empty list.
pub fn only_filters(text: &str) -> Result<bool, ListError> {
    let text = without_look_alikes(text)?;
    let tokens = tokens(&text, &|name| Path::new(name).is_file())?;
    let filter = |token: &Token<'_>| token.excluded || (token.operator == b',' && token.word.starts_with('/'));
    Ok(!tokens.is_empty() && tokens.iter().all(filter))
}

/// Applies a list of filters to `set` (see [`only_filters`]).
pub fn filter_with(text: &str, set: HostSet, sources: &mut dyn ListSources) -> Result<HostSet, ListError> {
    let mut selection = Selection {
        set,
        ..Selection::default()
    };
    Expander::new(sources).text(text, &mut selection)?;
    Ok(selection.finish_list(sources))
}

/// The list as its author sees it, without look-alike characters. Lists with file names or expressions, which may contain
/// any character, stay unchanged.
fn without_look_alikes(text: &str) -> Result<Cow<'_, str>, ListError> {
    if text.contains(['^', '/']) {
        return Ok(Cow::Borrowed(text));
    }
    text::plain(text).map_err(|found| {
        let written = found.ascii().unwrap_or(' ');
        ListError::new(format!("the host list contains {found}; use '{written}'"))
    })
}

/// Expands a host file (WCOLL, CFANOUT_HOSTS): one list per line, `#` begins a comment. Errors name the line.
pub fn expand_lines(bytes: &[u8], name: &str, sources: &mut dyn ListSources) -> Result<HostSet, ListError> {
    let mut selection = Selection::default();
    Expander::new(sources).lines(bytes, name, Origin::File, &mut selection)?;
    Ok(selection.finish_list(sources))
}

/// Where lines of host lists come from. Only a file may have `#include` lines.
#[derive(Clone, Copy, PartialEq)]
enum Origin {
    File,
    /// Standard input, or a group of several lines.
    Lines,
    /// A group of one line, whose errors have no line number.
    SingleLine,
}

/// The hosts selected so far, and the filters that [`Selection::finish`] applies to all of them.
#[derive(Default)]
struct Selection {
    set: HostSet,
    excluded: HostFilter,
    /// The regular expressions that every host must match.
    keep: Vec<Matcher>,
}

impl Selection {
    fn finish(mut self, sources: &mut dyn ListSources) -> HostSet {
        self.excluded.remove_from(&mut self.set, sources);
        if !self.keep.is_empty() {
            self.set
                .keep(|host| self.keep.iter().all(|matcher| matcher.matches(&host.name)));
        }
        self.set
    }

    /// As [`Selection::finish`], for a whole list. If the list names a host in several spellings, only one of them stays.
    fn finish_list(self, sources: &mut dyn ListSources) -> HostSet {
        let mut set = self.finish(sources);
        merge_spellings(&mut set, sources);
        set
    }

    fn merge(&mut self, other: Selection) {
        self.set.add(&other.set);
        self.excluded.merge(other.excluded);
        self.keep.extend(other.keep);
    }

    fn check_size(&self) -> Result<(), ListError> {
        // The exact count is costly, so it is taken only if the cheap upper bound exceeds the limit.
        for set in [&self.set, self.excluded.hosts()] {
            if set.len_at_most() > HOST_LIMIT {
                check_count(set.len() as u128)?;
            }
        }
        Ok(())
    }
}

pub(super) fn check_count(count: u128) -> Result<(), ListError> {
    if count > HOST_LIMIT as u128 {
        return Err(ListError::limit(format!(
            "the list names more than {HOST_LIMIT} hosts ({count})"
        )));
    }
    Ok(())
}

/// The file of a line `#include FILE`, which pdsh reads. With more words it is a comment.
fn included(line: &str) -> Option<&str> {
    let mut words = line
        .strip_prefix("#include")?
        .strip_prefix([' ', '\t'])?
        .split_ascii_whitespace();
    let file = words.next()?;
    words.next().is_none().then_some(file)
}

/// Expands one list, with the files and groups that it refers to.
struct Expander<'a> {
    sources: &'a mut dyn ListSources,
    /// A cache of the groups that have been expanded.
    groups: HashMap<String, HostSet>,
    /// The number of hosts in all groups that were expanded so far. Above [`HOST_LIMIT`], no further group is cached.
    group_hosts: usize,
    /// The files and groups being read, outermost first.
    open: Vec<String>,
    /// The source of the group being read. Groups that it names without a source belong to the same source.
    current_source: Option<String>,
    /// This and the next two fields count towards [`MAX_FILTERS`], [`MAX_GLOBS`] and [`ListSources::max_work`].
    filters: usize,
    globs: usize,
    work: u64,
    /// Whether the hosts being read are added to the list. Only then may an invalid entry be skipped: if it were skipped among hosts
    /// to remove, a host that the user has excluded would stay in the list.
    adding: bool,
    /// The number of invalid entries that were skipped.
    skipped: usize,
}

impl<'a> Expander<'a> {
    fn new(sources: &'a mut dyn ListSources) -> Self {
        Expander {
            sources,
            groups: HashMap::new(),
            group_hosts: 0,
            open: Vec::new(),
            current_source: None,
            filters: 0,
            globs: 0,
            work: 0,
            adding: true,
            skipped: 0,
        }
    }

    fn tokens<'t>(&self, text: &'t str) -> Result<Vec<Token<'t>>, ListError> {
        tokens(text, &|name| self.sources.is_file(name))
    }

    /// Fails above [`ListSources::max_work`].
    fn count_work(&mut self, amount: usize) -> Result<(), ListError> {
        self.work = self.work.saturating_add(amount as u64);
        if self.work > self.sources.max_work() {
            let text = "the list is too complex: it processes the same hosts too many times";
            return Err(ListError::limit(text));
        }
        Ok(())
    }

    /// Applies one line of a list to the selection.
    fn text(&mut self, text: &str, selection: &mut Selection) -> Result<(), ListError> {
        let text = &*without_look_alikes(text)?;
        let tokens = self.tokens(text)?;
        // An operator applies only to what stands before it on the same line. So a line with operators is evaluated in a selection of its
        // own, which is merged afterwards. Any other line goes straight into `selection`.
        let has_operator = tokens.iter().any(|token| token.operator != b',');
        let mut line = if has_operator { Some(Selection::default()) } else { None };
        for token in tokens {
            let selection = line.as_mut().unwrap_or(selection);
            self.token(token, selection).map_err(|e| e.at(text, token.word))?;
        }
        if let Some(line) = line {
            selection.merge(line);
            selection.check_size()?;
        }
        Ok(())
    }

    /// Runs `read` for an *entry*: one of several words or groups, which can be left out without affecting the others. If the entry is
    /// invalid, `sources` decides whether to skip it or to fail. It is never skipped among hosts to remove, or if a limit is exceeded.
    fn entry(&mut self, read: impl FnOnce(&mut Self) -> Result<(), ListError>) -> Result<(), ListError> {
        let depth = self.open.len();
        let within = self.current_source.clone();
        let adding = self.adding;
        let Err(error) = read(self) else { return Ok(()) };
        if !adding || error.is_limit() {
            return Err(error);
        }

        // The failed entry may have stopped in the middle of a file or group, so restore the state from before it.
        self.open.truncate(depth);
        self.current_source = within;
        self.adding = adding;
        self.skipped += 1;
        self.sources.skip(error)
    }

    /// Reads a line of a file or a group. If the line only adds hosts, each word is an entry that may be skipped. With an operator, an
    /// exclusion or a filter, the whole line must be valid. `with_place` adds the file and line to an error.
    fn line(
        &mut self,
        text: &str,
        selection: &mut Selection,
        with_place: &dyn Fn(ListError) -> ListError,
    ) -> Result<(), ListError> {
        let visible = without_look_alikes(text).map_err(with_place)?;
        let only_adds = |token: &Token<'_>| token.operator == b',' && !token.excluded && !token.word.starts_with('/');
        match self.tokens(&visible) {
            Ok(tokens) if tokens.iter().all(only_adds) => {
                for token in tokens {
                    self.entry(|this| {
                        this.token(token, selection)
                            .map_err(|e| with_place(e.at(&visible, token.word)))
                    })?;
                }
                Ok(())
            }
            // The line cannot be split into words, as with unbalanced brackets. It has no sign that could remove hosts, so it may be
            // skipped as a whole.
            Err(error) if !visible.contains(['!', '&', '^', '/']) && !visible.trim_start().starts_with('-') => {
                self.entry(|_| Err(with_place(error)))
            }
            _ => self.text(text, selection).map_err(with_place),
        }
    }

    /// Reads the lines of a file, a group or standard input. `name` is its name in errors.
    fn lines(&mut self, bytes: &[u8], name: &str, origin: Origin, selection: &mut Selection) -> Result<(), ListError> {
        let place = |line: usize, e: ListError| {
            if origin != Origin::SingleLine {
                e.found_in(&format!("{name}:{line}"))
            } else {
                e.found_in(name)
            }
        };
        let bytes = text::read_lines(bytes).map_err(|e| place(e.line(), ListError::new(&e)))?;
        for (number, line) in (1..).zip(bytes.split(|&b| b == b'\n')) {
            if let Some(file) = std::str::from_utf8(line).ok().and_then(included)
                && origin == Origin::File
            {
                let file = match Path::new(name).parent() {
                    Some(dir) if !file.starts_with('/') => dir.join(file).to_string_lossy().into_owned(),
                    _ => file.to_string(),
                };
                self.hosts(&format!("^{file}"), selection)
                    .map_err(|e| place(number, e.found_in("#include")))?;
                continue;
            }

            let line = line.split(|&b| b == b'#').next().unwrap_or_default();
            let text = std::str::from_utf8(line).map_err(|_| {
                let hint = text::hint(line).map_or_default(|hint| format!(": {hint}"));
                place(number, ListError::new(format!("a host name is not UTF-8 text{hint}")))
            })?;
            self.line(text, selection, &|e| place(number, e))?;
        }
        Ok(())
    }

    /// Counts the patterns of the list against their limits.
    fn count_pattern(&mut self, matcher: &Matcher) -> Result<(), ListError> {
        self.filters += 1;
        self.globs += matcher.words();
        match (self.filters, self.globs) {
            (0..=MAX_FILTERS, 0..=MAX_GLOBS) => Ok(()),
            (0..=MAX_FILTERS, _) => Err(ListError::limit(format!("more than {MAX_GLOBS} wildcard patterns"))),
            _ => Err(ListError::limit(format!(
                "more than {MAX_FILTERS} expressions or wildcard patterns"
            ))),
        }
    }

    /// The pattern of a word, counted against the limits; `None` if the word names hosts.
    fn pattern(&mut self, word: &str) -> Result<Option<Matcher>, ListError> {
        let matcher = if word.starts_with(['@', '^']) {
            None
        } else {
            Matcher::parse(word)?
        };
        if let Some(matcher) = &matcher {
            self.count_pattern(matcher)?;
        }
        Ok(matcher)
    }

    /// Reads a word that is excluded or follows an operator. None of its entries may be skipped; see `adding`.
    fn operand(&mut self, word: &str) -> Result<Operand, ListError> {
        if let Some(matcher) = self.pattern(word)? {
            return Ok(Operand::Pattern(matcher));
        }
        let mut operand = Selection::default();
        let adding = std::mem::replace(&mut self.adding, false);
        self.hosts(word, &mut operand)?;
        self.adding = adding;
        let hosts = operand.finish(self.sources);
        self.count_work(hosts.len_at_most())?;
        Ok(Operand::Hosts(hosts))
    }

    /// The hosts of the default source that match a word with wildcards, such as `web*`.
    fn matching(&mut self, matcher: &Matcher) -> Result<HostSet, ListError> {
        // A regular expression gets here only as the right side of `^`, which needs hosts that it can add.
        if let Matcher::Regex(_) = matcher {
            return Err(ListError::new("a regular expression cannot follow '^'"));
        }
        let mut all = Selection::default();
        self.all(None, &mut all)?;
        let mut all = all.finish(self.sources);
        let as_written = self.sources.names_as_written();
        all.keep(|host| matcher.matches_host(&host.name, as_written, Purpose::Select));
        Ok(all)
    }

    /// Applies one word with its operator to the selection.
    fn token(&mut self, token: Token<'_>, selection: &mut Selection) -> Result<(), ListError> {
        // A word without an operator adds hosts. Only a regular expression filters the whole list instead.
        if token.operator == b',' && !token.excluded {
            match self.pattern(token.word)? {
                None => self.hosts(token.word, selection)?,
                Some(matcher @ Matcher::Regex(_)) => selection.keep.push(matcher),
                Some(matcher) => {
                    self.count_work(selection.set.len_at_most())?;
                    selection.set.add(&self.matching(&matcher)?);
                }
            }
            return selection.check_size();
        }

        let operand = self.operand(token.word)?;
        // A word that removes nothing gets a note, but only if the user typed it: a group or file may well exclude hosts that it lacks.
        let word_for_note = |sign: char| self.open.is_empty().then(|| format!("{sign}{}", token.word));
        if token.excluded {
            selection.excluded.push(word_for_note('-'), operand);
            return selection.check_size();
        }

        let mut filter = HostFilter::default();
        match (token.operator, operand) {
            (b'!', operand) => {
                filter.push(word_for_note('!'), operand);
                filter.remove_from(&mut selection.set, self.sources);
            }
            (b'&', operand) => {
                filter.push(None, operand);
                filter.keep_in(&mut selection.set, self.sources);
            }
            // The remaining operator is `^`.
            (_, Operand::Hosts(hosts)) => symmetric_difference(&mut selection.set, &hosts, self.sources),
            (_, Operand::Pattern(matcher)) => {
                let hosts = self.matching(&matcher)?;
                symmetric_difference(&mut selection.set, &hosts, self.sources);
            }
        }
        self.count_work(selection.set.len_at_most())?;
        selection.check_size()
    }

    /// Adds the hosts of a word that is not a pattern: standard input, a file, groups, or a name with ranges.
    fn hosts(&mut self, word: &str, selection: &mut Selection) -> Result<(), ListError> {
        if word == "-" {
            let bytes = self.sources.stdin()?;
            return self.lines(&bytes, "standard input", Origin::Lines, selection);
        }
        if let Some(file) = word.strip_prefix('^') {
            self.enter(word)?;
            let bytes = self.sources.file(file)?;
            self.count_work(bytes.len() / 4 + WORK_PER_SOURCE)?;
            self.lines(&bytes, file, Origin::File, selection)?;
            self.open.pop();
            return Ok(());
        }

        match word.strip_prefix('@') {
            Some(group) => self.groups(group, selection),
            None => self.host(word, &mut selection.set),
        }
    }

    /// Marks a file or group as being read; fails if it already is.
    fn enter(&mut self, word: &str) -> Result<(), ListError> {
        if let Some(at) = self.open.iter().position(|open| open == word) {
            let ring = self.open[at..].join(" -> ");
            return Err(ListError::new(format!("'{word}' includes itself: {ring} -> {word}")));
        }
        if self.open.len() >= MAX_DEPTH {
            return Err(ListError::new(format!(
                "files and groups are nested more than {MAX_DEPTH} deep"
            )));
        }
        self.open.push(word.to_string());
        Ok(())
    }

    /// Expands a group reference; `word` has no `@`.
    fn groups(&mut self, word: &str, selection: &mut Selection) -> Result<(), ListError> {
        // `@@source` stands for the names of the groups themselves.
        if let Some(source) = word.strip_prefix('@') {
            let source = if source.is_empty() { None } else { Some(source) };
            for name in self.sources.names(source)? {
                selection.set.insert(Host::named(&name).map_err(ListError::new)?);
            }
            return Ok(());
        }

        let (source, name) = match word.split_once(':') {
            Some((source, name)) => (Some(source), name),
            None => (None, word),
        };
        if name.is_empty() {
            return Err(ListError::new("a group needs a name after the '@'"));
        }
        if name == "*" {
            let within = source.map(str::to_string).or_else(|| self.current_source.clone());
            return self.all(within.as_deref(), selection);
        }

        if let Some(matcher) = Matcher::parse(name)? {
            for name in self.sources.names(source)? {
                if matcher.matches(&name) {
                    self.entry(|this| this.group(source, &name, selection))?;
                }
            }
            return Ok(());
        }

        for name in range::group_names(name).map_err(ListError::new)? {
            self.group(source, &name, selection)?;
        }
        Ok(())
    }

    /// Adds the hosts of one group.
    fn group(&mut self, source: Option<&str>, name: &str, selection: &mut Selection) -> Result<(), ListError> {
        let within = self.current_source.clone();
        let word = match source.or(within.as_deref()) {
            Some(source) => format!("@{source}:{name}"),
            None => format!("@{name}"),
        };
        if let Some(size) = self.groups.get(&word).map(HostSet::len_at_most) {
            self.count_work(size)?;
            selection.set.add(&self.groups[&word]);
            return Ok(());
        }

        let found = self.sources.group(GroupName {
            source,
            within: within.as_deref(),
            name,
        })?;
        self.enter(&format!("@{}:{name}", found.source))?;

        let skipped_before = self.skipped;
        let set = self.group_text(found)?;
        self.open.pop();
        self.count_work(set.len_at_most())?;
        selection.set.add(&set);
        self.group_hosts = self.group_hosts.saturating_add(set.len_at_most());

        // A group with skipped entries is not cached, because a later word might use it to remove hosts, and would miss some.
        let is_complete = self.skipped == skipped_before;
        if self.group_hosts <= HOST_LIMIT && is_complete {
            self.groups.insert(word, set);
        }
        Ok(())
    }

    /// Expands the content of a group. Group names without a source in it belong to the same source.
    fn group_text(&mut self, found: GroupText) -> Result<HostSet, ListError> {
        self.count_work(found.text.len() / 4 + WORK_PER_GROUP)?;
        let outer = self.current_source.replace(found.source);
        let mut selection = Selection::default();
        let origin = if found.text.trim_ascii().contains(&b'\n') {
            Origin::Lines
        } else {
            Origin::SingleLine
        };
        self.lines(&found.text, &found.place, origin, &mut selection)?;
        self.current_source = outer;
        Ok(selection.finish(self.sources))
    }

    /// Adds all hosts of a source. If it has no list of them, they are the union of its groups.
    fn all(&mut self, source: Option<&str>, selection: &mut Selection) -> Result<(), ListError> {
        if let Some(found) = self.sources.all(source)? {
            let word = format!("@{}:*", found.source);
            self.enter(&word)?;
            let set = self.group_text(found)?;
            self.open.pop();
            selection.set.add(&set);
            return Ok(());
        }

        let names = self.sources.names(source)?;
        if self.open.len() >= MAX_DEPTH {
            // This fails with the error for groups that are nested too deep.
            return self.enter("@*");
        }
        for name in names {
            self.entry(|this| this.group(source, &name, selection))?;
            selection.check_size()?;
        }
        Ok(())
    }

    /// Adds the hosts of `user@name:port`, whose name may have ranges.
    fn host(&mut self, word: &str, set: &mut HostSet) -> Result<(), ListError> {
        let parts = HostParts::split(word).map_err(ListError::new)?;
        // Brackets with colons are an IPv6 address, not a range.
        if parts.name.contains(':') || !parts.name.contains(['[', ']']) {
            set.insert(Host::from_parts(&parts).map_err(ListError::new)?);
            return Ok(());
        }

        let pattern = range::Pattern::parse(parts.name).map_err(|why| ListError::new(format!("'{word}': {why}")))?;
        check_count(pattern.count())?;
        self.count_work(pattern.count() as usize)?;
        let host = |name: &str| -> Result<Host, ListError> {
            Ok(Host {
                user: parts.user.map(str::to_string),
                port: parts.port,
                ..Host::named(name).map_err(ListError::new)?
            })
        };

        if pattern.count() >= MIN_PRODUCT
            && let Some((texts, numbers)) = pattern.product()
        {
            // The names differ in numbers only, so all are valid or none is.
            let host = Host {
                name: parts.name.to_string(),
                ..host(&pattern.first())?
            };
            set.insert_word(HostPattern {
                host,
                ranged: true,
                texts,
                numbers,
            });
            return Ok(());
        }

        for name in pattern.names() {
            set.insert(host(&name)?);
        }
        Ok(())
    }
}
