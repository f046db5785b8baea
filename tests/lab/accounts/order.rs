//! The result of an account rule is that of the end of the run, whatever the order of the rules.

use super::{EXCHANGE, agent, host, logins, prepare};

pub(super) const LATER: &str = "control: actionsequence = ( copy files shellcommands )";

#[test]
fn later_rule_may_remove_an_obstacle() {
    let Some(lab) = host("AllowGroups root users\n") else {
        return;
    };
    for (user, commands, rules) in [
        ("anna", "usermod -G '' $U", "\nanna groups=users"),
        ("bert", "chmod 777 $H", "files: /home/bert mode=755 action=fixall"),
        (
            "carl",
            "",
            "sshkeyfile=/root/carl.pub copy: /root/new.pub dest=/root/carl.pub",
        ),
        (
            "dora",
            "",
            "shell=/usr/local/bin/sh copy: /bin/dash dest=/usr/local/bin/sh mode=755",
        ),
    ] {
        prepare(&lab, user, &format!("usermod -G users $U; {commands}"));
        let rules = format!(
            "{user} {EXCHANGE} define=admitted {rules}\n{LATER} shellcommands: admitted:: \"/bin/mkdir /root/{user}\""
        );
        for options in ["-n", ""] {
            let ran = agent(&lab, options, &rules);
            assert_eq!(ran.code, 0, "{user} {options}: {}", ran.all());
        }
        assert_eq!(logins(&lab, user), "new");
        lab.ok("host", &format!("test -d /root/{user}"));
    }
}

#[test]
fn account_that_cannot_log_in_defines_no_class() {
    let Some(lab) = host("DenyUsers anna\n") else { return };
    prepare(&lab, "anna", "");
    let rules = format!(
        "anna {EXCHANGE} define=ready elsedefine=ready {LATER} shellcommands: \"/bin/true\" ready:: \"/bin/touch /root/ran\""
    );
    for _ in 0..2 {
        let ran = agent(&lab, "", &rules);
        assert_eq!((ran.code, ran.all().matches("DenyUsers").count()), (1, 1));
        lab.ok("host", "test ! -e /root/ran");
    }
}

#[test]
fn each_rule_is_diagnosed_and_reported_once() {
    let Some(lab) = host("AuthorizedKeysCommand /usr/bin/note %u\nAuthorizedKeysCommandUser root\n") else {
        return;
    };
    lab.write("host", "/usr/bin/note", "#!/bin/sh\necho $1 >>/root/asked\n");
    prepare(
        &lab,
        "anna",
        "chmod 755 /usr/bin/note; cp /root/old.pub /root/named.pub",
    );
    prepare(&lab, "bert", "");
    let rules = format!(
        "anna sshkeyfile=/root/named.pub purgekeys=true\nbert {EXCHANGE}\n{LATER} copy: /root/new.pub dest=/root/named.pub type=checksum"
    );
    let ran = agent(&lab, "--json", &rules);
    let events = ran
        .out
        .lines()
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let results = events.filter(|event| event["action"] == "users" && event["outcome"].is_string());
    assert_eq!(
        Vec::from_iter(results.map(|event| event["outcome"].clone())),
        ["repaired"; 2],
        "{}",
        ran.out
    );
    assert_eq!(lab.read("host", "/root/asked").trim(), "anna\nbert");
    assert_eq!(logins(&lab, "anna"), "new");
}
