//! The current configuration of this system, read from the policy files, so that manual changes count.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;
use dsau_base::hosts::{CfrunHosts, HostName};
use dsau_base::rcconf::{RcFile, UnknownLines};
use dsau_base::sys::Paths;
use dsau_base::text::same_host;
use dsau_transfer::keys::KeyStore;

use super::local;
use crate::error::WizardError;
use crate::names::NameService;
use crate::remote::client::CONFIGURED;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentConfig {
    /// `policyhost` in update.conf; `None` if this system is not a master.
    pub policy_host: Option<String>,
    /// `domain_list` in cfservd.conf.
    pub domain_list: Option<String>,
    /// The hosts in cfrun.hosts.
    pub clients: Vec<String>,
    /// The pid of cfservd.
    pub running: Option<u32>,
    /// cfservd starts at boot.
    pub at_boot: bool,
    /// The path of cf.main.
    pub main: PathBuf,
}

impl CurrentConfig {
    /// Missing files are not an error.
    pub fn read(paths: &Paths) -> Result<Self, WizardError> {
        let inputs = paths.master().join("inputs");
        let line = |file: &str, name: &str| -> Result<Option<String>, WizardError> {
            let path = inputs.join(file);
            match fs::read(&path) {
                Ok(bytes) => Ok(value(&bytes, name)),
                Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(e) => Err(WizardError::io(format!("cannot read {}", path.display()))(e)),
            }
        };

        let clients = listed_clients(&inputs)?;
        let at_boot = RcFile::load(&paths.rc_cfservd(), UnknownLines::Keep)
            .is_ok_and(|rc| rc.get(CONFIGURED).is_some_and(|value| value == "1"));
        Ok(CurrentConfig {
            policy_host: line("update.conf", "policyhost")?,
            domain_list: line("cfservd.conf", "domain_list")?,
            clients,
            running: local::daemon_pid(paths, "cfservd"),
            at_boot,
            // On a cluster's master this is a link to the package's file system.
            main: fs::read_link(paths.master())
                .unwrap_or_else(|_| paths.master())
                .join("inputs/cf.main"),
        })
    }

    /// The master and its clients.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &String> {
        self.policy_host.iter().chain(&self.clients)
    }

    /// The text of choice 5 of the menu.
    pub fn display(&self, paths: &Paths, names: &dyn NameService) -> String {
        let Some(policy_host) = &self.policy_host else {
            return "This system is not configured as a cfengine master server.".to_string();
        };

        let store = KeyStore::at(paths.ppkeys());
        let own = match store.load_local() {
            Ok(key) => key.public().fingerprint(),
            Err(e) => format!("no key ({e})"),
        };
        let width = self
            .clients
            .iter()
            .map(String::len)
            .chain([policy_host.len()])
            .max()
            .unwrap_or(0);
        let mut text = format!(
            "The cfengine environment consists of:\n\nMaster server (policy host):\n    {policy_host:width$}  {own}\n\n\
             Managed clients:\n"
        );
        for client in &self.clients {
            let found = store.key_of(client, &names.addresses(client));
            let key = found.map_or("no key on this system".to_string(), |key| key.fingerprint());
            text.push_str(&format!("    {client:width$}  {key}\n"));
        }

        let service = match self.running {
            Some(pid) => format!("running as process {pid}"),
            None => "not running".to_string(),
        };
        let boot = if self.at_boot {
            "started at boot"
        } else {
            "not started at boot"
        };
        text.push_str(&format!(
            "\nDomains that may connect:   {}\ncfservd on this system:     {service}, {boot}\n\
             Main policy file:           {}\n",
            self.domain_list.as_deref().unwrap_or("none"),
            self.main.display()
        ));
        text
    }
}

/// The hosts in the cfrun.hosts of a policy directory; none if that file is missing.
pub(crate) fn listed_clients(inputs: &Path) -> Result<Vec<String>, WizardError> {
    let list = inputs.join("cfrun.hosts");
    let mut clients: Vec<String> = Vec::new();
    if list.exists() {
        clients.extend(CfrunHosts::read(&list)?.hosts.into_iter().map(|host| host.name));
        drop_repeated(&mut clients);
    }
    Ok(clients)
}

/// Keeps the first of equal names.
pub(crate) fn drop_repeated(names: &mut Vec<String>) {
    let mut seen = std::collections::HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
}

/// The master in the policy that this system runs.
pub(crate) fn followed_master(paths: &Paths) -> Option<String> {
    value(&fs::read(paths.inputs().join("update.conf")).ok()?, "policyhost")
}

/// The value of the first `name = ( value )` line outside comments.
pub(crate) fn value(text: &[u8], name: &str) -> Option<String> {
    text.lines().find_map(|line| {
        let rest = line.trim_start().strip_prefix(name.as_bytes())?;
        let rest = rest.trim_start().strip_prefix(b"=")?.trim_start().strip_prefix(b"(")?;
        let inner = rest[..rest.find_byte(b')')?].trim();
        let inner = inner.trim_prefix(b"\"");
        let inner = inner.trim_suffix(b"\"");
        let found = inner.to_str().ok()?.to_string();
        // `<%` begins a token of a template that has not been filled in.
        (!found.is_empty() && !found.contains("<%")).then_some(found)
    })
}

/// Finds a managed client by its full or short name.
pub(crate) fn managed_name(site: &CurrentConfig, name: &str) -> Option<String> {
    // If the master is called `web1`, that name must not find the client `web1.example.com`: only an exact match counts then.
    let is_master = site.policy_host.as_ref().is_some_and(|master| same_host(master, name));
    find_name(&site.clients, name).filter(|client| !is_master || same_host(client, name))
}

/// Finds a client by its full name, or by a short name that only one client has.
pub(crate) fn find_name(clients: &[String], name: &str) -> Option<String> {
    if let Some(exact) = clients.iter().find(|client| same_host(client, name)) {
        return Some(exact.clone());
    }

    let mut short = clients
        .iter()
        .filter(|client| same_host(HostName::new(client).short(), name));
    match (short.next(), short.next()) {
        (Some(only), None) => Some(only.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_is_not_short_for_a_client() {
        let site = CurrentConfig {
            policy_host: Some("admin".into()),
            clients: vec!["admin.dc2".into(), "web".into()],
            ..CurrentConfig::default()
        };
        let found = ["admin", "admin.dc2", "web.dc2"].map(|name| managed_name(&site, name));
        assert_eq!(found, [None, Some("admin.dc2".into()), None]);
    }

    #[test]
    fn values_are_read_in_all_notations() {
        for line in [
            "policyhost = ( \"m.a\" )",
            "  policyhost=(m.a)",
            "# policyhost = ( x )\npolicyhost =  ( m.a ) # x",
        ] {
            assert_eq!(value(line.as_bytes(), "policyhost").unwrap(), "m.a", "{line}");
        }
        assert_eq!(value(b"policyhost = ( \"<%POLICYHOST_NAME%>\" )", "policyhost"), None);
    }
}
