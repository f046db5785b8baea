//! Builds the packages once from the debug programs, and runs scripts on throw-away machines.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::OnceLock;

pub use support::project;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Whether the test can run: as root and with these programs. In CI it fails instead.
pub fn able(programs: &[&str]) -> bool {
    testkit::has(&[&["root"], programs].concat())
}

/// Runs a command and returns its output; panics if it fails.
pub fn run(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let (out, err) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    assert!(status.success(), "{command:?}: {status}\n{out}\n{err}");
    out.into_owned()
}

/// A target directory with stripped debug programs; symbols are most of their size.
pub fn built() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("packages");
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(dir.join("debug")).unwrap();
        for program in [env!("CARGO_BIN_EXE_dsau"), env!("CARGO_BIN_EXE_cfservd")] {
            let name = Path::new(program).file_name().unwrap();
            run(Command::new("strip")
                .arg("-o")
                .arg(dir.join("debug").join(name))
                .arg(program));
        }
        dir
    })
}

/// Runs `make TARGET` with fast compression; returns the directory of the packages.
fn made(target: &str, more: &[&str]) -> PathBuf {
    run(Command::new("make")
        .args([target, "PROFILE=debug", "RPMFLAGS=--define '_binary_payload w1.gzdio'"])
        .args(more)
        .current_dir(project())
        .env("CARGO_TARGET_DIR", built())
        .env("DPKG_DEB_COMPRESSOR_TYPE", "gzip")
        .env("DPKG_DEB_COMPRESSOR_LEVEL", "1")
        .env_remove("MAKEFLAGS"));
    built().join("packages")
}

/// The directory with the deb packages and `next.deb`, a later version with changed defaults.
pub fn deb() -> &'static Path {
    static DEB: OnceLock<PathBuf> = OnceLock::new();
    DEB.get_or_init(|| {
        let dir = made("deb", &[]);
        let script = "
            set -eu
            rm -rf next; dpkg-deb -R dsau_*.deb next
            sed -i 's/^Version:.*/Version: 99.0-1/' next/DEBIAN/control
            echo '# of the next version' >>next/opt/dsau/newconfig/etc/rc.config.d/cfservd
            (cd next && find . -type f ! -path './DEBIAN/*' -printf '%P\\0' | xargs -0 md5sum >DEBIAN/md5sums)
            dpkg-deb --root-owner-group -b next next.deb; rm -rf next";
        run(Command::new("sh")
            .args(["-c", script])
            .current_dir(&dir)
            .env("DPKG_DEB_COMPRESSOR_TYPE", "gzip")
            .env("DPKG_DEB_COMPRESSOR_LEVEL", "1"));
        dir
    })
}

/// The deb package of this version.
pub fn current() -> PathBuf {
    let files = std::fs::read_dir(deb()).unwrap().map(|entry| entry.unwrap().path());
    let begins = format!("dsau_{VERSION}");
    let is_it = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with(&begins);
    files.into_iter().find(is_it).unwrap()
}

/// The directory with the rpm packages.
pub fn rpm() -> &'static Path {
    static RPM: OnceLock<PathBuf> = OnceLock::new();
    RPM.get_or_init(|| made("rpm", &[]))
}

/// The directory with the depot, its serial form, and `depot/` with the PSF and the staged files.
pub fn depot() -> &'static Path {
    static DEPOT: OnceLock<PathBuf> = OnceLock::new();
    DEPOT.get_or_init(|| made("depot", &[]))
}

/// Runs a script on a throw-away machine, see `tests/packages/root`.
pub fn on_a_machine(packages: &Path, script: &str) -> String {
    let here = project().join("tests/packages");
    let prelude = std::fs::read_to_string(here.join("prelude")).unwrap();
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
