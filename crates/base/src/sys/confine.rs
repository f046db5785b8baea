//! A sandbox for a process that parses untrusted input. It has three layers, each of which alone keeps it from files: an
//! unprivileged user, Landlock without any grant, and a seccomp filter.

#![allow(unsafe_code)] // Landlock has no wrapper in the C library

use std::collections::BTreeMap;
use std::io;

use nix::libc;
use nix::sys::prctl::{set_dumpable, set_no_new_privs, set_pdeathsig};
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{SigHandler, Signal, signal};
use nix::sys::stat::{Mode, umask};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
};

use super::identity::assume;

/// Closes all descriptors but standard input, output and error.
pub fn close_others() -> io::Result<()> {
    // SAFETY: no memory is passed; nothing in this process has opened anything yet that it still needs.
    if unsafe { libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, 0) } == 0 {
        return Ok(());
    }
    // Linux before 5.9 lacks close_range(2), and filters of containers that do not know it answer EPERM.
    let open: Vec<libc::c_int> = std::fs::read_dir("/proc/self/fd")?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter(|fd| *fd > 2)
        .collect();
    for fd in open {
        // SAFETY: as above. The descriptor of the listing is closed already, which is no error here.
        unsafe { libc::close(fd) };
    }
    Ok(())
}

/// Ignores these signals.
pub fn ignore(signals: &[Signal]) -> io::Result<()> {
    for ignored in signals {
        // SAFETY: no handler is set.
        unsafe { signal(*ignored, SigHandler::SigIgn) }?;
    }
    Ok(())
}

/// A layer of the sandbox that could not be entered.
#[derive(Debug, thiserror::Error)]
pub enum MissingLayer {
    /// See [`landlock`].
    #[error("this kernel does not support Landlock ({0})")]
    Landlock(io::Error),
    /// See [`filter`].
    #[error("system calls cannot be filtered here ({0})")]
    Filter(io::Error),
}

/// Confines this process, which must not have started threads yet: it changes to the user, loses all capabilities for good,
/// cannot be traced, ends with its parent, and enters [`landlock`] and [`filter`]. Returns the layers that this kernel
/// lacks. After an error the process must end.
pub fn confine(uid: u32, gid: u32) -> io::Result<Vec<MissingLayer>> {
    umask(Mode::from_bits_truncate(0o077));
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    setrlimit(Resource::RLIMIT_FSIZE, 0, 0)?;
    assume(Some(uid), Some(gid), None, Some(std::path::Path::new("/")))?;
    // These two follow the change of user, which would reset them.
    set_dumpable(false)?;
    set_pdeathsig(Signal::SIGKILL)?;
    set_no_new_privs()?;
    let layers = [
        landlock().map_err(MissingLayer::Landlock),
        filter().map_err(MissingLayer::Filter),
    ];
    Ok(layers.into_iter().filter_map(Result::err).collect())
}

fn syscall_result(value: libc::c_long) -> io::Result<libc::c_long> {
    match value {
        -1 => Err(io::Error::last_os_error()),
        value => Ok(value),
    }
}

/// `struct landlock_ruleset_attr`: the accesses that are denied unless a rule grants them.
#[repr(C)]
struct RulesetAttr {
    files: u64,
    net: u64,
    scoped: u64,
}

impl RulesetAttr {
    /// Everything that a version of the Landlock ABI can deny, and the bytes of the structure that this version knows.
    fn all(version: libc::c_long) -> (Self, usize) {
        // Each right is a bit; see landlock(7). Version 4 adds TCP bind and connect, and version 6 the scopes of abstract sockets and
        // signals.
        let file_right_count = match version {
            1 => 13,
            2 => 14,
            3 | 4 => 15,
            _ => 16,
        };
        let handled = RulesetAttr {
            files: (1 << file_right_count) - 1,
            net: if version >= 4 { 0b11 } else { 0 },
            scoped: if version >= 6 { 0b11 } else { 0 },
        };

        // The structure grows by one field of eight bytes in version 4, and by another in version 6.
        let size = match version {
            ..=3 => 8,
            4 | 5 => 16,
            _ => 24,
        };
        (handled, size)
    }
}

/// Denies opening, making, removing, running and renaming files, binding and connecting TCP ports, and signals to processes
/// outside, as far as the kernel's Landlock ABI goes. Open descriptors stay usable.
pub fn landlock() -> io::Result<()> {
    // SAFETY: the flag 1 is LANDLOCK_CREATE_RULESET_VERSION, which only asks for the version.
    let version = syscall_result(unsafe {
        libc::syscall(
            libc::SYS_landlock_create_ruleset,
            std::ptr::null::<RulesetAttr>(),
            0_usize,
            1_u32,
        )
    })?;
    let (handled, size) = RulesetAttr::all(version);
    // SAFETY: `handled` lives through the call and is at least `size` bytes long.
    let ruleset =
        syscall_result(unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, &raw const handled, size, 0_u32) })?;
    // SAFETY: the descriptor was just made; nobody else knows of it.
    let done = syscall_result(unsafe { libc::syscall(libc::SYS_landlock_restrict_self, ruleset, 0_u32) });
    // SAFETY: as above.
    unsafe { libc::syscall(libc::SYS_close, ruleset) };
    done.map(|_| ())
}

/// The system calls of the sandbox: sockets that it has or is given, reading open files, threads, memory without execute
/// permission, time, random numbers. None that takes a path, makes a socket other than a pair, or starts a program.
const CALLS: &[libc::c_long] = &[
    libc::SYS_accept4,
    libc::SYS_brk,
    libc::SYS_clock_getres,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    // Allowed here only so that a second filter can answer it with ENOSYS; see [`filter`].
    libc::SYS_clone3,
    libc::SYS_close,
    libc::SYS_epoll_create1,
    libc::SYS_epoll_ctl,
    libc::SYS_epoll_pwait,
    libc::SYS_exit,
    libc::SYS_exit_group,
    libc::SYS_futex,
    libc::SYS_getpeername,
    libc::SYS_getpid,
    libc::SYS_getrandom,
    libc::SYS_getsockname,
    libc::SYS_getsockopt,
    libc::SYS_gettid,
    libc::SYS_madvise,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_nanosleep,
    libc::SYS_ppoll,
    libc::SYS_read,
    libc::SYS_readv,
    libc::SYS_recvfrom,
    libc::SYS_recvmsg,
    libc::SYS_restart_syscall,
    libc::SYS_rseq,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sched_getaffinity,
    libc::SYS_sched_yield,
    libc::SYS_sendmsg,
    libc::SYS_sendto,
    libc::SYS_set_robust_list,
    libc::SYS_setsockopt,
    libc::SYS_shutdown,
    libc::SYS_sigaltstack,
    libc::SYS_socketpair,
    libc::SYS_write,
    libc::SYS_writev,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_poll,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_epoll_wait,
];

type Rules = BTreeMap<i64, Vec<SeccompRule>>;

/// Allows [`CALLS`], and a few more with some arguments only; others fail with EPERM.
pub fn filter() -> io::Result<()> {
    let rules = rules().map_err(io::Error::other)?;
    let refused = SeccompAction::Errno(libc::EPERM.unsigned_abs());
    let allow_list = compile(rules, refused, SeccompAction::Allow)?;

    // A filter cannot see the flags of clone3. The C library falls back to clone if clone3 does not seem to exist.
    let clone3 = Rules::from([(libc::SYS_clone3, Vec::new())]);
    let missing = SeccompAction::Errno(libc::ENOSYS.unsigned_abs());
    let hide_clone3 = compile(clone3, SeccompAction::Allow, missing)?;

    for program in [hide_clone3, allow_list] {
        seccompiler::apply_filter_all_threads(&program).map_err(io::Error::other)?;
    }
    Ok(())
}

/// Builds a filter that answers the calls in `rules` with `action`, and all other calls with `otherwise`.
fn compile(rules: Rules, otherwise: SeccompAction, action: SeccompAction) -> io::Result<BpfProgram> {
    let arch = std::env::consts::ARCH.try_into().map_err(io::Error::other)?;
    let filter = SeccompFilter::new(rules, otherwise, action, arch).map_err(io::Error::other)?;
    filter.try_into().map_err(io::Error::other)
}

/// The allowed calls. A call without rules is allowed with any arguments.
fn rules() -> Result<Rules, seccompiler::BackendError> {
    let mut rules: Rules = CALLS.iter().map(|call| (*call, Vec::new())).collect();

    // Allows a call if the argument with this index matches one of the values. `op` gives the comparison for a value: `Eq`, or
    // `MaskedEq(mask)`, which tests `argument & mask == value`.
    let mut allow_if = |call: libc::c_long, argument: u8, op: &dyn Fn(u64) -> SeccompCmpOp, values: &[u64]| {
        let rule_for = |value: &u64| {
            // The kernel, too, ignores the upper half of an int argument.
            let condition = SeccompCondition::new(argument, SeccompCmpArgLen::Dword, op(*value), *value)?;
            SeccompRule::new(vec![condition])
        };
        let conditions = values.iter().map(rule_for).collect::<Result<Vec<_>, _>>()?;
        rules.insert(call, conditions);
        Ok::<(), seccompiler::BackendError>(())
    };

    let word = |value: libc::c_int| u64::from(value.unsigned_abs());
    let equal = |_| SeccompCmpOp::Eq;

    // clone(2) may start threads, but not processes: CLONE_THREAD is both mask and value, so it must be set.
    let thread = word(libc::CLONE_THREAD);
    allow_if(libc::SYS_clone, 0, &SeccompCmpOp::MaskedEq, &[thread])?;

    // No new executable memory.
    let without_exec = |_| SeccompCmpOp::MaskedEq(word(libc::PROT_EXEC));
    allow_if(libc::SYS_mmap, 2, &without_exec, &[0])?;
    allow_if(libc::SYS_mprotect, 2, &without_exec, &[0])?;

    let fcntl_commands = [
        libc::F_DUPFD_CLOEXEC,
        libc::F_GETFD,
        libc::F_SETFD,
        libc::F_GETFL,
        libc::F_SETFL,
    ];
    allow_if(libc::SYS_fcntl, 1, &equal, &fcntl_commands.map(word))?;
    allow_if(libc::SYS_ioctl, 1, &equal, &[libc::FIONBIO])?;
    allow_if(libc::SYS_prctl, 0, &equal, &[word(libc::PR_SET_NAME)])?;
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_compiles_for_packaged_architectures() {
        let rules = rules().unwrap();
        for call in [
            libc::SYS_openat,
            libc::SYS_execve,
            libc::SYS_socket,
            libc::SYS_connect,
            libc::SYS_kill,
        ] {
            assert!(!rules.contains_key(&call), "{call}");
        }

        for arch in ["x86_64", "aarch64"] {
            let arch: seccompiler::TargetArch = arch.try_into().unwrap();
            let filter = SeccompFilter::new(rules.clone(), SeccompAction::Errno(1), SeccompAction::Allow, arch);
            assert!(BpfProgram::try_from(filter.unwrap()).is_ok());
        }
    }

    #[test]
    fn landlock_ruleset_fits_the_abi() {
        for (version, files, net, scoped, size) in [
            (1, 13, 0, 0, 8),
            (2, 14, 0, 0, 8),
            (3, 15, 0, 0, 8),
            (4, 15, 3, 0, 16),
            (5, 16, 3, 0, 16),
            (6, 16, 3, 3, 24),
            (9, 16, 3, 3, 24),
        ] {
            let (handled, told) = RulesetAttr::all(version);
            assert_eq!(handled.files.count_ones(), files);
            assert_eq!((handled.net, handled.scoped, told), (net, scoped, size), "{version}");
        }
    }
}
