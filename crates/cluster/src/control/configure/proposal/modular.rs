//! What a change of the configuration has to check and wait for if it concerns modular packages. Such a package has its services,
//! addresses and disks in its package file, instead of in a control script, and many of them can be changed while it runs.

use std::collections::BTreeMap;

use super::error::ProposalError;
use crate::control::Progress;
use crate::control::change::Reconfiguration;
use crate::control::error::ControlError;
use crate::engine::{EngineState, running_on};
use crate::files;
use crate::model::{PackageConfig, Part, ServiceCommand};
use crate::node::protocol::{Reply, Request};
use crate::node::{ClusterNodes, Member, MemberError};
use crate::package::NodeRequest;
use crate::plan;
use crate::readiness::{Check, package_problems};

fn ask(member: &Member, action: NodeRequest) -> Result<(), MemberError> {
    member.ask(&Request::Package { action }).map(drop)
}

/// Has each node validate those of the modular packages that it may run. Returns the warnings.
pub(super) fn validate(
    nodes: &ClusterNodes,
    change: &Reconfiguration,
    is_concerned: impl Fn(&PackageConfig, &str) -> bool + Sync,
) -> Result<Vec<String>, ProposalError> {
    let (applied, after) = &change.after;
    let check = |member: &Member| {
        let mut lacking = Vec::new();
        for package in after.packages.iter().filter(|package| package.is_modular()) {
            let node = member.name.clone();
            if !package.nodes_in(&after.cluster).contains(&&*node) || !is_concerned(package, &node) {
                continue;
            }
            let file = applied.packages.get(&*package.name).cloned().unwrap_or_default();
            let request = NodeRequest::Validate { file, node };
            let watchable = check_watchable(member, package, change, &mut lacking);
            if let Err(error) = watchable.and_then(|()| ask(member, request)) {
                let pos = Some(package.name.pos.clone());
                return Ok(Err(ProposalError::Node { pos, error }));
            }
        }
        Ok(Ok(lacking))
    };

    let mut lacking = Vec::new();
    // The outer error is that of a failed thread, and the inner one the refusal of a node.
    for checked in nodes.for_each(check) {
        lacking.extend(checked??);
    }
    Ok(lacking)
}

/// Has each node check whether it could run the packages, and compares the answers. Returns what the nodes lack, but may get before a
/// start. `is_applied` says that nothing changes; the nodes then run their whole periodic check, and publish its result.
pub(super) fn check_readiness(
    nodes: &ClusterNodes,
    change: &Reconfiguration,
    state: Option<&EngineState>,
    is_applied: bool,
    is_concerned: impl Fn(&PackageConfig, &str) -> bool + Sync,
) -> Result<Vec<String>, MemberError> {
    let (applied, after) = &change.after;
    let file = |package: &PackageConfig| applied.packages.get(&*package.name).cloned().unwrap_or_default();
    let check = |member: &Member| {
        let node = member.name.clone();
        // A package that concerns any node is checked on all of its nodes, because their answers are compared.
        let to_check = after
            .packages
            .iter()
            .filter(|package| package.nodes_in(&after.cluster).contains(&&*node))
            .filter(|package| nodes.members.iter().any(|other| is_concerned(package, &other.name)));
        // Without a list of files, the node checks its applied configuration.
        let packages = (!is_applied).then(|| to_check.map(file).collect());
        let fence_time = plan::fence_query_time(&after.cluster);

        match member.ask(&Request::Readiness { packages, fence_time })? {
            Reply::Readiness(check) => Ok((node, *check)),
            _ => Ok((node, Check::default())),
        }
    };
    let checks: BTreeMap<String, Check> = nodes.for_each(check).into_iter().collect::<Result<_, _>>()?;
    let checks: BTreeMap<_, _> = checks.iter().map(|(node, check)| (node.as_str(), check)).collect();

    let mut lacking = Vec::new();
    for package in &after.packages {
        let owners = state.map_or_default(|state| running_on(state, &package.name));
        lacking.extend(
            package_problems(&after.cluster, package, &owners, &checks)
                .into_iter()
                .filter(|(node, _)| is_concerned(package, node))
                .map(|(node, why)| format!("package {}: node {node}: {why}", package.name)),
        );
    }
    Ok(lacking)
}

fn units(package: &PackageConfig) -> Vec<String> {
    package
        .services
        .iter()
        .filter(|service| service.command == Some(ServiceCommand::Unit))
        .map(|service| service.name.to_string())
        .collect()
}

/// Warns of new units that a node which is down may start at boot. That node learns only when it joins the cluster that the unit belongs
/// to a package.
pub(super) fn warn_of_unguarded(change: &Reconfiguration, absent: &[String], warn: Progress<'_>) {
    let applied: Vec<String> = change
        .before
        .iter()
        .flat_map(|(_, before)| &before.packages)
        .flat_map(units)
        .collect();
    let after = &change.after.1;
    for package in &after.packages {
        for unit in units(package).iter().filter(|unit| !applied.contains(unit)) {
            for node in absent
                .iter()
                .filter(|node| package.nodes_in(&after.cluster).contains(&node.as_str()))
            {
                warn(&format!(
                    "if the unit {unit} is enabled on {node}, it runs there from the next boot until {node} joins the cluster"
                ));
            }
        }
    }
}

/// Refuses a unit whose failure the package would not notice. One that is already applied like this only gets a warning.
fn check_watchable(
    member: &Member,
    package: &PackageConfig,
    change: &Reconfiguration,
    warnings: &mut Vec<String>,
) -> Result<(), MemberError> {
    // The units that get only a warning: those that the applied package has already. There are none if this change removes the health
    // check that has been watching them.
    let applied: Vec<String> = change
        .before
        .iter()
        .filter_map(|(_, before)| before.package(&package.name))
        .filter(|applied| package.has_health_check() || !applied.has_health_check())
        .flat_map(units)
        .collect();

    let file = change.after.0.packages.get(&*package.name).cloned().unwrap_or_default();
    for unit in units(package) {
        let is_applied = applied.contains(&unit);
        let file = file.clone();
        match ask(member, NodeRequest::Watchable { file, unit }) {
            Err(error) if is_applied => warnings.push(format!("package {}: {error}", package.name)),
            answer => answer?,
        }
    }
    Ok(())
}

/// The running packages whose modules change, before and after.
fn changed<'a>(change: &'a Reconfiguration, state: &EngineState) -> Vec<(&'a PackageConfig, &'a PackageConfig)> {
    let before = change.before.iter().flat_map(|(_, before)| &before.packages);
    let pair = |old: &'a PackageConfig| Some((old, change.after.1.packages.iter().find(|new| new.name == old.name)?));
    before
        .filter_map(pair)
        .filter(|(old, new)| old.is_modular() && new.is_modular())
        .filter(|(old, new)| files::module_environment(old) != files::module_environment(new))
        .filter(|(old, _)| !running_on(state, &old.name).is_empty())
        .collect()
}

/// Names a difference between `old` and `new` that cannot be applied while the package runs.
fn needs_halt(old: &PackageConfig, new: &PackageConfig) -> Option<String> {
    let before = old.modules.as_ref()?;
    let after = new.modules.as_ref()?;
    if before.storage.vgchange != after.storage.vgchange && !before.volume_groups.is_empty() {
        return Some("vgchange_cmd".to_string());
    }

    let before = old.parts(None);
    let after = new.parts(None);
    let only_in = |one: &[Part], other: &[Part]| -> Vec<Part> {
        let missing = |part: &&Part| !other.iter().any(|other| other.continues_as(part));
        one.iter().filter(missing).cloned().collect()
    };

    // A mount at `/srv` cannot be added or removed while `/srv/data` stays in use. `needed` collects the directories that stay in use:
    // first the mount points that the package has both before and after the change.
    let directories = |parts: &[Part]| -> Vec<String> {
        let directory = |part: &Part| match part {
            Part::FileSystem(fs) => Some(fs.directory.clone()),
            _ => None,
        };
        parts.iter().filter_map(directory).collect()
    };
    let mut needed = directories(&before);
    needed.retain(|directory| directories(&after).contains(directory));

    // The source of a bind mount that stays is in use, too.
    needed.extend(before.iter().filter_map(|part| match part {
        Part::FileSystem(fs) if after.iter().any(|other| other.continues_as(part)) => {
            fs.bind_source().map(String::from)
        }
        _ => None,
    }));

    let changing = directories(&[only_in(&before, &after), only_in(&after, &before)].concat());
    let covers = |directory: &String| {
        needed
            .iter()
            .any(|below| std::path::Path::new(below).starts_with(directory))
    };
    changing
        .into_iter()
        .find(covers)
        .map(|directory| format!("the file system {directory}"))
}

/// Refuses the changes that need a halted package, and warns of what the others take away.
pub(super) fn check_online(
    change: &Reconfiguration,
    state: &EngineState,
    warn: Progress<'_>,
) -> Result<(), ControlError> {
    for (old, new) in changed(change, state) {
        let restarts = state.unreloadable.contains(old.name.as_str());
        let reason = needs_halt(old, new).or_else(|| restarts.then(|| "the modules".to_string()));
        if let Some(what) = reason {
            return Err(ControlError::MustBeHalted {
                what: format!("{what} of package {}", old.name),
                halt: format!("cmhaltpkg {}", old.name),
            });
        }

        let kept = new.parts(None);
        for part in old.parts(None) {
            if !kept.iter().any(|other| part.continues_as(other)) {
                warn(&format!("package {} is running: its {part} will be halted", old.name));
            }
        }
    }
    Ok(())
}

/// Waits for the changes of running packages. Returns the packages whose change has failed, each with the reason.
pub(super) fn await_online(
    nodes: &ClusterNodes,
    change: &Reconfiguration,
    say: Progress<'_>,
) -> Vec<(String, MemberError)> {
    let any_modular = change
        .before
        .iter()
        .flat_map(|(_, before)| &before.packages)
        .any(PackageConfig::is_modular);
    if !any_modular {
        return Vec::new();
    }
    let Some((_, state)) = nodes.running() else {
        return Vec::new();
    };

    let mut failed = Vec::new();
    for (config, _) in changed(change, &state) {
        let name = || config.name.to_string();
        if state.instances(&config.name).any(|resource| !resource.managed) {
            log::warn!(
                "package {} is unmanaged; the change will be applied when it is managed again",
                name()
            );
            continue;
        }

        let owners = running_on(&state, &config.name);
        for member in nodes.members.iter().filter(|member| owners.contains(&member.name)) {
            say(&format!("Changing package {} on node {}.", name(), member.name));
            if let Err(error) = ask(member, NodeRequest::AwaitChange { package: name() }) {
                log::warn!("{error}");
            } else if let Err(error) = ask(member, NodeRequest::ChangeResult { package: name() }) {
                failed.push((name(), error));
            }
        }
    }
    failed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_system_in_use_is_not_replaced_online() {
        let package = |lines: &str| {
            let text = format!("package_name p\nnode_name *\n{lines}");
            files::read_package("p", text.as_bytes()).unwrap().config
        };
        let fs = |device: &str, directory: &str| format!("fs_name /dev/{device}\nfs_directory {directory}\n");
        let old = fs("a", "/srv/a");
        let refused = |new: String| needs_halt(&package(&old), &package(&new));
        assert_eq!(refused(format!("{old}fs_fsck_opt -f\n{}", fs("b", "/srv/a/b"))), None);
        assert_eq!(refused(fs("b", "/srv/b")), None);
        assert_eq!(refused(fs("b", "/srv/a")).unwrap(), "the file system /srv/a");
        assert_eq!(
            refused(format!("{old}{}", fs("b", "/srv"))).unwrap(),
            "the file system /srv"
        );
    }
}
