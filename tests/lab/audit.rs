//! What the system logs say about pushes, changes and commands under sudo.

use crate::install::cloud_image;
use support::lab::Lab;
use support::lab_site::INPUTS;

#[test]
fn logs_tell_who_did_what() {
    let Some(lab) = Lab::trusted(2) else { return };
    cloud_image(&lab, "client1", "NOPASSWD:");
    let ok = |line: &str| lab.ok("master", &format!("cd {INPUTS}; {line}"));
    let logs = |host: &str, pattern: &str| lab.wait(host, &format!("grep '{pattern}' /var/log/syslog"));
    let golden = |name: &str| format!("echo hunter2 | install -D -m 600 /dev/stdin ../master_files/all/etc/{name}");
    ok("csync_wizard --enable files --enable staging admin@client1");

    ok(r#"echo 'shellcommands: any:: "/bin/true hunter2"' >>cf.main"#);
    ok(&format!("{}; SUDO_UID=1 cfrun", golden("shop")));
    logs("master", "push by daemon (revision 2 to .*client1.*) started");
    logs("master", "push by daemon (revision 2 .*) ended: .* 0 failed");
    logs("client1", "/etc/shop: created");
    logs("client1", "/bin/true: executed");
    ok("cfrun --rollback");
    logs("master", "rollback by .*revision 1 .* ended");
    logs("client1", "/etc/shop: re");
    ok("echo 'copy: ((' >>cf.main; ! cfrun");
    logs("master", "push by .* refused: ");

    ok("setsid -w cexec --sudo --env A=hunter2 -w client1 'wc -c\n: $(id) %s'");
    logs(
        "client1",
        "admin : FROM=.*@master.* ; USER=root ; COMMAND=wc -c.n: $(id) %s$",
    );
    ok("echo : hunter2 >/tmp/job; setsid -w cexec --sudo --script /tmp/job -w client1 now");
    logs("client1", "COMMAND=script /tmp/job now");
    ok("setsid -w ccp --sudo -w client1 /tmp/job /root");
    logs("client1", "COMMAND=ccp /tmp/job /root");
    for host in ["master", "client1"] {
        assert!(!lab.read(host, "/var/log/syslog").contains("hunter2"));
    }
}
