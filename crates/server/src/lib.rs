//! The server `cfservd`: access rules and the session as a pure state machine, and the code that runs it for each
//! client.
//!
//! A connection goes through these steps. share/doc/protocol.md specifies the messages.
//!
//! 1. `acceptor` accepts it. Until its first TLS record is complete, it is pending and costs only a descriptor. It then needs a free slot,
//!    and gets a thread.
//! 2. `connection` checks the address against `AllowConnectionsFrom` and `DenyConnectionsFrom`, and both sides prove their keys in the TLS
//!    handshake.
//! 3. The client sends its greeting, and `identity` finds the stored key that matches the client's. A key that is stored by name is valid
//!    at any address, and names the client. From here on, the connection does not count against the limit for unauthenticated clients.
//! 4. With staging, the key determines the host and its revision. The revision is chosen once for the connection, so that a run sees one
//!    version of the policy and the files.
//! 5. For each request, `session` decides whether the access rules grant it, and `files` opens the path below the admitted directory.
//!    Manifests and content are sent as streams, so the number of round trips does not depend on the number of files.
//!
//! | file | owns |
//! |---|---|
//! | `rules` | host patterns, admit and deny rules, the decision about a path |
//! | `config` | the settings of cfservd.conf, read from a policy program |
//! | `identity` | which stored key a client's key is |
//! | `session` | what each request of a client leads to; no I/O |
//! | `server` | the listening port and the configuration in force |
//! | `context` | the state that all connections share |
//! | `acceptor` | the accept loop |
//! | `links` | connections that come over a link instead of the port |
//! | `pending` | connections whose first TLS record is incomplete |
//! | `admission` | connection limits |
//! | `connection` | the life of one connection: access, handshake, requests, replies |
//! | `files` | opening what was granted, manifests, content; from a revision in `files/staged` |
//! | `trees` | a cache of directory trees |
//! | `chunks` | a cache of the chunk lists of large files; parts of files |
//! | `single_flight` | a cache whose values are computed once while others wait |
//! | `exec` | starting the agent for cfrun |
//! | `sightings` | clients that were served, until the daemon writes them down |
//! | `client_names` | a cache of host names |
//! | `descriptors` | the limit of open files |
//! | `privsep` | privilege separation: the network process and its monitor |
//! | `timeouts`, `threads`, `reject` | time limits, client threads, log messages about rejected clients |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod acceptor;
mod admission;
mod chunks;
mod client_names;
mod config;
mod connection;
mod context;
mod descriptors;
mod exec;
mod files;
mod identity;
mod links;
mod named_keys;
mod pending;
mod privsep;
mod reject;
mod rules;
mod server;
mod session;
mod sightings;
mod single_flight;
#[cfg(test)]
mod tests;
mod threads;
mod timeouts;
mod trees;

pub use config::{AgentRefusal, Config, ConnectionRefusal};
pub use exec::changes_task;
pub use links::LinkEnd;
pub use rules::Peer;
pub use session::{RequestRefusal, Session, SessionAction};

pub use config::load;
pub use privsep::{NETWORK_PROCESS_ARG, UnprivilegedUser, main as network_process};
#[cfg(test)]
pub(crate) use rules::{AccessRule, HostPattern};
pub use server::Server;
pub use timeouts::Timeouts;
