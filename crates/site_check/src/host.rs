//! One host of a site: its classes, its values, and its policy.
//!
//! The check knows a host only by its name, which decides its groups. Whether it has any other class, such as `debian_13`, only the
//! host itself can tell: that is [`Membership::Unknown`], and the values and files of such a class have [`Rank::Possible`].
//!
//! [`Membership`] is ordered `No < Unknown < Yes`, so `min` is "and" and `max` is "or".

mod declared_values;
mod mistakes;
mod sources;
mod templates;
mod ties;
mod verdict;

use std::cell::OnceCell;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice};

use crate::Site;
use crate::policy::{Loaded, PolicyKey, UNKNOWN};
use crate::tree::ClassNames;
use dsau_base::hosts::HostName;
use dsau_base::template::GoldenTemplate;
use dsau_policy::data::{self, Decider, Instances, Layer, Member, Precedence, Rank, Subgroups, Values};
use dsau_policy::facts::ALWAYS_DEFINED;
use dsau_policy::role_paths::RolePath;
use dsau_policy::{
    ClassExpr, Context, HostClasses, Membership, Outline, PolicyError, Pos, Program, Rule, SiteNames, canonify,
};
use dsau_rules::ModeChange;

pub(super) use sources::{Copied, Source};
pub(super) use templates::Renderings;
pub(super) use verdict::Verdict;

/// Variables that differ from host to host, besides its name.
const FACTS: &[&str] = &[
    "ipaddress",
    "netmask",
    "ipv4",
    "ipv4_1",
    "ipv4_2",
    "ipv4_3",
    "arch",
    "ostype",
    dsau_policy::facts::CODENAME,
    "date",
    "year",
    "month",
    "day",
    "hr",
    "min",
    "allclasses",
];

/// The classes that a host has by its name.
pub(super) fn own_classes(name: &str) -> [BString; 2] {
    HostName::new(name).own_classes().map(BString::from)
}

/// The class that selects a file of values: `debian_13` for `roles/nginx/defaults.debian_13.toml`.
pub(super) fn class_of_values(name: &[u8]) -> &BStr {
    RolePath::of(name).map_or(name.into(), |path| path.variant.unwrap_or(path.role).into())
}

/// Whether `pos` is in one of the files that were read for `program`.
fn has_read(program: &Program, pos: &Pos) -> bool {
    program.files.iter().any(|file| file.as_os_str() == &*pos.file)
}

pub(super) struct Host<'s> {
    pub site: &'s Site,
    name: &'s str,
    classes: HostClasses<'s>,
    key: PolicyKey,
}

/// A file such as `values/debian_13.toml` belongs to a class that only the host can evaluate. This says which of those classes the host
/// is assumed to have, and so which of their values are used.
#[derive(Clone, Copy)]
pub(super) enum Assumed<'c> {
    None,
    One(&'c BStr),
    /// As `One`, for all files of one class: those of the site, and the defaults of roles.
    Class(&'c BStr),
    /// The values of all those classes are used, but only for the names that get no value from a class that the host certainly has.
    All,
}

/// The policy of a host, its groups, and their precedence.
pub(super) type Profile = (PolicyKey, Vec<(BString, Membership)>, Subgroups);

/// The policy of a host with its values.
pub(super) struct Prepared {
    pub rules: Vec<Rule>,
    pub context: Context,
    errors: Vec<PolicyError>,
    /// The action sequence has `files`.
    pub has_files: bool,
    /// See [`Host::find_mistakes`].
    mistakes: OnceCell<Verdict>,
}

impl Prepared {
    /// What the attribute `mode=` of a rule asks for, if it has a valid one.
    pub fn mode_change(&self, rule: &Rule) -> Option<ModeChange> {
        let mode = rule.attrs.get("mode")?;
        ModeChange::of(&self.context.expand(mode.value.as_bstr()))
    }

    /// The rules except those that could not be made from their values.
    pub fn valid_rules(&self) -> impl Iterator<Item = &Rule> {
        self.rules
            .iter()
            .filter(|rule| rule.origin.as_ref().is_none_or(|origin| origin.error.is_none()))
    }
}

impl Site {
    /// Adds the values that list the members of groups, with placeholders for their addresses.
    pub(super) fn add_members(&mut self) {
        // The groups whose members a template or a rule uses, each with the first file that does.
        let used_groups: Vec<_> = self
            .tree
            .member_groups
            .iter()
            .filter(|(group, _)| *group == "all" || self.groups.contains(*group))
            .collect();
        let Some((_, file)) = used_groups.first() else { return };

        let place = self.tree.name(file);
        let mut members: BTreeMap<String, Vec<Member>> = used_groups
            .iter()
            .map(|(group, _)| ((*group).clone(), Vec::new()))
            .collect();
        let mut hosts: Vec<&String> = self.hosts.iter().collect();
        hosts.sort();
        for name in hosts {
            let classes = self.classes_of(name);
            for (group, members) in &mut members {
                if classes.group(group.as_str().into()) != Some(Membership::No) {
                    members.push(Member {
                        name: name.clone(),
                        address: format!("<address-of-{name}>"),
                    });
                }
            }
        }

        self.tree.needs_staging.get_or_insert((place, "the members of groups"));
        let layer = Layer::parse("(members)", data::members_file(&members).as_bytes());
        self.tree.add_layer("all".into(), layer);
    }

    /// Whether a template may do more with the name of its host than print it, for example compare it. That is assumed if the success of
    /// its rendering may depend on that name, on the class of a host, or on any variable of the policy, which may contain the name.
    /// A derived value that uses one of these always counts.
    pub(super) fn has_template_for_names(&self) -> bool {
        let formula_inputs = self
            .tree
            .valid_layers()
            .flat_map(Layer::formula_inputs)
            .map(|(_, name)| name);
        self.tree
            .templates()
            .flat_map(GoldenTemplate::arguments)
            .chain(formula_inputs)
            .any(|name| {
                let is_variable = ["host", "fqhost", "domain"].contains(&name) || self.outline.assigns(name);
                is_variable || self.host_classes.contains(name.as_bytes().as_bstr())
            })
    }
}

impl<'s> Host<'s> {
    /// A host that may share its policy with similar hosts, which saves loading the policy for each.
    pub fn shared(site: &'s Site, name: &'s str) -> Self {
        Host::new(site, name, false)
    }

    /// A host whose policy is loaded with its own name.
    pub fn exact(site: &'s Site, name: &'s str) -> Self {
        Host::new(site, name, true)
    }

    fn new(site: &'s Site, name: &'s str, is_exact: bool) -> Self {
        let classes = site.classes_of(name);
        let key = PolicyKey {
            groups: classes
                .groups()
                .possible()
                .filter(|(_, membership)| *membership == Membership::Yes)
                .map(|(group, _)| group.to_string())
                .collect(),
            asked: classes
                .own()
                .chain(classes.by_alias())
                .filter(|class| site.outline.asks_for(class))
                .map(BString::from)
                .collect(),
            name: (is_exact || site.outline.has_variable_imports()).then(|| name.into()),
        };
        Host {
            site,
            name,
            classes,
            key,
        }
    }

    fn profile(&self) -> Profile {
        let groups = self.classes.memberships();
        let groups = groups.possible().map(|(group, membership)| (group.into(), membership));
        (self.key.clone(), groups.collect(), self.classes.subgroups().clone())
    }

    /// Hosts with equal keys have the same verdict. The key is the profile, and those names of the host that make a difference.
    pub fn key(&self) -> (Profile, Vec<BString>) {
        let mut relevant_names: Vec<BString> = self
            .classes
            .own()
            .chain(self.classes.by_alias())
            .filter(|class| self.site.names_matter || self.site.tree.directory_classes.contains(*class))
            .map(BString::from)
            .collect();
        relevant_names.sort();
        (self.profile(), relevant_names)
    }

    /// Whether the host has a class. One that is neither a group nor the name of a host is unknown, because it may come from the
    /// machine, a rule or a module.
    pub fn has(&self, class: &BStr) -> Membership {
        match self.classes.has(class) {
            Membership::No if self.classes.group(class).is_none() && !self.site.host_classes.contains(class) => {
                Membership::Unknown
            }
            _ if class == "linux" || ALWAYS_DEFINED.iter().any(|name| class == name) => Membership::Yes,
            known => known,
        }
    }

    pub fn holds(&self, class: &ClassExpr) -> Membership {
        Membership::of_expression(class, &|name| self.has(name))
    }

    /// How specific a class is for this host. `name` is a name in `values` or `master_files`, or the path of the defaults or files of
    /// a role. `None` if the host does not have the class.
    pub fn rank(&self, name: &[u8]) -> Option<Rank> {
        if let Some(RolePath { role, variant, .. }) = RolePath::of(name) {
            // The host needs both the role and the class of the variant, such as `debian_13`, if the path has one.
            return match self.has(role.into()).min(self.has(variant.unwrap_or("any").into())) {
                Membership::Yes => Some(Rank::Role),
                Membership::Unknown => Some(Rank::Possible),
                Membership::No => None,
            };
        }

        let class = canonify(name);
        match self.has(class.as_bstr()) {
            _ if name == b"all" => Some(Rank::All),
            Membership::No => None,
            Membership::Unknown => Some(Rank::Possible),
            Membership::Yes if own_classes(self.name).contains(&class.to_ascii_lowercase().into()) => Some(Rank::Host),
            Membership::Yes if self.classes.group(class.as_bstr()).is_some() => Some(Rank::Group),
            Membership::Yes if self.site.host_classes.contains(&class) => Some(Rank::Alias),
            Membership::Yes => Some(Rank::System),
        }
    }

    fn precedence(&self) -> Precedence<'_> {
        Precedence::new(self.site.outline.site_rules(), self.classes.subgroups())
    }

    /// The names in a directory that may be classes of this host, each with its rank, sorted by name.
    fn candidates<'n>(&self, names: &'n ClassNames) -> impl Iterator<Item = (Rank, &'n BString)> {
        let groups = self.classes.groups().possible().map(|(group, _)| group);
        let of_this_host = self
            .classes
            .own()
            .chain(self.classes.by_alias())
            .chain(groups)
            .filter_map(|class| names.by_class.get(class))
            .flatten();
        let all: BTreeSet<_> = names.others.iter().chain(of_this_host).collect();
        all.into_iter().filter_map(|name| Some((self.rank(name)?, name)))
    }

    fn class_names(&self, dir: &[u8]) -> Rc<ClassNames> {
        let is_group =
            |class: &BString| self.classes.group(class.as_bstr()).is_some() && class != "all" && class != "any";
        let is_listed = |class: &BString| self.site.host_classes.contains(class) || is_group(class);
        self.site.tree.class_names(dir, &is_listed)
    }

    /// The classes whose values the host gets or may get. A file in `values` is left out if nothing shows that its name is a class:
    /// the name may be misspelled, or that of a host that is not listed.
    fn value_classes(&self) -> Vec<(Rank, BString)> {
        let Site { tree, outline, .. } = self.site;
        let may_be_class = |class: BString| {
            self.classes.has(class.as_bstr()) == Membership::Unknown
                || tree.defined_words.contains(&class)
                || outline.may_set_any_variable()
        };
        let names = self.class_names(b"values");
        self.candidates(&names)
            .filter(|(rank, name)| {
                *rank != Rank::Possible || RolePath::of(name).is_some() || may_be_class(canonify(name))
            })
            .map(|(rank, name)| (rank, name.clone()))
            .collect()
    }

    /// The classes with values that only the host can evaluate.
    pub fn possible_classes(&self) -> Vec<BString> {
        self.value_classes()
            .into_iter()
            .filter(|(rank, _)| *rank == Rank::Possible)
            .map(|(_, class)| class)
            .collect()
    }

    /// As [`Host::possible_classes`], with the defaults of roles by their classes.
    pub fn possible_value_classes(&self) -> BTreeSet<BString> {
        self.possible_classes()
            .iter()
            .map(|name| class_of_values(name).into())
            .collect()
    }

    /// Merges the values of the host. A broken file is an error only if the host gets it for certain, or is assumed to.
    pub fn values(&self, assumed: Assumed<'_>) -> Result<Values, Vec<PolicyError>> {
        let mut layers = Vec::new();
        let mut errors = Vec::new();
        for (rank, class) in self.value_classes() {
            // A class that the host certainly has keeps its rank. Of the possible classes, `All` keeps each as possible, `One` gives its
            // class the rank that it would have on the host, and the rest are left out.
            let rank = match assumed {
                _ if rank != Rank::Possible => rank,
                Assumed::All => rank,
                Assumed::One(one) if one == class && RolePath::of(one).is_some() => Rank::Role,
                Assumed::One(one) if one == class => Rank::System,
                Assumed::Class(one) if one == class_of_values(&class) && RolePath::of(&class).is_some() => Rank::Role,
                Assumed::Class(one) if one == class_of_values(&class) => Rank::System,
                Assumed::One(_) | Assumed::Class(_) | Assumed::None => continue,
            };
            for layer in self.site.tree.layers.get(&*class.to_str_lossy()).into_iter().flatten() {
                match layer {
                    Ok(layer) => layers.push((rank, class.to_string(), layer.clone())),
                    Err(error) if rank != Rank::Possible => errors.push(error.clone()),
                    Err(_) => {}
                }
            }
        }

        if errors.is_empty() {
            Values::merge(layers, self.precedence())
        } else {
            Err(errors)
        }
    }

    pub fn survey_policies(&self) -> [Program; 3] {
        self.site.survey_policies(&self.key, self.name)
    }

    pub fn policy(&self) -> Loaded {
        self.site.policy(&self.key, self.name)
    }

    pub fn rules_of_unnamed_sections(&self) -> Vec<Rule> {
        let Ok(program) = &*self.policy() else {
            return Vec::new();
        };
        let runs = |rule: &&Rule| {
            program.unnamed_sections.contains(&rule.section) && self.holds(&rule.class) != Membership::No
        };
        program.rules.iter().filter(runs).cloned().collect()
    }

    /// Puts the name and the classes of this host into a context that may have been loaded for a similar host.
    fn personalize(&self, context: &mut Context) {
        let loaded_for = context.get("fqhost").unwrap_or_default().to_string();
        if loaded_for != self.name {
            let is_host = |class: &BString| self.site.host_classes.contains(class);
            for class in own_classes(&loaded_for).iter().filter(|class| is_host(class)) {
                context.undefine(class);
            }
            for class in own_classes(self.name).iter().filter(|class| is_host(class)) {
                context.define(class);
            }
            context.set("host", HostName::new(self.name).short());
            context.set("fqhost", self.name);
        }
    }

    /// Makes the rules of the host from its policy and values. Hosts that differ only in their golden files share the result.
    pub fn prepare(&self) -> Result<Rc<Prepared>, Vec<PolicyError>> {
        let prepare = || self.prepare_with(Assumed::All).map(Rc::new);
        // A host gets a result of its own if names make a difference on this site. So does a host that is listed by its address, because
        // its real name may be that of any other host.
        let has_own_rules = self.site.names_matter || self.name.parse::<IpAddr>().is_ok();
        let has_own_values_or_triggers = || {
            let mut name_classes = self.classes.own().chain(self.classes.by_alias());
            name_classes.any(|class| self.site.survey().rule_classes.contains(class))
        };
        if has_own_rules || has_own_values_or_triggers() {
            return prepare();
        }
        Ok(match self.site.prepared.borrow_mut().entry(self.profile()) {
            Entry::Occupied(known) => Rc::clone(known.get()),
            Entry::Vacant(place) => Rc::clone(place.insert(prepare()?)),
        })
    }

    /// Prepares the rules in the files that the host imports under classes that only it can evaluate. `None` if there are none.
    pub fn prepare_undecided(&self, prepared: &Prepared) -> Option<Prepared> {
        let policy = self.policy();
        let of_all_classes = self.site.survey().main().next()?;
        let Ok(program) = &*policy else { return None };
        if self.site.outline.has_variable_imports() {
            return None;
        }

        let is_undecided =
            |rule: &&Rule| self.holds(&rule.class) == Membership::Unknown && !has_read(program, &rule.pos);
        let rules: Vec<_> = of_all_classes.rules.iter().filter(is_undecided).cloned().collect();
        if rules.is_empty() {
            return None;
        }
        Some(Prepared {
            rules: self.instantiate(program, rules, &prepared.context, Assumed::All).rules,
            context: prepared.context.clone(),
            errors: Vec::new(),
            mistakes: OnceCell::new(),
            ..*prepared
        })
    }

    /// Puts the values into the rules, and drops those that `when=` switches off.
    fn instantiate(&self, program: &Program, rules: Vec<Rule>, context: &Context, assumed: Assumed<'_>) -> Instances {
        let mut uncertain = BTreeSet::new();
        if matches!(assumed, Assumed::All) && rules.iter().any(Rule::has_conditions) {
            for class in self.possible_classes() {
                let layers = self.site.tree.layers.get(&*class.to_str_lossy()).into_iter().flatten();
                uncertain.extend(layers.flatten().flat_map(|layer| layer.dotted_names()));
            }
        }

        let mut instances = data::instantiate(program, rules, context, Decider::Check(&uncertain));
        instances.rules.retain(|rule| !rule.is_switched_off());
        instances
    }

    /// The variables and classes of this host, and its values with the derived ones evaluated.
    fn context_with(&self, program: &Program, assumed: Assumed<'_>) -> Result<Context, Vec<PolicyError>> {
        let mut context = program.context.clone();
        if self.site.names_matter {
            self.personalize(&mut context);
            for name in FACTS.iter().filter(|name| !self.site.has_value(name)) {
                context.set(*name, UNKNOWN);
            }
        }

        context.set_values(self.values(assumed)?);
        let mut unknown = context.values().foreign_inputs();
        // A class that only the host can evaluate may choose the branch of a formula.
        let is_possible_class = |name: &str| !context.is_set(name) && Outline::is_hard_class(name.into());
        unknown.retain(|name| self.is_unknown(name, &context) || is_possible_class(name));
        data::derive(&mut context, Some(&unknown))?;
        Ok(context)
    }

    /// As [`Host::values`], with the derived values evaluated.
    pub fn evaluated_values(&self, assumed: Assumed<'_>) -> Result<Values, Vec<PolicyError>> {
        match self.values(assumed)? {
            values if !values.has_derived_values() => Ok(values),
            _ => match &*self.policy() {
                Ok(program) => Ok(self.context_with(program, assumed)?.values().clone()),
                Err(errors) => Err(errors.clone()),
            },
        }
    }

    pub fn prepare_with(&self, assumed: Assumed<'_>) -> Result<Prepared, Vec<PolicyError>> {
        let policy = self.policy();
        let program: &Program = policy.as_ref().as_ref().map_err(Clone::clone)?;
        let context = self.context_with(program, assumed)?;
        let rules = program
            .rules
            .iter()
            .filter(|rule| self.holds(&rule.class) != Membership::No)
            .cloned()
            .collect();
        let instances = self.instantiate(program, rules, &context, assumed);
        Ok(Prepared {
            rules: instances.rules,
            context,
            errors: instances.errors,
            mistakes: OnceCell::new(),
            has_files: program.sequence.iter().any(|entry| entry.is_of("files")),
        })
    }
}
