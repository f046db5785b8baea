//! The applied configuration, read: cluster file and package files as this version understands them.

use std::collections::BTreeMap;

use crate::applied::Applied;
use crate::config_files::ConfigKind;
use crate::files::{self, Problem};
use crate::model::{ClusterConfig, PackageConfig};
use dsau_base::sys::Paths;

/// What a cluster and its packages are configured to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configuration {
    /// The cluster file.
    pub cluster: ClusterConfig,
    /// The package files, in the order of their names.
    pub packages: Vec<PackageConfig>,
}

/// The files from which parts of a configuration were read just now, for messages.
#[derive(Clone, Debug, Default)]
pub struct FileNames {
    /// The cluster file.
    pub cluster: Option<String>,
    /// Package files, by package.
    pub packages: BTreeMap<String, String>,
}

impl Configuration {
    /// The configuration in force on this node; none if there is none or it cannot be read.
    pub fn load(paths: &Paths) -> Option<Configuration> {
        let applied = Applied::read(&ConfigKind::Applied.path(paths)).ok()??;
        Configuration::read(&applied).ok()
    }

    /// The package of this name.
    pub fn package(&self, name: &str) -> Option<&PackageConfig> {
        self.packages.iter().find(|package| *package.name == name)
    }

    /// Parses the applied files. They had no errors when they were applied, but a later version may check more.
    pub fn read(applied: &Applied) -> Result<Configuration, Vec<Problem>> {
        Self::read_named(applied, &FileNames::default())
    }

    /// As [`Configuration::read`]; positions are in these files.
    pub fn read_named(applied: &Applied, names: &FileNames) -> Result<Configuration, Vec<Problem>> {
        let file = names.cluster.as_deref().unwrap_or("cluster");
        let cluster = files::read_cluster(file, applied.cluster.as_bytes())?.config;
        let packages = applied.packages.iter().map(|(name, text)| {
            let file = names.packages.get(name).unwrap_or(name);
            let read = files::read_package(file, text.as_bytes());
            read.map(|package| package.config)
        });
        Ok(Configuration {
            cluster,
            packages: packages.collect::<Result<_, _>>()?,
        })
    }
}
