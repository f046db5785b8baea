//! The jump hosts through which clogd reaches a host on the route ssh. The store has a copy of their logins, because clogd cannot read the
//! keys of the master. The files are named after the host's endpoint, so they stay valid when the host is renamed.

use std::fs;

use super::{HostEntry, Store};
use crate::Error;
use dsau_base::digest::{hex, sha256};
use dsau_link::ssh_files::{self, CONFIG, TARGET};
use dsau_transfer::route::LinkRecord;

const PREFIX: &str = "jump-";

fn prefix(host: &HostEntry) -> String {
    format!("{PREFIX}{}.", hex(&sha256(host.endpoint().as_bytes())[..8]))
}

impl Store {
    /// The names of the files of all jump hosts. Only root and the collector may read them.
    pub(crate) fn jump_files(&self) -> Vec<String> {
        fs::read_dir(self.config(""))
            .into_iter()
            .flatten()
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .filter(|name| name.starts_with(PREFIX))
            .collect()
    }

    /// Makes the jump hosts of a host those of its link.
    pub(crate) fn save_jumps(&self, host: &HostEntry, link: Option<&LinkRecord>) -> Result<(), Error> {
        let prefix = prefix(host);
        let files = match link {
            Some(link) if !link.jumps.is_empty() => {
                ssh_files::files(&prefix, &Vec::from_iter(&link.jumps), link.proxy_command.as_deref())
            }
            _ => Vec::new(),
        };
        self.remove_jump_files(|name| name.starts_with(&prefix) && files.iter().all(|(kept, _)| kept != name));
        for (name, text) in files {
            let path = self.config(&name);
            if !fs::read(&path).is_ok_and(|old| old == text.as_bytes()) {
                dsau_base::sys::replace(&path, text.as_bytes(), 0o600).map_err(Error::io("write", &path))?;
            }
        }
        Ok(())
    }

    /// Removes the jump hosts of all hosts but these.
    pub(super) fn keep_jumps_of(&self, hosts: &[HostEntry]) {
        let prefixes = std::cell::LazyCell::new(|| Vec::from_iter(hosts.iter().map(prefix)));
        self.remove_jump_files(|name| !prefixes.iter().any(|prefix| name.starts_with(prefix)));
    }

    fn remove_jump_files(&self, is_unused: impl Fn(&str) -> bool) {
        for name in self.jump_files().iter().filter(|name| is_unused(name)) {
            // A file that stays is tried again at the next change of the list.
            let _ = fs::remove_file(self.config(name));
        }
    }

    /// The option of ssh that leads to a host through its jump hosts, if it has any. ssh must run in the directory of the files.
    pub(crate) fn proxy_option(&self, host: &HostEntry) -> Option<String> {
        let config = format!("{}{CONFIG}", prefix(host));
        let option = format!("ProxyCommand=ssh -F {config} -W '[%h]:%p' {TARGET}");
        self.config(&config).exists().then_some(option)
    }
}
