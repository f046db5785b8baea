//! The classes of one host, as far as its master can tell from its names and addresses.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use bstr::{BStr, BString, ByteSlice};

use super::imports::{Guard, matches_import};
use super::{Group, Outline};
use crate::ast::{Call, Value};
use crate::facts::VALUES_CLASS;
use crate::{ClassExpr, Context, canonify, ranges};
use dsau_base::text::same_host;

/// Classes of one expression that only the client can evaluate. With more, the expression counts as such a class.
const MAX_UNKNOWN: usize = 8;

/// Whether a class holds on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Membership {
    No,
    /// Only the host can tell.
    Unknown,
    Yes,
}

impl Membership {
    pub fn of(holds: bool) -> Self {
        if holds { Membership::Yes } else { Membership::No }
    }

    /// Evaluates an expression for every value of the classes that are unknown.
    pub fn of_expression(class: &ClassExpr, value: &dyn Fn(&BStr) -> Membership) -> Self {
        let mut unknown = class.names();
        unknown.retain(|name| value(name) == Membership::Unknown);
        if unknown.len() > MAX_UNKNOWN {
            return Membership::Unknown;
        }
        let with = |bits: u32| {
            class.eval(&|name| match unknown.iter().position(|other| *other == name) {
                Some(at) => bits >> at & 1 == 1,
                None => value(name) == Membership::Yes,
            })
        };
        let first = with(0);
        if (1..1 << unknown.len()).all(|bits| with(bits) == first) {
            Membership::of(first)
        } else {
            Membership::Unknown
        }
    }

    fn not(self) -> Self {
        match self {
            Membership::No => Membership::Yes,
            Membership::Unknown => Membership::Unknown,
            Membership::Yes => Membership::No,
        }
    }
}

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
    /// Those by its aliases. They yield to groups: a service name such as `db` does not make the host a member of `db`.
    by_alias: HashSet<BString>,
    groups: HashMap<BString, Membership>,
    other: OtherClasses<'a>,
    /// Its addresses and its full name are not known.
    is_offline: bool,
}

/// Which members of a line can concern a host, so that a site is not evaluated in quadratic time. All are positions in the line.
#[derive(Debug, Default)]
pub(super) struct MemberIndex {
    /// Plain names, by the lower-case class of their first label.
    by_name: HashMap<BString, Vec<usize>>,
    /// Expressions, calls, groups and classes of the system.
    others: Vec<usize>,
}

fn first_class(name: &[u8]) -> BString {
    canonify(name.split_str(".").next().unwrap_or_default().to_ascii_lowercase())
}

fn short(name: &str) -> &str {
    name.split('.').next().unwrap_or_default()
}

fn classes_of_name(name: &str) -> impl Iterator<Item = BString> {
    let domains = name.match_indices('.').map(|(at, _)| &name[at + 1..]);
    let names = [name, short(name)]
        .into_iter()
        .chain(domains)
        .filter(|name| !name.is_empty());
    names.flat_map(|name| [canonify(name), canonify(name.to_ascii_lowercase())])
}

/// Whether `other` has no opinion on a name that nothing has.
fn leaves_names(other: OtherClasses<'_>) -> bool {
    other("".into()).is_none()
}

impl Group {
    fn has_variable_import(&self) -> bool {
        self.guards.iter().any(Guard::is_variable_import)
    }
}

impl Outline {
    pub(super) fn index_members(&mut self) {
        let groups: HashSet<BString> = self.groups.iter().map(|group| group.assignment.name.clone()).collect();
        let is_plain = |word: &BString| {
            let first = canonify(word.split_str(".").next().unwrap_or_default());
            word.first().is_some_and(u8::is_ascii_alphabetic)
                && word
                    .iter()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(byte))
                && !(groups.contains(&first) || first.starts_with(b"ipv4_") || Outline::is_hard_class(first.as_bstr()))
        };
        for group in &mut self.groups {
            for (at, value) in group.assignment.values.iter().enumerate() {
                match value {
                    Value::Word(word, _) if is_plain(word) => {
                        group.index.by_name.entry(first_class(word)).or_default().push(at)
                    }
                    _ => group.index.others.push(at),
                }
            }
        }
    }

    /// The classes of a host of which only the name is known. A host that is listed by its address may have any name.
    pub fn classes_by_name<'a>(&self, name: &'a str) -> HostClasses<'a> {
        let host = KnownHost {
            name,
            ..KnownHost::default()
        };
        let mut classes = match name.parse::<IpAddr>() {
            Ok(_) => HostClasses::new(host, &|_| Some(Membership::Unknown)),
            Err(_) => HostClasses::new(host, &|_| None),
        };
        classes.is_offline = true;
        classes.evaluate(self.groups.iter(), name.parse::<IpAddr>().is_err())
    }

    /// The classes of the host with this name and these addresses. An empty name is a host that the master does not know.
    pub fn classes_of<'a>(&self, name: &'a str, addresses: &'a [IpAddr]) -> HostClasses<'a> {
        let host = KnownHost {
            name,
            aliases: &[],
            addresses,
        };
        HostClasses::new(host, &|_| None).evaluate(self.groups.iter(), true)
    }

    /// As [`Outline::classes_of`]. `other` decides classes that are neither groups nor the host's own.
    pub fn classes_with<'a>(&self, host: KnownHost<'a>, other: OtherClasses<'a>) -> HostClasses<'a> {
        HostClasses::new(host, other).evaluate(self.groups.iter(), leaves_names(other))
    }

    /// As [`Outline::classes_with`], without the files of imports that have a variable in their name. `None` if those define no group.
    pub fn classes_without_variable_imports<'a>(
        &self,
        host: KnownHost<'a>,
        other: OtherClasses<'a>,
    ) -> Option<HostClasses<'a>> {
        let certain = self.groups.iter().filter(|group| !group.has_variable_import());
        let differs = self.groups.iter().any(Group::has_variable_import);
        differs.then(|| HostClasses::new(host, other).evaluate(certain, leaves_names(other)))
    }
}

impl<'a> HostClasses<'a> {
    fn new(host: KnownHost<'a>, other: OtherClasses<'a>) -> Self {
        HostClasses {
            host,
            own: classes_of_name(host.name).collect(),
            by_alias: host.aliases.iter().flat_map(|name| classes_of_name(name)).collect(),
            groups: HashMap::new(),
            other,
            is_offline: false,
        }
    }

    /// With `is_indexed`, a plain name that is not one of the host is known to be false.
    fn evaluate<'g>(self, groups: impl Iterator<Item = &'g Group>, is_indexed: bool) -> Self {
        let mut classes = self;
        let own: HashSet<BString> = classes
            .own
            .iter()
            .chain(&classes.by_alias)
            .map(|class| first_class(class))
            .collect();
        for Group {
            guards,
            assignment,
            index,
        } in groups
        {
            let mut members: Vec<usize> = if is_indexed {
                let named = own.iter().filter_map(|class| index.by_name.get(class)).flatten();
                named.chain(&index.others).copied().collect()
            } else {
                (0..assignment.values.len()).collect()
            };
            members.sort_unstable();
            let applies = guards.iter().map(|guard| classes.passes(guard)).min();
            let before = classes.group(assignment.name.as_bstr()).unwrap_or(Membership::No);
            let mut now = before;
            if applies != Some(Membership::No) {
                for (holds, removes) in members.iter().flat_map(|at| classes.members(&assignment.values[*at])) {
                    now = if removes { now.min(holds.not()) } else { now.max(holds) };
                }
            }
            if applies == Some(Membership::Unknown) && now != before {
                now = Membership::Unknown;
            }
            classes.groups.insert(assignment.name.clone(), now);
        }
        classes
    }

    /// Whether the host has a class.
    pub fn has(&self, class: &BStr) -> Membership {
        match self.group(class) {
            _ if class == "any" || self.own.contains(class) => Membership::Yes,
            Some(membership) => membership,
            None if self.by_alias.contains(class) || self.host.has_address_class(class) => Membership::Yes,
            None => match (self.other)(class) {
                Some(membership) => membership,
                None if Outline::is_hard_class(class) => Membership::Unknown,
                None => Membership::No,
            },
        }
    }

    pub fn groups(&self) -> impl Iterator<Item = (&BStr, Membership)> {
        self.groups
            .iter()
            .map(|(name, membership)| (name.as_bstr(), *membership))
    }

    /// The classes of its name.
    pub fn own(&self) -> impl Iterator<Item = &BStr> {
        self.own.iter().map(|class| class.as_bstr())
    }

    /// `None` if the class is not a group.
    pub fn group(&self, class: &BStr) -> Option<Membership> {
        self.groups.get(class).copied()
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
            if let Some((_, domain)) = name.split_once('.') {
                variables.set("fqhost", name);
                variables.set("domain", domain);
            } else if name.is_empty() {
                variables.set("fqhost", "");
                variables.set("domain", "");
            }
            variables.set("host", short(name));
            // The master has names in lower case; the host may not.
            let expanded = variables.expand(pattern).to_ascii_lowercase();
            match matches_import(expanded.as_bstr(), file.to_ascii_lowercase().as_bstr()) {
                true if expanded.contains(&b'$') => Membership::Unknown,
                matches => Membership::of(matches),
            }
        };
        let names = || self.names().filter(|name| name.parse::<IpAddr>().is_err());
        let by_full_name = names().filter(|name| name.contains('.')).map(imports_as).max();
        by_full_name
            .or_else(|| names().map(imports_as).max())
            .unwrap_or(Membership::Unknown)
    }

    /// `call` evaluates the names that stand for calls.
    fn holds(&self, class: &ClassExpr, call: &dyn Fn(&BStr) -> Option<Membership>) -> Membership {
        let value = |name: &BStr| call(name).unwrap_or_else(|| self.has(name));
        Membership::of_expression(class, &value)
    }

    /// For each member: whether it holds, and whether it removes the host from the group.
    fn members(&self, value: &Value) -> Vec<(Membership, bool)> {
        match value {
            Value::Call(call) => vec![(self.call(call), false)],
            Value::Expression(expression) => {
                let call = |name: &BStr| expression.call(name).map(|call| self.call(call));
                vec![(self.holds(&expression.class, &call), expression.removes)]
            }
            Value::Text(..) => vec![(Membership::Unknown, false)],
            Value::Word(words, _) => {
                let member = |word: &[u8]| match word.strip_prefix(b"-") {
                    Some(word) => (self.word(word), true),
                    None => (self.word(word), false),
                };
                words
                    .split_str(",")
                    .filter(|word| !word.is_empty())
                    .map(member)
                    .collect()
            }
        }
    }

    fn word(&self, word: &[u8]) -> Membership {
        // Netgroups, commands, and variables that differ by host.
        if matches!(word.first(), Some(b'+' | b'@' | b'/')) || word.contains(&b'$') {
            return Membership::Unknown;
        }
        let is_name = |name: &str| !name.is_empty() && same_host(name, &word.to_str_lossy());
        if self.names().any(|name| is_name(name) || is_name(short(name))) {
            return Membership::Yes;
        }
        if self.is_offline && !self.host.name.contains('.') && same_host(self.host.name, short(&word.to_str_lossy())) {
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
                let in_range = |name| ranges::host_in_range(short(name).as_bytes(), base, range).ok();
                self.names().map(in_range).max().flatten()
            }
            _ => None,
        };
        holds.map_or(Membership::Unknown, |holds| Membership::of(holds != call.negated))
    }
}
