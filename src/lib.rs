//! dsau, the Distributed Systems Administration Utilities for Linux: the tools and the scheduler.
//!
//! Everything below them is in `crates/`, see ARCHITECTURE.md. Nothing below `tools` parses arguments, prints or exits.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub(crate) mod sched;
pub mod tools;

pub use dsau_agent as agent;
pub use dsau_base::{diag, diff, digest, hosts, sys, template, text, version};
pub use dsau_cluster as cluster;
pub use dsau_fanout::{fan, ssh};
pub use dsau_logs as logs;
pub use dsau_master::{self as master, fleet};
pub use dsau_policy as policy;
pub use dsau_policy::facts;
pub use dsau_roles as roles;
pub use dsau_server as serve;
pub use dsau_setup as setup;
pub use dsau_transfer::{dns, fsx, keys, route, state, sync, tls, wire};
pub use dsau_wizard as wizard;
