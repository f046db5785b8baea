//! A server as a [`Source`], and `exec`, which starts its agent.
//!
//! A client first requests the *manifest* of a tree, which lists its entries, and then the content of all files that it needs, in one
//! stream. A master with staging serves a *revision*, a frozen copy of its site; all connections of a run use the same one.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bstr::{BStr, BString, ByteSlice};

use super::content::Content;
use super::frames::FrameStream;
use super::guesses::{Guesses, Key};
use super::manifest::Listing;
use super::manifest_cache::{self, ManifestCache};
use super::session::Way;
use super::session::{ConnectParams, Session};
use crate::fsx::{
    BasisFiles, Deliver, Entry, EntryRef, FileList, Manifest, OwnerNames, Revision, Select, Source, SourceError, Update,
};
use crate::tls::Deadline;
use crate::tls::Socket;
use crate::wire::{self, FileRequest, Reply, Request, RunCounts, RunningPolicy, WANT_SIZE, WANT_WINDOW};
use dsau_base::sys::wait;
use dsau_base::version::Release;

/// A server we are connected to.
pub struct Remote {
    pub(super) params: ConnectParams,
    /// `None` after an error; the next request then connects again.
    pub(super) stream: Option<FrameStream>,
    /// The server's version of dsau, at the first connection.
    version: String,
    /// The revision of the first connection. Later connections ask for it again.
    pub(super) revision: Option<Revision>,
    /// The generation that the server has offered on that connection.
    first_generation: Option<u64>,
    /// The ID of the last request.
    id: u32,
    /// See [`Source::unread`].
    pub(super) unread: Vec<(BString, String)>,
    notes: Vec<String>,
    pub(super) manifest_cache: Option<Arc<dyn ManifestCache>>,
    /// `None` until there is a cache, and for a server without staging.
    pub(super) guesses: Option<Guesses>,
    ran: Option<RunCounts>,
    report: Option<BString>,
}

/// How long a client waits for a server that does not accept its report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a server may go on counting a connection that was closed, and the time between two attempts meanwhile.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_POLL: Duration = Duration::from_millis(20);

impl SourceError {
    /// Whether the server admits one connection of each client, and has another one of this client.
    pub fn is_repeated_connection(&self) -> bool {
        matches!(self, SourceError::Refused(why) if why.ends_with(wire::REPEATED_CONNECTION))
    }
}

impl Remote {
    pub(super) fn open(params: ConnectParams, socket: Socket) -> Result<Self, SourceError> {
        let mut session = params.greet(socket)?;
        // A preview reads the *candidate*, the revision that is to be tried out, instead of the revision that the server offers.
        let revision = match &params.options.candidate {
            Some(id) if session.revision.is_some() => Some(Revision {
                id: id.clone(),
                ..Revision::default()
            }),
            _ => session.revision.clone(),
        };
        pin(&params, &mut session, revision.as_ref())?;

        Ok(Remote {
            revision,
            first_generation: session.revision.as_ref().map(|offered| offered.generation),
            params,
            stream: Some(session.stream),
            version: session.version,
            id: 0,
            unread: Vec::new(),
            notes: session.notes,
            manifest_cache: None,
            guesses: None,
            ran: None,
            report: None,
        })
    }

    /// The server's version of dsau.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Fails if the server runs another release. Every request then fails in the same way, and only a report can be sent.
    pub fn check_release(&self) -> Result<(), SourceError> {
        if Release::of(&self.version).is_ours() {
            return Ok(());
        }
        Err(self.params.other_release(&self.version))
    }

    /// Whether the connection runs over the link of this host.
    pub fn is_uplink(&self) -> bool {
        self.params.way == Way::LinkToMaster
    }

    /// Copies from this revision instead of the one that the server offers. It must be that one, or an earlier one of this host. To be
    /// called before the first request.
    pub fn choose_revision(&mut self, revision: Revision) -> Result<(), SourceError> {
        if self.revision.as_ref().is_some_and(|offered| offered.id != revision.id) {
            self.stream()?.queue(0, &Request::Pin(revision.id.as_str().into()))?;
        }
        self.revision = Some(revision);
        Ok(())
    }

    /// Where manifests are remembered from now on.
    pub fn set_manifest_cache(&mut self, manifest_cache: Option<Arc<dyn ManifestCache>>) {
        if let Some(cache) = &manifest_cache
            && self.guesses.is_none()
            // Only a revision cannot change before the answer to a guess is used.
            && self.revision.is_some()
        {
            let name = manifest_cache::name_of_guesses(&self.params.server, self.params.address.port());
            self.guesses = Some(Guesses::load(Arc::clone(cache), name));
        }
        self.manifest_cache = manifest_cache;
    }

    /// The address of the server.
    pub fn address(&self) -> SocketAddr {
        self.params.address
    }

    /// Messages for the user, each given once: a key that was accepted on trust.
    pub fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }

    /// Sends the requests that are in the output buffer. After an error the connection is closed.
    pub(super) fn flush(&mut self) -> Result<(), SourceError> {
        let flushed = self.stream()?.out().flush();
        flushed.map_err(|error| {
            self.stream = None;
            self.params.lost(error)
        })
    }

    /// Starts the agent of the server if one of these classes is defined there, or if there are none. Calls `line` for each
    /// line of its output; gives its exit status.
    pub fn exec(
        &mut self,
        args: &[BString],
        classes: &[BString],
        line: &mut dyn FnMut(&BStr),
    ) -> Result<i32, SourceError> {
        let id = self.send(Request::Exec {
            args: args.to_vec(),
            classes: classes.to_vec(),
        })?;
        self.ran = None;
        self.report = None;
        loop {
            match self.reply(id)? {
                Reply::Line(text) => line(text.as_bstr()),
                Reply::Ran(ran) => self.ran = Some(ran),
                Reply::Report(report) => self.report = Some(report),
                Reply::Alive => {}
                Reply::Exit { status } => return Ok(status),
                Reply::Error { code, text } => return Err(self.params.server_error(code, &text)),
                _ => return Err(self.broken("an unexpected reply to a command")),
            }
        }
    }

    /// The counts of the agent that was started last, if the server sent them.
    pub fn take_ran(&mut self) -> Option<RunCounts> {
        self.ran.take()
    }

    /// The report of the agent that was started last, if the server sent one.
    pub fn take_report(&mut self) -> Option<BString> {
        self.report.take()
    }

    /// Sends the server the report of a run. There is no answer: a report that is lost is replaced by that of the next run.
    /// `false` if it was not sent.
    pub fn send_report(&mut self, report: &[u8]) -> bool {
        self.params.options.connect = REPORT_TIMEOUT;
        self.params.options.timeout = REPORT_TIMEOUT;
        let Ok(stream) = self.connection() else { return false };
        let request = Request::Report(report.into());
        let sent = request.encode(0, stream.buffer()).is_ok() && stream.out().flush().is_ok();
        if !sent {
            self.stream = None;
        }
        sent
    }

    /// Tells the server which policy runs here. If that fails, the greeting of the next connection tells it.
    pub fn tell_policy(&mut self, policy: RunningPolicy) {
        self.params.options.policy = Some(policy.clone());
        if self.check_release().is_ok()
            && let Some(stream) = &mut self.stream
            && Request::Policy(policy).encode(0, stream.buffer()).is_ok()
        {
            stream.arm(self.params.deadline());
            let _ = stream.out().flush();
        }
    }

    /// The connection for a request.
    pub(super) fn stream(&mut self) -> Result<&mut FrameStream, SourceError> {
        self.check_release()?;
        self.connection()
    }

    /// The connection with a new deadline, because it may have been idle for any time. It is made again if the server has closed it.
    fn connection(&mut self) -> Result<&mut FrameStream, SourceError> {
        if self.stream.as_ref().is_some_and(FrameStream::stale) {
            self.stream = None;
        }

        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let mut session = self.reconnect()?;
                pin(&self.params, &mut session, self.revision.as_ref())?;
                session.stream
            }
        };
        stream.arm(self.params.deadline());
        Ok(self.stream.insert(stream))
    }

    /// Makes a new connection, which serves the revision that the server offers.
    fn reconnect(&mut self) -> Result<Session, SourceError> {
        let mut session = self.params.greet(self.params.open()?)?;
        self.notes.append(&mut session.notes);
        if Release::of(&session.version) != Release::of(&self.version) {
            return Err(self.params.other_release(&session.version));
        }
        if let Some(guesses) = &mut self.guesses {
            guesses.forget_answers();
        }
        Ok(session)
    }

    /// Closes the connection. The next request makes a new one.
    pub fn hang_up(&mut self) {
        if let Some(stream) = self.stream.take() {
            stream.close();
        }
    }

    /// Closes the connection, and makes a new one. That has the revision of the run if `is_pinned` says so of the offered one, which is
    /// returned.
    fn replace_connection(&mut self, is_pinned: impl Fn(&Revision) -> bool) -> Result<Option<Revision>, SourceError> {
        self.hang_up();
        let is_final =
            |result: &Result<Session, SourceError>| !result.as_ref().is_err_and(SourceError::is_repeated_connection);
        let mut session = wait::poll(CLOSE_TIMEOUT, CLOSE_POLL, || self.reconnect(), is_final)?;

        if session.revision.as_ref().is_none_or(is_pinned) {
            pin(&self.params, &mut session, self.revision.as_ref())?;
        }
        self.stream = Some(session.stream);
        Ok(session.revision)
    }

    /// The ID for a request. The ID 0 is left to messages that belong to no request.
    pub(super) fn next_id(&mut self) -> u32 {
        self.id = self.id.wrapping_add(1).max(1);
        self.id
    }

    /// Appends a request to the output buffer, and returns its ID.
    pub(super) fn send(&mut self, request: Request) -> Result<u32, SourceError> {
        let id = self.next_id();
        self.stream()?.queue(id, &request)?;
        Ok(id)
    }

    /// The next reply to a request. After an error the connection is closed.
    pub(super) fn reply(&mut self, id: u32) -> Result<Reply, SourceError> {
        let deadline = self.params.deadline();
        let Some(stream) = &mut self.stream else {
            return Err(self.params.lost(ErrorKind::UnexpectedEof.into()));
        };

        stream.arm(deadline);
        match stream.next() {
            Ok((reply_id, reply)) if reply_id == id => Ok(reply),
            // The server ends the connection, and this is why.
            Ok((0, Reply::Error { code, text })) => {
                self.stream = None;
                Err(self.params.server_error(code, &text))
            }
            Ok(_) => Err(self.broken("a reply to a different request")),
            Err(error) => {
                self.stream = None;
                Err(self.params.lost(error))
            }
        }
    }

    /// Closes the connection because the server has violated the protocol by sending `what`.
    pub(super) fn broken(&mut self, what: &str) -> SourceError {
        self.stream = None;
        SourceError::Protocol(format!("{} sent {what}", self.params.server))
    }

    /// As [`Source::fetch`].
    pub(super) fn fetch_whole(
        &mut self,
        root: &Path,
        wanted: FileList<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), SourceError> {
        if wanted.is_empty() {
            return Ok(());
        }

        let id = self.send(Request::Fetch {
            root: root.as_os_str().as_bytes().into(),
        })?;
        // The wanted files are requested in lists. A few lists are sent ahead of the content, so that the server never waits for one,
        // but not so many that they fill the sockets. For each list whose files have not all arrived, `list_ends` has the index after
        // its last file.
        let mut requested = 0;
        let mut list_ends = VecDeque::new();
        for (index, entry) in wanted.iter().enumerate() {
            while requested < wanted.len() && list_ends.len() < WANT_WINDOW {
                requested += self.send_want(id, wanted.skip(requested))?;
                list_ends.push_back(requested);
            }
            self.receive_file(id, &entry.to_entry(), deliver)?;
            if list_ends.front() == Some(&(index + 1)) {
                list_ends.pop_front();
            }
        }

        match self.reply(id)? {
            Reply::FetchEnd => Ok(()),
            Reply::Error { code, text } => Err(self.params.server_error(code, &text)),
            _ => Err(self.broken("an unexpected reply during a fetch")),
        }
    }

    /// Sends the next list of wanted files, up to [`WANT_SIZE`] bytes. Returns the number of files in it.
    fn send_want(&mut self, id: u32, wanted: FileList<'_>) -> Result<usize, SourceError> {
        let mut files = Vec::new();
        let mut size = 0;
        for entry in wanted.iter() {
            let want = file_request(entry);
            size += want.encoded_len();
            if size > WANT_SIZE && !files.is_empty() {
                break;
            }
            files.push(want);
        }

        let count = files.len();
        let request = Request::Want {
            last: count == wanted.len(),
            files,
        };
        let Some(stream) = &mut self.stream else {
            return Err(self.params.lost(ErrorKind::UnexpectedEof.into()));
        };
        stream.queue(id, &request)?;
        Ok(count)
    }

    /// Receives and delivers one file, and skips what is left of it.
    fn receive_file(&mut self, id: u32, entry: &Entry, deliver: &mut Deliver<'_>) -> Result<(), SourceError> {
        let size = match self.reply(id)? {
            Reply::File { size } => size,
            Reply::FileError { code, text } => {
                let error = self.params.server_error(code, &text);
                return self.close_on_error(deliver(entry, Err(error)));
            }
            Reply::Error { code, text } => {
                self.stream = None;
                return Err(self.params.server_error(code, &text));
            }
            _ => return Err(self.broken("an unexpected reply during a fetch")),
        };
        if size != entry.size {
            return Err(self.broken("a file of the wrong size"));
        }

        // The stream is taken out of `self`, and put back only after the whole file has arrived. Each early return thus closes it.
        let Some(mut stream) = self.stream.take() else {
            return Err(self.params.lost(ErrorKind::UnexpectedEof.into()));
        };

        let deadline = || -> Deadline { self.params.deadline() };
        let mut content = Content::new(&mut stream, &deadline, id, entry);
        if let Err(error) = content.read_end_if_complete() {
            return Err(self.params.lost(error));
        }

        let delivered = match content.refused() {
            Some((code, text)) => deliver(entry, Err(self.params.server_error(code, text))),
            None => deliver(entry, Ok(&mut content)),
        };
        // If the caller has failed, the rest of the stream is not needed, and returning drops the connection.
        delivered?;
        match content.finish() {
            Ok(_) => {
                self.stream = Some(stream);
                Ok(())
            }
            Err(error) => Err(self.params.lost(error)),
        }
    }

    /// Passes on the result of [`Deliver`]. After an error the connection is closed, because its replies will not be read.
    pub(super) fn close_on_error(&mut self, result: io::Result<()>) -> Result<(), SourceError> {
        result.map_err(|error| {
            self.stream = None;
            SourceError::Io(error)
        })
    }
}

/// Makes a new connection serve `wanted`, the revision of the run, if the server offers another one. The request for that is only queued,
/// and is sent together with the next request.
fn pin(params: &ConnectParams, session: &mut Session, wanted: Option<&Revision>) -> Result<(), SourceError> {
    match (wanted, &session.revision) {
        (Some(wanted), Some(offered)) if wanted.id != offered.id => {
            session.stream.queue(0, &Request::Pin(wanted.id.as_str().into()))
        }
        (Some(_), None) | (None, Some(_)) => {
            let text = format!("{}: staging was switched on or off during this run", params.server);
            Err(SourceError::Refused(text))
        }
        _ => Ok(()),
    }
}

/// The request for a file, which describes it as the manifest did.
pub(super) fn file_request(entry: EntryRef<'_>) -> FileRequest {
    FileRequest {
        path: entry.path.into(),
        size: entry.size,
        mtime: entry.mtime,
        digest: entry.digest,
    }
}

/// Closes the connection properly.
impl Drop for Remote {
    fn drop(&mut self) {
        if let Some(stream) = self.stream.take() {
            stream.close();
        }
    }
}

impl Source for Remote {
    fn name(&self) -> &str {
        &self.params.server
    }

    fn manifest(&mut self, root: &Path, select: &Select) -> Result<Vec<Entry>, SourceError> {
        Ok(self.manifest_while(root, select, &mut |_| ())?.to_vec())
    }

    fn manifest_while(
        &mut self,
        root: &Path,
        select: &Select,
        meanwhile: &mut dyn FnMut(&Manifest),
    ) -> Result<Manifest, SourceError> {
        self.listing(root, select, meanwhile)
    }

    fn revision(&self) -> Option<&Revision> {
        self.revision.as_ref()
    }

    fn ask_again(&mut self, root: &Path, select: &Select) -> Result<Option<Update>, SourceError> {
        // A server names its offer only in its greeting.
        let first = self.first_generation;
        let is_known = |offered: &Revision| Some(offered.generation) == first;
        let Some(revision) = self.replace_connection(is_known)? else {
            return Ok(None);
        };

        let listed = self.whole_manifest(root, select);
        let is_new = !is_known(&revision);
        if is_new {
            self.replace_connection(|_| true)?;
        }
        let entry = match listed {
            Ok(Listing::Entries(entries, _)) => entries.get(0).map(EntryRef::to_entry),
            Err(error @ SourceError::Unreachable(_)) => return Err(error),
            _ => None,
        };
        Ok(Some(Update {
            revision,
            is_new,
            entry,
        }))
    }

    fn vouches(&self) -> bool {
        true
    }

    fn unread(&self) -> &[(BString, String)] {
        &self.unread
    }

    fn owner_names(&mut self, users: &[u32], groups: &[u32]) -> Result<OwnerNames, SourceError> {
        let limited = |ids: &[u32]| ids.iter().copied().take(wire::MAX_OWNERS).collect::<Vec<u32>>();
        let users = limited(users);
        let groups = limited(groups);
        let id = self.send(Request::Owners {
            users: users.clone(),
            groups: groups.clone(),
        })?;
        self.flush()?;

        // The server answers with one name for each ID, in order. An empty name means that it knows none.
        let with_names = |ids: Vec<u32>, names: Vec<BString>| {
            ids.into_iter()
                .zip(names)
                .filter(|(_, name)| !name.is_empty())
                .collect()
        };
        match self.reply(id)? {
            Reply::Owners {
                users: user_names,
                groups: group_names,
            } => Ok(OwnerNames {
                users: with_names(users, user_names),
                groups: with_names(groups, group_names),
            }),
            Reply::Error { code, text } => Err(self.params.server_error(code, &text)),
            _ => Err(self.broken("an unexpected reply to a request for owner names")),
        }
    }

    fn was_disconnected(&self) -> bool {
        self.params.disconnected.get()
    }

    fn fetch(&mut self, root: &Path, wanted: &[&Entry], deliver: &mut Deliver<'_>) -> Result<(), SourceError> {
        self.fetch_whole(
            root,
            FileList::new(wanted.len(), &|number| wanted[number].as_ref()),
            deliver,
        )
    }

    fn fetch_templates(
        &mut self,
        root: &Path,
        wanted: &[&Entry],
        deliver: &mut Deliver<'_>,
    ) -> Result<(), SourceError> {
        let mut lacking = Vec::new();
        for &entry in wanted {
            match Key::of_template(entry).and_then(|key| self.guesses.as_mut()?.content(&key)) {
                Some(mut content) => deliver(entry, Ok(&mut content))?,
                None => lacking.push(entry),
            }
        }

        let mut received = Vec::new();
        let fetched = self.fetch(
            root,
            &lacking,
            &mut |entry, content| match (Key::of_template(entry), content) {
                (Some(key), Ok(reader)) => {
                    let mut text = Vec::new();
                    if let Err(error) = reader.read_to_end(&mut text) {
                        return deliver(entry, Err(error.into()));
                    }
                    deliver(entry, Ok(&mut text.as_slice()))?;
                    received.push((key, text));
                    Ok(())
                }
                (_, content) => deliver(entry, content),
            },
        );
        if let Some(guesses) = &mut self.guesses {
            for (key, text) in received {
                guesses.add(key, &text);
            }
        }
        fetched
    }

    fn fetch_over(
        &mut self,
        root: &Path,
        wanted: FileList<'_>,
        basis_files: &mut BasisFiles<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), SourceError> {
        self.fetch_with(root, wanted, basis_files, deliver)
    }
}
