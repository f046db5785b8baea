//! Files: comparing, replacing and sending them, with keys, TLS and the state that is kept.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod dns;
pub mod fsx;
pub mod keys;
pub mod route;
pub mod state;
pub mod sync;
pub mod tls;
pub mod wire;
