//! What the rest of the run must know about the items of a copy before they are installed.

use std::io;

use super::context::CopyContext;
use super::source::items::{Items, join};
use crate::Run;
use crate::sources::is_local;
use dsau_policy::Phase;
use dsau_transfer::fsx::Kind;

pub(super) fn take(run: &mut Run<'_>, copy: &mut CopyContext<'_>, items: &Items) -> io::Result<()> {
    note_policy_files(run, copy, items);
    note_secrets(run, copy, items)?;
    note_downloads(run, copy, items);

    // A diff must not show a file in a directory that other users cannot enter.
    if run.query.options.diff {
        copy.closed_directories = items
            .iter()
            .skip(1)
            .filter(|item| item.entry.kind == Kind::Dir && item.entry.mode & 0o001 == 0)
            .map(|item| item.rel.to_owned())
            .collect();
    }
    Ok(())
}

/// Tells the trial which files of the policy the update phase fetches.
fn note_policy_files(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &Items) {
    let inputs = run.query.paths.inputs();
    let to = copy.destination.path();
    if run.query.phase == Phase::Update && (to.starts_with(&inputs) || inputs.starts_with(to)) {
        for item in items.iter() {
            let path = join(to, item.rel);
            if path.starts_with(&inputs) {
                run.effects.state.trial.note_fetched(path);
            }
        }
    }
}

/// Records the files that get a secret, from the master or from a file of this host that has one.
fn note_secrets(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &Items) -> io::Result<()> {
    let may_copy_local_secret = !run.effects.report.redaction.files().is_empty() && is_local(copy.host.as_str().into());
    for item in items.iter().filter(|item| item.entry.kind == Kind::File) {
        let redaction = &run.effects.report.redaction;
        if copy.is_secret(&item) || (may_copy_local_secret && redaction.has_file(&copy.source_path(&item))) {
            let store = run.effects.state.writable_store();
            let path = copy.target_path(item.rel);
            run.effects.report.redaction.add_file(&path, store)?;
        }
    }
    Ok(())
}

/// Tells the report which files are members of downloads.
fn note_downloads(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &Items) {
    let downloads = &mut run.effects.report.downloads;
    for item in items.iter() {
        let depth = item.entry.download_depth();
        let path = || copy.target_path(item.rel);
        // A directory is the top of a download at depth 0, or if the rule copies only this part of the download.
        if item.entry.kind != Kind::Dir && !downloads.is_empty() {
            downloads.note_file(&path().to_string_lossy(), depth.is_some());
        } else if item.entry.kind == Kind::Dir && depth.is_some_and(|depth| depth == 0 || item.rel.is_empty()) {
            downloads.note_top(&path().to_string_lossy());
        }
    }
    if let Some(store) = run.effects.state.writable_store() {
        downloads.save(store);
    }
}
