//! What `cfshow --fleet --export` prints: the overview as one JSON object, which has the groups and the logins of the site as
//! further members.

use std::collections::BTreeMap;
use std::io::Read;

use serde::Deserialize;

use super::Login;
use dsau_base::diag::{Exit, Fail};
use dsau_base::hosts::Host;
use dsau_base::sys::Paths;
use dsau_fanout::fan::logins::Recorded;
use dsau_fanout::fan::logins::remote::{self, LoginTable};
use dsau_master::fleet::Overview;

/// The arguments that a rule of sudoers(5) names; see cfshow(8), "Access without root".
pub const ARGUMENTS: [&str; 2] = ["--fleet", "--export"];
/// The most bytes that are read.
const MAX_EXPORT: u64 = 1 << 30;

/// The members of each group, or why the master cannot tell them.
pub type GroupTable = BTreeMap<String, Result<Vec<String>, String>>;

#[derive(Deserialize)]
struct Site {
    site_groups: GroupTable,
    site_logins: LoginTable,
}

pub fn encode(overview: &Overview, groups: &GroupTable, logins: &[Recorded]) -> serde_json::Result<String> {
    let mut export = serde_json::to_value(overview)?;
    export["site_groups"] = serde_json::to_value(groups)?;
    export["site_logins"] = serde_json::to_value(remote::to_table(logins))?;
    Ok(export.to_string())
}

fn fetch<T: serde::de::DeserializeOwned>(master: &Host) -> Result<T, Fail> {
    let unreadable = || Fail::new(Exit::Failed, format!("cannot read the overview of {master}"));
    let mut login = Login::start(master, "cfshow", &ARGUMENTS.map(Into::into))?;
    let mut json = Vec::new();
    let read = (&mut login.output).take(MAX_EXPORT).read_to_end(&mut json);
    login.finish();
    read.map_err(|error| unreadable().because(error))?;
    serde_json::from_slice(&json).map_err(|error| {
        if error.is_eof() {
            return Fail::new(Exit::Unreachable, format!("lost the connection to {master}"));
        }
        unreadable().because(error)
    })
}

pub fn overview(master: &Host) -> Result<Overview, Fail> {
    fetch(master)
}

/// Asks without a prompt or a message.
pub fn logins(master: &Host) -> Option<LoginTable> {
    let json = super::login::quiet_output(master, "cfshow", &ARGUMENTS.map(Into::into), MAX_EXPORT)?;
    serde_json::from_slice::<Site>(&json).ok().map(|site| site.site_logins)
}

/// Also renews the copy of the logins.
pub fn groups(master: &Host) -> Result<GroupTable, Fail> {
    let site = fetch::<Site>(master)?;
    remote::write_copy(&Paths::from_env(), master, &site.site_logins);
    Ok(site.site_groups)
}
