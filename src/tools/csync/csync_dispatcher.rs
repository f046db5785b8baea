//! `csync_dispatcher`: configure members that were added to the cluster of the master, or deleted from it.
//!
//! The master of csync can be a cluster. Each of its nodes is then a member, and the member that runs the package `csync` is the master.

use std::ffi::OsString;

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{HostName, kernel_host_name};
use dsau_base::sys::Paths;
use dsau_cluster::applied::Applied;
use dsau_cluster::configuration::Configuration;
use dsau_cluster::engine::running_on;
use dsau_cluster::engine::{Engine, LocalRunner};
use dsau_cluster::model::{ClusterConfig, Node};
use dsau_setup::remote::SshRemote;
use dsau_wizard::SystemNameService;
use dsau_wizard::csync::Members;

pub static TOOL: Tool = Tool {
    name: "csync_dispatcher",
    about: "Configure members that were added to the master's cluster or deleted from it",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

const ADDED: &str = "MEMBER_ADDED:";
const DELETED: &str = "MEMBER_DELETED:";

#[derive(clap::Args)]
struct Options {
    /// What happened
    #[arg(value_parser = PossibleValuesParser::new([ADDED, DELETED]))]
    event: String,
    /// The unqualified name of the member
    #[arg(value_name = "HOST")]
    member: String,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let added = options.event == ADDED;
    let member = HostName::new(&options.member).short();
    let paths = Paths::from_env();
    dsau_base::log::init(c"csync_dispatcher", ::log::LevelFilter::Info);
    dsau_base::log::to_syslog();

    let (others, cluster) = check_event(&paths, member, added).inspect_err(|fail| ::log::error!("{fail}"))?;
    let members = Members {
        paths: &paths,
        names: &SystemNameService,
        remote: &SshRemote::new(None, None),
        others,
    };
    let errors = if added {
        members.add(member)
    } else {
        let addresses = |node: &Node| node.addresses().map(|(_, address)| address.ip.value).collect();
        let nodes = cluster.nodes.iter().map(|node| (node.name.as_str(), addresses(node)));
        members.delete(member, &nodes.collect::<Vec<_>>())
    };

    crate::tools::logs::site::refresh(TOOL.name, &paths);
    for error in &errors {
        ::log::error!("{error}");
        stderr_line(&format!("csync_dispatcher: {error}"));
        if let Some(hint) = error.hint() {
            stderr_line(&format!("csync_dispatcher: {hint}"));
        }
    }

    if !errors.is_empty() {
        return Err(Fail::silent(Exit::Failed));
    }
    if added {
        ::log::info!("member {member} has been configured");
    } else {
        ::log::info!(
            "the key of member {member} has been removed; that host still has the master's key, which csync_wizard can renew"
        );
    }
    Ok(Exit::Done)
}

/// Checks that this node runs the package `csync`, and that the configuration of the cluster agrees with the event: an added `member`
/// is in the configuration, and a deleted one is not. Returns the nodes that are up, except this node and `member`, and the cluster.
fn check_event(paths: &Paths, member: &str, added: bool) -> Result<(Vec<String>, ClusterConfig), Fail> {
    let failed = |what: String| Fail::new(Exit::Failed, what);
    let applied = Applied::read(&paths.at("/etc/cmcluster/cmclconfig"))
        .map_err(|error| Fail::new(Exit::Failed, error))?
        .ok_or_else(|| failed("this node is not configured in a cluster".to_string()))?;
    let configuration = Configuration::read(&applied).map_err(|problems| {
        let first = problems.first().map(|problem| problem.message.clone());
        failed(first.unwrap_or_default())
    })?;

    let kernel_name = kernel_host_name();
    let this_node = HostName::new(&kernel_name).short();
    let state = Engine::new(&LocalRunner)
        .state()
        .map_err(|error| Fail::new(Exit::Failed, error))?;
    let masters = running_on(&state, "csync");
    if !masters.iter().any(|master| master == this_node) {
        return Err(match masters.first() {
            Some(master) => failed(format!("the package csync is running on {master}, not here"))
                .hint(format!("run the command on {master}")),
            None => failed("the package csync is not running".to_string()).hint("start it with 'cmmodpkg -e csync'"),
        });
    }

    match (configuration.cluster.node(member), added) {
        (None, true) => Err(failed(format!(
            "{member} is not a node of the cluster {}",
            configuration.cluster.name
        ))),
        (Some(_), false) => Err(failed(format!(
            "{member} is still a node of the cluster {}",
            configuration.cluster.name
        ))),
        _ if member == this_node => Err(failed(format!("{member} is the master itself"))),
        _ => {
            let others = configuration
                .cluster
                .nodes
                .iter()
                .map(|node| node.name.to_string())
                .filter(|name| name != this_node && name != member)
                .filter(|name| state.node(name).is_some_and(|node| node.online));
            Ok((others.collect(), configuration.cluster))
        }
    }
}
