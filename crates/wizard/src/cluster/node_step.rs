//! The steps on the other members. Any failure there ends the run: the package could not move to that member.

use dsau_cluster::package::disks::Name;
use dsau_setup::remote::ScriptRunner;

use crate::error::ClusterError;
use crate::names::ResolvedHost;
use crate::remote::client::{self, ClientStep};
use crate::remote::fleet::{Fleet, Member};
use crate::remote::scripts;
use crate::site::package_settings::{PackageFiles, PackageSettings};

/// What the administrator has said about the storage; empty: not asked yet.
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

/// Checks that a member can run the package. `what`: `group`, `device`, `mount`, `type` or `all`.
pub(super) fn check(node: &str, what: &str, storage: &Storage) -> ClientStep<()> {
    let Storage {
        group,
        device,
        mount_point,
        fs_type,
    } = storage.clone();
    let args = vec![what.to_string(), group, device, mount_point, fs_type];
    client::node_step("checking the storage", node, scripts::CHECK_STORAGE, args, &[])
}

/// Stores the package files.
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

/// Takes keys and package files back.
pub(crate) fn restore(node: &str, run: &str, package: &PackageSettings) -> ClientStep<()> {
    let args = vec![run.to_string(), package.mount_point.clone()];
    client::node_step("restoring the previous state", node, scripts::RESTORE_MEMBER, args, &[])
}

/// The members to work on, under the names that the cluster uses.
pub(crate) fn nodes(remote: &dyn ScriptRunner, others: Vec<ResolvedHost>) -> Fleet<'_> {
    Fleet::new(remote, others.into_iter().map(|host| Member::new(host, true)).collect())
}

/// The first failure.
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
