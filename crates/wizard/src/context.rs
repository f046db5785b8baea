//! What every step of the wizard works with.

use super::{ClusterHost, NameService, Package};
use dsau_base::{diag::Exit, sys::Paths};
use dsau_setup::{dialog::Dialog, remote::ScriptRunner};

/// The wizard and its connections to the outside.
pub struct Wizard<'a> {
    pub paths: &'a Paths,
    pub names: &'a dyn NameService,
    pub remote: &'a dyn ScriptRunner,
    pub host: &'a dyn ClusterHost,
    pub dialog: &'a mut dyn Dialog,
    pub options: Options,
}

/// How clients are added.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Install dsau where it is missing or older.
    pub install: bool,
    /// What to install; without any, the programs of this system.
    pub packages: Vec<Package>,
    /// Leave out the first run of cfagent.
    pub no_run: bool,
}

/// The first status that is not 0.
pub(super) fn worst_exit(a: Exit, b: Exit) -> Exit {
    if a == Exit::Done { b } else { a }
}
