//! When a release is built, and when a build ends or goes. The machines are those of `releases`.

use std::fs;

use crate::releases::{BUILT, Case, HOLD, MIGRATE, with_site};
use crate::site::HOSTS;

/// Its build writes a setting into the release.
const COLORED: &str = "releases: any:: /opt/crm environment=/srv/crm/environment \
    build=\"printenv COLOR >color && /srv/bin/step compile crm\"";

fn set(case: &Case, settings: &str) {
    case.site.write("master_files/all/srv/crm/environment", settings);
}

#[test]
fn withdrawal_ends_a_build() {
    with_site(|case| {
        case.rules(&format!("{BUILT} build=\"{HOLD}\" {MIGRATE}"));
        case.release("v1", &[], "");
        case.push(&[]);
        case.steps(0);

        case.release("v2", &[], "");
        case.interrupt(&[]);
        case.site.await_agents();
        assert_eq!(case.steps(0), "compile");
        assert_eq!(case.on(0, "cat /opt/crm.releases/*/version"), "v1");
        assert_eq!(case.site.cfagent(0, &["--activity"]).text, "");
    });
}

#[test]
fn busy_host_names_its_build_until_another_release_ends_it() {
    with_site(|case| {
        case.rules(&format!("{BUILT} build=\"grep -qv v2 version || {{ {HOLD}; }}\""));
        case.release("v1", &[], "");
        case.push(&[]);

        case.release("v2", &[], "");
        case.interrupt(&[]);
        let activity = case.site.cfagent(0, &["--activity"]).text;
        assert!(activity.starts_with("building: /opt/crm\n  'kill -- -"), "{activity}");
        let refusal = case.run(0).text;
        assert!(
            refusal.contains("building /opt/crm") && refusal.contains("'kill -- -"),
            "{refusal}"
        );

        case.release("v3", &[], "");
        case.push(&[]);
        assert_eq!(HOSTS.map(|host| case.loaded(host)), ["v3"; 2]);
    });
}

#[test]
fn build_holds_back_only_its_own_services() {
    with_site(|case| {
        let other = "releases: any:: /opt/erp build=\"cat $DSAU_ROOT/run/crm >seen\"";
        case.rules(&format!("{BUILT}\n{other}"));
        case.release("v1", &[], "");
        let copy_to_erp = |version: &str| {
            let members = [("version".to_string(), version.to_string())].into();
            let text = fs::read_to_string(case.site.download(version, &members, "")).unwrap();
            case.site.write("master_files/all/opt/erp.cfdownload", text.trim_end());
        };
        copy_to_erp("v1");
        case.cfrun(&[]);

        case.site.write("master_files/all/srv/crm/conf", "urgent");
        copy_to_erp("v2");
        case.push(&[]);
        case.on(0, "grep urgent /opt/erp/seen");
    });
}

#[test]
fn rebuild_is_a_rollout_beside_the_running_release() {
    with_site(|case| {
        case.rules(COLORED);
        set(case, "COLOR=red");
        case.release("v1", &[], "");
        case.push(&[]);
        set(case, "COLOR=blue");
        assert!(case.push(&["--preview"]).contains("nothing is built"));
        assert!(case.push(&["--changes"]).contains("nothing is built"));
        assert_eq!(case.run(0).text, "");
        case.steps(0);

        case.fails(&["--rebuild", "/opt/typo"], "no host of this push has a built release");
        assert!(
            case.push(&["--rebuild", "/opt/crm", "--preview"])
                .contains("built release")
        );
        assert!(case.push(&["--rebuild", "/opt/crm/"]).contains("batch 2"));
        assert_eq!(case.steps(0), "compile drain restart undrain");
        assert_eq!(case.on(1, "cat /opt/crm/color"), "blue");
        case.push(&[]);
        case.run(0);
        assert_eq!((case.steps(0), case.state(0)), (String::new(), "in sync".into()));

        set(case, "COLOR=bad");
        case.fails(&["--rebuild", "/opt/crm"], "health check failed");
        assert_eq!(case.on(0, "cat /opt/crm/color"), "blue");
        case.push(&["--rollback"]);
        case.steps(0);
        case.push(&["--rollback"]);
        assert_eq!(case.steps(0), "drain restart undrain");
        assert_eq!(case.on(0, "cat /opt/crm/color"), "red");
    });
}

#[test]
fn host_that_has_missed_a_rebuild_catches_up() {
    with_site(|case| {
        // A service with `drain=` would keep the only host that answers from being changed.
        case.site.write("inputs/cf.main", COLORED);
        set(case, "COLOR=red");
        case.release("v1", &[], "");
        case.push(&[]);

        case.site.stop(1);
        set(case, "COLOR=blue");
        case.cfrun(&["--rebuild", "/opt/crm"]);
        case.steps(0);
        case.site.write("master_files/all/srv/other", "text");
        case.cfrun(&[]);
        let colors = |case: &Case| HOSTS.map(|host| case.on(host, "cat /opt/crm/color"));
        assert_eq!(colors(case), ["blue", "red"]);

        case.site.start(1);
        case.push(&[]);
        assert_eq!(colors(case), ["blue"; 2]);
        assert_eq!(case.steps(0), "");

        case.push(&["--rollback"]);
        assert_eq!(colors(case), ["blue"; 2]);
        case.push(&["--rollback"]);
        assert_eq!(colors(case), ["red"; 2]);
    });
}

#[test]
fn corrected_setting_replaces_the_build_of_a_stopped_rollout() {
    with_site(|case| {
        case.rules(&format!("{COLORED} migrate=\"test ! -e /srv/broken\""));
        set(case, "COLOR=red");
        case.release("v1", &[], "");
        case.push(&[]);

        case.on(1, "touch /srv/broken");
        case.release("v2", &[], "");
        case.fails(&["--batch", "1"], "the migration failed");
        case.on(1, "rm /srv/broken");
        set(case, "COLOR=blue");
        case.push(&["--batch", "1"]);
        assert_eq!(HOSTS.map(|host| case.on(host, "cat /opt/crm/color")), ["blue"; 2]);
    });
}

#[test]
fn named_settings_cause_a_build() {
    with_site(|case| {
        case.rules(&format!("{COLORED} buildinput=COLOR buildinput=/opt/crm/theme"));
        set(case, "COLOR=red\nSIZE=1");
        case.release("v1", &[], "");
        case.push(&[]);
        case.steps(0);

        set(case, "COLOR=red\nSIZE=2");
        assert!(!case.push(&["--preview"]).contains("buil"));
        case.push(&[]);
        assert_eq!(case.steps(0), "drain restart undrain");
        set(case, "COLOR=blue\nSIZE=2");
        assert!(case.push(&["--preview"]).contains("built release"));
        case.push(&[]);
        assert_eq!(case.steps(0), "compile drain restart undrain");
        case.site.write("master_files/all/opt/crm/theme", "dark");
        case.push(&[]);
        assert_eq!(case.steps(0), "compile drain restart undrain");

        case.push(&["--rollback", "2"]);
        assert_eq!(case.steps(0), "drain restart undrain");
        assert_eq!(case.on(0, "cat /opt/crm/color"), "red");

        // Scheduled runs do not try a rejected setting again.
        set(case, "COLOR=bad\nSIZE=2");
        case.fails(&[], "health check failed");
        case.steps(0);
        assert_ne!(case.run(0).status, 0);
        assert_eq!(case.steps(0), "");
    });
}

#[test]
fn rejected_build_is_not_reused() {
    with_site(|case| {
        case.rules(COLORED);
        set(case, "COLOR=red");
        case.release("v1", &[], "");
        case.push(&[]);

        set(case, "COLOR=bad");
        case.release("v2", &[], "");
        case.fails(&["--batch", "1"], "health check failed");
        set(case, "COLOR=blue");
        case.push(&["--batch", "1"]);
        assert_eq!(case.on(0, "cat /opt/crm/version /opt/crm/color"), "v2\nblue");

        // A release that has passed its rollout comes again without a build.
        case.push(&["--rollback"]);
        case.steps(0);
        case.release("v2", &[], "");
        set(case, "COLOR=blue");
        case.push(&["--allow-stopped"]);
        assert_eq!(case.steps(0), "drain restart undrain");
    });
}

#[test]
fn build_knows_its_commit() {
    testkit::needs!("git");
    with_site(|case| {
        let source = case.site.on_host(0, "/source");
        let source = source.display();
        let git = "git -c user.name=a -c user.email=a@example.org";
        let line = format!(
            "git init -q {source}; cd {source}; echo v1 >version; git add .; {git} commit -qm a; git rev-parse HEAD"
        );
        let commit = case.on(0, &line);
        let download = format!("git = 'file://{source}'\ncommit = '{commit}'\ntake = '.'");
        case.site.write("master_files/all/opt/crm.cfdownload", &download);
        case.rules("releases: any:: /opt/crm build=\"printenv DSAU_COMMIT DSAU_RELEASE >origin\"");
        case.push(&[]);
        let id = case.on(0, "basename $(readlink /opt/crm)");
        assert_eq!(case.on(0, "cat /opt/crm/origin"), format!("{commit}\n{id}"));
    });
}

#[test]
fn old_releases_are_kept_by_number_and_while_in_use() {
    with_site(|case| {
        case.rules(BUILT);
        case.site.write("master_files/all/opt/crm/key", "secret");
        case.release(
            "v1",
            &[("job", "exec >/dev/null 2>&1; while test -e /srv/go; do sleep 0.1; done")],
            "",
        );
        case.push(&[]);
        // The test runs outside of the host's mounts, so only the arguments of this job name the release.
        case.on(0, "touch /srv/go; cd /; sh $(readlink /opt/crm)/job &");
        for version in 2..=7 {
            case.release(&format!("v{version}"), &[], "");
            case.push(&[]);
        }
        let kept = || case.on(0, "cat /opt/crm.releases/*/version | sort | xargs");
        assert_eq!(kept(), "v1 v3 v4 v5 v6 v7");

        case.on(0, "rm /srv/go");
        for serial in 0..5 {
            case.site.write("master_files/all/srv/motd", &serial.to_string());
            case.push(&[]);
        }
        assert_eq!(kept(), "v3 v4 v5 v6 v7");

        // A process may still run in the release that a rollback leaves.
        case.release("v8", &[], "");
        case.push(&[]);
        let left = case.on(0, "readlink /opt/crm");
        case.push(&["--rollback"]);
        assert_eq!(case.on(0, &format!("cat {left}/key")), "secret");
    });
}

#[test]
fn job_that_names_the_link_keeps_its_release() {
    with_site(|case| {
        case.rules(BUILT);
        case.release("v1", &[], "");
        case.push(&[]);
        case.on(
            0,
            "touch /srv/go; cd /; sh -c 'while test -e /srv/go; do sleep 0.1; done' /opt/crm/job >/dev/null 2>&1 &",
        );
        // The link leaves the release and comes back.
        case.release("bad", &[], "");
        case.fails(&["--exit-status"], "health check failed");
        for version in 2..=7 {
            case.release(&format!("v{version}"), &[], "");
            case.push(&[]);
        }
        case.on(0, "rm /srv/go; grep -x v1 /opt/crm.releases/*/version");
    });
}

#[test]
fn push_ends_the_build_of_a_run_without_locks() {
    with_site(|case| {
        case.rules(&format!("{BUILT} build=\"grep -qv v2 version || {{ {HOLD}; }}\""));
        case.release("v1", &[], "");
        case.push(&[]);
        case.site.stop(0);
        case.release("v2", &[], "");
        case.cfrun(&[]);
        case.site.start(0);

        case.on(0, "touch /srv/hold");
        std::thread::scope(|scope| {
            scope.spawn(|| case.site.cfagent(0, &["-K", "--no-splay"]));
            support::wait_for("the build", || case.site.on_host(0, "/srv/held").exists());
            case.release("v3", &[], "");
            // The build would never end by itself.
            case.push(&[]);
        });
        assert_eq!(case.loaded(0), "v3");
    });
}

#[test]
fn full_disk_gives_up_old_releases_but_not_the_way_back() {
    with_site(|case| {
        // The build has room while there are no more than this many releases.
        let fits = "test `ls /opt/crm.releases/*/version | wc -l` -le `cat /srv/room` || { echo No space left on device; false; }";
        case.rules(&format!("{BUILT} build=\"{fits}\""));
        let deploy = |version: &str, room: usize| {
            case.site.write("master_files/all/srv/room", &room.to_string());
            case.release(version, &[], "");
            let status = case.cfrun(&[]).status;
            (status, case.on(0, "cat /opt/crm.releases/*/version | sort | xargs"))
        };
        for version in ["v1", "v2", "v3"] {
            deploy(version, 9);
        }
        assert_eq!(deploy("v4", 3), (0, "v2 v3 v4".into()));
        assert_eq!(deploy("v5", 1), (1, "v4".into()));
    });
}

#[test]
fn unchanged_members_are_verified_copies() {
    with_site(|case| {
        case.rules("releases: any:: /opt/crm build=\"grep -q v1 version || echo appended >>same\"");
        let members = [("same", "same"), ("edited", "code")];
        case.release("v1", &members, "");
        case.push(&[]);
        let first = case.on(0, "echo evil >/opt/crm/edited; readlink /opt/crm");

        // Without its content, the master could not send the unchanged member.
        case.site.damage_download("same\n");
        case.release("v2", &members, "");
        case.push(&[]);
        assert_eq!(case.on(0, "cat /opt/crm/same /opt/crm/edited"), "same\nappended\ncode");
        assert_eq!(case.on(0, &format!("cat {first}/same")), "same");
    });
}
