//! Whether the log collector follows the hosts of this site, where it is, and which hosts it lacks.
//!
//! While the *switch* is on (`--enable clog`), the collector *follows*: it gains and loses hosts as the site does. The *package* is the
//! master as a service of a cluster.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use dsau_base::hosts::{CfrunHosts, HostName, kernel_host_name};
use dsau_base::sys::Paths;
use dsau_logs::store::{MissingHost, Site, SiteHost, Store};
use dsau_master::Master;

use super::package_settings::PackageSettings;
use super::secrets;
use crate::error::WizardError;

/// The name for `--enable` and `--disable`.
pub(crate) const NAME: &str = "clog";
/// The description in `--examples`.
pub(crate) const ABOUT: &str = "the master collects the logs of all its hosts.";
/// The log directory below the mount point of the package.
pub(crate) const PACKAGE_DIR: &str = "clog";

/// This file exists while the switch is on. It is among the master's records, so it moves with the master.
pub(crate) fn switch_file(paths: &Paths) -> PathBuf {
    secrets::master(paths).records().join(NAME)
}

pub fn is_clog_enabled(paths: &Paths) -> bool {
    switch_file(paths).exists()
}

/// This file exists if the switch was enabled before the master was set up.
pub(crate) fn request_file(paths: &Paths) -> PathBuf {
    paths.wizard_answers().with_file_name("csync_wizard.clog")
}

/// Whether the switch is on, or will be once the master is set up.
pub(crate) fn is_wanted(paths: &Paths) -> bool {
    is_clog_enabled(paths) || request_file(paths).exists()
}

/// The log directory that belongs to a highly available master, on each of its members.
pub fn package_log_dir(paths: &Paths) -> Option<String> {
    if Master::find(paths).is_ok_and(|master| !master.is_package()) {
        return None;
    }
    Some(log_dir_of(&PackageSettings::installed(paths)?))
}

pub(crate) fn log_dir_of(package: &PackageSettings) -> String {
    format!("{}/{PACKAGE_DIR}", package.mount_point.trim_end_matches('/'))
}

/// On a single master: the deleted package whose log directory is still the one in the settings.
pub(crate) fn former_log_package(paths: &Paths) -> Option<PackageSettings> {
    let package = PackageSettings::installed(paths)?;
    let settings = dsau_logs::settings::Settings::load(paths).ok()?;
    let is_single_master = package_log_dir(paths).is_none();
    let names_package_dir = settings.dir == Path::new(&log_dir_of(&package));

    // If this system is set up as a log server, the directory is no leftover: the administrator has mounted the package's disk for it.
    (is_single_master && names_package_dir && !settings.server).then_some(package)
}

/// The directory into which this machine collects logs.
pub fn log_store(paths: &Paths) -> Option<Store> {
    let on_package = package_log_dir(paths).map(|dir| paths.at(&dir));
    let configured = dsau_logs::settings::Settings::load(paths)
        .unwrap_or_default()
        .dir(paths);
    on_package
        .into_iter()
        .chain([configured])
        .map(Store::at)
        .find(Store::is_in_use)
}

/// This machine, under the name that clog_wizard(1) gives it.
pub(crate) fn own_host() -> SiteHost {
    SiteHost {
        name: HostName::new(&kernel_host_name()).short().to_ascii_lowercase(),
        aliases: Vec::new(),
    }
}

/// The hosts of the site, without its groups.
pub fn log_site(paths: &Paths) -> Result<Site, WizardError> {
    let mut seen = HashSet::new();
    let mut hosts: Vec<_> = CfrunHosts::read(&paths.cfrun_hosts())?
        .hosts
        .into_iter()
        .filter(|host| seen.insert(host.name.to_ascii_lowercase()))
        .map(|host| SiteHost {
            name: host.name,
            aliases: host.aliases,
        })
        .collect();

    let own = own_host();
    let is_followed = is_clog_enabled(paths);
    let is_own = |host: &SiteHost| HostName::new(&host.name).is_same_host(&own.name);
    if is_followed && !hosts.iter().any(is_own) {
        hosts.push(own);
    }

    Ok(Site {
        is_followed,
        hosts,
        ..Site::default()
    })
}

/// How far the collector on this machine covers the site.
#[derive(Debug, Default)]
pub struct LogCoverage {
    /// `--enable clog` is on.
    pub is_enabled: bool,
    pub store: Option<Store>,
    /// The names that hosts have in the store, by their names in cfrun.hosts.
    pub listed: HashMap<String, String>,
    pub missing: Vec<MissingHost>,
}

impl LogCoverage {
    /// A sentence for each reason why hosts are missing, other than on purpose.
    pub fn lines(&self) -> Vec<String> {
        let groups = MissingHost::by_reason(self.missing.iter().filter(|host| !host.is_excluded));
        groups
            .iter()
            .map(|(names, reason)| format!("The logs of {names} are not collected: {reason}."))
            .collect()
    }
}

/// Compares the collector's hosts with the site, without contacting any. A user who cannot read the master's files gets the site as of
/// the last push.
pub fn log_coverage(paths: &Paths) -> LogCoverage {
    let store = log_store(paths);
    let site = store.as_ref().map_or_default(|store| match log_site(paths) {
        // To a user who may not look at the switch file, the switch would seem to be off. Such a user gets the store's copy instead.
        Ok(site) if switch_file(paths).try_exists().is_ok() => site,
        _ => store.site(),
    });

    let roster = store.as_ref().and_then(|store| store.roster().ok());
    let (listed, missing) = roster.map_or_default(|roster| roster.coverage(&site));
    LogCoverage {
        is_enabled: site.is_followed || is_clog_enabled(paths),
        listed,
        missing,
        store,
    }
}
