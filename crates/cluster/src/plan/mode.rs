//! Maintenance mode and detachment, as the resource of a package records them.

use std::collections::BTreeMap;
use std::fmt;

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
    pub(crate) fn parse(text: &str) -> Option<Mode> {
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
