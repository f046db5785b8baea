//! Messages of a server, see share/doc/protocol.md, "Replies".

use std::time::Duration;

use bstr::BString;

use super::MAX_WITHDRAWN;
use super::codec::{PayloadReader, PayloadWriter};
use super::entry::{put_entry, relative, take_entry};
use super::frame::{DATA, ENTRIES, Header, put_frame};
use super::{
    MAX_CHUNKS, MAX_DATA, MAX_NAME, MAX_OWNERS, MAX_PATH, MAX_REMOVED, MAX_REPLY, MAX_REPORT, MAX_TEXT, WireError,
};
use crate::fsx::{Entry, EntryRef, MIN_ENTRY, Revision};
use dsau_base::digest::Chunk;

const WELCOME: u8 = 0x81;
const MANIFEST_END: u8 = 0x83;
const UNCHANGED: u8 = 0x84;
const FILE: u8 = 0x85;
const FILE_END: u8 = 0x87;
const FILE_ERROR: u8 = 0x88;
const FETCH_END: u8 = 0x89;
const LINE: u8 = 0x8a;
const EXIT: u8 = 0x8b;
const ALIVE: u8 = 0x8c;
const UNREAD: u8 = 0x8d;
const CHUNKS: u8 = 0x8e;
const OWNERS: u8 = 0x94;
const ERROR: u8 = 0x8f;
const RAN: u8 = 0x90;
const BUSY: u8 = 0x91;
// 0x92 is PACKED.
const REPORT: u8 = 0x93;
const REVISION: u8 = 0x95;
const DELTA: u8 = 0x96;

/// The bytes of an encoded chunk: its length and its ID.
const CHUNK_LEN: usize = 4 + 16;

/// The reason of an ERROR or a FILE_ERROR. Sent as a number, starting with 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// Not granted. Does not say whether it exists.
    Refused,
    /// The object does not exist.
    Missing,
    /// The object is not what the manifest said any more.
    Changed,
    /// It could not be read or started.
    Failed,
    /// Too many clients.
    Busy,
    /// The client violated the protocol.
    Protocol,
    /// The key or the address of the client is not accepted.
    Identity,
    /// Larger than this server serves.
    Limit,
}

const CODES: [Code; 8] = [
    Code::Refused,
    Code::Missing,
    Code::Changed,
    Code::Failed,
    Code::Busy,
    Code::Protocol,
    Code::Identity,
    Code::Limit,
];

impl Code {
    fn number(self) -> u8 {
        CODES
            .iter()
            .position(|code| *code == self)
            .and_then(|i| u8::try_from(i + 1).ok())
            .unwrap_or(0)
    }

    fn from(number: u8) -> Result<Self, WireError> {
        usize::from(number)
            .checked_sub(1)
            .and_then(|i| CODES.get(i).copied())
            .ok_or(WireError::Value("an error code"))
    }
}

/// The summary of an agent's run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunCounts {
    /// Promises that were kept already.
    pub kept: u32,
    /// Promises that were repaired.
    pub repaired: u32,
    /// Promises that could not be kept.
    pub failed: u32,
    /// The id of its policy; may be empty.
    pub policy: BString,
}

/// A message of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The client is accepted.
    Welcome {
        version: u16,
        features: u32,
        time: i64,
        program: BString,
    },
    /// Follows WELCOME: the revision that the client gets; `None` without staging.
    Revision(Option<Revision>),
    /// The manifest is the one that the client has, without these paths, and with the entries that follow.
    Delta(Vec<BString>),
    /// Some entries of a manifest.
    Entries(Vec<Entry>),
    /// A part of the tree could not be read: the client must not conclude that it is empty.
    Unread { path: BString, text: BString },
    /// The manifest is complete. The digest is over its encoded entries.
    ManifestEnd { count: u64, digest: [u8; 32] },
    /// The manifest is the one that the client has.
    Unchanged,
    /// The content of the next wanted file follows.
    File { size: u64 },
    /// A piece of content.
    Data(Vec<u8>),
    /// The file is complete. The digest is over the content sent.
    FileEnd { digest: [u8; 32] },
    /// The file is not sent, or the part that was sent must not be used.
    FileError { code: Code, text: BString },
    /// The next chunks of a file, in order.
    Chunks(Vec<Chunk>),
    /// The names of users and groups, in the order of the request; empty where there is none.
    Owners { users: Vec<BString>, groups: Vec<BString> },
    /// All files of the fetch are answered.
    FetchEnd,
    /// A line of output, without its newline.
    Line(BString),
    /// The summary of the agent's run; EXIT follows.
    Ran(RunCounts),
    /// What the run of the agent did, as JSON; EXIT follows.
    Report(BString),
    /// The server is full and closes the connection. Try again after `again` seconds.
    Busy { again: u16, text: BString },
    /// The exit status of the command; 128 + n for signal n.
    Exit { status: i32 },
    /// The request is still worked on.
    Alive,
    /// The request failed. With id 0 the connection is closed.
    Error { code: Code, text: BString },
}

impl Reply {
    /// Appends the message as a frame.
    pub fn encode(&self, id: u32, out: &mut Vec<u8>) -> Result<(), WireError> {
        let kind = match self {
            Reply::Welcome { .. } => WELCOME,
            Reply::Revision(_) => REVISION,
            Reply::Delta(_) => DELTA,
            Reply::Entries(_) => ENTRIES,
            Reply::Unread { .. } => UNREAD,
            Reply::ManifestEnd { .. } => MANIFEST_END,
            Reply::Unchanged => UNCHANGED,
            Reply::File { .. } => FILE,
            Reply::Data(_) => DATA,
            Reply::FileEnd { .. } => FILE_END,
            Reply::FileError { .. } => FILE_ERROR,
            Reply::Chunks(_) => CHUNKS,
            Reply::Owners { .. } => OWNERS,
            Reply::FetchEnd => FETCH_END,
            Reply::Line(_) => LINE,
            Reply::Ran(_) => RAN,
            Reply::Report(_) => REPORT,
            Reply::Busy { .. } => BUSY,
            Reply::Exit { .. } => EXIT,
            Reply::Alive => ALIVE,
            Reply::Error { .. } => ERROR,
        };
        put_frame(out, kind, id, MAX_REPLY, |out| self.payload(out))
    }

    fn payload(&self, out: &mut Vec<u8>) -> Result<(), WireError> {
        let mut put = PayloadWriter(out);
        match self {
            Reply::Welcome {
                version,
                features,
                time,
                program,
            } => {
                put.u16(*version);
                put.u32(*features);
                put.i64(*time);
                put.text("a program name", program, MAX_NAME)
            }
            Reply::Revision(None) => Ok(()),
            Reply::Revision(Some(revision)) => {
                put.u64(revision.number);
                put.u64(revision.confirm_timeout.map_or(0, |timeout| timeout.as_secs()));
                put.text("a revision", revision.id.as_bytes(), MAX_NAME)?;
                // The generations are optional, and left out if there is none.
                if revision.generation != 0 {
                    put.u64(revision.generation);
                    put.count("a list of generations", revision.withdrawn.len(), MAX_WITHDRAWN)?;
                    for generation in &revision.withdrawn {
                        put.u64(*generation);
                    }
                }
                Ok(())
            }
            Reply::Delta(removed) => put.texts("a path", removed, MAX_REMOVED, MAX_PATH),
            Reply::Entries(entries) => {
                put.count("a list of entries", entries.len(), MAX_REPLY)?;
                entries.iter().try_for_each(|entry| put_entry(entry, put.0))
            }
            Reply::Unread { path, text } => {
                put.text("a path", path, MAX_PATH)?;
                put.text("a text", text, MAX_TEXT)
            }
            Reply::ManifestEnd { count, digest } => {
                put.u64(*count);
                put.raw(digest);
                Ok(())
            }
            Reply::File { size } => {
                put.u64(*size);
                Ok(())
            }
            Reply::Data(bytes) => {
                super::codec::check("a piece of content", bytes.len(), MAX_DATA)?;
                put.raw(bytes);
                Ok(())
            }
            Reply::FileEnd { digest } => {
                put.raw(digest);
                Ok(())
            }
            Reply::FileError { code, text } | Reply::Error { code, text } => {
                put.u8(code.number());
                put.text("a text", text, MAX_TEXT)
            }
            Reply::Chunks(chunks) => {
                put.count("a list of chunks", chunks.len(), MAX_CHUNKS)?;
                for chunk in chunks {
                    put.u32(chunk.len);
                    put.raw(&chunk.id);
                }
                Ok(())
            }
            Reply::Owners { users, groups } => {
                put.texts("a name", users, MAX_OWNERS, MAX_NAME)?;
                put.texts("a name", groups, MAX_OWNERS, MAX_NAME)
            }
            Reply::Line(text) => put.text("a line", text, MAX_TEXT),
            Reply::Ran(ran) => {
                put.u32(ran.kept);
                put.u32(ran.repaired);
                put.u32(ran.failed);
                put.text("a policy", &ran.policy, MAX_NAME)
            }
            Reply::Report(report) => put.text("a report", report, MAX_REPORT),
            Reply::Busy { again, text } => {
                put.u16(*again);
                put.text("a text", text, MAX_TEXT)
            }
            Reply::Exit { status } => {
                put.i32(*status);
                Ok(())
            }
            Reply::Unchanged | Reply::FetchEnd | Reply::Alive => Ok(()),
        }
    }

    /// Decodes a payload; it must have no bytes left over.
    pub fn decode(header: Header, payload: Vec<u8>) -> Result<Self, WireError> {
        if header.kind == DATA {
            super::codec::check("a piece of content", payload.len(), MAX_DATA)?;
            return Ok(Reply::Data(payload));
        }

        let mut take = PayloadReader::new(&payload);
        let reply = match header.kind {
            WELCOME => Reply::Welcome {
                version: take.u16()?,
                features: take.u32()?,
                time: take.i64()?,
                program: take.text("a program name", MAX_NAME)?,
            },
            REVISION if payload.is_empty() => Reply::Revision(None),
            REVISION => Reply::Revision(Some(take_revision(&mut take)?)),
            DELTA => Reply::Delta(take.texts("a path", MAX_REMOVED, MAX_PATH)?),
            ENTRIES => {
                let count = take.count("a list of entries", MAX_REPLY, MIN_ENTRY)?;
                let entries = (0..count)
                    .map(|_| take_entry(&mut take).map(EntryRef::to_entry))
                    .collect::<Result<_, _>>()?;
                Reply::Entries(entries)
            }
            UNREAD => {
                let path = take.text("a path", MAX_PATH)?;
                if !relative(path.as_ref()) {
                    return Err(WireError::Value("a path"));
                }
                let text = take.text("a text", MAX_TEXT)?;
                Reply::Unread { path, text }
            }
            MANIFEST_END => Reply::ManifestEnd {
                count: take.u64()?,
                digest: take.digest()?,
            },
            UNCHANGED => Reply::Unchanged,
            FILE => Reply::File { size: take.u64()? },
            FILE_END => Reply::FileEnd { digest: take.digest()? },
            FILE_ERROR => Reply::FileError {
                code: Code::from(take.u8()?)?,
                text: take.text("a text", MAX_TEXT)?,
            },
            CHUNKS => {
                let count = take.count("a list of chunks", MAX_CHUNKS, CHUNK_LEN)?;
                let mut chunk = |_| match take.u32()? {
                    0 => Err(WireError::Value("a chunk")),
                    len => Ok(Chunk { len, id: take.id()? }),
                };
                Reply::Chunks((0..count).map(&mut chunk).collect::<Result<_, _>>()?)
            }
            OWNERS => Reply::Owners {
                users: take.texts("a name", MAX_OWNERS, MAX_NAME)?,
                groups: take.texts("a name", MAX_OWNERS, MAX_NAME)?,
            },
            FETCH_END => Reply::FetchEnd,
            LINE => Reply::Line(take.text("a line", MAX_TEXT)?),
            RAN => Reply::Ran(RunCounts {
                kept: take.u32()?,
                repaired: take.u32()?,
                failed: take.u32()?,
                policy: take.text("a policy", MAX_NAME)?,
            }),
            REPORT => Reply::Report(take.text("a report", MAX_REPORT)?),
            BUSY => Reply::Busy {
                again: take.u16()?,
                text: take.text("a text", MAX_TEXT)?,
            },
            EXIT => Reply::Exit { status: take.i32()? },
            ALIVE => Reply::Alive,
            ERROR => Reply::Error {
                code: Code::from(take.u8()?)?,
                text: take.text("a text", MAX_TEXT)?,
            },
            other => return Err(WireError::Type(other)),
        };
        take.end()?;
        Ok(reply)
    }
}

fn take_revision(take: &mut PayloadReader<'_>) -> Result<Revision, WireError> {
    let mut revision = Revision {
        number: take.u64()?,
        confirm_timeout: match take.u64()? {
            0 => None,
            seconds => Some(Duration::from_secs(seconds)),
        },
        id: String::from_utf8(take.text("a revision", MAX_NAME)?.into())
            .ok()
            .filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .ok_or(WireError::Value("a revision"))?,
        ..Revision::default()
    };
    if !take.is_empty() {
        revision.generation = take.u64()?;
        if revision.generation == 0 {
            return Err(WireError::Value("a generation"));
        }
        let count = take.count("a list of generations", MAX_WITHDRAWN, size_of::<u64>())?;
        revision.withdrawn = (0..count).map(|_| take.u64()).collect::<Result<_, _>>()?;
    }
    Ok(revision)
}
