//! What all rules that apply to this host demand, whether or not they are due. No rule may undo what another one demands.

use std::rc::Rc;

use bstr::{BString, ByteSlice};

use super::database::Database;
use super::error::PackageError;
use super::plan::Step;
use super::rule::{PackageAction, PackageRule};
use super::system::PackageSystem;
use crate::reporting::event::ChangeKind;
use crate::{Job, Run};
use dsau_policy::Section;

pub(super) struct Demands(Vec<PackageRule>);

impl Demands {
    /// Invalid rules demand nothing. Neither do those whose classes a dry run cannot decide.
    pub fn of(run: &Run<'_>, system: PackageSystem) -> Demands {
        let query = &run.query;
        let rules = query
            .all_rules()
            .iter()
            .enumerate()
            .filter(|(_, rule)| rule.section == Section::Packages && rule.class.eval(&|name| query.has(name)))
            .map(|(number, rule)| Job {
                rule: Rc::clone(rule),
                id: (number, 0),
                object: query.expand(rule.promiser.as_bstr()),
                other: BString::default(),
            })
            .filter(|job| PackageSystem::of(query, job).is_ok_and(|own| own == system))
            .filter_map(|job| PackageRule::of(query, &job).ok());
        Demands(rules.collect())
    }

    /// Fails if a rule releases a package that another one holds.
    pub fn check_release(&self, rule: &PackageRule) -> Result<(), PackageError> {
        let is_holder = |other: &&PackageRule| other.hold == Some(true) && other.name == rule.name;
        match self.0.iter().find(is_holder) {
            Some(other) => Err(other.contradicted_by("release")),
            None => Ok(()),
        }
    }

    /// Fails if the steps would remove a wanted package, or change one that a rule holds.
    pub fn check(&self, database: &Database, steps: &[Step]) -> Result<(), PackageError> {
        for rule in &self.0 {
            if (rule.action == PackageAction::Install || rule.hold == Some(true)) && is_lost(database, rule, steps)? {
                return Err(rule.contradicted_by("remove"));
            }
            let changes = |step: &Step| step.kind == ChangeKind::Upgraded && step.name == rule.package();
            // A held package may be changed if its own rule wants a change: the rule is not met, or asks for the newest version. Otherwise
            // the rule is settled, and an upgrade contradicts it.
            let is_settled = || !rule.wants_newest() && rule.is_met(database);
            if rule.hold == Some(true) && steps.iter().any(changes) && is_settled() {
                return Err(rule.contradicted_by("change"));
            }
        }
        Ok(())
    }

    /// The first rule that would remove again what these steps install.
    pub fn remover(&self, database: &Database, steps: &[Step]) -> Result<Option<&PackageRule>, PackageError> {
        for rule in self.0.iter().filter(|rule| rule.action == PackageAction::Remove) {
            let installs = |step: &&Step| step.kind == ChangeKind::Installed && step.name == rule.name;
            if let Some(step) = steps.iter().find(installs)
                && rule.matches_version(database, step.version.as_bstr())?
            {
                return Ok(Some(rule));
            }
        }
        Ok(None)
    }
}

/// Whether the steps remove all packages that the name of a rule stands for.
fn is_lost(database: &Database, rule: &PackageRule, steps: &[Step]) -> Result<bool, PackageError> {
    if !steps.iter().any(Step::is_removal) {
        return Ok(false);
    }

    // If the rule names a virtual package and the steps also install something, they may replace one provider by another, so the package
    // does not count as lost.
    if !steps.iter().all(Step::is_removal) && rule.state(database)?.is_provided {
        return Ok(false);
    }

    let packages = database.packages_for(rule.name.as_bstr())?;
    for package in &packages {
        // A package may be installed for several architectures or in several versions, and each has a step of its own.
        let removals = steps
            .iter()
            .filter(|step| step.is_removal() && step.name == *package)
            .count();
        if removals == 0 || removals < database.installed(package.as_bstr(), false)?.versions.len() {
            return Ok(false);
        }
    }
    Ok(!packages.is_empty())
}
