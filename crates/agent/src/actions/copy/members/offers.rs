//! Takes the downloads that have a rule in `releases:` out of a copy, with the golden files that join them, and keeps them for that rule.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice};

use super::below;
use crate::actions::copy::listing::Listing;
use crate::actions::copy::source::templates::Rendered;
use crate::records::releases::{Application, current_id, id_of_target};
use crate::releases::{Spec, choice, releases_dir};
use crate::run::releases::{Offer, OfferedPart, is_superseded};
use crate::services::Intent;
use crate::{BytesPath, Job, Outcome, Run};
use dsau_transfer::fsx::{Entry, Kind, Manifest, Source, SourceError};

/// The class directories of a copy, the most specific one first.
pub struct Listed<'l, 's> {
    pub job: &'l Job,
    pub to: &'l Path,
    pub roots: &'l [PathBuf],
    pub listings: &'l mut [Result<Listing, SourceError>],
    pub rendered: &'l Rendered<'s>,
    /// Two classes tie for some file.
    pub has_ties: bool,
}

impl Listed<'_, '_> {
    /// `tops` are the paths of all downloads. Returns the paths that the copy must leave alone, with all below them.
    pub fn withhold(mut self, run: &mut Run<'_>, tops: &[BString]) -> io::Result<Vec<BString>> {
        let jobs = run.query.release_jobs();
        let mut withheld: Vec<BString> = Vec::new();
        for job in &jobs {
            let link: PathBuf = job.path().components().collect();
            let Ok(top) = link.strip_prefix(self.to) else { continue };
            let top = top.as_os_str().as_bytes().as_bstr();
            if !run.query.could_hold(&job.rule.class) || top.is_empty() || withheld.iter().any(|other| other == top) {
                continue;
            }

            if let Some(offer) = self.offer(top, tops)? {
                announce(run, job, &offer);
                run.effects.state.releases.offers.insert(link.clone(), offer);
            }
            withheld.push(top.into());
        }

        // Members must not be written through the link into a release, nor take the place of the link and its shared paths.
        for top in tops {
            let link = self.to.join(top.as_path());
            let node = run.effects.files.node(&link).ok().flatten();
            if withheld.contains(top)
                || node
                    .and_then(|node| id_of_target(&link, node.target.as_path()))
                    .is_none()
            {
                continue;
            }
            if jobs.iter().all(|job| job.path() != link) {
                run.effects.report.error(format_args!(
                    "Cannot install {}: it is a built release, and its rule in releases: is gone; restore the rule, or remove the link",
                    link.display()
                ));
                run.record(self.job, Outcome::Failed);
            }
            withheld.push(top.clone());
        }

        if !withheld.is_empty() {
            for listing in self.listings.iter_mut().flatten() {
                listing
                    .entries
                    .retain(|entry| withheld.iter().all(|top| below(top, entry.path).is_none()));
            }
        }
        run.effects.state.releases.is_listed |= self.listings.iter().all(Result::is_ok);
        Ok(withheld)
    }

    /// `None` if there is no download at `top`.
    fn offer(&mut self, top: &BStr, tops: &[BString]) -> io::Result<Option<Result<Rc<Offer>, &'static str>>> {
        let is_unread =
            |path: &BString| below(top, path.as_bstr()).is_some() || path.is_empty() || below(path, top).is_some();
        let is_incomplete = self.has_ties
            || self.listings.iter().any(|listing| {
                listing
                    .as_ref()
                    .map_or(true, |listing| listing.unread.iter().any(is_unread))
            });
        if is_incomplete {
            return Ok(Some(Err("the copy could not list all of its files")));
        }
        if !tops.iter().any(|other| other == top) {
            return Ok(None);
        }

        let mut parts = Vec::new();
        let mut hasher = blake3::Hasher::new();
        let mut download_top: Option<Entry> = None;
        for (root, listing) in self.roots.iter().zip(self.listings.iter().flatten()) {
            let mut part = OfferedPart {
                from: root.join(top.as_path()),
                members: Manifest::default(),
                golden: Manifest::default(),
            };
            for entry in listing.entries.iter() {
                let Some(path) = below(top, entry.path) else { continue };
                let entry = Entry { path, ..entry };
                let is_member = entry.download_depth().is_some();
                if path.is_empty() && entry.kind != Kind::Dir {
                    return Ok(Some(Err("it is a single file; take = \".\" unpacks an archive")));
                }
                if path.is_empty() && is_member {
                    download_top.get_or_insert_with(|| entry.to_entry());
                }

                if is_member || entry.kind == Kind::Dir {
                    part.members.push(entry)?;
                }
                if path.is_empty() {
                    // Without the mark of a download, the changes of golden files are reported one by one.
                    part.golden.push(Entry { inode: (0, 0), ..entry })?;
                } else if !is_member {
                    part.golden.push(entry)?;
                } else if entry.kind != Kind::Dir {
                    hasher.update(path).update(b"\0").update(entry.target).update(b"\0");
                    hasher
                        .update(&entry.mode.to_be_bytes())
                        .update(&entry.digest.unwrap_or_default());
                }
            }
            if !part.members.is_empty() {
                parts.push(part);
            }
        }

        // The master puts these times on the top of a download: when its release last came to this path, and when it was superseded.
        let Some(top) = download_top else { return Ok(None) };
        Ok(Some(Ok(Rc::new(Offer {
            copy: self.job.clone(),
            rendered: self
                .rendered
                .contents_below(&Vec::from_iter(parts.iter().map(|part| part.from.as_path()))),
            parts,
            digest: hasher.finalize(),
            pushed: i64::try_from(top.mtime).unwrap_or_default(),
            is_superseded: self
                .rendered
                .revision()
                .is_some_and(|revision| is_superseded(&top, revision)),
        }))))
    }
}

/// Tells the services which release this run wants. If they have rejected that one, their other rejected changes stay held with it.
/// Otherwise those changes are made before the build, which may need them.
fn announce(run: &mut Run<'_>, job: &Job, offer: &Result<Rc<Offer>, &'static str>) {
    let Ok(offer) = offer else { return };
    let Ok(spec) = Spec::of(&run.query, job, offer) else {
        return;
    };
    let state = run.query.paths.state();
    let application = Application::read(&state, &spec.link);
    let generation = crate::trial::reachable(&state).pop();
    if let Some(id) = choice::expected(&application, &spec, current_id(&spec.link).as_deref(), generation) {
        let dir = releases_dir(&spec.link).join(id);
        run.effects
            .is_held(&spec.link, Intent::Link(dir.as_os_str().as_bytes().as_bstr()));
    }
}
