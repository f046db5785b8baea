//! The interface between the language and the machine. `facts::Machine` implements it; tests use a table.

use std::borrow::Cow;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString};

use super::HostFacts;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandOutput {
    /// Standard output and standard error in the order of writing.
    pub text: BString,
    /// There was more output than `text` may hold.
    pub cut: bool,
    /// Exit status; 128 + n after signal n.
    pub status: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Plain,
    Dir,
    Link,
    Other,
}

/// The result of lstat(2) for class functions. Times are nanoseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileFacts {
    pub kind: FileKind,
    pub atime: i128,
    pub mtime: i128,
    pub ctime: i128,
}

/// All that the evaluation of a policy asks of the machine.
pub trait World {
    /// False if [`World::run`] only returns a placeholder.
    fn runs_commands(&self) -> bool {
        true
    }

    /// False if the values are added after the policy is read, as in the check of a site.
    fn has_values(&self) -> bool {
        true
    }

    /// Reads a policy file and returns its path and content. A name that begins with neither `.` nor `/` is looked up
    /// in the inputs directory (`CFINPUTS`).
    fn read_policy(&mut self, name: &BStr) -> io::Result<(PathBuf, Vec<u8>)>;

    /// The relative paths of the files below a directory; none if it does not exist.
    fn files_below(&self, _dir: &Path) -> io::Result<Vec<BString>> {
        Ok(Vec::new())
    }

    /// The directory of the roles that belong to the policy whose first file is `entry`. Only `inputs/cfagent.conf` has roles.
    fn roles_beside(&self, entry: &Path) -> Option<PathBuf> {
        let values = crate::values::directory::values_beside(entry)?;
        entry
            .ends_with("cfagent.conf")
            .then(|| values.with_file_name(crate::role_paths::ROLES))
    }

    fn host_facts(&self) -> Cow<'_, HostFacts> {
        Cow::default()
    }

    fn env(&self, name: &BStr) -> Option<BString>;

    /// Runs a command. Without a shell it is split at blanks outside quotes.
    fn run(&mut self, command: &BStr, shell: bool) -> io::Result<CommandOutput>;

    fn lstat(&self, path: &BStr) -> Option<FileFacts>;

    fn read_file(&self, path: &BStr, limit: usize) -> io::Result<Vec<u8>>;

    /// By name or number.
    fn user_exists(&self, user: &BStr) -> bool;

    /// By name or number.
    fn group_exists(&self, group: &BStr) -> bool;

    fn in_netgroup(&self, group: &BStr) -> bool;

    /// The addresses of this host without loopback.
    fn addresses(&self) -> Vec<IpAddr>;

    /// Looks for modules in this directory from now on (`ModuleDirectory`).
    fn use_modules_in(&mut self, _dir: &BStr) {}

    /// Runs a module and returns its output; `None` if it does not exist. `classes`, separated by `:`, is its variable
    /// `CFALLCLASSES`.
    fn run_module(&mut self, name: &BStr, args: &BStr, classes: &BStr) -> Option<io::Result<CommandOutput>>;

    /// Connects, sends `send`, and reads at most `limit` bytes.
    fn read_tcp(&mut self, host: &BStr, port: u16, send: &BStr, limit: usize) -> io::Result<Vec<u8>>;

    fn random(&mut self, low: u64, high: u64) -> u64;

    /// Logs a message at verbose level.
    fn verbose(&mut self, text: &str);
}
