//! The parts of tests that need a process of their own, because it is killed, traced or confined, or must outlive the test.

mod sandbox;

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;

use dsau::sys::Paths;
use support::wizard::WizardSite;
use support::{agent_once, clock};

fn main() {
    let words = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(words.iter().map(String::as_str))[..] {
        ["agent", root, policy, port] => agent(root, policy, port.parse().unwrap()),
        ["guard-clock", offset] => clock::guard(offset.parse().unwrap()),
        ["migrate", root] => migrate(&Paths::under(root)),
        ["sandbox", layers, dir, port] => sandbox::probe(layers, Path::new(dir), port.parse().unwrap()),
        ["wizard", top, event, input] => wizard(Path::new(top), event.parse().unwrap(), input),
        _ => panic!("invalid arguments: {words:?}"),
    }
}

fn agent(root: &str, policy: &str, port: u16) {
    let said = agent_once::run(&Paths::under(root), Path::new(policy), port);
    for line in &said.lines {
        eprintln!("{line}");
    }
    std::process::exit(said.status.into());
}

/// Migrates the stores of a machine, and does nothing else.
fn migrate(paths: &Paths) {
    dsau::agent::migrate(&paths.state()).unwrap();
    if let Ok(master) = dsau::master::Master::find(paths) {
        master.migrate().unwrap();
    }
}

/// Runs the wizard of the site in `top`, which kills this process at the event with that number.
fn wizard(top: &Path, event: usize, input: &str) {
    let mut site = WizardSite::at(top);
    site.die = Some(event);
    let (_, screen) = match input {
        "undo" => {
            let (exit, screen) = site.silent(|wizard| wizard.undo(None));
            (exit.unwrap(), screen)
        }
        input => site.menu(input),
    };
    fs::write(top.join("events"), site.events.load(Ordering::SeqCst).to_string()).unwrap();
    fs::write(top.join("screen"), screen).unwrap();
}
