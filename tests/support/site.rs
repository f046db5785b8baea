//! The site of the tool tests: a master and its clients on loopback, each with a root directory and a real `cfservd`. The agents of the
//! clients are scripts, so a test asks the server what a client would get.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use assert_cmd::Command;
use assert_cmd::assert::Assert;
use dsau::fsx::{Entry, Source, SourceError};
use dsau::master::{self, staging};
use dsau::sync::Remote;

use crate::server::{Host, Master, SERVER, all};

/// Logs its calls, and runs the file `hook` beside it.
pub const AGENT: &str = "#!/bin/sh\ncd \"${0%/*}\"\necho \"$*\" >>calls\n[ ! -e hook ] || . ./hook\n";
/// The golden file that every site has.
pub const MOTD: &str = "master_files/all/motd";
pub const STRICT: &str = "control: StrictSite = ( on )\n";

pub struct Site {
    pub server: Master,
    /// At 127.0.0.2 and the following addresses.
    pub clients: Vec<Master>,
}

impl Site {
    /// A master without staging. `settings` are added to the `control:` section of its cfservd.
    pub fn live(clients: usize, settings: &str) -> Site {
        let host = Host::new(SERVER);
        let user = crate::user().name;
        let clients: Vec<Master> = (0..clients)
            .map(|number| start_client(&host, &format!("127.0.0.{}", number + 2), &user, AGENT))
            .collect();
        let policy = format!("control:\n AllowMultipleConnectionsFrom = ( 127. )\n {settings}\nadmit:\n $ROOT 127.\n");
        let site = Site {
            server: Master::start(host, &policy),
            clients,
        };

        let hosts: String = site
            .clients
            .iter()
            .map(|client| format!("{}:{}\n", client.host.address, client.port))
            .collect();
        site.write("inputs/cfrun.hosts", &hosts);
        site.write(
            "inputs/cfagent.conf",
            "classes: web = ( IPRange(127.0.0.2) )\n crond = ( FileExists(/etc/crontab) )\n",
        );
        site.write(MOTD, "one");
        site
    }

    /// A master with staging.
    pub fn staged(clients: usize) -> Site {
        let site = Site::live(clients, "");
        staging::enable(&site.master()).unwrap();
        site
    }

    /// A strict site with this policy.
    pub fn strict(clients: usize, policy: &str) -> Site {
        let site = Site::live(clients, "");
        site.write("inputs/cfagent.conf", &format!("{STRICT}{policy}"));
        staging::enable(&site.master()).unwrap();
        site
    }

    pub fn master(&self) -> master::Master {
        master::Master::find(&self.server.host.paths()).unwrap()
    }

    /// A path in the working tree of the master.
    pub fn path(&self, path: &str) -> PathBuf {
        self.server.host.paths().master().join(path)
    }

    /// Writes a file of the working tree.
    pub fn write(&self, path: &str, text: &str) {
        self.server
            .host
            .write(&format!("var/opt/dsau/cfengine_master/{path}"), text);
    }

    pub fn chmod(&self, path: &str, mode: u32) {
        fs::set_permissions(self.path(path), fs::Permissions::from_mode(mode)).unwrap();
    }

    pub fn command(&self, args: &[&str]) -> std::process::Command {
        let mut command = std::process::Command::new(assert_cmd::cargo::cargo_bin!("cfrun"));
        command
            .env("DSAU_ROOT", self.server.host.root.path())
            .env_remove("CFINPUTS")
            .args(args);
        command
    }

    pub fn cfrun(&self, args: &[&str]) -> Assert {
        Command::from_std(self.command(args)).assert()
    }

    pub fn connect(&self, client: usize) -> Remote {
        self.server.connect(&self.clients[client].host).unwrap()
    }

    /// What a client is served for a path of the working tree.
    pub fn get(&self, client: usize, path: &str) -> Result<String, SourceError> {
        read(&mut self.connect(client), &self.path(path))
    }

    /// The message of the day of each client.
    pub fn motds(&self) -> Vec<String> {
        (0..self.clients.len())
            .map(|client| self.get(client, MOTD).unwrap())
            .collect()
    }

    /// Gives the agent of a client a script to run.
    pub fn hook(&self, client: usize, script: &str) {
        self.clients[client].host.write("bin/hook", script);
    }

    /// The arguments of the agent's runs.
    pub fn calls(&self, client: usize) -> Vec<String> {
        let calls = fs::read_to_string(self.clients[client].host.root.path().join("bin/calls")).unwrap_or_default();
        calls
            .lines()
            .map(|line| line.split("--withdraw=").next().unwrap())
            .map(|line| line.trim_start_matches("--no-splay --inform").trim().into())
            .collect()
    }

    /// Starts cfrun, and returns while the agent of a client waits. [`Site::release`] lets it go on.
    pub fn hold(&self, client: usize, args: &[&str]) -> std::process::Child {
        self.hook(client, "touch held; while [ -e hook ]; do sleep 0.05; done");
        let child = self.command(args).stdout(std::process::Stdio::null()).spawn().unwrap();
        crate::wait_for("the agent", || {
            self.clients[client].host.root.path().join("bin/held").exists()
        });
        child
    }

    pub fn release(&self, client: usize) {
        fs::remove_file(self.clients[client].host.root.path().join("bin/hook")).unwrap();
    }

    /// Pushes from a checkout.
    pub fn deploy(&self, dir: &Path, args: &[&str]) -> Assert {
        self.cfrun(&[&["--from", dir.to_str().unwrap()], args].concat())
    }

    pub fn history(&self, args: &[&str]) -> String {
        let output = self.cfrun(&[&["--history"], args].concat()).success();
        String::from_utf8(output.get_output().stdout.clone()).unwrap()
    }

    /// Pushes a new message of the day.
    pub fn push(&self, motd: &str, args: &[&str]) {
        self.write(MOTD, motd);
        self.cfrun(args).success();
    }

    /// Rolls back, and returns the new [`Site::state`].
    pub fn roll_back(&self, args: &[&str]) -> String {
        self.cfrun(&[args, &["--rollback"]].concat()).success();
        self.state()
    }

    /// The message of the day of each client, then that of the working tree.
    pub fn state(&self) -> String {
        format!(
            "{} / {}",
            self.motds().join(" "),
            fs::read_to_string(self.path(MOTD)).unwrap()
        )
    }

    /// Every file of the master's tree and records, except locks.
    pub fn files(&self) -> String {
        let list = "find \"$@\" -type f ! -name '*lock' -exec sha256sum {} + | sort";
        let output = std::process::Command::new("sh")
            .args(["-c", list, "sh"])
            .arg(self.path(""))
            .arg(self.master().records())
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    }
}

/// Starts the cfservd of a client whose agent is this script. `users` of the host `caller` may start the agent.
pub fn start_client(caller: &Host, address: &str, users: &str, agent: &str) -> Master {
    let client = Host::new(address);
    caller.meets(&client);
    crate::write_program(client.write("bin/agent", ""), agent);

    let policy = format!(
        "control:\n cfrunCommand = ( $ROOT/bin/agent )\n AllowUsers = ( {users} )\n BindToInterface = ( {address} )\n \
         AllowMultipleConnectionsFrom = ( 127. )\nadmit:\n $ROOT/bin/agent {}\n",
        caller.address
    );
    Master::start(client, &policy)
}

/// The content of one entry of the manifest of `root`.
pub fn fetch(source: &mut dyn Source, root: &Path, entry: &Entry) -> Result<String, SourceError> {
    let mut result = Err(SourceError::Missing);
    source.fetch(root, &[entry], &mut |_, content| {
        let mut text = String::new();
        result = content
            .and_then(|reader| Ok(reader.read_to_string(&mut text)?))
            .map(|_| text);
        Ok(())
    })?;
    result
}

/// The content of a file.
pub fn read(source: &mut dyn Source, path: &Path) -> Result<String, SourceError> {
    let entries = source.manifest(path, &all())?;
    fetch(source, path, &entries[0])
}
