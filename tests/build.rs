//! Links the name of each tool to the multi-call program, as `make install` does. Tests find the links as they would find
//! programs of their own package: `CARGO_BIN_EXE_cfagent`.

use std::path::PathBuf;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let sources = "../src/bin";
    println!("cargo::rerun-if-changed={sources}");
    let links = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default()).join("bin");
    // The programs are beside `build`, as in target/debug. What lies between that and OUT_DIR differs between versions of Cargo.
    let below_build = links.ancestors().position(|dir| dir.ends_with("build"));
    let depth = below_build.ok_or_else(|| io::Error::other("OUT_DIR is not below a directory 'build'"))? + 1;
    let target = links.ancestors().nth(depth + 1).unwrap_or(&links);
    println!("cargo::rustc-env=DSAU_TARGET_DIR={}", target.display());
    let helper = links.ancestors().nth(depth).unwrap_or(&links).join("dsau-test-helper");
    println!("cargo::rustc-env=DSAU_TEST_HELPER={}", helper.display());
    // The tests start these programs some ten thousand times. Position-independent, each start would apply 290,000 relocations.
    if env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|libc| libc == "gnu") {
        println!("cargo::rustc-link-arg=-no-pie");
    }
    if links.exists() {
        fs::remove_dir_all(&links)?;
    }
    fs::create_dir(&links)?;
    for source in fs::read_dir(sources)? {
        let source = source?.path();
        let tool = source.file_stem().unwrap_or_default().to_string_lossy();
        let program = if tool == "cfservd" { "cfservd-test" } else { "dsau-test" };
        let link = links.join(&*tool);
        std::os::unix::fs::symlink("../".repeat(depth) + program, &link)?;
        println!("cargo::rustc-env=CARGO_BIN_EXE_{tool}={}", link.display());
    }
    Ok(())
}
