//! A service without systemd: its start script, with the actions and exit statuses of the LSB.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::history::History;
use super::manager::{Manager, ServiceCondition};
use crate::quiet_command::{self, Exit, Failed};
use crate::services::decisions::spec::Spec;
use crate::services::decisions::status::{Status, Step};
use dsau_base::sys::Paths;

/// The exit status of a script for an action that it does not have.
const LSB_UNIMPLEMENTED: i32 = 3;

pub struct Script {
    /// The name and the path of the script; none if it is not installed.
    script: Option<(String, PathBuf)>,
    /// The name as the rule spells it.
    name: String,
    key: String,
    history: History,
    paths: Paths,
    timeout: Duration,
}

impl Script {
    pub fn new(spec: &Spec, paths: &Paths) -> Script {
        let dir = paths.at("/etc/init.d");
        let mut scripts = spec.names().into_iter().map(|name| (name.to_string(), dir.join(name)));
        Script {
            script: scripts.find(|(_, path)| path.is_file()),
            name: spec.name.clone(),
            key: spec.key().into(),
            history: History::read(&History::dir(paths), spec.key()),
            paths: paths.clone(),
            timeout: spec.timeout,
        }
    }

    fn call(&self, program: &Path, arguments: &[&str]) -> Result<(), Failed> {
        let mut words = vec![program.as_os_str().as_bytes()];
        words.extend(arguments.iter().map(|argument| argument.as_bytes()));
        quiet_command::program(&words, self.timeout).map(drop)
    }

    fn tool(&self, name: &str) -> Option<PathBuf> {
        ["/usr/sbin", "/sbin"]
            .map(|dir| self.paths.at(dir).join(name))
            .into_iter()
            .find(|path| path.is_file())
    }

    /// Whether a multi-user runlevel starts it; none without a tool that changes this.
    fn is_enabled(&self, name: &str) -> Option<bool> {
        self.tool("update-rc.d").or_else(|| self.tool("chkconfig"))?;
        let dirs = ["S", "2", "3", "4", "5"].map(|level| self.paths.at(&format!("/etc/rc{level}.d")));
        // A start link is named `S`, two digits, and the name of the script.
        let has_start_link = dirs
            .iter()
            .flat_map(std::fs::read_dir)
            .flatten()
            .flatten()
            .any(|link| matches!(link.file_name().as_bytes(), [b'S', _, _, rest @ ..] if rest == name.as_bytes()));
        Some(has_start_link)
    }

    fn set_enabled(&self, name: &str, step: Step) -> Result<(), Failed> {
        if let Some(tool) = self.tool("update-rc.d") {
            // Creates the links of a script that has none.
            self.call(&tool, &[name, "defaults"])?;
            return self.call(&tool, &[name, step.verb()]);
        }
        let switch = if step == Step::Enable { "on" } else { "off" };
        self.tool("chkconfig")
            .map_or(Ok(()), |tool| self.call(&tool, &[name, switch]))
    }
}

impl Manager for Script {
    fn status(&mut self) -> Result<Status, Failed> {
        let Some((name, script)) = &self.script else {
            return Ok(Status {
                stopped: true,
                ..Status::default()
            });
        };

        // In the LSB, the statuses 1 to 4 mean dead with a PID file, dead with a lock file, not running, and unknown.
        let running = match self.call(script, &["status"]) {
            Ok(()) => true,
            Err(Failed {
                exit: Exit::Status(1..=4),
                ..
            }) => false,
            Err(failed) => return Err(failed),
        };
        Ok(Status {
            installed: true,
            running,
            is_up: running,
            stopped: !running,
            has_crashed: !running,
            is_unproven: self.history.is_unproven,
            enabled: self.is_enabled(name),
            can_reload: true,
            ..Status::default()
        })
    }

    fn remember(&mut self, condition: ServiceCondition) -> io::Result<()> {
        let is_unproven = condition == ServiceCondition::Loaded;
        if condition == ServiceCondition::Failed || self.history.is_unproven == is_unproven {
            return Ok(());
        }
        self.history.is_unproven = is_unproven;
        self.history.write(&History::dir(&self.paths), &self.key)
    }

    fn stop_files(&self) -> Vec<PathBuf> {
        self.script
            .iter()
            .flat_map(|(_, script)| with_settings(&self.paths, script))
            .collect()
    }

    fn forget_if_removed(&mut self) -> Result<(), Failed> {
        match self.tool("update-rc.d") {
            Some(tool) if self.script.is_none() => self.call(&tool, &[&self.name, "remove"]),
            _ => Ok(()),
        }
    }

    fn perform(&mut self, step: Step) -> Result<(), Failed> {
        let Some((name, script)) = &self.script else {
            return Ok(());
        };
        if matches!(step, Step::Enable | Step::Disable) {
            return self.set_enabled(name, step);
        }
        match self.call(script, &[step.verb()]) {
            Err(failed) if step == Step::Reload && is_unimplemented(&failed) => self.call(script, &["restart"]),
            result => result,
        }
    }
}

/// A start script, and the files from which such scripts usually read their settings.
pub fn with_settings(paths: &Paths, script: &Path) -> Vec<PathBuf> {
    let settings = |dir| paths.at(dir).join(script.file_name().unwrap_or_default());
    vec![
        script.into(),
        settings("/etc/default"),
        settings("/etc/sysconfig"),
        settings("/etc/rc.config.d"),
    ]
}

/// Whether a script lacks the optional action `reload`. The LSB has status 3 for that, but many scripts print their usage and exit
/// with 1 or 2.
fn is_unimplemented(failed: &Failed) -> bool {
    failed.exit == Exit::Status(LSB_UNIMPLEMENTED) || prints_usage(failed)
}

fn prints_usage(failed: &Failed) -> bool {
    failed
        .output
        .iter()
        .any(|line| line.to_ascii_lowercase().contains("usage:"))
}

/// Whether the script of a generated unit has the action `status`, and says that its daemon is not running.
pub fn reports_dead(script: &Path, timeout: Duration) -> bool {
    // These variables make the script answer by itself. Without them, the function libraries of the distributions pass the action on to
    // systemctl.
    let direct: [&[u8]; 3] = [b"env", b"SYSTEMCTL_SKIP_REDIRECT=1", b"_SYSTEMCTL_SKIP_REDIRECT=1"];
    let words = [&direct[..], &[script.as_os_str().as_bytes(), b"status"]].concat();
    quiet_command::program(&words, timeout)
        .is_err_and(|failed| matches!(failed.exit, Exit::Status(1..=3)) && !prints_usage(&failed))
}
