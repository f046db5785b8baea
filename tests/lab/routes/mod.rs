//! Networks in which port 5308 is closed, addresses are translated, or a host is behind a bastion.

mod addresses;
mod links;
mod logins;
mod trials;

use std::process::Command;

use support::lab::Lab;
use support::lab_site::FILES;

const LINK: &str = "/var/opt/dsau/cfengine/link";
const KEYS: &str = "/var/opt/dsau/cfengine/ppkeys";
const AGENT: &str = "cfagent --no-splay --exit-status";

/// Runs `tests/lab/ssh-only` with these arguments.
pub fn ssh_only(lab: &Lab, arguments: &str) {
    let mut script = Command::new(support::project().join("tests/lab/ssh-only"));
    assert!(
        script
            .arg(lab.name())
            .args(arguments.split(' '))
            .status()
            .unwrap()
            .success()
    );
}

/// Drops the new connections that match this rule of nftables, in the `input` or `output` of a host.
fn block(lab: &Lab, host: &str, hook: &str, rule: &str) {
    let chain = format!("chain {hook} {{ type filter hook {hook} priority 0; ct state new {rule} drop; }}");
    lab.ok(host, &format!("nft 'table inet provider {{ {chain}; }}'"));
}

/// Runs the wizard, and stops the schedules that it has started, so that only the test runs agents.
fn wizard(lab: &Lab, arguments: &str, clients: &[&str]) -> String {
    let output = lab.ok("master", &format!("csync_wizard {arguments}"));
    for host in clients.iter().chain(&["master"]) {
        lab.ok(host, "/sbin/init.d/cfexecd stop");
    }
    output
}

fn golden(lab: &Lab, path: &str, text: &str) {
    lab.write("master", &format!("{FILES}/{path}"), text);
}

fn listens(lab: &Lab, host: &str) -> bool {
    !lab.ok(host, "ss -Hltn 'sport = 5308'").is_empty()
}

/// Pushes a file to all hosts, and checks that these have it.
#[track_caller]
fn assert_push_reaches(lab: &Lab, options: &str, hosts: &[&str]) {
    let text = lab.ok("master", "date +%s%N");
    golden(lab, "all/etc/motd", &text);
    lab.ok("master", &format!("cfrun --exit-status {options}"));
    for host in hosts {
        assert_eq!(lab.read(host, "/etc/motd"), text, "{host}");
    }
}
