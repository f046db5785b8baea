//! Fills a new directory with the members, and runs the build there. After a failure, the directory is gone. If the disk is full, old
//! releases give way, and the build begins again.

use std::io;
use std::time::Instant;

use bstr::ByteSlice;

use super::deployment::{Deployment, Progress};
use super::present::Present;
use super::{ReleaseError, recall};
use crate::Level;
use crate::actions::copy::release_files;
use crate::actions::files::Missing;
use crate::actions::services;
use crate::releases::command::{Commands, Step};
use crate::releases::directories::{self, cannot};
use crate::releases::retention::OldReleases;
use crate::releases::shared;
use crate::reporting::event::ChangeKind;
use dsau_transfer::fsx::{Dir, Meta, make_dir};

/// If a build fails and leaves less room than this, the disk is taken for the cause.
const MIN_FREE_BYTES: u64 = 1 << 20;

impl Deployment<'_, '_> {
    pub fn build(&mut self, present: &Present) -> Result<(), ReleaseError> {
        let spec = self.spec;
        if present.directory(spec).is_some() {
            services::undrain_ready(self.run);
        }
        let link = spec.link.display();
        self.run
            .effects
            .report
            .inform(format_args!("Building release {} of {link}", spec.id));
        let began = Instant::now();

        while let Err(error) = self.try_build(present) {
            let is_full = error.is_full_disk() || self.is_disk_full();
            // It may have filled the disk that the running release needs. What remains is removed before the next attempt.
            let _ = directories::remove(&self.progress.releases, spec.id.as_str().into());
            if !is_full || matches!(error, ReleaseError::Recalled(_)) || !self.make_room() {
                return Err(error);
            }
        }
        self.note_built()?;

        let seconds = began.elapsed().as_secs();
        self.run
            .effects
            .report
            .inform(format_args!("Built release {} of {link} in {seconds} s", spec.id));
        self.run
            .effects
            .changed(link, ChangeKind::Built, format_args!("release {}", spec.id));
        self.progress.has_changed = true;
        self.progress.has_waited = true;
        Ok(())
    }

    fn is_disk_full(&self) -> bool {
        let space = nix::sys::statvfs::fstatvfs(&self.progress.releases);
        space.is_ok_and(|space| {
            let has_no_inodes = space.files() > 0 && space.files_available() == 0;
            space.blocks_available() * space.fragment_size() < MIN_FREE_BYTES || has_no_inodes
        })
    }

    /// Returns whether old releases were removed.
    fn make_room(&mut self) -> bool {
        let old = OldReleases {
            state: &self.state,
            link: &self.spec.link,
            dir: &self.progress.releases,
        };
        // If this fails, the error to report is still that of the build.
        let removed = old.make_room().unwrap_or_default();
        for dir in &removed {
            let effects = &mut self.run.effects;
            let text = format!("Removed the old release {}, because the disk is full", dir.display());
            effects.report.say(Level::Silent, text);
            effects.changed(dir.display(), ChangeKind::Removed, "because the disk is full");
        }
        !removed.is_empty()
    }

    /// The directories that may have unchanged members: the one in use, and the release before it.
    fn earlier_directories(&self, present: &Present) -> Vec<Dir> {
        let current = present.id(self.spec);
        let releases = self.application().releases;
        let previous = releases
            .iter()
            .filter(|(id, release)| release.is_built && Some(*id) != current.as_ref())
            .max_by_key(|(_, release)| release.switched)
            .map(|(id, _)| self.progress.releases.dir(id.as_str().into()));
        let in_use = present.directory(self.spec).map(|path| Dir::open(&path));
        in_use.into_iter().chain(previous).flatten().collect()
    }

    /// Runs the commands of the build for as long as the master wants the release.
    fn run_build(&mut self) -> Result<(), ReleaseError> {
        let Progress { goal, account, .. } = &mut *self.progress;
        let commit = goal.label.commit.clone();
        let commands = Commands {
            state: &self.state,
            spec: self.spec,
            account,
            commit: commit.as_deref(),
        };
        let mut wanted = Ok(());
        let result = commands.run(Step::Build, &mut || {
            wanted = recall::during_build(self.run, goal);
            wanted.is_ok()
        });
        wanted?;
        result?.map_err(|failed| ReleaseError::Command(Step::Build, failed))
    }

    fn try_build(&mut self, present: &Present) -> Result<(), ReleaseError> {
        let spec = self.spec;
        self.update_release(|release| *release = Default::default())?;
        let name = spec.id.as_str().into();
        directories::remove(&self.progress.releases, name).map_err(cannot("remove", &spec.dir()))?;
        // Until it is filled, only the agent can enter the directory.
        make_dir(&self.progress.releases, name, 0o700).map_err(cannot("make", &spec.dir()))?;
        let dir = self.open()?;
        let earlier = self.earlier_directories(present);
        release_files::unpack(self.run, self.offer, &dir, &earlier, &self.progress.account)?;

        // Members that become shared are never installed again, so they must outlast a power cut.
        if !spec.shared.is_empty() {
            dir.sync_file_system()?;
        }
        for rel in spec.shared.keys() {
            shared::link(spec, &dir, rel.as_bstr(), &self.progress.account)?;
        }
        let tops = self.offer.parts.iter().filter_map(|part| part.members.get(0));
        dir.chmod_self(tops.fold(0o755, |mode, top| mode & top.mode))?;
        self.progress.account.give(&dir.as_object()?)?;
        if let Some(in_use) = present.directory(spec) {
            directories::close_like(&dir, &Meta::following(&in_use)?, None)?;
        }
        self.update_golden(present)?;
        self.apply_file_rules(Missing::IsExpected)?;

        self.run_build()?;
        if let Some(rel) = spec
            .shared
            .keys()
            .find(|rel| !shared::is_linked(spec, &dir, rel.as_bstr()))
        {
            return Err(io::Error::other(format!("the build has replaced the link for the shared path {rel}")).into());
        }
        Ok(dir.sync_file_system()?)
    }
}
