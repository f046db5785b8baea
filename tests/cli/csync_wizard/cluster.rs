//! `csync_wizard` on the members of a cluster: changes of form, interruptions and second thoughts.

use std::fs;

use dsau::diag::Exit;
use dsau::wizard::{Action, Answers};

use super::kills::{NEVER, killed};
use super::maintenance::{enable, staged, write_draft};
use support::output::words;
use support::wizard::WizardSite;
use support::wizard_cluster::{MEMBERS, PACKAGE};

const MAIN: &str = "var/opt/dsau/cfengine_master/inputs/cf.main";
const HOSTS: &str = "var/opt/dsau/cfengine_master/inputs/cfrun.hosts";
const EDIT: &str = "\ntidy:\n /tmp/x pattern=* age=1\n";

/// Choice 1 with the package, and these clients.
pub fn available(clients: &str) -> String {
    let named: String = clients.split_whitespace().map(|client| format!("{client}\n")).collect();
    format!("\n1\ny{PACKAGE}y\n{named}\n\n\n9\n")
}

/// Choice 1 on a member where the package runs.
pub fn again(clients: &str) -> String {
    available(clients).replace(PACKAGE, "\n")
}

/// Choice 1 for this machine alone, with c1.
const ALONE: &str = "\n1\nn\ny\nc1\n\n\n\n9\n";

#[track_caller]
pub fn types(site: &WizardSite, input: &str) -> String {
    let (exit, screen) = site.menu(input);
    assert_eq!(exit, Exit::Done, "{screen}");
    screen
}

pub fn highly_available(clients: &str) -> WizardSite {
    let site = WizardSite::with_cluster();
    types(&site, &available(clients));
    assert_eq!(site.owner(), "m");
    site
}

fn edit(site: &WizardSite) {
    let path = site.root(&site.here).join(MAIN);
    let text = fs::read_to_string(&path).unwrap() + EDIT;
    fs::write(path, text).unwrap();
}

#[test]
fn members_and_clients_get_keys_and_policy() {
    let site = highly_available("c1");
    let key = "var/opt/dsau/cfengine/ppkeys/localhost.priv";
    for member in ["n2", "n3"] {
        assert_eq!(site.read(member, key), site.read("m", key));
        assert!(site.runs(member) && site.exists(member, "etc/cmcluster/csync/csync"));
    }
    for host in ["n2", "n3", "c1"] {
        let recorded = site.read(host, "var/opt/dsau/cfengine/host-name");
        assert_eq!(recorded, format!("{host}.example.com\n"));
    }
    let hosts = site.read("m", HOSTS);
    for host in ["m", "n2", "n3", "c1"] {
        assert!(hosts.contains(&format!("\n{host}.example.com\n")), "{hosts}");
    }
    assert!(!site.exists("n2", "var/opt/dsau/cfengine/tmpdir/csync_wizard.run"));
}

/// As HP's manual prints them, in its order; `share/doc/deviations.md` has what differs.
const SCREENS: [&str; 19] = [
    "This system is a member of a Serviceguard cluster.",
    "Will this master server be Highly Available (HA) [Y]:",
    "Configuring the csync Serviceguard package for a highly available cfengine master.",
    "The cfengine master server is being configured as a HA Serviceguard Package on this cluster.",
    "Please provide the following information for the package:",
    "Enter the Volume group [/dev/vgcsync]:",
    "Enter the Logical Volume [/dev/vgcsync/lvol1]:",
    "Enter the Filesystem (Mount Point) [/csync]:",
    "Enter the Mount Options [-o rw, largefiles]:",
    "Enter the Filesystem Type",
    "Enter the IP address []:",
    "Enter the Subnet",
    "Configuring the \"csync\" Serviceguard package.",
    "Applying the \"csync\" Serviceguard package configuration file. This will take a moment.",
    "Starting the \"csync\" Serviceguard package. This will take a few moments...",
    "The \"csync\" Serviceguard package has been started on m.",
    "/csync/dsau/cfengine_master/inputs/cf.main",
    "Master server (policy host): csync.example.com",
    "n2.example.com",
];

#[test]
fn screens_of_a_package_are_those_of_the_manual() {
    let site = WizardSite::with_cluster();
    let screen = words(&types(&site, &available("c1")));
    let mut rest = screen.as_str();
    for text in SCREENS {
        let at = rest.find(text).unwrap_or_else(|| panic!("{text}: {screen}"));
        rest = &rest[at..];
    }
}

#[test]
fn edits_survive_a_killed_wizard() {
    let site = highly_available("c1");
    assert!(!killed(&site.copy(), &again("c2"), NEVER));
    for event in 20..26 {
        let site = site.copy();
        assert!(killed(&site, &again("c2"), event));
        edit(&site);
        let (_, screen) = site.menu("\n\n9\n");
        let main = site.read("m", MAIN);
        assert!(main.ends_with(EDIT), "killed at {event}: {screen}");
        assert!(!site.read("m", HOSTS).contains("\nc2."), "killed at {event}: {screen}");
    }
}

/// Kills the wizard, or cuts the power of its node, at some of its events; at each in `tests/scenarios/sync-faults -w`. The next wizard, there or on
/// another member, finishes or takes it back. An edit that was made in between stays.
fn interrupted_at_events(base: &WizardSite, input: &str, power: bool) {
    let whole = base.copy();
    assert!(!killed(&whole, input, NEVER));
    let events: usize = fs::read_to_string(whole.top().join("events")).unwrap().parse().unwrap();
    let step = match std::env::var_os("DSAU_FAULTS") {
        Some(_) => 1,
        None => 10,
    };
    for event in (1..=events).step_by(step) {
        for (answer, next) in [("y", "m"), ("n", "m"), ("y", "n2"), ("n", "n2")] {
            // Each way for a fourth of the events, and for those around the start of the package.
            if (event / step + usize::from(answer == "y") + 2 * usize::from(next == "n2")) % 4 != 0 {
                continue;
            }
            let mut site = base.copy();
            assert!(killed(&site, input, event));
            if power {
                site.power_cut("m");
            }
            let owner = site.owner();
            let is_edited = !owner.is_empty();
            if is_edited {
                site.here = owner.clone();
                edit(&site);
            }
            if power {
                site.boot("m");
            }
            // Until the members have a copy of the journal nothing is changed, and only this node knows of the run.
            let copy = "var/opt/dsau/cfengine/tmpdir/csync_wizard.run";
            let next = if site.exists("n2", copy) { next } else { "m" };
            site.here = next.to_string();
            let (_, screen) = site.menu(&format!("{answer}\n\n9\n9\n9\n"));
            let when = format!("killed at {event} of {events}, {answer} on {next}, csync on '{owner}':\n{screen}");
            for member in MEMBERS {
                let file = "var/opt/dsau/cfengine/backups/unfinished";
                assert!(!site.exists(member, file), "{member} {when}");
            }
            // One that was killed at its very end leaves a journal elsewhere, which the wizard there recognizes.
            for file in ["csync_wizard.run", "csync_wizard.journal"] {
                let file = format!("var/opt/dsau/cfengine/tmpdir/{file}");
                assert!(!site.exists(next, &file), "{file}, {when}");
            }
            let has_package = site.read("n3", "etc/cmcluster/cmclconfig").contains("csync.conf");
            assert_eq!(has_package, !site.owner().is_empty(), "{when}");
            for member in MEMBERS {
                let script = site.exists(member, "etc/cmcluster/csync/csync");
                assert_eq!(script, has_package, "{member} {when}");
                assert!(!has_package || site.runs(member), "{member} {when}");
            }
            if has_package && is_edited {
                let owner = site.owner();
                assert!(site.read(&owner, MAIN).contains(EDIT), "{when}");
            }
            if is_edited && !has_package {
                // On the package's file system, or with the master that this system was before.
                let kept = fs::read_to_string(site.top().join(".cluster/shared/dsau/cfengine_master/inputs/cf.main"));
                assert!(kept.unwrap().contains(EDIT), "{when}");
                if base.exists("m", MAIN) && next == "m" {
                    assert!(site.read("m", MAIN).contains(EDIT), "{when}");
                }
            }
        }
    }
}

#[test]
fn killed_while_making_the_package() {
    interrupted_at_events(&WizardSite::with_cluster(), &available("c1"), false);
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn power_cut_while_making_the_package() {
    interrupted_at_events(&WizardSite::with_cluster(), &available("c1"), true);
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn power_cut_while_a_single_master_becomes_a_package() {
    let site = WizardSite::with_cluster();
    types(&site, ALONE);
    interrupted_at_events(&site, &available("c2"), true);
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn power_cut_while_adding_clients_to_a_package() {
    interrupted_at_events(&highly_available("c1"), &again("c2"), true);
}

#[test]
fn forms_change_any_number_of_times() {
    let site = WizardSite::with_cluster();
    types(&site, ALONE);
    edit(&site);
    for _ in 0..2 {
        types(&site, &available(""));
        assert_eq!(site.owner(), "m");
        edit(&site);
        site.cm("cmhaltpkg csync");
        site.cm("cmdeleteconf -f -p csync");
        types(&site, "\n1\nn\ny\nn\n\n\n9\n");
        assert!(
            site.read("m", "var/opt/dsau/cfengine/inputs/update.conf")
                .contains("\"m.example.com\"")
        );
        assert!(
            site.read("c1", "var/opt/dsau/cfengine/inputs/update.conf")
                .contains("\"m.example.com\"")
        );
        assert!(site.read("m", HOSTS).contains("\nc1.example.com\n"));
    }
    assert_eq!(site.read("m", MAIN).matches(EDIT).count(), 3);
}

fn delete_package(site: &WizardSite) {
    site.cm("cmhaltpkg csync");
    site.cm("cmdeleteconf -f -p csync");
}

/// The names on the last screen but one.
fn listed_as_configured(screen: &str) -> Vec<&str> {
    let (_, list) = screen.rsplit_once(" clients:\n").unwrap();
    list.lines().map_while(|line| line.strip_prefix("    ")).collect()
}

#[test]
fn new_address_reaches_the_clients_or_lists_them_for_a_retry() {
    let site = highly_available("c1 c2");
    let knows_new_address = |client| {
        let hosts = site.read(client, "etc/hosts");
        hosts.contains("10.0.0.101\tcsync.example.com") && !hosts.contains("10.0.0.100")
    };
    delete_package(&site);
    site.dead.lock().unwrap().insert("c2".to_string());

    let (exit, screen) = site.menu(&available("").replace("10.0.0.100", "10.0.0.101"));
    assert_eq!(exit, Exit::Unreachable, "{screen}");
    let listed = listed_as_configured(&screen);
    assert!(
        listed.contains(&"c1.example.com") && !listed.contains(&"c2.example.com"),
        "{screen}"
    );
    assert!(knows_new_address("c1") && !knows_new_address("c2"));
    assert!(site.read("m", HOSTS).contains("\nc2.example.com\n"));

    site.dead.lock().unwrap().clear();
    assert_eq!(site.silent(|wizard| wizard.retry()).0.unwrap(), Exit::Done);
    assert!(knows_new_address("c2"));
}

#[test]
fn client_of_an_earlier_package_stays_listed_if_it_is_down() {
    let site = highly_available("c1");
    delete_package(&site);
    site.dead.lock().unwrap().insert("c1".to_string());
    let file = site
        .root("m")
        .join("var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt");

    let (exit, screen) = site.replay(&Answers::load(&file).unwrap());
    assert_eq!(exit.unwrap(), Exit::Unreachable, "{screen}");
    assert!(site.read("m", HOSTS).contains("\nc1.example.com\n"));
}

#[test]
fn single_master_contacts_its_clients_only_after_a_change_of_address() {
    const AGAIN: &str = "\n1\nn\ny\nn\n\n\n9\n";
    let site = WizardSite::with_cluster();
    types(&site, ALONE);
    let screen = types(&site, AGAIN);
    assert!(listed_as_configured(&screen).is_empty(), "{screen}");
    assert!(words(&screen).contains("has not configured 1 other client"), "{screen}");

    // The master had the address 10.0.0.50.
    let keys = site.root("m").join("var/opt/dsau/cfengine/ppkeys");
    fs::rename(keys.join("root-10.0.0.1.pub"), keys.join("root-10.0.0.50.pub")).unwrap();
    fs::write(site.root("c1").join("etc/hosts"), "10.0.0.50\tm.example.com m\n").unwrap();
    let screen = types(&site, AGAIN);
    assert_eq!(listed_as_configured(&screen), ["c1.example.com"]);
    assert_eq!(site.read("c1", "etc/hosts"), "10.0.0.1\tm.example.com m\n");
}

#[test]
fn member_is_no_client_to_remove() {
    let site = highly_available("c1");
    let before = site.read("m", HOSTS);
    for member in ["n2", "m"] {
        let (_, screen) = site.menu(&format!("\n3\n{member}\n\n9\n"));
        let told = format!("{member}.example.com is a member of the master's cluster");
        assert!(words(&screen).contains(&told), "{screen}");
    }
    let (_, screen) = site.menu("\n2\nn2\n\n\n9\n");
    assert!(
        words(&screen).contains("n2.example.com is a member of the master's cluster"),
        "{screen}"
    );
    assert_eq!(site.read("m", HOSTS), before);
}

#[test]
fn members_of_another_cluster_are_clients() {
    let site = highly_available("");
    for file in ["etc/cmcluster/cmclconfig", "etc/corosync/corosync.conf"] {
        if !site.exists("n2", file) {
            continue;
        }
        let theirs = site
            .read("n2", file)
            .replace("n2", "c1")
            .replace("n3", "c2")
            .replace("cluster1", "other");
        for client in ["c1", "c2"] {
            let path = site.root(client).join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, &theirs).unwrap();
        }
    }
    // Each is added by itself.
    for client in ["c1", "c2"] {
        types(&site, &format!("\n2\n{client}\n\n\n9\n"));
    }
    let hosts = site.read("m", HOSTS);
    assert!(
        hosts.contains("\nc1.example.com\n") && hosts.contains("\nc2.example.com\n"),
        "{hosts}"
    );
    assert!(site.runs("c1") && site.runs("c2"));
}

#[test]
fn halted_package_and_standby_say_what_leads_on() {
    let mut site = highly_available("c1");
    site.here = "n2".to_string();
    for choice in ["1", "2", "3", "4", "5"] {
        let (_, screen) = site.menu(&format!("\n{choice}\n\n\n9\n9\n"));
        assert!(words(&screen).contains("'ssh -t m csync_wizard'"), "{choice}: {screen}");
    }
    site.cm("cmhaltpkg csync");
    for here in ["n2", "m"] {
        site.here = here.to_string();
        for choice in ["1", "2", "3", "4", "5"] {
            let (_, screen) = site.menu(&format!("\n{choice}\n\n\n9\n9\n"));
            assert!(
                words(&screen).contains("start it with 'cmmodpkg -e csync'"),
                "{choice}: {screen}"
            );
        }
    }
}

#[test]
fn failed_first_try_leaves_nothing() {
    let site = WizardSite::with_cluster();
    let state = || {
        let files = ["etc/hosts", "etc/rc.config.d/cfservd"];
        let read = |host| files.map(|file| site.read(host, file).trim_end().to_string());
        ["m", "n2", "n3", "c1"].map(read)
    };
    let before = state();
    fs::write(site.top().join(".cluster/fails-cmrunpkg"), "").unwrap();
    let (exit, screen) = site.menu(&available("c1"));
    assert_eq!(exit, Exit::Failed, "{screen}");
    assert!(screen.contains("all changes were rolled back"), "{screen}");
    assert_eq!(state(), before);
    for member in MEMBERS {
        assert!(
            !site.exists(member, "etc/cmcluster/csync") && !site.exists(member, "csync"),
            "{member}"
        );
    }
    fs::remove_file(site.top().join(".cluster/fails-cmrunpkg")).unwrap();
    types(&site, &available("c1").replace("10.0.0.100", "10.0.0.101"));
    assert!(
        site.read("c1", "etc/hosts")
            .contains("10.0.0.101\tcsync.example.com csync")
    );
}

#[test]
fn wrong_answers_are_asked_again_at_once() {
    let site = WizardSite::with_cluster();
    fs::write(site.root("n2").join("data"), "").unwrap();
    let answers =
        "\n1\ny\n/dev/wrong\n\n/dev/vgcsync/wrong\n\n/data\n\n\n\n10.0.0.2\n10.9.9.9\nn2\n10.0.0.100\n\nn\n\n\n9\n";
    let screen = words(&types(&site, answers));
    for told in [
        "m: there is no volume group /dev/wrong.",
        "m: there is no logical volume /dev/vgcsync/wrong.",
        "n2: /data is not a directory.",
        "the address 10.0.0.2 is in use by another host.",
        "10.9.9.9 is not in any subnet of the cluster.",
        "the address 10.0.0.6 is in use by n2.",
    ] {
        assert!(screen.contains(told), "{told}: {screen}");
    }
    assert_eq!(site.owner(), "m");
}

#[test]
fn cluster_over_several_subnets_is_told_first() {
    let site = WizardSite::with_cluster();
    for member in MEMBERS {
        let file = site.root(member).join("etc/cmcluster/cmclconfig");
        let text = fs::read_to_string(&file).unwrap().replace("10.0.0.7", "10.1.0.7");
        fs::write(file, text).unwrap();
    }
    let (_, screen) = site.menu("\n1\n\n9\n");
    let told = "the csync master must be an external system outside the cluster.";
    assert!(
        words(&screen).split("Enter choice").next().unwrap().contains(told),
        "{screen}"
    );
    assert!(
        words(&screen).contains("set the master up on an external system first"),
        "{screen}"
    );
    assert!(!screen.contains("Highly Available"), "{screen}");
    let inputs = site.root("m").join("var/opt/dsau/cfengine/inputs");
    fs::create_dir_all(&inputs).unwrap();
    fs::write(
        inputs.join("update.conf"),
        "control:\n policyhost = ( \"c2.example.com\" )\n",
    )
    .unwrap();
    let (_, screen) = site.menu("\n1\n\n9\n");
    assert!(words(&screen).contains("and is c2.example.com (10.0.0.3)"), "{screen}");
}

#[test]
fn signals_of_the_terminal_do_not_reach_cluster_commands() {
    let site = WizardSite::with_cluster();
    let tool = site.read("m", "opt/dsau/sbin/cmapplyconf");
    let tool = tool.replacen(
        "set -eu\n",
        "set -eu\ncut -d' ' -f1,5 /proc/$$/stat >\"$DSAU_ROOT/../.cluster/group\"\n",
        1,
    );
    site.program("m", "opt/dsau/sbin/cmapplyconf", &tool);
    types(&site, &available(""));
    let group = site.read(".cluster", "group");
    let (pid, leader) = group.trim().split_once(' ').unwrap();
    assert_eq!(pid, leader);
}

#[test]
fn every_command_on_a_standby_names_the_owner() {
    let mut site = highly_available("c1");
    site.here = "n2".to_string();
    let clients = ["c2".to_string()];
    let replay = |action| {
        let answers = Answers {
            action,
            clients: clients.to_vec(),
            ..Answers::default()
        };
        site.replay(&answers)
    };
    let before = (site.state(), site.read("n2", "called"));
    let mut results = Vec::from([Action::Master, Action::Add, Action::Remove, Action::Keys].map(replay));
    results.extend([
        site.silent(|wizard| wizard.retry()),
        site.silent(|wizard| wizard.check(false)),
        site.silent(|wizard| wizard.examples()),
        site.silent(|wizard| wizard.backups()),
        site.silent(|wizard| wizard.undo(None)),
        site.silent(|wizard| wizard.remove_clients(&["c1".to_string()])),
        site.silent(|wizard| wizard.switch_examples(&["motd".to_string()], true)),
        site.silent(|wizard| wizard.switch_examples(&["staging".to_string()], false)),
    ]);
    for (number, (result, screen)) in results.into_iter().enumerate() {
        let error = result.expect_err(&screen).to_string();
        assert_eq!(
            error, "the package csync is running on m, not on this system",
            "{number}"
        );
    }
    assert_eq!((site.state(), site.read("n2", "called")), before);
    assert!(!site.paths().master().exists());
}

#[test]
fn clients_to_retry_move_with_the_package() {
    let mut site = WizardSite::with_cluster();
    site.dead.lock().unwrap().insert("c2".to_string());
    let answers = Answers {
        clients: vec!["c2".to_string()],
        ..Answers::default()
    };
    assert_eq!(site.replay(&answers).0.unwrap(), Exit::Unreachable);
    types(&site, &available("c1"));
    site.power_cut("m");
    site.here = site.owner();
    assert_eq!(site.silent(|wizard| wizard.retry()).0.unwrap(), Exit::Unreachable);
    site.boot("m");
    site.cm("cmhaltpkg csync");
    site.cm("cmdeleteconf -f -p csync");
    site.here = "n3".to_string();
    types(&site, ALONE);
    site.dead.lock().unwrap().clear();
    assert_eq!(site.silent(|wizard| wizard.retry()).0.unwrap(), Exit::Done);
    assert!(site.runs("c2"));
}

#[test]
fn check_lists_each_member_once_with_the_owner() {
    let site = highly_available("c1");
    let hosts = site.root("m").join(HOSTS);
    fs::write(&hosts, fs::read_to_string(&hosts).unwrap() + "n2\nn2.other.net\n").unwrap();
    site.program("m", "opt/dsau/sbin/cfshow", "#!/bin/sh\necho '{\"failed\":1}'\n");
    let (exit, screen) = site.silent(|wizard| wizard.check(false));
    assert_eq!(exit.unwrap(), Exit::Failed);
    let names: Vec<&str> = screen.lines().filter_map(|line| line.split('.').next()).collect();
    assert_eq!(names, ["m", "n2", "n3", "c1"], "{screen}");
    assert!(
        screen.lines().next().unwrap().contains("failed to keep 1 promise"),
        "{screen}"
    );
}

#[test]
fn package_needs_one_release_and_staging_survives_conversions() {
    let mut site = WizardSite::with_cluster();
    types(&site, ALONE);
    enable(&site, "staging").unwrap();
    write_draft(&site);

    let cfkey = site.root("n3").join("opt/dsau/sbin/cfkey");
    fs::rename(&cfkey, cfkey.with_extension("new")).unwrap();
    site.program("n3", "opt/dsau/sbin/cfkey", "#!/bin/sh\necho cfkey 0.8.0\n");
    let (_, screen) = site.menu(&available("c1"));
    assert!(words(&screen).contains("it has dsau 0.8.0"), "{screen}");
    assert_eq!(site.owner(), "");
    fs::rename(cfkey.with_extension("new"), &cfkey).unwrap();

    let check = |site: &WizardSite, master: &str| {
        let update = staged(site, "update.conf");
        assert!(update.contains(&format!("( \"{master}.example.com\" )")), "{update}");
        assert!(!update.contains("# draft"));
        for host in ["m", "n2", "n3", "c1"] {
            assert_eq!(
                site.read(host, "var/opt/dsau/cfengine/inputs/update.conf"),
                update,
                "{host}"
            );
        }
    };
    types(&site, &available("c1"));
    check(&site, "csync");

    site.cm("cmhaltpkg csync");
    site.cm("cmdeleteconf -f -p csync");
    site.here = "n2".to_string();
    types(&site, ALONE);
    check(&site, "n2");
}
