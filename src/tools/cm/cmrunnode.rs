//! `cmrunnode`: starts nodes of the cluster; at boot, this one.

use clap::Args;

use super::Site;
use super::members::{self, Purpose};
use super::preview::{Prediction, Preview, errors, protect_caller};
use super::probes::NetworkProbe;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_cluster::control::{Survey, preview_start, run_node};
use dsau_cluster::node::Member;

pub static TOOL: Tool = Tool {
    name: "cmrunnode",
    about: "Start nodes, which join the cluster or wait for the others",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    networks: NetworkProbe,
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
    let start_time = std::time::Instant::now();
    let mut site = Site::open(None)?;
    let named = if options.nodes.is_empty() {
        vec![site.here.clone()]
    } else {
        options.nodes
    };
    let chosen: Vec<_> = named.iter().map(String::as_str).collect();
    let predict = |site: &Site, member: &Member| {
        Prediction::of(site, member, |simulation, _| {
            errors([preview_start(simulation, &chosen)])
        })
    };
    if options.preview.test {
        chosen.iter().try_for_each(|node| site.check_node(node))?;
        return predict(&site, &site.running_member()?)?.print(&TOOL);
    }
    super::audit(&TOOL, args);

    // Failed connections are ignored, because some of the other nodes may be down, as after a power failure.
    let (nodes, _) = members::connect(&mut site, Purpose::Start(&named))?;
    let mut survey = Survey::of(&nodes)?;
    options.networks.check(&nodes, &survey.nodes, &site.cluster)?;
    let running = survey.member(&nodes);
    if let Some(member) = running {
        // A package may move back to a node that joins (a failback). That halts the package, which this command may depend on.
        protect_caller(&site.paths, || predict(&site, member).map(Prediction::into_steps))?;
    }

    let local = nodes.members.iter().find(|member| member.is_local());
    super::record(&TOOL, args, super::Effect::StartsNode, &chosen, running.or(local));
    let say = super::progress_printer(&TOOL, options.verbose);
    for (index, name) in chosen.iter().enumerate() {
        // The start of the previous node has changed the cluster.
        if index > 0 {
            survey = Survey::of(&nodes)?;
        }

        let member = nodes
            .member(name)
            .ok_or_else(|| Fail::new(Exit::Failed, format!("cannot reach node {name}")))?;
        let later_nodes = &chosen[index + 1..];
        run_node(
            &nodes,
            &survey,
            member,
            later_nodes,
            start_time,
            site.start_timeout(),
            &say,
        )?;
        super::print(&format!("cmrunnode: Node {name} has joined the cluster."));
    }
    Ok(Exit::Done)
}
