//! `csshsetup`: pin host keys and install keys, so that ssh works without questions.
//!
//! The work is in `fan/trust`. Here are its options (`options`), what it asks and tells on the terminal (`terminal`), and the
//! results of `--check` (`check`).

mod check;
mod options;
mod terminal;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;

use crate::tools::fan::targets::SystemSources;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_base::hosts::{self, Host, HostSet};
use dsau_base::sys::Paths;
use dsau_base::text;
use dsau_fanout::fan::logins;
use dsau_fanout::fan::trust::setup::{Setup, SetupOptions};
use dsau_fanout::fan::trust::{Trust, password};
use dsau_fanout::fan::{Options, StopSignals};
use dsau_fanout::ssh::Ssh;
pub(in crate::tools) use terminal::{StepLine, Terminal};

pub static TOOL: Tool = Tool {
    name: "csshsetup",
    about: "Set up ssh trust with hosts",
    section: 1,
    place: InstallDir::Bin,
    options: <options::Options as clap::Args>::augment_args,
    main,
};

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    // ssh starts this same program to get a password.
    if let Some(answer) = password::helper(args) {
        return print_password(answer);
    }

    let options: options::Options = crate::tools::options(&TOOL, args)?;
    let (hosts, is_complete) = hosts_from_args(&options)?;
    let stop = StopSignals::catch().map_err(internal)?;
    let round_robin = options.round;
    let steps = StepLine::new();
    let progress = |step: &str, done, total| steps.draw(step, done, total);
    let trust = Trust {
        ssh: Ssh {
            connect_seconds: options.connect_timeout.unwrap_or(10),
            waits_for_prompts: options.connect_timeout.is_none() && super::password_prompt::terminal().is_ok(),
            user: options.user,
            ..Ssh::default()
        },
        options: Options::default(),
        home: home()?,
        group: options
            .group
            .unwrap_or_else(|| if round_robin { "members" } else { "hosts" }.into()),
        key_type: options.key_type,
        stop: Some(&stop),
        progress: Some(&progress),
    };

    let setup_options = SetupOptions {
        fingerprints: options.fingerprint,
        accept_any_key: options.yes_host_keys,
        replace_keys: options.new_host_key,
        small_files: !options.no_include,
        key_exchange: options.kex,
    };
    // The members of a round trust each other as the user who runs this.
    let hosts = if round_robin {
        hosts
    } else {
        logins::with_recorded(&hosts, &super::master::recorded_logins(&Paths::from_env()), &trust.ssh)
    };
    let mut terminal = Terminal::new(TOOL.name, &steps);
    let mut setup = Setup::new(trust, hosts, setup_options, &mut terminal).map_err(internal)?;

    if options.check {
        let found = setup.diagnose(options.ask_password).map_err(internal)?;
        steps.clear();
        check::print(&found, options.json).map_err(internal)?;
    } else if options.undo {
        setup.undo(round_robin, options.forget).map_err(internal)?;
    } else {
        let order = setup.exchange_order().map_err(|error| {
            let allowed = error.allowed.join(", ");
            Fail::new(Exit::Policy, error).hint(format!("it allows {allowed}"))
        })?;
        // First the trust of this machine with each host. With `-r` a host is not finished then: the trust among the hosts follows.
        let report_success = !round_robin;
        setup.set_up_hosts(report_success).map_err(internal)?;
        setup.set_exchange_order(order.as_deref()).map_err(internal)?;
        if round_robin && !setup.cancelled() {
            setup.between_all().map_err(internal)?;
            if options.prune {
                setup.prune().map_err(internal)?;
            }
        }
    }

    // Other tools remember which logins were refused. These logins may work after this run, so that record is dropped.
    logins::forget(&Paths::from_env());
    match stop.code() {
        Some(code) => Ok(Exit::Code(code)),
        None if setup.cancelled() => Ok(super::INTERRUPTED),
        None if setup.failed() || !is_complete => Ok(Exit::Failed),
        None => Ok(Exit::Done),
    }
}

/// Answers ssh, which has started this program as its SSH_ASKPASS.
pub(in crate::tools) fn print_password(answer: Result<Vec<u8>, ()>) -> Result<Exit, Fail> {
    let Ok(mut text) = answer else {
        return Ok(Exit::Failed);
    };
    text.push(b'\n');
    let mut out = io::stdout().lock();
    let written = out.write_all(&text).and_then(|()| out.flush());
    text.fill(0);
    Ok(if written.is_ok() { Exit::Done } else { Exit::Failed })
}

fn internal(error: io::Error) -> Fail {
    Fail::new(Exit::Internal, "cannot continue").because(error)
}

/// The hosts, and whether all entries of the lists could be read.
fn hosts_from_args(options: &options::Options) -> Result<(Vec<Host>, bool), Fail> {
    let mut set = HostSet::new();
    let mut groups = SystemSources::default();
    for text in &options.lists {
        set.add(&hosts::expand_with(text, &mut groups).map_err(Fail::usage)?);
    }
    if let Some(file) = &options.file {
        let fail = |e: &dyn std::fmt::Display| Fail::new(Exit::Policy, "cannot use the list of hosts").because(e);
        let bytes = text::read_file(file).map_err(|e| fail(&e))?;
        let name = file.display().to_string();
        set.add(&hosts::expand_lines(&bytes, &name, &mut groups).map_err(|e| fail(&e))?);
    }

    groups.report_notes(TOOL.name);
    if set.is_empty() {
        Err(Fail::usage("no host given").hint("try 'csshsetup HOST' or 'csshsetup -r -f FILE'"))
    } else {
        Ok((set.into_iter().collect(), groups.skipped == 0))
    }
}

/// The home directory from passwd(5), which ssh uses instead of `HOME`.
fn home() -> Result<PathBuf, Fail> {
    let user = nix::unistd::User::from_uid(nix::unistd::geteuid())
        .ok()
        .flatten()
        .ok_or_else(|| Fail::new(Exit::Internal, "this user is not in the password file"))?;
    Ok(Paths::from_env().at(&user.dir.to_string_lossy()))
}
