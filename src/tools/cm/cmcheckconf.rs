//! `cmcheckconf`: checks cluster and package files.

use std::sync::{Mutex, PoisonError};

use clap::Args;

use super::Site;
use super::preview::{Prediction, errors, protect_caller};
use super::probes::DiskProbe;
use super::view::View;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_cluster::control::{ChangeRequest, Packages, Proposal};
use dsau_cluster::engine::{NodeEvent, Simulation};
use dsau_cluster::status::{DegradationKind, Summary};
use dsau_cluster::troubles::Trouble;

pub static TOOL: Tool = Tool {
    name: "cmcheckconf",
    about: "Check cluster and package files, and the nodes they name",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    files: super::Files,
    #[command(flatten)]
    _disks: DiskProbe,
    /// Cut the power of this running node, to see that its fence device works
    #[arg(long, value_name = "NODE", conflicts_with = "files")]
    reset: Option<String>,
    /// Do not ask before a node is reset, and reset one that runs packages, too
    #[arg(short)]
    force: bool,
    /// Also print what was checked
    #[arg(short)]
    verbose: bool,
}

/// Has the cluster fence a node, as after a failure.
fn reset(node: &str, force: bool) -> Result<Exit, Fail> {
    let site = Site::open(None)?;
    site.check_node(node)?;
    if node == site.here {
        return Err(Fail::new(Exit::Failed, "cannot reset the local node").hint("run this command on another node"));
    }

    let member = site.running_member()?;
    let running = site.running_packages(&member);
    if !force {
        running.check_reset(node)?;
        super::confirm(&format!("Reset node {node} now, as in a power failure"))?;
    }

    // The reset also halts packages on other nodes, if they depend on a package of that node. So simulate the failure, and refuse if it
    // would halt a package that this command depends on.
    protect_caller(&site.paths, || {
        let failure = [(node, NodeEvent::Fail)];
        let fail = |simulation: &Simulation, _: &Packages<'_>| {
            let keeps_quorum = true;
            errors([simulation.change_nodes(&failure, keeps_quorum).map_err(Into::into)])
        };
        Prediction::of(&site, &member, fail).map(Prediction::into_steps)
    })?;
    running.reset(node)?;
    super::print(&format!("cmcheckconf: Node {node} was reset; its fence device works."));
    Ok(Exit::Done)
}

/// Prints why the cluster is degraded, except for the causes that the check of the files has `printed`.
fn print_reasons(printed: &[String]) -> Result<(), Fail> {
    let detailed = true;
    let mut view = View::of(&Site::open(None)?, detailed)?;

    // The text of a trouble is `SOMETHING: CAUSE`, while the check of the files prints `package P: node N: CAUSE`. So that line is built
    // from the trouble, and looked for among the printed lines.
    let is_printed = |trouble: &Trouble| match (&trouble.package, &trouble.node, trouble.what.split_once(": ")) {
        (Some(package), Some(node), Some((_, why))) => {
            printed.contains(&format!("package {package}: node {node}: {why}"))
        }
        _ => false,
    };
    view.troubles.retain(|trouble| !is_printed(trouble));

    for reason in Summary::of(&view.status, &view.details, &view.troubles).reasons() {
        let label = if reason.kind == DegradationKind::Configured {
            "note"
        } else {
            "warning"
        };
        stderr_line(&format!("{}: {label}: {}", TOOL.name, reason.what));
        stderr_line(&format!("  hint: {}", reason.hint));
    }
    Ok(())
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let paths = Paths::from_env();
    super::require_engine(&paths)?;
    if let Some(node) = &options.reset {
        super::audit(&TOOL, args);
        return reset(node, options.force);
    }

    let request = ChangeRequest {
        cluster: options.files.cluster()?,
        packages: options.files.packages()?,
        ..ChangeRequest::default()
    };
    // Without files, the command checks the configuration that is in force.
    let checks_applied = request.cluster.is_none() && request.packages.is_empty();
    // The warnings are also kept, so that `print_reasons` does not repeat them.
    let warnings = Mutex::new(Vec::new());
    let warn = |text: &str| {
        super::warner(&TOOL)(text);
        warnings
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(text.to_string());
    };
    let proposal = Proposal::make(&request, &paths, &warn).map_err(|error| super::refused(&TOOL, error))?;

    if options.verbose {
        for member in &proposal.nodes.members {
            stderr_line(&format!("{}: checked node {}", TOOL.name, member.name));
        }
        let (_, configuration) = &proposal.change.after;
        for package in &configuration.packages {
            stderr_line(&format!("{}: checked package {}", TOOL.name, package.name));
        }
    }

    super::warn_unfenced(&TOOL, &proposal);
    if checks_applied {
        for trouble in proposal.edited_files() {
            stderr_line(&format!("{}: warning: {}", TOOL.name, trouble.what));
            stderr_line(&format!("  hint: {}", trouble.hint));
        }
        print_reasons(&warnings.into_inner().unwrap_or_default())?;
    } else {
        super::preview::announce(&TOOL, &proposal, &paths);
    }
    super::print("cmcheckconf: Verification completed with no errors found.");
    if !checks_applied {
        super::print("Use the cmapplyconf command to apply the configuration.");
    }
    Ok(Exit::Done)
}
