//! The memory and the processors of this machine, for templates. They are read from /proc, which shows a system container its own share.

use std::fs;

use dsau_base::template::{Cause, TemplateError};

const CPUS: &str = "dsau_cpus";
const MEMORY: &str = "dsau_memory_mb";

/// The names that [`capacity`] knows.
pub const CAPACITY_NAMES: [&str; 2] = [CPUS, MEMORY];

/// The memory is rounded down to a multiple of this. Each kernel leaves a few MiB more or less, which should not change a configuration.
const MEMORY_STEP_MIB: u64 = 64;

/// Whether a check may have met `error` only because it does not know the value of `name`. The memory and the processors are always
/// numbers, so they do not explain a wrong operand.
pub fn may_explain(name: &str, error: &TemplateError) -> bool {
    let is_wrong_operand = matches!(
        error,
        TemplateError::Bad {
            what: Cause::NoNumber(_),
            ..
        }
    );
    !(is_wrong_operand && CAPACITY_NAMES.contains(&name))
}

/// `None` for any other name, and if the kernel does not tell.
pub(crate) fn capacity(name: &str) -> Option<u64> {
    match name {
        CPUS => processors(&fs::read_to_string("/proc/stat").ok()?),
        MEMORY => memory_mib(&fs::read_to_string("/proc/meminfo").ok()?),
        _ => None,
    }
}

/// Counts the processors that are online. The affinity of this process does not count, because it depends on who has started the agent.
fn processors(stat: &str) -> Option<u64> {
    let count = stat
        .lines()
        .filter_map(|line| line.strip_prefix("cpu"))
        .filter(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
        .count();
    (count > 0).then_some(count as u64)
}

fn memory_mib(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = total.split_whitespace().next()?.parse().ok()?;
    let mib = kib / 1024;
    if mib < MEMORY_STEP_MIB {
        return Some(mib);
    }
    Some(mib - mib % MEMORY_STEP_MIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_does_not_follow_small_changes() {
        assert_eq!(memory_mib("MemTotal:        4009936 kB\n"), Some(3904));
        assert_eq!(memory_mib("MemTotal:        4002112 kB\n"), Some(3904));
        assert_eq!(memory_mib("MemFree: 1 kB\n"), None);
    }

    #[test]
    fn line_of_all_processors_is_not_counted() {
        assert_eq!(processors("cpu  1 2\ncpu0 1 2\ncpu3 1 2\nintr 5\n"), Some(2));
    }
}
