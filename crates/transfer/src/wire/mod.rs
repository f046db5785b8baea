//! The messages of the csync protocol (share/doc/protocol.md). Pure encoding and decoding, no I/O.
//!
//! Every length and count is checked against a limit before memory is allocated for it. A message that is too short or
//! has bytes left over is refused.
//!
//! | file | owns |
//! |---|---|
//! | `codec` | numbers, strings and lists |
//! | `entry` | entries of a manifest, selections |
//! | `delta` | the difference between two manifests |
//! | `frame` | the frame header, reading frames from a stream |
//! | `request` | messages of a client |
//! | `reply` | messages of a server |
//! | `pack` | compressed frames |

mod codec;
mod delta;
mod entry;
mod frame;
mod pack;
mod reply;
mod request;
#[cfg(test)]
mod tests;

use bstr::{BString, ByteSlice};

use dsau_base::version::VERSION;

pub use crate::fsx::manifest_order;
pub use delta::Delta;
pub use entry::{check_entry, put_entry, relative, take_manifest};
pub use frame::{HEADER, Header, read_frame};
pub use pack::{MAX_UNPACKED, Packer, unpack};
pub use reply::{Code, Reply, RunCounts};
pub use request::{ByteRange, FileRequest, Hello, Request, RunningPolicy};

pub use entry::select_bytes;
pub use frame::{put_data, put_entries, read_header};

/// The lowest and the highest protocol version of this program.
pub const VERSIONS: (u16, u16) = (1, 1);
/// The TCP port, `cfengine` in services(5).
pub const PORT: u16 = 5308;
/// The program in the HELLO of csync_mon(8), which only checks that the server answers.
pub const MONITOR: &str = "csync_mon";
/// The text of the ERROR for a key that the server does not trust.
pub const KEY_NOT_ACCEPTED: &str = "this host's key is not accepted";
/// The text of the ERROR for a second connection of a client. The server sends it only after it has accepted the client's key.
pub const REPEATED_CONNECTION: &str = "it already has a connection from this host";
/// The beginning of a message of the agent that cfrun(8) shows at once, because the run may then wait for minutes.
pub const HOST_IS_BUSY: &str = "This host is busy: it is ";
/// The largest payload of a client, in bytes.
pub const MAX_REQUEST: usize = 64 * 1024;
/// The largest payload of a server, in bytes.
pub const MAX_REPLY: usize = 128 * 1024;
/// The most content in one DATA frame, in bytes.
pub const MAX_DATA: usize = 64 * 1024;
/// The longest path, in bytes.
pub const MAX_PATH: usize = 4096;
/// The longest text for a person, in bytes.
pub const MAX_TEXT: usize = 4096;
/// The longest name of a user or program, in bytes.
pub const MAX_NAME: usize = 64;
/// Arguments or classes in one EXEC.
pub const MAX_WORDS: usize = 256;
/// Chunks in one CHUNKS.
pub const MAX_CHUNKS: usize = 4096;
/// Users or groups in one OWNERS.
pub const MAX_OWNERS: usize = 256;
/// Ranges in one RANGES.
pub const MAX_RANGES: usize = 2048;
/// Feature: PACKED.
pub const PACKED: u32 = 4;
/// Feature: REPORT. It is always set, and is all that machines of different releases have in common.
pub const REPORTS: u32 = 8;
/// The bytes of all GUESS frames that a client sends before it reads an answer.
pub const MAX_GUESSES: usize = 32 * 1024;
/// The bytes of the entries in the answer to one GUESS.
pub const MAX_GUESSED: usize = 32 * 1024;
/// As the first argument of EXEC, followed by 32 hexadecimal digits: names the run.
pub const RUN_ID: &str = "--run-id=";
/// EXEC starts no agent, and sends the output and status of the run with this ID.
pub const RESUME: &str = "--resume=";
/// Withdrawn generations in one REVISION.
pub const MAX_WITHDRAWN: usize = 32;
/// Removed paths and changed entries of a whole delta.
pub const MAX_DELTA: usize = 50_000;
/// Paths in one DELTA.
pub const MAX_REMOVED: usize = 16;
/// The largest report of a run, in bytes.
pub const MAX_REPORT: usize = 24 * 1024;
/// WANT frames that a client sends before the first of them is answered.
pub const WANT_WINDOW: usize = 3;
/// The payload of one WANT frame of our client, in bytes.
pub const WANT_SIZE: usize = 16 * 1024;

/// The field `program` of HELLO and WELCOME: the name, and the version of dsau.
pub fn program(name: &str) -> BString {
    format!("{name} {VERSION}").into()
}

/// The name and the version in the field `program`.
pub fn split_program(program: &[u8]) -> (&[u8], String) {
    let (name, version) = program.rsplit_once_str(" ").unwrap_or((program, b""));
    (name, version.escape_ascii().to_string())
}

/// A message that cannot be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    #[error("truncated message")]
    Short,
    #[error("message has {0} trailing bytes")]
    Left(usize),
    #[error("{what} of {size} exceeds the limit of {limit}")]
    Limit {
        what: &'static str,
        size: usize,
        limit: usize,
    },
    #[error("invalid value for {0}")]
    Value(&'static str),
    #[error("unknown frame type {0:#04x}")]
    Type(u8),
}
