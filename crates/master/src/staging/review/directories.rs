//! Lists the directories of `master_files` with the hosts that are served them.

use std::collections::{BTreeSet, HashMap};

use bstr::{BString, ByteSlice};

use super::AudienceRefusal;
use super::audience::{DirectoryVerdict, Owner, Privacy};
use crate::Master;
use crate::history::{Inputs, TreeState, class_name};
use crate::registry::access::Site;
use crate::staging::{StagingError, Targets};
use dsau_policy::KnownHost;

/// A directory of `master_files`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    pub name: BString,
    pub owner: Owner,
    /// The hosts that are served the directory. `None` means all, including those that the master does not recognize.
    pub hosts: Option<Vec<String>>,
    /// The number of its files that not every user may read.
    pub private_files: usize,
    /// Why it cannot be pushed.
    pub refusal: Option<AudienceRefusal>,
}

impl Master {
    /// The directories of the working tree, as a push with staging would serve them. Changes no records.
    pub fn directories(&self) -> Result<Vec<Directory>, StagingError> {
        let mut registry = Targets::read(self)?.unwrap_or_default().registry;
        let listed = registry.listed_hosts(self)?;
        registry.register(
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
        registry.protect_directories(&tree, &outline);

        let groups = outline.groups();
        let privacy = Privacy::new(&tree, Site::new(&outline, &groups, &registry), &inputs);
        // What a client gets that the master does not recognize.
        let stranger = privacy.site.access(KnownHost::default());
        // For each directory that is named after hosts: those hosts, each with its access.
        let mut owners = HashMap::<&String, Vec<_>>::new();
        for entry in privacy.hosts() {
            let (_, access) = entry;
            for class in BTreeSet::from_iter(&access.own) {
                owners.entry(class).or_default().push(entry);
            }
        }

        let directory = |finding: DirectoryVerdict| {
            let name = finding.directory.as_bstr();
            // Only its owners can be served the directory of a host, so the other hosts need not be tested.
            let is_host_directory =
                matches!(finding.owner, Owner::Host | Owner::Removed) && !outline.is_declared_public(name);
            let hosts = if is_host_directory {
                owners.get(&class_name(name)).cloned().unwrap_or_default()
            } else {
                Vec::from_iter(privacy.hosts())
            };
            let hosts: Vec<String> = hosts
                .into_iter()
                .filter(|(host, access)| access.is_served(name, *host, &outline, &registry))
                .map(|(host, _)| host.name.to_string())
                .collect();
            let is_for_all = hosts.len() == privacy.hosts().len()
                && stranger.is_served(name, KnownHost::default(), &outline, &registry);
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
