//! The two text files of a cluster, cmclconf(5) and cmpkgconf(5): read, checked, written. Pure: nothing here looks at the
//! machine, except that the caller passes in what a file contains.
//!
//! | file | owns |
//! |---|---|
//! | `line` | splits a file into keywords and values |
//! | `keywords` | the keywords, what each is for, and which have no effect |
//! | `value` | typed values and what is said of wrong ones |
//! | `cluster`, `package`, `access` | read one file into the model |
//! | `modules`, `modular` | the modules and parameters of modular packages; reads and checks them |
//! | `environment`, `generate` | a modular package as shell variables, and as a control script |
//! | `check` | what must hold within a cluster, and between it and its packages |
//! | `networks` | which addresses are in the same network |
//! | `write` | the model as a file, with comments |
//! | `template` | files to begin a package with |

mod access;
mod check;
mod cluster;
mod environment;
mod generate;
mod keywords;
mod line;
mod modular;
mod modules;
mod networks;
mod package;
mod template;
#[cfg(test)]
mod tests;
mod value;
mod write;

pub use check::{check_packages, unfenced_nodes};
pub use cluster::read_cluster;
pub use environment::{module_environment, package_environment, shell_quote};
pub use generate::modular_script;
pub(crate) use modular::exclusive;
pub use modules::{BASE_MODULES, MODULES, Module, expand};
pub use networks::{check_networks, heartbeat_links};
pub use package::read_package;
pub use template::{
    Detail, TemplateError, control_script, modular_template, new_modular, package_template, toolkit_parameters,
};
pub use write::{write_cluster, write_package};

/// An error or a warning about a file, with its place and often a hint; [`dsau_base::text::format_error`] renders it.
pub use dsau_base::text::Diagnostic as Problem;

use std::collections::BTreeMap;

use bstr::ByteSlice;

use super::model::{Inert, Pos};
use dsau_base::text::did_you_mean;
use keywords::{CLUSTER, Keyword, OTHER_NAMES, PACKAGE};
use line::{Entry, problem};

/// A file that can be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked<T> {
    /// What it says.
    pub config: T,
    /// What the administrator should know about it.
    pub warnings: Vec<Problem>,
    /// Errors for which a new file is refused, but not an applied one. An earlier version without these checks may have applied the file,
    /// which must stay readable.
    pub mistakes: Vec<Problem>,
}

impl<T> Checked<T> {
    /// Applies the stricter rules for a file that has not been applied yet.
    ///
    /// # Errors
    /// Its mistakes.
    pub fn without_mistakes(self) -> Result<Self, Vec<Problem>> {
        if self.mistakes.is_empty() {
            Ok(self)
        } else {
            Err(self.mistakes)
        }
    }
}

/// Each keyword that begins a group of lines, with the keywords that may appear once in such a group. For example, each NODE_NAME may be
/// followed by one SITE.
const GROUPS: &[(&str, &[&str])] = &[
    ("NODE_NAME", &["SITE"]),
    ("CAPACITY_NAME", &["CAPACITY_VALUE"]),
    ("SUBNET", &["IP_MONITOR"]),
    ("WEIGHT_NAME", &["WEIGHT_VALUE", "WEIGHT_DEFAULT"]),
    ("SERVICE_NAME", SERVICE_GROUP),
    ("SYSTEMD_UNIT", SERVICE_GROUP),
    ("MODULE_NAME", &["MODULE_VERSION"]),
    (
        "FS_NAME",
        &[
            "FS_SERVER",
            "FS_DIRECTORY",
            "FS_TYPE",
            "FS_MOUNT_OPT",
            "FS_UMOUNT_OPT",
            "FS_FSCK_OPT",
        ],
    ),
    (
        "GENERIC_RESOURCE_NAME",
        &["GENERIC_RESOURCE_EVALUATION_TYPE", "GENERIC_RESOURCE_UP_CRITERIA"],
    ),
    ("DEPENDENCY_NAME", &["DEPENDENCY_CONDITION", "DEPENDENCY_LOCATION"]),
    ("USER_NAME", &["USER_HOST", "USER_ROLE"]),
];

const SERVICE_GROUP: &[&str] = &[
    "SERVICE_CMD",
    "SERVICE_RESTART",
    "SERVICE_FAIL_FAST_ENABLED",
    "SERVICE_HALT_TIMEOUT",
];

/// What is noted while a file is read.
#[derive(Default)]
struct Notes {
    errors: Vec<Problem>,
    warnings: Vec<Problem>,
    /// See [`Checked::mistakes`].
    mistakes: Vec<Problem>,
    /// Where each keyword that may stand only once was found.
    once: BTreeMap<String, Pos>,
    /// The error to report if the latest weight or capacity gets no value. It is withdrawn when the value is read.
    no_value: Option<Problem>,
    /// The keywords without effect that deserve a warning, each with its first position.
    ignored: Vec<(&'static Keyword, Pos)>,
}

impl Notes {
    /// Notes where a keyword stands that may be there only once, or once in its group.
    fn once(&mut self, entry: &Entry) -> Result<(), Problem> {
        if let Some((_, members)) = GROUPS.iter().find(|(first, _)| *first == entry.keyword) {
            // A new group begins, in which each member may be given again.
            for member in *members {
                self.once.remove(*member);
            }
            return Ok(());
        }

        let Some(first) = self.once.insert(entry.keyword.clone(), entry.pos.clone()) else {
            return Ok(());
        };

        let message = format!("{} is already specified on line {}", entry.keyword, first.line);
        let twice = problem(&entry.pos, message);
        // A repetition within a group is only a mistake, so that a file that was applied with one stays readable.
        if GROUPS
            .iter()
            .any(|(_, members)| members.contains(&entry.keyword.as_str()))
        {
            self.mistakes.push(twice);
            return Ok(());
        }
        Err(twice)
    }

    /// A weight or capacity of this name begins, and `keyword` has to follow.
    fn needs_value(&mut self, entry: &Entry, keyword: &str) {
        self.check_value();
        let wrong = format!("{} {} has no {keyword}", entry.keyword, *entry.value);
        self.no_value = Some(problem(&entry.pos, wrong));
    }

    /// Reports a weight or capacity whose value did not come.
    fn check_value(&mut self) {
        self.mistakes.extend(self.no_value.take());
    }

    /// Notes a keyword without effect, and returns what is kept of it.
    fn inert(&mut self, entry: &Entry, keyword: &'static Keyword) -> Inert {
        let value = entry.string();
        let harmless = |harmless: &&str| *harmless == "*" || harmless.eq_ignore_ascii_case(&value);
        let noted = self.ignored.iter().any(|(other, _)| other.name == keyword.name);
        if !noted && !value.is_empty() && !keyword.harmless.iter().any(harmless) {
            self.ignored.push((keyword, entry.pos.clone()));
        }
        Inert {
            keyword: keyword.name,
            value: entry.value.clone(),
        }
    }

    /// The outcome: a configuration without errors, or all errors in the order of the lines, each with its line.
    fn finish<T>(mut self, config: T, bytes: &[u8]) -> Result<Checked<T>, Vec<Problem>> {
        self.sort(bytes);
        if let Some(warning) = self.ignored_warning() {
            let before = self
                .warnings
                .partition_point(|other| other.pos.line <= warning.pos.line);
            self.warnings.insert(before, warning);
        }

        if self.errors.is_empty() {
            Ok(Checked {
                config,
                warnings: self.warnings,
                mistakes: self.mistakes,
            })
        } else {
            Err(self.errors)
        }
    }

    /// One line for all keywords without effect.
    fn ignored_warning(&self) -> Option<Problem> {
        let (first, at) = self.ignored.first()?;
        if self.ignored.iter().all(|(other, _)| other.about == first.about) {
            return Some(problem(
                at,
                format!("{} has no effect here: {}", first.name, first.about),
            ));
        }
        let names: Vec<&str> = self.ignored.iter().map(|(keyword, _)| keyword.name).collect();
        Some(problem(
            at,
            format!("these keywords have no effect here: {}", names.join(", ")),
        ))
    }

    /// Gives each problem the text of its line, and sorts the problems by line.
    fn sort(&mut self, bytes: &[u8]) {
        let text = line::decode(bytes);
        let lines: Vec<&[u8]> = text.lines().collect();
        for problem in [&mut self.errors, &mut self.warnings, &mut self.mistakes]
            .into_iter()
            .flatten()
        {
            let text = lines.get((problem.pos.line as usize).saturating_sub(1));
            problem.excerpt = text.map(|text| dsau_base::text::whole_chars(text, 0, 200).into());
        }
        for problems in [&mut self.errors, &mut self.warnings, &mut self.mistakes] {
            problems.sort_by_key(|problem| problem.pos.line);
        }
    }
}

/// Finds a keyword in the table of its file. The names that older files have for it are accepted.
fn look_up(entry: &mut Entry, table: &'static [Keyword]) -> Result<&'static Keyword, Problem> {
    if let Some((_, name)) = OTHER_NAMES.iter().find(|(other, _)| *other == entry.keyword) {
        entry.keyword = name.to_string();
    }

    let word = entry.keyword.as_str();
    let find = |table: &'static [Keyword], word: &str| table.iter().find(|keyword| keyword.name == word);
    if let Some(keyword) = find(table, word) {
        return Ok(keyword);
    }

    // The keyword is unknown. It may belong in the other kind of file, lack the space before its value, or be misspelled.
    let (other, kind, option) = if std::ptr::eq(table, CLUSTER) {
        (PACKAGE, "package", "-P")
    } else {
        (CLUSTER, "cluster", "-C")
    };
    let wrong = |message: String, hint: Option<String>| Err(problem(&entry.pos, message).with_hint(hint));
    if find(other, word).is_some() {
        let hint = format!("specify a {kind} file with {option}");
        return wrong(format!("{word} belongs in a {kind} file"), Some(hint));
    }

    if let Some((name, _)) = word.split_once(['=', ':'])
        && find(table, name).is_some()
    {
        return wrong(
            format!("missing space after {name}"),
            Some(format!("write '{name} VALUE'")),
        );
    }

    let modular = if std::ptr::eq(table, PACKAGE) {
        modules::PARAMETERS
    } else {
        &[]
    };
    let name = word.trim_end_matches([':', '=']);
    let names = table.iter().chain(modular).map(|keyword| keyword.name);
    wrong(format!("unknown keyword {word}"), did_you_mean(name.as_bytes(), names))
}

/// Returns `found`, the group that a line such as CAPACITY_VALUE belongs to. Without one, the line `before` is reported as missing.
fn needs<T>(found: Option<T>, entry: &Entry, before: &str) -> Result<T, Problem> {
    found.ok_or_else(|| problem(&entry.pos, format!("{} must follow a {before}", entry.keyword)))
}

/// The beginning of a file, where missing keywords are reported.
fn start(file: &str) -> Pos {
    Pos {
        file: file.into(),
        line: 1,
        col: 1,
    }
}

/// Whether nothing but blanks and comments is in a file.
fn is_blank(bytes: &[u8]) -> bool {
    line::decode(bytes)
        .lines()
        .all(|line| line.trim_start().first().is_none_or(|first| *first == b'#'))
}
