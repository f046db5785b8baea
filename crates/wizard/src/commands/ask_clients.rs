//! The dialog about new clients.

use dsau_base::hosts;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;

use crate::clients::resolve;
use crate::context::Environment;
use crate::dialog::prompt::Prompt;
use crate::dialog::question;
use crate::error::WizardError;
use crate::names::{NameService, ResolvedHost};
use crate::remote::fleet::{Fleet, Member};
use crate::remote::{client, logins};

/// Asks for a client, or for several as `client[1-3]`, until at least one can be used. An empty answer gives an empty list.
/// `taken`: the clients that were named before.
pub(super) fn ask_clients(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    master: &ResolvedHost,
    taken: &[ResolvedHost],
) -> Result<Vec<ResolvedHost>, WizardError> {
    loop {
        let answer = dialog.ask(&question::ADD)?;
        if answer.is_empty() {
            return Ok(Vec::new());
        }

        let names = match hosts::expand(&answer) {
            Ok(set) if answer.contains('[') => set.iter().map(ToString::to_string).collect(),
            _ => vec![answer],
        };
        let mut named: Vec<(String, ResolvedHost)> = Vec::new();
        for name in names {
            let name = logins::take_login(env.names, env.remote, &name);
            let others = || taken.iter().chain(named.iter().map(|(_, host)| host));
            match resolve::free_host(env, &name, master, others()) {
                Ok(host) if others().any(|other| other.name == host.name) => {
                    dialog.say(&format!("{} is already listed.", host.name))?;
                }
                Ok(host) => named.push((name, host)),
                Err(why) => dialog.say(&format!("{name} cannot be a client: {why}."))?,
            }
        }

        let found = reachable(env.names, env.remote, dialog, named)?;
        if !found.is_empty() {
            return Ok(found);
        }
    }
}

/// Returns the hosts that can be clients. Offers csshsetup(1) for those that refuse root's login, and reports the others. `named` has
/// each host with the name that was typed for it.
fn reachable(
    resolver: &dyn NameService,
    remote: &dyn ScriptRunner,
    dialog: &mut dyn Dialog,
    named: Vec<(String, ResolvedHost)>,
) -> Result<Vec<ResolvedHost>, WizardError> {
    let (names, hosts): (Vec<String>, Vec<ResolvedHost>) = named.into_iter().unzip();
    let members = hosts.into_iter().map(|host| Member::new(host, false)).collect();
    let mut fleet = Fleet::new(remote, members);
    fleet.run(|member| client::probe(&member.host.name));
    let locked = fleet.without_login();
    if !locked.is_empty() && remote.can_set_up_logins() {
        dialog.say(&format!("Root cannot log in over ssh yet: {}", locked.join(", ")))?;
        if dialog.ask_yes(&question::LOGIN)? {
            fleet.set_up_logins(&locked);
            fleet.run(|member| client::probe(&member.host.name));
        }
    }

    let mut found = Vec::new();
    for (name, member) in names.iter().zip(fleet.members) {
        match member.fault {
            None => found.push(member.host),
            Some(fault) => {
                dialog.say(&format!("{name} cannot be a client: {fault}."))?;
                if let Some(hint) = fault.hint(&logins::with_login(resolver, remote, name)) {
                    dialog.say(&hint)?;
                }
            }
        }
    }
    Ok(found)
}
