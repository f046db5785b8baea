//! Setting up a master and its clients, by the menu, by options and from an answer file.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use dsau::diag::Exit;
use dsau::wizard::{Action, Answers};
use predicates::prelude::*;

use support::output::words;
use support::wizard::WizardSite;

/// The session in HP's manual, "Using the Wizard to Configure a Standalone Synchronization Server". Quotes and a path differ:
/// `share/doc/deviations.md`.
const STANDALONE: &str = r#"
Querying the system m for current status, one moment... This Configuration Synchronization Wizard (csync_wizard) helps you set up the Configuration Engine (cfengine) environment. Cfengine is a powerful tool for performing policy-based management for groups of systems and cluster environments. csync_wizard is a client/server based utility. With csync_wizard, the user can configure a standalone system or Serviceguard cluster as the cfengine "master". The master contains the configuration description and configuration files that will be used by all the clients. Clients copy the configuration description from the master and apply it to themselves. The configuration description supports a rich set of management actions such as copying configuration files from the master to the client, performing edits to files, checking file ownerships, permissions, and checksums, executing shell commands, checking for processes, etc. For a detailed description of the cfengine management actions, please refer to the cfengine man page. The csync wizard helps you set up this system as a cfengine master, add or remove cfengine-managed clients, and perform the required security setup. Press "Enter" to continue...
Configuration Synchronization Wizard Menu ========================================= (1) Set up a cfengine master server (2) Add a client (3) Remove a client (4) Manage keys for cfengine clients (5) Display current configuration (9) Exit
Enter choice: The cfengine master server is being configured on: m
You can optionally specify additional remote clients to manage at this time. If you are running in an HA environment, you do not need to specify the cluster members. Would you like to manage clients? [N]:
******* WARNING!!!! ******** To protect against possible corruption of sensitive configuration files, control-c has been disabled for the remainder of this configuration. Configuration of the cfengine master server is starting. Configuration files have been saved at /var/opt/dsau/cfengine/backups
cfengine keys are being created... cfengine keys have been created, now distributing.... Verifying that the master has an entry in the /etc/hosts file on each client... Starting cfengine on the master server and any managed clients. This may take a few minutes....
The Configuration Synchronization Wizard has completed the configuration of cfengine: - The master configuration description template is here: </var/opt/dsau/cfengine_master/inputs/cf.main> This default template has examples of typical configuration synchronization actions performed in a cluster. For example, synchronizing critical files such as /etc/hosts, package scripts, etc. All the actions in the template are disabled by default (commented out). Uncomment the lines corresponding to the desired synchronization actions for the cluster. See the cfengine reference documentation for a description of additional cfengine features: /opt/dsau/doc/cfengine/ Press "Enter" to continue... The cfengine environment consists of:
Master server (policy host): m.example.com
Managed clients:
A file containing the answers for this run of the Configuration Synchronization Wizard is stored here... /var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt This configuration can be reestablished by issuing the following command: /opt/dsau/sbin/csync_wizard \ -f /var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt
"#;

#[test]
fn master_setup_shows_the_screens_of_the_manual() {
    let site = WizardSite::new(&["m"]);
    let (exit, screen) = site.menu("\n1\nn\n\n\n9\n");
    assert_eq!(exit, Exit::Done, "{screen}");
    assert!(words(&screen).starts_with(&words(STANDALONE)), "{screen}");
    assert!(screen.lines().all(|line| line.chars().count() <= 80), "{screen}");
    // The master has the same policy files as its own client.
    for file in ["cf.main", "update.conf", "cfagent.conf", "cfrun.hosts", "cfservd.conf"] {
        let master = site.read("m", &format!("var/opt/dsau/cfengine_master/inputs/{file}"));
        assert_eq!(master, site.read("m", &format!("var/opt/dsau/cfengine/inputs/{file}")));
    }
    assert!(
        site.read("m", "var/opt/dsau/cfengine_master/inputs/cfservd.conf")
            .contains("( \"*.example.com\" )")
    );
    // cfservd starts at boot, and the master trusts its own key.
    assert!(
        site.read("m", "etc/rc.config.d/cfservd")
            .contains("\nCSYNC_CONFIGURED=1\n")
    );
    let keys = "var/opt/dsau/cfengine/ppkeys";
    assert_eq!(
        site.read("m", &format!("{keys}/localhost.pub")),
        site.read("m", &format!("{keys}/root-10.0.0.1.pub"))
    );
    assert_eq!(
        site.read("m", "called"),
        "service start\nagent --no-lock --no-splay --json\n"
    );
    // Only root can read the answers.
    let answers = site
        .root("m")
        .join("var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt");
    assert_eq!(fs::metadata(&answers).unwrap().mode() & 0o777, 0o600);
    let recorded = Answers::load(&answers).unwrap();
    assert_eq!(recorded.policy_host.as_deref(), Some("m.example.com"));
    assert!(recorded.clients.is_empty());
}

#[test]
fn clients_are_configured_with_the_master() {
    let site = WizardSite::new(&["m", "c1", "far"]);
    let (exit, screen) = site.menu("\n1\ny\nc1\nfar.other.net\n\n\n\n9\n");
    assert_eq!(exit, Exit::Done, "{screen}");
    assert!(
        words(&screen).contains("Managed clients: c1.example.com far.other.net A file"),
        "{screen}"
    );
    let inputs = "var/opt/dsau/cfengine_master/inputs";
    assert!(
        site.read("m", &format!("{inputs}/cfrun.hosts"))
            .ends_with("c1.example.com\nfar.other.net\n")
    );
    assert!(
        site.read("m", &format!("{inputs}/cfservd.conf"))
            .contains("( \"*.example.com,*.other.net\" )")
    );
    let keys = "var/opt/dsau/cfengine/ppkeys";
    for (client, address) in [("c1", "10.0.0.2"), ("far", "10.0.0.4")] {
        // Master and client trust each other's key.
        assert_eq!(
            site.read("m", &format!("{keys}/root-{address}.pub")),
            site.read(client, &format!("{keys}/localhost.pub"))
        );
        assert_eq!(
            site.read(client, &format!("{keys}/root-10.0.0.1.pub")),
            site.read("m", &format!("{keys}/localhost.pub"))
        );
        // The master is in /etc/hosts.
        assert_eq!(
            site.read(client, "etc/hosts"),
            "127.0.0.1 localhost\n10.0.0.1\tm.example.com m\n"
        );
        // The client has its policy, starts cfservd at boot, and has WORK/bin.
        for file in ["update.conf", "cfservd.conf"] {
            assert_eq!(
                site.read(client, &format!("var/opt/dsau/cfengine/inputs/{file}")),
                site.read("m", &format!("{inputs}/{file}"))
            );
        }
        let rc = site.read(client, "etc/rc.config.d/cfservd");
        assert!(
            rc.contains("\nCSYNC_CONFIGURED=1\n") && rc.starts_with("# cfservd"),
            "{rc}"
        );
        assert!(
            fs::symlink_metadata(site.root(client).join("var/opt/dsau/cfengine/bin/cfexecd"))
                .unwrap()
                .is_symlink()
        );
        assert_eq!(
            site.read(client, "called"),
            "service restart\nagent --no-lock --no-splay --json\n"
        );
    }
}

#[test]
fn replay_gives_the_same_configuration() {
    let one = WizardSite::new(&["m", "c1"]);
    one.menu("\n1\ny\nc1\n\n\n\n9\n");
    let file = one
        .root("m")
        .join("var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt");
    let answers = Answers::load(&file).unwrap();
    let other = WizardSite::new(&["m", "c1"]);
    let (exit, screen) = other.replay(&answers);
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    assert!(!screen.contains("Press") && !screen.contains('?'), "{screen}");
    for file in ["cfrun.hosts", "cfservd.conf", "update.conf", "cf.main"] {
        let file = format!("var/opt/dsau/cfengine_master/inputs/{file}");
        assert_eq!(one.read("m", &file), other.read("m", &file));
    }
    // A second replay keeps keys and policy.
    let (keys, state) = (
        other.read("m", "var/opt/dsau/cfengine/ppkeys/localhost.pub"),
        other.state(),
    );
    assert_eq!(other.replay(&answers).0.unwrap(), Exit::Done);
    assert_eq!(keys, other.read("m", "var/opt/dsau/cfengine/ppkeys/localhost.pub"));
    assert_eq!(state, other.state());
    // Unchanged files leave no temporary copies on the client.
    for dir in [
        "var/opt/dsau/cfengine/inputs",
        "var/opt/dsau/cfengine",
        "etc/rc.config.d",
    ] {
        for entry in fs::read_dir(other.root("c1").join(dir)).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(!name.starts_with('.'), "{dir}/{name}");
        }
    }
}

/// The screen of choice 2 in HP's manual.
const ADDED: &str = "\
This option will configure additional clients to the cfengine domain. Enter the name of the client to add: \
Verifying that the master has an entry in the /etc/hosts file on each client... cfengine keys are being created... \
cfengine keys have been created, now distributing.... The client c1.example.com has been added to the cfengine domain";

#[test]
fn adding_a_client_updates_the_answers() {
    let site = WizardSite::new(&["m", "c1"]);
    site.menu("\n1\nn\n\n\n9\n");
    let (exit, screen) = site.menu("\n2\nc1\n\n5\n\n9\n");
    assert_eq!(exit, Exit::Done, "{screen}");
    assert!(words(&screen).contains(ADDED), "{screen}");
    assert!(!screen.contains("WARNING"));
    let file = site
        .root("m")
        .join("var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt");
    assert_eq!(Answers::load(&file).unwrap().clients, ["c1.example.com"]);
    // cfkey prints the key that the master lists.
    let key = Command::new(env!("CARGO_BIN_EXE_cfkey"))
        .args(["-p", "-f"])
        .arg(site.root("c1").join("var/opt/dsau/cfengine/ppkeys/localhost"))
        .output()
        .unwrap();
    let key = String::from_utf8(key.stdout).unwrap();
    assert!(screen.contains(&format!("    c1.example.com  {key}")), "{screen}");
    assert!(screen.contains("Domains that may connect:   *.example.com\n"));
    assert!(screen.contains("running as process"), "{screen}");
}

#[test]
fn unreachable_client_is_refused_with_a_hint() {
    let site = WizardSite::new(&["m"]);
    site.menu("\n1\nn\n\n\n9\n");
    let before = site.state();
    let (exit, screen) = site.menu("\n2\nnobody\ndead\nm\n-x\n\n\n9\n");
    assert_eq!(exit, Exit::Done);
    assert!(
        screen.contains("nobody cannot be a client: the name nobody does not resolve."),
        "{screen}"
    );
    assert!(
        words(&screen).contains("Set up ssh for root with 'csshsetup dead' first."),
        "{screen}"
    );
    assert!(screen.contains("m cannot be a client: m.example.com is the master server itself."));
    assert!(screen.contains("-x cannot be a client: '-x' is not a valid host name."));
    assert_eq!(before, site.state());
}

#[test]
fn replay_skips_failed_clients() {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    *site.broken.lock().unwrap() = Some(("c2".to_string(), "init.d/cfservd"));
    let answers = Answers {
        action: Action::Master,
        policy_host: None,
        clients: ["c1", "c2", "dead", "nobody"].map(String::from).to_vec(),
        package: None,
    };
    let (exit, screen) = site.replay(&answers);
    assert_eq!(exit.unwrap(), Exit::Unreachable, "{screen}");
    for name in ["c2.example.com", "dead.example.com", "nobody"] {
        assert!(
            screen.contains(&format!("The client {name} could not be configured:")),
            "{name} in {screen}"
        );
    }
    assert!(
        site.read("m", "var/opt/dsau/cfengine_master/inputs/cfrun.hosts")
            .ends_with("# client2.example.com\nc1.example.com\n")
    );
    // Failed clients are recorded too, so that the next replay tries them again.
    assert!(
        site.read("m", "var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt")
            .ends_with("CLIENT=c1.example.com\nCLIENT=c2.example.com\nCLIENT=dead.example.com\nCLIENT=nobody\n")
    );
    assert!(!site.exists("m", "var/opt/dsau/cfengine/ppkeys/root-10.0.0.3.pub"));
    assert!(site.exists("m", "var/opt/dsau/cfengine/ppkeys/root-10.0.0.2.pub"));
}

#[test]
fn failed_first_run_keeps_the_client() {
    let site = WizardSite::new(&["m", "c1"]);
    fs::write(site.root("c1").join("agent-fails"), "").unwrap();
    let (exit, screen) = site.menu("\n1\ny\nc1\n\n\n\n9\n");
    assert_eq!(exit, Exit::Failed);
    assert!(
        words(&screen).contains("The client c1.example.com is configured, but the first run of cfagent failed there"),
        "{screen}"
    );
    assert!(
        site.read("m", "var/opt/dsau/cfengine_master/inputs/cfrun.hosts")
            .ends_with("c1.example.com\n")
    );
}

#[test]
fn failure_on_the_master_is_rolled_back() {
    let site = WizardSite::new(&["m"]);
    let before = site.state();
    fs::write(site.root("m").join("service-fails"), "").unwrap();
    let (exit, screen) = site.menu("\n1\nn\n\n9\n");
    assert_eq!(exit, Exit::Failed);
    assert!(
        words(&screen)
            .contains("ERROR: the configuration failed and was rolled back: /sbin/init.d/cfservd failed: no way."),
        "{screen}"
    );
    assert!(screen.contains("hint: all changes were rolled back"));
    assert_eq!(before, site.state());
}

#[test]
fn killed_run_is_rolled_back_by_the_next() {
    let site = WizardSite::new(&["m"]);
    site.menu("\n1\nn\n\n\n9\n");
    let before = site.state();
    // The state after a kill: the mark of an unfinished run and a half-written file.
    let work = site.root("m").join("var/opt/dsau/cfengine");
    for (file, saved) in [
        ("inputs/cf.main", "local_cf.main"),
        ("../cfengine_master/inputs/cf.main", "cf.main"),
    ] {
        fs::copy(work.join(file), work.join("backups").join(saved)).unwrap();
    }
    let list = work.join("backups/backup.list");
    let text = fs::read_to_string(&list).unwrap().replace("\tabsent\t", "\t600\t");
    let kept: Vec<&str> = text
        .lines()
        .filter(|line| line.starts_with('#') || line.contains("cf.main"))
        .collect();
    fs::write(&list, kept.join("\n") + "\n").unwrap();
    fs::write(work.join("backups/unfinished"), "").unwrap();
    fs::write(work.join("inputs/cf.main"), "half").unwrap();
    let (_, screen) = site.menu("\n9\n");
    assert!(words(&screen).contains("have been rolled back."), "{screen}");
    assert_eq!(before, site.state());
}

#[test]
fn edited_policy_survives_a_second_run() {
    let site = WizardSite::new(&["m", "c1"]);
    site.menu("\n1\ny\nc1\n\n\n\n9\n");
    let main = site.root("m").join("var/opt/dsau/cfengine_master/inputs/cf.main");
    let mine = fs::read_to_string(&main).unwrap() + "\ntidy:\n /tmp/x pattern=* age=1\n";
    fs::write(&main, &mine).unwrap();
    // The wizard asks before it stops a running cfservd.
    let (_, screen) = site.menu("\n1\nn\n\n9\n");
    assert!(
        screen.contains("cfservd is running on this system. Stop it and reconfigure? [Y]:"),
        "{screen}"
    );
    assert!(words(&screen).contains("Nothing was changed."), "{screen}");
    let (exit, screen) = site.menu("\n1\ny\nn\n\n\n9\n");
    assert_eq!(exit, Exit::Done, "{screen}");
    assert_eq!(fs::read_to_string(&main).unwrap(), mine);
    // The client of the first run stays managed and recorded.
    let answers = site
        .root("m")
        .join("var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt");
    assert_eq!(Answers::load(&answers).unwrap().clients, ["c1.example.com"]);
    let backups = site.root("m").join("var/opt/dsau/cfengine/backups");
    assert_eq!(fs::read_to_string(backups.join("cf.main")).unwrap(), mine);
    let old: Vec<String> = fs::read_dir(&backups)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| name.starts_with("v_"))
        .collect();
    assert_eq!(old.len(), 1, "{old:?}");
}

#[test]
fn client_is_removed_from_both_sides() {
    let site = WizardSite::new(&["m", "c1", "far"]);
    site.menu("\n1\ny\nc1\nfar\n\n\n\n9\n");
    let (exit, screen) = site.menu("\n3\nnobody\nfar\n\n9\n");
    assert_eq!(exit, Exit::Done, "{screen}");
    assert!(screen.contains("nobody is not a managed client."));
    assert!(screen.contains("The client far.other.net has been removed from the cfengine domain"));
    let inputs = "var/opt/dsau/cfengine_master/inputs";
    assert!(
        site.read("m", &format!("{inputs}/cfrun.hosts"))
            .ends_with("c1.example.com\n")
    );
    assert!(
        site.read("m", &format!("{inputs}/cfservd.conf"))
            .contains("( \"*.example.com\" )")
    );
    assert!(!site.exists("m", "var/opt/dsau/cfengine/ppkeys/root-10.0.0.4.pub"));
    assert!(!site.exists("far", "var/opt/dsau/cfengine/ppkeys/root-10.0.0.1.pub"));
    assert!(!site.exists("far", "var/opt/dsau/cfengine/inputs/update.conf"));
    assert!(!site.exists("far", "var/opt/dsau/cfengine/cfservd.pid"));
    assert!(
        site.read("far", "etc/rc.config.d/cfservd")
            .contains("CSYNC_CONFIGURED=0")
    );
    assert!(
        site.exists("far", "var/opt/dsau/cfengine/ppkeys/localhost.priv"),
        "its own key stays"
    );
}

#[test]
fn lost_client_is_removed_from_the_master_only() {
    let site = WizardSite::new(&["m", "c1"]);
    site.menu("\n1\ny\nc1\n\n\n\n9\n");
    site.dead.lock().unwrap().insert("c1".to_string());
    let (exit, screen) = site.menu("\n3\nc1\nn\n\n9\n");
    assert_eq!(exit, Exit::Unreachable, "{screen}");
    assert!(
        site.read("m", "var/opt/dsau/cfengine_master/inputs/cfrun.hosts")
            .contains("\nc1.example.com\n")
    );
    let (exit, screen) = site.menu("\n3\nc1\ny\n\n9\n");
    assert_eq!(exit, Exit::Done, "{screen}");
    assert!(
        !site
            .read("m", "var/opt/dsau/cfengine_master/inputs/cfrun.hosts")
            .contains("\nc1.example.com\n")
    );
}

#[test]
fn new_keys_are_for_all_or_none() {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    site.menu("\n1\ny\nc1\nc2\n\n\n\n9\n");
    let keys = "var/opt/dsau/cfengine/ppkeys";
    let all = || ["m", "c1", "c2"].map(|host| site.read(host, &format!("{keys}/localhost.pub")));
    let old = all();

    site.dead.lock().unwrap().insert("c2".to_string());
    let (exit, screen) = site.menu("\n4\ny\n\n9\n");
    assert_eq!(exit, Exit::Unreachable);
    assert!(screen.contains("c2.example.com cannot be updated:"), "{screen}");
    assert!(words(&screen).contains("so no keys were changed"), "{screen}");
    assert_eq!(old, all());

    site.dead.lock().unwrap().clear();
    *site.broken.lock().unwrap() = Some(("c2".to_string(), "-f \"$keys/next\""));
    assert_eq!(site.menu("\n4\ny\n\n9\n").0, Exit::Unreachable);
    assert_eq!(old, all());
    assert!(!site.exists("c1", &format!("{keys}/next.priv")), "nothing stays behind");

    *site.broken.lock().unwrap() = None;
    let (exit, screen) = site.menu("\n4\ny\n\n9\n");
    assert_eq!(exit, Exit::Done, "{screen}");
    assert!(
        screen.contains("New keys are in use on the master server and on 2 managed clients."),
        "{screen}"
    );
    let new = all();
    for (host, (old, new)) in ["m", "c1", "c2"].iter().zip(old.iter().zip(&new)) {
        assert_ne!(old, new, "{host}");
        let check = Command::new(env!("CARGO_BIN_EXE_cfkey"))
            .arg("--check")
            .env("DSAU_ROOT", site.root(host))
            .output()
            .unwrap();
        assert!(check.status.success(), "{check:?}");
    }
    assert_eq!(site.read("m", &format!("{keys}/root-10.0.0.2.pub")), new[1]);
    assert_eq!(site.read("c2", &format!("{keys}/root-10.0.0.1.pub")), new[0]);
}

#[test]
fn master_may_be_listed_as_client() {
    let site = WizardSite::new(&["m", "c1"]);
    site.menu("\n1\ny\nc1\n\n\n\n9\n");
    let list = site.root("m").join("var/opt/dsau/cfengine_master/inputs/cfrun.hosts");
    let text = fs::read_to_string(&list).unwrap() + "m.example.com\n";
    fs::write(&list, &text).unwrap();
    let (exit, screen) = site.menu("\n4\ny\n\n9\n");
    assert_eq!(exit, Exit::Done, "{screen}");
    let (exit, screen) = site.menu("\n3\nm\n\n9\n");
    assert_eq!(exit, Exit::Policy);
    assert!(
        screen.contains("ERROR: m.example.com is the master server itself."),
        "{screen}"
    );
    assert_eq!(fs::read_to_string(&list).unwrap(), text);
    assert!(
        site.exists("m", "var/opt/dsau/cfengine/cfservd.pid"),
        "it was not stopped"
    );
}

#[test]
fn contradicting_hosts_file_is_reported() {
    let site = WizardSite::new(&["m", "c1"]);
    fs::write(site.root("c1").join("etc/hosts"), "192.0.2.7 M.example.com m # old\n").unwrap();
    let (exit, screen) = site.menu("\n1\ny\nc1\n\n\n\n9\n");
    assert_eq!(exit, Exit::Failed);
    assert!(
        words(&screen).contains("its /etc/hosts maps the master m.example.com to 192.0.2.7 instead of 10.0.0.1"),
        "{screen}"
    );
    assert_eq!(site.read("c1", "etc/hosts"), "192.0.2.7 M.example.com m # old\n");
}

#[test]
fn choices_without_a_master_are_refused() {
    let site = WizardSite::new(&["m"]);
    for choice in ["2", "3", "4"] {
        let (exit, screen) = site.menu(&format!("\n{choice}\n\n9\n"));
        assert_eq!(exit, Exit::Policy);
        assert!(
            screen.contains("ERROR: this system is not a cfengine master server."),
            "{screen}"
        );
    }
    for input in ["", "\n", "\n7\n", "\n1\n", "\n5\n"] {
        assert_eq!(site.menu(input).0, Exit::Done, "{input:?}");
    }
    assert!(site.read("m", "etc/rc.config.d/cfservd").contains("CSYNC_CONFIGURED=0"));
}

#[test]
fn answers_of_another_master_are_refused() {
    let site = WizardSite::new(&["m"]);
    let answers = Answers {
        policy_host: Some("far.other.net".to_string()),
        ..Answers::default()
    };
    let (result, _) = site.replay(&answers);
    let error = result.unwrap_err();
    assert_eq!(
        error.to_string(),
        "the answers are for the master server far.other.net, but this system is m.example.com"
    );
    assert_eq!(error.exit(), Exit::Policy);
    assert!(error.hints()[0].contains("POLICYHOST"), "{:?}", error.hints());
}

#[test]
fn clients_come_from_groups_and_files() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("etc/dsau/groups.d")).unwrap();
    fs::write(dir.path().join("etc/dsau/groups.d/a.groups"), "web:\n").unwrap();
    fs::write(dir.path().join("hosts"), "web1\nweb[2\n").unwrap();
    for (list, refusal) in [("@web", "the host list is empty"), ("^hosts", "invalid entries")] {
        assert_cmd::Command::new(env!("CARGO_BIN_EXE_csync_wizard"))
            .env("DSAU_ROOT", dir.path())
            .current_dir(dir.path())
            .arg(list)
            .assert()
            .code(2)
            .stderr(predicate::str::contains(refusal));
    }
}

#[test]
fn invalid_answer_file_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("answers");
    fs::write(&file, "ACTION=master\nCLEINT=c1\n").unwrap();
    assert_cmd::Command::new(env!("CARGO_BIN_EXE_csync_wizard"))
        .env("DSAU_ROOT", dir.path())
        .arg("-f")
        .arg(&file)
        .assert()
        .code(3)
        .stderr(predicate::str::ends_with(
            "answers:2: there is no setting named CLEINT\n",
        ));
    assert_cmd::Command::new(env!("CARGO_BIN_EXE_csync_wizard"))
        .env("DSAU_ROOT", dir.path())
        .args(["-f", "/nowhere"])
        .assert()
        .code(3)
        .stderr("csync_wizard: cannot read the answers: /nowhere: No such file or directory\n");
}

#[test]
fn end_of_input_is_status_0() {
    let dir = tempfile::tempdir().unwrap();
    assert_cmd::Command::new(env!("CARGO_BIN_EXE_csync_wizard"))
        .env("DSAU_ROOT", dir.path())
        .write_stdin("")
        .assert()
        .success()
        .stdout(predicate::str::starts_with("Querying the system "));
}

#[test]
fn options_have_their_documented_status() {
    let dir = tempfile::tempdir().unwrap();
    let run = |args: &[&str]| {
        let out = Command::new(env!("CARGO_BIN_EXE_csync_wizard"))
            .env("DSAU_ROOT", dir.path())
            .args(args)
            .output()
            .unwrap();
        let said = [out.stdout, out.stderr].concat();
        (out.status.code().unwrap(), String::from_utf8(said).unwrap())
    };
    assert_eq!(run(&["--backups"]), (0, String::new()));
    assert_eq!(
        run(&["--retry"]),
        (0, "All requested clients are configured.\n".to_string())
    );
    for args in [&["--undo"][..], &["--undo=newest"], &["--undo=v_20260101000000"]] {
        let (code, said) = run(args);
        assert_eq!(code, 3, "{said}");
        assert!(said.starts_with("csync_wizard: there is no backup"), "{said}");
        assert!(
            said.contains("'csync_wizard --backups' lists the available ones"),
            "{said}"
        );
    }
    let (code, said) = run(&["--check"]);
    assert_eq!(code, 3, "{said}");
    assert!(said.contains("this system is not a cfengine master server"), "{said}");
    for args in [
        &["--json"][..],
        &["--check", "--retry"],
        &["--remove"],
        &["--install"],
        &["--no-run", "--check"],
        &["--undo", "--backups"],
        &["-f", "x", "--check"],
    ] {
        let (code, said) = run(args);
        assert_eq!(code, 2, "{args:?}: {said}");
    }
}

#[test]
fn summary_names_the_enabled_examples() {
    let site = WizardSite::new(&["m"]);
    let names = ["files".to_string(), "cron".to_string()];
    let (prepared, said) = site.silent(|wizard| wizard.switch_examples(&names, true));
    assert_eq!(prepared.unwrap(), Exit::Done, "{said}");
    let (exit, screen) = site.menu("\n1\nn\n\n\n9\n");
    assert_eq!(exit, Exit::Done, "{screen}");
    let enabled = "The following actions in the template are enabled: files, cron. All others are disabled (commented out). Uncomment";
    assert!(words(&screen).contains(enabled), "{screen}");
}
