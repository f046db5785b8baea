//! The client of the csync protocol: connects to a server, requests manifests, fetches content. share/doc/protocol.md is the
//! specification.
//!
//! One connection to a server serves a whole run. If the server closes it while it is idle, it is made again; a request that
//! has begun is never repeated.
//!
//! | file | owns |
//! |---|---|
//! | `connect` | finding a server by its route, and at one of its addresses |
//! | `options` | how to connect |
//! | `session` | keys and the greeting |
//! | `credentials` | the key, user and machine that a client shows |
//! | `master_address` | where the master was last reached |
//! | `tcp` | the TCP connection, also to an address that is moving |
//! | `backoff` | when a busy server is tried again |
//! | `frames` | reading frames, compressed or not |
//! | `remote` | a server as a [`crate::fsx::Source`]; starting its agent |
//! | `listing` | asking for a manifest |
//! | `manifest`, `order` | receiving and checking a manifest |
//! | `manifest_cache` | manifests of earlier runs |
//! | `guesses` | small manifests and templates of earlier runs, which save round trips |
//! | `content` | the content of one file |
//! | `patch` | delta transfer: requests chunks and ranges of a large file |
//! | `plan` | delta transfer: finds the chunks that are here |
//! | `assembly` | delta transfer: makes the file; no network |

mod assembly;
mod backoff;
mod connect;
mod content;
mod credentials;
mod frames;
mod guesses;
mod listing;
mod manifest;
mod manifest_cache;
mod master_address;
mod options;
mod order;
mod patch;
mod plan;
mod remote;
mod session;
mod tcp;

pub use assembly::{Assembly, RangeSource};
pub use connect::{addresses_of_server, connect, ping, resolve};
pub use credentials::CredentialsCache;
pub use manifest::{Listing, ManifestError, ManifestReceiver};
pub use manifest_cache::ManifestCache;
pub use master_address::MasterAddress;
pub use options::{Compress, Options, port};
pub use plan::Plan;
pub use remote::Remote;
pub use session::is_disconnect;
pub use tcp::open as open_tcp;

/// The message of cfengine 2, which tools and people look for.
pub const NO_KEYS: &str = "No public/private key pair exists, create one with cfkey";
