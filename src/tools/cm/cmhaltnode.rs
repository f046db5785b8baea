//! `cmhaltnode`: halts nodes; their packages move.

use std::time::Duration;

use clap::Args;

use super::Site;
use super::preview::{Prediction, Preview, errors, protect_caller};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_cluster::control::{
    ControlError, Running, Survey, blame_daemons, confirm_left, detach_node, empty_node, halt_node,
};
use dsau_cluster::engine::{Engine, EngineError, EngineState};
use dsau_cluster::node::Member;
use dsau_cluster::node::protocol::Request;

pub static TOOL: Tool = Tool {
    name: "cmhaltnode",
    about: "Halt cluster nodes",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

/// How long the command waits for the start of the packages on other nodes.
const START_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(clap::Args)]
struct Options {
    /// Halt running packages, too; they start on other nodes that may run them
    #[arg(short)]
    force: bool,
    /// Detach the packages: they keep running without the cluster
    #[arg(short, conflicts_with_all = ["force", "test"])]
    detach: bool,
    /// Keep the nodes out of the cluster until cmrunnode, also when they boot
    #[arg(long)]
    stay_out: bool,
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

    // Try the halt on a copy of the cluster, by moving the packages off each node.
    let predict = || {
        let Some((member, state)) = nodes.running() else {
            let error = ControlError::from(EngineError::NotRunning);
            return Err(nodes
                .members
                .iter()
                .fold(error, |error, member| blame_daemons(member, error)));
        };
        Prediction::of(&site, member, |_, copy| {
            let halt = |node: &&str| -> Result<(), ControlError> {
                if !state.node(node).is_some_and(|node| node.online) {
                    return Err(EngineError::NotRunning.into());
                }
                empty_node(&copy.engine, node, options.force, &|_| {}).map(drop)
            };
            errors([chosen.iter().try_for_each(halt)])
        })
    };
    if options.preview.test {
        return predict()?.warn_of_risks(&TOOL, &site)?.print(&TOOL);
    }
    if !options.detach {
        protect_caller(&site.paths, || predict().map(Prediction::into_steps))?;
    }

    let before = Survey::of(&nodes)?;
    // When the system shuts down, nobody reads the hints, and the machine must not wait to see where the packages start.
    let is_attended = !super::recording::is_system_event();
    let witnessed = if is_attended { before.state() } else { None };
    for member in &nodes.members {
        let is_halted = before.node(&member.name).is_some_and(|info| !info.pacemaker);
        if options.stay_out {
            member
                .ask(&Request::StayOut { stays_out: true })
                .map_err(ControlError::from)?;
        }
        // For a node that is already halted, `--stay-out` only sets the mark. If a halt fails, a new mark is removed again.
        let needs_only_mark = options.stay_out && is_halted;
        if !needs_only_mark {
            let was_out = before.node(&member.name).is_some_and(|info| info.stays_out);
            halt(&site, member, &options, args, witnessed).inspect_err(|_| {
                if options.stay_out && !was_out {
                    let _ = member.ask(&Request::StayOut { stays_out: false });
                }
            })?;
        }

        let name = &member.name;
        if options.stay_out {
            stderr_line(&format!(
                "{}: node {name} stays out until 'cmrunnode {name}'",
                TOOL.name
            ));
        } else if is_attended {
            stderr_line(&format!(
                "{}: a boot of {name} ends this halt; --stay-out prevents that",
                TOOL.name
            ));
        }
    }

    match before.running {
        Some(running) if is_attended && !options.detach => report_packages(&site, &chosen, &running),
        _ => Ok(Exit::Done),
    }
}

/// With the state `before` the halt, another node is asked whether this one was fenced instead.
fn halt(
    site: &Site,
    member: &Member,
    options: &Options,
    args: &super::Args,
    before: Option<&EngineState>,
) -> Result<(), ControlError> {
    let say = super::progress_printer(&TOOL, options.verbose);
    super::record(&TOOL, args, super::Effect::HaltsNode, &[&member.name], [member]);
    let halted = if options.detach {
        detach_node(member, &site.packages, &say)
    } else {
        halt_node(member, options.force, &say)
    };
    // A node that dies meanwhile shows as a lost connection, or as an error of a tool.
    let may_be_fenced = matches!(halted, Ok(_) | Err(ControlError::Member(_) | ControlError::Engine(_)));
    if may_be_fenced && let Some(before) = before {
        let mut others = site.node_names();
        others.retain(|name| *name != member.name && before.node(name).is_some_and(|node| node.online));
        // This node is asked first, since a connection with the others waits for each login that hangs.
        let (local, remote): (Vec<_>, Vec<_>) = others.into_iter().partition(|name| *name == site.here);
        let find_witness = |names: &[&str]| site.connect(names).0.into_running().ok();
        if let Some((witness, _)) = find_witness(&local).or_else(|| find_witness(&remote)) {
            confirm_left(&Engine::new(&witness), &site.cluster, &member.name, before)?;
        }
    }
    let warning = halted.map_err(|error| blame_daemons(member, error))?;

    // Record this halt as a success now, because a failure on a later node does not undo it.
    let succeeded = true;
    super::conclude(succeeded);
    super::print(&format!("cmhaltnode: Node {} successfully halted.", member.name));
    if let Some(warning) = &warning {
        super::warner(&TOOL)(&warning.to_string());
    }
    Ok(())
}

/// Tells what has become of the packages that ran on the halted nodes. Fails if a package has failed on the other nodes.
fn report_packages(site: &Site, halted: &[&str], before: &Running) -> Result<Exit, Fail> {
    let names: Vec<_> = halted
        .iter()
        .flat_map(|node| before.state.packages_on(Some(node)))
        .collect();
    let packages: Vec<_> = site
        .packages
        .iter()
        .filter(|package| names.contains(&package.name))
        .collect();
    if packages.is_empty() {
        return Ok(Exit::Done);
    }

    let Ok((member, _)) = site.find_running() else {
        let has_halted_all = before
            .state
            .nodes
            .iter()
            .all(|node| !node.online || halted.contains(&node.name.as_str()));
        for name in packages.iter().map(|package| &package.name) {
            super::warner(&TOOL)(&if has_halted_all {
                format!("package {name} is down: no node is running")
            } else {
                format!("cannot tell where package {name} runs: no running node answers over ssh")
            });
        }
        return Ok(Exit::Done);
    };

    super::progress_printer(&TOOL, false)("Waiting for the packages to start on other nodes.");
    let failed = super::outcomes::report(&TOOL, &site.running_packages(&member), &packages, before, START_TIMEOUT);
    if failed.is_empty() {
        return Ok(Exit::Done);
    }

    let names = Vec::from_iter(failed.iter().map(|package| package.name.as_str())).join(", ");
    let what = format!("the halt is complete, but no other node runs {names}");
    Err(Fail::new(Exit::Failed, what).hint(format!("to undo the halt: 'cmrunnode {}'", halted.join(" "))))
}
