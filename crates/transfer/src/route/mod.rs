//! The route between a master and a host; see cflink(8).
//!
//! On the route *direct*, each side opens TCP connections to the other. On the route *ssh*, the master keeps a login to the host open,
//! the *link*, and that carries the connections of both sides. TLS and the protocol are the same on both routes.
//!
//! This module has what the users of a link need. The crate `link` keeps the logins.
//!
//! | file | owns |
//! |---|---|
//! | `record` | on the master: how it logs in to a host |
//! | `uplink` | on a host: the master whose link it has |
//! | `sockets` | where the Unix sockets are, and what is said on them before TLS begins |
//! | `client` | opening a connection over a link, and asking for a new login |

mod client;
mod record;
pub mod sockets;
mod uplink;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use client::{LoginError, call, connect_to_master, link_states, request_login};
pub use record::{Hop, LinkRecord, RECORD_PREFIX};
pub use uplink::Uplink;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Route {
    #[default]
    Direct,
    Ssh,
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Route::Direct => "direct",
            Route::Ssh => "ssh",
        })
    }
}
