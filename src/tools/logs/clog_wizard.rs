//! `clog_wizard`: set up log consolidation.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::Path;

use clap::{Args, ValueHint};

use super::logins::Logins;
use crate::tools::fan::password_prompt;
use crate::tools::fan::targets::{SystemSources, unusable_list};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::hosts::{self, Host, ListError};
use dsau_base::sys::Paths;
use dsau_fanout::ssh::known_hosts::PublicKey;
use dsau_logs::setup::{Addition, Server, SetupError, Storage, TextLogs, Wizard};
use dsau_setup::dialog::TextDialog;
use dsau_setup::remote::SshRemote;
use dsau_wizard::{is_clog_enabled, log_coverage, log_store, package_log_dir};

pub static TOOL: Tool = Tool {
    name: "clog_wizard",
    about: "Set up log consolidation",
    section: 1,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("server").args(["hosts", "device", "add_members"]).multiple(true))]
#[command(group = clap::ArgGroup::new("listed").args(["hosts", "add"]).multiple(true))]
struct Options {
    /// Make this system the log server of these hosts, without asking; USER@HOST uses sudo
    #[arg(short = 'w', long, value_name = "HOSTS", value_hint = ValueHint::Hostname)]
    hosts: Vec<String>,
    /// The log directory [default: /clog]
    #[arg(short = 'D', long, value_name = "DIR", value_hint = ValueHint::DirPath, requires = "server")]
    directory: Option<String>,
    /// Run the server as the cluster package clog, with its logs on this shared device
    #[arg(long, value_name = "DEVICE", value_hint = ValueHint::FilePath)]
    device: Option<String>,
    /// The LVM volume group of the device, or drbd:NAME
    #[arg(long, value_name = "GROUP", requires = "device")]
    volume_group: Option<String>,
    /// The type of the file system on the device
    #[arg(long, value_name = "TYPE", default_value = "ext4", requires = "device")]
    fs_type: String,
    /// Collect from these hosts too
    #[arg(long, value_name = "HOSTS", value_hint = ValueHint::Hostname, conflicts_with = "server")]
    add: Vec<String>,
    /// With --add: do not log in as root; the host has authorized this server and has this host key
    #[arg(long, value_name = "KEY", requires = "add", value_parser = |key: &str| PublicKey::parse(key).ok_or("not an ssh public key"))]
    host_key: Option<PublicKey>,
    /// With --add: the hosts may deliver messages of syslog devices
    #[arg(long, requires = "add")]
    relay: bool,
    /// With -w or --add: collect this file, directory or wildcard pattern from the hosts
    #[arg(long, value_name = "PATH", requires = "listed", conflicts_with = "host_key", value_parser = super::text_log)]
    text_log: Vec<String>,
    /// With --text-log: skip what the files contain now
    #[arg(long, requires = "text_log")]
    from_end: bool,
    /// With -w or --add: stop collecting this text log from the hosts
    #[arg(long, value_name = "PATH", requires = "listed", conflicts_with = "host_key", value_parser = super::text_log)]
    remove_text_log: Vec<String>,
    /// Add the cluster members that are not collected yet; the package clog does this regularly
    #[arg(long, conflicts_with_all = ["hosts", "device"])]
    add_members: bool,
    /// Stop collecting from these hosts; their logs stay
    #[arg(long, value_name = "HOSTS", value_hint = ValueHint::Hostname, conflicts_with_all = ["server", "add"])]
    remove: Vec<String>,
    /// Turn log consolidation off on this system; the logs stay
    #[arg(long, exclusive = true)]
    disable: bool,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let lists = [&options.hosts[..], &options.add, &options.remove].concat();
    let list = lists.join("\n");
    let paths = Paths::from_env();
    let remote = SshRemote::new(None, None).with_password_prompt(Box::new(password_prompt::for_sudo));
    let logins = Logins::read(&paths, remote);
    // `logins` remembers the user of each `USER@HOST`, and returns the hosts without their users.
    let expand = |list: &str| expand(list).map(|hosts| logins.take(hosts));
    let hosts = expand(&list).map_err(|error| unusable_list(None, &error))?;
    if hosts.is_empty() && !lists.is_empty() {
        return Err(Fail::usage("the host list is empty").hint("see hostlist(7)"));
    }
    if options.host_key.is_some() && hosts.len() > 1 {
        return Err(Fail::usage("--host-key requires exactly one host"));
    }
    // Below `DSAU_ROOT`, any user may run the wizard.
    let has_own_root = paths.at("/") != Path::new("/");
    if !has_own_root && !nix::unistd::geteuid().is_root() {
        return Err(Fail::new(Exit::Failed, "only root can configure log consolidation"));
    }
    if options.disable && is_clog_enabled(&paths) {
        return Err(
            Fail::usage("the collector follows the hosts of csync").hint("run 'csync_wizard --disable clog' first")
        );
    }
    if !options.add_members {
        super::audit::log_call(TOOL.name, args);
    }
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));

    let mut input = io::BufReader::new(io::stdin());
    let mut out = Out::stdout();
    let mut wizard = Wizard {
        paths: &paths,
        remote: &logins,
        dialog: &mut TextDialog::new(&mut input, &mut out, io::stdin().is_terminal()),
        master_dir: package_log_dir(&paths),
        failures: Vec::new(),
    };

    if !hosts.is_empty()
        && let Some(store) = log_store(&paths)
    {
        // Update the store's copy of the hosts and groups of csync, because cfrun.hosts may have been edited. `refresh_with` below
        // does it again, and reports a failure.
        let _ = super::site::publish(&paths, &store);
    }

    let result = if options.disable {
        wizard.disable()
    } else if options.add_members {
        wizard.add_members(options.directory.as_deref())
    } else if !options.remove.is_empty() {
        wizard.remove(&hosts)
    } else if !options.add.is_empty() {
        let addition = Addition {
            host_key: options.host_key,
            relay: options.relay,
            ..Addition::default()
        };
        wizard.add(&hosts, &addition)
    } else if hosts.is_empty() && options.device.is_none() {
        wizard.interview(&expand)
    } else {
        wizard.set_up(Server {
            dir: options.directory,
            hosts: hosts.clone(),
            own_logs: true,
            storage: options.device.map(|device| Storage {
                device,
                volume_group: options.volume_group,
                fs_type: options.fs_type,
            }),
        })
    };

    let text_logs = TextLogs {
        add: options.text_log,
        from_end: options.from_end,
        remove: options.remove_text_log,
        // A list with a group is passed on as text, so that later members of the group get these logs too.
        group: names_group(&list).then_some(list),
    };
    let result = result.and_then(|()| wizard.change_text_logs(&hosts, &text_logs));
    // Bring the collector up to date with the hosts of csync, and show which of them are collected. Both are left out for
    // --add-members, because the package clog runs that every few seconds.
    if result.is_ok() && !options.add_members {
        super::site::refresh_with(TOOL.name, &paths, &logins);
        for line in log_coverage(&paths).lines() {
            wizard.dialog.line(&line).map_err(|error| failed(&error.into()))?;
        }
    }

    for failure in &wizard.failures {
        failed(failure).report(TOOL.name);
    }
    result.map(|()| wizard.exit()).map_err(|error| failed(&error))
}

/// Whether a host list has `@GROUP`, and not only `USER@HOST`.
fn names_group(list: &str) -> bool {
    let ends_with_user = |text: &str| text.ends_with(|last: char| last.is_alphanumeric() || last == '_');
    list.match_indices('@').any(|(at, _)| !ends_with_user(&list[..at]))
}

fn expand(list: &str) -> Result<Vec<Host>, ListError> {
    let mut sources = SystemSources::default();
    let hosts = hosts::expand_with(list, &mut sources)?;
    sources.report_notes(TOOL.name);
    Ok(hosts.into_iter().collect())
}

fn failed(error: &SetupError) -> Fail {
    let fail = Fail::new(error.exit(), error);
    match error.hint() {
        Some(hint) => fail.hint(hint),
        None => fail,
    }
}
