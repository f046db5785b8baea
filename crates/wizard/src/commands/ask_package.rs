//! The dialog about the package `csync`: the storage and the address with which the master moves between the members of a cluster.

use std::net::IpAddr;

use dsau_setup::dialog::{Dialog, Question};

use crate::cluster::lookup;
use crate::cluster::membership::{Cluster, PackageState};
use crate::cluster::node_step::{Storage, StoragePart};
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

    ask_new_package(env, dialog, &cluster).map(Some)
}

/// Asks for the settings of a new package. Returns them, and the master under the package's name.
fn ask_new_package(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    cluster: &Cluster,
) -> Result<(PackageSettings, ResolvedHost), WizardError> {
    let mut storage = Storage::default();
    requirements::check_storage(env, cluster, StoragePart::Nothing, &storage)?;
    for part in [StoragePart::Group, StoragePart::Device, StoragePart::MountPoint] {
        ask_storage(env, dialog, cluster, part, &mut storage)?;
    }
    let mount_options = ask_field(
        dialog,
        &package_question::MOUNT_OPTIONS,
        &package_settings::MOUNT_OPTIONS,
    )?;
    ask_storage(env, dialog, cluster, StoragePart::FsType, &mut storage)?;

    let (address, host) = ask_address(env, dialog, cluster)?;
    let subnet = ask_subnet(env.host, dialog, cluster, address)?;
    let package = PackageSettings {
        volume_group: (!storage.group.is_empty()).then_some(storage.group),
        device: storage.device,
        mount_point: storage.mount_point,
        mount_options,
        fs_type: storage.fs_type,
        address,
        subnet,
    };
    Ok((package, host))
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

/// Asks for one part of `storage` until the answer passes the check on all members.
fn ask_storage(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    cluster: &Cluster,
    part: StoragePart,
    storage: &mut Storage,
) -> Result<(), WizardError> {
    loop {
        let (answer, question, field) = match part {
            StoragePart::Group => (
                &mut storage.group,
                &package_question::VOLUME_GROUP,
                &package_settings::VOLUME_GROUP,
            ),
            StoragePart::Device => (
                &mut storage.device,
                &package_question::LOGICAL_VOLUME,
                &package_settings::LOGICAL_VOLUME,
            ),
            StoragePart::MountPoint => (
                &mut storage.mount_point,
                &package_question::FILE_SYSTEM,
                &package_settings::FILE_SYSTEM,
            ),
            StoragePart::FsType => (
                &mut storage.fs_type,
                &package_question::FS_TYPE,
                &package_settings::FS_TYPE,
            ),
            // These have no question of their own.
            StoragePart::Nothing | StoragePart::All => return Ok(()),
        };
        *answer = ask_field(dialog, question, field)?;

        match requirements::check_storage(env, cluster, part, storage) {
            Ok(()) => return Ok(()),
            Err(ClusterError::Node {
                node,
                source: ClientError::Step { why, .. },
            }) => dialog.say(&format!("{node}: {why}."))?,
            Err(ClusterError::Disk(conflict)) => dialog.say(&format!("This storage cannot be used: {conflict}."))?,
            Err(other) => return Err(other.into()),
        }
    }
}

/// Asks until the answer is a free address in a subnet of the cluster, or a name of one. Also returns the master under that name.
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

        let checked = cluster
            .subnet_of(env.host, address)
            .and_then(|_| cluster.check_free(env.host, address))
            .map_err(WizardError::from);
        match checked.and_then(|()| lookup::package_host(env.paths, env.names, address, name.as_deref())) {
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

        let error = ClusterError::OtherSubnet {
            address,
            subnet: answer,
        };
        dialog.say(&format!("{error}."))?;
    }
}
