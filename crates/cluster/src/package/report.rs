//! What the agent reports to the cluster about a package.

use std::time::Duration;

use super::log::PackageLog;
use super::parameters::Parameters;
use super::settings::Settings;
use super::state::{FAILURE, StateDir};
use super::tool;
use crate::engine::{Engine, HastyRunner};
use crate::plan::{self, attributes};
use dsau_base::sys::Paths;

/// The time limit for a report. The cluster's tools answer within milliseconds, or their daemon is gone.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The state file that marks that the attribute `sg-why-PACKAGE` is set. It outlives the halt.
pub(super) const REPORTED: &str = "reported";
/// The time limit for a reset of this node. It exceeds the two minutes that the fence device gets.
const RESET: Duration = Duration::from_secs(150);

/// Sets or deletes the node attribute `sg-own-PACKAGE`, which marks the node that runs the package. When switching is disabled, a
/// constraint bans the package from all nodes without this mark, so the package keeps running where it is.
pub(super) fn owns(parameters: &Parameters, owns: bool) {
    let name = attributes::owner(&parameters.package);
    set_attribute(parameters, &name, owns.then_some("1"));
}

/// Sets or deletes the node attribute `sg-why-PACKAGE`. Pacemaker's own reason for a reported failure is "Simulated failure".
pub(super) fn failure_reason(parameters: &Parameters, why: Option<&str>) {
    set_attribute(parameters, &attributes::failure_reason(&parameters.package), why);
}

/// Publishes why an action has failed, if Pacemaker would cut that off.
pub(super) fn long_reason(parameters: &Parameters, state: &StateDir, why: &str) {
    if why.len() >= attributes::LONG_REASON {
        failure_reason(parameters, Some(why));
        let _ = state.save(REPORTED, &true);
    }
}

/// Sets or deletes the node attribute `sg-modfail-PACKAGE`: why the last change of the running package failed.
pub(super) fn change_failure(parameters: &Parameters, why: Option<&str>) {
    set_attribute(parameters, &attributes::failed_modification(&parameters.package), why);
}

/// Sets a node attribute, or deletes it.
fn set_attribute(parameters: &Parameters, name: &str, value: Option<&str>) {
    match value {
        Some(value) => run(parameters, &["attrd_updater", "--name", name, "--update", value]),
        None => run(parameters, &["attrd_updater", "--name", name, "--delete"]),
    }
}

/// Keeps the package away from this node until it is enabled there again.
fn disable_here(parameters: &Parameters) {
    let name = attributes::disabled(&parameters.package);
    set_attribute(parameters, &name, Some("1"));
    // If this fails, the package stays away all the same, unless a daemon crashes too.
    let _ = Engine::new(&HastyRunner(TIMEOUT)).secure_ban(&parameters.package, &parameters.node);
}

/// Keeps the package from starting anywhere until it is enabled again.
pub(super) fn disable(parameters: &Parameters) {
    let xml = plan::no_auto(&parameters.package);
    run(
        parameters,
        &[
            "cibadmin",
            "--modify",
            "--allow-create",
            "--scope",
            "constraints",
            "--xml-text",
            &xml,
        ],
    );
}

/// Has the cluster reset this node (NODE_FAIL_FAST_ENABLED). Returns when that fails.
pub(super) fn reset_node(parameters: &Parameters, why: &str) {
    if let Ok(log) = PackageLog::open(&parameters.log, &parameters.node) {
        log.line(&format!("Resetting the node: {why}"));
    }
    let node = &parameters.node;
    run_within(
        RESET,
        parameters,
        &["stonith_admin", "--reboot", node, "--timeout", "120"],
    );
}

/// Whether the node has lost a network. `attributes` are the node attributes of the networks, which are 0 for a lost one.
pub(super) fn lost_any(node: &str, attributes: &[String]) -> bool {
    // Pacemaker 2.0.5 and 2.1.5 answer for all nodes even without `--all`.
    let query = |name: &String| tool::run(&["attrd_updater", "--query", "--all", "--name", name]).ok();
    let lost = format!(" host=\"{node}\" value=\"0\"");
    attributes.iter().filter_map(query).any(|output| output.contains(&lost))
}

/// Reports a failure at once, so that the cluster need not wait for the next monitor.
pub(super) fn failed(parameters: &Parameters, paths: &Paths, why: &str) {
    let state = StateDir::new(paths, &parameters.package);
    let _ = state.save(FAILURE, &why);
    if let Ok(log) = PackageLog::open(&parameters.log, &parameters.node) {
        log.line(&format!("Package {} has failed: {why}", parameters.package));
    }
    // The cluster must not react to the failure of a package that it does not manage, as in maintenance mode.
    if super::maintenance::is_unmanaged(&parameters.package) {
        return;
    }
    failure_reason(parameters, Some(why));

    let _ = state.save(REPORTED, &true);
    if Settings::of(paths, &parameters.package).stays_disabled {
        disable_here(parameters);
    }

    let resource = &parameters.resource;
    run(
        parameters,
        &[
            "crm_resource",
            "--fail",
            "--resource",
            resource,
            "--node",
            &parameters.node,
        ],
    );
}

/// A report that does not arrive is no reason to stop a package: the monitor repeats it.
fn run(parameters: &Parameters, args: &[&str]) {
    run_within(TIMEOUT, parameters, args);
}

fn run_within(timeout: Duration, parameters: &Parameters, args: &[&str]) {
    let Err(why) = tool::run_within(timeout, args) else {
        return;
    };
    if let Ok(log) = PackageLog::open(&parameters.log, &parameters.node) {
        log.line(&format!("Cannot notify the cluster: {}: {why}", args[0]));
    }
}
