//! A service manager with one daemon, which behaves as the words in its configuration say:
//! `typo` fails the validator, `fatal` ends it at once, `late` ends it after three seconds, and `sick` fails the health check.

use std::time::Duration;

use crate::quiet_command::{Exit, Failed};
use crate::services::decisions::status::Obstacle;
use crate::services::managers::manager::Manager;
use crate::services::{Spec, Status, Step};

pub const LIFETIME: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default)]
pub struct Fake {
    /// What it would read now.
    pub config: String,
    /// What its process has read; `None` if there is no process.
    pub loaded: Option<String>,
    /// The fields that do not follow from the process.
    pub status: Status,
    pub obstacle: Option<Obstacle>,
    /// It waits for something outside of it, so its health check fails.
    pub is_cut_off: bool,
    /// Before this time a reload is refused, and the health check fails.
    pub ready_at: Duration,
    pub loaded_at: Duration,
    pub clock: Duration,
    pub calls: Vec<&'static str>,
}

pub fn spec() -> Spec {
    Spec {
        running: true,
        enabled: true,
        validate: vec!["validate".into()],
        health: vec!["health".into()],
        ..Spec::named("app")
    }
}

fn fail_if(has_failed: bool) -> Result<(), Failed> {
    if has_failed {
        Err(Failed {
            exit: Exit::Status(1),
            output: Vec::new(),
        })
    } else {
        Ok(())
    }
}

impl Fake {
    pub fn running(config: &str) -> Fake {
        Fake {
            config: config.into(),
            loaded: Some(config.into()),
            status: Status {
                installed: true,
                enabled: Some(true),
                can_reload: true,
                ..Status::default()
            },
            ..Fake::default()
        }
    }

    pub fn is_healthy(&self) -> bool {
        self.loaded.as_ref().is_some_and(|config| !config.contains("sick"))
            && !self.is_cut_off
            && self.clock >= self.ready_at
    }
}

impl Manager for Fake {
    fn status(&mut self) -> Result<Status, Failed> {
        self.loaded
            .take_if(|config| config.contains("late") && self.clock >= self.loaded_at + LIFETIME);
        let is_up = self.loaded.is_some();
        Ok(Status {
            is_up,
            running: is_up,
            stopped: !is_up,
            ..self.status
        })
    }

    fn perform(&mut self, step: Step) -> Result<(), Failed> {
        self.calls.push(step.verb());
        match step {
            Step::Enable | Step::Disable => self.status.enabled = Some(step == Step::Enable),
            Step::Stop => self.loaded = None,
            Step::Start if self.loaded.is_some() => {}
            Step::Reload if self.loaded.is_none() || self.clock < self.ready_at => return fail_if(true),
            Step::Start | Step::Reload | Step::Restart => {
                self.loaded = Some(self.config.clone()).filter(|config| !config.contains("fatal"));
                self.loaded_at = self.clock;
            }
        }
        Ok(())
    }

    fn obstacle(&self, _step: Step) -> Option<Obstacle> {
        self.obstacle
    }

    fn reload_units(&mut self) -> Result<(), Failed> {
        self.calls.push("daemon-reload");
        Ok(())
    }

    fn check(&mut self, command: &str, _timeout: Duration) -> Result<(), Failed> {
        fail_if(if command == "validate" {
            self.config.contains("typo")
        } else {
            !self.is_healthy()
        })
    }

    fn now(&self) -> Duration {
        self.clock
    }

    fn sleep(&mut self, time: Duration) {
        self.clock += time;
    }
}
