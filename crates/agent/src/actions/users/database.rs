//! Accounts and groups: passwd(5), shadow(5) and group(5), then the name service for those that are not local.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use super::UserError;
use crate::BytesPath;
use dsau_base::sys::Paths;

/// The expiry date of a locked account in days since 1970, as usermod(8) recommends it.
pub(super) const LOCKED_EXPIRY: &str = "1";

/// The directory of `DSAU_ROOT`, if it is set. Accounts are then those below it, and the machine's own are not changed.
pub(super) fn prefix(paths: &Paths) -> Option<PathBuf> {
    let root = std::path::absolute(paths.at("/")).ok()?;
    root.parent().is_some().then(|| root.components().collect())
}

/// A path of an account, below `DSAU_ROOT`.
pub(super) fn below(paths: &Paths, path: &BString) -> PathBuf {
    let path = path.as_path();
    paths.at("/").join(path.strip_prefix("/").unwrap_or(path))
}

pub(super) struct Account {
    pub name: BString,
    pub uid: u32,
    pub gid: u32,
    pub comment: BString,
    pub home: BString,
    pub shell: BString,
    login: LoginEntry,
}

enum LoginEntry {
    Local(Login),
    /// Only root can read shadow(5).
    Unreadable(io::ErrorKind),
    NotLocal,
}

/// The fields of shadow(5) that decide whether an account can log in.
pub(super) struct Login {
    password: BString,
    expiry: BString,
}

impl Login {
    pub fn is_locked(&self) -> bool {
        self.password.starts_with(b"!") && self.has_locked_expiry()
    }

    /// Any other date is one that an administrator has chosen.
    pub fn has_locked_expiry(&self) -> bool {
        self.expiry == LOCKED_EXPIRY
    }

    /// Whether the password field has a hash, locked or not.
    pub fn has_password(&self) -> bool {
        self.password.iter().any(|byte| !b"!*".contains(byte))
    }
}

impl Account {
    pub fn is_local(&self) -> bool {
        !matches!(self.login, LoginEntry::NotLocal)
    }

    pub fn login(&self) -> Result<&Login, UserError> {
        match &self.login {
            LoginEntry::Local(login) => Ok(login),
            LoginEntry::Unreadable(kind) => Err(UserError::file(Path::new("/etc/shadow"))((*kind).into())),
            LoginEntry::NotLocal => Err(UserError::NotLocal),
        }
    }

    pub fn home_below(&self, paths: &Paths) -> PathBuf {
        below(paths, &self.home)
    }
}

pub(super) struct Group {
    pub name: BString,
    pub gid: u32,
    pub members: Vec<BString>,
}

pub(super) struct Database {
    passwd: Vec<u8>,
    group: Vec<u8>,
    shadow: io::Result<Vec<u8>>,
    asks_name_service: bool,
}

fn entries(text: &[u8]) -> impl Iterator<Item = Vec<&[u8]>> {
    text.lines().map(|line| line.split_str(":").collect())
}

fn number(text: &[u8]) -> Option<u32> {
    text.to_str().ok()?.parse().ok()
}

impl Database {
    pub fn read(paths: &Paths) -> Result<Database, UserError> {
        let read = |name: &str| fs::read(paths.at(name)).map_err(UserError::file(&paths.at(name)));
        Ok(Database {
            passwd: read("/etc/passwd")?,
            group: read("/etc/group")?,
            shadow: fs::read(paths.at("/etc/shadow")),
            asks_name_service: prefix(paths).is_none(),
        })
    }

    pub fn account(&self, name: &[u8]) -> Option<Account> {
        let mut local = entries(&self.passwd).filter(|fields| fields.first() == Some(&name));
        local.find_map(|fields| self.local_account(&fields)).or_else(|| {
            let name = name.to_str().ok().filter(|_| self.asks_name_service)?;
            let user = nix::unistd::User::from_name(name).ok()??;
            Some(Account {
                name: user.name.into(),
                uid: user.uid.as_raw(),
                gid: user.gid.as_raw(),
                comment: user.gecos.into_bytes().into(),
                home: user.dir.into_os_string().into_vec().into(),
                shell: user.shell.into_os_string().into_vec().into(),
                login: LoginEntry::NotLocal,
            })
        })
    }

    fn local_account(&self, fields: &[&[u8]]) -> Option<Account> {
        let [name, password, uid, gid, comment, home, shell] = *fields else {
            return None;
        };
        let login = match &self.shadow {
            Ok(shadow) => {
                let entry = entries(shadow).find(|fields| fields.first() == Some(&name));
                let field = |index: usize| entry.as_ref()?.get(index).copied();
                LoginEntry::Local(Login {
                    password: field(1).unwrap_or(password).into(),
                    expiry: field(7).unwrap_or_default().into(),
                })
            }
            Err(error) => LoginEntry::Unreadable(error.kind()),
        };
        Some(Account {
            name: name.into(),
            uid: number(uid)?,
            gid: number(gid)?,
            comment: comment.into(),
            home: home.into(),
            shell: shell.into(),
            login,
        })
    }

    /// Another account whose home directory is that of `account`, or inside it.
    pub fn other_home_within(&self, account: &Account, paths: &Paths) -> Option<BString> {
        let resolved = |account: &Account| {
            let home = account.home_below(paths);
            fs::canonicalize(&home).unwrap_or(home)
        };
        let home = resolved(account);
        let mut accounts = entries(&self.passwd).filter_map(|fields| self.local_account(&fields));
        let other = accounts.find(|other| other.name != account.name && resolved(other).starts_with(&home));
        other.map(|other| other.name)
    }

    fn local_groups(&self) -> impl Iterator<Item = Group> {
        entries(&self.group).filter_map(|fields| {
            let [name, _, gid, members] = *fields else { return None };
            Some(Group {
                name: name.into(),
                gid: number(gid)?,
                members: members.split_str(",").map(BString::from).collect(),
            })
        })
    }

    /// A group by name or number.
    pub fn group(&self, name: &[u8]) -> Option<Group> {
        let mut local = self.local_groups();
        let local = local.find(|group| group.name == name || Some(group.gid) == number(name));
        local.or_else(|| {
            let name = name.to_str().ok().filter(|_| self.asks_name_service)?;
            let group = nix::unistd::Group::from_name(name).ok()??;
            Some(Group {
                name: group.name.into(),
                gid: group.gid.as_raw(),
                members: group.mem.into_iter().map(BString::from).collect(),
            })
        })
    }

    /// The local groups that list this user as a member.
    pub fn groups_of(&self, user: &BString) -> BTreeSet<BString> {
        let groups = self.local_groups().filter(|group| group.members.contains(user));
        groups.map(|group| group.name).collect()
    }
}
