//! Fails each system call that changes a disk in turn, as the tests of SQLite do. Needs strace.
//!
//! strace counts the calls of each thread by themselves, so a fault may hit several threads.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::{fmt, fs};

/// The calls, each with its usual error.
const CALLS: [(&str, &str); 13] = [
    ("write", "ENOSPC"),
    ("fsync", "EIO"),
    ("fdatasync", "EIO"),
    ("syncfs", "EIO"),
    ("rename", "EIO"),
    ("renameat", "EIO"),
    ("renameat2", "EIO"),
    ("mkdir", "ENOSPC"),
    ("mkdirat", "ENOSPC"),
    ("linkat", "ENOSPC"),
    ("symlinkat", "ENOSPC"),
    ("unlink", "EIO"),
    ("unlinkat", "EIO"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasting {
    Once,
    /// All later calls of the kind fail too, as on a disk that stays full.
    Onwards,
    /// The program is killed at the call.
    Fatal,
}

pub struct Fault<'a> {
    /// `write:error=ENOSPC:when=3`
    injection: String,
    call: &'a str,
    trace: &'a Path,
}

impl Fault<'_> {
    /// A command that runs the program with this fault. The programs that it starts in turn do not get it.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("strace");
        command.args(["-f", "-qq", "-y", "-b", "execve", "-o"]).arg(self.trace);
        // The question mark is for processors that lack the call.
        command.args(["-e", &format!("trace=?{}", self.call)]);
        command
            .args(["-e", &format!("inject=?{}", self.injection)])
            .arg(program);
        command
    }

    /// The first call that has failed, as strace prints it.
    fn hit(&self) -> Option<String> {
        let trace = fs::read_to_string(self.trace).ok()?;
        let is_hit =
            |line: &&str| line.contains("(INJECTED)") || (self.injection.contains("KILL") && line.ends_with("= ?"));
        trace.lines().find(is_hit).map(String::from)
    }
}

impl fmt::Display for Fault<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.injection, self.hit().as_deref().unwrap_or("no hit"))
    }
}

/// Calls `attempt` with one fault after another, until the program makes no further call of that kind. `attempt` runs
/// [`Fault::command`] once, and judges the result. With a `stride` above 1, only a sample of the calls fails, which `DSAU_SEED` shifts.
pub fn sweep(lasting: Lasting, stride: u64, mut attempt: impl FnMut(&Fault<'_>)) {
    let dir = tempfile::tempdir().unwrap();
    let trace = dir.path().join("trace");
    let suffix = match lasting {
        Lasting::Once => "",
        Lasting::Onwards => "+",
        Lasting::Fatal => ":signal=KILL",
    };
    let first = 1 + testkit::seed(0) % stride;
    let mut hits = 0;
    for (call, error) in CALLS {
        for number in (first..).step_by(stride as usize) {
            let fault = Fault {
                injection: format!("{call}:error={error}:when={number}{suffix}"),
                call,
                trace: &trace,
            };
            fs::write(&trace, "").unwrap();
            attempt(&fault);
            if fault.hit().is_none() {
                break;
            }
            hits += 1;
        }
    }
    assert!(hits > 0, "no fault has hit");
}
