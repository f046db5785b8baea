//! The mark is an empty file beside the keys which says that staging is on. It tells lost records from disabled staging. A master that has
//! lost its records serves nothing, because its working tree has drafts and the private files of all hosts.

use std::fs;
use std::io;

use super::{KNOWN_HOSTS, StagingError};
use crate::Master;
use crate::records::TARGETS;
use dsau_base::sys;

/// Notes that staging is on. Does nothing on a master without keys, which serves nobody.
pub(super) fn mark(master: &Master) -> io::Result<()> {
    let file = master.staging_mark();
    if file.exists() || !file.parent().is_some_and(|keys| keys.is_dir()) {
        return Ok(());
    }
    sys::replace(&file, b"", 0o600)
}

pub(crate) fn unmark(master: &Master) -> io::Result<()> {
    match fs::remove_file(master.staging_mark()) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// For a master whose targets were not found: fails if they are lost, which is so if the mark says that staging is on.
///
/// [`KNOWN_HOSTS`] is written before the targets are removed, so it shows that staging is off even if a kill has left the mark.
pub(super) fn check_disabled(master: &Master) -> Result<(), StagingError> {
    if !master.staging_mark().exists() || master.records().join(KNOWN_HOSTS).exists() {
        return Ok(());
    }
    Err(StagingError::Read {
        path: master.records().join(TARGETS),
        source: io::Error::new(io::ErrorKind::InvalidData, "staging is on, but its records are missing"),
    })
}

#[cfg(test)]
mod tests {
    use crate::staging::{self, Catalog, Client};
    use crate::testing::Site;

    #[test]
    fn lost_records_serve_nothing() {
        let site = Site::new();
        std::fs::create_dir_all(site.master.paths().ppkeys()).unwrap();
        let served = || Catalog::new(site.master.paths()).assign(Client::Unknown);
        staging::enable(&site.master).unwrap();
        std::fs::remove_dir_all(site.master.records()).unwrap();
        assert!(served().is_err() && staging::is_enabled(&site.master));
        staging::enable(&site.master).unwrap();
        assert!(served().unwrap().is_some());
        staging::disable(&site.master).unwrap();
        std::fs::remove_dir_all(site.master.records()).unwrap();
        assert!(served().unwrap().is_none());
    }
}
