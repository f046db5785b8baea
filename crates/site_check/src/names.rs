//! What the site as a whole says about a name, from a survey of its hosts.

use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::Site;
use crate::host::Host;
use crate::survey::{Survey, Trigger};
use crate::tree::{GOLDEN, Tree};
use dsau_policy::data::Layer;
use dsau_policy::role_paths::local_name_in;
use dsau_policy::{ClassExpr, GoldenFile, Membership, SiteNames, canonify};
use dsau_transfer::fsx::Kind;

impl Site {
    pub(super) fn survey(&self) -> &Survey {
        self.survey.get_or_init(|| {
            let mut survey = Survey::default();
            self.add_policies(&mut survey);
            survey.rule_classes.extend(self.tree.layers.keys().map(canonify));
            self.add_file_triggers(&mut survey);
            survey
        })
    }

    /// Adds the policies to the survey. Those of one host are enough, unless the name of an import has a variable, as in `cf.$(host)`.
    /// Then the policies of each kind of host that reads a further file are added too.
    fn add_policies(&self, survey: &mut Survey) {
        let first_name = self.known_names.first().map_or("localhost", String::as_str);
        survey.add(Host::exact(self, first_name).survey_policies());

        for host in self.representatives() {
            if !self.outline.has_variable_imports() {
                break;
            }
            let is_new = |file: &PathBuf| !survey.files.contains(file) && self.tree.dir.join(file).exists();
            if host.policy().iter().any(|program| program.files.iter().any(is_new)) {
                survey.add(host.survey_policies());
            }
        }
    }

    /// Adds the golden files whose change defines a class that the policy asks for.
    fn add_file_triggers(&self, survey: &mut Survey) {
        for (path, _) in self.tree.golden_files() {
            let file = GoldenFile {
                path,
                ..GoldenFile::default()
            };
            for class in file.changed_classes() {
                if self.outline.asks_for(class.as_bstr()) {
                    let (class_directory, _) = file.parts();
                    survey.rule_classes.insert(canonify(class_directory));
                    survey
                        .triggers
                        .entry(class)
                        .or_default()
                        .push(Trigger::File(class_directory.into()));
                }
            }
        }
    }

    /// Whether the findings cover a file of the policy, which is named by its path below the site.
    pub fn has_policy_file(&self, file: &Path) -> bool {
        self.survey().files.contains(file)
    }
}

impl SiteNames for Site {
    fn has_value(&self, name: &str) -> bool {
        self.tree.value_names.contains(name)
    }

    fn declares_value(&self, name: &str) -> bool {
        let (top, below) = name.split_once('.').unwrap_or((name, ""));
        let description = self.tree.descriptions.get(top);
        let is_in_file = |layer: &Layer| layer.has(name);
        description.is_some_and(|description| description.values.iter().any(|value| value.name == below))
            || (self.has_value(top) && self.tree.valid_layers().any(is_in_file))
    }

    fn sets_variable(&self, name: &str) -> bool {
        self.outline.assigns(name)
    }

    fn defines_class(&self, name: &BStr) -> bool {
        self.survey().classes.contains(name) || self.host_classes.contains(name)
    }

    fn is_in_template(&self, name: &str) -> bool {
        self.tree.templates().any(|template| {
            template
                .names()
                .any(|known| known == name || local_name_in(template.file(), known).is_some_and(|local| local == name))
        })
    }

    fn needs_members(&self, group: &str) -> bool {
        self.tree.layers.contains_key(group)
            || self.tree.member_groups.contains_key(group)
            || self.tree.roles.contains(group)
    }

    fn has_golden_files(&self, group: &str) -> bool {
        let mut entries = Tree::below(&self.tree.entries, format!("{GOLDEN}/{group}").as_bytes());
        entries.any(|(.., entry)| entry.kind != Kind::Dir)
    }

    /// Whether a rule without `classdirs` copies `master_files/NAME`, or something below it.
    fn is_source(&self, name: &BStr) -> bool {
        // The sorted sources that begin with the text `master_files/web` include `master_files/web2`, so whole components are compared
        // too.
        let is_below = |path: &BString| path.split_str("/").take(2).eq([GOLDEN.as_bytes(), name.as_bytes()]);
        let start = bstr::concat([GOLDEN.as_bytes(), b"/", name]);
        let copied = self.copied.borrow();
        copied
            .sources
            .range(BString::from(start.as_slice())..)
            .take_while(|path| path.starts_with(&start))
            .any(is_below)
    }

    fn overlaps(&self, directory: &BStr, classes: &ClassExpr) -> bool {
        let has_both = |host: Host<'_>| host.rank(directory).is_some() && host.holds(classes) != Membership::No;
        let master = self.unlisted_master.iter().map(|name| Host::shared(self, name));
        self.hosts.is_empty() || self.representatives().chain(master).any(has_both)
    }

    /// Whether the check knows the names of all hosts, and has read every import whose name has no variable.
    fn is_complete(&self) -> bool {
        self.has_all_names
            && self
                .outline
                .unread_imports()
                .iter()
                .all(|import| import.name.contains(&b'$'))
    }
}
