//! A copy of the cluster in a file, on which commands can be tried.
//!
//! [`Simulation`] is a [`Runner`], so a preview runs the same code as the command itself. Pacemaker's tools work on the file
//! (`CIB_file`), and crm_simulate(8) takes the place of waiting for the cluster.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use super::runner::{run_tool, tool_time_limit};
use super::{Engine, EngineError, EngineTool, Runner, ToolOutput, package_of};
use crate::plan::attributes;
use crate::plan::xml::Element;
use dsau_base::sys::Paths;

/// More transitions than any command causes. Each link in a chain of dependencies takes one.
const MAX_TRANSITIONS: usize = 64;

/// What happens to a package.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StepKind {
    /// It fails, or its node does.
    Failing,
    /// Its halt script runs.
    Halting,
    /// Its run script runs.
    Starting,
}

/// One predicted action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The package.
    pub package: String,
    /// Where.
    pub node: String,
    /// What.
    pub kind: StepKind,
}

/// The form of Serviceguard's previews.
impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let action = match self.kind {
            StepKind::Failing => "failing",
            StepKind::Halting => "halting",
            StepKind::Starting => "starting",
        };
        write!(f, "package:{}|node:{}|action:{action}", self.package, self.node)
    }
}

/// A change of the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// It joins.
    Up,
    /// It has left cleanly.
    Down,
    /// It is lost, and gets fenced.
    Fail,
}

/// A copy of the cluster's CIB, and the steps that packages have taken in it. Its file is removed on drop.
pub struct Simulation {
    file: PathBuf,
    steps: RefCell<Vec<Step>>,
}

fn io_error(error: io::Error) -> EngineError {
    let program = EngineTool::CrmSimulate.program();
    EngineError::Start { program, error }
}

impl Simulation {
    /// A copy of this CIB.
    pub fn new(cib: &str, paths: &Paths) -> Result<Simulation, EngineError> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let directory = paths.at("/run/dsau");
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let simulation = Simulation {
            file: directory.join(format!("preview-{}-{number}.xml", std::process::id())),
            steps: RefCell::default(),
        };
        let create = || {
            fs::create_dir_all(&directory)?;
            let _ = fs::remove_file(&simulation.file);
            // The CIB has the passwords of fence devices, so only the owner may read the copy.
            let mut options = File::options();
            let mut file = options
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&simulation.file)?;
            file.write_all(cib.as_bytes())
        };
        create().map_err(io_error)?;
        Ok(simulation)
    }

    /// Lets the cluster finish its work, and returns all that has happened to packages, in order.
    pub fn finish(self) -> Result<Vec<Step>, EngineError> {
        self.settle(&[])?;
        Ok(self.steps.take())
    }

    /// Changes the membership, and lets the cluster react. `quorate`: whether it has quorum afterwards.
    pub fn change_nodes(&self, events: &[(&str, NodeEvent)], quorate: bool) -> Result<(), EngineError> {
        let state = Engine::new(self).state()?;
        let mut args = vec!["--quorum", if quorate { "1" } else { "0" }];
        for (node, event) in events {
            args.extend(match event {
                NodeEvent::Up => ["--node-up", node],
                NodeEvent::Down => ["--node-down", node],
                NodeEvent::Fail => ["--node-fail", node],
            });
            if *event == NodeEvent::Fail {
                for package in state.packages_on(Some(node)) {
                    self.push(&package, node, StepKind::Failing);
                }
            }
        }

        // A node joins without attributes and without a history of operations.
        self.edit(|cib| {
            for (node, _) in events.iter().filter(|(_, event)| *event == NodeEvent::Up) {
                for state in node_states(cib, Some(node)) {
                    state.children.clear();
                }
            }
        })?;
        self.settle(&args)
    }

    /// Lets a service of a package fail on a node.
    pub fn fail_package(&self, package: &str, node: &str) -> Result<(), EngineError> {
        let state = Engine::new(self).state()?;
        let instance = state
            .instances(package)
            .find(|instance| instance.nodes.iter().any(|owner| owner == node));
        let Some(instance) = instance else { return Ok(()) };
        self.push(package, node, StepKind::Failing);
        // The monitor, which runs every 10,000 ms, exits with status 1.
        self.settle(&["--op-inject", &format!("{}_monitor_10000@{node}=1", instance.id)])
    }

    fn push(&self, package: &str, node: &str, kind: StepKind) {
        let package = package.to_string();
        let node = node.to_string();
        self.steps.borrow_mut().push(Step { package, node, kind });
    }

    /// Runs transitions until one starts and stops no package. `events`: options for the first one.
    fn settle(&self, mut events: &[&str]) -> Result<(), EngineError> {
        let file = self.file.to_string_lossy();
        let packages = Engine::new(self).state()?.package_names();
        for _ in 0..MAX_TRANSITIONS {
            let mut args = vec!["--in-place", "--xml-file", &file];
            args.extend(events);
            events = &[];
            let mut steps = parse_steps(&Engine::new(self).tool(EngineTool::CrmSimulate, &args, "")?);
            steps.retain(|step| packages.contains(&step.package));
            if steps.is_empty() {
                break;
            }

            // The real agent sets the owner attribute after a start, and deletes it after a halt. Do the same, because the constraints
            // for switching depend on it.
            self.edit(|cib| {
                for step in &steps {
                    let value = (step.kind == StepKind::Starting).then_some("1");
                    set_attribute(cib, &step.node, &attributes::owner(&step.package), value);
                }
            })?;
            self.steps.borrow_mut().extend(steps);
        }
        Ok(())
    }

    fn edit(&self, change: impl FnOnce(&mut Element)) -> Result<(), EngineError> {
        let text = fs::read_to_string(&self.file).map_err(io_error)?;
        let mut cib = Element::parse(&text).map_err(|why| EngineError::answer(EngineTool::CrmSimulate, why))?;
        change(&mut cib);
        fs::write(&self.file, cib.to_string()).map_err(io_error)
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.file);
    }
}

impl Runner for Simulation {
    fn run(&self, tool: EngineTool, args: &[&str], stdin: &str) -> Result<ToolOutput, EngineError> {
        let value = |option: &str| args.iter().skip_while(|arg| **arg != option).nth(1).copied();
        let name = value("--name").unwrap_or_default();
        let node = value("--node");
        // Attributes that end with the membership are kept by a daemon, so they are written into the copy directly.
        let transient = tool == EngineTool::AttrdUpdater || value("--lifetime") == Some("reboot");
        match tool {
            _ if transient => self.edit(|cib| set_attribute(cib, node.unwrap_or_default(), name, value("--update")))?,
            EngineTool::CrmResource if args.contains(&"--wait") => self.settle(&[])?,
            EngineTool::CrmResource if args.contains(&"--cleanup") => {
                self.edit(|cib| clear_failures(cib, value("--resource").unwrap_or_default(), node))?;
            }
            EngineTool::CrmResource
            | EngineTool::CrmMon
            | EngineTool::Cibadmin
            | EngineTool::CrmAttribute
            | EngineTool::CrmSimulate => return run_tool(tool, args, stdin, Some(&self.file), tool_time_limit(args)),
            // These would act on the real cluster.
            _ => return Err(EngineError::answer(tool, "it cannot be simulated")),
        }
        Ok(ToolOutput::default())
    }
}

/// The lines `* Resource action: web start on n1` of crm_simulate.
fn parse_steps(output: &str) -> Vec<Step> {
    let step = |line: &str| {
        let words: Vec<&str> = line.split_once("Resource action:")?.1.split_whitespace().collect();
        let (resource, kind, node) = match words[..] {
            [resource, "start", "on", node] => (resource, StepKind::Starting, node),
            [resource, "stop", "on", node] => (resource, StepKind::Halting, node),
            _ => return None,
        };
        let package = package_of(resource).to_string();
        let node = node.to_string();
        Some(Step { package, node, kind })
    };
    output.lines().filter_map(step).collect()
}

/// The status of a node, or of all nodes.
fn node_states<'a>(cib: &'a mut Element, node: Option<&'a str>) -> impl Iterator<Item = &'a mut Element> {
    cib.children
        .iter_mut()
        .filter(|section| section.name == "status")
        .flat_map(|status| &mut status.children)
        .filter(move |state| node.is_none() || state.get("uname") == node)
}

fn child_or_new<'a>(parent: &'a mut Element, name: &str, id: &str) -> &'a mut Element {
    let position = parent
        .children
        .iter()
        .position(|child| child.name == name)
        .unwrap_or_else(|| {
            parent.children.push(Element::with_id(name, id));
            parent.children.len() - 1
        });
    &mut parent.children[position]
}

fn set_attribute(cib: &mut Element, node: &str, name: &str, value: Option<&str>) {
    for state in node_states(cib, Some(node)) {
        let id = state.id().to_string();
        let attributes = child_or_new(state, "transient_attributes", &id);
        let set = child_or_new(attributes, "instance_attributes", &format!("status-{id}"));
        set.children.retain(|pair| pair.get("name") != Some(name));
        let pair = Element::with_id("nvpair", format!("status-{id}-{name}")).set("name", name);
        if let Some(value) = value {
            set.children.push(pair.set("value", value));
        }
    }
}

/// Removes the fail counts and failed operations of a package.
fn clear_failures(cib: &mut Element, package: &str, node: Option<&str>) {
    fn remove(element: &mut Element, is_failure: &impl Fn(&Element) -> bool) {
        element.children.retain(|child| !is_failure(child));
        for child in &mut element.children {
            remove(child, is_failure);
        }
    }
    // These are the attributes `fail-count-RESOURCE#...` and `last-failure-RESOURCE#...`, and the operation `RESOURCE_last_failure_0`.
    let is_failure = |element: &Element| {
        let name = element.get("name").unwrap_or_default();
        let counter = name.strip_prefix("fail-count-").or(name.strip_prefix("last-failure-"));
        let resource = counter
            .and_then(|counter| counter.split('#').next())
            .or(element.id().strip_suffix("_last_failure_0"));
        resource.is_some_and(|resource| package_of(resource) == package)
    };
    for state in node_states(cib, node) {
        remove(state, &is_failure);
    }
}
