//! Staging and rollouts with real agents. `rollout-mistakes` and `rollout-faults` in `tests/scenarios` try more, and take longer.

use support::lab::Lab;
use support::lab_site::{FILES, INPUTS};

const POLICY: &str = r#"
classes: any:: web = ( client1 )
shellcommands: etc_site_nft_changed:: "/usr/sbin/nft -f /etc/site.nft"
"#;

fn golden(lab: &Lab, path: &str, text: &str) {
    lab.ok(
        "master",
        &format!("install -D -m 644 /dev/stdin {FILES}/{path} <<'END'\n{text}\nEND"),
    );
}

/// The content of a file on the master and the clients; `-` where it is missing.
fn everywhere(lab: &Lab, path: &str) -> [String; 3] {
    ["master", "client1", "client2"]
        .map(|host| lab.ok(host, &format!("cat {path} 2>/dev/null || echo -")).trim().into())
}

#[track_caller]
fn stops(lab: &Lab, texts: &[&str]) {
    let ran = lab.sh("master", "cfrun --batch 1 --confirm-timeout 3");
    assert!(
        ran.code == 1 && texts.iter().all(|text| ran.all().contains(text)),
        "{}",
        ran.all()
    );
    assert_eq!(everywhere(lab, "/etc/release"), ["two"; 3]);
}

#[test]
fn bad_change_stops_at_the_first_host() {
    testkit::needs!("nft");
    let Some(lab) = Lab::trusted(3) else { return };
    golden(&lab, "all/etc/release", "one");
    golden(&lab, "all/etc/site.nft", "flush ruleset");
    lab.ok("master", "csync_wizard --enable files --enable staging client1 client2");
    lab.ok(
        "master",
        &format!("cat >>{INPUTS}/cf.main <<'END'{POLICY}END\ncfrun --exit-status"),
    );

    golden(&lab, "all/etc/release", "two");
    golden(&lab, "web/etc/key", "secret");
    let preview = lab.ok("master", "cfrun --preview --exit-status");
    assert!(preview.contains("+two") && preview.contains("/etc/key"), "{preview}");
    lab.ok(
        "master",
        "cfrun --exit-status @web && cfagent -q && ssh client2 /opt/dsau/sbin/cfagent -q",
    );
    assert_eq!(everywhere(&lab, "/etc/release"), ["one", "two", "one"]);
    lab.ok("master", "cfrun --exit-status --batch 1");
    assert_eq!(everywhere(&lab, "/etc/release"), ["two"; 3]);
    assert_eq!(everywhere(&lab, "/etc/key"), ["-", "secret", "-"]);
    let claim = lab.sh("client2", "cfagent -q -Dweb --exit-status");
    assert!(claim.code == 1 && claim.all().contains("denied"), "{}", claim.all());

    golden(&lab, "all/etc/release", "three");
    golden(&lab, "all/etc/new", "new");
    golden(&lab, "all/etc/site.nft", "typo");
    lab.ok("client1", "nft add table inet marker");
    stops(&lab, &["syntax error", "2 hosts were not touched"]);
    // The command has run again with the old file, which flushes all tables.
    assert_eq!(lab.ok("client1", "nft list tables").trim(), "");
    assert_eq!(everywhere(&lab, "/etc/new"), ["-"; 3]);

    let rule = format!("ip saddr {} drop", lab.address("master"));
    let table = format!("table inet site {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}");
    golden(&lab, "all/etc/site.nft", &table);
    stops(&lab, &["client1.lab.example.com: back on the previous revision"]);
    lab.ok("master", "cfrun --rollback --exit-status");
    assert_eq!(everywhere(&lab, "/etc/release"), ["two"; 3]);
}

/// A master with staging and two clients, which have `two` in /etc/release.
fn staged_site() -> Option<Lab> {
    let lab = Lab::trusted(3)?;
    golden(&lab, "all/etc/release", "two");
    lab.ok(
        "master",
        "csync_wizard --enable files --enable staging client1 client2 && cfrun --exit-status",
    );
    Some(lab)
}

#[test]
fn host_must_still_fetch() {
    let Some(lab) = staged_site() else { return };
    for (edit, text) in [
        (
            "'/^ *master_cfinput/s,/inputs,/input,' update.conf",
            "can no longer fetch the policy",
        ),
        (
            "'s/exclude=\\.\\*$/exclude=*.*/' update.conf",
            "update.conf no longer fetches",
        ),
        (
            "'$a deny: any:: /var/opt/dsau/cfengine_master client2.lab.example.com' cfservd.conf",
            "no longer serves client2",
        ),
    ] {
        golden(&lab, "all/etc/release", "three");
        lab.ok("master", &format!("cd {INPUTS} && sed -i {edit}"));
        stops(&lab, &[text, "back on the previous revision"]);
        lab.ok("master", "cfrun --rollback --exit-status");
    }
}

#[test]
fn daily_command_is_tried_by_each_rollout_until_it_succeeds() {
    let Some(lab) = staged_site() else { return };
    let rule = "shellcommands: client1:: \"/bin/grep -q good /etc/release\" ifelapsed=1440";
    lab.ok("master", &format!("echo '{rule}' >>{INPUTS}/cf.main"));
    for text in ["bad", "worse"] {
        golden(&lab, "all/etc/release", text);
        stops(&lab, &["/bin/grep"]);
    }
    golden(&lab, "all/etc/release", "good");
    lab.ok("master", "cfrun --batch 1");
    assert_eq!(everywhere(&lab, "/etc/release"), ["good"; 3]);
}

#[test]
fn first_batch_has_a_changed_host() {
    let Some(lab) = staged_site() else { return };
    golden(&lab, "client2/etc/own", "x");
    let said = lab.ok("master", "cfrun --batch 1,100% 2>&1");
    assert!(
        said.contains("batch 1 of 2: client2") && said.contains("revision 3: 3 hosts: 3 done"),
        "{said}"
    );
}

#[test]
fn terminal_shows_each_change_once() {
    testkit::needs!("script");
    let Some(lab) = staged_site() else { return };
    let rule = "shellcommands: etc_release_changed:: \"/bin/echo reloaded\"";
    lab.ok("master", &format!("echo '{rule}' >>{INPUTS}/cf.main"));
    golden(&lab, "all/etc/release", "three");
    for (command, texts) in [
        (
            "cfrun",
            [
                "/etc/release: content updated",
                "+three",
                "    reloaded",
                "revision 3: 3 hosts: 3 done",
            ],
        ),
        (
            "cfrun --rollback",
            [
                "from revision 3 to",
                "/etc/release: reverted",
                "not undone: command /bin/echo reloaded",
                "rollback to revision",
            ],
        ),
    ] {
        let shown = lab.ok("master", &format!("script -qec '{command}' /dev/null"));
        let is_once = |text: &&str| shown.matches(text).count() == 1;
        assert!(
            texts.iter().all(is_once) && is_once(&"client[1-2],master changed:") && !shown.contains("Hailing"),
            "{shown}"
        );
    }
}
