//! Starting and stopping Corosync and Pacemaker on this node: by systemd where it runs, else as their start scripts do it.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use bstr::ByteSlice;

use super::halted::HaltedNodes;
use super::programs::{STOP, run, runs, wait_until};
use super::{boot_units, quorum_device};
use crate::engine::{Engine, LocalRunner};
use crate::model::Node;
use crate::plan::attributes;
use crate::unit::{NODE_UNIT, has_systemd as systemd};
use dsau_base::sys::{Paths, child, lock, replace};

/// How long the daemons of a node may take to answer after they were started. On a machine whose processors or disks are overloaded,
/// those of Pacemaker wait for each other for minutes.
const START: Duration = Duration::from_secs(300);
/// How long the process of a daemon may take to appear on an overloaded machine.
const APPEAR: Duration = Duration::from_secs(60);
/// A daemon counts as terminated once its process has been missing for this long. After a shorter absence, it may be started again, by
/// itself or by systemd.
const GONE: Duration = Duration::from_secs(10);

/// Exists from [`once_per_membership`] until the next start of Pacemaker, or the next boot.
const JOINED: &str = "/run/dsau/joined";

/// A program that a cluster needs, and the Debian package that has it.
const NEEDED: &[(&str, &str)] = &[
    ("/usr/sbin/corosync", "corosync"),
    ("/usr/sbin/pacemakerd", "pacemaker"),
    ("/usr/sbin/crm_mon", "pacemaker-cli-utils"),
    ("/usr/lib/ocf/resource.d/heartbeat/IPaddr2", "resource-agents-base"),
    ("/usr/lib/ocf/resource.d/heartbeat/ethmonitor", "resource-agents-extra"),
    // The resource agent ethmonitor uses it.
    ("/usr/bin/arping", "iputils-arping"),
];

/// Where a program lies in other distributions.
const ELSEWHERE: &[(&str, &str)] = &[("/usr/bin/arping", "/usr/sbin/arping")];

/// The packages that are missing for a cluster.
pub fn missing(paths: &Paths) -> Vec<&'static str> {
    let there = |path: &str| paths.at(path).exists();
    let absent = |(path, _): &&(&str, &str)| {
        let other = ELSEWHERE.iter().find(|(usual, _)| usual == path);
        !there(path) && !other.is_some_and(|(_, other)| there(other))
    };
    let mut packages: Vec<&str> = NEEDED.iter().filter(absent).map(|(_, package)| *package).collect();

    // Debian has all agents in one package. Ubuntu has two, and from 24.04 on none with Debian's name.
    let release = fs::read_to_string(paths.at("/etc/os-release")).unwrap_or_default();
    let is_ubuntu = release
        .lines()
        .any(|line| line.starts_with("ID") && line.contains("ubuntu"));
    for package in packages
        .iter_mut()
        .filter(|package| package.starts_with("resource-agents-") && !is_ubuntu)
    {
        *package = "resource-agents";
    }
    packages.dedup();
    packages
}

/// Names the required version of Corosync, if the installed one is too old. The program file is searched instead of running
/// `corosync -v`, because [`runs`] would take that process for the daemon.
pub(super) fn outdated_corosync(paths: &Paths) -> Option<String> {
    let program = fs::read(paths.at("/usr/sbin/corosync")).ok()?;
    let is_old = program.starts_with(b"\x7fELF") && !program.contains_str("libknet");
    is_old.then(|| "corosync 3 or later (version 2 has no knet transport, which the heartbeat uses)".to_string())
}

/// Waits until a daemon that was started answers. Returns false if it has ended, or takes too long.
fn wait_for_answer(daemon: &str, deadline: Instant, answers: impl Fn() -> bool) -> bool {
    // The daemon has `APPEAR` to show up. From then on, each sighting of its process moves the limit to `GONE` later.
    let mut gone_at = Instant::now() + APPEAR;
    while !answers() {
        let now = Instant::now();
        if runs(daemon) {
            gone_at = now + GONE;
        }
        if now >= gone_at.min(deadline) {
            return false;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    true
}

fn unit_state(unit: &str) -> String {
    let output = child::output(
        Command::new("systemctl").args(["is-active", unit]),
        child::QUERY_TIMEOUT,
    );
    output.map_or_else(
        |_| String::new(),
        |output| String::from_utf8_lossy(&output.stdout).trim().to_string(),
    )
}

fn start_corosync() -> Result<(), String> {
    if runs("corosync") {
        return Ok(());
    }
    if systemd() {
        return run("systemctl", &["start", "corosync.service"]);
    }
    for directory in ["/run/corosync", "/var/log/corosync", "/var/lib/corosync"] {
        fs::create_dir_all(directory).map_err(|error| format!("cannot create {directory}: {error}"))?;
    }
    run("corosync", &[])
}

/// Waits until Corosync answers, and connects it to the quorum server if there is one.
fn join_corosync(paths: &Paths, deadline: Instant) -> Result<(), String> {
    // Corosync goes to the background before it answers, and corosync-qdevice exits if it connects too early.
    let answers = || run("corosync-cmapctl", &["-g", "totem.cluster_name"]).is_ok();
    let joined = if wait_for_answer("corosync", deadline, answers) {
        quorum_device::follow_quorum_server(paths)
    } else {
        Err("Corosync is not responding; see its log".to_string())
    };
    joined.map_err(|why| {
        if runs("corosync") {
            why
        } else {
            "Corosync exited during startup; see its log".to_string()
        }
    })
}

/// Starts Corosync, the connection to the quorum server if there is one, and Pacemaker. `cib`: the configuration that Pacemaker
/// begins with; a cluster that runs already has a newer one, which wins.
pub(super) fn start(paths: &Paths, nodes: &[Node], cib: &str) -> Result<(), String> {
    let missing = missing(paths);
    if !missing.is_empty() {
        return Err(format!("not installed here: {}", missing.join(", ")));
    }
    if let Some(need) = outdated_corosync(paths) {
        return Err(format!("it needs {need}"));
    }

    // One start at a time: that of the boot and a typed one would both find a daemon missing, and start it twice.
    let lock = super::lock_file::open(paths, "start.lock")?;
    lock::exclusive(&lock).map_err(|error| format!("cannot acquire the node's startup lock: {error}"))?;
    boot_units::take_over(paths)?;

    // Daemons that run with an old list of nodes or with old settings are restarted.
    let waits_with_old_nodes = runs("pacemakerd")
        && Engine::new(&LocalRunner)
            .state()
            .is_ok_and(|state| state.waits_with_other_nodes(nodes));
    if waits_with_old_nodes {
        // The node's unit stays active: stopping it would halt the new daemons.
        end_pacemaker()?;
        stop_corosync()?;
    }
    if runs("corosync") && !runs("pacemakerd") && super::loaded_conf::is_outdated(paths) {
        stop_corosync()?;
    }
    boot_units::permit_daemons(paths)?;
    boot_units::guard_packages(paths);

    let deadline = Instant::now() + START;
    bring_up_corosync(paths, deadline)?;
    if runs("pacemakerd") {
        return Ok(());
    }
    bring_up_pacemaker(paths, cib, deadline)
}

/// Starts Corosync and its connection to the quorum server. If Corosync aborts, it is started once more.
fn bring_up_corosync(paths: &Paths, deadline: Instant) -> Result<(), String> {
    // Corosync may abort before it has gone to the background, which fails the start, or afterwards, which fails the join. Both cases
    // lead to the second try below. A failed start does not matter if Corosync is running nevertheless.
    let started = start_corosync().or_else(|why| if runs("corosync") { Ok(()) } else { Err(why) });
    if let Err(why) = started.and_then(|()| join_corosync(paths, deadline)) {
        if runs("corosync") {
            return Err(why);
        }
        // Version 3.1.7 can abort when another node registers with the quorum server at the same moment.
        log::warn!("{why}; restarting it");
        // corosync-qdevice exits by itself once Corosync is gone. Wait for that, or the old process would be mistaken for that of the new
        // start.
        wait_until(STOP, || !runs(quorum_device::DAEMON));
        start_corosync()?;
        join_corosync(paths, deadline)?;
    }

    Ok(())
}

/// Does the work unless it has succeeded since this node has joined. The restart of a daemon after its crash is no join.
pub(crate) fn once_per_membership<E>(paths: &Paths, work: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
    let mark = paths.at(JOINED);
    // The mark is made first: on a full /run, the work must not be repeated every time.
    if File::create_new(&mark).is_err() {
        return Ok(());
    }
    work().inspect_err(|_| drop(fs::remove_file(&mark)))
}

/// Starts Pacemaker with this CIB, and tells it which nodes this one remembers as halted.
fn bring_up_pacemaker(paths: &Paths, cib: &str, deadline: Instant) -> Result<(), String> {
    let _ = fs::remove_file(paths.at(JOINED));
    install_initial_cib(Path::new("/var/lib/pacemaker/cib"), cib)
        .map_err(|error| format!("cannot write the initial CIB: {error}"))?;
    if systemd() {
        run("systemctl", &["start", "pacemaker.service"])?
    } else {
        start_pacemaker().map_err(|error| format!("cannot start pacemakerd: {error}"))?
    }

    // Before Pacemaker 2.1, crmadmin has no option --pacemakerd.
    let answers = || run("crmadmin", &["--pacemakerd"]).is_ok() || run("cibadmin", &["--query", "--local"]).is_ok();
    if !wait_for_answer("pacemakerd", deadline, answers) {
        return Err("Pacemaker is not responding; see /var/log/pacemaker/pacemaker.log".to_string());
    }

    let halted = HaltedNodes::read(paths).to_string();
    let publish_halted = || {
        run(
            "attrd_updater",
            &["--name", attributes::HALTED_NODES, "--update", &halted],
        )
        .is_ok()
    };
    if !wait_for_answer("pacemakerd", deadline, publish_halted) {
        return Err("cannot set a node attribute in Pacemaker; see /var/log/pacemaker/pacemaker.log".to_string());
    }
    if systemd() && unit_state(NODE_UNIT) == "inactive" {
        // If the node's unit is not installed, the units of the daemons halt the node.
        let _ = run("systemctl", &["--no-block", "start", NODE_UNIT]);
    }
    Ok(())
}

/// Pacemaker does not go to the background by itself.
#[expect(clippy::disallowed_methods, reason = "setsid exits as soon as it has forked")]
fn start_pacemaker() -> io::Result<()> {
    for directory in ["/run/crm", "/run/resource-agents", "/var/log/pacemaker"] {
        fs::create_dir_all(directory)?;
    }
    chown_to_hacluster("/run/crm")?;
    chown_to_hacluster("/var/log/pacemaker")?;

    let status = Command::new("setsid")
        .args(["--fork", "pacemakerd", "--foreground"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()?;
    if status.success() {
        Ok(())
    } else {
        Err(io::Error::other(status.to_string()))
    }
}

/// Hands a file or directory to the user that Pacemaker's daemons run as.
fn chown_to_hacluster(path: impl AsRef<Path>) -> io::Result<()> {
    let user = nix::unistd::User::from_name("hacluster")?.ok_or(io::ErrorKind::NotFound)?;
    let group = nix::unistd::Group::from_name("haclient")?.ok_or(io::ErrorKind::NotFound)?;
    nix::unistd::chown(path.as_ref(), Some(user.uid), Some(group.gid)).map_err(io::Error::from)
}

/// Makes Pacemaker begin with this CIB instead of its last one. The old digest is removed, because it would not match.
fn install_initial_cib(directory: &Path, cib: &str) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    chown_to_hacluster(directory)?;
    let path = directory.join("cib.xml");
    for old in ["cib.xml", "cib.xml.sig", "cib.last"] {
        let _ = fs::remove_file(directory.join(old));
    }
    replace(&path, cib.as_bytes(), 0o600)?;
    chown_to_hacluster(&path)
}

/// Stops Pacemaker. Corosync stays up and goes on voting, so that the others keep their quorum.
pub(super) fn stop_pacemaker() -> Result<(), String> {
    boot_units::revoke_daemon("pacemaker.service");
    if !runs("pacemakerd") {
        return Ok(());
    }
    end_pacemaker()?;
    if systemd() && unit_state(NODE_UNIT) == "active" {
        let _ = run("systemctl", &["--no-block", "stop", NODE_UNIT]);
    }
    Ok(())
}

fn end_pacemaker() -> Result<(), String> {
    // Not with systemctl: at shutdown, systemd would stop Pacemaker only after the unit that is waiting for this function.
    run("pacemakerd", &["--shutdown"])?;
    if !wait_until(STOP, || !runs("pacemakerd")) {
        return Err("timed out waiting for Pacemaker to stop".to_string());
    }
    Ok(())
}

/// Shuts Corosync down even if a client objects. Before 3.1.1, corosync-cfgtool(8) has no `--force`.
fn halt_corosync(cfgtool: &str) -> Result<(), String> {
    run(cfgtool, &["-H", "--force"]).or_else(|error| {
        // The first call may have had its effect in spite of its status.
        let ended = || wait_until(Duration::from_secs(2), || !runs("corosync"));
        run(cfgtool, &["-H"]).or_else(|_| if ended() { Ok(()) } else { Err(error) })
    })
}

/// Ends the sample cluster of the distribution, a single node without packages. Pacemaker would finish its first election before it ends
/// by itself; without Corosync it ends at once.
pub(super) fn stop_sample() -> Result<(), String> {
    // sbd resets a machine whose Corosync ends before its Pacemaker.
    if runs("sbd") {
        if !systemd() {
            return Err(
                "sbd watches the distribution's sample cluster; stop Pacemaker, sbd and Corosync first".to_string(),
            );
        }
        run("systemctl", &["stop", "pacemaker.service"])?;
        run("systemctl", &["stop", "corosync.service"])?;
    }

    if runs("corosync") {
        halt_corosync("corosync-cfgtool")?;
    }
    if systemd() && runs("pacemakerd") {
        // systemd would start both again.
        run("systemctl", &["stop", "pacemaker.service", "corosync.service"])?;
        let _ = run("systemctl", &["reset-failed", "pacemaker.service"]);
    }

    if wait_until(STOP, || !runs("corosync") && !runs("pacemakerd")) {
        Ok(())
    } else {
        Err("timed out waiting for the distribution's sample cluster to stop".to_string())
    }
}

/// Stops Corosync and the connection to the quorum server.
pub(super) fn stop_corosync() -> Result<(), String> {
    boot_units::revoke_daemon("corosync.service");
    if runs(quorum_device::DAEMON) {
        quorum_device::stop()?;
    }
    if !runs("corosync") {
        return Ok(());
    }
    if systemd() && unit_state("corosync.service") == "active" {
        run("systemctl", &["stop", "corosync.service"])?
    } else {
        halt_corosync("corosync-cfgtool")?
    }

    if wait_until(STOP, || !runs("corosync")) {
        Ok(())
    } else {
        Err("timed out waiting for Corosync to stop".to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn package_names_follow_the_distribution() {
        let top = tempfile::tempdir().unwrap();
        let agents = |id: &str| {
            fs::create_dir_all(top.path().join("etc")).unwrap();
            fs::write(top.path().join("etc/os-release"), format!("ID={id}\n")).unwrap();
            let mut names = missing(&Paths::under(top.path()));
            names.retain(|name| name.starts_with("resource"));
            names.join(" ")
        };
        assert_eq!(agents("debian"), "resource-agents");
        assert_eq!(agents("ubuntu"), "resource-agents-base resource-agents-extra");
    }

    #[test]
    fn corosync_2_is_outdated() {
        let top = tempfile::tempdir().unwrap();
        let paths = Paths::under(top.path());
        let program = top.path().join("usr/sbin/corosync");
        fs::create_dir_all(program.parent().unwrap()).unwrap();
        for (library, is_outdated) in [("libtotem_pg.so.5", true), ("libknet.so.1", false)] {
            fs::write(&program, format!("\x7fELF {library}")).unwrap();
            assert_eq!(outdated_corosync(&paths).is_some(), is_outdated);
        }
    }

    #[test]
    fn corosync_without_force_option_is_halted() {
        let directory = tempfile::tempdir().unwrap();
        let tool = directory.path().join("corosync-cfgtool");
        let script = "#!/bin/sh\n[ \"$*\" = -H ] || exit 1\n: >\"$0.halted\"\n";
        fs::write(&tool, script).unwrap();
        fs::set_permissions(&tool, fs::Permissions::from_mode(0o755)).unwrap();
        // Another test thread may hold the new file open for a moment after it has forked.
        assert!(wait_until(STOP, || run(tool.to_str().unwrap(), &["-H"]).is_ok()));
        fs::remove_file(tool.with_extension("halted")).unwrap();
        halt_corosync(tool.to_str().unwrap()).unwrap();
        assert!(tool.with_extension("halted").exists());
    }
}
