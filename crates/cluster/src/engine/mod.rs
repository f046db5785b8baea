//! The running cluster, through the command-line tools of Corosync and Pacemaker.
//!
//! [`Engine`] translates operations on packages and nodes into resources, constraints and attributes. Depending on its [`Runner`], it
//! works on this node, on another member ([`crate::node`]) or on recorded output.
//!
//! The CIB (cluster information base) is Pacemaker's configuration and status. A package is a resource in it. While the "switching" of a
//! package is disabled, Pacemaker neither starts nor moves it by itself.

mod bans;
mod connections;
mod modes;
mod monitor;
mod private;
mod recent;
mod reload;
mod runner;
mod simulation;
mod votes;

pub use connections::{Connections, ServerConnection};
pub use modes::PackageFlags;
pub(crate) use monitor::halt_failed_on;
pub use monitor::{EngineNode, EngineState, Failure, Fencing, Resource, package_of, parse, running_on};
pub(crate) use private::{escape_non_ascii, has_value};
pub use recent::RecentState;
pub(crate) use runner::HastyRunner;
pub use runner::{EngineError, EngineTool, LocalRunner, Runner, ToolOutput, run_program, tool_time_limit};
pub use simulation::{NodeEvent, Simulation, Step, StepKind};
pub use votes::Votes;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::plan::{self, attributes};

/// crm_mon, cibadmin and their kin end with this status when no daemon answers (`CRM_EX_DISCONNECT`).
pub(super) const DISCONNECTED: i32 = 102;
/// `CRM_EX_NOSUCH`: what was to be deleted or asked for is not there.
const NO_SUCH: i32 = 105;
/// `CRM_EX_TIMEOUT`
const TIMED_OUT: i32 = 124;
/// `CRM_EX_OLD`: the configuration has changed since a patch was made.
const OLD: i32 = 103;

impl EngineError {
    fn answer(tool: EngineTool, why: impl std::fmt::Display) -> EngineError {
        EngineError::Answer {
            program: tool.program(),
            why: why.to_string(),
        }
    }

    /// Whether a patch came too late, and a new one may succeed.
    pub fn is_outdated_patch(&self) -> bool {
        matches!(self, EngineError::Failed { status: OLD, .. })
    }
}

/// The running cluster, seen from one node.
pub struct Engine<'a> {
    runner: &'a dyn Runner,
}

impl<'a> Engine<'a> {
    /// Through this runner.
    pub fn new(runner: &'a dyn Runner) -> Self {
        Engine { runner }
    }

    /// Runs a tool that must succeed, and gives its standard output.
    fn tool(&self, tool: EngineTool, args: &[&str], stdin: &str) -> Result<String, EngineError> {
        let output = self.runner.run(tool, args, stdin)?;
        match output.status {
            0 => Ok(output.stdout),
            DISCONNECTED => Err(EngineError::NotRunning),
            status => Err(failed(tool, status, &output)),
        }
    }

    /// Nodes, resources and attributes now.
    pub fn state(&self) -> Result<EngineState, EngineError> {
        let xml = self.tool(EngineTool::CrmMon, &["--output-as=xml", "--one-shot", "--inactive"], "")?;
        let mut state = parse(&xml).map_err(|why| EngineError::answer(EngineTool::CrmMon, why))?;
        state.unreloadable = self.unreloadable(&state)?;
        Ok(state)
    }

    /// The cluster information base, as XML.
    pub fn cib(&self) -> Result<String, EngineError> {
        self.tool(EngineTool::Cibadmin, &["--query"], "")
    }

    /// [`Self::cib`], to make a patch from.
    ///
    /// Each node accepts a patch only if its own `num_updates` matches, and cibadmin reports the answer of this node alone. That
    /// counter can differ after a node has joined. Any change of the configuration sets it to 0 on all nodes, so this function first sets a
    /// dummy option, which the patch removes again.
    pub fn cib_to_patch(&self) -> Result<String, EngineError> {
        let now = std::time::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_nanos()
            .to_string();
        let name = attributes::CHANGING;
        let args = ["--set-name", name, "--name", name, "--update", &now];
        self.tool(EngineTool::CrmAttribute, &args, "")?;
        self.cib()
    }

    /// Applies a patch set made from [`Self::cib_to_patch`]; it is refused when the CIB has changed since.
    pub fn patch(&self, patch: &str) -> Result<(), EngineError> {
        self.tool(EngineTool::Cibadmin, &["--patch", "--xml-pipe"], patch)
            .map(drop)
    }

    /// Whether the `admin_epoch` of the CIB has been raised above 0.
    fn has_admin_epoch(&self) -> Result<bool, EngineError> {
        let root = self.tool(EngineTool::Cibadmin, &["--query", "--no-children"], "")?;
        Ok(!root.contains("admin_epoch=\"0\""))
    }

    /// Whether [`Self::mark_formed`] was called, or the CIB has no generation, and so is from before such marks.
    pub fn is_formed(&self) -> Result<bool, EngineError> {
        let options = || self.tool(EngineTool::Cibadmin, &["--query", "--scope", "crm_config"], "");
        Ok(self.has_admin_epoch()? || !options()?.contains(attributes::GENERATION))
    }

    /// Marks the cluster as formed, which means that it has accounted for all nodes. From then on, its CIB prevails over that of a node
    /// that joins.
    ///
    /// Pacemaker keeps the CIB with the highest `admin_epoch`, and among equals the one with the highest `epoch`. A node starts with an
    /// `admin_epoch` of 0 ([`crate::plan::cib`]), and this function raises it. Otherwise a joining node with newer files would win by its
    /// `epoch`, and erase what commands have set, such as detached packages. Of two CIBs that were both marked, the later one prevails.
    pub fn mark_formed(&self) -> Result<(), EngineError> {
        // The epoch is the number of seconds since 2020-01-01, because Pacemaker reads it as a signed 32-bit number.
        const ORIGIN: u64 = 1_577_836_800;
        if self.has_admin_epoch()? {
            return Ok(());
        }
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let epoch = now.saturating_sub(ORIGIN).clamp(1, i32::MAX as u64);
        let root = format!("<cib admin_epoch=\"{epoch}\"/>");
        self.tool(EngineTool::Cibadmin, &["--modify", "--xml-pipe"], &root)
            .map(drop)
    }

    /// The packages whose switching is disabled for the whole cluster.
    pub fn switching_disabled(&self) -> Result<BTreeSet<String>, EngineError> {
        let constraints = self.tool(EngineTool::Cibadmin, &["--query", "--scope", "constraints"], "")?;
        Ok(no_auto_packages(&constraints))
    }

    /// Enables or disables the switching of a package in the whole cluster (`cmmodpkg -e`, `-d`). A running package keeps running.
    pub fn set_switching(&self, package: &str, enabled: bool) -> Result<(), EngineError> {
        if enabled {
            let xpath = format!("//rsc_location[@id='sg-{package}-noauto']");
            self.delete(EngineTool::Cibadmin, &["--delete", "--force", "--xpath", &xpath])
        } else {
            let xml = plan::no_auto(package);
            let args = ["--modify", "--allow-create", "--scope", "constraints", "--xml-pipe"];
            self.tool(EngineTool::Cibadmin, &args, &xml).map(drop)
        }
    }

    /// Runs a tool that deletes something. What is not there counts as deleted; for Pacemaker 3 it is an error.
    fn delete(&self, tool: EngineTool, args: &[&str]) -> Result<(), EngineError> {
        match self.tool(tool, args, "") {
            Err(EngineError::Failed { status: NO_SUCH, .. }) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Permits a package whose switching is disabled to start on a node, or withdraws that permit after the start.
    pub fn permit_start(&self, package: &str, node: &str, permitted: bool) -> Result<(), EngineError> {
        self.node_attribute(&attributes::permit(package), node, permitted.then_some("1"))
    }

    /// Sets or deletes an attribute that ends with the node's membership.
    pub fn node_attribute(&self, name: &str, node: &str, value: Option<&str>) -> Result<(), EngineError> {
        let mut args = vec!["--name", name, "--node", node];
        match value {
            Some(value) => {
                args.extend(["--update", value]);
                self.tool(EngineTool::AttrdUpdater, &args, "").map(drop)
            }
            None => {
                args.push("--delete");
                self.delete(EngineTool::AttrdUpdater, &args)
            }
        }
    }

    /// Reports that a resource has failed on a node.
    pub fn report_failure(&self, resource: &str, node: &str) -> Result<(), EngineError> {
        let args = ["--fail", "--resource", resource, "--node", node];
        self.tool(EngineTool::CrmResource, &args, "").map(drop)
    }

    /// Forgets what failed, so that it may be tried again there.
    pub fn forget_failures(&self, package: &str, node: Option<&str>) -> Result<(), EngineError> {
        let mut args = vec!["--cleanup", "--resource", package];
        if let Some(node) = node {
            args.extend(["--node", node]);
        }
        self.tool(EngineTool::CrmResource, &args, "").map(drop)
    }

    /// Halts a package, or lets it run where and when it may.
    pub fn set_halted(&self, package: &str, halted: bool) -> Result<(), EngineError> {
        self.set_meta(package, "target-role", halted.then_some("Stopped"))
    }

    /// Sets or deletes a meta attribute of a package.
    fn set_meta(&self, package: &str, name: &str, value: Option<&str>) -> Result<(), EngineError> {
        let mut args = vec!["--resource", package, "--meta"];
        match value {
            Some(value) => {
                args.extend(["--set-parameter", name, "--parameter-value", value]);
                self.tool(EngineTool::CrmResource, &args, "").map(drop)
            }
            None => {
                args.extend(["--delete-parameter", name]);
                self.delete(EngineTool::CrmResource, &args)
            }
        }
    }

    /// Makes a node give its packages up and take none (`cmhaltnode`), or takes that back. It ends with the membership.
    pub fn set_standby(&self, node: &str, standby: bool) -> Result<(), EngineError> {
        let mut args = vec!["--node", node, "--name", "standby", "--lifetime", "reboot"];
        if standby {
            args.extend(["--update", "on"]);
            self.tool(EngineTool::CrmAttribute, &args, "").map(drop)
        } else {
            args.push("--delete");
            self.delete(EngineTool::CrmAttribute, &args)
        }
    }

    /// Notes that a node runs nothing that Pacemaker has to probe for, or takes that back. It outlasts the membership.
    pub fn set_left(&self, node: &str, left: bool) -> Result<(), EngineError> {
        self.permanent_attribute(attributes::LEFT, node, left.then_some("1"))
    }

    /// Sets or deletes an attribute in the configuration of a node.
    fn permanent_attribute(&self, name: &str, node: &str, value: Option<&str>) -> Result<(), EngineError> {
        let mut args = vec!["--node", node, "--name", name, "--lifetime", "forever"];
        match value {
            Some(value) => args.extend(["--update", value]),
            None => args.push("--delete"),
        }
        // `delete` serves for the update too: all it adds is to tolerate a missing attribute.
        self.delete(EngineTool::CrmAttribute, &args)
    }

    /// Halts all resources, or lets them run again.
    pub fn stop_everything(&self, stop: bool) -> Result<(), EngineError> {
        let value = if stop { "true" } else { "false" };
        let args = ["--name", "stop-all-resources", "--update", value];
        self.tool(EngineTool::CrmAttribute, &args, "").map(drop)
    }

    /// Whether the whole cluster is being halted. Not every crm_mon of Pacemaker 2.0 reports it.
    pub fn stops_everything(&self) -> Result<bool, EngineError> {
        let args = ["--name", "stop-all-resources", "--query", "--quiet"];
        match self.tool(EngineTool::CrmAttribute, &args, "") {
            Err(EngineError::Failed { status: NO_SUCH, .. }) => Ok(false),
            answer => Ok(answer?.trim() == "true"),
        }
    }

    /// The generation of the files from which the CIB was made. A cluster that has run through upgrades may have none.
    pub fn generation(&self) -> Option<u64> {
        let args = ["--name", attributes::GENERATION, "--query", "--quiet"];
        self.tool(EngineTool::CrmAttribute, &args, "").ok()?.trim().parse().ok()
    }

    /// Waits until Pacemaker is idle. Returns false if it is still busy after `timeout`.
    pub fn settle(&self, timeout: Duration) -> Result<bool, EngineError> {
        let seconds = format!("--timeout={}s", timeout.as_secs().max(1));
        let output = self.runner.run(EngineTool::CrmResource, &["--wait", &seconds], "")?;
        match output.status {
            0 => Ok(true),
            TIMED_OUT => Ok(false),
            DISCONNECTED => Err(EngineError::NotRunning),
            status => Err(failed(EngineTool::CrmResource, status, &output)),
        }
    }

    /// Confirms that a node runs nothing, so that it is not fenced.
    pub fn confirm_off(&self, node: &str) -> Result<(), EngineError> {
        self.tool(EngineTool::StonithAdmin, &["--confirm", node], "").map(drop)
    }

    /// Resets a node with its fence devices, as after a failure.
    pub fn fence(&self, node: &str, limit: Duration) -> Result<(), EngineError> {
        let args = ["--reboot", node, &format!("--timeout={}", limit.as_secs())];
        self.tool(EngineTool::StonithAdmin, &args, "").map(drop)
    }

    /// Forgets that a node was fenced: it is back.
    pub fn forget_fencing(&self, node: &str) -> Result<(), EngineError> {
        self.delete(EngineTool::StonithAdmin, &["--cleanup", "--history", node])
    }

    /// Forgets a node that is in the cluster no more.
    pub fn remove_node(&self, node: &str) -> Result<(), EngineError> {
        self.delete(EngineTool::CrmNode, &["--force", "--remove", node])
    }

    /// Whether Corosync has told Pacemaker that a node is a member.
    pub fn sees_node(&self, node: &str) -> Result<bool, EngineError> {
        let list = self.tool(EngineTool::CrmNode, &["--list"], "")?;
        Ok(list
            .lines()
            .any(|line| line.split_whitespace().skip(1).eq([node, "member"])))
    }

    /// Whether Pacemaker remembers a node, in the cluster or not.
    pub fn remembers_node(&self, node: &str) -> Result<bool, EngineError> {
        let list = self.tool(EngineTool::CrmNode, &["--list"], "")?;
        // Each line has the ID, the name and the state of a node.
        Ok(list.lines().any(|line| line.split_whitespace().nth(1) == Some(node)))
    }
}

/// The error for a tool that has failed, with the first line of its messages.
fn failed(tool: EngineTool, status: i32, output: &ToolOutput) -> EngineError {
    let message = [&output.stderr, &output.stdout]
        .into_iter()
        .find_map(|text| first_message(text))
        .unwrap_or_else(|| "no error message".into());
    EngineError::Failed {
        program: tool.program(),
        status,
        said: message.chars().take(300).collect(),
    }
}

/// A tool that was asked for XML also reports its errors so, and cibadmin(8) repeats the XML that it has refused.
fn first_message(text: &str) -> Option<String> {
    let between = |start: &str, end: &str| Some(text.split_once(start)?.1.split_once(end)?.0);
    let in_xml = between("<error>", "</error>").or_else(|| between(" message=\"", "\""));
    let text = in_xml
        .and_then(|escaped| quick_xml::escape::unescape(escaped).ok())
        .unwrap_or(text.into());
    let line = text
        .lines()
        .map(str::trim)
        .find(|line| !line.is_empty() && !line.starts_with('<'))?;
    Some(line.to_string())
}

/// The packages that have a constraint `sg-PACKAGE-noauto` in this XML, which disables their switching.
fn no_auto_packages(constraints: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (start, prefix) in constraints.match_indices("id=\"sg-") {
        let id = &constraints[start + prefix.len()..];
        let id = id.split('"').next().unwrap_or_default();
        if let Some(package) = id.strip_suffix("-noauto") {
            found.insert(package.to_string());
        }
    }
    found
}

#[cfg(test)]
mod tests;
