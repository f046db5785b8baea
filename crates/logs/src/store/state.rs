//! The state file of a host: the journal cursor and the file sizes that belong to it, replaced in one rename.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use dsau_base::sys::at::open_plain;
use dsau_base::text::read_to_limit;
use jiff::civil::Date;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::error::optional;
use crate::report::Report;

pub const DAY_SECONDS: i64 = 86_400;

/// The key of a host's own log in [`State::logs`]; other keys are devices.
pub const OWN_LOG: &str = "";

/// Part of [`State::error`] if the host has refused the login.
pub(crate) const REFUSAL_HINT: &str = "AllowUsers and AllowGroups of its sshd must admit clog";

/// A place in a log. Offsets count uncompressed bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    #[serde(with = "date")]
    pub day: Date,
    pub offset: u64,
}

/// The latest loss of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// When it was noticed, in seconds since the epoch.
    pub noticed: i64,
    /// `None`: unknown.
    pub entries: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The last stored entry of the main journal, and the position in the host's spool.
    pub cursor: Option<String>,
    /// The last stored entry of each journal namespace.
    pub namespaces: BTreeMap<String, String>,
    /// The host's clock in seconds when its collection began. What its journal had lost by then is not reported.
    pub began: Option<i64>,
    /// The committed end of each log. Readers stop there; the writer discards what follows.
    pub logs: BTreeMap<String, Position>,
    /// The time of the last entry, in microseconds since the epoch.
    pub newest: Option<i64>,
    /// The age of the last entry when it arrived, in seconds; 0 once the host has nothing more to send.
    pub delay: i64,
    /// Seconds by which the host's clock was ahead at the last login.
    pub clock_offset: i64,
    pub connected: bool,
    /// [`HostEntry::endpoint`](super::HostEntry::endpoint) of the last connection.
    pub endpoint: Option<String>,
    /// Why the host is not being collected.
    pub error: Option<String>,
    /// Entries that left the journal before they were collected.
    pub missing: Option<Gap>,
    /// Messages that journald's rate limit dropped.
    pub suppressed: Option<Gap>,
    /// The latest losses of text lines: when each was noticed, in seconds since the epoch, and the host's message.
    pub text_losses: Vec<(i64, String)>,
    pub report: Option<Report>,
}

impl State {
    /// `dir`: the host's directory.
    pub fn load(dir: &Path) -> Result<Option<State>, Error> {
        let path = dir.join("state");
        let bytes = optional(read_record(&path)).map_err(Error::io("read", &path))?;
        bytes
            .map(|bytes| serde_json::from_slice(&bytes))
            .transpose()
            .map_err(|source| Error::State { path, source })
    }

    /// Confirms that the saved state still holds. If this stops, readers know that the collector hangs or cannot write.
    pub(crate) fn touch(dir: &Path) -> Result<(), Error> {
        let path = dir.join("state");
        File::open(&path)
            .and_then(|file| file.set_modified(SystemTime::now()))
            .map_err(Error::io("write", &path))
    }

    /// When the state was last saved or touched, in seconds since the epoch.
    pub(crate) fn confirmed(dir: &Path) -> Option<i64> {
        Some(fs::metadata(dir.join("state")).ok()?.mtime())
    }

    /// Forgets how far the host has been read, for one that was installed anew. Its stored logs stay.
    pub(crate) fn start_over(&mut self) {
        self.cursor = None;
        self.newest = None;
        self.namespaces.clear();
    }

    /// Replaces the state file. The directory is not synced, so a crash may bring the previous state back. That state is consistent too,
    /// and the entries since then are fetched again.
    pub(super) fn save(&self, dir: &Path) -> Result<(), Error> {
        let new = dir.join("state.new");
        let path = dir.join("state");
        let save = || {
            let mut file = File::create(&new)?;
            file.write_all(&serde_json::to_vec(self)?)?;
            file.sync_data()?;
            // Readers compare the file's time with this host's clock. So it is set here, because a file server would use its own clock.
            file.set_modified(SystemTime::now())?;
            fs::rename(&new, &path)
        };
        save().map_err(Error::io("write", &path))
    }
}

/// Reads a small file of clogd. The reader may be root, and must not hang on a pipe or a device in its place.
pub(super) fn read_record(path: &Path) -> io::Result<Vec<u8>> {
    read_to_limit(open_plain(path)?, 16 << 20)
}

mod date {
    use jiff::civil::Date;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(day: &Date, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(day)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Date, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}
