//! What the master does for its clients: resolving, installing, checking, retrying and releasing them.

pub mod departure;
pub mod health;
pub mod install;
pub mod leftovers;
pub mod logs;
pub mod reach;
pub mod reports;
pub mod resolve;
pub mod retry_list;
