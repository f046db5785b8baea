//! Converts a legacy package whose control script was made from a template: its settings become parameters, and the customer's
//! functions an external script.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::files::{self, Problem};
use crate::model::{FileSystem, IpSubnet, Modules, PackageConfig, Service, ServiceCommand, Subnet};
use dsau_base::sys::child;

const RUN: &str = "customer_defined_run_cmds";
const HALT: &str = "customer_defined_halt_cmds";

/// Settings of the templates that are converted or have no effect. A name that ends in `_` is a prefix.
const STANDARD: &[&str] = &[
    "VGCHANGE",
    "VG",
    "LV",
    "FS",
    "FS_",
    "IP",
    "SUBNET",
    "SERVICE_",
    "DEACTIVATION_RETRY_COUNT",
    "CONCURRENT_",
    "ENABLE_THREADED_VGCHANGE",
    "KILL_PROCESSES_ACCESSING_RAW_DEVICES",
    "CVM_ACTIVATION_CMD",
    "VXVOL",
    "VXVM_DG_RETRY",
    "RAIDSTART",
    "RAIDSTOP",
    "RAIDTAB",
    "DATA_REP",
    "GFS",
    "HA_NFS_SCRIPT_EXTENSION",
];
/// Settings for which there is no module.
const UNSUPPORTED: &[&str] = &["MD", "CVM_DG", "VXVM_DG", "XFS", "DTC_NAME", "DEFERRED_RESOURCE_NAME"];

/// Why a package cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// The control script was written by hand.
    #[error("the control script is not based on a template: it has no function {RUN} or {HALT}")]
    NoTemplate,
    /// The package is started and halted by different scripts.
    #[error("RUN_SCRIPT and HALT_SCRIPT are different files")]
    TwoScripts,
    /// The name of a setting.
    #[error("the control script sets {0}, for which there is no module")]
    Unsupported(String),
    /// The name of a setting.
    #[error("the control script computes {0} with a command")]
    Computed(String),
    /// What bash says about the settings.
    #[error("cannot evaluate the settings of the control script: {0}")]
    Evaluation(String),
    /// A setting and its value.
    #[error("invalid value for {0} in the control script: '{1}'")]
    Invalid(String, String),
    /// The customer's functions would be lost.
    #[error("the control script contains custom commands, which require an external script")]
    NeedsScript,
    /// The result is no valid package.
    #[error("the converted package is invalid: {}", .0.first().map_or_default(|problem| problem.message.as_str()))]
    Result(Vec<Problem>),
    /// bash cannot be run.
    #[error("cannot run bash: {0}")]
    Bash(#[from] io::Error),
}

/// A converted package.
#[derive(Debug)]
pub struct Migrated {
    /// The modular package.
    pub config: PackageConfig,
    /// The text of its external script, if one was asked for.
    pub script: Option<String>,
    /// What the administrator has to look at.
    pub warnings: Vec<String>,
}

/// The part of a control script that its owner edits: everything up to the end of the customer's run and halt functions.
#[derive(Default)]
struct Head<'a> {
    /// Lines of assignments, each with the first name that it sets.
    assignments: Vec<(&'a str, &'a str)>,
    functions: BTreeMap<&'a str, Vec<&'a str>>,
    /// The numbers of the lines of code that are neither assignments nor parts of functions. They are not converted.
    other: Vec<usize>,
}

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// The variable that a line sets: `VG` for `export VG[0]=vg01`.
fn assigned_name(line: &str) -> Option<&str> {
    let line = line
        .trim_start()
        .trim_start_matches("export ")
        .trim_start_matches("typeset ");
    line.split_once('=')?.0.split('[').next().filter(|name| is_name(name))
}

/// The function that a line begins: `f` for `function f {` and for `f() {`.
fn function_name(line: &str) -> Option<&str> {
    let name = match line.strip_prefix("function ") {
        Some(rest) => rest.split([' ', '(', '{']).next()?,
        None => line.split_once("()")?.0.trim_end(),
    };
    is_name(name).then_some(name)
}

fn is_standard(name: &str) -> bool {
    let matches = |known: &&str| name == *known || (known.ends_with('_') && name.starts_with(known));
    STANDARD.iter().chain(UNSUPPORTED).any(matches)
}

impl Head<'_> {
    fn read(script: &str) -> Result<Head<'_>, MigrateError> {
        let mut head = Head::default();
        let mut lines = script.lines().enumerate();
        while !(head.functions.contains_key(RUN) && head.functions.contains_key(HALT)) {
            let (index, line) = lines.next().ok_or(MigrateError::NoTemplate)?;
            let code = line.trim();
            if code.is_empty() || code.starts_with('#') || code.contains("cmcluster.conf") {
                continue;
            }
            if let Some(name) = assigned_name(line) {
                head.assignments.push((name, code));
            } else if let Some(name) = function_name(line) {
                // A function ends on its first line, or at a `}` in the first column.
                let mut body = vec![line];
                while !code.ends_with('}') && body.last().is_some_and(|line| !line.starts_with('}')) {
                    body.push(lines.next().ok_or(MigrateError::NoTemplate)?.1);
                }
                head.functions.insert(name, body);
            } else {
                head.other.push(index + 1);
            }
        }
        Ok(head)
    }

    /// Whether the customer's run and halt functions contain more than comments and the template's `test_return`.
    fn has_commands(&self) -> bool {
        [RUN, HALT]
            .into_iter()
            .flat_map(|name| &self.functions[name])
            .map(|line| match function_name(line) {
                Some(_) => line.split_once('{').map_or("", |(_, rest)| rest),
                None => line,
            })
            .map(|line| {
                line.split('#')
                    .next()
                    .unwrap_or_default()
                    .trim_matches([' ', '\t', '{', '}', ':', ';'])
            })
            .any(|line| !line.is_empty() && !line.starts_with("test_return"))
    }

    /// The variables, each as an array. Only the assignments run, in a restricted shell that finds no program.
    fn evaluate(&self, package: &str) -> Result<Variables, MigrateError> {
        let mut program = files::expand(
            "SGCONF=$SGCONF SGSBIN=$SGSBIN SGRUN=$SGRUN SG_PACKAGE=$SG_PACKAGE PACKAGE=$SG_PACKAGE\n",
            package,
        );
        let mut names = Vec::new();
        for (name, line) in self.assignments.iter().filter(|(name, _)| *name != "PATH") {
            // A line with a command substitution is not run. That is an error only for a setting of the template, whose value is needed.
            if !line.contains("$(") && !line.contains('`') {
                program.extend([*line, "\n"]);
                names.extend(line.split(';').filter_map(assigned_name));
            } else if is_standard(name) {
                return Err(MigrateError::Computed(name.to_string()));
            }
        }

        // The program then prints the name, index and value of each element, each followed by a NUL.
        for name in names {
            program +=
                &format!("for _i in \"${{!{name}[@]}}\"; do printf '%s\\0' {name} \"$_i\" \"${{{name}[_i]}}\"; done\n");
        }

        let mut bash = Command::new("/bin/bash");
        bash.args(["--norc", "-eur", "-c", &program])
            .env_clear()
            .env("PATH", "/nonexistent");
        let output = child::output(&mut bash, child::QUERY_TIMEOUT)?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            // The message follows `/bin/bash: line N: `.
            let first = stderr.lines().next().unwrap_or_default();
            return Err(MigrateError::Evaluation(
                first.splitn(3, ": ").last().unwrap_or_default().to_string(),
            ));
        }

        let text = String::from_utf8_lossy(&output.stdout);
        let words: Vec<&str> = text.split('\0').collect();
        let mut variables = Variables::default();
        for [name, index, value] in words.as_chunks().0 {
            if !value.is_empty() {
                let array = variables.0.entry(name.to_string()).or_default();
                array.insert(index.parse().unwrap_or_default(), value.to_string());
            }
        }
        Ok(variables)
    }

    /// The text of the external script. The variables in `passed` get their values from `PEV_` parameters of the package.
    fn external_script(&self, passed: &[&String], failure_status: u8) -> String {
        let mut own = String::new();
        for (name, line) in &self.assignments {
            if passed.iter().any(|passed| passed == name) {
                let export = if line.starts_with("export ") { "export " } else { "" };
                own += &format!("{export}{name}=$PEV_{}\n", name.to_uppercase());
            } else {
                own.extend([*line, "\n"]);
            }
        }

        for body in self.functions.values() {
            own += &format!("\n{}\n", body.join("\n"));
        }
        let frame = include_str!("migrated_script.template").replace("@STATUS@", &failure_status.to_string());
        frame.replace("@OWN@\n", &own)
    }
}

/// The variables of a control script, by name and index: `FS[1]=/srv` has the name `FS` and the index 1. A plain variable has the index
/// 0. Empty values are left out.
#[derive(Default)]
struct Variables(BTreeMap<String, BTreeMap<usize, String>>);

impl Variables {
    fn get(&self, name: &str, index: usize) -> String {
        self.0
            .get(name)
            .and_then(|array| array.get(&index))
            .cloned()
            .unwrap_or_default()
    }

    fn all(&self, name: &str) -> impl Iterator<Item = (usize, &String)> {
        self.0
            .get(name)
            .into_iter()
            .flatten()
            .map(|(index, value)| (*index, value))
    }

    fn parse<T: std::str::FromStr>(name: &str, value: &str) -> Result<T, MigrateError> {
        value
            .trim()
            .parse()
            .map_err(|_| MigrateError::Invalid(name.to_string(), value.to_string()))
    }

    fn modules(&self) -> Result<Modules, MigrateError> {
        let mut modules = Modules::default();
        let storage = &mut modules.storage;
        for (name, count) in [
            ("DEACTIVATION_RETRY_COUNT", &mut storage.deactivation_retries),
            ("FS_MOUNT_RETRY_COUNT", &mut storage.mount_retries),
            ("FS_UMOUNT_COUNT", &mut storage.umount_retries),
        ] {
            if let Some((_, value)) = self.all(name).next() {
                *count = Variables::parse(name, value)?;
            }
        }

        modules.volume_groups = self.all("VG").map(|(_, name)| name.clone().into()).collect();
        if let Some((_, command)) = self.all("VGCHANGE").next()
            && !modules.volume_groups.is_empty()
        {
            storage.vgchange.clone_from(command);
        }
        for (index, directory) in self.all("FS") {
            let fs = FileSystem {
                name: self.get("LV", index),
                server: String::new(),
                directory: directory.clone(),
                kind: self.get("FS_TYPE", index),
                mount_options: self.get("FS_MOUNT_OPT", index),
                umount_options: self.get("FS_UMOUNT_OPT", index),
                fsck_options: self.get("FS_FSCK_OPT", index),
            };
            modules.file_systems.push(fs.into());
        }

        for (index, ip) in self.all("IP") {
            let subnet = self.get("SUBNET", index);
            let (address, prefix) = subnet
                .split_once('/')
                .map_or((&*subnet, None), |(address, prefix)| (address, Some(prefix)));
            let subnet = Subnet {
                address: Variables::parse("SUBNET", address)?,
                prefix: prefix.map(|prefix| Variables::parse("SUBNET", prefix)).transpose()?,
            };
            modules.ip_subnets.push(IpSubnet {
                subnet: subnet.into(),
                nodes: Vec::new(),
                addresses: vec![Variables::parse::<std::net::IpAddr>("IP", ip)?.into()],
            });
        }
        Ok(modules)
    }

    /// The services of the script, with their settings from the package file.
    fn services(&self, declared: &[Service]) -> Result<Vec<Service>, MigrateError> {
        let service = |(index, name): (usize, &String)| {
            let known = declared.iter().find(|service| *service.name == *name).cloned();
            Ok(Service {
                command: Some(ServiceCommand::Line(self.get("SERVICE_CMD", index))),
                restarts: match self.get("SERVICE_RESTART", index).trim() {
                    "" => Some(0),
                    "-R" => None,
                    count => Some(Variables::parse("SERVICE_RESTART", count.trim_start_matches("-r"))?),
                },
                ..known.unwrap_or_else(|| Service::new(name.clone()))
            })
        };
        self.all("SERVICE_NAME").map(service).collect()
    }
}

/// Converts a package whose control script has the text `script`. `external` is the path that its external script will have. With
/// `pev`, the customer's own variables become `PEV_` parameters of the package.
pub fn migrate(
    legacy: &PackageConfig,
    script: &str,
    external: Option<&Path>,
    pev: bool,
) -> Result<Migrated, MigrateError> {
    if legacy.run_script != legacy.halt_script {
        return Err(MigrateError::TwoScripts);
    }

    let head = Head::read(script)?;
    if head.has_commands() && external.is_none() {
        return Err(MigrateError::NeedsScript);
    }

    let variables = head.evaluate(&legacy.name)?;
    if let Some(name) = UNSUPPORTED.iter().find(|name| variables.0.contains_key(**name)) {
        return Err(MigrateError::Unsupported(name.to_string()));
    }

    let mut modules = variables.modules()?;
    modules.scripts.extend(external.map(|path| PathBuf::from(path).into()));
    // Only the customer's own variables can become parameters, and only those that are no arrays.
    let is_passed = |name: &&String| pev && !is_standard(name) && variables.all(name).all(|(index, _)| index == 0);
    let passed: Vec<&String> = variables.0.keys().filter(is_passed).collect();
    let parameter = |name: &&String| (format!("PEV_{}", name.to_uppercase()), variables.get(name, 0));
    modules.variables = passed.iter().map(parameter).collect();

    let mut config = legacy.clone();
    config.services = variables.services(&legacy.services)?;
    config.inert.retain(|inert| inert.keyword != "OPERATION_SEQUENCE");
    config.make_modular(modules);
    // Writing the package and reading it back checks its syntax and values.
    let written = files::write_package(&config, false);
    let config = files::read_package("", written.as_bytes())
        .map_err(MigrateError::Result)?
        .config;

    let path = legacy.run_script.display();
    let mut warnings: Vec<String> = head
        .other
        .iter()
        .map(|line| format!("{path}:{line}: this line was not converted"))
        .collect();
    for old in &legacy.services {
        if !config.services.iter().any(|new| new.name == old.name) {
            warnings.push(format!(
                "the service {} has no SERVICE_CMD in the script and was omitted",
                old.name
            ));
        }
    }

    // After a failure, our template exits with 2, so that another node is tried. That of Serviceguard exits with 1.
    let failure_status = if script.contains("\nstart_package() {") { 2 } else { 1 };
    Ok(Migrated {
        config,
        script: external.map(|_| head.external_script(&passed, failure_status)),
        warnings,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Laid out as Serviceguard's template is.
    const SCRIPT: &str = r##". ${SGCONFFILE:=/etc/cmcluster.conf}
PATH=$SGSBIN:/usr/bin
VGCHANGE="vgchange -a e"		# Default
VG[0]="/dev/vg01"
LV[0]="${VG[0]}/lvol1"; FS[0]="/db/"; FS_MOUNT_OPT[0]="-o rw"
FS_UMOUNT_COUNT=3
IP[0]=192.10.25.12
SUBNET[0]=192.10.25.0
SERVICE_NAME[0]=mon
SERVICE_CMD[0]="$SGCONF/db/mon 'a b' \"#c\""
SERVICE_RESTART[0]="-r 2"
export SID=one
HOST=$(hostname)
function customer_defined_run_cmds
{
# Comment
: # nothing
	test_return 51
}
function customer_defined_halt_cmds
{
	test_return 52
}
exit 9
"##;

    fn convert(script: &str, external: Option<&str>) -> Result<Migrated, MigrateError> {
        let file =
            "PACKAGE_NAME db\nNODE_NAME *\nRUN_SCRIPT /c\nHALT_SCRIPT /c\nSERVICE_NAME mon\nSERVICE_HALT_TIMEOUT 7\n";
        let legacy = files::read_package("db", file.as_bytes()).unwrap().config;
        migrate(&legacy, script, external.map(Path::new), true)
    }

    #[test]
    fn settings_become_parameters() {
        let migrated = convert(SCRIPT, None).unwrap();
        let written = files::write_package(&migrated.config, false);
        let expected = "service_name mon\nservice_cmd /etc/cmcluster/db/mon 'a b' \"#c\"\nservice_restart 2\n\
            service_fail_fast_enabled no\nservice_halt_timeout 7\nip_subnet 192.10.25.0\nip_address 192.10.25.12\n\
            vgchange_cmd \"vgchange -a e\"\nfs_umount_retry_count 3\nvg vg01\nfs_name /dev/vg01/lvol1\nfs_directory /db\n\
            fs_mount_opt \"-o rw\"\npev_SID \"one\"\n";
        assert!(written.ends_with(expected), "{written}");
        assert_eq!(migrated.warnings, [""; 0]);
        assert!(convert(&files::control_script(), None).is_ok());
    }

    #[test]
    fn own_commands_become_an_external_script() {
        let script = SCRIPT.replace(": # nothing", "echo $SID ${IP[0]}; false");
        assert!(matches!(convert(&script, None), Err(MigrateError::NeedsScript)));
        let external = convert(&script, Some("/x")).unwrap().script.unwrap();
        let mut bash = Command::new("bash");
        let output = bash
            .args(["-c", &external, "x", "start"])
            .env("PEV_SID", "two")
            .output()
            .unwrap();
        assert_eq!(
            (output.status.code(), &output.stdout[..]),
            (Some(1), &b"two 192.10.25.12\n"[..])
        );
    }

    #[test]
    fn what_cannot_be_converted_is_reported() {
        let error = |old: &str, new: &str| convert(&SCRIPT.replace(old, new), None).unwrap_err().to_string();
        assert!(error("export SID=one", "MD[0]=/dev/md0").contains("sets MD"));
        assert!(error("=192.10.25.12", "=$(cat /ip)").contains("computes IP"));
        assert!(error("=192.10.25.12", "=$HOST").ends_with("HOST: unbound variable"));
        assert!(error("customer_defined_halt_cmds", "other").contains("not based on a template"));
        let warnings = convert(&SCRIPT.replace("export SID=one", ". /etc/more"), None)
            .unwrap()
            .warnings;
        assert_eq!(warnings, ["/c:12: this line was not converted"]);
    }
}
