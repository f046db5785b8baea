//! `cmhaltcl`: halts the cluster.

use clap::Args;

use super::Site;
use super::members::{self, Purpose};
use super::preview::{Prediction, Preview, errors, protect_caller};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_cluster::control::change::may_miss_a_change;
use dsau_cluster::control::{ControlError, Presence, detach_cluster, halt_cluster, halt_packages, presence};
use dsau_cluster::engine::Engine;
use dsau_cluster::model::Node;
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
    let mut site = Site::open(None)?;
    let predict = |site: &Site, member: &Member| {
        Prediction::of(site, member, |_, copy| {
            let place = format!("cluster {}", site.cluster.name);
            errors([halt_packages(&copy.engine, None, place, options.force, &|_| {})])
        })
    };
    if options.preview.test {
        return predict(&site, &site.running_member()?)?.print(&TOOL);
    }
    let (nodes, failed) = members::connect(&mut site, Purpose::Halt)?;
    let say = super::progress_printer(&TOOL, options.verbose);
    let running = nodes.running();
    let is_formed = |member: &Member| Engine::new(member).is_formed().unwrap_or(false);
    let is_whole = running.as_ref().is_some_and(|(member, state)| {
        state.quorate && state.nodes.iter().all(|node| !node.unclean) && is_formed(member)
    });
    let is_quorate = running.as_ref().is_some_and(|(_, state)| state.quorate);
    if let Some((member, state)) = running {
        let explain = |_: &_| {
            failed
                .iter()
                .map(ToString::to_string)
                .for_each(|why| super::warner(&TOOL)(&why))
        };
        nodes.require_online(&state, |_| true).inspect_err(explain)?;
        if !options.detach {
            protect_caller(&site.paths, || predict(&site, member).map(Prediction::into_steps))?;
        }
        let names: Vec<&String> = nodes.members.iter().map(|member| &member.name).collect();
        super::record(&TOOL, args, &names, &nodes.members);
    }
    if options.detach {
        detach_cluster(&nodes, &site.cluster, &say)?;
    } else {
        halt_cluster(&nodes, options.force, &say)?;
    }
    // Until the cluster has formed and fenced them, the nodes that do not answer may be a cluster of their own.
    let is_silent = |node: &&Node| !is_whole && nodes.members.iter().all(|member| member.name != *node.name);
    let mut silent = presence(
        &site.cluster.nodes.iter().filter(is_silent).collect::<Vec<_>>(),
        &site.paths,
    );
    silent.retain(|_, presence| *presence != Presence::Down);
    if !silent.is_empty() {
        return Err(ControlError::PartlyHalted(Vec::from_iter(silent.into_keys()).join(", ")).into());
    }
    if !is_quorate && may_miss_a_change(nodes.members.len(), site.cluster.nodes.len()) {
        return Err(ControlError::PartlyHalted("a node that was added while they were down".into()).into());
    }
    super::print("cmhaltcl: Cluster successfully halted.");
    Ok(Exit::Done)
}
