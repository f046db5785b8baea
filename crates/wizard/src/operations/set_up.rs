//! Choice 1 of the menu: set up a master, with or without clients.

use dsau_base::diag::Exit;
use dsau_base::sys::DeferredSignals;
use dsau_master::Master;

use super::configure::configure_clients;
use super::plan::{plan_package, plan_single};
use super::summary;
use crate::clients::{logs, retry_list};
use crate::context::Wizard;
use crate::dialog::prompt::Prompt;
use crate::dialog::text;
use crate::error::{WizardError, first_failure};
use crate::site::answers::Answers;
use crate::site::staging;
use crate::transaction::commit::set_up_run;
use crate::transaction::run::Run;

/// Sets up the master and its clients. An error on the master rolls everything back; a client that fails is reported and
/// left out.
pub(crate) fn set_up(wizard: &mut Wizard<'_>, answers: &Answers) -> Result<Exit, WizardError> {
    let (mut run, mut unusable) = match &answers.package {
        Some(package) => plan_package(wizard, answers, package)?,
        None => plan_single(wizard, answers)?,
    };

    let deferred_signals = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
    wizard.dialog.progress(&match answers.package {
        Some(_) => format!("\n{}\n", text::WARNING),
        None => format!("\n{}\n\n{}\n", text::WARNING, text::STARTING),
    });
    set_up_run(wizard.env(), wizard.dialog, &wizard.options, &mut run)?;
    staging::clear_request(wizard.paths)?;
    if run.journal.new_package {
        let retired = Master::single(wizard.paths).retire_records();
        retired.map_err(WizardError::io("cannot rename the records of the standalone master"))?;
    }
    deferred_signals.release();

    let inherited_exit = configure_inherited(wizard, &mut run, &mut unusable)?;

    let fleet = &run.clients;
    let nodes = &run.nodes;
    let mut exit = first_failure(
        fleet.exit(),
        if unusable.is_empty() {
            inherited_exit
        } else {
            Exit::Failed
        },
    );
    for line in fleet.report().into_iter().chain(nodes.report()) {
        wizard.dialog.say(&format!("\n{line}"))?;
    }
    retry_list::record_failed(
        wizard.env(),
        wizard.dialog,
        &wizard.options,
        &run.master,
        fleet,
        &unusable,
    )?;
    if let Some((_, Some(error))) = &run.own_first_run {
        wizard
            .dialog
            .say(&format!("\nThe first run of cfagent on this system failed: {error}."))?;
        exit = first_failure(exit, Exit::Failed);
    }

    if wizard.dialog.is_brief() {
        wizard.dialog.line(&text::host_ready(&run.master.name, "the master"))?;
        for name in fleet.succeeded_names() {
            wizard.dialog.line(&text::host_ready(&name, "a client"))?;
        }
    } else {
        summary::show_screens(wizard.paths, wizard.dialog, &run)?;
    }

    summary::report_first_runs(wizard, &run)?;
    let log_exit = logs::follow_set_up(wizard.env(), wizard.dialog, run.journal.new_package)?;
    exit = first_failure(exit, log_exit);
    summary::show_next_step(wizard, &run)?;
    Ok(first_failure(exit, nodes.exit()))
}

/// Gives the clients of an earlier package the new master, whose address may differ, and adds them to the results of `run`. The master
/// stays set up if this fails.
fn configure_inherited<'w>(
    wizard: &mut Wizard<'w>,
    run: &mut Run<'w>,
    unusable: &mut Vec<String>,
) -> Result<Exit, WizardError> {
    let mut names = run.inherited();
    names.retain(|name| !unusable.contains(name));
    if names.is_empty() {
        return Ok(Exit::Done);
    }

    match configure_clients(wizard, &names) {
        Ok((addition, more_unusable)) => {
            run.clients.members.extend(addition.clients.members);
            unusable.extend(more_unusable);
            Ok(Exit::Done)
        }
        Err(error) => {
            wizard.dialog.report_error(&error)?;
            wizard.dialog.say(text::INHERITED_REMAIN)?;
            Ok(error.exit())
        }
    }
}
