//! Consolidated logging: journald stores, OpenSSH transports, and this crate collects and searches. See share/doc/logging.md.
//!
//! | module | owns |
//! |---|---|
//! | `settings` | `/etc/rc.config.d/clog` |
//! | `export` | the parser of `journalctl -o export` |
//! | `record` | the line format of the collected files |
//! | `cursor` | journal cursors: duplicates and gaps |
//! | `space` | the free space of a file system |
//! | `store` | the log directory: host list, day files, state, expiry |
//! | `collect` | clogd(8): one ssh connection for each host |
//! | `query` | clog(1): filters, the merge by time, output formats, the health check |
//! | `tail` | clog_tail(8): text logs into the spool |
//! | `spool` | a host's bounded buffer of text lines |
//! | `source` | a host's end of the connection: journals, spool and report in one stream |
//! | `report` | what a host says about its own logs |
//! | `setup` | clog_wizard(1) |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod collect;
mod cursor;
mod error;
pub mod export;
pub mod query;
pub mod record;
pub mod report;
pub mod settings;
pub mod setup;
pub mod source;
pub mod space;
mod spool;
pub mod store;
pub mod tail;

pub use error::Error;

/// Raises the limit of open files as far as allowed: each host needs some.
pub fn raise_file_limit() {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
}
