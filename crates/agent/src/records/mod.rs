//! What this host remembers between runs about copied files and unfinished work.
//!
//! | file | owns |
//! |---|---|
//! | `ledger` | what copies have put on this host |
//! | `leftovers` | what no longer applies and cannot be removed |
//! | `rewrites` | copied files that a command or a service has changed |
//! | `triggers` | commands that a change triggered, and that have not succeeded |

pub(crate) mod ledger;
pub mod leftovers;
pub(crate) mod rewrites;
pub(crate) mod triggers;
