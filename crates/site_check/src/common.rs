//! The findings that concern no single host. They come from all files of the policy, all templates and all values together.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashSet};

use bstr::{BStr, BString, ByteSlice};

use crate::golden_files::golden_file;
use crate::problem::possible_error;
use crate::tree::{GOLDEN, OTHERS_WRITE, Tree};
use crate::{Former, Purpose, Site};
use dsau_base::text::DiagnosticKind;
use dsau_base::{template, text};
use dsau_policy::data::{Audit, Changes, TEMPLATE_SUFFIX, ValueFile};
use dsau_policy::footprint::path_in_site;
use dsau_policy::role_paths::description_of_role;
use dsau_policy::{self as policy, ClassExpr, Finding, Membership, Program, Rule, Section, Severity, SiteNames};
use dsau_rules::BytesPath;
use dsau_transfer::fsx::Kind;

impl Site {
    /// Must be called after the hosts are judged, because that fills [`Site::copied`].
    pub(super) fn common_findings(&self, purpose: Purpose<'_>) -> Vec<Finding> {
        let survey = self.survey();
        let mut found = self.audit_values(purpose);
        for program in survey.policies.iter().flatten() {
            found.extend(program.warnings.iter().cloned().map(possible_error));
            found.extend(policy::lint_in_site(program, &self.known_names, self));
        }
        if let Some(main) = survey.main().next() {
            let files = Tree::below(&self.tree.entries, b"values")
                .filter(|(.., entry)| entry.kind == Kind::File)
                .filter_map(|(name, path, _)| Some((ValueFile::of(name)?.class(), self.tree.pos(path, 1))))
                .collect::<Vec<_>>();
            found.extend(policy::value_classes(main, &files, &self.known_names, self));
            found.extend(self.golden_files(main, purpose));
            found.extend(self.unreachable_rules(main));
        }
        found.extend(self.stray_files());
        found
    }

    /// Lints the golden files. `main` is the policy of cfagent.conf.
    fn golden_files(&self, main: &Program, purpose: Purpose<'_>) -> Vec<Finding> {
        let copies_golden_files = main
            .section(Section::Copy)
            .filter(|rule| rule.has_class_dirs())
            .filter_map(|rule| path_in_site(&main.context.expand(rule.promiser.as_bstr())))
            .any(|source| source == GOLDEN);
        if !copies_golden_files {
            return self.uncopied_golden_files(main);
        }

        let files = self.tree.golden_files().filter_map(|(name, entry)| {
            let mut file = golden_file(name.as_bstr(), entry, || self.tree.beginning(entry.path.as_bstr()))?;
            file.in_role = self.tree.role_path(&entry.path).map(|_| entry.path.clone());
            Some(file)
        });
        let mut found = policy::golden_files(main, GOLDEN, &Vec::from_iter(files), &self.known_names, self);
        // These checks assume that `master_files/CLASS/PATH` becomes `/PATH` on the hosts.
        if !self.outline.class_dirs_map_to_root() {
            found.retain(|finding| !["edited-copy", "golden-class", "world-writable"].contains(&finding.check));
        }

        // If even `inputs` is writable by all, the tree is probably a clone that was made with the umask 0, as some CI systems do. Its
        // modes say nothing about those on the master, so they get no finding.
        let inputs = self.tree.entries.get(BStr::new("inputs"));
        if purpose.is_without_master() && inputs.is_some_and(|inputs| inputs.mode & OTHERS_WRITE != 0) {
            found.retain(|finding| finding.check != "world-writable");
        }
        found
    }

    /// The findings for a policy in which no rule copies the class directories of `master_files`.
    fn uncopied_golden_files(&self, main: &Program) -> Vec<Finding> {
        let hint = "add 'copy: any:: $(master_files) dest=/ classdirs=true server=$(policyhost)' to inputs/cf.main";
        let mut found: Vec<_> = self
            .tree
            .role_directories
            .iter()
            .map(|dir| self.role_error(dir, "no rule copies golden files".into(), hint))
            .collect();

        if self.has_golden_files("all")
            && let Some(dir) = main.context.get(GOLDEN)
            && let Some(mut finding) = policy::uncopied_golden_files(main, &dir.to_str_lossy())
        {
            finding.what.pos = self.tree.pos(b"master_files/all", 1);
            found.push(finding);
        }
        found
    }

    /// Compares the keys of all values with the names that the policy and the templates use.
    fn audit_values(&self, purpose: Purpose<'_>) -> Vec<Finding> {
        let tree = &self.tree;
        let survey = self.survey();
        let copied = self.copied.borrow();
        let layers = tree.valid_layers();
        let classes = survey.classes.iter().chain(&self.host_classes).map(ToString::to_string);
        let audit = Audit::new(layers.collect(), &self.outline, classes.collect(), &self.known_names);
        let mut found: Vec<_> = survey.main().flat_map(|main| audit.policy(main)).collect();
        found.extend(audit.formulas());
        found.extend(
            survey
                .main()
                .flat_map(|main| audit.conditions(main, &tree.descriptions)),
        );

        // Check the names and the syntax of each template.
        for (path, compiled) in &tree.templates {
            // `Some` if a copy rule names the template. It holds the lists of values for whose elements that rule is repeated.
            let lists = copied.templates.get(path);
            let mut name_findings = Vec::new();
            if let Ok(template) = compiled {
                name_findings = audit.template(template.usage(), lists.unwrap_or(&BTreeSet::new()));
                // A misspelled condition becomes an error only in a template that some host renders.
                if self.renderings.borrow().contains_key(path) {
                    for finding in &mut name_findings {
                        self.raise_misspelled_condition(template, finding);
                    }
                }
            }

            // Skip a template that neither a copy rule nor a class directory renders: it is copied as it is, and may have any content.
            if lists.is_none() && !self.may_be_golden_template(path) {
                continue;
            }

            let content = tree.content(path.as_bstr(), template::MAX_BYTES).unwrap_or_default();
            let content = text::read(&content).unwrap_or_default();
            let in_text =
                template::mistakes_in_text(&tree.name(path), &content.to_str_lossy(), &|name| audit.is_name(name));
            let in_tags = compiled.iter().flat_map(|template| template.usage().mistakes.clone());
            found.extend(in_tags.chain(in_text).map(Finding::from));
            found.extend(name_findings);
        }

        // For a push, collect the names of the earlier values, and those that a class has lost although it still has values.
        let mut changes = Changes::default();
        if let Purpose::Push {
            former: Former { values: former, .. },
            ..
        } = purpose
        {
            changes.former.extend(former.values().flatten().map(String::as_str));
            changes.lost.extend(
                tree.lost_values(former)
                    .filter(|(class, _)| tree.layers.contains_key(*class))
                    .map(|(_, name)| name),
            );
        }

        for (role, description) in &tree.descriptions {
            audit.description(role, description);
        }

        // Check the keys of all values. If the description of a role is broken, nothing shows which of them it uses.
        let has_broken_description = |role: &str| {
            !tree.descriptions.contains_key(role) && tree.entries.contains_key(description_of_role(role).as_bytes())
        };
        let has_hosts = |role: &str| {
            self.outline.uses_role(role)
                && !has_broken_description(role)
                && self
                    .representatives()
                    .any(|host| host.has(role.into()) != Membership::No)
        };
        let roles = tree.roles.iter().map(|role| (role.as_str(), has_hosts(role))).collect();
        // The values that list the members of groups are generated. Their place is `(members)`, without a slash, and they get no findings.
        found.extend(
            audit
                .values(&changes, &roles)
                .into_iter()
                .filter(|finding| finding.what.pos.file.contains('/')),
        );
        found
    }

    /// Whether a template lies where a rule with `classdirs=` would render it: among the files of a role, or in a class directory.
    fn may_be_golden_template(&self, path: &BString) -> bool {
        if self.tree.role_path(path).is_some_and(|path| path.place().is_some()) {
            return true;
        }
        let top = path
            .strip_prefix(b"master_files/")
            .and_then(|path| path.split_str("/").next());
        // Any directory in `master_files` may be meant as a class directory, unless a plain copy rule takes files from it.
        top.is_some_and(|top| !self.is_source(top.as_bstr()) || self.is_class_directory(top.as_bstr()))
    }

    /// Makes the finding of an unset name an error, on every site, if the template tests that name and it looks like a misspelled value.
    /// Such a test would silently be false on all hosts.
    fn raise_misspelled_condition(&self, template: &template::GoldenTemplate, finding: &mut Finding) {
        let what = &mut finding.what;
        let is_reported = |(name, line): &(&str, usize)| {
            *line == what.pos.line as usize
                && matches!(what.kind.as_deref(), Some(DiagnosticKind::UnsetName(unset)) if unset == name)
        };
        let Some((name, _)) = template.conditions().find(is_reported) else {
            return;
        };

        if !self.outline.asks_for(name.into())
            && !self.has_value(name)
            && let Some(hint) = self.tree.similar_value(name)
        {
            what.hint.get_or_insert(hint);
            finding.severity = Severity::Error;
        }
    }

    /// Finds the rules that need several classes at once, where each class has hosts, but no host has them all.
    fn unreachable_rules(&self, main: &Program) -> Vec<Finding> {
        let mut seen = HashSet::new();
        let hosts = LazyCell::new(|| Vec::from_iter(self.representatives()));
        let is_unreachable = |class: &ClassExpr| {
            let has_hosts = |name: &&BStr| hosts.iter().any(|host| host.has(name) == Membership::Yes);
            let is_conjunction = class.names().len() > 1 && class.text().find_byteset(b"!|").is_none();
            is_conjunction
                && hosts.iter().all(|host| host.holds(class) == Membership::No)
                && class.names().iter().all(has_hosts)
        };
        // Only the first rule under each class expression of a file is reported.
        let rules = main
            .rules
            .iter()
            .filter(|rule| seen.insert((rule.class.text(), &rule.pos.file)) && is_unreachable(&rule.class));

        let hint = "'a.b' means both classes and 'a|b' either; the class of the import counts too";
        let finding = |rule: &Rule| {
            // Two groups may get a common host later, so that is only a note. No host can ever have the names of two hosts, so that is a
            // warning.
            let host_names = rule
                .class
                .names()
                .into_iter()
                .filter(|name| self.host_classes.contains(*name));
            let severity = if host_names.count() > 1 {
                Severity::Warning
            } else {
                Severity::Note
            };

            let message = format!("no host has '{}'", rule.class.text());
            Finding {
                severity,
                ..Finding::warning("never-runs", &rule.pos, message, Some(hint.into()))
            }
        };
        rules.map(finding).collect()
    }

    /// Finds the files that nothing uses, or that are copied with text that was not meant for the hosts.
    fn stray_files(&self) -> Vec<Finding> {
        let tree = &self.tree;
        let copied = self.copied.borrow();
        let mut found = Vec::new();
        for (path, entry) in tree.entries.iter().filter(|(_, entry)| entry.kind == Kind::File) {
            let (top, name) = path.split_once_str("/").unwrap_or_default();
            let has_policy_name = (name.starts_with(b"cf.") && name != b"cf.preconf") || name.ends_with(b".cf");
            let is_policy = top == b"inputs" && has_policy_name;
            let is_replaced_by_template =
                top == GOLDEN.as_bytes() && tree.templates.contains_key([path, TEMPLATE_SUFFIX].concat().as_bstr());
            if is_policy && !self.has_policy_file(path.as_path()) {
                found.push(Finding::note(
                    "unused-file",
                    &tree.pos(path, 1),
                    "nothing imports this file".into(),
                ));
            } else if is_replaced_by_template {
                found.push(Finding::note(
                    "unused-file",
                    &tree.pos(path, 1),
                    "the template of this name takes its place".into(),
                ));
            } else if top == b"values" && self.is_class_directory(name.as_bstr()) {
                let hint = Some("end its name in .toml".into());
                found.push(Finding::warning(
                    "values-class",
                    &tree.pos(path, 1),
                    "no host reads this file".into(),
                    hint,
                ));
            } else if copied.sources.contains(path) {
                let file = golden_file(path.as_bstr(), entry, || tree.beginning(path.as_bstr()));
                found.extend(file.and_then(|file| policy::stray_text(&tree.name(path), &file.text, self)));
            }
        }
        found
    }

    fn is_class_directory(&self, name: &BStr) -> bool {
        name == "all" || self.defines_class(policy::canonify(name).as_bstr())
    }
}
