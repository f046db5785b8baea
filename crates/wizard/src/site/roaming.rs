//! `--enable roaming` and `--disable roaming`.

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

/// The name for `--enable` and `--disable`.
pub(crate) const NAME: &str = "roaming";
/// Its line in `--examples`.
pub(crate) const ABOUT: &str = "clients are recognized by their keys, at any address.";
/// The setting in cfrun.hosts.
const SETTING: &str = "hostnamekeys";

/// cfrun.hosts with the setting at its top, or without it.
fn with_setting(old: &[u8], on: bool) -> Vec<u8> {
    let (format, text) = TextFormat::read(old).unwrap_or((TextFormat::default(), old.into()));
    let is_setting = |line: &[u8]| {
        line.split_once_str("=")
            .is_some_and(|(key, _)| key.trim() == SETTING.as_bytes())
    };
    let line = format!("{SETTING} = true{}", format.line_end());
    let kept = text.lines_with_terminator().filter(|line| !is_setting(line));
    let new = bstr::concat(on.then_some(line.as_bytes()).into_iter().chain(kept));
    format.write(&new).unwrap_or(new)
}

/// Changes the setting alone.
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
        return if on { Ok(()) } else { Err(WizardError::NotMaster) };
    }
    set_roaming(paths, on)?;

    let mut trust = Trust::read(paths);
    let mut problems = Vec::new();
    if on {
        problems = name_keys(names, &mut trust, &site.clients)?;
    } else {
        for named in trust.store.all_named() {
            let is_at_home = names
                .addresses(&named.name)
                .iter()
                .any(|now| named.addresses.contains(now));
            let problem = format!("{} has another address now: add it again.", named.name);
            problems.extend((!is_at_home).then_some(problem));
            trust.unname(&named.name)?;
        }
    }

    dialog.line(if on {
        "Roaming is enabled: clients are recognized by their keys, at any address."
    } else {
        "Roaming is disabled: each key is accepted only from the addresses that it is stored for."
    })?;
    Ok(problems.iter().try_for_each(|problem| dialog.line(problem))?)
}

/// Names the keys that are stored for the addresses of clients. Returns a sentence for each client that is left out.
fn name_keys(names: &dyn NameService, trust: &mut Trust<'_>, clients: &[String]) -> Result<Vec<String>, WizardError> {
    let own = trust.store.load_local()?.public();
    let mut found = Vec::new();
    let mut problems = Vec::new();
    for name in clients.iter().filter(|name| !trust.has_name(name)) {
        let mut addresses = names.addresses(name);
        let key = trust.store.key_of(name, &addresses);
        addresses.retain(|address| trust.store.key_of("", &[*address]) == key);
        let name = name.clone();
        match key {
            Some(key) if key == own => {}
            Some(key) => found.push((ResolvedHost { name, addresses }, key)),
            None => problems.push(format!("No key is stored for the address of {name}: add it again.")),
        }
    }

    for (host, key) in &found {
        let twin = found.iter().find(|(other, its)| its == key && other.name != host.name);
        match twin
            .map(|(other, _)| other.name.as_str())
            .or(trust.other_owner(&host.name, key))
        {
            Some(other) => problems.push(format!(
                "{} has the same key as {other}, and stays bound to its address.",
                host.name
            )),
            None => trust.name(host, key)?,
        }
    }
    Ok(problems)
}
