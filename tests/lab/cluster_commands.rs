//! The cm commands on a running cluster: previews, history, maintenance mode, detached packages and slow starts.

mod engines;

use support::lab::{Lab, Shared, ended};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

static LAB: Shared = Shared::new(cluster);

/// The control script of all packages. It logs its calls in the form of a preview. Files in /run make a start slow, or fail.
const SCRIPT: &str = r#"#!/bin/bash
PATH=/opt/dsau/sbin:$PATH
[ "$1" = start ] && action=starting || action=halting
echo "package:$SG_PACKAGE|node:$SG_NODE|action:$action" >>/root/actions
case $SG_PACKAGE:$1 in
web:start) mkdir -p /web && mount /dev/shared0 /web && cmrunserv httpd 'exec sleep 86399' ;;
web:stop) cmhaltserv httpd; fuser -k -M -m /web; umount /web ;;
*:start)
    while [ -e "/run/slow-$SG_PACKAGE" ]; do sleep 0.3; done
    [ ! -e "/run/fail-$SG_PACKAGE" ] ;;
esac
"#;

/// Typed on n1.
const CLUSTER: &str = r#"
    set -e; cd /root
    cmdeploycl -t -n n1 -n n2 -n n3 --fence fence_lab
    cmquerycl -h ipv4 -l net -C c.ascii -n n1 -n n2 -n n3 --fence fence_lab
    sed -i 's/^MEMBER_TIMEOUT.*/MEMBER_TIMEOUT 8000000/' c.ascii
    cmapplyconf -f -C c.ascii
    chmod 755 /etc/cmcluster/script
    ccp /etc/cmcluster/script /etc/cmcluster/
    package() {
        printf '%s\n' "PACKAGE_NAME $1" {RUN,HALT}_SCRIPT\ /etc/cmcluster/script "${@:2}" >"$1.conf"
    }
    package web NODE_NAME\ n{1,2,3} 'SERVICE_NAME httpd'
    package db NODE_NAME\ n{3,2,1} 'FAILBACK_POLICY AUTOMATIC'
    package app 'NODE_NAME *' 'DEPENDENCY_NAME d' 'DEPENDENCY_CONDITION db = UP' 'DEPENDENCY_LOCATION ANY_NODE'
    package all 'NODE_NAME *' 'PACKAGE_TYPE MULTI_NODE'
    package new 'NODE_NAME *'
    cmapplyconf -f -P web.conf -P db.conf -P app.conf -P all.conf
    cmruncl -t >predicted
    cmruncl -w full"#;

fn cluster() -> Option<Lab> {
    let lab = Lab::of(&["n1:member", "n2:member", "n3:member"])?;
    lab.install_askpass("n1");
    lab.ok(
        "n1",
        "SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys -r n[1-3]",
    );
    lab.write("n1", "/etc/cmcluster/script", SCRIPT);
    lab.write("n1", "/root/setup", CLUSTER);
    lab.ok("n1", "bash /root/setup");
    assert_eq!(actions(&lab, "n1"), steps(&lab.read("n1", "/root/predicted")));
    Some(lab)
}

/// The lines about packages in a preview, sorted.
fn steps(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = text.lines().map(String::from).collect();
    lines.retain(|line| line.starts_with("package:"));
    lines.sort();
    lines
}

/// Waits until the cluster is idle, and returns the calls of the control script since the last time.
fn actions(lab: &Lab, running: &str) -> Vec<String> {
    lab.ok(running, "crm_resource --wait --timeout=120s");
    steps(
        &NODES
            .map(|node| lab.ok(node, "touch /root/actions; cat /root/actions; : >/root/actions"))
            .concat(),
    )
}

/// Waits until a package has a line of cmviewcl like this.
#[track_caller]
fn shows(lab: &Lab, host: &str, line: &str) {
    let package = line.split(' ').next().unwrap();
    lab.wait(host, &format!("cmviewcl -p {package} | tr -s ' ' | grep -E '^ {line}'"));
}

#[track_caller]
fn in_history(lab: &Lab, host: &str, line: &str) {
    lab.wait(
        host,
        &format!("cmviewcl --history | tr -s ' ' | tee /dev/stderr | grep -E ' {line}$'"),
    );
}

#[track_caller]
fn refused(lab: &Lab, host: &str, line: &str, message: &str) {
    let ran = lab.sh(host, line);
    assert!(ran.code == 1 && ran.err.contains(message), "{line}: {}", ran.all());
}

/// Brings all nodes up, with web on n1 and db on n3.
fn reset(lab: &Lab) {
    lab.ok(
        "n1",
        "cmrunnode n1 n2 n3 && cmmodpkg -e -n n1 -n n2 -n n3 web db app all && cmmodpkg -e db app all && \
         { cmviewcl -n n1 | grep -w web || { cmhaltpkg web; cmrunpkg -n n1 web; }; } && cmmodpkg -e web",
    );
    actions(lab, "n1");
}

/// `DSAU_PREVIEWS` is the number of commands, `DSAU_SEED` selects them.
#[test]
#[ignore = "takes minutes; run with --ignored"]
fn previews_equal_what_then_happens() {
    let number = |name: &str, default: u64| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let mut seed = testkit::seed(1);
    let mut choose = move |count: usize| {
        seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (seed >> 33) as usize % count
    };
    LAB.with(|lab| {
        let mut halted: Option<&str> = None;
        for _ in 0..number("DSAU_PREVIEWS", 6) {
            let (node, package) = (NODES[choose(3)], ["web", "db", "app", "all"][choose(4)]);
            let (tool, args) = match (choose(9), halted) {
                (0, _) => ("cmhaltpkg", format!("-a {package}")),
                (1, _) => ("cmhaltpkg", package.to_string()),
                (2, _) => ("cmrunpkg", format!("-n {node} {package}")),
                (3, _) => ("cmrunpkg", format!("-a {package}")),
                (4, _) => ("cmmodpkg", format!("-e {package}")),
                (5, _) => ("cmmodpkg", format!("-d -n {node} {package}")),
                (6, _) => ("cmmodpkg", format!("-e -n {node} {package}")),
                (_, None) => ("cmhaltnode", format!("-f {}", halted.insert(node))),
                (_, Some(_)) => ("cmrunnode", halted.take().unwrap().to_string()),
            };
            let preview = lab.sh(node, &format!("{tool} -t {args}"));
            let ran = lab.sh(node, &format!("{tool} {args}"));
            let running = NODES.into_iter().find(|node| Some(*node) != halted).unwrap();
            let happened = actions(lab, running);
            eprintln!("{tool} {args}: status {}, {happened:?}", ran.code);
            assert_eq!(
                (preview.code, steps(&preview.out)),
                (ran.code, happened),
                "{tool} {args}\n{}{}",
                preview.all(),
                ran.all()
            );
        }
        reset(lab);
        let moves = "package:web|node:n1|action:failing\npackage:web|node:n2|action:starting\n";
        let web = |command: &str| lab.ok("n2", &format!("set -o pipefail; {command} | grep web"));
        assert_eq!(web("cmeval --fail n1"), moves);
        let state = "cmviewcl -f line | sed '/service:httpd|status/s/up/down/' >/root/state; cmeval -v /root/state";
        assert!(web(state).ends_with("package:web|node:n2|action:starting\n"));
        assert_eq!(web("cmhaltcl -f -t"), "package:web|node:n1|action:halting\n");
        let checked = lab.ok(
            "n1",
            "sed '/NODE_NAME n1/d' /root/web.conf >/root/w; cmcheckconf -v -P /root/w",
        );
        assert!(checked.contains("Package web will move from n1 to n2.\n"), "{checked}");
        assert_eq!(actions(lab, "n1"), [""; 0]);
    });
}

#[test]
fn commands_reach_other_nodes() {
    LAB.with(|lab| {
        let ran = lab.sh("n1", "cmexec n2 -t 600 'hostname -s; exit 7'");
        assert_eq!((ran.code, ran.out.as_str()), (7, "n2\n"), "{}", ran.err);
        refused(lab, "n1", "cmexec n1 -t 1 exec sleep 600", "timed out");
        refused(lab, "n1", "cmdo 'hostname | grep -v n3'", "failed on n3\n");
        assert_eq!(lab.ok("n1", "cmdo -n n3 hostname -s"), "## Executing on node n3:\nn3\n");
        let report = lab.ok("n2", "cmscancl -n n1 -o /root/scan && cat /root/scan");
        assert!(
            report.contains("eth0 up 10.78.1.1/16") && report.contains(" web\n"),
            "{report}"
        );
        let line = "node:n2|interface:eth1|ip_address:10.79.1.2|heartbeat=true\n";
        assert!(lab.ok("n1", "cmquerycl -f line").contains(line));
        lab.ok(
            "n1",
            "cmviewcl -s config -p web | grep 'web  *unknown'; cmviewcl -f line | grep -x tolerated_failures=1",
        );
    });
}

#[test]
fn cmhaltcl_says_why_a_running_node_is_not_reached() {
    LAB.with(|lab| {
        lab.ok("n3", "mv /root/.ssh/authorized_keys /root/keys");
        let ran = lab.sh("n1", "cmhaltcl -f");
        lab.ok("n3", "mv /root/keys /root/.ssh/authorized_keys");
        assert_eq!(ran.code, 1, "{}", ran.all());
        for said in [
            "cannot reach node n3: ",
            "Permission denied",
            "node n3 is running in the cluster",
        ] {
            assert!(ran.err.contains(said), "{}", ran.err);
        }
        for node in NODES {
            lab.ok(node, "pgrep -x pacemakerd");
        }
    });
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn package_runs_after_its_script_is_restored() {
    LAB.with(|lab| {
        lab.ok("n2", "cmhaltpkg app && mv /etc/cmcluster/script /root/");
        refused(lab, "n2", "cmrunpkg app", "script: No such file");
        lab.ok("n2", "mv /root/script /etc/cmcluster/ && cmmodpkg -e -n n2 app");
        lab.ok("n2", "cmrunpkg app && cmhaltpkg app && cmrunpkg -n n1 app");
        lab.ok("n2", "cmmodpkg -e app");
        in_history(lab, "n3", "halted app n2 - [^ ]*@n2 cmhaltpkg app");
        actions(lab, "n1");
    });
}

#[test]
fn change_reaches_all_nodes_although_their_counters_differ() {
    LAB.with(|lab| {
        let is_dc = lab.ok("n1", "crmadmin --dc_lookup").contains("n1");
        let node = if is_dc { "n2" } else { "n1" };
        let generation = "crm_attribute --name sg-generation --query --quiet";
        let before = lab.ok(node, generation);
        lab.write(node, "/root/again.conf", lab.read("n1", "/root/web.conf"));
        // As after a join that missed an update. Only this node applies it, and it sends no answer.
        let update = r#"'<node_state id="1" crm-debug-origin="test"/>'"#;
        lab.sh(
            "n3",
            &format!("cibadmin --node {node} --timeout 1 --modify --scope status -X {update}"),
        );
        lab.ok(node, "cmapplyconf -f -P /root/again.conf");
        let after = lab.ok(node, generation);
        assert_ne!(before, after);
        for other in ["n1", "n2", "n3"] {
            lab.wait(other, &format!("{generation} | grep -x {}", after.trim()));
            lab.ok(other, "cibadmin --query >/root/cib && ! grep sg-changing /root/cib");
        }
    });
}

#[test]
fn heartbeat_is_not_renumbered_while_running() {
    LAB.with(|lab| {
        lab.ok("n2", "ip address add 10.79.1.22/16 dev eth1");
        lab.ok("n1", "sed 's/10.79.1.2$/10.79.1.22/' /root/c.ascii >/root/renumbered");
        refused(lab, "n1", "cmapplyconf -f -C /root/renumbered", "'cmhaltcl'");
        lab.ok("n2", "ip address del 10.79.1.22/16 dev eth1");
    });
}

#[test]
fn commands_do_not_kill_their_shell() {
    LAB.with(|lab| {
        lab.ok("n1", "sed '/NODE_NAME n1/d' /root/web.conf >/root/w");
        for command in [
            "cmhaltpkg web",
            "cmhaltnode -f",
            "cmhaltcl -f",
            "cmapplyconf -f -P /root/w",
        ] {
            refused(lab, "n1", &format!("cd /web; (cd /; {command}); exit $?"), "run 'cd /'");
        }
        refused(lab, "n1", "cmhaltpkg web >/web/log", "has /web/log open");
        lab.ok("n1", "cd /web; cmmodpkg -d db && cmmodpkg -v -e db");
        assert_eq!(actions(lab, "n1"), [""; 0]);
    });
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn maintenance_mode_ignores_failures() {
    LAB.with(|lab| {
        refused(lab, "n2", "cmhaltpkg -s web", "not in maintenance mode");
        lab.ok("n2", "cmmodpkg -R -s httpd web && cmmodpkg -m on web");
        lab.ok("n1", "kill $(pgrep -f '^sleep 86399')");
        lab.wait("n2", "cmviewcl -f line -p web | grep 'httpd|status=down'");
        assert_eq!(actions(lab, "n1"), [""; 0]);
        shows(lab, "n2", "web up maintenance disabled n1");
        refused(lab, "n2", "cmmodpkg -e web", "cmmodpkg -m off web");
        lab.ok("n2", "cmhaltpkg -s -v web");
        refused(lab, "n2", "cmrunpkg -n n2 web", "maintenance mode on node n1");
        lab.ok("n2", "cmrunpkg -v web && cmmodpkg -m off web && cmmodpkg -e web");
        shows(lab, "n2", "web up running enabled n1");
        in_history(lab, "n3", "started web n1 n1 [^ ]*@n2 cmrunpkg -v web");
        assert_eq!(actions(lab, "n1").len(), 2);
    });
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn modules_start_one_at_a_time() {
    LAB.with(|lab| {
        let file = "package_name parts\nnode_name *\nip_subnet 10.78.0.0\nip_address 10.78.2.7\n\
            service_name idle\nservice_cmd \"/bin/sleep 86398\"\n";
        lab.write("n2", "/root/parts.conf", file);
        lab.ok("n2", "cmapplyconf -f -P /root/parts.conf");
        refused(lab, "n2", "cmrunpkg -m sg/package_ip parts", "not in maintenance mode");
        lab.ok("n2", "cmmodpkg -m on parts");
        refused(lab, "n2", "cmrunpkg -e sg/services parts", "has no module sg/services");
        let parts = "ip address | grep -c 10.78.2.7; pgrep -cf '^/bin/sleep 86398'; true";
        lab.ok("n1", "cmrunpkg -m sg/package_ip parts");
        assert_eq!(lab.ok("n2", parts), "1\n0\n");
        refused(lab, "n2", "cmmodpkg -m off parts", "only partly started");
        lab.ok("n1", "cmrunpkg parts && cmmodpkg -m off parts");
        assert_eq!(lab.ok("n2", parts), "1\n1\n");
        lab.ok("n2", "cmhaltpkg parts && cmdeleteconf -f -p parts");
    });
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn detached_packages_keep_running() {
    LAB.with(|lab| {
        // A node is found by its address if its hostname has changed.
        lab.ok(
            "n1",
            "hostname other; cmhaltnode -d; status=$?; hostname n1; exit $status",
        );
        shows(lab, "n2", "web detached detached enabled n1");
        refused(lab, "n2", "cmrunpkg web", "cmrunnode n1");
        refused(lab, "n2", "cmhaltcl -f", "detached on node n1");
        refused(lab, "n2", "cmdeleteconf -f -p web", "detached on node n1");
        // A new package does not wait for a probe on the halted node.
        lab.ok(
            "n1",
            "cmapplyconf -f -P /root/new.conf && cmrunpkg -n n2 new && cmhaltpkg new",
        );
        lab.ok("n1", "cmdeleteconf -f -p new && cmrunnode");
        shows(lab, "n2", "web up running enabled n1");
        lab.ok("n2", "cmhaltcl -d");
        shows(lab, "n2", "db detached detached enabled n3");
        refused(lab, "n2", "cmruncl -f -n n2 -n n3", "detached on node n1");
        in_history(lab, "n1", "node_halted - n3 - [^ ]*@n2 cmhaltcl -d");
        lab.ok("n2", "cmruncl");
        shows(lab, "n2", "web up running enabled n1");
        // Without it, the dependents of the package could not start.
        lab.wait("n1", "crm_mon -1A | grep sg-own-web");
        let mut happened = actions(lab, "n1");
        happened.retain(|line| !line.starts_with("package:new|"));
        assert_eq!(happened, [""; 0]);
    });
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn failover_does_not_wait_for_a_slow_start() {
    LAB.last(|lab| {
        let mib = "/usr/share/snmp/mibs/DSAU-CLUSTER-MIB.txt";
        lab.write("n3", "/root/trapd.conf", "authCommunity log public\n");
        lab.ok(
            "n3",
            &format!("snmptrapd -C -c /root/trapd.conf -m {mib} -Lf /root/traps 10.78.1.3"),
        );
        lab.ok(
            "n3",
            "cexec 'echo SNMP_TRAP_DESTINATIONS=10.78.1.3 >>/etc/rc.config.d/cmcluster'",
        );
        // Not the DC: its successor would plan anew at once.
        let (lost, other) = if lab.ok("n3", "crmadmin -D").contains("n1") {
            ("n2", "n1")
        } else {
            ("n1", "n2")
        };
        lab.ok(
            "n3",
            &format!("cmhaltpkg -a db web && cmrunpkg -n {lost} web && cmmodpkg -e web app"),
        );

        // A service fails during a start, which then fails too.
        lab.ok("n3", "touch /run/slow-db /run/fail-db");
        let start = lab.begin("n3", "cmrunpkg db");
        shows(lab, "n3", "db starting");
        lab.ok(lost, "kill $(pgrep -f '^sleep 86399')");
        shows(lab, "n3", &format!("web up running enabled {other}"));
        lab.ok("n3", "rm /run/slow-db");
        let ran = ended(start);
        assert!(ran.code == 1 && ran.err.contains("run script"), "{}", ran.all());
        assert!(
            !actions(lab, "n3")
                .iter()
                .any(|line| line.starts_with("package:app|") && line.ends_with("starting"))
        );
        in_history(lab, "n3", &format!("moved web {lost} {other} - .*service httpd.*"));

        // A node fails during a start.
        lab.ok(
            "n3",
            &format!("cmmodpkg -e -n {lost} web && cmhaltpkg web && cmrunpkg -n {lost} web"),
        );
        lab.ok("n3", "cmmodpkg -e web && rm /run/fail-db && touch /run/slow-db");
        in_history(
            lab,
            "n3",
            &format!("started web {other} {lost} [^ ]*@n3 cmrunpkg -n {lost} web"),
        );
        actions(lab, "n3");
        let start = lab.begin("n3", "cmrunpkg db");
        shows(lab, "n3", "db starting");
        lab.kill(lost);
        shows(lab, "n3", &format!("web up running enabled {other}"));
        shows(lab, "n3", "db starting starting");
        let started = || {
            lab.sh("n3", &format!("cexec -w n3,{other} cat /root/actions | grep app"))
                .out
        };
        assert_eq!(started(), "", "a dependent waits for the run script");
        lab.ok("n3", "rm /run/slow-db");
        assert_eq!(ended(start).code, 0);
        shows(lab, "n3", "app up running");

        let cause = format!("node {lost} failed");
        for node in ["n3", other] {
            in_history(lab, node, &format!("moved web {lost} {other} - {cause}"));
        }
        lab.wait(
            "n3",
            &format!("grep 'dsauPackageMoved.*dsauCause.0 = STRING: \"*{cause}' /root/traps"),
        );
        lab.wait(
            other,
            &format!("grep 'package web moved from {lost} to {other}: {cause}' /var/log/syslog"),
        );
        let json: serde_json::Value = serde_json::from_str(&lab.ok("n3", "cmviewcl --json -p web")).unwrap();
        assert_eq!(json["packages"][0]["nodes"][0], other);
        assert_eq!(json["events"].as_array().unwrap().last().unwrap()["cause"], cause);
        let metrics = lab.ok("n3", "cmviewcl --metrics");
        assert!(
            metrics.contains(&format!(
                "event=\"moved\",from=\"{lost}\",to=\"{other}\",cause=\"{cause}\"}} 1"
            )),
            "{metrics}"
        );
    });
}
