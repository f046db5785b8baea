//! The only way for a test to skip. Rust's test harness counts such a test as passed, so each skip is also printed and logged.
//! `tests/run` reads the log for its last line.
//!
//! A test skips only for what its machine lacks, never for what dsau lacks.

use std::fmt::Display;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{env, fs, thread};

/// The root of the project.
pub fn project() -> &'static Path {
    let kit = Path::new(env!("CARGO_MANIFEST_DIR"));
    kit.ancestors().nth(2).unwrap_or(kit)
}

/// Records that the current test cannot run here; the caller returns. With `DSAU_FORBID_SKIP` set the test fails instead, because
/// `tests/setup` provides all that tests need.
#[track_caller]
pub fn skip(reason: impl Display) {
    skip_named(&current_test(), reason);
}

/// As [`skip`], for a harness that does not name its threads after the tests.
#[track_caller]
pub fn skip_named(test: &str, reason: impl Display) {
    let is_forbidden = env::var_os("DSAU_FORBID_SKIP").is_some_and(|value| !value.is_empty());
    assert!(!is_forbidden, "cannot skip with DSAU_FORBID_SKIP set: {reason}");
    record(test, reason);
}

/// As [`skip`], for what `tests/setup` cannot provide.
pub fn skip_optional(reason: impl Display) {
    record(&current_test(), reason);
}

fn current_test() -> String {
    thread::current().name().unwrap_or("unnamed").into()
}

fn record(test: &str, reason: impl Display) {
    // Unlike eprintln!, this is not captured by the harness.
    let _ = std::io::stderr().write_all(format!("SKIPPED {test}: {reason}\n").as_bytes());
    if let Some(log) = skip_log() {
        let program = env::current_exe().unwrap();
        let line = format!("{} {test}\t{reason}\n", program.display());
        let file = fs::OpenOptions::new().create(true).append(true).open(log);
        let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
        written.expect("cannot write the log of skipped tests");
    }
}

/// The file with a line for each skip of this run: the test, a tab, and the reason. nextest hides what a passing test prints, so its
/// runs have one too; `.config/nextest.toml` says how it is shown.
pub fn skip_log() -> Option<PathBuf> {
    let of_nextest = || {
        let run = env::var("NEXTEST_RUN_ID").ok()?;
        // Each test program has a directory of its own below this one.
        let program = env::current_exe().ok()?;
        let build = program.ancestors().find(|dir| dir.ends_with("build"))?;
        Some(build.with_file_name(format!("skipped-{run}")))
    };
    env::var_os("DSAU_SKIP_LOG").map(PathBuf::from).or_else(of_nextest)
}

/// Whether the machine has all of these; skips otherwise. Each is `root` for that user, `namespaces`, `login shell`, or a
/// program.
#[track_caller]
pub fn has(needs: &[&str]) -> bool {
    let missing = missing(needs);
    if let Some(need) = missing {
        skip(format_args!("needs {need}"));
    }
    missing.is_none()
}

/// Succeeds if the login shell of this account runs commands. An empty field means `/bin/sh`, see passwd(5).
const TRY_LOGIN_SHELL: &str = r#"shell=$(getent passwd "$(id -u)" | cut -d: -f7); "${shell:-/bin/sh}" -c true"#;

/// The first need of [`has`] that the machine lacks.
#[expect(clippy::disallowed_methods, reason = "the probe ends at once")]
pub fn missing<'a>(needs: &[&'a str]) -> Option<&'a str> {
    let path = env::var_os("PATH").unwrap_or_default();
    needs.iter().copied().find(|need| match *need {
        "root" => !fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0),
        // Root in an ordinary container may not make any.
        "namespaces" => !std::process::Command::new("unshare")
            .args(["-mn", "true"])
            .output()
            .is_ok_and(|ran| ran.status.success()),
        // Service accounts have nologin(8) in its place.
        "login shell" => !std::process::Command::new("sh")
            .args(["-c", TRY_LOGIN_SHELL])
            .output()
            .is_ok_and(|ran| ran.status.success()),
        program => !env::split_paths(&path).any(|directory| directory.join(program).is_file()),
    })
}

/// Returns from the test unless the machine [`has`] all of these.
#[macro_export]
macro_rules! needs {
    ($($need:expr),+) => {
        if !$crate::has(&[$($need),+]) {
            return;
        }
    };
}

/// How long a test waits for a condition. Only a failing test takes that long.
pub const PATIENCE: std::time::Duration = std::time::Duration::from_secs(120);

/// The seed of a test's random choices: `DSAU_SEED`, or the test's own. It is printed with a failure.
pub fn seed(default: u64) -> u64 {
    let seed = env::var("DSAU_SEED").map_or(default, |text| text.parse().expect("DSAU_SEED must be a number"));
    println!("seed {seed}");
    seed
}

/// A path in the optional collection of third-party files, which is `$DSAU_SHARED` or `../shared`; skips if the collection is absent.
pub fn corpus(relative: &str) -> Option<PathBuf> {
    let base = env::var_os("DSAU_SHARED").map_or_else(|| project().join("../shared"), PathBuf::from);
    let corpus = base.join("corpus");
    if !corpus.exists() {
        skip_optional("needs the optional corpus (DSAU_SHARED)");
        return None;
    }
    let path = corpus.join(relative);
    assert!(path.exists(), "{} is not in the corpus", path.display());
    Some(path)
}

/// A shell command that waits for as long as this value lives, up to two minutes. With it a test shows that a program was not
/// waited for, without measuring a time.
pub struct Blocker(tempfile::TempDir);

impl Default for Blocker {
    fn default() -> Blocker {
        Blocker(tempfile::tempdir().unwrap())
    }
}

impl Blocker {
    pub fn command(&self) -> String {
        let dir = self.0.path().display();
        format!("(for i in $(seq 120); do [ -d {dir} ] || exit; sleep 1; done; : >{dir}/expired)")
    }

    #[track_caller]
    pub fn assert_not_awaited(self) {
        assert!(!self.0.path().join("expired").exists(), "the command was waited for");
    }
}
