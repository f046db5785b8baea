//! The parameters of a package as shell variables: what cmgetpkgenv(8) prints and external scripts see.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use super::line::entries;
use super::modular::variable_name;
use super::write::{restart_word, write_package};
use crate::model::{Modules, PackageConfig, ServiceCommand};
pub use dsau_base::text::shell::quote_always as shell_quote;

/// Assignments for bash, one a line.
#[derive(Default)]
struct Variables(String);

impl Variables {
    fn set(&mut self, name: impl Display, value: impl Display) {
        let _ = writeln!(self.0, "{name}={}", shell_quote(&value.to_string()));
    }

    /// Sets element `index` of several arrays, whose names get the prefix `SG_`.
    fn row<const N: usize>(&mut self, index: usize, row: [(&str, &dyn Display); N]) {
        for (name, value) in row {
            self.set(format_args!("SG_{name}[{index}]"), value);
        }
    }

    fn list(&mut self, name: &str, values: impl IntoIterator<Item = impl Display>) {
        for (index, value) in values.into_iter().enumerate() {
            self.row(index, [(name, &value)]);
        }
    }
}

/// All parameters of a package.
pub fn package_environment(config: &PackageConfig) -> String {
    // The beginnings of the keywords that become plain variables, and of those that become arrays.
    const SINGLE: &[&str] = &["PACKAGE_", "FAIL", "AUTO_RUN", "NODE_FAIL", "RUN_", "HALT_", "PRIORITY"];
    const LISTED: &[&str] = &["NODE_NAME", "MODULE_", "DEPENDENCY_", "WEIGHT_", "USER_"];
    let mut out = Variables::default();
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    // The package is written and read back, which gives each parameter in the form that it has in the file.
    let (written, _) = entries("", write_package(config, false).as_bytes());
    for entry in written {
        // A keyword with a slash is a parameter of a toolkit, which `set_toolkit` handles.
        let is_among = |prefixes: &[&str]| {
            !entry.keyword.contains('/') && prefixes.iter().any(|prefix| entry.keyword.starts_with(prefix))
        };
        if is_among(SINGLE) {
            out.set(format_args!("SG_{}", entry.keyword), entry.string());
        } else if is_among(LISTED) {
            let count = counts.entry(entry.keyword.clone()).or_default();
            out.row(*count, [(&entry.keyword, &entry.string())]);
            *count += 1;
        }
    }
    out.set("SG_SCRIPT_LOG_FILE", config.log_file().display());
    out.list("MONITORED_SUBNET", &config.subnets);
    out.0 + &module_environment(config)
}

/// The parameters that the modules act on.
pub fn module_environment(config: &PackageConfig) -> String {
    let mut out = Variables::default();
    set_services(&mut out, config);
    if let Some(modules) = &config.modules {
        set_modules(&mut out, modules);
        set_toolkit(&mut out, modules);
    }
    out.0
}

fn set_services(out: &mut Variables, config: &PackageConfig) {
    for (index, service) in config.services.iter().enumerate() {
        out.row(
            index,
            [
                ("SERVICE_NAME", &service.name),
                (
                    "SERVICE_FAIL_FAST_ENABLED",
                    &if service.fail_fast { "yes" } else { "no" },
                ),
                ("SERVICE_HALT_TIMEOUT", &service.halt_timeout.as_secs()),
            ],
        );

        let command: (&str, &dyn Display) = match &service.command {
            Some(ServiceCommand::Line(line)) => ("SERVICE_CMD", line),
            Some(ServiceCommand::Unit) => ("SYSTEMD_UNIT", &service.name),
            Some(ServiceCommand::Health(check)) => {
                out.row(index, [("SERVICE_HEALTH_TIMEOUT", &check.timeout.as_secs())]);
                ("SERVICE_HEALTH_CMD", &check.command)
            }
            None => continue,
        };
        out.row(index, [command, ("SERVICE_RESTART", &restart_word(service.restarts))]);
    }
}

fn set_modules(out: &mut Variables, modules: &Modules) {
    out.list("OPERATION_SEQUENCE", modules.sequence.iter().map(|path| path.display()));
    out.list(
        "EXTERNAL_PRE_SCRIPT",
        modules.pre_scripts.iter().map(|path| path.display()),
    );
    out.list("EXTERNAL_SCRIPT", modules.scripts.iter().map(|path| path.display()));
    out.set("SG_VGCHANGE_CMD", &modules.storage.vgchange);
    out.set("SG_DEACTIVATION_RETRY_COUNT", modules.storage.deactivation_retries);
    out.set("SG_FS_MOUNT_RETRY_COUNT", modules.storage.mount_retries);
    out.set("SG_FS_UMOUNT_RETRY_COUNT", modules.storage.umount_retries);
    out.list("VG", &modules.volume_groups);

    for (index, fs) in modules.file_systems.iter().enumerate() {
        out.row(
            index,
            [
                ("FS_NAME", &fs.name),
                ("FS_SERVER", &fs.server),
                ("FS_DIRECTORY", &fs.directory),
                ("FS_TYPE", &fs.kind),
                ("FS_MOUNT_OPT", &fs.mount_options),
                ("FS_UMOUNT_OPT", &fs.umount_options),
                ("FS_FSCK_OPT", &fs.fsck_options),
            ],
        );
    }

    let addresses = modules
        .ip_subnets
        .iter()
        .flat_map(|subnet| subnet.addresses.iter().map(move |ip| (subnet, ip)));
    for (index, (subnet, ip)) in addresses.enumerate() {
        let nodes: Vec<&str> = subnet.nodes.iter().map(|node| node.as_str()).collect();
        out.row(
            index,
            [
                ("IP_SUBNET", &subnet.subnet),
                ("IP_SUBNET_NODE", &nodes.join(" ")),
                ("IP_ADDRESS", ip),
            ],
        );
    }

    for (index, resource) in modules.resources.iter().enumerate() {
        let when = if resource.before_start { "before" } else { "during" };
        out.row(
            index,
            [
                ("GENERIC_RESOURCE_NAME", &resource.name),
                ("GENERIC_RESOURCE_EVALUATION_TYPE", &format!("{when}_package_start")),
                ("GENERIC_RESOURCE_UP_CRITERIA", &resource.criteria_text()),
            ],
        );
    }

    for (name, value) in &modules.variables {
        out.set(name, value);
    }
}

fn set_toolkit(out: &mut Variables, modules: &Modules) {
    // A parameter that is given once is element 0, which bash also reads as $NAME.
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for (parameter, value) in &modules.toolkit {
        let name = variable_name(parameter);
        let count = counts.entry(name.clone()).or_default();
        match *count {
            0 => out.set(name, value),
            index => out.set(format_args!("{name}[{index}]"), value),
        }
        *count += 1;
    }
}
