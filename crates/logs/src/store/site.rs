//! The hosts and groups of csync. `.clog/site` has a copy for readers without root.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, lchown};

use dsau_base::hosts::HostName;
use serde::{Deserialize, Serialize};

use super::Store;
use crate::Error;

const FILE: &str = "site";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Site {
    /// `csync_wizard --enable clog` is on.
    pub is_followed: bool,
    pub hosts: Vec<SiteHost>,
    /// The members of each group, or why the master cannot tell them.
    pub groups: BTreeMap<String, Result<Vec<String>, String>>,
}

/// The master or a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteHost {
    pub name: String,
    pub aliases: Vec<String>,
}

impl SiteHost {
    pub(crate) fn is_called(&self, name: &str) -> bool {
        std::iter::once(&self.name)
            .chain(&self.aliases)
            .any(|own| HostName::new(own).is_same_host(name))
    }
}

impl Store {
    /// Empty if there is no copy that this user can read.
    pub fn site(&self) -> Site {
        serde_json::from_slice(&fs::read(self.config(FILE)).unwrap_or_default()).unwrap_or_default()
    }

    pub fn save_site(&self, site: &Site) -> Result<(), Error> {
        let path = self.config(FILE);
        let save = || {
            if self.site() != *site || !path.exists() {
                dsau_base::sys::replace(&path, &serde_json::to_vec(site)?, 0o640)?;
            }
            // The lock file belongs to the group that may read the logs.
            let readers = fs::metadata(self.config("lock")).ok().map(|lock| lock.gid());
            lchown(&path, None, readers)
        };
        save().map_err(Error::io("write", &path))
    }
}
