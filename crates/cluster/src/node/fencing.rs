//! Asks a fence device for the state of a node, as Pacemaker would call it.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::lock_device;
use crate::engine::run_program;
use crate::model::{ClusterConfig, Node};
use crate::plan::{FenceTimes, has_status, is_watchdog, names_plug, needs_unfencing, watchdog_timeouts};
use dsau_base::sys::Paths;

/// A command waits at least this long for a device.
const LIMIT: Duration = Duration::from_secs(40);
/// The longest wait for the cluster to notice that a node is off.
const NOTICE: Duration = Duration::from_secs(20);
/// A management board may refuse a login while it serves another one.
const SECOND_TRY: Duration = Duration::from_secs(2);
/// The exit status of a fence agent if the node is off.
const OFF: i32 = 2;

#[derive(Debug, thiserror::Error)]
pub(super) enum FenceError {
    #[error("cannot run {}: {}", program.display(), dsau_base::diag::plain(&source.to_string()))]
    Run { program: PathBuf, source: io::Error },
    #[error("the fence device of {node} ({agent}) did not respond within {} s", limit.as_secs())]
    Timeout {
        node: String,
        agent: String,
        limit: Duration,
    },
    #[error("the fence device of {node} is not working: {reason}")]
    Failed { node: String, reason: String },
    #[error(
        "the fence device of {0} reports 'off' although the node is running, so it would not fence the node; \
         check its address and plug"
    )]
    OffWhileRunning(String),
    #[error("{0} needs unfencing, which is supported only for fence_scsi and fence_mpath")]
    Unfencing(String),
}

/// The parameters for an agent: one a line on its standard input, so that nobody sees passwords.
fn input(metadata: &str, parameters: &[(String, String)], node: &str) -> String {
    let parameter = |name: &str| {
        parameters
            .iter()
            .find(|(other, _)| other == name)
            .map(|(_, value)| value.as_str())
    };
    let mut input = format!("action=status\nnodename={node}\n");

    // Parameters `pcmk_*` are for Pacemaker, not for the agent. `action` and `option` are left out too: the agent would carry out that
    // action in place of the query.
    let passed = |name: &str| !name.starts_with("pcmk_") && !matches!(name, "action" | "option");
    for (name, value) in parameters.iter().filter(|(name, _)| passed(name)) {
        input.push_str(&format!("{name}={value}\n"));
    }

    // A device that serves several machines is told which one is meant by a further parameter. `pcmk_host_argument` names that parameter;
    // the default is `port` or `plug`, whichever the agent knows. Nothing is added if it is `none`, or is set already. Its value is the
    // node's entry in `pcmk_host_map`, or else the node's name.
    let has_plug = names_plug(parameters.iter().map(|(name, _)| name.as_str()));
    let known = |name: &&str| !has_plug && metadata.contains(&format!("name=\"{name}\""));
    let argument = parameter("pcmk_host_argument").or(["port", "plug"].into_iter().find(known));
    if let Some(argument) = argument.filter(|argument| *argument != "none" && parameter(argument).is_none()) {
        let map = parameter("pcmk_host_map").unwrap_or_default();
        let plug = map
            .split([';', ' ', '\t'])
            .filter_map(|entry| entry.split_once([':', '=']))
            .find(|(name, _)| *name == node)
            .map_or(node, |(_, plug)| plug);
        input.push_str(&format!("{argument}={plug}\n"));
    }
    input
}

/// Whether the metadata of a fence agent says that each node must register itself, by running the action `on` ("unfencing"). Until a node
/// has done so, the action `off` succeeds without any effect.
fn registers_nodes(metadata: &str) -> bool {
    metadata
        .split('<')
        .any(|element| element.starts_with("action name=\"on\"") && element.contains("on_target=\"1\""))
}

/// Asks the device of `node` for its state. `running`: the node is known to run.
pub(super) fn check(
    program: &Path,
    parameters: &[(String, String)],
    node: &str,
    running: bool,
) -> Result<(), FenceError> {
    let limit = FenceTimes::of_parameters(parameters).query.max(LIMIT);
    let power = query(program, parameters, node, limit)?;
    judge(power, node, running)
}

/// A device that reports a running node as off is not connected to that node.
fn judge(power: Power, node: &str, running: bool) -> Result<(), FenceError> {
    match power {
        Power::Off if running => Err(FenceError::OffWhileRunning(node.to_string())),
        _ => Ok(()),
    }
}

/// Asks all devices of a running node. The first failure is the result.
pub(super) fn check_devices(paths: &Paths, cluster: &ClusterConfig, node: &Node) -> Result<(), String> {
    node.fencing
        .iter()
        .filter(|device| has_status(device))
        .try_for_each(|device| {
            let program = paths.at("/usr/sbin").join(&*device.agent);
            let begun = Instant::now();
            let parameters = device.plain_parameters();
            let limit = FenceTimes::of(device).query;
            let ask = |limit| query(&program, &parameters, &node.name, limit);
            let power = ask(limit).or_else(|error| {
                // Only a quick failure leaves enough time for a second try.
                if begun.elapsed() > limit / 4 {
                    return Err(error);
                }
                std::thread::sleep(SECOND_TRY);
                ask(limit.saturating_sub(begun.elapsed()))
            });
            // The node may really have just lost its power. So the result is held back until the cluster has had time to notice that,
            // after which it does not count.
            if matches!(power, Ok(Power::Off)) {
                std::thread::sleep(NOTICE.min(cluster.failure_timeout() + SECOND_TRY * 2));
            }

            power
                .and_then(|power| judge(power, &node.name, true))
                .map_err(|error| error.to_string())
        })
}

/// What this node lacks to fence the others, or to reset itself.
pub(super) fn check_fence_tools(paths: &Paths, cluster: &ClusterConfig, node: &str) -> Vec<String> {
    let agents: BTreeSet<_> = cluster
        .nodes
        .iter()
        .flat_map(|node| &node.fencing)
        .filter(|device| !is_watchdog(device))
        .map(|device| device.agent.as_str())
        .collect();
    let missing = agents
        .into_iter()
        .filter(|agent| !paths.at("/usr/sbin").join(agent).exists());
    let lun = cluster.node(node).and_then(|node| node.lock_lun.as_ref());
    let lock = lun.and_then(|lun| lock_device::check(paths, &lun.to_string_lossy()).err());
    let timeouts = watchdog_timeouts(cluster).ok().flatten();
    let watchdog = timeouts.and_then(|timeouts| lock_device::check_watchdog(paths, &timeouts).err());
    missing
        .map(|agent| format!("the fence agent {agent} is not installed"))
        .chain(lock.into_iter().chain(watchdog).map(|error| error.to_string()))
        .collect()
}

/// What the fence devices of a node say about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Power {
    On,
    Off,
    /// No device knows the power state.
    Unknown,
    /// No device answers; with the reason.
    Failed(String),
}

/// Asks all devices of a node. It is off if one says so and none says otherwise.
pub(crate) fn power_state(paths: &Paths, node: &Node) -> Power {
    let mut state = None;
    for device in node.fencing.iter().filter(|device| has_status(device)) {
        let answer = query(
            &paths.at("/usr/sbin").join(&*device.agent),
            &device.plain_parameters(),
            &node.name,
            FenceTimes::of(device).query.max(LIMIT),
        );
        // `On` overrides `Off`, which overrides `Unknown`. An error counts only if no device gives an answer.
        state = match (answer, state) {
            (Ok(Power::On), _) => return Power::On,
            (_, Some(Power::Off)) => Some(Power::Off),
            (Ok(answer), _) => Some(answer),
            (Err(error), earlier) => earlier.or(Some(Power::Failed(error.to_string()))),
        };
    }
    state.unwrap_or(Power::Unknown)
}

/// Runs a fence agent twice: for its metadata, and then with the action `status`.
fn query(program: &Path, parameters: &[(String, String)], node: &str, limit: Duration) -> Result<Power, FenceError> {
    let agent = program.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let run = |args: &[&str], stdin: &str| {
        run_program(program, args, stdin, limit)
            .map_err(|source| FenceError::Run {
                program: program.to_path_buf(),
                source,
            })?
            .ok_or_else(|| FenceError::Timeout {
                node: node.to_string(),
                agent: agent.clone(),
                limit,
            })
    };
    let metadata = run(&["-o", "metadata"], "")?.stdout;
    let unfences = needs_unfencing(&agent);
    if registers_nodes(&metadata) && !unfences {
        return Err(FenceError::Unfencing(agent));
    }

    let mut input = input(&metadata, parameters, node);
    if agent == "fence_scsi" {
        // It would derive the key from the running cluster, which may not exist or have this node yet. Any key tests the disks.
        input.push_str("key=1\n");
    }

    let output = run(&[], &input)?;
    match output.status {
        // Such an agent reports whether the node is registered with a disk, which says nothing about its power.
        0 | OFF if unfences => Ok(Power::Unknown),
        0 => Ok(Power::On),
        // Shells and option parsers also exit with 2, but write to standard error. So the status means "off" only if there is no such
        // message, or if the output says so too.
        OFF if output.stderr.trim().is_empty() || output.stdout.to_lowercase().contains("off") => Ok(Power::Off),
        _ => {
            let lines = [&output.stdout, &output.stderr]
                .into_iter()
                .flat_map(|text| text.lines());
            // Agents end their errors with advice to use -h.
            let last = lines
                .map(str::trim)
                .filter(|line| !line.contains("'-h' for usage"))
                .rfind(|line| !line.is_empty())
                .unwrap_or("no error message");
            Err(FenceError::Failed {
                node: node.to_string(),
                reason: last.chars().take(300).collect(),
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect()
    }

    #[test]
    fn device_gets_the_plug_of_the_node() {
        let plug = |metadata: &str, given: &[(&str, &str)]| {
            let input = input(metadata, &pairs(given), "n1");
            input.lines().skip(2).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(plug("<parameter name=\"plug\">", &[("ip", "x")]), "ip=x plug=n1");
        assert_eq!(plug("<parameter name=\"plug\">", &[("plug", "7")]), "plug=7");
        assert_eq!(
            plug("<parameter name=\"port\">", &[("pcmk_host_map", "n0:1;n1:2")]),
            "port=2"
        );
        assert_eq!(plug("<parameter name=\"ip\">", &[("ip", "x")]), "ip=x");
    }

    /// fence_dummy keeps the state of its outlets in a file, and parses its input as the agents of real devices do.
    #[test]
    fn real_agent_is_only_queried_and_must_see_a_running_node() {
        testkit::needs!("fence_dummy");
        let top = tempfile::tempdir().unwrap();
        let file = top.path().join("outlet");
        let check = |given: &[(&str, &str)], running| {
            let given = [given, &[("status_file", file.to_str().unwrap())]].concat();
            check(Path::new("/usr/sbin/fence_dummy"), &pairs(&given), "n1", running)
        };
        fs::write(&file, "on").unwrap();
        check(&[("action", "off")], true).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "on");
        fs::write(&file, "off").unwrap();
        check(&[], false).unwrap();
        assert!(matches!(check(&[], true), Err(FenceError::OffWhileRunning(_))));
    }

    #[test]
    fn real_agent_gets_the_plug_of_the_file() {
        testkit::needs!("fence_virsh");
        // A stand-in for ssh, with the shell of a hypervisor that knows the virtual machine "vm7".
        let top = tempfile::tempdir().unwrap();
        let ssh = top.path().join("ssh");
        let shell = "#!/bin/sh\nwhile printf '[EXPECT]# ' && read -r line; do case $line in\n\
                     *'domstate vm7'*) echo running ;; *domstate*) echo 'error: failed to get domain' ;; quit* | exit*) exit ;;\nesac; done\n";
        dsau_base::sys::samples::write_program(&ssh, shell);

        let ssh = ssh.to_str().unwrap();
        let check = |plug: &[(&str, &str)]| {
            let login = [
                ("ip", "localhost"),
                ("username", "root"),
                ("ssh_path", ssh),
                ("identity_file", ssh),
            ];
            let given = [&login, plug, &[("login_timeout", "30"), ("shell_timeout", "30")]].concat();
            check(Path::new("/usr/sbin/fence_virsh"), &pairs(&given), "n1", true)
        };
        check(&[("plug", "vm7")]).unwrap();
        assert!(matches!(check(&[]), Err(FenceError::Failed { .. })));
    }

    #[test]
    fn unfencing_is_configured_or_refused() {
        testkit::needs!("fence_scsi");
        let top = tempfile::tempdir().unwrap();
        let renamed = top.path().join("fence_san");
        std::os::unix::fs::symlink("/usr/sbin/fence_scsi", &renamed).unwrap();
        assert!(matches!(
            check(&renamed, &[], "n1", true),
            Err(FenceError::Unfencing(_))
        ));
    }
}
