//! `cmmodpkg`: enables and disables the switching of packages.
//!
//! While *switching* is enabled, the cluster may start a package, or move it to another node. In *maintenance mode* it neither
//! monitors nor moves the package.

use std::time::Duration;

use clap::Args;

use super::Site;
use super::preview::{Prediction, Preview, errors, protect_caller};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_cluster::control::{ControlError, Packages, Running};
use dsau_cluster::engine::running_on;
use dsau_cluster::model::PackageConfig;
use dsau_cluster::node::MemberError;
use dsau_cluster::node::protocol::{Reply, Request};
use dsau_cluster::package::{NodeRequest, ServiceStatus};

pub static TOOL: Tool = Tool {
    name: "cmmodpkg",
    about: "Change the switching settings and maintenance mode of packages",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

/// How long `-e` waits for the start of a package.
const START_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    action: Action,
    #[command(flatten)]
    preview: Preview,
    /// With -R: the service
    #[arg(short, value_name = "SERVICE", requires = "reset")]
    service: Option<String>,
    /// Print each change
    #[arg(short)]
    verbose: bool,
    /// Change only whether the packages may start on this node; with -m on and -R: the node of the package
    #[arg(short = 'n', value_name = "NODE")]
    nodes: Vec<String>,
    /// The packages
    #[arg(value_name = "PACKAGE", required = true)]
    packages: Vec<String>,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct Action {
    /// Enable switching; a halted package starts
    #[arg(short)]
    enable: bool,
    /// Disable switching; a running package keeps running
    #[arg(short = 'd')]
    _disable: bool,
    /// Maintenance mode: the cluster neither monitors nor moves the package
    #[arg(short, value_name = "MODE")]
    maintenance: Option<Maintenance>,
    /// Reset the restart counter of a service
    #[arg(short = 'R', requires = "service", conflicts_with = "test")]
    reset: bool,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Maintenance {
    On,
    Off,
}

/// Changes the switching or the maintenance mode, and returns the words for the change.
fn modify(
    site: &Site,
    running: &Packages<'_>,
    package: &PackageConfig,
    options: &Options,
) -> Result<&'static str, ControlError> {
    let nodes = &options.nodes;
    let enable = options.action.enable;
    match options.action.maintenance {
        Some(Maintenance::On) => {
            running.begin_maintenance(package, nodes.first().map(String::as_str), &site.here)?;
            Ok("maintenance mode on, switching disabled")
        }
        Some(Maintenance::Off) => running.end_maintenance(package).map(|()| "maintenance mode off"),
        None => {
            running.switch(package, nodes, enable)?;
            Ok(if enable {
                "switching enabled"
            } else {
                "switching disabled"
            })
        }
    }
}

/// The cluster does not monitor a package in maintenance mode, so a dead service or a lost disk counts only when that mode ends. If the
/// package has such faults, this warns of each, and returns the node on which the package will fail.
fn failing_node(site: &Site, running: &Packages<'_>, package: &PackageConfig) -> Result<Option<String>, ControlError> {
    // Only a package that is in maintenance and fully started is checked; the Boolean is true after a partial start.
    let Some((node, false)) = running.maintenance_mode(package)? else {
        return Ok(None);
    };

    let (owner, _) = site.connect(&[&node]);
    let name = package.name.to_string();
    let mut faults = Vec::new();
    if let Some(Ok(Reply::Services { mut packages })) = owner.ask_all(&Request::Services).pop() {
        for service in packages.remove(&name).unwrap_or_default() {
            if service.status == ServiceStatus::Failed {
                faults.push(format!("service {} is down", service.name));
            }
        }
    }

    // Have the node check the disks of the package.
    let action = NodeRequest::Storage { package: name.clone() };
    if let Err(MemberError::Refused { why, .. }) = owner.tell_all(&Request::Package { action }) {
        faults.push(why);
    }
    for fault in &faults {
        super::warner(&TOOL)(&format!("package {name} will fail on {node}: {fault}"));
    }
    Ok((!faults.is_empty()).then_some(node))
}

/// Resets the restart counter of a service on `nodes`, or without any, on all nodes that run the package.
fn reset_restarts(
    site: &Site,
    running: &Packages<'_>,
    package: &PackageConfig,
    service: &str,
    nodes: &[String],
) -> Result<(), ControlError> {
    let name = package.name.to_string();
    let owners = running_on(&running.engine.state()?, &name);
    let missing = nodes.iter().find(|node| !owners.contains(node));
    if owners.is_empty() || missing.is_some() {
        let node = missing.cloned();
        return Err(ControlError::PackageHalted { package: name, node });
    }

    let chosen = if nodes.is_empty() { &owners } else { nodes };
    let action = NodeRequest::ResetRestarts {
        package: name,
        service: service.to_string(),
    };
    let connections = site.connect_all(&chosen.iter().map(String::as_str).collect::<Vec<_>>())?;
    Ok(connections.tell_all(&Request::Package { action })?)
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    super::with_role(&TOOL, args)?;
    if !options.preview.test {
        super::audit(&TOOL, args);
    }

    let site = Site::open(None)?;
    options.nodes.iter().try_for_each(|node| site.check_node(node))?;
    match (options.action.maintenance, options.nodes.len()) {
        (Some(Maintenance::On), 2..) => return Err(Fail::usage("'-m on' accepts at most one node")),
        (Some(Maintenance::Off), 1..) => return Err(Fail::usage("'-m off' does not accept a node")),
        _ => {}
    }

    let packages = site.packages(&options.packages)?;
    let member = site.running_member()?;
    let running = site.running_packages(&member);
    let mut failing = Vec::new();
    if options.action.maintenance == Some(Maintenance::Off) {
        for package in &packages {
            if let Some(node) = failing_node(&site, &running, package)? {
                failing.push((&package.name, node));
            }
        }
    }

    // Try the change on a copy of the cluster, together with the failures that will follow the end of the maintenance.
    let predict = || {
        Prediction::of(&site, &member, |simulation, copy| {
            let modified = packages
                .iter()
                .try_for_each(|package| modify(&site, copy, package, &options).map(drop));
            let failed = failing
                .iter()
                .map(|(package, node)| Ok(simulation.fail_package(package, node)?));
            errors([modified].into_iter().chain(failed))
        })
    };
    if options.preview.test {
        return predict()?.print(&TOOL);
    }

    let before = Running::of(&running.engine).map_err(ControlError::from)?;
    if !before.state.quorate {
        super::warner(&TOOL)(
            "this part of the cluster has no quorum: the change is lost if other nodes are running the cluster",
        );
    }
    if options.action.enable || options.action.maintenance == Some(Maintenance::Off) {
        // These changes can halt a package: enabling a node can move the package back to it, and the end of maintenance can fail it.
        protect_caller(&site.paths, || predict().map(Prediction::into_steps))?;
        super::record(&TOOL, args, super::Effect::Other, &options.packages, [&member]);
    }

    for package in &packages {
        let change = match &options.service {
            Some(service) => {
                reset_restarts(&site, &running, package, service, &options.nodes)?;
                "restart counter reset"
            }
            None => modify(&site, &running, package, &options)?,
        };
        if options.verbose {
            let nodes = match options.nodes.as_slice() {
                [] => String::new(),
                nodes => format!(" on {}", nodes.join(", ")),
            };
            stderr_line(&format!("{}: package {}: {change}{nodes}", TOOL.name, package.name));
        }
    }

    if options.action.enable {
        super::outcomes::report(&TOOL, &running, &packages, &before, START_TIMEOUT);
    }
    super::print("cmmodpkg: Completed successfully on all packages specified");
    Ok(Exit::Done)
}
