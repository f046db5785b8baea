//! What a rule of `packages:` asks for, and whether a state of the package meets it.

use std::cmp::Ordering;

use bstr::{BStr, BString, ByteSlice};

use super::database::{Database, Installed, bare_name};
use super::error::PackageError;
use super::system::Operation;
use crate::rules::promise::boolean;
use crate::{Job, Query};
use dsau_policy::Pos;

/// `action=`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PackageAction {
    Nothing,
    Install,
    Remove,
    /// `upgrade` and `fix`
    Upgrade,
}

/// `cmp=`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
}

impl Comparison {
    fn read(text: &[u8]) -> Option<Comparison> {
        Some(match text.to_ascii_lowercase().as_slice() {
            b"eq" => Comparison::Eq,
            b"ne" => Comparison::Ne,
            b"lt" => Comparison::Lt,
            b"le" => Comparison::Le,
            b"gt" => Comparison::Gt,
            b"ge" => Comparison::Ge,
            _ => return None,
        })
    }

    fn holds(self, order: Ordering) -> bool {
        match self {
            Comparison::Eq => order.is_eq(),
            Comparison::Ne => order.is_ne(),
            Comparison::Lt => order.is_lt(),
            Comparison::Le => order.is_le(),
            Comparison::Gt => order.is_gt(),
            Comparison::Ge => order.is_ge(),
        }
    }

    pub fn symbol(self) -> &'static str {
        match self {
            Comparison::Eq => "=",
            Comparison::Ne => "!=",
            Comparison::Lt => "<",
            Comparison::Le => "<=",
            Comparison::Gt => ">",
            Comparison::Ge => ">=",
        }
    }
}

/// `cmp=` with `version=`
#[derive(Clone, Debug)]
pub(super) struct Constraint {
    pub comparison: Comparison,
    pub version: BString,
}

impl Constraint {
    pub fn accepts(&self, database: &Database, version: &BStr) -> Result<bool, PackageError> {
        Ok(self.comparison.holds(database.order(version, self.version.as_bstr())?))
    }

    fn accepts_any(&self, database: &Database, versions: &[BString]) -> Result<bool, PackageError> {
        for version in versions {
            if self.accepts(database, version.as_bstr())? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl std::fmt::Display for Constraint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.comparison.symbol(), self.version)
    }
}

#[derive(Clone)]
pub(super) struct PackageRule {
    pos: Pos,
    pub name: BString,
    pub action: PackageAction,
    constraint: Option<Constraint>,
    /// `allowremove=`
    pub allows_removal: bool,
    /// `hold=`; without it, a hold is neither set nor released.
    pub hold: Option<bool>,
}

/// Whether a name or version is safe for a shell and an option parser.
fn is_plain(text: &[u8]) -> bool {
    text.first().is_some_and(u8::is_ascii_alphanumeric)
        && text
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+-._:~/^".contains(byte))
}

impl PackageRule {
    pub fn of(query: &Query<'_>, job: &Job) -> Result<PackageRule, PackageError> {
        if !is_plain(&job.object) {
            return Err(PackageError::Name);
        }

        let invalid = |attribute, value| PackageError::Attribute { attribute, value };
        let comparison = match query.value(job, "cmp") {
            None => Comparison::Eq,
            Some(text) => Comparison::read(&text).ok_or_else(|| invalid("cmp", text))?,
        };
        let word = query.value(job, "action").unwrap_or_else(|| "none".into());
        let action = match word.to_ascii_lowercase().as_slice() {
            b"none" => PackageAction::Nothing,
            b"install" => PackageAction::Install,
            b"remove" => PackageAction::Remove,
            b"upgrade" | b"fix" => PackageAction::Upgrade,
            _ => return Err(invalid("action", word)),
        };

        let constraint = match query.value(job, "version").filter(|version| !version.is_empty()) {
            Some(version) if !is_plain(&version) => return Err(invalid("version", version)),
            version => version.map(|version| Constraint { comparison, version }),
        };
        let hold = query
            .value(job, "hold")
            .map(|text| boolean(&text).ok_or_else(|| invalid("hold", text)))
            .transpose()?;
        if hold == Some(true) && action == PackageAction::Remove {
            return Err(PackageError::HeldRemoval);
        }

        Ok(PackageRule {
            pos: job.rule.pos.clone(),
            hold,
            name: job.object.clone(),
            action,
            constraint,
            allows_removal: query.flag(job, "allowremove", false),
        })
    }

    /// The name as the steps of a simulation have it.
    pub fn package(&self) -> &[u8] {
        bare_name(&self.name)
    }

    /// The error for another rule whose command would contradict this rule. `effect` is the verb for what that command would do to the
    /// package, such as `remove`.
    pub fn contradicted_by(&self, effect: &'static str) -> PackageError {
        let demand = match (self.action, self.hold) {
            (PackageAction::Remove, _) => "removes",
            (_, Some(true)) => "holds",
            _ => "installs",
        };
        PackageError::Contradiction {
            effect,
            package: self.name.clone(),
            pos: self.pos.clone(),
            demand,
        }
    }

    /// Whether a package counts as present only if it is completely installed. That is so for a rule that installs or only tests. For a
    /// removal or an upgrade, a package that is only unpacked counts as present too.
    fn needs_working_package(&self) -> bool {
        matches!(self.action, PackageAction::Nothing | PackageAction::Install)
    }

    pub fn state(&self, database: &Database) -> Result<Installed, PackageError> {
        // Another package that provides the name counts only if the rule names no version, and neither removes nor upgrades.
        let by_provider = self.constraint.is_none() && self.needs_working_package();
        database.installed(self.name.as_bstr(), by_provider)
    }

    /// The comparison of the rule, on which its classes and its action depend.
    pub fn matches(&self, database: &Database, state: &Installed) -> Result<bool, PackageError> {
        match &self.constraint {
            _ if state.is_partial && self.needs_working_package() => Ok(false),
            Some(constraint) => constraint.accepts_any(database, &state.versions),
            None => Ok(state.is_provided || !state.versions.is_empty()),
        }
    }

    pub fn matches_version(&self, database: &Database, version: &BStr) -> Result<bool, PackageError> {
        self.constraint
            .as_ref()
            .map_or(Ok(true), |constraint| constraint.accepts(database, version))
    }

    pub fn is_met(&self, database: &Database) -> bool {
        self.state(database)
            .and_then(|state| self.verify(database, &state))
            .is_ok()
    }

    /// What has to be done, if anything, for a result of [`PackageRule::matches`].
    pub fn operation(&self, matches: bool) -> Option<Operation> {
        match (self.action, matches) {
            (PackageAction::Install, false) | (PackageAction::Upgrade, true) => Some(Operation::Install),
            (PackageAction::Remove, true) => Some(Operation::Remove),
            _ => None,
        }
    }

    /// The versions that an installation must reach. With `action=upgrade`, `cmp=` and `version=` describe the versions to get away
    /// from, so `cmp=lt version=2.0` has the target `>= 2.0`. With `gt` or `ge` no upgrade can get away, so there is no target, and the
    /// rule asks for the newest version.
    pub fn target(&self) -> Option<Constraint> {
        let Constraint { comparison, version } = self.constraint.clone()?;
        let comparison = match (self.action, comparison) {
            (PackageAction::Install, _) => comparison,
            (PackageAction::Upgrade, Comparison::Lt) => Comparison::Ge,
            (PackageAction::Upgrade, Comparison::Le | Comparison::Eq) => Comparison::Gt,
            (PackageAction::Upgrade, Comparison::Ne) => Comparison::Eq,
            _ => return None,
        };
        Some(Constraint { comparison, version })
    }

    /// Whether only the package manager can tell if there is anything to do.
    pub fn wants_newest(&self) -> bool {
        self.action == PackageAction::Upgrade && self.target().is_none()
    }

    /// Checks the state after the package manager has run.
    pub fn verify(&self, database: &Database, state: &Installed) -> Result<(), PackageError> {
        let target = self.target();
        let is_met = match &target {
            _ if self.action == PackageAction::Remove => !self.matches(database, state)?,
            _ if state.is_partial => false,
            Some(target) => target.accepts_any(database, &state.versions)?,
            None => state.is_provided || !state.versions.is_empty(),
        };
        if is_met {
            return Ok(());
        }

        Err(PackageError::Unmet {
            state: format!("still {state}"),
            requirement: target.map_or_default(|target| format!("; the rule requires version {target}")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_operators() {
        let holds = |name: &[u8], order| Comparison::read(name).unwrap().holds(order);
        assert!(holds(b"ge", Ordering::Equal) && holds(b"NE", Ordering::Less) && !holds(b"lt", Ordering::Equal));
        assert_eq!(Comparison::read(b"about"), None);
    }

    #[test]
    fn names_cannot_be_options_or_commands() {
        assert!(is_plain(b"libstdc++6") && !is_plain(b"-rf") && !is_plain(b"a;b") && !is_plain(b""));
    }
}
