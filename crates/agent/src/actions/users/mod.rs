//! `users`: local accounts, and the keys that can log in to them. A rule is applied at its place in the action sequence. Its promise
//! stays open until the end of the phase, when the logins are diagnosed and its result is reported.
//!
//! | file | owns |
//! |---|---|
//! | `rule`, `authorized_keys` | what a rule asks for |
//! | `conflict`, `claims` | other rules for the same account, in this policy and in methods or callers |
//! | `directory` | whether "not found" can be believed |
//! | `converge` | the order of the changes |
//! | `account`, `before_lock`, `early`, `home`, `home_removal` | changing accounts and groups |
//! | `key_changes`, `key_file` | changing keys |
//! | `managed_files`, `key_lists` | the files that decide who can log in; those that only their content shows to be such |
//! | `conclusion` | the end of the phase |

mod account;
mod authorized_keys;
mod before_lock;
mod claims;
mod conclusion;
mod conflict;
mod converge;
mod directory;
mod early;
mod home;
mod home_removal;
mod key_changes;
mod key_file;
mod key_lists;
mod managed_files;
mod rule;

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use bstr::{BString, ByteSlice};

use crate::accounts::database::Database;
use crate::accounts::sshd::Sshd;
use crate::accounts::{Applied, Expected, Host, Inputs, UserError};
use crate::action::Promises;

use crate::reporting::event::ChangeKind;
use crate::reporting::report::RuleSwitches;
use crate::services::key_of_name;
use crate::{Action, Job, Level, Outcome, Query, Run, Work};
use directory::Directory;
use dsau_policy::{Rule, Section};

pub use claims::{needs_call, note_call};
pub use conclusion::{CONCLUSION, is_outdated};
pub use managed_files::{announce_sources, drop_revoked_keys, managed_files, recorded_key_files};

pub static ACTION: Action = Action {
    name: "users",
    section: Section::Users,
    operator: "users",
    work: Work::All(keep_all),
    ..Action::DEFAULT
};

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

/// How a kind of change is reported.
struct Verb {
    past: &'static str,
    infinitive: &'static str,
    kind: ChangeKind,
}

impl Verb {
    const fn new(past: &'static str, infinitive: &'static str, kind: ChangeKind) -> Verb {
        Verb { past, infinitive, kind }
    }
}

const CREATE: Verb = Verb::new("Created", "create", ChangeKind::Created);
const CHANGE: Verb = Verb::new("Changed", "change", ChangeKind::Changed);
const LOCK: Verb = Verb::new("Locked", "lock", ChangeKind::Disabled);
const REMOVE: Verb = Verb::new("Removed", "remove", ChangeKind::Removed);

/// What the rules of one pass share.
struct Shared {
    /// The rules of each account, whether their classes hold or not.
    rules: HashMap<BString, Vec<Rc<Rule>>>,
    claims: Option<claims::Claims>,
    directory: Directory,
    /// Asked when the first rule needs it.
    sshd: Option<Sshd>,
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
    /// The account has differed from the rule.
    differs: bool,
    /// The account differs in more than the content of its key files. A journal can revert only that content.
    is_irreversible: bool,
    errors: Vec<UserError>,
    expected: Expected,
    inputs: Inputs,
}

fn keep_all(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let is_repeated = run.effects.accounts.is_repeated;
    // A method or its caller may have changed these accounts in this run, so their rules are applied whatever their locks say.
    let claimed = claims::claimed_by_others(run);
    let mut shared: Option<Shared> = None;
    'rules: for rule in promises.rules(run) {
        for job in promises.due_of(run, rule) {
            if is_repeated && !conclusion::is_due(run, &job) {
                continue;
            }

            let ignores_lock = is_repeated || claimed.contains(&job.object.to_string());
            let has_begun = if ignores_lock {
                promises.begin_unlocked(run, &job)
            } else {
                promises.begin(run, &job)
            };
            if has_begun {
                run.effects.report.rule = run.rule_switches(&job);
                let shared = shared.get_or_insert_with(|| Shared::new(run));
                let applied = apply(run, &job, shared);
                run.effects.report.rule = RuleSwitches::default();
                if let Some(applied) = applied {
                    run.effects.accounts.applied.insert(job.id, applied);
                    promises.suspend(run, &job);
                } else {
                    run.effects.accounts.applied.remove(&job.id);
                    promises.end(run, &job);
                }
            }

            if run.effects.stop.is_some() {
                break 'rules;
            }
        }
    }

    if let Some(claims) = shared.as_mut().and_then(|shared| shared.claims.take()) {
        claims.save(run);
    }
    if let Some(sshd) = shared.and_then(|shared| shared.sshd) {
        run.effects.accounts.sshd = Some(sshd);
    }
}

fn host<'r>(run: &'r Run<'_>) -> Host<'r> {
    Host {
        paths: run.query.paths,
        store: run.effects.state.store(),
        is_dry: run.effects.dry,
        now: &run.query.now,
    }
}

/// Reads the configuration of sshd again.
fn current_sshd(run: &mut Run<'_>) -> Sshd {
    let mut sshd = Sshd::new(host(run));
    if let Some(earlier) = run.effects.accounts.sshd.take() {
        sshd.reuse_answers(earlier);
    }
    sshd
}

/// The entry of a promise in `Accounts::changed`.
fn change_of(job: &Job) -> (BString, usize) {
    (job.object.clone(), Rc::as_ptr(&job.rule).addr())
}

/// Whether an account is in a group that none of its rules names.
pub fn has_unnamed_group(query: &Query<'_>, user: &BString, group: &BString) -> bool {
    let names_group = |rule: Rc<Rule>| {
        if !query.holds(&rule.class) || !query.iterate(rule.promiser.as_bstr()).contains(user) {
            return false;
        }
        let job = Job {
            rule,
            id: (0, 0),
            object: user.clone(),
            other: BString::default(),
        };
        rule::Attributes::without_password(query, &job).is_ok_and(|wanted| wanted.groups.contains(group))
    };
    let may_be_member = Database::read(query.paths).map_or(true, |database| database.groups_of(user).contains(group));
    may_be_member && !query.rules(Section::Users).into_iter().any(names_group)
}

/// Records the settings that the running sshd has read, before a rule changes its files.
///
/// That is done even without account rules, if the policy manages the service sshd. A revert of that service leaves files that are newer
/// than the daemon. Without the record, an account rule of a later revision could then not tell which settings the daemon has.
pub fn note_sshd(run: &mut Run<'_>) {
    let is_sshd = |rule: &Rc<Rule>| rule.promiser.to_str().ok().and_then(key_of_name) == Some("sshd");
    if !run.query.rules(Section::Users).is_empty() || run.query.rules(Section::Services).iter().any(is_sshd) {
        // Reading the settings records them.
        let sshd = Sshd::new(host(run));
        managed_files::note_revocations(run, sshd.revocations());
        run.effects.accounts.principals = sshd.principals();
    }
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

/// Applies one rule. Returns `None` if nothing is left for the end of the phase.
fn apply(run: &mut Run<'_>, job: &Job, shared: &mut Shared) -> Option<Applied> {
    let warns = warns(run, job);
    let mut user = User {
        run,
        job,
        shared,
        warns,
        differs: false,
        is_irreversible: false,
        errors: Vec::new(),
        expected: Expected::default(),
        inputs: Inputs::default(),
    };
    if let Some(part) = user.run.effects.part_of(job) {
        user.create_early(part);
        return None;
    }
    managed_files::note_sources(user.run, job, &mut user.inputs);
    if let Err(error) = user.converge() {
        user.fail(error);
    }
    if !user.errors.is_empty() {
        let revoked = user.revoke_groups();
        user.attempt(revoked);
    }

    // The account has been changed. What follows only records the result.
    let mut is_reversible = !user.is_irreversible;
    let User {
        differs,
        errors,
        expected,
        mut inputs,
        ..
    } = user;

    let accounts = &mut run.effects.accounts;
    if let Some(promise) = run.effects.begun.get_mut(&job.id) {
        // The promise is reversible only if its earlier work is too. That work is either an earlier application of the rule, or an early
        // stage. A repair in an early stage has created the account, which cannot be reverted.
        let was_reversible = accounts
            .applied
            .get(&job.id)
            .map_or(promise.objects.repaired == 0, |earlier| earlier.is_reversible);
        is_reversible &= was_reversible;
        promise.is_reversible = is_reversible && errors.is_empty();
    }

    accounts.files.extend(inputs.paths().cloned());
    if differs && !warns && !run.effects.dry {
        accounts.changed.insert(change_of(job));
    }

    // In a dry run, an earlier package or command may bring all that is missing. The rule has not failed then.
    if let Some(first) = errors.first()
        && errors.iter().all(UserError::is_missing_object)
        && run.may_follow(
            job,
            format_args!("user {}", job.object),
            format_args!("changed (currently: {first})"),
        )
    {
        return None;
    }

    let database = Database::read(run.query.paths).ok();
    inputs.account = database.as_ref().map(|database| database.version_of(&job.object));
    let mut applied = Applied {
        job: job.clone(),
        differs,
        is_reversible,
        errors,
        expected,
        inputs,
        is_outdated: false,
    };

    record_or_postpone(run, &mut applied, database, shared.sshd.as_mut(), warns);
    Some(applied)
}

/// Records the success of a rule. If a later rule may remove what has blocked this rule, arranges instead for it to be applied again after
/// any later change of the run.
fn record_or_postpone(
    run: &mut Run<'_>,
    applied: &mut Applied,
    database: Option<Database>,
    sshd: Option<&mut Sshd>,
    warns: bool,
) {
    // A rule that depends on the classes of this rule may close other ways into the host, such as logins by password. So the classes are
    // defined only when the diagnosis shows that the keys of this rule can log in.
    let has_classes = ["define", "elsedefine"]
        .iter()
        .any(|name| applied.job.rule.attrs.get(name).is_some());
    let is_blocked = has_classes
        && applied.errors.is_empty()
        && database.is_some_and(|database| !conclusion::diagnose(run, &database, sshd, applied).is_empty());

    if is_blocked || applied.errors.iter().any(UserError::may_clear) {
        applied.inputs.activity = Some(conclusion::activity(run));
    } else if applied.errors.is_empty() && !(applied.differs && warns) {
        record_success(run, &applied.job, applied.differs);
    }
}

/// Counts a change, and defines the classes. A promise is counted as kept only after its diagnosis.
fn record_success(run: &mut Run<'_>, job: &Job, differs: bool) {
    // A rule may be applied several times in a run. It counts as repaired once, but each new change defines its classes.
    if !differs && !run.effects.accounts.changed.contains(&change_of(job)) {
        run.define_all(job, "elsedefine");
    } else if !is_repaired(run, job) {
        run.record(job, Outcome::Repaired);
    } else if differs {
        run.record_classes(job, Outcome::Repaired);
    }
}

fn is_repaired(run: &Run<'_>, job: &Job) -> bool {
    run.effects
        .begun
        .get(&job.id)
        .is_some_and(|promise| promise.objects.repaired > 0)
}

impl User<'_, '_> {
    fn fail(&mut self, error: UserError) {
        self.errors.push(error);
    }

    /// Notes the error of a step whose failure does not end the rule.
    fn attempt<T>(&mut self, result: Result<T, UserError>) -> Option<T> {
        result.map_err(|error| self.fail(error)).ok()
    }

    fn database(&self) -> Result<Database, UserError> {
        Database::read(self.run.query.paths)
    }

    /// Whether changes are really made. False in a dry run, and for a rule that only warns.
    fn makes_changes(&self) -> bool {
        !self.warns && !self.run.effects.dry
    }

    fn report(&mut self, verb: Verb, details: &str) {
        self.report_on(format!("user {}", self.job.object), verb, details);
    }

    fn report_on(&mut self, object: String, verb: Verb, details: &str) {
        self.differs = true;
        self.is_irreversible = true;

        let Verb { past, infinitive, kind } = verb;
        let (what, detail) = match details {
            "" => (object.clone(), String::new()),
            _ if kind == ChangeKind::Changed => (format!("{object}: {details}"), details.to_string()),
            _ => (format!("{object}: {details}"), format!("({details})")),
        };
        let effects = &mut self.run.effects;
        if self.warns {
            effects
                .report
                .say(Level::Silent, format_args!("Need to {infinitive} {what}"));
        } else {
            effects.say_change(format_args!("{past} {what}"), format_args!("{infinitive} {what}"));
            effects.changed(object, kind, detail);
        }
    }
}
