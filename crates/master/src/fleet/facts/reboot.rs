//! Decides whether this machine needs a reboot because old code still runs, by the rule of cfshow(8).
//! `crates/fanout/src/fan/reboot/needed.sh` has the same rule, for hosts without dsau.
//!
//! Two parts of the answer are slow: asking dnf, and reading the memory mappings of all processes. So [`refresh`] does both before a
//! scheduled run, and stores the result as a [`Survey`]. The run itself calls [`reasons`], which never asks dnf, and examines all
//! processes only if there is no current survey.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use super::updates::{dnf, installed_packages};
use dsau_base::sys::{Paths, child};
use dsau_transfer::state::Store;

const FILE: &str = "reboot-reasons";

/// What [`refresh`] has found.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Survey {
    /// The survey holds only for this boot, and while the package database has the time `installed`.
    boot_id: String,
    installed: Option<(i64, i64)>,
    /// The processes of services that ran old code.
    processes: Vec<u32>,
    /// The packages for which dnf asks for a reboot.
    packages: Vec<String>,
}

impl Survey {
    fn empty(paths: &Paths) -> Survey {
        Survey {
            boot_id: fs::read_to_string(paths.at("/proc/sys/kernel/random/boot_id")).unwrap_or_default(),
            installed: installed_packages(paths),
            ..Survey::default()
        }
    }

    /// `None` if there is none, or it is out of date.
    fn stored(paths: &Paths) -> Option<Survey> {
        let survey: Survey = serde_json::from_slice(&Store::reading(&paths.state()).cached(FILE)?.0).ok()?;
        let now = Survey::empty(paths);
        (survey.boot_id == now.boot_id && survey.installed == now.installed).then_some(survey)
    }
}

pub(super) fn refresh(paths: &Paths) -> io::Result<()> {
    let stored = Survey::stored(paths);
    let mut survey = Survey::empty(paths);
    if survey.installed.is_none() {
        return Ok(());
    }
    survey.processes = processes(paths).filter(|pid| old_code(paths, *pid).is_some()).collect();
    // The answer of dnf holds as long as the stored survey does.
    survey.packages = match &stored {
        Some(stored) => stored.packages.clone(),
        None => ask_dnf(paths)?,
    };
    if stored.as_ref() == Some(&survey) {
        return Ok(());
    }
    Store::open(&paths.state())?.cache(FILE, &serde_json::to_vec(&survey)?)
}

/// The packages for which dnf asks for a reboot. Its exit status is 1 both for a needed reboot and if the plugin is missing, so only its
/// list counts.
fn ask_dnf(paths: &Paths) -> io::Result<Vec<String>> {
    let Some(program) = dnf(paths) else {
        return Ok(Vec::new());
    };
    let mut command = Command::new(program);
    command.args(["--cacheonly", "--disablerepo=*", "needs-restarting", "-r"]);
    let output = child::output(command.env("LC_ALL", "C"), child::QUERY_TIMEOUT)?;
    Ok(output
        .stdout
        .lines()
        .filter_map(|line| line.trim().strip_prefix(b"* "))
        .map(|name| name.to_str_lossy().into())
        .collect())
}

fn entries(dir: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

fn processes(paths: &Paths) -> impl Iterator<Item = u32> + use<> {
    entries(&paths.at("/proc")).filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The service of a process, and a program or library of it that was replaced since it was mapped.
fn old_code(paths: &Paths, pid: u32) -> Option<(String, String)> {
    let read = |name: &str| fs::read(paths.at(&format!("/proc/{pid}/{name}"))).ok();
    let service = || {
        let groups = read("cgroup")?;
        let (_, path) = groups.lines().find_map(|line| line.split_once_str("/system.slice/"))?;
        let unit = path.rsplit_str("/").find(|name| name.ends_with(b".service"))?;
        Some(unit.to_str_lossy().into_owned())
    };
    let unit = if pid == 1 { "init".into() } else { service()? };
    let maps = read("maps")?;
    let file = maps.lines().find_map(|line| {
        // For example `7f3a0000-7f3b0000 r-xp 00000000 08:01 1234 /usr/lib/libssl.so.3 (deleted)`.
        let path = line.strip_suffix(b" (deleted)")?.split_once_str(" /")?.1;
        let is_code = line.fields().nth(1)?.ends_with(b"xp");
        let top = path.split_str("/").next()?;
        let is_installed = matches!(top, b"usr" | b"lib" | b"lib64" | b"bin" | b"sbin" | b"opt");
        let name = path.rsplit_str("/").next()?;
        (is_code && is_installed).then_some(name)
    })?;
    Some((unit, file.to_str_lossy().into()))
}

/// The numbers with which the release of a kernel begins, for comparing versions: `[6, 1, 0, 18]` for `6.1.0-18-amd64`.
fn numbers(release: &str) -> Vec<u64> {
    release
        .split(|c: char| !c.is_ascii_digit() && c != '.' && c != '-')
        .next()
        .unwrap_or_default()
        .split(['.', '-'])
        .filter_map(|word| word.parse().ok())
        .collect()
}

/// The reasons for a reboot, or `None` if they are unknown. `booted` is in seconds since the epoch, and `running` is the release of the
/// kernel.
pub(super) fn reasons(paths: &Paths, booted: i64, running: &str) -> Option<Vec<String>> {
    // An installed file keeps the mtime that it had when its package was built. So only its ctime tells when it was installed.
    let is_new = |file: &PathBuf| file.metadata().is_ok_and(|meta| meta.ctime() > booted);
    let exists = |path: &&str| paths.at(path).exists();
    let mut reasons: Vec<_> = ["/run/reboot-required", "/run/reboot-needed"]
        .into_iter()
        .filter(exists)
        .map(|file| format!("{file} exists"))
        .collect();

    let is_kernel = |entry: &fs::DirEntry| entry.file_name().as_encoded_bytes().starts_with(b"vmlinu");
    let kernels = Vec::from_iter(entries(&paths.at("/boot")).filter(is_kernel).map(|entry| entry.path()));
    let releases = kernels
        .iter()
        .filter_map(|file| file.file_name()?.to_str()?.strip_prefix("vmlinuz-"));
    let newest = releases.clone().max_by_key(|release| numbers(release));

    // If the running kernel is not in /boot, as in a container, a reboot would not start the newest kernel there either.
    let is_from_boot = releases.clone().any(|release| release == running);
    if kernels.iter().any(is_new) {
        reasons.push("a kernel was installed".into());
    } else if let Some(newest) = newest.filter(|newest| is_from_boot && numbers(newest) > numbers(running)) {
        reasons.push(format!("the last boot did not start the newest kernel, {newest}"));
    }

    let microcode = ["intel-ucode", "amd-ucode"].map(|name| paths.at("/lib/firmware").join(name));
    if microcode.iter().any(is_new) {
        reasons.push("microcode was installed".into());
    }
    let multiarch = format!("/lib/{}-linux-gnu", std::env::consts::ARCH);
    let libc = ["/lib", "/lib64", &multiarch].map(|dir| paths.at(dir).join("libc.so.6"));
    if libc.iter().any(is_new) {
        reasons.push("the C library was replaced".into());
    }

    // Without a current survey, all processes are examined, but only if packages have changed since the boot.
    let survey = Survey::stored(paths).unwrap_or_else(|| {
        let has_changed = installed_packages(paths).is_some_and(|(seconds, _)| seconds > booted);
        Survey {
            processes: if has_changed {
                processes(paths).collect()
            } else {
                Vec::new()
            },
            ..Survey::default()
        }
    });
    reasons.extend(survey.packages.iter().map(|name| format!("{name} was upgraded")));

    let services: BTreeMap<_, _> = survey
        .processes
        .iter()
        .filter_map(|pid| old_code(paths, *pid))
        .collect();
    reasons.extend(services.iter().map(|(unit, file)| format!("{unit} runs an old {file}")));

    // Finding no reason proves something only on a machine that has kernels or a package database.
    let is_known = !kernels.is_empty() || ["/var/lib/dpkg/status", "/var/lib/rpm"].iter().any(exists);
    (is_known || !reasons.is_empty()).then_some(reasons)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::write;
    use dsau_base::sys::clock;

    const RUNNING: &str = "6.1.0-9-amd64";

    /// The reasons if the files came before the boot, and if they came after it.
    fn reasons_with(files: &[(&str, &str)]) -> [Option<String>; 2] {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::under(dir.path());
        files.iter().for_each(|(file, text)| write(&paths.at(file), text));
        [99, -99].map(|shift| reasons(&paths, clock::seconds() + shift, RUNNING).map(|all| all.join("; ")))
    }

    #[test]
    fn kernel_microcode_and_requests_need_a_reboot() {
        assert_eq!(reasons_with(&[]), [None, None]);
        let running = "/boot/vmlinuz-6.1.0-9-amd64";
        let installed = "a kernel was installed";
        let unused = "the last boot did not start the newest kernel, 6.1.0-10-amd64";
        let request = "/run/reboot-needed exists";
        for (files, expected) in [
            (&[running][..], ["", installed]),
            (&[running, "/boot/vmlinuz-6.1.0-10-amd64"], [unused, installed]),
            (
                &[running, "/boot/vmlinuz-6.1.0-9-rt-amd64", "/boot/vmlinuz-0-rescue-9f"],
                ["", installed],
            ),
            (&["/boot/vmlinuz-6.1.0-10-amd64"], ["", installed]),
            (
                &["/var/lib/rpm/x", "/lib/firmware/amd-ucode/a.bin"],
                ["", "microcode was installed"],
            ),
            (&["/run/reboot-needed"], [request, request]),
        ] {
            let found = reasons_with(&Vec::from_iter(files.iter().map(|file| (*file, ""))));
            assert_eq!(found, expected.map(|text| Some(text.into())), "{files:?}");
        }
    }

    #[test]
    fn only_replaced_code_of_a_service_needs_a_reboot() {
        let service = "0::/system.slice/ssh.service\n";
        let library = "0-1 r-xp 0 0:1 2    /usr/lib/libssl.so.3 (deleted)\n";
        for (group, maps, expected) in [
            (service, library, "ssh.service runs an old libssl.so.3"),
            ("0::/user.slice/user-0.slice/user@0.service/init.scope\n", library, ""),
            ("0::/system.slice/docker-1f.scope\n", library, ""),
            (service, "0-1 r-xp 0 0:1 2 /usr/lib/libssl.so.3\n", ""),
            (
                service,
                "0-1 r--p 0 0:1 2 /usr/lib/locale/locale-archive (deleted)\n",
                "",
            ),
            (service, "0-1 r-xp 0 0:1 2 /tmp/jit.so (deleted)\n", ""),
        ] {
            let files = [
                ("/var/lib/dpkg/status", ""),
                ("/proc/7/cgroup", group),
                ("/proc/7/maps", maps),
            ];
            assert_eq!(reasons_with(&files)[1].as_deref(), Some(expected), "{group} {maps}");
        }
    }
}
