//! Turns the journal entries that one host sends into lines of its day files, and keeps the host's state up to date.
//!
//! A *gap* is a run of entries that left the host's journal before they were collected. A *relay* is a host that also receives
//! syslog messages from *devices*, each of which gets a log of its own.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::ControlFlow;

use bstr::ByteSlice;
use jiff::{SignedDuration, Timestamp};

use crate::cursor::{self, Sequence, Verdict};
use crate::export::{Entry, Field};
use crate::report::{Report, printable};
use crate::source::{MAX_NAMESPACES, is_valid_namespace};
use crate::store::{DAY_SECONDS, Gap, HostEntry, OWN_LOG, Writer, day_of, is_valid_name};
use crate::{Error, record};
use dsau_base::hosts::HostName;

/// The most devices that get a directory below one relay. The messages of further devices stay in the relay's log.
const MAX_DEVICES: usize = 1000;
/// Losses of text lines that the state keeps.
const MAX_TEXT_LOSSES: usize = 5;

pub struct Ingest<'a> {
    host: &'a HostEntry,
    pub writer: Writer,
    /// By namespace; the main journal has the empty name.
    sequences: HashMap<String, Sequence>,
    /// The host's clock in seconds at the login.
    login: i64,
    /// The number of missing entries that still need a warning. The first gap gets its warning at once, and changes `None` to `Some(0)`.
    /// Later gaps are added up here, and get one warning from [`Ingest::summarize_gaps`].
    unreported: Option<u64>,
    /// Set if the host's cursor was lost: the time of the last stored entry, in microseconds. Entries up to that time are not stored again.
    stored_until: Option<i64>,
    line: Vec<u8>,
    /// Bytes appended since the caller reset it.
    pub written: u64,
}

impl<'a> Ingest<'a> {
    pub fn new(host: &'a HostEntry, writer: Writer) -> Self {
        let stored_until = if writer.state.cursor.is_none() {
            writer.state.newest
        } else {
            None
        };
        Ingest {
            host,
            stored_until,
            writer,
            sequences: HashMap::new(),
            login: 0,
            unreported: None,
            line: Vec::new(),
            written: 0,
        }
    }

    /// Stores an entry. `collected` has the short names of all collected hosts, which no device may have. On `Break`, the caller must
    /// commit and connect again.
    pub fn add(
        &mut self,
        entry: &Entry,
        now: Timestamp,
        collected: &HashSet<String>,
    ) -> Result<ControlFlow<()>, Error> {
        let cursor = entry.get(Field::Cursor).to_str().ok();
        let Some(cursor) = cursor.filter(|cursor| cursor::is_valid(cursor)) else {
            self.handle_status(entry, now);
            return Ok(ControlFlow::Continue(()));
        };

        let state = &self.writer.state;

        let time = entry
            .number(Field::Time)
            .map(Timestamp::from_microsecond)
            .and_then(Result::ok)
            .unwrap_or(now);
        let namespace = entry.get(Field::Namespace).to_str_lossy();
        let is_text = !entry.get(Field::Text).is_empty();
        // The cursor of the last stored entry from the same journal.
        let last = match &*namespace {
            "" => state.cursor.as_deref(),
            name if is_valid_namespace(name) => state.namespaces.get(name).map(String::as_str),
            _ => return Ok(ControlFlow::Continue(())),
        };
        // After the cursor was lost, the host sends old entries again. Without a cursor to compare, they are recognized by their time.
        let has_no_cursor = last.is_none() || is_text;
        let is_stored = self.stored_until.is_some_and(|until| time.as_microsecond() <= until);
        if has_no_cursor && is_stored {
            return Ok(ControlFlow::Continue(()));
        }

        // Choose the day file. `corrected` is the entry's time by the server's clock, which is used if the host's clock is far off.
        let corrected = time.checked_sub(SignedDuration::from_secs(state.clock_offset));
        let corrected = corrected.unwrap_or(now).clamp(Timestamp::UNIX_EPOCH, now);
        let is_clock_wrong = state.clock_offset.saturating_abs() > DAY_SECONDS;
        let filed_at = if is_clock_wrong { corrected } else { time.min(now) };
        let day = day_of(filed_at.max(Timestamp::UNIX_EPOCH));

        // Look for a duplicate or a gap. Lines of text logs have no sequence numbers.
        let sequence = self.sequences.entry(namespace.to_string()).or_default();
        let verdict = if is_text {
            Verdict::Store
        } else {
            let is_live = time.as_second() >= self.login;
            match sequence.judge(last, cursor, is_live) {
                // What the journal had lost before collection began is not reported.
                Verdict::Gap(Some(_)) if state.began.is_some_and(|began| time.as_second() < began) => Verdict::Store,
                verdict => verdict,
            }
        };
        // A host that keeps inventing namespaces must not use up the memory.
        if self.sequences.len() > 2 * MAX_NAMESPACES {
            self.sequences.clear();
            return Ok(ControlFlow::Break(()));
        }

        // Write the line, after a warning if there is a gap before it.
        let device = self.device(entry, collected);
        let log = device.as_deref().unwrap_or(OWN_LOG);
        let name = device.as_deref().unwrap_or(&self.host.name);
        self.line.clear();
        match verdict {
            Verdict::Duplicate => return Ok(ControlFlow::Continue(())),
            Verdict::Reconnect => return Ok(ControlFlow::Break(())),
            Verdict::Gap(Some(count)) if self.unreported.is_some() => {
                self.unreported = self.unreported.map(|before| before.saturating_add(count));
            }
            Verdict::Gap(count) => {
                self.unreported.get_or_insert(0);
                let message = gap_message(&self.host.name, count);
                log::warn!("{message}");
                record::encode_warning(time, name, &message, &mut self.line);
            }
            Verdict::Store => {}
        }

        record::encode(entry, time, name, &mut self.line);
        self.writer.append(log, day, &self.line)?;
        self.written += self.line.len() as u64;

        // Record in the host's state how far collection has got, and what was lost.
        let state = &mut self.writer.state;
        if namespace.is_empty() {
            cursor.clone_into(state.cursor.get_or_insert_default());
        } else {
            set_namespace_cursor(&mut state.namespaces, &namespace, cursor);
        }
        if is_text && !entry.get(Field::Loss).is_empty() {
            let message = printable(&entry.get(Field::Message).to_str_lossy());
            state.text_losses.retain(|(_, known)| *known != message);
            state.text_losses.insert(0, (now.as_second(), message));
            state.text_losses.truncate(MAX_TEXT_LOSSES);
        }

        state.newest = Some(time.as_microsecond());
        state.delay = now.as_second() - corrected.as_second();
        if let Verdict::Gap(count) = verdict {
            add_gap(&mut state.missing, count, now);
        }
        // This is journald's own message that its rate limit has dropped messages.
        if entry.get(Field::Transport) == b"driver"
            && let Some(count) = entry.number(Field::Dropped)
        {
            add_gap(&mut state.suppressed, Some(count), corrected);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Handles an entry without a cursor: the host's greeting with its clock, or its report of problems.
    fn handle_status(&mut self, entry: &Entry, now: Timestamp) {
        let state = &mut self.writer.state;
        if let Some(clock) = entry.number::<i64>(Field::Clock) {
            self.login = clock;
            state.clock_offset = clock.saturating_sub(now.as_second());
            state.connected = true;
            state.error = None;
            state.report = None;
            if state.newest.is_none() {
                state.began = Some(clock);
            }
        }
        if !entry.get(Field::Report).is_empty() {
            state.report = Some(Report::parse(entry.get(Field::Message)));
        }
    }

    /// Writes the warning for the gaps after the first one. Returns whether there were any.
    pub fn summarize_gaps(&mut self) -> Result<bool, Error> {
        let Some(count) = self.unreported.take().filter(|count| *count > 0) else {
            return Ok(false);
        };
        let time = self.writer.state.newest.map(Timestamp::from_microsecond);
        let time = time.and_then(Result::ok).unwrap_or(Timestamp::UNIX_EPOCH);
        let message = gap_message(&self.host.name, Some(count));
        log::warn!("{message}");
        self.line.clear();
        record::encode_warning(time, &self.host.name, &message, &mut self.line);
        // The warning belongs in the current file. The writer puts lines of any earlier day there, so the earliest day is passed.
        self.writer.append(OWN_LOG, day_of(Timestamp::UNIX_EPOCH), &self.line)?;
        Ok(true)
    }

    /// The device that an entry is filed under. Only root or the syslog daemon of a relay can name one.
    fn device(&self, entry: &Entry, collected: &HashSet<String>) -> Option<String> {
        let is_trusted = entry.get(Field::Uid) == b"0" || entry.get(Field::Unit) == b"rsyslog.service";
        if !self.host.relay || !is_trusted || entry.get(Field::Device).is_empty() {
            return None;
        }
        let name = entry.get(Field::Device).to_str().ok()?.to_ascii_lowercase();
        let logs = &self.writer.state.logs;
        // The device's directory is next to the relay's own files, so it must not have the name of such a file.
        let is_file = name == "state" || [".new", ".log", ".gz"].iter().any(|end| name.ends_with(end));
        let is_free = is_valid_name(&name) && !is_file && !collected.contains(HostName::new(&name).short());
        let is_within_limit = logs.len() <= MAX_DEVICES || logs.contains_key(&name);
        (is_free && is_within_limit).then_some(name)
    }
}

/// Saves the cursor of a namespace. If there would be more than [`MAX_NAMESPACES`], the namespace with the oldest last entry is forgotten.
fn set_namespace_cursor(cursors: &mut BTreeMap<String, String>, namespace: &str, cursor: &str) {
    if cursors.len() >= MAX_NAMESPACES && !cursors.contains_key(namespace) {
        let oldest = cursors
            .iter()
            .min_by_key(|(_, cursor)| cursor::time(cursor))
            .map_or_default(|(name, _)| name.clone());
        cursors.remove(&oldest);
    }
    cursors.insert(namespace.to_string(), cursor.to_string());
}

/// Records a loss of `entries` in `gap`. If the loss that is recorded there is less than a day older, the two counts are added up.
fn add_gap(gap: &mut Option<Gap>, entries: Option<u64>, time: Timestamp) {
    let noticed = time.as_second();
    let recent = gap.filter(|gap| noticed - gap.noticed < DAY_SECONDS);
    let entries = match (recent.and_then(|gap| gap.entries), entries) {
        (Some(before), Some(now)) => Some(before.saturating_add(now)),
        (before, now) => before.or(now),
    };
    *gap = Some(Gap { noticed, entries });
}

fn gap_message(host: &str, count: Option<u64>) -> String {
    match count {
        Some(1) => format!("1 entry from {host} is missing: it was removed from the journal before it was collected"),
        Some(count) => {
            format!(
                "{count} entries from {host} are missing: they were removed from the journal before they were collected"
            )
        }
        None => format!("entries from {host} may be missing: its journal no longer has the last collected entry"),
    }
}
