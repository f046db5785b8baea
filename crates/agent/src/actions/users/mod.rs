//! `users`: local accounts, and the keys that can log in to them.
//!
//! | file | owns |
//! |---|---|
//! | `rule`, `authorized_keys`, `key`, `keygen` | what a rule asks for |
//! | `conflict`, `claims` | other rules for the same account, in this policy and in methods or callers |
//! | `database`, `directory` | looking up accounts and groups; whether "not found" can be believed |
//! | `account`, `before_lock`, `early`, `home`, `home_removal` | changing them |
//! | `sshd`, `sshd_config` | the settings of sshd for an account |
//! | `sshd_daemon`, `sshd_reload` | whether the running sshd has read them |
//! | `key_sources`, `key_file` | the places where sshd finds keys |
//! | `managed_files` | the files that decide who can log in |
//! | `login` | what else keeps a key from logging in |

mod account;
mod authorized_keys;
mod before_lock;
mod claims;
mod conflict;
mod database;
mod directory;
mod early;
mod error;
mod home;
mod home_removal;
mod key;
mod key_file;
mod key_labels;
mod key_sources;
mod keygen;
mod login;
mod managed_files;
mod rule;
mod sshd;
mod sshd_config;
mod sshd_daemon;
mod sshd_reload;

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bstr::{BString, ByteSlice};

use crate::action::Promises;
use crate::event::ChangeKind;
use crate::report::RuleSwitches;
use crate::services::key_of_name;
use crate::{Action, BytesPath, Job, Level, Outcome, Run, Work};
use authorized_keys::Keys;
use database::{Account, Database};
use directory::Directory;
use dsau_base::sys::wait;
use dsau_policy::{Context, Rule, Section};
use error::UserError;
use rule::{Attributes, State};
use sshd_reload::Loaded;

pub use claims::{needs_call, note_call};
pub use managed_files::{announce_sources, managed_files, recorded_key_files};

pub static ACTION: Action = Action {
    name: "users",
    section: Section::Users,
    operator: "users",
    work: Work::All(keep_all),
    ..Action::DEFAULT
};

/// How long sshd may take to act on the signal of a reload, and the wait between two looks.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(3);
const RELOAD_INTERVAL: Duration = Duration::from_millis(100);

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

/// What the rules of one pass share.
struct Shared {
    /// The rules of each account, whether their classes hold or not.
    rules: HashMap<BString, Vec<Rc<Rule>>>,
    claims: Option<claims::Claims>,
    directory: Directory,
    /// Asked when the first rule needs it.
    sshd: Option<sshd::Sshd>,
    /// Groups whose creation is reported.
    new_groups: HashSet<BString>,
}

/// The work on one account.
struct User<'a, 'r> {
    run: &'a mut Run<'r>,
    job: &'a Job,
    shared: &'a mut Shared,
    /// `action=warn`
    warns: bool,
    differs: bool,
    /// It differs in more than the content of key files, which is all that a journal can revert.
    is_irreversible: bool,
    errors: Vec<UserError>,
}

fn keep_all(run: &mut Run<'_>, promises: &mut dyn Promises) {
    // A rule of this pass may record a key file anew on which an earlier rule relies.
    managed_files::note_changes(run);
    let is_repeated = run.effects.accounts.is_repeated;
    // Another agent may have undone what a rule has made.
    let claimed = claims::claimed_by_others(run);
    let mut shared: Option<Shared> = None;
    for rule in promises.rules(run) {
        for job in promises.due_of(run, rule) {
            let begin = if is_repeated || claimed.contains(&job.object.to_string()) {
                Promises::begin_unlocked
            } else {
                Promises::begin
            };
            if begin(promises, run, &job) {
                run.effects.report.rule = run.rule_switches(&job);
                let shared = shared.get_or_insert_with(|| Shared::new(run));
                keep(run, &job, shared);
                run.effects.report.rule = RuleSwitches::default();
                promises.end(run, &job);
            }
            if run.effects.stop.is_some() {
                return;
            }
        }
    }
    if let Some(claims) = shared.as_mut().and_then(|shared| shared.claims.take()) {
        claims.save(run);
    }
    if let Some(sshd) = shared.and_then(|shared| shared.sshd) {
        run.effects.accounts.sshd_settings.insert(sshd.digest());
    }
    // The key file of one account can be the source of another.
    managed_files::note_changes(run);
}

/// What is wrong on any machine with the name or the keys that values have given to a rule.
pub fn account_error(rule: &Rule, context: &Context) -> Option<String> {
    rule.origin.as_ref().filter(|_| rule.section == Section::Users)?;
    let is_known = |text: &BString| !text.contains_str("$(") && !text.contains_str("${");
    let names = context.iterate(rule.promiser.as_bstr());
    if let Some(name) = names.iter().find(|name| is_known(name) && !rule::is_name(name)) {
        return Some(format!("user {name}: {}", UserError::Name));
    }
    let keys = rule
        .attrs
        .all("sshkey")
        .map(|attr| context.expand(attr.value.as_bstr()));
    let why = keys
        .filter(is_known)
        .find_map(|line| key::Key::parse_named(&line).err())?;
    let place = "sshkey".into();
    Some(format!("user {}: {}", names.first()?, UserError::Key { place, why }))
}

/// Records the settings that sshd has read, before a rule changes its files. A later account rule needs that too if the service
/// reverts a change, which leaves files that are newer than the daemon.
pub fn note_sshd(run: &mut Run<'_>) {
    let is_sshd = |rule: &Rc<Rule>| rule.promiser.to_str().ok().and_then(key_of_name) == Some("sshd");
    if !run.query.rules(Section::Users).is_empty() {
        let lists = sshd::Sshd::new(run).revocations();
        managed_files::note_revocations(run, lists);
    } else if run.query.rules(Section::Services).iter().any(is_sshd) {
        sshd::Sshd::new(run);
    }
}

/// Whether the rules must run again at the end: their files or the settings of sshd have changed since, or sshd has not read
/// those of this run.
pub fn is_outdated(run: &mut Run<'_>) -> bool {
    let before = std::mem::take(&mut run.effects.accounts.sshd_settings);
    if run.effects.dry {
        return false;
    }
    if before.is_empty() {
        managed_files::note_changes(run);
        run.effects.accounts.is_repeated = std::mem::take(&mut run.effects.accounts.is_outdated);
        return run.effects.accounts.is_repeated;
    }
    let is_final = |sshd: &sshd::Sshd| sshd.loaded != Loaded::Pending;
    let sshd = wait::poll(RELOAD_TIMEOUT, RELOAD_INTERVAL, || sshd::Sshd::new(run), is_final);
    managed_files::note_changes(run);
    let has_changed_files = std::mem::take(&mut run.effects.accounts.is_outdated);
    run.effects.accounts.is_repeated =
        sshd.loaded == Loaded::Pending || before != HashSet::from([sshd.digest()]) || has_changed_files;
    run.effects.accounts.is_repeated
}

impl Shared {
    fn new(run: &Run<'_>) -> Shared {
        let mut rules: HashMap<BString, Vec<Rc<Rule>>> = HashMap::new();
        for rule in run.query.rules(Section::Users) {
            for name in run.query.iterate(rule.promiser.as_bstr()) {
                rules.entry(name).or_default().push(Rc::clone(&rule));
            }
        }
        Shared {
            rules,
            claims: claims::Claims::read(run),
            directory: Directory::new(run),
            sshd: None,
            new_groups: HashSet::new(),
        }
    }
}

fn warns(run: &Run<'_>, job: &Job) -> bool {
    let action = run.query.value(job, "action");
    action.is_some_and(|action| action.eq_ignore_ascii_case(b"warn"))
}

fn keep(run: &mut Run<'_>, job: &Job, shared: &mut Shared) {
    let warns = warns(run, job);
    let mut user = User {
        run,
        job,
        shared,
        warns,
        differs: false,
        is_irreversible: false,
        errors: Vec::new(),
    };
    if let Some(part) = user.run.effects.part_of(job) {
        return user.create_early(part);
    }
    managed_files::note_sources(user.run, job);
    if let Err(error) = user.converge() {
        user.fail(error);
    }
    if !user.errors.is_empty() {
        let revoked = user.revoke_groups();
        user.attempt(revoked);
    }
    let is_reversible = !user.is_irreversible && user.errors.is_empty();
    let User { differs, errors, .. } = user;
    if let Some(promise) = run.effects.begun.get_mut(&job.id) {
        // An earlier stage may have created the account.
        promise.is_reversible = is_reversible && promise.objects.repaired == 0;
    }
    managed_files::note_account(run, &job.object);
    let change = (job.object.clone(), Rc::as_ptr(&job.rule).addr());
    let has_changed = run.effects.accounts.changed.contains(&change);
    if differs && !warns && !run.effects.dry {
        run.effects.accounts.changed.insert(change);
    }
    let object = format!("user {}", job.object);
    let Some(first) = errors.first() else {
        return match (differs, warns) {
            // `elsedefine=` does not apply to the repeat of a rule that has made a change.
            (false, _) if has_changed => run.effects.record_without_classes(job, Outcome::Kept),
            (false, _) => run.record(job, Outcome::Kept),
            (true, true) => run.effects.left(job),
            (true, false) => run.record(job, Outcome::Repaired),
        };
    };
    if errors.iter().all(UserError::is_missing_object)
        && run.may_follow(job, &object, format_args!("changed (currently: {first})"))
    {
        return;
    }
    for error in &errors {
        run.effects
            .report
            .error(format_args!("{}: {object}: {error}", job.rule.pos));
        run.effects.failed(&object, error, &[""; 0]);
    }
    run.record(job, Outcome::Failed);
}

impl User<'_, '_> {
    /// Access is taken away first, and a step that fails there does not stop the next.
    fn converge(&mut self) -> Result<(), UserError> {
        let name = &self.job.object;
        if !rule::is_name(name) {
            return Err(UserError::Name);
        }
        rule::check_action(&self.run.query, self.job)?;
        let database = self.database()?;
        let account = database.account(name)?;
        match &account {
            Some(account) if account.is_local() => {}
            Some(_) => {
                let remembered = self.shared.directory.remember(self.run, ("passwd", name));
                self.attempt(remembered);
            }
            None => self.shared.directory.confirm_missing(("passwd", name))?,
        }
        let state = self.attempt(State::of(&self.run.query, self.job));
        self.attempt(rule::check_switches(&self.run.query, self.job));
        let others = self.other_rules();
        let is_agreed = self.check_conflicts(&others) && state.is_some_and(|state| self.claim(state));
        let state = state.flatten();
        let closes = matches!(state, Some(State::Locked | State::Absent));
        if closes && account.as_ref().is_some_and(|account| account.uid == 0) {
            return Err(UserError::Superuser);
        }
        if state == Some(State::Absent) {
            return account.map_or(Ok(()), |account| self.keep_absent(&database, &account));
        }
        let keys = self.keys(&others);
        let home = self.run.query.value(self.job, "home");
        let moves = account
            .as_ref()
            .zip(home)
            .is_some_and(|(account, home)| account.home != home);
        if let Some(account) = &account {
            if let Some(keys) = keys.as_ref().filter(|keys| keys.is_managed()) {
                self.converge_keys(&database, account, keys, is_agreed && !moves);
            }
            if closes {
                self.lock(account)
                    .inspect_err(|_| self.revoke_all(&database, account))?;
            }
        }
        let wanted = Attributes::of(self.run, self.job)?;
        let Some(keys) = keys.filter(|_| is_agreed) else {
            return Ok(());
        };
        if let Some(account) = account.as_ref().filter(|_| moves && !keys.named.is_empty()) {
            self.check_new_home(&database, account, &wanted)?;
        }
        let is_new = account.is_none();
        let account = match account {
            Some(account) => Some(self.modify(account, &wanted, state)?),
            None => self.create(&wanted, state)?,
        };
        if let Some(hash) = &wanted.password {
            self.run.effects.accounts.hashes.insert(name.clone(), hash.clone());
            let set = self.set_password(account.as_ref(), hash, closes);
            self.attempt(set);
        }
        let Some(account) = account.filter(|_| self.changes() || !moves) else {
            if let added @ 1.. = keys.merge(b"", true).added {
                self.report_keys(added, 0);
            }
            return Ok(());
        };
        let database = if self.differs { self.database()? } else { database };
        // A new home directory, user ID or group may have other key files.
        if keys.is_managed() && self.changes() && (is_new || self.differs) {
            self.converge_keys(&database, &account, &keys, true);
        }
        if closes || others.iter().any(|job| self.is_locking(job)) {
            return Ok(());
        }
        if keys.purge {
            let checked = self.check_other_sources(&database, &account, &keys);
            self.attempt(checked);
        }
        if keys.named.is_empty() && state != Some(State::Present) {
            return Ok(());
        }
        self.keep_usable(&database, &account, &wanted, &keys)
    }

    /// usermod(8) accepts a home directory that does not exist, and the keys could not follow.
    fn check_new_home(&mut self, database: &Database, account: &Account, wanted: &Attributes) -> Result<(), UserError> {
        let paths = self.run.query.paths;
        let files = self.key_files(database, account).own;
        let is_needed = files
            .first()
            .is_some_and(|file| file.starts_with(account.home_below(paths)));
        match wanted.home.as_ref().map(|home| database::below(paths, home)) {
            Some(home) if is_needed && !home.exists() && !self.run.effects.is_planned(&home) => {
                Err(UserError::file(&home)(nix::errno::Errno::ENOENT.into()))
            }
            _ => Ok(()),
        }
    }

    /// The home directory may outlive the account, so `purgekeys=` empties its key files.
    fn keep_absent(&mut self, database: &Database, account: &Account) -> Result<(), UserError> {
        if self.run.query.flag(self.job, "purgekeys", false) {
            self.converge_keys(database, account, &Keys::none(), false);
        }
        self.remove(database, account).inspect_err(|_| {
            let now = self.database().and_then(|database| database.account(&account.name));
            if matches!(now, Ok(Some(now)) if now.login().is_ok_and(|login| !login.is_locked())) {
                self.revoke_all(database, account);
            }
        })
    }

    /// For a local account that cannot be locked.
    fn revoke_all(&mut self, database: &Database, account: &Account) {
        if self.changes() && account.is_local() && !database.others(account).any(|other| other.home == account.home) {
            self.converge_keys(database, account, &Keys::none(), false);
        }
    }

    /// Fails if the named keys cannot log in, or if the account has expired.
    fn keep_usable(
        &mut self,
        database: &Database,
        account: &Account,
        wanted: &Attributes,
        keys: &Keys,
    ) -> Result<(), UserError> {
        let settings = (!keys.named.is_empty()).then(|| self.settings(database, account));
        if let Some(settings) = settings.as_ref().filter(|_| wanted.password.is_none()) {
            self.admit_keys(account, !settings.is("usepam", "no"))?;
        }
        // Changes that were not made may remove an obstacle.
        if !self.changes() && (self.differs || self.run.effects.is_planned(Path::new(sshd::CONFIG))) {
            return Ok(());
        }
        let current = if self.differs {
            self.database()?.account(&account.name)?
        } else {
            None
        };
        let account = current.as_ref().unwrap_or(account);
        let today = self.run.query.now.timestamp().as_second() / 86_400;
        let shadow = account.login().ok();
        let mut checks = vec![shadow.map(|shadow| login::check_expiry(shadow, today))];
        if let Some(settings) = &settings {
            let files = self.key_files(database, account);
            let revoked = settings.fixed("revokedkeys").iter().map(|file| file.as_path());
            for path in revoked.chain(files.shared.iter().map(|path| path.as_path())) {
                managed_files::note_consulted(self.run, path);
            }
            let files = files.own;
            if files.is_empty() {
                checks.push(Some(Err(
                    "sshd reads no key file of this user alone; see AuthorizedKeysFile in sshd_config".into(),
                )));
            }
            checks.push(Some(login::check_keys(&keys.named, &self.run.query.now)));
            if settings.is_observed {
                checks.extend([
                    shadow.map(|shadow| login::check_password(shadow, settings, today)),
                    Some(login::check_chroot(settings, account)),
                    Some(login::check_shell(account, wanted.shell.is_some(), settings)),
                    Some(login::check_settings(
                        settings,
                        &database.identity(account),
                        account,
                        &keys.named,
                    )),
                    files
                        .first()
                        .map(|file| login::check_path(file, database, account, settings)),
                    files.first().map(|file| key_labels::check_path(file)),
                ]);
            }
        }
        for why in checks.into_iter().flatten().filter_map(Result::err) {
            self.fail(UserError::Blocked(why));
        }
        Ok(())
    }

    fn fail(&mut self, error: UserError) {
        if self.warns && matches!(error, UserError::Blocked(_) | UserError::OtherKeys(_)) {
            self.differs = true;
            self.run
                .effects
                .report
                .say(Level::Silent, format_args!("user {}: {error}", self.job.object));
        } else if !self.errors.iter().any(|known| known.to_string() == error.to_string()) {
            self.errors.push(error);
        }
    }

    /// For a step whose failure does not end the rule.
    fn attempt<T>(&mut self, result: Result<T, UserError>) -> Option<T> {
        result.map_err(|error| self.fail(error)).ok()
    }

    fn database(&self) -> Result<Database, UserError> {
        Database::read(self.run.query.paths)
    }

    /// False in a dry run, and for a rule that only warns.
    fn changes(&self) -> bool {
        !self.warns && !self.run.effects.dry
    }

    fn report(&mut self, verb: Verb, details: &str) {
        self.report_on(format!("user {}", self.job.object), verb, details);
    }

    fn report_on(&mut self, object: String, (done, needed, kind): Verb, details: &str) {
        (self.differs, self.is_irreversible) = (true, true);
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
}
