//! What the agent finds out about accounts and logins. The promise that changes them is in `actions/users`.
//!
//! | file | owns |
//! |---|---|
//! | `database` | looking up accounts and groups |
//! | `key_labels` | the SELinux labels of key files |
//! | `sshd`, `sshd_config` | the settings of sshd for an account |
//! | `sshd_daemon`, `sshd_reload` | whether the running sshd has read them |
//! | `key_sources` | the places where sshd finds keys |
//! | `diagnosis`, `login` | whether exactly the named keys log in; each obstacle |
//! | `applied` | the rules that this run has applied, and what each of them relies on: [`Accounts`] |

mod applied;
pub mod database;
mod diagnosis;
mod error;

pub mod key_labels;
pub mod key_sources;

mod login;
pub mod sshd;
pub mod sshd_config;
mod sshd_daemon;
pub mod sshd_reload;

use dsau_base::sys::Paths;
use dsau_transfer::state::Store;

pub use crate::rules::{key, keygen};
pub use applied::{Accounts, Applied, Inputs};
pub use diagnosis::{Access, Expected, diagnose};
pub use error::UserError;

/// What these modules need to know of the run.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    pub paths: &'a Paths,
    pub store: Option<&'a Store>,
    pub is_dry: bool,
    /// The beginning of the run.
    pub now: &'a jiff::ZonedDateTime,
}

/// A key whose bytes are all `fill`.
#[cfg(test)]
pub fn sample_key(fill: u8) -> String {
    let data = [b"\0\0\0\x0bssh-ed25519\0\0\0\x20".as_slice(), &[fill; 32]].concat();
    format!("ssh-ed25519 {}", dsau_base::digest::base64(&data, true))
}
