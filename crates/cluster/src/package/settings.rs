//! What the applied files say about the failures of a package. It is read when something fails, so that the parameters of the
//! resource need no change for it, which would restart packages.

use crate::configuration::Configuration;
use crate::model::PackageConfig;
use crate::plan::subnet_attributes;
use dsau_base::sys::Paths;

/// Nothing is set where the package is not applied on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Settings {
    /// A package that failed stays disabled until an administrator enables it: there is no FAILURE_TIMEOUT.
    pub stays_disabled: bool,
    /// NODE_FAIL_FAST_ENABLED
    pub node_fail_fast: bool,
    /// The node attributes of its subnets.
    pub subnets: Vec<String>,
}

/// The package of this name in the configuration of this node.
pub(crate) fn package(paths: &Paths, name: &str) -> Option<PackageConfig> {
    Configuration::load(paths)?
        .packages
        .into_iter()
        .find(|package| *package.name == name)
}

impl Settings {
    pub fn of(paths: &Paths, package: &str) -> Settings {
        let Some(configuration) = Configuration::load(paths) else {
            return Settings::default();
        };
        let Some(config) = configuration.packages.iter().find(|config| *config.name == *package) else {
            return Settings::default();
        };
        Settings {
            stays_disabled: config.failure_timeout.is_none(),
            node_fail_fast: config.node_fail_fast,
            subnets: config
                .subnets
                .iter()
                .flat_map(|subnet| subnet_attributes(&configuration.cluster, subnet))
                .collect(),
        }
    }
}
