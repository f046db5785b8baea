//! Checks on this node what a modular package needs, before its file is applied.

use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use super::address::{self, AddressError};
use super::log::PackageLog;
use super::parameters::Parameters;
use super::running::Running;
use super::script::{self, ScriptEnd, Verb};
use super::state::{ENVIRONMENT, StateDir};
use super::units;
use crate::configuration::Configuration;
use crate::files;
use crate::model::{PackageConfig, Part, ServiceCommand};
use crate::unit::{SystemctlError, Unit};
use dsau_base::sys::{Paths, replace};

const SCRIPT_TIMEOUT: Duration = Duration::from_secs(60);
/// The most characters that are quoted from the output of a script.
const MAX_REASON: usize = 300;

/// What keeps a package from running on this node.
#[derive(Debug, thiserror::Error)]
pub enum ValidationError {
    /// A program is missing or not executable.
    #[error("{0}")]
    Program(String),
    /// A script has refused the package; with the last line of its output.
    #[error("'{} validate' failed: {why}", .script.display())]
    Script {
        /// The script.
        script: PathBuf,
        /// The last line of its output, or how it ended.
        why: String,
    },
    /// The node is not in the subnet.
    #[error(transparent)]
    Subnet(#[from] AddressError),
    /// The address is outside of the subnet as the node has it.
    #[error("{0} is not in the subnet {1}")]
    Address(IpAddr, String),
    /// systemd does not know the unit.
    #[error("the unit {0} is not installed, or is masked")]
    UnitMissing(String),
    /// The unit would run beside the package.
    #[error("the unit {0} is running outside of the package; run 'systemctl stop {1}' on every node")]
    UnitInUse(String, String),
    /// The unit stays active when its application dies; with what to do.
    #[error("the unit {0} has no process to watch; {1}")]
    NoProcess(String, String),
    /// Stopping the target leaves these services running.
    #[error("the unit {0} starts {1}, which it does not stop; name these units in the package")]
    LooseServices(String, String),
    /// The unit belongs to another package.
    #[error("the unit {0} belongs to the package {1}")]
    UnitShared(String, String),
    /// A unit that is removed is needed by one that stays.
    #[error("the unit {0} cannot be removed from the running package: {1} needs it")]
    UnitNeeded(String, String),
    /// systemd cannot be asked.
    #[error(transparent)]
    Systemctl(#[from] SystemctlError),
    /// The state directory cannot be used.
    #[error("cannot run the scripts of the package: {0}")]
    State(#[from] io::Error),
}

/// Whether a path is on a file system of the package, and so visible only where it runs.
pub(super) fn is_on_own_storage(config: &PackageConfig, path: &Path) -> bool {
    config
        .modules
        .iter()
        .flat_map(|modules| &modules.file_systems)
        .any(|fs| path.starts_with(&fs.directory))
}

/// Checks the subnets and units of a package, and calls its external scripts with `validate`.
pub(super) fn validate(paths: &Paths, config: &PackageConfig, node: &str) -> Result<(), ValidationError> {
    let state = StateDir::new(paths, &config.name);
    let running = Running::load(&state).map_or_default(|running| running.parts);
    check_removed(&running, &config.parts(None))?;
    for part in config.parts(Some(node)) {
        match &part {
            // A script on the storage of the package is missing on the nodes where the package is down. It is not checked there.
            Part::Script { path, .. } if path.exists() || !is_on_own_storage(config, path) => {
                script::check(path).map_err(ValidationError::Program)?;
                run_script(paths, config, node, path)?;
            }
            Part::Address { ip, subnet } if !address::interface_of(subnet)?.network.contains(*ip) => {
                return Err(ValidationError::Address(*ip, subnet.clone()));
            }
            Part::Service {
                name,
                command: ServiceCommand::Unit,
                ..
            } => {
                let is_ours =
                    running.iter().any(|other| other.continues_as(&part)) || units::is_permitted(&state, name);
                check_unit(name, is_ours)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Fails if a unit is missing, or runs outside of the package. `is_ours` says that the package runs the unit on this node.
fn check_unit(name: &str, is_ours: bool) -> Result<(), ValidationError> {
    let unit = Unit::show(name)?;
    if !unit.is_loaded() {
        return Err(ValidationError::UnitMissing(name.to_string()));
    }
    if is_ours {
        return Ok(());
    }
    let family = unit.family()?;
    let running: Vec<&str> = family.iter().filter(|unit| !unit.is_stopped()).map(Unit::id).collect();
    if running.is_empty() {
        Ok(())
    } else {
        Err(ValidationError::UnitInUse(name.to_string(), running.join(" ")))
    }
}

/// Fails if another applied package has the unit under an alias, or a unit that belongs to it. Equal names are found
/// earlier, when the package files are checked.
fn check_unshared(paths: &Paths, config: &PackageConfig, name: &str, unit: &Unit) -> Result<(), ValidationError> {
    let family = unit.family()?;
    let packages = Configuration::load(paths).map_or_default(|applied| applied.packages);
    for package in packages.iter().filter(|package| package.name != config.name) {
        for other in units::names(&package.parts(None))
            .into_iter()
            .filter(|other| *other != name)
        {
            let theirs = Unit::show(other)?.family()?;
            if let Some(shared) = family.iter().find(|own| theirs.iter().any(|it| it.id() == own.id())) {
                return Err(ValidationError::UnitShared(
                    shared.id().to_string(),
                    package.name.to_string(),
                ));
            }
        }
    }
    Ok(())
}

/// Fails if a unit leaves the package although one that stays would start it again, outside of the package.
fn check_removed(running: &[Part], wanted: &[Part]) -> Result<(), ValidationError> {
    let kept = units::names(wanted);
    for name in units::names(running).into_iter().filter(|name| !kept.contains(name)) {
        let removed = Unit::show(name)?;
        for other in &kept {
            if Unit::show(other)?.pulls_in(&removed) {
                return Err(ValidationError::UnitNeeded(name.to_string(), other.to_string()));
            }
        }
    }
    Ok(())
}

/// Fails if the package could not halt what a unit starts, or would not notice that its application has died.
pub(super) fn check_watchable(paths: &Paths, config: &PackageConfig, name: &str) -> Result<(), ValidationError> {
    let unit = Unit::show(name)?;
    check_unshared(paths, config, name, &unit)?;

    let parts = config.parts(None);
    let is_listed = |service: &&str| {
        units::names(&parts)
            .into_iter()
            .any(|other| other.trim_end_matches(".service") == service.trim_end_matches(".service"))
    };
    let loose: Vec<&str> = unit
        .loose_services()
        .into_iter()
        .filter(|service| !is_listed(service))
        .collect();
    if !loose.is_empty() {
        return Err(ValidationError::LooseServices(name.to_string(), loose.join(", ")));
    }
    // A wrapper, such as a target, has no process of its own. Only a health check would notice that its application has died.
    if !unit.is_wrapper() || config.has_health_check() {
        return Ok(());
    }

    let members = unit.members()?;
    let members: Vec<&str> = members
        .iter()
        .filter(|member| !member.is_wrapper())
        .map(Unit::id)
        .collect();
    let advice = match members[..] {
        [] => "add a health check".to_string(),
        _ => format!("use {} instead", members.join(", ")),
    };
    Err(ValidationError::NoProcess(name.to_string(), advice))
}

/// Calls a script with `validate` and the proposed parameters. These are written to a scratch directory, so that a running package does
/// not see them.
fn run_script(paths: &Paths, config: &PackageConfig, node: &str, path: &Path) -> Result<(), ValidationError> {
    let scratch = StateDir::scratch(paths);
    scratch.create()?;
    let run = || {
        replace(
            &scratch.file(ENVIRONMENT),
            files::package_environment(config).as_bytes(),
            0o600,
        )?;

        let mut parameters = Parameters::of(config, node);
        parameters.log = scratch.log();
        fs::File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&parameters.log)?;

        let caller = scratch.file("control");
        let text = format!(
            "set -a\n. \"$SG_ENV_FILE\"\nexec {} validate\n",
            files::shell_quote(&path.to_string_lossy())
        );
        replace(&caller, text.as_bytes(), 0o600)?;

        let log = PackageLog::open(&parameters.log, node)?;
        let end = script::run(
            &caller,
            Verb::Start,
            Some(SCRIPT_TIMEOUT),
            &parameters,
            &log,
            &mut |_| Ok(()),
        )?;
        io::Result::Ok((end, fs::read(&parameters.log)?))
    };
    let result = run();
    let _ = fs::remove_dir_all(scratch.file(""));
    let (end, output) = result?;

    let output = String::from_utf8_lossy(&output);
    let why = match (end, output.lines().map(str::trim).rfind(|line| !line.is_empty())) {
        (ScriptEnd::Exited(0), _) => return Ok(()),
        (ScriptEnd::Exited(_), Some(line)) => line.chars().filter(|c| !c.is_control()).take(MAX_REASON).collect(),
        (ScriptEnd::Exited(code), None) => format!("exit status {code}"),
        (ScriptEnd::TimedOut, _) => "timed out".to_string(),
        _ => "it was killed".to_string(),
    };
    let script = path.to_path_buf();
    Err(ValidationError::Script { script, why })
}
