//! The report of a copy, and its repetition with `--retry`.

use std::collections::HashMap;
use std::ffi::OsString;
use std::path::PathBuf;

use super::{Options, TOOL};
use crate::tools::fan::reports;
use crate::tools::fan::targets::Targets;
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_fanout::fan::Report;
use dsau_fanout::fan::history::{self, EndKind, HostRecord, RunReport};

/// The options that a report stores: those that determine what is copied, not how.
fn kept_options(options: &Options) -> [(&'static str, bool); 6] {
    [
        ("--recursive", options.recursive),
        ("--preserve", options.preserve),
        ("--delete", options.delete),
        ("--same-path", options.same_path),
        ("--per-host", options.per_host),
        ("--rcopy", options.rcopy),
    ]
}

/// The directory for reports of this user.
pub(super) fn place() -> PathBuf {
    history::place(&Paths::from_env())
}

/// The arguments of an earlier run, merged with those of this one. Changes to the directory of that run.
pub(super) fn resume(args: &[OsString], options: &Options, run: &RunReport) -> Result<Options, Fail> {
    if let Some(from) = &run.from {
        let fail = |e| {
            Fail::new(
                Exit::Failed,
                format!("cannot change to {from}, the directory of the original copy"),
            )
            .because(e)
        };
        std::env::set_current_dir(from).map_err(fail)?;
    }

    // Build a new command line: the options of this run, those of the report that are missing, and the paths of the report.
    let mut line: Vec<OsString> = args.iter().take_while(|arg| *arg != "--").cloned().collect();
    for (option, is_set) in kept_options(options) {
        if !is_set && run.options.iter().any(|kept| kept == option) {
            line.push(option.into());
        }
    }
    if run.sudo && !options.sudo {
        line.push("--sudo".into());
    }
    if let (Some(user), None) = (&run.sudo_user, &options.sudo_user) {
        line.push(format!("--sudo-user={user}").into());
    }
    line.push("--".into());
    line.extend(run.command.iter().map(OsString::from));
    crate::tools::options(&TOOL, &line)
}

/// The report while the copy runs.
pub(super) struct CopyReport {
    dir: PathBuf,
    run: RunReport,
}

impl CopyReport {
    pub fn begin(options: &Options, targets: &Targets, paths: &[&OsString]) -> Self {
        let kept = kept_options(options).into_iter().filter(|(_, is_set)| *is_set);
        let from = std::env::current_dir().unwrap_or_default();
        let run = RunReport {
            tool: TOOL.name.into(),
            command: paths.iter().map(|path| path.to_string_lossy().into_owned()).collect(),
            exact: from.to_str().is_some() && paths.iter().all(|path| path.to_str().is_some()),
            stdin: false,
            script: None,
            sudo: options.sudo || options.sudo_user.is_some(),
            sudo_user: options
                .sudo_user
                .as_ref()
                .map(|user| user.to_string_lossy().into_owned()),
            chdir: None,
            env: Vec::new(),
            options: kept.map(|(option, _)| option.to_string()).collect(),
            from: Some(from.display().to_string()),
            local: targets.local,
            user: targets.ssh.user.clone(),
            ssh_options: targets.ssh.options.clone(),
            gateway: None,
            subst: false,
            pause: None,
            rolling: Default::default(),
            started: jiff::Timestamp::now().to_string(),
            ended: String::new(),
            hosts: Vec::new(),
        };
        CopyReport { dir: place(), run }
    }

    /// Adds the results of one transfer. A copy can consist of several transfers, but the report has one record for each host. That record
    /// shows the first failure of the host, if any, and the time of all its transfers.
    pub fn add(&mut self, reports: &[Report]) {
        let hosts = &mut self.run.hosts;
        let index_of_host: HashMap<String, usize> = hosts
            .iter()
            .enumerate()
            .map(|(index, line)| (line.host.clone(), index))
            .collect();
        for line in reports.iter().map(HostRecord::from) {
            match index_of_host.get(&line.host) {
                Some(&index) if hosts[index].kind == EndKind::Succeeded => {
                    let millis = hosts[index].millis + line.millis;
                    hosts[index] = HostRecord { millis, ..line };
                }
                Some(&index) => hosts[index].millis += line.millis,
                None => hosts.push(line),
            }
        }
    }

    /// To be called if the copy ends before its last transfer. The hosts that have succeeded so far still lack files, so they are marked
    /// as stopped.
    pub fn cut_short(&mut self) {
        for line in self.run.hosts.iter_mut().filter(|line| line.kind == EndKind::Succeeded) {
            line.kind = EndKind::Stopped;
            line.status = None;
            line.cause = Some("not all transfers were started".into());
        }
    }

    /// Writes the report, except for a dry run.
    pub fn write(mut self, options: &Options) {
        if options.recon || self.run.hosts.is_empty() {
            return;
        }
        self.run.ended = jiff::Timestamp::now().to_string();
        let written = history::write(&self.dir, &self.run);
        reports::announce(TOOL.name, &options.reports, &self.dir, written);
    }
}
