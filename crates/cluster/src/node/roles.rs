//! Roles of users who are not root (USER_NAME, USER_HOST, USER_ROLE), as rules of sudo(8): it decides who may call which command.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::configuration::Configuration;
use crate::model::{AccessHost, AccessRole, AccessRule};
use dsau_base::hosts::HostName;
use dsau_base::sys::{Paths, child, replace};

/// Where sudo reads more rules. It passes over names with a dot.
const RULES: &str = "/etc/sudoers.d/dsau-cluster";
/// Where the commands are.
const SBIN: &str = "/opt/dsau/sbin";

/// The commands that MONITOR, PACKAGE_ADMIN and FULL_ADMIN add, in this order. A role may also call those of the weaker ones.
const LOOK: &[&str] = &["cmviewcl"];
const PACKAGES: &[&str] = &["cmhaltpkg", "cmmodpkg", "cmrunpkg"];
const NODES: &[&str] = &["cmhaltcl", "cmhaltnode", "cmruncl", "cmrunnode"];

/// The users of a rule in the syntax of sudoers(5); none if that would misread one of the names.
fn users(rule: &AccessRule) -> Option<String> {
    if rule.users.is_empty() {
        return Some("ALL".to_string());
    }
    if !rule.users.iter().all(|name| AccessRule::can_name(name)) {
        return None;
    }
    Some(rule.users.join(", "))
}

/// The rules for this node; empty when nobody has a role.
fn rules(configuration: &Configuration, here: &str) -> String {
    let mut text = String::new();
    let mut allow = |rule: &AccessRule, commands: Vec<String>| {
        let applies_here = match &rule.host {
            AccessHost::Any | AccessHost::Member => true,
            AccessHost::Named(host) => HostName::new(host).short() == here,
        };
        if let Some(users) = users(rule)
            && applies_here
        {
            text.push_str(&format!("{users} ALL = (root) NOPASSWD: {}\n", commands.join(", ")));
        }
    };

    let with_any_arguments = |names: &[&str]| names.iter().map(|name| format!("{SBIN}/{name}")).collect::<Vec<_>>();
    for access in &configuration.cluster.access {
        let names = match access.role {
            AccessRole::Monitor => with_any_arguments(LOOK),
            AccessRole::PackageAdmin => with_any_arguments(&[LOOK, PACKAGES].concat()),
            AccessRole::FullAdmin => with_any_arguments(&[LOOK, PACKAGES, NODES].concat()),
        };
        allow(access, names);
    }

    for package in &configuration.packages {
        // Each allowed command line is spelled out in full, because a wildcard would also match the names of other packages.
        let name = &package.name;
        let mut commands = with_any_arguments(LOOK);
        commands.extend(
            ["cmhaltpkg", "cmmodpkg -e", "cmmodpkg -d", "cmrunpkg"].map(|call| format!("{SBIN}/{call} {name}")),
        );
        for node in package.nodes_in(&configuration.cluster) {
            let calls = ["cmrunpkg", "cmrunpkg --move", "cmmodpkg -e", "cmmodpkg -d"];
            commands.extend(calls.map(|call| format!("{SBIN}/{call} -n {node} {name}")));
        }
        for access in &package.access {
            allow(access, commands.clone());
        }
    }

    if text.is_empty() {
        text
    } else {
        format!("# Made from USER_NAME in the cluster and package files; cmapplyconf replaces it.\n{text}")
    }
}

/// Installs the roles of a configuration as rules of sudo. Nothing else depends on them, so a failure is only logged.
pub(super) fn apply(paths: &Paths, configuration: Option<&Configuration>, here: &str) {
    let path = paths.at(RULES);
    let text = configuration.map_or_default(|configuration| rules(configuration, here));
    let done = if text.is_empty() {
        fs::remove_file(&path)
    } else {
        write(&path, &text)
    };
    match done {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            log::warn!("cannot install the user roles: {}: {error}", path.display());
        }
        _ => {}
    }
}

/// Replaces the rules after visudo(8) has checked them: with a syntax error, nobody could use sudo.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let staged = path.with_file_name(".dsau-cluster.staged");
    replace(&staged, text.as_bytes(), 0o440)?;
    fs::set_permissions(&staged, fs::Permissions::from_mode(0o440))?;
    let mut check = Command::new("visudo");
    check.args(["-c", "-q", "-f"]).arg(&staged);
    if child::output(&mut check, child::QUERY_TIMEOUT)?.status.success() {
        fs::rename(&staged, path)
    } else {
        let _ = fs::remove_file(&staged);
        Err(io::Error::other("visudo rejected the rules"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::{read_cluster, read_package};

    #[test]
    fn roles_are_rules_of_sudo() {
        let cluster = "CLUSTER_NAME c\nNODE_NAME n1\nNETWORK_INTERFACE e\nHEARTBEAT_IP 10.0.0.1\n\
            USER_NAME nagios op\nUSER_HOST CLUSTER_MEMBER_NODE\nUSER_ROLE MONITOR\n\
            USER_NAME bob\nUSER_HOST n2\nUSER_ROLE FULL_ADMIN\n\
            USER_NAME ADMINS\nUSER_HOST CLUSTER_MEMBER_NODE\nUSER_ROLE MONITOR\n";
        let package = "PACKAGE_NAME web\nNODE_NAME *\nRUN_SCRIPT /s\nHALT_SCRIPT /s\n\
            USER_NAME ann\nUSER_HOST ANY_SERVICEGUARD_NODE\nUSER_ROLE PACKAGE_ADMIN\n";
        let configuration = Configuration {
            cluster: read_cluster("c", cluster.as_bytes()).unwrap().config,
            packages: vec![read_package("p", package.as_bytes()).unwrap().config],
        };
        let on = |node| rules(&configuration, node);
        assert!(
            on("n1").contains("\nnagios, op ALL = (root) NOPASSWD: /opt/dsau/sbin/cmviewcl\n"),
            "{}",
            on("n1")
        );
        assert!(on("n1").contains("\nann ALL = (root) NOPASSWD: ") && on("n1").contains("/cmrunpkg -n n1 web,"));
        assert!(!on("n1").contains("ADMINS"), "an alias of sudoers(5) has other members");
        assert!(!on("n1").contains("bob") && on("n2").contains("\nbob ALL = (root) NOPASSWD: "));
    }
}
