//! The files that hosts would get, but that cannot work there or expose a key. A site may have been pushed with such files
//! already, so a finding is an error only in the push that introduces it.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::Site;
use crate::dead_links::{Links, Suspicion, target_on_host};
use crate::host::{Host, Source};
use crate::output::{Installed, Templates};
use crate::purpose::Former;
use crate::tree::{ENCRYPTED, OTHERS_READ, OTHERS_SEARCH, Tree};
use dsau_policy::data::SECRET_PLACEHOLDER;
use dsau_policy::{ClassExpr, Finding, Flaw, Membership, Rule, Section, Severity, has_private_key};
use dsau_rules::{BytesPath, FileRules};
use dsau_transfer::fsx::{Entry, Kind};

/// The names of these checks.
pub(super) const CHECKS: [&str; 6] = [
    "lfs-pointer",
    "ciphertext",
    "interpreter-line",
    "dead-link",
    "readable-key",
    "unit-secret",
];

/// The settings of a unit that `systemctl show` prints for every user, by the start of their names.
const PUBLIC_SETTINGS: [&str; 2] = ["Environment=", "Exec"];

impl Site {
    /// The findings of these checks, each with the hosts of the kind that has it. `former` describes the revisions that a push replaces,
    /// and is `None` outside of a push.
    pub(super) fn unusable_files(&self, former: Option<Former<'_>>) -> Vec<(Finding, &[String])> {
        let no_paths = BTreeSet::new();
        let mut found = self.find_unusable(former.map_or(&no_paths, |former| former.removed));
        found.retain(|(finding, ..)| !self.allows(finding.check, &finding.what.pos));

        // A firm finding becomes an error if one of the former revisions does not have it.
        if let Some(former) = former
            && self.outline.site_rules().refuses_likely_mistakes
            && !found.is_empty()
        {
            let key = |finding: &Finding| (finding.check, finding.what.pos.file.clone());
            (former.visit)(&mut |dir| {
                let site = dir.and_then(|dir| Site::read(dir, self.hosts.clone()).ok());
                let known: HashSet<_> = site
                    .iter()
                    .flat_map(|site| site.find_unusable(&no_paths))
                    .map(|(finding, ..)| key(&finding))
                    .collect();
                for (finding, suspicion, _) in &mut found {
                    if *suspicion == Suspicion::Firm && !known.contains(&key(finding)) {
                        finding.severity = Severity::Error;
                    }
                }
            });
        }
        found.into_iter().map(|(finding, _, hosts)| (finding, hosts)).collect()
    }

    /// Finds the unusable files in two steps. A cheap look at each source picks the suspects: files that may have a finding. Only a host
    /// with suspects then has its files installed and judged, which most sites never need. For `removed`, see [`Former::removed`].
    fn find_unusable(&self, removed: &BTreeSet<BString>) -> Vec<(Finding, Suspicion, &[String])> {
        // Whether a link is suspect depends on its source. Most sites have neither links nor suspect files, and so need no host.
        let may_be_suspect = |entry: &Entry| entry.kind == Kind::Link || self.is_suspect_file(entry);
        if !self.tree.entries.values().any(may_be_suspect) {
            return Vec::new();
        }

        let links = Links::new(&self.tree, removed);
        let mut by_source = BTreeMap::new();
        let mut found = Vec::new();
        for (host, names) in self.representatives().zip(self.kinds()) {
            let Ok(prepared) = host.prepare() else { continue };
            let mut suspects = HashMap::<&BStr, Suspicion>::new();
            for source in host.sources(&prepared) {
                let key = (source.rule.pos.clone(), source.path.clone(), source.destination.clone());
                let of_source = by_source.entry(key).or_insert_with(|| self.suspects(&source, &links));
                suspects.extend(of_source.iter().copied());
            }

            if !suspects.is_empty() {
                found.extend(
                    host.unusable_among(&suspects)
                        .into_iter()
                        .map(|(finding, suspicion)| (finding, suspicion, names.as_slice())),
                );
            }
        }
        found
    }

    /// Whether an object is a regular file that may have a finding.
    fn is_suspect_file(&self, entry: &Entry) -> bool {
        let tree = &self.tree;
        // A secret is meant to be ciphertext.
        if entry.kind != Kind::File || (tree.has_secrets && entry.path.ends_with(ENCRYPTED)) {
            return false;
        }
        // A template could print a private key from the values.
        if tree.has_key_in_values && tree.templates.contains_key(&entry.path) {
            return true;
        }
        let text = tree.beginning(entry.path.as_bstr());
        let may_have_secret_setting = || {
            self.outline.site_rules().reports_habits
                && tree.templates.contains_key(&entry.path)
                && text.lines().any(is_public_setting)
        };
        Flaw::of(b"", &text).is_some() || has_private_key(&text) || may_have_secret_setting()
    }

    /// The files of a source that may have a finding.
    fn suspects(&self, source: &Source<'_>, links: &Links<'_>) -> Vec<(&BStr, Suspicion)> {
        let tree = &self.tree;
        let suspicion = |name: &BStr, entry: &Entry| match entry.kind {
            Kind::Link => links.suspicion(source, name, entry),
            _ => self.is_suspect_file(entry).then_some(Suspicion::Firm),
        };

        // Look at the source itself, which has an empty name, and at everything below it.
        let below = Tree::below(&tree.entries, &source.path).map(|(name, _, entry)| (name, entry));
        tree.entries
            .get(&source.path)
            .map(|entry| (BStr::new(""), entry))
            .into_iter()
            .chain(below)
            .filter_map(|(name, entry)| Some((entry.path.as_bstr(), suspicion(name, entry)?)))
            .collect()
    }
}

impl Host<'_> {
    fn unusable_among(&self, suspects: &HashMap<&BStr, Suspicion>) -> Vec<(Finding, Suspicion)> {
        let tree = &self.site.tree;
        let provided = LazyCell::new(|| self.provided_paths());
        let possible_rules = LazyCell::new(|| self.possible_file_rules());
        let closed_directories = LazyCell::new(|| self.closed_directories());
        let judge = |(destination, file): (PathBuf, Installed)| {
            let suspicion = *suspects.get(file.path.as_bstr())?;
            let (check, message) = if file.entry.kind == Kind::Link {
                let target = target_on_host(&destination, file.entry.target.as_bstr());
                if provided.has(&target) {
                    return None;
                }
                let mut message = format!("the link leads to {}, which no rule puts on the host", target.display());
                if suspicion == Suspicion::Weak {
                    message += "; the link is dead unless the system has it";
                }
                ("dead-link", message)
            } else {
                let text = file
                    .content
                    .clone()
                    .unwrap_or_else(|| tree.beginning(file.path.as_bstr()));

                // The mode of a directory above the file may keep other users out, in the site or by a rule of `directories:`.
                let is_in_closed_directory = || {
                    tree.is_enclosed(file.path.as_bstr())
                        || closed_directories.iter().any(|dir| destination.starts_with(dir))
                };
                // If it is uncertain whether the host gets the file, an equally uncertain rule may restrict its mode.
                let may_be_restricted = || {
                    !file.is_certain && possible_rules.mode_for(&destination, file.entry.mode, false) & OTHERS_READ == 0
                };
                let is_readable = file.is_readable() && !is_in_closed_directory() && !may_be_restricted();
                match judge_content(&destination, &text, is_readable) {
                    None if self.site.outline.site_rules().reports_habits => secret_in_unit(&destination, &text)?,
                    found => found?,
                }
            };
            Some((
                Finding::warning(check, &tree.pos(&file.path, 1), message, None),
                suspicion,
            ))
        };
        let installed = self.installed(&|path| suspects.contains_key(path), Templates::Rendered);
        installed.into_iter().filter_map(judge).collect()
    }

    /// The directories that a rule of `directories:` keeps other users out of.
    fn closed_directories(&self) -> Vec<PathBuf> {
        let Ok(prepared) = self.prepare() else {
            return Vec::new();
        };

        let closes = |rule: &&Rule| {
            let mode = prepared.mode_change(rule);
            rule.section == Section::Directories
                && self.holds(&rule.class) != Membership::No
                && mode.is_some_and(|mode| mode.apply_to_dir(0o755, true) & OTHERS_SEARCH == 0)
        };
        prepared
            .rules
            .iter()
            .filter(closes)
            .flat_map(|rule| prepared.context.iterate(rule.promiser.as_bstr()))
            .map(|path| path.as_path().into())
            .collect()
    }

    /// The rules for modes that the host may have, as if it had them all.
    /// A file under a class that only the host can evaluate usually has its mode from a rule under the same class.
    fn possible_file_rules(&self) -> FileRules {
        let Ok(prepared) = self.prepare() else {
            return FileRules::default();
        };
        let is_possible = |rule: &&Rule| prepared.has_files && self.holds(&rule.class) != Membership::No;
        let unconditional = |rule: &Rule| Rule {
            class: ClassExpr::any(),
            ..rule.clone()
        };
        let rules: Vec<_> = prepared.rules.iter().filter(is_possible).map(unconditional).collect();
        FileRules::of(rules.iter(), &prepared.context)
    }
}

/// The name of the check, and its message.
fn judge_content(destination: &Path, text: &[u8], is_readable: bool) -> Option<(&'static str, String)> {
    let name = destination.file_name().unwrap_or_default();
    Some(match Flaw::of(name.as_encoded_bytes(), text) {
        Some(Flaw::LfsPointer) => (
            "lfs-pointer",
            "this is a pointer of Git LFS, not the file itself".into(),
        ),
        Some(Flaw::Ciphertext(program)) => (
            "ciphertext",
            format!("the file is encrypted with {program}, and would be installed like that"),
        ),
        Some(Flaw::CarriageReturn) => (
            "interpreter-line",
            "the script cannot run: its first line ends in a carriage return (CRLF)".into(),
        ),
        Some(Flaw::ByteOrderMark) => (
            "interpreter-line",
            "the script cannot run: a byte order mark precedes its '#!'".into(),
        ),
        None if is_readable && has_private_key(text) => (
            "readable-key",
            format!(
                "{} has a private key, and every user could read it",
                destination.display()
            ),
        ),
        None => return None,
    })
}

fn is_public_setting(line: &[u8]) -> bool {
    PUBLIC_SETTINGS
        .iter()
        .any(|start| line.trim_start().starts_with(start.as_bytes()))
}

/// As [`judge_content`] for a rendered unit, in which a placeholder stands for each secret.
fn secret_in_unit(destination: &Path, text: &[u8]) -> Option<(&'static str, String)> {
    let is_unit = destination.iter().any(|name| name == "systemd");
    let joined = text.replace("\\\n", " ");
    let line = joined
        .lines()
        .find(|line| is_public_setting(line) && line.contains_str(SECRET_PLACEHOLDER))?;
    let (setting, _) = line.trim_start().split_once_str("=")?;
    let message = format!(
        "{}= in {} has a secret, which 'systemctl show' prints for every user",
        setting.as_bstr(),
        destination.display()
    );
    is_unit.then_some(("unit-secret", message))
}
