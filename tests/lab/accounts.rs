//! `users:`, judged by logins through sshd. Each case has an account of its own, to which the key `old` logs in at first.

mod default_sshd;
mod home_removal;
mod order;
mod revocations;

use support::lab::{Lab, Ran};

const EXCHANGE: &str = "sshkeyfile=/root/new.pub purgekeys=true";
const HASH: &str = "$6$dsaulab$QosRomSxR3XYNdwUfc45KnLxDjSGo2uJtWRp/DzdZi59cTDgNr8hkT/FpLUerzNHW8M/2l7dwnHrf.yjr.QqW0";

const SSHD: &str = "DenyUsers denied
DenyGroups banned
Match User elsewhere
  AuthorizedKeysFile /etc/ssh/keys/%u
Match Group tokens
  AuthorizedKeysFile %h/keys/%U /etc/ssh/keys/%u
Match User single
  AuthorizedKeysFile /etc/ssh/keys/one
Match User shared,bin
  AuthorizedKeysFile .ssh/authorized_keys /etc/ssh/keys/all
Match User nearby Address 127.0.0.1
  AuthorizedKeysFile .ssh/authorized_keys .ssh/near
Match User nofile
  AuthorizedKeysFile none
Match User nokeys
  PubkeyAuthentication no
Match User jailed
  ChrootDirectory %h
Match User bare
  ChrootDirectory /etc/ssh
Match User twofold
  AuthenticationMethods publickey,password
Match User twokeys
  AuthenticationMethods publickey,publickey
Match User blank
  AuthorizedKeysFile \".ssh/my keys\"
Match User command,idle,silent,broken
  AuthorizedKeysCommand /usr/bin/grep -hs -e ssh- /etc/ssh/command/%u
  AuthorizedKeysCommandUser nobody
";

/// Account, what is done to it, further attributes, the keys that log in after the run, and the error of the run.
type Case = (&'static str, &'static str, &'static str, &'static str, &'static str);

#[rustfmt::skip]
const WITHOUT_PAM: &[Case] = &[
    ("second", "cp $K ${K}2", "", "new", ""),
    ("linked", "ln -s authorized_keys ${K}2", "", "new", ""),
    ("elsewhere", "put /etc/ssh/keys/$U", "", "new", ""),
    ("tokens", "put /etc/ssh/keys/$U", "", "new", ""),
    ("single", "put /etc/ssh/keys/one", "", "new", ""),
    ("nearby", "put $H/.ssh/near", "", "new", ""),
    ("shared", "put /etc/ssh/keys/all", "", "old new", "shared file /etc/ssh/keys/all"),
    ("command", "put /etc/ssh/command/$U", "", "old new", "AuthorizedKeysCommand"),
    ("idle", "install -D -m 644 /root/new.pub /etc/ssh/command/$U", "", "new", ""),
    ("silent", "install -D -m 644 /dev/null /etc/ssh/command/$U", "", "new", ""),
    ("broken", "", "", "new", "AuthorizedKeysCommand"),
    ("lost", "cat /root/new.pub >>$K", "home=/srv/lost", "new", "/srv/lost"),
    ("full", "mount -t tmpfs -o size=4k,mode=755 none $H; put $K", "", "", "No space left"),
    ("blank", "mv $K \"$H/.ssh/my keys\"", "", "new", ""),
    ("reverse", "mv $K ${K}2; ln -s authorized_keys2 $K", "", "", "is a symbolic link"),
    ("nofile", "", "", "", "AuthorizedKeysFile"),
    ("nokeys", "", "", "", "PubkeyAuthentication"),
    ("jailed", "", "", "", "ChrootDirectory"),
    ("pasted", "printf '\\302\\240' | cat - /root/new.pub >$K", "", "new", ""),
    ("behind", "mkdir -m 700 /srv/shut; ln -s $H /srv/shut/h; usermod -d /srv/shut/h $U", "", "", "cannot read /srv/shut"),
    ("twofold", "", "", "", "requires a password"),
    ("twokeys", "", "", "", "AuthenticationMethods"),
    ("lapsed", "ssh-keygen -q -t ed25519 -N '' -f $H/k; sed -i 's/^/expiry-time=\"20200101\" /' $H/k.pub", "sshkeyfile=/home/lapsed/k.pub", "new", "expiry-time"),
    ("guest", "usermod -d /home/second $U", "", "", "no key file of this user alone"),
    ("vague", "", "action=$(undefined)", "old", "invalid value for action"),
    ("cut", "openssl passwd -6 x | cut -c -80 >$H/hash", "passwordfile=/home/cut/hash", "new", "invalid password hash"),
    ("denied", "", "", "", "DenyUsers"),
    ("member", "", "groups=banned", "", "DenyGroups"),
    ("open", "cp /root/new.pub $K; chmod 666 $K; chmod 777 $H/.ssh", "", "new", ""),
    ("roots", "cp /root/new.pub $K; chown root: $K; chmod 600 $K", "", "new", ""),
    ("openhome", "chmod 777 $H", "", "", "StrictModes"),
    ("grouphome", "chmod 775 $H", "", "new", ""),
    ("closed", "chown root: $H; chmod 700 $H", "", "", "cannot read /home/closed"),
    ("ownacl", "chown root: $H; chmod 700 $H; setfacl -m u:$U:x $H", "", "new", ""),
    ("otheracl", "chown root: $H; chmod 700 $H; setfacl -m u:bin:x $H", "", "", "cannot read /home/otheracl"),
    ("homeless", "rm -r $H", "", "", "/home/homeless: No such file"),
    ("moved", "cp -a $H /srv/moved", "home=/srv/moved", "new", ""),
    ("zero", "chage -E 0 $U", "state=present", "new", ""),
    ("expired", "chage -E 100 $U", "state=present", "", "has expired"),
    ("bang", "usermod -p '!' $U", "", "new", ""),
    ("barred", "usermod -p '!$6$a$b' $U", "", "", "password is locked"),
    ("nologin", "usermod -s /usr/sbin/nologin $U", "", "", "runs no commands"),
    ("noshell", "usermod -s /bin/gone $U", "", "", "/bin/gone"),
    ("busy", "busy", "uid=4000", "new", "usermod failed"),
    ("typo", "", "shell=/bin/typo", "new", "/bin/typo"),
    ("leaver", "busy", "state=absent", "", "userdel failed"),
    ("fresh", "userdel -r $U; groupadd $U", "groups=made", "new", ""),
];

#[rustfmt::skip]
const WITH_PAM: &[Case] = &[
    ("bare", "", "", "", "/etc/ssh/bin/sh does not exist"),
    ("aged", "chage -M 60 -d 100 $U", "", "new", ""),
    ("forced", "chage -d 0 $U", "", "new", ""),
    ("empty", "passwd -d $U; chage -d 0 $U", "", "", "password has expired"),
    ("stale", "usermod -p '$6$a$b' $U; chage -M 60 -d 100 $U", "", "", "password has expired"),
];

fn host(sshd: &str) -> Option<Lab> {
    let lab = Lab::of(&["host"])?;
    lab.ok(
        "host",
        "for k in old new; do ssh-keygen -q -t ed25519 -N '' -f /root/$k; done",
    );
    lab.write("host", "/etc/ssh/accounts.conf", sshd);
    lab.ok("host", "echo 'Include accounts.conf' >>/etc/ssh/sshd_config");
    lab.reload_sshd("host");
    Some(lab)
}

fn agent(lab: &Lab, options: &str, rules: &str) -> Ran {
    lab.write(
        "host",
        "/root/p.cf",
        format!("control: actionsequence = ( users )\nusers:\n{rules}\n"),
    );
    lab.sh("host", &format!("cfagent -KI --exit-status -f /root/p.cf {options}"))
}

/// The keys that log in.
fn logins(lab: &Lab, user: &str) -> String {
    let ssh = "ssh -n -o IdentitiesOnly=yes -o BatchMode=yes -o StrictHostKeyChecking=no";
    let line = format!("for k in old new; do {ssh} -i /root/$k {user}@127.0.0.1 true >&2 && echo $k; done");
    lab.sh("host", &line).out.trim().replace('\n', " ")
}

fn prepare(lab: &Lab, user: &str, commands: &str) {
    let script = format!(
        "set -e; U={user} H=/home/{user} K=/home/{user}/.ssh/authorized_keys
        put() {{ install -D -m 644 /root/old.pub $1; }}
        busy() {{
            setsid -f setpriv --reuid $U sleep 600 >/dev/null 2>&1
            until pgrep -u $U; do sleep 0.1; done
        }}
        useradd -m -p '*' $U; put $K; chown -R $U: $H
        {commands}"
    );
    lab.ok("host", &script);
}

fn check(lab: &Lab, cases: &[Case]) {
    let mut rules = Vec::new();
    for (user, commands, attributes, ..) in cases {
        prepare(lab, user, commands);
        rules.push(format!("{user} {EXCHANGE} {attributes}"));
    }
    let state = || {
        lab.ok(
            "host",
            "tar -c /home /etc/ssh /etc/passwd /etc/shadow /etc/group | cksum",
        )
    };
    let before = state();
    agent(lab, "-n", &rules.join("\n"));
    assert_eq!(state(), before);
    let said = agent(lab, "", &rules.join("\n")).all();
    for (user, _, _, keys, error) in cases {
        let place = format!(": user {user}: ");
        let errors: Vec<_> = said.lines().filter(|line| line.contains(&place)).collect();
        assert_eq!(logins(lab, user), *keys, "{user}: {said}");
        let is_expected = errors.is_empty() == error.is_empty() && errors.concat().contains(error);
        assert!(is_expected, "{user}: {said}");
    }
    let again = agent(lab, "", &rules.join("\n")).all();
    assert!(!again.contains("Changed") && !again.contains("Created"), "{again}");
}

#[test]
fn exactly_the_named_keys_log_in_or_the_rule_fails() {
    let Some(lab) = host(SSHD) else { return };
    check(&lab, WITHOUT_PAM);
    lab.ok(
        "host",
        "sed -i 's/^UsePAM no/UsePAM yes/; /^Subsystem/d' /etc/ssh/sshd_config",
    );
    lab.reload_sshd("host");
    check(&lab, WITH_PAM);
}

#[test]
fn keys_are_revoked_while_other_steps_fail() {
    let Some(lab) = host("") else { return };
    prepare(&lab, "anna", "");
    prepare(&lab, "bert", "");
    // The running sshd keeps its settings; usermod cannot replace a mount point.
    lab.ok(
        "host",
        "echo Nonsense yes >/etc/ssh/accounts.conf; mount -o bind,ro /etc/shadow /etc/shadow",
    );
    let ran = agent(&lab, "", &format!("anna {EXCHANGE}\nbert state=locked"));
    lab.ok("host", "umount /etc/shadow");
    assert!(ran.code != 0 && ran.all().contains("cannot ask sshd"), "{}", ran.all());
    assert_eq!([logins(&lab, "anna"), logins(&lab, "bert")], ["new", ""]);
}

#[test]
fn key_sources_that_sshd_has_not_read_fail_the_rule() {
    let Some(lab) = host("") else { return };
    prepare(&lab, "anna", "");
    let rule = format!("anna {EXCHANGE}");
    for setting in ["AuthorizedKeysFile /etc/ssh/keys/%u\n", "# the default\n"] {
        lab.write("host", "/etc/ssh/accounts.conf", setting);
        let ran = agent(&lab, "", &rule);
        assert!(ran.code != 0 && ran.all().contains("reload sshd"), "{}", ran.all());
        lab.reload_sshd("host");
        assert_eq!((agent(&lab, "", &rule).code, logins(&lab, "anna").as_str()), (0, "new"));
        lab.ok("host", "echo 'MaxAuthTries 9' >>/etc/ssh/accounts.conf");
        assert_eq!(agent(&lab, "", &rule).code, 0);
    }
}

#[test]
fn keys_follow_a_later_change_of_their_place() {
    let Some(lab) = host("") else { return };
    prepare(&lab, "anna", "");
    let policy = format!(
        "control: actionsequence = ( users.early users.late editfiles )\nusers: late:: anna {EXCHANGE}
        editfiles: {{ /etc/ssh/accounts.conf AppendIfNoSuchLine \"AuthorizedKeysFile /etc/ssh/keys/%u\" }}\n"
    );
    lab.write("host", "/root/p.cf", policy);
    let ran = lab.sh("host", "cfagent --exit-status -f /root/p.cf");
    assert!(ran.code != 0 && ran.all().contains("reload sshd"), "{}", ran.all());
    lab.reload_sshd("host");
    assert_eq!(logins(&lab, "anna"), "new");
}

#[test]
fn every_file_that_a_rule_reads_can_cause_a_repeat() {
    let Some(lab) = host("RevokedKeys /root/revoked") else {
        return;
    };
    lab.ok("host", "cd /root; touch revoked; cp old.pub named.pub");
    let run = |rules: &str| {
        let policy = format!("control: actionsequence = ( users copy )\nusers: {rules} type=checksum\n");
        lab.write("host", "/root/p.cf", policy);
        lab.sh("host", "cfagent -K --exit-status -f /root/p.cf").code
    };
    let anna = "anna shell=/bin/sh sshkeyfile=/root/named.pub purgekeys=true";
    lab.ok("host", "echo SHA256:fingerprint >/root/revoked");
    assert_eq!((agent(&lab, "", anna).code, logins(&lab, "anna").as_str()), (1, ""));
    lab.ok("host", "echo '# none' >/root/revoked");
    assert_eq!(agent(&lab, "", anna).code, 0);
    let bob = "bob shell=/bin/sh sshkeyfile=/home/anna/.ssh/authorized_keys purgekeys=true";
    assert_eq!(
        run(&format!("{bob}\n{anna}\ncopy: /root/new.pub dest=/root/named.pub")),
        0
    );
    assert_eq!(logins(&lab, "bob"), "new");
    assert_eq!(run(&format!("{anna}\ncopy: /root/new.pub dest=/root/revoked")), 1);
    lab.ok(
        "host",
        "cd /root; umask 077; openssl passwd -6 a >hash; openssl passwd -6 b >hash.new",
    );
    assert_eq!(
        run("bob passwordfile=/root/hash\ncopy: /root/hash.new dest=/root/hash mode=600"),
        0
    );
    lab.ok("host", "grep -Ff /root/hash.new /etc/shadow");
    let policy = "control: actionsequence = ( users shellcommands )
        users: bob passwordfile=/root/hash sshkeyfile=/root/old.pub
        shellcommands: \"/bin/rm /root/hash\"\n";
    lab.write("host", "/root/p.cf", policy);
    lab.ok("host", "cfagent -K --exit-status -f /root/p.cf");
}

#[test]
fn rule_fails_until_sshd_is_known_to_have_its_settings() {
    let Some(lab) = host("") else { return };
    prepare(&lab, "anna", "");
    let rule = format!("anna {EXCHANGE}");
    lab.write("host", "/etc/ssh/older.conf", "AuthorizedKeysFile /etc/ssh/keys/%u\n");
    for change in [
        "ln -sf older.conf accounts.conf",
        "echo AllowUsers root anna >>older.conf",
        "echo AuthorizedKeysFile .ssh/other >older.conf; timeout 1 /usr/sbin/sshd -D -p 2222; test ! -e /run/sshd.pid",
    ] {
        // No run has seen this daemon.
        lab.reload_sshd("host");
        lab.ok("host", &format!("cd /etc/ssh; {change}"));
        let ran = agent(&lab, "", &rule);
        assert!(
            ran.code != 0 && ran.all().contains("reload sshd"),
            "{change}: {}",
            ran.all()
        );
        lab.reload_sshd("host");
        assert_eq!((agent(&lab, "", &rule).code, logins(&lab, "anna").as_str()), (0, "new"));
    }
}

/// A machine whose sshd reads `/etc/ssh/site.conf`, and keys in `/etc/ssh/keys`.
fn machine_with_key_directory() -> Option<Lab> {
    let lab = Lab::of(&["host:systemd"])?;
    lab.ok(
        "host",
        "echo 'AuthorizedKeysFile /etc/ssh/keys/%u' >/etc/ssh/site.conf
        sed -i '1i Include site.conf' /etc/ssh/sshd_config
        for k in old new; do ssh-keygen -q -t ed25519 -N '' -f /root/$k; done
        systemctl restart ssh",
    );
    Some(lab)
}

#[test]
fn commands_and_services_follow_a_repeated_rule() {
    let Some(lab) = machine_with_key_directory() else {
        return;
    };
    let policy = r#"control: actionsequence = ( users copy shellcommands )
        users: anna shell=/bin/sh sshkeyfile=/root/named.pub purgekeys=true define=changed
        copy: /root/source.pub dest=/root/named.pub type=checksum
        shellcommands: changed:: "/usr/bin/touch /root/ran"
        services: sshd watch=/etc/ssh
        "#;
    lab.write("host", "/root/p.cf", policy);
    let run = || lab.ok("host", "cfagent -KI --exit-status -f /root/p.cf 2>&1");
    lab.ok(
        "host",
        "cd /root; mkdir /etc/ssh/keys; cp old.pub source.pub; cp old.pub named.pub; systemctl restart ssh",
    );
    run();
    lab.ok("host", "cd /root; rm ran && cp new.pub source.pub");
    assert!(run().contains("Reloaded service sshd"));
    lab.ok("host", "test -e /root/ran");
    assert_eq!((run().trim(), logins(&lab, "anna").as_str()), ("", "new"));
}

#[test]
fn new_key_directory_is_no_part_of_a_rejected_change() {
    let Some(lab) = machine_with_key_directory() else {
        return;
    };
    let policy = r#"control: actionsequence = ( directories users copy )
        directories: /etc/ssh/keys mode=755
        users: anna shell=/bin/sh sshkeyfile=/root/new.pub
        copy: /root/site.conf dest=/etc/ssh/site.conf mode=644 type=checksum
        services: sshd watch=/etc/ssh validate="/usr/sbin/sshd -t"
        "#;
    lab.write("host", "/root/p.cf", policy);
    lab.write(
        "host",
        "/root/site.conf",
        "AuthorizedKeysFile /etc/ssh/keys/%u\nMaxAuthTrys 4\n",
    );
    for text in ["reverted /etc/ssh/site.conf", "reverted by an earlier run"] {
        let said = lab.sh("host", "cfagent -KI -f /root/p.cf").all();
        assert!(said.contains(text), "{said}");
    }
    assert_eq!(logins(&lab, "anna"), "new");
}

#[test]
fn failed_validation_outlasts_a_new_key_directory() {
    let Some(lab) = machine_with_key_directory() else {
        return;
    };
    let policy = r#"control: actionsequence = ( directories users )
        directories: /etc/ssh/keys mode=755
        users: anna shell=/bin/sh sshkeyfile=/root/new.pub
        services: sshd watch=/etc/ssh validate="/usr/bin/test -e /root/valid"
        "#;
    lab.write("host", "/root/p.cf", policy);
    for _ in 0..2 {
        let ran = lab.sh("host", "cfagent -KI --exit-status -f /root/p.cf");
        assert!(
            ran.code == 1 && ran.all().contains("validation failed"),
            "{}",
            ran.all()
        );
    }
    lab.ok("host", "touch /root/valid && cfagent -K -f /root/p.cf");
    assert_eq!(logins(&lab, "anna"), "new");
}

#[test]
fn revert_of_a_service_brings_no_key_back() {
    let Some(lab) = Lab::of(&["host:systemd"]) else { return };
    lab.ok(
        "host",
        "cd /root; mkdir golden /etc/ssh/keys
        for k in old new; do ssh-keygen -q -t ed25519 -N '' -f $k; done
        printf '%s\\n' 'AuthorizedKeysFile /etc/ssh/keys/%u' 'RevokedKeys /etc/ssh/revoked' >golden/site.conf
        touch golden/revoked; cp golden/* /etc/ssh; cp old.pub golden/anna.pub
        sed -i '1i Include site.conf' /etc/ssh/sshd_config; systemctl restart ssh",
    );
    let policy = r#"control: actionsequence = ( copy users )
        copy: /root/golden dest=/etc/ssh r=1 type=checksum
        users: anna shell=/bin/sh sshkeyfile=/etc/ssh/anna.pub purgekeys=true
        services: sshd watch=/etc/ssh validate="/usr/sbin/sshd -t"
        "#;
    lab.write("host", "/root/p.cf", policy);
    let run = || lab.sh("host", "cfagent -KI --exit-status -f /root/p.cf");
    assert_eq!((run().code, logins(&lab, "anna").as_str()), (0, "old"));
    lab.ok(
        "host",
        "cd /root; cp new.pub golden/anna.pub; echo 'MaxAuthTrys 4' >>golden/site.conf",
    );
    for _ in 0..2 {
        let ran = run();
        assert!(ran.code != 0 && ran.all().contains("reverted"), "{}", ran.all());
        assert_eq!(logins(&lab, "anna"), "new");
        lab.ok("host", "/usr/sbin/sshd -t");
    }
    lab.ok("host", "cd /root; cp new.pub golden/revoked");
    assert_eq!((run().code, logins(&lab, "anna").as_str()), (1, ""));
}

#[test]
fn rule_is_repeated_after_a_change_of_its_account() {
    let Some(lab) = host("DenyGroups banned\n") else { return };
    prepare(&lab, "anna", "cp -a $H /srv/anna; groupadd banned");
    let ran = agent(&lab, "", &format!("anna {EXCHANGE}\nanna home=/srv/anna"));
    assert_eq!((ran.code, logins(&lab, "anna").as_str()), (0, "new"), "{}", ran.all());
    let rules = format!(
        "anna {EXCHANGE}
        shellcommands: \"/usr/sbin/usermod -aG banned anna\"
        control: actionsequence = ( shellcommands )"
    );
    let ran = agent(&lab, "", &rules);
    assert_eq!((ran.code, logins(&lab, "anna").as_str()), (1, ""), "{}", ran.all());
}

#[test]
fn directory_outage_creates_no_local_account() {
    let Some(lab) = host("") else { return };
    lab.ok(
        "host",
        r#"sed -i 's/^passwd:.*/passwd: files systemd/' /etc/nsswitch.conf; mkdir /run/userdb
        echo '{"userName":"dora","uid":50001,"gid":100,"homeDirectory":"/srv/dora","shell":"/bin/sh"}' >/run/userdb/dora.user
        install -d -o 50001 /srv/dora /home/emil; id dora"#,
    );
    let rules = format!("dora {EXCHANGE}");
    let ran = agent(&lab, "", &rules);
    assert_eq!((ran.code, logins(&lab, "dora").as_str()), (0, "new"), "{}", ran.all());
    lab.ok("host", "mv /run/userdb /run/away");
    // This host has never seen emil.
    for rules in [&rules, "dora state=absent", &format!("emil {EXCHANGE}")] {
        let ran = agent(&lab, "", rules);
        assert!(ran.code != 0 && ran.all().contains("cannot look up"), "{}", ran.all());
    }
    lab.ok("host", "! grep -e dora -e emil /etc/passwd");
}
