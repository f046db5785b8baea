//! The steps in which the units of a service read their files: start, restart and reload.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use super::Systemd;
use crate::quiet_command::{Exit, Failed};
use crate::services::decisions::status::Step;
use crate::services::managers::family;
use crate::services::managers::history::monotonic_now;
use crate::services::managers::manager::Manager;
use crate::services::managers::unit::{Kind, State, Unit};
use dsau_base::sys::{clock, wait};

/// The wait between two looks at the jobs of a group.
const JOB_INTERVAL: Duration = Duration::from_millis(100);

impl Systemd {
    /// Starts or restarts a service that this socket starts on demand. An idle service stays idle.
    pub(super) fn load_on_demand(&self, step: Step, socket: &Unit) -> Result<(), Failed> {
        let service = &self.family.main;
        let has_new_units = self.before_reload.is_some();
        let mut sockets = self.sockets_to_restart();
        let is_affected = has_new_units && !service.stores_descriptors();
        let is_listed = sockets.iter().any(|changed| changed.id() == socket.id());
        if service.is_clustered() && service.is_active() {
            if has_new_units && !is_listed {
                sockets.push(socket);
            }
            return self.restart_with(&sockets, &[service]);
        }
        if !is_listed && (!socket.is_active() || (step == Step::Restart && is_affected)) {
            sockets.push(socket);
        }
        if service.stores_descriptors() && service.is_active() {
            return self.restart_with(&sockets, &[service]);
        }

        let daemon = (service.exists() || !service.is_stopped()).then_some(service);
        if !sockets.is_empty() {
            self.restart_triggers(&sockets, daemon.as_slice())?;
        }

        // Only a start shows whether a service that has failed works again.
        if service.state() == State::Inactive || service.id().is_empty() {
            return Ok(());
        }
        self.start("restart", service)
    }

    /// The sockets in use that may have changed with the unit files that were read again.
    pub(super) fn changed_sockets(&self) -> BTreeSet<String> {
        let Some(before) = &self.before_reload else {
            return BTreeSet::new();
        };

        let is_pending = |socket: &Unit| self.history.sockets.contains(socket.id());
        let has_changed = |socket: &&Unit| {
            let old = before.iter().find(|old| old.id() == socket.id());
            // A package or a command may have changed a file, and had it read already.
            let since = if socket.is_active() {
                socket.active_since()
            } else {
                socket.changed_at()
            };
            let uptime = monotonic_now().saturating_sub(since.unwrap_or_default());
            let is_newer = |path: &String| {
                std::fs::metadata(path).is_ok_and(|meta| clock::seconds() - meta.ctime() < uptime.as_secs() as i64)
            };
            old.is_none_or(|old| old.flag("NeedDaemonReload") || old.values("Listen") != socket.values("Listen"))
                || is_pending(socket)
                || self.spec.changes_unit(&self.paths, socket.id())
                || socket.names(&["FragmentPath", "DropInPaths"]).iter().any(is_newer)
        };

        let is_used = |socket: &&Unit| {
            socket.is_active() || socket.is_enabled() || (socket.state() == State::Failed && is_pending(socket))
        };
        self.family
            .sockets()
            .filter(|socket| socket.exists())
            .filter(is_used)
            .filter(has_changed)
            .map(|socket| socket.id().into())
            .collect()
    }

    /// Ubuntu generates the addresses of sshd's socket from sshd_config. So a socket in use restarts whenever sshd loads its
    /// files, whether or not the service is enabled too.
    pub(super) fn regenerate_sshd_socket(&mut self) -> Result<(), Failed> {
        let family = &self.family;
        let is_used = |socket: &&Unit| {
            // A socket with `Accept=` is an alternative to the daemon, and conflicts with it.
            let serves_daemon =
                !socket.flag("Accept") && (socket.is_active() || socket.is_enabled() || family.main.pulls_in(socket));
            socket.exists() && (serves_daemon || family.activating_socket().is_some())
        };
        if !self.is_sshd() {
            return Ok(());
        }
        let Some(socket) = family.socket.as_ref().filter(is_used) else {
            return Ok(());
        };
        self.history.sockets.insert(socket.id().into());
        self.daemon_reload()
    }

    fn sockets_to_restart(&self) -> Vec<&Unit> {
        let has_changed = |socket: &&Unit| self.history.sockets.contains(socket.id());
        self.family.sockets().filter(has_changed).collect()
    }

    /// Restarts sockets or paths, and leaves their daemons stopped: systemd refuses to start a socket whose service is running.
    fn restart_triggers(&self, triggers: &[&Unit], daemons: &[&Unit]) -> Result<(), Failed> {
        let restart = |first: &[&Unit]| {
            self.systemctl("stop", first.iter().chain(daemons).copied())?;
            triggers.iter().try_for_each(|trigger| self.start("restart", trigger))
        };
        // As long as a socket listens, a client can start the service again.
        restart(&[]).or_else(|_| restart(triggers))
    }

    /// Restarts sockets or paths with the daemons that they have started.
    fn restart_with(&self, triggers: &[&Unit], daemons: &[&Unit]) -> Result<(), Failed> {
        let restart_all = || self.systemctl("restart", triggers.iter().chain(daemons).copied());
        if daemons.iter().any(|daemon| daemon.is_clustered()) {
            // The cluster would take a pause between stop and start for a failure.
            return restart_all();
        }
        if daemons
            .iter()
            .any(|daemon| daemon.stores_descriptors() && daemon.is_active())
        {
            // A socket that the daemon does not require is refused at first, and starts with its next restart.
            return restart_all().or_else(|_| {
                daemons.iter().try_for_each(|daemon| self.start("restart", daemon))?;
                self.systemctl("start", triggers.iter().copied())
            });
        }

        // The daemons do not stay down because of a socket.
        let restarted = self.restart_triggers(triggers, daemons);
        restarted.and(daemons.iter().try_for_each(|daemon| self.start("start", daemon)))
    }

    pub(super) fn load_trigger(&mut self, step: Step) -> Result<(), Failed> {
        let trigger = &self.family.main;
        let mut daemons = Vec::new();
        if step == Step::Restart || trigger.is_socket() {
            daemons.extend(self.family.triggered_daemons());
        }
        let result = self.restart_with(&[trigger], &daemons);
        self.restarted = daemons.iter().map(|daemon| daemon.id().into()).collect();
        result
    }

    /// Starts or restarts a service, those of its sockets that have changed, and its parts.
    pub(super) fn load(&mut self, step: Step) -> Result<(), Failed> {
        let main = &self.family.main;
        let invocations: BTreeSet<String> = self.needed_parts().map(|part| part.invocation().into()).collect();
        let sockets = self.sockets_to_restart();
        if !sockets.is_empty() {
            self.restart_with(&sockets, &[main])?;
        } else {
            // The start of the group would sit out the delay of their automatic restart.
            let waiting = self.needed_parts().filter(|part| part.state() == State::Restarting);
            self.systemctl("stop", waiting)?;
            let _ = self.systemctl("reset-failed", self.needed_parts());
            self.start(step.verb(), main)?;
        }

        if main.kind() == Kind::Oneshot {
            self.history.has_run = Some(true);
        }
        if self.history.parts.is_empty() {
            return Ok(());
        }

        // A group that is active already does not start its parts.
        self.status()?;
        for part in self.needed_parts().filter(|part| !part.is_active()) {
            self.start("start", part)?;
        }
        for part in self.lost_parts() {
            family::systemctl("start", &[part], self.timeout)?;
        }
        self.await_parts()?;

        // A restart does not reach a part that has only `ReloadPropagatedFrom=`.
        let is_missed = |part: &&Unit| {
            let is_same = !part.invocation().is_empty() && invocations.contains(part.invocation());
            step == Step::Restart && is_same && part.is_active() && !part.is_target()
        };
        self.systemctl("restart", self.needed_parts().filter(is_missed))
    }

    /// systemctl does not wait for the jobs that a group passes on to its parts.
    fn await_parts(&mut self) -> Result<(), Failed> {
        wait::try_until(self.timeout, JOB_INTERVAL, || {
            if !self.family.parts.is_empty() {
                self.status()?;
            }
            Ok(!self.family.parts.iter().any(Unit::has_job))
        })?;
        let Some(part) = self.family.parts.iter().find(|part| part.has_job()) else {
            return Ok(());
        };
        Err(Failed {
            exit: Exit::Timeout(self.timeout.as_secs()),
            output: vec![format!("{} has not finished", part.id())],
        })
    }

    pub(super) fn reload(&mut self) -> Result<(), Failed> {
        self.systemctl("reload", [&self.family.main])?;
        self.await_parts()?;
        let has_failed = |part: &&Unit| part.is_active() && !matches!(part.text("ReloadResult"), "" | "success");
        match self.needed_parts().find(has_failed) {
            Some(part) => Err(Failed {
                exit: Exit::Status(1),
                output: vec![format!("the reload of {} failed", part.id())],
            }),
            None => Ok(()),
        }
    }
}
