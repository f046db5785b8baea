//! Checks that sbd(8) can reset this node, on a message on the lock device or by its watchdog alone. Nothing confirms such a
//! reset: a node that misses it counts as fenced and goes on writing.

mod settings;

use std::fs::{self, File};
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::time::Duration;

use nix::sys::stat::{major, minor};

use super::programs::run;
use crate::engine::run_program;
use crate::plan::CONF_HEADER;
use crate::unit::has_systemd as systemd;
use dsau_base::sys::Paths;
use dsau_base::sys::procfs::daemon_runs;
use settings::Settings;

/// How long a shared disk may take.
const LIMIT: Duration = Duration::from_secs(30);
/// The device number of /dev/watchdog.
const WATCHDOG_NUMBER: (u64, u64) = (10, 130);

#[derive(Debug, thiserror::Error)]
pub(super) enum SbdError {
    #[error("{device}: {}", dsau_base::diag::plain(&source.to_string()))]
    Device { device: String, source: io::Error },
    #[error("{0} is not a block device")]
    NoBlockDevice(String),
    #[error("sbd is not installed here (package sbd)")]
    NotInstalled,
    #[error("{0} has no message slots; if it holds no other data, create them: 'sbd -d {0} create'")]
    NoSlots(String),
    #[error(
        "{device} has a watchdog timeout of {watchdog} s and a msgwait of {msgwait} s: a node could be considered fenced before it has reset; with the cluster halted, run 'sbd -d {device} -1 {watchdog} -4 {} create'", 2 * watchdog
    )]
    Msgwait {
        device: String,
        watchdog: u64,
        msgwait: u64,
    },
    #[error("sbd is not configured to use {device}: set SBD_DEVICE=\"{device}\" in {file}")]
    Unread { device: String, file: &'static str },
    #[error(
        "sbd also reads {other}, so it could miss a reset request and keep the node running: remove it from {file}"
    )]
    OtherDevice { other: String, file: &'static str },
    #[error("sbd needs the watchdog {0}: load its driver, or load softdog if the machine has no hardware watchdog")]
    NoWatchdog(String),
    #[error("{device} is not a watchdog, so nothing would reset this node: correct SBD_WATCHDOG_DEV in {file}")]
    NotAWatchdog { device: String, file: &'static str },
    #[error("with {setting}, sbd would not reset this node: remove it from {file}")]
    Disarmed { setting: &'static str, file: &'static str },
    #[error(
        "the watchdog timeout of sbd does not match the cluster file: set SBD_WATCHDOG_TIMEOUT={seconds} in {file}"
    )]
    Timeout { seconds: u64, file: &'static str },
    #[error("sbd is not enabled; run 'systemctl enable sbd'")]
    NotEnabled,
    #[error("sbd is not running: {0}")]
    NotRunning(&'static str),
}

/// Checks that this node can be fenced over a lock device.
pub(super) fn check(paths: &Paths, device: &str) -> Result<(), SbdError> {
    check_header(device)?;
    check_lock_settings(&Settings::read(paths), device)?;
    check_daemon(paths)
}

/// Checks that this node resets itself without a lock device, within one of these numbers of seconds.
pub(super) fn check_watchdog(paths: &Paths, timeouts: &RangeInclusive<u64>) -> Result<(), SbdError> {
    if !paths.at("/usr/sbin/sbd").exists() {
        return Err(SbdError::NotInstalled);
    }
    check_diskless_settings(&Settings::read(paths), timeouts)?;
    check_daemon(paths)
}

fn check_header(device: &str) -> Result<(), SbdError> {
    let device = device.to_string();
    let unusable = |source| SbdError::Device {
        device: device.clone(),
        source,
    };
    if !fs::metadata(&device).map_err(unusable)?.file_type().is_block_device() {
        return Err(SbdError::NoBlockDevice(device));
    }
    File::open(&device).map_err(unusable)?;

    let dump = run_program(Path::new("sbd"), &["-d", &device, "dump"], "", LIMIT)
        .map_err(|_| SbdError::NotInstalled)?
        .filter(|output| output.status == 0);
    // The dump has lines such as `Timeout (msgwait)  : 10`.
    let timeout = |name: &str| {
        let line = dump
            .as_ref()?
            .stdout
            .lines()
            .find(|line| line.starts_with(&format!("Timeout ({name})")))?;
        line.rsplit(':').next()?.trim().parse::<u64>().ok()
    };

    match (timeout("watchdog"), timeout("msgwait")) {
        // The rule of sbd(8). A timeout of 0 switches the watchdog off.
        (Some(watchdog @ 1..), Some(msgwait)) if msgwait >= 2 * watchdog => Ok(()),
        (Some(watchdog @ 1..), Some(msgwait)) => Err(SbdError::Msgwait {
            device,
            watchdog,
            msgwait,
        }),
        _ => Err(SbdError::NoSlots(device)),
    }
}

fn check_lock_settings(settings: &Settings, device: &str) -> Result<(), SbdError> {
    let real_path = fs::canonicalize(device).ok();
    let same = |other: &String| other == device || (real_path.is_some() && fs::canonicalize(other).ok() == real_path);
    let file = settings.file;
    if !settings.devices.iter().any(same) {
        let device = device.to_string();
        return Err(SbdError::Unread { device, file });
    }
    // Refuse any further device. Reset requests are written to the lock device only, but sbd keeps the node running as long as it can
    // read the other devices.
    if let Some(other) = settings.devices.iter().find(|other| !same(other)).cloned() {
        return Err(SbdError::OtherDevice { other, file });
    }
    check_armed(settings)
}

fn check_diskless_settings(settings: &Settings, timeouts: &RangeInclusive<u64>) -> Result<(), SbdError> {
    let file = settings.file;
    if !settings.devices.is_empty() {
        let setting = "SBD_DEVICE";
        return Err(SbdError::Disarmed { setting, file });
    }
    if let Some(setting) = settings.needs_device {
        return Err(SbdError::Disarmed { setting, file });
    }
    if !settings.timeout.is_some_and(|seconds| timeouts.contains(&seconds)) {
        let seconds = *timeouts.end();
        return Err(SbdError::Timeout { seconds, file });
    }
    check_armed(settings)
}

/// Checks that sbd uses a watchdog, and that its device is one. The device is not opened, because that would start the watchdog.
fn check_armed(settings: &Settings) -> Result<(), SbdError> {
    let device = settings.watchdog.clone();
    let file = settings.file;
    if let Some(setting) = settings.disarmed {
        return Err(SbdError::Disarmed { setting, file });
    }

    let Ok(meta) = fs::metadata(&device) else {
        return Err(SbdError::NoWatchdog(device));
    };

    let number = (major(meta.rdev()), minor(meta.rdev()));
    let class = fs::read_link(format!("/sys/dev/char/{}:{}/subsystem", number.0, number.1));
    let is_watchdog = number == WATCHDOG_NUMBER || class.is_ok_and(|class| class.ends_with("watchdog"));
    if meta.file_type().is_char_device() && is_watchdog {
        Ok(())
    } else {
        Err(SbdError::NotAWatchdog { device, file })
    }
}

fn check_daemon(paths: &Paths) -> Result<(), SbdError> {
    // Corosync's unit starts sbd only if that is enabled.
    if systemd() && run("systemctl", &["--quiet", "is-enabled", "sbd.service"]).is_err() {
        return Err(SbdError::NotEnabled);
    }
    if daemon_runs("sbd") {
        return Ok(());
    }
    if !systemd() {
        return Err(SbdError::NotRunning("without systemd, the cluster does not start it"));
    }

    // sbd will start with the next start of Corosync. So it is an error only if Corosync is already running with dsau's file. The sample
    // cluster of a distribution does not count, because it is stopped when the configuration is applied.
    let conf = fs::read_to_string(paths.at("/etc/corosync/corosync.conf"));
    if daemon_runs("corosync") && conf.is_ok_and(|conf| conf.starts_with(CONF_HEADER)) {
        return Err(SbdError::NotRunning(
            "it can only be started along with Corosync; halt the cluster first, or reboot this node",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use nix::sys::stat::{Mode, SFlag, makedev, mknod};

    use super::*;

    /// The messages for settings that follow good ones; empty if they are accepted.
    fn refusals(good: &str, check: impl Fn(&Settings) -> Result<(), SbdError>, table: &[(&str, &str)]) {
        testkit::needs!("root");
        let top = tempfile::tempdir().unwrap();
        let watchdog = top.path().join("watchdog");
        let number = makedev(WATCHDOG_NUMBER.0, WATCHDOG_NUMBER.1);
        mknod(&watchdog, SFlag::S_IFCHR, Mode::empty(), number).unwrap();
        for (line, wanted) in table {
            let text = format!("{good}\nSBD_WATCHDOG_DEV={}\n{line}\n", watchdog.display());
            let said =
                check(&Settings::parse(&text, "FILE")).map_or_else(|error| error.to_string(), |()| String::new());
            assert!(
                said.contains(wanted) && said.is_empty() == wanted.is_empty(),
                "{line}: {said}"
            );
        }
    }

    #[test]
    fn settings_that_fence_nobody_are_refused() {
        let table = [
            ("", ""),
            ("SBD_OPTS=\"-W -P\"", ""),
            ("#SBD_DEVICE=\"\"", ""),
            ("SBD_DEVICE=\"\"", "set SBD_DEVICE=\"/dev/lock\""),
            ("SBD_DEVICE=\"/dev/other;/dev/lock\"", "also reads /dev/other"),
            ("SBD_OPTS='-d /dev/other'", "also reads /dev/other"),
            ("SBD_WATCHDOG_DEV=/dev/null", "not a watchdog"),
            ("SBD_WATCHDOG_DEV=/etc/passwd", "not a watchdog"),
            ("SBD_WATCHDOG_DEV=/dev/absent", "load its driver"),
            ("SBD_OPTS=-w/dev/null", "not a watchdog"),
            ("SBD_OPTS=\"-W -W\"", "-W -W"),
            ("SBD_OPTS=-vZZ", "-Z"),
            ("SBD_WATCHDOG=no", "SBD_WATCHDOG=no"),
        ];
        let check = |settings: &Settings| check_lock_settings(settings, "/dev/lock");
        refusals("SBD_DEVICE=/dev/lock", check, &table);
    }

    #[test]
    fn watchdog_alone_must_match_the_cluster() {
        let table = [
            ("", ""),
            ("SBD_WATCHDOG_TIMEOUT=41", "SBD_WATCHDOG_TIMEOUT=40"),
            ("SBD_WATCHDOG_TIMEOUT=", "SBD_WATCHDOG_TIMEOUT=40"),
            ("SBD_OPTS='-1 90'", "SBD_WATCHDOG_TIMEOUT=40"),
            ("SBD_PACEMAKER=no", "SBD_PACEMAKER=no"),
            ("SBD_OPTS=-T", "-T"),
            ("SBD_DEVICE=/dev/lock", "SBD_DEVICE"),
            ("SBD_WATCHDOG_DEV=/dev/null", "not a watchdog"),
        ];
        let check = |settings: &Settings| check_diskless_settings(settings, &(36..=40));
        refusals("SBD_WATCHDOG_TIMEOUT=36", check, &table);
    }

    #[test]
    fn timeouts_that_sbd_wrote_are_checked() {
        testkit::needs!("root", "sbd");
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(2 << 20).unwrap();
        let attached = Command::new("losetup")
            .args(["--find", "--show"])
            .arg(image.path())
            .output();
        let device = String::from_utf8(attached.unwrap().stdout).unwrap().trim().to_string();
        if device.is_empty() {
            return testkit::skip("no loop device");
        }

        // A device that is open is detached when it is closed, whatever becomes of the test.
        let _open = File::open(&device).unwrap();
        run("losetup", &["--detach", &device]).unwrap();
        let created = |options: &[&str]| {
            run("sbd", &[&["-d", &device], options, &["create"]].concat()).unwrap();
            check_header(&device)
        };
        assert!(matches!(check_header(&device), Err(SbdError::NoSlots(_))));
        created(&[]).unwrap();
        let error = created(&["-1", "60"]).unwrap_err().to_string();
        assert!(error.ends_with("-1 60 -4 120 create'"), "{error}");
        created(&["-1", "60", "-4", "120"]).unwrap();
    }
}
