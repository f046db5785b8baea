//! One push at a time. The lock is released when its process ends; its file names the holder.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;

use bstr::ByteSlice;

use crate::Master;
use crate::history::{Outcome, Push};
use dsau_base::sys::accounts::caller;
use dsau_base::sys::lock;
use dsau_transfer::fsx::Dir;

/// The most bytes that are read of the description of the holder.
const MAX_HOLDER: u64 = 500;

/// The right to push, to preview, and to change what hosts get.
pub struct PushLock(File);

impl PushLock {
    /// Takes the lock for `purpose`. If it is held, `wait` gets a description of the holder and decides whether to wait; otherwise
    /// the error is [`io::ErrorKind::WouldBlock`]. The holder finds the records migrated; gated ones are refused.
    pub fn acquire(master: &Master, purpose: &str, wait: &mut dyn FnMut(&str) -> bool) -> io::Result<PushLock> {
        if master.is_gated()? {
            return Err(io::Error::other("not all nodes of the cluster are upgraded"));
        }
        let lock = PushLock::acquire_ungated(master, purpose, wait)?;
        master.migrate_under(&lock)?;
        Ok(lock)
    }

    /// As [`PushLock::acquire`], for records of any release.
    pub(crate) fn acquire_ungated(
        master: &Master,
        purpose: &str,
        wait: &mut dyn FnMut(&str) -> bool,
    ) -> io::Result<PushLock> {
        master.create_records()?;
        let mut file = Dir::open(master.records())?.open_or_create(b"push.lock".as_bstr(), 0o600)?;
        if !lock::try_exclusive(&file)? {
            let mut holder = String::new();
            let _ = File::open(master.records().join("push.lock"))?
                .take(MAX_HOLDER)
                .read_to_string(&mut holder);
            if !wait(&holder) {
                return Err(io::Error::new(io::ErrorKind::WouldBlock, holder));
            }
            lock::exclusive(&file)?;
        }

        let since = jiff::ZonedDateTime::now().strftime("%H:%M:%S");
        let holder = format!("{purpose} by {}, PID {}, since {since}", caller(), std::process::id());
        // The description is optional: a full disk must not prevent a retry.
        let _ = file.set_len(0).and_then(|()| file.write_all(holder.as_bytes()));
        Ok(PushLock(file))
    }

    /// Whether this entry of the history is that of the push which holds the lock now.
    pub fn is_held_for(master: &Master, entry: &Push) -> bool {
        let Ok(file) = File::open(master.records().join("push.lock")) else {
            return false;
        };
        // The holder writes the file when it takes the lock, and its entry later.
        let is_of_holder = file.metadata().is_ok_and(|meta| meta.mtime() <= entry.at);
        entry.outcome == Outcome::Unfinished && is_of_holder && lock::is_held(file).unwrap_or(false)
    }

    /// A new entry of the history, with the user and the time.
    pub fn entry(&self) -> Push {
        Push {
            user: caller(),
            at: jiff::Timestamp::now().as_second(),
            ..Push::default()
        }
    }
}

impl Drop for PushLock {
    fn drop(&mut self) {
        let _ = self.0.set_len(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Site;

    #[test]
    fn second_push_learns_who_is_in_the_way() {
        let site = Site::new();
        let _first = PushLock::acquire(&site.master, "preview", &mut |_| unreachable!()).unwrap();
        let error = PushLock::acquire(&site.master, "push", &mut |_| false).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
        assert!(error.to_string().starts_with("preview by "), "{error}");
    }
}
