//! `processes`: signals, counts and restarts by the lines of ps(1).

mod table;

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::action::whole;
use crate::commands::launch::surround;
use crate::objects::filters;
use crate::reporting::event::{ChangeKind, program_of};
use crate::{Action, Job, Level, Outcome, Promises, RuleSwitches, Run, Work};
use dsau_base::sys::process::{Argv, Command, run, run_until};
use dsau_base::sys::procfs;
use dsau_policy::{self as policy, Body, Ere, Section};
use table::Table;

pub static ACTION: Action = Action {
    name: "processes",
    section: Section::Processes,
    operator: "processes",
    expand: whole,
    work: Work::All(work),
    ..Action::DEFAULT
};

/// The default of `SetOptionString`.
const OPTIONS: &str = "auxww";

/// Lower numbers belong to init and the kernel.
const FIRST_PID: i32 = 4;

/// `matches=`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Count {
    Any,
    Exactly(usize),
    AtMost(usize),
    AtLeast(usize),
}

impl Count {
    fn read(text: &BStr) -> Option<Count> {
        let number = |text: &[u8]| text.to_str().ok()?.trim().parse().ok();
        match text.first()? {
            b'<' => number(&text[1..]).map(Count::AtMost),
            b'>' => number(&text[1..]).map(Count::AtLeast),
            b'=' => number(&text[1..]).map(Count::Exactly),
            _ => number(text).map(Count::Exactly),
        }
    }

    /// If `count` is wrong: what it should be, as the message of cfengine 2 has it.
    fn expectation_if_wrong(self, count: usize) -> Option<String> {
        match self {
            Count::Exactly(wanted) if count != wanted => Some(wanted.to_string()),
            Count::AtMost(most) if count > most => Some(format!("<={most}")),
            Count::AtLeast(least) if count < least => Some(format!(">={least}")),
            _ => None,
        }
    }
}

/// `action=`
#[derive(Clone, Copy, PartialEq)]
enum Response {
    /// Send the signal, and restart the command if no process is left.
    Signal,
    /// Only report the processes.
    Warn,
    /// Send the signal and restart the command, but only if the number of processes is wrong.
    ByMatch,
}

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let mut tables: HashMap<BString, Rc<Table>> = HashMap::new();
    let mut options = BString::from(OPTIONS);
    // A `SetOptionString` holds for all rules below it. It never begins as a promise, so it stays due and is seen in every pass.
    for job in promises.due(run) {
        if job.rule.body == Body::SetOptionString {
            options.clone_from(&job.object);
            continue;
        }
        if !promises.begin(run, &job) {
            continue;
        }
        run.effects.report.rule = run.rule_switches(&job);

        // ps(1) runs once for each option string.
        let table = match tables.get(&options) {
            Some(table) => Ok(Rc::clone(table)),
            None => ps(&options).map(|table| {
                let table = Rc::new(table);
                tables.insert(options.clone(), Rc::clone(&table));
                table
            }),
        };
        match table {
            Ok(table) => look_after(run, &job, &table),
            Err(why) => {
                run.effects.report.error(why);
                run.record(&job, Outcome::Failed);
            }
        }

        run.effects.report.rule = RuleSwitches::default();
        promises.end(run, &job);
        if run.effects.stop.is_some() {
            return;
        }
    }
}

fn ps(options: &BString) -> Result<Table, String> {
    let mut words: Vec<BString> = vec!["/bin/ps".into()];
    words.extend(options.fields().map(BString::from));
    let mut output = Vec::new();
    let outcome = run(&Command::new(Argv::Direct(words)), &mut |line| {
        output.push(BString::from(line))
    });
    match outcome {
        Ok(outcome) if outcome.success() && !output.is_empty() => {
            let ours = i32::try_from(std::process::id()).unwrap_or_default();
            Ok(Table::read(&output, ours))
        }
        Ok(outcome) => Err(format!("/bin/ps {options} ended with status {}", outcome.status)),
        Err(error) => Err(format!("Cannot run /bin/ps {options}: {error}")),
    }
}

fn look_after(run: &mut Run<'_>, job: &Job, table: &Table) {
    if let Err(why) = execute(run, job, table) {
        run.effects.report.error(format_args!("{}: {why}", job.rule.pos));
        run.effects.broken = true;
        run.record(job, Outcome::Failed);
    }
}

fn execute(run: &mut Run<'_>, job: &Job, table: &Table) -> Result<(), String> {
    // Read the rule.
    let ere = Ere::new(&job.object).map_err(|e| e.to_string())?;
    let written = &job.rule.promiser;
    // An expression that matches the empty text matches every line.
    if ere.found_in(b"") && run.query.has_empty_variable(written.as_bstr()) {
        return Err(format!(
            "a variable in \"{written}\" is empty; the rule is skipped because it would match every process"
        ));
    }

    let wanted = match run.query.value(job, "matches") {
        None => Count::Any,
        Some(text) => Count::read(text.as_bstr()).ok_or_else(|| format!("invalid value for matches: '{text}'"))?,
    };
    let action = run
        .query
        .value(job, "action")
        .map_or_else(|| b"signal".to_vec(), |word| word.to_ascii_lowercase());
    let response = match action.as_slice() {
        b"signal" | b"do" => Response::Signal,
        b"warn" => Response::Warn,
        b"bymatch" => Response::ByMatch,
        other => return Err(format!("invalid value for action: '{}'", other.as_bstr())),
    };

    // `None` for an unknown signal, as in cfengine 2; `--lint` reports it.
    let signal = run
        .query
        .value(job, "signal")
        .and_then(|text| policy::signal(text.as_bstr()));

    let found = matching(run, job, &ere, table)?;
    let count = found.len();
    let wrong = wanted.expectation_if_wrong(count);
    if let Some(should) = &wrong {
        run.effects.report.say(
            Level::Silent,
            format_args!("{count} processes matched {} (should be {should})", job.object),
        );
    }

    let acts = match response {
        Response::Signal => true,
        Response::Warn => false,
        Response::ByMatch => wrong.is_some(),
    };
    let mut failed = false;
    let mut has_acted = false;
    if response == Response::Warn {
        if wrong.is_some() {
            run.effects.left(job);
        }
        for (_, line) in &found {
            run.effects
                .report
                .say(Level::Silent, format_args!("Process alert: {line}"));
        }
    } else if acts && let Some(signal) = signal {
        for (pid, line) in &found {
            failed |= !send(run, job, signal, *pid, line);
            has_acted = true;
        }
    }

    // With `restart`, the command runs if no process was found or the signal ends them; with `bymatch`, whenever the number is wrong.
    let kills = matches!(signal, Some(Signal::SIGKILL | Signal::SIGTERM));
    let needs_restart = response == Response::ByMatch || count == 0 || kills;
    if let Body::Restart(command) = &job.rule.body
        && acts
        && needs_restart
    {
        let command = run.query.expand(command.as_bstr());
        failed |= !restart(run, job, &command)?;
        has_acted = true;
    }

    // `define=` means that a process has matched, and `elsedefine=` that none has. Whether anything was repaired does not matter.
    let classes = run
        .query
        .class_list(job, if count > 0 { "define" } else { "elsedefine" });
    if failed {
        run.record(job, Outcome::Failed);
    } else {
        run.effects
            .mark(job, if has_acted { Outcome::Repaired } else { Outcome::Kept });
        // The percentages at the end of the phase count only rules that have sent a signal.
        if count > 0 && acts && signal.is_some() {
            run.effects.report.tally.repaired += 1;
        }
    }

    for class in classes {
        run.define(class.as_bstr());
    }
    Ok(())
}

/// The process IDs and lines that a rule matches. The expression may match anywhere in a line; `include=` and `exclude=` name
/// substrings of the line.
fn matching(run: &mut Run<'_>, job: &Job, ere: &Ere, table: &Table) -> Result<Vec<(i32, BString)>, String> {
    let include = run.query.values(job, "include");
    let exclude = run.query.values(job, "exclude");
    let filters = filters::named_strictly(&run.query, job)?;
    let containers = run.query.flag(job, "containers", false);
    let mut found = Vec::new();
    for (pid, line) in &table.lines {
        let wanted = ere.found_in(line)
            && (include.is_empty() || include.iter().any(|part| line.contains_str(part)))
            && !exclude.iter().any(|part| line.contains_str(part))
            && (containers || !procfs::is_in_container(*pid));
        if wanted && (filters.is_empty() || filters.pass_process(run, &|criterion| table.column(line, criterion))) {
            found.push((*pid, line.clone()));
        }
    }
    Ok(found)
}

/// Sends a signal to one process. Returns false if that has failed.
fn send(run: &mut Run<'_>, job: &Job, signal: Signal, pid: i32, line: &BString) -> bool {
    let reloads_init = pid == 1 && signal == Signal::SIGHUP;
    if pid < FIRST_PID && !reloads_init {
        run.effects
            .report
            .verbose(format_args!("Process {pid} is protected and was not signaled"));
        return true;
    }

    let object = format!("process {}", job.object);
    let change = format!("signalled with {signal}");
    if run.effects.dry {
        run.effects.changed(object, ChangeKind::Changed, change);
        run.effects.report.say(
            Level::Silent,
            format_args!("Need to signal process {pid} ({}) with {signal}", job.object),
        );
        return true;
    }

    match kill(Pid::from_raw(pid), signal) {
        Ok(()) => {
            run.effects.changed(object, ChangeKind::Changed, change);
            run.effects
                .report
                .inform(format_args!("Signalled process {pid} ({}) with {signal}", job.object));
            if matches!(signal, Signal::SIGKILL | Signal::SIGTERM) {
                run.effects.report.inform(format_args!("Killed: {line}"));
            }
            true
        }
        // The process has ended.
        Err(nix::errno::Errno::ESRCH) => true,
        Err(error) => {
            run.effects
                .report
                .error(format_args!("Cannot signal process {pid}: {error}"));
            run.effects
                .failed(object, format_args!("cannot send {signal}: {}", error.desc()), &[""; 0]);
            false
        }
    }
}

/// Runs the command of `restart`. Returns false if it has failed.
fn restart(run: &mut Run<'_>, job: &Job, command: &BString) -> Result<bool, String> {
    let shell = match run.query.value(job, "useshell") {
        None => true,
        Some(word) if word.eq_ignore_ascii_case(b"dumb") => true,
        Some(word) => crate::boolean(&word).ok_or_else(|| format!("invalid value for useshell: '{word}'"))?,
    };
    let text = command.to_str_lossy();
    let program = program_of(&text);
    if run.effects.dry {
        run.effects
            .report
            .say(Level::Silent, format_args!("execute script {command}"));
        run.effects
            .changed_showing(program, ChangeKind::Executed, "", vec![command.clone()]);
        run.effects.plan_unknown_effects();
        return Ok(true);
    }

    let mut line = Command::new(Argv::from_line(command.as_bstr(), shell));
    // A shell has always searched the `PATH` of the agent here.
    line.has_fixed_path = !shell && !command.starts_with(b"/") && run.query.site_rules().has_shell_commands;
    surround(run, job, &mut line)?;
    run.effects
        .report
        .inform(format_args!("Executing shell command: {command}"));

    let report = &mut run.effects.report;
    let mut last = BString::default();
    let result = run_until(&line, &mut |text| {
        let text = &*report.redaction.output(text);
        if !text.trim().is_empty() {
            last = text.into();
        }
        if text.contains_str("cfengine-die") {
            return ControlFlow::Break(());
        }
        if report.shows(Level::Inform) && !text.trim().is_empty() {
            report.say_bytes(Level::Inform, &[b"Restart: ", text].concat());
        }
        ControlFlow::Continue(())
    });

    match result {
        Ok(outcome) => {
            run.effects.report.inform(format_args!("(Done with {command})"));
            if outcome.success() {
                run.effects.changed(program, ChangeKind::Executed, "");
            } else {
                run.effects
                    .failed(program, format_args!("exited with status {}", outcome.status), &[last]);
                run.effects
                    .report
                    .error(format_args!("{command} ended with status {}", outcome.status));
            }
            Ok(outcome.success())
        }
        Err(error) => {
            run.effects
                .report
                .error(format_args!("Couldn't run {command}: {error}"));
            run.effects
                .failed(program, format_args!("cannot run: {}", error.kind()), &[""; 0]);
            Ok(false)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_is_exact_or_a_limit() {
        let wrong = |text: &str, count| Count::read(text.into()).unwrap().expectation_if_wrong(count);
        assert_eq!(wrong("2", 2), None);
        assert_eq!(wrong("2", 1).as_deref(), Some("2"));
        assert_eq!(wrong("<1", 2).as_deref(), Some("<=1"));
        assert_eq!(wrong(">3", 2).as_deref(), Some(">=3"));
        assert_eq!(wrong(">1", 2), None);
        assert_eq!(Count::read("x".into()), None);
    }

    #[test]
    fn ps_lists_processes() {
        testkit::needs!("ps");
        assert!(!ps(&OPTIONS.into()).unwrap().lines.is_empty());
    }
}
