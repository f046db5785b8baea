//! `--enable roaming` and `--disable roaming`.
//!
//! With roaming, the master stores the key of each client under the client's name, and accepts it from any address. Without roaming,
//! a key is accepted only from the addresses that it is stored for.

use std::fs;

use bstr::ByteSlice;
use dsau_base::sys::Paths;
use dsau_base::text::TextFormat;
use dsau_setup::dialog::Dialog;

use super::current_config::CurrentConfig;
use super::policy::write_policy_file;
use super::trust::{Trust, is_roaming};
use crate::error::WizardError;
use crate::names::{NameService, ResolvedHost};
use dsau_transfer::route::Route;

/// The name for `--enable` and `--disable`.
pub(crate) const NAME: &str = "roaming";
/// The description in `--examples`.
pub(crate) const ABOUT: &str = "clients are recognized by their keys, at any address.";
/// The setting in cfrun.hosts.
const SETTING: &str = "hostnamekeys";

/// The text of cfrun.hosts with the setting at its top if `on`, and otherwise without the setting.
fn with_setting(old: &[u8], on: bool) -> Vec<u8> {
    let (format, text) = TextFormat::read(old).unwrap_or((TextFormat::default(), old.into()));
    let is_setting = |line: &[u8]| {
        line.split_once_str("=")
            .is_some_and(|(key, _)| key.trim() == SETTING.as_bytes())
    };

    let mut new = Vec::new();
    if on {
        new.extend(format!("{SETTING} = true{}", format.line_end()).bytes());
    }
    new.extend(text.lines_with_terminator().filter(|line| !is_setting(line)).flatten());
    format.write(&new).unwrap_or(new)
}

/// Changes the setting in cfrun.hosts, and leaves the keys as they are.
pub(crate) fn set_roaming(paths: &Paths, on: bool) -> Result<(), WizardError> {
    if on == is_roaming(paths) {
        return Ok(());
    }
    let file = paths.master().join("inputs/cfrun.hosts");
    let old = fs::read(&file).map_err(WizardError::io(format!("cannot read {}", file.display())))?;
    write_policy_file(paths, "cfrun.hosts", &with_setting(&old, on))
}

/// `--enable roaming` and `--disable roaming`. No client is contacted. Can be repeated.
pub(crate) fn switch_roaming(
    paths: &Paths,
    names: &dyn NameService,
    dialog: &mut dyn Dialog,
    on: bool,
) -> Result<(), WizardError> {
    let site = CurrentConfig::read(paths)?;
    if site.policy_host.is_none() {
        // A master that is not set up yet will have roaming, so there is nothing to enable, and no file in which to disable it.
        return if on { Ok(()) } else { Err(WizardError::NotMaster) };
    }
    set_roaming(paths, on)?;

    let mut trust = Trust::read(paths);
    let mut problems = Vec::new();
    if on {
        problems = name_keys(names, &mut trust, &site.clients)?;
    } else {
        // A client on the route ssh has no address for its key.
        let mut direct = trust.store.all_named();
        direct.retain(|named| trust.store.route(&named.name) == Route::Direct);
        for named in direct {
            let has_stored_address = names
                .addresses(&named.name)
                .iter()
                .any(|address| named.addresses.contains(address));
            if !has_stored_address {
                problems.push(format!("{} has another address now: add it again.", named.name));
            }
            trust.remove_name(&named.name)?;
        }
    }

    dialog.line(if on {
        "Roaming is enabled: clients are recognized by their keys, at any address."
    } else {
        "Roaming is disabled: each key is accepted only from the addresses that it is stored for."
    })?;
    for problem in &problems {
        dialog.line(problem)?;
    }
    Ok(())
}

/// Stores the key of each client under its name too. Returns a message for each client for which that is not possible.
fn name_keys(names: &dyn NameService, trust: &mut Trust<'_>, clients: &[String]) -> Result<Vec<String>, WizardError> {
    let own = trust.store.load_local()?.public();
    let mut found = Vec::new();
    let mut problems = Vec::new();
    for name in clients.iter().filter(|name| !trust.has_name(name)) {
        let mut addresses = names.addresses(name);
        let key = trust.store.key_of(name, &addresses);
        // Keep the addresses for which this very key is stored. With an empty name, `key_of` looks at the address alone.
        addresses.retain(|address| trust.store.key_of("", &[*address]) == key);
        let name = name.clone();
        match key {
            // The members of the master's cluster share its key.
            Some(key) if key == own => {}
            Some(key) => found.push((ResolvedHost { name, addresses }, key)),
            None => problems.push(format!("No key is stored for the address of {name}: add it again.")),
        }
    }

    // A key can be stored under one name only, so clients that share a key get no name.
    for (host, key) in &found {
        let twin = found
            .iter()
            .find(|(other, other_key)| other_key == key && other.name != host.name)
            .map(|(other, _)| other.name.as_str());
        match twin.or(trust.other_owner(&host.name, key)) {
            Some(other) => problems.push(format!(
                "{} has the same key as {other}, and stays bound to its address.",
                host.name
            )),
            None => trust.add_name(host, key)?,
        }
    }
    Ok(problems)
}
