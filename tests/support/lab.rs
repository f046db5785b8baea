//! The lab for tests: `Lab::up(4)` starts hosts with the current build, dropping it removes them. A pipe ties the lab
//! to this process, so it ends with the test run.

#![allow(dead_code)]

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use crate::{PATIENCE, wait_for};

/// The domain of hosts named without one.
pub const DOMAIN: &str = "lab.example.com";

/// The program that makes and removes labs.
fn lab() -> Command {
    Command::new(crate::project().join("tests/lab/lab"))
}

/// Running hosts, removed on drop.
pub struct Lab {
    name: String,
    hosts: Vec<String>,
    tie: Option<ChildStdin>,
    cluster_slot: Option<File>,
}

/// The result of a command on a host.
#[derive(Debug, Clone)]
pub struct Ran {
    /// Exit status; 255 after a signal.
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl Ran {
    /// Standard output and standard error.
    pub fn all(&self) -> String {
        format!("{}{}", self.out, self.err)
    }
}

impl From<Output> for Ran {
    fn from(output: Output) -> Self {
        Ran {
            code: output.status.code().unwrap_or(255),
            out: crate::output::out(&output),
            err: crate::output::err(&output),
        }
    }
}

impl Lab {
    /// Starts `n` hosts: `master`, `client1`, `client2`, … `None` if no lab is possible here; the reason is printed.
    pub fn up(n: usize) -> Option<Lab> {
        let names: Vec<String> = (0..n)
            .map(|i| match i {
                0 => "master".into(),
                i => format!("client{i}"),
            })
            .collect();
        Lab::of(&names.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Starts hosts with the given names. A name without dots gets the default domain. `NAME:member` also gets Corosync and
    /// Pacemaker, `NAME:systemd` boots with systemd, and `NAME:machine` has both.
    pub fn of(names: &[&str]) -> Option<Lab> {
        Lab::start(&[], names)
    }

    /// As [`Lab::of`]; a host that is fenced boots again by itself.
    pub fn rebooting(names: &[&str]) -> Option<Lab> {
        Lab::start(&["-b"], names)
    }

    fn start(options: &[&str], names: &[&str]) -> Option<Lab> {
        let is_member = |name: &&str| name.ends_with(":member") || name.ends_with(":machine");
        let is_cluster = names.iter().any(is_member);
        if !is_possible(is_cluster) {
            return None;
        }
        let cluster_slot = is_cluster.then(cluster_slot);
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("test-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let root = installed();
        let lock = File::open(lock_path(&root)).unwrap();
        lock.lock_shared().unwrap();
        let mut child = lab()
            .args(["-n", &name])
            .args(options)
            .args(["-t", "-r"])
            .arg(&root)
            .arg("up")
            .args(names)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let tie = child.stdin.take();
        let lab = Lab {
            name,
            hosts: names
                .iter()
                .map(|name| name.split(':').next().unwrap_or(name).to_string())
                .collect(),
            tie,
            cluster_slot,
        };
        let ran = Ran::from(child.wait_with_output().unwrap());
        assert_eq!(ran.code, 0, "lab up: {}", ran.all());
        Some(lab)
    }

    /// Starts `n` hosts whose `master` can log in to all others by key.
    pub fn trusted(n: usize) -> Option<Lab> {
        let lab = Lab::up(n)?;
        let key = lab.ok(
            "master",
            "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cat /root/.ssh/id_ed25519.pub",
        );
        let give = format!(
            "echo '{}' >/root/.ssh/authorized_keys; cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub",
            key.trim()
        );
        let known: String = (1..n)
            .map(|i| format!("client{i} {}", lab.ok(&format!("client{i}"), &give)))
            .collect();
        lab.write("master", "/root/.ssh/known_hosts", known);
        Some(lab)
    }

    /// The name for the `lab` command.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn address(&self, host: &str) -> String {
        let index = self.hosts.iter().position(|h| h.split('.').next() == Some(host));
        format!("10.78.1.{}", index.unwrap_or_else(|| panic!("no host {host}")) + 1)
    }

    /// A command that runs a shell line on a host, for use with pipes.
    pub fn command(&self, host: &str, line: &str) -> Command {
        let mut command = lab();
        command.args(["-n", &self.name, "sh", host, line]).stdin(Stdio::null());
        command
    }

    /// Runs a shell line as root.
    pub fn sh(&self, host: &str, line: &str) -> Ran {
        self.command(host, line).output().unwrap().into()
    }

    /// Starts a shell line in the background without output.
    pub fn spawn(&self, host: &str, line: &str) -> Child {
        let mut command = self.command(host, line);
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
    }

    /// Starts a shell line in the background; [`ended`] waits for it and returns its output.
    pub fn begin(&self, host: &str, line: &str) -> Child {
        let mut command = self.command(host, line);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// Starts a shell line on a new terminal; its standard input is the keyboard.
    #[track_caller]
    pub fn type_to(&self, host: &str, line: &str) -> Child {
        self.write(host, "/root/typed", line);
        let mut command = self.command(host, "exec script -q -e -c 'exec bash /root/typed' /dev/null");
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    }

    /// Runs a shell line that must succeed and returns its standard output.
    #[track_caller]
    pub fn ok(&self, host: &str, line: &str) -> String {
        let ran = self.sh(host, line);
        assert_eq!(ran.code, 0, "{host}# {line}\n{}{}", ran.out, ran.err);
        ran.out
    }

    /// Writes a file and creates its directory.
    #[track_caller]
    pub fn write(&self, host: &str, path: &str, bytes: impl AsRef<[u8]>) {
        let mut child = self
            .command(host, &format!("mkdir -p \"$(dirname '{path}')\" && cat >'{path}'"))
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(bytes.as_ref()).unwrap();
        assert!(child.wait().unwrap().success(), "cannot write {path} on {host}");
    }

    #[track_caller]
    pub fn read(&self, host: &str, path: &str) -> String {
        self.ok(host, &format!("cat '{path}'"))
    }

    /// Cuts the power.
    #[track_caller]
    pub fn kill(&self, host: &str) {
        self.tool(&format!("kill {host}"));
    }

    /// Boots a host.
    #[track_caller]
    pub fn boot(&self, host: &str) {
        self.tool(&format!("boot {host}"));
    }

    /// Disconnects the network.
    #[track_caller]
    pub fn cut(&self, host: &str) {
        self.tool(&format!("cut {host}"));
    }

    /// Connects the network again.
    #[track_caller]
    pub fn heal(&self, host: &str) {
        self.tool(&format!("heal {host}"));
    }

    /// Gives the `lab` command these words, as in `split node1,node2 node3`; gives its standard output.
    #[track_caller]
    pub fn tool(&self, words: &str) -> String {
        let ran: Ran = lab()
            .args(["-n", &self.name])
            .args(words.split_whitespace())
            .output()
            .unwrap()
            .into();
        assert_eq!(ran.code, 0, "lab {words}: {}", ran.all());
        ran.out
    }

    /// Installs `/root/ask`, an `SSH_ASKPASS` program that gives the password of all hosts.
    pub fn install_askpass(&self, host: &str) {
        self.ok(
            host,
            "printf '#!/bin/sh\\necho lab\\n' >/root/ask && chmod 755 /root/ask",
        );
    }

    /// Waits until a shell line succeeds.
    #[track_caller]
    pub fn wait(&self, host: &str, line: &str) {
        let start = Instant::now();
        loop {
            let ran = self.sh(host, line);
            if ran.code == 0 {
                return;
            }
            assert!(
                start.elapsed() < PATIENCE,
                "not true on {host} after {PATIENCE:?}: {line}\n{}",
                ran.all()
            );
            crate::pause(start);
        }
    }

    /// Has the sshd of a host read its configuration and keys again.
    #[track_caller]
    pub fn reload_sshd(&self, host: &str) {
        let listens = || {
            self.tool(&format!("console {host}"))
                .matches("Server listening on ")
                .count()
        };
        let before = listens();
        self.ok(host, "pkill -HUP -o -x sshd");
        wait_for(&format!("sshd on {host} to listen again"), || listens() > before);
        self.wait(host, "[ -n \"$(ss -Hltn 'sport = 22')\" ]");
    }

    /// Ends the lab without cleaning up, like a killed test run.
    pub fn crash(mut self) {
        self.tie = None;
        self.cluster_slot = None;
        std::mem::forget(self);
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for host in &self.hosts {
                let log = self
                    .sh(
                        host.split('.').next().unwrap_or_default(),
                        "cat /var/log/syslog || journalctl --no-pager | tail -n 1000",
                    )
                    .out;
                if !log.is_empty() {
                    eprintln!("--- syslog of {host}\n{log}");
                }
            }
        }
        self.tie = None;
        let done = lab().args(["-n", &self.name, "down"]).status();
        if !std::thread::panicking() {
            assert!(done.unwrap().success(), "lab down");
        }
    }
}

/// Waits for a command of [`Lab::begin`].
pub fn ended(child: Child) -> Ran {
    child.wait_with_output().unwrap().into()
}

/// A lab that several tests use in turn. A failed test removes it, so that the next one starts with a new lab.
pub struct Shared {
    lab: Mutex<Option<Lab>>,
    make: fn() -> Option<Lab>,
    /// How many tests are waiting for the lab.
    waiting: AtomicU32,
}

impl Shared {
    /// The lab is created on first use and ends when no test is waiting for it.
    pub const fn new(make: fn() -> Option<Lab>) -> Self {
        Shared {
            lab: Mutex::new(None),
            make,
            waiting: AtomicU32::new(0),
        }
    }

    /// Runs a test; skips it if no lab is possible.
    pub fn with(&self, test: impl FnOnce(&Lab)) {
        self.place(|place| {
            if let Some(lab) = place.as_ref() {
                test(lab);
            }
        });
    }

    /// Runs a test after which the lab cannot be reused.
    pub fn last(&self, test: impl FnOnce(&Lab)) {
        self.place(|place| {
            if let Some(lab) = place.take() {
                test(&lab);
            }
        });
    }

    fn place(&self, run: impl FnOnce(&mut Option<Lab>)) {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        let mut place = self.lab.lock().unwrap_or_else(PoisonError::into_inner);
        self.waiting.fetch_sub(1, Ordering::SeqCst);
        // A panic drops the lab with this frame.
        let mut lab = place.take().or_else(self.make);
        run(&mut lab);
        if self.waiting.load(Ordering::SeqCst) > 0 {
            *place = lab;
        }
    }
}

/// Whether this machine can run a lab, with or without members of a cluster; skips otherwise.
pub fn is_possible(is_cluster: bool) -> bool {
    let has = |needs: &str| testkit::has(&needs.split(' ').collect::<Vec<_>>());
    if !has(NEEDS) || (is_cluster && !has(CLUSTER_NEEDS)) {
        return false;
    }
    namespace_error().map(testkit::skip).is_none()
}

/// Waits until fewer clusters are running than there are processors, in all test processes. More would miss their heartbeats.
pub fn cluster_slot() -> File {
    let slots = std::thread::available_parallelism().map_or(1, usize::from);
    let open = |slot| File::create(Path::new(env!("DSAU_TARGET_DIR")).join(format!("cluster-{slot}.lock"))).unwrap();
    loop {
        if let Some(file) = (0..slots).map(open).find(|file| file.try_lock().is_ok()) {
            return file;
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

const NEEDS: &str = "root ip unshare nsenter setpriv script dnsmasq sshd ssh-keygen perl ss make sudo ping";
const CLUSTER_NEEDS: &str = "corosync corosync-qnetd corosync-qdevice pacemakerd crm_mon losetup mkfs.ext4 nft";

/// Why the namespaces of a host cannot be created here.
fn namespace_error() -> Option<String> {
    static ANSWER: OnceLock<Option<String>> = OnceLock::new();
    ANSWER
        .get_or_init(|| {
            let tried = Command::new("unshare")
                .args([
                    "--net", "--mount", "--pid", "--ipc", "--uts", "--cgroup", "--fork", "true",
                ])
                .output()
                .unwrap();
            (!tried.status.success()).then(|| String::from_utf8_lossy(&tried.stderr).trim().to_string())
        })
        .clone()
}

fn lock_path(root: &Path) -> PathBuf {
    root.with_extension("lock")
}

/// Installs the current build for all labs, if it changed.
pub fn installed() -> PathBuf {
    static ROOT: OnceLock<PathBuf> = OnceLock::new();
    ROOT.get_or_init(|| {
        let project = crate::project();
        let built = crate::programs();
        // Also the default of `tests/lab/lab`.
        let root = Path::new(env!("DSAU_TARGET_DIR")).join("lab-root");
        let lock = File::create(lock_path(&root)).unwrap();
        lock.lock().unwrap();
        let stamp = root.with_extension("stamp");
        let newest = [
            built.join("dsau"),
            built.join("cfservd"),
            project.join("Makefile"),
            project.join("share"),
            project.join("init"),
            project.join("man"),
        ]
        .iter()
        .map(|path| newest(path))
        .max();
        let version = format!("{built:?} {newest:?}");
        if fs::read_to_string(&stamp).ok().as_ref() != Some(&version) || !root.exists() {
            let _ = fs::remove_file(&stamp);
            let _ = fs::remove_dir_all(&root);
            let ran: Ran = Command::new("make")
                .current_dir(project)
                .args(["-s", "install"])
                .arg(format!("PROFILE={}", built.file_name().unwrap().to_string_lossy()))
                .arg(format!("TARGET={}", built.parent().unwrap().display()))
                // Each lab copies the programs.
                .arg("INSTALL_PROGRAM=install -s")
                .arg(format!("DESTDIR={}", root.display()))
                .env_remove("MAKEFLAGS")
                .output()
                .unwrap()
                .into();
            assert_eq!(ran.code, 0, "make install: {}", ran.all());
            fs::write(&stamp, version).unwrap();
        }
        root
    })
    .clone()
}

fn newest(path: &Path) -> SystemTime {
    let Ok(meta) = fs::metadata(path) else {
        return SystemTime::UNIX_EPOCH;
    };
    let own = meta.modified().unwrap();
    if !meta.is_dir() {
        return own;
    }
    fs::read_dir(path)
        .unwrap()
        .map(|entry| newest(&entry.unwrap().path()))
        .fold(own, Ord::max)
}
