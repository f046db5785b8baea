//! Finds the files of values that may concern one host, without looking at those of all other hosts.
//!
//! The index only narrows the search. Whether a host is served a file is still decided for each file.

use std::collections::HashMap;

use bstr::{BStr, BString, ByteSlice};

use super::frozen::{FrozenTree, identity_path};
use crate::history::{VALUES, class_name, class_of};
use crate::registry::access::Site;
use dsau_transfer::wire::manifest_order;

/// The paths of the files and directories directly in `values`, for one revision and one state of the registry.
#[derive(Debug, Default)]
pub(super) struct ValueIndex {
    /// The paths that are served only to the hosts which own the name of the path, as the host `web1` owns `values/web1.toml`. The key is
    /// that name as a class in lower case.
    by_owner: HashMap<String, Vec<BString>>,
    /// All remaining paths, such as those of groups. Any host may be served these.
    others: Vec<BString>,
}

impl ValueIndex {
    pub fn of(tree: &FrozenTree, site: &Site<'_>) -> ValueIndex {
        let mut index = ValueIndex::default();
        let identity = identity_path();
        let paths = tree.subtree(VALUES.into()).map(|number| tree.entries.at(number).path);
        for path in paths.filter(|path| path.find_iter("/").count() == 1) {
            match class_of(path).filter(|class| path != identity && site.is_for_owners(class)) {
                Some(class) => index.by_owner.entry(class_name(class)).or_default().push(path.into()),
                None => index.others.push(path.into()),
            }
        }
        index
    }

    /// The paths that may be served to a host which owns the names `own`, in the order of a manifest.
    pub fn candidates(&self, own: &[String]) -> Vec<&BStr> {
        let owned = own.iter().filter_map(|class| self.by_owner.get(class)).flatten();
        let mut paths: Vec<_> = self.others.iter().chain(owned).map(|path| path.as_bstr()).collect();
        paths.sort_by(|one, other| manifest_order(one, other));
        paths.dedup();
        paths
    }
}
