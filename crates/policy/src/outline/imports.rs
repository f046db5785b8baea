//! Finds the files of a policy. An import with a variable in its name stands for every file that it could name.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::Outline;
use crate::ClassExpr;
use crate::footprint::starred;
use crate::role_paths::rules_of_role;
use crate::syntax::ast::Stmt;
use crate::syntax::parse::{ClassCache, parse};
use crate::syntax::{look_alikes, role_scope};
use dsau_base::text::wildcard::matches;

const MAX_FILES: usize = 10_000;

/// The directory `inputs`.
pub trait PolicyFiles {
    /// The content of a file, with links followed. The name is relative to `inputs`, or absolute for a file elsewhere.
    fn read(&mut self, name: &BStr) -> Option<Vec<u8>>;

    /// The relative names of all files, including those behind links to directories.
    fn names(&mut self) -> Vec<BString>;

    /// The directories in `../roles` that have a `role.cf`.
    fn roles(&mut self) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// False for a revision of a version that knew no ranges in groups. They named no host then, so they must give none its files now.
    fn may_have_ranges(&mut self) -> bool {
        true
    }
}

/// An import whose file the master cannot read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadImport {
    pub name: BString,
    /// `FILE:LINE` of the import.
    pub place: String,
}

/// A condition for a statement to be read on a host.
#[derive(Clone, Debug)]
pub(super) enum Guard {
    Class(ClassExpr),
    /// The name `pattern`, which has variables, expands to `file`.
    VariableImport {
        pattern: BString,
        file: BString,
    },
}

impl Guard {
    pub fn is_variable_import(&self) -> bool {
        matches!(self, Guard::VariableImport { .. })
    }
}

/// A file that is still to be read.
#[derive(Clone)]
struct Import {
    name: BString,
    place: String,
    guards: Vec<Guard>,
    /// The chain of files whose imports lead here, to detect circles.
    importers: Vec<BString>,
    /// Set if the file is the `role.cf` of this role.
    role: Option<String>,
}

/// The name of an import relative to `inputs`. A name such as `$(workdir)/inputs/cf.web` means the copy of `inputs/cf.web` on each host.
pub fn relative_import(name: &BStr) -> &BStr {
    let is_rooted = matches!(name.as_bytes(), [b'/' | b'$', ..]);
    let below_inputs = name
        .split_once_str("/cfengine/inputs/")
        .or_else(|| name.rsplit_once_str("/inputs/"));
    let name = match below_inputs {
        Some((_, relative)) if is_rooted => relative,
        _ => name.as_bytes(),
    };
    name.trim_prefix(b"./").as_bstr()
}

/// Whether some values of its variables turn the name of an import into that of a file in `inputs`.
pub(super) fn matches_import(name: &BStr, file: &BStr) -> bool {
    let pattern = starred(name);
    // A variable at the start may be the path of `inputs` itself.
    matches(&pattern, file) || pattern.strip_prefix(b"*/").is_some_and(|rest| matches(rest, file))
}

impl Outline {
    /// Reads `entry` and its imports. Statements with errors are left out; see also [`Outline::unread_imports`].
    pub fn read(entry: &str, files: &mut dyn PolicyFiles) -> Outline {
        let mut outline = Outline::default();
        let mut cache = ClassCache::new();
        let mut queue = VecDeque::from([Import {
            name: entry.into(),
            place: entry.into(),
            guards: Vec::new(),
            importers: Vec::new(),
            role: None,
        }]);

        // The names of all files in `inputs`, listed when the first import with a variable needs them.
        let mut names = None;
        // The files that every host reads. A host reads no file twice, so an import with a variable does not bring these in again.
        let mut read_by_all = HashSet::from([BString::from(entry)]);
        // The pairs of pattern and file that were queued from within other imports with variables.
        let mut nested_matches = HashSet::new();
        let mut files_read = 0;
        // Only the main policy has roles.
        if entry == "cfagent.conf" {
            outline.roles = files.roles();
        }

        // The roles come last, when the groups are known.
        let mut roles = outline.roles.clone().into_iter();
        while let Some(import) = queue
            .pop_front()
            .or_else(|| roles.find_map(|role| outline.import_of(role)))
        {
            // An import with a variable is replaced by one import for each file that it could name.
            if import.name.contains(&b'$') {
                outline.has_variable_imports = true;
                let names: &Vec<BString> = names.get_or_insert_with(|| files.names());
                let is_match =
                    |file: &&BString| !file.contains(&b'$') && matches_import(import.name.as_bstr(), file.as_bstr());
                let matching: Vec<&BString> = names.iter().filter(is_match).collect();
                if matching.is_empty() {
                    outline.add_unread(&import);
                }

                // If several files each import `cf.$(x)`, they all match each other, and would be read in every possible order. So below
                // an import with a variable, each pair of pattern and file is queued only once.
                let is_nested = import.guards.iter().any(Guard::is_variable_import);
                // In reverse, so that the files end up at the front of the queue in their own order.
                for file in matching.into_iter().rev() {
                    let is_repeated = is_nested && !nested_matches.insert((import.name.clone(), file.clone()));
                    let is_circle = import.importers.contains(file);
                    if !is_repeated && !read_by_all.contains(file) && !is_circle {
                        queue.push_front(import.resolved(file));
                    }
                }
                continue;
            }

            // Read and parse the file.
            files_read += 1;
            let bytes = if files_read <= MAX_FILES {
                files.read(import.name.as_bstr())
            } else {
                None
            };
            let Some((source, _)) =
                bytes.and_then(|bytes| look_alikes::source(&Arc::from(import.name.to_str_lossy()), bytes).ok())
            else {
                outline.add_unread(&import);
                continue;
            };

            let importers = [import.importers.as_slice(), std::slice::from_ref(&import.name)].concat();
            // The guards of a statement in this file that stands under `class`.
            let guards_under = |class: &ClassExpr| {
                let predicate = (!class.is_any()).then(|| Guard::Class(class.clone()));
                import.guards.iter().cloned().chain(predicate).collect::<Vec<Guard>>()
            };
            let mut parsed = parse(&source, &mut cache);
            if let Some(role) = &import.role {
                role_scope::confine(&mut parsed, &source, role, &outline.constants.role_directory(role));
                outline.asked.insert(role.as_str().into());
            }

            outline.asked.extend(
                parsed
                    .predicates
                    .iter()
                    .flat_map(|predicate| predicate.class.names())
                    .map(BString::from),
            );

            // Record its statements, and queue its imports.
            for stmt in parsed.stmts {
                match stmt {
                    Stmt::Import { class, name, pos } => {
                        let name = relative_import(outline.constants.expand(name.as_bstr()).as_bstr()).to_owned();
                        let guards = guards_under(&class);
                        if guards.is_empty() {
                            read_by_all.insert(name.clone());
                        }
                        if !importers.contains(&name) {
                            let place = format!("{}:{}", import.name, pos.line);
                            let importers = importers.clone();
                            queue.push_back(Import {
                                name,
                                place,
                                guards,
                                importers,
                                role: None,
                            });
                        }
                    }
                    // Only hosts evaluate the classes of a role, so just the name is kept.
                    Stmt::Assign(assignment) if assignment.groups && import.role.is_some() => {
                        outline.ranges.add_line(&assignment);
                        Arc::make_mut(&mut outline.role_classes).insert(assignment.name);
                    }
                    Stmt::Assign(assignment) => outline.add(guards_under(&assignment.class), assignment),
                    Stmt::Rule(rule, _) => {
                        let guards = guards_under(&rule.class);
                        outline.add_rule(rule, guards);
                    }
                    _ => {}
                }
            }
        }
        outline.find_ranges(files);
        outline.index_members();
        outline
    }

    /// The import of the rules of a role, for the hosts of its group. `None` if the role is not used.
    fn import_of(&self, role: String) -> Option<Import> {
        if !self.uses_role(&role) {
            return None;
        }
        let path = rules_of_role(&role);
        Some(Import {
            name: format!("../{path}").into(),
            place: path,
            guards: vec![Guard::Class(ClassExpr::parse(&role).ok()?)],
            importers: Vec::new(),
            role: Some(role),
        })
    }

    fn add_unread(&mut self, import: &Import) {
        let name = import.name.clone();
        let place = import.place.clone();
        self.unread.push(UnreadImport { name, place });
    }
}

impl Import {
    /// This import, on the hosts where its name expands to `file`.
    fn resolved(&self, file: &BString) -> Import {
        let mut import = self.clone();
        let pattern = std::mem::replace(&mut import.name, file.clone());
        import.guards.push(Guard::VariableImport {
            pattern,
            file: file.clone(),
        });
        import
    }
}
