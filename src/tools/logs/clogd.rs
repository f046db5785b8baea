//! `clogd`: collect the journals of hosts.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use nix::sys::stat::{Mode, umask};

use super::failed;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::{Paths, identity};
use dsau_logs::collect::Collector;
use dsau_logs::settings::Settings;
use dsau_logs::store::{Store, USER};

pub static TOOL: Tool = Tool {
    name: "clogd",
    about: "Collect the journals of hosts",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The log directory, instead of CLOG_DIR
    #[arg(short = 'D', long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    directory: Option<PathBuf>,
    /// Only create the hosts' directories and set their owner
    #[arg(long)]
    prepare: bool,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let paths = Paths::from_env();
    dsau_base::log::init(c"clogd", ::log::LevelFilter::Info);
    let settings = Settings::load(&paths).map_err(failed)?;
    let store = Store::open(options.directory.unwrap_or_else(|| settings.dir(&paths))).map_err(failed)?;
    umask(Mode::from_bits_truncate(0o027));
    dsau_logs::raise_file_limit();

    // Root prepares the directories and then continues as the collector's user. An installation below DSAU_ROOT has no such user.
    let drops_root = || nix::unistd::geteuid().is_root() && paths.at("/") == Path::new("/");
    if options.prepare || drops_root() {
        let user = store.prepare().map_err(failed)?;
        if options.prepare {
            return Ok(Exit::Done);
        }
        identity::assume(Some(user.uid.as_raw()), Some(user.gid.as_raw()), None, None)
            .map_err(|error| Fail::new(Exit::Failed, format!("cannot switch to user {USER}")).because(error))?;
    }

    let collector = Collector::new(store, settings).map_err(failed)?;
    collector.run(&*super::ready()?);
    Ok(Exit::Done)
}
