//! The passes of one phase through the action sequence.
//!
//! The action sequence lists the actions in their order; an *entry* is one item of it, such as `copy` or `copy.IfElapsed60`. A *promise*
//! ([`Job`]) is a rule with one value for each list in it. A *pass* goes through all entries, and carries out each promise whose class
//! holds and that is not done yet. Promises define classes, so a further pass may find more to do. After the passes, the agent removes what
//! no longer applies, and then carries out `services:`, `releases:` and `alerts:`.
//!
//! On a strict site, the crate `policy` completes the action sequence and adds two early stages: one for what the installation of packages
//! depends on, and one that creates missing accounts. `turn` decides for each promise whether it runs now, later or in part. A promise that
//! has run in part stays open and is counted only once.
//!
//! | file | owns |
//! |---|---|
//! | `promise` | the beginning and the end of a promise: its lock, outcome and event |
//! | `turn` | whether a promise must wait for a later entry |
//! | `identity` | the name of a promise in locks and events |
//! | `dependents` | rules that wait for a class of another promise |
//! | `no_effect` | the messages about parts of a policy that have no effect |

mod dependents;
mod identity;
pub mod no_effect;
mod promise;
mod turn;

use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;

use bstr::{BString, ByteSlice};

use crate::action::{Action, ActionTable, Work};
use crate::commands::{module, owed};
use crate::objects::perms::acl;
use crate::reporting::event::Event;
use crate::reporting::outcome::Outcome;
use crate::reporting::report::RuleSwitches;
use crate::rules::owner;
use crate::rules::promise::Job;
use crate::run::{OpenPromise, Run, StopReason};
use dependents::Definer;
use dsau_policy::{BEFORE_PACKAGES, ClassExpr, Phase, PolicyError, Section, SequenceEntry, Stage};
use promise::{ActionPromises, Suspended};
use turn::Waiting;

/// The most passes that follow when a step after the regular passes has defined classes.
const FURTHER_PASSES: u32 = 2;
/// How often a service is carried out at most in one phase. Work that is left after that fails, and stays owed.
const SERVICE_ROUNDS: usize = 3;
/// How often an account rule is repeated at most in one phase.
const USER_REPEATS: usize = 3;

/// Which promises are done, and which are next.
pub struct Schedule {
    actions: &'static ActionTable,
    sequence: Vec<SequenceEntry>,
    /// The promises that have begun or were skipped, by [`Job::id`].
    pub(super) done: HashSet<(usize, usize)>,
    /// The number of the current pass, from 1.
    pub(super) pass: u32,
    pub(super) entry_minutes: EntryMinutes,
    /// The class of the current entry of the action sequence.
    entry_class: ClassExpr,
    /// The stage of the current entry.
    stage: Stage,
    /// A later entry may bring files or accounts; see [`turn::providers_follow`]. This is true only in the first pass, so that no promise
    /// waits forever.
    providers_follow: bool,
    waiting: Waiting,
    /// Promises of which only a part is done.
    unfinished: BTreeMap<(usize, usize), (Job, OpenPromise)>,
    suspended: BTreeMap<(usize, usize), Suspended>,
    /// Entries of the action sequence that `-j` or `-o` excludes.
    left_out: Vec<BString>,
    /// Promises that were held back because a service had rejected their change, and that run again.
    released: Vec<(usize, usize)>,
    /// Classes that locked or excluded promises might have defined.
    locked_classes: HashSet<BString>,
    /// The promises that may have defined classes, in the order in which they were checked.
    definers: Vec<Definer>,
}

/// The suffixes of the current entry of the action sequence (`copy.IfElapsed60`), in minutes.
#[derive(Clone, Copy, Debug, Default)]
pub struct EntryMinutes {
    pub if_elapsed: Option<i64>,
    pub expire_after: Option<i64>,
}

impl Schedule {
    pub fn new(actions: &'static ActionTable, sequence: Vec<SequenceEntry>) -> Schedule {
        Schedule {
            actions,
            sequence,
            done: HashSet::new(),
            pass: 0,
            entry_minutes: EntryMinutes::default(),
            entry_class: ClassExpr::any(),
            stage: Stage::Main,
            providers_follow: false,
            waiting: Waiting::default(),
            unfinished: BTreeMap::new(),
            suspended: BTreeMap::new(),
            left_out: Vec::new(),
            released: Vec::new(),
            locked_classes: HashSet::new(),
            definers: Vec::new(),
        }
    }

    /// Carries out a whole phase, with at most this many regular passes.
    pub fn execute(&mut self, run: &mut Run<'_>, passes: u32) {
        for class in run.query.classes() {
            run.check_abort(&class);
        }
        no_effect::report(run);
        acl::note_foreign(run);
        if run.query.phase == Phase::Main {
            run.follow_withdrawal();
            run.read_rewrites();
            self.visit(run, self.actions.roles);
        }
        (self.actions.watch)(run);

        let is_complete = run.write_arguments() && self.passes(run, passes);
        if is_complete {
            self.remove_former(run);
            (self.actions.repeat_commands)(run);
            self.services_and_releases(run);
            self.repeat_users(run);
        }
        self.visit(run, self.actions.logins);
        self.entry_class = ClassExpr::any();

        if is_complete {
            if run.query.phase == Phase::Main {
                (self.actions.finish_releases)(run);
                (self.actions.list_left_behind)(run);
            }
            self.visit(run, self.actions.alerts);
            self.pass_over_left_out(run);
            self.report_dependents(run);
            self.note_steps(run);
        }

        self.end_unfinished(run);
        owed::report(run);
        (self.actions.unwatch)(run);
        run.prune_rewrites();
        run.effects.save_ledger();
        run.effects.state.save_digests();
        run.effects.state.save(&mut run.effects.report);
    }

    /// Makes up to `count` passes. Returns false if the run was stopped before the end of one.
    fn passes(&mut self, run: &mut Run<'_>, count: u32) -> bool {
        for _ in 0..count {
            self.pass += 1;
            let sequence = self.sequence.clone();
            for (index, entry) in sequence.iter().enumerate() {
                if run.effects.stop.is_some() {
                    return false;
                }

                let activity_before = run.effects.activity;
                let later = &sequence[index + 1..];
                self.entry_before(run, entry, later);
                for earlier in self.waiting.take_after(entry) {
                    self.entry_before(run, &earlier, later);
                }

                // After changes the locks are written at once, otherwise once a second.
                let effects = &mut run.effects;
                if effects.activity == activity_before {
                    effects.state.save_at_times(&mut effects.report);
                } else {
                    effects.state.save(&mut effects.report);
                }
            }

            if run.effects.stop.is_some() || !self.more_to_do(run) {
                break;
            }
        }
        true
    }

    /// Removes what no longer applies. The removals define classes, which may start further rules.
    fn remove_former(&mut self, run: &mut Run<'_>) {
        if run.query.phase != Phase::Main || run.effects.stop.is_some() || !run.query.options.is_whole() {
            return;
        }

        let repaired_before = run.effects.counts.repaired;
        let classes = run.query.classes();
        self.visit(run, self.actions.former);
        if run.effects.counts.repaired != repaired_before {
            owed::note_classes(run, &classes);
            if self.more_to_do(run) {
                self.passes(run, FURTHER_PASSES);
            }
        }
    }

    /// Carries out `services:`, with `releases:` in between: a migration may need a service, and a service its release. The releases that
    /// are in place have a round of their own, so that their services do not wait for the build of another.
    fn services_and_releases(&mut self, run: &mut Run<'_>) {
        let releases = self.actions.releases;
        if run.query.rules(releases.section).is_empty() {
            return self.services(run);
        }

        let mut waiting = Vec::new();
        for is_early in [true, false] {
            let mut still_waiting = (self.actions.services_of_releases)(run);
            let has_news = is_early || waiting.iter().any(|id| !still_waiting.contains(id));
            self.done.retain(|id| !waiting.contains(id));
            still_waiting.retain(|id| self.done.insert(*id));
            waiting = still_waiting;
            if has_news {
                self.services(run);
            }

            run.effects.state.releases.is_early = is_early;
            if run.query.options.excludes(releases.name) {
                self.left_out.push(releases.name.into());
                break;
            }
            if run.effects.stop.is_none() && !self.jobs(run, releases).is_empty() {
                self.run_action(run, releases);
                self.follow_up(run);
            }
        }

        self.done.retain(|id| !waiting.contains(id));
        self.services(run);
    }

    /// Carries out `services:`. First repeats the promises that were held back for a rejected change, if the files of their
    /// service differ from the rejected ones by now.
    fn services(&mut self, run: &mut Run<'_>) {
        let action = self.actions.services;
        if run.query.rules(action.section).is_empty() {
            return;
        }
        if run.query.options.excludes(action.name) {
            return self.left_out.push(action.name.into());
        }
        self.pass_over_left_out(run);

        // To *release* a held promise is to let it make its change after all. If several services watch the changed file, that is a new
        // change for the other services and may release their promises too. So repeat until nothing is released.
        while run.effects.stop.is_none() {
            self.released = run.effects.state.services.release(run.effects.dry);
            if self.released.is_empty() {
                break;
            }
            self.done.retain(|id| !self.released.contains(id));
            self.passes(run, FURTHER_PASSES);
        }
        self.service_rounds(run);
    }

    /// Carries out the services until they are settled. Their classes may start further rules. Such a rule, a revert or the step of
    /// another service may change the files or the state of a service again, which needs a further round.
    fn service_rounds(&mut self, run: &mut Run<'_>) {
        let action = self.actions.services;
        // The extra round at the end only reports the work that is left.
        for round in 0..=SERVICE_ROUNDS {
            if run.effects.stop.is_some() || self.jobs(run, action).is_empty() {
                return;
            }
            run.effects.state.services.is_exhausted = round == SERVICE_ROUNDS;
            self.visit(run, action);
            self.follow_up(run);
        }
    }

    /// Runs the rules whose classes hold by now, and makes the services due that are no longer settled.
    fn follow_up(&mut self, run: &mut Run<'_>) {
        if self.more_to_do(run) {
            self.passes(run, FURTHER_PASSES);
            run.effects.state.services.note_action();
        }
        let unsettled = (self.actions.unsettled_services)(run);
        self.done.retain(|id| !unsettled.contains(id));
    }

    /// Applies the account rules again whose inputs have changed since. That may start further rules and services.
    fn repeat_users(&mut self, run: &mut Run<'_>) {
        let Some(action) = self.actions.find(b"users") else {
            return;
        };

        for repeat in 0..=USER_REPEATS {
            if run.effects.stop.is_some() || !(self.actions.users_are_outdated)(run) {
                return;
            }
            if repeat == USER_REPEATS {
                let cause = "other rules keep changing the files of accounts";
                run.effects.report.error(format_args!("users: {cause}"));
                run.effects.failed(action.name, cause, &[""; 0]);
                return run.effects.count(Outcome::Failed);
            }

            self.reapply_users(run, action);
            self.follow_up(run);
            if !run.query.options.excludes(self.actions.services.name) && !run.effects.state.services.is_exhausted {
                self.service_rounds(run);
            }
        }
    }

    /// Runs the entries of `users` again, as if none of their promises were done.
    fn reapply_users(&mut self, run: &mut Run<'_>, action: &Action) {
        let rules = self.ordered(run, action);
        let done = self.done.clone();
        self.done.retain(|(rule, _)| !rules.contains(rule));

        // Whole entries are run, because their suffixes define classes.
        run.effects.accounts.is_repeated = true;
        for entry in &self.sequence.clone() {
            if entry.is_of(action.name) && entry.stage == Stage::Main {
                self.entry(run, entry);
            }
        }
        run.effects.accounts.is_repeated = false;
        self.done.extend(done);
    }

    /// Reports the promises that `-j` or `-o` excluded in all passes.
    fn pass_over_left_out(&mut self, run: &mut Run<'_>) {
        for entry in std::mem::take(&mut self.left_out) {
            let Some(action) = self.actions.find(action_word(&entry)) else {
                continue;
            };
            for job in self.jobs(run, action) {
                self.pass_over(run, action, &job, format_args!("{entry} is excluded by an option"));
            }
        }
    }

    /// Runs one entry. `later` are the entries that follow in this pass; a promise may wait for them to bring a file or an account.
    fn entry_before(&mut self, run: &mut Run<'_>, entry: &SequenceEntry, later: &[SequenceEntry]) {
        if run.effects.stop.is_some() {
            return;
        }
        owner::forget();
        self.providers_follow = self.pass == 1 && turn::providers_follow(&run.query, entry, later);
        self.entry(run, entry);
        self.waiting.end_entry(entry);
    }

    /// Runs one entry of the action sequence: a module, or an action with its suffixes.
    fn entry(&mut self, run: &mut Run<'_>, entry: &SequenceEntry) {
        if !run.query.holds(&entry.class) {
            return;
        }

        let text = run.query.expand(entry.text.as_bstr());
        let is_in = |list: &[BString]| list.contains(&text);
        let options = run.query.options;
        if (!options.just.is_empty() && !is_in(&options.just)) || is_in(&options.avoid) {
            self.left_out.push(text.clone());
            return run.effects.report.verbose(format_args!("Skipping {text}"));
        }
        if text.starts_with(b"module:") {
            if self.pass == 1 && !options.no_modules {
                module::run(run, text.as_bstr());
                (self.actions.watch)(run);
            }
            return;
        }

        let word = action_word(&text);
        let Some(action) = self.actions.find(word) else {
            return unknown_action(run, entry, word);
        };
        // Services and releases are carried out after all passes, wherever the action sequence names them.
        if matches!(action.section, Section::Services | Section::Releases) {
            return;
        }

        self.entry_class = entry.class.clone();
        self.stage = entry.stage;
        let suffix_classes = self.apply_suffixes(run, &text);

        let phase = if run.query.phase == Phase::Update {
            "Update"
        } else {
            "Main"
        };
        run.effects.report.verbose(format_args!(
            "*** {phase} Tree Sched: {text} pass {} @ {}",
            self.pass,
            run.query.now.strftime("%a %b %e %H:%M:%S %Y"),
        ));

        if options.off.contains(&action.name) {
            self.left_out.push(text.clone());
            let report = &mut run.effects.report;
            report.verbose(format_args!("{} is disabled by an option", action.name));
        } else if self.pass == 1 || !action.once || self.has_released(run, action) {
            // An action with `once` runs only in the first pass, unless one of its held promises was released.
            self.run_action(run, action);
        }

        for class in suffix_classes {
            run.undefine(class);
        }
        self.entry_minutes = EntryMinutes::default();
        self.entry_class = ClassExpr::any();
        self.stage = Stage::Main;
    }

    /// Applies the suffixes of the current entry. `IfElapsedN` and `ExpireAfterN` set times; any other is a class that holds during
    /// the entry. Returns the classes that did not hold before.
    fn apply_suffixes(&mut self, run: &mut Run<'_>, text: &[u8]) -> Vec<BString> {
        let mut suffixes: Vec<&[u8]> = text.split(|byte| *byte == b'.').skip(1).collect();
        if self.stage == Stage::BeforePackages {
            suffixes.push(BEFORE_PACKAGES.as_bytes());
        }

        let mut defined = Vec::new();
        for suffix in suffixes {
            if let Some(minutes) = minutes_of(suffix, b"IfElapsed") {
                self.entry_minutes.if_elapsed = Some(minutes);
            } else if let Some(minutes) = minutes_of(suffix, b"ExpireAfter") {
                self.entry_minutes.expire_after = Some(minutes);
            } else if !run.query.has(suffix) {
                run.define_for_entry(suffix);
                defined.push(BString::from(suffix));
            }
        }
        defined
    }

    /// Runs the action of an entry, and follows up on its repairs.
    fn run_action(&mut self, run: &mut Run<'_>, action: &'static Action) {
        let classes_before = changes_files(action.section).then(|| run.query.classes());
        let repairs_before = run.effects.activity.repairs;
        self.visit(run, action);
        if action.section == Section::Copy {
            run.undefine_incomplete();
        }
        if run.effects.activity.repairs == repairs_before {
            return;
        }

        // A package or a command may have installed a service, whose files must be watched. So must those of a new release.
        if matches!(
            action.section,
            Section::Packages | Section::ShellCommands | Section::Releases
        ) && !run.effects.dry
        {
            (self.actions.watch)(run);
        }

        // The commands that the changed files trigger are recorded at once, in case the run is killed before they start.
        if let Some(classes_before) = classes_before
            && let Some(commands) = self.actions.find(b"shellcommands")
        {
            owed::note_classes(run, &classes_before);
            let due = self.jobs(run, commands);
            owed::announce(run, &due);
        }
    }

    /// Whether the action has a promise that was held back, and must run again.
    fn has_released(&self, run: &Run<'_>, action: &Action) -> bool {
        !self.released.is_empty() && self.jobs(run, action).iter().any(|job| self.released.contains(&job.id))
    }

    /// Runs all rules of an action.
    fn visit(&mut self, run: &mut Run<'_>, action: &'static Action) {
        run.effects.report.begin_action(action.name);
        match action.work {
            Work::All(work) => work(run, &mut ActionPromises { schedule: self, action }),
            Work::Each(work) => self.visit_each(run, action, work),
        }
        run.effects.report.end_action();
    }

    fn visit_each(&mut self, run: &mut Run<'_>, action: &'static Action, work: fn(&mut Run<'_>, &Job)) {
        for rule in self.ordered(run, action) {
            for job in self.expansions(run, action, rule) {
                if self.begin(run, action, &job) {
                    run.effects.report.rule = run.rule_switches(&job);
                    work(run, &job);
                    run.effects.report.rule = RuleSwitches::default();
                    self.end(run, &job);
                }
                if run.effects.stop.is_some() {
                    return;
                }
            }
        }
    }

    /// Indices of the rules of an action, in the order in which they run.
    pub(super) fn ordered(&self, run: &Run<'_>, action: &Action) -> Vec<usize> {
        let rules = run.query.all_rules();
        let mut numbers: Vec<usize> = (0..rules.len())
            .filter(|number| action.covers(rules[*number].section))
            .collect();
        numbers.sort_by_key(|number| (action.order)(&rules[*number]));
        numbers
    }

    /// Expands a rule with the current variables; nothing if its class does not hold.
    pub(super) fn expansions(&self, run: &Run<'_>, action: &Action, number: usize) -> Vec<Job> {
        // Its class may hold in a later pass.
        if !run.applies(number) {
            return Vec::new();
        }
        expand(run, action, number)
    }

    /// The promises of an action that are still to be done.
    pub(super) fn jobs(&self, run: &Run<'_>, action: &Action) -> Vec<Job> {
        self.ordered(run, action)
            .into_iter()
            .flat_map(|rule| self.expansions(run, action, rule))
            .filter(|job| !self.done.contains(&job.id))
            .collect()
    }

    /// Whether a rule that was not done holds by now.
    fn more_to_do(&self, run: &Run<'_>) -> bool {
        let words: HashSet<&[u8]> = self.sequence.iter().map(|entry| action_word(&entry.text)).collect();
        let has_due_promise = words
            .into_iter()
            .filter_map(|word| self.actions.find(word))
            .filter(|action| !action.once)
            .any(|action| !self.jobs(run, action).is_empty());
        has_due_promise || (run.query.site_rules().runs_in_stages && self.has_early_rule(run))
    }

    /// Whether a rule under `before_packages` holds by now, although it has missed that stage.
    fn has_early_rule(&self, run: &Run<'_>) -> bool {
        run.query.all_rules().iter().enumerate().any(|(number, rule)| {
            // `(number, 0)` is the first promise of the rule. The rule counts if it has not begun, and if its class does not hold now but
            // would hold together with `before_packages`.
            let has_begun = self.done.contains(&(number, 0));
            let holds_in_stage = || rule.class.eval(&|name| name == BEFORE_PACKAGES || run.query.has(name));
            !has_begun && !run.query.holds(&rule.class) && holds_in_stage()
        })
    }
}

/// The name of the action in an entry: `copy` in `copy.IfElapsed60`.
fn action_word(entry: &[u8]) -> &[u8] {
    entry.split(|byte| *byte == b'.').next().unwrap_or_default()
}

/// The promises of a rule, whether its class holds or not.
fn expand(run: &Run<'_>, action: &Action, number: usize) -> Vec<Job> {
    let rule = &run.query.all_rules()[number];
    (action.expand)(&run.query, rule)
        .into_iter()
        .enumerate()
        .map(|(expansion, (object, other))| Job {
            rule: Rc::clone(rule),
            id: (number, expansion),
            object,
            other,
        })
        .collect()
}

fn changes_files(section: Section) -> bool {
    use Section::{Copy, Directories, Disable, EditFiles, Files, Links, Releases, Resolve, Tidy};
    matches!(
        section,
        Copy | Directories | Disable | EditFiles | Files | Links | Releases | Resolve | Tidy
    )
}

/// Reports an entry that names no action, and stops the run.
fn unknown_action(run: &mut Run<'_>, entry: &SequenceEntry, word: &[u8]) {
    let message = format!("Undefined action {} in sequence", word.as_bstr());
    let report = &mut run.effects.report;
    let line = format!("{}:{}:{message}", report.prefix(), entry.pos.file);
    report.complain(&line);
    report.complain(&format!("  --> {}", entry.pos));

    let error = PolicyError {
        pos: entry.pos.clone(),
        message,
        hint: None,
        excerpt: None,
        kind: None,
    };
    report.fault(&error, Event::Error);
    run.effects.stop = Some(StopReason::Fatal);
}

/// The number in a suffix such as `IfElapsed60`.
fn minutes_of(suffix: &[u8], word: &[u8]) -> Option<i64> {
    std::str::from_utf8(suffix.strip_prefix(word)?).ok()?.parse().ok()
}
