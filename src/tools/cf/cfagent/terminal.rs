//! Where the messages and events of a run go: standard output, standard error, the system log, the report.

use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bstr::ByteSlice;
use nix::syslog::Facility;
use serde::Serialize;

use super::recorder::Recorder;
use super::streams::{Stream, Streams};
use dsau_agent::event::{ActionFinding, PromiseEvent, What};
use dsau_agent::report::ListingObserver;
use dsau_agent::report::PolicyFile;
use dsau_agent::{Event, Sink};
use dsau_master::calls::events::{AgentEvent, ReportedChange};
use dsau_policy::Phase;

/// The most bytes of a diff in one event. cfservd passes the events on to cfrun, and reads only lines of a limited length whole. A piece
/// of this size fits into such a line even after it has been escaped for JSON.
const DIFF_PIECE: usize = 8 * 1024;

/// How long a signal waits for the batch of files that is being installed and reported.
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Values of `SyslogFacility`.
static FACILITIES: &[(&str, Facility)] = &[
    ("LOG_USER", Facility::LOG_USER),
    ("LOG_DAEMON", Facility::LOG_DAEMON),
    ("LOG_LOCAL0", Facility::LOG_LOCAL0),
    ("LOG_LOCAL1", Facility::LOG_LOCAL1),
    ("LOG_LOCAL2", Facility::LOG_LOCAL2),
    ("LOG_LOCAL3", Facility::LOG_LOCAL3),
    ("LOG_LOCAL4", Facility::LOG_LOCAL4),
    ("LOG_LOCAL5", Facility::LOG_LOCAL5),
    ("LOG_LOCAL6", Facility::LOG_LOCAL6),
    ("LOG_LOCAL7", Facility::LOG_LOCAL7),
];

/// The [`Sink`] of a run. Clones share their streams.
#[derive(Clone)]
pub(super) struct Terminal {
    /// `--json`: standard output has only the events, so all messages go to standard error.
    json: bool,
    /// The current promise, for the message when a signal ends the run.
    doing: Arc<Mutex<String>>,
    /// Locked while a line is written, so that a signal cannot cut it.
    streams: Arc<Mutex<Streams>>,
    /// Notified when lines are no longer held.
    released: Arc<Condvar>,
    facility: Facility,
    /// The number of the signal that arrived last: SIGUSR1 (start debugging) or SIGUSR2 (stop debugging). 0 if neither has arrived.
    debugging: Arc<AtomicI32>,
    /// Collects what the run does, for its report.
    recorder: Option<Arc<Mutex<Recorder>>>,
}

impl Terminal {
    /// `recorder`: gets the events of the run.
    pub fn new(json: bool, recorder: Option<Arc<Mutex<Recorder>>>) -> Self {
        Terminal {
            json,
            doing: Arc::new(Mutex::new(String::from("cfagent"))),
            streams: Arc::new(Mutex::new(Streams::new())),
            released: Arc::default(),
            facility: Facility::LOG_USER,
            debugging: Arc::default(),
            recorder,
        }
    }

    fn record(&self, note: impl FnOnce(&mut Recorder)) {
        if let Some(Ok(mut recorder)) = self.recorder.as_ref().map(|recorder| recorder.lock()) {
            note(&mut recorder);
        }
    }

    fn streams(&self) -> MutexGuard<'_, Streams> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_debugging(&self, signal: i32) {
        self.debugging.store(signal, Ordering::Relaxed);
    }

    /// Ends the process because of a signal. `messages` gets the current action, and returns the last lines of the run.
    pub fn exit(&self, signal: &str, status: u8, messages: impl FnOnce(&str) -> Vec<String>) -> ! {
        let what = self.doing.lock().map_or_default(|doing| doing.clone());
        // The streams stay locked, so that the other thread begins no further line or batch.
        let (mut streams, _) = self
            .released
            .wait_timeout_while(self.streams(), BATCH_TIMEOUT, |streams| streams.is_holding())
            .unwrap_or_else(PoisonError::into_inner);
        streams.hold(false);

        for line in messages(&what) {
            streams.line(self.message_stream(), line.as_bytes());
        }
        if self.json {
            let event = serde_json::json!({ "event": "signal", "signal": signal, "doing": what });
            streams.line(Stream::Output, event.to_string().as_bytes());
        }
        std::process::exit(status.into())
    }

    fn message_stream(&self) -> Stream {
        if self.json { Stream::Error } else { Stream::Output }
    }

    /// An event as one line of JSON.
    fn json(&self, event: &impl Serialize) {
        if let Ok(line) = serde_json::to_vec(event) {
            self.streams().line(Stream::Output, &line);
        }
    }
}

impl Sink for Terminal {
    fn out(&mut self, line: &[u8]) {
        self.record(|recorder| recorder.line(line));
        self.streams().line(self.message_stream(), line);
    }

    fn err(&mut self, line: &[u8]) {
        self.record(|recorder| recorder.line(line));
        self.streams().line(Stream::Error, line);
    }

    fn hold(&mut self, is_holding: bool) {
        self.streams().hold(is_holding);
        self.released.notify_all();
    }

    fn syslog(&mut self, priority: &str, line: &str) {
        use nix::syslog::{Priority, Severity};
        let severity = match priority {
            "LOG_EMERG" => Severity::LOG_EMERG,
            "LOG_ALERT" => Severity::LOG_ALERT,
            "LOG_CRIT" => Severity::LOG_CRIT,
            "LOG_WARNING" => Severity::LOG_WARNING,
            "LOG_NOTICE" => Severity::LOG_NOTICE,
            "LOG_INFO" => Severity::LOG_INFO,
            _ => Severity::LOG_ERR,
        };
        let _ = nix::syslog::syslog(Priority::new(severity, self.facility), line);
    }

    fn debugging(&self) -> Option<bool> {
        match self.debugging.load(Ordering::Relaxed) {
            0 => None,
            signal => Some(signal == signal_hook::consts::SIGUSR1),
        }
    }

    fn facility(&mut self, name: &str) -> bool {
        let known = FACILITIES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        if let Some((_, facility)) = known {
            self.facility = *facility;
        }
        known.is_some()
    }

    fn doing(&mut self, what: &str) {
        if let Ok(mut doing) = self.doing.lock() {
            what.clone_into(&mut doing);
        }
    }

    fn listens(&self) -> bool {
        self.json || self.recorder.is_some()
    }

    fn wants_digests(&self) -> bool {
        self.json
    }

    fn event(&mut self, event: &Event) {
        self.record(|recorder| recorder.event(event));
        if self.json {
            self.json(event);
        }
    }

    fn before_locks(&mut self) -> std::io::Result<()> {
        let mut result = Ok(());
        self.record(|recorder| result = recorder.before_locks());
        result
    }

    fn dependent(&mut self, promise: &PromiseEvent, is_locked: bool) {
        self.record(|recorder| recorder.dependent(promise, is_locked));
    }

    fn finding(&mut self, finding: &ActionFinding) {
        self.record(|recorder| recorder.finding(finding));
    }

    fn shown_change(&mut self, finding: &ActionFinding) {
        if !self.json {
            return;
        }
        let What::Change(change) = &finding.what else {
            return;
        };

        let private = change.private;
        // `json!` sorts the keys alphabetically, which is the order in which earlier versions print them.
        let print = |event: AgentEvent| self.json(&serde_json::json!(event));
        print(AgentEvent::Change(ReportedChange {
            phase: if finding.in_update_phase { "update" } else { "main" }.into(),
            action: finding.action.into(),
            object: finding.object.clone(),
            kind: change.kind.name().into(),
            text: change.to_string(),
            may_follow: change.may_follow,
            first: change.is_first,
            private,
        }));

        // The diff follows in events of at most `DIFF_PIECE` bytes.
        let text = bstr::join("\n", &change.diff);
        let mut rest = &*text.to_str_lossy();
        while !rest.is_empty() {
            let (piece, later) = rest.split_at(rest.floor_char_boundary(DIFF_PIECE));
            let text = piece.into();
            print(AgentEvent::Diff { private, text });
            rest = later;
        }
    }

    fn policy_files(&mut self, phase: Phase, files: &[PolicyFile]) {
        self.record(|recorder| recorder.policy_files(phase, files));
    }

    fn listing_observer(&self) -> Option<ListingObserver> {
        let terminal = self.recorder.is_some().then(|| self.clone())?;
        Some(Box::new(move |listing| {
            terminal.record(|recorder| recorder.listing(listing))
        }))
    }
}
