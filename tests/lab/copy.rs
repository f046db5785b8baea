//! `ccp` on real hosts: dead hosts, full disks, interrupted copies, fetching, relays.

use crate::fanout::{ASK, trusted};
use support::lab::Lab;

/// Temporary files of copies below a directory of a host.
pub fn strays(lab: &Lab, host: &str, dir: &str) -> String {
    lab.ok(host, &format!("find {dir} -xdev -name '.ccp*'"))
}

/// The processes of a copy on a host, as a pattern for pgrep(1).
const COPY: &str = "dsau-cc[p]|[.]ccp[.]|sh -c [S]=";

/// Waits until no process of a copy runs on a host.
pub fn quiet(lab: &Lab, host: &str) {
    lab.wait(host, &format!("! pgrep -af '{COPY}'"));
}

/// Has a host send at most 12 MB/s: on a busy machine a copy would be whole before it is interrupted.
pub fn slow(lab: &Lab, host: &str) {
    lab.ok(
        host,
        "tc qdisc add dev eth0 root tbf rate 100mbit burst 1m latency 100ms",
    );
}

/// Ends [`slow`].
pub fn fast(lab: &Lab, host: &str) {
    lab.ok(host, "tc qdisc del dev eth0 root");
}

/// Stops the processes of a copy on a host once `begun` holds. The sender must be [`slow`].
pub fn pause(lab: &Lab, host: &str, begun: &str) {
    lab.wait(host, &format!("{begun} && pkill -STOP -f '{COPY}' && {begun}"));
}

/// Lets the processes go on that [`pause`] has stopped.
pub fn resume(lab: &Lab, host: &str) {
    lab.ok(host, &format!("pkill -CONT -f '{COPY}' || :"));
}

#[test]
fn killed_copy_keeps_the_old_file_and_resumes() {
    let Some(lab) = trusted(2) else { return };
    lab.ok("master", "head -c 250000000 /dev/urandom >/root/big");
    lab.write("client1", "/root/big", "old\n");
    slow(&lab, "master");
    for _ in 0..2 {
        let mut child = lab.spawn("master", "exec ccp -w client1 /root/big /root/big");
        pause(&lab, "client1", "[ -n \"$(find /root/.cc[p].*/p -size +20M)\" ]");
        lab.ok("master", "pkill -KILL -x ccp");
        child.wait().unwrap();
        resume(&lab, "client1");
        quiet(&lab, "client1");
        assert_eq!(lab.ok("client1", "head -c 9 /root/big"), "old\n");
        let left = strays(&lab, "client1", "/root");
        assert_eq!(left.lines().count(), 1, "{left}");
        assert!(left.starts_with("/root/.ccp.part."), "{left}");
    }
    fast(&lab, "master");
    let told = lab.ok("master", "ccp --json -w client1 /root/big /root/big");
    let field = |name: &str| -> u64 {
        let rest = told.split(&format!("\"{name}\":")).nth(1).unwrap();
        rest.split(|c: char| !c.is_ascii_digit())
            .next()
            .unwrap()
            .parse()
            .unwrap()
    };
    assert!(field("resumed") > 20_000_000, "{told}");
    let all = field("resumed") + field("bytes");
    assert!((250_000_000..250_100_000).contains(&all), "nothing twice: {told}");
    assert_eq!(
        lab.ok("client1", "sha256sum </root/big"),
        lab.ok("master", "sha256sum </root/big")
    );
    assert_eq!(strays(&lab, "client1", "/root"), "");
}

#[test]
fn full_disk_and_dead_host_are_reported() {
    let Some(lab) = trusted(4) else { return };
    let hosts = "-w 'client[1-3]'";
    lab.ok("master", &format!("cexec {hosts} mkdir /srv/data"));
    lab.ok(
        "client1",
        "mount -t tmpfs -o size=3m none /srv/data && echo old >/srv/data/f",
    );
    lab.ok(
        "master",
        "mkdir -p /root/t/sub; cd /root/t; head -c 8000000 /dev/urandom >f; echo x >sub/x",
    );
    lab.kill("client2");
    let ran = lab.sh(
        "master",
        &format!("ccp -t 3 {hosts} -r /root/t/f /root/t/sub /srv/data/"),
    );
    assert_eq!(ran.code, 4, "{}", ran.all());
    assert!(
        ran.err.contains("client1: tar: ") && ran.err.contains("No space left on device"),
        "{}",
        ran.err
    );
    assert!(ran.err.contains("client1: the copy arrived truncated\n"), "{}", ran.err);
    assert!(ran.err.contains("ccp: client2: "), "{}", ran.err);
    assert!(!ran.err.contains("client3"), "{}", ran.err);
    assert_eq!(lab.ok("client1", "ls -A /srv/data; cat /srv/data/f"), "f\nold\n");
    assert_eq!(
        lab.ok("client3", "cat /srv/data/sub/x; wc -c </srv/data/f"),
        "x\n8000000\n"
    );
    // Large files use another transfer.
    lab.ok("master", "head -c 20000000 /dev/urandom >/root/t/f");
    let ran = lab.sh("master", &format!("ccp -x client2 {hosts} /root/t/f /srv/data/f"));
    assert_eq!(ran.code, 1, "{}", ran.all());
    assert!(ran.err.contains("No space left on device"), "{}", ran.err);
    assert_eq!(
        lab.ok("client1", "ls -A /srv/data; cat /srv/data/f"),
        "f\nold\n",
        "nothing is kept on a full disk"
    );
    // No rename crosses a bind mount, and there is no room for a second copy.
    lab.ok("master", "head -c 2000000 /dev/urandom >/root/t/sub/x");
    lab.ok(
        "client1",
        "cd /srv/data; mkdir sub shared; mount --bind shared sub; echo old >sub/x",
    );
    assert_eq!(lab.sh("master", "ccp -w client1 -r /root/t/sub /srv/data/").code, 1);
    assert_eq!(
        lab.ok("client1", "ls -A /srv/data/sub; head -c 9 /srv/data/sub/x"),
        "x\nold\n"
    );
}

#[test]
fn delete_empties_no_other_file_system() {
    let Some(lab) = trusted(2) else { return };
    lab.ok("master", "mkdir site && echo new >site/index");
    lab.ok(
        "client1",
        "mkdir -p /srv/site /srv/uploads && echo kept >/srv/uploads/f",
    );
    for point in ["uploads", "old/my 1st\\disk"] {
        let point = format!("'/srv/site/{point}'");
        lab.ok(
            "client1",
            &format!("mkdir -p {point} && mount --bind /srv/uploads {point}"),
        );
        let ran = lab.sh("master", "ccp -w client1 -r --delete site /srv");
        assert_eq!(lab.ok("client1", "cat /srv/uploads/f"), "kept\n");
        assert!(ran.code == 1 && ran.err.contains("is mounted on"), "{}", ran.all());
        lab.ok("client1", &format!("umount {point}"));
    }
    lab.ok("master", "ccp -w client1 -r --delete site /srv");
    assert_eq!(lab.ok("client1", "ls -A /srv/site"), "index\n");
}

#[test]
fn replaced_files_keep_their_groups_or_stay() {
    let Some(lab) = trusted(2) else { return };
    let group = "echo 'domain users:x:5000:' >>/etc/group";
    lab.ok(
        "master",
        &format!("{group}; install -D -m 640 /etc/passwd t/f; chgrp 5000 t; chmod 750 t"),
    );
    lab.ok(
        "client1",
        &format!("{group}; install -d -m 2775 -g 5000 /srv/s /srv/t; install -g root /dev/null /srv/s/f"),
    );
    lab.ok("master", "ccp -w client1 t/f /srv/s && ccp -w client1 -rp t /srv");
    assert_eq!(
        lab.ok("client1", "stat -c %g /srv/s/f /srv/t; stat -c %A /srv/t | cut -c 8-"),
        "0\n5000\n---\n"
    );
    assert_eq!(lab.ok("client1", "stat -c %a /srv/t"), "750\n");
    lab.ok(
        "client1",
        "install -d -o daemon /srv/d; install -o daemon -g 5000 /dev/null /srv/d/f",
    );
    assert_eq!(
        lab.sh("master", "setsid -w ccp --sudo-user daemon -w client1 t/f /srv/d")
            .code,
        1
    );
    assert_eq!(lab.ok("client1", "stat -c %g:%s /srv/d/f"), "5000:0\n");
    lab.ok(
        "client1",
        "sed -i '/^root:/s|:/root:|:/none:|' /etc/passwd; ln -s /root/.ssh/authorized_keys /etc/ssh/keys
        sed -i '1i AuthorizedKeysFile /etc/ssh/keys' /etc/ssh/sshd_config; kill -HUP $(cat /run/sshd.pid)",
    );
    lab.wait("master", "ssh client1 true");
    let ran = lab.sh(
        "master",
        "ccp --no-mux -w client1 t/f . || ccp --no-mux -w client1 --rcopy etc/passwd .",
    );
    assert!(
        ran.code == 1 && ran.all().contains("use an absolute path"),
        "{}",
        ran.all()
    );
}

#[test]
fn tree_copy_keeps_modes_owners_and_links() {
    let Some(lab) = trusted(3) else { return };
    lab.ok(
        "master",
        "mkdir -p /root/t/sub; cd /root/t; echo s >suid; chown daemon:mail suid; chmod 4751 suid; ln -s /no/where l; \
         mkfifo p; truncate -s 50M holes; touch -d @1000000000 suid sub; chmod 2750 sub; echo 'new\nline' >\"$(printf 'a\\nb')\"",
    );
    let line = "cd /root && ccp --json -r -p -w 'client[1-2]' t /srv/";
    let first = lab.ok("master", line);
    assert_eq!(first.matches("\"state\":\"ok\"").count(), 2, "{first}");
    let look = |dir: &str| {
        format!("cd {dir} && find . -printf '%P %y %m %u:%g %l %s\\n' | sort; stat -c %Y suid sub; du -k holes")
    };
    for host in ["client1", "client2"] {
        assert_eq!(lab.ok(host, &look("/srv/t")), lab.ok("master", &look("/root/t")));
    }
    let again = lab.ok("master", line);
    assert_eq!(again.matches("\"bytes\":0").count(), 2, "{again}");
    lab.ok(
        "client2",
        "echo S >/srv/t/suid; touch -d @1000000000 /srv/t/suid; chmod 4751 /srv/t/suid; touch /srv/t/extra",
    );
    let again = lab.ok("master", &format!("{line} --delete | sort"));
    let lines: Vec<&str> = again.lines().collect();
    assert!(lines[0].contains("\"bytes\":0"), "{again}");
    assert!(
        lines[1].contains("\"removed\":1") && !lines[1].contains("\"bytes\":0"),
        "{again}"
    );
    assert_eq!(lab.ok("client2", &look("/srv/t")), lab.ok("master", &look("/root/t")));
}

#[test]
fn rcopy_and_per_host_round_trip() {
    let Some(lab) = trusted(4) else { return };
    lab.kill("client3");
    lab.ok("master", "mkdir /root/got");
    let ran = lab.sh(
        "master",
        "ccp -t 3 --rcopy -r -w 'client[1-3]' /etc/hostname /etc/ssh/sshd_config /root/got",
    );
    assert_eq!(ran.code, 4, "{}", ran.all());
    for host in ["client1", "client2"] {
        assert_eq!(
            lab.read("master", &format!("/root/got/hostname.{host}")),
            lab.read(host, "/etc/hostname")
        );
    }
    assert_eq!(lab.ok("master", "ls -A /root/got | wc -l"), "4\n");
    lab.ok(
        "master",
        "cd /root/got; for f in hostname.*; do echo changed >>$f; done",
    );
    lab.ok(
        "master",
        "ccp --per-host -w 'client[1-2]' '/root/got/hostname.%h' /srv/",
    );
    for host in ["client1", "client2"] {
        assert_eq!(
            lab.read(host, "/srv/hostname"),
            lab.read(host, "/etc/hostname") + "changed\n"
        );
    }
}

#[test]
fn tree_copy_survives_a_lost_relay() {
    let Some(lab) = trusted(5) else { return };
    lab.write(
        "master",
        "/root/members.txt",
        "master\nclient1\nclient2\nclient3\nclient4\n",
    );
    lab.ok(
        "master",
        &format!("{ASK} csshsetup --yes-host-keys -r -f /root/members.txt"),
    );
    lab.ok("master", "head -c 3000000 /dev/urandom >/root/f");
    let line = "ccp --json --no-mux -p --tree=1 -w 'client[1-4]' /root/f /srv/g";
    // For each host in order of name, whether nothing was sent to it directly.
    let spared = |told: &str| -> Vec<bool> {
        let mut hosts: Vec<(&str, bool)> = told
            .lines()
            .map(|line| (line.split("\"host\":").nth(1).unwrap(), line.contains("\"bytes\":0")))
            .collect();
        hosts.sort_unstable();
        hosts.into_iter().map(|(_, spared)| spared).collect()
    };
    let told = lab.ok("master", line);
    assert_eq!(spared(&told), [false, true, true, true], "sent once: {told}");
    let sum = lab.ok("master", "sha256sum </root/f");
    for host in ["client1", "client2", "client3", "client4"] {
        assert_eq!(lab.ok(host, "sha256sum </srv/g"), sum);
        assert_eq!(strays(&lab, host, "/srv"), "");
    }
    lab.ok("client1", "mkdir /srv/d && echo private >/srv/d/key");
    lab.ok(
        "master",
        "mkdir d && touch d/f && ccp -r --tree=1 -w 'client[1-2]' d /srv",
    );
    assert_eq!(lab.ok("client2", "ls /srv/d"), "f\n");
    // The relay cannot reach one host and returns wrong data for another.
    lab.ok("master", "head -c 3000000 /dev/urandom >/root/f");
    lab.ok(
        "client1",
        "sed -i '/^client3/d' /root/.ssh/known_hosts; find /root/.ssh -type f -exec sed -i '/client3/d' {} +",
    );
    let ran = lab.sh("master", line);
    assert_eq!(ran.code, 0, "{}", ran.all());
    assert!(
        ran.err.contains("ccp: client1: could not relay to all of its hosts"),
        "{}",
        ran.err
    );
    assert_eq!(spared(&ran.out), [false, true, false, true], "{}", ran.all());
    let sum = lab.ok("master", "sha256sum </root/f");
    assert_eq!(lab.ok("client3", "sha256sum </srv/g"), sum);
}
