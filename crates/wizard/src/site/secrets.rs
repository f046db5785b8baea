//! Whether the master decrypts secrets.

use dsau_base::sys::Paths;
use dsau_master::{Master, secrets};

/// The name for `--enable`.
pub(crate) const NAME: &str = "secrets";
/// The description in `--examples`.
pub(crate) const ABOUT: &str = "the master decrypts files of age for the hosts of their class.";

/// The master on this system. Before it is set up, this is the single master that the system will become.
pub(crate) fn master(paths: &Paths) -> Master {
    Master::find(paths).unwrap_or_else(|_| Master::single(paths))
}

pub(crate) fn is_enabled(paths: &Paths) -> bool {
    secrets::is_enabled(&master(paths))
}
