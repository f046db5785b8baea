//! The daily work with a site: what a push did, what failed where and why, how all hosts are, and the way back.

use support::lab::{DOMAIN, Lab};
use support::lab_site::{self as site, FILES, INPUTS};

fn motd(lab: &Lab, text: &str) {
    lab.write("master", &format!("{FILES}/etc/motd"), text);
}

const MOTD: &str =
    "copy:\n any::\n  $(master_files)/etc/motd dest=/etc/motd server=$(policyhost) type=checksum mode=644\n";
const BROKEN: &str = "files:\n client2::\n  /nowhere/at/all mode=600 action=fixplain\n\
                      copy:\n client2::\n  $(master_files)/missing dest=/etc/missing server=$(policyhost)\n";

#[test]
fn failed_promises_are_told_with_host_rule_and_reason() {
    let Some(lab) = site::up(3) else { return };
    motd(&lab, "one\n");
    site::actions(&lab, &format!("{MOTD}{BROKEN}"));
    let pushed = lab.sh("master", "cfrun --exit-status --summary");
    assert_eq!(pushed.code, 1, "{}", pushed.all());
    assert!(
        pushed.err.contains("3 hosts: 2 done (2 changed), 1 failed"),
        "{}",
        pushed.all()
    );
    assert!(pushed.err.contains("cf.main:"), "{}", pushed.all());
    assert!(
        pushed.err.contains(&format!("1 of 3 hosts failed: client2.{DOMAIN}")),
        "{}",
        pushed.all()
    );
    // The mode of a new copy is no news.
    assert!(!pushed.out.contains("had permission 600"), "{}", pushed.all());
    // Equal output stands once, with its hosts.
    assert!(pushed.out.contains("Hailing client[1,3] "), "{}", pushed.all());
    let json = lab.ok("master", "cfrun --json 'client[1-2]'");
    let hosts: Vec<serde_json::Value> = json.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(hosts.iter().all(|line| line["host"].is_string()), "{json}");
    let failed = |line: &&serde_json::Value| line["event"] == "result" && line["failed"] != 0;
    assert_eq!(hosts.iter().filter(failed).count(), 1, "{json}");
    // The master knows the same from the reports of its clients.
    let fleet = lab.ok("master", "cfshow --fleet");
    assert!(fleet.contains("1 failing  client2."), "{fleet}");
    // A client has the list of hosts, but is no master.
    let stranger = lab.sh("client1", "cfrun");
    assert_eq!(stranger.code, 1, "{}", stranger.all());
    assert_eq!(stranger.err.matches("not the master").count(), 1, "{}", stranger.all());
}

#[test]
fn push_is_listed_and_rolled_back() {
    let Some(lab) = site::up(2) else { return };
    motd(&lab, "one\n");
    site::actions(&lab, MOTD);
    lab.ok("master", "cfrun --exit-status");
    motd(&lab, "two\n");
    let reload = "  define=motd_changed\nshellcommands:\n motd_changed::\n  \"/bin/echo told\"\n";
    site::actions(&lab, &format!("{MOTD}{reload}"));
    // The new policy is evaluated, with what follows from it, and nothing changes.
    let preview = lab.sh("master", "cfrun --preview");
    assert!(
        preview.out.starts_with("client[1-2] would change:\n"),
        "{}",
        preview.all()
    );
    assert!(
        preview.out.contains("+two") && preview.out.contains("/bin/echo told"),
        "{}",
        preview.all()
    );
    assert!(preview.err.contains("2 of 2 would change"), "{}", preview.all());
    assert_eq!(lab.read("client1", "/etc/motd"), "one\n");
    lab.ok("master", "cfrun --exit-status");
    assert_eq!(lab.read("client1", "/etc/motd"), "two\n");
    // Of the policy files, those are shown whose effects are not.
    let edit = format!("cd {INPUTS}; cp * /root; echo '# nothing' >>cf.main; sed -i 's/( 100 )/( 200 )/' cfservd.conf");
    let preview = lab.ok(
        "master",
        &format!("{edit}; cfrun --preview; cp /root/cf.main /root/cfservd.conf ."),
    );
    assert!(
        preview.starts_with("client[1-2] would change:\n") && preview.contains("+   MaxConnections = ( 200 )"),
        "{preview}"
    );
    assert!(!preview.contains("nothing"), "{preview}");
    let history = lab.ok("master", "cfrun --history");
    assert!(
        history
            .lines()
            .nth(1)
            .unwrap()
            .contains("M master_files/etc/motd; 2 hosts: 2 done"),
        "{history}"
    );
    let diff = lab.ok("master", "cfrun --history 2");
    assert!(diff.contains("-one\n+two\n"), "{diff}");
    lab.ok("master", "cfrun --rollback --exit-status");
    for host in ["client1", "client2"] {
        assert_eq!(lab.read(host, "/etc/motd"), "one\n");
    }
    let broken = lab.sh("master", &format!("echo 'copy' >>{INPUTS}/cf.main; cfrun"));
    assert_eq!(broken.code, 3, "{}", broken.all());
    lab.ok("master", "cfrun --rollback 3 --exit-status");
}

#[test]
fn golden_files_are_explained_and_named_when_they_go() {
    let Some(lab) = site::up(1) else { return };
    lab.write("master", &format!("{FILES}/all/etc/app"), "x\n");
    lab.ok(
        "master",
        &format!(
            "csync_wizard --enable files; cd {INPUTS}/..; git init -q; git add -A; \
             git -c user.name=a -c user.email=a@example.com commit -qm 'Keep the app'; GIT_DIR=. cfrun --exit-status"
        ),
    );
    let why = lab.ok("client1", "cfagent --explain /etc/app");
    assert!(why.contains("master_files/all/etc/app on every machine"), "{why}");
    let history = lab.ok("master", "cfrun --history");
    assert!(history.contains(" Keep the app]"), "{history}");
    let gone = lab.sh("master", &format!("rm {FILES}/all/etc/app; cfrun"));
    let told =
        "removed here, but clients keep their copies unless the rule has purge=true:\n  master_files/all/etc/app\n";
    assert!(gone.err.contains(told), "{}", gone.all());
    // A master that was set up by hand is not in cfrun.hosts.
    let fleet = lab.ok("master", "cfshow --fleet");
    assert!(fleet.contains("run 'cfagent' on it"), "{fleet}");
    lab.ok("master", "cfagent --no-splay");
    let fleet = lab.ok("master", "cfshow --fleet");
    assert!(fleet.contains("2 in sync"), "{fleet}");
    // Another user cannot read the policy, and must not hear that it is fine.
    let other = lab.sh("master", "setpriv --reuid nobody --clear-groups cfagent -p");
    assert!(
        other.code == 1 && other.err.contains("run this as root"),
        "{}",
        other.all()
    );
}

#[test]
fn groups_and_classes_select_and_owners_keep_their_names() {
    let Some(lab) = site::up(3) else { return };
    let reversed = "useradd -u 2001 other; useradd -u 2002 deploy";
    lab.ok(
        "master",
        "useradd -u 2001 deploy; mkdir -p /etc/dsau/groups.d; echo 'web: client[1-2]' >/etc/dsau/groups.d/own.groups",
    );
    for host in ["client1", "client2", "client3"] {
        lab.ok(host, reversed);
    }
    motd(&lab, "one\n");
    lab.ok("master", &format!("chown deploy {FILES}/etc/motd"));
    // By name where there is one here; a number that no user has stays.
    let tree = "mkdir -p tree/dir; cd tree; touch own group number; ln -s own link; chown deploy own dir; chown -h deploy link; \
                chown :deploy group; chown 4242:4243 number";
    lab.ok("master", &format!("cd {FILES}; {tree}"));
    let copied = "  $(master_files)/tree dest=/srv/tree r=inf server=$(policyhost)\n";
    site::actions(
        &lab,
        &format!("classes:\n web_servers = ( client1 client3 )\n{MOTD}{copied}"),
    );
    let push = |words: &str| {
        lab.sh("master", &format!("cfrun --exit-status --summary {words}"))
            .all()
    };
    let changed = |push: &str, text: &str| assert!(push.contains(text), "{push}");
    changed(&push("@web"), "2 hosts: 2 done (2 changed)");
    assert_eq!(
        lab.ok(
            "client1",
            "cd /srv/tree; stat -c '%n %U %G' /etc/motd own dir group; stat -c '%n %u %g' number"
        ),
        "/etc/motd deploy root\nown deploy root\ndir deploy root\ngroup root deploy\nnumber 4242 4243\n"
    );
    // The policy decides who is a web server: client2 has nothing to do, client3 is new.
    motd(&lab, "two\n");
    changed(&push("-- -- web_servers"), "2 changed");
    assert_eq!(lab.read("client2", "/etc/motd"), "one\n");
    assert_eq!(lab.read("client3", "/etc/motd"), "two\n");
    changed(&push("@web_servers"), "0 failed");
    let undone = lab.sh("client3", "cfagent --undo last");
    assert!(
        undone.err.contains("if the master still has this change"),
        "{}",
        undone.all()
    );
}
