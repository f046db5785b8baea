//! A site with its hosts and its tests.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;

use bstr::ByteSlice;

use super::files::{Files, Object};
use super::settings::{Place, Settings};
use crate::error::TestError;
use dsau_base::hosts::{CfrunHost, CfrunHosts, HostName};
use dsau_base::text::did_you_mean;
use dsau_master::names::find_listed;
use dsau_policy::role_paths::ROLES;
use dsau_site_check::Site;

/// The directory of the tests, in a site and in a role.
pub(super) const TESTS: &str = "tests";
/// The directory of the stand-ins, in that of the tests.
pub(super) const STAND_INS: &str = "stand-ins";
/// The script that runs before the first push.
pub(super) const PREPARE: &str = "prepare.sh";

pub(super) const MASTER_FILES: &str = "master_files";

/// The name of the master if the policy has none that can be read.
const DEFAULT_MASTER: &str = "master.example.test";

pub struct SiteTree {
    pub site: Site,
    pub(crate) files: Files,
    pub(crate) settings: Settings,
    /// In the order of `cfrun.hosts`, each once.
    pub(crate) listed: Vec<CfrunHost>,
    /// As it is listed, if it is.
    pub(crate) master: String,
    /// Whether it was made for a role, and for which of its cases.
    pub(crate) is_for_role: bool,
    pub(super) case_dir: Option<String>,
    /// For each file of values that was made for a role, what messages say instead of its name.
    pub(super) origins: Vec<(String, String)>,
}

impl SiteTree {
    /// Whether a directory is the top of a site.
    pub fn is_at(dir: &Path) -> bool {
        dir.join("inputs/cfagent.conf").exists()
    }

    pub fn read(dir: &Path) -> Result<SiteTree, TestError> {
        let mut files = Files::read(dir)?;
        files.replace_secret_commands();
        let mut listed = Vec::new();
        if files.get("inputs/cfrun.hosts").is_some() {
            listed = CfrunHosts::read(&files.dir.join("inputs/cfrun.hosts"))
                .map_err(TestError::site)?
                .hosts;
        }
        let mut seen = BTreeSet::new();
        listed.retain(|host| seen.insert(host.name.to_ascii_lowercase()));

        let names: Vec<_> = listed.iter().map(|host| host.name.clone()).collect();
        let site = Site::read(&files.dir, names.clone()).map_err(TestError::io("read", &files.dir))?;
        let policy_host = site.outline().constant("policyhost").unwrap_or(DEFAULT_MASTER.into());
        let master = names.iter().find(|name| HostName::new(&policy_host).is_alike(name));
        Ok(SiteTree {
            settings: Settings::read(&files, TESTS, Place::Site)?,
            master: master.cloned().unwrap_or(policy_host),
            is_for_role: false,
            case_dir: None,
            origins: Vec::new(),
            site,
            files,
            listed,
        })
    }

    /// A line for each habit. In a test, they are in the first revision, and so stop nothing.
    pub(crate) fn habits(&self) -> Vec<String> {
        let problems = self.site.findings(dsau_site_check::Purpose::Check);
        let habits = problems
            .iter()
            .map(|problem| &problem.finding)
            .filter(|finding| finding.is_habit());
        let line = |finding: &dsau_policy::Finding| {
            let what = &finding.what;
            let verdict = if finding.stops_first_push() {
                "a push would refuse"
            } else {
                "warning:"
            };
            format!(
                "{verdict} {}: {} [{}]; {}",
                what.pos,
                what.message,
                finding.check,
                finding.hint()
            )
        };
        habits.map(line).collect()
    }

    pub fn dir(&self) -> &Path {
        &self.files.dir
    }

    /// The listed hosts, followed by the master if it is not listed.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let mut hosts: Vec<_> = self.listed.iter().map(|host| host.name.clone()).collect();
        if !hosts.contains(&self.master) {
            hosts.push(self.master.clone());
        }
        hosts
    }

    pub(super) fn listing(&self, host: &str) -> Option<&CfrunHost> {
        self.listed.iter().find(|listed| listed.name == host)
    }

    /// The address that the settings give a host.
    pub(crate) fn address_of(&self, host: &str) -> Option<Ipv4Addr> {
        self.settings
            .addresses
            .iter()
            .find(|(name, _)| HostName::new(name).can_mean(host))
            .map(|(_, address)| *address)
    }

    /// Whether the settings give a host the route ssh.
    pub(crate) fn is_linked(&self, host: &str) -> bool {
        host != self.master && self.settings.route_ssh.iter().any(|name| self.is_name_of(name, host))
    }

    pub(super) fn roles_of(&self, host: &str) -> BTreeSet<String> {
        &self.site.groups_of(host) & self.site.outline().roles()
    }

    /// Whether a name in the tests or their settings means this host, or one of its groups.
    pub(super) fn is_name_of(&self, name: &str, host: &str) -> bool {
        name == "all" || HostName::new(name).can_mean(host) || self.site.groups_of(host).contains(name)
    }

    /// Whether a host may get a file of the site. That is ruled out only in the directory of another group, role or host.
    pub(super) fn may_get(&self, host: &str, path: &[u8]) -> bool {
        let Some(name) = owner_of(path) else { return true };
        if self.site.outline().groups().contains(name) || self.site.outline().roles().contains(name) {
            return self.site.may_be_in(host, name);
        }
        let name = HostName::new(name);
        name.can_mean(host) || !self.hosts().iter().any(|other| name.can_mean(other))
    }

    /// Whether the site has golden files or values under the name of a host.
    pub(super) fn has_own_files(&self, host: &str) -> bool {
        let mut entries = [MASTER_FILES, "values"]
            .into_iter()
            .flat_map(|dir| self.files.children(dir));
        entries.any(|(name, _)| HostName::new(name.trim_suffix(".toml")).can_mean(host))
    }

    /// Fails if there is no host. Also fails for a name in the tests or their settings that means neither a group nor a host, because it
    /// would silently have no effect.
    pub(crate) fn check_names(&self) -> Result<(), TestError> {
        if self.listed.is_empty() {
            return Err(TestError::site("inputs/cfrun.hosts lists no host")
                .hinting("a site is tried on the hosts in that file"));
        }

        let hosts = self.hosts();
        let groups = self.site.outline().groups();
        let unknown = |place: String, name: &str, what: &str| {
            let known = groups
                .iter()
                .map(String::as_str)
                .chain(hosts.iter().map(|host| HostName::new(host).short()));
            TestError::site(format_args!("{place}: '{name}' is not the name of {what}"))
                .with_hint(did_you_mean(name.as_bytes(), known))
        };
        let is_known = |name: &str| name == "all" || groups.contains(name) || find_listed(name, &hosts).is_some();

        let settings = format!("{TESTS}/{}", super::settings::SETTINGS);
        let mut names = self.settings.images.keys().chain(&self.settings.route_ssh);
        if let Some(name) = names.find(|name| !is_known(name)) {
            return Err(unknown(settings, name, "a group or host"));
        }
        if let Some(name) = self
            .settings
            .addresses
            .keys()
            .find(|name| find_listed(name, &hosts).is_none())
        {
            return Err(unknown(settings, name, "a host"));
        }
        match self.test_subdirectories(TESTS).iter().find(|name| !is_known(name)) {
            Some(name) => Err(unknown(format!("{TESTS}/{name}"), name, "a group or host")),
            None => Ok(()),
        }
    }

    fn test_subdirectories(&self, dir: &str) -> Vec<String> {
        test_subdirectories(&self.files, dir)
    }

    /// The directories of tests that apply to a host. The values of later ones win, and their scripts run later.
    pub(super) fn test_directories(&self, host: &str) -> Vec<String> {
        let mut directories: Vec<_> = self
            .roles_of(host)
            .iter()
            .map(|role| format!("{ROLES}/{role}/{TESTS}"))
            .collect();
        directories.push(TESTS.into());

        // That of the host itself comes last.
        let mut names = self.test_subdirectories(TESTS);
        names.retain(|name| self.is_name_of(name, host));
        names.sort_by_key(|name| HostName::new(name).can_mean(host));
        directories.extend(names.iter().map(|name| format!("{TESTS}/{name}")));

        directories.extend(self.case_dir.clone());
        directories.retain(|dir| self.files.get(dir).is_some());
        directories
    }

    /// Whether a file is in a directory of tests, and not in one below it for a group, host or case.
    pub(super) fn is_in_tests(&self, dir: &str, path: &[u8]) -> bool {
        let Some(rest) = path.strip_prefix(format!("{dir}/").as_bytes()) else {
            return false;
        };
        let is_below = |name: &String| rest.starts_with(format!("{name}/").as_bytes());
        !dir.ends_with(TESTS) || !self.test_subdirectories(dir).iter().any(is_below)
    }

    /// The paths of the scripts in a directory of tests, in the order of their names.
    pub(super) fn scripts(&self, dir: &str) -> Result<Vec<String>, TestError> {
        let mut scripts = Vec::new();
        for (name, object) in self.files.children(dir) {
            if !name.ends_with(".sh") || matches!(object, Object::Directory { .. }) {
                continue;
            }
            let path = format!("{dir}/{name}");
            let content = self.files.content(&path)?;
            if content.starts_with(b"\xef\xbb\xbf") || content.contains_str("\r\n") || content.contains(&0) {
                return Err(
                    TestError::site(format_args!("{path} is saved as on Windows, which bash cannot read"))
                        .hinting("save it as UTF-8 without a byte order mark, and with LF line ends"),
                );
            }
            scripts.push(path);
        }
        Ok(scripts)
    }
}

/// The class or role in whose directory a file is.
fn owner_of(path: &[u8]) -> Option<&str> {
    let (top, rest) = path.split_once_str("/")?;
    let (name, _) = rest.split_once_str("/")?;
    if top != MASTER_FILES.as_bytes() && top != ROLES.as_bytes() {
        return None;
    }
    name.to_str().ok()
}

/// The names of the subdirectories that have tests of their own: scripts, values or settings. Others hold data.
pub(super) fn test_subdirectories(files: &Files, dir: &str) -> Vec<String> {
    let is_test =
        |name: &str| name.ends_with(".sh") || [super::values::VALUES, super::settings::SETTINGS].contains(&name);
    files
        .children(dir)
        .into_iter()
        .map(|(name, _)| name)
        .filter(|name| name != STAND_INS)
        .filter(|name| {
            files
                .children(&format!("{dir}/{name}"))
                .iter()
                .any(|(name, _)| is_test(name))
        })
        .collect()
}
