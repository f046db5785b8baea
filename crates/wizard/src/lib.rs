//! csync_wizard(1): sets up a master and its clients.
//!
//! The wizard runs on the master. It asks through a `Dialog`, runs scripts on clients through a `ScriptRunner` and resolves names
//! through a [`NameService`]; tests replace all three. It preserves an administrator's policy and existing keys, and can be
//! run again at any time. A run that fails is rolled back, on the master and on the clients. After a crash the next run rolls
//! back or finishes.
//!
//! | file | owns |
//! |---|---|
//! | `question`, `text` | prompts and screens |
//! | `answers` | the answer file |
//! | `names` | fully qualified names, addresses, domain lists |
//! | `logins` | how each client is reached over ssh |
//! | `install`, `bundle` | `--install`; trees of files on their way to other members |
//! | `trust` | the keys of clients on the master, `--enable roaming` |
//! | `first_run`, `reach` | what the first run has done; whether connections work in both directions |
//! | `scripts`, `client` | shell scripts for clients, and the steps that use them |
//! | `fleet` | a step on many clients |
//! | `current_config` | the current configuration |
//! | `files` | the policy files |
//! | `transaction` | choices 1 and 2 as steps that can be rolled back; the transaction around every change of the configuration |
//! | `journal`, `recover` | the journal of a run, rollback and recovery |
//! | `revert` | edits that were made since, kept when a run is taken back |
//! | `local` | programs, services and keys on the master |
//! | `context` | the wizard's connections to the outside, and its options |
//! | `menu` | the menu, and the replay of an answer file |
//! | `master`, `add`, `remove`, `rekey` | choices 1 to 4 of the menu |
//! | `leftovers` | what remains of a removed client |
//! | `examples` | the examples in cf.main, `--enable` and `--disable` |
//! | `secrets` | `--enable secrets` |
//! | `staging` | `--enable staging`, and the wizard's settings in the revisions |
//! | `cluster` | choice 1 where the master becomes a package of this cluster |
//! | `retry`, `undo`, `check` | `--retry`, `--undo` and `--backups`, `--check` |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod add;
mod answers;
mod bundle;
mod check;
pub mod client;
mod cluster;
mod context;
pub mod csync;
mod current_config;
mod departure;
mod error;
mod examples;
pub mod files;
mod first_run;
mod fleet;
mod install;
mod journal;
mod leftovers;
pub mod local;
mod logins;
pub mod master;
mod menu;
pub mod names;
mod question;
mod reach;
mod recover;
mod rekey;
mod remove;
mod rename;
mod retry;
mod revert;
mod scripts;
mod secrets;
mod staging;
mod strict;
mod text;
mod transaction;
mod trust;
mod undo;

pub use answers::{Action, Answers};
pub use client::ClientError;
pub use cluster::{ClusterError, ClusterHost, PackageSettings, SystemClusterHost};
pub use cluster::{member_files, package_master};
pub use context::{Options, Wizard};
pub use current_config::CurrentConfig;
pub use error::WizardError;
pub use examples::switch as switch_example;
pub use install::Package;
pub use logins::remembered_logins;
pub use names::{NameError, NameService, SystemNameService};
pub use reach::PushFailure;
pub use strict::{NAME as STRICT, is_strict_policy};
