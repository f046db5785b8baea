//! Actions of `cmserviced` that pass questions between nodes, as JSON on standard input and output. The cfagent(8) of a standby (a node
//! that may run a package, but does not) asks the owner (the node that runs it) for its verdict on a change.

use std::io::Read;

use crate::tools::cm::Site;
use dsau_agent::cluster::{Verdict, answer_standby};
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_cluster::engine::running_on;
use dsau_cluster::local_node::this_node;
use dsau_cluster::node::protocol::{Reply, Request};

/// In bytes.
const MAX_QUESTION: u64 = 4 << 20;

fn read_question() -> Result<String, Fail> {
    let mut question = String::new();
    let read = std::io::stdin().take(MAX_QUESTION).read_to_string(&mut question);
    read.map_err(|error| Fail::new(Exit::Failed, "cannot read the question").because(error))?;
    Ok(question)
}

fn print(verdict: &Verdict) -> Result<Exit, Fail> {
    let text = serde_json::to_string(verdict).map_err(|error| Fail::new(Exit::Failed, error))?;
    crate::tools::cm::print(&text);
    Ok(Exit::Done)
}

/// Passes the question to the node that runs the package, and prints its verdict. If no other node runs it, the change is accepted.
pub(super) fn ask_owner(package: &str) -> Result<Exit, Fail> {
    let question = read_question()?;
    let site = Site::open(None)?;
    let failed = |why: &dyn std::fmt::Display| Fail::new(Exit::Failed, why.to_string());
    // Find the nodes that run the package. If the cluster runs on none of the nodes that answer, there are two cases. If all nodes have
    // answered, the cluster is halted, so there is no owner. Otherwise a silent node may be the owner.
    let owners = match site.find_running() {
        Ok((_, state)) => running_on(&state, package),
        Err(answered) if answered.members.len() == site.cluster.nodes.len() => Vec::new(),
        Err(_) => return Err(failed(&"the cluster may be running on a node that does not answer")),
    };
    let Some(owner) = owners.into_iter().find(|owner| *owner != site.here) else {
        return print(&Verdict::Accepted);
    };

    let (nodes, _) = site.connect(&[&owner]);
    let member = nodes
        .members
        .first()
        .ok_or_else(|| failed(&format_args!("node {owner} does not answer over ssh")))?;
    match member.ask(&Request::AnswerStandby { question }) {
        Ok(Reply::Tool(output)) => print(&serde_json::from_str(&output.stdout).map_err(|_| failed(&output.stderr))?),
        Ok(_) => Err(failed(&format_args!("node {owner} sent an unexpected reply"))),
        Err(error) => Err(failed(&error)),
    }
}

/// On the owner: answers the question of a standby.
pub(super) fn answer(paths: &Paths) -> Result<Exit, Fail> {
    let question = serde_json::from_str(&read_question()?)
        .map_err(|error| Fail::new(Exit::Failed, "cannot read the question").because(error))?;
    print(&answer_standby(paths, &this_node(), &question))
}

/// Answers a question about the files of this node; see `cm::inventory`.
pub(super) fn inventory(paths: &Paths) -> Result<Exit, Fail> {
    let answer = crate::tools::cm::inventory::answer(paths, &read_question()?);
    crate::tools::cm::print(
        &answer.map_err(|error| Fail::new(Exit::Failed, "cannot answer the question").because(error))?,
    );
    Ok(Exit::Done)
}
