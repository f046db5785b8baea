//! The state file of clog_tail: the progress in each file and the end of the spool that belongs to it, replaced in one rename.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use super::file::Progress;
use crate::Error;
use crate::error::optional;
use crate::spool::{self, Position};

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub files: Vec<Progress>,
    pub settings: BTreeSet<PathBuf>,
    pub spool: Option<Position>,
}

impl State {
    /// `None`: the file is damaged, and its copy does not belong to the spool's `published` end.
    pub fn load(path: &Path, published: Option<Position>) -> Result<Option<State>, Error> {
        let Some(bytes) = optional(fs::read(path)).map_err(Error::io("read", path))? else {
            return Ok(Some(State::default()));
        };
        if let Ok(mut files) = serde_json::from_slice::<Vec<Progress>>(&bytes) {
            for file in &mut files {
                file.mark.offset = file.id.as_deref().and_then(journal_offset).unwrap_or(file.mark.offset);
            }
            return Ok(Some(State {
                files,
                ..State::default()
            }));
        }
        let copy = || serde_json::from_slice::<State>(&fs::read(path.with_extension("copy")).ok()?).ok();
        let state = serde_json::from_slice(&bytes).ok();
        Ok(state.or_else(|| copy().filter(|copy| copy.spool == published)))
    }

    pub fn save(&self, path: &Path) -> Result<(), Error> {
        let bytes = serde_json::to_vec(self).map_err(Error::io("write", path))?;
        dsau_base::sys::replace(path, &bytes, 0o600).map_err(Error::io("write", path))?;
        let copy = path.with_extension("copy");
        spool::publish(&copy, &bytes, 0o600).map_err(Error::io("write", &copy))
    }
}

/// Version 0.3.0 wrote the lines to the journal, which is ahead of the state if that version was killed.
fn journal_offset(id: &str) -> Option<u64> {
    let mut command = Command::new("journalctl");
    command.args(["-q", "-n1", "-oexport", "--output-fields=CLOG_OFFSET", "_UID=0"]);
    let output = command.arg(format!("CLOG_FILE_ID={id}")).stdin(Stdio::null()).output();
    let output = output.ok()?.stdout;
    let offset = output.lines().find_map(|line| line.strip_prefix(b"CLOG_OFFSET="));
    offset?.to_str().ok()?.parse().ok()
}
