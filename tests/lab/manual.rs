//! The standalone master and its clients, set up by hand as in share/doc/without-wizard.md.

use support::lab::{Lab, Ran};

const INPUTS: &str = "/var/opt/dsau/cfengine_master/inputs";

/// `scp` needs a login without a password. csshsetup has its own tests.
pub(crate) fn way_in(lab: &Lab, from: &str, to: &str) {
    lab.ok(
        from,
        "[ -e /root/.ssh/id_ed25519 ] || ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519",
    );
    let key = lab.read(from, "/root/.ssh/id_ed25519.pub");
    lab.ok(to, &format!("echo '{}' >>/root/.ssh/authorized_keys", key.trim()));
    lab.ok(
        from,
        &format!("ssh-keyscan -t ed25519 {to} 2>/dev/null >>/root/.ssh/known_hosts"),
    );
}

/// Runs the lines in one shell; each must succeed.
fn type_in(lab: &Lab, host: &str, dir: &str, lines: &str) {
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        lab.ok(host, &format!("cd {dir} && {line}"));
    }
}

fn set_up_master(lab: &Lab) {
    lab.ok("master", &format!("mkdir -p {INPUTS}"));
    type_in(
        lab,
        "master",
        INPUTS,
        "cp /opt/dsau/share/cfengine/templates/cf.main.template cf.main
         cp /opt/dsau/share/cfengine/templates/update.conf.template update.conf
         cp /opt/dsau/share/cfengine/templates/cfagent.conf.template cfagent.conf
         cp /opt/dsau/share/cfengine/templates/cfrun.hosts.template cfrun.hosts
         cp /opt/dsau/share/cfengine/templates/cfservd.conf.template cfservd.conf",
    );
    type_in(
        lab,
        "master",
        INPUTS,
        "sed -i 's/<%POLICYHOST_NAME%>/master.lab.example.com/' update.conf",
    );
    // A valid update.conf passes, a broken one fails with its place.
    type_in(
        lab,
        "master",
        INPUTS,
        "cfagent -p -f ./update.conf
         cfagent --parse-only -f ./update.conf",
    );
    let wrong = lab.sh(
        "master",
        &format!("cd {INPUTS}; sed 's/^copy:/copy/' update.conf >wrong.conf; cfagent -p -f ./wrong.conf; s=$?; rm wrong.conf; exit $s"),
    );
    assert_ne!(wrong.code, 0);
    assert!(wrong.all().contains("wrong.conf:"), "says where: {}", wrong.all());
    lab.ok("master", "/opt/dsau/sbin/cfkey");
    type_in(
        lab,
        "master",
        "/var/opt/dsau/cfengine/ppkeys",
        "cp localhost.pub root-10.78.1.1.pub
         test -s localhost.priv",
    );
    lab.ok(
        "master",
        "sed -i 's/^CSYNC_CONFIGURED=0/CSYNC_CONFIGURED=1/' /etc/rc.config.d/cfservd",
    );
    // cfrun.hosts: short names are completed by the line "domain =".
    type_in(
        lab,
        "master",
        INPUTS,
        "sed -i 's/<%DEFAULT_CLIENT_DNS_DOMAIN%>/lab.example.com/' cfrun.hosts
         echo client1 >>cfrun.hosts
         echo client2.lab.example.com >>cfrun.hosts",
    );
    type_in(
        lab,
        "master",
        INPUTS,
        "sed -i 's/<%POLICYHOST_NAME%>/master.lab.example.com/' cf.main
         CFINPUTS=$PWD cfagent -p",
    );
    // cfservd.conf: a comma list without blanks.
    type_in(
        lab,
        "master",
        INPUTS,
        "sed -i 's/<%CFSERVD_DOMAIN_LIST%>/*.lab.example.com,*.other.example.net/' cfservd.conf
         grep -q 'domain_list *= ( \"\\*.lab.example.com,\\*.other.example.net\" )' cfservd.conf",
    );
    // Without cfservd.conf it does not start and gives the reason.
    let early = lab.sh("master", "/sbin/init.d/cfservd start");
    assert_ne!(early.code, 0, "{}", early.all());
    type_in(
        lab,
        "master",
        INPUTS,
        "cp update.conf cfservd.conf /var/opt/dsau/cfengine/inputs
         cfservd -p
         /sbin/init.d/cfservd start",
    );
}

fn set_up_client(lab: &Lab, host: &str) {
    way_in(lab, host, "master");
    let address = lab.address(host);
    lab.ok(host, "/opt/dsau/sbin/cfkey");
    type_in(
        lab,
        host,
        "/var/opt/dsau/cfengine/ppkeys",
        &format!(
            "scp -q localhost.pub master:/var/opt/dsau/cfengine/ppkeys/root-{address}.pub
             scp -q master:/var/opt/dsau/cfengine/ppkeys/localhost.pub root-10.78.1.1.pub"
        ),
    );
    lab.ok(host, "mkdir -p /var/opt/dsau/cfengine/inputs");
    type_in(
        lab,
        host,
        "/var/opt/dsau/cfengine/inputs",
        "scp -q master:/var/opt/dsau/cfengine/inputs/update.conf ./update.conf",
    );
}

fn says(ran: &Ran, what: &str) {
    assert!(ran.all().contains(what), "no {what:?} in:\n{}", ran.all());
}

#[test]
fn standalone_master_is_set_up_by_hand() {
    let Some(lab) = Lab::up(3) else { return };
    set_up_master(&lab);
    for host in ["client1", "client2"] {
        set_up_client(&lab, host);
    }
    // The run checks for a new policy, copies it, and then applies it.
    let first = lab.sh("client1", "cfagent --no-lock --verbose --no-splay");
    assert_eq!(first.code, 0, "{}", first.all());
    says(&first, "update.conf");
    says(&first, "cf.main");
    says(&first, "cfagent.conf");
    for name in ["cf.main", "cfagent.conf", "cfservd.conf", "update.conf", "cfrun.hosts"] {
        assert_eq!(
            lab.read("client1", &format!("/var/opt/dsau/cfengine/inputs/{name}")),
            lab.read("master", &format!("{INPUTS}/{name}")),
            "{name}"
        );
    }
    // The programs are in place.
    lab.ok("client1", "/var/opt/dsau/cfengine/bin/cfexecd --version");
    // The default cf.main changes nothing.
    let again = lab.sh("client1", "cfagent --no-lock --no-splay --inform");
    assert_eq!((again.code, again.all().as_str()), (0, ""));

    // Prepares client2 for cfrun.
    lab.ok("client2", "cfagent --no-lock --no-splay");
    for host in ["client1", "client2"] {
        let unset = lab.sh(host, "/sbin/init.d/cfservd start");
        says(&unset, "CSYNC_CONFIGURED");
        lab.ok(
            host,
            "sed -i 's/^CSYNC_CONFIGURED=0/CSYNC_CONFIGURED=1/' /etc/rc.config.d/cfservd",
        );
        lab.ok(host, "/sbin/init.d/cfservd start");
    }
    // A change for cfrun to apply.
    lab.write(
        "master",
        "/var/opt/dsau/cfengine_master/master_files/etc/motd",
        "golden\n",
    );
    lab.ok(
        "master",
        &format!(
            "cd {INPUTS} && sed -i '/^## Example motd/,/^$/s/^#\\([^#]\\)/\\1/' cf.main && CFINPUTS=$PWD cfagent -p"
        ),
    );
    let push = lab.sh("master", "cfrun -- --inform");
    assert_eq!(push.code, 0, "{}", push.all());
    says(&push, "client[1-2]");
    says(&push, "/etc/motd");
    for host in ["client1", "client2"] {
        assert_eq!(lab.read(host, "/etc/motd"), "golden\n");
    }
    let talk = lab.sh("master", "cfrun -v -- --verbose");
    assert_eq!(talk.code, 0, "{}", talk.all());
    assert!(
        talk.all().len() > push.all().len(),
        "more is said with -v and --verbose"
    );

    // The server starts at boot.
    lab.kill("client1");
    lab.boot("client1");
    lab.ok("master", "cfrun --exit-status client1 -- --inform");
    lab.ok("client1", "/sbin/init.d/cfservd stop");
    let away = lab.sh("master", "cfrun --exit-status client1 -- --inform");
    assert_ne!(away.code, 0, "a client that does not answer");
    says(&away, "client1.lab.example.com");
}

#[test]
fn cron_line_runs_the_agent() {
    let Some(lab) = support::lab_site::up(1) else { return };
    support::lab_site::actions(&lab, "shellcommands:\n  from_cfexecd::\n    \"/bin/echo hourly\"\n");
    lab.ok("client1", "/var/opt/dsau/cfengine/bin/cfexecd -F");
    let said = lab.read("client1", "/var/opt/dsau/cfengine/outputs/previous");
    assert!(said.contains("hourly"), "{said}");
    let listed = lab.ok("client1", "stat -c '%a %n' /var/opt/dsau/cfengine/outputs/cf_*");
    assert!(
        listed.starts_with("600 /var/opt/dsau/cfengine/outputs/cf_client1_lab_example_com_"),
        "{listed}"
    );

    // The example `cron` of cf.main adds the line to root's crontab.
    lab.ok(
        "master",
        &format!(
            "cd {INPUTS} && sed -i '/^## Example cron/,/^$/s/^#\\([^#]\\)/\\1/' cf.main && CFINPUTS=$PWD cfagent -p"
        ),
    );
    support::lab_site::converge(&lab, "client1");
    assert!(
        lab.read("client1", "/var/spool/cron/crontabs/root")
            .contains("0 * * * * /var/opt/dsau/cfengine/bin/cfexecd -F\n")
    );
}

#[test]
fn cfexecd_follows_schedule_and_mails() {
    let Some(lab) = support::lab_site::up(1) else { return };
    lab.write(
        "client1",
        "/usr/sbin/sendmail",
        "#!/bin/sh\n{ echo \"args: $*\"; cat; } >>/var/mail/sent\n",
    );
    lab.ok("client1", "chmod 755 /usr/sbin/sendmail");
    lab.ok(
        "master",
        &format!("sed -i 's/EmailMaxLines *= ( 0 )/EmailMaxLines = ( 2 )/; s/Min00_05/any/' {INPUTS}/cfagent.conf"),
    );
    support::lab_site::actions(
        &lab,
        "shellcommands:\n  scheduled_run::\n    \"/bin/echo one\"\n    \"/bin/echo two\"\n    \"/bin/echo three\"\n",
    );
    support::lab_site::converge(&lab, "client1");
    assert!(lab.ok("client1", "cfexecd -p").contains("schedule = ( any )"));
    lab.ok("client1", "cfexecd -q");
    lab.wait("client1", "grep -q truncated /var/mail/sent");
    let mail = lab.read("client1", "/var/mail/sent");
    assert!(
        mail.contains("To: root@localhost\nSubject: (client1.lab.example.com/10.78.1.2)\n"),
        "{mail}"
    );
    assert!(
        mail.contains("one") && mail.contains("two") && !mail.contains("three"),
        "{mail}"
    );
    // One daemon per host. SIGTERM ends it, and the line of cron finds that the last run was recent.
    assert!(lab.sh("client1", "cfexecd").err.contains("is already running"));
    assert!(lab.sh("client1", "cfexecd -F").err.contains("five minutes"));
    lab.ok("client1", "kill $(cat /var/opt/dsau/cfengine/cfexecd.pid)");
    lab.wait(
        "client1",
        "! pgrep cfexecd && ! [ -e /var/opt/dsau/cfengine/cfexecd.pid ]",
    );
    // A manual run is not scheduled and prints nothing, so there is no second mail.
    lab.ok("client1", "sleep 1; cfexecd -F -K");
    assert_eq!(lab.ok("client1", "grep -c ^To: /var/mail/sent"), "1\n");
}
