//! Keeps a run from repeating the changes that a service has rejected. Such a change is *held*: it is not made. If the run turns out to
//! want other changes than the rejected ones, the held promises are *released* and run again. `rejection` has the stored form.
//!
//! An [`Intent`] is what a promise is about to do to a path. The *baseline* is a digest of the rules and the watched files at the time of
//! the rejection.

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};

use bstr::ByteVec;

use super::rejection::{Intent, Rejection, baseline, has_below, key_of_path};
use super::watch::{Watch, Watches};
use crate::services::decisions::failure::Failure;
use crate::services::decisions::round::PromiseId;
use crate::services::decisions::spec::Spec;

impl Watch {
    /// Notes the digest of the rules that methods have for the service. If it differs from the last one of this run, the rejection no
    /// longer holds changes back.
    pub fn note_methods(&mut self, digest: String) {
        self.hold.is_active &= self.hold.methods.as_ref().is_none_or(|old| *old == digest);
        self.hold.methods = Some(digest);
    }

    /// Tells the methods that this policy calls, through the shared journal, whether a rejection is in effect. If so, their changes may
    /// be the rejected ones.
    pub fn warn_methods(&self) {
        if !self.belongs_to_caller() {
            self.journal.set_contested(self.hold.is_active);
        }
    }

    /// Lets the rejection take effect in this run, unless the rules or the watched files have changed since. Does nothing once
    /// a change has been made or held.
    pub fn hold_rejected(&mut self, spec: &Spec, rules: impl FnOnce() -> String) {
        if !self.journal.is_touched() && !self.has_held() {
            let rejection = self.record.rejection.as_ref();
            self.hold.is_active = rejection
                .is_some_and(|rejection| rejection.baseline == baseline(spec, &rejection.environment, &rules()));
        }
    }

    /// Decides whether this service holds back a change of `path`, and notes it if so. `intent` is `None` for a promise that changes
    /// nothing, but needs the object.
    fn hold(&mut self, path: &str, intent: Option<Intent<'_>>, promises: &[PromiseId]) -> bool {
        let Some(rejection) = &self.record.rejection else {
            return false;
        };
        if !self.hold.is_active {
            return false;
        }

        // A change is held if it is a rejected one and the run has wanted nothing new so far, or if it depends on a change that is held.
        let is_rejected = intent.is_some_and(|intent| rejection.has_intent(path, &intent.text()));
        let repeats_rejection = is_rejected && !self.hold.held.has_new_change;
        if !repeats_rejection && !self.hold.held.blocks(path) {
            return false;
        }

        let is_rejected_path = rejection.files.contains_key(path);
        // A copy or a link may bring something new although the rules are the same, so its intent is compared. Other intents follow from
        // the rules, which the baseline covers, so they are new only on a new path.
        self.hold.held.has_new_change |= match intent {
            Some(Intent::Copy(..) | Intent::Link(_)) => !is_rejected,
            Some(_) => !is_rejected_path,
            None => false,
        };
        if is_rejected_path {
            // Later promises do not find the object that they expect, unless only its mode or owner is held.
            let blocks_later_promises = !matches!(intent, Some(Intent::Perms(_)));
            *self.hold.held.paths.entry(path.into()).or_default() |= blocks_later_promises;
        }
        self.hold.held.promises.extend(promises);
        true
    }

    /// Whether the changes of this run, made or held, are the rejected ones.
    pub fn repeats_rejection(&self, changed: &BTreeSet<PathBuf>, unchecked: &HashSet<String>) -> bool {
        let Some(rejection) = &self.record.rejection else {
            return false;
        };
        // If a promise behind the rejected changes was skipped or has failed, this run cannot tell whether it wants them.
        let is_incomplete = rejection.causes.iter().any(|cause| unchecked.contains(cause));
        // The hold is inactive, because the rules or the files have changed, so any change gets a try. The rejection stands only if this
        // run has changed nothing and has not checked all the promises behind it.
        if !self.hold.is_active {
            return changed.is_empty() && is_incomplete;
        }
        // The run wants, or has made, a change that is not among the rejected ones.
        if self.hold.held.has_new_change || !changed.iter().all(|path| rejection.has_state(path)) {
            return false;
        }
        // It wants nothing else. It repeats the rejection if it wants all of the rejected changes, or cannot tell.
        let has_any_change = self.has_held() || !changed.is_empty();
        is_incomplete || (has_any_change && rejection.missed(changed, &self.hold.held).is_empty())
    }

    pub fn has_held(&self) -> bool {
        !self.hold.held.paths.is_empty()
    }
}

impl Watches {
    fn rejections(&self) -> impl Iterator<Item = &Rejection> {
        self.by_key.values().filter_map(|watch| watch.record.rejection.as_ref())
    }

    pub fn has_rejections(&self) -> bool {
        self.rejections().any(|rejection| !rejection.files.is_empty())
    }

    /// Whether a file that a service has rejected and reverted is at or below `top`. The times of such a file say nothing about its
    /// content, so callers must not go by them.
    pub fn has_reverted_below(&self, top: &Path) -> bool {
        let top = key_of_path(top);
        self.rejections()
            .any(|Rejection { files, .. }| files.contains_key(&top) || has_below(files, top.trim_end_matches('/')))
    }

    /// Whether `promises` must leave a path alone, because a service has rejected this change or a change that it depends on. `intent` is
    /// `None` for a promise that only needs the object; it is held only in the second case. The intent of a change that goes ahead is
    /// noted, for a rejection later in this run.
    pub fn hold(&mut self, path: &Path, intent: Option<Intent<'_>>, promises: &[PromiseId]) -> bool {
        let path = key_of_path(path);
        let mut is_held = false;
        for watch in self.by_key.values_mut() {
            is_held |= watch.hold(&path, intent, promises);
        }
        if let Some(intent) = intent
            && !is_held
        {
            let stated = self.stated.entry(path).or_default();
            stated.intents.insert(intent.text());
            stated.promises.extend(promises);
        }
        is_held
    }

    /// Notes that a path changes only because another one has. While that other change is held, no promise will ask for this one.
    pub fn note_consequence(&mut self, path: &Path) {
        self.stated.entry(key_of_path(path)).or_default().is_consequence = true;
    }

    /// Announces a change of `path`, before its directory `dir` is created. If the directory was rejected but this change is new, the
    /// directory is not held, so that the change can be made at its place in the action sequence.
    pub fn announce_below(&mut self, dir: &Path, path: &Path, intent: Intent<'_>) {
        let dir = key_of_path(dir);
        let path = key_of_path(path);
        let intent = intent.text();
        for watch in self.by_key.values_mut().filter(|watch| watch.hold.is_active) {
            let is_new = |old: &Rejection| old.files.contains_key(&dir) && !old.has_intent(&path, &intent);
            watch.hold.held.has_new_change |= watch.record.rejection.as_ref().is_some_and(is_new);
        }
    }

    /// Whether a change below a directory is held.
    pub fn has_held_below(&self, dir: &Path) -> bool {
        let dir = key_of_path(dir);
        self.by_key.values().any(|watch| watch.hold.held.has_below(&dir))
    }

    /// A promise reads a file or a tree. If a change there is held and then released, it runs again.
    pub fn note_reader(&mut self, top: &Path, promise: PromiseId) {
        for watch in self.by_key.values_mut().filter(|watch| watch.has_held()) {
            let top = key_of_path(top);
            if watch.hold.held.has_below(&top) || watch.hold.held.blocks(&top) {
                watch.hold.held.readers.insert(promise);
            }
        }
    }

    /// Whether a change of the promise is held.
    pub fn is_held(&self, promise: PromiseId) -> bool {
        self.by_key
            .values()
            .any(|watch| watch.hold.held.promises.contains(&promise))
    }

    /// Whether the rejection of `watch` has lost its reason. Its change was reverted only because another service had rejected a file
    /// that both watch, and that service no longer holds such a file back.
    fn has_lost_cause(&self, watch: &Watch) -> bool {
        let Some(Rejection {
            failure: Failure::Aborted(other),
            ..
        }) = &watch.record.rejection
        else {
            return false;
        };
        self.by_key
            .get(other)
            .is_none_or(|other| self.withheld(other, watch).is_empty())
    }

    /// The watched paths of `sharer` whose change `holder` has rejected in an earlier run, and still rejects.
    pub fn withheld(&self, holder: &Watch, sharer: &Watch) -> Vec<PathBuf> {
        let Some(rejection) = &holder.record.rejection else {
            return Vec::new();
        };
        if !holder.hold.is_active || !holder.repeats_rejection(&holder.journal.touched(), &self.unchecked) {
            return Vec::new();
        }
        rejection
            .files
            .keys()
            .map(|key| Vec::unescape_bytes(key).into_path_buf_lossy())
            .filter(|path| sharer.journal.scope().contains(path) && !rejection.has_state(path))
            .collect()
    }

    /// The promises that were held although the changes for their service differ from the rejected ones. They must run again,
    /// so that the service is tried with all its new files.
    pub fn release(&mut self, is_dry: bool) -> Vec<PromiseId> {
        let mut promises = Vec::new();
        let freed: BTreeSet<_> = self
            .by_key
            .iter()
            .filter(|(_, watch)| self.has_lost_cause(watch))
            .map(|(key, _)| key.clone())
            .collect();
        for (key, watch) in self.by_key.iter_mut().filter(|(_, watch)| watch.has_held()) {
            let changed = if is_dry {
                watch.journal.touched()
            } else {
                watch.journal.changed().unwrap_or_default()
            };
            if freed.contains(key) || !watch.repeats_rejection(&changed, &self.unchecked) {
                watch.hold.is_active = false;
                let held = std::mem::take(&mut watch.hold.held);
                if let Some(rejection) = &watch.record.rejection {
                    watch.hold.missed = rejection.missed(&changed, &held);
                }
                promises.extend(&held.promises | &held.readers);
            }
        }
        promises
    }
}
