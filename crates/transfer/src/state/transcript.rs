//! The output and exit status of an agent that cfrun(8) has started. The agent may restart the cfservd that relays them; the new
//! one then reads them here. A transcript is locked as long as the agent runs, and named after the *mark* of its run, `push-ID`.
//! The lines of the agent's report begin with that mark, and the last line is `MARK=STATUS`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bstr::ByteSlice;

use super::Store;
use dsau_base::sys::lock;

const DIR: &str = "transcripts";
const MARK_PREFIX: &str = "push-";
/// Bytes of output that are kept. The lines of the report, which begin with the mark, may take as much again.
const MAX_OUTPUT: usize = 16 << 20;
/// A transcript that nobody has collected is removed after this time.
const MAX_AGE: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub struct Transcript {
    file: File,
    mark: String,
    size: usize,
}

fn path_of(state: &Path, mark: &str) -> PathBuf {
    state.join(DIR).join(mark)
}

impl Transcript {
    /// The mark of the run with this ID; `None` unless it is 32 hexadecimal digits.
    pub fn mark_of(id: &[u8]) -> Option<String> {
        let is_valid = id.len() == 32 && id.iter().all(u8::is_ascii_hexdigit);
        is_valid.then(|| format!("{MARK_PREFIX}{}", id.as_bstr()))
    }

    fn is_mark(mark: &str) -> bool {
        let id = mark.strip_prefix(MARK_PREFIX);
        id.is_some_and(|id| Transcript::mark_of(id.as_bytes()).is_some())
    }

    /// Creates and locks a transcript, and removes abandoned ones. Returns `None` if the mark is not that of a run with an ID.
    pub fn create(state: &Path, mark: &str) -> io::Result<Option<Transcript>> {
        if !Transcript::is_mark(mark) {
            return Ok(None);
        }
        for entry in fs::read_dir(Store::open(&state.join(DIR))?.dir())?.flatten() {
            let modified = entry.metadata().and_then(|meta| meta.modified());
            let is_old = modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > MAX_AGE));
            let is_unlocked = || File::open(entry.path()).is_ok_and(|file| lock::try_exclusive(&file).unwrap_or(false));
            if is_old && is_unlocked() {
                let _ = fs::remove_file(entry.path());
            }
        }

        let file = OpenOptions::new()
            .append(true)
            .create_new(true)
            .mode(0o600)
            .open(path_of(state, mark))?;
        lock::exclusive(&file)?;
        let mark = mark.into();
        Ok(Some(Transcript { file, mark, size: 0 }))
    }

    /// Adds whole lines. A transcript that cannot be written lacks its exit status, which its reader reports.
    pub fn add(&mut self, lines: &[u8]) {
        let limit = if lines.starts_with(self.mark.as_bytes()) {
            2 * MAX_OUTPUT
        } else {
            MAX_OUTPUT
        };
        if self.size + lines.len() <= limit {
            self.size += lines.len();
            let _ = self.file.write_all(lines);
        }
    }

    pub fn end(&mut self, status: u8) {
        let _ = self.file.write_all(format!("{}={status}\n", self.mark).as_bytes());
    }

    pub fn open(state: &Path, mark: &str) -> io::Result<Transcript> {
        let file = File::open(path_of(state, mark))?;
        let mark = mark.into();
        Ok(Transcript { file, mark, size: 0 })
    }

    /// When the agent began, if the file system records that.
    pub fn began(&self) -> Option<SystemTime> {
        self.file.metadata().and_then(|meta| meta.created()).ok()
    }

    /// Waits for the end of the agent, and passes on its lines. Returns its exit status; `None` if it was killed.
    pub fn replay(self, each: &mut dyn FnMut(&[u8])) -> io::Result<Option<i32>> {
        lock::shared(&self.file)?;
        let mut text = Vec::new();
        let end = format!("{}=", self.mark);
        (&self.file).take(3 * MAX_OUTPUT as u64).read_to_end(&mut text)?;
        for line in text.lines() {
            match line.strip_prefix(end.as_bytes()) {
                Some(status) => return Ok(status.to_str().ok().and_then(|status| status.parse().ok())),
                None => each(line),
            }
        }
        Ok(None)
    }

    /// Removes a transcript if it exists.
    pub fn remove(state: &Path, mark: &str) {
        let _ = fs::remove_file(path_of(state, mark));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_has_a_status_only_if_the_agent_has_ended() {
        let state = tempfile::tempdir().unwrap();
        assert_eq!(Transcript::mark_of(&[b'/'; 32]), None);
        assert!(Transcript::create(state.path(), "1").unwrap().is_none());
        for (digit, status) in [(b'1', Some(3)), (b'2', None)] {
            let mark = Transcript::mark_of(&[digit; 32]).unwrap();
            let mut written = Transcript::create(state.path(), &mark).unwrap().unwrap();
            let read = Transcript::open(state.path(), &mark).unwrap();
            let reader = std::thread::spawn(move || {
                let mut lines = Vec::new();
                let status = read.replay(&mut |line| lines.push(line.to_vec())).unwrap();
                (lines, status)
            });

            written.add(b"one\ntwo\n");
            if let Some(status) = status {
                written.end(status);
            }
            drop(written);
            let lines = vec![b"one".to_vec(), b"two".to_vec()];
            assert_eq!(reader.join().unwrap(), (lines, status.map(i32::from)));
        }
    }
}
