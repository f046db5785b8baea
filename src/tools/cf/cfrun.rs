//! `cfrun`: asks the cfservd of many hosts to run their agent now.
//!
//! On a master such a call is a *push*. With *staging*, a push first freezes the site as a numbered *revision*, and the hosts are
//! served that revision instead of the working tree. A *rollout* is a push in batches. This file reads the command line; `call` has
//! the steps of a push, and the crate `dsau_master` does their work.

mod audit;
mod call;
mod check;
mod fetching;
mod history;
mod interrupt;
mod mode;
mod operator;
mod outcome;
mod output;
mod own_host;
mod pin;
mod question;
mod remote;
mod results;
mod revisions;
pub mod role;
mod secret_commands;
mod select;
mod source;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use bstr::BString;
use clap::Args;

use crate::tools::cf::policy_check;
use crate::tools::fan::master;
use crate::tools::{InstallDir, Tool};
use audit::Audit;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::BatchSizes;
use dsau_base::hosts::{CfrunHost, CfrunHosts, Host};
use dsau_base::sys::{Paths, memory};
use dsau_master::calls::{self, MAX_PARALLEL};
use dsau_master::push::{Kind, Pace, Source};
use dsau_server::changes_task;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::sync;
use history::HistoryOptions;
use question::ask_yes_no;
use remote::client::RemoteCall;

pub static TOOL: Tool = Tool {
    name: "cfrun",
    about: "Ask hosts to run their agent now",
    section: 8,
    place: InstallDir::Sbin,
    options: add_options,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Read the hosts from this file instead of cfrun.hosts
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Accept the keys of hosts that are not known yet, without asking
    #[arg(short = 'T', long)]
    trust: bool,
    /// Print the output of the agents without the lines around it
    #[arg(short = 'S', long)]
    silent: bool,
    /// Print what is done; with --check, also the notes
    #[arg(short, long)]
    verbose: bool,
    /// Print more detail
    #[arg(short, long)]
    debug: bool,
    /// Put the output of each host into a file of this directory; with --check, its golden files
    #[arg(short, long, value_name = "DIR")]
    output_dir: Option<PathBuf>,
    /// Call this many hosts at once, instead of maxchild=
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_PARALLEL)))]
    parallel: Option<u16>,
    /// Change nothing; show what the policy and files of the master would change on each host
    #[arg(long, conflicts_with = "history")]
    preview: bool,
    /// Print the outcome and the changes of each host, as a push on a terminal does
    #[arg(long, conflicts_with_all = ["preview", "json", "silent", "output_dir", "history", "check"])]
    changes: bool,
    /// Have this master carry out the call, over ssh and through sudo [default: $DSAU_MASTER]
    #[arg(long, value_name = "[USER@]HOST", conflicts_with = "check")]
    master: Option<String>,
    /// Serve a call of --master on standard input and output; must come first
    #[arg(long)]
    server: bool,
    /// Call only the hosts whose last call failed
    #[arg(long, conflicts_with = "hosts")]
    retry: bool,
    /// At the end, print how many hosts are done, failed, or could not be reached
    #[arg(long)]
    summary: bool,
    /// Exit with status 1 if a host failed or could not keep a promise; without this option, with 0
    #[arg(long)]
    exit_status: bool,
    /// As --exit-status, and also exit with status 1 if a host was paused
    #[arg(long)]
    fail_paused: bool,
    /// Print one JSON object a line: the findings, the events of the agents and the result of each host
    #[arg(long)]
    json: bool,
    /// On a master: push without checking the policy there
    #[arg(long)]
    no_check: bool,
    /// With staging: push to this many hosts at a time, such as 1,25%, and take the change back if one fails
    #[arg(long, value_name = "SIZES", conflicts_with_all = ["retry", "no_freeze", "history"])]
    batch: Option<BatchSizes>,
    /// With --batch: keep the order in which the hosts are named, if all can take their turn; --preview shows it
    #[arg(long)]
    in_order: bool,
    /// With --batch: a host that the master cannot reach for this long after its run reverts by itself
    #[arg(long, value_name = "SECONDS", requires = "batch", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    confirm_timeout: u64,
    /// With --batch: wait this long after each batch, then check its hosts and the earlier ones again
    #[arg(long, value_name = "SECONDS", requires = "batch", value_parser = clap::value_parser!(u64).range(0..=86_400))]
    batch_wait: Option<u64>,
    /// With staging: have the hosts run their current revisions, and leave the working tree unpushed
    #[arg(long, conflicts_with = "rollback")]
    no_freeze: bool,
    /// With staging: push the site in this directory, such as a git checkout, instead of the working tree
    #[arg(long, value_name = "DIR", conflicts_with_all = ["retry", "no_freeze", "history", "rollback", "check"])]
    from: Option<PathBuf>,
    /// With staging: push this earlier revision instead of the working tree
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), conflicts_with_all = ["from", "retry", "no_freeze", "history", "rollback", "check"])]
    revision: Option<u64>,
    /// With staging: push as a rollout, and have the hosts build this release again beside the running one
    #[arg(long, value_name = "PATH", value_parser = super::release_path, conflicts_with_all = ["retry", "no_freeze", "history", "rollback", "check"])]
    rebuild: Option<String>,
    /// Push nothing; have the named hosts run the migration of this built release, one at a time
    #[arg(long, value_name = "PATH", value_parser = super::release_path, requires = "hosts", conflicts_with_all = ["batch", "from", "revision", "rebuild", "parallel", "history", "rollback", "check"])]
    migrate: Option<String>,
    /// Migrate even if a host that was lost in an earlier migration does not answer
    #[arg(long)]
    allow_lost: bool,
    /// With staging: push even if most golden files are deleted, or those of a whole group or the recorded login
    #[arg(long)]
    allow_deletions: bool,
    /// With staging: push even if that takes away a deployed commit, or the checkout is that of another site
    #[arg(long)]
    allow_stale: bool,
    /// With staging: push a change that was rolled back or stopped; with --batch also drain the last host in service
    #[arg(long)]
    allow_stopped: bool,
    /// With staging: push even if a private file becomes readable by every user
    #[arg(long)]
    allow_readable: bool,
    /// Push even if that switches StrictSite off
    #[arg(long)]
    allow_non_strict: bool,
    /// Print the content of files that are not world-readable
    #[arg(long)]
    show_private: bool,
    /// Fetch these downloads and write their sha256 or commit; in a directory, those that lack one. Needs no master
    #[arg(long, value_name = "PATH", num_args = 1.., exclusive = true)]
    pin: Vec<PathBuf>,
    /// Allow the commands for the secrets of the site in DIR to run as you. Needs no master
    #[arg(long, value_name = "DIR", exclusive = true)]
    allow_commands: Option<PathBuf>,
    #[command(flatten)]
    pushes: HistoryOptions,
    #[command(flatten)]
    site: check::CheckOptions,
    /// Call only these hosts of the file: names, lists such as web[1-9], @groups, @classes of the policy
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
}

fn add_options(command: clap::Command) -> clap::Command {
    Options::augment_args(command).override_usage("cfrun [OPTIONS] [HOST]... [-- AGENT-OPTIONS [-- CLASSES]]")
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    if args.get(1).is_some_and(|first| first == "--server") {
        return remote::relay::serve(&args[2..]);
    }

    // The command line has up to three parts: `OPTIONS -- AGENT-OPTIONS -- CLASSES`. Only the exact word `--` separates them:
    // `--inform` is an option.
    let mut parts = args.split(|arg| arg == "--");
    let mut options: Options =
        crate::tools::options(&TOOL, &history::separate_hosts(parts.next().unwrap_or_default()))?;
    let words = |part: Option<&[OsString]>| -> Vec<BString> {
        let bytes = |word: &OsString| BString::from(word.clone().into_encoded_bytes());
        part.unwrap_or_default().iter().map(bytes).collect()
    };
    let mut agent_options = words(parts.next());
    let classes = words(parts.next());
    if parts.next().is_some() {
        return Err(Fail::usage("too many '--' separators"));
    }
    if options.server {
        return Err(Fail::usage("--server must be the first argument").hint("to name a master, use --master"));
    }

    // A remote agent may only be asked for a normal run, so options that give it another task are refused.
    if let Some(option) = agent_options.iter().find(|option| changes_task(option)) {
        return Err(Fail::usage(format!(
            "{option} cannot be passed to remote agents, so no host was called"
        ))
        .hint("'cexec --sudo -w @cfrun cfagent ...' runs cfagent with any options over ssh"));
    }

    mode::check_batches(&options)?;
    mode::add_implied(&mut options, &mut agent_options);

    let level = match (options.debug, options.verbose) {
        (true, _) => log::LevelFilter::Debug,
        (_, true) => log::LevelFilter::Info,
        _ => log::LevelFilter::Warn,
    };
    dsau_base::log::init(c"cfrun", level);
    memory::map_large_buffers();
    if let Some(dir) = &options.site.check {
        return check::run(dir, &options);
    }
    if !options.pin.is_empty() {
        return pin::run(&options.pin);
    }
    if let Some(dir) = &options.allow_commands {
        return secret_commands::allow(dir);
    }

    if !remote::job::is_relayed()
        && let Some(master) = master::chosen(options.master.as_deref())?
    {
        return call_master(&master, &options, &agent_options, &args[1..]);
    }

    let paths = Paths::from_env();
    if let Some(answered) = history::answer(&options.pushes, options.json, options.show_private, &paths) {
        return answered;
    }

    let audit = Audit::request(
        mode::kind(&options),
        mode::pace(&options, &agent_options),
        &mode::defines(&agent_options),
    );
    let ended = call_hosts(options, paths, agent_options, classes, &audit);
    audit.close(&ended);
    ended
}

/// Has the master on another machine carry out the command line `arguments`.
fn call_master(
    master: &Host,
    options: &Options,
    agent_options: &[BString],
    arguments: &[OsString],
) -> Result<Exit, Fail> {
    if options.file.is_some() || options.output_dir.is_some() {
        return Err(Fail::usage("-f and -o cannot be used with a master on another machine")
            .hint("name the hosts as arguments, and save the output of --json"));
    }

    let calls_hosts = !options.pushes.is_query();
    let needs_checkout = calls_hosts && mode::kind(options) == Kind::Push && options.revision.is_none();
    RemoteCall {
        master,
        arguments,
        offer: needs_checkout.then(|| source::offer(options)).transpose()?,
        has_effect: calls_hosts && mode::pace(options, agent_options) != Pace::Preview,
        ask: ask_yes_no,
    }
    .run()
}

/// Waits for the push lock on a master, and calls the hosts.
fn call_hosts(
    options: Options,
    paths: Paths,
    agent_options: Vec<BString>,
    classes: Vec<BString>,
    audit: &Audit,
) -> Result<Exit, Fail> {
    let master = role::find_master(&paths)?;
    let kind = mode::kind(&options);
    let pace = mode::pace(&options, &agent_options);
    let source::Turn {
        source,
        lock,
        is_unrecorded,
    } = source::take_turn(master.as_ref(), &options, kind, pace)?;

    // This machine acts as a master only while it holds the push lock.
    let locked = master.as_ref().zip(lock.as_ref());
    let call = call::Call {
        records: master.as_ref().map_or(paths.state(), |master| master.records().into()),
        master: locked,
        action: mode::Action::of(kind, locked.map(|(master, _)| master)),
        audit,
        pace,
        defines: mode::defines(&agent_options),
        options,
        paths,
        is_unrecorded: is_unrecorded.into(),
    };

    // `refusal` says why the source must not be pushed, for example because a checkout is incomplete. Other errors, such as an unknown
    // group, may be mere consequences of that. So if the call fails, the refusal is reported in place of its error.
    let refusal = source.as_ref().and_then(Source::refusal).cloned();
    let ended = call.run(source, agent_options, classes);
    if locked.is_some() && pace != Pace::Preview {
        // Update the hosts whose logs are collected. That may log in to hosts, so the lock is released first: a rollback must not wait.
        drop(lock);
        crate::tools::logs::site::refresh(TOOL.name, &Paths::from_env());
    }
    ended.map_err(|fail| match refusal {
        Some(refusal) => source::failed(refusal.into()),
        None => fail,
    })
}

/// Fails if cfrun is run on a client instead of the master. A client has a copy of `cfrun.hosts` too, so it is recognized by its keys:
/// it has none for any of these hosts, except its own.
fn refuse_on_client(hosts: &[&CfrunHost], paths: &Paths) -> Result<(), Fail> {
    if hosts.is_empty() || policy_check::is_master(paths) {
        return Ok(());
    }

    let store = KeyStore::at(paths.ppkeys());
    let own_key = store.load_local().map(|key| key.public()).ok();
    let lacks_key = |address: &SocketAddr| {
        store
            .trusted("root", address.ip())
            .is_ok_and(|key| key.is_none() || key == own_key)
    };
    let is_stranger = |host: &&CfrunHost| {
        let addresses = sync::resolve(&host.name, 0).unwrap_or_default();
        !addresses.is_empty() && addresses.iter().all(lacks_key)
    };
    // One host that has a key here, or whose name does not resolve, is enough to let the call go on.
    if !hosts.iter().all(is_stranger) {
        return Ok(());
    }

    match policy_check::master_name(paths) {
        Some(master) => Err(
            Fail::new(Exit::Failed, "this machine is not the master, so no host was called")
                .hint(format!("run cfrun on {master}, which has the clients' keys")),
        ),
        None => Ok(()),
    }
}

/// The file that lists the hosts: that of `-f`, or else `cfrun.hosts`. A relative name after `-f` is looked up in the inputs directory,
/// unless it begins with `./` or `../`.
fn hosts_file(option: Option<&PathBuf>, paths: &Paths) -> Result<PathBuf, Fail> {
    if let Some(file) = option {
        let is_in_current_dir = file.starts_with(".") || file.starts_with("..");
        return Ok(if is_in_current_dir {
            file.clone()
        } else {
            paths.inputs().join(file)
        });
    }

    let file = paths.cfrun_hosts();
    if file.exists() {
        return Ok(file);
    }

    let master = paths.master().join("inputs/cfrun.hosts");
    Err(Fail::new(Exit::Policy, format!("Unable to open {}", file.display()))
        .because("no such file")
        .hint(format!(
            "{} does not exist either; -f names another file",
            master.display()
        )))
}

/// The output directory: `-o` creates it, `outputdir=` of the hosts file must exist.
fn output_dir(option: Option<&PathBuf>, list: &CfrunHosts) -> Result<Option<PathBuf>, Fail> {
    if let Some(dir) = option {
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        return match created {
            Ok(()) => Ok(Some(dir.clone())),
            Err(error) => Err(Fail::new(Exit::Failed, format!("cannot create {}", dir.display())).because(error)),
        };
    }

    match &list.output_dir {
        Some(dir) if !dir.is_dir() => Err(Fail::new(
            Exit::Failed,
            format!("outputdir {} is not a directory", dir.display()),
        )),
        dir => Ok(dir.clone()),
    }
}

/// Checks `access=` of the hosts file.
fn check_permission(list: &CfrunHosts) -> Result<(), Fail> {
    let user = nix::unistd::User::from_uid(nix::unistd::getuid()).ok().flatten();
    let name = user.map_or_default(|user| user.name);
    if list.access.is_empty() || list.access.contains(&name) {
        return Ok(());
    }
    Err(
        Fail::new(Exit::Failed, "you have not been granted permission to run cfrun")
            .hint("access= in cfrun.hosts lists the permitted users"),
    )
}

/// Whether to accept an unknown key, for each host: always with `-T`, after a question on a terminal, otherwise never.
fn trusted(hosts: &[&CfrunHost], trust_all: bool, paths: &Paths) -> Vec<bool> {
    let may_ask = !trust_all && question::can_ask();
    let store = KeyStore::at(paths.ppkeys());
    let is_trusted = |host: &&CfrunHost| {
        // There is no question about a host whose key is stored under its name, or under one of its addresses.
        if !may_ask || store.named(&host.name).is_some() {
            return trust_all;
        }

        let Ok(addresses) = sync::resolve(&host.name, 0) else {
            return false;
        };

        // A key file that cannot be read counts as known: only a host without any key file is worth the question.
        let is_known = |address: &SocketAddr| !matches!(store.trusted("root", address.ip()), Ok(None));
        match addresses.first() {
            Some(address) if !addresses.iter().any(is_known) => {
                stderr_line(&format!(
                    "WARNING - You do not have a public key from host {} = {}",
                    host.name,
                    address.ip()
                ));
                ask_yes_no("Do you want to accept one on trust? (yes/no)")
            }
            _ => false,
        }
    };
    hosts.iter().map(is_trusted).collect()
}
