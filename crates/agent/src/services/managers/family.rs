//! The units behind the name of a service, and their joint state. A *group* is a target, or a service without a process of its own;
//! its *parts* are the units that have `PartOf=` it, or to which it passes a reload on.

use std::collections::BTreeSet;
use std::time::Duration;

use bstr::ByteSlice;

use super::script;
use super::unit::{self, Kind, PROPERTIES, State, Unit};
use crate::quiet_command::{self, Exit, Failed};
use dsau_base::diag::plain;
use dsau_base::sys::process::{self, Argv, Command};

/// The lines of one `systemctl show` that are read: enough for a thousand units.
const MAX_LINES: usize = 50_000;

#[derive(Clone, Debug, Default)]
pub struct Family {
    /// The unit of the rule. It has no properties if there is none.
    pub main: Unit,
    /// The socket with the name of the service.
    pub socket: Option<Unit>,
    /// Other sockets that start the service.
    pub other_sockets: Vec<Unit>,
    /// The daemons and groups that a group consists of, at any depth.
    pub parts: Vec<Unit>,
    /// What a socket, timer or path starts.
    pub triggered: Vec<Unit>,
}

pub fn systemctl(verb: &str, units: &[&str], timeout: Duration) -> Result<Vec<String>, Failed> {
    let words = [&["systemctl", "--no-ask-password", "--no-pager", verb, "--"], units].concat();
    quiet_command::program(&words, timeout)
}

pub fn show(names: &[String], timeout: Duration) -> Result<Vec<Unit>, Failed> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let mut words = vec!["systemctl", "--no-pager", "show", "--all", PROPERTIES, "--"];
    words.extend(names.iter().map(String::as_str));
    Ok(existing(&output_of(&words, timeout)?))
}

/// The units that run or are starting, of the types that start and stop with services.
pub fn active_units(timeout: Duration) -> Result<BTreeSet<String>, Failed> {
    let words = "systemctl --no-pager --no-legend --plain --full list-units \
        --type=service,socket,timer,path,target --state=active,activating,reloading";
    let lines = output_of(&Vec::from_iter(words.split(' ')), timeout)?;
    Ok(lines
        .iter()
        .filter_map(|line| line.split(' ').next())
        .filter(|name| name.contains('.'))
        .map(String::from)
        .collect())
}

/// Runs a program and returns its lines. [`quiet_command::program`] keeps too few of them for the lists of systemctl.
fn output_of(words: &[&str], timeout: Duration) -> Result<Vec<String>, Failed> {
    let mut lines = Vec::new();
    let command = Command {
        timeout: Some(timeout),
        search_path: true,
        ..Command::new(Argv::Direct(words.iter().map(|word| (*word).into()).collect()))
    };
    let outcome = process::run(&command, &mut |line| {
        if lines.len() < MAX_LINES {
            lines.push(line.trim().to_str_lossy().into_owned());
        }
    });
    let exit = match outcome {
        Ok(outcome) if outcome.success() => return Ok(lines),
        Ok(outcome) if outcome.timed_out => Exit::Timeout(timeout.as_secs()),
        Ok(outcome) => Exit::Status(outcome.status),
        Err(error) => Exit::NotStarted(plain(&error.to_string())),
    };
    let output = lines.pop().into_iter().collect();
    Err(Failed { exit, output })
}

fn existing(lines: &[String]) -> Vec<Unit> {
    let mut units = unit::parse(lines);
    units.retain(|unit| unit.exists() || !unit.is_stopped());
    units
}

/// The parts of a group, at any depth. A oneshot without `RemainAfterExit=` is a job, and does not count as a part.
fn parts_of(group: &Unit, timeout: Duration) -> Result<Vec<Unit>, Failed> {
    const LINKS: &[&str] = &["ConsistsOf", "PropagatesReloadTo"];
    let mut parts = Vec::new();
    let mut names = group.names(LINKS);
    let mut seen = BTreeSet::from([group.id().to_string()]);
    while !names.is_empty() {
        names.sort();
        names.retain(|name| (name.ends_with(".service") || name.ends_with(".target")) && seen.insert(name.clone()));
        let mut level = show(&names, timeout)?;
        level.retain(|unit| unit.is_daemon() || unit.kind() == Kind::Group);
        names = level
            .iter()
            .filter(|unit| unit.kind() == Kind::Group)
            .flat_map(|unit| unit.names(LINKS))
            .collect();
        parts.append(&mut level);
    }
    Ok(parts)
}

impl Family {
    /// `candidates`: the units that the name may mean, the preferred one first.
    pub fn load(candidates: &[String], timeout: Duration) -> Result<Family, Failed> {
        let units = show(candidates, timeout)?;
        // A rule that names a socket has only one candidate, and that socket is then the main unit.
        let is_socket = |unit: &&Unit| candidates.len() > 1 && unit.is_socket();
        let main = units.iter().find(|unit| !is_socket(unit)).cloned().unwrap_or_default();
        let socket = units.iter().find(is_socket).cloned();
        // The units that these properties of the main unit name, and that end in `suffix`, except the socket above.
        let related = |properties: &[&str], suffix: &str| {
            let names: BTreeSet<String> = main.names(properties).into_iter().collect();
            let is_new = |name: &String| socket.as_ref().is_none_or(|socket| socket.id() != name);
            let names = names.into_iter().filter(|name| name.ends_with(suffix) && is_new(name));
            show(&names.collect::<Vec<_>>(), timeout)
        };
        let mut family = Family {
            other_sockets: related(&["TriggeredBy"], ".socket")?,
            ..Family::default()
        };
        match main.kind() {
            Kind::Group => family.parts = parts_of(&main, timeout)?,
            // The connections of a socket with `Accept=` are left alone.
            Kind::Trigger if !main.flag("Accept") => family.triggered = related(&["Triggers"], "")?,
            _ => {}
        }
        Ok(Family { main, socket, ..family })
    }

    /// Asks the start scripts of generated units for which systemd knows no process.
    pub fn ask_scripts(&mut self, timeout: Duration) {
        for unit in self.parts.iter_mut().chain([&mut self.main]) {
            let lacks_process = unit.is_active() && !unit.has_main_process();
            unit.is_dead_by_script =
                lacks_process && unit.script().is_some_and(|path| script::reports_dead(path, timeout));
        }
    }

    pub fn all(&self) -> impl Iterator<Item = &Unit> {
        self.stoppable().chain(&self.triggered)
    }

    /// The daemons that a socket or path has started. What a timer starts is a job, whatever its type.
    pub fn triggered_daemons(&self) -> impl Iterator<Item = &Unit> {
        let is_started = |unit: &&Unit| unit.is_daemon() && unit.state() != State::Inactive && !self.main.is_timer();
        self.triggered.iter().filter(is_started)
    }

    pub fn sockets(&self) -> impl Iterator<Item = &Unit> {
        self.socket.iter().chain(&self.other_sockets)
    }

    /// The units that must be stopped for the service to stay stopped, the sockets first.
    pub fn stoppable(&self) -> impl Iterator<Item = &Unit> {
        self.sockets()
            .chain([&self.main])
            .chain(&self.parts)
            .filter(|unit| !unit.id().is_empty())
    }

    /// The socket, if it starts the service on demand.
    pub fn activating_socket(&self) -> Option<&Unit> {
        let service = &self.main;
        let socket = self.socket.as_ref()?;
        // A service that is enabled itself is expected to run, and so is one whose socket has lost its unit file.
        if service.is_enabled() || (service.exists() && !socket.exists()) {
            return None;
        }

        // An active socket suggests a start on demand. It proves nothing if it is only a dependency that a disabled service has started.
        let is_dependency = service.pulls_in(socket) && service.text("UnitFileState") == "disabled";
        let is_listening = socket.state() != State::Inactive && !is_dependency;
        // A stopped service that cannot be enabled needs its socket.
        let is_only_way = service.text("UnitFileState") == "static"
            && service.is_stopped()
            && socket.text("UnitFileState") == "disabled";
        // A socket without a service of its name starts instances of a template, so it also counts.
        (socket.is_enabled() || !service.exists() || is_only_way || is_listening).then_some(socket)
    }

    /// The unit that is started and enabled.
    pub fn leader(&self) -> &Unit {
        self.activating_socket().unwrap_or(&self.main)
    }

    /// The main unit, and the groups among its parts that are in use.
    fn groups(&self) -> impl Iterator<Item = &Unit> {
        let is_used = |part: &&Unit| part.kind() == Kind::Group && (part.is_active() || self.main.pulls_in(part));
        std::iter::once(&self.main).chain(self.parts.iter().filter(is_used))
    }

    fn pulls_in(&self, part: &Unit) -> bool {
        self.groups().any(|group| group.pulls_in(part))
    }

    /// Whether a part has to run while its group does. One that was stopped and is not started at boot does not.
    pub fn needs(&self, part: &Unit) -> bool {
        let is_wanted = self.pulls_in(part) || part.is_enabled() || part.state() != State::Inactive;
        is_wanted && !part.is_masked() && !part.is_skipped() && !part.is_clustered()
    }

    /// The running units outside of the family that a stop of the service would stop.
    pub fn dependents(&self, timeout: Duration) -> Result<BTreeSet<String>, Failed> {
        let mut seen: BTreeSet<String> = self.all().map(|unit| unit.id().into()).collect();
        let mut found = BTreeSet::new();
        let mut level = self.stoppable().cloned().collect::<Vec<_>>();
        while !level.is_empty() {
            let names: Vec<String> = level
                .iter()
                .flat_map(|unit| unit.names(&["RequiredBy", "BoundBy", "ConsistsOf"]))
                .filter(|name| seen.insert(name.clone()))
                .collect();
            level = show(&names, timeout)?;
            level.retain(|unit| unit.is_active() && !unit.is_clustered());
            found.extend(level.iter().map(|unit| unit.id().to_string()));
        }
        Ok(found)
    }

    /// The parts that the start of the group starts.
    pub fn wanted_parts(&self) -> BTreeSet<String> {
        self.parts
            .iter()
            .filter(|part| self.pulls_in(part))
            .map(|part| part.id().into())
            .collect()
    }

    /// Whether a reload reaches every running process.
    pub fn can_reload(&self) -> bool {
        let reached: Vec<_> = self
            .groups()
            .flat_map(|group| group.names(&["PropagatesReloadTo"]))
            .collect();
        let is_reached = |part: &Unit| part.flag("CanReload") && reached.iter().any(|name| name == part.id());
        self.main.flag("CanReload")
            && self.main.is_active()
            && self.parts.iter().all(|part| part.is_stopped() || is_reached(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::managers::unit::example;

    #[test]
    fn socket_that_its_service_starts_is_not_on_demand() {
        for (service, socket, is_on_demand) in [
            ("UnitFileState=disabled,Requires=a.socket", "ActiveState=active", false),
            (
                "UnitFileState=disabled,Requires=a.socket",
                "UnitFileState=enabled",
                true,
            ),
            ("UnitFileState=static,Requires=a.socket", "ActiveState=active", true),
            ("UnitFileState=disabled", "ActiveState=active", true),
            ("UnitFileState=disabled", "ActiveState=inactive", false),
            (
                "UnitFileState=static,ActiveState=inactive",
                "UnitFileState=disabled,ActiveState=inactive",
                true,
            ),
            (
                "UnitFileState=static,ActiveState=active",
                "UnitFileState=disabled,ActiveState=inactive",
                false,
            ),
            ("UnitFileState=enabled", "UnitFileState=enabled", false),
        ] {
            let family = Family {
                main: example(&format!("Id=a.service,LoadState=loaded,{service}")),
                socket: Some(example(&format!("Id=a.socket,LoadState=loaded,{socket}"))),
                ..Family::default()
            };
            assert_eq!(family.activating_socket().is_some(), is_on_demand, "{service} {socket}");
        }
    }
}
