//! The dialog about the package.

use std::net::IpAddr;

use dsau_setup::dialog::{Dialog, Question};

use crate::cluster::lookup;
use crate::cluster::membership::{Cluster, PackageState};
use crate::cluster::node_step::Storage;
use crate::cluster::requirements::{self, refuse_beside_package, refuse_over_subnets};
use crate::context::Environment;
use crate::dialog::prompt::Prompt;
use crate::dialog::{package_question, package_text};
use crate::error::{ClientError, ClusterError, WizardError};
use crate::names::{self, ResolvedHost};
use crate::site::package_settings::{self, Field, PackageSettings};
use crate::this_node::ClusterHost;

/// On a member: asks whether the master shall be highly available and, if so, for its package. Returns its settings and the
/// master under its name. `None`: a single machine.
pub(super) fn ask_package(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
) -> Result<Option<(PackageSettings, ResolvedHost)>, WizardError> {
    let Some(cluster) = Cluster::find(env.paths, env.names)? else {
        return Ok(None);
    };

    refuse_over_subnets(env, &cluster)?;
    dialog.say(&format!("\n{}", package_text::MEMBER))?;
    let unfenced = cluster.unfenced();
    if !unfenced.is_empty() {
        dialog.say(&package_text::unfenced(&unfenced))?;
    }
    if !dialog.ask_yes(&package_question::HA)? {
        refuse_beside_package(env.paths, env.names, "setting up a standalone master")?;
        return Ok(None);
    }
    dialog.say(package_text::PACKAGE)?;

    // Checked before the questions, because the answers would be useless if the cluster is not ready.
    let package = match cluster.ready(env.host)? {
        PackageState::Here => PackageSettings::installed(env.paths),
        _ => None,
    };
    if let Some(package) = package {
        dialog.say("The package already exists and is left unchanged:")?;
        for line in package.to_text().lines() {
            dialog.line(&format!("    {line}"))?;
        }
        let host = lookup::package_host(env.paths, env.names, package.address, None)?;
        return Ok(Some((package, host)));
    }

    requirements::check_storage(env, &cluster, "nothing", &Storage::default())?;
    let mut storage = Storage::default();
    storage.group = ask_storage(
        env,
        dialog,
        &cluster,
        "group",
        &storage,
        &package_question::VOLUME_GROUP,
    )?;

    storage.device = ask_storage(
        env,
        dialog,
        &cluster,
        "device",
        &storage,
        &package_question::LOGICAL_VOLUME,
    )?;
    storage.mount_point = ask_storage(env, dialog, &cluster, "mount", &storage, &package_question::FILE_SYSTEM)?;

    let mount_options = ask_field(
        dialog,
        &package_question::MOUNT_OPTIONS,
        &package_settings::MOUNT_OPTIONS,
    )?;
    storage.fs_type = ask_storage(env, dialog, &cluster, "type", &storage, &package_question::FS_TYPE)?;

    let (address, host) = ask_address(env, dialog, &cluster)?;
    let subnet = ask_subnet(env.host, dialog, &cluster, address)?;
    let package = PackageSettings {
        volume_group: Some(storage.group).filter(|group| !group.is_empty()),
        device: storage.device,
        mount_point: storage.mount_point,
        mount_options,
        fs_type: storage.fs_type,
        address,
        subnet,
    };
    Ok(Some((package, host)))
}

fn ask_field(dialog: &mut dyn Dialog, question: &Question, field: &Field) -> Result<String, WizardError> {
    loop {
        let answer = dialog.ask(question)?;
        match field.check(&answer) {
            Ok(value) => return Ok(value),
            Err(why) => dialog.say(&format!("{why}."))?,
        }
    }
}

/// Asks until all members have what the answer names. `what`: see [`crate::cluster::node_step::check`].
fn ask_storage(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    cluster: &Cluster,
    what: &str,
    before: &Storage,
    question: &Question,
) -> Result<String, WizardError> {
    loop {
        let mut storage = before.clone();
        let (place, field) = match what {
            "group" => (&mut storage.group, &package_settings::VOLUME_GROUP),
            "device" => (&mut storage.device, &package_settings::LOGICAL_VOLUME),
            "mount" => (&mut storage.mount_point, &package_settings::FILE_SYSTEM),
            _ => (&mut storage.fs_type, &package_settings::FS_TYPE),
        };
        let value = ask_field(dialog, question, field)?;
        place.clone_from(&value);

        match requirements::check_storage(env, cluster, what, &storage) {
            Ok(()) => return Ok(value),
            Err(ClusterError::Node {
                node,
                source: ClientError::Step { why, .. },
            }) => dialog.say(&format!("{node}: {why}."))?,
            Err(ClusterError::Disk(conflict)) => dialog.say(&format!("This storage cannot be used: {conflict}."))?,
            Err(other) => return Err(other.into()),
        }
    }
}

/// The address, and the master under the name that goes with it.
fn ask_address(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    cluster: &Cluster,
) -> Result<(IpAddr, ResolvedHost), WizardError> {
    loop {
        let answer = dialog.ask(&package_question::IP_ADDRESS)?;
        let found = match answer.parse::<IpAddr>() {
            Ok(address) => Some((address, None)),
            Err(_) if names::is_name(&answer) => {
                let address = env.names.addresses(&answer).first().copied();
                address.map(|address| (address, Some(answer.clone())))
            }
            Err(_) => None,
        };
        let Some((address, name)) = found else {
            dialog.say(&format!("'{answer}' is neither an IP address nor a resolvable name."))?;
            continue;
        };

        let named = cluster
            .subnet_of(env.host, address)
            .and_then(|_| cluster.check_free(env.host, address))
            .map_err(WizardError::from);
        match named.and_then(|()| lookup::package_host(env.paths, env.names, address, name.as_deref())) {
            Ok(host) => return Ok((address, host)),
            Err(error) => {
                dialog.say(&format!("{error}."))?;
                for hint in error.hints() {
                    dialog.say(&format!("  hint: {hint}"))?;
                }
            }
        }
    }
}

fn ask_subnet(
    host: &dyn ClusterHost,
    dialog: &mut dyn Dialog,
    cluster: &Cluster,
    address: IpAddr,
) -> Result<String, WizardError> {
    let subnet = cluster.subnet_of(host, address)?;
    loop {
        let answer = dialog.ask(&package_question::SUBNET)?;
        if answer.is_empty() {
            dialog.say(&format!("The subnet is {subnet}."))?;
            return Ok(subnet.to_string());
        }
        if answer == subnet.to_string() || answer == subnet.network().to_string() {
            return Ok(subnet.to_string());
        }

        dialog.say(&format!(
            "{}.",
            ClusterError::OtherSubnet {
                address,
                subnet: answer
            }
        ))?;
    }
}
