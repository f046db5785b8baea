//! The dialogue with one host: asks what it has, then sends what differs. `upload.sh` is the other side.

mod plan;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use bstr::{BString, ByteSlice};

use super::archive::Format;
use super::file_list::{FileEntry, FileKind};
use super::shared::{UPLOAD_SCRIPT, Upload, UploadStats};
use crate::fan::protocol::{HostProtocol, LoginOutput, Piece, Reply, SendWindow};
use crate::fan::sha256sum;
use crate::ssh::encode;
use dsau_base::digest::hex;

/// The longest line of an answer, in bytes. A path has at most 4096, each escaped to at most four.
const LINE: usize = 16 * 1024;

/// How much a host may list of files that are not in the source, in bytes.
const LIST: usize = 64 << 20;

/// Up to this many names, and bytes, a question is a single line.
const FEW: (usize, usize) = (16, 2048);

/// Up to this many names, and bytes, the shell of the host splits a question by itself. They must fit into the arguments
/// of a command; the limit for those is at least 128 KiB.
const MANY: (usize, usize) = (4096, 64 << 10);

/// A host without xargs is asked about this many names in a line. The longest ones just fit into the arguments of a command.
const IN_LINE: usize = 30;

/// From this many bytes on, the host may use openssl for digests: it starts more slowly than sha256sum and computes
/// several times faster.
pub(super) const MUCH: u64 = 1 << 20;

/// The prefix of all lines from the script that are not records.
const MARK: &[u8] = b"dsau-ccp ";

/// The size of a tar record, in bytes. tar reports each one that it has read.
pub(super) const RECORD: u64 = 128 << 10;

/// The report of tar for one record.
const READ: u8 = b'.';

/// What the next lines from the host are about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Hello,
    Look,
    List,
    Links,
    Hash,
    Parts,
    /// tar has started. Data that arrives earlier would fill the buffer of sshd, see [`SendWindow`].
    Go,
    Done,
}

/// What a host has in the place of an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Remote {
    Missing,
    Different,
    /// Type, mode and size are the same. The digest or the target of the link decides.
    MaybeSame,
    Same,
}

/// The state of the dialogue.
pub(super) struct HostUpload {
    upload: Arc<Upload>,
    job: usize,
    phase: Phase,
    greeting: LoginOutput,
    line: Vec<u8>,
    renamed: bool,
    format: Format,
    has_xargs: bool,
    ids: (u32, u32),
    has: Vec<Remote>,
    /// The index of the next entry that a record may be about.
    next: usize,
    /// Files that differ only in their time.
    late: Vec<usize>,
    /// Directories whose mode, owner or time differ.
    dirs: BTreeSet<usize>,
    /// Owner and group of files that are replaced, where they are not those of the login.
    owners: HashMap<usize, (u32, u32)>,
    asked: Vec<usize>,
    answers: Vec<BString>,
    besides: Vec<BString>,
    heard: usize,
    wanted: Vec<usize>,
    parts: HashMap<String, u64>,
    archive: Vec<Piece>,
    /// Set once tar has started.
    window: Option<SendWindow>,
    troubles: Vec<String>,
}

impl HostUpload {
    pub fn new(upload: Arc<Upload>, job: usize) -> Self {
        HostUpload {
            job,
            phase: Phase::Hello,
            greeting: LoginOutput::default(),
            line: Vec::new(),
            renamed: false,
            format: Format::Tar,
            has_xargs: true,
            ids: (0, 0),
            has: vec![Remote::Missing; upload.files.entries.len()],
            next: 0,
            late: Vec::new(),
            dirs: BTreeSet::new(),
            owners: HashMap::new(),
            asked: Vec::new(),
            answers: Vec::new(),
            besides: Vec::new(),
            heard: 0,
            wanted: Vec::new(),
            parts: HashMap::new(),
            archive: Vec::new(),
            window: None,
            troubles: Vec::new(),
            upload,
        }
    }

    fn entry(&self, number: usize) -> &FileEntry {
        &self.upload.files.entries[number]
    }

    /// Closes standard input: the script then removes what it has begun.
    fn fail(&mut self, why: impl Into<String>, reply: &mut Reply) {
        self.troubles.push(why.into());
        self.phase = Phase::Done;
        reply.close();
    }

    /// Takes the reports of tar off the beginning of what was read.
    fn take_read<'a>(&mut self, bytes: &'a [u8], reply: &mut Reply) -> &'a [u8] {
        let Some(window) = self.window.as_mut().filter(|_| self.line.is_empty()) else {
            return bytes;
        };
        let rest = bytes.trim_start_with(|c| c == char::from(READ));
        let records = (bytes.len() - rest.len()) as u64;
        if records > 0 {
            window.acknowledge(records * RECORD, Instant::now());
            reply.allow(window.limit());
        }
        rest
    }

    fn take(&mut self, line: &[u8], reply: &mut Reply) {
        if let Some(said) = line.strip_prefix(MARK) {
            return self.handle_message(said, reply);
        }
        match self.phase {
            // The output of a login shell may end without a newline.
            Phase::Hello if line.contains_str(MARK) => {
                let at = line.find(MARK).unwrap_or_default();
                reply.show(&line[..at]);
                self.handle_message(&line[at + MARK.len()..], reply);
            }
            Phase::Hello => self.greeting.line(line, reply),
            Phase::Done => reply.show(line),
            Phase::Look => self.look(line),
            Phase::List | Phase::Links => {
                self.heard += line.len();
                if self.heard > LIST {
                    return self.fail("the host sent too much data", reply);
                }
                let name = BString::from(line.replace(b"\0", b"\n"));
                match self.phase {
                    Phase::List => self.besides.push(name),
                    _ => self.answers.push(name),
                }
            }
            Phase::Hash => self.hash(line),
            Phase::Parts | Phase::Go => {}
        }
    }

    /// Handles a line with [`MARK`], without it.
    fn handle_message(&mut self, said: &[u8], reply: &mut Reply) {
        let text = String::from_utf8_lossy(said);
        let words: Vec<&str> = text.split(' ').collect();
        match (self.phase, words.as_slice()) {
            (Phase::Hello, ["started"]) => self.record(UploadStats::default()),
            (Phase::Hello, ["ready", ids, how, lacks @ ..]) => {
                let ids = ids.split_once(':').map(|(u, g)| (u.parse(), g.parse()));
                let Some((Ok(uid), Ok(gid))) = ids else {
                    return self.fail("unexpected reply from the host", reply);
                };
                (self.ids, self.renamed) = ((uid, gid), *how == "as");
                if lacks.contains(&"no-tar") {
                    let keep = self.upload.options.keep;
                    self.format = Format::Plain { keep };
                }
                self.has_xargs = !lacks.contains(&"no-xargs");
                self.phase = Phase::Look;
                self.ask("look", &self.upload.names(self.renamed), reply);
            }
            (Phase::Look, ["end"]) if self.upload.options.delete => {
                self.phase = Phase::List;
                let tops = self
                    .upload
                    .files
                    .entries
                    .iter()
                    .enumerate()
                    .filter(|(_, entry)| matches!(entry.kind, FileKind::Dir) && entry.parent().is_empty());
                let names = self.names(tops.map(|(number, _)| number));
                self.ask("list", &names.into(), reply);
            }
            (Phase::Look | Phase::List, ["end"]) => self.ask_links(reply),
            (Phase::Links, ["end"]) => {
                let same = self.answers.len() == self.asked.len();
                for (&number, answer) in self.asked.iter().zip(&self.answers) {
                    let to = &self.upload.files.entries[number].kind;
                    if same && matches!(to, FileKind::Link(to) if to == answer) {
                        self.has[number] = Remote::Same;
                    }
                }
                self.ask_hashes(reply);
            }
            (Phase::Hash, ["end"]) => self.decide(reply),
            (Phase::Parts, ["part", key, size]) => {
                let large = self.wanted.iter().filter_map(|number| self.upload.keys.get(number));
                if let (true, Ok(size)) = (large.into_iter().any(|known| known == key), size.parse()) {
                    self.parts.insert((*key).to_string(), size);
                }
            }
            (Phase::Parts, ["end"]) => self.send(reply),
            (Phase::Go, ["go"]) => self.give(reply),
            _ => {}
        }
    }

    /// Asks about names, each of which ends with NUL.
    fn ask(&self, verb: &str, names: &Arc<[u8]>, reply: &mut Reply) {
        if self.has_xargs {
            return list(verb, names, reply);
        }

        let names: Vec<&[u8]> = names.split(|&b| b == 0).filter(|name| !name.is_empty()).collect();
        for names in names.chunks(IN_LINE) {
            let mut line = format!("{verb} +").into_bytes();
            for name in names {
                line.push(b' ');
                line.extend(encode(name));
            }
            line.push(b'\n');
            reply.send_bytes(line);
        }
        reply.send_bytes("end\n");
    }

    fn names(&self, numbers: impl Iterator<Item = usize>) -> Vec<u8> {
        let mut names = Vec::new();
        for number in numbers {
            names.extend_from_slice(&self.upload.far(number, self.renamed));
            names.push(0);
        }
        names
    }

    /// The entry with this name. Answers come in the order of the question, but some may be missing.
    fn find(&mut self, name: &[u8], among: Option<&[usize]>) -> Option<usize> {
        let most = among.map_or(self.has.len(), <[usize]>::len);
        let at = |next: usize| among.map_or(next, |numbers| numbers[next]);
        let found = (self.next..most).find(|&next| self.upload.far(at(next), self.renamed) == name);
        // Once an answer does not match the question, the rest is ignored.
        self.next = found.map_or(most, |found| found + 1);
        found.map(at)
    }

    /// A record of what a host has: mode, size, uid, gid, user, group, time and name.
    fn look(&mut self, line: &[u8]) {
        // The names of users and groups may contain blanks, and end with a colon.
        let mut fields: Vec<&[u8]> = line.splitn(5, |&b| b == b' ').collect();
        for (count, separator) in [(3, b':'), (2, b' ')] {
            let rest = fields.pop().unwrap_or_default();
            fields.extend(rest.splitn(count, |&b| b == separator));
        }

        let [mode, size, uid, gid, user, group, time, name] = fields.as_slice() else {
            return;
        };

        let number = |bytes: &[u8], radix| u64::from_str_radix(bytes.to_str().unwrap_or_default(), radix).ok();
        let Some(at) = self.find(&name.replace(b"\0", b"\n"), None) else {
            return;
        };
        let (Some(mode), Some(size), Some(uid), Some(gid)) =
            (number(mode, 16), number(size, 10), number(uid, 10), number(gid, 10))
        else {
            return;
        };

        let seconds = time.split(|&b| b == b'.').next().unwrap_or_default();
        let seconds: Option<i128> = seconds.to_str().ok().and_then(|text| text.parse().ok());
        let upload = Arc::clone(&self.upload);
        let entry = self.entry(at);
        let keep = upload.options.keep;
        let same_mode = mode & 0o7777 == u64::from(entry.mode);
        let same_time = seconds == Some(entry.mtime.div_euclid(1_000_000_000));
        let same_owner = self.ids.0 != 0 || {
            let (our_user, our_group) = upload.pack().owner(entry.uid, entry.gid);
            let same = |name: &str, number: u32, theirs: &[u8], id: u64| {
                if name.is_empty() || theirs == b"UNKNOWN" {
                    u64::from(number) == id
                } else {
                    name.as_bytes() == theirs
                }
            };
            same(&our_user, entry.uid, user, uid) && same(&our_group, entry.gid, group, gid)
        };
        self.has[at] = match (&entry.kind, mode & 0o170_000) {
            (FileKind::Dir, 0o040_000) => {
                if keep && !(same_mode && same_time && same_owner) {
                    self.dirs.insert(at);
                }
                Remote::Same
            }
            (FileKind::File | FileKind::Large(..), 0o100_000) => {
                let like = size == entry.size && same_mode && (!keep || same_owner);
                if !keep && (uid, gid) != (u64::from(self.ids.0), u64::from(self.ids.1)) {
                    let id = |id: u64| u32::try_from(id).unwrap_or(u32::MAX);
                    self.owners.insert(at, (id(uid), id(gid)));
                }
                if like && keep && !same_time {
                    self.late.push(at);
                }
                if like { Remote::MaybeSame } else { Remote::Different }
            }
            (FileKind::Link(_), 0o120_000) => Remote::MaybeSame,
            (FileKind::Fifo, 0o010_000) if same_mode => Remote::Same,
            _ => Remote::Different,
        };
    }

    fn ask_links(&mut self, reply: &mut Reply) {
        self.asked = self.like(|entry| matches!(entry.kind, FileKind::Link(_)));
        if self.asked.is_empty() {
            return self.ask_hashes(reply);
        }
        self.phase = Phase::Links;
        self.ask("links", &self.names(self.asked.iter().copied()).into(), reply);
    }

    fn ask_hashes(&mut self, reply: &mut Reply) {
        self.asked = self.like(FileEntry::is_file);
        self.next = 0;
        if self.asked.is_empty() {
            return self.decide(reply);
        }
        self.phase = Phase::Hash;
        let size: u64 = self.asked.iter().map(|&number| self.entry(number).size).sum();
        let verb = if size >= MUCH { "much" } else { "hash" };
        self.ask(verb, &self.names(self.asked.iter().copied()).into(), reply);
    }

    fn like(&self, wanted: impl Fn(&FileEntry) -> bool) -> Vec<usize> {
        let like = |&number: &usize| self.has[number] == Remote::MaybeSame && wanted(self.entry(number));
        (0..self.has.len()).filter(like).collect()
    }

    /// A line of sha256sum.
    fn hash(&mut self, line: &[u8]) {
        let Some((digest, name)) = sha256sum::parse_line(line) else {
            return;
        };
        let asked = std::mem::take(&mut self.asked);
        if let Some(number) = self.find(&name, Some(&asked))
            && digest == hex(&self.entry(number).digest).as_bytes()
        {
            self.has[number] = Remote::Same;
        }
        self.asked = asked;
    }
}

/// Asks about names, each of which ends with NUL. In the first two forms a newline ends an answer, so names that contain
/// one need the third.
fn list(verb: &str, names: &Arc<[u8]>, reply: &mut Reply) {
    let each = || names.split(|&b| b == 0).filter(|name| !name.is_empty());
    let fit = |(most, bytes): (usize, usize)| names.len() <= bytes && each().count() <= most;
    if fit(FEW) && !names.contains(&b'\n') {
        let mut line = format!("{verb} -").into_bytes();
        for name in each() {
            line.push(b' ');
            line.extend_from_slice(&encode(name));
        }
        line.extend_from_slice(b"\nend\n");
        return reply.send_bytes(line);
    }

    if fit(MANY) && names.iter().all(|b| matches!(b, 0 | b' '..=b'~')) {
        reply.send_bytes(format!("{verb} ={}\n", names.len()));
        reply.send_bytes(names.replace(b"\0", b"\n"));
        return reply.send_bytes("end\n");
    }
    reply.send_bytes(format!("{verb} {}\n", names.len()));
    reply.send(Piece::Bytes(Arc::clone(names)));
    reply.send_bytes("end\n");
}

impl HostProtocol for HostUpload {
    fn start(&mut self, reply: &mut Reply) {
        reply.send_bytes(UPLOAD_SCRIPT);
    }

    fn receive(&mut self, bytes: &[u8], reply: &mut Reply) {
        let mut bytes = self.take_read(bytes, reply);
        while let Some(end) = bytes.find_byte(b'\n') {
            let mut line = std::mem::take(&mut self.line);
            line.extend_from_slice(&bytes[..end]);
            self.take(&line, reply);
            bytes = self.take_read(&bytes[end + 1..], reply);
        }
        self.line.extend_from_slice(bytes);

        if self.line.len() > LINE {
            self.line.clear();
            if self.phase != Phase::Hello {
                self.fail("unexpected reply from the host", reply);
            }
        }
    }

    fn end(&mut self, well: bool) -> Vec<String> {
        if well && self.phase != Phase::Done {
            self.troubles
                .push("the connection closed before the copy was complete".into());
        }
        std::mem::take(&mut self.troubles)
    }
}
