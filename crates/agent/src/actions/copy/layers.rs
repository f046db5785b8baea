//! The class directories of one rule. Each is a *layer*: they are copied one after another to one destination, the most specific first.

use std::io;
use std::path::PathBuf;

use bstr::{BString, ByteSlice};

use super::destination::host_links::HostLinks;
use super::destination::taken_paths::TakenPaths;
use super::ledger::provider::Provider;
use super::source::items::Items;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_transfer::fsx::Kind;

/// What the layers share.
pub(super) struct Layers {
    pub taken: TakenPaths,
    pub links: HostLinks,
    /// `None` if the files stay out of the ledger.
    pub provider: Option<Provider>,
    /// See `CopyContext::alias`.
    pub alias: Option<PathBuf>,
    pub has_errors: bool,
}

impl Layers {
    /// Drops the items that a more specific directory has provided. The paths of the remaining items, and those that could not be read,
    /// are then closed to less specific directories.
    pub fn take<'u>(&mut self, items: &mut Items, unread: impl Iterator<Item = &'u BString>) -> io::Result<()> {
        for item in items.iter().filter(|item| item.entry.kind == Kind::Dir) {
            self.links.inspect(item.rel)?;
        }
        self.taken.reserve(items.len());
        items.retain(|item| {
            let rel = item.rel;
            self.taken
                .take(rel, &self.links.resolve(rel), item.entry.kind == Kind::Dir)
        });
        for rel in unread {
            self.has_errors = true;
            let rel = rel.trim_suffix(TEMPLATE_SUFFIX);
            self.taken.block(&self.links.resolve(rel.as_bstr()));
        }
        Ok(())
    }
}
