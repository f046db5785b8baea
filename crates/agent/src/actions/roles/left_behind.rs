//! Lists the data and accounts that the `[[left_behind]]` commands of roles print, and what the `[[after_leaving]]` commands of former
//! roles print. They never fail the host.

use std::collections::BTreeSet;

use super::probe;
use crate::quiet_command::Failed;
use crate::records::roles::{KeptProbe, RoleRecords};
use crate::reporting::event::ChangeKind;
use crate::{Level, Run};
use dsau_policy::role_description::{Probe, RoleDescription};

/// To be called at the end of the main phase, when the services run.
pub fn list(run: &mut Run<'_>) {
    let state = run.query.paths.state();
    if !run.query.options.is_whole() || run.effects.state.store().is_none() {
        return;
    }

    let earlier = RoleRecords::read(&state);
    let described = &run.query.described_roles;
    let mut records = RoleRecords::default();
    let mut failures = Vec::new();
    for (role, description) in &described.descriptions {
        // A refused role keeps its earlier list. So does one whose command fails, as it may while its service is stopped.
        let mut lines = earlier.left_behind.get(role).cloned().unwrap_or_default();
        let mut kept = earlier.after_leaving.get(role).cloned().unwrap_or_default();
        if run.query.current_context().roles().contains(role) {
            kept = probes_to_keep(description);
            match ask(run, role, description) {
                Ok(found) => lines = found,
                Err(failed) => failures.push(format!("The role {role} cannot list what it has left behind {failed}")),
            }
        }
        if !lines.is_empty() {
            records.left_behind.insert(role.clone(), lines);
        }
        if !kept.is_empty() {
            records.after_leaving.insert(role.clone(), kept);
        }
    }

    let has_left = |role: &String| {
        !described.descriptions.contains_key(role) && !run.query.current_context().roles().contains(role)
    };
    for (role, probes) in earlier.after_leaving.iter().filter(|(role, _)| has_left(role)) {
        let lines = ask_after_leaving(run, role, probes);
        // The commands of a former role run until nothing of it is listed.
        if !lines.is_subset(&earlier.dismissed) {
            records.left_behind.insert(role.clone(), lines);
            records.after_leaving.insert(role.clone(), probes.clone());
        }
    }
    for failure in failures {
        run.effects.report.verbose(failure);
    }

    let new = &records.lines() - &earlier.lines();
    for line in &new {
        // cfrun lists them at the end of a push.
        if run.effects.dry || !run.query.options.pushed {
            run.effects
                .report
                .say(Level::Inform, format_args!("left behind: {line}"));
        }
        if run.effects.dry {
            run.effects.changed("left behind", ChangeKind::Changed, line);
        }
    }
    if run.effects.dry {
        return;
    }

    run.effects.state.found.of_roles = new;
    let saved = RoleRecords::update(&state, |stored| {
        stored.dismissed = &stored.dismissed & &records.lines();
        stored.left_behind = records.left_behind;
        stored.after_leaving = records.after_leaving;
    });
    if let Err(error) = saved {
        run.effects
            .report
            .error(format_args!("Cannot record what roles have left behind: {error}"));
    }
}

fn ask(run: &Run<'_>, role: &str, description: &RoleDescription) -> Result<BTreeSet<String>, Failed> {
    let mut lines = BTreeSet::new();
    for command in &description.left_behind {
        lines.extend(probe::findings(run, role, command)?);
    }
    Ok(lines)
}

fn probes_to_keep(description: &RoleDescription) -> Vec<KeptProbe> {
    let keep = |probe: &Probe| KeptProbe {
        command: probe.command.clone(),
        reason: probe.reason.clone(),
    };
    description.after_leaving.iter().map(keep).collect()
}

/// A command that fails is listed itself, because nobody would learn of it otherwise.
fn ask_after_leaving(run: &Run<'_>, role: &str, probes: &[KeptProbe]) -> BTreeSet<String> {
    let unknown = |_| {
        vec![format!(
            "the former role {role}: its command has failed, so what it has left is unknown"
        )]
    };
    probes
        .iter()
        .flat_map(|probe| probe::findings_after_leaving(run, probe).unwrap_or_else(unknown))
        .collect()
}
