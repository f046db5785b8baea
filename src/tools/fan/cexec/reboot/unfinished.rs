//! The turns that earlier runs have left unfinished. Without them a new run would take their damage for the normal state of a host.

use std::path::Path;
use std::time::Duration;

use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{Host, spelled_alike};
use dsau_fanout::fan::history::{self, OpenReport};
use dsau_fanout::fan::reboot::{Entry, Phase, Progress};

/// What an older report says about a host is out of date.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Hands the last turn of each host over to the new run, if it has not ended.
pub(super) fn take_over(entries: &mut [Entry], reports_dir: &Path, tool: &str) -> Result<(), Fail> {
    let age = |path: &Path| path.metadata().ok()?.modified().ok()?.elapsed().ok();
    let mut paths = history::list(reports_dir, tool).unwrap_or_default();
    paths.retain(|path| history::has_reboots(path) && age(path).is_none_or(|age| age < MAX_AGE));
    let mut open: Vec<(Host, Progress, &Path)> = Vec::new();
    let is_same = |one: &Host, other: &Host| one.port == other.port && spelled_alike(&one.name, &other.name);
    for path in paths.iter().rev() {
        for record in history::read(path).into_iter().flat_map(|run| run.hosts) {
            let progress = record.reboot.filter(|progress| progress.phase != Phase::Waiting);
            if let Some((host, progress)) = Host::parse(&record.host).ok().zip(progress) {
                open.retain(|(other, ..)| !is_same(other, &host));
                open.extend(progress.phase.is_open().then_some((host, progress, &**path)));
            }
        }
    }
    for (host, progress, path) in open {
        for entry in entries.iter_mut().filter(|entry| is_same(&entry.host, &host)) {
            let what = format!(
                "an earlier run has left {} in the phase '{}'",
                host.name,
                progress.phase.name()
            );
            OpenReport::reopen(path).map_err(|error| Fail::new(Exit::Failed, &what).because(error))?;
            stderr_line(&format!("cexec: {what}; it goes first"));
            entry.progress = Progress {
                login: entry.progress.login.take(),
                ..progress.clone().handed_over()
            };
        }
    }
    Ok(())
}
