//! `cmrunpkg`: runs halted packages, or with `--move`, moves running ones to another node.
//!
//! A package is a service with its disks and addresses. While its *switching* is enabled, the cluster may start it on another node.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use nix::sys::signal::{SigSet, Signal};

use super::Site;
use super::preview::{Prediction, Preview, errors, protect_caller};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_cluster::control::{ControlError, Packages, Running, check_start};
use dsau_cluster::engine::running_on;
use dsau_cluster::model::{PackageConfig, PackageType};
use dsau_cluster::node::Member;
use dsau_cluster::node::protocol::Request;
use dsau_cluster::package::NodeRequest;

pub static TOOL: Tool = Tool {
    name: "cmrunpkg",
    about: "Run halted packages on a node",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

/// How long `--move` observes the packages after their start.
const OBSERVATION: Duration = Duration::from_secs(15);

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    preview: Preview,
    /// Let the failover policy select the node
    #[arg(short = 'a', conflicts_with = "nodes")]
    automatic: bool,
    /// Halt the packages where they run, start them on the node, and enable their switching
    #[arg(long = "move", conflicts_with_all = ["automatic", "last_module", "excluded"])]
    moves: bool,
    /// In maintenance mode: start the modules only up to this one
    #[arg(short = 'm', value_name = "MODULE", conflicts_with = "test")]
    last_module: Option<String>,
    /// In maintenance mode: skip this module
    #[arg(short = 'e', value_name = "MODULE", conflicts_with = "test")]
    excluded: Vec<String>,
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

/// Checks that `-m` and `-e` name modules of a package in maintenance mode.
fn check_modules(running: &Packages<'_>, package: &PackageConfig, options: &Options) -> Result<(), Fail> {
    let name = &package.name;
    let modules = package.operation_modules();
    for module in options.last_module.iter().chain(&options.excluded) {
        if !package.is_modular() {
            return Err(Fail::new(
                Exit::Failed,
                format!("package {name} is not a modular package"),
            ));
        }
        if !modules.contains(module) {
            let fail = Fail::new(Exit::Failed, format!("package {name} has no module {module}"));
            return Err(fail.hint(format!("its modules are {}", modules.join(", "))));
        }
        super::require_maintenance(running, package)?;
    }
    Ok(())
}

/// Refuses a start while another node uses a disk of the package.
fn check_disks(site: &Site, running: &Packages<'_>, package: &PackageConfig, node: &str) -> Result<(), ControlError> {
    let state = running.engine.state()?;
    // A lost node (offline, but expected to be up) is not asked, because the connection may take long to fail. A node that was halted
    // on purpose is asked: it may have the disk mounted.
    let should_ask = |name: &str| state.node(name).is_none_or(|node| node.online || !node.expected_up);
    let mut check = check_start(running.config, package, node, should_ask, &site.paths)?;
    // A halted node may be switched off, so it causes no warning if it does not answer.
    check
        .unchecked
        .retain(|name| state.node(name).is_some_and(|node| node.online || node.pending));
    for warning in check.warnings() {
        stderr_line(&format!("cmrunpkg: warning: {warning}"));
    }

    if let Some(conflict) = check.conflict {
        return Err(ControlError::NotEligible {
            package: package.name.to_string(),
            node: node.to_string(),
            why: format!("{conflict}; {}", conflict.hint),
        });
    }
    Ok(())
}

/// Starts a package on `node`. In maintenance mode, `-m` and `-e` start only some of its modules (a partial start), and a later call
/// can start more of them while the package is up.
fn run(
    site: &Site,
    running: &Packages<'_>,
    package: &PackageConfig,
    node: &str,
    options: &Options,
) -> Result<(), ControlError> {
    check_disks(site, running, package, node)?;
    let partial = options.last_module.is_some() || !options.excluded.is_empty();

    // It is an ordinary start, unless the package is in maintenance on this node, and this start or the previous one is partial.
    let was_partial = match running.maintenance_mode(package)? {
        Some((maintenance_node, was_partial)) if maintenance_node == node && (partial || was_partial) => was_partial,
        _ => return running.run(package, node),
    };
    let is_up = !running_on(&running.engine.state()?, &package.name).is_empty();
    // A package that runs completely has no further modules to start.
    if is_up && !was_partial {
        return running.run(package, node);
    }

    // Tell the node which modules are to run. Only a package that is down needs a start by the cluster as well.
    let action = NodeRequest::Partial {
        package: package.name.to_string(),
        up_to: options.last_module.clone(),
        exclude: options.excluded.clone(),
    };
    site.connect_all(&[node])?.tell_all(&Request::Package { action })?;
    running.set_partial(package, node, partial)?;
    if is_up { Ok(()) } else { running.run(package, node) }
}

/// Halts the packages that run elsewhere, starts them on `node`, and enables their switching. `packages` are in the order of their
/// halts; they start in the reverse order.
fn relocate(cluster: &Packages<'_>, packages: &[&PackageConfig], node: &str, say: &dyn Fn(&str)) -> Vec<ControlError> {
    let halt_and_run = || {
        let state = cluster.engine.state()?;
        // `state` is not read again, so in both loops `owner` is the node that ran the package before the move.
        let owner = |package: &PackageConfig| running_on(&state, &package.name).pop();
        let moving = packages
            .iter()
            .filter(|package| owner(package).as_deref() != Some(node));
        for package in moving.clone().filter(|package| owner(package).is_some()) {
            say(&format!("Halting package {}", package.name));
            cluster.halt(package, &[])?;
        }
        moving.rev().try_for_each(|package| {
            say(&format!("Running package {} on node {node}", package.name));
            cluster.run(package, node)
        })
    };
    let moved = halt_and_run();
    // Switching is enabled also after a failure, so that the packages start wherever they can.
    let enabled = packages.iter().rev().map(|package| cluster.switch(package, &[], true));
    errors([moved].into_iter().chain(enabled))
}

/// Refuses a node that could not run the packages, and warns of what else it lacks.
fn check_target(site: &Site, running: &Packages<'_>, packages: &[&PackageConfig], node: &str) -> Result<(), Fail> {
    // A trouble without a package is only a warning. One about a moving package on this node refuses the move, unless it is advisory.
    let mut troubles = super::view::check_target(site, &running.engine, node)?;
    for trouble in troubles.iter().filter(|trouble| trouble.package.is_none()) {
        super::warner(&TOOL)(&trouble.what);
    }

    troubles.retain(|trouble| packages.iter().any(|package| trouble.is_about(node, &package.name)));
    if let Some(fatal) = troubles.iter().find(|trouble| !trouble.is_advisory) {
        return Err(Fail::new(Exit::Failed, "nothing was moved")
            .because(&fatal.what)
            .hint(&fatal.hint));
    }
    for trouble in &troubles {
        super::warner(&TOOL)(&trouble.what);
    }
    Ok(())
}

/// Keeps signals from ending a move halfway, which would leave the packages down, or without switching. Handlers that do nothing
/// protect this process. Blocking the signals protects the programs that it starts from now on, which get Control-C too.
fn ignore_interruptions() -> io::Result<()> {
    let signals = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP];
    for signal in signals {
        signal_hook::flag::register(signal as i32, Arc::default())?;
    }
    Ok(SigSet::from_iter(signals).thread_block()?)
}

fn move_packages(
    site: &Site,
    member: &Member,
    packages: Vec<&PackageConfig>,
    options: &Options,
    args: &super::Args,
) -> Result<Exit, Fail> {
    if let Some(package) = packages.iter().find(|package| package.kind != PackageType::Failover) {
        return Err(Fail::new(
            Exit::Failed,
            format!("package {} cannot move: it is not a failover package", package.name),
        ));
    }

    let running = site.running_packages(member);
    let node = options.nodes.first().unwrap_or(&site.here);
    let packages = running.halt_order(packages)?;

    // Try the move on a copy of the cluster, and refuse it if a package would not stay on the node.
    let prediction = Prediction::of(site, member, |_, copy| relocate(copy, &packages, node, &|_| {}))?.succeeds()?;
    for PackageConfig { name, .. } in &packages {
        if let Some(last) = prediction.last_start(name).filter(|last| last != node) {
            return Err(Fail::new(Exit::Failed, "nothing was moved")
                .because(format!(
                    "package {name} would move on to {last} as soon as its switching is enabled"
                ))
                .hint(format!(
                    "set 'failback_policy manual' in its file, or first run 'cmmodpkg -d -n {last} {name}'"
                )));
        }
    }

    check_target(site, &running, &packages, node)?;
    if options.preview.test {
        return prediction.print(&TOOL);
    }
    protect_caller(&site.paths, || Ok(prediction.into_steps()))?;
    ignore_interruptions().map_err(|error| Fail::new(Exit::Failed, "cannot handle signals").because(error))?;

    // Connect again: the ssh of the earlier connection was started before the signals were blocked.
    let member = &site.running_member()?;
    let running = site.running_packages(member);
    let before = Running::of(&running.engine).map_err(ControlError::from)?;
    super::record(&TOOL, args, super::Effect::Other, &options.packages, [member]);

    let errors = relocate(&running, &packages, node, &super::print);
    errors.iter().for_each(super::report);
    let failed = super::outcomes::report(&TOOL, &running, &packages, &before, OBSERVATION);
    let state = running.engine.state().map_err(ControlError::from)?;
    let has_arrived = |package: &&PackageConfig| running_on(&state, &package.name).contains(node);
    if !errors.is_empty() || !failed.is_empty() || !packages.iter().all(has_arrived) {
        return Err(Fail::new(Exit::Failed, format!("the move to {node} has failed")));
    }
    super::print("cmrunpkg: All specified packages are running");
    Ok(Exit::Done)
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
        return Err(Fail::usage("a failover package runs on one node: specify -n only once"));
    }

    let member = site.running_member()?;
    if options.moves {
        return move_packages(&site, &member, packages, &options, args);
    }

    let running = site.running_packages(&member);
    packages
        .iter()
        .try_for_each(|package| check_modules(&running, package, &options))?;

    // Try the starts on a copy of the cluster. The disks are checked on the real one.
    let predict = || {
        Prediction::of(&site, &member, |_, copy| {
            let mut results = Vec::new();
            for package in &packages {
                match choose_nodes(&site, copy, package, &options) {
                    Ok(nodes) => {
                        for node in &nodes {
                            let checked = check_disks(&site, &running, package, node);
                            results.push(checked.and_then(|()| copy.run(package, node)));
                        }
                    }
                    Err(error) => results.push(Err(error)),
                }
            }
            errors(results)
        })
    };
    if options.preview.test {
        return predict()?.print(&TOOL);
    }

    // A package with a higher priority can displace others.
    protect_caller(&site.paths, || predict().map(Prediction::into_steps))?;
    super::record(&TOOL, args, super::Effect::Other, &options.packages, [&member]);
    let mut failed = false;
    for package in packages {
        let name = &package.name;
        for node in &choose_nodes(&site, &running, package, &options)? {
            super::print(&format!("Running package {name} on node {node}"));
            match run(&site, &running, package, node, &options) {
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
                    "{}: {name} will not fail over until you run 'cmmodpkg -e {name}'",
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
