//! The tree of golden files (`master_files`), as far as a policy can tell what is wrong with it. A directory at its top has the
//! name of a class; what lies below it is kept at the same path on the machines of that class.

pub(crate) mod content;
mod file;
mod sources;
#[cfg(test)]
mod tests;

pub use file::{GoldenFile, LINTED_BYTES, may_have_finding, may_have_stray_text};
pub use sources::uncopied_golden_files;

use std::collections::{BTreeMap, BTreeSet};

use bstr::{BString, ByteSlice};

use super::file_classes::{ALL, Classes};
use super::{Finding, SiteNames, stray_text, tokens};
use crate::outline::PUBLIC_DIRECTORIES;
use crate::program::definers::Definers;
use crate::program::uses;
use crate::{Pos, Program, Section, canonify};
use dsau_base::text::did_you_mean;

/// Finds directories that are no class, classes that name no file, files that a rule changes too, tokens without a value, and
/// files below `/etc` that everybody could write. `dir` is the path of the tree for messages, `hosts` are the managed hosts. The
/// program must have been read with [`crate::Options::keep_text`].
pub fn golden_files(
    program: &Program,
    dir: &str,
    files: &[GoldenFile],
    hosts: &[String],
    site: &dyn SiteNames,
) -> Vec<Finding> {
    let definers = Definers::of(program);
    let mut check = Check {
        dir,
        site,
        findings: Vec::new(),
    };
    check.directories(program, &definers, files, hosts);
    check.changed_classes(program, &definers, files);
    check.rules(program, files);

    for file in files {
        check.content(file);
        if program.is_survey {
            check.findings.extend(stray_text(&check.name(file), &file.text, site));
        }
    }
    check.findings
}

struct Check<'a> {
    dir: &'a str,
    site: &'a dyn SiteNames,
    findings: Vec<Finding>,
}

impl Check<'_> {
    fn warn(&mut self, check: &'static str, pos: Pos, message: String, hint: Option<String>) {
        self.findings.push(Finding::warning(check, &pos, message, hint));
    }

    fn name(&self, file: &GoldenFile) -> String {
        match &file.in_role {
            Some(path) => path.to_string(),
            None => format!("{}/{}", self.dir, file.path),
        }
    }

    fn pos(&self, file: &GoldenFile, line: u32) -> Pos {
        Pos {
            file: self.name(file).into(),
            line,
            col: 1,
        }
    }

    /// Finds entries at the top of the tree whose files no host gets.
    fn directories(&mut self, program: &Program, definers: &Definers, files: &[GoldenFile], hosts: &[String]) {
        let classes = Classes::new(program, definers, hosts, self.site);
        let site = self.site;
        // The top-level names that have files. Empty directories are ignored, because a clone by git would lack them.
        let filled: BTreeSet<_> = files
            .iter()
            .filter(|file| !file.is_dir)
            .map(|file| file.parts())
            .map(|(top, _)| top)
            .collect();

        let is_about_tree = |name: &[u8]| name.starts_with(b".") || name.starts_with(b"README");
        let public = program.context.get(PUBLIC_DIRECTORIES).unwrap_or_default();
        let is_public = |name: &[u8]| public.split_str(":").any(|public| public.trim() == name);
        // An entry at the top must be the directory of a class, unless it documents the tree, is public, or is the source of a rule.
        let should_be_class = |file: &&GoldenFile| {
            !file.path.contains(&b'/')
                && filled.contains(file.path.as_bstr())
                && !is_about_tree(&file.path)
                && !is_public(&file.path)
                && !site.is_source(file.path.as_bstr())
                && !sources::is_source_of_rule(program, self.dir, &file.path)
        };

        for file in files.iter().filter(should_be_class) {
            let class = canonify(&file.path);
            if file.is_link {
                let message = format!(
                    "{} is a link, and no class directory: no host gets its files",
                    file.path
                );
                let hint = "define a group that has both classes".to_string();
                self.warn("golden-directory", self.pos(file, 1), message, Some(hint));
            } else if !file.is_dir {
                let message = format!("{} is outside the class directories: no host gets it", file.path);
                let hint = format!("files for every host belong in {ALL}, under their full path: {ALL}/etc/motd");
                self.warn("golden-directory", self.pos(file, 1), message, Some(hint));
            } else if classes.lack(&class) {
                let near = classes.suggestion(&class);
                let message = format!("no host has the class {class}, so none gets the files of {}", file.path);
                self.warn("golden-directory", self.pos(file, 1), message, near);
            }
        }
    }

    /// Finds predicates such as `etc_motd_changed` that no golden file can define. A copy defines that class when it changes `/etc/motd`.
    fn changed_classes(&mut self, program: &Program, definers: &Definers, files: &[GoldenFile]) {
        // The classes that golden files can define, and then those that predicates test, each with its first place.
        let made: BTreeSet<BString> = files
            .iter()
            .filter(|file| !file.is_dir)
            .flat_map(GoldenFile::changed_classes)
            .collect();
        let mut asked: BTreeMap<BString, Pos> = BTreeMap::new();
        uses::predicates(program, &mut |class, pos, _| {
            for name in class.names() {
                asked.entry(name.into()).or_insert_with(|| pos.clone());
            }
        });

        for (class, pos) in asked {
            // Report a class that nothing defines: no golden file, no member of a download, no statement, and not the rest of the site.
            if class.ends_with(b"_changed")
                && !made.contains(&class)
                && !files.iter().any(|file| file.may_have_member(&class))
                && !definers.by_name.contains_key(&class)
                && !self.site.defines_class(class.as_bstr())
            {
                let near = did_you_mean(class.as_bstr(), made.iter().filter_map(|name| name.to_str().ok()));
                let message = format!("{class} matches no file in {}, so it is never defined", self.dir);
                self.warn("golden-class", pos, message, near);
            }
        }
    }

    /// Finds rules that change a file which the copy of the golden files then restores.
    fn rules(&mut self, program: &Program, files: &[GoldenFile]) {
        // The golden files by their path on the hosts.
        let mut kept = BTreeMap::<BString, Vec<&GoldenFile>>::new();
        for file in files.iter().filter(|file| !file.is_dir) {
            let (_, host_path) = file.parts();
            kept.entry(host_path).or_default().push(file);
        }
        for rule in &program.rules {
            // The path on the host that the rule changes. A copy with class directories is the copy of the golden files itself.
            let path = match rule.section {
                Section::EditFiles => program.context.expand(rule.promiser.as_bstr()),
                // With one of these attributes, the rule may leave the file alone.
                Section::Disable
                    if program.is_survey
                        && ["action", "type", "size"]
                            .iter()
                            .all(|name| rule.attrs.get(name).is_none()) =>
                {
                    program.context.expand(rule.promiser.as_bstr())
                }
                Section::Copy if !rule.has_class_dirs() => match rule.destination() {
                    Some(destination) => program.context.expand(destination),
                    None => continue,
                },
                _ => continue,
            };
            let mut candidates = kept.get(&path).into_iter().flatten();

            // A golden file of that path conflicts only if some host may get both the file and the rule.
            if let Some(file) = candidates.rfind(|file| {
                let (class_dir, _) = file.parts();
                self.site.overlaps(class_dir, &rule.class)
            }) {
                let message = format!(
                    "{path} is changed here and restored from {}: both happen on every run",
                    self.name(file)
                );
                let hint = if file.in_role.is_some() {
                    "set a value of the role, or put your own version of the file into master_files"
                } else {
                    "make the change in the golden file, or remove the golden file"
                };

                let check = if rule.section == Section::Disable {
                    "made-and-removed"
                } else {
                    "edited-copy"
                };
                self.warn(check, rule.pos.clone(), message, Some(hint.into()));
            }
        }
    }

    /// Checks the mode of a golden file, and looks for tokens of a template that were never replaced.
    fn content(&mut self, file: &GoldenFile) {
        let (_, path) = file.parts();
        if file.mode & 0o002 != 0 && path.starts_with(b"/etc/") {
            let message = format!("mode {:o} makes {path} world-writable on the hosts", file.mode);
            let hint = format!("chmod o-w {}", self.name(file));
            self.warn("world-writable", self.pos(file, 1), message, Some(hint));
        }
        for (number, line) in (1..).zip(file.text.lines()) {
            if let Some(token) = tokens::token(line.as_bstr()) {
                let message = format!("{token} is a template token that was never replaced");
                self.warn("unfilled-token", self.pos(file, number), message, None);
                break;
            }
        }
    }
}
