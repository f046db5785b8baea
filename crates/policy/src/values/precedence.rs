//! Which of two classes wins where both have a golden file or a value. The agent and the check of a site both ask here.

use std::collections::BTreeSet;

use bstr::{BStr, BString, ByteSlice};

use crate::role_paths::RolePath;
use crate::{SiteRules, canonify};

/// The kind of a class that names golden files or values, the least specific first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// For checks: a class that only the host can evaluate. Its values are used where no other class has any.
    Possible,
    /// What a role brings. Whatever the site says wins over it.
    Role,
    All,
    /// A class of the system, such as `debian`.
    System,
    /// A class of the policy.
    Group,
    /// On a strict site: another name of the host.
    Alias,
    /// The name of the host.
    Host,
}

/// A name in `values` or `master_files`, or the path of the defaults or files of a role, with its rank.
pub type Ranked<'a> = (Rank, &'a [u8]);

/// Distributions that also have the class of the first in their row.
const FAMILIES: [&[&str]; 3] = [
    &["debian", "ubuntu", "raspbian", "linuxmint", "pop"],
    &["redhat", "rhel", "centos", "rocky", "almalinux", "ol", "amzn"],
    &["suse", "sles", "sled", "opensuse"],
];

/// The groups that a host has through another class, as pairs of the group and that class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Subgroups(BTreeSet<(BString, BString)>);

impl Subgroups {
    /// Records that the host is in `group` through `member`, a word in the list of that group. If the member is `a|b`, then `a` and
    /// `b` each count as a subgroup if the host `has` that class. Names within other expressions, such as `a.b` or `!a`, never count.
    pub(crate) fn add(&mut self, group: &BStr, member: &[u8], has: impl Fn(&BStr) -> bool) {
        self.0.extend(
            member
                .split_str("|")
                .filter(|name| name.find_byteset(b".&!()").is_none())
                .map(canonify)
                .filter(|name| name != group && has(name.as_bstr()))
                .map(|name| (group.into(), name)),
        );
    }

    /// Whether `member` is a subgroup of `group`, directly or through other groups.
    fn is_below(&self, member: &BString, group: &BString) -> bool {
        let mut seen = BTreeSet::new();
        let mut pending = vec![group];
        while let Some(group) = pending.pop() {
            pending.extend(
                self.0
                    .iter()
                    .filter(|(parent, _)| parent == group)
                    .map(|(_, member)| member)
                    .filter(|member| seen.insert(*member)),
            );
        }
        seen.contains(member)
    }
}

/// The order of the classes of one host.
#[derive(Clone, Copy, Debug)]
pub struct Precedence<'a> {
    site_rules: SiteRules,
    subgroups: &'a Subgroups,
}

impl<'a> Precedence<'a> {
    pub fn new(site_rules: SiteRules, subgroups: &'a Subgroups) -> Self {
        Precedence { site_rules, subgroups }
    }

    pub fn site_rules(&self) -> SiteRules {
        self.site_rules
    }

    /// Whether `one` wins over `other`. The higher rank wins. Within one rank there is a winner only on a strict site: a
    /// subgroup wins over its group, and a narrower class (`debian_12`) over a wider one (`debian`).
    pub(super) fn overrides(&self, one: Ranked<'_>, other: Ranked<'_>) -> bool {
        let (rank, name) = one;
        let (other_rank, other_name) = other;
        if !self.site_rules.subgroups_win || rank != other_rank {
            return rank > other_rank;
        }

        let names = [name, other_name];
        let [class, other_class] = names.map(canonify);
        match rank {
            // Groups that contain each other tie.
            Rank::Group => {
                self.subgroups.is_below(&class, &other_class) && !self.subgroups.is_below(&other_class, &class)
            }
            Rank::System | Rank::Alias | Rank::Host => {
                is_narrower(&class.to_ascii_lowercase(), &other_class.to_ascii_lowercase())
            }
            // Only the variants of one role are compared, such as those for `debian` and `debian_12`.
            Rank::Role => match names.map(RolePath::of) {
                [Some(one), Some(other)] if one.role == other.role => {
                    let [one, other] = [one, other].map(|path| path.variant.unwrap_or("any").to_ascii_lowercase());
                    is_narrower(one.as_bytes(), other.as_bytes())
                }
                _ => false,
            },
            Rank::Possible | Rank::All => false,
        }
    }

    /// Puts each class after all that it overrides, and otherwise in the order of their names.
    pub fn sort<T>(&self, items: &mut [T], class_of: impl Fn(&T) -> Ranked<'_>) {
        let all: BTreeSet<_> = items
            .iter()
            .map(&class_of)
            .map(|(rank, name)| (rank, name.to_vec()))
            .collect();
        items.sort_by_cached_key(|item| {
            let (rank, name) = class_of(item);
            // Count the classes of the same rank that this class overrides. If A overrides B, it also overrides all that B does, so A has
            // the higher count and sorts after B.
            let below = all.iter().filter(|(other_rank, other_name)| {
                *other_rank == rank && self.overrides((rank, name), (rank, other_name))
            });
            (rank, below.count(), name.to_vec())
        });
    }

    /// The items that tie with the last of the sorted `items`, which is the winner. Items of the same class always tie. Different classes
    /// of one rank can tie on a strict site, and elsewhere only if they are groups.
    pub fn rivals<'i, T>(&self, items: &'i [T], class_of: impl Fn(&T) -> Ranked<'_>) -> Vec<&'i T> {
        let Some((last, others)) = items.split_last() else {
            return Vec::new();
        };
        let (rank, winner) = class_of(last);
        let can_tie = rank == Rank::Group || (self.site_rules.subgroups_win && rank != Rank::Possible);
        let is_rival = |other: &&T| {
            let (other_rank, other_name) = class_of(other);
            // A class that has lost to any other class is out of the contest, and so does not tie with the winner.
            let is_overridden = || {
                items
                    .iter()
                    .any(|item| self.overrides(class_of(item), (other_rank, other_name)))
            };
            other_rank == rank && (other_name == winner || (can_tie && !is_overridden()))
        };
        others.iter().filter(is_rival).collect()
    }
}

/// Whether the names show that every host with `class` also has `other`. That is so if `other` is `any` or `linux`, and for pairs such as
/// `debian_12` and `debian`, `a_example_com` and `example_com`, or `ubuntu` and `debian`.
fn is_narrower(class: &[u8], other: &[u8]) -> bool {
    // Whether the class is `name` itself, or `name_` and more.
    let extends = |class: &[u8], name: &[u8]| {
        class
            .strip_prefix(name)
            .is_some_and(|rest| matches!(rest, [] | [b'_', ..]))
    };
    // Whether `other` is the first distribution of the family, and `class` one that is derived from it.
    let is_derived = |family: &&[&str]| {
        let is_of = |class, names: &[&str]| names.iter().any(|name| extends(class, name.as_bytes()));
        is_of(other, &family[..1]) && is_of(class, &family[1..])
    };
    class != other
        && class != b"any"
        && (matches!(other, b"any" | b"linux")
            || extends(class, other)
            || class.strip_suffix(other).is_some_and(|rest| rest.ends_with(b"_"))
            || FAMILIES.iter().any(is_derived))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The winner among these classes of one rank, followed by those that tie with it.
    fn winners(subgroups_win: bool, rank: Rank, names: &str) -> String {
        let mut subgroups = Subgroups::default();
        for (group, member) in [
            ("proxy", "blog|shop"),
            ("zone", "proxy"),
            ("loop", "ring"),
            ("ring", "loop"),
        ] {
            subgroups.add(group.into(), member.as_bytes(), |_| true);
        }

        let site_rules = SiteRules {
            subgroups_win,
            ..SiteRules::default()
        };
        let precedence = Precedence::new(site_rules, &subgroups);
        let mut items: Vec<_> = names.split(' ').map(|name| (rank, name)).collect();
        precedence.sort(&mut items, |(rank, name)| (*rank, name.as_bytes()));
        let rivals = precedence.rivals(&items, |(rank, name)| (*rank, name.as_bytes()));
        Vec::from_iter(items.last().into_iter().chain(rivals).map(|(_, name)| *name)).join(" ")
    }

    #[test]
    fn narrower_class_wins_whatever_its_name() {
        for (rank, names, expected) in [
            (Rank::Group, "proxy blog", "blog"),
            (Rank::Group, "shop proxy zone", "shop"),
            (Rank::Group, "zone blog", "blog"),
            (Rank::Group, "blog proxy web", "blog web"),
            (Rank::Group, "blog shop proxy", "shop blog"),
            (Rank::Group, "loop ring", "ring loop"),
            (Rank::System, "linux debian_12 debian any", "debian_12"),
            (
                Rank::System,
                "debian_bookworm almalinux redhat_9",
                "almalinux debian_bookworm",
            ),
            (Rank::System, "example_com a_example_com", "a_example_com"),
            (Rank::System, "debian x86_64", "x86_64 debian"),
            (Rank::Host, "web1.a.b web1", "web1.a.b"),
        ] {
            assert_eq!(winners(true, rank, names), expected, "{names}");
        }
    }

    #[test]
    fn other_sites_go_by_the_alphabet() {
        assert_eq!(winners(false, Rank::Group, "proxy blog"), "proxy blog");
        assert_eq!(winners(false, Rank::System, "linux debian_12"), "linux");
    }
}
