//! The keys of all files of values as one tree, which records how rules and templates use them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use crate::values::layer::{Kind, Layer, Node, Table};
use dsau_base::template::Step;
use dsau_base::text::is_typo;

/// The key under which all elements of a list are kept. No real key has a control character.
pub(super) const ELEMENT: &str = "\0";

/// A node of the tree: one key, with all that any file of values has under it. The root has an empty name.
#[derive(Default)]
pub(super) struct Key<'l> {
    /// The full dotted name, such as `db.port`.
    pub name: String,
    /// The value of the key in each file or element that has it.
    pub nodes: Vec<&'l Node>,
    pub children: BTreeMap<&'l str, Key<'l>>,
    pub is_used: Cell<bool>,
    /// A template uses the value as a whole, so all keys below it count as used.
    pub is_wholly_used: Cell<bool>,
    /// The names that were looked up below this key.
    pub asked: RefCell<BTreeSet<String>>,
}

/// A part of a name that no file has.
pub(super) struct Missing<'k, 'l> {
    pub word: String,
    /// The word is the first part of the name.
    pub is_first: bool,
    /// The word is looked up directly in the element of a loop.
    pub is_bare_field: bool,
    /// The tables in which the word was looked for.
    pub tables: Vec<&'k Key<'l>>,
}

impl<'l> Key<'l> {
    pub fn add_table(&mut self, table: &'l Table) {
        for (word, node) in table {
            self.add(word, node);
        }
    }

    fn add(&mut self, word: &'l str, node: &'l Node) {
        let child = self.children.entry(word).or_insert_with(|| Key {
            name: match (self.name.as_str(), word) {
                // An element goes by the name of its list, and a key of the root has no prefix.
                (name, ELEMENT) | ("", name) => name.into(),
                (parent, _) => format!("{parent}.{word}"),
            },
            ..Key::default()
        });
        child.nodes.push(node);
        match &node.kind {
            Kind::Table(table) => child.add_table(table),
            Kind::List(list) => {
                for element in list.iter() {
                    child.add(ELEMENT, element);
                }
            }
            _ => {}
        }
    }

    /// All keys below it, each with the last part of its name.
    pub fn descendants(&self) -> Vec<(&'l str, &Key<'l>)> {
        self.children
            .iter()
            .flat_map(|(word, child)| [(*word, child)].into_iter().chain(child.descendants()))
            .collect()
    }

    /// The key `word` below this one. A number that is no key is an index, and gives the elements of the list.
    fn child(&self, word: &str) -> Option<&Key<'l>> {
        match self.children.get(word) {
            None if word.parse::<usize>().is_ok() => self.children.get(ELEMENT),
            child => child,
        }
    }
}

impl Layer {
    /// The dotted names of the keys at all levels.
    pub fn dotted_names(&self) -> Vec<String> {
        let mut root = Key::default();
        root.add_table(&self.table);
        root.descendants()
            .into_iter()
            .map(|(_, key)| key.name.clone())
            .collect()
    }
}

/// The keys that the name `path` may stand for; they are marked as used. `start` are the tables in which the name may begin.
///
/// A word that a key lacks is also looked for one level deeper, in the elements of that key: `sites.port` finds the field `port` of
/// the elements of `sites`. This does not apply to the first word of a name.
pub(super) fn resolve<'k, 'l>(start: &[&'k Key<'l>], path: &[Step]) -> Result<Vec<&'k Key<'l>>, Missing<'k, 'l>> {
    resolve_with(start, path, |before| before.iter().any(|step| *step != Step::This))
}

/// As [`resolve`], but a word that the element of a loop lacks is not also looked for one level deeper. Otherwise the test of an
/// optional field would make a misspelled key count as used.
pub(super) fn resolve_in_role<'k, 'l>(
    start: &[&'k Key<'l>],
    path: &[Step],
) -> Result<Vec<&'k Key<'l>>, Missing<'k, 'l>> {
    resolve_with(start, path, |before| matches!(before.last(), Some(Step::Key(_))))
}

/// Follows `path` step by step. `may_be_list` gets the steps before a word, and says whether the word may be looked for one level deeper.
fn resolve_with<'k, 'l>(
    start: &[&'k Key<'l>],
    path: &[Step],
    may_be_list: fn(&[Step]) -> bool,
) -> Result<Vec<&'k Key<'l>>, Missing<'k, 'l>> {
    let elements = |keys: &[&'k Key<'l>]| Vec::from_iter(keys.iter().flat_map(|key| key.children.values()));
    // The keys that the steps so far may stand for.
    let mut keys = start.to_vec();
    for (at, step) in path.iter().enumerate() {
        keys = match step {
            Step::This => keys,
            Step::Element => elements(&keys),
            Step::Key(word) => {
                // A rule that is repeated for each element of a list writes `list.field`. So if no key has the word itself, also
                // search those of their elements that have fields.
                if may_be_list(&path[..at]) && keys.iter().all(|key| key.child(word).is_none()) {
                    keys.extend(elements(&keys).into_iter().filter(|key| !key.children.is_empty()));
                }
                for key in &keys {
                    key.is_used.set(true);
                    key.asked.borrow_mut().insert(word.clone());
                }

                let found: Vec<_> = keys.iter().filter_map(|key| key.child(word)).collect();
                // `keys` is empty within an empty list, whose elements may have any field. Only a misspelled `this` is reported there.
                // The same holds for a derived value, which may be any table.
                let is_derived = |key: &&Key<'_>| key.nodes.iter().any(|node| matches!(node.kind, Kind::Derived(_)));
                if found.is_empty() && keys.iter().any(is_derived) {
                    return Ok(Vec::new());
                }
                if found.is_empty() && (!keys.is_empty() || is_typo(word, "this")) {
                    return Err(Missing {
                        word: word.clone(),
                        is_first: at == 0,
                        is_bare_field: path[..at].ends_with(&[Step::Element]),
                        tables: keys,
                    });
                }
                found
            }
        };
        for key in &keys {
            key.is_used.set(true);
        }
    }
    Ok(keys)
}
