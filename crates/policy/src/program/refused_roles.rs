//! What a program loses when one of its roles is refused; see "A refused role" in cfroles(5).
//!
//! The host stays in the group of the role and keeps its values. Without the class, the rules under `!ROLE::` would run, and they may
//! remove the very service that the refusal protects. So a rule whose class depends on the role does not run either way.

use std::collections::BTreeSet;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::Program;
use crate::role_description::Refusal;
use crate::role_paths::is_rules_of;
use crate::{ClassExpr, Context, Pos, Rule, Section};

/// Why a file of the policy was read.
#[derive(Clone, Debug)]
pub(crate) struct ImportedFile {
    pub file: Arc<str>,
    /// The file that imports it.
    pub parent: Arc<str>,
    pub class: ClassExpr,
}

impl Program {
    /// The first line of the rules of a role.
    pub fn start_of_role(&self, role: &str) -> Option<Pos> {
        let import = self.imported.iter().find(|import| is_rules_of(&import.file, role))?;
        Some(Pos {
            file: import.file.clone(),
            line: 1,
            col: 1,
        })
    }

    /// Takes a role out of the program, with the rules and imports of the site that are for its class.
    pub fn refuse(&mut self, refusal: Refusal) {
        let role = refusal.role.clone();
        self.context.roles.retain(|other| *other != role);
        self.refusals.push(refusal);

        let context = &self.context;
        let of_other_role = |rule: &&Rule| context.roles.iter().any(|other| is_rules_of(&rule.pos.file, other));
        let watched_by_others: Vec<_> = self
            .rules
            .iter()
            .filter(of_other_role)
            .flat_map(|rule| watched_paths(rule, context))
            .collect();
        for rule in self.rules.iter().filter(|rule| is_rules_of(&rule.pos.file, &role)) {
            self.refused_paths.extend(copied_files(rule, context));
            // A firewall may watch some files of sshd. They still belong to the role that watches their whole directory.
            let mut watched = watched_paths(rule, context);
            watched.retain(|path| !watched_by_others.iter().any(|dir| is_below(path, dir)));
            self.refused_paths.extend(watched);
        }

        let is_refused = |name: &BStr| self.refusals.iter().any(|refusal| refusal.role == name);
        let depends_on_refused = |class: &ClassExpr| {
            let holds_without = || class.eval(&|name| !is_refused(name) && context.has(name));
            class.names().into_iter().any(is_refused) && !(context.holds(class) && holds_without())
        };
        // A file is read after the one that imports it, so one pass finds the nested imports too.
        let mut files = BTreeSet::new();
        for import in &self.imported {
            if depends_on_refused(&import.class) || files.contains(&import.parent) {
                files.insert(import.file.clone());
            }
        }

        let stays = |pos: &Pos, class: &ClassExpr| !files.contains(&pos.file) && !depends_on_refused(class);
        // These sections do nothing themselves, and other rules would reach further without them.
        let only_limits = |rule: &Rule| matches!(rule.section, Section::Ignore | Section::Filters | Section::Acl);
        self.rules
            .retain(|rule| only_limits(rule) || stays(&rule.pos, &rule.class));
        self.sets.retain(|set| stays(&set.pos, &set.class));
    }
}

/// The single files that a rule copies to.
fn copied_files(rule: &Rule, context: &Context) -> Vec<BString> {
    if rule.section != Section::Copy || rule.attrs.get("recurse").is_some() {
        return Vec::new();
    }
    rule.destination().map_or_default(|text| context.iterate(text))
}

fn watched_paths(rule: &Rule, context: &Context) -> Vec<BString> {
    if rule.section != Section::Services {
        return Vec::new();
    }
    rule.attrs
        .all("watch")
        .flat_map(|attr| context.iterate(attr.value.as_bstr()))
        .collect()
}

fn is_below(path: &[u8], dir: &[u8]) -> bool {
    let dir = dir.trim_suffix(b"/");
    matches!(path.strip_prefix(dir), Some([b'/', _, ..]))
}
