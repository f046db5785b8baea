//! Checks a whole site for all its hosts, without a master, a network or a command: `cfrun --check`.
//!
//! What only a host can tell is left open. A rule or template under such a class is wrong only if it is wrong for all hosts that may
//! have the class.
//!
//! The check first evaluates the site once for each *kind* of host: hosts are of one kind if they have the same policy, groups, values
//! and golden files. It then lints the policy with the imports of all classes, and compares the keys of all values with the names that
//! rules and templates use. Its findings play no part in a run of the agent.
//!
//! | file | owns |
//! |---|---|
//! | `tree` | the files of the site |
//! | `policy` | the policy of a host, with placeholders for what it asks of the machine |
//! | `host` | the values, rules and golden files of a host |
//! | `survey`, `names` | the policy with the files of all classes; what the site says about a name |
//! | `purpose`, `problem` | why a site is checked; one finding with its hosts |
//! | `common` | the findings that concern no single host |
//! | `roles` | the names and directories of roles |
//! | `downloads` | the files that stand for downloads |
//! | `unusable`, `dead_links` | the files that cannot work on a host, or expose a key |
//! | `habits` | the forms that mean something else in other tools |
//! | `releases` | the rules for built releases |
//! | `deploying` | rules that rely on files which only a command brings |
//! | `findings`, `allow` | the one list of findings and their severities; the comments that allow one |
//! | `encrypted` | what a secret shows without the key |
//! | `destinations` | where the copy rules of a host write |
//! | `output` | the golden files of a host as it would install them |
//! | `summary` | what a host gets, for cftest(1) |
//! | `golden_files` | reading the tree of golden files, also for `--lint` |

#![forbid(unsafe_code)]

mod allow;
mod common;
mod dead_links;
mod deploying;
mod destinations;
mod downloads;
mod encrypted;
mod findings;
mod golden_files;
mod habits;
mod host;
mod names;
mod output;
mod policy;
mod problem;
mod purpose;
mod releases;
mod roles;
mod summary;
mod survey;
mod tree;
mod unusable;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::rc::Rc;

use bstr::{BString, ByteSlice};

pub use destinations::HostCopy;
use dsau_base::hosts::{CfrunHost, CfrunHosts, HostName};
use dsau_policy::{HostClasses, Outline, PolicyError, Rule, STRICT_SITE};
use dsau_transfer::fsx::Kind;
pub use golden_files::{check_golden_files, check_uncopied_golden_files};
use host::Host;
use policy::Policies;
pub use problem::SiteFinding;
pub use purpose::{Former, Purpose, Visitor};
pub use summary::{HostFile, HostSummary};
use tree::Tree;

/// A site, and the hosts for which it is checked. The cells are caches, which the check fills as it needs them.
pub struct Site {
    tree: Tree,
    outline: Outline,
    groups: BTreeSet<String>,
    hosts: Vec<String>,
    /// The names and aliases of all listed hosts and of the master, also of those that are not checked.
    known_names: Vec<String>,
    /// `policyhost`, unless it is one of the hosts. A master is usually its own client.
    unlisted_master: Option<String>,
    /// No host is known only by its address.
    has_all_names: bool,
    /// On a strict site: the names that `cfrun.hosts` declares.
    aliases: HashMap<String, Vec<String>>,
    /// The classes of the names of all hosts.
    host_classes: HashSet<BString>,
    /// Whether the name of a host can change its findings, for example because a template compares `host`. If so, hosts that differ only
    /// in their names are checked one by one.
    names_matter: bool,
    policies: Policies,
    /// The prepared policies that hosts share. A host shares one only if it has no values of its own, and `names_matter` is false.
    prepared: RefCell<HashMap<host::Profile, Rc<host::Prepared>>>,
    renderings: RefCell<host::Renderings>,
    survey: OnceCell<survey::Survey>,
    /// The names of the hosts of each kind.
    kinds: OnceCell<Vec<Vec<String>>>,
    copied: RefCell<host::Copied>,
    /// Golden files of equal rank were compared.
    has_compared_files: Cell<bool>,
}

impl Site {
    /// Reads the site in `dir`, the directory that contains `inputs`. Messages name files by their paths below it.
    pub fn read(dir: &Path, hosts: Vec<String>) -> io::Result<Site> {
        let mut tree = Tree::read(dir)?;
        let outline = Outline::read("cfagent.conf", &mut tree);
        tree.add_roles(&outline);

        let listed = CfrunHosts::read(&dir.join("inputs/cfrun.hosts"))
            .unwrap_or_default()
            .hosts;
        let has_name = |host: &CfrunHost| host.name.parse::<IpAddr>().is_err() || !host.aliases.is_empty();
        let has_all_names = !listed.is_empty() && listed.iter().all(has_name);
        let mut seen = HashSet::new();
        let known_names: Vec<_> = listed
            .iter()
            .flat_map(|host| [&host.name].into_iter().chain(&host.aliases))
            .chain(&hosts)
            .cloned()
            .chain(outline.constant("policyhost"))
            .filter(|name| seen.insert(name.clone()))
            .collect();

        let mut aliases = HashMap::new();
        let names_from_master = outline.site_rules().names_from_master;
        if names_from_master {
            aliases.extend(listed.into_iter().map(|host| (host.name, host.aliases)));
        }

        // Collect the names that stand for hosts. Their classes become `host_classes`, except where a group has the same name.
        let mut names: Vec<_> = hosts
            .iter()
            .chain(aliases.values().flatten())
            .map(String::as_str)
            .collect();
        let unlisted_master = outline
            .constant("policyhost")
            .filter(|master| is_unlisted(master, &names));
        if names_from_master {
            names.extend(unlisted_master.as_deref());
        }

        let groups = outline.groups();
        let host_classes = names
            .into_iter()
            .flat_map(host::own_classes)
            .filter(|class| class != "all" && !groups.contains(&*class.to_str_lossy()))
            .collect();

        let mut site = Site {
            host_classes,
            groups,
            aliases,
            known_names,
            has_all_names,
            unlisted_master,
            survey: OnceCell::new(),
            kinds: OnceCell::new(),
            copied: RefCell::default(),
            has_compared_files: Cell::new(false),
            names_matter: false,
            policies: Policies::default(),
            prepared: RefCell::default(),
            renderings: RefCell::default(),
            tree,
            outline,
            hosts,
        };

        site.add_members();
        if site.outline.site_rules().is_strict() {
            site.tree
                .needs_staging
                .get_or_insert((STRICT_SITE.into(), "strict sites"));
        }
        site.names_matter =
            site.tree.has_variable_index || site.has_template_for_names() || site.outline.has_source_by_host();
        Ok(site)
    }

    /// The place of the first use of something that only a master with staging provides, and what that is.
    pub fn needs_staging(&self) -> Option<(&str, &'static str)> {
        self.tree
            .needs_staging
            .as_ref()
            .map(|(place, what)| (place.as_str(), *what))
    }

    /// Whether the findings so far depend on the content of ordinary files: those that are neither policy, values, templates nor
    /// secrets. They do if golden files were compared, or if the policy may have imported such a file through `..` or a link. The search
    /// for stray text does not count.
    pub fn depends_on_contents(&self) -> bool {
        self.has_compared_files.get()
            || self.tree.has_outside_import.get()
            || Tree::below(&self.tree.entries, b"inputs").any(|(.., entry)| entry.kind == Kind::Link)
    }

    fn classes_of<'s>(&'s self, name: &'s str) -> HostClasses<'s> {
        self.outline
            .classes_by_name(name, self.aliases.get(name).map_or(&[], Vec::as_slice))
    }

    /// The names of the hosts, grouped by kind, in a fixed order.
    pub fn kinds(&self) -> &[Vec<String>] {
        self.kinds.get_or_init(|| {
            let mut by_key = HashMap::<_, Vec<String>>::new();
            for name in &self.hosts {
                by_key
                    .entry(Host::shared(self, name).key())
                    .or_default()
                    .push(name.clone());
            }
            // The set sorts the kinds.
            Vec::from_iter(BTreeSet::from_iter(by_key.into_values()))
        })
    }

    /// One host of each kind.
    fn representatives(&self) -> impl Iterator<Item = Host<'_>> {
        self.kinds().iter().map(|names| Host::shared(self, &names[0]))
    }

    /// Each value of a host at or below a name: its name, its text, and where it comes from. A name that begins with a slash is
    /// a path on the host, and the text is its golden file.
    pub fn explain(&self, name: &str, host: &str) -> Result<Vec<(String, String, String)>, Vec<PolicyError>> {
        if name.starts_with('/') {
            return Host::exact(self, host).explain_path(Path::new(name));
        }
        let exact = Host::exact(self, host);
        let values = match exact.evaluated_values(host::Assumed::None) {
            Ok(values) => values,
            // A formula needs the values of a class that only the host can evaluate.
            Err(_) if exact.evaluated_values(host::Assumed::All).is_ok() => exact.values(host::Assumed::None)?,
            Err(errors) => return Err(errors),
        };
        Ok(values.explain(name))
    }

    /// The rules that no `actionsequence` names for some host, and that run on a strict site: `FILE:LINE: SECTION: PROMISER`.
    pub fn rules_of_unnamed_sections(&self) -> Vec<String> {
        let rules = self.representatives().flat_map(|host| host.rules_of_unnamed_sections());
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
}

/// Whether the master is certainly none of the hosts `names`. An address may be that of any listed host.
fn is_unlisted(master: &str, names: &[&str]) -> bool {
    master.parse::<IpAddr>().is_err() && !names.iter().any(|name| HostName::new(master).is_alike(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namesake_is_not_the_master() {
        assert!(is_unlisted("admin.dc1", &["admin.dc2", "web.dc1"]));
        assert!(!is_unlisted("admin.dc1", &["admin.dc2", "ADMIN.dc1."]));
        assert!(!is_unlisted("admin.dc1", &["admin"]));
        assert!(!is_unlisted("admin", &["admin.dc1"]));
        assert!(!is_unlisted("192.0.2.1", &["web"]));
    }
}
