//! The findings of a site as one list. On a strict site, this is where warnings become errors.

use std::collections::{BTreeMap, BTreeSet};

use crate::allow::Allowance;
use crate::host::Host;
use crate::problem::{SiteFinding, possible_error, site_error};
use crate::purpose::Purpose;
use crate::roles::UNUSED_ROLE;
use crate::{Site, unusable};
use dsau_policy::data::{TEMPLATE_SUFFIX, ValueNames};
use dsau_policy::{Finding, PolicyError, Pos, Program, STRICT_SITE, Severity};

/// Checks that can report the same cause at the same place. The first one that does is shown.
const OVERLAPPING: &[&str] = &[
    "removed-value",
    "site-error",
    "helper-arguments",
    "unknown-helper",
    "jinja-syntax",
    "missing-source",
    "unset-variable",
    "unknown-name",
    "possible-error",
    "contradiction",
    "edited-copy",
    "made-and-removed",
];

/// Findings by their place, check and message, so that equal findings of several hosts are merged.
#[derive(Default)]
struct Problems(BTreeMap<(Pos, &'static str, String), SiteFinding>);

impl Problems {
    fn add(&mut self, findings: impl IntoIterator<Item = Finding>, hosts: &[String]) {
        for finding in findings {
            let key = (finding.what.pos.clone(), finding.check, finding.what.message.clone());
            let problem = self.0.entry(key).or_insert(SiteFinding {
                finding,
                hosts: Vec::new(),
            });
            problem.hosts.extend_from_slice(hosts);
        }
    }
}

impl Site {
    /// Errors first, and otherwise in the order of their places.
    pub fn findings(&self, purpose: Purpose<'_>) -> Vec<SiteFinding> {
        let mut all = Problems::default();
        let errors = self
            .tree
            .errors()
            .into_iter()
            .chain(self.undecided_strict())
            .chain(self.invalid_adoptions())
            .chain(self.download_errors());
        all.add(errors.map(site_error), &[]);
        if purpose.is_without_master() {
            all.add(self.tree.doubled_secrets.iter().cloned().map(site_error), &[]);
        }
        all.add(self.tree.empty_secrets.clone(), &[]);
        all.add(self.tree.allowances.iter().filter_map(Allowance::unknown_check), &[]);

        // The other checks need readable files: what a broken file defines would seem to be missing everywhere.
        let hosts = Vec::from_iter(self.representatives());
        let is_readable = self.judge_hosts(&hosts, &mut all);
        if is_readable {
            if let Purpose::Push { harmless, .. } = purpose {
                self.tree.skip_beginnings(harmless);
            }
            self.tree.read_beginnings();

            match purpose {
                Purpose::Check | Purpose::FirstPush => self.judge_unlisted_master(&mut all),
                Purpose::Push { former, .. } => self.find_removed_values(former.values, &mut all),
                Purpose::Rollback => {}
            }
            for (finding, hosts) in self.unusable_files(purpose.former()) {
                all.add([finding], hosts);
            }
            for (host, names) in hosts.into_iter().zip(self.kinds()) {
                all.add(host.reliances_on_commands(), names);
                all.add(host.release_findings(), names);
            }
            all.add(self.common_findings(purpose), &[]);
            if !matches!(purpose, Purpose::Rollback) {
                for (finding, hosts) in self.habits() {
                    all.add([finding], hosts);
                }
            }
        }

        all.add(self.role_findings(purpose), &[]);
        self.report(all, purpose)
    }

    /// Drops the allowed and the repeated findings, settles the severities, and sorts the rest.
    fn report(&self, problems: Problems, purpose: Purpose<'_>) -> Vec<SiteFinding> {
        let mut all = Vec::from_iter(problems.0.into_values());
        all.retain(|one| !(one.can_be_allowed() && self.allows(one.finding.check, &one.finding.what.pos)));
        let mut all = without_repeats(all);
        if let Some(former) = purpose.former()
            && self.outline.site_rules().reports_habits
        {
            self.raise_new_habits(&mut all, former);
        }

        let refuses_warnings =
            self.outline.site_rules().refuses_likely_mistakes && !matches!(purpose, Purpose::Rollback);
        for SiteFinding { finding, hosts } in &mut all {
            if refuses_warnings && finding.severity == Severity::Warning && !self.stays_warning(finding) {
                finding.severity = Severity::Error;
            }
            hosts.sort();
            hosts.dedup();
        }
        all.sort_by_key(|one| one.finding.severity);
        all
    }

    /// Whether a warning is not raised to an error on a strict site.
    fn stays_warning(&self, finding: &Finding) -> bool {
        // A site is often written before all its hosts exist. A released role may have habits.
        if ["empty-group", UNUSED_ROLE].contains(&finding.check) || finding.is_habit() {
            return true;
        }
        // A strict site may be older than the advisory checks and those of `unusable`, and must still be accepted, so their findings
        // stay warnings. A finding in a role is raised, because no released role can have one that its release accepted. A new check
        // that such a role can fail must be exempted above.
        let is_lenient = finding.is_advisory() || unusable::CHECKS.contains(&finding.check);
        is_lenient && self.tree.role_path(finding.what.pos.file.as_bytes()).is_none()
    }

    /// Whether a comment allows the findings of a check at this place.
    pub fn allows(&self, check: &str, pos: &Pos) -> bool {
        self.tree
            .allowances
            .iter()
            .any(|allowance| allowance.covers(check, pos))
    }

    fn invalid_adoptions(&self) -> Vec<PolicyError> {
        let mut errors = self.outline.invalid_adoptions();
        for error in &mut errors {
            error.pos.file = format!("inputs/{}", error.pos.file).into();
        }
        errors
    }

    fn undecided_strict(&self) -> Option<PolicyError> {
        let pos = self.outline.undecided_strict()?;
        let pos = Pos {
            file: format!("inputs/{}", pos.file).into(),
            ..*pos
        };
        let hint = "set it to on or off under 'control: any::' in cf.main";
        Some(
            PolicyError::new(&pos, format!("{STRICT_SITE} must be the same for all hosts"))
                .with_hint(Some(hint.into())),
        )
    }

    /// Adds the findings of each kind of host to `all`. `hosts` are the representatives. Returns whether all hosts can read their policy
    /// and values.
    fn judge_hosts(&self, hosts: &[Host<'_>], all: &mut Problems) -> bool {
        let verdicts = Vec::from_iter(hosts.iter().map(Host::judge).zip(self.kinds()));
        // A doubt is a finding under a class that the host only may have. It is dropped if the same check passes for another host.
        let passed: BTreeSet<_> = verdicts.iter().flat_map(|(verdict, _)| &verdict.passed).collect();
        for (verdict, names) in &verdicts {
            let doubts = verdict
                .doubts
                .iter()
                .filter(|(subject, _)| !passed.contains(subject))
                .map(|(_, finding)| finding);
            all.add(verdict.findings.iter().chain(doubts).cloned(), names);
        }
        verdicts.iter().all(|(verdict, _)| !verdict.is_broken)
    }

    /// Judges the master as a host. Its errors become warnings, because `policyhost` may also be the name of a cluster package.
    fn judge_unlisted_master(&self, all: &mut Problems) {
        let Some(master) = self.unlisted_master.clone() else {
            return;
        };
        let findings = Host::exact(self, &master).judge().findings.into_iter();
        let softened = |finding: Finding| match finding.severity {
            Severity::Error => possible_error(finding.what),
            _ => finding,
        };
        all.add(findings.map(softened), &[master]);
    }

    /// Finds the references to values that a host had in the `former` revision, and that the site has dropped or unset.
    fn find_removed_values(&self, former: &ValueNames, all: &mut Problems) {
        let lost = BTreeSet::from_iter(self.tree.lost_values(former).map(|(_, name)| name));
        let is_changed = |name: &&str| lost.contains(name) || self.tree.valid_layers().any(|layer| layer.unsets(name));
        // Keep only the references to changed values, so that usually no host has to be evaluated.
        let mut references: Vec<_> = self.survey().main().flat_map(Program::referenced_names).collect();
        let mut changed: BTreeSet<_> = references.iter().map(|(name, ..)| *name).collect();
        changed.retain(is_changed);
        references.retain(|(name, ..)| changed.contains(name));
        if references.is_empty() {
            return;
        }

        for name in &self.hosts {
            all.add(
                Host::shared(self, name).removed_values(former, &references),
                std::slice::from_ref(name),
            );
        }
    }
}

/// Keeps the findings of only one of the [`OVERLAPPING`] checks for each place. If the error of a template is kept, it takes the hint of
/// a dropped finding, whose check knows the cause better.
fn without_repeats(mut all: Vec<SiteFinding>) -> Vec<SiteFinding> {
    // Sort the findings of each place by rank: the most severe first, then by `OVERLAPPING`, then those that name hosts. A check that is
    // not in `OVERLAPPING` has no rank, and is always kept.
    let rank = |one: &SiteFinding| {
        let position = OVERLAPPING.iter().position(|check| *check == one.finding.check)?;
        Some((one.finding.severity, position, one.hosts.is_empty()))
    };
    all.sort_by_cached_key(|one| (one.finding.what.pos.clone(), rank(one)));

    // Drop what ranks below the first ranked finding of its place. Findings of equal rank are different messages of one check.
    // `dedup_by` passes the later finding first, and removes it if the closure returns true.
    all.dedup_by(|later, first| {
        let is_repeat =
            later.finding.what.pos == first.finding.what.pos && rank(first).is_some() && rank(later) != rank(first);
        let is_template_error =
            !first.can_be_allowed() && first.finding.what.pos.file.as_bytes().ends_with(TEMPLATE_SUFFIX);
        if is_repeat && is_template_error {
            first.finding.what.hint = later.finding.what.hint.take().or(first.finding.what.hint.take());
        }
        is_repeat
    });
    all
}
