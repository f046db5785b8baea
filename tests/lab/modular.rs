//! share/doc/cluster-service.md, typed on three machines with systemd: nginx with cmdeploypkg, a modular package, and power cuts.

use support::lab::Lab;

const GUIDE: &str = include_str!("../../share/doc/cluster-service.md");

/// The text of a section, with the names of the lab.
fn section(title: &str) -> String {
    let text = GUIDE.split("\n## ").find(|text| text.starts_with(title)).unwrap();
    let text = text.replace("/dev/disk/by-id/scsi-www", "/dev/shared0");
    let text = text.replace("192.0.2.0", "10.78.0.0").replace("192.0.2.", "10.78.2.");
    text.replace("'fence_ipmilan ip=%-ipmi.example.com username=admin'", "fence_lab")
}

fn type_in(lab: &Lab, title: &str) {
    let mut directory = "/root";
    for (host, line) in &crate::documents::steps_in(&section(title)) {
        let typed = match line.split(' ').next().unwrap() {
            "csshsetup" => line.replace(
                "csshsetup",
                "SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys",
            ),
            "cmquerycl" => {
                format!("{line} && sed -i 's/^MEMBER_TIMEOUT.*/MEMBER_TIMEOUT 5000000/' /etc/cmcluster/cluster.ascii")
            }
            _ => line.to_string(),
        };
        print!("{}", lab.ok(host, &format!("cd {directory} && {typed}")));
        directory = line.strip_prefix("cd ").unwrap_or(directory);
    }
}

fn refused(lab: &Lab, line: &str, said: &str) {
    let ran = lab.sh("n1", line);
    assert!(ran.code == 1 && ran.err.contains(said), "{line}: {}", ran.all());
}

fn answers(lab: &Lab, host: &str, address: &str) {
    lab.wait(host, &format!("curl -sS -m 2 http://{address}/ | grep -x hello"));
}

/// Cuts the power of the package's node until the package answers on another one.
fn power_cut(lab: &Lab, owner: &str, package: &str, address: &str) {
    lab.kill(owner);
    answers(lab, "n3", address);
    lab.wait(
        "n3",
        &format!("cmviewcl -p {package} | grep -E 'up +running +enabled' | grep -v {owner}"),
    );
    lab.wait(
        "n3",
        &format!("cmviewcl --history | grep -w {package} | grep 'node {owner} failed'"),
    );
    lab.wait(
        "n3",
        &format!("grep '\"{package}\"' /root/traps | grep 'node {owner} failed'"),
    );
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn guide_leads_to_services_that_survive_a_power_cut() {
    testkit::needs!("nginx", "curl");
    let Some(lab) = Lab::rebooting(&["n1:machine", "n2:machine", "n3:machine"]) else {
        return;
    };
    lab.install_askpass("n1");
    type_in(&lab, "The cluster");
    lab.write("n3", "/root/trapd.conf", "authCommunity log public\n");
    lab.ok(
        "n3",
        "systemd-run snmptrapd -f -C -c /root/trapd.conf -m '' -Lf /root/traps 10.78.1.3 && \
         cexec 'echo SNMP_TRAP_DESTINATIONS=10.78.1.3 >>/etc/rc.config.d/cmcluster'",
    );

    // The lab hides the logs of its machine, and the directory with them.
    refused(&lab, "cmdeploypkg web --unit nginx", "unit nginx failed to start");
    lab.ok("n1", "cexec mkdir -p /var/log/nginx /var/lib/nginx");
    lab.ok("n3", "systemctl enable --now nginx");
    refused(&lab, "cmdeploypkg web --unit nginx", "n3: the unit nginx is running");
    refused(
        &lab,
        "cmdeploypkg web --unit systemd-tmpfiles-setup",
        "has no process to watch",
    );
    let checked = "cmdeploypkg -t --health true --health-timeout 5 --depends-on db --command true web";
    refused(&lab, checked, "'db'");
    refused(&lab, "cmdeploypkg web --command /no/such", "/no/such: No such file");
    refused(&lab, "cmdeploypkg web --address 10.78.1.2", "is in use by another host");
    refused(&lab, "cmdeploypkg -t --volume-group vg01 --command true db", "vg01");
    let printed = lab.ok(
        "n1",
        "cmdeploypkg -t -n n2 --filesystem /dev/shared0:/a --mount-options ro db",
    );
    assert!(printed.contains("\nfs_mount_opt \"-o ro\""), "{printed}");
    let failing =
        "cmdeploypkg web --restarts 0 --command 'sleep 1; exit 7' --address 10.78.2.100 --filesystem /dev/shared0:/mnt";
    refused(&lab, failing, "service web exited with status 7");
    lab.ok(
        "n1",
        "! { cmviewcl | grep web || ls /etc/cmcluster/web || mountpoint /mnt || ip addr | grep 10.78.2.100; }",
    );

    type_in(&lab, "A service in one command");
    lab.ok("n3", "systemctl start nginx && ! pgrep -x nginx");
    lab.ok("n2", "systemctl restart nginx");
    lab.ok("n2", "systemctl kill --signal=KILL nginx");
    lab.wait(
        "n2",
        "grep 'Service nginx was killed by signal 9; restart 1' /var/adm/cmcluster/log/web.log",
    );
    answers(&lab, "n3", "10.78.2.100");
    power_cut(&lab, "n2", "web", "10.78.2.100");
    lab.wait("n3", "cmviewcl -l node | grep -E 'n2 +up +running'");

    type_in(&lab, "A package file");
    answers(&lab, "n3", "10.78.2.101:8080");
    lab.wait("n3", "cmviewcl -p app | grep -E 'up +running +enabled +n1'");
    let processes = || lab.ok("n1", "pgrep -f '^/usr/bin/python3 -m http.server|^/bin/sleep infinity'");
    let before = processes();
    type_in(&lab, "Changing a running package");
    let after = processes();
    assert!(
        before.lines().all(|pid| after.lines().any(|other| other == pid)),
        "{before}{after}"
    );
    assert_eq!((before.lines().count(), after.lines().count()), (2, 3));

    let wrong =
        "cd /root; cmgetconf -p app bad; printf 'service_name bad\\nservice_cmd false\\n' >>bad; cmapplyconf -f -P bad";
    refused(&lab, wrong, "cannot start the service bad");
    lab.ok("n3", "! cmgetconf -p app | grep bad");
    assert_eq!(processes(), after);

    power_cut(&lab, "n1", "app", "10.78.2.101:8080");

    // A package that waits for a resource.
    let gated = "cd /root; printf '%s\\n' 'package_name gated' 'node_name *' 'generic_resource_name paths' \
        'generic_resource_evaluation_type before_package_start' 'generic_resource_up_criteria >=2' >gated; \
        cmapplyconf -f -P gated && cmmodpkg -e gated";
    lab.ok("n3", gated);
    lab.ok("n2", "cmsetresource -r paths 1");
    lab.ok("n3", "cmsetresource -r paths 10");
    lab.wait("n3", "cmviewcl -p gated | grep -E 'up +running +enabled +n3'");
    lab.ok("n3", "cmsetresource -r paths 0");
    lab.wait("n3", "cmviewcl -p gated | grep -E 'gated +down'");

    lab.ok(
        "n2",
        "cmhaltnode -f && grep 'external.sh: stopping app: user_halt' /var/adm/cmcluster/log/app.log",
    );
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn guide_adds_a_quorum_server_and_replaces_a_node() {
    let Some(lab) = Lab::of(&["n1:machine", "n2:machine", "n3:machine", "qs:quorum"]) else {
        return;
    };
    lab.install_askpass("n1");
    type_in(&lab, "The cluster");
    lab.ok("n1", "cmdeploypkg web -n n3 -n n1 --command 'sleep 7777'");
    type_in(&lab, "A quorum server");
    lab.ok("qs", "corosync-qnetd-tool -lv | grep -c 'TLS active:.*Yes' | grep -x 3");
    type_in(&lab, "Whether it could fail over");

    let key = lab.ok("n3", "cut -d' ' -f2 /root/.ssh/id_ed25519.pub");
    lab.kill("n3");
    lab.wait("n1", "pgrep -fx 'sleep 7777'");
    lab.tool("wipe n3");
    lab.boot("n3");
    type_in(&lab, "Replacing a dead node");
    lab.ok(
        "n2",
        &format!(
            "ssh -o BatchMode=yes n3 true && ! grep -F {} /root/.ssh/authorized_keys",
            key.trim()
        ),
    );
    lab.wait("n2", "cmviewcl -f line | grep -x summary=ok");
    lab.ok("n1", "cmhaltnode -f");
    lab.ok("n3", "pgrep -fx 'sleep 7777'");
}
