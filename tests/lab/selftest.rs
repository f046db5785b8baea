//! The lab itself.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use support::lab::Lab;

#[test]
fn hosts_resolve_each_other() {
    let start = Instant::now();
    let Some(lab) = Lab::up(4) else { return };
    eprintln!("four hosts up in {:.1} s", start.elapsed().as_secs_f64());
    for host in ["master", "client1", "client2", "client3"] {
        assert_eq!(lab.ok(host, "hostname"), format!("{host}\n"));
        assert_eq!(lab.ok(host, "hostname -f"), format!("{host}.lab.example.com\n"));
        for other in ["master", "client1", "client2", "client3"] {
            let address = lab.address(other);
            let full = format!("{other}.lab.example.com");
            for name in [other, &full] {
                assert!(lab.ok(host, &format!("getent ahostsv4 {name}")).starts_with(&address));
            }
            assert!(lab.ok(host, &format!("getent hosts {address}")).contains(&full));
        }
        // The rule for `domain` in update.conf depends on this.
        assert!(
            lab.ok(host, "nslookup `hostname`")
                .contains(&format!("Name:\t{host}.lab.example.com"))
        );
        assert_eq!(lab.sh(host, "getent hosts stranger.example.org").code, 2);
    }
}

#[test]
fn ssh_works_with_password_and_key() {
    let Some(lab) = Lab::up(2) else { return };
    lab.install_askpass("client1");
    let ssh = "ssh -o StrictHostKeyChecking=accept-new master";
    let asked = lab.sh("client1", &format!("{ssh} -o BatchMode=yes hostname"));
    assert_ne!(asked.code, 0, "no key yet");
    let said = lab.ok(
        "client1",
        &format!("SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force {ssh} hostname"),
    );
    assert_eq!(said, "master\n");
    lab.ok("client1", "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519");
    let key = lab.read("client1", "/root/.ssh/id_ed25519.pub");
    lab.write("master", "/root/.ssh/authorized_keys", key);
    assert_eq!(
        lab.ok(
            "client1",
            &format!("{ssh} -o BatchMode=yes 'echo $PATH' | grep -o /usr/sbin")
        ),
        "/usr/sbin\n"
    );
    let keys = |host: &str| lab.read(host, "/etc/ssh/ssh_host_ed25519_key.pub");
    assert_ne!(keys("master"), keys("client1"), "each host has a key of its own");
}

#[test]
fn power_cut_keeps_the_disk() {
    let Some(lab) = Lab::up(2) else { return };
    let reach = "timeout 60 bash -c ': </dev/tcp/10.78.1.1/22'";
    lab.ok("client1", reach);
    lab.cut("master");
    assert_ne!(
        lab.sh("client1", "timeout 1 bash -c ': </dev/tcp/10.78.1.1/22'").code,
        0
    );
    lab.heal("master");
    lab.ok("client1", reach);

    lab.ok(
        "client1",
        "echo kept | tee /etc/motd /var/opt/file /root/file; echo gone >/tmp/file; rm /etc/issue",
    );
    let before = lab.read("client1", "/etc/machine-id");
    let mut left = lab.spawn("client1", "sleep 1000");
    lab.kill("client1");
    assert!(!left.wait().unwrap().success(), "what ran there died");
    assert_eq!(lab.sh("client1", "true").code, 1);
    lab.boot("client1");
    assert_eq!(
        lab.ok("client1", "cat /etc/motd /var/opt/file /root/file"),
        "kept\nkept\nkept\n"
    );
    assert_ne!(lab.sh("client1", "ls /tmp/file || ls /etc/issue").code, 0);
    assert_eq!(lab.read("client1", "/etc/machine-id"), before);
    lab.ok("client1", reach);
    lab.ok("master", "timeout 60 bash -c ': </dev/tcp/client1/22'");
}

#[test]
fn two_labs_are_separate() {
    let Some(one) = Lab::up(2) else { return };
    let Some(two) = Lab::of(&["master", "guest.other.example.net"]) else {
        return;
    };
    one.write("master", "/etc/which", "one");
    two.write("master", "/etc/which", "two");
    assert_eq!(one.read("master", "/etc/which"), "one");
    assert_eq!(two.ok("guest", "hostname -f"), "guest.other.example.net\n");
    assert_eq!(one.sh("client1", "getent hosts guest.other.example.net").code, 2);
    drop(two);
    assert_eq!(one.read("master", "/etc/which"), "one");
}

#[test]
fn hosts_are_isolated_from_the_machine() {
    let Some(lab) = Lab::up(1) else { return };
    let version = lab.ok("master", "cfagent --version && /opt/dsau/sbin/cfservd --version");
    assert!(version.contains(env!("CARGO_PKG_VERSION")), "{version}");
    assert_eq!(
        lab.ok("master", "ls -A /root /home /srv /opt"),
        "/home:\n\n/opt:\ndsau\n\n/root:\n.ssh\n\n/srv:\n"
    );
    for harm in [
        "echo x >/proc/sys/kernel/hostname",
        "mknod /root/disk b 8 0",
        "date -s @0",
        "echo 1 >/sys/kernel/rcu_normal",
    ] {
        assert_ne!(lab.sh("master", harm).code, 0, "{harm}");
    }
    lab.ok("master", "[ ! -e /proc/sysrq-trigger ] || [ -c /proc/sysrq-trigger ]");
    lab.ok("master", "echo 1 >/proc/sys/net/ipv4/ip_forward");
    // Pid 1 reaps what is orphaned.
    lab.ok("master", "(sleep 0.1 &)");
    lab.wait("master", "! pgrep -xf 'sleep 0[.]1' && ! ps -eo stat= | grep Z");
}

#[test]
fn only_members_have_the_cluster_engine() {
    let Some(lab) = Lab::of(&["node1:member", "node2:member", "client"]) else {
        return;
    };
    lab.ok(
        "node1",
        "command -v corosync && command -v crm_mon && [ -e /usr/lib/ocf/lib ]",
    );
    let none = "! command -v corosync && ! command -v crm_mon && [ ! -e /usr/lib/ocf/lib ] && [ ! -e /etc/corosync ]";
    lab.ok(
        "client",
        &format!("{none} && [ ! -e /dev/shared0 ] && ! ip link show eth1"),
    );
    lab.ok(
        "node1",
        "mount /dev/shared0 /mnt && echo kept >/mnt/file && umount /mnt",
    );
    lab.ok("node2", "mount /dev/shared0 /mnt && grep kept /mnt/file");
    assert_eq!(lab.tool("shared cat file"), "kept\n");
}

#[test]
fn networks_are_cut_and_split() {
    let Some(lab) = Lab::of(&["node1:member", "node2:member", "client"]) else {
        return;
    };
    let reaches = |from: &str, to: &str| lab.sh(from, &format!("ping -c 1 -W 1 {to}")).code == 0;
    lab.tool("cut node1 A");
    assert!(!reaches("node2", "10.78.1.1") && reaches("node2", "10.79.1.1"));
    lab.tool("heal node1");
    lab.wait("node2", "ping -c 1 -W 1 10.78.1.1");
    lab.tool("split node1 node2");
    assert!(!reaches("node2", "10.78.1.1") && !reaches("node2", "10.79.1.1"));
    assert!(reaches("client", "10.78.1.1") && reaches("client", "10.78.1.2"));
    lab.tool("heal");
    lab.wait("node2", "ping -c 1 -W 1 10.79.1.1");
}

#[test]
fn frozen_host_is_silent() {
    let Some(lab) = Lab::up(2) else { return };
    lab.ok(
        "client1",
        "(while :; do date +%s%N >>/run/ticks; sleep 0.1; done) >/dev/null 2>&1 &",
    );
    lab.wait("client1", "[ -s /run/ticks ]");
    lab.tool("freeze client1");
    let before = lab.read("client1", "/run/ticks");
    assert_ne!(lab.sh("master", "ping -c 1 -W 1 client1").code, 0);
    assert_eq!(lab.read("client1", "/run/ticks"), before);
    lab.tool("thaw client1");
    lab.wait("master", "ping -c 1 -W 1 client1");
    lab.wait(
        "client1",
        &format!("[ $(wc -l </run/ticks) -gt {} ]", before.lines().count()),
    );
}

#[test]
fn power_switch_fences_fails_and_hangs() {
    let Some(lab) = Lab::rebooting(&["node1:member", "node2:member"]) else {
        return;
    };
    let fence = |options: &str| {
        lab.sh("node1", &format!("timeout 20 fence_lab --plug=node2 {options}"))
            .code
    };
    lab.cut("node2");
    lab.ok("node2", "touch /run/before");
    assert_eq!(fence("--action=reboot"), 0);
    lab.wait("node2", "[ ! -e /run/before ]");
    assert_eq!((fence("--action=off"), fence("--action=status")), (0, 2));
    assert_eq!((fence("--action=on"), fence("--action=status")), (0, 0));
    lab.tool("power node2 fails A");
    assert_eq!((fence("--action=off"), fence("--action=status --ip=10.79.0.1")), (1, 0));
    lab.tool("power node2 hangs");
    assert_eq!(fence("--action=off"), 124);
    lab.ok("node2", "true");
}

/// Processes, mounts, loop devices and namespaces of a lab that remain on the machine.
fn traces(name: &str) -> String {
    let script = format!(
        "grep -l -z -e 'dsau-lab/{name}' -e '^{name}$' /proc/[0-9]*/cmdline 2>/dev/null; \
         grep -h 'dsau-lab/{name}/' /proc/[0-9]*/mountinfo 2>/dev/null; \
         grep -h -w 'shared0.{name}' /sys/block/loop*/loop/backing_file 2>/dev/null; ls -d /run/dsau-lab/{name} 2>/dev/null; true"
    );
    let out = Command::new("sh").args(["-c", &script]).output().unwrap();
    String::from_utf8_lossy(&out.stdout)
        .lines()
        .filter(|line| !line.contains("/self/"))
        .filter(|line| match line.strip_suffix("/cmdline") {
            // Excludes the shell that searches.
            Some(proc) => fs_read(proc).is_some_and(|text| !text.contains("grep -l -z")),
            None => true,
        })
        .collect::<Vec<_>>()
        .join("\n")
}

fn fs_read(proc: &str) -> Option<String> {
    let bytes = std::fs::read(Path::new(proc).join("cmdline")).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

#[test]
fn down_leaves_no_process_mount_or_file() {
    let Some(lab) = Lab::of(&["node1:member", "client"]) else {
        return;
    };
    let name = lab.name().to_string();
    assert!(!traces(&name).is_empty(), "a lab that is up can be seen");
    drop(lab);
    assert_eq!(traces(&name), "");
}

#[test]
fn killed_lab_is_cleaned_up() {
    let Some(lab) = Lab::of(&["node1:member", "client"]) else {
        return;
    };
    lab.ok("node1", "mount /dev/shared0 /mnt");
    lab.tool("freeze node1");
    let name = lab.name().to_string();
    assert!(traces(&name).contains("shared0"), "{}", traces(&name));
    lab.crash();
    support::wait_for("the end of all processes and mounts", || {
        traces(&name).lines().all(|line| line.starts_with("/run/dsau-lab"))
    });
    let next = Lab::up(1);
    assert_eq!(traces(&name), "");
    drop(next);
}

/// Until its holder is known, only the lock on its directory shows that a lab is in use.
#[test]
fn starting_lab_is_not_cleaned_up() {
    let Some(other) = Lab::up(1) else { return };
    let directory = Path::new("/run/dsau-lab").join(format!("{}-starting", other.name()));
    let all_labs = File::open("/run").unwrap();
    all_labs.lock().unwrap();
    std::fs::create_dir(&directory).unwrap();
    let starting = File::open(&directory).unwrap();
    starting.lock().unwrap();
    // This is how a holder looks that appears just after the check for its process.
    std::fs::write(directory.join("holder"), "").unwrap();
    all_labs.unlock().unwrap();

    other.tool("down");
    assert!(directory.exists());
    starting.unlock().unwrap();
    other.tool("down");
    assert!(!directory.exists());
}
