//! The migration of a master's records and of a host's state.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use predicates::str::contains;
use regex::Regex;
use support::io_faults::{Lasting, sweep};

use super::site::{CLIENT, MASTER, RECORDS, STATE, StoredSite, TREE};
use super::{CONF, RUN};

/// The files of a machine, without what differs between two migrations: times in nanoseconds, the slot of the only generation, and the
/// checksums over them.
fn result(site: &StoredSite, host: &str) -> BTreeMap<String, String> {
    let varying = Regex::new(r#"\d{19}|slot":\d+|revisions/\d+|^dsau-state 1 \w+"#).unwrap();
    let fixed = |text: &str| varying.replace_all(text, "").into_owned();
    site.files(host, "/var/opt/dsau")
        .iter()
        .map(|(file, text)| (fixed(file.to_str().unwrap()), fixed(text)))
        .collect()
}

/// After a fault at any point, the next migration gives the same files as one without a fault.
fn survives_faults(release: &'static str, host: &str) {
    testkit::needs!("xz", "strace");
    let migrate =
        |mut command: Command, site: &StoredSite| command.arg("migrate").arg(site.path(host, "")).output().unwrap();
    let clean = StoredSite::unpack(release);
    let before = result(&clean, host);
    assert!(migrate(Command::new(support::HELPER), &clean).status.success());
    let expected = result(&clean, host);
    assert!(
        before.keys().any(|file| before.get(file) != expected.get(file)),
        "nothing was converted"
    );

    for lasting in [Lasting::Fatal, Lasting::Once] {
        sweep(lasting, 1, |fault| {
            let site = StoredSite::unpack(release);
            migrate(fault.command(support::HELPER), &site);
            let again = migrate(Command::new(support::HELPER), &site);
            assert!(again.status.success(), "{fault}: {again:?}");
            let found = result(&site, host);
            let differs = |file: &&String| found.get(*file) != expected.get(*file);
            let wrong = Vec::from_iter(found.keys().chain(expected.keys()).filter(differs));
            assert!(wrong.is_empty(), "{fault}: {wrong:?}");
        });
    }
}

#[test]
fn failures_of_0_1_survive_faults() {
    survives_faults("0.1", MASTER);
}

#[test]
fn history_of_0_2_survives_faults() {
    survives_faults("0.2", MASTER);
}

#[test]
fn targets_of_0_3_survive_faults() {
    survives_faults("0.3", MASTER);
}

#[test]
fn trial_of_0_3_survives_faults() {
    survives_faults("0.3", CLIENT);
}

#[test]
fn checks_and_dry_runs_change_nothing() {
    for release in ["0.8", "0.3"] {
        let Some(site) = StoredSite::boot(release) else { return };
        fs::write(site.path(MASTER, CONF), "drift").unwrap();
        let before = site.files(MASTER, "/var/opt/dsau");
        site.must(
            MASTER,
            &format!("cfrun --check {TREE}; cfagent -p; cfservd -p; cfshow --fleet"),
        );
        site.on(MASTER, "cfagent -n --no-splay 2>&1").stdout(contains(CONF));
        assert_eq!(
            Vec::from_iter(
                site.files(MASTER, "/var/opt/dsau")
                    .into_iter()
                    .filter(|(file, text)| before.get(file) != Some(text))
            ),
            []
        );
    }
}

#[test]
fn later_release_is_refused_and_left_alone() {
    let Some(site) = StoredSite::boot("0.8") else { return };
    let refusal = || contains("was written by dsau 99.1");
    fs::write(site.path(MASTER, RECORDS).join("release"), "99.1\n").unwrap();
    let records = site.files(MASTER, RECORDS);
    for line in [
        "cfrun",
        "cfrun --history",
        "cfshow --fleet",
        "csync_wizard --disable staging",
    ] {
        site.on(MASTER, line).failure().stderr(refusal());
    }
    site.serve(MASTER);
    fs::write(site.path(CLIENT, "/srv/app/word"), "drift").unwrap();
    site.on(CLIENT, &format!("{RUN} --exit-status")).failure();
    assert_eq!(site.read(CLIENT, "/srv/app/word"), "drift");
    assert_eq!(site.files(MASTER, RECORDS), records);

    let Some(site) = StoredSite::boot("0.8") else { return };
    fs::write(site.path(CLIENT, STATE).join("release"), "99.1\n").unwrap();
    let state = site.files(CLIENT, "/var/opt/dsau");
    for line in [RUN, "cfagent --await-confirm", "cfagent --pause why", "cfservd -F"] {
        site.on(CLIENT, line).failure().stderr(refusal());
    }
    assert_eq!(site.files(CLIENT, "/var/opt/dsau"), state);
}

#[test]
fn old_backup_over_migrated_records_rolls_back() {
    let Some(site) = StoredSite::boot("0.3") else { return };
    site.must(
        MASTER,
        "tar -cf /root/backup.tar -C /var/opt/dsau cfengine_master cfengine/records cfengine/ppkeys",
    );
    site.must(MASTER, &format!("cfrun --history; test -s {RECORDS}/release"));
    site.must(MASTER, "tar -xpf /root/backup.tar -C /var/opt/dsau");

    site.serve(MASTER);
    site.must(MASTER, "cfrun --rollback master || :; cfrun --rollback master");
    assert_eq!(site.read(MASTER, CONF), "two");
}
