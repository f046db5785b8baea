//! Why the tree of a push cannot be read.

use std::io;
use std::path::{Path, PathBuf};

use crate::checkout::CheckoutError;

#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("{} has no inputs/cfagent.conf", .0.display())]
    NoPolicy(PathBuf),
    #[error("cannot freeze {}: {}", .0.display(), .1)]
    Freeze(PathBuf, #[source] io::Error),
    #[error(transparent)]
    Checkout(#[from] CheckoutError),
    #[error("cannot read revision {0}: {1}")]
    Revision(u64, #[source] io::Error),
}

/// The canonical path of a directory that has a site.
pub(super) fn site_directory(dir: &Path) -> Result<PathBuf, SourceError> {
    if !dir.join("inputs/cfagent.conf").exists() {
        return Err(SourceError::NoPolicy(dir.into()));
    }
    dir.canonicalize()
        .map_err(|error| SourceError::Freeze(dir.into(), error))
}
