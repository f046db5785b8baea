//! Compares the ledger, which records what copies have installed, with what the class directories of a rule provide. A file that a
//! later revision lacks is removed here. A file of a class that the host has left is only noted, for `actions/former`.

use std::collections::{HashMap, HashSet};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice, ByteVec};

use super::provider::Provider;
use super::taken_over::TakenOver;
use crate::actions::copy::destination::OpenDirs;
use crate::actions::copy::destination::host_links::HostLinks;
use crate::actions::copy::destination::taken_paths::TakenPaths;
use crate::actions::copy::options::CopyOptions;
use crate::actions::copy::source::class_paths;
use crate::actions::removal::{self, Candidate, Cause, Remover};
use crate::records::ledger::Copied;
use crate::run::Planned;
use crate::{BytesPath, Job, Query, Run};
use dsau_policy::canonify;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::role_paths::{ROLES, RolePath};
use dsau_transfer::fsx::{Dir, Place, Select, Source, SourceError};

#[derive(Clone, Copy, PartialEq)]
enum AtSource {
    Present,
    Missing,
    /// For a class directory: the master knows that the host does not have the class.
    Refused,
}

fn look_up(source: &mut dyn Source, path: &Path) -> Result<AtSource, SourceError> {
    match source.manifest(path, &Select::default()) {
        Err(SourceError::Missing) => Ok(AtSource::Missing),
        Err(SourceError::Refused(_)) => Ok(AtSource::Refused),
        Err(error @ SourceError::Unreachable(_)) => Err(error),
        _ => Ok(AtSource::Present),
    }
}

/// Whether the source has neither this path nor a template for it. A path that the server refuses to list may exist.
fn is_missing(source: &mut dyn Source, path: &Path) -> Result<bool, SourceError> {
    let template = BString::from([path.as_os_str().as_bytes(), TEMPLATE_SUFFIX].concat());
    Ok(look_up(source, path)? == AtSource::Missing && look_up(source, template.as_path())? == AtSource::Missing)
}

/// What the source has answered so far.
#[derive(Default)]
struct Answers {
    /// Whether the source has each class directory that was asked for.
    classes: HashMap<BString, AtSource>,
    /// The names in directories of downloads; `None` if one cannot be listed.
    names: HashMap<PathBuf, Option<HashSet<BString>>>,
}

impl Answers {
    /// As [`is_missing`], with one request for each directory: a release may drop thousands of files.
    fn lacks_member(&mut self, source: &mut dyn Source, path: &Path) -> Result<bool, SourceError> {
        let dir = path.parent().unwrap_or(path);
        let name = path.file_name().unwrap_or_default();
        if !self.names.contains_key(dir) {
            let select = Select {
                recurse: 1,
                ..Select::default()
            };
            let names = match source.manifest(dir, &select) {
                Ok(entries) if source.unread().is_empty() => {
                    Some(entries.into_iter().map(|entry| entry.path).collect())
                }
                Err(SourceError::Missing) => Some(HashSet::new()),
                Err(error @ SourceError::Unreachable(_)) => return Err(error),
                _ => None,
            };
            self.names.insert(dir.into(), names);
        }

        Ok(self.names[dir]
            .as_ref()
            .is_some_and(|names| !names.contains(name.as_bytes())))
    }
}

/// What has become of an entry of the ledger that the listing lacks.
enum Fate {
    /// It has moved, as from `lib` to `usr/lib`, and is still the same object here.
    Moved(PathBuf),
    /// The host has left its class.
    Unwanted,
    /// The source still has it, so it stays. The listing may lack it because the rule excludes it.
    Excluded,
    /// The source has lost it. With `is_covered`, a file or link has taken the place of a directory above it.
    Dropped { is_covered: bool },
}

/// The class directories of a rule, listed without errors.
pub struct Listed<'a> {
    pub job: &'a Job,
    pub options: &'a CopyOptions,
    pub provider: &'a Provider,
    pub taken: &'a TakenPaths,
    /// The paths of the downloads below the destination.
    pub downloads: &'a [BString],
    /// The members of downloads that have given way to another class.
    pub replaced: &'a HashSet<BString>,
    /// The paths of built releases. The ledger may have members below them, from a plain download that a rollback returns to.
    pub withheld: &'a [BString],
    pub links: &'a mut HostLinks,
}

impl Listed<'_> {
    /// Removes the files that the ledger has for this rule, and the source has lost. The source is asked about all before any is removed.
    pub fn remove_dropped(mut self, run: &mut Run<'_>, source: &mut dyn Source) -> Result<(), SourceError> {
        let provider = self.provider;
        let ledger = run.effects.ledger.clone();
        let Some(revision) = &provider.revision else {
            return Ok(());
        };

        if provider.is_current || self.options.warn {
            return Ok(());
        }

        let taken_over = TakenOver::read(run);
        let unlisted = removal::select(&ledger, |path, entry| {
            if (entry.is_member || entry.is_dir) && taken_over.covers(path) {
                return false;
            }
            let is_of_refused_role = || {
                run.query
                    .described_roles
                    .is_of_refused(&Vec::unescape_bytes(&entry.from))
            };
            entry.provider == provider.name && self.lacks(path) && !is_of_refused_role()
        })?;
        // With an outdated policy, a file may have moved into a role that this run does not know. So nothing is removed if the master
        // has any roles.
        let may_lack_roles = !run.effects.state.has_current_policy && run.query.site_rules().has_roles;
        if !unlisted.is_empty()
            && may_lack_roles
            && look_up(source, &self.job.path().with_file_name(ROLES))? != AtSource::Missing
        {
            return Ok(());
        }

        let mut answers = Answers::default();
        let fates = unlisted
            .iter()
            .map(|(path, entry)| self.fate(&run.query, source, &mut answers, path, entry))
            .collect::<Result<Vec<_>, _>>()?;
        let mut remover = Remover::default();
        for ((path, mut entry), fate) in unlisted.into_iter().zip(fates) {
            match fate {
                Fate::Moved(new_path) => {
                    let created = entry.created;
                    let mut moved = ledger.get(&new_path)?.unwrap_or(entry);
                    moved.note(created, None);
                    ledger.set(&path, None)?;
                    ledger.set(&new_path, Some(moved))?;
                }
                Fate::Unwanted => {
                    ledger.observed.borrow_mut().of_left_classes.insert(path);
                }
                Fate::Excluded => {}
                Fate::Dropped { is_covered } => {
                    // A member that a new release lacks is removed, even if it existed before the download.
                    // It stays if the whole download is gone.
                    let rel = self.relative(&path).as_path();
                    entry.created |= entry.is_member && self.downloads.iter().any(|top| rel.starts_with(top.as_path()));
                    let place = match taken_over.original_of(&path) {
                        Some(original) => Place::of(&original),
                        None => self.open(&run.effects.files, &path),
                    };
                    let cause = Cause::Dropped { is_covered };
                    remover.remove(run, self.job, &Candidate { path, entry, cause }, place);
                }
            }
        }

        if !self.options.only_prerequisites {
            ledger
                .progress()
                .of(revision)
                .set_settled(&provider.name, !remover.has_pending);
        }
        Ok(())
    }

    fn top(&self) -> &Path {
        self.job.other.as_path()
    }

    fn relative<'p>(&self, path: &'p Path) -> &'p BStr {
        path.trim_prefix(self.top()).as_os_str().as_bytes().as_bstr()
    }

    /// Whether this pass of the rule covers a path of the ledger, but no class directory has provided it.
    fn lacks(&self, path: &Path) -> bool {
        let rel = self.relative(path);
        self.taken.provider(&self.links.resolve(rel)) != Some(rel)
            && self.options.has_turn(self.top(), rel)
            && !self.withheld.iter().any(|top| rel.as_path().starts_with(top.as_path()))
    }

    /// Finds out why the listing lacks a path of the ledger.
    fn fate(
        &mut self,
        query: &Query<'_>,
        source: &mut dyn Source,
        answers: &mut Answers,
        path: &Path,
        entry: &Copied,
    ) -> Result<Fate, SourceError> {
        let rel = self.relative(path);
        self.links.inspect_above(rel)?;
        if let Some(golden) = self.taken.provider(&self.links.resolve(rel)) {
            return Ok(Fate::Moved(self.top().join(golden.as_path())));
        }
        if self.taken.is_covered(rel) {
            return Ok(Fate::Dropped { is_covered: true });
        }

        // `entry.from` is the class directory that provided the file. If the host has left that class, ask what the master says about
        // it.
        let class = BString::from(Vec::unescape_bytes(&entry.from));
        let directory = class_paths::directory(self.job.path(), &class);
        let group = RolePath::of(&class).map_or_else(|| canonify(&class), |path| path.role.into());
        let has_left_class = class != "all" && !query.has(group);
        if has_left_class && !self.links.is_behind_other_link(rel) {
            // Each class directory is looked up only once.
            let found = match answers.classes.get(&class) {
                Some(found) => *found,
                None => look_up(source, &directory)?,
            };
            answers.classes.insert(class, found);
            // The file is unwanted if the master refuses the directory, or no longer has it on a site that removes former files. If the
            // master still serves it, the class is one that it cannot decide, such as a time, and may hold again.
            if found == AtSource::Refused || (found == AtSource::Missing && query.site_rules().removes_former) {
                return Ok(Fate::Unwanted);
            }
        }

        let at_source = directory.join(rel.as_path());
        let is_dropped = if entry.is_member {
            self.replaced.contains(rel) || answers.lacks_member(source, &at_source)?
        } else {
            is_missing(source, &at_source)?
        };
        if is_dropped {
            return Ok(Fate::Dropped { is_covered: false });
        }
        Ok(Fate::Excluded)
    }

    /// Opens the directory of a path. Only the links that the copy follows are followed; an object behind any other link counts as gone.
    fn open(&self, files: &Planned, path: &Path) -> io::Result<Place> {
        let rel = self.relative(path);
        let is_gone_in_dry_run = || !files.is_empty() && !matches!(files.node(path), Ok(Some(_)));
        if self.links.is_behind_other_link(rel) || is_gone_in_dry_run() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let (dir, name) = OpenDirs::following(Dir::open(self.top())?, self.links.followed()).parent_of(rel)?;
        Ok(Place {
            dir,
            name: name.into(),
            path: path.into(),
        })
    }
}
