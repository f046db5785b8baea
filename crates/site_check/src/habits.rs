//! The findings under "Habits" in cfcheck(7). A site may have been pushed with them already, so each is an error only in the push that
//! introduces it.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use bstr::ByteSlice;

use crate::host::{Host, Prepared};
use crate::problem::SiteFinding;
use crate::purpose::Former;
use crate::{Site, unusable};
use dsau_policy::data::undeclared;
use dsau_policy::{Context, Finding, Membership, Pos, Rule, Severity, habits, rejected_form};
use dsau_rules::BytesPath;

/// What a finding is recognized by in another revision, where it may be in another line.
fn key(finding: &Finding) -> (&'static str, Arc<str>, String) {
    (
        finding.check,
        finding.what.pos.file.clone(),
        finding.what.message.clone(),
    )
}

/// The file of a test such as `unless="grep -q TEXT FILE"`, which has neither a negation nor a second command.
fn tested_file<'r>(rule: &'r Rule, context: &Context) -> Option<(PathBuf, &'r Pos)> {
    let attr = rule.attrs.get("unless")?;
    let line = context.expand(attr.value.as_bstr());
    let program = line.fields().next()?.rsplit_str("/").next()?;
    let file = line.fields().last()?;
    let is_simple = program == b"grep" && line.find_byteset(b"|&;<`").is_none() && file.starts_with(b"/");
    is_simple.then(|| (file.as_bstr().as_path().into(), &attr.pos))
}

impl Site {
    /// The findings in the policy and the values, each with its hosts if it concerns only some.
    pub(super) fn habits(&self) -> Vec<(Finding, &[String])> {
        let mut found = Vec::new();
        if !self.outline.site_rules().reports_habits {
            return found;
        }

        for (host, names) in self.representatives().zip(self.kinds()) {
            if let Ok(prepared) = host.prepare() {
                found.extend(host.habits(&prepared).into_iter().map(|one| (one, names.as_slice())));
            }
        }
        for main in self.survey().main() {
            found.extend(
                habits(main, &self.known_names, self)
                    .into_iter()
                    .map(|one| (one, &[][..])),
            );
        }
        found
    }

    /// Makes errors of the findings that one of the `former` revisions does not have.
    pub(super) fn raise_new_habits(&self, found: &mut [SiteFinding], former: Former<'_>) {
        let is_open = |finding: &Finding| {
            finding.stops_first_push()
                && finding.severity == Severity::Warning
                && !unusable::CHECKS.contains(&finding.check)
        };
        if !found.iter().any(|one| is_open(&one.finding)) {
            return;
        }

        (former.visit)(&mut |dir| {
            let mut known = Vec::new();
            if let Some(site) = dir.and_then(|dir| Site::read(dir, self.hosts.clone()).ok()) {
                // A site that becomes strict has had its habits before, although nothing has reported them.
                if !site.outline.site_rules().reports_habits {
                    return;
                }
                known.extend(site.habits().into_iter().map(|(finding, _)| finding));
                // To remove the last value of a condition is a way to switch its rule off.
                let rules = site.survey().main().flat_map(|main| &main.rules);
                known.extend(rules.flat_map(Rule::conditions).map(undeclared));
            }

            // Each old place excuses one finding, so a further copy of a habit is new.
            let mut places = HashMap::<_, BTreeSet<_>>::new();
            for finding in &known {
                places.entry(key(finding)).or_default().insert(&finding.what.pos);
            }
            for SiteFinding { finding, .. } in found.iter_mut().filter(|one| is_open(&one.finding)) {
                if places.get_mut(&key(finding)).and_then(BTreeSet::pop_first).is_none() {
                    finding.severity = Severity::Error;
                }
            }
        });
    }
}

impl Host<'_> {
    /// A rule that the host has for certain, and that its agent would reject, is always an error.
    fn habits(&self, prepared: &Prepared) -> Vec<Finding> {
        let mut found = prepared.context.values().replaced_formulas();
        let provided = LazyCell::new(|| self.provided_by(&[]));
        for rule in prepared.valid_rules() {
            if let Some((path, pos)) = tested_file(rule, &prepared.context)
                && provided.has(&path)
            {
                let path = path.display();
                let message =
                    format!("the site delivers {path} before this test reads it, so a change does not run the command");
                found.push(Finding::warning("test-of-copy", pos, message, None));
            }
            if let Some(finding) = rejected_form(rule, &prepared.context)
                && self.holds(&rule.class) == Membership::Yes
            {
                found.push(Finding {
                    severity: Severity::Error,
                    ..finding
                });
            }
        }
        found
    }
}
