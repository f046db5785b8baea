//! What a plan changes on each host, as far as the master can tell from the two revisions. Hosts with the same changes are one kind.
//!
//! A change is named by its source, not by its result, so a template is one change on all hosts. Which rules and templates use a
//! value is not known: a changed value is one change for each combination of groups.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::Plan;
use super::targets::Targets;
use crate::Master;
use crate::history::{
    Contents, Inputs, MASTER_ONLY, ObjectKind, TreeObject, TreeState, class_name, class_of, place_of,
};
use crate::registry::names::own_directories;
use dsau_policy::download::served_path;
use dsau_policy::role_paths::{RolePart, short_policy_name};
use dsau_policy::{ClassExpr, HostClasses, KnownHost, Membership, Outline, Rule, Section, canonify, is_time_class};

/// How the report of a host shows that a change has had an effect there.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Evidence {
    /// A change of the object whose path ends like this.
    Object(BString),
    /// A change by the rule at `FILE:LINE`.
    Rule(String),
    /// Any effect of the revision.
    Effect,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SiteChange {
    /// For messages.
    pub name: String,
    pub evidence: Evidence,
    /// False if only the hosts can tell whether it concerns them.
    pub is_certain: bool,
    /// The revision that has it.
    revision: u64,
    /// The groups for which it counts, if it may do other things for others.
    groups: String,
}

impl SiteChange {
    /// Whether any rule or template may use it, as they may a value, a secret, a variable or the members of a group.
    pub fn is_indirect(&self) -> bool {
        !self.groups.is_empty()
    }
}

/// One of two revisions.
struct Side {
    outline: Arc<Outline>,
    /// For each rule: a digest of its text, without its place and its class.
    digests: Vec<u64>,
    policy_files: BTreeSet<BString>,
}

/// The changed golden files and values of one class.
#[derive(Default)]
struct ClassChanges {
    paths: Vec<BString>,
    /// The classes that their changes define, as far as the policy asks for them.
    triggers: Vec<BString>,
    /// The digests of the rules that watch them.
    watchers: HashSet<u64>,
}

/// What differs between two revisions.
struct Difference {
    old: Side,
    new: Side,
    /// By the name of the class in lower case.
    by_class: HashMap<String, ClassChanges>,
    /// The classes among them that belong to no host and no group.
    public_classes: Vec<BString>,
    /// The keys of `by_class` for what a role has only on some systems, each with that role.
    variants: BTreeMap<String, BString>,
    /// The digests of the plain `copy` rules that name a changed file.
    copiers: HashSet<u64>,
    /// Variables, and files that all hosts get and that the outline has not read.
    shared: Vec<String>,
    /// The kinds that were found, by all that a kind depends on.
    kinds: HashMap<String, usize>,
}

pub(crate) struct Changes<'a> {
    master: &'a Master,
    plan: &'a Plan,
    /// The changes that a report can name.
    max_named: usize,
    differences: HashMap<(u64, u64), Difference>,
    numbers: HashMap<SiteChange, usize>,
    pub all: Vec<SiteChange>,
    kind_numbers: HashMap<Vec<usize>, usize>,
    /// For each kind: the numbers of its changes, in order.
    pub kinds: Vec<Vec<usize>>,
}

impl Side {
    fn of(tree: &TreeState, contents: &Contents) -> Side {
        let mut inputs = Inputs::frozen(tree, contents);
        let outline = inputs.outline("cfagent.conf");
        let digest = |rule: &Rule| {
            let rule = Rule {
                class: ClassExpr::any(),
                ..rule.clone()
            };
            let mut hasher = DefaultHasher::new();
            format!("{:?}", rule.without_positions()).hash(&mut hasher);
            hasher.finish()
        };
        Side {
            digests: outline.all_rules().map(digest).collect(),
            policy_files: inputs.texts.into_keys().collect(),
            outline,
        }
    }

    /// The rules that a host has or may have, each with its digest.
    fn rules<'a>(&'a self, host: &'a HostClasses<'_>) -> impl Iterator<Item = (&'a Rule, u64, Membership)> {
        self.outline
            .all_rules()
            .zip(&self.digests)
            .zip(self.outline.memberships_of_rules(host))
            .map(|((rule, digest), applies)| (rule, *digest, applies))
            .filter(|(.., applies)| *applies != Membership::No)
    }

    /// The paths that rules name, on a host or below the master's tree, each with the digest of its rule.
    fn paths(&self, named: impl Fn(&Rule) -> Vec<&BString>) -> Vec<(BString, u64)> {
        let paths = self.outline.all_rules().zip(&self.digests).flat_map(|(rule, digest)| {
            named(rule)
                .into_iter()
                .map(|path| (self.outline.expand(path.as_bstr()), *digest))
        });
        paths
            .map(|(path, digest)| {
                (
                    path.rsplit_str("/cfengine_master/").next().unwrap_or_default().into(),
                    digest,
                )
            })
            .collect()
    }
}

/// The digests of the rules that name a path, or one above it. What follows a variable or a wildcard may be anything.
pub(crate) fn covering<'a>(named: &'a [(BString, u64)], path: &'a [u8]) -> impl Iterator<Item = u64> {
    let covers = |named: &BString| match named.find_byteset("$*?[") {
        Some(end) => end > 0 && path.starts_with(&named[..end]),
        None => path
            .strip_prefix(named.trim_end_with(|c| c == '/'))
            .is_some_and(|rest| matches!(rest, [] | [b'/', ..])),
    };
    named
        .iter()
        .filter(move |(named, _)| covers(named))
        .map(|(_, digest)| *digest)
}

/// The classes in a policy that the members of the download at this place may define.
fn classes_of_members(outline: &Outline, place: &[u8]) -> Vec<BString> {
    let prefix = canonify([place.strip_prefix(b"/").unwrap_or(place), b"/"].concat());
    outline
        .asked_classes()
        .filter(|class| class.starts_with(&prefix) && class.ends_with(b"_changed"))
        .cloned()
        .collect()
}

fn place_of_rule(rule: &Rule) -> String {
    format!("{}:{}", short_policy_name(&rule.pos.file), rule.pos.line)
}

/// [`SiteChange::name`] for a rule.
pub(crate) fn name_of_rule(rule: &Rule) -> String {
    format!("the rule at {}", place_of_rule(rule))
}

fn differs_on_hosts(path: &[u8], [old, new]: [Option<&TreeObject>; 2]) -> bool {
    let is_directory = [old, new].iter().flatten().all(|object| object.kind == ObjectKind::Dir);
    !is_directory
        && !MASTER_ONLY.iter().any(|own| own.as_bytes() == path)
        && old.zip(new).is_none_or(|(old, new)| old.differs_on_hosts(new, path))
}

/// The classes that no rollout can choose: every agent has them, or they depend on the time.
fn fixed_class(class: &BStr) -> Option<Membership> {
    if class == "linux" || class.starts_with(b"dsau_") {
        return Some(Membership::Yes);
    }
    is_time_class(class).then_some(Membership::No)
}

impl Difference {
    fn of(master: &Master, targets: &Targets, from: u64, to: u64) -> Difference {
        let load = |number| {
            master
                .push_log()
                .map(|log| log.tree_or_empty(number))
                .unwrap_or_default()
        };
        let trees = [load(from), load(to)];
        let contents = master.contents();
        let [old, new] = trees.each_ref().map(|tree| Side::of(tree, &contents));
        let mut shared: Vec<_> = old
            .outline
            .changed_variables(&new.outline)
            .into_iter()
            .map(|name| format!("the variable {name}"))
            .collect();

        let mut by_class = HashMap::<_, ClassChanges>::new();
        let mut public_classes = BTreeSet::new();
        let mut copiers = HashSet::new();
        let watched = new.paths(|rule| Vec::from_iter(rule.attrs.all("watch").map(|watch| &watch.value)));
        let copied = new.paths(|rule| {
            let is_plain_copy = rule.section == Section::Copy && rule.attrs.get("classdirs").is_none();
            Vec::from_iter(is_plain_copy.then_some(&rule.promiser))
        });

        let mut variants = BTreeMap::new();
        for (path, _) in trees[0].changes(&trees[1]) {
            if !differs_on_hosts(&path, trees.each_ref().map(|tree| tree.get(&path))) {
                continue;
            }

            // The other files of a role count through its rules.
            let in_role = trees.iter().find_map(|tree| tree.role_path(&path));
            let in_role = in_role.filter(|path| matches!(path.part, RolePart::Defaults | RolePart::Files(_)));
            if let Some(class) = class_of(path.as_bstr()).or(in_role.map(|path| path.role.into())) {
                let mut key = class_name(class);
                if let Some(variant) = in_role.and_then(|path| path.variant) {
                    key = format!("{key}.{variant}");
                    variants.insert(key.clone(), class.into());
                }

                let changes = by_class.entry(key).or_default();
                if let Some(place) = place_of(&path) {
                    let triggers = dsau_policy::changed_classes(place);
                    changes
                        .triggers
                        .extend(triggers.filter(|class| new.outline.asks_for(class.as_bstr())));
                    changes.watchers.extend(covering(&watched, place));

                    // Any member of a download may have changed.
                    changes.watchers.extend(
                        watched
                            .iter()
                            .filter(|(named, _)| matches!(named.strip_prefix(place), Some([b'/', ..])))
                            .map(|(_, digest)| *digest),
                    );
                    if served_path(&path).is_some() {
                        changes.triggers.extend(classes_of_members(&new.outline, place));
                    }
                }
                changes.paths.push(path.clone());
                public_classes
                    .extend((!targets.registry.private.contains(&class_name(class))).then(|| class.to_owned()));
            }

            match path.strip_prefix(b"inputs/").map(ByteSlice::as_bstr) {
                Some(name) if old.policy_files.contains(name) || new.policy_files.contains(name) => {}
                None if path == crate::history::MEMBERS => shared.push("the members of groups".into()),
                Some(_) => shared.push(path.to_string()),
                None => copiers.extend(covering(&copied, served_path(&path).unwrap_or(&path))),
            }
        }

        let public_classes = public_classes.into_iter().collect();
        Difference {
            old,
            new,
            by_class,
            public_classes,
            variants,
            copiers,
            shared,
            kinds: HashMap::new(),
        }
    }

    /// The classes with changed files that a host has or may have.
    fn classes(&self, host: KnownHost<'_>, sides: &[HostClasses<'_>; 2]) -> BTreeMap<String, Membership> {
        let own = own_directories(host)
            .into_iter()
            .chain(["all".into()])
            .map(|class| (class, Membership::Yes));
        let groups = sides
            .iter()
            .flat_map(|side| side.groups().possible())
            .map(|(group, is)| (class_name(group), is));

        let public = self
            .public_classes
            .iter()
            .map(|class| (class_name(class), sides[1].has(canonify(class).as_bstr())));
        let variants = self
            .variants
            .iter()
            .map(|(key, role)| (key.clone(), sides[1].has(role.as_bstr()).min(Membership::Unknown)));

        let mut classes = BTreeMap::new();
        for (class, is) in own.chain(groups).chain(public).chain(variants) {
            if is != Membership::No && self.by_class.contains_key(&class) {
                classes
                    .entry(class)
                    .and_modify(|known| *known = is.max(*known))
                    .or_insert(is);
            }
        }
        classes
    }

    /// `add` gets the name of each change of a host, its evidence, whether it is certain, and whether it depends on the groups.
    fn list(
        &self,
        host: KnownHost<'_>,
        sides: &[HostClasses<'_>; 2],
        max_named: usize,
        add: &mut dyn FnMut(String, Evidence, Membership, bool),
    ) {
        let classes = self.classes(host, sides);
        for (class, applies) in &classes {
            let paths = &self.by_class[class].paths;
            // A report does not name that many changes.
            if paths.len() > max_named {
                add(format!("the files of {class}"), Evidence::Effect, *applies, true);
                continue;
            }
            for path in paths {
                let place = place_of(path);
                let evidence = place.map_or(Evidence::Effect, |place| Evidence::Object(place.into()));
                add(path.to_string(), evidence, *applies, place.is_none());
            }
        }

        let changed = || classes.keys().map(|class| &self.by_class[class]);
        self.shared
            .iter()
            .for_each(|name| add(name.clone(), Evidence::Effect, Membership::Yes, true));
        let [before, after] = sides
            .each_ref()
            .map(|side| BTreeSet::from_iter(side.groups().possible().map(|(group, _)| group)));
        for group in before.symmetric_difference(&after) {
            add(
                format!("the members of {group}"),
                Evidence::Effect,
                Membership::Yes,
                true,
            );
        }

        // A rule that a changed file triggers counts as a new one.
        let triggers: HashSet<&BStr> = changed()
            .flat_map(|class| &class.triggers)
            .map(|class| class.as_bstr())
            .collect();
        let other = |class: &BStr| fixed_class(class).or(triggers.contains(class).then_some(Membership::Yes));
        let triggered = self.new.outline.classes_with(host, &other);
        let mut gone = HashMap::<_, _>::from_iter(self.old.rules(&sides[0]).map(|(rule, digest, _)| (digest, rule)));
        let had: HashSet<u64> = gone.keys().copied().collect();

        for (rule, digest, applies) in self.new.rules(&triggered) {
            gone.remove(&digest);
            let uses_change = self.copiers.contains(&digest) || changed().any(|class| class.watchers.contains(&digest));
            if uses_change || !had.contains(&digest) {
                let evidence = if applies == Membership::Yes {
                    Evidence::Effect
                } else {
                    Evidence::Rule(place_of_rule(rule))
                };
                add(name_of_rule(rule), evidence, applies, false);
            }
        }

        for rule in gone.values() {
            let name = format!(
                "the removal of the rule for {}",
                rule.promiser.fields().next().unwrap_or_default().as_bstr()
            );
            add(name, Evidence::Effect, Membership::Yes, false);
        }
    }
}

impl<'a> Changes<'a> {
    pub fn new(master: &'a Master, plan: &'a Plan, max_named: usize) -> Self {
        Changes {
            master,
            plan,
            max_named,
            differences: HashMap::new(),
            numbers: HashMap::new(),
            all: Vec::new(),
            kind_numbers: HashMap::new(),
            kinds: Vec::new(),
        }
    }

    /// The kind of a host. It has the changes that the host would get in the place of `model`, which is usually the host itself.
    pub fn kind_of(&mut self, host: &str, model: &str) -> usize {
        let from = self.plan.revision_before(model).number;
        let to = self.plan.revision_of(model).number;
        let targets = &self.plan.wanted;
        let name = dsau_base::text::normalized_host_name(host);
        let compare = || Difference::of(self.master, targets, from, to);
        let difference = self.differences.entry((from, to)).or_insert_with(compare);
        let host = targets.registry.known_host(&name);
        let outlines = [&difference.old.outline, &difference.new.outline];
        let sides = outlines.map(|outline| outline.classes_with(host, &fixed_class));
        let [old_groups, groups] = sides
            .each_ref()
            .map(|side| format!("{:?}", Vec::from_iter(side.groups().possible())));
        let asked: BTreeSet<_> = sides[1]
            .own()
            .chain(sides[1].by_alias())
            .filter(|class| outlines.iter().any(|outline| outline.asks_for(class)))
            .collect();

        let addresses: Vec<_> = host
            .addresses
            .iter()
            .filter(|_| outlines.iter().any(|outline| outline.asks_for_addresses()))
            .collect();
        let key = format!(
            "{old_groups} {groups} {asked:?} {addresses:?} {:?}",
            difference.classes(host, &sides)
        );
        if let Some(kind) = difference.kinds.get(&key) {
            return *kind;
        }

        let mut numbers = BTreeSet::new();
        difference.list(
            host,
            &sides,
            self.max_named,
            &mut |name, evidence, applies, depends_on_groups| {
                let change = SiteChange {
                    name,
                    evidence,
                    is_certain: applies == Membership::Yes,
                    revision: to,
                    groups: if depends_on_groups {
                        groups.clone()
                    } else {
                        String::new()
                    },
                };
                numbers.insert(intern(change, &mut self.numbers, &mut self.all));
            },
        );

        let kind = intern(numbers.into_iter().collect(), &mut self.kind_numbers, &mut self.kinds);
        drop(sides);
        difference.kinds.insert(key, kind);
        kind
    }

    /// The listed hosts that had the revision of `model` before the plan.
    pub fn holders(&self, model: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let before = &self.plan.before;
        let wanted = self.plan.wanted.target_of(model).origin();
        before
            .registry
            .identities
            .keys()
            .map(String::as_str)
            .filter(move |name| before.target_of(name).origin() == wanted)
    }
}

/// The position of a value in a list without duplicates, to which it is added if necessary.
fn intern<T: Clone + Eq + Hash>(value: T, positions: &mut HashMap<T, usize>, list: &mut Vec<T>) -> usize {
    *positions.entry(value).or_insert_with_key(|value| {
        list.push(value.clone());
        list.len() - 1
    })
}
