//! `mountall`: mounts the network file systems of the file system table. `mountinfo`: lists what is mounted.

use std::collections::HashSet;

use bstr::{BString, ByteSlice};

use super::fstab::FstabEntry;
use super::fstab_file::{self, FstabFile};
use super::{command, model};
use crate::action::whole;
use crate::{Action, Level, Outcome, Promises, Query, Run, Work};
use dsau_base::sys::mount_table::{Mount, Mounts, is_network};
use dsau_base::sys::process;
use dsau_policy::Section;

pub static MOUNTALL: Action = first_pass("mountall", mount_all);

pub static MOUNTINFO: Action = first_pass("mountinfo", mount_info);

const fn first_pass(name: &'static str, work: fn(&mut Run<'_>, &mut dyn Promises)) -> Action {
    Action {
        name,
        section: Section::Mountables,
        operator: name,
        expand: whole,
        once: true,
        work: Work::All(work),
        ..Action::DEFAULT
    }
}

/// The state of a file system in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountState {
    Mounted,
    Missing,
    /// Another file system is mounted there.
    Other,
}

/// Finds a file system in the kernel's table, by its mount point as written or with its links resolved.
pub fn find(entry: &FstabEntry, mounts: &Mounts) -> MountState {
    let plain = |source: &BString| source.trim_end_with(|c| c == '/').to_vec();
    let mount = mounts
        .at(&entry.target)
        .or_else(|| mounts.at(&fstab_file::real(&entry.target)));
    match mount {
        None => MountState::Missing,
        // An automounter mounts it on access.
        Some(Mount { kind, .. }) if kind == "autofs" => MountState::Mounted,
        Some(mount) if plain(&mount.source) == plain(&entry.source) => MountState::Mounted,
        Some(_) => MountState::Other,
    }
}

/// The lines to mount: those of the type `nfstype` and other network file systems, without `noauto`.
fn entries_to_mount(query: &Query<'_>, fstab: &FstabFile) -> Vec<FstabEntry> {
    let kind = model::kind_of(query);
    fstab
        .table
        .entries()
        .map(|(_, entry)| entry)
        .filter(|entry| (entry.kind == kind || is_network(&entry.kind)) && model::split(&entry.source).is_some())
        .filter(|entry| entry.target.starts_with(b"/") && !entry.has_option("noauto"))
        .collect()
}

fn mount_all(run: &mut Run<'_>, _: &mut dyn Promises) {
    let begun = FstabFile::read(run).and_then(|fstab| Mounts::read().map(|mounts| (fstab, mounts)));
    let (fstab, mounts) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            let shown = fstab_file::path(&run.query);
            run.effects
                .report
                .error(format_args!("Cannot access {}: {error}", shown.display()));
            return run.effects.count(Outcome::Failed);
        }
    };

    let mut missing = Vec::new();
    for entry in entries_to_mount(&run.query, &fstab) {
        match find(&entry, &mounts) {
            MountState::Mounted => run.effects.count(Outcome::Kept),
            MountState::Missing => missing.push(entry),
            MountState::Other => {
                report_occupied(run, &entry, &mounts);
                run.effects.count(Outcome::Failed);
            }
        }
    }

    if missing.is_empty() {
        return;
    }
    if run.effects.dry {
        for entry in &missing {
            let text = format!("Need to mount {} on {}", entry.source, entry.target);
            run.effects.report.say(Level::Silent, text);
            run.effects.count(Outcome::Repaired);
        }
        return;
    }

    match run.query.resources.get("mountcomm").cloned() {
        Some(line) => mount_by_command(run, &line, &missing),
        None => {
            let mut dead = HashSet::new();
            for entry in &missing {
                let outcome = mount_one(run, entry, &mut dead);
                run.effects.count(outcome);
            }
        }
    }
}

fn report_occupied(run: &mut Run<'_>, entry: &FstabEntry, mounts: &Mounts) {
    if let Some(mount) = mounts.at(&entry.target) {
        run.effects.report.error(format_args!(
            "{} is mounted on {}, where {} is expected; skipped",
            mount.source, entry.target, entry.source
        ));
    }
}

/// Runs `mountcomm`, which mounts everything, and then looks what is mounted.
fn mount_by_command(run: &mut Run<'_>, line: &BString, missing: &[FstabEntry]) {
    run.effects.report.inform(format_args!("Executing {line}"));
    let result = command::run(process::split(line), command::limit(&run.query));
    if let Err(why) = &result {
        run.effects
            .report
            .error(format_args!("Some file systems were not mounted: {why}"));
    }
    let mounts = Mounts::read().unwrap_or_default();
    for entry in missing {
        let outcome = confirm_mounted(run, entry, &mounts);
        run.effects.count(outcome);
    }
}

/// Mounts one file system. A server that did not answer before is skipped.
pub fn mount_one(run: &mut Run<'_>, entry: &FstabEntry, dead: &mut HashSet<BString>) -> Outcome {
    let server: BString = model::split(&entry.source).map_or_default(|(host, _)| host.into());
    if dead.contains(&server) {
        run.effects.report.error(format_args!(
            "{} was not mounted: {server} did not respond earlier",
            entry.source
        ));
        return Outcome::Failed;
    }

    match command::run(command::mounting(entry), command::limit(&run.query)) {
        Ok(()) => {
            let mounts = Mounts::read().unwrap_or_default();
            confirm_mounted(run, entry, &mounts)
        }
        Err(why) => {
            if matches!(why, command::CommandError::TimedOut(..)) {
                dead.insert(server);
            }
            run.effects
                .report
                .error(format_args!("Cannot mount {} on {}: {why}", entry.source, entry.target));
            Outcome::Failed
        }
    }
}

/// After a mount command: reports whether the file system is mounted.
fn confirm_mounted(run: &mut Run<'_>, entry: &FstabEntry, mounts: &Mounts) -> Outcome {
    let source = &entry.source;
    let target = &entry.target;
    if find(entry, mounts) == MountState::Mounted {
        run.effects.report.inform(format_args!("Mounted {source} on {target}"));
        return Outcome::Repaired;
    }
    if entry.has_option("bg") {
        run.effects
            .report
            .inform(format_args!("{source} is being mounted on {target} in the background"));
        return Outcome::Repaired;
    }

    run.effects
        .report
        .error(format_args!("{source} is still not mounted on {target}"));
    Outcome::Failed
}

/// Lists network file systems that are mounted, and differences from the table.
fn mount_info(run: &mut Run<'_>, _: &mut dyn Promises) {
    let mounts = match Mounts::read() {
        Ok(mounts) => mounts,
        Err(error) => {
            run.effects
                .report
                .error(format_args!("Cannot read the mount table: {error}"));
            return run.effects.count(Outcome::Failed);
        }
    };
    for mount in mounts.0.iter().filter(|mount| mount.is_remote()) {
        run.effects.report.verbose(format_args!(
            "{} is mounted on {} ({})",
            mount.source, mount.target, mount.kind
        ));
    }

    match FstabFile::read(run) {
        Ok(fstab) => {
            for entry in entries_to_mount(&run.query, &fstab) {
                match find(&entry, &mounts) {
                    MountState::Mounted => {}
                    MountState::Missing => run
                        .effects
                        .report
                        .inform(format_args!("{} is not mounted on {}", entry.source, entry.target)),
                    MountState::Other => report_occupied(run, &entry, &mounts),
                }
            }
        }
        Err(error) => {
            let shown = fstab_file::path(&run.query);
            run.effects
                .report
                .error(format_args!("Cannot access {}: {error}", shown.display()));
        }
    }

    for disk in run.query.home_disks() {
        run.effects
            .report
            .verbose(format_args!("{} contains home directories", disk.display()));
    }
}
