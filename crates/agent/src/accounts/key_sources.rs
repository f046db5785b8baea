//! The places where sshd finds the keys of an account.

use std::fs;
use std::io::{self, Read};
use std::path::PathBuf;

use bstr::{BString, ByteSlice};

use super::UserError;
use super::database::{Account, Database, below};
use super::key::{Key, is_comment};
use super::sshd::{self, Settings, Sshd, USUAL_FILE};
use dsau_base::sys::process::{Argv, Command};
use dsau_base::sys::{Paths, at};

const MAX_SIZE: u64 = 4 << 20;

/// The files of `AuthorizedKeysFile`, below `DSAU_ROOT`.
#[derive(Default)]
pub struct Files {
    /// Files of this account alone. New keys go to the first.
    pub own: Vec<PathBuf>,
    /// Files that other accounts use too. They are never changed.
    shared: Vec<PathBuf>,
    /// Patterns that do not name one file.
    unknown: Vec<BString>,
}

/// Expands the patterns of `AuthorizedKeysFile` for an account.
pub fn files(sshd: &mut Sshd, paths: &Paths, database: &Database, account: &Account) -> Files {
    let settings = sshd.settings(&database.identity(account));
    let mut files = Files::default();
    for pattern in settings.variants("authorizedkeysfile").concat() {
        let expanded = sshd::expand(pattern.trim_prefix(b"~/"), account);
        let has_wildcard = pattern.find_byteset("*?[").is_some();
        let name = match expanded {
            Some(name) if !has_wildcard => name,
            _ => {
                files.unknown.push(pattern);
                continue;
            }
        };

        let base: &[u8] = if name.starts_with(b"/") { b"" } else { &account.home };
        let path = below(paths, &[base, name.as_slice()].join(&b'/').into());

        // The file is shared if its path is absolute, has no token such as `%u`, and sshd reads it for another account too.
        let is_shared = pattern.starts_with(b"/")
            && name == pattern
            && database.others(account).any(|other| {
                let settings = sshd.settings(&database.identity(&other));
                settings.variants("authorizedkeysfile").concat().contains(&pattern)
            });

        // Two accounts with one home directory get the same file, unless the pattern has the user name. The file is then left to the
        // account that owns the directory.
        let has_user_name = pattern.contains_str("%u");
        let depends_on_home = !pattern.starts_with(b"/") || pattern.contains_str("%h");
        let is_borrowed = !has_user_name
            && depends_on_home
            && path.starts_with(account.home_below(paths))
            && database.is_guest_in_home(account, paths);
        let list = if is_shared || is_borrowed {
            &mut files.shared
        } else {
            &mut files.own
        };
        if !list.contains(&path) {
            list.push(path);
        }
    }

    // New keys go to `.ssh/authorized_keys` if sshd reads that file.
    let usual = account.home_below(paths).join(USUAL_FILE);
    if settings
        .words("authorizedkeysfile")
        .iter()
        .any(|file| file.ends_with(USUAL_FILE.as_bytes()))
    {
        files.own.sort_by_key(|path| *path != usual);
    }
    files
}

/// For `purgekeys=`: fails if sshd may accept other keys than `named` from a source that the rule cannot change, such as a shared file or
/// `AuthorizedKeysCommand`.
pub(super) fn check_others(
    sshd: &mut Sshd,
    paths: &Paths,
    database: &Database,
    account: &Account,
    named: &[Key],
) -> Result<(), UserError> {
    let settings = sshd.settings(&database.identity(account));
    let files = files(sshd, paths, database, account);
    let is_named = |line: &[u8]| Key::parse(line).is_ok_and(|key| named.iter().any(|own| own.is_same(&key)));
    // sshd may accept a line that `Key::parse` refuses. So any line with `AAAA`, the beginning of the data of every key, counts as a key.
    let is_other = |line: &[u8]| !is_comment(line) && line.contains_str("AAAA") && !is_named(line);
    let refuse = |why: String| Err(UserError::OtherKeys(why));
    if let Some(pattern) = files.unknown.first() {
        return refuse(format!(
            "cannot resolve AuthorizedKeysFile {pattern}; name single files"
        ));
    }

    for path in files.shared.iter().filter(|path| path.exists()) {
        let content = at::open_plain(path).and_then(read);
        if content.map_err(UserError::file(path))?.lines().any(is_other) {
            let path = path.display();
            return refuse(format!(
                "sshd also reads the shared file {path}; name its keys in the rule"
            ));
        }
    }

    for words in settings.variants("authorizedkeyscommand") {
        let why = match command_keys(database, &settings, account, words) {
            Ok(lines) if !lines.iter().any(|line| is_other(line)) => continue,
            Ok(_) => "prints keys that the rule does not name".into(),
            Err(why) => format!("cannot list its keys ({why})"),
        };
        return refuse(format!(
            "AuthorizedKeysCommand of sshd {why}; set it to none in a Match block for this user"
        ));
    }
    Ok(())
}

/// Runs `AuthorizedKeysCommand` as sshd does.
fn command_keys(
    database: &Database,
    settings: &Settings,
    account: &Account,
    words: &[BString],
) -> Result<Vec<BString>, String> {
    let words: Option<Vec<BString>> = words.iter().map(|word| sshd::expand(word, account)).collect();
    let mut words = words.ok_or("it depends on the offered key or the connection")?;
    // A command without arguments gets the user name.
    if words.len() == 1 {
        words.push(account.name.clone());
    }

    let is_safe = |path: &std::path::Path| {
        at::Meta::following(path).is_ok_and(|meta| meta.uid() == 0 && meta.mode() & 0o022 == 0)
    };
    let program = fs::canonicalize(crate::BytesPath::as_path(&words[0])).map_err(|error| error.to_string())?;
    if !program.ancestors().all(is_safe) {
        return Err("others than root can replace it".into());
    }

    let name = settings.variants("authorizedkeyscommanduser").concat();
    let name = name.first().and_then(|name| sshd::expand(name, account));
    let runner = name
        .and_then(|name| database.account(&name).ok()?)
        .ok_or("AuthorizedKeysCommandUser does not exist")?;
    let mut command = Command::new(Argv::Direct(words));
    command.uid = Some(runner.uid);
    command.gid = Some(runner.gid);
    command.timeout = Some(sshd::TIMEOUT);

    // Status 1 without a message is how grep and many such commands say "no keys".
    match sshd::output(&command)? {
        (0, lines) => Ok(lines),
        (1, lines) if lines.is_empty() => Ok(lines),
        (status, _) => Err(format!("status {status}")),
    }
}

/// Reads a file of keys or a password, whose size a user may control.
pub fn read(file: fs::File) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if file.take(MAX_SIZE + 1).read_to_end(&mut content)? as u64 > MAX_SIZE {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(content)
}
