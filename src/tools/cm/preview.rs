//! Tries a command on a copy of Pacemaker's configuration and state (the CIB), to predict which packages would halt and start.
//!
//! `-t` prints that prediction. It also protects the caller: a session that uses the address or the disk of a package would end when
//! that package halts.

use std::collections::BTreeMap;

use super::Site;
use super::view::View;
use crate::tools::Tool;
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_cluster::control::{Caller, ControlError, Packages, Proposal, preview_start};
use dsau_cluster::engine::{Engine, Simulation, Step, StepKind};
use dsau_cluster::local_node::this_node;
use dsau_cluster::model::PackageType;
use dsau_cluster::node::Member;
use dsau_cluster::package;
use dsau_cluster::plan::Detached;
use dsau_cluster::troubles::Trouble;

// A doc comment would replace the one of the tool.
#[derive(clap::Args)]
pub(super) struct Preview {
    /// Print which packages would halt and start, and change nothing
    #[arg(short = 't')]
    pub test: bool,
}

/// What a command would do.
pub(super) struct Prediction {
    steps: Vec<Step>,
    /// The errors that the command would report. There can be several, because a command may continue after an error.
    errors: Vec<ControlError>,
}

impl Prediction {
    /// Runs `command` on a copy of this CIB.
    fn of_cib(
        site: &Site,
        cib: &str,
        command: impl FnOnce(&Simulation, &Packages<'_>) -> Vec<ControlError>,
    ) -> Result<Prediction, ControlError> {
        let simulation = Simulation::new(cib, &site.paths)?;
        let errors = command(&simulation, &site.running_packages(&simulation));
        let steps = simulation.finish()?;
        Ok(Prediction { steps, errors })
    }

    /// Runs `command` on a copy of the running cluster.
    pub fn of(
        site: &Site,
        member: &Member,
        command: impl FnOnce(&Simulation, &Packages<'_>) -> Vec<ControlError>,
    ) -> Result<Prediction, ControlError> {
        Prediction::of_cib(site, &Engine::new(member).cib()?, command)
    }

    /// Leaves out the starts of packages that are detached, which means that they still run without the cluster. A failover package
    /// then needs no start at all; a package that runs on several nodes needs none on those where it is detached.
    pub fn without(mut self, site: &Site, detached: &Detached) -> Prediction {
        let is_detached = |step: &Step| {
            let is_failover = site
                .packages
                .iter()
                .any(|package| *package.name == step.package && package.kind == PackageType::Failover);
            detached
                .get(&step.package)
                .is_some_and(|nodes| is_failover || nodes.contains(&step.node))
        };
        self.steps.retain(|step| !is_detached(step));
        self
    }

    /// Warns of the packages that would stay down. The simulation assumes that every start succeeds, so this also warns of starts on
    /// nodes that are not ready for them.
    pub fn warn_of_risks(self, tool: &'static Tool, site: &Site) -> Result<Prediction, Fail> {
        let detailed = true;
        self.warn_of(tool, &View::of(site, detailed)?.troubles, &[]);
        let failover = site
            .packages
            .iter()
            .filter(|package| package.kind == PackageType::Failover);
        for name in failover.map(|package| package.name.as_str()) {
            let last_step = self.steps.iter().rfind(|step| step.package == name);
            if last_step.is_some_and(|step| step.kind != StepKind::Starting) {
                super::warner(tool)(&format!("package {name} would not start on another node"));
            }
        }
        Ok(self)
    }

    /// Prints those of `troubles` that concern a predicted start, or a node that is assumed to fail (`failing`).
    pub fn warn_of(&self, tool: &'static Tool, troubles: &[Trouble], failing: &[&str]) {
        let is_relevant = |trouble: &&Trouble| match (&trouble.node, &trouble.package) {
            (Some(node), Some(package)) => self
                .steps
                .iter()
                .filter(|step| step.kind == StepKind::Starting)
                .any(|step| step.node == *node && step.package == *package),
            (node, _) => node.as_deref().is_some_and(|node| failing.contains(&node)),
        };
        for trouble in troubles.iter().filter(is_relevant) {
            super::warner(tool)(&trouble.what);
        }
    }

    /// Returns the prediction if the command would succeed, and otherwise its first error.
    pub fn succeeds(mut self) -> Result<Prediction, ControlError> {
        if self.errors.is_empty() {
            Ok(self)
        } else {
            Err(self.errors.remove(0))
        }
    }

    /// The node on which the package would start last.
    pub fn last_start(&self, package: &str) -> Option<&str> {
        self.steps
            .iter()
            .rfind(|step| step.package == package && step.kind == StepKind::Starting)
            .map(|step| step.node.as_str())
    }

    /// The actions on packages, in order.
    pub fn into_steps(self) -> Vec<Step> {
        self.steps
    }

    /// Prints the prediction as the result of `-t`.
    pub fn print(self, tool: &Tool) -> Result<Exit, Fail> {
        for step in &self.steps {
            super::print(&step.to_string());
        }
        if !self.errors.is_empty() {
            self.errors.iter().for_each(super::report);
            return Err(Fail::new(Exit::Failed, "the command would fail"));
        }
        super::print(&format!("{}: Command preview completed successfully", tool.name));
        Ok(Exit::Done)
    }
}

/// What a halted cluster would do if these nodes started.
pub(super) fn cold_start(site: &Site, nodes: &[&str]) -> Result<Prediction, ControlError> {
    let cib = dsau_cluster::plan::cib(&site.cluster, &site.packages, &site.applied);
    Prediction::of_cib(site, &cib, |simulation, _| errors([preview_start(simulation, nodes)]))
}

/// The errors among results.
pub(super) fn errors<T>(results: impl IntoIterator<Item = Result<T, ControlError>>) -> Vec<ControlError> {
    results.into_iter().filter_map(Result::err).collect()
}

/// Refuses a command that would halt a package on which its caller depends. `predict` runs only if the caller depends on any.
pub(super) fn protect_caller(
    paths: &Paths,
    predict: impl FnOnce() -> Result<Vec<Step>, ControlError>,
) -> Result<(), Fail> {
    let packages = package::running_services(paths).into_keys();
    let caller = std::cell::LazyCell::new(Caller::current);
    let dependency = |name: String| {
        let holdings = package::holdings(paths, &name);
        Some((name, caller.dependency(&holdings.mount_points, &holdings.addresses)?))
    };
    // The packages on this node that the caller depends on, each with the reason.
    let used: BTreeMap<_, _> = packages.filter_map(dependency).collect();
    if used.is_empty() {
        return Ok(());
    }

    let here = this_node();
    let steps = predict()?;
    let mut halted = steps
        .iter()
        .filter(|step| step.kind == StepKind::Halting && step.node == here);
    match halted.find_map(|step| used.get_key_value(&step.package)) {
        None => Ok(()),
        Some((package, dependency)) => {
            let what = format!("nothing was changed, because halting package {package} would end this session");
            Err(Fail::new(Exit::Failed, what)
                .because(dependency)
                .hint(dependency.hint(&here)))
        }
    }
}

/// Prints which packages a change of the configuration would halt or start, and returns these steps.
pub(super) fn announce(tool: &'static Tool, proposal: &Proposal, paths: &Paths) -> Vec<Step> {
    let steps = proposal
        .change
        .preview(&proposal.nodes, &proposal.survey, paths)
        .unwrap_or_else(|error| {
            super::warner(tool)(&format!("cannot predict whether packages will move: {error}"));
            Vec::new()
        });
    for sentence in describe(&steps) {
        super::print(&sentence);
    }
    steps
}

/// One sentence for each package that the steps affect.
fn describe(steps: &[Step]) -> Vec<String> {
    // For each package: the nodes on which it halts, and those on which it starts.
    // A halt on a node where the package has just started cancels that start, if the package has already halted elsewhere.
    let mut packages: BTreeMap<&str, (Vec<&str>, Vec<&str>)> = BTreeMap::new();
    for step in steps {
        let (halted, started) = packages.entry(&step.package).or_default();
        if step.kind == StepKind::Starting {
            started.push(&step.node);
        } else if let Some(position) = started.iter().position(|node| *node == step.node && !halted.is_empty()) {
            // The package only passes through this node on its way to another.
            started.remove(position);
        } else {
            halted.push(&step.node);
        }
    }

    let sentence = |(package, (halted, started)): (&str, (Vec<&str>, Vec<&str>))| {
        let from = halted.join(", ");
        let to = started.join(", ");
        match (halted.is_empty(), started.is_empty()) {
            (true, _) => format!("Package {package} will start on {to}."),
            (_, true) => format!("Package {package} will halt on {from}."),
            _ if from == to => format!("Package {package} will restart on {to}."),
            _ => format!("Package {package} will move from {from} to {to}."),
        }
    };
    packages.into_iter().map(sentence).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_summarized_by_package() {
        use StepKind::{Halting, Starting};
        let steps = [
            ("web", "n1", Halting),
            ("db", "n2", Halting),
            ("old", "n3", Halting),
            ("db", "n2", Starting),
            ("web", "n3", Starting),
            ("new", "n1", Starting),
        ];
        let steps = steps.map(|(package, node, kind)| Step {
            package: package.into(),
            node: node.into(),
            kind,
        });

        let expected = [
            "Package db will restart on n2.",
            "Package new will start on n1.",
            "Package old will halt on n3.",
            "Package web will move from n1 to n3.",
        ];
        assert_eq!(describe(&steps), expected);
    }
}
