//! The roles of a site, and their states.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::base::Base;
use crate::directory::Directory;
use crate::error::RoleError;
use crate::git::{NewSource, Repository};
use crate::library::{Library, is_role_name, role_names};
use crate::record::{RECORD, Record, Upstream, is_older};
use crate::tree::{Digests, Tree};
use dsau_policy::role_paths::{ROLE_RULES, ROLES};

/// The states of `cfrole list`; cfrole(1) describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Current,
    Older,
    Newer,
    Unedited,
    Edited,
    Own,
    Renamed,
    Link,
    Submodule,
    Available,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::Current => "current",
            State::Older => "older",
            State::Newer => "newer",
            State::Unedited => "unedited",
            State::Edited => "edited",
            State::Own => "own",
            State::Renamed => "renamed",
            State::Link => "link",
            State::Submodule => "submodule",
            State::Available => "available",
        }
    }
}

pub struct Site {
    roles: PathBuf,
}

impl Site {
    /// `dir` has the directory `roles`, or will have it.
    pub fn at(dir: &Path) -> Site {
        Site { roles: dir.join(ROLES) }
    }

    pub fn roles_dir(&self) -> &Path {
        &self.roles
    }

    pub fn names(&self) -> Result<BTreeSet<String>, RoleError> {
        let mut names = role_names(&self.roles)?;
        names.retain(|name| self.has_role(name));
        Ok(names)
    }

    /// A directory that cannot be searched counts as a role, so that reading it reports the cause.
    fn has_role(&self, name: &str) -> bool {
        let dir = self.roles.join(name);
        let has = |file| !matches!(dir.join(file).try_exists(), Ok(false));
        dir.is_dir() && (has(ROLE_RULES) || has(RECORD))
    }

    pub fn role(&self, name: &str, library: &Library) -> Result<Option<SiteRole>, RoleError> {
        if !is_role_name(name) {
            return Err(RoleError::InvalidName);
        }
        if !self.has_role(name) {
            return Ok(None);
        }

        let path = self.roles.join(name);
        let directory = Directory::read(&path)?;
        let recorded = match &directory.record {
            Some(text) => Some(parse_record(text, &path)?),
            None => None,
        };
        let digests = directory.tree.digests();
        Ok(Some(SiteRole {
            base: Base::find(name, &digests, recorded.as_ref(), library)?,
            name: name.into(),
            is_link: path.is_symlink(),
            path,
            directory,
            recorded,
            digests,
        }))
    }

    /// The unedited copies that differ from the library. A role that cannot be read is left out, because the check reports that.
    pub fn outdated(&self, library: &Library) -> Vec<String> {
        let is_outdated = |name: &String| -> Option<bool> {
            let role = self.role(name, library).ok()??;
            let state = role.state(library.role(name).ok()?.as_ref());
            Some(matches!(state, State::Older | State::Newer))
        };
        library
            .names()
            .unwrap_or_default()
            .into_iter()
            .filter(|name| is_outdated(name) == Some(true))
            .collect()
    }
}

fn parse_record(text: &[u8], role: &Path) -> Result<Record, RoleError> {
    let invalid = |line| RoleError::InvalidRecord {
        path: role.join(RECORD),
        line,
    };
    match <[Record; 1]>::try_from(Record::parse_all(text).map_err(invalid)?) {
        Ok([record]) if is_role_name(&record.name) && !record.digests.is_empty() => Ok(record),
        _ => Err(invalid(1)),
    }
}

/// A role as the site has it.
pub struct SiteRole {
    pub name: String,
    pub path: PathBuf,
    pub(crate) directory: Directory,
    pub(crate) digests: Digests,
    /// The record in the copy, which may be outdated.
    pub(crate) recorded: Option<Record>,
    pub(crate) base: Option<Base>,
    is_link: bool,
}

impl SiteRole {
    pub fn tree(&self) -> &Tree {
        &self.directory.tree
    }

    /// The version that was copied, and its source. `None` for a role of the site's own.
    pub fn origin(&self) -> Option<&Record> {
        self.base.as_ref().map(|base| &base.record)
    }

    pub fn version(&self) -> Option<String> {
        let copied = self.origin().and_then(Record::label);
        self.tree().version().or(copied.map(String::from))
    }

    /// The base of a copy that may be updated.
    pub(crate) fn updatable(&self) -> Result<&Base, RoleError> {
        match &self.base {
            _ if self.is_link => Err(RoleError::Link(self.path.clone())),
            _ if self.directory.has_repository => Err(RoleError::Submodule),
            None => Err(RoleError::Own),
            Some(base) if base.record.name != self.name => Err(RoleError::Renamed(base.record.name.clone())),
            Some(base) => Ok(base),
        }
    }

    /// `in_library` is the library's role of this name. No repository is asked.
    pub fn state(&self, in_library: Option<&Upstream>) -> State {
        let base = match self.updatable() {
            Ok(base) => base,
            Err(RoleError::Link(_)) => return State::Link,
            Err(RoleError::Submodule) => return State::Submodule,
            Err(RoleError::Renamed(_)) => return State::Renamed,
            Err(_) => return State::Own,
        };

        let upstream = if base.record.git.is_none() { in_library } else { None };
        match upstream {
            Some(upstream) if upstream.record.digests == self.digests => State::Current,
            _ if !base.edits.is_empty() => State::Edited,
            None => State::Unedited,
            Some(upstream) if self.refuse_older(upstream).is_err() => State::Newer,
            Some(_) => State::Older,
        }
    }

    /// Reads the role from the library, or fetches it.
    pub fn upstream(&self, library: &Library, new: NewSource<'_>) -> Result<Upstream, RoleError> {
        let origin = self.origin().ok_or(RoleError::Own)?;
        match &origin.git {
            Some(git) => Repository::upstream(&origin.name, git.clone(), new),
            None if new != NewSource::default() => Err(RoleError::NotFromGit),
            None => library.role(&origin.name)?.ok_or(RoleError::NotInLibrary),
        }
    }

    /// Fails if `upstream` is older than the copy. The versions decide, and where they cannot, the history of the repository.
    pub(crate) fn refuse_older(&self, upstream: &Upstream) -> Result<(), RoleError> {
        let old = self.origin().ok_or(RoleError::Own)?;
        let new = &upstream.record;
        // A copy of a later library than this program knows looks like an edited one. Only its own role.toml has its version.
        for version in [&old.version, &self.tree().version()] {
            if is_older(new.version.as_ref(), version.as_ref()) {
                return Err(RoleError::Older {
                    copy: version.clone().unwrap_or_default(),
                    upstream: new.version.clone().unwrap_or_default(),
                });
            }
        }

        let is_decided = old.digests == new.digests || is_older(old.version.as_ref(), new.version.as_ref());
        match old.git.as_ref().zip(new.git.as_ref()) {
            Some((old, new)) if upstream.lacks_copy_commit && !is_decided => Err(RoleError::NotDescendant {
                copy: old.short_commit().into(),
                upstream: new.short_commit().into(),
            }),
            _ => Ok(()),
        }
    }
}
