//! What the dialogues with all hosts of an upload share: options, files, archives and results.

use std::collections::HashMap;
use std::ffi::OsString;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bstr::{BString, ByteSlice};

use super::archive::ArchiveCache;
use super::file_list::{FileKind, FileList};
use crate::ssh;
use dsau_base::digest::hex;

/// The script for the hosts. It is sent over standard input; the command line has only its size.
pub(super) const UPLOAD_SCRIPT: &str = concat!(
    include_str!("../host_programs.sh"),
    include_str!("unpack.sh"),
    include_str!("upload.sh")
);

/// How files are copied.
#[derive(Clone, Debug, Default)]
pub struct UploadOptions {
    /// The directory to copy into. With a single source also its new name, if no directory is there.
    pub target: BString,
    /// The target must be a directory. Implied by a slash at its end and by several sources.
    pub into: bool,
    /// Keep owner and times of the source.
    pub keep: bool,
    /// Remove what is in the directories of the target and not in those of the source.
    pub delete: bool,
    /// Only show what would be done.
    pub dry: bool,
}

/// What was done on one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UploadStats {
    /// Files, links and directories that were sent.
    pub sent: usize,
    /// Files that the host had already.
    pub same: usize,
    /// Files and directories that were removed.
    pub removed: usize,
    /// Bytes sent, or still to be sent.
    pub bytes: u64,
    /// Bytes that a broken copy had left there and that were not sent again.
    pub resumed: u64,
    /// The target is no directory: the source got its name.
    pub named: bool,
    /// The script of the copy has started on the host: login and sudo have succeeded.
    pub started: bool,
}

/// A copy of the same files to many hosts.
#[derive(Debug)]
pub struct Upload {
    pub(super) files: FileList,
    pub(super) options: UploadOptions,
    /// The temporary names of large files on the hosts, by the index of the entry.
    pub(super) keys: HashMap<usize, String>,
    /// The remote paths of all entries, each with NUL at its end.
    names: OnceLock<Arc<[u8]>>,
    /// The same where the source gets the name of the target.
    renamed_names: OnceLock<Arc<[u8]>>,
    pub(super) archives: Mutex<ArchiveCache>,
    /// What was done on each host, by the index of its job.
    pub(super) outcomes: Mutex<HashMap<usize, UploadStats>>,
    pub(super) written: Arc<AtomicU64>,
    pub(super) to_write: AtomicU64,
}

impl Upload {
    /// A copy to any number of hosts.
    pub fn new(files: FileList, options: UploadOptions) -> Arc<Self> {
        let mut count: HashMap<[u8; 32], usize> = HashMap::new();
        let mut keys = HashMap::new();
        for (number, entry) in files.entries.iter().enumerate() {
            if let FileKind::Large(..) = entry.kind {
                // The temporary name is the digest. Two files may have the same content, so a serial number follows it.
                let duplicates = count.entry(entry.digest).and_modify(|n| *n += 1).or_insert(0);
                keys.insert(number, format!("{}.{duplicates}", hex(&entry.digest)));
            }
        }

        Arc::new(Upload {
            files,
            options,
            keys,
            names: OnceLock::new(),
            renamed_names: OnceLock::new(),
            archives: Mutex::default(),
            outcomes: Mutex::default(),
            written: Arc::default(),
            to_write: AtomicU64::new(0),
        })
    }

    /// The command that receives the copy on a host.
    pub fn command(&self) -> Vec<OsString> {
        // head may read beyond its count, so nothing else is sent until the script has answered.
        const BEGIN: &str = "S=$(head -c \"$1\") || exit 1; shift; eval \"$S\"";
        let several = self.files.count() != 1 || self.options.target.ends_with(b"/");
        // The script gets the name of the source if there is just one, and otherwise an empty argument.
        let only = match self.files.sources.as_slice() {
            [only] => only.name.as_bytes(),
            _ => b"",
        };
        ssh::script(
            BEGIN,
            &[
                UPLOAD_SCRIPT.len().to_string().as_bytes(),
                &self.options.target,
                if self.options.into || several { b"into" } else { b"as" },
                only,
                if self.options.keep { b"keep" } else { b"-" },
            ],
        )
    }

    /// The names of the sources on the hosts.
    pub fn sources(&self) -> impl Iterator<Item = &BString> {
        self.files.sources.iter().map(|top| &top.name)
    }

    /// Bytes sent, and bytes to send as far as that is known.
    pub fn progress(&self) -> (u64, u64) {
        let done = self.written.load(Ordering::Relaxed);
        let all = self.to_write.load(Ordering::Relaxed);
        (done.min(all), all)
    }

    /// What was done on the host with this index.
    pub fn outcome(&self, job: usize) -> UploadStats {
        self.outcomes().get(&job).copied().unwrap_or_default()
    }

    pub(super) fn outcomes(&self) -> MutexGuard<'_, HashMap<usize, UploadStats>> {
        self.outcomes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn archives(&self) -> MutexGuard<'_, ArchiveCache> {
        self.archives.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The path of an entry, relative to the directory where the copy runs. `renamed`: the source gets the name of the
    /// target.
    pub(super) fn remote_path(&self, number: usize, renamed: bool) -> BString {
        let path = &self.files.entries[number].path;
        let mut remote_path = BString::from("./");
        if !renamed {
            remote_path.extend_from_slice(path);
            return remote_path;
        }
        // Replace the first component with the last one of the target: `src/a` copied as `/opt/app` becomes `./app/a`.
        let target = &self.options.target;
        let name_start = target.rfind_byte(b'/').map_or(0, |at| at + 1);
        remote_path.extend_from_slice(&target[name_start..]);
        if let Some(at) = path.find_byte(b'/') {
            remote_path.extend_from_slice(&path[at..]);
        }
        remote_path
    }

    pub(super) fn names(&self, renamed: bool) -> Arc<[u8]> {
        let cache = if renamed { &self.renamed_names } else { &self.names };
        let names = cache.get_or_init(|| {
            (0..self.files.entries.len())
                .flat_map(|number| {
                    let mut name = Vec::from(self.remote_path(number, renamed));
                    name.push(0);
                    name
                })
                .collect()
        });
        Arc::clone(names)
    }
}
