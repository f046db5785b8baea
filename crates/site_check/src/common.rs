//! The findings that concern no single host. They come from all files of the policy, all templates and all values together.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashSet};

use bstr::{BStr, ByteSlice};

use crate::golden_files::golden_file;
use crate::problem::possible_error;
use crate::tree::{GOLDEN, Tree};
use crate::{Former, Purpose, Site};
use dsau_agent::BytesPath;
use dsau_base::text::DiagnosticKind;
use dsau_base::{template, text};
use dsau_policy::data::{Audit, Changes, TEMPLATE_SUFFIX, ValueFile};
use dsau_policy::footprint::path_in_site;
use dsau_policy::{self as policy, ClassExpr, Finding, Membership, Program, Rule, Section, Severity, SiteNames};
use dsau_transfer::fsx::Kind;

impl Site {
    /// The hosts must have been judged, which shows what they copy.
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
                .filter_map(|(name, path, _)| Some((ValueFile::of(name)?.class(), self.tree.pos(path, 1))));
            found.extend(policy::value_classes(
                main,
                &Vec::from_iter(files),
                &self.known_names,
                self,
            ));
            found.extend(self.golden_files(main, purpose));
            found.extend(self.unreachable_rules(main));
        }
        found.extend(self.stray_files());
        found
    }

    fn golden_files(&self, main: &Program, purpose: Purpose<'_>) -> Vec<Finding> {
        let entries = &self.tree.entries;
        let mut sources = main
            .section(Section::Copy)
            .filter(|rule| rule.has_class_dirs())
            .filter_map(|rule| path_in_site(&main.context.expand(rule.promiser.as_bstr())));
        if !sources.any(|source| source == GOLDEN) {
            let has_files = self.has_golden_files("all");
            let mut uncopied = main
                .context
                .get(GOLDEN)
                .filter(|_| has_files)
                .and_then(|dir| policy::uncopied_golden_files(main, &dir.to_str_lossy()));
            uncopied
                .iter_mut()
                .for_each(|finding| finding.what.pos = self.tree.pos(b"master_files/all", 1));

            let hint = "add 'copy: any:: $(master_files) dest=/ classdirs=true server=$(policyhost)' to inputs/cf.main";
            return self
                .tree
                .role_directories
                .iter()
                .map(|dir| self.role_error(dir, "no rule copies golden files".into(), hint))
                .chain(uncopied)
                .collect();
        }

        let files = self.tree.golden_files().filter_map(|(name, entry)| {
            let mut file = golden_file(name.as_bstr(), entry, || self.tree.beginning(entry.path.as_bstr()))?;
            file.in_role = self.tree.role_path(&entry.path).map(|_| entry.path.clone());
            Some(file)
        });
        let mut found = policy::golden_files(main, GOLDEN, &Vec::from_iter(files), &self.known_names, self);
        if !self.outline.class_dirs_map_to_root() {
            found.retain(|finding| !["edited-copy", "golden-class", "world-writable"].contains(&finding.check));
        }

        // A clone that was made with the umask 0, as some CI systems do, says nothing about the modes on the master.
        if matches!(purpose, Purpose::Check)
            && entries
                .get(BStr::new("inputs"))
                .is_some_and(|inputs| inputs.mode & 0o002 != 0)
        {
            found.retain(|finding| finding.check != "world-writable");
        }
        found
    }

    fn audit_values(&self, purpose: Purpose<'_>) -> Vec<Finding> {
        let tree = &self.tree;
        let survey = self.survey();
        let copied = self.copied.borrow();
        let layers = tree.layers.values().flatten().flatten().map(|layer| &**layer);
        let classes = survey.classes.iter().chain(&self.host_classes).map(ToString::to_string);
        let audit = Audit::new(layers.collect(), &self.outline, classes.collect(), &self.known_names);
        let mut found: Vec<_> = survey.main().flat_map(|main| audit.policy(main)).collect();
        for (path, compiled) in &tree.templates {
            let lists = copied.templates.get(path);
            let of_names = compiled.as_ref().map(|template| {
                let mut found = audit.template(template.usage(), lists.unwrap_or(&BTreeSet::new()));
                if self.renderings.borrow().contains_key(path) {
                    found
                        .iter_mut()
                        .for_each(|finding| self.raise_misspelled_condition(template, finding));
                }
                found
            });

            let top = path
                .strip_prefix(b"master_files/")
                .and_then(|path| path.split_str("/").next());
            // A template that is copied as it is may have any content.
            if lists.is_none()
                && tree.role_path(path).is_none_or(|path| path.place().is_none())
                && top.is_none_or(|top| self.is_source(top.as_bstr()) && !self.is_class_directory(top.as_bstr()))
            {
                continue;
            }

            let content = tree.content(path.as_bstr(), template::MAX_BYTES).unwrap_or_default();
            let content = text::read(&content).unwrap_or_default();
            let in_text =
                template::mistakes_in_text(&tree.name(path), &content.to_str_lossy(), &|name| audit.is_name(name));
            found.extend(
                compiled
                    .iter()
                    .flat_map(|template| template.usage().mistakes.clone())
                    .chain(in_text)
                    .map(Finding::from)
                    .chain(of_names.unwrap_or_default()),
            );
        }

        let mut changes = Changes::default();
        if let Purpose::Push(Former { values: former, .. }) = purpose {
            changes.former.extend(former.values().flatten().map(String::as_str));
            changes.lost.extend(
                tree.lost_values(former)
                    .filter(|(class, _)| tree.layers.contains_key(*class))
                    .map(|(_, name)| name),
            );
        }

        let has_hosts = |role: &str| {
            self.outline.uses_role(role)
                && self
                    .representatives()
                    .any(|host| host.has(role.into()) != Membership::No)
        };
        let roles = tree.roles.iter().map(|role| (role.as_str(), has_hosts(role))).collect();
        // The members of groups are in no file.
        found.extend(
            audit
                .values(&changes, &roles)
                .into_iter()
                .filter(|finding| finding.what.pos.file.contains('/')),
        );
        found
    }

    /// A condition that is close to the name of a value fails the check on every site.
    fn raise_misspelled_condition(&self, template: &template::GoldenTemplate, finding: &mut Finding) {
        let what = &mut finding.what;
        let is_its = |(name, line): &(&str, usize)| {
            *line == what.pos.line as usize
                && matches!(what.kind.as_deref(), Some(DiagnosticKind::UnsetName(unset)) if unset == name)
        };
        let name = template
            .conditions()
            .find(is_its)
            .filter(|(name, _)| !self.outline.asks_for((*name).into()) && !self.has_value(name));
        if let Some(hint) = name.and_then(|(name, _)| self.tree.similar_value(name)) {
            what.hint.get_or_insert(hint);
            finding.severity = Severity::Error;
        }
    }

    /// The rules under several classes, each of which has hosts, but no host all of them.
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
        let rules = main
            .rules
            .iter()
            .filter(|rule| seen.insert((rule.class.text(), &rule.pos.file)) && is_unreachable(&rule.class));

        let hint = "'a.b' means both classes and 'a|b' either; the class of the import counts too";
        let finding = |rule: &Rule| {
            // Two groups may get a common host later, but two hosts stay two.
            let hosts = rule
                .class
                .names()
                .into_iter()
                .filter(|name| self.host_classes.contains(*name));
            let severity = if hosts.count() > 1 {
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

    /// The files that are there in vain, or are copied with text that was not meant for the hosts.
    fn stray_files(&self) -> Vec<Finding> {
        let tree = &self.tree;
        let copied = self.copied.borrow();
        let mut found = Vec::new();
        for (path, entry) in tree.entries.iter().filter(|(_, entry)| entry.kind == Kind::File) {
            let (top, name) = path.split_once_str("/").unwrap_or_default();
            let is_policy =
                top == b"inputs" && (name.starts_with(b"cf.") && name != b"cf.preconf" || name.ends_with(b".cf"));
            let is_hidden =
                top == GOLDEN.as_bytes() && tree.templates.contains_key([path, TEMPLATE_SUFFIX].concat().as_bstr());
            if is_policy && !self.has_policy_file(path.as_path()) {
                found.push(Finding::note(
                    "unused-file",
                    &tree.pos(path, 1),
                    "nothing imports this file".into(),
                ));
            } else if is_hidden {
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
