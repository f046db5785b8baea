//! The steps that prepare the members of a cluster to run the master as the package `csync`.
//!
//! Any failure on a member ends the wizard's run, because the package could not move to that member.

use dsau_cluster::package::disks::Name;
use dsau_setup::remote::ScriptRunner;

use crate::error::ClusterError;
use crate::names::ResolvedHost;
use crate::remote::client::{self, ClientStep};
use crate::remote::fleet::{Fleet, Member};
use crate::remote::scripts;
use crate::site::package_settings::{PackageFiles, PackageSettings};

/// The administrator's answers about the package's storage. A field is empty until it has been asked for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Storage {
    pub group: String,
    pub device: String,
    pub mount_point: String,
    pub fs_type: String,
}

impl Storage {
    pub fn of(package: &PackageSettings) -> Self {
        Storage {
            group: package.volume_group.clone().unwrap_or_default(),
            device: package.device.clone(),
            mount_point: package.mount_point.clone(),
            fs_type: package.fs_type.clone(),
        }
    }

    /// The volume group and the device, as far as they are known.
    pub fn names(&self) -> Vec<Name> {
        let group = (!self.group.is_empty()).then(|| Name::group(&self.group));
        let device = (!self.device.is_empty()).then(|| Name::Device(self.device.clone()));
        group.into_iter().chain(device).collect()
    }
}

/// The part of a [`Storage`] that is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoragePart {
    /// Only the login and the installation of dsau are checked.
    Nothing,
    Group,
    Device,
    MountPoint,
    FsType,
    All,
}

/// Checks that a member can run the package with this storage.
pub(super) fn check(node: &str, part: StoragePart, storage: &Storage) -> ClientStep<()> {
    let what = match part {
        StoragePart::Nothing => "nothing",
        StoragePart::Group => "group",
        StoragePart::Device => "device",
        StoragePart::MountPoint => "mount",
        StoragePart::FsType => "type",
        StoragePart::All => "all",
    };
    let Storage {
        group,
        device,
        mount_point,
        fs_type,
    } = storage.clone();
    let args = vec![what.to_string(), group, device, mount_point, fs_type];
    client::node_step("checking the storage", node, scripts::CHECK_STORAGE, args, &[])
}

/// Stores the package's configuration file and control script on a member. `is_here`: the member is this system.
pub(crate) fn store(node: &str, is_here: bool, package: &PackageSettings, files: &PackageFiles) -> ClientStep<()> {
    let args = vec![
        package.mount_point.clone(),
        files.conf.len().to_string(),
        files.script.len().to_string(),
        if is_here { "here" } else { "other" }.to_string(),
    ];
    let both = [files.conf.as_slice(), &files.script].concat();
    client::node_step("storing the package files", node, scripts::STORE_PACKAGE, args, &both)
}

/// Restores the keys and the package files that a member had before the run with the ID `run`.
pub(crate) fn restore(node: &str, run: &str, package: &PackageSettings) -> ClientStep<()> {
    let args = vec![run.to_string(), package.mount_point.clone()];
    client::node_step("restoring the previous state", node, scripts::RESTORE_MEMBER, args, &[])
}

/// The members to work on, under the names that the cluster uses.
pub(crate) fn nodes(remote: &dyn ScriptRunner, others: Vec<ResolvedHost>) -> Fleet<'_> {
    Fleet::new(remote, others.into_iter().map(|host| Member::new(host, true)).collect())
}

/// Fails if a step has failed on any of the members. The error is taken out of the first such member.
pub(crate) fn all_done(nodes: &mut Fleet<'_>) -> Result<(), ClusterError> {
    let failed = nodes.members.iter_mut().find_map(|member| {
        let source = member.fault.take()?;
        Some((member.host.name.clone(), source))
    });
    match failed {
        Some((node, source)) => Err(ClusterError::Node { node, source }),
        None => Ok(()),
    }
}
