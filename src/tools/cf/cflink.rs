//! `cflink`: shows the links of a master, and is the program at both ends of each.

use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use clap::Args;

use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::sys::{Paths, confine, names::is_reachable_by_others};
use dsau_base::text::read_to_limit;
use dsau_link::probe::{self, Responder};
use dsau_link::{keeper, login, relay};
use dsau_master::Master;
use dsau_transfer::keys::{KeyStore, PublicKey};
use dsau_transfer::route::{self, LinkRecord, Uplink};
use dsau_transfer::sync;

pub static TOOL: Tool = Tool {
    name: "cflink",
    about: "Show and keep the links to hosts on the route ssh",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

/// How long a keeper that cfservd is just starting is waited for.
const KEEPER_PATIENCE: Duration = Duration::from_secs(3);

/// How long `--answer` listens if the wizard does not end it.
const ANSWER_TIME: Duration = Duration::from_secs(300);

/// The most bytes of standard input.
const MAX_INPUT: u64 = 64 * 1024;

#[derive(clap::Args)]
#[group(multiple = false)]
struct Options {
    /// Keep the links of this master; cfservd passes it
    #[arg(long)]
    keep: bool,
    /// Serve one login of the master; sshd passes it
    #[arg(long)]
    relay: bool,
    /// Log in once with the record on standard input; csync_wizard passes it
    #[arg(long)]
    check: bool,
    /// Print the first ADDRESS at which the key on standard input answers; csync_wizard passes it
    #[arg(long, value_name = "ADDRESS", num_args = 1..)]
    probe: Vec<String>,
    /// Answer probes in the background for five minutes; csync_wizard passes it
    #[arg(long)]
    answer: bool,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let paths = Paths::from_env();
    if options.keep {
        keep(&paths)
    } else if options.relay {
        let variable = |name| std::env::var(name).unwrap_or_default();
        relay::run(&paths, &variable("SSH_ORIGINAL_COMMAND"), &variable("SSH_CONNECTION"))
            .map(|()| Exit::Done)
            .map_err(|error| Fail::new(Exit::Failed, error))
    } else if options.check {
        let record: LinkRecord =
            serde_json::from_slice(&input()?).map_err(|_| Fail::usage("standard input is not the record of a link"))?;
        login::check(&paths, "input", &record)
            .map(|()| Exit::Done)
            .map_err(|why| Fail::new(Exit::Unreachable, why))
    } else if !options.probe.is_empty() {
        print_first_answer(&paths, &options.probe)
    } else if options.answer {
        answer(&paths)
    } else {
        list(&paths)
    }
}

fn input() -> Result<Vec<u8>, Fail> {
    read_to_limit(io::stdin().lock(), MAX_INPUT)
        .map_err(|error| Fail::new(Exit::Failed, "cannot read standard input").because(error))
}

fn print(line: String) -> Result<(), Fail> {
    Out::stdout()
        .line(line)
        .map_err(|error| Fail::new(Exit::Failed, "cannot write").because(error))
}

fn keep(paths: &Paths) -> Result<Exit, Fail> {
    dsau_base::log::init(c"cflink", log::LevelFilter::Info);
    // A daemon has /dev/null there.
    let is_discarded = std::fs::read_link("/proc/self/fd/2").is_ok_and(|path| path.as_os_str() == "/dev/null");
    if is_discarded {
        dsau_base::log::to_syslog();
    }
    dsau_logs::raise_file_limit();

    let pid_file = super::take_pid_file(paths, TOOL.name)?;
    pid_file.note();
    keeper::run(paths).map_err(|error| {
        log::error!("cannot keep the links: {error}");
        Fail::silent(Exit::Failed)
    })?;
    Ok(Exit::Done)
}

/// Prints a line for each link of this master.
fn list(paths: &Paths) -> Result<Exit, Fail> {
    let store = KeyStore::at(paths.ppkeys());
    let hosts = store
        .linked_hosts()
        .map_err(|error| Fail::new(Exit::Failed, format!("cannot read {}", store.dir().display())).because(error))?;
    if let Err(not_master) = Master::find(paths) {
        let fail = Fail::new(Exit::Failed, not_master);
        return Err(match Uplink::read(paths) {
            Some(uplink) => fail.hint(format!("this host has the route ssh; run cflink on {}", uplink.name)),
            None => fail,
        });
    }
    if hosts.is_empty() {
        return Ok(Exit::Done);
    }

    let states = route::link_states(paths, KEEPER_PATIENCE).map_err(|why| {
        Fail::new(Exit::Unreachable, "the links are down")
            .because(why)
            .hint("'/sbin/init.d/cfservd status' says whether cfservd runs")
    })?;
    let width = hosts.iter().map(String::len).max().unwrap_or_default();
    let mut exit = Exit::Done;
    for (host, state) in states {
        match state.into_result() {
            Ok(()) => print(format!("{host:width$}  up"))?,
            Err(why) => {
                exit = Exit::Unreachable;
                print(format!("{host:width$}  down: {why}"))?;
            }
        }
    }
    Ok(exit)
}

/// Words that are no usable address are skipped: they come from the resolver and from sshd.
fn print_first_answer(paths: &Paths, words: &[String]) -> Result<Exit, Fail> {
    let key = PublicKey::from_pem(&input()?).ok_or_else(|| Fail::usage("standard input is not a public key"))?;
    let mut addresses = Vec::new();
    for address in words.iter().filter_map(|word| word.parse::<IpAddr>().ok()) {
        let address = SocketAddr::new(address.to_canonical(), sync::port());
        if is_reachable_by_others(address.ip()) && !addresses.contains(&address) {
            addresses.push(address);
        }
    }

    let address = probe::first_answer(&super::identity(paths)?, key, &addresses, None)
        .ok_or_else(|| Fail::new(Exit::Unreachable, "the key answers at none of these addresses"))?;
    print(address.to_string())?;
    Ok(Exit::Done)
}

/// Returns as soon as the port is open.
fn answer(paths: &Paths) -> Result<Exit, Fail> {
    let failed = |error: io::Error| Fail::new(Exit::Failed, "cannot answer probes").because(error);
    // The caller's lock must not stay with the daemon.
    confine::close_others().map_err(failed)?;
    let identity = super::identity(paths)?;
    let pid_file = super::take_pid_file(paths, "cflink-answer")?;
    let listener = Responder::bind(sync::port()).map_err(failed)?;

    nix::unistd::daemon(false, false).map_err(|errno| failed(errno.into()))?;
    pid_file.note();
    let _responder = Responder::start(listener, identity);
    std::thread::sleep(ANSWER_TIME);
    Ok(Exit::Done)
}
