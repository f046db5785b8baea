//! Why a rule of `packages:` fails.

use std::io;

use bstr::{BString, ByteSlice};

use dsau_policy::Pos;

#[derive(Debug, thiserror::Error)]
pub(super) enum PackageError {
    #[error("invalid package name")]
    Name,
    #[error("invalid value for {attribute}: '{value}'")]
    Attribute { attribute: &'static str, value: BString },
    #[error("no known package manager on this system; set pkgmgr= or DefaultPkgMgr")]
    NoManager,
    #[error("package manager {0} is not available on Linux")]
    ForeignManager(BString),
    /// The text is that of cfengine 2.
    #[error("{variable} NOT Set.  Package {operation} Not Possible!")]
    NoCommand {
        variable: &'static str,
        operation: &'static str,
    },
    #[error("{0} has no %s placeholder for the package names")]
    NoPlaceholder(&'static str),
    #[error("cannot run {program}: {source}")]
    Spawn { program: BString, source: io::Error },
    #[error("cannot query the package database: {0}")]
    Query(Output),
    #[error("cannot compare versions: {0}")]
    Compare(Output),
    #[error("{0}")]
    Command(Output),
    #[error("another process holds the package manager's lock: {0}")]
    Locked(Output),
    #[error("not found in the package lists")]
    Unknown,
    #[error("version {0} not found in the package lists")]
    NoVersion(String),
    #[error("installing it would remove {0}; set allowremove=true to allow this")]
    WouldRemove(String),
    #[error("this would {effect} {package}, which the rule at {pos} {demand}")]
    Contradiction {
        effect: &'static str,
        package: BString,
        pos: Pos,
        demand: &'static str,
    },
    #[error("hold=true cannot be combined with action=remove")]
    HeldRemoval,
    #[error("hold=true needs apt, zypper, or the versionlock plugin of dnf or yum")]
    NoHolds,
    #[error("cannot access {path}: {source}")]
    File { path: &'static str, source: io::Error },
    #[error("changing {0} would restart the running cluster; halt this node first (cmhaltnode)")]
    WouldRestartCluster(BString),
    #[error(transparent)]
    NotDrained(io::Error),
    #[error("{state} after the package manager has run{requirement}")]
    Unmet { state: String, requirement: String },
}

impl PackageError {
    pub fn output(&self) -> Option<&Output> {
        match self {
            Self::Query(output) | Self::Compare(output) | Self::Command(output) | Self::Locked(output) => Some(output),
            _ => None,
        }
    }

    /// Without the output of programs, which may have addresses and passwords of repositories.
    pub fn public_cause(&self) -> String {
        match (self, self.output()) {
            (Self::Locked(_), _) => "another process holds the package manager's lock".into(),
            (_, Some(output)) => format!(
                "{} exited with status {}{}",
                output.program,
                output.status,
                output.meaning()
            ),
            (_, None) => self.to_string(),
        }
    }

    /// Whether the package lists lack the package, as they do on a new host.
    pub fn is_unknown_package(&self) -> bool {
        matches!(self, Self::Unknown) || self.output().is_some_and(Output::is_of_unknown_package)
    }

    /// Whether newer package lists might help.
    pub fn may_be_stale(&self) -> bool {
        matches!(self, Self::Command(_) | Self::Unknown | Self::NoVersion(_))
    }
}

/// What a program printed, and how it ended.
#[derive(Debug)]
pub(super) struct Output {
    pub program: BString,
    pub status: i32,
    pub lines: Vec<BString>,
}

impl Output {
    pub fn contains(&self, text: &str) -> bool {
        self.lines.iter().any(|line| line.contains_str(text))
    }

    fn is_of_hold(&self) -> bool {
        self.contains("Held packages were changed")
    }

    fn is_of_unknown_package(&self) -> bool {
        const UNKNOWN: [&str; 4] = [
            "Unable to locate package",
            "no installation candidate",
            "Unable to find a match",
            "No provider of",
        ];
        UNKNOWN.iter().any(|text| self.contains(text))
    }

    /// What a well-known failure means, as a clause that contains nothing of the output.
    fn meaning(&self) -> &'static str {
        if self.is_of_unknown_package() {
            "; the package is not in the package lists"
        } else if self.is_of_hold() {
            "; a package is held, and hold=false in its rule releases it"
        } else {
            ""
        }
    }

    /// The first error with the indented lines that continue it, or else the last line.
    pub fn reason(&self) -> BString {
        const STARTS: [&str; 6] = [
            "dpkg: error",
            "The following packages have unmet",
            "E: ",
            "Error",
            "error",
            "Problem",
        ];

        let is_error = |line: &BString| STARTS.iter().any(|start| line.starts_with_str(start));
        let Some(at) = self.lines.iter().position(is_error) else {
            return self
                .lines
                .iter()
                .map(|line| line.trim())
                .rfind(|line| !line.is_empty())
                .unwrap_or_default()
                .into();
        };
        let more = self.lines[at + 1..].iter().take_while(|line| line.starts_with(b" "));
        let lines = std::iter::once(&self.lines[at]).chain(more.take(3));
        bstr::join(" ", lines.map(|line| line.trim())).into()
    }
}

impl std::fmt::Display for Output {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} exited with status {}", self.program, self.status)?;
        match self.reason() {
            reason if reason.is_empty() => Ok(()),
            reason if self.is_of_hold() => write!(f, ": {reason}{}", self.meaning()),
            reason => write!(f, ": {reason}"),
        }
    }
}
