//! What the values in a rule mean. Most of that is in the crate `rules`; these files have what only a host needs.
//!
//! | file | owns |
//! |---|---|
//! | `owner` | the names and IDs of users and groups |
//! | `prerequisites` | the paths that are copied before packages and accounts |

pub mod owner;
pub(crate) mod prerequisites;

pub use dsau_rules::{account, file_rules, key, keygen, mode, path_text, promise};
