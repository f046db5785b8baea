//! Writes a table of the files that `dsau setup` installs.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The directories whose files are installed.
const DIRECTORIES: &[&str] = &["init", "man", "share"];

fn main() -> io::Result<()> {
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let mut table = String::from("&[\n");
    for directory in DIRECTORIES {
        #[allow(clippy::print_stdout, reason = "this is how a build script speaks to cargo")]
        {
            println!("cargo::rerun-if-changed={directory}");
        }
        add(&root, Path::new(directory), &mut table)?;
    }
    table.push(']');
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::write(out.join("installed_files.rs"), table)
}

/// Adds `("PATH", include_bytes!("ABSOLUTE PATH"), TARGET),` for each file below a directory. A link has a target.
fn add(root: &Path, directory: &Path, table: &mut String) -> io::Result<()> {
    let mut names: Vec<PathBuf> = fs::read_dir(root.join(directory))?
        .map(|entry| Ok(directory.join(entry?.file_name())))
        .collect::<io::Result<_>>()?;
    names.sort();
    for name in names {
        let path = root.join(&name);
        if path.is_dir() {
            add(root, &name, table)?;
        } else if !name
            .file_name()
            .unwrap_or_default()
            .as_encoded_bytes()
            .starts_with(b".")
        {
            let target = fs::read_link(&path).ok();
            writeln!(table, "({name:?}, include_bytes!({path:?}), {target:?}),").map_err(io::Error::other)?;
        }
    }
    Ok(())
}
