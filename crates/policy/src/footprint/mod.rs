//! The footprint of a rule: the paths, values and classes that it may touch, judged from its text without running it.
//!
//! The master chooses the first hosts of a rollout by it, warns of drains, and finds the pushes that concern a path. The agent decides by
//! it which files it may still need, and the check of a site which files a host gets. A new section or attribute that names a path is
//! added here, in `paths`.
//!
//! | module | answers |
//! |---|---|
//! | `paths` | which texts of a rule are paths, and what the rule does with them |
//! | `pattern` | which paths a text may name while its variables are unknown |
//! | `reach` | whether a rule reaches a path once its variables are known |
//! | `site` | which files of the site the source of a copy names |
//! | `names` | which variables, values and classes a rule uses |

mod names;
mod paths;
mod pattern;
mod reach;
mod site;

pub(crate) use names::{names_in, words};
pub(crate) use paths::RESOLVER_FILE;
pub use pattern::{fixed_part, may_be_within, may_cover, path_pattern, starred, starts_like};
pub use reach::selection;
pub(crate) use reach::{Reach, exclusion, matches_by_name, reach, recursion_depth};
pub use site::{SECRET_SUFFIX, below_site, path_in_site, pattern_in_site};
