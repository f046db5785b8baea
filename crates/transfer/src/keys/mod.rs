//! Key pairs and trusted keys: `ppkeys/localhost.priv`, `ppkeys/localhost.pub` and `ppkeys/USER-ADDRESS.pub`, see
//! cfkey(8).
//!
//! The key is the identity of a host. The address in the name of a key file says where that host is expected.
//!
//! | file | owns |
//! |---|---|
//! | `pair` | Ed25519 keys and their PEM form |
//! | `store` | the key directory: creating, checking, trusting |
//! | `named`, `location` | keys that are valid at any address, and where their hosts were last seen |
//! | `machine` | the machine on which a key was first used |

mod location;
mod machine;
mod named;
mod pair;
mod store;

pub use location::Location;
pub use machine::Machine;
pub use named::NamedKey;
pub(crate) use named::file_name as host_file_name;
pub use pair::PublicKey;
pub use store::{KeyStore, TrustedKey};

pub use pair::PrivateKey;

use std::io;
use std::path::PathBuf;

/// Errors of keys and key files.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The message is that of cfengine 2.
    #[error("A key file already exists at {0}.")]
    Exists(PathBuf),
    #[error("key file {0} does not exist")]
    Missing(PathBuf),
    #[error("{file} is not {expected}")]
    Format { file: PathBuf, expected: &'static str },
    #[error("{public} does not match {private}")]
    Mismatch { public: PathBuf, private: PathBuf },
    /// Others may read or write the file.
    #[error("{file} has mode {mode:o}, must be {wanted:o}")]
    Mode { file: PathBuf, mode: u32, wanted: u32 },
    #[error("{file} belongs to user {uid}, not to you")]
    Owner { file: PathBuf, uid: u32 },
    #[error("'{0}' is not a valid user name for a key file")]
    User(String),
    #[error("'{0}' is not a valid host name for a key file")]
    Host(String),
    #[error("{file}: {error}")]
    Io { file: PathBuf, error: io::Error },
    #[error("cannot get random numbers")]
    Random,
}
