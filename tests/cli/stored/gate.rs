//! A highly available master whose cluster still has a node of another release.

use std::fs;

use predicates::str::contains;

use super::RUN;
use super::site::{CLIENT, MASTER, RECORDS, StoredSite, TREE};

const CLUSTER: &str = "/etc/cmcluster/cmclconfig";
const SHARED_RECORDS: &str = "/csync/dsau/records";
const WORD: &str = "/srv/app/word";

/// The master of 0.8 as a package, in a cluster with the node `client1`, of which no version is known. `edit` runs before the package
/// starts.
fn package(edit: &str) -> Option<StoredSite> {
    let site = StoredSite::boot("0.8")?;
    fs::copy(site.path(CLIENT, CLUSTER), site.path(MASTER, CLUSTER)).unwrap();
    site.must(
        MASTER,
        &format!("mkdir -p /csync/dsau; mv {TREE} {RECORDS} /csync/dsau; {edit}"),
    );
    site.serve(MASTER);
    site.must(
        MASTER,
        "csync_mon $(getent hosts master | cut -d' ' -f1) /csync >/tmp/monitor.log 2>&1 & echo $! >/tmp/monitor.pid",
    );
    support::wait_for("the link", || site.path(MASTER, TREE).is_symlink());
    Some(site)
}

/// Whether a run of the client repairs a file from the master.
fn is_served(site: &StoredSite) -> bool {
    fs::write(site.path(CLIENT, WORD), "drift").unwrap();
    println!("{}", site.on(CLIENT, RUN));
    site.read(CLIENT, WORD) == "three"
}

#[test]
fn records_wait_for_the_last_node() {
    let Some(site) = package("cp -a /csync/dsau/records /root/records") else {
        return;
    };
    site.must(CLIENT, "cfagent --await-confirm || :");
    let files = site.files(CLIENT, "/srv");
    site.on(CLIENT, &format!("{RUN} 2>&1"))
        .stdout(contains("serves no files until"));
    assert_eq!(site.files(CLIENT, "/srv"), files);
    assert!(!is_served(&site));

    let writers = [
        "cfrun",
        "cfrun --rollback",
        "cfshow --fleet --forget client2",
        "csync_wizard --disable staging",
    ];
    for line in writers.into_iter().chain(["cfrun --history"]) {
        site.on(MASTER, line)
            .failure()
            .stderr(contains(": client1\n"))
            .stderr(contains("cmrunnode"));
    }
    site.on(MASTER, "cfshow --fleet 2>&1")
        .stdout(contains("serves no files"));
    assert_eq!(site.files(MASTER, SHARED_RECORDS), site.files(MASTER, "/root/records"));

    // csync_mon has kept the package up, and migrates without a command.
    fs::remove_file(site.path(MASTER, CLUSTER)).unwrap();
    support::wait_for("the migration", || {
        site.path(MASTER, SHARED_RECORDS).join("release").exists()
    });
    assert!(is_served(&site));
    support::wait_for("the reports", || {
        site.files(MASTER, SHARED_RECORDS)
            .keys()
            .any(|file| file.extension().is_some_and(|node| node == MASTER))
    });
}

#[test]
fn command_does_not_wait_for_the_monitor() {
    let Some(site) = package(":") else { return };
    site.must(
        MASTER,
        &format!("kill -STOP $(cat /tmp/monitor.pid); rm {CLUSTER}; cfrun --history"),
    );
    assert!(is_served(&site));
}

#[test]
fn package_without_staging_is_gated() {
    let Some(site) = package("rm /csync/dsau/records/targets") else {
        return;
    };
    site.on(CLIENT, &format!("{RUN} 2>&1"))
        .stdout(contains("serves no files until"));
    site.on(MASTER, "cfrun").failure().stderr(contains(": client1\n"));
}

#[test]
fn package_without_records_is_not_gated() {
    let Some(site) = package("rm -r /csync/dsau/records") else {
        return;
    };
    site.must(MASTER, "cfrun --history");
    site.must(
        CLIENT,
        &format!("rm /var/opt/dsau/cfengine/inputs/cf.main; {RUN} --update-only"),
    );
    assert!(site.path(CLIENT, "/var/opt/dsau/cfengine/inputs/cf.main").exists());
}
