//! `shellcommands`: runs commands. The *test* of a command is its `unless=`.
//!
//! A command is *triggered* if it runs because a change has defined its class. It is then owed until it has succeeded
//! (`commands/owed`), and it is repeated when a service reverts that change.

use std::collections::{BTreeSet, HashSet};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bstr::{BStr, BString, ByteSlice};

use crate::commands::launch::{label, number, surround};
use crate::commands::owed;
use crate::going_back::{Repeated, Repetition};
use crate::quiet_command::{self, Exit, Failed, why_not_started};

use crate::reporting::event::{ChangeKind, program_of};
use crate::rules::path_text::absolute_paths;
use crate::services::ConfigChange;
use crate::{Action, BytesPath, Job, Level, Outcome, Query, Run, Work};
use dsau_base::sys::process::{self, Argv, Command, run_until};
use dsau_policy::data::Secret;
use dsau_policy::{Rule, Section};
use dsau_transfer::state::key_of;

pub static ACTION: Action = Action {
    name: "shellcommands",
    section: Section::ShellCommands,
    operator: "shellcommand",
    expand: commands,
    work: Work::Each(work),
    ..Action::DEFAULT
};

/// The commands of a rule, each with an empty second value.
///
/// The list separator may split a command by mistake, as it does with `/bin/echo a:b`. If a part is not a command, none may run. The
/// result is then one job with the whole text, and with that part as its second value, which [`work`] reports as an error.
pub(crate) fn commands(query: &Query<'_>, rule: &Rule) -> Vec<(BString, BString)> {
    let text = list_text(query, rule);
    let parts: Vec<_> = query
        .iterate(text.as_bstr())
        .into_iter()
        .map(|part| (part, BString::default()))
        .collect();
    if parts.len() < 2 || rule.attrs.get("noabspath").is_some() {
        return parts;
    }

    let has_literal_separator = query.splits_itself(text.as_bstr());
    // A list among the arguments gives commands that all have one program.
    let first_program = program_in(&parts[0].0);
    if query.site_rules().has_shell_commands
        && parts.iter().all(|(part, _)| program_in(part) == first_program)
        && !has_literal_separator
    {
        return parts;
    }

    let bad = parts.iter().map(|(part, _)| part).find(|part| {
        let program = program_in(part);
        // A part is no command if it does not begin with an absolute path. If the text itself has the separator, that is not enough:
        // `/bin/tar -f host:/file` is split into `/bin/tar -f host` and `/file`. So the program must then also exist as a file.
        !part.starts_with(b"/") || (has_literal_separator && !program.as_path().is_file())
    });
    match bad {
        Some(bad) => vec![(query.expand(rule.promiser.as_bstr()), bad.clone())],
        None => parts,
    }
}

fn program_in(line: &[u8]) -> &BStr {
    line.split(u8::is_ascii_whitespace).next().unwrap_or_default().as_bstr()
}

/// The command of a rule, ready to be split as a list. A text whose parts all begin with a program of this host has always been such a
/// list, so it stays one on a strict site.
fn list_text(query: &Query<'_>, rule: &Rule) -> BString {
    let context = query.current_context();
    let text = context.command_text(rule.promiser.as_bstr());
    let as_list = context.command_list_text(rule.promiser.as_bstr());
    let is_program = |part: &BString| {
        let meta = program_in(part).as_path().metadata();
        part.starts_with(b"/") && meta.is_ok_and(|meta| meta.is_file() && meta.mode() & 0o111 != 0)
    };
    if text != as_list && query.iterate(as_list.as_bstr()).iter().all(is_program) {
        return as_list;
    }
    text
}

/// When a command prints this, the rest of its output is ignored.
const DIE: &[u8] = b"cfengine-die";

fn work(run: &mut Run<'_>, job: &Job) {
    // See `commands` for the second value of a job.
    if !job.other.is_empty() {
        let separator = char::from(run.query.split());
        let pos = &job.rule.pos;
        let command = &job.object;
        let part = &job.other;
        run.effects.report.error(format_args!(
            "{pos}: {command} was not run: the list separator '{separator}' splits it, and '{part}' is not a command (escape \
             the separator as \\{separator})"
        ));
        run.effects.broken = true;
        return run.record(job, Outcome::Failed);
    }

    let command = match prepare(run, job) {
        Ok(command) => command,
        Err(why) => {
            run.effects.report.error(format_args!("{}: {why}", job.rule.pos));
            run.effects.broken = true;
            return run.record(job, Outcome::Failed);
        }
    };

    // Run the test, even in a dry run. The command is needed if there is no test, or if the test exits with a status other than 0.
    let test_line = test_line(&run.query, job);
    let is_planned = |path: &Path| run.effects.files.changed(path).is_some();
    let test_reads_planned_file = test_line
        .as_ref()
        .is_some_and(|line| absolute_paths(line).any(is_planned));
    let test = test_line.map(|line| Test::of(line, &command));
    match test.as_ref().map(Test::run) {
        None
        | Some(Err(Failed {
            exit: Exit::Status(_), ..
        })) => {}
        // The test has seen a file without the change that a dry run has planned, so its success proves nothing.
        Some(Ok(())) if test_reads_planned_file => {
            run.would_run(job);
            run.may_follow(job, &job.object, "executed");
            return;
        }
        Some(Ok(())) => {
            if !run.effects.dry {
                owed::conclude(run, job, None);
            }
            return run.record(job, Outcome::Kept);
        }
        Some(Err(failed)) => return report_test(run, job, "cannot be tested", &failed),
    }

    let preview = run.query.flag(job, "preview", false);
    let line = job.object.to_string();
    let program = program_of(&line);
    let triggers = owed::triggers_of(run, &job.rule);
    if run.effects.dry {
        run.effects
            .report
            .say(Level::Silent, format_args!("execute script {}", job.object));
        run.effects.mark(job, Outcome::Repaired);
        run.effects
            .changed_showing(program, ChangeKind::Executed, "", vec![job.object.clone()]);
        run.would_run(job);
        if !preview {
            return;
        }
    } else if owed::is_triggered(run, &job.rule) {
        // A withdrawal may have run the command with the restored files already. Unless this run has triggered it again, it is done.
        if run.effects.state.trial.has_repeated(&job.object) && !owed::may_be_triggered_anew(run, &triggers) {
            owed::conclude(run, job, None);
            run.effects.mark(job, Outcome::Kept);
            note_triggers(run, job);
            return run.define_all(job, "define");
        }
        // Record the command before it starts: as owed, in case the run is killed, and with the revision, for a withdrawal.
        owed::announce(run, std::slice::from_ref(job));
        // A command with a test or secrets is not saved. After a withdrawal, the restored policy runs it instead.
        let saved = if owed::needs_policy(&job.rule) {
            None
        } else {
            Some(&command)
        };
        if let Err(error) = run.effects.state.trial.note_command(&job.object, saved, &triggers) {
            run.effects.report.error(error);
        }
    }

    execute(run, job, &command, test, preview, &triggers);
}

/// Runs a command, shows its output, and concludes its promise. A dry run gets here only for a preview.
fn execute(run: &mut Run<'_>, job: &Job, command: &Command, test: Option<Test>, preview: bool, triggers: &[BString]) {
    run.effects.reload_after_command();
    let id = |id: Option<u32>| id.map_or_else(|| "-1".to_string(), |id| id.to_string());
    run.effects.report.inform(format_args!(
        "\nExecuting script {}...(timeout={},uid={},gid={})",
        job.object,
        command.timeout.map_or(0, |limit| limit.as_secs()),
        id(command.uid),
        id(command.gid),
    ));

    let mark = label(&job.object);
    let before = run.before_command(triggers);
    let report = &mut run.effects.report;
    let mut output = Vec::new();
    let result = run_until(command, &mut |line| {
        if line.contains_str(DIE) {
            return ControlFlow::Break(());
        }
        let line = &report.redaction.output(line);
        quiet_command::push_line(&mut output, line);
        if preview {
            show_preview(report, mark, line);
        } else if !line.trim().is_empty() {
            report.labelled(mark, line);
        }
        ControlFlow::Continue(())
    });

    // A dry run has only shown the preview. Other rules must not depend on its result, so no outcome or class is recorded.
    if run.effects.dry {
        return;
    }
    run.note_command_rewrites(&before, job, triggers);

    let exit = report_end(run, job, command, result, test.is_some());
    // After a success, the test must confirm that nothing is left to do.
    if exit.is_none()
        && let Some(test) = test
        && let Err(failed) = test.run()
    {
        report_test(run, job, "has run, but its test still fails", &failed);
        return owed::conclude(run, job, Some(failed));
    }

    let line = job.object.to_string();
    let program = program_of(&line);
    match &exit {
        None => run
            .effects
            .changed_showing(program, ChangeKind::Executed, "", vec![job.object.clone()]),
        Some(Exit::Status(status)) => run
            .effects
            .failed(program, format_args!("exited with status {status}"), &output),
        Some(other) => run.effects.failed(program, other, &output),
    }

    let success = exit.is_none();
    owed::conclude(run, job, exit.map(|exit| Failed { exit, output }));
    conclude(run, job, success);
}

/// Reports how a command has ended. Returns `None` if it has succeeded.
fn report_end(
    run: &mut Run<'_>,
    job: &Job,
    command: &Command,
    result: io::Result<process::Outcome>,
    has_test: bool,
) -> Option<Exit> {
    let line = &job.object;
    let report = &mut run.effects.report;
    let outcome = match result {
        Ok(outcome) => outcome,
        Err(error) => {
            let why = why_not_started(command, &error);
            report.error(format_args!("Couldn't run {line}: {why}"));
            return Some(Exit::NotStarted(why));
        }
    };

    let exit = if outcome.timed_out {
        let limit = command.timeout.map_or(0, |limit| limit.as_secs());
        report.error(format_args!("Shellcommand {line} timed out after {limit} s"));
        Some(Exit::Timeout(limit))
    } else if outcome.status != 0 {
        report.verbose(format_args!("Shellcommand {line} ended with status {}", outcome.status));
        Some(Exit::Status(outcome.status))
    } else {
        None
    };

    // With `elsedefine=` and without a test, the status is an answer, not a failure.
    let is_answer = !has_test && job.rule.attrs.get("elsedefine").is_some();
    let reason = match &exit {
        Some(exit @ Exit::Status(_)) if !is_answer => format!(": failed with {exit}"),
        _ => String::new(),
    };
    report.inform(format_args!("Finished script {line}{reason}"));
    exit
}

/// The commands that changes of these golden files have triggered, directly or through other commands, and the classes by which they
/// have. The revert of a service repeats them, so that what they build fits the old files again. `is_resumed` says that an interrupted run
/// may have made the changes and run the commands.
pub(super) fn triggered_by(
    run: &mut Run<'_>,
    changed: &BTreeSet<PathBuf>,
    is_resumed: bool,
) -> (Vec<(Job, Repetition)>, BTreeSet<String>) {
    let options = run.query.options;
    if options.excludes(ACTION.name) || options.off.contains(&ACTION.name) {
        return Default::default();
    }

    let mut classes: HashSet<BString> = changed
        .iter()
        .flat_map(|path| run.query.changed_classes(path))
        .collect();
    let mut commands = Vec::new();
    let mut all_triggers = BTreeSet::new();
    for number in 0..run.query.all_rules().len() {
        for job in triggered_jobs(run, number, &classes, is_resumed) {
            let names = job.rule.class.names().into_iter();
            let triggers: BTreeSet<_> = names
                .filter(|name| classes.contains(*name))
                .map(|name| key_of(name))
                .collect();
            all_triggers.extend(triggers.iter().cloned());

            let Some(mut command) = repetition(run, &job, triggers) else {
                continue;
            };
            let defines = run.query.class_list(&job, "define");
            command.defines = defines.iter().map(|class| key_of(class)).collect();
            command.number = commands.len();
            classes.extend(defines);
            commands.push((job, command));
        }
    }
    (commands, all_triggers)
}

/// Tries the commands again that the revert of a service has left failing in an earlier run.
pub(super) fn repeat_unfinished(run: &mut Run<'_>) {
    if run.effects.dry || !run.query.options.is_whole() {
        return;
    }

    let Some(repetitions) = owed::Repetitions::read(run) else {
        return;
    };

    for number in 0..run.query.all_rules().len() {
        let rule = &run.query.all_rules()[number];
        if rule.section != Section::ShellCommands
            || !owed::could_be_triggered(run, rule)
            || run.query.value_error(rule).is_some()
        {
            continue;
        }

        for job in jobs_of(run, number) {
            if job.other.is_empty() && repetitions.is_due(run, &job) {
                if let Some(command) = repetition(run, &job, BTreeSet::new()) {
                    let before = run.before_step(|_| true);
                    let result = command.run();
                    run.follow_rewrites(&before);
                    conclude_repetition(run, &job, result);
                }

                if owed::is_unfinished(run, &job) {
                    run.effects.count(Outcome::Failed);
                } else {
                    run.effects.count(Outcome::Repaired);
                    owe_loads(run, &job.rule);
                }
            }
        }
    }
}

/// To be called after a repeated command has succeeded. Its *sources* are the files whose changes trigger it. Each service that watches
/// one of these files then owes a reload, so that it loads what the command has built.
fn owe_loads(run: &mut Run<'_>, rule: &Rule) {
    let classes = rule.class.names().into_iter().map(BString::from).collect();
    let sources = run.effects.ledger.sources_of(&classes);
    for (key, watch) in &mut run.effects.state.services.by_key {
        if sources.iter().any(|path| watch.journal.scope().contains(path))
            && let Err(error) = watch.add_owed(Some(ConfigChange::Files))
        {
            let text = format_args!("Service {key}: cannot update its state: {error}");
            run.effects.report.error(text);
        }
    }
}

/// Finds a command that `classes` have triggered, directly or through other commands, and that has not succeeded. Returns its program.
pub(super) fn unfinished_step(run: &Run<'_>, mut classes: HashSet<BString>, is_resumed: bool) -> Option<String> {
    for number in 0..run.query.all_rules().len() {
        for job in triggered_jobs(run, number, &classes, is_resumed) {
            if owed::is_unfinished(run, &job) {
                return Some(program_of(&job.object.to_string()).into());
            }
            classes.extend(run.query.class_list(&job, "define"));
        }
    }
    None
}

/// The commands of a rule that these classes have triggered, and that this run has started. With `is_resumed`, an interrupted run may
/// have started them instead, so all valid ones count.
fn triggered_jobs(run: &Run<'_>, number: usize, classes: &HashSet<BString>, is_resumed: bool) -> Vec<Job> {
    let rule = &run.query.all_rules()[number];
    if rule.section != Section::ShellCommands || !owed::is_triggered_by(run, rule, classes) {
        return Vec::new();
    }
    let may_have_run = |job: &Job| is_resumed && job.other.is_empty() && run.query.value_error(rule).is_none();
    let mut jobs = jobs_of(run, number);
    jobs.retain(|job| may_have_run(job) || owed::has_started(run, job));
    jobs
}

fn jobs_of(run: &Run<'_>, number: usize) -> Vec<Job> {
    let rule = &run.query.all_rules()[number];
    let job = |(at, (object, other))| Job {
        rule: Rc::clone(rule),
        id: (number, at),
        object,
        other,
    };
    commands(&run.query, rule).into_iter().enumerate().map(job).collect()
}

/// `None` for an invalid command, which its promise has reported.
fn repetition(run: &mut Run<'_>, job: &Job, triggers: BTreeSet<String>) -> Option<Repetition> {
    let command = prepare(run, job).ok()?;
    let test = test_line(&run.query, job).map(|line| Test::of(line, &command).0);
    let mut repetition = Repetition::new(job.object.clone(), command, triggers);
    repetition.test = test;
    Some(repetition)
}

/// Reports and records the result of a command that was repeated with the previous files.
pub(super) fn conclude_repetition(run: &mut Run<'_>, job: &Job, result: Repeated) {
    let line = job.object.to_string();
    let effects = &mut run.effects;
    if !matches!(result, Repeated::Unneeded) {
        effects
            .report
            .inform(format_args!("Executing script {line} with the previous files"));
    }

    match result {
        Repeated::Unneeded => owed::conclude(run, job, None),
        Repeated::Done => {
            effects.changed_showing(program_of(&line), ChangeKind::Executed, "", vec![job.object.clone()]);
            owed::conclude(run, job, None);
        }
        Repeated::Failed(mut failed) => {
            for line in &mut failed.output {
                *line = effects
                    .report
                    .redaction
                    .output(line.as_bytes())
                    .to_str_lossy()
                    .into_owned();
            }
            effects.report.error(format_args!(
                "Shellcommand {line} failed with the previous files {failed}"
            ));
            let cause = format_args!("failed with the previous files ({})", failed.exit);
            effects.failed(program_of(&line), cause, &failed.output);
            owed::keep_repeating(run, job, failed);
        }
    }
}

/// The expanded text of `unless=`. If the command and its test name the same list, the test gets the same element as the command.
fn test_line(query: &Query<'_>, job: &Job) -> Option<BString> {
    let written = job.rule.attrs.get("unless")?.value.as_bstr();
    let command = list_text(query, &job.rule);
    let test = query.current_context().command_text(written);
    let mut pairs = query.iterate_tied(command.as_bstr(), test.as_bstr());
    pairs.retain(|(command, _)| *command == job.object);
    // The paired test is used only if exactly one test belongs to this command, and the text of the test has no separator of its own.
    // Otherwise the test is expanded as a whole.
    match pairs.pop() {
        Some((_, line)) if pairs.is_empty() && !query.splits_itself(test.as_bstr()) => Some(line),
        _ => Some(query.expand(written)),
    }
}

/// The command of `unless=`: it succeeds if there is nothing to do.
struct Test(Command);

impl Test {
    /// For a rule without `timeout=`.
    const TIMEOUT: Duration = Duration::from_secs(300);

    fn of(line: BString, command: &Command) -> Test {
        Test(Command {
            argv: Argv::from_line(line.as_bstr(), matches!(command.argv, Argv::Shell(_))),
            timeout: command.timeout.or(Some(Test::TIMEOUT)),
            has_fixed_path: command.has_fixed_path || !process::has_absolute_program(&line),
            ..command.clone()
        })
    }

    fn run(&self) -> Result<(), Failed> {
        quiet_command::run(&self.0).map(drop)
    }
}

fn report_test(run: &mut Run<'_>, job: &Job, what: &str, failed: &Failed) {
    let line = job.object.to_string();
    run.effects
        .report
        .error(format_args!("Shellcommand {line} {what} {failed}"));
    run.effects.failed(
        program_of(&line),
        format_args!("{what} ({})", failed.exit),
        &failed.output,
    );
    run.record(job, Outcome::Failed);
}

fn secrets_of(job: &Job) -> &[(String, Option<Secret>)] {
    job.rule.origin.as_ref().map_or(&[], |origin| &origin.secrets)
}

/// The classes that a triggered command defines trigger further ones.
fn note_triggers(run: &mut Run<'_>, job: &Job) {
    let classes = run.query.class_list(job, "define");
    let triggers = &mut run.effects.state.triggers.classes;
    triggers.extend(classes.into_iter().filter(|class| !run.query.has(class)));
}

/// `define=` for status 0, otherwise `elsedefine=`, and the promise counts as failed.
fn conclude(run: &mut Run<'_>, job: &Job, success: bool) {
    if success {
        if owed::is_triggered(run, &job.rule) {
            note_triggers(run, job);
        }
        run.record(job, Outcome::Repaired);
    } else {
        run.record(job, Outcome::Failed);
        // With a test, `elsedefine=` means that the command was not needed, so a failure does not define those classes.
        if job.rule.attrs.get("unless").is_none() {
            for class in run.query.class_list(job, "elsedefine") {
                run.define(class.as_bstr());
            }
        }
    }
}

/// `preview=true`: a line may begin with its message level.
fn show_preview(report: &mut crate::reporting::report::Report<'_>, mark: &BStr, line: &[u8]) {
    const LEVELS: &[(&[u8], Option<Level>)] = &[
        (b":silent:", Some(Level::Silent)),
        (b":inform:", Some(Level::Inform)),
        (b":verbose:", Some(Level::Verbose)),
        (b":editverbose:", Some(Level::Verbose)),
        (b":error:", Some(Level::Error)),
        (b":logonly:", None),
    ];

    for (prefix, level) in LEVELS {
        if let Some(text) = line.strip_prefix(*prefix) {
            if let Some(level) = level {
                report.say_bytes(*level, text);
            }
            return;
        }
    }

    if !line.trim().is_empty() {
        report.labelled(mark, line);
    }
}

fn prepare(run: &mut Run<'_>, job: &Job) -> Result<Command, String> {
    let shell = match run.query.value(job, "useshell") {
        None => true,
        Some(word) if word.eq_ignore_ascii_case(b"dumb") => true,
        Some(word) => crate::boolean(&word).ok_or_else(|| format!("invalid value for useshell: '{word}'"))?,
    };
    let mut command = Command::new(Argv::from_line(job.object.as_bstr(), shell));
    command.search_path = run.query.flag(job, "noabspath", false);
    command.has_fixed_path = !command.search_path && !job.object.starts_with(b"/");
    if command.has_fixed_path && !(job.rule.quoted && run.query.current_context().is_command(&job.object)) {
        return Err(format!(
            "{} is not an absolute path (noabspath=true allows it)",
            job.object
        ));
    }

    surround(run, job, &mut command)?;
    command.timeout = number(&run.query, job, "timeout", 10)?
        .filter(|seconds| *seconds > 0)
        .map(|s| Duration::from_secs(s.into()));
    command.background = run.query.flag(job, "background", false);
    if command.background && job.rule.attrs.get("unless").is_some() {
        return Err("unless= and background= are mutually exclusive".into());
    }

    for (name, secret) in secrets_of(job) {
        let secret = secret
            .as_ref()
            .ok_or(format!("{name} was not decrypted by the master"))?;
        command.env.push((name.into(), secret.0.as_str().into()));
    }
    Ok(command)
}
