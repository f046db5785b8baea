//! An index of the host names that groups list. A large site has many such names, and each concerns only one host.
//!
//! A *line* of a group is one assignment, such as `web = ( web1 web2 )`; a group may have several. The *first label* of
//! `web1.example.org` is `web1`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::Outline;
use super::memberships::GroupNames;
use crate::canonify;
use crate::classes::members::{members, written_members};
use crate::syntax::ast::{Stmt, Value};
use crate::syntax::look_alikes;
use crate::syntax::parse::{ClassCache, parse};

/// Finds the members that can concern a host, so that a site is not evaluated in quadratic time.
#[derive(Debug, Default)]
pub(super) struct MemberIndex {
    pub groups: Arc<GroupNames>,
    /// Where each host is listed, by the [`first_class`] of its name. A pair is the index of the line in `Outline::groups`, and the index
    /// of the member in that line.
    pub by_name: HashMap<BString, Vec<(usize, usize)>>,
}

/// The key of a host name in the index: its first label as a class, in lower case.
pub(super) fn first_class(name: &[u8]) -> BString {
    canonify(name.split_str(".").next().unwrap_or_default().to_ascii_lowercase())
}

fn is_name_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_-.".contains(byte)
}

impl MemberIndex {
    /// False for expressions, groups and classes of the system.
    fn is_host_name(&self, member: &[u8]) -> bool {
        let first = canonify(member.split_str(".").next().unwrap_or_default());
        let is_class = self.groups.number(&first).is_some()
            || first.starts_with(b"ipv4_")
            || Outline::is_hard_class(first.as_bstr());
        member.first().is_some_and(u8::is_ascii_alphabetic) && member.iter().all(is_name_byte) && !is_class
    }
}

impl Outline {
    /// Whether a group has a member with the first label of this name.
    pub fn names_host(&self, name: &BStr) -> bool {
        self.index.by_name.contains_key(&first_class(name))
    }

    /// Sorts members of a group into the order in which its lines, and those of its subgroups, name them. Hosts that belong to it by
    /// another rule, such as a range of addresses, go last.
    pub fn sort_as_listed(&self, group: &str, hosts: &mut [String]) {
        let mut listed = Vec::new();
        self.list_names(group.into(), &mut HashSet::new(), &mut listed);
        hosts.sort_by_cached_key(|host| {
            // A full name may be written as a class, such as `web1_example_org`.
            let class = canonify(host.as_bytes());
            let exact = listed
                .iter()
                .position(|name| canonify(name).eq_ignore_ascii_case(&class));
            let label = first_class(host.as_bytes());
            let alike = || listed.iter().position(|name| first_class(name) == label);
            exact.or_else(alike).unwrap_or(usize::MAX)
        });
    }

    /// Appends the words of a group, with those of each subgroup in its place.
    fn list_names<'o>(&'o self, group: &'o BStr, visited: &mut HashSet<&'o BStr>, listed: &mut Vec<&'o BStr>) {
        if !visited.insert(group) {
            return;
        }
        let values = self
            .groups
            .iter()
            .filter(|line| line.assignment.name == group)
            .flat_map(|line| &line.assignment.values);
        for value in values {
            let (Value::Word(word, _) | Value::Text(word, _)) = value else {
                continue;
            };
            match self.index.groups.number(word) {
                Some(_) => self.list_names(word.as_bstr(), visited, listed),
                None => listed.push(word.as_bstr()),
            }
        }
    }

    /// Builds the [`MemberIndex`], and fills in the fields of each line that describe its members.
    pub(super) fn index_members(&mut self) {
        // Number the groups, and split words such as `a,b` and `a[1-3]` into single members.
        let mut names = GroupNames::default();
        let expands_ranges = self.has_ranges();
        for group in &mut self.groups {
            group.number = names.add(&group.assignment.name);
            let split = |value| match value {
                Value::Word(word, pos) => members(&word, expands_ranges)
                    .into_iter()
                    .map(|one| Value::Word(one, pos.clone()))
                    .collect(),
                other => vec![other],
            };
            group.assignment.values = std::mem::take(&mut group.assignment.values)
                .into_iter()
                .flat_map(split)
                .collect();
        }

        self.index.groups = Arc::new(names);

        // Sort the members into host names and the rest.
        for (line, group) in self.groups.iter_mut().enumerate() {
            // Whether the previous member removes a host. `None` if that member is not a host name.
            let mut removes_last = None;
            for (at, value) in group.assignment.values.iter().enumerate() {
                let word = match value {
                    Value::Word(word, _) => word.as_slice(),
                    _ => b"",
                };
                let removes = word.starts_with(b"-");
                let name = word.trim_prefix(b"-");
                let is_name = self.index.is_host_name(name);
                if is_name {
                    self.index
                        .by_name
                        .entry(first_class(name))
                        .or_default()
                        .push((line, at));
                } else {
                    group.non_hosts.push(at);
                }

                // A sample is the first of a run of host names that all add or all remove: `a` and `-c` in `( a b -c -d )`.
                if is_name && removes_last != Some(removes) {
                    group.samples.push(at);
                }
                removes_last = is_name.then_some(removes);
                group.is_mixed |= removes || !is_name;
            }
        }
    }

    /// Shortens a file of the policy: `web = ( web1 web2 web3 )` becomes `web = ( web1 )` if the group only lists hosts. This is for a
    /// caller that takes these groups from the outline, and need not parse long lists again. Every statement keeps its position.
    /// A file with errors or with `#line` directives is returned as it is.
    pub fn without_host_lists(&self, text: Vec<u8>) -> Vec<u8> {
        let source = match look_alikes::source(&"".into(), text.clone()) {
            Ok((source, errors)) if errors.is_empty() && !text.contains_str("#line ") => source,
            _ => return text,
        };
        let parsed = parse(&source, &mut ClassCache::new());
        if !parsed.errors.is_empty() {
            return text;
        }

        let mixed: HashSet<&BString> = self
            .groups
            .iter()
            .filter(|group| group.is_mixed)
            .map(|group| &group.assignment.name)
            .collect();

        // A name with a final dot may be an error, so it must stay in the text for the caller to report.
        let is_plain = |member: &[u8]| self.index.is_host_name(member) && !member.ends_with(b".");
        let is_name = |value: &Value| matches!(value, Value::Word(word, _) if written_members(word).all(is_plain));

        // For each line of the file, from 0, the columns of the names that can be dropped. The first member of an assignment stays.
        let mut spare = HashMap::<usize, Vec<std::ops::Range<usize>>>::new();
        for stmt in &parsed.stmts {
            if let Stmt::Assign(line) = stmt
                && line.groups
                && !mixed.contains(&line.name)
                && line.values.iter().all(is_name)
            {
                for value in line.values.iter().skip(1) {
                    if let Value::Word(name, pos) = value {
                        let start = pos.col as usize - 1;
                        spare
                            .entry(pos.line as usize - 1)
                            .or_default()
                            .push(start..start + name.len());
                    }
                }
            }
        }

        source
            .bytes
            .lines_with_terminator()
            .enumerate()
            .flat_map(|(number, line)| without(line, spare.get(&number).map_or(&[], Vec::as_slice)))
            .collect()
    }
}

/// Cuts the names at the columns `names` out of a line of the file. This is done only if nothing but separators is between the names,
/// and at most `)` and a comment follow them. Any other line is returned whole, because a cut could lose or move a statement.
fn without(line: &[u8], names: &[std::ops::Range<usize>]) -> Vec<u8> {
    let (Some(first), Some(last)) = (names.first(), names.last()) else {
        return line.into();
    };
    let is_list = |part: &[u8]| part.iter().all(|byte| is_name_byte(byte) || b" \t,".contains(byte));
    let rest = line.get(last.end..).unwrap_or_default();
    let code = rest.split_str("#").next().unwrap_or_default();
    if line.get(first.start..last.end).is_some_and(is_list) && matches!(code.trim(), b"" | b")") {
        [&line[..first.start], rest].concat()
    } else {
        line.into()
    }
}
