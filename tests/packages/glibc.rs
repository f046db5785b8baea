//! The scripts behind the build for glibc 2.28. `tests/packages/old-glibc` tests the result.

use std::fs;
use std::process::{Command, Output};

use crate::harness::{project, run};

fn refusal(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Checks a library that calls `needed`, which has this symbol version in a library of this name.
fn check(library: &str, version: &str) -> Output {
    let dir = tempfile::tempdir().unwrap();
    let script = r#"
        echo "$1 { global: needed; };" >versions
        echo 'void needed(void) {}' | gcc -shared -fPIC -nostdlib -xc - -o needed.so -Wl,-soname="$0",--version-script=versions
        echo 'void needed(void); void f(void) { needed(); }' | gcc -shared -fPIC -nostdlib -xc - -xnone needed.so -o program"#;
    run(Command::new("sh")
        .args(["-ec", script, library, version])
        .current_dir(&dir));
    let mut command = Command::new(project().join("pkg/check-glibc"));
    command.arg(dir.path().join("program")).output().unwrap()
}

#[test]
fn newer_symbols_and_other_libraries_are_refused() {
    testkit::needs!("gcc", "readelf");
    for (library, version) in [
        ("libc.so.6", "GLIBC_2.28"),
        ("libm.so.6", "GLIBC_2.3.4"),
        ("libgcc_s.so.1", "GCC_4.2.0"),
    ] {
        assert!(check(library, version).status.success(), "{version}");
    }
    for (library, version, message) in [
        ("libc.so.6", "GLIBC_2.29", "needs GLIBC_2.29 (needed)"),
        ("libc.so.6", "GLIBC_ABI_DT_RELR", "needs GLIBC_ABI_DT_RELR"),
        ("libgcc_s.so.1", "GCC_12.0.0", "needs GCC_12.0.0"),
        ("libcrypt.so.1", "GLIBC_2.17", "needs library [libcrypt.so.1]"),
    ] {
        let errors = refusal(&check(library, version));
        assert!(errors.contains(message), "{errors}");
    }
}

#[test]
fn programs_for_a_newer_glibc_are_not_packaged() {
    testkit::needs!("make", "readelf");
    // Any file that is not a program for glibc 2.28.
    let target = tempfile::tempdir().unwrap();
    fs::create_dir(target.path().join("dist")).unwrap();
    for name in ["dsau", "cfservd"] {
        fs::write(target.path().join("dist").join(name), "").unwrap();
    }
    for package in ["deb", "rpm", "depot"] {
        let mut make = Command::new("make");
        make.args([package, "GLIBC=2.28"]).current_dir(project());
        make.env("CARGO_TARGET_DIR", target.path()).env_remove("MAKEFLAGS");
        assert!(!make.output().unwrap().status.success());
        assert!(!target.path().join("packages").exists(), "{package}");
    }
}

#[test]
fn sysroot_with_a_wrong_checksum_is_not_unpacked() {
    testkit::needs!("unzip", "zstd");
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("sysroot_linux-64-2.28-h4ee821c_9.conda"), "other").unwrap();
    let mut command = Command::new(project().join("pkg/sysroot"));
    command.arg("x86_64").arg(dir.path().join("x86_64"));
    let errors = refusal(&command.env("CONDA_FORGE_URL", "file:///nonexistent").output().unwrap());
    assert!(errors.contains("does not have the SHA-256 checksum"), "{errors}");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}
