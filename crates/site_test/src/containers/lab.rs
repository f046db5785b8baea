//! Starts, reboots and keeps the hosts of a test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::IsTerminal;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::engine::{Claim, Engine, KEPT};
use super::ids;
use super::images::start_idle;
use super::network::{AddressBook, Entry, Gateway, SUBNET};
use super::podman::{Input, failure_of, in_parallel};
use crate::error::TestError;
use crate::proxy::{Proxy, Rules};
use crate::report::{Observer, last_lines};
use crate::subject::file_header;
use dsau_base::hosts::HostName;
use dsau_base::sys::replace;

/// The limit for a boot, and for the short commands of the scripts.
const BOOT_TIMEOUT: Duration = Duration::from_secs(600);

/// A host that runs in a lab.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub entry: Entry,
    /// The prepared image.
    pub image: String,
    /// Whether it has the route ssh.
    #[serde(default)]
    pub is_linked: bool,
}

/// How the last login on a host has worked.
#[derive(Clone, Default)]
pub(crate) enum Login {
    #[default]
    Usual,
    /// With its user and port.
    Moved(String),
    Lost,
}

impl Machine {
    pub fn name(&self) -> &str {
        &self.entry.name
    }
}

/// All that a lab is made from. A kept lab is used again only if it has the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Blueprint {
    /// The master comes first.
    pub machines: Vec<Machine>,
    pub book: AddressBook,
    /// The content of the master's `cfrun.hosts`.
    pub host_list: String,
    /// The user and group IDs that the rules name.
    pub ids: BTreeSet<u32>,
    /// `$CFTEST_CASE`.
    pub case: String,
    /// A digest of the scripts that prepare the hosts.
    pub preparation: String,
}

/// The description of containers that were left running.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeptLab {
    /// The directory of the site or role.
    pub subject: PathBuf,
    /// Whether it is the lab of the upgrade, and not that of the fresh hosts.
    pub is_upgrade: bool,
    /// Whether the next test can go on with these hosts. Otherwise they are kept only to be looked at.
    is_reusable: bool,
    pub blueprint: Blueprint,
    rules: Rules,
    gateway: String,
    /// In the order of [`Blueprint::machines`].
    containers: Vec<String>,
}

impl KeptLab {
    fn read(dir: &Path) -> Option<KeptLab> {
        serde_json::from_slice(&fs::read(dir.join(KEPT)).ok()?).ok()
    }

    /// All kept labs, each with the name of its directory. One that another version has kept may be unreadable.
    pub fn all(engine: &Engine) -> Vec<(String, Option<KeptLab>)> {
        engine
            .directories()
            .into_iter()
            .filter(|dir| dir.join(KEPT).exists())
            .filter_map(|dir| Some((dir.file_name()?.to_str()?.into(), KeptLab::read(&dir))))
            .collect()
    }

    /// The containers end when this machine restarts.
    pub fn is_running(&self, engine: &Engine) -> bool {
        let mut words = vec!["container", "inspect", "--format={{.State.Running}}", &self.gateway];
        words.extend(self.containers.iter().map(String::as_str));
        let states = engine.podman.run("inspect the containers", &words);
        states.is_ok_and(|states| states.lines().all(|state| state == "true"))
    }

    /// The command that gives a shell on a machine, and the proxy that must live as long as the shell.
    pub fn shell(&self, engine: &Engine, machine: usize) -> Result<(Command, Proxy), TestError> {
        let podman = &engine.podman;
        let proxy = Gateway::of(podman, &self.gateway)?.open(podman, &self.blueprint.book, &self.rules)?;

        let mut command = podman.command(["exec", "--interactive"]);
        if std::io::stdin().is_terminal() {
            command.arg("--tty");
        }
        let directory = if machine == 0 { "/var/lib/cftest/site" } else { "/root" };
        command.args([
            "--workdir",
            directory,
            &self.containers[machine],
            "bash",
            "/opt/cftest/host.sh",
            "shell",
        ]);
        Ok((command, proxy))
    }
}

pub(crate) struct Lab<'e> {
    pub blueprint: Blueprint,
    /// Whether an earlier call has set the hosts up.
    pub is_reused: bool,
    rules: Rules,
    gateway_container: String,
    gateway: Gateway,
    containers: Vec<String>,
    proxy: Proxy,
    logins: Mutex<BTreeMap<String, Login>>,
    claim: Claim<'e>,
}

impl<'e> Lab<'e> {
    /// Uses the containers that were kept in a directory if they fit, and otherwise starts new ones.
    pub fn open(
        claim: Claim<'e>,
        blueprint: Blueprint,
        rules: Rules,
        observer: &dyn Observer,
    ) -> Result<Self, TestError> {
        let podman = &claim.engine.podman;
        match KeptLab::read(&claim.dir) {
            Some(kept) if kept.is_reusable && kept.blueprint == blueprint && kept.is_running(claim.engine) => {
                let gateway = Gateway::of(podman, &kept.gateway)?;
                return Ok(Lab {
                    proxy: gateway.open(podman, &blueprint.book, &rules)?,
                    is_reused: true,
                    logins: Mutex::default(),
                    gateway_container: kept.gateway,
                    containers: kept.containers,
                    blueprint,
                    rules,
                    gateway,
                    claim,
                });
            }
            _ if claim.dir.join(KEPT).exists() => {
                observer.note("the kept hosts do not fit this test, so new ones replace them");
                claim.clear();
            }
            _ => {}
        }

        let gateway_container = start_idle(&claim, "gateway", &blueprint.machines[0].image)?;
        let gateway = Gateway::of(podman, &gateway_container)?;
        gateway.set_up(podman, &blueprint.book)?;
        let mut lab = Lab {
            proxy: gateway.open(podman, &blueprint.book, &rules)?,
            is_reused: false,
            logins: Mutex::default(),
            containers: Vec::new(),
            blueprint,
            rules,
            gateway_container,
            gateway,
            claim,
        };
        lab.start_machines()?;
        lab.enroll()?;
        Ok(lab)
    }

    pub fn master(&self) -> &Machine {
        &self.blueprint.machines[0]
    }

    pub fn machine(&self, name: &str) -> Option<&Machine> {
        self.blueprint.machines.iter().find(|machine| machine.name() == name)
    }

    pub fn login(&self, machine: &Machine) -> Login {
        let logins = self.logins.lock().unwrap_or_else(PoisonError::into_inner);
        logins.get(machine.name()).cloned().unwrap_or_default()
    }

    pub fn set_login(&self, machine: &Machine, login: Login) {
        let mut logins = self.logins.lock().unwrap_or_else(PoisonError::into_inner);
        logins.insert(machine.name().into(), login);
    }

    /// See [`Proxy::refused`].
    pub fn refused(&self) -> Vec<String> {
        self.proxy.refused()
    }

    fn container(&self, machine: &Machine) -> &str {
        let position = self.blueprint.machines.iter().position(|other| other == machine);
        position.map_or("", |position| &self.containers[position])
    }

    fn start_machines(&mut self) -> Result<(), TestError> {
        let numbered: Vec<_> = self.blueprint.machines.iter().enumerate().collect();
        let containers = in_parallel(&numbered, |(number, machine)| {
            let container = self.create(*number, machine)?;
            self.power_on(&container, machine)?;
            Ok(container)
        })?;
        self.containers = containers;

        // One key serves for all logins: those of the wizard on the hosts, and those of the scripts on the master.
        let make_key = "ssh-keygen -q -t ed25519 -N '' -C cftest -f /opt/cftest/key && tar -c -C / opt/cftest/key opt/cftest/key.pub";
        let key = self
            .must("create a key", self.master(), &["sh", "-c", make_key], Input::Empty)
            .map_err(|error| self.explain_boot(&self.containers[0], self.master(), error))?;
        in_parallel(&self.blueprint.machines, |machine| {
            let files = self
                .configuration(machine, &key)
                .map_err(TestError::io("write", "an archive".as_ref()))?;
            let what = format!("boot {}", machine.name());
            self.host_script(&what, machine, &["configure"], Input::Bytes(&files))
                .map_err(|error| self.explain_boot(self.container(machine), machine, error))
        })
        .map(drop)
    }

    fn create(&self, number: usize, machine: &Machine) -> Result<String, TestError> {
        let podman = &self.claim.engine.podman;
        let host_name = machine.entry.host_name();
        // Sandboxed units need SYS_ADMIN, and firewalls NET_ADMIN. The terminal gives systemd a console for `podman logs`.
        let mut options = vec![
            format!("--hostname={host_name}"),
            "--cgroupns=private".into(),
            "--tty".into(),
            "--shm-size=512m".into(),
            "--cap-add=SYS_ADMIN,NET_ADMIN,NET_RAW,SYS_PTRACE,AUDIT_WRITE".into(),
            "--security-opt=apparmor=unconfined".into(),
            "--security-opt=label=disable".into(),
        ];
        if podman.runtime.is_none() {
            options.push("--systemd=always".into());
        } else {
            // With the hybrid layout of cgroups, Podman 5 refuses its mode for systemd. These options do what the mode would.
            options.extend(["--systemd=false".into(), "--stop-signal=SIGRTMIN+3".into()]);
            options
                .extend(["/run", "/run/lock", "/tmp", "/var/log/journal"].map(|dir| format!("--tmpfs={dir}:rw,exec")));
        }
        if let Some(available) = podman.id_count {
            // In a user namespace, the kernel itself protects the settings of the machine. It lets a sandboxed unit mount /proc only if
            // no part of it is hidden.
            options.push("--security-opt=unmask=/proc/*".into());
            // These give nothing outside of the namespace, but a unit that asks for them does not start without them.
            options.push("--cap-add=IPC_LOCK,SYS_RESOURCE".into());
            for range in ids::map(available, &self.blueprint.ids)? {
                options.extend([format!("--uidmap={range}"), format!("--gidmap={range}")]);
            }
        }

        let mut words: Vec<_> = options.iter().map(String::as_str).collect();
        words.extend(["--entrypoint=sh", &machine.image, "/opt/cftest/init.sh"]);
        self.claim.create(&format!("{number}-{host_name}"), &words)
    }

    /// The interface is there before systemd starts. A reboot gives the container a new network namespace, and so an empty firewall.
    fn power_on(&self, container: &str, machine: &Machine) -> Result<(), TestError> {
        let podman = &self.claim.engine.podman;
        let what = format!("start {}", machine.name());
        let peers: Vec<Ipv4Addr> = self
            .blueprint
            .machines
            .iter()
            .map(|machine| machine.entry.address)
            .chain(self.blueprint.book.forwards.iter().map(|(address, _)| *address))
            .collect();

        podman.run(&what, &["start", container])?;
        self.gateway
            .attach(podman, container, machine.entry.address, &peers)
            .map_err(|error| self.explain_boot(container, machine, error))
    }

    /// An archive with the files that differ between hosts or labs. `key` is an archive with the key pair.
    fn configuration(&self, machine: &Machine, key: &[u8]) -> std::io::Result<Vec<u8>> {
        let running: Vec<_> = self.blueprint.machines.iter().map(|machine| &machine.entry).collect();
        let master = &self.master().entry;
        let variables = [
            ("CFTEST_HOST", HostName::new(machine.name()).short()),
            ("CFTEST_MASTER", HostName::new(&master.name).short()),
            ("CFTEST_MASTER_ADDRESS", &master.address.to_string()),
            ("CFTEST_SUBNET", SUBNET),
            ("CFTEST_CASE", &self.blueprint.case),
        ];
        let environment =
            variables.map(|(name, value)| format!("{name}={}\n", dsau_base::text::shell::quote_always(value)));

        let mut archive = tar::Builder::new(Vec::new());
        for (path, text) in [
            ("etc/hosts", self.blueprint.book.hosts_file(&machine.entry, &running)),
            // Nothing listens there, so any other name fails at once.
            ("etc/resolv.conf", "nameserver 127.0.0.1\n".into()),
            ("opt/cftest/environment", environment.concat()),
        ] {
            archive.append_data(&mut file_header(0o644, text.len() as u64), path, text.as_bytes())?;
        }
        for member in tar::Archive::new(key).entries()? {
            let member = member?;
            archive.append(&member.header().clone(), member)?;
        }
        archive.into_inner()
    }

    /// Adds the console of a host to the error of its boot.
    fn explain_boot(&self, container: &str, machine: &Machine, error: TestError) -> TestError {
        let podman = &self.claim.engine.podman;
        let Ok(console) = podman.run("read the console", &["logs", container]) else {
            return error;
        };
        let TestError::Machine { output, hint: None, .. } = error else {
            return error;
        };

        let lines = last_lines(format!("{output}\n{console}").as_bytes(), 20);
        let error = TestError::failed(format_args!("{} does not boot", machine.name()), lines.join("\n"));
        if console.contains("inotify") || console.contains("Too many open files") {
            error.hinting("each host needs about ten instances of inotify; as root, raise the sysctl fs.inotify.max_user_instances")
        } else {
            error
        }
    }

    /// Makes the first machine the master of the others, with the real wizard.
    fn enroll(&self) -> Result<(), TestError> {
        let mut words = vec!["bash", "/opt/cftest/master.sh", "enroll"];
        words.extend(self.blueprint.machines[1..].iter().map(Machine::name));
        let list = Input::Bytes(self.blueprint.host_list.as_bytes());
        self.must("set up the master", self.master(), &words, list)?;

        let names: Vec<_> = self
            .blueprint
            .machines
            .iter()
            .filter(|machine| machine.is_linked)
            .map(Machine::name)
            .collect();
        if !names.is_empty() {
            let words = [&["csync_wizard", "--no-run", "--route", "ssh"], &names[..]].concat();
            self.must("set up the route ssh", self.master(), &words, Input::Empty)?;
        }
        Ok(())
    }

    /// Shuts a host down, and starts it again. Returns when its boot is complete.
    pub fn reboot(&self, machine: &Machine) -> Result<(), TestError> {
        let what = format!("reboot {}", machine.name());
        let container = self.container(machine);
        self.claim
            .engine
            .podman
            .run(&what, &["stop", "--time=120", container])?;
        self.power_on(container, machine)?;
        self.host_script(&what, machine, &["await-boot"], Input::Empty)
            .map(drop)
    }

    /// Runs a program on a machine, whatever its exit status. `what` completes "cannot".
    pub fn exec(
        &self,
        what: &str,
        machine: &Machine,
        words: &[&str],
        input: Input<'_>,
        limit: Duration,
    ) -> Result<Output, TestError> {
        self.claim
            .engine
            .podman
            .exec(what, self.container(machine), words, input, limit)
    }

    /// The standard output of a short program that must succeed.
    pub fn must(&self, what: &str, machine: &Machine, words: &[&str], input: Input<'_>) -> Result<Vec<u8>, TestError> {
        let output = self.exec(what, machine, words, input, BOOT_TIMEOUT)?;
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(failure_of(what, &output))
        }
    }

    /// As [`Lab::must`], for a command of `host.sh`.
    pub fn host_script(
        &self,
        what: &str,
        machine: &Machine,
        words: &[&str],
        input: Input<'_>,
    ) -> Result<Vec<u8>, TestError> {
        self.must(
            what,
            machine,
            &[&["bash", "/opt/cftest/host.sh"], words].concat(),
            input,
        )
    }

    /// Leaves the containers running when the lab is dropped.
    pub fn keep(&self, subject: &Path, is_upgrade: bool, is_reusable: bool) -> Result<(), TestError> {
        let kept = KeptLab {
            subject: subject.into(),
            is_upgrade,
            is_reusable,
            blueprint: self.blueprint.clone(),
            rules: self.rules.clone(),
            gateway: self.gateway_container.clone(),
            containers: self.containers.clone(),
        };
        let path = self.claim.dir.join(KEPT);
        serde_json::to_vec(&kept)
            .map_err(std::io::Error::other)
            .and_then(|bytes| replace(&path, &bytes, 0o600))
            .map_err(TestError::io("write", &path))
    }
}
