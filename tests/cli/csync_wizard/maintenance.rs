//! What comes after the first configuration: going back to a backup, looking at the clients, trying again.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use dsau::diag::Exit;
use dsau::master::{Master, staging};
use dsau::wizard::{Action, Answers, WizardError};

use support::output::words;
use support::wizard::WizardSite;

const INPUTS: &str = "var/opt/dsau/cfengine_master/inputs";

#[test]
fn an_undo_puts_back_the_newest_backup_and_a_second_one_takes_that_back() {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    site.menu("\n1\ny\nc1\n\n\n\n9\n");
    let before = site.state();
    site.menu("\n2\nc2\n\n9\n");
    let with = site.state();
    assert_ne!(before, with);

    let (exit, screen) = site.silent(|wizard| wizard.undo(None));
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    assert_eq!(site.state(), before);
    assert!(
        screen.contains("The client c2.example.com is no longer managed."),
        "{screen}"
    );
    assert!(!site.exists("m", "var/opt/dsau/cfengine/ppkeys/root-10.0.0.3.pub"));
    assert!(!site.exists("c2", "var/opt/dsau/cfengine/inputs/update.conf"));
    assert!(site.runs("m") && site.runs("c1") && !site.runs("c2"));

    let (exit, screen) = site.silent(|wizard| wizard.undo(None));
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    assert_eq!(site.state(), with);
    assert!(
        words(&screen).contains("The client c2.example.com is managed again; 'csync_wizard --retry'"),
        "{screen}"
    );
    let (exit, screen) = site.silent(|wizard| wizard.retry());
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    assert!(site.runs("c2"));
    let (_, screen) = site.silent(|wizard| wizard.retry());
    assert!(screen.contains("All requested clients are configured."), "{screen}");
}

#[test]
fn an_undo_of_the_first_configuration_leaves_a_system_that_is_no_master() {
    let site = WizardSite::new(&["m", "c1"]);
    let before = site.state();
    site.menu("\n1\ny\nc1\n\n\n\n9\n");
    let (exit, screen) = site.silent(|wizard| wizard.undo(None));
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    assert_eq!(site.state(), before);
    assert!(!site.runs("m") && !site.runs("c1"));
}

#[test]
fn an_older_backup_is_put_back_by_its_name_and_a_wrong_name_changes_nothing() {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    site.menu("\n1\nn\n\n\n9\n");
    let master_alone = site.state();
    site.menu("\n2\nc1\n\n9\n");
    site.menu("\n2\nc2\n\n9\n");
    let (exit, screen) = site.silent(|wizard| wizard.backups());
    assert_eq!(exit.unwrap(), Exit::Done);
    let names: Vec<&str> = screen.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(names.len(), 3, "{screen}");
    assert_eq!(names[0], "newest");
    let now = site.state();
    for wrong in ["v_19700101000000", "..", "v_../x", ""] {
        let (exit, _) = site.silent(|wizard| wizard.undo(Some(wrong)));
        let error = exit.unwrap_err();
        assert_eq!(error.exit(), Exit::Policy);
        assert_eq!(error.to_string(), format!("there is no backup named '{wrong}'"));
    }
    assert_eq!(site.state(), now);
    let second = names[1].to_string();
    let (exit, screen) = site.silent(|wizard| wizard.undo(Some(&second)));
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    assert_eq!(site.state(), master_alone);
}

#[test]
fn keys_that_were_renewed_since_a_backup_stay_as_they_are() {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    site.menu("\n1\ny\nc1\n\n\n\n9\n");
    site.menu("\n1\ny\ny\nc1\nc2\n\n\n\n9\n");
    site.menu("\n4\ny\n\n9\n");
    let key = "var/opt/dsau/cfengine/ppkeys/root-10.0.0.2.pub";
    let new = site.read("m", key);
    let (exit, screen) = site.silent(|wizard| wizard.undo(None));
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    assert_eq!(site.read("m", key), new, "the key of c1 is the one that it has");
    assert!(
        !site.exists("m", "var/opt/dsau/cfengine/ppkeys/root-10.0.0.3.pub"),
        "c2 was not known then"
    );
}

#[test]
fn clients_that_failed_are_counted_and_a_retry_configures_them_and_nobody_else() {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    site.dead.lock().unwrap().insert("c2".to_string());
    let answers = Answers {
        action: Action::Master,
        policy_host: None,
        clients: ["c1", "c2"].map(String::from).to_vec(),
        package: None,
    };
    let (exit, screen) = site.replay(&answers);
    assert_eq!(exit.unwrap(), Exit::Unreachable, "{screen}");
    let told =
        "1 of 2 clients are configured. 'csync_wizard --retry' configures the other one once the problem is fixed.";
    assert!(words(&screen).contains(told), "{screen}");
    let calls = site.read("c1", "called");
    let (exit, screen) = site.silent(|wizard| wizard.retry());
    assert_eq!(exit.unwrap(), Exit::Unreachable, "{screen}");
    site.dead.lock().unwrap().clear();
    let (exit, screen) = site.silent(|wizard| wizard.retry());
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    assert!(screen.contains("The client c2.example.com has been added"), "{screen}");
    assert_eq!(site.read("c1", "called"), calls, "c1 is left alone");
    assert!(
        site.read("m", &format!("{INPUTS}/cfrun.hosts"))
            .ends_with("c1.example.com\nc2.example.com\n")
    );
}

#[test]
fn a_check_has_a_line_for_each_client_and_says_what_is_wrong() {
    let site = WizardSite::new(&["m", "c1", "c2", "far"]);
    site.menu("\n1\ny\nc1\nc2\nfar\n\n\n\n9\n");
    // The agents of this site fetch nothing and leave no record.
    for client in ["c1", "c2"] {
        for file in ["cf.main", "cfagent.conf"] {
            let text = site.read("m", &format!("{INPUTS}/{file}"));
            fs::write(site.root(client).join("var/opt/dsau/cfengine/inputs").join(file), text).unwrap();
        }
        let began = jiff::Timestamp::now();
        let said = format!("#!/bin/sh\necho '{{\"view\":\"run\",\"began\":\"{began}\",\"failed\":0}}'\n");
        site.program(client, "opt/dsau/sbin/cfshow", &said);
        // What is to be fetched of the policy is no drift.
        let promise =
            |phase: &str| format!("echo '{{\"event\":\"promise\",\"phase\":\"{phase}\",\"outcome\":\"repaired\"}}'\n");
        let drift = promise("main").repeat(if client == "c1" { 0 } else { 2 });
        let said = format!(
            "#!/bin/sh\n{}{drift}echo '{{\"event\":\"summary\",\"repaired\":9}}'\n",
            promise("update")
        );
        site.program(client, "opt/dsau/sbin/cfagent", &said);
    }
    fs::write(site.root("c2").join("var/opt/dsau/cfengine/inputs/cf.main"), "old\n").unwrap();
    site.dead.lock().unwrap().insert("far".to_string());

    let (exit, screen) = site.silent(|wizard| wizard.check(false));
    assert_eq!(exit.unwrap(), Exit::Failed, "{screen}");
    let lines: Vec<&str> = screen.lines().collect();
    assert_eq!(lines.len(), 3, "{screen}");
    assert!(lines[0].starts_with("c1.example.com  ok, cfagent ran "), "{screen}");
    assert!(lines[1].starts_with("c2.example.com  its policy is "), "{screen}");
    assert!(
        lines[1].ends_with(" behind (cf.main); a run would repair 2 promises"),
        "{screen}"
    );
    assert!(lines[2].starts_with("far.other.net   "), "{screen}");
    assert!(lines[2].contains("Permission denied"), "{screen}");

    let (exit, screen) = site.silent(|wizard| wizard.check(true));
    assert_eq!(exit.unwrap(), Exit::Failed);
    let objects: Vec<serde_json::Value> = screen.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(objects[0]["ok"], true, "{screen}");
    assert_eq!(objects[1]["policy_differs"], serde_json::json!(["cf.main"]));
    assert_eq!(objects[1]["drift"], 2);
    assert_eq!(objects[1]["cfservd"], true);
    assert!(
        objects[2]["ssh"].as_str().unwrap().contains("Permission denied"),
        "{screen}"
    );

    site.dead.lock().unwrap().clear();
    let (exit, screen) = site.replay(&Answers {
        action: Action::Remove,
        clients: vec!["c2".into(), "far".into()],
        package: None,
        policy_host: None,
    });
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    // The domain of 'far' may connect no more, which c1 does not know yet.
    let (_, screen) = site.silent(|wizard| wizard.check(false));
    assert!(screen.ends_with(" behind (cfservd.conf)\n"), "{screen}");
    let text = site.read("m", &format!("{INPUTS}/cfservd.conf"));
    fs::write(site.root("c1").join("var/opt/dsau/cfengine/inputs/cfservd.conf"), text).unwrap();
    let (exit, screen) = site.silent(|wizard| wizard.check(false));
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    assert_eq!(screen.lines().count(), 1);
}

#[test]
fn client_that_cannot_be_cleaned_is_still_removed() {
    let site = WizardSite::new(&["m", "c1", "c2", "far"]);
    site.menu("\n1\ny\nc1\nc2\nfar\n\n\n\n9\n");
    *site.broken.lock().unwrap() = Some(("c2".to_string(), "inputs.removed"));
    let answers = Answers {
        action: Action::Remove,
        policy_host: None,
        clients: ["c1", "c2", "far"].map(String::from).to_vec(),
        package: None,
    };
    let (exit, screen) = site.replay(&answers);
    assert_ne!(exit.unwrap(), Exit::Done, "{screen}");
    assert!(
        !site.read("m", &format!("{INPUTS}/cfrun.hosts")).contains("\nc2"),
        "{screen}"
    );
    assert!(!site.exists("m", "var/opt/dsau/cfengine/ppkeys/root-10.0.0.3.pub"));
    assert!(site.runs("c2") && !site.runs("c1") && !site.runs("far"));

    *site.broken.lock().unwrap() = None;
    let (exit, screen) = site.silent(|wizard| wizard.remove_clients(&["c2".into()]));
    assert!(exit.unwrap() == Exit::Done && !site.runs("c2"), "{screen}");
}

#[test]
fn address_means_its_client_or_is_refused() {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    site.menu("\n1\ny\nc1\nc2\n\n\n\n9\n");
    let add = |name: &str| {
        let (exit, screen) = site.replay(&Answers {
            action: Action::Add,
            clients: vec![name.into()],
            ..Answers::default()
        });
        assert_eq!(exit.unwrap(), Exit::Failed);
        words(&screen)
    };
    // The machine that answers has another host name.
    assert!(add("10.0.0.2").contains("may be the client c1.example.com"));

    let remove = |name: &str| site.silent(|wizard| wizard.remove_clients(&[name.into()])).0;
    let locations = site.paths().state().join("addresses");
    fs::create_dir_all(&locations).unwrap();
    fs::write(locations.join("c1.example.com"), "10.0.0.3 10.0.0.2 1 0").unwrap();
    for address in ["10.0.0.2", "10.0.0.3"] {
        assert!(remove(address).unwrap_err().to_string().contains("may be the client"));
    }
    fs::remove_dir_all(locations).unwrap();
    let rename = |old, new| site.silent(|wizard| wizard.rename(old, new)).0;
    assert!(matches!(rename("c1", "10.0.0.3"), Err(WizardError::NameInUse(_))));
    assert_eq!(remove("10.0.0.3").unwrap(), Exit::Done);
    assert!(site.runs("c1") && !site.runs("c2"));

    rename("10.0.0.2", "10.0.0.3").unwrap();
    assert!(add("c2").contains("--rename 10.0.0.3 c2.example.com"));
}

/// A master with the clients `c1` and `c2`.
fn two_clients(is_roaming: bool) -> WizardSite {
    let site = WizardSite::new(&["m", "c1", "c2", "far"]);
    site.menu("\n1\ny\nc1\nc2\n\n\n\n9\n");
    let (exit, screen) = site.silent(|wizard| wizard.switch_examples(&["roaming".into()], is_roaming));
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    site
}

fn edit_hosts(site: &WizardSite, old: &str, new: &str) {
    let file = site.paths().master().join("inputs/cfrun.hosts");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(old, new)).unwrap();
}

/// The files of the keys that the master trusts, with their contents.
fn trusted_keys(site: &WizardSite) -> BTreeMap<String, String> {
    let files = fs::read_dir(site.paths().ppkeys()).unwrap().flatten();
    files
        .map(|file| {
            (
                file.file_name().into_string().unwrap(),
                fs::read_to_string(file.path()).unwrap(),
            )
        })
        .collect()
}

#[test]
fn host_whose_line_is_gone_can_be_removed() {
    for is_roaming in [true, false] {
        let site = two_clients(is_roaming);
        let remove = |name: &str| site.silent(|wizard| wizard.remove_clients(&[name.into()]));
        let key = site.read("c2", "var/opt/dsau/cfengine/ppkeys/localhost.pub");
        edit_hosts(&site, "c2.example.com", "");

        let (exit, screen) = remove("c2");
        assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
        assert!(!trusted_keys(&site).values().any(|text| text.contains(&key)));
        assert!(site.runs("c1") && !site.runs("c2"));
        // The last two names have the addresses of c1 and of the master.
        for name in ["c2", "twin", "mirror"] {
            assert!(matches!(remove(name).0, Err(WizardError::NotClient(_))), "{name}");
        }
    }
}

#[test]
fn old_name_of_an_edited_line_is_not_removed() {
    let site = two_clients(true);
    let keys = trusted_keys(&site);
    edit_hosts(&site, "c1.example.com", "twin.example.com");
    let (exit, _) = site.silent(|wizard| wizard.remove_clients(&["c1".into()]));
    assert!(exit.unwrap_err().to_string().contains("twin.example.com"));
    assert_eq!(trusted_keys(&site), keys);
    assert!(site.runs("c1"));
}

#[test]
fn undo_takes_back_a_rename() {
    for is_roaming in [true, false] {
        let site = two_clients(is_roaming);
        let state = || (site.state(), trusted_keys(&site));
        // The wizard's next write also brings the local copy of cfrun.hosts up to date.
        assert_eq!(site.replay(&adding(&["c2"])).0.unwrap(), Exit::Done);
        let before = state();
        site.silent(|wizard| wizard.rename("c1", "twin")).0.unwrap();
        let renamed = state();

        for expected in [before, renamed] {
            let (exit, screen) = site.silent(|wizard| wizard.undo(None));
            assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
            assert_eq!(state(), expected, "{screen}");
            assert!(site.runs("c1") && site.runs("c2"), "{screen}");
            assert!(!screen.contains("managed"), "{screen}");
        }
    }
}

#[test]
fn client_that_would_expose_a_file_is_refused() {
    for is_staged in [true, false] {
        let site = two_clients(true);
        let tree = site.paths().master();
        let set_class = |class: &str| {
            let policy = format!(
                "control: actionsequence = ( copy files ) classes: web = ( c1 c2 )
                 copy: /var/opt/dsau/cfengine_master/master_files dest=/ server=m classdirs=true
                 files: {class}:: /etc/token mode=600 action=fixall\n"
            );
            fs::write(tree.join("inputs/cfagent.conf"), policy).unwrap();
            if is_staged {
                staging::disable(&Master::single(&site.paths())).unwrap();
                enable(&site, "staging").unwrap();
            }
        };
        fs::create_dir_all(tree.join("master_files/all/etc")).unwrap();
        fs::write(tree.join("master_files/all/etc/token"), "secret").unwrap();
        fs::set_permissions(
            tree.join("master_files/all/etc/token"),
            fs::Permissions::from_mode(0o644),
        )
        .unwrap();
        set_class("web");

        let (exit, screen) = site.replay(&adding(&["far"]));
        assert_eq!(exit.unwrap(), Exit::Failed, "{screen}");
        assert!(screen.contains("master_files/all/etc/token"), "{screen}");
        assert!(!site.exists("far", "var/opt/dsau/cfengine/inputs/update.conf"));
        assert!(!site.exists("m", "var/opt/dsau/cfengine/ppkeys/root-10.0.0.4.pub"));

        let (exit, screen) = site.silent(|wizard| {
            wizard.options.no_run = true;
            wizard.replay(&adding(&["far"]))
        });
        assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
        assert!(screen.contains("master_files/all/etc/token"), "{screen}");
        site.silent(|wizard| wizard.remove_clients(&["far".into()])).0.unwrap();

        set_class("any");
        let (exit, screen) = site.replay(&adding(&["far"]));
        assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    }
}

#[test]
fn two_systems_cannot_have_one_address() {
    let site = WizardSite::new(&["m", "c1"]);
    // 'twin' is another name with the address of c1, 'mirror' with that of the master.
    let (exit, screen) = site.menu("\n1\ny\nc1\ntwin\nmirror\n\n\n\n9\n");
    assert_eq!(exit, Exit::Done, "{screen}");
    let screen = words(&screen);
    assert!(
        screen.contains(
            "twin cannot be a client: twin.example.com has the address 10.0.0.2, which belongs to c1.example.com."
        ),
        "{screen}"
    );
    assert!(
        screen.contains(
            "mirror cannot be a client: mirror.example.com has the address 10.0.0.1, which belongs to m.example.com."
        ),
        "{screen}"
    );
}

#[test]
fn a_journal_that_cannot_be_read_stops_the_wizard_before_it_does_anything() {
    let site = WizardSite::new(&["m"]);
    site.menu("\n1\nn\n\n\n9\n");
    let before = site.state();
    let journal = site.root("m").join("var/opt/dsau/cfengine/tmpdir/csync_wizard.journal");
    fs::write(&journal, "rubbish\n").unwrap();
    let (result, _) = site.silent(|wizard| wizard.undo(None));
    let error = result.unwrap_err();
    assert!(error.to_string().contains("csync_wizard.journal:1:"), "{error}");
    assert_eq!(error.exit(), Exit::Policy);
    assert_eq!(site.state(), before);
}

#[test]
fn running_scheduler_is_noticed_first() {
    let site = WizardSite::new(&["m"]);
    site.menu("\n1\nn\n\n\n9\n");
    let program = site.root("m").join("opt/dsau/sbin/cfexecd");
    symlink("/bin/sleep", &program).unwrap();
    let mut cfexecd = std::process::Command::new("/bin/sh");
    cfexecd.args(["-c", "exec \"$0\" 600"]).arg(&program);
    let mut cfexecd = cfexecd.spawn().unwrap();
    let pid = site.root("m").join("var/opt/dsau/cfengine/cfexecd.pid");
    fs::write(pid, cfexecd.id().to_string()).unwrap();
    let comm = format!("/proc/{}/comm", cfexecd.id());
    support::wait_for("cfexecd", || fs::read_to_string(&comm).unwrap().trim() == "cfexecd");
    let (_, screen) = site.menu("\n1\nn\n\n9\n");
    cfexecd.kill().unwrap();
    cfexecd.wait().unwrap();
    let told = "cfexecd is running on this system. It may start cfagent while the configuration is being changed: \
                stop it temporarily with '/sbin/init.d/cfexecd stop'.";
    assert!(words(&screen).contains(told), "{screen}");
}

fn adding(clients: &[&str]) -> Answers {
    Answers {
        action: Action::Add,
        clients: clients.iter().map(ToString::to_string).collect(),
        ..Answers::default()
    }
}

#[test]
fn remove_handles_dead_hosts_and_lists_leftovers() {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    site.menu("\n1\ny\nc1\nc2\n\n\n\n9\n");
    let tree = site.paths().master();
    for file in ["all/etc/motd", "c2/etc/cron.d/job", "c2/etc/key.cftemplate.age"] {
        let path = tree.join("master_files").join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }
    fs::write(tree.join("inputs/cf.groups"), "classes:\n web = ( c2 c20 )\n").unwrap();
    site.dead.lock().unwrap().insert("c2".to_string());
    assert_eq!(site.replay(&adding(&["typo"])).0.unwrap(), Exit::Failed);
    let remove = |names: &[&str]| site.silent(|wizard| wizard.remove_clients(&adding(names).clients));

    let before = site.state();
    let error = remove(&["c1", "c9"]).0.unwrap_err();
    assert_eq!(error.to_string(), "c9 is not a managed client");
    assert_eq!(site.state(), before);

    let (exit, screen) = remove(&["c1", "C2", "c1.example.com", "typo"]);
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    let (alive, dead) = screen.split_once("Left on c2.example.com:").unwrap();
    assert!(
        alive.contains("    /etc/motd\n") && !alive.contains("keep applying"),
        "{screen}"
    );
    for text in [
        "keep applying",
        "    /etc/cron.d/job\n",
        "    /etc/key\n",
        "master_files/c2\n",
        "cf.groups:2: web = ( c2 c20 )",
    ] {
        assert!(dead.contains(text), "{text}: {screen}");
    }
    assert!(!site.runs("c1"));
    assert!(!site.read("m", &format!("{INPUTS}/cfrun.hosts")).contains("\nc"));
    assert!(!site.exists("m", "var/opt/dsau/cfengine/ppkeys/root-10.0.0.3.pub"));
    assert!(!site.exists("m", "var/opt/dsau/cfengine/tmpdir/csync_wizard_retry.txt"));
}

#[test]
fn ssh_port_is_used_and_remembered() {
    let mut site = WizardSite::new(&["m", "c1", "c2"]);
    site.listens
        .extend([("c1".to_string(), 2201), ("c2".to_string(), 2202)]);
    assert_eq!(site.menu("\n1\ny\nc1:2201\n\n\n\n9\n").0, Exit::Done);
    site.dead.lock().unwrap().insert("c2".to_string());
    let (exit, screen) = site.replay(&adding(&["c2:2202"]));
    assert_eq!(exit.unwrap(), Exit::Unreachable);
    assert!(words(&screen).contains("csshsetup c2.example.com:2202"), "{screen}");
    site.dead.lock().unwrap().clear();
    assert_eq!(site.silent(|wizard| wizard.retry()).0.unwrap(), Exit::Done);
    let recorded = Answers::load(&site.paths().wizard_answers()).unwrap();
    assert_eq!(recorded.clients, ["c1.example.com:2201", "c2.example.com:2202"]);
    // The port of cfservd is still the default.
    let listed = dsau::hosts::CfrunHosts::read(&site.paths().cfrun_hosts()).unwrap();
    assert!(listed.hosts.iter().all(|host| host.port.is_none()));
    assert_eq!(site.menu("\n4\ny\n\n3\nc2\n\n9\n").0, Exit::Done);
    assert!(site.runs("c1") && !site.runs("c2"));
}

#[test]
fn restored_master_is_set_up_when_clients_are_named() {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    site.menu("\n1\ny\nc1\nc2\n\n\n\n9\n");
    // A new installation with only the tree restored.
    dsau::wizard::local::service(&site.paths(), "stop").unwrap();
    fs::remove_dir_all(site.paths().work()).unwrap();
    fs::write(site.paths().rc_cfservd(), "CSYNC_CONFIGURED=0\n").unwrap();
    let (exit, screen) = site.replay(&adding(&["c1"]));
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    assert!(site.runs("m"));
    let key = site.read("m", "var/opt/dsau/cfengine/ppkeys/localhost.pub");
    for client in ["c1", "c2"] {
        assert_eq!(site.read(client, "var/opt/dsau/cfengine/ppkeys/root-10.0.0.1.pub"), key);
    }
}

/// A policy file as the master on `site.here` serves it with staging.
pub fn staged(site: &WizardSite, name: &str) -> String {
    let master = Master::find(&site.paths()).unwrap();
    assert!(staging::is_enabled(&master));
    let text = staging::read(&master, None, &format!("inputs/{name}")).unwrap();
    String::from_utf8(text.unwrap()).unwrap()
}

pub fn enable(site: &WizardSite, name: &str) -> Result<Exit, WizardError> {
    site.silent(|wizard| wizard.switch_examples(&[name.to_string()], true))
        .0
}

/// Adds an unpushed edit to the policy files.
pub fn write_draft(site: &WizardSite) {
    for name in ["cf.main", "cfservd.conf", "update.conf"] {
        let path = site.paths().master().join("inputs").join(name);
        fs::write(&path, fs::read_to_string(&path).unwrap() + "# draft\n").unwrap();
    }
}

#[test]
fn staging_publishes_only_the_wizards_settings() {
    let site = WizardSite::new(&["m", "c1", "far"]);
    enable(&site, "staging").unwrap();
    site.menu("\n1\ny\nc1\n\n\n\n9\n");
    write_draft(&site);
    enable(&site, "motd").unwrap();
    assert_eq!(site.replay(&adding(&["far"])).0.unwrap(), Exit::Done);
    assert!(staged(&site, "cfservd.conf").contains("*.other.net"));
    assert!(staged(&site, "cf.main").contains("#         dest=/etc/motd"));
    for name in ["cfservd.conf", "update.conf"] {
        assert!(site.read("m", &format!("{INPUTS}/{name}")).ends_with("# draft\n"));
        assert!(!staged(&site, name).contains("# draft"), "{name}");
        for host in ["m", "far"] {
            let local = site.read(host, &format!("var/opt/dsau/cfengine/inputs/{name}"));
            assert_eq!(local, staged(&site, name), "{host}");
        }
    }
    let (_, screen) = site.silent(|wizard| wizard.check(false));
    assert!(!screen.contains("update.conf"), "{screen}");

    assert_eq!(site.silent(|wizard| wizard.undo(None)).0.unwrap(), Exit::Done);
    assert!(!staged(&site, "cfservd.conf").contains("*.other.net"));
    let (_, screen) = site.silent(|wizard| wizard.switch_examples(&["staging".to_string()], false));
    assert!(!staging::is_enabled(&Master::single(&site.paths())), "{screen}");
}

#[test]
fn example_brings_its_policy_file_and_names_missing_sources() {
    let site = WizardSite::new(&["m"]);
    let (_, screen) = site.silent(|wizard| wizard.switch_examples(&["sshd".to_string()], true));
    assert!(
        screen.contains("master_files/etc/ssh/sshd_config before the next push"),
        "{screen}"
    );
    let file = site.paths().master().join("inputs/cf.sshd");
    assert!(fs::read_to_string(&file).unwrap().contains("validate="));
    fs::write(&file, "# edited\n").unwrap();
    enable(&site, "sshd").unwrap();
    assert_eq!(fs::read_to_string(&file).unwrap(), "# edited\n");
}
