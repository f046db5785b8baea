//! The steps that create the cluster package `csync`. The package is the master as a service that moves between the members of a cluster,
//! with the master's files on the package's own file system. A *single master* is one that is not a package.
//!
//! | step | rolled back by |
//! |---|---|
//! | [`prepare_members`] | [`restore_members`] |
//! | [`fill_file_system`] | [`bring_edits_back`] |
//! | [`start_package`] | [`delete_package`] |
//!
//! In a run that creates no package, these functions change nothing.

use std::fs;
use std::path::Path;
use std::time::Duration;

use dsau_base::rcconf;
use dsau_base::sys::{Paths, wait};
use dsau_master::Master;
use dsau_setup::dialog::Dialog;
use dsau_transfer::keys::KeyStore;

use super::journal::{Journal, OpenRun};
use super::revert::{Revert, Versions, revert};
use super::run::Run;
use crate::cluster::lookup::{self, own_cluster};
use crate::cluster::membership::{Cluster, PackageState};
use crate::cluster::node_step;
use crate::cluster::storage::{Mounted, copy_records, master_place, on_package};
use crate::context::Environment;
use crate::csync::TrustedKeys;
use crate::dialog::prompt::Prompt;
use crate::dialog::{package_text, text};
use crate::error::{ClientError, ClusterError, WizardError};
use crate::names::{NameService, own_short_name};
use crate::remote::client::{self, CONFIGURED};
use crate::site::current_config::listed_clients;
use crate::site::package_settings::{PACKAGE, PACKAGE_DIR, PackageSettings};
use crate::site::policy::policy_values;
use crate::site::{files, local, staging};
use crate::this_node::{ClusterHost, ThisNode};

/// How long the package's service may take to serve the master's files after the package has started.
const SERVE_TIMEOUT: Duration = Duration::from_secs(20);
/// A file in the master's directory on the package's file system, with the ID of the run that filled that directory.
const FILLED_BY: &str = ".csync_wizard.run";

/// The package that a run creates; `None` if the package existed before, or if the master is not a package.
fn new_package(journal: &Journal) -> Option<&PackageSettings> {
    if journal.new_package { journal.package() } else { None }
}

/// Saves the state of all members, and gives them the master's key and the package files.
pub(super) fn prepare_members(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    run: &mut Run<'_>,
) -> Result<(), WizardError> {
    let Some(package) = new_package(&run.journal) else {
        return Ok(());
    };

    dialog.note(package_text::CONFIGURING);
    let key = local::ensure_own_key(&KeyStore::at(env.paths.ppkeys()), &[])?;
    let files = package.files(env.paths)?;
    let id = &run.journal.run_id;
    let master = &run.master;
    let here = own_short_name(env.names)?;
    let this = ThisNode::new(env.host, env.paths);

    // The same two steps run first on this member, and then on the others over ssh.
    client::prepare(&here, id, master, client::Contact::default(), &key)
        .run(&this)
        .and_then(|_| node_step::store(&here, /* is_here */ true, package, &files).run(&this))
        .map_err(|source| ClusterError::node(&here, source))?;

    run.nodes.run_and_store(
        |node| {
            Ok(client::prepare(
                &node.host.name,
                id,
                master,
                client::Contact::default(),
                &key,
            ))
        },
        |node, (_, rc)| node.rc = rc,
    );
    run.nodes
        .run(|node| node_step::store(&node.host.name, /* is_here */ false, package, &files));
    Ok(node_step::all_done(&mut run.nodes)?)
}

/// Restores the earlier state of all members. A member that cannot be reached is restored by the next wizard that is started on it.
pub(super) fn restore_members(env: Environment<'_>, dialog: &mut dyn Dialog, run: &OpenRun) -> Result<(), WizardError> {
    let Some(package) = new_package(&run.journal) else {
        return Ok(());
    };

    let wanted = run
        .journal
        .answers
        .as_ref()
        .and_then(|answers| answers.policy_host.as_deref());
    let master = lookup::package_host(env.paths, env.names, package.address, wanted)?;
    let id = &run.journal.run_id;
    let here = own_short_name(env.names)?;
    let this = ThisNode::new(env.host, env.paths);
    node_step::restore(&here, id, package)
        .run(&this)
        .and_then(|()| client::undo(&here, id, &master).run(&this))
        .map_err(|source| ClusterError::node(&here, source))?;

    let Some(cluster) = own_cluster(env.paths, env.names)? else {
        return Ok(());
    };

    let mut nodes = node_step::nodes(env.remote, cluster.others());
    nodes.run(|node| node_step::restore(&node.host.name, id, package));
    nodes.run(|node| client::undo(&node.host.name, id, &master));
    for (node, fault) in nodes.failed() {
        let advice = match fault {
            ClientError::Unreachable(_) => " Run csync_wizard on it once it is back up.",
            _ => "",
        };
        dialog.note(&format!(
            "The member {} could not be restored: {fault}.{advice}",
            node.host.name
        ));
    }
    Ok(())
}

/// Puts the policy on the package's file system.
///
/// If this system is a single master, its policy, records and trusted keys are copied there. Otherwise the file system keeps the policy
/// that an earlier package may have left on it, and missing files are made from the templates.
pub(super) fn fill_file_system(paths: &Paths, host: &dyn ClusterHost, run: &mut Run<'_>) -> Result<(), WizardError> {
    let Some(package) = new_package(&run.journal) else {
        return Ok(());
    };

    let mounted = Mounted::new(host, paths, package)?;
    let place = master_place(paths, package);
    let was_single_master = run.site.policy_host.is_some();
    if was_single_master {
        local::replace_tree(paths, &paths.master(), &place)?;
        copy_records(&Master::single(paths), &on_package(paths, package))?;
        // An earlier package may have left the keys of clients that were removed since. So the keys of this master replace all others.
        let keys = TrustedKeys::on_package(paths, &paths.at(&package.mount_point)).originate();
        keys.map_err(WizardError::io("cannot copy the trusted keys"))?;
    }

    let inputs = place.join("inputs");
    let inherited = listed_clients(&inputs)?;
    for dir in [&inputs, &place.join("master_files")] {
        fs::create_dir_all(dir).map_err(WizardError::io(format!("cannot create {}", dir.display())))?;
    }

    let values = policy_values(&run.master, &run.members);
    // The policy that this node runs is normally made from the master's files. With staging those may hold a draft, which this node must
    // not run, so the node's policy is made from its own current files.
    let local_source = match staging::staged_master(paths) {
        Some(_) => paths.inputs(),
        None => inputs.clone(),
    };
    // The files are written twice: on the package's file system, and as the policy that this node runs.
    for (from, to) in [(&inputs, &inputs), (&local_source, &paths.inputs())] {
        for file in files::make(&paths.templates(), from, &values)? {
            local::write(&to.join(file.name), &file.bytes, files::MODE)?;
        }
    }
    local::write(&place.join(FILLED_BY), run.journal.run_id.as_bytes(), files::MODE)?;
    mounted.end()?;

    // If this system was no master, the clients are those of the policy that was on the file system already.
    if !was_single_master {
        run.inherit(inherited);
    }
    Ok(())
}

/// Rolls back [`fill_file_system`]. If this system was a single master before the run, it gets its master's directory back, with the
/// edits that were made on the package's file system in the meantime.
pub(super) fn bring_edits_back(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    run: &OpenRun,
) -> Result<(), WizardError> {
    let Some(package) = new_package(&run.journal) else {
        return Ok(());
    };

    let paths = env.paths;
    let master = paths.master();
    let aside = paths.master().with_extension("standalone");
    // The package's service puts a link to the package's file system in the place of the master's directory.
    if fs::symlink_metadata(&master).is_ok_and(|found| found.is_symlink()) {
        fs::remove_file(&master).map_err(WizardError::io(format!("cannot remove {}", master.display())))?;
    }

    // The run may have been killed while it had the file system mounted.
    Mounted::end_leftover(env.host, paths, package);
    // Only the member that started the run can have been a single master, so the others have nothing to bring back.
    if run.is_copy {
        return Ok(());
    }

    // This system was a master only if the backup from before the run has an update.conf.
    let old = run
        .backups
        .read(None)
        .map_err(WizardError::io("cannot read the backup"))?;
    let was_master = old
        .iter()
        .any(|saved| saved.name == "update.conf" && saved.content.is_some());
    if !was_master {
        return Ok(());
    }

    // When the package's service starts, it moves the directory of a single master aside. Move it back, unless its place is taken.
    let has_served = aside.exists();
    if fs::symlink_metadata(&master).is_err() && has_served {
        fs::rename(&aside, &master).map_err(WizardError::io(format!("cannot move {} back", aside.display())))?;
    }

    let mounted = match Mounted::new(env.host, paths, package) {
        Ok(mounted) => mounted,
        Err(error) => {
            // If the package has never served the files, there are no edits to tell of.
            if has_served {
                dialog.note(&format!("Later edits remain on the package's file system: {error}."));
            }
            return Ok(());
        }
    };

    let place = master_place(paths, package);
    // Unless this run has filled the directory, its files are those of an earlier package, and not edits.
    if fs::read(place.join(FILLED_BY)).is_ok_and(|id| id == run.journal.run_id.as_bytes()) {
        copy_edits(env, dialog, &run.journal, &place)?;
    }
    mounted.end()
}

/// Copies what was edited in `place`, the master's directory on the package's file system, to the master's directory on this system.
fn copy_edits(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    journal: &Journal,
    place: &Path,
) -> Result<(), WizardError> {
    let paths = env.paths;
    let master = paths.master();
    // The wizard has written to the policy files, so the edits in them are separated from the changes of the run.
    for name in files::NAMES {
        let read = |dir: &Path| fs::read(dir.join("inputs").join(name)).ok();
        let old = read(&master);
        let now = read(place);
        let versions = Versions {
            old: old.as_deref(),
            written: None,
            now: now.as_deref(),
        };

        let mut hosts = journal.touched.clone();
        hosts.extend(lookup::member_names(env.paths, env.names)?);
        if let Revert::Merge(text) = revert(name, versions, &hosts, &paths.templates()) {
            dialog.note(&format!("{name} was edited after the run; the edits have been kept."));
            local::write(&master.join("inputs").join(name), &text, files::MODE)?;
        }
    }

    // These directories are copied back whole if they differ.
    for name in ["master_files", "roles", "values"] {
        let edited = place.join(name);
        let own = master.join(name);
        if edited.exists() && local::trees_differ(paths, &edited, &own) {
            local::replace_tree(paths, &edited, &own)?;
        }
    }
    Ok(())
}

/// Applies and starts the package here, and waits until it serves the files.
pub(super) fn start_package(
    paths: &Paths,
    names: &dyn NameService,
    dialog: &mut dyn Dialog,
    run: &mut Run<'_>,
) -> Result<(), WizardError> {
    if run.answers().package.is_none() {
        return Ok(());
    }
    if run.journal.new_package {
        // The package watches cfservd, so cfservd must be running before the package starts.
        rcconf::set_in_file(&paths.rc_cfservd(), CONFIGURED, "1")?;
        local::link_programs(paths)?;
        local::service(paths, "restart")?;

        dialog.note(package_text::APPLYING);
        let conf = paths.at(PACKAGE_DIR).join("csync.conf");
        let conf = conf.to_string_lossy();
        let mut args = vec!["-f", "-P", &*conf];
        // The administrator was warned about members that cannot be fenced before the first question, so they are accepted here.
        if own_cluster(paths, names)?.is_some_and(|cluster| !cluster.unfenced().is_empty()) {
            args.push("--unfenced");
        }
        cluster_command(paths, "cmapplyconf", &args)?;

        dialog.note(package_text::STARTING);
        let here = own_short_name(names)?;
        cluster_command(paths, "cmrunpkg", &["-n", &here, PACKAGE])?;
        cluster_command(paths, "cmmodpkg", &["-e", PACKAGE])?;
        wait_until_served(paths)?;
        dialog.note(&package_text::started(&here));
    }

    dialog.note(&format!("\n{}\n", text::STARTING));
    let backups = paths.backups().display().to_string();
    dialog.note(&text::saved_at(&backups));
    Ok(())
}

/// Halts the package, wherever it runs, and deletes it.
pub(super) fn delete_package(env: Environment<'_>, run: &OpenRun) -> Result<(), WizardError> {
    if new_package(&run.journal).is_none() {
        return Ok(());
    }
    let Some(cluster) = own_cluster(env.paths, env.names)?.filter(Cluster::has_package) else {
        return Ok(());
    };
    // A package that does not run cannot be halted.
    if cluster.package(env.host)? != PackageState::Halted {
        cluster_command(env.paths, "cmhaltpkg", &[PACKAGE])?;
    }
    Ok(cluster_command(env.paths, "cmdeleteconf", &["-f", "-p", PACKAGE])?)
}

/// Runs a cluster command out of reach of the terminal's signals.
fn cluster_command(paths: &Paths, tool: &'static str, args: &[&str]) -> Result<(), ClusterError> {
    let failed = |why: String| ClusterError::Command { tool, why };
    let program = paths.opt().join("sbin").join(tool);
    let output = local::capture(paths, &program, args).map_err(|error| failed(error.to_string()))?;
    if output.status == 0 {
        return Ok(());
    }
    Err(failed(reason(tool, &String::from_utf8_lossy(&output.stdout))))
}

/// The error message in the output of a cluster command, without warnings, progress and hints.
fn reason(tool: &str, output: &str) -> String {
    let start = format!("{tool}: ");
    let lines = || {
        output
            .lines()
            .filter(|line| !line.contains("warning: ") && !line.trim().is_empty())
    };
    // The message is the first line that begins with the name of the tool, or else the last line.
    lines()
        .find_map(|line| line.strip_prefix(&start))
        .or_else(|| lines().next_back())
        .unwrap_or("no error message")
        .to_string()
}

/// Waits until the service of the package has linked the master's files.
fn wait_until_served(paths: &Paths) -> Result<(), ClusterError> {
    let is_served = || fs::read_link(paths.master()).is_ok() && paths.master().join("inputs").is_dir();
    if wait::until(SERVE_TIMEOUT, Duration::from_millis(100), is_served) {
        Ok(())
    } else {
        Err(ClusterError::NotServed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_a_cluster_command_is_told() {
        for (output, told) in [
            (
                "Running package csync on node n2\ncmrunpkg: csync is halted\n  hint: see the log\n",
                "csync is halted",
            ),
            ("cmrunpkg: warning: old\ncmrunpkg: no quorum\n", "no quorum"),
            ("Running package csync on node n2\nThe log is full\n", "The log is full"),
            ("", "no error message"),
        ] {
            assert_eq!(reason("cmrunpkg", output), told);
        }
    }
}
