//! This machine as the source of a copy, with what a dry run would have done to it.

use std::io::{self, Read};
use std::path::Path;

use bstr::{BStr, BString, ByteSlice};

use super::{Node, Planned};
use crate::rules::promise::BytesPath;
use dsau_transfer::fsx::{
    ContentReader, Deliver, Entry, Kind, Local, Manifest, Select, Source, SourceError, any_matches,
};

/// Levels of directories that are entered.
const MAX_DEPTH: u32 = 250;

/// A local source that includes the planned changes. Trees for which nothing is planned come from `local`.
pub struct PlannedSource {
    pub local: Local,
    pub planned: Planned,
}

struct Reader(Box<dyn Read>);

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl ContentReader for Reader {}

impl PlannedSource {
    /// The object at the relative path `below` in the tree `root`. An empty `below` means `root` itself, which is followed if it is a
    /// link and ends in `/` or `/.`.
    fn node(&self, root: &Path, below: &BStr) -> io::Result<Option<Node>> {
        let bytes = root.as_os_str().as_encoded_bytes();
        if !below.is_empty() {
            self.planned.node(&root.join(below.as_path()))
        } else if bytes.ends_with(b"/") || bytes.ends_with(b"/.") {
            self.planned.follow(root).map(|(_, node)| Some(node))
        } else {
            self.planned.node(root)
        }
    }

    /// Appends an object and what is in it to `all`, by the rules of [`dsau_transfer::fsx::scan`]. `path` is relative to `root`, and is
    /// empty for the top of the tree.
    fn add(&self, root: &Path, path: BString, depth: u32, select: &Select, all: &mut Vec<Entry>) -> io::Result<()> {
        let Some(node) = self.node(root, path.as_bstr())? else {
            return Ok(());
        };

        let mut entry = Entry::of(path.clone(), &node.meta);
        let matches = |patterns: &[BString]| any_matches(patterns, path.as_bstr());
        let is_included = entry.kind != Kind::File || select.include.is_empty() || matches(&select.include);
        let is_wanted = entry.kind == Kind::Dir || (is_included && !matches(&select.exclude));
        // The top of the tree is always listed.
        if depth > 0 && (!is_wanted || matches(&select.ignore)) {
            return Ok(());
        }
        if entry.kind == Kind::File && select.digest {
            entry.digest = node.digest()?;
        }
        entry.target = node.target;

        // The first part of `inode` is the device.
        let is_on_other_device = select.xdev && all.first().is_some_and(|top| top.inode.0 != entry.inode.0);
        let is_entered = entry.kind == Kind::Dir && depth < select.recurse.min(MAX_DEPTH) && !is_on_other_device;
        all.push(entry);
        if is_entered {
            let dir = root.join(path.as_path());
            for name in self.planned.names(&self.planned.open(&dir)?, &dir)? {
                let below = if path.is_empty() {
                    name
                } else {
                    [&path[..], b"/", &name].concat().into()
                };
                self.add(root, below, depth + 1, select, all)?;
            }
        }
        Ok(())
    }
}

impl Source for PlannedSource {
    fn name(&self) -> &str {
        self.local.name()
    }

    fn manifest(&mut self, root: &Path, select: &Select) -> Result<Vec<Entry>, SourceError> {
        if !self.planned.affects(root) {
            return self.local.manifest(root, select);
        }
        let mut all = Vec::new();
        match self.add(root, BString::default(), 0, select, &mut all) {
            Err(error) if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Err(error.into())
            }
            _ if all.is_empty() => Err(SourceError::Missing),
            _ => Ok(all),
        }
    }

    fn manifest_while(
        &mut self,
        root: &Path,
        select: &Select,
        meanwhile: &mut dyn FnMut(&Manifest),
    ) -> Result<Manifest, SourceError> {
        if !self.planned.affects(root) {
            return self.local.manifest_while(root, select, meanwhile);
        }
        Ok(Manifest::of(&self.manifest(root, select)?)?)
    }

    fn unread(&self) -> &[(BString, String)] {
        self.local.unread()
    }

    fn fetch(&mut self, root: &Path, wanted: &[&Entry], deliver: &mut Deliver<'_>) -> Result<(), SourceError> {
        if !self.planned.affects(root) {
            return self.local.fetch(root, wanted, deliver);
        }
        for entry in wanted {
            let node = self.node(root, entry.path.as_bstr());
            match node.and_then(|node| node.map(|node| node.open()).transpose()) {
                // A planned file whose content was too large to keep is delivered as empty.
                Ok(Some(content)) => deliver(entry, Ok(&mut Reader(content.unwrap_or_else(|| Box::new(io::empty())))))?,
                Ok(None) => deliver(entry, Err(SourceError::Missing))?,
                Err(error) => deliver(entry, Err(error.into()))?,
            }
        }
        Ok(())
    }
}
