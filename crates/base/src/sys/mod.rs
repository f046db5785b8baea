//! The operating system: the only folder with `unsafe` or raw system calls. Paths, directory-relative opens, processes,
//! signals, privileges.
//!
//! Child processes, file locks and clocks go through `child`, `lock` and `clock`. `clippy.toml` refuses the calls of the standard library
//! that they replace.

pub mod accounts;
pub mod at;
mod attributes;
pub mod child;
pub mod clock;
pub mod confine;
mod deferred_signals;
pub mod environment;
pub mod fd_passing;
pub mod identity;
pub mod lock;
pub mod memory;
pub mod mount_table;
#[allow(unsafe_code)]
pub mod names;
pub mod neighbour;
pub mod parent_exit;
pub mod paths;
pub mod pid_file;
pub mod process;
mod process_group;
pub mod procfs;
mod replace;
pub mod retransmission;
pub mod round_trip;
pub mod samples;
pub mod selinux;
pub mod session;
pub mod terminal;
pub mod threads;
pub mod time_limit;
pub mod unix_sockets;
pub mod wait;

pub use deferred_signals::DeferredSignals;
pub use paths::Paths;
pub use process_group::spawn_group;
pub use replace::{replace, replace_link};

/// A number that nobody can predict.
#[expect(
    clippy::expect_used,
    reason = "without random numbers, every hash map of the standard library panics too"
)]
pub fn random() -> u64 {
    getrandom::u64().expect("the kernel has random numbers")
}

/// The name of the systemd drop-in by which a cluster package claims a unit. It sorts after those of the administrator.
pub const PACKAGE_DROP_IN: &str = "zz-dsau-package.conf";
/// The file in the agent's state of a service that marks a change which the owner of its package has not tried. It names the package.
pub const PROVISIONAL: &str = "provisional";
/// systemd's place for drop-ins that programs write. A tool that manages /etc/systemd/system does not remove them there.
pub const UNIT_DROP_INS: &str = "/etc/systemd/system.control";
