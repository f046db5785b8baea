//! `cfagent` as a user runs it, in a root directory of its own (`DSAU_ROOT`).

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// A machine of its own: a root prefix with an inputs directory, and a folder W for what policies are about.
pub struct Client {
    pub top: TempDir,
}

pub struct Ran {
    pub status: i32,
    pub out: String,
    pub err: String,
}

impl Client {
    pub fn new() -> Client {
        let lab = Client {
            top: tempfile::tempdir().unwrap(),
        };
        fs::create_dir_all(lab.inputs()).unwrap();
        fs::create_dir(lab.w()).unwrap();
        fs::set_permissions(lab.w(), fs::Permissions::from_mode(0o755)).unwrap();
        lab
    }

    pub fn root(&self) -> &Path {
        self.top.path()
    }

    pub fn work(&self) -> PathBuf {
        self.top.path().join("var/opt/dsau/cfengine")
    }

    pub fn inputs(&self) -> PathBuf {
        self.work().join("inputs")
    }

    pub fn w(&self) -> PathBuf {
        self.top.path().join("W")
    }

    /// Replaces the word `W` before a slash by the path of the folder. The random name of a temporary directory may end in W, and stays.
    pub fn with_paths(&self, text: &str) -> String {
        let folder = self.w().display().to_string();
        let mut replaced = String::new();
        let mut pieces = text.split("W/");
        replaced += pieces.next().unwrap_or_default();
        for piece in pieces {
            let ends_a_name = replaced.ends_with(|c: char| c.is_ascii_alphanumeric()) && !replaced.ends_with("\\n");
            replaced += if ends_a_name { "W" } else { &folder };
            replaced += "/";
            replaced += piece;
        }
        replaced
    }

    /// Writes a policy file; `W` stands for the folder.
    pub fn policy(&self, name: &str, text: &str) {
        fs::write(self.inputs().join(name), self.with_paths(text)).unwrap();
    }

    pub fn file(&self, name: &str, content: &str, mode: u32) -> PathBuf {
        let path = self.w().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        match mode & 0o111 {
            0 => fs::write(&path, content).unwrap(),
            _ => crate::write_program(&path, content),
        }
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        path
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.w().join(name)).unwrap()
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(assert_cmd::cargo::cargo_bin!("cfagent"));
        command
            .args(args)
            .env("DSAU_ROOT", self.top.path())
            .env_remove("CFINPUTS");
        command
    }

    /// Runs the agent. Paths and the host's prefix are shortened in what it printed.
    pub fn run(&self, args: &[&str]) -> Ran {
        let output = self.command(args).output().unwrap();
        let shorten = |bytes: &[u8]| {
            let text = String::from_utf8_lossy(bytes);
            let text = text.replace(&self.w().display().to_string(), "W");
            let text = text.replace(&self.inputs().display().to_string(), "I");
            let lines = text.lines().map(|line| match line.strip_prefix("cfengine:") {
                Some(rest) => rest.split_once(": ").map_or(rest, |(_, said)| said),
                None => line,
            });
            lines.collect::<Vec<_>>().join("\n")
        };
        Ran {
            status: output.status.code().unwrap(),
            out: shorten(&output.stdout),
            err: shorten(&output.stderr),
        }
    }

    /// Everything below W.
    pub fn snapshot(&self) -> Vec<String> {
        tree(&self.w())
    }
}

/// Everything below a directory: path, type and mode, modification time, content or target.
pub fn tree(top: &Path) -> Vec<String> {
    fn walk(dir: &Path, out: &mut Vec<String>) {
        let mut entries: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        entries.sort();
        for path in entries {
            let meta = fs::symlink_metadata(&path).unwrap();
            let content = match (meta.is_file(), meta.is_symlink()) {
                (true, _) => format!("{:?}", fs::read(&path).unwrap()),
                (_, true) => format!("{:?}", fs::read_link(&path).unwrap()),
                _ => String::new(),
            };
            let times = (meta.mtime(), meta.mtime_nsec());
            out.push(format!("{path:?} {:o} {times:?} {content}", meta.mode()));
            if meta.is_dir() {
                walk(&path, out);
            }
        }
    }
    let mut out = Vec::new();
    walk(top, &mut out);
    out
}

/// Waits until no watchdog of the agent is left in this root.
pub fn wait_for_watchdog(root: &Path) {
    let root = format!("DSAU_ROOT={}\0", root.display());
    let is_watchdog = |process: fs::DirEntry| {
        let has = |file, text: &str| fs::read_to_string(process.path().join(file)).is_ok_and(|all| all.contains(text));
        has("cmdline", "--await-confirm") && has("environ", &root)
    };
    crate::wait_for("the watchdog", || {
        !fs::read_dir("/proc").unwrap().flatten().any(is_watchdog)
    });
}
