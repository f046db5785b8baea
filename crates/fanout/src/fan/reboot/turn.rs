//! The *turn* of one host: it is taken out of service, runs the command, reboots, is checked and goes back into service.
//!
//! A *look* queries the [`Condition`] of the host. Each phase begins with one, so it can continue after an interruption at any point.
//!
//! The *baseline* is what worked on the host before the command; the check of health compares with it. A host that is a *node* of a cluster
//! is *halted* first, so that the other nodes take over its *packages*, the applications of the cluster.

use std::time::Duration;

use super::cluster::Obstacle;
use super::{Condition, Phase, Progress, Settings, When};
use crate::fan::State;
use crate::ssh::{Cause, SshFailure};

pub(super) const NOT_ROOT: &str = "the login is not root; use --sudo";
pub(super) const NOT_SPARE: &str = "its cluster cannot spare it";
pub(super) const OTHER_TASK: &str = "a command of another run of cexec --reboot is still running there";

const IS_BUSY: &str = "it is still busy";
/// The status with which a host puts its reboot off, because other work has just begun.
pub(super) const BUSY: u8 = 75;

/// How long a host may present another host key. A host that waits for the passphrase of its disk runs a separate ssh server.
const OTHER_KEY_GRACE: Duration = Duration::from_secs(60);
/// The time between two looks. A host must be healthy in two consecutive looks.
pub(super) const INTERVAL: Duration = Duration::from_secs(3);

/// How much a look finds out. Each includes [`Depth::Boot`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    Boot,
    /// Whether it needs a reboot, and what that would cut off.
    Upkeep,
    /// Units, mounts, services and the cluster.
    Health,
    /// `Upkeep` and `Health`, what a halt of the node would do, and the pauses of the other nodes.
    Preview,
    /// `Preview` without `Upkeep`. The nodes of the cluster check their readiness first.
    Recheck,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Halt,
    Drain,
    Undrain,
    /// Starts the command unless it has been started, and waits for its result.
    Command,
    /// Does nothing unless the host still has [`Progress::boot_id`].
    Reboot,
    Join,
    /// The user's check of health.
    Check,
    CleanUp,
}

/// All effects of a turn. [`State::Unreachable`] is the only error that may go away by itself.
pub(super) trait Machine {
    fn look(&mut self, depth: Depth) -> Result<Condition, State>;
    fn act(&mut self, action: Action, progress: &Progress) -> Result<(), State>;
    /// Returns when the record would survive a crash.
    fn record(&mut self, progress: &Progress) -> Result<(), State>;
    fn say(&mut self, text: &str);
    fn sleep(&mut self, time: Duration) -> Result<(), State>;
    /// The time since the turn began.
    fn elapsed(&self) -> Duration;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    Done,
    /// The host was skipped, because it is paused. The text describes the pause.
    Paused(String),
    /// The host was skipped, because this program runs on it and would end with its reboot.
    ThisMachine,
    Failed(State),
}

/// The result of one check. `Ok(Ok(_))`: it has passed. `Ok(Err(_))`: the host has answered, but something is in the way. `Err(_)`: the
/// host could not be asked, or the turn must end.
type Checked<T> = Result<Result<T, Obstacle>, State>;

pub(super) struct Turn<'a, M> {
    pub machine: &'a mut M,
    pub settings: &'a Settings,
    pub has_command: bool,
    pub progress: Progress,
}

impl<M: Machine> Turn<'_, M> {
    pub fn run(mut self) -> Ending {
        self.phases().unwrap_or_else(Ending::Failed)
    }

    fn phases(&mut self) -> Result<Ending, State> {
        // A new turn begins only on a host that is neither paused nor busy.
        if self.progress.phase == Phase::Waiting {
            let condition = self.machine.look(Depth::Preview)?;
            if let Some(pause) = condition.pause {
                return Ok(Ending::Paused(pause));
            }
            if !condition.tasks.is_empty() {
                return Err(State::Failed(OTHER_TASK.into()));
            }

            // A cluster node waits for programs that block a shutdown before it is halted, while it still runs its packages.
            let for_reboot = self.progress.cluster.is_some() && self.settings.when != When::Never;
            if condition.is_idle(for_reboot).is_err() {
                self.wait(self.settings.reboot_timeout, IS_BUSY, |turn| {
                    Ok(turn.machine.look(Depth::Upkeep)?.is_idle(for_reboot))
                })?;
            }
        }

        // Take the host out of service, and run the command. A turn that is continued skips the phases that it has completed.
        if self.progress.phase <= Phase::Command {
            let condition = self.take_out()?;
            self.progress.baseline.get_or_insert_with(|| condition.baseline());
            self.progress.boot_id.clone_from(&condition.boot_id);
            self.enter(Phase::Command)?;
            // The command may be an upgrade, which restarts services, so the host is drained before it.
            if self.has_command {
                self.drain(&condition)?;
            }
            self.run_command()?;
            self.enter(Phase::Rebooting)?;
        }

        if self.progress.phase == Phase::Rebooting && self.settings.when != When::Never {
            self.reboot()?;
        }
        // Bring the host back: into its cluster first, and into service once it is healthy.
        if self.progress.is_halted {
            self.enter(Phase::Joining)?;
            self.join()?;
        }
        self.enter(Phase::Checking)?;
        self.check_health()?;
        self.undrain()?;

        let condition = self.wait(self.settings.health_timeout, "it is not healthy", |turn| {
            turn.machine.look(Depth::Upkeep).map(Ok)
        })?;
        self.progress.still_needed = condition.reboot_reason();
        // If the clean-up fails, it only leaves harmless files in /run.
        let _ = self.machine.act(Action::CleanUp, &self.progress);
        self.progress.baseline = None;
        self.enter(Phase::Done)?;
        Ok(Ending::Done)
    }

    fn enter(&mut self, phase: Phase) -> Result<(), State> {
        self.progress.phase = phase;
        self.machine.record(&self.progress)
    }

    /// Repeats a check until it passes, for at most this many seconds. `failure` begins the message otherwise.
    fn wait<T>(
        &mut self,
        seconds: u64,
        failure: &str,
        mut check: impl FnMut(&mut Self) -> Checked<T>,
    ) -> Result<T, State> {
        let began = self.machine.elapsed();
        let mut reported = String::new();
        let mut other_key_since = None;
        loop {
            let waited = self.machine.elapsed() - began;
            let is_late = waited.as_secs() >= seconds;
            match check(self) {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(Obstacle::Lasting(cause))) => return Err(State::Failed(format!("{failure}: {cause}"))),
                Ok(Err(Obstacle::Transient(cause))) if is_late => {
                    return Err(State::Failed(format!("{failure} after {seconds} s: {cause}")));
                }
                // Tell the user about a longer wait, once for each cause.
                Ok(Err(Obstacle::Transient(cause))) if waited >= 3 * INTERVAL && cause != reported => {
                    self.machine.say(&format!("waiting up to {seconds} s: {cause}"));
                    reported = cause;
                }
                // Another host key is tolerated for a while, counted from when it was first seen.
                Err(State::Unreachable(last)) if last.cause == Cause::HostKeyChanged => {
                    let since = *other_key_since.get_or_insert(waited);
                    if is_late || waited - since >= OTHER_KEY_GRACE {
                        return Err(State::Unreachable(last));
                    }
                }
                Err(State::Unreachable(last)) if is_late => {
                    let said = format!("{failure} after {seconds} s: {last}");
                    return Err(State::Unreachable(SshFailure {
                        cause: Cause::TimeOut,
                        said,
                    }));
                }
                Ok(Err(_)) | Err(State::Unreachable(_)) => {}
                Err(state) => return Err(state),
            }
            self.machine.sleep(INTERVAL)?;
        }
    }

    /// Precedes the command and the reboot: makes sure that the host is not paused, and that its cluster runs without it.
    fn take_out(&mut self) -> Result<Condition, State> {
        let failure = if self.progress.cluster.is_some() {
            NOT_SPARE
        } else {
            "cannot go on"
        };
        // The phase is `Halting` here only if an earlier run was interrupted during the halt.
        let is_halting = self.progress.phase == Phase::Halting;
        let condition = self.wait(self.settings.health_timeout, failure, |turn| {
            let condition = turn.machine.look(Depth::Recheck)?;
            if let Some(pause) = &condition.pause {
                return Err(State::Failed(format!("cannot go on: {pause}")));
            }

            let verdict = match &condition.cluster {
                Some(_) if is_halting && !condition.tasks.is_empty() => {
                    Err(Obstacle::Transient("it is halting".into()))
                }
                // An earlier halt was interrupted. `halt` below judges its outcome.
                Some(cluster) if is_halting && cluster.is_node_halted() => Ok(()),
                Some(cluster) => cluster.can_spare_node(),
                None => Ok(()),
            };
            Ok(verdict.map(|()| condition))
        })?;
        let is_running = condition
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.is_node_running());

        // Halt a node that runs, or complete a halt that was interrupted. If the halt fails, start the node again.
        if is_running || is_halting {
            for risk in condition.cluster.iter().flat_map(|cluster| &cluster.risks) {
                self.machine.say(&format!("warning: {risk}"));
            }
            self.progress.is_halted = true;
            self.enter(self.progress.phase.max(Phase::Halting))?;
            match self.halt(is_running) {
                Err(State::Failed(cause)) => return Err(self.undo_halt(&cause)),
                result => return result,
            }
        }
        Ok(condition)
    }

    fn halt(&mut self, is_running: bool) -> Result<Condition, State> {
        if is_running {
            self.machine.say("halting the node");
            self.machine.act(Action::Halt, &self.progress)?;
        }
        self.wait(
            self.settings.reboot_timeout,
            "the other nodes have not taken over",
            |turn| {
                let condition = turn.machine.look(Depth::Health)?;
                Ok(match &condition.cluster {
                    Some(cluster) if cluster.is_node_halted() => cluster.serves().map(|()| condition),
                    _ => Err(Obstacle::Transient("the node is not halted".into())),
                })
            },
        )
    }

    /// Starts the node again after a failure, because it may be the only node on which its packages still work. Returns the failure to
    /// report.
    fn undo_halt(&mut self, cause: &str) -> State {
        match self.rejoin() {
            Ok(()) => State::Failed(format!("{cause}; the node is back, and all packages run")),
            Err(error) => State::Failed(format!("{cause}; cannot undo the halt: {error}")),
        }
    }

    /// Starts the halted node, and waits until its cluster serves again.
    fn rejoin(&mut self) -> Result<(), State> {
        // A turn that has got no further than the halt is back at its beginning. Any later phase is kept.
        let phase = match self.progress.phase {
            Phase::Halting => Phase::Waiting,
            phase => phase,
        };
        self.join()?;
        self.enter(phase)?;
        self.wait(self.settings.health_timeout, "the cluster has not recovered", |turn| {
            let verdict = turn.machine.look(Depth::Health)?.cluster.unwrap_or_default().serves();
            Ok(verdict.map_err(|obstacle| Obstacle::Transient(obstacle.into_text())))
        })
    }

    fn drain(&mut self, condition: &Condition) -> Result<(), State> {
        if !condition.needs_drain() {
            return Ok(());
        }
        self.progress.is_drained = true;
        self.machine.record(&self.progress)?;
        self.machine.say("draining");
        self.machine.act(Action::Drain, &self.progress)
    }

    fn undrain(&mut self) -> Result<(), State> {
        if self.progress.is_drained {
            self.machine.say("undraining");
            self.wait(self.settings.health_timeout, "it is still drained", |turn| {
                turn.attempt(Action::Undrain)
            })?;
            self.progress.is_drained = false;
        }
        Ok(())
    }

    fn run_command(&mut self) -> Result<(), State> {
        if !self.has_command {
            return Ok(());
        }
        self.machine.say("running the command");
        // An upgrade may restart sshd or the network. If the connection is lost, `Action::Command` is repeated: it does not start the
        // command again, but waits for its result.
        let mut result = self.machine.act(Action::Command, &self.progress);
        if let Err(State::Unreachable(cause)) = &result {
            self.machine
                .say(&format!("{cause}; the output is repeated when the host answers again"));
            result = self.wait(
                self.settings.reboot_timeout,
                "the result of the command is unknown",
                |turn| turn.machine.act(Action::Command, &turn.progress).map(Ok),
            );
        }

        if let Err(State::Exited(_) | State::TimedOut(_)) = result {
            self.progress.failures += 1;
            self.enter(Phase::Command)?;
        }
        result
    }

    /// Waits until a reboot would cut nothing off. Returns false if the host needs no reboot.
    fn prepare_reboot(&mut self) -> Result<bool, State> {
        let limit = self.settings.reboot_timeout;
        // A turn that is continued may find its host down, so first wait until the host answers.
        self.wait(limit, "it has not returned", |turn| {
            turn.machine.look(Depth::Boot).map(Ok)
        })?;

        let prepared = self.wait(limit, IS_BUSY, |turn| {
            let condition = turn.machine.look(Depth::Upkeep)?;
            // The reboot has already happened or begun, so `reboot` only has to wait for its end.
            if condition.boot_id != turn.progress.boot_id || condition.is_stopping {
                return Ok(Ok(true));
            }

            // A host that cannot tell whether it needs a reboot gets one.
            let is_due = turn.settings.when == When::Always || condition.reboot_needed != Some(false);
            let verdict = if is_due {
                condition.can_reboot()
            } else {
                condition.is_idle(false)
            };
            if let Some(reason) = condition.reboot_reason()
                && is_due
                && verdict.is_ok()
            {
                turn.machine.say(&format!("it needs a reboot: {reason}"));
            }
            Ok(verdict.map(|()| is_due))
        });
        match prepared {
            Err(State::Failed(cause)) if self.progress.is_halted => Err(self.undo_halt(&cause)),
            result => result,
        }
    }

    /// Requests the reboot, if one is due, and waits until the host has finished its next boot.
    fn reboot(&mut self) -> Result<(), State> {
        if !self.prepare_reboot()? {
            return Ok(());
        }

        let mut is_requested = false;
        self.wait(self.settings.reboot_timeout, "it has not returned", |turn| {
            let condition = turn.machine.look(Depth::Boot)?;
            // The host is back with a new boot. Wait for the end of that boot, unless the previous one never finished either.
            if condition.boot_id != turn.progress.boot_id {
                turn.progress.rebooted = true;
                let was_booting = turn.progress.baseline.as_ref().is_some_and(|before| before.was_booting);
                if !condition.is_booting || was_booting {
                    return Ok(Ok(()));
                }
                let jobs = condition.jobs.join(", ");
                let cause = if jobs.is_empty() {
                    "it is still booting".into()
                } else {
                    format!("it is still booting, and waits for {jobs}")
                };
                return Ok(Err(Obstacle::Transient(cause)));
            }

            // The host still runs its old boot, and must be asked to reboot.
            if !is_requested && !condition.is_stopping {
                // Since the command began, another node may have failed, or somebody may have started this node. So take it out again.
                let condition = turn.take_out()?;
                turn.forget_temporary_mounts(&condition)?;
                turn.drain(&condition)?;
                turn.machine.say("rebooting");
                match turn.machine.act(Action::Reboot, &turn.progress) {
                    Ok(()) => is_requested = true,
                    // Other work has just begun on the host. Wait for its end; the next round requests the reboot again.
                    Err(State::Exited(BUSY)) => {
                        turn.prepare_reboot()?;
                    }
                    Err(state) => return Err(state),
                }
            }
            Ok(Err(Obstacle::Transient("it has not gone down".into())))
        })
    }

    /// Removes the [temporary mounts](Condition::temporary_mounts) from the baseline, so that the check of health does not miss them.
    fn forget_temporary_mounts(&mut self, condition: &Condition) -> Result<(), State> {
        let Some(before) = &mut self.progress.baseline else {
            return Ok(());
        };
        let points = condition.temporary_mounts(before);
        if points.is_empty() {
            return Ok(());
        }
        before.mounts.retain(|point| !points.contains(point));
        self.machine.say(&format!(
            "warning: unmounted meanwhile, and not in /etc/fstab: {}",
            points.join(", ")
        ));
        self.machine.record(&self.progress)
    }

    fn join(&mut self) -> Result<(), State> {
        self.machine.say("starting the node");
        self.wait(self.settings.health_timeout, "it has not joined its cluster", |turn| {
            let condition = turn.machine.look(Depth::Health)?;
            if !condition.tasks.is_empty() {
                return Ok(Err(Obstacle::Transient("an earlier step is still running".into())));
            }
            if condition.cluster.is_some_and(|cluster| cluster.is_node_running()) {
                return Ok(Ok(()));
            }
            // A start that is under way, such as that of the boot, may make this join fail. So a failure is only retried.
            turn.attempt(Action::Join)
        })?;
        self.progress.is_halted = false;
        Ok(())
    }

    /// An action that may succeed when it is repeated.
    fn attempt(&mut self, action: Action) -> Checked<()> {
        match self.machine.act(action, &self.progress) {
            Err(State::Failed(cause)) => Ok(Err(Obstacle::Transient(cause))),
            result => result.map(Ok),
        }
    }

    fn check_health(&mut self) -> Result<(), State> {
        self.wait(self.settings.health_timeout, "it is not healthy", |turn| {
            if let Err(obstacle) = turn.health()? {
                return Ok(Err(obstacle));
            }
            // A daemon may crash just after its start.
            turn.machine.sleep(INTERVAL)?;
            turn.health()
        })
    }

    fn health(&mut self) -> Checked<()> {
        let condition = self.machine.look(Depth::Health)?;
        if let Some(Err(obstacle)) = condition.cluster.as_ref().map(|cluster| cluster.is_ready()) {
            return Ok(Err(obstacle));
        }
        self.progress.stays_halted = condition
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.is_node_halted());
        self.forget_temporary_mounts(&condition)?;

        let before = self.progress.baseline.clone().unwrap_or_default();
        self.progress.lost_mounts = condition.lost_mounts(&before);
        self.progress.read_only_mounts = condition.newly_read_only(&before);
        self.progress.lost_services = condition.lost_services(&before);
        self.progress.failed_jobs = condition.newly_failed_jobs(&before);
        // The user's check of health replaces the comparison with the baseline.
        if self.settings.health.is_some() {
            return self.attempt(Action::Check);
        }

        let problems = condition.problems(&before);
        Ok(if problems.is_empty() {
            Ok(())
        } else {
            Err(Obstacle::Transient(problems.join("; ")))
        })
    }
}
