//! The rules of `releases:`, compared with the downloads and the other rules of a host.

use std::path::PathBuf;

use bstr::ByteSlice;

use crate::Site;
use crate::host::{Host, Prepared};
use crate::output::Templates;
use dsau_policy::download::served_path;
use dsau_policy::release::is_valid_database;
use dsau_policy::{Finding, Membership, Pos, Rule, Section};
use dsau_rules::BytesPath;

impl Host<'_> {
    pub(super) fn release_findings(&self) -> Vec<Finding> {
        if !self.site.outline.has_section(Section::Releases) {
            return Vec::new();
        }
        let Ok(prepared) = self.prepare() else {
            return Vec::new();
        };

        let downloads: Vec<_> = self
            .installed(&|path| served_path(path).is_some(), Templates::Named)
            .into_iter()
            .map(|(path, _)| path.with_extension(""))
            .collect();
        let mut findings = Vec::new();
        for rule in self
            .certain_rules(&prepared)
            .filter(|rule| rule.section == Section::Releases)
        {
            for link in prepared.context.iterate(rule.promiser.as_bstr()) {
                let link: PathBuf = link.as_path().components().collect();
                if !downloads.contains(&link) {
                    let message = format!("no download provides {}", link.display());
                    findings.push(Finding::warning("release-without-download", &rule.pos, message, None));
                }
                findings.extend(self.writers_in(&prepared, &link));
            }
        }
        findings
    }

    fn certain_rules<'p>(&'p self, prepared: &'p Prepared) -> impl Iterator<Item = &'p Rule> {
        prepared
            .rules
            .iter()
            .filter(|rule| self.holds(&rule.class) == Membership::Yes)
    }

    /// Finds the rules that put something into a release. They run before the switch, and so reach only the old release.
    fn writers_in(&self, prepared: &Prepared, link: &std::path::Path) -> Vec<Finding> {
        let mut findings = Vec::new();
        for rule in self.certain_rules(prepared) {
            let written = match rule.section {
                Section::Releases => None,
                Section::Directories => rule.changed_path(),
                _ => rule.written_path(),
            };
            let paths = written.map_or_default(|text| prepared.context.iterate(text));
            if let Some(path) = paths.iter().find(|path| path.as_path().starts_with(link)) {
                let message = format!(
                    "{path} is in the built release {}, so each new release starts without this change",
                    link.display()
                );
                findings.push(Finding::warning("change-in-release", &rule.pos, message, None));
            }
        }
        findings
    }
}

impl Site {
    /// The values of `database=` in the rules of a host, by the places of those rules. A rule is left out if its value is not known.
    pub fn databases(&self, host: &str) -> Vec<(Pos, String)> {
        let Ok(prepared) = Host::exact(self, host).prepare() else {
            return Vec::new();
        };
        let named = |rule: &Rule| {
            let name = prepared.context.expand(rule.attrs.get("database")?.value.as_bstr());
            is_valid_database(&name).then(|| (rule.pos.clone(), name.to_string()))
        };
        prepared.rules.iter().filter_map(named).collect()
    }
}
