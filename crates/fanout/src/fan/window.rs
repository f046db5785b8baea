//! How many hosts are served at once.

use std::os::unix::fs::MetadataExt;

use nix::sys::resource::{Resource, getrlimit};

/// Descriptors for one host: its pipes or socket, and their other ends during the start.
const FILES_PER_HOST: u64 = 6;

/// Processes for one host: ssh, and a proxy or control master that it may start.
const PROCESSES_PER_HOST: u64 = 2;

/// Descriptors and processes left for everything else.
const SPARE: u64 = 32;

/// With a process limit above this, running processes are not counted.
const AMPLE_PROCESS_LIMIT: u64 = 65_536;

/// 16 hosts for each processor, at least 32 and at most 128, within [`widest_window`].
pub fn default_window() -> usize {
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    (cores * 16).clamp(32, 128).min(widest_window())
}

/// The widest window that the limits on open files and processes allow (getrlimit(2)).
pub fn widest_window() -> usize {
    let soft = |resource| getrlimit(resource).map_or(1024, |(soft, _)| soft);
    // The limit of processes and their present number, if that limit matters.
    let processes = match soft(Resource::RLIMIT_NPROC) {
        // The kernel does not apply this limit to root.
        _ if nix::unistd::geteuid().is_root() => None,
        AMPLE_PROCESS_LIMIT.. => None,
        limit => Some((limit, running())),
    };
    widest(soft(Resource::RLIMIT_NOFILE), processes)
}

/// `processes`: the limit, and how many are running.
fn widest(files: u64, processes: Option<(u64, u64)>) -> usize {
    let by_files = files.saturating_sub(SPARE) / FILES_PER_HOST;
    let widest = processes
        .map(|(limit, running)| limit.saturating_sub(running + SPARE) / PROCESSES_PER_HOST)
        .map_or(by_files, |most| most.min(by_files));
    usize::try_from(widest).unwrap_or(usize::MAX).max(1)
}

/// The number of this user's processes.
fn running() -> u64 {
    let uid = nix::unistd::geteuid().as_raw();
    let Ok(entries) = std::fs::read_dir("/proc") else {
        return 0;
    };
    let is_pid = |name: &std::ffi::OsStr| name.as_encoded_bytes().iter().all(u8::is_ascii_digit);
    let own_processes = entries
        .filter_map(Result::ok)
        .filter(|entry| is_pid(&entry.file_name()))
        .filter(|entry| entry.metadata().is_ok_and(|meta| meta.uid() == uid));
    own_processes.count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_fits_both_limits() {
        assert_eq!(widest(1024, None), 165);
        assert_eq!(widest(1024, Some((200, 68))), 50);
        assert_eq!(widest(256, Some((4096, 100))), 37);
        assert_eq!(widest(16, None), 1);
        assert_eq!(widest(1024, Some((100, 400))), 1);
    }

    #[test]
    fn own_processes_are_counted() {
        let before = running();
        assert!(before >= 1);
        let mut children: Vec<_> = (0..20)
            .map(|_| std::process::Command::new("sleep").arg("60").spawn().unwrap())
            .collect();
        // Other processes start and end meanwhile.
        assert!(running() >= 20);
        for child in &mut children {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
}
