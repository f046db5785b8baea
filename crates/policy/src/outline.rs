//! What a policy says about other hosts, read without running anything: the members of its groups, and its constant variables.
//!
//! A master knows the names and addresses of its clients. Whatever else a class depends on, only the client can evaluate.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::ast::{Assignment, Call, Stmt, Value};
use super::hard::{Shape, shape};
use super::parse::{ClassCache, parse};
use super::{ClassExpr, Context, canonify, look_alikes, ranges};
use dsau_base::text::same_host;

/// Classes of one expression that only the client can evaluate. With more, the expression counts as such a class.
const MAX_UNKNOWN: usize = 8;
const MAX_FILES: usize = 10_000;

/// Whether a class holds on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Membership {
    No,
    /// Only the host can tell.
    Unknown,
    Yes,
}

impl Membership {
    fn of(holds: bool) -> Self {
        if holds { Membership::Yes } else { Membership::No }
    }

    fn not(self) -> Self {
        match self {
            Membership::No => Membership::Yes,
            Membership::Unknown => Membership::Unknown,
            Membership::Yes => Membership::No,
        }
    }
}

/// The groups and constants of a policy file and of all that it imports, under any class.
#[derive(Debug, Default)]
pub struct Outline {
    /// In the order of evaluation, each with the predicates of its line and of the imports that lead to it.
    groups: Vec<(Vec<ClassExpr>, Assignment)>,
    constants: Context,
}

impl Outline {
    /// Reads `entry` and its imports through `read`. Missing files and statements with errors are left out.
    pub fn read(entry: &str, read: &mut dyn FnMut(&BStr) -> Option<Vec<u8>>) -> Outline {
        let (mut outline, mut cache) = (Outline::default(), ClassCache::new());
        let mut queue = VecDeque::from([(BString::from(entry), Vec::new(), Vec::new())]);
        for _ in 0..MAX_FILES {
            let Some((file, guards, mut importers)) = queue.pop_front() else {
                break;
            };
            let source = read(file.as_bstr()).and_then(|bytes| look_alikes::source(&Arc::from(entry), bytes).ok());
            let Some((source, _)) = source else { continue };
            importers.push(file);
            let under = |class: &ClassExpr| {
                let all = guards.iter().chain([class]).filter(|class| !class.is_any());
                all.cloned().collect::<Vec<ClassExpr>>()
            };
            for stmt in parse(&source, &mut cache).stmts {
                match stmt {
                    Stmt::Import { class, name, .. } => {
                        let name = outline.constants.expand(name.as_bstr());
                        if !importers.contains(&name) {
                            queue.push_back((name, under(&class), importers.clone()));
                        }
                    }
                    Stmt::Assign(assignment) => outline.add(under(&assignment.class), assignment),
                    _ => {}
                }
            }
        }
        outline
    }

    fn add(&mut self, guards: Vec<ClassExpr>, mut assignment: Assignment) {
        for value in &mut assignment.values {
            if let Value::Word(word, _) | Value::Text(word, _) = value {
                *word = self.constants.expand(word.as_bstr());
            }
        }
        match assignment.values.as_slice() {
            _ if assignment.groups => self.groups.push((guards, assignment)),
            [Value::Word(text, _) | Value::Text(text, _)] if guards.is_empty() => {
                self.constants.set(&assignment.name, text.clone());
            }
            _ => self.constants.unset(&assignment.name),
        }
    }

    /// The value of a variable that is the same on all hosts.
    pub fn constant(&self, name: &str) -> Option<String> {
        let value = self.constants.get(name).filter(|value| !value.contains(&b'$'))?;
        String::from_utf8(value.into()).ok()
    }

    /// The classes that `classes:` or `groups:` define.
    pub fn groups(&self) -> BTreeSet<String> {
        self.groups.iter().map(|(_, group)| group.name.to_string()).collect()
    }

    /// Whether a group depends on the addresses of a host.
    pub fn uses_addresses(&self) -> bool {
        let values = self.groups.iter().flat_map(|(_, group)| &group.values);
        values
            .flat_map(Value::calls)
            .any(|call| call.name.eq_ignore_ascii_case(b"iprange"))
    }

    /// Whether a name is that of a class which each host finds out by itself, such as `debian` or `Hr02`.
    pub fn is_hard_class(name: &BStr) -> bool {
        // Hard classes only begin with `opt_`.
        name != "opt" && shape(name) == Shape::Possible
    }

    /// The classes of the host with this name and these addresses. An empty name is a host that the master does not know.
    pub fn classes_of<'a>(&self, name: &'a str, addresses: &'a [IpAddr]) -> HostClasses<'a> {
        let short = name.split('.').next().unwrap_or_default();
        let domains = name.match_indices('.').map(|(at, _)| &name[at + 1..]);
        let names = [name, short].into_iter().chain(domains).filter(|name| !name.is_empty());
        let mut host = HostClasses {
            name,
            short,
            addresses,
            own: names
                .flat_map(|name| [canonify(name), canonify(name.to_ascii_lowercase())])
                .collect(),
            groups: HashMap::new(),
        };
        for (guards, group) in &self.groups {
            let guards = guards.iter().map(|guard| host.holds(guard, &|_| None));
            let applies = guards.min().unwrap_or(Membership::Yes);
            let before = host.groups.get(&group.name).copied().unwrap_or(Membership::No);
            let mut now = before;
            for (holds, removes) in group.values.iter().flat_map(|value| host.members(value)) {
                now = if removes { now.min(holds.not()) } else { now.max(holds) };
            }
            let result = match applies {
                Membership::No => before,
                Membership::Unknown if now != before => Membership::Unknown,
                _ => now,
            };
            host.groups.insert(group.name.clone(), result);
        }
        host
    }
}

/// The classes of one host, as far as its master can tell.
#[derive(Debug)]
pub struct HostClasses<'a> {
    name: &'a str,
    short: &'a str,
    addresses: &'a [IpAddr],
    /// The classes that the host has by its name.
    own: HashSet<BString>,
    groups: HashMap<BString, Membership>,
}

impl HostClasses<'_> {
    /// Whether the host has a class.
    pub fn has(&self, class: &BStr) -> Membership {
        match self.groups.get(class) {
            _ if class == "any" || self.own.contains(class) => Membership::Yes,
            Some(membership) => *membership,
            None if Outline::is_hard_class(class) => Membership::Unknown,
            None => Membership::No,
        }
    }

    /// Evaluates an expression for every value of the classes that are unknown. `call` evaluates the names that stand for calls.
    fn holds(&self, class: &ClassExpr, call: &dyn Fn(&BStr) -> Option<Membership>) -> Membership {
        let value = |name: &BStr| call(name).unwrap_or_else(|| self.has(name));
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
        if is_name(self.name) || is_name(self.short) {
            return Membership::Yes;
        }
        ClassExpr::parse(word.replace("-", "_")).map_or(Membership::No, |class| self.holds(&class, &|_| None))
    }

    fn call(&self, call: &Call) -> Membership {
        let holds = match (call.name.to_ascii_lowercase().as_slice(), call.args.as_slice()) {
            _ if call.whole.contains(&b'$') => None,
            (b"iprange", _) => ranges::parse(&call.whole)
                .ok()
                .map(|range| self.addresses.iter().any(|address| range.contains(address))),
            (b"hostrange", [base, range]) => ranges::host_in_range(self.short.as_bytes(), base, range).ok(),
            _ => None,
        };
        holds.map_or(Membership::Unknown, |holds| Membership::of(holds != call.negated))
    }
}

#[cfg(test)]
mod tests {
    use super::Membership::{No, Unknown, Yes};
    use super::*;

    const POLICY: &str = "
        control: canary = ( web1 ) policyhost = ( \"$(canary).a.b\" ) debian:: varies = ( web1 )
        classes: any::
            web = ( web1 WEB2.a.b web-3 )
            most = ( web db1 -web2 )
            first = ( $(canary) )
            vague = ( $(varies) )
            others = ( !web )
            floor = ( IPRange(10.0.0.0/24) )
            low = ( HostRange(web,1-1) )
            cron = ( db1 FileExists(/etc/crontab) )
            deb_web = ( web.debian )
        import: db1:: db.cf";

    fn outline() -> Outline {
        Outline::read("main", &mut |name| match name.as_bytes() {
            b"main" => Some(POLICY.into()),
            _ => Some("classes: imported = ( any ) import: main".into()),
        })
    }

    #[test]
    fn membership_follows_names_and_addresses() {
        let (outline, address) = (outline(), ["10.0.0.1".parse().unwrap()]);
        let hosts = [
            ("web1.a.b", &address[..]),
            ("web2.a.b", &[]),
            ("db1.a.b", &[]),
            ("", &[]),
        ];
        let hosts = hosts.map(|(name, addresses)| outline.classes_of(name, addresses));
        for (group, expected) in [
            ("web", [Yes, Yes, No, No]),
            ("most", [Yes, No, Yes, No]),
            ("first", [Yes, No, No, No]),
            ("vague", [Unknown; 4]),
            ("others", [No, No, Yes, Yes]),
            ("floor", [Yes, No, No, No]),
            ("low", [Yes, No, No, No]),
            ("cron", [Unknown, Unknown, Yes, Unknown]),
            ("deb_web", [Unknown, Unknown, No, No]),
            ("imported", [No, No, Yes, No]),
            ("etc", [No; 4]),
        ] {
            assert_eq!(hosts.each_ref().map(|host| host.has(group.into())), expected, "{group}");
        }
        assert_eq!(outline.classes_of("web-3.a.b", &[]).has("web".into()), Yes);
    }

    #[test]
    fn only_unconditional_variables_are_constants() {
        let outline = outline();
        assert_eq!(outline.constant("policyhost").as_deref(), Some("web1.a.b"));
        assert_eq!(outline.constant("varies"), None);
    }
}
