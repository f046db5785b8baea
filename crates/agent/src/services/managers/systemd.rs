//! A service under systemd, through systemctl(1).
//!
//! One service may consist of several units, its [`Family`]. A *group* is a unit without a process of its own, such as
//! `postgresql.service`, and its *parts* are the units that do the work, such as `postgresql@16-main.service`. The *leader* is the unit
//! that is started and enabled: the socket if that starts the service on demand, and otherwise the main unit. The [`History`] has what
//! earlier runs since the boot have seen.

mod boot;
mod load;
mod stop;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::family::{self, Family};
use super::history::{Counter, History, monotonic_now};
use super::manager::{Manager, ServiceCondition};
use super::unit::{Kind, State, Unit};
use crate::quiet_command::{self, Exit, Failed};
use crate::services::decisions::spec::Spec;
use crate::services::decisions::status::{Obstacle, Status, Step, outliving};
use dsau_base::sys::Paths;
use dsau_transfer::fsx::{Place, make_dir};

pub use boot::{alias_links, boot_links, enabled_instances};

pub struct Systemd {
    spec: Spec,
    paths: Paths,
    timeout: Duration,
    /// When this manager was created, in the form that `journalctl --since` takes.
    since: String,
    family: Family,
    history: History,
    /// The sockets as they were before the unit files were read again; `None` if they were not.
    sockets_before_reload: Option<Vec<Unit>>,
    /// The daemons that were restarted with their trigger.
    restarted: BTreeSet<String>,
    /// The parts that the group needed before the last step, without those that only the history names.
    parts_before_step: BTreeSet<String>,
    /// The parts that were down before the change, and so do not count in the status; see [`Manager::excuse_stopped_parts`].
    excused: BTreeSet<String>,
    /// The parts that the group no longer wants since the unit files were read again.
    retired: BTreeSet<String>,
    /// The parts that the group wants only since the unit files were read again.
    added: BTreeSet<String>,
}

/// The test of sd_booted(3).
pub fn is_booted(paths: &Paths) -> bool {
    paths.at("/run/systemd/system").is_dir()
}

fn ids<'u>(units: impl IntoIterator<Item = &'u Unit>) -> Vec<&'u str> {
    units.into_iter().map(Unit::id).filter(|id| !id.is_empty()).collect()
}

impl Systemd {
    pub fn new(spec: &Spec, paths: &Paths) -> Systemd {
        let now = jiff::Timestamp::now();
        Systemd {
            spec: spec.clone(),
            paths: paths.clone(),
            timeout: spec.timeout,
            since: format!("@{}.{:06}", now.as_second(), now.subsec_microsecond()),
            family: Family::default(),
            history: History::read(&History::dir(paths), spec.key()),
            sockets_before_reload: None,
            restarted: BTreeSet::new(),
            parts_before_step: BTreeSet::new(),
            excused: BTreeSet::new(),
            retired: BTreeSet::new(),
            added: BTreeSet::new(),
        }
    }

    fn is_sshd(&self) -> bool {
        self.spec.key() == "sshd"
    }

    /// Does nothing without units.
    fn systemctl<'u>(&self, verb: &str, units: impl IntoIterator<Item = &'u Unit>) -> Result<(), Failed> {
        match ids(units).as_slice() {
            [] => Ok(()),
            units => family::systemctl(verb, units, self.timeout).map(drop),
        }
    }

    fn daemon_reload(&self) -> Result<(), Failed> {
        family::systemctl("daemon-reload", &[], self.timeout).map(drop)
    }

    /// Starts or restarts a unit, also one that has reached its start limit.
    fn start(&self, verb: &str, unit: &Unit) -> Result<(), Failed> {
        // Fails for a unit that is not loaded, which has no limit to reset.
        let _ = self.systemctl("reset-failed", [unit]);
        // Two states need a restart instead. A start does nothing for a unit that is still active although its daemon has ended
        // (`Defunct`), and may wait out the delay of an automatic restart (`Restarting`).
        let needs_restart = matches!(unit.state(), State::Defunct | State::Restarting);
        self.systemctl(if needs_restart { "restart" } else { verb }, [unit])
    }

    /// The parts of a group that have to run.
    fn needed_parts(&self) -> impl Iterator<Item = &Unit> {
        self.family
            .parts
            .iter()
            .filter(|part| self.counts(part))
            .filter(|part| self.family.needs(part) || self.history.parts.contains(part.id()))
    }

    /// Whether the state of a part counts for that of the service.
    fn counts(&self, part: &Unit) -> bool {
        !self.excused.contains(part.id()) && !self.retired.contains(part.id())
    }

    /// After a step, attends to the parts that do not count in the status. The excused ones are started if possible. The retired ones are
    /// stopped if the change has removed files, or if they are not active anyway.
    fn tend_other_parts(&mut self) -> Result<(), Failed> {
        if self.excused.is_empty() && self.retired.is_empty() {
            return Ok(());
        }
        self.status()?;
        for part in &self.family.parts {
            // Errors are ignored, because the next status shows what is still wrong.
            if self.excused.contains(part.id()) {
                let _ = self.start("start", part);
            } else if self.retired.contains(part.id()) && (self.spec.has_removals() || !part.is_active()) {
                let _ = self.systemctl("stop", [part]);
                let _ = self.systemctl("reset-failed", [part]);
            }
        }

        // A new part is not excused: if it fails, the files that brought it are to blame.
        self.excused = &self.excused - &self.added;
        Ok(())
    }

    /// The units whose processes are the service.
    fn workers(&self) -> impl Iterator<Item = &Unit> {
        let main = &self.family.main;
        // A daemon that the main unit has triggered counts if the main unit is a socket, or if this run has restarted the daemon with its
        // trigger. Otherwise it may be a mere job of a path unit, whose failure is not that of the service.
        let is_worker = |unit: &&Unit| main.is_socket() || self.restarted.contains(unit.id());
        let triggered = self.family.triggered_daemons().filter(is_worker);
        std::iter::once(main).chain(self.needed_parts()).chain(triggered)
    }

    fn invocation(&self) -> &str {
        self.family.main.invocation()
    }

    fn is_up(&self) -> bool {
        let main = &self.family.main;
        let leader = self.family.leader();
        if self.family.activating_socket().is_some() {
            return leader.is_active() && !main.has_crashed();
        }
        match (main.kind(), main.state()) {
            (Kind::Oneshot, State::Starting) => true,
            // A oneshot is up once it has run. The history knows whether that was with the current files; failing that, any run counts.
            (Kind::Oneshot, State::Inactive) => {
                !main.is_skipped() && self.history.has_run.unwrap_or_else(|| main.has_exited())
            }
            (Kind::Trigger, state) => state == State::Active && !self.workers().any(Unit::has_crashed),
            _ => self.workers().all(Unit::is_active) && !self.has_lost_part(),
        }
    }

    /// systemd unloads an instance that has ended without a failure, and then no longer lists it as a part.
    fn has_lost_part(&self) -> bool {
        self.lost_parts().next().is_some()
    }

    fn lost_parts(&self) -> impl Iterator<Item = &str> {
        let is_lost = |id: &&str| self.family.parts.iter().all(|part| part.id() != *id);
        self.history.parts.iter().map(String::as_str).filter(is_lost)
    }

    /// The messages in the journal of systemd that fit these matches, since this manager was created.
    fn journal(&self, matches: &[String]) -> Vec<String> {
        let _ = quiet_command::program(&["journalctl", "--sync"], self.timeout);
        let mut words = vec![
            "journalctl",
            "--quiet",
            "--no-pager",
            "--output=cat",
            "--since",
            &self.since,
        ];
        words.extend(matches.iter().map(String::as_str));
        quiet_command::program(&words, self.timeout).unwrap_or_default()
    }
}

impl Manager for Systemd {
    fn status(&mut self) -> Result<Status, Failed> {
        self.family = Family::load(&self.spec.units(), self.timeout)?;
        self.family.ask_scripts(self.timeout);
        // A forking unit whose daemon has ended looks like one that never had a process, so the history remembers that it had one.
        self.history.has_forked_daemon |= self.family.main.has_forked_daemon();
        self.family.main.had_process = self.history.has_forked_daemon;
        let family = &self.family;
        let main = &self.family.main;
        let now = monotonic_now();
        let has_socket = family.socket.as_ref().is_some_and(Unit::is_active);
        let daemons = || self.workers().filter(|unit| unit.is_daemon());
        let restarts = daemons()
            .filter(|unit| unit.is_active())
            .filter_map(|unit| self.history.restarts_of(unit, now));
        let is_up = self.is_up();
        let stopped = family.stoppable().all(Unit::is_stopped);
        Ok(Status {
            installed: family.leader().exists(),
            running: is_up || !stopped,
            is_up,
            stopped,
            enabled: self.is_enabled(),
            // On SIGHUP, sshd loses a socket that it got from systemd, and exits.
            can_reload: family.can_reload() && !(self.is_sshd() && has_socket),
            is_stale: family.all().any(|unit| unit.flag("NeedDaemonReload")),
            is_generated: main.is_generated(),
            has_lost_file: main.has_lost_file(),
            is_outdated: !main.is_stopped() && self.history.outdated.as_deref() == Some(self.invocation()),
            has_parts: main.kind() == Kind::Group && !family.parts.is_empty(),
            is_on_demand: family.activating_socket().is_some(),
            is_clustered: main.is_clustered() || family.leader().is_clustered(),
            restart_counter: daemons().map(Unit::restarts).sum(),
            // Of several daemons, the one whose restarts look most like a loop is reported.
            restarts: restarts.max_by_key(|restarts| (restarts.is_loop(), restarts.may_continue())),
            last_lifetime: daemons().filter_map(Unit::last_lifetime).min(),
            has_crashed: daemons().any(Unit::has_crashed),
            has_triggered: family.triggered_daemons().next().is_some(),
            is_unproven: self.history.is_unproven,
            changed_at: self.workers().filter_map(Unit::changed_at).max(),
            started_at: daemons().filter_map(Unit::active_since).max(),
        })
    }

    fn permit(&self) -> Option<PathBuf> {
        self.family.main.permit().or_else(|| self.family.leader().permit())
    }

    fn obstacle(&self, step: Step) -> Option<Obstacle> {
        let main = &self.family.main;
        let leader = self.family.leader();
        // If the service is inactive behind its socket, the step acts on the socket, so the settings of the socket count.
        let unit = if main.state() == State::Inactive { leader } else { main };
        let (starts, stops) = match step {
            Step::Start => (true, false),
            Step::Restart => (true, true),
            Step::Stop => (false, true),
            Step::Reload | Step::Enable | Step::Disable => (false, false),
        };
        if (step.loads() || step == Step::Enable) && (main.is_masked() || leader.is_masked()) {
            Some(Obstacle::Masked)
        } else if stops && unit.flag("RefuseManualStop") {
            Some(Obstacle::RefusesStop)
        } else {
            (starts && unit.flag("RefuseManualStart")).then_some(Obstacle::RefusesStart)
        }
    }

    fn perform(&mut self, step: Step) -> Result<(), Failed> {
        // First note what has to run after the step, so that a later run can complete it if it fails.
        if step.loads() {
            self.parts_before_step = self
                .family
                .parts
                .iter()
                .filter(|part| self.family.needs(part) && self.counts(part))
                .map(|part| part.id().into())
                .collect();
            // The unit files have been read again. They may have removed a part, so the parts that earlier runs have noted are forgotten.
            if self.sockets_before_reload.is_some() {
                self.history.parts.clear();
            }
            self.history.parts.extend(self.parts_before_step.iter().cloned());
            self.history.has_run = Some(false);
        }

        if step == Step::Restart {
            self.history.dependents.extend(self.family.dependents(self.timeout)?);
        }
        if matches!(step, Step::Start | Step::Restart) {
            self.history.sockets = self.changed_sockets();
            self.regenerate_sshd_socket()?;
            self.systemctl("stop", self.family.sockets().filter(|socket| !socket.exists()))?;
        }

        let family = &self.family;
        let result = match (step, family.activating_socket()) {
            (Step::Start | Step::Restart, Some(socket)) => self.load_on_demand(step, socket),
            (Step::Start | Step::Restart, None) if family.main.kind() == Kind::Trigger => self.load_trigger(step),
            (Step::Start | Step::Restart, None) => self.load(step),
            (Step::Reload, _) => self.reload(),
            (Step::Enable, _) => self.systemctl("enable", [family.leader()]),
            (Step::Stop, _) => self.stop(),
            (Step::Disable, _) => self.disable(),
        };
        // This is done even if the step has failed, because a second try would no longer know which parts were retired.
        let tended = self.tend_other_parts();
        result.and(tended)
    }

    fn stopped_parts(&self) -> BTreeSet<String> {
        let (running, stopped): (Vec<_>, Vec<_>) = self.needed_parts().partition(|part| part.is_active());
        // Parts count as stopped only while the group as such works: it is active, a real part of it runs, and none has been unloaded.
        // Otherwise the whole service is down.
        let is_partial =
            running.iter().any(|part| !part.is_target()) && self.family.main.is_active() && !self.has_lost_part();
        if !is_partial {
            return BTreeSet::new();
        }
        stopped.iter().map(|part| part.id().into()).collect()
    }

    fn excuse_stopped_parts(&mut self) -> bool {
        self.excused = self.spec.stopped_before.clone().unwrap_or_else(|| self.stopped_parts());
        !self.excused.is_empty()
    }

    fn include_all_parts(&mut self) {
        *self = Systemd::new(&self.spec, &self.paths);
    }

    fn start_dependents(&mut self) -> Result<(), Failed> {
        let names = Vec::from_iter(std::mem::take(&mut self.history.dependents));
        let mut units = family::show(&names, self.timeout)?;
        units.retain(|unit| unit.is_stopped() && unit.exists() && !unit.is_masked());
        let lifetime = units
            .iter()
            .filter(|unit| unit.has_crashed())
            .filter_map(Unit::last_lifetime)
            .filter(|lifetime| *lifetime < self.spec.health_timeout)
            .max();

        self.systemctl("start", &units).map_err(|mut failed| {
            failed.output.insert(0, ids(&units).join(" "));
            failed
        })?;

        // A unit that has crashed soon after an earlier start may do so again. So this waits longer than that unit lived, and then checks
        // all units once more.
        let Some(lifetime) = lifetime else { return Ok(()) };

        std::thread::sleep(outliving(lifetime));
        let names: Vec<String> = units.iter().map(|unit| unit.id().into()).collect();
        match family::show(&names, self.timeout)?
            .iter()
            .find(|unit| unit.has_crashed())
        {
            Some(unit) => Err(Failed {
                exit: Exit::Status(1),
                output: vec![format!("{} has ended again", unit.id())],
            }),
            None => Ok(()),
        }
    }

    fn has_failed(&self) -> bool {
        let mut units = self.workers().chain([self.family.leader()]);
        units.any(|unit| unit.state() == State::Failed) || self.family.leader().is_skipped()
    }

    fn unit_file(&self) -> Option<PathBuf> {
        self.family.main.exists().then(|| self.family.main.file().into())
    }

    fn stop_files(&self) -> Vec<PathBuf> {
        let scripts = self
            .family
            .stoppable()
            .filter_map(Unit::script)
            .flat_map(|script| super::script::with_settings(&self.paths, script));
        self.family
            .stoppable()
            .flat_map(Unit::stop_files)
            .chain(scripts)
            .collect()
    }

    fn stop_companions(&self, is_new: &dyn Fn(&Path) -> bool) -> Result<(), Failed> {
        let has_new_file = |unit: &&Unit| is_new(unit.file());
        self.systemctl("stop", self.family.triggered.iter().filter(has_new_file))?;
        // If its file is a template such as `shop@.service`, all instances are stopped: `shop@*.service`.
        let file = self.family.main.text("FragmentPath").rsplit('/').next();
        match file.and_then(|name| name.split_once("@.")) {
            Some((prefix, kind)) => family::systemctl("stop", &[&format!("{prefix}@*.{kind}")], self.timeout).map(drop),
            None => Ok(()),
        }
    }

    fn has_alias(&self) -> bool {
        self.family.leader().has_install_setting("Alias")
    }

    fn unmet_conditions(&self) -> Option<Vec<String>> {
        let unit = self.family.leader();
        if unit.state() != State::Inactive {
            return None;
        }
        // systemd unloads a skipped unit that no other one refers to. Then only the journal knows.
        let message = self
            .journal(&[format!("UNIT={}", unit.id())])
            .pop()
            .filter(|line| line.to_lowercase().contains("skipped"));
        if message.is_none() && !unit.is_skipped() {
            return None;
        }

        // The message may end in ` (ConditionPathExists=/x).`. If it names no condition, all conditions of the unit are listed.
        let named = message
            .as_deref()
            .and_then(|line| line.rsplit_once(" (Condition")?.1.strip_suffix(")."));
        Some(named.map_or_else(|| unit.conditions(), |rest| vec![format!("Condition{rest}")]))
    }

    fn remember(&mut self, condition: ServiceCondition) -> io::Result<()> {
        let mut history = self.history.clone();
        let now = monotonic_now();
        match condition {
            ServiceCondition::Loaded | ServiceCondition::Running => {
                let counter = |unit: &Unit| {
                    // While the restarts may go on, they keep being counted from the old value.
                    let keeps_old = condition == ServiceCondition::Running
                        && self
                            .history
                            .restarts_of(unit, now)
                            .is_some_and(|restarts| restarts.may_continue());
                    let counter = match self.history.counters.get(unit.id()) {
                        Some(old) if keeps_old => old.clone(),
                        _ => Counter::of(unit, now),
                    };
                    (unit.id().to_string(), counter)
                };
                history.counters = self.workers().map(counter).collect();
                history.is_unproven = condition == ServiceCondition::Loaded;
                history.parts.clear();
                history.sockets.clear();
                history.outdated = None;
            }
            ServiceCondition::Stopped => {
                history = History {
                    has_run: Some(false),
                    ..History::default()
                };
            }
            ServiceCondition::Outdated => history.outdated = Some(self.invocation().into()),
            // After a failure, only the parts that the group really needed are kept. A part that only the history named has had its one
            // attempt, and may have been removed since.
            ServiceCondition::Failed => history.parts.clone_from(&self.parts_before_step),
        }
        self.history = history;
        self.history.write(&History::dir(&self.paths), self.spec.key())
    }

    fn reload_units(&mut self) -> Result<(), Failed> {
        self.sockets_before_reload = Some(self.family.sockets().cloned().collect());
        let wanted = self.family.wanted_parts();
        // If the unit has changed, what is known about its process no longer holds.
        self.history.has_forked_daemon &= !self.family.main.flag("NeedDaemonReload");
        // Parts that have lost their files are stopped first. After the daemon-reload they would be unlisted, and have no stop command.
        let is_removed = |part: &&Unit| part.has_lost_file() && !part.is_stopped() && !part.is_clustered();
        self.systemctl("stop", self.family.parts.iter().filter(is_removed))?;
        self.daemon_reload()?;
        if !wanted.is_empty() {
            let wanted_now = Family::load(&self.spec.units(), self.timeout)?.wanted_parts();
            self.retired = &wanted - &wanted_now;
            self.added = &wanted_now - &wanted;
        }
        Ok(())
    }

    fn forget_if_removed(&mut self) -> Result<(), Failed> {
        let status = self.status()?;
        if !self.family.main.exists() || status.has_lost_file {
            // Fails for a unit that systemd has forgotten already.
            let _ = self.systemctl("reset-failed", [&self.family.main]);
            self.remove_dead_links()?;
        }
        Ok(())
    }

    /// `sshd -t` fails without /run/sshd, which exists only while the service runs. At the start systemd sets owner and mode.
    fn prepare_validation(&self) {
        for name in self.family.main.text("RuntimeDirectory").split_whitespace() {
            // If this fails and matters, the validator says so.
            let place = Place::with_parents(&Path::new("/run").join(name), 0o755);
            let _ = place.and_then(|(place, _)| make_dir(&place.dir, place.name(), 0o755));
        }
    }

    fn log(&self) -> Vec<String> {
        let units = ids(self.workers().chain(&self.family.triggered).chain(&self.family.socket));
        let about = |field: &str| {
            let matches: Vec<String> = units.iter().map(|id| format!("{field}={id}")).collect();
            self.journal(&matches)
        };
        if units.is_empty() {
            return Vec::new();
        }

        // The lines of the service itself, or else those of systemd about it.
        let mut lines = about("_SYSTEMD_UNIT");
        if lines.is_empty() {
            lines = about("UNIT");
        }
        crate::reporting::redaction::remove_secret_files(&mut lines, quiet_command::MAX_LINE);
        lines
    }
}
