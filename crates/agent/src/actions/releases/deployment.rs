//! What the steps of one promise share, and the steps that keep the shared paths and the golden files of a release.

use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice, ByteVec};

use super::file_rules;
use super::goal::Goal;
use super::present::Present;
use crate::actions::copy::release_files;
use crate::actions::files::Missing;
use crate::changes::{At, Operation};
use crate::records::releases::{Application, Release, Skipped};
use crate::releases::adoption::{self, Source};
use crate::releases::directories::cannot;
use crate::releases::{Account, Spec, drift, releases_dir, shared};
use crate::reporting::event::ChangeKind;
use crate::run::FileChange;
use crate::run::releases::Offer;
use crate::{BytesPath, Level, Run};
use dsau_base::sys::lock;
use dsau_transfer::fsx::Dir;
use dsau_transfer::state::key_of;

/// A promise between its steps.
pub(super) struct Progress {
    pub goal: Goal,
    pub account: Account,
    /// The directory that has the releases.
    pub releases: Dir,
    pub _lock: File,
    pub has_changed: bool,
    /// A build or a migration has run since the master was last asked.
    pub has_waited: bool,
    pub skipped: Option<Skipped>,
}

/// A promise during a step.
pub(super) struct Deployment<'d, 'r> {
    pub run: &'d mut Run<'r>,
    pub progress: &'d mut Progress,
    /// These are of the goal, and can be held while that changes.
    pub spec: &'d Spec,
    pub offer: &'d Offer,
    pub state: PathBuf,
}

impl Progress {
    /// Takes one step.
    pub fn step<T>(&mut self, run: &mut Run<'_>, step: impl FnOnce(&mut Deployment<'_, '_>) -> T) -> T {
        let spec = Rc::clone(&self.goal.spec);
        let offer = Rc::clone(&self.goal.offer);
        step(&mut Deployment {
            state: run.query.paths.state(),
            run,
            progress: self,
            spec: &spec,
            offer: &offer,
        })
    }
}

/// Keeps other agents away from the releases until the result is dropped; runs with `-K` do not take the lock of the agent.
pub(super) fn lock(releases: &Dir, timeout: std::time::Duration) -> io::Result<File> {
    let file = releases.open_or_create(".lock".into(), 0o600)?;
    if !lock::exclusive_within(&file, timeout)? {
        return Err(io::Error::new(
            io::ErrorKind::WouldBlock,
            "another cfagent is working on it",
        ));
    }
    Ok(file)
}

impl Deployment<'_, '_> {
    pub fn application(&self) -> Application {
        Application::read(&self.state, &self.spec.link)
    }

    pub fn update(&self, change: impl Fn(&mut Application)) -> io::Result<()> {
        Application::update(&self.state, &self.spec.link, change)
    }

    pub fn update_release(&self, change: impl Fn(&mut Release)) -> io::Result<()> {
        self.update(|application| change(application.releases.entry(self.spec.id.clone()).or_default()))
    }

    pub fn open(&self) -> io::Result<Dir> {
        self.progress
            .releases
            .dir(self.spec.id.as_str().into())
            .map_err(cannot("open", &self.spec.dir()))
    }

    /// Notes that a revert of this run's generation may return to the release that is current now.
    pub fn note_reachable(&self, present: &Present) -> io::Result<()> {
        let (Some(id), Some(generation)) = (present.id(self.spec), crate::trial::reachable(&self.state).pop()) else {
            return Ok(());
        };
        self.update(|application| {
            if let Some(release) = application.releases.get_mut(&id) {
                release.generations.insert(generation);
            }
        })
    }

    /// Records the release as complete, with its members as they are now.
    pub fn note_built(&mut self) -> io::Result<()> {
        let digests = self.run.effects.state.digests();
        let rewritten = drift::differences(&self.open()?, self.offer, &self.application().shared, &digests);
        let Goal { settings, label, .. } = &self.progress.goal;
        self.update_release(|release| {
            if !release.is_built {
                release.settings = Some(settings.all.clone());
                release.inputs.clone_from(&settings.inputs);
                release.rebuild = label.rebuild;
            }
            release.is_built = true;
            release.shared = self.spec.shared.keys().map(|rel| key_of(rel)).collect();
            release.rewritten.clone_from(&rewritten);
        })
    }

    /// Says once that changed settings cause no build.
    pub fn note_settings(&mut self) -> io::Result<()> {
        let link = self.spec.link.display();
        if let Some(text) = self.progress.goal.stale_settings(&self.application()) {
            let effects = &mut self.run.effects;
            effects
                .report
                .say(Level::Silent, format_args!("Release {link}: {text}"));
            effects.changed(link, ChangeKind::Changed, text);
        }

        let now = &self.progress.goal.settings.all;
        self.update_release(|release| {
            let built_with = release.settings.get_or_insert_with(|| now.clone());
            release.lacks_settings = (built_with != now).then(|| now.clone());
        })
    }

    /// Moves the data at the shared paths of the directory in use to the shared directory.
    pub fn adopt_shared(&mut self, present: &Present) -> io::Result<()> {
        let spec = self.spec;
        self.update(|application| application.shared.extend(spec.shared.keys().map(|rel| key_of(rel))))?;
        let Some(real) = present.directory(spec) else {
            return Ok(());
        };
        // Version 0.7 has built a missing release behind the link. If that was interrupted, only members are there.
        let application = self.application();
        let record = present.id(spec).and_then(|id| application.releases.get(&id));
        if record.is_some_and(|release| !release.is_built) {
            return Ok(());
        }

        let dir = Dir::open(&real).map_err(cannot("open", &real))?;
        for rel in spec.shared.keys().map(|rel| rel.as_bstr()) {
            let source = Source {
                dir: &dir,
                real: &real,
                had_link: application.had_link(present.id(spec).as_deref(), rel),
            };
            if !shared::is_linked(spec, &dir, rel) && adoption::adopt(spec, &source, rel, &self.progress.account)? {
                self.report_shared(rel);
            }
        }
        Ok(())
    }

    /// Shares the files that the application has saved over their links in any release. A rollback may have left that release since.
    pub fn adopt_saved(&mut self) -> io::Result<()> {
        let spec = self.spec;
        for (id, release) in self.application().releases {
            let Ok(dir) = self.progress.releases.dir(id.as_str().into()) else {
                continue;
            };
            for rel in spec.shared.keys().map(|rel| rel.as_bstr()) {
                let meta = dir.parent_of(rel).and_then(|(parent, name)| parent.meta(name));
                if release.shared.contains(&key_of(rel)) && meta.is_ok_and(|meta| meta.is_file()) {
                    let source = Source {
                        dir: &dir,
                        real: &releases_dir(&spec.link).join(&id).canonicalize()?,
                        had_link: true,
                    };
                    adoption::adopt(spec, &source, rel, &self.progress.account)?;
                    self.report_shared(rel);
                }
            }
        }
        Ok(())
    }

    /// Makes the links of a complete release again. Data in the place of a link is never removed.
    pub fn repair_shared(&mut self) -> io::Result<()> {
        let spec = self.spec;
        let dir = self.open()?;
        for rel in spec.shared.keys().map(|rel| rel.as_bstr()) {
            if shared::is_linked(spec, &dir, rel) {
                continue;
            }
            let source = Source {
                dir: &dir,
                real: &spec.dir().canonicalize()?,
                had_link: true,
            };
            adoption::adopt(spec, &source, rel, &self.progress.account)?;
            if !shared::is_linked(spec, &dir, rel) {
                shared::link(spec, &dir, rel, &self.progress.account)?;
            }
            self.report(
                &spec.link.join(rel.as_path()),
                "is linked to the shared directory again",
            );
        }
        Ok(())
    }

    pub fn apply_file_rules(&mut self, missing: Missing) -> io::Result<()> {
        let repairs_before = self.run.effects.activity.repairs;
        file_rules::apply(self.run, self.spec, &self.spec.dir(), missing)?;
        self.progress.has_changed |= self.run.effects.activity.repairs != repairs_before;
        Ok(())
    }

    fn report_shared(&mut self, rel: &BStr) {
        let spec = self.spec;
        let detail = format!("is shared from {}", spec.shared_dir().join(rel.as_path()).display());
        self.report(&spec.link.join(rel.as_path()), &detail);
    }

    fn report(&mut self, path: &Path, detail: &str) {
        self.run
            .effects
            .report
            .inform(format_args!("{} {detail}", path.display()));
        self.run.effects.changed(path.display(), ChangeKind::Linked, detail);
        self.progress.has_changed = true;
    }

    /// Installs the golden files that join the download, and removes those that the site no longer has.
    pub fn update_golden(&mut self, present: &Present) -> io::Result<()> {
        let golden = release_files::golden_paths(self.offer);
        let before = self
            .application()
            .releases
            .remove(&self.spec.id)
            .unwrap_or_default()
            .golden;
        self.update_release(|release| release.golden.extend(golden.iter().cloned()))?;

        let repairs_before = self.run.effects.activity.repairs;
        release_files::install_golden(self.run, self.offer, &self.spec.link, &self.spec.dir())?;
        let mut has_changed = self.run.effects.activity.repairs != repairs_before;

        let mut remaining = golden.clone();
        for key in before.difference(&golden) {
            match remove_golden(self.run, &self.open()?, &self.spec.dir(), key)? {
                // The path stays in the record until a later run finds it gone, because a revert may bring the file back.
                Some(is_removed) => {
                    has_changed |= is_removed;
                    remaining.insert(key.clone());
                }
                None if self.run.effects.state.services.may_revert(&self.spec.dir().join(key)) => {
                    _ = remaining.insert(key.clone())
                }
                None => {}
            }
        }
        self.update_release(|release| release.golden.clone_from(&remaining))?;

        self.progress.has_changed |= has_changed;
        if has_changed && *present == Present::Wanted {
            self.run.define_changed(&self.spec.link);
        }
        Ok(())
    }
}

/// Removes a golden file from the release that is open as `release`. `None` if there is no such file, and false if a service holds its
/// removal back.
pub(super) fn remove_golden(run: &mut Run<'_>, release: &Dir, top: &Path, key: &str) -> io::Result<Option<bool>> {
    let rel = BString::from(Vec::unescape_bytes(key));
    let Ok((dir, name)) = release.parent_of(rel.as_bstr()) else {
        return Ok(None);
    };
    if dir.look(name)?.is_none_or(|meta| meta.is_dir()) {
        return Ok(None);
    }
    let path = &top.join(rel.as_path());
    let what = format!(
        "{}: it is no longer on the master",
        path.as_os_str().as_bytes().as_bstr()
    );
    let removal = FileChange::new(Operation::unlink(At { dir: &dir, name, path }));
    run.effects
        .change(removal.saying(format!("Removing {what}"), format!("remove {what}")))
        .map(Some)
}
