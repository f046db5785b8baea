//! A saved site, unpacked into a temporary directory. Its files name absolute paths, so agents run only in namespaces, where the
//! directory of a machine is the root.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use assert_cmd::Command;
use assert_cmd::assert::Assert;

pub const MASTER: &str = "master";
pub const CLIENT: &str = "client1";
pub const TREE: &str = "/var/opt/dsau/cfengine_master";
pub const RECORDS: &str = "/var/opt/dsau/cfengine/records";
pub const STATE: &str = "/var/opt/dsau/cfengine/state";

const NAMESPACES: [&str; 6] = [
    "--map-root-user",
    "--net",
    "--pid",
    "--fork",
    "--kill-child",
    "--mount-proc",
];

pub struct StoredSite {
    release: &'static str,
    dir: tempfile::TempDir,
    /// All processes of the machines end with this one.
    namespaces: Option<Child>,
}

impl StoredSite {
    pub fn unpack(release: &'static str) -> StoredSite {
        let dir = tempfile::tempdir().unwrap();
        Command::new("tar")
            .args(["--no-same-owner", "-xpJf"])
            .arg(support::project().join(format!("tests/data/stored/{release}.tar.xz")))
            .current_dir(&dir)
            .assert()
            .success();
        StoredSite {
            release,
            dir,
            namespaces: None,
        }
    }

    /// The site with its machines switched on, and no daemon running. `None` if the test is skipped.
    pub fn boot(release: &'static str) -> Option<StoredSite> {
        if !testkit::has(&["xz", "age", "unshare", "nsenter", "hostname"]) {
            return None;
        }
        let probe = "PATH=$PATH:/usr/sbin:/sbin; ip link add one type veth peer name other";
        if Command::new("unshare")
            .args(NAMESPACES)
            .args(["sh", "-c", probe])
            .ok()
            .is_err()
        {
            testkit::skip("needs user namespaces with a network");
            return None;
        }

        let mut site = StoredSite::unpack(release);
        let mut child = std::process::Command::new("unshare")
            .args(NAMESPACES)
            .arg(support::project().join("tests/cli/stored/boot"))
            .arg(site.dir.path())
            .args(["dsau", "cfservd"].map(|program| support::programs().join(program).canonicalize().unwrap()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let first_line = BufReader::new(child.stdout.take().unwrap()).lines().next();
        site.namespaces = Some(child);
        assert_eq!(first_line.transpose().unwrap().as_deref(), Some("ready"));
        Some(site)
    }

    /// Whether the site is of this release or a later one.
    pub fn since(&self, release: &str) -> bool {
        self.release >= release
    }

    pub fn path(&self, host: &str, path: &str) -> PathBuf {
        self.dir.path().join(host).join(path.trim_start_matches('/'))
    }

    /// The text of a file without its last line end.
    #[track_caller]
    pub fn read(&self, host: &str, path: &str) -> String {
        let text = fs::read_to_string(self.path(host, path));
        text.unwrap_or_else(|error| error.to_string()).trim_end().into()
    }

    /// The files below a directory, without locks and temporary files.
    pub fn files(&self, host: &str, dir: &str) -> BTreeMap<PathBuf, String> {
        fn add(top: &Path, dir: &Path, files: &mut BTreeMap<PathBuf, String>) {
            for entry in fs::read_dir(dir).into_iter().flatten().map(Result::unwrap) {
                let name = entry.file_name().into_string().unwrap();
                let is_temporary = name.starts_with(".dsau-") || (name.starts_with('.') && name.ends_with(".new"));
                let kind = entry.file_type().unwrap();
                if kind.is_dir() {
                    add(top, &entry.path(), files);
                } else if kind.is_file() && !name.ends_with("lock") && !is_temporary {
                    let text = String::from_utf8_lossy_owned(fs::read(entry.path()).unwrap());
                    files.insert(entry.path().strip_prefix(top).unwrap().into(), text);
                }
            }
        }
        let mut files = BTreeMap::new();
        add(&self.path(host, dir), &self.path(host, dir), &mut files);
        files
    }

    /// Runs a line of the shell on a machine of a booted site.
    pub fn on(&self, host: &str, line: &str) -> Assert {
        let namespaces = format!("/proc/{}/ns", self.namespaces.as_ref().unwrap().id());
        let machine = self.dir.path().join(host).display().to_string();
        Command::new("nsenter")
            .arg("--preserve-credentials")
            .arg(format!("--user={namespaces}/user"))
            .arg(format!("--mount={namespaces}/mnt"))
            .arg(format!("--pid={namespaces}/pid_for_children"))
            .args([
                "nsenter",
                &format!("--net={machine}.net"),
                &format!("--uts={machine}.uts"),
            ])
            .args([
                "env",
                "-i",
                "HOME=/root",
                "PATH=/opt/dsau/sbin:/usr/sbin:/usr/bin:/sbin:/bin",
            ])
            .args(["chroot", &machine, "sh", "-ec", line])
            .timeout(support::PATIENCE)
            .assert()
            .append_context("line", format!("{host}# {line}"))
    }

    /// As [`StoredSite::on`], for a line that must succeed. Returns its output.
    #[track_caller]
    pub fn must(&self, host: &str, line: &str) -> String {
        stdout(self.on(host, line))
    }

    /// Runs a tool that only needs the files of dsau, outside of the namespaces. It must succeed.
    #[track_caller]
    pub fn tool(&self, host: &str, words: &[&str]) -> String {
        let program = Path::new(env!("CARGO_BIN_EXE_dsau")).with_file_name(words[0]);
        let mut command = Command::new(program);
        command
            .args(&words[1..])
            .env("DSAU_ROOT", self.path(host, ""))
            .env_remove("CFINPUTS");
        stdout(command.assert().append_context("release", self.release))
    }

    /// Starts `cfservd`. The namespace has no second user for its network process.
    pub fn serve(&self, host: &str) {
        self.must(host, "cfservd -F --one-process >/tmp/cfservd.log 2>&1 &");
        support::wait_for("cfservd", || {
            self.read(host, "/tmp/cfservd.log").contains("listening on")
        });
    }
}

#[track_caller]
fn stdout(assert: Assert) -> String {
    String::from_utf8_lossy_owned(assert.success().get_output().stdout.clone())
}

impl Drop for StoredSite {
    fn drop(&mut self) {
        if let Some(child) = &mut self.namespaces {
            // This closes its input.
            let _ = child.wait();
        }
    }
}
