//! Compares the values of a whole site with what its rules and templates ask for. This finds what no rendering shows: a name in a
//! condition may be absent, and a key that nobody reads is valid.

mod catalog;
mod comparisons;
mod unused;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bstr::ByteSlice;
use serde_json::Value;

use super::references::template_tags;
use crate::classes::hard_classes;
use crate::program::uses::{self, Reader};
use crate::role_paths::{RolePath, local_name, local_name_in};
use crate::substitution::reference::{all_references, steps, top_name};
use crate::values::layer::{Kind, Layer, top_key};
use crate::{Finding, Outline, Pos, Program};
use catalog::{ELEMENT, Key, Missing, resolve, resolve_in_role};
use dsau_base::hosts::HostName;
use dsau_base::template::{Access, Operand, Step, Usage, is_helper};
use dsau_base::text::DiagnosticKind;
use dsau_base::text::{did_you_mean, is_typo};
pub use unused::Changes;

pub struct Audit<'l> {
    layers: Vec<&'l Layer>,
    root: Key<'l>,
    outline: &'l Outline,
    /// The classes and variables of the site.
    other_names: BTreeSet<String>,
    hosts: &'l [String],
    /// The dotted names that templates ask for, but that no file sets.
    missing: RefCell<BTreeSet<String>>,
}

impl<'l> Audit<'l> {
    pub fn new(
        layers: Vec<&'l Layer>,
        outline: &'l Outline,
        mut classes: BTreeSet<String>,
        hosts: &'l [String],
    ) -> Self {
        let mut root = Key::default();
        for layer in &layers {
            root.add_table(&layer.table);
        }
        classes.extend(outline.variable_names().map(ToString::to_string));
        Audit {
            layers,
            root,
            outline,
            other_names: classes,
            hosts,
            missing: RefCell::default(),
        }
    }

    /// Marks the values that a policy uses, and checks the order of their keys. References without a value are left to the check of
    /// each host.
    pub fn policy(&self, program: &Program) -> Vec<Finding> {
        let mut found = Vec::new();
        uses::texts(program, &mut |used| {
            for mut path in all_references(used.text).map(steps) {
                let keys = resolve(&[&self.root], &path).unwrap_or_default();
                if used.reader != Reader::Agent {
                    found.extend(keys.iter().find_map(|key| key_order(key, used.pos)));
                }
                // A reference to a table stands for its keys, and resolving them marks them as used.
                path.push(Step::Element);
                drop(resolve(&[&self.root], &path));
            }
        });
        found
    }

    /// `lists` are those by which a rule repeats the template, see [`crate::values::origin::Origin::lists`].
    pub fn template(&self, usage: &Usage, lists: &BTreeSet<String>) -> Vec<Finding> {
        let mut start = vec![&self.root];
        if !lists.is_empty() {
            for (word, key) in self.root.descendants() {
                if lists.contains(word) {
                    start.extend(key.children.values());
                }
                if lists.iter().any(|list| key.children.contains_key(list.as_str())) {
                    start.push(key);
                }
            }
        }

        let mut found = Vec::new();
        for (path, access, pos) in &usage.references {
            let keys = match self.role_of(pos) {
                Some(_) => resolve_in_role(self.start_in_role(path, lists).as_ref().unwrap_or(&start), path),
                None => resolve(&start, path),
            };
            match (keys, access) {
                (Err(missing), _) => found.extend(self.unknown_name(&missing, pos)),
                (Ok(keys), Access::Ordered) => found.extend(keys.iter().find_map(|key| key_order(key, pos))),
                (Ok(keys), Access::Whole) => {
                    for key in keys {
                        key.is_wholly_used.set(true);
                    }
                }
                (Ok(_), Access::Single) => {}
            }
        }

        for comparison in &usage.comparisons {
            let sides = comparison.operands.each_ref().map(|side| {
                side.iter()
                    .flat_map(|operand| self.samples(&start, operand, self.role_of(&comparison.pos).is_some()))
                    .collect()
            });
            found.extend(comparisons::check(comparison, &sides));
        }
        found
    }

    /// The role whose file has this position, if the site uses that role.
    fn role_of<'p>(&self, pos: &'p Pos) -> Option<&'p str> {
        Some(RolePath::of(pos.file.as_bytes())?.role).filter(|role| self.outline.uses_role(role))
    }

    /// Where a name begins in a repeated template of a role, unless it is that of the list. The field of an element hides any other
    /// value of its name, so that one does not count as used.
    fn start_in_role(&self, path: &[Step], lists: &BTreeSet<String>) -> Option<Vec<&Key<'l>>> {
        let Some(Step::Key(word)) = path.iter().find(|step| **step != Step::This) else {
            return None;
        };
        if lists.is_empty() || lists.contains(word) {
            return None;
        }

        let mut start: Vec<_> = self
            .root
            .descendants()
            .into_iter()
            .filter(|(name, _)| lists.contains(*name))
            .flat_map(|(_, table)| table.children.values())
            .collect();
        let is_field = start.iter().any(|element| element.children.contains_key(word.as_str()));
        if !is_field || self.outline.uses_role(word) {
            start.push(&self.root);
        }
        Some(start)
    }

    /// What an operand is on the hosts, as far as the site tells.
    fn samples(&self, start: &[&Key<'l>], operand: &Operand, is_in_role: bool) -> Vec<comparisons::Sample> {
        let resolve_name = if is_in_role { resolve_in_role } else { resolve };
        let sample = |text: String, is_quantity: bool| comparisons::Sample { text, is_quantity };
        let of_key = |key: &Key<'_>| {
            let is_version = ["version", "release"].iter().any(|word| key.name.contains(word));
            key.nodes
                .iter()
                .filter_map(|node| match node.kind {
                    Kind::Single(Value::Number(_)) | Kind::Decimal(_) => Some(sample(node.shown(), !is_version)),
                    Kind::Single(_) => Some(sample(node.shown(), false)),
                    _ => None,
                })
                .collect::<Vec<_>>()
        };

        match operand {
            Operand::Literal { text, is_number } => vec![sample(text.clone(), *is_number)],
            Operand::Name(path) => match resolve_name(start, path) {
                Ok(keys) => keys.into_iter().flat_map(of_key).collect(),
                Err(missing) if missing.is_first && missing.word == "host" => self
                    .hosts
                    .iter()
                    .map(|host| sample(HostName::new(host).short().into(), false))
                    .collect::<Vec<_>>(),
                Err(missing) => Vec::from_iter(self.outline.constant(&missing.word).map(|text| sample(text, false))),
            },
        }
    }

    fn is_other_name(&self, word: &str) -> bool {
        self.other_names.contains(word) || uses::is_special(word.as_bytes()) || Outline::is_hard_class(word.into())
    }

    /// Whether the first part of a dotted name is a value, a variable or the name of the host.
    pub fn is_name(&self, name: &str) -> bool {
        let top = top_key(name);
        self.root.children.contains_key(top) || self.outline.assigns(top) || ["host", "fqhost", "domain"].contains(&top)
    }

    /// A name that nothing sets may be optional, so it is a mistake only if the site has one that was probably meant.
    fn unknown_name(&self, missing: &Missing<'_, 'l>, pos: &Pos) -> Option<Finding> {
        let word = missing.word.as_str();
        let is_of_role = local_name_in(&pos.file, word).is_some_and(|local| self.other_names.contains(&local));
        if missing.is_first && (is_of_role || self.is_other_name(word)) {
            return None;
        }

        let names = missing
            .tables
            .iter()
            .map(|table| format!("{}.{word}", table.name).trim_start_matches('.').to_string());
        self.missing.borrow_mut().extend(names);

        // `default` and `json` are helpers, but also common names of optional fields.
        if is_helper(word) && !["default", "json"].contains(&word) {
            let message = format!("the helper '{word}' is taken for the name of a value");
            return Some(Finding::warning("helper-arguments", pos, message, None));
        }

        let hint = self.hint_for(missing, pos);
        let message = format!("nothing sets '{word}'");
        let mut finding = match hint {
            Some(_) => Finding::warning("unknown-name", pos, message, hint),
            // A role has optional fields that this site does not use.
            None if self.role_of(pos).is_some() => {
                return None;
            }
            None => Finding::note("unknown-name", pos, message),
        };
        finding.what.kind = Some(Box::new(DiagnosticKind::UnsetName(word.into())));
        Some(finding)
    }

    /// Suggests what a name that nothing sets was meant to be.
    fn hint_for(&self, missing: &Missing<'_, 'l>, pos: &Pos) -> Option<String> {
        let word = missing.word.as_str();
        let suggest = |key: &Key<'_>| Some(format!("did you mean '{}' ({})?", key.name, key.nodes.first()?.place()));
        let mut hint = missing
            .tables
            .iter()
            .flat_map(|table| &table.children)
            .find(|(name, _)| is_typo(word, name))
            .and_then(|(_, key)| suggest(key));
        let others = || {
            self.other_names
                .iter()
                .map(String::as_str)
                .chain(hard_classes::well_known().map(|name| -> &str { name }))
        };

        if missing.is_first {
            let stem = word.trim_end_matches(|c: char| c.is_ascii_digit() || c == '_');
            let class = || others().find(|name| is_typo(word, name) || (is_typo(stem, name) && name.len() > 4));
            let moved = || self.root.descendants().into_iter().find(|(name, _)| *name == word);
            let of_role = || self.root.children.get(self.role_of(pos)?)?.children.get(word);

            // The site has copied a template of a role.
            let local = || {
                self.outline
                    .roles()
                    .iter()
                    .map(|role| local_name(role, word))
                    .find(|name| self.role_of(pos).is_none() && self.other_names.contains(name))
            };
            hint = hint
                .or_else(|| Some(format!("outside of its role, write '{}'", local()?)))
                .or_else(|| suggest(of_role()?))
                .or_else(|| Some(format!("did you mean '{}'?", class()?)))
                // The optional fields of a role must not depend on the other keys that a site has.
                .or_else(|| {
                    if self.role_of(pos).is_none() {
                        suggest(moved()?.1)
                    } else {
                        None
                    }
                });
        } else if missing.is_bare_field && word == "item" {
            hint = Some("in a loop, write the field alone, or begin it with {{#each list as |item|}}".into());
        } else if missing.tables.iter().any(|table| table.name == "members") {
            hint = hint.or_else(|| {
                Some(format!(
                    "did you mean '{}'?",
                    others().find(|name| is_typo(word, name))?
                ))
            });
        } else if missing.is_bare_field
            && (self.root.children.contains_key(word)
                || self.other_names.contains(word)
                || Outline::is_hard_class(word.into()))
        {
            // Rendering reports a name of the host in a loop, but only while it is true.
            hint = hint.or(Some(format!(
                "in a loop, write @root.{word} for the name of the host, or this.{word} for a field"
            )));
        }

        hint.or_else(|| is_typo(word, "this").then(|| "did you mean 'this'?".into()))
    }

    /// The findings in the files of values. Call it after all policies and templates.
    /// `roles` says of each role whether it has hosts.
    pub fn values(&self, changes: &Changes<'_>, roles: &BTreeMap<&str, bool>) -> Vec<Finding> {
        let keys = self.root.descendants();
        let mut found = unused::find(&self.root, &self.missing.borrow(), changes, roles);
        for (_, key) in &keys {
            found.extend(unused::misspelled_elements(key));
            for node in &key.nodes {
                if let Kind::Single(Value::String(text)) = &node.kind
                    && let Some(reference) = self.reference_in(text.as_bytes())
                {
                    let message = format!("{reference} in {} is not expanded: a value is text", key.name);
                    let hint = "write it out, or combine the values in the template or rule";
                    found.push(Finding::warning(
                        "unexpanded-reference",
                        &node.pos,
                        message,
                        Some(hint.into()),
                    ));
                }
            }
        }

        for (name, pos) in self.layers.iter().flat_map(|layer| &layer.unset) {
            let names = keys
                .iter()
                .filter(|(_, key)| key.nodes.iter().any(|node| node.pos.file != pos.file))
                .map(|(_, key)| key.name.as_str());
            if !names.clone().any(|known| known == name) {
                let message = format!("{name} is unset, but no other file sets it");
                let is_in_list = keys
                    .iter()
                    .any(|(word, key)| *word == ELEMENT && name.starts_with(&format!("{}.", key.name)));
                let hint = is_in_list.then(|| "an element of a list cannot be unset; set the whole list".into());
                let similar = names.filter(|known| !name.starts_with(&format!("{known}.")));
                found.push(Finding::warning(
                    "no-effect",
                    pos,
                    message,
                    hint.or_else(|| did_you_mean(name.as_bytes(), similar)),
                ));
            }
        }
        found
    }

    /// The first tag or reference in the text of a value that was probably meant to be expanded.
    fn reference_in(&self, text: &[u8]) -> Option<String> {
        // Jinja is usually written with blanks, and the `{{instance}}` of Grafana without.
        let tag = template_tags(text)
            .find(|(at, name)| text[at + 2] == b' ' || self.is_name(name) || name.contains('_'))
            .map(|(_, name)| format!("{{{{{name}}}}}"));
        // nginx and others have a `${host}` of their own.
        let is_ours = |reference: &&[u8]| self.is_name(top_name(reference)) && *reference != b"${host}";
        tag.or_else(|| Some(all_references(text).find(is_ours)?.to_str_lossy().into()))
    }
}

/// Keys such as `20` and `100-deny` are probably meant to be in the order of their numbers, unless they are ports.
fn key_order(table: &Key<'_>, pos: &Pos) -> Option<Finding> {
    if table.name.split(['.', '_', '-']).any(|word| word == "ports") {
        return None;
    }
    let number = |word: &str| word.split(['-', '_', ' ']).next()?.parse::<u64>().ok();
    let numbered: Vec<_> = table.children.keys().filter(|word| number(word).is_some()).collect();
    let pair = numbered.windows(2).find(|pair| number(pair[0]) > number(pair[1]))?;
    let message = format!(
        "the keys of {} are sorted as text, so {} comes before {}",
        table.name, pair[0], pair[1]
    );
    Some(Finding::warning("key-order", pos, message, None))
}
