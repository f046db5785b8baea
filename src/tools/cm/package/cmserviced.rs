//! `cmserviced`: the program behind the OCF resource agent `ocf:dsau:package`.

use std::ffi::OsString;
use std::io::Write;

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::sys::Paths;
use dsau_cluster::control;
use dsau_cluster::package::{Agent, Parameters, Refusal, Status, metadata, supervisor};

pub static TOOL: Tool = Tool {
    name: "cmserviced",
    about: "Run packages for Pacemaker and watch their services",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

/// What the agent `ocf:dsau:quorum` does on each node.
const VOTES: &str = "votes";

const ACTIONS: [&str; 9] = [
    "start",
    "stop",
    "monitor",
    "reload-agent",
    "validate-all",
    "meta-data",
    supervisor::GUARD,
    supervisor::SUPERVISOR,
    VOTES,
];

#[derive(clap::Args)]
struct Options {
    /// An action of the OCF resource agent API; its parameters come from the environment
    #[arg(value_parser = PossibleValuesParser::new(ACTIONS))]
    action: String,
}

/// OCF_ERR_UNIMPLEMENTED
const UNIMPLEMENTED: u8 = 3;

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let Options { action } = match crate::tools::options(&TOOL, args) {
        // Pacemaker asks agents for actions that they may lack.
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
    let paths = Paths::from_env();
    if action == VOTES {
        return match control::keep_votes(&paths) {
            Ok(()) => Ok(Exit::Done),
            Err(error) => Err(Fail::new(Exit::Failed, "cannot maintain the cluster's quorum votes").because(error)),
        };
    }
    let parameters = match Parameters::from_env(&paths) {
        Ok(parameters) => parameters,
        Err(error) => {
            // Pacemaker always sets the parameters, so the command was typed by hand, perhaps where Pacemaker is not installed.
            crate::tools::cm::require_engine(&paths)?;
            return Ok(refused(Status::Configured, &error.to_string()));
        }
    };
    // The others need no log, and are also called where the package never runs.
    let parameters = if ["start", "stop", supervisor::GUARD, supervisor::SUPERVISOR].contains(&action) {
        let (parameters, why) = parameters.with_usable_log(&paths);
        if let Some(why) = why {
            stderr_line(&format!("{}: warning: {why}", TOOL.name));
        }
        parameters
    } else {
        parameters
    };
    let fail = |error| Fail::new(Exit::Failed, "cannot supervise the services").because(error);
    if action == supervisor::GUARD {
        return supervisor::guard(&parameters, &paths)
            .map(|()| Exit::Done)
            .map_err(fail);
    }
    if action == supervisor::SUPERVISOR {
        return supervisor::supervise(&parameters, &paths)
            .map(|()| Exit::Done)
            .map_err(fail);
    }
    let probe = std::env::var("OCF_RESKEY_CRM_meta_interval").is_ok_and(|interval| interval == "0");
    let agent = Agent::new(parameters.clone(), &paths);
    let result = dsau_cluster::action::run(action, &parameters, &paths, || match action {
        "start" => agent.start(),
        "stop" => agent.stop(),
        "monitor" => agent.monitor(probe),
        "reload-agent" => agent.reload(),
        _ => agent.validate(),
    });
    Ok(match result {
        Ok(()) => Exit::Done,
        Err(Refusal { status, why }) => refused(status, &why),
    })
}

/// Pacemaker keeps the text after this word and shows it in crm_mon.
fn refused(status: Status, why: &str) -> Exit {
    if !why.is_empty() {
        stderr_line(&format!("ocf-exit-reason:{why}"));
    }
    Exit::Code(status as u8)
}
