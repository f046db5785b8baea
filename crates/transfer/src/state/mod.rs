//! The state of a machine between runs: times of promises, checksums of watched files, persistent classes, the last valid
//! policy. Each is a small file with a checksum, replaced atomically. A damaged file is renamed and reported.
//!
//! | file | owns |
//! |---|---|
//! | `store` | [`Store`]: reads, updates and locks state files |
//! | `files` | the table of all state files, and the damage that was found in them |
//! | `durability` | how they survive a power cut: [`Durability`] |
//! | `release` | which release has migrated a store |
//! | `cache` | cache files |
//! | `records` | what is in them: [`Promises`], [`Digests`], [`Classes`], [`Runs`], [`CurrentPolicy`] |
//! | `history` | statistics of past runs: [`History`] |
//! | `hosts` | when other hosts were seen: [`Hosts`] |
//! | `audit` | the audit log: [`Audit`] |
//! | `running_average` | averages with their deviation: [`RunningAverage`] |
//! | `agent_lock` | the lock against two agents at once: [`AgentLock`] |
//! | `pause` | whether runs may change this host: [`Pause`] |
//! | `transcript` | the output of a pushed run, in case cfservd ends before it: [`Transcript`] |

mod agent_lock;
mod audit;
mod cache;
mod durability;
pub mod files;
mod history;
mod hosts;
mod pause;
mod records;
mod release;
mod running_average;
mod store;
mod transcript;

pub use agent_lock::{AgentLock, LockHolder, lock_holder};
pub use audit::{Audit, AuditEntry};
pub use durability::Durability;
pub use files::{DamagedFile, take_damage};
pub use history::{ClassSeen, History, Timing};
pub use hosts::{Contact, Direction, Hosts, Sighting};
pub use pause::Pause;
pub use records::{Classes, CurrentPolicy, Digests, Promises, RunSummary, Runs, key_of};
pub use release::{is_migrated, mark_migrated};
pub use running_average::RunningAverage;
pub use store::{Store, Version};
pub use transcript::Transcript;
