//! Changes of accounts and groups, with the tools of the shadow suite.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::before_lock::BeforeLock;
use super::rule::{self, Attributes, State};
use super::{CHANGE, CREATE, Edit, LOCK, REMOVE, User, UserError, Verb};
use crate::BytesPath;
use crate::accounts::database::{self, Account, Database, LOCKED_DAY, LOCKED_EXPIRY, Login};
use crate::records::leftovers::{self, Subject};
use crate::records::remnant::Remnant;
use crate::rules::account::is_name;
use dsau_base::sys::child;
use dsau_base::sys::process::{self, Argv, Command};

/// A password field that matches no password. With the `!` of useradd(8), sshd without PAM would refuse keys as well.
const NO_PASSWORD: &str = "*";

impl User<'_, '_> {
    /// The account as it is after a change.
    fn reread(&self) -> Result<(Database, Account), UserError> {
        let database = self.database()?;
        let account = database.account(&self.job.object)?.ok_or(UserError::NotApplied)?;
        Ok((database, account))
    }

    /// Runs a tool and reports the change. Returns whether the tool has run, which it does not in a dry run or with `action=warn`.
    fn apply(&mut self, program: &'static str, verb: Verb, edit: &Edit) -> Result<bool, UserError> {
        if self.makes_changes() {
            self.execute(program, &edit.options, &self.job.object)?;
        }
        self.report(verb, &edit.details.join(", "));
        Ok(self.makes_changes())
    }

    fn execute(&self, program: &'static str, options: &[BString], name: &BString) -> Result<(), UserError> {
        let is_chage = program == "chage";
        let path = Path::new(if is_chage { "/usr/bin" } else { "/usr/sbin" }).join(program);
        let mut words = vec![BString::from(path.as_os_str().as_encoded_bytes())];
        if let Some(root) = database::prefix(self.run.query.paths) {
            let option = if is_chage { "--root" } else { "--prefix" };
            words.extend([option.into(), root.as_os_str().as_encoded_bytes().into()]);
        }
        words.extend_from_slice(options);
        words.extend(["--".into(), name.clone()]);

        let mut command = Command::new(Argv::Direct(words));
        command.umask = Some(0o022);
        let mut lines: Vec<BString> = Vec::new();
        let outcome = process::run(&command, &mut |line| lines.push(line.into())).map_err(UserError::file(&path))?;
        if outcome.success() {
            return Ok(());
        }

        Err(UserError::Tool {
            program,
            status: outcome.status,
            output: bstr::join("; ", lines).into(),
        })
    }

    /// Locks the password, and also lets the account expire: a locked password alone does not stop ssh keys.
    pub(super) fn lock(&mut self, account: &Account) -> Result<(), UserError> {
        if account.login()?.is_locked() {
            return Ok(());
        }

        // An expiry on `LOCKED_DAY` means that the account was locked before, so its present state is not one to return to. Day 0 also
        // stands for a lock, one that another tool has set: the state is saved, but without that date.
        // If the old state cannot be saved, as on a full disk, the account is locked all the same.
        if self.makes_changes() && account.login()?.expiry != Some(LOCKED_DAY) {
            let login = account.login()?;
            let before = BeforeLock {
                uid: account.uid,
                expiry: if login.has_locked_expiry() { None } else { login.expiry },
                is_password_locked: login.has_password() && login.password.starts_with(b"!"),
            };
            self.attempt(before.save(self.run, account));
        }

        let edit = Edit {
            options: ["--lock", "--expiredate", LOCKED_EXPIRY].map(BString::from).to_vec(),
            details: Vec::new(),
        };
        if self.apply("usermod", LOCK, &edit)? {
            let (_, account) = self.reread()?;
            if !account.login()?.is_locked() {
                return Err(UserError::NotApplied);
            }
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, database: &Database, account: &Account) -> Result<(), UserError> {
        // This fails for an account that is not local, or if shadow(5) cannot be read.
        account.login()?;
        let removed = self.delete(database, account);
        // userdel(8) refuses while the user has processes. Until they end, no new login is allowed.
        if removed.is_err()
            && let Some(account) = self.database()?.account(&self.job.object)?
        {
            self.lock(&account)?;
        }
        match removed {
            Err(error) if error.is_busy() && self.run.query.flag(self.job, "keepbusy", false) => Ok(()),
            removed => removed,
        }
    }

    fn delete(&mut self, database: &Database, account: &Account) -> Result<(), UserError> {
        let mut edit = Edit::default();
        let home = account.home_below(self.run.query.paths);
        let is_disputed = self
            .errors
            .iter()
            .any(|error| matches!(error, UserError::Conflict { .. }));
        if self.run.query.flag(self.job, "deletehome", false) && home.exists() && !is_disputed {
            self.check_home_removal(database, account)?;
            edit.options.push("--remove".into());
            edit.details.push(format!("including {}", account.home));
            if self.run.effects.dry && !self.warns {
                let _ = self.run.effects.foresee(&home, None, Default::default());
            }
        }

        let removed = self.apply("userdel", REMOVE, &edit)?;
        if !removed {
            return Ok(());
        }
        match self.database()?.account(&self.job.object)? {
            Some(account) if account.is_local() => Err(UserError::NotApplied),
            // The local account is gone, and an account of a directory service with the same name has become visible.
            Some(_) => Err(UserError::NotLocal),
            None => self.shared.directory.confirm_missing(("passwd", &self.job.object)),
        }
    }

    /// If a withdrawn revision has removed this account, returns the user ID that its home directory still has, so that the account is
    /// created again with it. In any other case an existing home may be that of another person, whose files the new account must not get.
    fn former_uid(&self, home: &Path) -> Option<u32> {
        let subject = Subject::Account(self.job.object.to_string());
        let was_removed = leftovers::not_undone(&self.run.query.paths.state())
            .iter()
            .any(|leftover| leftover.subject == subject);
        if !was_removed {
            return None;
        }

        let uid = home.symlink_metadata().ok()?.uid();
        let database = self.database().ok()?;
        let is_free = !database.has_uid(uid) && database.directory_account(uid).ok()?.is_none();
        is_free.then_some(uid)
    }

    /// Creates the account and its groups, and returns it. `None` in a dry run or with `action=warn`.
    pub(super) fn create(&mut self, wanted: &Attributes, state: Option<State>) -> Result<Option<Account>, UserError> {
        let name = &self.job.object;
        let home = wanted.home.clone().unwrap_or_else(|| database::default_home(name));
        let home = database::below(self.run.query.paths, &home);
        let is_described = state.is_some() || wanted.describes_account();
        let former_uid = if wanted.uid.is_none() {
            self.former_uid(&home)
        } else {
            None
        };
        let directory = &self.shared.directory;
        directory.confirm_new(&self.database()?, name, &home, wanted.uid.or(former_uid), is_described)?;
        self.check_shell(wanted)?;

        let database = self.create_groups(wanted, true)?;
        let mut edit = wanted.edit(&database, name, None)?;
        if let Some(uid) = former_uid {
            edit.set("--uid", uid.to_string(), "user ID");
        }
        if !wanted.has_password {
            // sshd also refuses keys when the password is too old.
            edit.options.extend(["--key".into(), "PASS_MAX_DAYS=-1".into()]);
        }
        if self.run.query.flag(self.job, "system", false) {
            edit.options.push("--system".into());
        }

        // useradd(8) cannot create a home directory where SELinux expects none, so the agent itself makes it afterwards.
        let makes_home = wanted.home.is_some() && super::home::is_unexpected(&home).map_err(UserError::file(&home))?;
        let option = if makes_home {
            "--no-create-home"
        } else {
            "--create-home"
        };
        // The value of `--password` follows: `!*` is a locked entry without a password.
        edit.options.extend([option.into(), "--password".into()]);
        if state == Some(State::Locked) {
            let options = ["!*", "--expiredate", LOCKED_EXPIRY];
            edit.options.extend(options.map(BString::from));
            edit.details.push("locked".into());
        } else {
            edit.options.push(NO_PASSWORD.into());
        }

        if !self.apply("useradd", CREATE, &edit)? {
            if !self.warns {
                self.run.effects.files.assume_directory(&home, 0o755);
                // Later rules may name the user as an owner.
                self.run.effects.plan_unknown_effects();
            }
            return Ok(None);
        }

        crate::rules::owner::forget();
        let account = self.verified(wanted)?;
        if makes_home {
            super::home::create(self.run.query.paths, &account).map_err(UserError::file(&home))?;
        }
        self.adopt_home(&self.database()?, &account)
            .map_err(UserError::file(&home))?;
        Ok(Some(account))
    }

    pub(super) fn modify(
        &mut self,
        account: Account,
        wanted: &Attributes,
        state: Option<State>,
    ) -> Result<Account, UserError> {
        if wanted.shell.as_ref() != Some(&account.shell) {
            self.check_shell(wanted)?;
        }

        let database = if account.is_local() {
            self.create_groups(wanted, false)?
        } else {
            self.database()?
        };
        let mut edit = wanted.edit(&database, &self.job.object, Some(&account))?;
        // `state=present` lifts a lock. The old expiry date comes back, and a password that was locked before stays locked.
        let unlocks = state == Some(State::Present) && account.is_local() && account.login()?.has_locked_expiry();
        if unlocks {
            let before = BeforeLock::read(self.run, &account)?;
            let date = before.expiry.map_or_default(|days| days.to_string());
            edit.options.extend(["--expiredate".into(), date.into()]);
            // `lock` sets `LOCKED_DAY`. If the account has expired on day 0 instead, a lock of its password is somebody else's, and stays.
            if !account.login()?.has_password() {
                edit.options.extend(["--password".into(), NO_PASSWORD.into()]);
            } else if !before.is_password_locked && account.login()?.expiry == Some(LOCKED_DAY) {
                edit.options.push("--unlock".into());
            }
            edit.details.push("unlocked".into());
        }

        if edit.options.is_empty() {
            return Ok(account);
        }
        if !account.is_local() {
            return Err(UserError::NotLocal);
        }
        if !self.apply("usermod", CHANGE, &edit)? {
            return Ok(account);
        }

        // A withdrawal of this revision does not undo a new membership, unless the earlier rule has `purgegroups=`.
        for group in &self.database()?.groups_of(&account.name) - &database.groups_of(&account.name) {
            self.run.effects.state.trial.note_irreversible(|| Remnant::Membership {
                user: account.name.to_string(),
                group: group.to_string(),
            });
        }

        if unlocks {
            self.attempt(BeforeLock::default().save(self.run, &account));
        }
        crate::rules::owner::forget();
        self.verified(wanted)
    }

    /// For `purgegroups=` in a rule that has failed: removes the account from the groups that none of its rules names, because access must
    /// be revoked despite the failure.
    pub(super) fn revoke_groups(&mut self) -> Result<(), UserError> {
        let query = &self.run.query;
        let name = &self.job.object;
        if !self.makes_changes()
            || !query.flag(self.job, "purgegroups", false)
            || rule::check_action(query, self.job).is_err()
        {
            return Ok(());
        }

        let database = self.database()?;
        let mut kept = BTreeSet::new();
        for job in self.other_rules().iter().chain([self.job]) {
            for group in rule::groups(query, job) {
                match database.group(&group)? {
                    Some(found) => kept.insert(found.name),
                    None if is_name(&group) => continue,
                    // An invalid name is probably an undefined variable, which may stand for any group. So no group is revoked.
                    None => return Ok(()),
                };
            }
        }

        let (kept, extra): (Vec<_>, Vec<_>) = database
            .groups_of(name)
            .into_iter()
            .partition(|group| kept.contains(group));
        if !extra.is_empty() && database.account(name)?.is_some_and(|account| account.is_local()) {
            let edit = Edit {
                options: vec!["--groups".into(), bstr::join(",", kept).into()],
                details: vec![format!("removed from {}", bstr::join(",", extra).as_bstr())],
            };
            self.apply("usermod", CHANGE, &edit)?;
        }
        Ok(())
    }

    /// Creates the missing groups of a rule. Returns a database that has them, even in a dry run. `is_new`: the account is yet to be
    /// created.
    pub(super) fn create_groups(&mut self, wanted: &Attributes, is_new: bool) -> Result<Database, UserError> {
        let mut database = self.database()?;
        let user = self.job.object.clone();
        // useradd(8) creates the group with the name of a new user.
        let is_created_by_useradd = |group: &BString| is_new && *group == user;
        let primary = wanted.group.as_ref().filter(|group| !is_created_by_useradd(group));
        for name in primary.into_iter().chain(&wanted.groups) {
            match database.group(name)? {
                Some(group) if group.is_local => continue,
                Some(_) => {
                    self.shared.directory.remember(self.run, ("group", name))?;
                    continue;
                }
                None if !is_name(name) => return Err(UserError::UnknownGroup(name.clone())),
                None => self.shared.directory.confirm_missing(("group", name))?,
            }

            if self.makes_changes() {
                let is_system = self.run.query.flag(self.job, "system", false);
                let options: &[BString] = if is_system { &["--system".into()] } else { &[] };
                self.execute("groupadd", options, name)?;
                crate::rules::owner::forget();
                database = self.database()?;
            } else {
                database.plan_group(name);
            }

            // In a dry run several rules miss the same group, but only the first would create it.
            if self.warns || self.shared.new_groups.insert(name.clone()) {
                self.report_on(format!("group {name}"), CREATE, "");
            }
            if self.run.effects.dry && !self.warns {
                self.run.effects.plan_unknown_effects();
            }
        }
        Ok(database)
    }

    /// Sets the password hash of the rule. A lock on the old password stays. `locks` says that the rule locks the account, so that the new
    /// password is locked too.
    pub(super) fn set_password(
        &mut self,
        account: Option<&Account>,
        hash: &BString,
        locks: bool,
    ) -> Result<(), UserError> {
        let old = account.map(Account::login).transpose()?;
        let has_hash = |field: &BString| field.trim_start_with(|c| c == '!') == hash.as_slice();
        if old.is_some_and(|old| has_hash(&old.password)) {
            return Ok(());
        }
        if self.makes_changes() {
            // `!*` is the field of an account that was created locked; `!HASH` is a locked password.
            let is_barred =
                |old: &Login| old.password == "!*" || (old.has_password() && old.password.starts_with(b"!"));
            let is_locked = locks || old.is_some_and(|old| old.is_locked() || is_barred(old));
            self.chpasswd(if is_locked { "!" } else { "" }, hash)?;
            let (_, account) = self.reread()?;
            if !has_hash(&account.login()?.password) {
                return Err(UserError::NotApplied);
            }
        }
        self.report(CHANGE, "password");
        Ok(())
    }

    /// The hash goes through a pipe, because every user can read the arguments of a process.
    fn chpasswd(&self, lock: &str, hash: &BString) -> Result<(), UserError> {
        let path = Path::new("/usr/sbin/chpasswd");
        let mut command = std::process::Command::new(path);
        if let Some(root) = database::prefix(self.run.query.paths) {
            command.arg("--root").arg(root);
        }

        let line = format!("{}:{lock}{hash}\n", self.job.object);
        let started = child::piped(command.arg("--encrypted")).spawn();
        let output = started
            .and_then(|tool| child::communicate(tool, line.as_bytes(), child::QUERY_TIMEOUT, 1 << 16))
            .map_err(UserError::file(path))?;
        if output.status.success() {
            return Ok(());
        }

        Err(UserError::Tool {
            program: "chpasswd",
            status: output.status.code().unwrap_or(-1),
            output: bstr::join("; ", output.stderr.replace(hash, "...").lines()).into(),
        })
    }

    /// For an account without a password: removes what would still block its keys, namely password ageing and the `!` of useradd(8).
    pub(super) fn admit_keys(&mut self, account: &Account, has_pam: bool) -> Result<(), UserError> {
        let Ok(login) = account.login() else { return Ok(()) };
        // Leave the account alone if it has a password or is locked. An empty password counts as a password, because its forced change
        // must stay.
        if login.has_password() || login.password.is_empty() || login.has_locked_expiry() {
            return Ok(());
        }

        let edit = |options: &[&str], detail: &str| Edit {
            options: options.iter().copied().map(BString::from).collect(),
            details: vec![detail.into()],
        };
        if !has_pam && (login.password == "!" || login.password == "!!") {
            self.apply("usermod", CHANGE, &edit(&["--password", NO_PASSWORD], "no password"))?;
        }
        if login.ages() {
            self.apply(
                "chage",
                CHANGE,
                &edit(&["--maxdays", "-1", "--lastday", "-1"], "no password ageing"),
            )?;
        }
        Ok(())
    }

    /// Fails if the wanted shell does not exist. useradd(8) and usermod(8) would only warn, and the user could not log in any more.
    pub(super) fn check_shell(&self, wanted: &Attributes) -> Result<(), UserError> {
        let exists =
            |shell: &BString| shell.as_path().is_file() || self.run.effects.files.changed(shell.as_path()).is_some();
        match wanted.shell.as_ref().filter(|shell| !exists(shell)) {
            Some(shell) => Err(UserError::UnknownShell(shell.clone())),
            None => Ok(()),
        }
    }

    /// Reads the account again, and fails unless it has the wanted attributes.
    fn verified(&self, wanted: &Attributes) -> Result<Account, UserError> {
        let (database, account) = self.reread()?;
        let left = wanted.edit(&database, &self.job.object, Some(&account))?;
        if left.options.is_empty() {
            Ok(account)
        } else {
            Err(UserError::NotApplied)
        }
    }
}
