//! What differs between two revisions, and which part of that concerns a host.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bstr::{BStr, BString, ByteSlice};

use super::change::{Evidence, name_of_rule, place_of_rule};
use super::side::{RuleId, RulePaths, Side};
use crate::Master;
use crate::history::{MASTER_ONLY, MEMBERS, ObjectKind, TreeObject, class_name, class_of, place_of};
use crate::registry::names::own_directories;
use crate::staging::targets::Targets;
use dsau_policy::download::served_path;
use dsau_policy::role_paths::RolePart;
use dsau_policy::{HostClasses, KnownHost, Membership, Outline, Section, canonify, changed_classes, is_time_class};

/// The changes from one revision to another, sorted by the hosts that they concern.
pub(super) struct Difference {
    pub old: Side,
    pub new: Side,
    /// The changed files of each class. The key is the name of the class in lower case, or a key of `variants`.
    by_class: HashMap<String, ClassChanges>,
    /// The classes in `by_class` that belong to no host and no group.
    public_classes: BTreeSet<BString>,
    /// The keys `ROLE.VARIANT` of the files that a role has only on some systems, each with its role.
    variants: BTreeMap<String, BString>,
    /// The `copy` rules without class directories whose source has a changed file.
    copiers: HashSet<RuleId>,
    /// The names of the changes that concern all hosts: variables, and files of `inputs` that are no policy.
    shared: Vec<String>,
}

/// The changed golden files and values of one class.
#[derive(Default)]
struct ClassChanges {
    paths: Vec<BString>,
    /// The `_changed` classes that the files define, as far as the policy asks for them.
    triggers: Vec<BString>,
    /// The rules that watch the files.
    watchers: HashSet<RuleId>,
}

/// Takes each change of a host: its name, its evidence, whether the host surely has it, and how it acts.
pub(super) type AddChange<'a> = dyn FnMut(String, Evidence, Membership, Acts) + 'a;

#[derive(Clone, Copy)]
pub(super) enum Acts {
    /// The change is one of a file or a rule, which does the same on each host.
    Directly,
    /// The change acts through the rules and templates that use it, which differ between groups.
    Indirectly,
}

/// Decides the classes that are the same for all hosts of a rollout. Every agent has `linux` and `dsau_*`, and a time class such as `Hr03`
/// is taken not to hold. Returns `None` for any other class.
pub(super) fn fixed_class(class: &BStr) -> Option<Membership> {
    if class == "linux" || class.starts_with(b"dsau_") {
        return Some(Membership::Yes);
    }
    is_time_class(class).then_some(Membership::No)
}

fn differs_on_hosts(path: &[u8], [old, new]: [Option<&TreeObject>; 2]) -> bool {
    let is_directory = [old, new].iter().flatten().all(|object| object.kind == ObjectKind::Dir);
    !is_directory
        && !MASTER_ONLY.iter().any(|name| name.as_bytes() == path)
        && old.zip(new).is_none_or(|(old, new)| old.differs_on_hosts(new, path))
}

impl ClassChanges {
    /// Adds a changed path of the tree, with the classes that it triggers and the rules that watch it.
    fn add(&mut self, path: &BString, outline: &Outline, watched: &RulePaths) {
        self.paths.push(path.clone());
        let Some(place) = place_of(path) else { return };

        self.triggers
            .extend(changed_classes(place).filter(|class| outline.asks_for(class.as_bstr())));
        self.watchers.extend(watched.covering(place));

        // If the file stands for a download, any member below it may have changed. So the rules that watch a path below it count too,
        // and so do the `_changed` classes of such paths.
        self.watchers.extend(watched.below(place));
        if served_path(path).is_some() {
            let prefix = canonify([place.trim_prefix(b"/"), b"/"].concat());
            let of_members = outline
                .asked_classes()
                .filter(|class| class.starts_with(&prefix) && class.ends_with(b"_changed"));
            self.triggers.extend(of_members.cloned());
        }
    }
}

impl Difference {
    pub fn of(master: &Master, targets: &Targets, from: u64, to: u64) -> Difference {
        let trees = [from, to].map(|number| master.tree_or_empty(number));
        let contents = master.contents();
        let [old, new] = trees.each_ref().map(|tree| Side::of(tree, &contents));

        let watched = new.paths(|rule| rule.watched_paths().collect());
        let copied = new.paths(|rule| match rule.section {
            Section::Copy if !rule.has_class_dirs() => vec![rule.promiser.as_bstr()],
            _ => Vec::new(),
        });

        let mut shared: Vec<_> = old
            .outline
            .changed_variables(&new.outline)
            .into_iter()
            .map(|name| format!("the variable {name}"))
            .collect();
        let mut by_class = HashMap::<_, ClassChanges>::new();
        let mut public_classes = BTreeSet::new();
        let mut copiers = HashSet::new();
        let mut variants = BTreeMap::new();

        // Sort each changed path by whom it concerns: the hosts of a class, all hosts, or those with a rule that copies it.
        for (path, _) in trees[0].changes(&trees[1]) {
            if !differs_on_hosts(&path, trees.each_ref().map(|tree| tree.get(&path))) {
                continue;
            }

            // The defaults and golden files of a role belong to the class of its name. Its other files count through its rules.
            let in_role = trees
                .iter()
                .find_map(|tree| tree.role_path(&path))
                .filter(|path| matches!(path.part, RolePart::Defaults | RolePart::Files(_)));
            if let Some(class) = class_of(path.as_bstr()).or(in_role.map(|path| path.role.into())) {
                let mut key = class_name(class);
                if !targets.registry.private.contains(&key) {
                    public_classes.insert(class.to_owned());
                }
                if let Some(variant) = in_role.and_then(|path| path.variant) {
                    key = format!("{key}.{variant}");
                    variants.insert(key.clone(), class.into());
                }
                by_class.entry(key).or_default().add(&path, &new.outline, &watched);
            }

            match path.strip_prefix(b"inputs/").map(ByteSlice::as_bstr) {
                // A policy file counts through its rules and variables.
                Some(name) if old.policy_files.contains(name) || new.policy_files.contains(name) => {}
                Some(_) => shared.push(path.to_string()),
                None if path == MEMBERS => shared.push("the members of groups".into()),
                None => copiers.extend(copied.covering(served_path(&path).unwrap_or(&path))),
            }
        }

        Difference {
            old,
            new,
            by_class,
            public_classes,
            variants,
            copiers,
            shared,
        }
    }

    /// The keys of `by_class` that a host has or may have. `sides` has the classes of the host in the old and in the new revision.
    pub fn classes(&self, host: KnownHost<'_>, sides: &[HostClasses<'_>; 2]) -> BTreeMap<String, Membership> {
        let [_, after] = sides;
        let own = own_directories(host)
            .into_iter()
            .chain(["all".into()])
            .map(|class| (class, Membership::Yes));
        let groups = sides
            .iter()
            .flat_map(|side| side.groups().possible())
            .map(|(group, membership)| (class_name(group), membership));
        let public = self
            .public_classes
            .iter()
            .map(|class| (class_name(class), after.has(canonify(class).as_bstr())));
        // Only a host knows its system, so a variant is never certain. Memberships are ordered `No < Unknown < Yes`, so `min` turns a
        // `Yes` into `Unknown`.
        let variants = self
            .variants
            .iter()
            .map(|(key, role)| (key.clone(), after.has(role.as_bstr()).min(Membership::Unknown)));

        // If a class is found in several ways, the most certain one counts.
        let mut classes = BTreeMap::new();
        for (class, membership) in own.chain(groups).chain(public).chain(variants) {
            if membership != Membership::No && self.by_class.contains_key(&class) {
                let known = classes.entry(class).or_insert(membership);
                *known = membership.max(*known);
            }
        }
        classes
    }

    /// Gives each change of a host to `add`. A class with more than `max_named` changed files is one change.
    pub fn list(&self, host: KnownHost<'_>, sides: &[HostClasses<'_>; 2], max_named: usize, add: &mut AddChange<'_>) {
        let classes = self.classes(host, sides);
        for (class, &applies) in &classes {
            let paths = &self.by_class[class].paths;
            if paths.len() > max_named {
                add(
                    format!("the files of {class}"),
                    Evidence::Effect,
                    applies,
                    Acts::Indirectly,
                );
                continue;
            }
            for path in paths {
                match place_of(path) {
                    Some(place) => add(
                        path.to_string(),
                        Evidence::Object(place.into()),
                        applies,
                        Acts::Directly,
                    ),
                    None => add(path.to_string(), Evidence::Effect, applies, Acts::Indirectly),
                }
            }
        }

        let [groups_before, groups_after] = sides
            .each_ref()
            .map(|side| BTreeSet::from_iter(side.groups().possible().map(|(group, _)| group)));
        let changed_groups = groups_before
            .symmetric_difference(&groups_after)
            .map(|group| format!("the members of {group}"));
        for name in self.shared.iter().cloned().chain(changed_groups) {
            add(name, Evidence::Effect, Membership::Yes, Acts::Indirectly);
        }

        let changed: Vec<_> = classes.keys().map(|class| &self.by_class[class]).collect();
        self.list_rules(host, &sides[0], &changed, add);
    }

    /// Lists the rules that are new for a host, that use one of its changed files, or that it no longer has.
    fn list_rules(
        &self,
        host: KnownHost<'_>,
        before: &HostClasses<'_>,
        changed: &[&ClassChanges],
        add: &mut AddChange<'_>,
    ) {
        // The triggered classes hold only on the new side, so a rule that a changed file triggers counts as a new one.
        let triggers: HashSet<&BStr> = changed
            .iter()
            .flat_map(|class| &class.triggers)
            .map(|class| class.as_bstr())
            .collect();
        let other_class = |class: &BStr| fixed_class(class).or(triggers.contains(class).then_some(Membership::Yes));
        let after = self.new.outline.classes_with(host, &other_class);

        let mut removed: HashMap<_, _> = self.old.rules(before).map(|(rule, id, _)| (id, rule)).collect();
        let old_ids: HashSet<RuleId> = removed.keys().copied().collect();
        for (rule, id, applies) in self.new.rules(&after) {
            removed.remove(&id);
            let uses_change = self.copiers.contains(&id) || changed.iter().any(|class| class.watchers.contains(&id));
            if uses_change || !old_ids.contains(&id) {
                // If only the host knows whether the rule applies, its report must name this very rule to prove it.
                let evidence = if applies == Membership::Yes {
                    Evidence::Effect
                } else {
                    Evidence::Rule(place_of_rule(rule))
                };
                add(name_of_rule(rule), evidence, applies, Acts::Directly);
            }
        }

        for rule in removed.values() {
            let object = rule.promiser.fields().next().unwrap_or_default().as_bstr();
            let name = format!("the removal of the rule for {object}");
            add(name, Evidence::Effect, Membership::Yes, Acts::Directly);
        }
    }
}
