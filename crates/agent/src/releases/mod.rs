//! Built releases: the directories, shared paths and commands of a rule in `releases:`. The promise itself is in `actions/releases`. See
//! cfreleases(5).
//!
//! All of this lies outside of the journals, so no revert takes a build or a shared path away. The owner of a release can write to it, so
//! it is reached only through descriptors, and no link in it is followed.
//!
//! | file | owns |
//! |---|---|
//! | `spec` | the attributes of a rule, and the ID and paths that follow from them |
//! | `settings` | what a build may have read of the settings |
//! | `choice` | which build of a release the host needs |
//! | `retention`, `usage` | which old releases go; whether a process uses one |
//! | `account` | the user who owns and builds a release |
//! | `directories` | the directories beside the link |
//! | `shared` | the paths that all releases have in common |
//! | `adoption` | moving the data of a directory in use to the shared directory |
//! | `command`, `activity` | running a build or a migration; finding and ending its processes |
//! | `environment` | the files of `environment=` |
//! | `drift` | the members that differ from the download |

mod account;
pub mod activity;
pub mod adoption;
pub mod choice;
pub mod command;
pub mod directories;
pub mod drift;
mod environment;
pub mod retention;
mod settings;
pub mod shared;
mod spec;
mod usage;

pub use account::Account;
pub use settings::Settings;
pub use spec::{Database, SharedKind, Spec};

pub use crate::records::releases::releases_dir;
