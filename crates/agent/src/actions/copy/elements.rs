//! A copy with a destination for each element of a list of values. A file that it created is removed with its element.

use std::collections::HashSet;
use std::io;
use std::path::Path;

use bstr::ByteSlice;

use crate::changes::{At, Operation, Owner};
use crate::reporting::notice::Notice;
use crate::run::FileChange;
use super::provider::name_of_set;
use super::removal::{Removal, Remover};
use crate::records::ledger::Copied;
use crate::{BytesPath, Job, Outcome, Run};
use dsau_policy::Section;
use dsau_transfer::fsx::Place;

/// Removes the files of the set that no rule has any more. An entry outlasts its file, which a rollback may bring back.
pub(super) fn remove_dropped(run: &mut Run<'_>, job: &Job) {
    let Some(provider) = name_of_set(&job.rule).filter(|_| run.effects.state.store().is_some()) else {
        return;
    };
    let rules = run.query.rules(Section::Copy);
    let rules = rules.iter().filter(|rule| run.query.could_hold(&rule.class));
    let destinations = rules.filter_map(|rule| rule.attrs.get("destination"));
    let destinations = destinations.flat_map(|attr| run.query.iterate(attr.value.as_bstr()));
    let wanted: HashSet<_> = destinations.map(|path| path.as_path().to_path_buf()).collect();
    let is_dropped = |path: &Path, entry: &Copied| entry.provider == provider && !wanted.contains(path);
    let (dropped, mut remover) = (run.effects.ledger.select(is_dropped), Remover::default());
    for (path, entry) in dropped.unwrap_or_default() {
        if let Err(error) = remove(run, job, &mut remover, &path, entry) {
            run.effects
                .report
                .error(format_args!("Cannot remove {}: {error}", path.display()));
            run.record(job, Outcome::Failed);
        }
    }
}

fn remove(run: &mut Run<'_>, job: &Job, remover: &mut Remover, path: &Path, entry: Copied) -> io::Result<()> {
    let place = match Place::of(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => return Ok(()),
        place => place?,
    };
    let state = "is no longer in the list of its rule";
    // The reason for keeping it is given once.
    let rest = match remover.drop_file(run, job, At::of(&place), &entry, state)? {
        Removal::Gone | Removal::Pending => return Ok(()),
        Removal::Managed => Some(entry.without_provider()),
        Removal::Kept(_) => None,
    };
    run.effects.ledger.set(path, rest).map(drop)
}
