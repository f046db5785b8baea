//! Whether the running sshd looks for keys where its configuration says. `sshd -T` reads the files, while the daemon keeps
//! the settings that it had when it last wrote its PID file.

use std::fs;
use std::path::Path;

use super::sshd::{PID_FILE, USUAL_FILE};
use super::sshd_config::{Config, Line, change_time};
use crate::Run;

/// In the state directory: the time of the PID file, and a digest of the lines that this daemon has read.
const FILE: &str = "sshd-key-sources";

/// Whether a line differs from the default of sshd.
fn is_key_source(line: &Line) -> bool {
    match line.keyword.as_slice() {
        b"authorizedkeysfile" => !line.words.iter().any(|file| file.ends_with(USUAL_FILE.as_bytes())),
        keyword => keyword == b"authorizedkeyscommand",
    }
}

/// How the key sources of the running daemon relate to those of its files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Loaded {
    Same,
    /// The files are newer and have no unusual source, so the daemon may still use its defaults.
    Unknown,
    Other,
}

/// Of the lines that say where keys are.
pub(super) fn digest(config: &Config) -> String {
    let lines = config
        .lines
        .iter()
        .filter(|line| line.keyword.starts_with(b"authorizedkeys"));
    let lines: Vec<_> = lines.map(|line| (&line.keyword, &line.words, &line.block)).collect();
    dsau_base::digest::hex(&dsau_base::digest::blake3(format!("{lines:?}").as_bytes()))
}

/// A change of this run is never [`Loaded::Other`]: a later rule may still activate it. An sshd must be running.
pub(super) fn loaded(run: &Run<'_>, config: &Config) -> Loaded {
    let Some(started) = change_time(Path::new(PID_FILE)) else {
        return Loaded::Same;
    };
    let (daemon, digest, store) = (started.to_string(), digest(config), run.effects.state.store());
    let known = store
        .and_then(|store| fs::read_to_string(store.dir().join(FILE)).ok())
        .unwrap_or_default();
    let current = format!("{daemon} {digest}");
    if config.changed <= started {
        if let Some(store) = store.filter(|_| !run.effects.dry && known != current) {
            // Without the record, the next run compares the times again.
            let _ = store.keep(FILE, &[current.as_bytes()]);
        }
        return Loaded::Same;
    }
    let is_unread = |line: &Line| line.changed > started && is_key_source(line);
    // A removed file leaves no line, and shows only in the digest.
    let differs = !known.is_empty() && !known.ends_with(&digest) || known.starts_with(&daemon);
    let now = run.query.now.timestamp();
    let is_overdue = |line: &Line| is_unread(line) && line.changed < now;
    if known == current {
        Loaded::Same
    } else if differs && config.changed < now || config.lines.iter().any(is_overdue) {
        Loaded::Other
    } else {
        Loaded::Unknown
    }
}
