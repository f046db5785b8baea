//! Removal of accounts. `deletehome=` deletes a whole home that is the account's alone, or nothing.

use super::{agent, host, logins, prepare};

/// Account, what is done to it, and another rule. `$H/kept` must stay.
#[rustfmt::skip]
const CASES: &[(&str, &str, &str)] = &[
    ("mount", "mkdir /srv/www $H/www; mount --bind /srv/www $H/www", ""),
    ("exported", "mkdir /srv/upload $H/upload; mount --bind $H/upload /srv/upload", ""),
    ("local", "useradd -m -d $H/inner inner", ""),
    ("remote", "install -d -o 5000 $H/dora", ""),
    ("migrated", "usermod -u 5001 $U", ""),
    ("aliased", "mkdir /srv/homes; mount --bind /home /srv/homes; useradd -m -d /srv/homes/$U/upload upload", ""),
    ("named", "", "carl home=/home/named shell=/bin/sh"),
    ("former", "usermod -m -d /home/heir $U; ln -s heir $H", "heir shell=/bin/sh"),
    ("later", "", "gone:: successor home=/home/later shell=/bin/sh\nany::"),
    ("link", "mv $H /srv/link; ln -s /srv/link $H", ""),
    ("jail", "chown root $H", ""),
];

#[test]
fn home_that_others_use_stays() {
    let Some(lab) = host("") else { return };
    lab.ok(
        "host",
        r#"mkdir /etc/userdb && cd /etc/userdb && ln -s dora.user 5000.user
        echo '{"userName":"dora","uid":5000,"gid":100,"homeDirectory":"/home/remote/dora"}' >dora.user
        sed -i 's/^passwd:.*/passwd: files systemd/' /etc/nsswitch.conf && id dora"#,
    );
    prepare(&lab, "alone", "install -d -o 5000 $H/unpacked");
    let mut rules = String::new();
    for (user, commands, other) in CASES {
        prepare(&lab, user, &format!("touch $H/kept; {commands}"));
        rules += &format!("{user} state=absent deletehome=true\n{other}\n");
    }
    lab.ok(
        "host",
        r#"cd /etc/userdb && ln -s john.user 5001.user
        echo '{"userName":"john","uid":5001,"gid":100,"homeDirectory":"/home/migrated"}' >john.user"#,
    );
    let ran = agent(
        &lab,
        "",
        &format!("{rules}alone state=absent deletehome=true define=gone"),
    );
    for (user, ..) in CASES {
        lab.ok("host", &format!("id {user} && ls /home/{user}/kept"));
        assert!(ran.all().contains(&format!("user {user}: refusing")), "{}", ran.all());
        assert_eq!(logins(&lab, user), "", "{user}");
    }
    lab.ok("host", "! id alone && test ! -e /home/alone");
    // An outage of the directory.
    lab.ok("host", "rm -r /etc/userdb");
    for user in ["migrated", "remote"] {
        assert_eq!(agent(&lab, "", &format!("{user} state=absent deletehome=true")).code, 1);
        lab.ok("host", &format!("ls /home/{user}/kept"));
    }
}

#[test]
fn removed_account_does_not_resolve_after_a_kept_rule() {
    let Some(lab) = host("") else { return };
    for user in ["anna", "bert"] {
        prepare(&lab, user, "");
    }
    let rules = "anna state=absent
        shellcommands: \"/usr/sbin/useradd anna\"
        control: actionsequence = ( shellcommands )";
    assert_eq!(agent(&lab, "", rules).code, 0);
    lab.ok(
        "host",
        r#"! id anna && mkdir /etc/userdb && sed -i 's/^passwd:.*/passwd: files systemd/' /etc/nsswitch.conf &&
        echo '{"userName":"bert","uid":5000,"gid":100}' >/etc/userdb/bert.user"#,
    );
    assert_eq!(agent(&lab, "", "bert state=absent").code, 1);
}
