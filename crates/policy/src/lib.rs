//! The policy language: bytes → tokens → syntax tree with positions → rules. No I/O and no clock: questions to the
//! machine go through [`World`].
//!
//! Each module imports only those above it in this table.
//!
//! | module | owns |
//! |---|---|
//! | `site_rules` | the behaviours of a strict site |
//! | `role_paths` | what the paths below `roles` mean |
//! | `adoption` | the paths whose files dsau takes for its own |
//! | `release` | the paths of a built release |
//! | `finding` | the names and severities of findings |
//! | `ere` | POSIX extended regular expressions |
//! | `keywords` | tables: sections, attributes, edit commands, functions, control variables |
//! | `classes` | class expressions and hard classes |
//! | `values` | the files of values of a site, and how they merge |
//! | `role_description` | what a role says about itself in `role.toml` |
//! | `syntax` | bytes to statements and rules, and back |
//! | `context` | the classes and variables of a run; expansion and iteration |
//! | `facts` | what a host knows about itself, and the interface to the machine |
//! | `program` | a policy that has been read: [`Program`] |
//! | `footprint` | the paths, values and classes that a rule may touch |
//! | `test_host` | the rules that a container of cftest(1) cannot carry out |
//! | `validate` | semantic errors of rules |
//! | `substitution` | values in rules and templates |
//! | `download` | the files that stand for downloads |
//! | `secret_commands` | the secrets that come from commands |
//! | `evaluation` | loading a policy with its imports; `control:`, `groups:` and their functions |
//! | `outline` | groups and constants as a master can evaluate them for other hosts |
//! | `lint` | valid but probably unintended statements, values and golden files: `cfagent -p --lint` |
//! | `explain` | statements that concern a path, class or variable: `cfagent --explain` |
//! | `data` | the public paths of all that concerns values |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod adoption;
mod classes;
mod context;
pub mod data;
pub mod download;
mod ere;
mod evaluation;
mod explain;
pub mod facts;
mod finding;
pub mod footprint;
mod keywords;
mod lint;
mod outline;
mod program;
pub mod release;
pub mod role_description;
pub mod role_paths;
pub mod secret_commands;
mod site_rules;
mod substitution;
mod syntax;
pub mod test_host;
#[cfg(test)]
mod tests;
mod validate;
mod values;

pub use classes::changed::changed_classes;
pub use classes::expression::{ClassExpr, ClassExprError, canonify};
pub use classes::hard_classes::is_time_class;
pub use context::arguments::inert;
pub use context::expand::{MAX_PRODUCTS, split_list};
pub use context::strict_site::STRICT_SITE;
pub use context::{Context, Scope, class_list};
pub use dsau_base::text::{Diagnostic as PolicyError, Pos, format_error};
pub use ere::{Ere, EreError};
pub use evaluation::load::{load, survey};
pub use evaluation::options::{Options, Phase};
pub use explain::{About, Explained, Mention, class_dirs, explain};
pub use facts::world::{CommandOutput, FileFacts, FileKind, World};
pub use finding::{CHECKS, Check, Finding, Severity};
pub use keywords::actions::{ACTION_WORDS, actions_of};
pub use keywords::criterion::Criterion;
pub use keywords::edit::EditCommand;
pub use keywords::section::Section;
pub use keywords::signals::signal;
pub use lint::golden_files::content::{Flaw, GIT_CRYPT, has_private_key, is_lfs_pointer};
pub use lint::{
    GoldenFile, LINTED_BYTES, NoSite, SiteNames, contradictions, golden_files, habits, lint, lint_in_site,
    may_have_finding, may_have_stray_text, rejected_form, stray_text, uncopied_golden_files, value_classes,
};
pub use outline::{
    HostClasses, KnownHost, Membership, Memberships, Outline, PathRule, PolicyFiles, Statement, UnreadImport,
    relative_import,
};
pub use program::Program;
pub use program::sequence::{BEFORE_PACKAGES, SequenceEntry, Stage};
pub use program::uses::variables_in;
pub use site_rules::SiteRules;
pub use substitution::unknown::{UnknownReference, may_be_in_environment, unknown_references};
pub use syntax::condition::{Condition, WHEN};
pub use syntax::print::print;
pub use syntax::rule::{Attr, Attrs, Body, Rule};
pub use syntax::source::{aside, wording};
pub use validate::accounts::AccountRule;
pub use validate::is_password_hash;
