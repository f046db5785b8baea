//! A service under systemd, through systemctl(1). `family` explains groups and their parts.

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
    before_reload: Option<Vec<Unit>>,
    /// The daemons that were restarted with their trigger.
    restarted: BTreeSet<String>,
    /// The parts that were needed before the last step, without those that only the history names.
    own_parts: BTreeSet<String>,
    /// See [`Manager::excuse_stopped_parts`].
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
            before_reload: None,
            restarted: BTreeSet::new(),
            own_parts: BTreeSet::new(),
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
        // A start does nothing for a defunct unit, and may sit out the delay of an automatic restart.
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

    /// After a step: tries the excused parts, and stops retired ones that have lost their files or their process.
    fn tend_other_parts(&mut self) -> Result<(), Failed> {
        if self.excused.is_empty() && self.retired.is_empty() {
            return Ok(());
        }
        self.status()?;
        for part in &self.family.parts {
            // The next status shows what is still wrong.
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
        // What a path starts may be a job, whose result is not that of the rule.
        let counts = |unit: &&Unit| main.is_socket() || self.restarted.contains(unit.id());
        let triggered = self.family.triggered_daemons().filter(counts);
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
        // An idle service behind a socket is not touched.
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
        if step.loads() {
            self.own_parts = self
                .family
                .parts
                .iter()
                .filter(|part| self.family.needs(part) && self.counts(part))
                .map(|part| part.id().into())
                .collect();
            // New unit files may have removed a part.
            if self.before_reload.is_some() {
                self.history.parts.clear();
            }
            self.history.parts.extend(self.own_parts.iter().cloned());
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
        // Also after a failure: a second try no longer knows which parts were retired.
        let tended = self.tend_other_parts();
        result.and(tended)
    }

    fn stopped_parts(&self) -> BTreeSet<String> {
        let (running, stopped): (Vec<_>, Vec<_>) = self.needed_parts().partition(|part| part.is_active());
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

        // A unit that has crashed early before may do so again, and this start must not hide that.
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

        // Not every message names the condition; then all of them are listed.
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
            // A part that the history names gets one attempt: it may have been removed since.
            ServiceCondition::Failed => history.parts.clone_from(&self.own_parts),
        }
        self.history = history;
        self.history.write(&History::dir(&self.paths), self.spec.key())
    }

    fn reload_units(&mut self) -> Result<(), Failed> {
        self.before_reload = Some(self.family.sockets().cloned().collect());
        let wanted = self.family.wanted_parts();
        // The new unit may have no process.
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
