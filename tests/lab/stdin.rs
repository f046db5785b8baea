//! Data on standard input of real hosts: scripts and the password for sudo. Also the progress reports of a run.

use std::io::{Read, Write};
use std::process::Child;

use crate::behaviour::gone;
use crate::fanout::cexec;
use support::lab::{Lab, Ran, Shared, ended};
use support::output::sorted;

/// Two hosts where `op` may use sudo with a password. The master counts the starts of ssh.
static HOSTS: Shared = Shared::new(|| {
    let lab = Lab::trusted(3)?;
    for host in ["client1", "client2"] {
        lab.ok(
            host,
            "useradd -m -s /bin/bash op && echo 'op:pw7Kq2 \\pass' | chpasswd -c SHA256 &&
            printf 'Defaults env_reset,use_pty\\nroot,op ALL=(ALL:ALL) ALL\\n' >/root/sudoers && chmod 440 /root/sudoers &&
            mv /root/sudoers /etc/sudoers && mkdir /home/op/.ssh && cp /root/.ssh/authorized_keys /home/op/.ssh &&
            chown -R op: /home/op/.ssh",
        );
    }
    let ssh = "#!/bin/sh\necho >>/root/started\nexec ssh \"$@\"\n";
    lab.write("master", "/root/counted", ssh);
    lab.ok("master", "chmod 755 /root/counted");
    Some(lab)
});

/// Connection modes, and the number of ssh processes for two hosts.
const WAYS: [(&str, usize); 3] = [("--no-mux", 2), ("--mux", 2), ("--mux", 0)];

/// Reads from a terminal until it shows the text.
fn see(child: &mut Child, wanted: &str) {
    let (mut shown, mut byte) = (Vec::new(), [0]);
    while !shown.ends_with(wanted.as_bytes()) {
        let count = child.stdout.as_mut().unwrap().read(&mut byte).unwrap();
        assert_eq!(count, 1, "never shown: {wanted}: {}", String::from_utf8_lossy(&shown));
        shown.push(byte[0]);
    }
}

fn type_in(child: &mut Child, text: &str) {
    child.stdin.as_mut().unwrap().write_all(text.as_bytes()).unwrap();
}

#[test]
fn large_script_arrives_whole() {
    HOSTS.with(|lab| {
        lab.ok("master", "cexec --mux-exit");
        let long = "# nothing\n".repeat(300_000);
        let script =
            format!("{long}printf '%s|' \"$0\" \"$@\" | tail -c 9; cat; echo; echo $DSAU_HOST $A $PWD >&2; exit 7\n");
        lab.write("master", "/root/script", &script);
        lab.write("master", "/root/slow", "sleep 3200 | sleep 3200\n");
        for (way, count) in WAYS {
            let line =
                format!("{way} --env A=\"it's\" --chdir /etc -w 'client[1-2]' --script /root/script 'a  b' \"c'd\"");
            let (ran, started) = cexec(lab, &line);
            assert_eq!(
                sorted(&ran.out),
                ["client1: a  b|c'd|", "client2: a  b|c'd|"],
                "{way}: {}",
                ran.err
            );
            for host in ["client1", "client2"] {
                assert!(
                    ran.err.contains(&format!("{host}: {host} it's /etc\n")),
                    "{way}: {}",
                    ran.err
                );
            }
            assert_eq!((ran.code, started), (7, count), "{way}");
            let line = format!("{way} -u 2 -w 'client[1-2]' --script /root/slow");
            let (ran, _) = cexec(lab, &line);
            assert_eq!(ran.code, 124, "{way}: {}", ran.all());
            gone(lab, "sleep 3200");
        }
        for host in ["client1", "client2"] {
            assert_eq!(lab.ok(host, "ls -A /dev/shm /tmp | grep dsau || :"), "");
        }
        lab.ok("master", "cexec --mux-exit");
    });
}

#[test]
fn sudo_password_is_never_visible() {
    HOSTS.with(|lab| {
        lab.ok("master", "cexec --mux-exit");
        for (way, count) in WAYS {
            lab.ok("master", ">/root/started");
            let line = format!(
                "DSAU_SSH=/root/counted exec cexec --no-gauge {way} -l op --sudo -w 'client[1-2]' \
                'id -un; cat; sleep 3201 | sleep 3201'"
            );
            let mut child = lab.type_to("master", &line);
            see(&mut child, "password for sudo: ");
            type_in(&mut child, "pw7Kq2 \\pass\n");
            for host in ["client1", "client2"] {
                lab.wait(host, "pgrep -u root -xf 'sleep 3201'");
            }
            let look = "grep -lsa 'pw7[K]q2' /proc/[0-9]*/cmdline /proc/[0-9]*/environ; grep -rlsa 'pw7[K]q2' /dev/shm /tmp /var /run /root /home; :";
            for host in ["master", "client1", "client2"] {
                assert_eq!(lab.ok(host, look), "", "{way}: {host}");
            }
            let run = "sudo.*COMMAND=/bin/sh /proc/[0-9]*/fd/8 client1 0 tied";
            lab.ok("client1", &format!("grep -q '{run}' /var/log/syslog /var/log/auth.log 2>/dev/null || ! grep -q sudo /var/log/syslog"));
            type_in(&mut child, "\x03");
            let ran = ended(child);
            assert_eq!(ran.code, 130, "{way}: {}", ran.all());
            for host in ["client1", "client2"] {
                assert!(ran.out.contains(&format!("{host}: root\r\n")), "{way}: {}", ran.all());
            }
            assert!(!ran.out.contains("pw7Kq2"));
            // Without a shared connection, the question whether sudo needs a password takes a login of its own.
            let logins = if way == "--no-mux" { 2 * count } else { count };
            assert_eq!(lab.read("master", "/root/started").lines().count(), logins, "{way}");
            // Processes of root end too, although the user who started them may not kill them.
            gone(lab, "sleep 3201");
            assert_eq!(lab.ok("master", look), "", "{way}");
        }
        lab.ok("master", "cexec --mux-exit");
    });
}

#[test]
fn wrong_sudo_password_is_tried_once() {
    HOSTS.with(|lab| {
        let ask = |options: &str, password: &str| {
            let line = format!("exec cexec --no-gauge -l op --sudo -w 'client[1-2]' {options}");
            let mut child = lab.type_to("master", &line);
            see(&mut child, "password for sudo: ");
            type_in(&mut child, &format!("{password}\n"));
            ended(child)
        };
        let ran = ask("'id -un'", "guess");
        assert_eq!(ran.code, 1, "{}", ran.all());
        for host in ["client1", "client2"] {
            let why = "dsau: sudo failed: wrong or missing password, or the user is not allowed";
            assert!(ran.out.contains(&format!("{host}: {why}\r\n")), "{}", ran.all());
            assert!(
                ran.out
                    .contains(&format!("{host}: sudo: 1 incorrect password attempt\r\n")),
                "{}",
                ran.all()
            );
        }
        lab.write("master", "/root/script", "id -un; echo \"$1\"; exit 9\n");
        let ran = ask("-b --script /root/script 'x  y'", "pw7Kq2 \\pass");
        assert_eq!(ran.code, 9, "{}", ran.all());
        assert!(ran.out.contains("client[1-2] (2): exit status 9\r\n"), "{}", ran.all());
        assert!(ran.out.contains("root\r\nx  y\r\n"), "{}", ran.all());
        // The time limit also applies to commands of root.
        let ran = ask("-u 3 'sleep 3202 | sleep 3202'", "pw7Kq2 \\pass");
        assert_eq!(ran.code, 124, "{}", ran.all());
        gone(lab, "sleep 3202");
        // Without a terminal nobody can be asked, and sudo reports the missing password.
        let ran = lab.sh("master", "setsid -w cexec -l op --sudo -w client1 id");
        assert!(
            ran.code == 1 && ran.err.contains("client1: dsau: sudo failed"),
            "{}",
            ran.all()
        );
        lab.ok("master", "cexec --mux-exit");
    });
}

#[test]
fn enter_and_usr1_show_pending_hosts() {
    HOSTS.with(|lab| {
        let line = "exec cexec -w 'client[1-2]' 'case $(hostname) in client2) sleep 3203;; esac'";
        let mut child = lab.type_to("master", line);
        see(&mut child, "[1/2] at work: client2");
        type_in(&mut child, "\n");
        see(&mut child, "cexec: 1 of 2 hosts done; running: client2\r\n");
        lab.ok("master", "pkill -USR1 -x cexec");
        see(&mut child, "cexec: 1 of 2 hosts done; running: client2\r\n");
        lab.wait("client2", "pkill -xf 'sleep 3203'");
        assert_eq!(ended(child).code, 143);
        // Without a progress line and a terminal.
        let line = "cexec --no-gauge --stdin -w 'client[1-2]' 'sleep 3204; cat' <<<x";
        let child = lab.begin("master", line);
        lab.wait("client2", "pgrep -xf 'sleep 3204'");
        lab.ok("master", "pkill -USR1 -x cexec; sleep 0.3; pgrep -x cexec");
        for host in ["client1", "client2"] {
            lab.wait(host, "pkill -xf 'sleep 3204'");
        }
        let ran = ended(child);
        assert_eq!(
            (sorted(&ran.out), ran.code),
            (vec!["client1: x", "client2: x"], 0),
            "{}",
            ran.all()
        );
        assert!(
            ran.err.starts_with("cexec: 0 of 2 hosts done; running: client"),
            "{}",
            ran.err
        );
    });
}

/// Runs ccp as `op` on a terminal.
fn ccp(lab: &Lab, options: &str, password: &str) -> Ran {
    let mut child = lab.type_to("master", &format!("exec ccp -l op {options}"));
    see(&mut child, "password for sudo: ");
    type_in(&mut child, &format!("{password}\n"));
    let ran = ended(child);
    assert_eq!(ran.out.matches("password for sudo").count(), 0, "{}", ran.all());
    ran
}

#[test]
fn copies_pass_through_sudo() {
    HOSTS.with(|lab| {
        let good = |options: &str| {
            let ran = ccp(lab, options, "pw7Kq2 \\pass");
            assert_eq!(ran.code, 0, "{options}: {}", ran.all());
            ran.out
        };
        lab.ok(
            "master",
            "mkdir -p /root/site/empty /root/back && cd /root/site && seq 500000 >big && echo key >key && chmod 600 key &&
            chown daemon big",
        );
        // The second host has no tar, and sudo asks for no password there.
        lab.ok("client2", "mv /usr/bin/tar /root && cp -p /etc/sudoers /root && echo 'op ALL=(ALL) NOPASSWD: ALL' >>/etc/sudoers");
        lab.ok("client2", "echo 'Defaults log_input, !compress_io' >>/etc/sudoers");
        let shown = good("--sudo -n -r -w 'client[1-2]' /root/site /root");
        assert!(shown.contains("client1: would create site/key"), "{shown}");
        lab.ok("client1", "! test -e /root/site");
        good("--sudo -rp -w 'client[1-2]' /root/site /root");
        let look = "cd /root/site && stat -c '%n %U %a %Y' * && sha256sum big key";
        for host in ["client1", "client2"] {
            assert_eq!(lab.ok(host, look), lab.ok("master", look));
        }
        // The repetition needs sudo too.
        lab.ok("client1", "rm /root/site/key");
        good("--retry all");
        assert_eq!(lab.ok("client1", look), lab.ok("master", look));
        good("--sudo --rcopy -r -w 'client[1-2]' /root/site /root/back");
        lab.ok("master", "cd /root && diff -r site back/site.client1 && diff -r site back/site.client2");
        lab.ok("client2", "echo 'Defaults runcwd=~' >>/etc/sudoers");
        let unasked = ended(lab.type_to("master", "exec ccp -l op --sudo -w client2 /root/site/key placed"));
        assert_eq!(unasked.code, 0, "{}", unasked.all());
        lab.ok("client2", "rm ~op/placed");
        // This account has no login shell.
        good("--sudo-user daemon -w client1 /root/site/key /tmp/given");
        assert_eq!(lab.ok("client1", "stat -c %U /tmp/given"), "daemon\n");
        let secret = "grep -rlsa 'pw7[K]q2' /dev/shm /tmp /var /run /root /home; :";
        assert_eq!(lab.ok("master", secret) + &lab.ok("client1", secret), "");
        assert_eq!(lab.ok("client2", &format!("ls /var/log/sudo-io/seq >/dev/null && {secret}")), "");
        lab.ok("client1", "stat -c %a ~op >/root/mode && chmod 700 ~op");
        let ran = ccp(lab, "--sudo-user daemon -w client1 /root/site/key given", "pw7Kq2 \\pass");
        assert!(ran.code == 1 && ran.out.contains("use an absolute path"), "{}", ran.all());
        lab.ok("client1", "chmod $(cat /root/mode) ~op");
        lab.ok("client2", "mv /root/tar /usr/bin && mv /root/sudoers /etc");
        lab.ok("master", "cexec --mux-exit");
    });
}

#[test]
fn secrets_reach_only_the_command() {
    HOSTS.with(|lab| {
        let run = |options: &str| {
            let mut child = lab.type_to("master", &format!("exec cexec --no-mux -l op -w client1 {options}"));
            see(&mut child, "password for sudo: ");
            type_in(&mut child, "pw7Kq2 \\pass\n");
            ended(child)
        };
        let ran = run("--sudo-user daemon --env SHELL=/bin/sh --env K=t0ken 'echo $K; cat /proc/*/cmdline | grep -ac t0[k]en; ls /dev/shm'");
        assert!(ran.out.contains("client1: t0ken\r\nclient1: 0\r\n") && !ran.out.contains("dsau."), "{}", ran.all());
        // This shell reads what was meant for the wrapper.
        lab.ok("client1", "mv ~op/.bashrc /root/bashrc && echo 'exec sh' >~op/.bashrc");
        let ran = run("--sudo id");
        lab.ok("client1", "mv /root/bashrc ~op/.bashrc");
        assert!(ran.code != 0 && !ran.out.contains("pw7Kq2"), "{}", ran.all());
    });
}

#[test]
fn refused_sudo_copies_nothing() {
    HOSTS.with(|lab| {
        lab.ok("master", "touch /etc/refused /root/refused");
        lab.ok(
            "client2",
            "cp -p /etc/sudoers /root && echo 'root ALL=(ALL) ALL' >/etc/sudoers",
        );
        for (host, password) in [("client1", "guess"), ("client2", "pw7Kq2 \\pass")] {
            let ran = ccp(
                lab,
                &format!("--sudo -w {host} --same-path /etc/refused /root/refused"),
                password,
            );
            assert_eq!(ran.code, 1, "{}", ran.all());
            // Once, although there are two directories.
            assert_eq!(ran.out.matches("dsau: sudo failed").count(), 1, "{}", ran.all());
            assert_eq!(lab.ok(host, "ls -A /etc /root | grep -e refused -e '^.ccp' || :"), "");
        }
        lab.ok("client2", "mv /root/sudoers /etc");
        lab.ok("master", "cexec --mux-exit");
    });
}

#[test]
fn head_that_reads_ahead_loses_nothing() {
    // Like that of BusyBox, it takes whatever has arrived.
    const HEAD: &str =
        "#!/bin/sh\nhead.real \"$@\" || exit\n[ \"$#$1\" != 2-c ] || timeout 0.2 cat >/dev/null\nexit 0\n";
    let Some(lab) = Lab::trusted(2) else { return };
    crate::install::cloud_image(&lab, "client1", "NOPASSWD:");
    lab.write("client1", "/root/head", HEAD);
    lab.ok(
        "client1",
        "mv /usr/bin/head /usr/bin/head.real && install /root/head /usr/bin",
    );
    let data = lab.ok(
        "master",
        "echo 'cat >/tmp/got' >/root/script; seq 30000 | tee /root/data",
    );
    for line in [
        "cexec -w admin@client1 --stdin 'cat >/tmp/got' </root/data",
        "cexec -w admin@client1 --stdin --script /root/script </root/data",
        "ccp -w admin@client1 /root/data /tmp/got",
        "setsid -w ccp -w admin@client1 --sudo /root/data /tmp/got",
    ] {
        lab.ok("master", line);
        assert!(lab.ok("client1", "cat /tmp/got; rm /tmp/got") == data, "{line}");
    }
    lab.ok("master", "csync_wizard admin@client1 && cfrun --exit-status");
}
