//! The events of the history. The names of the fields are part of the file format and of the protocol between nodes.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What has happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// An administrator or the system has run a command; with [`Event::follows`], that command has failed.
    #[default]
    Command,
    /// A package is up.
    Started,
    /// A package is up on another node than before, without a command to start it there.
    Moved,
    /// A package is down.
    Halted,
    /// A package is down because its node has failed.
    Lost,
    /// The start of a package has failed.
    StartFailed,
    /// The halt of a package has failed.
    HaltFailed,
    /// A node is in the cluster.
    NodeJoined,
    /// A node has left the cluster, and no failure is known.
    NodeHalted,
    /// A node has left the cluster without halting.
    NodeFailed,
    /// A service of a package has ended, and is started again on the same node.
    Restarted,
    /// A failover to or from a node is at risk.
    NotReady,
    /// A failover to or from a node is no longer at risk.
    Ready,
}

/// The kinds of events that are stored and published in the disguise of a command, with a cause such as `restarted: WHY`, and with the
/// node and the package as its targets.
/// [`Event::stored`] puts the disguise on, and [`Event::restored`] takes it off.
const NOTICES: [EventKind; 3] = [EventKind::Restarted, EventKind::NotReady, EventKind::Ready];

impl EventKind {
    /// The word in tables and JSON.
    pub fn name(self) -> &'static str {
        match self {
            EventKind::Command => "command",
            EventKind::Started => "started",
            EventKind::Moved => "moved",
            EventKind::Halted => "halted",
            EventKind::Lost => "lost",
            EventKind::StartFailed => "start_failed",
            EventKind::HaltFailed => "halt_failed",
            EventKind::NodeJoined => "node_joined",
            EventKind::NodeHalted => "node_halted",
            EventKind::NodeFailed => "node_failed",
            EventKind::Restarted => "restarted",
            EventKind::NotReady => "not_ready",
            EventKind::Ready => "ready",
        }
    }
}

/// What a command does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    RunNodes,
    HaltNode,
    HaltCluster,
    RunPackage,
    HaltPackage,
    Modify,
    Deploy,
    Configure,
}

impl Program {
    /// Recognizes a command line such as `cmrunpkg web`, or an action of the system, whose text begins like `reboot of`.
    fn decode(line: &str) -> Option<Program> {
        let mut words = line.split(' ');
        Some(match (words.next()?, words.next()) {
            ("boot" | "start", Some("of")) | ("cmruncl" | "cmrunnode", _) => Program::RunNodes,
            ("reboot" | "shutdown" | "stop", Some("of")) | ("cmhaltnode", _) => Program::HaltNode,
            ("cmhaltcl", _) => Program::HaltCluster,
            ("cmrunpkg", _) => Program::RunPackage,
            ("cmhaltpkg", _) => Program::HaltPackage,
            ("cmmodpkg", _) => Program::Modify,
            ("cmdeploypkg", _) => Program::Deploy,
            ("cmapplyconf", _) => Program::Configure,
            _ => return None,
        })
    }

    /// Whether its targets are packages, not nodes.
    pub fn is_about_packages(self) -> bool {
        !matches!(self, Program::RunNodes | Program::HaltNode | Program::HaltCluster)
    }
}

/// The causes of halts that keep a package down, if no command is known for them.
pub(super) const CLUSTER_HALTED: &str = "cluster halted";
pub(super) const STOPPED: &str = "stopped in Pacemaker";
/// A package may halt because a package that it needs halts. Its cause then has this separator, followed by the cause of that other halt.
/// So the original cause is the text after the last separator.
pub(super) const DEPENDENCY_HALTS: &str = " halts: ";
/// How the cause of a return to the primary node begins.
pub(super) const FAILBACK: &str = "failback to ";

/// The text of a cause, and what it means. Only the text is stored and sent, so it is decoded when an event is made or loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Reason {
    text: String,
    program: Option<Program>,
    /// A package that has halted for this reason does not start elsewhere.
    pub(super) keeps_down: bool,
}

impl From<String> for Reason {
    fn from(text: String) -> Reason {
        let program = Program::decode(&text);
        let keeps_down = [CLUSTER_HALTED, STOPPED].contains(&text.as_str())
            || matches!(program, Some(Program::HaltPackage | Program::HaltCluster));
        Reason {
            text,
            program,
            keeps_down,
        }
    }
}

impl From<Reason> for String {
    fn from(reason: Reason) -> String {
        reason.text
    }
}

impl std::ops::Deref for Reason {
    type Target = String;

    fn deref(&self) -> &String {
        &self.text
    }
}

/// Why something has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cause {
    pub text: String,
    /// Who has run the command in `text`.
    pub user: Option<String>,
}

impl Cause {
    pub fn automatic(text: impl Into<String>) -> Cause {
        let text = text.into();
        Cause { text, user: None }
    }

    pub fn unknown() -> Cause {
        Cause::automatic("unknown")
    }

    /// A command as a cause, or the cause of an event.
    pub fn of(event: &Event) -> Cause {
        Cause {
            text: event.cause.to_string(),
            user: event.user.clone(),
        }
    }
}

/// One entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The position in the history. It equals `time`, but is raised where necessary to exceed the `order` of all events that the
    /// recording node knows. So causes come before their effects even if the clocks of the nodes differ.
    pub order: u64,
    /// The node that has recorded it. Together with `order`, it identifies the event.
    pub origin: String,
    /// Milliseconds since 1970.
    pub time: u64,
    /// What has happened.
    pub kind: EventKind,
    /// The package, unless the event is about a node or a command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub package: Option<String>,
    /// The node that the package has left, or the node that has left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The node on which the package was started, or the node that has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Why; a command line if a command is the cause.
    pub cause: Reason,
    /// Who has run that command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The packages or nodes that a command is about.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<String>,
    /// The `order` of an earlier event that this one continues. A start that completes a move refers to the halt on the old node, and the
    /// failure of a command refers to that command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<u64>,
    /// The `order` of the previous event of the same origin, by which other nodes notice a gap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<u64>,
}

impl Event {
    pub(super) fn new(
        kind: EventKind,
        package: Option<&str>,
        from: Option<&str>,
        to: Option<&str>,
        cause: Cause,
    ) -> Event {
        Event {
            kind,
            package: package.map(String::from),
            from: from.map(String::from),
            to: to.map(String::from),
            cause: cause.text.into(),
            user: cause.user,
            ..Event::default()
        }
    }

    /// The form in which it is stored and sent.
    pub(super) fn stored(self) -> Event {
        if !NOTICES.contains(&self.kind) {
            return self;
        }
        Event {
            kind: EventKind::Command,
            cause: format!("{}: {}", self.kind.name(), self.cause.text).into(),
            targets: self.to.iter().chain(&self.package).cloned().collect(),
            package: None,
            to: None,
            ..self
        }
    }

    /// The event that an entry of the history stands for.
    pub fn restored(self) -> Event {
        if self.kind != EventKind::Command {
            return self;
        }
        let Some((name, cause)) = self.cause.split_once(": ") else {
            return self;
        };
        let Some(kind) = NOTICES.into_iter().find(|kind| kind.name() == name) else {
            return self;
        };

        Event {
            kind,
            cause: cause.to_string().into(),
            to: self.targets.first().cloned(),
            package: self.targets.get(1).cloned(),
            targets: Vec::new(),
            ..self
        }
    }

    /// The program of a command, or of the command that has caused the event.
    pub(super) fn program(&self) -> Option<Program> {
        self.cause.program
    }

    /// Whether it is `cmrunpkg --move`, which halts its packages too.
    pub(super) fn is_move_command(&self) -> bool {
        self.program() == Some(Program::RunPackage) && self.cause.split(' ').any(|word| word == "--move")
    }

    /// Whether its cause is a command, the shutdown of a node, or the failback policy.
    pub(super) fn is_planned(&self) -> bool {
        let first_cause = self.cause.rsplit(DEPENDENCY_HALTS).next().unwrap_or_default();
        self.user.is_some() || Program::decode(first_cause).is_some() || first_cause.starts_with(FAILBACK)
    }

    /// Whether a package has moved without anybody having planned that.
    pub(crate) fn is_failover(&self) -> bool {
        self.kind == EventKind::Moved && !self.is_planned()
    }

    /// Whether a command is about this package or node.
    pub(super) fn names(&self, target: &str) -> bool {
        self.targets.iter().any(|name| name == target)
    }

    /// The entry that says how this command has ended instead of succeeding.
    pub(super) fn failure(&self, how: &str) -> Event {
        Event {
            cause: format!("{how}: {}", self.cause.text).into(),
            user: self.user.clone(),
            targets: self.targets.clone(),
            follows: Some(self.order),
            ..Event::default()
        }
    }

    pub(super) fn is_failure_of(&self, command: &Event) -> bool {
        self.kind == EventKind::Command && self.follows == Some(command.order) && self.origin == command.origin
    }

    /// Where it has happened; of a move, the new node.
    pub(super) fn node(&self) -> Option<&str> {
        self.to.as_deref().or(self.from.as_deref())
    }

    /// Whether the package runs afterwards.
    pub(super) fn is_up(&self) -> bool {
        matches!(self.kind, EventKind::Started | EventKind::Moved)
    }

    /// The time of the event.
    pub fn timestamp(&self) -> jiff::Timestamp {
        jiff::Timestamp::from_millisecond(self.time as i64).unwrap_or_default()
    }
}

/// The line in the system log.
impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [package, from, to] = [&self.package, &self.from, &self.to].map(|name| name.as_deref().unwrap_or_default());
        match self.kind {
            EventKind::Command => write!(f, "command"),
            EventKind::Started => write!(f, "package {package} started on {to}"),
            EventKind::Moved => write!(f, "package {package} moved from {from} to {to}"),
            EventKind::Halted => write!(f, "package {package} halted on {from}"),
            EventKind::Lost => write!(f, "package {package} lost on {from}"),
            EventKind::StartFailed => write!(f, "package {package} failed to start on {to}"),
            EventKind::HaltFailed => write!(f, "package {package} failed to halt on {from}"),
            EventKind::NodeJoined => write!(f, "node {to} joined"),
            EventKind::NodeHalted => write!(f, "node {from} halted"),
            EventKind::NodeFailed => write!(f, "node {from} failed"),
            EventKind::Restarted => write!(f, "package {package} restarted a service on {to}"),
            EventKind::NotReady => write!(f, "node {to} is not ready"),
            EventKind::Ready => write!(f, "node {to} is ready"),
        }?;
        write!(f, ": {}", self.cause.text)?;
        if let Some(user) = &self.user {
            write!(f, " (by {user})")?;
        }
        Ok(())
    }
}
