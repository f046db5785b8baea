//! What a revert does not take back, such as an installed package.
//!
//! Records store a remnant as the line that reports it, as all releases have done. Only this file reads such a line.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::reporting::event::program_of;
use dsau_policy::Section;

const HAS_FAILED: &str = " (failed, perhaps halfway)";
const IN_GROUP: &str = " in group ";
const STAYS_STOPPED: &str = " stays stopped: it needs ";
/// The action of a [`Remnant::Promise`] for a module.
pub const MODULE: &str = "module";
/// The most remnants that [`Remnants`] has. Half of them may be commands with their lines.
const MAX_REMNANTS: usize = 200;

/// The identity of a command: its whole line, expanded, and with secrets redacted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommandLine(pub String);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Remnant {
    File {
        path: PathBuf,
        why: String,
    },
    /// Reports name only its program, because the arguments may be private. `line` is `None` if it was not recorded.
    Command {
        program: String,
        line: Option<CommandLine>,
        has_failed: bool,
    },
    /// What a promise of another action has done.
    Promise {
        action: String,
        name: String,
        has_failed: bool,
    },
    /// An existing account was added to a group.
    Membership {
        user: String,
        group: String,
    },
    /// A unit has run before, but needs one that is stopped.
    Stopped {
        unit: String,
        needed: String,
    },
    /// A sentence for the report, on which nothing depends.
    Other(String),
}

impl Remnant {
    pub(crate) fn file(path: impl AsRef<Path>, why: impl fmt::Display) -> Remnant {
        Remnant::File {
            path: path.as_ref().into(),
            why: why.to_string(),
        }
    }

    pub(crate) fn promise(action: &str, name: impl fmt::Display) -> Remnant {
        Remnant::Promise {
            action: action.into(),
            name: name.to_string(),
            has_failed: false,
        }
    }

    pub(crate) fn command_line(&self) -> Option<&CommandLine> {
        match self {
            Remnant::Command { line, .. } => line.as_ref(),
            _ => None,
        }
    }
}

impl fmt::Display for Remnant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remark = |has_failed: &bool| if *has_failed { HAS_FAILED } else { "" };
        match self {
            Remnant::File { path, why } => write!(f, "{}: {why}", path.display()),
            Remnant::Command {
                program, has_failed, ..
            } => write!(f, "shellcommands {program}{}", remark(has_failed)),
            Remnant::Promise {
                action,
                name,
                has_failed,
            } => write!(f, "{action} {name}{}", remark(has_failed)),
            Remnant::Membership { user, group } => write!(f, "user {user}{IN_GROUP}{group}"),
            Remnant::Stopped { unit, needed } => write!(f, "{unit}{STAYS_STOPPED}{needed}"),
            Remnant::Other(text) => f.write_str(text),
        }
    }
}

impl From<Remnant> for String {
    fn from(remnant: Remnant) -> String {
        remnant.to_string()
    }
}

impl From<String> for Remnant {
    fn from(line: String) -> Remnant {
        // A path may itself contain `: `, so the first one that exists counts.
        let mut files = line
            .match_indices(": ")
            .map(|(end, _)| (&line[..end], &line[end + 2..]));
        let existing = files
            .clone()
            .find(|(path, _)| Path::new(path).symlink_metadata().is_ok());
        if line.starts_with('/')
            && let Some((path, why)) = existing.or(files.next())
        {
            return Remnant::file(path, why);
        }
        if let Some((unit, needed)) = line.split_once(STAYS_STOPPED) {
            return Remnant::Stopped {
                unit: unit.into(),
                needed: needed.into(),
            };
        }
        if let Some((user, group)) = line.strip_prefix("user ").and_then(|rest| rest.split_once(IN_GROUP)) {
            return Remnant::Membership {
                user: user.into(),
                group: group.into(),
            };
        }

        let title = line.trim_suffix(HAS_FAILED);
        let has_failed = title != line;
        match title.split_once(' ') {
            Some(("shellcommands", program)) => Remnant::Command {
                program: program.into(),
                line: None,
                has_failed,
            },
            Some((action, name)) if action == MODULE || Section::from_keyword(action.as_bytes()).is_some() => {
                Remnant::Promise {
                    action: action.into(),
                    name: name.into(),
                    has_failed,
                }
            }
            _ => Remnant::Other(line),
        }
    }
}

/// The remnants of one revision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct Remnants(pub BTreeSet<Remnant>);

/// Two fields of a generation's record.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    irreversible: BTreeSet<String>,
    /// The lines of the commands that `irreversible` names by their programs.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    command_lines: BTreeSet<CommandLine>,
}

impl Remnants {
    /// Adds a remnant, if there is room. Returns whether a report now has a further line.
    pub fn add(&mut self, mut remnant: Remnant) -> bool {
        if self.0.len() >= MAX_REMNANTS / 2
            && !self.0.contains(&remnant)
            && let Remnant::Command { line, .. } = &mut remnant
        {
            *line = None;
        }

        let text = remnant.to_string();
        let is_reported = self.0.iter().any(|known| known.to_string() == text);
        self.0.len() < MAX_REMNANTS && self.0.insert(remnant) && !is_reported
    }

    pub fn command_lines(&self) -> BTreeSet<CommandLine> {
        self.0.iter().filter_map(Remnant::command_line).cloned().collect()
    }
}

impl From<Remnants> for Stored {
    fn from(remnants: Remnants) -> Stored {
        Stored {
            command_lines: remnants.command_lines(),
            irreversible: remnants.0.into_iter().map(String::from).collect(),
        }
    }
}

impl From<Stored> for Remnants {
    fn from(stored: Stored) -> Remnants {
        let mut all = BTreeSet::new();
        for remnant in stored.irreversible.into_iter().map(Remnant::from) {
            let count = all.len();
            if let Remnant::Command {
                program, has_failed, ..
            } = &remnant
            {
                let lines = stored
                    .command_lines
                    .iter()
                    .filter(|line| program_of(&line.0) == program);
                all.extend(lines.map(|line| Remnant::Command {
                    program: program.clone(),
                    line: Some(line.clone()),
                    has_failed: *has_failed,
                }));
            }
            // Anything but a command whose lines are known stands for itself.
            if all.len() == count {
                all.insert(remnant);
            }
        }
        Remnants(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_commands_are_known_by_their_lines() {
        let stored = serde_json::json!({
            "irreversible": ["packages nginx", "shellcommands /bin/old", "shellcommands /bin/touch"],
            "command_lines": ["/bin/touch /a", "/bin/touch /b"],
        });
        let remnants: Remnants = serde_json::from_value(stored.clone()).unwrap();
        let lines = Vec::from_iter(
            remnants
                .0
                .iter()
                .map(|remnant| remnant.command_line().map(|line| line.0.as_str())),
        );
        assert_eq!(lines, [None, Some("/bin/touch /a"), Some("/bin/touch /b"), None]);
        assert_eq!(serde_json::to_value(remnants).unwrap(), stored);
    }
}
