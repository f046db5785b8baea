//! Methods on another host.

use support::lab::{DOMAIN, Lab};
use support::lab_site::{self as site, WORK};

const METHOD: &str = "control:
   MethodName = ( Room )
   MethodParameters = ( dir )
   actionsequence = ( directories )
directories:
   $(dir) mode=750 define=made
alerts:
   ReturnVariables($(host))
   ReturnClasses(made)
";

/// The rule, equal on both hosts.
fn policy() -> String {
    format!(
        "control:\n   actionsequence = ( methods shellcommands )\n   TimeOut = ( 3 )\n   \
         MethodPeers = ( master.{DOMAIN} client1.{DOMAIN} )\nmethods:\n   \
         Room(/srv/room) action=cf.room server=client1.{DOMAIN} returnvars=host returnclasses=made ifelapsed=0\n\
         shellcommands:\n   Room_made::\n      \"/bin/echo made on $(Room.host)\" ifelapsed=0\n"
    )
}

/// Lets `peer` read the calls and answers that `host` has for it.
fn admit(lab: &Lab, host: &str, peer: &str) {
    let peer = format!("{peer}.{DOMAIN}");
    lab.ok(
        host,
        &format!(
            "printf 'admit:\\n   any::\\n      {WORK}/rpc_out/{peer} {peer} root={peer}\\n' >>{WORK}/inputs/cfservd.conf
             cfservd -p -f {WORK}/inputs/cfservd.conf && /sbin/init.d/cfservd stop && /sbin/init.d/cfservd start"
        ),
    );
}

#[test]
fn remote_method_returns_variables_and_classes() {
    let Some(lab) = site::up(1) else { return };
    for host in ["master", "client1"] {
        lab.write(host, "/root/p.cf", policy());
    }
    lab.write("client1", &format!("{WORK}/modules/cf.room"), METHOD);
    lab.ok(
        "client1",
        &format!("chmod 755 {WORK}/modules; chmod 600 {WORK}/modules/cf.room"),
    );
    let run = |host: &str| lab.sh(host, "cfagent --exit-status --no-splay --inform -f /root/p.cf");
    let first = run("master");
    assert_eq!(first.code, 0, "{}", first.all());
    assert!(
        first.all().contains("the call stays in rpc_out until"),
        "{}",
        first.all()
    );
    // The master does not admit the client yet.
    let refused = run("client1");
    assert_eq!(refused.code, 1, "{}", refused.all());
    assert!(
        refused
            .all()
            .contains("master.lab.example.com denied access to this host: "),
        "{}",
        refused.all()
    );
    admit(&lab, "master", "client1");
    admit(&lab, "client1", "master");
    let carried = run("client1");
    assert_eq!(carried.code, 0, "{}", carried.all());
    assert_eq!(lab.ok("client1", "stat -c %a /srv/room"), "750\n");
    // The call waits while the client is away, and the master reports it.
    lab.cut("client1");
    let away = run("master");
    assert!(
        away.code == 1 && away.all().contains("client1.lab.example.com cannot be reached: "),
        "{}",
        away.all()
    );
    lab.heal("client1");
    let last = run("master");
    assert_eq!(last.code, 0, "{}", last.all());
    assert!(last.all().contains("made on client1"), "{}", last.all());
    assert_eq!(lab.sh("master", &format!("find {WORK}/rpc_out -type f")).out, "");
}
