//! `cmeval`: predicts what the cluster would do after a change of its state.

use std::path::PathBuf;

use clap::Args;

use super::Site;
use super::preview::{Prediction, errors};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::text::{FileError, read_file, read_lines};
use dsau_cluster::control::scenario::{self, Assumption};
use dsau_cluster::status::{self, Selection};

pub static TOOL: Tool = Tool {
    name: "cmeval",
    about: "Predict which packages would halt and start after a change of state",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Assume that this node fails
    #[arg(long, value_name = "NODE")]
    fail: Vec<String>,
    /// Also print the changes that are evaluated
    #[arg(short)]
    verbose: bool,
    /// Lines of 'cmviewcl -f line' with the assumed state
    #[arg(required_unless_present = "fail")]
    file: Option<PathBuf>,
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let site = Site::open(None)?;
    options.fail.iter().try_for_each(|node| site.check_node(node))?;
    let member = site.running_member()?;
    let detailed = true;
    let view = super::view::View::of(&site, detailed)?;

    // Collect the assumptions: the nodes of `--fail`, and the lines in which the file differs from the current state.
    let mut changes: Vec<Assumption> = options.fail.into_iter().map(Assumption::NodeFails).collect();
    if let Some(path) = &options.file {
        let failed = |error| Fail::new(Exit::Failed, error);
        let bytes = read_file(path).map_err(failed)?;
        let text = read_lines(&bytes).map_err(|error| failed(FileError::new(path, error.line(), &error)))?;
        let current = status::lines(&view.status, &Selection::default(), &view.details, &view.troubles);
        let parsed = scenario::parse(&String::from_utf8_lossy(&text), &current)
            .map_err(|error| failed(FileError::new(path, error.line, &error)))?;
        for line in &parsed.ignored {
            super::warner(&TOOL)(&format!(
                "{}:{line}: this attribute does not affect placement",
                path.display()
            ));
        }
        changes.extend(parsed.changes);
    }

    if options.verbose {
        for change in &changes {
            stderr_line(&format!("{}: assuming that {change}", TOOL.name));
        }
    }

    let votes = view
        .votes
        .ok_or_else(|| Fail::new(Exit::Failed, "cannot read the votes of the cluster"))?;
    let prediction = Prediction::of(&site, &member, |simulation, packages| {
        errors([scenario::evaluate(simulation, packages, &votes, &changes)])
    })?;
    let failing = changes.iter().filter_map(|change| match change {
        Assumption::NodeFails(node) => Some(node.as_str()),
        _ => None,
    });
    prediction.warn_of(&TOOL, &view.troubles, &Vec::from_iter(failing));
    prediction.print(&TOOL)
}
