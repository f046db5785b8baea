//! What built releases leave behind. After a rule is gone, its releases stay, because something may still run them. Their golden files
//! go, as any others that the site no longer has, since they may be secrets.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use super::deployment::remove_golden;
use crate::Run;
use crate::records::releases::{Application, ReleaseRecords, current_id, path_of};
use crate::releases::releases_dir;
use dsau_policy::release::{SHARED_SUFFIX, with_suffix};
use dsau_transfer::fsx::Dir;

/// Updates the lines for the list of leftovers.
pub(super) fn update(run: &mut Run<'_>) -> io::Result<()> {
    let state = run.query.paths.state();
    let mut records = ReleaseRecords::read(&state);
    let jobs = run.query.release_jobs();

    let mut lines = BTreeSet::new();
    for (link, application) in records.by_link() {
        let has_rule = jobs
            .iter()
            .any(|job| job.path() == link && run.query.could_hold(&job.rule.class));
        if has_rule {
            lines.extend(lines_of_rule(&link, application));
        } else {
            remove_golden_files(run, &link, application)?;
            lines.extend(lines_without_rule(&link));
        }
    }
    if run.effects.dry {
        return Ok(());
    }

    if lines != records.lines {
        ReleaseRecords::update(&state, |records| {
            records.dismissed = &records.dismissed & &lines;
            records.lines.clone_from(&lines);
        })?;
    }
    let new_lines = &lines - &records.lines;
    records.lines = lines;
    run.effects.state.found.of_releases = Some(records.leftovers(&new_lines));
    Ok(())
}

fn lines_of_rule(link: &Path, application: &Application) -> Vec<String> {
    let shown = link.display();
    let mut lines = Vec::new();
    if let Some(drift) = &application.drift {
        lines.push(format!("rewritten: {drift}"));
    }
    lines.extend(application.skipped_line().cloned());
    for original in &application.originals {
        let path = path_of(original);
        if path.exists() && link.canonicalize().ok() != path.canonicalize().ok() {
            lines.push(format!(
                "left behind: {original}: it was {shown} before a built release, and a rollback needs it"
            ));
        }
    }

    let Some(release) = current_id(link).and_then(|id| application.releases.get(&id)) else {
        return lines;
    };
    for key in &application.shared {
        let path = with_suffix(link, SHARED_SUFFIX).join(path_of(key));
        if path.exists() && !release.shared.iter().any(|shared| Path::new(key).starts_with(shared)) {
            lines.push(format!("left behind: {}: {shown} no longer shares it", path.display()));
        }
    }
    lines
}

fn lines_without_rule(link: &Path) -> Vec<String> {
    let shown = link.display();
    let releases = releases_dir(link);
    let shared = with_suffix(link, SHARED_SUFFIX);
    let mut lines = Vec::new();
    if releases.exists() {
        let still = if current_id(link).is_some() {
            ", but it still leads there"
        } else {
            ""
        };
        lines.push(format!(
            "left behind: {}: no rule names {shown} any more{still}",
            releases.display()
        ));
    }
    if shared.exists() {
        lines.push(format!(
            "left behind: {}: it has the data of {shown}, which may still use it",
            shared.display()
        ));
    }
    lines
}

fn remove_golden_files(run: &mut Run<'_>, link: &Path, application: &Application) -> io::Result<()> {
    // A failure may be that of a download whose rule was removed by mistake.
    if !run.effects.state.has_current_policy || run.effects.activity.failures != 0 {
        return Ok(());
    }
    let current = current_id(link);
    for (id, release) in &application.releases {
        let top = releases_dir(link).join(id);
        let Ok(dir) = Dir::open(&top) else { continue };
        for key in &release.golden {
            if current.as_ref() == Some(id) && may_be_provided(run, &link.join(path_of(key))) {
                continue;
            }
            remove_golden(run, &dir, &top, key)?;
        }
    }
    Ok(())
}

/// Whether the site may still have a file, which a copy then installs through the link. A copy that has nothing to do names no files.
fn may_be_provided(run: &Run<'_>, path: &Path) -> bool {
    let provided = &run.effects.ledger.observed.borrow().provided;
    provided.is_empty() || provided.contains(path)
}
