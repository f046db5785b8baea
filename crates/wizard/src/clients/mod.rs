//! What the master does for its clients: resolving, installing, checking, retrying and releasing them.

pub mod departure;
pub mod health;
pub(crate) mod identity;
pub mod install;
mod jumps;
pub mod leftovers;
pub(crate) mod links;
pub mod logs;
pub(crate) mod managed_jumps;
pub mod reach;
pub mod reports;
pub mod resolve;
pub mod retry_list;
pub(crate) mod routes;
