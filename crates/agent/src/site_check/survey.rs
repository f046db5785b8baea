//! The findings that concern no single host. They come from all files of the policy, all templates and all values together.

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::findings::possible_error;
use super::host::{Host, in_site};
use super::tree::Tree;
use super::{Purpose, Site};
use crate::BytesPath;
use crate::golden_files::golden_file;
use dsau_base::{template, text};
use dsau_policy::data::{Audit, ValueFile};
use dsau_policy::{self as policy, ClassExpr, Finding, Membership, Program, Section, SiteNames};
use dsau_transfer::fsx::Kind;

const GOLDEN: &str = "master_files";

#[derive(Default)]
pub(super) struct Survey {
    /// Several only if the name of an import depends on the host.
    policies: Vec<[Program; 3]>,
    files: HashSet<PathBuf>,
    classes: BTreeSet<BString>,
}

impl Survey {
    /// Those of cfagent.conf.
    pub fn main(&self) -> impl Iterator<Item = &Program> {
        self.policies.iter().map(|[_, main, _]| main)
    }

    fn add(&mut self, host: &Host<'_>) {
        let policies = host.survey_policies();
        self.files
            .extend(policies.iter().flat_map(|program| program.files.clone()));
        self.classes.extend(policies[1].defined_classes());
        self.policies.push(policies);
    }
}

impl Site {
    pub(super) fn survey(&self) -> &Survey {
        self.survey.get_or_init(|| {
            let mut survey = Survey::default();
            survey.add(&Host::new(
                self,
                self.known_names.first().map_or("localhost", String::as_str),
                true,
            ));
            for name in self.hosts.iter().filter(|_| self.outline.has_variable_imports()) {
                let host = Host::new(self, name, true);
                let is_new = |file: &PathBuf| !survey.files.contains(file) && self.tree.dir.join(file).exists();
                if host.policy().iter().any(|program| program.files.iter().any(is_new)) {
                    survey.add(&host);
                }
            }
            survey
        })
    }

    /// Whether the findings cover a file of the policy, which is named by its path below the site.
    pub fn has_policy_file(&self, file: &Path) -> bool {
        self.survey().files.contains(file)
    }

    /// The hosts must have been judged, which shows what they copy.
    pub(super) fn common_findings(&self, purpose: Purpose<'_>) -> Vec<Finding> {
        let (survey, mut found) = (self.survey(), self.audit_values());
        for program in survey.policies.iter().flatten() {
            found.extend(program.warnings.iter().cloned().map(possible_error));
            found.extend(policy::lint_in_site(program, &self.known_names, self));
        }
        if let Some(main) = survey.main().next() {
            let files = Tree::below(&self.tree.entries, b"values").filter(|(.., entry)| entry.kind == Kind::File);
            let files =
                files.filter_map(|(name, path, _)| Some((ValueFile::of(name)?.class(), self.tree.pos(path, 1))));
            found.extend(policy::value_classes(
                main,
                &Vec::from_iter(files),
                &self.known_names,
                self,
            ));
            found.extend(self.golden_files(main, purpose));
        }
        for (name, path, _) in Tree::below(&self.tree.entries, b"inputs").filter(|(.., entry)| entry.kind == Kind::File)
        {
            if (name.starts_with(b"cf.") && name != "cf.preconf" || name.ends_with(b".cf"))
                && !self.has_policy_file(path.as_path())
            {
                found.push(Finding::note(
                    "unused-file",
                    &self.tree.pos(path, 1),
                    "nothing imports this file".into(),
                ));
            }
        }
        found
    }

    fn golden_files(&self, main: &Program, purpose: Purpose<'_>) -> Vec<Finding> {
        let (entries, dir) = (&self.tree.entries, self.tree.dir.join(GOLDEN));
        let rules = main
            .section(Section::Copy)
            .filter(|rule| rule.attrs.get("classdirs").is_some());
        let mut sources = rules.filter_map(|rule| in_site(&main.context.expand(rule.promiser.as_bstr())));
        if !sources.any(|source| source == GOLDEN) {
            let has_files = self.has_golden_files("all");
            let on_master = main.context.get(GOLDEN).filter(|_| has_files);
            let mut uncopied = on_master.and_then(|dir| policy::uncopied_golden_files(main, &dir.to_str_lossy()));
            uncopied
                .iter_mut()
                .for_each(|finding| finding.what.pos = self.tree.pos(b"master_files/all", 1));
            return Vec::from_iter(uncopied);
        }
        let files =
            Tree::below(entries, GOLDEN.as_bytes()).filter_map(|(name, _, entry)| golden_file(&dir, name, entry));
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

    fn audit_values(&self) -> Vec<Finding> {
        let (tree, survey, copied) = (&self.tree, self.survey(), self.copied.borrow());
        let layers = tree.layers.values().flatten().flatten().map(|layer| &**layer);
        let classes = survey.classes.iter().chain(&self.host_classes).map(ToString::to_string);
        let audit = Audit::new(layers.collect(), &self.outline, classes.collect());
        let mut found = Vec::from_iter(survey.main().flat_map(|main| audit.policy(main)));
        for (path, compiled) in &tree.templates {
            let lists = copied.templates.get(path);
            let of_names = compiled
                .as_ref()
                .map(|template| audit.template(template.usage(), lists.unwrap_or(&BTreeSet::new())));
            let top = path
                .strip_prefix(b"master_files/")
                .and_then(|path| path.split_str("/").next());
            // A template that is copied as it is may have any content.
            if lists.is_none()
                && top.is_none_or(|top| copied.tops.contains(top) && !self.is_class_directory(top.as_bstr()))
            {
                continue;
            }
            let content = tree.content(path.as_bstr(), template::MAX_BYTES).unwrap_or_default();
            let content = text::read(&content).unwrap_or_default();
            let in_text =
                template::mistakes_in_text(&tree.name(path), &content.to_str_lossy(), &|name| audit.is_name(name));
            let in_tags = compiled.iter().flat_map(|template| template.usage().mistakes.clone());
            found.extend(
                in_tags
                    .chain(in_text)
                    .map(Finding::from)
                    .chain(of_names.unwrap_or_default()),
            );
        }
        // The members of groups are in no file.
        found.extend(
            audit
                .values()
                .into_iter()
                .filter(|finding| finding.what.pos.file.starts_with("values/")),
        );
        found
    }

    fn is_class_directory(&self, name: &BStr) -> bool {
        name == "all" || self.defines_class(policy::canonify(name).as_bstr())
    }
}

impl SiteNames for Site {
    fn has_value(&self, name: &str) -> bool {
        self.tree.value_names.contains(name)
    }

    fn sets_variable(&self, name: &str) -> bool {
        self.outline.assigns(name)
    }

    fn defines_class(&self, name: &BStr) -> bool {
        self.survey().classes.contains(name) || self.host_classes.contains(name)
    }

    fn is_in_template(&self, name: &str) -> bool {
        self.tree
            .templates()
            .any(|template| template.names().any(|known| known == name))
    }

    fn needs_members(&self, group: &str) -> bool {
        self.tree.layers.contains_key(group) || self.tree.member_groups.contains_key(group)
    }

    fn has_golden_files(&self, group: &str) -> bool {
        let mut entries = Tree::below(&self.tree.entries, format!("{GOLDEN}/{group}").as_bytes());
        entries.any(|(.., entry)| entry.kind != Kind::Dir)
    }

    fn is_source(&self, name: &BStr) -> bool {
        self.copied.borrow().tops.contains(name)
    }

    fn overlaps(&self, directory: &BStr, classes: &ClassExpr) -> bool {
        let has_both = |host: Host<'_>| host.rank(directory).is_some() && host.holds(classes) != Membership::No;
        self.hosts.is_empty() || self.hosts.iter().map(|name| Host::new(self, name, false)).any(has_both)
    }

    fn is_complete(&self) -> bool {
        self.has_all_names
            && self
                .outline
                .unread_imports()
                .iter()
                .all(|import| import.name.contains(&b'$'))
    }
}
