//! `--enable clog`: keeps the hosts of the log collector, clogd(8), equal to those of the site. The collector is then said to *follow*
//! the site, and the *switch* is the setting that `--enable clog` turns on. The *package* is the master as a service of a cluster.
//!
//! The collector is updated after each change of the hosts, outside the run's transaction. A client whose logs cannot be collected
//! therefore stays a client, and is reported until they are collected.

use std::collections::BTreeMap;

use dsau_base::diag::Exit;
use dsau_base::sys::Paths;
use dsau_logs::query::check::host_status;
use dsau_logs::settings::Settings;
use dsau_logs::setup::{self, Server, SetupError, Visit};
use dsau_logs::store::{SiteHost, Store};
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;

use crate::ClusterError;
use crate::cluster::node_step::Storage;
use crate::cluster::requirements::require_of_members;
use crate::cluster::storage::Mounted;
use crate::context::Environment;
use crate::dialog::package_text;
use crate::dialog::prompt::Prompt;
use crate::error::WizardError;
use crate::remote::{client, logins};
use crate::site::clog::{self, log_coverage, log_site, log_store, package_log_dir};
use crate::site::current_config::CurrentConfig;
use crate::site::package_settings::PackageSettings;
use crate::site::{files, local};

fn collector<'a>(paths: &'a Paths, remote: &'a dyn ScriptRunner, dialog: &'a mut dyn Dialog) -> setup::Wizard<'a> {
    setup::Wizard {
        paths,
        remote,
        dialog,
        master_dir: package_log_dir(paths),
        failures: Vec::new(),
    }
}

/// Sets up a collector unless this system has one, and adds all hosts. Can be repeated.
pub(crate) fn enable(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<Exit, WizardError> {
    let paths = env.paths;
    if CurrentConfig::read(paths)?.policy_host.is_none() {
        collector(paths, env.remote, dialog).prepare_server()?;
        local::write(&clog::request_file(paths), b"", files::MODE)?;
        dialog.detail("Log collection is enabled: it starts when the master is set up.")?;
        return Ok(Exit::Done);
    }
    logins::load_logins(paths, env.names, env.remote);
    leave_package(env, dialog)?;

    let package_dir = package_log_dir(paths);
    let store = match log_store(paths) {
        Some(store) => store,
        None => create(env, dialog, package_dir.clone())?,
    };

    let file = clog::switch_file(paths);
    if let Some(records) = file.parent().filter(|records| !records.exists()) {
        dsau_setup::backup::private_dir(records)
            .map_err(WizardError::io(format!("cannot create {}", records.display())))?;
    }
    local::write(&file, b"", files::MODE)?;
    local::remove(&clog::request_file(paths))?;

    dialog.detail("Log collection is enabled: it follows the hosts as they are added, renamed and removed.")?;
    let is_outside_package = package_dir.is_some_and(|dir| paths.at(&dir) != store.dir());
    if is_outside_package {
        dialog.line(
            "The existing collector is not part of the package csync. It follows only while both run on the same node.",
        )?;
    }
    follow(env, dialog, Visit::All)
}

/// Sets up a collector on this system. `dir`: the log directory on the package's file system, if the master is a package.
fn create(env: Environment<'_>, dialog: &mut dyn Dialog, dir: Option<String>) -> Result<Store, WizardError> {
    let mut collector = collector(env.paths, env.remote, dialog);
    if collector.has_package()? {
        return Err(WizardError::CollectorElsewhere);
    }
    if dir.is_some() {
        require_of_members(env, client::prepare_collector)?;
    }
    collector.set_up(Server {
        dir,
        own_logs: true,
        ..Server::default()
    })?;
    // The setup has succeeded if there is a store afterwards. If there is none, its last failure says why.
    let failure = collector.failures.pop().unwrap_or(SetupError::NotServer);
    Ok(log_store(env.paths).ok_or(failure)?)
}

/// Turns the switch off. The collector keeps running, so that no entry is lost by mistake.
pub(crate) fn disable(paths: &Paths, dialog: &mut dyn Dialog) -> Result<(), WizardError> {
    local::remove(&clog::request_file(paths))?;
    local::remove(&clog::switch_file(paths))?;
    dialog.line("The log collector no longer follows the hosts of the site.")?;
    if log_store(paths).is_some() {
        dialog.line("It keeps collecting from those that it has: 'clog_wizard --disable' ends that.")?;
    }
    Ok(())
}

/// Updates the collector after the master was set up. The master may have become a package, or have stopped being one.
pub(crate) fn follow_set_up(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    is_new_package: bool,
) -> Result<Exit, WizardError> {
    let result = if clog::is_wanted(env.paths) {
        enter_package(env, dialog, is_new_package).and_then(|()| enable(env, dialog))
    } else {
        leave_package(env, dialog).and_then(|()| follow(env, dialog, Visit::All))
    };
    match result {
        Ok(exit) => Ok(exit),
        Err(error) => {
            dialog.report_error(&error)?;
            Ok(Exit::Failed)
        }
    }
}

/// Moves the collector of a single master into the package that the master has become, or completes an interrupted move.
fn enter_package(env: Environment<'_>, dialog: &mut dyn Dialog, is_new_package: bool) -> Result<(), WizardError> {
    let mut collector = collector(env.paths, env.remote, dialog);
    let Some(local_store) = collector.store_beside_package()? else {
        return Ok(());
    };
    // If the package existed before this run and this node is still set up as a log server, the collector was left outside the package on
    // purpose.
    if !is_new_package && Settings::load(env.paths).map_err(SetupError::from)?.server {
        return Ok(());
    }

    if let Err(error) = require_of_members(env, client::prepare_collector) {
        return Ok(collector.keep_beside_package(&local_store, &error.to_string())?);
    }
    Ok(collector.move_into_package(&local_store)?)
}

/// Moves the collector of a deleted package to the single master that has succeeded it.
fn leave_package(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<(), WizardError> {
    let Some(package) = clog::former_log_package(env.paths) else {
        return Ok(());
    };

    let dir = clog::log_dir_of(&package);

    // A wizard may have been killed while it copied the logs.
    Mounted::end_leftover(env.host, env.paths, &package);
    let obstacle = match mount_unless_reused(env, &package) {
        Ok(mounted) => {
            let obstacle = collector(env.paths, env.remote, dialog).move_out_of_package(&dir)?;
            mounted.end()?;
            obstacle.map(|obstacle| obstacle.to_string())
        }
        Err(error) => Some(error.to_string()),
    };

    if let Some(obstacle) = obstacle {
        dialog.line(&package_text::logs_remain(
            &package.device,
            &package.mount_point,
            &dir,
            &obstacle,
        ))?;
    }

    let mut collector = collector(env.paths, env.remote, dialog);
    Ok(collector.collect_without_package(&dir)?)
}

/// Mounts the disk of the deleted package, unless another package has got that disk since.
fn mount_unless_reused<'a>(env: Environment<'a>, package: &'a PackageSettings) -> Result<Mounted<'a>, WizardError> {
    let conflicts = env.host.disk_conflicts(env.paths, Storage::of(package).names());
    if let Some(conflict) = conflicts.map_err(ClusterError::from)?.into_iter().next() {
        return Err(ClusterError::from(conflict).into());
    }
    Mounted::new(env.host, env.paths, package)
}

/// Updates the collector after a backup was restored. A system that is no longer a master keeps collecting only its own logs.
pub(crate) fn follow_restore(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<Exit, WizardError> {
    if CurrentConfig::read(env.paths)?.policy_host.is_some() {
        return follow(env, dialog, Visit::Named(&[]));
    }
    let exit = follow_with(env, dialog, Visit::Named(&[]), || Ok(vec![clog::own_host()]))?;
    if clog::is_wanted(env.paths) {
        disable(env.paths, dialog)?;
    }
    Ok(exit)
}

/// Updates the collector after clients were removed. If the switch is off, the collector goes on collecting their logs, and the
/// administrator is told how to end that.
pub(crate) fn follow_removal(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    names: &[String],
) -> Result<Exit, WizardError> {
    let exit = follow(env, dialog, Visit::Named(&[]))?;
    if !clog::is_wanted(env.paths)
        && let Some(roster) = log_store(env.paths).and_then(|store| store.roster().ok())
    {
        for entry in names.iter().flat_map(|name| roster.find(name, None)) {
            dialog.line(&format!(
                "The logs of {0} are still collected: 'clog_wizard --remove {0}' ends that.",
                entry.name
            ))?;
        }
    }
    Ok(exit)
}

/// Updates the collector after a client was renamed. The collector needs the old name as an alias of the new one. cfrun.hosts does not
/// keep an old name that is an address, so the alias is added here.
pub(crate) fn follow_rename(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    old: &str,
    new: &str,
) -> Result<Exit, WizardError> {
    logins::load_logins(env.paths, env.names, env.remote);
    follow_with(env, dialog, Visit::Named(&[]), || {
        let mut hosts = log_site(env.paths)?.hosts;
        for host in hosts.iter_mut().filter(|host| host.name == new) {
            host.aliases.push(old.to_string());
        }
        Ok(hosts)
    })
}

/// Updates the collector if the switch is on, and in any case reports the hosts whose logs are not collected.
pub(crate) fn follow(env: Environment<'_>, dialog: &mut dyn Dialog, visit: Visit<'_>) -> Result<Exit, WizardError> {
    follow_with(env, dialog, visit, || Ok(log_site(env.paths)?.hosts))
}

fn follow_with(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    visit: Visit<'_>,
    hosts: impl FnOnce() -> Result<Vec<SiteHost>, WizardError>,
) -> Result<Exit, WizardError> {
    let errors = update(env.paths, env.remote, dialog, visit, hosts);
    let coverage = log_coverage(env.paths);
    if env.paths.master().join("inputs/cfrun.hosts").exists() {
        for line in coverage.lines() {
            dialog.line(&line)?;
        }
    }

    // The lines above have named the hosts whose logs are missing. An error about such a host is shown only if it adds a hint.
    let is_reported_missing = |name: &String| coverage.missing.iter().any(|host| host.name == *name);
    for error in &errors {
        match error {
            WizardError::Logs(SetupError::Host { host, .. })
                if is_reported_missing(host) && error.hints().is_empty() => {}
            _ => dialog.report_error(error)?,
        }
    }

    // The status is `Unreachable` only if nothing else has failed.
    let other_failure = errors
        .iter()
        .map(WizardError::exit)
        .find(|exit| *exit != Exit::Unreachable);
    Ok(match other_failure {
        Some(exit) => exit,
        None if errors.is_empty() => Exit::Done,
        None => Exit::Unreachable,
    })
}

/// Gives the collector the `hosts` of the site, and returns all errors. Does nothing unless the switch is on.
pub(crate) fn update(
    paths: &Paths,
    remote: &dyn ScriptRunner,
    dialog: &mut dyn Dialog,
    visit: Visit<'_>,
    hosts: impl FnOnce() -> Result<Vec<SiteHost>, WizardError>,
) -> Vec<WizardError> {
    if !clog::is_clog_enabled(paths) {
        return Vec::new();
    }

    let Some(store) = log_store(paths) else {
        return vec![WizardError::CollectorElsewhere];
    };

    let mut collector = collector(paths, remote, dialog);
    let result = hosts().and_then(|hosts| {
        // A client's last address is tried only in a repair, because behind NAT that address does not lead to the client.
        if matches!(visit, Visit::Unfinished) {
            let names: Vec<String> = hosts.iter().map(|host| host.name.clone()).collect();
            logins::follow_moves(paths, remote, &names);
        }
        Ok(collector.follow(&store, &hosts, visit)?)
    });
    collector
        .failures
        .into_iter()
        .map(WizardError::from)
        .chain(result.err())
        .collect()
}

/// For `--check`: why the logs of hosts do not arrive, by their names. Empty unless the switch is on.
pub(crate) fn problems(paths: &Paths) -> Result<BTreeMap<String, String>, WizardError> {
    if !clog::is_clog_enabled(paths) {
        return Ok(BTreeMap::new());
    }

    let site = log_site(paths)?;
    let Some(store) = log_store(paths) else {
        return Ok(site
            .hosts
            .into_iter()
            .map(|host| (host.name, WizardError::CollectorElsewhere.to_string()))
            .collect());
    };

    let roster = store.roster().map_err(SetupError::from)?;
    let (listed, mut missing) = roster.coverage(&site);
    missing.retain(|host| !host.is_excluded);
    let mut problems: BTreeMap<_, _> = missing.into_iter().map(|host| (host.name, host.reason)).collect();
    for (client, name) in listed {
        let status = host_status(&store, &name, store.is_collecting(), jiff::Timestamp::now());
        if let Some(problem) = status.problems.first()
            && !status.connected
        {
            problems.insert(client, problem.to_string());
        }
    }
    Ok(problems)
}
