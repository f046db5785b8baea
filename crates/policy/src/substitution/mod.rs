//! Puts the values of a site into rules and templates.
//!
//! A rule that names a list is repeated for each element, with each value quoted for its place, so the actions of the agent see only
//! ordinary rules.
//!
//! | file | owns |
//! |---|---|
//! | `reference` | what `$(a.b)` stands for |
//! | `quote` | a value as text within a command, a path or a regular expression |
//! | `condition` | whether the `when=` of a rule holds |
//! | `rules` | a rule once for each element of its lists |
//! | `template` | what a template of a golden file sees |
//! | `derived` | the values that are derived from others |
//! | `summary` | digests of values, by which a check renders a template once for similar hosts |
//! | `unknown` | references that have no variable and no value |

pub(crate) mod condition;
pub(crate) mod derived;
mod quote;
pub(crate) mod reference;
pub(crate) mod rules;
pub(crate) mod summary;
pub(crate) mod template;
pub(crate) mod unknown;
