//! What is at the path of a rule.

use std::io;
use std::path::PathBuf;

use crate::records::releases::id_of_target;
use crate::releases::Spec;
use crate::{BytesPath, Run};
use dsau_base::sys::mount_table::Mounts;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Present {
    Nothing,
    /// The link to the wanted release.
    Wanted,
    /// Any other link, with its target.
    Link(PathBuf),
    Directory,
}

impl Present {
    /// Fails for an object that cannot be replaced.
    pub fn at(run: &Run<'_>, spec: &Spec) -> io::Result<Present> {
        let node = match run.effects.files.node(&spec.link) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            node => node?,
        };
        let Some(node) = node else { return Ok(Present::Nothing) };
        if node.meta.is_link() {
            let target = node.target.as_path();
            return Ok(if target == spec.dir() {
                Present::Wanted
            } else {
                Present::Link(target.into())
            });
        }
        if !node.meta.is_dir() {
            return Err(io::Error::other("a file is in the place of its link; move it away"));
        }

        // A mount below the directory would move with it, and so be missing from the new release.
        let real = spec.link.canonicalize().unwrap_or_else(|_| spec.link.clone());
        let mounts = Mounts::read()?.0;
        if let Some(mount) = mounts.iter().find(|mount| mount.target.as_path().starts_with(&real)) {
            let advice = "mount it elsewhere, such as in the shared directory";
            return Err(io::Error::other(format!(
                "a file system is mounted on {}; {advice}",
                mount.target
            )));
        }
        Ok(Present::Directory)
    }

    /// The directory that is in use, without links in its path.
    pub fn directory(&self, spec: &Spec) -> Option<PathBuf> {
        spec.link
            .canonicalize()
            .ok()
            .filter(|path| *self != Present::Nothing && path.is_dir())
    }

    /// The ID of the built release that is in use.
    pub fn id(&self, spec: &Spec) -> Option<String> {
        match self {
            Present::Wanted => Some(spec.id.clone()),
            Present::Link(target) => id_of_target(&spec.link, target),
            _ => None,
        }
    }
}
