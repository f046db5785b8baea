//! `cmserviced` as Pacemaker starts it, with control scripts that call `cmrunserv` and `cmhaltserv`.

pub(crate) mod holdings;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::wait_for;

/// Two services with restarts as in older control scripts; what happens is written down in `steps`.
const CONTROL: &str = r#"#!/bin/sh
case $1 in
start)
    echo "start $SG_PACKAGE $PACKAGE $SG_NODE $NODE" >>@/steps
    cmrunserv $(cat @/restarts) mon ">>@/mon.log 2>&1 @/service" || exit 1
    ;;
stop)
    echo stop >>@/steps
    cmhaltserv mon
    [ ! -e @/halt_fails ] || exit 1
    ;;
esac
exit 0
"#;

/// A service that writes down its process and that of a child.
const SERVICE: &str = "#!/bin/sh\n/bin/sleep 1000 &\necho $$ $! >>@/pids\nwait\n";

pub(crate) struct Node {
    root: tempfile::TempDir,
    parameters: Vec<(String, String)>,
}

impl Node {
    pub(crate) fn new() -> Node {
        let node = Node {
            root: tempfile::tempdir().unwrap(),
            parameters: Vec::new(),
        };
        let sbin = node.path("opt/dsau/sbin");
        fs::create_dir_all(&sbin).unwrap();
        symlink(env!("CARGO_BIN_EXE_cmrunserv"), sbin.join("cmrunserv")).unwrap();
        symlink(env!("CARGO_BIN_EXE_cmhaltserv"), sbin.join("cmhaltserv")).unwrap();
        fs::create_dir(node.path("tools")).unwrap();
        for tool in ["attrd_updater", "cibadmin", "crm_resource", "stonith_admin"] {
            node.script(
                &format!("tools/{tool}"),
                &format!("#!/bin/sh\necho {tool} \"$@\" >>@/told\n"),
            );
        }
        node.script("conf", "SGSBIN=@/opt/dsau/sbin\n");
        node.script("service", SERVICE);
        fs::write(node.path("restarts"), "").unwrap();
        node.script("control", CONTROL);
        node
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub(crate) fn script(&self, name: &str, text: &str) {
        let path = self.path(name);
        support::write_program(&path, text.replace("@/", &format!("{}/", self.root.path().display())));
    }

    pub(crate) fn with(mut self, name: &str, value: &str) -> Node {
        self.parameters.push((format!("OCF_RESKEY_{name}"), value.to_string()));
        self
    }

    pub(crate) fn command(&self, action: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cmserviced"));
        let path = format!("{}:{}", self.path("tools").display(), std::env::var("PATH").unwrap());
        command.arg(action).env("PATH", path).env("DSAU_ROOT", self.root.path());
        command.env("SGCONFFILE", self.path("conf"));
        command
            .env("OCF_RESOURCE_INSTANCE", "csync")
            .env("OCF_RESKEY_CRM_meta_on_node", "n1");
        command
            .env("OCF_RESKEY_package", "csync")
            .env("OCF_RESKEY_run_script", self.path("control"));
        command.envs(self.parameters.iter().map(|(name, value)| (name, value)));
        command
    }

    /// The exit status of an action, and the reason that Pacemaker shows.
    pub(crate) fn run(&self, action: &str) -> (i32, String) {
        let Output { status, stderr, .. } = self.command(action).output().unwrap();
        let stderr = String::from_utf8_lossy(&stderr);
        let reason = stderr.trim().strip_prefix("ocf-exit-reason:").unwrap_or(&stderr);
        (status.code().unwrap(), reason.to_string())
    }

    pub(crate) fn status(&self, action: &str) -> i32 {
        self.run(action).0
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    pub(crate) fn log(&self) -> String {
        self.read("var/adm/cmcluster/log/csync.log")
    }

    /// The processes of the service, in the order of its starts.
    pub(crate) fn pids(&self) -> Vec<(i32, i32)> {
        let number = |word: Option<&str>| word.unwrap().parse().unwrap();
        let line = |line: &str| {
            let mut words = line.split(' ');
            (number(words.next()), number(words.next()))
        };
        self.read("pids").lines().map(line).collect()
    }

    pub(crate) fn started(&self, times: usize) -> (i32, i32) {
        wait_for("the service", || self.pids().len() >= times);
        self.pids()[times - 1]
    }

    pub(crate) fn told_of_failure(&self) -> bool {
        self.read("told")
            .contains("crm_resource --fail --resource csync --node n1\n")
    }

    /// The two processes that watch the services: guard, supervisor.
    fn watchers(&self) -> [i32; 2] {
        let state: serde_json::Value = serde_json::from_str(&self.read("run/dsau/packages/csync/state")).unwrap();
        let guard = i32::try_from(state["supervisor"]["pid"].as_i64().unwrap()).unwrap();
        let children = fs::read_to_string(format!("/proc/{guard}/task/{guard}/children")).unwrap();
        [guard, children.split_whitespace().next().unwrap().parse().unwrap()]
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = fs::remove_file(self.path("halt_fails"));
        let _ = self.command("stop").output();
    }
}

pub(crate) fn alive(pid: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
}

pub(crate) fn end(pid: i32) {
    kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
}

#[test]
fn package_runs_from_start_to_stop() {
    let node = Node::new().with("services", "mon=10");
    assert_eq!(node.run("monitor"), (7, String::new()));
    assert_eq!(node.run("start"), (0, String::new()), "{}", node.log());
    assert_eq!(node.read("steps"), "start csync csync n1 n1\n");
    assert_eq!(node.read("told"), "attrd_updater --name sg-own-csync --update 1\n");
    let (service, child) = node.started(1);
    let environment = fs::read_to_string(format!("/proc/{service}/environ")).unwrap();
    assert!(
        !environment.contains("PATH=") && !environment.contains("OCF_"),
        "{environment}"
    );
    assert_eq!(node.status("monitor"), 0);
    assert_eq!(node.status("start"), 0);
    assert_eq!(node.read("steps").lines().count(), 1, "it is not started twice");
    assert_eq!(node.run("stop"), (0, String::new()));
    assert!(!alive(service) && !alive(child));
    assert!(
        node.read("told")
            .ends_with("attrd_updater --name sg-own-csync --delete\n")
    );
    assert_eq!(node.status("monitor"), 7);
    assert_eq!(node.status("stop"), 0);
    assert_eq!(node.read("steps").lines().count(), 2, "the halt script runs once");
}

#[test]
fn run_script_status_decides_about_other_nodes() {
    for (code, ocf) in [(1, 6), (2, 1)] {
        let node = Node::new();
        node.script(
            "control",
            &format!("#!/bin/sh\necho $1 >>@/steps\ncmrunserv -R mon @/service\nexit {code}\n"),
        );
        let (status, why) = node.run("start");
        assert_eq!(status, ocf, "{why}");
        assert!(
            why.starts_with(&format!("the run script exited with status {code}; see ")),
            "{why}"
        );
        assert!(
            node.pids()
                .iter()
                .all(|(service, child)| !alive(*service) && !alive(*child))
        );
        assert_eq!((node.status("monitor"), node.status("stop")), (7, 0));
        assert_eq!(node.read("steps"), "start\n", "the script has undone what it did");
    }
}

/// Applies a legacy package file with these lines on this node.
fn applied(node: &Node, lines: &str) {
    apply(
        node,
        &format!("PACKAGE_NAME csync\nNODE_NAME *\nRUN_SCRIPT /x\nHALT_SCRIPT /x\n{lines}"),
    );
}

pub(crate) fn apply(node: &Node, package: &str) {
    let cluster = "CLUSTER_NAME c\nNODE_NAME n1\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 10.0.0.1\n";
    let package = package.replace("@/", &format!("{}/", node.root.path().display()));
    let applied = serde_json::json!({
        "format": 1, "generation": 1, "node_ids": {}, "cluster": cluster, "packages": { "csync": package }
    });
    fs::create_dir_all(node.path("etc/cmcluster")).unwrap();
    fs::write(node.path("etc/cmcluster/cmclconfig"), applied.to_string()).unwrap();
}

#[test]
fn failed_package_stays_away_until_it_is_enabled() {
    for (lines, stays) in [("", true), ("FAILURE_TIMEOUT 600\n", false)] {
        let node = Node::new();
        applied(&node, lines);
        assert_eq!(node.status("start"), 0);
        end(node.started(1).0);
        wait_for("the report", || node.told_of_failure());
        assert_eq!(
            node.read("told")
                .contains("attrd_updater --name sg-off-csync --update 1"),
            stays
        );
        assert_eq!(node.status("stop"), 0);
        node.script("control", "#!/bin/sh\nexit 1\n");
        assert_eq!(node.status("start"), 6);
        assert_eq!(node.read("told").contains("cibadmin --modify"), stays);
    }
}

#[test]
fn node_fail_fast_resets_the_node() {
    let node = Node::new();
    applied(&node, "NODE_FAIL_FAST_ENABLED YES\n");
    for (code, reset) in [(1, false), (2, true)] {
        node.script("control", &format!("#!/bin/sh\nexit {code}\n"));
        assert_ne!(node.status("start"), 0);
        assert_eq!(node.read("told").contains("stonith_admin --reboot n1"), reset);
    }
}

#[test]
fn script_without_interpreter_line_is_run_by_bash() {
    let node = Node::new();
    node.script("control", "steps=(start stop)\necho ${steps[0]} $1 >>@/steps\n");
    assert_eq!(node.run("start"), (0, String::new()), "{}", node.log());
    assert_eq!(node.read("steps"), "start start\n");
}

#[test]
fn log_that_cannot_be_written_keeps_no_package_down() {
    let node = Node::new().with("log", "/proc/no/such.log");
    let (status, said) = node.run("start");
    assert!(status == 0 && said.contains("cannot write /proc/no/such.log"), "{said}");
    assert_eq!((node.status("monitor"), node.status("stop")), (0, 0));
}

#[test]
fn full_disk_of_the_log_keeps_no_package_down() {
    testkit::needs!("root", "namespaces");
    let node = Node::new();
    node.script("control", "#!/bin/sh\nset -e\necho a line\n");
    let log = node.path("var/adm/cmcluster/log");
    fs::create_dir_all(&log).unwrap();
    let agent = node.command("start");
    let script =
        "mount -t tmpfs -o size=4k none \"$1\"; head -c 9k /dev/zero >\"$1\"/fill 2>/dev/null; exec \"$2\" start";
    let mut full = Command::new("unshare");
    full.args(["-m", "sh", "-c", script, "sh"])
        .args([log.as_os_str(), agent.get_program()]);
    full.envs(agent.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = full.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && said.contains("No space left on device; using"),
        "{said}"
    );
    assert!(node.read("run/dsau/packages/csync/log").contains("a line"));
}

#[test]
fn unknown_run_script_status_is_halted() {
    let node = Node::new();
    node.script("control", "#!/bin/sh\necho $1 >>@/steps\n[ $1 = stop ] || exit 3\n");
    assert_eq!((node.status("start"), node.status("monitor")), (1, 1));
    assert_eq!((node.status("stop"), node.status("monitor")), (0, 7));
    assert_eq!(node.read("steps"), "start\nstop\n");
}

#[test]
fn late_run_script_is_killed_and_halted() {
    let node = Node::new().with("run_timeout", "1");
    node.script(
        "control",
        "#!/bin/sh\necho $1 >>@/steps\n[ $1 = start ] || exit 0\nsleep 1000 &\necho $! >@/child\nwait\n",
    );
    let (status, why) = node.run("start");
    assert_eq!(
        (status, why.as_str()),
        (1, "the run script did not finish within 1 seconds and was killed")
    );
    assert!(!alive(node.read("child").trim().parse().unwrap()));
    assert_eq!(node.status("monitor"), 1, "something may be left");
    assert_eq!((node.status("stop"), node.status("monitor")), (0, 7));
    assert_eq!(node.read("steps"), "start\nstop\n");
}

#[test]
fn killed_agent_leaves_a_half_start_that_is_halted() {
    let node = Node::new();
    node.script(
        "control",
        "#!/bin/sh\necho $1 >>@/steps\n[ $1 = start ] || exit 0\necho $$ >@/script\nsleep 1000\necho late >>@/steps\n",
    );
    let mut agent = node.command("start").spawn().unwrap();
    wait_for("the run script", || node.read("script").ends_with('\n'));
    assert_eq!(node.status("monitor"), 1);
    agent.kill().unwrap();
    agent.wait().unwrap();
    let script = node.read("script").trim().parse().unwrap();
    assert!(alive(script));
    assert_eq!(node.run("monitor"), (1, "package startup did not complete".to_string()));
    assert_eq!(node.status("stop"), 0);
    assert!(!alive(script));
    assert_eq!(
        (node.read("steps").as_str(), node.status("monitor")),
        ("start\nstop\n", 7)
    );
}

#[test]
fn script_is_recorded_before_its_first_command() {
    let node = Node::new();
    node.script(
        "control",
        "#!/bin/sh\n[ $1 = start ] || exit 0\nkill -9 $PPID\necho $$ >>@/scripts\nexec sleep 60\n",
    );
    for round in 0..20 {
        assert_eq!(node.command("start").status().unwrap().code(), None);
        wait_for("the run script", || node.read("scripts").lines().count() > round);
        assert_eq!(node.status("stop"), 0);
        assert!(!node.read("scripts").lines().any(|pid| alive(pid.parse().unwrap())));
    }
}

#[test]
fn script_with_a_missing_interpreter_fails_the_start() {
    let node = Node::new();
    node.script("control", "#!/bin/sh\r\nexit 0\r\n");
    let (status, why) = node.run("start");
    assert!(status == 1 && why.starts_with("the run script exited with"), "{why}");
    assert!(node.log().contains("/control: "), "{}", node.log());
}

#[test]
fn long_reason_is_published_until_the_next_start() {
    let node = Node::new();
    let name = "x".repeat(130);
    let script = node.path(&name).display().to_string();
    let node = node.with("run_script", &script);
    let (_, reason) = node.run("start");
    assert!(reason.contains(&name), "{reason}");
    assert!(node.read("told").contains(&format!("sg-why-csync --update {reason}\n")));

    node.script(&name, "#!/bin/sh\n");
    assert_eq!(node.status("start"), 0);
    assert!(node.read("told").contains("sg-why-csync --delete"));
}

#[test]
fn failed_halt_blocks_until_it_succeeds() {
    let node = Node::new();
    assert_eq!(node.status("start"), 0);
    fs::write(node.path("halt_fails"), "").unwrap();
    let (status, why) = node.run("stop");
    assert!(
        status == 1 && why.starts_with("the halt script exited with status 1; see "),
        "{status} {why}"
    );
    assert!(
        !node.read("told").contains("--delete"),
        "the node still owns the package"
    );
    assert_eq!(node.status("monitor"), 1);
    let (service, _) = node.started(1);
    assert!(!alive(service));
    fs::remove_file(node.path("halt_fails")).unwrap();
    assert_eq!((node.status("stop"), node.status("monitor")), (0, 7));
}

#[test]
fn service_is_restarted_and_its_end_reported() {
    let node = Node::new();
    fs::write(node.path("restarts"), "-r 1").unwrap();
    assert_eq!(node.status("start"), 0);
    let (first, child) = node.started(1);
    end(first);
    let (second, _) = node.started(2);
    assert!(!alive(child), "what is left of a service goes before its restart");
    assert_eq!(node.status("monitor"), 0);
    assert!(!node.told_of_failure());
    end(second);
    wait_for("the report", || node.told_of_failure());
    assert!(
        node.read("told")
            .contains("sg-why-csync --update service mon was killed by signal 9\n")
    );
    assert_eq!(
        node.run("monitor"),
        (1, "service mon was killed by signal 9".to_string())
    );
    assert!(
        node.log().contains("Service mon was killed by signal 9; restart 1\n"),
        "{}",
        node.log()
    );
    assert_eq!(node.status("stop"), 0);
}

#[test]
fn service_that_cannot_run_fails_the_start() {
    let node = Node::new();
    fs::write(node.path("restarts"), "-R").unwrap();
    fs::remove_file(node.path("service")).unwrap();
    let control = CONTROL.replace(
        "|| exit 1",
        "|| exit 1\n    while ! grep -q 'cannot be run' $SG_SCRIPT_LOG_FILE; do sleep 0.1; done",
    );
    node.script("control", &control);
    assert_eq!(
        node.run("start"),
        (1, "failed during package startup: service mon".to_string())
    );
    assert_eq!(node.status("stop"), 0);
    assert!(!node.told_of_failure(), "the start itself says it");
}

#[test]
fn services_do_not_outlive_their_watchers() {
    for victim in 0..2 {
        let node = Node::new();
        assert_eq!(node.status("start"), 0);
        let (service, child) = node.started(1);
        let watchers = node.watchers();
        end(watchers[victim]);
        wait_for("the report", || node.told_of_failure());
        assert!(!alive(service) && !alive(child));
        wait_for("the other one", || !alive(watchers[1 - victim]));
        assert_eq!(node.status("monitor"), 1);
        assert_eq!(node.status("stop"), 0);
    }
}

#[test]
fn services_without_watchers_are_halted() {
    let node = Node::new();
    assert_eq!(node.status("start"), 0);
    let (service, child) = node.started(1);
    let [guard, supervisor] = node.watchers();
    // Stopped first, so that neither can act on the death of the other.
    kill(Pid::from_raw(supervisor), Signal::SIGSTOP).unwrap();
    end(guard);
    end(supervisor);
    wait_for("their end", || !alive(supervisor));
    assert!(alive(service) && alive(child));
    assert_eq!((node.status("monitor"), node.status("stop")), (1, 0));
    assert!(!alive(service) && !alive(child));
}

#[test]
fn stubborn_service_is_killed_after_its_halt_timeout() {
    let node = Node::new().with("services", "mon=1");
    node.script(
        "service",
        "#!/bin/sh\ntrap '' TERM\necho $$ $$ >>@/pids\nwhile :; do /bin/sleep 0.1; done\n",
    );
    assert_eq!(node.status("start"), 0);
    let (service, _) = node.started(1);
    let started = Instant::now();
    assert_eq!(node.status("stop"), 0);
    assert!(!alive(service) && started.elapsed() >= Duration::from_secs(1));
    assert!(node.log().contains("Service mon did not stop within 1 s; killing it"));
}

/// As `su -c` runs its command.
const IN_NEW_SESSION: &str = r#"/usr/bin/setsid /bin/sh -c "echo $$ \$\$ >>@/pids; exec /bin/sleep 1000""#;

#[test]
fn daemon_that_a_service_has_started_outlives_it() {
    let node = Node::new();
    let script = format!("#!/bin/sh\n({IN_NEW_SESSION} &)\n/bin/sleep 2; echo done >@/done\nexec /bin/sleep 1000\n");
    node.script("service", &script);
    assert_eq!(node.status("start"), 0);
    let (service, daemon) = node.started(1);
    wait_for("the service", || node.read("done") == "done\n");
    assert_eq!(node.status("stop"), 0);
    assert!(!alive(service) && alive(daemon));
    end(daemon);
}

#[test]
fn process_that_leaves_its_service_ends_with_it() {
    for timeout in ["mon=0", "mon=60"] {
        let node = Node::new().with("services", timeout);
        node.script("service", &format!("#!/bin/sh\n{IN_NEW_SESSION} &\nwait\n"));
        fs::write(node.path("restarts"), "-r 1").unwrap();
        assert_eq!(node.status("start"), 0);
        let (service, first) = node.started(1);
        end(service);
        let (_, second) = node.started(2);
        assert!(!alive(first));
        assert_eq!(node.status("stop"), 0);
        assert!(!alive(second) && !node.log().contains("did not stop"));
    }
}

#[test]
fn killed_process_group_leaves_no_process_behind() {
    let node = Node::new();
    node.script("service", &format!("#!/bin/sh\n{IN_NEW_SESSION} &\nwait\n"));
    fs::write(node.path("restarts"), "-r 1").unwrap();
    assert_eq!(node.status("start"), 0);
    let (service, first) = node.started(1);
    let group = nix::unistd::getpgid(Some(Pid::from_raw(service))).unwrap();
    nix::sys::signal::killpg(group, Signal::SIGKILL).unwrap();
    node.started(2);
    assert!(!alive(first));
    assert_eq!(node.status("stop"), 0);
}

#[test]
fn workers_are_left_to_their_server() {
    let node = Node::new().with("services", "mon=60");
    let stop = "trap '/bin/sleep 1; kill $! && echo stopped >@/stopped; exit' TERM";
    node.script("server", &format!("#!/bin/sh\n{stop}\n{IN_NEW_SESSION} &\nwait\n"));
    node.script("service", "#!/bin/sh\n@/server; :\n");
    assert_eq!(node.status("start"), 0);
    node.started(1);
    assert_eq!(node.status("stop"), 0);
    assert_eq!(node.read("stopped"), "stopped\n");
}

#[test]
fn server_has_its_halt_timeout_however_it_is_started() {
    let mut starters = vec!["exec /usr/bin/setsid @/server", "/usr/bin/setsid @/server; :"];
    if testkit::has(&["root"]) {
        starters.extend([
            "exec /bin/su -c 'exec @/server'",
            "/usr/sbin/runuser -u root @/server; :",
        ]);
    }
    for starter in starters {
        let node = Node::new().with("services", "mon=60");
        let save = "trap '/usr/bin/setsid /bin/sleep 3 && echo saved >@/saved; exit' TERM";
        let server = format!("#!/bin/sh\n{save}\necho $$ $$ >>@/pids\nwhile :; do /bin/sleep 0.1; done\n");
        node.script("server", &server);
        node.script("service", &format!("#!/bin/sh\n{starter}\n"));
        assert_eq!(node.status("start"), 0);
        node.started(1);
        assert_eq!(node.status("stop"), 0);
        assert_eq!(node.read("saved"), "saved\n", "{starter}");
    }
}

#[test]
fn node_without_script_or_subnet_is_skipped() {
    let node = Node::new().with("subnets", "203.0.113.0");
    assert_eq!(
        node.run("start"),
        (5, "no interface on this node is in the subnet 203.0.113.0".to_string())
    );
    fs::remove_file(node.path("control")).unwrap();
    let (status, why) = node.run("validate-all");
    assert!(
        status == 5 && why.ends_with("control: No such file or directory"),
        "{why}"
    );
    assert_eq!(node.status("monitor"), 7);
    let mut unknown = node.command("promote");
    assert_eq!(unknown.output().unwrap().status.code(), Some(3));
}

/// Makes Corosync and Pacemaker look installed.
pub(crate) fn install_engine(root: &Path) {
    for (directory, name) in [
        ("usr/sbin", "corosync"),
        ("usr/sbin", "pacemakerd"),
        ("usr/sbin", "crm_mon"),
        ("usr/lib/ocf/resource.d/heartbeat", "IPaddr2"),
        ("usr/lib/ocf/resource.d/heartbeat", "ethmonitor"),
        ("usr/bin", "arping"),
    ] {
        fs::create_dir_all(root.join(directory)).unwrap();
        fs::write(root.join(directory).join(name), "").unwrap();
    }
}

#[test]
fn service_inherits_umask_and_limits() {
    let node = Node::new();
    node.script(
        "service",
        &SERVICE.replace("echo $$", "echo $(umask) $(ulimit -n) >@/limits\necho $$"),
    );
    node.script(
        "control",
        &CONTROL.replace("case $1", "umask 027; ulimit -n 777\ncase $1"),
    );
    assert_eq!(node.status("start"), 0);
    node.started(1);
    assert_eq!(node.read("limits"), "0027 777\n");
}

#[test]
fn halt_script_gets_the_reason() {
    let mut node = Node::new();
    node.script(
        "control",
        &CONTROL.replace("echo stop >>@/steps", "echo $SG_HALT_REASON >>@/reasons"),
    );
    assert_eq!((node.status("start"), node.status("stop")), (0, 0));
    node = node.with("CRM_meta_target_role", "Stopped");
    assert_eq!((node.status("start"), node.status("stop")), (0, 0));
    fs::write(node.path("pids"), "").unwrap();
    assert_eq!(node.status("start"), 0);
    end(node.started(1).0);
    wait_for("the report", || node.told_of_failure());
    assert_eq!(node.status("stop"), 0);
    assert_eq!(node.read("reasons"), "automatic_halt\nuser_halt\nfailure\n");
}

#[test]
fn commands_of_control_scripts_name_what_is_missing() {
    // Without Corosync and Pacemaker, their absence would be the reason.
    let root = tempfile::tempdir().unwrap();
    install_engine(root.path());
    let tool = |program: &str, args: &[&str], package: Option<&str>| {
        let mut command = Command::new(program);
        command
            .args(args)
            .env_remove("SG_PACKAGE")
            .env_remove("PACKAGE")
            .env("DSAU_ROOT", root.path());
        command.envs(package.map(|name| ("PACKAGE", name)));
        let output = command.output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    let (status, said) = tool(env!("CARGO_BIN_EXE_cmhaltserv"), &["mon"], None);
    assert!(
        status == 1 && said.starts_with("cmhaltserv: SG_PACKAGE is not set"),
        "{said}"
    );
    let (status, said) = tool(
        env!("CARGO_BIN_EXE_cmrunserv"),
        &["-r", "2", "mon", "true"],
        Some("csync"),
    );
    let expected =
        "cmrunserv: cannot run service mon: the package csync is not up on this node: No such file or directory\n";
    assert_eq!((status, said.as_str()), (1, expected));
    let output = Command::new(env!("CARGO_BIN_EXE_cmversion")).output().unwrap();
    let release = String::from_utf8(output.stdout).unwrap();
    let parts: Vec<&str> = release.trim_end().split('.').collect();
    assert!(
        parts[1].parse::<u32>().unwrap() == 11 && parts[2].parse::<u32>().unwrap() >= 14,
        "{release}"
    );
}

/// The control script of csync, with programs in its path that only write down how they were called.
fn csync_node() -> Node {
    let node = Node::new();
    for tool in ["vgchange", "fsck", "cmmodnet"] {
        let text = format!("#!/bin/sh\necho {tool} \"$@\" >>@/steps\n[ ! -e @/{tool}_fails ]\n");
        node.script(&format!("opt/dsau/sbin/{tool}"), &text);
    }
    node.script(
        "opt/dsau/sbin/mount",
        "#!/bin/sh\necho mount \"$@\" >>@/steps\ntouch @/mounted\n",
    );
    node.script(
        "opt/dsau/sbin/umount",
        "#!/bin/sh\necho umount \"$@\" >>@/steps\n[ ! -e @/umount_fails ] && rm @/mounted\n",
    );
    node.script("opt/dsau/sbin/mountpoint", "#!/bin/sh\n[ -e @/mounted ] && echo 7:0\n");
    // The mount point must not be created on this machine.
    node.script("opt/dsau/sbin/mkdir", "#!/bin/sh\n");
    node.script("opt/dsau/sbin/fuser", "#!/bin/sh\necho fuser >>@/steps\n");
    let template = include_str!("../../../../share/templates/serviceguard/csync.script.template");
    let values = [
        ("VOL_GRP", "/dev/vgcsync"),
        ("LOG_VOL", "/dev/vgcsync/lvol1"),
        ("FS", "/csync"),
        ("MNT_OPT", "-o rw,largefiles"),
        ("FS_TYPE", "ext4"),
        ("FS_UMOUNT_OPT", ""),
        ("FS_FSCK_OPT", ""),
        ("IP", "192.10.25.12"),
        ("SUBNET", "192.10.25.0"),
    ];
    let mut script = template.replace("/opt/dsau/sbin/csync_mon", "@/service");
    for (token, value) in values {
        script = script.replace(&format!("<%SG_PKG_{token}%>"), value);
    }
    assert!(!script.contains("<%"));
    node.script("control", &script);
    node
}

const CSYNC_UP: &str = "vgchange -a e vgcsync\nfsck -a -t ext4 /dev/vgcsync/lvol1\n\
    mount -t ext4 -o rw /dev/vgcsync/lvol1 /csync\ncmmodnet -a -i 192.10.25.12 192.10.25.0\n";
const CSYNC_DOWN: &str = "cmmodnet -r -i 192.10.25.12 192.10.25.0\numount /csync\nvgchange -a n vgcsync\n";

#[test]
fn csync_halts_in_reverse_order() {
    let node = csync_node();
    assert_eq!(node.run("start"), (0, String::new()), "{}", node.log());
    assert_eq!(node.read("steps"), CSYNC_UP);
    let (service, _) = node.started(1);
    assert_eq!(node.run("stop"), (0, String::new()), "{}", node.log());
    assert!(!alive(service));
    assert_eq!(node.read("steps"), format!("{CSYNC_UP}{CSYNC_DOWN}"));
    let log = node.log();
    assert!(
        log.contains("\n\t########### Node \"n1\": Package halt completed at "),
        "{log}"
    );
}

#[test]
fn csync_undoes_a_failed_start() {
    let node = csync_node();
    // An address that cannot be removed either is not undone: the halt script has to try again.
    fs::write(node.path("cmmodnet_fails"), "").unwrap();
    assert_eq!(node.status("start"), 1);
    assert_eq!(node.read("steps"), format!("{CSYNC_UP}{CSYNC_DOWN}"));
    assert_eq!((node.status("monitor"), node.status("stop")), (1, 1));
    fs::remove_file(node.path("cmmodnet_fails")).unwrap();
    assert_eq!(node.status("stop"), 0);
    // Another node may have what this one lacks.
    fs::write(node.path("vgchange_fails"), "").unwrap();
    let (status, why) = node.run("start");
    assert!(
        status == 1 && why.contains("the run script exited with status 2"),
        "{status} {why}"
    );
    fs::remove_file(node.path("vgchange_fails")).unwrap();
    assert_eq!(node.status("stop"), 0);
    fs::write(node.path("fsck_fails"), "").unwrap();
    assert_eq!(node.status("start"), 0, "errors that fsck has corrected are none");
}
