//! `cmdeploycl`: creates and starts a cluster with one command.

use std::ffi::OsString;

use clap::Args;

use super::{cmapplyconf, cmcheckconf, cmquerycl, cmruncl};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;

pub static TOOL: Tool = Tool {
    name: "cmdeploycl",
    about: "Create a cluster and start it",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The name of the cluster [cluster1; with -q, NODE_cluster]
    #[arg(short = 'c', value_name = "CLUSTER")]
    name: Option<String>,
    /// A node of the cluster
    #[arg(short = 'n', value_name = "NODE", required = true)]
    nodes: Vec<String>,
    /// The quorum server, outside the cluster
    #[arg(short = 'q', value_name = "HOST")]
    server: Option<String>,
    /// The lock LUN: a small disk that all nodes can open
    #[arg(short = 'L', value_name = "DEVICE")]
    lun: Option<String>,
    /// The fence agent of each node with its parameters, as for cmquerycl
    #[arg(long, value_name = "AGENT")]
    fence: Vec<String>,
    /// Check everything, and change nothing
    #[arg(short)]
    test: bool,
}

/// Runs another tool in this process.
fn call(tool: &'static Tool, args: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Exit, Fail> {
    let args = std::iter::once(tool.name.into()).chain(args.into_iter().map(Into::into));
    (tool.main)(&args.collect::<Vec<OsString>>())
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let paths = Paths::from_env();
    super::require_engine(&paths)?;
    if paths.at("/etc/cmcluster/cmclconfig").exists() {
        let fail = Fail::new(Exit::Failed, "this node is already configured in a cluster");
        return Err(fail.hint("change it with cmgetconf and cmapplyconf, or delete it with cmdeleteconf"));
    }
    if !options.nodes.contains(&dsau_cluster::local_node::this_node()) {
        return Err(Fail::usage("this node must be one of the nodes"));
    }

    // The steps are those of an administrator: cmquerycl writes the cluster file, cmapplyconf applies it, and cmruncl starts the cluster.
    let file = paths.at("/etc/cmcluster/cluster.ascii");
    let path = file.to_string_lossy().into_owned();
    let mut query = vec![format!("-C{path}")];
    query.extend(options.name.iter().map(|name| format!("-c{name}")));
    query.extend(options.server.iter().map(|host| format!("-q{host}")));
    query.extend(options.lun.iter().map(|device| format!("-L{device}")));
    query.extend(options.nodes.iter().map(|node| format!("-n{node}")));
    query.extend(options.fence.iter().map(|agent| format!("--fence={agent}")));
    call(&cmquerycl::TOOL, query)?;

    let applied = if options.test {
        call(&cmcheckconf::TOOL, ["-C", &path])
    } else {
        call(&cmapplyconf::TOOL, ["-f", "-C", &path])
    };
    if options.test || applied.is_err() {
        // A leftover file would make the next cmdeploycl fail.
        let _ = std::fs::remove_file(&file);
        return applied;
    }
    call(&cmruncl::TOOL, Vec::<OsString>::new())
}
