//! The classes of one host, as far as its master can tell from its names and addresses.
//!
//! Each class is `No`, `Unknown` (only the host can tell) or `Yes`. In this order, `min` is "and" and `max` is "or".
//! A line is one assignment to a group, such as `web = ( web1 web2 -web3 )`; the words in it are its members.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::imports::{Guard, matches_import};
use super::members::first_class;
use super::{Group, Membership, Memberships, Outline};
use crate::classes::ranges;
use crate::syntax::ast::{Call, Value};
use crate::values::precedence::Subgroups;
use crate::{ClassExpr, Context};
use dsau_base::hosts::HostName;
use dsau_base::text::same_host;

/// What a master knows about a host.
#[derive(Clone, Copy, Debug, Default)]
pub struct KnownHost<'a> {
    /// A name or an address. Empty for a host that the master does not know.
    pub name: &'a str,
    /// The other names of its addresses.
    pub aliases: &'a [String],
    pub addresses: &'a [IpAddr],
}

impl KnownHost<'_> {
    /// Whether one of its addresses gives it a class such as `ipv4_10_1` or `10_1_2`.
    pub fn has_address_class(&self, class: &BStr) -> bool {
        // After `ipv4_`, a class has one to four numbers of the address. Without that prefix it has exactly three.
        let (prefix, lengths) = match class.strip_prefix(b"ipv4_") {
            Some(prefix) => (prefix, 1..=4),
            None => (class.as_bytes(), 3..=3),
        };
        let numbers = || prefix.split_str("_").map(|part| part.to_str().ok()?.parse::<u8>().ok());
        let has_prefix = |address: &IpAddr| match address {
            IpAddr::V4(address) => numbers()
                .zip(address.octets())
                .all(|(number, octet)| number == Some(octet)),
            IpAddr::V6(_) => false,
        };
        self.addresses.iter().any(has_prefix) && lengths.contains(&numbers().count())
    }
}

/// The caller's answer for a class that is neither a group nor given by the names or addresses of the host. With `None`, hard classes
/// such as `debian` and the classes of roles are unknown, and any other class is false.
type Fallback<'a> = &'a dyn Fn(&BStr) -> Option<Membership>;

/// What the name of another host means as a member of a group: `web2`, when the classes of `web1` are evaluated.
#[derive(Clone, Copy, PartialEq)]
enum ForeignNames {
    /// Such members can be skipped. The index of the outline finds the few that may name this host.
    AreFalse,
    /// The [`Fallback`] decides them, so they must be evaluated.
    MayHold,
}

impl ForeignNames {
    /// Probes the fallback with the empty name, which is no class. If the fallback answers even for that, it is taken to answer for any
    /// name, and so for the names of other hosts too.
    fn under(fallback: Fallback<'_>) -> Self {
        match fallback("".into()) {
            None => ForeignNames::AreFalse,
            Some(_) => ForeignNames::MayHold,
        }
    }
}

/// The classes of one host.
pub struct HostClasses<'a> {
    host: KnownHost<'a>,
    /// The classes that the host has by its name.
    by_name: HashSet<BString>,
    /// The classes that the host has by its aliases. They yield to groups:
    /// a service name such as `db` does not make the host a member of `db`.
    by_alias: HashSet<BString>,
    groups: Memberships,
    subgroups: Subgroups,
    fallback: Fallback<'a>,
    role_classes: Arc<HashSet<BString>>,
    /// The addresses and the full name of the host are not known; see [`Outline::classes_by_name`].
    is_offline: bool,
}

fn classes_of_name(name: &str) -> impl Iterator<Item = BString> {
    HostName::new(name).classes().into_iter().map(BString::from)
}

impl Group {
    fn has_variable_import(&self) -> bool {
        self.guards.iter().any(Guard::is_variable_import)
    }
}

impl Outline {
    /// The classes of a host of which only the name is known. A host that is listed by its address may have any name.
    pub fn classes_by_name<'a>(&self, name: &'a str, aliases: &'a [String]) -> HostClasses<'a> {
        let host = KnownHost {
            name,
            aliases,
            addresses: &[],
        };
        let fallback: Fallback<'a> = match name.parse::<IpAddr>() {
            Ok(_) => &|_| Some(Membership::Unknown),
            Err(_) => &|_| None,
        };
        let mut classes = HostClasses::new(self, host, fallback);
        classes.is_offline = true;
        classes.evaluate(self, |_| true)
    }

    /// The classes of the host with this name and these addresses. An empty name is a host that the master does not know.
    pub fn classes_of<'a>(&self, name: &'a str, addresses: &'a [IpAddr]) -> HostClasses<'a> {
        let host = KnownHost {
            name,
            aliases: &[],
            addresses,
        };
        HostClasses::new(self, host, &|_| None).evaluate(self, |_| true)
    }

    /// As [`Outline::classes_of`]. `fallback` decides the classes that are neither groups nor given by the names or addresses of the host.
    pub fn classes_with<'a>(&self, host: KnownHost<'a>, fallback: Fallback<'a>) -> HostClasses<'a> {
        HostClasses::new(self, host, fallback).evaluate(self, |_| true)
    }

    /// As [`Outline::classes_with`], without the files of imports that have a variable in their name. `None` if those define no group.
    pub fn classes_without_variable_imports<'a>(
        &self,
        host: KnownHost<'a>,
        fallback: Fallback<'a>,
    ) -> Option<HostClasses<'a>> {
        let certain = |group: &Group| !group.has_variable_import();
        if !self.has_variable_imports || !self.groups.iter().any(Group::has_variable_import) {
            return None;
        }
        Some(HostClasses::new(self, host, fallback).evaluate(self, certain))
    }
}

impl<'a> HostClasses<'a> {
    fn new(outline: &Outline, host: KnownHost<'a>, fallback: Fallback<'a>) -> Self {
        HostClasses {
            host,
            by_name: classes_of_name(host.name).collect(),
            by_alias: host.aliases.iter().flat_map(|name| classes_of_name(name)).collect(),
            groups: Memberships::new(&outline.index.groups),
            subgroups: Subgroups::default(),
            fallback,
            role_classes: Arc::clone(&outline.role_classes),
            is_offline: false,
        }
    }

    /// Evaluates the lines of groups that `counts` accepts, in order.
    fn evaluate(mut self, outline: &Outline, counts: impl Fn(&Group) -> bool) -> Self {
        let foreign_names = ForeignNames::under(self.fallback);
        // The members that may name this host, each as the number of its line and its position in that line.
        let mentions: Vec<&(usize, usize)> = self
            .by_name
            .iter()
            .chain(&self.by_alias)
            .filter_map(|class| outline.index.by_name.get(&first_class(class)))
            .flatten()
            .collect();

        for (line, group) in outline.groups.iter().enumerate().filter(|(_, group)| counts(group)) {
            // Choose the members that can matter for this host.
            let mut positions: Vec<usize> = match foreign_names {
                ForeignNames::AreFalse => mentions
                    .iter()
                    .filter(|(mention_line, _)| *mention_line == line)
                    .map(|(_, position)| position)
                    .chain(&group.non_hosts)
                    .copied()
                    .collect(),
                // The host may have any name, so the first of a series of names stands for all of them.
                ForeignNames::MayHold if self.is_offline => [&group.samples[..], &group.non_hosts].concat(),
                ForeignNames::MayHold => (0..group.assignment.values.len()).collect(),
            };

            if positions.is_empty() {
                // The line adds nothing, but from here on the class is a group.
                self.groups.values[group.number].get_or_insert(Membership::No);
            } else {
                positions.sort_unstable();
                positions.dedup();
                self.apply_line(group, &positions);
            }
        }
        self
    }

    /// Updates the membership in a group by the members at these positions of one of its lines.
    fn apply_line(&mut self, group: &Group, positions: &[usize]) {
        // Whether the line applies: the host imports the file of the line, and has the class before the line.
        let applies = self.passes_all(&group.guards);
        let before_line = self.groups.values[group.number].unwrap_or(Membership::No);

        let mut membership = before_line;
        if applies != Membership::No {
            for position in positions {
                let value = &group.assignment.values[*position];
                let (holds, removes) = self.member(value);
                if removes {
                    // A member with a minus means "and not"; any other member means "or".
                    membership = membership.min(holds.not());
                    continue;
                }
                membership = membership.max(holds);

                // If the host joins through another group, that is a subgroup of this one.
                if let Value::Word(word, _) = value
                    && holds != Membership::No
                {
                    let may_be_in = |class: &BStr| self.groups.get(class).is_some_and(|found| found != Membership::No);
                    self.subgroups.add(group.assignment.name.as_bstr(), word, may_be_in);
                }
            }
        }

        // If it is unknown whether the line applies, the result is unknown too, unless the line would change nothing.
        if applies == Membership::Unknown && membership != before_line {
            membership = Membership::Unknown;
        }
        self.groups.values[group.number] = Some(membership);
    }

    /// Whether the host has a class.
    pub fn has(&self, class: &BStr) -> Membership {
        match self.group(class) {
            _ if class == "any" || self.by_name.contains(class) => Membership::Yes,
            Some(membership) => membership,
            None if self.by_alias.contains(class) || self.host.has_address_class(class) => Membership::Yes,
            None => match (self.fallback)(class) {
                Some(membership) => membership,
                None if Outline::is_hard_class(class) || self.role_classes.contains(class) => Membership::Unknown,
                None => Membership::No,
            },
        }
    }

    pub fn subgroups(&self) -> &Subgroups {
        &self.subgroups
    }

    /// The groups of the host according to their lines alone; see also [`HostClasses::memberships`].
    pub fn groups(&self) -> &Memberships {
        &self.groups
    }

    /// [`HostClasses::has`] for each group. Unlike [`HostClasses::groups`], this puts the host `web1` into a group named `web1`.
    pub fn memberships(&self) -> Memberships {
        let mut groups = self.groups.clone();
        for class in self.own().chain(["any".into()]) {
            groups.set(class, Membership::Yes);
        }
        groups
    }

    /// The classes that the host has by its aliases. An alias gives no class if a group or a hard class has its name, or if it is `all`.
    pub fn by_alias(&self) -> impl Iterator<Item = &BStr> {
        self.by_alias
            .iter()
            .map(|class| class.as_bstr())
            .filter(|class| self.group(class).is_none() && !Outline::is_hard_class(class) && *class != "all")
    }

    /// The classes that the host has by its name.
    pub fn own(&self) -> impl Iterator<Item = &BStr> {
        self.by_name.iter().map(|class| class.as_bstr())
    }

    /// `None` if the class is not a group.
    pub fn group(&self, class: &BStr) -> Option<Membership> {
        self.groups.get(class)
    }

    fn names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let aliases = self.host.aliases.iter().map(String::as_str);
        [self.host.name].into_iter().chain(aliases)
    }

    /// Whether the host meets one condition of a statement.
    pub(super) fn passes(&self, guard: &Guard) -> Membership {
        let (pattern, file) = match guard {
            // Every agent has `dsau_values`, and sites import the files that define their groups under it.
            Guard::Class(class) => {
                return self.holds(class, &|name| (name == "dsau_values").then_some(Membership::Yes));
            }
            Guard::VariableImport { pattern, file } => (pattern.as_bstr(), file.as_bstr()),
        };

        // Whether an import such as `cf.$(host)` names the file on a host with this name. Unknown if other variables remain in it.
        let imports_as = |name: &str| {
            let mut variables = Context::default();
            // Only the host knows the domain of a short name.
            if name.contains('.') || name.is_empty() {
                variables.set("fqhost", name);
                variables.set("domain", HostName::new(name).domain().unwrap_or_default());
            }
            variables.set("host", HostName::new(name).short());
            // The master has names in lower case; the host may not.
            let expanded = variables.expand(pattern).to_ascii_lowercase();
            match matches_import(expanded.as_bstr(), file.to_ascii_lowercase().as_bstr()) {
                true if expanded.contains(&b'$') => Membership::Unknown,
                matches => Membership::of(matches),
            }
        };

        // Full names decide. Short names count only if the host has no full name, and an address says nothing.
        let names = || self.names().filter(|name| name.parse::<IpAddr>().is_err());
        names()
            .filter(|name| name.contains('.'))
            .map(imports_as)
            .max()
            .or_else(|| names().map(imports_as).max())
            .unwrap_or(Membership::Unknown)
    }

    /// Evaluates an expression. `preset` is asked first for each name in it; where it returns `None`, [`HostClasses::has`] decides.
    fn holds(&self, class: &ClassExpr, preset: &dyn Fn(&BStr) -> Option<Membership>) -> Membership {
        let value = |name: &BStr| preset(name).unwrap_or_else(|| self.has(name));
        Membership::of_expression(class, &value)
    }

    /// Whether a member holds, and whether it removes the host from the group.
    fn member(&self, value: &Value) -> (Membership, bool) {
        match value {
            Value::Call(call) => (self.call(call), false),
            Value::Expression(expression) => {
                // Within an expression, a placeholder name stands for each call of a function.
                let call = |name: &BStr| expression.call(name).map(|call| self.call(call));
                (self.holds(&expression.class, &call), expression.removes)
            }
            Value::Text(..) => (Membership::Unknown, false),
            Value::Word(word, _) => match word.strip_prefix(b"-") {
                Some(word) => (self.word(word), true),
                None => (self.word(word), false),
            },
        }
    }

    /// Whether a member that is a plain word holds: as a name of the host, or else as an expression of classes.
    fn word(&self, word: &[u8]) -> Membership {
        // Netgroups, commands, and variables that differ by host.
        if matches!(word.first(), Some(b'+' | b'@' | b'/')) || word.contains(&b'$') {
            return Membership::Unknown;
        }

        let is_name = |name: &str| !name.is_empty() && same_host(name, &word.to_str_lossy());
        if self
            .names()
            .any(|name| is_name(name) || is_name(HostName::new(name).short()))
        {
            return Membership::Yes;
        }
        // Only the short name `web1` is known, so `web1.example.com` is taken to mean this host.
        if self.is_offline
            && !self.host.name.contains('.')
            && same_host(self.host.name, HostName::new(&word.to_str_lossy()).short())
        {
            return Membership::Yes;
        }
        ClassExpr::parse(word.replace("-", "_")).map_or(Membership::No, |class| self.holds(&class, &|_| None))
    }

    /// The result of a function. Only `IPRange` and `HostRange` can be decided here, and only without variables in their arguments.
    fn call(&self, call: &Call) -> Membership {
        let result = match (call.name.to_ascii_lowercase().as_slice(), call.args.as_slice()) {
            _ if call.whole.contains(&b'$') => None,
            (b"iprange", _) if self.is_offline => None,
            (b"iprange", _) => ranges::parse(&call.whole)
                .ok()
                .map(|range| self.host.addresses.iter().any(|address| range.contains(address))),
            (b"hostrange", [base, range]) => {
                let in_range = |name| ranges::host_in_range(HostName::new(name).short().as_bytes(), base, range).ok();
                // True if any name of the host is in the range, because `Some(true)` is the greatest `Option<bool>`.
                self.names().map(in_range).max().flatten()
            }
            _ => None,
        };
        result.map_or(Membership::Unknown, |is_true| Membership::of(is_true != call.negated))
    }
}
