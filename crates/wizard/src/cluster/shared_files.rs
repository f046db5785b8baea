//! The keys, the policy and the package files that all members have alike.

use dsau_base::sys::Paths;
use dsau_setup::dialog::Dialog;

use super::lookup::own_cluster;
use super::node_step;
use crate::context::Environment;
use crate::dialog::package_text;
use crate::dialog::prompt::Prompt;
use crate::error::WizardError;
use crate::remote::fleet::Fleet;
use crate::remote::{bundle, client};
use crate::site::staging;

/// Gives the other members the keys, the policy and the package files of this one.
pub(crate) fn share_with_nodes(paths: &Paths, nodes: &mut Fleet<'_>) -> Result<(), WizardError> {
    let archive = member_files(paths)?;
    nodes.run_and_store(
        |node| Ok(client::receive(&node.host.name, archive.clone())),
        |node, rc| node.rc = rc,
    );
    Ok(node_step::all_done(nodes)?)
}

/// Gives the master's new key to the other members. A member that fails is reported: it cannot become the master until it has the key.
pub(crate) fn renew_member_keys(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<(), WizardError> {
    let Some(cluster) = own_cluster(env.paths, env.names)? else {
        return Ok(());
    };

    let mut nodes = node_step::nodes(env.remote, cluster.others());
    let archive = member_files(env.paths)?;
    nodes.run_and_store(
        |node| Ok(client::receive(&node.host.name, archive.clone())),
        |node, rc| node.rc = rc,
    );
    nodes.run(|node| client::start(&node.host.name));
    for (node, fault) in nodes.failed() {
        let name = &node.host.name;
        dialog.note(&package_text::member_without_keys(name, &fault.to_string()));
    }
    Ok(())
}

/// What all members have alike: keys, policy and the files of the package, as a bundle.
pub fn member_files(paths: &Paths) -> Result<Vec<u8>, WizardError> {
    // With staging, the working tree may hold a draft. So the policy is taken from this node's own copy, which is a revision.
    let policy = match staging::staged_master(paths) {
        Some(_) => paths.work(),
        None => paths.master(),
    };
    let work = paths.work();
    let package = paths.at("/etc/cmcluster");
    // Hidden files, a key pair that is not in use yet (`next.*`) and old versions are not shared.
    let is_excluded = |name: &[u8]| name.starts_with(b".") || name.starts_with(b"next.") || name.ends_with(b".old");
    bundle::pack(
        &[(&work, "ppkeys"), (&policy, "inputs"), (&package, "csync")],
        &is_excluded,
    )
}
