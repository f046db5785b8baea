//! An agent against a server on a port of its own: in this process, or in one of its own that can be traced and killed.

use std::path::Path;
use std::process::{Command, Stdio};

use bstr::ByteSlice;
use dsau::agent::{self, Counts, Levels, RunOptions, Servers, Setup, Sink};
use dsau::facts::{self, Machine};
use dsau::sys::Paths;

/// What a run said and how it ended.
pub struct Said {
    pub lines: Vec<String>,
    pub status: u8,
    pub counts: Counts,
}

impl Sink for Said {
    fn out(&mut self, line: &[u8]) {
        self.lines.push(line.to_str_lossy().into_owned());
    }

    fn err(&mut self, line: &[u8]) {
        self.out(line);
    }

    fn syslog(&mut self, _: &str, _: &str) {}
}

/// Runs a policy file as the agent of the host whose root this is.
pub fn run(paths: &Paths, policy: &Path, port: u16) -> Said {
    run_as_told(paths, Some(policy), port)
}

/// The same; without a file it is the policy of the inputs directory, after an update.
pub fn run_as_told(paths: &Paths, policy: Option<&Path>, port: u16) -> Said {
    let host = facts::HostFacts {
        short: "client".into(),
        full: "client.lab".into(),
        system: "Linux".into(),
        ..facts::HostFacts::default()
    };
    let options = RunOptions {
        file: policy.map(|path| path.to_str().unwrap().into()),
        exit_status: true,
        no_splay: true,
        no_preconf: true,
        no_locks: true,
        force_net_copy: true,
        ..RunOptions::default()
    };
    let mut said = Said {
        lines: Vec::new(),
        status: 0,
        counts: Counts::default(),
    };
    let ending = agent::run(Setup {
        options: &options,
        paths,
        host: &host,
        machine: &mut Machine::new(paths, host.clone()),
        sources: &mut Servers::new(paths, Vec::new(), true).on_port(port),
        sink: &mut said,
        levels: Levels::default(),
        now: jiff::ZonedDateTime::now(),
        env: std::collections::HashMap::new(),
    });
    said.status = ending.status;
    said.counts = ending.counts;
    said
}

/// The same in a process of its own, with words in front of it. Its standard error is what it says.
pub fn command(before: &[&str], root: &Path, policy: &Path, port: u16) -> Command {
    let words = [before, &[crate::HELPER, "agent"]].concat();
    let mut command = Command::new(words[0]);
    command
        .args(&words[1..])
        .args([root, policy])
        .arg(port.to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    command
}
