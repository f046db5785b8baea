//! The lock that prevents two agents at once. It uses flock(2), so that it ends with the process.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bstr::ByteSlice;

use crate::fsx::Dir;
use dsau_base::sys::lock;

const FILE: &str = "agent.lock";

/// Released when dropped.
#[derive(Debug)]
pub struct AgentLock {
    _file: lock::LockGuard,
}

/// The process that holds the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockHolder {
    /// 0 if the file does not say.
    pub pid: i32,
    /// Its start, in seconds since the epoch.
    pub since: i64,
}

impl AgentLock {
    /// Takes the lock, or returns its holder. `now` is in seconds since the epoch.
    pub fn take(dir: &Path, now: i64) -> io::Result<Result<AgentLock, LockHolder>> {
        let mut file = Dir::open(dir)?.open_or_create(FILE.as_bytes().as_bstr(), 0o600)?;
        if !lock::try_exclusive(&file)? {
            return Ok(Err(read_holder(&mut file, now)?));
        }
        file.set_len(0)?;
        file.rewind()?;
        writeln!(file, "{} {now}", std::process::id())?;
        Ok(Ok(AgentLock {
            _file: lock::LockGuard(file),
        }))
    }

    /// Returns the holder without taking the lock, which could make an agent fail that starts just then.
    pub fn holder(dir: &Path) -> io::Result<Option<LockHolder>> {
        lock_holder(&dir.join(FILE))
    }
}

/// The holder of a lock file with the content `PID SECONDS`, if that process still has the file open.
pub fn lock_holder(path: &Path) -> io::Result<Option<LockHolder>> {
    let mut file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let holder = read_holder(&mut file, 0)?;
    let meta = file.metadata()?;
    // The file is closed first: if the recorded PID is that of this process, it would otherwise pass for the holder.
    drop(file);
    Ok((holder.pid > 0 && has_open(holder.pid, &meta)?).then_some(holder))
}

/// Whether a process has this file open.
fn has_open(pid: i32, wanted: &fs::Metadata) -> io::Result<bool> {
    let open = match fs::read_dir(format!("/proc/{pid}/fd")) {
        Ok(open) => open,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    // Descriptors may be closed meanwhile.
    Ok(open
        .flatten()
        .filter_map(|fd| fs::metadata(fd.path()).ok())
        .any(|meta| meta.dev() == wanted.dev() && meta.ino() == wanted.ino()))
}

fn read_holder(file: &mut File, now: i64) -> io::Result<LockHolder> {
    let mut text = String::new();
    Read::by_ref(file).take(100).read_to_string(&mut text)?;
    let mut words = text.split_whitespace();
    Ok(LockHolder {
        pid: words.next().and_then(|word| word.parse().ok()).unwrap_or(0),
        since: words.next().and_then(|word| word.parse().ok()).unwrap_or(now),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_agent_gets_the_holder() {
        let top = tempfile::tempdir().unwrap();
        let first = AgentLock::take(top.path(), 100).unwrap().unwrap();
        let holder = AgentLock::take(top.path(), 200).unwrap().unwrap_err();
        assert_eq!(
            holder,
            LockHolder {
                pid: i32::try_from(std::process::id()).unwrap(),
                since: 100
            }
        );
        assert_eq!(AgentLock::holder(top.path()).unwrap(), Some(holder));

        // As in a child between fork and exec.
        let _inherited = first._file.0.try_clone().unwrap();
        drop(first);
        assert!(AgentLock::take(top.path(), 250).unwrap().is_ok());
    }

    #[test]
    fn released_lock_has_no_holder() {
        let top = tempfile::tempdir().unwrap();
        drop(AgentLock::take(top.path(), 100).unwrap().unwrap());
        assert_eq!(AgentLock::holder(top.path()).unwrap(), None);
        assert!(AgentLock::take(top.path(), 300).unwrap().is_ok());
    }
}
