//! What a master records and decides: its pushes, the revision of each host, and the reports of its clients.
//!
//! | module | owns |
//! |---|---|
//! | `push`, `rollout`, `calls` | one push, its batches, and the calls of the hosts |
//! | `fleet`, `attempts` | the reports of the hosts, and how the last call of each has ended |
//! | `groups` | the hosts of `@GROUP` |
//! | `staging` | assembling a revision, and serving each host its own |
//! | `registry`, `names` | who each host is, and what it may read; matching names |
//! | `checkout`, `secrets` | git and age |
//! | `downloads`, `databases` | the store of unpacked downloads; the releases that each database has been given |
//! | `records`, `lock`, `relocation` | where the records are, who may change them, and moving them |
//! | `migration` | the records of earlier releases |
//! | `history` | the earlier pushes, with their trees |
//! | `shared` | copy-on-write for large tables |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod attempts;
pub mod calls;
pub mod checkout;
mod databases;
pub mod downloads;
pub mod fleet;
pub mod groups;
pub mod history;
mod lock;
mod migration;
pub mod names;
pub mod push;
mod records;
mod registry;
mod relocation;
pub mod rollout;
pub mod secrets;
mod shared;
pub mod staging;
#[cfg(test)]
mod testing;

pub use lock::PushLock;
pub use migration::import_failures;
pub use records::{Master, NotMaster};
pub use registry::UnlistedKey;
