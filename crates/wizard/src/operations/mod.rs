//! What the commands share: setting up, adding, removing, new keys, and recovery.

pub mod add;
mod configure;
pub mod dispatch;
mod plan;
pub mod recover;
pub mod rekey;
pub mod remove;
pub mod set_up;
mod summary;
