//! `cexec --upgrade`, and the count of pending updates. `--local` runs the script that each host gets.

use super::{Transcript, run, with_each_manager};

const TOOLS: &str = r#"ln -s "$cfagent" "$work/cexec"
    cexec_upgrade() { "$work/cexec" --local -N -w localhost --upgrade "$@" && echo "status 0" || echo "status $?"; }
    pending() { env -u DSAU_ROOT "$cfagent" --facts | grep -o 'pending updates: [a-z0-9]*'; }"#;

/// Runs a script and checks its transcript with apt, dnf 4 and zypper; or only with dnf5.
fn check(has_dnf5: bool, script: &str, expected: &[&str]) {
    let script = format!("{TOOLS}\n{script}");
    let has_all = |said: &Transcript| said.has(expected);
    if !has_dnf5 {
        return with_each_manager(&script, has_all);
    }
    let programs = ["/opt/dsau-dnf5/usr/bin/dnf5", "rpmbuild", "createrepo_c"];
    run(&programs, &format!("use_dnf5\n{script}")).inspect(has_all);
}

fn upgrades_all_but_held_packages(has_dnf5: bool) {
    let script = "for name in held tool a-library-whose-name-is-too-long-for-one-line-of-a-table; do package $name 1; done; index
        refresh; install_now held tool a-library-whose-name-is-too-long-for-one-line-of-a-table; lock_version held
        package held 2; package new 1; package tool 2 needs new
        package a-library-whose-name-is-too-long-for-one-line-of-a-table 2; index
        refresh; pending
        package tool 3 needs new; index
        cexec_upgrade 2>$work/warnings; installed; pending
        cexec_upgrade 2>$work/warnings";
    let expected = [
        "pending updates: 2\n",
        "-table 1-1 -> 2-1\nnew (none) -> 1-1\ntool 1-1 -> 3-1\nstatus 0\n",
        "-table=2 held=1 new=1 tool=3\npending updates: 0\nstatus 0\n",
    ];
    check(has_dnf5, script, &expected);
}

fn fails_without_a_source(has_dnf5: bool) {
    let script = "package tool 1; index; refresh; install_now tool; package tool 2; index; refresh
        add_dead_source; cexec_upgrade; installed";
    check(has_dnf5, script, &["has failed", "status 1\ninstalled: tool=1"]);
}

fn fails_with_the_script_of_a_package(has_dnf5: bool) {
    let script = r#"package tool 1; index; refresh; install_now tool
        if [ $manager = dpkg ]; then deb tool 2-1 '' 'exit 1'; else rpm_package tool 2 '' "%post -p <lua>
error('broken')"; fi
        index; cexec_upgrade >"$work/said" 2>&1; grep -e '->' -e '^status' "$work/said" | sort"#;
    check(has_dnf5, script, &["status 1\ntool 1-1 -> 2-1\n"]);
}

#[test]
fn failed_script_fails_the_upgrade() {
    fails_with_the_script_of_a_package(false);
}

#[test]
fn upgrade_installs_what_was_pending() {
    upgrades_all_but_held_packages(false);
}

#[test]
fn dead_source_fails_the_upgrade() {
    fails_without_a_source(false);
}

#[test]
#[ignore = "needs Debian 14; run by 'make test-release'"]
fn dnf5_upgrades_and_counts() {
    upgrades_all_but_held_packages(true);
    fails_without_a_source(true);
    fails_with_the_script_of_a_package(true);
}

#[test]
fn upgrade_outlives_its_terminal() {
    let script = r#"use_apt; package tool 1; index; refresh; install_now tool
        deb tool 2-1 '' "touch $work/began; until [ -e $work/go ]; do sleep 0.1; done"; index
        "$work/cexec" --local -N -w localhost --upgrade & until [ -e $work/began ]; do sleep 0.1; done
        kill -s HUP $!; wait $! || touch $work/go
        cexec_upgrade; installed"#;
    run(&["apt-get", "dpkg-deb"], &format!("{TOOLS}\n{script}"))
        .inspect(|said| said.has(&["status 0\ninstalled: tool=2"]));
}

#[test]
fn apt_waits_for_the_lock_keeps_edits_and_removes_nothing() {
    let script = r#"use_apt; configured_package app; package old 1; index; refresh; install_now app old; echo mine >/etc/app/main.conf
        cp -r "$work/app_1" "$work/app_2"; echo new >"$work/app_2/etc/app/main.conf"; deb app 2; index
        hold /var/lib/dpkg/lock-frontend; cexec_upgrade --reboot-timeout 1
        cexec_upgrade 2>&1 | while read -r line; do echo "$line"; case $line in *waiting*) kill $holder ;; esac; done
        cat /etc/app/main.conf
        deb app 3 'Conflicts: old'; index; cexec_upgrade; installed
        lock_version app; cexec_upgrade"#;
    let Some(said) = run(&["apt-get"], &format!("{TOOLS}\n{script}")) else {
        return;
    };
    said.has(&[
        "still holds the lock",
        "status 1",
        "waiting for python3",
        "app 1 -> 2\nstatus 0\nmine\n",
        "status 1\ninstalled: app=2 old=1",
        "apt has kept back: app\n",
    ]);
}
