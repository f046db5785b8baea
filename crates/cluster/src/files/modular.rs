//! Reads and checks the parameters that only modular packages have.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use super::keywords::Keyword;
use super::line::{Entry, problem};
use super::modules::PARAMETERS;
use super::{Notes, Problem, needs};
use crate::model::{
    ClusterConfig, Comparison, FileSystem, GenericResource, HealthCheck, IpSubnet, Modules, PackageConfig, PackageType,
    Pos, Service, ServiceCommand, Spanned,
};

/// Parameters that are exempt from the check for duplicates. Parameters that begin a group of lines, such as FS_NAME, may be repeated
/// without being listed here.
const REPEATED: &[&str] = &[
    "OPERATION_SEQUENCE",
    "EXTERNAL_PRE_SCRIPT",
    "EXTERNAL_SCRIPT",
    "VG",
    "IP_SUBNET",
    "IP_SUBNET_NODE",
    "IP_ADDRESS",
];

pub(super) fn parameter(entry: &Entry) -> Option<&'static Keyword> {
    PARAMETERS.iter().find(|keyword| keyword.name == entry.keyword)
}

/// Whether a line is `pev_NAME`, or `PATH/NAME` of a toolkit.
pub(super) fn is_variable(entry: &Entry) -> bool {
    entry.keyword.starts_with("PEV_") || entry.keyword.contains('/')
}

/// The name under which scripts see a parameter of a toolkit.
pub(super) fn variable_name(parameter: &str) -> String {
    parameter.rsplit('/').next().unwrap_or_default().to_uppercase()
}

pub(super) fn take_variable(modules: &mut Modules, entry: &Entry, notes: &mut Notes) -> Result<(), Problem> {
    let name = variable_name(&entry.word);
    let valid = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if !name.starts_with(|c: char| c.is_ascii_alphabetic()) || !name.chars().all(valid) || name == "PEV_" {
        let hint = "a name may contain only letters, digits and '_'".to_string();
        return Err(problem(&entry.pos, format!("invalid parameter name '{}'", entry.word)).with_hint(Some(hint)));
    }
    if name.starts_with("PEV_") && !entry.word.contains('/') {
        notes.once(entry)?;
        modules.variables.push((name, entry.string()));
    } else {
        modules.toolkit.push((entry.word.clone(), entry.string()));
    }
    Ok(())
}

/// Reads a line with one of [`PARAMETERS`].
pub(super) fn take(
    modules: &mut Modules,
    services: &mut Vec<Service>,
    entry: &Entry,
    keyword: &Keyword,
    notes: &mut Notes,
) -> Result<(), Problem> {
    if !REPEATED.contains(&keyword.name) {
        notes.once(entry)?;
    }

    let count = || entry.number(0, 1000).map(|count| count as u32);
    match keyword.name {
        "MODULE_NAME" => modules.names.push((entry.word()?.to_string(), None)),
        "MODULE_VERSION" => {
            let word = entry.word()?;
            let (_, version) = needs(modules.names.last_mut(), entry, "MODULE_NAME")?;
            *version = Some(word.to_string());
        }
        "OPERATION_SEQUENCE" => add(&mut modules.sequence, entry, entry.path()?)?,
        "EXTERNAL_PRE_SCRIPT" => add(&mut modules.pre_scripts, entry, entry.path()?)?,
        "EXTERNAL_SCRIPT" => add(&mut modules.scripts, entry, entry.path()?)?,
        "VALIDATE_CMD" => modules.validator = Some(entry.required_string()?),
        "VGCHANGE_CMD" => modules.storage.vgchange = entry.required_string()?,
        "DEACTIVATION_RETRY_COUNT" => modules.storage.deactivation_retries = count()?,
        "FS_MOUNT_RETRY_COUNT" => modules.storage.mount_retries = count()?,
        "FS_UMOUNT_RETRY_COUNT" => modules.storage.umount_retries = count()?,
        "VG" => {
            let name = entry.word()?.trim_start_matches("/dev/");
            let plain = name.trim_prefix("drbd:");
            let valid = |c: char| c.is_ascii_alphanumeric() || "+_.-".contains(c);
            if plain.is_empty() || plain.starts_with('-') || !plain.chars().all(valid) {
                return Err(entry.wrong(format!("invalid volume group name '{name}'")));
            }
            add(&mut modules.volume_groups, entry, name.to_string())?;
        }
        "FS_NAME" => {
            let name = entry.required_string()?;
            if name.starts_with('-') {
                return Err(entry.wrong(format!("invalid device '{name}'")));
            }
            let fs = FileSystem {
                name,
                ..FileSystem::default()
            };
            modules.file_systems.push(entry.spanned(fs));
        }
        name if name.starts_with("FS_") => {
            file_system(
                &mut needs(modules.file_systems.last_mut(), entry, "FS_NAME")?.value,
                entry,
            )?;
        }
        "IP_SUBNET" => modules.ip_subnets.push(IpSubnet {
            subnet: entry.spanned(entry.subnet()?),
            nodes: Vec::new(),
            addresses: Vec::new(),
        }),
        "IP_SUBNET_NODE" => {
            let subnet = needs(modules.ip_subnets.last_mut(), entry, "IP_SUBNET")?;
            add(&mut subnet.nodes, entry, entry.node_name()?)?;
        }
        "IP_ADDRESS" => {
            let ip = entry.ip()?;
            let IpSubnet { subnet, addresses, .. } = needs(modules.ip_subnets.last_mut(), entry, "IP_SUBNET")?;
            if !subnet.may_contain(ip) || ip == subnet.address {
                return Err(entry.wrong(format!("{ip} is not a host address in the subnet {subnet}")));
            }
            addresses.push(entry.spanned(ip));
        }
        "SYSTEMD_UNIT" => {
            let unit = entry.word()?;
            let valid = |c: char| c.is_ascii_alphanumeric() || ":_.@-".contains(c);
            if unit.starts_with('-') || !unit.chars().all(valid) {
                return Err(entry.wrong(format!("invalid unit name '{unit}'")));
            }
            add_service(services, entry)?.command = Some(ServiceCommand::Unit);
        }
        "SERVICE_CMD" | "SERVICE_HEALTH_CMD" => {
            let service = needs(services.last_mut(), entry, "SERVICE_NAME")?;
            service.command = Some(service_command(service, entry, keyword)?);
        }
        "SERVICE_HEALTH_TIMEOUT" => {
            let check = services.last_mut().and_then(|service| match &mut service.command {
                Some(ServiceCommand::Health(check)) => Some(check),
                _ => None,
            });
            needs(check, entry, "SERVICE_HEALTH_CMD")?.timeout = Duration::from_secs(entry.number(1, 86_400)?);
        }
        "SERVICE_RESTART" => needs(services.last_mut(), entry, "SERVICE_NAME")?.restarts = restarts(entry)?,
        "GENERIC_RESOURCE_NAME" => modules.resources.push(entry.spanned(GenericResource {
            name: entry.resource_name()?,
            before_start: false,
            criteria: None,
        })),
        "GENERIC_RESOURCE_EVALUATION_TYPE" => {
            let before = entry.choice(&[("before_package_start", true), ("during_package_start", false)])?;
            needs(modules.resources.last_mut(), entry, "GENERIC_RESOURCE_NAME")?
                .value
                .before_start = before;
        }
        "GENERIC_RESOURCE_UP_CRITERIA" => {
            let criteria = Some(criteria(entry)?);
            needs(modules.resources.last_mut(), entry, "GENERIC_RESOURCE_NAME")?
                .value
                .criteria = criteria;
        }
        // What remains are the parameters that are known but refused, such as CVM_DG. Their description gives the reason.
        _ => return Err(problem(&entry.pos, format!("{}: {}", keyword.name, keyword.about))),
    }
    Ok(())
}

/// Reads SERVICE_CMD or SERVICE_HEALTH_CMD for a service, which must not have a command yet.
fn service_command(service: &Service, entry: &Entry, keyword: &Keyword) -> Result<ServiceCommand, Problem> {
    let command = entry.required_string()?;
    match (&service.command, keyword.name) {
        (Some(ServiceCommand::Unit), name) => {
            let hint = "begin another service with SERVICE_NAME".to_string();
            Err(problem(&entry.pos, format!("a SYSTEMD_UNIT cannot have a {name}")).with_hint(Some(hint)))
        }
        (Some(_), _) => Err(problem(
            &entry.pos,
            "a service cannot have both SERVICE_CMD and SERVICE_HEALTH_CMD",
        )),
        (None, "SERVICE_CMD") => Ok(ServiceCommand::Line(command)),
        (None, _) => Ok(ServiceCommand::Health(HealthCheck {
            command,
            timeout: HealthCheck::TIMEOUT,
        })),
    }
}

/// Adds a value to a list, which must not have it yet.
fn add<T: PartialEq>(list: &mut Vec<Spanned<T>>, entry: &Entry, value: T) -> Result<(), Problem> {
    if let Some(first) = list.iter().find(|first| first.value == value) {
        return Err(entry.wrong(format!(
            "{} is already specified on line {}",
            entry.value, first.pos.line
        )));
    }
    list.push(entry.spanned(value));
    Ok(())
}

fn file_system(fs: &mut FileSystem, entry: &Entry) -> Result<(), Problem> {
    let value = entry.string();
    match entry.keyword.as_str() {
        "FS_DIRECTORY" => {
            let path: PathBuf = Path::new(&value).components().collect();
            if !path.is_absolute()
                || path.parent().is_none()
                || path.components().any(|part| part == Component::ParentDir)
            {
                return Err(entry.wrong(format!("FS_DIRECTORY must be an absolute path below /, not '{value}'")));
            }
            fs.directory = path.to_string_lossy().into_owned();
        }
        "FS_SERVER" => fs.server = value,
        "FS_TYPE" => fs.kind = value,
        "FS_MOUNT_OPT" if !value.is_empty() && !value.starts_with('-') => {
            let wrong = entry.wrong(format!("FS_MOUNT_OPT must begin with a mount option, not '{value}'"));
            return Err(wrong.with_hint(Some(format!("write \"-o {value}\""))));
        }
        "FS_MOUNT_OPT" => fs.mount_options = value,
        "FS_UMOUNT_OPT" => fs.umount_options = value,
        _ => fs.fsck_options = value,
    }
    Ok(())
}

/// Reads SERVICE_RESTART; `None` means no limit. The forms of control scripts are accepted, too: nothing, `-r 2`, `-R`.
fn restarts(entry: &Entry) -> Result<Option<u32>, Problem> {
    let value = entry.string();
    match value.trim() {
        "" => Ok(Some(0)),
        word if word.eq_ignore_ascii_case("none") => Ok(Some(0)),
        word if word.eq_ignore_ascii_case("unlimited") || word == "-R" => Ok(None),
        word => match word.trim_start_matches("-r").trim().parse() {
            Ok(count) => Ok(Some(count)),
            Err(_) => Err(entry.wrong(format!(
                "SERVICE_RESTART must be none, unlimited or a number, not '{word}'"
            ))),
        },
    }
}

fn criteria(entry: &Entry) -> Result<(Comparison, i64), Problem> {
    let text = entry.text()?;
    let read = |comparison: Comparison| {
        let limit: i32 = text.strip_prefix(comparison.symbol())?.trim().parse().ok()?;
        Some((comparison, limit.into()))
    };
    Comparison::ALL.into_iter().find_map(read).ok_or_else(|| {
        let hint = "use ==, !=, <, <=, > or >= followed by an integer".to_string();
        entry.wrong(format!("invalid criteria '{text}'")).with_hint(Some(hint))
    })
}

/// Whether a command line begins with a program that calls pam_systemd(8).
fn opens_login_session(line: &str) -> bool {
    let mut words = line.split_whitespace().skip_while(|word| *word == "exec");
    match words.next().and_then(|program| program.rsplit('/').next()) {
        Some("su") => true,
        Some("runuser") => words.take(2).any(|word| matches!(word, "-" | "-l" | "--login")),
        _ => false,
    }
}

/// Checks a modular package whose lines are right.
pub(super) fn check(config: &PackageConfig, modules: &Modules, notes: &mut Notes) {
    for service in &config.services {
        if matches!(&service.command, Some(ServiceCommand::Line(line)) if opens_login_session(line)) {
            let warning = format!(
                "the service '{}' runs in a login session, which systemd kills at shutdown before the package halts",
                service.name
            );
            let hint = "change the user with 'runuser -u USER --'".to_string();
            notes
                .warnings
                .push(problem(&service.name.pos, warning).with_hint(Some(hint)));
        }
    }

    let mut error = |at: &Pos, message: String| notes.errors.push(problem(at, message));
    for service in config.services.iter().filter(|service| service.command.is_none()) {
        error(
            &service.name.pos,
            format!("the service '{}' has no SERVICE_CMD", service.name),
        );
    }
    for fs in modules.file_systems.iter().filter(|fs| fs.directory.is_empty()) {
        error(&fs.pos, format!("the file system {} has no FS_DIRECTORY", fs.name));
    }

    let addresses = || modules.ip_subnets.iter().flat_map(|subnet| &subnet.addresses);
    if let Some(ip) = addresses().next()
        && config.kind != PackageType::Failover
    {
        error(
            &ip.pos,
            "a package that runs on several nodes cannot have an IP_ADDRESS".to_string(),
        );
    }

    // No mount point, address or generic resource may appear twice. `seen` has the line of each, by its description.
    let mut seen = BTreeMap::new();
    let unique = modules
        .file_systems
        .iter()
        .filter(|fs| !fs.directory.is_empty())
        .map(|fs| (format!("the mount point {}", fs.directory), &fs.pos))
        .chain(addresses().map(|ip| (format!("the address {ip}"), &ip.pos)));
    let resources = modules
        .resources
        .iter()
        .map(|resource| (format!("the generic resource '{}'", resource.name), &resource.pos));
    for (what, at) in unique.chain(resources) {
        if let Some(first) = seen.insert(what.clone(), at.line) {
            error(at, format!("{what} is already specified on line {first}"));
        }
    }
}

/// The addresses, storage and units of a package, which no other package may have. Each is described in words, with its position.
pub(crate) fn exclusive(package: &PackageConfig) -> Vec<(String, &Pos)> {
    let Some(modules) = &package.modules else {
        return Vec::new();
    };

    let mut all = Vec::new();
    for ip in modules.ip_subnets.iter().flat_map(|subnet| &subnet.addresses) {
        all.push((format!("the address {ip}"), &ip.pos));
    }
    for name in &modules.volume_groups {
        all.push((format!("the volume group {name}"), &name.pos));
    }
    for fs in modules.file_systems.iter().filter(|fs| fs.is_disk()) {
        all.push((format!("the device {}", fs.name), &fs.pos));
    }
    for service in &package.services {
        if service.command == Some(ServiceCommand::Unit) {
            let unit = service.name.trim_end_matches(".service");
            all.push((format!("the unit {unit}"), &service.name.pos));
        }
    }
    all
}

/// Checks the modular packages of a cluster against it and against each other.
pub(super) fn check_together(cluster: &ClusterConfig, packages: &[&PackageConfig], errors: &mut Vec<Problem>) {
    let mut owners: BTreeMap<String, &PackageConfig> = BTreeMap::new();
    let mut resources: BTreeMap<&str, (&GenericResource, &str)> = BTreeMap::new();
    for package in packages {
        for (what, at) in exclusive(package) {
            // The first package that names a thing becomes its owner. Any other package that names it is in conflict.
            let other = owners.entry(what.clone()).or_insert(package);
            if other.name != package.name {
                let one = &other.name;
                let two = &package.name;
                errors.push(problem(
                    at,
                    format!("{what} is used by two packages, '{one}' and '{two}'"),
                ));
            }
        }

        for resource in package.resources() {
            let (first, other) = *resources.entry(&resource.name).or_insert((resource, &package.name));
            // Each use of a resource is compared with its first one, which is in the package `other`. They must agree on when the
            // resource is evaluated, and on whether it is a number, which it is if it has criteria.
            if (first.before_start, first.criteria.is_some()) != (resource.before_start, resource.criteria.is_some()) {
                let wrong = format!(
                    "the generic resource '{}' is of a different type in the package '{other}'",
                    resource.name
                );
                errors.push(problem(&resource.pos, wrong));
            }
        }

        for subnet in package.modules.iter().flat_map(|modules| &modules.ip_subnets) {
            let nodes = package.nodes_in(cluster);
            for node in subnet.nodes.iter().filter(|node| !nodes.contains(&node.as_str())) {
                errors.push(problem(&node.pos, format!("'{node}' is not a node of the package")));
            }
            for ip in &subnet.addresses {
                if let Some(node) = cluster.nodes.iter().find(|node| node.ips().contains(ip)) {
                    errors.push(problem(&ip.pos, format!("{ip} is the address of node '{}'", node.name)));
                }
            }
        }
    }
}

/// Begins the service that a line names.
pub(super) fn add_service<'a>(services: &'a mut Vec<Service>, entry: &Entry) -> Result<&'a mut Service, Problem> {
    let name = entry.spanned(entry.word()?.to_string());
    if let Some(first) = services.iter().find(|service| service.name == name) {
        let line = first.name.pos.line;
        return Err(entry.wrong(format!("the service '{name}' is already specified on line {line}")));
    }
    let at = services.len();
    services.push(Service::new(name));
    Ok(&mut services[at])
}
