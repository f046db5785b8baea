//! What commands have set for packages in the running cluster: switching, maintenance mode and detachment.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Engine, EngineError, EngineTool, no_auto_packages};
use crate::plan::xml::Element;

/// The meta attribute that says why a package is unmanaged.
pub const MODE: &str = "sg-mode";

/// Packages, each with the nodes that run it outside of the cluster.
pub type Detached = BTreeMap<String, Vec<String>>;

/// Why the cluster neither monitors nor moves a package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// `cmmodpkg -m on`: it may be run and halted on this node only.
    Maintenance {
        /// The node.
        node: String,
        /// Only some of its modules were started.
        partial: bool,
    },
    /// `cmhaltnode -d`: it runs on these halted nodes.
    Detached(Vec<String>),
}

impl Mode {
    fn parse(text: &str) -> Option<Mode> {
        let (kind, nodes) = text.split_once(':')?;
        match kind {
            "maintenance" | "partial" => Some(Mode::Maintenance {
                node: nodes.to_string(),
                partial: kind == "partial",
            }),
            "detached" => Some(Mode::Detached(nodes.split(' ').map(String::from).collect())),
            _ => None,
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mode::Maintenance { node, partial: false } => write!(f, "maintenance:{node}"),
            Mode::Maintenance { node, partial: true } => write!(f, "partial:{node}"),
            Mode::Detached(nodes) => write!(f, "detached:{}", nodes.join(" ")),
        }
    }
}

/// The settings of all packages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PackageFlags {
    /// Packages whose switching is disabled in the whole cluster.
    pub disabled: BTreeSet<String>,
    /// Packages that are unmanaged.
    pub modes: BTreeMap<String, Mode>,
}

impl PackageFlags {
    /// The nodes that run detached packages.
    pub fn detached_nodes(&self) -> BTreeSet<&str> {
        let nodes = self.modes.values().flat_map(|mode| match mode {
            Mode::Detached(nodes) => nodes.as_slice(),
            Mode::Maintenance { .. } => &[],
        });
        nodes.map(String::as_str).collect()
    }
}

fn modes(configuration: &Element) -> BTreeMap<String, Mode> {
    let resources = configuration
        .child("resources")
        .into_iter()
        .flat_map(|all| &all.children);
    let mode = |resource: &Element| {
        let sets = resource.children.iter().filter(|set| set.name == "meta_attributes");
        let mut pairs = sets.flat_map(|set| &set.children);
        let value = pairs.find(|pair| pair.get("name") == Some(MODE))?.get("value")?;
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
        // In this order, an interrupted command never leaves an unmanaged package without an explanation.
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

    /// Pacemaker's `maintenance` also suspends the monitor, unlike `is-managed`.
    fn set_managed(&self, package: &str, managed: bool) -> Result<(), EngineError> {
        self.set_meta(package, "maintenance", (!managed).then_some("true"))
    }

    /// Lets Pacemaker start or stop packages in maintenance mode while `work` runs.
    pub fn while_managed<T, E: From<EngineError>>(
        &self,
        packages: &[&str],
        work: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let managed = packages.iter().try_for_each(|package| self.set_managed(package, true));
        let result = managed.map_err(E::from).and_then(|()| work());
        let restored = packages.iter().try_for_each(|package| self.set_managed(package, false));
        result.and_then(|value| Ok(restored.map(|()| value)?))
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
