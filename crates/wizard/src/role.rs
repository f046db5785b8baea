//! Whether this system is the master, and under which name.

use dsau_base::sys::Paths;

use crate::cluster::{lookup, membership};
use crate::context::Environment;
use crate::error::WizardError;
use crate::names::{self, NameService, ResolvedHost, own_name};
use crate::site::current_config::{CurrentConfig, followed_master};

/// Returns the current configuration, and this system under its name as the master. Fails if this system is not a master.
pub(crate) fn require_master(env: Environment<'_>) -> Result<(CurrentConfig, ResolvedHost), WizardError> {
    let site = CurrentConfig::read(env.paths)?;
    let policy_host = site.policy_host.clone().ok_or_else(|| lookup::not_master(env))?;
    let master = own_master(env.paths, env.names, Some(&policy_host)).map_err(|error| match error {
        // The name is that of the policy here, and not one from the answers.
        WizardError::AnswersForOtherMaster { master, this_system } => {
            WizardError::PolicyForOtherMaster { master, this_system }
        }
        other => other,
    })?;
    Ok((site, master))
}

/// Fails if this system is a managed client of another master: as a master itself, it would refuse the other master's cfrun. It may
/// become a master if the other master was a package of this cluster and has been deleted.
pub(crate) fn refuse_on_client(env: Environment<'_>) -> Result<(), WizardError> {
    if CurrentConfig::read(env.paths)?.policy_host.is_some() || lookup::ended_package(env.paths, env.names)?.is_some() {
        return Ok(());
    }
    // On a member of a cluster that has the master's package, the error says where that runs.
    match lookup::not_master(env) {
        WizardError::NotMaster => {}
        elsewhere => return Err(elsewhere),
    }
    // `own_master` fails if the name is not one of this system.
    match followed_master(env.paths) {
        Some(other) if own_master(env.paths, env.names, Some(&other)).is_err() => {
            Err(WizardError::ManagedElsewhere(other))
        }
        _ => Ok(()),
    }
}

/// This system under its fully qualified name. `wanted`: the name in the answers, which must belong to this system.
pub(crate) fn own_master(
    paths: &Paths,
    names: &dyn NameService,
    wanted: Option<&str>,
) -> Result<ResolvedHost, WizardError> {
    let own = names::find(names, &own_name(names)?, true);
    let Some(wanted) = wanted else {
        return Ok(with_interfaces(names, own?));
    };
    let host = names::find(names, wanted, true)?;
    // The name of another interface of this system is valid too.
    let interfaces = names.interfaces();
    let has_own_name = own.as_ref().is_ok_and(|own| own.name == host.name);
    if has_own_name || host.addresses.iter().any(|address| interfaces.contains(address)) {
        let master = membership::master_with_nodes(paths, names, host);
        return Ok(if has_own_name {
            with_interfaces(names, master)
        } else {
            master
        });
    }
    Err(WizardError::AnswersForOtherMaster {
        master: host.name,
        this_system: own.map_or_else(|_| own_name(names).unwrap_or_default(), |own| own.name),
    })
}

/// If the name of this system resolves only to addresses that a router translates, those of its interfaces are added.
fn with_interfaces(names: &dyn NameService, mut master: ResolvedHost) -> ResolvedHost {
    let interfaces = names.interfaces();
    if !master.addresses.iter().any(|address| interfaces.contains(address)) {
        master.addresses.extend(interfaces);
    }
    master
}
