//! The network process of cfservd: its privileges, its sandbox, and its restart.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use dsau::fsx::{Select, Source};
use dsau::sync::{Remote, connect};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

use support::Signal;
use support::server::{Host, Master};

const POLICY: &str = "control:\n AllowMultipleConnectionsFrom = ( 127. )\nadmit:\n $ROOT/srv 127.0.0.2\n";

fn pair() -> (Master, Host) {
    let (server, client) = (Host::new("127.0.0.1"), Host::new("127.0.0.2"));
    server.meets(&client);
    server.write("srv/one", "one\n");
    (Master::start(server, POLICY), client)
}

fn call(master: &Master, client: &Host) -> Remote {
    connect("127.0.0.1", &master.options(client)).unwrap()
}

/// The paths in the served tree, as a client lists them.
fn names(master: &Master, client: &Host) -> Vec<String> {
    let root = master.host.root.path().join("srv");
    let select = Select {
        recurse: u32::MAX,
        digest: true,
        ..Select::default()
    };
    let entries = call(master, client).manifest(&root, &select).unwrap();
    entries.iter().map(|entry| entry.path.to_string()).collect()
}

/// The children of a process, without zombies.
pub fn children(of: u32) -> Vec<u32> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        let Ok(stat) = fs::read_to_string(entry.path().join("stat")) else {
            continue;
        };
        let (_, rest) = stat.rsplit_once(") ").unwrap();
        let mut words = rest.split(' ');
        if words.next() != Some("Z") && words.next() == Some(of.to_string().as_str()) {
            found.push(pid);
        }
    }
    found
}

fn only_child(of: u32) -> u32 {
    let [child] = children(of).try_into().unwrap();
    child
}

fn field(status: &str, name: &str) -> String {
    let line = status.lines().find(|line| line.starts_with(name)).unwrap();
    line.split_once(':').unwrap().1.trim().to_string()
}

#[test]
fn network_process_has_no_privileges() {
    testkit::needs!("root");
    let (master, client) = pair();
    let mut remote = call(&master, &client);
    let child = only_child(master.pid());
    let status = fs::read_to_string(format!("/proc/{child}/status")).unwrap();
    for ids in ["Uid", "Gid"] {
        let ids = field(&status, ids);
        assert!(ids.split_whitespace().all(|id| id != "0"), "{ids}");
    }
    for set in ["CapInh", "CapPrm", "CapEff", "CapAmb"] {
        assert_eq!(field(&status, set), "0000000000000000", "{set}");
    }
    assert_eq!(
        (field(&status, "NoNewPrivs"), field(&status, "Seccomp")),
        ("1".into(), "2".into())
    );
    assert!(field(&status, "Groups").split_whitespace().all(|group| group != "0"));
    let mut sockets = 0;
    for entry in fs::read_dir(format!("/proc/{child}/fd")).unwrap().flatten() {
        let target = fs::read_link(entry.path()).unwrap_or_default();
        let target = target.to_str().unwrap();
        sockets += usize::from(target.starts_with("socket:"));
        let known = ["socket:", "anon_inode:[eventpoll]", "/dev/null"];
        assert!(
            known.iter().any(|known| target.starts_with(known)),
            "it has {target} open"
        );
    }
    assert!(sockets > 2);
    let variables = fs::read(format!("/proc/{child}/environ")).unwrap();
    assert!(variables.is_empty(), "it knows its surroundings");
    // The monitor has descriptors, but no listening socket.
    let descriptors = fs::read_dir(format!("/proc/{}/fd", master.pid())).unwrap().count();
    assert!(descriptors > 3);
    assert!(
        remote
            .manifest(&master.host.root.path().join("srv"), &Select::default())
            .is_ok()
    );
}

#[test]
fn server_starts_without_close_range() {
    testkit::needs!("root");
    let (server, client) = (Host::new("127.0.0.1"), Host::new("127.0.0.2"));
    server.meets(&client);
    server.write("srv/one", "one\n");
    // As Linux before 5.9 answers; a program inherits the filter from the thread that starts it.
    let filter = SeccompFilter::new(
        [(nix::libc::SYS_close_range, Vec::new())].into(),
        SeccompAction::Allow,
        SeccompAction::Errno(nix::libc::ENOSYS.cast_unsigned()),
        std::env::consts::ARCH.try_into().unwrap(),
    );
    let filter: BpfProgram = filter.unwrap().try_into().unwrap();
    let start = move || {
        seccompiler::apply_filter(&filter).unwrap();
        Master::start(server, POLICY)
    };
    let master = thread::spawn(start).join().unwrap();
    assert_eq!(names(&master, &client), ["", "one"]);
}

/// Tries forbidden operations behind some layers of the sandbox, in its own process. Returns a line for each.
fn try_operations(layers: &str, dir: &Path, port: u16) -> Vec<String> {
    let out = Command::new(support::HELPER)
        .args(["sandbox", layers])
        .arg(dir)
        .arg(port.to_string())
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let text = String::from_utf8(out.stdout).unwrap();
    let lines: Vec<String> = text
        .lines()
        .filter_map(|line| line.split_once("tried ").map(|(_, line)| line.to_string()))
        .collect();
    assert_eq!(lines.len(), 9, "{text}");
    lines
}

#[test]
fn each_sandbox_layer_alone_protects_the_key() {
    testkit::needs!("root");
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let key = dir.path().join("key");
    fs::write(&key, "secret").unwrap();
    fs::set_permissions(&key, PermissionsExt::from_mode(0o600)).unwrap();
    fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o700)).unwrap();
    let outcomes = |layers: &str| -> Vec<String> {
        let lines = try_operations(layers, dir.path(), port);
        lines
            .iter()
            .map(|line| line.rsplit_once(": ").unwrap().1.to_string())
            .collect()
    };
    assert_eq!(outcomes("none"), ["done"; 9]);
    assert_eq!(outcomes("all"), ["EPERM"; 9]);
    assert_eq!(outcomes("filter"), ["EPERM"; 9]);
    let landlock = outcomes("landlock");
    assert_eq!(landlock[..6], ["EACCES"; 6]);
    assert_eq!(landlock[8], "EACCES");
    // Only root may enter the directory.
    let user = outcomes("user");
    assert_eq!([&user[0], &user[1], &user[3], &user[4]], ["EACCES"; 4]);
}

#[test]
fn killed_network_process_is_restarted() {
    testkit::needs!("root");
    let (master, client) = pair();
    let first = only_child(master.pid());
    let _cut = call(&master, &client);
    support::kill(first, Signal::SIGKILL).unwrap();
    master.says("the network process exited (signal: 9 (SIGKILL)); restarting it in");
    // New connections wait in the backlog of the listener.
    assert_eq!(names(&master, &client), ["", "one"]);
    master.says("the network process was restarted");
    assert_ne!(only_child(master.pid()), first);
}

#[test]
fn network_process_ignores_signals_and_ends_with_server() {
    testkit::needs!("root");
    let (mut master, client) = pair();
    let child = only_child(master.pid());
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        support::kill(child, signal).unwrap();
    }
    assert_eq!(names(&master, &client), ["", "one"]);
    assert_eq!(only_child(master.pid()), child);
    assert_eq!(
        fs::read_to_string(format!("/proc/{child}/comm")).unwrap(),
        "cfservd-net\n"
    );
    master.kill();
    let called = || fs::read_to_string(format!("/proc/{child}/comm")).unwrap_or_default();
    let dead = || {
        let stat = fs::read_to_string(format!("/proc/{child}/stat")).unwrap_or_default();
        stat.contains(") Z ")
    };
    let gone = || called() != "cfservd-net\n" || dead();
    support::wait_for("the network process outlives the server", gone);
}

#[test]
fn new_policy_applies_in_both_processes() {
    testkit::needs!("root");
    let (master, client) = pair();
    assert_eq!(names(&master, &client), ["", "one"]);
    let text = POLICY
        .replace("$ROOT/srv", "$ROOT/other")
        .replace("control:\n", "control:\n MaxConnections = ( 1 )\n");
    let text = text.replace("$ROOT", master.host.root.path().to_str().unwrap());
    master.host.write("other/two", "two\n");
    fs::write(master.host.work("inputs/cfservd.conf"), text).unwrap();
    master.signal(Signal::SIGHUP);
    master.says("reloaded the policy");
    // The first connection may still be closing.
    let mut held = None;
    support::wait_for("a free connection", || {
        held = connect("127.0.0.1", &master.options(&client)).ok();
        held.is_some()
    });
    let mut held = held.unwrap();
    let root = master.host.root.path().join("srv");
    assert!(held.manifest(&root, &Select::default()).is_err());
    assert!(
        held.manifest(&master.host.root.path().join("other"), &Select::default())
            .is_ok()
    );
    assert!(connect("127.0.0.1", &master.options(&client)).is_err());
    master.says("net: 127.0.0.2: refused: Server is currently too busy");
}

#[test]
fn network_process_explains_manual_start() {
    let out = Command::new(assert_cmd::cargo::cargo_bin!("cfservd"))
        .arg("--network-process")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert_eq!(out.status.code(), Some(2));
    let said = String::from_utf8(out.stderr).unwrap();
    assert!(
        said.contains("cfservd uses this option internally to start its network process"),
        "{said}"
    );
}

#[test]
fn one_process_without_root_or_by_option() {
    testkit::needs!("root");
    for words in [&["--one-process"][..], &[]] {
        let (server, client) = (Host::new("127.0.0.1"), Host::new("127.0.0.2"));
        server.meets(&client);
        server.write("srv/one", "one\n");
        let mut command = Command::new("env");
        if words.is_empty() {
            let owner = ["-R", "65534:65534"];
            assert!(
                Command::new("chown")
                    .args(owner)
                    .arg(server.root.path())
                    .status()
                    .unwrap()
                    .success()
            );
            command.args(["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]);
        }
        let master = Master::start_by(server, POLICY, command, words);
        assert_eq!(names(&master, &client), ["", "one"]);
        assert!(children(master.pid()).is_empty());
    }
}
