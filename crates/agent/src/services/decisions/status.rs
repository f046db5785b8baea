//! What a manager knows about a service, and the steps that change it.

use std::time::Duration;

use crate::reporting::event::ChangeKind;

/// A process that lives longer may end by design, as a worker with a time limit does.
pub const SHORT_LIFETIME: Duration = Duration::from_secs(300);

/// The present state of one service, which is the "it" of the comments below. A service may consist of several units, so `is_up` and
/// `stopped` can both be false.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub installed: bool,
    /// It is up, or is starting, crashing or partly dead. If this held before a revision, the withdrawal of that revision does not stop
    /// the service.
    pub running: bool,
    /// All that belongs to it is running. A oneshot is up once it has succeeded.
    pub is_up: bool,
    /// Nothing of it is running or about to.
    pub stopped: bool,
    /// `None`: the service can be neither enabled nor disabled, as a static unit.
    pub enabled: Option<bool>,
    pub can_reload: bool,
    /// A unit file differs from what systemd has loaded.
    pub is_stale: bool,
    /// The file of the loaded unit no longer exists.
    pub has_lost_file: bool,
    /// A generator of systemd writes its unit.
    pub is_generated: bool,
    /// It runs with old files, because an earlier run could not restart it.
    pub is_outdated: bool,
    /// The status is that of a socket, which starts the service on demand.
    pub is_on_demand: bool,
    /// It has parts, which a generator may derive from its files.
    pub has_parts: bool,
    /// It belongs to a cluster package, which alone starts and stops it.
    pub is_clustered: bool,
    /// Rises with each automatic restart.
    pub restart_counter: u64,
    /// The automatic restarts since a run last started it or found it stable.
    pub restarts: Option<Restarts>,
    /// How long a daemon that is not running now had run.
    pub last_lifetime: Option<Duration>,
    /// A daemon has ended, and nothing shows that it was asked to.
    pub has_crashed: bool,
    /// A socket or path has started a daemon, which may run on without it.
    pub has_triggered: bool,
    /// A run has started or reloaded it, and no later run has found it still running.
    pub is_unproven: bool,
    /// When one of its units has last started, reloaded or ended, on the monotonic clock. Only systemd knows.
    pub changed_at: Option<Duration>,
    /// When its youngest daemon has started, on the monotonic clock.
    pub started_at: Option<Duration>,
}

/// The automatic restarts of a running unit since it was last started or found stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restarts {
    pub count: u64,
    /// The age of its present process.
    pub uptime: Duration,
    /// An upper bound of the mean time between them; `None` without a counter.
    pub interval: Option<Duration>,
}

impl Restarts {
    /// Whether the restarts may go on: they came at short intervals, and the present process has not outlived that interval yet.
    pub fn may_continue(&self) -> bool {
        self.interval
            .is_some_and(|interval| self.uptime < interval && interval <= SHORT_LIFETIME)
    }

    pub fn is_loop(&self) -> bool {
        self.count > 1 && self.may_continue()
    }
}

/// How long a process must run to count as stable, if an earlier one has ended after this time.
pub fn outliving(lifetime: Duration) -> Duration {
    lifetime * 3 / 2 + Duration::from_secs(1)
}

/// Why a step cannot succeed, whatever the watched files contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Obstacle {
    Masked,
    RefusesStart,
    RefusesStop,
    /// Only in records of version 0.4, which did not name the condition.
    Condition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Step {
    Start,
    Stop,
    Reload,
    Restart,
    Enable,
    Disable,
}

impl Step {
    /// The command of systemctl(1).
    pub fn verb(self) -> &'static str {
        match self {
            Step::Start => "start",
            Step::Stop => "stop",
            Step::Reload => "reload",
            Step::Restart => "restart",
            Step::Enable => "enable",
            Step::Disable => "disable",
        }
    }

    /// The step as a change in a report.
    pub fn change_kind(self) -> ChangeKind {
        match self {
            Step::Start => ChangeKind::Started,
            Step::Stop => ChangeKind::Stopped,
            Step::Reload => ChangeKind::Reloaded,
            Step::Restart => ChangeKind::Restarted,
            Step::Enable => ChangeKind::Enabled,
            Step::Disable => ChangeKind::Disabled,
        }
    }

    /// Whether the service reads its configuration in this step.
    pub fn loads(self) -> bool {
        matches!(self, Step::Start | Step::Reload | Step::Restart)
    }
}
