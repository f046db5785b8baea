//! Two nodes and a package whose disk is mounted at `logs`. A rename stands for the mount.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::rc::Rc;

use dsau_cluster::package::text_logs::{POSITIONS, PackageMount};

use super::*;

#[derive(Default)]
struct Node {
    point: PathBuf,
    mount: RefCell<Option<PackageMount>>,
    is_disk_full: Cell<bool>,
}

impl disks::Cluster for Rc<Node> {
    fn mounted(&self) -> Vec<PackageMount> {
        Vec::from_iter(self.mount.borrow().clone())
    }

    fn unmounted(&self) -> Vec<PathBuf> {
        Vec::from_iter(self.mount.borrow().is_none().then(|| self.point.clone()))
    }

    fn save_positions(&self, mount: &PackageMount, text: &str) -> io::Result<()> {
        if self.is_disk_full.get() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        dsau_base::sys::replace(&mount.point.join(POSITIONS), text.as_bytes(), 0o600)
    }
}

struct Site {
    hosts: [Host; 2],
    nodes: [Rc<Node>; 2],
    owner: usize,
    lines: Vec<String>,
}

impl Site {
    fn new() -> Self {
        let mut hosts = [Host::new("logs"), Host::new("logs")];
        hosts[1].settings.text_logs = hosts[0].settings.text_logs.clone();
        fs::create_dir(hosts[0].path("../disk")).unwrap();
        let point = hosts[0].path("").canonicalize().unwrap();
        let node = || {
            Rc::new(Node {
                point: point.clone(),
                ..Node::default()
            })
        };
        let mut site = Site {
            hosts,
            nodes: [node(), node()],
            owner: 1,
            lines: Vec::new(),
        };
        site.run("collect");
        site.owner = 0;
        site.run("collect");
        site
    }

    fn set_mount(&self, is_ready: Option<bool>) {
        let node = &self.nodes[self.owner];
        node.mount.replace(is_ready.map(|is_ready| PackageMount {
            point: node.point.clone(),
            package: "db".to_string(),
            is_ready,
            is_writable: true,
        }));
    }

    fn collect(&mut self) {
        let host = &mut self.hosts[self.owner];
        let paths = Paths::under(host.root.path());
        let tailer = host.tailer.get_or_insert_with(|| Tailer::new(&paths).unwrap());
        tailer.disks.cluster = Box::new(Rc::clone(&self.nodes[self.owner]));
        host.collect();
        self.lines.append(&mut host.lines);
    }

    /// Runs steps on the current node. A number is a new line of app.log, and an unknown step is a shell line.
    fn run(&mut self, steps: &str) {
        for step in steps.split('|').map(str::trim) {
            match step {
                "collect" => self.collect(),
                "mount" => self.run("cd ..; mv logs local; mv disk logs"),
                "unmount" => {
                    self.run("cd ..; mv logs disk; mv local logs");
                    self.set_mount(None);
                }
                "ready" | "unready" => self.set_mount(Some(step == "ready")),
                "start" => self.run("mount | unready | collect | ready | collect"),
                "halt" => {
                    self.run("unready | collect");
                    assert!(self.hosts[self.owner].tailer.as_ref().unwrap().files.is_empty());
                    self.run("unmount | collect");
                }
                "kill" => self.hosts[self.owner].tailer = None,
                "switch" => self.owner = 1 - self.owner,
                "move" => self.run("halt | switch | start"),
                "crash" => self.run("kill | unmount | collect | switch | start"),
                "full" => self.nodes[self.owner].is_disk_full.set(true),
                line if line.parse::<u32>().is_ok() => self.hosts[0].append("app.log", &format!("{line}\n")),
                line => self.hosts[0].shell(line),
            }
        }
    }

    /// The lines and the number of reported losses.
    fn result(&self) -> (String, usize) {
        (self.lines.join(" "), self.hosts.iter().map(|host| host.losses).sum())
    }
}

#[test]
fn each_line_arrives_once() {
    for steps in [
        "start | 1 | move | 2 | move | 3 | halt",
        "start | 1 | collect | 2 | crash | 3 | crash",
        "start | 1 | halt | kill | start | 2 | collect | kill | 3 | collect",
        "start | 1 | move | 2 | mv app.log app.log.1; gzip app.log.1 | 3 | crash | move",
        "start | 1 | collect | 2 | cp app.log app.log.1; : >app.log | 3 | crash | move",
        "start | 1 | move | 2 | mv app.log app.log.1 | 3 | collect | rm app.log.1 | move",
        "start | 1 | printf 2 >>app.log | move | echo >>app.log | 3 | move",
        "start | 1 | collect | rm .clog_tail.state | move | 2 | 3 | collect",
        "start | 1 | collect | rm .clog_tail.state | collect | crash | 2 | 3 | collect",
        // The local state is ahead of the disk.
        "start | 1 | collect | full | 2 | collect | kill | 3 | collect",
        // The disk hides a local log.
        "1 | collect | start | 2 | halt | start | 3 | halt",
        // An earlier version has read the disk as a local one.
        "mount | 1 | collect | kill | ready | 2 | collect | move | 3 | move",
    ] {
        let mut site = Site::new();
        site.run(steps);
        assert_eq!(site.result(), ("1 2 3".into(), 0), "{steps}");
    }
}

#[test]
fn failed_save_repeats_lines_and_is_reported() {
    let mut site = Site::new();
    site.run("start | 1 | collect | full | 2 | collect | collect");
    assert!(site.hosts[0].problems().contains("another node would repeat lines"));
    site.run("move");
    assert_eq!(site.result(), ("1 2 2".into(), 0));
}

#[test]
fn untrusted_positions_skip_nothing() {
    for damage in [
        "chmod 666 $f",
        "echo { >$f",
        "mv $f other; ln -s other $f",
        "rm $f; mkfifo $f",
    ] {
        let mut site = Site::new();
        site.run(&format!("start | 1 | collect | f={POSITIONS}; {damage} | crash"));
        assert_eq!(site.result(), ("1 1".into(), 1), "{damage}");
    }
}

#[test]
fn positions_cannot_name_files_elsewhere() {
    let mut site = Site::new();
    site.run("mount | 1 | echo secret >../private.1");
    let host = &site.hosts[0];
    let secret = host.path("../private.1").metadata().unwrap();
    let files = ["../private", "gone.log"].map(|name| {
        serde_json::json!({
            "log": {"path": host.path(name)}, "directory": host.root.path(), "inode": secret.ino(),
            "offset": 1, "head": b"s", "complete": true,
        })
    });
    let positions = serde_json::json!({"files": files, "copies": [], "directories": []});
    host.append(POSITIONS, &positions.to_string());
    fs::set_permissions(host.path(POSITIONS), fs::Permissions::from_mode(0o600)).unwrap();
    site.run("ready | collect");
    assert_eq!(site.result(), ("1".into(), 0));
}

#[test]
fn only_the_owner_reports_a_missing_log() {
    let mut site = Site::new();
    assert_eq!(site.hosts[0].problems(), "");
    site.run("start");
    assert!(site.hosts[0].problems().contains("has no *.log files"));
}

#[test]
fn node_that_gets_the_setting_late_reads_the_rotations() {
    let mut site = Site::new();
    let settings = std::mem::take(&mut site.hosts[1].settings.text_logs);
    site.run("mount | echo old >app.log.9; touch -d yesterday app.log.9 | ready | 1 | collect | move");
    site.run("mv app.log app.log.2 | 2 | mv app.log app.log.1 | 3");
    site.hosts[1].settings.text_logs = settings;
    site.run("collect");
    assert_eq!(site.result(), ("1 2 3".into(), 0));
}

#[test]
fn disk_without_a_setting_is_left_alone() {
    let mut site = Site::new();
    site.run("start | 1 | collect");
    site.hosts[0].settings.text_logs.clear();
    site.run("collect | halt | mount | rm .clog_tail.state | ready | collect");
    assert!(!site.hosts[0].path(POSITIONS).exists());
}
