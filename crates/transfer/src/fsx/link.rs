//! Puts links in place with one rename, so that the name exists at any time.

use std::io;

use bstr::{BStr, BString};

use super::{Dir, Place, create, temp_files};

/// Creates a symbolic link. An existing object of that name is replaced, unless it is a directory.
pub fn place_symlink(dir: &Dir, name: &BStr, target: &BStr) -> io::Result<()> {
    let temp = temp_files::temp_name();
    create::stage_symlink(dir, temp.as_ref(), name, target)?;
    rename_over(dir, temp.as_ref(), name)
}

/// As [`place_symlink`], for a hard link.
pub fn place_hard_link(from: &Place, to: &Place) -> io::Result<()> {
    let temp = temp_files::temp_name();
    from.dir.hard_link(from.name(), &to.dir, temp.as_ref())?;
    rename_over(&to.dir, temp.as_ref(), to.name())
}

/// An object that is about to be replaced, held by a second name so that it can be restored.
#[derive(Debug)]
pub struct SavedLink {
    /// The second name; `None` if no object had the first one.
    second: Option<BString>,
}

impl SavedLink {
    /// The second name is a temporary one, so [`super::sweep`] removes it after a killed run.
    pub fn save(dir: &Dir, name: &BStr) -> io::Result<SavedLink> {
        if dir.look(name)?.is_none() {
            return Ok(SavedLink { second: None });
        }
        let second = temp_files::temp_name();
        dir.hard_link(name, dir, second.as_ref())?;
        Ok(SavedLink { second: Some(second) })
    }

    /// Restores the object under its old name.
    pub fn restore(self, dir: &Dir, name: &BStr) -> io::Result<()> {
        match self.second {
            Some(second) => rename_over(dir, second.as_ref(), name),
            None => dir.unlink(name),
        }
    }

    /// Drops the second name.
    pub fn discard(self, dir: &Dir) {
        if let Some(second) = self.second {
            let _ = dir.unlink(second.as_ref());
        }
    }
}

fn rename_over(dir: &Dir, temp: &BStr, name: &BStr) -> io::Result<()> {
    let result = dir.rename(temp, dir, name);
    // The temporary name is still there if the rename failed, or if both names are links to one file.
    let _ = dir.unlink(temp);
    result?;
    dir.sync()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_object_is_restored() {
        let top = tempfile::tempdir().unwrap();
        let dir = Dir::open(top.path()).unwrap();
        let read = |name: &str| std::fs::read_to_string(top.path().join(name)).ok();
        for (before, after) in [(Some("old"), "new"), (None, "new")] {
            if let Some(text) = before {
                std::fs::write(top.path().join("f"), text).unwrap();
            }
            for back in [true, false] {
                let held = SavedLink::save(&dir, "f".into()).unwrap();
                std::fs::write(top.path().join("t"), after).unwrap();
                dir.rename("t".into(), &dir, "f".into()).unwrap();
                if back {
                    held.restore(&dir, "f".into()).unwrap();
                    assert_eq!(read("f").as_deref(), before);
                } else {
                    held.discard(&dir);
                    assert_eq!(read("f").as_deref(), Some(after));
                }
            }
            std::fs::remove_file(top.path().join("f")).unwrap();
            assert_eq!(dir.names().unwrap(), Vec::<BString>::new());
        }
    }
}
