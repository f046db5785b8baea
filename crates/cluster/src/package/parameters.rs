//! The parameters of the OCF agent, and its metadata.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quick_xml::escape::escape;

use super::log;
use super::state::StateDir;
use crate::local_node::this_node;
use crate::model::{PackageConfig, PackageType};
use dsau_base::sys::Paths;

/// The parameters that the cluster gives the agent for a package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameters {
    /// PACKAGE_NAME
    pub package: String,
    /// RUN_SCRIPT
    pub run_script: PathBuf,
    /// HALT_SCRIPT; often the same file.
    pub halt_script: PathBuf,
    /// RUN_SCRIPT_TIMEOUT; none: it may take as long as it likes.
    pub run_timeout: Option<Duration>,
    /// HALT_SCRIPT_TIMEOUT
    pub halt_timeout: Option<Duration>,
    /// SCRIPT_LOG_FILE
    pub log: PathBuf,
    /// SUBNET: without these on this node the package cannot run here.
    pub subnets: Vec<String>,
    /// SERVICE_HALT_TIMEOUT by SERVICE_NAME. A service that is not named has 0 seconds.
    pub services: BTreeMap<String, Duration>,
    /// The package has no scripts of its own: they are generated from its applied file.
    pub modular: bool,
    /// The name of this node in the cluster.
    pub node: String,
    /// The name of the resource in the cluster's configuration.
    pub resource: String,
}

/// A parameter that is missing or wrong.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ParameterError {
    /// A required parameter is not set.
    #[error("the parameter '{0}' is not set")]
    Missing(&'static str),
    /// A value cannot be what it should be.
    #[error("the parameter '{name}' is '{value}': {why}")]
    Invalid {
        /// The parameter.
        name: &'static str,
        /// Its value.
        value: String,
        /// What is expected.
        why: &'static str,
    },
}

/// A parameter as the metadata describes it.
struct Described {
    name: &'static str,
    required: bool,
    /// A change does not restart the package.
    reloadable: bool,
    kind: &'static str,
    default: Option<&'static str>,
    short: &'static str,
    long: &'static str,
}

const fn described(name: &'static str, kind: &'static str, short: &'static str, long: &'static str) -> Described {
    Described {
        name,
        required: false,
        reloadable: true,
        kind,
        default: None,
        short,
        long,
    }
}

const DESCRIBED: [Described; 9] = [
    Described {
        required: true,
        reloadable: false,
        ..described(
            "package",
            "string",
            "Package name",
            "PACKAGE_NAME from the package configuration file.",
        )
    },
    Described {
        required: true,
        ..described(
            "run_script",
            "string",
            "Run script",
            "RUN_SCRIPT: started with the argument 'start' to run the package. Exit status 0: the package is up; 1: it does \
             not start and no other node is tried; 2: it does not start here and another node is tried.",
        )
    },
    described(
        "halt_script",
        "string",
        "Halt script",
        "HALT_SCRIPT: started with the argument 'stop' to halt the package. Default: the run script.",
    ),
    Described {
        default: Some("0"),
        ..described(
            "run_timeout",
            "integer",
            "Run script timeout in seconds",
            "RUN_SCRIPT_TIMEOUT: the run script is killed after this time. 0: no limit.",
        )
    },
    Described {
        default: Some("0"),
        ..described(
            "halt_timeout",
            "integer",
            "Halt script timeout in seconds",
            "HALT_SCRIPT_TIMEOUT: the halt script is killed after this time. 0: no limit.",
        )
    },
    described(
        "log",
        "string",
        "Log file",
        "SCRIPT_LOG_FILE: the log file for script output. Default: /var/adm/cmcluster/log/PACKAGE.log.",
    ),
    described(
        "subnets",
        "string",
        "Subnets",
        "SUBNET values, separated by spaces. The package starts only on a node that has an address in each of them.",
    ),
    described(
        "services",
        "string",
        "Services and their halt timeouts",
        "NAME=SECONDS for each SERVICE_NAME with its SERVICE_HALT_TIMEOUT, separated by spaces. A service that is not listed \
         is killed immediately.",
    ),
    described(
        "modules",
        "string",
        "Digest of the modules",
        "Set for a modular package, whose parameters are read from the applied configuration. A change triggers a reload.",
    ),
];

impl Parameters {
    /// The parameters that the cluster gives the agent of this package on a node.
    pub(super) fn of(config: &PackageConfig, node: &str) -> Parameters {
        Parameters {
            package: config.name.to_string(),
            run_script: config.run_script.value.clone(),
            halt_script: config.halt_script.value.clone(),
            run_timeout: config.run_timeout,
            halt_timeout: config.halt_timeout,
            log: config.log_file(),
            subnets: config.subnets.iter().map(|subnet| subnet.address.to_string()).collect(),
            services: config
                .services
                .iter()
                .map(|service| (service.name.to_string(), service.halt_timeout))
                .collect(),
            modular: config.is_modular(),
            node: node.to_string(),
            resource: match config.kind {
                PackageType::Failover => config.name.to_string(),
                _ => format!("sg-{}-agent", config.name),
            },
        }
    }

    /// Takes another log file when the package's own one cannot be written, and says why.
    pub fn with_usable_log(mut self, paths: &Paths) -> (Parameters, Option<String>) {
        let wanted = self.log.clone();
        let (log, error) = log::usable(self.log, &self.node, &StateDir::new(paths, &self.package));
        self.log = log;
        let why = error.map(|error| {
            let why = dsau_base::diag::plain(&error.to_string());
            format!("cannot write {}: {why}; using {}", wanted.display(), self.log.display())
        });
        (self, why)
    }

    /// From the environment that Pacemaker starts an agent with.
    pub fn from_env(paths: &Paths) -> Result<Parameters, ParameterError> {
        Parameters::from_lookup(&|name| std::env::var(name).ok(), paths)
    }

    fn from_lookup(variable: &dyn Fn(&str) -> Option<String>, paths: &Paths) -> Result<Parameters, ParameterError> {
        let parameter = |name: &str| variable(&format!("OCF_RESKEY_{name}")).filter(|value| !value.is_empty());
        let package = parameter("package").ok_or(ParameterError::Missing("package"))?;
        if let Err(why) = check_name(&package) {
            return Err(invalid("package", package, why));
        }

        let absolute_path = |name: &'static str| match parameter(name) {
            Some(path) if !path.starts_with('/') => Err(invalid(name, path, "expected an absolute path")),
            path => Ok(path.map(PathBuf::from)),
        };
        let seconds = |name: &'static str| {
            let Some(text) = parameter(name) else { return Ok(None) };
            match text.parse::<u32>() {
                Ok(0) => Ok(None),
                Ok(seconds) => Ok(Some(Duration::from_secs(seconds.into()))),
                Err(_) => Err(invalid(name, text, "expected a number of seconds")),
            }
        };

        let run_script = absolute_path("run_script")?.ok_or(ParameterError::Missing("run_script"))?;
        let default_log = || paths.at("/var/adm/cmcluster/log").join(format!("{package}.log"));
        let node = parameter("CRM_meta_on_node").unwrap_or_else(this_node);
        Ok(Parameters {
            halt_script: absolute_path("halt_script")?.unwrap_or_else(|| run_script.clone()),
            run_script,
            run_timeout: seconds("run_timeout")?,
            halt_timeout: seconds("halt_timeout")?,
            log: absolute_path("log")?.unwrap_or_else(default_log),
            subnets: words(parameter("subnets")),
            services: services(parameter("services"))?,
            modular: parameter("modules").is_some(),
            node,
            resource: variable("OCF_RESOURCE_INSTANCE").unwrap_or_else(|| package.clone()),
            package,
        })
    }
}

fn invalid(name: &'static str, value: String, why: &'static str) -> ParameterError {
    ParameterError::Invalid { name, value, why }
}

fn words(text: Option<String>) -> Vec<String> {
    text.unwrap_or_default()
        .split_whitespace()
        .map(str::to_string)
        .collect()
}

fn services(text: Option<String>) -> Result<BTreeMap<String, Duration>, ParameterError> {
    let read = |word: String| match word.rsplit_once('=').map(|(name, time)| (name, time.parse::<u32>())) {
        Some((name, Ok(seconds))) if !name.is_empty() => Ok((name.to_string(), Duration::from_secs(seconds.into()))),
        _ => Err(invalid("services", word, "expected NAME=SECONDS")),
    };
    words(text).into_iter().map(read).collect()
}

/// A package's name is also the name of a directory.
pub(super) fn check_name(name: &str) -> Result<(), &'static str> {
    let wrong = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '/' | '\\' | '*');
    match name {
        "" | "." | ".." => Err("invalid package name"),
        _ if name.len() > 39 => Err("a package name must not exceed 39 characters"),
        _ if name.contains(wrong) => Err("a package name must not contain a blank, '/', '\\' or '*'"),
        _ => Ok(()),
    }
}

/// The agent's metadata, as the OCF resource agent API 1.1 wants it. Pacemaker 2.0 goes by `unique` and `reload` instead of
/// `reloadable` and `reload-agent`.
pub fn metadata() -> String {
    let mut parameters = String::new();
    for parameter in &DESCRIBED {
        let flag = |on: bool| if on { "1" } else { "0" };
        let default = parameter
            .default
            .map_or_default(|value| format!(" default=\"{value}\""));
        parameters.push_str(&format!(
            "    <parameter name=\"{}\" required=\"{}\" reloadable=\"{}\" unique=\"{}\">\n      <longdesc lang=\"en\">{}</longdesc>\n      \
             <shortdesc lang=\"en\">{}</shortdesc>\n      <content type=\"{}\"{default}/>\n    </parameter>\n",
            parameter.name,
            flag(parameter.required),
            flag(parameter.reloadable),
            flag(!parameter.reloadable),
            escape(parameter.long),
            escape(parameter.short),
            parameter.kind,
        ));
    }

    format!(
        r#"<?xml version="1.0"?>
<!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
<resource-agent name="package" version="{}">
  <version>1.1</version>
  <longdesc lang="en">Runs a package by its control script, and watches the services that the script starts with cmrunserv.</longdesc>
  <shortdesc lang="en">Runs a package by its control script</shortdesc>
  <parameters>
{parameters}  </parameters>
  <actions>
    <action name="start" timeout="86400s"/>
    <action name="stop" timeout="86400s"/>
    <action name="monitor" interval="10s" timeout="20s"/>
    <action name="reload" timeout="20s"/>
    <action name="reload-agent" timeout="20s"/>
    <action name="meta-data" timeout="5s"/>
    <action name="validate-all" timeout="20s"/>
  </actions>
</resource-agent>
"#,
        env!("CARGO_PKG_VERSION")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(given: &[(&str, &str)]) -> Result<Parameters, ParameterError> {
        let variable = |name: &str| {
            let name = name.trim_prefix("OCF_RESKEY_");
            given
                .iter()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| value.to_string())
        };
        Parameters::from_lookup(&variable, &Paths::under("/"))
    }

    #[test]
    fn defaults_follow_the_package_file() {
        let got = read(&[
            ("package", "csync"),
            ("run_script", "/etc/cmcluster/csync/csync"),
            ("run_timeout", "0"),
        ])
        .unwrap();
        assert_eq!(got.halt_script, got.run_script);
        assert_eq!((got.run_timeout, got.halt_timeout), (None, None));
        assert_eq!(got.log, PathBuf::from("/var/adm/cmcluster/log/csync.log"));
        assert_eq!(got.resource, "csync");
    }

    #[test]
    fn services_have_halt_timeouts() {
        let base = [("package", "p"), ("run_script", "/s")];
        let got = read(&[base[0], base[1], ("services", "mon=300  a=b=0")]).unwrap();
        assert_eq!(got.services["mon"], Duration::from_secs(300));
        assert_eq!(got.services["a=b"], Duration::ZERO);
        let error = read(&[base[0], base[1], ("services", "mon")]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the parameter 'services' is 'mon': expected NAME=SECONDS"
        );
    }

    #[test]
    fn names_that_are_paths_are_refused() {
        for name in ["..", "a/b", "a b", "", "a\nb"] {
            assert!(read(&[("package", name), ("run_script", "/s")]).is_err(), "{name:?}");
        }
        assert!(read(&[("package", "a"), ("run_script", "s")]).is_err());
        assert_eq!(read(&[("package", "a")]), Err(ParameterError::Missing("run_script")));
    }

    #[test]
    fn metadata_is_well_formed() {
        let text = metadata();
        let mut reader = quick_xml::Reader::from_str(&text);
        let mut names = 0;
        loop {
            match reader.read_event().unwrap() {
                quick_xml::events::Event::Eof => break,
                quick_xml::events::Event::Start(tag) if tag.name().as_ref() == "parameter" => names += 1,
                _ => {}
            }
        }
        assert_eq!(names, DESCRIBED.len());
    }
}
