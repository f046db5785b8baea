//! Reads the facts of this machine from files, without starting a program.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use nix::time::{ClockId, clock_gettime};

use super::{Facts, updates};
use dsau_base::sys::procfs::Stat;
use dsau_base::sys::{Paths, clock};

/// The unit of times in /proc.
const TICKS_PER_SECOND: u64 = 100;

impl Facts {
    pub fn read(paths: &Paths) -> Facts {
        let since_boot = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(0, |time| time.tv_sec().unsigned_abs());
        // A container is younger than its kernel.
        let uptime = since_boot.saturating_sub(Stat::of(1).map_or(0, |init| init.start / TICKS_PER_SECOND));
        let kernel = nix::sys::utsname::uname().map(|names| names.release().to_string_lossy().into_owned());
        let mut facts = Facts {
            system: system(paths).unwrap_or_default(),
            kernel: kernel.unwrap_or_default(),
            uptime,
            reboot_needed: reboot_needed(paths, clock::seconds().saturating_sub_unsigned(uptime)),
            updates: updates::last_count(paths),
        };
        facts.shorten();
        facts
    }
}

fn system(paths: &Paths) -> Option<String> {
    let files = ["/etc/os-release", "/usr/lib/os-release"];
    let text = files.iter().find_map(|file| fs::read_to_string(paths.at(file)).ok())?;
    let name = text.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="))?;
    Some(name.trim().trim_matches(['"', '\'']).into())
}

/// The rule of cfshow(8). `crates/fanout/src/fan/reboot/host.sh` has the same one, for hosts without dsau.
fn reboot_needed(paths: &Paths, booted: i64) -> Option<bool> {
    let exists = |path: &&str| paths.at(path).exists();
    if ["/run/reboot-required", "/run/reboot-needed"].iter().any(exists) {
        return Some(true);
    }
    let entries = |dir: &str| fs::read_dir(paths.at(dir)).into_iter().flatten().flatten();
    let kernels = entries("/boot").filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"vmlinu"));
    let mut files: Vec<PathBuf> = kernels.map(|entry| entry.path()).collect();
    let is_known = !files.is_empty() || ["/var/lib/dpkg/status", "/var/lib/rpm"].iter().any(exists);
    let multiarch = format!("/lib/{}-linux-gnu", std::env::consts::ARCH);
    files.extend(["/lib", "/lib64", &multiarch].map(|dir| paths.at(dir).join("libc.so.6")));
    // Packages keep the time of modification that a file had when it was built.
    let is_new = |file: &PathBuf| file.metadata().is_ok_and(|meta| meta.ctime() > booted);
    if files.iter().any(is_new) {
        Some(true)
    } else {
        is_known.then_some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reboot_is_needed_after_a_new_kernel_or_a_request() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, now) = (Paths::under(dir.path()), clock::seconds());
        let create = |file: &str| {
            fs::create_dir_all(paths.at(file).parent().unwrap()).unwrap();
            fs::write(paths.at(file), "").unwrap();
        };
        assert_eq!(reboot_needed(&paths, now - 9), None);
        create("/boot/vmlinuz-6.1.0-9-amd64");
        assert_eq!(reboot_needed(&paths, now - 9), Some(true));
        assert_eq!(reboot_needed(&paths, now + 99), Some(false));
        create("/run/reboot-required");
        assert_eq!(reboot_needed(&paths, now + 99), Some(true));
    }
}
