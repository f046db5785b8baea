//! Lists the directories of `master_files` with the hosts that are served them.

use std::collections::{BTreeSet, HashMap};

use bstr::{BString, ByteSlice};
use serde::Serialize;

use super::Refusal;
use super::audience::{Finding, Privacy};
use crate::Master;
use crate::groups::Inputs;
use crate::pushes::TreeState;
use crate::staging::registry::access::Site;
use crate::staging::registry::listed_hosts;
use crate::staging::view::class_name;
use crate::staging::{StagingError, Targets};
use dsau_policy::KnownHost;

/// What the name of a directory stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// `all`, a directory of the shipped examples, one in `PublicDirectories`, or a domain or network without private files.
    Public,
    Host,
    Group,
    /// A domain or network, such as `example_com` or `ipv4_10_1`.
    Network,
    /// A class that only hosts can evaluate, such as `debian`.
    HardClass,
    /// A host or group that no longer exists.
    Removed,
    Unknown,
}

/// A directory of `master_files`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    pub name: BString,
    pub owner: Owner,
    /// The hosts that are served it. `None`: all, including those that the master does not recognize.
    pub hosts: Option<Vec<String>>,
    /// How many of its files not every user may read.
    pub private_files: usize,
    /// Why it cannot be pushed.
    pub refusal: Option<Refusal>,
}

impl Master {
    /// The directories of the working tree, as a push with staging would serve them. Changes no records.
    pub fn directories(&self) -> Result<Vec<Directory>, StagingError> {
        let mut targets = Targets::read(self)?.unwrap_or_default();
        let listed = listed_hosts(self, &targets)?;
        targets.register(
            self.paths(),
            &listed,
            &Vec::from_iter(listed.keys().map(String::as_str)),
        );
        let unreadable = |source| StagingError::Read {
            path: self.tree().into(),
            source,
        };
        let tree = TreeState::read(self.tree(), &self.push_log()?.newest()?).map_err(unreadable)?;
        let mut inputs = Inputs::unfrozen(&tree, self.tree());
        let outline = inputs.outline("cfagent.conf");
        targets.protect_directories(&tree, &outline);
        let groups = outline.groups();
        let privacy = Privacy::new(&tree, Site::new(&outline, &groups, &targets), &inputs);
        let stranger = privacy.site.access(KnownHost::default());
        let mut owners = HashMap::<&String, Vec<_>>::new();
        for host in privacy.hosts() {
            for class in BTreeSet::from_iter(&host.1.own) {
                owners.entry(class).or_default().push(host);
            }
        }
        let directory = |finding: Finding| {
            let name = finding.directory.as_bstr();
            // Only its owners can be served the directory of a host.
            let is_own = matches!(finding.owner, Owner::Host | Owner::Removed) && !outline.is_declared_public(name);
            let hosts = if is_own {
                owners.get(&class_name(name)).cloned().unwrap_or_default()
            } else {
                Vec::from_iter(privacy.hosts())
            };
            let hosts = hosts.into_iter();
            let served = hosts.filter(|(host, access)| access.is_served(name, *host, &outline, &targets));
            let hosts: Vec<String> = served.map(|(host, _)| host.name.to_string()).collect();
            let is_for_all = hosts.len() == privacy.hosts().len()
                && stranger.is_served(name, KnownHost::default(), &outline, &targets);
            Directory {
                hosts: (!is_for_all).then_some(hosts),
                name: finding.directory,
                owner: finding.owner,
                private_files: finding.private_files,
                refusal: finding.refusal,
            }
        };
        Ok(privacy.findings().into_iter().map(directory).collect())
    }
}
