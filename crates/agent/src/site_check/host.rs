//! One host of a site: its classes, its values, and whether its rules and templates fit them.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use bstr::{BStr, BString, ByteSlice};

use super::policy::{Loaded, PolicyKey, UNKNOWN};
use super::tree::{ENCRYPTED, Tree};
use super::{Site, Verdict};
use dsau_base::template::{Data, GoldenTemplate};
use dsau_base::text::did_you_mean;
use dsau_policy::data::{self, Layer, Member, Origin, Rank, Rendering, TEMPLATE_SUFFIX, TemplateInput, Values};
use dsau_policy::facts::VALUES_CLASS;
use dsau_policy::{
    ClassExpr, Context, HostClasses, Membership, Outline, PolicyError, Pos, Program, Rule, Section, canonify,
};
use dsau_transfer::fsx::{Kind, any_matches};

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
    "date",
    "year",
    "month",
    "day",
    "hr",
    "min",
    "allclasses",
];

/// The errors of templates by path and data.
pub(super) type Renderings = HashMap<BString, HashMap<Data, Option<PolicyError>>>;

/// The classes that a host has by its name.
pub(super) fn own_classes(name: &str) -> [BString; 2] {
    let short = name.split('.').next().filter(|_| name.parse::<IpAddr>().is_err());
    [name, short.unwrap_or(name)].map(|name| canonify(name.to_ascii_lowercase()))
}

pub(super) struct Host<'s> {
    pub site: &'s Site,
    name: &'s str,
    classes: HostClasses<'s>,
    key: PolicyKey,
}

/// Which of the classes that only the host can evaluate give it values.
#[derive(Clone, Copy)]
pub(super) enum Assumed<'c> {
    None,
    One(&'c BStr),
    /// They fill the gaps that the other classes leave.
    All,
}

/// The policy of a host with its values.
pub(super) struct Prepared {
    pub rules: Vec<Rule>,
    pub context: Context,
    errors: Vec<PolicyError>,
    has_modules: bool,
    /// The action sequence has `files`.
    pub has_files: bool,
}

/// A file or directory that a rule copies.
pub(super) struct Source<'r> {
    pub rule: &'r Rule,
    /// Below the top of the site.
    pub path: BString,
    pub destination: BString,
    pub is_class_directory: bool,
    pub membership: Membership,
}

impl Site {
    /// The members of groups, with placeholders for their addresses.
    pub(super) fn add_members(&mut self) {
        let named = self.tree.member_groups.iter();
        let named: Vec<_> = named
            .filter(|(group, _)| *group == "all" || self.groups.contains(*group))
            .collect();
        let Some((_, file)) = named.first() else { return };
        let place = self.tree.name(file);
        let mut members: BTreeMap<String, Vec<Member>> =
            named.iter().map(|(group, _)| ((*group).clone(), Vec::new())).collect();
        let mut hosts: Vec<&String> = self.hosts.iter().collect();
        hosts.sort();
        for name in hosts {
            let classes = self.outline.classes_by_name(name);
            for (_, members) in members
                .iter_mut()
                .filter(|(group, _)| classes.group(group.as_str().into()) != Some(Membership::No))
            {
                members.push(Member {
                    name: name.clone(),
                    address: format!("<address-of-{name}>"),
                });
            }
        }
        self.tree.needs_staging.get_or_insert((place, "the members of groups"));
        let layer = Layer::parse("(members)", data::members_file(&members).as_bytes());
        self.tree.add_layer("all".into(), layer);
    }

    /// Whether a template does more with the name of its host than to print it. Any variable may contain that name.
    pub(super) fn has_template_for_names(&self) -> bool {
        let mut arguments = self.tree.templates().flat_map(GoldenTemplate::arguments);
        arguments.any(|name| {
            let is_variable = ["host", "fqhost", "domain"].contains(&name) || self.outline.assigns(name);
            is_variable || self.host_classes.contains(name.as_bytes().as_bstr())
        })
    }
}

impl<'s> Host<'s> {
    /// With `is_exact` the policy is its own, not that of a similar host.
    pub fn new(site: &'s Site, name: &'s str, is_exact: bool) -> Self {
        let classes = site.outline.classes_by_name(name);
        let key = PolicyKey {
            groups: classes
                .groups()
                .filter(|(_, is)| *is == Membership::Yes)
                .map(|(group, _)| group.to_string())
                .collect(),
            asked: classes
                .own()
                .filter(|class| site.outline.asks_for(class))
                .map(BString::from)
                .collect(),
            name: (is_exact || site.outline.has_variable_imports()).then(|| name.into()),
            knows_values: true,
        };
        Host {
            site,
            name,
            classes,
            key,
        }
    }

    /// Equal for hosts with the same verdict.
    pub fn key(&self) -> (PolicyKey, Vec<Membership>, Vec<BString>) {
        let groups = self.site.groups.iter().map(|group| self.has(group.as_str().into()));
        let named = self
            .classes
            .own()
            .filter(|class| self.site.names_matter || self.site.tree.directory_classes.contains(*class));
        let mut named: Vec<BString> = named.map(BString::from).collect();
        named.sort();
        (self.key.clone(), groups.collect(), named)
    }

    /// Any class that is neither a group nor the name of a host may come from the machine, a rule or a module.
    fn has(&self, class: &BStr) -> Membership {
        match self.classes.has(class) {
            Membership::No if self.classes.group(class).is_none() && !self.site.host_classes.contains(class) => {
                Membership::Unknown
            }
            _ if class == VALUES_CLASS => Membership::of(self.key.knows_values),
            _ if class == dsau_policy::facts::SERVICES_CLASS || class == "linux" => Membership::Yes,
            known => known,
        }
    }

    pub fn holds(&self, class: &ClassExpr) -> Membership {
        Membership::of_expression(class, &|name| self.has(name))
    }

    /// That of a name in `values` or `master_files`. `None` if the host does not have the class.
    fn rank(&self, name: &[u8]) -> Option<Rank> {
        let class = canonify(name);
        match self.has(class.as_bstr()) {
            _ if name == b"all" => Some(Rank::All),
            Membership::No => None,
            Membership::Unknown => Some(Rank::Possible),
            Membership::Yes if own_classes(self.name).contains(&class.to_ascii_lowercase().into()) => Some(Rank::Host),
            Membership::Yes if self.classes.group(class.as_bstr()).is_some() => Some(Rank::Group),
            Membership::Yes => Some(Rank::System),
        }
    }

    /// The names in a directory that may be classes of this host, from those that are no other host's.
    fn candidates<'n>(&self, names: &'n super::tree::ClassNames) -> impl Iterator<Item = (Rank, &'n BString)> {
        let own = self
            .classes
            .own()
            .filter_map(|class| names.of_hosts.get(class))
            .flatten();
        names
            .others
            .iter()
            .chain(own)
            .filter_map(|name| Some((self.rank(name)?, name)))
    }

    /// Its files of values. One whose name nothing shows to be a class may be misspelled, or that of a host that is not listed.
    fn value_classes(&self) -> Vec<(Rank, BString)> {
        let Site { tree, outline, .. } = self.site;
        let may_be_class = |class: BString| {
            self.classes.has(class.as_bstr()) == Membership::Unknown
                || tree.defined_words.contains(&class)
                || outline.may_set_any_variable()
        };
        let names = tree.class_names(b"values", &self.site.host_classes);
        let all = self
            .candidates(&names)
            .filter(|(rank, name)| *rank != Rank::Possible || may_be_class(canonify(name)));
        all.map(|(rank, name)| (rank, name.clone())).collect()
    }

    /// The classes with values that only the host can evaluate.
    fn possible_classes(&self) -> Vec<BString> {
        let possible = self
            .value_classes()
            .into_iter()
            .filter(|(rank, _)| *rank == Rank::Possible);
        possible.map(|(_, class)| class).collect()
    }

    pub fn values(&self, assumed: Assumed<'_>) -> Result<Values, Vec<PolicyError>> {
        let (mut layers, mut errors) = (Vec::new(), Vec::new());
        for (rank, class) in self.value_classes() {
            let rank = match assumed {
                _ if rank != Rank::Possible => rank,
                Assumed::All => rank,
                Assumed::One(one) if one == class => Rank::System,
                Assumed::One(_) | Assumed::None => continue,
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
            Values::merge(layers)
        } else {
            Err(errors)
        }
    }

    fn policy(&self) -> Loaded {
        self.site.policy(&self.key, self.name)
    }

    /// The policy may be that of a similar host.
    fn personalize(&self, context: &mut Context) {
        let other = context.get("fqhost").unwrap_or_default().to_string();
        if other != self.name {
            let is_host = |class: &BString| self.site.host_classes.contains(class);
            for class in own_classes(&other).iter().filter(|class| is_host(class)) {
                context.undefine(class);
            }
            for class in own_classes(self.name).iter().filter(|class| is_host(class)) {
                context.define(class);
            }
            context.set("host", self.name.split('.').next().unwrap_or_default());
            context.set("fqhost", self.name);
        }
    }

    pub fn prepare(&self) -> Result<Prepared, Vec<PolicyError>> {
        self.prepare_with(Assumed::All)
    }

    fn prepare_with(&self, assumed: Assumed<'_>) -> Result<Prepared, Vec<PolicyError>> {
        let policy = self.policy();
        let program: &Program = policy.as_ref().as_ref().map_err(Clone::clone)?;
        let mut context = program.context.clone();
        if self.site.names_matter {
            self.personalize(&mut context);
            for name in FACTS.iter().filter(|name| !self.site.has_value(name)) {
                context.set(*name, UNKNOWN);
            }
        }
        context.set_values(self.values(assumed)?);
        let rules = program
            .rules
            .iter()
            .filter(|rule| self.holds(&rule.class) != Membership::No);
        let made = data::instantiate(program, rules.cloned().collect(), &context);
        let has_modules = self.site.outline.may_set_any_variable();
        Ok(Prepared {
            rules: made.rules,
            context,
            errors: made.errors,
            has_modules,
            has_files: program.sequence.iter().any(|entry| entry.is_of("files")),
        })
    }

    /// Each rule and template, whether the host has it, and its error.
    fn examine(&self, prepared: &Prepared) -> Vec<(Pos, Membership, Option<PolicyError>)> {
        let rules = prepared.rules.iter().filter(|_| !self.site.tree.layers.is_empty());
        let examined = |rule: &Rule| {
            (
                rule.pos.clone(),
                self.holds(&rule.class),
                self.rule_error(rule, prepared),
            )
        };
        let mut all = Vec::from_iter(rules.map(examined));
        for source in self.sources(prepared) {
            for path in self.templates_of(&source, &prepared.context) {
                let error = self.template_error(path.as_bstr(), &source, prepared);
                all.push((self.site.tree.pos(&path, 1), source.membership, error));
            }
        }
        all
    }

    pub fn judge(&self) -> Verdict {
        let mut verdict = Verdict::default();
        let prepared = match self.prepare() {
            Ok(prepared) => prepared,
            Err(errors) => return Verdict { errors, ..verdict },
        };
        let mut examined = self.examine(&prepared);
        verdict.errors = prepared.errors;
        // An error is none if the values of one class that the host may have remove it.
        for class in self.possible_classes() {
            if examined.iter().any(|(.., error)| error.is_some())
                && let Ok(other) = self.prepare_with(Assumed::One(class.as_bstr()))
            {
                let mut failing = self.examine(&other);
                failing.retain(|(.., error)| error.is_some());
                for (subject, _, error) in &mut examined {
                    error.take_if(|_| failing.iter().all(|(other, ..)| other != subject));
                }
            }
        }
        for (subject, membership, error) in examined {
            match (membership, error) {
                (Membership::Yes, error) => verdict.errors.extend(error),
                (_, Some(error)) => verdict.doubts.push((subject, error)),
                (_, None) => verdict.passed.push(subject),
            }
        }
        verdict
    }

    fn rule_error(&self, rule: &Rule, prepared: &Prepared) -> Option<PolicyError> {
        if let Some(error) = rule.origin.as_ref().and_then(|origin| origin.error.clone()) {
            return Some(error).filter(|error| !error.message.contains(UNKNOWN));
        }
        if let Some(message) = crate::actions::account_error(rule, &prepared.context) {
            let (pos, hint, excerpt) = (rule.pos.clone(), None, None);
            return Some(PolicyError {
                pos,
                message,
                hint,
                excerpt,
            });
        }
        let unknown = data::unknown_references(rule, &prepared.context)
            .into_iter()
            .find(|unknown| {
                let is_meant = !unknown.may_be_foreign
                    || self.site.has_value(unknown.name)
                    || self.similar_value(unknown.name).is_some();
                is_meant && !self.is_unknown(unknown.name, prepared) && !unknown.written.contains_str(UNKNOWN)
            })?;
        Some(PolicyError {
            pos: unknown.pos.clone(),
            message: format!("no value for {}", unknown.written),
            hint: self.hint_for(unknown.name),
            excerpt: None,
        })
    }

    /// Short names, and those in capitals, are similar to too many.
    fn similar_value(&self, name: &str) -> Option<String> {
        let names = self.site.tree.value_names.iter().map(String::as_str);
        did_you_mean(name.as_bytes(), names)
            .filter(|_| name.len() > 4 && name.contains(|c: char| c.is_ascii_lowercase()))
    }

    fn hint_for(&self, name: &str) -> Option<String> {
        let mut layers = self.site.tree.layers.values().flatten().flatten();
        if layers.any(|layer| layer.has_secret(name)) {
            return Some(format!(
                "only other classes have {name}, which has a secret; encrypt one for a class of these hosts"
            ));
        }
        if self.site.has_value(name) {
            return Some(format!(
                "only other classes have {name}; give it a default in values/all.toml"
            ));
        }
        did_you_mean(name.as_bytes(), self.site.tree.value_names.iter().map(String::as_str))
    }

    /// Whether only the host knows a variable: it comes from the machine, its environment, a module, or a line under such a class.
    fn is_unknown(&self, name: &str, prepared: &Prepared) -> bool {
        let is_unknown = |text: BString| prepared.context.expand(text.as_bstr()).contains_str(UNKNOWN);
        FACTS.contains(&name)
            || prepared.context.get(name).map_or_else(
                || {
                    let is_environment = !name.is_empty() && !name.contains(|c: char| c.is_ascii_lowercase());
                    let is_open = is_environment || prepared.has_modules && !self.site.has_value(name);
                    is_open && !prepared.context.has(name) || self.site.outline.may_set(name, &self.classes)
                },
                is_unknown,
            )
    }

    /// In the order of the rules; class directories with the least specific one first.
    pub fn sources<'r>(&self, prepared: &'r Prepared) -> Vec<Source<'r>> {
        let (context, mut all) = (&prepared.context, Vec::new());
        let is_sound = |rule: &&Rule| rule.origin.as_ref().is_none_or(|origin| origin.error.is_none());
        for rule in prepared
            .rules
            .iter()
            .filter(|rule| rule.section == Section::Copy)
            .filter(is_sound)
        {
            let (membership, to) = (self.holds(&rule.class), rule.attrs.get("destination"));
            let switch = rule
                .attrs
                .get("classdirs")
                .map(|attr| context.expand(attr.value.as_bstr()));
            let is_class_directory = switch.and_then(|word| crate::job::boolean(&word)) == Some(true);
            for (from, destination) in context.iterate_tied(
                rule.promiser.as_bstr(),
                to.map(|to| to.value.as_bstr()).unwrap_or_default(),
            ) {
                let Some(path) = in_site(&from) else { continue };
                let source = |path, membership| Source {
                    rule,
                    path,
                    destination: destination.clone(),
                    is_class_directory,
                    membership,
                };
                if !is_class_directory {
                    all.push(source(path, membership));
                    continue;
                }
                let names = self.site.tree.class_names(&path, &self.site.host_classes);
                let mut dirs: Vec<_> = self.candidates(&names).collect();
                dirs.sort();
                for (rank, name) in dirs {
                    let class = canonify(name);
                    // Any other name may be that of a host that is not listed yet, or of no class at all.
                    let is_class = self.classes.has(class.as_bstr()) == Membership::Unknown;
                    if rank != Rank::Possible || is_class {
                        let membership = membership.min(if rank == Rank::Possible {
                            Membership::Unknown
                        } else {
                            Membership::Yes
                        });
                        all.push(source(bstr::join("/", [&path, name]).into(), membership));
                    }
                }
            }
        }
        all
    }

    fn templates_of(&self, source: &Source<'_>, context: &Context) -> Vec<BString> {
        if !source.is_class_directory {
            let is_rendered = source.path.ends_with(TEMPLATE_SUFFIX) && !source.destination.ends_with(TEMPLATE_SUFFIX);
            return Vec::from_iter(is_rendered.then(|| source.path.clone()));
        }
        let is_selected = selection(source.rule, context);
        let templates = Tree::below(&self.site.tree.templates, &source.path).filter(|(name, ..)| is_selected(name));
        templates.map(|(_, path, _)| path.clone()).collect()
    }

    fn with_input<T>(
        &self,
        origin: Option<&Origin>,
        prepared: &Prepared,
        work: impl FnOnce(TemplateInput<'_>) -> T,
    ) -> T {
        let is_unknown = |name: &str| self.is_unknown(name, prepared);
        work(TemplateInput {
            context: &prepared.context,
            origin,
            is_unknown: Some(&is_unknown),
        })
    }

    /// `Ok(None)` for a link or a secret, which only the host resolves.
    fn template(&self, path: &BStr, rule: &Rule) -> Result<Option<&'s GoldenTemplate>, PolicyError> {
        let tree = &self.site.tree;
        let encrypted = BString::from([path, ENCRYPTED].concat());
        let is_behind_link = || {
            path.find_iter("/").any(|end| {
                tree.entries
                    .get(&path[..end])
                    .is_some_and(|entry| entry.kind == Kind::Link)
            })
        };
        match tree.templates.get(path) {
            Some(template) => template.as_ref().map(Some).map_err(Clone::clone),
            None if tree.entries.contains_key(path)
                || tree.entries.contains_key(&encrypted)
                || path.contains(&b'$')
                || is_behind_link() =>
            {
                Ok(None)
            }
            None => Err(PolicyError {
                pos: rule.pos.clone(),
                ..tree.error(path, format!("{} does not exist", tree.name(path)))
            }),
        }
    }

    pub fn render(
        &self,
        path: &BStr,
        source: &Source<'_>,
        prepared: &Prepared,
    ) -> Result<Option<Rendering>, PolicyError> {
        let Some(template) = self.template(path, source.rule)? else {
            return Ok(None);
        };
        let rendered = self.with_input(source.origin(), prepared, |input| input.render(template));
        rendered
            .map(Some)
            .map_err(|error| self.site.tree.template_error(path, error))
    }

    fn template_error(&self, path: &BStr, source: &Source<'_>, prepared: &Prepared) -> Option<PolicyError> {
        let (tree, template) = (&self.site.tree, self.template(path, source.rule).transpose()?);
        let template = match template {
            Ok(template) => template,
            Err(error) => return Some(error),
        };
        let data = match self.with_input(source.origin(), prepared, |input| input.data(template)) {
            Ok(data) => data,
            Err(error) => return Some(tree.template_error(path, error)),
        };
        let mut renderings = self.site.renderings.borrow_mut();
        let error = renderings
            .entry(path.into())
            .or_default()
            .entry(data)
            .or_insert_with_key(|data| {
                let Err(error) = template.render(data) else {
                    return self.misspelled_condition(path, template, data);
                };
                let error = tree.template_error(path, error);
                let name = error
                    .message
                    .strip_prefix("no value for {{")
                    .and_then(|rest| rest.strip_suffix("}}"));
                // What only the host knows may decide which branch is taken, or which key is looked up.
                let is_nowhere = |name: &str| {
                    let top = name.split('.').next().unwrap_or(name);
                    !(top.starts_with('@') || self.site.has_value(top) || self.site.outline.assigns(top))
                };
                if template.arguments().any(|name| data.is_unknown(name)) && !name.is_some_and(is_nowhere) {
                    return None;
                }
                let hint = name.and_then(|name| self.hint_for(name));
                Some(error.with_hint(hint))
            });
        error.clone()
    }

    /// A condition without a value is false, so a misspelled one would go unnoticed.
    fn misspelled_condition(&self, path: &BStr, template: &GoldenTemplate, data: &Data) -> Option<PolicyError> {
        template.conditions().find_map(|(name, line)| {
            let site = self.site;
            let is_class = site.groups.contains(name)
                || site.host_classes.contains(name.as_bytes().as_bstr())
                || Outline::is_hard_class(name.into());
            let is_known = data.has(name)
                || is_class
                || site.has_value(name)
                || site.outline.asks_for(name.into())
                || site.outline.assigns(name);
            let hint = self.similar_value(name).filter(|_| !is_known)?;
            let error = site.tree.error(path, format!("no host has a value for {{{{{name}}}}}"));
            Some(PolicyError {
                pos: site.tree.pos(path, line),
                hint: Some(hint),
                ..error
            })
        })
    }

    pub fn first_use_of_values(mut self) -> Option<Pos> {
        self.key.knows_values = false;
        let prepared = self.prepare().ok()?;
        let is_new = |rule: &&Rule| rule.origin.is_some() || rule.attrs.get("unless").is_some();
        let in_template = || {
            self.sources(&prepared).iter().find_map(|source| {
                let uses_values = |path: &BString| {
                    let template = self.template(path.as_bstr(), source.rule).ok().flatten();
                    let has_value =
                        |template: &GoldenTemplate| template.names().any(|name| prepared.context.values().has(name));
                    !source.is_class_directory || template.is_some_and(has_value)
                };
                let tree = &self.site.tree;
                let own = BString::from([&source.path, ENCRYPTED].concat());
                let files = Tree::below(&tree.entries, &source.path).map(|(_, path, _)| path);
                let mut files = files.chain(tree.entries.get_key_value(&own).map(|(path, _)| path));
                let secret = files
                    .find(|path| tree.has_secrets && path.ends_with(ENCRYPTED))
                    .cloned();
                let mut templates = self.templates_of(source, &prepared.context).into_iter();
                let path = templates.find(uses_values).or(secret)?;
                Some(self.site.tree.pos(&path, 1))
            })
        };
        prepared
            .rules
            .iter()
            .find(is_new)
            .map(|rule| rule.pos.clone())
            .or_else(in_template)
    }
}

impl Source<'_> {
    fn origin(&self) -> Option<&Origin> {
        self.rule.origin.as_deref().filter(|_| !self.is_class_directory)
    }
}

/// Whether a rule copies the file at a path below its source.
pub(super) fn selection(rule: &Rule, context: &Context) -> impl Fn(&BStr) -> bool + use<> {
    let patterns = |name| Vec::from_iter(rule.attrs.all(name).map(|attr| context.expand(attr.value.as_bstr())));
    let [include, exclude, ignore] = ["include", "exclude", "ignore"].map(patterns);
    move |path| {
        let mut above = path.find_iter("/").map(|end| &path[..end]).chain([path]);
        (include.is_empty() || any_matches(&include, path))
            && !any_matches(&exclude, path)
            && !above.any(|path| any_matches(&ignore, path))
    }
}

/// The path below the top of the site, of a path on the master.
fn in_site(path: &[u8]) -> Option<BString> {
    let path = [path, b"/"].concat();
    let start = path.find("/master_files/").map(|at| at + 1);
    let start = start.or_else(|| Some(path.find("/cfengine_master/")? + "/cfengine_master/".len()))?;
    let names = path[start..].split_str("/").filter(|name| !matches!(*name, b"" | b"."));
    Some(bstr::join("/", names).into())
}
