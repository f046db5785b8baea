//! Whether the running sshd looks for keys where its configuration says. `sshd -T` reads the files, while the daemon keeps
//! the settings that it had when it last wrote its PID file.

use std::fs;
use std::path::Path;

use bstr::ByteSlice;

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

/// False for a change of this run, which a later rule may still activate. An sshd must be running.
pub(super) fn is_needed(run: &Run<'_>, config: &Config) -> bool {
    let Some(loaded) = change_time(Path::new(PID_FILE)) else {
        return false;
    };
    let lines = config
        .lines
        .iter()
        .filter(|line| line.keyword.starts_with(b"authorizedkeys"));
    let lines: Vec<_> = lines.map(|line| (&line.keyword, &line.words, &line.block)).collect();
    let digest = dsau_base::digest::blake3(format!("{lines:?}").as_bytes());
    let daemon = format!("{loaded} ");
    let current = format!("{daemon}{}\n", dsau_base::digest::base64(&digest, true));
    let store = run.effects.state.store();
    let known = store.and_then(|store| fs::read(store.dir().join(FILE)).ok());
    let is_newer = config.changed > loaded;
    let is_unread = |line: &Line| line.changed > loaded && is_key_source(line);
    let differs = match known.filter(|known| known.starts_with_str(&daemon)) {
        Some(known) => is_newer && known != current.as_bytes(),
        None if config.lines.iter().any(is_unread) => true,
        None => {
            if let Some(store) = store.filter(|_| !run.effects.dry && !is_newer) {
                // Without the record, the next run compares the times again.
                let _ = store.keep(FILE, &[current.as_bytes()]);
            }
            false
        }
    };
    differs && config.changed < run.query.now.timestamp()
}
