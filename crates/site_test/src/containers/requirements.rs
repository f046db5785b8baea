//! What this machine must have for a test, and what to do if it does not.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use bstr::ByteSlice;
use nix::unistd::{AccessFlags, access, getuid};
use serde::Deserialize;

use super::podman::{Input, PODMAN_TIMEOUT, Podman, failure_of};
use crate::error::TestError;
use crate::report::Observer;
use dsau_base::text::error_text;

/// Accounts such as nobody need this many IDs.
const MIN_IDS: u32 = 65_536;
const MIN_VERSION: u32 = 4;
/// This variable is set when cftest has started itself again, in a scope of systemd.
pub const SCOPE_VARIABLE: &str = "DSAU_CFTEST_SCOPE";

/// The parts of `podman info` that matter here.
#[derive(Deserialize)]
struct Info {
    host: HostInfo,
    store: StoreInfo,
    version: Option<VersionInfo>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VersionInfo {
    version: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct HostInfo {
    cgroup_version: String,
    #[serde(default)]
    cgroup_manager: String,
    id_mappings: IdMappings,
    #[serde(default)]
    service_is_remote: bool,
    security: Security,
}

#[derive(Deserialize)]
struct IdMappings {
    uidmap: Option<Vec<IdRange>>,
    gidmap: Option<Vec<IdRange>>,
}

#[derive(Deserialize)]
struct IdRange {
    size: u32,
}

#[derive(Deserialize)]
struct Security {
    rootless: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoreInfo {
    graph_driver_name: String,
}

/// `PATH` with the directories of administrators' programs, which an ordinary user may lack.
pub(super) fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":/usr/sbin:/sbin");
    path
}

fn is_installed(program: &str) -> bool {
    std::env::split_paths(&search_path()).any(|dir| dir.join(program).is_file())
}

fn read_info() -> Result<Info, TestError> {
    let mut command = Podman::default().command(["info", "--format=json"]);
    let output = Podman::finish(&mut command, Input::Empty, PODMAN_TIMEOUT).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => TestError::machine("Podman is not installed")
            .hinting("run 'apt install podman uidmap' or 'dnf install podman'"),
        _ => TestError::machine(format_args!("cannot run podman: {}", error_text(&error))),
    })?;

    if !output.status.success() {
        let says = |words: &[&str]| words.iter().any(|word| output.stderr.contains_str(word));
        let hint = if says(&["newuidmap", "newgidmap"]) {
            Some("install the package uidmap, or shadow-utils")
        } else if says(&["user namespace", "cannot clone", "re-exec"]) {
            Some("without root, Podman needs user namespaces; 'sysctl user.max_user_namespaces' must not be 0")
        } else {
            None
        };
        return Err(failure_of("use Podman", &output).with_hint(hint.map(String::from)));
    }
    serde_json::from_slice(&output.stdout).map_err(|error| {
        TestError::machine(format_args!("cannot read the output of 'podman info': {error}"))
            .hinting("cftest needs Podman 4 or later")
    })
}

/// The runtime that this machine needs, if not the default one.
fn runtime_for(host: &HostInfo) -> Result<Option<&'static str>, TestError> {
    if host.cgroup_version == "v2" {
        return Ok(None);
    }
    let is_hybrid = Path::new("/sys/fs/cgroup/unified/cgroup.procs").exists();
    if host.security.rootless || !is_hybrid {
        let alternative = if is_hybrid { ", or run cftest as root" } else { "" };
        return Err(
            TestError::machine("systemd in a container needs cgroup v2, and this machine uses v1").hinting(
                format_args!("boot with systemd.unified_cgroup_hierarchy=1{alternative}"),
            ),
        );
    }
    if !is_installed("runc") {
        return Err(TestError::machine(
            "this machine has both versions of cgroups, which only the runtime runc supports",
        )
        .hinting("install the package runc"));
    }
    Ok(Some("runc"))
}

/// Without root and without a session of systemd, Podman leaves containers in the control group of its caller. The systemd of each host
/// would then take the services of the others for its own. So the hosts get groups below that one.
fn own_cgroup() -> Result<String, TestError> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    groups
        .lines()
        .filter_map(|line| line.strip_prefix("0::"))
        .find(|group| {
            access(
                format!("/sys/fs/cgroup{group}/cgroup.procs").as_str(),
                AccessFlags::W_OK,
            )
            .is_ok()
        })
        .map(|group| group.trim_end_matches('/').into())
        .ok_or_else(restart_in_scope)
}

/// Replaces this process by the same call in a control group that the user's systemd delegates. A job of CI needs that, because it is a
/// part of a service of root. Returns only if it fails.
fn restart_in_scope() -> TestError {
    let in_scope = || {
        let mut command = Command::new("systemd-run");
        command.args(["--quiet", "--user", "--scope", "--property=Delegate=yes", "--"]);
        if std::env::var_os("XDG_RUNTIME_DIR").is_none() {
            command.env("XDG_RUNTIME_DIR", format!("/run/user/{}", getuid()));
        }
        command
    };
    let works = || {
        Podman::finish(in_scope().arg("true"), Input::Empty, PODMAN_TIMEOUT).is_ok_and(|output| output.status.success())
    };

    let mut output = String::new();
    if std::env::var_os(SCOPE_VARIABLE).is_none()
        && works()
        && let Ok(program) = std::env::current_exe()
    {
        // Before the options, the program `dsau` needs the name of the tool.
        let mut arguments = std::env::args_os();
        let is_named = arguments
            .next()
            .is_some_and(|name| Path::new(&name).ends_with("cftest"))
            && !program.ends_with("cftest");
        let mut command = in_scope();
        command
            .env(SCOPE_VARIABLE, "1")
            .arg(program)
            .args(is_named.then_some("cftest"));
        output = error_text(&command.args(arguments).exec());
    }
    TestError::failed("this user has no session of systemd, and so no control group for the hosts", output).hinting(
        "log in as the user, not with su or sudo; for a service account, run 'loginctl enable-linger USER' as root, so that \
         'systemd-run --user --scope true' works",
    )
}

/// Finds Podman, and checks that it can run hosts.
pub(super) fn check(observer: &dyn Observer) -> Result<Podman, TestError> {
    let Info { host, store, version } = read_info()?;
    if let Some(VersionInfo { version }) = version
        && version.split('.').next().and_then(|major| major.parse().ok()) < Some(MIN_VERSION)
    {
        return Err(
            TestError::machine(format_args!("Podman {version} is too old")).hinting(format_args!(
                "cftest needs Podman {MIN_VERSION} or later, as in Debian 12 and Ubuntu 24.04"
            )),
        );
    }
    if host.service_is_remote {
        return Err(TestError::machine("Podman is connected to another machine").hinting("unset CONTAINER_HOST"));
    }
    for (program, package) in [("ip", "iproute2"), ("nsenter", "util-linux")] {
        if !is_installed(program) {
            return Err(TestError::machine(format_args!("{program} is not installed"))
                .hinting(format_args!("install the package {package}")));
        }
    }
    let runtime = runtime_for(&host)?;

    let count = |ranges: &Option<Vec<IdRange>>| {
        ranges
            .iter()
            .flatten()
            .fold(0, |sum: u32, range| sum.saturating_add(range.size))
    };
    let ids = count(&host.id_mappings.uidmap).min(count(&host.id_mappings.gidmap));
    let is_rootless = host.security.rootless;
    if is_rootless && ids < MIN_IDS {
        return Err(
            TestError::machine("this user has too few subordinate IDs for the accounts of a host").hinting(
                "as root, add a free range: 'usermod --add-subuids 200000-265535 --add-subgids 200000-265535 USER'; \
             then run 'podman system migrate'",
            ),
        );
    }

    let has_systemd_session = host.cgroup_manager != "cgroupfs";
    let cgroup_parent = (is_rootless && !has_systemd_session).then(own_cgroup).transpose()?;

    if store.graph_driver_name == "vfs" {
        observer.note(
            "Podman's storage driver vfs copies the image for each host, which is slow; see driver = \"overlay\" in \
             containers-storage.conf(5)",
        );
    }
    Ok(Podman {
        is_rootless,
        id_count: is_rootless.then_some(ids),
        runtime,
        cgroup_parent,
        ..Podman::default()
    })
}
