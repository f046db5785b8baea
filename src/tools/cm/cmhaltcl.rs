//! `cmhaltcl`: halts the cluster.

use clap::Args;

use super::Site;
use super::preview::{Prediction, Preview, errors, protect_caller};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_cluster::control::{detach_cluster, halt_cluster, halt_packages};
use dsau_cluster::node::Member;

pub static TOOL: Tool = Tool {
    name: "cmhaltcl",
    about: "Halt the cluster on all its nodes",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Halt the packages that run, too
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
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    super::with_role(&TOOL, args)?;
    if !options.preview.test {
        super::audit(&TOOL, args);
    }
    let site = Site::open(None)?;
    let predict = |member: &Member| {
        Prediction::of(&site, member, |_, copy| {
            let place = format!("cluster {}", site.cluster.name);
            errors([halt_packages(&copy.engine, None, place, options.force, &|_| {})])
        })
    };
    if options.preview.test {
        return predict(&site.running_member()?)?.print(&TOOL);
    }
    let nodes = super::connect_current(&site, &site.node_names(), false)?;
    let say = super::progress_printer(&TOOL, options.verbose);
    if let Some((member, state)) = nodes.running() {
        nodes.require_online(&state, |_| true)?;
        if !options.detach {
            protect_caller(&site.paths, || predict(member).map(Prediction::into_steps))?;
        }
        let names: Vec<&String> = nodes.members.iter().map(|member| &member.name).collect();
        super::record(&TOOL, args, &names, &nodes.members);
    } else {
        for trouble in super::view::silent_nodes(
            &site,
            &nodes
                .members
                .iter()
                .map(|member| member.name.clone())
                .collect::<Vec<_>>(),
        ) {
            log::warn!("{}", trouble.what);
        }
    }
    if options.detach {
        detach_cluster(&nodes, &say)?;
    } else {
        halt_cluster(&nodes, options.force, &say)?;
    }
    super::print("cmhaltcl: Cluster successfully halted.");
    Ok(Exit::Done)
}
