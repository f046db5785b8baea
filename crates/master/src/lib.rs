//! What a master records: its pushes, and the reports of its clients.

#![forbid(unsafe_code)]

pub mod fleet;
pub mod pushes;
