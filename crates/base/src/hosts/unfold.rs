//! The hosts of a folded list, in the order in which it names them.

use super::fold::{FoldStyle, fold_parts};
use super::host::Host;
use super::list::expand;
use super::range::Pattern;

/// The hosts in the order in which nodeset folds and expands them: by the texts of their names, then the largest product of
/// numbers first, then numbers with fewer digits first.
pub fn in_fold_order(hosts: &[Host]) -> Vec<Host> {
    let lists = fold_parts(hosts, &FoldStyle::node_set());
    let ordered: Vec<Host> = lists.iter().flat_map(|list| unfolded(list)).collect();
    // Expanding folded lists gives the same hosts. If it ever does not, the original order is safe.
    if ordered.len() == hosts.len() {
        ordered
    } else {
        hosts.to_vec()
    }
}

/// The hosts of a list that [`fold_parts`] has written.
pub fn unfolded(list: &str) -> Vec<Host> {
    let named = |name| Host {
        name,
        user: None,
        port: None,
    };

    // Only a list with a user, a port or an IPv6 address needs the full parser.
    match (list.contains([':', '@']), Pattern::parse(list)) {
        (false, Ok(pattern)) => pattern.names().into_iter().map(named).collect(),
        _ => expand(list).map_or_default(|set| set.into_iter().collect()),
    }
}
