//! The fan-out tools on clients that csync_wizard has reached as a user with sudo.

use crate::install::cloud_image;
use support::lab::Lab;
use support::lab_site::INPUTS;

/// client1 refuses root, client2 accepts root, and client3 answers root as a cloud image does.
#[test]
fn recorded_login_replaces_a_refused_one() {
    let Some(lab) = Lab::trusted(4) else { return };
    let clients = ["client1", "client2", "client3"];
    for client in clients {
        cloud_image(&lab, client, "NOPASSWD:");
    }
    let key = lab.read("master", "/root/.ssh/id_ed25519.pub");
    lab.write("client2", "/root/.ssh/authorized_keys", &key);
    lab.write(
        "client3",
        "/root/.ssh/authorized_keys",
        format!("command=\"echo >>/root/refused; exit 142\" {key}"),
    );
    let ok = |line: &str| lab.ok("master", line);
    ok("csync_wizard admin@client[1-3]");
    ok(&format!(
        "echo 'classes: any:: web = ( client1 client2 client3 )' >>{INPUTS}/cf.main"
    ));

    assert_eq!(
        ok("setsid -w cexec -N --sudo -w @web 'echo $SUDO_USER'"),
        "admin\n".repeat(3)
    );
    lab.ok("client3", "test ! -e /root/refused");

    for list in ["@web", "@cfrun", "client[1-3]", "client[1-3].lab.example.com"] {
        let ran = lab.sh("master", &format!("cexec -w {list} 'id -un >>/tmp/ran; exit 142'"));
        assert_eq!(ran.code, 142, "{}", ran.all());
    }
    ok("ccp -w @web /etc/hostname /tmp/copy && cps -w @web && cuptime -w @web");
    ok("setsid -w cexec --sudo -w @web touch /root/by-sudo");
    for (client, user) in clients.into_iter().zip(["admin\n", "root\n", "admin\n"]) {
        assert_eq!(lab.read(client, "/tmp/ran"), user.repeat(4));
        assert_eq!(lab.ok(client, "test -e /root/by-sudo && stat -c %U /tmp/copy"), user);
    }
    assert_eq!(
        lab.read("client3", "/root/refused"),
        "\n\n",
        "one refusal for each name"
    );

    ok("scp /root/.ssh/{id_ed25519,known_hosts} client2:.ssh/");
    let origin = ok("cexec -N --gateway client2 -w client1 'echo $USER $SSH_CLIENT'");
    assert!(
        origin.starts_with(&format!("admin {} ", lab.address("client2"))),
        "{origin}"
    );

    for line in [
        "cexec -w root@client3 true",
        "cexec -l root -w client3 true",
        "cexec --ssh-option User=root -w client3 true",
        "printf 'Host client3\\nUser root\\n' >/root/.ssh/config; cexec -w client3 true",
    ] {
        assert_eq!(lab.sh("master", line).code, 142, "{line}");
    }

    for (tag, user) in [("", "root\n"), ("NOPASSWD:", "admin\n")] {
        lab.ok(
            "client2",
            &format!("echo 'admin ALL=(ALL) {tag} ALL' >/etc/sudoers.d/admin"),
        );
        assert_eq!(ok("setsid -w cexec -N --sudo -w client2 'echo $SUDO_USER'"), user);
        ok("setsid -w ccp --sudo -w client2 /etc/hostname /root/copy");
    }

    lab.ok("client2", "mv ~admin/.ssh{,.away}");
    assert_eq!(
        ok("setsid -w cexec --no-mux -N --sudo -w client2 'echo $SUDO_USER'"),
        "root\n"
    );
    lab.ok("client2", "mv ~admin/.ssh{.away,}; rm /root/.ssh/authorized_keys");
    assert_eq!(ok("cexec --no-mux -N -w client2 id -un"), "admin\n");
}

#[test]
fn recorded_port_is_used() {
    let Some(lab) = Lab::trusted(2) else { return };
    cloud_image(&lab, "client1", "NOPASSWD:");
    lab.ok("client1", "/usr/sbin/sshd -p 2222 -o PidFile=none");
    lab.ok(
        "master",
        "sed -i 's/^client1/[client1]:2222/' /root/.ssh/known_hosts; csync_wizard admin@client1:2222",
    );
    for list in ["@cfrun", "client1", "admin@client1"] {
        let login = lab.ok(
            "master",
            &format!("cexec -N -w {list} 'echo $USER ${{SSH_CLIENT##* }}'"),
        );
        assert_eq!(login, "admin 2222\n");
    }
}
