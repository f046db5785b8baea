//! `cfagent --history`, `--undo` and `--generation`: the recorded changes of earlier runs.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use bstr::ByteVec;
use jiff::{Timestamp, ZonedDateTime};
use serde_json::{Value, json};

use crate::tools::cf::policy_check;
use dsau_agent::going_back::{Obstacle, Progress, UndoError, undo_run};
use dsau_agent::last_good::{MAIN, PolicySnapshot};
use dsau_agent::undo::describe::{changed_properties, counts, described, json_of, name, shown};
use dsau_agent::undo::{ObjectChange, UndoStore};
use dsau_base::diag::{Exit, Fail, Out, harmless, plain, stderr_line};
use dsau_base::sys::Paths;
use dsau_base::text::iso_time;
use dsau_transfer::state::{CurrentPolicy, Store};

#[derive(clap::Args)]
pub struct UndoOptions {
    /// List the runs that changed files, or the changes of one run, and exit
    #[arg(long, value_name = "RUN", num_args = 0..=1, default_missing_value = "all")]
    history: Option<String>,
    /// Undo the changes of this run (a number from --history, or 'last'), and exit
    #[arg(long, value_name = "RUN", conflicts_with = "history")]
    undo: Option<String>,
    /// With --undo: overwrite also what somebody changed since
    #[arg(long, requires = "undo")]
    force_undo: bool,
    /// Print which policy this machine runs, and exit
    #[arg(long, conflicts_with_all = ["history", "undo"])]
    generation: bool,
}

/// Handles these options; `None` if none of them is given.
pub fn answer(options: &UndoOptions, json: bool, dry_run: bool) -> Option<Result<Exit, Fail>> {
    let history = UndoHistory {
        state: Paths::from_env().state(),
        now: dsau_policy::facts::now(),
        json,
        out: Out::stdout(),
    };
    if options.generation {
        return Some(history.generation());
    }
    if let Some(argument) = &options.history {
        return Some(history.history(argument));
    }
    let argument = options.undo.as_ref()?;
    Some(history.undo(argument, dry_run, options.force_undo))
}

/// Reads the records of earlier runs in the state directory, and prints them as text or as JSON.
struct UndoHistory {
    state: PathBuf,
    now: ZonedDateTime,
    json: bool,
    out: Out,
}

impl UndoHistory {
    /// Prints a line as text or as JSON.
    fn print(&mut self, text: impl FnOnce() -> String, json: impl FnOnce() -> Value) -> Result<(), Fail> {
        let written = if self.json {
            self.out.line(json().to_string())
        } else {
            text()
                .lines()
                .try_for_each(|line| self.out.line(harmless(line.as_bytes())))
        };
        written.map_err(|error| Fail::new(Exit::Failed, "cannot write").because(error))
    }

    fn cannot_read(&self, error: &io::Error) -> Fail {
        let place = self.state.join("undo");
        let fail = Fail::new(Exit::Failed, format!("cannot read {}", place.display())).because(error);
        match error.kind() {
            io::ErrorKind::PermissionDenied => fail.hint("only root can read this machine's state"),
            _ => fail,
        }
    }

    /// The undo store and the numbers of its runs.
    fn store(&self) -> Result<Option<(UndoStore, Vec<u32>)>, Fail> {
        // `None` if the state directory does not exist.
        let store = UndoStore::open(&self.state).map_err(|error| self.cannot_read(&error))?;
        let Some(store) = store else { return Ok(None) };
        let runs = store.runs().map_err(|error| self.cannot_read(&error))?;
        Ok(Some((store, runs)))
    }

    /// Resolves a run number or `last`.
    fn number(&self, argument: &str) -> Result<u32, Fail> {
        let runs = self.store()?.map_or_default(|(_, runs)| runs);
        let number = match argument {
            "last" => runs.last().copied(),
            number => number.parse().ok().filter(|number| runs.contains(number)),
        };
        number.ok_or_else(|| {
            let fail = Fail::new(Exit::Failed, format!("no record of run {argument}"));
            fail.hint("cfagent --history lists the runs that can be undone")
        })
    }

    fn history(mut self, argument: &str) -> Result<Exit, Fail> {
        // `--history` without a value gives `all`.
        if argument != "all" {
            return self.details(argument);
        }

        let Some((store, runs)) = self.store()? else {
            return Ok(Exit::Done);
        };

        let mut records = Vec::new();
        let mut damaged = false;
        for run in runs {
            match store.record(run) {
                Ok(Some(record)) if !record.changes.is_empty() => records.push((run, record)),
                // Expired in the meantime, or killed before its first change.
                Ok(_) => {}
                Err(error) => {
                    damaged = true;
                    stderr_line(&format!(
                        "cfagent: cannot read run {run}: {}",
                        plain(&error.to_string())
                    ));
                }
            }
        }

        // For each run that was undone: the run that has undone it.
        let undone_by: BTreeMap<u32, u32> = records
            .iter()
            .filter_map(|(run, record)| Some((record.header.undo_of?, *run)))
            .collect();
        for (run, record) in records {
            let undone = undone_by.get(&run).copied();
            let counts = counts(&record);
            let header = &record.header;
            let when = self.moment(header.at);
            self.print(
                || {
                    let counts: Vec<String> = counts.iter().map(|(what, count)| format!("{count} {what}")).collect();
                    let policy = match header.policy.as_str() {
                        "" => "-",
                        policy => policy,
                    };
                    let mut text = format!("{run:>4}  {when}  {policy:<12}  {}", counts.join(", "));
                    if let Some(of) = header.undo_of {
                        text.push_str(&format!(" (undo of {of})"));
                    }
                    if let Some(by) = undone {
                        text.push_str(&format!(" (undone by {by})"));
                    }
                    text
                },
                || {
                    json!({"run": run, "at": iso_time(header.at), "policy": header.policy, "undo_of": header.undo_of,
                        "undone_by": undone, "changes": counts})
                },
            )?;
        }
        Ok(if damaged { Exit::Failed } else { Exit::Done })
    }

    fn details(&mut self, argument: &str) -> Result<Exit, Fail> {
        let run = self.number(argument)?;
        let record = match self.store()? {
            Some((store, _)) => store.record(run).map_err(|error| self.cannot_read(&error))?,
            None => None,
        };
        for change in &record.unwrap_or_default().changes {
            self.print(|| described(change), || json_of(run, change))?;
        }
        Ok(Exit::Done)
    }

    fn undo(mut self, argument: &str, dry: bool, force: bool) -> Result<Exit, Fail> {
        let run = self.number(argument)?;
        let now = self.now.timestamp().as_second();
        // An error of writing must not stop the undo halfway, so it is kept here and returned afterwards.
        let mut printed = Ok(());
        let mut restored = std::collections::BTreeSet::new();
        let undone = undo_run(
            &Paths::from_env(),
            run,
            now,
            (dry, force),
            &drain,
            &mut |change, progress| {
                let path = shown(change);
                let (event, text) = match progress {
                    Progress::Refused(why) => return self.refuse(change, &refusal(&path, why)),
                    Progress::WouldRestore => (
                        "would-put-back",
                        format!("Would put back {path}: {}", changed_properties(change).join(", ")),
                    ),
                    Progress::Restored => {
                        restored.insert(dsau_agent::undo::path_of(&change.path));
                        ("put-back", format!("Put back {path}"))
                    }
                    Progress::NotEmpty => ("stays", format!("Left {path} in place: it is not empty")),
                };
                if printed.is_ok() {
                    printed = self.print_step(event, change, &text);
                }
            },
        );
        let undone = undone.map_err(|error| match &error {
            UndoError::Io(error) => self.cannot_read(error),
            UndoError::Refused(_) => Fail::new(Exit::Failed, error.to_string())
                .hint("--force-undo restores what it can and overwrites later changes; an undo can be undone"),
            UndoError::Busy(_) | UndoError::NoRecord(_) => Fail::new(Exit::Failed, error.to_string()),
        })?;

        let reloading =
            dsau_agent::owe_reloads(&Paths::from_env(), &restored).map_err(|error| self.cannot_read(&error))?;
        for service in reloading {
            stderr_line(&format!(
                "cfagent: service {service} loads the restored files in the next run"
            ));
        }
        printed?;
        if let Some(why) = undone.log_failure {
            stderr_line(&format!("cfagent: this undo cannot be undone later: {}", plain(&why)));
        }
        if !dry {
            warn_of_master(&Paths::from_env());
        }
        Ok(if undone.failed > 0 { Exit::Failed } else { Exit::Done })
    }

    fn print_step(&mut self, event: &str, change: &ObjectChange, text: &str) -> Result<(), Fail> {
        self.print(
            || text.to_string(),
            || json!({"event": event, "path": name(change), "what": changed_properties(change)}),
        )
    }

    /// Prints to standard error, and with `--json` also as a line of output.
    fn refuse(&mut self, change: &ObjectChange, text: &str) {
        stderr_line(&format!("cfagent: {text}"));
        if self.json {
            let line = json!({"event": "refused", "path": name(change), "why": text});
            let _ = self.out.line(line.to_string());
        }
    }

    fn generation(mut self) -> Result<Exit, Fail> {
        let cannot = |error: io::Error| self.cannot_read(&error);
        let current: Option<CurrentPolicy> = Store::peek(&self.state.join(CurrentPolicy::FILE)).map_err(cannot)?;
        let Some(current) = current.filter(|current| !current.id.is_empty()) else {
            let fail = Fail::new(Exit::Failed, "no policy has run on this machine yet");
            return Err(fail.hint("cfagent runs the policy; cfagent -p only checks it"));
        };

        // The snapshot has the policy files as they were last accepted, so it shows which of them have changed on disk since.
        let snapshot: Option<PolicySnapshot> = Store::peek(&self.state.join(MAIN)).map_err(cannot)?;
        let snapshot = snapshot.unwrap_or_default();
        let files = snapshot.paths();
        let changed = snapshot.changed();
        let version = String::from_utf8_lossy(&Vec::unescape_bytes(&current.version)).into_owned();
        let since = self.moment(current.since);
        self.print(
            || {
                let mut lines = vec![format!("{} since {since}", current.id)];
                if !version.is_empty() {
                    lines.push(format!("version {version}"));
                }
                lines.push(match (changed.as_slice(), files.len()) {
                    ([], 1) => "its only file has not changed since".to_string(),
                    ([], count) => format!("its {count} files have not changed since"),
                    ([one], _) => format!(
                        "{} has changed since: the change has not been applied yet, or has errors",
                        one.display()
                    ),
                    (many, count) => format!(
                        "{} of its {count} files have changed since: the changes have not been applied yet, or have errors",
                        many.len()
                    ),
                });
                lines.join("\n")
            },
            || {
                json!({"generation": current.id, "since": iso_time(current.since), "version": version,
                    "files": files, "changed": changed})
            },
        )?;
        Ok(Exit::Done)
    }

    fn moment(&self, at: i64) -> String {
        let moment = Timestamp::from_second(at).unwrap_or_default();
        let moment = moment.to_zoned_datetime(self.now.time_zone().clone());
        moment.strftime("%Y-%m-%d %H:%M:%S").to_string()
    }
}

/// Drains the services that watch these paths. A failure does not hold up the undo.
fn drain(restored: &[PathBuf]) {
    let results = match dsau_agent::drain::before_undo(&Paths::from_env(), restored) {
        Ok(results) => results,
        Err(error) => {
            return stderr_line(&format!(
                "cfagent: warning: cannot read which services to drain: {error}"
            ));
        }
    };
    for (service, result) in results {
        match result {
            Ok(()) => stderr_line(&format!("cfagent: service {service} is drained until the next run")),
            Err(error) => stderr_line(&format!("cfagent: warning: service {service}: {error}")),
        }
    }
}

/// Warns that the next run may repeat the change. Whether the master still has it is not known here.
fn warn_of_master(paths: &Paths) {
    let place = match policy_check::master_name(paths) {
        Some(_) if policy_check::is_master(paths) => "here".to_string(),
        Some(master) => format!("on {master}"),
        None => return,
    };
    stderr_line("cfagent: if the master still has this change, the next run applies it again");
    stderr_line(&format!(
        "  hint: 'cfagent -n' shows whether it would; 'cfrun --history' {place} lists the pushes"
    ));
}

fn refusal(path: &str, why: &Obstacle) -> String {
    plain(&match why {
        Obstacle::Changed(how) => format!("{path} was changed since: {how}"),
        _ => format!("{path} cannot be restored: {why}"),
    })
}
