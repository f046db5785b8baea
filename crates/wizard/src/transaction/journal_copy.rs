//! Copies of a run's journal on the other members of the master's cluster. With them, any member can finish the run or roll it back if
//! the *origin*, the member on which it was started, is gone.
//!
//! The origin sends the copies before the first change of the run, and they are removed when the run ends. So a member that finds a copy
//! may have to recover that run, and a member that has no copy is a witness that the run has ended.
//!
//! For example, `node1` loses its power while it adds a client. The next wizard on `node2` finds its copy ([`interrupted_elsewhere`]),
//! recovers the run and has all copies removed. When `node1` is back, it still has the journal, but sees that no other member knows the
//! run ([`was_recovered`]). So it only cleans up after itself ([`restore_this_member`]).

use std::fs;
use std::io;
use std::path::PathBuf;

use dsau_base::sys::Paths;
use dsau_setup::backup::Backups;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;

use super::journal::{self, Journal, OpenRun};
use crate::cluster::lookup::own_cluster;
use crate::cluster::node_step;
use crate::context::Environment;
use crate::dialog::prompt::Prompt;
use crate::error::{ClusterError, WizardError};
use crate::names::{NameService, own_short_name};
use crate::remote::client::{self, RunState};
use crate::remote::{bundle, fleet};
use crate::site::local;
use crate::this_node::ThisNode;

/// The directory with the journal and the saved files of another member's run. It lies beside the answer file.
const COPY: &str = "csync_wizard.run";

/// Writes into the journal which members get a copy of it. If the cluster has the master's package, or the run creates that package,
/// these are all other members. Otherwise the run concerns only this system, and there are no copies.
pub(crate) fn name_members(paths: &Paths, names: &dyn NameService, journal: &mut Journal) -> Result<(), WizardError> {
    let Some(cluster) = own_cluster(paths, names)? else {
        return Ok(());
    };
    if journal.new_package || cluster.has_package() {
        journal.members = cluster.others().into_iter().map(|node| node.name).collect();
        journal.origin = Some(cluster.here);
    }
    Ok(())
}

fn copy_dir(paths: &Paths) -> PathBuf {
    paths.wizard_answers().with_file_name(COPY)
}

/// Gives the journal and the saved files to the other members.
pub(super) fn copy_journal(paths: &Paths, remote: &dyn ScriptRunner, run: &OpenRun) -> Result<(), WizardError> {
    let journal = &run.journal;
    if journal.members.is_empty() {
        return Ok(());
    }

    let tmp = local::tmpdir(paths).map_err(WizardError::io("cannot read the journal"))?;
    // Each part is a directory, and the name in it that is packed.
    let parts = [(run.backups.dir(), "."), (&tmp, journal::FILE)];
    // The directories `v_*` hold the backups of earlier runs, so they are left out.
    let archive = bundle::pack(&parts, &|name| name.starts_with(b"v_"))?;
    let mut nodes = fleet::named(remote, &journal.members);
    nodes.run(|node| client::copy_run(&node.host.name, archive.clone()));
    // A run that sets the master up as the package changes all members, so it fails unless each of them has got the copy. Any other run
    // goes on without the members that have failed.
    if journal.package().is_some() {
        Ok(node_step::all_done(&mut nodes)?)
    } else {
        Ok(())
    }
}

/// Gives the journal and the master's next key pair to the other members, before the first client uses new keys.
pub(crate) fn copy_next_keys(paths: &Paths, remote: &dyn ScriptRunner, journal: &Journal) -> Result<(), WizardError> {
    if journal.members.is_empty() {
        return Ok(());
    }
    let tmp = local::tmpdir(paths).map_err(WizardError::io("cannot read the journal"))?;
    let keys = paths.ppkeys();
    let parts = [(&*keys, "next.priv"), (&keys, "next.pub"), (&tmp, journal::FILE)];
    let archive = bundle::pack(&parts, &|_| false)?;
    let mut nodes = fleet::named(remote, &journal.members);
    nodes.run(|node| client::copy_run(&node.host.name, archive.clone()));
    Ok(node_step::all_done(&mut nodes)?)
}

/// Takes the next key pair of the master from the copy of its journal.
pub(crate) fn take_next_keys(paths: &Paths) -> Result<(), WizardError> {
    for name in ["next.priv", "next.pub"] {
        let from = copy_dir(paths).join(name);
        let bytes = fs::read(&from).map_err(WizardError::io(format!("cannot read {}", from.display())))?;
        local::write(&paths.ppkeys().join(name), &bytes, 0o600)?;
    }
    Ok(())
}

/// Ends a run: nobody has to recover it any more.
pub(crate) fn end_run(env: Environment<'_>, run: &OpenRun) -> Result<(), WizardError> {
    run.backups
        .finish()
        .map_err(WizardError::io("cannot finish the backup"))?;
    let journal = &run.journal;
    let here = own_short_name(env.names)?;
    let others: Vec<String> = journal
        .members
        .iter()
        .chain(&journal.origin)
        .filter(|node| **node != here)
        .cloned()
        .collect();
    // Have the other members remove their copies. Failures are ignored: a member that keeps its copy asks the others about the run before
    // it uses that copy.
    fleet::named(env.remote, &others).run(|node| client::end_run(&node.host.name, &journal.run_id));

    // This member's journal is removed last. If the wizard is killed before that, the next wizard here finds the journal and ends the run
    // again.
    if run.is_copy {
        drop_copy(env.paths)
    } else {
        Journal::remove(env.paths).map_err(WizardError::io("cannot remove the journal"))
    }
}

fn drop_copy(paths: &Paths) -> Result<(), WizardError> {
    match fs::remove_dir_all(copy_dir(paths)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(WizardError::io("cannot remove the copy of the journal")(error))
        }
        _ => Ok(()),
    }
}

/// Whether another member has recovered a run that was started here. A recovery removes all copies of the journal, so this is true if at
/// least one member answers, and each member that answers says that the run has ended.
pub(crate) fn was_recovered(remote: &dyn ScriptRunner, journal: &Journal) -> bool {
    let mut nodes = fleet::named(remote, &journal.members);
    let mut states = Vec::new();
    nodes.run_and_store(
        |node| Ok(client::run_state(&node.host.name, &journal.run_id)),
        |_, state| states.push(state),
    );
    !states.is_empty() && states.iter().all(|state| *state == RunState::Ended)
}

/// Whether a run has ended, for the case that its origin cannot be asked. The members got their copies before the first change, so one
/// third member without a copy is enough to show it.
fn has_ended(names: &dyn NameService, remote: &dyn ScriptRunner, journal: &Journal, origin: &str) -> bool {
    let here = own_short_name(names).unwrap_or_default();
    let others = journal.members.iter().filter(|node| **node != here && *node != origin);
    let mut nodes = fleet::named(remote, &others.cloned().collect::<Vec<_>>());
    let mut ended = false;
    nodes.run_and_store(
        |node| Ok(client::run_state(&node.host.name, &journal.run_id)),
        |_, state| ended |= state == RunState::Ended,
    );
    ended
}

/// Ends a run on its origin, after another member has rolled the run back while the origin was unreachable ([`was_recovered`]). If the
/// run was creating the package, the origin first gets its earlier keys and package files back.
pub(crate) fn restore_this_member(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    run: &OpenRun,
) -> Result<(), WizardError> {
    let journal = &run.journal;
    // This file has the ID of the run for which this member has saved its state. With another ID, this run has saved nothing here, so
    // there is nothing to restore.
    let saved = fs::read_to_string(env.paths.work().join("wizard.before/run")).unwrap_or_default();
    if let Some(package) = journal.package()
        && journal.new_package
        && saved.trim() == journal.run_id
    {
        let here = own_short_name(env.names)?;
        let this = ThisNode::new(env.host, env.paths);
        node_step::restore(&here, &journal.run_id, package)
            .run(&this)
            .map_err(|source| ClusterError::node(&here, source))?;
        dialog.note("The last run of this wizard was rolled back on another member. Rolling back this member now.");
    }
    end_run(env, run)
}

/// The run that was interrupted on another member, if this one has a copy of its journal. The copy of a run that has ended is removed.
pub(crate) fn interrupted_elsewhere(env: Environment<'_>) -> Result<Option<OpenRun>, WizardError> {
    let dir = copy_dir(env.paths);
    let Some(journal) = Journal::load_file(&dir.join(journal::FILE))? else {
        return Ok(None);
    };

    let origin = journal.origin.clone().unwrap_or_default();
    match client::run_state(&origin, &journal.run_id).run(env.remote) {
        // The origin has the journal, but no wizard is working on the run.
        Ok(RunState::Open) => {}
        Ok(RunState::Ended) => return drop_copy(env.paths).map(|()| None),
        Ok(RunState::Busy) => return Err(WizardError::BusyOnMember(origin)),
        Err(source) => {
            // The origin does not answer. If the cluster sees it as up, its wizard may still be running, so the run must not be recovered
            // here.
            if let Some(cluster) = own_cluster(env.paths, env.names)?
                && cluster.is_up(env.host, &origin)?
            {
                return Err(ClusterError::node(&origin, source).into());
            }
            // The origin is down, so the other members are asked instead.
            if has_ended(env.names, env.remote, &journal, &origin) {
                return drop_copy(env.paths).map(|()| None);
            }
        }
    }

    Ok(Some(OpenRun {
        journal,
        backups: Backups::at(dir),
        is_copy: true,
    }))
}

/// Fails if an interrupted run cannot be finished now: a run that sets the master up as the package needs all members to be up. To finish
/// a run means to roll it back and repeat it, so call this before the rollback.
pub(crate) fn can_finish(env: Environment<'_>, journal: &Journal) -> Result<(), WizardError> {
    match own_cluster(env.paths, env.names)? {
        Some(cluster) if journal.package().is_some() => Ok(cluster.all_up(env.host)?),
        _ => Ok(()),
    }
}
