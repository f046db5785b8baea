//! `cmgetconf`: writes the applied configuration as a file.

use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;

use super::Site;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_cluster::files::{write_cluster, write_package};

/// The file may contain passwords of fence devices.
const MODE: u32 = 0o600;

pub static TOOL: Tool = Tool {
    name: "cmgetconf",
    about: "Write the applied cluster file, or a package file",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The cluster; this node must be in it
    #[arg(short, value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Write the file of this package
    #[arg(short, value_name = "PACKAGE")]
    package: Option<String>,
    /// Replace the file if it exists
    #[arg(short, requires = "file")]
    force: bool,
    /// 0 omits the comments; 1 and 2 include them
    #[arg(short = 'v', value_name = "LEVEL", value_parser = ["0", "1", "2"], default_value = "1")]
    comments: String,
    /// The file to create; the default is standard output
    file: Option<PathBuf>,
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let site = Site::open(options.cluster.as_ref())?;
    let comments = options.comments != "0";
    let text = match &options.package {
        Some(name) => write_package(site.package(name)?, comments),
        None => write_cluster(&site.cluster, comments),
    };
    match &options.file {
        Some(path) if path.is_file() => replace(path, &text, options.force)?,
        Some(path) => super::write_new(path, &text, MODE)?,
        None => {
            let _ = Out::stdout().write_all(text.as_bytes());
        }
    }
    Ok(Exit::Done)
}

fn replace(path: &Path, text: &str, force: bool) -> Result<(), Fail> {
    let failed = || Fail::new(Exit::Failed, format!("cannot create {}", path.display()));
    if !force {
        return Err(failed()
            .because(std::io::Error::from(nix::errno::Errno::EEXIST))
            .hint("-f replaces it with the applied configuration"));
    }

    // `sys::replace` keeps the mode of an existing file, so that mode is corrected first.
    fs::set_permissions(path, Permissions::from_mode(MODE))
        .and_then(|()| dsau_base::sys::replace(path, text.as_bytes(), MODE))
        .map_err(|error| failed().because(error))
}
