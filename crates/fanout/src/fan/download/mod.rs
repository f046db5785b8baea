//! Copies from many hosts, each under a name of its own. Nothing a host sends is trusted: no file leaves the target
//! directory, no link is followed, and no set-user-ID bit is kept.
//!
//! This is one side of a dialogue with `download.sh`. For each source, the host sends an archive and then the digests of its files. The
//! archive is unpacked into a staging directory, and moved into place once the digests have been compared.

mod plain_reader;
mod staging;
mod tar_reader;

use std::collections::{HashSet, VecDeque};
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bstr::{BString, ByteSlice};

use super::job::Input;
use super::protocol::{HostProtocol, LoginOutput, ProtocolFactory, Reply};
use super::wrapper::Sudo;
use crate::ssh;
use dsau_base::sys::at::Dir;
use dsau_base::text::visible;
use plain_reader::PlainReader;
use staging::StagingDir;
use tar_reader::TarReader;

/// The script for the hosts, sent over standard input.
const DOWNLOAD_SCRIPT: &str = concat!(include_str!("../host_programs.sh"), include_str!("download.sh"));

/// The prefix of all lines from the script.
const MARK: &[u8] = b"dsau-ccp ";

/// The first line of the script.
const HELLO: &[u8] = b"dsau-ccp ready";

/// The longest line, in bytes.
const MAX_LINE: usize = 16 * 1024;

/// Files that one pattern may match on a host.
const MAX_MATCHES: usize = 10_000;

/// What is copied from every host, and where to.
#[derive(Debug)]
pub struct Download {
    sources: Vec<(BString, BString)>,
    recursive: bool,
    keep: bool,
    place: Dir,
    suffixes: Vec<String>,
}

impl Download {
    /// Each of `sources` is a path or shell pattern on the hosts, and a local name. A copy gets that name, a dot, and the entry of
    /// `suffixes` for its host. `place` is an existing directory. With `keep`, a copy gets the times of its source.
    pub fn new(
        sources: Vec<(BString, BString)>,
        place: &Path,
        suffixes: Vec<String>,
        recursive: bool,
        keep: bool,
    ) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Download {
            sources,
            recursive,
            keep,
            place: Dir::open(place)?,
            suffixes,
        }))
    }

    /// The command that sends the files on a host.
    pub fn command(&self) -> Vec<OsString> {
        // head may read beyond its count, so nothing else is sent until the script has answered.
        const BEGIN: &str = "S=$(head -c \"$1\") || exit 1; shift; eval \"$S\"";
        let all: &[u8] = if self.recursive { b"all" } else { b"-" };
        ssh::script(BEGIN, &[DOWNLOAD_SCRIPT.len().to_string().as_bytes(), all])
    }

    /// The dialogue with that command.
    pub fn input(self: &Arc<Self>) -> Input {
        Input::Protocol(Arc::clone(self) as Arc<dyn ProtocolFactory>)
    }

    /// [`Download::command`] and [`Download::input`], under sudo if that is given.
    pub fn start(self: &Arc<Self>, sudo: Option<&Sudo>) -> (Vec<OsString>, Input) {
        match sudo {
            Some(sudo) => sudo.wrap(&self.command(), Arc::clone(self) as Arc<dyn ProtocolFactory>),
            None => (self.command(), self.input()),
        }
    }
}

impl ProtocolFactory for Download {
    fn begin(self: Arc<Self>, job: usize) -> Box<dyn HostProtocol> {
        Box::new(HostDownload {
            download: Arc::clone(&self),
            job,
            line: Vec::new(),
            phase: Phase::Hello,
            greeting: LoginOutput::default(),
            queue: self
                .sources
                .iter()
                .map(|(path, name)| Source {
                    path: path.clone(),
                    name: name.clone(),
                    is_pattern: path.find_byteset(b"*?[").is_some(),
                })
                .collect(),
            matches: Vec::new(),
            name: BString::default(),
            names: HashSet::new(),
            reader: ArchiveReader::Tar(TarReader::default()),
            stage: None,
            troubles: Vec::new(),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The script has not sent [`HELLO`] yet.
    Hello,
    /// The host lists the matches of a pattern.
    Listing,
    /// A source has been requested, and the host has not answered yet.
    Wait,
    Archive,
    /// The host sends the digests of the files in the archive.
    Sums,
    Over,
}

/// A host without tar sends a plain archive.
enum ArchiveReader {
    Tar(TarReader),
    Plain(PlainReader),
}

impl ArchiveReader {
    /// Gives how many bytes belong to the archive, and whether it has ended.
    fn feed(&mut self, bytes: &[u8], stage: &mut StagingDir) -> io::Result<(usize, bool)> {
        Ok(match self {
            ArchiveReader::Tar(reader) => (reader.feed(bytes, stage)?, reader.ended()),
            ArchiveReader::Plain(reader) => (reader.feed(bytes, stage)?, reader.ended()),
        })
    }
}

/// A path on a host, and its name here without the suffix.
struct Source {
    path: BString,
    name: BString,
    is_pattern: bool,
}

impl Source {
    /// Decodes the hexadecimal path in a `match` line of a host.
    fn matched(hex: &[u8]) -> Option<Source> {
        let byte = |pair: &[u8]| {
            u8::from_str_radix(pair.to_str().ok()?, 16)
                .ok()
                .filter(|&byte| byte != 0)
        };
        let path: BString = hex.chunks(2).map(byte).collect::<Option<Vec<u8>>>()?.into();
        let name = path.to_path().ok()?.file_name()?.as_encoded_bytes().into();
        Some(Source {
            path,
            name,
            is_pattern: false,
        })
    }
}

/// The state of the dialogue with one host.
struct HostDownload {
    download: Arc<Download>,
    job: usize,
    line: Vec<u8>,
    phase: Phase,
    greeting: LoginOutput,
    /// The sources that have not been requested yet.
    queue: VecDeque<Source>,
    /// The matches of the pattern that is being listed.
    matches: Vec<Source>,
    /// The local name of the source that is being received, without the suffix.
    name: BString,
    /// The local names of all sources that have been requested.
    names: HashSet<BString>,
    reader: ArchiveReader,
    stage: Option<StagingDir>,
    troubles: Vec<String>,
}

impl HostDownload {
    /// Asks for the next source, or ends the dialogue.
    fn request_next(&mut self, reply: &mut Reply) {
        self.stage = None;
        while let Some(Source { path, name, is_pattern }) = self.queue.pop_front() {
            // Two sources with the same local name would overwrite each other. A pattern is exempt: its matches are checked in their
            // turn.
            if !is_pattern && !self.names.insert(name.clone()) {
                self.troubles.push(format!(
                    "{}: not copied: another source has the same file name",
                    visible(&path)
                ));
                continue;
            }

            let (phase, verb) = if is_pattern {
                (Phase::Listing, "list ")
            } else {
                (Phase::Wait, "get ")
            };
            self.phase = phase;
            self.name = name;
            return reply.send_bytes([verb.as_bytes(), &ssh::encode(&path), b"\n"].concat());
        }
        self.phase = Phase::Over;
        reply.send_bytes("done\n");
        reply.close();
    }

    fn fail(&mut self, why: impl Into<String>, reply: &mut Reply) {
        self.troubles.push(why.into());
        self.stage = None;
        self.phase = Phase::Over;
        reply.close();
    }

    fn handle_line(&mut self, line: &[u8], reply: &mut Reply) -> io::Result<()> {
        let message = line.strip_prefix(MARK);
        match (self.phase, message) {
            (Phase::Hello, _) if line.contains_str(HELLO) => {
                // The output of a login shell may end without a newline.
                let at = line.find(HELLO).unwrap_or_default();
                if at > 0 {
                    reply.show(&line[..at]);
                }
                self.request_next(reply);
            }
            (Phase::Hello, _) => self.greeting.line(line, reply),
            (Phase::Listing, Some(b"listed")) => {
                // The matches take the place of their pattern at the front of the queue, in their order.
                for source in self.matches.drain(..).rev() {
                    self.queue.push_front(source);
                }
                self.request_next(reply);
            }
            (Phase::Listing, Some(message)) => {
                if self.matches.len() >= MAX_MATCHES {
                    return Err(io::Error::other(format!(
                        "a pattern matches more than {MAX_MATCHES} files"
                    )));
                }
                // `.` and `..`, which some shells give for `.*`, have no file name, so `Source::matched` drops them.
                self.matches
                    .extend(message.strip_prefix(b"match ").and_then(Source::matched));
            }
            (Phase::Wait, Some(message @ (b"archive" | b"plain archive"))) => {
                self.reader = if message == b"archive" {
                    ArchiveReader::Tar(TarReader::default())
                } else {
                    ArchiveReader::Plain(PlainReader::default())
                };
                self.stage = Some(StagingDir::new(&self.download.place, self.download.keep)?);
                self.phase = Phase::Archive;
            }
            (Phase::Sums, Some(b"end")) => {
                if let Some(stage) = self.stage.take() {
                    let name = self.name();
                    stage.finish(&self.download.place, name.as_bstr(), &mut self.troubles)?;
                }
                self.request_next(reply);
            }
            // This source cannot be sent; the host has said why on its standard error.
            (Phase::Wait, Some(b"next")) => {
                self.request_next(reply);
            }
            (Phase::Sums, None) => {
                if let Some(stage) = &mut self.stage {
                    stage.sum(line);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The local name of the present source, with the suffix of the host.
    fn name(&self) -> BString {
        let suffix = &self.download.suffixes[self.job];
        [self.name.as_bytes(), b".", suffix.as_bytes()].concat().into()
    }
}

impl HostProtocol for HostDownload {
    fn start(&mut self, reply: &mut Reply) {
        reply.send_bytes(DOWNLOAD_SCRIPT);
    }

    fn receive(&mut self, mut bytes: &[u8], reply: &mut Reply) {
        while !bytes.is_empty() && self.phase != Phase::Over {
            if let (Phase::Archive, Some(stage)) = (self.phase, &mut self.stage) {
                let (used, ended) = match self.reader.feed(bytes, stage) {
                    Ok(read) => read,
                    Err(error) => return self.fail(error.to_string(), reply),
                };
                bytes = &bytes[used..];
                if ended {
                    self.phase = Phase::Sums;
                }
                continue;
            }

            let Some(end) = bytes.find_byte(b'\n') else {
                self.line.extend_from_slice(bytes);
                if self.line.len() > MAX_LINE {
                    self.fail("unexpected reply from the host", reply);
                }
                return;
            };

            let mut line = std::mem::take(&mut self.line);
            line.extend_from_slice(&bytes[..end]);
            bytes = &bytes[end + 1..];
            if let Err(error) = self.handle_line(&line, reply) {
                return self.fail(error.to_string(), reply);
            }
        }
    }

    fn end(&mut self, succeeded: bool) -> Vec<String> {
        if succeeded && self.phase != Phase::Over {
            self.troubles
                .push("the connection closed before everything was sent".into());
        }
        self.stage = None;
        std::mem::take(&mut self.troubles)
    }
}

#[cfg(test)]
mod tests;
