//! `users`: local accounts, changed with useradd(8), usermod(8) and userdel(8), and their authorized keys.

mod authorized_keys;
mod database;
mod key;
mod rule;

use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use crate::event::ChangeKind;
use crate::{Action, BytesPath, Job, Level, Outcome, Run, Work};
use database::{Account, Database, LOCKED_EXPIRY};
use dsau_base::sys::process::{self, Argv, Command};
use dsau_policy::Section;
use rule::{Attributes, State};

pub static ACTION: Action = Action {
    name: "users",
    section: Section::Users,
    operator: "users",
    work: Work::Each(keep),
    ..Action::DEFAULT
};

/// A password field that matches no password. With the `!` of useradd(8), sshd without PAM would refuse keys as well.
const NO_PASSWORD: &str = "*";

#[derive(Debug, thiserror::Error)]
enum UserError {
    #[error("invalid user name")]
    Name,
    #[error("invalid value for {attribute}: '{value}'")]
    Attribute { attribute: &'static str, value: BString },
    #[error("{place}: {why}")]
    Key { place: String, why: key::KeyError },
    #[error("group '{0}' does not exist")]
    UnknownGroup(BString),
    #[error("shell {0} does not exist")]
    UnknownShell(BString),
    #[error("not a local account; it is provided by a directory service")]
    NotLocal,
    #[error("refusing to lock or remove an account with user ID 0")]
    Superuser,
    #[error("refusing to delete {home}: it contains the home directory of {other}; remove deletehome=")]
    SharedHome { home: BString, other: BString },
    #[error("{}: {}", path.display(), dsau_base::diag::plain(&source.to_string()))]
    File { path: PathBuf, source: io::Error },
    #[error("{program} failed with status {status}: {output}")]
    Tool {
        program: &'static str,
        status: i32,
        output: BString,
    },
    #[error("the account database does not reflect the change")]
    NotApplied,
}

impl UserError {
    /// Whether a package or a command could provide what is missing.
    fn is_missing_object(&self) -> bool {
        match self {
            UserError::File { source, .. } => source.kind() == io::ErrorKind::NotFound,
            other => matches!(other, UserError::UnknownGroup(_) | UserError::UnknownShell(_)),
        }
    }

    fn file(path: &Path) -> impl Fn(io::Error) -> UserError {
        |source| UserError::File {
            path: path.to_path_buf(),
            source,
        }
    }
}

/// Options of one of the tools, and what they do in words.
#[derive(Default)]
struct Edit {
    options: Vec<BString>,
    details: Vec<String>,
}

impl Edit {
    fn set(&mut self, option: &str, value: impl Into<BString>, what: &str) {
        let value = value.into();
        self.details.push(format!("{what} {value}"));
        self.options.extend([option.into(), value]);
    }
}

/// A change in the past tense and the infinitive, and as data.
type Verb = (&'static str, &'static str, ChangeKind);
const CREATE: Verb = ("Created", "create", ChangeKind::Created);
const CHANGE: Verb = ("Changed", "change", ChangeKind::Changed);
const LOCK: Verb = ("Locked", "lock", ChangeKind::Disabled);
const REMOVE: Verb = ("Removed", "remove", ChangeKind::Removed);

/// The work on one account.
struct User<'a, 'r> {
    run: &'a mut Run<'r>,
    job: &'a Job,
    /// `action=warn`
    warns: bool,
    differs: bool,
}

fn keep(run: &mut Run<'_>, job: &Job) {
    let action = run.query.value(job, "action");
    let warns = action.is_some_and(|action| action.eq_ignore_ascii_case(b"warn"));
    let mut user = User {
        run,
        job,
        warns,
        differs: false,
    };
    match (user.converge(), user.differs) {
        (Ok(()), false) => run.record(job, Outcome::Kept),
        (Ok(()), true) if warns => run.effects.left(job),
        (Ok(()), true) => run.record(job, Outcome::Repaired),
        (Err(error), _) => {
            let object = format!("user {}", job.object);
            if error.is_missing_object() && run.may_follow(job, &object, format_args!("changed (currently: {error})")) {
                return;
            }
            run.effects
                .report
                .error(format_args!("{}: {object}: {error}", job.rule.pos));
            run.effects.failed(object, &error, &[""; 0]);
            run.record(job, Outcome::Failed);
        }
    }
}

impl User<'_, '_> {
    fn converge(&mut self) -> Result<(), UserError> {
        let name = self.job.object.as_bstr();
        if !rule::is_name(name) {
            return Err(UserError::Name);
        }
        let state = State::of(&self.run.query, self.job)?;
        let database = self.database()?;
        let account = database.account(name);
        if let (Some(State::Locked | State::Absent), Some(account)) = (state, &account) {
            if account.uid == 0 {
                return Err(UserError::Superuser);
            }
            if state == Some(State::Absent) {
                return self.remove(&database, account);
            }
            // First, so that a mistake in another attribute leaves no account open.
            self.lock(account)?;
        }
        if state == Some(State::Absent) {
            return Ok(());
        }
        let wanted = Attributes::of(&self.run.query, self.job)?;
        let keys = authorized_keys::wanted(self.run, self.job)?;
        let account = match account {
            Some(account) => self.modify(&database, account, &wanted, state)?,
            None => match self.create(&database, &wanted, state)? {
                Some(account) => account,
                None => {
                    if let Some(count @ 1..) = keys.map(|keys| keys.count()) {
                        authorized_keys::report(self, count, 0);
                    }
                    return Ok(());
                }
            },
        };
        match keys {
            Some(keys) => authorized_keys::converge(self, &account, &keys),
            None => Ok(()),
        }
    }

    fn database(&self) -> Result<Database, UserError> {
        Database::read(self.run.query.paths)
    }

    /// The account as it is after a change.
    fn reread(&self) -> Result<(Database, Account), UserError> {
        let database = self.database()?;
        let account = database.account(&self.job.object).ok_or(UserError::NotApplied)?;
        Ok((database, account))
    }

    /// False in a dry run, and for a rule that only warns.
    fn changes(&self) -> bool {
        !self.warns && !self.run.effects.dry
    }

    fn report(&mut self, (done, needed, kind): Verb, details: &str) {
        self.differs = true;
        let object = format!("user {}", self.job.object);
        let (what, detail) = match details {
            "" => (object.clone(), String::new()),
            _ if kind == ChangeKind::Changed => (format!("{object}: {details}"), details.to_string()),
            _ => (format!("{object}: {details}"), format!("({details})")),
        };
        let effects = &mut self.run.effects;
        if self.warns {
            effects
                .report
                .say(Level::Silent, format_args!("Need to {needed} {what}"));
        } else {
            effects.say_change(format_args!("{done} {what}"), format_args!("{needed} {what}"));
            effects.changed(object, kind, detail);
        }
    }

    /// Runs a tool and reports the change. Returns [`User::changes`].
    fn apply(&mut self, program: &'static str, verb: Verb, edit: &Edit) -> Result<bool, UserError> {
        if self.changes() {
            self.execute(program, &edit.options)?;
        }
        self.report(verb, &edit.details.join(", "));
        Ok(self.changes())
    }

    fn execute(&self, program: &'static str, options: &[BString]) -> Result<(), UserError> {
        let path = Path::new("/usr/sbin").join(program);
        let mut words = vec![BString::from(path.as_os_str().as_encoded_bytes())];
        if let Some(root) = database::prefix(self.run.query.paths) {
            words.extend(["--prefix".into(), root.as_os_str().as_encoded_bytes().into()]);
        }
        words.extend_from_slice(options);
        words.extend(["--".into(), self.job.object.clone()]);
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

    /// Locking the password does not stop ssh keys; an expired account does.
    fn lock(&mut self, account: &Account) -> Result<(), UserError> {
        if account.login()?.is_locked() {
            return Ok(());
        }
        let edit = Edit {
            options: ["--lock", "--expiredate", LOCKED_EXPIRY].map(BString::from).to_vec(),
            details: Vec::new(),
        };
        if self.apply("usermod", LOCK, &edit)? && !self.reread()?.1.login()?.is_locked() {
            return Err(UserError::NotApplied);
        }
        Ok(())
    }

    fn remove(&mut self, database: &Database, account: &Account) -> Result<(), UserError> {
        account.login()?;
        let removed = self.delete(database, account);
        // userdel(8) refuses while the user has processes. Until they end, no new login is allowed.
        if removed.is_err()
            && let Some(account) = self.database()?.account(&self.job.object)
        {
            self.lock(&account)?;
        }
        removed
    }

    fn delete(&mut self, database: &Database, account: &Account) -> Result<(), UserError> {
        let mut edit = Edit::default();
        let home = account.home_below(self.run.query.paths);
        if self.run.query.flag(self.job, "deletehome", false) && home.exists() {
            if let Some(other) = database.other_home_within(account, self.run.query.paths) {
                let home = account.home.clone();
                return Err(UserError::SharedHome { home, other });
            }
            edit.options.push("--remove".into());
            edit.details.push(format!("including {}", account.home));
            if !self.warns {
                self.run.effects.plan_removal(&home);
            }
        }
        let removed = self.apply("userdel", REMOVE, &edit)?;
        if removed
            && self
                .database()?
                .account(&self.job.object)
                .is_some_and(|account| account.is_local())
        {
            return Err(UserError::NotApplied);
        }
        Ok(())
    }

    /// Returns the new account, unless nothing is changed.
    fn create(
        &mut self,
        database: &Database,
        wanted: &Attributes,
        state: Option<State>,
    ) -> Result<Option<Account>, UserError> {
        let name = &self.job.object;
        let mut edit = wanted.edit(database, name, None)?;
        self.check_shell(wanted)?;
        if self.run.query.flag(self.job, "system", false) {
            edit.options.push("--system".into());
        }
        edit.options.extend(["--create-home".into(), "--password".into()]);
        if state == Some(State::Locked) {
            let options = ["!*", "--expiredate", LOCKED_EXPIRY];
            edit.options.extend(options.map(BString::from));
            edit.details.push("locked".into());
        } else {
            edit.options.push(NO_PASSWORD.into());
        }
        if !self.apply("useradd", CREATE, &edit)? {
            let home = wanted.home.clone().unwrap_or_else(|| format!("/home/{name}").into());
            let home = database::below(self.run.query.paths, &home);
            if !self.warns {
                self.run.effects.plan(&home, None);
                // Later rules may name the user as an owner.
                self.run.effects.plan_unknown_effects();
            }
            return Ok(None);
        }
        crate::owner::forget();
        self.verified(wanted).map(Some)
    }

    fn modify(
        &mut self,
        database: &Database,
        account: Account,
        wanted: &Attributes,
        state: Option<State>,
    ) -> Result<Account, UserError> {
        let mut edit = wanted.edit(database, &self.job.object, Some(&account))?;
        if state == Some(State::Present) && account.is_local() && account.login()?.has_locked_expiry() {
            edit.options.extend(["--expiredate".into(), BString::default()]);
            if account.login()?.has_password() {
                edit.options.push("--unlock".into());
            } else {
                edit.options.extend(["--password".into(), NO_PASSWORD.into()]);
            }
            edit.details.push("unlocked".into());
        }
        if edit.options.is_empty() {
            return Ok(account);
        }
        if !account.is_local() {
            return Err(UserError::NotLocal);
        }
        if wanted.shell.as_ref() != Some(&account.shell) {
            self.check_shell(wanted)?;
        }
        if !self.apply("usermod", CHANGE, &edit)? {
            return Ok(account);
        }
        crate::owner::forget();
        self.verified(wanted)
    }

    /// The tools only warn about a missing shell, and the user could not log in any more.
    fn check_shell(&self, wanted: &Attributes) -> Result<(), UserError> {
        let exists = |shell: &BString| shell.as_path().is_file() || self.run.effects.is_planned(shell.as_path());
        match wanted.shell.as_ref().filter(|shell| !exists(shell)) {
            Some(shell) => Err(UserError::UnknownShell(shell.clone())),
            None => Ok(()),
        }
    }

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
