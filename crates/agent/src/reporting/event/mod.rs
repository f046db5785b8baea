//! The events of `cfagent --json`: one for each promise, one for each error in the policy, one at the end. Their fields are
//! described in cfagent(8), "Events".
//!
//! Text is UTF-8, with other bytes replaced. A name with such bytes is repeated in hexadecimal, in the field with `_hex`
//! behind its name.

mod finding;

use std::time::Duration;

use bstr::{BString, ByteSlice};
use serde::{Serialize, Serializer};

use super::level::Level;
use super::outcome::PromiseOutcome;
use dsau_policy::PolicyError;
use dsau_transfer::state::RunSummary;

pub use finding::{ActionFinding, Change, ChangeKind, What, program_of};

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub enum Event {
    Promise(Box<PromiseEvent>),
    Error(PolicyFault),
    Warning(PolicyFault),
    Summary(SummaryEvent),
}

/// The result of one promise. "It" in the comments on the fields is that promise.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct PromiseEvent {
    /// `update` or `main`.
    pub phase: &'static str,
    /// The word in `actionsequence`, or `alerts`.
    pub action: &'static str,
    pub file: String,
    pub line: u32,
    /// In bytes, from 1.
    pub column: u32,
    #[serde(flatten)]
    pub promiser: Promiser,
    /// A second value, such as the destination of a copy.
    #[serde(flatten)]
    pub other: Other,
    pub class: String,
    /// `kept`, `repaired`, `failed`, `skipped`.
    pub outcome: PromiseOutcome,
    /// Why it failed or was skipped, in one sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Its errors, up to a limit.
    #[serde(skip)]
    pub errors: Vec<String>,
    /// The name of its lock, which tells it from other promises.
    #[serde(skip)]
    pub key: String,
    /// The promiser before its variables are expanded.
    #[serde(skip)]
    pub written: String,
    /// It was skipped before it began, which leaves its lock as it was.
    #[serde(skip)]
    pub is_passed_over: bool,
    /// It was skipped because of its lock (`IfElapsed`).
    #[serde(skip)]
    pub locked: bool,
    /// Only for a promise with more than one object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objects: Option<ObjectCounts>,
    /// If one content changed or would change: its old digest; none for a new file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// If more than one content changed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ContentChange>,
    /// Changes and messages beyond [`PromiseLog::MAX_ENTRIES`].
    #[serde(skip_serializing_if = "is_zero")]
    pub left_out: u64,
    /// Without the prefix.
    pub messages: Vec<String>,
    pub seconds: f64,
    /// Nothing was changed; the rest says what would have been.
    pub dry: bool,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Defines a type that serializes a name as two fields: as text, and in hexadecimal if it is not UTF-8.
macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $text:ident, $hex:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
        pub struct $type {
            #[serde(skip_serializing_if = "Option::is_none")]
            pub $text: Option<String>,
            /// Only for bytes that are not UTF-8.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub $hex: Option<String>,
        }

        impl $type {
            pub fn of(bytes: &[u8]) -> Self {
                $type { $text: Some(bytes.to_str_lossy().into_owned()), $hex: hex_of(bytes) }
            }
        }
    };
}

name!(Promiser, promiser, promiser_hex);
name!(Other, other, other_hex);
name!(ChangedPath, path, path_hex);

fn hex_of(bytes: &[u8]) -> Option<String> {
    let digits = || bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    std::str::from_utf8(bytes).is_err().then(digits)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    pub fn of(content: &[u8]) -> Digest {
        Digest(*blake3::hash(content).as_bytes())
    }
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "blake3:{}", blake3::Hash::from_bytes(self.0).to_hex())
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ContentChange {
    #[serde(flatten)]
    pub path: ChangedPath,
    /// None for a new file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Digest>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Digest>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ObjectCounts {
    pub kept: u64,
    pub repaired: u64,
    pub failed: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PolicyFault {
    pub file: String,
    pub line: u32,
    /// In bytes, from 1.
    pub column: u32,
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl From<&PolicyError> for PolicyFault {
    fn from(error: &PolicyError) -> PolicyFault {
        PolicyFault {
            file: error.pos.file.to_string(),
            line: error.pos.line,
            column: error.pos.col,
            message: error.message.clone(),
            hint: error.hint.clone(),
        }
    }
}

/// The last event. A run that a signal ended has none.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SummaryEvent {
    /// `cfinputs_version` of the policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    pub status: u8,
    pub promises: u64,
    pub kept: u64,
    pub repaired: u64,
    pub failed: u64,
    pub skipped: u64,
    /// The number of errors in the policy.
    pub errors: u64,
    pub seconds: f64,
    pub dry: bool,
}

impl SummaryEvent {
    pub fn of(run: &RunSummary, errors: u64) -> SummaryEvent {
        SummaryEvent {
            version: run.version.clone(),
            status: run.status,
            promises: run.promises(),
            kept: run.kept,
            repaired: run.repaired,
            failed: run.failed,
            skipped: run.skipped,
            errors,
            seconds: seconds(Duration::from_millis(run.millis)),
            dry: run.dry,
        }
    }
}

/// Rounded to microseconds.
pub fn seconds(took: Duration) -> f64 {
    (took.as_secs_f64() * 1e6).round() / 1e6
}

/// Messages and changes since a promise was begun. Collected only if somebody reads events.
#[derive(Clone, Debug, Default)]
pub struct PromiseLog {
    lines: Vec<BString>,
    changes: Vec<ContentChange>,
    left_out: u64,
    /// The error messages. The first one is given as the reason why a promise has failed or was skipped.
    errors: Vec<String>,
    /// The last verbose message, which is the reason if there is no error.
    last: Option<BString>,
}

impl PromiseLog {
    /// Messages and changes that are kept for one promise.
    const MAX_ENTRIES: usize = 100;
    /// Bytes that are kept of a message.
    const MAX_LENGTH: usize = 1024;

    pub(crate) fn message(&mut self, level: Level, text: &[u8], shown: bool) {
        let text = text.trim();
        let text = BString::from(&text[..text.len().min(PromiseLog::MAX_LENGTH)]);
        if level == Level::Error && self.errors.len() < PromiseLog::MAX_ENTRIES {
            self.errors.push(text.to_string());
        }
        if level == Level::Verbose {
            self.last = Some(text.clone());
        }

        if shown || level != Level::Verbose {
            if self.lines.len() < PromiseLog::MAX_ENTRIES {
                self.lines.push(text);
            } else {
                self.left_out += 1;
            }
        }
    }

    pub(crate) fn change(&mut self, path: &[u8], before: Option<Digest>, after: Option<Digest>) {
        if self.changes.len() < PromiseLog::MAX_ENTRIES {
            let path = ChangedPath::of(path);
            self.changes.push(ContentChange { path, before, after });
        } else {
            self.left_out += 1;
        }
    }

    /// Appends the log of a later part of the same promise.
    pub(crate) fn join(&mut self, later: PromiseLog) {
        self.lines.extend(later.lines);
        self.changes.extend(later.changes);
        self.left_out += later.left_out;
        self.errors.extend(later.errors);
        self.last = later.last.or(self.last.take());
    }

    /// Moves the messages and changes into the event of their promise.
    pub(crate) fn fill(self, event: &mut PromiseEvent) {
        if matches!(event.outcome, PromiseOutcome::Failed | PromiseOutcome::Skipped) && event.why.is_none() {
            let last = self.last.as_ref().or(self.lines.last());
            event.why = self.errors.first().cloned().or(last.map(BString::to_string));
        }
        event.errors = self.errors;
        event.messages = self.lines.iter().map(|line| line.to_str_lossy().into_owned()).collect();
        event.left_out = self.left_out;
        match self.changes.as_slice() {
            [one] => {
                event.before = one.before.map(|digest| digest.to_string());
                event.after = one.after.map(|digest| digest.to_string());
            }
            _ => event.changes = self.changes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(event: &Event) -> serde_json::Value {
        serde_json::to_value(event).unwrap()
    }

    #[test]
    fn bytes_beyond_utf8_have_a_hex_field() {
        let event = PromiseEvent {
            promiser: Promiser::of(b"/t/caf\xe9"),
            other: Other::of(b"/plain"),
            ..PromiseEvent::default()
        };
        let value = json(&Event::Promise(Box::new(event)));
        assert_eq!(value["event"], "promise");
        assert_eq!(value["promiser"], "/t/caf\u{fffd}");
        assert_eq!(value["promiser_hex"], "2f742f636166e9");
        assert_eq!((&value["other"], value.get("other_hex")), (&"/plain".into(), None));
    }

    #[test]
    fn one_change_is_inline_several_are_a_list() {
        let event = |count: u8| {
            let mut heard = PromiseLog::default();
            for number in 0..count {
                heard.change(&[b'a' + number], None, Some(Digest::of(b"")));
            }
            let mut event = PromiseEvent::default();
            heard.fill(&mut event);
            json(&Event::Promise(Box::new(event)))
        };

        let empty = format!("blake3:{}", blake3::hash(b"").to_hex());
        assert_eq!(
            (&event(1)["after"], event(1).get("changes")),
            (&empty.clone().into(), None)
        );
        let two = event(2);
        assert_eq!((two.get("after"), &two["changes"][1]["path"]), (None, &"b".into()));
        assert_eq!(two["changes"][1]["after"], empty);
    }

    #[test]
    fn reason_is_the_first_error() {
        let why = |said: &[(Level, &str)]| {
            let mut heard = PromiseLog::default();
            for (level, text) in said {
                heard.message(*level, text.as_bytes(), false);
            }
            let mut event = PromiseEvent {
                outcome: PromiseOutcome::Failed,
                ..PromiseEvent::default()
            };
            heard.fill(&mut event);
            event.why.unwrap_or_default()
        };
        assert_eq!(
            why(&[(Level::Inform, "a"), (Level::Error, "b"), (Level::Error, "c")]),
            "b"
        );
        assert_eq!(why(&[(Level::Verbose, "b"), (Level::Inform, "a")]), "b");
        assert_eq!(why(&[(Level::Inform, "a")]), "a");
    }

    #[test]
    fn messages_are_limited() {
        let mut heard = PromiseLog::default();
        for _ in 0..PromiseLog::MAX_ENTRIES + 7 {
            heard.message(Level::Error, &[b'x'; 5000], true);
        }
        let mut event = PromiseEvent::default();
        heard.fill(&mut event);
        assert_eq!((event.messages.len(), event.left_out), (PromiseLog::MAX_ENTRIES, 7));
        assert_eq!(event.messages[0].len(), PromiseLog::MAX_LENGTH);
    }
}
