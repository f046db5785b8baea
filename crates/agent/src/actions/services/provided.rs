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
    // The class directory that a file comes from, or `None` if this run cannot vouch for the file: no rule writes it, or such a rule was
    // skipped or has failed. `earlier` is the record before this run, and `begun` the time at which the run began.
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
        // In two cases the file counts only if it equals what a copy has installed: if nothing but copies from a revision write it, and
        // if somebody has edited it.
        if (revision.is_some() && has_only_copies) || earlier.is_edited(path, begun) {
            origin_of_copy(run, path)
        } else {
            // The rules are taken at their word, because nothing records which files below their destinations they provide.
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
            // With staging, the revision says which policy has provided the file. Without staging, the time of this run does.
            Some(Provision {
                origin,
                revisions: Vec::from_iter(revision.map(|revision| revision.id.clone())),
                // The period is that of this run, in seconds since the epoch. Its length is rounded up.
                period: revision
                    .is_none()
                    .then(|| (now.saturating_sub(took.as_secs() + 1), now)),
            })
        })?;
    }
    Ok(())
}

/// The kind of class directory from which a copy has installed the file. `None` unless the file is exactly what that copy installed.
fn origin_of_copy(run: &Run<'_>, path: &Path) -> Option<Origin> {
    // Files that come out of a download are not recorded: they are the same on all hosts, and there are many of them.
    let copied = run.effects.ledger.get(path).ok()?.filter(|copied| !copied.is_member)?;
    if !copied.is_newest(&digest_of(path).ok()?) {
        return None;
    }
    let label = |name: &str| canonify(HostName::new(name).short());
    Some(match copied.from.as_str() {
        "all" => Origin::All,
        // The copy has recorded no class directory.
        "" => Origin::Other,
        class if label(class) == label(&kernel_host_name()) => Origin::Host,
        _ => Origin::Group,
    })
}
