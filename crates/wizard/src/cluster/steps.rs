//! The steps that make the package, each with its way back. In runs that do not make it they do nothing.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::WizardError;
use crate::client::{self, CONFIGURED, ClientError};
use crate::context::Wizard;
use crate::csync::TrustedKeys;
use crate::files;
use crate::fleet::Fleet;
use crate::local;
use crate::master::policy_values;
use crate::recover::Interrupted;
use crate::revert::{Revert, Versions, revert};
use crate::staging;
use crate::transaction::Run;
use dsau_base::rcconf;
use dsau_base::sys::{Paths, wait};
use dsau_master::Master;
use dsau_transfer::keys::KeyStore;

use super::error::ClusterError;
use super::host::ThisNode;
use super::membership::{PACKAGE, PackageState};
use super::node_step;
use super::settings::{PACKAGE_DIR, PackageSettings};
use super::storage::Mounted;
use super::text;

/// How long the package's service may take to serve the master's files after the package has started.
const SERVED: Duration = Duration::from_secs(20);
/// In the master's directory on the package's file system: the run that filled it.
const FILLED_BY: &str = ".csync_wizard.run";

/// The package that a run makes.
fn new_package(journal: &crate::journal::Journal) -> Option<&PackageSettings> {
    let package = journal.answers.as_ref()?.package.as_ref()?;
    journal.new_package.then_some(package)
}

/// Saves the state of all members, and gives them the master's key and the package files.
pub(crate) fn prepare_members(wizard: &mut Wizard<'_>, run: &mut Run<'_>) -> Result<(), WizardError> {
    let Some(package) = new_package(&run.journal) else {
        return Ok(());
    };
    wizard.note(text::CONFIGURING);
    let key = local::ensure_own_key(&KeyStore::at(wizard.paths.ppkeys()), &[])?;
    let files = package.files(wizard.paths)?;
    let (id, master) = (&run.journal.run, &run.master);
    let here = wizard.short_name()?;
    let this = ThisNode {
        host: wizard.host,
        paths: wizard.paths,
    };
    let prepared = client::prepare(&here, id, master, &key).run(&this);
    let stored = prepared.and_then(|_| node_step::store(&here, true, package, &files).run(&this));
    stored.map_err(|source| ClusterError::node(&here, source))?;
    run.nodes.each(
        |node| Ok(client::prepare(&node.host.name, id, master, &key)),
        |node, (_, rc)| node.rc = rc,
    );
    run.nodes
        .all(|node| node_step::store(&node.host.name, false, package, &files));
    Ok(node_step::all_done(&mut run.nodes)?)
}

/// Restores the earlier state of all members. If one cannot be reached, the next wizard that is started there does it.
pub(crate) fn restore_members(wizard: &mut Wizard<'_>, run: &Interrupted) -> Result<(), WizardError> {
    let Some(package) = new_package(&run.journal) else {
        return Ok(());
    };
    let wanted = run
        .journal
        .answers
        .as_ref()
        .and_then(|answers| answers.policy_host.as_deref());
    let master = wizard.package_host(package.address, wanted)?;
    let id = &run.journal.run;
    let here = wizard.short_name()?;
    let this = ThisNode {
        host: wizard.host,
        paths: wizard.paths,
    };
    let restored = node_step::restore(&here, id, package).run(&this);
    let restored = restored.and_then(|()| client::undo(&here, id, &master).run(&this));
    restored.map_err(|source| ClusterError::node(&here, source))?;
    let Some(cluster) = wizard.cluster()? else {
        return Ok(());
    };
    let mut nodes = node_step::nodes(wizard.remote, cluster.others());
    nodes.all(|node| node_step::restore(&node.host.name, id, package));
    nodes.all(|node| client::undo(&node.host.name, id, &master));
    let mut failed = Vec::new();
    for (node, fault) in nodes.failed() {
        match fault {
            ClientError::Unreachable(_) => failed.push(format!(
                "The member {} could not be restored: {fault}. Run csync_wizard on it once it is back up.",
                node.host.name
            )),
            _ => failed.push(format!("The member {} could not be restored: {fault}.", node.host.name)),
        }
    }
    for line in failed {
        wizard.note(&line);
    }
    Ok(())
}

/// The master's directory on the package's file system, while that is mounted.
fn master_place(paths: &Paths, package: &PackageSettings) -> PathBuf {
    paths.at(&package.mount_point).join("dsau/cfengine_master")
}

fn on_package(paths: &Paths, package: &PackageSettings) -> Master {
    Master::on_package(paths, &paths.at(&package.mount_point))
}

/// Copies history, revisions and reports.
fn copy_records(from: &Master, to: &Master) -> Result<(), WizardError> {
    let what = format!("cannot copy {} to {}", from.records().display(), to.records().display());
    from.copy_records_to(to).map_err(WizardError::io(what))
}

/// Puts the policy on the package's file system: that of a single master with its records, else the one that is there, else the
/// templates.
pub(crate) fn fill_file_system(wizard: &mut Wizard<'_>, run: &mut Run<'_>) -> Result<(), WizardError> {
    let Some(package) = new_package(&run.journal) else {
        return Ok(());
    };
    let paths = wizard.paths;
    let mounted = Mounted::new(wizard.host, paths, package)?;
    let place = master_place(paths, package);
    if run.site.policy_host.is_some() {
        local::replace_tree(paths, &paths.master(), &place)?;
        copy_records(&Master::single(paths), &on_package(paths, package))?;
        // An earlier package may have left the keys of clients that were removed since.
        let keys = TrustedKeys::on_package(paths, &paths.at(&package.mount_point)).originate();
        keys.map_err(WizardError::io("cannot copy the trusted keys"))?;
    }
    let inputs = place.join("inputs");
    for dir in [&inputs, &place.join("master_files")] {
        fs::create_dir_all(dir).map_err(WizardError::io(format!("cannot create {}", dir.display())))?;
    }
    let values = policy_values(&run.master, &run.members);
    // With staging, the working tree may hold a draft, which this node must not run.
    let own = match staging::staged_master(paths) {
        Some(_) => paths.inputs(),
        None => inputs.clone(),
    };
    for (from, to) in [(&inputs, &inputs), (&own, &paths.inputs())] {
        for made in files::make(&paths.templates(), from, &values)? {
            local::write(&to.join(made.name), &made.bytes, files::MODE)?;
        }
    }
    local::write(&place.join(FILLED_BY), run.journal.run.as_bytes(), files::MODE)?;
    mounted.end()
}

/// If this system was a master before, restores its files, including edits made on the package's file system since.
pub(crate) fn bring_edits_back(wizard: &mut Wizard<'_>, run: &Interrupted) -> Result<(), WizardError> {
    let Some(package) = new_package(&run.journal) else {
        return Ok(());
    };
    let paths = wizard.paths;
    let (master, aside) = (paths.master(), paths.master().with_extension("standalone"));
    if fs::symlink_metadata(&master).is_ok_and(|found| found.is_symlink()) {
        fs::remove_file(&master).map_err(WizardError::io(format!("cannot remove {}", master.display())))?;
    }
    // The run may have been killed while it had the file system mounted.
    Mounted::end_leftover(wizard.host, paths, package);
    if run.is_copy {
        return Ok(());
    }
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
    // The package's service has moved the files there.
    let has_served = aside.exists();
    if fs::symlink_metadata(&master).is_err() && has_served {
        let moved = fs::rename(&aside, &master);
        moved.map_err(WizardError::io(format!("cannot move {} back", aside.display())))?;
    }
    let mounted = match Mounted::new(wizard.host, paths, package) {
        Ok(mounted) => mounted,
        Err(error) => {
            if has_served {
                wizard.note(&format!("Later edits remain on the package's file system: {error}."));
            }
            return Ok(());
        }
    };
    let place = master_place(paths, package);
    if fs::read(place.join(FILLED_BY)).is_ok_and(|id| id == run.journal.run.as_bytes()) {
        for name in files::NAMES {
            let read = |dir: &Path| fs::read(dir.join("inputs").join(name)).ok();
            let (old, now) = (read(&master), read(&place));
            let versions = Versions {
                old: old.as_deref(),
                written: None,
                now: now.as_deref(),
            };
            let mut hosts = run.journal.touched.clone();
            hosts.extend(wizard.member_names()?);
            if let Revert::Merge(text) = revert(name, versions, &hosts, &paths.templates()) {
                wizard.note(&format!("{name} was edited after the run; the edits have been kept."));
                local::write(&master.join("inputs").join(name), &text, files::MODE)?;
            }
        }
        let golden = |dir: &Path| dir.join("master_files");
        if local::trees_differ(paths, &golden(&place), &golden(&master)) {
            local::replace_tree(paths, &golden(&place), &golden(&master))?;
        }
    }
    mounted.end()
}

/// Applies and starts the package here, and waits until it serves the files.
pub(crate) fn start_package(wizard: &mut Wizard<'_>, run: &mut Run<'_>) -> Result<(), WizardError> {
    let paths = wizard.paths;
    if run.answers().package.is_none() {
        return Ok(());
    }
    if run.journal.new_package {
        // The package watches cfservd, so it must run before.
        rcconf::set_in_file(&paths.rc_cfservd(), CONFIGURED, "1")?;
        local::link_programs(paths)?;
        local::service(paths, "restart")?;
        wizard.note(text::APPLYING);
        let conf = paths.at(PACKAGE_DIR).join("csync.conf");
        let conf = conf.to_string_lossy();
        let mut args = vec!["-f", "-P", &*conf];
        // The administrator was told before the first question.
        if wizard.cluster()?.is_some_and(|cluster| !cluster.unfenced().is_empty()) {
            args.push("--unfenced");
        }
        cluster_command(paths, "cmapplyconf", &args)?;
        wizard.note(text::STARTING);
        let here = wizard.short_name()?;
        cluster_command(paths, "cmrunpkg", &["-n", &here, PACKAGE])?;
        cluster_command(paths, "cmmodpkg", &["-e", PACKAGE])?;
        wait_until_served(paths)?;
        wizard.note(&text::started(&here));
    }
    wizard.note(&format!("\n{}\n", crate::text::STARTING));
    let backups = paths.backups().display().to_string();
    wizard.note(&crate::text::saved_at(&backups));
    Ok(())
}

/// Halts the package, wherever it runs, and deletes it.
pub(crate) fn delete_package(wizard: &mut Wizard<'_>, run: &Interrupted) -> Result<(), WizardError> {
    if new_package(&run.journal).is_none() {
        return Ok(());
    }
    let Some(cluster) = wizard.cluster()?.filter(super::membership::Cluster::has_package) else {
        return Ok(());
    };
    // A package that does not run cannot be halted.
    if cluster.package(wizard.host)? != PackageState::Halted {
        cluster_command(wizard.paths, "cmhaltpkg", &[PACKAGE])?;
    }
    Ok(cluster_command(wizard.paths, "cmdeleteconf", &["-f", "-p", PACKAGE])?)
}

impl Wizard<'_> {
    /// Gives the other members the keys, the policy and the package files of this one.
    pub(crate) fn share_with_nodes(&mut self, nodes: &mut Fleet<'_>) -> Result<(), WizardError> {
        let archive = member_files(self.paths)?;
        nodes.each(
            |node| Ok(client::receive(&node.host.name, archive.clone())),
            |node, rc| node.rc = rc,
        );
        Ok(node_step::all_done(nodes)?)
    }

    /// Fails if a member is down.
    pub(crate) fn require_members(&self) -> Result<(), WizardError> {
        match self.cluster()? {
            Some(cluster) => Ok(cluster.all_up(self.host)?),
            None => Ok(()),
        }
    }

    /// Gives a new key of the master to the members, too. One that fails is named: it cannot become the master until it has the key.
    pub(crate) fn renew_member_keys(&mut self) -> Result<(), WizardError> {
        let Some(cluster) = self.cluster()? else { return Ok(()) };
        let mut nodes = node_step::nodes(self.remote, cluster.others());
        let archive = member_files(self.paths)?;
        nodes.each(
            |node| Ok(client::receive(&node.host.name, archive.clone())),
            |node, rc| node.rc = rc,
        );
        nodes.all(|node| client::start(&node.host.name));
        for (node, fault) in nodes.failed() {
            let name = &node.host.name;
            self.note(&text::member_without_keys(name, &fault.to_string()));
        }
        Ok(())
    }

    /// The policy that a package of this cluster has left on its file system when it was deleted, for a master on a single
    /// machine. Done once: from then on the files are those of this system.
    pub(crate) fn take_over_package(&mut self) -> Result<(), WizardError> {
        let Some(package) = self.ended_package()? else {
            return Ok(());
        };
        let paths = self.paths;
        let master = paths.master();
        self.note(&text::taking_over(&package.device));
        if fs::symlink_metadata(&master).is_ok_and(|found| found.is_symlink()) {
            fs::remove_file(&master).map_err(WizardError::io(format!("cannot remove {}", master.display())))?;
        }
        match Mounted::new(self.host, paths, &package) {
            Ok(mounted) => {
                copy_records(&on_package(paths, &package), &Master::single(paths))?;
                self.take_over_retries(&master_place(paths, &package))?;
                let keys = TrustedKeys::on_package(paths, &paths.at(&package.mount_point)).take_over();
                keys.map_err(WizardError::io("cannot take over the trusted keys"))?;
                // Last: once the tree is here, the takeover is not repeated.
                local::replace_tree(paths, &master_place(paths, &package), &master)?;
                self.load_logins();
                mounted.end()
            }
            Err(error) => {
                self.dialog.say(&format!("{error}."))?;
                if !self.ask_yes(&super::question::USE_COPY)? {
                    return Err(error);
                }
                let retired = Master::single(paths).retire_records();
                retired.map_err(WizardError::io("cannot rename the records of an earlier master"))?;
                local::replace_tree(paths, &paths.inputs(), &master.join("inputs"))
            }
        }
    }
}

/// What all members have alike: keys, policy and the files of the package, as a bundle.
pub fn member_files(paths: &Paths) -> Result<Vec<u8>, WizardError> {
    // With staging, this node's copy is a revision; the working tree may hold a draft.
    let policy = staging::staged_master(paths).map_or_else(|| paths.master(), |_| paths.work());
    let (work, package) = (paths.work(), paths.at("/etc/cmcluster"));
    let is_excluded = |name: &[u8]| name.starts_with(b".") || name.starts_with(b"next.") || name.ends_with(b".old");
    crate::bundle::pack(
        &[(&work, "ppkeys"), (&policy, "inputs"), (&package, "csync")],
        &is_excluded,
    )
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

/// The error in what a cluster command has said: without warnings, progress and hints.
fn reason(tool: &str, said: &str) -> String {
    let start = format!("{tool}: ");
    let lines = || {
        said.lines()
            .filter(|line| !line.contains("warning: ") && !line.trim().is_empty())
    };
    let error = lines().find_map(|line| line.strip_prefix(&start));
    error
        .or_else(|| lines().next_back())
        .unwrap_or("no error message")
        .to_string()
}

/// Waits until the service of the package has linked the master's files.
fn wait_until_served(paths: &Paths) -> Result<(), ClusterError> {
    let is_served = || fs::read_link(paths.master()).is_ok() && paths.master().join("inputs").is_dir();
    wait::until(SERVED, Duration::from_millis(100), is_served)
        .then_some(())
        .ok_or(ClusterError::NotServed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_a_cluster_command_is_told() {
        for (said, told) in [
            (
                "Running package csync on node n2\ncmrunpkg: csync is halted\n  hint: see the log\n",
                "csync is halted",
            ),
            ("cmrunpkg: warning: old\ncmrunpkg: no quorum\n", "no quorum"),
            ("Running package csync on node n2\nThe log is full\n", "The log is full"),
            ("", "no error message"),
        ] {
            assert_eq!(reason("cmrunpkg", said), told);
        }
    }
}
