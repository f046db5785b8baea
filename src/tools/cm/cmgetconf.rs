//! `cmgetconf`: writes the applied configuration as a file.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;

use super::Site;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_cluster::files::{write_cluster, write_package};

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
        Some(path) => super::write_new(path, &text, 0o600)?,
        None => {
            let _ = Out::stdout().write_all(text.as_bytes());
        }
    }
    Ok(Exit::Done)
}
