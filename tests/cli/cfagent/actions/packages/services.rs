//! What the work of a package manager means for services.

use super::run;

/// Two versions of the package `app`, whose start script logs its steps, and of `other`.
const PACKAGES: &str = r#"use_apt; mkdir -p /etc/init.d; ln -s /etc/init.d "$DSAU_ROOT/etc/init.d"
    for version in 1 2; do
        echo '#!/bin/sh
            [ "$1" = status ] || echo "$1" >>/run/log' | install -D /dev/stdin "$work/app_$version-1/etc/init.d/app"
        deb app $version-1 '' '/etc/init.d/app restart'; package other $version
    done; index
    log() { echo "log: $(xargs </run/log)."; : >/run/log; }
    agent 'app action=install version=1-1'; log
"#;

#[test]
fn upgrade_of_its_own_package_drains_a_service() {
    let script = r#"rule='services: app health=/bin/true drain="/bin/echo drain >>/run/log; test -e /run/ok" undrain="/bin/echo undrain >>/run/log"'
        agent "other action=install version=1-1 $rule"; agent "other action=upgrade $rule"; log
        agent "app action=upgrade $rule" -n; log
        agent "app action=upgrade $rule"; log; installed
        touch /run/ok; agent "app action=upgrade $rule"; log; installed"#;
    let Some(said) = run(&["apt-get"], &format!("{PACKAGES}{script}")) else {
        return;
    };
    said.has(&[
        "status 0\nlog: .",
        "Need to drain service app",
        "log: .",
        "status 1\nlog: drain undrain.\ninstalled: app=1 other=2",
        "status 0\nlog: drain restart undrain.\ninstalled: app=2",
    ]);
}

/// A service whose rule has an error is owed a reload if the run has changed anything.
#[test]
fn only_an_installation_counts_as_a_change() {
    let script = r#"for round in 1 2; do
            agent 'other action=install services: app settle=$(unknown)'; agent 'services: app settle=0'; log
        done"#;
    let Some(said) = run(&["apt-get"], &format!("{PACKAGES}{script}")) else {
        return;
    };
    said.has(&["Installed package other", "log: reload.", "log: ."]);
}
