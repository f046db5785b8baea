//! The disks of packages, as this node sees them: which disk a name stands for, and what else uses it.

mod identity;
mod names;
mod probe;
mod programs;
mod uses;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

pub use identity::{Identity, Volume};
pub(super) use names::file_systems_of_script;
pub use names::{Name, StorageNames};
pub use uses::{Purpose, Use, uses};

use crate::model::PackageConfig;
use dsau_base::sys::Paths;
use probe::Probe;

/// Where the storage of a package is named.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// In its package file.
    Names(StorageNames),
    /// In a control script, which each node has a copy of.
    Script {
        /// PACKAGE_NAME
        package: String,
        /// RUN_SCRIPT
        path: PathBuf,
    },
}

impl Source {
    /// The package file for a modular package, and the run script for a legacy one.
    pub fn of(package: &PackageConfig) -> Source {
        match &package.modules {
            Some(modules) => Source::Names(StorageNames::of_modules(modules)),
            None => Source::Script {
                package: package.name.to_string(),
                path: package.run_script.value.clone(),
            },
        }
    }
}

/// The storage of a package on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Storage {
    /// Its disks and volume groups.
    pub volumes: Vec<(Name, Volume)>,
    /// See [`StorageNames::exclusive`].
    pub exclusive: Vec<Name>,
    /// What the node lacks to activate and mount them, a sentence for each.
    pub missing: Vec<String>,
    /// Settings of the control script whose values are known only when it runs.
    pub computed: Vec<String>,
}

/// The storage of each source. No script is run.
pub fn resolve(paths: &Paths, sources: &[Source]) -> Vec<Storage> {
    let probe = Probe::new(paths);
    let storage = |source: &Source| {
        let names = match source {
            Source::Names(names) => names.clone(),
            Source::Script { package, path } => StorageNames::of_script(package, path),
        };
        Storage {
            volumes: probe.volumes(&names),
            missing: programs::missing(&probe, &names),
            exclusive: names.exclusive,
            computed: names.computed,
        }
    };
    sources.iter().map(storage).collect()
}

/// A disk that another package has mounted.
#[derive(Debug, thiserror::Error)]
#[error("{name} is in use by package {package}: {used}")]
pub struct HeldError {
    name: Name,
    package: String,
    used: String,
}

/// Checks that no other package on this node has mounted a disk that this control script names.
pub fn check_not_held(paths: &Paths, package: &str, script: &Path) -> Result<(), HeldError> {
    let probe = Probe::new(paths);
    let mut volumes = probe.volumes(&StorageNames::of_script(package, script));
    // On one node, a volume group that two packages share does no harm.
    volumes.retain(|(name, _)| matches!(name, Name::Device(_)));
    if volumes.is_empty() {
        return Ok(());
    }
    for used in uses::of_packages(paths, &probe) {
        let other = used.package.as_ref().filter(|other| *other != package);
        let shared = volumes.iter().find(|(_, volume)| volume.overlaps(&used.volume));
        if let (Some(other), Some((name, _))) = (other, shared) {
            return Err(HeldError {
                name: name.clone(),
                package: other.clone(),
                used: used.to_string(),
            });
        }
    }
    Ok(())
}
