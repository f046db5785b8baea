//! `csync_wizard` with many clients, some of them down.

use support::lab::{DOMAIN, Lab};

const CLIENTS: usize = 19;
const DEAD: [usize; 2] = [7, 19];

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn retry_configures_returned_clients() {
    let Some(lab) = Lab::up(CLIENTS + 1) else { return };
    lab.install_askpass("master");
    lab.ok(
        "master",
        &format!("SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys 'client[1-{CLIENTS}]'"),
    );
    for n in DEAD {
        lab.kill(&format!("client{n}"));
    }
    let named: String = (1..=CLIENTS).map(|n| format!("CLIENT=client{n}\n")).collect();
    lab.write("master", "/root/answers", &named);
    let ran = lab.sh("master", "csync_wizard -f /root/answers");
    assert_eq!(ran.code, 4, "{}", ran.all());
    // Long lines are wrapped.
    let screen = ran.out.split_whitespace().collect::<Vec<_>>().join(" ");
    for n in 1..=CLIENTS {
        let told = format!("The client client{n}.{DOMAIN} could not be configured: root cannot run commands on it");
        assert_eq!(screen.contains(&told), DEAD.contains(&n), "client{n}: {}", ran.out);
    }
    assert!(ran.out.contains("17 of 19 clients are configured."), "{}", ran.out);
    let list = "grep -c '^client' /var/opt/dsau/cfengine_master/inputs/cfrun.hosts";
    assert_eq!(lab.ok("master", list), "17\n");
    let sessions = lab.ok("client1", "grep -c 'Accepted publickey' /var/log/syslog || :");
    eprintln!("17 of 19 clients; log-ins on one of them: {}", sessions.trim());

    for n in DEAD {
        lab.boot(&format!("client{n}"));
    }
    let ran = lab.sh("master", "csync_wizard --retry");
    assert_eq!(ran.code, 0, "{}", ran.all());
    assert_eq!(lab.ok("master", list), "19\n");
    let ran = lab.sh("master", "csync_wizard --check");
    assert_eq!(ran.code, 0, "{}", ran.all());
    assert_eq!(ran.out.matches("  ok, cfagent ran ").count(), CLIENTS, "{}", ran.out);

    // One line per broken client.
    lab.ok("client3", "/sbin/init.d/cfservd stop");
    lab.ok("client4", "echo >>/var/opt/dsau/cfengine/inputs/cf.main");
    let ran = lab.sh("master", "csync_wizard --check --json");
    assert_eq!(ran.code, 1, "{}", ran.all());
    let seen = |n: usize| -> serde_json::Value {
        let line = ran
            .out
            .lines()
            .find(|line| line.contains(&format!("\"client{n}.{DOMAIN}\"")));
        serde_json::from_str(line.unwrap()).unwrap()
    };
    assert_eq!(seen(2)["ok"], true, "{}", ran.out);
    assert_eq!(seen(3)["cfservd"], false, "{}", ran.out);
    assert_eq!(seen(4)["policy_differs"], serde_json::json!(["cf.main"]), "{}", ran.out);
    assert_eq!(seen(4)["drift"], 0, "{}", ran.out);
}
