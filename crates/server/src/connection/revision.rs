//! The revision of a connection. It is chosen once, so that a run sees one version of the policy and the files.
//!
//! A revision is a frozen copy of the master's tree. With staging, each host is assigned a revision. Without staging, the
//! *working tree*, which administrators edit, is served.

use std::io;
use std::sync::Arc;

use bstr::{BStr, ByteSlice};

use super::{Connection, is_agent_user, record_refusal};
use crate::config::Config;
use crate::files::{AccessView, ClientManifest};
use crate::session::RequestRefusal;
use dsau_base::sys::Paths;
use dsau_master::staging::{Assignment, Client, RevisionView, StagingError};
use dsau_transfer::fsx::{Manifest, Revision, Select};
use dsau_transfer::keys::Machine;
use dsau_transfer::route::Route;
use dsau_transfer::wire::{self, Code, Delta, Reply};

/// Earlier revisions of a host that are tried as the base of a delta.
const MAX_BASES: usize = 2;

const CLONE: &str = "this host's key was first used on another machine; add this host with csync_wizard on the master";
const UNLISTED: &str = "this host is not in cfrun.hosts; add it with csync_wizard on the master";

/// What a connection is served from.
#[derive(Default)]
pub(super) enum Served {
    #[default]
    WorkingTree,
    /// The revision that is assigned to the host. Its view is built when files are first requested.
    Revision(Box<Assignment>, Option<Arc<RevisionView>>),
    /// The host's revision is unavailable. No file is served, because the working tree is never a substitute.
    Nothing(RequestRefusal),
    /// The client's key was first used on another machine. No file is served.
    Clone,
}

impl Served {
    pub fn revision(&self) -> Option<&Revision> {
        match self {
            Served::Revision(assignment, _) => Some(assignment.revision()),
            _ => None,
        }
    }
}

fn unavailable(error: &StagingError) -> RequestRefusal {
    let text = match error {
        StagingError::Withdrawn | StagingError::Gated => error.to_string(),
        _ => "the revision for this host cannot be read on the server".to_string(),
    };
    RequestRefusal::request(Code::Failed, text, error.to_string())
}

impl Connection<'_> {
    /// Who the client is for the catalog of revisions. Only the agent's user is identified by its address and key.
    fn client<'k>(&self, key: &'k str) -> Client<'k> {
        if is_agent_user(self.session.user()) {
            Client::Remote(self.key_address, key)
        } else {
            Client::Unknown
        }
    }

    pub(super) fn assign_revision(&mut self) {
        let key = self.key.fingerprint();
        self.served = match self.context.catalog.assign(self.client(&key)) {
            Ok(Some(assignment)) => Served::Revision(Box::new(assignment), None),
            Ok(None) => Served::WorkingTree,
            Err(error) => Served::Nothing(unavailable(&error)),
        };
    }

    /// Whether the client has the same key as this server, as the members of the master's cluster do.
    pub(super) fn has_own_key(&self) -> bool {
        self.context.identity.public() == Some(self.key)
    }

    /// Stops serving the client if its key was first used on another machine.
    pub(super) fn check_machine(&mut self, machine: Machine, now: i64) {
        let Served::Revision(assignment, _) = &self.served else {
            return;
        };
        let Some(host) = assignment.host() else {
            return;
        };
        // The members of the master's cluster share one key, so its use on several machines is expected.
        if self.has_own_key() {
            return;
        }

        match machine.claim(&Paths::from_env(), host, &self.key) {
            // The key belongs to this machine.
            Ok(true) => {}
            Ok(false) => {
                record_refusal(self.context, self.peer.address, self.session.user(), CLONE, now);
                self.served = Served::Clone;
            }
            Err(error) => ::log::warn!("{}: cannot record its machine: {error}", self.client),
        }
    }

    /// Serves the revision with this ID instead of the assigned one.
    pub(super) fn pin_revision(&mut self, id: &BStr) {
        let pinned = match &self.served {
            Served::Revision(assignment, _) => {
                let key = self.key.fingerprint();
                let id = id.to_str_lossy();
                match self.context.catalog.pin(assignment, self.client(&key), &id) {
                    // A host on the route ssh may have reverted several revisions, and goes on repairing the one before them.
                    Err(error) if self.route == Route::Ssh => assignment.former(&id).ok_or(error),
                    pinned => pinned,
                }
            }
            // Without staging there is no revision that could be served.
            Served::WorkingTree => Err(StagingError::Withdrawn),
            Served::Nothing(_) | Served::Clone => return,
        };
        self.served = match pinned {
            Ok(assignment) => Served::Revision(Box::new(assignment), None),
            Err(error) => Served::Nothing(unavailable(&error)),
        };
    }

    /// The revision for a request of files; `None` without staging.
    pub(super) fn revision_view(&mut self) -> Result<Option<Arc<RevisionView>>, RequestRefusal> {
        // Staging may have been switched on, or the master's cluster package may have moved to this node, since the greeting.
        if matches!(self.served, Served::WorkingTree) {
            self.assign_revision();
        }

        let has_own_key = self.has_own_key();
        match &mut self.served {
            Served::WorkingTree => Ok(None),
            Served::Nothing(refusal) => Err(refusal.clone()),
            Served::Clone => Err(RequestRefusal::request(Code::Refused, CLONE, CLONE)),
            Served::Revision(_, Some(view)) => Ok(Some(Arc::clone(view))),
            Served::Revision(assignment, cached) => {
                let view = self
                    .context
                    .catalog
                    .view(assignment)
                    .map_err(|error| unavailable(&error))?;
                // A site may serve only the hosts in cfrun.hosts, and the members of the master's cluster.
                if view.site_rules().serves_only_listed && assignment.host().is_none() && !has_own_key {
                    return Err(RequestRefusal::request(Code::Refused, UNLISTED, UNLISTED));
                }
                *cached = Some(Arc::new(view));
                Ok(cached.clone())
            }
        }
    }

    /// The manifest with the digest `known`, if the client had it in one of its last revisions.
    pub(super) fn earlier_manifest(
        &self,
        config: &Config,
        root: &BStr,
        select: &Select,
        known: [u8; 32],
    ) -> Option<ClientManifest> {
        let Served::Revision(assignment, _) = &self.served else {
            return None;
        };

        let context = self.context;
        assignment.earlier().take(MAX_BASES).find_map(|earlier| {
            let revision = context.catalog.view(&earlier).ok()?;
            let view = AccessView::new(config, &self.peer, self.session.user(), Some(&revision));
            let opened = view.open(root).ok()?;
            let manifest = view.manifest(
                &opened,
                root,
                select,
                (&context.trees, &context.digests),
                &mut || Ok(()),
            );
            manifest.ok().filter(|manifest| manifest.digest() == Ok(known))
        })
    }

    /// Sends what has changed from `old` to `new`. If too much has changed, sends nothing and returns false.
    pub(super) fn send_delta(&mut self, id: u32, old: &Manifest, new: &Manifest) -> io::Result<bool> {
        let Some(delta) = Delta::between(old, new, wire::MAX_DELTA.min(new.len() / 2)) else {
            return Ok(false);
        };
        ::log::debug!("{}: sent {} manifest changes", self.client, delta.len());
        // The first DELTA is sent even if nothing was removed: it says that the entries that follow are changes.
        self.reply(id, &Reply::Delta(Vec::new()))?;
        for removed in delta.removed.chunks(wire::MAX_REMOVED) {
            self.reply(id, &Reply::Delta(removed.to_vec()))?;
        }
        self.send_entries(id, &delta.changed)?;
        Ok(true)
    }
}
