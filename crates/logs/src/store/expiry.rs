//! Compression of finished days, and the limits of age and size.

use std::collections::{HashSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use jiff::civil::Date;

use super::{OWN_LOG, State, Store, compressed_file, day_of, days, plain_file, subdirectories, sync_dir};
use crate::Error;
use crate::error::optional;
use crate::settings::Settings;

/// A compressed file is a series of gzip members of about this many bytes of whole lines, so that it can be read backwards.
const MEMBER_BYTES: u64 = 256 << 10;

const EXPIRED: &str = ".expired";

/// The directory of a host's own log, or of one of its devices.
struct LogDir {
    host: String,
    /// The key in [`State::logs`].
    log: String,
    dir: PathBuf,
}

/// The logs of all hosts. Those of one host are adjacent.
fn logs(store: &Store) -> Result<Vec<LogDir>, Error> {
    let mut logs = Vec::new();
    for host in store.stored_hosts()? {
        let dir = store.host_dir(&host);
        for log in subdirectories(&dir)?.into_iter().chain([OWN_LOG.to_string()]) {
            logs.push(LogDir {
                host: host.clone(),
                dir: dir.join(&log),
                log,
            });
        }
    }
    Ok(logs)
}

/// Compresses the days that get no more entries. Yesterday stays plain for programs that still read it.
pub fn compress_finished(store: &Store, now: Timestamp, stop: &AtomicBool) -> Result<(), Error> {
    let yesterday = day_of(now).yesterday().unwrap_or(Date::MIN);
    let mut result = Ok(());
    for LogDir { host, log, dir } in logs(store)? {
        let state = State::load(&store.host_dir(&host)).ok().flatten();
        let Some(end) = state.and_then(|state| state.logs.get(&log).copied()) else {
            continue;
        };
        for day in days(&dir)?.into_iter().filter(|day| *day < end.day.min(yesterday)) {
            // A failure does not keep the other days from being compressed. The first error is returned.
            let compressed = compress(&dir, day, stop);
            result = result.and(compressed);
        }
    }
    result
}

fn compress(dir: &Path, day: Date, stop: &AtomicBool) -> Result<(), Error> {
    let plain = plain_file(dir, day);
    let new = dir.join("compressed.new");
    let Some(input) = optional(File::open(&plain)).map_err(Error::io("read", &plain))? else {
        return Ok(());
    };

    let write = || {
        let mut output = File::create(&new)?;
        let mut reader = BufReader::new(&input);
        let mut lines = Vec::new();
        while reader.by_ref().take(MEMBER_BYTES).read_to_end(&mut lines)? > 0 {
            if stop.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            reader.read_until(b'\n', &mut lines)?;
            let mut member = GzEncoder::new(&mut output, Compression::default());
            member.write_all(&lines)?;
            member.finish()?;
            lines.clear();
        }
        output.set_modified(input.metadata()?.modified()?)?;
        output.sync_all()?;
        fs::rename(&new, compressed_file(dir, day))
    };
    let written: io::Result<()> = write();
    if let Err(error) = written {
        let _ = fs::remove_file(&new);
        return match error.kind() {
            io::ErrorKind::Interrupted => Ok(()),
            _ => Err(Error::io("compress", &plain)(error)),
        };
    }
    sync_dir(dir)?;
    remove(&plain)
}

fn remove(path: &Path) -> Result<(), Error> {
    optional(fs::remove_file(path)).map_err(Error::io("remove", path))?;
    Ok(())
}

/// The last day of a host or its devices that a limit has removed.
pub(crate) fn last_expired(store: &Store, host: &str) -> Option<Date> {
    let bytes = super::state::read_record(&store.host_dir(host).join(EXPIRED)).ok()?;
    String::from_utf8_lossy(&bytes).trim().parse().ok()
}

fn remove_day(store: &Store, host: &str, day: Date, path: &Path, reason: &str) -> Result<(), Error> {
    remove(path)?;
    log::info!("removed {}: {reason}", path.display());
    let note = store.host_dir(host).join(EXPIRED);
    // On a full disk the removal of further days matters more than the note.
    if last_expired(store, host) < Some(day)
        && let Err(error) = dsau_base::sys::replace(&note, format!("{day}\n").as_bytes(), 0o640)
    {
        log::warn!("{}", Error::io("write", &note)(error));
    }
    Ok(())
}

/// The files of one host.
struct Usage {
    host: String,
    bytes: u64,
    /// The files of days before today, oldest first, with their sizes.
    removable: VecDeque<(Date, PathBuf, u64)>,
}

/// Removes what exceeds the limits. Returns the hosts that must pause so that the others keep their room.
pub fn expire(store: &Store, settings: &Settings, now: Timestamp) -> Result<HashSet<String>, Error> {
    let mut hosts = expire_by_age(store, settings.keep_days, now)?;
    let total = |hosts: &[Usage]| hosts.iter().map(|host| host.bytes).sum::<u64>();
    let limit = settings.max_use.unwrap_or(u64::MAX);
    // Only hosts above an equal share lose days, so a flood does not evict the history of the others.
    let share = limit / hosts.len().max(1) as u64;
    while total(&hosts) > limit {
        let Some(host) = hosts
            .iter_mut()
            .filter(|host| host.bytes > share)
            .filter(|host| !host.removable.is_empty())
            .max_by_key(|host| host.bytes)
        else {
            break;
        };
        if let Some((day, path, bytes)) = host.removable.pop_front() {
            remove_day(store, &host.host, day, &path, "CLOG_MAX_USE exceeded")?;
            host.bytes -= bytes;
        }
    }

    let total = total(&hosts);
    let others = hosts.len().saturating_sub(1) as u64;
    let is_low = store.space()?.is_low();
    // A host floods if it uses more than ten times the average of the others. It must pause while the disk is almost full.
    let is_flood = |host: &Usage| host.bytes.saturating_mul(others) > 10 * (total - host.bytes);
    // Today's files cannot be removed, so the limit may still be exceeded. The hosts above their share must then pause.
    let exceeds_share = |host: &Usage| total > limit && host.bytes > share;
    hosts.retain(|host| exceeds_share(host) || (is_low && is_flood(host)));
    Ok(hosts.into_iter().map(|host| host.host).collect())
}

/// Removes the files that are too old, and returns what each host uses afterwards.
///
/// The age of a file counts from its last write: the backlog of a host that was away is kept for the full time too.
fn expire_by_age(store: &Store, keep_days: Option<u64>, now: Timestamp) -> Result<Vec<Usage>, Error> {
    let keep = keep_days.map(|days| Duration::from_secs(days.saturating_mul(86_400)));
    let oldest = keep.and_then(|keep| SystemTime::try_from(now).ok()?.checked_sub(keep));
    let mut hosts: Vec<Usage> = Vec::new();
    for LogDir { host, dir, .. } in logs(store)? {
        // The logs of one host are adjacent, and add up to one `Usage`.
        let mut usage = hosts.pop_if(|last| last.host == host).unwrap_or(Usage {
            host,
            bytes: 0,
            removable: VecDeque::new(),
        });
        for day in days(&dir)? {
            for path in [plain_file(&dir, day), compressed_file(&dir, day)] {
                let Ok(metadata) = fs::metadata(&path) else { continue };
                if oldest.is_some_and(|oldest| metadata.modified().is_ok_and(|written| written < oldest)) {
                    remove_day(store, &usage.host, day, &path, "older than CLOG_KEEP_DAYS")?;
                    continue;
                }
                usage.bytes += metadata.len();
                if day < day_of(now) {
                    usage.removable.push_back((day, path, metadata.len()));
                }
            }
        }
        usage.removable.make_contiguous().sort();
        hosts.push(usage);
    }
    Ok(hosts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::ToSpan;

    /// Writes a day file of this age in days.
    fn write(store: &Store, host: &str, age: i32, bytes: usize) -> PathBuf {
        let time = Timestamp::now() - (24 * age).hours();
        fs::create_dir_all(store.host_dir(host)).unwrap();
        let path = plain_file(&store.host_dir(host), day_of(time));
        fs::write(&path, vec![b'\n'; bytes]).unwrap();
        File::open(&path)
            .unwrap()
            .set_modified(time.try_into().unwrap())
            .unwrap();
        path
    }

    #[test]
    fn old_days_expire() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::at(dir.path());
        let files = [
            write(&store, "a", 91, 1),
            write(&store, "a/switch", 91, 1),
            write(&store, "a", 89, 1),
        ];
        expire(&store, &Settings::default(), Timestamp::now()).unwrap();
        assert_eq!(files.map(|file| file.exists()), [false, false, true]);
    }

    #[test]
    fn flood_evicts_and_pauses_only_its_host() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::at(dir.path());
        let files = [
            write(&store, "quiet", 9, 100),
            write(&store, "loud", 2, 100),
            write(&store, "loud", -1, 2000),
        ];
        let settings = Settings {
            max_use: Some(1000),
            ..Settings::default()
        };
        let paused = expire(&store, &settings, Timestamp::now()).unwrap();
        assert_eq!(files.map(|file| file.exists()), [true, false, true]);
        assert_eq!(paused, HashSet::from(["loud".to_string()]));
    }
}
