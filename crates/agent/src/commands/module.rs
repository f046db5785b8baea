//! `module:NAME` in `actionsequence`.

use bstr::{BStr, ByteSlice};

use super::launch::all_classes;
use crate::Run;
use crate::reporting::report::Level;
use dsau_policy::World;

/// Runs a module, and takes the classes and variables that it prints.
pub fn run(run: &mut Run<'_>, entry: &BStr) {
    let text = entry.trim_prefix(b"module:").as_bstr();
    let (name, args) = text.split_once_str(" ").unwrap_or((text, b""));
    let name = name.as_bstr();
    let args = args.trim().as_bstr();
    if run.effects.dry {
        return run
            .effects
            .report
            .verbose(format_args!("Dry run: module {name} was not run"));
    }

    let classes = all_classes(run);
    run.effects.report.redaction.expire();
    run.effects.state.trial.begin_irreversible();
    match run.query.machine.run_module(name, args, classes.as_bstr()) {
        None => run.effects.report.verbose(format_args!("Module {name} not found")),
        Some(Err(error)) => run
            .effects
            .report
            .error(format_args!("Module {name} cannot be run: {error}")),
        Some(Ok(output)) => {
            let program = run.query.machine.modules().join(format!("module:{name}"));
            run.effects.state.trial.note_module(name, program, output.status);
            report_invalid_classes(run, output.text.as_bstr());
            for line in run.apply_module_output(output.text.as_bstr()) {
                let mut text = format!("module:{name}: ").into_bytes();
                text.extend_from_slice(&run.effects.report.redaction.output(&line));
                run.effects.report.say_bytes(Level::Silent, &text);
            }
            if output.status != 0 {
                run.effects
                    .report
                    .verbose(format_args!("Module {name} ended with status {}", output.status));
            }

            for class in run.query.classes() {
                run.check_abort(&class);
            }
        }
    }
    run.effects.report.notes(run.query.machine.take_notes());
}

/// Reports invalid class names. Separators of a list count as invalid, too, as in cfengine 2.
fn report_invalid_classes(run: &mut Run<'_>, text: &BStr) {
    for line in text.lines() {
        let Some(names) = line.strip_prefix(b"+") else { continue };
        if let Some(odd) = names
            .trim()
            .iter()
            .find(|byte| !byte.is_ascii_alphanumeric() && **byte != b'_')
        {
            let odd = char::from(*odd);
            run.effects.report.error(format_args!(
                "Module class contained an illegal character ({odd}). Only alphanumeric or underscores in classes."
            ));
        }
    }
}
