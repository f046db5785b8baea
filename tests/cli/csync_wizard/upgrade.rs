//! `--upgrade`. A script stands in for the new release: it installs itself, and leaves the check of a policy to the real agent.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use dsau::diag::Exit;
use dsau::master::fleet::NewestReports;
use dsau::master::{Master, PushLock};
use dsau::sys::lock;
use dsau::wizard::{Action, Answers, Package, WizardError};

use support::output::words;
use support::wizard::WizardSite;

use super::cluster::available;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CLIENTS: [&str; 3] = ["c1", "c2", "far"];
const PROGRAM: &str = "opt/dsau/bin/dsau";
const INPUTS: &str = "var/opt/dsau/cfengine/inputs";
const FETCH_FAILURE: &str =
    r#"{"event":"promise","phase":"update","action":"copy","outcome":"failed","why":"access denied"}"#;

fn give_version(site: &WizardSite, host: &str, version: &str) {
    let script = format!(
        r#"#!/bin/sh
case $1 in
--version) echo dsau {version} ;;
setup) cp "$0" "$DSAU_ROOT/{PROGRAM}" ;;
*) exec {} "$@" ;;
esac
"#,
        env!("CARGO_BIN_EXE_dsau")
    );
    fs::create_dir_all(site.root(host).join("opt/dsau/bin")).unwrap();
    site.program(host, PROGRAM, &script);
}

/// Gives the master the new release, and the clients an older one.
fn prepare(site: &WizardSite, clients: &[&str]) {
    give_version(site, "m", VERSION);
    fs::remove_file(site.root("m").join("opt/dsau/sbin/cfservd")).unwrap();
    let server = format!("#!/bin/sh\nexec {} \"$@\"\n", env!("CARGO_BIN_EXE_cfservd"));
    site.program("m", "opt/dsau/sbin/cfservd", &server);
    // The scripts need not wait for anything here.
    fs::create_dir_all(site.root(".cluster").join("bin")).unwrap();
    site.program(".cluster", "bin/sleep", "#!/bin/sh\n");

    let agent = format!(
        r#"#!/bin/sh
[ "$1" = --dry-run ] || exit
cat "$DSAU_ROOT/events"
set -- $("$DSAU_ROOT/{PROGRAM}" --version)
echo 'report {{"dry":true,"version":"'$2'","failures":['"$(cat "$DSAU_ROOT/failures")"']}}'
"#
    );
    for host in clients {
        give_version(site, host, "0.8.0");
        site.program(host, "opt/dsau/sbin/cfagent", &agent);
        // The template names a program outside the directory of the host.
        write(site, host, &format!("{INPUTS}/cfservd.conf"), "control:\n");
        fs::create_dir_all(site.root(host).join("var/opt/dsau/cfengine/state")).unwrap();
    }
}

fn old_site() -> WizardSite {
    let site = WizardSite::new(&["m", "c1", "c2", "far"]);
    let (exit, screen) = site.replay(&Answers {
        clients: CLIENTS.map(String::from).into(),
        ..Answers::default()
    });
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    prepare(&site, &CLIENTS);
    site
}

fn write(site: &WizardSite, host: &str, file: &str, text: &str) {
    let path = site.root(host).join(file);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

#[track_caller]
fn upgrade(site: &WizardSite, exit: Exit) -> String {
    let (result, screen) = site.silent(|wizard| wizard.upgrade(&[]));
    assert_eq!(result.unwrap(), exit, "{screen}");
    words(&screen)
}

fn upgraded(site: &WizardSite) -> Vec<&'static str> {
    let has_new =
        |host: &&str| site.exists(host, PROGRAM) && site.read(host, PROGRAM).contains(&format!("dsau {VERSION}"));
    CLIENTS.into_iter().filter(has_new).collect()
}

fn reported_version(site: &WizardSite, host: &str) -> Option<String> {
    let reports = NewestReports::read(&Master::find(&site.paths()).unwrap()).unwrap();
    reports.of(host).map(|report| report.version)
}

/// The inode and time of change of all that is below a directory. `opt` itself has held the new programs for a moment.
fn disk(top: &Path) -> String {
    let mut find = Command::new("find");
    find.arg(top).args(["!", "-name", "opt", "-printf", "%p %i %C@\n"]);
    String::from_utf8(find.output().unwrap().stdout).unwrap()
}

#[test]
fn host_that_is_off_is_finished_later() {
    let site = old_site();
    site.dead.lock().unwrap().insert("c1".into());
    let screen = upgrade(&site, Exit::Unreachable);
    assert_eq!(upgraded(&site), ["c2", "far"]);
    assert!(screen.contains("c1.example.com skipped: "), "{screen}");
    assert!(
        screen.contains(&format!("c2.example.com 0.8.0 -> {VERSION}")),
        "{screen}"
    );
    assert_eq!(reported_version(&site, "c2").unwrap(), VERSION);

    site.dead.lock().unwrap().clear();
    let before = disk(&site.root("c2"));
    upgrade(&site, Exit::Done);
    assert_eq!(upgraded(&site), CLIENTS);
    assert_eq!(disk(&site.root("c2")), before);
}

#[test]
fn only_named_clients_are_upgraded() {
    let site = old_site();
    let (result, _) = site.silent(|wizard| wizard.upgrade(&["c2".into(), "dead".into()]));
    assert!(matches!(result, Err(WizardError::NotClient(_))) && upgraded(&site).is_empty());
    let (result, _) = site.silent(|wizard| wizard.upgrade(&["c2".into(), "m.example.com".into()]));
    assert_eq!((result.unwrap(), upgraded(&site)), (Exit::Done, vec!["c2"]));
}

#[test]
fn refused_policy_stops_with_its_host_untouched() {
    for (file, text, message) in [
        ("cfagent.conf", "copy: /a nonsense=1\n", "cfagent.conf:1"),
        ("update.conf", "copy: /a nonsense=1\n", "update.conf:1"),
        ("cfservd.conf", "nonsense:\n", "cfservd.conf:1"),
    ] {
        let site = old_site();
        write(&site, "c2", &format!("{INPUTS}/{file}"), text);
        let before = disk(&site.root("c2"));
        let screen = upgrade(&site, Exit::Failed);
        assert!(screen.contains(message), "{screen}");
        assert_eq!(upgraded(&site), ["c1"]);
        assert_eq!(disk(&site.root("c2")), before);
    }
}

#[test]
fn host_that_cannot_fetch_stops_each_attempt() {
    let site = old_site();
    write(&site, "c1", "events", &format!("{FETCH_FAILURE}\n"));
    for _ in 0..2 {
        let screen = upgrade(&site, Exit::Failed);
        assert!(screen.contains("access denied"), "{screen}");
        assert_eq!((upgraded(&site), reported_version(&site, "c1")), (vec!["c1"], None));
    }
    write(&site, "c1", "events", "");
    upgrade(&site, Exit::Done);
    assert_eq!(reported_version(&site, "c1").unwrap(), VERSION);
}

#[test]
fn only_a_new_failure_stops_the_upgrade() {
    use dsau::master::fleet::{Archive, PromiseNote, RunReport};
    let site = old_site();
    let before = RunReport {
        version: "0.8.0".into(),
        failures: vec![PromiseNote::new("cf.main:1", "editfiles /a", "old words")],
        ..RunReport::default()
    };
    let master = Master::find(&site.paths()).unwrap();
    Archive::of_master(&master).file_pushed("c1", before).unwrap();
    for host in ["c1", "c2"] {
        let failure = r#"{"rule":"cf.main:1","promise":"editfiles /a","text":"bad line ends"}"#;
        write(&site, host, "failures", failure);
    }

    let screen = upgrade(&site, Exit::Failed);
    assert_eq!(screen.matches("a rule now fails").count(), 1, "{screen}");
    assert_eq!(upgraded(&site), ["c1", "c2"]);
}

#[test]
fn busy_newer_and_foreign_hosts_are_skipped() {
    let site = old_site();
    let agent = File::create(site.root("c1").join("var/opt/dsau/cfengine/state/agent.lock")).unwrap();
    lock::exclusive(&agent).unwrap();
    let agent = lock::LockGuard(agent);
    give_version(&site, "c2", "99.0.0");
    let screen = upgrade(&site, Exit::Failed);
    assert!(
        screen.contains("has not ended") && screen.contains("Upgrade the master first"),
        "{screen}"
    );
    assert_eq!(upgraded(&site), ["far"]);

    drop(agent);
    give_version(&site, "c2", "0.8.0");
    write(
        &site,
        "c2",
        &format!("{INPUTS}/update.conf"),
        "control:\npolicyhost = ( other.example.com )\n",
    );
    let screen = upgrade(&site, Exit::Failed);
    assert!(screen.contains("it fetches from other.example.com"), "{screen}");
    assert_eq!(upgraded(&site), ["c1", "far"]);
}

#[test]
fn full_disk_leaves_the_host_untouched() {
    let site = old_site();
    site.program(".cluster", "bin/df", "#!/bin/sh\necho /dev/vda 9000 8000 1000\n");
    let before = disk(&site.root("c1"));
    let screen = upgrade(&site, Exit::Failed);
    assert!(screen.contains("/opt has 0 MiB free"), "{screen}");
    assert_eq!((upgraded(&site), disk(&site.root("c1"))), (vec![], before));
}

#[test]
fn interrupted_installation_is_repeated() {
    let site = old_site();
    upgrade(&site, Exit::Done);
    write(&site, "c2", "opt/.dsau-install/dsau", "half");
    upgrade(&site, Exit::Done);
    assert!(!site.exists("c2", "opt/.dsau-install"));
}

#[test]
fn package_must_have_this_release_and_architecture() {
    testkit::needs!("dpkg-deb");
    let site = old_site();
    let with_package = |name: &str, version: &str| {
        let control =
            format!("Package: {name}\nVersion: {version}-1\nArchitecture: vax\nMaintainer: m\nDescription: d\n");
        write(&site, ".deb", "DEBIAN/control", &control);
        let file = site.root(".package");
        let mut build = Command::new("dpkg-deb");
        build.args(["--nocheck", "-b"]).arg(site.root(".deb")).arg(&file);
        assert!(build.output().unwrap().status.success());
        let (result, screen) = site.silent(|wizard| {
            wizard.options.packages = vec![Package::read(&file).unwrap()];
            wizard.upgrade(&[])
        });
        assert_ne!(result.as_ref().ok(), Some(&Exit::Done));
        result.map_or_else(|error| error.to_string(), |_| screen)
    };

    let before = disk(&site.root("c1"));
    for (name, version, message) in [
        ("dsau", "99.0.0", "it has dsau 99.0.0"),
        ("dsau", "0.8.1", "it has dsau 0.8.1"),
        ("other", VERSION, "the package is other"),
        ("dsau", VERSION, "not vax"),
    ] {
        let output = with_package(name, version);
        assert!(output.contains(message), "{output}");
    }
    assert_eq!(disk(&site.root("c1")), before);
}

#[test]
fn master_must_be_upgraded_and_idle() {
    let site = old_site();
    let refusal = || site.silent(|wizard| wizard.upgrade(&[])).0.unwrap_err().to_string();
    let push = PushLock::acquire(&Master::find(&site.paths()).unwrap(), "push", &mut |_| true).unwrap();
    assert!(refusal().contains("push by"));
    drop(push);
    give_version(&site, "m", "0.8.0");
    assert!(refusal().ends_with("it has dsau 0.8.0"));
    assert!(upgraded(&site).is_empty());
}

#[test]
fn mixed_cluster_upgrades_no_client() {
    let site = WizardSite::with_cluster();
    let (_, screen) = site.menu(&available("c1"));
    assert_eq!(site.owner(), "m", "{screen}");
    prepare(&site, &["c1"]);
    let cfkey = site.root("n3").join("opt/dsau/sbin/cfkey");
    fs::rename(&cfkey, cfkey.with_extension("new")).unwrap();
    site.program("n3", "opt/dsau/sbin/cfkey", "#!/bin/sh\necho cfkey 0.8.0\n");
    let error = site.silent(|wizard| wizard.upgrade(&[])).0.unwrap_err();
    assert!(
        error.to_string().ends_with("its node n3.example.com has dsau 0.8.0"),
        "{error}"
    );
    assert!(upgraded(&site).is_empty());

    fs::rename(cfkey.with_extension("new"), &cfkey).unwrap();
    upgrade(&site, Exit::Done);
    assert!(upgraded(&site) == ["c1"] && !site.exists("n2", PROGRAM));
}

#[test]
fn check_from_the_archive_changes_nothing() {
    let site = old_site();
    let unpacked = site.root(".release");
    fs::create_dir(&unpacked).unwrap();
    for (name, installed) in [("dsau", PROGRAM), ("cfservd", "opt/dsau/sbin/cfservd")] {
        fs::copy(site.root("m").join(installed), unpacked.join(name)).unwrap();
    }
    give_version(&site, "m", "0.8.0");
    site.dead.lock().unwrap().insert("c1".into());
    write(&site, "c2", &format!("{INPUTS}/cfagent.conf"), "copy: /a nonsense=1\n");

    let before = disk(site.top());
    let (result, screen) = site.silent(|wizard| wizard.check_upgrade(&[], Some(&unpacked)));
    assert_eq!(disk(site.top()), before);
    assert_eq!(result.unwrap(), Exit::Failed);
    for text in [
        "'csshsetup c1.example.com'",
        "cfagent.conf:1",
        "far.other.net 0.8.0 can be upgraded",
    ] {
        assert!(words(&screen).contains(text), "{screen}");
    }
}

#[test]
fn client_of_another_release_is_not_added() {
    let site = WizardSite::new(&["m", "c1"]);
    site.replay(&Answers::default()).0.unwrap();
    fs::remove_file(site.root("c1").join("opt/dsau/sbin/cfkey")).unwrap();
    site.program("c1", "opt/dsau/sbin/cfkey", "#!/bin/sh\necho cfkey 0.8.0\n");
    let (result, screen) = site.replay(&Answers {
        action: Action::Add,
        clients: vec!["c1".into()],
        ..Answers::default()
    });
    assert_eq!(result.unwrap(), Exit::Failed);
    assert!(
        words(&screen).contains("it has dsau 0.8.0") && screen.contains("--install"),
        "{screen}"
    );
    assert!(!site.exists("c1", INPUTS));
}
