//! `cexec --reboot` and `--upgrade`. This file prepares a run, `run` carries it out, and `summary` prints its plan and its end.
//!
//! The hosts are served in batches. The turn of a host is all that happens to it: it leaves its cluster, runs the command, reboots,
//! and is checked. The report of the run records the phase of each turn, so that `--retry` can continue it.

mod run;
mod summary;
mod unfinished;
mod upgraded;

use std::cell::LazyCell;
use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::reboot_options::{CONFLICTS, RebootOptions};
use super::run::Invocation;
use crate::tools::fan::reports::{Retried, Which};
use crate::tools::fan::targets::Targets;
use crate::tools::fan::{cannot_run, reports};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{BatchSizes, Host, HostName};
use dsau_fanout::fan::history::{HostFilter, OpenReport, RunReport};
use dsau_fanout::fan::logins::SudoUse;
use dsau_fanout::fan::reboot::{Access, Controller, Entry, Phase, Plan, upgrade_script, wait_until_idle};
use dsau_fanout::fan::{Audit, Report, State};
use dsau_master::names::this_machine;
use dsau_policy::facts::HostFacts;

/// Refuses a `--retry` that could reboot a host twice, or whose options do not fit its report.
pub fn check_retry(options: &super::Options, matches: &ArgMatches, earlier: &RunReport) -> Result<(), Fail> {
    let is_given = |name: &&str| matches.value_source(name) == Some(ValueSource::CommandLine);
    let Some(settings) = &earlier.rolling.reboot else {
        if options.reboot.is_given() {
            return Err(Fail::usage("the run of this report had no --reboot"));
        }
        return Ok(());
    };
    if options.reboot.upgrade && !settings.upgrade {
        return Err(Fail::usage("the run of this report had no --upgrade"));
    }

    if let Some(name) = CONFLICTS.into_iter().find(is_given) {
        return Err(Fail::usage(format!(
            "a run with --reboot cannot continue with --{}",
            name.replace('_', "-")
        )));
    }
    if let Some(Which::All | Which::Succeeded) = options.reports.retry {
        return Err(
            Fail::usage("--retry never reboots a host twice").hint("use '--retry unfinished', or begin a new run")
        );
    }
    Ok(())
}

/// Refuses a command that contains what was meant as an option of cexec, as in `--reboot needed` or `--reboot CMD --plan`.
/// The option would have no effect, and the hosts would be rebooted.
pub fn check_command(words: &[OsString]) -> Result<(), Fail> {
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let Some((first, rest)) = words.split_first() else {
        return Ok(());
    };
    if matches!(&**first, "needed" | "always") {
        return Err(Fail::usage(format!("'{first}' would be the command")).hint(format!("write --reboot={first}")));
    }

    // If the first word has a blank, it is the whole command in quotes, so an option after it cannot belong to it.
    match rest
        .iter()
        .find(|word| *word == "--plan" || (word.starts_with('-') && first.contains(' ')))
    {
        Some(word) => Err(Fail::usage(format!("'{word}' would be part of the command"))
            .hint("put the options of cexec first, and quote the whole command")),
        None => Ok(()),
    }
}

/// Surveys the hosts, plans the batches, and then either prints the plan or carries it out.
pub fn run(
    invocation: &Invocation<'_>,
    mut targets: Targets,
    words: &[OsString],
    retried: Option<&Retried>,
) -> Result<Exit, Fail> {
    let options = invocation.options;
    let stop = &invocation.stop;
    if invocation
        .wrap
        .script
        .as_ref()
        .is_some_and(|script| script.contains(&0))
    {
        return Err(Fail::usage("with --reboot, a script must not contain binary data"));
    }

    // A retry continues the report of the earlier run, and takes its settings from there.
    let mut earlier = retried
        .map(|retried| OpenReport::reopen(&retried.path).map_err(cannot_record))
        .transpose()?;
    if let Some(report) = &mut earlier {
        unfinished::catch_up(report, &invocation.reports_dir);
    }

    let earlier_run = earlier.as_ref().map(|report| &report.run);
    let earlier_settings = earlier_run.and_then(|run| run.rolling.reboot.as_ref());
    let settings = options
        .reboot
        .settings(options.targets.command_timeout, earlier_settings);
    let started = earlier_run.map_or_else(|| jiff::Timestamp::now().to_string(), |run| run.started.clone());

    // A shared ssh connection does not notice at once that its host has rebooted. So none is used: neither ours, nor (`ControlPath`) one
    // that the user's ssh configuration sets up.
    Arc::make_mut(&mut targets.ssh).multiplex = None;
    targets.choose_logins(&[], stop, SudoUse::of(invocation.wrap.sudo.as_deref()))?;
    let mut ssh = Arc::clone(&targets.ssh);
    Arc::make_mut(&mut ssh).options.push("ControlPath=none".into());

    let fan_options = targets.options.clone();
    let mut wrapper = invocation.wrap.clone();
    if settings.upgrade {
        wrapper.script = Some(upgrade_script(settings.reboot_timeout));
        wrapper.audit = Audit::Task("cexec --upgrade".into());
    }

    let access = Access {
        run_id: started.chars().filter(char::is_ascii_digit).collect(),
        ssh,
        options: &fan_options,
        stop,
        settings: &settings,
        wrapper: &wrapper,
        words,
    };

    // Survey the hosts. A new run first takes over the turns that other runs have left unfinished.
    let mut entries = entries(&targets, earlier_run, options.targets.user.is_some());
    if earlier.is_none() {
        unfinished::take_over(&mut entries, &invocation.reports_dir)?;
    }
    access.survey(&mut entries).map_err(cannot_run)?;
    if let Some(code) = stop.code() {
        return Ok(Exit::Code(code));
    }

    let aliases = Entry::remove_aliases(&mut entries);
    for (alias, host) in &aliases {
        stderr_line(&format!("cexec: {alias} is another name of {host}, and is left out"));
    }
    targets.hosts = entries.iter().map(|entry| entry.host.clone()).collect();

    // Plan the batches. The controller is this machine, which cannot reboot itself.
    // A retry is planned with all hosts of the original run in view, including those that are done.
    let original_hosts = earlier_run.and_then(|run| run.select(HostFilter::All).ok());
    let sizes = options.batch.clone().unwrap_or_else(|| BatchSizes::of(1));
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").map_err(cannot_run)?;
    let machine = LazyCell::new(|| this_machine(&HostFacts::detect()));
    let controller = Controller {
        boot_id: boot_id.trim().into(),
        is_named_by: &|host| {
            // `localhost:2222` may be forwarded to a virtual machine. So with a port, only the real name means this machine.
            let name = HostName::new(&host.name);
            name.is_this_machine(&machine) && (host.port.is_none() || name.is_alike(&machine.name))
        },
    };
    let plan = Plan::new(
        &entries,
        &sizes,
        original_hosts.as_ref().unwrap_or(&targets.hosts),
        &controller,
        &settings,
    );
    summary::warn(&entries, &plan, &settings);
    if options.reboot.plan {
        return summary::print_plan(&entries, &plan, &access, options.json).map(|exit| targets.status(exit));
    }

    // The report is written before any host is touched.
    let waiting: Vec<_> = targets.hosts.iter().map(not_started).collect();
    let mut run = invocation.report(&targets, words, started, &waiting);
    run.rolling.reboot = Some(settings.clone());
    let report = match earlier {
        Some(mut report) => {
            run.hosts = std::mem::take(&mut report.run.hosts);
            run.hosts
                .retain(|record| aliases.iter().all(|(alias, _)| alias.to_string() != record.host));
            report.run = run;
            report
        }
        None => OpenReport::create(&invocation.reports_dir, run).map_err(cannot_record)?,
    };
    reports::announce(
        invocation.prog,
        &options.reports,
        &invocation.reports_dir,
        Ok(report.path().into()),
    );
    run::Run::new(invocation, &targets, entries, report, &settings)
        .carry_out(plan, &access)
        .map(|exit| targets.status(exit))
}

pub fn wait_idle(options: &RebootOptions) -> Result<Exit, Fail> {
    let seconds = options.local_timeout();
    let say = |cause: &str| stderr_line(&format!("cexec: waiting up to {seconds} s: {cause}"));
    wait_until_idle(Duration::from_secs(seconds), &say).map_err(|error| Fail::new(Exit::Failed, error))?;
    Ok(Exit::Done)
}

fn cannot_record(error: io::Error) -> Fail {
    Fail::new(Exit::Failed, "cannot record the run, so no host was touched").because(error)
}

fn not_started(host: &Host) -> Report {
    Report {
        host: host.clone(),
        state: State::Cancelled,
        took: Default::default(),
        attempts: 0,
    }
}

/// The hosts that are not done, each with what an earlier run has recorded.
fn entries(targets: &Targets, earlier: Option<&RunReport>, has_new_user: bool) -> Vec<Entry> {
    let recorded: HashMap<_, _> = earlier
        .iter()
        .flat_map(|run| &run.hosts)
        .map(|record| (&record.host, &record.reboot))
        .collect();
    let entry = |(place, host): (usize, &Host)| {
        let mut progress = match recorded.get(&host.to_string()) {
            Some(Some(progress)) => progress.clone(),
            _ => Default::default(),
        };
        // A turn that is under way keeps the login with which it began, unless `--user` names another.
        if has_new_user || !progress.phase.is_open() {
            progress.login = Some(targets.login(host));
        }

        Entry {
            host: host.clone(),
            rank: targets.rank(place),
            progress,
            survey: None,
        }
    };
    targets
        .hosts
        .iter()
        .enumerate()
        .map(entry)
        .filter(|entry| entry.progress.phase != Phase::Done)
        .collect()
}
