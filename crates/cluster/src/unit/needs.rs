//! What a unit needs on a machine in order to start.

use std::path::Path;

use super::{SystemctlError, systemctl};

const PROPERTIES: &str =
    "--property=FragmentPath,ExecStart,ExecStartPre,EnvironmentFiles,User,Group,DynamicUser,RootDirectory,RootImage";

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Needs {
    pub programs: Vec<String>,
    /// Its unit file, and its environment files.
    pub files: Vec<String>,
    pub user: Option<String>,
    pub group: Option<String>,
}

impl Needs {
    pub fn of(unit: &str) -> Result<Needs, SystemctlError> {
        systemctl(&["show", PROPERTIES, "--", unit]).map(|text| Needs::parse(&text))
    }

    /// A property has a line for each of its commands or files.
    fn parse(text: &str) -> Needs {
        let values = |name: &'static str| {
            let pairs = text.lines().filter_map(|line| line.split_once('='));
            pairs
                .filter(move |(key, value)| *key == name && !value.is_empty())
                .map(|(_, value)| value)
        };
        let program = |command: &str| Some(command.strip_prefix("{ path=")?.split_once(" ; argv[]=")?.0.to_string());
        let preparations = values("ExecStartPre").filter(|command| command.contains(" ; ignore_errors=no ;"));
        let has_own_root = values("RootDirectory").chain(values("RootImage")).next().is_some();
        let programs = preparations.chain(values("ExecStart")).filter(|_| !has_own_root);
        // An earlier command of the unit, or another unit, may write such a file.
        let is_lasting = |path: &&str| values("ExecStartPre").next().is_none() && !Path::new(path).starts_with("/run");
        let environment = values("EnvironmentFiles").filter_map(|file| file.strip_suffix(" (ignore_errors=no)"));
        let account = |name| {
            values(name)
                .next()
                .filter(|_| values("DynamicUser").all(|value| value != "yes"))
        };
        Needs {
            programs: programs.filter_map(program).collect(),
            files: values("FragmentPath")
                .chain(environment.filter(is_lasting))
                .map(String::from)
                .collect(),
            user: account("User").map(String::from),
            group: account("Group").map(String::from),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
