//! The classes of one host, as far as its master can tell from its names and addresses.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::imports::{Guard, matches_import};
use super::members::first_class;
use super::{Group, Membership, Memberships, Outline};
use crate::classes::ranges;
use crate::facts::VALUES_CLASS;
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

/// The value of a class that is neither a group nor one of the host's own; `None` leaves it to the outline.
type OtherClasses<'a> = &'a dyn Fn(&BStr) -> Option<Membership>;

/// The classes of one host.
pub struct HostClasses<'a> {
    host: KnownHost<'a>,
    /// The classes that the host has by its name.
    own: HashSet<BString>,
    /// The classes that the host has by its aliases. They yield to groups:
    /// a service name such as `db` does not make the host a member of `db`.
    by_alias: HashSet<BString>,
    groups: Memberships,
    subgroups: Subgroups,
    other: OtherClasses<'a>,
    role_classes: Arc<HashSet<BString>>,
    /// Its addresses and its full name are not known.
    is_offline: bool,
}

fn classes_of_name(name: &str) -> impl Iterator<Item = BString> {
    HostName::new(name).classes().into_iter().map(BString::from)
}

/// Whether `other` leaves arbitrary names undecided, so that the names of other hosts are false. The empty name serves as the probe.
fn leaves_names(other: OtherClasses<'_>) -> bool {
    other("".into()).is_none()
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
        let mut classes = match name.parse::<IpAddr>() {
            Ok(_) => HostClasses::new(self, host, &|_| Some(Membership::Unknown)),
            Err(_) => HostClasses::new(self, host, &|_| None),
        };
        classes.is_offline = true;
        classes.evaluate(self, |_| true, name.parse::<IpAddr>().is_err())
    }

    /// The classes of the host with this name and these addresses. An empty name is a host that the master does not know.
    pub fn classes_of<'a>(&self, name: &'a str, addresses: &'a [IpAddr]) -> HostClasses<'a> {
        let host = KnownHost {
            name,
            aliases: &[],
            addresses,
        };
        HostClasses::new(self, host, &|_| None).evaluate(self, |_| true, true)
    }

    /// As [`Outline::classes_of`]. `other` decides classes that are neither groups nor the host's own.
    pub fn classes_with<'a>(&self, host: KnownHost<'a>, other: OtherClasses<'a>) -> HostClasses<'a> {
        HostClasses::new(self, host, other).evaluate(self, |_| true, leaves_names(other))
    }

    /// As [`Outline::classes_with`], without the files of imports that have a variable in their name. `None` if those define no group.
    pub fn classes_without_variable_imports<'a>(
        &self,
        host: KnownHost<'a>,
        other: OtherClasses<'a>,
    ) -> Option<HostClasses<'a>> {
        let certain = |group: &Group| !group.has_variable_import();
        if !self.has_variable_imports || !self.groups.iter().any(Group::has_variable_import) {
            return None;
        }
        Some(HostClasses::new(self, host, other).evaluate(self, certain, leaves_names(other)))
    }
}

impl<'a> HostClasses<'a> {
    fn new(outline: &Outline, host: KnownHost<'a>, other: OtherClasses<'a>) -> Self {
        HostClasses {
            host,
            own: classes_of_name(host.name).collect(),
            by_alias: host.aliases.iter().flat_map(|name| classes_of_name(name)).collect(),
            groups: Memberships::new(&outline.index.groups),
            subgroups: Subgroups::default(),
            other,
            role_classes: Arc::clone(&outline.role_classes),
            is_offline: false,
        }
    }

    /// Evaluates the lines of groups that `counts` accepts, in order. With `is_indexed`, a plain name that is not a name of the host is
    /// known to be false, so only the members that the index finds are looked at.
    fn evaluate(mut self, outline: &Outline, counts: impl Fn(&Group) -> bool, is_indexed: bool) -> Self {
        // The members that may name this host, each as its line and its position in that line.
        let named: Vec<&(usize, usize)> = self
            .own
            .iter()
            .chain(&self.by_alias)
            .filter_map(|class| outline.index.by_name.get(&first_class(class)))
            .flatten()
            .collect();
        for (line, group) in outline.groups.iter().enumerate().filter(|(_, group)| counts(group)) {
            if is_indexed && group.others.is_empty() && named.iter().all(|(of, _)| *of != line) {
                self.groups.values[group.number].get_or_insert(Membership::No);
                continue;
            }

            let values = &group.assignment.values;
            let mut members: Vec<usize> = if is_indexed {
                named
                    .iter()
                    .filter(|(of, _)| *of == line)
                    .map(|(_, at)| at)
                    .chain(&group.others)
                    .copied()
                    .collect()
            } else if self.is_offline {
                // The host may have any name, so the first of a series of names stands for all of them.
                [&group.samples[..], &group.others].concat()
            } else {
                (0..values.len()).collect()
            };
            members.sort_unstable();
            members.dedup();

            // Whether the host reads this line and has its predicate. `None` if there is no condition or no member to look at.
            let applies = if members.is_empty() {
                None
            } else {
                group.guards.iter().map(|guard| self.passes(guard)).min()
            };
            let before = self.groups.values[group.number].unwrap_or(Membership::No);
            let mut now = before;
            if applies != Some(Membership::No) {
                for value in members.iter().map(|at| &values[*at]) {
                    let (holds, removes) = self.member(value);
                    if let Value::Word(word, _) = value
                        && !removes
                        && holds != Membership::No
                    {
                        let is_group = |class: &BStr| self.groups.get(class).is_some_and(|is| is != Membership::No);
                        self.subgroups.add(group.assignment.name.as_bstr(), word, is_group);
                    }
                    now = if removes { now.min(holds.not()) } else { now.max(holds) };
                }
            }

            if applies == Some(Membership::Unknown) && now != before {
                now = Membership::Unknown;
            }
            self.groups.values[group.number] = Some(now);
        }
        self
    }

    /// Whether the host has a class.
    pub fn has(&self, class: &BStr) -> Membership {
        match self.group(class) {
            _ if class == "any" || self.own.contains(class) => Membership::Yes,
            Some(membership) => membership,
            None if self.by_alias.contains(class) || self.host.has_address_class(class) => Membership::Yes,
            None => match (self.other)(class) {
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

    /// [`HostClasses::has`] for each group: a host also has one that is named like itself.
    pub fn memberships(&self) -> Memberships {
        let mut groups = self.groups.clone();
        for class in self.own().chain(["any".into()]) {
            groups.set(class, Membership::Yes);
        }
        groups
    }

    /// The classes of its aliases. They yield to groups and to the classes of systems.
    pub fn by_alias(&self) -> impl Iterator<Item = &BStr> {
        self.by_alias
            .iter()
            .map(|class| class.as_bstr())
            .filter(|class| self.group(class).is_none() && !Outline::is_hard_class(class) && *class != "all")
    }

    /// The classes of its name.
    pub fn own(&self) -> impl Iterator<Item = &BStr> {
        self.own.iter().map(|class| class.as_bstr())
    }

    /// `None` if the class is not a group.
    pub fn group(&self, class: &BStr) -> Option<Membership> {
        self.groups.get(class)
    }

    fn names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let aliases = self.host.aliases.iter().map(String::as_str);
        [self.host.name].into_iter().chain(aliases)
    }

    pub(super) fn passes(&self, guard: &Guard) -> Membership {
        let (pattern, file) = match guard {
            // A file that is only kept from older agents still says who belongs to its groups.
            Guard::Class(class) => {
                let is_current = |name: &BStr| (name == VALUES_CLASS).then_some(Membership::Yes);
                return self.holds(class, &|_| None).max(self.holds(class, &is_current));
            }
            Guard::VariableImport { pattern, file } => (pattern.as_bstr(), file.as_bstr()),
        };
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

        let names = || self.names().filter(|name| name.parse::<IpAddr>().is_err());
        names()
            .filter(|name| name.contains('.'))
            .map(imports_as)
            .max()
            .or_else(|| names().map(imports_as).max())
            .unwrap_or(Membership::Unknown)
    }

    /// `call` evaluates the names that stand for calls.
    fn holds(&self, class: &ClassExpr, call: &dyn Fn(&BStr) -> Option<Membership>) -> Membership {
        let value = |name: &BStr| call(name).unwrap_or_else(|| self.has(name));
        Membership::of_expression(class, &value)
    }

    /// Whether a member holds, and whether it removes the host from the group.
    fn member(&self, value: &Value) -> (Membership, bool) {
        match value {
            Value::Call(call) => (self.call(call), false),
            Value::Expression(expression) => {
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
        if self.is_offline
            && !self.host.name.contains('.')
            && same_host(self.host.name, HostName::new(&word.to_str_lossy()).short())
        {
            return Membership::Yes;
        }
        ClassExpr::parse(word.replace("-", "_")).map_or(Membership::No, |class| self.holds(&class, &|_| None))
    }

    fn call(&self, call: &Call) -> Membership {
        let holds = match (call.name.to_ascii_lowercase().as_slice(), call.args.as_slice()) {
            _ if call.whole.contains(&b'$') => None,
            (b"iprange", _) if self.is_offline => None,
            (b"iprange", _) => ranges::parse(&call.whole)
                .ok()
                .map(|range| self.host.addresses.iter().any(|address| range.contains(address))),
            (b"hostrange", [base, range]) => {
                let in_range = |name| ranges::host_in_range(HostName::new(name).short().as_bytes(), base, range).ok();
                self.names().map(in_range).max().flatten()
            }
            _ => None,
        };
        holds.map_or(Membership::Unknown, |holds| Membership::of(holds != call.negated))
    }
}
