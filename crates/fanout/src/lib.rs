//! Commands and files on many hosts over ssh.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod fan;
pub mod ssh;
