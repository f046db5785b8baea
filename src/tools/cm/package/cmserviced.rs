//! `cmserviced`: the program behind the OCF resource agent `ocf:dsau:package`.
//!
//! Pacemaker calls it with the standard actions (`start`, `stop`, `monitor` and so on), which [`package_action`] carries out. The other
//! actions are internal helpers, which control scripts, other nodes and this program itself call.

use std::ffi::OsString;
use std::io::Write;

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::tools::{InstallDir, Tool};
use dsau_agent::cluster::{ANSWER_STANDBY, ASK_OWNER, AWAIT_HEALTH};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::sys::Paths;
use dsau_cluster::action::{Checks, record_restart};
use dsau_cluster::control::{self, halted_versions, logins};
use dsau_cluster::node::readiness;
use dsau_cluster::package::{
    ActionFailure, Agent, Parameters, Status, WatchError, WatchedService, keeper, metadata, supervisor, text_logs,
};

pub static TOOL: Tool = Tool {
    name: "cmserviced",
    about: "Run packages for Pacemaker and watch their services",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

/// The action that maintains the quorum votes. The agent `ocf:dsau:quorum` runs it on each node.
const VOTES: &str = "votes";

/// The action that removes the drop-ins of systemd units, before dsau is removed.
const UNGUARD: &str = "unguard";
/// The action whose exit status says whether another package uses the same mount point.
const SHARES_MOUNT: &str = "shares-mount";
const RELEASE_LOGS: &str = "release-logs";
/// The action that tells another node which files of the packages this node has.
const INVENTORY: &str = "inventory";
const ACTIONS: [&str; 24] = [
    "start",
    "stop",
    "monitor",
    "reload",
    "reload-agent",
    "validate-all",
    "meta-data",
    supervisor::GUARD,
    supervisor::SUPERVISOR,
    keeper::KEEPER,
    VOTES,
    readiness::CHECK,
    logins::ACTION,
    halted_versions::ACTION,
    UNGUARD,
    "start-service",
    "stop-service",
    "watch",
    SHARES_MOUNT,
    RELEASE_LOGS,
    AWAIT_HEALTH,
    ASK_OWNER,
    ANSWER_STANDBY,
    INVENTORY,
];

#[derive(clap::Args)]
struct Options {
    /// An action of the OCF resource agent API; its parameters come from the environment
    #[arg(value_parser = PossibleValuesParser::new(ACTIONS))]
    action: String,
    /// The unit or health check for start-service, stop-service and watch; the mount point for shares-mount; the package for await-health and ask-owner
    #[arg(required_if_eq_any([("action", "start-service"), ("action", "stop-service"), ("action", "watch"), ("action", SHARES_MOUNT), ("action", AWAIT_HEALTH), ("action", ASK_OWNER)]))]
    service: Option<String>,
}

/// OCF_ERR_UNIMPLEMENTED
const UNIMPLEMENTED: u8 = 3;
/// The exit status of a shell for a command that cannot be executed.
const CANNOT_RUN: u8 = 126;

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let Options { action, service } = match crate::tools::options(&TOOL, args) {
        // Pacemaker may ask for an action that this agent lacks. So a single unknown argument gets the OCF status for "not implemented".
        Err(fail) if fail.exit() == Exit::Usage && args.len() == 2 => {
            fail.report(TOOL.name);
            return Err(Fail::silent(Exit::Code(UNIMPLEMENTED)));
        }
        options => options?,
    };
    let action = action.as_str();
    if action == "meta-data" {
        let written = Out::stdout().write_all(metadata().as_bytes());
        written.map_err(|error| Fail::new(Exit::Failed, "cannot write the output").because(error))?;
        return Ok(Exit::Done);
    }
    if action == keeper::KEEPER {
        let status = keeper::keep()
            .map_err(|error| Fail::new(Exit::Code(CANNOT_RUN), "cannot run the service").because(error))?;
        return Ok(if status == 0 { Exit::Done } else { Exit::Code(status) });
    }

    let paths = Paths::from_env();
    if let Some(directory) = service.as_ref()
        && action == SHARES_MOUNT
    {
        let package = std::env::var("SG_PACKAGE").unwrap_or_default();
        let is_shared = dsau_cluster::package::is_shared_mount(&paths, &package, directory);
        return Ok(if is_shared { Exit::Done } else { Exit::Failed });
    }

    if action == RELEASE_LOGS {
        text_logs::release(&paths, &std::env::var("SG_PACKAGE").unwrap_or_default());
        return Ok(Exit::Done);
    }
    if let Some(package) = service.as_ref()
        && action == ASK_OWNER
    {
        return super::standby::ask_owner(package);
    }

    if let Some(package) = service.as_ref()
        && action == AWAIT_HEALTH
    {
        WatchedService::await_package_health(&paths, package).map_err(|error| Fail::new(Exit::Failed, error))?;
        return Ok(Exit::Done);
    }
    // The remaining actions with an argument are about a watched service.
    if let Some(name) = service {
        return watched_service(action, &name, &paths);
    }
    if action == ANSWER_STANDBY {
        return super::standby::answer(&paths);
    }
    if action == INVENTORY {
        return super::standby::inventory(&paths);
    }
    if action == UNGUARD {
        let removed = dsau_cluster::node::unguard(&paths);
        removed.map_err(|error| Fail::new(Exit::Failed, "cannot remove the drop-ins of units").because(error))?;
        return Ok(Exit::Done);
    }
    if action == readiness::CHECK {
        let checked = readiness::check(&paths);
        checked.map_err(|error| Fail::new(Exit::Failed, "cannot check the readiness of this node").because(error))?;
        return Ok(Exit::Done);
    }
    if action == logins::ACTION {
        return catch_up_logins(&paths);
    }
    if action == halted_versions::ACTION {
        let asked = halted_versions::ask(&paths);
        asked.map_err(|error| Fail::new(Exit::Failed, "cannot record the versions of the nodes").because(error))?;
        return Ok(Exit::Done);
    }

    if action == VOTES {
        return match control::keep_votes(&paths) {
            Ok(()) => Ok(Exit::Done),
            Err(error) => Err(Fail::new(Exit::Failed, "cannot maintain the cluster's quorum votes").because(error)),
        };
    }

    package_action(action, &paths)
}

/// Nobody reads the output of this action, so it writes to the system log.
fn catch_up_logins(paths: &Paths) -> Result<Exit, Fail> {
    let lines = logins::catch_up(paths)
        .unwrap_or_else(|error| vec![format!("cannot check the logins between the nodes: {error}")]);
    for line in lines {
        dsau_base::log::notice(c"cmserviced", &line);
    }
    Ok(Exit::Done)
}

/// Runs an action on the package whose parameters Pacemaker has put in the environment.
fn package_action(action: &str, paths: &Paths) -> Result<Exit, Fail> {
    let parameters = match Parameters::from_env(paths) {
        Ok(parameters) => parameters,
        Err(error) => {
            // Pacemaker always sets the parameters, so the command was typed by hand, perhaps where Pacemaker is not installed.
            crate::tools::cm::require_engine(paths)?;
            return Ok(refused(Status::Configured, &error.to_string()));
        }
    };
    // Only these actions write to the log of the package. The others are also called where the package never runs.
    let parameters = if ["start", "stop", supervisor::GUARD, supervisor::SUPERVISOR].contains(&action) {
        let (parameters, why) = parameters.with_usable_log(paths);
        if let Some(why) = why {
            stderr_line(&format!("{}: warning: {why}", TOOL.name));
        }
        parameters
    } else {
        parameters
    };

    let fail = |error| Fail::new(Exit::Failed, "cannot supervise the services").because(error);
    if action == supervisor::GUARD {
        return supervisor::guard(&parameters, paths).map(|()| Exit::Done).map_err(fail);
    }
    if action == supervisor::SUPERVISOR {
        return supervisor::supervise(&parameters, paths, record_restart)
            .map(|()| Exit::Done)
            .map_err(fail);
    }

    // A probe is a single `monitor` that asks whether the package runs at all. It has the interval 0, which Pacemaker may omit.
    let probe = std::env::var_os("OCF_RESKEY_CRM_meta_interval").is_none_or(|interval| interval == "0");
    let agent = Agent::new(parameters.clone(), paths);
    let cluster = Checks {
        parameters: &parameters,
        paths,
        state: Default::default(),
    };
    let result = dsau_cluster::action::run(action, &cluster, || match action {
        "start" => agent.start(&cluster),
        "stop" => agent.stop(),
        "monitor" => agent.monitor(probe),
        "reload" | "reload-agent" => agent.reload(&cluster),
        _ => agent.validate(),
    });
    Ok(match result {
        Ok(()) => Exit::Done,
        Err(ActionFailure { status, why }) => refused(status, &why),
    })
}

fn watched_service(action: &str, name: &str, paths: &Paths) -> Result<Exit, Fail> {
    let step: fn(&WatchedService) -> Result<(), WatchError> = match action {
        "start-service" => WatchedService::start,
        "stop-service" => WatchedService::stop,
        // `watch` returns only with an error.
        "watch" => |service| Err(service.watch()),
        _ => return Err(Fail::usage(format!("{action} takes no argument"))),
    };
    let package = std::env::var("SG_PACKAGE").ok();
    WatchedService::find(paths, package.as_deref(), name)
        .and_then(|service| step(&service))
        .map(|()| Exit::Done)
        .map_err(|error| Fail::new(Exit::Failed, error))
}

/// Ends an action with an OCF status. Pacemaker keeps the text after `ocf-exit-reason:`, and shows it in crm_mon.
fn refused(status: Status, why: &str) -> Exit {
    if !why.is_empty() {
        stderr_line(&format!("ocf-exit-reason:{why}"));
    }
    Exit::Code(status as u8)
}
