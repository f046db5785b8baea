//! The agent on a node: does what a cm command asks, for as long as its connection lasts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, Read, Write};
use std::net::{IpAddr, TcpStream, ToSocketAddrs};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use super::config::StagedConfig;
use super::protocol::{HALTED_MEANWHILE, MAX_LINE, MemberEvent, NodeInfo, Reply, Request, VERSION};
use super::readiness;
use super::remote::{Remote, root_ssh};
use super::{boot_units, certificate, daemon_health, daemons, fencing, lock_device, programs, roles, root_keys};
use crate::alerted::Alerted;
use crate::applied::Applied;
use crate::config_files::ConfigKind;
use crate::configuration::Configuration;
use crate::engine::{DISCONNECTED, LocalRunner, Runner, ToolOutput, run_program};
use crate::history::{History, Recorder};
use crate::local_node::{interfaces, this_node};
use crate::package;
use crate::plan::{self, Detached};
use crate::unit::guard;
use dsau_base::sys::{Paths, clock, lock, replace};

/// How long a command waits for another one that changes the configuration of this node.
const LOCK: Duration = Duration::from_secs(30);
/// A file whose content changes with each halt of the node.
const LAST_HALT: &str = "/run/dsau/last-halt";
/// While it exists, the start script leaves the node down.
const STAY_OUT: &str = "/var/adm/cmcluster/stay-out";

fn last_halt(paths: &Paths) -> Option<String> {
    fs::read_to_string(paths.at(LAST_HALT)).ok()
}

/// The state of one session.
pub struct NodeAgent {
    paths: Paths,
    lock: Option<File>,
    alert_lock: Option<File>,
    change: StagedConfig,
    /// The node was in no cluster before this session, which has taken its daemons over from the distribution.
    taken_over: bool,
    /// The content of [`LAST_HALT`] when this session began, or after its own last halt. If the file differs, another command has halted
    /// the node since, and this session must not start it again.
    last_halt: Option<String>,
}

impl NodeAgent {
    /// Nothing locked, nothing staged.
    pub fn new(paths: Paths) -> Self {
        NodeAgent {
            last_halt: last_halt(&paths),
            paths,
            lock: None,
            alert_lock: None,
            change: StagedConfig::default(),
            taken_over: false,
        }
    }

    /// Answers requests until their source ends.
    ///
    /// # Errors
    /// When the replies cannot be written.
    pub fn serve(mut self, mut requests: impl BufRead, mut replies: impl Write) -> io::Result<()> {
        loop {
            let mut line = Vec::new();
            (&mut requests).take(MAX_LINE).read_until(b'\n', &mut line)?;
            if line.is_empty() {
                return Ok(());
            }

            let reply = match serde_json::from_slice(&line) {
                Ok(request) => self.answer(&request),
                Err(error) => Reply::Failed {
                    why: format!(
                        "the request is not understood here ({error}); do all nodes have the same version of dsau?"
                    ),
                },
            };
            let mut reply = serde_json::to_vec(&reply).map_err(io::Error::other)?;
            reply.push(b'\n');
            replies.write_all(&reply)?;
            replies.flush()?;
        }
    }

    /// Carries out one request. A request that has a reply of its own returns it early; all others end with `Done` or `Failed`.
    pub fn answer(&mut self, request: &Request) -> Reply {
        let done = match request {
            Request::Probe => return Reply::Node(Box::new(self.probe())),
            Request::Services => {
                let packages = package::running_services(&self.paths);
                return Reply::Services { packages };
            }
            Request::Storage { sources } => {
                let storage = package::disks::resolve(&self.paths, sources);
                return Reply::Storage { storage };
            }
            Request::DiskUses => {
                let uses = package::disks::uses(&self.paths);
                let packages = package::present(&self.paths);
                return Reply::DiskUses { uses, packages };
            }
            Request::History => match History::new(&self.paths).read() {
                Ok(events) => return Reply::History { events },
                Err(error) => Err(format!("cannot read the history: {error}")),
            },
            Request::Record { command } => {
                if let Some(configuration) = Configuration::load(&self.paths) {
                    Recorder::new(&self.paths, &configuration, &this_node()).command(command);
                }
                Ok(())
            }
            // Without a configuration of dsau, any Pacemaker here belongs to the distribution's sample cluster or to a foreign one. So
            // answer as if no daemon were running.
            Request::Tool { .. } if !self.configured() => {
                let stderr = "this node is not configured in a cluster".to_string();
                return Reply::Tool(ToolOutput {
                    status: DISCONNECTED,
                    stdout: String::new(),
                    stderr,
                });
            }
            Request::Tool { tool, args, stdin } => {
                let args: Vec<&str> = args.iter().map(String::as_str).collect();
                match LocalRunner.run(*tool, &args, stdin) {
                    Ok(output) => return Reply::Tool(output),
                    Err(error) => Err(error.to_string()),
                }
            }
            Request::CheckScripts { paths } => check_scripts(paths),
            Request::CheckDevice { device } => {
                lock_device::check(&self.paths, device).map_err(|error| error.to_string())
            }
            Request::CheckWatchdog { timeouts } => {
                lock_device::check_watchdog(&self.paths, timeouts).map_err(|error| error.to_string())
            }
            Request::CheckQuorumServer { host } => check_quorum_server(host),
            Request::CheckFencing {
                agent,
                parameters,
                node,
                running,
            } => fencing::check(&self.paths.at("/usr/sbin").join(agent), parameters, node, *running)
                .map_err(|error| error.to_string()),
            Request::CheckReach { hosts, addresses } => check_reach(hosts, addresses),
            Request::Package { action } => package::answer(&self.paths, action).map_err(|error| error.to_string()),
            Request::Readiness { packages, .. } => {
                let checked = match packages {
                    Some(texts) => readiness::check_files(&self.paths, texts),
                    None => readiness::check(&self.paths),
                };
                match checked {
                    Ok(check) => return Reply::Readiness(Box::new(check)),
                    Err(error) => Err(format!("cannot check its readiness: {error}")),
                }
            }
            Request::Daemons => {
                let problems = daemon_health::problems(&this_node());
                return Reply::Daemons { problems };
            }
            Request::Vouch { asker, node } => match root_keys::vouch(&self.paths, asker, node) {
                Ok(keys) => return Reply::Keys(keys),
                Err(why) => Err(why),
            },
            Request::HasDropped { node } => {
                let has_dropped = root_keys::has_dropped(&self.paths, node);
                return Reply::HasDropped { has_dropped };
            }
            Request::AnswerStandby { question } => return self.pass_on("answer-standby", question),
            Request::Inventory { question } => return self.pass_on("inventory", question),
            Request::FollowQuorumServer if self.configured() && programs::runs("corosync") => {
                super::follow_quorum_server(&self.paths)
            }
            Request::FollowQuorumServer => Ok(()),
            Request::StayOut { stays_out } => self.stay_out(*stays_out),
            Request::Lock => self.lock(),
            Request::LockAlerted => return self.lock_alerted(),
            Request::StoreAlerted { alerted } => alerted
                .write(&self.paths)
                .map_err(|error| format!("cannot record the alert: {error}")),
            Request::Stage { files } => self.check_free().and_then(|()| self.change.stage(&self.paths, files)),
            Request::Commit { provisional } => self.commit(*provisional),
            Request::Keep => {
                self.change.keep();
                self.taken_over = false;
                self.apply_roles();
                Ok(())
            }
            Request::RollBack => self.roll_back(),
            Request::Start { detached } => self.start(detached.clone()),
            Request::StopPacemaker => self.halt(),
            Request::StopCorosync => daemons::stop_corosync(),
            Request::Forget => self.forget(),
            Request::Dispatch { event, host } => self.dispatch(*event, host),
        };
        match done {
            Ok(()) => Reply::Done,
            Err(why) => Reply::Failed { why },
        }
    }

    /// Has cmserviced(8) answer a question about the state of cfagent(8).
    fn pass_on(&self, action: &str, question: &str) -> Reply {
        let program = self.paths.opt().join("sbin").join(package::PROGRAM);
        let why = match run_program(&program, &[action], question, Duration::from_secs(45)) {
            Ok(Some(output)) => return Reply::Tool(output),
            Ok(None) => "its agent's state could not be read in time".into(),
            Err(error) => format!("cannot run {}: {error}", program.display()),
        };
        Reply::Failed { why }
    }

    /// Takes a lock that the kernel releases when this process ends, even if it is killed.
    fn lock(&mut self) -> Result<(), String> {
        if self.lock.is_some() {
            return Ok(());
        }
        let file = super::lock_file::open(&self.paths, "cmclconfig.lock")?;
        if !lock::exclusive_within(&file, LOCK).map_err(|error| format!("cannot lock the configuration: {error}"))? {
            return Err("another command is changing the configuration".to_string());
        }
        self.lock = Some(file);
        StagedConfig::recover(&self.paths)
    }

    /// Locks the record of alerts until the session ends, and returns it.
    /// A node that cannot create the lock still answers: the worst result is a second alert.
    fn lock_alerted(&mut self) -> Reply {
        if self.alert_lock.is_none()
            && let Ok(file) = super::lock_file::open(&self.paths, "alerted.lock")
        {
            if matches!(lock::exclusive_within(&file, LOCK), Ok(false)) {
                return Reply::Alerted { alerted: None };
            }
            self.alert_lock = Some(file);
        }

        Reply::Alerted {
            alerted: Some(Alerted::read(&self.paths)),
        }
    }

    fn configured(&self) -> bool {
        ConfigKind::Applied.path(&self.paths).exists()
    }

    /// Fails if the node runs in a cluster that dsau did not create. The sample cluster of the distribution, a single node, is replaced.
    fn check_free(&self) -> Result<(), String> {
        let path = ConfigKind::Corosync.path(&self.paths);
        let text = fs::read_to_string(&path).unwrap_or_default();
        if self.configured() || text.starts_with(plan::CONF_HEADER) || !programs::runs("corosync") {
            return Ok(());
        }
        match crate::corosync::read(&path) {
            Ok(None) => Ok(()),
            _ => Err(format!(
                "it is a member of a cluster that dsau did not create (see {}); stop that cluster and remove the file first",
                path.display()
            )),
        }
    }

    /// Puts the staged files in force. On a node that was in no cluster dsau takes the daemons over first.
    fn commit(&mut self, provisional: bool) -> Result<(), String> {
        if !self.configured() {
            boot_units::take_over(&self.paths)?;
            daemons::stop_sample()?;
            self.taken_over = true;
        }
        self.change.commit(provisional)?;
        if !provisional {
            self.apply_roles();
        }
        Ok(())
    }

    fn roll_back(&mut self) -> Result<(), String> {
        self.change.roll_back()?;
        if std::mem::take(&mut self.taken_over) {
            boot_units::restore(&self.paths)
        } else {
            Ok(())
        }
    }

    /// Starts the daemons. Pacemaker begins with the applied configuration, so that it is the same on all nodes.
    fn start(&self, mut detached: Detached) -> Result<(), String> {
        if last_halt(&self.paths) != self.last_halt {
            return Err(HALTED_MEANWHILE.to_string());
        }

        let path = ConfigKind::Applied.path(&self.paths);
        let applied = Applied::read(&path)
            .map_err(|error| error.to_string())?
            .ok_or("it is not configured in a cluster")?;
        let configuration = Configuration::read(&applied).map_err(|problems| {
            let first = problems.first().map(|problem| problem.message.clone());
            format!("{}: {}", path.display(), first.unwrap_or_default())
        })?;

        let here = this_node();
        // The packages that are already running on this node count as detached here.
        for package in package::present(&self.paths) {
            let nodes = detached.entry(package).or_default();
            if !nodes.contains(&here) {
                nodes.push(here.clone());
            }
        }
        self.stay_out(false)?;
        let cib = plan::cib_with_detached(&configuration.cluster, &configuration.packages, &applied, &detached);
        daemons::start(&self.paths, &configuration.cluster.nodes, &cib)
    }

    /// Sets or removes the mark that keeps this node from joining the cluster at boot.
    fn stay_out(&self, stays_out: bool) -> Result<(), String> {
        let mark = self.paths.at(STAY_OUT);
        let done = if stays_out {
            // The file must outlast a power cut, so it is synced.
            mark.parent()
                .map_or(Ok(()), fs::create_dir_all)
                .and_then(|()| replace(&mark, b"", 0o644))
        } else if mark.exists() {
            fs::remove_file(&mark)
        } else {
            Ok(())
        };
        done.map_err(|error| format!("cannot change {}: {error}", mark.display()))
    }

    fn halt(&mut self) -> Result<(), String> {
        let mark = self.paths.at(LAST_HALT);
        let text = format!("{:?} {}\n", SystemTime::now(), std::process::id());
        // A full /run must not prevent the halt.
        if let Err(error) = guard::permit(&mark).and_then(|()| fs::write(&mark, text)) {
            log::warn!("cannot write {LAST_HALT}: {error}");
        }
        self.last_halt = last_halt(&self.paths);
        daemons::stop_pacemaker()
    }

    /// Lets users do what the applied files allow them, and reserves units for their packages.
    fn apply_roles(&self) {
        let configuration = Configuration::load(&self.paths);
        roles::apply(&self.paths, configuration.as_ref(), &this_node());
        boot_units::guard_packages(&self.paths);
    }

    /// Removes this node's part of a cluster that it is no longer in.
    fn forget(&mut self) -> Result<(), String> {
        daemons::stop_pacemaker()?;
        daemons::stop_corosync()?;
        self.change = StagedConfig::default();
        StagedConfig::erase(&self.paths)?;
        certificate::install(&self.paths, None)?;
        self.stay_out(false)?;
        roles::apply(&self.paths, None, "");
        History::new(&self.paths).retire();
        Alerted::remove(&self.paths);
        // If the file stays, the sightings of a later cluster prevail over it.
        let _ = fs::remove_file(crate::upgrade::path(&self.paths));

        // Pacemaker's own copies have the passwords of fence devices.
        for directory in ["/var/lib/pacemaker/cib", "/var/lib/pacemaker/pengine"] {
            for file in fs::read_dir(self.paths.at(directory)).into_iter().flatten().flatten() {
                let path = file.path();
                fs::remove_file(&path).map_err(|error| format!("cannot remove {}: {error}", path.display()))?;
            }
        }
        boot_units::restore(&self.paths)
    }

    /// Tells csync_dispatcher of a member that came or went.
    #[expect(
        clippy::disallowed_methods,
        reason = "the dispatcher limits each of its steps, and rolls back if one fails"
    )]
    fn dispatch(&self, event: MemberEvent, host: &str) -> Result<(), String> {
        let program = self.paths.at("/opt/dsau/bin/csync_dispatcher");
        let output = Command::new(&program)
            .args([event.word(), host])
            .stdin(Stdio::null())
            .output()
            .map_err(|error| format!("cannot run {}: {error}", program.display()))?;
        if output.status.success() {
            return Ok(());
        }

        let stderr = String::from_utf8_lossy(&output.stderr);
        let first_line = stderr.lines().map(str::trim).find(|line| !line.is_empty());
        Err(first_line
            .unwrap_or("csync_dispatcher failed")
            .chars()
            .take(300)
            .collect())
    }

    fn probe(&self) -> NodeInfo {
        NodeInfo {
            protocol: VERSION,
            version: dsau_base::version::VERSION.to_string(),
            hostname: this_node(),
            clock: clock::seconds(),
            skew: 0,
            missing: (daemons::missing(&self.paths).into_iter().map(String::from))
                .chain(daemons::outdated_corosync(&self.paths))
                .collect(),
            interfaces: interfaces(),
            applied: ConfigKind::Applied
                .read(&self.paths)
                .and_then(|text| String::from_utf8(text).ok()),
            auth_key: ConfigKind::AuthKey.read(&self.paths),
            corosync_conf: ConfigKind::Corosync
                .read(&self.paths)
                .map(String::from_utf8_lossy_owned),
            corosync: programs::runs("corosync"),
            pacemaker: programs::runs("pacemakerd"),
            packages: package::present(&self.paths),
            has_longer_timeout: programs::runs("corosync") && super::loaded_conf::has_longer_timeout(&self.paths),
            stays_out: self.paths.at(STAY_OUT).exists(),
        }
    }
}

impl Drop for NodeAgent {
    fn drop(&mut self) {
        let is_rolled_back = self.change.finish();
        if is_rolled_back && self.taken_over {
            // An error is ignored: the next command that makes this node a member takes the daemons over again.
            let _ = boot_units::restore(&self.paths);
        }
    }
}

/// Logs in to the other nodes. The first failure is the result.
fn check_reach(hosts: &[String], addresses: &BTreeMap<String, Vec<IpAddr>>) -> Result<(), String> {
    let here = this_node();
    let others = hosts.iter().filter(|host| **host != here);
    let mut remotes: Vec<Remote> = others
        .clone()
        .map(|host| Remote::open(host, addresses.get(host).cloned().unwrap_or_default(), &root_ssh()))
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())?;
    let probed = std::thread::scope(|scope| {
        let asked: Vec<_> = others
            .zip(&mut remotes)
            .map(|(host, remote)| scope.spawn(|| remote.ask(host, &Request::Probe)))
            .collect();
        asked
            .into_iter()
            .filter_map(|thread| thread.join().ok())
            .collect::<Vec<_>>()
    });
    match probed.into_iter().find_map(Result::err) {
        Some(error) => Err(error.to_string()),
        None => Ok(()),
    }
}

/// Checks that scripts are executable files. Otherwise such a script fails its package only when it is needed, perhaps at night.
fn check_scripts(paths: &[String]) -> Result<(), String> {
    for path in paths {
        let found =
            fs::metadata(path).map_err(|error| format!("{path}: {}", dsau_base::diag::plain(&error.to_string())))?;
        if !found.is_file() || found.permissions().mode() & 0o100 == 0 {
            return Err(format!("{path} is not executable"));
        }
    }
    Ok(())
}

/// The port of corosync-qnetd(8).
const QUORUM_SERVER_PORT: u16 = 5403;
/// How long each address of a quorum server may take to answer.
const QUORUM_SERVER_TIMEOUT: Duration = Duration::from_secs(3);

/// The program that connects a node with the quorum server.
const QUORUM_DEVICE: &str = "/usr/sbin/corosync-qdevice";

fn check_quorum_server(host: &str) -> Result<(), String> {
    if !Path::new(QUORUM_DEVICE).exists() {
        return Err("a quorum server needs corosync-qdevice, which is not installed here".to_string());
    }

    let addresses = (host, QUORUM_SERVER_PORT)
        .to_socket_addrs()
        .map_err(|_| format!("the quorum server {host} cannot be resolved"))?;
    let mut last = "it has no address".to_string();
    for address in addresses {
        match TcpStream::connect_timeout(&address, QUORUM_SERVER_TIMEOUT) {
            Ok(_) => return Ok(()),
            Err(error) => last = dsau_base::diag::plain(&error.to_string()),
        }
    }

    Err(format!(
        "the quorum server {host} is not responding on port {QUORUM_SERVER_PORT}: {last}; \
         on an rpm system, run 'corosync-qnetd-certutil -i' and 'systemctl enable --now corosync-qnetd' there once"
    ))
}
