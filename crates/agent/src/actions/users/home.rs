//! The home directory of a new account, where useradd(8) does not provide it: it exists already, or SELinux expects no home there.

use std::fs;
use std::io;
use std::path::Path;
use std::rc::Rc;

use bstr::{BStr, ByteSlice};

use super::{CHANGE, User};
use crate::accounts::database::{Account, Database};
use crate::{BytesPath, Level};
use dsau_base::sys::Paths;
use dsau_base::sys::accounts::{LOGIN_DEFS, setting};
use dsau_base::sys::selinux::{Kind, Label};
use dsau_policy::{Rule, Section};
use dsau_transfer::fsx::{self, Dir, FileAttributes, Place, StagedFile};

/// Whether `home` is missing, and unknown to the SELinux policy as a home.
pub(super) fn is_unexpected(home: &Path) -> io::Result<bool> {
    let label = Label::configured_at(home, Kind::Dir)?;
    Ok(label.is_some_and(|label| label.type_name() != "user_home_dir_t") && fs::symlink_metadata(home).is_err())
}

/// Creates the home directory, with the mode and the skeleton that useradd would use.
pub(super) fn create(paths: &Paths, account: &Account) -> io::Result<()> {
    let octal = |name| u32::from_str_radix(&setting(paths, LOGIN_DEFS, name)?, 8).ok();
    let mode = octal("HOME_MODE").unwrap_or_else(|| 0o777 & !octal("UMASK").unwrap_or(0o022));
    let skeleton = setting(paths, "/etc/default/useradd", "SKEL").unwrap_or_else(|| "/etc/skel".into());
    let skeleton = match Dir::open(&paths.at(&skeleton)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        skeleton => Some(skeleton?),
    };
    let (place, _) = Place::with_parents(&account.home_below(paths), 0o755)?;
    copy_tree(
        skeleton.as_ref(),
        &place.dir,
        place.name(),
        mode,
        (account.uid, account.gid),
    )
}

impl User<'_, '_> {
    /// Makes a new account the owner of a home directory that has existed before it, such as a mount point or the parent of a golden file.
    /// useradd(8) leaves such a directory to root. If the directory may have another purpose, it is only reported.
    pub(super) fn adopt_home(&mut self, database: &Database, account: &Account) -> io::Result<()> {
        let home = account.home.as_path();
        let query = &self.run.query;
        let Ok(dir) = Dir::open(&account.home_below(query.paths)) else {
            return Ok(());
        };

        let owner = dir.self_meta()?.uid();
        let rules = [Section::Directories, Section::Files]
            .map(|section| query.rules(section))
            .concat();
        let sets_owner = |rule: &Rc<Rule>| {
            let paths = query.iterate(rule.promiser.as_bstr());
            query.holds(&rule.class)
                && rule.attrs.get("owner").is_some()
                && paths.iter().any(|path| path.as_path() == home)
        };
        if owner == account.uid || rules.iter().any(sets_owner) {
            return Ok(());
        }

        let is_shared = database
            .others(account)
            .any(|other| other.home.as_path().starts_with(home));
        let settings = self.settings(database, account);
        let is_jail = settings.fixed("chrootdirectory").iter().any(|dir| dir != "none");
        if owner == 0 && is_meant_for(home, account.name.as_path()) && !is_shared && !is_jail {
            dir.as_object()?.chown(Some(account.uid), Some(account.gid))?;
            self.report(CHANGE, &format!("owner of {}", account.home));
        } else {
            let text = format_args!(
                "Warning: user {}: the home directory {} already exists and belongs to {}; set its owner in 'directories:'",
                account.name,
                account.home,
                crate::rules::owner::user_name(owner)
            );
            self.run.effects.report.say(Level::Silent, text);
        }
        Ok(())
    }
}

/// Whether a directory is named after an account, and is no part of the system such as `/bin`, `/usr/games` or `/var/mail`.
fn is_meant_for(home: &Path, name: &Path) -> bool {
    let is_of_system = ["/etc", "/usr"].iter().any(|top| home.starts_with(top))
        || ["/", "/var"].iter().any(|top| home.parent() == Some(Path::new(top)));
    home.ends_with(name) && !is_of_system
}

/// Copies `from` to a new directory. `owner` is a user ID and a group ID. The new directory is closed to the user until it is
/// complete.
fn copy_tree(from: Option<&Dir>, parent: &Dir, name: &BStr, mode: u32, owner: (u32, u32)) -> io::Result<()> {
    fsx::make_dir(parent, name, 0o700)?;
    let to = parent.dir(name)?;
    if to.self_meta()?.uid() != nix::unistd::geteuid().as_raw() || !to.names()?.is_empty() {
        return Err(io::Error::other("the directory was replaced"));
    }

    let uid = Some(owner.0);
    let gid = Some(owner.1);
    if let Some(from) = from {
        for name in from.names()? {
            let name = name.as_bstr();
            let meta = from.meta(name)?;
            let mode = meta.mode() & 0o777;
            if meta.is_dir() {
                copy_tree(Some(&from.dir(name)?), &to, name, mode, owner)?;
            } else if meta.is_link() {
                fsx::place_symlink(&to, name, from.read_link(name)?.as_bstr())?;
                to.object(name)?.chown(uid, gid)?;
            } else if meta.is_file() {
                let mut file = StagedFile::new(&to)?;
                file.fill(&mut from.read(name)?)?;
                let wanted = FileAttributes {
                    mode,
                    uid,
                    gid,
                    ..FileAttributes::default()
                };
                file.commit(name, &wanted, None)?;
            }
        }
    }
    to.as_object()?.chown(uid, gid)?;
    to.chmod_self(mode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt, symlink};

    #[test]
    fn skeleton_is_copied_without_following_links() {
        let top = tempfile::tempdir().unwrap();
        let at = |path: &str| top.path().join(path);
        fs::create_dir_all(at("skel/.config")).unwrap();
        fs::write(at("skel/.config/rc"), "text").unwrap();
        symlink("/etc/passwd", at("skel/link")).unwrap();

        let skeleton = Dir::open(&at("skel")).unwrap();
        let parent = Dir::open(top.path()).unwrap();
        let meta = parent.self_meta().unwrap();
        let copy = || copy_tree(Some(&skeleton), &parent, "app".into(), 0o750, (meta.uid(), meta.gid()));
        copy().unwrap();
        assert_eq!(fs::metadata(at("app")).unwrap().mode() & 0o777, 0o750);
        assert_eq!(fs::read(at("app/.config/rc")).unwrap(), b"text");
        assert_eq!(fs::read_link(at("app/link")).unwrap(), Path::new("/etc/passwd"));
        assert_eq!(copy().unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    }
}
