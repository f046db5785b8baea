//! The rules of a host that are valid, but probably do not do what they say.
//!
//! [`Membership`] is ordered `No < Unknown < Yes`, so `min` is "and" and `max` is "or".

use bstr::{BStr, ByteSlice};

use super::{Assumed, FACTS, Host, Prepared, Verdict, has_read};
use crate::policy::UNKNOWN;
use crate::survey::Trigger;
use crate::tree::GOLDEN;
use dsau_policy::data::{Rank, ValueNames};
use dsau_policy::footprint::path_in_site;
use dsau_policy::{
    ClassExpr, Finding, Membership, Outline, PolicyError, Pos, Program, Rule, Section, Severity, SiteNames,
    UnknownReference, actions_of, canonify, contradictions, is_time_class, may_be_in_environment, unknown_references,
    variables_in,
};

/// How the names of the measurements of a host begin.
const MEASUREMENTS: [&str; 3] = ["value_", "average_", "stddev_"];

impl Host<'_> {
    /// Adds the mistakes to `verdict`. They are computed once for all hosts that share `prepared`.
    pub(super) fn find_mistakes(&self, prepared: &Prepared, verdict: &mut Verdict) {
        let mistakes = prepared.mistakes.get_or_init(|| self.mistakes(prepared));
        verdict.findings.extend_from_slice(&mistakes.findings);
        verdict.doubts.extend_from_slice(&mistakes.doubts);
        verdict.passed.extend_from_slice(&mistakes.passed);
    }

    fn mistakes(&self, prepared: &Prepared) -> Verdict {
        let mut verdict = Verdict::default();
        let Ok(program) = &*self.policy() else { return verdict };
        for (name, error) in &program.unknown_in_functions {
            if !self.may_know(name, prepared) && !may_be_in_environment(name, &prepared.context) {
                verdict
                    .findings
                    .push(Finding::new("unset-variable", Severity::Warning, error.clone()));
            }
        }

        let certain = prepared
            .valid_rules()
            .filter(|rule| self.holds(&rule.class) == Membership::Yes);
        verdict.findings.extend(contradictions(certain, &prepared.context));
        for rule in prepared.valid_rules() {
            let membership = self.holds_at_times(&rule.class);
            let subject = |check| (rule.pos.clone(), check);
            verdict.add(subject("unset-variable"), membership, self.unset_name(rule, prepared));
            if rule.section == Section::Copy {
                verdict.add(
                    subject("missing-source"),
                    membership,
                    self.missing_source(rule, prepared),
                );
            }

            // An action may be limited to some hosts on purpose, so one host that runs the rule is enough. With `Unknown`, the finding
            // is only a doubt, which is dropped if the rule has its turn on another host.
            if let Some(runs) = self.has_turn(rule, program) {
                let finding = if runs {
                    None
                } else {
                    let message = format!(
                        "no host of this rule has {} in its action sequence",
                        rule.section.name()
                    );
                    Some(Finding::warning("no-turn", &rule.pos, message, None))
                };
                verdict.add(subject("no-turn"), Membership::Unknown, finding);
            }
        }
        verdict
    }

    /// As [`Host::holds`], but asks whether the expression holds in some run: at a certain time, or after a change.
    fn holds_at_times(&self, class: &ClassExpr) -> Membership {
        // A class such as `Hr03` holds in some runs and not in others. It stays unknown here, so that both `Hr03` and `!Hr03` can hold.
        // Only a class that the host never gets becomes false.
        let possible = |name: &BStr| match self.has(name) {
            Membership::Unknown => self.gets_at_times(name).min(Membership::Unknown),
            decided => decided,
        };
        let is_decided =
            |name: &&BStr| self.has(name) != Membership::Unknown || self.gets_at_times(name) != Membership::Unknown;
        // `is_decided` is false only for a class about which the check knows nothing. If the expression has no such class, it is open
        // only because of the time or a trigger, and some run is taken to meet it.
        match Membership::of_expression(class, &possible) {
            Membership::Unknown if class.names().iter().all(is_decided) => Membership::Yes,
            membership => membership,
        }
    }

    /// Whether the host gets a class in some run: by the time, or by a trigger, which is a rule or a changed golden file that defines
    /// the class. This is asked only for a class that the name of the host does not decide.
    fn gets_at_times(&self, class: &BStr) -> Membership {
        let fires = |trigger: &Trigger| match trigger {
            // Even a rule that the host certainly has may never define its class.
            Trigger::Rule(classes) => self.holds(classes).min(Membership::Unknown),
            Trigger::File(directory) if directory == "all" => Membership::Yes,
            Trigger::File(directory) => self.has(canonify(directory).as_bstr()),
        };
        let triggers = self.site.survey().triggers.get(class);

        if is_time_class(class) {
            Membership::Yes
        } else if let Some(triggers) = triggers
            && self.classes.group(class).is_none()
        {
            triggers.iter().map(fires).max().unwrap_or(Membership::Unknown)
        } else {
            Membership::Unknown
        }
    }

    /// Whether the host may know a name that the check does not.
    fn may_know(&self, name: &str, prepared: &Prepared) -> bool {
        self.is_undecided(name, &prepared.context)
            || ["main", "global"].contains(&name)
            || MEASUREMENTS.iter().any(|start| name.starts_with(start))
    }

    /// Whether the action sequence of this host may have the action of a rule. `None` if all hosts have that action, or none has.
    fn has_turn(&self, rule: &Rule, program: &Program) -> Option<bool> {
        // The class expressions under which a policy has this action in its sequence.
        let classes_with_action = |program: &Program| {
            Vec::from_iter(
                program
                    .main_sequence()
                    .filter(|entry| actions_of(rule.section).iter().any(|action| entry.is_of(action)))
                    .map(|entry| entry.class.clone()),
            )
        };
        let of_site = classes_with_action(self.site.survey().main().next()?);
        if of_site.is_empty() || of_site.iter().any(ClassExpr::is_any) {
            return None;
        }

        let of_host = classes_with_action(program);
        Some(
            of_site
                .iter()
                .chain(&of_host)
                .any(|class| self.holds(class) != Membership::No),
        )
    }

    fn unset_name(&self, rule: &Rule, prepared: &Prepared) -> Option<Finding> {
        let context = &prepared.context;
        let is_mistake = |unknown: &UnknownReference<'_>| {
            let name = unknown.name.as_str();
            let host_may_know = self.may_know(name, prepared) || unknown.written.contains_str(UNKNOWN);
            // A foreign name is meant for the shell or comes from the environment, unless the site has a value of that name.
            let is_foreign = may_be_in_environment(name, context)
                || (unknown.looks_foreign && !context.site_rules().refuses_unknown_names);
            !host_may_know && (!is_foreign || self.site.has_value(name))
        };
        let unknown = unknown_references(rule, context).into_iter().find(is_mistake)?;

        let may_be_misspelled = !unknown.looks_foreign && !context.values().has(&unknown.name);
        let similar = if may_be_misspelled {
            self.hint_in_rule(&unknown)
        } else {
            None
        };
        Some(Finding::warning(
            "unset-variable",
            unknown.pos,
            unknown.message(),
            similar.or(Some(unknown.hint())),
        ))
    }

    fn missing_source(&self, rule: &Rule, prepared: &Prepared) -> Option<Finding> {
        let tree = &self.site.tree;
        let promiser = rule.promiser.as_bstr();
        // A reference has the form `$(name)` or `${name}`.
        let is_fact = |reference: &&BStr| FACTS.iter().any(|fact| reference[2..reference.len() - 1] == **fact);
        // No finding if the source is local, if the rule expects to fail, or if only the host knows the path.
        if rule.attrs.get("server").is_none()
            || rule.attrs.get("failover").is_some()
            || variables_in(promiser).iter().any(is_fact)
        {
            return None;
        }

        let mut paths = prepared
            .context
            .iterate(promiser)
            .into_iter()
            .filter_map(|source| path_in_site(&source));
        // Find a source that the site lacks. Patterns are not checked. Nor is `master_files` itself, because a clone from git lacks that
        // directory while it is empty.
        let path = paths
            .find(|path| path != GOLDEN && path.find_byteset(b"*?[").is_none() && !tree.may_have(path.as_bstr()))?;
        Some(Finding::new(
            "missing-source",
            Severity::Warning,
            tree.missing(path.as_bstr(), &rule.pos),
        ))
    }

    /// Reports the `references` that had a value on this host, and now have none or mean a special variable. A reference is a name, the
    /// classes under which it is used, and its place. `former` has the names of the earlier values, by class.
    pub fn removed_values(&self, former: &ValueNames, references: &[(&str, &ClassExpr, &Pos)]) -> Vec<Finding> {
        let (Ok(values), Ok(program)) = (self.values(Assumed::All), &*self.policy()) else {
            return Vec::new();
        };

        let outline = &self.site.outline;
        // Of the classes that the host may have, a hard class such as `debian_13` is likely only if this machine has it too: the hosts
        // are taken to run the same system. Any other class is likely. `likely_values` has the values of the host with each one of these
        // classes, and with none.
        let mut likely_classes = self.possible_classes();
        likely_classes
            .retain(|class| program.context.has(canonify(class)) || !Outline::is_hard_class(canonify(class).as_bstr()));
        let likely_values: Vec<_> = likely_classes
            .iter()
            .map(|class| Assumed::One(class.as_bstr()))
            .chain([Assumed::None])
            .filter_map(|assumed| self.values(assumed).ok())
            .collect();

        let removed = |&(name, class, pos): &(&str, &ClassExpr, &Pos)| {
            let membership = self.holds_at_times(class);
            // If the name of an import has a variable, the reference may be in a file of another host, so this host must have read the
            // file.
            let applies = membership != Membership::No && (has_read(program, pos) || !outline.has_variable_imports());
            // A rule that certainly runs needs the value from a likely class. For any other rule, a value from any class is enough.
            let is_kept = match membership {
                Membership::Yes => {
                    likely_values.iter().any(|values| values.has(name))
                        || (outline.assigns(name) && program.context.is_set(name))
                }
                _ => values.has(name) || outline.may_set(name, &self.classes),
            };
            if !applies || is_kept {
                return None;
            }

            // Find the class from which this host got the value. A class that it only may have counts if no class has the value any more.
            let supplied_host = |class: &str| {
                self.rank(class.as_bytes())
                    .is_some_and(|rank| rank != Rank::Possible || !self.site.has_value(name))
            };
            let (class, _) = former
                .iter()
                .find(|(class, names)| names.contains(name) && supplied_host(class))?;
            let message =
                format!("$({name}) is still used, but its value is gone; the previous revision had it for {class}");
            Some(Finding::new(
                "removed-value",
                Severity::Error,
                PolicyError::new(pos, message),
            ))
        };
        references.iter().filter_map(removed).collect()
    }
}
