//! `cmdeleteconf`: deletes a package, or the cluster.

use clap::Args;

use super::Site;
use super::members::{self, Purpose};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_cluster::control::{ChangeRequest, ControlError, Operation, Proposal, Survey, distribution, permit};
use dsau_cluster::node::protocol::Request;

pub static TOOL: Tool = Tool {
    name: "cmdeleteconf",
    about: "Delete packages, or the whole cluster, from the configuration",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The cluster; this node must be in it
    #[arg(short, value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Delete only this package
    #[arg(short = 'p', value_name = "PACKAGE")]
    packages: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short)]
    force: bool,
    /// Confirm that NODE, which does not answer, is powered off; needed only while the cluster is halted
    #[arg(long, value_name = "NODE", requires = "packages")]
    down: Vec<String>,
    /// Print progress messages
    #[arg(short)]
    verbose: bool,
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    super::audit(&TOOL, args);
    let site = Site::open(options.cluster.as_ref())?;
    let packages = options.packages;
    let force = options.force;
    if packages.is_empty() {
        return delete_cluster(site, force);
    }

    let request = ChangeRequest {
        deleted: packages.clone(),
        down: options.down,
        ..ChangeRequest::default()
    };
    let refused = |error| super::refused(&TOOL, error);
    let proposal = Proposal::make(&request, &site.paths, &super::warner(&TOOL)).map_err(refused)?;
    if !force {
        super::confirm(&format!(
            "Delete {} from cluster {}",
            packages.join(", "),
            proposal.nodes.name
        ))?;
    }

    proposal
        .apply(&super::progress_printer(&TOOL, options.verbose))
        .map_err(refused)?;
    super::print("cmdeleteconf: Completed the package deletion.");
    Ok(Exit::Done)
}

fn delete_cluster(mut site: Site, force: bool) -> Result<Exit, Fail> {
    let (nodes, _) = members::connect(&mut site, Purpose::Delete)?;
    let require_halted = || permit(Operation::DeleteCluster(&site.cluster.name), &Survey::of(&nodes)?);
    require_halted()?;
    // Warn of each configured node that `connect` has left out.
    for node in site.node_names() {
        if nodes.members.iter().all(|member| member.name != node) {
            super::warner(&TOOL)(&format!(
                "{node} is no longer in this cluster, and is left alone; so is a node that has replaced it"
            ));
        }
    }

    if !force {
        super::confirm(&format!("Delete the cluster {} from all its nodes", site.cluster.name))?;
    }
    distribution::lock(&nodes).map_err(ControlError::from)?;
    // The cluster may have been started while the user was asked.
    require_halted()?;
    nodes.tell_all(&Request::Forget).map_err(ControlError::from)?;
    super::print("cmdeleteconf: Completed the cluster deletion.");
    Ok(Exit::Done)
}
