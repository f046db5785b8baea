//! Rules are judged together with each other, with the repositories, and with other uses of the package manager.

use super::{run, with_each_manager};

#[test]
fn installation_uses_the_current_repositories() {
    let script = r#"package app 1; package first 1; index
        agent 'first action=install'
        old=$repo repo=$work/vendor; mkdir "$repo"; package app 2; index
        grep -rls "$old" /etc/apt /etc/yum.repos.d /etc/zypp | xargs sed -i "s,$old,$repo,"
        agent 'app action=install'; installed
        agent 'app action=install'"#;
    with_each_manager(script, |said| {
        said.has(&["status 0\ninstalled: app=2 first=1\nstatus 0"])
    });
}

#[test]
fn package_may_bring_the_repository_of_the_next() {
    let script = r#"use_apt; deb vendor 1 '' "echo 'deb [trusted=yes] copy:$work/more ./' >>/etc/apt/sources.list"; index
        repo=$work/more; mkdir "$repo"; package app 1; index
        agent 'vendor action=install  app action=install' | tr '\r' '?'; installed"#;
    let Some(said) = run(&["apt-get"], script) else { return };
    said.has(&["Setting up app (1-1) ...\n", "status 0\ninstalled: app=1 vendor=1"]);
    said.lacks("?");
}

#[test]
fn wanted_dependency_survives_autoremove() {
    let script = "package lib 1; package app 1 needs lib; index
        agent 'app action=install'
        agent 'app action=remove  lib action=install' -n
        agent 'lib action=install'
        agent 'lib action=install'
        autoremove app; installed";
    with_each_manager(script, |said| {
        said.has(&[
            "Need to mark package lib",
            "Marked package lib",
            "status 0\nstatus 0\ninstalled: lib=1",
        ]);
        said.lacks("status 1");
        said.lacks("remove package lib");
    });
}

#[test]
fn no_rule_removes_a_wanted_package() {
    let script = "package lib 1; package app 1 needs lib; package rival 1 conflicts app; index
        agent 'app action=install'
        agent 'app action=install\nlib action=remove' -n
        agent 'lib action=remove\napp action=install'
        agent 'app action=install\nrival action=install allowremove=true'; installed";
    with_each_manager(script, |said| {
        let refusal = "this would remove app, which the rule at ";
        said.has(&[
            "policy:7:1: package lib: ",
            refusal,
            "policy:6:1 installs",
            "policy:6:1: package lib: ",
            refusal,
            "policy:7:1 installs",
            "status 1",
            "package rival: ",
            refusal,
            "status 1\ninstalled: app=1 lib=1",
        ]);
    });
}

#[test]
fn contradictions_are_found_on_a_fresh_host() {
    let script = "package lib 1; package app 1 needs lib; package rival 1 conflicts app; index
        agent 'lib action=remove  app action=install'; installed
        agent 'app action=install  rival action=install' -n
        agent 'app action=install  rival action=install'; installed";
    with_each_manager(script, |said| {
        let refusal = "package rival: this would remove app";
        said.has(&[
            "package app: this would install lib",
            "status 1\ninstalled:\n",
            refusal,
            refusal,
            "status 1\ninstalled: app=1 lib=1",
        ]);
    });
}

#[test]
fn planned_locked_and_virtual_packages_are_wanted() {
    let script = r#"use_apt; deb lib 1 'Provides: mta'; package app 1 needs lib; index
        agent 'lib action=install'
        agent 'lib action=remove  mta action=install'
        agent 'lib action=remove  app action=install' -n
        agent 'app action=install ifelapsed=60'; "$cfagent" -qf "$work/policy"
        echo 'lib action=remove ifelapsed=0' >>"$work/policy"; "$cfagent" -qvf "$work/policy"
        control='DPKGRemoveCommand = ( "/usr/bin/apt-get -y purge %s" )'
        agent 'lib action=remove  app action=install'; installed
        agent 'lib action=remove  elsewhere:: app action=install'; installed"#;
    let Some(said) = run(&["apt-get"], script) else { return };
    let refusal = "package lib: this would remove app";
    said.has(&[
        "this would remove mta",
        refusal,
        "/60 minutes elapsed",
        refusal,
        refusal,
        "installed: app=1 lib=1",
        "status 0\ninstalled:\n",
    ]);
}

#[test]
fn compatible_rules_converge_in_one_run() {
    let script = "package extra 1; package app 1 recommends extra; package tool 1; package tool 2; index
        agent 'tool action=install version=1-1'
        rules='extra action=remove  app action=install  tool action=remove cmp=lt version=2  tool action=install cmp=ge version=2'
        agent \"$rules\" -n; agent \"$rules\"; installed";
    with_each_manager(script, |said| {
        said.has(&["status 0\ninstalled: app=1 tool=2"]);
        said.lacks("this would");
    });
}

#[test]
fn dependency_can_be_exchanged() {
    let script = r#"use_apt; deb old 1 'Provides: mta'; deb new 1 'Provides: mta'; package app 1 needs mta; index
        agent 'old action=install  app action=install'
        rules='old action=remove  new action=install  app action=install  mta action=install'
        agent "$rules" -n; agent "$rules"; installed"#;
    let Some(said) = run(&["apt-get"], script) else { return };
    said.has(&["Need to remove package old", "status 0\ninstalled: app=1 new=1"]);
    said.lacks("this would");
}

#[test]
fn hold_keeps_the_pinned_version() {
    testkit::needs!("/opt/dsau-dnf-plugins/etc/dnf/plugins/versionlock.conf");
    let script = "use_versionlock; package app 1; package app 2; package app 3; index
        pin() { agent \"app action=install version=$1-1 hold=true\" ${2-}; }
        pin 1; pin 2 -n; upgrade; installed
        pin 2; pin 2; upgrade; installed
        pin 9; upgrade; installed
        agent 'app action=install hold=false'; upgrade; installed";
    with_each_manager(script, |said| {
        said.has(&[
            "Held package app",
            "installed: app=1",
            "status 0\nstatus 0\ninstalled: app=2",
            "status 1\ninstalled: app=2",
            "Released package app",
            "status 0\ninstalled: app=3",
        ]);
    });
}

#[test]
fn only_its_own_rule_lifts_a_hold() {
    let script = "use_apt; package app 1; package app 2; index
        pin='app action=install version=1-1 hold=true'
        agent \"$pin\"
        agent \"$pin  app action=upgrade\"
        agent \"$pin  app hold=false\"
        agent 'app action=install version=2-1'; installed
        agent 'app ho=true'
        agent 'app action=remove hold=false'; installed";
    let Some(said) = run(&["apt-get"], script) else { return };
    said.has(&[
        "this would change app",
        "this would release app",
        "status 1\ninstalled: app=1",
        "home",
        "status 0\ninstalled:\n",
    ]);
}

#[test]
fn service_revert_leaves_the_package_its_files() {
    let script = r#"configured_package app; index
        mkdir -p golden "$DSAU_ROOT/etc/init.d"
        echo typo >golden/main.conf; echo default >golden/same.conf; echo site >golden/extra.conf
        install /bin/true "$DSAU_ROOT/etc/init.d/app"
        sequence='copy packages'
        for run in 1 2; do
            agent "app action=install
                copy: $PWD/golden dest=/etc/app recurse=inf type=checksum
                services: app watch=/etc/app settle=0 validate=\"/bin/grep -q default /etc/app/main.conf\""
            grep '' /etc/app/*.conf
        done"#;
    let files = "status 1\n/etc/app/main.conf:default\n/etc/app/same.conf:default\n";
    with_each_manager(script, |said| said.has(&[files, files]));
}

#[test]
fn preview_names_an_unknown_package() {
    let script = "package app 1; index; agent 'app action=install'; agent 'ap action=install' -n";
    with_each_manager(script, |said| {
        said.has(&["installed if the package lists have it after their refresh"])
    });
}
