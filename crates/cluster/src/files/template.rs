//! Files to begin a package with: its package file and its control script.

use std::path::PathBuf;
use std::time::Duration;

use super::modules::{BASE_MODULES, MODULES};
use super::write::{self, Writer};
use super::write_package;
use crate::model::{Dependency, DependencyLocation, Modules, PackageConfig, PackageType, Service, Subnet};

/// The settings of a control script, all empty.
const HEAD: &str = include_str!("control_script.head");
/// The control script of csync. Its body, the part after the settings, serves any package.
const CSYNC: &str = include_str!("../../../../share/templates/serviceguard/csync.script.template");
/// The line with which the body begins.
const BODY: &str = "# --- Your own commands";

/// The line of the body that gives the order of the start.
pub(super) const STEPS: &str = "steps=(volume_groups file_systems addresses own_commands services)";

/// The time limit of new packages for their start and their halt.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Lines of the body that are right only for csync, whose address comes after the service, each with its replacement.
const REPLACED: [(&str, &str); 3] = [
    (
        "# The first runs when storage, services and address are there, the second before they go.",
        "# The first runs when storage and address are there, before the services; the second when the services have ended.",
    ),
    (
        "# The address comes after the service that has cfservd serve the files: clients that wait for the next master connect at once.\n",
        "",
    ),
    (
        "steps=(volume_groups file_systems services addresses own_commands)",
        STEPS,
    ),
];

/// The beginnings of optional keywords, whose lines the template has as comments.
const OPTIONAL: &[&str] = &["PACKAGE_DESCRIPTION", "SERVICE_", "SUBNET", "DEPENDENCY_"];

/// A package file for a package of this name, with its defaults and a comment for each keyword.
pub fn package_template(name: &str) -> String {
    let script = PathBuf::from(format!("/etc/cmcluster/{name}/{name}.sh"));
    let mut example = PackageConfig::new(name.to_string(), script);
    example.description = Some("what it is for".to_string());
    example.services.push(Service {
        halt_timeout: Duration::from_secs(30),
        ..Service::new(format!("{name}_mon"))
    });

    let subnet = Subnet {
        address: std::net::IpAddr::from([192, 0, 2, 0]),
        prefix: None,
    };
    example.subnets.push(subnet.into());
    example.dependencies.push(Dependency {
        name: "database".to_string().into(),
        package: "db".to_string().into(),
        up: true,
        location: DependencyLocation::SameNode,
    });

    let comment = |line: &str| {
        let optional = OPTIONAL.iter().any(|keyword| line.trim_start().starts_with(keyword));
        format!("{}{line}\n", if optional { "#" } else { "" })
    };
    let written = write_package(&example, true);
    let lines: String = written.lines().map(comment).collect();
    format!("# A package file; see cmpkgconf(5). Lines that begin with '#' and a keyword are examples.\n\n{lines}")
}

/// A control script without anything that belongs to one package.
pub fn control_script() -> String {
    format!("{HEAD}{}", script_body())
}

/// The part of a control script that follows its settings.
pub(super) fn script_body() -> String {
    let body = CSYNC.find(BODY).map_or("", |at| &CSYNC[at..]);
    REPLACED
        .iter()
        .fold(body.to_string(), |body, (csync, any)| body.replace(csync, any))
}

/// A modular package without parameters that runs on any node.
pub fn new_modular(name: &str) -> PackageConfig {
    let mut config = PackageConfig::new(name.to_string(), "");
    config.run_timeout = Some(TIMEOUT);
    config.make_modular(Modules::default());
    config
}

/// How much a template explains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Only parameters and examples.
    Bare,
    /// A heading for each module.
    Headings,
    /// Also a comment for each parameter.
    Full,
}

/// Why there is no template.
#[derive(Debug, thiserror::Error)]
pub enum TemplateError {
    /// The name of the module.
    #[error("unknown module '{0}'")]
    UnknownModule(String),
    /// Two modules select the package type.
    #[error("the modules {0} and {1} cannot be combined")]
    Conflict(String, String),
    /// A line of the configuration file of a toolkit.
    #[error("line {0}: expected NAME=VALUE")]
    ToolkitLine(usize),
}

/// The parameters of the toolkit `module` from its configuration file, which has lines `NAME=VALUE`.
pub fn toolkit_parameters(module: &str, text: &str) -> Result<Vec<(String, String)>, TemplateError> {
    let parameter = |(index, line): (usize, &str)| {
        let (name, value) = line.split_once('=').ok_or(TemplateError::ToolkitLine(index + 1))?;
        // `export NAME[1]="a b" # comment` has the name `NAME` and the value `a b`.
        let name = name.trim_start_matches("export ").split('[').next().unwrap_or_default();
        let value = match value.chars().next() {
            Some(quote @ ('"' | '\'')) => value[1..].split(quote).next(),
            _ => value.split_whitespace().next(),
        };
        Ok((
            format!("{module}/{}", name.trim()),
            value.unwrap_or_default().to_string(),
        ))
    };
    text.lines()
        .map(str::trim)
        .enumerate()
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .map(parameter)
        .collect()
}

/// The package type that the modules `names` select, if any, and the optional modules that they stand for.
fn resolve_modules(names: &[String]) -> Result<(Option<PackageType>, Vec<&'static str>), TemplateError> {
    // The module that has selected the package type, and that type. A later module must not select another type.
    let mut typed: Option<(&String, PackageType)> = None;
    let mut wanted = Vec::new();
    for name in names {
        let kind = match name.as_str() {
            "sg/failover" | "sg/all" | "sg/default" => Some(PackageType::Failover),
            "sg/multi_node" | "sg/multi_node_all" => Some(PackageType::MultiNode),
            "sg/system_multi_node" => Some(PackageType::SystemMultiNode),
            _ => None,
        };
        match (typed, kind) {
            (Some((first, one)), Some(other)) if one != other => {
                return Err(TemplateError::Conflict(first.clone(), name.clone()));
            }
            (_, Some(kind)) => typed = Some((name, kind)),
            _ => {}
        }

        if !BASE_MODULES.iter().chain(MODULES).any(|module| module.name == name) {
            return Err(TemplateError::UnknownModule(name.clone()));
        }
        wanted.extend(
            MODULES
                .iter()
                .filter(|module| match name.as_str() {
                    "sg/all" | "sg/default" => true,
                    "sg/multi_node_all" => module.name != "sg/package_ip",
                    name => module.name == name,
                })
                .map(|module| module.name),
        );
    }
    Ok((typed.map(|(_, kind)| kind), wanted))
}

/// The file of a modular package, with examples for the parameters of these modules.
pub fn modular_template(mut config: PackageConfig, names: &[String], detail: Detail) -> Result<String, TemplateError> {
    let (kind, wanted) = resolve_modules(names)?;
    config.kind = kind.unwrap_or(config.kind);
    // The file names `sg/basic`, the requested modules, and those that they stand for: each once, with version 1.
    let listed = &mut config.modules.get_or_insert_default().names;
    let named = names.iter().map(String::as_str).chain(wanted.iter().copied());
    for name in ["sg/basic"].into_iter().chain(named) {
        if !listed.iter().any(|(other, _)| other == name) {
            listed.push((name.to_string(), Some("1".to_string())));
        }
    }

    let mut out = Writer::modular(detail == Detail::Full);
    if detail != Detail::Bare {
        out.text.push_str(
            "# A modular package; see cmpkgmodules(5). Lines that begin with '#' and a keyword are examples.\n",
        );
    }
    write::package(&mut out, &config);
    for module in MODULES.iter().filter(|module| wanted.contains(&module.name)) {
        if detail != Detail::Bare {
            out.text
                .push_str(&format!("\n# --- {}: {}\n", module.name, module.about));
        }
        for line in module.example.lines() {
            out.explain(1, &line.split(' ').next().unwrap_or_default().to_uppercase());
            out.text.push_str(&format!("#{line}\n"));
        }
    }
    Ok(out.text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::read_package;

    #[test]
    fn control_script_has_its_own_lines() {
        let script = control_script();
        for (csync, any) in REPLACED {
            assert!(
                CSYNC.contains(csync) && !script.contains(csync) && script.contains(any),
                "{csync}"
            );
        }
    }

    #[test]
    fn package_template_is_a_package_file() {
        let text = package_template("web");
        let read = read_package("web.conf", text.as_bytes()).unwrap();
        assert_eq!(read.warnings, []);
        assert_eq!(
            read.config,
            PackageConfig::new("web".to_string(), "/etc/cmcluster/web/web.sh")
        );

        // The examples are right, too.
        let example = |line: &&str| OPTIONAL.iter().any(|keyword| line.trim_start().starts_with(keyword));
        let all = text
            .lines()
            .map(|line| line.strip_prefix('#').filter(example).unwrap_or(line))
            .collect::<Vec<_>>()
            .join("\n");
        assert_eq!(
            read_package("web.conf", all.as_bytes()).unwrap().config.services.len(),
            1
        );
    }

    #[test]
    fn control_script_has_no_token_of_csync() {
        let script = control_script();
        assert!(!script.contains("<%") && !script.contains("csync"), "{script}");
        assert!(script.contains("start_package()"));
    }
}
