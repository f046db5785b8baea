//! Whether the master decrypts secrets.

use dsau_base::sys::Paths;
use dsau_master::{Master, secrets};

/// The name for `--enable`.
pub(crate) const NAME: &str = "secrets";
/// Its line in `--examples`.
pub(crate) const ABOUT: &str = "the master decrypts files of age for the hosts of their class.";

/// Before the master is set up: the one that this system will be.
pub(crate) fn master(paths: &Paths) -> Master {
    Master::find(paths).unwrap_or_else(|_| Master::single(paths))
}

pub(crate) fn is_enabled(paths: &Paths) -> bool {
    secrets::is_enabled(&master(paths))
}
