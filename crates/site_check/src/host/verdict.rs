//! Whether the rules and templates of a host fit its values.

use bstr::{BString, ByteSlice};

use crate::policy::UNKNOWN;
use crate::problem::{possible_error, site_error};
use dsau_base::text::did_you_mean;
use dsau_policy::facts::CAPACITY_NAMES;
use dsau_policy::role_paths::required_value;
use dsau_policy::{Context, Finding, Membership, PolicyError, Pos, Rule, Severity, SiteNames, UnknownReference};

use super::{Assumed, FACTS, Host, Prepared, Source};

/// A rule or template, and the name of a check of it.
pub type Subject = (Pos, &'static str);

/// The result of checking one host. It holds for all hosts that have the same classes and files.
#[derive(Default)]
pub struct Verdict {
    /// The policy or the values cannot be read.
    pub is_broken: bool,
    pub findings: Vec<Finding>,
    /// Findings under classes that only the host can evaluate. They count unless the subject has passed for some host.
    pub doubts: Vec<(Subject, Finding)>,
    /// The subjects under such classes that have no finding on this host. They cancel the doubts of other hosts.
    pub passed: Vec<Subject>,
}

/// A rule or template, and the error that it has with the values of a host.
struct Examined {
    pos: Pos,
    /// Whether the host has the rule or template.
    membership: Membership,
    error: Option<PolicyError>,
}

impl Verdict {
    /// Records the result of a check of `subject`. `membership` says whether the host has that rule or template.
    pub(super) fn add(&mut self, subject: Subject, membership: Membership, finding: Option<Finding>) {
        match (membership, finding) {
            (Membership::No, _) => {}
            (Membership::Yes, finding) => self.findings.extend(finding),
            (_, Some(finding)) => self.doubts.push((subject, finding)),
            (_, None) => self.passed.push(subject),
        }
    }
}

impl Host<'_> {
    /// Examines each rule and template of the host. Rules are examined only if the site has values.
    fn examine(&self, prepared: &Prepared) -> Vec<Examined> {
        self.examine_with(prepared, &self.sources(prepared))
    }

    /// As [`Host::examine`], for a caller that has the sources of `prepared` already.
    fn examine_with(&self, prepared: &Prepared, sources: &[Source<'_>]) -> Vec<Examined> {
        let mut all = Vec::new();
        if !self.site.tree.layers.is_empty() {
            all.extend(prepared.rules.iter().map(|rule| Examined {
                pos: rule.pos.clone(),
                membership: self.holds(&rule.class),
                error: self.rule_error(rule, prepared),
            }));
        }

        for source in sources {
            self.note_copied(source, &prepared.context);
            for path in self.templates_of(source, &prepared.context) {
                let error = self.template_error(path.as_bstr(), source, prepared);
                all.push(Examined {
                    pos: self.site.tree.pos(&path, 1),
                    membership: source.membership,
                    error,
                });
            }
        }
        all
    }

    pub fn judge(&self) -> Verdict {
        let mut verdict = Verdict::default();
        let prepared = match self.prepare() {
            Ok(prepared) => prepared,
            Err(errors) => {
                return Verdict {
                    is_broken: true,
                    findings: errors.into_iter().map(site_error).collect(),
                    ..verdict
                };
            }
        };
        let sources = self.sources(&prepared);
        let mut examined = self.examine_with(&prepared, &sources);

        // A tie is a path that differs between two classes of which neither takes precedence. The agent of a strict site refuses it, so
        // it is an error there, and a warning elsewhere.
        let tie = |what| {
            if self.site.outline.site_rules().subgroups_win {
                site_error(what)
            } else {
                Finding::new("ambiguous-file", Severity::Warning, what)
            }
        };
        verdict
            .findings
            .extend(self.ties(&prepared, sources).into_iter().map(tie));
        verdict.findings.extend(self.copies_over_golden_files(&prepared));
        self.find_hidden_role_files(&prepared, &mut verdict);
        // A wrong value may cause errors in rules too, and the words of its role explain it best.
        verdict
            .findings
            .extend(self.declared_value_errors(&prepared).into_iter().map(site_error));
        verdict.findings.extend(self.doubtful_values(&prepared));
        verdict.findings.extend(prepared.errors.iter().cloned().map(site_error));
        verdict.findings.extend(prepared.context.values().ignored_tables());

        self.drop_uncertain_errors(&mut examined);
        for Examined { pos, membership, error } in examined {
            verdict.add((pos, "site-error"), membership, error.map(site_error));
        }
        self.find_mistakes(&prepared, &mut verdict);

        // An error in a file that the host only may import is no more than a possible error.
        if let Some(undecided) = self.prepare_undecided(&prepared) {
            for Examined { pos, membership, error } in self.examine(&undecided) {
                verdict.add((pos, "possible-error"), membership, error.map(possible_error));
            }
            self.find_mistakes(&undecided, &mut verdict);
        }
        verdict
    }

    /// An error is uncertain if the host might avoid it through a class that only it can evaluate. So the rules are examined again with
    /// the values of each such class in turn, and an error that goes away with any of them is dropped.
    fn drop_uncertain_errors(&self, examined: &mut [Examined]) {
        for class in self.possible_classes() {
            if examined.iter().any(|item| item.error.is_some())
                && let Ok(with_class) = self.prepare_with(Assumed::One(class.as_bstr()))
            {
                let mut still_failing = self.examine(&with_class);
                still_failing.retain(|item| item.error.is_some());
                for item in examined.iter_mut() {
                    if item.error.is_some() && still_failing.iter().all(|other| other.pos != item.pos) {
                        item.error = None;
                    }
                }
            }
        }
    }

    fn rule_error(&self, rule: &Rule, prepared: &Prepared) -> Option<PolicyError> {
        if let Some(error) = rule.origin.as_ref().and_then(|origin| origin.error.clone()) {
            // An error that quotes the placeholder is about something that only the host knows.
            return if error.message.contains(UNKNOWN) {
                None
            } else {
                Some(error)
            };
        }
        if let Some(message) = dsau_rules::account::error(rule, &prepared.context) {
            return Some(PolicyError::new(&rule.pos, message));
        }

        let unknown = dsau_policy::unknown_references(rule, &prepared.context)
            .into_iter()
            .find(|unknown| {
                // A name that may be meant for the shell is an error only if it is, or resembles, the name of a value.
                let means_value = !unknown.may_be_foreign
                    || self.site.has_value(&unknown.name)
                    || self.site.tree.similar_value(&unknown.name).is_some();
                let host_may_know =
                    || self.is_unknown(&unknown.name, &prepared.context) || unknown.written.contains_str(UNKNOWN);
                unknown.is_direct && means_value && !host_may_know()
            })?;
        let hint = self.hint_in_rule(&unknown).or(Some(unknown.hint()));
        Some(PolicyError::new(unknown.pos, unknown.message()).with_hint(hint))
    }

    pub(super) fn hint_in_rule(&self, unknown: &UnknownReference<'_>) -> Option<String> {
        let written = unknown.written.to_str_lossy();
        if let Some(path) = self.site.tree.role_path(unknown.pos.file.as_bytes()) {
            let meant = format!("{}.{}", path.role, unknown.name);
            if self
                .site
                .tree
                .valid_layers()
                .any(|layer| layer.dotted_names().contains(&meant))
            {
                return Some(format!("did you mean $({meant})?"));
            }
        }

        // For `$(nginx.port)`, where `nginx` is a role, the hint is about the whole dotted name.
        let whole = written.trim_matches(['$', '(', ')', '{', '}']);
        self.hint_for(if self.site.outline.uses_role(&unknown.name) {
            whole
        } else {
            &unknown.name
        })
    }

    pub(super) fn hint_for(&self, name: &str) -> Option<String> {
        let dotted = name.trim_start_matches("@root.");
        if dotted
            .split_once('.')
            .is_some_and(|(top, _)| self.site.outline.uses_role(top))
        {
            return Some(required_value(dotted));
        }

        if self.site.tree.valid_layers().any(|layer| layer.has_secret(name)) {
            return Some(format!(
                "only other classes have {name}, which has a secret; encrypt one for a class of these hosts"
            ));
        }
        if self.site.has_value(name) {
            return Some(format!(
                "only other classes have {name}; give it a default in values/all.toml"
            ));
        }
        did_you_mean(name.as_bytes(), self.site.tree.value_names.iter().map(String::as_str))
    }

    /// Whether the check cannot know the value of a name: [`Host::is_undecided`] holds, or the name is unset and has no lower case
    /// letter, so that it may come from the environment of the host.
    pub(super) fn is_unknown(&self, name: &str, context: &Context) -> bool {
        let is_environment = !name.is_empty() && !name.contains(|c: char| c.is_ascii_lowercase());
        self.is_undecided(name, context) || (is_environment && context.get(name).is_none() && !context.has(name))
    }

    /// Whether only the host knows a variable. That is so for a fact of the machine, for a value that was made from the output of a
    /// command or a file, and for an unset name that a module, or a line under an unknown class, may set.
    pub(super) fn is_undecided(&self, name: &str, context: &Context) -> bool {
        let has_placeholder = |text: BString| context.expand(text.as_bstr()).contains_str(UNKNOWN);
        let may_be_set = || {
            // A module may set any variable during a run.
            (self.site.outline.may_set_any_variable() && !self.site.has_value(name) && !context.has(name))
                || self.site.outline.may_set(name, &self.classes)
        };
        FACTS.contains(&name)
            || CAPACITY_NAMES.contains(&name)
            || context.get(name).map_or_else(may_be_set, has_placeholder)
    }
}
