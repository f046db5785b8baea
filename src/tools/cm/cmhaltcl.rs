//! `cmhaltcl`: halts the cluster.

use clap::Args;

use super::Site;
use super::members::{self, Purpose};
use super::preview::{Prediction, Preview, errors, protect_caller};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_cluster::control::{
    ControlError, Operation, Survey, confirm_halted, detach_cluster, halt_cluster, halt_packages, permit,
};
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
    let name = site.cluster.name.to_string();
    let force = options.force;
    // Try the halt on a copy of the cluster: check that it is permitted, and then halt all packages.
    let predict = |site: &Site, survey: &Survey, member: &Member| {
        Prediction::of(site, member, |_, copy| {
            let permitted = permit(Operation::HaltCluster { name: &name, force }, survey);
            let halt = |running| halt_packages(&copy.engine, running, None, &|_| {}).map(drop);
            errors([permitted.and_then(|()| survey.running.iter().try_for_each(halt))])
        })
    };
    if options.preview.test {
        let survey = site.survey()?;
        return predict(&site, &survey, &site.running_member()?)?.print(&TOOL);
    }

    let (nodes, failed) = members::connect(&mut site, Purpose::Halt)?;
    let survey = Survey::of(&nodes)?;
    let say = super::progress_printer(&TOOL, options.verbose);
    // There is such a member only if the cluster runs on some node. Detached packages keep running, so they cannot harm the caller.
    if let Some(member) = survey.member(&nodes) {
        if !options.detach {
            protect_caller(&site.paths, || {
                predict(&site, &survey, member).map(Prediction::into_steps)
            })?;
        }
        let names: Vec<&String> = nodes.members.iter().map(|member| &member.name).collect();
        super::record(&TOOL, args, super::Effect::HaltsCluster, &names, &nodes.members);
    }

    let halted = if options.detach {
        detach_cluster(&nodes, &survey, &site.cluster, &say)
    } else {
        halt_cluster(&nodes, &survey, force, &say)
    };
    // If the halt has failed because of unreachable nodes, also say why the connections with them have failed.
    if let Err(ControlError::Unreachable(_)) = halted {
        for error in &failed {
            super::warner(&TOOL)(&error.to_string());
        }
    }
    halted?;
    confirm_halted(&survey, &site.cluster, &site.paths)?;
    super::print("cmhaltcl: Cluster successfully halted.");
    Ok(Exit::Done)
}
