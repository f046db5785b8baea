//! One run of the agent, with its output stored as it arrives.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use bstr::BString;
use jiff::ZonedDateTime;
use nix::unistd::geteuid;

use super::{Outputs, RunOutput, SchedError};
use dsau_base::sys::Paths;
use dsau_base::sys::process::{self, Argv, Command, Outcome};
use dsau_transfer::state::{RunSummary, Runs, Store};

/// The status of a program that could not be started, as in the shell.
const CANNOT_RUN: i32 = 127;

/// How cfexecd starts the agent.
pub struct AgentRun {
    /// The path of cfagent.
    pub agent: PathBuf,
    /// `-q`: without splay time.
    pub no_splay: bool,
    /// Started by the schedule; sets the class `scheduled_run`.
    pub scheduled: bool,
    /// `LD_LIBRARY_PATH` of the agent.
    pub library_path: Option<std::ffi::OsString>,
    /// The process of an earlier run that was killed; the output mentions it.
    pub ended: Option<i32>,
    /// The state directory, where the agent records the result of a run.
    pub state: PathBuf,
}

/// Finds the agent: `WORK/bin/cfagent`, or else the installed one. It must belong to root or this user, and nobody else may
/// be able to write to it.
pub fn agent(paths: &Paths) -> Result<PathBuf, SchedError> {
    let in_work_dir = paths.work_bin().join("cfagent");
    let installed = paths.opt().join("sbin/cfagent");
    for path in [&in_work_dir, &installed] {
        let Ok(meta) = fs::metadata(path) else { continue };
        if !meta.is_file() || meta.permissions().mode() & 0o111 == 0 {
            continue;
        }

        let untrusted = |why: &str| SchedError::Untrusted {
            path: path.clone(),
            why: why.to_string(),
        };
        if meta.uid() != 0 && meta.uid() != geteuid().as_raw() {
            return Err(untrusted("owned by another user"));
        }
        if meta.mode() & 0o022 != 0 {
            return Err(untrusted("writable by other users"));
        }
        return Ok(path.clone());
    }
    Err(SchedError::NoAgent(in_work_dir, installed))
}

impl AgentRun {
    fn argv(&self) -> Argv {
        let mut words = vec![BString::from(path_bytes(&self.agent))];
        if self.no_splay {
            words.push("-q".into());
        }
        words.push(if self.scheduled {
            "-Dfrom_cfexecd:scheduled_run".into()
        } else {
            "-Dfrom_cfexecd".into()
        });
        Argv::Direct(words)
    }

    /// Runs the agent with its output in a new file. Returns the output, whether it differs from the last one, and how the
    /// agent ended.
    pub fn run(
        &self,
        outputs: &Outputs,
        host: &str,
        now: &ZonedDateTime,
    ) -> Result<(RunOutput, bool, Outcome), SchedError> {
        let mut record = outputs.begin(host, now)?;
        let mut command = Command::new(self.argv());
        if let Some(path) = &self.library_path {
            command.env.push(("LD_LIBRARY_PATH".into(), path.clone()));
        }
        if let Some(pid) = self.ended {
            let message =
                format!("cfexecd: the previous run (process {pid}) took more than ten minutes and was terminated");
            record
                .line(message.as_bytes())
                .map_err(SchedError::file(&record.file))?;
        }

        let mut write_error = None;
        let outcome = process::run(&command, &mut |line| {
            if let Err(error) = record.line(line) {
                write_error.get_or_insert(error);
            }
        });
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => {
                let message = format!("cfexecd: cannot run {}: {error}", self.agent.display());
                record
                    .line(message.as_bytes())
                    .map_err(SchedError::file(&record.file))?;
                Outcome {
                    status: CANNOT_RUN,
                    timed_out: false,
                    pid: 0,
                }
            }
        };
        if outcome.status != 0 {
            let message = format!("cfexecd: {} ended with status {}", self.agent.display(), outcome.status);
            record
                .line(message.as_bytes())
                .map_err(SchedError::file(&record.file))?;
        }
        if let Some(error) = write_error {
            return Err(SchedError::file(&record.file)(error));
        }
        if let Some(summary) = self.summary(&outcome, now) {
            record.end_with(&summary).map_err(SchedError::file(&record.file))?;
        }
        let differs = outputs.finish(&mut record)?;
        Ok((record, differs, outcome))
    }

    /// The result that the agent has recorded; `None` if it was killed.
    fn summary(&self, outcome: &Outcome, now: &ZonedDateTime) -> Option<RunSummary> {
        let runs = Store::load::<Runs>(&self.state.join(Runs::FILE));
        let began = now.timestamp().as_second();
        // Process IDs are reused, so the recorded run must also have begun no earlier than this one.
        let ours = |run: &RunSummary| run.pid == outcome.pid && run.began >= began;
        runs.runs.into_iter().rev().find(ours)
    }
}

fn path_bytes(path: &Path) -> &[u8] {
    use std::os::unix::ffi::OsStrExt;
    path.as_os_str().as_bytes()
}
