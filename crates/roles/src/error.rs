//! Why a command fails or is refused. The caller adds the name of the role.

use std::io;
use std::path::{Path, PathBuf};

use bstr::BString;

use crate::tree::{Change, MAX_ROLE};
use dsau_download::DownloadError;
use dsau_policy::PolicyError;

#[derive(Debug, thiserror::Error)]
pub enum RoleError {
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("the name of a role must consist of letters, digits and underscores")]
    InvalidName,
    #[error("{}:{line}: invalid record", path.display())]
    InvalidRecord { path: PathBuf, line: usize },
    /// `role.toml` or a file of defaults has a mistake.
    #[error(transparent)]
    Invalid(Box<PolicyError>),

    #[error("the site has no such role")]
    NotInSite,
    #[error("the library has no such role")]
    NotInLibrary,
    #[error("{} already exists", .0.display())]
    Exists(PathBuf),
    #[error("it is the site's own role, and has no source")]
    Own,
    #[error("it is a renamed copy of {0}, whose files use that name")]
    Renamed(String),
    #[error("{} is a symbolic link", .0.display())]
    Link(PathBuf),
    #[error("it is a submodule or has another repository in it")]
    Submodule,

    #[error("{message}")]
    Address { message: String, hint: Option<String> },
    #[error(transparent)]
    Fetch(#[from] DownloadError),
    /// `found` has the directories of the repository that are roles.
    #[error("the repository has no such role in '{directory}'")]
    NotInRepository { directory: String, found: Vec<String> },
    #[error("{path:?} {why}")]
    Unusable { path: BString, why: &'static str },
    #[error("the role is larger than {} MiB", MAX_ROLE >> 20)]
    TooLarge,
    #[error("it comes from the library, which has no refs and no address")]
    NotFromGit,

    #[error("the copy has local edits")]
    Edited(Vec<(Change, BString)>),
    #[error("these local edits cannot be merged with the update")]
    Conflict(Vec<(Change, BString)>),
    #[error("the copy has version {copy}, and its source has the older version {upstream}")]
    Older { copy: String, upstream: String },
    #[error("the copy has commit {copy}, which is not in the history of {upstream}")]
    NotDescendant { copy: String, upstream: String },
    #[error("the copy was edited during the update")]
    ChangedMeanwhile,
    #[error("the new version is in place, but {} cannot be synced: {source}", path.display())]
    Unsynced { path: PathBuf, source: io::Error },
}

impl RoleError {
    /// For `map_err`. `action` completes "cannot ... PATH".
    pub(crate) fn io(action: &'static str, path: &Path) -> impl Fn(io::Error) -> RoleError {
        move |source| RoleError::Io {
            action,
            path: path.into(),
            source,
        }
    }
}

impl From<PolicyError> for RoleError {
    fn from(error: PolicyError) -> Self {
        RoleError::Invalid(Box::new(error))
    }
}
