//! Reports of earlier runs, a JSON file each: shown by `--reports`, and used by `--retry` to run again where a command
//! failed.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::reboot::{Progress, Settings};
use super::result::{Report, State};
use dsau_base::hosts::{BatchSizes, Host, InvalidHost};
use dsau_base::sys::{Paths, lock, replace};

/// How many reports of a tool are kept.
const REPORTS_KEPT: usize = 100;

/// How the file name ends for the report of a run with reboots.
const REBOOT_SUFFIX: &str = "-reboot.json";
const LOCK_EXTENSION: &str = "lock";

/// The largest report that is read, in bytes.
const MAX_REPORT_SIZE: u64 = 256 << 20;

/// The report of a run. The names of its fields are a file format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunReport {
    /// The tool: `cexec` or `ccp`.
    pub tool: String,
    /// The words of the command; for `ccp` sources and target. Invalid UTF-8 is replaced, and `exact` is false then.
    pub command: Vec<String>,
    /// Whether the command is stored exactly.
    pub exact: bool,
    /// Whether the hosts got this standard input. It is not stored.
    pub stdin: bool,
    /// The script that ran instead of a command; the words are its arguments.
    #[serde(default)]
    pub script: Option<String>,
    /// Whether it ran under sudo.
    #[serde(default)]
    pub sudo: bool,
    /// The user that it ran as under sudo, unless that was root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sudo_user: Option<String>,
    /// The working directory, unless it was the home directory.
    #[serde(default)]
    pub chdir: Option<String>,
    /// The names of variables that were set, without their values.
    #[serde(default)]
    pub env: Vec<String>,
    /// The options of `ccp` that a repetition needs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// The directory to which the sources of a copy are relative.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Whether it ran on this machine, because no host was named.
    pub local: bool,
    /// The login name for hosts that name none.
    pub user: Option<String>,
    /// Options of ssh_config(5), as `KEY=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ssh_options: Vec<String>,
    /// The list of gateways.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// Whether `%h` and the like in the command stood for the host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub subst: bool,
    /// The reason for which the agents were paused during the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<String>,
    /// How the hosts took turns.
    #[serde(default, flatten)]
    pub rolling: Rolling,
    /// When it began (RFC 3339).
    pub started: String,
    /// When it ended (RFC 3339).
    pub ended: String,
    pub hosts: Vec<HostRecord>,
}

/// `--batch`, `--delay`, `--max-failures` and `--reboot` of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rolling {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch: Option<u32>,
    /// Stands in the place of `batch` if the sizes are not one number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch_sizes: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reboot: Option<Settings>,
}

impl Rolling {
    /// A single number is stored in `batch`, and anything else, such as `1,25%`, in `batch_sizes`.
    pub fn with_sizes(sizes: Option<&BatchSizes>) -> Rolling {
        let text = sizes.map(BatchSizes::to_string);
        let batch = text.as_ref().and_then(|text| text.parse().ok());
        Rolling {
            batch,
            batch_sizes: if batch.is_none() { text } else { None },
            ..Rolling::default()
        }
    }

    pub fn sizes(&self) -> Option<BatchSizes> {
        self.batch
            .map(|hosts| BatchSizes::of(hosts as usize))
            .or_else(|| self.batch_sizes.as_ref()?.parse().ok())
    }
}

/// One host of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    /// The host as it was named.
    pub host: String,
    pub kind: EndKind,
    /// The exit status of the command, if it ended by itself.
    pub status: Option<u8>,
    /// Why it failed, in words.
    pub cause: Option<String>,
    pub millis: u64,
    pub attempts: u32,
    /// The number of the host in the run (`DSAU_RANK`), unless that is its index in [`RunReport::hosts`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<usize>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reboot: Option<Progress>,
}

/// How a host ended, in the classes that `--retry` knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EndKind {
    /// Status 0.
    Succeeded,
    /// Another status, a signal, or a time-out.
    Failed,
    /// The command did not run, or its end is unknown.
    Unreachable,
    /// Stopped by the user, or not started.
    Stopped,
}

/// The hosts of a run to select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostFilter {
    Succeeded,
    Failed,
    Unreachable,
    /// All that did not succeed.
    Unfinished,
    All,
}

impl State {
    /// The class for a report.
    pub fn kind(&self) -> EndKind {
        match self {
            State::Exited(0) => EndKind::Succeeded,
            State::Exited(_) | State::Killed(_) | State::TimedOut(_) | State::Failed(_) => EndKind::Failed,
            State::Unreachable(_) | State::NotStarted(_) => EndKind::Unreachable,
            State::Cancelled => EndKind::Stopped,
        }
    }
}

impl From<&Report> for HostRecord {
    fn from(report: &Report) -> Self {
        HostRecord {
            host: report.host.to_string(),
            kind: report.state.kind(),
            status: match report.state {
                State::Exited(code) => Some(code),
                _ => None,
            },
            cause: (!report.state.is_ok()).then(|| report.state.to_string()),
            millis: u64::try_from(report.took.as_millis()).unwrap_or(u64::MAX),
            attempts: report.attempts,
            rank: None,
            reboot: None,
        }
    }
}

impl RunReport {
    /// The first 20 digits of the start time, for the file name.
    fn stamp(&self) -> String {
        self.started.chars().filter(char::is_ascii_digit).take(20).collect()
    }

    fn text(&self) -> io::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// The hosts to run on again. Stopped hosts count as unreachable: their result is unknown.
    pub fn select(&self, which: HostFilter) -> Result<Vec<Host>, InvalidHost> {
        let wanted = |kind| match which {
            HostFilter::All => true,
            HostFilter::Succeeded => kind == EndKind::Succeeded,
            HostFilter::Unfinished => kind != EndKind::Succeeded,
            HostFilter::Failed => kind == EndKind::Failed,
            HostFilter::Unreachable => matches!(kind, EndKind::Unreachable | EndKind::Stopped),
        };
        self.hosts
            .iter()
            .filter(|line| wanted(line.kind))
            .map(|line| Host::parse(&line.host))
            .collect()
    }

    /// The number that each host had in the run (`DSAU_RANK`).
    pub fn ranks(&self) -> HashMap<Host, usize> {
        let rank = |(place, record): (usize, &HostRecord)| {
            Some((Host::parse(&record.host).ok()?, record.rank.unwrap_or(place)))
        };
        self.hosts.iter().enumerate().filter_map(rank).collect()
    }

    /// The number of hosts that ended like this.
    pub fn count(&self, kind: EndKind) -> usize {
        self.hosts.iter().filter(|line| line.kind == kind).count()
    }
}

/// The directory of this user's reports.
pub fn place(paths: &Paths) -> PathBuf {
    let has_other_root = paths.at("/") != Path::new("/");
    match std::env::var_os("HOME") {
        Some(home) if !has_other_root && !nix::unistd::geteuid().is_root() => PathBuf::from(home).join(".dsau/reports"),
        _ => paths.at("/var/opt/dsau/fanout/reports"),
    }
}

/// Writes a report that only this user can read, and gives its path.
pub fn write(dir: &Path, run: &RunReport) -> io::Result<PathBuf> {
    let path = new_path(dir, run)?;
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)?;
    file.write_all(run.text()?.as_bytes())?;
    // Listing a hundred files takes as long as running a command on a host, so only about one run in ten removes old reports. The last
    // digit of the time serves as a random number.
    if matches!(run.stamp().get(19..), None | Some("0")) {
        remove_old(dir, run)?;
    }
    Ok(path)
}

fn new_path(dir: &Path, run: &RunReport) -> io::Result<PathBuf> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let suffix = if run.rolling.reboot.is_some() {
        REBOOT_SUFFIX
    } else {
        ".json"
    };
    Ok(dir.join(format!(
        "{}-{:0<20}-{}{suffix}",
        run.tool,
        run.stamp(),
        std::process::id()
    )))
}

/// Removes all but the newest [`REPORTS_KEPT`] reports of the same kind as `run`. Runs with and without reboots are counted apart, so that
/// ordinary commands cannot displace the report of an unfinished run with reboots.
fn remove_old(dir: &Path, run: &RunReport) -> io::Result<()> {
    let mut reports = list(dir, &run.tool)?;
    reports.retain(|path| has_reboots(path) == run.rolling.reboot.is_some());
    for old in reports.iter().skip(REPORTS_KEPT) {
        // Another run may have removed it.
        let _ = fs::remove_file(old).and_then(|()| fs::remove_file(old.with_extension(LOCK_EXTENSION)));
    }
    Ok(())
}

/// Whether a path of [`list`] is the report of a run with reboots.
pub fn has_reboots(path: &Path) -> bool {
    path.to_string_lossy().ends_with(REBOOT_SUFFIX)
}

/// The report of a run with reboots. One process at a time updates it, so no stale copy exists from which a host could be rebooted again.
pub struct OpenReport {
    pub run: RunReport,
    path: PathBuf,
    _lock: fs::File,
}

impl OpenReport {
    pub fn create(dir: &Path, run: RunReport) -> io::Result<OpenReport> {
        let path = new_path(dir, &run)?;
        let report = OpenReport {
            _lock: Self::lock(&path)?,
            path,
            run,
        };
        report.save()?;
        remove_old(dir, &report.run)?;
        Ok(report)
    }

    pub fn reopen(path: &Path) -> io::Result<OpenReport> {
        Ok(OpenReport {
            _lock: Self::lock(path)?,
            run: read(path)?,
            path: path.into(),
        })
    }

    fn lock(path: &Path) -> io::Result<fs::File> {
        let file = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path.with_extension(LOCK_EXTENSION))?;
        if !lock::try_exclusive(&file)? {
            return Err(io::Error::other("another cexec is still carrying it out"));
        }
        Ok(file)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the file atomically, and syncs it.
    pub fn save(&self) -> io::Result<()> {
        replace(&self.path, self.run.text()?.as_bytes(), 0o600)
    }
}

/// The reports of a tool, newest first.
pub fn list(dir: &Path, tool: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let name = entry?.file_name();
        let text = name.to_string_lossy();
        if text.starts_with(&format!("{tool}-")) && text.ends_with(".json") {
            found.push(dir.join(&name));
        }
    }

    // The name contains the time.
    found.sort_unstable_by(|a, b| b.cmp(a));
    Ok(found)
}

/// Reads a report of any version.
pub fn read(path: &Path) -> io::Result<RunReport> {
    let mut text = String::new();
    fs::File::open(path)?.take(MAX_REPORT_SIZE).read_to_string(&mut text)?;
    serde_json::from_str(&text).map_err(|e| io::Error::other(format!("invalid report: {e}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ssh::{Cause, SshFailure};
    use std::time::Duration;

    fn run(number: usize) -> RunReport {
        let host = |name: &str, state| Report {
            host: Host::parse(name).unwrap(),
            state,
            took: Duration::from_millis(12),
            attempts: 1,
        };
        let trouble = SshFailure {
            cause: Cause::Connect,
            said: "refused".into(),
        };
        let reports = [
            host("joe@a:22", State::Exited(0)),
            host("b", State::Exited(3)),
            host("c", State::Unreachable(trouble)),
            host("d", State::Cancelled),
            host("e", State::TimedOut(Duration::from_secs(1))),
        ];
        RunReport {
            tool: "cexec".into(),
            command: vec!["echo".into(), "a  b".into()],
            exact: true,
            stdin: false,
            script: None,
            sudo: false,
            sudo_user: None,
            chdir: None,
            env: Vec::new(),
            options: Vec::new(),
            from: None,
            local: false,
            user: None,
            ssh_options: vec!["Port=2222".into()],
            gateway: None,
            subst: true,
            pause: None,
            rolling: Rolling::default(),
            started: format!("2026-11-21T23:21:{:02}.{:03}Z", number / 1000, number % 1000),
            ended: "2026-11-21T23:22:00Z".into(),
            hosts: reports.iter().map(HostRecord::from).collect(),
        }
    }

    #[test]
    fn report_round_trip_is_private() {
        use std::os::unix::fs::MetadataExt;
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().join("reports");
        let path = write(&place, &run(1)).unwrap();
        assert_eq!(read(&path).unwrap(), run(1));
        assert_eq!(
            (
                path.metadata().unwrap().mode() & 0o777,
                place.metadata().unwrap().mode() & 0o777
            ),
            (0o600, 0o700)
        );
    }

    #[test]
    fn hosts_are_selected_by_result() {
        let names = |which| -> Vec<String> { run(1).select(which).unwrap().iter().map(Host::to_string).collect() };
        assert_eq!(names(HostFilter::Succeeded), ["joe@a:22"]);
        assert_eq!(names(HostFilter::Failed), ["b", "e"]);
        assert_eq!(names(HostFilter::Unreachable), ["c", "d"]);
        assert_eq!(names(HostFilter::All).len(), 5);
    }

    #[test]
    fn old_reports_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        for number in 0..REPORTS_KEPT + 5 {
            write(dir.path(), &run(number)).unwrap();
        }
        let all = list(dir.path(), "cexec").unwrap();
        assert_eq!(all.len(), REPORTS_KEPT);
        assert_eq!(read(&all[0]).unwrap(), run(REPORTS_KEPT + 4));
        assert_eq!(read(&all[REPORTS_KEPT - 1]).unwrap(), run(5));
        assert!(list(dir.path(), "ccp").unwrap().is_empty());
    }
}
