//! What the values in a rule mean. Nothing here needs a run or changes the machine, so the agent and the check of a site share it.
//!
//! | file | owns |
//! |---|---|
//! | `promise` | one promise with its attributes: [`promise::Job`] |
//! | `mode` | the mode strings of `mode=` |
//! | `account` | the names of accounts, and what is wrong with a rule of `users:` on any machine |
//! | `key`, `keygen` | one line of a file of ssh keys; asking ssh-keygen(1) |
//! | `path_text` | paths as text |
//! | `file_rules` | what `files:` asks of a path that is copied |

#![forbid(unsafe_code)]

pub mod account;
pub mod file_rules;
pub mod key;
pub mod keygen;
pub mod mode;
pub mod path_text;
pub mod promise;

pub use file_rules::FileRules;
pub use mode::ModeChange;
pub use path_text::absolute_paths;
pub use promise::{BytesPath, boolean};
