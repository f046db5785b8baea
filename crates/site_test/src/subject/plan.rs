//! What a test needs to know about each of its hosts, as far as the site tells.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bstr::{BString, ByteSlice};

use super::likeness::hosts_named_by;
use super::selection::{folded, kind_of};
use super::tree::{PREPARE, STAND_INS, SiteTree, TESTS};
use super::{ignored, left_out};
use crate::error::TestError;
use dsau_base::hosts::HostName;
use dsau_policy::role_paths::ROLES;
use dsau_policy::test_host::machine_need;
use dsau_policy::{Pos, Section, actions_of};
use dsau_site_check::{HostFile, HostSummary};

/// A release that the library of roles supports. Podman knows where to find it.
pub(crate) const DEFAULT_IMAGE: &str = "debian:13";
/// Of the hosts of one kind that others name, only this many are started. Three make a quorum.
const MAX_NAMED: usize = 3;
const DEFAULT_SCRIPT_SECONDS: u32 = 600;

pub(crate) struct HostPlan {
    /// As `cfrun.hosts` has it.
    pub name: String,
    /// A host is set up after the hosts before it in the list that it names. Hosts of one wave are set up at once.
    pub wave: usize,
    /// The other hosts that its templates or rules name.
    pub named: Vec<String>,
    pub image: String,
    /// Paths below the top of the site.
    pub prepare_scripts: Vec<String>,
    pub use_scripts: Vec<String>,
    pub(super) test_directories: Vec<String>,
    /// The first rule of each service.
    pub services: BTreeMap<String, Pos>,
    /// The units that the site defines or extends, each with the file that does.
    pub units: BTreeMap<String, String>,
    /// The place of each rule that does something, with its class. That is `None` for a rule that a container leaves out.
    pub rules: BTreeMap<String, Option<String>>,
    pub files: Vec<HostFile>,
    /// See [`HostSummary::possible_values`].
    pub possible_values: Vec<(String, BString)>,
    /// The encrypted files that it gets, as golden files or as values.
    pub secrets: BTreeSet<String>,
    /// The account to which the master logs in; `None` if no login is needed.
    pub login: Option<String>,
}

pub(crate) struct Plan {
    /// In the order of `cfrun.hosts`.
    pub hosts: Vec<HostPlan>,
    pub master_image: String,
    pub ids: BTreeSet<u32>,
    pub script_seconds: u32,
    /// A digest of the scripts `prepare.sh`.
    pub preparation: String,
    /// The files of the site that the hosts copy.
    pub(super) sources: BTreeSet<BString>,
    /// An archive with the directories of tests, without their stand-ins.
    pub tests: Vec<u8>,
    pub untested: Vec<String>,
}

/// The user and group IDs that the rules of a host name.
fn ids_in(summary: &HostSummary) -> impl Iterator<Item = u32> {
    summary
        .rules
        .iter()
        .flat_map(|rule| &rule.attrs.0)
        .filter(|attr| ["uid", "gid", "owner", "group"].contains(&attr.name))
        .filter_map(|attr| summary.context.expand(attr.value.as_bstr()).to_str().ok()?.parse().ok())
}

/// The image of a host. Its own name wins over its groups, and `image` stands for those that the settings do not name.
fn image_of(tree: &SiteTree, host: &str, image: Option<&str>) -> Result<String, TestError> {
    let settings = &tree.settings;
    if let Some((_, image)) = settings
        .images
        .iter()
        .find(|(name, _)| HostName::new(name).can_mean(host))
    {
        return Ok(image.clone());
    }

    let mut of_groups = settings.images.iter().filter(|(name, _)| tree.is_name_of(name, host));
    let Some((group, first)) = of_groups.next() else {
        return Ok(image.or(settings.image.as_deref()).unwrap_or(DEFAULT_IMAGE).into());
    };
    match of_groups.find(|(_, other)| *other != first) {
        None => Ok(first.clone()),
        Some((other, _)) => Err(TestError::site(format_args!(
            "{TESTS}/cftest.toml: {host} is in the groups {group} and {other}, which have different images"
        ))
        .hinting("give the host an image under its own name")),
    }
}

impl Plan {
    /// The plan for some hosts, and for those that they name. `image` replaces the default image of the site.
    pub fn new(tree: &SiteTree, chosen: &[String], image: Option<&str>) -> Result<Plan, TestError> {
        let mut plan = Plan {
            hosts: Vec::new(),
            master_image: image_of(tree, &tree.master, image)?,
            ids: tree.settings.ids.clone(),
            script_seconds: tree.settings.timeout.unwrap_or(DEFAULT_SCRIPT_SECONDS),
            preparation: String::new(),
            sources: BTreeSet::new(),
            tests: tests_archive(tree)?,
            untested: Vec::new(),
        };

        let mut summaries = plan.with_named_hosts(tree, chosen);
        let mut left_out = BTreeSet::new();
        for name in tree.hosts() {
            let Some((summary, named)) = summaries.remove(&name) else {
                continue;
            };
            plan.ids.extend(ids_in(&summary));
            plan.sources
                .extend(summary.files.iter().map(|file| file.source.clone()));
            left_out.extend(ignored::by_container(tree, &summary));
            left_out.extend(left_out::replaced_values(tree, &name, &summary)?);

            let wave = plan
                .hosts
                .iter()
                .filter(|other| named.contains(&other.name))
                .map(|other| other.wave + 1)
                .max()
                .unwrap_or_default();
            plan.hosts.push(HostPlan {
                named,
                ..HostPlan::new(tree, name, wave, summary, image)?
            });
        }

        let mut preparation = blake3::Hasher::new();
        for script in plan.hosts.iter().flat_map(|host| &host.prepare_scripts) {
            preparation.update(&tree.files.content(script)?);
        }
        plan.preparation = preparation.finalize().to_string();

        plan.untested.extend(left_out);
        if tree.settings.skips_login {
            plan.untested
                .push("logins with ssh: cftest.toml has login = false".into());
        }
        if tree.site.outline().asks_for_addresses() && tree.settings.addresses.is_empty() {
            plan.untested.push(format!(
                "classes that go by address: the hosts have other addresses, unless {TESTS}/cftest.toml names theirs"
            ));
        }
        let directories = plan.hosts.iter().flat_map(|host| &host.test_directories).collect();
        plan.untested.extend(left_out::idle_programs(tree, &directories));
        plan.untested.extend(left_out::ignored_files(tree));
        Ok(plan)
    }

    /// The summary of each host that is started, with the hosts that it names.
    fn with_named_hosts(&mut self, tree: &SiteTree, chosen: &[String]) -> BTreeMap<String, (HostSummary, Vec<String>)> {
        let mut started: BTreeSet<_> = chosen.iter().cloned().collect();
        let mut counts = BTreeMap::new();
        for host in &started {
            *counts.entry(kind_of(tree, host)).or_insert(0) += 1;
        }

        let mut summaries = BTreeMap::new();
        let mut absent = BTreeSet::new();
        let mut pending = VecDeque::from_iter(started.clone());
        while let Some(host) = pending.pop_front() {
            let summary = tree.site.summary(&host);
            let named = hosts_named_by(tree, &host, &summary);
            for other in &named {
                if started.contains(other) || absent.contains(other) {
                    continue;
                }
                let count = counts.entry(kind_of(tree, other)).or_insert(0);
                if *count < MAX_NAMED {
                    *count += 1;
                    started.insert(other.clone());
                    pending.push_back(other.clone());
                } else {
                    absent.insert(other.clone());
                }
            }
            summaries.insert(host, (summary, named));
        }

        if !absent.is_empty() {
            let absent = folded(&Vec::from_iter(absent));
            self.untested.push(format!(
                "{absent}: other hosts name them, but {MAX_NAMED} of their kind run already"
            ));
        }
        summaries
    }

    pub fn host(&self, name: &str) -> Option<&HostPlan> {
        self.hosts.iter().find(|host| host.name == name)
    }

    /// Has a host skip the step use.
    pub fn drop_scripts(&mut self, name: &str) {
        for host in self.hosts.iter_mut().filter(|host| host.name == name) {
            host.use_scripts.clear();
        }
    }
}

fn tests_archive(tree: &SiteTree) -> Result<Vec<u8>, TestError> {
    let mut archive = tar::Builder::new(Vec::new());
    let of_roles = tree
        .site
        .outline()
        .roles()
        .iter()
        .map(|role| format!("{ROLES}/{role}/{TESTS}"));
    for dir in of_roles.chain([TESTS.into()]) {
        for (name, path, _) in tree.files.below(dir) {
            if !name.starts_with(STAND_INS.as_bytes()) && !name.ends_with(b".age") {
                tree.files
                    .append(&mut archive, path.as_bstr(), super::files::path_of(path))?;
            }
        }
    }
    archive.into_inner().map_err(TestError::io("read", &tree.files.dir))
}

impl HostPlan {
    /// The place of the first rule for a service or unit.
    pub fn service_rule(&self, unit: &str) -> Option<&Pos> {
        self.services
            .get(unit)
            .or_else(|| self.services.get(unit.strip_suffix(".service")?))
    }

    fn new(
        tree: &SiteTree,
        name: String,
        wave: usize,
        summary: HostSummary,
        image: Option<&str>,
    ) -> Result<Self, TestError> {
        let test_directories = tree.test_directories(&name);
        let mut scripts = Vec::new();
        for dir in &test_directories {
            scripts.extend(tree.scripts(dir)?);
        }
        let (prepare_scripts, use_scripts) = scripts
            .into_iter()
            .partition(|path| path.ends_with(&format!("/{PREPARE}")));

        let mut services = BTreeMap::new();
        for rule in summary.rules.iter().filter(|rule| rule.section == Section::Services) {
            let service = summary.context.expand(rule.promiser.as_bstr()).to_string();
            services.entry(service).or_insert_with(|| rule.pos.clone());
        }

        let mut rules = BTreeMap::new();
        for rule in &summary.rules {
            let is_late = [Section::Alerts, Section::Releases, Section::Services].contains(&rule.section);
            if is_late || !actions_of(rule.section).is_empty() {
                let is_possible = machine_need(rule, &summary.context).is_none();
                let class = is_possible.then(|| rule.class.text().to_string());
                rules.insert(format!("{}:{}", rule.pos.file, rule.pos.line), class);
            }
        }

        let unit_of = |file: &HostFile| {
            let unit = ignored::unit_of(file.destination.as_os_str().as_encoded_bytes())?;
            Some((unit, file.source.to_string()))
        };
        let of_values = summary
            .context
            .values()
            .leaves()
            .into_iter()
            .map(|(.., file)| file.to_string());
        let of_files = summary.files.iter().map(|file| file.source.to_string());
        let user = tree.listing(&name).and_then(|listed| listed.ssh_user.clone());
        Ok(HostPlan {
            units: summary.files.iter().filter_map(unit_of).collect(),
            secrets: of_values
                .chain(of_files)
                .filter(|file| file.ends_with(".age"))
                .collect(),
            login: (!tree.settings.skips_login).then(|| user.unwrap_or("root".into())),
            files: summary.files,
            possible_values: summary.possible_values,
            rules,
            image: image_of(tree, &name, image)?,
            name,
            wave,
            named: Vec::new(),
            prepare_scripts,
            use_scripts,
            test_directories,
            services,
        })
    }
}
