//! Accounts and groups: passwd(5), shadow(5) and group(5), then the name service for those that are not local.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};
use nix::errno::Errno;
use nix::unistd::Gid;

use super::UserError;
use crate::BytesPath;
use dsau_base::digest::{self, Digest};
use dsau_base::sys::Paths;

/// The expiry date of a locked account in days since 1970, as usermod(8) recommends it.
pub const LOCKED_DAY: i64 = 1;
/// [`LOCKED_DAY`] as an argument of the tools.
pub const LOCKED_EXPIRY: &str = "1";

/// The directory of `DSAU_ROOT`, if it is set. Accounts are then those below it, and the machine's own are not changed.
pub fn prefix(paths: &Paths) -> Option<PathBuf> {
    let root = std::path::absolute(paths.at("/")).ok()?;
    // Only `/` has no parent. Collecting the components drops a trailing slash.
    root.parent().is_some().then(|| root.components().collect())
}

/// A path of an account, below `DSAU_ROOT`.
pub fn below(paths: &Paths, path: &BString) -> PathBuf {
    let path = path.as_path();
    paths.at("/").join(path.trim_prefix("/"))
}

pub struct Account {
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
pub struct Login {
    pub password: BString,
    /// Dates are in days since 1970.
    pub expiry: Option<i64>,
    last_change: Option<i64>,
    max_age: Option<i64>,
}

impl Login {
    pub fn is_locked(&self) -> bool {
        self.password.starts_with(b"!") && self.expiry == Some(LOCKED_DAY)
    }

    /// Whether the expiry date is one that stands for a lock. Any other date is one that an administrator has chosen.
    pub fn has_locked_expiry(&self) -> bool {
        matches!(self.expiry, Some(0 | 1))
    }

    /// Whether the password has expired or will expire. A last change on day 0 forces a new password at the next login. chage(1) takes a
    /// maximum age of 10000 days or more as no limit.
    pub fn ages(&self) -> bool {
        self.last_change == Some(0) || self.max_age.is_some_and(|days| days < 10_000)
    }

    pub fn has_aged(&self, today: i64) -> bool {
        let dates = self.last_change.zip(self.max_age);
        self.last_change == Some(0) || dates.is_some_and(|(changed, days)| today - changed > days)
    }

    /// Whether the password field has a hash, locked or not.
    pub fn has_password(&self) -> bool {
        self.password.iter().any(|byte| !b"!*".contains(byte))
    }
}

pub fn default_home(name: &BString) -> BString {
    format!("/home/{name}").into()
}

impl Account {
    fn of_directory(user: nix::unistd::User) -> Account {
        Account {
            name: user.name.into(),
            uid: user.uid.as_raw(),
            gid: user.gid.as_raw(),
            comment: user.gecos.into_bytes().into(),
            home: user.dir.into_os_string().into_vec().into(),
            shell: user.shell.into_os_string().into_vec().into(),
            login: LoginEntry::NotLocal,
        }
    }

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

pub struct Group {
    pub name: BString,
    pub gid: u32,
    pub members: Vec<BString>,
    pub is_local: bool,
}

/// The names that sshd's `Match`, `AllowUsers` and their like compare.
pub struct Identity {
    pub user: BString,
    pub groups: Vec<BString>,
}

/// The contents of the three local files.
pub struct Database {
    passwd: Vec<u8>,
    group: Vec<u8>,
    shadow: io::Result<Vec<u8>>,
    /// False below `DSAU_ROOT`, where only the files count.
    asks_name_service: bool,
}

fn entries(text: &[u8]) -> impl Iterator<Item = Vec<&[u8]>> {
    text.lines().map(|line| line.split_str(":").collect())
}

/// The entries with this name.
fn named<'a>(text: &'a [u8], name: &[u8]) -> impl Iterator<Item = Vec<&'a [u8]>> {
    let has_name = move |line: &&[u8]| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(b":"));
    text.lines().filter(has_name).flat_map(entries)
}

fn number(text: &[u8]) -> Option<u32> {
    text.to_str().ok()?.parse().ok()
}

/// Converts an answer of the name service. getpwnam(3) may also report a missing name as `ENOENT` or `ESRCH`;
/// `actions/users/directory` decides whether to believe that.
fn answer<T>(name: &str, result: nix::Result<Option<T>>) -> Result<Option<T>, UserError> {
    match result {
        Err(Errno::ENOENT | Errno::ESRCH) => Ok(None),
        result => result.map_err(|errno| UserError::Lookup {
            name: name.into(),
            why: format!("{}; check the directory service", errno.desc()),
        }),
    }
}

#[cfg(test)]
impl Database {
    /// Has the account anna, a member of adm, with these fields of shadow(5).
    pub fn example(shadow: &str) -> Database {
        Database {
            passwd: "anna:x:1000:1000::/home/anna:/bin/sh\n".into(),
            group: "adm:x:4:anna\nanna:x:1000:\n".into(),
            shadow: Ok(format!("anna:{shadow}\n").into()),
            asks_name_service: false,
        }
    }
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

    pub fn account(&self, name: &[u8]) -> Result<Option<Account>, UserError> {
        if let Some(account) = named(&self.passwd, name).find_map(|fields| self.local_account(&fields)) {
            return Ok(Some(account));
        }
        if !self.asks_name_service {
            return Ok(None);
        }

        let Ok(name) = name.to_str() else {
            return Ok(None);
        };
        Ok(answer(name, nix::unistd::User::from_name(name))?.map(Account::of_directory))
    }

    /// The account with this user ID, unless it is a local one.
    pub fn directory_account(&self, uid: u32) -> Result<Option<Account>, UserError> {
        if !self.asks_name_service || self.has_uid(uid) {
            return Ok(None);
        }
        let user = answer(&format!("user ID {uid}"), nix::unistd::User::from_uid(uid.into()))?;
        Ok(user.map(Account::of_directory))
    }

    /// A digest of all that the local files say of an account, which may not exist.
    pub fn version_of(&self, name: &BString) -> Digest {
        let files = [&self.passwd[..], self.shadow.as_deref().unwrap_or_default()];
        let mut fields: Vec<&[u8]> = files.iter().flat_map(|file| named(file, name)).flatten().collect();
        let groups = self.groups_of(name);
        fields.extend(groups.iter().map(|group| group.as_slice()));
        digest::blake3(&bstr::join(":", fields))
    }

    fn local_account(&self, fields: &[&[u8]]) -> Option<Account> {
        let [name, password, uid, gid, comment, home, shell] = *fields else {
            return None;
        };

        let login = match &self.shadow {
            Ok(shadow) => {
                // The fields of shadow(5), from 0: name, password, last change, minimum age, maximum age, warning, inactivity, expiry.
                let entry = named(shadow, name).next();
                let field = |index: usize| entry.as_ref()?.get(index).copied();
                let days = |index: usize| field(index).and_then(number).map(i64::from);
                LoginEntry::Local(Login {
                    password: field(1).unwrap_or(password).into(),
                    expiry: days(7),
                    last_change: days(2),
                    max_age: days(4),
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

    /// Whether the account shares its home directory with another one, and is not the owner. Of several accounts with the user ID of
    /// the directory, the first in passwd(5) counts as the owner.
    pub fn is_guest_in_home(&self, account: &Account, paths: &Paths) -> bool {
        let identity = |account: &Account| {
            let meta = fs::metadata(account.home_below(paths)).ok()?;
            Some((meta.dev(), meta.ino(), meta.uid()))
        };
        let Some(home @ (_, _, uid)) = identity(account) else {
            return false;
        };

        let owner = entries(&self.passwd)
            .filter_map(|fields| self.local_account(&fields))
            .find(|owner| owner.uid == uid && identity(owner) == Some(home));
        match owner {
            Some(owner) => owner.name != account.name,
            // No local account with this home owns the directory. The account is then a guest if the directory does not belong to it, and
            // another local account has the same home.
            None => account.uid != uid && self.others(account).any(|other| identity(&other) == Some(home)),
        }
    }

    fn local_groups(&self) -> impl Iterator<Item = Group> {
        entries(&self.group).filter_map(|fields| {
            let [name, _, gid, members] = *fields else { return None };
            Some(Group {
                name: name.into(),
                gid: number(gid)?,
                members: members.split_str(",").map(BString::from).collect(),
                is_local: true,
            })
        })
    }

    /// A group by name or number.
    pub fn group(&self, name: &[u8]) -> Result<Option<Group>, UserError> {
        let local = self
            .local_groups()
            .find(|group| group.name == name || Some(group.gid) == number(name));
        if local.is_some() || !self.asks_name_service {
            return Ok(local);
        }

        let Ok(name) = name.to_str() else { return Ok(None) };
        Ok(answer(name, nix::unistd::Group::from_name(name))?.map(|group| Group {
            name: group.name.into(),
            gid: group.gid.as_raw(),
            members: group.mem.into_iter().map(BString::from).collect(),
            is_local: false,
        }))
    }

    /// Adds a group that a dry run would have created.
    pub fn plan_group(&mut self, name: &BString) {
        self.group.extend(format!("\n{name}:x:{}:\n", u32::MAX).bytes());
    }

    /// The local accounts besides this one.
    pub fn others(&self, account: &Account) -> impl Iterator<Item = Account> {
        entries(&self.passwd)
            .filter_map(|fields| self.local_account(&fields))
            .filter(|other| other.name != account.name)
    }

    fn uids(&self) -> impl Iterator<Item = u32> {
        entries(&self.passwd).filter_map(|fields| number(fields.get(2)?))
    }

    pub fn has_uid(&self, uid: u32) -> bool {
        self.uids().any(|known| known == uid)
    }

    /// The ID that useradd(8) gives the next account, with the usual range of login.defs(5).
    pub fn next_uid(&self) -> u32 {
        self.uids()
            .filter(|uid| (1000..60_000).contains(uid))
            .max()
            .map_or(1000, |uid| uid + 1)
    }

    /// All groups of an account.
    pub fn gids(&self, account: &Account) -> Vec<u32> {
        if self.asks_name_service
            && let Ok(name) = CString::new(account.name.to_vec())
            && let Ok(gids) = nix::unistd::getgrouplist(&name, Gid::from_raw(account.gid))
        {
            return gids.into_iter().map(Gid::as_raw).collect();
        }
        self.local_groups()
            .filter(|group| group.members.contains(&account.name))
            .map(|group| group.gid)
            .chain([account.gid])
            .collect()
    }

    pub fn identity(&self, account: &Account) -> Identity {
        let name = |gid: u32| {
            entries(&self.group)
                .find(|fields| fields.get(2).and_then(|field| number(field)) == Some(gid))
                .map_or_else(
                    || crate::rules::owner::group_name(gid).into(),
                    |fields| fields[0].into(),
                )
        };
        Identity {
            user: account.name.clone(),
            groups: self.gids(account).into_iter().map(name).collect(),
        }
    }

    /// Whether `gid` is the primary group of the account, and no other local account is in that group.
    pub fn is_only_member(&self, account: &Account, gid: u32) -> bool {
        let members = self
            .local_groups()
            .filter(|group| group.gid == gid)
            .flat_map(|group| group.members);
        account.gid == gid
            && !self.others(account).any(|other| other.gid == gid)
            && members
                .into_iter()
                .all(|member| member.is_empty() || member == account.name)
    }

    /// The local groups that list this user as a member.
    pub fn groups_of(&self, user: &BString) -> BTreeSet<BString> {
        self.local_groups()
            .filter(|group| group.members.contains(user))
            .map(|group| group.name)
            .collect()
    }
}
