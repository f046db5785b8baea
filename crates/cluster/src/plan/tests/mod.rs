mod any_names;
mod change;
mod dependencies;
mod golden;
mod placement;
mod quorum;

use std::io::Write;
use std::process::{Command, Stdio};

use super::xml::Element;
use super::*;
use crate::applied::Applied;
use crate::files::{check_packages, read_cluster, read_package};
use crate::model::{ClusterConfig, PackageConfig};

/// Nodes `n1`, `n2` ... with two heartbeat networks; `extra` is put below each node.
pub(super) fn cluster(nodes: usize, extra: &str, rest: &str) -> ClusterConfig {
    let mut text = "CLUSTER_NAME alpha\n".to_string();
    for node in 1..=nodes {
        text.push_str(&format!(
            "NODE_NAME n{node}\n NETWORK_INTERFACE eth0\n HEARTBEAT_IP 10.0.0.{node}\n NETWORK_INTERFACE eth1\n HEARTBEAT_IP 10.0.1.{node}\n{}",
            extra.replace("NODE", &format!("n{node}"))
        ));
    }
    text.push_str(rest);
    read_cluster("c", text.as_bytes()).unwrap().config
}

pub(super) fn package(name: &str, rest: &str) -> PackageConfig {
    let script = format!("/etc/cmcluster/{name}/{name}.sh");
    let nodes = if rest.contains("NODE_NAME") {
        ""
    } else {
        "NODE_NAME *\n"
    };
    let text = format!("PACKAGE_NAME {name}\nRUN_SCRIPT {script}\nHALT_SCRIPT {script}\n{nodes}{rest}");
    read_package("p", text.as_bytes()).unwrap().config
}

const FENCED: &str = " FENCE_AGENT fence_ipmilan\n FENCE_PARAMETER ip=NODE-power\n FENCE_PARAMETER password=\"<&'>\"\n";

/// Runs one of Pacemaker's tools on a configuration in a file; no cluster is involved.
pub(super) fn tool(program: &str, args: &[&str], cib: &str) -> (bool, String) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(cib.as_bytes()).unwrap();
    let path = file.path().to_str().unwrap().to_string();
    let args: Vec<&str> = args
        .iter()
        .map(|arg| if *arg == "FILE" { path.as_str() } else { arg })
        .collect();
    let output = Command::new(program).args(args).stdin(Stdio::null()).output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&said).into_owned())
}

/// A configuration as it is when all its nodes are up.
pub(super) fn running(cib: &str) -> Element {
    let mut cib = Element::parse(cib).unwrap().set("have-quorum", 1);
    let nodes = cib.children[0].child("nodes").unwrap().children.clone();
    let state = |node: Element| {
        let id = node.id();
        let set = Element::with_id("instance_attributes", format!("status-{id}"));
        let attributes = Element::with_id("transient_attributes", id).with([set]);
        let state = Element::with_id("node_state", id).set("uname", node.get("uname").unwrap());
        let state = state
            .set("in_ccm", "true")
            .set("crmd", "online")
            .set("join", "member")
            .set("expected", "member");
        state.with([attributes])
    };
    cib.children
        .last_mut()
        .unwrap()
        .children
        .extend(nodes.into_iter().map(state));
    cib
}

#[track_caller]
pub(super) fn verify(cib: &str) {
    testkit::needs!("crm_verify");
    let (fine, said) = tool("crm_verify", &["-V", "--xml-file", "FILE"], &running(cib).to_string());
    assert!(fine && said.trim().is_empty(), "{said}");
}
