//! The messages between the client, the relay and the job: protocol.md, "Calls from another machine".
//!
//! Each is a byte for its form, its length in four bytes, and its content. File contents and output are sent as they are, and all other
//! messages as JSON.

use std::io::{self, Read};

use serde::{Deserialize, Serialize};

use dsau_master::push::Offer;

/// The most bytes of a message. The largest is the offer, which has about 250 for each file of the site.
const MAX_LENGTH: u64 = 256 << 20;

const JSON: u8 = b'j';
const STDOUT: u8 = b'1';
const STDERR: u8 = b'2';
const CONTENT: u8 = b'c';

/// The standard streams of the client.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Streams {
    pub can_ask: bool,
    pub is_stdout_terminal: bool,
    pub is_stderr_terminal: bool,
    /// Both outputs go to the same place, so their order counts.
    pub are_joined: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    // From the relay.
    Ready,
    Started {
        host: String,
        pid: u32,
        transcript: Option<String>,
    },
    #[serde(skip)]
    Stdout(Vec<u8>),
    #[serde(skip)]
    Stderr(Vec<u8>),
    Exited {
        status: u8,
        signal: Option<i32>,
    },

    // To the relay.
    Start {
        streams: Streams,
        keeps_transcript: bool,
    },
    Alive,
    Signal(i32),
    /// The client has printed everything.
    Done,

    // From the job.
    WantOffer,
    WantFiles(Vec<String>),
    Question(String),

    // To the job.
    Offer(Box<Offer>),
    /// A piece of the next file that was wanted. An empty one ends the file.
    #[serde(skip)]
    Content(Vec<u8>),
    /// The client cannot provide what was wanted, for this reason.
    Unavailable(String),
    Answer(bool),

    /// An invalid message, which is ignored.
    #[serde(skip)]
    Unknown,
}

impl Message {
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let json;
        let (form, content) = match self {
            Message::Stdout(bytes) => (STDOUT, bytes),
            Message::Stderr(bytes) => (STDERR, bytes),
            Message::Content(bytes) => (CONTENT, bytes),
            other => {
                json = serde_json::to_vec(other)?;
                (JSON, &json)
            }
        };
        if content.len() as u64 > MAX_LENGTH {
            return Err(too_large());
        }
        Ok([&[form], &(content.len() as u32).to_be_bytes()[..], content].concat())
    }

    pub fn read(reader: &mut impl Read) -> io::Result<Message> {
        let mut header = [0; 5];
        reader.read_exact(&mut header)?;
        let [form, length @ ..] = header;
        let length = u64::from(u32::from_be_bytes(length));
        if length > MAX_LENGTH {
            return Err(too_large());
        }

        let mut content = Vec::new();
        if reader.take(length).read_to_end(&mut content)? as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(match form {
            STDOUT => Message::Stdout(content),
            STDERR => Message::Stderr(content),
            CONTENT => Message::Content(content),
            JSON => serde_json::from_slice(&content).unwrap_or(Message::Unknown),
            _ => Message::Unknown,
        })
    }
}

fn too_large() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the message is too large")
}
