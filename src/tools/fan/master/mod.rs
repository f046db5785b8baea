//! The master as an administrator reaches it from another machine: `--master` and `DSAU_MASTER`.
//!
//! | file | owns |
//! |---|---|
//! | `login` | starting a tool there, over ssh and through sudo |
//! | `export` | the overview, the groups and the logins that the master exports |
//! | `logins` | the recorded logins of its clients |

pub mod export;
mod login;
mod logins;

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use dsau_base::diag::Fail;
use dsau_base::hosts::Host;
pub use login::{Input, Login, has_process};
pub use logins::recorded_logins;

/// The default for `--master`.
pub const VARIABLE: &str = "DSAU_MASTER";

/// The master that the option or else the variable names. An empty name stands for this machine.
pub fn chosen(option: Option<&str>) -> Result<Option<Host>, Fail> {
    let (origin, name) = match option {
        Some(name) => ("--master", name.into()),
        None => (VARIABLE, std::env::var(VARIABLE).unwrap_or_default()),
    };
    if name.is_empty() {
        return Ok(None);
    }
    Host::parse(&name)
        .map(Some)
        .map_err(|error| Fail::usage(origin).because(error))
}

/// The site that has the current directory. As git does with a repository, it ignores one that belongs to another user.
pub fn enclosing_site() -> Option<PathBuf> {
    let current = std::env::current_dir().ok()?;
    let site = current
        .ancestors()
        .find(|dir| dir.join("inputs/cfagent.conf").is_file())?;
    let owner = site.join("inputs").symlink_metadata().ok()?.uid();
    (owner == nix::unistd::geteuid().as_raw()).then(|| site.into())
}
