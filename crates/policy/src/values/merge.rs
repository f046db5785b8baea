//! The values of one host. Tables are merged; anything else is replaced by a more specific class.
//!
//! A *layer* is one file of values. Two layers *tie* if neither of their classes takes precedence; then they must agree on their values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::formula::Formula;
use super::layer::{Kind, Layer, Node, Table, UNSET, find, formulas_in};
use super::precedence::{Precedence, Rank};
use super::unset;
use crate::{Finding, PolicyError, Pos};

#[derive(Clone, Debug, Default)]
pub struct Values {
    pub(crate) root: Table,
    /// The files of values, each with the rank and name of its class. The least specific comes first.
    pub(crate) layers: Vec<(Rank, String, Arc<Layer>)>,
}

/// A value, and the class that has it.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    rank: Rank,
    class: &'a str,
    node: &'a Node,
}

impl Values {
    /// Merges the files of values of one host. Each comes with the rank and the name of its class.
    pub fn merge(
        mut layers: Vec<(Rank, String, Arc<Layer>)>,
        precedence: Precedence<'_>,
    ) -> Result<Values, Vec<PolicyError>> {
        precedence.sort(&mut layers, |(rank, class, _)| (*rank, class.as_bytes()));
        let mut errors = Vec::new();
        let remaining = unset::apply(&layers, precedence, &mut errors);
        let tables: Vec<_> = layers
            .iter()
            .zip(&remaining)
            .map(|((rank, class, _), table)| (*rank, class.as_str(), &**table))
            .collect();
        let root = merge_tables(&tables, "", precedence, &mut errors);
        if errors.is_empty() {
            Ok(Values { root, layers })
        } else {
            Err(errors)
        }
    }

    /// Whether the host has no file of values.
    pub fn is_empty(&self) -> bool {
        self.layers.is_empty()
    }

    pub fn has(&self, name: &str) -> bool {
        self.root.contains_key(name)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.root.keys().map(String::as_str)
    }

    /// The text of the value with this dotted name, the elements of a list, or the keys of a table. A secret is `(secret)` unless
    /// `shows_secrets` is set.
    pub fn texts(&self, name: &str, shows_secrets: bool) -> Option<Vec<String>> {
        let text = |node: &Node| match &node.kind {
            Kind::Single(serde_json::Value::String(text)) => text.clone(),
            Kind::Secret(Some(secret)) if shows_secrets => secret.0.clone(),
            _ => node.shown(),
        };
        let (_, node) = find(&self.root, name)?;
        Some(match &node.kind {
            Kind::List(list) => list.iter().map(text).collect(),
            Kind::Table(table) => table.keys().cloned().collect(),
            Kind::Single(_) | Kind::Decimal(_) | Kind::Secret(_) | Kind::Derived(_) => vec![text(node)],
        })
    }

    /// The derived values that are not evaluated; see [`Node::formulas`].
    pub(crate) fn formulas(&self) -> Vec<(Vec<String>, Arc<Formula>)> {
        if !self.has_derived_values() {
            return Vec::new();
        }
        formulas_in(self.root.iter())
    }

    /// Whether a file of the host has a derived value, even if another file overrides it.
    pub fn has_derived_values(&self) -> bool {
        self.layers.iter().any(|(.., layer)| layer.has_derived_values())
    }

    /// The words in formulas that name no value. They may be variables or classes.
    pub fn foreign_inputs(&self) -> BTreeSet<String> {
        self.layers
            .iter()
            .flat_map(|(.., layer)| layer.formula_inputs())
            .filter(|(_, name)| !self.has(name))
            .map(|(_, name)| name.to_string())
            .collect()
    }

    /// In a check: whether the value with this top-level name has a part whose formula only the host can evaluate.
    pub fn is_undecided(&self, name: &str) -> bool {
        self.has_derived_values() && self.root.get(name).is_some_and(|node| !node.formulas().is_empty())
    }

    /// The names that the classes of the host unset.
    pub fn unset(&self) -> impl Iterator<Item = &(String, Pos)> {
        self.layers.iter().flat_map(|(.., layer)| &layer.unset)
    }

    /// Warns of each empty table whose name has inherited keys. An empty list replaces an inherited list, but an empty table is merged
    /// with the inherited one, so the keys stay.
    pub fn ignored_tables(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        for (at, (.., layer)) in self.layers.iter().enumerate() {
            for (name, pos) in &layer.empty_tables {
                // The keys that less specific layers have in this table. Layers that the host may not have at all are left out.
                let mut inherited = self.layers[..at]
                    .iter()
                    .filter(|(rank, ..)| *rank != Rank::Possible)
                    .filter_map(|(.., other)| table_at(&other.table, name))
                    .flat_map(Table::keys);
                let survives_merge =
                    |key: &&String| table_at(&self.root, name).is_some_and(|merged| merged.contains_key(*key));
                if let Some(key) = inherited.find(survives_merge) {
                    let message = format!("the empty table has no effect: tables are merged, so {name}.{key} stays");
                    let hint = format!("add {UNSET} = [\"{name}\"] at the top of this file");
                    found.push(Finding::warning("no-effect", pos, message, Some(hint)));
                }
            }
        }
        found
    }

    /// Warns of each table that overrides a derived value. Tables are merged before any formula is evaluated, so it replaces the result.
    pub fn replaced_formulas(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        for (at, (.., derived)) in self.layers.iter().enumerate() {
            for (keys, formula) in &derived.formulas {
                let path: Vec<_> = keys.iter().map(String::as_str).collect();
                let name = path.join(".");
                let is_unset = || {
                    self.unset()
                        .any(|(unset, _)| format!("{name}.").starts_with(&format!("{unset}.")))
                };
                let table = self.layers[at + 1..]
                    .iter()
                    .filter_map(|(.., layer)| at_path(&layer.table, &path))
                    .find(|node| matches!(&node.kind, Kind::Table(table) if !table.is_empty()));
                if let Some(table) = table
                    && !is_unset()
                {
                    let file = &formula.pos.file;
                    let message = format!("{name} loses the keys that the formula in {file} gives it");
                    let hint = format!(
                        "add the key to the table from which it is derived, or confirm the loss with {UNSET} = [\"{name}\"]"
                    );
                    found.push(Finding::warning("lost-keys", &table.pos, message, Some(hint)));
                }
            }
        }
        found
    }

    /// The texts of all secrets, including the derived and the overridden ones.
    pub fn secrets(&self) -> BTreeSet<&str> {
        self.layers
            .iter()
            .flat_map(|(_, _, layer)| layer.table.values())
            .chain(self.root.values())
            .flat_map(Node::secrets)
            .filter_map(|node| match &node.kind {
                Kind::Secret(text) => Some(text.as_ref()?.0.as_str()),
                _ => None,
            })
            .collect()
    }

    /// Each value that is not a table with keys: its dotted name, its text or formula, and its file.
    pub fn leaves(&self) -> Vec<(String, String, Arc<str>)> {
        let mut leaves = Vec::new();
        let mut pending: Vec<_> = self.root.iter().map(|(key, node)| (key.clone(), node)).collect();
        while let Some((name, node)) = pending.pop() {
            match &node.kind {
                Kind::Table(table) if !table.is_empty() => {
                    pending.extend(table.iter().map(|(key, node)| (format!("{name}.{key}"), node)));
                }
                Kind::Derived(formula) => leaves.push((name, formula.text.clone(), Arc::clone(&node.pos.file))),
                _ => leaves.push((name, node.to_public_json().to_string(), Arc::clone(&node.pos.file))),
            }
        }
        leaves
    }

    /// Each value at or below a dotted name: its name, its text, and where it comes from.
    pub fn explain(&self, name: &str) -> Vec<(String, String, String)> {
        let mut lines = Vec::new();
        if let Some((path, node)) = find(&self.root, name) {
            self.explain_node(path, node, &mut lines);
        }

        // Also show the names above or below `name` that are unset, unless another class has set them again.
        let is_within = |inner: &str, outer: &str| format!("{inner}.").starts_with(&format!("{outer}."));
        for (unset, pos) in self.unset() {
            if (is_within(unset, name) || is_within(name, unset)) && find(&self.root, unset).is_none() {
                lines.push((unset.clone(), "(unset)".into(), format!("{}:{}", pos.file, pos.line)));
            }
        }
        lines
    }

    fn explain_node<'a>(&self, path: Vec<&'a str>, node: &'a Node, lines: &mut Vec<(String, String, String)>) {
        if let Kind::Table(table) = &node.kind
            && !table.is_empty()
        {
            for (key, node) in table.iter() {
                self.explain_node([path.as_slice(), &[key]].concat(), node, lines);
            }
            return;
        }

        // The values that other layers have for the same name, and that have lost.
        let replaced: String = self
            .layers
            .iter()
            .rev()
            .filter_map(|(_, _, layer)| at_path(&layer.table, &path))
            .filter(|other| other.pos != node.pos)
            .map(|other| format!(", over {} in {}", other.shown(), other.place()))
            .collect();
        let formula = self
            .layers
            .iter()
            .find_map(|(_, _, layer)| match at_path(&layer.table, &path)? {
                Node {
                    kind: Kind::Derived(formula),
                    pos,
                } if *pos == node.pos => Some(format!(", derived from {:?}", formula.text)),
                _ => None,
            })
            .unwrap_or_default();
        let text = match node.kind {
            Kind::Derived(_) => "(known only on the host)".into(),
            _ => node.shown(),
        };
        lines.push((path.join("."), text, node.place() + &formula + &replaced));
    }
}

fn at_path<'a>(table: &'a Table, path: &[&str]) -> Option<&'a Node> {
    let (first, rest) = path.split_first()?;
    match table.get(*first)? {
        node if rest.is_empty() => Some(node),
        Node {
            kind: Kind::Table(table),
            ..
        } => at_path(table, rest),
        _ => None,
    }
}

/// Merges tables key by key; the least specific comes first. `prefix` is their dotted name for messages, such as `db.`, and is empty at
/// the top.
fn merge_tables(
    tables: &[(Rank, &str, &Table)],
    prefix: &str,
    precedence: Precedence<'_>,
    errors: &mut Vec<PolicyError>,
) -> Table {
    let mut candidates = BTreeMap::<&String, Vec<Candidate<'_>>>::new();
    for &(rank, class, table) in tables {
        for (key, node) in table {
            candidates.entry(key).or_default().push(Candidate { rank, class, node });
        }
    }
    candidates
        .into_iter()
        .filter_map(|(key, candidates)| {
            let node = merge_nodes(&candidates, &format!("{prefix}{key}"), precedence, errors)?;
            Some((key.clone(), node))
        })
        .collect()
}

/// The value of `name` from the candidates, of which the last is the most specific. A tie between different values goes to `errors`.
fn merge_nodes(
    candidates: &[Candidate<'_>],
    name: &str,
    precedence: Precedence<'_>,
    errors: &mut Vec<PolicyError>,
) -> Option<Node> {
    let winner = candidates.last()?;
    // The rivals are the candidates that tie with the winner.
    let rivals = precedence.rivals(candidates, |one| (one.rank, one.class.as_bytes()));
    if let Some(rival) = rivals.into_iter().find(|other| disagree(other.node, winner.node)) {
        let message = format!(
            "{name} is {} here, but {} in {}",
            winner.node.shown(),
            rival.node.shown(),
            rival.node.place()
        );
        let hint = if rival.class == winner.class {
            "remove one of them".into()
        } else {
            let one = rival.class;
            let other = winner.class;
            let nesting = if precedence.site_rules().subgroups_win && winner.rank == Rank::Group {
                "make one a member of the other, "
            } else {
                ""
            };
            format!(
                "neither {one} nor {other} takes precedence: {nesting}remove one, or set it in the file of the host"
            )
        };
        errors.push(PolicyError::new(&winner.node.pos, message).with_hint(Some(hint)));
    }

    // A winning table is merged with the tables before it, back to the first candidate that is no table.
    let mut tables: Vec<_> = candidates
        .iter()
        .rev()
        .map_while(|one| match &one.node.kind {
            Kind::Table(table) => Some((one.rank, one.class, table.as_ref())),
            _ => None,
        })
        .collect();
    if tables.len() < 2 {
        return Some(winner.node.clone());
    }
    tables.reverse();
    Some(Node {
        kind: Kind::Table(Arc::new(merge_tables(&tables, &format!("{name}."), precedence, errors))),
        pos: winner.node.pos.clone(),
    })
}

fn disagree(one: &Node, other: &Node) -> bool {
    match (&one.kind, &other.kind) {
        // Tables are compared key by key when they are merged.
        (Kind::Table(_), Kind::Table(_)) => false,
        // Secrets are never compared, because a check that cannot decrypt them must come to the same result as the host.
        (Kind::Secret(_), _) | (_, Kind::Secret(_)) => true,
        _ => one.to_public_json() != other.to_public_json(),
    }
}

fn table_at<'t>(table: &'t Table, name: &str) -> Option<&'t Table> {
    match &find(table, name)?.1.kind {
        Kind::Table(table) => Some(table),
        _ => None,
    }
}
