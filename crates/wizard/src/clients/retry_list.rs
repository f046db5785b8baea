//! The list of clients that could not be configured, which `csync_wizard --retry` tries again.
//!
//! The list has the format of an answer file. Comments in it keep the options with which each client was to be added.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;
use dsau_base::hosts::{Host, HostName};
use dsau_base::rcconf::{RcFile, UnknownLines};
use dsau_base::sys::Paths;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;
use serde::{Deserialize, Serialize};

use super::resolve::{self, resolve_client};
use crate::context::{Environment, Options};
use crate::dialog::text;
use crate::error::WizardError;
use crate::names::{ResolvedHost, refuse_ambiguous};
use crate::remote::fleet::Fleet;
use crate::remote::logins;
use crate::site::answers::{Action, Answers};
use crate::site::local;
use crate::site::package_settings::PackageSettings;
use dsau_transfer::route::Route;

/// The file name of the list.
const FILE: &str = "csync_wizard_retry.txt";

/// Begins a comment with the name of a client and its [`RetryOptions`].
const OPTIONS: &str = "# options of ";

/// How a client was to be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RetryOptions {
    pub install: bool,
    pub packages: Vec<PathBuf>,
    pub no_run: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<Route>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_address: Option<IpAddr>,
    /// The name as it was typed. ssh_config(5) may get a section for it before the retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub typed_name: Option<String>,
}

/// The clients of a list. An invalid line must not block the wizard, and is dropped.
fn read_list(file: &Path) -> Result<Vec<(Host, RetryOptions)>, WizardError> {
    let bytes = match std::fs::read(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(WizardError::io(format!("cannot read {}", file.display())))?,
    };
    let text = dsau_base::text::read(&bytes).unwrap_or(bytes.as_slice().into());
    let answers = |line: &[u8]| Answers::parse(&RcFile::parse(FILE, line, UnknownLines::Refuse).ok()?).ok();
    let clients = text.lines().filter_map(answers).flat_map(|answers| answers.clients);
    let options: BTreeMap<&str, &str> = text
        .lines()
        .filter_map(|line| line.to_str().ok()?.strip_prefix(OPTIONS)?.split_once(' '))
        .collect();
    let with_options = |host: Host| {
        let parsed = options
            .get(&*host.name)
            .and_then(|json| serde_json::from_str(json).ok());
        (host, parsed.unwrap_or_default())
    };
    Ok(clients
        .filter_map(|client| logins::parse(&client))
        .map(with_options)
        .collect())
}

/// The files that may hold a list: one on this system, and one on the file system of the cluster package if the master runs here as
/// that package. All are read, but only the last one is written.
fn retry_files(paths: &Paths) -> Vec<PathBuf> {
    let mut files = vec![paths.wizard_answers().with_file_name(FILE)];
    if paths.master().is_symlink()
        && PackageSettings::installed(paths).is_some()
        && let Ok(tree) = paths.master().canonicalize()
    {
        files.push(tree.with_file_name(FILE));
    }
    files
}

/// The listed clients, with the ssh users and ports of their failed attempts. Those may be mistyped, so only `--retry` uses them.
pub(crate) fn stored_retries(paths: &Paths) -> Result<Vec<Host>, WizardError> {
    let mut clients: Vec<Host> = Vec::new();
    for file in retry_files(paths) {
        for (client, _) in read_list(&file)? {
            if clients.iter().all(|other| other.name != client.name) {
                clients.push(client);
            }
        }
    }
    Ok(clients)
}

/// The names of the listed clients.
pub(crate) fn load_retries(paths: &Paths) -> Result<Vec<String>, WizardError> {
    Ok(stored_retries(paths)?.into_iter().map(|client| client.name).collect())
}

pub(crate) fn retry_options(paths: &Paths) -> BTreeMap<String, RetryOptions> {
    retry_files(paths)
        .into_iter()
        .filter_map(|file| read_list(&file).ok())
        .flatten()
        .map(|(host, options)| (host.name, options))
        .collect()
}

/// Writes the list anew, with `clients` in it.
///
/// `failed` has the clients that have failed in this run. They are written with the options in that map, and with the ssh login of this
/// run. Any other client keeps the options that the list has for it; if it has none, it gets those in `defaults`. A `no_run` in `defaults`
/// is also added to options that are kept.
fn store_retries(
    paths: &Paths,
    remote: &dyn ScriptRunner,
    clients: &[String],
    failed: &BTreeMap<String, RetryOptions>,
    defaults: BTreeMap<String, RetryOptions>,
) -> Result<(), WizardError> {
    let mut options = retry_options(paths);
    for (name, default) in defaults {
        let no_run = default.no_run;
        let entry = options.entry(name).or_insert(default);
        entry.no_run |= no_run;
    }
    options.extend(failed.clone());

    let stored = stored_retries(paths)?;
    // Each entry is `[USER@]HOST[:PORT]`. A user `root` is not left out, because it may have to override another user in cfrun.hosts.
    let login = |name: &String| {
        let old = stored.iter().find(|client| client.name == *name);
        let new = Host {
            name: remote.alias(name).unwrap_or_else(|| name.clone()),
            user: remote.user(name).or(old.and_then(|old| old.user.clone())),
            port: remote.port(name).or(old.and_then(|old| old.port)),
        };
        match old {
            Some(old) if !failed.contains_key(name) => old.to_string(),
            _ => new.to_string(),
        }
    };

    let mut files = retry_files(paths);
    if !clients.is_empty()
        && let Some(file) = files.pop()
    {
        let answers = Answers {
            action: Action::Add,
            clients: clients.iter().map(login).collect(),
            ..Answers::NONE
        };
        let mut text = answers.to_text();
        for (name, options) in options.iter().filter(|(name, _)| clients.contains(name)) {
            if *options != RetryOptions::default()
                && let Ok(json) = serde_json::to_string(options)
            {
                // The entry may have the alias as its name.
                let name = logins::parse(&login(name)).map_or_else(|| name.clone(), |entry| entry.name);
                text.push_str(&format!("{OPTIONS}{name} {json}\n"));
            }
        }
        local::write(&file, text.as_bytes(), 0o600)?;
    }
    // The files that were not written are out of date.
    files.iter().try_for_each(|file| local::remove(file))
}

/// Adds the list that a deleted package has left beside its tree.
pub(crate) fn take_over_retries(env: Environment<'_>, tree: &Path) -> Result<(), WizardError> {
    let file = tree.with_file_name(FILE);
    if !file.exists() {
        return Ok(());
    }

    let clients = read_list(&file)?;
    let names: Vec<String> = clients
        .iter()
        .map(|(client, _)| logins::take_login(env.names, env.remote, &client.to_string()))
        .collect();
    let options = clients.into_iter().map(|(_, options)| options);
    list_retries(env.paths, env.remote, names.into_iter().zip(options).collect())?;
    local::remove(&file)
}

/// How readily a listed name is taken for the same host as another name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Matching {
    /// A shared address counts only if one of the names is an address: a new machine, or a new name, can have the address of a client
    /// that is being removed.
    Strict,
    /// A shared address always counts, and a listed short name that does not resolve also matches a full name that does.
    Loose,
}

/// The entries of `listed` that mean the same host as one of `names`, under any spelling or by address. One of `names` that does not
/// resolve, and is the short name of several entries, matches none of them.
fn matching_entries(env: Environment<'_>, listed: &[String], names: &[String], matching: Matching) -> Vec<String> {
    if listed.is_empty() || names.is_empty() {
        return Vec::new();
    }

    let is_loose = matching == Matching::Loose;
    // Each name and each entry is compared as a pair: its text in lower case, and its host if it resolves.
    let resolve = |name: &String| (name.to_ascii_lowercase(), resolve_client(env, name).ok());
    let names: Vec<_> = names.iter().map(resolve).collect();
    let matches_a_name = |entry: &&String| {
        let (entry, entry_host) = resolve(entry);
        names.iter().any(|(name, named_host)| match (&entry_host, named_host) {
            _ if entry == *name => true,
            (Some(entry_host), Some(named_host)) => {
                let address_counts = is_loose || [&entry, name].iter().any(|text| text.parse::<IpAddr>().is_ok());
                let shares_address = entry_host
                    .addresses
                    .iter()
                    .any(|address| named_host.addresses.contains(address));
                entry_host.name == named_host.name || (address_counts && shares_address)
            }
            // Only the name resolves: the entry `web1` may be meant by `web1.example.com`.
            (None, Some(_)) => is_loose && entry == HostName::new(name).short(),
            // The name does not resolve, and is the entry's short name. It must not be that of other entries too.
            (_, None) if HostName::new(&entry).short() == name => refuse_ambiguous(name, listed).is_ok(),
            // Only the entry resolves: its resolved name is compared.
            (Some(entry_host), None) => HostName::new(&entry_host.name).is_alike(name),
            // Neither resolves: the entry may be the short form of the name.
            (None, None) => entry == HostName::new(name).short(),
        })
    };
    listed.iter().filter(matches_a_name).cloned().collect()
}

/// Updates the list after a run. `unusable`: names that could not be used; only those that may yet resolve are listed.
pub(crate) fn record_failed(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    options: &Options,
    master: &ResolvedHost,
    fleet: &Fleet<'_>,
    unusable: &[String],
) -> Result<(), WizardError> {
    let done = fleet.succeeded_names();
    let (unresolved, refused): (Vec<String>, Vec<String>) = unusable
        .iter()
        .cloned()
        .partition(|name| resolve::may_resolve(env, name));
    let failed: Vec<String> = fleet
        .failed()
        .map(|(member, _)| member.host.name.clone())
        .chain(unresolved.iter().cloned())
        .collect();

    let mut clients = load_retries(env.paths)?;
    // A client has one entry, with the name and the options of its last attempt. So the entries of all clients of this run are dropped,
    // under whatever spelling, except those that have just failed under that very name.
    let mut outdated = matching_entries(env, &clients, &[&done[..], &failed].concat(), Matching::Loose);
    outdated.retain(|name| !failed.contains(name));
    clients.retain(|name| !outdated.contains(name) && *name != master.name && !refused.contains(name));
    for name in &failed {
        if !clients.contains(name) {
            clients.push(name.clone());
        }
    }

    let current = RetryOptions {
        install: options.install,
        packages: options.packages.iter().map(|package| package.path.clone()).collect(),
        no_run: options.no_run,
        route: options.route,
        master_address: options.master_address,
        typed_name: None,
    };
    let mut earlier = retry_options(env.paths);
    let mut attempts: BTreeMap<_, _> = failed.iter().map(|name| (name.clone(), current.clone())).collect();
    for (member, _) in fleet.failed() {
        let name = &member.host.name;
        if let Some(attempt) = attempts.get_mut(name) {
            attempt.typed_name = member.typed_name.clone().or_else(|| earlier.remove(name)?.typed_name);
        }
    }
    store_retries(env.paths, env.remote, &clients, &attempts, BTreeMap::new())?;
    if !failed.is_empty() {
        dialog.say(&format!("\n{}", text::remaining(done.len(), done.len() + failed.len())))?;
    }
    if !unresolved.is_empty() {
        dialog.say(text::MISSPELLED)?;
    }
    Ok(())
}

/// Removes clients from the list. Returns whether one was there.
pub(crate) fn drop_retries(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    names: &[String],
) -> Result<bool, WizardError> {
    let mut clients = load_retries(env.paths)?;
    let found = matching_entries(env, &clients, names, Matching::Strict);
    clients.retain(|name| !found.contains(name));
    let dropped = !found.is_empty();
    if dropped {
        store_retries(env.paths, env.remote, &clients, &BTreeMap::new(), BTreeMap::new())?;
    }

    // An entry that matches only loosely is either the removed machine under another name, or its successor. So it stays listed, but its
    // retry will not apply the policy.
    for name in matching_entries(env, &clients, names, Matching::Loose) {
        let no_run = true;
        add_retries(env.paths, env.remote, std::slice::from_ref(&name), no_run)?;
        dialog.say(&format!(
            "{name} may be the same system, and is still listed for --retry, which will not apply the policy there."
        ))?;
    }
    Ok(dropped)
}

/// Adds clients to the list. With `no_run`, their retry does not apply the policy.
pub(crate) fn add_retries(
    paths: &Paths,
    remote: &dyn ScriptRunner,
    names: &[String],
    no_run: bool,
) -> Result<(), WizardError> {
    let options = RetryOptions {
        no_run,
        ..RetryOptions::default()
    };
    list_retries(
        paths,
        remote,
        names.iter().map(|name| (name.clone(), options.clone())).collect(),
    )
}

/// Adds clients to the list, each with the options that it gets if it has none yet.
fn list_retries(
    paths: &Paths,
    remote: &dyn ScriptRunner,
    new: BTreeMap<String, RetryOptions>,
) -> Result<(), WizardError> {
    let mut clients = load_retries(paths)?;
    for name in new.keys() {
        if !clients.contains(name) {
            clients.push(name.clone());
        }
    }
    store_retries(paths, remote, &clients, &BTreeMap::new(), new)
}
