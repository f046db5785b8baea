//! The host's end of a connection from the log server. It merges three kinds of input by time into one stream in the Journal Export
//! Format: the main journal, the journals of systemd's *namespaces*, and the [`spool`], which has the lines of text logs.
//!
//! A *cursor* names an entry of a journal. The server saves the last cursor that it got, and sends it back at its next login, so that the
//! stream continues there. The cursor of the main journal is combined with the position in the spool.
//!
//! | what | from the server | to the server |
//! |---|---|---|
//! | main journal and spool | one cursor, `JOURNAL;p=SPOOL`, as the command | entries with such cursors; `CLOG_TEXT` marks the spool's |
//! | namespaces | their cursors, as a JSON object on standard input | entries with `CLOG_NAMESPACE` and their own cursors |
//! | [`Report`] | | entries without a cursor: the greeting, and one after each change |
//!
//! This stream never changes, so logs are collected between different releases.

mod journal;
mod journald;

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use nix::poll::{PollFd, PollFlags, poll};

use crate::cursor::{is_valid, split};
use crate::export::{Field, put};
use crate::report::Report;
use crate::spool::{self, Position};
use dsau_base::sys::Paths;
use dsau_base::text::error_text;
use journal::Journal;
use journald::Journals;

/// The most namespaces that are followed. With this many cursors, the server's request on standard input still fits into a pipe.
pub(crate) const MAX_NAMESPACES: usize = 64;
const MAX_REQUEST: u64 = 64 << 10;
/// The journal's part of a cursor before any entry of it has been sent.
const NO_ENTRY: &str = "s=0";
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// An entry that is older than this many microseconds is backlog. Before it is sent, the other journals get up to `PATIENCE` to deliver
/// even older entries.
const BACKLOG_AGE: i64 = 10_000_000;
const PATIENCE: Duration = Duration::from_secs(1);
/// The time after which the failed journalctl of a namespace is started again.
const RETRY_DELAY: Duration = Duration::from_secs(30);

pub(crate) fn is_valid_namespace(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:@".contains(&byte);
    (1..=222).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// What keeps the logs of this host from arriving, as far as the host can tell.
pub fn report(paths: &Paths) -> Report {
    report_with(paths, Journals::inspect(paths).problems)
}

fn report_with(paths: &Paths, problems: Vec<String>) -> Report {
    let tail = crate::tail::status::read(paths);
    Report::new(tail.text_logs, [problems, tail.problems].concat())
}

/// Where an entry comes from. Entries of the same time are sent in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Spool,
    MainJournal,
    /// The index in [`Source::namespaces`].
    Namespace(usize),
}

/// A journal namespace that this connection follows.
struct Namespace {
    /// `None`: journalctl could not be started.
    journal: Option<Journal>,
    /// When journalctl was last started, or was to be started.
    started: Instant,
    /// The cursor of the last entry of this namespace that this connection has sent.
    sent: Option<String>,
}

/// The state of one connection.
struct Source<'a, W: Write> {
    paths: &'a Paths,
    out: io::BufWriter<W>,
    main: Journal,
    /// How far the main journal has been sent. This is the first part of the combined cursor.
    cursor: String,
    /// How far the spool has been sent. This is the second part of the combined cursor.
    position: Option<Position>,
    /// The server's saved cursor for each namespace.
    requested: BTreeMap<String, String>,
    namespaces: BTreeMap<String, Namespace>,
    spool: spool::Reader,
    /// The lines that have been read from the spool and not sent yet.
    lines: VecDeque<spool::Line>,
    spool_error: Option<String>,
    /// The last report that was sent.
    report: Option<Report>,
}

/// Sends the logs from `cursor` on until the output is closed. `cursor` can be `start`.
pub fn serve(paths: &Paths, cursor: &str, input: impl Read, output: impl Write + AsFd) -> io::Result<()> {
    if !is_valid(cursor) {
        return Err(io::Error::other("invalid cursor"));
    }

    let mut request = Vec::new();
    input.take(MAX_REQUEST).read_to_end(&mut request)?;
    let requested = serde_json::from_slice(&request).unwrap_or_default();
    let (cursor, position) = split(if cursor == "start" { NO_ENTRY } else { cursor });
    let position = position.and_then(Position::parse);
    let mut source = Source {
        paths,
        out: io::BufWriter::with_capacity(64 << 10, output),
        main: Journal::follow(paths, None, (cursor != NO_ENTRY).then_some(cursor))?,
        cursor: cursor.to_string(),
        position,
        requested,
        namespaces: BTreeMap::new(),
        spool: spool::Reader::new(&paths.at(spool::DIR), position),
        lines: VecDeque::new(),
        spool_error: None,
        report: None,
    };
    match source.run() {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

impl<W: Write + AsFd> Source<'_, W> {
    fn run(&mut self) -> io::Result<()> {
        let mut next_report = Instant::now();
        let mut noted_position = None;
        let first_directory = journald::place(self.paths);
        loop {
            // Take more lines from the spool. Its errors are reported to the server, and do not end the connection.
            let mut spool_result = Ok(());
            let mut has_new_lines = false;
            if self.lines.is_empty() {
                spool_result = self.spool.read().map(|lines| self.lines = lines.into());
                has_new_lines = !self.lines.is_empty();
            }

            // Report regularly. If a problem was reported and new lines have come, report at once: the server must learn that the problem
            // is over before it gets the lines.
            let has_problems = self.report.as_ref().is_some_and(|report| !report.problems.is_empty());
            if Instant::now() >= next_report || (has_new_lines && has_problems) {
                self.inspect()?;
                if journald::place(self.paths).is_some_and(|current| first_directory != Some(current)) {
                    // The journal's directory has been replaced. End the connection: the next login starts a new journalctl.
                    return Ok(());
                }
                next_report = Instant::now() + REPORT_INTERVAL;
            }

            let has_more = self.send_some()?;
            self.out.flush()?;
            // Tell the writer of the spool how far it has been sent.
            if let Some(position) = self.position
                && noted_position != Some(position)
            {
                let written = self.spool.note_sent(position);
                noted_position = written.is_ok().then_some(position);
                spool_result = spool_result.and(written);
            }
            self.spool_error = spool_result.err().as_ref().map(error_text);
            if self.main.has_ended {
                // journalctl has ended. Its message, if it had one, is on standard error.
                return Ok(());
            }

            if !has_more {
                // Without requested events, poll(2) reports only that the server has closed the connection.
                let mut output = [PollFd::new(self.out.get_ref().as_fd(), PollFlags::empty())];
                if poll(&mut output, 0u8) == Ok(1) {
                    return Ok(());
                }
                std::thread::park_timeout(POLL_INTERVAL);
            }
        }
    }

    /// Follows new namespaces, and sends the report if it has changed. The first report is the greeting, and also has the host's clock.
    fn inspect(&mut self) -> io::Result<()> {
        let Journals {
            namespaces,
            mut problems,
        } = Journals::inspect(self.paths);
        self.namespaces.retain(|name, _| namespaces.contains(name));
        for name in namespaces {
            let known = self.namespaces.get(&name);
            let has_failed = known.is_some_and(|known| known.journal.as_ref().is_none_or(|journal| journal.has_ended));
            if has_failed {
                problems.push(format!("journalctl cannot read the journal namespace {name}"));
            }
            // Start journalctl for a new namespace, or again some time after a failure. It continues at what this connection has sent, or
            // else at the server's cursor.
            if known.is_none_or(|known| has_failed && known.started.elapsed() > RETRY_DELAY) {
                let sent = known.and_then(|known| known.sent.clone());
                let cursor = sent
                    .as_ref()
                    .or(self.requested.get(&name))
                    .filter(|cursor| is_valid(cursor));
                let journal = Journal::follow(self.paths, Some(&name), cursor.map(String::as_str)).ok();
                let started = Instant::now();
                self.namespaces.insert(name, Namespace { journal, started, sent });
            }
        }

        problems.extend(self.main.hang(self.paths, None));
        for (name, namespace) in &mut self.namespaces {
            problems.extend(
                namespace
                    .journal
                    .as_mut()
                    .and_then(|journal| journal.hang(self.paths, Some(name))),
            );
        }

        let unusable = |error| format!("cannot use {}: {error}", spool::DIR);
        problems.extend(self.spool_error.as_ref().map(unusable));
        let report = report_with(self.paths, problems);
        if self.report.as_ref() != Some(&report) {
            // The line feed ends whatever a login script has printed.
            let mut entry = b"\n".to_vec();
            if self.report.is_none() {
                put(
                    Field::Clock,
                    Timestamp::now().as_second().to_string().as_bytes(),
                    &mut entry,
                );
            }

            put(Field::Report, b"1", &mut entry);
            put(Field::Message, &report.to_json(), &mut entry);
            entry.push(b'\n');
            self.out.write_all(&entry)?;
            self.out.flush()?;
            self.report = Some(report);
        }
        Ok(())
    }

    /// The time and origin of the oldest entry at hand.
    fn oldest(&mut self, patience: Duration) -> Option<(i64, Origin)> {
        let first_time = |journal: &mut Journal| {
            journal.fill(patience);
            journal.items.front().map(|item| item.time)
        };
        let main = first_time(&mut self.main).map(|time| (time, Origin::MainJournal));
        let namespace = self
            .namespaces
            .values_mut()
            .enumerate()
            .filter_map(|(index, namespace)| Some((first_time(namespace.journal.as_mut()?)?, Origin::Namespace(index))))
            .min();
        let spool = self.lines.front().map(|line| (line.time, Origin::Spool));
        [main, namespace, spool].into_iter().flatten().min()
    }

    /// Sends entries, oldest first, so that a backlog is filed under the right days. Returns whether there may be more.
    fn send_some(&mut self) -> io::Result<bool> {
        let backlog = Timestamp::now().as_microsecond() - BACKLOG_AGE;
        for _ in 0..1000 {
            // A fresh entry is sent at once. Before an entry of the backlog, wait for journals that may have even older entries.
            let oldest = match self.oldest(Duration::ZERO) {
                Some((time, _)) if time < backlog => self.oldest(PATIENCE),
                oldest => oldest,
            };
            match oldest {
                None => return Ok(false),
                Some((_, Origin::MainJournal)) => {
                    if let Some(item) = self.main.items.pop_front() {
                        self.cursor = item.cursor;
                        self.send("", &item.fields)?;
                    }
                }
                Some((_, Origin::Namespace(index))) => self.send_from_namespace(index)?,
                Some((_, Origin::Spool)) => {
                    if let Some(line) = self.lines.pop_front() {
                        self.position = Some(line.end);
                        self.send("CLOG_TEXT=1\n", &line.fields)?;
                    }
                    // The caller must read on in the spool, whose next line may be older than the other entries.
                    if self.lines.is_empty() {
                        break;
                    }
                }
            }
        }
        Ok(true)
    }

    /// Sends an entry of the main journal or the spool, with the combined cursor. `marker` is a line to put first, and is empty for an
    /// entry of the journal.
    fn send(&mut self, marker: &str, fields: &[u8]) -> io::Result<()> {
        write!(self.out, "{marker}__CURSOR={}", self.cursor)?;
        if let Some(position) = self.position {
            write!(self.out, ";p={position}")?;
        }
        self.out.write_all(b"\n")?;
        self.out.write_all(fields)
    }

    /// Sends the next entry of a namespace. A restarted journalctl begins with the entry that was sent last, which is not sent again.
    fn send_from_namespace(&mut self, index: usize) -> io::Result<()> {
        if let Some((name, namespace)) = self.namespaces.iter_mut().nth(index)
            && let Some(item) = namespace.journal.as_mut().and_then(|journal| journal.items.pop_front())
            && namespace.sent.as_ref() != Some(&item.cursor)
        {
            writeln!(self.out, "CLOG_NAMESPACE={name}\n__CURSOR={}", item.cursor)?;
            self.out.write_all(&item.fields)?;
            namespace.sent = Some(item.cursor);
        }
        Ok(())
    }
}
