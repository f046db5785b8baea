//! The report of cmscancl(8) on one node.

use crate::applied::Applied;
use crate::engine::{EngineTool, Runner};
use crate::node::protocol::{Reply, Request};
use crate::node::{Member, MemberError};

/// Queries a node, and describes it.
pub fn scan(member: &Member) -> Result<String, MemberError> {
    let mut text = format!("NODE {}\n", member.name);
    let Reply::Node(info) = member.ask(&Request::Probe)? else {
        return Ok(text);
    };

    let mut line = |name: &str, value: &str| text.push_str(&format!("  {name:<16}{value}\n"));
    let running = |running: bool| if running { "running" } else { "stopped" };
    line("dsau", &info.version);
    line("corosync", running(info.corosync));
    line("pacemaker", running(info.pacemaker));

    let applied = info
        .applied
        .as_ref()
        .map(|applied| Applied::parse("cmclconfig".as_ref(), applied.as_bytes()));
    let configuration = match applied {
        Some(Ok(applied)) => format!("generation {}", applied.generation),
        Some(Err(error)) => error.to_string(),
        None => "none".to_string(),
    };
    line("configuration", &configuration);
    info.missing.iter().for_each(|package| line("not installed", package));
    info.packages.iter().for_each(|package| line("package", package));

    for interface in &info.interfaces {
        let addresses = interface.addresses.iter().map(|(ip, prefix)| format!(" {ip}/{prefix}"));
        let state = if interface.up { "up" } else { "down" };
        line(
            "interface",
            &format!("{} {state}{}", interface.name, addresses.collect::<String>()),
        );
    }

    if let Some(links) = member.run(EngineTool::CorosyncCfgtool, &["-s"], "").ok()
        && info.corosync
    {
        line("heartbeat links", "(corosync-cfgtool -s)");
        text.extend(links.stdout.lines().map(|link| format!("    {link}\n")));
    }
    Ok(text)
}
