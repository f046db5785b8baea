//! What csync_wizard(1) and clog_wizard(1) share: dialogs, backups of changed files, and scripts on this and other hosts.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod backup;
pub mod dialog;
pub mod process;
pub mod remote;
