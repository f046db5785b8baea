//! sshd's list of revoked keys, and keys that only OpenSSH can tell from valid ones.

use support::lab::Lab;

use super::{EXCHANGE, agent, host, logins, prepare};

#[test]
fn key_that_sshd_cannot_use_fails_the_rule() {
    let Some(lab) = host("RevokedKeys /etc/ssh/revoked\n") else {
        return;
    };
    prepare(&lab, "anna", "");
    lab.ok(
        "host",
        r#"cd /root; ssh-keygen -q -t ecdsa -N '' -f ca && ssh-keygen -q -s ca -I anna new.pub old.pub && mkdir lists && mv *-cert.pub lists
        awk '{ print $1, substr($2, 1, 89) (substr($2, 90, 1) == "A" ? "B" : "A") substr($2, 91) }' ca.pub >lists/damaged"#,
    );
    for (lists, code, keys) in [
        ("old-cert.pub ../ca.pub", 0, "new"),
        ("new-cert.pub", 1, ""),
        ("damaged", 1, ""),
        ("../ca.pub damaged", 1, ""),
    ] {
        lab.ok("host", &format!("cd /root/lists; cat {lists} >/etc/ssh/revoked"));
        let ran = agent(&lab, "", &format!("anna {EXCHANGE}"));
        assert_eq!((ran.code, logins(&lab, "anna").as_str()), (code, keys), "{lists}");
    }
    lab.ok("host", ": >/etc/ssh/revoked");
    let ran = agent(&lab, "", "anna sshkeyfile=/root/lists/damaged purgekeys=true");
    assert_eq!((ran.code, logins(&lab, "anna").as_str()), (1, "new"));
    assert_eq!(agent(&lab, "", "anna sshkeyfile=/root/ca.pub").code, 0);
}

#[test]
fn revocation_outlasts_a_configuration_that_loses_its_list() {
    let Some(lab) = Lab::of(&["host:systemd"]) else { return };
    lab.ok(
        "host",
        "cd /root; mkdir golden
        for k in old new; do ssh-keygen -q -t ed25519 -N '' -f $k; done
        echo 'RevokedKeys /etc/ssh/revoked' >golden/site.conf; touch golden/revoked; cp golden/* /etc/ssh
        sed -i '1i Include site.conf' /etc/ssh/sshd_config; systemctl restart ssh",
    );
    prepare(&lab, "anna", "");
    let rules = r#"anna sshkeyfile=/root/new.pub
        control: actionsequence = ( copy shellcommands )
        copy: /root/golden dest=/etc/ssh r=1 type=checksum
        shellcommands: "/bin/sh /root/crash"
        services: sshd watch=/etc/ssh validate="/usr/sbin/sshd -t""#;
    lab.write("host", "/root/crash", "");
    assert_eq!(
        (agent(&lab, "", rules).code, logins(&lab, "anna").as_str()),
        (0, "old new")
    );
    lab.ok(
        "host",
        "cd /root; cp old.pub golden/revoked; echo 'RevokeKeys /etc/ssh/revoked' >golden/site.conf
        echo ': >/root/crash; kill -KILL $(cat /root/pid)' >crash",
    );
    let ran = lab.sh(
        "host",
        "sh -c 'echo $$ >/root/pid; exec cfagent -KI -f /root/p.cf'; echo status $?",
    );
    assert!(ran.out.contains("status 137"), "{}", ran.all());
    let ran = agent(&lab, "", rules);
    assert!(ran.all().contains("reverted /etc/ssh/site.conf"), "{}", ran.all());
    assert_eq!(logins(&lab, "anna"), "new");
}
