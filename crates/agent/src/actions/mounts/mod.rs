//! Network file systems: which ones the policy wants here, in the file system table and mounted. See "mounts" in
//! cflegacy(5).
//!
//! | file | owns |
//! |---|---|
//! | `fstab` | the file system table as text: `Fstab` |
//! | `model` | which file systems the policy wants here |
//! | `fstab_file` | the file system table on disk |
//! | `command` | mount(8) and umount(8), with a time limit |
//! | `addmounts`, `mountall`, `unmount`, `mailcheck` | the actions; `mountinfo` is in `mountall` |
//! | `servers` | files on binary servers: `$(binserver)`, `linkchildren` |
//! | `time_limit` | access to file systems that may never answer |

mod addmounts;
mod command;
mod fstab;
mod fstab_file;
mod mailcheck;
mod model;
mod mountall;
pub mod servers;
pub mod time_limit;
mod unmount;

use std::fmt::Display;

use crate::Run;

pub use addmounts::ADDMOUNTS;
pub use mailcheck::MAILCHECK;
pub use mountall::{MOUNTALL, MOUNTINFO};
pub use unmount::UNMOUNT;

/// Reports a change: `Adding`, or in a dry run `Need to add`.
fn report_change(run: &mut Run<'_>, need: &str, doing: &str, what: impl Display) {
    run.effects
        .say_change(format_args!("{doing} {what}"), format_args!("{need} {what}"));
}
