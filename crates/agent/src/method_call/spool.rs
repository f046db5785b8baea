//! The spool directories `rpc_in` and `rpc_out`, which only the effective user can write to.

use std::io::Read;
use std::path::PathBuf;

use bstr::{BStr, BString, ByteSlice};

use super::bundle::{Call, LIMIT, Reply};
use crate::reporting::report::Report;
use dsau_transfer::fsx::{Dir, FileAttributes, Place, write_whole};

/// Seconds after which an unreadable file is removed: 7 days.
const EXPIRE_UNREADABLE: i64 = 7 * 24 * 3600;

/// The most files in the directory of one host.
const MAX_FILES: usize = 1_000;

pub struct SpoolDir {
    dir: Dir,
}

impl SpoolDir {
    /// Opens a directory and refuses it if others can write to it. With `make`, a missing directory is created. With a
    /// `report`, a directory that others can read causes a warning.
    pub(crate) fn open(
        path: &std::path::Path,
        make: bool,
        report: Option<&mut Report<'_>>,
    ) -> Result<SpoolDir, String> {
        let shown = path.display();
        let with_name = |error: std::io::Error| format!("{shown}: {error}");
        let place = if make {
            Place::with_parents(path, 0o755).map(|(place, _)| place)
        } else {
            Place::of(path)
        };
        let place = place.map_err(with_name)?;
        if make && place.look().map_err(with_name)?.is_none() {
            place.dir.mkdir(place.name(), 0o700).map_err(with_name)?;
        }

        let dir = place.dir.dir(place.name()).map_err(with_name)?;
        let meta = dir.self_meta().map_err(with_name)?;
        if meta.uid() != nix::unistd::geteuid().as_raw() || meta.mode() & 0o022 != 0 {
            let mode = meta.mode();
            return Err(format!(
                "UNTRUSTED: directory {shown} (mode {mode:o}, owner {}) was not private! Other users can place method calls there",
                meta.uid()
            ));
        }

        if meta.mode() & 0o077 != 0
            && let Some(report) = report
        {
            let mode = meta.mode();
            report.error(format_args!(
                "UNTRUSTED: directory {shown} (mode {mode:o}) was not private!"
            ));
        }
        Ok(SpoolDir { dir })
    }

    /// The subdirectory of a host; made if it is missing.
    pub(crate) fn of_host(&self, host: &BStr) -> Result<SpoolDir, String> {
        let with_name = |error: std::io::Error| format!("{host}: {error}");
        if self.dir.look(host).map_err(with_name)?.is_none() {
            self.dir.mkdir(host, 0o700).map_err(with_name)?;
        }
        let dir = self.dir.dir(host).map_err(with_name)?;
        Ok(SpoolDir { dir })
    }

    pub fn is_full(&self) -> bool {
        self.dir.names().is_ok_and(|names| names.len() >= MAX_FILES)
    }

    /// Writes a file atomically. Nobody else can read it.
    pub(crate) fn put(&self, name: &BStr, bytes: &[u8]) -> Result<(), String> {
        let wanted = FileAttributes {
            carry: false,
            ..FileAttributes::default()
        };
        write_whole(&self.dir, name, bytes, &wanted, None)
            .map(|_| ())
            .map_err(|error| format!("{name}: {error}"))
    }

    /// Creates an empty file for an answer.
    pub fn blank(&self, name: &BStr) -> std::io::Result<std::fs::File> {
        self.remove(name);
        self.dir.create_new(name, 0o600)
    }

    pub fn read(&self, name: &BStr) -> std::io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let file = self.dir.read(name)?;
        file.take(LIMIT as u64 + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// The name of the call with that digest.
    pub fn find(&self, digest: &str) -> Option<BString> {
        let end = format!("_{digest}");
        self.dir
            .names()
            .ok()?
            .into_iter()
            .find(|name| name.ends_with(end.as_bytes()))
    }

    pub fn remove(&self, name: &BStr) {
        let _ = self.dir.unlink(name);
    }

    /// Removes expired files, also those of hosts; gives how many.
    pub fn sweep(&self, now: i64) -> usize {
        let mut removed = 0;
        for name in self.dir.names().unwrap_or_default() {
            let name = name.as_bstr();
            match self.dir.look(name) {
                Ok(Some(meta)) if meta.is_dir() => {
                    if let Ok(dir) = self.dir.dir(name) {
                        removed += SpoolDir { dir }.sweep(now);
                        // Fails while files are left in it.
                        let _ = self.dir.rmdir(name);
                    }
                }
                Ok(Some(meta)) if meta.is_file() => {
                    let until = match self.read(name).as_deref().map(expiry) {
                        Ok(Some(until)) => until,
                        _ => i64::try_from(meta.mtime() / 1_000_000_000).unwrap_or(0) + EXPIRE_UNREADABLE,
                    };
                    if until < now {
                        self.remove(name);
                        removed += 1;
                    }
                }
                _ => {}
            }
        }
        removed
    }
}

/// When a call or an answer expires, in seconds since the epoch.
fn expiry(bytes: &[u8]) -> Option<i64> {
    Call::decode(bytes)
        .map(|call| call.until)
        .or_else(|_| Reply::decode(bytes).map(|reply| reply.until))
        .ok()
}

/// The name of the file of a call: `CLIENT_SERVER_METHOD_DIGEST`. The first three are cut after 60 bytes.
pub fn file_name(client: &[u8], server: &[u8], method: &[u8], digest: &str) -> BString {
    let part = |text: &[u8]| BString::from(text.get(..60).unwrap_or(text));
    let mut name = bstr::join("_", [part(client), part(server), part(method)]);
    name.push(b'_');
    name.extend_from_slice(digest.as_bytes());
    name.into()
}

pub fn reply_name(name: &BStr) -> BString {
    [name.as_bytes(), b".reply"].concat().into()
}

/// For calls that another process of this machine runs.
pub fn incoming(paths: &dsau_base::sys::Paths) -> PathBuf {
    paths.work().join("rpc_in")
}

/// For calls and answers that other hosts fetch.
pub fn outgoing(paths: &dsau_base::sys::Paths) -> PathBuf {
    paths.work().join("rpc_out")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn spool_writable_by_others_is_refused() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("work/rpc_in");
        assert!(SpoolDir::open(&path, false, None).is_err());
        SpoolDir::open(&path, true, None).unwrap();
        let mode = |bits| fs::set_permissions(&path, fs::Permissions::from_mode(bits)).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o7777, 0o700);
        mode(0o755);
        assert!(SpoolDir::open(&path, true, None).is_ok());

        for bits in [0o770, 0o707, 0o777] {
            mode(bits);
            let Err(why) = SpoolDir::open(&path, true, None) else {
                panic!("{bits:o} was taken")
            };
            assert!(
                why.starts_with("UNTRUSTED: ") && why.contains("was not private!"),
                "{why}"
            );
        }
        fs::remove_dir(&path).unwrap();
        std::os::unix::fs::symlink("/tmp", &path).unwrap();
        assert!(SpoolDir::open(&path, true, None).is_err(), "a link is no room");
    }

    #[test]
    fn expired_files_are_removed() {
        let top = tempfile::tempdir().unwrap();
        let room = SpoolDir::open(&top.path().join("r"), true, None).unwrap();
        let call = |until| {
            let call = Call {
                name: "X".into(),
                until,
                ..Call::default()
            };
            call.encode()
        };
        room.put("old".into(), &call(100)).unwrap();
        room.put("new".into(), &call(300)).unwrap();

        let below = top.path().join("r/h.lab");
        let below = SpoolDir::open(&below, true, None).unwrap();
        below.put("old".into(), &call(100)).unwrap();
        room.put("junk".into(), b"junk").unwrap();
        assert_eq!(room.sweep(200), 2);
        assert_eq!(room.dir.names().unwrap(), ["junk", "new"]);
        let later = jiff::Timestamp::now().as_second() + EXPIRE_UNREADABLE + 10;
        assert_eq!(room.sweep(later), 2);
    }

    #[test]
    fn file_name_has_client_server_method_and_digest() {
        let digest = crate::method_call::bundle::digest(b"x");
        let name = file_name(b"a.lab", b"b.lab", b"Get_It", &digest);
        assert_eq!(name, format!("a.lab_b.lab_Get_It_{digest}"));
        let long = file_name(&[b'a'; 255], &[b'b'; 255], &[b'c'; 128], &digest);
        assert!(long.len() < 255 - 10);
    }
}
