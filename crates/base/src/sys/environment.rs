//! The environment that programs expect. A login sets it; cron, systemd, a boot script or cfexecd leave out parts of it.

use std::ffi::OsString;
use std::path::Path;

use nix::unistd::{Uid, User, geteuid};

/// Where programs are on any system.
pub const PATH: [&str; 6] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
];

/// Files with the locale of the machine, as `LANG=en_US.UTF-8`.
const LOCALES: [&str; 2] = ["/etc/locale.conf", "/etc/default/locale"];

/// Adds what is missing: `HOME`, `USER` and `LOGNAME`, the usual directories at the end of `PATH`, and the locale of the machine.
/// To be called first in `main`; see [`set`].
pub fn complete() {
    let mut missing: Vec<(&str, OsString)> = Vec::new();
    if std::env::var_os("HOME").is_none_or(|home| home.is_empty()) {
        missing.push(("HOME", home_of(geteuid())));
    }
    for name in ["USER", "LOGNAME"] {
        if std::env::var_os(name).is_none_or(|user| user.is_empty())
            && let Ok(Some(user)) = User::from_uid(geteuid())
        {
            missing.push((name, user.name.into()));
        }
    }

    let path = std::env::var_os("PATH").unwrap_or_default();
    if let Some(path) = completed_path(path) {
        missing.push(("PATH", path));
    }

    let is_unset = |name: &&str| std::env::var_os(name).is_none();
    if ["LC_ALL", "LC_CTYPE", "LANG"].iter().all(is_unset)
        && let Some(lang) = LOCALES.iter().find_map(|file| locale(Path::new(file)))
    {
        missing.push(("LANG", lang.into()));
    }

    for (name, value) in missing {
        set(name, value);
    }
}

/// Replaces the `HOME=/` that init(8) sets, because ssh(1) would look there for the files that its configuration includes. To be called
/// first in `main`.
pub fn correct_home() {
    if std::env::var_os("HOME").is_some_and(|home| home == "/") {
        set("HOME", home_of(geteuid()));
    }
}

/// Sets a variable. Does nothing once there are other threads, which may be reading the environment.
#[allow(unsafe_code)]
fn set(name: &str, value: OsString) {
    if std::fs::read_dir("/proc/self/task").map_or(1, Iterator::count) == 1 {
        // SAFETY: this is the only thread. Without /proc, the callers vouch for that.
        unsafe { std::env::set_var(name, value) };
    }
}

/// The home directory of a user; `/` where there is none.
pub fn home_of(uid: Uid) -> OsString {
    let user = User::from_uid(uid).ok().flatten();
    user.map_or_else(|| "/".into(), |user| user.dir.into_os_string())
}

/// Appends those directories of [`PATH`] that a search path lacks. `None` if it has them all.
fn completed_path(path: OsString) -> Option<OsString> {
    let mut dirs: Vec<_> = std::env::split_paths(&path)
        .filter(|dir| !dir.as_os_str().is_empty())
        .collect();
    let before = dirs.len();
    for dir in PATH.map(Path::new) {
        if !dirs.iter().any(|known| known == dir) {
            dirs.push(dir.to_path_buf());
        }
    }

    if dirs.len() > before {
        std::env::join_paths(dirs).ok()
    } else {
        None
    }
}

fn locale(file: &Path) -> Option<String> {
    let text = std::fs::read_to_string(file).ok()?;
    let value = text
        .lines()
        .find_map(|line| line.trim().strip_prefix("LANG="))?
        .trim_matches(['"', '\'']);
    (!value.is_empty()).then(|| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_gets_what_it_lacks() {
        let whole = |path: &str| completed_path(path.into()).map(|path| path.into_string().unwrap());
        let cron = whole("/opt/x:/usr/bin:/bin").unwrap();
        assert_eq!(
            cron,
            "/opt/x:/usr/bin:/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin"
        );
        assert_eq!(whole(&cron), None);
        assert_eq!(whole("").unwrap(), PATH.join(":"));
    }

    #[test]
    fn locale_may_be_quoted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, wanted) in [
            ("# x\nLANG=\"de_DE.UTF-8\"\n", Some("de_DE.UTF-8")),
            ("LANG=C\n", Some("C")),
            ("LANG=\n", None),
            ("", None),
        ] {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(locale(file.path()).as_deref(), wanted, "{text}");
        }
    }
}
