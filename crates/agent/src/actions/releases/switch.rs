//! The switch to the wanted release.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;

use bstr::{BString, ByteSlice};

use super::deployment::Deployment;
use super::present::Present;
use crate::Run;
use crate::changes::{At, Operation, Owner};
use crate::releases::directories::cannot;
use crate::releases::{Spec, releases_dir};
use crate::run::FileChange;
use dsau_base::sys::clock;
use dsau_transfer::fsx::Place;
use dsau_transfer::state::key_of;

/// The name among the releases of a directory that was in the place of the link.
const ORIGINAL: &str = "original";

/// A path among the releases that is free for the directory in the place of the link.
pub(super) fn original_path(spec: &Spec) -> PathBuf {
    let mut path = releases_dir(&spec.link).join(ORIGINAL);
    for number in 2.. {
        if path.symlink_metadata().is_err() {
            break;
        }
        path.set_file_name(format!("{ORIGINAL}.{number}"));
    }
    path
}

/// Puts the link in the place of anything but a directory, with one rename. That drains the services that it interrupts.
pub(super) fn link(run: &mut Run<'_>, spec: &Spec, place: &Place) -> io::Result<()> {
    let dir = spec.dir();
    let operation = Operation::Link {
        at: At::of(place),
        target: dir.as_os_str().as_bytes().as_bstr(),
        owner: Owner::default(),
    };
    let what = format!("{} to release {}", spec.link.display(), spec.id);
    run.effects
        .change(FileChange::step(operation).saying(format!("Switching {what}"), format!("switch {what}")))?;
    run.define_changed(&spec.link);
    Ok(())
}

impl Deployment<'_, '_> {
    pub fn switch(&mut self, present: &Present) -> io::Result<()> {
        let spec = self.spec;
        let place = Place::of(&spec.link)?;
        self.note_reachable(&Present::Wanted)?;
        self.progress.has_changed = true;
        if *present == Present::Directory {
            self.replace_directory(&place)?;
        } else {
            if present.id(spec).is_none()
                && let Some(original) = present.directory(spec)
            {
                self.note_original(&original)?;
            }
            link(self.run, spec, &place).map_err(cannot("switch", &spec.link))?;
        }

        // After an error, a rejection of this build would go unnoticed. That is no reason to keep the services from loading it.
        let now = clock::milliseconds();
        let _ = self.update(|application| {
            for (id, release) in &mut application.releases {
                if *id == spec.id {
                    release.is_unproved = true;
                    if release.switched == 0 && release.settings.is_some() {
                        release.served_from = now;
                    }
                    release.switched = now / 1000;
                } else if present.id(spec).as_ref() == Some(id) {
                    release.is_unproved = false;
                    release.served_until = now;
                }
            }
            application.note_current(&spec.id, now);
        });
        Ok(())
    }

    fn note_original(&self, path: &std::path::Path) -> io::Result<()> {
        self.update(|application| _ = application.originals.insert(key_of(path.as_os_str().as_bytes())))
    }

    /// Moves the directory among the releases, from where a revert brings it back.
    fn replace_directory(&mut self, place: &Place) -> io::Result<()> {
        let path = original_path(self.spec);
        self.note_original(&path)?;
        let aside = Place {
            dir: Arc::new(self.progress.releases.try_clone()?),
            name: BString::from(path.file_name().unwrap_or_default().as_bytes()),
            path,
        };
        let old = place.dir.meta(place.name())?;
        let rename = Operation::Rename {
            at: At::of(place),
            to: &aside,
            old: &old,
            mode: old.mode(),
        };
        self.run
            .effects
            .change(FileChange::step(rename))
            .map_err(cannot("move", &place.path))?;

        link(self.run, self.spec, place).map_err(|error| {
            // The host must not be left without the application.
            let _ = aside.dir.rename(aside.name(), &place.dir, place.name());
            cannot("switch", &place.path)(error)
        })
    }
}
