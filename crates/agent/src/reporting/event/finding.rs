//! What a run changes, fails at and still owes, as data: the source of the run's report and of the preview of a push.

use std::fmt;

use bstr::BString;

/// Something that an action reports about one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionFinding {
    /// It was made in the phase of `update.conf`.
    pub in_update_phase: bool,
    /// The word in `actionsequence`; empty outside of an action.
    pub action: &'static str,
    /// File and line of the rule.
    pub rule: Option<(String, u32)>,
    /// A path, or the name of a program, service, package or user. Never a whole command line.
    pub object: String,
    pub what: What,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    Change(Change),
    /// `output` is the end of what a program printed, which may be confidential.
    Failure {
        cause: String,
        output: Vec<String>,
    },
    /// Work that is still due, such as a reload.
    Owed(String),
    /// A change of a service on a standby is not final, for this reason.
    AwaitsOwner(String),
}

/// A change that was made, or that a dry run would make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub kind: ChangeKind,
    /// Completes the kind: `from 644 to 600`.
    pub detail: String,
    /// In a dry run: it depends on the result of a command or a package.
    pub may_follow: bool,
    /// With `--diff`: a unified diff, or other lines that only a preview shows.
    pub diff: Vec<BString>,
    /// Not everybody may read what `diff` shows.
    pub private: bool,
    /// With `--diff`: dsau installs this file for the first time, on a free path or over a file of the host.
    pub is_first: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Created,
    Updated,
    /// An object was replaced by one of another type, or a link by another link.
    Replaced,
    Removed,
    Renamed,
    Mode,
    Owner,
    Group,
    Executed,
    /// A release was built.
    Built,
    /// The migration of a release has run.
    Migrated,
    /// A path of a release has become a link into the shared directory.
    Linked,
    Installed,
    Upgraded,
    Started,
    Stopped,
    Enabled,
    Disabled,
    Reloaded,
    Restarted,
    Drained,
    Undrained,
    /// An earlier change of this run was taken back.
    Reverted,
    /// Anything else; the detail says what.
    Changed,
}

impl ChangeKind {
    /// The word in events and reports.
    pub fn name(self) -> &'static str {
        match self {
            ChangeKind::Created => "created",
            ChangeKind::Updated => "updated",
            ChangeKind::Replaced => "replaced",
            ChangeKind::Removed => "removed",
            ChangeKind::Renamed => "renamed",
            ChangeKind::Mode => "mode",
            ChangeKind::Owner => "owner",
            ChangeKind::Group => "group",
            ChangeKind::Executed => "executed",
            ChangeKind::Built => "built",
            ChangeKind::Migrated => "migrated",
            ChangeKind::Linked => "linked",
            ChangeKind::Installed => "installed",
            ChangeKind::Upgraded => "upgraded",
            ChangeKind::Started => "started",
            ChangeKind::Stopped => "stopped",
            ChangeKind::Enabled => "enabled",
            ChangeKind::Disabled => "disabled",
            ChangeKind::Reloaded => "reloaded",
            ChangeKind::Restarted => "restarted",
            ChangeKind::Drained => "drained",
            ChangeKind::Undrained => "undrained",
            ChangeKind::Reverted => "reverted",
            ChangeKind::Changed => "changed",
        }
    }
}

impl fmt::Display for Change {
    /// `content updated`, `mode changed from 644 to 600`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            ChangeKind::Changed | ChangeKind::Linked if !self.detail.is_empty() => return f.write_str(&self.detail),
            ChangeKind::Updated => f.write_str("content updated")?,
            ChangeKind::Mode | ChangeKind::Owner | ChangeKind::Group => write!(f, "{} changed", self.kind.name())?,
            kind => f.write_str(kind.name())?,
        }
        if self.detail.is_empty() {
            Ok(())
        } else {
            write!(f, " {}", self.detail)
        }
    }
}

/// The program of a command line, without its arguments and without assignments of variables before it.
pub fn program_of(command: &str) -> &str {
    let first = command.split_ascii_whitespace().next().unwrap_or_default();
    let program = first.split([';', '&', '|', '<', '>']).next().unwrap_or_default();
    if program.contains('=') { "command" } else { program }
}
