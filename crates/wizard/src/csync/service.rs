//! The service of the cluster package `csync`, which makes the node that runs it the master: it gives `cfservd` the master's files from
//! the package's file system, and watches it. Every node runs cfservd all the time, as any client does.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use bstr::ByteSlice;
use dsau_base::hosts::{HostName, kernel_host_name};
use dsau_base::sys::{Paths, wait};
use dsau_cluster::package::address;
use dsau_master::Master;
use dsau_master::fleet::Archive;
use dsau_transfer::keys::{KeyError, KeyStore};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::liveness::{Liveness, Patience, Probe};
use super::trusted_keys::TrustedKeys;
use super::{GateError, completion, locations, open_gate};
use crate::error::WizardError;
use crate::site::files;
use crate::site::local::{self, USER};

const SERVER_POLICY: &str = "cfservd.conf";
/// Time between two checks of cfservd.
const INTERVAL: Duration = Duration::from_secs(5);
/// How often new trusted keys are copied to the package's file system in each [`INTERVAL`]. It is frequent because, if this node fails,
/// the next master lacks the keys that were added after the last copy.
const KEY_CHECKS: u32 = 10;
/// Time between two checks of whether the records can be migrated.
const GATE_INTERVAL: Duration = Duration::from_secs(2);
/// How long cfservd may take to listen after a start.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a cfservd that may be overloaded has for an answer. A restart would only add the retries of all clients to its load.
const MAX_SILENCE: Duration = Duration::from_secs(60);
/// The patience with a running cfservd. Its port may be closed for a moment, because somebody else may be restarting it.
const RUNNING: Patience = Patience {
    absent: Duration::from_secs(1),
    silent: MAX_SILENCE,
};
/// The patience with a cfservd that this service has just restarted.
const RESTARTED: Patience = Patience {
    absent: START_TIMEOUT,
    silent: MAX_SILENCE,
};
/// How long a transfer may go on when the package halts. SERVICE_HALT_TIMEOUT in csync.conf must be longer.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// Why this node cannot be the master.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// The package's file system has no policy.
    #[error("the master's policy directory {} does not exist", .0.display())]
    NoPolicy(PathBuf),
    /// Clients would refuse this node.
    #[error("this node's key does not match the one that clients trust for {0}")]
    OtherKey(IpAddr),
    /// cfservd does not answer after a restart.
    #[error("cfservd is not responding at {address}: {why}")]
    NoAnswer {
        /// The package's address.
        address: IpAddr,
        /// The last error.
        why: String,
    },
    /// The own key cannot be read.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A program or file on this node.
    #[error(transparent)]
    Local(#[from] WizardError),
}

/// cfservd on the node that runs the package.
pub struct MasterService<'a> {
    paths: &'a Paths,
    /// The package's address.
    address: IpAddr,
    mount: PathBuf,
    /// `cfengine_master` on the package's file system.
    files: PathBuf,
    keys: TrustedKeys,
}

impl<'a> MasterService<'a> {
    /// `mount`: where the package's file system is mounted.
    pub fn new(paths: &'a Paths, address: IpAddr, mount: &Path) -> Self {
        MasterService {
            paths,
            address,
            mount: mount.to_path_buf(),
            files: mount.join("dsau/cfengine_master"),
            keys: TrustedKeys::on_package(paths, mount),
        }
    }

    /// Serves until `stop` says so, or until cfservd cannot be kept alive. Afterwards cfservd keeps running, as it does on any client.
    pub fn run(mut self, stop: &Receiver<()>) -> Result<(), ServiceError> {
        let served = self.start().and_then(|()| {
            if self.await_address(stop) {
                self.watch(stop)
            } else {
                Ok(())
            }
        });
        self.unlink();
        self.release();
        served
    }

    fn start(&mut self) -> Result<(), ServiceError> {
        let inputs = self.files.join("inputs");
        if !inputs.is_dir() {
            return Err(ServiceError::NoPolicy(inputs));
        }

        // The previous master has recorded the key that clients trust for the package's address.
        let store = KeyStore::at(self.paths.ppkeys());
        let key = store.load_local()?.public();
        let name = store.trusted_file(USER, self.address)?;
        let name = name.file_name().unwrap_or_default().to_string_lossy();
        let known = self
            .keys
            .get(&name)
            .map_err(WizardError::io("cannot read the keys of the previous master"))?;
        if known.is_some_and(|known| known != key.pem().as_bytes()) {
            return Err(ServiceError::OtherKey(self.address));
        }

        self.keys
            .take_over()
            .map_err(WizardError::io("cannot import the keys of the previous master"))?;
        local::trust(&store, &[self.address], &key)?;
        if let Err(error) = locations::take_over(self.paths, &self.mount) {
            ::log::warn!("cannot import the addresses of clients: {error}");
        }

        if let Err(error) = Master::on_package(self.paths, &self.mount).create_records() {
            ::log::warn!("cannot create the master's records: {error}");
        }

        // The access rules must be in place before the link, through which cfservd serves the master's files.
        self.install_server_policy()?;
        self.link()?;
        self.reload();
        Ok(())
    }

    /// Installs the master's access rules. This node has older ones if it missed a push, and none if only update.conf was distributed.
    fn install_server_policy(&self) -> Result<(), ServiceError> {
        let master = Master::on_package(self.paths, &self.mount);
        let mut policy = master.server_policy().map_err(WizardError::from)?;
        let own = self.paths.inputs().join(SERVER_POLICY);
        // `policy` has cfservd.conf and the files that it imports. cfservd.conf is taken out, because it is installed last.
        let main_text = match policy.remove(SERVER_POLICY.as_bytes()) {
            Some(text) => text,
            // The master's policy has no cfservd.conf, so this node keeps its own.
            None if own.exists() => return Ok(()),
            // Neither the master's policy nor this node has the file, and cfservd waits for it: use that of the working tree.
            None => {
                let shared = self.files.join("inputs").join(SERVER_POLICY);
                fs::read(&shared).map_err(WizardError::io(format!("cannot read {}", shared.display())))?
            }
        };

        let imports = policy
            .into_iter()
            .map(|(name, text)| (self.paths.inputs().join(name.to_path_lossy()), text));
        // The imports come first: cfservd reloads as soon as a file that it has read changes.
        for (path, text) in imports.chain([(own, main_text)]) {
            if !fs::read(&path).is_ok_and(|old| old == text) {
                local::write(&path, &text, files::MODE)?;
                ::log::info!("installed the master's {}", path.display());
            }
        }
        self.reload();
        Ok(())
    }

    /// Links the master's files to the one path under which the policy and the tools know them on every kind of master.
    fn link(&self) -> Result<(), ServiceError> {
        let link = self.paths.master();
        let failed = |error| WizardError::io(format!("cannot create the link {}", link.display()))(error);
        match fs::symlink_metadata(&link) {
            // A power cut has left the right link behind.
            Ok(_) if fs::read_link(&link).is_ok_and(|target| target == self.files) => return Ok(()),
            Ok(found) if found.is_symlink() => fs::remove_file(&link).map_err(failed)?,
            Ok(_) => {
                let aside = link.with_extension("standalone");
                local::keep_older(&aside)?;
                fs::rename(&link, &aside).map_err(failed)?;
                ::log::warn!(
                    "the files of this node's standalone master were moved to {}",
                    aside.display()
                );
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failed(error).into()),
        }
        Ok(symlink(&self.files, &link).map_err(failed)?)
    }

    /// Ends serving: no request opens a file on the package's file system any more.
    fn unlink(&self) {
        let link = self.paths.master();
        if fs::read_link(&link).is_ok_and(|target| target == self.files) {
            if let Err(error) = fs::remove_file(&link) {
                ::log::warn!("cannot remove {}: {error}", link.display());
            }
            self.reload();
        }
    }

    /// Waits until cfservd has no file open on the package's file system, because an open file prevents the unmount. If a transfer takes
    /// too long, cfservd is restarted; the client of that transfer goes on with the next master.
    fn release(&self) {
        let Ok(mount) = self.mount.canonicalize() else {
            return;
        };
        let is_released = wait::until(RELEASE_TIMEOUT, Duration::from_millis(100), || {
            !local::uses("cfservd", &mount)
        });
        if !is_released && let Err(error) = local::service(self.paths, "restart") {
            ::log::warn!("{error}");
        }
    }

    /// Has cfservd read its policy again. The rules for a master apply only on the node that has the master's files, so this is needed
    /// whenever the link to those files comes or goes.
    fn reload(&self) {
        let pid = local::daemon_pid(self.paths, "cfservd").and_then(|pid| i32::try_from(pid).ok());
        if let Some(pid) = pid {
            let _ = kill(Pid::from_raw(pid), Signal::SIGHUP);
        }
    }

    /// Waits for the package's address, which the control script adds once the files are served. If it does not appear, the first check of
    /// cfservd fails. Returns false if the package is halted meanwhile.
    fn await_address(&self, stop: &Receiver<()>) -> bool {
        let end = Instant::now() + START_TIMEOUT;
        while !address::is_here(self.address).unwrap_or(true) && Instant::now() < end {
            if halts_within(stop, Duration::from_millis(50)) {
                return false;
            }
        }
        true
    }

    /// Until the package halts, checks cfservd and copies to the package's file system what the next master will need.
    fn watch(&mut self, stop: &Receiver<()>) -> Result<(), ServiceError> {
        completion::start(self.paths.clone());
        let master = Master::on_package(self.paths, &self.mount);
        let migrating = master.clone();
        // A migration may wait for a push, or copy the whole tree.
        thread::spawn(move || migrate(&migrating));

        'watching: loop {
            self.publish_reports(&master);
            if self.check(stop)?.is_break() {
                break;
            }
            for _ in 0..KEY_CHECKS {
                self.publish_keys();
                if halts_within(stop, INTERVAL / KEY_CHECKS) {
                    break 'watching;
                }
            }
        }
        self.publish_keys();
        self.publish_reports(&master);
        Ok(())
    }

    fn publish_keys(&mut self) {
        if let Err(error) = self.keys.publish() {
            ::log::warn!("cannot copy the trusted keys for the next master: {error}");
        }
    }

    /// Copies the reports and addresses of clients to the package's file system, to which cfservd itself cannot write.
    fn publish_reports(&self, master: &Master) {
        if master.is_gated().unwrap_or(true) {
            return;
        }
        let own = kernel_host_name();
        let node = HostName::new(&own).short();
        if let Err(error) = Archive::below(&self.paths.state()).publish(master.records(), node) {
            ::log::warn!("cannot copy the reports for the next master: {error}");
        }
        if let Err(error) = locations::publish(self.paths, &self.mount) {
            ::log::warn!("cannot copy the addresses of clients for the next master: {error}");
        }
    }

    /// Waits for an answer of cfservd, and copies new keys meanwhile. The wait ends as soon as the package halts.
    ///
    /// A halt removes the package's address before it stops this service, so no answer would come. A service that kept waiting would be
    /// killed after its timeout, and would leave the link to the master's files behind.
    fn await_answer(&mut self, patience: Patience, stop: &Receiver<()>) -> Liveness {
        Probe::new(self.paths, self.address).await_answer(patience, |time| {
            self.publish_keys();
            halts_within(stop, time)
        })
    }

    /// Restarts a cfservd that does not answer. Returns `Break` if the package is halted meanwhile.
    fn check(&mut self, stop: &Receiver<()>) -> Result<ControlFlow<()>, ServiceError> {
        let address = self.address;
        let mut liveness = self.await_answer(RUNNING, stop);
        if let Liveness::Dead(why) = &liveness {
            ::log::warn!("cfservd is not responding at {address} ({why}); restarting it");
            local::service(self.paths, "restart")?;
            liveness = self.await_answer(RESTARTED, stop);
        }

        match liveness {
            Liveness::Alive => Ok(ControlFlow::Continue(())),
            Liveness::Cancelled => Ok(ControlFlow::Break(())),
            Liveness::Dead(why) => Err(ServiceError::NoAnswer { address, why }),
        }
    }
}

/// Migrates the records as soon as all nodes allow it. Each new reason for the wait is logged.
fn migrate(master: &Master) {
    let mut logged = String::new();
    while let Err(error) = open_gate(master).and_then(|()| master.migrate().map_err(GateError::from)) {
        if logged != error.to_string() {
            logged = error.to_string();
            ::log::warn!("{logged}");
        }
        thread::sleep(GATE_INTERVAL);
    }
    if !logged.is_empty() {
        ::log::info!("the master's records are migrated");
    }
}

/// Waits at most `time` for the halt of the package, and returns whether it has come.
fn halts_within(stop: &Receiver<()>, time: Duration) -> bool {
    stop.recv_timeout(time) != Err(RecvTimeoutError::Timeout)
}
