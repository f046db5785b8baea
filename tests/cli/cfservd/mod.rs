//! `cfservd` on loopback.

mod client_records;
mod hostile_clients;
pub(crate) mod malformed;
mod privilege_separation;
mod requests;
