//! Whether this node could run a package. Nothing is started, mounted or written.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use nix::unistd::{Group, User};
use serde::{Deserialize, Serialize};

use super::disks::{self, Name, Source, StorageNames};
use super::validate::is_on_own_storage;
use super::{address, holdings, script, settings, tool};
use crate::files;
use crate::model::{FileSystem, PackageConfig, PackageType, Part, ServiceCommand};
use crate::unit::{Needs, SystemctlError, Unit};
use dsau_base::sys::{PROVISIONAL, Paths};

const VALIDATE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a push of cfrun(8) may leave provisional files on a standby node before they count as a problem.
const PUSH_TIME: Duration = Duration::from_secs(20);
/// The most owners that are compared between nodes. A file system of home directories has many more.
const MAX_OWNERS: usize = 8;
/// The most entries of a mount point whose owners are read.
const MAX_ENTRIES: usize = 1000;
/// clogd(8) gives its files to these accounts at each start, whatever their IDs.
const LOG_ACCOUNTS: [&str; 2] = ["user clogd", "group clogd"];
/// The depth to which symbolic links are followed.
const MAX_LINKS: usize = 8;
/// The longest problem in characters.
const MAX_PROBLEM: usize = 400;

/// What one node has found for one package.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inspection {
    /// What keeps the package from running here, a sentence for each.
    pub problems: Vec<String>,
    /// What must be equal on all nodes, such as `the ID of user postgres`.
    pub values: BTreeMap<String, String>,
    /// Where the package runs: the accounts that own its data, such as `user postgres`.
    pub owners: BTreeSet<String>,
}

/// Inspects this node for a package. `accounts` own the data of the package, as the node that runs it has found.
pub fn inspect(paths: &Paths, config: &PackageConfig, node: &str, accounts: &BTreeSet<String>) -> Inspection {
    let mut inspector = Inspector {
        paths,
        config,
        parts: config.parts(Some(node)),
        accounts: accounts.clone(),
        found: Inspection::default(),
    };
    let has_storage = inspector.storage();
    inspector.programs();
    inspector.validator();
    inspector.provisional_files();

    // Without shared files, the numbers of the accounts do not matter.
    if has_storage && config.kind == PackageType::Failover {
        inspector.identities();
    }
    inspector.found
}

struct Inspector<'a> {
    paths: &'a Paths,
    config: &'a PackageConfig,
    parts: Vec<Part>,
    accounts: BTreeSet<String>,
    found: Inspection,
}

impl Inspector<'_> {
    fn problem(&mut self, text: impl ToString) {
        let text: String = dsau_base::log::clean(&text.to_string())
            .chars()
            .take(MAX_PROBLEM)
            .collect();
        if !self.found.problems.contains(&text) {
            self.found.problems.push(text);
        }
    }

    /// Checks the storage of the package, and returns whether it has any.
    fn storage(&mut self) -> bool {
        let config = self.config;
        let names = match Source::of(config) {
            Source::Names(names) => names,
            Source::Script { package, path } => StorageNames::of_script(&package, &path),
        };
        // A device may appear only when the start activates a volume group or runs a script.
        let may_appear_later = names.names.iter().any(|name| matches!(name, Name::Group(_)))
            || self.parts.iter().any(|part| part.module() == "sg/external_pre");
        let automatic = holdings::automatic(self.paths);
        let file_systems: Vec<_> = config
            .modules
            .iter()
            .flat_map(|modules| &modules.file_systems)
            .collect();

        for fs in file_systems
            .iter()
            .filter(|fs| fs.is_disk() && automatic.contains(&fs.directory))
        {
            let point = &fs.directory;
            self.problem(format!(
                "/etc/fstab lists the mount point {point}, which only the package may use; remove that line"
            ));
        }

        for name in &names.names {
            if matches!(name, Name::Device(device) if !may_appear_later && is_missing_disk(device)) {
                self.problem(format!("{name} does not exist"));
            }
        }

        let has_storage = !names.names.is_empty() || !file_systems.is_empty();
        for storage in disks::resolve(self.paths, &[Source::Names(names)]) {
            for what in storage.missing {
                self.problem(what);
            }
            for (name, volume) in storage.volumes {
                if config.kind == PackageType::Failover
                    && let Some(uuid) = volume.identity.content
                    && !uuid.is_empty()
                {
                    self.found.values.insert(format!("the UUID on {name}"), uuid);
                }
            }
        }
        has_storage
    }

    fn programs(&mut self) {
        let config = self.config;
        if !config.is_modular() {
            self.program(&config.run_script);
            self.program(&config.halt_script);
        }
        for part in self.parts.clone() {
            match part {
                Part::Script { path, .. } => self.program(&path),
                Part::Address { subnet, .. } => {
                    if let Err(error) = address::interface_of(&subnet) {
                        self.problem(error);
                    }
                }
                Part::Service { name, command, .. } => match command {
                    ServiceCommand::Line(line) => self.command_line(&line),
                    ServiceCommand::Health(check) => self.command_line(&check.command),
                    ServiceCommand::Unit => self.unit(&name).unwrap_or_else(|error| self.problem(error)),
                },
                Part::VolumeGroup(_) | Part::FileSystem(_) => {}
            }
        }
    }

    /// Whether a path that is missing here may appear when the package starts, because it lies on storage that the start mounts. Its
    /// absence is then no problem. `links` counts the symbolic links that have been followed so far.
    fn comes_with_start(&self, path: &Path, links: usize) -> bool {
        // The path may be on a file system of this package, or of one that it depends on.
        let needed: Vec<_> = self
            .config
            .dependencies
            .iter()
            .filter(|dependency| dependency.up)
            .filter_map(|dependency| settings::package(self.paths, &dependency.package))
            .collect();

        if needed
            .iter()
            .chain([self.config])
            .any(|config| is_on_own_storage(config, path))
        {
            return true;
        }

        // What a script mounts is not known, so any missing or empty directory may be one of its mount points.
        let has_scripts = |config: &PackageConfig| {
            !config.is_modular()
                || config
                    .parts(None)
                    .iter()
                    .any(|part| matches!(part, Part::Script { .. }))
        };
        // The scripts of this package and of those that it needs may mount something. If this package is a legacy one, its own script is
        // not counted: that script is the very program being checked, and must exist before the start.
        let may_mount = (self.config.is_modular() && has_scripts(self.config)) || needed.iter().any(has_scripts);
        // The external scripts of this package must also exist before the start, so they are reported even in an empty directory.
        let is_script = self
            .parts
            .iter()
            .any(|part| matches!(part, Part::Script { path: own, .. } if own == path));
        if may_mount && !is_script && path.parent().is_some_and(is_bare) {
            return true;
        }

        // The path may lead to such a place through a symbolic link.
        let follow_link = |link: &Path| {
            let target = link.parent().unwrap_or(link).join(link.read_link().ok()?);
            Some(target.join(path.strip_prefix(link).ok()?))
        };
        links < MAX_LINKS
            && path
                .ancestors()
                .find_map(follow_link)
                .is_some_and(|resolved| self.comes_with_start(&resolved, links + 1))
    }

    fn program(&mut self, program: &Path) {
        if program.is_absolute() {
            if let Err(why) = script::check(program)
                && !self.comes_with_start(program, 0)
            {
                self.problem(why);
            }
        } else if let Some(name) = program.to_str().filter(|name| !name.contains('/'))
            && tool::run(&["/bin/sh", "-c", r#"command -v "$1""#, "sh", name]).is_err()
        {
            self.problem(format!("the program {name} is not installed"));
        }
    }

    /// Checks the program with which a line for the shell begins, if the shell takes that word as it is.
    fn command_line(&mut self, line: &str) {
        let line = files::expand(line, &self.config.name);
        let word = line.split_whitespace().find(|word| *word != "exec").unwrap_or_default();
        let is_plain = |c: char| c.is_alphanumeric() || "/._+-@".contains(c);
        if word.starts_with(|c: char| c != '-') && word.chars().all(is_plain) {
            self.program(word.as_ref());
        }
    }

    /// Checks that a unit and its members have the programs, units, files and accounts that they need.
    fn unit(&mut self, name: &str) -> Result<(), SystemctlError> {
        let unit = Unit::show(name)?;
        if !unit.is_loaded() {
            self.problem(format!("the unit {name} is not installed, or is masked"));
            return Ok(());
        }

        let main = unit.id();
        for unit in unit.members()?.iter().chain([&unit]) {
            let needs = Needs::of(unit.id())?;
            let id = unit.id();
            for program in &needs.programs {
                self.program(program.as_ref());
            }
            // A unit may be a wrapper that only starts other units, its members. It need not start all of them, so the paths in the
            // conditions of a unit are checked only for the main unit.
            let condition_paths = if id == main {
                needs.checked_paths(id)
            } else {
                Vec::new()
            };

            for other in &needs.units {
                if !Unit::show(other)?.is_loaded() {
                    self.problem(format!(
                        "the unit {id} requires {other}, which is not installed, or is masked"
                    ));
                }
            }
            for file in needs.files.iter().chain(&condition_paths).map(Path::new) {
                if !file.exists() && !self.comes_with_start(file, 0) {
                    self.problem(format!("the unit {id} needs {}, which does not exist", file.display()));
                }
            }

            for (kind, name) in [("user", needs.user), ("group", needs.group)] {
                // A numeric ID needs no account.
                let Some(name) = name.filter(|name| name.parse::<u32>().is_err()) else {
                    continue;
                };
                let account = format!("{kind} {name}");
                if numbers(&account).is_empty() {
                    self.problem(format!("the {account} of the unit {id} does not exist"));
                } else {
                    self.accounts.insert(account);
                }
            }
        }
        Ok(())
    }

    fn validator(&mut self) {
        let Some(line) = self.config.validator() else { return };
        let line = files::expand(line, &self.config.name);
        if let Err(why) = tool::run_within(VALIDATE_TIMEOUT, &["/bin/sh", "-c", &line]) {
            self.problem(format!("validate_cmd failed: {}", why.last_lines()));
        }
    }

    /// Reports changed files that the node that runs the package has not tried (see cfservices(5)). During a push, every standby
    /// node has such files for a moment.
    fn provisional_files(&mut self) {
        let services = fs::read_dir(self.paths.state().join("services"))
            .into_iter()
            .flatten()
            .flatten();
        for service in services {
            let mark = service.path().join(PROVISIONAL);
            let age = mark
                .metadata()
                .ok()
                .and_then(|meta| meta.modified().ok()?.elapsed().ok());
            // The mark holds the name of the package. Without a mark, `age` is `None`, which is less than any `Some`.
            if age > Some(PUSH_TIME) && fs::read_to_string(mark).is_ok_and(|package| package == *self.config.name) {
                let name = service.file_name().to_string_lossy().into_owned();
                self.problem(format!(
                    "it has a change of {name} that the owner has not tried; push to all nodes"
                ));
            }
        }
    }

    /// Records the IDs of the accounts that own or use the data of the package, so that they can be compared between nodes.
    fn identities(&mut self) {
        let points = holdings(self.paths, &self.config.name).mount_points;
        self.found.owners = points
            .iter()
            .flat_map(|point| owners_of(point))
            .take(MAX_OWNERS)
            .collect();

        let mut accounts = &self.accounts | &self.found.owners;
        accounts.retain(|account| !LOG_ACCOUNTS.contains(&account.as_str()));
        for account in accounts {
            let numbers = numbers(&account);
            if numbers.is_empty() {
                self.problem(format!("the {account}, which owns its data, does not exist"));
            }
            self.found.values.extend(numbers);
        }
    }
}

/// Whether a directory is missing or empty, as one on a file system that is not mounted.
fn is_bare(directory: &Path) -> bool {
    !directory.read_dir().is_ok_and(|mut entries| entries.next().is_some())
}

fn is_missing_disk(name: &str) -> bool {
    let disk = FileSystem {
        name: name.to_string(),
        ..FileSystem::default()
    };
    let exists = || {
        if name.starts_with('/') {
            Path::new(name).exists()
        } else {
            tool::run(&["findfs", name]).is_ok()
        }
    };
    disk.is_disk() && !exists()
}

/// The IDs of an account such as `user postgres` or `group adm`, as pairs like (`the ID of user postgres`, `105`). Empty if the account
/// does not exist.
fn numbers(account: &str) -> Vec<(String, String)> {
    let described = |what: &str, id: u32| (format!("the {what} of {account}"), id.to_string());
    let numbers = match account.split_once(' ') {
        Some(("user", name)) => User::from_name(name).ok().flatten().map(|user| {
            vec![
                described("ID", user.uid.as_raw()),
                described("group ID", user.gid.as_raw()),
            ]
        }),
        Some((_, name)) => Group::from_name(name)
            .ok()
            .flatten()
            .map(|group| vec![described("ID", group.gid.as_raw())]),
        None => None,
    };
    numbers.unwrap_or_default()
}

/// The accounts other than root that own a mount point, or else the directories in it.
fn owners_of(point: &Path) -> BTreeSet<String> {
    let accounts = |meta: fs::Metadata| {
        let mut accounts = Vec::new();
        if meta.uid() != 0
            && let Ok(Some(user)) = User::from_uid(meta.uid().into())
        {
            accounts.push(format!("user {}", user.name));
        }
        if meta.gid() != 0
            && let Ok(Some(group)) = Group::from_gid(meta.gid().into())
        {
            accounts.push(format!("group {}", group.name));
        }
        accounts
    };
    let own: BTreeSet<_> = point.metadata().into_iter().flat_map(accounts).collect();
    if !own.is_empty() {
        return own;
    }

    point
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .take(MAX_ENTRIES)
        .filter_map(|entry| entry.metadata().ok().filter(fs::Metadata::is_dir))
        .flat_map(accounts)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(lines: &str) -> Vec<String> {
        let root = tempfile::tempdir().unwrap();
        let top = root.path().to_str().unwrap();
        std::os::unix::fs::symlink(format!("{top}/data/bin"), root.path().join("link")).unwrap();
        let text = format!("package_name p\nnode_name *\n{}", lines.replace("TOP", top));
        let config = files::read_package("p", text.as_bytes()).unwrap().config;
        inspect(
            &Paths::under(root.path()),
            &config,
            "n1",
            &["user clogd".into(), "user nosuch".into()].into(),
        )
        .problems
    }

    #[test]
    fn missing_programs_are_found_however_they_are_named() {
        let service = |keyword: &str, line: &str| problems(&format!("service_name s\n{keyword} \"{line}\"\n"));
        for line in ["/no/such -x", "exec /no/such", "no-such-program --ping"] {
            for keyword in ["service_cmd", "service_health_cmd"] {
                assert_eq!(service(keyword, line).len(), 1, "{keyword} {line}");
            }
        }

        for line in [
            "sleep 1",
            "cd /x && ./run",
            "A=1 /no/such",
            "$HOME/run",
            "while :; do :; done",
        ] {
            assert_eq!(service("service_cmd", line), [""; 0], "{line}");
        }
    }

    #[test]
    fn program_on_the_storage_of_the_package_may_be_missing() {
        for program in ["TOP/data/bin/run", "TOP/link/run"] {
            let lines = format!("fs_name tmpfs\nfs_directory TOP/data\nservice_name s\nservice_cmd {program}\n");
            assert_eq!(
                problems(&lines),
                ["the user nosuch, which owns its data, does not exist"]
            );
        }
    }

    #[test]
    fn all_problems_are_listed() {
        let found =
            problems("fs_name /dev/nosuch\nfs_directory /srv/a\nvalidate_cmd \"echo fine; echo bad line 3; false\"\n");
        assert_eq!(
            found[..2],
            [
                "the device /dev/nosuch does not exist",
                "validate_cmd failed: fine; bad line 3"
            ]
        );
    }
}
