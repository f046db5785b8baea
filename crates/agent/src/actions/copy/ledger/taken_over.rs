//! The plain downloads that have become built releases. Their directories have moved aside, so their paths in the ledger lead through the
//! link to other files.

use std::path::{Path, PathBuf};

use crate::Run;
use crate::records::releases::{ReleaseRecords, current_id, path_of};
use crate::releases::releases_dir;

/// Each link, with the directory that was in its place.
pub(super) struct TakenOver(Vec<(PathBuf, Option<PathBuf>)>);

impl TakenOver {
    pub fn read(run: &Run<'_>) -> TakenOver {
        let mut links = Vec::new();
        for (link, application) in ReleaseRecords::read(&run.query.paths.state()).by_link() {
            if current_id(&link).is_some() {
                let original = application
                    .originals
                    .iter()
                    .map(|key| path_of(key))
                    .rfind(|path| path.starts_with(releases_dir(&link)) && path.exists());
                links.push((link, original));
            }
        }
        TakenOver(links)
    }

    pub fn covers(&self, path: &Path) -> bool {
        self.0.iter().any(|(link, _)| path.starts_with(link))
    }

    /// Where the file is now that a copy has installed at `path`.
    pub fn original_of(&self, path: &Path) -> Option<PathBuf> {
        self.0
            .iter()
            .find_map(|(link, original)| Some(original.as_ref()?.join(path.strip_prefix(link).ok()?)))
    }
}
