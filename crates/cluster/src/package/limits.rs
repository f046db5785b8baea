//! The umask and resource limits that a service inherits from the script that starts it.

use std::collections::BTreeMap;
use std::process::Command;

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};
use serde::{Deserialize, Serialize};

/// By their names in prlimit(1).
const RESOURCES: [(&str, Resource); 12] = [
    ("as", Resource::RLIMIT_AS),
    ("core", Resource::RLIMIT_CORE),
    ("cpu", Resource::RLIMIT_CPU),
    ("data", Resource::RLIMIT_DATA),
    ("fsize", Resource::RLIMIT_FSIZE),
    ("memlock", Resource::RLIMIT_MEMLOCK),
    ("msgqueue", Resource::RLIMIT_MSGQUEUE),
    ("nofile", Resource::RLIMIT_NOFILE),
    ("nproc", Resource::RLIMIT_NPROC),
    ("rtprio", Resource::RLIMIT_RTPRIO),
    ("sigpending", Resource::RLIMIT_SIGPENDING),
    ("stack", Resource::RLIMIT_STACK),
];

/// The limits of a process. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    umask: Option<u32>,
    /// `SOFT:HARD` by resource.
    resources: BTreeMap<String, String>,
}

impl Limits {
    /// Those of this process.
    pub(super) fn current() -> Limits {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let umask = status.lines().find_map(|line| line.strip_prefix("Umask:"));
        let word = |limit| match limit {
            RLIM_INFINITY => "unlimited".to_string(),
            limit => limit.to_string(),
        };
        let limit = |(name, resource): &(&str, Resource)| {
            let (soft, hard) = getrlimit(*resource).ok()?;
            Some((name.to_string(), format!("{}:{}", word(soft), word(hard))))
        };
        Limits {
            umask: umask.and_then(|umask| u32::from_str_radix(umask.trim(), 8).ok()),
            resources: RESOURCES.iter().filter_map(limit).collect(),
        }
    }

    /// A shell that runs `line` with these limits.
    pub(super) fn shell(&self, line: &str) -> Command {
        // The shell inherits the limits and the umask of this process, so only those that differ have to be set.
        let own = Limits::current();
        let differs = |(name, limit): &(&String, &String)| own.resources.get(*name) != Some(limit);
        let options: Vec<String> = self
            .resources
            .iter()
            .filter(differs)
            .map(|(name, limit)| format!("--{name}={limit}"))
            .collect();
        let mut command = Command::new(if options.is_empty() { "/bin/sh" } else { "prlimit" });
        if !options.is_empty() {
            command.args(options).arg("/bin/sh");
        }

        let umask = self.umask.filter(|umask| own.umask != Some(*umask));
        let umask = umask.map_or_default(|umask| format!("umask {umask:03o}; "));
        command.arg("-c").arg(format!("{umask}{line}"));
        command
    }
}
