//! Which hosts are tried.
//!
//! Hosts are of one *kind* if they have the same roles, tests, image and route. A kind has a *variant* for each set of hosts that get
//! the same. One host of each variant is tried, up to a limit for each kind.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bstr::{BStr, BString, ByteSlice};

use super::files::{Object, folded_paths, path_of};
use super::likeness::{
    Fingerprint, HostNames, Part, classes_outside_main_policy, hosts_named_by, hosts_named_in_files, parts,
};
use super::tree::{MASTER_FILES, PREPARE, SiteTree};
use crate::error::TestError;
use dsau_base::hosts::{GroupName, GroupText, Host, HostName, ListError, ListSources, expand_with, fold};
use dsau_base::text::did_you_mean;
use dsau_master::names::find_listed;
use dsau_policy::role_paths::ROLES;
use dsau_policy::{Rule, Section};
use dsau_site_check::HostSummary;

/// Of one kind, only this many variants are tried.
const MAX_VARIANTS: usize = 4;
const DEPENDENT: [Section; 6] = [
    Section::Packages,
    Section::Processes,
    Section::Releases,
    Section::Services,
    Section::ShellCommands,
    Section::Users,
];
/// The test makes its own versions of these files.
const REPLACED: [&str; 2] = ["inputs/cfrun.hosts", "recipients"];

/// Hosts that get the same, and with `--since` also got the same before.
struct Variant {
    /// In the order of `cfrun.hosts`.
    hosts: Vec<String>,
    fingerprint: Fingerprint,
    /// The source and name of each part of the first host.
    parts: BTreeSet<(String, String)>,
    /// With `--since`: the files of the site from which something else reaches it than before.
    changed: BTreeSet<String>,
    /// Whether its groups give it a rule that may rely on the files, packages or accounts of other rules.
    has_dependent_rules: bool,
}

impl Variant {
    /// The files from which it gets something that none of the `tried` variants gets.
    fn untried_files(&self, tried: &[&Variant]) -> BTreeSet<&String> {
        let parts = self
            .parts
            .iter()
            .filter(|part| !tried.iter().any(|other| other.parts.contains(*part)));
        let changed = self
            .changed
            .iter()
            .filter(|file| !tried.iter().any(|other| other.changed.contains(*file)));
        parts.map(|(file, _)| file).chain(changed).collect()
    }
}

pub(crate) struct Selection {
    pub hosts: Vec<String>,
    /// The master is tried although the site does not name it, so the scripts of the site are not meant for it.
    pub is_master_extra: bool,
    variants: Vec<Variant>,
    /// The changed files that no test can try.
    replaced: Vec<String>,
    /// With `--since`: the hosts that are left out although they name a host that has changed.
    dependents: Vec<String>,
}

impl Selection {
    pub fn has_changes(&self) -> bool {
        !self.variants.is_empty()
    }

    /// Says which hosts and files are left out if those hosts are tried for which `is_tried` holds.
    pub fn untested(&self, tree: &SiteTree, is_tried: &dyn Fn(&str) -> bool) -> Vec<String> {
        let tried: Vec<_> = self
            .variants
            .iter()
            .filter(|variant| variant.hosts.iter().any(|host| is_tried(host)))
            .collect();

        let mut lines = self.replaced.clone();
        let mut different_hosts = Vec::new();
        let mut files = BTreeSet::new();
        for variant in &self.variants {
            let (present, absent): (Vec<_>, Vec<_>) = variant.hosts.iter().cloned().partition(|host| is_tried(host));
            let untried = variant.untried_files(&tried);
            match present.first() {
                _ if absent.is_empty() => {}
                Some(first) => {
                    let first = HostName::new(first).short();
                    lines.push(format!("{}: of their kind, only {first} was tried", folded(&absent)));
                }
                None if absent == [tree.master.as_str()] && tree.is_for_role => {}
                None if absent == [tree.master.as_str()] && untried.is_empty() => {
                    let all = variant.parts.iter().map(|(file, _)| file);
                    let shared =
                        folded_paths(all.filter(|file| variant.changed.is_empty() || variant.changed.contains(*file)));
                    let what = if shared.is_empty() { "its files" } else { &shared };
                    lines.push(format!(
                        "the master {}: only other hosts have tried {what}",
                        tree.master
                    ));
                }
                None => {
                    different_hosts.extend(absent);
                    files.extend(untried);
                }
            }
        }

        let dependents: Vec<_> = self.dependents.iter().filter(|host| !is_tried(host)).cloned().collect();
        if !dependents.is_empty() {
            let hosts = folded(&dependents);
            lines.push(format!(
                "{hosts}: they name a host that has changed; name them to try them"
            ));
        }
        if !different_hosts.is_empty() {
            let hosts = folded(&different_hosts);
            lines.push(format!(
                "{hosts}: no host that gets the same was tried; name them to try them"
            ));
        }
        if !files.is_empty() {
            lines.push(format!(
                "{}: no tried host gets what others get from there",
                folded_paths(files)
            ));
        }
        lines
    }
}

/// Host names, shortened to ranges.
pub(crate) fn folded(names: &[String]) -> String {
    let hosts: Vec<_> = names.iter().filter_map(|name| Host::named(name).ok()).collect();
    fold(&hosts)
}

/// `@GROUP` in a list of hosts.
struct SiteGroups<'t>(&'t SiteTree);

impl ListSources for SiteGroups<'_> {
    fn group(&mut self, group: GroupName<'_>) -> Result<GroupText, ListError> {
        let tree = self.0;
        let groups = tree.site.outline().groups();
        if group.name != "all" && !groups.contains(group.name) {
            let hint = did_you_mean(group.name.as_bytes(), groups.iter().map(String::as_str))
                .map_or_default(|hint| format!("; {hint}"));
            return Err(ListError::new(format!("the site has no group {}{hint}", group.name)));
        }

        let mut members = tree.hosts();
        members.retain(|host| group.name == "all" || tree.site.groups_of(host).contains(group.name));
        Ok(GroupText {
            text: members.join("\n").into_bytes(),
            place: "the site".into(),
            source: "site".into(),
        })
    }
}

/// The hosts that the command line names.
fn named_hosts(tree: &SiteTree, words: &[String]) -> Result<Vec<String>, TestError> {
    let all = tree.hosts();
    let named = expand_with(&words.join(","), &mut SiteGroups(tree)).map_err(TestError::usage)?;
    if named.is_empty() {
        return Err(TestError::usage(format_args!("{} has no host", words.join(" "))));
    }

    let find = |host: &Host| {
        find_listed(&host.name, &all).cloned().ok_or_else(|| {
            let names = all.iter().map(|name| HostName::new(name).short());
            let hint = if tree.site.outline().groups().contains(&host.name) {
                Some(format!("for the group, write @{}", host.name))
            } else {
                did_you_mean(host.name.as_bytes(), names)
            };
            TestError::usage(format_args!("{} is not the name of one host in cfrun.hosts", host.name)).with_hint(hint)
        })
    };
    named.iter().map(find).collect()
}

/// Compares two states of a site.
struct Comparison<'t> {
    earlier: &'t SiteTree,
    present: &'t SiteTree,
    earlier_hosts: Vec<String>,
    /// The paths of the files and links that differ.
    changed: BTreeSet<BString>,
}

impl<'t> Comparison<'t> {
    fn new(earlier: &'t SiteTree, present: &'t SiteTree) -> Self {
        let is_file =
            |tree: &SiteTree, path: &BString| !matches!(tree.files.get(path), None | Some(Object::Directory { .. }));
        let changed = earlier
            .files
            .objects
            .keys()
            .chain(present.files.objects.keys())
            .filter(|path| is_file(earlier, path) || is_file(present, path))
            .filter(|path| !earlier.files.is_same(&present.files, path.as_bstr()))
            .cloned()
            .collect();
        Comparison {
            earlier_hosts: earlier.hosts(),
            earlier,
            present,
            changed,
        }
    }

    /// The earlier parts of a host, and the files from which it gets something else now. `after` is its present state.
    fn differences(
        &self,
        host: &str,
        after: (&HostSummary, &[Part]),
        names: &HostNames,
    ) -> (Vec<Part>, BTreeSet<String>) {
        if !self.earlier_hosts.iter().any(|earlier| earlier == host) {
            return (Vec::new(), [REPLACED[0].into()].into());
        }

        let (summary, present_parts) = after;
        let before = self.earlier.site.summary(host);
        let sources: BTreeSet<_> = before
            .files
            .iter()
            .chain(&summary.files)
            .map(|file| &file.source)
            .collect();
        let test_directories = self.present.test_directories(host);
        let concerns_host = |path: &&BString| {
            sources.contains(path)
                || self.may_read(host, path)
                || test_directories.iter().any(|dir| self.present.is_in_tests(dir, path))
        };
        let mut changed: BTreeSet<_> = self
            .changed
            .iter()
            .filter(concerns_host)
            .map(ToString::to_string)
            .collect();

        let earlier_parts = parts(self.earlier, host, &before, names);
        let sets = [&earlier_parts[..], present_parts].map(BTreeSet::from_iter);
        changed.extend(sets[0].symmetric_difference(&sets[1]).map(|part| part.source.clone()));
        if changed.is_empty() && earlier_parts != present_parts {
            // The order of the rules has changed.
            let moved = earlier_parts.iter().zip(present_parts).find(|(one, two)| one != two);
            changed.insert(moved.map_or("inputs".into(), |(_, part)| part.source.clone()));
        }
        (earlier_parts, changed)
    }

    /// Whether a host may read a file that its summary lacks. Roles and golden files have parts for classes that only the host knows.
    fn may_read(&self, host: &str, path: &[u8]) -> bool {
        let is_in = |dir: &str| path.starts_with(format!("{dir}/").as_bytes());
        if is_in(MASTER_FILES) || (is_in(ROLES) && !path.ends_with(b"README.md")) {
            return self.present.may_get(host, path) && self.earlier.may_get(host, path);
        }
        let is_imported = |tree: &SiteTree| path != b"inputs/cfagent.conf" && tree.site.is_main_policy(path_of(path));
        let is_compared = path == REPLACED[0].as_bytes() || is_imported(self.present) || is_imported(self.earlier);
        is_in("modules") || (is_in("inputs") && !is_compared)
    }

    /// A line for each changed file whose content does not enter a lab.
    fn replaced(&self) -> Vec<String> {
        self.changed
            .iter()
            .filter(|path| path.ends_with(b".age") || REPLACED.iter().any(|name| name == path))
            .map(|path| format!("{path}: it has changed, but the test uses its own version"))
            .collect()
    }
}

/// The variants of each kind. With a `comparison`, hosts for which nothing differs are left out. Also returns those of them
/// that name a host for which something does.
fn variants(tree: &SiteTree, comparison: Option<&Comparison<'_>>) -> (Vec<Vec<Variant>>, Vec<String>) {
    // The check of a site has found the hosts that differ in nothing but their names, so only one of them is read.
    let numbers = |tree: &SiteTree| {
        let kinds = tree.site.kinds().iter().enumerate();
        BTreeMap::from_iter(kinds.flat_map(|(number, hosts)| hosts.iter().map(move |host| (host.clone(), number))))
    };
    let present = numbers(tree);
    let earlier = comparison.map_or_default(|comparison| numbers(comparison.earlier));
    let mut twins = BTreeMap::<_, Vec<_>>::new();
    for (position, host) in tree.hosts().into_iter().enumerate() {
        let options = |tree: &SiteTree| tree.listing(&host).map(|listed| listed.options.clone());
        let options = [
            options(tree),
            comparison.and_then(|comparison| options(comparison.earlier)),
        ];
        let key = (
            kind_of(tree, &host),
            present.get(&host),
            earlier.get(&host),
            options,
            classes_outside_main_policy(tree, &host),
        );
        twins.entry(key).or_default().push((position, host));
    }
    let mut twins = Vec::from_iter(twins.into_values());
    twins.sort();

    let names = HostNames::of(tree);
    let mut changes = BTreeMap::new();
    let mut states = Vec::new();
    for hosts in twins {
        let hosts: Vec<_> = hosts.into_iter().map(|(_, host)| host).collect();
        let summary = tree.site.summary(&hosts[0]);
        let parts = parts(tree, &hosts[0], &summary, &names);
        let (history, changed) =
            comparison.map_or_default(|comparison| comparison.differences(&hosts[0], (&summary, &parts), &names));
        changes.extend(hosts.iter().map(|host| (host.clone(), changed.clone())));
        states.push((hosts, summary, parts, history, changed));
    }

    let mut named = BTreeMap::new();
    if comparison.is_some() {
        for (hosts, summary, ..) in &states {
            let others = hosts_named_by(tree, &hosts[0], summary);
            named.extend(hosts.iter().map(|host| (host.clone(), others.clone())));
        }
    }

    let mut kinds = BTreeMap::<_, Vec<Variant>>::new();
    let mut dependents = Vec::new();
    for (hosts, summary, parts, mut history, mut changed) in states {
        let host = &hosts[0];
        // The scripts of a host may use the hosts that it names, so their changes concern it too.
        let has_scripts = |dir: &String| tree.scripts(dir).is_ok_and(|scripts| !scripts.is_empty());
        if comparison.is_some() && changed.is_empty() {
            let changes_of = |others: Vec<String>| {
                let reached = with_named(others, &named);
                BTreeSet::from_iter(reached.iter().filter_map(|other| changes.get(other)).flatten().cloned())
            };
            changed = changes_of(vec![host.clone()]);
            if changed.is_empty() || !tree.test_directories(host).iter().any(has_scripts) {
                if !changed.is_empty() || !changes_of(hosts_named_in_files(tree, host, &summary)).is_empty() {
                    dependents.extend(hosts);
                }
                continue;
            }
        }

        let groups = tree.site.outline().groups();
        let is_by_name = |class: &&BStr| *class == "any" || groups.contains(&*class.to_str_lossy());
        let is_dependent = |rule: &Rule| DEPENDENT.contains(&rule.section) && rule.class.names().iter().all(is_by_name);
        history.extend(changed.iter().map(|file| Part {
            source: file.clone(),
            name: file.clone(),
            text: BString::default(),
        }));
        let fingerprint = Fingerprint::of(host, parts.iter().chain(&history), &names);
        let variants = kinds.entry(kind_of(tree, host)).or_default();
        match variants
            .iter_mut()
            .find(|other| other.fingerprint.is_alike(&fingerprint))
        {
            Some(variant) => variant.hosts.extend(hosts),
            None => variants.push(Variant {
                parts: parts.into_iter().map(|part| (part.source, part.name)).collect(),
                hosts,
                has_dependent_rules: summary.rules.iter().any(is_dependent),
                fingerprint,
                changed,
            }),
        }
    }
    (kinds.into_values().collect(), dependents)
}

/// These hosts, those that they name, and so on.
fn with_named(mut pending: Vec<String>, named: &BTreeMap<String, Vec<String>>) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    while let Some(host) = pending.pop() {
        if !reached.contains(&host) {
            pending.extend(named.get(&host).into_iter().flatten().cloned());
            reached.insert(host);
        }
    }
    reached
}

/// Up to the limit, takes the variant whose untried files have changed, and then the one whose untried files concern the most hosts.
fn choose(variants: &[Variant]) -> Vec<&Variant> {
    let mut hosts_of_file = BTreeMap::<_, usize>::new();
    for variant in variants {
        for file in variant.untried_files(&[]) {
            *hosts_of_file.entry(file).or_default() += variant.hosts.len();
        }
    }

    let mut rest: Vec<_> = variants.iter().collect();
    let mut chosen = Vec::new();
    while chosen.len() < MAX_VARIANTS {
        let gain = |variant: &Variant| {
            let files = variant.untried_files(&chosen);
            let weight = |file: &&String| hosts_of_file[file];
            let changed = files.iter().filter(|file| variant.changed.contains(**file));
            (
                changed.map(weight).sum::<usize>(),
                files.iter().map(weight).sum::<usize>(),
            )
        };
        let Some(best) = (0..rest.len()).min_by_key(|index| Reverse(gain(rest[*index]))) else {
            break;
        };
        chosen.push(rest.remove(best));
    }
    chosen
}

/// The hosts that `words` name, or without words one of each variant. With an `earlier` state of the site, only hosts for which
/// something differs are taken.
pub(crate) fn select(tree: &SiteTree, words: &[String], earlier: Option<&SiteTree>) -> Result<Selection, TestError> {
    let comparison = earlier.map(|earlier| Comparison::new(earlier, tree));
    let (kinds, dependents) = variants(tree, comparison.as_ref());

    let mut is_master_extra = false;
    let hosts = if words.is_empty() {
        // The master is a host like the others if the site names it. Otherwise it is tried only if that can show more, and needs no
        // preparation.
        let master = &tree.master;
        let is_ordinary =
            tree.hosts().len() == 1 || tree.has_own_files(master) || !tree.site.groups_of(master).is_empty();
        let (extra, mut chosen): (Vec<_>, Vec<_>) = kinds
            .iter()
            .flat_map(|variants| choose(variants))
            .partition(|variant| variant.hosts[0] == *master && !is_ordinary);
        let shows_more = |variant: &&Variant| variant.has_dependent_rules || !variant.untried_files(&chosen).is_empty();
        let prepares = |dir: &String| tree.files.get(format!("{dir}/{PREPARE}")).is_some();
        is_master_extra =
            extra.iter().any(shows_more) && !tree.is_for_role && !tree.test_directories(master).iter().any(prepares);
        if is_master_extra {
            chosen.extend(extra);
        }

        let mut hosts = tree.hosts();
        hosts.retain(|host| chosen.iter().any(|variant| variant.hosts[0] == *host));
        hosts
    } else {
        named_hosts(tree, words)?
    };

    Ok(Selection {
        variants: kinds.into_iter().flatten().collect(),
        replaced: comparison.map_or_default(|comparison| comparison.replaced()),
        dependents,
        hosts,
        is_master_extra,
    })
}

/// On a site without roles, the groups take their place. The master is a kind of its own.
pub(super) fn kind_of(tree: &SiteTree, host: &str) -> impl Ord + use<> {
    let groups = if tree.site.outline().roles().is_empty() {
        tree.site.groups_of(host)
    } else {
        tree.roles_of(host)
    };
    let images: Vec<_> = tree
        .settings
        .images
        .iter()
        .filter(|(name, _)| tree.is_name_of(name, host))
        .map(|(_, image)| image.clone())
        .collect();
    (
        groups,
        tree.test_directories(host),
        images,
        tree.is_linked(host),
        host == tree.master,
    )
}
