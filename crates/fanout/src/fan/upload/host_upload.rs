//! The dialogue with one host: asks what it has, then sends what differs. `upload.sh` is the other side.
//!
//! An *entry* is a file, directory, link or pipe of the source, and is given by its index. The script answers a question with a line for
//! each name, and then `end`. The module `plan` decides what follows from the answers.

mod plan;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use bstr::{BString, ByteSlice};
use nix::libc::{S_IFDIR, S_IFIFO, S_IFLNK, S_IFMT, S_IFREG};

use super::archive::Format;
use super::file_list::{FileEntry, FileKind};
use super::shared::{UPLOAD_SCRIPT, Upload, UploadStats};
use crate::fan::protocol::{HostProtocol, LoginOutput, Piece, Reply, SendWindow};
use crate::fan::sha256sum;
use crate::ssh::encode;
use dsau_base::digest::hex;

/// The longest line of an answer, in bytes. A path has at most 4096, each escaped to at most four.
const MAX_LINE: usize = 16 * 1024;

/// How much a host may list of files that are not in the source, in bytes.
const MAX_LISTED: usize = 64 << 20;

/// The most names, and the most bytes, of a question that is sent as a single line.
const FEW: (usize, usize) = (16, 2048);

/// Up to this many names, and bytes, the shell of the host splits a question by itself. They must fit into the arguments
/// of a command; the limit for those is at least 128 KiB.
const MANY: (usize, usize) = (4096, 64 << 10);

/// A host without xargs is asked about this many names in a line. The longest ones just fit into the arguments of a command.
const NAMES_PER_LINE: usize = 30;

/// From this many bytes on, the host may use openssl for digests: it starts more slowly than sha256sum and computes
/// several times faster.
pub(super) const MUCH: u64 = 1 << 20;

/// The prefix of all lines from the script that are not records.
const MARK: &[u8] = b"dsau-ccp ";

/// The size of a tar record, in bytes. tar reports each one that it has read.
pub(super) const RECORD: u64 = 128 << 10;

/// The report of tar for one record.
const TAR_REPORT: u8 = b'.';

/// What the next lines from the host are about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The script has not reported that it is ready.
    Hello,
    /// The attributes of what the host has in the place of each entry.
    Look,
    /// All names in the copied directories, for `--delete`.
    List,
    /// The targets of links.
    Links,
    /// The digests of files.
    Hash,
    /// How much of each large file an interrupted copy has left.
    Parts,
    /// The archive is held back until tar has started. Data that arrives earlier would fill the buffer of sshd, see [`SendWindow`].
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
    /// The beginning of a line from the host whose newline has not arrived yet.
    line: Vec<u8>,
    /// The single source gets the name of the target.
    renamed: bool,
    format: Format,
    has_xargs: bool,
    /// The user ID and group ID of the script on the host.
    login_uid: u32,
    login_gid: u32,
    /// What the host has, by the index of the entry.
    remote: Vec<Remote>,
    /// The position in the present question at which the search for the next answer begins.
    next: usize,
    /// Files that differ only in their time.
    wrong_time: Vec<usize>,
    /// Directories whose mode, owner and time must be set: they differ, or the copy will change their time.
    dirs_to_fix: BTreeSet<usize>,
    /// The user ID and group ID that a file has on the host, by the index of the entry. A replaced file gets them back. Files that belong
    /// to the user and group of the login need no such record.
    owners: HashMap<usize, (u32, u32)>,
    /// The entries of the present question about links or digests.
    asked: Vec<usize>,
    /// The targets of the links in `asked`.
    answers: Vec<BString>,
    /// The names that the host has listed. After the decision, only those that are to be removed.
    listed_names: Vec<BString>,
    listed_bytes: usize,
    /// The entries to send.
    wanted: Vec<usize>,
    /// How many bytes the host has already of each large file, by its temporary name.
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
            login_uid: 0,
            login_gid: 0,
            remote: vec![Remote::Missing; upload.files.entries.len()],
            next: 0,
            wrong_time: Vec::new(),
            dirs_to_fix: BTreeSet::new(),
            owners: HashMap::new(),
            asked: Vec::new(),
            answers: Vec::new(),
            listed_names: Vec::new(),
            listed_bytes: 0,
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
    fn take_tar_reports<'a>(&mut self, bytes: &'a [u8], reply: &mut Reply) -> &'a [u8] {
        // Reports come only at the beginning of a line.
        if !self.line.is_empty() {
            return bytes;
        }
        let Some(window) = &mut self.window else {
            return bytes;
        };
        let rest = bytes.trim_start_with(|c| c == char::from(TAR_REPORT));
        let records = (bytes.len() - rest.len()) as u64;
        if records > 0 {
            window.acknowledge(records * RECORD, Instant::now());
            reply.allow(window.limit());
        }
        rest
    }

    fn handle_line(&mut self, line: &[u8], reply: &mut Reply) {
        if let Some(message) = line.strip_prefix(MARK) {
            return self.handle_message(message, reply);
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
                self.listed_bytes += line.len();
                if self.listed_bytes > MAX_LISTED {
                    return self.fail("the host sent too much data", reply);
                }
                // The script sends a newline in a name as NUL.
                let name = BString::from(line.replace(b"\0", b"\n"));
                match self.phase {
                    Phase::List => self.listed_names.push(name),
                    _ => self.answers.push(name),
                }
            }
            Phase::Hash => self.hash(line),
            Phase::Parts | Phase::Go => {}
        }
    }

    /// Handles a line with [`MARK`], without it.
    fn handle_message(&mut self, message: &[u8], reply: &mut Reply) {
        let text = String::from_utf8_lossy(message);
        let words: Vec<&str> = text.split(' ').collect();
        match (self.phase, words.as_slice()) {
            (Phase::Hello, ["started"]) => self.record(UploadStats::default()),
            // `ready UID:GID HOW LACKS…`: HOW is `as` if the source gets the name of the target, and LACKS names missing programs.
            (Phase::Hello, ["ready", ids, how, lacks @ ..]) => {
                let ids = ids.split_once(':').map(|(u, g)| (u.parse(), g.parse()));
                let Some((Ok(uid), Ok(gid))) = ids else {
                    return self.fail("unexpected reply from the host", reply);
                };
                self.login_uid = uid;
                self.login_gid = gid;
                self.renamed = *how == "as";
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
                // The host lists the top directories of the source, which are those with an empty parent.
                let source_dirs = self
                    .upload
                    .files
                    .entries
                    .iter()
                    .enumerate()
                    .filter(|(_, entry)| matches!(entry.kind, FileKind::Dir) && entry.parent().is_empty());
                let names = self.names(source_dirs.map(|(number, _)| number));
                self.ask("list", &names.into(), reply);
            }
            (Phase::Look | Phase::List, ["end"]) => self.ask_links(reply),
            (Phase::Links, ["end"]) => {
                // Targets come without the names of their links. If one is missing, none can be assigned, and all links are sent.
                let is_complete = self.answers.len() == self.asked.len();
                for (&number, answer) in self.asked.iter().zip(&self.answers) {
                    let to = &self.upload.files.entries[number].kind;
                    if is_complete && matches!(to, FileKind::Link(to) if to == answer) {
                        self.remote[number] = Remote::Same;
                    }
                }
                self.ask_hashes(reply);
            }
            (Phase::Hash, ["end"]) => self.decide(reply),
            (Phase::Parts, ["part", key, size]) => {
                let is_wanted = self
                    .wanted
                    .iter()
                    .filter_map(|number| self.upload.keys.get(number))
                    .any(|known| known == key);
                if is_wanted && let Ok(size) = size.parse() {
                    self.parts.insert((*key).to_string(), size);
                }
            }
            (Phase::Parts, ["end"]) => self.send(reply),
            (Phase::Go, ["go"]) => self.send_archive(reply),
            _ => {}
        }
    }

    /// Asks about names, each of which ends with NUL.
    fn ask(&self, verb: &str, names: &Arc<[u8]>, reply: &mut Reply) {
        if self.has_xargs {
            return ask_with_xargs(verb, names, reply);
        }

        let names: Vec<&[u8]> = names.split(|&b| b == 0).filter(|name| !name.is_empty()).collect();
        for names in names.chunks(NAMES_PER_LINE) {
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
            names.extend_from_slice(&self.upload.remote_path(number, self.renamed));
            names.push(0);
        }
        names
    }

    /// Finds the entry that an answer about `name` belongs to. `among` has the entries of the question; `None` means all. Answers come in
    /// the order of the question, but some may be missing, so the search goes on after the previous answer.
    fn find(&mut self, name: &[u8], among: Option<&[usize]>) -> Option<usize> {
        let asked_count = among.map_or(self.remote.len(), <[usize]>::len);
        let entry_at = |position: usize| among.map_or(position, |numbers| numbers[position]);
        let found = (self.next..asked_count)
            .find(|&position| self.upload.remote_path(entry_at(position), self.renamed) == name);
        // Once an answer does not match the question, the rest is ignored.
        self.next = found.map_or(asked_count, |position| position + 1);
        found.map(entry_at)
    }

    /// Compares an entry with the record of what the host has in its place: `MODE SIZE UID GID USER:GROUP:TIME NAME`.
    fn look(&mut self, line: &[u8]) {
        // The names of users, groups and files may contain blanks, so the line is split in three steps.
        let mut fields: Vec<&[u8]> = line.splitn(5, |&b| b == b' ').collect();
        let from_user = fields.pop().unwrap_or_default();
        fields.extend(from_user.splitn(3, |&b| b == b':'));
        let from_time = fields.pop().unwrap_or_default();
        fields.extend(from_time.splitn(2, |&b| b == b' '));

        let [mode, size, uid, gid, user, group, time, name] = fields.as_slice() else {
            return;
        };

        let number = |bytes: &[u8], radix| u64::from_str_radix(bytes.to_str().unwrap_or_default(), radix).ok();
        // The script sends a newline in a name as NUL.
        let Some(at) = self.find(&name.replace(b"\0", b"\n"), None) else {
            return;
        };
        let (Some(mode), Some(size), Some(uid), Some(gid)) =
            (number(mode, 16), number(size, 10), number(uid, 10), number(gid, 10))
        else {
            return;
        };

        let whole_seconds = time.split(|&b| b == b'.').next().unwrap_or_default();
        let seconds: Option<i128> = whole_seconds.to_str().ok().and_then(|text| text.parse().ok());
        let upload = Arc::clone(&self.upload);
        let entry = self.entry(at);
        let keep = upload.options.keep;
        let same_mode = mode & 0o7777 == u64::from(entry.mode);
        let same_time = seconds == Some(entry.mtime.div_euclid(1_000_000_000));
        // Only root can change an owner, so for another login the owner counts as right. Names are compared where both sides have one, else
        // the IDs.
        let same_owner = self.login_uid != 0 || {
            let (our_user, our_group) = upload.archives().owner(entry.uid, entry.gid);
            let same = |our_name: &str, our_id: u32, their_name: &[u8], their_id: u64| {
                if our_name.is_empty() || their_name == b"UNKNOWN" {
                    u64::from(our_id) == their_id
                } else {
                    our_name.as_bytes() == their_name
                }
            };
            same(&our_user, entry.uid, user, uid) && same(&our_group, entry.gid, group, gid)
        };

        let file_type = (mode & u64::from(S_IFMT)) as u32;
        self.remote[at] = match (&entry.kind, file_type) {
            (FileKind::Dir, S_IFDIR) => {
                if keep && !(same_mode && same_time && same_owner) {
                    self.dirs_to_fix.insert(at);
                }
                Remote::Same
            }
            (FileKind::File | FileKind::Large(..), S_IFREG) => {
                let may_be_same = size == entry.size && same_mode && (!keep || same_owner);
                // Unless the owner of the source is kept, a replaced file keeps the owner that it has on the host.
                if !keep && (uid, gid) != (u64::from(self.login_uid), u64::from(self.login_gid)) {
                    let id = |id: u64| u32::try_from(id).unwrap_or(u32::MAX);
                    self.owners.insert(at, (id(uid), id(gid)));
                }
                if may_be_same && keep && !same_time {
                    self.wrong_time.push(at);
                }
                if may_be_same {
                    Remote::MaybeSame
                } else {
                    Remote::Different
                }
            }
            (FileKind::Link(_), S_IFLNK) => Remote::MaybeSame,
            (FileKind::Fifo, S_IFIFO) if same_mode => Remote::Same,
            _ => Remote::Different,
        };
    }

    fn ask_links(&mut self, reply: &mut Reply) {
        self.asked = self.undecided(|entry| matches!(entry.kind, FileKind::Link(_)));
        if self.asked.is_empty() {
            return self.ask_hashes(reply);
        }
        self.phase = Phase::Links;
        self.ask("links", &self.names(self.asked.iter().copied()).into(), reply);
    }

    fn ask_hashes(&mut self, reply: &mut Reply) {
        self.asked = self.undecided(FileEntry::is_file);
        self.next = 0;
        if self.asked.is_empty() {
            return self.decide(reply);
        }
        self.phase = Phase::Hash;
        let size: u64 = self.asked.iter().map(|&number| self.entry(number).size).sum();
        let verb = if size >= MUCH { "much" } else { "hash" };
        self.ask(verb, &self.names(self.asked.iter().copied()).into(), reply);
    }

    /// The entries of the wanted kind for which a digest or the target of a link must decide.
    fn undecided(&self, wanted: impl Fn(&FileEntry) -> bool) -> Vec<usize> {
        let is_undecided = |&number: &usize| self.remote[number] == Remote::MaybeSame && wanted(self.entry(number));
        (0..self.remote.len()).filter(is_undecided).collect()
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
            self.remote[number] = Remote::Same;
        }
        self.asked = asked;
    }
}

/// Asks a host with xargs about names, each of which ends with NUL. `upload.sh` reads three forms, and the cheapest that fits is used.
fn ask_with_xargs(verb: &str, names: &Arc<[u8]>, reply: &mut Reply) {
    let each = || names.split(|&b| b == 0).filter(|name| !name.is_empty());
    let fit = |(most, bytes): (usize, usize)| names.len() <= bytes && each().count() <= most;
    // A few names go into the line of the question.
    if fit(FEW) && !names.contains(&b'\n') {
        let mut line = format!("{verb} -").into_bytes();
        for name in each() {
            line.push(b' ');
            line.extend_from_slice(&encode(name));
        }
        line.extend_from_slice(b"\nend\n");
        return reply.send_bytes(line);
    }

    // More names, if they are printable ASCII, follow the question a line each.
    if fit(MANY) && names.iter().all(|b| matches!(b, 0 | b' '..=b'~')) {
        reply.send_bytes(format!("{verb} ={}\n", names.len()));
        reply.send_bytes(names.replace(b"\0", b"\n"));
        return reply.send_bytes("end\n");
    }
    // Any other names follow as they are, with their NULs.
    reply.send_bytes(format!("{verb} {}\n", names.len()));
    reply.send(Piece::Bytes(Arc::clone(names)));
    reply.send_bytes("end\n");
}

impl HostProtocol for HostUpload {
    fn start(&mut self, reply: &mut Reply) {
        reply.send_bytes(UPLOAD_SCRIPT);
    }

    fn receive(&mut self, bytes: &[u8], reply: &mut Reply) {
        let mut bytes = self.take_tar_reports(bytes, reply);
        while let Some(end) = bytes.find_byte(b'\n') {
            let mut line = std::mem::take(&mut self.line);
            line.extend_from_slice(&bytes[..end]);
            self.handle_line(&line, reply);
            bytes = self.take_tar_reports(&bytes[end + 1..], reply);
        }
        self.line.extend_from_slice(bytes);

        if self.line.len() > MAX_LINE {
            self.line.clear();
            if self.phase != Phase::Hello {
                self.fail("unexpected reply from the host", reply);
            }
        }
    }

    fn end(&mut self, succeeded: bool) -> Vec<String> {
        if succeeded && self.phase != Phase::Done {
            self.troubles
                .push("the connection closed before the copy was complete".into());
        }
        std::mem::take(&mut self.troubles)
    }
}
