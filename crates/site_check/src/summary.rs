//! What a host gets from a site, as far as its name tells. cftest(1) chooses its hosts by this.

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::Site;
use crate::host::{Host, Prepared, class_of_values};
use crate::output::Templates;
use dsau_policy::{Context, Membership, Outline, Pos, Rule, Statement, canonify};

/// A file that a host copies from the site.
#[derive(Debug, PartialEq, Eq)]
pub struct HostFile {
    pub destination: PathBuf,
    /// The path below the top of the site.
    pub source: BString,
    /// The content of a template or a secret, with placeholders for what only the host or the master knows. It is empty for a template
    /// that only the host can render.
    pub rendered: Option<Vec<u8>>,
    /// The place of the rule that copies it.
    pub rule: Pos,
    /// The class of its directory, if only the host can evaluate that class.
    pub condition: Option<BString>,
}

/// It is empty for a host whose policy or values have errors.
#[derive(Default)]
pub struct HostSummary {
    /// The rules that the host has or may have, with their values. Those of update.conf come last.
    pub rules: Vec<Rule>,
    /// Its rules and settings as they are written.
    pub statements: Vec<Statement>,
    pub context: Context,
    /// Without those that another file certainly replaces.
    pub files: Vec<HostFile>,
    /// The files of values that depend on a class which only the host can evaluate, each with that class.
    pub possible_values: Vec<(String, BString)>,
}

impl Host<'_> {
    fn summary_files(&self, prepared: &Prepared) -> Vec<HostFile> {
        let mut installed = self.installed_with(prepared, &|_| true, Templates::Rendered);
        let sources: HashSet<_> = installed.iter().map(|(_, file)| file.path.clone()).collect();
        installed.extend(self.installed_with(prepared, &|path| !sources.contains(path), Templates::Named));

        // Of the class directories of one rule, the last one wins.
        let mut replaced = BTreeSet::new();
        let mut files = Vec::new();
        for (destination, file) in installed.into_iter().rev() {
            let key = (destination.clone(), file.rule.clone());
            if replaced.contains(&key) {
                continue;
            }
            if file.condition.is_none() {
                replaced.insert(key);
            }
            files.push(HostFile {
                destination,
                source: file.path,
                rendered: file.content,
                rule: file.rule,
                condition: file.condition,
            });
        }
        files.reverse();
        files
    }
}

impl Site {
    pub fn outline(&self) -> &Outline {
        &self.outline
    }

    /// The groups that a host has by its name. Each role is one of them.
    pub fn groups_of(&self, host: &str) -> BTreeSet<String> {
        self.classes_of(host)
            .groups()
            .possible()
            .filter(|(_, membership)| *membership == Membership::Yes)
            .map(|(group, _)| group.to_string())
            .filter(|group| self.groups.contains(group))
            .collect()
    }

    /// Whether a host is in a group by its name, or may be by something that only the host knows.
    pub fn may_be_in(&self, host: &str, group: &str) -> bool {
        self.classes_of(host).groups().possible().any(|(name, _)| name == group)
    }

    /// Whether a file of the site is cfagent.conf, or one that it may import.
    pub fn is_main_policy(&self, path: &Path) -> bool {
        self.survey()
            .main()
            .any(|program| program.files.iter().any(|file| file == path))
    }

    pub fn summary(&self, name: &str) -> HostSummary {
        let host = Host::exact(self, name);
        let Ok(prepared) = host.prepare() else {
            return HostSummary::default();
        };

        let mut rules = prepared.rules.clone();
        let mut files = host.summary_files(&prepared);
        if let Some(undecided) = host.prepare_undecided(&prepared) {
            files.extend(host.summary_files(&undecided));
            rules.extend(undecided.rules);
        }
        let of_update = self
            .survey()
            .policies
            .iter()
            .take(1)
            .flat_map(|[update, ..]| &update.rules);
        rules.extend(
            of_update
                .filter(|rule| host.holds(&rule.class) != Membership::No)
                .cloned(),
        );

        let mut possible_values = Vec::new();
        for name in host.possible_classes() {
            let class: &BStr = class_of_values(&name);
            let file = if name.contains(&b'/') {
                name.to_string()
            } else {
                format!("values/{name}.toml")
            };
            if self.tree.entries.contains_key(file.as_bytes().as_bstr()) {
                possible_values.push((file, canonify(class)));
            }
        }

        HostSummary {
            statements: self.outline.statements_of(&self.classes_of(name)),
            context: prepared.context.clone(),
            rules,
            files,
            possible_values,
        }
    }
}
