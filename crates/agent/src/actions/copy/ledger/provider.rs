//! Records in the ledger which paths one copy provides, so that their files can be removed when it stops providing them. The ledger
//! calls such a copy a provider, and knows it by a name that stays the same from run to run.

use std::io;

use crate::actions::adoption;
use crate::actions::copy::context::CopyContext;
use crate::actions::copy::source::class_paths;
use crate::actions::copy::source::items::{Item, Items};
use crate::records::ledger::{Copied, OF_ELEMENTS, provider_of};
use crate::{BytesPath, Job, Run};
use dsau_policy::{Phase, Rule};
use dsau_transfer::fsx::{Kind, Revision};
use dsau_transfer::state::key_of;

/// A copy as the ledger knows it.
pub struct Provider {
    pub name: String,
    /// The ID of the revision that it copies from. Without a revision, the only files that are ever removed are those made for the
    /// elements of a list (see `elements`).
    pub revision: Option<String>,
    /// An earlier run has dealt with this revision, and has left nothing to record or remove.
    pub is_current: bool,
}

/// The name of the provider for a rule that is repeated for each element of a list. All elements share it.
pub fn name_of_set(rule: &Rule) -> Option<String> {
    let set = rule.origin.as_ref()?.set.as_ref()?;
    Some(provider_of(&[set]) + OF_ELEMENTS)
}

/// The name of the provider for a job. A copy of class directories is named after its source and destination. Others are named
/// after their list or their destination alone, so that a change of the source does not make the old files count as former ones.
pub fn name_of(job: &Job, is_class_dirs: bool) -> String {
    if is_class_dirs {
        return provider_of(&[&job.object, &job.other]);
    }
    match name_of_set(&job.rule) {
        // The name of the list is used for single files. A tree (`recurse=`) with a destination is named after that destination.
        Some(name) if job.other.is_empty() || job.rule.attrs.get("recurse").is_none() => name,
        _ => provider_of(&[&job.other]),
    }
}

impl Provider {
    pub fn of(run: &Run<'_>, job: &Job, is_class_dirs: bool, revision: Option<&Revision>) -> Provider {
        // A copy is tracked only if something would later remove its files. Class directories do that themselves. Other copies rely on
        // the sweep of `actions/former`, which sees only the rules of the main phase of the host's own policy.
        let is_searched =
            run.query.phase == Phase::Main && !run.query.options.is_named() && run.query.options.method.is_none();
        let is_tracked = (is_class_dirs || is_searched) && run.effects.state.store().is_some();
        let revision = if is_tracked { revision } else { None };

        let name = name_of(job, is_class_dirs);
        let is_current = |revision: &Revision| run.effects.ledger.progress().of(&revision.id).is_current(&name);
        Provider {
            is_current: revision.is_some_and(is_current) && !run.effects.state.trial.is_due(),
            revision: revision.map(|revision| revision.id.clone()),
            name,
        }
    }

    /// Records the items of a copy, before they are installed. `has_work` says whether any file is about to be installed.
    pub fn record(&self, run: &Run<'_>, copy: &CopyContext<'_>, items: &Items, has_work: bool) -> io::Result<()> {
        let ledger = &run.effects.ledger;
        let created = copy.created.borrow();
        let refused = copy.refused.borrow();
        let is_class_dirs = copy.options.is_class_dirs();
        let is_of_list = self.name.ends_with(OF_ELEMENTS);
        let owns_entries = self.revision.is_some() || is_class_dirs || is_of_list;
        let has_nothing_new = self.is_current && !has_work && created.is_empty();
        if copy.options.warn || run.effects.state.store().is_none() || has_nothing_new {
            return Ok(());
        }
        // A copy that makes no entries of its own can still take over existing ones, if it is an ordinary rule of the main phase.
        let may_take_over =
            || !copy.options.is_beside_policy() && run.query.phase == Phase::Main && ledger.dir().exists();
        if !owns_entries && !may_take_over() {
            return Ok(());
        }

        let from = if is_class_dirs {
            key_of(class_paths::name(copy.job.path(), &copy.roots[0]))
        } else {
            String::new()
        };
        let is_recorded = |item: &Item<'_>| {
            // What a followed link leads to lies outside of the class directory.
            let is_outside_class_dir = is_class_dirs && item.root != 0;
            let is_top_directory = item.rel.is_empty() && item.entry.kind == Kind::Dir;
            let is_refused = || refused.iter().any(|top| item.rel.as_path().starts_with(top.as_path()));
            !is_outside_class_dir && !is_top_directory && !is_refused()
        };

        if self.revision.is_some() {
            ledger.observed.borrow_mut().provided.reserve(items.len());
        }

        let adopted = adoption::declared(&run.query);
        let mut has_changed = false;
        for item in items.iter().filter(is_recorded) {
            let path = copy.target_path(item.rel);
            let is_new = copy.is_created(&item);
            let is_as_recorded = |old: &Copied| {
                old.provider == self.name
                    && old.from == from
                    && !old.is_dir
                    && old.is_adopted == adopted.adopts(&path, old.is_adopted)
                    && old.is_member == item.is_member()
                    && item.entry.digest.is_some_and(|digest| old.is_newest(&digest))
            };
            // Most files of a new revision are those of the one before, and their entries need no change.
            if self.revision.is_some()
                && item.entry.kind == Kind::File
                && !is_new
                && ledger.has(&path, is_as_recorded)?
            {
                ledger.observed.borrow_mut().provided.insert(path);
                continue;
            }

            let old = ledger.get(&path)?;
            // The ledger knows a file by its content and a link by its target. A directory that the host had before gets no entry.
            let digest = match item.entry.kind {
                Kind::File => item.entry.digest,
                Kind::Link => Some(*blake3::hash(&copy.link_target(&item)).as_bytes()),
                Kind::Dir if is_new || old.is_some() || item.is_member() => None,
                _ => continue,
            };

            // With a revision, every item gets an entry. Without a revision, only two kinds do: the file for an element of a list, so
            // that it can be removed with its element, and a link of a class directory, so that it can be told from the links of the
            // host.
            let needs_entry = self.revision.is_some()
                || (is_of_list && item.rel.is_empty())
                || (is_class_dirs && item.entry.kind == Kind::Link);
            // An existing entry passes to this copy, so that its old provider does not remove the file.
            let takes_over = old
                .as_ref()
                .is_some_and(|old| is_class_dirs || old.provider.ends_with(OF_ELEMENTS));
            if needs_entry || takes_over {
                if old.is_none() && !is_new && item.entry.kind == Kind::File && !item.is_member() {
                    ledger.observed.borrow_mut().first_provided.insert(path.clone());
                }

                let mut entry = old.unwrap_or_default();
                let is_same_content = digest.is_some_and(|digest| entry.is_newest(&digest));
                let is_adopted = item.entry.kind != Kind::Dir && adopted.adopts(&path, entry.is_adopted);
                if is_adopted && !entry.is_adopted && !is_new {
                    adoption::begin(run, &path, &entry)?;
                }
                entry.is_adopted = is_adopted;
                entry.provider = self.name.clone();
                entry.from = from.clone();
                entry.note(is_new, digest);
                entry.is_dir = item.entry.kind == Kind::Dir;
                entry.is_member = item.is_member();
                has_changed |= ledger.set(&path, Some(entry))?;
                let mut observed = ledger.observed.borrow_mut();
                if !is_same_content {
                    observed.updated.insert(path.clone());
                }
                if is_new {
                    observed.created.push(path.clone());
                }
                observed.provided.insert(path);
            }
        }

        // Note that this copy is finished with the revision. A copy of class directories is not finished yet: `dropped` notes that,
        // after it has removed the files that the source has lost.
        if let Some(revision) = self.revision.as_ref()
            && !is_class_dirs
        {
            ledger.progress().of(revision).set_settled(&self.name, true);
        }

        // The entries of class directories and lists are saved before their files are installed. Those of other copies can wait: if a
        // crash loses one, its file is later listed instead of removed.
        let changes_files = has_work || !created.is_empty();
        let is_saved_early = is_class_dirs || is_of_list;
        if has_changed && changes_files && is_saved_early && !run.effects.dry {
            // A failure to save stops the copy only in a trial. Otherwise the end of the phase tries again, and reports an error.
            let saved = ledger.save_entries();
            if run.effects.state.trial.is_on_trial() {
                saved?;
            }
        }
        Ok(())
    }
}
