//! Backups of files that are replaced: `F.cfsaved`, with a time stamp in the name, or in a repository. See "The old content"
//! and `Repository` in share/doc/cfengine/reference.md.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice};

use super::{FileAttributes, Place, StagedFile, temp_files};
use dsau_base::sys::at::Dir;

/// Set-user-ID and set-group-ID.
const SET_ID_BITS: u32 = 0o6000;

/// The backups one run has made. When two rules change the same file, the backup stays what was there before the run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupsMade(Rc<RefCell<HashSet<PathBuf>>>);

/// How a file is backed up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// The backups that this run has made already.
    pub made: BackupsMade,
    /// The path of the file; its name in the repository is made of it.
    pub path: PathBuf,
    /// Added to the name, usually `.cfsaved`.
    pub suffix: BString,
    /// The start of the run, for a name with a time stamp; `None` for a single backup.
    pub stamp: Option<jiff::ZonedDateTime>,
    /// The directory that backups are moved to, and the character that stands for `/` in their names.
    pub repository: Option<(PathBuf, u8)>,
}

impl Backup {
    /// `F.cfsaved` beside the file.
    pub fn beside(path: &Path) -> Self {
        Backup {
            made: BackupsMade::default(),
            path: path.to_path_buf(),
            suffix: ".cfsaved".into(),
            stamp: None,
            repository: None,
        }
    }

    /// The path of the backup, unless it goes to a repository.
    pub fn path_beside(&self) -> Option<PathBuf> {
        let name = self.name_of(self.path.file_name()?.as_bytes().as_bstr());
        let path = self.path.with_file_name(std::ffi::OsStr::from_bytes(&name));
        self.repository.is_none().then_some(path)
    }

    /// The path of the backup if its repository is full. The dot hides it from the wildcards of services.
    pub fn hidden_path(&self) -> PathBuf {
        let name = self.name_of(self.path.file_name().unwrap_or_default().as_bytes().as_bstr());
        self.path
            .with_file_name(std::ffi::OsStr::from_bytes(&[b".", name.as_slice()].concat()))
    }

    /// The name of a backup: `F.cfsaved`, or `F_EPOCH_Sat_Nov_21_20_46_57_2026_.cfsaved`.
    pub fn name_of(&self, name: &BStr) -> BString {
        let mut saved = BString::from(name.as_bytes());
        if let Some(stamp) = &self.stamp {
            let text = stamp.strftime("_%s_%a %b %e %H:%M:%S %Y_").to_string();
            saved.extend(
                text.bytes()
                    .map(|byte| if matches!(byte, b' ' | b':') { b'_' } else { byte }),
            );
        }
        saved.extend_from_slice(&self.suffix);
        fit_name_max(saved)
    }
}

/// Where a backup is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saved {
    /// The path that the backup has beside the file, or would have there if it were not moved.
    pub beside: PathBuf,
    /// Its path in the repository, or its hidden name beside the file if the repository is full.
    pub moved: Option<PathBuf>,
    /// This call has made the backup, under a name with a time stamp. No later backup replaces such a file; see [`Saved::take_back`].
    pub(super) is_extra: bool,
}

impl Saved {
    /// The directory that it was moved to.
    pub fn repository(&self) -> Option<&Path> {
        self.moved.as_deref()?.parent()
    }

    /// To be called if the file was not changed after all. Removes a new backup with a time stamp, because each failing run would otherwise
    /// leave one more.
    pub fn take_back(&self) {
        let path = self.moved.as_ref().unwrap_or(&self.beside);
        if self.is_extra
            && let Ok(place) = Place::of(path)
        {
            let _ = place.dir.unlink(place.name());
        }
    }
}

/// A path as one name: every `/` becomes the given character.
pub fn canonical(path: &Path, rep_char: u8) -> BString {
    fit_name_max(
        path.as_os_str()
            .as_bytes()
            .iter()
            .map(|byte| if *byte == b'/' { rep_char } else { *byte })
            .collect(),
    )
}

/// Shortens a name that is too long for a directory. The result is a digest of the whole name, which keeps it unique, followed by the end
/// of the name, which keeps its suffix.
fn fit_name_max(name: BString) -> BString {
    const NAME_MAX: usize = 255;
    const KEPT: usize = 200;
    if name.len() <= NAME_MAX {
        return name;
    }

    // The end that is kept begins with a whole character.
    let start = name
        .char_indices()
        .map(|(start, ..)| start)
        .find(|start| name.len() - start <= KEPT);
    [
        &blake3::hash(&name).to_hex().as_bytes()[..32],
        b"_",
        &name[start.unwrap_or_default()..],
    ]
    .concat()
    .into()
}

/// Gives an object a second name; where there are no hard links, a copy. The caller then renames the new object over it.
pub fn save(dir: &Dir, name: &BStr, backup: &Backup) -> io::Result<Saved> {
    let saved = save_unsynced(dir, name, backup)?;
    match saved.repository() {
        Some(repository) => Dir::open(repository)?.sync()?,
        None => dir.sync()?,
    }
    Ok(saved)
}

/// As [`save`], without syncing the directory or the repository: the caller does that once for many files.
pub fn save_unsynced(dir: &Dir, name: &BStr, backup: &Backup) -> io::Result<Saved> {
    let backup_name = backup.name_of(name);
    let beside = backup.path.with_file_name(std::ffi::OsStr::from_bytes(&backup_name));
    let moved = backup.repository.as_ref().map(|(repository, rep_char)| {
        let place = canonical(&beside, *rep_char);
        repository.join(std::ffi::OsStr::from_bytes(&place))
    });
    if moved.is_none() {
        return save_at(dir, name, backup, beside, None);
    }

    // A full repository must neither stop the change nor lose the old content. The backup then becomes a hidden copy beside the file,
    // as private as it would be in the repository. If this run has made that copy already, it stays the backup.
    let hidden = backup.hidden_path();
    let is_new = !backup.made.0.borrow().contains(&hidden);
    if is_new {
        match save_at(dir, name, backup, beside.clone(), moved) {
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {}
            result => return result,
        }
        copy_privately(dir, name, hidden.file_name().unwrap_or_default().as_bytes().as_bstr())?;
        backup.made.0.borrow_mut().insert(hidden.clone());
    }

    Ok(Saved {
        beside,
        moved: Some(hidden),
        is_extra: is_new && backup.stamp.is_some(),
    })
}

/// Copies a file to the name `second` in the same directory, readable by the effective user alone.
fn copy_privately(dir: &Dir, name: &BStr, second: &BStr) -> io::Result<()> {
    if !dir.meta(name)?.is_file() {
        return link_or_copy(dir, name, dir, second);
    }
    let mut staged = StagedFile::new(dir)?;
    staged.fill(&mut dir.read(name)?)?;
    staged.flush()?;
    let attributes = FileAttributes {
        mode: 0o600,
        uid: Some(nix::unistd::geteuid().as_raw()),
        carry: false,
        ..FileAttributes::default()
    };
    staged.commit(second, &attributes, None).map(drop)
}

/// Makes the backup at `moved`, or else at `beside`, unless this run has made it already.
fn save_at(dir: &Dir, name: &BStr, backup: &Backup, beside: PathBuf, moved: Option<PathBuf>) -> io::Result<Saved> {
    let place = moved.as_ref().unwrap_or(&beside);
    if backup.made.0.borrow().contains(place) {
        return Ok(Saved {
            beside,
            moved,
            is_extra: false,
        });
    }

    match &moved {
        None => link_or_copy(
            dir,
            name,
            dir,
            beside.file_name().unwrap_or_default().as_bytes().as_bstr(),
        )?,
        Some(target) => {
            let (target, _) = Place::with_parents(target, 0o700)?;
            link_or_copy(dir, name, &target.dir, target.name())?;
        }
    }

    backup.made.0.borrow_mut().insert(place.clone());
    Ok(Saved {
        beside,
        moved,
        is_extra: backup.stamp.is_some(),
    })
}

/// Gives an object a second name, replacing what has that name, in one step.
fn link_or_copy(from: &Dir, name: &BStr, to: &Dir, second: &BStr) -> io::Result<()> {
    let meta = from.meta(name)?;
    if meta.is_file() && meta.mode() & SET_ID_BITS != 0 {
        // A hard link would keep the set-ID bits, and a faulty program that was replaced would stay runnable with the rights of its owner.
        // A copy drops these bits.
        return copy(from, name, to, second);
    }
    if from.hard_link(name, to, second).is_ok() {
        return Ok(());
    }

    // The name may be taken: link to a temporary name, and rename that over it. Where no link can be made at all, copy.
    let temp = temp_files::temp_name();
    match from.hard_link(name, to, temp.as_ref()) {
        Ok(()) => {
            let result = to.rename(temp.as_ref(), to, second);
            // rename(2) does nothing when both names are links to one file, so the temporary name may still exist.
            let _ = to.unlink(temp.as_ref());
            result
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(error),
        Err(_) => copy(from, name, to, second),
    }
}

/// Copies a file or a symbolic link. The copy has no set-user-ID or set-group-ID bit.
fn copy(from: &Dir, name: &BStr, to: &Dir, second: &BStr) -> io::Result<()> {
    let meta = from.meta(name)?;
    if meta.is_link() {
        let temp = temp_files::temp_name();
        super::create::stage_symlink(to, temp.as_ref(), second, from.read_link(name)?.as_ref())?;
        return to.rename(temp.as_ref(), to, second);
    }

    let mut staged = StagedFile::new(to)?;
    staged.fill(&mut from.read(name)?)?;
    staged.flush()?;
    let is_root = nix::unistd::geteuid().is_root();
    let attributes = FileAttributes {
        mode: meta.mode() & !SET_ID_BITS,
        uid: is_root.then(|| meta.uid()),
        gid: is_root.then(|| meta.gid()),
        times: Some((meta.atime(), meta.mtime())),
        carry: false,
        ..FileAttributes::default()
    };
    staged.commit(second, &attributes, None).map(|_| ())
}

impl StagedFile<'_> {
    /// Checks the content, makes a backup if one is wanted, and renames the new file over the old one, durably. After an
    /// error the old file is unchanged.
    pub fn commit(
        mut self,
        name: &BStr,
        attributes: &FileAttributes,
        backup: Option<&Backup>,
    ) -> io::Result<Option<Saved>> {
        let old = self.finish(name, attributes)?;
        self.file().sync_all()?;
        let saved = match (old, backup) {
            (Some(_), Some(backup)) => Some(save(self.dir, name, backup)?),
            _ => None,
        };
        if let Err(error) = self.take_name(name) {
            // `ResourceBusy` means that overwriting a mounted file has failed, and only the backup may have the old content. After any
            // other error the old file is intact, and needs no backup.
            if let Some(saved) = saved
                && error.kind() != io::ErrorKind::ResourceBusy
            {
                saved.take_back();
            }
            return Err(error);
        }
        self.dir.sync()?;
        Ok(saved)
    }
}

/// Replaces or makes a file with the given content.
pub fn write_whole(
    dir: &Dir,
    name: &BStr,
    content: &[u8],
    attributes: &FileAttributes,
    backup: Option<&Backup>,
) -> io::Result<Option<Saved>> {
    let mut staged = StagedFile::new(dir)?;
    staged.write_all(content)?;
    staged.commit(name, attributes, backup)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fsx::write_whole;
    use std::fs;

    #[test]
    fn replaced_file_is_kept_as_backup() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("f");
        let dir = Dir::open(top.path()).unwrap();
        for (content, kept) in [("one", None), ("two", Some("one")), ("three", Some("two"))] {
            // Each in a run of its own.
            let keep = Backup::beside(&path);
            let saved = write_whole(
                &dir,
                "f".into(),
                content.as_bytes(),
                &FileAttributes::default(),
                Some(&keep),
            )
            .unwrap();
            assert_eq!(saved.is_some(), kept.is_some());
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
            assert_eq!(fs::read_to_string(top.path().join("f.cfsaved")).ok().as_deref(), kept);
        }
        assert_eq!(dir.names().unwrap(), ["f", "f.cfsaved"]);
    }

    #[test]
    fn interrupted_backup_is_repeated() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("f");
        fs::write(&path, "old").unwrap();
        let dir = Dir::open(top.path()).unwrap();
        for _ in 0..2 {
            save(&dir, "f".into(), &Backup::beside(&path)).unwrap();
        }
        assert_eq!(dir.names().unwrap(), ["f", "f.cfsaved"]);
    }

    #[test]
    fn backup_has_the_content_before_the_run() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("f");
        fs::write(&path, "mine").unwrap();
        let dir = Dir::open(top.path()).unwrap();
        let keep = Backup::beside(&path);
        for content in ["one", "two"] {
            write_whole(
                &dir,
                "f".into(),
                content.as_bytes(),
                &FileAttributes::default(),
                Some(&keep),
            )
            .unwrap();
        }
        assert_eq!(fs::read_to_string(top.path().join("f.cfsaved")).unwrap(), "mine");
        assert_eq!(fs::read_to_string(&path).unwrap(), "two");
    }

    #[test]
    fn backup_loses_set_id_bits() {
        use std::os::unix::fs::PermissionsExt;
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("f");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o4755)).unwrap();
        let dir = Dir::open(top.path()).unwrap();
        save(&dir, "f".into(), &Backup::beside(&path)).unwrap();
        let mode = |name: &str| fs::metadata(top.path().join(name)).unwrap().permissions().mode() & 0o7777;
        assert_eq!((mode("f"), mode("f.cfsaved")), (0o4755, 0o755));
    }

    #[test]
    fn backup_names() {
        let stamp = "2026-11-21T20:46:57+00:00[UTC]".parse().unwrap();
        let keep = Backup {
            stamp: Some(stamp),
            ..Backup::beside(Path::new("/etc/hosts"))
        };
        assert_eq!(
            keep.name_of("hosts".into()),
            "hosts_1795294017_Sat_Nov_21_20_46_57_2026_.cfsaved"
        );
        assert_eq!(canonical(Path::new("/etc/hosts.cfsaved"), b'_'), "_etc_hosts.cfsaved");
    }

    #[test]
    fn repository_name_has_the_whole_path() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("f");
        fs::write(&path, "old").unwrap();
        let dir = Dir::open(top.path()).unwrap();
        let keep = Backup {
            repository: Some((top.path().join("repo"), b'_')),
            ..Backup::beside(&path)
        };
        let saved = save(&dir, "f".into(), &keep).unwrap();
        let moved = saved.moved.unwrap();
        assert!(moved.to_str().unwrap().ends_with("_f.cfsaved"));
        assert_eq!(fs::read_to_string(moved).unwrap(), "old");
        assert!(!top.path().join("f.cfsaved").exists());
    }
}
