//! Starting the command-line tools of Corosync and Pacemaker.

use std::fmt;
use std::io::{self};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use dsau_base::sys::child;
use serde::{Deserialize, Serialize};

/// The tools that may be started, and nothing else: a node agent takes their names from another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EngineTool {
    /// State of nodes and resources.
    CrmMon,
    /// The cluster information base: query, create, modify, delete, patch.
    Cibadmin,
    /// Failures, waiting for a settled cluster, moving resources.
    CrmResource,
    /// Cluster options and node attributes that survive a reboot.
    CrmAttribute,
    /// Forgetting a node that left the cluster for good.
    CrmNode,
    /// Node attributes that end with the node's membership.
    AttrdUpdater,
    /// Simulation of a change.
    CrmSimulate,
    /// Fencing history and manual confirmation.
    StonithAdmin,
    /// Votes and quorum.
    CorosyncQuorumtool,
    /// Links; reload of the configuration on all members.
    CorosyncCfgtool,
    /// Run-time keys of Corosync.
    CorosyncCmapctl,
    /// The connection to the quorum server.
    CorosyncQdeviceTool,
}

impl EngineTool {
    /// The name of the program.
    pub fn program(self) -> &'static str {
        match self {
            EngineTool::CrmMon => "crm_mon",
            EngineTool::Cibadmin => "cibadmin",
            EngineTool::CrmResource => "crm_resource",
            EngineTool::CrmAttribute => "crm_attribute",
            EngineTool::CrmNode => "crm_node",
            EngineTool::AttrdUpdater => "attrd_updater",
            EngineTool::CrmSimulate => "crm_simulate",
            EngineTool::StonithAdmin => "stonith_admin",
            EngineTool::CorosyncQuorumtool => "corosync-quorumtool",
            EngineTool::CorosyncCfgtool => "corosync-cfgtool",
            EngineTool::CorosyncCmapctl => "corosync-cmapctl",
            EngineTool::CorosyncQdeviceTool => "corosync-qdevice-tool",
        }
    }

    /// The Debian package that has it; other distributions use the same names, without the suffix `-cli-utils`.
    pub fn package(self) -> &'static str {
        match self {
            EngineTool::CorosyncQuorumtool | EngineTool::CorosyncCfgtool | EngineTool::CorosyncCmapctl => "corosync",
            EngineTool::CorosyncQdeviceTool => "corosync-qdevice",
            _ => "pacemaker-cli-utils",
        }
    }
}

/// What a tool left behind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToolOutput {
    /// Exit status; -1 when a signal ended it.
    pub status: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

/// Why a tool of the engine failed.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The program is not installed.
    #[error("{program} is not installed (package {package})")]
    Missing {
        /// The program.
        program: &'static str,
        /// The package that has it.
        package: &'static str,
    },
    /// The program could not be started or written to.
    #[error("cannot run {program}: {error}")]
    Start {
        /// The program.
        program: &'static str,
        /// Why.
        error: io::Error,
    },
    /// The program waits for a daemon that hangs.
    #[error("{program} timed out after {seconds} s; a Corosync or Pacemaker daemon is not responding")]
    Silent {
        /// The program.
        program: &'static str,
        /// How long it had.
        seconds: u64,
    },
    /// No daemon of the cluster answers on this node.
    #[error("the cluster is not running on this node")]
    NotRunning,
    /// The tool failed.
    #[error("{program} failed with status {status}: {said}")]
    Failed {
        /// The program.
        program: &'static str,
        /// Its exit status.
        status: i32,
        /// The first line that it wrote to standard error.
        said: String,
    },
    /// The tool's answer is not what its documentation says.
    #[error("cannot parse the output of {program}: {why}")]
    Answer {
        /// The program.
        program: &'static str,
        /// What is wrong.
        why: String,
    },
    /// The member through which the engine is reached is gone.
    #[error("{0}")]
    Member(String),
}

/// Runs tools of the engine: on this node, on another member, or from a recording.
pub trait Runner {
    /// Runs one tool to its end.
    ///
    /// # Errors
    /// [`EngineError`] when it did not run; a tool that failed is an output with its status.
    fn run(&self, tool: EngineTool, args: &[&str], stdin: &str) -> Result<ToolOutput, EngineError>;
}

/// This node.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalRunner;

impl Runner for LocalRunner {
    fn run(&self, tool: EngineTool, args: &[&str], stdin: &str) -> Result<ToolOutput, EngineError> {
        run_tool(tool, args, stdin, None, tool_time_limit(args))
    }
}

/// This node, with a time limit for each tool in place of [`tool_time_limit`].
pub(crate) struct HastyRunner(pub Duration);

impl Runner for HastyRunner {
    fn run(&self, tool: EngineTool, args: &[&str], stdin: &str) -> Result<ToolOutput, EngineError> {
        run_tool(tool, args, stdin, None, self.0)
    }
}

/// Runs a tool on this node; with `cib_file`, on that file instead of the cluster.
pub(super) fn run_tool(
    tool: EngineTool,
    args: &[&str],
    stdin: &str,
    cib_file: Option<&Path>,
    limit: Duration,
) -> Result<ToolOutput, EngineError> {
    let program = tool.program();
    let start_error = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => EngineError::Missing {
            program,
            package: tool.package(),
        },
        _ => EngineError::Start { program, error },
    };

    let mut command = Command::new(program);
    command.args(args).envs(cib_file.map(|file| ("CIB_file", file)));
    // Called from a resource agent, the tools would restrict themselves to its node and resource.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"OCF_RES")) {
        command.env_remove(name);
    }

    run_command(&mut command, stdin, limit)
        .map_err(start_error)?
        .ok_or(EngineError::Silent {
            program,
            seconds: limit.as_secs(),
        })
}

/// Runs a program with this text as its standard input. Returns `None` if it took too long and was killed.
pub fn run_program(program: &Path, args: &[&str], stdin: &str, limit: Duration) -> io::Result<Option<ToolOutput>> {
    run_command(Command::new(program).args(args), stdin, limit)
}

fn run_command(command: &mut Command, stdin: &str, limit: Duration) -> io::Result<Option<ToolOutput>> {
    let started = child::piped(command.env("LC_ALL", "C.UTF-8")).spawn()?;
    match child::communicate(started, stdin.as_bytes(), limit, usize::MAX) {
        Ok(output) => Ok(Some(ToolOutput {
            status: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy_owned(output.stdout),
            stderr: String::from_utf8_lossy_owned(output.stderr),
        })),
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Ok(None),
        Err(error) => Err(error),
    }
}

/// How long a tool may take: a minute, and longer where its own option `--timeout` says so.
pub fn tool_time_limit(args: &[impl AsRef<str>]) -> Duration {
    let seconds = args
        .iter()
        .filter_map(|arg| arg.as_ref().strip_prefix("--timeout="))
        .filter_map(|time| time.trim_end_matches('s').parse::<u64>().ok());
    Duration::from_secs(60 + seconds.max().unwrap_or_default())
}

impl fmt::Display for EngineTool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.program())
    }
}
