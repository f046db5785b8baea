//! The processes of this machine, see proc(5).

use std::fs;
use std::os::unix::fs::MetadataExt;

use bstr::ByteSlice;

/// A process, from proc_pid_stat(5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stat {
    /// Its number.
    pub pid: i32,
    /// The name of its program, cut after 15 bytes.
    pub name: String,
    /// The number of its parent.
    pub parent: i32,
    /// Its process group.
    pub group: i32,
    /// Its session.
    pub session: i32,
    /// When it started, in clock ticks since boot.
    pub start: u64,
    /// It has ended, and its parent has not waited for it yet.
    pub zombie: bool,
    /// A signal has stopped it.
    pub stopped: bool,
}

impl Stat {
    /// `None` if there is no such process.
    pub fn of(pid: i32) -> Option<Stat> {
        Stat::parse(&fs::read(format!("/proc/{pid}/stat")).ok()?.to_str_lossy())
    }

    /// The name, in parentheses, may have blanks and parentheses itself.
    fn parse(text: &str) -> Option<Stat> {
        let (pid, rest) = text.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;

        // Index 0 is the state, which is field 3 of the manual page.
        let fields: Vec<&str> = rest.split_whitespace().collect();
        let number = |index: usize| fields.get(index)?.parse().ok();
        Some(Stat {
            pid: pid.parse().ok()?,
            name: name.to_string(),
            parent: number(1)?,
            group: number(2)?,
            session: number(3)?,
            start: fields.get(19)?.parse().ok()?,
            zombie: matches!(*fields.first()?, "Z" | "X"),
            stopped: *fields.first()? == "T",
        })
    }
}

/// All processes.
pub fn processes() -> impl Iterator<Item = Stat> {
    fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| Stat::of(entry.file_name().to_str()?.parse().ok()?))
}

/// Whether a process runs in a PID namespace below ours, as those of containers do.
pub fn is_in_container(pid: i32) -> bool {
    // The depth is read from `status`, which every user may read, unlike the link ns/pid.
    let depth = |process: &str| {
        let status = fs::read(format!("/proc/{process}/status")).ok()?;
        let ids = status.lines().find_map(|line| line.strip_prefix(b"NSpid:"))?;
        Some(ids.fields().count())
    };

    // NSpid has one number for each level of PID namespaces.
    let its_depth = depth(&pid.to_string());
    let our_depth = depth("self").unwrap_or(1);
    its_depth.is_some_and(|depth| depth > our_depth)
}

/// Whether root runs a program of this name outside of containers.
pub fn daemon_runs(name: &str) -> bool {
    processes().any(|process| {
        process.name == name
            && fs::metadata(format!("/proc/{}", process.pid)).is_ok_and(|meta| meta.uid() == 0)
            && !is_in_container(process.pid)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_cannot_forge_fields() {
        let stat = Stat::parse("7 (a) Z 1 (b) S 2 3 4 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 99 0 0\n").unwrap();
        assert_eq!((stat.pid, stat.name.as_str(), stat.zombie), (7, "a) Z 1 (b", false));
        assert_eq!((stat.parent, stat.group, stat.session, stat.start), (2, 3, 4, 99));
    }

    #[test]
    fn own_process_is_listed_and_in_no_container() {
        let own = nix::unistd::getpid().as_raw();
        assert!(processes().any(|process| process.pid == own));
        assert!(!is_in_container(own));
    }
}
