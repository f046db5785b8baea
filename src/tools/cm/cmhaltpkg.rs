//! `cmhaltpkg`: halts running packages.

use clap::Args;

use super::Site;
use super::preview::{Prediction, Preview, errors, protect_caller};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};

pub static TOOL: Tool = Tool {
    name: "cmhaltpkg",
    about: "Halt running packages and disable their switching",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    preview: Preview,
    /// Also halt the packages that depend on these
    #[arg(short = 'a')]
    dependents: bool,
    /// Halt packages that are in maintenance mode; fail for others
    #[arg(short = 's')]
    maintenance: bool,
    /// Also print the log file of each package
    #[arg(short)]
    verbose: bool,
    /// Halt a package only if it runs on this node; of a MULTI_NODE package, only the instance there
    #[arg(short = 'n', value_name = "NODE")]
    nodes: Vec<String>,
    /// The packages
    #[arg(value_name = "PACKAGE", required = true)]
    packages: Vec<String>,
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    super::with_role(&TOOL, args)?;
    if !options.preview.test {
        super::audit(&TOOL, args);
    }

    let site = Site::open(None)?;
    let nodes = options.nodes;
    nodes.iter().try_for_each(|node| site.check_node(node))?;
    let mut packages = site.packages(&options.packages)?;
    let member = site.running_member()?;
    let running = site.running_packages(&member);
    if options.maintenance {
        for package in &packages {
            super::require_maintenance(&running, package)?;
        }
    }
    if options.dependents {
        packages = running.with_dependents(packages)?;
    }

    let packages = running.halt_order(packages)?;
    let predict = || {
        Prediction::of(&site, &member, |_, copy| {
            errors(packages.iter().map(|package| copy.halt(package, &nodes)))
        })
    };
    if options.preview.test {
        return predict()?.print(&TOOL);
    }
    protect_caller(&site.paths, || predict().map(Prediction::into_steps))?;

    let names: Vec<_> = packages.iter().map(|package| &package.name).collect();
    super::record(&TOOL, args, super::Effect::Other, &names, [&member]);

    let mut failed = false;
    for package in packages {
        let name = &package.name;
        super::print(&format!("Halting package {name}"));
        match running.halt(package, &nodes) {
            Ok(()) => {
                super::print(&format!("Successfully halted package {name}"));
                if options.verbose {
                    let log = package.log_file();
                    stderr_line(&format!(
                        "{}: {name} stays down until you run cmrunpkg or 'cmmodpkg -e'; its log is {}",
                        TOOL.name,
                        log.display()
                    ));
                }
            }
            Err(error) => {
                failed = true;
                super::report(&error);
            }
        }
    }

    if failed {
        return Err(Fail::new(
            Exit::Failed,
            "Unable to halt some package or package instances",
        ));
    }
    super::print("cmhaltpkg: Completed successfully on all packages specified");
    Ok(Exit::Done)
}
