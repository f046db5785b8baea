//! The main phase, and the options that only ask about its policy.

use bstr::{BString, ByteSlice, ByteVec};

use super::ending::End;
use super::messages::say_classes;
use super::{AgentRun, EarlyExit, exit_status, unread_policy};
use crate::reporting::event::Event;
use crate::reporting::report::{Level, Report};
use crate::rules::owner;
use crate::run::{Run, RunParts, settings, statistics};
use dsau_policy::{Context, Phase, PolicyError, Pos, Program, Section};
use dsau_transfer::state::Classes;

/// What is left to do when the main policy has been read.
enum Task {
    /// The options only ask about the policy, or it has nothing for this host.
    Nothing,
    CheckHealth(Program),
    Apply(Program),
}

impl AgentRun<'_> {
    /// Reads the main policy, and applies it unless the options ask for something else.
    pub(super) fn main(mut self, mut context: Context) -> (Self, Result<(), EarlyExit>) {
        let options = self.parts.options;
        if !options.looks_only() {
            statistics::look_at_machine(&mut self.parts.state, &mut context);
            define_persistent_classes(&self.parts, &mut context);
            follow_identity(&mut self.parts, &mut context);
        }
        settings::ignore_interfaces(&mut context, self.parts.machine);

        let entry = options.file.clone().unwrap_or_else(|| "cfagent.conf".into());
        match self.prepare_main(&entry, context.clone()) {
            Ok(Task::Nothing) => (self, Ok(())),
            Ok(Task::CheckHealth(program)) => (self.check_health(program), Ok(())),
            Ok(Task::Apply(program)) => match self.admit_roles(program, entry.as_bstr(), context) {
                (run, Ok(program)) => run.apply(program),
                (run, Err(exit)) => (run, Err(exit)),
            },
            Err(exit) => (self, Err(exit)),
        }
    }

    /// Reads the policy, and answers the options that only ask about it.
    fn prepare_main(&mut self, entry: &BString, context: Context) -> Result<Task, EarlyExit> {
        let options = self.parts.options;
        let program = self.load(&entry.to_str_lossy(), Phase::Main, context)?.program;
        if options.file.is_some() && program.files.is_empty() {
            self.report_missing_policy(entry);
            return Err(EarlyExit::FAILED);
        }

        let report = &mut self.parts.report;
        let context = &program.context;
        if report.shows(Level::Verbose) {
            say_classes(report, context);
        }
        if options.print_sysadm {
            let sysadm = settings::setting(context, "sysadm");
            report.bare(Level::Error, &sysadm.unwrap_or_default());
            return Ok(Task::Nothing);
        }
        if options.print_schedule {
            for class in context.list("schedule") {
                report.bare(Level::Error, format!("[{class}]").as_bytes());
            }
            return Ok(Task::Nothing);
        }
        if options.parse_only {
            if options.exit_status && !program.refusals.is_empty() {
                for refusal in &program.refusals {
                    report.error(refusal.message());
                }
                return Err(EarlyExit::FAILED);
            }
            self.keep_program(program);
            return Ok(Task::Nothing);
        }

        check_access(report, context)?;
        Ok(self.choose_task(program, entry))
    }

    /// Decides what to do with a policy that this user may run. `entry` is the name of its first file.
    fn choose_task(&mut self, program: Program, entry: &BString) -> Task {
        let options = self.parts.options;
        if options.checks_health {
            return Task::CheckHealth(program);
        }

        if !options.if_class.is_empty() && !options.if_class.iter().any(|class| program.context.has(class)) {
            let classes = bstr::join(" ", &options.if_class);
            let text = format!(
                "nothing relevant to do here: none of the classes {} is defined",
                classes.as_bstr()
            );
            self.parts.report.say(Level::Silent, text);
            self.results.end = End::NotConcerned;
            return Task::Nothing;
        }

        if self.duties.previews_push && options.diff {
            self.results.counts.repaired += unread_policy::show_changes(&mut self.parts, &program);
        }

        let report = &mut self.parts.report;
        let has_actions = !program.sequence.is_empty()
            || program.section(Section::Services).next().is_some()
            || !program.refusals.is_empty();
        // The class `any` holds unless it was removed, as by `-N any`. Without that class the policy counts as empty too.
        let is_empty = !has_actions || !program.context.has("any");
        if is_empty {
            warn_about_empty_policy(report, &program, entry);
        }
        if let Some(names) = &options.query {
            // The secrets of a test host are stand-ins, which its scripts need.
            let shows_secrets = self.parts.paths.is_test_host();
            for name in names {
                for value in queried(&program.context, &name.to_string(), shows_secrets) {
                    report.bare(Level::Error, format!("{name}={value}").as_bytes());
                }
            }
            return Task::Nothing;
        }
        if is_empty {
            // With status 0, the caller would take a run without a policy for a success.
            if program.files.is_empty() && (options.pushed || options.exit_status) {
                self.results.status = exit_status::FAILED;
            }
            return Task::Nothing;
        }
        Task::Apply(program)
    }

    fn check_health(mut self, mut program: Program) -> Self {
        self.leave_out_new_roles(&mut program);
        let run = Run::new(self.parts, Phase::Main, program);
        self.results.unhealthy = (self.actions.unhealthy_services)(&run);
        (self.parts, _) = run.into_parts();
        self
    }

    fn apply(mut self, program: Program) -> (Self, Result<(), EarlyExit>) {
        self.parts.state.has_current_policy = !self.results.outdated && self.results.counts.failed == 0;
        self.results.site_rules = program.context.site_rules();

        let (mut run, result) = self.phase(program, Phase::Main);
        if result.is_ok() && run.parts.options.is_whole() {
            run.results.end = End::Whole;
        }
        (run, result.map(drop))
    }

    /// Reports that the file of `-f` does not exist.
    fn report_missing_policy(&mut self, entry: &BString) {
        let parts = &mut self.parts;
        let prefix = parts.report.prefix();
        let done = if parts.options.parse_only { "checked" } else { "done" };
        let mut place = String::new();
        let mut hint = None;
        if !entry.starts_with(b"/") && !entry.starts_with(b".") {
            place = format!(" in {}", parts.machine.inputs().display());
            let here = std::path::Path::new(".").join(crate::BytesPath::as_path(entry));
            hint = here
                .is_file()
                .then(|| format!("to use the one in this directory, specify ./{entry}"));
        }

        let message = format!("there is no policy file {entry}{place}, so nothing was {done}");
        parts.report.complain(&format!("{prefix}: {message}"));
        if let Some(hint) = &hint {
            parts.report.complain(&format!("  hint: {hint}"));
        }

        let pos = Pos {
            file: entry.to_str_lossy().as_ref().into(),
            line: 1,
            col: 1,
        };
        let error = PolicyError {
            pos,
            message,
            hint,
            excerpt: None,
            kind: None,
        };
        parts.report.fault(&error, Event::Error);
    }
}

fn warn_about_empty_policy(report: &mut Report<'_>, program: &Program, entry: &BString) {
    if report.levels.no_warnings {
        return;
    }

    let file = program
        .files
        .first()
        .map_or_else(|| entry.to_string(), |path| path.display().to_string());
    for text in [
        "actionsequence is empty",
        "perhaps cfagent.conf/update.conf have not yet been set up?",
    ] {
        let line = format!("{}:{file}:1: Warning: {text}", report.prefix());
        report.complain(&line);
    }
}

/// Defines the classes that earlier runs have stored, and that have not expired.
fn define_persistent_classes(parts: &RunParts<'_>, context: &mut Context) {
    if let Some(store) = parts.state.store()
        && let Ok((classes, _)) = store.read::<Classes>(Classes::FILE)
    {
        for class in classes.holding(parts.now.timestamp().as_second()) {
            context.define(Vec::unescape_bytes(class));
        }
    }
}

/// The update phase may have fetched or removed the identity of this host, so reads the identity again and updates `context`. A dry run
/// sees the identity that a real update phase would have left.
fn follow_identity(parts: &mut RunParts<'_>, context: &mut Context) {
    let identity = parts.files.identity(parts.machine.inputs());
    parts.machine.change_host(context, |host| host.identity = identity);
}

/// `access = ( user … )`: the users who may run this policy.
fn check_access(report: &mut Report<'_>, context: &Context) -> Result<(), EarlyExit> {
    let allowed = context.list("access");
    let me = nix::unistd::getuid().as_raw();
    let is_me = |user: &BString| owner::uid(user.as_bstr()) == Ok(me);
    if allowed.is_empty() || allowed.iter().any(is_me) {
        return Ok(());
    }
    report.error(format_args!(
        "Access denied: user {} is not in the access list of this policy",
        owner::user_name(me)
    ));
    Err(EarlyExit::FAILED)
}

/// The answer to `-Q`: a variable as it expands, or else the texts of a value. An unknown name stays a reference.
fn queried(context: &Context, name: &str, shows_secrets: bool) -> Vec<String> {
    let reference = format!("$({name})");
    let expanded = context.expand(reference.as_bytes().as_bstr()).to_string();
    match context.values().texts(name, shows_secrets) {
        Some(texts) if expanded == reference => texts,
        _ => vec![expanded],
    }
}
