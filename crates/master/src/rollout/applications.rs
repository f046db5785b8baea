//! The built releases that the hosts of a revision have, as far as the master can tell from its rules and downloads.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bstr::{BString, ByteSlice};

use crate::databases::DatabaseId;
use crate::downloads;
use crate::history::{Snapshot, TreeState, class_of, place_of};
use crate::registry::access::Site;
use crate::staging::Staging;
use dsau_base::text::normalized_host_name;
use dsau_policy::footprint::path_pattern;
use dsau_policy::release::is_valid_database;
use dsau_policy::role_paths::short_policy_name;
use dsau_policy::{Membership, Outline, Pos, Rule, Section};
use dsau_transfer::fsx::matches;
use dsau_transfer::state::key_of;

/// A rule of `releases:` on one host, with its download.
#[derive(Clone, Debug)]
pub(super) struct Application {
    pub database: DatabaseId,
    /// The path of the download in the site, and its key.
    pub path: BString,
    pub key: String,
    /// The values of `migrate=`.
    pub commands: Vec<BString>,
    /// `Unknown` if only the host can tell whether it has the rule.
    pub applies: Membership,
}

impl Application {
    pub fn migrates(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Whether both run the same commands for the same release. The database is left out.
    pub fn is_like(&self, other: &Application) -> bool {
        (&self.path, &self.key, &self.commands) == (&other.path, &other.key, &other.commands)
    }
}

/// A revision that has rules in `releases:`.
pub(super) struct Applications<'a> {
    staging: &'a Staging<'a>,
    outline: Arc<Outline>,
    groups: BTreeSet<String>,
    /// The keys of its downloads, by their paths in the site.
    downloads: BTreeMap<BString, String>,
    tree: TreeState,
    /// The directory that has its files. `None` for a stored revision.
    dir: Option<&'a Path>,
    managed: &'a [&'a str],
    /// Its policy and values, once they were needed; for a stored revision, with the copy from which they are read.
    site: OnceCell<Option<(dsau_site_check::Site, Option<Snapshot>)>>,
}

impl<'a> Applications<'a> {
    pub fn of(
        staging: &'a Staging<'a>,
        tree: &TreeState,
        dir: Option<&'a Path>,
        managed: &'a [&'a str],
    ) -> Option<Self> {
        let outline = staging.outline(tree);
        if !outline.has_section(Section::Releases) {
            return None;
        }

        let downloads = downloads::of_tree(staging.master(), tree, &outline)
            .into_iter()
            .filter_map(|(path, pinned)| Some((path, pinned.ok()?.key)))
            .collect();
        Some(Applications {
            staging,
            groups: outline.groups(),
            outline,
            downloads,
            tree: tree.clone(),
            dir,
            managed,
            site: OnceCell::new(),
        })
    }

    pub fn has_migrations(&self) -> bool {
        self.outline.has_attribute("migrate")
    }

    /// Those that a host has or may have.
    pub fn of_host(&self, name: &str) -> Vec<Application> {
        let outline = &self.outline;
        let registry = &self.staging.targets().registry;
        let normalized = normalized_host_name(name);
        let host = registry.known_host(&normalized);
        let access = Site::new(outline, &self.groups, registry).access(host);
        let classes = outline.classes_with(host, &|_| None);

        let mut applications = Vec::new();
        for (rule, applies) in outline.all_rules().zip(outline.memberships_of_rules(&classes)) {
            if rule.section != Section::Releases || applies == Membership::No {
                continue;
            }
            let pattern = path_pattern(&outline.expand(rule.promiser.as_bstr()));
            for (path, key) in &self.downloads {
                let link = place_of(path).unwrap_or_default();
                let is_named = !outline.class_dirs_map_to_root() || matches(&pattern, link);
                // A path in a role has no class, and decides by itself.
                let directory = class_of(path.as_bstr()).unwrap_or(path.as_bstr());
                if is_named && access.is_served(directory, host, outline, registry) {
                    let commands = rule.attrs.all("migrate");
                    applications.push(Application {
                        database: DatabaseId {
                            link: key_of(link),
                            name: self.database_name(rule, name).unwrap_or_default(),
                        },
                        path: path.clone(),
                        key: key.clone(),
                        commands: commands.map(|attr| outline.expand(attr.value.as_bstr())).collect(),
                        applies,
                    });
                }
            }
        }
        applications
    }

    fn read_site(&self) -> io::Result<(dsau_site_check::Site, Option<Snapshot>)> {
        let read =
            |dir: &Path| dsau_site_check::Site::read(dir, self.managed.iter().map(ToString::to_string).collect());
        if let Some(dir) = self.dir {
            return Ok((read(dir)?, None));
        }

        let master = self.staging.master();
        let mut tree = self.tree.clone();
        tree.objects.retain(|key, _| !key.starts_with("master_files/"));
        let mut snapshot = Snapshot::empty(master.records())?;
        snapshot.update(tree, Some(&master.contents()))?;
        Ok((read(snapshot.dir())?, Some(snapshot)))
    }

    fn database_name(&self, rule: &Rule, host: &str) -> Option<String> {
        let name = self.outline.expand(rule.attrs.get("database")?.value.as_bstr());
        if is_valid_database(&name) {
            return Some(name.to_string());
        }

        // It uses a value or a variable of the host.
        let (site, _) = self.site.get_or_init(|| self.read_site().ok()).as_ref()?;
        let databases = site.databases(host);
        let is_of_rule =
            |pos: &Pos| pos.line == rule.pos.line && short_policy_name(&pos.file) == short_policy_name(&rule.pos.file);
        databases
            .into_iter()
            .find(|(pos, _)| is_of_rule(pos))
            .map(|(_, name)| name)
    }
}
