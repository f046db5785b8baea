//! The influences on a path of the hosts: the rules that may change it, the files that they copy, and the variables, groups and values
//! that these use. If two revisions have the same influences, no rule of the site changes the path between them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bstr::{BString, ByteSlice};

use super::content::Contents;
use super::tree::{MAX_POLICY, MEMBERS, ObjectKind, SECRET_SUFFIX, TreeObject, TreeState, path_of, place_of};
use dsau_base::template::GoldenTemplate;
use dsau_base::text::wildcard::matches;
use dsau_policy::data::{TEMPLATE_SUFFIX, ValueFile};
use dsau_policy::download::installed_name;
use dsau_policy::footprint::{fixed_part, may_be_within, pattern_in_site};
use dsau_policy::role_paths::{RolePart, RolePath, policy_file_in_site};
use dsau_policy::{Outline, Statement, canonify};
use dsau_transfer::state::key_of;

/// Each influence is the escaped path of a file of the site, and a text that changes with what that file contributes.
pub(super) type Influences = BTreeSet<(String, String)>;

/// Collects the influences on one path in `found`.
struct Search<'a> {
    tree: &'a TreeState,
    contents: &'a Contents,
    /// The path whose rules are being looked for.
    path: BString,
    found: Influences,
    /// The variables, values and classes that are used.
    names: BTreeSet<String>,
    /// A template is encrypted or invalid, so the values that it uses are unknown.
    uses_any_value: bool,
}

/// `path` is absolute, without a slash at its end.
pub(super) fn influences(tree: &TreeState, contents: &Contents, path: &[u8]) -> Influences {
    let mut search = Search {
        tree,
        contents,
        path: BString::default(),
        found: Influences::new(),
        names: BTreeSet::new(),
        uses_any_value: false,
    };

    let outlines = ["update.conf", "cfagent.conf"].map(|entry| tree.outline(entry, contents));
    // A rule may read other files of the host, which the site manages too.
    let mut pending = vec![BString::from(path)];
    let mut seen = BTreeSet::new();
    while let Some(path) = pending.pop() {
        if seen.insert(path.clone()) {
            pending.extend(search.add_path(path, &outlines));
        }
    }

    // A value counts for the members of its group, and a variable can name further values. So this repeats until no name is added.
    loop {
        let known = search.names.len();
        search.add_values();
        for outline in &outlines {
            for statement in outline.definitions(&mut search.names) {
                search.add_statement(statement);
            }
        }
        if search.names.len() == known {
            return search.found;
        }
    }
}

impl TreeState {
    /// Returns a test of whether some host may get a path of the tree. Other paths only lie in the repository, as its README does.
    pub(crate) fn delivered(&self, contents: &Contents) -> impl Fn(&[u8]) -> bool + use<> {
        let outlines = ["update.conf", "cfagent.conf"].map(|entry| self.outline(entry, contents));
        // The sources of all copies. Every path of a host lies below the empty path.
        let sources: Vec<_> = outlines
            .iter()
            .flat_map(|outline| outline.rules_for(b""))
            .flat_map(|rule| rule.copies)
            .map(|(source, _)| source)
            .collect();
        let copies_all = sources.iter().any(|source| source.ends_with(b"/cfengine_master"));
        let roles = self.roles();
        move |path| {
            let (top, rest) = path.split_once_str("/").unwrap_or((path, b""));
            if rest.starts_with(b"README") && !rest.contains(&b'/') {
                return false;
            }
            // Hosts get the standard directories, the known parts of roles, and whatever else a rule copies from the site.
            matches!(top, b"inputs" | b"master_files" | b"values")
                || RolePath::of(path).is_some_and(|path| roles.contains(path.role) && path.part != RolePart::Other)
                || copies_all
                || sources
                    .iter()
                    .filter_map(|source| pattern_in_site(source))
                    .any(|source| below_source(path, source, false).is_some())
        }
    }
}

/// The part of the path of `file` that a copy of `source` appends to its destination: `/a/b` for the file `extra/a/b` and the source
/// `extra`. Returns `None` if the pattern `source` does not cover the file.
fn below_source<'p>(file: &'p [u8], source: &[u8], is_class_dirs: bool) -> Option<&'p [u8]> {
    let plain = file.trim_suffix(SECRET_SUFFIX.as_bytes());
    let is_source = |end: &usize| {
        let head = &plain[..*end];
        matches(source, head) || source.strip_prefix(b"*/").is_some_and(|rest| matches(rest, head))
    };
    // The source is the shortest leading part of the path that the pattern matches: a directory, or the file itself.
    let source_end = plain.find_iter("/").chain([plain.len()]).find(is_source)?;
    let rest = &plain[source_end..];
    if !is_class_dirs {
        return Some(rest);
    }

    // With `classdirs=true`, the first name below the source is that of a class, and is dropped: `/web/etc/motd` becomes `/etc/motd`.
    let class_end = rest.get(1..)?.find_byte(b'/')? + 1;
    Some(installed_name(&rest[class_end..]))
}

impl Search<'_> {
    /// Adds the golden files and the rules of a path. Returns the other paths of the host that these rules read.
    fn add_path(&mut self, path: BString, outlines: &[Arc<Outline>]) -> Vec<BString> {
        let rules: Vec<_> = outlines.iter().flat_map(|outline| outline.rules_for(&path)).collect();
        self.path = path;
        // The files of the class directories count whether or not a rule for them is found.
        let is_class_dirs = true;
        self.add_copy(b"master_files", b"", is_class_dirs);
        let mut read = Vec::new();
        for rule in rules {
            read.extend(rule.inserts.iter().filter_map(|file| fixed_part(file)));
            // A rule that copies from the site counts only if the site has a file for the path. Every other rule always counts.
            let mut counts = rule.copies.is_empty();
            for (source, destination) in &rule.copies {
                match pattern_in_site(source) {
                    Some(source) => counts |= self.add_copy(source, destination, rule.is_class_dirs),
                    None => {
                        read.extend(fixed_part(source));
                        counts = true;
                    }
                }
            }

            if counts {
                self.add_statement(rule.statement);
            }
        }
        read
    }

    fn add_statement(&mut self, statement: Statement) {
        let file = key_of(policy_file_in_site(&statement.file).as_bytes());
        self.found.insert((file, statement.text));
        self.names.extend(statement.names);
    }

    /// Adds the files that a copy puts at or below the path. Returns whether there is one.
    fn add_copy(&mut self, source: &[u8], destination: &[u8], is_class_dirs: bool) -> bool {
        let mut has_file = false;
        for (key, object) in &self.tree.objects {
            if object.kind == ObjectKind::Dir {
                continue;
            }
            let file = path_of(key);
            // The rule that copies the class directories of `master_files` also copies the files of roles.
            let is_copied_role_file =
                is_class_dirs && source == b"master_files" && self.tree.role_path(&file).is_some();
            let rest = if is_copied_role_file {
                place_of(&file)
            } else {
                below_source(&file, source, is_class_dirs)
            };
            let Some(rest) = rest else {
                continue;
            };
            if may_be_within(&[destination, rest].concat(), &self.path) {
                self.add_file(key, &file, object);
                has_file = true;
            }
        }
        has_file
    }

    fn add_file(&mut self, key: &str, file: &BString, object: &TreeObject) {
        let TreeObject {
            digest, target, mode, ..
        } = object;
        self.found.insert((key.into(), format!("{digest} {target} {mode}")));
        // Which hosts get a golden file depends on the class of its directory.
        if place_of(file).is_some()
            && let Some(class) = file.split_str("/").nth(1)
        {
            self.names.insert(canonify(class).to_string());
        }

        let plain = file.strip_suffix(SECRET_SUFFIX.as_bytes());
        if plain.unwrap_or(file).ends_with(TEMPLATE_SUFFIX) {
            let is_encrypted = plain.is_some();
            let text = if is_encrypted {
                None
            } else {
                self.contents.text(digest, MAX_POLICY)
            };
            match text.and_then(|text| GoldenTemplate::compile("", &text).ok()) {
                Some(template) => self.names.extend(template.names().map(String::from)),
                None => self.uses_any_value = true,
            }
        }
    }

    /// Adds each definition of a value that is used, and the class for which it holds.
    fn add_values(&mut self) {
        for (key, object) in &self.tree.objects {
            if object.kind != ObjectKind::File {
                continue;
            }
            let file = if key == MEMBERS {
                Some(ValueFile::Members)
            } else if let Some(path) = self.tree.role_path(key.as_bytes()) {
                (path.part == RolePart::Defaults).then_some(ValueFile::Toml { class: path.role })
            } else {
                key.strip_prefix("values/")
                    .and_then(|name| ValueFile::of(name.as_bytes()))
            };
            let Some(file) = file else { continue };

            let mut values = match &file {
                ValueFile::Secret { name, .. } => vec![(name[0].to_string(), object.digest.clone())],
                _ => {
                    let layer = self.tree.values_in(key, self.contents).unwrap_or_default();
                    for (derived, input) in layer.formula_inputs() {
                        if self.names.contains(derived) {
                            self.names.insert(input.into());
                        }
                    }
                    layer.descriptions()
                }
            };
            values.retain(|(name, _)| self.uses_any_value || self.names.contains(name));
            if !values.is_empty() {
                self.names.insert(canonify(file.class()).to_string());
            }

            let described = values
                .into_iter()
                .map(|(name, text)| (key.clone(), format!("{name} {text}")));
            self.found.extend(described);
        }
    }
}
