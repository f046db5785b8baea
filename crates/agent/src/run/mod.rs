//! What an action gets: [`Run`], with a part to ask, [`Query`], and a part that changes this machine, [`Effects`].

mod conflicts;
mod drains;
mod effects;
mod file_changes;
mod findings;
mod listings;
mod measurements;
mod query;
pub(crate) mod releases;
pub(crate) mod resources;
pub(crate) mod rewrites;
pub(crate) mod roles;
mod saved_copies;
mod services;
pub mod settings;
pub(crate) mod state;
pub(crate) mod statistics;
mod tentative;
mod withdrawal;

pub(crate) use tentative::possible_and_certain;

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bstr::{BStr, BString, ByteSlice};

use crate::changes::{At, Operation};
use crate::method_call::AgentId;
use crate::options::RunOptions;
use crate::reporting::outcome::{Activity, Counts, Outcome};
use crate::reporting::report::{Report, RuleSwitches};
use crate::rules::path_text::is_absolute_or_home;
use crate::rules::promise::{BadAttr, BytesPath, Job, boolean};
use crate::sources::{OpenOptions, Sources, Unavailable};
use dsau_base::sys::Paths;
use dsau_policy::data::ElementSet;
use dsau_policy::facts::Machine;
use dsau_policy::{Context, Phase, Program};
use dsau_transfer::fsx::{BackupsMade, FileAttributes, Place, Source, SourceError, Sync};
use dsau_transfer::sync::Compress;
use resources::Resources;
use state::RunState;

pub use crate::changes::planned::{NewObject, Node, Planned, PlannedSource};
use conflicts::Conflicts;
pub use effects::{Effects, StopReason};
pub(crate) use effects::{OpenPromise, Part};
pub use file_changes::ShownDiff;
pub use file_changes::{FileChange, InstallBatch, InstallReport};
pub use query::Query;

/// A phase while it runs. Its own methods are those that need both parts; recording an outcome, for example, also sets classes.
pub struct Run<'a> {
    pub query: Query<'a>,
    pub effects: Effects<'a>,
}

/// What outlasts a phase. [`Run::new`] takes it, and [`Run::into_parts`] returns it.
pub struct RunParts<'a> {
    pub(super) options: &'a RunOptions,
    pub(super) paths: &'a Paths,
    pub(super) report: Report<'a>,
    pub(super) machine: &'a mut Machine,
    pub(super) sources: &'a mut dyn Sources,
    pub(super) state: RunState,
    pub(super) resources: Resources,
    /// What the earlier phases of a dry run would have done.
    pub(super) files: Planned,
    pub(super) now: jiff::ZonedDateTime,
}

impl<'a> Run<'a> {
    /// Whether this agent is a method, or calls methods. Each method is an agent of its own, and knows only its own rules.
    pub fn has_other_agents(&self) -> bool {
        self.effects.called.is_some() || !self.query.rules(dsau_policy::Section::Methods).is_empty()
    }

    /// Identifies the run. The methods that it calls have the same ID.
    pub fn id(&self) -> String {
        match &self.effects.called {
            Some(called) => called.run.clone(),
            None => format!("{} {}", std::process::id(), self.query.now.timestamp()),
        }
    }

    pub fn agent_id(&self) -> AgentId {
        let options = self.query.options;
        match (&self.effects.called, &options.file) {
            (Some(called), _) => called.id.clone(),
            (None, Some(file)) if !options.applies_revision() => AgentId::of_policy(file),
            (None, _) => AgentId::of_policy(format!("{:?}", self.query.phase).as_bytes()),
        }
    }

    /// Whether the rule with this index is to run. That is so if its class holds. It is also so for a rule of a service that has yet to
    /// load the changes of an earlier run, if the class of the rule would hold with the classes that those changes had defined.
    pub fn applies(&self, rule: usize) -> bool {
        let class = &self.query.all_rules()[rule].class;
        let holds_with = |further: &Vec<BString>| {
            class.eval(&|name| self.query.has(name) || further.iter().any(|added| added == name))
        };
        self.query.holds(class) || self.effects.state.services.resumed.get(&rule).is_some_and(holds_with)
    }

    /// Whether a push has started this run, or the caller of this method.
    pub fn is_pushed(&self) -> bool {
        self.query.options.pushed || self.effects.called.as_ref().is_some_and(|called| called.is_pushed)
    }

    /// Begins a phase, and applies the settings of its `control:`.
    pub fn new(mut parts: RunParts<'a>, phase: Phase, mut program: Program) -> Run<'a> {
        parts.report.redaction.add_values(program.context.values().secrets());
        parts.report.redaction.load_files(parts.paths);
        program.rules.extend(program.sets.iter().map(ElementSet::rule));
        let is_module = |entry: &dsau_policy::SequenceEntry| entry.text.starts_with(b"module:");
        let mut query = Query {
            context: program.context,
            phase,
            options: parts.options,
            paths: parts.paths,
            machine: parts.machine,
            resources: parts.resources,
            now: parts.now,
            dead_servers: HashMap::new(),
            sources: parts.sources,
            abort_classes: Vec::new(),
            has_files: program.sequence.iter().any(|entry| entry.is_of("files"))
                && parts.options.just.is_empty()
                && parts.options.avoid.is_empty(),
            has_modules: program.sequence.iter().any(is_module),
            rules: program.rules.into_iter().map(Rc::new).collect(),
            sections: HashMap::new(),
            edited: OnceCell::new(),
            classes_of_rules: OnceCell::new(),
            tentative: HashSet::new(),
            has_class_dirs: false,
            described_roles: roles::DescribedRoles {
                descriptions: program.descriptions,
                refusals: program.refusals,
                refused_paths: program.refused_paths,
            },
        };
        for (number, rule) in query.rules.iter().enumerate() {
            query.sections.entry(rule.section).or_default().push(number);
        }

        let effects = Effects {
            dry: parts.options.dry_run,
            report: parts.report,
            state: parts.state,
            backups_made: BackupsMade::default(),
            written: HashSet::new(),
            conflicts: Conflicts::default(),
            accounts: crate::accounts::Accounts::default(),
            ledger: Rc::new(crate::records::ledger::Ledger::of(&query.paths.state())),
            files: parts.files,
            hides_private: parts.options.hide_private,
            sync: Sync::default(),
            stop: None,
            broken: false,
            called: None,
            shows_diffs: parts.options.diff,
            counts: Counts::default(),
            activity: Activity::default(),
            begun: HashMap::new(),
            swept: HashSet::new(),
            host_edits: HashMap::new(),
            in_update_phase: phase == Phase::Update,
            is_tentative: false,
            has_unknown_effects: false,
        };
        let mut run = Run { query, effects };
        settings::apply(&mut run);
        run
    }

    /// Ends a phase. Returns the parts for the next one, and the classes and variables as they are now.
    pub fn into_parts(self) -> (RunParts<'a>, Context) {
        let query = self.query;
        let effects = self.effects;
        let parts = RunParts {
            options: query.options,
            paths: query.paths,
            report: effects.report,
            machine: query.machine,
            sources: query.sources,
            state: effects.state,
            resources: query.resources,
            // `DryRun` in one phase does not make the next one dry.
            files: if query.options.dry_run {
                effects.files
            } else {
                Planned::default()
            },
            now: query.now,
        };
        (parts, query.context)
    }

    /// How to connect to servers, as `control:` says.
    pub fn open_options(&self) -> OpenOptions {
        let number = |name: &str| self.query.get(name)?.to_str().ok()?.trim().parse::<u64>().ok();
        let address = self.query.get("BindToInterface");
        OpenOptions {
            timeout: number("TimeOut").map(|seconds| Duration::from_secs(seconds.clamp(3, 60))),
            manifest_store: self.effects.state.store().cloned(),
            compress: self
                .query
                .setting("Compress")
                .and_then(|word| Compress::named(&word))
                .unwrap_or_default(),
            bind: address.and_then(|text| text.to_str().ok()?.trim().parse().ok()),
            ..OpenOptions::default()
        }
    }

    /// Connects to a server, and copies from it. The error is that of the connection.
    pub fn with_source<T>(
        &mut self,
        server: &BStr,
        options: &OpenOptions,
        work: impl FnOnce(&mut Self, &mut dyn Source) -> T,
    ) -> Result<T, SourceError> {
        self.with_unobserved_source(server, options, |run, source| {
            let Some(observer) = run.effects.report.listing_observer() else {
                return work(run, source);
            };
            let classes = run.query.has_class_dirs.then(|| run.query.classes());
            let mut observed = listings::Observed {
                source,
                observer,
                classes,
            };
            work(run, &mut observed)
        })
    }

    /// As [`Run::with_source`], but the report of the run does not name what is listed.
    pub fn with_unobserved_source<T>(
        &mut self,
        server: &BStr,
        options: &OpenOptions,
        work: impl FnOnce(&mut Self, &mut dyn Source) -> T,
    ) -> Result<T, SourceError> {
        // The source borrows the connections, and `work` borrows the whole run. So the connections are taken out of the run for this time,
        // and `Unavailable` stands in for them. That type has no size, so `Box::leak` leaks nothing.
        let sources = std::mem::replace(&mut self.query.sources, Box::leak(Box::new(Unavailable)));

        let result = sources
            .open(server, options)
            .map(|mut source| work(self, source.as_mut()));

        for note in sources.take_notes() {
            self.effects.report.error(note);
        }
        self.query.sources = sources;
        result
    }

    /// See [`Sources::hang_up`](crate::sources::Sources::hang_up).
    pub fn hang_up(&mut self) {
        self.query.sources.hang_up();
    }

    /// In a method: writes the arguments that are files, which services may watch. False after a failure.
    pub fn write_arguments(&mut self) -> bool {
        if self.effects.dry {
            return true;
        }
        let Some(called) = &self.effects.called else {
            return true;
        };

        let wanted = FileAttributes {
            carry: false,
            ..FileAttributes::default()
        };
        for (path, content) in called.outdated_files(&self.query.context) {
            let written = Place::of(path.as_path()).and_then(|place| {
                let write = Operation::write(At::of(&place), &content, &wanted, None);
                self.effects.change(FileChange::step(write))
            });
            if let Err(error) = written {
                self.effects
                    .report
                    .error(format_args!("the argument cannot be written to {path}: {error}"));
                self.effects.count(Outcome::Failed);
                return false;
            }
        }
        true
    }
}

/// Classes and variables that an action sets.
impl Run<'_> {
    /// Defines a class. That ends the run if the class is in `AbortClasses`.
    pub fn define(&mut self, class: &BStr) {
        if self.effects.is_tentative {
            return self.may_define(class);
        }
        self.query.context.define(class);
        self.check_abort(class);
    }

    /// Defines the `_changed` classes of a golden file that was created, changed or removed, and those of its directories.
    pub fn define_changed(&mut self, path: &Path) {
        let classes = self.query.changed_classes(path);
        for class in &classes {
            self.define(class.as_bstr());
        }
        let triggers = &mut self.effects.state.triggers;
        triggers.of_files.extend(classes.iter().cloned());
        // The first class is that of the file itself.
        triggers.of_directories.extend(classes.into_iter().skip(1));
    }

    /// Undefines the `_changed` classes of a download that has arrived only in part, so that no command runs for it. The run that
    /// completes the download defines them again.
    pub(crate) fn undefine_incomplete(&mut self) {
        for (path, depth) in &self.effects.state.services.missing_members {
            // The classes of the missing file and of the `depth` directories above it. Higher directories are not in the download.
            let of_download: Vec<_> = crate::records::triggers::changed_classes(path)
                .take(depth + 1)
                .collect();
            for class in self.query.changed_classes(path) {
                if of_download.contains(&class) {
                    self.query.context.undefine(class);
                }
            }
        }
    }

    /// Defines a class for one entry of the action sequence. `AbortClasses` does not apply to it.
    pub(super) fn define_for_entry(&mut self, class: &[u8]) {
        self.query.context.define(class);
    }

    pub fn undefine(&mut self, class: impl AsRef<[u8]>) {
        self.query.context.undefine(class);
    }

    pub fn set(&mut self, variable: impl AsRef<[u8]>, value: impl Into<BString>) {
        self.query.context.set(variable, value);
    }

    /// Takes the classes and variables that a module prints; gives its other lines.
    pub fn apply_module_output(&mut self, text: &BStr) -> Vec<BString> {
        let lines = self.query.context.apply_module_output(text);
        for class in self.query.classes() {
            self.check_abort(&class);
        }
        lines
    }

    /// Stops the run if this class holds and is in `AbortClasses`.
    pub(super) fn check_abort(&mut self, class: impl AsRef<[u8]>) {
        let class = class.as_ref();
        if self.effects.stop.is_none()
            && self.query.abort_classes.iter().any(|abort| abort == class)
            && self.query.has(class)
        {
            let class = class.as_bstr();
            let report = &mut self.effects.report;
            report.error(format_args!("Cfagent aborted on defined class [{class}]"));
            self.effects.stop = Some(StopReason::Abort(class.to_owned()));
        }
    }
}

/// Outcomes.
impl Run<'_> {
    /// Counts an object and sets the classes of its outcome. Called for each file of a tree.
    pub fn record(&mut self, job: &Job, outcome: Outcome) {
        self.effects.mark(job, outcome);
        self.record_classes(job, outcome);
    }

    /// Sets the classes of an outcome without counting an object.
    pub fn record_classes(&mut self, job: &Job, outcome: Outcome) {
        self.effects.activity.add(outcome);
        self.record_match(job, outcome);
    }

    /// As [`Run::record_classes`], for a test that changes nothing. As in cfengine 2, a match counts as repaired.
    pub fn record_match(&mut self, job: &Job, outcome: Outcome) {
        // If only an early part of the promise is running, the rest will check the object again, so it is too early for `elsedefine=`.
        if outcome == Outcome::Kept && self.effects.part_of(job).is_some() {
            return;
        }
        self.effects.report.tally.add(outcome);
        let attribute = match outcome {
            // An object whose change is held back only looks unchanged.
            Outcome::Kept if self.effects.state.services.is_held(job.id) => return,
            Outcome::Kept => "elsedefine",
            Outcome::Repaired => "define",
            Outcome::Failed => return,
        };
        self.define_all(job, attribute);
    }

    /// Records a failed copy, and sets the classes of `failover=`.
    pub fn copy_failed(&mut self, job: &Job) {
        self.record(job, Outcome::Failed);
        self.define_all(job, "failover");
    }

    /// Defines the classes that an attribute names.
    pub fn define_all(&mut self, job: &Job, attribute: &str) {
        for class in self.query.class_list(job, attribute) {
            self.define(class.as_bstr());
        }
    }

    /// Whether the promiser is an absolute path. Otherwise it is reported: a relative path would depend on the directory that the
    /// agent was started in.
    pub fn is_absolute(&mut self, job: &Job) -> bool {
        let is_absolute = job.object.starts_with(b"/");
        if !is_absolute {
            let why = format!("{} is not an absolute path; skipped", job.object);
            self.effects.bad_attr(job, &BadAttr(why));
            self.record(job, Outcome::Failed);
        }
        is_absolute
    }

    /// As [`Run::is_absolute`], for actions that know `home`, which stands for all home directories.
    pub fn is_absolute_or_home(&mut self, job: &Job) -> bool {
        is_absolute_or_home(job.object.as_bstr()) || self.is_absolute(job)
    }

    /// Whether an empty variable widens the path of the promise, as when `/srv/$(app)` becomes `/srv/`. If so, the promise fails with an
    /// error, and the caller must skip it.
    pub fn is_widened(&mut self, job: &Job) -> bool {
        let written = job.rule.promiser.as_bstr();
        let Some(name) = self.query.empty_name(written, job.object.as_bstr()) else {
            return false;
        };
        let why = format!("{name} is empty; skipping {}", job.object);
        self.effects.bad_attr(job, &BadAttr(why));
        self.record(job, Outcome::Failed);
        true
    }

    /// `inform=` and `syslog=`; `action=silent` is the same as `inform=off`.
    pub fn rule_switches(&self, job: &Job) -> RuleSwitches {
        let switch = |name: &str| self.query.value(job, name).and_then(|value| boolean(&value));
        let word = || self.query.value(job, "action").unwrap_or_default();
        RuleSwitches {
            inform: switch("inform").or_else(|| word().eq_ignore_ascii_case(b"silent").then_some(false)),
            syslog: switch("syslog").map(|on| on && self.effects.may_log()),
        }
    }
}
