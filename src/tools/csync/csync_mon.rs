//! `csync_mon`: the service of the cluster package `csync`. It makes the node that runs it the master, until it gets SIGTERM or SIGINT.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::mpsc;

use clap::{Args, ValueHint};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_wizard::csync::{MasterService, with_collector};

pub static TOOL: Tool = Tool {
    name: "csync_mon",
    about: "Serve the master's files on the node that runs the csync package",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The package's IP address
    address: IpAddr,
    /// Where the package's file system is mounted
    #[arg(value_name = "DIRECTORY", value_hint = ValueHint::DirPath)]
    mount: PathBuf,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    // Services get no environment, and without PATH Pacemaker's tools would not be found.
    dsau_base::sys::environment::complete();
    let Options { address, mount } = crate::tools::options(&TOOL, args)?;
    dsau_base::log::init(c"csync_mon", ::log::LevelFilter::Info);
    let mut signals = Signals::new([SIGTERM, SIGINT])
        .map_err(|error| Fail::new(Exit::Internal, "cannot handle signals").because(error))?;
    let (stop, stopped) = mpsc::channel();
    std::thread::spawn(move || {
        for _ in signals.forever() {
            let _ = stop.send(());
        }
    });

    // Serve as the master until a signal comes. Meanwhile clogd is kept running, if the package's file system has a log directory.
    let paths = Paths::from_env();
    with_collector(&paths, &mount, || {
        MasterService::new(&paths, address, &mount).run(&stopped)
    })
    .map(|()| Exit::Done)
    .map_err(|error| Fail::new(Exit::Failed, error))
}
