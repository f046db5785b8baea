//! The work of cmdeploypkg(8): makes a package file from a few settings, applies it and starts the package. If a step fails, the
//! package is removed again.

use std::fs;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::proposal::{ChangeRequest, Proposal, ProposalError};
use crate::configuration::Configuration;
use crate::control::Progress;
use crate::control::error::ControlError;
use crate::control::packages::Packages;
use crate::engine::{Engine, running_on};
use crate::files;
use crate::model::{
    ClusterConfig, Dependency, DependencyLocation, FileSystem, HealthCheck, IpSubnet, Modules, PackageConfig,
    PackageNodes, Service, ServiceCommand, Subnet,
};
use crate::node::Member;
use crate::package::address::{self, AddressError};
use crate::package::settings;
use crate::plan::attributes;
use dsau_base::sys::Paths;

/// From SIGTERM to SIGKILL.
const HALT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a new package is watched after its start, plus a second for each restart that a service may have. A service that cannot
/// run ends at once and is restarted once a second; this is the time for the report of its failure to arrive.
const PROBATION: Duration = Duration::from_secs(3);

/// What the package consists of.
#[derive(Clone, Debug, Default)]
pub struct Specification {
    /// package_name
    pub name: String,
    /// node_name; empty: all.
    pub nodes: Vec<String>,
    /// systemd_unit
    pub units: Vec<String>,
    /// service_cmd
    pub commands: Vec<String>,
    /// service_health_cmd
    pub health: Option<HealthCheck>,
    /// validate_cmd
    pub validator: Option<String>,
    /// Packages that must be up on the same node.
    pub needs: Vec<String>,
    /// service_restart
    pub restarts: u32,
    /// ip_address; the subnets are those of this node.
    pub addresses: Vec<IpAddr>,
    /// vg
    pub volume_groups: Vec<String>,
    /// fs_name and fs_directory
    pub file_systems: Vec<(String, String)>,
    /// What follows `-o` in fs_mount_opt.
    pub mount_options: Option<String>,
}

/// Why a package was not deployed.
#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    /// Its name is taken.
    #[error("package {0} already exists")]
    Exists(String),
    /// The settings make no valid package file.
    #[error("{0}")]
    Invalid(String),
    /// This node is not in the network of the address.
    #[error("no interface on this node is on the same network as {0}")]
    NoSubnet(IpAddr),
    /// The address and who has it.
    #[error("{0} is in use by {1}")]
    AddressInUse(IpAddr, String),
    /// The addresses of this node cannot be read.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// A node lacks something; a sentence for each.
    #[error("{}", .0.join("; "))]
    Lacking(Vec<String>),
    /// Nodes cannot be fenced.
    #[error(transparent)]
    Unfenced(super::proposal::Unfenced),
    /// Its file cannot be created.
    #[error("cannot create {}: {why}", .path.display(), why = dsau_base::diag::plain(&.error.to_string()))]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The configuration was refused.
    #[error(transparent)]
    Refused(Box<ProposalError>),
    /// The cluster could not start or halt it.
    #[error(transparent)]
    Control(Box<ControlError>),
    /// A signal has arrived.
    #[error("interrupted")]
    Interrupted,
    /// It was applied, failed, and is gone again.
    #[error(transparent)]
    Undone(Box<DeployError>),
    /// It was applied, failed, and is still there.
    #[error("{error}; package {package} could not be removed either: {undo}")]
    NotUndone {
        /// Its name.
        package: String,
        /// Why it failed.
        error: Box<DeployError>,
        /// Why it is still there.
        undo: Box<DeployError>,
    },
}

impl From<ProposalError> for DeployError {
    fn from(error: ProposalError) -> Self {
        match error {
            // The positions of the errors are dropped, because they are in a file that the user has not seen.
            ProposalError::Files(problems) => invalid(&problems),
            ProposalError::Node { error, .. } => {
                DeployError::Refused(Box::new(ProposalError::Node { pos: None, error }))
            }
            error => DeployError::Refused(Box::new(error)),
        }
    }
}

impl From<ControlError> for DeployError {
    fn from(error: ControlError) -> Self {
        DeployError::Control(Box::new(error))
    }
}

fn invalid(problems: &[files::Problem]) -> DeployError {
    let messages: Vec<&str> = problems.iter().map(|problem| problem.message.as_str()).collect();
    DeployError::Invalid(messages.join("; "))
}

impl DeployError {
    /// What an administrator can do about it, or should know.
    pub fn hints(&self) -> Vec<String> {
        match self {
            DeployError::Exists(name) => vec![format!(
                "change it with 'cmgetconf -p {name} FILE' and 'cmapplyconf -P FILE'"
            )],
            DeployError::File { path, error } if error.kind() == io::ErrorKind::AlreadyExists => vec![format!(
                "it is the file of a package that was deleted; remove it, or apply it with 'cmapplyconf -P {}'",
                path.display()
            )],
            DeployError::Unfenced(_) => {
                vec!["give each node a FENCE_AGENT, see cmclconf(5), or use --unfenced".to_string()]
            }
            DeployError::Refused(error) => Vec::from_iter(error.hint()),
            DeployError::Control(error) => Vec::from_iter(error.hint()),
            DeployError::Undone(error) => [error.hints(), vec!["the package has been removed".to_string()]].concat(),
            DeployError::NotUndone { package, .. } => {
                vec![format!(
                    "remove it with 'cmhaltpkg {package}' and 'cmdeleteconf -p {package}'"
                )]
            }
            _ => Vec::new(),
        }
    }
}

impl Specification {
    fn package(&self, cluster: &ClusterConfig) -> Result<PackageConfig, DeployError> {
        let mut config = files::new_modular(&self.name);
        if !self.nodes.is_empty() {
            config.nodes = PackageNodes::Named(self.nodes.iter().map(|node| node.clone().into()).collect());
        }

        let units = self.units.iter().map(|unit| (unit.clone(), ServiceCommand::Unit));
        let command = |(index, line): (usize, &String)| {
            let suffix = if index == 0 {
                String::new()
            } else {
                format!("_{}", index + 1)
            };
            (format!("{}{suffix}", self.name), ServiceCommand::Line(line.clone()))
        };

        for (name, command) in units.chain(self.commands.iter().enumerate().map(command)) {
            config.services.push(Service {
                command: Some(command),
                restarts: Some(self.restarts),
                halt_timeout: HALT_TIMEOUT,
                ..Service::new(name)
            });
        }

        config.services.extend(self.health.iter().map(|check| Service {
            command: Some(ServiceCommand::Health(check.clone())),
            ..Service::new(format!("{}_health", self.name))
        }));
        config.dependencies.extend(self.needs.iter().map(|other| Dependency {
            name: other.clone().into(),
            package: other.clone().into(),
            up: true,
            location: DependencyLocation::SameNode,
        }));

        let mut modules = Modules {
            validator: self.validator.clone(),
            ..Modules::default()
        };
        for ip in &self.addresses {
            let network = address::network_with(*ip)
                .map_err(AddressError::from)?
                .ok_or(DeployError::NoSubnet(*ip))?;
            let subnet = Subnet {
                address: network.network(),
                prefix: Some(network.prefix()),
            };

            // Only a subnet of the cluster file can be monitored.
            let has_subnet = |node: &crate::model::Node| node.ips().iter().any(|ip| network.contains(*ip));
            if cluster.nodes.iter().all(has_subnet) && !config.subnets.contains(&subnet.into()) {
                config.subnets.push(subnet.into());
            }
            modules.ip_subnets.push(IpSubnet {
                subnet: subnet.into(),
                nodes: Vec::new(),
                addresses: vec![(*ip).into()],
            });
        }

        modules.volume_groups = self
            .volume_groups
            .iter()
            .map(|name| name.trim_start_matches("/dev/").to_string().into())
            .collect();
        for (name, directory) in &self.file_systems {
            let fs = FileSystem {
                name: name.clone(),
                directory: Path::new(directory)
                    .components()
                    .collect::<PathBuf>()
                    .to_string_lossy()
                    .into_owned(),
                mount_options: self
                    .mount_options
                    .iter()
                    .map(|options| format!("-o {options}"))
                    .collect(),
                ..FileSystem::default()
            };
            modules.file_systems.push(fs.into());
        }
        config.make_modular(modules);
        Ok(config)
    }
}

/// A new package that all nodes have checked.
pub struct Deployment {
    /// Where its file will be.
    pub file: PathBuf,
    /// The content of the file.
    pub text: String,
    package: PackageConfig,
    proposal: Proposal,
    paths: Paths,
}

impl Deployment {
    /// Makes the package file and has the nodes check it. Nothing is changed yet. `unfenced` accepts nodes that cannot be fenced.
    pub fn check(
        specification: &Specification,
        cluster: &ClusterConfig,
        paths: &Paths,
        unfenced: bool,
        warn: Progress<'_>,
    ) -> Result<Deployment, DeployError> {
        let name = &specification.name;
        let package = specification.package(cluster)?;
        let text = files::write_package(&package, true);
        let read = files::read_package(name, text.as_bytes()).map_err(|problems| invalid(&problems))?;
        if read.config != package {
            let why = "a package file cannot hold these arguments; put a command with line breaks or unpaired quotes into a script";
            return Err(DeployError::Invalid(why.to_string()));
        }
        if settings::package(paths, name).is_some() {
            return Err(DeployError::Exists(name.clone()));
        }
        for ip in &specification.addresses {
            if let Some(owner) = address::owner_of(*ip)? {
                return Err(DeployError::AddressInUse(*ip, owner));
            }
        }

        let file = paths.at("/etc/cmcluster").join(name).join(format!("{name}.conf"));
        // The warnings are held back, because they would repeat what the error `Lacking` says.
        let warnings = std::cell::RefCell::new(Vec::new());
        let proposal = Proposal::of_package(name, &text, paths, &|warning| {
            warnings.borrow_mut().push(warning.to_string())
        })?;
        if !proposal.lacking.is_empty() {
            return Err(DeployError::Lacking(proposal.lacking));
        }
        for warning in warnings.borrow().iter() {
            warn(warning);
        }

        // Check the name again in the newest configuration, which another node may have had.
        if let Some((before, _)) = &proposal.change.before
            && before.packages.contains_key(name)
        {
            return Err(DeployError::Exists(name.clone()));
        }

        if let Some(risk) = proposal.risk() {
            if !unfenced {
                return Err(DeployError::Unfenced(risk));
            }
            warn(&risk.to_string());
        }
        Ok(Deployment {
            file,
            text,
            package,
            proposal,
            paths: paths.clone(),
        })
    }

    /// Writes the file, applies it and starts the package. Returns its node. After a failure, only its log is left.
    pub fn run(self, member: &Member, interrupted: &AtomicBool, say: Progress<'_>) -> Result<String, DeployError> {
        let Deployment {
            file,
            text,
            package,
            proposal,
            paths,
        } = self;
        let configuration = proposal.change.after.1.clone();
        let created = create(&file, &text).map_err(|error| DeployError::File {
            path: file.clone(),
            error,
        })?;
        let remove_files = || {
            for path in &created {
                let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
            }
        };
        proposal.apply(say).inspect_err(|_| remove_files())?;

        let Configuration { cluster, packages } = &configuration;
        let running = Packages {
            engine: Engine::new(member),
            config: cluster,
            packages,
        };
        let error = match start(&running, &package, interrupted, say) {
            Ok(node) => return Ok(node),
            Err(error) => Box::new(error),
        };

        say(&format!("Removing package {}.", package.name));
        match remove(&running, &package, &paths, say) {
            Ok(()) => {
                remove_files();
                Err(DeployError::Undone(error))
            }
            Err(undo) => Err(DeployError::NotUndone {
                package: package.name.to_string(),
                error,
                undo: Box::new(undo),
            }),
        }
    }
}

/// Creates a file, unless it exists with this content. Returns what was created, in the order of its removal.
fn create(file: &Path, text: &str) -> io::Result<Vec<PathBuf>> {
    if fs::read(file).is_ok_and(|content| content == text.as_bytes()) {
        return Ok(Vec::new());
    }

    let new_directory = file.parent().filter(|directory| !directory.exists());
    if let Some(directory) = new_directory {
        fs::create_dir(directory)?;
    }
    let mut new = fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file)?;
    new.write_all(text.as_bytes())
        .and_then(|()| new.sync_all())
        .inspect_err(|_| drop(fs::remove_file(file)))?;
    Ok([Some(file), new_directory]
        .into_iter()
        .flatten()
        .map(PathBuf::from)
        .collect())
}

/// Starts the package on its first node that is up, and enables its switching once its services have stayed up.
fn start(
    running: &Packages<'_>,
    package: &PackageConfig,
    interrupted: &AtomicBool,
    say: Progress<'_>,
) -> Result<String, DeployError> {
    let check_interrupt = || {
        if interrupted.load(Ordering::SeqCst) {
            Err(DeployError::Interrupted)
        } else {
            Ok(())
        }
    };
    check_interrupt()?;

    let state = running.engine.state().map_err(ControlError::from)?;
    let nodes = package.nodes_in(running.config);
    let is_up = |node: &&&str| state.node(node).is_some_and(|node| node.online && !node.standby);
    let has_needs = |node: &&&str| {
        package
            .dependencies
            .iter()
            .all(|need| running_on(&state, &need.package).iter().any(|owner| owner == **node))
    };
    // Prefer a node that is up and runs the needed packages, then any node that is up. If no node is suitable, the start is tried all the
    // same, so that its error says why.
    let node = nodes
        .iter()
        .filter(is_up)
        .find(has_needs)
        .or(nodes.iter().find(is_up))
        .or(nodes.first())
        .map_or_default(ToString::to_string);
    say(&format!("Starting package {} on node {node}.", package.name));
    running.run(package, &node)?;
    if let Some(restarts) = package.services.iter().filter_map(|service| service.restarts).max() {
        std::thread::sleep(PROBATION + Duration::from_secs(restarts.min(10).into()));
    }
    check_interrupt()?;

    let state = running.engine.state().map_err(ControlError::from)?;
    let warning = state.attribute(&node, &attributes::warning(&package.name));
    let unstable = running.unstable_service(&package.name, &node);
    let failure = state
        .failure_reason(&package.name, &node)
        .or(warning)
        .or(unstable.as_deref());
    if failure.is_some() || !running_on(&state, &package.name).contains(&node) {
        return Err(DeployError::from(ControlError::StartFailed {
            package: package.name.to_string(),
            why: failure.unwrap_or("it exited soon after starting").to_string(),
            node,
            log: Some(package.log_file()),
        }));
    }
    running.switch(package, &[], true)?;
    Ok(node)
}

fn remove(
    running: &Packages<'_>,
    package: &PackageConfig,
    paths: &Paths,
    say: Progress<'_>,
) -> Result<(), DeployError> {
    match running.halt(package, &[]) {
        Ok(()) | Err(ControlError::PackageHalted { .. }) => {}
        Err(error) => return Err(error.into()),
    }

    // A failure may have disabled this package on its node, which must not affect a later package of the same name. So enable it on all
    // online nodes. Its switching is disabled first, so that it does not start again.
    running.switch(package, &[], false)?;
    let nodes: Vec<String> = package.nodes_in(running.config).into_iter().map(String::from).collect();
    let state = running.engine.state().map_err(ControlError::from)?;
    let online = |node: &String| state.node(node).is_some_and(|node| node.online);
    running.switch(package, &nodes.into_iter().filter(online).collect::<Vec<_>>(), true)?;

    let request = ChangeRequest {
        deleted: vec![package.name.to_string()],
        ..ChangeRequest::default()
    };
    Proposal::make(&request, paths, &|_| {})?.apply(say)?;
    Ok(())
}
