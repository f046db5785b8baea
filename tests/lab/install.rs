//! Machines become clients with one command: through sudo, without dsau, without DNS, behind a firewall.

use support::lab::{DOMAIN, Lab};
use support::lab_site::{FILES, INPUTS, WORK};

fn site(hosts: usize) -> Option<Lab> {
    let lab = Lab::trusted(hosts)?;
    golden(&lab, "one");
    Some(lab)
}

fn golden(lab: &Lab, text: &str) {
    lab.ok(
        "master",
        &format!("install -D -m 644 /dev/stdin {FILES}/all/etc/motd <<<{text}"),
    );
}

/// Root cannot log in, and admin has the password `lab`. `tag`: what sudoers says before the command.
pub fn cloud_image(lab: &Lab, host: &str, tag: &str) {
    let line = format!(
        "set -e; useradd -m -p \"$(getent shadow root | cut -d: -f2)\" admin; echo 'admin ALL=(ALL) {tag} ALL' >/etc/sudoers.d/admin
        install -D -o admin -m 600 /root/.ssh/authorized_keys /home/admin/.ssh/authorized_keys; rm /root/.ssh/authorized_keys
        rm -f /usr/bin/tar"
    );
    lab.ok(host, &line);
}

fn move_to(lab: &Lab, host: &str, address: &str) {
    lab.ok(
        host,
        &format!("ip -4 addr flush dev eth0; ip addr add {address}/16 dev eth0"),
    );
}

/// Pins the key of a host under another name.
fn pin_as(lab: &Lab, host: &str, name: &str) {
    let key = lab.read(host, "/etc/ssh/ssh_host_ed25519_key.pub");
    lab.ok(
        "master",
        &format!("echo '{name} {}' >>/root/.ssh/known_hosts", key.trim()),
    );
}

fn fetches(lab: &Lab, host: &str) -> bool {
    lab.sh(host, "cfagent --exit-status --no-lock --no-splay").code == 0
}

/// Runs a command on a terminal, and answers the question for the password.
fn with_password(lab: &Lab, password: &str, command: &str) -> String {
    let line = format!(
        "rm -f /root/screen; {{ until grep -qs 'password for sudo' /root/screen; do sleep 0.1; done; echo {password}
        until grep -q status= /root/screen; do sleep 0.1; done; }} | script -qfc '{command}; echo stat\"\"us=$?' /root/screen"
    );
    lab.ok("master", &line)
}

#[test]
fn hosts_without_a_full_name_get_their_files() {
    let Some(lab) = site(2) else { return };
    let short = "hosts=$(grep -v client1 /etc/hosts); printf '%s\\n' '127.0.1.1 client1' \"$hosts\" >/etc/hosts";
    lab.ok("client1", &format!("{short}; [ $(hostname -f) = client1 ]"));
    lab.ok("master", &short.replace("client1", "master"));
    lab.ok(
        "master",
        &format!(
            "set -e; csync_wizard --enable files --enable staging client1
            install -D -m 644 /dev/stdin {FILES}/db/etc/motd <<<db
            echo 'classes: any:: db = ( client1.{DOMAIN} )' >>{INPUTS}/cf.main; cfrun --exit-status"
        ),
    );
    assert_eq!(lab.read("client1", "/etc/motd"), "db\n");
    lab.ok(
        "master",
        &format!(
            "set -e; echo 10.78.1.2 www.{DOMAIN} >>/etc/hosts; ssh-keyscan www.{DOMAIN} >>/root/.ssh/known_hosts
            csync_wizard --remove client1; csync_wizard www.{DOMAIN}"
        ),
    );
    lab.ok(
        "client1",
        &format!("grep -x client1.{DOMAIN} /var/opt/dsau/cfengine/host-name"),
    );
}

#[test]
fn sudo_user_is_enough_to_install_check_and_remove() {
    let Some(lab) = site(4) else { return };
    cloud_image(&lab, "client1", "NOPASSWD:");
    lab.ok("client1", "rm -rf /opt/dsau; echo mine >/etc/motd");
    for host in ["client2", "client3"] {
        cloud_image(&lab, host, "");
    }
    let add = "csync_wizard --install --enable files --enable staging admin@client[1-3]";
    let screen = with_password(&lab, "lab", add);
    assert!(screen.contains("status=0"), "{screen}");
    assert_eq!(screen.matches("password for sudo").count(), 1, "{screen}");
    assert!(
        screen.contains(&format!("Installed dsau on client1.{DOMAIN}.")),
        "{screen}"
    );
    for host in ["client1", "client2", "client3"] {
        assert_eq!(lab.read(host, "/etc/motd"), "one\n");
    }
    let undo = screen
        .lines()
        .find(|line| line.contains("restore") && line.contains("client1"));
    lab.ok("master", undo.unwrap().split_once(':').unwrap().1.trim());
    assert_eq!(lab.read("client1", "/etc/motd"), "mine\n");
    lab.ok("master", "cfrun --exit-status");

    let screen = with_password(&lab, "typo", "csync_wizard --check");
    assert!(
        screen.contains("status=1") && screen.matches("sudo failed there").count() == 2,
        "{screen}"
    );
    assert!(with_password(&lab, "lab", "csync_wizard --check").contains("status=0"));
    // Neither Control-C nor a mistyped password removes a client.
    for typed in ["$'\\003'", "typo"] {
        let screen = with_password(&lab, typed, "trap : INT; csync_wizard --remove client2");
        assert!(!screen.contains("status=0") && fetches(&lab, "client2"), "{screen}");
    }
    // The login of a failed attempt is for --retry alone.
    assert_ne!(lab.sh("master", "csync_wizard amdin@client1").code, 0);
    assert_ne!(lab.sh("master", "csync_wizard --remove amdin@client1").code, 0);
    lab.ok("master", "csync_wizard --remove client1");
    lab.ok(
        "client1",
        &format!("! /sbin/init.d/cfservd status && ! test -e {WORK}/inputs/update.conf"),
    );
}

#[test]
fn package_of_another_architecture_changes_nothing() {
    testkit::needs!("dpkg-deb");
    let Some(lab) = site(3) else { return };
    lab.ok("client1", "rm -rf /opt/dsau");
    lab.ok(
        "client2",
        "rm -rf /opt/dsau; printf '#!/bin/sh\\necho s390x\\n' >/usr/local/bin/uname; chmod +x /usr/local/bin/uname",
    );
    lab.ok(
        "master",
        "mkdir -p p/DEBIAN && printf 'Package: dsau\\nVersion: %s\\nArchitecture: s390x\\nMaintainer: m\\nDescription: d\\n' \
         $(dsau --version | cut -d ' ' -f 2) >p/DEBIAN/control && dpkg-deb -b p other.deb",
    );
    for (host, options) in [("client1", "--package other.deb"), ("client2", "--install")] {
        let ran = lab.sh("master", &format!("csync_wizard {options} {host}"));
        assert!(ran.code == 1 && ran.out.contains("s390x"), "{}", ran.all());
        lab.ok(
            host,
            "! ls -d /opt/dsau /opt/.dsau* /var/tmp/dsau* 2>/dev/null | grep . && ! grep master /etc/hosts",
        );
    }
    assert_eq!(lab.sh("master", "csync_wizard --package /etc/passwd client1").code, 2);
}

#[test]
fn hosts_without_dns_keep_working_at_new_addresses() {
    let Some(lab) = site(4) else { return };
    for host in ["master", "client1", "client2", "client3"] {
        lab.ok(
            host,
            "echo 'hosts: files' >/etc/nsswitch.conf; echo '127.0.0.1 localhost' >/etc/hosts; : >/etc/resolv.conf",
        );
    }
    let [first, second, third] = ["client1", "client2", "client3"].map(|host| lab.address(host));
    lab.ok(
        "master",
        &format!("echo '{second} box' >>/etc/hosts; printf 'Host alias\\nHostName {third}\\n' >>/root/.ssh/config"),
    );
    for (host, name) in [("client1", &*first), ("client2", "box"), ("client3", &third)] {
        pin_as(&lab, host, name);
    }
    lab.ok("client2", "hostname box");
    lab.ok(
        "master",
        &format!("csync_wizard --enable files --enable staging {first} box alias"),
    );
    lab.ok(
        "master",
        &format!("install -D -m 600 /dev/stdin {FILES}/box/etc/secret <<<box; cfrun --exit-status"),
    );

    // client1 takes the address of box, whose name does not follow.
    move_to(&lab, "client2", "10.78.9.2");
    move_to(&lab, "client1", &second);
    lab.ok("master", "ip neigh flush all");
    assert!(fetches(&lab, "client1") && fetches(&lab, "client2"));
    golden(&lab, "two");
    lab.ok("master", "cfrun --exit-status && cfshow --fleet --exit-status");
    for host in ["client1", "client2", "client3"] {
        assert_eq!(lab.read(host, "/etc/motd"), "two\n");
        assert_eq!(
            lab.sh(host, "test -e /etc/secret").code == 0,
            host == "client2",
            "{host}"
        );
    }

    lab.ok("master", &format!("csync_wizard --remove {first}"));
    assert!(fetches(&lab, "client2"));
    lab.ok("master", "csync_wizard --remove box");
    assert!(!fetches(&lab, "client2"));
}

#[test]
fn roaming_is_switched_and_copied_keys_are_reported() {
    let Some(lab) = site(3) else { return };
    lab.ok(
        "master",
        "csync_wizard --enable files client1 && csync_wizard --disable roaming",
    );
    for file in ["ppkeys/localhost.priv", "ppkeys/localhost.pub", "inputs/update.conf"] {
        lab.write(
            "client2",
            &format!("{WORK}/{file}"),
            lab.read("client1", &format!("{WORK}/{file}")),
        );
    }
    let master_key = format!("{WORK}/ppkeys/root-{}.pub", lab.address("master"));
    lab.write("client2", &master_key, lab.read("client1", &master_key));
    lab.ok("client2", &format!("chmod 600 {WORK}/ppkeys/*"));
    assert!(!fetches(&lab, "client2"));

    lab.ok("master", "csync_wizard --enable roaming");
    for host in ["client2", "client1", "client2", "client1"] {
        assert!(fetches(&lab, host));
    }
    for command in ["csync_wizard --check", "cfshow --fleet --exit-status"] {
        let ran = lab.sh("master", command);
        assert!(
            ran.code == 1 && ran.out.contains("may have been copied"),
            "{}",
            ran.all()
        );
    }
    let ran = lab.sh("master", "csync_wizard client2");
    assert!(ran.code == 1 && ran.out.contains("same key"), "{}", ran.all());
    assert!(fetches(&lab, "client1"));

    lab.ok("client2", &format!("rm {WORK}/ppkeys/localhost.*; cfkey"));
    assert!(!fetches(&lab, "client2"), "an unknown key");
    lab.ok(
        "master",
        &format!("rm {WORK}/ppkeys/root-{}.pub", lab.address("client1")),
    );
    assert!(!fetches(&lab, "client1"), "a revoked key");
}

#[test]
fn printed_commands_open_the_ports() {
    let Some(lab) = site(2) else { return };
    for host in ["master", "client1"] {
        let rules = "add table inet t; add chain inet t i { type filter hook input priority 0; }; add rule inet t i iif eth0 tcp dport 5308 reject";
        lab.ok(host, &format!("nft '{rules}'"));
    }
    let added = lab.sh("master", "csync_wizard --route direct --enable files client1");
    assert!(
        added.code == 1 && added.out.matches("open port 5308/tcp").count() == 2,
        "{}",
        added.all()
    );
    for (host, place) in [("master", "on the master: "), ("client1", "on it: ")] {
        let checked = lab.sh("master", "csync_wizard --check");
        assert_eq!(checked.code, 1, "{}", checked.all());
        lab.ok(
            host,
            checked.out.split_once(place).unwrap().1.split('#').next().unwrap(),
        );
    }
    lab.ok("master", "cfrun --exit-status && csync_wizard --check");
}

#[test]
fn no_run_leaves_the_first_change_to_a_push() {
    let Some(lab) = site(3) else { return };
    lab.ok(
        "master",
        "csync_wizard --enable files --enable staging --enable schedule client1",
    );
    lab.ok(
        "client1",
        "/sbin/init.d/cfexecd status && cfexecd -p | grep Min55 && test -z \"$(cfagent -KIq)\"",
    );
    let programs = lab.ok(
        "client1",
        "strace -f -qq -e trace=execve cfagent -KIq 2>&1 | grep execve",
    );
    assert_eq!(programs.lines().count(), 1, "{programs}");
    lab.ok("client2", "echo mine >/etc/motd; mv /root/.ssh/authorized_keys /root");
    assert_eq!(lab.sh("master", "csync_wizard --no-run client2 127.0.0.1").code, 4);
    let list = format!("{WORK}/tmpdir/csync_wizard_retry.txt");
    lab.ok(
        "master",
        &format!("! grep -r 127.0.0.1 {WORK}/tmpdir {INPUTS} && echo 'CLIENT=a/b \"' >>{list}"),
    );
    lab.ok("client2", "mv /root/authorized_keys /root/.ssh");
    lab.ok(
        "master",
        "csync_wizard --retry && cfrun --preview client2 | grep /etc/motd",
    );
    lab.ok("client2", "grep -x mine /etc/motd && ! /sbin/init.d/cfexecd status");
    lab.ok("master", "cfrun --exit-status client2 && csync_wizard --remove client1");
    lab.ok("client2", "grep -x one /etc/motd && /sbin/init.d/cfexecd status");
    lab.ok(
        "client1",
        "! /sbin/init.d/cfexecd status && ! /sbin/init.d/cfexecd configured",
    );
}

#[test]
fn retry_leaves_out_a_client_that_an_undo_has_removed() {
    let Some(lab) = site(3) else { return };
    lab.ok(
        "master",
        "csync_wizard --enable files client1 client2 && csync_wizard --remove client1",
    );
    lab.ok(
        "master",
        "csync_wizard --undo; csync_wizard --undo; csync_wizard --retry",
    );
    assert!(
        !lab.read("master", &format!("{INPUTS}/cfrun.hosts"))
            .contains("\nclient1")
    );
}

#[test]
fn retry_has_one_entry_for_a_name_that_resolves_later() {
    let Some(lab) = site(3) else { return };
    lab.ok("master", "csync_wizard --enable files client1; ! csync_wizard LATE");
    lab.ok(
        "master",
        &format!("echo '10.78.9.9 late.{DOMAIN} late' >>/etc/hosts; ! csync_wizard late"),
    );
    let said = lab.ok("master", "csync_wizard --remove late && csync_wizard --retry");
    assert!(said.contains("All requested clients are configured"), "{said}");
}

#[test]
fn client_that_runs_no_command_is_not_removed() {
    let Some(lab) = site(3) else { return };
    lab.ok("master", "csync_wizard --enable files client1");
    lab.ok("client1", "echo 'exec sh' >/root/.bashrc");
    cloud_image(&lab, "client2", "NOPASSWD:");
    lab.ok("master", "csync_wizard admin@client2");
    lab.ok("client2", "usermod -s /bin/true admin");
    lab.ok("master", "cexec --mux-exit; :");
    for client in ["client1", "client2"] {
        assert_ne!(lab.sh("master", &format!("csync_wizard --remove {client}")).code, 0);
        assert!(fetches(&lab, client));
    }
}

#[test]
fn removal_spares_a_client_that_has_moved_to_another_master() {
    let Some(lab) = site(3) else { return };
    lab.ok("master", "csync_wizard --enable files client1");
    lab.install_askpass("client2");
    lab.ok(
        "client2",
        "SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys client1 && csync_wizard client1",
    );
    lab.ok(
        "master",
        &format!("csync_wizard --remove client1 && ! grep ^client1 {INPUTS}/cfrun.hosts"),
    );
    lab.ok("client2", "cfrun --exit-status");
    lab.ok(
        "client1",
        &format!("test ! -e {WORK}/ppkeys/root-{}.pub", lab.address("master")),
    );
}

#[test]
fn undo_keeps_the_keys_of_exactly_the_clients_that_stay() {
    let Some(lab) = site(3) else { return };
    let first = lab.address("client1");
    pin_as(&lab, "client1", &first);
    lab.ok("master", &format!("csync_wizard --enable files {first}"));
    move_to(&lab, "client1", "10.78.9.1");
    assert!(fetches(&lab, "client1"));
    // client2 gets the address that client1 has left, and cannot be reached during the undo.
    move_to(&lab, "client2", &first);
    lab.ok(
        "master",
        &format!("echo '{first} client2.{DOMAIN} client2' >>/etc/hosts; ip neigh flush all"),
    );
    lab.ok(
        "master",
        "csync_wizard client2 && echo ACTION=keys >keys && csync_wizard -f keys",
    );
    lab.ok(
        "master",
        "cexec --mux-exit; ssh-keygen -R client2; csync_wizard --undo; cfrun --exit-status",
    );
    assert!(fetches(&lab, "client1") && !fetches(&lab, "client2"));
}
