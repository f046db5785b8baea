//! The values of a site: `values/CLASS.toml`, secrets in `values/CLASS/`, and the members of groups. See cfvalues(5).
//!
//! The values are merged as soon as the classes of the host are known. A rule that names a list is then repeated for each element, with
//! each value quoted for its place, so the actions of the agent see only ordinary rules.
//!
//! | file | owns |
//! |---|---|
//! | `layer` | one file as a tree of nodes with their places: [`Layer`] |
//! | `directory` | which files a host reads, and in which order: [`Rank`] |
//! | `merge` | the values of one host: [`Values`] |
//! | `unset` | dropping inherited values |
//! | `catalog`, `audit` | for checks: the keys of all files as one tree; whether they and their uses fit |
//! | `members` | the members of groups as a value |
//! | `reference` | what `$(a.b)` stands for |
//! | `quote` | a value as text within a command, a path or a regular expression |
//! | `precedence` | which class wins, for values and golden files |
//! | `rules` | a rule once for each element of its lists |
//! | `template` | what a template of a golden file sees |

mod audit;
mod catalog;
mod directory;
mod layer;
mod members;
mod merge;
mod precedence;
mod quote;
mod reference;
mod rules;
mod template;
mod unset;

pub use audit::{Audit, Changes};
pub(crate) use directory::read_layers;
pub use directory::{MEMBERS_FILE, ValueFile, ValueNames, files_below, values_beside};
pub use layer::{Layer, MAX_VALUE_FILE, Secret};
pub use members::{Member, member_groups, members_file};
pub use merge::Values;
pub use precedence::{Precedence, Rank, Subgroups};
pub(crate) use reference::{all_references, top_name};
pub use rules::{ElementSet, Instances, Origin, instantiate};
pub use template::{Rendering, TEMPLATE_SUFFIX, TemplateInput};

use crate::{PolicyError, Pos};

fn error(pos: &Pos, message: impl Into<String>) -> PolicyError {
    PolicyError::new(pos, message)
}
