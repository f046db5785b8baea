//! The master as the package `csync`: the manual's cluster procedure typed line by line, and what happens when members fail, come
//! and go.

use std::fmt::Write as _;
use std::time::Instant;

use support::lab::Lab;

const HOSTS: [&str; 6] = ["n1", "n2", "n3", "n4", "client1", "client2"];

/// Typed on n1: a cluster with fencing, and a member timeout that a busy machine can keep.
const CLUSTER: &str = r#"
cmquerycl -C /etc/cmcluster/cluster.ascii -n n1 -n n2 -n n3
sed -i -E 's/^(MEMBER_TIMEOUT\s+).*/\16000000/; s/^(\s*)NODE_NAME\s+(\S+)/&\n  FENCE_AGENT fence_lab\n  FENCE_PARAMETER plug=\2/' /etc/cmcluster/cluster.ascii
cmapplyconf -f -C /etc/cmcluster/cluster.ascii
cmruncl
"#;

/// Typed on n1: the master's files on the shared disk, keys, cfservd on all members, the package.
const MASTER: &str = r#"
cexec mkdir /csync
mount -o rw /dev/shared0 /csync
mkdir -p /csync/dsau/cfengine_master/master_files /csync/dsau/cfengine_master/inputs
cd /csync/dsau/cfengine_master/inputs
cp /opt/dsau/share/cfengine/templates/cf.main.template cf.main
cp /opt/dsau/share/cfengine/templates/update.conf.template update.conf
cp /opt/dsau/share/cfengine/templates/cfagent.conf.template cfagent.conf
cp /opt/dsau/share/cfengine/templates/cfrun.hosts.template cfrun.hosts
cp /opt/dsau/share/cfengine/templates/cfservd.conf.template cfservd.conf
sed -i 's/<%POLICYHOST_NAME%>/csync.lab.example.com/' update.conf cf.main
sed -i 's/<%DEFAULT_CLIENT_DNS_DOMAIN%>/lab.example.com/' cfrun.hosts
printf '%s\n' n1 n2 n3 client1 client2 >>cfrun.hosts
sed -i 's/<%CFSERVD_DOMAIN_LIST%>/*.lab.example.com/' cfservd.conf
cfagent -p -f ./update.conf
ccp update.conf cfservd.conf /var/opt/dsau/cfengine/inputs/
/opt/dsau/sbin/cfkey
cd /var/opt/dsau/cfengine/ppkeys
cp localhost.pub root-10.78.1.100.pub
cp localhost.pub root-10.78.1.1.pub
cp localhost.pub root-10.78.1.2.pub
cp localhost.pub root-10.78.1.3.pub
ccp * /var/opt/dsau/cfengine/ppkeys
sed -i 's/^CSYNC_CONFIGURED=0/CSYNC_CONFIGURED=1/' /etc/rc.config.d/cfservd
ccp /etc/rc.config.d/cfservd /etc/rc.config.d/cfservd
cexec /sbin/init.d/cfservd start
cexec mkdir /etc/cmcluster/csync
cd /etc/cmcluster/csync
cp /opt/dsau/share/serviceguard/templates/csync.conf.template csync.conf
cp /opt/dsau/share/serviceguard/templates/csync.script.template csync
chmod +x csync
sed -i 's/<%SG_PKG_SUBNET%>/10.78.0.0/' csync.conf csync
sed -i 's/<%SG_PKG_VOL_GRP%>//; s,<%SG_PKG_LOG_VOL%>,/dev/shared0,; s,<%SG_PKG_FS%>,/csync,' csync
sed -i 's/<%SG_PKG_MNT_OPT%>/-o rw/; s/<%SG_PKG_FS_TYPE%>/ext4/; s/<%SG_PKG_IP%>/10.78.1.100/' csync
sed -i 's/<%SG_PKG_FS_UMOUNT_OPT%>//; s/<%SG_PKG_FS_FSCK_OPT%>//' csync
ccp csync csync.conf /etc/cmcluster/csync/
umount /csync
cmapplyconf -f -P csync.conf
cmmodpkg -e csync
"#;

/// Typed on n1: keys both ways, the first policy and cfservd for the clients client1 and client2.
const CLIENTS: &str = r#"
cd /var/opt/dsau/cfengine/ppkeys
ssh client1 'cfkey; mkdir -p /var/opt/dsau/cfengine/inputs'
ssh client2 'cfkey; mkdir -p /var/opt/dsau/cfengine/inputs'
scp -q client1:/var/opt/dsau/cfengine/ppkeys/localhost.pub root-10.78.1.5.pub
scp -q client2:/var/opt/dsau/cfengine/ppkeys/localhost.pub root-10.78.1.6.pub
ccp root-10.78.1.5.pub root-10.78.1.6.pub /var/opt/dsau/cfengine/ppkeys
ccp -w client1,client2 root-10.78.1.100.pub root-10.78.1.1.pub root-10.78.1.2.pub root-10.78.1.3.pub /var/opt/dsau/cfengine/ppkeys
cd /var/opt/dsau/cfengine/inputs
ccp -w client1,client2 update.conf cfservd.conf /var/opt/dsau/cfengine/inputs/
ccp -w client1,client2 /etc/rc.config.d/cfservd /etc/rc.config.d/cfservd
cexec -w client1,client2 /sbin/init.d/cfservd start
"#;

/// Typed on n1: a fourth node.
const FOURTH: &str = r#"
sed -i '0,/^NODE_NAME/s//NODE_NAME n4\n  FENCE_AGENT fence_lab\n  FENCE_PARAMETER plug=n4\n  NETWORK_INTERFACE eth0\n    HEARTBEAT_IP 10.78.1.4\n  NETWORK_INTERFACE eth1\n    HEARTBEAT_IP 10.79.1.4\n&/' /etc/cmcluster/cluster.ascii
cmapplyconf -f -C /etc/cmcluster/cluster.ascii
"#;

/// Typed on n1: the cluster without it.
const WITHOUT_FOURTH: &str = r#"
sed -i '/^NODE_NAME n4/,/^NODE_NAME/{/^NODE_NAME n[^4]/!d}' /etc/cmcluster/cluster.ascii
cmapplyconf -f -C /etc/cmcluster/cluster.ascii
"#;

/// A policy for the clients: one file, with this text.
fn policy(text: &str) -> String {
    format!(
        "cd /csync/dsau/cfengine_master; mkdir -p master_files/etc; echo {text} >master_files/etc/motd
         sed -i '/^## Example motd/,/^$/s/^#\\([^#]\\)/\\1/' inputs/cf.main; cfagent -p; sync"
    )
}

/// Types lines into one shell; each must succeed.
fn type_in(lab: &Lab, host: &str, lines: &str) {
    let mut script = String::new();
    for line in lines.trim().lines() {
        let quoted = line.replace('\'', r"'\''");
        writeln!(
            script,
            "{line} </dev/null || {{ printf 'failed: %s\\n' '{quoted}' >&2; exit 1; }}"
        )
        .unwrap();
    }
    lab.write(host, "/root/typed", script);
    lab.ok(host, "bash /root/typed");
}

/// Root logs in from each host to each other; all know the package's address.
fn prepare(lab: &Lab) {
    let give = "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cat /root/.ssh/id_ed25519.pub
        echo '10.78.1.100 csync.lab.example.com csync' >>/etc/hosts";
    let keys: String = HOSTS.map(|host| lab.ok(host, give)).concat();
    let known: String = HOSTS
        .iter()
        .map(|host| {
            let key = lab.ok(host, "cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub");
            format!("{host},{host}.lab.example.com {key}")
        })
        .collect();
    for host in HOSTS {
        lab.write(host, "/root/.ssh/authorized_keys", &keys);
        lab.write(host, "/root/.ssh/known_hosts", &known);
    }
}

/// The node that runs the package, as `host` sees it.
fn master(lab: &Lab, host: &str) -> String {
    let line = "cmviewcl | awk '$1 == \"csync\" && $2 == \"up\" { print $5 }'";
    lab.wait(host, &format!("{line} | grep ."));
    lab.ok(host, line).trim().to_string()
}

/// Waits until a run of cfagent, which cannot ask anything, has brought this text.
fn converges(lab: &Lab, client: &str, text: &str) {
    lab.wait(
        client,
        &format!("cfagent --no-lock --no-splay </dev/null; grep -qx {text} /etc/motd"),
    );
}

#[test]
fn master_survives_power_cut_and_new_member_takes_over() {
    let names = ["n1:member", "n2:member", "n3:member", "n4:member", "client1", "client2"];
    let Some(lab) = Lab::of(&names) else { return };
    prepare(&lab);
    for lines in [CLUSTER, MASTER, CLIENTS] {
        type_in(&lab, "n1", lines);
    }
    assert_eq!(master(&lab, "n1"), "n1");
    lab.wait("n1", "test -d /var/opt/dsau/cfengine_master/inputs");
    lab.ok("n1", &policy("one"));
    let said = lab.ok("client1", "cfagent --no-lock --verbose --no-splay");
    assert!(said.contains("/etc/motd from master"), "{said}");
    let said = lab.ok("n1", "cfrun -S -- --inform");
    assert_eq!(said.matches("cfservd Executing").count(), 5, "{said}");
    assert_eq!(lab.read("client2", "/etc/motd"), "one\n");
    assert_eq!(lab.read("n3", "/etc/motd"), "one\n");

    // cfservd is started again in place; halting the package leaves it alone, and clients keep their policy.
    lab.ok("n1", "pkill -KILL -x cfservd");
    lab.wait("n1", "/sbin/init.d/cfservd status");
    lab.ok(
        "n1",
        "cmhaltpkg csync && /sbin/init.d/cfservd status && ! mountpoint -q /csync",
    );
    lab.ok(
        "client1",
        "cfagent --no-lock --no-splay; test -s /var/opt/dsau/cfengine/inputs/cf.main",
    );
    lab.ok("n1", "cmmodpkg -e csync");
    assert_eq!(master(&lab, "n1"), "n1");

    // A client's key that is added while n3 is down is known there when n3 is the master.
    lab.kill("n3");
    lab.wait("n1", "cmviewcl | grep 'n3 .*down'");
    type_in(&lab, "n1", FOURTH);
    let key = "/var/opt/dsau/cfengine/ppkeys/root-10.78.1.4.pub";
    for host in ["n1", "n2", "n4"] {
        lab.ok(host, &format!("cmp {key} /var/opt/dsau/cfengine/ppkeys/localhost.pub"));
    }
    lab.ok(
        "n4",
        "grep -x CSYNC_CONFIGURED=1 /etc/rc.config.d/cfservd && /sbin/init.d/cfservd status
         test -x /etc/cmcluster/csync/csync && test -s /var/opt/dsau/cfengine/inputs/cf.main && grep -x one /etc/motd",
    );
    lab.boot("n3");
    lab.wait("n1", "cmviewcl | grep 'n3 .*up'");
    lab.ok("n1", &policy("two"));
    lab.ok("n1", "cmhaltpkg csync && cmrunpkg -n n4 csync && cmmodpkg -e csync");
    assert_eq!(master(&lab, "n1"), "n4");
    converges(&lab, "client1", "two");
    // Hosts that were set up before the new member accept its push, but only with a key that they have for the package.
    lab.ok("client1", &format!("test ! -e {key}"));
    lab.ok("n4", "cfrun --exit-status client1 n2");
    let package_key = "/var/opt/dsau/cfengine/ppkeys/root-10.78.1.100.pub";
    lab.ok("client1", &format!("mv {package_key} /root/package.pub"));
    let refused = lab.sh("n4", "cfrun --exit-status client1");
    assert!(
        refused.code == 1 && refused.err.contains("not accepted"),
        "{}",
        refused.all()
    );
    lab.ok("client1", &format!("mv /root/package.pub {package_key}"));
    lab.ok(
        "n1",
        "h=$(sed 's/\\(n1.lab.example.com\\) n1/n1 \\1/' /etc/hosts); echo \"$h\" >/etc/hosts; [ $(hostname -f) = n1 ]",
    );
    lab.ok("n4", "/opt/dsau/bin/csync_dispatcher MEMBER_ADDED: n1");
    lab.ok("n1", "grep -x n1.lab.example.com /var/opt/dsau/cfengine/host-name");
    lab.ok("n4", &policy("three"));

    lab.kill("n4");
    let begun = Instant::now();
    converges(&lab, "client1", "three");
    eprintln!("converged {:.1} s after the power cut", begun.elapsed().as_secs_f64());
    converges(&lab, "client2", "three");
    lab.ok("n1", "cmhaltpkg csync && cmrunpkg -n n3 csync");
    lab.ok("n3", &format!("test -s {key}"));

    let refused = lab.sh("n1", "csync_dispatcher MEMBER_ADDED: n2");
    assert_eq!(refused.code, 1);
    assert!(
        refused.err.contains("the package csync is running on n3, not here"),
        "{}",
        refused.err
    );

    lab.wait(
        "n1",
        "grep 'csync_dispatcher.*is running on n3, not here' /var/log/syslog",
    );

    // Nobody trusts a member that was deleted, in whatever network.
    let keys = "cd /var/opt/dsau/cfengine/ppkeys; ls root-10.7[89].1.4.pub";
    lab.ok(
        "n3",
        "cd /var/opt/dsau/cfengine/ppkeys; cp localhost.pub root-10.79.1.4.pub",
    );
    type_in(&lab, "n1", WITHOUT_FOURTH);
    lab.ok("n1", "! cmviewcl | grep n4");
    for host in ["n1", "n3"] {
        assert_eq!(lab.sh(host, keys).out, "", "{host}");
    }
    // A client starts the agent on no member, and the master on each that is up.
    lab.write("client1", "/root/hosts", "n1.lab.example.com\nn3.lab.example.com\n");
    let said = lab.sh("client1", "cfrun -f /root/hosts").all();
    assert!(
        said.contains("n[1,3] refused: this host and user are not allowed to start"),
        "{said}"
    );

    // The package moves from a node where cfservd cannot be started.
    lab.ok("n1", "cmmodpkg -e csync");
    lab.ok("n3", "chmod 644 /opt/dsau/sbin/cfservd; pkill -KILL -x cfservd");
    lab.wait("n1", "cmviewcl -p csync | grep -E 'csync +up +running +enabled +n[12]'");
}

#[test]
fn member_takes_over_with_the_current_access_rules() {
    let names = ["n1:member", "n2:member", "n3:member", "n4", "client1", "client2"];
    let Some(lab) = Lab::of(&names) else { return };
    prepare(&lab);
    for lines in [CLUSTER, MASTER, CLIENTS] {
        type_in(&lab, "n1", lines);
    }
    lab.wait("n1", "test -d /var/opt/dsau/cfengine_master/inputs");
    lab.ok("n1", &policy("one"));
    converges(&lab, "client1", "one");

    // No agent runs on n3, so it misses the new rule.
    let motd = "/var/opt/dsau/cfengine_master/master_files/etc/motd";
    lab.ok("n1", &policy("two"));
    lab.ok(
        "n1",
        &format!(
            "cd /csync/dsau/cfengine_master/inputs; echo 'deny: any:: {motd} client1.lab.example.com' >cf.deny
             echo 'import: any:: cf.deny' >>cfservd.conf"
        ),
    );
    lab.ok("n1", "cmhaltpkg csync && cmrunpkg -n n3 csync");
    converges(&lab, "client2", "two");
    lab.sh("client1", "cfagent --no-lock --no-splay");
    assert_eq!(lab.read("client1", "/etc/motd"), "one\n");
}
