//! Freezes the tree of a push with staging, has it checked, and fetches its downloads.

use std::collections::BTreeSet;
use std::path::Path;

use bstr::BString;

use super::passed_check::CheckInput;
use super::site::Checked;
use super::{Kind, Operator, Pace, Prepared, PushError, Replaced, Request, Source};
use crate::Master;
use crate::history::{Retention, TreeState, path_of};
use crate::staging::{Staging, StagingError};
use dsau_policy::role_paths::ROLES;

impl Prepared<'_> {
    /// Returns the stored tree of the source, and how it has passed. If it is refused, the new contents are removed.
    pub(super) fn freeze_checked(
        &self,
        staging: &Staging<'_>,
        source: &mut Source,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(TreeState, Checked), PushError> {
        let log = self.master.push_log().map_err(|error| source.failure(error))?;
        let mark = log.contents.mark();
        let stored = source.store(&log).map_err(|error| source.failure(error))?;
        let is_in_place = stored.is_none();
        let mut frozen = stored
            .map_or_else(|| log.freeze(Retention::Revision), Ok)
            .map_err(StagingError::Freeze)?;
        let newest = log.newest().map_err(PushError::History)?;

        // The check is skipped if the last one still holds. A rollback is checked less strictly, so its check is never remembered.
        let revisions: BTreeSet<_> = request
            .hosts
            .iter()
            .map(|host| staging.targets().revision_of(host).number)
            .collect();
        let replaced = revisions.into_iter().map(|number| log.tree_or_empty(number));
        let replaced = Vec::from_iter(replaced);
        drop(log);

        let discard = |_: &PushError| {
            if let Ok(log) = self.master.push_log() {
                log.contents.remove_since(mark);
            }
        };
        super::command_secrets::add(staging, &mut frozen, source, request, operator).inspect_err(discard)?;
        let input =
            (request.kind == Kind::Push).then(|| CheckInput::new(&frozen, request.managed, replaced.into_iter()));

        let passed = input.as_ref().and_then(|input| input.passed(self.master, &newest));
        let has_passed_before = passed.is_some();
        let checked = match passed {
            Some(closed) => request
                .check_access(source, operator)
                .map(|()| Checked::Earlier(source.dir().into(), closed)),
            None => {
                let replaced = Replaced::by_staged_push(staging, source, &frozen, request);
                request.check(
                    self.master,
                    source,
                    replaced.as_ref(),
                    &harmless_files(&frozen, self.master),
                    operator,
                )
            }
        };
        let checked = checked.inspect_err(discard)?;

        // The working tree is checked in place, where somebody may be editing it. So what the check has read must still equal the frozen
        // tree: the policy, the roles if there are any, and the values unless the full check was skipped.
        let is_edited = |dir: &str| is_in_place && differs_on_disk(&frozen, source.dir(), dir);
        if is_edited("inputs")
            || (!frozen.roles().is_empty() && is_edited(ROLES))
            || (!has_passed_before && is_edited("values"))
        {
            return Err(PushError::PolicyChanged);
        }

        super::fetch::downloads(staging, std::slice::from_ref(&frozen), request, operator).inspect_err(discard)?;

        // Remember the check for the next push, if it has passed before, or has now found nothing in a tree that nobody has edited.
        let whole_tree = "";
        let is_conclusive = matches!(
            checked,
            Checked::Now {
                is_conclusive: true,
                ..
            }
        );
        if request.pace != Pace::Preview
            && let Some(input) = input
            && (has_passed_before || (is_conclusive && !is_edited(whole_tree)))
            && let Some(closed) = checked.closed_by_rules()
        {
            // Without this record, the next push only takes longer.
            let _ = input.remember(self.master, closed);
        }
        Ok((frozen, checked))
    }
}

/// The files whose contents were found harmless while this push stored them.
fn harmless_files(frozen: &TreeState, master: &Master) -> Vec<BString> {
    let harmless = master.contents().harmless;
    frozen
        .objects
        .iter()
        .filter(|(_, object)| harmless.contains(&object.digest))
        .map(|(key, _)| path_of(key))
        .collect()
}

/// Whether the directory `dir` below `top` differs from the same part of `frozen`. An empty `dir` means the whole tree.
fn differs_on_disk(frozen: &TreeState, top: &Path, dir: &str) -> bool {
    let part = if dir.is_empty() {
        frozen.clone()
    } else {
        frozen.below(dir)
    };
    let part = part.without_command_secrets();
    let on_disk = TreeState::read(&top.join(dir), &part).unwrap_or_default();
    !on_disk.changes(&part).is_empty()
}
