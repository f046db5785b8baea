//! Reads the policy of a phase. If it is broken, the last good one runs.

use std::sync::Arc;

use bstr::ByteSlice;

use super::{AgentRun, EarlyExit};
use crate::phases::messages::{say_errors, say_warnings};
use crate::revisions::last_good::{self, PolicySnapshot, Reader, UsedFiles, check_private};
use crate::run::RunParts;
use crate::run::settings::is_on;
use dsau_policy::{self as policy, Context, Phase, PolicyError, Pos, Program};

pub(super) const UPDATE: &str = "update.conf";

/// Bytes of the largest data file that is reported.
const MAX_DATA: u64 = 1 << 20;

pub(super) struct Loaded {
    pub program: Program,
    /// The policy files as they are on the disk.
    pub snapshot: PolicySnapshot,
    /// The errors in those files. If there are any, `program` is the last good policy instead.
    pub errors: Vec<PolicyError>,
}

impl AgentRun<'_> {
    /// Reads a policy. If it has errors, reports them and falls back to the last good policy; without one, the run ends.
    pub(super) fn load(&mut self, entry: &str, phase: Phase, context: Context) -> Result<Loaded, EarlyExit> {
        let (result, snapshot) = self.read(entry, phase, context.clone());
        let parts = &mut self.parts;
        let errors = match result {
            Ok(program) => {
                return Ok(Loaded {
                    program,
                    snapshot,
                    errors: Vec::new(),
                });
            }
            Err(errors) => errors,
        };
        say_errors(&mut parts.report, &errors);

        if parts.options.is_named() {
            return Err(EarlyExit::FAILED);
        }
        // Read the saved files of the last good policy instead.
        let kept = parts
            .state
            .store()
            .and_then(|store| PolicySnapshot::load(store, kept_as(phase)).ok())
            .filter(|kept| !kept.is_empty())
            .ok_or(EarlyExit::FAILED)?;

        let since = jiff::Timestamp::from_second(kept.since).unwrap_or_default();
        let inputs = parts.machine.inputs().to_path_buf();
        let mut reader = Reader::replaying(parts.machine, kept).in_run(inputs, parts.files.clone());
        let check = policy::Options::default();
        let mut program = policy::load(entry.as_bytes().as_bstr(), phase, &check, context, &mut reader)
            .map_err(|_| EarlyExit::FAILED)?;
        program.context.has_outdated_values = phase == Phase::Main;
        let used = reader.used;
        report_files(parts, phase, used);

        let when = since
            .to_zoned_datetime(parts.now.time_zone().clone())
            .strftime("%Y-%m-%d %H:%M:%S");
        parts.report.error(format_args!(
            "{entry} is broken (see above); running the last valid policy, first read at {when}"
        ));
        self.results.outdated = true;
        Ok(Loaded {
            program,
            snapshot,
            errors,
        })
    }

    /// Checks the policy that the update phase has just fetched, so that the run which receives a broken `update.conf` reports it.
    /// `before` has the policy files from before the fetch. `reported` has the errors in those files, which are not printed a second time.
    pub(super) fn check_fetched(&mut self, before: &PolicySnapshot, reported: &[PolicyError], context: Context) {
        if !self.duties.keeps_policy {
            return;
        }

        let is_valid_and_unchanged = reported.is_empty() && before.is_current(self.parts.machine);
        if is_valid_and_unchanged {
            return;
        }

        let (result, _) = self.read(UPDATE, Phase::Update, context);
        match result {
            Ok(_) => self.results.outdated = false,
            Err(errors) if errors == reported => {}
            Err(errors) => {
                self.results.outdated = true;
                let report = &mut self.parts.report;
                say_errors(report, &errors);
                report.error(format_args!(
                    "the fetched {UPDATE} is broken (see above); the last valid one stays in effect"
                ));
            }
        }
    }

    /// Reads the current files. If they have no error, they become the last good policy.
    fn read(
        &mut self,
        entry: &str,
        phase: Phase,
        context: Context,
    ) -> (Result<Program, Vec<PolicyError>>, PolicySnapshot) {
        let parts = &mut self.parts;
        let check = policy::Options {
            any_section: parts.options.parse_only,
            keep_text: parts.options.keep_text,
        };
        let now = parts.now.timestamp().as_second();
        let inputs = parts.machine.inputs().to_path_buf();
        let reader = Reader::recording(parts.machine, now, parts.options.secure_input);
        let mut reader = reader.in_run(inputs, parts.files.clone());
        let loaded = policy::load(entry.as_bytes().as_bstr(), phase, &check, context, &mut reader);
        let snapshot = reader.read;
        let used = reader.used;
        parts.report.notes(parts.machine.take_notes());

        let loaded = loaded.and_then(|program| {
            // `Warnings = ( off )` concerns this policy only.
            parts.report.levels.no_warnings |= !is_on(&program.context, "Warnings", true);
            say_warnings(&mut parts.report, &program.warnings);
            check_files(program)
        });
        if loaded.is_ok() {
            report_files(parts, phase, used);
        }

        if let Ok(program) = &loaded
            && !program.files.is_empty()
            && let Err(error) = self.record_policy(&snapshot, program, phase)
        {
            self.parts.report.error(format_args!(
                "Cannot save this policy as the last known good one: {error}"
            ));
        }
        (loaded, snapshot)
    }

    /// Writes the ID of a valid policy to the undo log. With `keeps_policy`, also saves the policy as the last good one, and in the main
    /// phase tells the servers that this host runs it.
    fn record_policy(&mut self, snapshot: &PolicySnapshot, program: &Program, phase: Phase) -> std::io::Result<()> {
        let Some(store) = self.parts.state.store() else {
            return Ok(());
        };

        let id = if !self.duties.keeps_policy {
            snapshot.id()
        } else if phase == Phase::Main {
            let current = snapshot.keep(store, kept_as(phase))?.stand(store, program)?;
            self.parts.sources.runs(&current);
            current.id
        } else {
            snapshot.keep(store, kept_as(phase))?.id()
        };
        self.parts.state.undo().set_policy(&id);
        Ok(())
    }
}

/// Names the files of a policy that takes effect, so that the master can tell whether they are its own.
fn report_files(parts: &mut RunParts<'_>, phase: Phase, used: UsedFiles) {
    if !parts.report.listens() {
        return;
    }

    let mut files = used.policy;
    // The update phase reads its data files before it fetches their new versions, so only those of the main phase count.
    if phase == Phase::Main {
        for path in used.data.into_inner() {
            let is_unfit = |meta: std::fs::Metadata| !meta.is_file() || meta.len() > MAX_DATA;
            if path.starts_with(parts.machine.inputs()) && !std::fs::metadata(&path).is_ok_and(is_unfit) {
                // A function of the policy may have read only the beginning.
                let content = std::fs::read(&path).ok();
                files.push((path, content));
            }
        }
    }
    parts.report.policy_files(phase, &files);
}

/// The name under which the last good policy of a phase is saved.
fn kept_as(phase: Phase) -> &'static str {
    match phase {
        Phase::Update => last_good::UPDATE,
        _ => last_good::MAIN,
    }
}

/// `SecureInput = ( on )`: refuses files that others own or can write.
fn check_files(program: Program) -> Result<Program, Vec<PolicyError>> {
    let secure = program.context.get("SecureInput");
    if secure.and_then(|value| crate::boolean(&value)) != Some(true) {
        return Ok(program);
    }

    let error_of = |file: &std::path::PathBuf| {
        let error = check_private(file).err()?;
        let file: Arc<str> = Arc::from(file.to_string_lossy().as_ref());
        Some(PolicyError {
            pos: Pos { file, line: 1, col: 1 },
            message: format!("SecureInput: {error}"),
            hint: None,
            excerpt: None,
            kind: None,
        })
    };
    let errors: Vec<PolicyError> = program.files.iter().filter_map(error_of).collect();
    if errors.is_empty() { Ok(program) } else { Err(errors) }
}
