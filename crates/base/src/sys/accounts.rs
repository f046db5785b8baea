//! The settings of the shadow suite, and which accounts are those of persons.

use std::fs;

use bstr::ByteSlice;
use nix::unistd::{User, getuid};

use super::Paths;

/// The accounts for processes that parse untrusted input. The first that exists is used.
pub const UNPRIVILEGED_USERS: &[&str] = &["dsau", "nobody"];

pub const LOGIN_DEFS: &str = "/etc/login.defs";
/// Debian and systemd reserve these IDs for services and `nobody`.
const RESERVED: std::ops::RangeInclusive<u32> = 61_184..=65_535;

/// The last value of a setting, in the form of login.defs(5) or of /etc/default/useradd.
pub fn setting(paths: &Paths, file: &str, name: &str) -> Option<String> {
    let text = fs::read(paths.at(file)).ok()?;
    text.to_str_lossy().lines().rev().find_map(|line| {
        let (key, value) = line.trim().split_once([' ', '\t', '='])?;
        (key == name).then(|| value.trim().trim_matches('"').to_string())
    })
}

/// The person who runs this program, also behind sudo(8) and su(1).
pub fn caller() -> String {
    // A process without a login has the ID -1.
    let login = fs::read_to_string("/proc/self/loginuid")
        .ok()
        .and_then(|uid| uid.trim().parse().ok())
        .filter(|uid| *uid != u32::MAX);
    let uid = std::env::var("SUDO_UID")
        .ok()
        .and_then(|uid| uid.parse().ok())
        .or(login)
        .unwrap_or(getuid().as_raw());
    let user = User::from_uid(uid.into()).ok().flatten();
    user.map_or_else(|| uid.to_string(), |user| user.name)
}

/// The IDs that this machine gives to persons. The effective user of this process is treated like root, and is not among them.
pub struct PersonalIds {
    first_user: u32,
    first_group: u32,
    own_user: u32,
}

impl PersonalIds {
    pub fn read(paths: &Paths) -> PersonalIds {
        let first = |name| {
            setting(paths, LOGIN_DEFS, name)
                .and_then(|id| id.parse().ok())
                .unwrap_or(1000)
        };
        PersonalIds {
            first_user: first("UID_MIN"),
            first_group: first("GID_MIN"),
            own_user: nix::unistd::geteuid().as_raw(),
        }
    }

    pub fn has_user(&self, uid: u32) -> bool {
        uid >= self.first_user && uid != self.own_user && !RESERVED.contains(&uid)
    }

    pub fn has_group(&self, gid: u32) -> bool {
        gid >= self.first_group && !RESERVED.contains(&gid)
    }
}
