//! Rules on a host whose sshd keeps its settings. These tests take turns on one host, so they may change only what [`SAVE`] saves.

use support::lab::{Lab, Shared};

use super::order::LATER;
use super::{EXCHANGE, HASH, agent, host, logins, prepare};

/// Saves the accounts, their homes and the state of the agent.
const SAVE: &str = "cd / && tar -cf /run/initial.tar etc/{passwd,shadow,group,gshadow,subuid,subgid} home root var/opt";
const RESTORE: &str = "cd / && rm -rf home root var/opt && tar -xpf /run/initial.tar";

static HOST: Shared = Shared::new(|| {
    let lab = host("")?;
    lab.ok("host", SAVE);
    Some(lab)
});

/// Runs a test on the host as it was before any test.
fn on_shared_host(test: impl FnOnce(&Lab)) {
    HOST.with(|lab| {
        lab.ok("host", RESTORE);
        test(lab);
    });
}

#[test]
fn groups_are_revoked_while_other_attributes_fail() {
    on_shared_host(|lab| {
        prepare(lab, "anna", "usermod -G adm,users $U");
        prepare(lab, "bert", "usermod -G adm,users $U");
        let rules = "anna groups=users purgegroups=true shell=/bin/typo\nbert groups=$(undefined) purgegroups=true";
        assert_ne!(agent(lab, "", rules).code, 0);
        assert_eq!(
            lab.ok("host", "id -Gn anna; id -Gn bert").trim(),
            "anna users\nbert adm users"
        );
    });
}

#[test]
fn keys_hold_after_a_later_rule_changes_their_files() {
    on_shared_host(|lab| {
        prepare(lab, "anna", "cp /root/old.pub /root/named.pub");
        for copy in [
            "/root/new.pub dest=/root/named.pub",
            "/root/old.pub dest=/home/anna/.ssh/authorized_keys owner=anna",
        ] {
            let policy = format!(
                "control: actionsequence = ( users copy )\nusers: anna sshkeyfile=/root/named.pub purgekeys=true
            copy: {copy} type=checksum\n"
            );
            lab.write("host", "/root/p.cf", policy);
            lab.ok("host", "cfagent -K --exit-status -f /root/p.cf");
            assert_eq!(logins(lab, "anna"), "new", "{copy}");
        }
    });
}

#[test]
fn rule_of_a_later_pass_hides_no_change() {
    on_shared_host(|lab| {
        prepare(lab, "anna", "cp /root/old.pub /root/named.pub");
        prepare(lab, "bert", "");
        for (copy, late_rule) in [
            ("/root/new.pub dest=/root/named.pub", "bert sshkeyfile=/root/named.pub"),
            (
                "/root/old.pub dest=/home/anna/.ssh/authorized_keys owner=anna",
                "anna sshkeyfile=/root/new.pub",
            ),
        ] {
            let policy = format!(
                "control: actionsequence = ( users copy )
            users: anna sshkeyfile=/root/named.pub purgekeys=true\ncopied:: {late_rule}
            copy: {copy} type=checksum define=copied\n"
            );
            lab.write("host", "/root/p.cf", policy);
            lab.ok("host", "cfagent -K --exit-status -f /root/p.cf");
            assert_eq!(logins(lab, "anna"), "new", "{copy}");
        }
    });
}

#[test]
fn rule_fails_if_a_later_one_opens_the_home() {
    on_shared_host(|lab| {
        prepare(lab, "anna", "");
        let policy = format!(
            "control: actionsequence = ( users files )\nusers: anna {EXCHANGE}
        files: /home/anna mode=777 action=fixall\n"
        );
        lab.write("host", "/root/p.cf", policy);
        let ran = lab.sh("host", "cfagent -K --exit-status -f /root/p.cf");
        assert!(ran.code != 0 && ran.all().contains("StrictModes"), "{}", ran.all());
    });
}

#[test]
fn repeat_of_a_repaired_rule_sets_no_elsedefine() {
    on_shared_host(|lab| {
        prepare(lab, "anna", "");
        let policy = format!(
            "control: actionsequence = ( users files shellcommands )\nusers: anna {EXCHANGE} elsedefine=same
        files: /home/anna mode=711 action=fixall\nshellcommands: same:: \"/usr/bin/touch /root/ran\"\n"
        );
        lab.write("host", "/root/p.cf", policy);
        lab.ok("host", "cfagent -K --exit-status -f /root/p.cf && test ! -e /root/ran");
    });
}

#[test]
fn conflicting_rules_take_nothing_from_each_other() {
    on_shared_host(|lab| {
        for user in ["anna", "bert", "carl"] {
            prepare(lab, user, "");
        }
        let policy = format!(
            "control: actionsequence = ( users.first users.second )
        users:
          first:: anna {EXCHANGE}
            bert {EXCHANGE}
            bert sshkeyfile=/root/missing.pub
            carl state=absent deletehome=true
            carl state=absent
          second:: anna sshkeyfile=/root/old.pub\n"
        );
        lab.write("host", "/root/p.cf", policy);
        let said = lab.sh("host", "cfagent -K -f /root/p.cf").all();
        for user in ["anna", "bert", "carl"] {
            assert!(said.contains(&format!("user {user}: conflicts")), "{said}");
        }
        assert!(logins(lab, "bert").contains("old"), "{said}");
        lab.ok("host", "! id carl && test -d /home/carl");
    });
}

#[test]
fn caller_does_not_bring_back_a_key_that_its_method_purges() {
    on_shared_host(|lab| {
        prepare(lab, "anna", "");
        let method = format!(
            "control: MethodName = ( M ) MethodParameters = ( null ) actionsequence = ( users )\nusers: anna {EXCHANGE}\n"
        );
        lab.ok("host", "mkdir -m 700 /root/modules");
        lab.write("host", "/root/modules/m", method);
        let policy = "control: moduledirectory = ( /root/modules ) actionsequence = ( methods users )
        methods: M(void) action=m ifelapsed=60
        users: anna sshkeyfile=/root/old.pub ifelapsed=0\n";
        lab.write("host", "/root/p.cf", policy);
        // The second run does not call the method.
        for _ in 0..2 {
            let ran = lab.sh("host", "cfagent -q --exit-status -f /root/p.cf");
            assert!(ran.code == 1 && ran.all().contains("conflicts"), "{}", ran.all());
            assert!(!logins(lab, "anna").contains("old"));
        }
    });
}

#[test]
fn password_hash_logs_in_and_is_not_shown() {
    on_shared_host(|lab| {
        lab.write("host", "/root/anna.hash", format!("{HASH}\n"));
        let rules = format!("anna passwordfile=/root/%u.hash\nbert password=\"{HASH}\"");
        for options in ["-n -v --diff", "-v --diff"] {
            let ran = agent(lab, options, &rules);
            assert!(ran.code == 0 && !ran.all().contains("dsaulab$"), "{}", ran.all());
        }
        lab.write("host", "/root/askpass", "#!/bin/sh\necho lab\n");
        let ssh = "SSH_ASKPASS=/root/askpass SSH_ASKPASS_REQUIRE=force ssh -n -o StrictHostKeyChecking=no";
        lab.ok(
            "host",
            &format!("chmod +x /root/askpass; {ssh} anna@127.0.0.1 true && {ssh} bert@127.0.0.1 true"),
        );
        assert_eq!(agent(lab, "", &rules).all(), "");
        let once = "carl passwordfile=/root/once
        shellcommands: \"/bin/sh -c 'rm /root/once; usermod -p x carl'\"
        control: actionsequence = ( shellcommands )";
        lab.ok("host", "cp /root/anna.hash /root/once");
        assert_eq!(agent(lab, "", once).code, 0);
        lab.ok("host", &format!("{ssh} carl@127.0.0.1 true"));
        lab.ok("host", "usermod -p '!$6$a$b' anna");
        agent(lab, "", &rules);
        lab.ok("host", &format!("grep -F 'anna:!{HASH}:' /etc/shadow"));
    });
}

#[test]
fn repeat_includes_a_rule_that_its_lock_has_skipped() {
    on_shared_host(|lab| {
        prepare(lab, "anna", "cp /root/old.pub /root/named.pub");
        let keys = "sshkeyfile=/root/named.pub purgekeys=true";
        let copy = "copy: rotate:: /root/new.pub dest=/root/named.pub type=checksum";
        agent(
            lab,
            "-n",
            &format!("anna {keys} ifelapsed=60\nbert {keys} ifelapsed=0\n{LATER} {copy}"),
        );
        lab.ok("host", "cfagent -q -f /root/p.cf && cfagent -q -Drotate -f /root/p.cf");
        assert_eq!(logins(lab, "anna"), "new");
    });
}
