//! What follows the services, because they must not wait for it: the search for changed members, and the removal of old releases.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use super::{deployment, leftovers};
use crate::records::releases::Application;
use crate::releases::directories::open_releases;
use crate::releases::retention::OldReleases;
use crate::releases::{drift, releases_dir};
use crate::run::releases::Current;
use crate::{Level, Outcome, Run};
use dsau_base::sys::clock;

/// The changed members that are named.
const MAX_NAMED: usize = 3;

/// To be called at the end of the main phase.
pub fn finish(run: &mut Run<'_>) {
    let releases = &run.effects.state.releases;
    if let Some(link) = &run.query.options.migrate
        && !run.effects.dry
        && !releases.current.contains_key(link)
        && !releases.failed.contains(link)
    {
        let link = link.display();
        let cause = "--migrate names it, but this run has deployed no built release there";
        run.effects.report.error(format_args!("Release {link}: {cause}"));
        run.effects.failed(link, cause, &[""; 0]);
        run.effects.count(Outcome::Failed);
    }

    if !run.effects.dry && run.effects.state.writable_store().is_none() {
        return;
    }
    for (link, current) in std::mem::take(&mut run.effects.state.releases.current) {
        // A service may have rejected the release.
        if link
            .read_link()
            .is_ok_and(|target| target == releases_dir(&link).join(&current.id))
            && let Err(error) = look_after(run, &link, &current)
        {
            run.effects
                .report
                .error(format_args!("Release {}: {error}", link.display()));
        }
    }

    if run.query.options.is_whole()
        && run.query.options.applies_revision()
        && !run.query.described_roles.has_refusal()
        && let Err(error) = leftovers::update(run)
    {
        run.effects
            .report
            .error(format_args!("Cannot record what releases have left behind: {error}"));
    }
}

fn look_after(run: &mut Run<'_>, link: &Path, current: &Current) -> io::Result<()> {
    let state = run.query.paths.state();
    let line = drift_line(run, link, current)?;
    if let Some(line) = line
        .as_ref()
        .filter(|line| Application::read(&state, link).drift.as_ref() != Some(line))
    {
        run.effects.report.say(Level::Silent, format_args!("Warning: {line}"));
    }
    let is_on_trial = run.effects.state.trial.is_on_trial();
    let now = clock::milliseconds();
    Application::update(&state, link, |application| {
        application.drift.clone_from(&line);
        application.skipped.clone_from(&current.skipped);
        let latest = application.releases.values().map(|release| release.switched).max();
        if let Some(release) = application.releases.get_mut(&current.id) {
            release.is_unproved &= is_on_trial;
            // A revert has brought the link back.
            if release.switched == 0 || Some(release.switched) < latest {
                release.switched = now / 1000;
            }
        }
        application.note_current(&current.id, now);
    })?;

    // A rollback removes nothing, so that it is quick, and so that the withdrawn release can come again without a build.
    if run.effects.state.trial.is_first_run() {
        prune(run, link)?;
    }
    Ok(())
}

fn drift_line(run: &mut Run<'_>, link: &Path, current: &Current) -> io::Result<Option<String>> {
    let mut application = Application::read(&run.query.paths.state(), link);
    let mut after_build = application.releases.remove(&current.id).unwrap_or_default().rewritten;
    after_build.retain(|path, _| {
        !application
            .shared
            .iter()
            .any(|shared| Path::new(path).starts_with(shared))
    });

    let dir = open_releases(link)?.dir(current.id.as_str().into())?;
    let now = drift::differences(&dir, &current.offer, &application.shared, &run.effects.state.digests());
    let changed: BTreeSet<_> = now
        .keys()
        .chain(after_build.keys())
        .filter(|path| now.get(*path) != after_build.get(*path))
        .collect();
    if changed.is_empty() {
        return Ok(None);
    }

    let mut named = Vec::from_iter(
        changed
            .iter()
            .take(MAX_NAMED)
            .map(|path| format!("{}/{path}", link.display())),
    )
    .join(", ");
    if changed.len() > MAX_NAMED {
        named += &format!(" and {} more", changed.len() - MAX_NAMED);
    }
    Ok(Some(format!(
        "{named}: changed after the build of release {}",
        current.id
    )))
}

fn prune(run: &mut Run<'_>, link: &Path) -> io::Result<()> {
    let dir = &open_releases(link)?;
    let _lock = deployment::lock(dir, Duration::ZERO)?;
    let state = &run.query.paths.state();
    for path in (OldReleases { state, link, dir }).prune()? {
        let text = format!("Removed the old release {}", path.display());
        run.effects.report.inform(text);
    }
    Ok(())
}
