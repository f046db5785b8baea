//! Messages of a client, see share/doc/protocol.md, "Requests".

use bstr::BString;

use super::codec::{PayloadReader, PayloadWriter};
use super::entry::{put_select, take_select};
use super::frame::{Header, put_frame};
use super::{MAX_NAME, MAX_OWNERS, MAX_PATH, MAX_RANGES, MAX_REPORT, MAX_REQUEST, MAX_TEXT, MAX_WORDS, WireError};
use crate::fsx::Select;

const HELLO: u8 = 0x01;
const MANIFEST: u8 = 0x02;
const FETCH: u8 = 0x03;
const WANT: u8 = 0x04;
const EXEC: u8 = 0x05;
const CUT: u8 = 0x06;
const OWNERS: u8 = 0x0a;
const RANGES: u8 = 0x07;
const POLICY: u8 = 0x08;
const REPORT: u8 = 0x09;
const PIN: u8 = 0x0b;
const MACHINE: u8 = 0x0c;
const GUESS: u8 = 0x0d;
/// The first bytes of HELLO. They tell another protocol over TLS apart.
const MAGIC: &[u8; 4] = b"dsau";
/// Files in one WANT.
const MAX_WANTS: usize = 4096;
/// The bytes of a [`FileRequest`] without its path and digest: the length of the path, the size, the mtime and the digest flag.
const MIN_FILE_REQUEST: usize = 2 + 8 + 12 + 1;

/// The first message of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The lowest and the highest version that the client speaks.
    pub versions: (u16, u16),
    /// The features that the client has, as bits.
    pub features: u32,
    /// The client's clock, in seconds since the epoch.
    pub time: i64,
    /// The client's user: USER in the name of its key file on the server.
    pub user: BString,
    /// Name and version of the client's program, for the log.
    pub program: BString,
}

/// A file of a fetch, as the manifest described it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileRequest {
    /// Below the root of the fetch.
    pub path: BString,
    /// In bytes.
    pub size: u64,
    /// Nanoseconds since the epoch.
    pub mtime: i128,
    /// BLAKE3 of the content, if the manifest had it.
    pub digest: Option<[u8; 32]>,
}

/// A part of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteRange {
    /// Offset in bytes.
    pub at: u64,
    /// Length in bytes.
    pub len: u64,
}

/// The policy that a client runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunningPolicy {
    /// Its id.
    pub id: BString,
    /// In force since, in seconds since the epoch.
    pub since: i64,
    /// Its `cfinputs_version`; may be empty.
    pub version: BString,
}

/// A message of a client. Every `root` is an absolute path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Names the client; the first message.
    Hello(Hello),
    /// Asks for the manifest of a tree. The server answers UNCHANGED if its digest is `known`.
    Manifest {
        root: BString,
        known: Option<[u8; 32]>,
        select: Select,
    },
    /// As `Manifest`, for a small tree of the revision that the client may need later. A refusal is not logged.
    Guess {
        root: BString,
        known: Option<[u8; 32]>,
        select: Select,
    },
    /// Begins a fetch of content below a root.
    Fetch { root: BString },
    /// Asks for files of the fetch with the same id. `last` ends it.
    Want { last: bool, files: Vec<FileRequest> },
    /// Runs the agent for cfrun(8), if `classes` is empty or one of them is defined.
    Exec { args: Vec<BString>, classes: Vec<BString> },
    /// Asks for the names of users and groups, by number.
    Owners { users: Vec<u32>, groups: Vec<u32> },
    /// Asks for the chunk list of a file.
    Cut { root: BString, file: FileRequest },
    /// Asks for parts of a file. They are not empty, in order, do not overlap, and lie within the file.
    Ranges {
        root: BString,
        file: FileRequest,
        ranges: Vec<ByteRange>,
    },
    /// Names the policy that the client runs. Has no reply.
    Policy(RunningPolicy),
    /// What the last run of the client did, as JSON. Has no reply.
    Report(BString),
    /// Asks to be served from the revision or candidate with this ID instead of the offered one. Has no reply.
    Pin(BString),
    /// Names the machine of the client by a digest. Has no reply.
    Machine([u8; 32]),
}

impl Request {
    /// Appends the message as a frame.
    pub fn encode(&self, id: u32, out: &mut Vec<u8>) -> Result<(), WireError> {
        let kind = match self {
            Request::Hello(_) => HELLO,
            Request::Manifest { .. } => MANIFEST,
            Request::Guess { .. } => GUESS,
            Request::Fetch { .. } => FETCH,
            Request::Want { .. } => WANT,
            Request::Exec { .. } => EXEC,
            Request::Cut { .. } => CUT,
            Request::Owners { .. } => OWNERS,
            Request::Ranges { .. } => RANGES,
            Request::Policy(_) => POLICY,
            Request::Report(_) => REPORT,
            Request::Pin(_) => PIN,
            Request::Machine(_) => MACHINE,
        };
        put_frame(out, kind, id, MAX_REQUEST, |out| self.payload(&mut PayloadWriter(out)))
    }

    fn payload(&self, put: &mut PayloadWriter<'_>) -> Result<(), WireError> {
        match self {
            Request::Hello(hello) => {
                put.raw(MAGIC);
                put.u16(hello.versions.0);
                put.u16(hello.versions.1);
                put.u32(hello.features);
                put.i64(hello.time);
                put.text("a user name", &hello.user, MAX_NAME)?;
                put.text("a program name", &hello.program, MAX_NAME)
            }
            Request::Manifest { root, known, select } | Request::Guess { root, known, select } => {
                put.text("a path", root, MAX_PATH)?;
                put.maybe_digest(known.as_ref());
                put_select(select, put)
            }
            Request::Fetch { root } => put.text("a path", root, MAX_PATH),
            Request::Want { last, files } => {
                put.flag(*last);
                put.count("a list of files", files.len(), MAX_WANTS)?;
                files.iter().try_for_each(|file| file.put(put))
            }
            Request::Exec { args, classes } => {
                put.texts("an argument", args, MAX_WORDS, MAX_TEXT)?;
                put.texts("a class", classes, MAX_WORDS, MAX_TEXT)
            }
            Request::Owners { users, groups } => {
                for ids in [users, groups] {
                    put.count("a list of owners", ids.len(), MAX_OWNERS)?;
                    for id in ids {
                        put.u32(*id);
                    }
                }
                Ok(())
            }
            Request::Cut { root, file } => {
                put.text("a path", root, MAX_PATH)?;
                file.put(put)
            }
            Request::Ranges { root, file, ranges } => {
                put.text("a path", root, MAX_PATH)?;
                file.put(put)?;
                put.count("a list of ranges", ranges.len(), MAX_RANGES)?;
                for range in ranges {
                    put.u64(range.at);
                    put.u64(range.len);
                }
                Ok(())
            }
            Request::Policy(policy) => {
                put.text("a policy", &policy.id, MAX_NAME)?;
                put.i64(policy.since);
                put.text("a version", &policy.version, MAX_NAME)
            }
            Request::Report(report) => put.text("a report", report, MAX_REPORT),
            Request::Pin(id) => put.text("a revision", id, MAX_NAME),
            Request::Machine(digest) => {
                put.raw(digest);
                Ok(())
            }
        }
    }

    /// Decodes a payload; it must have no bytes left over.
    pub fn decode(header: Header, payload: &[u8]) -> Result<Self, WireError> {
        let mut take = PayloadReader::new(payload);
        let request = match header.kind {
            HELLO => {
                if take.raw(MAGIC.len())? != MAGIC {
                    return Err(WireError::Value("the greeting"));
                }
                Request::Hello(Hello {
                    versions: (take.u16()?, take.u16()?),
                    features: take.u32()?,
                    time: take.i64()?,
                    user: take.text("a user name", MAX_NAME)?,
                    program: take.text("a program name", MAX_NAME)?,
                })
            }
            MANIFEST => Request::Manifest {
                root: take.text("a path", MAX_PATH)?,
                known: take.maybe_digest()?,
                select: take_select(&mut take)?,
            },
            GUESS => Request::Guess {
                root: take.text("a path", MAX_PATH)?,
                known: take.maybe_digest()?,
                select: take_select(&mut take)?,
            },
            FETCH => Request::Fetch {
                root: take.text("a path", MAX_PATH)?,
            },
            WANT => {
                let last = take.flag("a flag")?;
                let count = take.count("a list of files", MAX_WANTS, MIN_FILE_REQUEST)?;
                let files = (0..count)
                    .map(|_| FileRequest::take(&mut take))
                    .collect::<Result<_, _>>()?;
                Request::Want { last, files }
            }
            EXEC => Request::Exec {
                args: take.texts("an argument", MAX_WORDS, MAX_TEXT)?,
                classes: take.texts("a class", MAX_WORDS, MAX_TEXT)?,
            },
            OWNERS => {
                let mut ids = || -> Result<Vec<u32>, WireError> {
                    let count = take.count("a list of owners", MAX_OWNERS, size_of::<u32>())?;
                    (0..count).map(|_| take.u32()).collect()
                };
                Request::Owners {
                    users: ids()?,
                    groups: ids()?,
                }
            }
            CUT => Request::Cut {
                root: take.text("a path", MAX_PATH)?,
                file: FileRequest::take(&mut take)?,
            },
            RANGES => {
                let root = take.text("a path", MAX_PATH)?;
                let file = FileRequest::take(&mut take)?;
                let ranges = take_ranges(&mut take, file.size)?;
                Request::Ranges { root, file, ranges }
            }
            POLICY => Request::Policy(RunningPolicy {
                id: take.text("a policy", MAX_NAME)?,
                since: take.i64()?,
                version: take.text("a version", MAX_NAME)?,
            }),
            REPORT => Request::Report(take.text("a report", MAX_REPORT)?),
            PIN => Request::Pin(take.text("a revision", MAX_NAME)?),
            MACHINE => Request::Machine(take.digest()?),
            other => return Err(WireError::Type(other)),
        };
        take.end()?;
        Ok(request)
    }
}

/// Reads the ranges of a file of `size` bytes.
fn take_ranges(take: &mut PayloadReader<'_>, size: u64) -> Result<Vec<ByteRange>, WireError> {
    let count = take.count("a list of ranges", MAX_RANGES, 2 * size_of::<u64>())?;
    let mut previous_end = 0;
    let mut range = |_| {
        let range = ByteRange {
            at: take.u64()?,
            len: take.u64()?,
        };
        let end = range.at.checked_add(range.len).filter(|end| *end <= size);
        match end {
            Some(end) if range.len > 0 && range.at >= previous_end => previous_end = end,
            _ => return Err(WireError::Value("a range")),
        }
        Ok(range)
    };
    (0..count).map(&mut range).collect()
}

impl FileRequest {
    fn put(&self, put: &mut PayloadWriter<'_>) -> Result<(), WireError> {
        put.text("a path", &self.path, MAX_PATH)?;
        put.u64(self.size);
        put.time(self.mtime);
        put.maybe_digest(self.digest.as_ref());
        Ok(())
    }

    fn take(take: &mut PayloadReader<'_>) -> Result<FileRequest, WireError> {
        Ok(FileRequest {
            path: take.text("a path", MAX_PATH)?,
            size: take.u64()?,
            mtime: take.time()?,
            digest: take.maybe_digest()?,
        })
    }

    /// The size in a WANT frame, in bytes.
    pub fn encoded_len(&self) -> usize {
        self.path.len() + MIN_FILE_REQUEST + if self.digest.is_some() { 32 } else { 0 }
    }
}
