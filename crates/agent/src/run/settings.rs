//! Variables of `control:` that concern the whole run.

use bstr::{BString, ByteSlice};

use super::Run;
use crate::changes::undo::Limits;
use crate::rules::promise::{BytesPath, boolean};
use dsau_policy::facts::Machine;
use dsau_policy::{Context, Ere};
use dsau_transfer::fsx::Sync;

/// Applies these variables at the beginning of a phase.
pub(super) fn apply(run: &mut Run<'_>) {
    let query = &mut run.query;
    let effects = &mut run.effects;
    query.abort_classes = query.context.list("AbortClasses");
    effects.dry |= query.is_on("DryRun");
    effects.state.is_read_only = effects.dry;
    if effects.dry {
        query.context.define("opt_dry_run");
    }
    effects.report.levels.syslog = query.is_on("Syslog") && effects.may_log();
    effects.report.levels.syslog_changes = query.is_on("SyslogChanges") && effects.may_log();

    let report = &mut effects.report;
    report.levels.inform |= query.is_on("Inform");
    report.levels.verbose |= query.is_on("Verbose");

    report.show_actions = query.is_on("ShowActions");
    if let Some(prefix) = query.setting("OutputPrefix") {
        report.set_prefix(&prefix.to_str_lossy());
    }
    if let Some(facility) = query.setting("SyslogFacility")
        && !report.set_facility(&facility.to_str_lossy())
    {
        report.error(format_args!("SyslogFacility: unknown facility {facility}"));
    }

    if let Some(word) = query.setting("Sync") {
        effects.sync = Sync::named(&word).unwrap_or_else(|| {
            report.error(format_args!(
                "Sync must be off, rename or full, not {word}; using rename"
            ));
            Sync::default()
        });
    }

    effects.state.history.audits = query.is_on("Auditing");
    ignore_interfaces(&mut query.context, query.machine);
    if let Some(dir) = query.setting("moduledirectory") {
        query.machine.set_modules(dir.as_path());
    }
    if let Some(path) = query.setting("ChildLibPath") {
        query.machine.set_library_path(path.as_path().as_os_str());
    }
    let limits = undo_limits(run);
    run.effects.state.undo().set_limits(limits);
}

/// `UndoDays` and `UndoSpace`, which is in megabytes.
fn undo_limits(run: &mut Run<'_>) -> Limits {
    let mut limits = Limits::default();
    let mut number = |name: &str| {
        let text = run.query.setting(name)?;
        let number = text.to_str().ok().and_then(|text| text.trim().parse::<u32>().ok());
        if number.is_none() {
            let report = &mut run.effects.report;
            report.error(format_args!("{name} must be a number, not {text}"));
        }
        number
    };
    limits.days = number("UndoDays").unwrap_or(limits.days);
    limits.bytes = number("UndoSpace").map_or(limits.bytes, |megabytes| u64::from(megabytes) << 20);
    limits
}

/// `IgnoreInterfaceRegex`: removes the classes and variables of interfaces that match.
pub fn ignore_interfaces(context: &mut Context, machine: &mut Machine) {
    let pattern = setting(context, "IgnoreInterfaceRegex");
    let Some(regex) = pattern.and_then(|pattern| Ere::new(&pattern).ok()) else {
        return;
    };
    machine.change_host(context, |host| {
        host.interfaces
            .retain(|interface| !regex.matches(interface.name.as_bytes()))
    });
}

/// The value of a variable, expanded.
pub fn setting(context: &Context, name: &str) -> Option<BString> {
    context.get(name).map(|text| context.expand(text.as_bstr()))
}

pub fn is_on(context: &Context, name: &str, default: bool) -> bool {
    setting(context, name)
        .and_then(|value| boolean(&value))
        .unwrap_or(default)
}
