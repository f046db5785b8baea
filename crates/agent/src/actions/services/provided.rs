//! On a node of a cluster: records the watched files that a complete run has left as its rules want them. The nodes use this record
//! when they compare their files (`services/state/provisions`).

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::SystemTime;

use bstr::BString;

use super::rules;
use crate::services::monotonic_now;
use crate::services::provisions::{Origin, Provision, Provisions, common_trees, digest_of, files_in};
use crate::{BytesPath, Run};
use dsau_base::hosts::{HostName, kernel_host_name};
use dsau_base::sys::clock;
use dsau_policy::{Section, canonify};

/// Only a node of a cluster has this file.
const CLUSTER_CONFIGURATION: &str = "/etc/cmcluster/cmclconfig";

/// A rule that applies, and writes at or below a path.
struct Writer {
    destination: BString,
    rule_number: usize,
    section: Section,
}

fn writers(run: &Run<'_>) -> Vec<Writer> {
    let mut writers = Vec::new();
    for (rule_number, rule) in run.query.all_rules().iter().enumerate() {
        if let Some(text) = rule.written_path()
            && run.applies(rule_number)
        {
            for destination in run.query.iterate(text) {
                writers.push(Writer {
                    destination,
                    rule_number,
                    section: rule.section,
                });
            }
        }
    }
    writers
}

pub fn record(run: &Run<'_>) -> io::Result<()> {
    let paths = run.query.paths;
    let services = &run.effects.state.services;
    if services.by_key.is_empty() || !paths.at(CLUSTER_CONFIGURATION).exists() {
        return Ok(());
    }

    let writers = writers(run);
    let revision = run.effects.state.trial.revision();
    let origin_of = |path: &Path, earlier: &Provisions, begun: SystemTime| {
        let rules: Vec<_> = writers
            .iter()
            .filter(|writer| path.starts_with(writer.destination.as_path()))
            .collect();
        let is_unchecked = rules
            .iter()
            .any(|writer| services.unchecked_rules.contains(&writer.rule_number));
        if rules.is_empty() || is_unchecked {
            return None;
        }
        let has_only_copies = rules.iter().all(|writer| writer.section == Section::Copy);
        if (revision.is_some() && has_only_copies) || earlier.is_edited(path, begun) {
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
            let origin = origin_of(path, &earlier, begun)?;
            if watch.record.rejection.is_some() {
                return None;
            }
            Some(Provision {
                origin,
                revisions: Vec::from_iter(revision.map(|revision| revision.id.clone())),
                period: revision
                    .is_none()
                    .then(|| (now.saturating_sub(took.as_secs() + 1), now)),
            })
        })?;
    }
    Ok(())
}

/// `None` unless the file is exactly what a copy has last installed.
fn origin_of_copy(run: &Run<'_>, path: &Path) -> Option<Origin> {
    // The members of a download are the same on all hosts, and many.
    let copied = run.effects.ledger.get(path).ok()?.filter(|copied| !copied.is_member)?;
    if !copied.is_newest(&digest_of(path).ok()?) {
        return None;
    }
    let label = |name: &str| canonify(HostName::new(name).short());
    Some(match copied.from.as_str() {
        "all" => Origin::All,
        "" => Origin::Other,
        class if label(class) == label(&kernel_host_name()) => Origin::Host,
        _ => Origin::Group,
    })
}
