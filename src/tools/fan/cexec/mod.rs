//! `cexec`: run a command on many hosts.
//!
//! `options` is the command line, `remote_command` what runs on each host, `run` one run with its report and exit status,
//! `prompt` the loop of `--interactive`, `reboot` a run with `--reboot`. Output is in `fan/output`.
//!
//! Each run leaves a report with its command, options and results. `--retry` repeats the run of such a report on some of its hosts.

mod gateways;
mod options;
mod prompt;
mod reboot;
mod reboot_options;
mod remote_command;
mod run;

use std::ffi::OsString;
use std::io;
use std::sync::Arc;

use clap::FromArgMatches;

use super::compat::CompatProfile;
use super::exit_status::StatusRule;
use super::output::Headers;
use super::reports::OtherArguments;
use super::targets::Targets;
use super::{cannot_run, chosts, reports, split_list, sudo_password};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::hosts;
use dsau_base::sys::Paths;
use dsau_fanout::fan::{StopSignals, history};
use dsau_fanout::ssh;
use options::{HaltLimit, Options};
use run::Invocation;

/// With `-S`, the exit status for a host on which the command has none.
const PDSH_NO_STATUS: u8 = 254;

pub static TOOL: Tool = Tool {
    name: "cexec",
    about: "Run a command on many hosts",
    section: 1,
    place: InstallDir::Bin,
    options: <Options as clap::Args>::augment_args,
    main,
};

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    run(args, &CompatProfile::own(TOOL.name))
}

/// Runs `cexec` as itself, or as another tool whose options have been translated.
pub(super) fn run(args: &[OsString], profile: &CompatProfile) -> Result<Exit, Fail> {
    let matches = crate::tools::parse(&TOOL, args)?;
    let mut options = Options::from_arg_matches(&matches).map_err(Fail::usage)?;
    options.targets.interactive = options.interactive;

    // First the options that run no command on a list of hosts.
    if let Some(exit) = gateways::serve(&options.gateways)? {
        return Ok(exit);
    }

    let reports_dir = history::place(&Paths::from_env());
    if options.reports.reports {
        return reports::list(TOOL.name, &reports_dir, options.json);
    }
    if options.mux_exit {
        return mux_exit();
    }
    if options.reboot.wait_idle {
        return reboot::wait_idle(&options.reboot);
    }

    // With `--retry`, the hosts, the command and many settings come from the report of the earlier run.
    let retried = reports::retry(
        TOOL.name,
        &options.reports,
        &reports_dir,
        "the command",
        &OtherArguments {
            replaced: !(options.words.is_empty() && options.targets.hosts.is_empty()),
            stdin: options.command.stdin,
            env: &options.command.env,
            reboot: options.reboot.is_given(),
        },
    )?;
    let earlier_run = retried.as_ref().map(|retried| &retried.run);
    if let Some(run) = earlier_run {
        reboot::check_retry(&options, &matches, run)?;
    }

    // With `--reboot` or `--upgrade`, and in the retry of such a run, the module `reboot` takes the hosts in turn. The exception is
    // `--upgrade --local`, which runs like any other command.
    let asks_for_reboots = options.reboot.is_given() && !options.local;
    let reboots = asks_for_reboots || earlier_run.is_some_and(|run| run.rolling.reboot.is_some());
    let resumes = reboots || matches!(options.reports.retry, Some(reports::Which::Unfinished));
    if resumes && let Some(run) = earlier_run {
        // A run that is resumed keeps its batches and limits, unless the command line has new ones.
        options.batch = options.batch.or(run.rolling.sizes());
        options.delay = options.delay.or(run.rolling.delay);
        options.max_failures = options.max_failures.or(run.rolling.max_failures.clone());
    }

    if reboots {
        reboot::check_command(&options.words)?;
    }

    if reboots && retried.as_ref().is_some_and(|retried| retried.hosts.is_empty()) {
        stderr_line("cexec: the run has no such hosts left");
        stderr_line("  hint: --report chooses an earlier run from the list of 'cexec --reports'");
        return Ok(Exit::Done);
    }

    // Select the hosts and the command.
    let mut targets = select_targets(&options, profile, retried.as_ref(), reboots)?;
    if let Some(exit) = targets.dry_run(&options.targets) {
        return Ok(exit);
    }
    if !options.local {
        targets.report_default(profile.prog);
    }

    let words: Vec<OsString> = match earlier_run {
        Some(run) => run.command.iter().map(OsString::from).collect(),
        None => options.words.clone(),
    };
    // The first word of the command may really be a part of an unquoted list of hosts.
    if let Some(word) = words.first()
        && retried.is_none()
    {
        split_list::warn(profile.prog, &matches, &targets.hosts, word, "the command");
    }

    // The gateways come from `--gateway`, or else from the retried report. In a retry, `--gateway ''` means to use no gateways.
    let gateway_list = options
        .gateways
        .gateway
        .clone()
        .or_else(|| earlier_run?.gateway.clone())
        .filter(|list| earlier_run.is_none() || !list.is_empty());
    let gateways = gateways::from_list(gateway_list.as_deref(), &targets)?;
    let output_dirs = [options.outdir.clone(), options.errdir.clone()];
    if let Some(dir) = output_dirs.iter().flatten().find(|dir| !dir.is_dir()) {
        return Err(Fail::usage(format!("{} is not a directory", dir.display())));
    }

    // Check the remaining options against each other.
    let halt = HaltLimit::from_args("--halt", options.halt.as_deref())?;
    let max_failures = HaltLimit::from_args("--max-failures", options.max_failures.as_deref())?;
    if max_failures.is_some() && !gateways.is_empty() && options.batch.is_none() {
        return Err(Fail::usage("--max-failures with gateways requires --batch")
            .hint("a gateway runs the command on all of its hosts, regardless of failures"));
    }

    let interactive = options.interactive;
    if interactive && targets.stdin_used {
        return Err(Fail::usage(
            "standard input cannot be used for both the list of hosts and the commands",
        ));
    }

    // `wrap` is what surrounds the command on each host: variables, directory, sudo and script.
    let (mut wrap, script) = remote_command::wrap(&options.command, options.targets.dry_run, earlier_run)?;
    if earlier_run.is_some_and(|run| run.subst) && !wrap.is_empty() {
        let why = "a command with --subst cannot be repeated with --env, --chdir, --sudo or --script";
        return Err(Fail::usage(why));
    }
    if options.local && options.reboot.upgrade {
        wrap.script = options.reboot.upgrade_script();
        wrap.audit = dsau_fanout::fan::Audit::Task("cexec --upgrade".into());
    }

    // A command or script is required, except at a prompt, for `--upgrade`, and for a reboot alone.
    let only_reboots = reboots && words.is_empty();
    let needs_command = !interactive && !options.reboot.upgrade && !only_reboots;
    if needs_command && script.is_none() && words.iter().all(|word| word.is_empty()) {
        let fail = Fail::usage("no command given").hint("try 'cexec uptime', or 'cexec -i' for a prompt");
        return Err(split_list::hint_at_empty_variable(fail, &matches));
    }
    if !options.local && !interactive {
        targets.confirm_default()?;
    }
    if let Some(retries) = options.retries {
        targets.options.patience = retries;
    }

    let stop = StopSignals::catch().map_err(cannot_run)?;
    if let Some(password) = &mut wrap.sudo {
        *password = sudo_password::for_hosts(&targets, &gateways, &stop)?;
    }

    let invocation = Invocation {
        prog: profile.prog,
        options: &options,
        wrap,
        script,
        output_dirs,
        gateway_list: (!gateways.is_empty()).then(|| hosts::fold(&gateways)),
        gateways,
        subst: options.command.subst || earlier_run.is_some_and(|run| run.subst),
        halt,
        // By default, reboots stop at the first failure.
        max_failures: max_failures.or(reboots.then_some(HaltLimit::Hosts(1))),
        headers: headers(&options, profile),
        show_saved: profile.shows_saved,
        errors: profile.errors,
        by_line: profile.by_line,
        by_name: profile.by_name,
        status_rule: if options.pdsh_status {
            StatusRule::Command {
                unreachable: PDSH_NO_STATUS,
                timed_out: PDSH_NO_STATUS,
            }
        } else {
            profile.status_rule
        },
        groups: profile.groups.clone(),
        reports_dir,
        stop,
    };

    let may_gather = true;
    let format = options.output_format(may_gather);
    if reboots {
        reboot::run(&invocation, targets, &words, retried.as_ref())
    } else if interactive {
        prompt::run(&invocation, targets, format)
    } else {
        Ok(invocation.run(&targets, &words, format)?.status)
    }
}

/// The hosts of the run, from the report that is retried or else from the command line, in the order in which they are served.
fn select_targets(
    options: &Options,
    profile: &CompatProfile,
    retried: Option<&reports::Retried>,
    reboots: bool,
) -> Result<Targets, Fail> {
    let mut targets = match retried {
        Some(retried) => Targets::from_report(&options.targets, retried.hosts.clone(), &retried.run)?,
        None if reboots && options.targets.hosts.is_empty() => {
            let option = if options.reboot.upgrade {
                "--upgrade"
            } else {
                "--reboot"
            };
            return Err(
                Fail::usage(format!("{option} needs a list of hosts")).hint("for example -w @cfrun, or -w @cluster")
            );
        }
        None => Targets::from_args(&options.targets, &profile.groups)?,
    };
    if let Some(program) = &profile.ssh_program {
        Arc::make_mut(&mut targets.ssh).program.clone_from(program);
    }
    // Under the name of another tool, such as pdsh, an exclusion that matches no host is not reported.
    let only_effects = profile.prog != TOOL.name;
    targets.report_exclusions(profile.prog, only_effects);
    if options.local {
        targets.local = true;
    }

    if profile.sorted_hosts {
        targets.hosts = hosts::in_fold_order(&targets.hosts);
    }
    if let Some(count) = options.pick {
        targets.hosts = chosts::pick(targets.hosts, count as usize);
    }
    if options.random {
        targets.hosts.sort_by_cached_key(|_| dsau_base::sys::random());
    }
    Ok(targets)
}

/// Closes the kept connections (`--mux-exit`).
fn mux_exit() -> Result<Exit, Fail> {
    let fail = |e: io::Error| Fail::new(Exit::Failed, "cannot close the persistent connections").because(e);
    let count = ssh::multiplex::exit_all(&Paths::from_env()).map_err(fail)?;
    Out::stdout()
        .line(format!("{count} connections closed"))
        .map_err(fail)?;
    Ok(Exit::Done)
}

fn headers(options: &Options, profile: &CompatProfile) -> Headers {
    let mut headers = profile.headers.clone();
    if options.labels.lines {
        headers.dashes = 0;
    }
    headers.color = options.labels.color.colors();
    headers
}
