//! `cmhaltnode`: halts nodes; their packages move.

use clap::Args;

use super::Site;
use super::preview::{Prediction, Preview, errors, protect_caller};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_cluster::control::{ControlError, detach_node, empty_node, halt_node};
use dsau_cluster::engine::EngineError;

pub static TOOL: Tool = Tool {
    name: "cmhaltnode",
    about: "Halt cluster nodes",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Halt running packages, too; they start on other nodes that may run them
    #[arg(short)]
    force: bool,
    /// Detach the packages: they keep running without the cluster
    #[arg(short, conflicts_with_all = ["force", "test"])]
    detach: bool,
    #[command(flatten)]
    preview: Preview,
    /// Print progress messages
    #[arg(short)]
    verbose: bool,
    /// The nodes; without one, this node
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    super::with_role(&TOOL, args)?;
    if !options.preview.test {
        super::audit(&TOOL, args);
    }
    let site = Site::open(None)?;
    let chosen = site.nodes_or_here(&options.nodes)?;
    let nodes = site.connect_all(&chosen)?;
    let predict = || {
        let (member, state) = nodes.running().ok_or(EngineError::NotRunning)?;
        Prediction::of(&site, member, |_, copy| {
            let halt = |node: &&str| -> Result<(), ControlError> {
                state
                    .node(node)
                    .filter(|node| node.online)
                    .ok_or(EngineError::NotRunning)?;
                empty_node(&copy.engine, node, options.force, &|_| {}).map(drop)
            };
            errors([chosen.iter().try_for_each(halt)])
        })
    };
    if options.preview.test {
        return predict()?.print(&TOOL);
    }
    if !options.detach {
        protect_caller(&site.paths, || predict().map(Prediction::into_steps))?;
    }
    let say = super::progress_printer(&TOOL, options.verbose);
    for member in &nodes.members {
        super::record(&TOOL, args, &[&member.name], [member]);
        let warning = if options.detach {
            detach_node(member, &site.packages, &say)?
        } else {
            halt_node(member, options.force, &say)?
        };
        // A failure on a later node does not undo this halt.
        super::conclude(true);
        super::print(&format!("cmhaltnode: Node {} successfully halted.", member.name));
        if let Some(warning) = warning {
            stderr_line(&format!("{}: warning: {warning}", TOOL.name));
        }
    }
    Ok(Exit::Done)
}
