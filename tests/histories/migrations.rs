//! Which host migrates which database in a push of `cfrun`, and when. The machines are those of `releases`.

use crate::releases::{BUILT, Case, HOLD, MIGRATE, with_site};
use crate::site::HOSTS;

fn has_migrated(case: &Case, host: usize) -> bool {
    case.steps(host).contains("migrate")
}

/// The second host is replaced by a new one, which joins with its first run.
fn join(case: &mut Case) {
    case.site.reinstall(1);
    assert_eq!(case.run(1).status, 0);
}

#[test]
fn follower_waits_for_the_migration() {
    with_site(|case| {
        let migrate = "migrate=\"test ! -e /srv/broken\"";
        case.rules(&format!("releases: web1:: /opt/crm\n web2:: /opt/crm {migrate}"));
        case.release("v1", &[], "");
        case.push(&[]);

        case.release("v2", &[], "");
        case.fails(&[&case.site.address(0)], "before its migration");
        case.fails(&["--batch", "1", "--in-order"], "cannot go first");
        case.site.stop(1);
        case.fails(&["--allow-stopped"], "cannot go first");
        case.site.start(1);
        case.on(1, "touch /srv/broken");
        case.fails(&[], "the migration failed");
        case.run(0);
        assert_eq!(case.on(0, "cat /opt/crm.releases/*/version"), "v1");

        case.on(1, "rm /srv/broken");
        case.push(&["--allow-stopped", &case.site.address(1)]);
        case.push(&["--allow-stopped", &case.site.address(0)]);
        assert_eq!(HOSTS.map(|host| case.loaded(host)), ["v2"; 2]);
    });
}

#[test]
fn each_database_has_a_first_host() {
    with_site(|case| {
        case.rules(&format!("{BUILT} {MIGRATE} database=$(database)"));
        case.site.write("values/web1.toml", "database = 'east'");
        case.site.write("values/web2.toml", "database = 'west'");
        case.release("v1", &[], "");
        case.push(&[]);

        // A later release of one database does not concern the other.
        case.release("v2", &[], "");
        case.push(&[&case.site.address(0)]);
        join(case);
        assert!(has_migrated(case, 1));
        assert_eq!((case.loaded(1), case.leftovers()), ("v1".into(), String::new()));
    });
}

#[test]
fn host_that_changes_its_database_migrates_the_new_one() {
    with_site(|case| {
        case.rules(&format!(
            "releases: web1:: /opt/crm database=$(database)\n web2:: /opt/crm database=$(database) {MIGRATE}"
        ));
        case.site.write("values/web1.toml", "database = 'east'");
        case.site.write("values/web2.toml", "database = 'west'");
        case.release("v1", &[], "");
        case.push(&[]);
        case.release("v2", &[], "");
        case.push(&[&case.site.address(1)]);
        case.steps(1);

        case.site.write("values/web2.toml", "database = 'east'");
        case.fails(&[&case.site.address(0)], "before its migration");
        assert!(case.push(&[]).contains("so it is a rollout"));
        assert_eq!((case.steps(1), case.loaded(0)), ("migrate".into(), "v2".into()));
        case.push(&["--rollback"]);
        assert!(!has_migrated(case, 1));
    });
}

#[test]
fn repeated_command_completes_an_interrupted_push() {
    with_site(|case| {
        case.rules(&format!("{BUILT} build=\"{HOLD}\" {MIGRATE}"));
        case.release("v1", &[], "");
        case.interrupt(&[]);
        case.site.await_agents();
        case.on(0, "rm /srv/hold");
        case.push(&[]);
        assert_eq!(HOSTS.map(|host| case.loaded(host)), ["v1"; 2]);
    });
}

/// The host that has joined at the later release ends in this `state`.
fn old_migration_runs_only_when_asked(database: &str, state: &str) {
    with_site(|case| {
        case.rules(&format!("{BUILT} {MIGRATE} {database}"));
        for version in ["v1", "v2"] {
            case.release(version, &[], "");
            case.push(&[]);
        }
        join(case);
        for host in HOSTS {
            case.steps(host);
        }

        case.release("v1", &[], "");
        let output = case.push(&["--changes"]);
        assert!(output.contains("the migration is skipped"), "{output}");
        case.site.write("master_files/all/srv/motd", "unrelated");
        case.push(&[]);
        assert_eq!(HOSTS.map(|host| has_migrated(case, host)), [false; 2], "{database}");
        assert_eq!(HOSTS.map(|host| case.state(host)), ["in sync", state], "{database}");
        assert_eq!(case.loaded(1), "v1");

        case.fails(
            &["--migrate", "/opt/typo", &case.site.address(1)],
            "no built release there",
        );
        case.push(&["--migrate", "/opt/crm", &case.site.address(1)]);
        assert_eq!((case.steps(1), case.state(1)), ("migrate".into(), "in sync".into()));
    });
}

#[test]
fn old_migration_spares_an_undeclared_database() {
    old_migration_runs_only_when_asked("", "behind");
}

#[test]
fn old_migration_spares_an_own_database() {
    old_migration_runs_only_when_asked("database=own", "behind");
}

#[test]
fn shared_database_excuses_an_old_migration() {
    old_migration_runs_only_when_asked("database=main", "in sync");
}

fn host_joins_behind_staging(database: &str, migrates: bool) {
    with_site(|case| {
        case.rules(&format!("{BUILT} {MIGRATE} {database}"));
        case.release("v1", &[], "");
        case.push(&[]);
        case.release("v2", &[], "");
        case.push(&[&case.site.address(0)]);
        join(case);
        assert_eq!(has_migrated(case, 1), migrates);
        assert_eq!(
            case.site.cfagent(1, &["--leftovers"]).text.contains("not migrated"),
            !migrates
        );

        // Production follows staging, which is ahead again.
        case.release("v3", &[], "");
        case.push(&[&case.site.address(0)]);
        case.release("v2", &[], "");
        case.push(&[&case.site.address(1)]);
        assert!(has_migrated(case, 1));
        assert_eq!(case.site.cfagent(1, &["--leftovers"]).text, "");
    });
}

#[test]
fn new_host_migrates_its_own_database() {
    host_joins_behind_staging("database=own", true);
}

#[test]
fn new_host_lists_the_migration_that_it_skips() {
    host_joins_behind_staging("", false);
}

#[test]
fn release_that_comes_again_migrates_again() {
    with_site(|case| {
        case.rules(&format!("{BUILT} {MIGRATE}"));
        for version in ["v1", "v2"] {
            case.release(version, &[], "");
            case.push(&[]);
        }
        case.push(&["--rollback"]);
        assert!(case.leftovers().contains("not undone: the migration"));
        case.steps(0);

        case.release("v2", &[], "");
        case.push(&["--allow-stopped"]);
        assert_eq!(case.steps(0), "migrate drain restart undrain");
        assert_eq!(case.leftovers(), "");
    });
}

#[test]
fn lost_host_blocks_its_database() {
    with_site(|case| {
        case.rules(&format!("{BUILT} migrate=\"{HOLD}\" {MIGRATE}"));
        case.release("v1", &[], "");
        case.push(&[]);
        case.steps(1);

        case.release("v2", &[], "");
        case.interrupt(&[]);
        let second = case.site.address(1);
        case.fails(
            &["--allow-stopped", "--allow-lost", &second],
            "is still running the migration",
        );
        case.fails(&["--migrate", "/opt/crm", &second], "is still running the migration");
        case.site.stop(0);
        case.fails(&["--allow-stopped"], "was lost while it may have run the migration");
        case.fails(&["--migrate", "/opt/crm", &second], "was lost while");
        assert_eq!(case.steps(1), "");

        // The migration ends, but its release is withdrawn.
        case.on(0, "rm /srv/hold");
        support::wait_for("its end", || !case.run(0).text.contains("Another cfagent"));
        assert_eq!(case.steps(0).matches("restart").count(), 0);
        case.push(&["--allow-stopped", "--allow-lost", &second]);
        assert_eq!(case.loaded(1), "v2");
    });
}

#[test]
fn failed_successor_excuses_no_migration() {
    with_site(|case| {
        case.rules(&format!("{BUILT} migrate=\"test ! -e /srv/broken\" database=main"));
        case.release("v1", &[], "");
        case.push(&[]);
        case.on(0, "touch /srv/broken");
        for version in ["v2", "v3"] {
            case.release(version, &[], "");
            case.fails(&["--batch", "1"], "the migration failed");
        }

        case.on(0, "rm /srv/broken");
        case.release("v2", &[], "");
        assert!(case.cfrun(&["--batch", "1"]).text.contains("not migrated"));
        assert_eq!(HOSTS.map(|host| case.state(host)), ["behind"; 2]);
    });
}

#[test]
fn declared_database_keeps_the_earlier_order() {
    with_site(|case| {
        case.rules(&format!("{BUILT} {MIGRATE}"));
        for version in ["v1", "v2"] {
            case.release(version, &[], "");
            case.push(&[]);
        }
        join(case);
        case.rules(&format!("{BUILT} {MIGRATE} database=main"));
        case.push(&[]);
        case.steps(1);

        case.release("v1", &[], "");
        case.push(&[]);
        assert!(!has_migrated(case, 1));
    });
}

#[test]
fn each_attempt_to_change_the_database_has_the_order() {
    with_site(|case| {
        case.rules(
            "releases: web1:: /opt/crm database=$(database)\n web2:: /opt/crm database=$(database) migrate=\"test ! -e /srv/broken\"",
        );
        case.site.write("values/web1.toml", "database = 'east'");
        case.site.write("values/web2.toml", "database = 'east'");
        case.release("v1", &[], "");
        case.push(&[]);

        case.site.write("values/web1.toml", "database = 'west'");
        case.site.write("values/web2.toml", "database = 'west'");
        case.on(1, "touch /srv/broken");
        for _ in 0..2 {
            case.fails(&["--allow-stopped", &case.site.address(0)], "before its migration");
            case.fails(&["--allow-stopped"], "so it is a rollout");
        }
    });
}

#[test]
fn migrate_stops_at_the_first_failure() {
    with_site(|case| {
        case.rules(&format!("{BUILT} migrate=\"test ! -e /srv/broken\" {MIGRATE}"));
        case.release("v1", &[], "");
        case.push(&[]);
        case.steps(1);

        case.on(0, "touch /srv/broken");
        let [first, second] = HOSTS.map(|host| case.site.address(host));
        case.fails(&["--migrate", "/opt/crm", &first, &second], "were not called");
        assert!(!has_migrated(case, 1));
    });
}
