//! Builds the packages once for each run of the tests, and runs scripts on throw-away machines.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::OnceLock;

pub use support::project;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Whether the test can run: as root and with these programs.
pub fn able(programs: &[&str]) -> bool {
    testkit::has(&[&["root"], programs].concat())
}

/// Whether the packages have the programs of `make`. Those that the tests build are not position-independent.
pub fn is_shipped_build() -> bool {
    std::env::var_os("DSAU_TEST_PROGRAMS").is_some()
}

/// Runs a command and returns its output; panics if it fails.
pub fn run(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let (out, err) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    assert!(status.success(), "{command:?}: {status}\n{out}\n{err}");
    out.into_owned()
}

/// The directory of this run, which has a process for each test under nextest. Directories that no process uses are removed.
fn run_directory() -> &'static Path {
    static DIRECTORY: OnceLock<(PathBuf, File)> = OnceLock::new();
    let create = || {
        let runs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("packages");
        fs::create_dir_all(&runs).unwrap();
        let all = File::open(&runs).unwrap();
        all.lock().unwrap();
        let nextest_run = std::env::var("NEXTEST_RUN_ID").ok().map(|id| runs.join(id));
        for other in fs::read_dir(&runs).unwrap().map(|entry| entry.unwrap().path()) {
            if Some(&other) != nextest_run.as_ref() && File::open(&other).unwrap().try_lock().is_ok() {
                fs::remove_dir_all(other).unwrap();
            }
        }
        let own = nextest_run.unwrap_or_else(|| runs.join(std::process::id().to_string()));
        fs::create_dir_all(&own).unwrap();
        let in_use = File::open(&own).unwrap();
        in_use.lock_shared().unwrap();
        (own, in_use)
    };
    &DIRECTORY.get_or_init(create).0
}

/// Does the work with this name once in a run. Other tests that need it wait.
fn once(name: &str, work: impl FnOnce()) {
    let lock = File::create(run_directory().join(format!("{name}.lock"))).unwrap();
    lock.lock().unwrap();
    let done = run_directory().join(format!("{name}.done"));
    if !done.exists() {
        work();
        File::create(done).unwrap();
    }
}

/// A target directory with the stripped programs in `debug`; symbols are most of their size.
pub fn built() -> &'static Path {
    let dir = run_directory();
    once("programs", || {
        fs::create_dir_all(dir.join("debug")).unwrap();
        for name in ["dsau", "cfservd"] {
            run(Command::new("strip")
                .arg("-o")
                .arg(dir.join("debug").join(name))
                .arg(support::programs().join(name)));
        }
    });
    dir
}

/// The directory of the packages.
fn packages() -> &'static Path {
    static PACKAGES: OnceLock<PathBuf> = OnceLock::new();
    PACKAGES.get_or_init(|| run_directory().join("packages"))
}

/// Runs `make TARGET` with fast compression.
fn make(target: &str) {
    run(Command::new("make")
        .args([target, "PROFILE=debug", "RPMFLAGS=--define '_binary_payload w0.gzdio'"])
        .current_dir(project())
        .env("CARGO_TARGET_DIR", built())
        .env("DPKG_DEB_COMPRESSOR_TYPE", "gzip")
        .env("DPKG_DEB_COMPRESSOR_LEVEL", "1")
        .env_remove("MAKEFLAGS"));
}

/// The directory with the deb packages and `next.deb`, a later version with changed defaults.
pub fn deb() -> &'static Path {
    once("deb", || {
        make("deb");
        let script = "
            set -eu
            rm -rf next; dpkg-deb -R dsau_*.deb next
            sed -i 's/^Version:.*/Version: 99.0-1/' next/DEBIAN/control
            echo '# of the next version' >>next/opt/dsau/newconfig/etc/rc.config.d/cfservd
            (cd next && find . -type f ! -path './DEBIAN/*' -printf '%P\\0' | xargs -0 md5sum >DEBIAN/md5sums)
            dpkg-deb --root-owner-group -b next next.deb; rm -rf next";
        run(Command::new("sh")
            .args(["-c", script])
            .current_dir(packages())
            .env("DPKG_DEB_COMPRESSOR_TYPE", "gzip")
            .env("DPKG_DEB_COMPRESSOR_LEVEL", "1"));
    });
    packages()
}

/// The deb package of this version.
pub fn current() -> PathBuf {
    let files = fs::read_dir(deb()).unwrap().map(|entry| entry.unwrap().path());
    let begins = format!("dsau_{VERSION}");
    let is_it = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with(&begins);
    files.into_iter().find(is_it).unwrap()
}

/// The directory with the rpm packages.
pub fn rpm() -> &'static Path {
    once("rpm", || make("rpm"));
    packages()
}

/// The directory with the depot, its serial form, and `depot/` with the PSF and the staged files.
pub fn depot() -> &'static Path {
    once("depot", || make("depot"));
    packages()
}

/// Runs a script on a throw-away machine, see `tests/packages/root`.
pub fn on_a_machine(packages: &Path, script: &str) -> String {
    let here = project().join("tests/packages");
    let prelude = fs::read_to_string(here.join("prelude")).unwrap();
    run(Command::new("unshare")
        .args([
            "--mount",
            "--pid",
            "--net",
            "--ipc",
            "--uts",
            "--fork",
            "--kill-child",
            "--propagation",
            "private",
            "--",
        ])
        .arg(here.join("root"))
        .arg(packages)
        .arg(format!("{prelude}\nVERSION={VERSION}\n{script}"))
        .stdin(std::process::Stdio::null()))
}

/// Runs a script that boots a machine with systemd, see `tests/packages/booted`. In the script `host '...'` runs a command on
/// it.
pub fn with_systemd(packages: &Path, script: &str) -> String {
    run(Command::new("unshare")
        .args(["--mount", "--propagation", "private", "--"])
        .arg(project().join("tests/packages/booted"))
        .arg(packages)
        .arg(script)
        .env("VERSION", VERSION)
        .stdin(std::process::Stdio::null()))
}
