//! How this host moves from one revision of the site to the next, and back.
//!
//! | file | owns |
//! |---|---|
//! | `trial` | the applied revisions: their journals, trials and withdrawal |
//! | `last_good` | the last policy that parsed |
//! | `policy_journal` | the update of all policy files or none |

pub mod last_good;
pub(crate) mod policy_journal;
pub mod trial;
