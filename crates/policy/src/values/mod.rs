//! The values of a site: `values/CLASS.toml`, secrets in `values/CLASS/`, and the members of groups. See cfvalues(5).
//!
//! | file | owns |
//! |---|---|
//! | `directory` | what the names of the files mean |
//! | `layer` | one file as a tree of nodes with their places |
//! | `formula` | the template of a derived value |
//! | `precedence` | which class wins, for values and golden files |
//! | `merge` | the values of one host |
//! | `unset` | dropping inherited values |
//! | `members` | the members of groups as a value |
//! | `origin` | the values that a rule was made from |

pub(crate) mod directory;
pub(crate) mod formula;
pub(crate) mod layer;
pub(crate) mod members;
pub(crate) mod merge;
pub(crate) mod origin;
pub(crate) mod precedence;
mod unset;
