//! What the rules of `services:` ask of one service.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub const TIMEOUT: Duration = Duration::from_secs(120);
pub const HEALTH_TIMEOUT: Duration = Duration::from_secs(10);

/// Services that distributions name differently.
const ALIASES: &[[&str; 2]] = &[
    ["sshd", "ssh"],
    ["cron", "crond"],
    ["httpd", "apache2"],
    ["chronyd", "chrony"],
];

/// The types of unit that a name may end in, besides `.service`.
pub const UNIT_TYPES: &[&str] = &["socket", "timer", "path", "mount", "automount", "swap", "target"];

/// The merged rules of one service, which is the "it" of the comments below. The fields with `serde(skip)` come from no rule: the run
/// fills them in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// The name as the rule spells it.
    pub name: String,
    pub running: bool,
    /// Whether it starts at boot.
    pub enabled: bool,
    pub watch: Vec<PathBuf>,
    pub validate: Vec<String>,
    pub health: Vec<String>,
    /// The commands that take the host out of service before a restart or stop, and those that bring it back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drain: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undrain: Vec<String>,
    /// One of its rules has `onchange=restart`.
    pub restart: bool,
    /// Which watched paths need a restart, and which only a reload. Records of version 0.4.0 lack this, so that `restart` applies to all
    /// their files.
    #[serde(default)]
    pub onchange: PathRules,
    /// The watched paths that have changed since it loaded its files.
    #[serde(skip)]
    pub changed: BTreeSet<PathBuf>,
    /// For a service that is a group of units, such as a target: its units that were down before the first step on any service. If a
    /// further unit is down later, the changes are to blame. `None` unless the steps of several services may interfere.
    #[serde(skip)]
    pub stopped_before: Option<BTreeSet<String>>,
    /// The daemon-reload is left to a later service of this round, whose unit file may be removed too.
    #[serde(skip)]
    pub leaves_daemon_reload: bool,
    /// Its cluster package ran the service on this node when the run began to change it, and does not react to the steps of the run.
    #[serde(skip)]
    pub is_claimed: bool,
    /// The run is about to remove its files.
    #[serde(skip)]
    pub is_being_removed: bool,
    /// Another rule enables its socket, so `enabled` is about the service alone.
    #[serde(skip)]
    pub has_socket_rule: bool,
    /// The limit of the validator and of each call of the service manager.
    pub timeout: Duration,
    pub health_timeout: Duration,
    /// The wait between a start or reload and the checks.
    pub settle: Option<Duration>,
    /// A service that is not installed is skipped.
    pub optional: bool,
}

/// The watched paths of the rules that have an `onchange`, by its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathRules {
    pub reload: Vec<PathBuf>,
    pub restart: Vec<PathBuf>,
}

/// The name under which the state of a service is kept; the same for all its names. `None` for an invalid name.
pub fn key_of_name(name: &str) -> Option<&str> {
    let is_valid = name.len() <= 200
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || ":-_.@\\".contains(c));
    let stem = name.trim_suffix(".service");
    let aliases = ALIASES.iter().find(|names| names.contains(&stem));
    is_valid.then(|| aliases.map_or(stem, |names| names[0]))
}

impl Spec {
    /// For a service without a rule.
    pub fn named(name: &str) -> Spec {
        Spec {
            name: name.into(),
            timeout: TIMEOUT,
            health_timeout: HEALTH_TIMEOUT,
            ..Spec::default()
        }
    }

    /// The instance in the name of a unit: `red` for `shop@red` or `shop@red.socket`, empty for the template `shop@`, and `None` without
    /// `@`.
    pub fn instance(&self) -> Option<&str> {
        let (_, rest) = self.key().split_once('@')?;
        Some(
            rest.rsplit_once('.')
                .filter(|(_, kind)| UNIT_TYPES.contains(kind))
                .map_or(rest, |(instance, _)| instance),
        )
    }

    pub fn drains(&self) -> bool {
        !self.drain.is_empty()
    }

    pub fn is_template(&self) -> bool {
        self.instance() == Some("")
    }

    pub fn key(&self) -> &str {
        key_of_name(&self.name).unwrap_or("invalid")
    }

    /// The names to try, without `.service`; that of the rule first.
    pub fn names(&self) -> Vec<&str> {
        let stem = self.name.trim_suffix(".service");
        let aliases = ALIASES.iter().filter(|names| names.contains(&stem)).flatten().copied();
        std::iter::once(stem)
            .chain(aliases.filter(|name| *name != stem))
            .collect()
    }

    /// The units that it may be: for each name the service and its socket.
    pub fn units(&self) -> Vec<String> {
        if self
            .name
            .rsplit_once('.')
            .is_some_and(|(_, kind)| UNIT_TYPES.contains(&kind))
        {
            return vec![self.name.clone()];
        }
        let both = |name| [format!("{name}.service"), format!("{name}.socket")];
        self.names().into_iter().flat_map(both).collect()
    }

    /// For a socket: the key of the service with its name.
    pub fn service_of_socket(&self) -> Option<&str> {
        key_of_name(self.name.strip_suffix(".socket")?)
    }

    /// A spec for each socket that may start the service on demand. Each asks for the same state as this spec, but has no checks and no
    /// drain.
    pub fn sockets(&self) -> Vec<Spec> {
        let socket = |name| Spec {
            name: format!("{name}.socket"),
            validate: Vec::new(),
            health: Vec::new(),
            drain: Vec::new(),
            ..self.clone()
        };
        self.names().into_iter().map(socket).collect()
    }

    /// Adds a later rule for the same service. Its state wins; paths and checks add up.
    pub fn merge(&mut self, later: Spec) {
        self.running = later.running;
        self.enabled = later.enabled;
        self.watch.extend(later.watch);
        for (commands, later_commands) in [
            (&mut self.validate, later.validate),
            (&mut self.health, later.health),
            (&mut self.drain, later.drain),
            (&mut self.undrain, later.undrain),
        ] {
            commands.retain(|command| !later_commands.contains(command));
            commands.extend(later_commands);
        }

        self.restart |= later.restart;
        self.onchange.reload.extend(later.onchange.reload);
        self.onchange.restart.extend(later.onchange.restart);
        self.optional &= later.optional;
        self.timeout = self.timeout.max(later.timeout);
        self.health_timeout = self.health_timeout.max(later.health_timeout);
        self.settle = self.settle.max(later.settle);
    }
}
