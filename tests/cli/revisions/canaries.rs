//! Each change of a rollout has its own first host.

use super::*;

/// Of five clients, the last three are database servers.
const GROUPS: &str = "classes: db = ( IPRange(127.0.0.4-6) )\n";

/// Runs a rollout that must succeed, and returns its batches without `127.0.0.`.
fn roll_out(site: &Site, sizes: &str) -> String {
    let output = site.cfrun(&["--no-check", "--batch", sizes]).success();
    let said = String::from_utf8_lossy(&output.get_output().stderr).replace("127.0.0.", "");
    let batches = said.lines().filter(|line| line.starts_with("cfrun: batch "));
    Vec::from_iter(batches.map(|line| line.rsplit(": ").next().unwrap())).join(" ")
}

fn set_rules(site: &Site, rules: &str) {
    site.write("inputs/cfagent.conf", &format!("{STRICT}{GROUPS}{rules}"));
}

#[test]
fn each_change_is_proved_on_one_host() {
    let site = Site::strict(5, GROUPS);
    let mut round = 0;
    let mut batches = |change: &dyn Fn(&Site)| {
        round += 1;
        site.write(MOTD, &round.to_string());
        change(&site);
        roll_out(&site, "1,100%")
    };
    let (one_kind, two_kinds) = ("2 [3-6]", "2 [3-4] [5-6]");
    assert_eq!(batches(&|_| ()), one_kind);
    assert_eq!(
        batches(&|site| site.write("master_files/db/etc/db.conf", "x")),
        two_kinds
    );
    assert_eq!(
        batches(&|site| site.write("master_files/all/name.cftemplate", "{{host}}")),
        one_kind
    );
    assert_eq!(batches(&|site| site.write("README", "x")), one_kind);
    assert_eq!(batches(&|site| set_rules(site, "# A comment\n")), one_kind);
    assert_eq!(batches(&|site| site.write("values/all.toml", "a = 1")), two_kinds);
    assert_eq!(batches(&|site| set_rules(site, "directories: db:: /srv/db")), two_kinds);
    assert_eq!(
        batches(&|site| set_rules(site, "\n\ndirectories: db:: /srv/db any:: /srv/all")),
        one_kind
    );
    // The new motd has consequences only on some hosts.
    for rule in [
        "services: db:: app watch=/motd",
        "shellcommands: db.motd_changed:: \"/bin/true\"",
    ] {
        batches(&|site| set_rules(site, rule));
        assert_eq!(batches(&|_| ()), two_kinds, "{rule}");
    }
    let copy = format!(
        "copy: db:: {} dest=/etc/x server=master",
        site.path("templates/x").display()
    );
    batches(&|site| set_rules(site, &copy));
    assert_eq!(batches(&|site| site.write("templates/x", "x")), two_kinds);
}

#[test]
fn first_batch_has_one_host_only_on_a_strict_site() {
    for (site, batches) in [(Site::strict(3, ""), "2 [3-4]"), (Site::staged(3), "[2-3] 4")] {
        site.write(MOTD, "two");
        assert_eq!(roll_out(&site, "2"), batches);
    }
}

#[test]
fn untested_change_is_not_released() {
    let mut site = Site::strict(4, GROUPS);
    for off in [1, 2, 3] {
        site.clients[off].kill();
    }
    site.write(MOTD, "two");
    site.write("master_files/db/etc/db.conf", "x");
    let rollout = site.cfrun(&["--no-check", "--batch", "1"]).code(1);
    rollout.stderr(contains(
        "not released to 127.0.0.[4-5]: no host has tested master_files/db/etc/db.conf",
    ));
    assert_eq!(site.motds(), ["two", "two", "one", "one"]);
    site.cfrun(&["--history"])
        .stdout(contains("revision 2 on 127.0.0.[2-3]\n"));
    site.clients[2].again();
    site.cfrun(&["--no-check", "--batch", "1"]).success();
    assert_eq!(site.motds(), ["two"; 4]);
}
