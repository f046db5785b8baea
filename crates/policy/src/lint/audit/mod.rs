//! Compares the values of a whole site with what its rules and templates ask for. This finds what no rendering shows: a name in a
//! condition may be absent, and a key that nobody reads is valid.
//!
//! The keys of all files of values form one tree (`catalog`). Each name in a rule or a template is resolved in it, which marks the keys on
//! the way as used. A template is *repeated* if its rule names a list: it is then rendered for each element, whose fields it sees by name.

mod catalog;
mod comparisons;
mod conditions;
mod unused;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bstr::ByteSlice;
use serde_json::Value;

use super::references::template_tags;
use crate::classes::hard_classes;
use crate::facts::CAPACITY_NAMES;
use crate::program::uses::{self, Reader};
use crate::role_description::{ALLOW_SYSTEM_VALUE, ANY_ELEMENT, RoleDescription, TAKEOVER_VALUE};
use crate::role_paths::{RolePath, local_name, local_name_in};
use crate::substitution::reference::{all_references, steps, top_name};
use crate::values::formula::DERIVE;
use crate::values::layer::{Kind, Layer, top_key};
use crate::{Finding, Outline, Pos, Program, Rule};
use catalog::{ELEMENT, Key, Missing, resolve, resolve_in_role};
pub use conditions::undeclared;
use dsau_base::hosts::HostName;
use dsau_base::template::{Access, Operand, Step, Usage, is_helper};
use dsau_base::text::DiagnosticKind;
use dsau_base::text::{did_you_mean, is_typo};
pub use unused::Changes;

/// The values of a site, and the record of which of them its rules and templates use.
pub struct Audit<'l> {
    layers: Vec<&'l Layer>,
    /// The tree of the keys of all layers.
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
        for condition in program.rules.iter().flat_map(Rule::conditions) {
            drop(resolve(&[&self.root], &steps(&condition.reference())));
        }
        found
    }

    /// Marks the values that a template uses, and checks its names and comparisons. `lists` are those by which a rule repeats the template,
    /// see [`crate::values::origin::Origin::lists`].
    pub fn template(&self, usage: &Usage, lists: &BTreeSet<String>) -> Vec<Finding> {
        // The tables in which a name may begin: the top level, and in a repeated template also the elements of its lists and the tables
        // that contain these lists.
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

    /// Marks the values that formulas use, and checks the names and helpers in these formulas.
    pub fn formulas(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        for (_, formula) in self.layers.iter().flat_map(|layer| &layer.formulas) {
            // The check of each host reports a formula that does not compile.
            let Ok(compiled) = formula.compiled() else { continue };
            let usage = compiled.template.usage();
            let mut findings = self.template(usage, &BTreeSet::new());
            for (check, mistake) in &usage.mistakes {
                findings.push(Finding::warning(
                    check,
                    &formula.pos,
                    mistake.message.clone(),
                    mistake.hint.clone(),
                ));
            }
            for finding in &mut findings {
                finding.what.pos = formula.pos.clone();
            }
            found.extend(findings);

            // A single tag may pass on a whole table, whose keys are then read under another name.
            if compiled.typed.is_some() {
                for (path, ..) in &usage.references {
                    for key in resolve(&[&self.root], path).unwrap_or_default() {
                        key.is_wholly_used.set(true);
                    }
                }
            }
        }
        found
    }

    /// Marks the values that a role declares as used. Call it after all policies and templates.
    pub fn description(&self, role: &str, description: &RoleDescription) {
        let names: Vec<_> = description
            .values
            .iter()
            .map(|value| value.name.as_str())
            .chain([TAKEOVER_VALUE, ALLOW_SYSTEM_VALUE])
            .collect();
        for name in &names {
            let mut keys = vec![&self.root];
            for step in [role].into_iter().chain(name.split('.')) {
                for key in &keys {
                    key.is_used.set(true);
                    if step != ANY_ELEMENT {
                        key.asked.borrow_mut().insert(step.into());
                    }
                }
                keys = keys
                    .iter()
                    .flat_map(|key| &key.children)
                    .filter(|(word, _)| step == ANY_ELEMENT || step == **word)
                    .map(|(_, key)| key)
                    .collect();
            }

            // If neither a template nor a declaration says which keys a table has, it may have any.
            let has_fields = names.iter().any(|other| other.starts_with(&format!("{name}.")));
            for key in keys {
                if !key.is_used.replace(true) && !has_fields {
                    key.is_wholly_used.set(true);
                }
            }
        }
    }

    /// The role whose file has this position, if the site uses that role.
    fn role_of<'p>(&self, pos: &'p Pos) -> Option<&'p str> {
        Some(RolePath::of(pos.file.as_bytes())?.role).filter(|role| self.outline.uses_role(role))
    }

    /// The tables in which a name may begin in a repeated template of a role. `None` if the template is not repeated, or the name is that
    /// of one of its lists.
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
        // The field of an element hides a top-level value of the same name, which must then not count as used. The table of a role is
        // never hidden.
        let is_field = start.iter().any(|element| element.children.contains_key(word.as_str()));
        if !is_field || self.outline.uses_role(word) {
            start.push(&self.root);
        }
        Some(start)
    }

    /// The values that an operand of a comparison has on the hosts, as far as the files of the site show them.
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
                // The name is no value. It may be `host`, which has the name of each host, or else a constant of the policy.
                Err(missing) if missing.is_first && missing.word == "host" => self
                    .hosts
                    .iter()
                    .map(|host| sample(HostName::new(host).short().into(), false))
                    .collect::<Vec<_>>(),
                Err(missing) => Vec::from_iter(self.outline.constant(&missing.word).map(|text| sample(text, false))),
            },
        }
    }

    /// Whether the word is something other than a value: a class or a variable, of the site or built in.
    fn is_other_name(&self, word: &str) -> bool {
        self.other_names.contains(word)
            || uses::is_special(word.as_bytes())
            || Outline::is_hard_class(word.into())
            || CAPACITY_NAMES.contains(&word)
    }

    /// Whether the first part of a dotted name is a value, a variable or the name of the host.
    pub fn is_name(&self, name: &str) -> bool {
        let top = top_key(name);
        self.root.children.contains_key(top) || self.outline.assigns(top) || ["host", "fqhost", "domain"].contains(&top)
    }

    /// The finding for a name that nothing sets. The name may be optional, so it is a warning only if the site has another name that was
    /// probably meant.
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

        // These are helpers, but also common names of optional fields.
        let is_common = [
            "add",
            "base64",
            "ceil",
            "contains",
            "default",
            "floor",
            "json",
            "lower",
            "max",
            "min",
            "mod",
            "replace",
            "round",
            "sub",
            "trim",
            "upper",
            "url_encode",
        ]
        .contains(&word);
        if is_helper(word) && !is_common {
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
        // The best hint is a similar key in a table where the word was looked for.
        let mut hint = missing
            .tables
            .iter()
            .flat_map(|table| &table.children)
            .find(|(name, _)| is_typo(word, name))
            .and_then(|(_, key)| suggest(key));
        let classes_and_variables = || {
            self.other_names
                .iter()
                .map(String::as_str)
                .chain(hard_classes::well_known().map(|name| -> &str { name }))
        };

        if missing.is_first {
            // The word begins the name, so it may also be meant as a class, a variable, or a key at another level.
            let stem = word.trim_end_matches(|c: char| c.is_ascii_digit() || c == '_');
            let similar_class =
                || classes_and_variables().find(|name| is_typo(word, name) || (is_typo(stem, name) && name.len() > 4));
            let in_other_table = || self.root.descendants().into_iter().find(|(name, _)| *name == word);
            let below_role = || self.root.children.get(self.role_of(pos)?)?.children.get(word);

            // The site may have copied a template out of a role, where the names of the role need no prefix.
            let with_role_prefix = || {
                self.outline
                    .roles()
                    .iter()
                    .map(|role| local_name(role, word))
                    .find(|name| self.role_of(pos).is_none() && self.other_names.contains(name))
            };
            // The first of these searches that finds something gives the hint.
            hint = hint
                .or_else(|| Some(format!("outside of its role, write '{}'", with_role_prefix()?)))
                .or_else(|| suggest(below_role()?))
                .or_else(|| Some(format!("did you mean '{}'?", similar_class()?)))
                // Last, a key of this name in another table. This is not tried in the file of a role, whose optional fields must not
                // cause warnings just because the site has such a key elsewhere.
                .or_else(|| {
                    if self.role_of(pos).is_none() {
                        let (_, key) = in_other_table()?;
                        suggest(key)
                    } else {
                        None
                    }
                });
        } else if missing.is_bare_field && word == "item" {
            // `item` is what Ansible calls the element of a loop.
            hint = Some("in a loop, write the field alone, or begin it with {{#each list as |item|}}".into());
        } else if missing.tables.iter().any(|table| table.name == "members") {
            // In `members.WORD`, the word is the name of a group.
            hint = hint.or_else(|| {
                Some(format!(
                    "did you mean '{}'?",
                    classes_and_variables().find(|name| is_typo(word, name))?
                ))
            });
        } else if missing.is_bare_field
            && (self.root.children.contains_key(word)
                || self.other_names.contains(word)
                || Outline::is_hard_class(word.into()))
        {
            // Within a loop, the word is looked up in the element, but a top-level value, variable or class has this name.
            // Rendering reports that too, but only on the hosts that have the name.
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

        // Misspelled elements, and references within the texts of values.
        for (_, key) in &keys {
            found.extend(unused::misspelled_elements(key));
            for node in &key.nodes {
                if let Kind::Single(Value::String(text)) = &node.kind
                    && let Some(reference) = self.reference_in(text.as_bytes())
                {
                    let message = format!("{reference} in {} is not expanded: a value is text", key.name);
                    let hint =
                        format!("to derive it from other values, write {{ {DERIVE} = \"...\" }} with a template");
                    found.push(Finding::warning("unexpanded-reference", &node.pos, message, Some(hint)));
                }
            }
        }

        // Names in `dsau_unset` that no other file sets.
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
                // The tables above the name are not worth suggesting.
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
        // `{{ name }}` with blanks is probably left from Jinja. A tag without them may be meant for another program, as `{{instance}}` for
        // Grafana, so it counts only if the site has the name, or the name has an underscore.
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
