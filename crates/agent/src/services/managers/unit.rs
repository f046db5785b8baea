//! The kinds and states of systemd's units, from the output of `systemctl show`. The properties are described in
//! org.freedesktop.systemd1(5).

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::quadlet;
use super::unit_files::permit_in;
use dsau_base::text::UnitProperties;

pub const PROPERTIES: &str = "--property=Id,Names,LoadState,ActiveState,SubState,UnitFileState,Job,InvocationID,\
    CanReload,ReloadResult,NeedDaemonReload,RefuseManualStart,RefuseManualStop,\
    FragmentPath,SourcePath,DropInPaths,EnvironmentFiles,RuntimeDirectory,\
    Type,RemainAfterExit,PIDFile,GuessMainPID,MainPID,NRestarts,FileDescriptorStoreMax,\
    Listen,Accept,ConditionResult,ConditionTimestampMonotonic,\
    ActiveEnterTimestampMonotonic,ActiveExitTimestampMonotonic,ExecMainExitTimestampMonotonic,\
    StateChangeTimestampMonotonic,\
    Triggers,TriggeredBy,ConsistsOf,PropagatesReloadTo,Wants,Requires,BindsTo,PartOf,WantedBy,RequiredBy,BoundBy,\
    ExecStartPre,ExecStart,ExecStartPost,ExecStop,ExecStopPost,Result,Requisite,Conflicts,Upholds,StopPropagatedFrom,\
    ConflictedBy";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It is active as long as its process runs.
    Daemon,
    /// Generated from a start script. Without a PID file it stays active after its daemon has ended.
    Script,
    /// It does its work and is inactive again.
    Oneshot,
    /// A target, or a service that stays active without a process. Other units may be its parts.
    Group,
    /// A socket, timer or path, which starts another unit.
    Trigger,
    /// A mount, automount or swap.
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Inactive,
    Starting,
    Active,
    /// Active, although its daemon has ended.
    Defunct,
    /// It has ended, and systemd is about to start it again.
    Restarting,
    Stopping,
    Failed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unit {
    properties: UnitProperties,
    /// Its start script says that the daemon is not running.
    pub is_dead_by_script: bool,
    /// It has been seen with a process.
    pub had_process: bool,
}

/// An empty line separates two units.
pub fn parse(lines: &[String]) -> Vec<Unit> {
    let unit_of = |lines: &[String]| Unit {
        properties: UnitProperties::parse(lines.iter().map(String::as_str)),
        ..Unit::default()
    };
    lines
        .split(String::is_empty)
        .map(unit_of)
        .filter(|unit| !unit.id().is_empty())
        .collect()
}

impl Unit {
    pub fn values(&self, property: &str) -> &[String] {
        self.properties.values(property)
    }

    /// Empty if the unit lacks the property.
    pub fn text(&self, property: &str) -> &str {
        self.properties.text(property)
    }

    pub fn flag(&self, property: &str) -> bool {
        self.text(property) == "yes"
    }

    fn number(&self, property: &str) -> u64 {
        self.text(property).parse().unwrap_or(0)
    }

    /// On the monotonic clock; `None` if the event has not happened.
    fn time(&self, event: &str) -> Option<Duration> {
        let micros = self.number(&format!("{event}TimestampMonotonic"));
        (micros > 0).then(|| Duration::from_micros(micros))
    }

    /// The unit names in these properties. systemctl quotes a name that has a backslash.
    pub fn names(&self, properties: &[&str]) -> Vec<String> {
        properties
            .iter()
            .flat_map(|name| self.text(name).split_whitespace())
            .map(|word| word.trim_matches('"').replace(r"\\", r"\"))
            .collect()
    }

    pub fn id(&self) -> &str {
        self.text("Id")
    }

    fn suffix(&self) -> &str {
        self.id().rsplit_once('.').map_or("", |(_, suffix)| suffix)
    }

    pub fn is_socket(&self) -> bool {
        self.suffix() == "socket"
    }

    pub fn is_target(&self) -> bool {
        self.suffix() == "target"
    }

    /// Differs after each start.
    pub fn invocation(&self) -> &str {
        self.text("InvocationID")
    }

    pub fn kind(&self) -> Kind {
        match self.suffix() {
            "socket" | "timer" | "path" => Kind::Trigger,
            "target" => Kind::Group,
            "service" if self.script().is_some() => Kind::Script,
            "service" if self.has_forked_daemon() => Kind::Daemon,
            "service" if self.flag("RemainAfterExit") && self.text("PIDFile").is_empty() => Kind::Group,
            "service" if self.text("Type") == "oneshot" => Kind::Oneshot,
            "service" => Kind::Daemon,
            _ => Kind::Other,
        }
    }

    /// Whether a unit with `Type=forking` is known to have a daemon that systemd tracks. With `RemainAfterExit=`, such a unit may be a
    /// mere script, or its daemon may have left the unit through su(1). So it counts as a daemon only once systemd has seen a process in
    /// it.
    pub fn has_forked_daemon(&self) -> bool {
        let has_process = self.had_process || self.text("SubState") == "running" || self.has_exited();
        self.text("Type") == "forking" && self.flag("GuessMainPID") && has_process
    }

    pub fn state(&self) -> State {
        match (self.text("ActiveState"), self.text("SubState")) {
            ("active", "exited") if self.kind() == Kind::Daemon => State::Defunct,
            ("active", _) if self.is_dead_by_script => State::Defunct,
            ("active" | "reloading" | "refreshing", _) => State::Active,
            (_, phase) if phase.contains("auto-restart") => State::Restarting,
            ("activating", _) => State::Starting,
            ("deactivating" | "maintenance", _) => State::Stopping,
            // Its start waits for another unit.
            _ if self.has_job() => State::Starting,
            ("failed", _) => State::Failed,
            _ => State::Inactive,
        }
    }

    pub fn is_active(&self) -> bool {
        self.state() == State::Active
    }

    /// Whether it has no process, and systemd is not about to start one.
    pub fn is_stopped(&self) -> bool {
        matches!(self.state(), State::Inactive | State::Failed)
    }

    pub fn has_crashed(&self) -> bool {
        matches!(self.state(), State::Failed | State::Restarting | State::Defunct)
    }

    pub fn is_timer(&self) -> bool {
        self.suffix() == "timer"
    }

    pub fn has_job(&self) -> bool {
        self.number("Job") > 0
    }

    /// Whether it is meant to have a process for as long as it is active.
    pub fn is_daemon(&self) -> bool {
        matches!(self.kind(), Kind::Daemon | Kind::Script)
    }

    pub fn exists(&self) -> bool {
        !matches!(self.text("LoadState"), "" | "not-found")
    }

    pub fn is_masked(&self) -> bool {
        self.text("LoadState") == "masked"
    }

    pub fn is_enabled(&self) -> bool {
        self.text("UnitFileState") == "enabled"
    }

    /// The keys and values in its files.
    fn settings(&self) -> Vec<(String, String)> {
        let files = self.names(&["FragmentPath", "DropInPaths"]);
        let texts: Vec<_> = files
            .iter()
            .filter_map(|path| std::fs::read_to_string(path).ok())
            .collect();
        texts
            .iter()
            .flat_map(|text| text.lines())
            .filter_map(|line| line.split_once('='))
            .map(|(key, value)| (key.trim().into(), value.trim().into()))
            .collect()
    }

    /// The words of a setting of the section `[Install]`, for which systemd has no properties.
    pub fn install_setting(&self, name: &str) -> Vec<String> {
        let settings = self.settings();
        settings
            .iter()
            .filter(|(key, _)| key == name)
            .flat_map(|(_, value)| value.split_whitespace().map(String::from))
            .collect()
    }

    /// Its `Condition...=` and `ExecCondition=` lines. `systemctl show` cannot print the former.
    pub fn conditions(&self) -> Vec<String> {
        self.settings()
            .into_iter()
            .filter(|(key, _)| key.starts_with("Condition") || key == "ExecCondition")
            .map(|(key, value)| format!("{key}={value}"))
            .collect()
    }

    pub fn has_install_setting(&self, name: &str) -> bool {
        !self.install_setting(name).is_empty()
    }

    /// Whether a generator writes it at each daemon-reload, from something other than a start script.
    pub fn is_generated(&self) -> bool {
        self.text("FragmentPath").starts_with("/run/systemd/generator") && self.script().is_none()
    }

    /// The file from which it is generated, unless that describes other units too, as `/etc/fstab` does.
    pub fn own_source(&self) -> Option<&Path> {
        let source = Path::new(self.text("SourcePath"));
        let is_own = source.file_stem() == Path::new(self.id()).file_stem() || quadlet::service_of(source).is_some();
        (self.is_generated() && is_own).then_some(source)
    }

    /// The file that an administrator writes to define it.
    pub fn file(&self) -> &Path {
        self.own_source().unwrap_or(Path::new(self.text("FragmentPath")))
    }

    /// Whether the file of the loaded unit no longer exists.
    pub fn has_lost_file(&self) -> bool {
        self.exists() && self.file().is_absolute() && !self.file().exists()
    }

    /// Whether its last stop has failed because a stop command could not run, or had an error.
    pub fn has_failed_stop(&self) -> bool {
        let has_error = |command: &String| {
            command.contains("ignore_errors=no") && command.contains("code=exited") && !command.contains("status=0")
        };
        let commands = self.values("ExecStop");
        self.state() == State::Failed
            && !commands.is_empty()
            && (self.text("Result") == "resources" || commands.iter().any(has_error))
    }

    /// The absolute paths in its stop commands.
    pub fn stop_files(&self) -> impl Iterator<Item = PathBuf> {
        self.paths_in(&["ExecStop", "ExecStopPost"])
    }

    /// The absolute paths in its start commands.
    pub fn start_files(&self) -> impl Iterator<Item = PathBuf> {
        self.paths_in(&["ExecStartPre", "ExecStart", "ExecStartPost"])
    }

    fn paths_in(&self, properties: &'static [&str]) -> impl Iterator<Item = PathBuf> {
        properties
            .iter()
            .flat_map(|property| self.values(property))
            .flat_map(|command| command.split([' ', '=', ';', '"', '\'']))
            .filter(|word| word.starts_with('/') && word.len() > 1)
            .map(PathBuf::from)
    }

    /// Whether systemd keeps descriptors for it across a restart, such as the streams of journald. A stop closes them.
    pub fn stores_descriptors(&self) -> bool {
        !matches!(self.text("FileDescriptorStoreMax"), "" | "0")
    }

    pub fn is_clustered(&self) -> bool {
        self.text("DropInPaths").contains(dsau_base::sys::PACKAGE_DROP_IN)
    }

    /// The file by which its cluster package lets it run on this node.
    pub fn permit(&self) -> Option<PathBuf> {
        let drop_in = self
            .text("DropInPaths")
            .split(' ')
            .find(|path| path.ends_with(dsau_base::sys::PACKAGE_DROP_IN))?;
        permit_in(Path::new(drop_in))
    }

    /// Whether its last start did nothing, because a `Condition...=` was false.
    pub fn is_skipped(&self) -> bool {
        self.state() == State::Inactive && self.time("Condition").is_some() && !self.flag("ConditionResult")
    }

    /// Whether its start also starts the other unit.
    pub fn pulls_in(&self, other: &Unit) -> bool {
        let names = self.names(&["Wants", "Requires", "BindsTo"]);
        names.iter().any(|name| name == other.id())
    }

    /// The start script from which it is generated.
    pub fn script(&self) -> Option<&Path> {
        let path = Path::new(self.text("SourcePath"));
        path.parent().is_some_and(|dir| dir.ends_with("init.d")).then_some(path)
    }

    pub fn has_main_process(&self) -> bool {
        self.number("MainPID") > 0
    }

    /// Whether its program has ended since the boot. systemd forgets this for a unit that no other one refers to.
    pub fn has_exited(&self) -> bool {
        self.time("ExecMainExit").is_some()
    }

    /// Automatic restarts since it was last started by a command.
    pub fn restarts(&self) -> u64 {
        self.number("NRestarts")
    }

    /// On the monotonic clock.
    pub fn active_since(&self) -> Option<Duration> {
        self.time("ActiveEnter")
    }

    /// When it has last started, reloaded or ended, on the monotonic clock.
    pub fn changed_at(&self) -> Option<Duration> {
        self.time("StateChange")
    }

    /// How long it was active before it ended; `None` while it is active.
    pub fn last_lifetime(&self) -> Option<Duration> {
        self.time("ActiveExit")?.checked_sub(self.active_since()?)
    }

    /// The paths of `EnvironmentFile=`, which may have wildcards.
    pub fn environment_files(&self) -> impl Iterator<Item = PathBuf> {
        self.values("EnvironmentFiles")
            .iter()
            .filter_map(|value| Some(value.rsplit_once(" (ignore_errors=")?.0.into()))
    }
}

#[cfg(test)]
pub fn example(properties: &str) -> Unit {
    let lines: Vec<String> = properties.split(',').map(String::from).collect();
    parse(&lines).remove(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_told_apart() {
        for (properties, kind) in [
            ("Id=a.service,Type=notify", Kind::Daemon),
            ("Id=a.service,RemainAfterExit=yes,PIDFile=/run/a.pid", Kind::Daemon),
            (
                "Id=a.service,RemainAfterExit=yes,SourcePath=/etc/rc.d/init.d/a",
                Kind::Script,
            ),
            ("Id=a.service,Type=oneshot,RemainAfterExit=no", Kind::Oneshot),
            ("Id=a.service,Type=oneshot,RemainAfterExit=yes", Kind::Group),
            (
                "Id=a.service,Type=forking,GuessMainPID=yes,RemainAfterExit=yes",
                Kind::Group,
            ),
            (
                "Id=a.service,Type=forking,GuessMainPID=yes,RemainAfterExit=yes,SubState=running",
                Kind::Daemon,
            ),
            ("Id=a.b.timer", Kind::Trigger),
            ("Id=srv.mount,SourcePath=/etc/fstab", Kind::Other),
        ] {
            assert_eq!(example(properties).kind(), kind, "{properties}");
        }
    }

    #[test]
    fn states_are_told_apart() {
        for (properties, state) in [
            ("ActiveState=reloading,Job=7", State::Active),
            ("ActiveState=active,SubState=exited,RemainAfterExit=yes", State::Active),
            (
                "ActiveState=active,SubState=exited,RemainAfterExit=yes,PIDFile=/p",
                State::Defunct,
            ),
            ("ActiveState=activating,SubState=start", State::Starting),
            ("ActiveState=inactive,Job=7", State::Starting),
            ("ActiveState=activating,SubState=auto-restart", State::Restarting),
            (
                "ActiveState=failed,SubState=failed-before-auto-restart",
                State::Restarting,
            ),
            ("ActiveState=deactivating", State::Stopping),
            ("ActiveState=failed,Job=", State::Failed),
            ("ActiveState=inactive,Job=0", State::Inactive),
        ] {
            assert_eq!(
                example(&format!("Id=a.service,{properties}")).state(),
                state,
                "{properties}"
            );
        }
    }

    #[test]
    fn only_its_own_source_defines_a_unit() {
        for (source, is_own) in [
            ("/etc/jobs/a.job", true),
            ("/etc/containers/systemd/renamed.container", true),
            ("/etc/crypttab", false),
            ("/etc/init.d/a", false),
            ("", false),
        ] {
            let unit = example(&format!(
                "Id=a.service,FragmentPath=/run/systemd/generator/a.service,SourcePath={source}"
            ));
            assert_eq!(unit.file() == Path::new(source), is_own, "{source}");
        }
    }

    #[test]
    fn lists_are_decoded() {
        let unit = example(
            r#"Id=a.service,Wants=b.service "c@x\\x2dy.service",EnvironmentFiles=/a b (ignore_errors=no),EnvironmentFiles=/c (ignore_errors=yes)"#,
        );
        assert_eq!(unit.names(&["Wants"]), ["b.service", r"c@x\x2dy.service"]);
        assert_eq!(
            unit.environment_files().collect::<Vec<_>>(),
            ["/a b", "/c"].map(PathBuf::from)
        );
    }
}
