//! The fence-peer handler of DRBD, with programs that answer as those of two nodes do. The real drbdadm calls it and reads
//! the configuration; that needs no kernel module.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

/// The handler keeps writes suspended. The stand-in for sleep(1) ends it with this status.
const WAITS: i32 = 128 + 15;
const UP: &str = "true online=\"true\" pending=\"false\" unclean=\"false\"";
const OFF: &str = "true online=\"false\" pending=\"false\" unclean=\"false\"";

struct Nodes {
    programs: TempDir,
}

impl Nodes {
    /// `own`, `peer`: role and disk states of the two copies, `peer` empty if its node does not answer. `cluster`: the quorum,
    /// then the attributes of the peer's node in Pacemaker; empty if that does not answer.
    fn new(own: &str, peer: &str, cluster: &str) -> Nodes {
        let programs = tempfile::tempdir().unwrap();
        let program = |name: &str, text: &str| {
            support::write_program(programs.path().join(name), format!("#!/bin/bash\n{text}\n"));
        };
        // As drbdadm does, it marks only a consistent copy as outdated.
        program(
            "drbdadm",
            &format!(
                "read -r role states <<<\"${{ON_PEER:-{own}}}\"\ncase $1 in\nrole) echo $role/Unknown ;;\n\
                 dstate) [ -n \"$states\" ] && printf '%s/DUnknown\\n' $states ;;\ncstate) echo ${{LINK:-WFConnection}} ;;\n\
                 outdate) [[ $states != *Inconsistent* && $states != *Diskless* ]] ;;\nesac"
            ),
        );
        program(
            "ssh",
            &format!("[[ -n '{peer}' && $* == *root@n2* ]] || exit 255\nON_PEER='{peer}' exec /bin/sh -c \"${{!#}}\""),
        );
        let status = cluster
            .split_once(' ')
            .map_or("exit 102".to_string(), |(quorum, node)| {
                format!(
                    "echo '<current_dc name=\"n1\" with_quorum=\"{quorum}\"/>\n<node name=\"n2\" id=\"2\" {node}/>'"
                )
            });
        program("crm_mon", &status);
        program("logger", "");
        program("sleep", "kill $PPID");
        Nodes { programs }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("PATH", format!("{}:/usr/bin:/bin", self.programs.path().display()));
        command
    }

    fn handle(&self, link: &str) -> i32 {
        let mut command = self.command("sh");
        command.args(["-c", "\"$0\"; exit $?"]).arg(handler());
        command.envs([("DRBD_RESOURCE", "r0"), ("DRBD_PEER", "n2"), ("LINK", link)]);
        command.output().unwrap().status.code().unwrap()
    }
}

fn handler() -> PathBuf {
    support::project().join("init/libexec/drbd_fence_peer")
}

#[test]
fn old_copy_never_becomes_primary_and_writes_go_on() {
    for (own, peer, cluster, wanted) in [
        ("Primary UpToDate", "Secondary UpToDate", UP, 4),
        ("Primary UpToDate", "Secondary Outdated", UP, 4),
        ("Primary UpToDate", "Secondary Inconsistent", UP, 3),
        ("Primary UpToDate", "Secondary Diskless", UP, 3),
        ("Secondary UpToDate", "Primary UpToDate", UP, 6),
        ("Secondary UpToDate", "", OFF, 7),
        ("Secondary Consistent", "Secondary UpToDate", UP, 5),
        ("Secondary Outdated", "", OFF, 5),
    ] {
        let status = Nodes::new(own, peer, cluster).handle("");
        assert_eq!(status, wanted, "{own} here, {peer} there, {cluster}");
    }
}

#[test]
fn writes_stay_suspended_in_doubt() {
    let unclean = OFF.replace("unclean=\"false\"", "unclean=\"true\"");
    let no_quorum = OFF.replacen("true", "false", 1);
    for (own, peer, cluster, wanted) in [
        ("Primary UpToDate", "", "", WAITS),
        ("Primary UpToDate", "", UP, WAITS),
        ("Primary UpToDate", "", &unclean, WAITS),
        ("Primary UpToDate", "", &no_quorum, WAITS),
        ("Primary Diskless UpToDate", "", UP, WAITS),
        (
            "Primary UpToDate UpToDate",
            "Secondary Inconsistent UpToDate",
            UP,
            WAITS,
        ),
        ("Primary", "", UP, 1),
        ("Secondary UpToDate", "", "", 1),
    ] {
        let status = Nodes::new(own, peer, cluster).handle("");
        assert_eq!(status, wanted, "{own} here, {peer} there, {cluster}");
    }
    assert_eq!(Nodes::new("Primary UpToDate", "", UP).handle("Connected"), 1);
}

#[test]
fn documented_configuration_works_with_drbd_8_and_9() {
    testkit::needs!("drbdadm");
    let manual = std::fs::read_to_string(support::project().join("share/doc/cluster.md")).unwrap();
    let line = |start: &str| manual.lines().find(|line| line.starts_with(start)).unwrap();
    let handlers = line("handlers {").replace("/opt/dsau/libexec/drbd_fence_peer", handler().to_str().unwrap());
    for (version, fencing, peer_id) in [
        ("8.4.11", "disk { fencing", None),
        ("9.2.0", "net { fencing", Some("1")),
    ] {
        let nodes = Nodes::new("Primary UpToDate", "", OFF);
        let conf = nodes.programs.path().join("drbd.conf");
        let text = format!(
            "resource r0 {{\ndevice /dev/drbd0; disk /dev/own; meta-disk internal;\n{}\n{handlers}\n{}\n\
             on n1 {{ address 192.0.2.1:7789; }}\non n2 {{ address 192.0.2.2:7789; }}\n}}\n",
            line(fencing),
            line("startup {"),
        );
        std::fs::write(&conf, text).unwrap();
        let mut command = nodes.command("/usr/sbin/drbdadm");
        command.arg("-c").arg(&conf).args(["fence-peer", "r0"]);
        command.envs([("__DRBD_NODE__", "n1"), ("DRBD_DRIVER_VERSION_OVERRIDE", version)]);
        let output = command
            .envs(peer_id.map(|id| ("DRBD_PEER_NODE_ID", id)))
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(7), "DRBD {version}: {output:?}");
    }
}
