//! Checks a whole site for all its hosts, without a master, a network or a command: `cfrun --check`.
//!
//! What only a host can tell is left open. A rule or template under such a class is wrong only if it is wrong for all hosts that may
//! have the class.
//!
//! | file | owns |
//! |---|---|
//! | `tree` | the files of the site |
//! | `policy` | the policy of a host, with placeholders for what it asks of the machine |
//! | `host` | the values, rules and golden files of a host |
//! | `output` | the golden files of a host as it would install them |

mod host;
mod output;
mod policy;
mod tree;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::path::Path;

use bstr::{BString, ByteSlice};

use dsau_base::hosts::CfrunHosts;
use dsau_policy::{HostClasses, Outline, PolicyError, Pos, Rule, STRICT_SITE};
use host::Host;
use policy::Policies;
use tree::Tree;

/// An error, and the hosts that it concerns. None: the site as a whole.
pub struct Problem {
    pub error: PolicyError,
    pub hosts: Vec<String>,
}

pub struct Site {
    tree: Tree,
    outline: Outline,
    groups: BTreeSet<String>,
    hosts: Vec<String>,
    /// On a strict site: the names that `cfrun.hosts` declares.
    aliases: HashMap<String, Vec<String>>,
    /// The classes of the names of all hosts.
    host_classes: HashSet<BString>,
    /// Hosts that differ only in their names may differ in their errors.
    names_matter: bool,
    policies: Policies,
    renderings: RefCell<host::Renderings>,
}

/// What holds for all hosts that have the same classes and files.
#[derive(Default)]
struct Verdict {
    errors: Vec<PolicyError>,
    /// Errors under classes that only the host can evaluate, each with its rule or template.
    doubts: Vec<(Pos, PolicyError)>,
    /// The rules and templates under such classes that have no error.
    passed: Vec<Pos>,
}

impl Site {
    /// `dir` has `inputs`. Messages name files by their paths below it.
    pub fn read(dir: &Path, hosts: Vec<String>) -> io::Result<Site> {
        let mut tree = Tree::read(dir)?;
        let outline = Outline::read("cfagent.conf", &mut tree);
        let lines = CfrunHosts::read(&dir.join("inputs/cfrun.hosts"))
            .ok()
            .filter(|_| outline.is_strict());
        let aliases = HashMap::from_iter(
            lines
                .into_iter()
                .flat_map(|list| list.hosts)
                .map(|host| (host.name, host.aliases)),
        );
        let names = hosts.iter().chain(aliases.values().flatten());
        let (groups, host_classes) = (outline.groups(), names.flat_map(|name| host::own_classes(name)));
        let mut site = Site {
            host_classes: host_classes
                .filter(|class| class != "all" && !groups.contains(&*class.to_str_lossy()))
                .collect(),
            groups,
            aliases,
            names_matter: false,
            policies: Policies::default(),
            renderings: RefCell::default(),
            tree,
            outline,
            hosts,
        };
        site.add_members();
        if site.outline.is_strict() {
            site.tree
                .needs_staging
                .get_or_insert((STRICT_SITE.into(), "strict sites"));
        }
        site.names_matter = site.tree.has_variable_index || site.has_template_for_names();
        Ok(site)
    }

    /// The place of the first use of something that only a master with staging provides, and what that is.
    pub fn needs_staging(&self) -> Option<(&str, &'static str)> {
        self.tree
            .needs_staging
            .as_ref()
            .map(|(place, what)| (place.as_str(), *what))
    }

    fn classes_of<'s>(&'s self, name: &'s str) -> HostClasses<'s> {
        self.outline
            .classes_by_name(name, self.aliases.get(name).map_or(&[], Vec::as_slice))
    }

    /// On a site that is not strict: the golden files for which the alphabet decides between two groups.
    pub fn ties(&self) -> Vec<Problem> {
        let (mut by_key, mut problems) = (HashMap::new(), BTreeMap::<_, Problem>::new());
        for name in self.hosts.iter().filter(|_| !self.outline.is_strict()) {
            let host = Host::new(self, name, false);
            let ties = || host.prepare().map(|prepared| host.ties(&prepared)).unwrap_or_default();
            for error in by_key.entry(host.key()).or_insert_with(ties).iter() {
                let (error, hosts) = (error.clone(), Vec::new());
                let problem = problems.entry((error.pos.clone(), error.message.clone()));
                problem.or_insert(Problem { error, hosts }).hosts.push(name.clone());
            }
        }
        problems.into_values().collect()
    }

    /// All errors, in the order of their places.
    pub fn check(&self) -> Vec<Problem> {
        let mut verdicts: HashMap<_, (Verdict, Vec<&String>)> = HashMap::new();
        for name in &self.hosts {
            let host = Host::new(self, name, false);
            let (_, names) = verdicts.entry(host.key()).or_insert_with(|| (host.judge(), Vec::new()));
            names.push(name);
        }
        let passed: BTreeSet<&Pos> = verdicts.values().flat_map(|(verdict, _)| &verdict.passed).collect();
        let mut problems = BTreeMap::<(&Pos, &String), Problem>::new();
        let mut errors = self.tree.errors();
        errors.extend(self.outline.undecided_strict().map(|pos| PolicyError {
            pos: Pos {
                file: self.tree.name(format!("inputs/{}", pos.file).as_bytes()).into(),
                ..pos.clone()
            },
            message: format!("{STRICT_SITE} must be the same for all hosts"),
            hint: Some("set it to on or off under 'control: any::' in cf.main".into()),
            excerpt: None,
        }));
        let whole = errors.iter().map(|error| (error, &[][..]));
        let of_hosts = verdicts.values().flat_map(|(verdict, names)| {
            let doubts = verdict.doubts.iter().filter(|(pos, _)| !passed.contains(pos));
            let errors = verdict.errors.iter().chain(doubts.map(|(_, error)| error));
            errors.map(move |error| (error, names.as_slice()))
        });
        for (error, names) in whole.chain(of_hosts) {
            let new = || Problem {
                error: error.clone(),
                hosts: Vec::new(),
            };
            let problem = problems.entry((&error.pos, &error.message)).or_insert_with(new);
            problem.hosts.extend(names.iter().map(|name| (*name).clone()));
        }
        let mut problems: Vec<Problem> = problems.into_values().collect();
        for problem in &mut problems {
            problem.hosts.sort();
            problem.hosts.dedup();
        }
        problems
    }

    /// Each value of a host at or below a name: its name, its text, and where it comes from. A name that begins with a slash is
    /// a path on the host, and the text is its golden file.
    pub fn explain(&self, name: &str, host: &str) -> Result<Vec<(String, String, String)>, Vec<PolicyError>> {
        if name.starts_with('/') {
            return Host::new(self, host, true).explain_path(Path::new(name));
        }
        Ok(Host::new(self, host, true).values(host::Assumed::None)?.explain(name))
    }

    /// The place of the first rule or template of a host that agents without values would misread.
    pub fn first_use_of_values(&self, host: &str) -> Option<Pos> {
        Host::new(self, host, false).knowing_values(false).first_use_of_values()
    }

    /// The rules that no `actionsequence` names for some host, and that run on a strict site: `FILE:LINE: SECTION: PROMISER`.
    pub fn rules_of_unnamed_sections(&self) -> Vec<String> {
        let mut seen = HashSet::new();
        let hosts = self.hosts.iter().map(|name| Host::new(self, name, false));
        let rules = hosts
            .filter(|host| seen.insert(host.key()))
            .flat_map(|host| host.rules_of_unnamed_sections());
        let line = |rule: Rule| {
            let text = format!(
                "{}:{}: {}: {}",
                rule.pos.file,
                rule.pos.line,
                rule.section.name(),
                rule.promiser
            );
            (rule.pos, text)
        };
        BTreeMap::from_iter(rules.map(line)).into_values().collect()
    }

    /// Whether some host has a value of this name.
    pub fn has_value(&self, name: &str) -> bool {
        self.tree.value_names.contains(name)
    }

    /// Whether a group has values, or a template or rule lists its members.
    pub fn needs_members(&self, group: &str) -> bool {
        self.tree.layers.contains_key(group) || self.tree.member_groups.contains_key(group)
    }

    /// Whether a template has this name in one of its tags.
    pub fn has_template_name(&self, name: &str) -> bool {
        self.tree
            .templates()
            .any(|template| template.names().any(|known| known == name))
    }
}
