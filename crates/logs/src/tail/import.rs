//! Converts the state of release 0.3, which is a plain list of files. The next commit replaces it.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::SystemTime;

use bstr::ByteSlice;
use serde::Deserialize;

use super::file::{Progress, Unread};

#[derive(Deserialize)]
struct OldFile {
    #[serde(flatten)]
    progress: Progress,
    /// The ID that the lines of this file have in the journal.
    id: String,
    /// The time after which rotations are unread.
    since: SystemTime,
}

/// The files in the state file at `path`, which has these bytes; `None` if it is not of that release.
pub(super) fn files(path: &Path, bytes: &[u8]) -> Option<Vec<Progress>> {
    let files: Vec<OldFile> = serde_json::from_slice(bytes).ok()?;
    let saved = path.metadata().and_then(|file| file.modified()).ok();
    let convert = |OldFile {
                       mut progress,
                       id,
                       since,
                   }| {
        progress.mark.offset = journal_offset(&id).unwrap_or(progress.mark.offset);
        // That release read rotations before their compression, so a compressed one must also be newer than its state.
        progress.unread = Some(Unread {
            plain: since,
            packed: saved.unwrap_or(since).max(since),
        });
        progress
    };
    Some(files.into_iter().map(convert).collect())
}

/// The offset of the last line that release 0.3 has written to the journal for the file `id`. If it was killed, the journal
/// is ahead of its state file, so this offset is preferred.
#[expect(
    clippy::disallowed_methods,
    reason = "it searches the whole journal, and without its answer lines would be sent twice"
)]
fn journal_offset(id: &str) -> Option<u64> {
    let mut command = Command::new("journalctl");
    command.args(["-q", "-n1", "-oexport", "--output-fields=CLOG_OFFSET", "_UID=0"]);
    let output = command
        .arg(format!("CLOG_FILE_ID={id}"))
        .stdin(Stdio::null())
        .output()
        .ok()?
        .stdout;
    let offset = output.lines().find_map(|line| line.strip_prefix(b"CLOG_OFFSET="));
    offset?.to_str().ok()?.parse().ok()
}
