//! `alerts:`: messages and functions after the action sequence.

mod friends;
mod returns;

use bstr::{BString, ByteSlice};

use crate::{Action, BytesPath, Job, Level, Outcome, Run, Work, action};
use dsau_policy::{Body, Section, World};
use dsau_transfer::state::{Classes, key_of};

pub static ACTION: Action = Action {
    name: "alerts",
    section: Section::Alerts,
    operator: "alert",
    expand: action::whole,
    work: Work::Each(run),
    is_reversible: true,
    ..Action::DEFAULT
};

/// The longest time of a persistent class: ten years.
const MAX_MINUTES: i64 = 10 * 366 * 24 * 60;

/// A function of `alerts:`. Its arguments are expanded; its error is part of a sentence.
type Function = fn(&mut Run<'_>, &[BString]) -> Result<(), String>;

/// Names match in any case.
static FUNCTIONS: &[(&str, Function)] = &[
    ("FriendStatus", friends::status),
    ("PrintFile", print_file),
    ("ReturnClasses", returns::classes),
    ("ReturnVariables", returns::variables),
    ("SetState", set_state),
    ("ShowState", friends::show),
    ("SysLog", syslog),
    ("UnsetState", unset_state),
];

/// Bytes that `PrintFile` reads at most.
const LIMIT: usize = 1 << 20;

fn run(run: &mut Run<'_>, job: &Job) {
    let Body::Call(args) = &job.rule.body else {
        run.effects.report.say_bytes(Level::Silent, &job.object);
        return;
    };

    let args: Vec<BString> = args.iter().map(|arg| run.query.expand(arg.as_bstr())).collect();
    let function = FUNCTIONS
        .iter()
        .find(|(name, _)| job.object.eq_ignore_ascii_case(name.as_bytes()));
    let result = match function {
        Some((_, function)) => function(run, &args),
        None => Err(format!("{} is not a valid function in alerts", job.object)),
    };
    if let Err(why) = result {
        run.effects.rule_error(job, &why);
        run.record(job, Outcome::Failed);
    }
}

fn print_file(run: &mut Run<'_>, args: &[BString]) -> Result<(), String> {
    let [file, lines] = args else {
        return Err("PrintFile takes a file and a number of lines".to_string());
    };

    let lines: usize = lines
        .to_str_lossy()
        .trim()
        .parse()
        .map_err(|_| format!("PrintFile: '{lines}' is not a number"))?;
    let planned = run.effects.files.content(file.as_path(), LIMIT);
    let content = planned
        .unwrap_or_else(|| run.query.machine.read_file(file.as_bstr(), LIMIT))
        .map_err(|error| format!("PrintFile: cannot read {}: {error}", file.as_path().display()))?;
    for line in content.lines().take(lines) {
        let line = run.effects.report.redaction.output(line);
        run.effects.report.bare(Level::Silent, &line);
    }
    Ok(())
}

fn syslog(run: &mut Run<'_>, args: &[BString]) -> Result<(), String> {
    let [priority, message] = args else {
        return Err("SysLog takes a priority and a message".to_string());
    };
    if !run.effects.dry {
        run.effects
            .report
            .log(&priority.to_str_lossy(), &message.to_str_lossy());
    }
    Ok(())
}

fn set_state(run: &mut Run<'_>, args: &[BString]) -> Result<(), String> {
    let (class, minutes, how) = match args {
        [class, minutes] => (class, minutes, b"Preserve".as_slice()),
        [class, minutes, how] => (class, minutes, how.as_slice()),
        _ => return Err("SetState takes a class, minutes, and Preserve or Reset".to_string()),
    };
    let minutes: i64 = minutes
        .to_str_lossy()
        .trim()
        .parse()
        .map_err(|_| format!("SetState: '{minutes}' is not a number"))?;

    let preserve = match how.trim().to_ascii_lowercase().as_slice() {
        b"preserve" => true,
        b"reset" => false,
        _ => return Err(format!("SetState: '{}' is neither Preserve nor Reset", how.as_bstr())),
    };
    if !(0..=MAX_MINUTES).contains(&minutes) {
        return Err(format!(
            "SetState: minutes must be between 0 and {MAX_MINUTES}, not {minutes}"
        ));
    }
    run.define(class.as_bstr());
    let now = run.query.now.timestamp().as_second();
    change(run, |classes| classes.set(&key_of(class), now, minutes, preserve))
}

fn unset_state(run: &mut Run<'_>, args: &[BString]) -> Result<(), String> {
    let [class] = args else {
        return Err("UnsetState takes a class".to_string());
    };
    run.undefine(class);
    change(run, |classes| {
        classes.until.remove(&key_of(class));
    })
}

/// Changes the file of the persistent classes.
fn change(run: &mut Run<'_>, change: impl FnOnce(&mut Classes)) -> Result<(), String> {
    let Some(store) = run.effects.state.writable_store().cloned() else {
        return Ok(());
    };
    store
        .update(Classes::FILE, change)
        .map_err(|error| format!("Cannot save persistent classes: {error}"))
}
