//! The hosts m, n2 and n3 of a [`WizardSite`] as a cluster. Its state is in files, and shell scripts stand in for the cm commands, so that a
//! wizard that is killed leaves what a real one leaves.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use dsau::cluster::applied::Applied;
use dsau::cluster::engine::{EngineError, EngineNode, EngineState, Resource};
use dsau::setup::remote::{RemoteError, ScriptCall, ScriptOutput};
use dsau::sys::Paths;
use dsau::wizard::{ClusterHost, PushFailure, WizardError};
use ipnetwork::IpNetwork;

use crate::wizard::WizardSite;

pub const MEMBERS: [&str; 3] = ["m", "n2", "n3"];

/// The answers to the questions about the package.
pub const PACKAGE: &str = "\n\n\n\n\n\n10.0.0.100\n\n";

/// All cm commands, by the name they are called by.
const COMMANDS: &str = r#"#!/bin/sh
set -eu
top=$(cd "$DSAU_ROOT/.." && pwd)
c=$top/.cluster
tool=${0##*/}
echo "$tool $*" >>"$c/called"
[ ! -e "$c/fails-$tool" ] || { echo "$tool: no way" >&2; exit 1; }
owner=$(cat "$c/owner")
configure() { for node in m n2 n3; do cp "$c/$1" "$top/$node/etc/cmcluster/cmclconfig"; done; }
start() {
    [ -x "$top/$1/etc/cmcluster/csync/csync" ] || { echo "$tool: $1 has no control script" >&2; exit 1; }
    [ -d "$c/shared/dsau/cfengine_master/inputs" ] || { echo "$tool: nothing to serve" >&2; exit 1; }
    rmdir "$top/$1/csync" 2>/dev/null || :
    ln -sfn ../.cluster/shared "$top/$1/csync"
    master=$top/$1/var/opt/dsau/cfengine_master
    if [ ! -L "$master" ] && [ -d "$master" ]; then
        [ ! -e "$master.standalone" ] || mv "$master.standalone" "$master.standalone.$$"
        mv "$master" "$master.standalone"
    fi
    ln -sfn ../../../csync/dsau/cfengine_master "$master"
    echo "$1" >"$c/owner"
}
case $tool in
cmapplyconf) configure with ;;
cmdeleteconf) [ -z "$owner" ] || { echo "$tool: csync runs" >&2; exit 1; }; configure without ;;
cmrunpkg) start "$2" ;;
cmmodpkg) [ -n "$owner" ] || for node in m n2 n3; do [ -e "$c/down/$node" ] || { start "$node"; break; }; done ;;
cmhaltpkg)
    [ -n "$owner" ] || { echo "$tool: csync is halted" >&2; exit 1; }
    rm -f "$top/$owner/var/opt/dsau/cfengine_master" "$top/$owner/csync"
    mkdir "$top/$owner/csync"
    : >"$c/owner"
    ;;
esac
"#;

impl WizardSite {
    /// The clients c1 and c2, and a running cluster without packages.
    pub fn with_cluster() -> WizardSite {
        let site = WizardSite::new(&["m", "n2", "n3", "c1", "c2"]);
        let cluster = site.cluster_dir();
        for dir in ["bin", "shared", "down"] {
            fs::create_dir_all(cluster.join(dir)).unwrap();
        }
        fs::write(cluster.join("owner"), "").unwrap();
        let mut text = "CLUSTER_NAME c\n".to_string();
        for (name, number) in MEMBERS.iter().zip([1, 6, 7]) {
            text += &format!("NODE_NAME {name}\n  NETWORK_INTERFACE eth0\n    HEARTBEAT_IP 10.0.0.{number}\n");
        }
        let mut applied = Applied {
            cluster: text,
            ..Applied::default()
        };
        fs::write(cluster.join("without"), applied.to_bytes()).unwrap();
        let templates = crate::project().join("share/templates/serviceguard");
        let package = templates.join("csync.conf.template");
        let package = fs::read_to_string(package)
            .unwrap()
            .replace("<%SG_PKG_SUBNET%>", "10.0.0.0/24");
        applied.packages.insert("csync".to_string(), package);
        fs::write(cluster.join("with"), applied.to_bytes()).unwrap();
        for tool in ["vgs", "lvs", "findmnt"] {
            site.program(
                ".cluster",
                &format!("bin/{tool}"),
                "#!/bin/sh\ncase $* in *wrong*) exit 5 ;; esac\n",
            );
        }
        site.program(".cluster", "bin/lvm", "#!/bin/sh\necho '  system ID: m'\n");
        site.program(".cluster", "bin/mountpoint", "#!/bin/sh\nexit 1\n");
        for member in MEMBERS {
            let root = site.root(member);
            fs::create_dir_all(root.join("etc/cmcluster")).unwrap();
            fs::copy(cluster.join("without"), root.join("etc/cmcluster/cmclconfig")).unwrap();
            fs::create_dir_all(root.join("opt/dsau/share/serviceguard")).unwrap();
            symlink(&templates, root.join("opt/dsau/share/serviceguard/templates")).unwrap();
            for tool in ["cmapplyconf", "cmdeleteconf", "cmrunpkg", "cmhaltpkg", "cmmodpkg"] {
                site.program(member, &format!("opt/dsau/sbin/{tool}"), COMMANDS);
            }
        }
        site
    }

    fn cluster_dir(&self) -> PathBuf {
        self.root(".cluster")
    }

    pub fn is_member(&self, host: &str) -> bool {
        self.cluster_dir().exists() && MEMBERS.contains(&host)
    }

    /// Where scripts look for programs.
    pub fn tool_path(&self) -> String {
        let path = std::env::var("PATH").unwrap();
        format!("{}:{path}", self.cluster_dir().join("bin").display())
    }

    /// The member that runs the package, or nothing.
    pub fn owner(&self) -> String {
        let owner = fs::read_to_string(self.cluster_dir().join("owner"));
        owner.unwrap_or_default().trim().to_string()
    }

    /// The address of the package, if it is on this host.
    pub fn package_address(&self) -> Option<IpAddr> {
        let script = fs::read_to_string(self.root(&self.here).join("etc/cmcluster/csync/csync")).ok()?;
        let line = script.lines().find_map(|line| line.strip_prefix("IP[0]="))?;
        (self.owner() == self.here).then(|| line.trim_matches('"').parse().unwrap())
    }

    /// Types a cm command.
    pub fn cm(&self, command: &str) {
        let mut words = command.split(' ');
        let tool = self.root(&self.here).join("opt/dsau/sbin").join(words.next().unwrap());
        let ran = Command::new(tool)
            .args(words)
            .env("DSAU_ROOT", self.root(&self.here))
            .output()
            .unwrap();
        assert!(ran.status.success(), "{command}: {ran:?}");
    }

    /// Cuts the power of a member. The package moves to the first one that is up.
    pub fn power_cut(&self, member: &str) {
        let (root, cluster) = (self.root(member), self.cluster_dir());
        self.signal(member, crate::Signal::SIGKILL);
        fs::write(cluster.join("down").join(member), "").unwrap();
        self.dead.lock().unwrap().insert(member.to_string());
        // Nothing is mounted any more. The link to the master's files stays.
        if fs::remove_file(root.join("csync")).is_ok() {
            fs::create_dir(root.join("csync")).unwrap();
        }
        if self.owner() != member {
            return;
        }
        fs::write(cluster.join("owner"), "").unwrap();
        let next = MEMBERS.iter().find(|other| **other != member).unwrap();
        let start = Command::new(self.root(next).join("opt/dsau/sbin/cmrunpkg"))
            .args(["-n", next, "csync"])
            .env("DSAU_ROOT", self.root(next))
            .output()
            .unwrap();
        assert!(start.status.success(), "{start:?}");
    }

    /// Starts a member again.
    pub fn boot(&self, member: &str) {
        fs::remove_file(self.cluster_dir().join("down").join(member)).unwrap();
        self.dead.lock().unwrap().remove(member);
        let service = Command::new(self.root(member).join("sbin/init.d/cfservd"))
            .arg("start")
            .env("DSAU_ROOT", self.root(member))
            .output();
        // Status 2: it is not to start at boot.
        assert!(matches!(service.unwrap().status.code(), Some(0 | 2)));
    }
}

impl ClusterHost for WizardSite {
    /// No cfservd listens here; tests/lab/install.rs has real pushes.
    fn try_push(&self, _: &Paths, _: &[String]) -> BTreeMap<String, PushFailure> {
        BTreeMap::new()
    }

    fn state(&self) -> Result<EngineState, EngineError> {
        if !self.cluster_dir().exists() {
            return Err(EngineError::NotRunning);
        }
        let node = |name: &str| EngineNode {
            name: name.to_string(),
            online: !self.cluster_dir().join("down").join(name).exists(),
            ..EngineNode::default()
        };
        let owner = self.owner();
        let package = Resource {
            id: "csync".to_string(),
            nodes: Some(owner).into_iter().filter(|owner| !owner.is_empty()).collect(),
            ..Resource::default()
        };
        Ok(EngineState {
            nodes: MEMBERS.map(node).into(),
            resources: vec![package],
            ..EngineState::default()
        })
    }

    fn network_with(&self, address: IpAddr) -> Option<IpNetwork> {
        let network: IpNetwork = "10.0.0.0/24".parse().unwrap();
        network.contains(address).then_some(network)
    }

    fn owner_of(&self, address: IpAddr) -> Option<String> {
        (address == IpAddr::from([10, 0, 0, 2])).then(|| "another host".to_string())
    }

    fn storage(&self, paths: &Paths, program: &str, args: &[&str]) -> Result<(), WizardError> {
        self.event();
        let point = paths.at("/csync");
        let refused = |why: &str| WizardError::Program {
            program: program.into(),
            why: why.to_string(),
        };
        match program {
            "mount" if args.contains(&"xfs") => return Err(refused("wrong fs type")),
            "mount" if point.is_symlink() => return Err(refused("already mounted")),
            "umount" if !point.is_symlink() => return Err(refused("not mounted")),
            "mount" => {
                fs::remove_dir(&point).unwrap();
                symlink("../.cluster/shared", &point).unwrap();
            }
            "umount" => {
                fs::remove_file(&point).unwrap();
                fs::create_dir(&point).unwrap();
            }
            _ => {}
        }
        Ok(())
    }

    fn script(&self, _: &Paths, call: &ScriptCall) -> Result<ScriptOutput, RemoteError> {
        self.event();
        self.script_on(&self.here, call)
    }
}
