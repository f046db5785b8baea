//! `cfrun`: asks many cfservds to run their agent now.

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
mod results;
mod revisions;
pub mod role;
mod select;
mod source;

use std::ffi::OsString;
use std::io::{self, BufRead, IsTerminal};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use bstr::BString;
use clap::Args;

use crate::tools::cf::policy_check;
use crate::tools::{InstallDir, Tool};
use audit::Audit;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::BatchSizes;
use dsau_base::hosts::{CfrunHost, CfrunHosts};
use dsau_base::sys::{Paths, memory};
use dsau_master::calls::{self, MAX_PARALLEL};
use dsau_master::push::Source;
use dsau_server::changes_task;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::sync;
use history::HistoryOptions;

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
    /// Call only the hosts whose last call failed
    #[arg(long, conflicts_with = "hosts")]
    retry: bool,
    /// At the end, print how many hosts are done, failed, or could not be reached
    #[arg(long)]
    summary: bool,
    /// Exit with status 1 if a host failed or could not keep a promise; without this option, with 0
    #[arg(long)]
    exit_status: bool,
    /// Print one JSON object a line: the findings, the events of the agents and the result of each host
    #[arg(long)]
    json: bool,
    /// On a master: push without checking the policy there
    #[arg(long)]
    no_check: bool,
    /// With staging: push to this many hosts at a time, such as 1,25%, and take the change back if one fails
    #[arg(long, value_name = "SIZES", conflicts_with_all = ["preview", "retry", "no_freeze", "history"])]
    batch: Option<BatchSizes>,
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
    /// With staging: push even if most golden files are deleted, or those of a whole group or the recorded login
    #[arg(long)]
    allow_deletions: bool,
    /// With staging: push the working tree or a revision even if it lacks what hosts have got with --from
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
    // Only the exact word `--` separates: `--inform` is an option.
    let mut parts = args.split(|arg| arg == "--");
    let given: Options = crate::tools::options(&TOOL, &history::separate_hosts(parts.next().unwrap_or_default()))?;
    let words = |part: Option<&[OsString]>| -> Vec<BString> {
        let bytes = |word: &OsString| BString::from(word.clone().into_encoded_bytes());
        part.unwrap_or_default().iter().map(bytes).collect()
    };
    let options = words(parts.next());
    let classes = words(parts.next());
    if parts.next().is_some() {
        return Err(Fail::usage("too many '--' separators"));
    }

    if let Some(option) = options.iter().find(|option| changes_task(option)) {
        return Err(Fail::usage(format!(
            "{option} cannot be passed to remote agents, so no host was called"
        ))
        .hint("'cexec --sudo -w @cfrun cfagent ...' runs cfagent with any options over ssh"));
    }

    let level = match (given.debug, given.verbose) {
        (true, _) => log::LevelFilter::Debug,
        (_, true) => log::LevelFilter::Info,
        _ => log::LevelFilter::Warn,
    };
    dsau_base::log::init(c"cfrun", level);
    memory::map_large_buffers();
    if let Some(dir) = &given.site.check {
        return check::run(dir, &given);
    }
    if !given.pin.is_empty() {
        return pin::run(&given.pin);
    }

    let paths = Paths::from_env();
    if let Some(answered) = history::answer(&given.pushes, given.json, given.show_private, &paths) {
        return answered;
    }

    let audit = Audit::request(mode::kind(&given), mode::pace(&given, &options));
    let ended = call_hosts(given, paths, options, classes, &audit);
    audit.close(&ended);
    ended
}

fn call_hosts(
    given: Options,
    paths: Paths,
    options: Vec<BString>,
    classes: Vec<BString>,
    audit: &Audit,
) -> Result<Exit, Fail> {
    let master = role::find_master(&paths)?;
    let kind = mode::kind(&given);
    let pace = mode::pace(&given, &options);
    let source::Turn {
        source,
        lock,
        is_unrecorded,
    } = source::take_turn(master.as_ref(), &given, kind, pace)?;
    let locked = master.as_ref().zip(lock.as_ref());
    let call = call::Call {
        records: master.as_ref().map_or(paths.state(), |master| master.records().into()),
        master: locked,
        action: mode::Action::of(kind, locked.map(|(master, _)| master)),
        audit,
        pace,
        given,
        paths,
        is_unrecorded: is_unrecorded.into(),
    };

    // Any other error, such as an unknown group, may follow from what the checkout lacks.
    let refusal = source.as_ref().and_then(Source::refusal).cloned();
    let ended = call.run(source, options, classes);
    if locked.is_some() && pace != dsau_master::push::Pace::Preview {
        // The refresh may log in to hosts, and must not hold up a rollback.
        drop(lock);
        crate::tools::logs::site::refresh(TOOL.name, &Paths::from_env());
    }
    ended.map_err(|fail| refusal.map_or(fail, |refusal| source::failed(refusal.into())))
}

/// Fails on a client of another master, which has the file of hosts but knows none of their keys.
fn refuse_on_client(hosts: &[&CfrunHost], paths: &Paths) -> Result<(), Fail> {
    if hosts.is_empty() || policy_check::is_master(paths) {
        return Ok(());
    }

    let store = KeyStore::at(paths.ppkeys());
    let own = store.load_local().map(|key| key.public()).ok();
    let is_stranger = |host: &&CfrunHost| {
        let addresses = sync::resolve(&host.name, 0).unwrap_or_default();
        let key = |address: &std::net::SocketAddr| store.trusted("root", address.ip());
        let unknown = |address: &_| key(address).is_ok_and(|key| key.is_none() || key == own);
        !addresses.is_empty() && addresses.iter().all(unknown)
    };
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

/// The file of `-f`, where a relative name is looked up in the inputs directory, or the usual one.
fn hosts_file(given: Option<&PathBuf>, paths: &Paths) -> Result<PathBuf, Fail> {
    if let Some(file) = given {
        let here = file.starts_with(".") || file.starts_with("..");
        return Ok(if here { file.clone() } else { paths.inputs().join(file) });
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
fn output_dir(given: Option<&PathBuf>, list: &CfrunHosts) -> Result<Option<PathBuf>, Fail> {
    if let Some(dir) = given {
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        return match made {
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
fn permitted(list: &CfrunHosts) -> Result<(), Fail> {
    let user = nix::unistd::User::from_uid(nix::unistd::getuid()).ok().flatten();
    let name = user.map(|user| user.name).unwrap_or_default();
    if list.access.is_empty() || list.access.contains(&name) {
        return Ok(());
    }
    Err(
        Fail::new(Exit::Failed, "you have not been granted permission to run cfrun")
            .hint("access= in cfrun.hosts lists the permitted users"),
    )
}

/// Whether to accept an unknown key, for each host: always with `-T`, after a question on a terminal, otherwise never.
fn trusted(hosts: &[&CfrunHost], all: bool, paths: &Paths) -> Vec<bool> {
    let ask = !all && io::stdin().is_terminal();
    let store = KeyStore::at(paths.ppkeys());
    let one = |host: &&CfrunHost| {
        if !ask || store.named(&host.name).is_some() {
            return all;
        }

        let Ok(addresses) = sync::resolve(&host.name, 0) else {
            return false;
        };

        let known = |address: &std::net::SocketAddr| !matches!(store.trusted("root", address.ip()), Ok(None));
        match addresses.first() {
            Some(address) if !addresses.iter().any(known) => {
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
    hosts.iter().map(one).collect()
}

/// Repeats the question until the answer is yes or no. End of input means no.
fn ask_yes_no(question: &str) -> bool {
    stderr_line(question);
    for line in io::stdin().lock().lines().map_while(Result::ok) {
        match line.trim() {
            "yes" => return true,
            "no" => return false,
            _ => stderr_line(question),
        }
    }
    false
}
