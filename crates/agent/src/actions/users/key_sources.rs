//! Brings every place where sshd finds the keys of an account in line with a rule.

use std::fs;
use std::path::PathBuf;
use std::rc::Rc;

use bstr::{BString, ByteSlice};

use super::authorized_keys::Keys;
use super::database::{Account, Database, below};
use super::key::{Key, is_comment};
use super::key_file::{self, KeyFile};
use super::sshd::{self, Settings, Sshd, USUAL_FILE};
use super::sshd_reload::Loaded;
use super::{CHANGE, User, UserError, managed_files};
use crate::diff;
use dsau_base::sys::at;
use dsau_base::sys::process::{Argv, Command};

/// The files of `AuthorizedKeysFile`, below `DSAU_ROOT`.
#[derive(Default)]
pub(super) struct Files {
    /// Files of this account alone. New keys go to the first.
    pub own: Vec<PathBuf>,
    /// Files that other accounts use too. They are never changed.
    pub shared: Vec<PathBuf>,
    /// Patterns that do not name one file.
    unknown: Vec<BString>,
}

impl User<'_, '_> {
    fn sshd(&mut self) -> &mut Sshd {
        self.shared.sshd.get_or_insert_with(|| Sshd::new(self.run))
    }

    pub(super) fn settings(&mut self, database: &Database, account: &Account) -> Rc<Settings> {
        self.sshd().settings(&database.identity(account))
    }

    pub(super) fn key_files(&mut self, database: &Database, account: &Account) -> Files {
        let settings = self.settings(database, account);
        let paths = self.run.query.paths;
        let mut files = Files::default();
        for pattern in settings.variants("authorizedkeysfile").concat() {
            let expanded = sshd::expand(pattern.strip_prefix(b"~/").unwrap_or(&pattern), account);
            let Some(name) = expanded.filter(|_| pattern.find_byteset("*?[").is_none()) else {
                files.unknown.push(pattern);
                continue;
            };
            let base: &[u8] = if name.starts_with(b"/") { b"" } else { &account.home };
            let path = below(paths, &[base, name.as_slice()].join(&b'/').into());
            let is_shared = pattern.starts_with(b"/")
                && name == pattern
                && database.others(account).any(|other| {
                    let settings = self.settings(database, &other);
                    settings.variants("authorizedkeysfile").concat().contains(&pattern)
                });
            let is_borrowed = pattern.find("%u").is_none()
                && path.starts_with(account.home_below(paths))
                && (!pattern.starts_with(b"/") || pattern.contains_str("%h"))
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

    /// Removes keys from all files of the account, and with `grants` adds the named ones. A file that fails stops no other.
    pub(super) fn converge_keys(&mut self, database: &Database, account: &Account, keys: &Keys, grants: bool) {
        let settings = self.settings(database, account);
        if let Some(why) = &settings.failure {
            self.fail(UserError::Sshd(why.clone()));
        } else if self.sshd().loaded == Loaded::Unproved {
            self.fail(UserError::SshdNotReloaded);
        }
        let mut files = self.key_files(database, account).own;
        let grants = grants && !files.is_empty();
        // A daemon that has not read its current configuration may still use the default files.
        if keys.purge
            && self.sshd().loaded != Loaded::Proved
            && !database.is_guest_in_home(account, self.run.query.paths)
        {
            let home = account.home_below(self.run.query.paths);
            for path in sshd::default_files().iter().map(|name| home.join(name.to_string())) {
                if !files.contains(&path) {
                    files.push(path);
                }
            }
        }
        let mut done = Vec::new();
        let mut counts = (0, 0);
        for (index, path) in files.iter().enumerate() {
            // A link to an earlier file needs no change of its own.
            if fs::canonicalize(path).is_ok_and(|target| done.contains(&target)) {
                continue;
            }
            let file = KeyFile::new(self.run.query.paths, account, path.clone());
            let grants = grants && index == 0 && !keys.named.is_empty();
            if self.changes() {
                managed_files::note_key_file(self.run, path);
            }
            let result = self.converge_file(&file, keys, grants, !settings.is("strictmodes", "no"));
            if self.changes() {
                managed_files::note_version(self.run, path);
            }
            match result {
                Ok((added, removed)) => {
                    counts = (counts.0 + added, counts.1 + removed);
                    done.extend(fs::canonicalize(path));
                }
                Err(error) if index == 0 || keys.purge => self.fail(error),
                Err(_) => {}
            }
        }
        if counts != (0, 0) {
            self.report_keys(counts.0, counts.1);
        }
    }

    pub(super) fn report_keys(&mut self, added: usize, removed: usize) {
        let is_irreversible = self.is_irreversible;
        self.report(CHANGE, &format!("authorized keys: {added} added, {removed} removed"));
        self.is_irreversible = is_irreversible;
    }

    /// Returns how many keys are added and removed.
    fn converge_file(
        &mut self,
        file: &KeyFile<'_>,
        keys: &Keys,
        grants: bool,
        is_strict: bool,
    ) -> Result<(usize, usize), UserError> {
        let failed = UserError::file(&file.path);
        if grants {
            file.check_base()?;
        }
        let old = file.existing().map_err(&failed)?;
        let content = old.as_ref().map_or(&[][..], |old| &old.content);
        let merged = keys.merge(content, grants);
        let differs = merged.added + merged.removed > 0;
        let has_bad_mode = grants && old.as_ref().is_some_and(|old| file.has_bad_mode(old, is_strict));
        let directory_mode = file.directory_mode(is_strict).filter(|_| grants);
        if differs && self.run.query.options.diff {
            let lines = diff::unified(&file.path, content, &merged.content);
            self.run.effects.report.diff(&lines);
        }
        if self.changes() {
            if differs || has_bad_mode {
                file.write(self.run, old.as_ref(), &merged.content).map_err(&failed)?;
            }
            if let Some(mode) = directory_mode {
                file.set_directory_mode(mode).map_err(&failed)?;
            }
        }
        if has_bad_mode || directory_mode.is_some() {
            self.report(CHANGE, "permissions of the authorized keys");
        }
        if grants {
            self.converge_labels(file).map_err(&failed)?;
        }
        Ok((merged.added, merged.removed))
    }

    fn converge_labels(&mut self, file: &KeyFile<'_>) -> std::io::Result<()> {
        let labels = file.needed_labels()?;
        if self.changes() {
            labels.iter().try_for_each(|(object, label)| label.set_on(object))?;
        }
        if !labels.is_empty() {
            self.report(CHANGE, "SELinux label of the authorized keys");
        }
        Ok(())
    }

    /// For `purgekeys=`: fails if a source that the rule cannot change may have other keys.
    pub(super) fn check_other_sources(
        &mut self,
        database: &Database,
        account: &Account,
        keys: &Keys,
    ) -> Result<(), UserError> {
        let settings = self.settings(database, account);
        let files = self.key_files(database, account);
        let is_named = |line: &[u8]| Key::parse(line).is_ok_and(|key| keys.named.iter().any(|own| own.is_same(&key)));
        // sshd may accept a line that `Key` refuses. The data of every key begins with these letters.
        let is_other = |line: &[u8]| !is_comment(line) && line.contains_str("AAAA") && !is_named(line);
        let refuse = |why: String| Err(UserError::OtherKeys(why));
        if let Some(pattern) = files.unknown.first() {
            return refuse(format!(
                "cannot resolve AuthorizedKeysFile {pattern}; name single files"
            ));
        }
        for path in &files.shared {
            managed_files::note_consulted(self.run, path);
        }
        for path in files.shared.iter().filter(|path| path.exists()) {
            let content = at::open_plain(path).and_then(key_file::read);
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
        if !settings.variants("trustedusercakeys").is_empty() {
            self.run.effects.report.inform(format_args!(
                "user {}: sshd also accepts certificates (TrustedUserCAKeys), which purgekeys= does not revoke",
                account.name
            ));
        }
        Ok(())
    }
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
    let runner = name.and_then(|name| database.account(&name).ok()?);
    let runner = runner.ok_or("AuthorizedKeysCommandUser does not exist")?;
    let mut command = Command::new(Argv::Direct(words));
    (command.uid, command.gid, command.timeout) = (Some(runner.uid), Some(runner.gid), Some(sshd::TIMEOUT));
    // Status 1 without a message is how grep and many such commands say "no keys".
    match sshd::output(&command)? {
        (0, lines) => Ok(lines),
        (1, lines) if lines.is_empty() => Ok(lines),
        (status, _) => Err(format!("status {status}")),
    }
}
