//! `cfshow` on a host and on a master.

mod fleet;
mod local_state;
