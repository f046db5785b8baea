//! What a member of the cluster needs on its own disks to be the master. Everything else is on the file system of the package `csync`.
//!
//! The member that runs the package lists what the site uses on that member's own disks, such as the program `age` or the account of an
//! administrator ([`needs`]). Each member then compares that list with what it has itself ([`shortfalls`]).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use dsau_base::digest::{hex, sha256};
use dsau_base::rcconf::{RcFile, UnknownLines};
use dsau_base::sys::{Paths, environment};
use dsau_cluster::configuration::Configuration;
use dsau_cluster::model::Node;
use dsau_master::{Master, secrets};
use dsau_transfer::keys::KeyStore;
use nix::unistd::{Group, User};
use serde::{Deserialize, Serialize};

use super::room::{self, Room};
use crate::names::{NameService, SystemNameService};
use crate::site::local;

const CRONTABS: [&str; 3] = [
    "/var/spool/cron/crontabs/root",
    "/var/spool/cron/tabs/root",
    "/var/spool/cron/root",
];
/// The control script of the package.
const SCRIPT: &str = "/etc/cmcluster/csync/csync";
/// The account that collects the logs.
const COLLECTOR: &str = "clogd";
/// The group that the example `viewers` of cf.main sets up, and its rule for sudo.
const VIEWERS: &str = "dsau-viewers";
const VIEWER_RULE: &str = "/etc/sudoers.d/dsau-viewers";

/// Something that a member must have, with the same value as the master. The two are compared by [`Item::value`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Item {
    /// The master's key.
    Key,
    /// The master's key is trusted for this address of a member, which calls from there when it is the master.
    Trust(IpAddr),
    /// The control script of the package.
    Script,
    /// cfservd is configured, and not masked.
    Server,
    RunningServer,
    /// cfexecd runs as a daemon, from a timer or from cron.
    Schedule,
    Program(String),
    /// The account of a user who has pushed.
    Account(String),
    /// This user is in the group [`VIEWERS`].
    Viewer(String),
    ViewerRule,
    /// The setting that puts the collected logs on the package's file system.
    LogDirectory,
    LogAccount,
}

/// A need that is met by an amount, and not by an equal value.
#[derive(Serialize, Deserialize)]
enum Amount {
    Room(Room),
}

/// Something that the site uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Need {
    /// An [`Item`] or an [`Amount`]. It is kept as JSON, so that a member with an older version can skip the kinds that it does not know.
    item: serde_json::Value,
    /// The item's value on the master: see [`Item::value`].
    value: String,
}

/// A need that a member does not meet.
#[derive(Debug, Serialize, Deserialize)]
pub struct Shortfall {
    pub what: String,
    pub hint: String,
    /// Whether clients would not be served if this member became the master.
    pub is_fatal: bool,
}

/// What the site uses of this node; nothing unless it runs the package.
pub fn needs(paths: &Paths) -> Vec<Need> {
    let Some(master) = Master::find(paths).ok().filter(Master::is_package) else {
        return Vec::new();
    };

    let pushes = master.recorded_pushes();
    let viewers = Group::from_name(VIEWERS)
        .ok()
        .flatten()
        .map_or_default(|group| group.mem);
    let users: BTreeSet<_> = pushes
        .iter()
        .map(|push| push.user.clone())
        .filter(|user| user != "root")
        .collect();

    let mut programs = Vec::new();
    if secrets::is_enabled(&master) {
        programs.push("age");
    }
    if master.has_downloads() {
        programs.extend(["curl", "git", "gzip", "xz", "zstd", "bzip2"]);
    }
    // A push has a commit if it was made from git.
    if pushes.iter().any(|push| !push.commit.is_empty()) {
        programs.extend(["git", "git-lfs", "git-crypt"]);
    }
    if !viewers.is_empty() || !users.is_empty() {
        programs.push("sudo");
    }

    let mut items = BTreeSet::from([
        Item::Key,
        Item::Script,
        Item::Server,
        Item::RunningServer,
        Item::Schedule,
        Item::ViewerRule,
        Item::LogDirectory,
    ]);
    if Item::LogDirectory.value(paths).is_some() {
        items.insert(Item::LogAccount);
    }
    items.extend(
        programs
            .into_iter()
            .map(String::from)
            .chain(alert_programs(paths))
            .map(Item::Program),
    );
    items.extend(member_addresses(paths).into_iter().map(Item::Trust));
    items.extend(users.into_iter().map(Item::Account));
    items.extend(viewers.into_iter().map(Item::Viewer));

    // An item that the master lacks itself is no need, unless it is essential.
    let need = |item: Item| {
        let value = match item.value(paths) {
            Some(value) => value,
            None if item.is_essential() => String::new(),
            None => return None,
        };
        Some(Need {
            value,
            item: serde_json::to_value(item).ok()?,
        })
    };
    let room = serde_json::to_value(Amount::Room(Room::used(paths)))
        .ok()
        .map(|item| Need {
            item,
            value: String::new(),
        });
    items.into_iter().filter_map(need).chain(room).collect()
}

/// The address of each member's name, if the cluster file has it. The members need not agree on the others.
fn member_addresses(paths: &Paths) -> Vec<IpAddr> {
    let nodes = Configuration::load(paths).map_or_default(|applied| applied.cluster.nodes);
    let addresses = |node: &Node| {
        let mut addresses = SystemNameService.addresses(&node.name);
        addresses.retain(|address| node.ips().contains(address));
        addresses
    };
    nodes.iter().flat_map(addresses).collect()
}

/// What this member, `node`, lacks.
pub fn shortfalls(paths: &Paths, node: &str, needs: &[Need]) -> Vec<Shortfall> {
    let unmet: BTreeMap<_, _> = needs
        .iter()
        .filter_map(|need| Some((Item::deserialize(&need.item).ok()?, &need.value)))
        .filter(|(item, value)| item.value(paths).as_ref() != Some(value))
        .collect();

    let shortages = needs
        .iter()
        .filter_map(|need| Amount::deserialize(&need.item).ok())
        .flat_map(|Amount::Room(master)| room::shortages(paths, master))
        .map(|what| Shortfall {
            what,
            hint: format!("make room on {node}; a takeover writes keys, access rules and reports there"),
            is_fatal: false,
        });

    let package_shortage = room::package_shortage(paths).map(|what| Shortfall {
        what,
        hint: "make room there; pushes, reports and collected logs need it on any node".into(),
        is_fatal: false,
    });
    unmet
        .keys()
        .map(|item| item.shortfall(node))
        .chain(shortages)
        .chain(package_shortage)
        .collect()
}

/// Whether cfservd is running on this member, and so should be reachable.
pub fn is_serving(paths: &Paths) -> bool {
    Item::RunningServer.value(paths).is_some()
}

/// The trimmed lines of a file, without empty lines and comments.
fn active_lines(file: &Path) -> Vec<String> {
    let text = fs::read(file).unwrap_or_default();
    String::from_utf8_lossy(&text)
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(String::from)
        .collect()
}

/// The programs that the policy names for sending alerts. The policy is searched as text, because loading it would run its commands.
fn alert_programs(paths: &Paths) -> Vec<String> {
    let commands = ["FleetAlertCommand", "FleetHeartbeatCommand"];
    // In `FleetAlertCommand = ( "/usr/bin/notify -q" )`, the program is the first word after the name. Mail needs sendmail.
    let program = |line: String| match commands.iter().find_map(|name| line.split_once(name)) {
        Some((_, rest)) => rest
            .split(|c: char| c.is_whitespace() || "=()\"'".contains(c))
            .find(|word| !word.is_empty())
            .map(String::from),
        None => line.contains("FleetAlertMail").then(|| "sendmail".into()),
    };
    paths
        .inputs()
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .map(|file| file.path())
        .filter(|file| file.extension().is_none_or(|extension| extension != "cfsaved"))
        .flat_map(|file| active_lines(&file))
        .filter_map(program)
        .collect()
}

fn setting(paths: &Paths, file: &str, name: &str) -> Option<String> {
    let settings = RcFile::load(&paths.at("/etc/rc.config.d").join(file), UnknownLines::Keep).ok()?;
    settings.get(name).map(|value| value.to_string())
}

impl Item {
    /// Whether a master cannot serve its clients without this item.
    fn is_essential(&self) -> bool {
        matches!(self, Item::Key | Item::Server) || *self == Item::Program("age".into())
    }

    /// The value of the item on this node: `None` if the node lacks it, and an empty string for an item that only has to exist.
    fn value(&self, paths: &Paths) -> Option<String> {
        let exists = match self {
            Item::Key => return Some(KeyStore::at(paths.ppkeys()).load_local().ok()?.public().pem()),
            Item::Trust(address) => {
                return Some(KeyStore::at(paths.ppkeys()).trusted(local::USER, *address).ok()??.pem());
            }
            Item::Script => return Some(hex(&sha256(active_lines(&paths.at(SCRIPT)).join("\n").as_bytes()))),
            Item::LogDirectory => {
                // The directory is on the package if its parent is the mount point that the control script names as `FS[0]`.
                let is_on_package = |dir: &String| {
                    let mount = Path::new(dir).parent().unwrap_or(Path::new(""));
                    active_lines(&paths.at(SCRIPT)).contains(&format!("FS[0]=\"{}\"", mount.display()))
                };
                return setting(paths, "clog", "CLOG_DIR").filter(is_on_package);
            }
            Item::LogAccount => User::from_name(COLLECTOR).is_ok_and(|user| user.is_some()),
            Item::Server => {
                // A unit is masked by an empty file or by a link to /dev/null, which has the length 0 too.
                let is_masked = |top: &&str| {
                    paths
                        .at(top)
                        .join("systemd/system/cfservd.service")
                        .metadata()
                        .is_ok_and(|unit| unit.len() == 0)
                };
                setting(paths, "cfservd", "CSYNC_CONFIGURED").as_deref() == Some("1")
                    && !["/etc", "/run"].iter().any(is_masked)
            }
            Item::RunningServer => local::daemon_pid(paths, "cfservd").is_some(),
            Item::Schedule => {
                local::daemon_pid(paths, "cfexecd").is_some()
                    || paths
                        .at("/etc/systemd/system/timers.target.wants/cfexecd.timer")
                        .exists()
                    || CRONTABS
                        .iter()
                        .flat_map(|file| active_lines(&paths.at(file)))
                        .any(|line| line.contains("cfexecd"))
            }
            Item::Program(name) => environment::PATH
                .iter()
                .filter_map(|dir| paths.at(dir).join(name).metadata().ok())
                .any(|file| file.is_file() && file.permissions().mode() & 0o100 != 0),
            Item::Account(name) => User::from_name(name).is_ok_and(|user| user.is_some()),
            Item::Viewer(name) => matches!(Group::from_name(VIEWERS), Ok(Some(group)) if group.mem.contains(name)),
            Item::ViewerRule => {
                paths.at(VIEWER_RULE).exists() && Group::from_name(VIEWERS).is_ok_and(|group| group.is_some())
            }
        };
        exists.then(String::new)
    }

    fn shortfall(&self, node: &str) -> Shortfall {
        let dispatch = format!("run 'csync_dispatcher MEMBER_ADDED: {node}' on the node that runs the package");
        let run = |command: &str| format!("run '{command}' on {node}");
        let (what, hint) = match self {
            Item::Key => (
                "it does not have the master's key".into(),
                format!(
                    "remove /var/opt/dsau/cfengine/ppkeys/localhost.* on {node} if it is a standby, and {dispatch}"
                ),
            ),
            Item::Trust(address) => (
                format!("it would refuse a master at {address}"),
                format!("the master corrects that within a minute after a node has joined; otherwise {dispatch}"),
            ),
            Item::Script => (format!("{SCRIPT} differs from the master's"), dispatch),
            Item::Server => (
                "cfservd is masked, or not configured to start".into(),
                run("systemctl unmask cfservd") + ", and set CSYNC_CONFIGURED=1 in its /etc/rc.config.d/cfservd",
            ),
            Item::RunningServer => ("cfservd is not running".into(), run("/sbin/init.d/cfservd start")),
            Item::Schedule => (
                "it has no scheduled runs, which also send the alerts".into(),
                format!("have cfexecd run on {node} as on the master"),
            ),
            Item::Program(name) => (
                format!("the program {name} is not installed"),
                format!("install it on {node}"),
            ),
            Item::Account(name) => (
                format!("the user {name}, who has pushed, does not exist"),
                format!(
                    "create that account on {node}, with its keys and its rule for sudo, or remove it from all nodes"
                ),
            ),
            Item::Viewer(name) => (
                format!("the user {name} is not in the group {VIEWERS}"),
                run(&format!("usermod -aG {VIEWERS} {name}")),
            ),
            Item::ViewerRule => (
                format!("the group {VIEWERS} or {VIEWER_RULE} is missing"),
                format!("push the example 'viewers' to {node}"),
            ),
            Item::LogAccount => (
                format!("the user {COLLECTOR}, who collects the logs, does not exist"),
                dispatch,
            ),
            Item::LogDirectory => (
                "CLOG_DIR in /etc/rc.config.d/clog differs from the master's".into(),
                dispatch,
            ),
        };
        Shortfall {
            what,
            hint,
            is_fatal: self.is_essential(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standby_needs_what_the_site_uses() {
        let top = tempfile::tempdir().unwrap();
        let paths = Paths::under(top.path());
        let write = |file: &str, text: &str| local::write(&paths.at(file), text.as_bytes(), 0o755).unwrap();
        local::ensure_own_key(&KeyStore::at(paths.ppkeys()), &[]).unwrap();
        write("/csync/dsau/cfengine_master/inputs/cfagent.conf", "");
        write("/csync/dsau/records/age-identity", "");
        write("/csync/dsau/records/downloads/a", "");
        write(
            "/var/opt/dsau/cfengine/inputs/cf.main",
            "# FleetAlertMail = ( a )\nFleetAlertCommand = ( \"notify -x\" )",
        );
        std::os::unix::fs::symlink(paths.at("/csync/dsau/cfengine_master"), paths.master()).unwrap();

        // Each file, and whether its loss is fatal.
        let files = [
            (SCRIPT, "FS[0]=\"/csync\"", Some(false)),
            ("/etc/rc.config.d/cfservd", "CSYNC_CONFIGURED=1", Some(true)),
            ("/etc/rc.config.d/clog", "CLOG_DIR=/csync/clog", Some(false)),
            (CRONTABS[0], "0 * * * * cfexecd -F", Some(false)),
            ("/usr/bin/age", "", Some(true)),
            ("/usr/bin/curl", "", Some(false)),
            ("/usr/bin/notify", "", Some(false)),
            ("/usr/bin/git-lfs", "", None),
            ("/usr/sbin/sendmail", "", None),
        ];
        files.iter().for_each(|(file, text, _)| write(file, text));

        let needs = needs(&paths);
        for (file, text, expected) in files {
            fs::remove_file(paths.at(file)).unwrap();
            assert_eq!(
                shortfalls(&paths, "n2", &needs).first().map(|it| it.is_fatal),
                expected,
                "{file}"
            );
            write(file, text);
        }

        fs::remove_dir_all(paths.ppkeys()).unwrap();
        local::ensure_own_key(&KeyStore::at(paths.ppkeys()), &[]).unwrap();
        write("/etc/systemd/system/cfservd.service", "");
        assert_eq!(
            shortfalls(&paths, "n2", &needs).iter().filter(|it| it.is_fatal).count(),
            2
        );
    }
}
