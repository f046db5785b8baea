//! Roles from a git repository.

use std::path::Path;

use bstr::ByteSlice;
use serde_json::Value;

use crate::error::RoleError;
use crate::library::is_role_name;
use crate::record::{GitSource, RECORD, Upstream};
use crate::tree::{MAX_ROLE, Object, Tree};
use dsau_download::{GitFile, GitTree};
use dsau_policy::download::Download;
use dsau_policy::role_paths::{ROLE_RULES, ROLES};
use dsau_transfer::fsx::is_work_file;

/// One directory of a commit.
pub struct Repository {
    source: GitSource,
    fetched: GitTree,
}

/// The parts of a source that take the place of the recorded ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NewSource<'a> {
    pub address: Option<&'a str>,
    pub reference: Option<&'a str>,
    pub path: Option<&'a str>,
}

/// A path on this machine becomes absolute.
fn recorded_address(address: &str) -> String {
    let local = Path::new(address).canonicalize().ok();
    local.as_deref().and_then(Path::to_str).unwrap_or(address).into()
}

fn recorded_path(path: &str) -> String {
    Vec::from_iter(path.split('/').filter(|name| !matches!(*name, "" | "."))).join("/")
}

/// `path` with a final slash, unless it is empty.
fn prefix(path: &str) -> String {
    if path.is_empty() {
        String::new()
    } else {
        format!("{path}/")
    }
}

/// Checks an address and a ref as those of a download are checked.
fn download(address: &str, reference: Option<&str>) -> Result<Download, RoleError> {
    // A string of JSON is also one of TOML.
    let mut text = format!("git = {}\n", Value::from(address));
    text.extend(reference.map(|reference| format!("ref = {}\n", Value::from(reference))));
    let download = Download::parse(RECORD, text.as_bytes()).map_err(|error| RoleError::Address {
        message: error.message,
        hint: error.hint,
    })?;

    // The record goes into the site's repository and to the hosts, and either part may be a token.
    if download.shown_address() != address {
        return Err(RoleError::Address {
            message: "the address has a user name or a query".into(),
            hint: Some("keep credentials in ~/.netrc, or in a credential helper of git".into()),
        });
    }
    Ok(download)
}

impl Repository {
    /// Fetches the directory `path` from a tag, a branch or a commit. The address may also be a relative path on this machine.
    pub fn fetch(address: &str, reference: Option<&str>, path: &str) -> Result<Repository, RoleError> {
        Repository::follow(GitSource {
            address: recorded_address(address),
            reference: reference.map(String::from),
            path: recorded_path(path),
            commit: String::new(),
        })
    }

    /// Fetches the tip of the source, and finds out whether its history has the commit of the source, if that is set.
    fn follow(mut source: GitSource) -> Result<Repository, RoleError> {
        if source.path.contains(char::is_control) {
            return Err(RoleError::Unusable {
                path: source.path.into(),
                why: "has a control character",
            });
        }

        let download = download(&source.address, source.reference.as_deref())?;
        let earlier = (!source.commit.is_empty()).then_some(source.commit.as_str());
        let fetched = GitTree::fetch(&download, &prefix(&source.path), MAX_ROLE, earlier)?;
        source.commit.clone_from(&fetched.commit);
        Ok(Repository { source, fetched })
    }

    /// The role that a copy with this source would be updated to.
    pub(crate) fn upstream(name: &str, source: GitSource, new: NewSource<'_>) -> Result<Upstream, RoleError> {
        let repository = Repository::follow(GitSource {
            address: new.address.map_or(source.address, recorded_address),
            reference: new.reference.map(String::from).or(source.reference),
            path: new.path.map_or(source.path, recorded_path),
            commit: source.commit,
        })?;
        if new.path.is_none() && !repository.is_one_role() {
            return Err(repository.missing());
        }
        Ok(Upstream {
            lacks_copy_commit: !repository.fetched.contains_earlier,
            ..repository.role(name)?
        })
    }

    /// Whether the directory is a role itself, and not a collection of roles.
    pub fn is_one_role(&self) -> bool {
        self.has_role_at(&self.source.path)
    }

    fn has_role_at(&self, path: &str) -> bool {
        let rules = prefix(path) + ROLE_RULES;
        self.fetched.files.contains_key(rules.as_bytes())
    }

    /// The role that is the directory itself, or `NAME` or `roles/NAME` in it.
    pub fn role(&self, name: &str) -> Result<Upstream, RoleError> {
        if !is_role_name(name) {
            return Err(RoleError::InvalidName);
        }
        let top = prefix(&self.source.path);
        let path = [
            self.source.path.clone(),
            format!("{top}{name}"),
            format!("{top}{ROLES}/{name}"),
        ]
        .into_iter()
        .find(|path| self.has_role_at(path))
        .ok_or_else(|| self.missing())?;

        let mut tree = Tree::default();
        let start = prefix(&path);
        for (full, file) in &self.fetched.files {
            let Some(below) = full.strip_prefix(start.as_bytes()) else {
                continue;
            };
            // The repository may be another site, whose copy has a record.
            if below.split_str("/").next() == Some(RECORD.as_bytes()) || below.split_str("/").any(is_work_file) {
                continue;
            }
            let object = match file.clone() {
                GitFile::File { content, is_executable } => Object::File { content, is_executable },
                GitFile::Link(target) => Object::Link(target),
                GitFile::Unusable(why) => {
                    return Err(RoleError::Unusable {
                        path: full.clone(),
                        why,
                    });
                }
            };
            tree.objects.insert(below.into(), object);
        }

        let source = GitSource {
            path,
            ..self.source.clone()
        };
        Upstream::new(name, tree, Some(source))
    }

    fn missing(&self) -> RoleError {
        let rules = format!("/{ROLE_RULES}");
        let found = self
            .fetched
            .files
            .keys()
            .filter_map(|path| Some(path.strip_suffix(rules.as_bytes())?.to_str_lossy().into()))
            .collect();
        let directory = if self.source.path.is_empty() {
            "."
        } else {
            &self.source.path
        };
        RoleError::NotInRepository {
            directory: directory.into(),
            found,
        }
    }
}
