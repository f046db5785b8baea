//! The directory `values`: what its names mean, and which of them a host reads.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bstr::{BString, ByteSlice};

use super::{Layer, MAX_VALUE_FILE, Rank, error};
use crate::{Context, PolicyError, Pos, World};
use dsau_base::text::error_text;

/// The members of groups, which the master adds to a revision.
pub const MEMBERS_FILE: &str = ".members";

/// The [`Layer::dotted_names`] of each class.
pub type ValueNames = BTreeMap<String, BTreeSet<String>>;

/// What a path below `values` holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueFile<'a> {
    Members,
    Toml {
        class: &'a str,
    },
    /// On a host it is decrypted, and lacks the suffix `.age`.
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

/// The directory of values that belongs to a policy file: only one in a directory `inputs` has any.
pub fn values_beside(policy_file: &Path) -> Option<PathBuf> {
    let file = std::path::absolute(policy_file).ok()?;
    let inputs = file.parent().filter(|dir| dir.ends_with("inputs"))?;
    Some(inputs.with_file_name("values"))
}

/// The names in a directory, each with whether it is a directory itself.
type List<'a> = &'a dyn Fn(&Path) -> io::Result<Vec<(BString, bool)>>;

/// [`World::files_below`], sorted.
pub fn files_below(top: &Path, list: List<'_>) -> io::Result<Vec<BString>> {
    let (mut files, mut pending) = (Vec::new(), vec![BString::default()]);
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

type Layers = Vec<(Rank, String, Arc<Layer>)>;

/// The files of a directory whose classes hold, each with its class.
pub(crate) fn read_layers(dir: &Path, context: &Context, world: &mut dyn World) -> Result<Layers, Vec<PolicyError>> {
    let unreadable = |path: &Path, cause: io::Error| {
        let (file, line, col) = (path.to_string_lossy().as_ref().into(), 1, 1);
        error(
            &Pos { file, line, col },
            format!("cannot read values: {}", error_text(&cause)),
        )
    };
    let names = world.files_below(dir).map_err(|cause| vec![unreadable(dir, cause)])?;
    let (mut layers, mut errors) = (Vec::new(), Vec::new());
    for name in &names {
        let Some(file) = ValueFile::of(name) else { continue };
        let Some(rank) = Rank::of(file.class().into(), |class| context.has(class), &world.host_facts()) else {
            continue;
        };
        let path = dir.join(name.to_path_lossy());
        let (shown, bytes) = (path.to_string_lossy(), path.as_os_str().as_encoded_bytes().as_bstr());
        let layer = match &file {
            ValueFile::Secret {
                name,
                is_encrypted: true,
                ..
            } => Ok(Layer::secret(&shown, name, None)),
            // Not as a file of the policy, which is kept and named in reports.
            ValueFile::Secret { name, .. } => {
                let text = world.read_file(bytes, MAX_VALUE_FILE + 1);
                text.map(|text| Layer::secret(&shown, name, Some(&text)))
            }
            _ => world.read_policy(bytes).map(|(_, text)| Layer::parse(&shown, &text)),
        };
        match layer.unwrap_or_else(|cause| Err(unreadable(&path, cause))) {
            Ok(layer) => layers.push((rank, file.class().to_string(), Arc::new(layer))),
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() { Ok(layers) } else { Err(errors) }
}
