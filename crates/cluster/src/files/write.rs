//! Writes the files: what cmgetconf prints, and the templates that cmquerycl makes of what it finds.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use super::keywords::{CLUSTER, Keyword, PACKAGE};
use super::line::entries;
use super::modules::PARAMETERS;
use crate::model::{
    AccessHost, AccessRole, AccessRule, AddressFamily, ClusterConfig, Dependency, DependencyLocation, FailbackPolicy,
    FailoverPolicy, Inert, Modules, Node, PackageConfig, PackageNodes, PackageType, Service, ServiceCommand, Spanned,
    StorageSettings, Weight,
};

/// A column that comments do not pass.
const WIDTH: usize = 100;

/// A file while it is written. The first time a keyword is used, a comment says what it is for.
pub(super) struct Writer {
    pub text: String,
    /// The file is that of a modular package, whose keywords and fixed values are in lower case.
    modular: bool,
    table: &'static [Keyword],
    comments: bool,
    explained: Vec<&'static str>,
}

impl Writer {
    fn new(table: &'static [Keyword], comments: bool) -> Self {
        Writer {
            text: String::new(),
            modular: false,
            table,
            comments,
            explained: Vec::new(),
        }
    }

    pub fn modular(comments: bool) -> Self {
        Writer {
            modular: true,
            ..Writer::new(PACKAGE, comments)
        }
    }

    /// Writes the comment for a keyword, unless it has been written.
    pub fn explain(&mut self, depth: usize, name: &str) {
        let modular = if self.modular { PARAMETERS } else { &[] };
        let Some(keyword) = modular
            .iter()
            .chain(self.table)
            .find(|keyword| keyword.name == name)
            .filter(|keyword| self.comments && !keyword.inert && !keyword.about.is_empty())
        else {
            return;
        };

        if !self.explained.contains(&keyword.name) {
            self.explained.push(keyword.name);
            if depth == 0 && !self.text.is_empty() {
                self.text.push('\n');
            }
            let indent = "  ".repeat(if self.modular { 0 } else { depth });
            comment(&mut self.text, &indent, keyword.about);
        }
    }

    fn line(&mut self, depth: usize, name: &'static str, value: impl Display) {
        self.explain(depth, name);
        let line = match name {
            "SUBNET" if self.modular => format!("monitored_subnet {value}"),
            _ if self.modular => format!("{} {value}", name.to_lowercase()),
            _ => format!("{}{name} {value}", "  ".repeat(depth)),
        };
        self.text.push_str(line.trim_end());
        self.text.push('\n');
    }

    /// One line for each value.
    fn lines(&mut self, depth: usize, name: &'static str, values: impl IntoIterator<Item = impl Display>) {
        for value in values {
            self.line(depth, name, value);
        }
    }

    /// A line whose value is one of a few fixed words, or a number.
    fn choice(&mut self, depth: usize, name: &'static str, value: impl Display) {
        let value = value.to_string();
        self.line(depth, name, if self.modular { value.to_lowercase() } else { value });
    }

    fn inert(&mut self, depth: usize, inert: &[Inert]) {
        for inert in inert {
            self.line(depth, inert.keyword, &inert.value);
        }
    }

    fn access(&mut self, rules: &[AccessRule]) {
        for rule in rules {
            let users = if rule.users.is_empty() {
                "ANY_USER".to_string()
            } else {
                rule.users.join(" ")
            };
            self.line(0, "USER_NAME", users);
            self.line(
                1,
                "USER_HOST",
                match &rule.host {
                    AccessHost::Any => "ANY_SERVICEGUARD_NODE",
                    AccessHost::Member => "CLUSTER_MEMBER_NODE",
                    AccessHost::Named(name) => name,
                },
            );

            self.choice(
                1,
                "USER_ROLE",
                match rule.role {
                    AccessRole::Monitor => "MONITOR",
                    AccessRole::PackageAdmin => "PACKAGE_ADMIN",
                    AccessRole::FullAdmin => "FULL_ADMIN",
                },
            );
        }
    }

    fn weights(&mut self, depth: usize, weights: &[Weight], name: &'static str, value: &'static str) {
        for weight in weights {
            self.line(depth, name, &weight.name);
            self.line(depth, value, weight.value);
        }
    }
}

/// A text as comment lines.
fn comment(text: &mut String, indent: &str, about: &str) {
    let mut line = format!("{indent}#");
    for word in about.split(' ') {
        if line.len() + 1 + word.len() > WIDTH {
            text.push_str(&line);
            text.push('\n');
            line = format!("{indent}#");
        }
        line.push(' ');
        line.push_str(word);
    }
    text.push_str(&line);
    text.push('\n');
}

/// The cluster file; `comments` explains its keywords.
pub fn write_cluster(config: &ClusterConfig, comments: bool) -> String {
    let mut out = Writer::new(CLUSTER, comments);
    out.line(0, "CLUSTER_NAME", &config.name);
    out.line(
        0,
        "HOSTNAME_ADDRESS_FAMILY",
        match config.address_family {
            AddressFamily::Ipv4 => "IPV4",
            AddressFamily::Ipv6 => "IPV6",
            AddressFamily::Any => "ANY",
        },
    );

    if let Some(server) = &config.quorum_server {
        out.line(0, "QS_HOST", &server.host);
        if !server.timeout_extension.is_zero() {
            out.line(0, "QS_TIMEOUT_EXTENSION", server.timeout_extension.as_micros());
        }
    } else if config.nodes.len() == 2 && config.nodes.iter().all(|node| node.lock_lun.is_none()) && comments {
        let warning = "Warning: Neither a quorum server nor a lock lun was specified. \
            A Quorum Server or a lock lun is required for clusters of only two nodes. \
            Name one with QS_HOST here, or with CLUSTER_LOCK_LUN below each node.";
        out.text.push('\n');
        comment(&mut out.text, "", warning);
    }

    out.lines(0, "SITE_NAME", &config.sites);
    for node in &config.nodes {
        write_node(&mut out, node);
    }

    let micros = |time: &Duration| time.as_micros();
    if let Some(interval) = &config.heartbeat_interval {
        out.line(0, "HEARTBEAT_INTERVAL", micros(interval));
    }
    if let Some(timeout) = &config.node_timeout {
        out.line(0, "NODE_TIMEOUT", micros(timeout));
    }
    if config.node_timeout.is_none() || config.member_timeout.is_some() {
        out.line(0, "MEMBER_TIMEOUT", micros(&config.failure_timeout()));
    }
    out.line(0, "AUTO_START_TIMEOUT", micros(&config.auto_start_timeout));
    out.line(0, "NETWORK_POLLING_INTERVAL", micros(&config.network_polling_interval));

    for subnet in &config.subnets {
        out.line(0, "SUBNET", *subnet.subnet);
        out.line(1, "IP_MONITOR", if subnet.ip_monitor { "ON" } else { "OFF" });
        out.lines(1, "POLLING_TARGET", &subnet.polling_targets);
    }

    out.line(0, "MAX_CONFIGURED_PACKAGES", config.max_packages);
    out.weights(0, &config.weight_defaults, "WEIGHT_NAME", "WEIGHT_DEFAULT");
    out.access(&config.access);
    out.inert(0, &config.inert);
    out.text
}

fn write_node(out: &mut Writer, node: &Node) {
    out.line(0, "NODE_NAME", &node.name);
    if let Some(site) = &node.site {
        out.line(1, "SITE", site);
    }
    for interface in &node.interfaces {
        out.line(1, "NETWORK_INTERFACE", &interface.name);
        for address in &interface.addresses {
            let keyword = if address.heartbeat {
                "HEARTBEAT_IP"
            } else {
                "STATIONARY_IP"
            };
            out.line(2, keyword, &address.ip);
        }
    }

    if let Some(lun) = &node.lock_lun {
        out.line(1, "CLUSTER_LOCK_LUN", lun.display());
    }
    out.weights(1, &node.capacities, "CAPACITY_NAME", "CAPACITY_VALUE");
    for device in &node.fencing {
        out.line(1, "FENCE_AGENT", &device.agent);
        for (name, value) in &device.parameters {
            if value.contains(|c: char| c == '#' || c.is_whitespace()) || value.is_empty() {
                out.line(2, "FENCE_PARAMETER", format!("{name}=\"{value}\""))
            } else {
                out.line(2, "FENCE_PARAMETER", format!("{name}={value}"))
            }
        }
    }
    out.inert(1, &node.inert);
}

/// The package file; `comments` explains its keywords.
pub fn write_package(config: &PackageConfig, comments: bool) -> String {
    let mut out = match config.modules {
        Some(_) => Writer::modular(comments),
        None => Writer::new(PACKAGE, comments),
    };
    package(&mut out, config);
    out.text
}

pub(super) fn package(out: &mut Writer, config: &PackageConfig) {
    let seconds = |time: Option<Duration>| time.map_or("NO_TIMEOUT".to_string(), |time| time.as_secs().to_string());
    out.line(0, "PACKAGE_NAME", &config.name);
    if let Some(description) = &config.description {
        out.line(0, "PACKAGE_DESCRIPTION", format!("\"{description}\""));
    }
    for (name, version) in config.modules.iter().flat_map(|modules| &modules.names) {
        out.line(0, "MODULE_NAME", name);
        if let Some(version) = version {
            out.line(1, "MODULE_VERSION", version);
        }
    }

    out.choice(
        0,
        "PACKAGE_TYPE",
        match config.kind {
            PackageType::Failover => "FAILOVER",
            PackageType::MultiNode => "MULTI_NODE",
            PackageType::SystemMultiNode => "SYSTEM_MULTI_NODE",
        },
    );

    out.choice(
        0,
        "FAILOVER_POLICY",
        match config.failover_policy {
            FailoverPolicy::ConfiguredNode => "CONFIGURED_NODE",
            FailoverPolicy::MinPackageNode => "MIN_PACKAGE_NODE",
            FailoverPolicy::SitePreferred => "SITE_PREFERRED",
            FailoverPolicy::SitePreferredManual => "SITE_PREFERRED_MANUAL",
        },
    );

    out.choice(
        0,
        "FAILBACK_POLICY",
        match config.failback_policy {
            FailbackPolicy::Manual => "MANUAL",
            FailbackPolicy::Automatic => "AUTOMATIC",
        },
    );
    match &config.nodes {
        PackageNodes::Any => out.line(0, "NODE_NAME", "*"),
        PackageNodes::Named(nodes) => out.lines(0, "NODE_NAME", nodes),
    }
    out.choice(0, "AUTO_RUN", yes_no(config.auto_run));
    out.choice(0, "NODE_FAIL_FAST_ENABLED", yes_no(config.node_fail_fast));
    if !config.is_modular() {
        out.line(0, "RUN_SCRIPT", config.run_script.display());
    }
    out.choice(0, "RUN_SCRIPT_TIMEOUT", seconds(config.run_timeout));
    if !config.is_modular() {
        out.line(0, "HALT_SCRIPT", config.halt_script.display());
    }
    out.choice(0, "HALT_SCRIPT_TIMEOUT", seconds(config.halt_timeout));
    if config.failure_timeout.is_some() {
        out.line(0, "FAILURE_TIMEOUT", seconds(config.failure_timeout));
    }
    if let Some(log) = &config.log {
        out.line(0, "SCRIPT_LOG_FILE", log.display());
    }

    let priority = config.priority.as_ref().map(|priority| priority.to_string());
    out.choice(0, "PRIORITY", priority.as_deref().unwrap_or("NO_PRIORITY"));

    for service in &config.services {
        write_service(out, service);
    }
    out.lines(0, "SUBNET", &config.subnets);
    for dependency in &config.dependencies {
        write_dependency(out, dependency);
    }
    out.weights(0, &config.weights, "WEIGHT_NAME", "WEIGHT_VALUE");
    if let Some(modules) = &config.modules {
        write_modules(out, modules);
    }
    out.access(&config.access);
    out.inert(0, &config.inert);
}

fn yes_no(value: bool) -> &'static str {
    if value { "YES" } else { "NO" }
}

fn write_service(out: &mut Writer, service: &Service) {
    if service.command == Some(ServiceCommand::Unit) {
        out.line(0, "SYSTEMD_UNIT", &service.name);
    } else {
        out.line(0, "SERVICE_NAME", &service.name);
    }
    if let Some(ServiceCommand::Line(line)) = &service.command {
        out.line(1, "SERVICE_CMD", quoted(line));
    }
    if let Some(ServiceCommand::Health(check)) = &service.command {
        out.line(1, "SERVICE_HEALTH_CMD", quoted(&check.command));
        out.line(1, "SERVICE_HEALTH_TIMEOUT", check.timeout.as_secs());
    }
    if service.command.is_some() {
        out.line(1, "SERVICE_RESTART", restart_word(service.restarts));
    }
    out.choice(1, "SERVICE_FAIL_FAST_ENABLED", yes_no(service.fail_fast));
    out.line(1, "SERVICE_HALT_TIMEOUT", service.halt_timeout.as_secs());
}

/// The value of service_restart.
pub(super) fn restart_word(restarts: Option<u32>) -> String {
    match restarts {
        None => "unlimited".to_string(),
        Some(0) => "none".to_string(),
        Some(count) => count.to_string(),
    }
}

/// Free text as a value. It is put between quotation marks if the parser then reads the same text back, and is left bare otherwise.
fn quoted(text: &str) -> String {
    let quoted = format!("\"{}\"", text.replace('"', "\\\""));
    let (read_back, _) = entries("", format!("x {quoted}").as_bytes());
    match read_back.first() {
        Some(entry) if entry.string() == text => quoted,
        _ => text.to_string(),
    }
}

fn write_modules(out: &mut Writer, modules: &Modules) {
    let paths = |out: &mut Writer, name, paths: &[Spanned<PathBuf>]| {
        out.lines(0, name, paths.iter().map(|path| path.display()))
    };
    paths(out, "OPERATION_SEQUENCE", &modules.sequence);
    for subnet in &modules.ip_subnets {
        out.line(0, "IP_SUBNET", &subnet.subnet);
        out.lines(1, "IP_SUBNET_NODE", &subnet.nodes);
        out.lines(1, "IP_ADDRESS", &subnet.addresses);
    }

    for resource in &modules.resources {
        out.line(0, "GENERIC_RESOURCE_NAME", &resource.name);
        let when = if resource.before_start { "before" } else { "during" };
        out.line(1, "GENERIC_RESOURCE_EVALUATION_TYPE", format!("{when}_package_start"));
        if resource.criteria.is_some() {
            out.line(1, "GENERIC_RESOURCE_UP_CRITERIA", resource.criteria_text());
        }
    }

    let storage = &modules.storage;
    let default = StorageSettings::default();
    if storage.vgchange != default.vgchange {
        out.line(0, "VGCHANGE_CMD", quoted(&storage.vgchange));
    }
    for (name, count, default) in [
        (
            "DEACTIVATION_RETRY_COUNT",
            storage.deactivation_retries,
            default.deactivation_retries,
        ),
        ("FS_MOUNT_RETRY_COUNT", storage.mount_retries, default.mount_retries),
        ("FS_UMOUNT_RETRY_COUNT", storage.umount_retries, default.umount_retries),
    ] {
        if count != default {
            out.line(0, name, count);
        }
    }

    out.lines(0, "VG", &modules.volume_groups);
    let word = |text: &str| {
        if text.contains(|c: char| c.is_whitespace() || "#\"".contains(c)) {
            quoted(text)
        } else {
            text.to_string()
        }
    };
    for fs in &modules.file_systems {
        out.line(0, "FS_NAME", word(&fs.name));
        for (name, value) in [
            ("FS_SERVER", &fs.server),
            ("FS_DIRECTORY", &fs.directory),
            ("FS_TYPE", &fs.kind),
            ("FS_MOUNT_OPT", &fs.mount_options),
            ("FS_UMOUNT_OPT", &fs.umount_options),
            ("FS_FSCK_OPT", &fs.fsck_options),
        ] {
            if !value.is_empty() {
                out.line(1, name, word(value));
            }
        }
    }

    paths(out, "EXTERNAL_PRE_SCRIPT", &modules.pre_scripts);
    paths(out, "EXTERNAL_SCRIPT", &modules.scripts);
    if let Some(line) = &modules.validator {
        out.line(0, "VALIDATE_CMD", quoted(line));
    }

    let variables = modules
        .variables
        .iter()
        .map(|(name, value)| (name.replacen("PEV_", "pev_", 1), value));
    for (name, value) in variables.chain(modules.toolkit.iter().map(|(name, value)| (name.clone(), value))) {
        out.text.push_str(&format!("{name} {}\n", quoted(value)));
    }
}

fn write_dependency(out: &mut Writer, dependency: &Dependency) {
    let state = if dependency.up { "UP" } else { "DOWN" };
    out.line(0, "DEPENDENCY_NAME", &dependency.name);
    out.line(1, "DEPENDENCY_CONDITION", format!("{} = {state}", dependency.package));
    out.choice(
        1,
        "DEPENDENCY_LOCATION",
        match dependency.location {
            DependencyLocation::SameNode => "SAME_NODE",
            DependencyLocation::AnyNode => "ANY_NODE",
            DependencyLocation::DifferentNode => "DIFFERENT_NODE",
            DependencyLocation::AllNodes => "ALL_NODES",
        },
    );
}
