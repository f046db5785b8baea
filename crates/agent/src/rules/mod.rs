//! What the values in a rule mean. Nothing here needs a run or changes the machine.
//!
//! | file | owns |
//! |---|---|
//! | `promise` | one promise with its attributes: [`promise::Job`] |
//! | `mode` | the mode strings of `mode=` |
//! | `owner` | the names and IDs of users and groups |
//! | `path_text` | paths as text |
//! | `file_rules` | what `files:` asks of a path that is copied |
//! | `prerequisites` | the paths that are copied before packages and accounts |

pub(crate) mod file_rules;
pub(crate) mod mode;
pub mod owner;
pub(crate) mod path_text;
pub(crate) mod prerequisites;
pub mod promise;
