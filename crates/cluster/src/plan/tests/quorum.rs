//! corosync.conf for clusters of different sizes and locks.

use super::*;

/// The quorum section, on one line.
fn quorum(conf: &str) -> String {
    let section = conf.split("quorum {").nth(1).unwrap().split("\n}").next().unwrap();
    section.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Has Corosync check a file. It wants a key, and to be one of the nodes itself.
#[track_caller]
fn accepted(conf: &str) {
    testkit::needs!("corosync");
    let name = nix::unistd::gethostname().unwrap();
    let top = tempfile::tempdir().unwrap();
    let file = top.path().join("corosync.conf");
    let key = top.path().join("key");
    std::fs::write(&key, [7; 256]).unwrap();

    let conf = conf
        .replace("name: n1\n", &format!("name: {}\n", name.to_string_lossy()))
        .replace("10.0.0.1\n", "127.0.0.1\n")
        .replace("10.0.1.1\n", "127.0.0.1\n")
        .replace("totem {\n", &format!("totem {{\n    keyfile: {}\n", key.display()))
        .replace("to_syslog: yes", "to_syslog: no")
        .replace("to_stderr: no", "to_stderr: yes");
    std::fs::write(&file, conf).unwrap();

    let output = Command::new("corosync")
        .args(["-t", "-f", "-c"])
        .arg(&file)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn quorum_fits_the_number_of_nodes_and_the_lock() {
    let server = "QS_HOST qs\nQS_TIMEOUT_EXTENSION 1000000\nMEMBER_TIMEOUT 2200000\n";
    for (nodes, rest, expected) in [
        (1, "", "provider: corosync_votequorum"),
        (2, "", "provider: corosync_votequorum two_node: 1"),
        (3, "", "provider: corosync_votequorum wait_for_all: 1"),
        (
            2,
            server,
            "provider: corosync_votequorum wait_for_all: 1 device { model: net votes: 1 timeout: 4000 sync_timeout: 6000 \
             net { host: qs algorithm: lms tie_breaker: lowest tls: off } }",
        ),
        (
            3,
            server,
            "provider: corosync_votequorum wait_for_all: 1 device { model: net votes: 1 timeout: 4000 sync_timeout: 6000 \
             net { host: qs algorithm: lms tie_breaker: lowest tls: off } }",
        ),
    ] {
        let conf = corosync_conf(&cluster(nodes, FENCED, rest), &Applied::default());
        assert_eq!(quorum(&conf), expected);
        accepted(&conf);
    }
}

#[test]
fn new_node_has_no_vote_until_it_has_joined() {
    let mut applied = Applied::default();
    applied.number_nodes(["n1", "gone", "n2", "n3"]);
    let conf = corosync_conf_adding(&cluster(4, FENCED, ""), &applied, &["n4"]);
    let node = conf.split("name: n4").nth(1).unwrap().split('}').next().unwrap();
    assert!(
        node.contains("nodeid: 5\n") && node.contains("quorum_votes: 0\n"),
        "{node}"
    );
    assert_eq!(conf.matches("quorum_votes").count(), 1);
    accepted(&conf);
}
