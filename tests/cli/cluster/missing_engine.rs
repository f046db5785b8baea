//! The cm commands on a machine without Corosync and Pacemaker: each names the packages that are missing.

use std::io::Write;
use std::process::{Command, Stdio};
use support::output;

const MISSING: &str = "corosync pacemaker pacemaker-cli-utils resource-agents iputils-arping";
const CLUSTER: &str = "CLUSTER_NAME c\nNODE_NAME n1\n  NETWORK_INTERFACE eth0\n    HEARTBEAT_IP 10.0.0.1\n";

/// Each command with arguments that it takes.
const COMMANDS: &[&str] = &[
    "cmapplyconf -k -f -C @/cluster.ascii",
    "cmcheckconf -k -C @/cluster.ascii",
    "cmclconfd",
    "cmdeleteconf -f",
    "cmdeploycl -n n1",
    "cmdeploypkg web --command true",
    "cmdo true",
    "cmeval --fail n1",
    "cmexec n1 true",
    "cmgetconf",
    "cmgetpkgenv web",
    "cmgetresource -r disk",
    "cmhaltcl",
    "cmhaltnode",
    "cmhaltpkg csync",
    "cmhaltserv csync_mon",
    "cmmigratepkg -p web -o @/new.ascii",
    "cmmodnet -a -i 192.0.2.1 192.0.2.0",
    "cmmodpkg -e csync",
    "cmquerycl -k -w full -C @/new.ascii -n n1",
    "cmruncl -w none",
    "cmrunnode -w none",
    "cmrunpkg csync",
    "cmrunserv csync_mon true",
    "cmscancl",
    "cmserviced start",
    "cmsetresource -r disk -s up",
    "cmversion",
    "cmviewcl",
];

#[test]
fn every_command_names_the_missing_packages() {
    let mut tools: Vec<&str> = dsau::tools::all().into_iter().map(|tool| tool.name).collect();
    // cmmakepkg only writes a file.
    tools.retain(|name| name.starts_with("cm") && *name != "cmmakepkg");
    tools.sort_unstable();
    let tried: Vec<&str> = COMMANDS.iter().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(tried, tools);

    let root = tempfile::tempdir().unwrap();
    std::fs::write(root.path().join("cluster.ascii"), CLUSTER).unwrap();
    for line in COMMANDS {
        let line = line.replace('@', root.path().to_str().unwrap());
        let mut command = Command::new(env!("CARGO_BIN_EXE_dsau"));
        command.args(line.split(' ')).env("DSAU_ROOT", root.path());
        command.env_remove("SG_PACKAGE").env_remove("PACKAGE");
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // Only the agent of other nodes reads it.
        let _ = child.stdin.take().unwrap().write_all(b"{\"request\":\"probe\"}\n");
        let output = child.wait_with_output().unwrap();
        let (out, err) = (output::out(&output), output::err(&output));
        if line == "cmclconfd" {
            let names = MISSING
                .split(' ')
                .map(|name| format!("{name:?}"))
                .collect::<Vec<_>>()
                .join(",");
            assert!(out.contains(&format!("\"missing\":[{names}]")), "{line}: {out}{err}");
            continue;
        }
        let expected = format!("a cluster needs packages that are not installed here: {MISSING}\n");
        assert!(err.contains(&expected), "{line}: {out}{err}");
        assert!(
            err.contains(&format!("apt-get install --no-install-recommends {MISSING}")),
            "{line}: {err}"
        );
        let works = line == "cmversion";
        assert_eq!(
            (output.status.code(), out.is_empty()),
            (Some(i32::from(!works)), !works),
            "{line}: {out}"
        );
    }
    assert!(!root.path().join("new.ascii").exists() && !root.path().join("etc").exists());
}
