//! The directory `values`: what its names mean.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

/// The members of groups, which the master adds to a revision.
pub const MEMBERS_FILE: &str = ".members";

/// The [`super::layer::Layer::dotted_names`] of each class.
pub type ValueNames = BTreeMap<String, BTreeSet<String>>;

/// What a path below `values` holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueFile<'a> {
    Members,
    Toml {
        class: &'a str,
    },
    /// `web/db/password.age` is the secret `["db", "password"]` of the class `web`. On a host the file is decrypted, and lacks `.age`.
    Secret {
        class: &'a str,
        name: Vec<&'a str>,
        is_encrypted: bool,
    },
}

impl<'a> ValueFile<'a> {
    /// `None` for other files, such as a README.
    pub fn of(path: &'a [u8]) -> Option<Self> {
        let path = path.to_str().ok()?;
        if path == MEMBERS_FILE {
            return Some(ValueFile::Members);
        }

        let is_work_file = |name: &str| name.starts_with(['.', '#']) || name.ends_with('~');
        if path.split('/').any(is_work_file) {
            return None;
        }

        let Some((class, name)) = path.split_once('/') else {
            return path.strip_suffix(".toml").map(|class| ValueFile::Toml { class });
        };

        let plain = name.strip_suffix(".age");
        Some(ValueFile::Secret {
            class,
            name: plain.unwrap_or(name).split('/').collect(),
            is_encrypted: plain.is_some(),
        })
    }

    pub fn class(&self) -> &'a str {
        match self {
            ValueFile::Members => "all",
            ValueFile::Toml { class } | ValueFile::Secret { class, .. } => class,
        }
    }
}

/// The directory of values that belongs to a policy file: `values` beside `inputs`. `None` if the file is not in `inputs`.
pub fn values_beside(policy_file: &Path) -> Option<PathBuf> {
    let file = std::path::absolute(policy_file).ok()?;
    let inputs = file.parent().filter(|dir| dir.ends_with("inputs"))?;
    Some(inputs.with_file_name("values"))
}

/// Lists a directory: each name in it, and whether that is a directory itself.
type List<'a> = &'a dyn Fn(&Path) -> io::Result<Vec<(BString, bool)>>;

/// The sorted relative paths of the files below `top`, for [`crate::World::files_below`]. Hidden directories are skipped, and a missing
/// `top` has no files.
pub fn files_below(top: &Path, list: List<'_>) -> io::Result<Vec<BString>> {
    let mut files = Vec::new();
    // The directories still to list, relative to `top` and with a final slash. The empty path is `top` itself.
    let mut pending = vec![BString::default()];
    while let Some(dir) = pending.pop() {
        let names = match list(&top.join(dir.to_path_lossy())) {
            Err(error)
                if dir.is_empty() && matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
            {
                break;
            }
            names => names?,
        };
        for (name, is_dir) in names {
            let path = BString::from([dir.as_slice(), &name].concat());
            if !is_dir {
                files.push(path);
            } else if !name.starts_with(b".") {
                pending.push([path.as_slice(), b"/"].concat().into());
            }
        }
    }
    files.sort();
    Ok(files)
}
