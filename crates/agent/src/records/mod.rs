//! What this host remembers between runs about copied files and unfinished work.
//!
//! | file | owns |
//! |---|---|
//! | `ledger` | what copies have put on this host |
//! | `leftovers` | what no longer applies and cannot be removed |
//! | `listed` | the one list of all leftovers |
//! | `members` | the members of downloads that are not installed again |
//! | `releases` | the built releases and their migrations |
//! | `remnant` | what a revert does not take back |
//! | `rewrites` | copied files that a command or a service has changed |
//! | `present_roles` | the roles that have come to this host |
//! | `roles` | the files that came with roles, and what roles have left behind |
//! | `secret_lines` | fingerprints of the lines of files with a secret |
//! | `triggers` | commands that a change triggered, and that have not succeeded |

pub(crate) mod ledger;
pub mod leftovers;
pub(crate) mod listed;
pub(crate) mod members;
pub(crate) mod present_roles;
pub(crate) mod releases;
pub mod remnant;
pub(crate) mod rewrites;
pub(crate) mod roles;
pub(crate) mod secret_lines;
pub(crate) mod triggers;

/// The form in which these records store a digest.
pub(crate) fn short_digest(digest: &[u8; 32]) -> String {
    blake3::Hash::from_bytes(*digest).to_hex()[..32].to_string()
}
