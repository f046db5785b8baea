//! `cmquerycl`: makes a cluster file of what it finds on the nodes.

use std::io::Write;
use std::path::PathBuf;

use clap::{Args, FromArgMatches};

use super::probes::{DiskProbe, NetworkProbe};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::sys::Paths;
use dsau_cluster::applied::Applied;
use dsau_cluster::configuration::Configuration;
use dsau_cluster::control::configure::discovery;
use dsau_cluster::control::{ControlError, probe};
use dsau_cluster::files::{unfenced_nodes, write_cluster};
use dsau_cluster::local_node::this_node;
use dsau_cluster::model::{AddressFamily, ClusterConfig, FenceDevice, Inert, Node, QuorumServer, Spanned};
use dsau_cluster::node::protocol::NodeInfo;
use dsau_cluster::node::{ClusterNodes, connect, root_ssh};

pub static TOOL: Tool = Tool {
    name: "cmquerycl",
    about: "Create a cluster file from the networks of the nodes",
    section: 8,
    place: InstallDir::Sbin,
    options: add_options,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The name of the cluster [cluster1; with -q, NODE_cluster]; for an existing one, the file starts from the applied configuration
    #[arg(short = 'c', value_name = "CLUSTER")]
    name: Option<String>,
    /// The file to create; the default is standard output
    #[arg(short = 'C', value_name = "FILE")]
    file: Option<PathBuf>,
    /// A node of the cluster; the default is all nodes of the existing cluster, or this node
    #[arg(short = 'n', value_name = "NODE")]
    nodes: Vec<String>,
    /// The quorum server, outside the cluster, and its second address
    #[arg(short = 'q', value_name = "HOST", num_args = 1..=2, action = clap::ArgAction::Set)]
    server: Vec<String>,
    /// The lock LUN: a small disk that all nodes can open; if its name differs, one after each -n
    #[arg(short = 'L', value_name = "DEVICE")]
    luns: Vec<PathBuf>,
    /// The address family of the heartbeat; without a value, print help
    #[arg(short = 'h', value_name = "FAMILY", num_args = 0..=1)]
    family: Option<Option<Family>>,
    /// Print the networks in this format instead of a cluster file
    #[arg(short, value_name = "FORMAT", conflicts_with = "file")]
    format: Option<Format>,
    /// Query only the networks; without -C, print them instead of a cluster file
    #[arg(short, value_name = "LIMIT", value_parser = ["net"])]
    limit: Option<String>,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
    /// The fence agent of each node with its parameters, '%' for the node's name: 'fence_ipmilan ip=%-ipmi'
    #[arg(long, value_name = "AGENT", value_parser = fence_device)]
    fence: Vec<FenceDevice>,
    #[command(flatten)]
    _disks: DiskProbe,
    #[command(flatten)]
    networks: NetworkProbe,
    /// Print progress messages
    #[arg(short)]
    verbose: bool,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Family {
    Ipv4,
    Ipv6,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Format {
    Table,
    Line,
}

fn add_options(command: clap::Command) -> clap::Command {
    Options::augment_args(command).disable_help_flag(true)
}

/// Pairs each node with its lock LUN if `-L` is given several times: each `-L` belongs to the `-n` before it. Otherwise the list is
/// empty, because a single `-L` is for all nodes.
fn luns_by_node(matches: &clap::ArgMatches, options: &Options) -> Result<Vec<(String, PathBuf)>, Fail> {
    if options.luns.len() < 2 {
        return Ok(Vec::new());
    }

    let positions = |id: &str| matches.indices_of(id).into_iter().flatten().collect::<Vec<_>>();
    let nodes = positions("nodes");
    let luns = positions("luns");
    // The positions on the command line must ascend in the order node, LUN, node, LUN.
    let alternating: Vec<usize> = nodes.iter().zip(&luns).flat_map(|(node, lun)| [*node, *lun]).collect();
    if nodes.len() != luns.len() || !alternating.is_sorted() {
        return Err(Fail::usage("give -L once for all nodes, or once after each -n"));
    }

    Ok(options
        .nodes
        .iter()
        .cloned()
        .zip(options.luns.iter().cloned())
        .collect())
}

/// The addresses of the nodes, one a line.
fn networks(cluster: &ClusterConfig, format: Format) -> String {
    let row = |fields: [&str; 4]| format!("{:<15} {:<15} {:<11} {}\n", fields[0], fields[1], fields[2], fields[3]);
    let mut text = match format {
        Format::Table => row(["NODE", "INTERFACE", "USE", "ADDRESS"]),
        Format::Line => String::new(),
    };
    for node in &cluster.nodes {
        for (interface, address) in node.addresses() {
            let node = &node.name;
            let interface = &interface.name;
            let ip = address.ip.to_string();
            let heartbeat = address.heartbeat;
            text += &match format {
                Format::Table => row([node, interface, if heartbeat { "heartbeat" } else { "stationary" }, &ip]),
                Format::Line => format!("node:{node}|interface:{interface}|ip_address:{ip}|heartbeat={heartbeat}\n"),
            };
        }
    }
    text
}

/// Parses a value of `--fence`, such as `fence_ipmilan ip=%-ipmi username=admin`.
fn fence_device(text: &str) -> Result<FenceDevice, String> {
    let mut words = text.split_whitespace();
    let plain = |word: &&str| word.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b));
    let agent = words
        .next()
        .filter(plain)
        .ok_or("expected the name of a fence agent first")?;
    let parameters = words.map(|word| match word.split_once('=') {
        Some((name, value)) if !name.is_empty() && plain(&name) => {
            Ok((Spanned::from(name.to_string()), value.to_string()))
        }
        _ => Err(format!("'{word}' is not NAME=VALUE")),
    });
    Ok(FenceDevice {
        agent: agent.to_string().into(),
        parameters: parameters.collect::<Result<_, _>>()?,
    })
}

/// The same device with the parameters for this node.
fn fence_device_of(device: &FenceDevice, node: &str) -> FenceDevice {
    let mut device = device.clone();
    for (_, value) in &mut device.parameters {
        *value = value.replace('%', node);
    }
    device
}

/// The cluster that this node is in, if the command line refers to it: by its name, by one of its nodes, or by naming nothing.
fn existing_cluster(paths: &Paths, name: Option<&str>, names: &[String]) -> Result<Option<ClusterConfig>, Fail> {
    let Some(applied) =
        Applied::read(&paths.at("/etc/cmcluster/cmclconfig")).map_err(|error| Fail::new(Exit::Failed, error))?
    else {
        return Ok(None);
    };
    let read = Configuration::read(&applied).map_err(|problems| super::fail(ControlError::Configuration(problems)))?;
    let cluster = read.cluster;
    let is_meant = match name {
        Some(name) => *name == *cluster.name,
        None => names.is_empty() || names.iter().any(|name| cluster.node(name).is_some()),
    };
    Ok(is_meant.then_some(cluster))
}

/// Asks each node for its networks. If some nodes cannot be used, reports all of them and then fails.
/// `known` is the existing cluster that is to be changed, if any.
fn query_nodes(nodes: &ClusterNodes, names: &[String], known: Option<&ClusterConfig>) -> Result<Vec<NodeInfo>, Fail> {
    let mut infos = Vec::new();
    let mut has_failed = false;
    for (info, name) in probe::probe(nodes).into_iter().zip(names) {
        match info {
            Ok(info) if info.missing.is_empty() => infos.push(info),
            Ok(info) => {
                let what = format!("node {name} lacks packages: {}", info.missing.join(" "));
                stderr_line(&format!("{}: {what}", TOOL.name));
                has_failed = true;
            }
            // An unreachable node of the existing cluster is only a warning: the applied configuration has all that the file needs.
            Err(error) if error.is_out_of_reach() && known.is_some_and(|cluster| cluster.node(name).is_some()) => {
                super::warner(&TOOL)(&error.to_string());
                infos.push(NodeInfo {
                    hostname: name.clone(),
                    ..NodeInfo::default()
                });
            }
            Err(error) => {
                super::fail(error.into()).report(TOOL.name);
                has_failed = true;
            }
        }
    }

    if has_failed {
        return Err(Fail::silent(Exit::Failed));
    }
    Ok(infos)
}

/// Warns of what the user must add to the file: a fence agent for each new node of a fenced cluster, and heartbeat addresses.
fn warn_of_gaps(cluster: &ClusterConfig, known: Option<&ClusterConfig>) {
    if let Some(known) = known
        && unfenced_nodes(known).is_empty()
    {
        for node in unfenced_nodes(cluster) {
            if known.node(node).is_none() {
                super::warner(&TOOL)(&format!("node {node} has no FENCE_AGENT yet: add it to the file"));
            }
        }
    }

    for node in cluster.nodes.iter().filter(|node| node.heartbeats().next().is_none()) {
        super::warner(&TOOL)(&format!(
            "node {} has no address for the heartbeat: add one to the file",
            node.name
        ));
    }
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let matches = crate::tools::parse(&TOOL, args)?;
    let options = Options::from_arg_matches(&matches).map_err(Fail::usage)?;
    // `-h` without a value asks for help.
    if options.family == Some(None) {
        super::print(TOOL.command().render_help().to_string().trim_end());
        return Ok(Exit::Done);
    }

    let luns = luns_by_node(&matches, &options)?;
    let paths = Paths::from_env();
    super::require_engine(&paths)?;

    // Decide which nodes the file is to have, and connect with them. `known` is the existing cluster that is to be changed, if any.
    let here = this_node();
    let mut names = options.nodes;
    let known = existing_cluster(&paths, options.name.as_deref(), &names)?;
    match &known {
        // Only new nodes are named: they are added to the existing ones.
        Some(cluster) if !names.iter().any(|name| cluster.node(name).is_some()) => {
            names = cluster
                .nodes
                .iter()
                .map(|node| node.name.to_string())
                .chain(names)
                .collect();
        }
        None if names.is_empty() => names.push(here.clone()),
        // Otherwise the command line has the complete list of nodes.
        _ => {}
    }

    let addresses = |name: &String| known.as_ref().and_then(|cluster| cluster.node(name)).map(Node::ips);
    let targets = names
        .iter()
        .map(|name| (name.as_str(), addresses(name).unwrap_or_default()));
    let (members, failed) = connect(targets, &here, &root_ssh(), &paths);
    if let Some(error) = failed.into_iter().next() {
        return Err(super::fail(error.into()));
    }

    // A quorum server tells its clusters apart by their names, so with `-q` the default name includes that of the first node. That is
    // cut to 31 characters, because the name of a cluster may have only 39.
    let default_name = match names.first() {
        Some(first) if !options.server.is_empty() => format!("{first:.31}_cluster"),
        _ => "cluster1".to_string(),
    };
    let name = options.name.as_deref().unwrap_or(&default_name);
    let nodes = ClusterNodes {
        name: name.to_string(),
        members,
    };

    super::progress_printer(&TOOL, options.verbose)("Querying the networks of the nodes.");
    let mut infos = query_nodes(&nodes, &names, known.as_ref())?;

    // Make the configuration from the addresses of the chosen family. The networks are checked with all addresses.
    let family = options.family.flatten();
    let unfiltered = infos.clone();
    for interface in infos.iter_mut().flat_map(|info| &mut info.interfaces) {
        interface
            .addresses
            .retain(|(ip, _)| family.is_none_or(|family| ip.is_ipv6() == (family == Family::Ipv6)));
    }

    let mut cluster = match &known {
        Some(known) => discovery::changed_cluster(known, &infos),
        None => discovery::new_cluster(name, &infos),
    };
    options.networks.check(&nodes, &unfiltered, &cluster)?;
    if family == Some(Family::Ipv6) {
        cluster.address_family = AddressFamily::Ipv6;
    }

    // Add the quorum server. Its second address is "inert": it is written to the file, but has no effect.
    if let Some(host) = options.server.first() {
        cluster.quorum_server = Some(QuorumServer::new(host.clone()));
    }
    if let Some(address) = options.server.get(1) {
        super::warner(&TOOL)("Corosync uses only the first address of the quorum server");
        let keyword = "QS_ADDR";
        let value = address.clone().into();
        cluster.inert.retain(|inert| inert.keyword != keyword);
        cluster.inert.push(Inert { keyword, value });
    }

    // Add the lock LUN and the fence devices of each node.
    let common_lun = if luns.is_empty() { options.luns.first() } else { None };
    for node in &mut cluster.nodes {
        let node_lun = luns.iter().find(|(name, _)| *name == *node.name).map(|(_, lun)| lun);
        if let Some(lun) = node_lun.or(common_lun) {
            node.lock_lun = Some(lun.clone().into());
        }
        if !options.fence.is_empty() {
            node.fencing = options
                .fence
                .iter()
                .map(|device| fence_device_of(device, &node.name))
                .collect();
        }
    }
    warn_of_gaps(&cluster, known.as_ref());

    // Write the cluster file, or only list the networks.
    let listing = options.format.or(options.limit.map(|_| Format::Table));
    let with_comments = true;
    let text = match listing {
        Some(format) if options.file.is_none() => networks(&cluster, format),
        _ => write_cluster(&cluster, with_comments) + &discovery::suggestions(&cluster, &infos),
    };
    match &options.file {
        Some(path) => {
            super::write_new(path, &text, 0o600)?;
            super::print(&format!("Writing cluster data to {}.", path.display()));
        }
        None => {
            let _ = Out::stdout().write_all(text.as_bytes());
        }
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_lun_belongs_to_the_node_before_it() {
        let luns = |line: &str| {
            let matches = TOOL.command().try_get_matches_from(line.split(' ')).unwrap();
            luns_by_node(&matches, &Options::from_arg_matches(&matches).unwrap()).ok()
        };
        let expected = vec![("n1".into(), "/dev/a".into()), ("n2".into(), "/dev/b".into())];
        assert_eq!(luns("cmquerycl -n n1 -L /dev/a -n n2 -L /dev/b"), Some(expected));
        assert_eq!(luns("cmquerycl -n n1 -n n2 -L /dev/a"), Some(Vec::new()));
        assert_eq!(luns("cmquerycl -L /dev/a -n n1 -L /dev/b -n n2"), None);
        assert_eq!(luns("cmquerycl -n n1 -L /dev/a -n n2 -L /dev/b -n n3"), None);
    }

    #[test]
    fn fence_parameters_name_their_node() {
        let device = fence_device("fence_ipmilan ip=%-ipmi lanplus=1").unwrap();
        let device = fence_device_of(&device, "n1");
        let values: Vec<&str> = device.parameters.iter().map(|(_, value)| value.as_str()).collect();
        assert_eq!((device.agent.as_str(), values), ("fence_ipmilan", vec!["n1-ipmi", "1"]));
        for bad in ["", "ip=1", "fence_x y", "fence_x =1"] {
            assert!(fence_device(bad).is_err(), "{bad}");
        }
    }
}
