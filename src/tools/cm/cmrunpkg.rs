//! `cmrunpkg`: runs halted packages.

use clap::Args;

use super::Site;
use super::preview::{Prediction, Preview, errors, protect_caller};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_cluster::control::{ControlError, Packages};
use dsau_cluster::model::{PackageConfig, PackageType};

/// See cmrunpkg(8).
pub static TOOL: Tool = Tool {
    name: "cmrunpkg",
    section: 8,
    place: InstallDir::Sbin,
    command,
    main,
};

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    preview: Preview,
    /// Let the failover policy select the node
    #[arg(short = 'a', conflicts_with = "nodes")]
    automatic: bool,
    /// Also print the log file of each package, and whether its switching is disabled
    #[arg(short)]
    verbose: bool,
    /// The node; the default is this node, or all nodes of a MULTI_NODE package
    #[arg(short = 'n', value_name = "NODE")]
    nodes: Vec<String>,
    /// The packages
    #[arg(value_name = "PACKAGE", required = true)]
    packages: Vec<String>,
}

fn command() -> clap::Command {
    Options::augment_args(crate::tools::base("cmrunpkg", "Run halted packages on a node"))
}

/// The nodes on which a package is to be started.
fn choose_nodes(
    site: &Site,
    running: &Packages<'_>,
    package: &PackageConfig,
    options: &Options,
) -> Result<Vec<String>, ControlError> {
    if !options.nodes.is_empty() {
        return Ok(options.nodes.clone());
    }
    if package.kind != PackageType::Failover {
        return running.halted_nodes(package);
    }
    Ok(vec![match running.maintenance_mode(package)? {
        Some((node, _)) => node,
        None if options.automatic => running.preferred_node(package, &site.paths)?,
        None => site.here.clone(),
    }])
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    super::with_role(&TOOL, args)?;
    if !options.preview.test {
        super::audit(&TOOL, args);
    }
    let site = Site::open(None)?;
    options.nodes.iter().try_for_each(|node| site.check_node(node))?;
    let packages = site.packages(&options.packages)?;
    if options.nodes.len() > 1 && packages.iter().any(|package| package.kind == PackageType::Failover) {
        return Err(Fail::usage("a failover package runs on one node: give -n once"));
    }
    let member = site.running_member()?;
    let running = site.running_packages(&member);
    let predict = || {
        Prediction::of(&site, &member, |_, copy| {
            let run = |package: &&PackageConfig| match choose_nodes(&site, copy, package, &options) {
                Ok(nodes) => errors(nodes.iter().map(|node| copy.run(package, node))),
                Err(error) => vec![error],
            };
            packages.iter().flat_map(run).collect()
        })
    };
    if options.preview.test {
        return predict()?.print(&TOOL);
    }
    // A package with a higher priority can displace others.
    protect_caller(&site.paths, || predict().map(Prediction::into_steps))?;
    super::record(&TOOL, args, &options.packages, [&member]);
    let mut failed = false;
    for package in packages {
        let name = &package.name;
        for node in &choose_nodes(&site, &running, package, &options)? {
            super::print(&format!("Running package {name} on node {node}"));
            match running.run(package, node) {
                Ok(()) => super::print(&format!("Successfully started package {name} on node {node}")),
                Err(error) => {
                    failed = true;
                    super::report(&error);
                }
            }
        }
        if options.verbose {
            stderr_line(&format!(
                "{}: the log of {name} is {}",
                TOOL.name,
                package.log_file().display()
            ));
            if running
                .engine
                .switching_disabled()
                .is_ok_and(|disabled| disabled.contains(name.as_str()))
            {
                stderr_line(&format!(
                    "{}: {name} does not fail over until 'cmmodpkg -e {name}'",
                    TOOL.name
                ));
            }
        }
    }
    if failed {
        return Err(Fail::new(
            Exit::Failed,
            "Unable to start some package or package instances",
        ));
    }
    super::print("cmrunpkg: All specified packages are running");
    Ok(Exit::Done)
}
