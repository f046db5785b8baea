//! Turns the events and findings of a run into the changes, failures and sources of its report.
//!
//! A *promise* is a rule applied to one object. The agent first sends the *findings* of a promise (its changes and failures) and the
//! *listings* of what a copy has read, and then one event that ends the promise. The fields `open_*` hold them until that event.
//!
//! A promise that was checked recently is skipped because of its *lock*. The report then repeats its results from an earlier run.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use super::results::Results;
use dsau_agent::PromiseOutcome;
use dsau_agent::event::{ActionFinding, PolicyFault, PromiseEvent, What, program_of};
use dsau_agent::report::Listing;
use dsau_agent::report::PolicyFile;
use dsau_master::fleet::{PolicyCopy, PromiseNote, ReportedRevision, RunReport, SourceDigest, file_digest};
use dsau_policy::Phase;

#[derive(Clone, Default)]
pub(super) struct Notes {
    pub report: RunReport,
    /// The results that earlier runs have stored.
    pub earlier: Results,
    /// The results of this run.
    results: Results,
    /// The names of the promises that this run has *met*: checked, or skipped because of their locks. Dry promises do not count.
    met: HashSet<String>,
    /// The promises in `met` that were not checked, and only repeat their earlier results.
    repeated: HashSet<String>,
    /// A result differs from the earlier one, and has not been stored yet.
    pub has_news: bool,
    /// Promises of the update phase that a dry run would repair.
    pub policy_updates: u64,
    inputs: PathBuf,
    /// The actions that have described a change in a finding. For any other action, a repaired promise is itself listed as the change.
    described: HashSet<&'static str>,
    /// Failures and listings whose promise has not ended yet.
    open_failures: Vec<PromiseNote>,
    open_sources: Vec<SourceDigest>,
    open_revision: Option<ReportedRevision>,
    /// The revisions of the copies that their locks skipped.
    locked_revisions: Vec<ReportedRevision>,
    /// The rules that write into the inputs directory.
    policy_copies: Vec<PolicyCopy>,
}

/// The object that a promise acts on. Usually that is the subject of its rule, the "promiser". But the promiser of a copy is its
/// source, so the object of a copy is the destination, which the event has in `other`.
fn object_of(promise: &PromiseEvent) -> &str {
    match &promise.other.other {
        Some(destination) if promise.action == "copy" => destination,
        _ => promise.promiser.promiser.as_deref().unwrap_or_default(),
    }
}

/// The name of a promise without its lock. Releases up to 0.3 stored results under it, and only the rule can complete it.
fn former_name(promise: &PromiseEvent) -> String {
    let promiser = promise.promiser.promiser.as_deref().unwrap_or_default();
    let other = promise.other.other.as_deref().unwrap_or_default();
    format!("{} {} {promiser} {other}", promise.phase, promise.action)
}

/// The name under which a result is stored. Two promises have the same name if they have the same lock.
fn promise_name(promise: &PromiseEvent) -> String {
    format!("{} lock={}", former_name(promise), file_digest(promise.key.as_bytes()))
}

/// A name that is the same for all promises of a rule, whatever its place and the values of its variables.
fn rule_name(promise: &PromiseEvent) -> String {
    let parts = [promise.phase, promise.action, &promise.class, &promise.written];
    file_digest(parts.join("\0").as_bytes())
}

impl Notes {
    pub fn new(inputs: PathBuf) -> Notes {
        Notes {
            inputs,
            ..Notes::default()
        }
    }

    pub fn finding(&mut self, finding: &ActionFinding) {
        let inputs = &self.inputs;
        let note = |text: &str, output: &[String]| {
            let rule = match &finding.rule {
                Some((file, line)) if !finding.action.is_empty() => place(inputs, file, *line),
                _ => String::new(),
            };
            let promise = format!("{} {}", finding.action, finding.object);
            let note = PromiseNote::new(rule, promise.trim_start(), text);
            note.about(&finding.object, text, output.to_vec())
        };

        match &finding.what {
            // The report names a new policy by its ID.
            What::Change(_) if finding.in_update_phase => {}
            What::Change(change) => {
                self.described.insert(finding.action);
                self.report.add_change(|| PromiseNote {
                    kind: change.kind.name().into(),
                    ..note(&change.to_string(), &[])
                });
            }
            What::Failure { cause, output } => self.open_failures.push(note(cause, output)),
            What::AwaitsOwner(why) => {
                self.report.awaits_owner = Some(format!("the change of service {} is not final: {why}", finding.object))
            }
            What::Owed(what) => self.report.add_owed(PromiseNote {
                rule: String::new(),
                ..note(what, &[])
            }),
        }
    }

    /// Notes what the current copy reads: a revision by its number, or other files by a digest of their list.
    pub fn listing(&mut self, listing: &Listing<'_>) {
        if let Some(revision) = listing.revision {
            let number = revision.number;
            let id = revision.id.clone();
            self.open_revision = Some(ReportedRevision { number, id });
            return;
        }

        let classes: Option<Vec<String>> = listing
            .classes
            .map(|classes| classes.iter().map(ToString::to_string).collect());
        let source = SourceDigest::of(listing.root, listing.select, listing.entries.iter(), classes.as_deref());
        // After a lost connection a copy lists its source again.
        self.open_sources.retain(|known| known.selection != source.selection);
        self.open_sources.push(source);
        self.report.classes.extend(classes.into_iter().flatten());
    }

    pub fn fault(&mut self, fault: &PolicyFault) {
        let rule = place(&self.inputs, &fault.file, fault.line);
        self.report.add_failure(PromiseNote::new(rule, "", &fault.message));
    }

    pub fn policy_files(&mut self, phase: Phase, files: &[PolicyFile]) {
        if phase == Phase::Update {
            self.report.files.clear();
        }
        for (path, content) in files {
            if let Ok(name) = path.strip_prefix(&self.inputs) {
                self.report
                    .add_file(name.to_string_lossy().into_owned(), content.as_deref());
            }
        }
    }

    /// Notes a rule that writes into the inputs directory, so that the master knows where a policy file comes from.
    fn note_policy_copy(&mut self, promise: &PromiseEvent) {
        let source = match promise.action {
            "copy" => promise.promiser.promiser.as_deref().unwrap_or_default(),
            "editfiles" | "links" => "",
            _ => return,
        };
        let dest = Path::new(object_of(promise));
        // The destination is noted relative to the inputs directory.
        let (source, dest) = match (dest.strip_prefix(&self.inputs), self.inputs.strip_prefix(dest)) {
            // The rule writes into the inputs directory.
            (Ok(below), _) => (source.into(), below),
            // The rule copies a tree that contains the inputs directory.
            (_, Ok(rest)) if promise.phase == "update" && !source.is_empty() => {
                (Path::new(source).join(rest), Path::new(""))
            }
            _ => return,
        };
        let copy = PolicyCopy {
            source: source.to_string_lossy().into_owned(),
            dest: dest.to_string_lossy().into_owned(),
        };
        if !self.policy_copies.contains(&copy) {
            self.policy_copies.push(copy);
        }
    }

    /// Takes the event that ends a promise.
    pub fn promise(&mut self, promise: &PromiseEvent) {
        self.note_policy_copy(promise);
        let name = promise_name(promise);
        // A checked promise has new results. A locked one repeats its earlier results, once in a run.
        if !promise.locked {
            self.checked(promise, &name);
        } else if !self.met.contains(&name) {
            self.keep_earlier(&name, &former_name(promise));
            self.repeated.insert(name.clone());
        }
        // A promise that was skipped before it began, or only previewed, leaves its lock as it was, so its stored results must stay too.
        if !promise.is_passed_over && !promise.dry {
            self.has_news |= !self.results.agrees(&self.earlier, &name);
            self.met.extend([name, former_name(promise)]);
        }
    }

    /// Takes the sources, changes and failures of a promise that no lock has skipped.
    fn checked(&mut self, promise: &PromiseEvent, name: &str) {
        if !self.open_sources.is_empty() {
            let known = self.results.sources.entry(name.into()).or_default();
            known.append(&mut self.open_sources);
        }
        if let Some(revision) = self.open_revision.take() {
            self.results.revisions.insert(name.into(), revision);
        }

        // A promise may cover many objects. If one of them fails, the outcome is a failure, although others may have been changed.
        let has_changed =
            promise.outcome == PromiseOutcome::Repaired || promise.objects.is_some_and(|objects| objects.repaired > 0);
        self.report.unapplied |= promise.dry && has_changed;
        // The update phase fetches the policy, which is not listed as a change. In the main phase, a promise is listed as one change
        // unless its action has already described the changes in findings.
        if promise.phase == "update" {
            if promise.dry && promise.outcome == PromiseOutcome::Repaired {
                self.policy_updates += 1;
            }
        } else if has_changed && !self.described.contains(promise.action) {
            let object = match promise.action {
                "shellcommands" => program_of(object_of(promise)),
                _ => object_of(promise),
            };
            let rule = place(&self.inputs, &promise.file, promise.line);
            let note = PromiseNote::new(rule, format!("{} {object}", promise.action), "");
            self.report.add_change(|| note);
        }

        if promise.outcome == PromiseOutcome::Failed {
            self.failure(promise, name);
        }
    }

    /// Makes the note of a failed promise from its event and from the failures that its action has reported.
    fn failure(&mut self, promise: &PromiseEvent, name: &str) {
        let why = promise.why.as_deref().unwrap_or("no reason was given");
        let rule = place(&self.inputs, &promise.file, promise.line);
        let object = object_of(promise);
        let mut note = PromiseNote::new(rule, format!("{} {object}", promise.action), why);
        let open = &mut self.open_failures;
        let notes_of_rule: Vec<_> = open.iter().filter(|found| found.rule == note.rule).collect();

        // If several things have failed, the note lists their errors. A recursive edit counts as one object however many files fail,
        // so there only the number of errors shows it.
        let further_objects = promise.objects.map_or(0, |objects| objects.failed.saturating_sub(1));
        let has_unnoted_errors = notes_of_rule.is_empty() && promise.errors.len() > 1;
        if further_objects > 0 || has_unnoted_errors {
            // An error that has a note of its own is left out, because it may quote a program's output.
            let has_note = |error: &str| notes_of_rule.iter().any(|found| mentions(error, &found.object));
            note = note.with_errors(promise.errors.iter().filter(|error| !has_note(error)), further_objects);
        }

        // The note takes its details from one open failure: that of the same object, or else the first of the same rule. The other
        // failures of the rule are stored with it.
        let of_object = open.iter().position(|found| found.object == object);
        if let Some(index) = of_object.or_else(|| open.iter().position(|found| found.rule == note.rule)) {
            let found = open.remove(index);
            note = note.about(found.object, found.cause, found.output);
        }
        for found in open.iter().filter(|found| found.rule == note.rule) {
            self.results.add_further_failure(name, found);
        }
        self.results.failures.insert(name.into(), note.clone());
        self.results.rules.insert(name.into(), rule_name(promise));
        self.report.add_failure(note);
    }

    /// Repeats the stored results of a promise that was not checked. `former` is its [`former_name`].
    fn keep_earlier(&mut self, name: &str, former: &str) {
        let stored_name = if self.earlier.has(name) { name } else { former };
        if let Some(note) = self.earlier.failures.get(stored_name) {
            self.results.failures.insert(name.into(), note.clone());
            self.report.add_owed(note.clone());
        }
        for (_, note) in self
            .earlier
            .further_failures
            .iter()
            .filter(|(promise, _)| promise == stored_name)
        {
            if self.results.add_further_failure(name, note) {
                self.report.add_owed(note.clone());
            }
        }

        if let Some(revision) = self.earlier.revisions.get(stored_name) {
            self.results.revisions.insert(name.into(), revision.clone());
            if !self.locked_revisions.contains(revision) {
                self.locked_revisions.push(revision.clone());
            }
        }

        if let Some(sources) = self.earlier.sources.get(stored_name) {
            if sources.iter().any(|source| source.class_dirs) {
                self.report.classes.extend(self.earlier.classes.iter().cloned());
            }
            self.results.sources.insert(name.into(), sources.clone());
        }
    }

    /// `off` are the actions that an option has switched off, such as `copy` with `-k`. Their promises repeat their earlier results.
    pub fn keep_actions(&mut self, off: &[&str]) {
        for name in self.earlier.of_actions(off) {
            self.repeat(name);
        }
    }

    /// Notes a promise that did not run, because it needs a class that another promise defines, such as a command that follows a copy.
    ///
    /// `is_locked`: the other promise was skipped by its lock, so nothing new is known, and an earlier failure is repeated. Otherwise
    /// the other promise was checked and did not define the class, so the failure no longer matters.
    pub fn dependent(&mut self, promise: &PromiseEvent, is_locked: bool) {
        for name in self.earlier.failures_of(&promise_name(promise), &rule_name(promise)) {
            if is_locked {
                self.repeat(name);
            } else if !self.met.contains(&name) {
                self.has_news |= self.results.unneeded.insert(name);
            }
        }
    }

    /// Repeats the earlier results of a promise, unless this run has already met it.
    fn repeat(&mut self, name: String) {
        if self.met.insert(name.clone()) {
            self.keep_earlier(&name, &name);
            self.repeated.insert(name);
        }
    }

    /// Keeps the repeated results from being stored. To be called when another run has stored results, which may be newer.
    pub fn forget_repeated(&mut self) {
        for name in self.repeated.drain() {
            self.met.remove(&name);
        }
    }

    /// See [`Results::over`].
    pub fn results_over(&self, stored: &Results, is_whole_run: bool) -> Results {
        self.results.over(stored, &self.met, is_whole_run)
    }

    /// Completes the report at the end of the run.
    pub fn finish(&mut self) {
        for note in std::mem::take(&mut self.open_failures) {
            self.report.add_failure(note);
        }

        let report = &mut self.report;
        // An object that has failed in this run is not also listed among the things that earlier runs have left undone (`owed`).
        let is_failing = |object: &str| !object.is_empty() && report.failures.iter().any(|note| note.object == object);
        report.owed.retain(|owed| !is_failing(&owed.object));
        report.sources = Some(self.results.sources.values().flatten().cloned().collect());
        report.classes.sort();
        report.classes.dedup();
        self.results.classes.clone_from(&report.classes);

        // The copies may have different revisions, because one that its lock has skipped keeps the files of its last run. The report
        // names the lowest revision that an earlier run had too, or else the lowest new one (`false` sorts first).
        let is_new = |revision: &&ReportedRevision| !self.earlier.revisions.values().any(|old| old == *revision);
        report.revision = self
            .results
            .revisions
            .values()
            .min_by_key(|revision| (is_new(revision), revision.number))
            .cloned();

        let locked = self.locked_revisions.drain(..);
        report.locked_revisions = locked
            .filter(|locked| Some(locked) != report.revision.as_ref())
            .collect();
        report.policy_copies = Some(std::mem::take(&mut self.policy_copies));
    }
}

/// Whether a message names this object in full: `cannot read /etc/a: denied` mentions `/etc/a`, but not `/etc`.
fn mentions(message: &str, object: &str) -> bool {
    let message = format!(" {message} ");
    message.contains(&format!(" {object} ")) || message.contains(&format!(" {object}: "))
}

/// `cf.main:12` for a file of the inputs directory.
fn place(inputs: &Path, file: &str, line: u32) -> String {
    let path = Path::new(file);
    let is_of_role = path.starts_with(inputs.with_file_name(dsau_policy::role_paths::ROLES));
    let base = if is_of_role {
        inputs.with_file_name("")
    } else {
        inputs.into()
    };
    let name = path.strip_prefix(base).map_or(file.into(), Path::to_string_lossy);
    format!("{name}:{line}")
}
