//! `services:` under systemd, with the real sshd and nginx.

use support::lab::Lab;

const POLICY: &str = r#"control: actionsequence = ( copy shellcommands )
copy: any:: /root/golden dest=/ classdirs=true
shellcommands: crash:: "/bin/kill -9 $PPID"
services: any::
   sshd  watch=/etc/ssh   validate="/usr/sbin/sshd -t"  health="/usr/bin/ssh-keyscan -T 30 -t ed25519 localhost" settle=0 healthtimeout=60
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
    let Some(lab) = Lab::of(&["host:machine"]) else { return };
    let page = || lab.ok("host", "curl -fsS http://127.0.0.1/");
    let sshd = |line: &str| golden(&lab, "/etc/ssh/sshd_config.d/site.conf", line);
    lab.ok(
        "host",
        "systemctl disable --now pacemaker corosync; rm -f /etc/nginx/sites-enabled/*; mkdir -p /var/log/nginx /var/lib/nginx",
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
