//! The policy language: bytes → tokens → syntax tree with positions → rules. No I/O and no clock: questions to the
//! machine go through [`World`].
//!
//! | file | owns |
//! |---|---|
//! | `source` | positions and errors |
//! | `section`, `attr`, `edit`, `criterion`, `names` | tables: section keywords, attributes, editfiles commands, filter criteria, control variables |
//! | `lexer`, `call`, `parse`, `parse_entries`, `parse_braces`, `parse_member` | bytes to statements (`ast`) |
//! | `print` | rules back to policy text |
//! | `rule` | rules with attributes and bodies, as the agent gets them |
//! | `class` | class expressions |
//! | `ere` | POSIX extended regular expressions |
//! | `context`, `expand`, `arguments` | classes and variables; expansion and iteration; method arguments |
//! | `functions`, `class_functions`, `values`, `ranges` | the table of functions; class functions; value functions |
//! | `check` | semantic errors of rules |
//! | `accounts` | rules of `users:`: password hashes, conflicts |
//! | `finding` | the names and severities of findings |
//! | `survey` | the policy with the files of all classes, for checks |
//! | `lint` | valid but probably unintended statements: `cfagent -p --lint` |
//! | `content` | files that cannot work on a host, and private keys |
//! | `explain` | statements that concern a path, class or variable: `cfagent --explain` |
//! | `definers`, `uses` | where classes are defined, where classes and variables are used |
//! | `unknown` | references that have no variable and no value |
//! | `hard`, `satisfy` | names of hard classes; whether predicates can be true together |
//! | `outline` | groups and constants as a master can evaluate them for other hosts |
//! | `data` | the values of a site, in rules and templates |
//! | `strict` | the action sequence of a strict site |
//! | `world` | the interface to the machine |
//! | `program`, `evaluate`, `control`, `groups` | loading a policy with its imports into a [`Program`] |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod accounts;
mod arguments;
mod ast;
mod attr;
mod call;
mod check;
mod class;
mod class_functions;
mod content;
mod context;
mod control;
mod criterion;
pub mod data;
mod definers;
mod edit;
mod ere;
mod evaluate;
mod expand;
mod explain;
pub mod facts;
mod finding;
mod functions;
mod groups;
mod hard;
mod host_names;
mod lexer;
mod lint;
mod look_alikes;
mod names;
mod outline;
mod parse;
mod parse_braces;
mod parse_entries;
mod parse_member;
mod print;
mod program;
mod ranges;
mod rule;
mod satisfy;
mod section;
mod signals;
mod site_rules;
mod source;
mod strict;
mod survey;
#[cfg(test)]
mod tests;
mod unknown;
mod uses;
mod values;
mod world;

pub use accounts::{AccountRule, is_password_hash};
pub use arguments::inert;
pub use class::{ClassExpr, ClassExprError, canonify};
pub use content::{Flaw, GIT_CRYPT, has_private_key, is_lfs_pointer};
pub use context::{Context, Scope, class_list};
pub use criterion::Criterion;
pub use ere::{Ere, EreError};
pub use expand::{MAX_PRODUCTS, split_list};
pub use explain::{About, Explained, Mention, class_dirs, explain};
pub use finding::{CHECKS, Check, Finding, Severity};
pub use hard::is_time_class;
pub use lint::{
    GoldenFile, LINTED_BYTES, NoSite, SiteNames, contradictions, golden_files, lint, lint_in_site, may_have_finding,
    may_have_stray_text, stray_text, uncopied_golden_files, value_classes, words as actions_of,
};
pub use names::ACTIONS as ACTION_WORDS;
pub use outline::{
    HostClasses, KnownHost, Membership, Memberships, Outline, PathRule, PolicyFiles, Statement, UnreadImport,
    may_be_within, relative_import,
};
pub use print::print;
pub use program::{Options, Phase, Program, SequenceEntry, load};
pub use rule::{Attr, Attrs, Body, EditCommand, Rule};
pub use section::Section;
pub use signals::signal;
pub use site_rules::SiteRules;
pub use source::{PolicyError, Pos, aside, format_error, wording};
pub use strict::{BEFORE_PACKAGES, STRICT_SITE, Stage};
pub use survey::survey;
pub use unknown::{UnknownReference, may_be_in_environment, unknown_references};
pub use uses::variables_in;
pub use world::{CommandOutput, FileFacts, FileKind, World};
