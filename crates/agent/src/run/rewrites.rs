//! Notices when a command or a service changes a file that a copy has provided; see [`crate::records::rewrites`].
//!
//! A *step* is one run of a command, or one activation of a service. The action takes a [`BeforeStep`] before it, and passes that back
//! afterwards. The difference shows which files the step has rewritten.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::BString;

use super::Run;
use super::saved_copies::SavedCopies;
use crate::changes::undo::Scope;
use crate::records::rewrites::{Origins, Rewrite, Rewrites, Version, Writer, digest_now};
use crate::reporting::event::program_of;
use crate::reporting::report::Level;
use crate::rules::promise::Job;
use crate::services::Spec;
use dsau_base::sys::clock;
use dsau_policy::{Section, canonify};
use dsau_transfer::state::key_of;

/// What this run knows about rewritten files. It is filled only in the main phase of the host's own policy, and is empty otherwise.
#[derive(Debug, Default)]
pub(crate) struct RewriteState {
    pub known: Rewrites,
    /// This phase may change the record: it is no dry run, and has a state directory.
    is_active: bool,
    /// The copy rules of this run (their names in the ledger) that repair every difference in content.
    /// Other copies may only seed a file with data.
    pub exact_providers: BTreeSet<String>,
    /// The rewritten files that the current copy has left alone.
    pub spared: Vec<PathBuf>,
    /// The rewritten files that copies restore all the same, because their command is about to run again.
    pub due: BTreeSet<PathBuf>,
}

/// The moment before a command or a service runs.
pub(crate) struct BeforeStep {
    /// Nanoseconds since the epoch, by the clock from which files get their time stamps.
    time: i128,
    origins: Origins,
    saved: SavedCopies,
    /// The related copied files that exist before the step. If one of them is missing afterwards, the step has removed it.
    present: BTreeSet<PathBuf>,
}

/// Returns a test for the files whose changes may define one of the classes in `triggers`. For `etc_nginx_changed`, it accepts
/// `/etc/nginx/nginx.conf`. `None` if no trigger is such a `_changed` class.
fn sources_of(triggers: &[BString]) -> Option<impl Fn(&Path) -> bool> {
    let stems: Vec<_> = triggers
        .iter()
        .filter_map(|class| class.strip_suffix(b"_changed"))
        .collect();
    if stems.is_empty() {
        return None;
    }
    Some(move |path: &Path| {
        // The class of a file is made from its path without the leading slash.
        let name = canonify(&path.as_os_str().as_encoded_bytes()[1..]);
        stems.iter().any(|stem| name.starts_with(stem))
    })
}

fn is_watched(spec: &Spec, path: &Path) -> bool {
    spec.watch.iter().any(|top| path.starts_with(top))
}

fn has_changed_since(path: &Path, time: i128) -> bool {
    path.symlink_metadata()
        .is_ok_and(|meta| i128::from(meta.ctime()) * 1_000_000_000 + i128::from(meta.ctime_nsec()) >= time)
}

impl Run<'_> {
    /// Reads the record at the beginning of the main phase.
    pub(crate) fn read_rewrites(&mut self) {
        if self.query.options.applies_revision() {
            let state = &mut self.effects.state;
            state.rewrites.known = Rewrites::read(&self.query.paths.state());
            state.rewrites.is_active = !self.effects.dry && state.writable_store().is_some();
        }
    }

    /// Reads the record again after a revert, whose commands may have added to it.
    pub(crate) fn reread_rewrites(&mut self) {
        let state = &mut self.effects.state;
        let stored = Rewrites::read(&self.query.paths.state());
        if state.rewrites.is_active && stored != state.rewrites.known {
            state.rewrites.known = stored;
            state.trial.note_rewrite();
        }
    }

    /// At the end of a phase, drops the files from the record that are no longer rewritten.
    pub(crate) fn prune_rewrites(&mut self) {
        let state = &mut self.effects.state;
        if state.rewrites.is_active && !state.rewrites.known.is_empty() {
            let digests = state.digests();
            let ledger = &self.effects.ledger;
            let is_copied = |path: &Path| !matches!(ledger.get(path), Ok(None));
            if state.rewrites.known.prune(&digests, is_copied) {
                self.save_rewrites();
            }
        }
    }

    /// Whether the policy still has the rule of a writer.
    pub(crate) fn has_writer(&self, writer: &Writer) -> bool {
        match writer {
            Writer::Service(key) => self.effects.state.services.by_key.contains_key(key),
            Writer::Command { written, .. } => {
                let rules = self.query.rules(Section::ShellCommands);
                rules.iter().any(|rule| key_of(&rule.promiser) == *written)
            }
        }
    }

    /// Notes the state before any step. `is_reached` says which of the known files the step may rewrite again.
    pub(crate) fn before_step(&mut self, is_reached: impl Fn(&Path) -> bool) -> BeforeStep {
        let state = &mut self.effects.state;
        let mut origins = Origins::default();
        if state.rewrites.is_active && !state.rewrites.known.is_empty() {
            let digests = state.digests();
            origins = state.rewrites.known.origins(&digests, is_reached);
        }
        BeforeStep {
            time: clock::last_tick(),
            origins,
            saved: SavedCopies::default(),
            present: BTreeSet::new(),
        }
    }

    /// After any step: records what it has made of the files that were rewritten before.
    pub(crate) fn follow_rewrites(&mut self, before: &BeforeStep) {
        self.journal_rewrites(&before.saved);
        let state = &mut self.effects.state;
        if state.rewrites.is_active && !state.rewrites.known.is_empty() {
            let digests = state.digests();
            if state.rewrites.known.follow(&before.origins, &digests) {
                state.trial.note_rewrite();
                self.save_rewrites();
            }
        }
    }

    /// Whether this run looks for files that its steps rewrite.
    fn tracks_rewrites(&self) -> bool {
        self.effects.state.rewrites.is_active && self.effects.state.trial.revision().is_some()
    }

    /// Notes the state before a command. `triggers` are the classes that have triggered it, if any.
    pub(crate) fn before_command(&mut self, triggers: &[BString]) -> BeforeStep {
        let before = self.before_step(|_| true);
        match sources_of(triggers) {
            Some(is_source) => self.with_copies(before, is_source),
            None => before,
        }
    }

    /// Before a service loads new files.
    pub(crate) fn before_load(&mut self, spec: &Spec, scope: &Scope) -> BeforeStep {
        let before = self.before_step(|path| scope.contains(path));
        self.with_copies(before, |path| is_watched(spec, path))
    }

    /// Adds to `before` the content and the paths of the copied files that pass `is_related`, which the step is likely to rewrite.
    fn with_copies(&self, mut before: BeforeStep, is_related: impl Fn(&Path) -> bool) -> BeforeStep {
        if self.tracks_rewrites() {
            before.saved = self.save_copies(&is_related);
            let copied = self.effects.conflicts.copied_files();
            before.present = copied
                .filter(|path| is_related(path) && path.is_file())
                .chain(before.saved.paths())
                .map(PathBuf::from)
                .collect();
        }
        before
    }

    /// Records the files that a command has rewritten. `triggers` are the classes that have triggered it, if any.
    pub(crate) fn note_command_rewrites(&mut self, before: &BeforeStep, job: &Job, triggers: &[BString]) {
        self.follow_rewrites(before);
        let is_source = sources_of(triggers);
        let found = self.find_rewritten(before, is_source.as_ref().map(|test| test as &dyn Fn(&Path) -> bool));

        let writer = Writer::Command {
            program: program_of(&job.object.to_string()).into(),
            written: key_of(&job.rule.promiser),
        };
        let has_test = job.rule.attrs.get("unless").is_some();
        for (path, version) in &found {
            // If the file is one of the triggers of the command, each repair of it would run the command, which rewrites it again.
            // Only a test with `unless=` breaks that circle.
            let triggers_its_writer = self
                .query
                .changed_classes(path)
                .iter()
                .any(|class| triggers.contains(class));
            let triggers = triggers.iter().map(|class| key_of(class)).collect();
            let rewrite = Rewrite::new(writer.clone(), triggers, triggers_its_writer && !has_test);
            self.effects.state.rewrites.known.note(path, rewrite, version.clone());
        }
        self.report_rewritten(&writer, found);
    }

    /// Records the files that a service has rewritten while it loaded those in `scope`.
    pub(crate) fn note_service_rewrites(&mut self, before: &BeforeStep, spec: &Spec, scope: &Scope) {
        let found = self.find_rewritten(before, Some(&|path| is_watched(spec, path)));

        let writer = Writer::Service(spec.key().into());
        for (path, version) in &found {
            // The repair of a file in `scope` would make the service load and rewrite the file again, so such a rewrite is expected.
            let rewrite = Rewrite::new(writer.clone(), BTreeSet::new(), scope.contains(path));
            self.effects.state.rewrites.known.note(path, rewrite, version.clone());
        }
        self.report_rewritten(&writer, found);
    }

    /// Finds the copied files that a step has changed. The candidates are the files that this run has installed, and the files in the
    /// ledger that pass `related`.
    fn find_rewritten(
        &mut self,
        before: &BeforeStep,
        related: Option<&dyn Fn(&Path) -> bool>,
    ) -> Vec<(PathBuf, Version)> {
        if !self.tracks_rewrites() {
            return Vec::new();
        }

        let mut paths = BTreeSet::from_iter(self.effects.conflicts.copied_files().map(PathBuf::from));
        if let Some(is_related) = related {
            let copies = self
                .effects
                .ledger
                .select(|path, entry| !entry.is_dir && is_related(path));
            paths.extend(copies.into_iter().flatten().map(|(path, _)| path));
        }

        // Keep the files that the step has touched. Those in `origins` were rewritten before, and `follow_rewrites` handles them.
        let is_removed = |path: &PathBuf| before.present.contains(path) && !path.exists();
        paths.retain(|path| (has_changed_since(path, before.time) || is_removed(path)) && !before.origins.has(path));

        let mut found = Vec::new();
        for path in paths {
            if let Some(delivered) = self.delivered_digest(&path)
                && let Some(rewritten) = digest_now(&path, &self.effects.state.digests())
                && rewritten != delivered
            {
                found.push((path, Version { delivered, rewritten }));
            }
        }
        found
    }

    /// The digest of the content that a copy has installed at `path` in this run, or has found to be current. In doubt the result is
    /// `None`, because a record with a wrong digest would make later copies leave an outdated file in place.
    fn delivered_digest(&self, path: &Path) -> Option<String> {
        let entry = self.effects.ledger.get(path).ok()??;
        let observed = self.effects.ledger.observed.borrow();
        let services = &self.effects.state.services;

        // The file may differ from the ledger if its copy has not run or any copy has failed, if a service has reverted it for good,
        // or if another rule has edited it.
        let has_run = observed.providers.contains(&entry.provider) && observed.failed.is_empty();
        let is_rejected = services.has_reverted_below(path) && !services.may_revert(path);
        if !has_run || is_rejected || self.effects.conflicts.is_edited(path) {
            return None;
        }
        entry.newest().map(String::from)
    }

    fn report_rewritten(&mut self, writer: &Writer, found: Vec<(PathBuf, Version)>) {
        if found.is_empty() {
            return;
        }
        for (path, _) in found {
            let text = format_args!("{} was rewritten by {writer}", path.display());
            self.effects.report.say(Level::Verbose, text);
            self.effects.state.found.rewritten.insert(path);
        }
        self.effects.state.trial.note_rewrite();
        self.save_rewrites();
    }

    fn save_rewrites(&mut self) {
        if let Err(error) = self.effects.state.rewrites.known.save(&self.query.paths.state()) {
            let text = format_args!("Cannot record the rewritten files: {error}");
            self.effects.report.error(text);
        }
    }
}
