//! `cmdeploypkg`: creates, applies and starts a modular package with one command.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::Args;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::tools::cm::{self, Site};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_cluster::control::configure::deploy::{DeployError, Deployment, Specification};
use dsau_cluster::model::HealthCheck;

pub static TOOL: Tool = Tool {
    name: "cmdeploypkg",
    about: "Create, apply and start a highly available service",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("content").required(true).multiple(true))]
struct Options {
    /// A systemd unit to run; may be repeated
    #[arg(long = "unit", value_name = "UNIT", group = "content")]
    units: Vec<String>,
    /// A command line to run and monitor; may be repeated
    #[arg(long = "command", value_name = "LINE", group = "content")]
    commands: Vec<String>,
    /// An IP address that moves with the package; may be repeated
    #[arg(long = "address", value_name = "ADDRESS", group = "content")]
    addresses: Vec<IpAddr>,
    /// A shared file system and its mount point; may be repeated
    #[arg(long = "filesystem", value_name = "DEVICE:DIRECTORY", group = "content", value_parser = file_system)]
    file_systems: Vec<(String, String)>,
    /// Mount options for the file systems, such as noatime
    #[arg(long, value_name = "OPTIONS", requires = "file_systems")]
    mount_options: Option<String>,
    /// A volume group to activate, or drbd:NAME; may be repeated
    #[arg(long = "volume-group", value_name = "NAME")]
    volume_groups: Vec<String>,
    /// A command line that exits with 0 while the service works; if it keeps failing, the package moves
    #[arg(long, value_name = "LINE")]
    health: Option<String>,
    /// For how long that command may fail, also after the start
    #[arg(long, value_name = "SECONDS", requires = "health", default_value_t = HealthCheck::TIMEOUT.as_secs())]
    health_timeout: u64,
    /// A command line that exits with 0 if a node could run the package; each node runs it periodically
    #[arg(long, value_name = "LINE")]
    validate: Option<String>,
    /// A package that must be up on the same node; may be repeated
    #[arg(long = "depends-on", value_name = "PACKAGE")]
    needs: Vec<String>,
    /// How often a service is restarted before the package moves
    #[arg(long, value_name = "N", default_value_t = 2)]
    restarts: u32,
    /// A node that may run the package, the preferred one first; the default is all
    #[arg(short = 'n', value_name = "NODE")]
    nodes: Vec<String>,
    /// Allow nodes that cannot be fenced; two nodes may then write to the same disk
    #[arg(long)]
    unfenced: bool,
    /// Check on all nodes and print the package file; change nothing
    #[arg(short)]
    test: bool,
    /// Say what is being done
    #[arg(short)]
    verbose: bool,
    /// The name of the package
    name: String,
}

/// Splits `DEVICE:DIRECTORY` at the last `:/`, because the name of a device may contain colons.
fn file_system(text: &str) -> Result<(String, String), &'static str> {
    let at = text
        .rfind(":/")
        .filter(|at| *at > 0)
        .ok_or("expected DEVICE:DIRECTORY, such as /dev/sdb1:/srv/www")?;
    Ok((text[..at].to_string(), text[at + 1..].to_string()))
}

fn fail(error: DeployError) -> Fail {
    match error {
        DeployError::Refused(error) => cm::refused(&TOOL, *error),
        error => error
            .hints()
            .into_iter()
            .fold(Fail::new(Exit::Failed, &error), Fail::hint),
    }
}

fn main(args: &cm::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    dsau_base::log::init(c"cmdeploypkg", ::log::LevelFilter::Warn);
    let site = Site::open(None)?;
    let specification = Specification {
        name: options.name,
        nodes: options.nodes,
        units: options.units,
        commands: options.commands,
        health: options.health.map(|command| HealthCheck {
            command,
            timeout: Duration::from_secs(options.health_timeout),
        }),
        validator: options.validate,
        needs: options.needs,
        restarts: options.restarts,
        addresses: options.addresses,
        volume_groups: options.volume_groups,
        file_systems: options.file_systems,
        mount_options: options.mount_options,
    };

    let member = site.running_member()?;
    let warn = cm::warner(&TOOL);
    let say = cm::progress_printer(&TOOL, options.verbose);
    let deployment =
        Deployment::check(&specification, &site.cluster, &site.paths, options.unfenced, &warn).map_err(fail)?;
    if options.test {
        cm::print(deployment.text.trim_end());
        return Ok(Exit::Done);
    }
    cm::audit(&TOOL, args);

    cm::record(
        &TOOL,
        args,
        cm::Effect::Other,
        std::slice::from_ref(&specification.name),
        [&member],
    );

    // From here on, a signal does not end the process. It only sets this flag, which the deployment checks.
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        let registered = signal_hook::flag::register(signal, Arc::clone(&interrupted));
        registered.map_err(|error| Fail::new(Exit::Failed, "cannot handle signals").because(error))?;
    }

    let file = deployment.file.clone();
    let node = deployment.run(&member, &interrupted, &say).map_err(fail)?;
    let addresses: Vec<String> = specification
        .addresses
        .iter()
        .map(|ip| format!(", address {ip}"))
        .collect();
    cm::print(&format!(
        "Package {} is running on node {node}{}.",
        specification.name,
        addresses.concat()
    ));
    cm::print(&format!(
        "To change it, edit {0} and run 'cmapplyconf -P {0}'.",
        file.display()
    ));
    Ok(Exit::Done)
}
