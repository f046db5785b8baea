//! The objects of one copy: a selection of the entries of its manifests, which stay encoded.

use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::BytesPath;
use dsau_transfer::fsx::{EntryRef, Manifest};

/// An object of the source, and where it goes.
#[derive(Clone, Copy)]
pub struct Item<'a> {
    /// Its index in [`Items`].
    pub number: usize,
    /// Path below the destination; empty for the destination itself.
    pub rel: &'a BStr,
    /// As the manifest of the source has it.
    pub entry: EntryRef<'a>,
    /// The index of the root it is fetched from.
    pub root: usize,
}

impl Item<'_> {
    /// Whether it lies below the top of a download.
    pub fn is_member(&self) -> bool {
        self.entry.download_depth() > Some(0)
    }
}

/// The items of a copy. Parents come before their children.
pub struct Items {
    /// The rule's source, then the targets of links that are followed.
    roots: Vec<Root>,
    /// For each item the index of its root, and of its entry there.
    selected: Vec<(u32, u32)>,
}

/// A tree at the source that has its own manifest: the source of the rule, or the target of a followed link.
struct Root {
    entries: Manifest,
    /// For each entry, its path below the destination. The list is empty if those are the paths of the entries themselves.
    rels: Vec<BString>,
}

impl Items {
    pub fn new(entries: Manifest) -> Items {
        let mut items = Items {
            roots: Vec::new(),
            selected: Vec::new(),
        };
        // The top of the first root goes to the destination itself, whose relative path is empty.
        items.append(entries, "".into());
        items
    }

    /// Adds a root whose top goes to `top`, and selects all its entries.
    fn append(&mut self, entries: Manifest, top: &BStr) {
        let rel = |entry: EntryRef<'_>| {
            let separator: &[u8] = if entry.path.is_empty() { b"" } else { b"/" };
            BString::from([top.as_bytes(), separator, entry.path].concat())
        };
        let rels = if top.is_empty() {
            Vec::new()
        } else {
            entries.iter().map(rel).collect()
        };
        let root = self.roots.len() as u32;
        self.selected
            .extend((0..entries.len() as u32).map(|entry| (root, entry)));
        self.roots.push(Root { entries, rels });
    }

    pub fn len(&self) -> usize {
        self.selected.len()
    }

    pub fn is_empty(&self) -> bool {
        self.selected.is_empty()
    }

    /// `number` must be below [`Items::len`].
    #[inline]
    pub fn at(&self, number: usize) -> Item<'_> {
        let (root, index) = self.selected[number];
        let root = root as usize;
        let index = index as usize;
        let Root { entries, rels } = &self.roots[root];
        let entry = entries.at(index);
        let rel = rels.get(index).map_or(entry.path, |rel| rel.as_bstr());
        Item {
            number,
            rel,
            entry,
            root,
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = Item<'_>> {
        (0..self.len()).map(|number| self.at(number))
    }

    /// The items that come after `item`.
    pub fn after(&self, item: &Item<'_>) -> impl Iterator<Item = Item<'_>> {
        (item.number + 1..self.len()).map(|number| self.at(number))
    }

    /// The items that stay get new numbers.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&Item<'_>) -> bool) {
        let mut count = 0;
        for number in 0..self.len() {
            if is_kept(&self.at(number)) {
                self.selected[count] = self.selected[number];
                count += 1;
            }
        }
        self.selected.truncate(count);
    }

    pub fn set_perms(&mut self, number: usize, mode: u32, uid: u32, gid: u32) {
        let (root, index) = self.selected[number];
        self.roots[root as usize]
            .entries
            .set_perms(index as usize, mode, uid, gid);
    }

    /// Replaces links with what they lead to. `links` has their numbers in ascending order, each with the manifest of its target, which
    /// becomes the next root. A link without a manifest is dropped.
    pub fn replace_links(&mut self, links: Vec<(usize, Option<Manifest>)>) {
        let tops: Vec<_> = links
            .iter()
            .map(|(number, _)| self.at(*number).rel.to_owned())
            .collect();
        // Rebuild the selection: before each link come the old items since the previous link, and the new root takes the place of the
        // link. `next` is the first old item that is not dealt with yet.
        let old = std::mem::take(&mut self.selected);
        let mut next = 0;
        for ((number, entries), top) in links.into_iter().zip(tops) {
            self.selected.extend(&old[next..number]);
            next = number + 1;
            if let Some(entries) = entries {
                self.append(entries, top.as_bstr());
            }
        }
        self.selected.extend(&old[next..]);
    }
}

/// A path below a root; the root itself where it is empty.
pub fn join(root: &Path, rel: &BStr) -> PathBuf {
    if rel.is_empty() {
        root.to_path_buf()
    } else {
        root.join(rel.as_path())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_transfer::fsx::{Entry, Kind};

    fn manifest(paths: &[&str]) -> Manifest {
        Manifest::of(&Vec::from_iter(paths.iter().map(|path| Entry::bare(path, Kind::File)))).unwrap()
    }

    fn shown(items: &Items) -> Vec<String> {
        let show = |item: Item<'_>| format!("{} {}:{} {:o}", item.rel, item.root, item.entry.path, item.entry.mode);
        items.iter().map(show).collect()
    }

    #[test]
    fn followed_link_keeps_its_place() {
        let mut items = Items::new(manifest(&["", "a", "b", "c", "d", "e"]));
        items.replace_links(vec![
            (1, Some(manifest(&["", "x", "y"]))),
            (3, None),
            (4, Some(manifest(&[""]))),
        ]);
        items.retain(|item| item.rel != "a/x");
        items.set_perms(2, 0o644, 0, 0);
        assert_eq!(
            shown(&items),
            [" 0: 0", "a 1: 0", "a/y 1:y 644", "b 0:b 0", "d 2: 0", "e 0:e 0"]
        );
        assert_eq!(
            Vec::from_iter(items.after(&items.at(3)).map(|item| item.number)),
            [4, 5]
        );
    }

    #[test]
    fn followed_top_adds_no_prefix() {
        let mut items = Items::new(manifest(&[""]));
        items.replace_links(vec![(0, Some(manifest(&["", "x"])))]);
        assert_eq!(shown(&items), [" 1: 0", "x 1:x 0"]);
    }
}
