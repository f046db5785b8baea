//! What a master records and decides: its pushes, the revision of each host, and the reports of its clients.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod attempts;
pub mod calls;
pub mod checkout;
pub mod fleet;
pub mod groups;
mod lock;
pub mod push;
pub mod pushes;
mod records;
pub mod rollout;
pub mod secrets;
mod shared;
pub mod staging;
#[cfg(test)]
mod testing;

pub use lock::PushLock;
pub use records::{Master, NotMaster};
