//! `--gateway`: hosts that run the command on a share of the targets and pass the output on.

use crate::tools::fan::cannot_run;
use crate::tools::fan::targets::{SystemSources, Targets, unusable_list};
use dsau_base::diag::{Exit, Fail};
use dsau_base::hosts::{self, Host};
use dsau_fanout::fan::{StopSignals, relay};

#[derive(clap::Args)]
pub struct GatewayOptions {
    /// Divide the hosts among these gateways, which run the command on them and pass on the output
    #[arg(long, value_name = "LIST")]
    pub gateway: Option<String>,
    /// Starts the other end of `--gateway`.
    #[arg(long, value_name = "N/M", hide = true, exclusive = true)]
    relay: Option<String>,
}

/// Serves as gateway N of M if `--relay N/M` asks for it; otherwise returns `None`.
pub fn serve(options: &GatewayOptions) -> Result<Option<Exit>, Fail> {
    let Some(text) = &options.relay else {
        return Ok(None);
    };
    let share = text.split_once('/').map(|(number, all)| (number.parse(), all.parse()));
    let Some((Ok(number @ 1..), Ok(all @ 1..))) = share else {
        return Err(Fail::usage(format!("--relay: invalid share '{text}'")));
    };
    let stop = StopSignals::catch().map_err(cannot_run)?;
    relay::serve(number, all, &stop).map_err(|e| Fail::new(Exit::Internal, "cannot serve as a gateway").because(e))?;
    Ok(Some(Exit::Done))
}

/// The gateways of a list; empty without one.
pub fn from_list(list: Option<&str>, targets: &Targets) -> Result<Vec<Host>, Fail> {
    let Some(text) = list else {
        return Ok(Vec::new());
    };
    if targets.local {
        return Err(Fail::usage("a local command cannot use a gateway"));
    }
    let set =
        hosts::expand_with(text, &mut SystemSources::default()).map_err(|e| unusable_list(Some("--gateway"), &e))?;
    if set.is_empty() {
        Err(Fail::usage("--gateway: the list is empty"))
    } else {
        Ok(set.into_iter().collect())
    }
}
