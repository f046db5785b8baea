//! `--retry`: the list of clients that could not be configured, and another attempt for them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use dsau_base::diag::Exit;
use dsau_base::hosts::{Host, HostName};
use dsau_base::rcconf::{RcFile, UnknownLines};

use super::answers::{Action, Answers};
use super::cluster::PackageSettings;
use super::context::{Wizard, worst_exit};
use super::error::WizardError;
use super::fleet::Fleet;
use super::install::Package;
use super::local;
use super::logins;
use super::names::{NameError, ResolvedHost, refuse_ambiguous};
use super::text;

/// The list, an answer file.
const FILE: &str = "csync_wizard_retry.txt";

/// Begins a comment with the name of a client and its [`RetryOptions`].
const OPTIONS: &str = "# options of ";

/// How a client was to be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
struct RetryOptions {
    install: bool,
    packages: Vec<PathBuf>,
    no_run: bool,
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
    let comments = text
        .lines()
        .filter_map(|line| line.to_str().ok()?.strip_prefix(OPTIONS)?.split_once(' '));
    let options: BTreeMap<&str, &str> = comments.collect();
    let with_options = |host: Host| {
        let own = options
            .get(&*host.name)
            .and_then(|json| serde_json::from_str(json).ok());
        (host, own.unwrap_or_default())
    };
    Ok(clients
        .filter_map(|client| logins::parse(&client))
        .map(with_options)
        .collect())
}

impl Wizard<'_> {
    /// The list of a single master, and that on the package's file system if the package runs here. Only the last is written.
    fn retry_files(&self) -> Vec<PathBuf> {
        let mut files = vec![self.paths.wizard_answers().with_file_name(FILE)];
        if self.paths.master().is_symlink()
            && PackageSettings::installed(self.paths).is_some()
            && let Ok(tree) = self.paths.master().canonicalize()
        {
            files.push(tree.with_file_name(FILE));
        }
        files
    }

    /// The listed clients with the logins of their failed attempts, which may be mistyped: only `--retry` uses them.
    fn stored_retries(&self) -> Result<Vec<Host>, WizardError> {
        let mut clients: Vec<Host> = Vec::new();
        for file in self.retry_files() {
            for (client, _) in read_list(&file)? {
                if clients.iter().all(|other| other.name != client.name) {
                    clients.push(client);
                }
            }
        }
        Ok(clients)
    }

    pub(super) fn load_retries(&self) -> Result<Vec<String>, WizardError> {
        Ok(self.stored_retries()?.into_iter().map(|client| client.name).collect())
    }

    fn retry_options(&self) -> BTreeMap<String, RetryOptions> {
        let lists = self.retry_files().into_iter().filter_map(|file| read_list(&file).ok());
        lists.flatten().map(|(host, options)| (host.name, options)).collect()
    }

    /// `failed`: those of the clients that get the options of this run. `given`: the options of clients that have none yet; its
    /// `no_run` also counts for the others.
    fn store_retries(
        &self,
        clients: &[String],
        failed: &[String],
        given: BTreeMap<String, RetryOptions>,
    ) -> Result<(), WizardError> {
        let current = RetryOptions {
            install: self.options.install,
            packages: self
                .options
                .packages
                .iter()
                .map(|package| package.path.clone())
                .collect(),
            no_run: self.options.no_run,
        };
        let mut options = self.retry_options();
        for (name, given) in given {
            let no_run = given.no_run;
            options.entry(name).or_insert(given).no_run |= no_run;
        }
        options.extend(failed.iter().map(|name| (name.clone(), current.clone())));
        let stored = self.stored_retries()?;
        // Root is named too: it may replace the user in cfrun.hosts.
        let login = |name: &String| {
            let old = stored.iter().find(|client| client.name == *name);
            let new = Host {
                name: self.remote.alias(name).unwrap_or_else(|| name.clone()),
                user: self.remote.user(name).or(old.and_then(|old| old.user.clone())),
                port: self.remote.port(name).or(old.and_then(|old| old.port)),
            };
            old.filter(|_| !failed.contains(name)).unwrap_or(&new).to_string()
        };
        let mut files = self.retry_files();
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
                    text.push_str(&format!("{OPTIONS}{name} {json}\n"));
                }
            }
            local::write(&file, text.as_bytes(), 0o600)?;
        }
        files.iter().try_for_each(|file| local::remove(file))
    }

    /// Adds the list that a deleted package has left beside its tree.
    pub(super) fn take_over_retries(&mut self, tree: &Path) -> Result<(), WizardError> {
        let file = tree.with_file_name(FILE);
        if !file.exists() {
            return Ok(());
        }
        let clients = read_list(&file)?;
        let names: Vec<String> = clients
            .iter()
            .map(|(client, _)| self.take_login(&client.to_string()))
            .collect();
        self.list_retries(
            names
                .into_iter()
                .zip(clients.into_iter().map(|(_, options)| options))
                .collect(),
        )?;
        local::remove(&file)
    }

    /// Configures the clients that failed in earlier runs.
    pub fn retry(&mut self) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let before = self.recover()?;
        self.require_owner()?;
        let take = |client: &Host| self.take_login(&client.to_string());
        let clients: Vec<String> = self.stored_retries()?.iter().map(take).collect();
        if clients.is_empty() {
            self.dialog.say("All requested clients are configured.")?;
            return Ok(before);
        }
        let (mut stored, mut groups) = (self.retry_options(), BTreeMap::<_, Vec<String>>::new());
        for name in clients {
            groups
                .entry(stored.remove(&name).unwrap_or_default())
                .or_default()
                .push(name);
        }
        let (given, mut exit) = (self.options.clone(), before);
        for (stored, clients) in groups {
            self.options = given.clone();
            self.options.no_run |= stored.no_run;
            if stored.install && !given.install {
                let packages = stored.packages.iter().map(|path| Package::read(path));
                let packages = packages.collect::<Result<_, _>>().map_err(std::io::Error::other);
                self.options.packages = packages.map_err(WizardError::io("cannot repeat the installation"))?;
                self.options.install = true;
            }
            exit = worst_exit(self.add(&clients)?, exit);
        }
        Ok(exit)
    }

    /// Those of the listed clients that are one of `names`, in any spelling or by address. A name without a domain that does not resolve
    /// matches a full one only if that does not resolve either, or if `is_certain`. It never matches several.
    fn spellings(&self, listed: &[String], names: &[String], is_certain: bool) -> Vec<String> {
        if listed.is_empty() || names.is_empty() {
            return Vec::new();
        }
        let resolve = |name: &String| (name.to_ascii_lowercase(), self.resolve_client(name).ok());
        let names: Vec<_> = names.iter().map(resolve).collect();
        let is_named = |entry: &&String| {
            let (name, host) = resolve(entry);
            names.iter().any(|(other, other_host)| match (&host, other_host) {
                _ if name == *other => true,
                (Some(one), Some(two)) => {
                    // A new machine, or a new name, can have the address of a client that is being removed.
                    let by_address = is_certain || [&name, other].iter().any(|name| name.parse::<IpAddr>().is_ok());
                    one.name == two.name || (by_address && one.addresses.iter().any(|own| two.addresses.contains(own)))
                }
                (None, Some(_)) => is_certain && name == HostName::new(other).short(),
                (_, None) if HostName::new(&name).short() == other => refuse_ambiguous(other, listed).is_ok(),
                (Some(one), None) => HostName::new(&one.name).is_alike(other),
                (None, None) => name == HostName::new(other).short(),
            })
        };
        listed.iter().filter(is_named).cloned().collect()
    }

    /// Updates the list after a run. `lost`: names that could not be used; only those that may yet resolve are listed.
    pub(super) fn record_failed(
        &mut self,
        master: &ResolvedHost,
        fleet: &Fleet<'_>,
        lost: &[String],
    ) -> Result<(), WizardError> {
        let done = fleet.succeeded_names();
        let (lost, refused): (Vec<String>, Vec<String>) = lost.iter().cloned().partition(|name| self.may_resolve(name));
        let failed: Vec<String> = fleet
            .failed()
            .map(|(member, _)| member.host.name.clone())
            .chain(lost.iter().cloned())
            .collect();
        let mut clients = self.load_retries()?;
        // A client has one entry, with the name and the options of its last attempt.
        let mut outdated = self.spellings(&clients, &[&done[..], &failed].concat(), true);
        outdated.retain(|name| !failed.contains(name));
        clients.retain(|name| !outdated.contains(name) && *name != master.name && !refused.contains(name));
        for name in &failed {
            if !clients.contains(name) {
                clients.push(name.clone());
            }
        }
        self.store_retries(&clients, &failed, BTreeMap::new())?;
        if !failed.is_empty() {
            self.dialog
                .say(&format!("\n{}", text::remaining(done.len(), done.len() + failed.len())))?;
        }
        if !lost.is_empty() {
            self.dialog.say(text::MISSPELLED)?;
        }
        Ok(())
    }

    pub(super) fn may_resolve(&self, name: &str) -> bool {
        matches!(self.resolve_client(name), Err(NameError::Unknown(_)))
    }

    /// Removes clients from the list. Returns whether one was there.
    pub(super) fn drop_retries(&mut self, names: &[String]) -> Result<bool, WizardError> {
        let mut clients = self.load_retries()?;
        let found = self.spellings(&clients, names, false);
        clients.retain(|name| !found.contains(name));
        let dropped = !found.is_empty();
        if dropped {
            self.store_retries(&clients, &[], BTreeMap::new())?;
        }
        // The removed machine under another name, or its successor.
        for name in self.spellings(&clients, names, true) {
            self.add_retries(std::slice::from_ref(&name), true)?;
            self.dialog.say(&format!(
                "{name} may be the same system, and is still listed for --retry, which will not apply the policy there."
            ))?;
        }
        Ok(dropped)
    }

    /// Adds clients to the list. With `no_run`, their retry does not apply the policy.
    pub(super) fn add_retries(&mut self, names: &[String], no_run: bool) -> Result<(), WizardError> {
        let options = RetryOptions {
            no_run,
            ..RetryOptions::default()
        };
        self.list_retries(names.iter().map(|name| (name.clone(), options.clone())).collect())
    }

    fn list_retries(&mut self, new: BTreeMap<String, RetryOptions>) -> Result<(), WizardError> {
        let mut clients = self.load_retries()?;
        for name in new.keys() {
            if !clients.contains(name) {
                clients.push(name.clone());
            }
        }
        self.store_retries(&clients, &[], new)
    }
}
