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
    /// The files as they are now.
    pub read: PolicySnapshot,
    /// If there are any, the program is the last good one.
    pub errors: Vec<PolicyError>,
}

impl AgentRun<'_> {
    /// Reads a policy. Errors in it are reported; without a last good one the run ends.
    pub(super) fn load(&mut self, entry: &str, phase: Phase, context: Context) -> Result<Loaded, EarlyExit> {
        let (result, read) = self.read(entry, phase, context.clone())?;
        let parts = self.parts()?;
        let errors = match result {
            Ok(program) => {
                return Ok(Loaded {
                    program,
                    read,
                    errors: Vec::new(),
                });
            }
            Err(errors) => errors,
        };
        say_errors(&mut parts.report, &errors);

        let kept = parts.state.store().filter(|_| !parts.options.is_named());
        let kept = kept.and_then(|store| PolicySnapshot::load(store, kept_as(phase)).ok());
        let Some(kept) = kept.filter(|kept| !kept.is_empty()) else {
            return Err(EarlyExit(1));
        };

        let since = jiff::Timestamp::from_second(kept.since).unwrap_or_default();
        let inputs = parts.machine.inputs().to_path_buf();
        let mut reader = Reader::replaying(parts.machine, kept).in_run(inputs, parts.files.clone());
        let check = policy::Options::default();
        let program = policy::load(entry.as_bytes().as_bstr(), phase, &check, context, &mut reader);
        let program = program.map_err(|_| EarlyExit(1))?;
        let used = reader.used;
        report_files(parts, phase, used);

        let when = since
            .to_zoned(parts.now.time_zone().clone())
            .strftime("%Y-%m-%d %H:%M:%S");
        parts.report.error(format_args!(
            "{entry} is broken (see above); running the last valid policy, first read at {when}"
        ));
        self.results.outdated = true;
        Ok(Loaded { program, read, errors })
    }

    /// Checks the policy that the update phase has just fetched, so that a broken `update.conf` is reported by the run
    /// that received it. `before`: the files that the phase was read from; `told`: their errors.
    pub(super) fn arrived(
        &mut self,
        before: &PolicySnapshot,
        told: &[PolicyError],
        context: Context,
    ) -> Result<(), EarlyExit> {
        if !self.duties.keeps_policy || (told.is_empty() && before.is_current(self.parts()?.machine)) {
            return Ok(());
        }
        match self.read(UPDATE, Phase::Update, context)?.0 {
            Ok(_) => self.results.outdated = false,
            Err(errors) if errors == told => {}
            Err(errors) => {
                self.results.outdated = true;
                let report = &mut self.parts()?.report;
                say_errors(report, &errors);
                report.error(format_args!(
                    "the fetched {UPDATE} is broken (see above); the last valid one stays in effect"
                ));
            }
        }
        Ok(())
    }

    /// Reads the current files. If they have no error they become the last good policy.
    #[allow(clippy::type_complexity)]
    fn read(
        &mut self,
        entry: &str,
        phase: Phase,
        context: Context,
    ) -> Result<(Result<Program, Vec<PolicyError>>, PolicySnapshot), EarlyExit> {
        let keeps = self.duties.keeps_policy;
        let parts = self.parts()?;
        let check = policy::Options {
            any_section: parts.options.parse_only,
            keep_text: parts.options.keep_text,
        };
        let now = parts.now.timestamp().as_second();
        let inputs = parts.machine.inputs().to_path_buf();
        let reader = Reader::recording(parts.machine, now, parts.options.secure_input);
        let mut reader = reader.in_run(inputs, parts.files.clone());
        let loaded = policy::load(entry.as_bytes().as_bstr(), phase, &check, context, &mut reader);
        let read = reader.read;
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

        if let (Ok(program), Some(store)) = (&loaded, parts.state.store())
            && !program.files.is_empty()
        {
            let kept = if keeps {
                read.keep(store, kept_as(phase))
            } else {
                Ok(read.clone())
            };
            let stands = kept.and_then(|kept| {
                if keeps && phase == Phase::Main {
                    let standing = kept.stand(store, program)?;
                    parts.sources.runs(&standing);
                    Ok(standing.id)
                } else {
                    Ok(kept.id())
                }
            });
            match stands {
                Ok(id) => parts.state.undo().set_policy(&id),
                Err(error) => parts.report.error(format_args!(
                    "Cannot save this policy as the last known good one: {error}"
                )),
            }
        }
        Ok((loaded, read))
    }
}

/// Names the files of a policy that takes effect, so that the master can tell whether they are its own.
fn report_files(parts: &mut RunParts<'_>, phase: Phase, used: UsedFiles) {
    if !parts.report.listens() {
        return;
    }

    let mut files = used.policy;
    // The update phase reads its data before it fetches the new one.
    let data = used.data.into_inner().into_iter().filter(|_| phase == Phase::Main);
    for path in data.filter(|path| path.starts_with(parts.machine.inputs())) {
        if !std::fs::metadata(&path).is_ok_and(|meta| !meta.is_file() || meta.len() > MAX_DATA) {
            // A function may have read only the beginning.
            let content = std::fs::read(&path).ok();
            files.push((path, content));
        }
    }
    parts.report.policy_files(phase, &files);
}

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

    let wrong = |file: &std::path::PathBuf| {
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
    let errors: Vec<PolicyError> = program.files.iter().filter_map(wrong).collect();
    if errors.is_empty() { Ok(program) } else { Err(errors) }
}
