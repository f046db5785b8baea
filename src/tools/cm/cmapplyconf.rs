//! `cmapplyconf`: puts cluster and package files in force.

use std::collections::BTreeSet;

use clap::Args;

use super::preview;
use super::probes::DiskProbe;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_cluster::control::{ChangeRequest, Proposal};

pub static TOOL: Tool = Tool {
    name: "cmapplyconf",
    about: "Check cluster and package files and apply them to all nodes",
    section: 8,
    place: InstallDir::Sbin,
    options: add_options,
    main,
};

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    files: super::Files,
    #[command(flatten)]
    _disks: DiskProbe,
    /// Do not ask before the configuration is changed
    #[arg(short)]
    force: bool,
    /// Confirm that NODE, which does not answer, is powered off and will not run the cluster with its old configuration
    #[arg(long, value_name = "NODE")]
    down: Vec<String>,
    /// Allow packages on nodes that cannot be fenced; two nodes may then write to the same disk
    #[arg(long)]
    unfenced: bool,
    /// Print progress messages
    #[arg(short)]
    verbose: bool,
}

fn add_options(command: clap::Command) -> clap::Command {
    Options::augment_args(command).mut_group("files", |files| files.required(true))
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    super::audit(&TOOL, args);
    dsau_base::log::init(c"cmapplyconf", ::log::LevelFilter::Warn);
    let paths = Paths::from_env();
    super::require_engine(&paths)?;

    let request = ChangeRequest {
        cluster: options.files.cluster()?,
        packages: options.files.packages()?,
        deleted: Vec::new(),
        down: options.down.clone(),
    };
    let refused = |error| super::refused(&TOOL, error);
    let proposal = Proposal::make(&request, &paths, &super::warner(&TOOL)).map_err(refused)?;

    // Packages on nodes that cannot be fenced are a risk: two nodes may write to one disk. Only `--unfenced` accepts that risk.
    if let Some(risk) = proposal.risk() {
        if options.unfenced {
            stderr_line(&format!("{}: warning: {risk}", TOOL.name))
        } else {
            let fail = Fail::new(Exit::Failed, risk);
            return Err(fail.hint("give each node a FENCE_AGENT, see cmclconf(5); use --unfenced to apply it anyway"));
        }
    }

    if !options.unfenced {
        super::warn_unfenced(&TOOL, &proposal);
    }

    // Show which packages the change would halt or start, and refuse it if it halts a package that this command depends on.
    let steps = preview::announce(&TOOL, &proposal, &paths);
    preview::protect_caller(&paths, || Ok(steps.clone()))?;
    if !options.force {
        let name = &proposal.nodes.name;
        // The question depends on whether a cluster file was given, and whether the cluster exists already.
        match (&request.cluster, &proposal.change.before) {
            (Some(_), None) => super::confirm(&format!("Create the cluster {name}"))?,
            (Some(_), Some(_)) => super::confirm(&format!("Modify the cluster configuration of {name}"))?,
            (None, _) => super::confirm(&format!("Modify the package configuration of cluster {name}"))?,
        }
    }

    if !steps.is_empty() {
        let running = proposal.survey.member(&proposal.nodes);
        let packages: BTreeSet<&String> = steps.iter().map(|step| &step.package).collect();
        super::record(&TOOL, args, super::Effect::Other, &Vec::from_iter(packages), running);
    }

    let absent = proposal
        .apply(&super::progress_printer(&TOOL, options.verbose))
        .map_err(refused)?;
    super::print("cmapplyconf: Completed the cluster configuration.");
    if !absent.is_empty() {
        super::print(&format!(
            "Unreachable nodes will be configured when they start: {}",
            absent.join(", ")
        ));
    }
    Ok(Exit::Done)
}
