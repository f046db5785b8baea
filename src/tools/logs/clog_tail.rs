//! `clog_tail`: copy text logs and package logs to the journal.

use std::ffi::OsString;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::failed;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_base::sys::pid_file::{PidFile, PidFileError};
use dsau_logs::settings::Settings;
use dsau_logs::tail::{self, Journald, Tailer};

pub static TOOL: Tool = Tool {
    name: "clog_tail",
    about: "Copy text logs and package logs to the journal",
    section: 8,
    place: InstallDir::Sbin,
    options: |command| command,
    main,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    crate::tools::parse(&TOOL, args)?;
    let paths = Paths::from_env();
    dsau_base::log::init(c"clog_tail", ::log::LevelFilter::Info);
    let settings = Settings::load(&paths).map_err(failed)?;
    let pid_path = paths.at("/var/opt/dsau/clog/clog_tail.pid");
    let pid_file = PidFile::take(&pid_path).map_err(|error| match error {
        PidFileError::Running(_) => Fail::new(Exit::Failed, format!("already running as {error}")),
        PidFileError::Io(_) => Fail::new(Exit::Failed, format!("cannot write {}", pid_path.display())).because(error),
    })?;
    pid_file.note();
    let journal = Journald::connect(&paths.at(Journald::SOCKET));
    let journal = journal.map_err(|error| Fail::new(Exit::Failed, "cannot connect to journald").because(error))?;
    dsau_logs::raise_file_limit();
    let mut tailer = Tailer::new(journal, &pid_path.with_extension("state")).map_err(failed)?;
    for path in settings.text_logs.iter().filter(|path| !Path::exists(path)) {
        ::log::warn!("{} does not exist; waiting for it", path.display());
    }
    let stop = super::ready()?;
    while !stop.load(Ordering::Relaxed) {
        if !tailer.poll(&tail::find(&paths, &settings.text_logs)).map_err(failed)? {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    tailer.save(true).map_err(failed)?;
    Ok(Exit::Done)
}
