//! `clog_tail`: follow text logs and package logs, and hand this host's logs to a log server.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;

use super::failed;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::sys::Paths;
use dsau_base::sys::pid_file::{PidFile, PidFileError};
use dsau_logs::report::Report;
use dsau_logs::settings::{self, Settings, TextLogSetting};
use dsau_logs::tail::status::{StatusFile, lost_output};
use dsau_logs::tail::{Tailer, check_settings};
use dsau_logs::{Error, source};

pub static TOOL: Tool = Tool {
    name: "clog_tail",
    about: "Follow text logs and package logs for the log server",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Add this file, directory or wildcard pattern to the settings, and exit
    #[arg(long, value_name = "PATH", value_parser = super::text_log)]
    add: Vec<String>,
    /// With --add: skip what the files contain now
    #[arg(long, requires = "add")]
    from_end: bool,
    /// Remove this path from the settings, and exit
    #[arg(long, value_name = "PATH", value_parser = super::text_log)]
    remove: Vec<String>,
    /// Print the followed logs and the problems of this host; exit with 1 if there are any
    #[arg(long, exclusive = true)]
    check: bool,
    /// Print this host's logs from a cursor on, for clogd
    #[arg(long, value_name = "CURSOR", exclusive = true)]
    source: Option<String>,
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let paths = Paths::from_env();
    if let Some(cursor) = options.source {
        let served = source::serve(&paths, &cursor, io::stdin(), io::stdout());
        served.map_err(|error| Fail::new(Exit::Failed, "cannot send the logs").because(error))?;
    } else if options.check {
        let report = source::report(&paths);
        print(&report);
        return Ok(if report.problems.is_empty() {
            Exit::Done
        } else {
            Exit::Failed
        });
    } else if options.add.is_empty() && options.remove.is_empty() {
        run_daemon(&paths)?;
    } else {
        let setting = |path: &String| TextLogSetting {
            path: path.into(),
            from_end: options.from_end,
        };
        let add: Vec<TextLogSetting> = options.add.iter().map(setting).collect();
        let remove: Vec<PathBuf> = options.remove.iter().map(PathBuf::from).collect();
        settings::change_text_logs(&paths, &add, &remove).map_err(failed)?;
        print(&Report::new(Vec::new(), check_settings(&paths, &add)));
    }
    Ok(Exit::Done)
}

fn print(report: &Report) {
    let mut out = Out::stdout();
    for log in &report.text_logs {
        let _ = out.line(format!("following: {log}"));
    }
    for problem in &report.problems {
        let _ = out.line(format!("warning: {problem}"));
    }
}

fn run_daemon(paths: &Paths) -> Result<(), Fail> {
    dsau_base::log::init(c"clog_tail", ::log::LevelFilter::Info);
    let pid_path = paths.at("/var/opt/dsau/clog/clog_tail.pid");
    let pid_file = PidFile::take(&pid_path).map_err(|error| match error {
        PidFileError::Running(_) => Fail::new(Exit::Failed, format!("already running as {error}")),
        PidFileError::Io(_) => Fail::new(Exit::Failed, format!("cannot write {}", pid_path.display())).because(error),
    })?;
    pid_file.note();
    dsau_logs::raise_file_limit();

    let mut status = StatusFile::create(paths).map_err(failed)?;
    let result = match start(paths, &mut status) {
        Ok((tailer, settings)) => follow(paths, tailer, settings, &mut status, &*super::ready()?),
        Err(error) => Err(error),
    };
    status.close(result.as_ref().err());
    result.map_err(failed)
}

/// Loads the settings, and also returns the errors of invalid drop-in files. An invalid file may have named any of the logs that
/// are being followed, so all these logs stay in the settings until the file is repaired.
fn load_settings(paths: &Paths, tailer: &Tailer) -> Result<(Settings, Vec<Error>), Error> {
    let (mut settings, invalid) = Settings::load_with_drop_ins(paths)?;
    if !invalid.is_empty() {
        tailer.keep_logs(&mut settings);
    }
    Ok((settings, invalid))
}

/// Makes the tailer and polls once. That poll fixes the position from which each new log is read, so it must come before the daemon
/// reports that it is ready.
fn start(paths: &Paths, status: &mut StatusFile) -> Result<(Tailer, Settings), Error> {
    let mut tailer = Tailer::new(paths)?;
    let (settings, _) = load_settings(paths, &tailer)?;
    tailer.poll(&settings)?;
    status.write(tailer.report.clone())?;
    Ok((tailer, settings))
}

fn follow(
    paths: &Paths,
    mut tailer: Tailer,
    mut settings: Settings,
    status: &mut StatusFile,
    stop: &AtomicBool,
) -> Result<(), Error> {
    loop {
        // One more poll after the signal takes the last lines before a shutdown.
        let is_last = stop.load(Ordering::Relaxed);
        let start = Instant::now();
        // Invalid settings leave the last valid ones in force.
        let invalid = match load_settings(paths, &tailer) {
            Ok((loaded, invalid)) => {
                settings = loaded;
                invalid
            }
            Err(error) => vec![error],
        };

        let has_more = tailer.poll(&settings)?;
        if is_last {
            return tailer.commit();
        }

        let mut report = tailer.report.clone();
        report.problems.extend(invalid.iter().map(ToString::to_string));
        report.problems.extend(lost_output());
        status.write(report)?;
        if !has_more {
            // Sleep ten times as long as the poll has taken, within limits, so that large directories are scanned less often.
            std::thread::sleep((start.elapsed() * 10).clamp(POLL_INTERVAL, 8 * POLL_INTERVAL));
        }
    }
}
