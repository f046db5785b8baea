//! The route ssh: its choice, its login, and who can use it.

use super::*;

const POLICY: &str = "/var/opt/dsau/cfengine_master/inputs/cf.main";

/// Logs in with the files of a link, which the keeper has written, and with these arguments.
fn with_link_files(lab: &Lab, dir: &str, arguments: &str) -> support::lab::Ran {
    lab.sh(
        "master",
        &format!("cd {dir} && timeout 20 ssh -F config {arguments} </dev/null"),
    )
}

#[test]
fn wizard_chooses_the_route_that_works() {
    let Some(lab) = Lab::trusted(4) else { return };
    let clients = ["client1", "client2", "client3"];
    block(&lab, "client1", "input", "tcp dport 5308");
    block(&lab, "client2", "output", "tcp dport 5308");
    let output = wizard(&lab, "--quick client[1-3]", &clients);
    assert_eq!(output.matches("route ssh, because").count(), 2, "{output}");
    assert_eq!(clients.map(|host| listens(&lab, host)), [false, false, true]);

    golden(&lab, "all/etc/motd", "previewed\n");
    assert!(lab.ok("master", "cfrun --preview client1").contains("+previewed"));
    assert_push_reaches(&lab, "", &clients);
    let before = lab.read("client1", "/etc/motd");
    assert_push_reaches(&lab, "--batch 1", &clients);
    lab.ok("master", "cfrun --rollback --exit-status");
    lab.ok("client2", &format!("echo drift >/etc/motd; {AGENT}"));
    assert_eq!(clients.map(|host| lab.read(host, "/etc/motd")), [&*before; 3]);
    assert_eq!(
        lab.ok("master", "cfshow --fleet --json").matches("\"in sync\"").count(),
        4
    );
    assert_eq!(
        lab.ok("master", "csync_wizard --check").matches(", route ssh").count(),
        2
    );

    // A host keeps its route until an option changes it.
    lab.ok("client1", "nft delete table inet provider");
    lab.ok("master", "csync_wizard client1");
    assert!(!listens(&lab, "client1"));
    lab.ok(
        "master",
        "csync_wizard --route direct client1 && csync_wizard --route ssh client3",
    );
    assert_eq!(clients.map(|host| listens(&lab, host)), [true, false, false]);
    assert_eq!(lab.read("client1", &format!("{LINK}/.ssh/authorized_keys")), "");
    assert_push_reaches(&lab, "--batch 1", &clients);

    lab.ok("client2", "/sbin/init.d/cfservd stop");
    let push = lab.sh("master", "cfrun --exit-status client2");
    assert!(
        push.err.contains("(route ssh): the relay cannot reach cfservd"),
        "{}",
        push.all()
    );
}

#[test]
fn link_serves_only_its_host() {
    let Some(lab) = Lab::trusted(3) else { return };
    wizard(&lab, "--quick --route ssh client[1-2]", &["client1", "client2"]);
    golden(&lab, "client2/etc/private", "of client2\n");
    lab.write("master", "/srv/local/file", "for localhost\n");
    lab.ok(
        "master",
        &format!("echo 'admit: any:: /srv/local localhost 127.0.0.1 ::1' >>{FILES}/../inputs/cfservd.conf; cfrun --exit-status"),
    );
    let fetch = |path: &str| {
        let policy = format!("control: actionsequence = ( copy )\ncopy: {path} dest=/root/got server=master\n");
        lab.write("client1", "/root/fetch.conf", policy);
        lab.sh(
            "client1",
            &format!("rm -f /root/got; {AGENT} -K -f /root/fetch.conf; test -e /root/got"),
        )
        .code
            == 0
    };
    let private = format!("{FILES}/client2/etc/private");
    assert!(fetch(POLICY));
    assert!(!fetch("/srv/local/file") && !fetch(&private));

    // Not even with the key and the machine ID of another host, or with the key of the master.
    lab.ok("client1", &format!("cp -p {KEYS}/localhost.priv /etc/machine-id /root"));
    for owner in ["client2", "master"] {
        for file in [&*format!("{KEYS}/localhost.priv"), "/etc/machine-id"] {
            lab.write("client1", "/root/stolen", lab.read(owner, file));
            lab.ok("client1", &format!("cat /root/stolen >{file}"));
        }
        assert!(!fetch(&private) && !fetch(POLICY), "{owner}");
    }
    lab.ok(
        "client1",
        &format!("cp -p /root/localhost.priv {KEYS}; cp /root/machine-id /etc"),
    );

    let relay = lab.ok("client1", "useradd guest; pgrep -nu cflink -x cflink");
    for attempt in [
        format!("python3 -c 'import socket; socket.socket(socket.AF_UNIX).connect(\"{LINK}/relay/socket\")'"),
        format!("python3 -c 'import socket; socket.socket(socket.AF_UNIX).connect(\"{LINK}/cfservd\")'"),
        "env SSH_ORIGINAL_COMMAND='link x' /opt/dsau/sbin/cflink --relay".into(),
        format!("rm {LINK}/relay/socket"),
        format!("kill {relay}"),
    ] {
        let ran = lab.sh("client1", &format!("runuser -u guest -- {attempt}"));
        assert!(ran.code != 0 && ran.err.contains("ermi"), "{attempt}: {}", ran.all());
    }
    assert_push_reaches(&lab, "", &["client1"]);

    // The key starts nothing else, and nothing at all after the removal.
    lab.ok(
        "master",
        "cp -a /var/opt/dsau/cfengine/state/links/hosts/client1.* /root/link",
    );
    assert_eq!(with_link_files(&lab, "/root/link", "target check x").code, 0);
    for arguments in ["target touch /tmp/ran", "-W localhost:22 target", "-s target sftp"] {
        let ran = with_link_files(&lab, "/root/link", arguments);
        assert!(ran.code != 0 && ran.out.is_empty(), "{arguments}: {}", ran.all());
    }
    lab.ok("master", "csync_wizard --remove client1");
    assert!(
        with_link_files(&lab, "/root/link", "target check x")
            .err
            .contains("Permission denied")
    );
    lab.wait("client1", "! pgrep -u cflink && test ! -e /tmp/ran");
    lab.wait(
        "master",
        "! ls -d /var/opt/dsau/cfengine/{state/links/hosts/,ppkeys/*@}client1.* | grep .",
    );
}

/// Root's key is only in an agent, only the bastion knows the name of the host, and the sshd of that admits root alone.
#[test]
fn link_passes_a_bastion_unattended() {
    let Some(lab) = Lab::trusted(3) else { return };
    let jump_keys = || lab.ok("client1", "grep dsau-jump ~jumper/.ssh/authorized_keys || :");
    lab.ok(
        "client1",
        &format!(
            "useradd -m -p '*' jumper; cp -r /root/.ssh ~jumper; chown -R jumper ~jumper
            echo '{} hidden' >>/etc/hosts",
            lab.address("client2")
        ),
    );
    block(
        &lab,
        "client2",
        "input",
        &format!("ip saddr != {}", lab.address("client1")),
    );
    lab.ok(
        "client2",
        "sed -i '1i Include /etc/ssh/sshd_config.d/*.conf\\nAllowUsers root\\nDisableForwarding yes' /etc/ssh/sshd_config",
    );
    lab.reload_sshd("client2");
    lab.ok(
        "master",
        "set -e; printf '\\nHost hidden\\n ProxyJump jumper@client1\\n HostKeyAlias client2\\n' >>/root/.ssh/config
        ssh-agent -a /root/agent >/dev/null; SSH_AUTH_SOCK=/root/agent ssh-add -q; rm /root/.ssh/id_*",
    );
    let as_admin = |line: &str| lab.ok("master", &format!("export SSH_AUTH_SOCK=/root/agent; {line}"));

    as_admin("csync_wizard --quick hidden");
    assert_push_reaches(&lab, "--batch 1", &["client2"]);
    assert_eq!(as_admin("cexec -N -w @cfrun hostname"), "client2\n");
    let files = "/var/opt/dsau/cfengine/state/links/hosts/hidden";
    assert!(
        with_link_files(&lab, files, "-W hidden:22 jump1")
            .out
            .starts_with("SSH-")
    );
    for arguments in ["jump1 echo ran", "-W localhost:22 jump1"] {
        assert_eq!(with_link_files(&lab, files, arguments).out, "", "{arguments}");
    }

    // New keys replace those of both logins.
    let keys = || {
        [
            jump_keys(),
            lab.read("client2", &format!("{LINK}/.ssh/authorized_keys")),
        ]
    };
    let old = keys();
    as_admin("echo ACTION=keys >/root/answers; csync_wizard -f /root/answers");
    for (old, new) in old.iter().zip(keys()) {
        assert!(*old != new && new.lines().count() == 1, "{old}{new}");
    }
    assert_push_reaches(&lab, "", &["client2"]);

    as_admin("csync_wizard --remove hidden");
    assert_eq!(jump_keys(), "");
    lab.ok("client2", "test ! -e /etc/ssh/sshd_config.d/zz-dsau-link.conf");
}

/// The first bastion has dsau, whose policy purges the keys of root. The second takes no key, and runs no command.
#[test]
fn link_passes_managed_and_closed_bastions() {
    let Some(lab) = Lab::trusted(4) else { return };
    lab.ok("master", "printf '\\nHost client2\\n ProxyJump client1\\nHost client3\\n ProxyJump closed@client1\\n' >>/root/.ssh/config");
    lab.ok("client1", "useradd -m -p '*' -s /usr/sbin/nologin closed; install -D -m 644 /root/.ssh/authorized_keys ~closed/.ssh/authorized_keys");
    let output = wizard(&lab, "--quick --route ssh client[1-3]", &[]);
    assert_eq!(output.matches("root's own login").count(), 1, "{output}");

    lab.ok("client1", "rm /root/.ssh/authorized_keys");
    assert_push_reaches(&lab, "--batch 1", &["client1", "client2", "client3"]);
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn lost_link_is_replaced() {
    let Some(lab) = Lab::trusted(2) else { return };
    lab.ok("master", "csync_wizard --quick --route ssh client1");
    assert_push_reaches(&lab, "", &["client1"]);
    // As a router that has forgotten the connection: no packet of it passes, and nobody is told.
    let forget = || {
        let port = lab.ok(
            "master",
            "ss -Htnp 'dport = 22' | awk '/\"ssh\"/ { sub(/.*:/, \"\", $4); print $4 }' | paste -sd ,",
        );
        let rules = format!(
            "type filter hook input priority 0; tcp dport {{ {} }} drop;",
            port.trim()
        );
        lab.ok(
            "master",
            &format!("nft 'table inet forgotten {{ chain in {{ {rules} }}; }}'"),
        );
        let rules = rules.replace("dport", "sport");
        lab.ok(
            "client1",
            &format!("nft 'table inet forgotten {{ chain in {{ {rules} }}; }}'"),
        );
    };

    forget();
    assert_push_reaches(&lab, "", &["client1"]);
    let text = lab.read("client1", "/etc/motd");
    forget();
    lab.wait(
        "client1",
        &format!("echo drift >/etc/motd; {AGENT} && grep -x {} /etc/motd", text.trim()),
    );

    // Only the schedule repairs after a reboot.
    for host in ["master", "client1"] {
        lab.kill(host);
        lab.boot(host);
        lab.write("client1", "/etc/motd", "drift\n");
        let repaired = format!(
            "timeout 100 sh -c 'until grep -x {} /etc/motd; do sleep 1; done'",
            text.trim()
        );
        assert!((0..6).any(|_| lab.sh("client1", &repaired).code == 0), "{host}");
    }
}

#[test]
fn managed_bastion_keeps_the_way_open() {
    let Some(lab) = Lab::trusted(3) else { return };
    lab.ok(
        "master",
        "printf '\\nHost client2\\n ProxyJump admin@client1\\n' >>/root/.ssh/config",
    );
    lab.ok(
        "client1",
        "useradd -m -p '*' admin && install -d -o admin ~admin/.ssh && install -o admin -m 600 /root/.ssh/authorized_keys ~admin/.ssh",
    );
    wizard(&lab, "--quick --route ssh client2", &["client2"]);
    lab.ok("client1", "grep dsau-jump ~admin/.ssh/authorized_keys");

    // A policy may now purge the keys of admin.
    wizard(&lab, "--route ssh client1", &["client1"]);
    lab.ok("client1", "! grep dsau-jump ~admin/.ssh/authorized_keys");
    let keys = "/var/opt/dsau/cfengine/link/.ssh/authorized_keys";
    let first = lab.read("client1", keys);
    lab.ok(
        "master",
        "echo ACTION=keys >/root/answers && csync_wizard -f /root/answers",
    );
    lab.ok("client1", "! grep dsau-jump ~admin/.ssh/authorized_keys");
    let before = lab.read("client1", keys);
    assert!(
        before.lines().count() == 2 && first.lines().all(|line| !before.contains(line)),
        "{before}"
    );
    assert_push_reaches(&lab, "", &["client1", "client2"]);

    let own_key = before.lines().find(|line| line.ends_with("dsau-link")).unwrap();
    golden(&lab, &format!("client1{keys}"), &format!("{own_key}\n"));
    let pushed = lab.sh("master", "cfrun --exit-status client1");
    assert!(
        pushed.code != 0 && pushed.all().contains("behind this host"),
        "{}",
        pushed.all()
    );
    assert_eq!(lab.read("client1", keys), before);
}

#[test]
fn failed_changes_leave_the_login_as_it_was() {
    let Some(lab) = Lab::trusted(3) else { return };
    block(&lab, "client1", "output", "tcp dport 5308");
    wizard(&lab, "--quick client1", &["client1"]);
    assert_eq!(lab.sh("master", "csync_wizard --route direct client1").code, 1);
    assert_push_reaches(&lab, "", &["client1"]);

    lab.ok(
        "client2",
        "sed -i '1i DenyUsers cflink' /etc/ssh/sshd_config && kill -HUP $(cat /run/sshd.pid) && sleep 1",
    );
    assert_eq!(lab.sh("master", "csync_wizard --route ssh client2").code, 1);
    assert_eq!(
        lab.read("client2", "/var/opt/dsau/cfengine/link/.ssh/authorized_keys"),
        ""
    );
}
