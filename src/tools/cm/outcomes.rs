//! Tells where packages run after a command, or why they do not.

use std::time::Duration;

use crate::tools::Tool;
use dsau_base::diag::stderr_line;
use dsau_cluster::control::{Outcome, Packages, Running};
use dsau_cluster::model::PackageConfig;

/// Waits up to `limit` for the outcome of each package, and prints it on standard error. Returns the packages that have failed.
/// `before` is the state of the cluster before the command.
pub(super) fn report<'a>(
    tool: &'static Tool,
    cluster: &Packages<'_>,
    packages: &[&'a PackageConfig],
    before: &Running,
    limit: Duration,
) -> Vec<&'a PackageConfig> {
    let warn = super::warner(tool);
    let outcomes = cluster.await_outcomes(packages, before, limit).unwrap_or_else(|error| {
        warn(&format!("cannot tell where the packages run: {error}"));
        Vec::new()
    });
    let mut failed = Vec::new();
    for (package, outcome) in packages.iter().zip(outcomes) {
        let name = &package.name;
        let note = |text: String| stderr_line(&format!("{}: package {name} {text}", tool.name));
        match outcome {
            Outcome::Running(nodes) => note(format!("is running on {}", nodes.join(", "))),
            Outcome::Starting(node) => note(format!("is still starting on {node}")),
            Outcome::Pending => warn(&format!("package {name} has not started yet; see 'cmviewcl'")),
            Outcome::Halted => warn(&format!(
                "package {name} is down, and stays down until 'cmmodpkg -e {name}'"
            )),
            Outcome::Blocked(why) => warn(&format!("package {name} is down: {why}")),
            Outcome::Failed(why) => {
                warn(&format!("package {name} has failed: {why}"));
                stderr_line(&format!("  hint: see {} on that node", package.log_file().display()));
                failed.push(*package);
            }
        }
    }
    failed
}
