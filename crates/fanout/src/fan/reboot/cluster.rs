//! A cluster as one node sees it, from `cmviewcl -f line` and `cmhaltnode -t -f`. Nodes of any release print these forms.
//!
//! No lock keeps a second node from being taken out. Each decision looks at the nodes instead, so there is no lock that could be left
//! behind, or expire too early.

use std::collections::BTreeMap;

/// Why a host cannot go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The obstacle may pass by itself, so it is waited for.
    Transient(String),
    Lasting(String),
}

impl Obstacle {
    pub fn into_text(self) -> String {
        let (Obstacle::Transient(text) | Obstacle::Lasting(text)) = self;
        text
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Cluster {
    /// The name of the node whose view this is.
    own_node: String,
    /// The lines of the status, by the text before `=`.
    values: BTreeMap<String, String>,
    /// The warnings and errors of cmviewcl.
    messages: Vec<String>,
    /// For each package that a halt of this node would affect, whether it would start again.
    would_start: BTreeMap<String, bool>,
    is_halt_allowed: bool,
    /// The warnings of the preview, such as a standby with other files.
    pub risks: Vec<String>,
    /// The first line of the preview that is neither a step of a package nor `allowed`. It is the cause if the halt is not allowed.
    refusal: Option<String>,
}

impl Cluster {
    pub fn of_node(own_node: String) -> Cluster {
        Cluster {
            own_node,
            ..Cluster::default()
        }
    }

    pub fn read_status(&mut self, line: &str) {
        if let Some(message) = line.strip_prefix("cmviewcl: ") {
            self.messages.push(message.trim_start_matches("warning: ").into());
        } else if let Some((key, value)) = line.split_once('=') {
            self.values.insert(key.into(), value.into());
        }
    }

    /// Reads a line of the preview of a halt, `cmhaltnode -t -f`.
    pub fn read_preview(&mut self, line: &str) {
        if let Some((package, rest)) = line.strip_prefix("package:").and_then(|step| step.split_once('|')) {
            self.would_start
                .insert(package.into(), rest.ends_with("|action:starting"));
        } else if line == "allowed" {
            self.is_halt_allowed = true;
        } else {
            if let Some(risk) = line.strip_prefix("cmhaltnode: warning: ") {
                self.risks.push(risk.into());
            }
            self.refusal.get_or_insert_with(|| line.into());
        }
    }

    fn value(&self, key: &str) -> &str {
        self.values.get(key).map_or("unknown", String::as_str)
    }

    /// The names of all nodes or packages: with the prefix `node:`, the key `node:n1|name` gives `n1`. Keys of nested objects, such as
    /// `package:web|node:n1|name`, are left out.
    fn names(&self, prefix: &'static str) -> impl Iterator<Item = &str> {
        self.values
            .keys()
            .filter_map(move |key| key.strip_prefix(prefix)?.strip_suffix("|name"))
            .filter(|name| !name.contains('|'))
    }

    fn other_nodes(&self) -> impl Iterator<Item = &str> {
        self.names("node:").filter(|node| *node != self.own_node)
    }

    fn node_state(&self, node: &str) -> &str {
        self.value(&format!("node:{node}|state"))
    }

    fn package(&self, package: &str, attribute: &str) -> &str {
        self.value(&format!("package:{package}|{attribute}"))
    }

    fn runs_on(&self, package: &str, node: &str) -> bool {
        self.package(package, &format!("node:{node}|status")) == "up"
    }

    pub fn name(&self) -> &str {
        self.value("name")
    }

    /// Identifies the cluster, and is the same on all its nodes. It includes the nodes, because two clusters may have one name.
    pub fn key(&self) -> String {
        format!("{} {}", self.name(), Vec::from_iter(self.names("node:")).join(","))
    }

    pub fn own_packages(&self) -> impl Iterator<Item = &str> {
        self.names("package:")
            .filter(|package| self.runs_on(package, &self.own_node))
    }

    pub fn is_node_running(&self) -> bool {
        self.node_state(&self.own_node) == "running"
    }

    pub fn is_node_halted(&self) -> bool {
        self.node_state(&self.own_node) == "halted"
    }

    /// Succeeds if all other nodes run, and so does each package that no administrator has halted.
    pub fn serves(&self) -> Result<(), Obstacle> {
        if self.value("status") != "up" {
            let cause = self
                .messages
                .first()
                .map_or("the cluster is not running", String::as_str);
            return Err(Obstacle::Transient(cause.into()));
        }
        if let Some(node) = self.other_nodes().find(|node| self.node_state(node) != "running") {
            let state = self.node_state(node);
            return Err(Obstacle::Lasting(format!(
                "node {node} is not running (its state is {state})"
            )));
        }

        self.names("package:").try_for_each(|name| {
            let state = self.package(name, "state");
            let text = format!("the state of package {name} is {state}");
            match state {
                "running" => Ok(()),
                "halted" if self.package(name, "autorun") == "disabled" => Ok(()),
                "failed" | "halt_aborted" | "detached" | "maintenance" => Err(Obstacle::Lasting(text)),
                _ => Err(Obstacle::Transient(text)),
            }
        })
    }

    /// Succeeds if the cluster [serves](Cluster::serves), this node is running or halted, and cmviewcl has no warning. Unlike
    /// `summary=ok`, this holds with a package that is halted on purpose.
    pub fn is_ready(&self) -> Result<(), Obstacle> {
        self.serves()?;
        if !self.is_node_running() && !self.is_node_halted() {
            let state = self.node_state(&self.own_node);
            return Err(Obstacle::Transient(format!(
                "the state of node {} is {state}",
                self.own_node
            )));
        }
        self.messages
            .first()
            .map_or(Ok(()), |message| Err(Obstacle::Transient(message.clone())))
    }

    /// Whether the cluster can do without this node.
    pub fn can_spare_node(&self) -> Result<(), Obstacle> {
        if self.is_node_halted() {
            return self.serves();
        }
        self.is_ready()?;
        if self.other_nodes().next().is_none() {
            return Err(Obstacle::Lasting("there is no other node".into()));
        }
        if !self.is_halt_allowed {
            let refusal = self.refusal.as_deref().unwrap_or("cmhaltnode would fail");
            return Err(Obstacle::Transient(refusal.into()));
        }

        // Each package that the halt stops must start on another node, unless it is a multi-node package that runs on one already.
        let has_other_instance = |name: &str| {
            self.package(name, "type") != "failover" && self.other_nodes().any(|node| self.runs_on(name, node))
        };
        let stranded = self
            .would_start
            .iter()
            .find(|(name, starts)| !**starts && !has_other_instance(name));
        match stranded {
            Some((name, _)) => Err(Obstacle::Lasting(format!(
                "package {name} would not start on another node"
            ))),
            None => Ok(()),
        }
    }
}
