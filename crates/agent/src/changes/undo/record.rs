//! The format of an undo log: one line of JSON before a change and one after it.

use std::collections::{HashMap, HashSet};
use std::io::{self, Read};

use bstr::{BStr, BString, ByteSlice, ByteVec};
use serde::{Deserialize, Serialize};

use super::retyped::Retyped;
use dsau_transfer::fsx::{Dir, Meta};
use dsau_transfer::state::key_of;

/// The log's name in the directory of a run.
pub(super) const LOG: &str = "log";
/// Bytes of the largest log that is read.
const MAX_LOG: u64 = 256 << 20;

/// About the run as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunHeader {
    /// Seconds since the epoch when it began.
    pub at: i64,
    /// The ID of the policy that ran; empty where it is not known.
    #[serde(default)]
    pub policy: String,
    /// The run that this one undid; `None` for a run of a policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_of: Option<u32>,
}

/// Mode and owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Perms {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileState {
    pub rights: Perms,
    pub size: u64,
    /// Device, inode, mtime and ctime. Equal stamps mean equal content.
    pub stamp: (u64, u64, i64, i64),
    /// blake3 of the content, where it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The file has other hard links.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_linked: bool,
}

/// The object that has a path at some time, if any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ObjectState {
    Nothing,
    File(FileState),
    Dir(Perms),
    Link {
        target: String,
        rights: Perms,
    },
    /// A pipe, socket or device.
    Other(Perms),
}

/// A file as it will be, logged before it has its name. Unknown values are not compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedFile {
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    /// blake3 of its content.
    pub digest: String,
}

/// Where the old content is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OldContent {
    /// Nothing needs saving: there was no content, or the [`ObjectState`] describes the object completely.
    Whole,
    /// In the directory of the run, in a file of this number.
    Content(u32),
    /// Under another name, as a whole.
    Moved(String),
    /// Nowhere, for this reason.
    Lost(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum LogLine {
    /// Repeated when more is known; the last one counts.
    Run(RunHeader),
    /// Before a change.
    Was {
        n: u32,
        path: String,
        /// See [`ObjectChange::real`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        real: Option<String>,
        /// Only mode and owner change.
        rights: bool,
        was: ObjectState,
        keep: OldContent,
        will: Option<ExpectedFile>,
    },
    /// After the change with that number.
    Is { n: u32, is: ObjectState },
    /// An undo restores this object next. From here on its stamp may differ.
    Back { path: String },
}

/// What a run left of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum After {
    /// As it was right after the change.
    Is(ObjectState),
    /// As it was going to be.
    Expected(ExpectedFile),
    /// The run was killed before the end of the change.
    Unknown,
}

/// All changes of one object by one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectChange {
    pub path: BString,
    /// In the journal of a service: the path without the links that were above it. They may lead elsewhere by now.
    pub real: Option<BString>,
    /// Only mode and owner were changed.
    pub rights: bool,
    /// Before the run.
    pub was: ObjectState,
    pub keep: OldContent,
    pub after: After,
}

/// What a run changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunRecord {
    retyped: Retyped,
    pub header: RunHeader,
    /// In order, each object once.
    pub changes: Vec<ObjectChange>,
    /// For an undo: the objects whose restoration began and has no end in the log.
    pub interrupted: HashSet<BString>,
}

impl Perms {
    pub fn of(meta: &Meta) -> Perms {
        Perms {
            mode: meta.mode(),
            uid: meta.uid(),
            gid: meta.gid(),
        }
    }
}

impl FileState {
    /// Without a digest: the content is not read.
    pub fn of(meta: &Meta) -> FileState {
        let short = |time: i128| i64::try_from(time).unwrap_or(0);
        let (device, inode) = meta.inode();
        FileState {
            rights: Perms::of(meta),
            size: meta.size(),
            stamp: (device, inode, short(meta.mtime()), short(meta.ctime())),
            digest: None,
            is_linked: meta.nlink() > 1,
        }
    }

    /// Nanoseconds since the epoch.
    pub fn mtime(&self) -> i128 {
        i128::from(self.stamp.2)
    }
}

impl ObjectState {
    pub fn of(dir: &Dir, name: &BStr, meta: Option<&Meta>) -> io::Result<ObjectState> {
        let Some(meta) = meta else {
            return Ok(ObjectState::Nothing);
        };

        Ok(if meta.is_file() {
            ObjectState::File(FileState::of(meta))
        } else if meta.is_dir() {
            ObjectState::Dir(Perms::of(meta))
        } else if meta.is_link() {
            ObjectState::Link {
                target: key_of(&dir.read_link(name)?),
                rights: Perms::of(meta),
            }
        } else {
            ObjectState::Other(Perms::of(meta))
        })
    }

    pub fn rights(&self) -> Option<Perms> {
        match self {
            ObjectState::Nothing => None,
            ObjectState::File(file) => Some(file.rights),
            ObjectState::Dir(rights) | ObjectState::Other(rights) | ObjectState::Link { rights, .. } => Some(*rights),
        }
    }

    /// The type as messages name it.
    pub fn word(&self) -> &'static str {
        match self {
            ObjectState::Nothing => "nothing",
            ObjectState::File(_) => "file",
            ObjectState::Dir(_) => "directory",
            ObjectState::Link { .. } => "link",
            ObjectState::Other(_) => "special file",
        }
    }
}

/// Reverses [`key_of`].
pub(super) fn bytes(text: &str) -> BString {
    Vec::unescape_bytes(text).into()
}

impl RunRecord {
    /// Reads the log of a run. The last line of a killed run may be cut off; it is ignored.
    pub(super) fn read(dir: &Dir) -> io::Result<RunRecord> {
        let mut text = Vec::new();
        dir.read(LOG.into())?.take(MAX_LOG + 1).read_to_end(&mut text)?;
        if text.len() as u64 > MAX_LOG {
            return Err(damaged("it is too large"));
        }
        RunRecord::parse(&text)
    }

    fn parse(text: &[u8]) -> io::Result<RunRecord> {
        let mut record = RunRecord::default();
        // The index in `changes` of each path, and of each numbered entry.
        let mut index_of_path: HashMap<BString, usize> = HashMap::new();
        let mut index_of_number: HashMap<u32, usize> = HashMap::new();
        let end_of_last_line = text.rfind_byte(b'\n').map_or(0, |end| end + 1);
        for line in text[..end_of_last_line].lines() {
            match serde_json::from_slice(line).map_err(damaged)? {
                LogLine::Run(header) => record.header = header,
                LogLine::Was {
                    n,
                    path,
                    real,
                    rights,
                    was,
                    keep,
                    will,
                } => {
                    let path = bytes(&path);
                    let real = real.as_deref().map(bytes);
                    let next = record.changes.len();
                    match was {
                        ObjectState::Dir(_) if !rights => record.retyped.note_removed_directory(&path, next),
                        ObjectState::Link { .. } => record.retyped.note_link(&path),
                        _ => {}
                    }

                    // A new path gets the index `next`, at which it is pushed below.
                    let index = *index_of_path
                        .entry(real.as_ref().unwrap_or(&path).clone())
                        .or_insert(next);
                    index_of_number.insert(n, index);
                    let after = will.map_or(After::Unknown, After::Expected);
                    match record.changes.get_mut(index) {
                        // The second change of the run: the state before the first one counts.
                        Some(change) => change.add_change(rights, was, keep, after),
                        None => record.changes.push(ObjectChange {
                            path,
                            real,
                            rights,
                            was,
                            keep,
                            after,
                        }),
                    }
                }
                LogLine::Is { n, is } => {
                    let next = record.changes.len();
                    let change = index_of_number
                        .get(&n)
                        .and_then(|index| record.changes.get_mut(*index))
                        .ok_or_else(|| damaged("result record without a change record"))?;
                    match is {
                        ObjectState::Dir(_) if !change.rights => record.retyped.note_new_directory(&change.path, next),
                        ObjectState::Link { .. } => record.retyped.note_link(&change.path),
                        _ => {}
                    }
                    change.became(is);
                    record.interrupted.remove(&change.path);
                }
                LogLine::Back { path } => {
                    record.interrupted.insert(bytes(&path));
                }
            }
        }
        record.retyped.finish(record.changes.iter().map(|change| &change.path));
        Ok(record)
    }

    /// Whether a link has the place of the directory in which an object was changed. Its path then leads to another object.
    pub(super) fn is_behind_link(&self, change: &ObjectChange) -> bool {
        self.retyped.is_behind_link(change.path.as_bstr())
    }
}

impl ExpectedFile {
    /// Its mode and owner, with those of `fallback` in place of unknown ones.
    pub(super) fn perms_or(&self, fallback: Perms) -> Perms {
        Perms {
            mode: self.mode.unwrap_or(fallback.mode),
            uid: self.uid.unwrap_or(fallback.uid),
            gid: self.gid.unwrap_or(fallback.gid),
        }
    }
}

impl After {
    /// The digest of the content of a file, where it is known.
    pub(super) fn digest(&self) -> Option<&str> {
        match self {
            After::Is(ObjectState::File(file)) => file.digest.as_deref(),
            After::Expected(will) => Some(&will.digest),
            After::Is(_) | After::Unknown => None,
        }
    }
}

impl ObjectChange {
    /// The path at which the object is restored.
    pub(super) fn location(&self) -> &BString {
        self.real.as_ref().unwrap_or(&self.path)
    }

    /// Adds a change of a later run. A change of mode or owner says nothing about the content, which somebody may have changed between
    /// the runs.
    pub(super) fn followed_by(&mut self, later: ObjectChange) {
        let new_rights = match &later.after {
            After::Is(state) if later.rights => state.rights(),
            _ => None,
        };
        // If the later run has changed only mode or owner of a file that was written here, the known content stays and gets these rights.
        match (&mut self.after, new_rights) {
            (After::Is(ObjectState::File(file)), Some(rights)) if !self.rights => file.rights = rights,
            (After::Expected(will), Some(Perms { mode, uid, gid })) => {
                will.mode = Some(mode);
                will.uid = Some(uid);
                will.gid = Some(gid);
            }
            _ => {
                self.add_change(later.rights, later.was, later.keep, later.after.clone());
                if let After::Is(_) = later.after {
                    self.after = later.after;
                }
            }
        }
    }

    /// Adds a further change of the object. The state before the first change stays, but gets the old content if that changes only now.
    fn add_change(&mut self, is_only_rights: bool, was: ObjectState, keep: OldContent, after: After) {
        if self.rights && !is_only_rights {
            // This is the first change of the content, so its old state is the original one, except for mode and owner, which have
            // changed before.
            let first_rights = self.was.rights();
            self.was = was;
            self.keep = keep;
            if let Some(first_rights) = first_rights
                && let ObjectState::File(FileState { rights, .. })
                | ObjectState::Dir(rights)
                | ObjectState::Link { rights, .. } = &mut self.was
            {
                *rights = first_rights;
            }
        }

        self.rights &= is_only_rights;
        // After a change of mode or owner, the content is still that of the earlier change.
        if !is_only_rights || self.after == After::Unknown {
            self.after = after;
        }
    }

    /// Sets the state after the change. If `is` lacks a digest, it takes over the one that is known: that of the expected file, or that
    /// of the previous state if size and mtime show that only mode or owner have changed.
    fn became(&mut self, mut is: ObjectState) {
        if let ObjectState::File(file) = &mut is
            && file.digest.is_none()
        {
            file.digest = match &self.after {
                After::Is(ObjectState::File(old)) if (old.size, old.mtime()) == (file.size, file.mtime()) => {
                    old.digest.clone()
                }
                After::Expected(will) => Some(will.digest.clone()),
                _ => None,
            };
        }
        self.after = After::Is(is);
    }
}

fn damaged(why: impl ToString) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the log is damaged: {}", why.to_string()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(mode: u32, size: u64) -> ObjectState {
        ObjectState::File(FileState {
            rights: Perms { mode, uid: 1, gid: 2 },
            size,
            stamp: (1, size, 3, 4),
            digest: None,
            is_linked: false,
        })
    }

    fn log(lines: &[LogLine]) -> Vec<u8> {
        let mut text = Vec::new();
        for line in lines {
            text.extend(serde_json::to_vec(line).unwrap());
            text.push(b'\n');
        }
        text
    }

    fn was(n: u32, rights: bool, was: ObjectState, keep: OldContent) -> LogLine {
        LogLine::Was {
            real: None,
            n,
            path: "/a\\xFF".into(),
            rights,
            was,
            keep,
            will: None,
        }
    }

    #[test]
    fn two_changes_of_a_file_become_one() {
        let lines = [
            LogLine::Run(RunHeader::default()),
            was(1, true, file(0o644, 5), OldContent::Whole),
            LogLine::Is {
                n: 1,
                is: file(0o600, 5),
            },
            was(2, false, file(0o600, 5), OldContent::Content(2)),
            LogLine::Is {
                n: 2,
                is: file(0o600, 9),
            },
        ];
        let record = RunRecord::parse(&log(&lines)).unwrap();
        let [change] = record.changes.as_slice() else {
            panic!("{record:?}")
        };

        assert_eq!(change.path, b"/a\xff".as_bstr());
        assert_eq!((change.rights, &change.keep), (false, &OldContent::Content(2)));
        assert_eq!(
            (&change.was, &change.after),
            (&file(0o644, 5), &After::Is(file(0o600, 9)))
        );
    }

    #[test]
    fn cut_off_log_is_read_and_damaged_log_refused() {
        let whole = log(&[
            LogLine::Run(RunHeader {
                at: 7,
                ..RunHeader::default()
            }),
            was(1, false, ObjectState::Nothing, OldContent::Whole),
            LogLine::Is {
                n: 1,
                is: file(0o600, 1),
            },
        ]);
        let first = whole.find_byte(b'\n').unwrap() + 1;
        for end in first..whole.len() {
            let record = RunRecord::parse(&whole[..end]).unwrap();
            assert_eq!(record.header.at, 7);
            assert!(record.changes.iter().all(|change| change.after == After::Unknown));
        }

        let mut junk = whole.clone();
        junk[first] = b'!';
        assert!(RunRecord::parse(&junk).is_err());
        assert!(
            RunRecord::parse(&log(&[LogLine::Is {
                n: 4,
                is: ObjectState::Nothing
            }]))
            .is_err()
        );
    }

    #[test]
    fn mode_change_keeps_the_digest() {
        let will = ExpectedFile {
            digest: "d".into(),
            ..ExpectedFile::default()
        };
        let begun = LogLine::Was {
            real: None,
            n: 1,
            path: "/a".into(),
            rights: false,
            was: ObjectState::Nothing,
            keep: OldContent::Whole,
            will: Some(will.clone()),
        };
        let record = RunRecord::parse(&log(std::slice::from_ref(&begun))).unwrap();
        assert_eq!(record.changes[0].after, After::Expected(will));

        let mut later = was(2, true, file(0o600, 1), OldContent::Whole);
        if let LogLine::Was { path, .. } = &mut later {
            *path = "/a".into();
        }

        let record = RunRecord::parse(&log(&[
            begun,
            later,
            LogLine::Is {
                n: 2,
                is: file(0o640, 1),
            },
        ]))
        .unwrap();
        let After::Is(ObjectState::File(file)) = &record.changes[0].after else {
            panic!("{record:?}")
        };
        assert_eq!((file.digest.as_deref(), file.rights.mode), (Some("d"), 0o640));
        assert_eq!(record.changes[0].was, ObjectState::Nothing);
    }
}
