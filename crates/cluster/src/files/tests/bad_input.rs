//! What is said of files that cannot be used: each mistake is one that people make.

use super::*;

/// The errors for a text after one replacement in a right file, with their hints.
fn said(errors: &[Problem]) -> Vec<String> {
    let said = |error: &Problem| match &error.hint {
        Some(hint) => format!("{error} ({hint})"),
        None => error.to_string(),
    };
    errors.iter().map(said).collect()
}

#[track_caller]
fn bad_cluster(old: &str, new: &str, sentence: &str) {
    assert!(CLUSTER_FILE.contains(old));
    let text = CLUSTER_FILE.replacen(old, new, 1);
    let errors = read_cluster("c", text.as_bytes()).unwrap_err();
    assert_eq!(said(&errors), [sentence]);
}

#[track_caller]
fn bad_package(old: &str, new: &str, sentence: &str) {
    assert!(PACKAGE_FILE.contains(old));
    let text = PACKAGE_FILE.replacen(old, new, 1);
    let errors = match read_package("p", text.as_bytes()) {
        Ok(package) => check_packages(&cluster(CLUSTER_FILE).config, &[&package.config]),
        Err(errors) => errors,
    };
    assert_eq!(said(&errors), [sentence]);
}

#[test]
fn unknown_keyword() {
    bad_cluster(
        "MEMBER_TIMEOUT",
        "MEMBER_TIMOUT",
        "c:18:1: unknown keyword MEMBER_TIMOUT (did you mean 'MEMBER_TIMEOUT'?)",
    );
}

#[test]
fn keyword_of_the_other_file() {
    bad_cluster(
        "QS_HOST",
        "RUN_SCRIPT",
        "c:2:1: RUN_SCRIPT belongs in a package file (specify a package file with -P)",
    );
}

#[test]
fn equals_sign_after_keyword() {
    bad_cluster(
        "CLUSTER_NAME alpha",
        "CLUSTER_NAME=alpha",
        "c:1:1: missing space after CLUSTER_NAME (write 'CLUSTER_NAME VALUE')",
    );
}

#[test]
fn seconds_instead_of_microseconds() {
    bad_cluster(
        "14000000",
        "14",
        "c:18:16: MEMBER_TIMEOUT must be between 1000000 and 300000000 microseconds, not 14 (times are in microseconds: 14 s is 14000000)",
    );
    bad_cluster(
        "14000000",
        "14s",
        "c:18:16: MEMBER_TIMEOUT must be a number of microseconds, not '14s' (times are in microseconds: 14 s is 14000000)",
    );
}

#[test]
fn duplicate_address() {
    bad_cluster(
        "10.0.0.2",
        "10.0.0.1",
        "c:15:18: 10.0.0.1 is already the address of node 'a' on line 5",
    );
}

#[test]
fn duplicate_node() {
    bad_cluster(
        "NODE_NAME b",
        "NODE_NAME a",
        "c:11:11: the node 'a' is already specified on line 3",
    );
    bad_cluster(
        "NODE_NAME b",
        "NODE_NAME A",
        "c:11:11: the node 'A' is already specified on line 3",
    );
}

#[test]
fn node_with_domain() {
    bad_cluster(
        "NODE_NAME b",
        "NODE_NAME b.example.org",
        "c:11:11: NODE_NAME must be a hostname without its domain, not 'b.example.org' (write 'b')",
    );
}

#[test]
fn node_without_heartbeat_in_a_common_network() {
    bad_cluster(
        "HEARTBEAT_IP 10.0.0.2",
        "STATIONARY_IP 10.0.0.2",
        "c:11:11: the node 'b' has no HEARTBEAT_IP on the same network as 10.0.0.1 (10.0.0.1 is the heartbeat address of node 'a')",
    );
}

#[test]
fn impossible_address() {
    bad_cluster(
        "10.0.0.2",
        "10.0.0.256",
        "c:15:18: HEARTBEAT_IP must be an IP address, not '10.0.0.256'",
    );
    bad_cluster(
        "10.0.0.2",
        "10.0.0.2/24",
        "c:15:18: HEARTBEAT_IP must be an IP address, not '10.0.0.2/24' (use '10.0.0.2', without the prefix length)",
    );
}

#[test]
fn two_nodes_without_lock() {
    bad_cluster(
        "QS_HOST qs.example.org",
        "",
        "c:11:11: A Quorum Server or a lock lun is required for clusters of only two nodes. \
         (specify QS_HOST, or give both nodes a FENCE_AGENT or a CLUSTER_LOCK_LUN)",
    );
    let text = CLUSTER_FILE.replace("QS_HOST qs.example.org", "FIRST_CLUSTER_LOCK_VG /dev/vglock");
    let said = said(&read_cluster("c", text.as_bytes()).unwrap_err());
    assert!(said[0].contains("(FIRST_CLUSTER_LOCK_VG on line "), "{said:?}");
}

#[test]
fn module_that_nothing_runs_is_reported() {
    let warnings = |script: &str| {
        let text = format!(
            "package_name p\nnode_name *\nmodule_name sg/all\nmodule_name acme/db/db\nmodule_name sg/xdc\n\
             operation_sequence $SGCONF/scripts/{script}\n"
        );
        said(&read_package("p", text.as_bytes()).unwrap().warnings).concat()
    };
    assert!(warnings("acme/web/web.sh").starts_with("p:4:13: nothing runs the modules acme/db/db, sg/xdc:"));
    assert!(warnings("acme/db/tkit_module.sh").starts_with("p:5:13: nothing runs the module sg/xdc:"));
}

#[test]
fn second_lock() {
    bad_cluster(
        "NODE_NAME b\n",
        "NODE_NAME b\nCLUSTER_LOCK_LUN /dev/sdb1\n",
        "c:12:18: Duplicate cluster lock, line 12. Quorum Server already specified.",
    );
}

#[test]
fn lock_that_one_node_cannot_reach() {
    bad_cluster(
        "QS_HOST qs.example.org\nNODE_NAME a\n",
        "NODE_NAME a\nCLUSTER_LOCK_LUN /dev/sdb1\n",
        "c:11:11: the node 'b' has no CLUSTER_LOCK_LUN, but other nodes have one",
    );
}

#[test]
fn quorum_server_within_the_cluster() {
    bad_cluster(
        "qs.example.org",
        "b",
        "c:2:9: the quorum server is the node 'b' itself; it must be outside the cluster",
    );
}

#[test]
fn timeout_below_two_heartbeats() {
    bad_cluster(
        "MEMBER_TIMEOUT 14000000",
        "HEARTBEAT_INTERVAL 1000000\nMEMBER_TIMEOUT 1500000",
        "c:19:16: MEMBER_TIMEOUT is less than twice the HEARTBEAT_INTERVAL of 1000000",
    );
    bad_cluster(
        "MEMBER_TIMEOUT 14000000",
        "HEARTBEAT_INTERVAL 7000001",
        "c:18:20: HEARTBEAT_INTERVAL is more than half of MEMBER_TIMEOUT, which defaults to 14000000",
    );
}

#[test]
fn value_out_of_place() {
    bad_cluster(
        "  NETWORK_INTERFACE eth0\n",
        "",
        "c:4:5: HEARTBEAT_IP must follow a NETWORK_INTERFACE",
    );
}

#[test]
fn password_cut_off_by_a_comment() {
    bad_cluster(
        "password=\"a #b\"",
        "password=a#b",
        "c:10:21: a '#' within the value begins a comment (quote the value, or put a space before the comment)",
    );
}

#[test]
fn file_that_is_no_text() {
    let damaged: Vec<u8> = CLUSTER_FILE.encode_utf16().flat_map(u16::to_le_bytes).skip(1).collect();
    let hint = "(save it as plain text in UTF-8, or convert it with iconv(1))";
    let nul =
        "c:1:1: the text contains a NUL byte, as UTF-32 and UTF-16 without a byte-order mark do; save it as UTF-8";
    for (bytes, sentence) in [
        (&b"CLUSTER_NAME\0alpha"[..], nul),
        (&b"\xff\xfe\0\0C\0\0\0"[..], nul),
        (
            &b"\xff\xfea\0\n\0\0\xd8"[..],
            "c:2:1: invalid UTF-16 sequence; save it as UTF-8",
        ),
        (&damaged, nul),
    ] {
        assert_eq!(
            said(&read_cluster("c", bytes).unwrap_err()),
            [format!("{sentence} {hint}")]
        );
    }
}

#[test]
fn node_outside_the_cluster() {
    bad_package(
        "NODE_NAME b",
        "NODE_NAME c",
        "p:2:11: the node 'c' is not in the cluster 'alpha' (its nodes are a, b)",
    );
    bad_package(
        "NODE_NAME b",
        "NODE_NAME B",
        "p:2:11: the node 'B' is not in the cluster 'alpha' (did you mean 'b'?)",
    );
}

#[test]
fn subnet_outside_the_cluster() {
    bad_package(
        "10.0.0.0",
        "10.7.0.0",
        "p:9:8: 10.7.0.0 is not a subnet of the cluster 'alpha'",
    );
    bad_package(
        "10.0.0.0",
        "192.10.25.0",
        "p:9:8: the node 'a' has no address in the subnet 192.10.25.0",
    );
    bad_package(
        "10.0.0.0",
        "10.0.0.7/24",
        "p:9:8: SUBNET must be the address of a subnet, such as 192.10.25.0, not '10.0.0.7/24' (10.0.0.7/24 is an address in the subnet 10.0.0.0)",
    );
}

#[test]
fn host_instead_of_subnet() {
    bad_package(
        "10.0.0.0",
        "10.0.0.2",
        "p:9:8: SUBNET must be the address of a subnet, such as 192.10.25.0, not '10.0.0.2' (the host bits of a subnet address must be zero)",
    );
}

#[test]
fn reset_of_a_node_without_fence_agent() {
    bad_package(
        "SERVICE_HALT_TIMEOUT 30",
        "SERVICE_FAIL_FAST_ENABLED YES",
        "p:7:14: SERVICE_FAIL_FAST_ENABLED needs a FENCE_AGENT in the cluster file for node 'b'",
    );
}

#[test]
fn relative_script() {
    bad_package(
        "/etc/cmcluster/web/web.sh",
        "web.sh",
        "p:4:12: RUN_SCRIPT must be an absolute path, not 'web.sh'",
    );
}

#[test]
fn microseconds_instead_of_seconds() {
    bad_package(
        "TIMEOUT 600",
        "TIMEOUT 600000000",
        "p:5:20: RUN_SCRIPT_TIMEOUT must be at most 4294 seconds, not 600000000 (package timeouts are in seconds: 600000000 microseconds is 600 s)",
    );
}

#[test]
fn unknown_word() {
    bad_package(
        "NODE_NAME b",
        "FAILBACK_POLICY AUTO",
        "p:2:17: FAILBACK_POLICY must be MANUAL or AUTOMATIC, not 'AUTO'",
    );
}

#[test]
fn parameter_of_a_modular_package() {
    bad_package(
        "SUBNET 10.0.0.0",
        "ip_address 10.0.0.9\nip_subnet 10.0.0.0",
        "p:9:1: ip_address is a parameter of modular packages, which have no RUN_SCRIPT or HALT_SCRIPT (remove those two lines, or move this setting to the script)",
    );
}

#[test]
fn missing_script() {
    bad_package(
        "HALT_SCRIPT /etc/cmcluster/web/web.sh",
        "",
        "p:1:1: HALT_SCRIPT is missing",
    );
}

#[test]
fn second_package_of_a_name_and_unknown_dependency() {
    let one = package(PACKAGE_FILE).config;
    let text =
        format!("{PACKAGE_FILE}DEPENDENCY_NAME d\nDEPENDENCY_CONDITION db = UP\nDEPENDENCY_LOCATION SAME_NODE\n");
    let two = package(&text).config;
    let errors = check_packages(&cluster(CLUSTER_FILE).config, &[&one, &two]);
    assert_eq!(
        said(&errors),
        [
            "p:1:14: duplicate package name 'web'",
            "p:11:22: dependency on unknown package 'db'"
        ]
    );
}

#[test]
fn packages_that_wait_for_each_other() {
    let depending = |name: &str, on: &str| {
        let text = PACKAGE_FILE.replace("PACKAGE_NAME web", &format!("PACKAGE_NAME {name}"));
        let dependency = format!("DEPENDENCY_NAME d\nDEPENDENCY_CONDITION {on} = UP\nDEPENDENCY_LOCATION ANY_NODE\n");
        package(&format!("{text}{dependency}")).config
    };
    let x = depending("x", "y");
    let y = depending("y", "x");
    let errors = check_packages(&cluster(CLUSTER_FILE).config, &[&x, &y]);
    assert_eq!(said(&errors)[0], "p:11:22: 'x' and 'y' depend on each other");
}

#[test]
fn all_errors_of_a_file_are_told_at_once() {
    let errors = read_cluster("c", b"CLUSTER_NAME a/b\nNODE_NAM x\nQS_HOST\nMEMBER_TIMEOUT 1 2\n").unwrap_err();
    assert_eq!(
        said(&errors),
        [
            "c:1:14: a cluster name cannot contain the character '/'",
            "c:2:1: unknown keyword NODE_NAM (did you mean 'NODE_NAME'?)",
            "c:3:1: QS_HOST has no value",
            "c:4:16: MEMBER_TIMEOUT takes one value; unexpected '2'"
        ]
    );
}

#[test]
fn networks_that_only_seem_to_be_the_same() {
    let alpha = cluster(CLUSTER_FILE).config;
    let web = package(PACKAGE_FILE).config;
    let check = |prefix: u8, of_b: u8| {
        let errors = check_networks(&alpha, &[&web], |node, _| Some(if node == "b" { of_b } else { prefix }));
        said(&errors)
    };
    assert_eq!(check(24, 24), [""; 0]);
    assert_eq!(
        check(24, 25)[0],
        "c:15:18: 10.0.0.2 is in 10.0.0.0/25, but the heartbeat address of node 'a' is in 10.0.0.0/24"
    );
    assert_eq!(
        check(16, 16)[0],
        "c:7:18: 10.0.1.1 is in 10.0.0.0/16, as is another HEARTBEAT_IP of node 'a'"
    );
    assert_eq!(check_networks(&alpha, &[&web], |_, _| None), []);
}

#[test]
fn mistakes_refuse_new_files_only() {
    let of_cluster = |text: &str| said(&cluster(&CLUSTER_FILE.replacen("MEMBER_TIMEOUT", text, 1)).mistakes);
    let of_package = |text: &str| said(&package(&format!("{PACKAGE_FILE}{text}\n")).mistakes);
    assert_eq!(
        of_cluster("CAPACITY_NAME cpu\nMEMBER_TIMEOUT"),
        ["c:18:1: CAPACITY_NAME cpu has no CAPACITY_VALUE"]
    );
    assert_eq!(
        of_cluster("CAPACITY_NAME a\nCAPACITY_VALUE 1\nCAPACITY_NAME b\nCAPACITY_VALUE 1\nMEMBER_TIMEOUT"),
        [""; 0]
    );
    assert_eq!(
        of_package("SERVICE_HALT_TIMEOUT 3"),
        ["p:10:1: SERVICE_HALT_TIMEOUT is already specified on line 8"]
    );

    assert_eq!(
        of_package(
            "DEPENDENCY_NAME d\nDEPENDENCY_CONDITION a = UP\nDEPENDENCY_CONDITION b = UP\nDEPENDENCY_LOCATION any_node"
        ),
        ["p:12:1: DEPENDENCY_CONDITION is already specified on line 11"]
    );
    let twice = package(&format!("{PACKAGE_FILE}SERVICE_HALT_TIMEOUT 3\n"));
    assert_eq!(twice.without_mistakes().unwrap_err().len(), 1);
}

#[test]
fn lines_without_effect_are_warnings() {
    let said = |old: &str, new: &str| said(&cluster(&CLUSTER_FILE.replacen(old, new, 1)).warnings);
    assert_eq!(
        said("SUBNET 10.0.0.0", "SUBNET 10.0.8.0"),
        ["c:19:8: no node has an address in the subnet 10.0.8.0"]
    );
    assert_eq!(
        said("USER_NAME john mary", "USER_NAME john, mary"),
        ["c:22:11: 'john,' is not a valid login name, so the role is not granted"]
    );
    assert_eq!(
        said("USER_HOST b", "USER_HOST noir"),
        ["c:22:11: noir is not a node of the cluster, so the role is not granted"]
    );
}
