//! Finds the watched files that a complete run has left as its rules want them.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::SystemTime;

use bstr::ByteSlice;

use super::rules;
use crate::services::monotonic_now;
use crate::services::provisions::{Origin, Provision, Provisions, common_trees, digest_of, files_in};
use crate::{BytesPath, Run};
use dsau_base::hosts::{HostName, kernel_host_name};
use dsau_base::sys::clock;
use dsau_policy::{Section, canonify};

/// Only a node of a cluster has it.
const CLUSTER_CONFIGURATION: &str = "/etc/cmcluster/cmclconfig";

pub fn record(run: &Run<'_>) -> io::Result<()> {
    let paths = run.query.paths;
    let services = &run.effects.state.services;
    if services.by_key.is_empty() || !paths.at(CLUSTER_CONFIGURATION).exists() {
        return Ok(());
    }

    let mut writers = Vec::new();
    for (number, rule) in run.query.all_rules().iter().enumerate() {
        let destination = match rule.section {
            Section::Copy => rule.attrs.get("destination").map(|attr| &attr.value),
            Section::EditFiles | Section::Links => Some(&rule.promiser),
            _ => None,
        };
        if let Some(text) = destination
            && run.applies(number)
        {
            writers.extend(
                run.query
                    .iterate(text.as_bstr())
                    .into_iter()
                    .map(|top| (top, number, rule.section)),
            );
        }
    }

    let revision = run.effects.state.trial.revision();
    let origin = |path: &Path, earlier: &Provisions, begun: SystemTime| {
        let own: Vec<_> = writers
            .iter()
            .filter(|(top, ..)| path.starts_with(top.as_path()))
            .collect();
        if own.is_empty()
            || own
                .iter()
                .any(|(_, number, _)| services.unchecked_rules.contains(number))
        {
            None
        } else if revision.is_some() && own.iter().all(|(.., section)| *section == Section::Copy)
            || earlier.is_edited(path, begun)
        {
            origin_of_copy(run, path)
        } else {
            // Nothing records which files below its destination such a rule provides.
            Some(Origin::Other)
        }
    };

    for (key, spec) in rules::applying(run) {
        let Some(watch) = services.by_key.get(&key) else {
            continue;
        };

        let now = clock::seconds().unsigned_abs();
        let took = monotonic_now().saturating_sub(watch.since);
        let begun = SystemTime::now() - took;
        let earlier = Provisions::read(watch.journal.dir());
        let files = files_in(&common_trees(paths, &spec, &watch.journal.scope()), &BTreeSet::new());
        Provisions::record(watch.journal.dir(), &files, |path| {
            Some(Provision {
                origin: origin(path, &earlier, begun).filter(|_| watch.record.rejection.is_none())?,
                revisions: Vec::from_iter(revision.map(|revision| revision.id.clone())),
                period: revision
                    .is_none()
                    .then(|| (now.saturating_sub(took.as_secs() + 1), now)),
            })
        })?;
    }
    Ok(())
}

fn origin_of_copy(run: &Run<'_>, path: &Path) -> Option<Origin> {
    // The members of a download are the same on all hosts, and many.
    let copied = run.effects.ledger.get(path).ok()?.filter(|copied| !copied.is_member)?;
    digest_of(path).ok().filter(|digest| copied.is_newest(digest))?;
    let label = |name: &str| canonify(HostName::new(name).short());
    Some(match copied.from.as_str() {
        "all" => Origin::All,
        "" => Origin::Other,
        class if label(class) == label(&kernel_host_name()) => Origin::Host,
        _ => Origin::Group,
    })
}
