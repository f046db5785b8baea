//! The closing screens of a run.

use std::collections::BTreeMap;

use dsau_base::sys::Paths;
use dsau_setup::dialog::Dialog;

use crate::clients::reach;
use crate::context::Wizard;
use crate::dialog::text;
use crate::error::WizardError;
use crate::remote::fleet::Member;
use crate::site::current_config::CurrentConfig;
use crate::site::package_settings::package_of;
use crate::site::{examples, staging};
use crate::transaction::run::Run;
use dsau_base::hosts::{self, Host};

/// Prints the closing lines: the routes, connections that do not work, and what the first runs have changed. A host that a push cannot reach is
/// reported, but does not change the exit status, because it can still fetch the policy.
pub(super) fn report_first_runs(wizard: &mut Wizard<'_>, run: &Run<'_>) -> Result<(), WizardError> {
    let mut lines = route_notes(run);
    let mut has_replaced = false;
    if let Some((own, _)) = &run.own_first_run {
        lines.extend(own.report("this system", None));
        has_replaced |= own.has_replaced();
    }

    let members = || run.nodes.succeeded().chain(run.clients.succeeded());
    for member in members() {
        let name = &member.host.name;
        lines.extend(member.first_run.report(name, Some(&wizard.remote.ssh_login(name))));
        has_replaced |= member.first_run.has_replaced();
    }
    if has_replaced {
        lines.push("The next run changes them again, unless the policy has changed by then.".to_string());
    }

    if wizard.options.no_run && members().next().is_some() {
        lines.push("The policy was not applied: 'cfrun --preview' shows what the next run will change.".to_string());
        lines.push(
            "If cfexecd or cron already runs cfagent there, it continues; a new schedule starts with a push.".into(),
        );
    }

    let names: Vec<String> = members().map(|member| member.host.name.clone()).collect();
    let fetch_problem = |member: &Member| {
        let failure = member.first_run.cannot_fetch.as_ref()?;
        Some((
            member.host.name.clone(),
            reach::fetch_problem(wizard.paths, wizard.host, &member.host.name, failure),
        ))
    };
    let push_problems = reach::push_problems(wizard.env(), &names);
    for (name, problem) in members().filter_map(fetch_problem).chain(push_problems) {
        lines.push(format!("The client {name} is configured, but {problem}"));
    }

    if !lines.is_empty() {
        wizard.dialog.line(&format!("\n{}", lines.join("\n")))?;
    }
    Ok(())
}

/// One line for all clients that have got their route for the same reason.
fn route_notes(run: &Run<'_>) -> Vec<String> {
    let mut by_note = BTreeMap::<_, Vec<_>>::new();
    for member in run.clients.succeeded() {
        if let Some(note) = &member.route_note {
            by_note.entry(note).or_default().extend(Host::named(&member.host.name));
        }
    }
    by_note
        .iter()
        .map(|(note, hosts)| format!("{}: {note}", hosts::fold(hosts)))
        .collect()
}

/// Ends a brief dialog with advice on what to do next. If no client was configured, an earlier message has advised a retry instead.
pub(super) fn show_next_step(wizard: &mut Wizard<'_>, run: &Run<'_>) -> Result<(), WizardError> {
    if wizard.dialog.is_brief() && run.clients.succeeded().next().is_some() {
        let has_checkouts = staging::targets(wizard.paths).is_some_and(|targets| targets.has_checkouts());
        if has_checkouts {
            wizard.dialog.line(text::NEXT_FROM_CHECKOUT)?;
        } else {
            wizard.dialog.line(&text::next_step(&wizard.paths.master()))?;
        }
    }
    Ok(())
}

/// The three screens at the end. They list only the hosts that the run has configured.
pub(super) fn show_screens(paths: &Paths, dialog: &mut dyn Dialog, run: &Run<'_>) -> Result<(), WizardError> {
    let site = CurrentConfig::read(paths)?;
    let manuals = paths.opt().join("doc/cfengine");
    let main = site.main.display().to_string();
    let enabled = examples::enabled_examples(paths);
    let completed = text::completed(&main, &manuals.display().to_string(), &enabled);
    dialog.say(&format!("\n{completed}"))?;
    dialog.pause()?;

    let cluster = package_of(paths, &run.master).is_some();
    let configured = run.configured();
    let (clients, others): (Vec<_>, Vec<_>) = site.clients.into_iter().partition(|name| configured.contains(name));
    dialog.say(&text::environment(&run.master.name, cluster, &clients))?;
    if !others.is_empty() {
        dialog.say(&text::not_configured(others.len()))?;
    }

    let file = paths.wizard_answers().display().to_string();
    let wizard = paths.opt().join("sbin/csync_wizard").display().to_string();
    dialog.say(&text::answers(&file, &wizard))?;
    if !examples::is_scheduled(paths) {
        dialog.say(&format!("\n{}", text::NEXT))?;
    }
    Ok(())
}
