//! Reads and writes the master's policy files and keys where they are: on this system, or on the cluster member that runs the master's
//! package. A rollback needs this, because the package may have moved since the run began.

use std::fs;
use std::io;

use dsau_base::sys::Paths;
use dsau_setup::backup::SavedFile;
use dsau_setup::remote::ScriptRunner;

use super::journal::OpenRun;
use crate::cluster::lookup::own_cluster;
use crate::cluster::membership::PackageState;
use crate::context::Environment;
use crate::error::{ClusterError, WizardError};
use crate::remote::{client, fleet};
use crate::site::trust::KEY_PREFIX;
use crate::site::{files, local};

/// The master's policy files on every system that has them.
const INPUTS: &str = "/var/opt/dsau/cfengine_master/inputs";
const KEYS: &str = "/var/opt/dsau/cfengine/ppkeys";

/// Where the master's policy files are at this moment.
pub(crate) enum PolicyPlace {
    /// On this system.
    Here,
    /// On the other member of this name, which runs the package.
    Node(String),
}

pub(super) fn policy_place(env: Environment<'_>) -> Result<PolicyPlace, WizardError> {
    let state = match own_cluster(env.paths, env.names)? {
        Some(cluster) => cluster.package(env.host)?,
        None => PackageState::Absent,
    };
    match state {
        PackageState::Here => Ok(PolicyPlace::Here),
        PackageState::On(node) => Ok(PolicyPlace::Node(node)),
        PackageState::Halted => Err(ClusterError::Halted.into()),
        PackageState::Absent => {
            // A package leaves a dangling link behind if the power is cut.
            let link = env.paths.master();
            if fs::read_link(&link).is_ok() && !link.exists() {
                fs::remove_file(&link).map_err(WizardError::io(format!("cannot remove {}", link.display())))?;
            }
            Ok(PolicyPlace::Here)
        }
    }
}

/// Reads a policy file; `None` if it does not exist.
pub(super) fn read_policy(
    paths: &Paths,
    remote: &dyn ScriptRunner,
    place: &PolicyPlace,
    name: &str,
) -> Result<Option<Vec<u8>>, WizardError> {
    match place {
        PolicyPlace::Here => {
            let path = paths.master().join("inputs").join(name);
            match fs::read(&path) {
                Ok(bytes) => Ok(Some(bytes)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(WizardError::io(format!("cannot read {}", path.display()))(error)),
            }
        }
        PolicyPlace::Node(node) => {
            let read = client::read_file(node, &format!("{INPUTS}/{name}")).run(remote);
            Ok(read.map_err(|source| ClusterError::node(node, source))?)
        }
    }
}

/// Writes a policy file, or removes it if `bytes` is `None`.
pub(super) fn write_policy_at(
    paths: &Paths,
    remote: &dyn ScriptRunner,
    place: &PolicyPlace,
    name: &str,
    bytes: Option<&[u8]>,
) -> Result<(), WizardError> {
    let path = paths.master().join("inputs").join(name);
    match (place, bytes) {
        (PolicyPlace::Here, Some(bytes)) => local::write(&path, bytes, files::MODE),
        (PolicyPlace::Here, None) => local::remove(&path),
        (PolicyPlace::Node(node), bytes) => write_on(remote, node, &format!("{INPUTS}/{name}"), files::MODE, bytes),
    }
}

/// If another member runs the package, restores a trusted key there, because that member decides which keys are trusted.
pub(super) fn restore_key_at(
    remote: &dyn ScriptRunner,
    place: &PolicyPlace,
    saved: &SavedFile,
) -> Result<(), WizardError> {
    let (PolicyPlace::Node(node), Some(name)) = (place, saved.path.file_name()) else {
        return Ok(());
    };
    let bytes = saved.content.as_ref().map(|(_, bytes)| bytes.as_slice());
    write_on(remote, node, &format!("{KEYS}/{}", name.display()), 0o600, bytes)
}

/// Removes on the other members the keys that the run has removed here. Failures are ignored: a member that is down drops those keys when
/// it becomes the master.
pub(super) fn remove_keys_on_members(remote: &dyn ScriptRunner, run: &OpenRun) {
    if run.journal.members.is_empty() {
        return;
    }

    let saved = run.backups.read(None).unwrap_or_default();
    let is_removed =
        |saved: &&SavedFile| saved.name.starts_with(KEY_PREFIX) && saved.content.is_some() && !saved.path.exists();
    let names = saved
        .iter()
        .filter(is_removed)
        .filter_map(|saved| saved.path.file_name());
    let mut nodes = fleet::named(remote, &run.journal.members);
    for name in names {
        nodes.run(|node| client::remove_file(&node.host.name, &format!("{KEYS}/{}", name.display())));
    }
}

fn write_on(
    remote: &dyn ScriptRunner,
    node: &str,
    file: &str,
    mode: u32,
    bytes: Option<&[u8]>,
) -> Result<(), WizardError> {
    let step = match bytes {
        Some(bytes) => client::write_file(node, file, mode, bytes),
        None => client::remove_file(node, file),
    };
    Ok(step.run(remote).map_err(|source| ClusterError::node(node, source))?)
}
