//! `cfservd` on loopback, and hosts at other addresses of 127/8, each with its own root directory and keys.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::{PATIENCE, Signal};
use dsau::fsx::{Select, SourceError};
use dsau::keys::{KeyStore, PublicKey};
use dsau::sync::{Options, Remote, connect};
use dsau::sys::Paths;

pub const SERVER: &str = "127.0.0.1";

/// A host with its own root directory and key pair.
pub struct Host {
    pub root: tempfile::TempDir,
    pub address: IpAddr,
}

impl Host {
    pub fn new(address: &str) -> Host {
        Host::in_root(tempfile::tempdir().unwrap(), address)
    }

    /// Uses an existing root directory.
    pub fn in_root(root: tempfile::TempDir, address: &str) -> Host {
        let host = Host {
            root,
            address: address.parse().unwrap(),
        };
        let store = host.store();
        store.prepare().unwrap();
        KeyStore::create(&store.local()).unwrap();
        fs::create_dir_all(host.work("inputs")).unwrap();
        host
    }

    pub fn paths(&self) -> Paths {
        Paths::under(self.root.path())
    }

    pub fn store(&self) -> KeyStore {
        KeyStore::at(self.paths().ppkeys())
    }

    pub fn key(&self) -> PublicKey {
        self.store().load_local().unwrap().public()
    }

    pub fn work(&self, path: &str) -> PathBuf {
        self.paths().work().join(path)
    }

    pub fn write(&self, path: &str, text: &str) -> PathBuf {
        let file = self.root.path().join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, text).unwrap();
        file
    }

    /// Exchanges keys with another host. The key of a server is stored for root, that of a client for its user.
    pub fn meets(&self, other: &Host) {
        for name in ["root", &crate::user().name] {
            self.store().trust(name, other.address, &other.key()).unwrap();
            other.store().trust(name, self.address, &self.key()).unwrap();
        }
    }
}

/// A host that runs cfservd.
pub struct Master {
    pub host: Host,
    pub port: u16,
    log: Arc<Mutex<String>>,
    pub child: Serving,
}

/// A running server. It ends with its test, and prints its log if that fails.
pub struct Serving(pub Child, Arc<Mutex<String>>);

impl Drop for Serving {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
        if thread::panicking()
            && let Ok(log) = self.1.lock()
        {
            let lines: Vec<&str> = log.lines().rev().take(40).collect();
            eprintln!("the end of the server's log:");
            lines.iter().rev().for_each(|line| eprintln!("{line}"));
        }
    }
}

impl Master {
    /// Starts a server on a free port. `$ROOT` in the policy is replaced by the root of the host.
    pub fn start(host: Host, policy: &str) -> Master {
        write_policy(&host, policy);
        Master::boot(host)
    }

    /// Starts a server with the policy that the host has.
    pub fn boot(mut host: Host) -> Master {
        loop {
            let master = Master::launch(host);
            master.says("listen");
            if !master.log().contains("cannot listen") {
                master.says("listening on");
                return master;
            }
            // Another process has taken the port meanwhile.
            host = master.leave();
        }
    }

    pub fn launch(host: Host) -> Master {
        let port = free_port(host.address);
        let log = Arc::default();
        let child = Master::spawn(&host, port, &log);
        Master { host, port, log, child }
    }

    /// Starts a server through another command, with additional options.
    pub fn start_by(host: Host, policy: &str, through: Command, words: &[&str]) -> Master {
        write_policy(&host, policy);
        let (port, log) = (free_port(host.address), Arc::default());
        let child = Master::spawn_by(&host, port, &log, through, words);
        let master = Master { host, port, log, child };
        master.says("listening on");
        master
    }

    fn spawn(host: &Host, port: u16, log: &Arc<Mutex<String>>) -> Serving {
        // To run all tests with `--one-process`.
        let one = std::env::var_os("DSAU_TEST_ONE_PROCESS").map_or(&[][..], |_| &["--one-process"]);
        Master::spawn_by(host, port, log, Command::new("env"), one)
    }

    fn spawn_by(host: &Host, port: u16, log: &Arc<Mutex<String>>, mut through: Command, words: &[&str]) -> Serving {
        let mut child = through
            .arg(assert_cmd::cargo::cargo_bin!("cfservd"))
            .args(["-F", "-v", "--port", &port.to_string()])
            .args(words)
            .env("DSAU_ROOT", host.root.path())
            .env_remove("CFINPUTS")
            .env_remove("JOURNAL_STREAM")
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (lines, shared) = (BufReader::new(child.stderr.take().unwrap()), Arc::clone(log));
        thread::spawn(move || {
            for line in lines.lines().map_while(Result::ok) {
                let mut log = shared.lock().unwrap();
                log.push_str(&line);
                log.push('\n');
            }
        });
        Serving(child, Arc::clone(log))
    }

    /// Stops the server and returns the host.
    pub fn leave(self) -> Host {
        self.host
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        self.child.0.kill().unwrap();
        self.child.0.wait().unwrap();
    }

    /// Restarts the server on the same port with an empty log.
    pub fn again(&mut self) {
        self.log = Arc::default();
        self.child = Master::spawn(&self.host, self.port, &self.log);
        self.says("listening on");
    }

    pub fn pid(&self) -> u32 {
        self.child.0.id()
    }

    pub fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Waits until the log contains a text.
    pub fn says(&self, text: &str) {
        let start = Instant::now();
        while !self.log().contains(text) {
            assert!(
                start.elapsed() < PATIENCE,
                "the log does not say '{text}':\n{}",
                self.log()
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    pub fn signal(&self, signal: Signal) {
        crate::kill(self.pid(), signal).unwrap();
    }

    pub fn options(&self, from: &Host) -> Options {
        Options {
            paths: from.paths(),
            port: self.port,
            timeout: Duration::from_secs(60),
            bind: Some(from.address),
            ..Options::default()
        }
    }

    pub fn connect(&self, from: &Host) -> Result<Remote, SourceError> {
        connect(SERVER, &self.options(from))
    }
}

/// A port for a server that is started later. The kernel gives connections ports above 32767, so that none of them takes it meanwhile.
pub fn free_port(address: IpAddr) -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let number = std::process::id() * 101 + NEXT.fetch_add(1, Ordering::Relaxed);
        let port = 10_000 + (number % 20_000) as u16;
        if TcpListener::bind((address, port)).is_ok() {
            return port;
        }
    }
}

pub fn write_policy(host: &Host, policy: &str) {
    let text = policy.replace("$ROOT", host.root.path().to_str().unwrap());
    fs::write(host.work("inputs/cfservd.conf"), text).unwrap();
}

pub fn all() -> Select {
    Select {
        recurse: u32::MAX,
        digest: true,
        ..Select::default()
    }
}
