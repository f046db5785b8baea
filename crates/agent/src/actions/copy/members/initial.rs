//! The *initial members* of a download: the files that its key `initial` names, such as a first database. Each is installed once, and then
//! belongs to the application. Neither the ledger nor a journal has them, so no later version and no revert replaces or removes one.
//!
//! This has two steps around the ordinary copy. [`Initial::take`] removes them from the listings, so that the copy does not see them.
//! [`Initial::install`] follows the copy, which has made their directories. A download with a rule in `releases:` does not come here.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::BString;

use super::unpack::Target;
use crate::actions::copy::downloads::top_of;
use crate::actions::copy::listing::Listing;
use crate::changes::Owner;
use crate::records::members::MemberRecords;
use crate::reporting::event::ChangeKind;
use crate::run::Planned;
use crate::{BytesPath, Job, Outcome, Run};
use dsau_transfer::fsx::{Dir, Entry, Kind, Source, SourceError, Sync};
use dsau_transfer::state::key_of;

/// The initial members of one download.
struct Download {
    /// Its directory at the source, and on this host.
    from: PathBuf,
    to: PathBuf,
    /// `to` was missing before the copy. The application is then installed anew, also with the members that the host once had.
    is_fresh: bool,
    /// Their paths are below the directory of the download.
    members: Vec<Entry>,
}

#[derive(Default)]
pub struct Initial(Vec<Download>);

impl Initial {
    /// Takes the initial members out of the listings of the class directories `roots`, which are copied to `to`.
    pub fn take(run: &Run<'_>, roots: &[PathBuf], listings: &mut [Result<Listing, SourceError>], to: &Path) -> Initial {
        let mut initial = Initial::default();
        for (root, listing) in roots.iter().zip(listings) {
            let Ok(listing) = listing else { continue };
            listing.entries.retain(|entry| match top_of(&entry) {
                Some(top) if entry.is_initial() => {
                    let path = BString::from(&entry.path[top.len() + 1..]);
                    initial.add(
                        run,
                        root.join(top.as_path()),
                        to.join(top.as_path()),
                        Entry {
                            path,
                            ..entry.to_entry()
                        },
                    );
                    false
                }
                _ => true,
            });
        }
        initial
    }

    /// The members of one download follow each other in a listing.
    fn add(&mut self, run: &Run<'_>, from: PathBuf, to: PathBuf, member: Entry) {
        match self.0.last_mut() {
            Some(download) if download.from == from => download.members.push(member),
            _ => self.0.push(Download {
                is_fresh: !matches!(run.effects.files.node(&to), Ok(Some(_))),
                from,
                to,
                members: vec![member],
            }),
        }
    }

    /// Installs the members that this host has never had, and records that it has had them.
    pub fn install(self, run: &mut Run<'_>, job: &Job, source: &mut dyn Source) -> Result<(), SourceError> {
        for download in self.0 {
            let had = MemberRecords::read(&run.query.paths.state()).initial;
            let mut new = Vec::new();
            for member in &download.members {
                // An earlier version may have had it as an ordinary member.
                run.effects.ledger.set(&download.path_of(member), None)?;
                if download.is_fresh || !had.contains(&download.key_of(member)) {
                    new.push(member);
                }
            }

            // If a service has rejected this version of the download, the copy has held it back, and has not made the directories.
            let to = &download.to;
            if new.is_empty() || run.effects.awaits_held(to) || run.effects.state.services.has_held_below(to) {
                continue;
            }

            let missing = download.missing(&run.effects.files, &new);
            if !missing.is_empty() {
                download.unpack(run, source, &missing)?;
                run.record(job, Outcome::Repaired);
            }
            if let Some(store) = run.effects.state.writable_store() {
                MemberRecords::update(store, |records| {
                    records.initial.extend(new.iter().map(|member| download.key_of(member)))
                })?;
            }
        }
        Ok(())
    }
}

impl Download {
    fn path_of(&self, member: &Entry) -> PathBuf {
        self.to.join(member.path.as_path())
    }

    /// The name of a member in the records.
    fn key_of(&self, member: &Entry) -> String {
        key_of(self.path_of(member).as_os_str().as_bytes())
    }

    /// Those of the members that are not on the disk. One below a directory that the application has removed or has made a link is left
    /// out.
    fn missing(&self, disk: &Planned, members: &[&Entry]) -> Vec<Entry> {
        let mut missing = Vec::new();
        let mut new_dirs = Vec::<PathBuf>::new();
        for member in members {
            let path = self.path_of(member);
            let parent = path.parent().unwrap_or(&path);
            let has_parent = parent == self.to || matches!(disk.node(parent), Ok(Some(node)) if node.meta.is_dir());
            if new_dirs.iter().any(|dir| dir == parent) || (has_parent && matches!(disk.node(&path), Ok(None))) {
                missing.push(Entry::clone(member));
                if member.kind == Kind::Dir {
                    new_dirs.push(path);
                }
            }
        }
        missing
    }

    fn unpack(&self, run: &mut Run<'_>, source: &mut dyn Source, members: &[Entry]) -> Result<(), SourceError> {
        if !run.effects.dry {
            let target = Target {
                top: &Dir::open(&self.to)?,
                owner: Owner::default(),
                sync: Sync::Full,
            };
            target
                .unpack(source, &self.from, members)
                .map_err(|error| match error {
                    SourceError::Io(error) => {
                        io::Error::new(error.kind(), format!("{}: {error}", self.to.display())).into()
                    }
                    other => other,
                })?;
        }

        for member in members {
            let path = self.path_of(member);
            let shown = path.display();
            run.effects.say_change(
                format_args!("Installed the initial member {shown}"),
                format_args!("install the initial member {shown}"),
            );
            run.effects.changed(shown, ChangeKind::Created, "(initial)");
        }
        Ok(())
    }
}
