//! Hands the unfinished turns of one `cexec --reboot` over to the next. The turn of a host is all that a run does to it. Without this, the
//! next run would take what an interrupted turn has left, such as a halted node, for the normal state of the host.

use std::path::{Path, PathBuf};
use std::time::Duration;

use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{Host, HostName};
use dsau_fanout::fan::history::{self, HostRecord, OpenReport};
use dsau_fanout::fan::reboot::{Entry, Phase, Progress};

/// Reports that are older than this are ignored, because what they say about a host is out of date.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// A turn that has begun.
struct PastTurn {
    host: Host,
    progress: Progress,
    record: HostRecord,
    report: PathBuf,
}

impl PastTurn {
    /// `None` if the turn has not begun, or the record has no valid host.
    fn from_record(record: HostRecord, report: &Path) -> Option<PastTurn> {
        let host = Host::parse(&record.host).ok()?;
        let progress = record
            .reboot
            .clone()
            .filter(|progress| progress.phase != Phase::Waiting)?;
        Some(PastTurn {
            host,
            progress,
            record,
            report: report.to_path_buf(),
        })
    }

    fn is_of(&self, host: &Host) -> bool {
        self.host.port == host.port && HostName::new(&self.host.name).is_alike(&host.name)
    }
}

/// The turns of the chosen reports, the oldest first.
fn past_turns(reports_dir: &Path, is_chosen: impl Fn(&Path) -> bool) -> impl Iterator<Item = PastTurn> {
    let mut reports = history::list(reports_dir, super::super::TOOL.name).unwrap_or_default();
    reports.retain(|report| history::has_reboots(report) && is_chosen(report));
    reports.into_iter().rev().flat_map(|report| {
        let records = history::read(&report).map_or_default(|run| run.hosts);
        records
            .into_iter()
            .filter_map(move |record| PastTurn::from_record(record, &report))
    })
}

/// Gives a new run the last turn of each host, if that has not ended.
pub(super) fn take_over(entries: &mut [Entry], reports_dir: &Path) -> Result<(), Fail> {
    let age = |path: &Path| path.metadata().ok()?.modified().ok()?.elapsed().ok();
    // The turns come oldest first, so each turn of a host replaces the one before it.
    let mut open: Vec<PastTurn> = Vec::new();
    for turn in past_turns(reports_dir, |report| age(report).is_none_or(|age| age < MAX_AGE)) {
        open.retain(|earlier| !earlier.is_of(&turn.host));
        if turn.progress.phase.is_open() {
            open.push(turn);
        }
    }

    for turn in open {
        for entry in entries.iter_mut().filter(|entry| turn.is_of(&entry.host)) {
            let what = format!(
                "an earlier run has left {} in the phase '{}'",
                turn.host.name,
                turn.progress.phase.name()
            );
            // This fails while the earlier run is still going on.
            OpenReport::reopen(&turn.report).map_err(|error| Fail::new(Exit::Failed, &what).because(error))?;
            stderr_line(&format!("cexec: {what}; it goes first"));
            entry.progress = Progress {
                login: entry.progress.login.take(),
                ..turn.progress.clone().handed_over()
            };
        }
    }
    Ok(())
}

/// Updates the unfinished turns of a run from the later runs that have taken them over.
pub(super) fn catch_up(report: &mut OpenReport, reports_dir: &Path) {
    let path = report.path().to_owned();
    let is_open = |record: &&mut HostRecord| record.reboot.as_ref().is_some_and(|progress| progress.phase.is_open());
    let mut open: Vec<_> = report.run.hosts.iter_mut().filter(is_open).collect();
    // The name of a report contains its time, so later reports have greater names.
    for turn in past_turns(reports_dir, |other| other.file_name() > path.file_name()) {
        for record in &mut open {
            // A later turn counts if it has got at least as far as this one, and at least to the reboot.
            let is_ahead = record
                .reboot
                .as_ref()
                .is_some_and(|recorded| turn.progress.phase >= recorded.phase.max(Phase::Rebooting));
            if is_ahead && Host::parse(&record.host).is_ok_and(|host| turn.is_of(&host)) {
                **record = HostRecord {
                    host: record.host.clone(),
                    rank: record.rank,
                    ..turn.record.clone()
                };
            }
        }
    }
}
