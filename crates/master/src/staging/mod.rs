//! Staging: each host gets the revision that was pushed to it, never the working tree. A revision is a frozen tree of the
//! history. See cfrollout(7).
//!
//! Only `cfrun` and the wizard write, under the [`crate::PushLock`]. `cfservd` reads, and keeps no file open between requests.
//!
//! | file | owns |
//! |---|---|
//! | `assembly` | what the master adds to a site to make it a revision |
//! | `targets` | the revision of each host: [`Targets`] |
//! | `stack` | the revisions that one host has been given |
//! | `plan`, `push`, `rollback` | the targets after a push or a rollback: [`Plan`], [`Rollback`] |
//! | `changes` | what a plan changes on each host |
//! | `new_hosts`, `peers` | the first revision of a host; the hosts that it follows |
//! | `departures` | the hosts that have left a group without getting a push |
//! | `stopped`, `stopped_edits` | whether a tree has a change that was stopped or rolled back; the objects of such a change |
//! | `update` | changing the targets: [`Staging`] |
//! | `setup` | the changes of the wizard: [`enable`], [`amend`] |
//! | `import` | the targets of release 0.3, for the migration |
//! | `mark` | whether missing targets are lost or disabled |
//! | `registration`, `listing` | updating the registry of hosts; showing it |
//! | `review` | what a push should warn about: [`Review`] |
//! | `assignment`, `catalog` | the revision of a client, with caches for a server: [`Catalog`] |
//! | `frozen` | the entries of a revision in memory |
//! | `decrypted`, `unpacked`, `persons` | its secrets; its downloads; the files that belong to persons |
//! | `server_policy` | the master's own `cfservd.conf` |
//! | `view` | a revision as one host may see it: [`RevisionView`] |
//! | `value_index` | the files of values that may concern a host |
//! | `local` | a revision as a source for the master's own agent: [`LocalRevision`] |

pub(crate) mod assembly;
mod assignment;
mod catalog;
pub(crate) mod changes;
mod decrypted;
mod departures;
mod frozen;
mod import;
mod listing;
mod local;
mod mark;
mod new_hosts;
mod peers;
mod persons;
mod plan;
mod push;
mod registration;
pub mod review;
mod rollback;
mod server_policy;
mod setup;
mod stack;
mod stopped;
mod stopped_edits;
mod targets;
mod unpacked;
mod update;
mod value_index;
mod view;

use std::io;
use std::path::PathBuf;

use bstr::BString;
use dsau_base::version::Release;

pub use crate::registry::Conflict;
pub use assignment::{Assignment, Client};
pub use catalog::Catalog;
pub use departures::Departures;
pub use listing::RegisteredHost;
pub use local::LocalRevision;
pub(crate) use mark::unmark;
pub use new_hosts::NewHosts;
pub use plan::Plan;
pub use review::{PrivateFiles, Review, Warning};
pub use rollback::{Rollback, RollbackError};
pub use setup::{amend, disable, enable, is_enabled, read, refresh_hosts};
pub use stopped::StoppedChange;
pub use targets::{RolloutState, StopCause, Targets, UnfinishedRollout};
pub use update::Staging;
pub use view::{Listing, LookupError, Resolved, RevisionView};

/// The file in the history that has the tree of a preview.
const CANDIDATE: &str = "candidate";
/// The file in the records that has the targets of a preview.
const PREVIEW: &str = "preview";
/// The file in the records that has the private directories while staging is disabled.
const PRIVATE: &str = "private-directories";
/// The file in the records that has the listed and the removed hosts while staging is disabled, with their claims to the private
/// directories.
const KNOWN_HOSTS: &str = "known-hosts";

/// Why revisions cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum StagingError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot freeze the working tree: {0}")]
    Freeze(#[source] io::Error),
    #[error("cannot update the master's records: {0}")]
    Write(#[from] io::Error),
    /// The new targets are served, but may not survive a power cut.
    #[error("cannot sync the master's records: {0}")]
    Unsynced(#[source] io::Error),
    #[error("{0} in the working tree is a symbolic link, and staging cannot freeze its target")]
    Link(&'static str),
    #[error("the working tree has no inputs/cfagent.conf")]
    NoPolicy,
    #[error("the revision for this run is no longer available to this host")]
    Withdrawn,
    /// The records are gated. The text is fit for clients.
    #[error(
        "the master serves no files until all nodes of its cluster run dsau {}",
        Release::ours()
    )]
    Gated,
    #[error("{0}")]
    Privacy(review::AudienceRefusal),
    #[error(transparent)]
    Conflict(Conflict),
    #[error("{0}")]
    Members(String),
    /// The secret at `path` cannot be served. `hosts` are those that would get it.
    #[error("{path}: {cause}")]
    Secret {
        path: BString,
        cause: String,
        hosts: Vec<String>,
    },
    #[error(transparent)]
    Hosts(#[from] dsau_base::text::FileError),
}
