//! `--hosts`: the registry of a master with staging.

use regex::Regex;

use crate::tools::cf::role;
use dsau_base::diag::{Exit, Fail, Out, harmless};
use dsau_base::sys::Paths;
use dsau_base::text::columns;
use dsau_master::staging::RegisteredHost;

pub fn show(regex: Option<&Regex>, as_json: bool) -> Result<Exit, Fail> {
    let hosts = role::master(&Paths::from_env())?.registered_hosts();
    let disabled = || {
        Fail::new(
            Exit::Failed,
            "staging is disabled, so this master has no registry of hosts",
        )
    };
    let mut hosts = hosts
        .map_err(|error| Fail::new(Exit::Failed, error))?
        .ok_or_else(disabled)?;
    hosts.retain(|host| regex.is_none_or(|regex| regex.is_match(&host.name)));

    let lines = if as_json {
        hosts.iter().map(|host| serde_json::json!(host).to_string()).collect()
    } else {
        table(&hosts)
    };
    let mut out = Out::stdout();
    for line in lines {
        let written = out.line(harmless(line.as_bytes()));
        written.map_err(|error| Fail::new(Exit::Failed, "cannot write").because(error))?;
    }
    Ok(Exit::Done)
}

fn table(hosts: &[RegisteredHost]) -> Vec<String> {
    let list = |items: &[String]| if items.is_empty() { "-".into() } else { items.join(",") };
    let row = |host: &RegisteredHost| {
        let addresses: Vec<_> = host.addresses.iter().map(ToString::to_string).collect();
        [
            host.name.clone(),
            list(&addresses),
            host.revision.to_string(),
            list(&host.groups),
            list(&host.aliases),
        ]
    };
    let heading = ["HOST", "ADDRESSES", "REVISION", "GROUPS", "ALIASES"].map(String::from);
    let rows: Vec<_> = [heading].into_iter().chain(hosts.iter().map(row)).collect();
    columns(&rows, &[])
}
