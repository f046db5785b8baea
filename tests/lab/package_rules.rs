//! Packages on a site: the installation of dsau itself, and what a rollback leaves of a package.

use support::lab::Lab;
use support::lab_site::{FILES, INPUTS};

/// The hook stands in for needrestart(1).
#[test]
fn installing_dsau_restarts_no_service() {
    testkit::needs!("dpkg-deb", "apt-get");
    let Some(lab) = Lab::trusted(2) else { return };
    lab.ok(
        "master",
        r"set -e; mkdir -p p/DEBIAN p/opt; cp -a /opt/dsau p/opt; set -- $(/opt/dsau/bin/dsau --version)
        printf 'Package: dsau\nVersion: %s\nArchitecture: %s\nMaintainer: m\nDescription: d\n' $2 $(dpkg --print-architecture) \
            >p/DEBIAN/control
        dpkg-deb -Znone -b p dsau.deb",
    );
    lab.ok(
        "client1",
        r#"rm -rf /opt/dsau /var/lib/apt/lists/*; mkdir -p /var/log/apt
        echo 'DPkg::Post-Invoke {"echo $NEEDRESTART_SUSPEND >/root/suspended";};' >/etc/apt/apt.conf.d/99hook"#,
    );
    lab.ok("master", "csync_wizard --no-run --package dsau.deb client1");
    assert_eq!(lab.read("client1", "/root/suspended").trim(), "1");
}

#[test]
fn rollback_leaves_the_package_its_files() {
    testkit::needs!("dpkg-scanpackages", "apt-get");
    let Some(lab) = Lab::trusted(2) else { return };
    lab.ok(
        "client1",
        r"set -e; rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/* /etc/issue.net
        echo 'deb [trusted=yes] file:/srv ./' >/etc/apt/sources.list
        mkdir -p /var/log/apt /srv/p/{DEBIAN,etc/app/conf.d}; cd /srv
        printf 'Package: app\nVersion: 1\nArchitecture: all\nMaintainer: m\nDescription: d\n' >p/DEBIAN/control
        for file in /etc/app/{main,same}.conf; do echo default >p$file; echo $file >>p/DEBIAN/conffiles; done
        dpkg-deb -b p .; dpkg-scanpackages . >Packages",
    );
    let push = format!(
        "set -e; mkdir -p {FILES}/all; csync_wizard --enable files --enable staging client1
        mkdir -p {FILES}/client1/etc/app/conf.d; cd {FILES}/client1/etc
        echo site | tee issue.net app/main.conf app/conf.d/site.conf; echo default >app/same.conf
        echo 'packages: client1:: app action=install' >>{INPUTS}/cf.main
        cfrun --exit-status"
    );
    lab.ok("master", &push);
    assert_eq!(lab.read("client1", "/etc/app/main.conf").trim(), "site");
    lab.ok("master", "cfrun --rollback && cfrun --exit-status");
    // issue.net belongs to an older package, and was missing before the push.
    let left = lab.ok(
        "client1",
        "test ! -e /etc/issue.net && ls /etc/app/conf.d && cat /etc/app/*.conf",
    );
    assert_eq!(left.trim(), "default\ndefault");
}
