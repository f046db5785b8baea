//! What a unit needs on a machine in order to start.

use std::path::Path;

use super::{SystemctlError, systemctl};
use dsau_base::text::UnitProperties;

const PROPERTIES: &str = "--property=FragmentPath,DropInPaths,ExecStart,ExecStartPre,EnvironmentFiles,User,Group,DynamicUser,RootDirectory,\
    RootImage,WorkingDirectory,ReadWritePaths,ReadOnlyPaths,StateDirectory,CacheDirectory,LogsDirectory,ConfigurationDirectory,Requires,\
    Requisite,BindsTo";
/// The directories that systemd creates for a unit, and where.
const MANAGED: [(&str, &str); 4] = [
    ("StateDirectory", "/var/lib"),
    ("CacheDirectory", "/var/cache"),
    ("LogsDirectory", "/var/log"),
    ("ConfigurationDirectory", "/etc"),
];
/// What follows `Assert` or `Condition` in the checks that need a path to exist.
const PATH_CHECKS: [&str; 4] = ["PathExists", "PathIsDirectory", "FileNotEmpty", "FileIsExecutable"];

/// What a unit needs on a machine in order to start.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Needs {
    pub programs: Vec<String>,
    /// Its unit file, environment files and directories.
    pub files: Vec<String>,
    /// The services and sockets that it requires.
    pub units: Vec<String>,
    /// Its unit file and drop-ins.
    sources: Vec<String>,
    pub user: Option<String>,
    pub group: Option<String>,
}

impl Needs {
    pub fn of(unit: &str) -> Result<Needs, SystemctlError> {
        systemctl(&["show", PROPERTIES, "--", unit]).map(|text| Needs::parse(&text))
    }

    /// The paths without which systemd refuses or skips its start. `systemctl show` does not print these checks.
    pub fn checked_paths(&self, unit: &str) -> Vec<String> {
        let texts: Vec<String> = self
            .sources
            .iter()
            .filter_map(|path| std::fs::read_to_string(path).ok())
            .collect();
        checked_paths(&texts.join("\n"), unit)
    }

    /// Parses the output of `systemctl show`, in which a property has a line for each of its commands or files.
    fn parse(text: &str) -> Needs {
        let properties = UnitProperties::parse(text.lines());
        let values = |name: &'static str| {
            properties
                .values(name)
                .iter()
                .map(String::as_str)
                .filter(|value| !value.is_empty())
        };

        // The programs. A command reads `{ path=/usr/sbin/nginx ; argv[]=... ; ignore_errors=no ; ... }`. One that may fail is not needed.
        let program = |command: &str| Some(command.strip_prefix("{ path=")?.split_once(" ; argv[]=")?.0.to_string());
        let preparations = values("ExecStartPre").filter(|command| command.contains(" ; ignore_errors=no ;"));
        let has_own_root = values("RootDirectory").chain(values("RootImage")).next().is_some();
        // The paths of a unit with its own root directory are not those of this machine.
        let programs = if has_own_root {
            Vec::new()
        } else {
            preparations.chain(values("ExecStart")).filter_map(program).collect()
        };

        // The environment files that must exist beforehand. An `ExecStartPre=` of the unit may write any of them, and another unit may
        // write one below /run.
        let is_lasting = |path: &&str| values("ExecStartPre").next().is_none() && !Path::new(path).starts_with("/run");
        let environment = values("EnvironmentFiles").filter_map(|file| file.strip_suffix(" (ignore_errors=no)"));

        // The directories, except those that systemd or a command of the unit creates, and those below /run, which a boot empties.
        let words = |name| values(name).flat_map(|value| value.split(' '));
        let is_created = |path: &Path| {
            let is_managed = MANAGED
                .iter()
                .flat_map(|(name, top)| words(name).map(|below| Path::new(top).join(below)))
                .any(|managed| managed.starts_with(path));
            let is_prepared = values("ExecStartPre").any(|command| command.contains(&*path.to_string_lossy()));
            is_managed || is_prepared || path.starts_with("/run") || path.starts_with("/var/run")
        };
        // An optional directory has a prefix such as `-`, so it does not begin with a slash.
        let directories = values("WorkingDirectory")
            .chain(words("ReadWritePaths"))
            .chain(words("ReadOnlyPaths"))
            .filter(|path| !has_own_root && path.starts_with('/') && !is_created(Path::new(path)));

        // The required units and the accounts. With `DynamicUser=`, systemd creates the accounts itself.
        let units = ["Requires", "Requisite", "BindsTo"].into_iter().flat_map(words);
        let has_dynamic_user = values("DynamicUser").any(|value| value == "yes");
        let account = |name| if has_dynamic_user { None } else { values(name).next() };
        Needs {
            programs,
            files: values("FragmentPath")
                .chain(environment.filter(is_lasting))
                .chain(directories)
                .map(String::from)
                .collect(),
            units: units
                .filter(|unit| matches!(unit.rsplit('.').next(), Some("service" | "socket")))
                .map(String::from)
                .collect(),
            sources: values("FragmentPath")
                .chain(words("DropInPaths"))
                .map(String::from)
                .collect(),
            user: account("User").map(String::from),
            group: account("Group").map(String::from),
        }
    }
}

fn checked_paths(text: &str, unit: &str) -> Vec<String> {
    // `main` for `postgresql@main.service`. It replaces `%i` and `%I` in the paths.
    let instance = unit
        .split_once('@')
        .and_then(|(_, rest)| Some(rest.rsplit_once('.')?.0))
        .unwrap_or_default();
    let mut paths = Vec::new();
    for kind in ["Assert", "Condition"] {
        let checks: Vec<_> = text
            .lines()
            .filter_map(|line| line.trim().strip_prefix(kind)?.split_once('='))
            .map(|(check, value)| (check.trim(), value.trim()))
            .collect();
        // An empty value removes all earlier checks of its kind.
        let in_force = checks.rsplit(|(_, value)| value.is_empty()).next().unwrap_or_default();
        paths.extend(
            in_force
                .iter()
                .filter(|(check, _)| PATH_CHECKS.contains(check))
                .map(|(_, value)| value.replace("%i", instance).replace("%I", &instance.replace('-', "/"))),
        );
    }
    // Negated checks, paths below /run, and paths with other specifiers or with escapes cannot be judged here.
    paths.retain(|path| path.starts_with('/') && !path.starts_with("/run/") && !path.contains(['%', '\\']));
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_of_paths_are_expanded() {
        let text = "AssertPathExists=/etc/pg/%I/conf\nConditionPathExists=/old\nConditionHost=\nConditionPathExists=!/stop\n\
                    ConditionPathExists=|/either\nConditionFileNotEmpty = /etc/%i\nConditionPathExists=/run/permit\nAssertPathExists=/a/%H";
        assert_eq!(
            checked_paths(text, "pg@15-main.service"),
            ["/etc/pg/15/main/conf", "/etc/15-main"]
        );
    }

    #[test]
    fn directories_that_systemd_creates_are_not_needed() {
        let needs = Needs::parse(
            "WorkingDirectory=/var/lib/db\nStateDirectory=db\nReadWritePaths=/srv/a -/srv/b /run/db\nRequires=a.service -.mount\n",
        );
        assert_eq!(
            (needs.files, needs.units),
            (vec!["/srv/a".into()], vec!["a.service".into()])
        );
    }

    #[test]
    fn optional_commands_and_files_are_not_needed() {
        let command = |key: &str, path: &str, ignores: &str| {
            format!("{key}={{ path={path} ; argv[]={path} -x ; ignore_errors={ignores} ; pid=0 }}\n")
        };
        let files = "EnvironmentFiles=/etc/a (ignore_errors=no)\nEnvironmentFiles=/etc/b (ignore_errors=yes)\nUser=db\nGroup=\n";
        let needs = Needs::parse(&(command("ExecStart", "/opt/my db", "yes") + files));
        assert_eq!(
            (needs.programs, needs.files),
            (vec!["/opt/my db".into()], vec!["/etc/a".into()])
        );
        assert_eq!((needs.user.as_deref(), needs.group), (Some("db"), None));

        let text =
            command("ExecStartPre", "/a", "no") + &command("ExecStartPre", "/b", "yes") + files + "DynamicUser=yes\n";
        let expected = Needs {
            programs: vec!["/a".into()],
            ..Needs::default()
        };
        assert_eq!(Needs::parse(&text), expected);
    }
}
