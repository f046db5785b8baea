//! Corosync and Pacemaker on members of the lab, configured and started by hand: what the tests of the cluster commands
//! stand on.

use std::fmt::Write as _;
use std::time::Instant;

use support::wait_for;

use support::lab::{Lab, ended};

/// Starts the engine, and returns when Pacemaker has been started; the cluster forms later.
const START: &str = r#"
    mkdir -p /run/corosync /run/corosync-qdevice /run/crm /run/resource-agents
    chown hacluster:haclient /run/crm
    corosync >/dev/null 2>&1 || exit 1
    for _ in $(seq 200); do corosync-cmapctl -g totem.cluster_name >/dev/null 2>&1 && break; sleep 0.05; done
    if grep -q 'model: net' /etc/corosync/corosync.conf; then
        # Corosync may abort when nodes meet that have registered with the quorum server before.
        nodes=$(grep -c nodeid: /etc/corosync/corosync.conf)
        for _ in $(seq 6000); do corosync-quorumtool -s | grep -q "^Nodes: *$nodes$" && break; sleep 0.05; done
        corosync-qdevice >/dev/null 2>&1 || exit 1
    fi
    setsid pacemakerd -f </dev/null >/var/log/pacemaker/console.log 2>&1 &"#;

/// A dummy resource, and the power switch. A member that is slow to start is not fenced: that would end it for the test.
const CIB: &str = r#"<cib validate-with="pacemaker-3.5" epoch="1" num_updates="0" admin_epoch="0"><configuration>
<crm_config><cluster_property_set id="options">
    <nvpair id="dc-deadtime" name="dc-deadtime" value="2s"/>
    <nvpair id="startup-fencing" name="startup-fencing" value="false"/>
</cluster_property_set></crm_config>
<nodes/>
<resources>
    <primitive id="power" class="stonith" type="fence_lab"/>
    <primitive id="work" class="ocf" provider="pacemaker" type="Dummy">
        <operations><op id="work-monitor" name="monitor" interval="1s" timeout="20s"/></operations>
    </primitive>
</resources>
<constraints/>
</configuration><status/></cib>"#;

/// A corosync.conf for these members; `device` is the section of a quorum server, or nothing.
fn corosync_conf(lab: &Lab, members: &[&str], device: &str) -> String {
    let mut nodes = String::new();
    for (i, member) in members.iter().enumerate() {
        let address = lab.address(member);
        let second = address.replace("10.78.", "10.79.");
        write!(
            nodes,
            "  node {{\n    name: {member}\n    nodeid: {}\n    ring0_addr: {address}\n    ring1_addr: {second}\n  }}\n",
            i + 1
        )
        .unwrap();
    }
    format!(
        "totem {{\n  version: 2\n  cluster_name: lab\n  transport: knet\n  token: 1000\n  token_coefficient: 0\n}}\n\
         quorum {{\n  provider: corosync_votequorum\n{device}}}\n\
         logging {{\n  to_logfile: yes\n  logfile: /var/log/corosync/corosync.log\n}}\n\
         nodelist {{\n{nodes}}}\n"
    )
}

fn configure(lab: &Lab, members: &[&str], device: &str) {
    let conf = corosync_conf(lab, members, device);
    for member in members {
        lab.write(member, "/etc/corosync/corosync.conf", &conf);
        lab.write(member, "/var/lib/pacemaker/cib/cib.xml", CIB);
        lab.ok(
            member,
            "cd /var/lib/pacemaker/cib; chown hacluster:haclient cib.xml; chmod 600 cib.xml",
        );
    }
}

/// Starts the engine on these members, and waits until the first one sees all of `members` online.
fn start(lab: &Lab, starting: &[&str], members: &[&str]) {
    for begun in starting.iter().map(|host| lab.begin(host, START)).collect::<Vec<_>>() {
        let ran = ended(begun);
        assert_eq!(ran.code, 0, "{}", ran.all());
    }
    let online = format!("crm_mon -1 | grep -F 'Online: [ {} ]'", members.join(" "));
    lab.wait(starting[0], &online);
}

/// The member that runs the resource, as `host` sees it.
fn owner<'a>(lab: &Lab, host: &str, members: &[&'a str]) -> Option<&'a str> {
    let said = lab.sh(host, "crm_resource --resource work --locate").out;
    members.iter().find(|member| said.contains(*member)).copied()
}

#[test]
fn resource_moves_from_a_fenced_member() {
    let members = ["node1", "node2", "node3"];
    let Some(lab) = Lab::of(&["node1:member", "node2:member", "node3:member"]) else {
        return;
    };
    configure(&lab, &members, "");
    let begun = Instant::now();
    start(&lab, &members, &members);
    eprintln!("three members online in {:.1} s", begun.elapsed().as_secs_f64());
    lab.wait("node1", "crm_resource --resource work --locate | grep node");
    for fault in ["kill", "cut", "freeze"] {
        let first = owner(&lab, "node1", &members).unwrap();
        let other = *members.iter().find(|member| **member != first).unwrap();
        let begun = Instant::now();
        lab.tool(&format!("{fault} {first}"));
        wait_for(&format!("the resource to leave {first} after {fault}"), || {
            owner(&lab, other, &members).is_some_and(|now| now != first)
        });
        eprintln!("{fault}: moved in {:.1} s", begun.elapsed().as_secs_f64());
        let asked = lab.tool("power");
        assert!(asked.ends_with(&format!(" reboot {first}: ok\n")), "{asked}");
        assert_ne!(lab.sh(first, "true").code, 0, "{fault}: {first} has no power");
        lab.heal(first);
        lab.boot(first);
        start(&lab, &[first], &members);
    }
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn quorum_server_votes_with_and_without_tls() {
    let members = ["node1", "node2"];
    let Some(lab) = Lab::of(&["node1:member", "node2:member", "quorum:quorum"]) else {
        return;
    };
    // Hands a file of one host to a command on another.
    let hand = |from: &str, file: &str, to: &str, command: &str| {
        lab.write(to, "/root/given", lab.ok(from, &format!("base64 {file}")));
        lab.ok(
            to,
            &format!("base64 -d /root/given >/root/file && {command} /root/file"),
        );
    };
    let device = |tls: &str| {
        format!(
            "  device {{\n    model: net\n    votes: 1\n    net {{\n      host: {}\n      algorithm: ffsplit\n      tls: {tls}\n    }}\n  }}\n",
            lab.address("quorum")
        )
    };
    let vote = "corosync-quorumtool -s | grep 'Total votes: *3'";
    configure(&lab, &members, &device("off"));
    start(&lab, &members, &members);
    lab.wait("node1", vote);
    lab.ok("node1", "corosync-qdevice-tool -sv | grep 'TLS active:.*No'");

    let (server, client) = ("/etc/corosync/qnetd/nssdb", "/etc/corosync/qdevice/net/nssdb");
    let certutil = "corosync-qdevice-net-certutil";
    // All first: a member that still runs would fence the one that boots.
    for member in members {
        lab.kill(member);
    }
    for member in members {
        lab.boot(member);
        hand(
            "quorum",
            &format!("{server}/qnetd-cacert.crt"),
            member,
            &format!("{certutil} -i -c"),
        );
    }
    lab.ok("node1", &format!("{certutil} -r -n lab"));
    let request = format!("{client}/qdevice-net-node.crq");
    hand("node1", &request, "quorum", "corosync-qnetd-certutil -n lab -s -c");
    hand(
        "quorum",
        &format!("{server}/cluster-lab.crt"),
        "node1",
        &format!("{certutil} -M -c"),
    );
    hand(
        "node1",
        &format!("{client}/qdevice-net-node.p12"),
        "node2",
        &format!("{certutil} -m -c"),
    );
    configure(&lab, &members, &device("required"));
    start(&lab, &members, &members);
    lab.wait("node1", vote);
    lab.ok("node1", "corosync-qdevice-tool -sv | grep 'TLS active:.*Yes'");
}
