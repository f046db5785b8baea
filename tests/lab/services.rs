//! `services:` under systemd, with the real sshd and nginx. `tests/scenarios/service-table` has every kind of unit in every state.

use support::lab::Lab;

const POLICY: &str = r#"control: actionsequence = ( copy shellcommands )
copy: any:: /root/golden dest=/ classdirs=true
shellcommands: crash:: "/bin/kill -9 $PPID"
services: any::
   sshd  watch=/etc/ssh   validate="/usr/sbin/sshd -t"  health="/bin/sleep 1; /usr/bin/ssh-keyscan -T 30 -t ed25519 localhost" settle=0 healthtimeout=60
   nginx watch=/etc/nginx validate="/usr/sbin/nginx -t" health="/usr/bin/curl -fsS http://127.0.0.1/" healthtimeout=2
   unit:: app
"#;

const AGENT: &str = "cfagent -KI --exit-status -f /root/p.cf";

#[track_caller]
fn agent(lab: &Lab, options: &str, status: i32, texts: &[&str]) {
    let ran = lab.sh("host", &format!("{AGENT} {options}"));
    let is_expected = ran.code == status && texts.iter().all(|text| ran.out.contains(text));
    assert!(
        is_expected && ran.out.is_empty() == texts.is_empty(),
        "{}: {}",
        ran.code,
        ran.all()
    );
}

fn golden(lab: &Lab, path: &str, content: &str) {
    lab.ok(
        "host",
        &format!("install -D -m 644 /dev/stdin /root/golden/all{path} <<'END'\n{content}\nEND"),
    );
}

fn site(lab: &Lab, answer: &str) {
    golden(
        lab,
        "/etc/nginx/conf.d/site.conf",
        &format!("server {{ listen 127.0.0.1:80; return {answer}; }}"),
    );
}

#[test]
fn sshd_and_nginx_survive_bad_changes() {
    testkit::needs!("nginx", "curl");
    let Some(lab) = Lab::of(&["host:systemd"]) else { return };
    let page = || lab.ok("host", "curl -fsS http://127.0.0.1/");
    let sshd = |line: &str| golden(&lab, "/etc/ssh/sshd_config.d/site.conf", line);
    lab.ok(
        "host",
        "rm -f /etc/nginx/sites-enabled/*; mkdir -p /var/log/nginx /var/lib/nginx",
    );
    lab.write("host", "/root/p.cf", POLICY);
    site(&lab, "200 one");
    agent(&lab, "", 0, &["Started service nginx", "Enabled service nginx"]);

    sshd("PermitRootLogn no");
    site(&lab, "503");
    let causes = [
        "Bad configuration option: PermitRootLogn",
        "nginx: health check failed",
        "503",
    ];
    agent(&lab, "", 1, &causes);
    assert_eq!(page().trim(), "one");
    agent(&lab, "", 1, &causes);

    // Valid, but sshd exits on the reload.
    sshd("ListenAddress 192.0.2.1");
    site(&lab, "200 one");
    agent(&lab, "", 1, &["Cannot bind any address", "Started service sshd"]);
    lab.ok("host", "systemctl is-active ssh");

    // A power cut between the change and the reload: sshd does not start with this file.
    sshd("PermitRootLogn no");
    lab.sh("host", &format!("{AGENT} -Dcrash; sync"));
    lab.kill("host");
    lab.boot("host");
    // Until systemd gives up, one of its own attempts could start sshd right after the revert.
    lab.wait("host", "systemctl is-failed ssh.service");
    agent(&lab, "", 1, &["PermitRootLogn", "Started service sshd"]);

    lab.ok(
        "host",
        "systemctl disable --now ssh.service && systemctl enable --now ssh.socket && ssh-keyscan -T 30 localhost",
    );
    sshd("MaxAuthTries 4");
    agent(&lab, "", 0, &["Restarted service sshd"]);
    lab.ok(
        "host",
        "systemctl is-active ssh.socket && ! systemctl is-enabled ssh.service",
    );

    let unit = |command: &str| {
        let text = format!("[Service]\nType=exec\nExecStart={command}\n[Install]\nWantedBy=multi-user.target");
        golden(&lab, "/etc/systemd/system/app.service", &text);
    };
    let command = || lab.ok("host", "ps -o args= -p $(systemctl show --value -p MainPID app)");
    unit("/bin/sleep 1000");
    agent(&lab, "-Dunit", 0, &["Started service app", "Enabled service app"]);
    unit("/nonexistent");
    agent(&lab, "-Dunit", 1, &["Service app: restart failed", "/nonexistent"]);
    assert_eq!(command().trim(), "/bin/sleep 1000");
    unit("/bin/sleep 2000");
    agent(&lab, "-Dunit", 0, &["Restarted service app"]);
    assert_eq!(command().trim(), "/bin/sleep 2000");
    agent(&lab, "-Dunit", 0, &[]);
}

#[test]
fn service_is_disturbed_only_by_valid_files_that_it_lacks() {
    let Some(lab) = Lab::of(&["host:systemd"]) else { return };
    let policy = |rule: &str| {
        let copy = "control: actionsequence = ( copy )\ncopy: /root/golden dest=/ classdirs=true backup=false";
        lab.write("host", "/root/p.cf", format!("{copy}\nservices: {rule}\n"));
    };
    let unit = |seconds: u32| {
        let text = format!("[Service]\nExecStart=/bin/sleep {seconds}\n[Install]\nWantedBy=multi-user.target");
        golden(&lab, "/etc/systemd/system/app.service", &text);
    };
    let state = || {
        lab.ok(
            "host",
            "systemctl show -p MainPID -p NeedDaemonReload app; systemctl cat app",
        )
    };

    // The service starts after the first file has changed, and before the second one.
    policy("app");
    unit(1000);
    golden(&lab, "/etc/early", "one");
    agent(&lab, "", 0, &["Started service app"]);
    golden(&lab, "/etc/late", "one");
    agent(&lab, "", 0, &["/etc/late"]);
    policy("app watch=/etc/early");
    agent(&lab, "", 0, &[]);
    policy("app watch=/etc/late validate=\"/bin/sh -c '! grep 2000 /etc/systemd/system/app.service'\"");
    agent(&lab, "", 0, &["Restarted service app"]);

    let before = state();
    unit(2000);
    agent(&lab, "", 1, &["validation failed"]);
    assert_eq!(state(), before);
    lab.ok("host", "systemctl show -p ExecStart app | grep 'sleep 1000'");
    unit(3000);
    agent(&lab, "", 0, &["Restarted service app"]);
    lab.ok(
        "host",
        "ps -o args= -p $(systemctl show --value -p MainPID app) | grep 3000",
    );
}

#[test]
fn socket_of_sshd_follows_its_ports() {
    // Does what Ubuntu's sshd-socket-generator does.
    const GENERATOR: &str = r#"#!/bin/sh
ports=$(sed -n 's/^Port /ListenStream=/p' /etc/ssh/sshd_config.d/*.conf)
mkdir -p "$1/ssh.socket.d"
printf '[Socket]\nListenStream=\n%s\n' "${ports:-ListenStream=22}" >"$1/ssh.socket.d/ports.conf"
"#;
    const POLICY: &str = r#"control: actionsequence = ( copy )
copy: /root/golden dest=/ classdirs=true
services: sshd watch=/etc/ssh health="/bin/sleep 1; /usr/bin/ssh-keyscan -t ed25519 localhost" settle=0 healthtimeout=4
"#;
    let Some(lab) = Lab::of(&["host:systemd"]) else { return };
    lab.write("host", "/root/p.cf", POLICY);
    lab.write("host", "/root/ports", GENERATOR);
    lab.ok(
        "host",
        "install -D /root/ports /etc/systemd/system-generators/ports
        systemctl disable --now ssh.service && systemctl enable --now ssh.socket",
    );
    let answers = |port| {
        lab.sh("host", &format!("ssh-keyscan -t ed25519 -p {port} localhost"))
            .code
            == 0
    };
    for verb in ["disable", "enable"] {
        // systemd 252 can lose track of a running unit that gets an alias.
        lab.ok(
            "host",
            &format!("systemctl stop ssh && systemctl {verb} ssh && systemctl start ssh"),
        );
        for (ports, status, expected) in [
            ("Port 22\nPort 2222", 0, [true, true, false]),
            ("Port 2223", 1, [true, true, false]),
            ("Port 22", 0, [true, false, false]),
        ] {
            golden(&lab, "/etc/ssh/sshd_config.d/00-site.conf", ports);
            agent(&lab, "", status, &["sshd"]);
            assert_eq!([22, 2222, 2223].map(answers), expected, "{verb}: {ports}");
        }
    }
}

#[test]
fn kinds_of_units_run_with_their_current_files() {
    let Some(lab) = Lab::of(&["host:systemd"]) else { return };
    lab.write(
        "host",
        "/root/service-cases",
        include_str!("../scenarios/service-cases"),
    );
    lab.write(
        "host",
        "/root/service-group-cases",
        include_str!("../scenarios/service-group-cases"),
    );
    let cases = [
        "simple-restarting-stopped-none",
        "script-dead-running-none",
        "wrapper-dead-running-file",
        "oneshot-inactive-running-file",
        "timer-running-running-unit",
        "socket-running-running-bad",
        "path-running-running-file",
        "remaining-failed-running-none",
        "forking-dead-running-none",
        "instance-running-stopped-file",
        "stop_precedes_*",
        "refused_*",
        "unmet_*",
        "environment_*",
        "service_that_requires_*",
        "clustered_*",
        "oneshot_part_*",
        "release_*",
    ];
    let ran = lab.sh("host", &format!("set -f; bash /root/service-cases {}", cases.join(" ")));
    assert!(ran.code == 0 && ran.out.contains("21 cases"), "{}", ran.all());
}

/// A master with ssh access to a client under systemd.
fn master_and_machine() -> Option<Lab> {
    let lab = Lab::of(&["master", "client1:systemd"])?;
    let key = lab.ok(
        "master",
        "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cat /root/.ssh/id_ed25519.pub",
    );
    lab.write("client1", "/root/.ssh/authorized_keys", key);
    let host_key = lab.read("client1", "/etc/ssh/ssh_host_ed25519_key.pub");
    lab.write(
        "master",
        "/root/.ssh/known_hosts",
        format!("client1,client1.lab.example.com {host_key}"),
    );
    Some(lab)
}

#[test]
fn rollback_restores_the_units_around_a_service() {
    let Some(lab) = master_and_machine() else { return };
    let master = "/var/opt/dsau/cfengine_master";
    let service = |unit: &str| {
        format!("[Unit]\n{unit}\n[Service]\nExecStart=/bin/sleep 1000\n[Install]\nWantedBy=multi-user.target\n")
    };
    let socket = |name: &str| format!("[Socket]\nListenFIFO=/run/{name}.fifo\n[Install]\nWantedBy=sockets.target\n");
    for (file, text) in [
        ("db.service", service("")),
        ("app.service", service("Requires=db.service")),
        ("both.service", service("")),
        ("both.socket", socket("both")),
        ("old.service", service("")),
        ("rival.service", service("Conflicts=old.service\nWants=pulled.service")),
        ("plain.service", service("")),
        ("plain.socket", socket("plain")),
    ] {
        lab.write("client1", &format!("/etc/systemd/system/{file}"), text);
    }
    lab.ok("client1", "systemctl -q enable --now db app both.socket both old plain");
    // The daemons that run, with their sockets, and what starts at boot.
    let state = || {
        let line = "for name in app both db new old plain pulled rival; do pid=$(systemctl show --value -p MainPID $name); \
            [ $pid = 0 ] || echo $name $(readlink /proc/$pid/fd/3); done; \
            cd /etc/systemd/system; ls *.wants | grep -E '^(app|both|db|new|old|plain|rival)[.]' | sort";
        lab.ok("client1", line).replace('\n', " ")
    };
    let before = state();
    assert!(
        before.starts_with("app both /run/both.fifo db old plain app.service"),
        "{before}"
    );

    lab.ok("master", "csync_wizard --enable files --enable staging client1");
    let units = format!("{master}/master_files/all/etc/systemd/system");
    lab.ok("master", &format!("mkdir -p {units}"));
    lab.write("master", &format!("{units}/new.service"), service(""));
    let stop = "[Service]\nExecStop=/bin/touch /run/pulled.stopped";
    lab.write("master", &format!("{units}/pulled.service"), service(stop));
    lab.write("master", &format!("{units}/new.socket"), socket("new"));
    let rules = "services: client1::\n db state=stopped\n both state=stopped\n plain.socket\n new.socket\n rival";
    lab.ok(
        "master",
        &format!("echo '{rules}' >>{master}/inputs/cf.main; cfrun --exit-status client1"),
    );
    lab.ok("client1", "systemctl start new");
    assert!(
        state().starts_with("new /run/new.fifo plain /run/plain.fifo pulled rival"),
        "{}",
        state()
    );

    let output = lab.ok("master", "cfrun --exit-status client1 --rollback");
    assert_eq!(state(), before, "{output}");
    lab.ok("client1", "test -e /run/pulled.stopped");
}

#[test]
fn rollback_on_a_late_host_leaves_its_key_files_alone() {
    let Some(lab) = Lab::trusted(3) else { return };
    let master = "/var/opt/dsau/cfengine_master";
    let key = |number: u8| format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA{number:0>42}");
    let file = "/home/ann/.ssh/authorized_keys";
    lab.ok(
        "client1",
        &format!(
            "useradd -m -p '*' ann && echo {} | install -D -o ann /dev/stdin {file}",
            key(1)
        ),
    );

    let rule = format!("users: any:: ann sshkey=\"{}\" purgekeys=true", key(2));
    lab.ok(
        "master",
        &format!("csync_wizard --quick client2 && echo '{rule}' >>{master}/inputs/cf.main && cfrun"),
    );
    lab.ok(
        "master",
        &format!("echo two | install -D -m 644 /dev/stdin {master}/master_files/all/etc/two && cfrun"),
    );
    lab.ok("master", "csync_wizard --install client1");
    let state = || lab.ok("client1", &format!("stat -c '%i %z' {file}; cat {file}"));
    let before = state();
    assert!(before.contains(&key(2)) && !before.contains(&key(1)), "{before}");

    let output = lab.ok("master", "cfrun --exit-status --rollback 2");
    lab.ok("client1", "test ! -e /etc/two");
    assert_eq!(state(), before, "{output}");
}

#[test]
fn revert_starts_the_unit_that_a_conflict_has_stopped() {
    let Some(lab) = Lab::of(&["host:systemd"]) else { return };
    let unit = |line: &str, program: &str| {
        format!("[Unit]\n{line}\n[Service]\nExecStart={program}\n[Install]\nWantedBy=multi-user.target\n")
    };
    lab.write("host", "/etc/systemd/system/old.service", unit("", "/bin/sleep 1000"));
    lab.ok("host", "systemctl start old");
    lab.write(
        "host",
        "/root/p.cf",
        "control: actionsequence = ( copy )\ncopy: any:: /root/golden dest=/ classdirs=true\nservices: any:: app",
    );
    let app = |line: &str, program: &str| golden(&lab, "/etc/systemd/system/app.service", &unit(line, program));

    // The first start of a new service fails, and later a change of the one that runs.
    app("Conflicts=old.service", "/bin/false");
    agent(&lab, "", 1, &["old.service is started again"]);
    lab.ok("host", "systemctl is-active old");

    app("", "/bin/sleep 1000");
    agent(&lab, "", 0, &["Started service app"]);
    app("Conflicts=old.service", "/bin/false");
    agent(&lab, "", 1, &["old.service is started again"]);
    lab.ok("host", "systemctl is-active old && systemctl is-active app");
}

#[test]
fn push_reports_a_run_that_restarts_cfservd() {
    let Some(lab) = master_and_machine() else { return };
    let master = "/var/opt/dsau/cfengine_master";
    lab.ok(
        "master",
        &format!("csync_wizard --enable files client1 && echo 'services: client1:: cfservd' >>{master}/inputs/cf.main"),
    );
    let push = |line: &str| {
        let file = format!("{master}/master_files/all/etc/systemd/system/cfservd.service.d/site.conf");
        let write = format!("printf '[Service]\\n{line}\\n' | install -D -m 644 /dev/stdin {file}");
        lab.sh("master", &format!("{write} && cfrun --exit-status client1 -- -I"))
    };
    let has_limit = "grep 'open files *9000' /proc/$(systemctl show --value -p MainPID cfservd)/limits";
    for (line, status, text) in [
        ("LimitNOFILE=9000", 0, "Restarted service cfservd"),
        ("ExecStartPre=/bin/false", 1, "Service cfservd: reverted"),
    ] {
        let ran = push(line);
        assert!(ran.code == status && ran.all().contains(text), "{}", ran.all());
        lab.ok("client1", has_limit);
    }
}
