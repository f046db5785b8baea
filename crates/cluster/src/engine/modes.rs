//! What commands have set for packages in the running cluster: switching, maintenance mode and detachment.

use std::collections::{BTreeMap, BTreeSet};

use super::{Engine, EngineError, EngineTool, no_auto_packages};
use crate::plan::xml::Element;
use crate::plan::{MODE, Mode};

/// The settings of all packages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PackageFlags {
    /// Packages whose switching is disabled in the whole cluster.
    pub disabled: BTreeSet<String>,
    /// The packages that Pacemaker leaves alone because they are in maintenance mode or detached.
    pub modes: BTreeMap<String, Mode>,
}

impl PackageFlags {
    /// The nodes that run detached packages.
    pub fn detached_nodes(&self) -> BTreeSet<&str> {
        self.modes
            .values()
            .flat_map(|mode| match mode {
                Mode::Detached(nodes) => nodes.as_slice(),
                Mode::Maintenance { .. } => &[],
            })
            .map(String::as_str)
            .collect()
    }
}

fn modes(configuration: &Element) -> BTreeMap<String, Mode> {
    let resources = configuration
        .child("resources")
        .into_iter()
        .flat_map(|all| &all.children);
    let mode = |resource: &Element| {
        let value = resource
            .children
            .iter()
            .filter(|set| set.name == "meta_attributes")
            .flat_map(|set| &set.children)
            .find(|pair| pair.get("name") == Some(MODE))?
            .get("value")?;
        Some((resource.id().to_string(), Mode::parse(value)?))
    };
    resources.filter_map(mode).collect()
}

impl Engine<'_> {
    /// The settings of all packages.
    pub fn flags(&self) -> Result<PackageFlags, EngineError> {
        let tool = EngineTool::Cibadmin;
        let xml = self.tool(tool, &["--query", "--scope", "configuration"], "")?;
        let modes = if xml.contains(MODE) {
            modes(&Element::parse(&xml).map_err(|why| EngineError::answer(tool, why))?)
        } else {
            BTreeMap::new()
        };
        Ok(PackageFlags {
            disabled: no_auto_packages(&xml),
            modes,
        })
    }

    /// Takes a package out of the control of the cluster, or returns it.
    pub fn set_mode(&self, package: &str, mode: Option<&Mode>) -> Result<(), EngineError> {
        // The mode explains why a package is unmanaged. So it is set first and removed last: even an interrupted command never leaves an
        // unmanaged package without a mode.
        match mode {
            Some(mode) => {
                self.set_meta(package, MODE, Some(&mode.to_string()))?;
                self.set_managed(package, false)
            }
            None => {
                self.set_managed(package, true)?;
                self.set_meta(package, MODE, None)
            }
        }
    }

    /// Lets Pacemaker manage a package, or not. This sets `maintenance` rather than `is-managed`, because only `maintenance` also
    /// suspends the monitor.
    fn set_managed(&self, package: &str, managed: bool) -> Result<(), EngineError> {
        self.set_meta(package, "maintenance", (!managed).then_some("true"))
    }

    /// Lets Pacemaker start or stop packages in maintenance mode while `work` runs.
    pub fn while_managed<T, E: From<EngineError>>(
        &self,
        packages: &[&str],
        work: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let result = packages
            .iter()
            .try_for_each(|package| self.set_managed(package, true))
            .map_err(E::from)
            .and_then(|()| work());
        // The packages become unmanaged again even after a failure. The earlier error is the one that is returned.
        let restored = packages.iter().try_for_each(|package| self.set_managed(package, false));
        let value = result?;
        restored?;
        Ok(value)
    }

    /// Makes Pacemaker leave all resources as they are, even when it shuts down.
    pub fn set_cluster_maintenance(&self, on: bool) -> Result<(), EngineError> {
        let args = [
            "--name",
            "maintenance-mode",
            "--update",
            if on { "true" } else { "false" },
        ];
        self.tool(EngineTool::CrmAttribute, &args, "").map(drop)
    }
}
