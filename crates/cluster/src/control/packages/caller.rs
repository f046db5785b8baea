//! Whether the halt of a package would end the command that asks for it.
//!
//! A halt kills the processes that keep a file system of the package busy, and removes its addresses. If that hits the shell of the
//! administrator, the rest of `cmhaltpkg web && cmrunpkg -n n2 web` never runs, and the package stays down.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;

/// How this command, or a process that it descends from, depends on a package.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallerDependency {
    /// A working directory.
    #[error("the working directory of {process} is {}", .path.display())]
    Directory {
        /// `bash (pid 17)`
        process: String,
        /// The directory.
        path: PathBuf,
    },
    /// An open file or the program itself.
    #[error("{process} has {} open", .path.display())]
    File {
        /// `bash (pid 17)`
        process: String,
        /// The file.
        path: PathBuf,
    },
    /// The ssh session.
    #[error("this session is connected to its address {0}")]
    Address(IpAddr),
}

impl CallerDependency {
    /// What an administrator can do about it. `node`: this node.
    pub fn hint(&self, node: &str) -> String {
        match self {
            CallerDependency::Directory { .. } => "run 'cd /' in that shell first, or use another node".to_string(),
            CallerDependency::File { .. } => "move the script or log file elsewhere, or use another node".to_string(),
            CallerDependency::Address(_) => format!("log in to the node's own address: 'ssh {node}'"),
        }
    }
}

/// This process and its ancestors, without init.
fn lineage() -> Vec<u32> {
    let parent = |pid: &u32| {
        let status = fs::read(format!("/proc/{pid}/status")).ok()?;
        let field = status.lines().find_map(|line| line.strip_prefix(b"PPid:"))?;
        let parent: u32 = field.trim().to_str().ok()?.parse().ok()?;
        (parent > 1).then_some(parent)
    };
    std::iter::successors(Some(std::process::id()), parent).collect()
}

/// What this command and its ancestors use.
pub struct Caller {
    /// Working directories and open files, each with the number of its device.
    files: Vec<(u64, CallerDependency)>,
    /// The local addresses of their ssh sessions.
    addresses: Vec<IpAddr>,
}

impl Caller {
    /// Reads it from `/proc`. The outermost process comes first: it is the one that has to change its directory.
    pub fn current() -> Caller {
        let mut files = Vec::new();
        let mut addresses = Vec::new();
        for pid in lineage().into_iter().rev() {
            let directory = PathBuf::from(format!("/proc/{pid}"));
            let name = fs::read_to_string(directory.join("comm")).unwrap_or_default();
            let process = format!("{} (pid {pid})", name.trim());
            let target = |link: &Path| Some((fs::metadata(link).ok()?.dev(), fs::read_link(link).ok()?));
            if let Some((device, path)) = target(&directory.join("cwd")) {
                let process = process.clone();
                files.push((device, CallerDependency::Directory { process, path }));
            }

            let links = fs::read_dir(directory.join("fd"))
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
                .chain([directory.join("exe")]);
            for (device, path) in links.filter_map(|link| target(&link)) {
                let process = process.clone();
                files.push((device, CallerDependency::File { process, path }));
            }
            // The environment of each ancestor is read, because sudo(8) removes `SSH_CONNECTION`.
            addresses.extend(ssh_address(&fs::read(directory.join("environ")).unwrap_or_default()));
        }
        Caller { files, addresses }
    }

    /// How the caller depends on these mount points and addresses, if it does.
    pub fn dependency(&self, mount_points: &[PathBuf], addresses: &[IpAddr]) -> Option<CallerDependency> {
        let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
        // The caller depends on a mount point if it uses a file below it, or any file on the same device, whatever its path.
        // A bind mount, however, shares its device with files that the halt does not affect. So a device counts only if it differs from
        // the device of the parent directory of the mount point, and from the device of `/`.
        let own_device = |point: &PathBuf| device(point).filter(|own| point.parent().and_then(device) != Some(*own));
        let root = device(Path::new("/"));
        let devices: Vec<u64> = mount_points
            .iter()
            .filter_map(own_device)
            .filter(|own| Some(*own) != root)
            .collect();

        let file = self.files.iter().find(|(device, dependency)| match dependency {
            CallerDependency::Directory { path, .. } | CallerDependency::File { path, .. } => {
                devices.contains(device) || mount_points.iter().any(|point| path.starts_with(point))
            }
            CallerDependency::Address(_) => false,
        });
        let address = self.addresses.iter().find(|address| addresses.contains(address));
        file.map(|(_, dependency)| dependency.clone())
            .or(address.copied().map(CallerDependency::Address))
    }
}

/// The third word of `SSH_CONNECTION`, see ssh(1).
fn ssh_address(environment: &[u8]) -> Option<IpAddr> {
    let value = environment
        .split(|byte| *byte == 0)
        .find_map(|variable| variable.strip_prefix(b"SSH_CONNECTION="))?;
    let address: IpAddr = value.fields().nth(2)?.to_str().ok()?.parse().ok()?;
    Some(address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_file_below_a_mount_point_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let points = [directory.path().canonicalize().unwrap()];
        assert_eq!(Caller::current().dependency(&points, &[]), None);
        let _log = fs::File::create(points[0].join("log")).unwrap();
        let found = Caller::current().dependency(&points, &[]);
        assert!(matches!(found, Some(CallerDependency::File { path, .. }) if path == points[0].join("log")));
    }

    #[test]
    fn ssh_session_has_a_local_address() {
        let environment = b"A=1\0SSH_CONNECTION=192.0.2.9 50000 ::ffff:192.0.2.100 22\0";
        assert_eq!(ssh_address(environment), "192.0.2.100".parse().ok());
        assert_eq!(ssh_address(b"A=1\0"), None);
    }
}
