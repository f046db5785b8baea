//! What a modular package has in place of control scripts, see cmpkgmodules(5).

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{PackageConfig, Spanned, Subnet};

/// The parameters of a modular package. The commands of its services are in [`super::Service`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Modules {
    /// module_name and module_version, as written. A module works whether or not it is named.
    pub names: Vec<(String, Option<String>)>,
    /// operation_sequence: the scripts of the modules in the order of the start.
    pub sequence: Vec<Spanned<PathBuf>>,
    /// external_pre_script
    pub pre_scripts: Vec<Spanned<PathBuf>>,
    /// vg
    pub volume_groups: Vec<Spanned<String>>,
    /// fs_name and what follows it.
    pub file_systems: Vec<Spanned<FileSystem>>,
    /// How storage is activated and released.
    pub storage: StorageSettings,
    /// ip_subnet and what follows it.
    pub ip_subnets: Vec<IpSubnet>,
    /// external_script
    pub scripts: Vec<Spanned<PathBuf>>,
    /// generic_resource_name and what follows it.
    pub resources: Vec<Spanned<GenericResource>>,
    /// validate_cmd
    pub validator: Option<String>,
    /// `PEV_NAME` and its value.
    pub variables: Vec<(String, String)>,
    /// The parameters of toolkits, by their names as written.
    pub toolkit: Vec<(String, String)>,
}

/// Settings of the modules sg/volume_group and sg/filesystem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageSettings {
    /// vgchange_cmd
    pub vgchange: String,
    /// deactivation_retry_count
    pub deactivation_retries: u32,
    /// fs_mount_retry_count
    pub mount_retries: u32,
    /// fs_umount_retry_count
    pub umount_retries: u32,
}

impl Default for StorageSettings {
    fn default() -> Self {
        StorageSettings {
            vgchange: "vgchange -a y".to_string(),
            deactivation_retries: 2,
            mount_retries: 0,
            umount_retries: 1,
        }
    }
}

/// A file system. Fields that are not set are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSystem {
    /// fs_name
    pub name: String,
    /// fs_server
    pub server: String,
    /// fs_directory
    pub directory: String,
    /// fs_type
    pub kind: String,
    /// fs_mount_opt
    pub mount_options: String,
    /// fs_umount_opt
    pub umount_options: String,
    /// fs_fsck_opt
    pub fsck_options: String,
}

impl FileSystem {
    /// The first argument of mount(8).
    pub fn source(&self) -> String {
        match self.server.as_str() {
            "" => self.name.clone(),
            server if server.contains(':') => format!("[{server}]:{}", self.name),
            server => format!("{server}:{}", self.name),
        }
    }

    fn has_option(&self, names: &[&str]) -> bool {
        self.mount_options
            .split([' ', ','])
            .map(|word| word.trim_prefix("-o"))
            .any(|word| names.contains(&word))
    }

    /// Whether its options ask for a read-only mount.
    pub fn is_read_only(&self) -> bool {
        self.has_option(&["ro", "-r", "--read-only"])
    }

    /// The directory that it makes visible, if it is a bind mount.
    pub fn bind_source(&self) -> Option<&str> {
        let is_bind = self.has_option(&["bind", "rbind", "--bind", "--rbind", "-B", "-R"]);
        is_bind.then_some(&self.name)
    }

    /// Whether another one must be mounted first, because it holds the mount point or the source of this one.
    fn needs(&self, other: &FileSystem) -> bool {
        let is_below = |path: &str| Path::new(path).starts_with(&other.directory);
        self.directory != other.directory && (is_below(&self.directory) || self.bind_source().is_some_and(is_below))
    }

    /// Whether it is on a block device.
    pub fn is_disk(&self) -> bool {
        let tags = ["/dev/", "UUID=", "LABEL=", "PARTUUID=", "PARTLABEL="];
        self.server.is_empty() && tags.iter().any(|tag| self.name.starts_with(tag))
    }
}

/// A subnet with relocatable addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IpSubnet {
    /// ip_subnet
    pub subnet: Spanned<Subnet>,
    /// ip_subnet_node: the nodes that have the subnet; empty if all do.
    pub nodes: Vec<Spanned<String>>,
    /// ip_address
    pub addresses: Vec<Spanned<IpAddr>>,
}

/// What a service of a modular package runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceCommand {
    /// service_cmd: a line for the shell.
    Line(String),
    /// systemd_unit: the unit that has the name of the service.
    Unit,
    /// service_health_cmd
    Health(HealthCheck),
}

/// A command that says whether the application of a package works.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    /// A line for the shell.
    pub command: String,
    /// service_health_timeout: for how long it may fail.
    pub timeout: Duration,
}

impl HealthCheck {
    /// The default of service_health_timeout.
    pub const TIMEOUT: Duration = Duration::from_secs(30);
}

/// A condition that a monitor reports with cmsetresource(8).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenericResource {
    /// generic_resource_name
    pub name: String,
    /// generic_resource_evaluation_type is before_package_start.
    pub before_start: bool,
    /// generic_resource_up_criteria; none for a resource that is simply up or down.
    pub criteria: Option<(Comparison, i64)>,
}

/// The operator of generic_resource_up_criteria.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Comparison {
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
    /// `<=`
    AtMost,
    /// `>=`
    AtLeast,
    /// `<`
    Less,
    /// `>`
    Greater,
}

impl Comparison {
    /// All of them, with `<=` before `<` and `>=` before `>`, so that a parser finds the longer symbol first.
    pub const ALL: [Comparison; 6] = [
        Comparison::Equal,
        Comparison::NotEqual,
        Comparison::AtMost,
        Comparison::AtLeast,
        Comparison::Less,
        Comparison::Greater,
    ];

    /// As in the package file.
    pub fn symbol(self) -> &'static str {
        match self {
            Comparison::Equal => "==",
            Comparison::NotEqual => "!=",
            Comparison::AtMost => "<=",
            Comparison::AtLeast => ">=",
            Comparison::Less => "<",
            Comparison::Greater => ">",
        }
    }
}

impl GenericResource {
    /// The node attribute with the value of the resource of this name.
    pub fn attribute(name: &str) -> String {
        format!("sg-res-{name}")
    }

    /// Whether the resource is up with this value: `up`, `down` or a number.
    pub fn is_up(&self, value: &str) -> bool {
        let (Some((comparison, limit)), Ok(value)) = (self.criteria, value.parse::<i64>()) else {
            return value == "up";
        };
        match comparison {
            Comparison::Equal => value == limit,
            Comparison::NotEqual => value != limit,
            Comparison::AtMost => value <= limit,
            Comparison::AtLeast => value >= limit,
            Comparison::Less => value < limit,
            Comparison::Greater => value > limit,
        }
    }

    /// `<50`, or nothing.
    pub fn criteria_text(&self) -> String {
        let text = |(comparison, limit): (Comparison, i64)| format!("{}{limit}", comparison.symbol());
        self.criteria.map_or_default(text)
    }
}

/// One thing that the start of a modular package brings up and its halt takes down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// An external script, or the script of a toolkit.
    Script {
        /// `sg/external`
        module: String,
        /// Called with `start` and `stop`.
        path: PathBuf,
    },
    /// vg
    VolumeGroup(String),
    /// fs_name
    FileSystem(FileSystem),
    /// ip_address
    Address {
        /// The address.
        ip: IpAddr,
        /// Its subnet.
        subnet: String,
    },
    /// service_name or systemd_unit
    Service {
        /// Its name.
        name: String,
        /// What it runs.
        command: ServiceCommand,
        /// How often it is restarted; none: always.
        restarts: Option<u32>,
    },
}

const EXTERNAL_PRE: &str = "sg/external_pre";
const VOLUME_GROUP: &str = "sg/volume_group";
const FILESYSTEM: &str = "sg/filesystem";
const PACKAGE_IP: &str = "sg/package_ip";
const EXTERNAL: &str = "sg/external";
const SERVICE: &str = "sg/service";

impl Part {
    /// The module that it belongs to.
    pub fn module(&self) -> &str {
        match self {
            Part::Script { module, .. } => module,
            Part::VolumeGroup(_) => VOLUME_GROUP,
            Part::FileSystem(_) => FILESYSTEM,
            Part::Address { .. } => PACKAGE_IP,
            Part::Service { .. } => SERVICE,
        }
    }

    /// Whether it can become `other` without being stopped: they differ only in settings that a running part does not depend on,
    /// such as a restart limit or the options for unmounting.
    pub fn continues_as(&self, other: &Part) -> bool {
        let mount = |fs: &FileSystem| {
            (
                fs.source(),
                fs.directory.clone(),
                fs.kind.clone(),
                fs.mount_options.clone(),
            )
        };
        match (self, other) {
            (Part::FileSystem(one), Part::FileSystem(other)) => mount(one) == mount(other),
            (Part::Address { ip, .. }, Part::Address { ip: other, .. }) => ip == other,
            (
                Part::Service { name, command, .. },
                Part::Service {
                    name: other,
                    command: other_command,
                    ..
                },
            ) => name == other && command == other_command,
            _ => self == other,
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::Script { path, .. } => write!(f, "script {}", path.display()),
            Part::VolumeGroup(name) => write!(f, "volume group {name}"),
            Part::FileSystem(fs) => write!(f, "file system {}", fs.directory),
            Part::Address { ip, .. } => write!(f, "address {ip}"),
            Part::Service { name, .. } => write!(f, "service {name}"),
        }
    }
}

/// The module of a script in operation_sequence: `sg/filesystem` for `$SGCONF/scripts/sg/filesystem.sh`.
fn module_of(script: &Path) -> String {
    let path = script.to_string_lossy();
    let name = path.rsplit_once("/scripts/").map_or(&*path, |(_, name)| name);
    name.trim_end_matches(".sh").to_string()
}

impl Modules {
    /// The scripts of toolkits in operation_sequence. Serviceguard's own scripts are built in, or have no work here.
    pub fn toolkit_scripts(&self) -> impl Iterator<Item = &Spanned<PathBuf>> {
        self.sequence
            .iter()
            .filter(|script| !module_of(script).starts_with("sg/"))
    }

    /// The modules that take part in the start, in the order in which they start. operation_sequence decides the order. A built-in module
    /// that it omits is inserted after the modules that precede it in `USUAL`.
    pub fn order(&self) -> Vec<String> {
        const USUAL: [&str; 6] = [EXTERNAL_PRE, VOLUME_GROUP, FILESYSTEM, PACKAGE_IP, EXTERNAL, SERVICE];
        let mut order: Vec<String> = Vec::new();
        // Begin with operation_sequence, without the modules of Serviceguard that start nothing here.
        for module in self.sequence.iter().map(|script| module_of(script)) {
            if (USUAL.contains(&&*module) || !module.starts_with("sg/")) && !order.contains(&module) {
                order.push(module);
            }
        }

        // Insert the usual modules that it omits. `next` is the position after those that have been placed so far.
        let mut next = 0;
        for module in USUAL {
            // Toolkits, whose names do not begin with `sg/`, start before external scripts and services. So for these two modules, `next`
            // first moves past the toolkits at that position.
            if [EXTERNAL, SERVICE].contains(&module) {
                next += order[next..]
                    .iter()
                    .take_while(|other| !other.starts_with("sg/"))
                    .count();
            }
            match order.iter().position(|other| other == module) {
                Some(position) => next = next.max(position + 1),
                None => {
                    order.insert(next, module.to_string());
                    next += 1;
                }
            }
        }
        order
    }
}

impl PackageConfig {
    /// Whether it is described by modules instead of control scripts.
    pub fn is_modular(&self) -> bool {
        self.modules.is_some()
    }

    /// Makes it a modular package. Its control script is generated at each start.
    pub fn make_modular(&mut self, modules: Modules) {
        let script = PathBuf::from(format!("/run/dsau/packages/{}/control", self.name));
        self.run_script = Spanned::new(script, self.name.pos.clone());
        self.halt_script = self.run_script.clone();
        self.modules = Some(modules);
    }

    /// The modules that a partial start can name, in the order of the start.
    pub fn operation_modules(&self) -> Vec<String> {
        self.modules.as_ref().map_or_default(Modules::order)
    }

    /// Whether one of its services is a health check.
    pub fn has_health_check(&self) -> bool {
        self.services
            .iter()
            .map(|service| &service.command)
            .any(|command| matches!(command, Some(ServiceCommand::Health(_))))
    }

    /// The command that says whether a node could run it.
    pub fn validator(&self) -> Option<&str> {
        self.modules.as_ref()?.validator.as_deref()
    }

    /// Its generic resources.
    pub fn resources(&self) -> impl Iterator<Item = &Spanned<GenericResource>> {
        self.modules.iter().flat_map(|modules| &modules.resources)
    }

    /// The generic resource that keeps it off a node, in words. `attribute` gives the attributes of the node.
    pub(crate) fn unmet_resource<'a>(&self, attribute: impl Fn(&str) -> Option<&'a str>) -> Option<String> {
        self.resources()
            .filter(|resource| resource.before_start)
            .find_map(
                |resource| match attribute(&GenericResource::attribute(&resource.name)) {
                    Some(value) if resource.is_up(value) => None,
                    Some(_) => Some(format!("the generic resource {} is down there", resource.name)),
                    None => Some(format!("the generic resource {} has not been set there", resource.name)),
                },
            )
    }

    /// What its start brings up on a node, in this order; on any node if none is given. Nothing for a legacy package.
    pub fn parts(&self, node: Option<&str>) -> Vec<Part> {
        let Some(modules) = &self.modules else {
            return Vec::new();
        };

        let script = |module: &str, path: &Spanned<PathBuf>| Part::Script {
            module: module.to_string(),
            path: path.value.clone(),
        };
        let mut parts: Vec<Part> = Vec::new();
        parts.extend(modules.pre_scripts.iter().map(|path| script(EXTERNAL_PRE, path)));
        parts.extend(modules.scripts.iter().map(|path| script(EXTERNAL, path)));
        parts.extend(modules.toolkit_scripts().map(|path| script(&module_of(path), path)));

        parts.extend(
            modules
                .volume_groups
                .iter()
                .map(|name| Part::VolumeGroup(name.value.clone())),
        );

        // File systems are mounted in the order of their mount points, except that each waits for those that it needs.
        let mut file_systems: Vec<FileSystem> = modules.file_systems.iter().map(|fs| fs.value.clone()).collect();
        file_systems.sort_by(|one, other| one.directory.cmp(&other.directory));
        while !file_systems.is_empty() {
            let is_ready = |fs: &FileSystem| !file_systems.iter().any(|other| fs.needs(other));
            // If the remaining file systems need each other in a circle, none is ready, and the first is taken.
            let next = file_systems.iter().position(is_ready).unwrap_or(0);
            parts.push(Part::FileSystem(file_systems.remove(next)));
        }

        for IpSubnet {
            subnet,
            nodes,
            addresses,
        } in &modules.ip_subnets
        {
            // A subnet that lists nodes exists only on those, so its addresses are left out on any other node.
            if nodes.is_empty() || node.is_none_or(|node| nodes.iter().any(|listed| **listed == node)) {
                parts.extend(addresses.iter().map(|ip| Part::Address {
                    ip: ip.value,
                    subnet: subnet.to_string(),
                }));
            }
        }

        parts.extend(self.services.iter().filter_map(|service| {
            Some(Part::Service {
                name: service.name.to_string(),
                command: service.command.clone()?,
                restarts: service.restarts,
            })
        }));

        // The sort is stable, so the parts of one module keep the order from above.
        let order = modules.order();
        parts.sort_by_key(|part| order.iter().position(|module| module == part.module()));
        parts
    }
}
