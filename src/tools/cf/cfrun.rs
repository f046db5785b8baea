//! `cfrun`: asks many cfservds to run their agent now.

mod calls;
mod history;
mod last_failed;
mod outcome;
mod output;
mod own_host;
pub mod role;
mod select;

use std::ffi::OsString;
use std::io::{self, BufRead, IsTerminal};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use bstr::BString;
use clap::Args;

use crate::tools::cf::policy_check;
use crate::tools::{InstallDir, Tool};
use calls::{DEFAULT_PARALLEL, FailureKind, MAX_PARALLEL, Run};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{CfrunHost, CfrunHosts};
use dsau_base::sys::Paths;
use dsau_server::changes_task;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::sync;
use history::HistoryOptions;
use outcome::Outcome;
use output::{Form, Printer};

pub(super) use select::folded;

pub static TOOL: Tool = Tool {
    name: "cfrun",
    section: 8,
    place: InstallDir::Sbin,
    command,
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
    /// Say what is done
    #[arg(short, long)]
    verbose: bool,
    /// Say more
    #[arg(short, long)]
    debug: bool,
    /// Put the output of each host into a file of this directory
    #[arg(short, long, value_name = "DIR")]
    output_dir: Option<PathBuf>,
    /// Call this many hosts at once, instead of maxchild=
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_PARALLEL)))]
    parallel: Option<u16>,
    /// Change nothing; show what the policy and files of the master would change on each host
    #[arg(long, conflicts_with_all = ["history", "rollback"])]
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
    /// Print one JSON object a line: the events of the agents and the result of each host
    #[arg(long)]
    json: bool,
    /// On a master: push without checking the policy there
    #[arg(long)]
    no_check: bool,
    #[command(flatten)]
    pushes: HistoryOptions,
    /// Call only these hosts of the file: names, lists such as web[1-9], @groups, @classes of the policy
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
}

fn command() -> clap::Command {
    Options::augment_args(crate::tools::base("cfrun", "Ask hosts to run their agent now"))
        .override_usage("cfrun [OPTIONS] [HOST]... [-- AGENT-OPTIONS [-- CLASSES]]")
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    // Only the exact word `--` separates: `--inform` is an option.
    let mut parts = args.split(|arg| arg == "--");
    let given: Options = crate::tools::options(&TOOL, parts.next().unwrap_or_default())?;
    let words = |part: Option<&[OsString]>| -> Vec<BString> {
        let bytes = |word: &OsString| BString::from(word.clone().into_encoded_bytes());
        part.unwrap_or_default().iter().map(bytes).collect()
    };
    let (mut options, classes) = (words(parts.next()), words(parts.next()));
    if parts.next().is_some() {
        return Err(Fail::usage("there are more than two '--'"));
    }
    if let Some(option) = options.iter().find(|option| changes_task(option)) {
        return Err(Fail::usage(format!(
            "{option} cannot be given to agents from outside, so no host was called"
        ))
        .hint("cexec -w @cfrun cfagent ... runs any cfagent over ssh"));
    }
    let level = match (given.debug, given.verbose) {
        (true, _) => log::LevelFilter::Debug,
        (_, true) => log::LevelFilter::Info,
        _ => log::LevelFilter::Warn,
    };
    dsau_base::log::init(c"cfrun", level);
    let paths = Paths::from_env();
    if let Some(answered) = history::answer(&given.pushes, given.json, &paths) {
        return answered;
    }
    let file = hosts_file(given.file.as_ref(), &paths)?;
    let mut list = CfrunHosts::read(&file).map_err(|e| Fail::new(Exit::Policy, e))?;
    permitted(&list)?;
    let own_address = match given.file {
        Some(_) => None,
        None => own_host::add(&mut list, &paths),
    };
    let output_dir = output_dir(given.output_dir.as_ref(), &list)?;
    let mut selection = select::select(&given.hosts, &list, &file, &paths)?;
    if given.retry {
        let failed = last_failed::failed(&paths.state())?;
        selection.hosts.retain(|host| failed.contains(&last_failed::key(host)));
        if selection.hosts.is_empty() {
            stderr_line("cfrun: no host failed last time; nothing to retry");
            return Ok(Exit::Done);
        }
    }
    let (hosts, missing) = (selection.hosts, selection.missing);
    if !given.trust && given.file.is_none() {
        refuse_on_client(&hosts, &paths)?;
    }
    let restores = history::roll_back(&given.pushes, &paths)?;
    if !given.no_check {
        let hint = "nothing was pushed; --no-check pushes all the same";
        policy_check::check(&paths).map_err(|fail| fail.hint(hint))?;
    }
    let preview = given.preview;
    if preview {
        options.extend(["--dry-run", "--diff"].map(BString::from));
    }
    let json = given.json || options.iter().any(|option| option == "--json");
    if json && !options.iter().any(|option| option == "--json") {
        options.push("--json".into());
    }
    let at_once = given
        .parallel
        .or_else(|| u16::try_from(list.max_child?).ok())
        .unwrap_or(DEFAULT_PARALLEL);
    let soft_classes = !selection.classes.is_empty() || select::policy_classes(&classes, &paths);
    let run = Run {
        trusted: trusted(&hosts, given.trust, &paths),
        options,
        classes: [selection.classes, classes].concat(),
        soft_classes,
        preview,
        list: &list,
        own_address,
        at_once: usize::from(at_once.min(MAX_PARALLEL)),
        paths,
    };
    let form = match output_dir {
        Some(dir) => Form::Files(dir),
        None if json => Form::Json,
        None if given.silent => Form::Bare,
        None if preview => Form::Preview,
        None => Form::Text,
    };
    // A dry run is no push.
    let is_dry = run.options.iter().any(history::is_dry_run);
    let push = if is_dry {
        None
    } else {
        history::begin(&run.paths, restores)
    };
    let (mut outcome, mut printer) = (Outcome::default(), Printer::new(form, &hosts));
    run.all(&hosts, &mut |number, mut result| {
        if let Err(error) = printer.add(number, &mut result)
            && result.failure.is_none()
        {
            let text = format!("the output of {} cannot be written: {error}", hosts[number].name);
            result.failure = Some((FailureKind::Failed, text));
        }
        outcome.add(number, hosts[number], &result)
    });
    let _ = printer.finish();
    outcome.finish();
    if preview {
        outcome.failures(&hosts).iter().for_each(|line| stderr_line(line));
        stderr_line(&format!("cfrun: {}", outcome.preview(hosts.len() + missing.len())));
        let all_well = outcome.failed.is_empty() && missing.is_empty();
        return Ok(if given.exit_status && !all_well {
            Exit::Failed
        } else {
            Exit::Done
        });
    }
    // A user without write access there can still use everything but `--retry`.
    if let Err(error) = last_failed::note(&run.paths.state(), &hosts, &outcome.failed) {
        ::log::info!("--retry will not know of this run: {error}");
    }
    history::end(&run.paths, push, &outcome.summary(missing.len()));
    let total = hosts.len() + missing.len();
    if given.summary || (total > 1 && io::stderr().is_terminal()) {
        stderr_line(&format!("cfrun: {}", outcome.summary(missing.len())));
        if let Some(policies) = outcome.policies(&hosts) {
            stderr_line(&format!("cfrun: {policies}"));
        }
    }
    outcome.failures(&hosts).iter().for_each(|line| stderr_line(line));
    let failed = outcome.failed.iter().map(|number| hosts[*number].name.as_str());
    let failed: Vec<&str> = failed.chain(missing.iter().map(String::as_str)).collect();
    if failed.is_empty() {
        return Ok(Exit::Done);
    }
    let names = folded(&failed);
    stderr_line(&format!("cfrun: {} of {total} hosts failed: {names}", failed.len()));
    Ok(if given.exit_status { Exit::Failed } else { Exit::Done })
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
                .hint(format!("run cfrun on {master}, which knows the keys of the clients")),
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
        .because("there is no such file")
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
            Err(error) => Err(Fail::new(Exit::Failed, format!("cannot make {}", dir.display())).because(error)),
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
            .hint("access= in cfrun.hosts names the users who may"),
    )
}

/// Whether to accept an unknown key, for each host: always with `-T`, after a question on a terminal, otherwise never.
fn trusted(hosts: &[&CfrunHost], all: bool, paths: &Paths) -> Vec<bool> {
    let ask = !all && io::stdin().is_terminal();
    let store = KeyStore::at(paths.ppkeys());
    let one = |host: &&CfrunHost| {
        if !ask {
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
