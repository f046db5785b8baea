//! The listening sshd of this host, from proc(5). Its PID file does not tell: every sshd that is started overwrites that
//! file, and removes it at its end.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use bstr::{BString, ByteSlice};
use jiff::Timestamp;
use nix::time::{ClockId, clock_gettime};

use super::sshd_config::change_time;

/// The unit of the times in /proc/PID/stat.
const TICK_MILLIS: u64 = 10;

pub(super) struct Daemon {
    pid: u32,
    parent: u32,
    /// The time from the boot to the start of the process.
    started: Duration,
    /// Its options `-f` and `-o`.
    pub options: Vec<BString>,
}

/// Returns the main daemon, and then the others that have the same options. The main daemon is the oldest one without `-f`, or else
/// the oldest of all.
pub(super) fn listeners() -> Vec<Daemon> {
    let mut daemons: Vec<Daemon> = fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter_map(Daemon::of)
        .collect();
    // A child that a listener has just forked has the same title for a moment, so the children of listeners are dropped.
    let pids: Vec<u32> = daemons.iter().map(|daemon| daemon.pid).collect();
    daemons.retain(|daemon| !pids.contains(&daemon.parent));
    daemons.sort_by_key(|daemon| (daemon.config_file().is_some(), daemon.started));
    let options = daemons.first().map(|daemon| daemon.options.clone());
    daemons.retain(|daemon| Some(&daemon.options) == options.as_ref());
    daemons
}

impl Daemon {
    fn of(pid: u32) -> Option<Daemon> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let fields: Vec<&str> = stat.strip_prefix(&format!("{pid} (sshd) "))?.split(' ').collect();
        let title = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        // Since OpenSSH 8.2, the title of a listener has `[listener]`. In older versions a listener keeps its command line, and only the
        // processes of a connection get a title, which begins with `sshd:`.
        let listens = title.contains_str("[listener]") || (!title.is_empty() && !title.starts_with(b"sshd:"));
        let owner = fs::metadata(format!("/proc/{pid}")).ok()?.uid();
        if !listens || owner != 0 || is_in_container(pid) {
            return None;
        }

        // `fields` begins with field 3 of proc_pid_stat(5). Field 4 is the parent, and field 22 the start time.
        Some(Daemon {
            pid,
            parent: fields.get(1)?.parse().ok()?,
            started: Duration::from_millis(fields.get(19)?.parse::<u64>().ok()? * TICK_MILLIS),
            options: options_of(&title),
        })
    }

    pub fn config_file(&self) -> Option<&[u8]> {
        self.options.iter().rev().find_map(|option| option.strip_prefix(b"-f"))
    }

    /// Returns a unique name for the last time that the daemon loaded its configuration, and the earliest time at which that can have
    /// been. A reload shows only in the PID file, which the daemon writes again.
    pub fn last_load(&self, pid_file: &Path) -> (String, Timestamp) {
        let is_own = fs::read_to_string(pid_file).is_ok_and(|text| text.trim().parse() == Ok(self.pid));
        if let Some(written) = change_time(pid_file)
            && is_own
        {
            return (format!("{}@{written}", self.pid), written);
        }
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let uptime = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::MAX, Duration::from);
        let started = Timestamp::now().checked_sub(uptime.saturating_sub(self.started));
        let name = format!("{}@{}+{}", self.pid, boot.trim(), self.started.as_millis());
        (name, started.unwrap_or_default())
    }
}

/// Whether the process has another `/etc` than the agent, and thus other accounts. False if that cannot be found out.
fn is_in_container(pid: u32) -> bool {
    let identity = |root: &str| fs::metadata(format!("{root}/etc")).map(|meta| (meta.dev(), meta.ino()));
    match (identity(&format!("/proc/{pid}/root")), identity("")) {
        (Ok(of_process), Ok(of_agent)) => of_process != of_agent,
        _ => false,
    }
}

/// Finds the options `-f` and `-o`. sshd replaces its arguments with a title, in which only blanks separate them.
fn options_of(title: &[u8]) -> Vec<BString> {
    let title = title.replace("\0", " ");
    let arguments = title.split_str(" [listener]").next().unwrap_or_default();
    arguments
        .split_str(" -")
        .skip(1)
        .filter_map(|option| {
            let (letter, value) = option.split_first().filter(|(letter, _)| b"fo".contains(letter))?;
            Some(BString::from([&[b'-', *letter], value.trim()].concat()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_from_the_title() {
        let title = b"sshd: /usr/sbin/sshd -D -f /etc/x -o AuthorizedKeysFile a b -oUsePAM=no [listener] 0 of 10-100\0";
        assert_eq!(
            options_of(title),
            ["-f/etc/x", "-oAuthorizedKeysFile a b", "-oUsePAM=no"]
        );
    }
}
