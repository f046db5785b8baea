//! What a host remembers about each service in its state directory.
//!
//! | file | owns |
//! |---|---|
//! | `watch` | the journal of watched files, the owed reload, the rejection |
//! | `rejection`, `hold` | rejected changes, and how a later run recognizes them |
//! | `checks` | the checks that judge the old files after a revert |
//! | `provisions` | on a cluster node: the watched files that are as the policy provides them |
//! | `commit` | accepting shared files in one step |
//! | `other_rules` | the rules that a policy and its methods have for the same service |
//! | `all_states` | the states of all services: for `--dismiss`, `--undo`, methods, and their removal |

pub mod all_states;
pub mod checks;
pub mod commit;
mod hold;
pub mod other_rules;
pub mod provisions;
pub mod rejection;
pub mod watch;

/// In the state directory.
pub const DIR: &str = "services";
