//! Links: the ssh logins that carry the connections of hosts on the route ssh; see cflink(8).
//!
//! The *keeper* on the master holds one login to each such host, where sshd starts the *relay*. The two pass connections between the
//! Unix sockets of their machines, which `transfer/route/sockets` lists. They see only TLS, so neither is trusted with any content.
//!
//! ```text
//!  master                                            host
//!  cfrun ──────▶ keeper ══ ssh ══▶ sshd ─▶ relay ──▶ cfservd
//!  cfservd ◀────                                 ◀── cfagent
//! ```
//!
//! | file | owns |
//! |---|---|
//! | `keeper` | all links of a master, and the requests of its tools |
//! | `link` | the link to one host: logging in again, and replacing it |
//! | `session` | one login, as the keeper sees it |
//! | `relay` | one login, as the host sees it |
//! | `mux` | many connections over one stream |
//! | `login` | the ssh command of a link, its greeting, and what its failures mean |
//! | `ssh_files` | the files that ssh reads for a chain of logins |
//! | `probe` | whether the route direct works |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod keeper;
mod link;
pub mod login;
mod mux;
pub mod probe;
pub mod relay;
mod session;
pub mod ssh_files;
