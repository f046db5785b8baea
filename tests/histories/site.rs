//! The machines of one site: a master and two hosts, each with a root directory, an address and a `cfservd` of its own.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};

use dsau::keys::KeyStore;
use dsau::master::{Master, secrets, staging};
use dsau::sys::Paths;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};

use crate::namespace::NETWORK;
use crate::tree::{APPLICATIONS, Files, SERVICES, Tree, VENDOR_FILE};

pub const HOSTS: [usize; 2] = [0, 1];
const MASTER: usize = 2;
/// The status of a program that a signal has ended.
pub const KILLED: i32 = -1;
const SECRET: &str = "values/all/password.age";
const DOWNLOAD: &str = "master_files/all/opt/shop.cfdownload";
const BUILT_DOWNLOAD: &str = "master_files/all/opt/crm.cfdownload";
const OTHER_DOWNLOAD: &str = "master_files/all/opt/erp.cfdownload";

/// The files of the working tree that need a program to make them.
const MADE: [&str; 4] = [SECRET, DOWNLOAD, BUILT_DOWNLOAD, OTHER_DOWNLOAD];

/// The exit status of a command, and all that it has printed.
#[derive(Clone, Debug, Default)]
pub struct Output {
    pub status: i32,
    pub text: String,
}

/// A site with real agents whose state can be saved and restored, so that histories share their first steps.
pub struct SnapshotSite {
    /// The machines are in its directory `now`, and the snapshots beside that.
    dir: tempfile::TempDir,
    /// The third byte of its addresses.
    subnet: u8,
    servers: [Option<Child>; 3],
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("{text}\n")).unwrap();
}

/// The files below a directory, each by its path from `root`.
fn read_below(root: &Path, dir: &Path, files: &mut Files) {
    for entry in fs::read_dir(dir).into_iter().flatten() {
        let path = entry.unwrap().path();
        if path.is_symlink() {
            continue;
        }
        if path.is_dir() {
            read_below(root, &path, files);
        } else {
            let text = String::from_utf8_lossy(&fs::read(&path).unwrap()).trim_end().into();
            files.insert(path.strip_prefix(root).unwrap().to_str().unwrap().into(), text);
        }
    }
}

/// Reads the lines `PATH:TEXT` of `grep -r`.
pub fn parse_files<'a>(lines: impl Iterator<Item = &'a str>) -> Files {
    lines
        .map(|line| line.split_once(':').unwrap())
        .map(|(path, text)| (path.into(), text.into()))
        .collect()
}

#[track_caller]
fn must(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

impl SnapshotSite {
    /// A strict site with staging and secrets. Its hosts have not run yet.
    pub fn new(tree: &Tree) -> SnapshotSite {
        static SUBNETS: AtomicU8 = AtomicU8::new(0);
        let mut site = SnapshotSite {
            dir: tempfile::tempdir().unwrap(),
            subnet: SUBNETS.fetch_add(1, Ordering::Relaxed),
            servers: [None, None, None],
        };
        fs::create_dir(site.path("bin")).unwrap();
        for tool in ["cfagent", "cfrun", "cfshow"] {
            symlink(support::programs().join("dsau"), site.path("bin").join(tool)).unwrap();
        }

        site.exchange_keys();
        site.set_up_master(tree);
        for host in HOSTS {
            site.set_up_host(host);
        }
        site.start_all(&[]);
        site
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.dir.path().join(relative)
    }

    fn paths(&self, machine: usize) -> Paths {
        Paths::under(self.path(["now/web1", "now/web2", "now/master"][machine]))
    }

    /// A path as a host sees it.
    pub fn on_host(&self, host: usize, path: &str) -> PathBuf {
        self.paths(host).at(path)
    }

    fn in_tree(&self, path: &str) -> PathBuf {
        self.paths(MASTER).master().join(path)
    }

    /// Also its name in `cfrun.hosts`.
    pub fn address(&self, machine: usize) -> String {
        let [first, second] = NETWORK;
        format!("{first}.{second}.{}.{}", self.subnet, machine + 11)
    }

    fn exchange_keys(&self) {
        let stores = [0, 1, MASTER].map(|machine| KeyStore::at(self.paths(machine).ppkeys()));
        for store in &stores {
            store.prepare().unwrap();
            KeyStore::create(&store.local()).unwrap();
        }

        let trust = |owner: usize, peer: usize| {
            let key = stores[peer].load_local().unwrap().public();
            stores[owner]
                .trust("root", self.address(peer).parse().unwrap(), &key)
                .unwrap();
        };
        for host in HOSTS {
            trust(host, MASTER);
            trust(MASTER, host);
        }
    }

    fn write_server_policy(&self, machine: usize, control: &str, admit: &str) {
        let address = self.address(machine);
        let policy = format!(
            "control:\n BindToInterface = ( {address} )\n AllowMultipleConnectionsFrom = ( 10. )\n {control}\nadmit:\n {admit}"
        );
        write(&self.paths(machine).work().join("inputs/cfservd.conf"), &policy);
    }

    fn set_up_master(&self, tree: &Tree) {
        let master = self.address(MASTER);
        let top = self.paths(MASTER).master();
        let top = top.display();
        self.write_server_policy(MASTER, "", &format!("{top} 10."));

        // All hosts read the same policy, and take their root and address from the environment.
        let control = "IfElapsed = ( 0 )\n BindToInterface = ( ExecResult(/usr/bin/printenv ADDRESS) )";
        let update = format!(
            "control:\n actionsequence = ( copy )\n {control}\n root = ( ExecResult(/usr/bin/printenv DSAU_ROOT) )\n\
             copy: {top}/inputs dest=$(root)/var/opt/dsau/cfengine/inputs server={master} recurse=inf type=checksum backup=false"
        );
        let main = format!(
            "control:\n StrictSite = ( on )\n actionsequence = ( copy shellcommands )\n {control}\n\
             copy: {top}/master_files dest=/ classdirs=true server={master} backup=false\nimport: any:: cf.main"
        );
        let hosts = format!(
            "bindtointerface={master}\n{} # aliases=web1\n{} # aliases=web2",
            self.address(0),
            self.address(1)
        );
        write(&self.in_tree("inputs/update.conf"), &update);
        write(&self.in_tree("inputs/cfagent.conf"), &main);
        write(&self.in_tree("inputs/cfrun.hosts"), &hosts);

        let records = Master::find(&self.paths(MASTER)).unwrap();
        staging::enable(&records).unwrap();
        secrets::enable(&records).unwrap();
        self.write_tree(tree);
    }

    fn set_up_host(&self, host: usize) {
        let install = |script: &str, path: &str| {
            let path = self.on_host(host, path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let text = fs::read_to_string(support::project().join("tests/histories/host").join(script));
            support::write_program(path, text.unwrap());
        };
        install("agent", "/bin/agent");
        install("update-rc.d", "/usr/sbin/update-rc.d");
        install("service", "/srv/bin/step");
        for service in SERVICES {
            install("service", &format!("/etc/init.d/{service}"));
        }
        for dir in ["/opt", "/run", "/etc/rc2.d"] {
            fs::create_dir_all(self.on_host(host, dir)).unwrap();
        }
        write(&self.on_host(host, VENDOR_FILE.0), VENDOR_FILE.1);

        let agent = self.on_host(host, "/bin/agent");
        let agent = agent.display();
        let control = format!("cfrunCommand = ( {agent} )\n AllowUsers = ( root )");
        self.write_server_policy(host, &control, &format!("{agent} {}", self.address(MASTER)));
        let update = self.paths(host).work().join("inputs/update.conf");
        fs::copy(self.in_tree("inputs/update.conf"), update).unwrap();
    }

    /// Replaces a host by a fresh machine with the same key.
    pub fn reinstall(&mut self, host: usize) {
        self.stop(host);
        let keys = self.paths(host).ppkeys();
        fs::rename(&keys, self.path("keys")).unwrap();
        // The watchdog of a trial may still create files there, so the machine is renamed away first.
        let _ = fs::remove_dir_all(self.path("retired"));
        fs::rename(self.on_host(host, ""), self.path("retired")).unwrap();

        fs::create_dir_all(keys.parent().unwrap()).unwrap();
        fs::rename(self.path("keys"), &keys).unwrap();
        self.set_up_host(host);
        self.start(host);
    }

    /// Has the script `host/service` kill a program, `agent` or `cfrun`, after the next such action.
    pub fn set_trap(&self, host: usize, action: &str, program: &str) {
        write(&self.on_host(host, &format!("/run/trap-{action}")), program);
    }

    pub fn remove_traps(&self, host: usize) {
        for action in ["load", "build", "slow", "fail"] {
            let _ = fs::remove_file(self.on_host(host, &format!("/run/trap-{action}")));
        }
    }

    /// Ends the watchdogs of the trials that a kill has left open. They would revert at a random point of a later step.
    pub fn end_watchdogs(&self) {
        let root = format!("DSAU_ROOT={}/", self.dir.path().display());
        for process in fs::read_dir("/proc").unwrap().flatten() {
            let has = |file: &str, text: &str| {
                fs::read(process.path().join(file)).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text))
            };
            if let Ok(pid) = process.file_name().to_string_lossy().parse::<u32>()
                && has("cmdline", "--await-confirm")
                && has("environ", &root)
            {
                let _ = support::kill(pid, support::Signal::SIGKILL);
            }
        }
    }

    /// Waits for the agents that a killed cfrun has started.
    pub fn await_agents(&self) {
        for server in HOSTS.into_iter().filter_map(|host| self.servers[host].as_ref()) {
            support::wait_for("the end of the agent", || {
                let mut threads = fs::read_dir(format!("/proc/{}/task", server.id())).unwrap().flatten();
                threads.all(|thread| fs::read(thread.path().join("children")).unwrap_or_default().is_empty())
            });
        }
    }

    /// The files of the working tree that differ from one version of the site to the next.
    fn working_tree(&self) -> Files {
        let mut files = Files::new();
        read_below(&self.in_tree(""), &self.in_tree(""), &mut files);
        files.retain(|path, _| {
            path == "inputs/cf.main" || path.starts_with("values/") || path.starts_with("master_files/")
        });
        files
    }

    /// Whether the working tree is this version of the site.
    pub fn has_tree(&self, tree: &Tree) -> bool {
        let mut files = self.working_tree();
        files.retain(|path, _| !MADE.contains(&path.as_str()));
        let is_made = |(path, made): (&str, PathBuf)| fs::read(self.in_tree(path)).ok() == fs::read(made).ok();
        files == tree.on_master() && self.made(tree).into_iter().all(is_made)
    }

    /// The files of [`MADE`] for a version.
    fn made(&self, tree: &Tree) -> [(&str, PathBuf); 4] {
        let other_members = Files::from([("version".into(), tree.other_release.clone())]);
        [
            (
                OTHER_DOWNLOAD,
                self.download(&format!("erp-{}", tree.other_release), &other_members, ""),
            ),
            (SECRET, self.secret(tree)),
            (
                DOWNLOAD,
                self.download(&format!("shop-{}", tree.release), &tree.members(), ""),
            ),
            (
                BUILT_DOWNLOAD,
                self.download(&format!("crm-{}", tree.built_release), &tree.built_members(), ""),
            ),
        ]
    }

    /// Writes a file of the working tree.
    pub fn write(&self, path: &str, text: &str) {
        write(&self.in_tree(path), text);
    }

    pub fn remove(&self, path: &str) {
        fs::remove_file(self.in_tree(path)).unwrap();
    }

    /// Overwrites the member with this content in the master's store.
    pub fn damage_download(&self, content: &str) {
        let records = Master::find(&self.paths(MASTER)).unwrap().records().join("downloads");
        let mut files = Files::new();
        read_below(&records, &records, &mut files);
        let (path, _) = files.iter().find(|(_, text)| *text == content.trim_end()).unwrap();
        fs::remove_file(records.join(path)).unwrap();
        fs::write(records.join(path), "x".repeat(content.len())).unwrap();
    }

    /// Edits the working tree. Files that stay the same are not touched.
    pub fn write_tree(&self, tree: &Tree) {
        let old = self.working_tree();
        let new = tree.on_master();
        for path in old
            .keys()
            .filter(|path| !new.contains_key(*path) && !MADE.contains(&path.as_str()))
        {
            fs::remove_file(self.in_tree(path)).unwrap();
            let _ = fs::remove_dir(self.in_tree(path).parent().unwrap());
        }
        for (path, text) in new.iter().filter(|(path, text)| old.get(*path) != Some(text)) {
            write(&self.in_tree(path), text);
        }

        for (path, made) in self.made(tree) {
            let path = self.in_tree(path);
            if fs::read(&path).ok() != fs::read(&made).ok() {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::copy(made, path).unwrap();
            }
        }
    }

    /// The encrypted secret of a version. It is made once, because age(1) never gives the same file twice.
    fn secret(&self, tree: &Tree) -> PathBuf {
        let plain = self.path(&format!("secrets/{}", tree.secret));
        let encrypted = plain.with_extension("age");
        if !encrypted.exists() {
            write(&plain, &tree.secret);
            must(
                Command::new("age")
                    .arg("-R")
                    .arg(self.in_tree("recipients"))
                    .arg("-o")
                    .args([&encrypted, &plain]),
            );
        }
        encrypted
    }

    /// The pinned `.cfdownload` file of a release, with further `keys`. A member whose text begins with `->` is a link.
    pub fn download(&self, name: &str, members: &Files, keys: &str) -> PathBuf {
        let dir = self.path(&format!("releases/{name}"));
        let file = dir.with_extension("cfdownload");
        if !file.exists() {
            for (path, text) in members {
                match text.strip_prefix("->") {
                    Some(target) => symlink(target, dir.join(path)).unwrap(),
                    None => write(&dir.join(path), text),
                }
            }
            let archive = dir.with_extension("tar");
            must(
                Command::new("tar")
                    .arg("-C")
                    .arg(&dir)
                    .arg("-cf")
                    .arg(&archive)
                    .arg("."),
            );
            write(
                &file,
                &format!("url = 'file://{}'\ntake = '.'\n{keys}", archive.display()),
            );
            must(self.command(MASTER, &self.path("bin/cfrun")).arg("--pin").arg(&file));
        }
        file
    }

    fn command(&self, machine: usize, program: &Path) -> Command {
        let mut command = Command::new(program);
        command
            .env("DSAU_ROOT", self.paths(machine).at("").components().as_path())
            .env("ADDRESS", self.address(machine))
            .env("CFAGENT", self.path("bin/cfagent"))
            .env_remove("CFINPUTS")
            .env_remove("JOURNAL_STREAM")
            .stdin(Stdio::null());
        command
    }

    fn run(&self, machine: usize, program: &Path, args: &[&str]) -> Output {
        let output = self.command(machine, program).args(args).output().unwrap();
        Output {
            status: output.status.code().unwrap_or(KILLED),
            text: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
        }
    }

    /// Runs `cfrun` or `cfshow`.
    pub fn on_master(&self, tool: &str, args: &[&str]) -> Output {
        let program = self.path("bin").join(tool);
        let announced = [
            "-c",
            r#"echo $$ >"$DSAU_ROOT/pid"; exec "$0" "$@""#,
            program.to_str().unwrap(),
        ];
        let output = self.run(MASTER, Path::new("sh"), &[&announced, args].concat());
        fs::remove_file(self.paths(MASTER).at("/pid")).unwrap();

        if output.status == KILLED {
            self.await_agents();
        }
        output
    }

    pub fn start_cfrun(&self, args: &[&str]) -> Child {
        let mut command = self.command(MASTER, &self.path("bin/cfrun"));
        command
            .args(args)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap()
    }

    pub fn cfagent(&self, host: usize, args: &[&str]) -> Output {
        self.run(host, &self.on_host(host, "/bin/agent"), args)
    }

    pub fn stop_service(&self, host: usize, service: &str) -> Output {
        self.run(host, &self.on_host(host, &format!("/etc/init.d/{service}")), &["stop"])
    }

    /// The files of a host below `/opt` and `/srv`.
    pub fn disk(&self, host: usize) -> Files {
        let mut files = Files::new();
        for top in ["/opt", "/srv"] {
            read_below(&self.on_host(host, ""), &self.on_host(host, top), &mut files);
        }
        files.remove("srv/bin/step");

        // Of the built releases, only the current one counts.
        for application in APPLICATIONS {
            if let Ok(target) = self.on_host(host, &format!("/opt/{application}")).read_link() {
                let current = format!("{}/", target.strip_prefix("/").unwrap().display());
                files = files
                    .into_iter()
                    .map(|(path, text)| (path.replace(&current, &format!("opt/{application}/")), text))
                    .collect();
            }
            files.retain(|path, _| !path.starts_with(&format!("opt/{application}.")));
        }
        files
            .into_iter()
            .map(|(path, text)| (format!("/{path}"), text))
            .collect()
    }

    /// Runs a line of sh(1) on a host, where it sees `/opt` and `/srv` as the agent does.
    pub fn shell(&self, host: usize, line: &str) -> Output {
        let line = format!("mount -n --bind $DSAU_ROOT/opt /opt; mount -n --bind $DSAU_ROOT/srv /srv; {line}");
        self.run(host, Path::new("unshare"), &["--mount", "sh", "-ec", &line])
    }

    /// What a service has loaded, if it runs.
    pub fn loaded(&self, host: usize, service: &str) -> Option<Files> {
        let text = fs::read_to_string(self.on_host(host, &format!("/run/{service}"))).ok()?;
        Some(parse_files(text.lines()))
    }

    pub fn is_drained(&self, host: usize, service: &str) -> bool {
        self.on_host(host, &format!("/run/{service}.drained")).exists()
    }

    pub fn is_enabled(&self, host: usize, service: &str) -> bool {
        self.on_host(host, &format!("/etc/rc2.d/S01{service}")).exists()
    }

    /// Empties the log of a host, and returns it.
    pub fn take_log(&self, host: usize) -> String {
        let path = self.on_host(host, "/log");
        let text = fs::read_to_string(&path).unwrap_or_default();
        fs::write(&path, "").unwrap();
        text
    }

    pub fn start(&mut self, machine: usize) {
        if self.servers[machine].is_some() {
            return;
        }
        let log = self.path(&format!("cfservd-{machine}.log"));
        let server = self
            .command(machine, &support::programs().join("cfservd"))
            .args(["-F", "-v", "--one-process"])
            .stdout(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .spawn();
        let server = self.servers[machine].insert(server.unwrap());

        support::wait_for("cfservd", || {
            let text = fs::read_to_string(&log).unwrap();
            assert!(server.try_wait().unwrap().is_none(), "cfservd has ended:\n{text}");
            text.contains("listening on")
        });
    }

    pub fn stop(&mut self, machine: usize) {
        if let Some(mut server) = self.servers[machine].take() {
            let _ = support::kill(server.id(), support::Signal::SIGTERM);
            let _ = server.wait();
        }
    }

    fn start_all(&mut self, absent: &[usize]) {
        for machine in [0, 1, MASTER].into_iter().filter(|machine| !absent.contains(machine)) {
            self.start(machine);
        }
    }

    fn stop_all(&mut self) {
        for machine in [0, 1, MASTER] {
            self.stop(machine);
        }
    }

    fn copy(&self, from: &str, to: &str) {
        let _ = fs::remove_dir_all(self.path(to));
        must(Command::new("cp").arg("-aT").args([self.path(from), self.path(to)]));
    }

    /// Keeps a copy of all machines. The servers of `absent` hosts stay off.
    pub fn save(&mut self, name: &str, absent: &[usize]) {
        self.stop_all();
        self.copy("now", name);
        self.start_all(absent);
    }

    /// Returns all machines to a copy.
    pub fn restore(&mut self, name: &str, absent: &[usize]) {
        self.stop_all();
        self.copy(name, "next");
        // The watchdog of the last trial may still look at its host, and would create the directories that it misses.
        let next = self.path("next");
        let now = self.path("now");
        renameat2(AT_FDCWD, &next, AT_FDCWD, &now, RenameFlags::RENAME_EXCHANGE).unwrap();
        self.start_all(absent);
    }
}

impl Drop for SnapshotSite {
    fn drop(&mut self) {
        self.stop_all();
    }
}
