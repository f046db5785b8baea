//! The logins that the wizard has recorded, on another machine and in csshsetup, and proxies that ask.

use super::*;

/// client2 is the laptop.
#[test]
fn recorded_logins_count_everywhere() {
    let Some(lab) = Lab::trusted(3) else { return };
    lab.install_askpass("client2");
    lab.ok(
        "client2",
        "SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys master client1",
    );
    lab.ok(
        "client1",
        "set -e; useradd -m -p '*' admin; echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
        mv /root/.ssh /home/admin; chown -R admin /home/admin; /usr/sbin/sshd -p 2222 -o PidFile=/run/second.pid",
    );
    for host in ["master", "client2"] {
        lab.ok(
            host,
            "ssh-keyscan -p 2222 client1 client1.lab.example.com >>/root/.ssh/known_hosts 2>/dev/null",
        );
    }
    wizard(&lab, "--quick admin@client1:2222", &["client1"]);

    lab.ok("master", "setsid -w csshsetup client1");
    for hosts in ["client1", "@cfrun"] {
        assert_eq!(
            lab.ok("client2", &format!("DSAU_MASTER=master cexec -N -w {hosts} id -un")),
            "admin\n"
        );
    }

    // A connection that stays behind can be ended.
    let shared = "printf '\\nHost *\\n ControlMaster auto\\n ControlPersist 1h\\n ControlPath /root/.ssh/%%C\\n' >>/root/.ssh/config";
    lab.ok("client2", shared);
    for command in [
        "cfrun --master master --history",
        "script -qec 'cfrun --master master --history' /dev/null",
    ] {
        lab.ok("client2", command);
        lab.ok(
            "client2",
            "kill $(ssh -O check master 2>&1 | sed -n 's/.*pid=\\([0-9]*\\).*/\\1/p')",
        );
        lab.wait("client2", "! ssh -O check master");
    }
}

/// The proxy reads a code from the terminal, which comes later than the usual time limit.
#[test]
#[ignore = "takes a minute; run with --ignored"]
fn proxy_may_ask_at_a_terminal() {
    let Some(lab) = Lab::trusted(3) else { return };
    lab.write(
        "master",
        "/root/proxy",
        "#!/bin/sh\nread -r code </dev/tty && [ \"$code\" = 1234 ] && exec ssh -W \"$1:22\" client2\n",
    );
    lab.ok(
        "master",
        "chmod 755 /root/proxy; printf '\\nHost client1\\n ProxyCommand /root/proxy %%h\\n' >>/root/.ssh/config",
    );
    let typing = |command: &str| {
        lab.ok(
            "master",
            &format!("(sleep 15; echo 1234; sleep 15) | script -qec '{command}' /dev/null"),
        )
    };

    assert!(typing("cexec --no-mux -w client1 hostname").contains("client1: client1"));
    typing("csync_wizard --quick client1");
    assert_push_reaches(&lab, "", &["client1"]);
}

#[test]
fn login_through_a_bastion_survives_retry_and_rename() {
    let Some(lab) = Lab::trusted(3) else { return };
    lab.ok(
        "client2",
        "sed -i '/^Port/d; 1i Port 2200' /etc/ssh/sshd_config && kill -HUP $(cat /run/sshd.pid) && sleep 1",
    );
    lab.ok("master", "ssh-keyscan -p 2200 client2 >>/root/.ssh/known_hosts");
    lab.ok(
        "client2",
        "nft 'table inet t { chain in { type filter hook input priority 0; ip saddr 10.78.1.1 meta l4proto tcp reject with tcp reset; }; }'",
    );
    assert_ne!(lab.sh("master", "csync_wizard --quick client2:2200").code, 0);

    lab.ok(
        "master",
        "printf '\\nHost client2\\n ProxyJump client1\\n' >>/root/.ssh/config",
    );
    wizard(&lab, "--retry", &["client2"]);
    lab.ok("master", "cexec -w @cfrun touch /root/first");
    lab.ok(
        "master",
        "csync_wizard --rename client2 shop && cexec -w shop touch /root/second",
    );
    lab.ok("client2", "ls /root/first /root/second");
    assert_push_reaches(&lab, "", &["client2"]);
}
