//! Runs the commands of a build or a migration in their release.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use bstr::BString;
use nix::unistd::geteuid;

use super::activity::{self, MARK};
use super::directories::{cannot, make_for, open_releases};
use super::{Account, Spec, environment, releases_dir};
use crate::quiet_command::{self, Failed};
use crate::records::releases::{Application, Started};
use dsau_base::sys::clock;
use dsau_base::sys::process::{Argv, Command};

/// The home directory, among the releases, for an account that cannot write to its own. Package managers keep their caches there.
const SPARE_HOME: &str = "home";
/// Runs its argument so that the kernel kills that first if memory runs out, and not the release that serves.
const FIRST_VICTIM: &str = r#"{ echo 1000 >/proc/self/oom_score_adj; } 2>/dev/null; exec /bin/sh -c "$1""#;
/// Whether a build is still wanted is asked after a tenth of its time so far, within these limits.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Build,
    Migration,
}

impl Step {
    pub fn name(self) -> &'static str {
        match self {
            Step::Build => "build",
            Step::Migration => "migration",
        }
    }
}

/// The commands of one release.
pub struct Commands<'a> {
    pub state: &'a Path,
    pub spec: &'a Spec,
    pub account: &'a Account,
    pub commit: Option<&'a str>,
}

impl Commands<'_> {
    /// Runs the commands of a step up to the first that fails. Meanwhile `is_wanted` is called at times, and false kills them. The outer
    /// error means that none was started, or that the record is wrong.
    pub fn run(&self, step: Step, is_wanted: &mut dyn FnMut() -> bool) -> io::Result<Result<(), Failed>> {
        let spec = self.spec;
        let lines = if step == Step::Build {
            &spec.build
        } else {
            &spec.migrate
        };
        if lines.is_empty() {
            return Ok(Ok(()));
        }

        let started = Started {
            mark: format!("{}-{}-{}", step.name(), std::process::id(), clock::now()),
            is_migration: step == Step::Migration,
        };
        let env = self.environment(&started)?;
        let commands = Vec::from_iter(lines.iter().map(|line| self.command(step, line, &env)));
        Application::update(self.state, &spec.link, |application| {
            application.started = Some(started.clone())
        })?;
        let result = run_while_wanted(&commands, &started, is_wanted);

        // A failed build may have filled the disk, and its failure is the one to report.
        let recorded = Application::update(self.state, &spec.link, |application| application.started = None);
        if matches!(result, Ok(Ok(()))) {
            recorded?;
        }
        result
    }

    fn environment(&self, started: &Started) -> io::Result<Vec<(OsString, OsString)>> {
        let Commands { spec, account, .. } = self;
        let mut env = vec![
            ("HOME".into(), home(spec, account)?.into()),
            ("USER".into(), account.name.as_str().into()),
            ("LOGNAME".into(), account.name.as_str().into()),
            ("PWD".into(), spec.dir().into()),
            ("DSAU_RELEASE".into(), spec.id.as_str().into()),
        ];
        env.extend(self.commit.map(|commit| ("DSAU_COMMIT".into(), commit.into())));
        for path in &spec.environment {
            // The link still leads to the old release.
            let path = path
                .strip_prefix(&spec.link)
                .map_or(path.clone(), |rel| spec.dir().join(rel));
            env.extend(environment::read(&path).map_err(cannot("read", &path))?);
        }
        env.push((MARK.into(), started.mark.as_str().into()));
        Ok(env)
    }

    fn command(&self, step: Step, line: &BString, env: &[(OsString, OsString)]) -> Command {
        let Commands { spec, account, .. } = self;
        let argv = match step {
            Step::Build => {
                let words = ["/bin/sh", "-c", FIRST_VICTIM, "sh"].map(BString::from);
                Argv::Direct([&words[..], std::slice::from_ref(line)].concat())
            }
            Step::Migration => Argv::Shell(line.clone()),
        };
        let changes_ids = geteuid().is_root() && (spec.owner.is_some() || spec.group.is_some());
        Command {
            timeout: Some(spec.timeout),
            umask: Some(0o022),
            uid: changes_ids.then_some(account.uid),
            gid: changes_ids.then_some(account.gid),
            groups: account.groups.clone(),
            chdir: Some(spec.dir()),
            env: env.to_vec(),
            ..Command::new(argv)
        }
    }
}

/// The commands run in a thread of their own, so that their output is read while `is_wanted` waits for the master.
fn run_while_wanted(
    commands: &[Command],
    started: &Started,
    is_wanted: &mut dyn FnMut() -> bool,
) -> io::Result<Result<(), Failed>> {
    let began = Instant::now();
    let is_ended = &AtomicBool::new(false);
    let (sender, receiver) = mpsc::channel();
    std::thread::scope(|scope| {
        std::thread::Builder::new().spawn_scoped(scope, move || {
            let mut wanted = commands.iter().take_while(|_| !is_ended.load(Ordering::Relaxed));
            sender.send(wanted.try_for_each(|command| quiet_command::run(command).map(drop)))
        })?;

        loop {
            match receiver.recv_timeout((began.elapsed() / 10).clamp(MIN_INTERVAL, MAX_INTERVAL)) {
                Ok(result) => return Ok(result),
                Err(RecvTimeoutError::Disconnected) => return Err(io::Error::other("its command has no result")),
                Err(RecvTimeoutError::Timeout) if is_ended.load(Ordering::Relaxed) || !is_wanted() => {
                    is_ended.store(true, Ordering::Relaxed);
                    activity::kill_all(started);
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    })
}

fn home(spec: &Spec, account: &Account) -> io::Result<PathBuf> {
    let is_own = |home: &&PathBuf| {
        home.metadata()
            .is_ok_and(|meta| meta.is_dir() && meta.uid() == account.uid)
    };
    if let Some(home) = account
        .home
        .as_ref()
        .filter(is_own)
        .filter(|home| !home.starts_with(&spec.link))
    {
        return Ok(home.clone());
    }

    let name = format!("{SPARE_HOME}.{}", account.uid);
    let releases = open_releases(&spec.link)?;
    if releases.look(name.as_str().into())?.is_none() {
        make_for(&releases, name.as_str().into(), 0o700, account)?;
    }
    Ok(releases_dir(&spec.link).join(name))
}
