//! Changing the configuration. `cmapplyconf -P csync.conf`, for example, has these steps:
//!
//! 1. `proposal` reads the files, connects to the agent of each node, and checks the files against what the nodes have (`check`).
//! 2. The agents take a lock that ends with their connection. If another command has changed the configuration in the meantime, the
//!    proposal is made again on top of that change.
//! 3. Every agent stages the new files and then commits them ([`super::distribution`]). If one agent fails, all roll back. A node also
//!    rolls back if its connection ends before the change is confirmed.
//! 4. `apply` gives the difference to the running cluster, and then confirms the change. It keeps the package switching that an
//!    administrator has set, and everything that other tools have configured.
//!
//! `quorum_server` takes a new quorum server into use, `discovery` writes a cluster file from what the nodes have, and `deploy` makes a
//! running package from a few settings.

mod apply;
pub(super) mod check;
pub mod deploy;
pub mod discovery;
mod drift;
pub(super) mod proposal;
mod quorum_server;
