//! `cmruncl`: starts the cluster.

use std::collections::BTreeSet;

use clap::Args;

use super::Site;
use super::members::{self, Purpose};
use super::preview::Preview;
use super::probes::NetworkProbe;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_cluster::control::change::may_miss_a_change;
use dsau_cluster::control::{
    Absent, ControlError, Operation, Presence, Survey, can_be_fenced, permit, presence, run_cluster,
};

pub static TOOL: Tool = Tool {
    name: "cmruncl",
    about: "Start the cluster on all or some of its nodes",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Do not ask for confirmation before starting only some of the nodes
    #[arg(short)]
    force: bool,
    #[command(flatten)]
    networks: NetworkProbe,
    #[command(flatten)]
    preview: Preview,
    /// Print progress messages
    #[arg(short)]
    verbose: bool,
    /// Start only the nodes given with -n, without waiting for the others
    #[arg(short = 'n', value_name = "NODE")]
    nodes: Vec<String>,
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    super::with_role(&TOOL, args)?;
    if !options.preview.test {
        super::audit(&TOOL, args);
    }

    let mut site = Site::open(None)?;
    let named = options.nodes;
    if options.preview.test {
        let chosen = site.nodes_or_all(&named)?;
        let survey = site.survey()?;
        permit_start(&chosen, &survey)?;
        // Put the chosen nodes into the order of the cluster file.
        let chosen: Vec<_> = site
            .node_names()
            .into_iter()
            .filter(|node| chosen.contains(node))
            .collect();
        return super::preview::cold_start(&site, &chosen)?
            .without(&site, &survey.present_packages())
            .print(&TOOL);
    }

    let purpose = if named.is_empty() {
        Purpose::StartAll
    } else {
        Purpose::StartOnly(&named)
    };
    let (mut nodes, _) = members::connect(&mut site, purpose)?;
    let survey = Survey::of(&nodes)?;
    let is_chosen = |node: &str| named.is_empty() || named.iter().any(|name| name == node);
    let (chosen, others): (Vec<&str>, Vec<&str>) = site.node_names().into_iter().partition(|node| is_chosen(node));
    permit_start(&chosen, &survey)?;
    nodes.members.retain(|member| is_chosen(&member.name));
    options.networks.check(&nodes, &survey.nodes, &site.cluster)?;

    let absent = if others.is_empty() {
        Absent::Awaited
    } else {
        exclude(&site, &others, &survey, options.force)?
    };
    super::record(&TOOL, args, super::Effect::Other, &chosen, &nodes.members);
    run_cluster(
        &nodes,
        &survey,
        &absent,
        site.start_timeout(),
        &super::progress_printer(&TOOL, options.verbose),
    )?;
    super::print("cmruncl: Cluster successfully formed.");
    Ok(Exit::Done)
}

fn permit_start(chosen: &[&str], survey: &Survey) -> Result<(), Fail> {
    permit(Operation::StartCluster(chosen), survey).map_err(|error| match error {
        ControlError::AlreadyRunning(nodes) => {
            for node in nodes {
                super::print(&format!("cmruncl: Cluster is already running on \"{node}\"."));
            }
            Fail::silent(Exit::Failed)
        }
        error => super::fail(error).hint("include that node when starting the cluster"),
    })
}

/// Decides how the cluster treats the nodes that are not started (`others`). If one of them may be running, the user must confirm.
fn exclude(site: &Site, others: &[&str], survey: &Survey, force: bool) -> Result<Absent, Fail> {
    // If too few nodes answer, they may all have missed a change of the configuration, such as a new node.
    let may_be_outdated = may_miss_a_change(survey.nodes.len(), site.cluster.nodes.len());
    let others: Vec<_> = others.iter().filter_map(|name| site.cluster.node(name)).collect();
    let presence = presence(&others, &site.paths);

    // Warn of each node that is not known to be down (a "silent" one), and say what the cluster will do about it.
    let mut silent = Vec::new();
    let mut unfenced = BTreeSet::new();
    for node in others {
        let name = node.name.as_str();
        let Some(Presence::Unknown(device_error)) = presence.get(name) else {
            continue;
        };

        let warn = |text: &str| stderr_line(&format!("{}: warning: {name} is not known to be down{text}", TOOL.name));
        // `device_error` is what went wrong when the fence device of the node was asked.
        match device_error {
            _ if !can_be_fenced(node) => {
                warn(" and cannot be fenced: make sure that it is powered off");
                unfenced.insert(name.to_string());
            }
            None => warn(": it will be fenced first"),
            Some(why) => {
                warn(&format!(", and {why}; no package starts until it is fenced"));
                stderr_line(&format!(
                    "  hint: if you are certain that {name} is powered off, confirm it afterwards: 'stonith_admin --confirm {name}'"
                ));
            }
        }
        silent.push(name);
    }

    if may_be_outdated {
        stderr_line(&format!(
            "{}: warning: most nodes do not answer, so the list of nodes may be out of date\n  \
             hint: if a node was added while this one was down, make sure that it is powered off",
            TOOL.name
        ));
    }
    if silent.is_empty() && may_be_outdated && !force {
        super::confirm(
            "If a node that was added since is running the cluster, two clusters will write to the same disks.\n\
             Start the cluster",
        )?;
    }

    if !silent.is_empty() && !force {
        let silent = silent.join(", ");
        super::confirm(&format!(
            "If {silent} is running the cluster and cannot be fenced, two clusters will write to the same disks.\n\
             Start the cluster without {silent}"
        ))?;
    }
    Ok(Absent::Excluded(unfenced))
}
