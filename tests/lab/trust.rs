//! `csshsetup` on real hosts: passwords, host key files, undo, error messages.

use std::process::Stdio;

use rexpect::session::spawn_command;

use crate::fanout::{ASK, lab};
use support::lab::Lab;

const PASSWORD: &str = "lab";

/// Runs a shell line on a terminal and answers its questions. Returns the screen output.
fn typed(lab: &Lab, line: &str, answers: &[(&str, &str)]) -> String {
    let mut command = lab.command("master", line);
    command.stdin(Stdio::inherit());
    let mut terminal = spawn_command(command, Some(300_000)).unwrap();
    let mut shown = String::new();
    for (question, answer) in answers {
        shown += &terminal.exp_string(question).unwrap();
        // The terminal drops what is typed before the echo is off.
        std::thread::sleep(std::time::Duration::from_millis(300));
        terminal.send_line(answer).unwrap();
    }
    shown + &terminal.exp_eof().unwrap()
}

/// All files in the home of root on each host, with mode and content.
fn homes(lab: &Lab, hosts: &[&str]) -> Vec<String> {
    let line = "cd /root && find .ssh -exec stat -c '%n %F %a' {} + | sort; find .ssh -type f ! -name 'id_*' -exec md5sum {} + | sort";
    hosts.iter().map(|host| lab.ok(host, line)).collect()
}

#[test]
fn undo_restores_both_sides() {
    let Some(lab) = lab(4) else { return };
    let all = ["master", "client1", "client2", "client3"];
    // The user has keys already, and each home has other files.
    lab.ok("master", "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519");
    lab.ok("master", "printf 'Host other\\n  User x' >/root/.ssh/config");
    lab.ok("client1", "printf 'ssh-rsa OLD someone' >/root/.ssh/authorized_keys");
    lab.ok(
        "client2",
        "rm -rf /root/.ssh; mkdir -m 755 /root/.ssh; echo '# mine' >/root/.ssh/authorized_keys",
    );
    lab.ok("client3", "rmdir /root/.ssh");
    for host in &all[..3] {
        lab.ok(
            host,
            "test -e /root/.ssh/id_ed25519 || ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519",
        );
    }
    let before = homes(&lab, &all[..3]);
    lab.ok("master", &format!("{ASK} csshsetup --yes-host-keys 'client[1-3]'"));
    assert_eq!(lab.ok("master", "ssh -o BatchMode=yes client3 hostname"), "client3\n");
    assert_eq!(
        lab.ok("master", "ssh -G client2 | grep -i -e ^userknown -e ^stricthost | sort"),
        "stricthostkeychecking true\nuserknownhostsfile /root/.ssh/dsau/known_hosts.d/hosts\n"
    );
    assert_eq!(lab.sh("master", "test -e /root/.ssh/known_hosts").code, 1);
    let ran = lab.sh("master", "csshsetup --undo 'client[1-3]'");
    assert_eq!((ran.code, ran.err.as_str()), (0, ""), "{}", ran.all());
    assert_eq!(ran.out, "client1: undone\nclient2: undone\nclient3: undone\n");
    assert_eq!(homes(&lab, &all[..3]), before);
    assert_eq!(lab.sh("client3", "test -e /root/.ssh").code, 1, "made by csshsetup");
    assert_eq!(lab.sh("master", "ssh -o BatchMode=yes client1 true").code, 255);

    // A full mesh with this machine; one host is down during the undo.
    lab.write("master", "/root/members.txt", "master\nclient1\nclient2\n");
    lab.ok(
        "master",
        &format!("{ASK} csshsetup --yes-host-keys -r -f /root/members.txt"),
    );
    assert_eq!(lab.ok("client1", "ssh -o BatchMode=yes client2 hostname"), "client2\n");
    lab.kill("client2");
    let ran = lab.sh("master", "csshsetup -t 2 --undo -r -f /root/members.txt");
    assert_eq!(ran.code, 1, "{}", ran.all());
    assert!(
        ran.err
            .contains("csshsetup: client2: not undone on the host or on this machine (--forget undoes it here): "),
        "{}",
        ran.all()
    );
    assert_eq!(homes(&lab, &["client1"]), before[1..2]);
    // What another attempt needs is still there.
    lab.boot("client2");
    let ran = lab.sh("master", "csshsetup --undo -r client2");
    assert_eq!((ran.code, ran.out.as_str()), (0, "client2: undone\n"), "{}", ran.all());
    assert_eq!(homes(&lab, &all[..3]), before);
}

#[test]
fn old_known_hosts_pins_are_kept() {
    let Some(lab) = lab(3) else { return };
    lab.ok(
        "master",
        &format!("{ASK} csshsetup --no-include --yes-host-keys 'client[1-2]'"),
    );
    assert_eq!(lab.sh("master", "test -e /root/.ssh/config").code, 1);
    lab.ok(
        "master",
        "ssh-keygen -H -f /root/.ssh/known_hosts; rm /root/.ssh/known_hosts.old; cp /root/.ssh/known_hosts /root/k",
    );
    let ran = lab.sh("master", "csshsetup client1");
    assert_eq!(
        (ran.code, ran.out.as_str()),
        (
            0,
            "client1: already set up; its host key was moved to a separate known_hosts file\n"
        ),
        "{}",
        ran.all()
    );
    let opened = "strace -f -e trace=openat -o /root/trace ssh -o BatchMode=yes client1 true; grep -c '\\.ssh/known_hosts' /root/trace";
    if lab.sh("master", "command -v strace").code == 0 {
        assert_eq!(lab.sh("master", opened).out, "0\n");
    }
    assert_eq!(lab.sh("master", "csshsetup client1").out, "client1: already set up\n");
    lab.ok("master", "cmp /root/k /root/.ssh/known_hosts");
    // ssh and csshsetup refuse a changed key and change nothing.
    lab.ok(
        "client1",
        "ssh-keygen -q -t ed25519 -N '' -f /root/new; cp /root/new /etc/ssh/ssh_host_ed25519_key; \
         cp /root/new.pub /etc/ssh/ssh_host_ed25519_key.pub",
    );
    lab.reload_sshd("client1");
    let before = homes(&lab, &["master"]);
    assert_eq!(lab.sh("master", "ssh -o BatchMode=yes client1 true").code, 255);
    let ran = lab.sh("master", &format!("{ASK} csshsetup --yes-host-keys client1"));
    assert_eq!(ran.code, 1);
    assert!(
        ran.err
            .contains("client1: its host key is not the one pinned here; nothing was changed.")
            && ran.err.contains("csshsetup --new-host-key client1"),
        "{}",
        ran.all()
    );
    assert_eq!(before, homes(&lab, &["master"]));
    // The same where known_hosts alone has the old key.
    lab.ok("master", "rm /root/.ssh/dsau/known_hosts.d/hosts");
    let ran = lab.sh("master", &format!("{ASK} csshsetup --yes-host-keys client1"));
    assert!(
        ran.code == 1
            && ran
                .err
                .contains("client1: a different host key is pinned for it in ~/.ssh/known_hosts"),
        "{}",
        ran.all()
    );
    // Without a terminal nothing is replaced unless somebody vouches for the new key.
    let ran = lab.sh("master", &format!("{ASK} csshsetup --new-host-key client1 </dev/null"));
    assert_eq!(ran.code, 1, "{}", ran.all());
    let ran = lab.sh(
        "master",
        &format!("{ASK} csshsetup --new-host-key --yes-host-keys client1"),
    );
    assert!(ran.code == 0 && ran.out.ends_with("client1: set up\n"), "{}", ran.all());
    lab.ok("master", "ssh -o BatchMode=yes client1 true");
}

#[test]
fn member_with_a_new_host_key_keeps_its_own_login() {
    let Some(lab) = lab(2) else { return };
    let setup = format!("{ASK} csshsetup --yes-host-keys -r master client1");
    // Plain ssh has stored the old key too.
    lab.ok(
        "master",
        "mkdir -p /root/.ssh && ssh-keyscan -H client1 >>/root/.ssh/known_hosts",
    );
    lab.ok("master", &setup);
    lab.ok(
        "client1",
        "cd /etc/ssh && rm ssh_host_*key* && ssh-keygen -q -t ed25519 -N '' -f ssh_host_ed25519_key",
    );
    lab.reload_sshd("client1");
    lab.install_askpass("client1");
    lab.ok("client1", &format!("{setup} --new-host-key"));
    lab.ok(
        "client1",
        "ssh -o BatchMode=yes master ssh -o BatchMode=yes client1 true",
    );
    // cfrun.hosts has full names, and each member may become the master.
    lab.ok("master", &format!("{setup} --prune"));
    lab.ok(
        "master",
        "ssh -o BatchMode=yes client1.lab.example.com ssh -o BatchMode=yes master.lab.example.com true",
    );
}

#[test]
fn one_password_question_for_all_hosts() {
    let Some(lab) = lab(4) else { return };
    // client3 has another password.
    lab.ok(
        "client3",
        "p=$(perl -e 'print crypt(\"other\", q($6$abcdefgh$))'); sed -i \"s|^root:[^:]*:|root:$p:|\" /etc/shadow",
    );
    let ran = typed(
        &lab,
        "csshsetup --yes-host-keys client[1-3]",
        &[
            (
                "password of root on 3 hosts, client[1-3] (press Enter to be asked for each): ",
                PASSWORD,
            ),
            ("password of root on client3 (press Enter to skip): ", "other"),
        ],
    );
    for host in ["client1", "client2", "client3"] {
        assert!(ran.contains(&format!("{host}: set up")), "{ran}");
        assert_eq!(
            lab.ok("master", &format!("ssh -o BatchMode=yes {host} hostname")),
            format!("{host}\n")
        );
    }
    // One attempt per host, so that no account gets locked.
    let tries = |host: &str| {
        let tool = support::project().join("tests/lab/lab");
        let mut command = std::process::Command::new(tool);
        let out = command
            .args(["-n", lab.name(), "console", host])
            .output()
            .unwrap()
            .stdout;
        String::from_utf8_lossy(&out).matches("Failed password").count()
    };
    assert_eq!((tries("client1"), tries("client3")), (0, 1));
    assert_eq!(
        lab.sh("master", "grep -r -e other /root/.ssh /tmp /var/log /var/tmp")
            .out,
        ""
    );
    // A wrong password can be typed again.
    lab.ok("master", "csshsetup --undo client1");
    let again = "refused; password of root on client1 (press Enter to skip): ";
    let ran = typed(
        &lab,
        "csshsetup --yes-host-keys client1",
        &[
            ("password of root on client1: ", "wrong"),
            (again, "wrong"),
            (again, ""),
        ],
    );
    assert!(ran.contains("the password for root@client1 was rejected"), "{ran}");
}

#[test]
fn password_is_never_visible() {
    let Some(lab) = lab(2) else { return };
    // The host answers slowly, to leave time for the check.
    lab.write(
        "master",
        "/root/slow",
        "#!/bin/sh\nfor p in /proc/[0-9]*; do tr '\\0' '\\n' <$p/cmdline; tr '\\0' '\\n' <$p/environ; done 2>/dev/null >>/root/seen\nexec ssh \"$@\"\n",
    );
    lab.ok("master", "chmod 755 /root/slow");
    let ran = typed(
        &lab,
        "DSAU_SSH=/root/slow csshsetup --yes-host-keys client1",
        &[("password of root on client1: ", PASSWORD)],
    );
    assert!(ran.contains("client1: set up"), "{ran}");
    assert_eq!(
        lab.sh(
            "master",
            "grep -c DSAU_ASKPASS_FOR= /root/seen; grep -x -e lab -e '.*=lab' /root/seen"
        )
        .out
        .lines()
        .count(),
        1
    );
}

#[test]
fn concurrent_and_killed_runs_leave_whole_files() {
    let Some(lab) = lab(3) else { return };
    let one = format!("{ASK} csshsetup --yes-host-keys 'client[1-2]' >/dev/null");
    lab.ok("master", &format!("{one} & {one} & wait"));
    let state = "sort /root/.ssh/authorized_keys | uniq -d; wc -l </root/.ssh/authorized_keys";
    assert_eq!(lab.ok("client1", state), "1\n");
    // Each host has a short and a full name.
    assert_eq!(lab.ok("master", "wc -l </root/.ssh/dsau/known_hosts.d/hosts"), "4\n");
    lab.ok("master", "csshsetup --undo 'client[1-2]'");
    for n in 0..6 {
        let delay = f64::from(n) * 0.25;
        lab.sh(
            "master",
            &format!("{ASK} timeout -s KILL {delay:.2} csshsetup --yes-host-keys 'client[1-2]'"),
        );
    }
    lab.ok("master", &format!("{ASK} csshsetup --yes-host-keys 'client[1-2]'"));
    assert_eq!(lab.ok("client1", state), "1\n");
    lab.ok("master", "csshsetup --undo 'client[1-2]'");
    assert_eq!(lab.ok("client1", "ls -A /root/.ssh"), "");
    assert_eq!(lab.ok("master", "ls -A /root/.ssh | grep -v ^id_; :"), "");
}

#[test]
fn prune_removes_departed_members() {
    let Some(lab) = lab(4) else { return };
    lab.write("master", "/root/members.txt", "client1\nclient2\nclient3\n");
    let all = format!("{ASK} csshsetup --yes-host-keys -r -f /root/members.txt");
    lab.ok("master", &all);
    let key = lab.ok("client3", "cut -d' ' -f2 /root/.ssh/id_ed25519.pub");
    lab.write("master", "/root/members.txt", "client1\nclient2\n");
    let ran = lab.sh("master", "csshsetup -r --prune -f /root/members.txt");
    assert_eq!(ran.code, 0, "{}", ran.all());
    assert!(
        ran.out.contains("client3: no longer a member; removed from 2 hosts\n"),
        "{}",
        ran.all()
    );
    for host in ["client1", "client2"] {
        assert_eq!(
            lab.ok(host, &format!("grep -cF {} /root/.ssh/authorized_keys; :", key.trim())),
            "0\n"
        );
        assert_eq!(
            lab.ok(host, "cut -d' ' -f1 /root/.ssh/dsau/known_hosts.d/members | sort -u"),
            "client1\nclient1.lab.example.com\nclient2\nclient2.lab.example.com\n"
        );
    }
    assert_eq!(lab.ok("client1", "ssh -o BatchMode=yes client2 hostname"), "client2\n");
    // client2 refuses logins from client1: one cell of the matrix.
    lab.ok(
        "client2",
        &format!(
            "echo 'DenyUsers root@{}' >>/etc/ssh/sshd_config",
            lab.address("client1")
        ),
    );
    lab.reload_sshd("client2");
    let ran = lab.sh("master", "csshsetup -r -f /root/members.txt");
    assert_eq!(ran.code, 1, "{}", ran.all());
    assert!(ran.err.contains("client1: does not reach client2: "), "{}", ran.all());
    assert!(
        ran.out.contains("   1 client1  +  x\n   2 client2  +  +\n"),
        "{}",
        ran.all()
    );
}

#[test]
fn key_type_and_kex_options() {
    let Some(lab) = lab(2) else { return };
    lab.ok("client1", "sed -i /^KexAlgorithms/d /etc/ssh/sshd_config");
    lab.reload_sshd("client1");
    let ran = lab.sh(
        "master",
        &format!("{ASK} csshsetup --yes-host-keys -T ecdsa --kex diffie-hellman-group1-sha1 client1"),
    );
    assert_eq!(ran.code, 3, "{}", ran.all());
    assert!(
        ran.err
            .contains("diffie-hellman-group1-sha1 is not allowed for client1"),
        "{}",
        ran.all()
    );
    lab.ok(
        "master",
        &format!("{ASK} csshsetup --yes-host-keys -T ecdsa --kex curve25519-sha256 client1"),
    );
    assert!(
        lab.ok("client1", "cat /root/.ssh/authorized_keys")
            .starts_with("ecdsa-sha2-nistp256 ")
    );
    let used = "ssh -v -o BatchMode=yes client1 true 2>&1 | grep 'kex: algorithm:'";
    assert!(lab.ok("master", used).contains("curve25519-sha256"));
    let allowed = |host: &str| {
        lab.ok(
            "master",
            &format!("ssh -G {host} | sed -n 's/^kexalgorithms //p' | tr , '\\n' | sort"),
        )
    };
    assert_eq!(allowed("client1"), allowed("elsewhere"));
    lab.ok("master", "csshsetup --kex default client1");
    assert!(!lab.ok("master", used).contains(": curve25519-sha256"));
}

#[test]
fn check_names_the_reason_and_changes_nothing() {
    let Some(lab) = lab(8) else { return };
    lab.ok("master", &format!("{ASK} csshsetup --yes-host-keys 'client[1-6]'"));
    // 1 works; 2 has a world-writable home; 3 prints at login; 4 has another key; 5 is down; 6 lost our key; 7 is
    // unknown.
    lab.ok("client2", "chmod 777 /root");
    lab.ok("client3", "echo 'echo Welcome' >/root/.bashrc");
    lab.ok(
        "client4",
        "rm /etc/ssh/ssh_host_ed25519_key*; ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key",
    );
    lab.reload_sshd("client4");
    lab.kill("client5");
    lab.ok("client6", ": >/root/.ssh/authorized_keys");
    let before = homes(&lab, &["master", "client1", "client2"]);
    let shown = typed(
        &lab,
        "csshsetup -t 3 --check --ask-password 'client[1-7]' nowhere; echo status $?",
        &[("password of root, to diagnose the problem on client2: ", PASSWORD)],
    );
    for part in [
        "client1: works: 10.78.1.2 port 22, OpenSSH_",
        "client2: does not work: it rejects our key (/root/.ssh/id_ed25519): ",
        "client2: does not work: on the host, /root can be written by others (mode 777); chmod go-w /root",
        "client3: does not work: its login prints 8 bytes before the output of every command: 'Welcome'",
        "client4: does not work: its host key has changed: it presents ssh-ed25519 SHA256:",
        "/root/.ssh/dsau/known_hosts.d/hosts",
        "client5: does not work: 10.78.1.6 port 22 does not answer: ",
        "client6: does not work: on the host, our key is not in .ssh/authorized_keys",
        "client7: does not work: its host key is not known here; it presents ssh-ed25519 SHA256:",
        "nowhere: does not work: cannot resolve nowhere: ",
        "key exchange ",
        "status 1",
    ] {
        assert!(shown.contains(part), "{part}\n{shown}");
    }
    assert_eq!(homes(&lab, &["master", "client1", "client2"]), before);
    let ran = lab.sh("master", "csshsetup --check --json client1 client7");
    let objects: Vec<serde_json::Value> = ran
        .out
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!((ran.code, objects.len()), (1, 3), "{}", ran.all());
    assert_eq!(
        (&objects[0]["works"], &objects[1]["cause"]),
        (&true.into(), &"hostkeyunknown".into())
    );
    assert!(objects[2]["cpu_ms"].as_f64().unwrap() > 0.0, "{}", ran.out);
    // A local key that others can read.
    lab.ok("master", "chmod 644 /root/.ssh/id_ed25519");
    let ran = lab.sh("master", "csshsetup --check client1");
    assert!(
        ran.code == 1
            && ran
                .out
                .contains("ssh does not use the key /root/.ssh/id_ed25519 because others can read it (mode 644)"),
        "{}",
        ran.all()
    );
}

#[test]
fn control_c_at_password_prompt_restores_terminal() {
    let Some(lab) = lab(3) else { return };
    let all = ["master", "client1", "client2"];
    let before = homes(&lab, &all);
    // At the question about the host key, at the one for the password, and while a host is slow.
    lab.ok(
        "client2",
        "echo 'echo $$ >/tmp/shell; until [ -e /tmp/go ]; do sleep 0.2; done' >/root/.bashrc",
    );
    let question = "password of root on client1: ";
    for (options, host, wait, key, typed) in [
        ("", "client1", "(yes/no", 1, ""),
        ("--yes-host-keys", "client1", question, 1, ""),
        ("--yes-host-keys", "client1", question, 1, "half a passw"),
        (
            "--yes-host-keys",
            "client2",
            "password of root on client2: ",
            2,
            "lab\n",
        ),
    ] {
        let line = format!("stty -a; csshsetup {options} {host}; echo status $?; stty -a");
        let mut command = lab.command("master", &line);
        command.stdin(Stdio::inherit());
        let mut terminal = spawn_command(command, Some(300_000)).unwrap();
        let first = terminal.exp_string(wait).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(300));
        terminal.send(typed).unwrap();
        terminal.flush().unwrap();
        if key == 2 {
            lab.wait("client2", "pgrep -f 'sleep 0[.]2'");
        }
        terminal.send_control('c').unwrap();
        let rest = terminal.exp_eof().unwrap();
        assert!(rest.contains("status 130\r\n"), "{options} {host} {typed:?}: {rest}");
        assert!(!rest.contains("half"), "{rest}");
        let settings = |text: &str| -> Vec<String> {
            let at = text.find("speed ").unwrap_or_else(|| panic!("{text}"));
            let end = text[at..].find("-extproc").unwrap_or_else(|| panic!("{text}"));
            text[at..at + end].split_whitespace().map(str::to_string).collect()
        };
        assert_eq!(settings(&first), settings(&rest), "{rest}");
        lab.wait("master", "! pgrep -x ssh && ! pgrep -x csshsetup");
        for (host, before) in all.iter().zip(&before) {
            let now = homes(&lab, &[host]).concat();
            // A new local key and a pinned host key may remain; an authorized key may not.
            assert!(!now.contains("authorized_keys") || *host == "master", "{host}: {now}");
            if *host != "master" {
                assert_eq!(&now, before, "{host}");
            }
        }
    }
    // sshd does not signal a command without a terminal, so the slow host carries out what it was sent. That can be undone.
    lab.ok("client2", "touch /tmp/go");
    lab.wait("client2", "! ps -o stat= -p $(cat /tmp/shell) | grep -v Z");
    lab.ok("master", &format!("{ASK} csshsetup --yes-host-keys client2"));
    lab.ok("master", "csshsetup --undo client2");
    assert_eq!(homes(&lab, &["client2"]).concat(), before[2]);
    // The next run continues.
    lab.ok("master", &format!("{ASK} csshsetup --yes-host-keys 'client[1-2]'"));
    assert_eq!(lab.ok("master", "ssh -o BatchMode=yes client2 hostname"), "client2\n");
}

#[test]
fn setup_works_without_ed25519() {
    let Some(lab) = lab(3) else { return };
    // client1 is in FIPS mode.
    let keygen = "#!/bin/sh\ncase \"$*\" in *'-t ed25519'*) echo 'ED25519 keys are not allowed in FIPS mode' >&2; exit 255 ;; esac\n\
        exec /usr/bin/ssh-keygen \"$@\"\n";
    lab.write("client1", "/usr/local/bin/ssh-keygen", keygen);
    lab.ok(
        "client1",
        "chmod 755 /usr/local/bin/ssh-keygen && ssh-keygen -q -t ecdsa -N '' -f /root/host &&
        mv /root/host /etc/ssh/ssh_host_ecdsa_key && mv /root/host.pub /etc/ssh/ssh_host_ecdsa_key.pub &&
        sed -i -e '1i PubkeyAcceptedAlgorithms -*ed25519*\\nHostKeyAlgorithms -*ed25519*\\nHostKey /etc/ssh/ssh_host_ecdsa_key' \
        /etc/ssh/sshd_config",
    );
    lab.reload_sshd("client1");
    lab.install_askpass("client1");
    lab.ok("client1", &format!("{ASK} csshsetup --yes-host-keys client2"));
    lab.ok("client1", "ssh -o BatchMode=yes client2 true && rm /root/.ssh/id_*");
    // The other hosts prefer Ed25519.
    lab.ok("master", &format!("{ASK} csshsetup --yes-host-keys -r 'client[1-2]'"));
    for (from, to) in [("master", "client1"), ("client1", "client2"), ("client2", "client1")] {
        lab.ok(from, &format!("ssh -o BatchMode=yes {to} true"));
    }
    lab.ok("master", "csshsetup --undo -r 'client[1-2]'");
    lab.ok("client1", "! test -s /root/.ssh/authorized_keys");
    // A key with a passphrase gets no substitute without one.
    lab.ok(
        "master",
        "cd /root/.ssh && rm id_ecdsa* && ssh-keygen -p -N secret -f id_ed25519",
    );
    let ran = lab.sh("master", &format!("{ASK} csshsetup --yes-host-keys client2"));
    assert_eq!(ran.code, 1, "{}", ran.all());
    assert_eq!(
        lab.ok("master", "cd /root/.ssh && echo id_*"),
        "id_ed25519 id_ed25519.pub\n"
    );
}

#[test]
fn default_sshd_needs_another_user_than_root() {
    let Some(lab) = lab(2) else { return };
    lab.ok(
        "client1",
        "sed -i /^PermitRootLogin/d /etc/ssh/sshd_config && useradd -m admin && echo admin:lab | chpasswd -c SHA256",
    );
    lab.reload_sshd("client1");
    let ran = lab.sh("master", &format!("{ASK} csshsetup --yes-host-keys client1"));
    assert_eq!(ran.code, 1, "{}", ran.all());
    for hint in ["PermitRootLogin prohibit-password", "'csshsetup admin@client1'"] {
        assert!(ran.err.contains(hint), "{}", ran.all());
    }
    lab.ok("master", &format!("{ASK} csshsetup admin@client1"));
    let login = "ssh -o BatchMode=yes admin@client1 id -un";
    assert_eq!(lab.ok("master", login), "admin\n");
    // As with a cloud image: the key works, and only the host key is unknown.
    lab.ok("master", "rm -r /root/.ssh/dsau /root/.ssh/config");
    lab.ok("master", "setsid -w csshsetup --yes-host-keys admin@client1");
    assert_eq!(lab.ok("master", login), "admin\n");
}
