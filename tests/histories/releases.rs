//! Built releases and downloads in the situations that the search has no steps for. The service `crm` runs `/opt/crm`.
//!
//! The preview of a fresh host needs the real root: in a user namespace, `/proc/self` is a link of an unknown user, and is not followed.

use std::fs;

use serde_json::Value;

use crate::namespace;
use crate::site::{HOSTS, Output, SnapshotSite};
use crate::tree::{Files, Tree};
use crate::world::parse_log;

const SERVICE: &str = "services: any:: crm watch=/opt/crm watch=/srv/crm onchange=restart health=\"/srv/bin/step health crm\" \
    healthtimeout=1 settle=0 drain=\"/srv/bin/step drain crm\" undrain=\"/srv/bin/step undrain crm\"";
pub const BUILT: &str = "releases: any:: /opt/crm build=\"/srv/bin/step compile crm\" shared=uploads";
pub const MIGRATE: &str = "migrate=\"/srv/bin/step migrate crm\"";

/// A command that waits while the test wants it to.
pub const HOLD: &str = "test ! -e /srv/hold || touch /srv/held; while test -e /srv/hold; do sleep 0.1; done";

pub struct Case {
    pub site: SnapshotSite,
}

pub fn with_site(test: impl FnOnce(&mut Case)) {
    namespace::run(|| {
        let site = SnapshotSite::new(&Tree::initial());
        site.remove("master_files/all/opt/shop.cfdownload");
        site.remove("master_files/all/opt/erp.cfdownload");
        test(&mut Case { site });
    });
}

impl Case {
    pub fn rules(&self, rules: &str) {
        self.site.write("inputs/cf.main", &format!("{rules}\n{SERVICE}"));
    }

    pub fn release(&self, version: &str, members: &[(&str, &str)], keys: &str) {
        let mut files = Files::from([("version".into(), version.into())]);
        files.extend(members.iter().map(|(path, text)| (path.to_string(), text.to_string())));
        let text = fs::read_to_string(self.site.download(version, &files, keys)).unwrap();
        self.site.write("master_files/all/opt/crm.cfdownload", text.trim_end());
    }

    pub fn cfrun(&self, args: &[&str]) -> Output {
        self.site.on_master("cfrun", &[&["--exit-status"], args].concat())
    }

    #[track_caller]
    pub fn push(&self, args: &[&str]) -> String {
        let output = self.cfrun(args);
        assert_eq!(output.status, 0, "{}", output.text);
        output.text
    }

    #[track_caller]
    pub fn fails(&self, args: &[&str], message: &str) {
        let output = self.cfrun(args);
        assert!(output.status != 0 && output.text.contains(message), "{}", output.text);
    }

    pub fn run(&self, host: usize) -> Output {
        self.site.cfagent(host, &["--no-splay", "--exit-status"])
    }

    #[track_caller]
    pub fn on(&self, host: usize, line: &str) -> String {
        let output = self.site.shell(host, line);
        assert_eq!(output.status, 0, "{line}: {}", output.text);
        output.text.trim_end().into()
    }

    /// What the commands and the service of a host have done since the last call.
    pub fn steps(&self, host: usize) -> String {
        let events = parse_log(&self.site.take_log(host));
        Vec::from_iter(
            events
                .into_iter()
                .map(|event| event.action)
                .filter(|action| action != "call"),
        )
        .join(" ")
    }

    pub fn loaded(&self, host: usize) -> String {
        self.site.loaded(host, "crm").unwrap()["/opt/crm/version"].clone()
    }

    /// The state of a host in the overview.
    pub fn state(&self, host: usize) -> String {
        let output = self.site.on_master("cfshow", &["--fleet", "--json"]);
        let mut lines = output
            .text
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let line = lines.find(|line| line["host"] == *self.site.address(host)).unwrap();
        line["state"].as_str().unwrap().into()
    }

    /// Pushes in the background until a step of the first host has begun to [`HOLD`], and then kills cfrun.
    pub fn interrupt(&self, args: &[&str]) {
        self.on(0, "touch /srv/hold");
        let mut cfrun = self.site.start_cfrun(args);
        support::wait_for("the step", || self.site.on_host(0, "/srv/held").exists());
        cfrun.kill().unwrap();
        cfrun.wait().unwrap();
        self.on(0, "rm /srv/held");
    }

    pub fn leftovers(&self) -> String {
        self.site.cfagent(0, &["--leftovers"]).text
    }
}

#[test]
fn release_is_built_migrated_and_then_switched() {
    with_site(|case| {
        case.rules(&format!("{BUILT} {MIGRATE}"));
        case.release("v1", &[], "");
        case.push(&[]);
        assert_eq!(case.steps(0), "compile migrate start undrain");

        case.release("v2", &[], "");
        case.site.write("master_files/all/srv/crm/conf", "v2");
        let preview = case.push(&["--preview"]);
        assert!(
            preview.contains("built release") && preview.contains("migrated to release"),
            "{preview}"
        );
        assert_eq!(case.steps(0), "");
        case.push(&[]);
        assert_eq!(case.steps(0), "compile migrate drain restart undrain");

        case.site.write("master_files/all/srv/crm/conf", "v3");
        case.site.write("master_files/all/opt/crm/conf/added", "v3");
        case.push(&[]);
        assert_eq!(case.steps(0), "drain restart undrain");
        case.site.remove("master_files/all/opt/crm/conf/added");
        case.push(&[]);
        case.on(0, "test ! -e /opt/crm/conf/added");

        // An older release comes again without a build or a migration, and the oldest ones go.
        case.steps(0);
        case.release("v1", &[], "");
        case.push(&[]);
        assert_eq!(case.steps(0), "drain restart undrain");
        for version in ["v3", "v4", "v5", "v6"] {
            case.release(version, &[], "");
            case.push(&[]);
        }
        assert_eq!(
            case.on(0, "cat /opt/crm.releases/*/version | sort | xargs"),
            "v1 v3 v4 v5 v6"
        );
    });
}

#[test]
fn migration_has_one_first_host() {
    with_site(|case| {
        case.rules(&format!(
            "{BUILT} migrate=\"test ! -e /srv/broken && /srv/bin/step migrate crm\""
        ));
        case.release("v1", &[], "");
        case.push(&[]);
        case.on(0, "touch /srv/broken");
        case.release("v2", &[], "");
        case.steps(1);
        case.fails(&[], "the migration failed");
        assert_eq!(case.run(1).status, 0);
        assert_eq!(case.steps(1), "");
        assert_eq!(HOSTS.map(|host| case.loaded(host)), ["v1"; 2]);

        // The host that was off catches up, and migrates only to the newest release.
        case.on(0, "rm /srv/broken");
        case.site.stop(1);
        case.cfrun(&["--allow-stopped"]);
        case.release("v3", &[], "");
        case.push(&["--allow-stopped", &case.site.address(0)]);
        let output = case.run(1);
        assert!(output.text.contains("the migration is skipped"), "{}", output.text);
        assert_eq!(case.steps(1), "compile drain restart undrain");
        case.cfrun(&["--allow-stopped"]);
        case.run(1);
        assert_eq!(case.steps(1), "compile migrate drain restart undrain");
        assert_eq!(case.loaded(1), "v3");
    });
}

#[test]
fn release_that_follows_a_hotfix_is_migrated() {
    with_site(|case| {
        case.rules(&format!("{BUILT} {MIGRATE}"));
        case.release("v1", &[], "");
        case.push(&[]);
        // Another path has the next release first, as a group for staging would.
        let next = case
            .site
            .download("v2", &Files::from([("version".into(), "v2".into())]), "");
        let text = fs::read_to_string(next).unwrap();
        case.site
            .write("master_files/all/opt/staging.cfdownload", text.trim_end());
        case.push(&[]);
        case.release("hotfix", &[], "");
        case.push(&[]);

        case.steps(0);
        case.site.write("master_files/all/opt/crm.cfdownload", text.trim_end());
        case.push(&[]);
        assert_eq!(case.steps(0), "compile migrate drain restart undrain");
        case.push(&["--rollback"]);
        assert_eq!(case.steps(0), "drain restart undrain");
    });
}

#[test]
fn failed_build_is_tried_again_with_its_settings() {
    with_site(|case| {
        let rule = "releases: any:: /opt/crm environment=/srv/crm/environment build=\"test ! -e /srv/down && printenv COLOR >color\"";
        case.rules(rule);
        case.site.write("master_files/all/srv/crm/environment", "COLOR=red");
        case.release("v1", &[], "");
        case.push(&[]);
        case.steps(0);

        case.on(0, "touch /srv/down");
        case.site
            .write("master_files/all/srv/crm/environment", "COLOR='dark blue'");
        case.release("v2", &[], "");
        case.fails(&[], "the build failed");
        assert_ne!(case.run(0).status, 0);
        assert_eq!(case.steps(0), "");
        assert_eq!(
            case.on(0, "cat /srv/crm/environment /opt/crm.releases/*/version"),
            "COLOR=red\nv1"
        );

        case.on(0, "rm /srv/down");
        assert_eq!(case.run(0).status, 0);
        assert_eq!(case.on(0, "cat /opt/crm/color"), "dark blue");
        assert_eq!(case.steps(0), "drain restart undrain");
    });
}

#[test]
fn rejected_release_is_not_tried_in_each_run() {
    with_site(|case| {
        case.rules(BUILT);
        case.release("v1", &[], "");
        case.push(&[]);
        case.release("bad", &[], "");
        case.site.write("master_files/all/srv/crm/conf", "v2");
        case.fails(&[], "health check failed");
        case.steps(0);
        assert_ne!(case.run(0).status, 0);
        assert_eq!(case.steps(0), "");
        assert_eq!(case.loaded(0), "v1");
    });
}

#[test]
fn damage_is_repaired_or_reported() {
    with_site(|case| {
        case.rules("releases: any:: /opt/crm shared=uploads build=\"echo built >lock && /srv/bin/step compile crm\"");
        case.release("v1", &[("lock", "delivered"), ("code", "good")], "");
        case.push(&[]);
        assert_eq!(case.leftovers(), "");
        case.steps(0);

        case.on(0, "echo kept >/opt/crm/uploads/file; echo edited >/opt/crm/code");
        assert!(case.run(0).text.contains("/opt/crm/code: changed after the build"));
        assert!(case.leftovers().contains("/opt/crm/code"));
        case.on(0, "rm -r $(readlink /opt/crm)");
        assert_eq!(case.run(0).status, 0);
        assert_eq!(case.steps(0), "compile drain restart undrain");
        assert_eq!(case.leftovers(), "");

        case.on(0, "rm /opt/crm/uploads; ln -sfn /srv /opt/crm");
        assert_eq!(case.run(0).status, 0);
        assert_eq!(case.on(0, "cat /opt/crm/code /opt/crm/uploads/file"), "good\nkept");

        // Without its record, the release in use must not be removed for a new build.
        case.on(
            0,
            "rm $DSAU_ROOT/var/opt/dsau/cfengine/state/releases; touch /opt/crm/mark",
        );
        assert_eq!(case.run(0).status, 0);
        case.on(0, "test -e /opt/crm/mark");
    });
}

#[test]
fn plain_download_is_taken_over_and_comes_back() {
    with_site(|case| {
        case.rules("");
        case.release("v1", &[("uploads/readme", "seed"), ("old", "code")], "");
        case.push(&[]);
        case.on(0, "echo kept >/opt/crm/uploads/file");

        case.rules(BUILT);
        case.release("bad", &[], "");
        case.fails(&[], "health check failed");
        assert_eq!(
            case.on(0, "test ! -L /opt/crm; cat /opt/crm/old /opt/crm/uploads/file"),
            "code\nkept"
        );
        case.push(&["--rollback"]);

        case.rules(BUILT);
        case.release("v2", &[("uploads/readme", "other")], "");
        case.push(&[]);
        assert_eq!(case.on(0, "test -L /opt/crm; cat /opt/crm/uploads/*"), "kept\nseed");
        assert!(case.leftovers().contains("/opt/crm.releases/original"));

        case.rules("");
        case.fails(&[], "its rule in releases: is gone");
        case.push(&["--rollback"]);
        case.push(&["--rollback"]);
        assert_eq!(
            case.on(0, "test ! -L /opt/crm; cat /opt/crm/old /opt/crm/uploads/file"),
            "code\nkept"
        );
        assert_eq!(case.loaded(0), "v1");
        assert_eq!(case.run(0).status, 0);
    });
}

#[test]
fn foreign_link_serves_for_the_way_back() {
    with_site(|case| {
        case.site.remove("master_files/all/opt/crm.cfdownload");
        case.site.write("inputs/cf.main", "directories: any:: /srv/crm");
        case.site.remove("master_files/all/opt/crm/conf/joined");
        case.push(&[]);
        let layout = "rm -rf /opt/crm; mkdir -p /opt/cap/releases/1 /opt/cap/shared/uploads; echo kept >/opt/cap/shared/uploads/file
            echo v0 >/opt/cap/releases/1/version; ln -s ../../shared/uploads /opt/cap/releases/1; ln -s cap/releases/1 /opt/crm";
        case.on(0, layout);
        case.on(
            1,
            "mkdir -p /opt/crm/uploads /opt/crm.shared/uploads; touch /opt/crm/uploads/a /opt/crm.shared/uploads/b",
        );

        case.rules(&format!(
            "{BUILT} files: any:: /opt/crm/uploads mode=700 action=fixdirs"
        ));
        case.release("v1", &[], "");
        case.fails(&[], "merge the first into the second");
        case.on(1, "test -e /opt/crm/uploads/a && test -e /opt/crm.shared/uploads/b");
        assert_eq!(case.on(0, "cat /opt/crm/version /opt/crm/uploads/file"), "v1\nkept");
        assert!(case.leftovers().contains("/opt/cap/releases/1"));
        assert_eq!(case.on(0, "stat -c %a /opt/cap/shared/uploads"), "700");
        case.cfrun(&["--rollback"]);
        assert_eq!(case.on(0, "cat /opt/crm/version /opt/crm/uploads/file"), "v0\nkept");
    });
}

#[test]
fn takeover_keeps_the_rows_and_the_privacy_of_a_running_database() {
    testkit::needs!("python3");
    with_site(|case| {
        case.rules("");
        case.release("v1", &[], "");
        case.push(&[]);
        // The program ends without a checkpoint, so that the rows are only in the log, as while it runs.
        let insert = "import os, sqlite3; db = sqlite3.connect('/opt/crm/db', isolation_level=None)
db.executescript('pragma journal_mode=wal; create table t (a); insert into t values (1), (2)'); os._exit(0)";
        case.on(
            0,
            &format!("python3 -c \"{insert}\"; chmod 750 /opt/crm; touch /opt/crm/plugin; test -s /opt/crm/db-wal"),
        );

        case.rules(&format!("{BUILT} sharedfile=db"));
        let preview = case.push(&["--preview"]);
        assert!(preview.contains("plugin"), "{preview}");
        case.push(&[]);
        let count =
            "import sqlite3; print(*sqlite3.connect('/opt/crm/db').execute('select count(*) from t').fetchone())";
        assert_eq!(case.on(0, &format!("python3 -c \"{count}\"")), "2");
        case.release("v2", &[], "");
        case.push(&[]);
        assert_eq!(case.on(0, "stat -Lc %a /opt/crm /opt/crm.shared"), "750\n750");
    });
}

#[test]
fn rules_of_files_reach_a_release_before_its_build() {
    testkit::needs!("root");
    with_site(|case| {
        case.on(1, "mkdir -p /opt/crm.shared/uploads");
        let rules = "releases: any:: /opt/crm shared=uploads build=\"stat -Lc %a . uploads key >modes\" migrate=\"touch uploads/db\"
            files: any:: /opt/crm mode=750 action=fixdirs
            /opt/crm/uploads mode=770 action=fixdirs
            /opt/crm/key mode=600 action=fixplain
            /opt/crm/modes mode=644 action=fixplain
            /opt/crm/optional mode=644 action=warnplain
            /opt/crm.shared/uploads/db mode=640 action=fixplain";
        case.rules(rules);
        case.site.write("master_files/all/opt/crm/key", "secret");
        case.release("v1", &[("uploads/seed", "seed")], "");
        case.push(&["--preview"]);
        case.push(&[]);
        for host in HOSTS {
            let modes = "cat /opt/crm/modes; cd /opt/crm.shared; stat -c %a . uploads/db; ls uploads";
            assert_eq!(
                case.on(host, &format!("({modes}) | xargs")),
                "750 770 600 750 640 db seed"
            );
        }

        case.steps(0);
        case.on(0, "chmod 777 /opt/crm/uploads /opt/crm/uploads/db /opt/crm/modes");
        assert_eq!(case.run(0).status, 0);
        assert_eq!(case.on(0, "stat -Lc %a /opt/crm/uploads"), "770");
        assert_eq!(case.steps(0), "");

        case.rules(&format!("{rules} /opt/crm/typo mode=600 action=fixplain"));
        case.release("v2", &[], "");
        case.fails(&[], "typo did not exist");
        assert_eq!(case.loaded(0), "v1");
    });
}

#[test]
fn preview_shows_each_migration() {
    testkit::needs!("root");
    with_site(|case| {
        case.rules(&format!("{BUILT} {MIGRATE}"));
        case.site.remove("master_files/all/opt/crm/conf/joined");
        for version in ["v1", "v2", "v3", "v4"] {
            if version == "v3" {
                case.site.write("master_files/all/opt/crm/conf/joined", "joined");
            }
            case.release(version, &[], "");
            let preview = case.push(&["--preview"]);
            assert!(preview.contains("migrated to release"), "{version}: {preview}");
            case.push(&[]);
            assert!(case.steps(0).contains("migrate"), "{version}");
        }
    });
}

#[test]
fn shared_file_may_be_saved_by_a_rename() {
    with_site(|case| {
        case.rules(&format!("{BUILT} sharedfile=settings"));
        case.release("v1", &[("settings", "first")], "");
        case.push(&[]);
        case.on(
            0,
            "sed -i s/first/second/ /opt/crm/settings; echo kept >/opt/crm/uploads/file",
        );

        case.rules("releases: any:: /opt/crm sharedfile=settings");
        case.release("v2", &[], "");
        case.push(&["--preview"]);
        case.push(&[]);
        assert_eq!(case.on(0, "cat /opt/crm/settings"), "second");
        assert!(case.leftovers().contains("/opt/crm.shared/uploads"));

        case.on(0, "sed -i s/second/third/ /opt/crm/settings");
        case.push(&["--rollback"]);
        assert_eq!(case.on(0, "cat /opt/crm/settings"), "third");
    });
}

#[test]
fn removed_application_keeps_its_code_and_loses_its_golden_files() {
    with_site(|case| {
        case.site.remove("master_files/all/opt/crm/conf/joined");
        case.rules("");
        case.site.write("master_files/all/opt/crm/key", "secret");
        case.release("v1", &[], "");
        case.push(&[]);
        case.rules(BUILT);
        for version in ["v2", "v3"] {
            case.release(version, &[], "");
            case.push(&[]);
        }

        case.site.write("inputs/cf.main", "directories: any:: /srv/crm");
        case.site.remove("master_files/all/opt/crm/key");
        case.site.remove("master_files/all/opt/crm.cfdownload");
        case.push(&[]);
        assert_eq!(
            case.on(0, "find /opt/crm.releases -name key; cat /opt/crm/version"),
            "v3"
        );
        let leftovers = case.leftovers();
        assert!(
            leftovers.contains("/opt/crm.shared: it has the data") && !leftovers.contains("changed"),
            "{leftovers}"
        );
        case.push(&["--rollback"]);
        assert_eq!(case.on(0, "cat /opt/crm/key"), "secret");
    });
}

#[test]
fn initial_members_belong_to_the_application() {
    with_site(|case| {
        let keys = "initial = ['/data', 'settings']";
        case.rules("");
        case.release(
            "v1",
            &[("data/db", "empty"), ("data/setup", "once"), ("settings", "sample")],
            keys,
        );
        case.push(&[]);
        case.on(0, "echo rows >/opt/crm/data/db; rm /opt/crm/data/setup");

        case.release(
            "bad",
            &[("data/db", "v2"), ("data/setup", "once"), ("data/new", "new")],
            keys,
        );
        case.fails(&[], "health check failed");
        case.push(&["--rollback"]);
        case.release("v3", &[], "");
        case.push(&[]);
        assert_eq!(
            case.on(0, "cd /opt/crm; ls data | xargs; cat data/db settings"),
            "db new\nrows\nsample"
        );

        case.rules(BUILT);
        case.release("v4", &[("data/db", "empty"), ("settings", "other")], keys);
        case.push(&[]);
        assert_eq!(
            case.on(0, "cd /opt/crm; test -L data; cat data/db settings"),
            "rows\nsample"
        );
    });
}

#[test]
fn members_have_the_time_of_their_push() {
    with_site(|case| {
        let times = |case: &Case, host| case.on(host, "cd /opt/crm; stat -c %y same version");
        case.rules("");
        case.release("v1", &[("same", "same")], "");
        case.push(&[&case.site.address(0)]);
        let first = times(case, 0);
        support::wait_for("the next second", || {
            case.on(0, "date +%s") != case.on(0, "stat -c %Y /opt/crm/version")
        });

        case.release("v2", &[("same", "same")], "");
        case.push(&["--batch", "1"]);
        assert_eq!(times(case, 0), times(case, 1));
        assert_eq!(times(case, 0).lines().next(), first.lines().next());
        assert!(times(case, 0).lines().last() > first.lines().last());

        case.steps(0);
        case.on(0, "touch /opt/crm/same");
        case.run(0);
        assert_eq!(case.steps(0), "");
    });
}

#[test]
fn download_copes_with_what_the_host_has() {
    testkit::needs!("root");
    with_site(|case| {
        case.on(0, "mkdir -p /opt/crm/lib; touch /opt/crm/lib/old.jar");
        case.rules("");
        let members = [
            ("lib/new.jar", "code"),
            ("cart/code", "code"),
            ("install/index", "setup"),
        ];
        case.release("v1", &members, "");
        assert!(case.push(&["--preview"]).contains("/opt/crm/lib/old.jar"));
        assert!(case.push(&[]).contains("/opt/crm/lib/old.jar"));

        case.rules("tidy: any:: /opt/crm/install pattern=* age=0 recurse=inf rmdirs=all");
        case.push(&[]);
        case.steps(0);
        case.run(0);
        assert_eq!(case.steps(0), "");
        case.on(0, "test ! -e /opt/crm/install; touch /opt/crm/cart/cache");

        case.rules("");
        case.release("v2", &[("basket/code", "code"), ("cart", "->basket"), members[2]], "");
        case.push(&[]);
        case.on(
            0,
            "cd /opt/crm; test -L cart && test -e cart.cfsaved/cache && test -e install/index",
        );
    });
}

#[test]
fn link_waits_for_the_build_of_a_removed_release() {
    with_site(|case| {
        case.rules(BUILT);
        case.release("v1", &[], "");
        case.push(&[]);
        let first = case.on(0, "readlink /opt/crm");
        case.release("v2", &[], "");
        case.site.write("master_files/all/srv/motd", "v2");
        case.push(&[]);
        case.on(0, &format!("rm -r {first}"));
        case.steps(0);

        let preview = case.push(&["--rollback", "--preview"]);
        assert!(preview.contains("/opt/crm: stays until"), "{preview}");
        case.push(&["--rollback"]);
        assert_eq!(case.steps(0), "compile drain restart undrain");
        assert_eq!(
            (case.loaded(0), case.on(0, "cat /srv/motd")),
            ("v1".into(), "v0".into())
        );
    });
}

#[test]
fn damaged_records_stop_the_releases_until_they_are_dismissed() {
    with_site(|case| {
        case.rules(&format!("{BUILT} {MIGRATE}"));
        case.release("v1", &[], "");
        case.push(&[]);
        fs::write(
            case.site.on_host(0, "/var/opt/dsau/cfengine/state/releases"),
            "dsau-state 1 x\n{}",
        )
        .unwrap();
        case.steps(0);

        case.release("v2", &[], "");
        for _ in 0..2 {
            case.fails(&["--batch", "1"], "no release is built or switched");
            assert_eq!((case.steps(0), case.loaded(0)), (String::new(), "v1".into()));
        }
        case.site.cfagent(0, &["--dismiss"]);
        case.push(&["--batch", "1"]);
        assert_eq!(case.loaded(0), "v2");
    });
}
