//! Kills csync_wizard with SIGKILL before each message and before each step on a client or service. The next run must finish
//! or roll back; nothing may stay half configured.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use support::wizard::{PID, WizardSite};

/// An event that is never reached.
pub const NEVER: usize = 1_000_000;

const KEYS: &str = "var/opt/dsau/cfengine/ppkeys";
const CLIENTS: [(&str, &str); 2] = [("c1", "10.0.0.2"), ("c2", "10.0.0.3")];

/// Runs the wizard in a child that is killed at an event. Returns whether it was killed.
pub fn killed(site: &WizardSite, input: &str, event: usize) -> bool {
    let done = Command::new(support::HELPER)
        .arg("wizard")
        .arg(site.top())
        .args([&event.to_string(), input])
        .output()
        .unwrap();
    match done.status.signal() {
        Some(9) => true,
        None if done.status.success() => false,
        _ => panic!("{done:?}"),
    }
}

/// The configuration files of a host.
fn config(site: &WizardSite, host: &str) -> BTreeMap<String, String> {
    let work = "var/opt/dsau/cfengine";
    let names = ["cf.main", "cfagent.conf", "cfservd.conf", "cfrun.hosts", "update.conf"];
    let mut files: Vec<String> = names.iter().map(|name| format!("{work}/inputs/{name}")).collect();
    files.extend(names.iter().map(|name| format!("{work}_master/inputs/{name}")));
    files.push("etc/rc.config.d/cfservd".to_string());
    files.push(format!("{work}/tmpdir/csync_wizard_input.txt"));
    files.retain(|file| site.exists(host, file));
    files
        .into_iter()
        .map(|file| (file.clone(), site.read(host, &file)))
        .collect()
}

/// The state that must be the old or the new one: files, running cfservd, trusted keys.
fn state(site: &WizardSite) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for host in ["m", "c1", "c2"] {
        for (file, text) in config(site, host) {
            all.insert(format!("{host}:{file}"), text);
        }
        all.insert(format!("{host}: cfservd"), site.runs(host).to_string());
    }
    for (client, address) in CLIENTS {
        for (trusting, at, trusted) in [("m", address, client), (client, "10.0.0.1", "m")] {
            let file = format!("{KEYS}/root-{at}.pub");
            if site.exists(trusting, &file) {
                // Trust in a key that its host does not use has no effect.
                let right = site.read(trusting, &file) == site.read(trusted, &format!("{KEYS}/localhost.pub"));
                all.insert(format!("{trusting} trusts {trusted}"), right.to_string());
            }
        }
    }
    all
}

/// The items of a state that are not as expected, each with the expected and the actual value.
fn differences(expected: &BTreeMap<String, String>, actual: &BTreeMap<String, String>) -> BTreeSet<String> {
    let names = expected.keys().chain(actual.keys());
    names
        .filter(|name| expected.get(*name) != actual.get(*name))
        .map(|name| format!("{name}: {:?}, but is {:?}", expected.get(name), actual.get(name)))
        .collect()
}

fn keys(site: &WizardSite) -> Vec<String> {
    ["m", "c1", "c2"]
        .map(|host| site.read(host, &format!("{KEYS}/localhost.pub")))
        .to_vec()
}

fn check_no_leftovers(site: &WizardSite, when: &str) {
    for file in [
        "tmpdir/csync_wizard.journal",
        "backups/unfinished",
        "ppkeys/next.priv",
        "ppkeys/next.pub",
    ] {
        for host in ["m", "c1", "c2"] {
            let file = format!("var/opt/dsau/cfengine/{file}");
            assert!(!site.exists(host, &file), "{when}: {host}:{file}");
        }
    }
}

/// Kills the wizard at each event of a scenario; the next run alternately finishes and rolls back. `keys_too`: all hosts must
/// use the old keys, or all the new ones.
fn kill_at_each_event(base: &WizardSite, input: &str, keys_too: bool) {
    let before = state(base);
    let whole = base.copy();
    assert!(!killed(&whole, input, NEVER));
    let events: usize = fs::read_to_string(whole.top().join("events")).unwrap().parse().unwrap();
    let after = state(&whole);
    let screen = fs::read_to_string(whole.top().join("screen")).unwrap();
    assert!(keys_too || before != after, "it does something: {screen}");
    assert!(events >= 6, "{events} events: {screen}");
    let old_keys = keys_too.then(|| keys(base));
    let next = AtomicUsize::new(1);
    let (finished, taken_back) = (AtomicUsize::new(0), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                loop {
                    let event = next.fetch_add(1, Ordering::SeqCst);
                    if event > events {
                        return;
                    }
                    let site = base.copy();
                    assert!(killed(&site, input, event), "there is an event {event} of {events}");
                    let finish = event.is_multiple_of(2);
                    let answers = if finish { "y\n\n\n9\n9\n9\n" } else { "n\n\n9\n9\n" };
                    let (_, screen) = site.menu(answers);
                    let when = format!("killed at event {event} of {events}, then {answers:?}:\n{screen}");
                    let now = state(&site);
                    assert!(
                        now == before || now == after,
                        "neither the new state: {:#?}\nnor the old one: {:#?}\n{when}",
                        differences(&after, &now),
                        differences(&before, &now)
                    );
                    // An interrupted --undo is always rolled back.
                    if screen.contains("was interrupted while it") && !keys_too && input != "undo" {
                        assert!(now == if finish { after.clone() } else { before.clone() }, "{when}");
                    }
                    if let Some(old) = &old_keys {
                        let new = keys(&site);
                        let changed = old.iter().zip(&new).filter(|(old, new)| old != new).count();
                        assert!(changed == 0 || changed == old.len(), "{changed} keys changed, {when}");
                        assert!(
                            now.iter().all(|(what, so)| !what.contains("trusts") || so == "true"),
                            "{when}"
                        );
                        finished.fetch_add(usize::from(changed > 0), Ordering::SeqCst);
                        taken_back.fetch_add(usize::from(changed == 0), Ordering::SeqCst);
                    } else {
                        finished.fetch_add(usize::from(now == after), Ordering::SeqCst);
                        taken_back.fetch_add(usize::from(now == before), Ordering::SeqCst);
                    }
                    check_no_leftovers(&site, &when);
                }
            });
        }
    });
    assert!(
        finished.into_inner() > 0 && taken_back.into_inner() > 0,
        "both ways were gone"
    );
}

/// A master with these clients.
fn site(clients: &str) -> WizardSite {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    let named: String = clients.split_whitespace().map(|client| format!("{client}\n")).collect();
    let (exit, screen) = site.menu(&format!("\n1\ny\n{named}\n\n\n9\n"));
    assert_eq!(exit.code(), 0, "{screen}");
    site
}

#[test]
fn killed_while_setting_up_a_master() {
    kill_at_each_event(&WizardSite::new(&["m", "c1", "c2"]), "\n1\ny\nc1\nc2\n\n\n\n9\n", false);
}

#[test]
fn killed_while_changing_a_configuration() {
    let site = site("c1");
    // Manual changes must survive.
    let main = "var/opt/dsau/cfengine_master/inputs/cf.main";
    let text = site.read("m", main) + "\ntidy:\n /tmp/x pattern=* age=1\n";
    fs::write(site.root("m").join(main), &text).unwrap();
    fs::write(site.root("m").join("var/opt/dsau/cfengine/inputs/cf.main"), &text).unwrap();
    kill_at_each_event(&site, "\n1\ny\ny\nc2\n\n\n\n9\n", false);
}

#[test]
fn killed_while_adding_a_client() {
    kill_at_each_event(&site("c1"), "\n2\nc2\n\n9\n", false);
}

#[test]
fn killed_while_removing_a_client() {
    kill_at_each_event(&site("c1 c2"), "\n3\nc2\n\n9\n", false);
}

#[test]
fn killed_while_replacing_keys() {
    kill_at_each_event(&site("c1 c2"), "\n4\ny\n\n9\n", true);
}

#[test]
fn killed_while_restoring_a_backup() {
    let site = site("c1");
    let (exit, screen) = site.menu("\n2\nc2\n\n9\n");
    assert_eq!(exit.code(), 0, "{screen}");
    let state = state(&site);
    assert_eq!(state["m trusts c2"], "true");
    kill_at_each_event(&site, "undo", false);
}

#[test]
fn stale_pid_file_spares_other_sites() {
    let (running, stale) = (site("c1"), site("c1"));
    stale.signal("m", support::Signal::SIGKILL);
    fs::copy(running.root("m").join(PID), stale.root("m").join(PID)).unwrap();
    drop(stale);
    assert!(running.runs("m"));
}
