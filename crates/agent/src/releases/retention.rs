//! Removes old releases. The directory that was there before the first one is not among the recorded releases, and so never goes.

use std::cmp::Reverse;
use std::io;
use std::path::{Path, PathBuf};

use super::directories::{self, cannot};
use super::{releases_dir, usage};
use crate::records::releases::{Application, Release, current_id};
use crate::revisions::trial;
use dsau_transfer::fsx::Dir;

/// The number of earlier releases that a host keeps at least, while it has room.
const KEPT: usize = 4;

/// The releases of one rule. The caller holds their lock.
pub struct OldReleases<'a> {
    pub state: &'a Path,
    pub link: &'a Path,
    pub dir: &'a Dir,
}

impl OldReleases<'_> {
    /// All but the current one. Those that could serve again come first, the latest first.
    fn list(&self, application: &Application) -> Vec<(String, Release)> {
        let current = current_id(self.link);
        let mut all = Vec::from_iter(application.releases.clone());
        all.retain(|(id, _)| Some(id) != current.as_ref());
        all.sort_by_key(|(_, release)| {
            Reverse((
                can_serve(release),
                release.switched,
                release.generations.last().copied(),
            ))
        });
        all
    }

    /// Removes the releases beyond the number that is kept, unless a rollback can reach them. Returns their directories.
    pub fn prune(&self) -> io::Result<Vec<PathBuf>> {
        let reachable = trial::reachable(self.state);
        Application::update(self.state, self.link, |application| {
            for release in application.releases.values_mut() {
                release.generations.retain(|generation| reachable.contains(generation));
            }
        })?;

        let application = Application::read(self.state, self.link);
        let ids: Vec<_> = self
            .list(&application)
            .into_iter()
            .enumerate()
            .filter(|(rank, (_, release))| !can_serve(release) || (*rank >= KEPT && release.generations.is_empty()))
            .map(|(_, (id, _))| id)
            .filter(|id| !usage::is_in_use(self.link, &application, id))
            .collect();
        self.remove(&ids)
    }

    /// For a full disk: removes the older half of the releases that the present revision does not need for its way back. Returns their
    /// directories.
    pub fn make_room(&self) -> io::Result<Vec<PathBuf>> {
        let application = Application::read(self.state, self.link);
        let generation = trial::reachable(self.state).pop();
        let is_way_back = |release: &Release| {
            can_serve(release) && generation.is_some_and(|slot| release.generations.contains(&slot))
        };
        let ids: Vec<_> = self
            .list(&application)
            .into_iter()
            .filter(|(id, release)| !is_way_back(release) && releases_dir(self.link).join(id).exists())
            .map(|(id, _)| id)
            .filter(|id| !usage::is_in_use(self.link, &application, id))
            .collect();
        self.remove(&ids[ids.len() / 2..])
    }

    fn remove(&self, ids: &[String]) -> io::Result<Vec<PathBuf>> {
        let mut removed = Vec::new();
        for id in ids {
            // A release that is half removed must not count as built.
            Application::update(self.state, self.link, |application| {
                _ = application.releases.insert(id.clone(), Release::default())
            })?;
            let path = releases_dir(self.link).join(id);
            let exists = path.exists();
            directories::remove(self.dir, id.as_str().into()).map_err(cannot("remove", &path))?;
            Application::update(self.state, self.link, |application| _ = application.releases.remove(id))?;
            if exists {
                removed.push(path);
            }
        }
        Ok(removed)
    }
}

/// Whether a release that is not current is complete, and was not rejected.
fn can_serve(release: &Release) -> bool {
    release.is_built && !release.is_unproved
}
