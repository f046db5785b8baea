//! The attributes of a rule in `releases:`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::{BString, ByteSlice};

use crate::records::releases::releases_dir;
use crate::rules::promise::{BadAttr, BytesPath, Job};
use crate::run::Query;
use crate::run::releases::{Layout, Offer};
use dsau_policy::release::{
    OWN_DATABASE, SHARED_SUFFIX, is_valid_build_input, is_valid_database, is_valid_path, is_valid_shared_path,
    with_suffix,
};
use dsau_transfer::fsx::Kind;

/// The time limit of each command, unless the rule has one. The agent as a whole counts as stuck after two hours.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// The hexadecimal digits of an ID. A path in the first line of a script is limited to 255 bytes, and that of a socket to 107.
const ID_DIGITS: usize = 12;

/// What is made for a shared path that neither the host nor the release has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharedKind {
    Directory,
    /// Only the link is made, and the application creates the file.
    File,
}

#[derive(Debug)]
pub struct Spec {
    /// The path of the rule.
    pub link: PathBuf,
    /// That of the first build, until `choice` has chosen one. Further builds have `.2` and so on appended.
    pub id: String,
    pub owner: Option<BString>,
    pub group: Option<BString>,
    pub build: Vec<BString>,
    pub migrate: Vec<BString>,
    pub database: Database,
    pub environment: Vec<PathBuf>,
    /// The variables and files of `buildinput=`.
    pub inputs: Vec<BString>,
    /// The shared paths and the initial members. None is below another.
    pub shared: BTreeMap<BString, SharedKind>,
    pub timeout: Duration,
}

/// Which hosts use the database that `migrate=` changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Database {
    Undeclared,
    Own,
    /// All hosts that have this name.
    Shared(String),
}

impl Database {
    /// The value of `database=`, or the empty text.
    pub fn name(&self) -> &str {
        match self {
            Database::Undeclared => "",
            Database::Own => OWN_DATABASE,
            Database::Shared(name) => name,
        }
    }
}

/// The part of an ID that all builds of one release have in common.
pub fn stem_of(id: &str) -> &str {
    id.split_once('.').map_or(id, |(stem, _)| stem)
}

impl Spec {
    /// Attribute values that come from variables are validated here, because the parser cannot know them.
    pub fn of(query: &Query<'_>, job: &Job, offer: &Offer) -> Result<Spec, BadAttr> {
        if !is_valid_path(&job.object) {
            return Err(BadAttr(format!("invalid path of a release: {}", job.object)));
        }
        let invalid = |attribute: &str, value: &BString| BadAttr(format!("invalid value {attribute}={value}"));
        let lists = |attribute| {
            job.rule
                .attrs
                .all(attribute)
                .flat_map(|attr| query.iterate(attr.value.as_bstr()))
        };

        let mut shared = BTreeMap::new();
        for (attribute, kind) in [("shared", SharedKind::Directory), ("sharedfile", SharedKind::File)] {
            for path in lists(attribute) {
                if !is_valid_shared_path(&path) {
                    return Err(invalid(attribute, &path));
                }
                shared.insert(path.trim_end_with(|c| c == '/').into(), kind);
            }
        }
        for entry in offer.parts.iter().flat_map(|part| part.members.iter()) {
            if entry.is_initial() {
                let kind = if entry.kind == Kind::Dir {
                    SharedKind::Directory
                } else {
                    SharedKind::File
                };
                shared.entry(entry.path.to_owned()).or_insert(kind);
            }
        }

        let mut environment = Vec::new();
        for path in lists("environment") {
            if !path.starts_with(b"/") {
                return Err(invalid("environment", &path));
            }
            environment.push(path.as_path().to_path_buf());
        }

        let inputs = Vec::from_iter(lists("buildinput"));
        if let Some(input) = inputs.iter().find(|input| !is_valid_build_input(input)) {
            return Err(invalid("buildinput", input));
        }

        let database = match query.value(job, "database") {
            None => Database::Undeclared,
            Some(name) if name == OWN_DATABASE => Database::Own,
            Some(name) if is_valid_database(&name) => Database::Shared(name.to_string()),
            Some(name) => return Err(invalid("database", &name)),
        };

        let timeout = match query.value(job, "timeout") {
            None => TIMEOUT,
            Some(value) => match value.to_str_lossy().parse::<u32>() {
                Ok(seconds @ 1..) => Duration::from_secs(seconds.into()),
                _ => return Err(invalid("timeout", &value)),
            },
        };

        let mut spec = Spec {
            link: job.path().components().collect(),
            id: String::new(),
            owner: query.value(job, "owner"),
            group: query.value(job, "group"),
            build: query.values(job, "build"),
            migrate: query.values(job, "migrate"),
            database,
            environment,
            inputs,
            shared: topmost(&shared),
            timeout,
        };
        let lists = [
            Vec::from_iter(spec.owner.clone()),
            Vec::from_iter(spec.group.clone()),
            spec.build.clone(),
            Vec::from_iter(spec.shared.keys().cloned()),
        ];
        spec.id = digest(offer, &lists)[..ID_DIGITS].into();
        Ok(spec)
    }

    /// The directory of this release.
    pub fn dir(&self) -> PathBuf {
        releases_dir(&self.link).join(&self.id)
    }

    pub fn shared_dir(&self) -> PathBuf {
        with_suffix(&self.link, SHARED_SUFFIX)
    }

    /// The places of the application's paths, if its release is in `dir`.
    pub fn layout(&self, dir: &Path) -> Layout {
        Layout {
            link: self.link.clone(),
            dir: dir.into(),
            shared: self.shared.keys().map(|rel| rel.as_path().into()).collect(),
        }
    }

    /// Identifies the migration of these members, whichever way they are built.
    pub fn migration_key(&self, offer: &Offer) -> String {
        digest(offer, std::slice::from_ref(&self.migrate))
    }

    /// Whether it has a build, and does not say which settings that reads.
    pub fn may_build_settings_in(&self) -> bool {
        !self.build.is_empty() && self.inputs.is_empty()
    }
}

/// The paths that are not below another one.
fn topmost(all: &BTreeMap<BString, SharedKind>) -> BTreeMap<BString, SharedKind> {
    all.iter()
        .filter(|(path, _)| !path.find_iter("/").any(|end| all.contains_key(path[..end].as_bstr())))
        .map(|(path, kind)| (path.clone(), *kind))
        .collect()
}

/// A digest of the members and of some lists of texts. If its form changed, all hosts would build and migrate again.
fn digest(offer: &Offer, lists: &[Vec<BString>]) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(offer.digest.as_bytes());
    for list in lists {
        for text in list {
            hasher.update(text).update(b"\0");
        }
        hasher.update(b"\n");
    }
    hasher.finalize().to_hex().to_string()
}
