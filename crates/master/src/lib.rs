//! What a master records and decides: its pushes, the revision of each host, and the reports of its clients.

#![forbid(unsafe_code)]

pub mod attempts;
pub mod fleet;
mod lock;
pub mod pushes;
mod records;
#[cfg(test)]
mod testing;

pub use lock::PushLock;
pub use records::{Master, NotMaster};
