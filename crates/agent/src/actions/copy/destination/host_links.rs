//! A host may have a link where a class directory has a directory, such as `/lib -> usr/lib`. The copy follows such a link if the rule
//! did not make it, and only root can change it. The golden paths `lib/x` and `usr/lib/x` are then one file, so precedence and removal
//! go by the resolved path.

use std::borrow::Cow;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice};

use crate::BytesPath;
use crate::records::ledger::Ledger;
use crate::run::Planned;

pub struct HostLinks {
    destination: PathBuf,
    files: Planned,
    ledger: Rc<Ledger>,
    /// The links that were found, outer ones first, with the targets of those that are followed. A target is relative to the
    /// destination if it lies below that, and absolute otherwise.
    found: Vec<(BString, Option<BString>)>,
}

impl HostLinks {
    pub fn new(destination: &Path, files: Planned, ledger: Rc<Ledger>) -> HostLinks {
        HostLinks {
            destination: destination.into(),
            files,
            ledger,
            found: Vec::new(),
        }
    }

    /// Finds out whether the host has a link in the place of a directory. The directories above it must have been inspected.
    pub fn inspect(&mut self, rel: &BStr) -> io::Result<()> {
        // Nothing is to be found out about the top, a path behind a link that is not followed, or a known link.
        if rel.is_empty() || self.is_behind_other_link(rel) || self.found.iter().any(|(link, _)| link == rel) {
            return Ok(());
        }

        let path = self.destination.join(rel.as_path());
        // A shortcut for the usual case. It does not apply if a dry run has planned changes, which the disk does not show.
        if self.files.is_empty() && !path.is_symlink() {
            return Ok(());
        }

        let Some(link) = self.files.node(&path).ok().flatten().filter(|node| node.meta.is_link()) else {
            return Ok(());
        };

        let parent = self.files.meta(path.parent().unwrap_or(&path))?;
        let is_trusted = |uid| uid == 0 || uid == nix::unistd::geteuid().as_raw();
        let is_writable_by_others = parent.mode() & 0o022 != 0;
        let is_sticky = parent.mode() & 0o1000 != 0;
        // Nobody else can replace the link if it and its directory have trusted owners, and others cannot remove names from that
        // directory.
        let is_protected =
            is_trusted(link.meta.uid()) && is_trusted(parent.uid()) && (!is_writable_by_others || is_sticky);
        let is_made_by_copy = self
            .ledger
            .get(&path)?
            .is_some_and(|entry| entry.has_target(&link.target));

        // The link is followed only if it also leads to a directory that can be opened.
        let (top, _) = self.files.follow(&self.destination)?;
        let target = match self.files.follow(&path) {
            Ok((real, _)) if is_protected && !is_made_by_copy && self.files.open(&path).is_ok() => {
                Some(real.trim_prefix(&top).as_os_str().as_bytes().into())
            }
            _ => None,
        };
        self.found.push((rel.into(), target));
        Ok(())
    }

    /// Inspects the directories above a path.
    pub fn inspect_above(&mut self, rel: &BStr) -> io::Result<()> {
        rel.find_iter("/")
            .try_for_each(|end| self.inspect(rel[..end].as_bstr()))
    }

    /// Whether a link that is not followed has the place of a directory above a path.
    pub fn is_behind_other_link(&self, rel: &BStr) -> bool {
        let is_above = |link: &BString| link != rel && rel.as_path().starts_with(link.as_path());
        self.found
            .iter()
            .any(|(link, target)| target.is_none() && is_above(link))
    }

    /// The paths of the links that are followed.
    pub fn followed(&self) -> Vec<BString> {
        self.found
            .iter()
            .filter(|(_, target)| target.is_some())
            .map(|(link, _)| link.clone())
            .collect()
    }

    /// The path without the links that are followed.
    pub fn resolve<'r>(&self, rel: &'r BStr) -> Cow<'r, BStr> {
        // The innermost followed link above the path decides, because its target is already fully resolved.
        let behind = |(link, target): &(BString, Option<BString>)| {
            let rest = rel.as_path().strip_prefix(link.as_path()).ok()?;
            let real: PathBuf = target.as_ref()?.as_path().iter().chain(rest).collect();
            Some(BString::from(real.as_os_str().as_bytes()))
        };
        self.found
            .iter()
            .rev()
            .find_map(behind)
            .map_or(Cow::Borrowed(rel), Cow::Owned)
    }
}
