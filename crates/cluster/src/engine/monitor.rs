//! The XML of `crm_mon --output-as=xml`, which Pacemaker keeps stable, as a state of nodes and resources.

use std::collections::{BTreeMap, BTreeSet};

use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};

use crate::model::Node;
use crate::plan::{XmlError, attributes};

/// The state of the cluster, as crm_mon(8) gives it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineState {
    /// The DC (designated controller), once one is elected.
    pub dc: Option<String>,
    /// The version of Pacemaker there: `2.1.5-a3f44794f94`.
    pub version: String,
    /// Whether this part of the cluster has quorum.
    pub quorate: bool,
    /// Pacemaker leaves all packages as they are (`maintenance-mode`).
    pub maintenance: bool,
    /// The whole cluster is being halted (`stop-all-resources`).
    pub stops_everything: bool,
    /// All configured nodes.
    pub nodes: Vec<EngineNode>,
    /// All resources; members of clones and groups are listed by themselves.
    pub resources: Vec<Resource>,
    /// The running packages that Pacemaker restarts for any changed parameter, instead of reloading their agent.
    pub unreloadable: BTreeSet<String>,
    /// The values of node attributes. The key is the node and the name of the attribute.
    pub attributes: BTreeMap<(String, String), String>,
    /// How often a resource has failed on a node since the last clean-up. The key is the node and the id of the resource.
    pub fail_counts: BTreeMap<(String, String), u32>,
    /// The operations that have failed.
    pub failures: Vec<Failure>,
    /// What became of fencing, the latest first.
    pub fencing: Vec<Fencing>,
}

/// A node as Pacemaker sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineNode {
    /// Corosync's id of it.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// Member of the cluster and its Pacemaker answers. A halted node, which only votes, is not.
    pub online: bool,
    /// Runs no resources, by an administrator's wish.
    pub standby: bool,
    /// In Corosync and not in Pacemaker: it is starting, or was halted and goes on voting.
    pub pending: bool,
    /// Must be fenced.
    pub unclean: bool,
    /// Pacemaker expects it to run: it has not been shut down.
    pub expected_up: bool,
    /// Is leaving.
    pub shutdown: bool,
    /// Pacemaker leaves its packages as they are.
    pub maintenance: bool,
}

/// A resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resource {
    /// Its id.
    pub id: String,
    /// Class, provider and type, `ocf:dsau:package`.
    pub agent: String,
    /// Started, Stopped, Starting, Stopping ...
    pub role: String,
    /// Where it is active.
    pub nodes: Vec<String>,
    /// A stop failed: Pacemaker does nothing more with it.
    pub blocked: bool,
    /// It is active, and its last operation failed.
    pub failed: bool,
    /// Pacemaker may start and stop it.
    pub managed: bool,
    /// Its target role, when that differs from Started.
    pub target_role: Option<String>,
    /// The operation that is under way.
    pub pending: Option<String>,
}

/// An operation that failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    /// The resource.
    pub resource: String,
    /// Where.
    pub node: String,
    /// start, stop, monitor.
    pub task: String,
    /// The exit code of the resource agent.
    pub code: i32,
    /// The exit reason that the agent gave.
    pub reason: String,
}

/// An attempt to fence a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fencing {
    /// The node.
    pub node: String,
    /// success, failed or pending.
    pub status: String,
    /// Why it failed, where the fence agent said so.
    pub reason: String,
    /// No device was used: `stonith_admin --confirm` has declared the node off.
    pub confirmed: bool,
}

/// The agent that all packages have.
const PACKAGE_AGENT: &str = "ocf:dsau:package";

/// The package of a resource: `web` for `web`, and for `sg-web-agent:0`, an instance of a multi-node package.
pub fn package_of(resource: &str) -> &str {
    let id = resource.split(':').next().unwrap_or_default();
    let cloned_package = id.strip_circumfix("sg-", "-agent");
    cloned_package.unwrap_or(id)
}

impl Resource {
    /// The package it belongs to, if it belongs to one.
    pub fn package(&self) -> &str {
        package_of(&self.id)
    }

    /// Whether it is to stay down.
    pub fn is_halted(&self) -> bool {
        self.target_role.as_deref() == Some("Stopped")
    }

    /// Whether its start is in progress.
    pub fn is_starting(&self) -> bool {
        self.pending.as_deref() == Some("Starting") || self.role == "Starting"
    }

    /// Whether its stop is in progress.
    pub fn is_stopping(&self) -> bool {
        self.pending.as_deref() == Some("Stopping") || self.role == "Stopping"
    }
}

impl EngineState {
    fn package_resources(&self) -> impl Iterator<Item = &Resource> {
        self.resources.iter().filter(|resource| resource.agent == PACKAGE_AGENT)
    }

    /// The names of all packages.
    pub fn package_names(&self) -> BTreeSet<String> {
        self.package_resources()
            .map(|resource| resource.package().to_string())
            .collect()
    }

    /// The packages that run on a node; without one, on any node.
    pub fn packages_on(&self, node: Option<&str>) -> Vec<String> {
        let runs = |resource: &&Resource| resource.nodes.iter().any(|owner| node.is_none_or(|node| node == owner));
        let names: BTreeSet<&str> = self.package_resources().filter(runs).map(Resource::package).collect();
        names.into_iter().map(String::from).collect()
    }

    /// Whether a package is being halted on a node.
    pub fn is_stopping(&self, package: &str, node: &str) -> bool {
        self.instances(package)
            .any(|instance| instance.is_stopping() && instance.nodes.iter().any(|owner| owner == node))
    }

    /// The nodes on which Pacemaker counts a package as started while its run script is still running.
    pub fn starting_in_background(&self, package: &str) -> impl Iterator<Item = &String> {
        let attribute = attributes::starting(package);
        self.instances(package)
            .flat_map(|instance| &instance.nodes)
            .filter(move |node| self.attribute(node, &attribute).is_some())
    }

    /// Why a package has failed on a node.
    pub fn failure_reason(&self, package: &str, node: &str) -> Option<&str> {
        let failure = self.failure(package, node)?;
        let reported = self.attribute(node, &attributes::failure_reason(package));
        Some(match (failure.reason.as_str(), failure.task.as_str()) {
            ("", "start") => "its run script failed",
            ("", "stop") => "its halt script failed",
            // The text of `crm_resource --fail`.
            ("" | "Simulated failure", _) => reported.unwrap_or("a service has failed"),
            (reason, _) if reason.len() < attributes::LONG_REASON => reason,
            (cut, _) => reported.filter(|whole| whole.starts_with(cut)).unwrap_or(cut),
        })
    }

    /// The latest attempt to fence a node, if it has succeeded.
    fn successful_fencing(&self, node: &str) -> Option<&Fencing> {
        self.fencing
            .iter()
            .find(|fencing| fencing.node == node)
            .filter(|last| last.status == "success")
    }

    /// Whether a device has carried out the latest attempt to fence this node.
    pub fn was_fenced(&self, node: &str) -> bool {
        self.successful_fencing(node).is_some_and(|last| !last.confirmed)
    }

    /// Whether an attempt to fence this node has failed, and none has succeeded since.
    pub fn has_fencing_failed(&self, node: &str) -> bool {
        self.fencing
            .iter()
            .filter(|fencing| fencing.node == node)
            .find(|fencing| fencing.status != "pending")
            .is_some_and(|last| last.status == "failed")
    }

    /// Whether this node was declared off in place of fencing.
    pub fn was_confirmed_off(&self, node: &str) -> bool {
        self.successful_fencing(node).is_some_and(|last| last.confirmed)
    }

    /// A node attribute.
    pub fn attribute(&self, node: &str, name: &str) -> Option<&str> {
        self.attributes
            .get(&(node.to_string(), name.to_string()))
            .map(String::as_str)
    }

    /// Whether Pacemaker waits for a quorum, and has another list of nodes than `listed`. Once it has quorum, it would start packages
    /// without asking the nodes that it does not know, and fence those that were removed.
    pub fn waits_with_other_nodes(&self, listed: &[Node]) -> bool {
        let listed: BTreeSet<_> = listed.iter().map(|node| node.name.as_str()).collect();
        let known: BTreeSet<_> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        !self.quorate && !known.is_empty() && known != listed
    }

    /// A node by name.
    pub fn node(&self, name: &str) -> Option<&EngineNode> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// A resource by id.
    pub fn resource(&self, id: &str) -> Option<&Resource> {
        self.resources.iter().find(|resource| resource.id == id)
    }

    /// The resources of a package: its own, or one for each node of a package that runs on several.
    pub fn instances(&self, package: &str) -> impl Iterator<Item = &Resource> {
        let instance_id = format!("sg-{package}-agent");
        self.resources.iter().filter(move |resource| {
            let id = resource.id.split(':').next().unwrap_or_default();
            id == package || id == instance_id
        })
    }

    /// Whether Pacemaker remembers a failure of a package on any node.
    pub fn has_failed(&self, package: &str) -> bool {
        let instance_id = format!("sg-{package}-agent");
        self.fail_counts
            .keys()
            .map(|(_, resource)| resource)
            .chain(self.failures.iter().map(|failure| &failure.resource))
            .any(|resource| resource == package || *resource == instance_id)
    }

    /// What failed last of a package on a node.
    pub fn failure(&self, package: &str, node: &str) -> Option<&Failure> {
        let instance_id = format!("sg-{package}-agent");
        let is_of_package = |failure: &&Failure| failure.resource == package || failure.resource == instance_id;
        self.failures
            .iter()
            .filter(is_of_package)
            .rfind(|failure| failure.node == node)
    }

    /// How often a resource failed on a node.
    pub fn fail_count(&self, node: &str, resource: &str) -> u32 {
        let key = (node.to_string(), resource.to_string());
        self.fail_counts.get(&key).copied().unwrap_or(0)
    }
}

/// Attributes of an element, unescaped.
struct Attributes(BTreeMap<String, String>);

impl Attributes {
    fn of(element: &BytesStart<'_>) -> Result<Attributes, XmlError> {
        let mut found = BTreeMap::new();
        for attribute in element.attributes() {
            let attribute = attribute.map_err(XmlError::new)?;
            let value = quick_xml::escape::unescape(&attribute.value).map_err(XmlError::new)?;
            found.insert(attribute.key.as_ref().to_string(), value.into_owned());
        }
        Ok(Attributes(found))
    }
    fn text(&self, name: &str) -> String {
        self.0.get(name).cloned().unwrap_or_default()
    }
    fn optional(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned()
    }
    fn is_true(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|value| value == "true")
    }
}

/// Reads the answer of `crm_mon --output-as=xml --one-shot --inactive`.
///
/// # Errors
/// It is not XML, or not the output of crm_mon.
pub fn parse(xml: &str) -> Result<EngineState, XmlError> {
    let mut reader = Reader::from_str(xml);
    let mut state = EngineState::default();
    // The names of the elements that enclose the current one, outermost first.
    let mut open: Vec<String> = Vec::new();
    // The node whose attributes or history are being read.
    let mut node = String::new();
    let mut has_result = false;
    loop {
        let event = reader
            .read_event()
            .map_err(|error| XmlError::new(format!("byte {}: {error}", reader.error_position())))?;
        let (element, empty) = match &event {
            Event::Start(element) => (element, false),
            Event::Empty(element) => (element, true),
            Event::End(_) => {
                open.pop();
                continue;
            }
            Event::Eof => break,
            _ => continue,
        };
        let name = element.name().as_ref().to_string();
        let attributes = Attributes::of(element)?;
        let parent = open.last().map_or_default(String::as_str);

        match (parent, name.as_str()) {
            ("", "pacemaker-result") => has_result = true,
            ("summary", "current_dc") if attributes.is_true("present") => {
                state.dc = attributes.optional("name");
                state.quorate = attributes.is_true("with_quorum");
                state.version = attributes.text("version");
            }
            ("summary", "cluster_options") => {
                state.maintenance = attributes.is_true("maintenance-mode");
                state.stops_everything = attributes.is_true("stop-all-resources");
            }
            ("nodes", "node") => state.nodes.push(EngineNode {
                id: attributes.text("id").parse().unwrap_or_default(),
                name: attributes.text("name"),
                online: attributes.is_true("online") && !attributes.is_true("pending"),
                standby: attributes.is_true("standby"),
                pending: attributes.is_true("pending"),
                unclean: attributes.is_true("unclean"),
                expected_up: attributes.is_true("expected_up"),
                shutdown: attributes.is_true("shutdown"),
                maintenance: attributes.is_true("maintenance"),
            }),
            (_, "resource") => state.resources.push(Resource {
                id: attributes.text("id"),
                // Pacemaker 2.0, and 2.1 built with `--enable-compat-2.0`, write `ocf::dsau:package`.
                agent: attributes.text("resource_agent").replacen("::", ":", 1),
                role: attributes.text("role"),
                nodes: Vec::new(),
                blocked: attributes.is_true("blocked"),
                failed: attributes.is_true("failed"),
                managed: attributes.is_true("managed"),
                target_role: attributes.optional("target_role"),
                pending: attributes.optional("pending"),
            }),
            ("resource", "node") => {
                if let Some(resource) = state.resources.last_mut() {
                    resource.nodes.push(attributes.text("name"));
                }
            }
            ("node_attributes" | "node_history", "node") => node = attributes.text("name"),
            ("node", "attribute") => {
                let key = (node.clone(), attributes.text("name"));
                state.attributes.insert(key, attributes.text("value"));
            }
            ("node", "resource_history") => {
                if let Some(count) = attributes.optional("fail-count") {
                    // Pacemaker writes INFINITY or 1000000 for "no more tries here".
                    let count = count.parse().unwrap_or(1_000_000);
                    state.fail_counts.insert((node.clone(), attributes.text("id")), count);
                }
            }
            ("failures", "failure") => {
                let key = attributes.text("op_key");
                let task = attributes.text("task");
                // The key is `RESOURCE_TASK_INTERVAL`, such as `web_monitor_10000`.
                let resource = key.rsplit_once(&format!("_{task}_")).map_or(key.as_str(), |(id, _)| id);
                state.failures.push(Failure {
                    resource: resource.to_string(),
                    node: attributes.text("node"),
                    code: attributes.text("exitcode").parse().unwrap_or(-1),
                    reason: attributes.text("exitreason"),
                    task,
                });
            }
            // The action "on" unfences a node.
            ("fence_history", "fence_event") if attributes.text("action") != "on" => state.fencing.push(Fencing {
                node: attributes.text("target"),
                status: attributes.text("status"),
                reason: attributes.text("exit-reason"),
                confirmed: attributes.text("delegate") == "a human",
            }),
            _ => {}
        }

        if !empty {
            open.push(name);
        }
    }

    if has_result {
        Ok(state)
    } else {
        Err(XmlError::new("missing element <pacemaker-result>"))
    }
}

/// Where a package runs.
pub fn running_on(state: &EngineState, package: &str) -> Vec<String> {
    state
        .instances(package)
        .flat_map(|resource| resource.nodes.iter().cloned())
        .collect()
}

/// The node on which a package could not be halted.
pub(crate) fn halt_failed_on(state: &EngineState, package: &str) -> Option<String> {
    let blocked = state.instances(package).find(|resource| resource.blocked)?;
    blocked.nodes.first().cloned()
}
